"""The cluster-wide summary of one health check. An unknown count is never reported as 0."""

from typing import Any

import pytest

from kafka_rolling_restart.model.broker import RUNNING, UNKNOWN_CONTROLLER, Metrics, MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, Quorum
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.rules.snapshot import take_snapshot

PRESENT = Membership(Presence.PRESENT)
ABSENT = Membership(Presence.ABSENT)
FAILED_READING = MetricsReading(asked_at=100, answered_at=100, reason="Connection refused")
LAGGING_PARTITION = Partition("audit", 0, replicas=(1, 2), isr=(1,), leader=1)


def reading(under_replicated: int | None, active_controllers: int | None = 0) -> MetricsReading:
    return MetricsReading(
        asked_at=100,
        answered_at=100,
        metrics=Metrics(
            state=RUNNING,
            under_replicated=under_replicated,
            offline_partitions=0,
            active_controllers=active_controllers,
        ),
    )


def state_with(*partitions: Partition, **options: Any) -> ClusterState:
    return ClusterState(
        asked_at=100, answered_at=100, sources=(1,), under_replicated=partitions, **options
    )


@pytest.mark.parametrize(
    ("readings", "cluster_state", "expected_count"),
    [
        pytest.param(
            [reading(under_replicated=0), reading(under_replicated=0)], None, 0, id="all in sync"
        ),
        pytest.param(
            [reading(under_replicated=2), reading(under_replicated=3)],
            None,
            5,
            id="counts are added up",
        ),
        pytest.param(
            [reading(under_replicated=2), FAILED_READING],
            None,
            2,
            id="partial count is a lower bound",
        ),
        pytest.param(
            [reading(under_replicated=0), FAILED_READING],
            None,
            None,
            id="partial count of 0 is unknown",
        ),
        pytest.param(
            [reading(under_replicated=None), reading(under_replicated=None)],
            None,
            None,
            id="no broker has the metric",
        ),
        pytest.param(
            [reading(under_replicated=None), reading(under_replicated=0)],
            None,
            None,
            id="one broker lacks the metric",
        ),
        pytest.param([], None, None, id="no sources"),
        pytest.param(
            [reading(under_replicated=None), reading(under_replicated=None)],
            state_with(LAGGING_PARTITION),
            1,
            id="metadata only",
        ),
        pytest.param(
            [reading(under_replicated=0), reading(under_replicated=0)],
            state_with(LAGGING_PARTITION),
            1,
            id="metadata reports more",
        ),
        pytest.param(
            [reading(under_replicated=4), reading(under_replicated=0)],
            state_with(LAGGING_PARTITION),
            4,
            id="metrics report more",
        ),
        pytest.param(
            [reading(under_replicated=None), reading(under_replicated=None)],
            state_with(unknown="it timed out"),
            None,
            id="metadata is unavailable too",
        ),
    ],
)
def test_under_replicated_count_combines_all_available_sources(
    readings, cluster_state, expected_count
):
    snapshot = take_snapshot(
        at=100, members={}, readings=dict(enumerate(readings, 1)), state=cluster_state
    )
    assert snapshot.under_replicated == expected_count


@pytest.mark.parametrize(
    ("readings", "cluster_state", "expected_controller"),
    [
        pytest.param(
            [
                reading(under_replicated=0, active_controllers=0),
                reading(under_replicated=0, active_controllers=1),
            ],
            None,
            2,
            id="one active controller",
        ),
        pytest.param(
            [
                reading(under_replicated=0, active_controllers=1),
                reading(under_replicated=0, active_controllers=1),
            ],
            None,
            None,
            id="two active controllers",
        ),
        pytest.param(
            [
                reading(under_replicated=0, active_controllers=0),
                reading(under_replicated=0, active_controllers=0),
            ],
            None,
            None,
            id="no active controller",
        ),
        pytest.param(
            [reading(under_replicated=0, active_controllers=None)],
            state_with(quorum=Quorum(leader=103, epoch=1, voters=())),
            103,
            id="quorum leader",
        ),
        pytest.param(
            [reading(under_replicated=0, active_controllers=None)],
            state_with(quorum=Quorum(leader=UNKNOWN_CONTROLLER, epoch=1, voters=())),
            None,
            id="quorum without a leader",
        ),
    ],
)
def test_controller_is_the_single_active_controller_or_the_quorum_leader(
    readings, cluster_state, expected_controller
):
    snapshot = take_snapshot(
        at=100, members={}, readings=dict(enumerate(readings, 1)), state=cluster_state
    )
    assert snapshot.controller == expected_controller


def test_under_replicated_count_is_never_0_while_a_node_is_missing() -> None:
    """A killed broker stays in the ISR for a few seconds, so a count of 0 would be misleading."""
    members = {1: PRESENT, 2: ABSENT, 3: PRESENT}
    readings = {1: reading(under_replicated=0), 2: reading(under_replicated=0), 3: FAILED_READING}
    snapshot = take_snapshot(at=100, members=members, readings=readings, state=None)
    # Node 2 has left the cluster, and node 3 has no metrics.
    assert snapshot.missing == {2, 3}

    # The metadata's count of 0 becomes unknown, but a count above 0 is kept.
    snapshot = take_snapshot(at=100, members=members, readings={}, state=state_with())
    assert snapshot.under_replicated is None

    snapshot = take_snapshot(
        at=100, members=members, readings={}, state=state_with(LAGGING_PARTITION)
    )
    assert snapshot.under_replicated == 1
