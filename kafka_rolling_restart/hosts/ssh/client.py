"""Run commands on a host over SSH, and return what they printed and how they ended."""

import logging
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from functools import partial
from typing import Any

import paramiko

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import FindBlocker, SshError, no_blocker
from kafka_rolling_restart.hosts.ssh.config import Target
from kafka_rolling_restart.hosts.ssh.connect import Access, Connecting, Links, why_not
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.parallel import CallTimedOut
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.text import masked

LOG = logging.getLogger(__package__)
SHOWN = 300  # characters of a command in messages
# added to the limit of a command, for opening its channel and for the end of its output
GRACE_S = 10.0
OPEN_S = 10.0  # for opening a session on a host after the login
TAIL = 64 * 1024  # bytes of output that are kept of each stream
DRAIN_S = 0.3  # for the rest of the output: a daemon may keep the streams open without a time limit
# Start files of the login shell may print on both streams. The command's own output begins after
# this line, which `sh` prints, as the login shell may be any.
BEGIN = "kafka-rolling-restart-begins"
# The empty line ends an unfinished line of the start files, such as the title of a window.
PRINT_BEGIN = f"sh -c 'echo; echo {BEGIN}; echo >&2; echo {BEGIN} >&2'; "
LOOK_S = 0.02


class NotEnded(SshError):
    """A command takes longer than its limit. Its connection probably still works."""


class SshHost:
    """One host, and its open connections, which are kept for the next commands. Each runs one
    command at a time.

    So the start command needs no login while the broker is down: `keep_open` has logged in while
    the broker was running. And a host that is only slow costs no connection.
    """

    cool_down_s = 10.0

    def __init__(self, target: Target, access: Access, clock: Clock) -> None:
        self._clock = clock
        self._target = target
        self._access = access
        self._idle: list[SshSession] = []
        self._is_closed = False
        self._key_lock = threading.Lock()
        self._has_proven_key = False
        self._refused: SshError | None = None
        self._refused_at = 0.0

    def typed(self, terminal: bool = False) -> str:
        return self._target.typed(terminal)

    def connect(self) -> "SshSession":
        """Log in. Raises `SshError` with what to do next."""
        login = Connecting(self._target, self._access)
        login.wait_for_turn()
        began = time.monotonic()
        try:
            # an SSH agent that does not answer would block without a time limit
            transport = self._clock.call_in_thread(login.connect, self._target.timeouts.login)
        except BaseException as error:
            login.links.close()
            if not isinstance(error, CallTimedOut):
                raise
            raise SshError(
                f"{self._target}: SSH login failed: {error}. Try: `{self.typed()} true`. If that "
                "works but is slow, increase --ssh-timeout",
                code="ssh-unreachable",
            ) from error
        session = SshSession(transport, login.links, str(self._target))
        session.open_first(self._target.timeouts.session)
        LOG.debug("%s: logged in after %.2f s", self._target, time.monotonic() - began)
        return session

    def connect_unless_refused(self) -> "SshSession":
        """Log in, but not right after a login failed: firewalls count logins, and block whoever
        tries too often. Raises `SshError`."""
        if self._refused and self._clock.now() - self._refused_at < self.cool_down_s:
            raise self._refused
        try:
            return self.connect()
        except SshError as error:
            self._refused, self._refused_at = error, self._clock.now()
            raise

    def refusal(self) -> str:
        """Log in once, which proves the host's key. Return why the login failed, or nothing."""
        with self._key_lock:
            try:
                if not self._has_proven_key:
                    self.connect_unless_refused().close()
                self._has_proven_key = True
                return ""
            except SshError as error:
                return str(error)

    def keep_open(self, count: int) -> None:
        """Ensure that ``count`` connections are open and answer, with new logins if needed, all at
        once. Raises `SshError`."""
        idle = [self._take() for _ in range(count)]
        proofs = {place: partial(self._prove, session) for place, session in enumerate(idle)}
        self._clock.in_parallel(proofs)

    def _prove(self, session: "SshSession | None") -> None:
        if session is not None:
            try:
                session.run("true", OPEN_S)
            except SshError:
                session.close()
                session = None
        self._idle.append(session or self.connect_unless_refused())

    @property
    def has_spare(self) -> bool:
        """Whether two connections are idle: one stays free for more important commands."""
        return len(self._idle) > 1

    def run(
        self,
        command: str,
        limit: float,
        secret: Secret | None = None,
        *,
        script: str = "",
        shown: str = "",
        find_blocker: FindBlocker = no_blocker,
        may_log_in: bool = True,
        is_question: bool = False,
    ) -> CommandResult:
        """Run a command as `SshSession.run` does. Raises `SshError`, with ``sent`` if the command
        may have been run.

        Without ``may_log_in``, the command is sent over an open connection or not at all: a check
        before it would be too old after a login. A question is repeated if its connection broke,
        because it changes nothing.
        """

        def run(session: SshSession) -> CommandResult:
            return session.run(
                command, limit, secret, script=script, shown=shown, find_blocker=find_blocker
            )

        if session := self._take():
            try:
                return self._run_on(session, run)
            except NotEnded:
                raise
            except SshError as error:
                # the others may also have broken, and to try each of them takes time
                self._hang_up()
                if not may_log_in or (error.sent and not is_question):
                    raise
        if not may_log_in:
            text = f"`{shown or command}` was not sent: not connected to the host"
            raise SshError(text, code="stop-not-sent")
        session = self.connect_unless_refused() if is_question else self.connect()
        return self._run_on(session, run)

    def talk(self, command: str, script: str) -> "Talk":
        """Run a program that reads ``script`` and then our lines, over its own connection. Raises
        `SshError`."""
        return Talk(self.connect_unless_refused(), command, script)

    def close(self) -> None:
        """Close the idle connections, and each other one when its command has ended."""
        self._is_closed = True
        self._hang_up()

    def _take(self) -> "SshSession | None":
        self._is_closed = False
        try:
            return self._idle.pop()
        except IndexError:
            return None

    def _run_on(
        self, session: "SshSession", run: "Callable[[SshSession], CommandResult]"
    ) -> CommandResult:
        """Run a command on a connection, which is kept unless it broke."""
        try:
            result = run(session)
            self._idle.append(session)
            return result
        except NotEnded:
            # used last: sshd may allow no second command on this connection (MaxSessions)
            self._idle.insert(0, session)
            raise
        except BaseException:
            session.close()
            raise
        finally:
            if self._is_closed:
                self._hang_up()

    def _hang_up(self) -> None:
        while self._idle:
            with suppress(IndexError):  # another thread may also take them
                self._idle.pop().close()


