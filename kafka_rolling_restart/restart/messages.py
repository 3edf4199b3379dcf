"""Build the messages about a failed restart from the evidence. These are pure functions."""

from dataclasses import dataclass, replace

from kafka_rolling_restart.errors import BrokerDown, EndedEarly, broker_down
from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.hosts.log_errors import only_errors
from kafka_rolling_restart.hosts.sudo import without_noise
from kafka_rolling_restart.model.broker import Broker, counted
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.restart.commands import Command, Limits
from kafka_rolling_restart.restart.observe.evidence import (
    RestartEvidence,
    StateBeforeStop,
    has_new_process,
    is_crash_loop,
    is_down,
)

CORRECT_LISTENERS = (
    "If that address is intended, make sure that this machine can reach it. Otherwise, do not "
    "wait: once the broker leads partitions, writes may time out. First correct the listeners in "
    "its properties file, and in those of the remaining brokers"
)
CHECK_OUR_NETWORK = "Check this machine's network first, such as its VPN"


@dataclass(frozen=True)
class FailureContext:
    """A node, and what the last check has shown of it."""

    broker: Broker
    before: StateBeforeStop
    evidence: RestartEvidence
    since_stop: float  # seconds since the stop command
    log: LastLogErrors = LastLogErrors()  # the last errors in the node's log
    keeps_exiting: bool = False  # see `BrokerRestart.keeps_exiting`

    @property
    def since(self) -> str:
        return f"{self.since_stop:.0f} s after the stop command"


def stop_option(node: Broker) -> str:
    return "--stop-command" if node.is_broker else "--controller-stop-command"


def start_option(node: Broker) -> str:
    return "--start-command" if node.is_broker else "--controller-start-command"


def shuts_down(before: StateBeforeStop) -> str:
    """Return a clause about a process that is shutting down. Not every JVM shows its pid."""
    name = "its process" if before.jvm.pid is None else f"pid {before.jvm.pid}"
    return f"{name} is shutting down"


def no_effect(context: FailureContext, stop: Command) -> EndedEarly | BrokerDown:
    """Return the error for a stop command that had no effect within the limit."""
    broker = context.broker
    is_stopping = context.evidence.reading.is_stopping
    still_runs = f"{broker} is still running {context.since}, so it was not restarted"
    reason = stop.problem
    if stop.result is None:
        reason = reason or "the stop command has not returned"
    elif is_stopping:
        reason = f"{shuts_down(context.before)}, which may take 5 minutes"
    elif is_stopping is None and context.since_stop < Limits.longest_stop:
        reason = (
            f"{reason or 'the stop command exited with code 0'}, and neither the metrics nor the "
            "host show whether the broker is stopping, which may take 5 minutes"
        )
    else:
        if not reason:
            reason = f"the stop command exited with code 0, but the {broker.kind} is still running"
        text = (
            f"{still_runs}: {reason}.{context.log} Check its log and {stop_option(broker)}, and "
            "update the command below to match. If you try that command on the host, start the "
            f"{broker.kind} afterwards"
        )
        return EndedEarly(text, code="stop-had-no-effect")
    finding = f"{still_runs}. It may still stop, and then be DOWN: {reason}.{context.log}"
    advice = (
        "Check its log to see whether it is shutting down. If its process exits and its host does "
        "not start it, run the command below"
    )
    return broker_down(finding, advice, code="stop-still-at-work", node_ids=[broker.id])


def cannot_start(context: FailureContext, cause: str, rejection: str) -> BrokerDown:
    """Return the error for a node that no start command can help. Either its log shows the same
    ``cause`` each time, or the check on its host has found a fault, which ``rejection`` states."""
    reason = rejection or f"Every attempt logs the same error: {cause.rstrip('.')}"
    summary = f"{context.broker} is DOWN {context.since}, and cannot start"
    return broker_down(
        f"{summary}. {reason}.",
        "Fix this on its host, then run the command below",
        code="broker-cannot-start",
        node_ids=[context.broker.id],
        summary=summary,
    )


