"""The systemd unit of a node: its name from the start command, and its state from systemd."""

import re
import shlex
from collections.abc import Mapping
from dataclasses import dataclass

NAME = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_.:@-]*\Z")
SERVICE = ".service"
OTHER_TYPES = (".target", ".socket", ".timer", ".path", ".slice", ".scope", ".mount", ".device")
SCRIPTS = re.compile(r"/etc/(?:rc\.d/)?init\.d/([^/]+)\Z")
# Options of systemctl for other units (of another host, container, root directory or user), and
# --now, which changes the meaning of the verb.
ELSEWHERE = re.compile(r"-[a-zA-Z]*[HM]|--(?:host|machine|root|image|user|global|now)\b")
CONTAINERS = ("docker", "podman", "nerdctl", "lxc", "machinectl")
# Supervisor kills the process 10 s after SIGTERM, unless it is configured otherwise.
SUPERVISOR_STOP = re.compile(r"(?:^|[\s/])supervisorctl\s(?:.*\s)?stop\b")
OTHER_SERVICE_START = re.compile(r"(?:[\w./-]*/)?(?:supervisorctl|snap) (?:re)?start [\w.:-]+")
RUNNERS = (*CONTAINERS, "sudo", "su", "runuser", "ssh")
DAEMONS = ("systemctl", "supervisorctl", "monit")  # they have a daemon start the process
ENDED = ("inactive", "failed")
WAITS_TO_RESTART = ("auto-restart", "auto-restart-queued")
# Values of `Result=` in systemctl(1): how a run of a unit ended. A JVM that SIGTERM stopped has
# `exit-code`, unless the unit counts 143 as a success.
KILLED_BY = {
    "timeout": "killed by systemd: shutdown exceeded the unit's TimeoutStopSec",
    "signal": "killed by a signal",
    "core-dump": "its JVM crashed",
    "oom-kill": "killed by the kernel: the host ran out of memory",
    "watchdog": "killed by the systemd watchdog",
}
# the same for a run that got no stop command
ENDED_BY = {
    **KILLED_BY,
    "timeout": "killed by systemd: startup exceeded the unit's TimeoutStartSec",
}
# exit codes of systemd itself, before the program of the unit runs: systemd.exec(5)
NOT_RUN = {
    200: "its working directory is missing",
    203: "its executable is missing or cannot be run",
    216: "its group does not exist",
    217: "its user does not exist",
}
SECONDS = {"d": 86400.0, "h": 3600.0, "min": 60.0, "s": 1.0, "ms": 1e-3}


@dataclass(frozen=True)
class Unit:
    """A unit that systemd has loaded, from `systemctl show`."""

    name: str
    active: str = ""
    """Its ActiveState."""
    sub: str = ""
    """Its SubState."""
    main_pid: int = 0
    """0 if it has no main process."""
    invocation: str = ""
    """systemd's ID for its current or last run."""
    control_group: str = ""
    started_s: float = 0.0
    """When its last main process started, by the host's monotonic clock; 0 if none has started
    since the boot."""
    restarts: int | None = None
    """How often systemd has restarted it by itself."""
    result: str = ""
    """systemd's term for how the last run ended: `timeout` if systemd killed the unit because its
    stop took too long."""
    exit_status: int | None = None
    """The exit code of its main process."""
    program: str = ""
    """The program in its ExecStart."""
    stop_timeout_s: float | None = None
    """After how long systemd kills the unit when it is stopping; None if never or not known."""

    def __str__(self) -> str:
        return f"unit {self.name} ({self.active}/{self.sub})"

    @property
    def has_ended(self) -> bool:
        """Whether no process of it runs, according to systemd."""
        return self.active in ENDED or self.waits_to_restart

    @property
    def waits_to_restart(self) -> bool:
        return self.sub in WAITS_TO_RESTART

    @property
    def end(self) -> str:
        """What ended its last run, if it got no stop command."""
        if self.result in ENDED_BY:
            return ENDED_BY[self.result]
        if self.exit_status is None:
            return f"it exited ({self.result or 'reason unknown'})"
        text = f"it exited with code {self.exit_status}"
        if self.exit_status in NOT_RUN:
            text += f": {NOT_RUN[self.exit_status]}"
        return text

    @property
    def is_stopping(self) -> bool:
        return self.active == "deactivating"

    @property
    def is_runner(self) -> bool:
        """Whether its main process only watches the process of Kafka, which runs elsewhere."""
        return self.program.rpartition("/")[2] in RUNNERS

    @property
    def is_script(self) -> bool:
        """Whether systemd made it from an init script. RHEL's `service` runs the script without
        systemd, in the session of the user who ran the command."""
        return SCRIPTS.match(self.program) is not None

    def holds(self, control_group: str) -> bool:
        """Return whether a process in this control group is one of its processes."""
        # in control groups, systemd puts a _ before names such as io.acme.kafka.service
        if self.control_group and f"{control_group}/".startswith(f"{self.control_group}/"):
            return True
        return self.name in control_group.split("/")


