"""The last look at what was restarted: gone, there, or not to be told."""

import threading
from collections.abc import Collection, Iterator
from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.metrics import readers
from kafka_rolling_restart.cluster.out_of_sync import OutOfSync
from kafka_rolling_restart.cluster.watch import ClusterWatch, RollPosition
from kafka_rolling_restart.model.broker import (
    SESSION_S,
    Broker,
    Jvm,
    Metrics,
    MetricsReading,
    Refusal,
)
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Replicas,
    Topic,
)
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.observation import LostBrokers
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.settings.run import AvailabilityRule
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import HEALTHY_METRICS, NoClusterState
from tests.support.fakes.watch import (
    ANSWERS,
    BROKER_1,
    BROKER_2,
    BROKER_3,
    NO_PROXY,
    FakeMetricsSource,
    FakeRegistry,
    make_watch,
)

SILENT = MetricsReading(0, 0, reason="404", refusal=Refusal.NODE)
TIMEOUT = MetricsReading(0, 0, reason="timed out")
NO_ANSWER = MetricsReading(
    0, 0, shows_process=False, shows_metrics=False
)  # to a question of Kafka's


def reasons_not_to_stop(watch, ids, away=()):
    reasons, relied_on = watch.blocking_partitions(ids, away=away)
    return reasons or watch.listeners.unresponsive(relied_on)


THERE, GONE, UNSEEN = LostBrokers(), LostBrokers(gone=(BROKER_1,)), LostBrokers(unseen=(BROKER_1,))
STOPPING = LostBrokers(stopping=(BROKER_1,))


def test_final_check_classifies_a_broker_as_gone_present_or_unknown() -> None:
    for members, reading, is_stopping, missing in (
        ([1], ANSWERS, None, THERE),
        ([1], TIMEOUT, None, THERE),
        ([1], replace(TIMEOUT, shows_process=False), None, THERE),
        ([1], NO_ANSWER, None, UNSEEN),
        ([1], replace(NO_ANSWER, metrics=HEALTHY_METRICS), None, THERE),
        ([], ANSWERS, None, GONE),
        ([1], SILENT, None, GONE),  # killed: its registration lingers
        ([1], NO_PROXY, None, UNSEEN),
        (None, ANSWERS, None, THERE),
        (None, SILENT, None, GONE),
        (None, NO_PROXY, None, UNSEEN),
        (None, TIMEOUT, None, UNSEEN),
        (None, NO_PROXY, True, STOPPING),
        ([1], ANSWERS, True, STOPPING),  # it serves in its graceful stop, as its host says
        ([1], ANSWERS, False, THERE),
        ([], ANSWERS, True, GONE),
    ):
        found = HostProcess(Presence.PRESENT, is_stopping=is_stopping)
        watch = make_watch(FakeMetricsSource(reading), FakeRegistry(members))
        seen = watch.missing([BROKER_1], 5, {1: partial(replace, found)})
        assert seen == missing, (members, reading, is_stopping)


def test_without_zookeeper_cached_metrics_do_not_prove_that_a_broker_is_up() -> None:
    for at, uptime_ms, missing in (0, 1, UNSEEN), (60, 10_001, UNSEEN), (60, 60_001, THERE):
        source = FakeMetricsSource(ANSWERS)
        watch = make_watch(source, FakeRegistry(None))
        watch.read_first()
        source.reading = MetricsReading(at, at, jvm=Jvm(1, uptime_ms), metrics=HEALTHY_METRICS)
        assert watch.missing([BROKER_1], 5) == missing, (at, uptime_ms)


def test_final_check_sends_no_request_if_nothing_was_stopped() -> None:
    registry: Any = FakeRegistry()
    registry.observe = lambda *_: pytest.fail("it may not answer")
    assert make_watch(FakeMetricsSource(ANSWERS), registry).missing([], 5) == THERE


