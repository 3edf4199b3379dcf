"""The host of a broker: stop and start the broker there, and check its process."""

import secrets
import shlex
import threading
from collections.abc import Hashable, Iterator, Mapping, Sequence
from concurrent.futures import Future
from contextlib import suppress
from dataclasses import replace
from functools import partial
from typing import TYPE_CHECKING
from zlib import crc32

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import FindBlocker, SshError, no_blocker
from kafka_rolling_restart.hosts.base import Change, HostCommand, LastLogErrors, Readiness
from kafka_rolling_restart.hosts.configuration import (
    Configuration,
    cannot_start,
    judge_configuration,
)
from kafka_rolling_restart.hosts.facts import (
    QUESTION_S,
    Questions,
    are_used_by,
    data_dirs,
    ends_with_login,
    judge_changes,
    left_unclean,
    node_settings,
    parse,
    volatile_dirs,
)
from kafka_rolling_restart.hosts.guard import Guard
from kafka_rolling_restart.hosts.log_errors import (
    LOADED,
    RECOVERING,
    LoadedLogs,
    parse_loaded,
    parse_log,
    parse_segments,
)
from kafka_rolling_restart.hosts.privileges import Privileges
from kafka_rolling_restart.hosts.process import ProcessQuery, check_node, choose, identify, observe
from kafka_rolling_restart.hosts.profile import Profile
from kafka_rolling_restart.hosts.unit import (
    ENDED_BY,
    is_outdated,
    kill_timeout_s,
    parse_unit,
    starts_at_boot,
    unit_and_verb,
    unit_name,
)
from kafka_rolling_restart.model.broker import Broker, CommandResult, Jvm
from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.parallel import CallTimedOut
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.text import quoted

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost

CONNECTIONS = 2  # one for the stop command, one for the questions meanwhile and for the start
SEARCH_S = 15.0  # limit for systemctl, and for reading all of /proc
READS_S = 150.0  # limit for Kafka to read its configuration, after other nodes of the host
STOPPED_READS_S = 20.0  # the same while the node is down, and may be waiting for another start
CHANGES_S = 20.0  # limit for reading the times of all files in a folder
START_FILES = "Java", "Kafka", "its properties file"
WORDS_S = 4.0  # limit for the end of a log
REBOOT = "--reboot"
NOT_WANTED = "--no-configuration-check was given"
MAY_CHANGE = "a task or --while-stopped may change it"
# The output of a task goes to a file: a task that writes to a broken connection would be killed.
RUN_DETACHED = (
    "trap '' HUP; f=$(mktemp) || exit; {{ {}; }} > \"$f\" 2>&1; s=$?; trap '' PIPE; "
    'tail -c 60000 "$f"; rm -f "$f"; exit $s'
)
# A stop command relies on a check right before it. If the network, a slow login shell or sudo
# delays the command, it is not run: another broker may be down meanwhile.
STOP_WITHIN_S = 10.0
# It then prints its own name, which no stop command prints.
IF_LATE = 'read up _ < /proc/uptime && [ "${{up%.*}}" -gt {:.0f} ] && echo {} && exit; '
HOST_IS_LOST_S = 1800.0  # without an answer while a command runs there
STILL_RUNS_S = 5.0  # between two checks whether a command is still running
CLEAN_S = 2.0  # limit for questions while the broker is down and waits for its start


