"""The restart of one broker of a batch: its stop, its post-stop tasks, its start."""

from contextlib import suppress
from dataclasses import dataclass
from typing import NoReturn

from kafka_rolling_restart.errors import (
    BrokerDown,
    EndedEarly,
    RegistryUnavailable,
    RollingRestartError,
    SshError,
)
from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.progress import State, Step
from kafka_rolling_restart.restart.broker_restart import BrokerRestart, RestartCancelled
from kafka_rolling_restart.roll.batch.same_host import (
    STOPPED_ANOTHER_NODE,
    UNRESPONSIVE_TIMEOUT_S,
    start_those_stopped_as_well,
    start_those_stopped_instead,
)
from kafka_rolling_restart.roll.batch.tasks import (
    KAFKA_TOO_OLD,
    CommandOnHost,
    run_post_stop_tasks,
    runs_again,
    warn_if_kafka_too_old,
)
from kafka_rolling_restart.roll.gate.clearance import Clearance
from kafka_rolling_restart.roll.make_restart import start_node
from kafka_rolling_restart.roll.roll import Roll, RollEvents
from kafka_rolling_restart.roll.verify.rejoin import RejoinCheck
from kafka_rolling_restart.rules.guard import Facts, Failure, guard_takes_over

RENEW_GUARD_EVERY_S = 30.0  # while post-stop tasks are running


def restart_one(roll: Roll, clearance: Clearance, broker: Broker, rejoin: RejoinCheck) -> None:
    """Restart one broker.

    If this run stops without a result, the guard on the host starts the broker. If start commands
    have not helped, or a start would lose data, an operator must start it.
    """
    restart = clearance.restarts[broker]
    try:
        try:
            _stop_and_start(roll, clearance, restart, rejoin)
        except RestartCancelled:
            rejoin.end_cancelled(restart)
        restart.host.guard.rest()
        roll.restarts.pop(broker.id, None)
    except RollingRestartError as error:
        if not guard_takes_over(_facts_for_guard(roll, restart, error)):
            restart.host.guard.rest()
        is_down = isinstance(error, BrokerDown) and restart.broker not in roll.done
        if is_down and error.code != STOPPED_ANOTHER_NODE:
            try:  # wait only briefly: this broker is down, and that has not been reported yet
                start_those_stopped_as_well(roll, restart, UNRESPONSIVE_TIMEOUT_S)
            except BrokerDown as other:
                roll.report.warn(str(other), roll.label(restart.broker), code=other.code)
            except RollingRestartError:
                pass  # it was reported
        restart.host.guard.close()  # let the guard act now: the rest of the batch may take long
        raise


def _facts_for_guard(roll: Roll, restart: BrokerRestart, error: RollingRestartError) -> Facts:
    failure = Failure.MAY_BE_DOWN if isinstance(error, BrokerDown) else Failure.NODE_IS_UP
    if error.code == STOPPED_ANOTHER_NODE and restart.broker in roll.pending:
        failure = Failure.HIT_ANOTHER_NODE
    starts_do_not_help = restart.status.is_down and restart.commands.are_starts_in_vain
    return Facts(
        failure,
        starts_do_not_help=starts_do_not_help,
        cluster_answers=not starts_do_not_help or _can_be_joined(roll),
        is_starting=restart.status.is_starting,
        start_ends_node=restart.host.start_ends_node,
        is_process_visible=restart.host.sees_process,
    )


def _can_be_joined(roll: Roll) -> bool:
    """Return whether the cluster's registry responds. If it does not, a start that has failed so
    far may succeed later."""
    try:
        roll.registry.controller()
    except RegistryUnavailable:
        return False
    return True


@dataclass(frozen=True)
class ReasonToEnd:
    """Why the run ends, even though the broker is back."""

    text: str  # for the last message
    code: str
    brief: str  # for the broker's row in the report


