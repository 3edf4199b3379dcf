"""Connecting to an SSH server over real sockets: host keys, retries and concurrent logins.

sshd drops new connections while too many logins are in progress (MaxStartups).
"""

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
from paramiko.auth_handler import AuthHandler
from paramiko.common import AUTH_FAILED, AUTH_SUCCESSFUL, OPEN_SUCCEEDED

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
SERVER_KEY, OTHER_KEY = (
    f"{key.get_name()} {key.get_base64()}" for key in (HOST_KEY, paramiko.ECDSAKey.generate())
)


class DisconnectingServer:
    """Closes each connection before the SSH banner, once ``batch_size`` connections are open."""

    def __init__(self, batch_size: int = 1) -> None:
        self._batch_is_open = threading.Barrier(batch_size)
        self._lock = threading.Lock()
        self._open_count = 0
        self.max_concurrent = 0
        self.connection_count = 0

    def serve(self, connection: socket.socket) -> None:
        with connection:
            with self._lock:
                self._open_count += 1
                self.connection_count += 1
                self.max_concurrent = max(self.max_concurrent, self._open_count)
            self._batch_is_open.wait(timeout=10)
            time.sleep(0.05)  # gives a connection beyond the limit time to arrive
            with self._lock:
                self._open_count -= 1


class FakeSshd(paramiko.ServerInterface):
    """An SSH server that presents `HOST_KEY` and accepts any password."""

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
def sshd() -> FakeSshd:
    return FakeSshd()


@pytest.fixture
def target(sshd: FakeSshd, tmp_path: Path) -> Iterator[Target]:
    """A target that points at ``sshd`` and has its host key in known_hosts."""
    (tmp_path / "known").write_text(f"127.0.0.1 {SERVER_KEY}\n")
    with listening(sshd.serve) as port:
        yield Target(
            "n1", address="127.0.0.1", port=port, user="me", known_hosts=(tmp_path / "known",)
        )


def log_in(target: Target) -> SshSession:
    credentials = Credentials(Secrets(environ={}, ask=None), Passwords(ssh=Secret("hunter2")))
    return SshHost(
        target, Access(credentials, shell="/bin/sh", warn=print_warning), Clock()
    ).connect()


def login_error(port: int, access: Access, timeout_s: float = 15.0) -> str:
    target = Target(
        "n1",
        address="127.0.0.1",
        port=port,
        user="me",
        agent="",
        timeouts=Timeouts(connect=timeout_s),
    )
    with pytest.raises(SshError) as raised:
        SshHost(target, access, Clock()).connect()
    return str(raised.value)


def test_disconnect_before_the_banner_is_retried_once() -> None:
    server = DisconnectingServer()
    sleeps = list[float]()
    credentials = Credentials(Secrets(environ={}, ask=None), Passwords())
    with listening(server.serve) as port:
        message = login_error(
            port, Access(credentials, shell="/bin/sh", warn=print_warning, sleep=sleeps.append)
        )

    assert server.connection_count == 2
    # The first attempt has no delay, and the retry waits for HUNG_UP_S.
    assert sleeps == [0.0, HUNG_UP_S]
    assert "MaxStartups, PerSourceMaxStartups and PerSourcePenalties" in message


@pytest.mark.parametrize("banner", [b"", b"SSH-2.0-x\r\n"], ids=["timeout", "disconnect"])
def test_timeout_or_disconnect_after_the_banner_is_not_retried(banner: bytes) -> None:
    """The server either stays silent, or sends its banner and disconnects.

    The tool must not retry in either case. A retry could repeat a wrong password and lock the
    account.
    """
    client_banners: list[bytes] = []

    def serve(connection: socket.socket) -> None:
        with connection:
            client_banners.append(connection.recv(1000))
            connection.sendall(banner)
            while not banner and connection.recv(1000):
                pass

    credentials = Credentials(Secrets(environ={}, ask=None), Passwords())
    with listening(serve) as port:
        login_error(
            port,
            Access(credentials, shell="/bin/sh", warn=print_warning, sleep=lambda _: None),
            timeout_s=0.5,
        )

    # The client sends one banner per connection attempt.
    assert len(client_banners) == 1