class Host:
    """The host of one broker. The preflight finds out whether commands need sudo there, and sudo a
    password. Methods raise `SshError` unless their docstring says otherwise.

    ``process_pattern`` is an extended regular expression for the command line of the broker's
    process; without it, the unit of the start command identifies the process, or Kafka's main class
    does. ``node`` distinguishes it from other nodes on the host if their properties files can be
    read. The preflight checks whether anything below ``paths`` changed since the process started.
    ``log_command`` prints the end of the log; without it, the journal or Kafka's own files do.
    ``while_stopped`` are the commands to run around the stop and the start, by their options.
    """

    def __init__(
        self,
        shell: "SshHost",
        stop_command: str,
        start_command: str,
        password: Secret | None = None,
        process_pattern: str = "",
        node: Broker | None = None,
        log_command: str = "",
        paths: Sequence[str] = (),
        while_stopped: Mapping[str, str] = {},
        has_tasks: bool = False,
        clock: Clock | None = None,
        checks_configuration: bool = True,
    ) -> None:
        self._shell = shell
        self._clock = clock or Clock()
        self._questions = Questions(shell, self._clock)
        self._paths = paths
        self._stop = stop_command
        self.start_command = start_command
        self._while_stopped = while_stopped
        self._query = ProcessQuery(
            unit_name(start_command),
            process_pattern,
            node_id=None if node is None else node.id,
            is_broker=None if node is None else node.is_broker,
        )
        self._node = node
        # unique among the nodes of its host, of all clusters; and a key of it for process names
        self._name = f"{node}, port {node.port}" if node else "the node"
        self._key = f"{crc32(self._name.encode()):x}"
        commands, is_controller = (stop_command, start_command), self._query.is_broker is False
        self._rights = Privileges(
            shell, self._questions, commands, self._while_stopped, password, is_controller
        )
        self.profile = Profile(program=start_command.split()[0])  # until the preflight
        self.machine: Hashable | None = None  # see `HostProcess`
        self._last_start: HostCommand | None = None
        # that start the other nodes of its machine
        self.other_start_commands: Sequence[str] = ()
        self._lookalikes: tuple[int, ...] = ()  # see `HostProcess`; counted before each stop
        self._log_command = log_command
        self.guard = Guard(shell)
        # a task may change it, so it is not checked before
        unchecked = MAY_CHANGE if has_tasks else ""
        self._configuration = Configuration(
            unchecked=unchecked if checks_configuration else NOT_WANTED
        )
        self._checks_configuration = checks_configuration
        self._launch: tuple[str, ...] = ()  # see `launch` in configuration.sh
        self._has_tasks = has_tasks

    @property
    def sees_process(self) -> bool:
        return self.profile.sees_process

    # Stopping and starting

    def prepare(self) -> None:
        """Open the connections for the stop and the start, and send the guard, before a broker is
        down: a login may take a minute. One call waits for another."""
        while not self.guard.posting.acquire(blocking=False):
            self._clock.sleep(0.1)
        try:
            self._prepare()
        finally:
            self.guard.posting.release()

    def _prepare(self) -> None:
        works = {"connections": partial(self._shell.keep_open, CONNECTIONS)}
        if not self.profile.unguarded:
            commands = (self._stop, self.start_command, *self.other_start_commands)
            stop, start, *others = map(self._rights.line_of, commands)
            about = (self._name, self._query.regex, start, others)
            works["guard"] = partial(self.guard.post, *about, unit=self._query.unit, stop=stop)
        self._clock.call_in_thread(partial(self._clock.in_parallel, works))

    def arm_guard(self, jvm: Jvm | None, limit: float) -> str:
        """Have the host start the node if this run falls silent, as the node is down or soon will
        be. Return why the host cannot do so, if the preflight has not reported that."""
        self.guard.watch((jvm and jvm.pid) or 0, limit)
        return self.guard.problem

    def stop(self, limit: float, find_blocker: FindBlocker = no_blocker) -> HostCommand:
        """Send the stop command, which may take ``limit`` s. Its end does not show that the broker
        has stopped.

        It is sent over a connection that `prepare` opened, or not at all: a login takes time, and
        the last health check would be too old. ``find_blocker`` is called right before it is sent.
        """
        return self._send("stop", self._stop, limit, may_log_in=False, find_blocker=find_blocker)

    def start(self, limit: float) -> HostCommand:
        self._last_start = self._send("start", self.start_command, limit)
        return self._last_start

    @property
    def may_repeat_start(self) -> bool:
        """Whether a second start command does no harm to a node that runs but cannot be seen."""
        return self.sees_process or not self.start_ends_node

    @property
    def start_ends_node(self) -> bool:
        """Whether the start command ends a node that runs, and starts it again."""
        return "restart" in self.start_command

    def start_command_may_run(self) -> bool:
        """Return whether a start command of this run may be on its way there, or still running."""
        if self._last_start is None:
            return False
        if not self._last_start.ended:
            return True
        try:
            self._last_start.result()
            return False
        except SshError as error:  # its end was not seen
            if not error.sent:
                return False
        try:
            return self._last_start.still_runs()
        except SshError:
            return True

    def run_while_stopped(self, option: str, limit: float) -> CommandResult:
        """Run the command of this option, which may take ``limit`` s. If the connection breaks, its
        end is still awaited: an upgrade must be complete before the start. Raises `SshError` if the
        end was not seen."""
        if option == REBOOT:
            return self._reboot(limit)
        until = self._clock.now() + limit
        command = self._send("task", self._while_stopped[option], limit)
        self._clock.wait([command.run])
        try:
            return command.result()
        except SshError as error:
            if not error.sent:
                raise
            advice = "check whether the command is still running on the host"
            heard_at = self._clock.now()
            while self._clock.now() < min(until, heard_at + HOST_IS_LOST_S):
                with suppress(SshError):
                    if not command.still_runs():
                        advice = (
                            "the command has since exited: check the host to see whether it "
                            "succeeded"
                        )
                        break
                    heard_at = self._clock.now()
                self._clock.sleep(STILL_RUNS_S)
            raise SshError(f"{error}; {advice}", sent=True, code=error.code) from error

    def _reboot(self, limit: float) -> CommandResult:
        """Restart the host, and wait until it has booted. Raises `SshError`."""
        began, before = self._clock.now(), self._boot()
        line = self._while_stopped[REBOOT]
        command = self._send("task", line, QUESTION_S)
        while True:
            self._clock.sleep(STILL_RUNS_S)
            seconds = self._clock.now() - began
            with suppress(SshError):  # it is on its way
                if self._boot() != before:
                    self.prepare()
                    return CommandResult(line, 0, f"the host rebooted in {seconds:.0f} s", seconds)
            try:
                if command.ended and (refused := command.result()).status:
                    return refused
            except SshError as error:
                if not error.sent:
                    raise
            if seconds > limit:
                text = f"the host has not rebooted {seconds:.0f} s after `{line}`"
                raise SshError(text, sent=True, code="task-failed")

    def _boot(self) -> str:
        if boot := dict(parse(self._questions.ask(QUESTION_S, "process", 1))).get("boot", ""):
            return boot
        raise SshError("cannot read the host's boot ID", code="process-check-failed")

    def _send(
        self,
        verb: str,
        command: str,
        limit: float,
        may_log_in: bool = True,
        find_blocker: FindBlocker = no_blocker,
    ) -> HostCommand:
        # `_still_runs` finds its process on the host by this name
        name = f"kafka-rolling-restart-{verb}-{self._key}-{secrets.token_hex(8)}"
        shown = self._rights.privileged(command)
        # the name first: an old kernel shows only the beginning of a command line
        run_it = RUN_DETACHED if verb == "task" else "{}; exit $?"
        in_time = ""
        if verb == "stop" and self._questions.uptime is not None:
            uptime, asked_at = self._questions.uptime
            in_time = self._rights.rehearsal(command)
            in_time += IF_LATE.format(uptime + self._clock.now() - asked_at + STOP_WITHIN_S, name)
        run_it = f": {name}; {in_time}{run_it.format(self._rights.line_of(command))}"
        line = shlex.join(["sh", "-c", run_it])
        secret = self._rights.password_for(command)
        is_sent = threading.Event()

        def last_blocker() -> str:
            if not (why := find_blocker()):
                is_sent.set()
            return why

        def still_runs() -> bool:
            # before its login, it is still to be sent
            return not is_sent.is_set() or self._still_runs(name)

        send = partial(
            self._shell.run,
            line,
            limit,
            secret=secret,
            shown=shown,
            may_log_in=may_log_in,
            find_blocker=last_blocker,
        )

        def run() -> CommandResult:
            result = send()
            if result.answer == name:
                text = (
                    f"`{shown}` was not run, because it reached the host more than "
                    f"{STOP_WITHIN_S:.0f} s late (slow network, login or sudo)"
                )
                raise SshError(text, code="stop-not-sent")
            return result

        if verb == "start":
            return HostCommand(self._clock.in_background(run), still_runs)
        try:  # without a thread of its own, a stop that hangs would hold up the start
            return HostCommand(self._clock.start_thread(run), still_runs)
        except RuntimeError as error:
            unsent: Future[CommandResult] = Future()
            reason = SshError(f"`{shown}` was not sent: {error}", code="no-more-threads")
            unsent.set_exception(reason)
            return HostCommand(unsent, still_runs)

    def _still_runs(self, name: str) -> bool:
        status = dict(parse(self._questions.ask(QUESTION_S, "command_runs", name))).get("found")
        if status not in ("0", "1"):
            raise SshError(
                "could not check whether the command is still running: the host's processes "
                "could not be read from /proc",
                sent=True,
                code="process-check-failed",
            )
        return status == "0"

    def close(self) -> None:
        self.guard.close()
        self._shell.close()

    @property
    def start_by_hand(self) -> str:
        """The command that starts the broker by hand; there, sudo can ask for the password."""
        if self._rights.password_for(self.start_command) is None:
            return f"{self._shell.typed()} {quoted(self._rights.privileged(self.start_command))}"
        line = shlex.join(["sudo", *self._rights.argv(self.start_command)])
        if not unit_and_verb(self.start_command)[0]:
            line += "; sleep 1"  # a daemon that has just begun would end with the terminal
        return f"{self._shell.typed(terminal=True)} {quoted(line)}"

    @property
    def status_by_hand(self) -> str:
        """The command that shows by hand whether a start works."""
        look = self._log_command or "pgrep -af kafka.Kafka"
        for command in (self.start_command, self._stop):  # the latter has worked: its unit is right
            unit, verb = unit_and_verb(command)
            if unit and not self._log_command:
                look = " ".join("status" if word == verb else word for word in command.split())
        return f"{self._shell.typed()} {quoted(look)}"

    # Observing

    def find_process(self) -> HostProcess:
        """Find the node's process without any metrics. Never raises."""
        return self._search(self.profile.owner)[0]

    def _search(self, owner: str = "") -> tuple[HostProcess, str]:
        try:
            which = (self._query.unit, self._query.regex, *filter(None, [owner]))
            output = self._questions.ask(SEARCH_S, "search", *which)
        except SshError as error:
            return HostProcess(Presence.UNKNOWN, description=str(error)), ""
        process = choose(output, self._query)
        self.machine = process.machine or self.machine
        return process, output

    def read_configuration(self, jvm: Jvm | None) -> Configuration:
        """Have Kafka read the node's configuration as the next start would. Return the last result
        if nothing has changed since. Never raises."""
        return self._read_configuration(jvm, self.profile.program)

    def _read_configuration(self, jvm: Jvm | None, program: str) -> Configuration:
        if jvm is None or not self._checks_configuration:
            return self._configuration
        with suppress(SshError):
            pairs = parse(self._questions.ask(QUESTION_S, "launch", jvm.pid))
            self._launch = tuple(value for key, value in pairs if key == "launch")
            if not self._has_tasks:
                about = (jvm.pid, self._configuration.mark, program, self._query.unit)
                output = self._questions.ask(READS_S, "configuration", *about)
                self._configuration = judge_configuration(output, self._configuration)
        return self._configuration

    def why_configuration_cannot_start(self) -> str:
        """Return why Kafka rejects the configuration of the node, which is down, if it does. Never
        raises."""
        if not self._launch:
            return ""
        about = (self.profile.program, self._query.unit, *self._launch)
        try:
            output = self._questions.ask_briefly(STOPPED_READS_S, "stopped_configuration", *about)
        except (SshError, CallTimedOut):
            return ""
        return judge_configuration(output, Configuration()).broken

    def installed_version(self) -> str:
        """Return the version of Kafka in the folder that the node's process used, or nothing. Never
        raises, and takes at most 2 s."""
        try:
            which = (self.profile.owner, self.profile.libs)
            output = self._questions.ask_briefly(CLEAN_S, "installed", *which)
            return dict(parse(output)).get("version", "")
        except Exception:  # it is only for a warning, and the broker waits for its start
            return ""

    def find_outdated_unit(self) -> str:
        """Return the problem if the unit has changed, and systemd was not told. Never raises, and
        takes at most 2 s."""
        unit, _ = unit_and_verb(self.start_command)
        try:
            output = self._questions.ask_briefly(CLEAN_S, "unit", unit) if unit else ""
        except Exception:  # the broker waits for its start
            return ""
        return "".join(problem.text for problem in self._find_outdated(unit, dict(parse(output))))

    def last_change_of_start_files(self) -> Change:
        """Return the newest change of the files that the node's process read when it started: Java,
        Kafka's libraries, and its properties file. Never raises."""
        process = self.find_process()
        if process.jvm is None:
            return Change(problem=process.description)
        try:
            output = self._questions.ask(CHANGES_S, "start_files", process.jvm.pid)
        except SshError as error:
            return Change(problem=str(error))
        return judge_changes(output, START_FILES, process.jvm.uptime_ms / 1000)

    def count_lookalikes(self) -> None:
        """Count the processes that look like a node again, if there were several. Never raises."""
        if len(self._lookalikes) > 1:
            self._lookalikes = self._search()[0].lookalikes or self._lookalikes

    @property
    def has_lookalikes(self) -> bool:
        """Whether other processes looked like a node at the last count."""
        return len(self._lookalikes) > self.sees_process

    def has_fewer_lookalikes(self) -> bool:
        """Return whether fewer processes look like a node than at the last count, though that of
        this node may be missing. Never raises."""
        if not self.has_lookalikes:
            return False
        process, _ = self._search()
        is_missing = self.sees_process and process.presence is Presence.ABSENT
        count = len(process.lookalikes) + is_missing
        return process.machine is not None and count < len(self._lookalikes)

    def identify_process(self, jvm: Jvm) -> Jvm | None:
        """Return the process that metrics describe, as its host shows it; None if no process with
        this pid has about the same age."""
        if jvm.pid in (None, 1):  # 1: a container's JVM; on its host, this is init
            return None
        if host_jvm := identify(self._questions.ask(QUESTION_S, "process", jvm.pid), jvm):
            return host_jvm
        # a process is older than its JVM if a script waited before it became Java
        host_jvm = self.find_process().jvm
        is_same = host_jvm and host_jvm.pid == jvm.pid and host_jvm.uptime_ms > jvm.uptime_ms
        return host_jvm if is_same else None

    def observe_process(self, jvm: Jvm) -> Membership:
        """Return whether exactly this process is still running, by its identity, not by its age.
        Never raises."""
        is_by_unit = isinstance(jvm.identity, tuple) and len(jvm.identity) == 2
        about = ("unit", self._query.unit) if is_by_unit else ("process", jvm.pid)
        try:
            return observe(self._questions.ask(QUESTION_S, *about), jvm)
        except SshError as error:
            return Membership(Presence.UNKNOWN, description=str(error))

    def unclean_log_dirs(self) -> Sequence[str] | None:
        """Return the log directories in which the broker, which is down, left no mark of a clean
        stop. None if that is not known: few users but root may read them. Takes at most 2 s. Never
        raises."""
        if not self.profile.log_dirs or not self._shell.has_spare:
            return None
        try:
            which = (self.profile.owner, *self.profile.log_dirs)
            output = self._questions.ask_briefly(CLEAN_S, "log_dirs", *which)
            return left_unclean(output, self.profile.log_dirs)
        except Exception:  # it is only for a warning, and the broker waits for its start
            return None

    def last_log_errors(self, since_s: float, run: UnitRun | None = None) -> LastLogErrors:
        """Return the last errors in the node's log: of the last ``since_s``, or of one ``run`` of
        its unit. Never raises, and takes at most 4 s."""
        try:
            words = parse_log(self._read_log(since_s, run), since_s)
        except (SshError, CallTimedOut):
            return LastLogErrors()
        # these errors may be from another run, or not the reason: something killed the process
        if run is None or not run.invocation or run.end in ENDED_BY.values():
            words = replace(words, cause="")
        return words

    def count_loaded_logs(self) -> LoadedLogs:
        """Return what the node's process has loaded, according to its log. Never raises."""
        process = self.find_process()
        if process.jvm is None:
            return LoadedLogs()
        age_s = process.jvm.uptime_ms / 1000
        try:
            # without the time before its start, and it loads nothing in its first seconds
            output = self._read_log(age_s - 2, process.run, f"{LOADED}|{RECOVERING}")
            return LoadedLogs(parse_loaded(output, age_s), parse_segments(output, age_s))
        except Exception:  # without it, the node has only the usual time
            return LoadedLogs()

    def _read_log(self, since_s: float, run: UnitRun | None, *wanted: str) -> str:
        """Return the answer to `log`, after at most 4 s. Raises `SshError` or `CallTimedOut`."""
        invocation = run.invocation if run else ""
        which = (self._log_command, self._query.unit, invocation, self.profile.log_folder)
        seconds = max(1, round(since_s + 1))
        return self._questions.ask_briefly(
            WORDS_S, "log", *which, seconds, self.profile.owner, *wanted
        )

    # The preflight

    def preflight(self, jvm: Jvm | None) -> Readiness:
        """Log in, and find out whether both commands may be run, and which process they are for.
        ``jvm`` is that process by its metrics, if any show it. Never raises."""
        try:
            self.profile, readiness = self._preflight(jvm)
            self._lookalikes = readiness.process.lookalikes if readiness.process else ()
            return readiness
        except SshError as error:
            return Readiness(problems=(Problem(str(error), code=error.code),))
        finally:
            self.close()

    def _preflight(self, jvm: Jvm | None) -> tuple[Profile, Readiness]:
        names = [unit_and_verb(command)[0] for command in (self._stop, self.start_command)]
        units = {
            name: dict(parse(self._questions.ask(QUESTION_S, "unit", name)))
            for name in {*names}
            if name
        }
        of_stop, of_start = (units.get(name, {}) for name in names)
        problems = self._rights.find_problems(units)
        process, output = self._search()
        visible = process.presence is Presence.PRESENT
        if jvm is not None:
            visible = False
            with suppress(SshError):
                visible = self.identify_process(jvm) is not None
        if self._node is not None:
            own = jvm if visible else None
            process = check_node(output, process, self._query, self._node, own, names[0])
        known_jvm = jvm or process.jvm
        visible_jvm = known_jvm if visible else None
        started = parse_unit(of_start)
        program = started.program if started else self.profile.program
        profile = Profile(program, sees_process=visible, libs=process.libs)
        if visible_jvm is not None and visible_jvm.pid is not None:
            profile = self._with_folders(profile, visible_jvm.pid)
        configuration = self._read_configuration(visible_jvm, program)
        if configuration.broken:
            problems.append(Problem(cannot_start(configuration), code="configuration-broken"))
        outdated = self._find_outdated(names[1], of_start)
        if not self._has_tasks:  # else one of them may reload it
            problems += outdated
        change = self._last_change(known_jvm, visible)
        if change is not None and change.problem:
            problems.append(Problem(f"--if-newer: {change.problem}", code="change-unknown"))
        ends = ends_with_login(self._questions.ask(QUESTION_S, "logind"))
        profile = replace(profile, unguarded=self._why_unguarded(ends))
        unit = parse_unit(of_stop)
        return profile, Readiness(
            tuple(dict.fromkeys(problems)),
            visible,
            process,
            is_start_known="script" in of_start or started is not None,
            change=change,
            stop_timeout_s=unit.stop_timeout_s if unit else kill_timeout_s(self._stop),
            why_no_guard=profile.unguarded or self._why_down_after_boot(names[1], of_start),
            unchecked=configuration.unchecked,
            earlier_command_problems=self._left_behind("stop|task"),
            warnings=(
                *(outdated if self._has_tasks else ()),
                *self._collateral_damage(of_stop, profile),
                # without a unit, a start may run for as long as the node
                *(self._left_behind("start") if self._query.unit else ()),
                *self._find_old_guard(),
                *self._rights.find_side_effects(
                    of_stop.get("kills", ""),
                    process.lookalikes,
                    ends and started is None,
                    profile.owner.partition(" ")[0],
                ),
            ),
        )

    def _collateral_damage(self, unit: Mapping[str, str], profile: Profile) -> Iterator[Problem]:
        """Yield warnings about what the restart takes down and does not bring back."""
        if profile.volatile_dirs:
            text = (
                f"--reboot may delete its data: {', '.join(profile.volatile_dirs)} is under /tmp "
                "or on tmpfs. Move it to a persistent disk first, or restart without --reboot"
            )
            yield Problem(text, code="reboot-loses-data")
        # a reboot starts them again
        if (others := unit.get("dependent", "").strip()) and REBOOT not in self._while_stopped:
            text = (
                f"`{self._stop}` also stops {others} (Requires=, BindsTo= or PartOf=), and the "
                "start command does not start it again. Add it to --start-command, or change the "
                "dependency to Wants="
            )
            yield Problem(text, code="stop-ends-dependent-unit")

    def _left_behind(self, verbs: str) -> tuple[Problem, ...]:
        """Return the problem of a command of an earlier run that has not ended: it may take effect
        while another broker is down. A start command may give up, and stop the node."""
        name = f"kafka-rolling-restart-({verbs})-{self._key}-"
        if ("found", "0") not in parse(self._questions.ask(QUESTION_S, "command_runs", name)):
            return ()
        text = (
            f"a {verbs.replace('|', ' or ')} command from an earlier run is still running on the "
            "host, and may stop the node during this run. Before you restart other nodes, wait "
            f"for that command to exit, or kill it. To see it: `{self._shell.typed()} pgrep -af "
            "kafka-rolling-restart-`"
        )
        return (Problem(text, code="earlier-command-runs"),)

    def _find_old_guard(self) -> tuple[Problem, ...]:
        """Return a warning about the guard of an earlier version. Its name does not show its node,
        so a new guard cannot replace it: it may be all that will start another node."""
        name = "kafka-rolling-restart-guard-[0-9a-f]"
        if ("found", "0") not in parse(self._questions.ask(QUESTION_S, "command_runs", name)):
            return ()
        text = (
            "a guard from an earlier version is still running on the host, and may start the node "
            "while this run has it stopped. Wait for it to exit (a minute after the node is up). "
            f"To see it: `{self._shell.typed()} pgrep -af kafka-rolling-restart-`"
        )
        return (Problem(text, code="earlier-command-runs"),)

    def _why_unguarded(self, ends_with_login: bool) -> str:
        """Return why no script on the host can start the node if this run falls silent, if so."""
        if self._rights.password_for(self.start_command) is not None:
            return "sudo requires a password"
        if ends_with_login:
            return "systemd-logind kills a session's processes at logout (KillUserProcesses=yes)"
        return ""

    def _why_down_after_boot(self, unit: str, properties: Mapping[str, str]) -> str:
        """Return why the node stays down if this run falls silent while the host boots, if so."""
        if REBOOT not in self._while_stopped or starts_at_boot(properties):
            return ""
        if not parse_unit(properties):
            return "it may not start at boot"
        enable = f"`{self._shell.typed(terminal=True)} sudo systemctl enable {unit}`"
        return f"its unit {unit} is not enabled at boot. To enable it: {enable}"

    def _find_outdated(self, unit: str, properties: Mapping[str, str]) -> tuple[Problem, ...]:
        if REBOOT in self._while_stopped or not is_outdated(properties):
            return ()
        text = (
            f"its unit {unit} has changed on disk, but systemd has not reloaded it. To reload it: "
            f"`{self._shell.typed(terminal=True)} sudo systemctl daemon-reload`"
        )
        return (Problem(text, code="unit-not-reloaded"),)

    def _with_folders(self, profile: Profile, pid: int) -> Profile:
        """Add the folders of the broker's data and log, which are only for warnings; and its user,
        who may read them and runs its next process. Never raises."""
        with suppress(SshError):
            pairs = parse(self._questions.ask(QUESTION_S, "settings", pid))
            owner = dict(pairs).get("owner", "")
            profile = replace(profile, log_folder=dict(pairs).get("logs", ""), owner=owner)
            if REBOOT in self._while_stopped and (directories := data_dirs(pairs)):
                output = self._questions.ask(QUESTION_S, "file_systems", owner, *directories)
                profile = replace(profile, volatile_dirs=tuple(volatile_dirs(output, directories)))
            settings = node_settings(pairs)
            if settings.is_broker is not False:  # a dedicated controller leaves no mark
                output = self._questions.ask(QUESTION_S, "log_dirs", owner, *settings.log_dirs)
                if are_used_by(output, pid, settings.log_dirs):
                    profile = replace(profile, log_dirs=settings.log_dirs)
        return profile

    def _last_change(self, jvm: Jvm | None, visible: bool) -> Change | None:
        """Return the last change below the paths; None without paths, or without a process."""
        if not self._paths or jvm is None:
            return None
        try:
            output = self._questions.ask(
                CHANGES_S, "changes", jvm.pid if visible else None, *self._paths
            )
        except SshError as error:
            return Change(problem=str(error))
        return judge_changes(output, self._paths, jvm.uptime_ms / 1000)
