"""Many commands over few logins, on a host that is as long as its answers."""

import math
import socket
import threading
from collections.abc import Iterator
from concurrent.futures import Future, wait
from contextlib import closing, contextmanager
from typing import Any

import paramiko
import pytest
from paramiko.common import AUTH_SUCCESSFUL, OPEN_SUCCEEDED

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import SshError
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
from kafka_rolling_restart.hosts.ssh.connect import Links
from kafka_rolling_restart.model.broker import CommandResult
from kafka_rolling_restart.parallel import start_thread
from tests.support.fakes.common import FakeClock


class FakeHost(SshHost):
    """A host that lets us in or not, and whose sessions break on demand: before a command is sent,
    or after."""

    def __init__(self, clock: Any = None) -> None:
        unused: Any = None
        super().__init__(unused, unused, clock or Clock())
        self.sessions: list[Any] = []
        self.logins = 0
        self.refuses = self.breaks_before = self.breaks_after = self.is_late = False
        self.ran: list[str] = []
        self.runs_slow, self.may_end = threading.Event(), threading.Event()

    def connect(self) -> Any:
        self.logins += 1
        if self.refuses:
            raise SshError("Connection refused")
        self.sessions.append(FakeSession(self))
        return self.sessions[-1]

    def ask(self, command: str) -> CommandResult:
        return self.run(command, 1, is_query=True)

    @property
    def open(self) -> int:
        return sum(session.is_open for session in self.sessions)


class FakeSession:
    def __init__(self, host: FakeHost) -> None:
        self.is_open = True
        self.ran: list[str] = []
        self._host = host

    def run(self, command: str, limit: float, *_: object, **__: object) -> CommandResult:
        assert self.is_open
        if self._host.breaks_before:
            self._host.breaks_before = False
            raise SshError("the connection broke")
        self._host.ran.append(command)
        self.ran.append(command)
        if self._host.breaks_after:
            self._host.breaks_after = False
            raise SshError("the connection broke", sent=True)
        if command == "slow":
            self._host.runs_slow.set()
            self._host.may_end.wait(10)
        if command == "late" or self._host.is_late:
            raise NotEnded(f"`{command}` did not finish within {limit:g} s", sent=True)
        return CommandResult(command, 0, "", 0.1)

    def close(self) -> None:
        self.is_open = False


@pytest.fixture
def host() -> FakeHost:
    return FakeHost()


def started_slow(host: FakeHost) -> "Future[CommandResult]":
    """Run a command that ends when the host lets it; return once it runs."""
    slow = start_thread(lambda: host.run("slow", 10))
    assert host.runs_slow.wait(10)
    return slow


@pytest.mark.parametrize(
    ("breaks", "how", "ran", "logins", "sent"),
    [
        ("breaks_after", {"is_query": True}, ["ps", "stop", "stop"], 2, None),
        ("breaks_after", {}, ["ps", "stop"], 1, True),
        ("breaks_before", {}, ["ps", "stop"], 2, None),
        ("breaks_before", {"may_log_in": False}, ["ps"], 1, False),
    ],
)
def test_only_unsent_or_harmless_commands_are_retried_after_reconnect(
    host: FakeHost, breaks: str, how: Any, ran: list[str], logins: int, sent: bool | None
) -> None:
    host.ask("ps")
    setattr(host, breaks, True)
    was_sent = None
    try:
        host.run("stop", 1, **how)
    except SshError as error:
        assert str(error) == "the connection broke"
        was_sent = error.sent
    assert (was_sent, host.ran, host.logins) == (sent, ran, logins)
    assert host.open == (1 if sent is None else 0)


def test_a_stop_that_may_not_log_in_is_not_sent_without_a_connection(host: FakeHost) -> None:
    for command, shown in (("sh", "stop"), ("stop", "")):
        with pytest.raises(SshError, match="`stop` was not sent: not connected") as raised:
            host.run(command, 1, shown=shown, may_log_in=False)
        assert not raised.value.sent and host.logins == 0


def test_a_command_that_still_runs_keeps_its_connection_to_itself(host: FakeHost) -> None:
    slow = started_slow(host)
    host.ask("ps")
    assert host.logins == 2 and host.open == 2
    host.close()
    assert host.open == 1
    host.may_end.set()
    wait([slow])
    assert host.open == 0


def test_start_needs_no_new_login_while_the_stop_command_runs(host: FakeHost) -> None:
    host.keep_open(2)
    slow = started_slow(host)
    host.refuses = True
    assert host.run("start", 1).status == 0
    host.may_end.set()
    wait([slow])


def test_keep_open_reuses_live_connections_and_replaces_broken_ones(host: FakeHost) -> None:
    assert not host.has_spare
    host.keep_open(1)
    assert not host.has_spare  # one is to spare only beside another
    for _ in range(3):
        host.keep_open(2)
    assert host.has_spare and (host.logins, host.open) == (2, 2)
    host.breaks_before = True
    host.keep_open(2)
    assert (host.logins, host.open) == (3, 2)


