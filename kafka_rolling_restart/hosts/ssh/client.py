"""Run commands on a host over SSH, and return their output and exit codes."""

import logging
import math
import re
import threading
import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from dataclasses import replace
from datetime import datetime, timezone
from functools import partial
from typing import Any

import paramiko

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import FindBlocker, LoginRefused, SshError, no_blocker
from kafka_rolling_restart.hosts.ssh.config import Target, run_match_commands
from kafka_rolling_restart.hosts.ssh.connect import (
    Access,
    ClosedBeforeBanner,
    Connecting,
    Links,
    failure_reason,
)
from kafka_rolling_restart.incident import as_sentences
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.model.credentials import ClientCertificate, LoginRefusal
from kafka_rolling_restart.parallel import CallTimedOut
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.text import excerpt, masked

LOG = logging.getLogger(__package__)
MAX_COMMAND_SHOWN = 300  # characters of a command in messages
# Added to the timeout of a command, for opening its channel and reading the rest of its output.
GRACE_S = 10.0
OPEN_CHANNEL_TIMEOUT_S = 10.0  # for opening a session on a host after the login
TAIL = 64 * 1024  # bytes of output that are kept of each stream
# How long output is still read after a command exits. A daemon may keep the streams open forever.
DRAIN_S = 0.3
# The startup files of the login shell may print to both streams. The command's own output begins
# after this line. `sh` prints the line, because the login shell may have any syntax.
BEGIN = "kafka-rolling-restart-begins"
# The empty line ends an unfinished line of the startup files, such as the title of a window.
PRINT_BEGIN = f"sh -c 'echo; echo {BEGIN}; echo >&2; echo {BEGIN} >&2'; "
POLL_INTERVAL_S = 0.02
# The pause between two runs of `Match exec` while logins fail. It must be shorter than the life of
# a certificate, or a jump host would refuse logins throughout a reboot.
RENEW_EVERY_S = 15.0
# For this long after a refused login, a connection that sshd closes is taken for its penalty.
PENALTY_S = 120.0
# These causes of a failed login show that this machine has reached the host or its jump host.
RESPONSES = (ConnectionRefusedError, paramiko.ChannelException)


class NotEnded(SshError):
    """A command exceeded its timeout. Its connection probably still works."""


