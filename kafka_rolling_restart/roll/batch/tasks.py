"""Run the tasks of the user for the brokers of a batch."""

import os
from collections.abc import Callable, Mapping, Sequence
from copy import copy
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

from kafka_rolling_restart.errors import EndedEarly, Interrupted, SshError
from kafka_rolling_restart.hosts.host import AFTER_START, BEFORE_STOP, REBOOT
from kafka_rolling_restart.hosts.host_factory import for_node
from kafka_rolling_restart.hosts.sudo import without_warnings
from kafka_rolling_restart.model.broker import Broker, names
from kafka_rolling_restart.model.progress import Step
from kafka_rolling_restart.parallel import CallTimedOut
from kafka_rolling_restart.roll.batch.task_limit import run_in_time
from kafka_rolling_restart.roll.each_broker import raise_all
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.verify.rejoin import RejoinCheck
from kafka_rolling_restart.task import Tasks
from kafka_rolling_restart.text import describe, masked

# Time limits for a command on a host, if there is no --task-timeout.
NO_LIMIT_S = 7 * 86_400.0
BOOT_S = 1800.0  # a large server may check its disks at boot
FIND_PROCESS_TIMEOUT_S = 2.0
KAFKA_TOO_OLD = "kafka-too-old"
MAX_LINES = 20  # of a command's output that are shown
REMINDER_S = 300.0  # between two messages about a task that is still running
REMINDER_IF_DOWN_S = 60.0  # the same, while the broker is down
REFUSED_AT_BOOT_S = 30.0  # pam_nologin or SSSD may refuse logins for some seconds after a boot
TASKS_SLOW = "post-stop-tasks-slow"
MOMENTS = {BEFORE_STOP: "before a node is stopped", AFTER_START: "once a node is back and in sync"}
# How the message about a failed task describes the broker. The reason follows.
IF_FAILED = {
    Step.PRE_STOP: "was not stopped:",
    Step.POST_STOP: "was restarted, but its post-stop tasks or commands did not complete:",
    Step.POST_START: "was restarted and is back, but",
}


@dataclass(frozen=True)
class CommandOnHost:
    """A task that runs a shell command on the node's host."""

    option: str  # the option that the command was given with, such as --before-stop
    command: str


class CommandFailed(Exception):
    """A command on a host failed. The message says how it ended."""


def add_host_commands(tasks: Tasks, commands: Mapping[str, str]) -> Tasks:
    """Return tasks with each of these commands added after the tasks of its step. The keys of
    ``commands`` are their options."""
    for option, command in commands.items():
        task = CommandOnHost(option, command)
        if option == BEFORE_STOP:
            tasks = replace(tasks, pre_stop=(*tasks.pre_stop, task))
        elif option == AFTER_START:
            tasks = replace(tasks, post_start=(*tasks.post_start, task))
        else:
            tasks = replace(tasks, post_stop=(*tasks.post_stop, task))
        moment = MOMENTS.get(option, "while a node is stopped")
        source = f"{moment}, `{command}` runs on its host"
        tasks = replace(tasks, sources=(*tasks.sources, source))
    return tasks


def run_pre_stop_tasks(roll: Roll, batch: Sequence[Broker]) -> None:
    """Run the pre-stop tasks, once for each broker. Raises `EndedEarly`."""
    if not roll.tasks.pre_stop:
        return
    for broker in batch:
        if roll.record(broker).had_tasks:  # it was postponed after its tasks
            continue
        roll.enter(Step.PRE_STOP, broker)
        try:
            _run_tasks(roll, Step.PRE_STOP, roll.tasks.pre_stop, broker)
        except EndedEarly as error:
            ready = [other for other in roll.pending if roll.record(other).had_tasks]
            others = [other for other in ready if other != broker]
            if not others:
                raise
            text = (
                f"{error}. Also not stopped, though their pre-stop tasks or commands have run: "
                f"{names(others)}"
            )
            raise EndedEarly(text, code=error.code) from error
        roll.watch.invalidate_health()


