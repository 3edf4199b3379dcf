"""Running commands over reused SSH connections: retries, timeouts and output."""

import math
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import Future, wait
from contextlib import closing, contextmanager
from datetime import datetime, timezone
from types import SimpleNamespace
from typing import Any

import paramiko
import pytest
from paramiko.common import AUTH_SUCCESSFUL, OPEN_SUCCEEDED

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import LoginRefused, SshError
from kafka_rolling_restart.hosts.ssh import client
from kafka_rolling_restart.hosts.ssh.client import (
    BEGIN,
    OPEN_CHANNEL_TIMEOUT_S,
    TAIL,
    NotEnded,
    RemoteProgram,
    SshHost,
    SshSession,
    _own_lines,
    _own_output,
)
from kafka_rolling_restart.hosts.ssh.connect import ClosedBeforeBanner, Links
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.model.credentials import ClientCertificate
from kafka_rolling_restart.parallel import start_thread
from kafka_rolling_restart.settings.secret import Secret
from tests.support.fakes.common import FakeClock
from tests.support.worlds.single_restart import raising


class FakeHost(SshHost):
    """A host that can refuse logins, and break a connection before or after a command is sent.

    The command "slow" blocks until ``slow_command_may_exit`` is set, and "late" times out.
    """

    def __init__(self, clock: Any = None) -> None:
        unused: Any = None
        super().__init__(unused, unused, clock or Clock())
        self.sessions: list[Any] = []
        self.logins = 0
        self.refuses_login = False
        self.breaks_before_send = False
        self.breaks_after_send = False
        self.times_out = False
        self.commands_run: list[str] = []
        self.slow_command_started = threading.Event()
        self.slow_command_may_exit = threading.Event()

    def connect(self, compresses: bool = True) -> Any:
        self.logins += 1
        if self.refuses_login:
            raise SshError("Connection refused")
        self.sessions.append(FakeSession(self))
        return self.sessions[-1]

    def query(self, command: str) -> CommandResult:
        return self.run(command, limit=1, is_query=True)

    @property
    def open_connections(self) -> int:
        return sum(session.is_open for session in self.sessions)


class FakeSession:
    def __init__(self, host: FakeHost) -> None:
        self.is_open = True
        self.commands_run: list[str] = []
        self._host = host

    def run(self, command: str, limit: float, *_: object, **__: object) -> CommandResult:
        assert self.is_open
        if self._host.breaks_before_send:
            self._host.breaks_before_send = False
            raise SshError("the connection broke")
        self._host.commands_run.append(command)
        self.commands_run.append(command)
        if self._host.breaks_after_send:
            self._host.breaks_after_send = False
            raise SshError("the connection broke", sent=True)
        if command == "slow":
            self._host.slow_command_started.set()
            self._host.slow_command_may_exit.wait(timeout=10)
        if command == "late" or self._host.times_out:
            raise NotEnded(f"`{command}` did not finish within {limit:g} s", sent=True)
        return CommandResult(command, status=0, answer="", seconds=0.1)

    def close(self) -> None:
        self.is_open = False


@pytest.fixture
def host() -> FakeHost:
    return FakeHost()


def start_slow_command(host: FakeHost) -> "Future[CommandResult]":
    """Start a command that blocks until ``host.slow_command_may_exit`` is set."""
    slow_command = start_thread(lambda: host.run("slow", limit=10))
    assert host.slow_command_started.wait(timeout=10)
    return slow_command


@pytest.mark.parametrize(
    ("fault", "options", "expected_commands"),
    [
        pytest.param(
            "breaks_after_send",
            {"is_query": True},
            ["ps", "stop", "stop"],
            id="query that was sent",
        ),
        pytest.param("breaks_before_send", {}, ["ps", "stop"], id="command that was not sent"),
    ],
)
def test_queries_and_unsent_commands_are_retried_after_reconnect(
    host: FakeHost, fault, options, expected_commands
) -> None:
    host.query("ps")  # opens the first connection
    setattr(host, fault, True)

    host.run("stop", limit=1, **options)

    assert host.commands_run == expected_commands
    assert host.logins == 2
    assert host.open_connections == 1


