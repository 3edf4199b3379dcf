"""Which keys, certificates and passwords an SSH login offers, and which it withholds."""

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

SECRET = "hunter2"
PRIVATE_KEYS = {
    "ed25519": Ed25519PrivateKey.generate(),
    "ecdsa": ec.generate_private_key(ec.SECP256R1()),
    "rsa": rsa.generate_private_key(public_exponent=65537, key_size=2048),
}


class FakeTransport:
    """A server that rejects every key, and accepts the password through ``server_methods``."""

    def __init__(self, *server_methods: str, correct_password: str = SECRET) -> None:
        self._server_methods = list(server_methods)
        self._correct_password = correct_password
        self._is_authenticated = False
        self.attempts: list[tuple[str, str]] = []
        self.offered_keys: list[paramiko.PKey] = []

    def is_authenticated(self) -> bool:
        return self._is_authenticated

    def is_active(self) -> bool:
        return True

    def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
        self.offered_keys.append(key)
        self.attempts.append((PUBLIC_KEY, ""))
        raise paramiko.AuthenticationException

    def auth_password(self, user: str, password: str, fallback: bool = True) -> list[str]:
        assert not fallback
        return self._check_password(PASSWORD, password)

    def auth_interactive(self, user: str, handler: Callable[..., list[str]]) -> list[str]:
        assert handler("", "", []) == []
        assert handler("", "", [("your name: ", True)]) == [""]
        return self._check_password(KEYBOARD, *handler("", "", [("Password: ", False)]))

    def _check_password(self, method: str, password: str) -> list[str]:
        self.attempts.append((method, password))
        if method not in self._server_methods:
            raise paramiko.BadAuthenticationType("", self._server_methods)
        if password != self._correct_password:
            raise paramiko.AuthenticationException
        self._is_authenticated = True
        return []


def make_target(*client_methods: str, keys: tuple[Path, ...] = ()) -> Target:
    enabled_methods = frozenset(client_methods or (PUBLIC_KEY, PASSWORD, KEYBOARD))
    return Target(
        "n1",
        address="n1",
        port=22,
        user="me",
        keys=keys,
        names_keys=True,
        identities_only=True,
        methods=enabled_methods,
    )


WITH_PASSWORD = Passwords(ssh=Secret(SECRET))
WITH_PASSPHRASE = Passwords(passphrase=Secret(SECRET))


def login_error(
    transport: FakeTransport,
    host: Target,
    passwords: Passwords = WITH_PASSWORD,
    is_last: bool = True,
) -> str:
    """Log in. Return the error followed by a space, or an empty string on success."""
    credentials = Credentials(Secrets(environ={}, ask=None), passwords)
    credentials.open([host])
    try:
        credentials.log_in(transport, host, is_last)
    except paramiko.AuthenticationException as refusal:
        return f"{refusal} "
    return ""


@pytest.mark.parametrize(
    ("server_methods", "client_methods", "expected_methods"),
    [
        pytest.param([PASSWORD], [], [PASSWORD], id="server allows password"),
        pytest.param([KEYBOARD], [], [PASSWORD, KEYBOARD], id="fallback to keyboard-interactive"),
        pytest.param(
            [KEYBOARD, PASSWORD],
            [KEYBOARD],
            [KEYBOARD],
            id="client allows only keyboard-interactive",
        ),
        pytest.param([PASSWORD], [PASSWORD], [PASSWORD], id="client allows only password"),
    ],
)
def test_password_is_tried_with_the_allowed_methods(
    server_methods, client_methods, expected_methods
) -> None:
    """The client's password is `SECRET`. Empty ``client_methods`` allow every method."""
    transport = FakeTransport(*server_methods)

    assert login_error(transport, make_target(*client_methods)) == ""
    assert transport.is_authenticated()
    assert transport.attempts == [(method, SECRET) for method in expected_methods]


@pytest.mark.parametrize(
    ("server_methods", "expected_methods", "expected_message"),
    [
        pytest.param(
            [PASSWORD, KEYBOARD],
            [PASSWORD],
            "it refused the password ",
            id="server allows both methods",
        ),
        pytest.param(
            [KEYBOARD],
            [PASSWORD, KEYBOARD],
            f"it refused the password; it allows {KEYBOARD} ",
            id="server allows only keyboard-interactive",
        ),
    ],
)
def test_a_wrong_password_is_tried_once(server_methods, expected_methods, expected_message) -> None:
    """If the server rejects the password, the tool does not try it with another method.

    In the second case, the server refuses the `password` method without checking the password. The
    tool then falls back to keyboard-interactive.
    """
    transport = FakeTransport(*server_methods, correct_password="another")
    assert login_error(transport, make_target(), Passwords(ssh=Secret(SECRET))) == expected_message
    assert transport.attempts == [(method, SECRET) for method in expected_methods]


