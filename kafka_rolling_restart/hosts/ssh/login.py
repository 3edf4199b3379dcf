"""Log in to a host with the agent's keys, key files or a password, without useless tries."""

import base64
import copy
import io
import os
import socket
import threading
from collections.abc import Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass
from pathlib import Path
from shlex import quote
from typing import Any

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    load_ssh_private_key,
)
from paramiko import PasswordRequiredException
from paramiko.agent import AgentKey, AgentSSH
from paramiko.auth_handler import AuthHandler
from paramiko.common import cMSG_USERAUTH_REQUEST
from paramiko.pkey import PublicBlob

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.hosts.ssh.config import KEYBOARD, PASSWORD, PUBLIC_KEY, Target
from kafka_rolling_restart.settings.secret import KEY_PASSPHRASE, PREFIX, Passwords, Secret, Secrets

AGENT_S = 10.0  # for the list of its keys
TRIES = 3  # for a passphrase that is typed


@dataclass(frozen=True)
class Offer:
    """A key that may be tried. ``label`` is its name in messages."""

    label: str
    key: Any
    blob: bytes


class Credentials:
    """The keys from files, opened once before the first login, and the password, if any."""

    def __init__(self, secrets: Secrets, passwords: Passwords) -> None:
        self._secrets = secrets
        self._password = passwords.ssh
        self._passphrases = [passwords.passphrase] if passwords.passphrase else []
        self._keys: dict[Path, Offer] = {}
        self._unusable: dict[Path, str] = {}  # why a key file cannot be used

    def open(self, targets: Iterable[Target]) -> None:
        """Open the keys for hosts and for the hops to them. Ask for a passphrase if needed, once
        for each key.

        No passphrase is needed if the agent has the key, or if the key was not configured for any
        host, and there is another way to log in.
        """
        hosts = list(dict.fromkeys(hop for target in targets for hop in (*target.via, target)))
        held: dict[str, set[bytes]] = {}
        for socket_path in {host.agent for host in hosts}:
            with closing(_Agent(socket_path)) as agent:
                held[socket_path] = {key.blob for key in agent.get_keys()}
        paths = dict.fromkeys(key for host in hosts for key in host.keys)
        for path in [path for path in paths if not self._opens(path, (None, *self._passphrases))]:
            theirs = [host for host in hosts if path in host.keys]
            is_held = all(_public(path) in held[host.agent] for host in theirs)
            is_needed = any(self._needs(host, held[host.agent]) for host in theirs)
            if not is_held and is_needed and self._secrets.can_ask:
                self._unlock(path)

    def log_in(self, transport: Any, target: Target, is_last: bool = True) -> None:
        """Log in on a connection whose host key was verified. Raises `paramiko.SSHException`. Only
        the last host gets the password, never a hop."""
        refused: list[str] = []
        allowed: Sequence[str] = ()
        if PUBLIC_KEY in target.methods:
            with closing(_Agent(target.agent)) as agent:
                offers = self._offers(target, agent.get_keys())
                allowed = _offer_keys(transport, target.user, offers, refused)
        if self._password and is_last:
            with self._password.trial.turn():
                if not self._password.trial.refused_by:
                    allowed = _offer_password(transport, target, self._password, refused) or allowed
        if not self._password and KEYBOARD in target.methods & {*allowed}:
            _answer_nothing(transport, target.user)
        if not transport.is_authenticated():
            why = self._explain_refusal(transport, target, refused, allowed)
            raise paramiko.AuthenticationException("; ".join(filter(None, why)))

    def _offers(self, target: Target, held: Sequence[Any]) -> list[Offer]:
        """Return the keys in the order in which to try them, each key once.

        Unlike in OpenSSH, keys that were configured for the host come before the other keys of the
        agent: a server closes the connection after a few tries.
        """
        for path in target.keys:  # renewed together with its certificate
            if path in self._keys and _public(path) not in (b"", self._keys[path].blob):
                with suppress(OSError, ValueError, PasswordRequiredException):
                    self._keys[path] = _load(path, None)
        for key in held:
            # paramiko would show the plain key; before 5.0.1, it fails without this attribute
            is_rsa = key.get_name().startswith("ssh-rsa-cert-")
            key.public_blob = PublicBlob(key.get_name(), key.blob) if is_rsa else None
        agent = {
            key.blob: Offer(f"the agent's {key.comment or key.get_name()}", key, key.blob)
            for key in held
        }
        mine = [agent[blob] for path in target.keys if (blob := _public(path)) in agent]
        files = [self._keys[path] for path in target.keys if path in self._keys]
        others = [] if target.identities_only else list(agent.values())
        order = [*mine, *files, *others] if target.names_keys else [*mine, *others, *files]
        # read again for each login: a certificate may be valid for only a few minutes
        beside = [Path(f"{path}-cert.pub") for path in target.keys]
        certified = [
            _certified(path, [*files, *agent.values()]) for path in (*target.certificates, *beside)
        ]
        offers: dict[bytes, Offer] = {}
        for offer in (*filter(None, certified), *order):
            offers.setdefault(offer.blob, offer)
        return list(offers.values())

    def _needs(self, host: Target, held: set[bytes]) -> bool:
        """Return whether to ask for the passphrases of a host's locked keys."""
        has_password = self._password and host.methods & {PASSWORD, KEYBOARD}
        has_others = has_password or held or any(path in self._keys for path in host.keys)
        return host.names_keys or not has_others

    def _opens(self, path: Path, passphrases: Iterable[Secret | None]) -> bool:
        """Try to open a key file. Return False if only the right passphrase is missing."""
        if path in self._keys:
            return True
        for passphrase in passphrases:
            try:
                self._keys[path] = _load(path, passphrase)
                self._unusable.pop(path, None)
                return True
            except FileNotFoundError:
                return True
            except PasswordRequiredException as error:
                self._unusable[path] = str(error)
            except (OSError, ValueError) as error:
                self._unusable[path] = f"{path} cannot be used: {error}"
                return True
        return False

    def _unlock(self, path: Path) -> None:
        for _ in range(TRIES):
            passphrase = self._secrets.ask(f"passphrase for {path}")
            if self._opens(path, [passphrase]):
                self._passphrases.append(passphrase)
                return
        raise UsageError(
            f"{path}: the passphrase is wrong. Try: `ssh-add {path}`",
            code="key-passphrase-wrong",
        )

    def _explain_refusal(
        self, transport: Any, target: Target, refused: Sequence[str], allowed: Sequence[str]
    ) -> list[str]:
        if not transport.is_active() and refused:
            return [
                f"the server refused {', '.join(refused)}, then closed the connection (too many "
                "failures?). Select the key with IdentityFile, and set IdentitiesOnly yes"
            ]
        tried = f"it refused {', '.join(refused)}" if refused else ""
        if self._password and self._password.trial.refused_by and "the password" not in refused:
            other = self._password.trial.refused_by
            tried = (
                f"{tried or 'no key was available'}, and the password was not sent: {other} "
                "already rejected it"
            )
        return [
            tried or "no key or password was available",
            f"it allows {', '.join(allowed)}" if allowed else "",
            *(self._unusable[path] for path in target.keys if path in self._unusable),
            "no password was sent (PasswordAuthentication or PreferredAuthentications excludes it)"
            if self._password and not target.methods & {PASSWORD, KEYBOARD}
            else "",
        ]


