"""Batch selection with random replica placements, ISRs, reassignments and racks.

An oracle that is independent of the code under test checks each partition separately.
"""

import os
from dataclasses import dataclass, replace

from hypothesis import assume, given, seed, settings
from hypothesis import strategies as st

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import (
    Placement,
    Quorum,
    QuorumReplica,
    Replicas,
    Topic,
)
from kafka_rolling_restart.rules.batches import next_batch, predict_batches
from tests.support.effort import effort

EXAMPLES = int(os.environ.get("KRR_EXAMPLES", 0)) or effort(50, full=200)
batch_settings = settings(max_examples=EXAMPLES, database=None, deadline=None)


@dataclass(frozen=True)
class Case:
    plan: tuple[Broker, ...]
    placement: Placement
    quorum: Quorum | None
    max_unavailable: int
    margin: int | None


@st.composite
def cases(draw: st.DrawFn, all_in_sync: bool = False) -> Case:
    ids = range(1, draw(st.integers(1, 9)) + 1)
    racks = {broker_id: draw(st.sampled_from(["", "a", "b", "c"])) for broker_id in ids}
    assignments = st.lists(st.sampled_from(ids), unique=True, min_size=1, max_size=4)

    def replicas() -> Replicas:
        assigned = sorted(draw(assignments))
        # About one replica in six is out of sync, and one in six is being removed.
        in_sync = [
            broker_id for broker_id in assigned if all_in_sync or draw(st.integers(0, 5)) != 0
        ]
        removing = [broker_id for broker_id in assigned[1:] if draw(st.integers(0, 5)) == 0]
        return Replicas(assigned=tuple(assigned), in_sync=tuple(in_sync), removing=tuple(removing))

    topics = tuple(
        Topic(
            f"topic-{number}",
            partitions=tuple(replicas() for _ in range(draw(st.integers(1, 4)))),
            min_in_sync=draw(st.sampled_from([None, 1, 1, 2, 2, 3])),
        )
        for number in range(draw(st.integers(0, 3)))
    )
    quorum = None
    if draw(st.booleans()):
        lags_s = st.sampled_from([0.0] if all_in_sync else [0.0, 0.0, 0.0, 9.0])
        voters = tuple(QuorumReplica(broker_id, behind_s=draw(lags_s)) for broker_id in ids[:5])
        quorum = Quorum(leader=1, epoch=1, voters=voters)
    order = draw(st.permutations(list(ids)))
    plan = tuple(
        Broker(broker_id, f"kafka{broker_id}", rack=racks[broker_id]) for broker_id in order
    )
    return Case(
        plan=plan,
        placement=Placement(topics),
        quorum=quorum,
        max_unavailable=draw(st.integers(1, 4)),
        margin=draw(st.sampled_from([None, 0, 1])),
    )


def breaks_a_partition(stopped_ids: set[int], case: Case) -> bool:
    """Return whether the stops leave any partition with too few in-sync replicas."""
    for topic in case.placement.topics:
        for partition in topic.partitions:
            if not stopped_ids & set(partition.assigned):
                continue
            staying_ids = set(partition.assigned) - set(partition.removing)
            min_isr = len(staying_ids) - 1 if topic.min_in_sync is None else topic.min_in_sync
            min_isr = max(min_isr, 1)
            # Min ISR plus the margin may require every replica, which would forbid any stop.
            # Such a partition may still lose one replica.
            required_count = min(min_isr + (case.margin or 0), len(staying_ids) - 1)
            in_sync = set(partition.in_sync) & staying_ids
            if case.margin is None and len(in_sync & stopped_ids) > 1:
                required_count = max(required_count, 2)
            if len(in_sync - stopped_ids) < required_count:
                return True
    return False


def breaks_the_quorum(stopped_ids: set[int], case: Case) -> bool:
    if case.quorum is None:
        return False
    voter_ids = {voter.id for voter in case.quorum.voters}
    remaining_voters = [
        voter for voter in case.quorum.voters if voter.behind_s == 0 and voter.id not in stopped_ids
    ]
    if not stopped_ids & voter_ids:
        return False
    return len(stopped_ids & voter_ids) > 1 or len(remaining_voters) * 2 <= len(voter_ids)


def is_allowed(stopped_ids: set[int], case: Case) -> bool:
    return not breaks_a_partition(stopped_ids, case) and not breaks_the_quorum(stopped_ids, case)


def after_reassignments(placement: Placement) -> Placement:
    def after_reassignment(replicas: Replicas) -> Replicas:
        staying_ids = tuple(
            broker for broker in replicas.assigned if broker not in replicas.removing
        )
        return Replicas(assigned=staying_ids, in_sync=staying_ids)

    topics = [
        topic._replace(partitions=tuple(map(after_reassignment, topic.partitions)))
        for topic in placement.topics
    ]
    return Placement(tuple(topics))


def eligible_ids(case: Case) -> list[int]:
    """Return the ids that are eligible for the next batch.

    The quorum leader is restarted after all other voters.
    """
    ids = [broker.id for broker in case.plan]
    if case.quorum is None or not {voter.id for voter in case.quorum.voters[1:]} & set(ids):
        return ids
    return [broker_id for broker_id in ids if broker_id != case.quorum.leader]


@seed(1)
@batch_settings
@given(cases())
def test_every_batch_is_safe_and_maximal(case: Case) -> None:
    batch = next_batch(case.plan, case.placement, case.quorum, case.max_unavailable, case.margin)

    assert len(batch) <= case.max_unavailable
    assert not batch or is_allowed(set(batch), case)
    if len(batch) < case.max_unavailable:
        omitted_ids = [broker_id for broker_id in eligible_ids(case) if broker_id not in batch]
        assert [
            broker_id for broker_id in omitted_ids if is_allowed({*batch, broker_id}, case)
        ] == []


@seed(1)
@batch_settings
@given(cases())
def test_batch_does_not_depend_on_the_order_of_topics_and_partitions(case: Case) -> None:
    topics = [topic._replace(partitions=topic.partitions[::-1]) for topic in case.placement.topics]
    reversed_placement = Placement(tuple(reversed(topics)))

    def batch_for(placement: Placement):
        return next_batch(case.plan, placement, case.quorum, case.max_unavailable, case.margin)

    assert batch_for(case.placement) == batch_for(reversed_placement)


@seed(1)
@batch_settings
@given(cases(all_in_sync=True))
def test_predicted_batches_are_safe_and_contain_each_broker_once(case: Case) -> None:
    # The tool refuses a smaller quorum before it plans batches.
    assume(case.quorum is None or len(case.quorum.voters) >= 3)
    prediction = predict_batches(
        case.plan, case.placement, case.quorum, case.max_unavailable, case.margin
    )
    batched_ids = [broker_id for batch in prediction.batches for broker_id in batch]

    assert sorted(batched_ids) == sorted(broker.id for broker in case.plan)
    assert max(map(len, prediction.batches)) <= case.max_unavailable
    reassigned_case = replace(case, placement=after_reassignments(case.placement))
    assert all(is_allowed(set(batch), reassigned_case) for batch in prediction.batches)
