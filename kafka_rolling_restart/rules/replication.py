"""Running brokers that do not replicate, as the state of the partitions shows them. Pure functions.

- A broker *without metadata* serves nothing, although the ISRs may look complete.
- An *isolated* broker is the only in-sync replica of all partitions that it leads, because the
  others cannot fetch from it. Its stop would take those partitions offline.
- A broker *outside the ISRs* is slow, or cannot fetch from the others. In the second case, it may
  need a fix and a restart.
"""

from collections.abc import Collection

from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.out_of_sync import missing

NO_METADATA = "no metadata"  # the key of the reason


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
    return [Reason(NO_METADATA, text, code="not-serving")]


def name_controller(state: ClusterState) -> str:
    return "the controller" if state.leader is None else f"the controller (broker {state.leader})"


def advise_on_metadata(state: ClusterState | None) -> str:
    """Return what to do about the brokers of `find_without_metadata`, or "" if there are none."""
    ids = find_without_metadata(state)
    if state is None or not ids:
        return ""
    advice = f"{describe_metadata_causes(state)}, and then restart it by hand"
    if with_replicas := ids - state.without_replicas:
        return (
            f"WRITES FAIL on the partitions of {some_brokers(with_replicas)} for as long as the "
            f"metadata is missing. {advice}"
        )
    return advice


def describe_metadata_causes(state: ClusterState) -> str:
    text = f"Check the log of {name_controller(state)}"
    if command := state.new_controller_command:
        text += f". If it has stopped working, elect another controller: `{command}`"
    if state.new_controller_needs:
        text += f" ({state.new_controller_needs})"
    return f"{text}. If a broker denies its requests instead, correct that broker's super.users"


def find_isolated(state: ClusterState | None, broker_ids: Collection[int]) -> list[Partition]:
    """Return the partitions that have other replicas, but only one of these brokers in the ISR."""
    if state is None:
        return []
    return [
        partition
        for partition in (*state.under_replicated, *state.ignored)
        if partition.leader in broker_ids and len(partition.isr) == 1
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
