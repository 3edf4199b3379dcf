"""Connect to a host (directly, through jump hosts or with a ProxyCommand), verify its host key, and
log in."""

import math
import os
import shlex
import signal
import socket
import subprocess
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import paramiko
from paramiko.ssh_exception import IncompatiblePeer

from kafka_rolling_restart.errors import LoginRefused, SshError, Warn
from kafka_rolling_restart.hosts.ssh import known_hosts
from kafka_rolling_restart.hosts.ssh.config import Target
from kafka_rolling_restart.hosts.ssh.known_hosts import (
    HostKey,
    KnownEntries,
    KnownHosts,
    Printed,
    Trust,
)
from kafka_rolling_restart.hosts.ssh.login import (
    AgentUnavailable,
    Credentials,
    PasswordLoginFailed,
    Transport,
    log_in_without_credentials,
)
from kafka_rolling_restart.local_system import limit_unacknowledged_time
from kafka_rolling_restart.model.credentials import ClientCertificate
from kafka_rolling_restart.network import Resolver

TCP_ACK_TIMEOUT_S = 30  # without an acknowledgement, until a connection counts as broken
KEEPALIVE_S = 10
# The most unfinished logins at a time to the first host of a route. sshd drops some of them from
# the 11th on, and all from the 101st on (MaxStartups 10:30:100).
UNFINISHED = 8
TAIL = 1000  # bytes that are kept of the stderr of a ProxyCommand
PROXY_KILL_DELAY_S = 0.5  # between SIGTERM and SIGKILL for a ProxyCommand
HUNG_UP_S = 1.0  # before the second try if a server closed the connection before its banner
# The key type of each RSA signature algorithm. Other algorithms have the name of their key type.
# ssh-rsa (SHA-1) maps to no type, so that it is never preferred.
KINDS = {"rsa-sha2-512": "ssh-rsa", "rsa-sha2-256": "ssh-rsa", "ssh-rsa": ""}
# Advice for when paramiko and a server have no algorithm in common. A word in paramiko's error maps
# to the setting in sshd_config, and to a value that paramiko and every sshd support.
ALGORITHMS = {
    "cipher": ("Ciphers", "aes256-ctr"),
    "macs": ("MACs", "hmac-sha2-256"),
    "kex": ("KexAlgorithms", "curve25519-sha256@libssh.org"),
    "host key": ("HostKeyAlgorithms", "ssh-ed25519"),
}


class ClosedBeforeBanner(EOFError):
    """A server has closed the connection without identifying itself."""


class ProxyProcess:
    """Runs a ProxyCommand, whose standard input and output lead to a host."""

    def __init__(self, command: str, shell: str) -> None:
        self.socket, theirs = socket.socketpair()
        self._stderr = b""
        with theirs:
            # In its own session, so that Ctrl-C does not end it while a broker is down.
            self._child = subprocess.Popen(
                [shell, "-c", f"exec {command}"],
                stdin=theirs.fileno(),
                stdout=theirs.fileno(),
                stderr=subprocess.PIPE,
                start_new_session=True,
            )
        threading.Thread(target=self._read_stderr, daemon=True).start()

    @property
    def messages(self) -> str:
        """The end of its messages on stderr, as one line."""
        lines = self._stderr.decode("utf-8", "replace").splitlines()
        return " | ".join(filter(None, map(str.strip, lines)))

    def close(self) -> None:
        """Terminate the command and all processes that it started."""
        self.socket.close()
        for number in (signal.SIGTERM, signal.SIGKILL):
            if self._child.returncode is None:  # so its pid has not been reused
                # it has ended, or belongs to another user, as under sudo
                with suppress(ProcessLookupError, PermissionError):
                    os.killpg(self._child.pid, number)
                with suppress(subprocess.TimeoutExpired):
                    self._child.wait(PROXY_KILL_DELAY_S)

    def _read_stderr(self) -> None:
        stderr: Any = self._child.stderr
        while chunk := os.read(stderr.fileno(), TAIL):
            self._stderr = (self._stderr + chunk)[-TAIL:]


