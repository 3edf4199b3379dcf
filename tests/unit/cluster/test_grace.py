"""Which drops from the ISR --isr-grace covers."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.cluster.grace import BrokerDrops, CountGrace, ReplicaGrace, keeps_min_isr
from kafka_rolling_restart.model.broker import RUNNING, Metrics, MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition

IN_SYNC = Partition("orders", 0, replicas=(1, 2, 3), isr=(1, 2, 3), leader=1)
LACKS_3 = replace(IN_SYNC, isr=(1, 2))
LACKS_2_AND_3 = replace(IN_SYNC, isr=(1,))
FLAPPING = [IN_SYNC, LACKS_3, IN_SYNC, LACKS_3]


def grace_after(checks, restarted_at=()):
    """Record the partition at 0 s, 1 s, and so on. At the times in ``restarted_at``, broker 3 has
    just been restarted."""
    grace = ReplicaGrace()
    for now, partition in enumerate(checks):
        grace.note([partition], restarted=[3] if now in restarted_at else [], now=now)
    return grace


@pytest.mark.parametrize(
    ("checks", "is_brief"),
    [
        pytest.param([IN_SYNC, IN_SYNC, LACKS_3], True, id="out for 0 s"),
        pytest.param([IN_SYNC, LACKS_3, LACKS_3], False, id="out for 1 s"),
        pytest.param([LACKS_3], False, id="out since before the run"),
        pytest.param([IN_SYNC, LACKS_3, LACKS_2_AND_3], False, id="only one drop is recent"),
        pytest.param(FLAPPING, True, id="rejoined in between"),
    ],
)
def test_drop_is_brief_until_the_grace_has_passed(checks, is_brief):
    grace_s = 1
    now = len(checks) - 1
    assert grace_after(checks).is_brief(checks[-1], restarted=(), after=now - grace_s) is is_brief


@pytest.mark.parametrize(
    ("checks", "restarted_at", "is_brief"),
    [
        pytest.param([IN_SYNC, LACKS_3], [1], False, id="first drop"),
        pytest.param(FLAPPING, [3], True, id="also dropped out before the restart"),
        pytest.param(FLAPPING, [1, 2, 3], False, id="the earlier drop was the restart"),
    ],
)
def test_restarted_replica_gets_grace_only_if_it_flapped_before(checks, restarted_at, is_brief):
    grace = grace_after(checks, restarted_at)
    assert grace.is_brief(LACKS_3, restarted=[3], after=0) is is_brief


@pytest.mark.parametrize(
    ("checks", "restarted_at", "flapping"),
    [
        pytest.param(FLAPPING, [], [("orders-0", 3)], id="two drops"),
        pytest.param([IN_SYNC, LACKS_3, LACKS_3, IN_SYNC], [], [], id="one drop"),
        pytest.param(FLAPPING, [1, 2], [], id="a restart, then a drop"),
        pytest.param(FLAPPING, [3], [], id="a drop, then a restart"),
    ],
)
def test_replica_is_flapping_after_two_drops_that_no_restart_caused(checks, restarted_at, flapping):
    assert grace_after(checks, restarted_at).relied_on([1], {"orders": 2}) == flapping


@pytest.mark.parametrize(
    ("batch", "min_isr", "is_relied_on"),
    [
        pytest.param([1], 2, True, id="under min ISR without it"),
        pytest.param([1], 1, False, id="at min ISR without it"),
        pytest.param([1, 2], 1, True, id="last running replica"),
        pytest.param([3], 2, False, id="its own broker is stopped"),
        pytest.param([4], 3, False, id="no replica is stopped"),
    ],
)
def test_stop_relies_on_a_flapping_replica_that_min_isr_needs(batch, min_isr, is_relied_on):
    assert bool(grace_after(FLAPPING).relied_on(batch, {"orders": min_isr})) is is_relied_on


@pytest.mark.parametrize(
    ("replica_count", "again_after_s", "unstable"), [(1, 10, set()), (2, 119, {3}), (2, 120, set())]
)
def test_broker_is_unstable_if_two_replicas_drop_again_soon(replica_count, again_after_s, unstable):
    behind = [replace(LACKS_3, number=number) for number in range(replica_count)]
    drops = BrokerDrops()
    drops.find_unstable(behind, now=0)
    drops.find_unstable([], now=1)

    assert drops.find_unstable(behind, now=again_after_s) == unstable


@pytest.mark.parametrize(
    ("partition", "accepts_writes"),
    [(LACKS_3, True), (LACKS_2_AND_3, False), (replace(LACKS_3, leader=None), False)],
)
def test_writes_need_a_leader_and_min_isr(partition, accepts_writes):
    assert keeps_min_isr(partition, {"orders": 2}) is accepts_writes


def counting(under_replicated):
    return MetricsReading(0, 0, metrics=Metrics(RUNNING, under_replicated))


PING = replace(counting(None), shows_metrics=False)


@pytest.mark.parametrize(
    ("readings", "ignored", "restarted", "is_in_use"),
    [
        pytest.param({1: counting(1)}, (), [], True, id="the count has just risen"),
        pytest.param({1: counting(1)}, (), [3], False, id="a restarted broker must catch up"),
        pytest.param({1: counting(1)}, (LACKS_3,), [], False, id="only an ignored partition"),
        pytest.param({1: counting(2)}, (LACKS_3,), [], True, id="one more than is ignored"),
        pytest.param({1: PING}, (), [], False, id="no broker has metrics"),
        pytest.param({1: PING, 2: counting(1)}, (), [], True, id="one broker has metrics"),
    ],
)
def test_grace_for_metrics_covers_only_an_unexplained_rise(readings, ignored, restarted, is_in_use):
    state = ClusterState(0, 0, ignored=ignored)
    grace = CountGrace()
    grace.covers_readings({1: counting(0)}, state, frozenset(), now=0, grace=60)

    is_covered = grace.covers_readings(readings, state, frozenset(restarted), now=1, grace=60)

    assert is_covered is is_in_use