def run_post_start_tasks(roll: Roll, batch: Sequence[Broker]) -> None:
    """Run the post-start tasks for brokers that are back, after the cluster is healthy again (step
    5.6 of the runbook). If one fails, the others still get theirs."""
    errors: dict[Broker, Exception] = {}
    for broker in batch:
        if not roll.tasks.post_start or broker not in roll.done:
            continue
        roll.enter(Step.POST_START, broker)
        began = roll.clock.now()
        try:
            _run_tasks(roll, Step.POST_START, roll.tasks.post_start, broker)
            roll.update_record(broker, complete=True)
        except EndedEarly as error:
            errors[broker] = error
            if len(batch) > 1:  # the tasks of the others may take long
                roll.report.warn(str(error), roll.label(broker), code=error.code)
        roll.new_processes.post_start_times[broker.id] = (began, roll.clock.now())
        roll.watch.invalidate_health()
    raise_all(errors, roll.restarting)


def run_post_stop_tasks(roll: Roll, broker: Broker, rejoin: RejoinCheck) -> str:
    """Run the post-stop tasks. Return a failure as text, because the broker must start first.

    Raises `BrokerDown` if its start would lose data. That is checked before --reboot, because the
    host may start the broker at boot.
    """
    roll.enter_for(Step.POST_STOP, broker)
    tasks = [task for task in roll.tasks.post_stop if not _is_reboot(task)]
    reboots = [task for task in roll.tasks.post_stop if _is_reboot(task)]
    failure = ""
    if tasks:
        failure = _try_post_stop_tasks(roll, tasks, broker)
        roll.clock.sleep(0.0)  # ends here if a second signal has ended the run
        rejoin.require_safe_start()
    if failure or not reboots:
        return failure
    rejoin.note_mounts()
    failure = _try_post_stop_tasks(roll, reboots, broker)
    if not failure:
        rejoin.wait_for_disks()
    return failure


def _try_post_stop_tasks(roll: Roll, tasks: Sequence[Any], broker: Broker) -> str:
    try:
        _run_tasks(roll, Step.POST_STOP, tasks, broker)
    except EndedEarly as error:
        text = f"{roll.record(broker).problem}; the run aborts after this broker"
        roll.report.warn(text, roll.label(broker), code="task-failed")
        return str(error)
    return ""


def _is_reboot(task: object) -> bool:
    return isinstance(task, CommandOnHost) and task.option == REBOOT


def warn_if_kafka_too_old(roll: Roll, broker: Broker) -> str:
    """Warn before the start if tasks have installed a Kafka that is too old to start. Return the
    warning, or an empty string."""
    before = roll.record(broker).old_version
    if not roll.is_finalised or not before:
        return ""
    now = roll.hosts[broker.id].installed_version()
    if not now or _release(now) >= _release(before):
        return ""
    text = (
        f"Kafka {now} has replaced Kafka {before} on {broker.host}. It will exit on startup "
        "because it cannot read the cluster's metadata: the last upgrade was finalized. Reinstall "
        f"Kafka {before} on this host"
    )
    roll.report.warn(text, roll.label(broker), code=KAFKA_TOO_OLD)
    return text


def _release(version: str) -> list[int]:
    """Return the part of a version that decides about the metadata: 4.1 of 4.1.2."""
    return [int(part) for part in version.split(".")[:2]]


