"""When a cluster is judged healthy, and how the run waits until it is."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

import pytest

from kafka_rolling_restart.cluster.history import History
from kafka_rolling_restart.cluster.streak import NeverHealthy, wait_until_healthy
from kafka_rolling_restart.model.ages import ReasonAges
from kafka_rolling_restart.model.broker import (
    RUNNING,
    Broker,
    Jvm,
    LogRecovery,
    Metrics,
    MetricsReading,
    Refusal,
)
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, Quorum, QuorumReplica
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.model.verdict import Health, Reason, Snapshot, Verdict
from kafka_rolling_restart.roll.waiting.wait import what_to_do
from kafka_rolling_restart.rules.health import (
    judge,
    judge_cluster,
)
from kafka_rolling_restart.settings.run import HealthRule
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import NO_METRICS

BROKERS = {1: Broker(1, "n1"), 2: Broker(2, "n2")}
CONTROLLERS = {
    node_id: Broker(node_id, "c", is_broker=False, is_controller=True)
    for node_id in (101, 102, 103)
}
HEALTHY = Verdict(Health.HEALTHY)
UNHEALTHY = Verdict(
    Health.UNHEALTHY, (Reason(key="registration 2", text="broker 2 is not registered"),)
)
UNKNOWN = Verdict(Health.UNKNOWN, (Reason(key="no news 2", text="waiting"),))
PRESENT = Membership(Presence.PRESENT)
BROKER_METRICS = Metrics(
    state=RUNNING, under_replicated=0, offline_partitions=0, active_controllers=0
)
CONTROLLER_METRICS = Metrics(
    state=RUNNING, under_replicated=0, offline_partitions=0, active_controllers=1
)
LOG_RECOVERY = LogRecovery(remaining=7, total=9)
TIMED_OUT_READING = MetricsReading(asked_at=100, answered_at=130, reason="timed out")
CLOCK_START = 1000  # the initial time of a WorldClock


def reading(
    metrics: Metrics = BROKER_METRICS, at: float = 100, uptime_ms: int = 1, **reading_fields: Any
) -> MetricsReading:
    return MetricsReading(
        asked_at=at,
        answered_at=at + 0.1,
        jvm=Jvm(start_ms=5, uptime_ms=uptime_ms),
        metrics=metrics,
        **reading_fields,
    )


def two_readings(
    broker_1: Metrics = CONTROLLER_METRICS, broker_2: Metrics | MetricsReading = BROKER_METRICS
) -> dict[int, MetricsReading]:
    return {
        1: reading(broker_1),
        2: broker_2 if isinstance(broker_2, MetricsReading) else reading(broker_2),
    }


def test_good_metrics_are_healthy() -> None:
    assert verdict_for(state=None, readings=two_readings()) == HEALTHY


@pytest.mark.parametrize(
    ("readings", "expected_reason"),
    [
        (
            two_readings(broker_2=replace(BROKER_METRICS, state=2)),
            "broker 2 is recovering its logs (state 2)",
        ),
        (
            two_readings(broker_2=reading(replace(BROKER_METRICS, state=1), recovery=LOG_RECOVERY)),
            "broker 2 is starting (state 1), 2 of 9 logs recovered",
        ),
        (two_readings(broker_2=TIMED_OUT_READING), "no metrics of broker 2: timed out"),
        (
            two_readings(broker_2=replace(TIMED_OUT_READING, recovery=LOG_RECOVERY)),
            "no metrics of broker 2: timed out, 2 of 9",
        ),
        (
            two_readings(broker_2=replace(BROKER_METRICS, under_replicated=6)),
            "6 under-replicated partitions (6 led by broker 2)",
        ),
        (
            two_readings(
                broker_1=replace(CONTROLLER_METRICS, under_replicated=6),
                broker_2=replace(BROKER_METRICS, under_replicated=6),
            ),
            "12 under-replicated partitions (6 led by broker 1, 6 led by broker 2)",
        ),
        (
            two_readings(broker_1=replace(CONTROLLER_METRICS, offline_partitions=4)),
            "4 offline partitions",
        ),
        (two_readings(broker_1=BROKER_METRICS), "there is no active controller"),
        (
            two_readings(broker_2=CONTROLLER_METRICS),
            "2 active controllers instead of 1: broker 1, broker 2",
        ),
    ],
)
def test_bad_metrics_are_unhealthy_with_a_reason(readings, expected_reason):
    """Unless a case overrides them, both brokers are healthy and broker 1 is the controller.
    LOG_RECOVERY has 7 of 9 logs remaining."""
    verdict = verdict_for(state=None, readings=readings)
    assert verdict.health is Health.UNHEALTHY
    assert expected_reason in verdict.why


def test_absent_or_unknown_member_is_unhealthy() -> None:
    unknown = Membership(Presence.UNKNOWN, description="ZooKeeper is not responding")
    absent = Membership(Presence.ABSENT, description="not registered")
    for membership, expected_text in (
        (unknown, "ZooKeeper is not responding"),
        (absent, "broker 2 is not reg"),
    ):
        (reason,) = judge_cluster(BROKERS, {1: PRESENT, 2: membership}, state=None)
        assert reason.text.startswith(expected_text)


class SingleBrokerCluster:
    """A cluster of one broker, which keeps its history from one health check to the next."""

    def __init__(self, allow_cached: bool = False, **reading_fields: Any) -> None:
        self.history = History()
        self.allow_cached = allow_cached
        self.reading_fields = reading_fields

    def check(self, at: float, uptime_ms: int, start_ms: int = 5) -> Verdict:
        sample = replace(
            reading(CONTROLLER_METRICS, at, **self.reading_fields), jvm=Jvm(start_ms, uptime_ms)
        )
        observations = self.history.observations({1: PRESENT}, {1: sample})
        verdict = judge({1: BROKERS[1]}, {1: PRESENT}, observations, self.allow_cached)
        if verdict.health is Health.HEALTHY:
            self.history.freshness.count({1: sample})
        return verdict


@pytest.mark.parametrize(
    ("uptime_ms", "expected_age", "next_check_at", "next_uptime_ms"),
    [
        pytest.param(50_000, "10 s old", 20, 70_000, id="proxy only pretends to clear its cache"),
        pytest.param(52_000, "8 s old", 20, 62_000, id="host was paused"),
        pytest.param(
            52_000, "8 s old", 300, 342_000, id="host was paused and the next check is much later"
        ),
    ],
)
def test_stale_reading_is_detected_and_the_next_fresh_one_is_accepted(
    uptime_ms, expected_age, next_check_at, next_uptime_ms
):
    """The broker's uptime is 50,000 ms at the first check, so it should be 60,000 ms at the check
    10 s later. A lower uptime means that the reading is stale. For example, 52,000 ms makes the
    reading 8 s old.

    The third check is healthy, because the uptime has advanced at least as much as the clock since
    the second check."""
    cluster = SingleBrokerCluster()
    assert cluster.check(at=0, uptime_ms=50_000) == HEALTHY

    verdict = cluster.check(at=10, uptime_ms=uptime_ms)
    assert [reason.code for reason in verdict.reasons] == ["metrics-stale"]
    assert verdict.health is Health.UNHEALTHY
    assert expected_age in verdict.why
    assert cluster.check(next_check_at, next_uptime_ms) == HEALTHY


def test_cache_is_detected_under_frequent_polling() -> None:
    """The tool detects cached metrics by an uptime that falls behind the clock. The uptime loses
    only 0.5 s per check here, so the tool must consider the total difference."""
    cluster = SingleBrokerCluster()
    # Check every 0.5 s for 10 s, while the reported uptime never changes.
    verdicts = [cluster.check(at=index / 2, uptime_ms=50_000) for index in range(20)]
    assert [reason.code for reason in verdicts[-1].reasons] == ["metrics-stale"]


def test_cached_metrics_are_used_only_if_allowed_and_each_sample_once() -> None:
    """The metrics source caches each sample for 300 s (`max_age`). The tool recognizes a repeated
    sample by its unchanged uptime."""
    cluster = SingleBrokerCluster(allow_cached=True, max_age=300.0)
    assert cluster.check(at=100, uptime_ms=50_000) == HEALTHY
    # The same sample is not counted twice, and is unhealthy once it is older than max_age.
    assert cluster.check(at=200, uptime_ms=50_000).health is Health.UNKNOWN
    assert cluster.check(at=410, uptime_ms=50_000).health is Health.UNHEALTHY
    assert cluster.check(at=420, uptime_ms=370_000) == HEALTHY

    strict_cluster = SingleBrokerCluster(
        allow_cached=False, max_age=300.0, age_note="it keeps them for 300 s"
    )
    verdict = strict_cluster.check(at=100, uptime_ms=50_000)
    assert verdict.health is Health.UNHEALTHY
    assert "it keeps them for 300 s" in verdict.why


def test_clock_drift_is_not_mistaken_for_a_cache() -> None:
    """The tool suspects cached metrics if a broker's uptime falls behind the tool's own clock. It
    must tolerate the gradual difference that a slow clock causes."""
    cluster = SingleBrokerCluster()
    # The broker's clock is 200 ppm slow, which adds up to 8.6 s in 12 hours.
    clock_rate = 1 - 200e-6
    for now in range(0, 12 * 3600, 10):
        uptime_ms = round(now * clock_rate * 1000) + 50_000
        assert cluster.check(at=now, uptime_ms=uptime_ms) == HEALTHY


def test_unexpected_jvm_restart_breaks_the_streak_and_is_counted() -> None:
    """A JVM is identified by its start time. Checks report `start_ms=5` unless they
    pass another."""
    cluster = SingleBrokerCluster()
    # The run restarts broker 1 twice itself. Neither restart is counted as unexpected.
    cluster.history.jvms.came_back(1, Jvm(start_ms=4, uptime_ms=0))
    cluster.history.jvms.came_back(1, Jvm(start_ms=5, uptime_ms=0))
    assert cluster.check(at=100, uptime_ms=50_000) == HEALTHY

    # Another process restarts the broker twice. Each new JVM fails only its first check.
    for now, start_ms, expected_text in ((110, 6, "first time"), (130, 7, "2 times so far")):
        verdict = cluster.check(at=now, uptime_ms=1_000, start_ms=start_ms)
        assert [reason.code for reason in verdict.reasons] == ["broker-restarted-by-others"]
        assert verdict.health is Health.UNHEALTHY
        assert expected_text in verdict.why
        assert cluster.check(at=now + 10, uptime_ms=11_000, start_ms=start_ms) == HEALTHY


@dataclass
class CheckLog:
    """When each health check ended, and how many consecutive checks had been healthy by then."""

    end_times: list[float] = field(default_factory=list)
    streaks: list[int] = field(default_factory=list)


def simulate_wait(
    verdicts: Sequence[Verdict],
    rule: HealthRule,
    check_duration_s: float = 0.0,
    clock: WorldClock | None = None,
    between_checks: Callable[[float], Verdict | None] | None = None,
) -> CheckLog:
    """Run `wait_until_healthy` with health checks that return these verdicts in turn."""
    clock = clock or WorldClock()
    remaining_verdicts = iter(verdicts)
    log = CheckLog()

    def check() -> Verdict:
        clock.sleep(check_duration_s)
        return next(remaining_verdicts)

    def record(_verdict: Verdict, streak: int) -> None:
        log.end_times.append(clock.now())
        log.streaks.append(streak)

    wait_until_healthy(check, rule, clock, record, between_checks)
    return log


def test_healthy_checks_are_consecutive_and_an_interval_apart() -> None:
    verdicts = [HEALTHY, HEALTHY, UNHEALTHY, HEALTHY, HEALTHY, HEALTHY]
    log = simulate_wait(verdicts, HealthRule(count=3, interval=10, limit=600))

    assert log.streaks == [1, 2, 0, 1, 2, 3]
    # The wait takes two intervals, 1 s until the retry, and two more intervals.
    assert log.end_times[-1] == CLOCK_START + 2 * 10 + 1 + 2 * 10


def test_unknown_verdict_neither_extends_nor_breaks_the_streak() -> None:
    log = simulate_wait([HEALTHY, UNKNOWN, HEALTHY], HealthRule(count=2, interval=10, limit=15))
    assert log.streaks == [1, 1, 2]


@pytest.mark.parametrize(
    ("unhealthy_count", "check_duration_s", "expected_pause_s"),
    [
        pytest.param(1, 0.1, 0.25, id="fast check is repeated soon"),
        pytest.param(1, 3.0, 3.0, id="pause is as long as a slow check"),
        pytest.param(1, 9.5, 0.5, id="checks start at most one interval apart"),
        pytest.param(400, 0.1, 9.9, id="pause grows to the interval"),
    ],
)
def test_unhealthy_cluster_is_rechecked_before_the_interval_ends(
    unhealthy_count, check_duration_s, expected_pause_s
):
    """After a failed check, the tool pauses for the longest of three times: 0.25 s, the duration of
    the check, and a tenth of the unhealthy time so far.

    The check and the pause together never exceed the 10 s interval. A check of 9.5 s therefore
    leaves a pause of 0.5 s."""
    verdicts = [UNHEALTHY] * unhealthy_count + [HEALTHY]
    log = simulate_wait(verdicts, HealthRule(count=1, interval=10, limit=10_000), check_duration_s)

    last_check_started_at = log.end_times[-1] - check_duration_s
    pause_s = last_check_started_at - log.end_times[-2]

    assert pause_s == pytest.approx(expected_pause_s)


@pytest.mark.parametrize(
    ("verdicts", "check_duration_s"),
    [
        pytest.param([HEALTHY, UNHEALTHY] * 4, 0, id="several unhealthy periods"),
        pytest.param([UNHEALTHY], 30, id="one slow unhealthy check"),
    ],
)
def test_unhealthy_time_is_added_up_to_the_limit(verdicts, check_duration_s):
    """The wait fails after a total of 30 s of unhealthy time. That time includes each failed check
    and the pause before it. The first case reaches the limit with several pauses of 10 s. The
    second reaches it with one check of 30 s.

    The expected message is the reason in the UNHEALTHY verdict."""
    with pytest.raises(NeverHealthy, match="broker 2 is not registered"):
        simulate_wait(verdicts, HealthRule(count=3, interval=10, limit=30), check_duration_s)


def test_healthy_time_does_not_count_towards_the_limit() -> None:
    log = simulate_wait([UNHEALTHY] + [HEALTHY] * 50, HealthRule(count=50, interval=10, limit=20))
    # The wait lasted for 49 intervals of 10 s, far beyond the 20 s limit.
    assert log.end_times[-1] > CLOCK_START + 490


def test_time_in_suspend_does_not_count_towards_the_limit() -> None:
    """Two failed checks take 600 s each, which looks like a suspend of the tool. Each is counted as
    only `longest_check` (30 s), so the wait stays within its 300 s limit and succeeds."""
    rule = HealthRule(count=1, interval=10, limit=300, longest_check=30)
    log = simulate_wait([UNHEALTHY, UNHEALTHY, HEALTHY], rule, check_duration_s=600)
    assert log.streaks == [0, 0, 1]


def test_long_check_interval_is_not_mistaken_for_a_suspend() -> None:
    """The tool pauses for its 60 s interval, and the next check fails. The whole pause is unhealthy
    time, so it exceeds the 50 s limit. If the tool mistook the pause for a system suspend, it would
    count only 30 s (`longest_check`) and keep waiting."""
    with pytest.raises(NeverHealthy):
        simulate_wait(
            [HEALTHY, UNHEALTHY], HealthRule(count=3, interval=60, limit=50, longest_check=30)
        )


def test_cluster_that_is_unhealthy_only_between_checks_reaches_the_limit() -> None:
    """Every full check passes, but every poll between two checks fails. The wait must time out with
    the reason of the poll's UNHEALTHY verdict."""
    clock = WorldClock()

    def poll_unhealthy(seconds: float) -> Verdict:
        clock.sleep(seconds)
        return UNHEALTHY

    with pytest.raises(NeverHealthy, match="broker 2 is not registered"):
        simulate_wait(
            [HEALTHY] * 99,
            HealthRule(count=3, interval=10, limit=60),
            clock=clock,
            between_checks=poll_unhealthy,
        )


