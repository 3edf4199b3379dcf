"""Start the other nodes on a broker's host that its stop command stopped by mistake.

A wrong stop command may stop them together with the broker, or instead of it.
"""

from collections.abc import Sequence
from contextlib import suppress

from kafka_rolling_restart.errors import BrokerDown, EndedEarly, SshError, broker_down
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.progress import Step
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.restart.commands import Limits
from kafka_rolling_restart.restart.messages import stop_option
from kafka_rolling_restart.restart.observe.neighbours import Neighbours
from kafka_rolling_restart.roll.each_broker import raise_all
from kafka_rolling_restart.roll.make_restart import neighbours_of, restart_of, start_node
from kafka_rolling_restart.roll.roll import Roll

STOPPED_ANOTHER_NODE = "stopped-another-node"
POLL_S = 1.0  # between two checks of a node that is stopping
UNRESPONSIVE_TIMEOUT_S = 30.0  # how long to retry a host or a registry that does not respond
MEMBERSHIP_TIMEOUT_S = 3.0  # for the registry to report whether a node is a member


def start_those_stopped_as_well(roll: Roll, restart: BrokerRestart, retry_for_s: float) -> None:
    """Start the nodes that a broker's stop command also stopped. Hosts that do not respond are
    retried for ``retry_for_s``.

    Raises `EndedEarly` once the nodes are back, and `BrokerDown` if one may be down.
    """
    broker = restart.broker
    _wait_for_controlled_shutdowns(roll, broker)
    # also those of its batch that are up: they may have been left for a later batch
    neighbours = neighbours_of(roll, broker, roll.restarting)
    ended_by = None
    until = roll.clock.now() + retry_for_s
    started = tuple(restart.commands.also_started)
    while True:
        absent_ids = dict.fromkeys([*started, *neighbours.find_stopped(is_proof_needed=True)])
        stopped = [
            node_id for node_id in absent_ids if roll.brokers[node_id] not in roll.restarting
        ]
        started = ()
        if stopped:
            try:
                _bring_back(roll, restart, stopped)
            except EndedEarly as error:
                ended_by = error
        if not neighbours.unseen or roll.clock.now() >= until:
            break
        roll.clock.sleep(POLL_S)
    if unseen := [roll.brokers[node_id] for node_id in neighbours.unseen]:
        for node in unseen:
            roll.mark_stopping(node)
        raise BrokerDown(
            f"{names(unseen)} left the cluster while {broker} was being restarted, and may be "
            "DOWN: no host is responding. If it is not running, run its command below. Then check "
            f"{stop_option(broker)}: it must stop only one node",
            code=STOPPED_ANOTHER_NODE,
            node_ids=[node.id for node in unseen],
        ) from ended_by
    if without_host := _find_without_host(roll, broker, neighbours):
        lost = ", ".join(f"{roll.brokers[node_id].kind} {node_id}" for node_id in without_host)
        finding = (
            f"{lost} left the cluster while {broker} was being restarted, and may be DOWN: the "
            "stop command probably stopped it too. This run does not know its host, and cannot "
            "start it."
        )
        raise _record_lost(roll, broker, finding) from ended_by
    if _has_lost_another_process(roll, broker):
        finding = (
            f"while {broker} was being restarted, another Kafka process on its host exited, "
            "possibly a node of another cluster, which may be DOWN: the stop command probably "
            "stopped it too."
        )
        raise _record_lost(roll, broker, finding) from ended_by
    if ended_by is not None:
        raise ended_by


def start_those_stopped_instead(roll: Roll, restart: BrokerRestart, error: EndedEarly) -> None:
    """Start the nodes that the stop command of a broker stopped, if any, while this one runs on.
    Raises `EndedEarly` once they are back, and `BrokerDown` if one may be down."""
    stopped = restart.neighbours.stopped_instead
    if restart.commands.may_have_sent_stop and not stopped:
        _wait_for_controlled_shutdowns(roll, restart.broker)
        neighbours = neighbours_of(roll, restart.broker, roll.restarting)
        stopped = neighbours.find_stopped(is_proof_needed=True)
    if stopped:
        _bring_back(roll, restart, stopped, error)
    elif error.code == STOPPED_ANOTHER_NODE and _has_lost_another_process(roll, restart.broker):
        finding = (
            f"{restart.broker} is still running, but its stop command stopped another Kafka "
            "process on its host, possibly a node of another cluster, which is DOWN."
        )
        raise _record_lost(roll, restart.broker, finding) from error


def _record_lost(roll: Roll, broker: Broker, finding: str) -> BrokerDown:
    """Return the error about a node that this run cannot start, and keep it for the last message:
    another error may end the run."""
    advice = (
        f"Start it on {broker.host} now, then correct {stop_option(broker)}: it must stop only one "
        "node"
    )
    error = broker_down(finding, advice, code=STOPPED_ANOTHER_NODE)
    roll.wrong_stop.option = stop_option(broker)
    roll.wrong_stop.lost.append(error)
    return error


