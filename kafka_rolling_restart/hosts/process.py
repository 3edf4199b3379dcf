"""Decide which process of a host is the node's, from the host's responses. Pure functions.

The node's process is that of the unit that the start command names. If the unit does not run the
node, it is the only JVM whose command line looks like a node's; if there are several, none is
chosen. A process is ignored if its properties file shows that it is another node."""

from collections.abc import Sequence
from dataclasses import dataclass, replace

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.facts import DEFAULT_PATTERN, ENDING, HostFacts, Process, facts
from kafka_rolling_restart.hosts.unit import Unit
from kafka_rolling_restart.model.broker import SHOWN, Broker, Jvm
from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Membership, Presence

USE_PATTERN = "Set --process-pattern to match only this node's process"
HIDDEN = "the host hides other users' processes (hidepid)"
USE_METRICS = (
    "Log in as a user who can see them, or use metrics that identify the process (--metrics)"
)
JAVA = ("java", "jsvc")  # outside its container, the same pid may be another program
# The uptime in metrics and the age on the host may differ by this: large metrics are slow to read.
AGE_TOLERANCE_S = 30.0
GONE = Membership(Presence.ABSENT, description="its old process has exited")
THERE = Membership(Presence.PRESENT, description="its old process is still running")


@dataclass(frozen=True)
class ProcessQuery:
    """What identifies the node's process."""

    unit: str = ""
    """The unit of the start command. It is ignored if there is a ``pattern``."""
    pattern: str = ""
    """An extended regular expression for the command line; empty for the default."""
    node_id: int | None = None
    """Compared with the properties files, to tell several nodes on one host apart."""
    is_broker: bool | None = None
    """Compared in the same way. None, here and in ``node_id``, matches any node."""

    @property
    def regex(self) -> str:
        return self.pattern or DEFAULT_PATTERN

    def excludes(self, process: Process) -> bool:
        """Return whether the properties file of a process shows that it is another node."""
        settings = process.settings
        if _differ(self.node_id, settings.node_id):
            return True
        return _differ(self.is_broker, settings.is_broker)


def _differ(expected: int | None, actual: int | None) -> bool:
    """Return whether both values are known, and are not the same."""
    return expected is not None and actual is not None and expected != actual


def choose(output: str, query: ProcessQuery) -> HostProcess:
    """Return whether and where the node's process runs, from the response to `search`."""
    host = facts(output)
    if host is None:
        return _unknown(f"its process could not be checked: {_incomplete_reason(output)}")
    if host.pattern_is_wrong:
        text = f"grep on the host rejected the pattern `{query.regex}`"
        return _blind(f"{text}. Check --process-pattern")
    living = [process for process in host.processes if process.lives]
    if host.unit is None or query.pattern:
        result = _by_pattern(host, living, query)
    else:
        result = _in_unit(host, host.unit, living, query)
    matching = [process for process in living if process.matches]
    own_pid = result.jvm.pid if result.jvm else None
    others = [process for process in matching if process.pid != own_pid]
    result = replace(
        result,
        machine=(host.boot, host.space),
        lookalikes=tuple(process.pid for process in matching),
        lookalike_units={process.pid: process.service for process in matching},
        neighbour_ids=frozenset(process.settings.node_id for process in others) - {None},
        is_neighbour_stopping=any(process.is_stopping for process in others),
    )
    return _with_unit(result, host)


def _unknown(description: str) -> HostProcess:
    return HostProcess(Presence.UNKNOWN, description=description)


def _blind(description: str) -> HostProcess:
    return HostProcess(Presence.BLIND, description=description)


def check_node(
    output: str,
    result: HostProcess,
    query: ProcessQuery,
    node: Broker,
    jvm: Jvm | None,
    stopped_unit: str = "",
) -> HostProcess:
    """Return ``result``, unless the commands certainly target the wrong process.

    ``jvm`` is the node's own process, if its metrics and its host show it. ``stopped_unit`` is the
    unit of the stop command.
    """
    host = facts(output)
    if host is None:
        return result
    living = [process for process in host.processes if process.lives]
    in_stop_unit = [process for process in living if process.service == f"{stopped_unit}.service"]
    target_pid = result.jvm.pid if result.jvm else None
    target = next((process for process in living if process.pid == target_pid), None)
    if target is None:
        reason = _check_start_unit(host.unit, in_stop_unit, jvm)
    else:
        reason = _check_same_target(target, in_stop_unit, stopped_unit, query)
        if not reason:
            reason = _check_target_is_node(target, living, node, jvm)
    return _misdirected(reason, query) if reason else result


