"""`ClusterWatch`: health checks, the check before a stop, and the final check after a roll."""

import threading
from collections.abc import Collection, Iterator
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.metrics import readers
from kafka_rolling_restart.cluster.out_of_sync import OutOfSync
from kafka_rolling_restart.cluster.watch import ClusterWatch, RollPosition
from kafka_rolling_restart.model.broker import (
    RUNNING,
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
    BROKER_1,
    BROKER_2,
    BROKER_3,
    HEALTHY_READING,
    PROXY_REFUSED,
    FakeMetricsSource,
    FakeRegistry,
    make_watch,
)

NODE_REFUSED = MetricsReading(asked_at=0, answered_at=0, reason="404", refusal=Refusal.NODE)
TIMEOUT = MetricsReading(asked_at=0, answered_at=0, reason="timed out")
# The reading that results when a broker does not respond to a ping on its Kafka listener.
FAILED_PING = MetricsReading(asked_at=0, answered_at=0, shows_process=False, shows_metrics=False)


def reasons_not_to_stop(watch, ids, away=()):
    reasons, relied_on = watch.blocking_partitions(ids, away=away)
    return reasons or watch.listeners.unresponsive(relied_on)


NONE_LOST = LostBrokers()
GONE = LostBrokers(gone=(BROKER_1,))
UNSEEN = LostBrokers(unseen=(BROKER_1,))
STOPPING = LostBrokers(stopping=(BROKER_1,))


@pytest.mark.parametrize(
    ("members", "reading", "is_stopping", "expected_losses"),
    [
        pytest.param([1], HEALTHY_READING, None, NONE_LOST, id="registered and responding"),
        pytest.param([1], TIMEOUT, None, NONE_LOST, id="registered with late metrics"),
        pytest.param(
            [1],
            replace(TIMEOUT, shows_process=False),
            None,
            NONE_LOST,
            id="registered with a late exporter",
        ),
        pytest.param([1], FAILED_PING, None, UNSEEN, id="registered but the ping fails"),
        pytest.param(
            [1],
            replace(FAILED_PING, metrics=HEALTHY_METRICS),
            None,
            NONE_LOST,
            id="registered and the ping succeeds",
        ),
        pytest.param([], HEALTHY_READING, None, GONE, id="not registered"),
        pytest.param([1], NODE_REFUSED, None, GONE, id="killed but still registered"),
        pytest.param([1], PROXY_REFUSED, None, UNSEEN, id="registered but the proxy is down"),
        pytest.param(None, HEALTHY_READING, None, NONE_LOST, id="no registry but responding"),
        pytest.param(None, NODE_REFUSED, None, GONE, id="no registry and the JVM is down"),
        pytest.param(None, PROXY_REFUSED, None, UNSEEN, id="no registry and the proxy is down"),
        pytest.param(None, TIMEOUT, None, UNSEEN, id="no registry and late metrics"),
        pytest.param(None, PROXY_REFUSED, True, STOPPING, id="only the host reports a shutdown"),
        pytest.param(
            [1], HEALTHY_READING, True, STOPPING, id="still serving during a controlled shutdown"
        ),
        pytest.param([1], HEALTHY_READING, False, NONE_LOST, id="the host reports no shutdown"),
        pytest.param([], HEALTHY_READING, True, GONE, id="unregistered during a shutdown"),
    ],
)
def test_final_check_classifies_a_broker_as_gone_present_or_unknown(
    members, reading, is_stopping, expected_losses
) -> None:
    """At the end of a run, the registry, the metrics and the host each report on broker 1.

    ``members`` lists the registered brokers, or is None if the registry does not respond.
    ``is_stopping`` is the host's report of a shutdown, or None if the host cannot tell. `UNSEEN`
    means that the broker's state is unknown.
    """
    process = HostProcess(Presence.PRESENT, is_stopping=is_stopping)
    watch = make_watch(FakeMetricsSource(reading), FakeRegistry(members=members))

    losses = watch.missing([BROKER_1], limit=5, look_at_host={1: lambda: process})

    assert losses == expected_losses


@pytest.mark.parametrize(
    ("read_at", "uptime_ms", "expected_losses"),
    [
        pytest.param(0, 1, UNSEEN, id="uptime is unchanged"),
        pytest.param(60, 10_001, UNSEEN, id="uptime lags behind the clock"),
        pytest.param(60, 60_001, NONE_LOST, id="uptime keeps up with the clock"),
    ],
)
def test_without_zookeeper_cached_metrics_do_not_prove_that_a_broker_is_up(
    read_at, uptime_ms, expected_losses
) -> None:
    """ZooKeeper does not respond, and broker 1's first reading had an uptime of 1 ms at time 0.

    The second reading shows that the broker is up only if the uptime has advanced with the clock.
    Otherwise it may be cached, and the broker's state is unknown (`UNSEEN`).
    """
    source = FakeMetricsSource(HEALTHY_READING)
    watch = make_watch(source, FakeRegistry(members=None))
    watch.read_first()
    source.reading = MetricsReading(
        asked_at=read_at,
        answered_at=read_at,
        jvm=Jvm(start_ms=1, uptime_ms=uptime_ms),
        metrics=HEALTHY_METRICS,
    )

    assert watch.missing([BROKER_1], limit=5) == expected_losses