def test_time_limit_resets_while_replicas_catch_up() -> None:
    """The time limit starts over whenever the number of under-replicated partitions falls to a new
    low. `counts` has that number for each failed check. The initial 0 must not be treated as the
    low, because no later count could fall below it."""

    def under_replicated_verdicts(counts: list[int]) -> list[Verdict]:
        snapshots = [Snapshot(at=0.0, under_replicated=count) for count in counts]
        return [replace(UNHEALTHY, snapshot=snapshot) for snapshot in snapshots]

    rule = HealthRule(count=1, interval=10, limit=20)
    catching_up = under_replicated_verdicts(counts=[0, 9, 7, 7, 5, 3, 3, 1])
    log = simulate_wait([*catching_up, HEALTHY], rule, check_duration_s=9)
    # The wait lasted for nine checks of 9 s each, far beyond the 20 s limit.
    assert log.end_times[-1] > CLOCK_START + 80

    stalled = under_replicated_verdicts(counts=[0, 9, 7, 7, 7])
    oscillating = under_replicated_verdicts(counts=[0, 9, 8, 9, 8, 9])
    without_counts = [UNHEALTHY] * 4
    for verdicts in (stalled, oscillating, without_counts):
        with pytest.raises(NeverHealthy):
            simulate_wait([*verdicts, HEALTHY], rule, check_duration_s=9)