def _stop_and_start(
    roll: Roll, clearance: Clearance, restart: BrokerRestart, rejoin: RejoinCheck
) -> None:
    """Take a broker through its four phases: the stop, the post-stop tasks, the start, and its
    return. A problem in one of them ends the run only once the broker is back."""
    broker = restart.broker
    # post-stop tasks do not run if the broker was not seen to stop
    before_start = _stop(roll, clearance, restart) or _run_tasks_while_stopped(roll, broker, rejoin)
    needs_only_start = _needs_only_start(roll, restart, before_start)
    restart.raise_if_cancelled()  # its host may have started it after --reboot
    roll.update_record(broker, complete=needs_only_start)

    roll.enter_for(Step.STARTING, broker)
    jvm = _start_after_tasks(roll, restart, rejoin)
    back_at = roll.clock.now()
    if before_start and jvm.life == restart.before.jvm.life:
        _raise_not_restarted(roll, restart, before_start)

    while_stopped = before_start or _started_by_others(roll, restart)
    to_end = _record_return(roll, restart, rejoin, jvm, back_at, while_stopped)
    start_those_stopped_as_well(roll, restart, roll.rule.limit)
    restart.host.remove_results()
    rejoin.raise_if_left_stopped()
    if to_end:
        raise EndedEarly(to_end.text, code=to_end.code)


def _needs_only_start(roll: Roll, restart: BrokerRestart, problem: ReasonToEnd | None) -> bool:
    """Return whether all tasks of a stopped broker have completed. The resume command then leaves
    it out, whatever becomes of its start. Without any tasks, that command keeps the broker, because
    --started-before skips it once it runs."""
    if not roll.tasks.any or roll.tasks.post_start or problem:
        return False
    may_have_run_during_tasks = bool(roll.tasks.post_stop) and _runs_already(roll, restart)
    return not may_have_run_during_tasks


def _raise_not_restarted(roll: Roll, restart: BrokerRestart, problem: ReasonToEnd) -> NoReturn:
    """End the run for a broker that still has its old process."""
    roll.update_record(restart.broker, state=State.PENDING)
    error = EndedEarly(problem.text, code=problem.code)
    start_those_stopped_instead(roll, restart, error)
    raise error


def _record_return(
    roll: Roll,
    restart: BrokerRestart,
    rejoin: RejoinCheck,
    jvm: Jvm,
    back_at: float,
    problem: ReasonToEnd | None,
) -> ReasonToEnd | None:
    """Record that a broker is back. It is complete unless post-start tasks remain, or the
    ``problem`` while it was stopped means that its post-stop tasks must be repeated. Return why the
    run must end, if it must."""
    broker = restart.broker
    must_repeat_tasks = bool(problem and roll.tasks.post_stop)
    has_work_left = must_repeat_tasks or bool(roll.tasks.post_start)
    no_metrics = _missing_metrics(roll, restart)  # always called, because it records the outage
    to_end = problem or no_metrics
    with rejoin.coming_back(jvm):
        process = restart.host.find_process()
        roll.new_processes.on_host[broker.id] = process
        roll.mark_back(
            broker,
            jvm,
            back_at,
            new_version=restart.host.with_hidden_version(process).version,
            complete=not has_work_left,
            problem=to_end.brief if to_end else "",
        )
        _report_back(roll, broker)
    return to_end


def _stop(roll: Roll, clearance: Clearance, restart: BrokerRestart) -> ReasonToEnd | None:
    """Stop the broker. Return a reason to end the run, if there is one although the broker has
    stopped or may still stop."""
    broker = restart.broker
    try:
        stopped = clearance.stop(broker)
    except EndedEarly as error:
        if restart.commands.may_have_sent_stop:
            reason = "was sent the stop command, but is still running"
            roll.update_record(broker, state=State.PENDING, problem=reason)
        else:
            reason = "the stop command did not reach its host"
            roll.update_record(broker, state=State.PENDING, stopped_at=None, problem=reason)
        start_those_stopped_instead(roll, restart, error)
        raise
    if not stopped.problem:
        roll.update_record(broker, gone_at=roll.clock.now(), was_clean=stopped.was_clean)
        return None
    to_end = _to_investigate(roll, broker, stopped.problem, stopped.code)
    roll.update_record(broker, problem=to_end.brief)
    if restart.status.started_by_others and not roll.tasks.post_stop:
        return None  # it was restarted, and no task had to run while it was down
    return to_end


