"""Log in to a host with the agent's keys, key files or a password, in as few attempts as
possible."""

import base64
import copy
import io
import os
import socket
import threading
from collections.abc import Callable, Iterable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, field
from datetime import datetime, timezone
from functools import partial
from pathlib import Path
from shlex import quote
from typing import Any

import paramiko
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    SSHCertificate,
    load_pem_private_key,
    load_ssh_private_key,
    load_ssh_public_identity,
)
from paramiko import PasswordRequiredException
from paramiko.agent import AgentKey, AgentSSH
from paramiko.auth_handler import AuthHandler
from paramiko.common import cMSG_USERAUTH_REQUEST
from paramiko.pkey import PublicBlob

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.hosts.ssh.config import KEYBOARD, PASSWORD, PUBLIC_KEY, Target
from kafka_rolling_restart.model.credentials import ClientCertificate
from kafka_rolling_restart.settings.secret import KEY_PASSPHRASE, PREFIX, Passwords, Secret, Secrets
from kafka_rolling_restart.text import quoted, utc_text

AGENT_TIMEOUT_S = 10.0  # for listing the keys of the SSH agent
MAX_PASSPHRASE_PROMPTS = 3  # for each key
THE_PASSWORD = "the password"  # its name in `_Attempts`
PASSWORD_EXCLUDED = (
    "no password was sent (PasswordAuthentication or PreferredAuthentications excludes it)"
)


class AgentUnavailable(paramiko.AuthenticationException):
    """A login had nothing to offer but the keys of the SSH agent, which does not respond."""


class PasswordLoginFailed(paramiko.AuthenticationException):
    """A login has failed although the password was sent."""


@dataclass(frozen=True)
class Offer:
    """A key that may be tried."""

    label: str  # its name in messages
    key: Any  # paramiko's key object
    blob: bytes  # the public key or certificate, as it is sent


@dataclass
class _Attempts:
    """The keys and the password that one login has offered, by their names in messages."""

    refused: list[str] = field(default_factory=list)
    accepted: list[str] = field(default_factory=list)  # but the server required another factor
    was_key_method_refused: bool = False
    certificate: ClientCertificate | None = None  # the one that was accepted