def _check_start_unit(unit: Unit | None, in_stop_unit: Sequence[Process], jvm: Jvm | None) -> str:
    """Return a reason if the node runs in the stop command's unit, and the other unit is idle."""
    if jvm is None or unit is None or not unit.has_ended:
        return ""
    for process in in_stop_unit:
        if process.pid == jvm.pid:
            return (
                f"its start command targets {unit}, which has no processes, but the node runs as "
                f"{process} in {process.service}"
            )
    return ""


def _check_same_target(
    target: Process, in_stop_unit: Sequence[Process], stopped_unit: str, query: ProcessQuery
) -> str:
    """Return a reason if the stop command targets another node than the start command does."""
    stopped_nodes = [process for process in in_stop_unit if process.matches]
    if not stopped_nodes or target in in_stop_unit:
        return ""
    reason = (
        f"its stop command targets {_joined(in_stop_unit)} in {in_stop_unit[0].service}, but its "
        f"start command targets {target}"
    )
    if target.service:
        return f"{reason} in {target.service}"
    # a process in a container is in no service, so only the properties files tell the nodes apart
    if stopped_unit != query.unit and any(query.excludes(process) for process in stopped_nodes):
        return reason
    return ""


def _check_target_is_node(
    target: Process, living: Sequence[Process], node: Broker, jvm: Jvm | None
) -> str:
    """Return a reason if the commands target a node of another cluster that has the same id.

    Without a ``jvm``, the listeners in the properties files identify the node. A file may have
    changed since its process started, so it proves nothing unless another process has the node's
    listener.
    """
    if jvm is not None:
        own = [process for process in living if process.pid == jvm.pid]
        own = [process for process in own if process.parent != target.pid]  # jsvc is the parent
    elif target.settings.listeners:
        own = [process for process in living if process.settings.listens_at(node.host, node.port)]
    else:
        return ""
    if not own or target in own:
        return ""
    return f"its commands target another node, {target}, but its process is {_joined(own)}"


def _misdirected(reason: str, query: ProcessQuery) -> HostProcess:
    if query.is_broker is False:
        options = "--controller-stop-command and --controller-start-command"
    else:
        options = "--stop-command and --start-command"
    text = f"{reason}. Correct {options}"
    return HostProcess(Presence.BLIND, description=text, is_for_another_node=True)


def _with_unit(result: HostProcess, host: HostFacts) -> HostProcess:
    unit = host.unit
    if unit is None:
        # OpenRC gives up on a stop after 5 s, and then keeps the service listed as started
        return replace(result, is_exited=host.openrc_started and result.presence is Presence.ABSENT)
    is_present = result.presence is Presence.PRESENT
    is_absent = result.presence is Presence.ABSENT
    run = None
    # there is no run if systemd has forgotten it, or if the node runs outside an ended unit
    if unit.started_s and (is_absent or not unit.has_ended):
        end = unit.end if unit.has_ended else ""
        age_s = host.age_s(unit.started_s)
        run = UnitRun(
            unit=unit.name,
            invocation=unit.invocation,
            age_s=age_s,
            end=end,
            is_restarted=unit.waits_to_restart,
        )
    return replace(
        result,
        is_stopping=True if is_present and unit.is_stopping else result.is_stopping,
        restarts=unit.restarts,
        result=unit.result,
        has_failed=unit.active == "failed",
        run=run,
        is_exited=is_absent and unit.sub == "exited",
    )