def _run_tasks(roll: Roll, step: Step, tasks: Sequence[Any], broker: Broker) -> None:
    roll.update_record(broker, had_tasks=True)
    our_pid = os.getpid()
    until = ""
    every = REMINDER_S
    report = roll.report.say
    if step is Step.POST_STOP:
        until = "; the broker stays down until this step finishes"
        every = REMINDER_IF_DOWN_S
        report = partial(roll.report.warn, code=TASKS_SLOW)
    run: Callable[[Roll, Step, Broker, Any], None]
    for task in tasks:
        if isinstance(task, CommandOnHost):
            name = f"`{for_node(task.command, broker)}`"
            run = _run_on_host
        else:
            name = f"the {step.value.removesuffix('s')} {type(task).__name__}"
            run = _run
        roll.report.say(f"running {name}{until}", roll.label(broker))

        def remind(seconds: float, name: str = name, task: Any = task) -> None:
            # this runs on another thread, so it must not change the progress
            if _is_reboot(task) and (text := _describe_refused_login(roll, broker)):
                roll.report.warn(text, roll.label(broker), code=TASKS_SLOW, is_urgent=True)
            else:
                report(f"{name} has been running for {seconds:.0f} s{until}", roll.label(broker))

        try:
            if step is Step.POST_STOP and task is not tasks[0]:
                _require_down(roll, broker)
            with roll.clock.repeating(every, remind):
                run(roll, step, broker, task)
        except Interrupted:
            raise
        except BaseException as error:  # also SystemExit: a task must not end this run
            reason = str(error) if isinstance(error, CommandFailed) else describe(error)
            failure = f"{name} failed on {broker.host}: {reason.rstrip('.: ')}"
            roll.update_record(broker, problem=failure)
            raise EndedEarly(f"{broker} {IF_FAILED[step]} {failure}", code="task-failed") from error
        finally:
            if os.getpid() != our_pid:  # a fork of the task must not restart brokers
                os._exit(os.EX_SOFTWARE)
            roll.signals.reinstall_handlers()


def _describe_refused_login(roll: Roll, broker: Broker) -> str:
    """Describe a refusal that holds up the start after a reboot, or return ""."""
    refusal = roll.hosts[broker.id].login_refusal
    if refusal is None or roll.clock.now() - refusal.since < REFUSED_AT_BOOT_S:
        return ""
    state = "its host is up, but refuses the login"
    if refusal.is_by_jump_host:
        state = "a jump host refuses the login"
    return (
        f"{state}: {refusal.reason}. Unless its host has started it, the broker stays down until "
        "the login works. The run keeps trying, and continues once the credentials are renewed"
    )


def runs_again(roll: Roll, broker: Broker) -> bool:
    """Return whether a process that began after the stop of a broker is there. Takes at most 2 s,
    as the broker is down. Never raises."""
    find = partial(
        roll.clock.call_in_thread, roll.hosts[broker.id].find_process, FIND_PROCESS_TIMEOUT_S
    )
    try:
        jvm = find().jvm
    except CallTimedOut:
        return False
    stopped_at = roll.record(broker).stopped_at
    if not jvm or not stopped_at:
        return False
    return jvm.uptime_ms / 1000 < roll.clock.now() - stopped_at


def _require_down(roll: Roll, broker: Broker) -> None:
    """Raise `CommandFailed` if a broker runs before its last post-stop task has begun."""
    if runs_again(roll, broker):
        raise CommandFailed(
            "the broker is running again, so this was skipped. If the previous step reboots the "
            "host, run it last"
        )


def _run_on_host(roll: Roll, step: Step, broker: Broker, task: CommandOnHost) -> None:
    """Run a command on a node's host, and show what it prints. Raises `CommandFailed`."""
    timeout = roll.settings.task_timeout if step is Step.POST_STOP else None
    limit = timeout or (BOOT_S if task.option == REBOOT else NO_LIMIT_S)
    try:
        result = roll.hosts[broker.id].run_while_stopped(task.option, limit)
    except SshError as error:
        raise CommandFailed(str(error)) from error
    result = replace(result, answer=without_warnings(result.answer))
    for line in masked(result.answer).splitlines()[-MAX_LINES:]:
        roll.report.say(line, roll.label(broker))
    if result.status:
        raise CommandFailed(str(result).removeprefix(f"`{result.command}` "))


def _run(roll: Roll, step: Step, broker: Broker, task: Any) -> None:
    """Run a task. --task-timeout is only for post-stop tasks, when the broker is down."""
    # each broker of a batch has its own thread, and many tasks store the host in an attribute
    instance = task if len(roll.progress.brokers) == 1 else copy(task)
    with roll.report.handing_over():
        if step is Step.POST_STOP and roll.settings.task_timeout is not None:
            run_in_time(partial(instance.run, broker.host), roll.settings.task_timeout)
        else:
            instance.run(broker.host)
