"""Decide how a run ends: its exit code, its last message, and the commands printed below it.

These are pure functions of what ended the run and of the fates of its brokers.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass

from kafka_rolling_restart.errors import (
    ExitStatus,
    Interrupted,
    ProgramBug,
    RollingRestartError,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker, count_by_kind, names
from kafka_rolling_restart.model.fate import IS_STARTING, NOT_BACK, Fate, FinalState, Outcome
from kafka_rolling_restart.model.progress import Record, Step
from kafka_rolling_restart.restart.broker_restart import BrokerRestart

EndedBy = RollingRestartError | Interrupted | None  # None: the run has completed


@dataclass(frozen=True)
class Advice:
    """What the last message says about the brokers with one fate."""

    text: str  # `{}` stands for the names of the brokers
    # The command below the message shows the broker's status, instead of starting it.
    shows_status: bool = False
    code: str = "broker-left-stopped"  # the message has the code of the first row that applies


# If the run ended because a broker did not come back in time, that error describes the broker (see
# `did_not_come` in restart/messages.py), and this table only decides the command below it. If no
# broker may be down, the command restarts the remaining ones (see `_outcome_if_all_up`).
ADVICE = {
    Fate.STOPPED: Advice(
        "{} may be DOWN: stopped by this run, and not started yet. Run its command below now",
    ),
    Fate.IN_TASKS: Advice(
        "{} may be DOWN: stopped by this run, and the post-stop tasks or commands did not finish. "
        "Check that no command (such as apt-get) is still running on the host, and that the "
        "properties file is complete. Then run its command below",
    ),
    Fate.EXITING: Advice(
        "{} may be DOWN: stopped by this run, but the old process may still be running. Wait until "
        "it has exited, then run its command below",
    ),
    Fate.START_SENT: Advice(
        "{} may be DOWN: this run sent the start command, but did not see the broker come back. "
        "Wait 1 min, then check whether it is running. If not, run its command below",
    ),
    Fate.START_FAILED: Advice(
        "{} may be DOWN: the start command failed. The status command below may show why. Fix "
        "this, then run the command from its last [start-failed] line above",
        shows_status=True,
    ),
    Fate.STARTING: Advice(
        "A new process is running for {}, but this run did not see it finish starting. Its "
        "command below shows the status. Start the broker only if this process exits",
        shows_status=True,
    ),
    Fate.STARTING_ANYWAY: Advice(
        "The start command for {} failed, but a new process is running. Its command below shows "
        "the status. Start the broker only if this process exits",
        shows_status=True,
    ),
    Fate.GONE_AGAIN: Advice(
        "{} left the cluster again after the restart: check the log. If the process has exited, "
        "run its command below. If it is still running, it is hung: stop it first, as the start "
        "command alone has no effect",
        code="broker-failed-again",
    ),
    Fate.REFUSES: Advice(
        "{} stopped responding after the restart, although the cluster still lists it: check the "
        "log. If the process has exited, run its command below. If it is still running, check its "
        "listener and the firewall",
        code="broker-failed-again",
    ),
    Fate.REPLACED: Advice(
        "{} came back, but its process has since been replaced by one that this run did not "
        "start: the broker is crashing, or something else restarted it. Check the log. If the "
        "broker is down, run its command below",
        code="broker-failed-again",
    ),
    Fate.STOPPED_BY_OTHERS: Advice(
        "Another process is stopping {} now: find out which. If the broker does not "
        "come back, run its command below",
        code="stopped-by-others",
    ),
    Fate.UNKNOWN: Advice(
        "The state of {} after the restart is unknown. Check the host. If the broker is down, run "
        "its command below",
        code="broker-state-unknown",
    ),
}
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
) -> Outcome:
    """Judge the end of a run. ``resume`` returns the command that restarts the brokers with these
    ids."""
    if ended_by is None:
        return _success(final)
    fates = [fate for fate in ADVICE if final.having(fate)]
    is_about_broker = ended_by.status in (ExitStatus.BROKER_DOWN, ExitStatus.DEFECT)
    # An unknown state is reported only if there is nothing more urgent.
    if is_about_broker or fates != [Fate.UNKNOWN]:
        fates = [fate for fate in fates if fate is not Fate.UNKNOWN]
    if is_about_broker:
        status = int(ended_by.status)
        code = ended_by.code
    elif fates:
        status = int(ExitStatus.BROKER_DOWN)
        code = ADVICE[fates[0]].code
    else:
        return _outcome_if_all_up(ended_by, final, resume)
    advised: Collection[int] = ()
    steps: tuple[str, ...] = ()
    if is_about_broker and isinstance(ended_by, RollingRestartError):
        advised = ended_by.node_ids
        steps = ended_by.steps
    line = ". ".join([str(ended_by), *_advice(final, fates, advised)])
    commands = _commands(final, fates, hosts)
    return Outcome(status, line, code, commands, tuple(final.may_be_down), steps)


def _advice(final: FinalState, fates: Sequence[Fate], advised: Collection[int]) -> Iterator[str]:
    """Yield a sentence for each fate. The error has its own for the ``advised`` brokers, as long as
    they are not back."""
    for fate in fates:
        brokers = final.having(fate)
        if fate in NOT_BACK:
            brokers = [broker for broker in brokers if broker.id not in advised]
        if brokers:
            yield ADVICE[fate].text.format(names(brokers))


def _commands(
    final: FinalState, fates: Sequence[Fate], hosts: Mapping[int, Host]
) -> tuple[str, ...]:
    commands = [hosts[broker.id].stop_by_hand for broker in final.having(Fate.MUST_STOP)]
    for group in URGENCY:
        for broker in final.having(*group.intersection(fates)):
            commands.append(_command(hosts[broker.id], final.fates[broker]))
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
) -> Outcome:
    """Return the outcome of a run that leaves no broker down, with the command for the remaining
    ones."""
    status = int(ended_by.status)
    code = ended_by.code
    state = _state_after_signal(final) if isinstance(ended_by, Interrupted) else ""
    if status == ExitStatus.ENDED_EARLY and not (final.touched or final.having(Fate.SKIPPED)):
        status = int(ExitStatus.REFUSED)
        state = ". No broker was touched"
    if ended_by.status == ExitStatus.REFUSED:
        return Outcome(status, str(ended_by), code)
    if not final.incomplete:
        return Outcome(status, f"{ended_by}{state or '. No broker is left to restart'}", code)
    state += _describe_repeats(final)
    when = "In the next window" if code == "window-over" else "To restart the remaining brokers"
    command = resume([broker.id for broker in final.incomplete])
    return Outcome(status, f"{ended_by}{state}. {when}, run the command below", code, (command,))


def _describe_repeats(final: FinalState) -> str:
    """Return which brokers the resume command restarts again and why, as sentences to append."""
    by_reason: dict[str, list[Broker]] = {}
    for broker in final.incomplete:
        if final.fates[broker] is not Fate.PENDING:
            reason = final.why_again.get(broker, "not all steps completed")
            by_reason.setdefault(reason, []).append(broker)
    return "".join(
        f". The command below restarts {names(brokers)} again: {reason}"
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