def _in_unit(
    host: HostFacts, unit: Unit, living: Sequence[Process], query: ProcessQuery
) -> HostProcess:
    """Try the main process of the unit, then its other processes, then those outside the unit.

    A process of the unit is taken for the node's, unless it certainly is another node: then the
    commands are for that node.
    """
    inside = [process for process in living if process.pid == unit.main_pid]
    if not inside:
        inside = [process for process in living if unit.holds(process.control_group)]
        inside = [process for process in inside if process.matches] or inside
    if others := [process for process in inside if query.excludes(process)]:
        text = f"its start command targets {unit}, which runs another node"
        return _misdirected(f"{text}, according to its properties file: {_joined(others)}", query)
    if inside:
        return _only_process(host, inside, unit)
    if not host.sees_all and not host.main_name:
        return _trust_systemd(host, unit)
    return _outside_unit(host, unit, living, query)


def _outside_unit(
    host: HostFacts, unit: Unit, living: Sequence[Process], query: ProcessQuery
) -> HostProcess:
    """Search outside the unit, which does not contain Docker's containers and sessions of su."""
    matching = _matching(living, query)
    outside_services = [process for process in matching if not process.service]
    if unit.has_ended:  # a process that is older than the unit's last run does not replace it
        outside_services = [
            process
            for process in outside_services
            if process.ticks / host.ticks_per_s > unit.started_s - 1
        ]
    in_other_services = ", ".join(
        f"{process} in {process.service}" for process in matching if process.service
    )
    if outside_services and unit.has_ended and not unit.is_script:
        return _blind(
            f"its {unit} has no processes, but {_joined(outside_services)} outside the unit looks "
            "like Kafka. If that process was started by hand, stop it and start the unit. "
            "Otherwise, set --process-pattern"
        )
    if outside_services:
        return _only_process(host, outside_services, unit)
    if unit.has_ended:
        text = f"its {unit} has no processes"
        if in_other_services:
            text += f" ({in_other_services})"
        return _absent(host, living, query, text)
    if in_other_services:
        text = f"its {unit} shows no Java process, but there is {in_other_services}"
        return _blind(f"{text}. {USE_PATTERN}")
    if unit.main_pid:
        main = f"pid {unit.main_pid} ({host.main_name or 'not there'})"
        return _unknown(f"its {unit} runs {main}, but no Java process yet")
    return _absent(host, living, query, f"its {unit} has no Java process")


def _by_pattern(host: HostFacts, living: Sequence[Process], query: ProcessQuery) -> HostProcess:
    matching = _matching(living, query)
    inside = [
        process for process in matching if host.unit and host.unit.holds(process.control_group)
    ]
    if matching:
        return _only_process(host, inside or matching, None)
    text = f"matches `{query.pattern}`" if query.pattern else "looks like Kafka"
    return _absent(host, living, query, f"no Java process {text}")


def _matching(living: Sequence[Process], query: ProcessQuery) -> list[Process]:
    return [process for process in living if process.matches and not query.excludes(process)]


def _only_process(host: HostFacts, processes: Sequence[Process], unit: Unit | None) -> HostProcess:
    pids = [process.pid for process in processes]
    # a child is a program that a JVM is about to run, or the JVM of jsvc, which ends before jsvc
    parents = [process for process in processes if process.parent not in pids]
    if len(parents) != 1:
        text = f"multiple processes match: {_joined(parents)}"
        unread = [f"pid {process.pid}" for process in parents if process.settings.node_id is None]
        if unread:
            text += f". Cannot read node.id from the properties file of {', '.join(unread)}"
        return _blind(f"{text}. {USE_PATTERN}")
    process = parents[0]
    text = f"{process} runs"
    if unit is not None and process.pid == unit.main_pid:
        text += f" as {unit.name}, invocation {unit.invocation or 'unknown'}"
    jvm = _jvm_of(host, process)
    return HostProcess(
        Presence.PRESENT,
        jvm,
        text,
        is_stopping=process.is_stopping,
        version=_version(process, jvm),
        has_new_jars=bool(process.version.partition(" ")[0]) and not _version(process, jvm),
        libs=process.libs,
        is_in_container=process.is_in_container,
    )


def _version(process: Process, jvm: Jvm) -> str:
    """Return the version of its Kafka, if the libraries have not changed since its start."""
    version, _, changed_s = process.version.partition(" ")
    if changed_s.isdecimal() and int(changed_s) * 1000 > jvm.start_ms:
        return ""
    return version