def test_final_check_sends_no_request_if_nothing_was_stopped() -> None:
    registry: Any = FakeRegistry()
    registry.observe = lambda *_: pytest.fail("the registry may be down, so it must not be queried")
    # `missing` is the final check. Here, it is given no brokers to look for.
    assert (
        make_watch(FakeMetricsSource(HEALTHY_READING), registry).missing([], limit=5) == NONE_LOST
    )


def test_node_stays_absent_until_the_membership_of_all_nodes_is_known() -> None:
    """Three health checks find broker 2 absent, then unknown, and then present.

    The watch updates its set of absent nodes only if no node's membership is unknown. The second
    check therefore keeps the result of the first.
    """
    registry: Any = FakeRegistry()
    sources = dict.fromkeys((1, 2), FakeMetricsSource(HEALTHY_READING))
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, registry, sources, WorldClock())
    for presence_of_broker_2, expected_absent in (
        (Presence.ABSENT, {2}),
        (Presence.UNKNOWN, {2}),
        (Presence.PRESENT, set()),
    ):
        members = {1: Membership(Presence.PRESENT), 2: Membership(presence_of_broker_2)}
        registry.observe = lambda *_, members=members: members
        watch.check()
        assert watch.absent == expected_absent, presence_of_broker_2


def test_broker_whose_metrics_show_a_shutdown_is_reported_as_stopping() -> None:
    """Broker 1's metrics show a shutdown. The final check (`missing`) trusts only fresh ones."""
    pending_controlled_shutdown = replace(HEALTHY_METRICS, state=6)
    source = FakeMetricsSource(replace(HEALTHY_READING, metrics=pending_controlled_shutdown))
    watch = make_watch(source)
    watch.read_first()
    # The uptime has not changed since the first reading, so the state may be cached and is ignored.
    assert watch.missing([BROKER_1], limit=5) == NONE_LOST

    # An uptime that has advanced with the clock proves that the reading is fresh.
    source.reading = replace(
        source.reading, asked_at=60.0, answered_at=60.0, jvm=Jvm(start_ms=1, uptime_ms=60_001)
    )
    assert watch.missing([BROKER_1], limit=5) == STOPPING


def test_shutdown_seen_by_the_host_overrides_the_metrics() -> None:
    healthy_reading = MetricsReading(
        asked_at=0, answered_at=0, metrics=HEALTHY_METRICS, shows_process=False
    )

    assert replace(healthy_reading, host_says_stopping=None).is_stopping is False
    assert replace(healthy_reading, host_says_stopping=False).is_stopping is False
    assert replace(healthy_reading, host_says_stopping=True).is_stopping is True


RETRIED_READING = replace(HEALTHY_READING, asked_at=9.0, answered_at=9.0)


@pytest.mark.parametrize(
    ("logs_in", "first_reading", "expected_reading"),
    [
        pytest.param(True, TIMEOUT, RETRIED_READING, id="timeout during the login"),
        pytest.param(True, HEALTHY_READING, HEALTHY_READING, id="success"),
        pytest.param(False, TIMEOUT, TIMEOUT, id="timeout without a login"),
    ],
)
def test_failed_first_reading_is_retried_if_it_needed_an_ssh_login(
    logs_in, first_reading, expected_reading
) -> None:
    """Broker 1 returns ``first_reading``, and would return `RETRIED_READING` on a second read.

    With ``logs_in``, metrics are read over SSH. A slow login can then use up the first timeout, so
    a failure is retried.
    """
    source = FakeMetricsSource(first_reading)
    readings = [first_reading, RETRIED_READING]
    source.read = lambda: readings.pop(0)  # type: ignore[method-assign]
    sources = {1: source, 2: FakeMetricsSource(HEALTHY_READING)}
    watch = ClusterWatch(
        {1: BROKER_1, 2: BROKER_2}, FakeRegistry(), sources, WorldClock(), logs_in=logs_in
    )

    assert watch.read_first() == {1: expected_reading, 2: HEALTHY_READING}


class BlockingMetrics(FakeMetricsSource):
    """A metrics source that blocks until ``may_respond`` is set."""

    may_respond: threading.Event

    def read(self) -> MetricsReading:
        self.may_respond.wait(timeout=10)
        return self.reading


@pytest.fixture
def blocking_metrics() -> Iterator[BlockingMetrics]:
    source = BlockingMetrics(HEALTHY_READING)
    source.may_respond = threading.Event()
    yield source
    source.may_respond.set()