def test_node_stays_absent_until_the_membership_of_all_nodes_is_known() -> None:
    registry: Any = FakeRegistry()
    sources = dict.fromkeys((1, 2), FakeMetricsSource(ANSWERS))
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, registry, sources, WorldClock())
    for second, absent in (
        (Presence.ABSENT, {2}),
        (Presence.UNKNOWN, {2}),
        (Presence.PRESENT, set()),
    ):
        members = {1: Membership(Presence.PRESENT), 2: Membership(second)}
        registry.observe = lambda *_, members=members: members
        watch.check()
        assert watch.absent == absent, second


def test_broker_whose_metrics_show_a_shutdown_is_reported_as_stopping() -> None:
    source = FakeMetricsSource(replace(ANSWERS, metrics=replace(HEALTHY_METRICS, state=6)))
    watch = make_watch(source)
    watch.read_first()
    assert watch.missing([BROKER_1], 5) == THERE  # an answer out of a cache
    source.reading = replace(source.reading, asked_at=60.0, answered_at=60.0, jvm=Jvm(1, 60_001))
    assert watch.missing([BROKER_1], 5) == STOPPING


def test_shutdown_seen_by_the_host_overrides_the_metrics() -> None:
    running = MetricsReading(0, 0, metrics=HEALTHY_METRICS, shows_process=False)
    for said in (None, False, True):
        assert replace(running, host_says_stopping=said).is_stopping is bool(said)


def test_failed_first_reading_is_retried_if_it_needed_an_ssh_login() -> None:
    later = replace(ANSWERS, asked_at=9.0, answered_at=9.0)
    for logs_in, first, kept in (
        (True, TIMEOUT, later),  # the login outlasts the first reading
        (True, ANSWERS, ANSWERS),
        (False, TIMEOUT, TIMEOUT),
    ):
        source = FakeMetricsSource(first)
        source.read = iter([first, later]).__next__  # type: ignore[method-assign]
        sources = {1: source, 2: FakeMetricsSource(ANSWERS)}
        watch = ClusterWatch(
            {1: BROKER_1, 2: BROKER_2}, FakeRegistry(), sources, WorldClock(), logs_in=logs_in
        )
        assert watch.read_first() == {1: kept, 2: ANSWERS}, (logs_in, first)


class Silence(FakeMetricsSource):
    """Metrics that do not answer before that is wanted."""

    wanted: threading.Event

    def read(self) -> MetricsReading:
        self.wanted.wait(10)
        return self.reading


@pytest.fixture
def silence() -> Iterator[Silence]:
    silent = Silence(ANSWERS)
    silent.wanted = threading.Event()
    yield silent
    silent.wanted.set()


LATE = "timed out reading its metrics after 0.1 s (--metrics-timeout)"


def test_reading_all_metrics_times_out_if_sources_hang(silence: Silence) -> None:
    sources = {**dict.fromkeys(range(1, 500), silence), 500: FakeMetricsSource(ANSWERS)}
    readings = ClusterWatch({}, FakeRegistry(), sources, Clock(), patience=0.1).metrics.read_all()
    assert list(readings) == list(range(1, 501))
    assert {reading.reason for reading in readings.values()} == {LATE}
    assert all(reading.jvm is None and not reading.is_refused for reading in readings.values())


def test_number_of_parallel_readers_follows_the_open_file_limit() -> None:
    assert [readers(files) for files in (256, 1024, 1_048_576, -1)] == [85, 341, 400, 400]


def test_registered_brokers_with_late_metrics_are_not_reported_as_lost(silence: Silence) -> None:
    brokers = {one: Broker(one, f"n{one}") for one in range(1, 301)}
    sources = dict.fromkeys(brokers, silence)
    watch = ClusterWatch(brokers, FakeRegistry(brokers), sources, Clock())
    assert watch.missing(list(brokers.values()), 0.5) == LostBrokers()