@pytest.mark.parametrize(
    ("fault", "options", "expected_commands", "expected_sent"),
    [
        pytest.param("breaks_after_send", {}, ["ps", "stop"], True, id="command that was sent"),
        pytest.param(
            "breaks_before_send",
            {"may_log_in": False},
            ["ps"],
            False,
            id="new login is not allowed",
        ),
    ],
)
def test_command_is_not_retried_if_it_was_sent_or_may_not_log_in(
    host: FakeHost, fault, options, expected_commands, expected_sent
) -> None:
    host.query("ps")  # opens the first connection
    setattr(host, fault, True)

    with pytest.raises(SshError) as raised:
        host.run("stop", limit=1, **options)

    assert str(raised.value) == "the connection broke"
    assert raised.value.sent is expected_sent
    assert host.commands_run == expected_commands
    assert host.logins == 1
    assert host.open_connections == 0


@pytest.mark.parametrize(
    ("command", "display_name"),
    [
        pytest.param("sh", "stop", id="with a display name"),
        pytest.param("stop", "", id="without a display name"),
    ],
)
def test_a_stop_that_may_not_log_in_is_not_sent_without_a_connection(
    host: FakeHost, command, display_name
) -> None:
    with pytest.raises(SshError, match="`stop` was not sent: not connected") as raised:
        host.run(command, limit=1, shown=display_name, may_log_in=False)
    assert not raised.value.sent
    assert host.logins == 0


def test_a_command_that_still_runs_keeps_its_connection_to_itself(host: FakeHost) -> None:
    slow_command = start_slow_command(host)
    host.query("ps")
    assert host.logins == 2
    assert host.open_connections == 2

    # Only the idle connection closes now. The busy one closes when its command exits.
    host.close()
    assert host.open_connections == 1

    host.slow_command_may_exit.set()
    wait([slow_command])
    assert host.open_connections == 0


def test_start_needs_no_new_login_while_the_stop_command_runs(host: FakeHost) -> None:
    host.keep_open(count=2)
    slow_command = start_slow_command(host)
    host.refuses_login = True
    assert host.run("start", limit=1).status == 0

    host.slow_command_may_exit.set()
    wait([slow_command])


def test_keep_open_reuses_live_connections_and_replaces_broken_ones(host: FakeHost) -> None:
    assert not host.has_spare

    host.keep_open(count=1)
    assert not host.has_spare  # the only connection is not a spare

    for _ in range(3):
        host.keep_open(count=2)
    assert host.has_spare
    assert host.logins == 2
    assert host.open_connections == 2

    host.breaks_before_send = True
    host.keep_open(count=2)
    assert host.logins == 3
    assert host.open_connections == 2


def test_refused_login_is_retried_immediately_only_for_a_start(
    host: FakeHost,
) -> None:
    host.refuses_login = True
    with pytest.raises(SshError, match="Connection refused"):
        host.keep_open(count=1)  # a roll does this before it stops the broker
    for _ in range(5):
        with pytest.raises(SshError, match="Connection refused"):
            host.query("ps")
    # The queries repeated the remembered error without another login attempt.
    assert host.logins == 1

    host.refuses_login = False
    assert host.run("start", limit=1).status == 0


def test_query_retries_the_login_10_s_after_a_refusal() -> None:
    """Queries are sent at 0 s, 9.5 s and 10 s. Only the first and the last attempt a login."""
    clock = FakeClock()
    clock.time = 0.0  # the monotonic clock starts at 0 when the machine boots
    host = FakeHost(clock)
    host.refuses_login = True
    for seconds, expected_logins in ((0, 1), (9.5, 1), (0.5, 2)):
        clock.sleep(seconds)
        with pytest.raises(SshError, match="Connection refused"):
            host.query("ps")
        assert host.logins == expected_logins


def test_start_reconnects_if_all_kept_connections_broke(host: FakeHost) -> None:
    """Two logins open two connections. One connection breaks before the start command is sent.

    The tool then discards both connections, and logs in a third time to send the start.
    """
    host.keep_open(count=2)
    host.breaks_before_send = True

    assert host.run("start", limit=1).status == 0
    assert host.commands_run[-1] == "start"
    assert host.logins == 3
    assert host.open_connections == 1


