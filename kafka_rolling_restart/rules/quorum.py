"""Whether the metadata quorum is healthy, and whether a voter may be stopped. Pure decisions."""

import math
from collections.abc import Mapping
from dataclasses import replace

from kafka_rolling_restart.model.broker import Broker, MetricsReading
from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S, Quorum, QuorumReplica
from kafka_rolling_restart.model.verdict import Reason

STUCK_S = 60.0  # more than the clocks of two nodes are expected to differ


def stuck(readings: Mapping[int, MetricsReading], expected: Mapping[int, Broker]) -> list[Reason]:
    """Return the nodes that fetch the metadata but have stopped applying it, by their own metrics.

    If the cluster writes nothing, no node has anything to apply. So a node is compared with the one
    that has the newest metadata. The active controller always reports a lag of 0.
    """
    newest_at = {
        node_id: reading.answered_at - reading.metrics.metadata_lag_ms / 1000
        for node_id, reading in readings.items()
        if reading.metrics is not None
        and reading.metrics.metadata_lag_ms is not None
        and not reading.metrics.active_controllers
    }
    newest = max(newest_at.values(), default=0.0)
    return [
        Reason(
            f"stuck {node_id}",
            f"{expected[node_id].kind} {node_id} has applied no new metadata for more than "
            f"{STUCK_S:g} s, according to its metrics (or its clock is wrong)",
            code="metadata-lag",
        )
        for node_id, at in newest_at.items()
        if min(newest, readings[node_id].answered_at) - at > STUCK_S
    ]


def reasons(quorum: Quorum, expected: Mapping[int, Broker]) -> list[Reason]:
    """Return what is wrong with the quorum and with the brokers that follow it."""
    wrong = [_voter_behind(voter, quorum) for voter in quorum.voters if not voter.is_caught_up]
    for broker in expected.values():
        if broker.id in quorum.voter_ids or not broker.is_broker:
            continue
        replica = quorum.replica(broker.id)
        if replica is None or not replica.is_caught_up:
            # one broker that lags delays the controlled shutdown of every other
            text = f"broker {broker.id} is lagging on metadata: it {_behind(replica)}"
            wrong.append(Reason(f"metadata {broker.id}", text, code="metadata-lag"))
    return wrong


def new_disk(node: Broker, quorum: Quorum | None) -> Reason | None:
    """Return the reason why a controller does not count as a voter, if it has got a new disk."""
    if quorum is None:
        return None
    voter = quorum.replica(node.id)
    if voter is not None and not voter.is_caught_up and _also_observes(voter, quorum):
        return _voter_behind(voter, quorum)
    return None


def _also_observes(voter: QuorumReplica, quorum: Quorum) -> bool:
    return any(node.id == voter.id and node.is_caught_up for node in quorum.observers)


def _voter_behind(voter: QuorumReplica, quorum: Quorum) -> Reason:
    text = f"controller {voter.id}, a quorum voter, {_behind(voter)} (leader: {quorum.leader})"
    if _also_observes(voter, quorum):
        text += (
            ". It has a new disk, but the quorum still lists the old disk as the voter. "
            "Restarting will not help: run `kafka-metadata-quorum.sh remove-controller`, then "
            "`add-controller`"
        )
    return Reason(f"voter {voter.id}", text, code="voter-behind", node_id=voter.id)


def _behind(replica: QuorumReplica | None) -> str:
    if replica is None:
        return "is not following the quorum"
    if replica.behind_s is None:
        return "has not caught up since the leader was elected"
    return f"is {replica.behind_s:.0f} s behind, more than {CAUGHT_UP_S:g} s"


def confirmed(now: Quorum, before: Quorum) -> Quorum:
    """Return the quorum ``now``, but a voter counts as caught up only if it has fetched everything
    that the leader had ``before``.

    By its times alone, a dead voter counts as caught up for 3 s more. Its log shows it sooner, as
    the leader writes something every 0.5 s (Kafka's metadata.max.idle.interval.ms). If the leader
    has changed, or the end of its log is not known, no other voter counts as caught up.
    """
    leader = before.replica(before.leader)
    needed = math.inf
    if leader is not None and leader.log_end >= 0 and before.epoch == now.epoch:
        needed = leader.log_end
    voters = []
    for voter in now.voters:
        if voter.id == now.leader or voter.log_end >= needed:
            voters.append(voter)
        else:
            voters.append(replace(voter, behind_s=None))
    return replace(now, voters=tuple(voters))


def reason_not_to_stop(node: Broker, quorum: Quorum | None, allows_downtime: bool = False) -> str:
    """Return the reason not to stop this node now, as a clause; "" if it may be stopped.

    It may be stopped if it is not a voter, or if the other caught-up voters are a majority. If it
    is the leader, they must be able to elect another one. ``allows_downtime``: in a quorum that
    has no majority without it, it is enough that any other voter is caught up.
    """
    if quorum is None or node.id not in quorum.voter_ids:
        return ""
    others = [voter for voter in quorum.voters if voter.id != node.id]
    caught_up = [voter for voter in others if voter.is_caught_up]
    needed = len(quorum.voters) // 2 + 1  # a majority
    if allows_downtime:
        needed = min(needed, len(others))
    if len(caught_up) < needed:
        behind = ", ".join(str(voter.id) for voter in others if not voter.is_caught_up) or "none"
        return (
            f"without it, {len(caught_up)} of {len(quorum.voters)} quorum voters would be "
            f"caught up, and {needed} are needed (not caught up: {behind})"
        )
    electors = [voter for voter in caught_up if voter.can_elect]
    if node.id != quorum.leader or len(electors) >= needed:
        return ""
    closed = " and ".join(
        f"voter {voter.id} ({voter.closed_port})" for voter in caught_up if not voter.can_elect
    )
    return (
        f"without it, {len(electors)} of {len(quorum.voters)} quorum voters could elect a new "
        f"leader, and {needed} are needed: the controller port is closed on {closed}. A firewall "
        "may be blocking it. Check that the other voters can connect to that port before you "
        "resume, because a new run may not see this"
    )


def never_tolerates(node: Broker, quorum: Quorum | None) -> bool:
    """Return whether this voter can never be stopped safely: the quorum has too few others."""
    return quorum is not None and node.id in quorum.voter_ids and len(quorum.voters) < 3