def test_refused_login_is_retried_immediately_only_for_a_start(
    host: FakeHost,
) -> None:
    host.refuses = True
    with pytest.raises(SshError, match="Connection refused"):
        host.keep_open(1)  # before anything is stopped
    for _ in range(5):
        with pytest.raises(SshError, match="Connection refused"):
            host.ask("ps")
    assert host.logins == 1
    host.refuses = False
    assert host.run("start", 1).status == 0


def test_query_retries_the_login_10_s_after_a_refusal() -> None:
    clock = FakeClock()
    clock.time = 0.0  # this machine has just booted
    host = FakeHost(clock)
    host.refuses = True
    for seconds, logins in ((0, 1), (9.5, 1), (0.5, 2)):
        clock.sleep(seconds)
        with pytest.raises(SshError, match="Connection refused"):
            host.ask("ps")
        assert host.logins == logins


def test_start_reconnects_if_all_kept_connections_broke(host: FakeHost) -> None:
    host.keep_open(2)
    host.breaks_before = True
    assert host.run("start", 1).status == 0
    assert host.ran[-1] == "start" and (host.logins, host.open) == (3, 1)


def test_query_timeout_keeps_connections_and_start_uses_an_idle_one(
    host: FakeHost,
) -> None:
    """`ps` may take longer than its limit on a busy host: its connections are well all the same.
    sshd may allow one command at a time in each (MaxSessions)."""
    host.keep_open(2)
    host.refuses = True
    for late in range(5):
        with pytest.raises(SshError, match="did not finish"):
            host.ask("late")
        if late == 0:
            host.run("start", 1)
            (quiet,) = (session for session in host.sessions if "late" not in session.ran)
            assert quiet.ran[-1] == "start"
    assert host.run("start", 1).status == 0 and (host.logins, host.open) == (2, 2)


def test_connection_is_closed_after_its_command_times_out(host: FakeHost) -> None:
    slow = started_slow(host)
    host.close()
    host.is_late = True
    host.may_end.set()
    wait([slow])
    assert host.open == 0


class FakeChannel:
    """A channel on which a command never ends, unless its sending fails, or the host closes it."""

    closed = False

    def __init__(self, fails: bool, closes: bool) -> None:
        self._fails = fails
        self.eof_received = self._closes = closes

    def exec_command(self, _command: str) -> None:
        if self._fails:
            raise EOFError

    def sendall(self, _text: bytes) -> None:
        raise OSError("Socket is closed")

    def shutdown_write(self) -> None:
        pass

    def recv_ready(self) -> bool:
        return False

    recv_stderr_ready = recv_ready

    def exit_status_ready(self) -> bool:
        return self._closes

    def recv_exit_status(self) -> int:
        return -1  # what paramiko returns for a channel that was closed without a status

    def close(self) -> None:
        pass


class Loud(FakeChannel):
    """Its command has ended, and left behind what prints without an end, or nothing."""

    def __init__(self, prints: bool = True) -> None:
        super().__init__(fails=False, closes=True)
        self.eof_received, self._prints = False, prints

    def recv_ready(self) -> bool:
        return self._prints

    def recv(self, _size: int) -> bytes:
        return b"x"

    def recv_exit_status(self) -> int:
        return 0


class Sudden(Loud):
    """Its last output arrives with its end, right after the first look for output."""

    looks = 0

    def recv_ready(self) -> bool:
        self.looks += 1
        self.eof_received = True
        return self.looks == 2


class FakeTransport:
    def __init__(self, opens: bool = True, sends: bool = True, closes: bool = False) -> None:
        self._opens, self._sends, self._closes = opens, sends, closes
        self.timeout: float | None = None

    def open_session(self, timeout: float | None = None) -> FakeChannel:
        self.timeout = timeout
        if not self._opens:
            raise EOFError
        return FakeChannel(not self._sends, self._closes)


def over(transport: Any) -> SshSession:
    return SshSession(transport, Links(), "n1")


def test_channel_failure_reports_whether_the_command_was_sent() -> None:
    for transport, sent, words in (
        (FakeTransport(opens=False), False, "`stop` was not sent: the host closed the"),
        (FakeTransport(sends=False), True, "lost while `stop` was running"),
        (FakeTransport(closes=True), True, "lost while `stop` was running"),
        (FakeTransport(), True, "`stop` did not finish within 0 s"),
    ):
        with pytest.raises(SshError, match=words) as raised:
            over(transport).run("stop", 0.05)
        assert raised.value.sent is sent
        assert isinstance(raised.value, NotEnded) is ("did not finish" in words)
        assert transport.timeout == OPEN_CHANNEL_TIMEOUT_S
    for length, words in (
        (300, "`x{300}` did not finish"),
        (301, r"`x{300}\.\.\.` did not finish"),
    ):
        with pytest.raises(SshError, match=words):
            over(FakeTransport()).run("sh", 0.05, shown="x" * length)


def test_a_long_command_is_masked_before_it_is_shortened() -> None:
    with pytest.raises(NotEnded) as raised:
        over(FakeTransport()).run("sh", 0.05, shown=f"hook --token 'open sesame {'x' * 300}'")
    assert "sesame" not in str(raised.value)


