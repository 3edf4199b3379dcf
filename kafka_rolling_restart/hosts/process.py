"""Decide which process of a host is the node's, from the host's answers. Pure functions.

It is the process of the unit that the start command names. If the unit does not run the node, it is
the only JVM whose command line looks like a node's; if there are several, none is chosen. A process
does not count if it is another node according to its properties file.
"""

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
# between the uptime in metrics and the age on the host: metrics of many partitions take long
AGE_TOLERANCE_S = 30.0
GONE = Membership(Presence.ABSENT, description="its old process has exited")
THERE = Membership(Presence.PRESENT, description="its old process is still running")


@dataclass(frozen=True)
class ProcessQuery:
    """What identifies the node's process.

    ``pattern`` is an extended regular expression for its command line. If it is set, the ``unit``
    does not count; empty stands for the default. ``node_id`` and ``is_broker`` are compared with
    the properties files, to distinguish several nodes on one host, unless they are None.
    """

    unit: str = ""
    pattern: str = ""
    node_id: int | None = None
    is_broker: bool | None = None

    @property
    def regex(self) -> str:
        return self.pattern or DEFAULT_PATTERN

    def excludes(self, process: Process) -> bool:
        settings = process.settings
        pairs = (self.node_id, settings.node_id), (self.is_broker, settings.is_broker)
        return any(None not in (ours, its) and ours != its for ours, its in pairs)


def choose(output: str, query: ProcessQuery) -> HostProcess:
    """Return whether and where the node's process runs, from the answer to `search`."""
    host = facts(output)
    if host is None:
        return _unknown(f"its process could not be checked: {_why_incomplete(output)}")
    if host.pattern_is_wrong:
        text = f"grep on the host rejected the pattern `{query.regex}`"
        return _blind(f"{text}. Check --process-pattern")
    living = [process for process in host.processes if process.lives]
    if host.unit is None or query.pattern:
        result = _by_pattern(host, living, query)
    else:
        result = _in_unit(host, host.unit, living, query)
    matching = [process for process in living if process.matches]
    others = [process for process in matching if not result.jvm or process.pid != result.jvm.pid]
    result = replace(
        result,
        machine=(host.boot, host.space),
        lookalikes=tuple(process.pid for process in matching),
        neighbour_ids=frozenset(process.settings.node_id for process in others) - {None},
        is_neighbour_stopping=any(process.is_stopping for process in others),
    )
    return _with_unit(result, host)


def _unknown(words: str) -> HostProcess:
    return HostProcess(Presence.UNKNOWN, description=words)


def _blind(words: str) -> HostProcess:
    return HostProcess(Presence.BLIND, description=words)


def check_node(
    output: str,
    result: HostProcess,
    query: ProcessQuery,
    node: Broker,
    jvm: Jvm | None,
    stopped_unit: str = "",
) -> HostProcess:
    """Return ``result``, unless the commands certainly are not for this node, but for a node of
    another cluster with the same id, for a unit that runs nothing, while the ``stopped_unit`` runs
    the node, or for two nodes.

    ``jvm`` is the node's own process, if its metrics and its host show it. Otherwise, the listeners
    in the properties files identify it. A file may have changed since its process started, so it
    proves nothing unless another process has the node's listener.
    """
    host = facts(output)
    if host is None:
        return result
    living = [process for process in host.processes if process.lives]
    pid = result.jvm and result.jvm.pid
    taken = next((process for process in living if process.pid == pid), None)
    of_stop = [process for process in living if process.service == f"{stopped_unit}.service"]
    if taken is None:
        strays = [process for process in of_stop if jvm and process.pid == jvm.pid]
        if strays and host.unit and host.unit.has_ended:
            text = (
                f"its start command targets {host.unit}, which has no processes, "
                "but the node runs as"
            )
            return _misdirected(f"{text} {strays[0]} in {strays[0].service}", query)
        return result
    stopped = [process for process in of_stop if process.matches]
    # a process in a container is in no service, so only the properties files can distinguish
    is_another = stopped_unit != query.unit and any(map(query.excludes, stopped))
    if stopped and taken not in of_stop and (taken.service or is_another):
        text = f"its stop command targets {_joined(of_stop)} in {of_stop[0].service}, but its start"
        where = taken.service and f" in {taken.service}"
        return _misdirected(f"{text} command targets {taken}{where}", query)
    if jvm is not None:  # jsvc has the JVM as its child
        own = [
            process for process in living if process.pid == jvm.pid and process.parent != taken.pid
        ]
    else:
        own = [process for process in living if process.settings.listens_at(node.host, node.port)]
    if not own or taken in own or (jvm is None and not taken.settings.listeners):
        return result
    return _misdirected(
        f"its commands target another node, {taken}, but its process is {_joined(own)}", query
    )


def _misdirected(words: str, query: ProcessQuery) -> HostProcess:
    which = "controller-" if query.is_broker is False else ""
    text = f"{words}. Correct --{which}stop-command and --{which}start-command"
    return HostProcess(Presence.BLIND, description=text, is_for_another_node=True)