class Credentials:
    """The keys from files, opened once before the first login, and the password, if any."""

    def __init__(self, secrets: Secrets, passwords: Passwords) -> None:
        self._secrets = secrets
        self._password = passwords.ssh
        self._passphrases = [passwords.passphrase] if passwords.passphrase else []
        self._keys: dict[Path, Offer] = {}
        self._unusable: dict[Path, str] = {}  # why a key file cannot be used

    def open(self, targets: Iterable[Target]) -> None:
        """Load the keys for hosts and their jump hosts. Prompt for a passphrase if needed, once for
        each key.

        No passphrase is needed if the agent has the key, or if the key was not configured for any
        host and there is another way to log in.
        """
        hosts = list(dict.fromkeys(host for target in targets for host in (*target.via, target)))
        agent_keys: dict[str, set[bytes]] = {}
        for socket_path in {host.agent for host in hosts}:
            with closing(_Agent(socket_path)) as agent:
                agent_keys[socket_path] = {key.blob for key in agent.get_keys()}
        paths = dict.fromkeys(key for host in hosts for key in host.keys)
        locked = [path for path in paths if not self._opens(path, (None, *self._passphrases))]
        for path in locked:
            hosts_of_key = [host for host in hosts if path in host.keys]
            is_in_agent = all(_public_key(path) in agent_keys[host.agent] for host in hosts_of_key)
            is_needed = any(
                self._needs_passphrase(host, agent_keys[host.agent]) for host in hosts_of_key
            )
            if not is_in_agent and is_needed and self._secrets.can_ask:
                self._unlock(path)

    def log_in(
        self, transport: Any, target: Target, is_last: bool = True
    ) -> ClientCertificate | None:
        """Log in on a connection whose host key was verified. Return the certificate that was
        accepted, if it expires. Raises `paramiko.SSHException`. Only the last host gets the
        password, never a jump host."""
        attempts = _Attempts()
        allowed: Sequence[str] = ()
        is_agent_unavailable = False
        if PUBLIC_KEY in target.methods:
            with closing(_Agent(target.agent)) as agent:
                is_agent_unavailable = bool(target.agent) and not agent.has_responded
                offers = self._offers(target, agent.get_keys())
                allowed = _offer_keys(transport, target.user, offers, attempts)
        if self._password and is_last:
            with self._password.trial.turn():
                if not self._password.trial.refused_by:
                    allowed = (
                        _offer_password(transport, target, self._password, attempts) or allowed
                    )
        if not self._password and KEYBOARD in target.methods and KEYBOARD in allowed:
            _answer_nothing(transport, target.user)
        if not transport.is_authenticated():
            if attempts.accepted:
                reasons = self._explain_missing_factor(target, attempts, allowed, is_last)
            else:
                reasons = self._explain_refusal(transport, target, attempts, allowed)
                may_accept_key = not allowed or PUBLIC_KEY in allowed
                if is_agent_unavailable and may_accept_key and attempts.refused:
                    reasons.append(
                        f"the SSH agent at {target.agent} does not respond, which matters only if "
                        "the login needs one of its keys"
                    )
                elif is_agent_unavailable and may_accept_key:
                    raise AgentUnavailable(
                        f"{'; '.join(reasons)}. The SSH agent at {target.agent} does not respond: "
                        "a forwarded agent ends with its SSH connection. Use a key file "
                        "(IdentityFile), or an agent that runs on this machine"
                    )
            has_sent_password = THE_PASSWORD in (*attempts.refused, *attempts.accepted)
            failure = PasswordLoginFailed if has_sent_password else paramiko.AuthenticationException
            raise failure("; ".join(reasons))
        return attempts.certificate

    def _offers(self, target: Target, agent_keys: Sequence[Any]) -> list[Offer]:
        """Return the keys in the order in which to try them, each key once.

        Unlike in OpenSSH, keys that were configured for the host come before the other keys of the
        agent: a server closes the connection after a few tries.
        """
        # Reload keys that have changed: a key may be renewed together with its certificate.
        for path in target.keys:
            if path in self._keys and _public_key(path) not in (b"", self._keys[path].blob):
                with suppress(OSError, ValueError, PasswordRequiredException):
                    self._keys[path] = _load(path, None)
        for key in agent_keys:
            # Without this attribute, paramiko would present the plain key instead of an RSA
            # certificate, and versions before 5.0.1 would fail.
            is_rsa = key.get_name().startswith("ssh-rsa-cert-")
            key.public_blob = PublicBlob(key.get_name(), key.blob) if is_rsa else None
        agent = {
            key.blob: Offer(f"the agent's {key.comment or key.get_name()}", key, key.blob)
            for key in agent_keys
        }
        configured = [agent[blob] for path in target.keys if (blob := _public_key(path)) in agent]
        files = [self._keys[path] for path in target.keys if path in self._keys]
        others = [] if target.identities_only else list(agent.values())
        if target.names_keys:
            order = [*configured, *files, *others]
        else:
            order = [*configured, *others, *files]
        # read again for each login: a certificate may be valid for only a few minutes
        default_certificates = [Path(f"{path}-cert.pub") for path in target.keys]
        certified = [
            _certified(path, [*files, *agent.values()])
            for path in (*target.certificates, *default_certificates)
        ]
        offers: dict[bytes, Offer] = {}
        for offer in (*filter(None, certified), *order):
            offers.setdefault(offer.blob, offer)
        return list(offers.values())

    def _needs_passphrase(self, host: Target, agent_keys: set[bytes]) -> bool:
        """Return whether to prompt for the passphrases of a host's locked keys."""
        has_password = self._password and host.methods & {PASSWORD, KEYBOARD}
        has_others = has_password or agent_keys or any(path in self._keys for path in host.keys)
        return host.names_keys or not has_others

    def _opens(self, path: Path, passphrases: Iterable[Secret | None]) -> bool:
        """Try to open a key file. Return False if only the correct passphrase is missing."""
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
        for _ in range(MAX_PASSPHRASE_PROMPTS):
            passphrase = self._secrets.ask(f"passphrase for {path}")
            if self._opens(path, [passphrase]):
                self._passphrases.append(passphrase)
                return
        raise UsageError(
            f"{path}: the passphrase is wrong. Try: `ssh-add {quoted(str(path))}`",
            code="key-passphrase-wrong",
        )

    def _explain_missing_factor(
        self, target: Target, attempts: _Attempts, allowed: Sequence[str], is_last: bool
    ) -> list[str]:
        reasons = [
            f"it accepted {' and '.join(attempts.accepted)}, but requires another factor "
            f"(AuthenticationMethods), for which it allows {', '.join(allowed)}"
        ]
        if PUBLIC_KEY in allowed:
            reasons.append("the tool can use a key only as the first factor")
        if KEYBOARD in allowed:
            reasons.append("the tool cannot enter a one-time code")
        password_methods = {PASSWORD, KEYBOARD}.intersection(allowed)
        if not password_methods or THE_PASSWORD in attempts.accepted:
            return reasons
        if THE_PASSWORD in attempts.refused:
            reasons.append("the server refused the password")
        elif not is_last:
            reasons.append("no password is sent to a jump host")
        elif not self._password:
            reasons.append("if the server asks for a password, add --ask-ssh-password")
        elif other_host := self._password.trial.refused_by:
            reasons.append(f"the password was not sent: {other_host} already rejected it")
        elif not password_methods & target.methods:
            reasons.append(PASSWORD_EXCLUDED)
        return reasons

    def _explain_refusal(
        self, transport: Any, target: Target, attempts: _Attempts, allowed: Sequence[str]
    ) -> list[str]:
        refused = attempts.refused
        if not transport.is_active() and refused:
            return [
                f"the server refused {', '.join(refused)}, then closed the connection (too many "
                "failures?). Select the key with IdentityFile, and set IdentitiesOnly yes"
            ]
        password = self._password
        tried = f"it refused {', '.join(refused)}" if refused else ""
        if not tried and attempts.was_key_method_refused:
            tried = "it does not accept a key as the first factor"
        if password and password.trial.refused_by and THE_PASSWORD not in refused:
            tried = (
                f"{tried or 'no key was available'}, and the password was not sent: "
                f"{password.trial.refused_by} already rejected it"
            )
        reasons = [tried or "no key or password was available"]
        if allowed:
            reasons.append(f"it allows {', '.join(allowed)}")
        reasons += [self._unusable[path] for path in target.keys if path in self._unusable]
        if password and not target.methods & {PASSWORD, KEYBOARD}:
            reasons.append(PASSWORD_EXCLUDED)
        return reasons