def _is_open(transport: Any) -> bool:
    """Return whether another way to log in may be tried."""
    return transport.is_active() and not transport.is_authenticated()


def _offer_keys(
    transport: Any, user: str, offers: Iterable[Offer], refused: list[str]
) -> Sequence[str]:
    """Try keys until one is accepted. Return the ways to log in that are allowed, if known."""
    for offer in offers:
        if not _is_open(transport):
            break
        try:
            further: Sequence[str] = transport.auth_publickey(user, offer.key)
            if further:  # the key is right, and not enough
                return further
        except paramiko.BadAuthenticationType as error:
            return error.allowed_types
        except paramiko.AuthenticationException:
            refused.append(offer.label)
        except paramiko.SSHException as error:
            refused.append(f"{offer.label} ({error})")
    return ()


def _offer_password(
    transport: Any, target: Target, password: Secret, refused: list[str]
) -> Sequence[str]:
    """Try the password in each possible way. Return the ways that are allowed, if known."""

    def answers(_title: str, _text: str, prompts: Sequence[tuple[str, bool]]) -> list[str]:
        """Answer only a single question with a hidden answer: it asks for the password."""
        is_for_it = [shows for _, shows in prompts] == [False]
        return [password.reveal()] if is_for_it else ["" for _ in prompts]

    allowed: Sequence[str] = ()
    for method in (PASSWORD, KEYBOARD):
        if method not in target.methods or not _is_open(transport):
            continue
        try:
            if method == PASSWORD:
                further = transport.auth_password(target.user, password.reveal(), fallback=False)
            else:
                further = transport.auth_interactive(target.user, answers)
            password.trial.end(target.name, is_right=True)
            if further:  # the password is right, and not enough
                return list(further)
        except paramiko.BadAuthenticationType as error:
            allowed = error.allowed_types
        except paramiko.AuthenticationException:
            refused.append("the password")
            password.trial.end(target.name, is_right=False)
            return allowed  # servers count tries, and it is the same password
    return allowed