def test_password_is_not_sent_as_the_second_factor() -> None:
    """The server accepts the password, and then demands keyboard-interactive as well."""

    class TwoFactorTransport(FakeTransport):
        def auth_password(self, user: str, password: str, fallback: bool = True) -> list[str]:
            return [KEYBOARD]

    transport = TwoFactorTransport(KEYBOARD)

    assert f"it allows {KEYBOARD}" in login_error(transport, make_target())
    # The overridden method records nothing, so any attempt would be keyboard-interactive.
    assert transport.attempts == []


@pytest.mark.parametrize(
    ("correct_password", "expected_attempts", "expected_withheld"),
    [pytest.param(SECRET, 9, 0, id="accepted"), pytest.param("another", 1, 8, id="rejected")],
)
def test_a_password_goes_to_all_hosts_only_after_one_has_accepted_it(
    correct_password: str, expected_attempts: int, expected_withheld: int
) -> None:
    """Nine logins start at once. Nine attempts with a wrong password could lock the account.

    The tool therefore tries the password on one host first. The other eight hosts get it only if
    that host accepts it.
    """
    host_count = 9
    first_attempt_done = threading.Event()
    remaining_logins = threading.Barrier(host_count - 1, timeout=10)

    class SlowTransport(FakeTransport):
        def _check_password(self, method: str, password: str) -> list[str]:
            if first_attempt_done.is_set():
                remaining_logins.wait()  # fails unless the remaining logins run concurrently
            time.sleep(0.05)  # gives the other logins a chance to send the password too early
            first_attempt_done.set()
            return super()._check_password(method, password)

    passwords = Passwords(ssh=Secret(SECRET))
    hosts = [SlowTransport(PASSWORD, correct_password=correct_password) for _ in range(host_count)]

    errors = in_parallel(
        {host: partial(login_error, host, make_target(), passwords) for host in hosts}
    )

    withheld_errors = [
        error for error in errors.values() if "was not sent: n1 already rejected it" in error
    ]

    assert sum(len(host.attempts) for host in hosts) == expected_attempts
    assert len(withheld_errors) == expected_withheld


def test_jump_host_and_key_only_host_get_no_password() -> None:
    """`login_error` has a password by default. ``is_last=False`` makes the host a jump host."""
    transport = FakeTransport(PASSWORD, KEYBOARD)

    jump_host_error = login_error(transport, make_target(), is_last=False)
    key_only_error = login_error(transport, make_target(PUBLIC_KEY))

    assert jump_host_error.count("no key or password was available") == 1
    assert key_only_error.count("no key or password was available") == 1
    assert "PreferredAuthentications excludes it)" in key_only_error
    # If the user gave no password, the error does not claim that one was withheld.
    assert "no password was sent" not in login_error(
        transport, make_target(PUBLIC_KEY), Passwords()
    )
    assert transport.attempts == []


def write_key(
    path: Path,
    private_key: Any = PRIVATE_KEYS["ed25519"],
    key_format: PrivateFormat = PrivateFormat.OpenSSH,
    encryption: KeySerializationEncryption | None = None,
    mode: int = 0o600,
) -> Path:
    path.write_bytes(
        private_key.private_bytes(Encoding.PEM, key_format, encryption or NoEncryption())
    )
    path.chmod(mode)
    return path


@pytest.fixture
def encrypted_key(tmp_path: Path) -> Path:
    """A key with the passphrase `SECRET`."""
    encryption = PrivateFormat.OpenSSH.encryption_builder().kdf_rounds(1).build(SECRET.encode())
    return write_key(
        tmp_path / "locked", PRIVATE_KEYS["ed25519"], PrivateFormat.OpenSSH, encryption
    )


def public_line(key_type: str) -> bytes:
    return PRIVATE_KEYS[key_type].public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH)