TIMEOUT_REASON = "timed out reading its metrics after 0.1 s (--metrics-timeout)"


def test_reading_all_metrics_times_out_if_sources_hang(blocking_metrics: BlockingMetrics) -> None:
    sources = dict.fromkeys(range(1, 500), blocking_metrics)
    # This healthy source times out too, because the others block all reader threads.
    sources[500] = FakeMetricsSource(HEALTHY_READING)
    watch = ClusterWatch({}, FakeRegistry(), sources, Clock(), patience=0.1)

    readings = watch.metrics.read_all()

    assert list(readings) == list(range(1, 501))
    assert {reading.reason for reading in readings.values()} == {TIMEOUT_REASON}
    assert all(reading.jvm is None and not reading.is_refused for reading in readings.values())


def test_number_of_parallel_readers_follows_the_open_file_limit() -> None:
    """Each reader needs up to three open files, and there are at most 400 readers."""
    assert readers(files=256) == 85
    assert readers(files=1024) == 341
    assert readers(files=1_048_576) == 400
    assert readers(files=-1) == 400  # no limit on open files


def test_registered_brokers_with_late_metrics_are_not_reported_as_lost(
    blocking_metrics: BlockingMetrics,
) -> None:
    """All 300 brokers are registered, but their metrics hang during the final check (`missing`).

    A metrics timeout does not show that a broker is down, so no broker is reported as lost.
    """
    brokers = {broker_id: Broker(broker_id, f"n{broker_id}") for broker_id in range(1, 301)}
    sources = dict.fromkeys(brokers, blocking_metrics)
    watch = ClusterWatch(brokers, FakeRegistry(members=brokers), sources, Clock())

    assert watch.missing(list(brokers.values()), limit=0.5) == LostBrokers()


def test_metrics_are_read_per_broker_and_listeners_are_pinged_together() -> None:
    """Broker 1 has an exporter. Broker 2 has no metrics, so it is pinged through `read_many`."""
    exporter_reading = replace(HEALTHY_READING, jvm=None, shows_process=False)
    sources = {
        1: FakeMetricsSource(exporter_reading),
        2: FakeMetricsSource(replace(exporter_reading, shows_metrics=False)),
    }
    ping_batches: list[list[int]] = []

    def read_many(ids: Collection[int], *, timeout: float = 0.0) -> dict[int, MetricsReading]:
        ping_batches.append(list(ids))
        return dict.fromkeys(ids, TIMEOUT)

    watch = ClusterWatch({}, FakeRegistry(), sources, WorldClock(), read_many=read_many)

    assert watch.metrics.read_all() == {1: exporter_reading, 2: TIMEOUT}
    assert ping_batches == [[2]]
    # The caller passes in recent ping results. Broker 2's result is reused. Broker 1 has metrics,
    # so those are read instead.
    assert watch.metrics.read_all({1: FAILED_PING, 2: FAILED_PING}) == {
        1: exporter_reading,
        2: FAILED_PING,
    }


def test_reading_of_one_broker_is_marked_late_after_the_timeout(
    blocking_metrics: BlockingMetrics,
) -> None:
    """The source hangs for longer than the 0.1 s timeout (``patience``), and then recovers."""
    watch = ClusterWatch({}, FakeRegistry(), {1: blocking_metrics}, Clock(), patience=0.1)
    source = watch.metrics.source(BROKER_1)
    assert source.read().reason == TIMEOUT_REASON

    blocking_metrics.may_respond.set()
    assert source.read() == HEALTHY_READING


def test_controllers_without_an_agent_are_reported_once_and_dropped() -> None:
    """Controller 7's agent is unreachable, 8's works, and 9's serves cached values.

    Only 8 is polled from then on. The others reveal nothing, and could delay every check.
    """
    offline_reading = MetricsReading(
        asked_at=0, answered_at=0, metrics=Metrics(state=RUNNING, offline_partitions=4)
    )
    unreachable_source = FakeMetricsSource(PROXY_REFUSED)
    caching_source = FakeMetricsSource(replace(offline_reading, max_age=300))
    controllers = {7: unreachable_source, 8: FakeMetricsSource(offline_reading), 9: caching_source}
    watch = make_watch(FakeMetricsSource(HEALTHY_READING), controller_metrics=controllers)
    assert watch.metrics.drop_useless_controllers() == {7: PROXY_REFUSED, 9: caching_source.reading}
    assert watch.metrics.drop_useless_controllers() == {}

    # Controller 7 has been dropped, so its metrics are ignored even if they become available.
    unreachable_source.reading = replace(
        offline_reading, metrics=Metrics(state=RUNNING, offline_partitions=9)
    )
    assert "4 offline partitions" in watch.check().why