def test_unhealthy_cluster_is_not_polled_between_checks() -> None:
    """The next check follows soon anyway, and every poll puts load on the brokers."""
    polling_periods_s: list[float] = []
    simulate_wait(
        [UNHEALTHY, HEALTHY, HEALTHY],
        HealthRule(count=2, interval=10, limit=60),
        between_checks=polling_periods_s.append,
    )

    # The only polling period is the interval between the two healthy checks.
    assert polling_periods_s == [10]


def test_no_sleep_is_shorter_than_the_clock_resolution() -> None:
    class MillisecondClock(WorldClock):
        def sleep(self, seconds: float) -> None:
            assert seconds <= 0 or seconds >= 0.001
            super().sleep(seconds)

    # Different start times cause different floating-point rounding errors.
    for start in range(50):
        clock = MillisecondClock()
        clock.sleep(start * 0.37)
        with pytest.raises(NeverHealthy):
            simulate_wait(
                [UNHEALTHY] * 999, HealthRule(count=3, interval=10, limit=60), clock=clock
            )


def test_reason_keeps_its_age_when_its_text_changes() -> None:
    """A reason's text is a changing count, such as 12 and then 9 lagging partitions. Its key stays
    the same, so its age is measured from the first report."""
    ages = ReasonAges()

    def text_with_age(text: str, now: float) -> str:
        verdict = Verdict(Health.UNHEALTHY, (Reason(key="behind", text=text),))
        return ages.with_ages(verdict, now).why

    assert text_with_age("12", now=100.0) == "12"
    assert text_with_age("9", now=145.0) == "9, for 45 s"

    # A healthy check resets the age.
    ages.with_ages(HEALTHY, now=150.0)
    assert text_with_age("1", now=160.0) == "1"