def _answer_nothing(transport: Any, user: str) -> None:
    """Pass a step in which PAM may ask nothing, such as a second factor that is not set up."""

    def answers(_title: str, _text: str, prompts: Sequence[tuple[str, bool]]) -> list[str]:
        if prompts:
            transport.close()  # a wrong answer would be counted
        return []

    with suppress(paramiko.SSHException):
        transport.auth_interactive(user, answers)


class Transport(paramiko.Transport):
    """A connection that signs with a key only if the server takes it. paramiko signs with each."""

    def auth_publickey(self, username: str, key: Any, event: Any = None) -> list[str]:
        self.auth_handler = handler = _KeyLogin(self)
        handler.auth_publickey(username, key, event := threading.Event())
        return handler.wait_for_response(event)


class _KeyLogin(AuthHandler):
    """Tries one key as ssh does: a signature may need a touch, or a person who allows it. After an
    error, other keys can be tried."""

    # paramiko's own, which its types lack
    _get_key_type_and_bits: Any
    _finalize_pubkey_algorithm: Any
    transport: Any
    username: Any
    auth_event: Any

    def _parse_service_accept(self, m: Any) -> None:
        self._accepted = m
        try:
            kind, blob = self._get_key_type_and_bits(self.private_key)
            question = paramiko.Message()
            question.add_byte(cMSG_USERAUTH_REQUEST)
            for text in (self.username, "ssh-connection", "publickey"):
                question.add_string(text)
            question.add_boolean(False)  # without a signature
            question.add_string(self._finalize_pubkey_algorithm(kind))
            question.add_string(blob)
            self.transport._send_message(question)
        except paramiko.SSHException as error:
            self._fail(error)

    def _parse_userauth_info_request(self, m: Any) -> None:
        """Sign: the number of this message also means that the server takes the key (RFC 4252)."""
        original: Any = super()
        self._accepted.rewind()
        try:
            original._parse_service_accept(self._accepted)
        except Exception as error:  # of the agent
            self._fail(paramiko.SSHException(f"signing failed: {error}"))

    def _fail(self, error: Exception) -> None:
        self.transport.saved_exception = error
        self.auth_event.set()


class _Agent(AgentSSH):
    """The agent at a given socket. As in OpenSSH, it has no keys if no agent answers there."""

    # paramiko's own methods; by itself, it connects only to $SSH_AUTH_SOCK
    _connect: Any
    _close: Any

    def __init__(self, path: str) -> None:
        super().__init__()
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        connection.settimeout(AGENT_S)
        try:
            connection.connect(path)
            self._connect(connection)
            connection.settimeout(None)  # somebody may have to touch a security key
        except (OSError, paramiko.SSHException):
            connection.close()

    def close(self) -> None:
        self._close()