def test_metrics_are_read_per_broker_and_listeners_are_pinged_together() -> None:
    told = replace(ANSWERS, jvm=None, shows_process=False)
    sources = {1: FakeMetricsSource(told), 2: FakeMetricsSource(replace(told, shows_metrics=False))}
    together: list[list[int]] = []

    def read_many(ids: Collection[int], *, timeout: float = 0.0) -> dict[int, MetricsReading]:
        together.append(list(ids))
        return dict.fromkeys(ids, TIMEOUT)

    watch = ClusterWatch({}, FakeRegistry(), sources, WorldClock(), read_many=read_many)
    assert watch.metrics.read_all() == {1: told, 2: TIMEOUT} and together == [[2]]
    # what a listener has just answered takes the place of a question, but never of metrics
    assert watch.metrics.read_all({1: NO_ANSWER, 2: NO_ANSWER}) == {1: told, 2: NO_ANSWER}


def test_reading_of_one_broker_is_marked_late_after_the_timeout(silence: Silence) -> None:
    source = ClusterWatch({}, FakeRegistry(), {1: silence}, Clock(), patience=0.1).metrics.source(
        BROKER_1
    )
    assert source.read().reason == LATE
    silence.wanted.set()
    assert source.read() == ANSWERS


def test_controllers_without_an_agent_are_reported_once_and_dropped() -> None:
    """A closed port is no news, and a silent one would hold up each check."""
    broken = MetricsReading(0, 0, metrics=Metrics(3, offline_partitions=4))
    silent, kept = FakeMetricsSource(NO_PROXY), FakeMetricsSource(replace(broken, max_age=300))
    controllers = {7: silent, 8: FakeMetricsSource(broken), 9: kept}
    watch = make_watch(FakeMetricsSource(ANSWERS), controller_metrics=controllers)
    assert watch.metrics.drop_useless_controllers() == {7: NO_PROXY, 9: kept.reading}
    assert watch.metrics.drop_useless_controllers() == {}
    silent.reading = replace(broken, metrics=Metrics(3, offline_partitions=9))
    assert "4 offline partitions" in watch.check().why


def test_metrics_of_another_broker_are_not_attributed_to_a_down_broker() -> None:
    """A balancer in front of the metrics leads to whoever answers."""
    jvms = {one: Jvm(1000, 60_000, 1, name=f"1@n{one}") for one in (1, 2)}  # they are containers
    sources = {one: FakeMetricsSource(replace(ANSWERS, jvm=jvm)) for one, jvm in jvms.items()}
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, FakeRegistry([1, 2]), sources, WorldClock())
    assert all(one.metrics for one in watch.read_first().values())
    sources[1].reading = sources[2].reading
    seen = watch.metrics.source(BROKER_1).read()
    assert seen.jvm is None and seen.metrics is None and not seen.is_refused
    assert "reports the JVM of broker 2 (1@n2)" in seen.reason
    assert "no metrics of broker 1" in watch.check().why
    new = replace(jvms[1], start_ms=2000)
    sources[1].reading = replace(ANSWERS, jvm=new)
    watch.history.jvms.came_back(1, new)
    assert watch.metrics.read_all()[1].jvm == new
    sources = {
        one: FakeMetricsSource(ANSWERS) for one in jvms
    }  # without names, by chance of the same moment
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, FakeRegistry([1, 2]), sources, WorldClock())
    watch.read_first()
    assert all(one.metrics for one in watch.metrics.read_all().values())


def test_broker_is_stuck_after_a_minute_without_a_partition_catching_up() -> None:
    behind = tuple(Partition("orders", one, (1, 2), (2,), 2) for one in range(2))
    registry: Any = FakeRegistry()
    watch = make_watch(FakeMetricsSource(ANSWERS), registry)
    seen = []
    for passes, count in ((0, 2), (50, 2), (9, 1), (50, 1), (9, 1), (1, 1)):
        watch._clock.sleep(passes)
        state = ClusterState(0, 0, sources=(2,), under_replicated=behind[:count])
        registry.state = lambda *_, state=state: state
        watch.check(RollPosition(pending=(1,)))
        seen.append(watch.blocking_broker_id)
    assert seen == [None, None, None, None, None, 1]
    registry.state = lambda *_: ClusterState(0, 0, sources=(2,))
    assert "just caught up" in watch.check(RollPosition(pending=(1,))).why
    assert "just caught up" not in watch.check(RollPosition(pending=(1,))).why