def test_command_is_not_sent_if_a_blocker_appears() -> None:
    with pytest.raises(SshError, match="`stop` was not sent: broker 2 is down") as raised:
        over(FakeTransport()).run("stop", 0.05, find_blocker=lambda: "broker 2 is down")
    assert not raised.value.sent


@pytest.mark.parametrize("prints", [True, False])
def test_output_after_the_command_exits_is_read_only_briefly(
    monkeypatch: pytest.MonkeyPatch, prints: bool
) -> None:
    monkeypatch.setattr(client, "GRACE_S", 0.1 if prints else math.inf)
    monkeypatch.setattr(client, "DRAIN_S", math.inf if prints else 0.1)
    status, *_ = client._read_until_exit(Loud(prints), deadline=math.inf)
    assert status == 0


def test_output_that_arrives_with_the_exit_code_is_read() -> None:
    channel = Sudden()
    assert client._read_until_exit(channel, deadline=math.inf) == (0, "", "x")
    assert channel.looks == 3  # no more output is waited for after the end of the streams


def test_login_timeout_covers_opening_the_first_session() -> None:
    """PAM's session modules run when the login has succeeded already."""
    transport = FakeTransport()
    session = over(transport)
    session.open_first(60.0)
    assert transport.timeout == 60.0
    transport.timeout = None
    for used in (
        None,
        OPEN_CHANNEL_TIMEOUT_S,
    ):  # the first command goes over the channel that is open
        with pytest.raises(SshError, match="did not finish within"):
            session.run("true", 0.05)
        assert transport.timeout == used


class Server(paramiko.ServerInterface):
    """Lets everybody in. Its PAM may hold up the session; its programs repeat what they read."""

    def __init__(self, is_held_up: bool = False) -> None:
        self.goes_on = threading.Event()
        if not is_held_up:
            self.goes_on.set()

    def check_auth_none(self, username: str) -> int:
        return AUTH_SUCCESSFUL

    def check_channel_request(self, kind: str, chanid: int) -> int:
        self.goes_on.wait(10)
        return OPEN_SUCCEEDED

    def check_channel_exec_request(self, channel: paramiko.Channel, command: bytes) -> bool:
        def repeat() -> None:
            with channel:
                while (text := channel.recv(TAIL)) and text != b"end\n":
                    channel.sendall(text)

        start_thread(repeat)
        return True


@contextmanager
def logged_in(host: Server) -> Iterator[SshSession]:
    ours, theirs = socket.socketpair()
    server, transport = paramiko.Transport(theirs), paramiko.Transport(ours)
    with closing(server), closing(transport):
        server.add_server_key(paramiko.ECDSAKey.generate())
        server.start_server(threading.Event(), host)
        transport.start_client(timeout=10)
        transport.auth_none("me")
        yield SshSession(transport, Links(), "ssh me@n1")
        host.goes_on.set()


def test_session_timeout_after_the_login_is_reported() -> None:
    with logged_in(Server(is_held_up=True)) as session, pytest.raises(SshError) as raised:
        session.open_first(0.3)
    told = "ssh me@n1: logged in, but the host did not open a session within 0.3 s."
    assert str(raised.value).startswith(told) and raised.value.code == "ssh-unreachable"


def test_remote_program_responds_to_input_until_it_exits() -> None:
    """As the guard of a broker does."""
    with logged_in(Server()) as session:
        talk = RemoteProgram(session, "guard", "script\nresting\n")
        assert talk.prints("resting", 10)
        talk.say("acting")
        assert not talk.prints("resting", 0.05)
        talk.say("resting")
        assert talk.prints("resting", 10)
        talk.say("end")
        assert not talk.prints("resting", 3600)  # a program that has ended is not waited for
        talk.say("resting")  # which is lost
        with pytest.raises(SshError, match="`guard` was not sent: the host closed") as raised:
            RemoteProgram(over(FakeTransport(opens=False)), "guard", "")
    assert raised.value.code == "ssh-unreachable"


def test_command_on_an_already_closed_channel_is_reported_as_not_sent() -> None:
    """A login leaves a channel open for the first command, and sshd may close it meanwhile."""
    session = over(FakeTransport())
    session.open_first(1)
    session._first.closed = True
    with pytest.raises(SshError, match="`start` was not sent: the host closed") as raised:
        session.run("start", 1)
    assert not raised.value.sent


def test_shell_startup_output_is_ignored() -> None:
    wanted = {
        f"tput: No value for $TERM\n{BEGIN}\n0\n": "0",
        f"+ sh -c 'echo {BEGIN}'\n{BEGIN}\n": "",
        f"{BEGIN}\nsudo: no\n  tty\n": "sudo: no\n  tty",
        f"\n{BEGIN}\n\n{BEGIN}\n0\n": "0",  # both streams in one
        "Welcome to kafka1\n0\n": "",  # whatever ran there, it was not our command
        f"word=sesame\n{'x' * TAIL}": "x" * TAIL,  # the cut took the name of a secret
    }
    assert {written: _own_lines(written.encode()) for written in wanted} == wanted
    assert _own_output(b"x" * TAIL + b"\nend", b"") == ("end", "")
    assert _own_output(b"", b"This account is not available") == (
        "",
        "This account is not available",
    )
