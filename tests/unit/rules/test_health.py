"""When a cluster is healthy, and how that is waited for."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.cluster.history import History
from kafka_rolling_restart.cluster.streak import NeverHealthy, wait_until_healthy
from kafka_rolling_restart.model.ages import ReasonAges
from kafka_rolling_restart.model.broker import (
    Broker,
    Jvm,
    LogRecovery,
    Metrics,
    MetricsReading,
    Refusal,
)
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, Quorum, QuorumReplica
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.verdict import Health, Reason, Snapshot, Verdict
from kafka_rolling_restart.roll.wait import what_to_do
from kafka_rolling_restart.rules.health import (
    judge,
    judge_cluster,
)
from kafka_rolling_restart.settings.run import HealthRule
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import NO_METRICS

BROKERS = {1: Broker(1, "n1"), 2: Broker(2, "n2")}
CONTROLLERS = {
    one: Broker(one, "c", is_broker=False, is_controller=True) for one in (101, 102, 103)
}
HEALTHY, UNHEALTHY, UNKNOWN = (
    Verdict(Health.HEALTHY),
    Verdict(Health.UNHEALTHY, (Reason("registration 2", "broker 2 is not registered"),)),
    Verdict(Health.UNKNOWN, (Reason("no news 2", "waiting"),)),
)
PRESENT = Membership(Presence.PRESENT)
RUNS, LEADS = Metrics(3, 0, 0, 0), Metrics(3, 0, 0, 1)
LEFT = LogRecovery(7, 9)
TIMEOUT = MetricsReading(100, 130, reason="timed out")


def reading(
    metrics: Metrics = RUNS, at: float = 100, uptime_ms: int = 1, **more: Any
) -> MetricsReading:
    return MetricsReading(at, at + 0.1, Jvm(5, uptime_ms), metrics, **more)


def both(
    first: Metrics = LEADS, second: Metrics | MetricsReading = RUNS
) -> dict[int, MetricsReading]:
    return {1: reading(first), 2: second if isinstance(second, MetricsReading) else reading(second)}


def test_bad_metrics_are_unhealthy_with_a_reason() -> None:
    assert judged(None, both()) == HEALTHY
    starts = reading(Metrics(1, 0, 0, 0), recovery=LEFT)
    two_behind = both(Metrics(3, 6, 0, 1), Metrics(3, 6, 0, 0))
    for reason, readings in {
        "broker 2 is recovering its logs (state 2)": both(second=Metrics(2, 0, 0, 0)),
        "broker 2 is starting (state 1), 2 of 9 logs recovered": both(second=starts),
        "no metrics of broker 2: timed out": both(second=TIMEOUT),
        "no metrics of broker 2: timed out, 2 of 9": both(second=replace(TIMEOUT, recovery=LEFT)),
        "6 under-replicated partitions (6 led by broker 2)": both(second=Metrics(3, 6, 0, 0)),
        "12 under-replicated partitions (6 led by broker 1, 6 led by broker 2)": two_behind,
        "4 offline partitions": both(Metrics(3, 0, 4, 1)),
        "there is no active controller": both(RUNS),
        "2 active controllers instead of 1: broker 1, broker 2": both(second=LEADS),
    }.items():
        verdict = judged(None, readings)
        assert verdict.health is Health.UNHEALTHY and reason in verdict.why


def test_absent_or_unknown_member_is_unhealthy() -> None:
    unknown = Membership(Presence.UNKNOWN, description="ZooKeeper is not responding")
    absent = Membership(Presence.ABSENT, description="not registered")
    for seen, reason in ((unknown, "ZooKeeper is not responding"), (absent, "broker 2 is not reg")):
        (found,) = judge_cluster(BROKERS, {1: PRESENT, 2: seen}, None)
        assert found.text.startswith(reason)


class Alone:
    """A cluster of one broker, as it is judged from one look to the next."""

    def __init__(self, allow_cached: bool = False, **more: Any) -> None:
        self.history = History()
        self.allow_cached, self.more = allow_cached, more

    def seen(self, at: float, uptime_ms: int, start_ms: int = 5) -> Verdict:
        sample = replace(reading(LEADS, at, **self.more), jvm=Jvm(start_ms, uptime_ms))
        sightings = self.history.observations({1: PRESENT}, {1: sample})
        verdict = judge({1: BROKERS[1]}, {1: PRESENT}, sightings, self.allow_cached)
        if verdict.health is Health.HEALTHY:
            self.history.freshness.count({1: sample})
        return verdict


def test_stale_reading_is_detected_and_the_next_fresh_one_is_accepted() -> None:
    for uptime_ms, age, later, later_ms in (
        (50_000, "10 s old", 20, 70_000),  # of a proxy that only pretends to empty its cache
        (52_000, "8 s old", 20, 62_000),  # its machine was paused
        (52_000, "8 s old", 300, 342_000),
    ):
        alone = Alone()
        assert alone.seen(0, 50_000) == HEALTHY
        verdict = alone.seen(10, uptime_ms)
        assert [reason.code for reason in verdict.reasons] == ["metrics-stale"]
        assert verdict.health is Health.UNHEALTHY and age in verdict.why
        assert alone.seen(later, later_ms) == HEALTHY


def test_cache_is_detected_under_frequent_polling() -> None:
    alone = Alone()
    *_, last = [alone.seen(half_s / 2, 50_000) for half_s in range(20)]
    assert [reason.code for reason in last.reasons] == ["metrics-stale"]


def test_cached_metrics_are_used_only_if_allowed_and_each_sample_once() -> None:
    alone = Alone(allow_cached=True, max_age=300.0)
    assert alone.seen(100, 50_000) == HEALTHY
    assert alone.seen(200, 50_000).health is Health.UNKNOWN
    assert alone.seen(410, 50_000).health is Health.UNHEALTHY
    assert alone.seen(420, 370_000) == HEALTHY
    verdict = Alone(max_age=300.0, age_note="it keeps them for 300 s").seen(100, 50_000)
    assert verdict.health is Health.UNHEALTHY and "it keeps them for 300 s" in verdict.why


def test_clock_drift_is_not_mistaken_for_a_cache() -> None:
    alone = Alone()
    for at in range(0, 12 * 3600, 10):  # 12 h at 200 ppm: 8.6 s in all
        assert alone.seen(at, round(at * (1 - 200e-6) * 1000) + 50_000) == HEALTHY


def test_unexpected_jvm_restart_breaks_the_streak_and_is_counted() -> None:
    alone = Alone()
    alone.history.jvms.came_back(1, Jvm(4, 0))
    alone.history.jvms.came_back(1, Jvm(5, 0))  # we started it, which is no news
    assert alone.seen(100, 50_000) == HEALTHY
    for at, start_ms, times in ((110, 6, "first time"), (130, 7, "2 times so far")):
        verdict = alone.seen(at, 1_000, start_ms)
        assert [reason.code for reason in verdict.reasons] == ["broker-restarted-by-others"]
        assert verdict.health is Health.UNHEALTHY and times in verdict.why
        assert alone.seen(at + 10, 11_000, start_ms) == HEALTHY


def wait(
    verdicts: Sequence[Verdict],
    rule: HealthRule,
    takes: float = 0.0,
    clock: WorldClock | None = None,
    rest: Callable[[float], Verdict | None] | None = None,
) -> tuple[list[float], list[int]]:
    """Wait by checks that take so long (s). Return when each was over, and what was counted."""
    clock, left = clock or WorldClock(), iter(verdicts)
    told = list[tuple[float, int]]()

    def check() -> Verdict:
        clock.sleep(takes)
        return next(left)

    def tell(_verdict: Verdict, healthy: int) -> None:
        told.append((clock.now(), healthy))

    wait_until_healthy(check, rule, clock, tell, rest)
    return [at for at, _ in told], [count for _, count in told]


def test_healthy_checks_are_consecutive_and_an_interval_apart() -> None:
    verdicts = [HEALTHY, HEALTHY, UNHEALTHY, HEALTHY, HEALTHY, HEALTHY]
    times, counts = wait(verdicts, HealthRule(3, 10, 600))
    assert counts == [1, 2, 0, 1, 2, 3] and times[-1] == 1000 + 2 * 10 + 1 + 2 * 10
    # what is unknown neither counts nor breaks the row
    assert wait([HEALTHY, UNKNOWN, HEALTHY], HealthRule(2, 10, 15))[1] == [1, 1, 2]


def test_unhealthy_cluster_is_rechecked_before_the_interval_ends() -> None:
    for unhealthy, takes, pause in (
        (1, 0.1, 0.25),  # soon
        (1, 3.0, 3.0),  # a rest as long as the look
        (1, 9.5, 0.5),  # an interval from one look to the next, if that is sooner
        (400, 0.1, 9.9),
    ):
        times, _ = wait([*[UNHEALTHY] * unhealthy, HEALTHY], HealthRule(1, 10, 10_000), takes)
        assert times[-1] - takes - times[-2] == pytest.approx(pause)


def test_unhealthy_time_is_added_up_to_the_limit() -> None:
    for verdicts, takes in (([HEALTHY, UNHEALTHY] * 4, 0), ([UNHEALTHY], 30)):
        with pytest.raises(NeverHealthy, match="broker 2 is not registered"):
            wait(verdicts, HealthRule(3, 10, 30), takes)
    times, _ = wait([UNHEALTHY] + [HEALTHY] * 50, HealthRule(50, 10, 20))
    assert times[-1] > 1000 + 490
    # this process is frozen, each time
    wait([UNHEALTHY, UNHEALTHY, HEALTHY], HealthRule(1, 10, 300, longest_check=30), takes=600)
    with pytest.raises(NeverHealthy):  # but the pause between two checks is no freeze
        wait([HEALTHY, UNHEALTHY], HealthRule(3, 60, 50, longest_check=30))
    clock = WorldClock()

    def flap(seconds: float) -> Verdict:  # between the checks alone
        clock.sleep(seconds)
        return UNHEALTHY

    with pytest.raises(NeverHealthy, match="broker 2 is not registered"):
        wait([HEALTHY] * 99, HealthRule(3, 10, 60), clock=clock, rest=flap)


def test_time_limit_resets_while_replicas_catch_up() -> None:
    def behind(*counts: int) -> list[Verdict]:
        seen = [Snapshot(0.0, count) for count in counts]
        return [replace(UNHEALTHY, snapshot=snapshot) for snapshot in seen]

    rule = HealthRule(1, 10, 20)
    times, _ = wait([*behind(0, 9, 7, 7, 5, 3, 3, 1), HEALTHY], rule, takes=9)
    assert times[-1] > 1000 + 80
    for stalled in behind(0, 9, 7, 7, 7), behind(0, 9, 8, 9, 8, 9), [UNHEALTHY] * 4:
        with pytest.raises(NeverHealthy):
            wait([*stalled, HEALTHY], rule, takes=9)


def test_unhealthy_cluster_is_not_polled_between_checks() -> None:
    """The next one follows soon, and each look costs the brokers something."""
    clock, looks = WorldClock(), list[float]()
    wait([UNHEALTHY, HEALTHY, HEALTHY], HealthRule(2, 10, 60), clock=clock, rest=looks.append)
    assert looks == [10]


def test_no_sleep_is_shorter_than_the_clock_resolution() -> None:
    class Ticking(WorldClock):
        def sleep(self, seconds: float) -> None:
            assert seconds <= 0 or seconds >= 0.001
            super().sleep(seconds)

    for start in range(50):
        clock = Ticking()
        clock.sleep(start * 0.37)
        with pytest.raises(NeverHealthy):
            wait([UNHEALTHY] * 999, HealthRule(3, 10, 60), clock=clock)


def test_reason_keeps_its_age_when_its_text_changes() -> None:
    def why(text: str, now: float) -> str:
        return ages.with_ages(Verdict(Health.UNHEALTHY, (Reason("behind", text),)), now).why

    ages = ReasonAges()
    assert [why("12", 100.0), why("9", 145.0)] == ["12", "9, for 45 s"]
    ages.with_ages(HEALTHY, 150.0)
    assert why("1", 160.0) == "1"


# What the cluster says of itself

VOTERS = tuple(QuorumReplica(one, 0.0, 9) for one in (101, 102, 103))
FOLLOWERS = tuple(QuorumReplica(one, 0.2, 9) for one in BROKERS)
SOUND_STATE = ClusterState(99, 100, (1, 2), partitions=60, quorum=Quorum(101, 5, VOTERS, FOLLOWERS))
ON_ZOOKEEPER = replace(SOUND_STATE, quorum=None)
BEHIND = tuple(Partition("orders", one, (1, 2, 3), (1, 2), 1) for one in range(30))
SERVES = {one: MetricsReading(100, 100.1, None, Metrics(3), **NO_METRICS) for one in BROKERS}


def judged(
    state: ClusterState | None,
    readings: dict[int, MetricsReading] = SERVES,
    controllers: dict[int, MetricsReading] | None = None,
) -> Verdict:
    nodes = {**BROKERS, **(CONTROLLERS if controllers else {})}
    said = {"state": state, "controllers": controllers}
    present = dict.fromkeys(nodes, PRESENT)
    return judge(nodes, present, History().observations(present, readings), **said)  # type: ignore[arg-type]


def test_exactly_one_broker_must_be_the_controller_until_kraft_leads() -> None:
    assert judged(SOUND_STATE) == judged(SOUND_STATE, both()) == judged(ON_ZOOKEEPER) == HEALTHY
    none = replace(ON_ZOOKEEPER, has_controller=False)
    led = replace(ON_ZOOKEEPER, is_led_by_kraft=True)
    assert judged(led, both(RUNS)) == HEALTHY
    assert judged(replace(ON_ZOOKEEPER, leader=1), both()) == HEALTHY
    assert judged(replace(ON_ZOOKEEPER, leader=9), both(RUNS)) == HEALTHY  # it was started since
    for state, readings, code, text in (
        (none, SERVES, "controller-count", ""),
        (none, both(RUNS), "controller-count", ""),
        (ON_ZOOKEEPER, both(RUNS), "controller-count", "there is no active"),
        (replace(ON_ZOOKEEPER, unknown="late"), both(RUNS), "cluster-state-unknown", "late"),
        (led, both(), "controller-count", "1 active controllers instead of 0: broker 1"),
        (
            None,
            both(RUNS, replace(TIMEOUT, max_age=9.0)),
            "no-metrics",
            "",
        ),  # the other may be the controller
    ):
        (reason,) = judged(state, readings).reasons
        assert reason.code == code and reason.text.startswith(text)


LATE = Quorum(101, 5, (*VOTERS[:2], QuorumReplica(103, 8.0, 1)), FOLLOWERS)


def test_bad_cluster_state_is_unhealthy_with_a_reason() -> None:
    one_behind = "1 under-replicated partition, waiting for broker 3 (orders: 1)"
    for changes, code, text in (
        ({"under_replicated": BEHIND[:1]}, "under-replicated", one_behind),
        ({"under_replicated": BEHIND}, "under-replicated", "30 under-replicated"),
        ({"offline": BEHIND[:2]}, "offline-partitions", "2 offline partitions, waiting"),
        ({"loading": (2,)}, "coordinator-loading", "the group coordinator of br"),
        ({"quorum": LATE}, "voter-behind", "controller 103, a quorum voter"),
        ({"unknown": "no answer"}, "cluster-state-unknown", "no answer"),
        ({"sources": ()}, "cluster-state-unknown", "no broker reported partition state"),
        (None, "partitions-unknown", "no source reports whether all partitions are in sync"),
    ):
        verdict = judged(changes and replace(SOUND_STATE, **changes))  # type: ignore[arg-type]
        (reason,) = verdict.reasons
        assert (verdict.health, reason.code) == (Health.UNHEALTHY, code)
        assert reason.text.startswith(text) and len(reason.text) < 600


def test_missing_metric_is_unknown_and_not_0() -> None:
    for metrics in (Metrics(3, None, 0, 1), Metrics(3, 0, None, 1)):
        assert judged(None, both(metrics)).reasons[0].code == "partitions-unknown"
        assert judged(ON_ZOOKEEPER, both(metrics)) == HEALTHY


def test_reason_for_an_unresponsive_broker_does_not_mention_metrics() -> None:
    refused = MetricsReading(100, 100, reason="refused", refusal=Refusal.NODE, **NO_METRICS)
    (reason,) = judged(SOUND_STATE, {**SERVES, 2: refused}).reasons
    assert (reason.code, str(reason)) == (
        "not-serving",
        "node 2 is not responding to requests: refused",
    )


def test_absent_voter_is_reported_once() -> None:
    voters = (QuorumReplica(101, 20.0), QuorumReplica(102, 0.0), QuorumReplica(103, 0.1))
    state = replace(SOUND_STATE, quorum=Quorum(102, 1, voters))
    one, absent = (
        {101: CONTROLLERS[101]},
        {101: Membership(Presence.ABSENT, description="no voter")},
    )
    silent = MetricsReading(0, 0, reason="it does not follow", refusal=Refusal.NODE, **NO_METRICS)
    verdict = judge(one, absent, History().observations(absent, {101: silent}), state=state)
    assert [reason.code for reason in verdict.reasons] == ["voter-behind"]
    state = replace(SOUND_STATE, quorum=Quorum(102, 1, voters[1:]))
    assert list(map(str, judge_cluster(one, absent, state))) == ["controller 101 is no voter"]


def test_controller_metrics_are_judged_unless_cached() -> None:
    for told, reason in (
        ([None, None], ""),  # none of them is needed
        ([Metrics(3, None, 0, 0)], ""),  # the one that leads may have no metrics
        ([Metrics(3, None, 0, 1), Metrics(3, None, 0, 0)], ""),
        ([Metrics(3, None, 0, 1)] * 2, "2 active controllers instead of 1: controller 101, contro"),
        (
            [None, *[Metrics(3, None, 0, 1)] * 2],
            "2 active controllers instead of 1: controller 102",
        ),
        ([Metrics(3, None, 2, 1)], "2 offline partitions"),
        (following(500, 900), ""),
        (following(500, 60_500), ""),
        (following(500, 61_000), "controller 102 has applied no new metadata for more than 60 s"),
        # nothing is written in this cluster, and the active controller always says 0
        (following(900_000, 900_400), ""),
        ([Metrics(3, None, 0, 1, 0), Metrics(3, None, 0, 0, 900_000)], ""),
    ):
        seen = [MetricsReading(100, 100, metrics=one) for one in told]
        controllers = dict(zip(CONTROLLERS, seen, strict=False))
        found = judged(SOUND_STATE, controllers=controllers).why
        assert reason in found and bool(found) == bool(reason)
        cached = {one: replace(sample, max_age=300.0) for one, sample in controllers.items()}
        assert judged(SOUND_STATE, controllers=cached) == HEALTHY  # it may be wrong no longer


def following(*lags_ms: int) -> list[Metrics]:
    return [Metrics(3, metadata_lag_ms=one) for one in lags_ms]


def test_reason_names_the_broker_that_partitions_wait_for() -> None:
    """It may be no member any more."""
    dead = Partition("logs", 0, (3,), (3,), None)
    for changes in ({"under_replicated": BEHIND[:1]}, {"offline": (dead,)}):
        state = replace(SOUND_STATE, **changes)  # type: ignore[arg-type]
        assert "partition, waiting for broker 3 (" in judged(state).why
        assert "still starting: broker 3" in judged(replace(state, fenced=frozenset({3}))).why


def test_health_timeout_gives_advice_that_fits_the_checks() -> None:
    sound = Verdict(Health.HEALTHY), 0
    behind = Verdict(Health.UNHEALTHY, (Reason("u", "behind", code="under-replicated"),))
    away = Verdict(Health.UNHEALTHY, (Reason("r", "away", code="broker-not-registered"),))
    for seen, said in (
        ([(behind, 3996), (behind, 1329)], "3996 partitions were out of sync at first, and 1329"),
        ([(behind, 3996), (behind, 3996)], "Fix this"),
        ([(behind, 7), (behind, 3), (behind, 5)], "Fix this"),
        ([(behind, 7), (away, 3)], "Fix this"),
        ([sound, sound, (behind, 1)], "2 of 3 checks were healthy, but never 12 in a row"),
        ([sound, (behind, None)], "Fix this"),
    ):
        assert said in what_to_do(seen, 12)