class SshSession:
    """An open connection to a host."""

    def __init__(self, transport: paramiko.Transport, links: Links, where: str) -> None:
        self.transport = transport
        self._links = links
        self._where = where
        self._first: Any = None  # a channel that waits for its command

    def open_first(self, limit: float) -> None:
        """Wait up to ``limit`` s until the host accepts a command. With sshd, a login ends only
        then, and this may be its longest part. Raises `SshError`."""
        try:
            self._first = self.transport.open_session(timeout=limit)
        except Exception as error:  # paramiko's, of the socket, or an EOFError
            self.close()
            raise SshError(
                f"{self._where}: logged in, but {_no_session(error, limit)}", code="ssh-unreachable"
            ) from error

    def close(self) -> None:
        self._links.close()

    @contextmanager
    def closed_after(self, limit: float) -> Iterator[None]:
        """Close the connection if the block takes longer: paramiko waits without a time limit for
        the answer to exec."""
        watchdog = threading.Timer(limit, self.close)
        watchdog.daemon = True
        # if there is no thread for it, continue: a broker that is down needs its start command
        with suppress(RuntimeError):
            watchdog.start()
        try:
            yield
        finally:
            watchdog.cancel()

    def open_channel(self) -> Any:
        channel, self._first = self._first, None
        channel = channel or self.transport.open_session(timeout=OPEN_S)
        if channel.closed:  # it was opened at the login
            raise EOFError
        return channel

    def run(
        self,
        command: str,
        limit: float,
        secret: Secret | None = None,
        *,
        script: str = "",
        shown: str = "",
        find_blocker: FindBlocker = no_blocker,
    ) -> CommandResult:
        """Run a command without a terminal, reading both streams, for ``limit`` s at most.

        Its input is a line with ``secret``, or ``script``; messages call it ``shown``.
        ``find_blocker`` is called right before the command is sent: if it returns a reason, the
        command is not sent. Raises `SshError`, with ``sent`` if the command may have been run, and
        its end was not seen.
        """
        name = masked(shown or command)
        if len(name) > SHOWN:
            name = f"{name[:SHOWN]}..."
        began, sent = time.monotonic(), False
        try:
            with self.closed_after(limit + GRACE_S):
                channel = self.open_channel()
                if against := find_blocker():
                    raise SshError(f"`{name}` was not sent: {against}", code="stop-not-sent")
                sent = True
                channel.exec_command(f"{PRINT_BEGIN}{command}")
                text = script if secret is None else f"{secret.reveal()}\n"
                with suppress(OSError):  # it ended without reading that: its status explains more
                    channel.sendall(text.encode())
                channel.shutdown_write()
                status, answer, complaint = _follow(channel, began + limit)
        except SshError:
            raise
        except Exception as error:  # as above
            if not sent:
                text = f"`{name}` was not sent: {_no_session(error, OPEN_S)}"
                raise SshError(text, code="ssh-unreachable") from error
            text = f"the connection was lost while `{name}` was running: {why_not(error)}"
            raise SshError(text, sent=True, code="command-end-not-seen") from error
        seconds = time.monotonic() - began
        if status is None:
            text = f"`{name}` did not finish within {seconds:.0f} s"
            raise NotEnded(text, sent=True, code="command-end-not-seen")
        result = CommandResult(name, status, answer, seconds, complaint)
        logged = replace(result, answer="", complaint="") if script else result
        # questions to a host, several a second, are shown only with -vv
        level = logging.DEBUG - 1 if script else logging.DEBUG
        LOG.log(level, "%s: %s (%.2f s)", self._where, logged, seconds)
        return result