# Verdicts that use the cluster's metadata and quorum state

VOTERS = tuple(QuorumReplica(node_id, behind_s=0.0, log_end=9) for node_id in (101, 102, 103))
OBSERVERS = tuple(QuorumReplica(node_id, behind_s=0.2, log_end=9) for node_id in BROKERS)
KRAFT_STATE = ClusterState(
    asked_at=99,
    answered_at=100,
    sources=(1, 2),
    partitions=60,
    quorum=Quorum(leader=101, epoch=5, voters=VOTERS, observers=OBSERVERS),
)
ZOOKEEPER_STATE = replace(KRAFT_STATE, quorum=None)
LAGGING_PARTITIONS = tuple(
    Partition("orders", number, replicas=(1, 2, 3), isr=(1, 2), leader=1) for number in range(30)
)
LISTENER_READINGS = {
    node_id: MetricsReading(
        asked_at=100, answered_at=100.1, jvm=None, metrics=Metrics(state=RUNNING), **NO_METRICS
    )
    for node_id in BROKERS
}


def verdict_for(
    state: ClusterState | None,
    readings: dict[int, MetricsReading] = LISTENER_READINGS,
    controllers: dict[int, MetricsReading] | None = None,
) -> Verdict:
    nodes = {**BROKERS, **(CONTROLLERS if controllers else {})}
    members = dict.fromkeys(nodes, PRESENT)
    observations = History().observations(members, readings)
    return judge(nodes, members, observations, state=state, controllers=controllers)