class Links:
    """The parts of a connection: sockets, programs, and connections to jump hosts. They can be
    closed together at any time."""

    def __init__(self) -> None:
        self._links: list[Any] = []
        self._closed = threading.Event()

    def add(self, link: Any) -> Any:
        """Add a link, to be closed with the others. Raises `SshError` if these are closed."""
        self._links.append(link)
        if self._closed.is_set():
            self.close()
            raise SshError("this run has closed the connection", code="ssh-unreachable")
        return link

    def close(self) -> None:
        """Close the links, the last one first."""
        self._closed.set()
        while self._links:
            # another thread may close them, too; or they are broken
            with suppress(IndexError, OSError, EOFError):
                self._links.pop().close()

    @property
    def messages(self) -> str:
        return next((link.messages for link in self._links if isinstance(link, ProxyProcess)), "")


class Turns:
    """Limits the number of unfinished logins to one host."""

    def __init__(self) -> None:
        self._free = threading.Semaphore(UNFINISHED)
        self._last_login_at = time.monotonic()

    def take(self, patience: float) -> Callable[[], None]:
        """Wait for a turn, and return the function that ends it. Stop waiting if no other login has
        succeeded for ``patience`` s, because the host may be dead."""
        while not self._free.acquire(timeout=patience):
            if time.monotonic() - self._last_login_at >= patience:
                return lambda: None
        return self._free.release

    def note_login(self) -> None:
        self._last_login_at = time.monotonic()


@dataclass(frozen=True)
class Access:
    """What all logins share."""

    credentials: Credentials
    shell: str  # runs a ProxyCommand
    warn: Warn  # reports new host keys
    known_hosts: KnownHosts = field(default_factory=KnownHosts)
    turns: dict[str, Turns] = field(default_factory=dict)  # by the first host of a route
    resolver: Resolver = field(default_factory=Resolver)
    sleep: Callable[[float], None] = time.sleep