def unit_name(command: str) -> str:
    """Return the unit that a command starts, or nothing if that is not clear."""
    name, verb = unit_and_verb(command)
    return name if verb in ("start", "restart") else ""


def starts_service(command: str) -> bool:
    """Return whether a command does nothing but have a service manager start one service."""
    command = command.removeprefix("sudo ")
    return bool(unit_name(command) or OTHER_SERVICE_START.fullmatch(command))


def unit_and_verb(command: str) -> tuple[str, str]:
    """Return the unit that a command is for, and the verb, or nothing if that is not clear."""
    try:
        words = shlex.split(command)
    except ValueError:
        return "", ""
    if len(words) < 2:
        return "", ""
    program = words[0].rpartition("/")[2]
    name = verb = ""
    if program == "systemctl":
        plain = [word for word in words[1:] if not word.startswith("-")]
        if len(plain) == 2 and not any(map(ELSEWHERE.match, words)):
            verb, name = plain
    elif (script := SCRIPTS.match(words[0])) and len(words) == 2:
        name = script[1]
        verb = words[1]
    elif program in ("service", "rc-service", "invoke-rc.d") and len(words) == 3:
        name, verb = words[1:]
    if not (NAME.match(name) and NAME.match(verb)) or name.endswith(OTHER_TYPES):
        return "", ""
    return name.removesuffix(SERVICE), verb


def parse_unit(properties: Mapping[str, str]) -> Unit | None:
    if properties.get("LoadState") != "loaded":
        return None
    path = re.search(r"path=(\S+)", properties.get("ExecStart", ""))
    return Unit(
        name=properties.get("Id", ""),
        active=properties.get("ActiveState", ""),
        sub=properties.get("SubState", ""),
        main_pid=parse_number(properties.get("MainPID")) or 0,
        invocation=properties.get("InvocationID", ""),
        control_group=properties.get("ControlGroup", "").rstrip("/"),
        started_s=(parse_number(properties.get("ExecMainStartTimestampMonotonic")) or 0) / 1e6,
        restarts=parse_number(properties.get("NRestarts")),
        result=properties.get("Result", ""),
        exit_status=parse_number(properties.get("ExecMainStatus")),
        program=path[1] if path else "",
        stop_timeout_s=seconds(properties.get("TimeoutStopUSec", "")),
    )


def kill_timeout_s(stop_command: str) -> float | None:
    """Return after how long (s) Supervisor kills the process, None for other commands."""
    return 10.0 if SUPERVISOR_STOP.search(stop_command) else None


def starts_at_boot(properties: Mapping[str, str]) -> bool:
    """Return whether a unit starts at boot, as far as systemd shows: it is enabled, or another unit
    starts it, such as a timer, or the target of an init script's links."""
    starters = map(properties.get, ("WantedBy", "RequiredBy", "UpheldBy", "TriggeredBy"))
    state = properties.get("UnitFileState")
    if state == "enabled":
        return True
    return state != "enabled-runtime" and any(starters)


def is_outdated(properties: Mapping[str, str]) -> bool:
    """Return whether systemd would start a unit without the last changes of its files. A changed
    init script is run as it is."""
    unit = parse_unit(properties)
    if unit is None or unit.is_script:
        return False
    return properties.get("NeedDaemonReload") == "yes"


def seconds(span: str) -> float | None:
    """Return a time span of systemd (`1min 30s`) in s; None if it is unlimited, or takes weeks."""
    parts = re.findall(r"([\d.]+)([a-z]+)", span)
    if not parts or any(unit not in SECONDS for _, unit in parts):
        return None
    return sum(float(number) * SECONDS[unit] for number, unit in parts)


def parse_number(text: str | None) -> int | None:
    return int(text) if text and text.isdecimal() else None