def test_metrics_of_another_broker_are_not_attributed_to_a_down_broker() -> None:
    """A load balancer in front of the metrics agents may route to any broker that is up."""
    # In containers, both JVMs have pid 1, so only their names differ.
    jvms = {
        broker_id: Jvm(start_ms=1000, uptime_ms=60_000, pid=1, name=f"1@n{broker_id}")
        for broker_id in (1, 2)
    }
    sources = {
        broker_id: FakeMetricsSource(replace(HEALTHY_READING, jvm=jvm))
        for broker_id, jvm in jvms.items()
    }
    watch = ClusterWatch(
        {1: BROKER_1, 2: BROKER_2}, FakeRegistry(members=[1, 2]), sources, WorldClock()
    )
    assert all(reading.metrics for reading in watch.read_first().values())

    # Broker 1 is down, and its requests are routed to broker 2.
    sources[1].reading = sources[2].reading
    misrouted_reading = watch.metrics.source(BROKER_1).read()
    assert misrouted_reading.jvm is None
    assert misrouted_reading.metrics is None
    assert not misrouted_reading.is_refused
    assert "reports the JVM of broker 2 (1@n2)" in misrouted_reading.reason
    assert "no metrics of broker 1" in watch.check().why

    # Broker 1 comes back with a new JVM, whose metrics are accepted.
    new_jvm = replace(jvms[1], start_ms=2000)
    sources[1].reading = replace(HEALTHY_READING, jvm=new_jvm)
    watch.history.jvms.came_back(1, new_jvm)
    assert watch.metrics.read_all()[1].jvm == new_jvm


def test_unnamed_jvms_with_the_same_start_time_are_not_treated_as_one() -> None:
    """Both brokers report a JVM with the same start time and no name.

    A reading that comes from another broker's JVM is discarded. Equal start times alone do not show
    that, so both readings are kept.
    """
    sources = {1: FakeMetricsSource(HEALTHY_READING), 2: FakeMetricsSource(HEALTHY_READING)}
    watch = ClusterWatch(
        {1: BROKER_1, 2: BROKER_2}, FakeRegistry(members=[1, 2]), sources, WorldClock()
    )
    watch.read_first()

    assert all(reading.metrics for reading in watch.metrics.read_all().values())


def test_broker_is_stuck_after_a_minute_without_a_partition_catching_up() -> None:
    """A broker is treated as stuck when none of its partitions has caught up for 60 s.

    Each row is a health check, ``elapsed_s`` after the previous one. It finds broker 1 out of sync
    on ``count`` partitions. The last value is the id of the stuck broker, or None.
    """
    under_replicated = tuple(
        Partition("orders", number=number, replicas=(1, 2), isr=(2,), leader=2)
        for number in range(2)
    )
    registry: Any = FakeRegistry()
    watch = make_watch(FakeMetricsSource(HEALTHY_READING), registry)

    for elapsed_s, count, expected_stuck_broker in (
        (0, 2, None),
        (50, 2, None),
        (9, 1, None),  # one partition catches up, which resets the timer
        (50, 1, None),
        (9, 1, None),
        (1, 1, 1),  # 60 s have passed since the reset
    ):
        watch._clock.sleep(elapsed_s)
        state = ClusterState(
            asked_at=0, answered_at=0, sources=(2,), under_replicated=under_replicated[:count]
        )
        registry.state = lambda *_, state=state: state
        watch.check(RollPosition(pending=(1,)))
        assert watch.blocking_broker_id == expected_stuck_broker

    # The recovery is reported by the next check only.
    registry.state = lambda *_: ClusterState(asked_at=0, answered_at=0, sources=(2,))

    assert "just caught up" in watch.check(RollPosition(pending=(1,))).why
    assert "just caught up" not in watch.check(RollPosition(pending=(1,))).why


@pytest.mark.parametrize(
    ("members_while_down", "reading_while_down"),
    [
        pytest.param([], HEALTHY_READING, id="unregistered while down"),
        pytest.param([1], TIMEOUT, id="metrics time out while down"),
    ],
)
def test_stuck_timer_starts_when_the_broker_is_back(members_while_down, reading_while_down) -> None:
    """Broker 1 never joins the ISR, and is treated as stuck once it has been up for 60 s.

    Each row is a health check, ``elapsed_s`` after the previous one. None means that no broker is
    stuck.
    """
    under_replicated = (Partition("orders", number=0, replicas=(1, 2), isr=(2,), leader=2),)
    source = FakeMetricsSource(HEALTHY_READING)
    registry = FakeRegistry()
    registry.state = lambda *_: ClusterState(
        asked_at=0, answered_at=0, sources=(2,), under_replicated=under_replicated
    )
    watch = make_watch(source, registry)

    for elapsed_s, is_up, expected_stuck_broker in (
        (0, True, None),
        (60, True, 1),
        (1, False, None),  # the broker goes down, which resets the timer
        (90, False, None),
        (59, True, None),
        (1, True, 1),  # 60 s have passed since the broker was last down
    ):
        watch._clock.sleep(elapsed_s)
        registry._members = [1] if is_up else members_while_down
        source.reading = HEALTHY_READING if is_up else reading_while_down
        assert "just caught up" not in watch.check(RollPosition(pending=(1,))).why
        assert watch.blocking_broker_id == expected_stuck_broker