class Connecting:
    """One connection attempt. Another thread may abort it by closing ``links``.

    ``compresses`` applies only to the host itself, because its jump hosts carry encrypted data.
    """

    def __init__(self, target: Target, access: Access, compresses: bool = False) -> None:
        self._target = target
        self._compresses = compresses
        self._access = access
        self._route = (*target.via, target)
        self.links = Links()
        self.certificates: list[ClientCertificate] = []  # those that the route has accepted
        self._turn = self.links.add(ExitStack())
        first = self._route[0]
        first_host = "" if first.proxy_command else f"{first.address} {first.port}"
        self._turns = access.turns.setdefault(first_host, Turns())

    def look_up(self) -> None:
        """Look up the first host of the route, unless a ProxyCommand connects to it. As in OpenSSH,
        this is not part of ConnectTimeout. Each other host is resolved by its jump host."""
        first = self._route[0]
        if not first.proxy_command:
            self._access.resolver.look_up([first.address], first.family)

    def wait_for_turn(self) -> None:
        """Wait until the first host of the route has few unfinished logins. All ProxyCommands are
        treated as one host."""
        self._turn.callback(self._turns.take(self._target.timeouts.login))

    def connect(self) -> Any:
        """Log in to each jump host, then to the host itself. Return the last connection. Raises
        `SshError`."""
        transport = None
        for target in self._route:
            try:
                transport = self._connect_to(target, transport)
            except SshError:
                raise
            except Exception as error:  # an invalid response can make paramiko raise anything
                raise self._error(target, error) from error
            self._turns.note_login()
            self._turn.close()
        return transport

    def _connect_to(self, target: Target, jump_host: Any) -> Any:
        """Log in to one host. Try again, once, if the host closes the connection before its banner,
        as sshd does with too many unfinished logins."""
        for pause in (0.0, HUNG_UP_S):
            self._access.sleep(pause)
            transport = self.links.add(Transport(self._reach(target, jump_host)))
            transport.banner_timeout = math.inf  # the limit of `start_client` applies
            transport.use_compression(self._compresses and target is self._target)
            try:
                self._log_in(transport, target)
                return transport
            except (EOFError, OSError, paramiko.SSHException):
                if transport.is_active() or transport.remote_version:
                    raise
        raise ClosedBeforeBanner(
            "the connection was closed twice before the SSH banner (too many logins at once, or "
            "failed logins? See MaxStartups, PerSourceMaxStartups and PerSourcePenalties in the "
            f"host's sshd_config. The tool starts up to {UNFINISHED} logins at a time)"
        )

    def _reach(self, target: Target, jump_host: Any) -> Any:
        if target.proxy_command:  # only the first host of a route has one
            proxy = self.links.add(ProxyProcess(target.proxy_command, self._access.shell)).socket
            if not target.proxy_passes_socket:
                return proxy
            proxy.settimeout(target.timeouts.connect)
            if passed := socket.recv_fds(proxy, 1, 1)[1]:
                return self.links.add(socket.socket(fileno=passed[0]))
            raise EOFError("no connection was passed (ProxyUseFdpass)")
        address = (target.address, target.port)
        limit = target.timeouts.connect
        if jump_host is not None:
            channel = jump_host.open_channel(
                "direct-tcpip", address, ("127.0.0.1", 0), timeout=limit
            )
            return self.links.add(channel)
        connection = self.links.add(self._access.resolver.connect(address, limit, target.family))
        connection.setsockopt(socket.SOL_SOCKET, socket.SO_KEEPALIVE, 1)
        # keepalives alone do not notice that nobody acknowledges them
        limit_unacknowledged_time(connection, TCP_ACK_TIMEOUT_S)
        return connection

    def _log_in(self, transport: Any, target: Target) -> None:
        files: list[Path | Printed] = [*target.known_hosts, *target.system_known_hosts]
        if command := target.known_hosts_command:
            files.append(Printed(command, target.timeouts.connect))
        known = self._access.known_hosts.of(files, target.known_as)
        _prefer(transport, known_hosts.kinds(known), bool(known_hosts.authorities(known)))
        try:
            transport.start_client(timeout=target.timeouts.connect)
        except IncompatiblePeer as error:
            raise self._incompatible(target, str(error)) from error
        if target.proxy_command:  # FreeIPA's ProxyCommand has just written the host key to a file
            known = self._access.known_hosts.of(files, target.known_as)
        self._verify(target, known, transport.get_remote_server_key())
        transport.auth_timeout = target.timeouts.login
        try:
            is_last = target is self._target
            if certificate := self._access.credentials.log_in(transport, target, is_last=is_last):
                self.certificates.append(certificate)
        except paramiko.AuthenticationException:
            if not log_in_without_credentials(transport, target.user):
                raise
        transport.set_keepalive(KEEPALIVE_S)

    def _verify(self, target: Target, known: KnownEntries, presented: Any) -> None:
        """Verify a host key with its certificate or with known_hosts. Raises `SshError`."""
        key = HostKey(presented.get_name(), presented.asbytes())
        trust, where = known_hosts.check_key(known, key)
        authorities = known_hosts.authorities(known)
        problem = "it presented no certificate" if authorities else ""
        if revoked := target.revoked_keys:
            authorities = [ca for ca in authorities if not known_hosts.revoked_in(revoked, ca)]
            if line := known_hosts.revoked_in(revoked, key):
                trust, where = Trust.REVOKED, line
        if problem and presented.public_blob and trust is not Trust.REVOKED:
            problem = known_hosts.certificate_problem(
                data=presented.public_blob.key_blob,
                key=key,
                name=target.alias or target.address,
                authorities=authorities,
                now=time.time(),
            )
            if not problem:
                return
        if trust is Trust.UNKNOWN and target.adds_unknown:
            trust, where = self._accept(target, key)
        if trust is not Trust.KNOWN:
            raise self._host_key_error(target, key, trust, where, problem)

    def _accept(self, target: Target, key: HostKey) -> tuple[Trust, str]:
        """Add an unknown key to known_hosts. As in OpenSSH, trust it even if that fails."""
        file = target.known_hosts[0] if target.known_hosts else Path(os.devnull)
        name = target.known_as[0]
        trust = Trust.KNOWN
        where = ""
        added = f"has been added to {file}"
        try:
            trust, where = self._access.known_hosts.add(file, name, key, target.hashes_names)
        except OSError as error:
            added = f"could not be added to {file} ({error.strerror})"
        if not where:
            text = f"{target}: its host key was unknown, and {added}: {key}"
            self._access.warn(text, code="host-key-added")
        return trust, where

    def _host_key_error(
        self, target: Target, key: HostKey, trust: Trust, where: str, problem: str
    ) -> SshError:
        place = f"{self._place(target)}: its host key"
        if trust is Trust.REVOKED:
            text = f"{place} ({key}) is revoked in {where}: do not log in to this host"
            return SshError(text, code="host-key-revoked")
        # with these options, ssh itself shows the key and prompts
        prompt_options = "-o BatchMode=no -o StrictHostKeyChecking=ask"
        accept = f"ssh {prompt_options}{target.typed().removeprefix('ssh')} true"
        if trust is Trust.CHANGED:
            text = (
                f"{place} ({key}) does not match the one in {where}: the host was reinstalled, or "
                "the connection is being intercepted. Find out which"
            )
            if where.startswith("/"):  # otherwise, KnownHostsCommand printed it
                file = where.rsplit(", line ", 1)[0]
                name = target.known_as[0]
                forget = shlex.join(["ssh-keygen", "-f", file, "-R", name])
                text += f". If the new key is correct, run: `{forget} && {accept}`"
            return SshError(text, code="host-key-changed")
        detail = f", and {problem}" if problem else ""
        text = f"{place} is not known{detail} ({key})"
        text += f". Compare it with the key on the host itself, then accept it: `{accept}`"
        return SshError(text, code="host-key-unknown")

    def _error(self, target: Target, error: Exception) -> SshError:
        reason = failure_reason(error)
        if isinstance(error, paramiko.ChannelException):
            jump_host = self._route[self._route.index(target) - 1]
            reason = (
                f"{jump_host} cannot connect to it: {error.text} (does its sshd allow forwarding, "
                "and can it reach this host?)"
            )
        elif isinstance(error, paramiko.AuthenticationException):
            reason = f"login refused: {reason}"
        elif target.proxy_command:
            output = f", which printed: {self.links.messages}" if self.links.messages else ""
            reason = f"{reason}; by `{target.proxy_command}`{output}"
        if not isinstance(error, AgentUnavailable):  # ssh would work with the next login's agent
            reason += f". Try: `{target.typed()} true`"
        text = f"{self._place(target)}: {reason}"
        if not isinstance(error, paramiko.AuthenticationException):
            return SshError(text, code="ssh-unreachable")
        return LoginRefused(
            text,
            is_by_jump_host=target is not self._target,
            has_sent_password=isinstance(error, PasswordLoginFailed),
        )

    def _incompatible(self, target: Target, error: str) -> SshError:
        for word, (setting, known) in ALGORITHMS.items():
            if word in error:
                library = f"the tool's SSH library (paramiko {paramiko.__version__})"
                error = (
                    f"{library} supports none of the {setting} offered by the server, even if "
                    f"`ssh` does. Add {known} to {setting} in the host's sshd_config"
                )
        return SshError(f"{self._place(target)}: {error}", code="ssh-algorithms-unknown")

    def _place(self, target: Target) -> str:
        if target is self._target:
            return str(target)
        return f"{target} (jump host for {self._target.name})"


def failure_reason(error: Exception) -> str:
    """Return why there is no connection. paramiko's message for a silent server is misleading."""
    reason = (getattr(error, "strerror", None) or str(error) or type(error).__name__).rstrip(".")
    if reason == "No existing session":
        return "the port is open, but there is no response from an SSH server"
    return reason


def _prefer(transport: Any, known: Sequence[str], has_authority: bool) -> None:
    """Prefer certificates if a CA for the host is known, then the types of its known keys."""
    options = transport.get_security_options()
    names = sorted(options.key_types, key=lambda name: KINDS.get(name, name) not in known)
    certified = [
        f"{name}{known_hosts.SUFFIX}" for name in names if has_authority and name != "ssh-rsa"
    ]
    options.key_types = (*certified, *names)