@pytest.fixture
def agent() -> Iterator[str]:
    """The socket of an agent that lists two keys, of which only one has a comment."""
    keys = paramiko.Message().add_byte(b"\x0c").add_int(2)  # SSH_AGENT_IDENTITIES_ANSWER
    for key_type, comment in (("ed25519", "me@laptop"), ("ecdsa", "")):
        keys.add_string(b64decode(public_line(key_type).split()[1])).add_string(comment)

    def serve() -> None:
        while True:
            with listener.accept()[0] as connection:
                connection.recv(100)
                connection.sendall(paramiko.Message().add_string(keys.asbytes()).asbytes())

    with (
        TemporaryDirectory(dir="/tmp") as directory,  # socket paths are limited to 107 bytes
        socket.create_server(f"{directory}/agent", family=socket.AF_UNIX) as listener,
    ):
        start_thread(serve)
        yield listener.getsockname()
        with suppress(OSError):
            listener.shutdown(socket.SHUT_RDWR)


def test_login_failure_lists_the_credentials_offered_and_withheld(
    tmp_path: Path, encrypted_key: Path, agent: str
) -> None:
    """Each login fails, and its error must say what was offered, or why something was not."""

    class ClosedTransport(FakeTransport):
        def is_active(self) -> bool:
            return False

    class KerberosOnlyTransport(FakeTransport):
        def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
            raise paramiko.BadAuthenticationType("", ["gssapi-with-mic"])

    key = write_key(tmp_path / "key")
    rejected_password = Secret(SECRET)
    rejected_password.trial.end("n2", is_right=False)  # host n2 has rejected it
    key_target = make_target(keys=(key,))
    agent_target = replace(make_target(), agent=agent, identities_only=False)
    withheld_text = "and the password was not sent: n2 already rejected it"
    for transport, host, password, expected_message in (
        # No password. The agent has a key with a comment, and an ECDSA key without one.
        (
            FakeTransport(),
            agent_target,
            None,
            "the agent's me@laptop, the agent's ecdsa-sha2-nistp256",
        ),
        # No password, and no passphrase for the only key.
        (
            FakeTransport(),
            make_target(keys=(encrypted_key,)),
            None,
            f"is encrypted: run ssh-add {encrypted_key}, or",
        ),
        # The rejected password is withheld, with or without a key.
        (FakeTransport(), key_target, rejected_password, f"it refused {key}, {withheld_text}"),
        (
            FakeTransport(),
            make_target(),
            rejected_password,
            f"no key was available, {withheld_text}",
        ),
        # The server supports none of our methods.
        (KerberosOnlyTransport(), key_target, Secret(SECRET), "it allows gssapi-with-mic"),
        # There is nothing to offer, and the server has disconnected.
        (ClosedTransport(), make_target(), None, "no key or password was available"),
    ):
        assert expected_message in login_error(transport, host, Passwords(ssh=password))


@pytest.mark.parametrize(
    "mode",
    [
        pytest.param(0o644, id="readable by all"),
        pytest.param(0o640, id="readable by the group"),
        pytest.param(0o604, id="readable by others"),
        pytest.param(0o610, id="executable by the group"),
    ],
)
def test_private_key_with_open_permissions_is_rejected(tmp_path: Path, mode) -> None:
    key = write_key(tmp_path / "key", mode=mode)
    transport = FakeTransport()
    message = login_error(transport, make_target(keys=(key,)), WITH_PASSPHRASE)

    assert f"mode {mode:04o}), so ssh also refuses it: chmod 600 " in message
    assert transport.attempts == []