MIGRATING_STATE = replace(ZOOKEEPER_STATE, is_led_by_kraft=True)
BROKER_1_IS_CONTROLLER = two_readings(broker_1=CONTROLLER_METRICS)
NO_BROKER_IS_CONTROLLER = two_readings(broker_1=BROKER_METRICS)


def test_expected_number_of_active_controllers_is_healthy() -> None:
    """With ZooKeeper, the metrics must show exactly one broker as the active controller. Once KRaft
    takes over during a migration (MIGRATING_STATE), they must show no such broker."""
    # With KRaft, no broker has to report being the controller.
    assert verdict_for(KRAFT_STATE) == HEALTHY
    assert verdict_for(KRAFT_STATE, BROKER_1_IS_CONTROLLER) == HEALTHY
    # Without metrics, it is enough that ZooKeeper lists a controller.
    assert verdict_for(ZOOKEEPER_STATE) == HEALTHY
    assert verdict_for(MIGRATING_STATE, NO_BROKER_IS_CONTROLLER) == HEALTHY
    assert verdict_for(replace(ZOOKEEPER_STATE, leader=1), BROKER_1_IS_CONTROLLER) == HEALTHY
    # Broker 9 started after the run began, so its metrics are not read.
    assert verdict_for(replace(ZOOKEEPER_STATE, leader=9), NO_BROKER_IS_CONTROLLER) == HEALTHY