def _has_lost_another_process(roll: Roll, broker: Broker) -> bool:
    """Return whether another Kafka process on a broker's host has exited and has not come back,
    although this cluster's other nodes on that host are running."""
    until = roll.clock.now() + Limits.grace
    while not any(node in roll.restarting for node in roll.other_nodes_on_same_hosts([broker])):
        if not roll.hosts[broker.id].has_fewer_lookalikes():
            return False
        if roll.clock.now() >= until:
            return True
        roll.clock.sleep(POLL_S)
    return False


def _find_without_host(roll: Roll, broker: Broker, neighbours: Neighbours) -> list[int]:
    """Return the nodes with an unknown host that have left the cluster and have not come back.

    Return none unless the broker's host has lost another process: otherwise, they failed on a host
    of their own.
    """
    until = roll.clock.now() + Limits.grace
    while lost := neighbours.find_without_host():
        if roll.clock.now() >= until:
            return lost if roll.hosts[broker.id].has_fewer_lookalikes() else []
        roll.clock.sleep(POLL_S)
    return []


def _wait_for_controlled_shutdowns(roll: Roll, broker: Broker) -> None:
    """Wait until no other node on a broker's host is in a controlled shutdown. The stop command may
    have stopped such a node too, and it may take longer than this broker."""
    began = roll.clock.now()

    def is_stopping(node: Broker) -> bool:
        with suppress(SshError):
            process = roll.hosts[node.id].find_process()
            if process.is_stopping:
                return True
            if process.presence is not Presence.UNKNOWN:
                member = roll.registry.observe([node.id], MEMBERSHIP_TIMEOUT_S)[node.id]
                if member.presence is not Presence.UNKNOWN:
                    # An old Java 8 does not name its threads, so the host may not see a shutdown.
                    # A node that has left the cluster but still runs is treated as stopping.
                    is_running = process.presence is Presence.PRESENT
                    return member.is_absent and is_running
        # The node's state is unknown, so give its host and the registry some time to respond.
        return roll.clock.now() - began < UNRESPONSIVE_TIMEOUT_S

    neighbours = roll.other_nodes_on_same_hosts([broker])
    others = [node for node in neighbours if node not in roll.restarting]

    def is_other_process_stopping() -> bool:
        if others != neighbours or not roll.hosts[broker.id].has_lookalikes:
            return False
        # if this broker is down, that must be reported soon
        may_wait = broker in roll.done or roll.clock.now() - began < UNRESPONSIVE_TIMEOUT_S
        return may_wait and roll.hosts[broker.id].find_process().is_neighbour_stopping

    limit = max(roll.rule.limit, Limits.longest_stop)
    while any(map(is_stopping, others)) or is_other_process_stopping():
        if roll.clock.now() - began >= limit:
            break
        roll.clock.sleep(POLL_S)


def _bring_back(
    roll: Roll, restart: BrokerRestart, stopped: Sequence[int], instead: EndedEarly | None = None
) -> None:
    """Start the nodes that the stop command of a broker stopped as well, or ``instead``. Raises
    `EndedEarly` once they are back."""
    broker = restart.broker
    others = [roll.brokers[node_id] for node_id in stopped]
    unknown = [node for node in others if node not in roll.plan]
    roll.wrong_stop.option = stop_option(broker)
    for other in others:
        roll.mark_stopping(other)
    verb = "stopped" if instead else "also stopped"
    text = f"its stop command {verb} {names(others)} on the same host; starting {names(others)}"
    roll.report.warn(text, roll.label(broker), code=STOPPED_ANOTHER_NODE)
    roll.report.save()
    if instead:
        restart.commands.undo_stop()
    for other in others:
        if other in unknown:  # how a start is sent to its host is not known yet
            roll.hosts[other.id].preflight(None)
            roll.mark_stopping(other)
    down: dict[Broker, Exception] = {}
    for other in others:
        rescue = restart_of(roll, other)
        with suppress(SshError):  # so that its host starts it if this run dies meanwhile
            roll.hosts[other.id].prepare()
        roll.restarts[other.id] = rescue
        roll.enter_for(Step.STARTING, other)
        try:
            jvm = start_node(roll, rescue, stopped_by=restart)
        except BrokerDown as error:  # the next ones are started anyway
            down[other] = error
            if len(others) > 1:
                text = str(error).removeprefix(f"{other} ")
                roll.report.warn(text, roll.label(other), code=error.code)
            continue
        rescue.host.guard.rest()
        is_complete = not roll.tasks.any or roll.record(other).complete
        problem = f"was stopped by the stop command for {broker}"
        roll.mark_back(other, jvm, roll.clock.now(), complete=is_complete, problem=problem)
    raise_all(down, roll.restarting)
    if instead:
        restart.commands.outlive_starts()
    left_out = f", and {broker} was not restarted" if instead else ""
    are = "is" if len(others) == 1 else "are"
    raise EndedEarly(
        f"the stop command for {broker} {verb} {names(others)} on the same host{left_out}. "
        f"{names(others)} {are} back. Correct {stop_option(broker)} (in the command below too): "
        "it must stop only one node",
        code=STOPPED_ANOTHER_NODE,
    ) from instead