def test_query_timeout_keeps_connections_and_start_uses_an_idle_one(
    host: FakeHost,
) -> None:
    """On a busy host, `ps` may time out although the connections are fine.

    The start needs an idle connection, because sshd may allow one command on each (MaxSessions).
    """
    host.keep_open(count=2)
    host.refuses_login = True

    # On the fake host, the command "late" always times out.
    with pytest.raises(SshError, match="did not finish"):
        host.query("late")
    host.run("start", limit=1)
    (idle_session,) = (session for session in host.sessions if "late" not in session.commands_run)
    assert idle_session.commands_run[-1] == "start"

    # Even repeated timeouts close no connection and cause no new login.
    for _ in range(4):
        with pytest.raises(SshError, match="did not finish"):
            host.query("late")
    assert host.run("start", limit=1).status == 0
    assert host.logins == 2
    assert host.open_connections == 2


def test_connection_is_closed_after_its_command_times_out(host: FakeHost) -> None:
    """The host is closed while a command is still running.

    `close` leaves that command's connection open. The connection must close when the command times
    out.
    """
    slow_command = start_slow_command(host)
    host.close()
    host.times_out = True
    host.slow_command_may_exit.set()
    wait([slow_command])

    assert host.open_connections == 0


class FakeChannel:
    """A channel whose command never exits. Optionally, sending fails or the host closes it."""

    closed = False

    def __init__(self, send_fails: bool, closes_channel: bool) -> None:
        self._send_fails = send_fails
        self.eof_received = self._closes_channel = closes_channel

    def exec_command(self, _command: str) -> None:
        if self._send_fails:
            raise EOFError

    def sendall(self, _text: bytes) -> None:
        raise OSError("Socket is closed")

    def shutdown_write(self) -> None:
        pass

    def recv_ready(self) -> bool:
        return False

    recv_stderr_ready = recv_ready

    def exit_status_ready(self) -> bool:
        return self._closes_channel

    def recv_exit_status(self) -> int:
        return -1  # what paramiko returns for a channel that was closed without a status

    def close(self) -> None:
        pass

    def get_transport(self) -> Any:
        return SimpleNamespace(is_active=lambda: True)


class EndlessOutputChannel(FakeChannel):
    """The command has exited, but a child process keeps the channel open and may keep printing."""

    def __init__(self, keeps_printing: bool = True) -> None:
        super().__init__(send_fails=False, closes_channel=True)
        self.eof_received = False
        self._keeps_printing = keeps_printing

    def recv_ready(self) -> bool:
        return self._keeps_printing

    def recv(self, _size: int) -> bytes:
        return b"x"

    def recv_exit_status(self) -> int:
        return 0


class LateOutputChannel(EndlessOutputChannel):
    """A channel whose last output arrives together with EOF, just after the first poll."""

    poll_count = 0

    def recv_ready(self) -> bool:
        self.poll_count += 1
        self.eof_received = True
        return self.poll_count == 2


class FakeTransport:
    def __init__(
        self, can_open: bool = True, can_send: bool = True, closes_channel: bool = False
    ) -> None:
        self._can_open = can_open
        self._can_send = can_send
        self._closes_channel = closes_channel
        self.timeout: float | None = None

    def open_session(self, timeout: float | None = None) -> FakeChannel:
        self.timeout = timeout
        if not self._can_open:
            raise EOFError
        return FakeChannel(not self._can_send, self._closes_channel)


def make_session(transport: Any) -> SshSession:
    return SshSession(transport, Links(), "n1")


@pytest.mark.parametrize(
    ("transport", "expected_sent", "expected_message"),
    [
        pytest.param(
            FakeTransport(can_open=False),
            False,
            "`stop` was not sent: the connection timed out or was closed",
            id="channel does not open",
        ),
        pytest.param(
            FakeTransport(can_send=False), True, "lost while `stop` was running", id="sending fails"
        ),
        pytest.param(
            FakeTransport(closes_channel=True),
            True,
            "lost while `stop` was running: the host closed the session",
            id="host closes the channel",
        ),
        pytest.param(FakeTransport(), True, "`stop` did not finish within 0 s", id="timeout"),
    ],
)
def test_channel_failure_reports_whether_the_command_was_sent(
    transport, expected_sent, expected_message
) -> None:
    with pytest.raises(SshError, match=expected_message) as raised:
        make_session(transport).run("stop", limit=0.05)

    assert raised.value.sent is expected_sent
    assert isinstance(raised.value, NotEnded) is ("did not finish" in expected_message)
    assert transport.timeout == OPEN_CHANNEL_TIMEOUT_S


