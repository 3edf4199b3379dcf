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

EXAMPLES = int(os.environ.get("KRR_EXAMPLES", 0)) or 200
many = settings(max_examples=EXAMPLES, database=None, deadline=None)


@dataclass(frozen=True)
class Case:
    plan: tuple[Broker, ...]
    placement: Placement
    quorum: Quorum | None
    most: int
    margin: int | None


@st.composite
def cases(draw: st.DrawFn, settled: bool = False) -> Case:
    ids = range(1, draw(st.integers(1, 9)) + 1)
    racks = {one: draw(st.sampled_from(["", "a", "b", "c"])) for one in ids}
    some = st.lists(st.sampled_from(ids), unique=True, min_size=1, max_size=4)

    def replicas() -> Replicas:
        assigned = sorted(draw(some))
        in_sync = [one for one in assigned if settled or draw(st.integers(0, 5))]
        removing = [one for one in assigned[1:] if not draw(st.integers(0, 5))]
        return Replicas(tuple(assigned), tuple(in_sync), tuple(removing))

    topics = tuple(
        Topic(
            f"topic-{number}",
            tuple(replicas() for _ in range(draw(st.integers(1, 4)))),
            draw(st.sampled_from([None, 1, 1, 2, 2, 3])),
        )
        for number in range(draw(st.integers(0, 3)))
    )
    quorum = None
    if draw(st.booleans()):
        late = st.sampled_from([0.0] if settled else [0.0, 0.0, 0.0, 9.0])
        voters = tuple(QuorumReplica(one, draw(late)) for one in ids[:5])
        quorum = Quorum(1, 1, voters)
    order = draw(st.permutations(list(ids)))
    plan = tuple(Broker(one, f"kafka{one}", rack=racks[one]) for one in order)
    return Case(
        plan,
        Placement(topics),
        quorum,
        draw(st.integers(1, 4)),
        draw(st.sampled_from([None, 0, 1])),
    )


def breaks_a_partition(stopped: set[int], case: Case) -> bool:
    """Return whether the stops leave any partition with too few in-sync replicas."""
    for topic in case.placement.topics:
        for partition in topic.partitions:
            if not stopped & set(partition.assigned):
                continue
            for_good = set(partition.assigned) - set(partition.removing)
            minimum = len(for_good) - 1 if topic.min_in_sync is None else topic.min_in_sync
            minimum = max(minimum, 1)
            # A partition that could never spare a replica must keep all but one.
            asked = min(minimum + (case.margin or 0), len(for_good) - 1)
            in_sync = set(partition.in_sync) & for_good
            if case.margin is None and len(in_sync & stopped) > 1:
                asked = max(asked, 2)
            if len(in_sync - stopped) < asked:
                return True
    return False


def breaks_the_quorum(stopped: set[int], case: Case) -> bool:
    if case.quorum is None:
        return False
    voters = {one.id for one in case.quorum.voters}
    left = [one for one in case.quorum.voters if one.behind_s == 0 and one.id not in stopped]
    if not stopped & voters:
        return False
    return len(stopped & voters) > 1 or len(left) * 2 <= len(voters)


def is_allowed(stopped: set[int], case: Case) -> bool:
    return not breaks_a_partition(stopped, case) and not breaks_the_quorum(stopped, case)


def after_reassignments(placement: Placement) -> Placement:
    def moved(one: Replicas) -> Replicas:
        left = tuple(broker for broker in one.assigned if broker not in one.removing)
        return Replicas(left, left)

    topics = [
        one._replace(partitions=tuple(map(moved, one.partitions))) for one in placement.topics
    ]
    return Placement(tuple(topics))


def may_come_now(case: Case) -> list[int]:
    """Return the ids that are eligible for the next batch. The leader is the last voter to go."""
    ids = [one.id for one in case.plan]
    if case.quorum is None or not {one.id for one in case.quorum.voters[1:]} & set(ids):
        return ids
    return [one for one in ids if one != case.quorum.leader]


@seed(1)
@many
@given(cases())
def test_every_batch_is_safe_and_maximal(case: Case) -> None:
    batch = next_batch(case.plan, case.placement, case.quorum, case.most, case.margin)
    assert len(batch) <= case.most
    assert not batch or is_allowed(set(batch), case)
    if len(batch) < case.most:
        others = [one for one in may_come_now(case) if one not in batch]
        assert [one for one in others if is_allowed({*batch, one}, case)] == []


@seed(1)
@many
@given(cases())
def test_a_batch_is_the_same_whatever_the_order_of_topics_and_partitions(case: Case) -> None:
    topics = [one._replace(partitions=one.partitions[::-1]) for one in case.placement.topics]
    other = Placement(tuple(topics[::-1]))
    asked = (case.quorum, case.most, case.margin)
    assert next_batch(case.plan, case.placement, *asked) == next_batch(case.plan, other, *asked)


@seed(1)
@many
@given(cases(settled=True))
def test_every_roll_ends_with_each_broker_in_one_batch(case: Case) -> None:
    # The tool refuses a smaller quorum before it plans batches.
    assume(case.quorum is None or len(case.quorum.voters) >= 3)
    found = predict_batches(case.plan, case.placement, case.quorum, case.most, case.margin)
    told = [one for batch in found.batches for one in batch]
    assert sorted(told) == sorted(one.id for one in case.plan)
    assert max(map(len, found.batches)) <= case.most
    later = replace(case, placement=after_reassignments(case.placement))
    assert all(is_allowed(set(batch), later) for batch in found.batches)
