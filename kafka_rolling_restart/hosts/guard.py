"""The guard of a node: a script on its host that starts the node if this run falls silent.

So a broker that this run has stopped does not stay down if the run is killed, its machine dies, or
the network breaks.
"""

import math
import shlex
import threading
from collections.abc import Sequence
from importlib.resources import files
from typing import TYPE_CHECKING
from zlib import crc32

from kafka_rolling_restart.errors import SshError

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost, Talk

SCRIPT = files(__package__).joinpath("guard.sh").read_text(encoding="utf-8")
# `dd` reads the script from the input, and no byte of the lines that follow
COMMAND = "sh -c 'eval \"$(dd bs=1 count={} 2> /dev/null)\"' rolling-restart-guard-{}"
GREET_EVERY_S = 5.0
ANSWER_S = 5.0
ENDS_S = 600.0  # a graceful stop may take 330 s
LISTEN_S = 0.5  # to read a line that it may have printed long ago


class Guard:
    """Controls the guard of one node. No method raises. ``problem`` is why there is no guard, as a
    clause."""

    def __init__(self, shell: "SshHost") -> None:
        self._shell = shell
        self._talk: Talk | None = None
        self._last_line = "rest"
        self._tasks = 0  # calls of `allow_tasks`
        self._task_limit = 7 * 86_400.0  # s, as a run waits for a task without --task-timeout
        self._sending = threading.Lock()  # a greeting must not arrive after `rest`
        self.posting = threading.Lock()  # for whoever posts it now
        self.problem = ""

    def post(
        self,
        node: str,
        pattern: str,
        start: str,
        others: Sequence[str] = (),
        unit: str = "",
        stop: str = "",
    ) -> None:
        """Ensure that a guard listens on the host. ``start`` is the line that starts the node, and
        ``others`` start the other nodes of that machine, which the stop command may also stop.
        ``pattern`` matches the command lines of nodes. ``node`` is a name that no node of another
        cluster on that host has. ``stop`` is run first if the ``unit`` of the start command is
        `active (exited)`: otherwise, the start would do nothing."""
        # a guard that lost this run while the node is down starts the node, and gets a successor
        if self._talk is not None and self.allow_tasks():
            return
        self.close()
        key = f"{crc32(node.encode()):x}"  # not of the start command: the next run may have another
        # a command that restarts would stop nodes that run
        restarts = "restart" in start
        all_starts = "\n".join([line for line in (start, *others) if "restart" not in line] + [":"])
        if unit:
            is_exited = (
                f"{{ systemctl show -p SubState {unit}.service | grep -qx SubState=exited || "
                f"[ -L /run/openrc/started/{unit} ]; }}"
            )
            # a node that was never seen may be running, and the stop command would stop it
            start = f'if [ -n "$is_seen" ] && {is_exited}; then\n{stop}\nfi\n{start}'
        # a start command may outlive this script: the next run finds it by its name
        named = [
            shlex.join(["sh", "-c", f": kafka-rolling-restart-start-{key}-guard\n{lines}\nexit $?"])
            for lines in (start, all_starts)
        ]
        values = f"node={shlex.quote(node)} pattern={shlex.quote(pattern)} restarts={restarts:d}"
        starts = "start_node() {{\n{}\n}}\nstart_all() {{\n{}\n}}".format(*named)
        script = f"{values}\n{starts}\n{SCRIPT}".encode()
        try:
            command = COMMAND.format(len(script), key)
            talk = self._shell.talk(command, script.decode())
        except SshError as error:
            self.problem = str(error)
            return
        if not talk.prints("resting", ANSWER_S):
            talk.close()
            self.problem = f"a script on the host timed out after {ANSWER_S:g} s"
            return
        self._talk, self.problem = talk, ""
        if self._last_line != "rest":
            self._send(self._last_line)

    def watch(self, pid: int, limit: float) -> None:
        """Have the node started if this run falls silent: the node is about to be stopped, or is
        down. Its process may take ``limit`` s to exit, and at least 600 s; ``pid`` is 0 if its host
        does not show it."""
        self._send(f"watch {pid} {math.ceil(max(limit, ENDS_S))}")

    def allow_tasks(self, limit: float | None = None) -> bool:
        """Let tasks run while the node is down: the guard then starts the node at least 2 min after
        the last greeting, and not while a command of this run is running on the host. It waits at
        most ``limit`` s for that command (None: as before). Return whether that is certain."""
        if self._last_line == "rest":
            return self.rest()
        _, pid, ends_s, *_ = self._last_line.split()
        self._tasks += 1  # it answers each new line
        self._task_limit = limit or self._task_limit
        self._send(f"task {pid} {ends_s} {self._tasks} {math.ceil(self._task_limit)}")
        return self._talk is None or self._talk.prints("resting", ANSWER_S)

    def greet(self) -> None:
        """Show the guard that this run is alive, if the node may be down."""
        with self._sending:
            talk = self._talk  # which another thread may close
            if talk is not None and self._last_line != "rest":
                talk.say(self._last_line)

    def rest(self) -> bool:
        """Tell the guard to do nothing. Return whether that is certain."""
        self._send("rest")
        return self._talk is None or self._talk.prints("resting", ANSWER_S)

    def has_acted(self) -> bool:
        """Return whether the guard is known to have acted: it took this run for dead."""
        return self._talk is not None and self._talk.prints("acting", LISTEN_S)

    def close(self) -> None:
        """Disconnect. A guard that rests ends; any other acts as if this run was killed."""
        if self._talk is not None:
            self._talk.close()
        self._talk = None

    def _send(self, word: str) -> None:
        with self._sending:
            self._last_line = word
            if self._talk is not None:
                self._talk.say(word)