@pytest.mark.parametrize(
    ("length", "expected_message"),
    [
        (300, "`x{300}` did not finish"),
        (301, r"`x{300}\.\.\.` did not finish"),
    ],
)
def test_command_in_an_error_is_shortened_to_300_characters(length, expected_message) -> None:
    with pytest.raises(SshError, match=expected_message):
        make_session(FakeTransport()).run("sh", limit=0.05, shown="x" * length)


def test_a_long_command_is_masked_before_it_is_shortened() -> None:
    with pytest.raises(NotEnded) as raised:
        make_session(FakeTransport()).run(
            "sh", limit=0.05, shown=f"hook --token 'open sesame {'x' * 300}'"
        )
    assert "sesame" not in str(raised.value)


def test_command_is_not_sent_if_a_blocker_appears() -> None:
    with pytest.raises(SshError, match="`stop` was not sent: broker 2 is down") as raised:
        make_session(FakeTransport()).run(
            "stop", limit=0.05, find_blocker=lambda: "broker 2 is down"
        )
    assert not raised.value.sent


@pytest.mark.parametrize(
    ("keeps_printing", "grace_s", "drain_s"),
    [
        pytest.param(True, 0.1, math.inf, id="GRACE_S limits endless output"),
        pytest.param(False, math.inf, 0.1, id="DRAIN_S limits the wait on a silent channel"),
    ],
)
def test_output_after_the_command_exits_is_read_only_briefly(
    monkeypatch: pytest.MonkeyPatch, keeps_printing: bool, grace_s: float, drain_s: float
) -> None:
    """The command has exited, but a child process keeps the channel open forever.

    Two time limits can end the reading. Each case disables one limit, so the test hangs if the
    other limit does not work.
    """
    monkeypatch.setattr(client, "GRACE_S", grace_s)
    monkeypatch.setattr(client, "DRAIN_S", drain_s)
    exit_code, *_ = client._read_until_exit(EndlessOutputChannel(keeps_printing), deadline=math.inf)

    assert exit_code == 0


def test_output_that_arrives_with_the_exit_code_is_read() -> None:
    """The channel's first poll is empty, and its second poll delivers "x" on stdout."""
    channel = LateOutputChannel()
    assert client._read_until_exit(channel, deadline=math.inf) == (0, "", "x")
    assert channel.poll_count == 3  # polling stops at the first empty poll after EOF


def test_login_timeout_covers_opening_the_first_session() -> None:
    """PAM's session modules run after authentication, and can delay the first session."""
    transport = FakeTransport()
    session = make_session(transport)
    session.open_first(limit=60.0)
    assert transport.timeout == 60.0

    # The first command uses the channel that is already open.
    transport.timeout = None
    with pytest.raises(SshError, match="did not finish within"):
        session.run("true", limit=0.05)
    assert transport.timeout is None

    # The second command opens a new channel with the normal timeout.
    with pytest.raises(SshError, match="did not finish within"):
        session.run("true", limit=0.05)
    assert transport.timeout == OPEN_CHANNEL_TIMEOUT_S


class EchoServer(paramiko.ServerInterface):
    """An SSH server that accepts any user. Each command echoes its input until it reads "end".

    With ``delays_session``, opening a session blocks, as it does with a slow PAM module.
    """

    def __init__(self, delays_session: bool = False) -> None:
        self.may_open_session = threading.Event()
        if not delays_session:
            self.may_open_session.set()

    def check_auth_none(self, username: str) -> int:
        return AUTH_SUCCESSFUL

    def check_channel_request(self, kind: str, chanid: int) -> int:
        self.may_open_session.wait(timeout=10)
        return OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel: paramiko.Channel, command: bytes) -> bool:
        def echo() -> None:
            with channel:
                while (text := channel.recv(TAIL)) and text != b"end\n":
                    channel.sendall(text)

        start_thread(echo)
        return True


