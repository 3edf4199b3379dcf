"""What one check saw of the cluster as a whole: a number that is not known is not 0."""

from kafka_rolling_restart.model.broker import UNKNOWN_CONTROLLER, Metrics, MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, Quorum
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.rules.snapshot import take_snapshot

PRESENT, ABSENT = Membership(Presence.PRESENT), Membership(Presence.ABSENT)
SILENT = MetricsReading(100, 100, reason="Connection refused")
ONE = Partition("audit", 0, (1, 2), (1,), 1)


def sample(under_replicated: int | None, controllers: int | None = 0) -> MetricsReading:
    return MetricsReading(100, 100, metrics=Metrics(3, under_replicated, 0, controllers))


def state(*partitions: Partition, **options: object) -> ClusterState:
    return ClusterState(100, 100, sources=(1,), under_replicated=partitions, **options)  # type: ignore[arg-type]


def test_under_replicated_count_combines_all_available_sources() -> None:
    for readings, cluster, count in (
        ([sample(0), sample(0)], None, 0),
        ([sample(2), sample(3)], None, 5),
        ([sample(2), SILENT], None, 2),  # there are as many at least
        ([sample(0), SILENT], None, None),
        ([sample(None), sample(None)], None, None),
        ([sample(None), sample(0)], None, None),
        ([], None, None),
        ([sample(None), sample(None)], state(ONE), 1),
        ([sample(0), sample(0)], state(ONE), 1),
        ([sample(4), sample(0)], state(ONE), 4),
        ([sample(None), sample(None)], state(unknown="it timed out"), None),
    ):
        seen = take_snapshot(100, {}, dict(enumerate(readings, 1)), cluster)
        assert seen.under_replicated == count


def test_the_controller_is_the_only_one_that_is_active_or_the_leader_of_the_quorum() -> None:
    for readings, cluster, controller in (
        ([sample(0, 0), sample(0, 1)], None, 2),
        ([sample(0, 1), sample(0, 1)], None, None),
        ([sample(0, 0), sample(0, 0)], None, None),
        ([sample(0, None)], state(quorum=Quorum(103, 1, ())), 103),
        ([sample(0, None)], state(quorum=Quorum(UNKNOWN_CONTROLLER, 1, ())), None),
    ):
        seen = take_snapshot(100, {}, dict(enumerate(readings, 1)), cluster)
        assert seen.controller == controller


def test_under_replicated_count_is_never_0_while_a_node_is_missing() -> None:
    """The others take a broker that was killed for in sync for some s more."""
    members = {1: PRESENT, 2: ABSENT, 3: PRESENT}
    readings = {1: sample(0), 2: sample(0), 3: SILENT}
    assert take_snapshot(100, members, readings, None).missing == {2, 3}
    assert take_snapshot(100, members, {}, state()).under_replicated is None
    assert take_snapshot(100, members, {}, state(ONE)).under_replicated == 1