def _jvm_of(host: HostFacts, process: Process) -> Jvm:
    age_ms = round(host.age_s(process.ticks / host.ticks_per_s) * 1000)
    return Jvm(host.clock_ms - age_ms, age_ms, process.pid, (host.boot, process.pid, process.ticks))


def _trust_systemd(host: HostFacts, unit: Unit) -> HostProcess:
    """Decide from systemd alone, because /proc hides the processes of other users (hidepid).

    systemd forgets the start of a unit that was stopped: then nothing shows whether this unit ran
    the node.
    """
    if unit.has_ended:
        text = f"its {unit} has no processes, and {HIDDEN}"
        return HostProcess(Presence.ABSENT, description=text) if unit.started_s else _unknown(text)
    if unit.main_pid and unit.invocation and not unit.is_runner:
        age_ms = round(host.age_s(unit.started_s) * 1000)
        jvm = Jvm(host.clock_ms - age_ms, age_ms, unit.main_pid, (host.boot, unit.invocation))
        text = f"pid {unit.main_pid} runs as {unit.name}, invocation {unit.invocation}"
        return HostProcess(
            Presence.PRESENT, jvm, f"{text}; /proc hides it (hidepid)", is_hidden=True
        )
    return _blind(f"{HIDDEN}, and its {unit} does not show Kafka's process either. {USE_METRICS}")


def _absent(
    host: HostFacts, living: Sequence[Process], query: ProcessQuery, description: str
) -> HostProcess:
    """Return ABSENT, unless a process that could not be read may be the node's."""
    if others := [process for process in living if query.excludes(process)]:
        description += f" ({_joined(others)}: another node, according to its properties file)"
    for process in living:
        if process.unknown_reason:  # it may be the node's, unless it is exiting
            text = f"{description}, but pid {process.pid} {process.unknown_reason}"
            return _unknown(text) if process.unknown_reason == ENDING else _blind(text)
    if not host.sees_all:
        return _blind(f"{description}, and {HIDDEN}. {USE_METRICS}")
    if host.unread:
        return _unknown(f"{description}, but pid {host.unread} could not be read")
    return HostProcess(Presence.ABSENT, description=description)


def _joined(processes: Sequence[Process]) -> str:
    return ", ".join(map(str, processes))


def _incomplete_reason(output: str) -> str:
    lines = output.strip().splitlines()
    if not lines:
        return "empty response from the host"
    return f"incomplete response from the host, ending with: {lines[-1][-SHOWN:]}"


def identify(output: str, jvm: Jvm) -> Jvm | None:
    """Return the process that metrics describe, as the host shows it in the response to `process`;
    None if the host shows another one. Raises `SshError` if the response is not clear."""
    host = facts(output)
    if host is None or (host.unread and host.sees_all):
        text = f"its process could not be checked: cannot read `/proc/{jvm.pid}/stat`"
        raise SshError(text, sent=True, code="process-check-failed")
    if host.asked is None or not host.asked.lives or not host.asked.name.startswith(JAVA):
        return None
    shown = _jvm_of(host, host.asked)
    is_as_old = abs(shown.uptime_ms - jvm.uptime_ms) <= AGE_TOLERANCE_S * 1000
    return shown if is_as_old else None


def observe(output: str, jvm: Jvm) -> Membership:
    """Return whether exactly this process is still running, from the response to `process`. If the
    host hides it, return whether the run of its unit continues, from the response to `unit`."""
    host = facts(output)
    if host is None:
        return _not_known(_incomplete_reason(output))
    match jvm.identity:
        case (str() as boot, *_) if boot != host.boot:
            return GONE
        case (str(), int(), int() as ticks):
            if host.unread:
                return _not_known(f"cannot read /proc/{host.unread}/stat")
            process = host.asked
            is_running = process is not None and process.lives and process.ticks == ticks
            return THERE if is_running else GONE
        case (str(), str() as invocation) if host.unit is not None:
            unit = host.unit
            if unit.has_ended or (unit.invocation and unit.invocation != invocation):
                return GONE
            if unit.main_pid:
                return THERE
    return _not_known("systemd shows no main process for its unit")


def _not_known(reason: str) -> Membership:
    return Membership(Presence.UNKNOWN, description=f"its process could not be checked: {reason}")
