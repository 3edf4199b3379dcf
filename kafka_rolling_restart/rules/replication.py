"""Running brokers that do not replicate, as the state of the partitions shows them. Pure functions.

- A broker *without metadata* serves nothing, although the ISRs may look complete.
- An *isolated* broker is the only in-sync replica of all partitions that it leads, because the
  others cannot fetch from it. Its stop would take those partitions offline.
- A broker *outside the ISRs* is slow, or cannot fetch from the others. In the second case, it may
  need a fix and a restart.
"""

from collections.abc import Collection, Sequence

from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.out_of_sync import missing

NO_METADATA = "no metadata"  # the key of the reason
NOT_SERVING = "not-serving"
FIX_SUPER_USERS = "If a broker denies its requests instead, correct that broker's super.users"


def find_without_metadata(state: ClusterState | None) -> frozenset[int]:
    """Return the brokers without metadata, unless the partitions already show that they are out of
    sync. A restart may repair those, as it may any stuck broker."""
    if state is None or state.unknown:
        return frozenset()
    return state.without_metadata - state.outside_isr


def judge_metadata(state: ClusterState) -> list[Reason]:
    ids = find_without_metadata(state)
    if not ids:
        return []
    verb, whom = ("has", "it") if len(ids) == 1 else ("have", "them")
    text = (
        f"{some_brokers(ids)} {verb} no metadata: {name_controller(state)} has sent {whom} nothing"
    )
    return [Reason(NO_METADATA, text, code=NOT_SERVING)]


def name_controller(state: ClusterState) -> str:
    return "the controller" if state.leader is None else f"the controller (broker {state.leader})"


def describe_without_metadata(state: ClusterState | None) -> Incident | None:
    """Return the incident of the brokers of `find_without_metadata`, if there are any. It is only a
    suspicion unless `do_writes_fail`."""
    ids = find_without_metadata(state)
    if state is None or not ids:
        return None
    summary = f"{some_brokers(ids)} cannot serve without metadata"
    if do_writes_fail(state):
        summary = (
            f"WRITES FAIL on the partitions of {some_brokers(ids - state.without_replicas)}, "
            f"because {name_controller(state)} has sent no metadata there"
        )
    steps = metadata_steps(state, f"{FIX_SUPER_USERS}, and then restart it by hand")
    return Incident(Kind.NO_METADATA, NOT_SERVING, summary, tuple(sorted(ids)), steps)


def do_writes_fail(state: ClusterState) -> bool:
    return bool(find_without_metadata(state) - state.without_replicas)


def metadata_steps(state: ClusterState, if_denied: str) -> tuple[Instruction, ...]:
    steps = [Instruction(f"Check the log of {name_controller(state)}", place=Place.BEFORE_FIX)]
    if state.new_controller_command:
        text = "If it has stopped working, elect another controller"
        if state.new_controller_needs:
            text += f" ({state.new_controller_needs})"
        # before any stop, because a controlled shutdown needs a controller
        steps.append(Instruction(text, state.new_controller_command, Place.BEFORE_FIX))
    return (*steps, Instruction(if_denied, place=Place.FIX))


def find_isolated(state: ClusterState | None, broker_ids: Collection[int]) -> list[Partition]:
    """Return the partitions that have other replicas, but only one of these brokers in the ISR."""
    if state is None:
        return []
    return [
        partition
        for partition in (*state.under_replicated, *state.ignored)
        if partition.leader in broker_ids and len(partition.isr) == 1
    ]


def find_still_alone(state: ClusterState | None, earlier: Sequence[Partition]) -> list[Partition]:
    """Return those of the ``earlier`` partitions of `find_isolated` that have not been seen with
    another in-sync replica since. That includes those that are now offline."""
    if state is None or not state.shows_partitions:
        return list(earlier)
    lagging = (*state.under_replicated, *state.ignored) if earlier else ()
    leaders = {str(partition): partition.leader for partition in lagging if len(partition.isr) < 2}
    return [
        partition
        for partition in earlier
        if str(partition) in leaders and leaders[str(partition)] in (partition.leader, None)
    ]


def find_isolated_brokers(
    state: ClusterState, running: Collection[int], recovering: Collection[int]
) -> frozenset[int]:
    """Return the ``running`` brokers that have no in-sync follower, and that at least two others
    have stopped following. A single follower may have a fault of its own, and one that is
    ``recovering`` is expected to lag."""
    leaders = state.without_followers.intersection(running)
    followers: dict[int, set[int]] = {}
    for partition in state.under_replicated:
        if partition.leader in leaders:
            followers.setdefault(partition.leader, set()).update(missing(partition))
    expected_to_follow = set(running).difference(recovering)
    # These follow no broker at all, so their leaders are not to blame. One that has also lost its
    # own followers shows a fault between all brokers instead.
    stuck = state.outside_isr - followers.keys()
    isolated = set()
    for leader, ids in followers.items():
        absent = ids & expected_to_follow
        if len(absent) >= 2 and not absent <= stuck:
            isolated.add(leader)
    return frozenset(isolated)


def find_outside_isr(state: ClusterState, running: Collection[int]) -> frozenset[int]:
    """Return the ``running`` brokers that are in no ISR, and that the run is waiting for."""
    return state.outside_isr.intersection(running, missing(*state.under_replicated))
