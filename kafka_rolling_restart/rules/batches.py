"""Which nodes are stopped together. Pure decisions, made again right before each batch."""

from collections import Counter, defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Placement, Quorum
from kafka_rolling_restart.rules.availability import limits
from kafka_rolling_restart.rules.quorum import reason_not_to_stop


def next_batch(
    candidates: Sequence[Broker],
    placement: Placement,
    quorum: Quorum | None = None,
    max_unavailable: int = 1,
    margin: int | None = None,
    machines: Mapping[int, Hashable] = {},
) -> tuple[int, ...]:
    """Return the ids of the nodes to stop together now, in the order of the plan.

    ``candidates`` are the remaining nodes of the plan, in its order. The batch has the first one
    that can be stopped now, then others of its rack, then of other racks: as many as the
    partitions, the quorum and ``max_unavailable`` allow. It is empty if no node can be stopped now.

    Brokers and dedicated controllers are not mixed. The quorum's leader comes after all other
    voters of its kind. Two nodes of one host are never in one batch: the stop command of one might
    stop the process that the start command of the other has just started. ``machines`` identifies
    the machine of each node where it is known, because one machine may have several host names.
    """
    allowed = [
        node for node in eligible(candidates, quorum) if not reason_not_to_stop(node, quorum)
    ]
    return _Rules(placement, quorum, margin, machines).choose(allowed, max_unavailable)


def eligible(candidates: Sequence[Broker], quorum: Quorum | None) -> list[Broker]:
    """Return the candidates of the same kind as the first, the quorum's leader only after all other
    voters."""
    same_kind = [node for node in candidates if node.is_broker == candidates[0].is_broker]
    if quorum is None:
        return same_kind
    others = [node for node in same_kind if node.id != quorum.leader]
    has_voter = not quorum.voter_ids.isdisjoint(node.id for node in others)
    return others if has_voter else same_kind


class _Rules:
    """Which nodes may be stopped together. Each group, the brokers of a partition or the voters of
    the quorum, has a maximum; for the voters, it is 1."""

    def __init__(
        self,
        placement: Placement,
        quorum: Quorum | None,
        margin: int | None,
        machines: Mapping[int, Hashable],
    ) -> None:
        self._machines = machines
        self._max_stopped = limits(placement, margin)  # by the ids in the group
        if quorum is not None:
            voters = tuple(sorted(quorum.voter_ids))
            self._max_stopped[voters] = min(1, self._max_stopped.get(voters, 1))
        self._groups = defaultdict[int, list[tuple[int, ...]]](list)  # by the id of a node in them
        self._blocked: set[int] = set()
        for group, max_stopped in self._max_stopped.items():
            for node_id in group:
                self._groups[node_id].append(group)
            if not max_stopped:
                self._blocked.update(group)

    def choose(self, candidates: Sequence[Broker], max_nodes: int) -> tuple[int, ...]:
        """Return the ids of at most ``max_nodes`` candidates that may be stopped together."""
        possible = [node for node in candidates if node.id not in self._blocked]
        chosen: set[int] = set()
        hosts: set[Hashable] = set()
        blocked: set[int] = set()
        stopped: Counter[tuple[int, ...]] = Counter()  # by group
        first_rack_first = sorted(possible, key=lambda node: node.rack != possible[0].rack)
        for node in first_rack_first:
            if len(chosen) == max_nodes:
                break
            place = {node.host, self._machines.get(node.id, node.host)}
            if node.id in blocked or place & hosts:
                continue
            chosen.add(node.id)
            hosts |= place
            stopped.update(self._groups[node.id])
            for group in self._groups[node.id]:
                if stopped[group] == self._max_stopped[group]:
                    blocked.update(group)
        return tuple(node.id for node in candidates if node.id in chosen)


@dataclass(frozen=True)
class PredictedBatches:
    """All batches of a run."""

    batches: tuple[tuple[int, ...], ...]  # the node ids of each
    # The fewest in-sync replicas that a batch leaves to a partition with three or more replicas.
    # None if there is no such partition.
    in_sync: int | None = None


def predict_batches(
    plan: Sequence[Broker],
    placement: Placement,
    quorum: Quorum | None = None,
    max_unavailable: int = 1,
    margin: int | None = None,
    canary: int = 0,
    machines: Mapping[int, Hashable] = {},
) -> PredictedBatches:
    """Return the batches of a roll, if all replicas are in sync and no reassignment is in progress
    before each batch. ``canary`` nodes are restarted before all others: a batch ends at the last of
    them."""
    settled = [
        topic._replace(partitions=tuple({replicas.settled for replicas in topic.partitions}))
        for topic in placement.topics
    ]
    rules = _Rules(Placement(tuple(settled)), quorum, margin, machines)
    batches = []
    remaining = list(plan)
    while remaining:
        batch = rules.choose(eligible(remaining, quorum), max_unavailable)
        canaries_left = canary - (len(plan) - len(remaining))
        if canaries_left > 0:
            batch = batch[:canaries_left]
        batches.append(batch)
        remaining = [node for node in remaining if node.id not in batch]
    return PredictedBatches(tuple(batches), _fewest_in_sync(batches, placement))


def _fewest_in_sync(batches: Sequence[Sequence[int]], placement: Placement) -> int | None:
    """Return the fewest replicas that a batch leaves in sync, of partitions with three or more."""
    batch_of = {node_id: number for number, batch in enumerate(batches) for node_id in batch}
    groups = {replicas.staying for topic in placement.topics for replicas in set(topic.partitions)}
    in_sync = []
    for group in groups:
        if len(group) > 2:
            stopped = Counter(batch_of[node_id] for node_id in group if node_id in batch_of)
            in_sync.append(len(group) - max(stopped.values(), default=0))
    return min(in_sync, default=None)