def test_stuck_timer_starts_when_the_broker_is_back() -> None:
    behind = (Partition("orders", 0, (1, 2), (2,), 2),)
    for members, reading in ([], ANSWERS), ([1], TIMEOUT):
        source, registry = FakeMetricsSource(ANSWERS), FakeRegistry()
        registry.state = lambda *_: ClusterState(0, 0, sources=(2,), under_replicated=behind)
        watch = make_watch(source, registry)
        seen = []
        for passes, is_up in (0, True), (60, True), (1, False), (90, False), (59, True), (1, True):
            watch._clock.sleep(passes)
            registry._members, source.reading = ([1], ANSWERS) if is_up else (members, reading)
            assert "just caught up" not in watch.check(RollPosition(pending=(1,))).why
            seen.append(watch.blocking_broker_id)
        assert seen == [None, 1, None, None, None, 1]


def test_accepted_out_of_sync_replicas_come_from_the_first_known_state() -> None:
    behind = (Partition("orders", 0, (1, 2), (1,), 1),)
    known = ClusterState(0, 0, sources=(1,), under_replicated=behind)
    for first in ClusterState(0, 0, sources=(1,), unknown="no answer"), ClusterState(0, 0):
        out_of_sync = OutOfSync(NoClusterState(), WorldClock())
        about = AvailabilityRule(accepted=("orders",)), (), frozenset([2])
        out_of_sync.without_ignored(first, *about)
        assert out_of_sync.without_ignored(known, *about).ignored == behind


def test_an_accepted_partition_may_drop_out_later_but_a_restarted_broker_must_catch_up() -> None:
    sound = ClusterState(0, 0, sources=(1,))
    behind = replace(sound, under_replicated=(Partition("orders", 0, (1, 2), (1,), 1),))
    out_of_sync = OutOfSync(NoClusterState(), WorldClock())
    for state, restarted, is_waited_for in (
        (sound, (), False),
        (behind, (), False),
        (behind, (2,), False),  # it was out of sync before the stop
        (sound, (), False),
        (behind, (2,), True),  # it was in sync before this stop
        (sound, (2,), False),
        (behind, (2,), False),
    ):
        about = AvailabilityRule(accepted=("orders",)), (), frozenset(restarted)
        assert bool(out_of_sync.without_ignored(state, *about).under_replicated) is is_waited_for


def test_waiting_for_reassignments_reports_an_unknown_state_once() -> None:
    unknown, rule = (
        ClusterState(0, 0, unknown="no answer"),
        AvailabilityRule(waits_for_reassignments=True),
    )
    for state, code in (None, "reassignment-goes-on"), (unknown, "cluster-state-unknown"):
        registry: Any = FakeRegistry()
        registry.state = lambda *_, state=state: state
        watch = make_watch(FakeMetricsSource(ANSWERS), registry, availability_rule=rule)
        assert [reason.code for reason in watch.check().reasons] == [code]


def test_postponed_stop_does_not_block_the_restart_that_it_waits_for() -> None:
    serves = replace(NO_ANSWER, metrics=Metrics(3))
    registry: Any = FakeRegistry([1, 2])
    behind = Partition("orders", 0, (1, 2), (1,), 1)
    registry.state = lambda *_: ClusterState(0, 0, sources=(1,), under_replicated=(behind,))
    registry.placement = lambda *_: Placement((Topic("orders", (Replicas((1, 2), (1,)),), 1),))
    sources = dict.fromkeys((1, 2), FakeMetricsSource(serves))
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, registry, sources, WorldClock())
    restarts = RollPosition(pending=(1, 2), postponed=frozenset([1]))
    assert watch.check(restarts).health is Health.UNHEALTHY
    watch._clock.sleep(60)  # only a restart of broker 2 helps
    assert watch.check(restarts).health is Health.HEALTHY


