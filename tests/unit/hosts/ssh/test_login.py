"""What is offered to a host at a login: keys that nobody else can read, and the password where it
belongs."""

import os
import socket
import threading
import time
from base64 import b64decode
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

import paramiko
import pytest
from cryptography.hazmat.primitives.asymmetric import ec, rsa
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    KeySerializationEncryption,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    SSHCertificateBuilder,
    SSHCertificateType,
)

from kafka_rolling_restart.hosts.ssh.config import KEYBOARD, PASSWORD, PUBLIC_KEY, Target
from kafka_rolling_restart.hosts.ssh.login import Credentials
from kafka_rolling_restart.parallel import in_parallel, start_thread
from kafka_rolling_restart.settings.secret import Passwords, Secret, Secrets

WORD = "hunter2"
PRIVATE = {
    "ed25519": Ed25519PrivateKey.generate(),
    "ecdsa": ec.generate_private_key(ec.SECP256R1()),
    "rsa": rsa.generate_private_key(65537, 2048),
}


class FakeTransport:
    """A server that takes no key, and a password by the ways that it allows."""

    def __init__(self, *allowed: str, right: str = WORD) -> None:
        self._allowed = list(allowed)
        self._right = right
        self._is_in = False
        self.tried: list[tuple[str, str]] = []
        self.keys: list[paramiko.PKey] = []

    def is_authenticated(self) -> bool:
        return self._is_in

    def is_active(self) -> bool:
        return True

    def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
        self.keys.append(key)
        self.tried.append((PUBLIC_KEY, ""))
        raise paramiko.AuthenticationException

    def auth_password(self, user: str, password: str, fallback: bool = True) -> list[str]:
        assert not fallback
        return self._judge(PASSWORD, password)

    def auth_interactive(self, user: str, handler: Callable[..., list[str]]) -> list[str]:
        assert handler("", "", []) == []
        assert handler("", "", [("your name: ", True)]) == [""]
        return self._judge(KEYBOARD, *handler("", "", [("Password: ", False)]))

    def _judge(self, way: str, password: str) -> list[str]:
        self.tried.append((way, password))
        if way not in self._allowed:
            raise paramiko.BadAuthenticationType("", self._allowed)
        if password != self._right:
            raise paramiko.AuthenticationException
        self._is_in = True
        return []


def target(*methods: str, keys: tuple[Path, ...] = ()) -> Target:
    ways = frozenset(methods or (PUBLIC_KEY, PASSWORD, KEYBOARD))
    return Target("n1", "n1", 22, "me", keys, True, True, methods=ways)


WITH_PASSWORD, WITH_KEY = Passwords(ssh=Secret(WORD)), Passwords(passphrase=Secret(WORD))


def log_in(
    transport: FakeTransport, host: Target, ours: Passwords = WITH_PASSWORD, is_last: bool = True
) -> str:
    """Return why the host refused us, or nothing."""
    credentials = Credentials(Secrets({}, None), ours)
    credentials.open([host])
    try:
        credentials.log_in(transport, host, is_last)
    except paramiko.AuthenticationException as refusal:
        return f"{refusal} "
    return ""


def test_password_is_tried_with_the_allowed_methods() -> None:
    for allowed, methods, tried in (
        ([PASSWORD], [], [PASSWORD]),
        ([KEYBOARD], [], [PASSWORD, KEYBOARD]),
        ([KEYBOARD, PASSWORD], [KEYBOARD], [KEYBOARD]),
        ([PASSWORD], [PASSWORD], [PASSWORD]),
    ):
        transport = FakeTransport(*allowed)
        assert log_in(transport, target(*methods)) == "" and transport.is_authenticated()
        assert transport.tried == [(way, WORD) for way in tried]


def test_a_wrong_password_is_tried_once() -> None:
    for allowed, tried, said in (
        ([PASSWORD, KEYBOARD], [PASSWORD], "it refused the password "),
        ([KEYBOARD], [PASSWORD, KEYBOARD], f"it refused the password; it allows {KEYBOARD} "),
    ):
        transport = FakeTransport(*allowed, right="another")
        assert log_in(transport, target(), Passwords(ssh=Secret(WORD))) == said
        assert transport.tried == [(way, WORD) for way in tried]


def test_password_is_not_sent_as_the_second_factor() -> None:
    class TwoFactors(FakeTransport):
        def auth_password(self, user: str, password: str, fallback: bool = True) -> list[str]:
            return [KEYBOARD]

    transport = TwoFactors(KEYBOARD)
    assert f"it allows {KEYBOARD}" in log_in(transport, target())
    assert transport.tried == []