def _can_try_another_method(transport: Any) -> bool:
    """Return whether another way to log in may be tried."""
    return transport.is_active() and not transport.is_authenticated()


def _offer_keys(
    transport: Any, user: str, offers: Iterable[Offer], attempts: _Attempts
) -> Sequence[str]:
    """Try keys until one is accepted. Return the methods that the server allows, if known."""
    for offer in offers:
        if not _can_try_another_method(transport):
            break
        try:
            further_methods: Sequence[str] = transport.auth_publickey(user, offer.key)
            attempts.certificate = _certificate_of(offer)
            if further_methods:  # the key was accepted, but the server requires more
                attempts.accepted.append(offer.label)
                return further_methods
        except paramiko.BadAuthenticationType as error:
            attempts.was_key_method_refused = True
            return error.allowed_types
        except paramiko.AuthenticationException:
            attempts.refused.append(_describe_refused(offer))
        except paramiko.SSHException as error:
            attempts.refused.append(f"{offer.label} ({error})")
    return ()


def _certificate_of(offer: Offer) -> ClientCertificate | None:
    """Return None for a plain key, and for a certificate that is valid forever."""
    with suppress(ValueError, OverflowError, OSError, UnsupportedAlgorithm):
        kind = paramiko.Message(offer.blob).get_binary()
        identity = load_ssh_public_identity(kind + b" " + base64.b64encode(offer.blob))
        if isinstance(identity, SSHCertificate):
            expires_at = datetime.fromtimestamp(identity.valid_before, timezone.utc)
            return ClientCertificate(f"the SSH certificate ({offer.label})", expires_at)
    return None