class SshHost:
    """One host and a pool of open connections to it. Each runs one command at a time.

    Because connections are reused, the start command needs no login while the broker is down:
    `keep_open` has logged in while the broker was running. A connection is kept even if the host is
    slow.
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
        self._login_error: SshError | None = None
        self._login_failed_at = 0.0
        self._has_logged_in = False
        self._renewal_lock = threading.Lock()
        self._renewed_at = -math.inf
        self._has_match_commands = False  # the last renewal has run any
        self._refused_at = -math.inf
        self.is_unreachable = False  # nothing has responded to the latest login
        self.login_refusal: LoginRefusal | None = None  # if the latest login was refused
        # those of the last login that worked, with its jump hosts
        self.certificates: Sequence[ClientCertificate] = ()

    def typed(self, terminal: bool = False) -> str:
        return self._target.typed(terminal)

    def connect(self, compresses: bool = True) -> "SshSession":
        """Log in. Raises `SshError` with what to do next. Compression makes the queries fit through
        a thin link, because each of them uploads a script.

        A refused login is repeated here only after a renewal. Servers count failures, and from
        OpenSSH 9.8 on, three of them in a short time block this machine (PerSourcePenalties).
        """
        try:
            session = self._log_in_with_renewal(compresses)
        except LoginRefused as error:
            earlier = self.login_refusal
            self._refused_at = self._clock.now()
            since = earlier.since if earlier else self._refused_at
            self.login_refusal = LoginRefusal(str(error), since, error.is_by_jump_host)
            self.is_unreachable = False
            raise
        except SshError as error:
            may_be_penalty = self.login_refusal and self._clock.now() - self._refused_at < PENALTY_S
            if may_be_penalty and isinstance(error.__cause__, ClosedBeforeBanner):
                raise
            self.login_refusal = None
            has_responded = isinstance(error.__cause__, RESPONSES)
            self.is_unreachable = error.code == "ssh-unreachable" and not has_responded
            raise
        self.login_refusal = None
        self.is_unreachable = False
        self._has_logged_in = True
        return session

    def _log_in_with_renewal(self, compresses: bool) -> "SshSession":
        """Run `Match exec` first if it may be needed. Otherwise, the first refusal of a login that
        once worked gets one more try, if that has run a command. A key shows no expiry."""
        began = self._clock.now()
        now = datetime.now(timezone.utc)
        has_expired = any(certificate.expires_at <= now for certificate in self.certificates)
        was_refused = self._has_logged_in and self.login_refusal
        if has_expired or was_refused or self._has_match_commands:
            self._renew(unless_since=began - RENEW_EVERY_S)
            return self._log_in(compresses)
        try:
            return self._log_in(compresses)
        except LoginRefused as error:
            if not self._has_logged_in or error.has_sent_password:
                raise
            self._renew(unless_since=began)
            if not self._has_match_commands:
                raise
        return self._log_in(compresses)

    def _renew(self, unless_since: float) -> None:
        """Logins in parallel share one renewal, which may rewrite the files that they read."""
        with self._renewal_lock:
            if self._renewed_at < unless_since:
                renew = partial(run_match_commands, self._target)
                self._has_match_commands = self._clock.call_in_thread(renew)
                self._renewed_at = self._clock.now()

    def _log_in(self, compresses: bool) -> "SshSession":
        login = Connecting(self._target, self._access, compresses)
        login.look_up()
        login.wait_for_turn()
        began = time.monotonic()
        try:
            # an unresponsive SSH agent would block forever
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
        self.certificates = login.certificates
        session = SshSession(transport, login.links, str(self._target))
        session.open_first(self._target.timeouts.session)
        LOG.debug("%s: logged in after %.2f s", self._target, time.monotonic() - began)
        return session

    def connect_unless_refused(self, compresses: bool = True) -> "SshSession":
        """Log in, but not right after a login failed: firewalls count logins, and block whoever
        tries too often. Raises `SshError`."""
        if self._login_error and self._clock.now() - self._login_failed_at < self.cool_down_s:
            raise self._login_error
        try:
            return self.connect(compresses)
        except SshError as error:
            self._login_error, self._login_failed_at = error, self._clock.now()
            raise

    def refusal(self) -> str:
        """Log in once to verify the host key. Return the reason if the login fails, or else ""."""
        with self._key_lock:
            try:
                if not self._has_proven_key:
                    self.connect_unless_refused().close()
                self._has_proven_key = True
                return ""
            except SshError as error:
                return str(error)

    def keep_open(self, count: int) -> None:
        """Ensure that ``count`` connections are open and working. Any new logins run in parallel.
        Raises `SshError`."""
        idle = [self._take() for _ in range(count)]
        checks = {
            index: partial(self._check_or_replace, session) for index, session in enumerate(idle)
        }
        self._clock.in_parallel(checks)

    def _check_or_replace(self, session: "SshSession | None") -> None:
        if session is not None:
            try:
                session.run("true", OPEN_CHANNEL_TIMEOUT_S)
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
        is_query: bool = False,
    ) -> CommandResult:
        """Run a command as `SshSession.run` does. Raises `SshError`, with ``sent`` if the command
        may have been run.

        Without ``may_log_in``, the command is sent over an open connection or not at all, because
        the check before it would be stale after a login. ``is_query`` marks a query, which
        changes nothing and is therefore repeated if its connection broke.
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
                # The other connections may be broken too, and trying each of them takes time.
                self._close_idle()
                may_repeat = is_query or not error.sent
                if not (may_log_in and may_repeat):
                    raise
        if not may_log_in:
            text = f"`{shown or command}` was not sent: not connected to the host"
            raise SshError(text, code="stop-not-sent")
        session = self.connect_unless_refused() if is_query else self.connect()
        return self._run_on(session, run)

    def talk(self, command: str, script: str) -> "RemoteProgram":
        """Run a program that reads ``script`` and then our lines, over its own connection. Raises
        `SshError`."""
        return RemoteProgram(self.connect_unless_refused(), command, script)

    def close(self) -> None:
        """Close the idle connections now, and the busy ones when their commands finish."""
        self._is_closed = True
        self._close_idle()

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
            # Reuse this connection last: sshd may not allow a second command on it (MaxSessions).
            self._idle.insert(0, session)
            raise
        except BaseException:
            session.close()
            raise
        finally:
            if self._is_closed:
                self._close_idle()

    def _close_idle(self) -> None:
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
        """Open the first channel, waiting up to ``limit`` s. sshd completes a login only at this
        point, which may be its slowest part. Raises `SshError`."""
        try:
            self._first = self.transport.open_session(timeout=limit)
        except Exception as error:  # from paramiko or the socket, or an EOFError
            self.close()
            reason = _no_session_reason(error, limit, "Check its PAM and systemd-logind")
            text = f"{self._where}: logged in, but {reason}"
            raise SshError(text, code="ssh-unreachable") from error

    def close(self) -> None:
        self._links.close()

    @contextmanager
    def closed_after(self, limit: float) -> Iterator[None]:
        """Close the connection if the block takes longer than ``limit`` s. paramiko has no timeout
        for the response to an exec request."""
        watchdog = threading.Timer(limit, self.close)
        watchdog.daemon = True
        # Continue even without a thread: a broker that is down needs its start command.
        with suppress(RuntimeError):
            watchdog.start()
        try:
            yield
        finally:
            watchdog.cancel()

    def open_channel(self) -> Any:
        channel = self._first
        self._first = None
        channel = channel or self.transport.open_session(timeout=OPEN_CHANNEL_TIMEOUT_S)
        if channel.closed:  # the first channel may have been closed since the login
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

        Its input is a line with ``secret``, then ``script``; messages call it ``shown``.
        ``find_blocker`` is called right before the command is sent: if it returns a reason, the
        command is not sent. Raises `SshError`, with ``sent`` if the command may have been run, and
        its end was not seen.
        """
        name = masked(shown or command)
        if len(name) > MAX_COMMAND_SHOWN:
            name = f"{name[:MAX_COMMAND_SHOWN]}..."
        began = time.monotonic()
        sent = False
        try:
            with self.closed_after(limit + GRACE_S):
                channel = self.open_channel()
                if blocker := find_blocker():
                    raise SshError(f"`{name}` was not sent: {blocker}", code="stop-not-sent")
                sent = True
                channel.exec_command(f"{PRINT_BEGIN}{command}")
                text = script if secret is None else f"{secret.reveal()}\n{script}"
                # If the command exits without reading its input, its exit code explains more.
                with suppress(OSError):
                    channel.sendall(text.encode())
                channel.shutdown_write()
                status, stdout, stderr = _read_until_exit(channel, began + limit)
        except SshError:
            raise
        except Exception as error:  # from paramiko or the socket
            if not sent:
                text = f"`{name}` was not sent: {_no_session_reason(error, OPEN_CHANNEL_TIMEOUT_S)}"
                raise SshError(text, code="ssh-unreachable") from error
            text = f"the connection was lost while `{name}` was running: {failure_reason(error)}"
            raise SshError(text, sent=True, code="command-end-not-seen") from error
        seconds = time.monotonic() - began
        if status is None:
            text = f"`{name}` did not finish within {seconds:.0f} s"
            if stderr and secret is None:  # another program may echo its input
                text += (
                    f". It had not begun yet, and may still run. The login ({self._where}) "
                    f"printed: {excerpt(stderr)}"
                )
            raise NotEnded(text, sent=True, code="command-end-not-seen")
        result = CommandResult(name, status, stdout, seconds, stderr)
        logged = replace(result, answer="", stderr="") if script else result
        # queries to a host, several per second, are shown only with -vv
        level = logging.DEBUG - 1 if script else logging.DEBUG
        LOG.log(level, "%s: %s (%.2f s)", self._where, logged, seconds)
        return result


class RemoteProgram:
    """A long-running program on a host that reads lines from us, and may respond."""

    def __init__(self, session: SshSession, command: str, script: str) -> None:
        self._session = session
        try:
            with session.closed_after(OPEN_CHANNEL_TIMEOUT_S):
                self._channel = session.open_channel()
                self._channel.exec_command(command)
                self._channel.sendall(script.encode())
        except Exception as error:  # as in `SshSession.run`
            session.close()
            text = f"`{command}` was not sent: {_no_session_reason(error, OPEN_CHANNEL_TIMEOUT_S)}"
            raise SshError(text, code="ssh-unreachable") from error

    def say(self, line: str) -> None:
        """Send a line, which is lost if the connection is broken."""
        with suppress(Exception):  # from paramiko or the socket
            self._channel.sendall(f"{line}\n".encode())

    def prints(self, answer: str, limit: float) -> bool:
        """Return whether the program prints this line within ``limit`` s."""
        until = time.monotonic() + limit
        output = b""
        while (remaining_s := until - time.monotonic()) > 0:
            self._channel.settimeout(remaining_s)
            try:
                received = self._channel.recv(TAIL)
            except Exception:  # from paramiko or the socket
                return False
            if not received:
                return False
            output += received
            if answer in output.decode("utf-8", "replace").splitlines():
                return True
        return False

    def close(self) -> None:
        """Close the connection: the program's input ends."""
        self._session.close()


