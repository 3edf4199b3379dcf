"""The checks of the cluster right before a stop, one at a time."""

import math
from dataclasses import replace

import pytest

from kafka_rolling_restart.cluster.gate_checks import (
    Probe,
    check_cluster,
    check_metrics,
    check_quorum,
)
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.model.broker import Metrics, MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, Quorum, QuorumReplica
from kafka_rolling_restart.settings.run import AvailabilityRule
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import HEALTHY_METRICS, NO_METRICS
from tests.support.fakes.watch import (
    BROKER_1,
    BROKER_2,
    BROKER_3,
    HEALTHY_READING,
    PROXY_REFUSED,
    FakeMetricsSource,
    FakeRegistry,
)

BROKERS = {broker.id: broker for broker in (BROKER_1, BROKER_2, BROKER_3)}
IN_SYNC = ClusterState(asked_at=0, answered_at=0, sources=(2,), partitions=1)
RESPONDS = MetricsReading(0, 0, metrics=Metrics(state=3), **NO_METRICS)


class Cluster:
    """Three healthy brokers. A test changes what they report."""

    def __init__(self, reading=HEALTHY_READING, **availability):
        self.clock = WorldClock()
        self.state = IN_SYNC
        self.registry = FakeRegistry(BROKERS)
        self.registry.state = lambda *_arguments: self.state
        self.sources = {broker_id: FakeMetricsSource(reading) for broker_id in BROKERS}
        self.pings = dict.fromkeys(BROKERS, RESPONDS)
        self.watch = ClusterWatch(
            BROKERS,
            self.registry,
            self.sources,
            self.clock,
            read_many=lambda ids, **_limit: {broker_id: self.pings[broker_id] for broker_id in ids},
            availability_rule=AvailabilityRule(**availability),
        )

    def probe(self, batch=(1,), within_s=math.inf):
        brokers = [BROKERS[broker_id] for broker_id in batch]
        return Probe(
            watch=self.watch, clock=self.clock, batch=brokers, until=self.clock.now() + within_s
        )


@pytest.mark.parametrize(
    ("usual_s", "within_s", "timeout_s"),
    [(0, math.inf, 8), (6, math.inf, 12), (100, math.inf, 30), (0, 3, 3), (0, -1, 0.1)],
)
def test_timeout_grows_for_a_slow_cluster_and_shrinks_at_a_deadline(usual_s, within_s, timeout_s):
    cluster = Cluster()
    cluster.watch.history.state_s.extend([usual_s] * 5)

    assert cluster.probe(within_s=within_s).timeout_s == pytest.approx(timeout_s, abs=0.01)


@pytest.mark.parametrize(("batch", "is_held"), [((1,), False), ((1, 3), True), ((3,), True)])
def test_stuck_broker_may_only_be_stopped_alone(batch, is_held):
    cluster = Cluster()
    waits_for_broker_1 = Partition("t", 0, replicas=(1, 2, 3), isr=(2, 3), leader=2)
    cluster.state = replace(IN_SYNC, under_replicated=(waits_for_broker_1,))
    cluster.watch.treat_lagging_broker_as_stuck()

    assert bool(check_cluster(cluster.probe(batch)).reasons) == is_held


@pytest.mark.parametrize(("response_s", "is_watched"), [(0, False), (5, True)])
def test_only_a_broker_that_responded_slowly_is_watched_for_another_pause(response_s, is_watched):
    cluster = Cluster()
    cluster.watch.listeners.learn(BROKERS)
    cluster.state = replace(IN_SYNC, answered_at=response_s)
    cluster.pings[2] = replace(RESPONDS, metrics=None, reason="timed out")

    assert bool(check_cluster(cluster.probe()).reasons) == is_watched


@pytest.mark.parametrize(("state", "grace_s"), [(IN_SYNC, 60), (None, 60), (None, 0)])
def test_partitions_in_metrics_hold_the_stop_even_during_their_grace(state, grace_s):
    """The grace only makes the wait for an under-replicated partition a brief one."""
    cluster = Cluster(isr_grace=grace_s)
    cluster.state = state
    cluster.watch.check()
    metrics = replace(HEALTHY_METRICS, under_replicated=1, offline_partitions=1)
    cluster.sources[2].reading = replace(HEALTHY_READING, metrics=metrics)
    cluster.watch.check()

    reasons = check_cluster(cluster.probe()).reasons

    assert {reason.code: reason.is_transient for reason in reasons} == {
        "under-replicated": grace_s > 0,
        "offline-partitions": False,
    }