class Talk:
    """A program on a host that reads our lines, and may answer."""

    def __init__(self, session: SshSession, command: str, script: str) -> None:
        self._session = session
        try:
            with session.closed_after(OPEN_S):
                self._channel = session.open_channel()
                self._channel.exec_command(command)
                self._channel.sendall(script.encode())
        except Exception as error:  # as in `SshSession.run`
            session.close()
            text = f"`{command}` was not sent: {_no_session(error, OPEN_S)}"
            raise SshError(text, code="ssh-unreachable") from error

    def say(self, line: str) -> None:
        """Send a line, which is lost if the connection is broken."""
        with suppress(Exception):  # paramiko's, or of the socket
            self._channel.sendall(f"{line}\n".encode())

    def prints(self, answer: str, limit: float) -> bool:
        """Return whether the program prints this line within ``limit`` s."""
        until, output = time.monotonic() + limit, b""
        while (remaining_s := until - time.monotonic()) > 0:
            self._channel.settimeout(remaining_s)
            try:
                got = self._channel.recv(TAIL)
            except Exception:  # as above
                return False
            output += got
            if not got or answer in output.decode("utf-8", "replace").splitlines():
                return bool(got)
        return False

    def close(self) -> None:
        """Close the connection: the program's input ends."""
        self._session.close()


def _no_session(error: Exception, limit: float) -> str:
    """Return why a host opened no session within ``limit`` s."""
    if "Timeout opening" in str(error):  # as paramiko says it
        return (
            f"the host did not open a session within {limit:g} s. Check its PAM and systemd-logind"
        )
    return f"the host closed the connection: {why_not(error)}"


def _follow(channel: Any, deadline: float) -> tuple[int | None, str, str]:
    """Read both streams until the command has ended; return its status (None: not seen) and the end
    of each."""
    output = complaint = b""
    ended_at = None
    while True:
        # the end first: what came before it can be read after this
        now, has_all = time.monotonic(), channel.eof_received
        if ended_at is None and channel.exit_status_ready():  # also if the host closed it
            ended_at, deadline = now, min(deadline, now + GRACE_S)
        read = False
        if channel.recv_ready():
            output, read = (output + channel.recv(TAIL))[-TAIL:], True
        if channel.recv_stderr_ready():
            complaint, read = (complaint + channel.recv_stderr(TAIL))[-TAIL:], True
        if now > deadline:
            break
        if not read:
            if ended_at is not None and (has_all or now - ended_at > DRAIN_S):
                break
            time.sleep(LOOK_S)
    status = channel.recv_exit_status() if ended_at is not None else None
    channel.close()
    if status == -1:
        raise EOFError("closed by the host without an exit code")
    return status, *_own_output(output, complaint)


def _own_output(output: bytes, complaint: bytes) -> tuple[str, str]:
    """Return what the command itself wrote to each stream. If the host did not run it, but
    something else, such as `nologin`, return that output as the complaint."""
    if BEGIN.encode() not in output + complaint and len(output + complaint) < TAIL:
        return "", (complaint + output).decode("utf-8", "replace").strip()
    return _own_lines(output), _own_lines(complaint)


def _own_lines(tail: bytes) -> str:
    """Return the lines that the command itself wrote to a stream."""
    lines = tail.decode("utf-8", "replace").replace("\t", " ").splitlines()
    if BEGIN in lines:  # twice if the host joins the streams
        lines = lines[len(lines) - lines[::-1].index(BEGIN) :]
    elif len(tail) < TAIL:  # otherwise, it wrote so much that only the end was kept
        lines = []
    return "\n".join(lines).strip()