def _describe_refused(offer: Offer) -> str:
    """sshd does not tell a client that its certificate has expired."""
    certificate = _certificate_of(offer)
    if certificate and certificate.expires_at <= datetime.now(timezone.utc):
        return f"{offer.label} (a certificate that expired on {utc_text(certificate.expires_at)})"
    return offer.label


def _offer_password(
    transport: Any, target: Target, password: Secret, attempts: _Attempts
) -> Sequence[str]:
    """Try the password with each method. Return the methods that the server allows, if known."""

    def answers(_title: str, _text: str, prompts: Sequence[tuple[str, bool]]) -> list[str]:
        """Send the password only to a single prompt with hidden input."""
        is_password_prompt = [echoes for _, echoes in prompts] == [False]
        if is_password_prompt:
            return [password.reveal()]
        return ["" for _ in prompts]

    allowed: Sequence[str] = ()
    for method in (PASSWORD, KEYBOARD):
        if method not in target.methods or not _can_try_another_method(transport):
            continue
        try:
            if method == PASSWORD:
                further_methods = transport.auth_password(
                    target.user, password.reveal(), fallback=False
                )
            else:
                further_methods = transport.auth_interactive(target.user, answers)
            password.trial.end(target.name, is_right=True)
            if further_methods:  # the password was accepted, but the server requires more
                attempts.accepted.append(THE_PASSWORD)
                return list(further_methods)
        except paramiko.BadAuthenticationType as error:
            allowed = error.allowed_types
        except paramiko.AuthenticationException:
            attempts.refused.append(THE_PASSWORD)
            password.trial.end(target.name, is_right=False)
            return allowed  # servers count failures, so do not send the same password again
    return allowed


def _answer_nothing(transport: Any, user: str) -> None:
    """Pass a keyboard-interactive step that has no prompts, such as a second factor that is not set
    up in PAM."""

    def answers(_title: str, _text: str, prompts: Sequence[tuple[str, bool]]) -> list[str]:
        if prompts:
            transport.close()  # a wrong answer would be counted
        return []

    with suppress(paramiko.SSHException):
        transport.auth_interactive(user, answers)


def log_in_without_credentials(transport: Any, user: str) -> bool:
    """Try the method `none`, which servers accept if the network has identified the user. Unlike in
    ssh, it comes last, so that other logins need no extra attempt. Return whether it worked."""
    with suppress(paramiko.SSHException, EOFError, OSError):
        transport.auth_none(user)
    return bool(transport.is_authenticated())


class Transport(paramiko.Transport):
    """A connection that logs in as ssh does: see `_Login` and `_KeyLogin`."""

    def auth_publickey(self, username: str, key: Any, event: Any = None) -> list[str]:
        login = _KeyLogin(self)
        return login.attempt(partial(login.auth_publickey, username, key))

    def auth_password(
        self, username: str, password: str, event: Any = None, fallback: bool = False
    ) -> list[str]:
        login = _Login(self)
        return login.attempt(partial(login.auth_password, username, password))

    def auth_interactive(self, username: str, handler: Any, submethods: str = "") -> list[str]:
        login = _Login(self)
        return login.attempt(partial(login.auth_interactive, username, handler))

    def auth_none(self, username: str) -> list[str]:
        login = _Login(self)
        return login.attempt(partial(login.auth_none, username))