def did_not_come(
    context: FailureContext,
    start: Command,
    sent: int,
    start_runs_s: float | None,
    stop_may_run: bool,
) -> BrokerDown:
    """Return the error for a node that did not come back within the limit.

    ``sent`` is the number of start commands that reached its host. ``start_runs_s`` is how long the
    last one has been running, or None if it has ended.
    """
    evidence = context.evidence
    kind = context.broker.kind
    runs = has_new_process(evidence, context.before)
    last_start = ""
    if runs and stop_may_run:
        code = "stop-still-at-work"
        state = "is running again"
        advice = (
            "The stop command is still running, and may stop it again: check what it is waiting "
            f"for on the host. Once it has exited, check whether the {kind} is running. If not, "
            "run the command below"
        )
    elif evidence.unit.gave_up:
        code = "systemd-gave-up"
        state = "is DOWN, and systemd has given up restarting it"
        advice = (
            "Check its log and configuration. Then run `systemctl reset-failed` for the unit as "
            "root on the host, followed by the command below"
        )
    elif is_crash_loop(evidence):
        code = "crash-loop"
        state = "is not back: its process keeps exiting"
        advice = (
            "Check its log and configuration. If systemd does not start it after the fix, run the "
            "command below"
        )
    elif context.keeps_exiting:
        code = "crash-loop"
        state = "is not back: its process keeps exiting"
        advice = (
            "Check its log and configuration. After the fix, start it only if its service manager "
            "does not"
        )
    elif new_address := describe_new_address(evidence, context.before):
        # A broker can register before it serves, so its start may have failed after all.
        errors = only_errors(context.log)
        summary = f"{context.broker} is not back, {context.since}: it {new_address}"
        return broker_down(
            f"{summary}.{errors}",
            f"{CORRECT_LISTENERS}. Then restart it with the commands in the warning above",
            code="broker-still-starting",
            node_ids=[context.broker.id],
            summary=summary,
        )
    elif runs:
        code = "broker-still-starting"
        state = "is not back, but its new JVM is running"
        if evidence.registry.presence is Presence.UNKNOWN:
            wait = "This run cannot query the cluster to confirm that it is back: fix that first"
        else:
            last_start = _last_start(start, start_runs_s)
            wait = "Check its log, and wait until it is back"
        advice = f"{wait}. Start it only if its process exits"
    elif (
        evidence.process_check_error
        and evidence.registry.is_present
        and evidence.reading.is_running
    ):
        code = "broker-down"
        state = "may be DOWN"
        advice = (
            "It is in the cluster, so it is probably running, but its host is unreachable. Fix "
            "SSH, then check the host. Run the command below only if it is not running"
        )
    else:
        code = "broker-down"
        state = "is DOWN" if is_down(evidence) else "may be DOWN"
        if sent:
            state += f" after {counted(sent, 'start')}"
        else:
            state += ", and no start command reached the host"
        last_start = _last_start(start, start_runs_s)
        advice = _what_to_do(context, start)
    subject = f"{context.broker} {state}"
    return broker_down(
        f"{subject}, {context.since}: {evidence}.{context.log}{last_start}",
        advice,
        code=code,
        node_ids=[context.broker.id],
        summary="" if code == "stop-still-at-work" else subject,  # "is running" alarms nobody
    )


def describe_new_address(evidence: RestartEvidence, before: StateBeforeStop) -> str:
    """Describe a broker that has rejoined at another address and does not respond there, or return
    "". The text follows the name of the broker."""
    old = before.registration.address
    new = evidence.registry.address
    if not old or not new or old == new or not has_new_process(evidence, before):
        return ""
    reading = evidence.reading
    if reading.shows_metrics or reading.is_running:  # metrics come from another port
        return ""
    return f"now advertises {new} instead of {old}, and does not respond there"


def describe_output(start: Command) -> str:
    """Return the output of a successful start command, in parentheses. A script that finds a stale
    pid file reports there that Kafka is already running."""
    if start.result is None or start.problem:
        return ""
    output = replace(start.result, stderr=without_noise(start.result.stderr)).said
    return f" (output: {output})" if output else ""


def _last_start(start: Command, runs_s: float | None) -> str:
    """Return how the last start command ended, as a sentence with a space before it."""
    if runs_s is not None:
        return f" The last start command is still running after {runs_s:.0f} s."
    if start.problem:
        return f" Last start attempt: {start.problem.rstrip('.')}."
    return (
        f" The last start command exited with code 0{describe_output(start)}, but there is no sign "
        "that the broker came back."
    )


def _what_to_do(context: FailureContext, start: Command) -> str:
    """Return what to do about a node that is down. The command below starts it; if the start
    command itself has just failed, the command below shows why."""
    evidence = context.evidence
    if evidence.is_cut_off:
        return (
            f"{CHECK_OUR_NETWORK}. Then check the host, and run the command below only if the "
            f"{context.broker.kind} is not running"
        )
    if evidence.registry.is_present and start.not_sent:
        return (
            "It is in the cluster, so its host has probably started it. Fix SSH, then check "
            "the host. Run the command below only if it is not running"
        )
    first = "Fix this" if start.problem else "Check its log"
    if evidence.old_process.is_present:
        pid = context.before.jvm.pid
        first = (
            f"Starting it has no effect while pid {pid} is running: find out why it does not exit"
        )
    elif evidence.unit.is_exited:
        first = (
            "Check its log. Its unit is still active, so starting it has no effect: stop the unit"
        )
    if start.has_failed:
        return f"{first}. The command below may show more detail"
    return f"{first}, then run the command below"