def test_permission_check_skips_public_keys_and_other_users_keys(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The tool rejects a world-readable key file only if it is the user's own private key.

    ssh applies the same rule. In a container, for example, a mounted key may belong to root.
    """
    key = write_key(tmp_path / "key", mode=0o644)
    public_key_file = tmp_path / "key.pub"
    public_key_file.write_bytes(public_line("ed25519"))
    assert "chmod" not in login_error(
        FakeTransport(), make_target(keys=(public_key_file,)), Passwords()
    )

    # The key now belongs to another user. "It refused" shows that the server was offered the key.
    monkeypatch.setattr(os, "getuid", lambda: key.stat().st_uid + 1)
    assert (
        login_error(FakeTransport(), make_target(keys=(key,)), Passwords()) == f"it refused {key} "
    )


FORMATS = [
    (key_type, key_format)
    for key_type in PRIVATE_KEYS
    for key_format in (PrivateFormat.OpenSSH, PrivateFormat.PKCS8, PrivateFormat.TraditionalOpenSSL)
    # Ed25519 keys have no traditional OpenSSL format.
    if key_type != "ed25519" or key_format is not PrivateFormat.TraditionalOpenSSL
]


@pytest.mark.parametrize("encryption", [NoEncryption(), BestAvailableEncryption(SECRET.encode())])
@pytest.mark.parametrize(("key_type", "key_format"), FORMATS)
def test_a_key_is_read_in_every_format_that_ssh_accepts(
    tmp_path: Path, key_type: str, key_format: PrivateFormat, encryption: KeySerializationEncryption
) -> None:
    key_file = write_key(tmp_path / "key", PRIVATE_KEYS[key_type], key_format, encryption)
    expected_base64 = public_line(key_type).split()[1].decode()
    transport = FakeTransport()

    error = login_error(transport, make_target(keys=(key_file,)), WITH_PASSPHRASE)

    assert error  # the fake server rejects every key
    assert [key.get_base64() for key in transport.offered_keys] == [expected_base64]
    assert transport.offered_keys[0].can_sign()


def test_passphrase_prompt_repeats_until_it_is_correct(encrypted_key: Path) -> None:
    """The passphrase is `SECRET`. The key is unlocked once, although two hosts use it."""
    host = make_target(keys=(encrypted_key,))
    replies = ["another", SECRET, "never asked for"]
    transport = FakeTransport()
    credentials = Credentials(Secrets(environ={}, ask=lambda _: replies.pop(0)), WITH_PASSWORD)
    credentials.open([host, host])
    # The fake server rejects every key.
    with pytest.raises(paramiko.AuthenticationException):
        credentials.log_in(transport, host)

    assert len(transport.offered_keys) == 1
    assert replies == ["never asked for"]


def count_passphrase_prompts(hosts: list[Target], passwords: Passwords) -> int:
    prompts = []

    def enter_passphrase(prompt: str) -> str:
        prompts.append(prompt)
        return SECRET

    Credentials(Secrets(environ={}, ask=enter_passphrase), passwords).open(hosts)
    return len(prompts)


def test_default_key_passphrase_is_prompted_only_as_a_last_resort(
    tmp_path: Path, encrypted_key: Path
) -> None:
    # With names_keys=False, the keys are ssh's defaults and do not come from IdentityFile.
    host = replace(make_target(keys=(encrypted_key,)), names_keys=False)
    host_with_plain_key = replace(host, keys=(encrypted_key, write_key(tmp_path / "id_rsa")))
    key_only_host = replace(host, methods=frozenset([PUBLIC_KEY]))

    assert count_passphrase_prompts([host], Passwords()) == 1
    assert count_passphrase_prompts([host_with_plain_key], Passwords()) == 0
    assert count_passphrase_prompts([host], WITH_PASSWORD) == 0
    assert count_passphrase_prompts([key_only_host], WITH_PASSWORD) == 1


def test_passphrase_is_prompted_if_any_host_has_no_agent(
    tmp_path: Path, encrypted_key: Path, agent: str
) -> None:
    """The only key file is an encrypted default key, which no IdentityFile names.

    A host without an agent has no other way to log in, so the passphrase is prompted for. If every
    host has an agent, the agent's keys may be enough, so there is no prompt.
    """
    encryption = BestAvailableEncryption(SECRET.encode())
    key_not_in_agent = write_key(
        tmp_path / "id_rsa", PRIVATE_KEYS["rsa"], PrivateFormat.PKCS8, encryption
    )
    key_in_agent = encrypted_key
    no_agent = ""

    for key, agent_per_host, expected_prompts in (
        (key_in_agent, [agent, no_agent], 1),
        (key_not_in_agent, [agent, no_agent], 1),
        (key_not_in_agent, [agent], 0),
    ):
        hosts = [
            replace(make_target(keys=(key,)), names_keys=False, agent=path)
            for path in agent_per_host
        ]
        assert count_passphrase_prompts(hosts, Passwords()) == expected_prompts


def test_certificate_is_offered_first_with_its_own_key(tmp_path: Path) -> None:
    keys = tuple(
        write_key(tmp_path / key_type, PRIVATE_KEYS[key_type]) for key_type in ("ecdsa", "ed25519")
    )
    certificate = (
        SSHCertificateBuilder()
        .public_key(PRIVATE_KEYS["ed25519"].public_key())
        .serial(1)
        .type(SSHCertificateType.USER)
        .valid_for_all_principals()
        .valid_after(0)
        .valid_before(2**40)
        .sign(PRIVATE_KEYS["ecdsa"])
    )
    (tmp_path / "ed25519-cert.pub").write_bytes(certificate.public_bytes())
    transport = FakeTransport()

    login_error(transport, make_target(keys=keys), WITH_PASSPHRASE)

    offered_types = [key.get_name() for key in transport.offered_keys]
    has_certificate = [key.public_blob is not None for key in transport.offered_keys]

    # The certified Ed25519 key comes first, then both plain keys in their configured order.
    assert offered_types == ["ssh-ed25519", "ecdsa-sha2-nistp256", "ssh-ed25519"]
    assert has_certificate == [True, False, False]


def test_no_key_is_offered_if_public_key_authentication_is_off(tmp_path: Path) -> None:
    transport = FakeTransport(PASSWORD)
    login_error(transport, make_target(PASSWORD, keys=(write_key(tmp_path / "key"),)))
    assert transport.attempts == [(PASSWORD, SECRET)]


def test_second_factor_without_prompts_succeeds(tmp_path: Path) -> None:
    """The server accepts the key, and then demands keyboard-interactive authentication.

    If it sends no prompt, as PAM's nullok does, the login succeeds. If it prompts for a code, the
    client disconnects without a reply, because a wrong code is recorded as a failed login.
    """

    class PromptlessTransport(FakeTransport):
        def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
            return [KEYBOARD]

        def auth_interactive(self, user: str, handler: Callable[..., list[str]]) -> list[str]:
            self._is_authenticated = handler("", "", []) == []
            return []

    class CodePromptTransport(PromptlessTransport):
        is_open = True

        def auth_interactive(self, user: str, handler: Callable[..., list[str]]) -> list[str]:
            assert handler("", "", [("Code: ", False)]) == []
            assert not self.is_open
            raise paramiko.AuthenticationException

        def close(self) -> None:
            self.is_open = False

    host = make_target(keys=(write_key(tmp_path / "key"),))

    assert not login_error(PromptlessTransport(), host, WITH_PASSPHRASE)
    assert "cannot enter a one-time code" in login_error(
        CodePromptTransport(), host, WITH_PASSPHRASE
    )


class AcceptsKeyAsFirstFactor(FakeTransport):
    def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
        return self._server_methods


@pytest.mark.parametrize(
    ("factor", "password", "is_last", "client_methods", "ending"),
    [
        (PUBLIC_KEY, "", True, [], "a key only as the first factor"),
        (PUBLIC_KEY, SECRET, True, [], "a key only as the first factor"),
        ("gssapi-with-mic", "", True, [], "it allows gssapi-with-mic"),
        (PASSWORD, "", True, [], "add --ask-ssh-password"),
        (PASSWORD, "wrong", True, [], "refused the password"),
        (PASSWORD, SECRET, False, [], "no password is sent to a jump host"),
        (PASSWORD, SECRET, True, [PUBLIC_KEY], "PreferredAuthentications excludes it)"),
    ],
)
def test_missing_second_factor_is_reported_with_the_accepted_key(
    tmp_path, factor, password, is_last, client_methods, ending
) -> None:
    key = write_key(tmp_path / "key")
    host = make_target(*client_methods, keys=(key,))
    passwords = Passwords(ssh=Secret(password) if password else None)

    message = login_error(AcceptsKeyAsFirstFactor(factor), host, passwords, is_last)

    assert message.startswith(f"it accepted {key}, but requires another factor")
    assert f"it allows {factor}" in message
    assert message.strip().endswith(ending)


@pytest.mark.parametrize(
    ("password", "beginning"),
    [
        ("", "it does not accept a key as the first factor; it allows password"),
        (SECRET, "it accepted the password, but requires another factor"),
    ],
)
def test_key_as_the_second_factor_is_not_reported_as_unavailable(tmp_path, password, beginning):
    class RequiresPasswordAndThenKey(FakeTransport):
        def auth_publickey(self, user: str, key: paramiko.PKey) -> list[str]:
            raise paramiko.BadAuthenticationType("", [PASSWORD])

        def auth_password(self, user: str, password: str, fallback: bool = True) -> list[str]:
            return [PUBLIC_KEY]

    host = make_target(keys=(write_key(tmp_path / "key"),))
    passwords = Passwords(ssh=Secret(password) if password else None)

    assert login_error(RequiresPasswordAndThenKey(), host, passwords).startswith(beginning)


def test_agent_is_blamed_only_if_it_is_gone_and_might_have_helped(tmp_path, agent) -> None:
    def is_blamed(socket_path: str, *server_methods: str) -> bool:
        target = replace(make_target(), agent=socket_path)
        return "SSH agent" in login_error(FakeTransport(*server_methods), target)

    assert is_blamed(str(tmp_path / "gone"), PUBLIC_KEY)
    assert not is_blamed(str(tmp_path / "gone"), "gssapi-with-mic")
    assert not is_blamed(agent, PUBLIC_KEY)
    assert not is_blamed("", PUBLIC_KEY)