def _run_tasks_while_stopped(roll: Roll, broker: Broker, rejoin: RejoinCheck) -> ReasonToEnd | None:
    roll.clock.sleep(0.0)  # ends here if a second signal has ended the run
    if not roll.tasks.post_stop:
        return None
    if not roll.hosts[broker.id].guard.allow_tasks(roll.settings.task_timeout):
        text = (
            f"{broker} may have started before its post-stop tasks or commands: the guard on its "
            "host, which starts it if this run dies, does not respond"
        )
        return _to_investigate(roll, broker, text, "no-guard")

    def renew_guard(_seconds: float) -> None:
        with suppress(SshError):  # the network may be away
            roll.hosts[broker.id].prepare()

    # if the connection has broken, the old guard would start the broker in 2 min
    with roll.clock.repeating(RENEW_GUARD_EVERY_S, renew_guard):
        failure = run_post_stop_tasks(roll, broker, rejoin)
    outdated = "" if failure else roll.hosts[broker.id].find_outdated_unit()
    with suppress(SshError):  # the guard, or the connection to the host, may have ended meanwhile
        roll.hosts[broker.id].prepare()
    brief = roll.record(broker).problem
    roll.clock.sleep(0.0)  # as above
    if outdated:
        text = f"{broker} had to start with old settings: {outdated}"
        return _to_investigate(roll, broker, text, "unit-not-reloaded")
    if not failure:
        return None
    text = (
        f"{failure}. The broker is back, but this step did not complete. Fix the cause, then run "
        "the command below: it stops the broker again, and repeats the step. Do not run the step "
        "by hand"
    )
    return ReasonToEnd(text, code="task-failed", brief=brief)


def _start_after_tasks(roll: Roll, restart: BrokerRestart, rejoin: RejoinCheck) -> Jvm:
    too_old = warn_if_kafka_too_old(roll, restart.broker) if roll.tasks.post_stop else ""
    if too_old:
        roll.update_record(restart.broker, complete=False)
    try:
        return start_node(roll, restart)
    except BrokerDown as error:
        if restart.status.is_running:  # it may yet join, with a file that its start has generated
            rejoin.require_safe_start()
        else:
            rejoin.require_disks(error)
        if too_old:
            raise BrokerDown(f"{too_old}. {error}", code=KAFKA_TOO_OLD, parts=[error]) from error
        raise


def _runs_already(roll: Roll, restart: BrokerRestart) -> bool:
    """Return whether the broker was started while its tasks ran, other than by a reboot."""
    return runs_again(roll, restart.broker) and not restart.observer.process.was_rebooted()


def _started_by_others(roll: Roll, restart: BrokerRestart) -> ReasonToEnd | None:
    if not roll.tasks.post_stop or not restart.is_older_than_start():
        return None
    text = f"{restart.broker} was started outside this run while its post-stop tasks or "
    text += "commands were running"
    if all(isinstance(task, CommandOnHost) for task in roll.tasks.post_stop):
        host = restart.host
        running = host.find_process().version
        installed = host.installed_version()
        # a package may start the node that it upgrades, but other files may have changed after that
        if "" in (running, installed) or running == installed:
            change = host.last_change_of_start_files()
            if change.problem:
                unknown = f"{text}. Check whether it needs another restart: {change.problem}"
                roll.report.warn(unknown, code="started-by-others")
            if not change.is_newer:
                return None
            text += f": {change.path} changed after this start"
        else:
            text += f": it runs Kafka {running}, and {installed} is installed now"
    return _to_investigate(roll, restart.broker, text, "started-by-others")


def _missing_metrics(roll: Roll, restart: BrokerRestart) -> ReasonToEnd | None:
    if not (reason := restart.status.no_metrics_reason):
        return None
    roll.watch.record_metrics_outage(restart.broker.id, since=restart.deadline.began)
    text = (
        f"{restart.broker} is running and registered again, but its metrics are missing: {reason}. "
        "Start or fix the proxy or agent that serves them"
    )
    return ReasonToEnd(text, "no-metrics", f"its metrics are missing: {reason}")


def _to_investigate(roll: Roll, broker: Broker, reason: str, code: str) -> ReasonToEnd:
    text = f"{reason}. Since then, the broker has come back. Find the cause before you continue"
    if roll.tasks.post_stop:
        text += ": the command below stops it again for its post-stop tasks or commands"
    return ReasonToEnd(text, code, reason.removeprefix(f"{broker} "))


def _report_back(roll: Roll, broker: Broker) -> None:
    record = roll.record(broker)
    text = f"is back, {record.down_s:.0f} s after the stop command"
    if upgrade := roll.describe_upgrade(broker):
        text += f", with {upgrade}"
    RollEvents(roll, broker).say(text)