@contextmanager
def logged_in(host: EchoServer) -> Iterator[SshSession]:
    client_socket, server_socket = socket.socketpair()
    server = paramiko.Transport(server_socket)
    transport = paramiko.Transport(client_socket)
    with closing(server), closing(transport):
        server.add_server_key(paramiko.ECDSAKey.generate())
        server.start_server(threading.Event(), host)
        transport.start_client(timeout=10)
        transport.auth_none("me")
        yield SshSession(transport, Links(), "ssh me@n1")
        host.may_open_session.set()


def test_session_timeout_after_the_login_is_reported() -> None:
    with logged_in(EchoServer(delays_session=True)) as session, pytest.raises(SshError) as raised:
        session.open_first(limit=0.3)
    expected_message = "ssh me@n1: logged in, but the host did not open a session within 0.3 s."

    assert str(raised.value).startswith(expected_message)
    assert raised.value.code == "ssh-unreachable"


def test_remote_program_responds_to_input_until_it_exits() -> None:
    """The tool talks to the guard script on a broker's host in this way.

    The server echoes its input, so the program prints each line that it is sent.
    """
    with logged_in(EchoServer()) as session:
        program = RemoteProgram(session, "guard", "script\nresting\n")
        assert program.prints("resting", limit=10)
        program.say("acting")
        assert not program.prints("resting", limit=0.05)
        program.say("resting")
        assert program.prints("resting", limit=10)

        # "end" makes the program exit. A wait then returns at once, and more input is dropped.
        program.say("end")
        assert not program.prints("resting", limit=3600)
        program.say("resting")

        # A program cannot be launched at all if its channel does not open.
        with pytest.raises(SshError, match="`guard` was not sent: .* was closed") as raised:
            RemoteProgram(make_session(FakeTransport(can_open=False)), "guard", "")
    assert raised.value.code == "ssh-unreachable"


def test_command_on_an_already_closed_channel_is_reported_as_not_sent() -> None:
    """A login leaves a channel open for the first command, and sshd may close it meanwhile."""
    session = make_session(FakeTransport())
    session.open_first(limit=1)
    session._first.closed = True
    with pytest.raises(SshError, match="`start` was not sent: .* was closed") as raised:
        session.run("start", limit=1)

    assert not raised.value.sent


@pytest.mark.parametrize(
    ("raw_output", "expected_output"),
    [
        pytest.param(f"tput: No value for $TERM\n{BEGIN}\n0\n", "0", id="warning from the profile"),
        pytest.param(f"+ sh -c 'echo {BEGIN}'\n{BEGIN}\n", "", id="shell trace"),
        pytest.param(f"{BEGIN}\nsudo: no\n  tty\n", "sudo: no\n  tty", id="several lines"),
        pytest.param(f"\n{BEGIN}\n\n{BEGIN}\n0\n", "0", id="stdout and stderr are merged"),
        pytest.param("Welcome to kafka1\n0\n", "", id="the command never ran"),
        pytest.param(
            f"word=sesame\n{'x' * TAIL}",
            "x" * TAIL,
            id="truncated first line may have lost the name of a secret",
        ),
    ],
)
def test_shell_startup_output_is_ignored(raw_output, expected_output) -> None:
    """The command's own output starts after the line `BEGIN`. Only `TAIL` bytes are kept."""
    assert _own_lines(raw_output.encode()) == expected_output


def test_partial_first_line_of_truncated_output_is_dropped() -> None:
    """The tool keeps only the last `TAIL` bytes, so output of that size may begin in mid-line."""
    assert _own_output(stdout=b"x" * TAIL + b"\nend", stderr=b"") == ("end", "")


def test_error_from_the_login_shell_is_kept_if_the_command_never_ran() -> None:
    stdout, stderr = _own_output(stdout=b"", stderr=b"This account is not available")
    assert stdout == ""
    assert stderr == "This account is not available"