@pytest.mark.parametrize("right", [WORD, "another"])
def test_a_password_goes_to_all_hosts_only_after_one_has_accepted_it(right: str) -> None:
    """A domain locks the account after a few wrong tries."""

    accepted, others = threading.Event(), threading.Barrier(8, timeout=10)

    class Slow(FakeTransport):
        def _judge(self, way: str, password: str) -> list[str]:
            if accepted.is_set():
                others.wait()  # they do not wait for each other
            time.sleep(0.05)  # for others to try meanwhile
            accepted.set()
            return super()._judge(way, password)

    ours, hosts = Passwords(ssh=Secret(WORD)), [Slow(PASSWORD, right=right) for _ in range(9)]
    said = in_parallel({host: partial(log_in, host, target(), ours) for host in hosts})
    assert sum(len(host.tried) for host in hosts) == (9 if right == WORD else 1)
    spared = [text for text in said.values() if "was not sent: n1 already rejected it" in text]
    assert len(spared) == (0 if right == WORD else 8)


def test_jump_host_and_key_only_host_get_no_password() -> None:
    transport = FakeTransport(PASSWORD, KEYBOARD)
    said = log_in(transport, target(), is_last=False) + log_in(transport, target(PUBLIC_KEY))
    assert said.count("no key or password was available") == 2
    assert "PreferredAuthentications excludes it)" in said
    assert "no password was sent" not in log_in(transport, target(PUBLIC_KEY), Passwords())
    assert transport.tried == []


def written(path: Path, private: Any = PRIVATE["ed25519"], *how: Any, mode: int = 0o600) -> Path:
    how = how or (PrivateFormat.OpenSSH, NoEncryption())
    path.write_bytes(private.private_bytes(Encoding.PEM, *how))
    path.chmod(mode)
    return path


@pytest.fixture
def locked(tmp_path: Path) -> Path:
    """A key with the passphrase `WORD`."""
    lock = PrivateFormat.OpenSSH.encryption_builder().kdf_rounds(1).build(WORD.encode())
    return written(tmp_path / "locked", PRIVATE["ed25519"], PrivateFormat.OpenSSH, lock)


def public_line(kind: str) -> bytes:
    return PRIVATE[kind].public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)


@pytest.fixture
def agent() -> Iterator[str]:
    """The socket of an agent that lists two keys, of which only one has a comment."""
    keys = paramiko.Message().add_byte(b"\x0c").add_int(2)  # SSH_AGENT_IDENTITIES_ANSWER
    for kind, comment in (("ed25519", "me@laptop"), ("ecdsa", "")):
        keys.add_string(b64decode(public_line(kind).split()[1])).add_string(comment)

    def serve() -> None:
        while True:
            with listener.accept()[0] as connection:
                connection.recv(100)
                connection.sendall(paramiko.Message().add_string(keys.asbytes()).asbytes())

    with (
        TemporaryDirectory(dir="/tmp") as folder,  # the path of a socket has at most 107 bytes
        socket.create_server(f"{folder}/agent", family=socket.AF_UNIX) as listener,
    ):
        start_thread(serve)
        yield listener.getsockname()
        with suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)


def test_login_failure_lists_the_credentials_offered_and_withheld(
    tmp_path: Path, locked: Path, agent: str
) -> None:
    class HungUp(FakeTransport):
        def is_active(self) -> bool:
            return False

    class NoKeys(FakeTransport):
        def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
            raise paramiko.BadAuthenticationType("", ["gssapi-with-mic"])

    key, mistyped = written(tmp_path / "key"), Secret(WORD)
    mistyped.trial.end("n2", is_right=False)
    with_key, with_agent = (
        target(keys=(key,)),
        replace(target(), agent=agent, identities_only=False),
    )
    spared = "and the password was not sent: n2 already rejected it"
    for transport, host, password, said in (
        (
            FakeTransport(),
            with_agent,
            None,
            "the agent's me@laptop, the agent's ecdsa-sha2-nistp256",
        ),
        (FakeTransport(), target(keys=(locked,)), None, f"is encrypted: run ssh-add {locked}, or"),
        (FakeTransport(), with_key, mistyped, f"it refused {key}, {spared}"),
        (FakeTransport(), target(), mistyped, f"no key was available, {spared}"),
        (NoKeys(), with_key, Secret(WORD), "it allows gssapi-with-mic"),
        (HungUp(), target(), None, "no key or password was available"),
    ):
        assert said in log_in(transport, host, Passwords(ssh=password))


def test_private_key_with_open_permissions_is_rejected(tmp_path: Path) -> None:
    for mode in (0o644, 0o640, 0o604, 0o610):
        key, transport = written(tmp_path / "key", mode=mode), FakeTransport()
        said = log_in(transport, target(keys=(key,)), WITH_KEY)
        assert f"mode {mode:04o}), so ssh also refuses it: chmod 600 " in said
        assert transport.tried == []


def test_permission_check_skips_public_keys_and_other_users_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """ssh takes these, too: a container may get its key as a file of root."""
    key, public = written(tmp_path / "key", mode=0o644), tmp_path / "key.pub"
    public.write_bytes(public_line("ed25519"))
    assert "chmod" not in log_in(FakeTransport(), target(keys=(public,)), Passwords())
    monkeypatch.setattr(os, "getuid", lambda: key.stat().st_uid + 1)
    assert log_in(FakeTransport(), target(keys=(key,)), Passwords()) == f"it refused {key} "


