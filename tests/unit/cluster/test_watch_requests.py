"""Which requests `ClusterWatch` sends, and what it concludes from a series of responses."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.cluster.watch import ClusterWatch, RollPosition
from kafka_rolling_restart.model.broker import RUNNING, Broker, Jvm, Metrics, MetricsReading
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Lag,
    Partition,
    Placement,
    Quorum,
    QuorumReplica,
    Replicas,
    Topic,
)
from kafka_rolling_restart.settings.run import AvailabilityRule
from tests.simulation.clock import WorldClock
from tests.support.fakes.watch import (
    BROKER_1,
    BROKER_2,
    HEALTHY_READING,
    FakeMetricsSource,
    FakeRegistry,
    make_watch,
)

CONTROLLER = Broker(9, "c9", is_broker=False, is_controller=True)
FAILED_PING = MetricsReading(0, 0, reason="timed out", shows_process=False, shows_metrics=False)
PING = replace(FAILED_PING, reason="", metrics=Metrics(RUNNING))
HEALTHY = ClusterState(0, 0, sources=(1,))
LAGGING = replace(
    HEALTHY, under_replicated=(Partition("orders", 0, replicas=(1, 2), isr=(1,), leader=1),)
)


def quorum_with_broker_2(behind_s):
    observers = (QuorumReplica(1, 0.0), QuorumReplica(2, behind_s))
    return Quorum(leader=9, epoch=1, voters=(QuorumReplica(9, 0.0),), observers=observers)


class Cluster(FakeRegistry):
    """Brokers 1 and 2, which share one partition, and controller 9."""

    def __init__(self, state=HEALTHY):
        super().__init__(members=[1, 2, 9])
        self.current_state = state
        self.pings = {1: PING, 2: PING}
        self.requests = []
        self.clock = WorldClock()
        nodes = {1: BROKER_1, 2: BROKER_2, 9: CONTROLLER}
        sources = dict.fromkeys(nodes, FakeMetricsSource(PING))
        self.watch = ClusterWatch(nodes, self, sources, self.clock, read_many=self.read_many)

    def read_many(self, ids, timeout=None):
        return {node_id: self.pings.get(node_id, PING) for node_id in ids}

    def state(self, *_):
        return self.current_state

    def quorum(self, *_):
        return quorum_with_broker_2(behind_s=0.0)

    def observe(self, ids, timeout=None):
        self.requests.append("members")
        return super().observe(ids, timeout)

    def placement(self, *_):
        self.requests.append("placement")
        replicas = Replicas(assigned=(1, 2), in_sync=(1, 2))
        return Placement((Topic("orders", (replicas,), min_in_sync=1),))


def codes(verdict):
    return [reason.code for reason in verdict.reasons]


def test_cached_metrics_pass_only_one_health_check():
    source = FakeMetricsSource(HEALTHY_READING)
    watch = make_watch(source)
    watch.read_first()
    source.reading = replace(HEALTHY_READING, jvm=Jvm(start_ms=1, uptime_ms=2))

    assert codes(watch.check()) == []
    assert codes(watch.check()) == ["metrics-not-new"]


def test_unreached_listener_is_found_without_a_cluster_state():
    cluster = Cluster(state=None)
    cluster.pings[2] = FAILED_PING
    assert cluster.watch.unreached_brokers() == {2: "timed out"}


def test_stop_stays_postponed_while_it_relies_on_an_unresponsive_broker():
    """Broker 2 is next, so the health check itself tolerates its silence."""
    cluster = Cluster()
    position = RollPosition(pending=(2, 1), postponed=frozenset([1]))
    assert codes(cluster.watch.check(position)) == []

    cluster.pings[2] = FAILED_PING

    assert "listeners" in [reason.key for reason in cluster.watch.check(position).reasons]


@pytest.mark.parametrize(("error", "timeout_s"), [("", 20), ("timed out", 8)])
def test_only_slow_successes_raise_the_timeout_before_a_stop(error, timeout_s):
    watch = Cluster(replace(HEALTHY, answered_at=10, unknown=error)).watch
    watch.read_state()
    watch.read_state()

    assert watch.before_stop.request_timeout_s == timeout_s


@pytest.mark.parametrize(
    ("next_ping", "is_caught_up"), [(PING, True), (FAILED_PING, False)], ids=["once", "again"]
)
def test_metadata_lag_is_tolerated_if_the_broker_pauses_only_once(next_ping, is_caught_up):
    cluster = Cluster()
    cluster.watch.check()
    cluster.current_state = replace(HEALTHY, quorum=quorum_with_broker_2(behind_s=5.0))
    cluster.pings[2] = next_ping

    assert cluster.watch.read_state().quorum.replica(2).is_caught_up is is_caught_up


def test_missing_placement_is_tolerated_with_accepted_replicas():
    cluster = Cluster(LAGGING)
    cluster.watch.availability = AvailabilityRule(accepted=("orders",))
    cluster.watch.read_state()
    cluster.placement = lambda *_: None

    assert cluster.watch.placement() is None


def test_placement_is_not_read_for_a_controller():
    cluster = Cluster()
    assert cluster.watch.blocking_partitions([CONTROLLER.id]) == ([], ())
    assert cluster.requests == []


def test_members_are_not_polled_if_all_nodes_share_the_restarting_host():
    cluster = Cluster()
    nodes = {1: BROKER_1, 2: replace(BROKER_2, host=BROKER_1.host)}

    assert cluster.watch.observe_others(lambda: [BROKER_1], nodes) == {}
    assert cluster.requests == []


@pytest.mark.parametrize(("seconds", "poll_count"), [(2, 0), (4, 1), (5, 2)])
def test_members_are_not_polled_when_the_next_check_is_due(seconds, poll_count):
    cluster = Cluster()
    cluster.watch.check()
    cluster.requests.clear()

    cluster.watch.sleep_until_next_check(seconds, recovering=[1])

    assert cluster.requests == ["members"] * poll_count


def test_catch_up_is_reported_only_with_the_under_replicated_partitions():
    cluster = Cluster(replace(LAGGING, loading=(1,)))
    lags = [900, 600]
    cluster.lag = lambda _: {("orders-0", 2): Lag(lags.pop(0))}

    def codes_with_catch_up():
        cluster.clock.sleep(5)
        reasons = cluster.watch.check().reasons
        return [reason.code for reason in reasons if "catching up" in reason.key]

    assert codes_with_catch_up() == []  # the lag is not measured yet
    assert codes_with_catch_up() == []  # one measurement shows no trend
    assert codes_with_catch_up() == ["under-replicated"]

    cluster.current_state = replace(HEALTHY, unknown="timed out")
    assert codes_with_catch_up() == []