class _Login(AuthHandler):
    """One attempt to log in. Only the first of a connection requests the service `ssh-userauth`.
    paramiko would repeat that request, and servers built on Go's x/crypto/ssh then disconnect."""

    # inherited from paramiko, but missing from its type stubs
    _parse_service_accept: Any
    transport: Any

    def attempt(self, send: Callable[[threading.Event], None]) -> list[str]:
        """Return the further methods that the server requires. Raises `paramiko.SSHException`."""
        if not self.transport.is_active():
            raise paramiko.SSHException("the server closed the connection")
        self._is_first = self.transport.auth_handler is None
        self.transport.auth_handler = self
        responded = threading.Event()
        send(responded)
        return self.wait_for_response(responded)

    def _request_auth(self) -> None:
        if self._is_first:
            original: Any = super()
            original._request_auth()
            return
        acceptance = paramiko.Message()
        acceptance.add_string("ssh-userauth")
        acceptance.rewind()
        self._parse_service_accept(acceptance)


class _KeyLogin(_Login):
    """Offers one key without a signature first, as ssh does, because signing may need a touch or a
    confirmation. Other keys can still be tried after an error."""

    # inherited from paramiko, but missing from its type stubs
    _get_key_type_and_bits: Any
    _finalize_pubkey_algorithm: Any
    username: Any
    auth_event: Any

    def _parse_service_accept(self, m: Any) -> None:
        self._accepted = m
        try:
            kind, blob = self._get_key_type_and_bits(self.private_key)
            request = paramiko.Message()
            request.add_byte(cMSG_USERAUTH_REQUEST)
            for text in (self.username, "ssh-connection", "publickey"):
                request.add_string(text)
            request.add_boolean(False)  # without a signature
            request.add_string(self._finalize_pubkey_algorithm(kind))
            request.add_string(blob)
            self.transport._send_message(request)
        except paramiko.SSHException as error:
            self._fail(error)

    def _parse_userauth_info_request(self, m: Any) -> None:
        """Sign the request. This message has the same number as the one with which the server
        accepts a key (RFC 4252)."""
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
    """The agent at a given socket. As in OpenSSH, it has no keys if no agent responds there."""

    # paramiko's own methods; by itself, it connects only to $SSH_AUTH_SOCK
    _connect: Any
    _close: Any

    def __init__(self, path: str) -> None:
        super().__init__()
        self.has_responded = False
        connection = socket.socket(socket.AF_UNIX, socket.SOCK_STREAM)
        connection.settimeout(AGENT_TIMEOUT_S)
        try:
            connection.connect(path)
            self._connect(connection)
            connection.settimeout(None)  # somebody may have to touch a security key
            self.has_responded = True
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
                if isinstance(offer.key, AgentKey):  # `copy` does not work for these
                    key = AgentKey(offer.key.agent, offer.blob)
                else:
                    key = copy.copy(offer.key)
                key.load_certificate(str(path))
                return Offer(str(path), key, blob)
    return None


def _load(path: Path, passphrase: Secret | None) -> Offer:
    """Read a private key in any format that ssh reads; paramiko reads only OpenSSH's. Raises
    `OSError`, `ValueError`, and `PasswordRequiredException` if the passphrase is missing or wrong.
    """
    data = path.read_bytes()
    status = path.stat()
    is_exposed = status.st_uid == os.getuid() and status.st_mode & 0o077
    if is_exposed and b"PRIVATE KEY-----" in data:
        raise ValueError(
            f"it is accessible by other users (mode {status.st_mode & 0o777:04o}), so ssh also "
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


def _public_key(path: Path) -> bytes:
    """Return the public key of a key file, from FILE.pub or the file itself, if it has one."""
    for file in (Path(f"{path}.pub"), path):
        with suppress(OSError, ValueError, IndexError):
            text = file.read_text(encoding="utf-8")
            is_private = "-----" in text
            blob = _public_part(text) if is_private else base64.b64decode(text.split()[1])
            if blob:
                return blob
    return b""


def _public_part(text: str) -> bytes:
    """Return the public key inside a private key in OpenSSH's format (PROTOCOL.key), even if it is
    encrypted. For other formats, the result matches no key."""
    data = base64.b64decode("".join(line for line in text.splitlines() if "-----" not in line))
    message = paramiko.Message(data.partition(b"\0")[2])
    for _ in range(3):  # the cipher, the key derivation and its options
        message.get_binary()
    message.get_int()
    return message.get_binary()
