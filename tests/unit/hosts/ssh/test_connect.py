"""The way to a host, on real sockets: sshd drops logins where too many are unfinished."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import paramiko
import pytest
from paramiko.common import AUTH_SUCCESSFUL, OPEN_SUCCEEDED

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.ssh.client import SshHost, SshSession
from kafka_rolling_restart.hosts.ssh.config import Target, Timeouts
from kafka_rolling_restart.hosts.ssh.connect import (
    HUNG_UP_S,
    UNFINISHED,
    Access,
    Links,
    Turns,
    _prefer,
    failure_reason,
)
from kafka_rolling_restart.hosts.ssh.login import Credentials
from kafka_rolling_restart.parallel import in_parallel
from kafka_rolling_restart.settings.secret import Passwords, Secret, Secrets
from tests.lab.ssh_harness import print_warning
from tests.support.fakes.sockets import listening

HOST_KEY = paramiko.ECDSAKey.generate()
OURS, OTHER = (
    f"{key.get_name()} {key.get_base64()}" for key in (HOST_KEY, paramiko.ECDSAKey.generate())
)


class HangsUp:
    """Closes each connection before the banner, once ``wanted`` of them are open."""

    def __init__(self, wanted: int = 1) -> None:
        self._all_here = threading.Barrier(wanted)
        self._lock = threading.Lock()
        self._open = self.most = self.count = 0

    def serve(self, connection: socket.socket) -> None:
        with connection:
            with self._lock:
                self._open += 1
                self.count += 1
                self.most = max(self.most, self._open)
            self._all_here.wait(10)
            time.sleep(0.05)  # for one too many
            with self._lock:
                self._open -= 1


class Sshd(paramiko.ServerInterface):
    """Shows `HOST_KEY`, and takes any password."""

    def __init__(self) -> None:
        self.passwords: list[str] = []

    def serve(self, connection: socket.socket) -> None:
        server = paramiko.Transport(connection)
        server.add_server_key(HOST_KEY)
        server.start_server(threading.Event(), self)

    def check_auth_password(self, username: str, password: str) -> int:
        self.passwords.append(password)
        return AUTH_SUCCESSFUL

    def check_channel_request(self, kind: str, chanid: int) -> int:
        return OPEN_SUCCEEDED


@pytest.fixture
def sshd() -> Sshd:
    return Sshd()


@pytest.fixture
def target(sshd: Sshd, tmp_path: Path) -> Iterator[Target]:
    """The host of ``sshd``, whose key is known."""
    (tmp_path / "known").write_text(f"127.0.0.1 {OURS}\n")
    with listening(sshd.serve) as port:
        yield Target("n1", "127.0.0.1", port, "me", known_hosts=(tmp_path / "known",))


def log_in(target: Target) -> SshSession:
    credentials = Credentials(Secrets({}, None), Passwords(ssh=Secret("hunter2")))
    return SshHost(target, Access(credentials, "/bin/sh", print_warning), Clock()).connect()


def refusal(port: int, access: Access, limit: float = 15.0) -> str:
    target = Target("n1", "127.0.0.1", port, "me", agent="", timeouts=Timeouts(limit))
    with pytest.raises(SshError) as raised:
        SshHost(target, access, Clock()).connect()
    return str(raised.value)


def test_disconnect_before_the_banner_is_retried_once() -> None:
    server, slept = HangsUp(), list[float]()
    credentials = Credentials(Secrets({}, None), Passwords())
    with listening(server.serve) as port:
        said = refusal(port, Access(credentials, "/bin/sh", print_warning, sleep=slept.append))
    assert (server.count, slept) == (2, [0.0, HUNG_UP_S]) and "MaxStartups" in said


@pytest.mark.parametrize("says", [b"", b"SSH-2.0-x\r\n"])
def test_timeout_or_disconnect_after_the_banner_is_not_retried(says: bytes) -> None:
    """A second login could be one wrong password too many."""
    heard: list[bytes] = []

    def serve(connection: socket.socket) -> None:
        with connection:
            heard.append(connection.recv(1000))
            connection.sendall(says)
            while not says and connection.recv(1000):
                pass

    credentials = Credentials(Secrets({}, None), Passwords())
    with listening(serve) as port:
        refusal(port, Access(credentials, "/bin/sh", print_warning, sleep=lambda _: None), 0.5)
    assert len(heard) == 1


@pytest.mark.parametrize(
    ("known", "revoked", "adds", "code"),
    [
        (OURS, OTHER, False, "login-refused"),
        ("", "", True, "login-refused"),
        ("", "", False, "host-key-unknown"),
        (OTHER, "", True, "host-key-changed"),
        (OURS, OURS, True, "host-key-revoked"),
    ],
)
def test_login_requires_a_trusted_host_key(
    tmp_path: Path, known: str, revoked: str, adds: bool, code: str
) -> None:
    keys, revoked_keys = tmp_path / "known", tmp_path / "revoked"
    revoked_keys.write_text(revoked)
    codes = list[str]()
    access = Access(
        Credentials(Secrets({}, None), Passwords()),
        "/bin/sh",
        warn=lambda _text, code: codes.append(code),
    )
    with listening(Sshd().serve) as port, pytest.raises(SshError) as raised:
        keys.write_text(f"[127.0.0.1]:{port} {known}\n")
        target = Target(
            *("n1", "127.0.0.1", port, "me"),
            known_hosts=(keys,),
            revoked_keys=revoked_keys,
            adds_unknown=adds,
        )
        SshHost(target, access, Clock()).connect()
    assert raised.value.code == code
    assert codes == ["host-key-added"] * (adds and not known)
    assert (OURS in keys.read_text()) is (code in ("login-refused", "host-key-revoked"))
    forget = f"ssh-keygen -f {keys} -R '[127.0.0.1]:{port}' && ssh "
    assert (forget in str(raised.value)) is (code == "host-key-changed")


def test_verifiable_host_key_types_are_preferred() -> None:
    """It shows the first kind that it has. paramiko before 5.0 also offers SHA-1 (ssh-rsa)."""
    plain = ("rsa-sha2-512", "ssh-ed25519", "ssh-rsa")
    certified = ("rsa-sha2-512-cert-v01@openssh.com", "ssh-ed25519-cert-v01@openssh.com")
    for has_authority, asked in ((False, plain), (True, certified + plain)):
        options = SimpleNamespace(key_types=("ssh-ed25519", "ssh-rsa", "rsa-sha2-512"))
        transport = SimpleNamespace(get_security_options=lambda options=options: options)
        _prefer(transport, ["ssh-rsa"], has_authority)
        assert options.key_types == asked


def test_password_is_never_sent_to_a_jump_host(sshd: Sshd, target: Target) -> None:
    with pytest.raises(SshError, match=r"\(jump host for n2\): login refused"):
        log_in(replace(target, name="n2", via=(target,)))
    assert sshd.passwords == []
    log_in(target).close()
    assert sshd.passwords == ["hunter2"]


@pytest.mark.skipif(not hasattr(socket, "TCP_USER_TIMEOUT"), reason="needs Linux")
def test_a_connection_breaks_after_30_s_without_an_acknowledgement(target: Target) -> None:
    with closing(log_in(target)) as session:
        connection = session.transport.sock
        assert connection.getsockopt(socket.IPPROTO_TCP, socket.TCP_USER_TIMEOUT) == 30_000


def test_failure_reason_has_no_errno_and_is_never_empty() -> None:
    assert failure_reason(OSError(111, "Connection refused")) == "Connection refused"
    assert failure_reason(EOFError()) == "EOFError"


def test_socket_opened_by_an_abandoned_login_is_closed() -> None:
    links, connection = Links(), socket.socket()
    links.close()
    with pytest.raises(SshError, match="this run has closed the connection"):
        links.add(connection)
    assert connection.fileno() == -1


def test_concurrent_logins_to_one_host_are_limited() -> None:
    server = HangsUp(UNFINISHED)
    credentials = Credentials(Secrets({}, None), Passwords())
    access = Access(credentials, "/bin/sh", print_warning, sleep=lambda _: None)
    with listening(server.serve) as port:
        in_parallel({one: lambda: refusal(port, access) for one in range(2 * UNFINISHED)})
    assert (server.count, server.most) == (4 * UNFINISHED, UNFINISHED)


def test_login_waits_for_a_free_slot_until_the_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    turns = Turns()
    ends = [turns.take(0.0) for _ in range(UNFINISHED)]
    looks: list[int] = []

    def monotonic() -> float:
        looks.append(1)
        if len(looks) == 3:  # another login ends after the third wait
            ends[0]()
        return 0.0

    monkeypatch.setattr(time, "monotonic", monotonic)
    assert turns.take(0.01) == ends[0] and len(looks) == 3
    monkeypatch.setattr(time, "monotonic", lambda: 1.0)
    assert turns.take(0.01) != ends[0]