def _with_unit(result: HostProcess, host: HostFacts) -> HostProcess:
    unit = host.unit
    if unit is None:
        # OpenRC gives up on a stop after 5 s, and then keeps the service listed as started
        return replace(result, is_exited=host.openrc_started and result.presence is Presence.ABSENT)
    is_present, is_absent = result.presence is Presence.PRESENT, result.presence is Presence.ABSENT
    run = None
    # systemd may have forgotten it, or the node runs elsewhere
    if unit.started_s and (is_absent or not unit.has_ended):
        end = unit.end if unit.has_ended else ""
        age_s = host.age_s(unit.started_s)
        run = UnitRun(unit.name, unit.invocation, age_s, end, unit.waits_to_restart)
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
    loose = [process for process in matching if not process.service]
    if unit.has_ended:  # a process that is older than the unit's last run does not replace it
        loose = [
            process for process in loose if process.ticks / host.ticks_per_s > unit.started_s - 1
        ]
    foreign = ", ".join(
        f"{process} in {process.service}" for process in matching if process.service
    )
    if loose and unit.has_ended and not unit.is_script:
        return _blind(
            f"its {unit} has no processes, but {_joined(loose)} outside the unit looks like Kafka. "
            "If that process was started by hand, stop it and start the unit. Otherwise, set "
            "--process-pattern"
        )
    if loose:
        return _only_process(host, loose, unit)
    if unit.has_ended:
        text = f"its {unit} has no processes" + (f" ({foreign})" if foreign else "")
        return _absent(host, living, query, text)
    if foreign:
        return _blind(f"its {unit} shows no Java process, but there is {foreign}. {USE_PATTERN}")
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
    eldest = [process for process in processes if process.parent not in pids]
    if len(eldest) != 1:
        text = f"multiple processes match: {_joined(eldest)}"
        if unread := [
            f"pid {process.pid}" for process in eldest if process.settings.node_id is None
        ]:
            text += f". Cannot read node.id from the properties file of {', '.join(unread)}"
        return _blind(f"{text}. {USE_PATTERN}")
    process = eldest[0]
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
        libs=process.libs,
    )


def _version(process: Process, jvm: Jvm) -> str:
    """Return the version of its Kafka, if the libraries have not changed since its start."""
    version, _, changed_s = process.version.partition(" ")
    is_older = changed_s.isdecimal() and int(changed_s) * 1000 > jvm.start_ms
    return "" if is_older else version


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
        return HostProcess(Presence.PRESENT, jvm, f"{text}; /proc hides it (hidepid)")
    return _blind(f"{HIDDEN}, and its {unit} does not show Kafka's process either. {USE_METRICS}")


def _absent(
    host: HostFacts, living: Sequence[Process], query: ProcessQuery, words: str
) -> HostProcess:
    """Return that it does not run, unless a process that could not be read may be the node's."""
    if others := [process for process in living if query.excludes(process)]:
        words += f" ({_joined(others)}: another node, according to its properties file)"
    for process in living:
        if process.why_unknown:  # it may be the node's, unless it is exiting
            text = f"{words}, but pid {process.pid} {process.why_unknown}"
            return _unknown(text) if process.why_unknown == ENDING else _blind(text)
    if not host.sees_all:
        return _blind(f"{words}, and {HIDDEN}. {USE_METRICS}")
    if host.unread:
        return _unknown(f"{words}, but pid {host.unread} could not be read")
    return HostProcess(Presence.ABSENT, description=words)


def _joined(processes: Sequence[Process]) -> str:
    return ", ".join(map(str, processes))


def _why_incomplete(output: str) -> str:
    lines = output.strip().splitlines()
    if not lines:
        return "empty response from the host"
    return f"incomplete response from the host, ending with: {lines[-1][-SHOWN:]}"


def identify(output: str, jvm: Jvm) -> Jvm | None:
    """Return the process that metrics describe, as the host shows it in the answer to `process`;
    None if the host shows another one. Raises `SshError` if the answer is not clear."""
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
    """Return whether exactly this process is still running, from the answer to `process`. If the
    host hides it, return whether the run of its unit continues, from the answer to `unit`."""
    host = facts(output)
    if host is None:
        return _not_known(_why_incomplete(output))
    match jvm.identity:
        case (str() as boot, *_) if boot != host.boot:
            return GONE
        case (str(), int(), int() as ticks):
            if host.unread:
                return _not_known(f"cannot read /proc/{host.unread}/stat")
            process = host.asked
            return THERE if process and process.lives and process.ticks == ticks else GONE
        case (str(), str() as invocation) if host.unit is not None:
            unit = host.unit
            if unit.has_ended or (unit.invocation and unit.invocation != invocation):
                return GONE
            if unit.main_pid:
                return THERE
    return _not_known("systemd shows no main process for its unit")


def _not_known(why: str) -> Membership:
    return Membership(Presence.UNKNOWN, description=f"its process could not be checked: {why}")
