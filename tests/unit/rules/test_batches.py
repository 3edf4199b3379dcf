"""Which brokers are stopped together, and what a dry run foresees. The properties of batches prove
that none breaks the rules of partitions and of the quorum."""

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
SIX = [Broker(one, f"kafka{one}", rack=rack) for one, rack in RACKS.items()]
ON_ONE_HOST = [Broker(one, "kafka1") for one in (1, 2)]
CONTROLLERS = [Broker(one, f"c{one}", is_broker=False, is_controller=True) for one in (1, 2, 3)]
# each with a replica in each rack
RACK_AWARE = tuple(Replicas(ids, ids) for ids in [(1, 2, 3), (1, 5, 6), (2, 3, 4), (4, 5, 6)])
BEHIND = Topic("views", (Replicas((1, 2, 3), (1,)),), 2)
CLICKS = Placement((Topic("clicks", RACK_AWARE, 2),))
QUORUM = Quorum(1, 5, tuple(QuorumReplica(one, 0.0, 9) for one in (1, 2, 3)))


def test_batch_has_nodes_of_one_kind_that_can_be_stopped_together() -> None:
    for plan, placement, quorum, batch in (
        (SIX[::-1], CLICKS, None, (6, 3)),  # in the order of the plan
        (SIX, Placement(), None, (1, 2, 3, 4)),  # first those of its rack
        ([*ON_ONE_HOST, SIX[3]], Placement(), None, (1, 4)),
        (SIX, Placement(), QUORUM, (2, 4, 5, 6)),  # the leader comes behind all other voters
        (SIX, Placement((BEHIND,)), QUORUM, (4, 5, 6)),  # the voters also have its replicas
        ([SIX[0], SIX[3]], Placement(), QUORUM, (1, 4)),
        ([*CONTROLLERS, *SIX[3:]], Placement(), QUORUM, (2,)),  # they are not mixed with brokers
        ([*SIX[3:], *CONTROLLERS], Placement(), QUORUM, (4, 5, 6)),
    ):
        assert next_batch(plan, placement, quorum, max_unavailable=4) == batch


def test_prediction_reports_how_many_replicas_a_batch_leaves_in_sync() -> None:
    for min_in_sync, margin, left in [(1, 0, 1), (1, None, 2), (3, None, 3), (None, 0, 3)]:
        partitions = tuple(Replicas(ids, ids) for ids in [(1, 2, 3, 4), (5, 6, 7, 8)])
        pair = Topic("pairs", (Replicas((1, 9), (1, 9)),))  # it has no third replica to count
        seen = Placement((Topic("clicks", partitions, min_in_sync), pair))
        foreseen = predict_batches(SIX[:4], seen, max_unavailable=4, margin=margin)
        assert (len(foreseen.batches[0]), foreseen.in_sync) == (4 - left, left)


def test_predicted_batch_ends_at_the_last_canary() -> None:
    for canary, batches in (
        (0, ((1, 4), (2, 5), (3, 6))),
        (1, ((1,), (2, 5), (3, 6), (4,))),
        (2, ((1, 4), (2, 5), (3, 6))),
        (3, ((1, 4), (2,), (3, 6), (5,))),
        (9, ((1, 4), (2, 5), (3, 6))),
    ):
        placement = Placement((*CLICKS.topics, BEHIND))
        assert predict_batches(SIX, placement, max_unavailable=2, canary=canary).batches == batches