def _no_session_reason(error: Exception, limit: float, advice: str = "") -> str:
    """Return why a host opened no session within ``limit`` s. ``advice`` is for a timeout."""
    if "Timeout opening" in str(error):  # as paramiko says it
        return as_sentences(f"the host did not open a session within {limit:g} s", advice)
    return f"the connection timed out or was closed: {failure_reason(error)}"


def _read_until_exit(channel: Any, deadline: float) -> tuple[int | None, str, str]:
    """Read both streams until the command exits. Return its exit code (None if it was not seen),
    and the tails of stdout and stderr. The output of a command that is still running is left out.
    """
    stdout = stderr = b""
    exited_at = None
    while True:
        now = time.monotonic()
        # Check for EOF before reading, so that all output sent before the EOF is still read.
        is_at_eof = channel.eof_received
        if exited_at is None and channel.exit_status_ready():  # also true if the host closed it
            exited_at = now
            deadline = min(deadline, now + GRACE_S)
        has_read = False
        if channel.recv_ready():
            stdout = (stdout + channel.recv(TAIL))[-TAIL:]
            has_read = True
        if channel.recv_stderr_ready():
            stderr = (stderr + channel.recv_stderr(TAIL))[-TAIL:]
            has_read = True
        if now > deadline:
            break
        if not has_read:
            if exited_at is not None and (is_at_eof or now - exited_at > DRAIN_S):
                break
            time.sleep(POLL_INTERVAL_S)
    status = channel.recv_exit_status() if exited_at is not None else None
    channel.close()
    if status == -1:
        raise EOFError(_no_exit_code_reason(channel))
    if status is None and _may_have_begun(stdout + stderr):
        return None, "", ""
    return status, *_own_output(stdout, stderr)