@pytest.mark.parametrize(
    ("state", "readings", "expected_code", "expected_text"),
    [
        pytest.param(
            replace(ZOOKEEPER_STATE, has_controller=False),
            LISTENER_READINGS,
            "controller-count",
            "",
            id="no controller in ZooKeeper",
        ),
        pytest.param(
            replace(ZOOKEEPER_STATE, has_controller=False),
            NO_BROKER_IS_CONTROLLER,
            "controller-count",
            "",
            id="no controller in ZooKeeper or the metrics",
        ),
        pytest.param(
            ZOOKEEPER_STATE,
            NO_BROKER_IS_CONTROLLER,
            "controller-count",
            "there is no active",
            id="no controller in the metrics",
        ),
        pytest.param(
            replace(ZOOKEEPER_STATE, unknown="late"),
            NO_BROKER_IS_CONTROLLER,
            "cluster-state-unknown",
            "late",
            id="unknown state",
        ),
        pytest.param(
            MIGRATING_STATE,
            BROKER_1_IS_CONTROLLER,
            "controller-count",
            "1 active controllers instead of 0: broker 1",
            id="broker is the controller although KRaft leads",
        ),
        pytest.param(
            None,
            two_readings(BROKER_METRICS, replace(TIMED_OUT_READING, max_age=9.0)),
            "no-metrics",
            "",
            id="broker without metrics may be the controller",
        ),
    ],
)
def test_exactly_one_broker_must_be_the_controller_until_kraft_leads(
    state, readings, expected_code, expected_text
):
    (reason,) = verdict_for(state, readings).reasons
    assert reason.code == expected_code
    assert reason.text.startswith(expected_text)


QUORUM_WITH_LAGGING_VOTER = Quorum(
    leader=101,
    epoch=5,
    voters=(*VOTERS[:2], QuorumReplica(103, behind_s=8.0, log_end=1)),
    observers=OBSERVERS,
)


@pytest.mark.parametrize(
    ("state_changes", "expected_code", "expected_text"),
    [
        (
            {"under_replicated": LAGGING_PARTITIONS[:1]},
            "under-replicated",
            "1 under-replicated partition, waiting for broker 3 (orders: 1)",
        ),
        ({"under_replicated": LAGGING_PARTITIONS}, "under-replicated", "30 under-replicated"),
        (
            {"offline": LAGGING_PARTITIONS[:2]},
            "offline-partitions",
            "2 offline partitions, waiting",
        ),
        ({"loading": (2,)}, "coordinator-loading", "the group coordinator of br"),
        ({"quorum": QUORUM_WITH_LAGGING_VOTER}, "voter-behind", "controller 103, a quorum voter"),
        ({"unknown": "no answer"}, "cluster-state-unknown", "no answer"),
        ({"sources": ()}, "cluster-state-unknown", "no broker reported partition state"),
        (None, "partitions-unknown", "no source reports whether all partitions are in sync"),
    ],
)
def test_bad_cluster_state_is_unhealthy_with_a_reason(state_changes, expected_code, expected_text):
    """KRAFT_STATE is healthy. LAGGING_PARTITIONS are 30 partitions of "orders" that
    wait for broker 3."""
    state = None if state_changes is None else replace(KRAFT_STATE, **state_changes)
    verdict = verdict_for(state)
    (reason,) = verdict.reasons

    assert verdict.health == Health.UNHEALTHY
    assert reason.code == expected_code
    assert reason.text.startswith(expected_text)
    assert len(reason.text) < 600


