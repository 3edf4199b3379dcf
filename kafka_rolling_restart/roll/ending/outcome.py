"""Decide how a run ends: its exit code, its last message, and the commands printed below it.

These are pure functions of what ended the run and of the fates of its brokers.
"""

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial

from kafka_rolling_restart.errors import (
    BrokerDown,
    ExitStatus,
    Interrupted,
    ProgramBug,
    RollingRestartError,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place, find_new
from kafka_rolling_restart.model.broker import Broker, count_by_kind, names
from kafka_rolling_restart.model.fate import IS_STARTING, NOT_BACK, Fate, FinalState, Outcome
from kafka_rolling_restart.model.progress import Record, Step
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.restart.messages import start_option
from kafka_rolling_restart.roll.trouble.stall_messages import STALLED

EndedBy = RollingRestartError | Interrupted | None  # None: the run has completed


@dataclass(frozen=True)
class Advice:
    """The incident of the brokers with one fate."""

    summary: str  # `{}` stands for the names of the brokers
    step: str
    # The command below the message shows the broker's status, instead of starting it.
    shows_status: bool = False
    code: str = "broker-left-stopped"  # the message has the code of the first row that applies


# If the run ended because a broker did not come back in time, that error describes the broker (see
# `did_not_come` in restart/messages.py), and this table only decides the command below it. If no
# broker may be down, the command restarts the remaining ones (see `_outcome_if_all_up`).
ADVICE = {
    Fate.STOPPED: Advice(
        "{} may be DOWN: stopped by this run, and not started yet",
        "Run its command below now",
    ),
    Fate.IN_TASKS: Advice(
        "{} may be DOWN: stopped by this run, and the post-stop tasks or commands did not finish",
        "Check that no command (such as apt-get) is still running on the host, and that the "
        "properties file is complete. Then run its command below",
    ),
    Fate.EXITING: Advice(
        "{} may be DOWN: stopped by this run, but the old process may still be running",
        "Wait until it has exited, then run its command below",
    ),
    Fate.START_SENT: Advice(
        "{} may be DOWN: this run sent the start command, but did not see the broker come back",
        "Wait 1 min, then check whether it is running. If not, run its command below",
    ),
    Fate.START_FAILED: Advice(
        "{} may be DOWN: the start command failed",
        "Find the cause, and fix it. The status command below may show it",
        shows_status=True,
    ),
    Fate.STARTING: Advice(
        "a new process is running for {}, but this run did not see it finish starting",
        "Its command below shows the status. Start the broker only if this process exits",
        shows_status=True,
    ),
    Fate.STARTING_ANYWAY: Advice(
        "the start command for {} failed, but a new process is running",
        "Its command below shows the status. Start the broker only if this process exits",
        shows_status=True,
    ),
    Fate.GONE_AGAIN: Advice(
        "{} left the cluster again after the restart",
        "Check the log. If the process has exited, run its command below. If it is still running, "
        "it is hung: stop it first, as the start command alone has no effect",
        code="broker-failed-again",
    ),
    Fate.REFUSES: Advice(
        "{} stopped responding after the restart, although the cluster still lists it",
        "Check the log. If the process has exited, run its command below. If it is still running, "
        "check its listener and the firewall",
        code="broker-failed-again",
    ),
    Fate.REPLACED: Advice(
        "{} came back, but its process has since been replaced by one that this run did not "
        "start: the broker is crashing, or something else restarted it",
        "Check the log. If the broker is down, run its command below",
        code="broker-failed-again",
    ),
    Fate.STOPPED_BY_OTHERS: Advice(
        "another process is stopping {} now",
        "Find out which process that is. If the broker does not come back, run its command below",
        code="stopped-by-others",
    ),
    Fate.UNKNOWN: Advice(
        "the state of {} after the restart is unknown",
        "Check the host. If the broker is down, run its command below",
        code="broker-state-unknown",
    ),
}
# The steps for a broker about which only an earlier message has the details, as in a batch.
FIX_AND_START = (
    "Fix any cause that the run has reported. Then, if it is not running, run its command below"
)
CHECK_STATUS = (
    "Its command below shows the status. Fix any cause that the run has reported, and start the "
    "broker only if it has no process"
)
# A run with an empty plan prints no resume command.
RUN_AGAIN = (
    "After these steps, wait until every broker is back. Then run the same command again as the "
    "resume command. It checks that traffic, and clears the record of the lockout"
)
# The order of the commands; within each group, it is that of the plan.
URGENCY = (
    NOT_BACK - IS_STARTING,
    {Fate.GONE_AGAIN, Fate.REFUSES, Fate.REPLACED},
    {Fate.STOPPED_BY_OTHERS, Fate.UNKNOWN},
    IS_STARTING,
)


def fate_if_not_back(record: Record, restart: BrokerRestart | None, ended_by: EndedBy) -> Fate:
    """Return the fate of a broker that this run stopped, and did not see come back."""
    if restart is None:  # the stop command of another broker stopped it
        return Fate.STOPPED
    is_bug = isinstance(ended_by, ProgramBug)  # another start is sent after a bug
    start_failed = restart.status.start_fails and not is_bug
    if isinstance(ended_by, Interrupted):  # the run may not have given up on the broker yet
        start_failed = any(start.has_failed for start in restart.commands.starts[-1:])
    if restart.status.is_starting or (restart.status.is_running and not is_bug):
        return Fate.STARTING_ANYWAY if start_failed else Fate.STARTING
    if start_failed:
        return Fate.START_FAILED
    if restart.commands.may_start:
        return Fate.START_SENT
    if record.step is Step.POST_STOP:
        return Fate.IN_TASKS
    return Fate.EXITING if record.gone_at is None else Fate.STOPPED


def conclude(
    ended_by: EndedBy,
    final: FinalState,
    hosts: Mapping[int, Host],
    resume: Callable[[Sequence[int]], str],
    incidents: Sequence[Incident] = (),
    suspicions: Sequence[Incident] = (),
) -> Outcome:
    """Judge the end of a run. ``resume`` returns the command that restarts the brokers with these
    ids. The ``incidents`` are those other than brokers that may be down."""
    if ended_by is None:
        return replace(_success(final), incidents=tuple(incidents))
    fates = [fate for fate in ADVICE if final.having(fate)]
    is_about_broker = ended_by.status in (ExitStatus.BROKER_DOWN, ExitStatus.DEFECT)
    # An unknown state is reported only if there is nothing more urgent.
    if is_about_broker or fates != [Fate.UNKNOWN]:
        fates = [fate for fate in fates if fate is not Fate.UNKNOWN]
    if is_about_broker or fates:
        outcome = _outcome_if_down(ended_by, final, fates, hosts, _needing_a_fix(incidents))
    else:
        outcome = _outcome_if_all_up(ended_by, final, resume, bool(incidents or suspicions))
    all_incidents = find_new([*outcome.incidents, *incidents])
    unconfirmed = find_new(suspicions, known=all_incidents)
    return replace(outcome, incidents=all_incidents, suspicions=unconfirmed)


def _needing_a_fix(incidents: Sequence[Incident]) -> set[int]:
    """Return the brokers whose outage would begin again with a start before the fix."""
    outages = [item for item in incidents if item.kind in (Kind.LOCKOUT, Kind.ISOLATED)]
    return {broker_id for outage in outages for broker_id in outage.broker_ids}


def _outcome_if_down(
    ended_by: RollingRestartError | Interrupted,
    final: FinalState,
    fates: Sequence[Fate],
    hosts: Mapping[int, Host],
    needing_a_fix: Collection[int],
) -> Outcome:
    """Return the outcome of a run that may leave a broker down, or that a bug has aborted."""
    down = partial(_down, final, hosts, needing_a_fix)
    status = int(ExitStatus.BROKER_DOWN)
    message = str(ended_by)
    incidents: list[Incident] = []
    advised: Sequence[Broker] = ()  # the error itself says what to do about these
    if isinstance(ended_by, BrokerDown | ProgramBug):
        status = int(ended_by.status)
        code = ended_by.code
        advised = [broker for broker in final.having(*NOT_BACK) if broker.id in ended_by.node_ids]
    else:
        code = ADVICE[fates[0]].code
    if isinstance(ended_by, BrokerDown) and not ended_by.incidents:
        message = ended_by.finding or message
        incidents.append(down(code, advised, ended_by.summary, ended_by.advice))
    elif advised:
        incidents.append(down(code, advised))
    for fate in fates:
        if brokers := [broker for broker in final.having(fate) if broker not in advised]:
            advice = ADVICE[fate]
            summary = advice.summary.format(names(brokers))
            incidents.append(down(advice.code, brokers, summary, advice.step))
    commands = _commands(final, fates, hosts, needing_a_fix)
    return Outcome(status, message, code, commands, tuple(final.may_be_down), tuple(incidents))


def _down(
    final: FinalState,
    hosts: Mapping[int, Host],
    needing_a_fix: Collection[int],
    code: str,
    brokers: Sequence[Broker],
    summary: str = "",
    advice: str = "",
) -> Incident:
    """Return the incident of brokers that may be down, with a step for each. Without ``brokers``,
    it is about a node that this run cannot start."""
    steps = []
    for broker in brokers:
        host = hosts[broker.id]
        fate = final.fates[broker]
        text = _addressed_to(str(broker), advice or _advice_without_details(fate))
        below = Instruction(text, _command(host, fate), is_command_below=True)
        if fate is Fate.START_FAILED:
            steps += [replace(below, place=Place.FIX), start_after_failure(broker, host)]
        elif broker.id in needing_a_fix:  # the command below shows only its status
            text = f"If {broker} is not running, start it"
            steps.append(Instruction(text, host.start_by_hand, Place.START, (broker.id,)))
        else:
            steps.append(replace(below, place=Place.START, broker_ids=(broker.id,)))
    subject = names(brokers) or "another Kafka node"
    if not brokers:
        text = _addressed_to(subject, advice or "Follow the advice in the run's last message")
        steps.append(Instruction(text, place=Place.START))
    ids = tuple(broker.id for broker in brokers)
    return Incident(Kind.DOWN, code, summary or f"{subject} may be DOWN", ids, tuple(steps))


def start_after_failure(broker: Broker, host: Host) -> Instruction:
    """Return the step that follows the fix of a failed start command."""
    text = (
        f"If {start_option(broker)} is wrong, correct it in this command. Then, if {broker} is not "
        "running, start it"
    )
    return Instruction(text, host.start_by_hand, Place.START, (broker.id,))


def _advice_without_details(fate: Fate) -> str:
    if fate in (Fate.EXITING, Fate.IN_TASKS):  # a start must wait for something on the host
        return ADVICE[fate].step
    return CHECK_STATUS if ADVICE[fate].shows_status else FIX_AND_START


def _addressed_to(subject: str, advice: str) -> str:
    return f"For {subject}: {advice[0].lower()}{advice[1:]}"


def _commands(
    final: FinalState,
    fates: Sequence[Fate],
    hosts: Mapping[int, Host],
    needing_a_fix: Collection[int],
) -> tuple[str, ...]:
    commands = [hosts[broker.id].stop_by_hand for broker in final.having(Fate.MUST_STOP)]
    for group in URGENCY:
        for broker in final.having(*group.intersection(fates)):
            host = hosts[broker.id]
            if broker.id in needing_a_fix:
                commands.append(host.status_by_hand)
            else:
                commands.append(_command(host, final.fates[broker]))
    return tuple(commands)


def _command(host: Host, fate: Fate) -> str:
    return host.status_by_hand if ADVICE[fate].shows_status else host.start_by_hand


def _success(final: FinalState) -> Outcome:
    skipped = final.having(Fate.SKIPPED)
    nodes = final.having(Fate.RESTARTED, Fate.SKIPPED)
    if not nodes:
        line = "no brokers left to restart; the cluster is healthy"
        return Outcome(ExitStatus.DONE, line, code="nothing-to-restart")
    subject = f"all {count_by_kind(nodes)} in the plan were"
    if len(nodes) == 1:
        subject = f"the {count_by_kind(nodes)} in the plan was"
    others = f" ({len(skipped)} of them outside this run)" if skipped else ""
    line = f"{subject} restarted{others}, and the cluster is healthy"
    return Outcome(ExitStatus.DONE, line, code="done")


def _outcome_if_all_up(
    ended_by: RollingRestartError | Interrupted,
    final: FinalState,
    resume: Callable[[Sequence[int]], str],
    has_steps: bool,
) -> Outcome:
    """Return the outcome of a run that leaves no broker down, with the command for the remaining
    ones. If the outcome ``has_steps``, that command is mentioned only after them."""
    status = int(ended_by.status)
    code = ended_by.code
    state = _state_after_signal(final) if isinstance(ended_by, Interrupted) else ""
    if status == ExitStatus.ENDED_EARLY and not (final.touched or final.having(Fate.SKIPPED)):
        status = int(ExitStatus.REFUSED)
        state = ". No broker was touched"
    if ended_by.status == ExitStatus.REFUSED:
        return Outcome(status, str(ended_by), code)
    if not final.incomplete:
        step = RUN_AGAIN if code == STALLED and not final.fates else ""
        message = f"{ended_by}{state or '. No broker is left to restart'}"
        return Outcome(status, message, code, resume_step=step)
    commands = (resume([broker.id for broker in final.incomplete]),)
    if has_steps:
        when = "In the next window," if code == "window-over" else "Then"
        step = (
            f"After these steps, wait until every broker is back in the cluster. {when} resume the "
            f"roll with the command below{_describe_repeats(final, 'It')}"
        )
        return Outcome(status, f"{ended_by}{state}", code, commands, resume_step=step)
    when = "In the next window" if code == "window-over" else "To restart the remaining brokers"
    repeats = _describe_repeats(final, "The command below")
    message = f"{ended_by}{state}{repeats}. {when}, run the command below"
    return Outcome(status, message, code, commands)


def _describe_repeats(final: FinalState, subject: str) -> str:
    """Return which brokers the resume command restarts again and why, as sentences to append."""
    by_reason: dict[str, list[Broker]] = {}
    for broker in final.incomplete:
        if final.fates[broker] is not Fate.PENDING:
            reason = final.why_again.get(broker, "not all steps completed")
            by_reason.setdefault(reason, []).append(broker)
    return "".join(
        f". {subject} restarts {names(brokers)} again: {reason}"
        for reason, brokers in by_reason.items()
    )


def _state_after_signal(final: FinalState) -> str:
    if not final.touched:
        return "; no broker was touched"
    if not final.having(Fate.RESTARTED):
        return "; no broker was stopped, but tasks or commands were run"
    if final.incomplete:
        return "; every broker that was stopped is back"
    return (
        "; every broker that was stopped is back, none are left to restart, and the final health "
        "checks were cut short"
    )