@pytest.mark.parametrize(
    "unknown_state",
    [
        pytest.param(
            ClusterState(asked_at=0, answered_at=0, sources=(1,), unknown="no answer"),
            id="the request failed",
        ),
        pytest.param(ClusterState(asked_at=0, answered_at=0), id="no broker was queried"),
    ],
)
def test_accepted_out_of_sync_replicas_come_from_the_first_known_state(unknown_state) -> None:
    """The operator has accepted that replicas of "orders" are out of sync.

    The tool records which of them are out of sync at the first check, and never waits for those.
    Here, the first check gets no partition state, so the second check must take its place. That
    check finds broker 2 out of sync, so the partition is ignored although broker 2 was restarted.
    """
    under_replicated = (Partition("orders", number=0, replicas=(1, 2), isr=(1,), leader=1),)
    known_state = ClusterState(
        asked_at=0, answered_at=0, sources=(1,), under_replicated=under_replicated
    )
    out_of_sync = OutOfSync(NoClusterState(), WorldClock())
    rule = AvailabilityRule(accepted=("orders",))
    restarted = frozenset([2])

    out_of_sync.without_ignored(unknown_state, rule, next_ids=(), restarted=restarted)
    filtered_state = out_of_sync.without_ignored(
        known_state, rule, next_ids=(), restarted=restarted
    )

    assert filtered_state.ignored == under_replicated


def test_an_accepted_partition_may_drop_out_later_but_a_restarted_broker_must_catch_up() -> None:
    """The operator has accepted that "orders" lags, so the run normally does not wait for it.

    There is one exception. A replica that was in sync before its broker's stop must catch up once
    after the restart. In `lagging_state`, the replica on broker 2 is out of sync.
    """
    healthy_state = ClusterState(asked_at=0, answered_at=0, sources=(1,))
    lagging_state = replace(
        healthy_state,
        under_replicated=(Partition("orders", number=0, replicas=(1, 2), isr=(1,), leader=1),),
    )
    out_of_sync = OutOfSync(NoClusterState(), WorldClock())
    rule = AvailabilityRule(accepted=("orders",))

    # The rows are consecutive health checks.
    for state, restarted, must_wait in (
        (healthy_state, (), False),
        (lagging_state, (), False),  # the operator has accepted that "orders" lags
        (lagging_state, (2,), False),  # broker 2 was out of sync before the stop
        (healthy_state, (), False),
        (lagging_state, (2,), True),  # broker 2 was in sync before this stop
        (healthy_state, (2,), False),
        (lagging_state, (2,), False),  # broker 2 caught up after its restart, and lags again
    ):
        filtered_state = out_of_sync.without_ignored(
            state, rule, next_ids=(), restarted=frozenset(restarted)
        )
        assert bool(filtered_state.under_replicated) is must_wait


@pytest.mark.parametrize(
    ("state", "expected_code"),
    [
        pytest.param(None, "reassignment-goes-on", id="the registry has no cluster state"),
        pytest.param(
            ClusterState(asked_at=0, answered_at=0, unknown="no answer"),
            "cluster-state-unknown",
            id="the request failed",
        ),
    ],
)
def test_waiting_for_reassignments_reports_an_unknown_state_once(state, expected_code) -> None:
    """The run must wait for reassignments, but cannot find out whether there are any.

    The health check must give exactly one reason to wait. A failed request already has its own
    reason. If the registry offers no cluster state at all, the reason is "the reassignment status
    is unknown", which has the code reassignment-goes-on.
    """
    rule = AvailabilityRule(waits_for_reassignments=True)
    registry: Any = FakeRegistry()
    registry.state = lambda *_: state
    watch = make_watch(FakeMetricsSource(HEALTHY_READING), registry, availability_rule=rule)

    assert [reason.code for reason in watch.check().reasons] == [expected_code]