def _no_exit_code_reason(channel: Any) -> str:
    if channel.get_transport().is_active():
        return "the host closed the session without an exit code"
    return "it timed out or was closed"  # paramiko does not show which


def _may_have_begun(output: bytes) -> bool:
    return BEGIN.encode() in output or len(output) >= TAIL


def _own_output(stdout: bytes, stderr: bytes) -> tuple[str, str]:
    """Return what the command itself wrote to stdout and stderr. If the host ran another program
    instead, such as `nologin`, return all of its output as stderr."""
    if not _may_have_begun(stdout + stderr):
        return "", (stderr + stdout).decode("utf-8", "replace").strip()
    return _own_lines(stdout), _own_lines(stderr)


def _own_lines(tail: bytes) -> str:
    """Return the lines that the command itself wrote to a stream."""
    # Only a line feed ends a line: a node's text could otherwise start a new key in a response.
    lines = re.split(r"\r*\n", tail.decode("utf-8", "replace").replace("\t", " "))
    if BEGIN in lines:  # twice if the host joins the streams
        own_count = lines[::-1].index(BEGIN)
        lines = lines[len(lines) - own_count :]
    elif len(tail) < TAIL:
        lines = []
    else:  # only the end was kept, and the cut may have separated a secret from its name
        lines = lines[1:]
    return "\n".join(lines).strip()