def test_stop_requires_healthy_metrics_if_nothing_else_shows_the_partitions() -> None:
    behind = replace(ANSWERS, metrics=Metrics(3, 1, 0, 0))
    for stopping, other, codes in (
        (SILENT, ANSWERS, []),  # the others must answer
        (SILENT, SILENT, ["no-metrics"]),
        (behind, ANSWERS, ["under-replicated"]),  # a follower of the one that is stopped
        (ANSWERS, behind, ["under-replicated"]),
    ):
        sources = {1: FakeMetricsSource(stopping), 2: FakeMetricsSource(other)}
        watch = ClusterWatch(
            {1: BROKER_1, 2: BROKER_2}, FakeRegistry([1, 2]), sources, WorldClock()
        )
        wrong, _quorum = watch.before_stop.check(3.0, [1], watch.availability)
        assert [reason.code for reason in wrong] == codes


def test_stale_readings_are_repeated_before_a_stop() -> None:
    """But not if that takes longer than they are old: the others would be old then."""
    now = WorldClock().now()
    for age_s, took_s, reads in (5, 0, 1), (6, 0, 2), (6, 7, 1):
        source = FakeMetricsSource(
            replace(ANSWERS, asked_at=now - age_s - took_s, answered_at=now - age_s)
        )
        make_watch(source).before_stop.check(3.0, [1], AvailabilityRule())
        assert source.reads == reads, (age_s, took_s)


def test_only_restarted_brokers_are_polled_between_health_checks() -> None:
    registry: Any = FakeRegistry([])
    registry.state = lambda *_: ClusterState(0, 0, sources=(2,))
    watch = make_watch(FakeMetricsSource(ANSWERS), registry)
    watch.check()
    observe, registry.observe = registry.observe, None  # to ask it would fail
    assert watch.sleep_until_next_check(5) is None
    registry.observe = observe
    began = watch._clock.now()
    verdict = watch.sleep_until_next_check(5, frozenset([1]))
    assert verdict is not None and "broker 1 was" in verdict.why
    assert watch._clock.now() - began == 2
    registry.state = lambda *_: None  # ZooKeeper alone: it fences no broker
    watch.check()
    assert watch.sleep_until_next_check(5, frozenset([1])) is None


def test_stop_does_not_rely_on_a_broker_that_came_back_and_died_again() -> None:
    asked: list[int] = []
    answers = {1, 3}

    def read_many(ids: Collection[int], *, timeout: float = 1.0) -> dict[int, MetricsReading]:
        asked.extend(ids)
        return {one: ANSWERS if one in answers else SILENT for one in ids}

    registry: Any = FakeRegistry()
    registry.state = lambda *_: ClusterState(0, 0, sources=(1,))
    replicas = Replicas((1, 3), (1, 3))
    registry.placement = lambda *_: Placement((Topic("orders", (replicas,), 1),))
    watch = make_watch(FakeMetricsSource(ANSWERS), registry, read_many=read_many)
    watch.check()
    assert reasons_not_to_stop(watch, [1]) == [] and asked == [1, 3]  # 3 was down at first
    answers = {1}
    watch._clock.sleep(SESSION_S)
    assert "broker 3" in reasons_not_to_stop(watch, [1])[0].text


def test_listener_that_responded_in_a_healthy_cluster_must_keep_responding() -> None:
    """Also if the metrics of its broker show nothing wrong."""
    healthy = ClusterState(0, 0, sources=(1,))
    for first, codes in (
        (healthy, ["not-serving"]),
        (replace(healthy, loading=(1,)), []),
        (None, []),  # Kafka's protocol is not spoken
    ):
        registry: Any = FakeRegistry()
        source, listener = FakeMetricsSource(ANSWERS), FakeMetricsSource(ANSWERS)

        def read_many(
            ids: Collection[int], one: FakeMetricsSource = listener, **_: float
        ) -> dict[int, MetricsReading]:
            return dict.fromkeys(ids, one.reading)

        watch = make_watch(source, registry, read_many=read_many)
        registry.state = lambda *_, first=first: first
        watch.check()
        registry.state = lambda *_: healthy
        source.reading, listener.reading = replace(ANSWERS, jvm=Jvm(1, 2)), SILENT
        assert [reason.code for reason in watch.check().reasons] == codes, first