FORMATS = [
    (kind, form)
    for kind in PRIVATE
    for form in (PrivateFormat.OpenSSH, PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL)
    if kind != "ed25519" or form is not PrivateFormat.TraditionalOpenSSL  # there is no such format
]


@pytest.mark.parametrize("lock", [NoEncryption(), BestAvailableEncryption(WORD.encode())])
@pytest.mark.parametrize(("kind", "form"), FORMATS)
def test_a_key_is_read_in_every_format_that_ssh_takes(
    tmp_path: Path, kind: str, form: PrivateFormat, lock: KeySerializationEncryption
) -> None:
    private, transport = PRIVATE[kind], FakeTransport()
    assert log_in(
        transport, target(keys=(written(tmp_path / "key", private, form, lock),)), WITH_KEY
    )
    assert [key.get_base64() for key in transport.keys] == [public_line(kind).split()[1].decode()]
    assert transport.keys[0].can_sign()


def test_passphrase_prompt_repeats_until_it_is_correct(locked: Path) -> None:
    host = target(keys=(locked,))
    typed, transport = ["never asked for", WORD, "another"], FakeTransport()
    credentials = Credentials(Secrets({}, lambda _: typed.pop()), WITH_PASSWORD)
    credentials.open([host, host])
    with pytest.raises(paramiko.AuthenticationException):
        credentials.log_in(transport, host)
    assert (len(transport.keys), typed) == (1, ["never asked for"])


def test_default_key_passphrase_is_prompted_only_as_a_last_resort(
    tmp_path: Path, locked: Path
) -> None:
    for others, ours, methods, left in (
        ((), Passwords(), (), []),
        ((written(tmp_path / "id_rsa"),), Passwords(), (), [WORD]),
        ((), WITH_PASSWORD, (), [WORD]),
        ((), WITH_PASSWORD, (PUBLIC_KEY,), []),
    ):
        typed = [WORD]
        host = replace(target(*methods, keys=(locked, *others)), names_keys=False)
        Credentials(Secrets({}, lambda _, typed=typed: typed.pop()), ours).open([host])
        assert typed == left


def test_passphrase_is_prompted_if_any_host_has_no_agent(
    tmp_path: Path, locked: Path, agent: str
) -> None:
    lock = BestAvailableEncryption(WORD.encode())
    not_held = written(tmp_path / "id_rsa", PRIVATE["rsa"], PrivateFormat.PKCS8, lock)
    for key, agents, left in (
        (locked, [agent, ""], []),
        (not_held, [agent, ""], []),
        (not_held, [agent], [WORD]),
    ):
        typed = [WORD]
        hosts = [replace(target(keys=(key,)), names_keys=False, agent=path) for path in agents]
        Credentials(Secrets({}, lambda _, typed=typed: typed.pop()), Passwords()).open(hosts)
        assert typed == left


def test_certificate_is_offered_first_with_its_own_key(tmp_path: Path) -> None:
    keys = tuple(written(tmp_path / kind, PRIVATE[kind]) for kind in ("ecdsa", "ed25519"))
    builder = SSHCertificateBuilder(PRIVATE["ed25519"].public_key(), 1, SSHCertificateType.USER)
    certificate = builder.valid_for_all_principals().valid_after(0).valid_before(2**40)
    signed = certificate.sign(PRIVATE["ecdsa"]).public_bytes()
    (tmp_path / "ed25519-cert.pub").write_bytes(signed)
    transport = FakeTransport()
    log_in(transport, target(keys=keys), WITH_KEY)
    shown = [(key.get_name(), key.public_blob is not None) for key in transport.keys]
    plain = [("ecdsa-sha2-nistp256", False), ("ssh-ed25519", False)]
    assert shown == [("ssh-ed25519", True), *plain]


def test_no_key_is_offered_if_public_key_authentication_is_off(tmp_path: Path) -> None:
    transport = FakeTransport(PASSWORD)
    log_in(transport, target(PASSWORD, keys=(written(tmp_path / "key"),)))
    assert transport.tried == [(PASSWORD, WORD)]


def test_second_factor_without_prompts_succeeds(tmp_path: Path) -> None:
    """As PAM does for a user who has none (nullok)."""

    class Silent(FakeTransport):
        def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
            return [KEYBOARD]

        def auth_interactive(self, user: str, handler: Callable[..., list[str]]) -> list[str]:
            self._is_in = handler("", "", []) == []
            return []

    class Asking(Silent):
        is_open = True

        def auth_interactive(self, user: str, handler: Callable[..., list[str]]) -> list[str]:
            assert handler("", "", [("Code: ", False)]) == [] and not self.is_open
            raise paramiko.AuthenticationException

        def close(self) -> None:
            self.is_open = False

    key = written(tmp_path / "key")
    for transport in Silent(), Asking():
        is_refused = bool(log_in(transport, target(keys=(key,)), WITH_KEY))
        assert is_refused is isinstance(transport, Asking)  # a wrong answer would be counted
