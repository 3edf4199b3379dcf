"""The guard of a node: a script on its host that starts the node if our heartbeats stop.

With it, a broker that this run has stopped does not stay down if the run is killed, its machine
dies, or the network breaks."""

import math
import shlex
import threading
from collections.abc import Sequence
from importlib.resources import files
from typing import TYPE_CHECKING
from zlib import crc32

from kafka_rolling_restart.errors import SshError

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import RemoteProgram, SshHost

SCRIPT = files(__package__).joinpath("guard.sh").read_text(encoding="utf-8")
# `dd` reads the script from the input, and no byte of the lines that follow
COMMAND = "sh -c 'eval \"$(dd bs=1 count={} 2> /dev/null)\"' rolling-restart-guard-{}"
HEARTBEAT_INTERVAL_S = 5.0
GUARD_RESPONSE_TIMEOUT_S = 5.0
ENDS_S = 600.0  # the least time that a process gets to exit; a controlled shutdown may take 330 s
LISTEN_S = 0.5  # to read a line that it may have printed long ago


class Guard:
    """Controls the guard of one node. No method raises. ``problem`` is a clause with the reason why
    there is no guard."""

    def __init__(self, shell: "SshHost") -> None:
        self._shell = shell
        self._talk: RemoteProgram | None = None
        self._last_line = "rest"
        self._armed_by = ""  # the last line that armed a guard, until one has confirmed `rest`
        self._tasks = 0  # calls of `allow_tasks`
        self._task_limit = 7 * 86_400.0  # s; how long a run waits without --task-timeout
        self._sending = threading.Lock()  # a heartbeat must not arrive after `rest`
        self.install_lock = threading.Lock()  # callers hold it while they call `post`
        self.problem = ""

    def post(
        self,
        node: str,
        pattern: str,
        start: str,
        others: Sequence[str] = (),
        unit: str = "",
        stop: str = "",
        stops_unit: bool = False,
    ) -> None:
        """Ensure that a guard listens on the host. ``start`` is the line that starts the node, and
        ``others`` start the other nodes of that machine, which the stop command may also stop.
        ``pattern`` matches the command lines of nodes. ``node`` is a name that no node of another
        cluster on that host has. ``stop`` is run first if the ``unit`` of the start command is
        `active (exited)`: otherwise, the start would do nothing. ``stops_unit`` is whether
        ``stop`` is the plain stop of that unit."""
        # a guard that lost this run while the node is down starts the node, and gets a successor
        if self._talk is not None and self.allow_tasks():
            return
        self.close()
        key = f"{crc32(node.encode()):x}"  # not of the start command: the next run may have another
        script = _script(
            node, key=key, pattern=pattern, start=start, others=others, unit=unit, stop=stop
        )
        script = f"stops_unit={int(stops_unit)}\n{script}"
        try:
            command = COMMAND.format(len(script.encode()), key)
            talk = self._shell.talk(command, script)
        except SshError as error:
            self.problem = str(error)
            return
        if not talk.prints("resting", GUARD_RESPONSE_TIMEOUT_S):
            talk.close()
            self.problem = f"a script on the host timed out after {GUARD_RESPONSE_TIMEOUT_S:g} s"
            return
        self._talk = talk
        self.problem = ""
        if self._last_line != "rest":
            self._send(self._last_line)
        elif self._armed_by:  # a guard ends its predecessor only when it is armed
            talk.say(self._armed_by)
            self.rest()

    def watch(self, pid: int, limit: float) -> None:
        """Arm the guard, because the node is about to be stopped, or is down. Its process may take
        ``limit`` s to exit, and at least 600 s. ``pid`` is 0 if the host does not show the
        process."""
        self._send(f"watch {pid} {math.ceil(max(limit, ENDS_S))}")

    def allow_tasks(self, limit: float | None = None) -> bool:
        """Let tasks run while the node is down: the guard then starts the node at least 2 min after
        the last heartbeat, and not while a command of this run is running on the host. It waits at
        most ``limit`` s for that command (None: as before). Return whether that is certain."""
        if self._last_line == "rest":
            return self.rest()
        _, pid, ends_s, *_ = self._last_line.split()
        self._tasks += 1  # the guard responds only to a line that is new
        self._task_limit = limit or self._task_limit
        self._send(f"task {pid} {ends_s} {self._tasks} {math.ceil(self._task_limit)}")
        return self._talk is None or self._talk.prints("resting", GUARD_RESPONSE_TIMEOUT_S)

    def send_heartbeat(self) -> None:
        """Send a heartbeat, if the guard is armed."""
        with self._sending:
            talk = self._talk  # which another thread may close
            if talk is not None and self._last_line != "rest":
                talk.say(self._last_line)

    def rest(self) -> bool:
        """Disarm the guard. Return whether it is certainly disarmed."""
        self._send("rest")
        if self._talk is None:
            return not self._armed_by
        if not self._talk.prints("resting", GUARD_RESPONSE_TIMEOUT_S):
            return False
        self._armed_by = ""
        return True

    @property
    def may_be_armed(self) -> bool:
        """Whether a guard was armed, and none has confirmed `rest` since."""
        return bool(self._armed_by)

    def has_acted(self) -> bool:
        """Return whether the guard is known to have acted, because it treated this run as dead."""
        return self._talk is not None and self._talk.prints("acting", LISTEN_S)

    def close(self) -> None:
        """Disconnect. A disarmed guard exits; an armed one acts as if this run had been killed."""
        if self._talk is not None:
            self._talk.close()
        self._talk = None

    def _send(self, line: str) -> None:
        with self._sending:
            self._last_line = line
            if self._talk is not None:
                self._talk.say(line)
                if line != "rest":
                    self._armed_by = line


def _script(
    node: str, *, key: str, pattern: str, start: str, others: Sequence[str], unit: str, stop: str
) -> str:
    """Return guard.sh, preceded by the variables and functions that it needs. See `Guard.post`."""
    restarts = "1" if "restart" in start else "0"
    # a command that restarts would stop nodes that are running
    safe_starts = [line for line in (start, *others) if "restart" not in line]
    start_all = "\n".join([*safe_starts, ":"])
    start_node = start
    if unit:
        is_exited = (
            f"{{ systemctl show -p SubState {unit}.service | grep -qx SubState=exited || "
            f"[ -L /run/openrc/started/{unit} ]; }}"
        )
        # a node that was never seen may be running, and the stop command would stop it
        start_node = f'if [ -n "$is_seen" ] && {is_exited}; then\n{stop}\nfi\n{start}'
    return (
        f"node={shlex.quote(node)} pattern={shlex.quote(pattern)} restarts={restarts}\n"
        f"unit={shlex.quote(unit)}\n"
        f"start_node() {{\n{_named(start_node, key)}\n}}\n"
        f"start_all() {{\n{_named(start_all, key)}\n}}\n"
        f"{SCRIPT}"
    )


def _named(lines: str, key: str) -> str:
    """Give start commands a name, by which the next run finds them if they outlive the guard."""
    return shlex.join(["sh", "-c", f": kafka-rolling-restart-start-{key}-guard\n{lines}\nexit $?"])