@pytest.mark.parametrize(
    ("known_key", "revoked_key", "adds_unknown", "expected_code", "expected_warnings"),
    [
        pytest.param(SERVER_KEY, OTHER_KEY, False, "login-refused", [], id="known"),
        pytest.param("", "", True, "login-refused", ["host-key-added"], id="added"),
        pytest.param("", "", False, "host-key-unknown", [], id="unknown"),
        pytest.param(OTHER_KEY, "", True, "host-key-changed", [], id="changed"),
        pytest.param(SERVER_KEY, SERVER_KEY, True, "host-key-revoked", [], id="revoked"),
    ],
)
def test_login_requires_a_trusted_host_key(
    tmp_path: Path,
    known_key: str,
    revoked_key: str,
    adds_unknown: bool,
    expected_code: str,
    expected_warnings: list[str],
) -> None:
    """The client has no credentials, so "login-refused" means that it trusted the host key.

    The server presents `SERVER_KEY`. ``adds_unknown`` is StrictHostKeyChecking=accept-new.
    """
    known_hosts_file = tmp_path / "known"
    revoked_file = tmp_path / "revoked"
    revoked_file.write_text(revoked_key)
    warning_codes = list[str]()
    access = Access(
        Credentials(Secrets(environ={}, ask=None), Passwords()),
        shell="/bin/sh",
        warn=lambda _text, code: warning_codes.append(code),
    )
    with listening(FakeSshd().serve) as port, pytest.raises(SshError) as raised:
        known_hosts_file.write_text(f"[127.0.0.1]:{port} {known_key}\n")
        target = Target(
            "n1",
            address="127.0.0.1",
            port=port,
            user="me",
            known_hosts=(known_hosts_file,),
            revoked_keys=revoked_file,
            adds_unknown=adds_unknown,
        )
        SshHost(target, access, Clock()).connect()

    assert raised.value.code == expected_code
    assert warning_codes == expected_warnings

    # known_hosts ends up with the key only in the cases "known", "added" and "revoked".
    is_key_listed = SERVER_KEY in known_hosts_file.read_text()
    assert is_key_listed is (expected_code in ("login-refused", "host-key-revoked"))

    removal_command = f"ssh-keygen -f {known_hosts_file} -R '[127.0.0.1]:{port}' && ssh "
    suggests_removal = removal_command in str(raised.value)
    assert suggests_removal is (expected_code == "host-key-changed")


def test_verifiable_host_key_types_are_preferred() -> None:
    """A server presents the first key type in the client's list for which it has a key.

    The client therefore lists the types that it can verify first. Certificates lead the list if a
    CA is known. The client requests no certificate of the type ssh-rsa, which uses SHA-1.
    """
    # rsa-sha2-512 moves to the front, because the known host key is an RSA key.
    plain_types = ("rsa-sha2-512", "ssh-ed25519", "ssh-rsa")
    certificate_types = ("rsa-sha2-512-cert-v01@openssh.com", "ssh-ed25519-cert-v01@openssh.com")
    for has_ca, expected_order in ((False, plain_types), (True, certificate_types + plain_types)):
        options = SimpleNamespace(key_types=("ssh-ed25519", "ssh-rsa", "rsa-sha2-512"))
        transport = SimpleNamespace(get_security_options=lambda options=options: options)
        _prefer(transport, known=["ssh-rsa"], has_authority=has_ca)
        assert options.key_types == expected_order


def test_password_is_never_sent_to_a_jump_host(sshd: FakeSshd, target: Target) -> None:
    """`log_in` has the password "hunter2", and ``target`` points at ``sshd``."""
    with pytest.raises(SshError, match=r"\(jump host for n2\): login refused"):
        log_in(replace(target, name="n2", via=(target,)))
    assert sshd.passwords == []

    # The same server does get the password when it is the destination.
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
    """`Links` holds the sockets of one login. A closed socket has the file descriptor -1."""
    links = Links()
    connection = socket.socket()
    links.close()
    with pytest.raises(SshError, match="this run has closed the connection"):
        links.add(connection)

    assert connection.fileno() == -1


def test_concurrent_logins_to_one_host_are_limited() -> None:
    login_limit = UNFINISHED
    login_count = 2 * login_limit
    server = DisconnectingServer(batch_size=login_limit)
    credentials = Credentials(Secrets(environ={}, ask=None), Passwords())
    access = Access(credentials, shell="/bin/sh", warn=print_warning, sleep=lambda _: None)

    with listening(server.serve) as port:
        in_parallel({number: lambda: login_error(port, access) for number in range(login_count)})

    assert server.connection_count == 2 * login_count  # each login is retried once
    assert server.max_concurrent == login_limit