def _certified(path: Path, offers: Sequence[Offer]) -> Offer | None:
    """Return the key of a certificate, with the certificate. As in OpenSSH, return None if there is
    no such key, or the file cannot be used."""
    with suppress(OSError, ValueError, IndexError):
        blob = base64.b64decode(path.read_text(encoding="utf-8").split()[1])
        certificate = paramiko.Message(blob)
        certificate.get_binary()  # its kind
        certificate.get_binary()  # a random number
        key_in_it = certificate.get_remainder()
        for offer in offers:
            plain = paramiko.Message(offer.blob)
            plain.get_binary()
            if key_in_it.startswith(plain.get_remainder()):
                # a copy, so that the plain key does not show the certificate
                is_of_agent = isinstance(offer.key, AgentKey)  # which cannot be copied
                key = AgentKey(offer.key.agent, offer.blob) if is_of_agent else copy.copy(offer.key)
                key.load_certificate(str(path))
                return Offer(str(path), key, blob)
    return None


def _load(path: Path, passphrase: Secret | None) -> Offer:
    """Read a private key in any format that ssh reads; paramiko reads only OpenSSH's. Raises
    `OSError`, `ValueError`, and `PasswordRequiredException` if the passphrase is missing or wrong.
    """
    data, status = path.read_bytes(), path.stat()
    if status.st_uid == os.getuid() and status.st_mode & 0o077 and b"PRIVATE KEY-----" in data:
        raise ValueError(
            f"it is accessible by other users (mode {status.st_mode & 511:04o}), so ssh also "
            f"refuses it: chmod 600 {quote(str(path))}"
        )
    load = load_ssh_private_key if b"BEGIN OPENSSH" in data else load_pem_private_key
    try:
        loaded: Any = load(data, passphrase.reveal().encode() if passphrase else None)
        text = loaded.private_bytes(Encoding.PEM, PrivateFormat.OpenSSH, NoEncryption()).decode()
    except TypeError as error:  # it needs a passphrase
        fix = f"run ssh-add {path}, or set {PREFIX}{KEY_PASSPHRASE}"
        raise PasswordRequiredException(f"{path} is encrypted: {fix}") from error
    except (ValueError, UnsupportedAlgorithm) as error:
        if passphrase:
            raise PasswordRequiredException(
                f"{path} is encrypted, and the passphrase is wrong: run ssh-add {path}"
            ) from error
        raise ValueError("it is not a private key of a supported type") from error
    name = paramiko.Message(_public_part(text)).get_text()
    for kind in (paramiko.Ed25519Key, paramiko.ECDSAKey, paramiko.RSAKey):
        if name in kind.identifiers():
            key = kind.from_private_key(io.StringIO(text))
            return Offer(str(path), key, key.asbytes())
    raise ValueError("it is not an ed25519, ECDSA or RSA key")


def _public(path: Path) -> bytes:
    """Return the public key of a key file, from FILE.pub or the file itself, if it has one."""
    for file in (Path(f"{path}.pub"), path):
        with suppress(OSError, ValueError, IndexError):
            text = file.read_text(encoding="utf-8")
            if blob := _public_part(text) if "-----" in text else base64.b64decode(text.split()[1]):
                return blob
    return b""


def _public_part(text: str) -> bytes:
    """Return the public key in a private key of OpenSSH's format, even if locked (PROTOCOL.key);
    for other formats, something that is no key."""
    data = base64.b64decode("".join(line for line in text.splitlines() if "-----" not in line))
    message = paramiko.Message(data.partition(b"\0")[2])
    for _ in range(3):  # the cipher, the key derivation and its options
        message.get_binary()
    message.get_int()
    return message.get_binary()