def test_next_broker_to_restart_may_be_unresponsive() -> None:
    """Its heap may be full: then a restart is what it needs."""
    silent = set[int]()

    serves = replace(NO_ANSWER, metrics=Metrics(3))

    def read_many(ids: Collection[int], *, timeout: float = 30.0) -> dict[int, MetricsReading]:
        return {one: NO_ANSWER if one in silent and timeout < 30 else serves for one in ids}

    registry: Any = FakeRegistry([1, 2])
    registry.state = lambda *_: ClusterState(0, 0, sources=(1, 2))
    sources, clock = dict.fromkeys((1, 2), FakeMetricsSource(serves)), WorldClock()
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, registry, sources, clock, read_many=read_many)
    watch.check()
    silent = {1}
    for pending, codes in ((1, 2), []), ((2, 1), ["not-serving"]), ((), ["not-serving"]):
        assert [reason.code for reason in watch.check(RollPosition(pending)).reasons] == codes


class SlowLink(FakeRegistry):
    """Brokers 1 and 2 with one partition, and controller 9. Broker 2 is ``late`` for so many
    pings."""

    def __init__(self, clock: WorldClock) -> None:
        super().__init__([1, 2, 9])
        self.late = 0
        nodes = {1: BROKER_1, 2: BROKER_2, 9: Broker(9, "c9", is_broker=False, is_controller=True)}
        self.watch = ClusterWatch(nodes, self, {}, clock, read_many=self.read_many)

    def placement(self, *_question: object) -> Placement:
        return Placement((Topic("orders", (Replicas((1, 2), (1, 2)),), 1),))

    def read_many(self, ids: Collection[int], *, timeout: float = 1.0) -> dict[int, MetricsReading]:
        self.late -= 1
        return dict.fromkeys(ids, replace(SILENT, refusal=None) if self.late >= 0 else ANSWERS)


def test_single_pause_before_a_stop_is_a_transient_reason() -> None:
    for late, is_transient in ((1, True), (99, False)):
        link = SlowLink(WorldClock())
        link.late = late
        (reason,) = reasons_not_to_stop(link.watch, [1])
        assert (reason.code, reason.is_transient) == ("not-serving", is_transient)


def test_partitions_do_not_rely_on_a_broker_that_this_run_has_just_stopped() -> None:
    """The cluster may still take its replicas for in sync."""
    (reason,) = reasons_not_to_stop(SlowLink(WorldClock()).watch, [1], away=[2])
    assert "Waiting until broker 2 is in sync" in reason.text


def test_other_node_that_leaves_during_a_restart_is_detected() -> None:
    for members, restarting, in_hand_later, away in (
        ([3], [BROKER_1], [BROKER_1], [2]),
        ([2, 3], [BROKER_1], [BROKER_1], []),
        ([3], [BROKER_1, BROKER_2], [BROKER_2], []),  # it came back while we looked
        ([2], [BROKER_1], [], []),  # the next health check tells more
        (None, [BROKER_1], [BROKER_1], []),  # what is not known is not told
        ([], [], [BROKER_1], []),
        ([], [BROKER_1, BROKER_2, BROKER_3], [BROKER_1], []),
        ([2], [Broker(1, "n3")], [BROKER_1], []),  # its restart looks after a node on its host
    ):
        nodes = {1: BROKER_1, 2: BROKER_2, 3: BROKER_3}
        watch = ClusterWatch(nodes, FakeRegistry(members), {}, WorldClock())
        look = iter([restarting, in_hand_later]).__next__
        seen = watch.observe_others(look, nodes)
        assert [one for one, member in seen.items() if member.is_absent] == away


def test_new_topic_blocks_a_stop_if_availability_is_required() -> None:
    registry: Any = FakeRegistry()
    registry.placement = lambda *_: Placement((Topic("audit", (Replicas((1,), (1,)),), 1),))
    watch = make_watch(FakeMetricsSource(ANSWERS), registry)
    assert not reasons_not_to_stop(watch, [1])
    watch.availability = AvailabilityRule(is_required=True)
    assert [reason.code for reason in reasons_not_to_stop(watch, [1])] == ["topics-unavailable"]