class PrintsAndHangs(FakeChannel):
    def __init__(self, output):
        super().__init__(send_fails=False, closes_channel=False)
        self._chunks = [output.encode()]

    def recv_ready(self):
        return bool(self._chunks)

    def recv(self, _size):
        return self._chunks.pop()


CLOUD_IMAGE_NOTICE = 'Please login as the user "admin" rather than the user "root".'


@pytest.mark.parametrize(
    ("output", "secret", "shown"),
    [
        (f"{CLOUD_IMAGE_NOTICE}\n\n", None, CLOUD_IMAGE_NOTICE),
        ("token=hunter2", None, "token=***"),
        ("hunter2", Secret("hunter2"), ""),
        (f"Welcome\n{BEGIN}\nhunter2", None, ""),
    ],
    ids=["forced command", "masked", "echoed password", "the command's own output"],
)
def test_timeout_shows_only_what_a_forced_command_printed(output, secret, shown):
    transport = FakeTransport()
    transport.open_session = lambda timeout: PrintsAndHangs(output)
    with pytest.raises(NotEnded) as raised:
        SshSession(transport, Links(), "ssh root@n1").run("id -u", 0.01, secret)

    assert str(raised.value).partition("(ssh root@n1) printed: ")[2] == shown
    assert "hunter2" not in str(raised.value)


def test_timeout_during_a_slow_login_says_that_the_command_may_still_run():
    transport = FakeTransport()
    transport.open_session = lambda timeout: PrintsAndHangs("tput: No value for $TERM")
    with pytest.raises(NotEnded, match="had not begun yet, and may still run") as raised:
        SshSession(transport, Links(), "ssh root@n1").run("id -u", 0.01)

    assert raised.value.sent


@pytest.mark.parametrize(
    ("cause", "after_s", "is_kept"),
    [
        (ClosedBeforeBanner(), 20, True),
        (ClosedBeforeBanner(), 300, False),
        (ConnectionRefusedError(), 20, False),
    ],
)
def test_refusal_is_remembered_during_a_penalty_of_sshd(cause, after_s, is_kept) -> None:
    closed = SshError("closed", code="ssh-unreachable")
    closed.__cause__ = cause
    clock = FakeClock()
    host = SshHost(None, None, clock)

    for error in LoginRefused("expired", is_by_jump_host=False), closed:
        host._log_in = raising(error)
        with pytest.raises(SshError):
            host.connect()
        clock.sleep(after_s)

    assert (host.login_refusal is not None) == is_kept


@pytest.mark.parametrize(
    ("has_commands", "has_sent_password", "logins"),
    [(True, False, 2), (True, True, 1), (False, False, 1)],
)
def test_refused_login_gets_a_second_try_only_after_match_exec_and_without_a_password(
    monkeypatch, has_commands, has_sent_password, logins
) -> None:
    monkeypatch.setattr(client, "run_match_commands", lambda _target: has_commands)
    host = SshHost(None, None, Clock())
    host._log_in = lambda _compresses: "session"
    host.connect()
    attempts = []

    def refuse(_compresses):
        attempts.append(1)
        raise LoginRefused("no", is_by_jump_host=False, has_sent_password=has_sent_password)

    host._log_in = refuse
    for _ in range(2):
        with pytest.raises(LoginRefused):
            host.connect()

    assert len(attempts) == logins + 1


def test_jump_host_never_gets_an_expired_certificate_during_a_reboot(monkeypatch) -> None:
    """Each certificate lasts 25 s, and the host behind the jump host is silent."""
    clock = FakeClock()
    renewals = []
    ages = []
    monkeypatch.setattr(client, "run_match_commands", lambda _target: renewals.append(clock.now()))
    host = SshHost(None, None, clock)
    host.certificates = [ClientCertificate("old", datetime(2020, 1, 1, tzinfo=timezone.utc))]

    def time_out(_compresses):
        ages.append(clock.now() - renewals[-1])
        raise SshError("no connection", code="ssh-unreachable")

    host._log_in = time_out
    for _ in range(18):
        with pytest.raises(SshError):
            host.connect()
        clock.sleep(10)

    assert max(ages) < 25
    assert len(renewals) == 9