def test_missing_metric_is_unknown_and_not_0() -> None:
    for metrics in (
        replace(CONTROLLER_METRICS, under_replicated=None),
        replace(CONTROLLER_METRICS, offline_partitions=None),
    ):
        verdict = verdict_for(state=None, readings=two_readings(metrics))
        assert verdict.reasons[0].code == "partitions-unknown"
        # The cluster's metadata makes up for the missing metric.
        assert verdict_for(ZOOKEEPER_STATE, two_readings(metrics)) == HEALTHY


def test_reason_for_an_unresponsive_broker_does_not_mention_metrics() -> None:
    """NO_METRICS marks a reading that comes from a ping of the listener, in a run
    without metrics."""
    refused_reading = MetricsReading(
        asked_at=100, answered_at=100, reason="refused", refusal=Refusal.NODE, **NO_METRICS
    )
    (reason,) = verdict_for(
        state=KRAFT_STATE, readings={**LISTENER_READINGS, 2: refused_reading}
    ).reasons

    assert reason.code == "not-serving"
    assert str(reason) == "node 2 is not responding to requests: refused"


def test_absent_voter_is_reported_once() -> None:
    """Controller 101 lags, is absent and has a failed reading, but only the lag is reported."""
    voters = (
        QuorumReplica(101, behind_s=20.0),
        QuorumReplica(102, behind_s=0.0),
        QuorumReplica(103, behind_s=0.1),
    )
    state = replace(KRAFT_STATE, quorum=Quorum(leader=102, epoch=1, voters=voters))
    nodes = {101: CONTROLLERS[101]}
    members = {101: Membership(Presence.ABSENT, description="no voter")}
    failed_reading = MetricsReading(
        asked_at=0, answered_at=0, reason="it does not follow", refusal=Refusal.NODE, **NO_METRICS
    )
    verdict = judge(
        nodes, members, History().observations(members, {101: failed_reading}), state=state
    )
    assert [reason.code for reason in verdict.reasons] == ["voter-behind"]

    # Controller 101 is removed from the voters.
    state = replace(KRAFT_STATE, quorum=Quorum(leader=102, epoch=1, voters=voters[1:]))
    assert list(map(str, judge_cluster(nodes, members, state))) == ["controller 101 is no voter"]


ACTIVE_CONTROLLER = Metrics(
    state=RUNNING, under_replicated=None, offline_partitions=0, active_controllers=1
)
STANDBY_CONTROLLER = Metrics(
    state=RUNNING, under_replicated=None, offline_partitions=0, active_controllers=0
)


def with_metadata_lags_ms(*lags_ms: int) -> list[Metrics]:
    return [Metrics(state=RUNNING, metadata_lag_ms=lag_ms) for lag_ms in lags_ms]


@pytest.mark.parametrize(
    ("controller_metrics", "expected_reason"),
    [
        pytest.param([None, None], "", id="metrics are optional"),
        pytest.param([STANDBY_CONTROLLER], "", id="active controller has no metrics"),
        pytest.param([ACTIVE_CONTROLLER, STANDBY_CONTROLLER], "", id="one active controller"),
        pytest.param(
            [ACTIVE_CONTROLLER, ACTIVE_CONTROLLER],
            "2 active controllers instead of 1: controller 101, contro",
            id="two active controllers",
        ),
        pytest.param(
            [None, ACTIVE_CONTROLLER, ACTIVE_CONTROLLER],
            "2 active controllers instead of 1: controller 102",
            id="two active controllers and one without metrics",
        ),
        pytest.param(
            [replace(ACTIVE_CONTROLLER, offline_partitions=2)],
            "2 offline partitions",
            id="offline partitions",
        ),
        pytest.param(with_metadata_lags_ms(500, 900), "", id="small lag"),
        pytest.param(with_metadata_lags_ms(500, 60_500), "", id="lag at the limit"),
        pytest.param(
            with_metadata_lags_ms(500, 61_000),
            "controller 102 has applied no new metadata for more than 60 s",
            id="lag above the limit",
        ),
        pytest.param(with_metadata_lags_ms(900_000, 900_400), "", id="idle cluster"),
        pytest.param(
            [
                replace(ACTIVE_CONTROLLER, metadata_lag_ms=0),
                replace(STANDBY_CONTROLLER, metadata_lag_ms=900_000),
            ],
            "",
            id="idle cluster, whose active controller always reports no lag",
        ),
    ],
)
def test_controller_metrics_are_judged_unless_cached(controller_metrics, expected_reason):
    """`controller_metrics` lists the metrics of controllers 101, 102 and 103, in that order. An
    empty `expected_reason` means that the cluster is healthy.

    In an idle cluster, the reported metadata lag can be large without a fault. The tool therefore
    applies its 60 s limit to the difference between the standby controllers' lags."""
    readings = {
        node_id: MetricsReading(asked_at=100, answered_at=100, metrics=metrics)
        for node_id, metrics in zip(CONTROLLERS, controller_metrics, strict=False)
    }
    verdict = verdict_for(KRAFT_STATE, controllers=readings)
    assert expected_reason in verdict.why
    assert bool(verdict.why) == bool(expected_reason)

    # A problem in cached metrics may already be over.
    cached_readings = {node_id: replace(readings[node_id], max_age=300.0) for node_id in readings}
    assert verdict_for(KRAFT_STATE, controllers=cached_readings) == HEALTHY