def test_postponed_stop_does_not_block_the_restart_that_it_waits_for() -> None:
    """Only broker 1 is in the ISR, so its stop is postponed until broker 2 catches up.

    Broker 2 makes no progress for 60 s, so the tool decides to restart it first. The health check
    must then pass. Otherwise, each broker would wait for the other.
    """
    successful_ping = replace(FAILED_PING, metrics=Metrics(state=RUNNING))
    registry: Any = FakeRegistry(members=[1, 2])
    lagging_partition = Partition("orders", number=0, replicas=(1, 2), isr=(1,), leader=1)
    registry.state = lambda *_: ClusterState(
        asked_at=0, answered_at=0, sources=(1,), under_replicated=(lagging_partition,)
    )
    registry.placement = lambda *_: Placement(
        topics=(
            Topic("orders", partitions=(Replicas(assigned=(1, 2), in_sync=(1,)),), min_in_sync=1),
        )
    )
    sources = dict.fromkeys((1, 2), FakeMetricsSource(successful_ping))
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, registry, sources, WorldClock())
    position = RollPosition(pending=(1, 2), postponed=frozenset([1]))
    assert watch.check(position).health is Health.UNHEALTHY

    watch._clock.sleep(60)  # broker 2 is now considered stuck, so it may be restarted first
    assert watch.check(position).health is Health.HEALTHY


UNDER_REPLICATED = replace(
    HEALTHY_READING,
    metrics=Metrics(state=RUNNING, under_replicated=1, offline_partitions=0, active_controllers=0),
)


@pytest.mark.parametrize(
    ("own_reading", "other_reading", "expected_codes"),
    [
        pytest.param(NODE_REFUSED, HEALTHY_READING, [], id="the broker to stop need not respond"),
        pytest.param(
            NODE_REFUSED, NODE_REFUSED, ["no-metrics"], id="the other broker must respond"
        ),
        pytest.param(
            UNDER_REPLICATED,
            HEALTHY_READING,
            ["under-replicated"],
            id="a follower of the broker to stop lags",
        ),
        pytest.param(
            HEALTHY_READING,
            UNDER_REPLICATED,
            ["under-replicated"],
            id="a follower of the other broker lags",
        ),
    ],
)
def test_stop_requires_healthy_metrics_if_nothing_else_shows_the_partitions(
    own_reading, other_reading, expected_codes
) -> None:
    """Broker 1 is about to be stopped, and the registry cannot report the partitions' state.

    The check therefore uses the metrics of broker 1 (``own_reading``) and broker 2
    (``other_reading``). Each expected code is a reason against the stop.
    """
    sources = {1: FakeMetricsSource(own_reading), 2: FakeMetricsSource(other_reading)}
    watch = ClusterWatch(
        {1: BROKER_1, 2: BROKER_2}, FakeRegistry(members=[1, 2]), sources, WorldClock()
    )
    reasons, _quorum = watch.before_stop.check(timeout=3.0, batch=[1], rule=watch.availability)

    assert [reason.code for reason in reasons] == expected_codes


@pytest.mark.parametrize(
    ("age_s", "took_s", "expected_reads"),
    [
        pytest.param(5, 0, 1, id="fresh"),
        pytest.param(6, 0, 2, id="stale"),
        pytest.param(6, 7, 1, id="stale but too slow to repeat"),
    ],
)
def test_stale_readings_are_repeated_before_a_stop(age_s, took_s, expected_reads) -> None:
    """Before a stop, a metrics reading took ``took_s`` seconds and is now ``age_s`` seconds old.

    The tool repeats a reading that is more than 5 s old. It skips the repeat if the reading took
    longer than its age, because the other readings would go stale during such a slow request.
    """
    now = WorldClock().now()
    source = FakeMetricsSource(
        replace(HEALTHY_READING, asked_at=now - age_s - took_s, answered_at=now - age_s)
    )
    make_watch(source).before_stop.check(timeout=3.0, batch=[1], rule=AvailabilityRule())

    assert source.reads == expected_reads


def test_only_restarted_brokers_are_polled_between_health_checks() -> None:
    """Broker 1 is unregistered while the run sleeps between two health checks.

    The sleep ends early with a verdict if a poll notices that. Otherwise, it returns None.
    """
    registry: Any = FakeRegistry(members=[])
    registry.state = lambda *_: ClusterState(asked_at=0, answered_at=0, sources=(2,))
    watch = make_watch(FakeMetricsSource(HEALTHY_READING), registry)
    watch.check()

    # No broker has just been restarted, so nothing is polled.
    original_observe = registry.observe
    registry.observe = None  # any poll of the registry now raises an error
    assert watch.sleep_until_next_check(seconds=5) is None

    # Broker 1 has just been restarted (``recovering``), so it is polled.
    registry.observe = original_observe
    started_at = watch._clock.now()
    verdict = watch.sleep_until_next_check(seconds=5, recovering=frozenset([1]))
    assert verdict is not None
    assert "broker 1 was" in verdict.why
    assert watch._clock.now() - started_at == 2  # the first poll, after 2 s, ends the sleep

    # The poll exists because KRaft may fence a restarted broker again. A registry without a
    # cluster state stands for ZooKeeper here, so nothing is polled.
    registry.state = lambda *_: None
    watch.check()
    assert watch.sleep_until_next_check(seconds=5, recovering=frozenset([1])) is None


