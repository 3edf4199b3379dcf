"""Which brokers are stopped together, and which batches a dry run predicts. Property tests check
that no batch violates min ISR or the quorum's majority."""

import pytest

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import (
    Placement,
    Quorum,
    QuorumReplica,
    Replicas,
    Topic,
)
from kafka_rolling_restart.rules.batches import next_batch, predict_batches

RACKS = {1: "a", 2: "b", 3: "c", 4: "a", 5: "b", 6: "c"}
SIX_BROKERS = [Broker(node_id, f"kafka{node_id}", rack=rack) for node_id, rack in RACKS.items()]
ON_ONE_HOST = [Broker(node_id, "kafka1") for node_id in (1, 2)]
CONTROLLERS = [
    Broker(node_id, f"c{node_id}", is_broker=False, is_controller=True) for node_id in (1, 2, 3)
]
# Each partition has one replica in every rack.
RACK_AWARE_PARTITIONS = tuple(
    Replicas(assigned=ids, in_sync=ids) for ids in [(1, 2, 3), (1, 5, 6), (2, 3, 4), (4, 5, 6)]
)
UNDER_MIN_ISR_TOPIC = Topic("views", (Replicas(assigned=(1, 2, 3), in_sync=(1,)),), min_in_sync=2)
RACK_AWARE_PLACEMENT = Placement((Topic("clicks", RACK_AWARE_PARTITIONS, min_in_sync=2),))
QUORUM_LED_BY_1 = Quorum(
    leader=1,
    epoch=5,
    voters=tuple(QuorumReplica(node_id, behind_s=0.0, log_end=9) for node_id in (1, 2, 3)),
)


@pytest.mark.parametrize(
    ("plan", "placement", "quorum", "expected_batch"),
    [
        pytest.param(
            SIX_BROKERS[::-1], RACK_AWARE_PLACEMENT, None, (6, 3), id="order of the plan is kept"
        ),
        pytest.param(
            SIX_BROKERS, Placement(), None, (1, 2, 3, 4), id="rack of the first broker is preferred"
        ),
        pytest.param(
            [*ON_ONE_HOST, SIX_BROKERS[3]],
            Placement(),
            None,
            (1, 4),
            id="brokers on one host are separated",
        ),
        pytest.param(
            SIX_BROKERS,
            Placement(),
            QUORUM_LED_BY_1,
            (2, 4, 5, 6),
            id="quorum leader waits for the other voters",
        ),
        pytest.param(
            SIX_BROKERS,
            Placement((UNDER_MIN_ISR_TOPIC,)),
            QUORUM_LED_BY_1,
            (4, 5, 6),
            id="voters host a partition under min ISR",
        ),
        pytest.param(
            [SIX_BROKERS[0], SIX_BROKERS[3]],
            Placement(),
            QUORUM_LED_BY_1,
            (1, 4),
            id="leader is the only voter left",
        ),
        pytest.param(
            [*CONTROLLERS, *SIX_BROKERS[3:]],
            Placement(),
            QUORUM_LED_BY_1,
            (2,),
            id="brokers do not join a controller",
        ),
        pytest.param(
            [*SIX_BROKERS[3:], *CONTROLLERS],
            Placement(),
            QUORUM_LED_BY_1,
            (4, 5, 6),
            id="controllers do not join brokers",
        ),
    ],
)
def test_batch_has_nodes_of_one_kind_that_can_be_stopped_together(
    plan, placement, quorum, expected_batch
):
    """A batch starts with the first node of the plan that can be stopped. The tool adds nodes from
    the same rack, and then from other racks, up to a total of four. The racks are (1, 4), (2, 5)
    and (3, 6).

    RACK_AWARE_PLACEMENT has one replica per rack, so only one rack may be down. An empty placement
    restricts nothing. In QUORUM_LED_BY_1, nodes 1 to 3 are voters, and only one of them may be
    down. CONTROLLERS also has the ids 1 to 3. ON_ONE_HOST has brokers 1 and 2."""
    assert next_batch(plan, placement, quorum, max_unavailable=4) == expected_batch


@pytest.mark.parametrize(
    ("min_in_sync", "margin", "expected_in_sync"),
    [
        pytest.param(1, 0, 1, id="no margin"),
        pytest.param(1, None, 2, id="default margin"),
        pytest.param(3, None, 3, id="high min ISR"),
        pytest.param(None, 0, 3, id="unknown min ISR"),
    ],
)
def test_prediction_reports_how_many_replicas_a_batch_leaves_in_sync(
    min_in_sync, margin, expected_in_sync
):
    """Brokers 1 to 4 each have a replica of the same partition. A batch must leave `min_in_sync +
    margin` of these replicas in sync. With the default margin (None), it must leave min ISR, but at
    least two replicas. If min ISR is unknown (None), it may stop only one replica."""
    partitions = tuple(Replicas(assigned=ids, in_sync=ids) for ids in [(1, 2, 3, 4), (5, 6, 7, 8)])
    # A topic with only two replicas is left out of the reported count.
    two_replica_topic = Topic("pairs", (Replicas(assigned=(1, 9), in_sync=(1, 9)),))
    placement = Placement((Topic("clicks", partitions, min_in_sync), two_replica_topic))
    prediction = predict_batches(SIX_BROKERS[:4], placement, max_unavailable=4, margin=margin)
    first_batch = prediction.batches[0]

    assert len(first_batch) == 4 - expected_in_sync  # each partition has four replicas
    assert prediction.in_sync == expected_in_sync


@pytest.mark.parametrize(
    ("canary_count", "expected_batches"),
    [
        (0, ((1, 4), (2, 5), (3, 6))),
        (1, ((1,), (2, 5), (3, 6), (4,))),
        (2, ((1, 4), (2, 5), (3, 6))),
        (3, ((1, 4), (2,), (3, 6), (5,))),
        (9, ((1, 4), (2, 5), (3, 6))),
    ],
)
def test_predicted_batch_ends_at_the_last_canary(canary_count, expected_batches):
    """Without canaries, the batches are the racks (1, 4), (2, 5) and (3, 6). The first
    `canary_count` brokers to restart are canaries, and they never share a batch with other brokers.
    A count of 1 or 3 therefore splits a rack.

    UNDER_MIN_ISR_TOPIC has no effect, because the prediction assumes that all replicas catch up."""
    placement = Placement((*RACK_AWARE_PLACEMENT.topics, UNDER_MIN_ISR_TOPIC))
    prediction = predict_batches(SIX_BROKERS, placement, max_unavailable=2, canary=canary_count)
    assert prediction.batches == expected_batches