def test_reason_names_the_broker_that_partitions_wait_for() -> None:
    """The broker is listed even if it is no longer a member of the cluster."""
    # Both this partition and LAGGING_PARTITIONS wait for broker 3. The members are brokers 1 and 2.
    offline_partition = Partition("logs", 0, replicas=(3,), isr=(3,), leader=None)
    for changes in (
        {"under_replicated": LAGGING_PARTITIONS[:1]},
        {"offline": (offline_partition,)},
    ):
        state = replace(KRAFT_STATE, **changes)  # type: ignore[arg-type]
        assert "partition, waiting for broker 3 (" in verdict_for(state).why
        assert "still starting: broker 3" in verdict_for(replace(state, fenced=frozenset({3}))).why


def test_health_timeout_gives_advice_that_fits_the_checks() -> None:
    """The wait for health has timed out. The advice is specific if replicas were catching up, or if
    most checks were healthy. Otherwise, it is the generic "Fix this"."""
    # Each check is a verdict and the number of under-replicated partitions at that time.
    healthy_check = Verdict(Health.HEALTHY), 0
    lagging = Verdict(Health.UNHEALTHY, (Reason(key="u", text="behind", code="under-replicated"),))
    unregistered = Verdict(
        Health.UNHEALTHY, (Reason(key="r", text="away", code="broker-not-registered"),)
    )

    for checks, expected_advice in (
        ([(lagging, 3996), (lagging, 1329)], "3996 partitions were out of sync at first, and 1329"),
        ([(lagging, 3996), (lagging, 3996)], "Fix this"),  # no progress
        ([(lagging, 7), (lagging, 3), (lagging, 5)], "Fix this"),  # the count rose again
        ([(lagging, 7), (unregistered, 3)], "Fix this"),  # lag is no longer the problem
        (
            [healthy_check, healthy_check, (lagging, 1)],
            "2 of 3 checks were healthy, but never 12 in a row",
        ),
        ([healthy_check, (lagging, None)], "Fix this"),  # only half were healthy
    ):
        assert expected_advice in what_to_do(checks, count=12)


@pytest.mark.parametrize(("offline", "codes"), [(0, []), (1, ["offline-partitions"])])
def test_isr_grace_covers_under_replicated_but_not_offline_partitions(offline, codes):
    metrics = replace(CONTROLLER_METRICS, under_replicated=1, offline_partitions=offline)
    observations = {1: NodeObservation(PRESENT, reading(metrics))}

    verdict = judge({1: BROKERS[1]}, {1: PRESENT}, observations, is_count_in_grace=True)

    assert [reason.code for reason in verdict.reasons] == codes


def test_broker_that_drops_out_too_often_for_the_grace_is_named():
    partition = Partition("t", 0, replicas=(1, 2), isr=(1,), leader=1)
    state = ClusterState(0, 0, sources=(1,), under_replicated=(partition,), unstable=frozenset({2}))

    (reason,) = judge_cluster(BROKERS, dict.fromkeys(BROKERS, PRESENT), state)

    assert "repeated drops from the ISR, as on broker 2" in reason.text