def test_stop_does_not_rely_on_a_broker_that_came_back_and_died_again() -> None:
    """Broker 3 has the only other replica of broker 1's partition, so 1's stop relies on 3.

    The check before a stop pings every broker that the stop relies on. Broker 3 responds the first
    time, so the stop is allowed. Broker 3 then dies, so the second check blocks the stop.
    """
    pinged_ids: list[int] = []
    responding_ids = {1, 3}

    def read_many(ids: Collection[int], *, timeout: float = 1.0) -> dict[int, MetricsReading]:
        pinged_ids.extend(ids)
        return {
            broker_id: HEALTHY_READING if broker_id in responding_ids else NODE_REFUSED
            for broker_id in ids
        }

    registry: Any = FakeRegistry()
    registry.state = lambda *_: ClusterState(asked_at=0, answered_at=0, sources=(1,))
    replicas = Replicas(assigned=(1, 3), in_sync=(1, 3))
    registry.placement = lambda *_: Placement(
        topics=(Topic("orders", partitions=(replicas,), min_in_sync=1),)
    )
    watch = make_watch(FakeMetricsSource(HEALTHY_READING), registry, read_many=read_many)
    watch.check()
    assert reasons_not_to_stop(watch, [1]) == []
    # The health check did not know broker 3, so its first ping came from the check before the stop.
    assert pinged_ids == [1, 3]

    # A broker that has never responded is ignored after the session timeout. Broker 3 has
    # responded once, so its silence must still block the stop.
    responding_ids = {1}
    watch._clock.sleep(SESSION_S)
    assert "broker 3" in reasons_not_to_stop(watch, [1])[0].text


HEALTHY_STATE = ClusterState(asked_at=0, answered_at=0, sources=(1,))


@pytest.mark.parametrize(
    ("first_state", "expected_codes"),
    [
        pytest.param(HEALTHY_STATE, ["not-serving"], id="healthy"),
        pytest.param(replace(HEALTHY_STATE, loading=(1,)), [], id="a coordinator is loading"),
        pytest.param(None, [], id="the Kafka protocol is not used"),
    ],
)
def test_listener_that_responded_in_a_healthy_cluster_must_keep_responding(
    first_state, expected_codes
) -> None:
    """A broker's listener closes between two health checks, while its metrics stay healthy.

    A listener that has never responded may be behind a firewall, so its silence is ignored. The
    tool sends the first ping only when the cluster's state is healthy. The second check therefore
    reports the listener only if ``first_state`` was healthy.
    """
    registry: Any = FakeRegistry()
    source = FakeMetricsSource(HEALTHY_READING)
    listener = FakeMetricsSource(HEALTHY_READING)

    def read_many(ids: Collection[int], **_: float) -> dict[int, MetricsReading]:
        return dict.fromkeys(ids, listener.reading)

    watch = make_watch(source, registry, read_many=read_many)
    registry.state = lambda *_: first_state
    watch.check()

    registry.state = lambda *_: HEALTHY_STATE
    source.reading = replace(HEALTHY_READING, jvm=Jvm(start_ms=1, uptime_ms=2))
    listener.reading = NODE_REFUSED

    assert [reason.code for reason in watch.check().reasons] == expected_codes


def test_next_broker_to_restart_may_be_unresponsive() -> None:
    """Broker 1 responds in the first check, and then pauses for longer than the ping timeout.

    A paused broker normally fails the health check. The next broker to restart is exempt, because
    its heap may be full and a restart fixes that. `pending` lists the brokers in restart order.
    """
    paused_ids = set[int]()
    successful_ping = replace(FAILED_PING, metrics=Metrics(state=RUNNING))

    def read_many(ids: Collection[int], *, timeout: float = 30.0) -> dict[int, MetricsReading]:
        """A paused broker responds only to a request that waits for 30 s."""
        late_ids = paused_ids if timeout < 30 else set()
        return {
            broker_id: FAILED_PING if broker_id in late_ids else successful_ping
            for broker_id in ids
        }

    registry: Any = FakeRegistry(members=[1, 2])
    registry.state = lambda *_: ClusterState(asked_at=0, answered_at=0, sources=(1, 2))
    sources = dict.fromkeys((1, 2), FakeMetricsSource(successful_ping))
    clock = WorldClock()
    watch = ClusterWatch({1: BROKER_1, 2: BROKER_2}, registry, sources, clock, read_many=read_many)
    watch.check()
    paused_ids = {1}
    for pending, expected_codes in (
        ((1, 2), []),  # broker 1 is next
        ((2, 1), ["not-serving"]),
        ((), ["not-serving"]),
    ):
        assert [
            reason.code for reason in watch.check(RollPosition(pending)).reasons
        ] == expected_codes