def test_partitions_of_a_stuck_deletion_do_not_hold_the_stop():
    """The metrics are read before this stop, because they are within their grace."""
    cluster = Cluster(isr_grace=60)
    cluster.state = replace(IN_SYNC, awaiting_deletion=2)
    cluster.watch.check()
    metrics = replace(HEALTHY_METRICS, under_replicated=1, offline_partitions=2)
    cluster.sources[2].reading = replace(HEALTHY_READING, metrics=metrics)
    cluster.watch.check()

    reasons = check_cluster(cluster.probe()).reasons

    assert [reason.code for reason in reasons] == ["under-replicated"]


def test_broker_that_leaves_while_metrics_are_read_holds_the_stop():
    cluster = Cluster()
    cluster.state = None  # so the check reads the metrics
    assert not check_cluster(cluster.probe()).reasons

    def read_while_broker_2_leaves():
        cluster.registry.observe = FakeRegistry(members=[1, 3]).observe
        return HEALTHY_READING

    cluster.sources[3].read = read_while_broker_2_leaves

    reasons = check_cluster(cluster.probe()).reasons

    assert [reason.code for reason in reasons] == ["broker-not-registered"]


@pytest.mark.parametrize(
    ("last_reading", "age_s", "batch", "within_s", "is_held"),
    [
        pytest.param(HEALTHY_READING, 6, [1], math.inf, True, id="stale"),
        pytest.param(HEALTHY_READING, 1, [1], math.inf, False, id="just read"),
        pytest.param(HEALTHY_READING, 1, [1], 6, True, id="just read, but repeated after the lock"),
        pytest.param(HEALTHY_READING, 6, [2], math.inf, False, id="in the batch"),
        pytest.param(replace(HEALTHY_READING, answered_at=3), 6, [1], math.inf, False, id="slow"),
        pytest.param(RESPONDS, 6, [1], math.inf, False, id="left to the check of the listeners"),
    ],
)
def test_quick_metrics_of_other_brokers_are_read_again_once_stale(
    last_reading, age_s, batch, within_s, is_held
):
    cluster = Cluster(last_reading)
    cluster.watch.check()
    cluster.clock.sleep(age_s)
    cluster.sources[2].reading = PROXY_REFUSED

    assert bool(check_metrics(cluster.probe(batch, within_s)).reasons) == is_held


def quorum_of(*lags_s):
    voters = (QuorumReplica(node_id, lag_s, log_end=9) for node_id, lag_s in enumerate(lags_s, 1))
    return Quorum(leader=1, epoch=1, voters=tuple(voters))


@pytest.mark.parametrize(
    ("quorum", "batch", "allows_downtime", "is_transient"),
    [
        pytest.param(quorum_of(0, 0, 9), [1], False, True, id="a voter lags"),
        pytest.param(quorum_of(0, 0), [1], False, False, id="too few voters"),
        pytest.param(quorum_of(0, 9), [1], True, True, id="the only other voter lags"),
        pytest.param(quorum_of(0, 0, 0), [1, 2], False, False, id="two voters in a batch"),
    ],
)
def test_quorum_is_waited_for_briefly_only_if_that_can_help(
    quorum, batch, allows_downtime, is_transient
):
    cluster = Cluster(allows_downtime=allows_downtime)
    cluster.registry.quorum = lambda _timeout: quorum
    probe = cluster.probe(batch)
    probe.quorum.set(quorum)

    assert [reason.is_transient for reason in check_quorum(probe).reasons] == [is_transient]


def test_request_for_the_quorum_gets_time_even_past_the_deadline():
    cluster = Cluster()
    timeouts_s = []

    def respond(timeout_s):
        timeouts_s.append(timeout_s)
        return quorum_of(0, 0, 0)

    cluster.registry.quorum = respond
    probe = cluster.probe(within_s=0)
    probe.quorum.set(quorum_of(0, 0, 0))

    assert not check_quorum(probe).reasons
    assert timeouts_s == [1.5]


def test_voter_is_not_cleared_if_the_quorum_has_just_become_unknown():
    probe = Cluster().probe()  # its registry reports no quorum
    probe.quorum.set(quorum_of(0, 0, 0))

    assert [reason.is_transient for reason in check_quorum(probe).reasons] == [True]