def test_login_waits_for_a_free_slot_until_the_timeout(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The tool limits concurrent logins to a host, and all slots are taken.

    `take` waits for a free slot, and returns the function that releases it. If no login succeeds
    for ``patience`` seconds, `take` gives up and returns a function that does nothing.
    """
    monkeypatch.setattr(time, "monotonic", lambda: 0.0)
    slots = Turns()
    for _ in range(UNFINISHED):  # occupy every slot
        release_slot = slots.take(patience=0.0)
    wait_count = 0

    def release_slot_after_third_wait() -> float:
        """Stand in for the clock, which `take` reads after each wait."""
        nonlocal wait_count
        wait_count += 1
        if wait_count == 3:
            release_slot()
        return 0.0

    # The clock stands still, so the login keeps waiting until a slot is released.
    monkeypatch.setattr(time, "monotonic", release_slot_after_third_wait)
    assert slots.take(patience=0.01) == release_slot
    assert wait_count == 3

    # All slots are occupied again, and this time the timeout has passed.
    monkeypatch.setattr(time, "monotonic", lambda: 1.0)
    assert slots.take(patience=0.01) != release_slot


class StrictSshd(FakeSshd):
    """Accepts one credential. Like Go's x/crypto/ssh, it allows only one service request."""

    def __init__(self, accepted, key_names):
        self._accepted = accepted
        self._key_names = key_names
        self.attempts = []

    def serve(self, connection):
        server = paramiko.Transport(connection)
        server.add_server_key(HOST_KEY)
        handler = server.auth_handler = AuthHandler(server)
        accept_service = handler._parse_service_request
        handler._parse_service_request = lambda request: (
            server.close() if self.attempts else accept_service(request)
        )
        server.start_server(threading.Event(), self)

    def _check(self, credential):
        self.attempts.append(credential)
        return AUTH_SUCCESSFUL if credential == self._accepted else AUTH_FAILED

    def get_allowed_auths(self, username):
        return "publickey," + ("keyboard-interactive" if self._accepted == "prompt" else "password")

    def check_auth_publickey(self, username, key):
        return self._check(self._key_names[key])

    def check_auth_password(self, username, password):
        return self._check("password")

    def check_auth_interactive(self, username, submethods):
        return self._check("prompt")

    def check_auth_none(self, username):
        return self._check("none")


@pytest.mark.parametrize(
    "attempts",
    [
        ["key 1", "key 2", "key 2"],  # an accepted key is sent again, with a signature
        ["key 1", "password"],
        ["key 1", "password", "prompt"],
        ["none"],
        ["key 1", "none"],
    ],
    ids=", ".join,
)
def test_login_reaches_the_accepted_method_with_one_service_request(target, tmp_path, attempts):
    names = sorted({name for name in attempts if name.startswith("key")})
    key_names = {paramiko.ECDSAKey.generate(): name for name in names}
    for key, name in key_names.items():
        key.write_private_key_file(tmp_path / name)
    password = Secret("hunter2") if "password" in attempts else None
    credentials = Credentials(Secrets(environ={}, ask=None), Passwords(ssh=password))
    server = StrictSshd(attempts[-1], key_names)

    with listening(server.serve) as port:
        target = replace(target, port=port, keys=tuple(tmp_path / name for name in names))
        credentials.open([target])
        access = Access(credentials, shell="/bin/sh", warn=print_warning)
        SshHost(target, access, Clock()).connect().close()

    assert server.attempts == attempts


def test_agent_that_has_gone_is_named_if_the_login_fails(target: Target, tmp_path: Path) -> None:
    target = replace(target, agent=str(tmp_path / "agent"))
    credentials = Credentials(Secrets(environ={}, ask=None), Passwords())
    with pytest.raises(SshError) as raised:
        SshHost(target, Access(credentials, shell="/bin/sh", warn=print_warning), Clock()).connect()

    assert raised.value.code == "login-refused"
    assert f"agent at {target.agent} does not respond: a forwarded agent" in str(raised.value)
    assert "Try:" not in str(raised.value)
    log_in(target).close()  # a password still works


def test_stale_agent_is_only_a_possible_cause_if_a_key_file_was_refused(
    target, tmp_path, monkeypatch
) -> None:
    monkeypatch.setattr(FakeSshd, "get_allowed_auths", lambda _self, _user: "publickey")
    key_file = tmp_path / "key"
    paramiko.ECDSAKey.generate().write_private_key_file(str(key_file))
    target = replace(target, agent=str(tmp_path / "agent"), keys=(key_file,))
    credentials = Credentials(Secrets(environ={}, ask=None), Passwords())
    credentials.open([target])
    with pytest.raises(SshError) as raised:
        SshHost(target, Access(credentials, shell="/bin/sh", warn=print_warning), Clock()).connect()

    assert raised.value.code == "login-refused"
    assert f"agent at {target.agent} does not respond, which matters only if" in str(raised.value)
    assert "Try: `ssh " in str(raised.value)
    assert "Use a key file" not in str(raised.value)