class LatePingCluster(FakeRegistry):
    """Brokers 1 and 2, which share one partition, and controller 9.

    The next ``late_pings`` pings get no response.
    """

    def __init__(self, clock: WorldClock) -> None:
        super().__init__([1, 2, 9])
        self.late_pings = 0
        nodes = {1: BROKER_1, 2: BROKER_2, 9: Broker(9, "c9", is_broker=False, is_controller=True)}
        self.watch = ClusterWatch(nodes, self, {}, clock, read_many=self.read_many)

    def placement(self, *_arguments: object) -> Placement:
        return Placement(
            topics=(
                Topic(
                    "orders", partitions=(Replicas(assigned=(1, 2), in_sync=(1, 2)),), min_in_sync=1
                ),
            )
        )

    def read_many(self, ids: Collection[int], *, timeout: float = 1.0) -> dict[int, MetricsReading]:
        self.late_pings -= 1
        return dict.fromkeys(
            ids, replace(NODE_REFUSED, refusal=None) if self.late_pings >= 0 else HEALTHY_READING
        )


@pytest.mark.parametrize(
    ("late_pings", "is_transient"),
    [
        pytest.param(1, True, id="single pause"),
        pytest.param(99, False, id="never responds"),
    ],
)
def test_single_pause_before_a_stop_is_a_transient_reason(late_pings, is_transient) -> None:
    """Before broker 1's stop, broker 2 (the other replica) misses the next ``late_pings`` pings.

    That blocks the stop. The reason is transient if broker 2 then responds, as after a GC pause.
    """
    cluster = LatePingCluster(WorldClock())
    cluster.late_pings = late_pings
    (reason,) = reasons_not_to_stop(cluster.watch, [1])

    assert reason.code == "not-serving"
    assert reason.is_transient == is_transient


def test_partitions_do_not_rely_on_a_broker_that_this_run_has_just_stopped() -> None:
    """This run has just stopped broker 2 (``away``), but the cluster still lists it in the ISR.

    Broker 1 has the only other replica, so its stop must wait.
    """
    cluster = LatePingCluster(WorldClock())  # by default, every ping gets a response
    (reason,) = reasons_not_to_stop(cluster.watch, [1], away=[2])
    assert "Waiting until broker 2 is in sync" in reason.text


@pytest.mark.parametrize(
    ("members", "restarting_before", "restarting_after", "expected_absent"),
    [
        pytest.param([3], [BROKER_1], [BROKER_1], [2], id="broker 2 has left"),
        pytest.param([2, 3], [BROKER_1], [BROKER_1], [], id="no other broker has left"),
        pytest.param(
            [3], [BROKER_1, BROKER_2], [BROKER_2], [], id="broker 1 came back during the request"
        ),
        pytest.param(
            [2], [BROKER_1], [], [], id="the restart is over, so the next health check decides"
        ),
        pytest.param(None, [BROKER_1], [BROKER_1], [], id="membership is unknown"),
        pytest.param([], [], [BROKER_1], [], id="no broker is restarting"),
        pytest.param(
            [], [BROKER_1, BROKER_2, BROKER_3], [BROKER_1], [], id="all brokers are restarting"
        ),
        pytest.param(
            [2], [Broker(1, "n3")], [BROKER_1], [], id="the restart itself checks nodes on its host"
        ),
    ],
)
def test_other_node_that_leaves_during_a_restart_is_detected(
    members, restarting_before, restarting_after, expected_absent
) -> None:
    """Of brokers 1 to 3 (hosts n1 to n3), only ``members`` are registered. None means unknown.

    A missing broker is reported only while a restart is in progress, and only if that restart is on
    another host.
    """
    nodes = {1: BROKER_1, 2: BROKER_2, 3: BROKER_3}
    watch = ClusterWatch(nodes, FakeRegistry(members=members), {}, WorldClock())
    # The watch looks up which brokers are restarting before and after it queries the registry.
    lookups = [restarting_before, restarting_after]

    memberships = watch.observe_others(restarting=lambda: lookups.pop(0), nodes=nodes)
    absent_ids = [broker_id for broker_id, member in memberships.items() if member.is_absent]

    assert absent_ids == expected_absent


def test_new_topic_blocks_a_stop_if_availability_is_required() -> None:
    """A topic has its only replica on broker 1, so stopping that broker takes the topic offline.

    By default, that does not block the stop. If availability is required, the tool checks all
    topics again before each stop, because a topic may have been created since the plan was made.
    """
    registry: Any = FakeRegistry()
    registry.placement = lambda *_: Placement(
        topics=(Topic("audit", partitions=(Replicas(assigned=(1,), in_sync=(1,)),), min_in_sync=1),)
    )
    watch = make_watch(FakeMetricsSource(HEALTHY_READING), registry)
    assert not reasons_not_to_stop(watch, [1])

    watch.availability = AvailabilityRule(is_required=True)
    assert [reason.code for reason in reasons_not_to_stop(watch, [1])] == ["topics-unavailable"]
