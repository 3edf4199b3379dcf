"""Read the SSH configuration of a host (address, keys, known hosts, jump hosts) with `ssh -G
HOST`."""

import getpass
import os
import pwd
import re
import shlex
import shutil
import socket
import subprocess
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property, partial
from pathlib import Path

from kafka_rolling_restart.errors import UsageError, Warn
from kafka_rolling_restart.model.broker import HOST
from kafka_rolling_restart.network import USER, address_of_number, explain_invalid_host
from kafka_rolling_restart.parallel import in_parallel
from kafka_rolling_restart.settings.paths import expanded, home

SYSTEM_CONFIG = Path("/etc/ssh/ssh_config")
NONE = "none"
SSH_PORT = 22
SSH_G_TIMEOUT_S = 60.0  # `ssh -G` may run commands (Match exec) and query a name server
MAX_PARALLEL_LOOKUPS = 8
AGENT = "SSH_AUTH_SOCK"
ADDS_UNKNOWN = ("accept-new", "no", "off", "false")  # a key that changed is refused anyway
PUBLIC_KEY, KEYBOARD, PASSWORD = "publickey", "keyboard-interactive", "password"
METHODS = {
    PUBLIC_KEY: "pubkeyauthentication",
    KEYBOARD: "kbdinteractiveauthentication",
    PASSWORD: "passwordauthentication",
}
JUMP_HOST = re.compile(
    r"(?:ssh://)?(?:(?P<user>.+)@)?(?:\[(?P<v6>[^\]]+)\]|(?P<host>[^:@\[\]]+))(?::(?P<port>\d+))?/?"
)
TOKEN, VARIABLE = r"%.", r"\$\{\w+\}"
FAMILIES = {"inet": socket.AF_INET, "inet6": socket.AF_INET6}

Settings = dict[str, list[str]]  # by keyword in lower case, as `ssh -G` prints them
DEFAULTS: Settings = {  # if `ssh` cannot run
    "identityfile": ["~/.ssh/id_rsa", "~/.ssh/id_ecdsa", "~/.ssh/id_ed25519"],
    "userknownhostsfile": ["~/.ssh/known_hosts ~/.ssh/known_hosts2"],
    "globalknownhostsfile": ["/etc/ssh/ssh_known_hosts /etc/ssh/ssh_known_hosts2"],
}


@dataclass(frozen=True)
class Timeouts:
    """How long (s) a login may take."""

    connect: float = 15.0  # for the connection, the key exchange, and each later response
    login: float = 40.0  # for the whole login
    # For the first session after the login. PAM's session modules run before it, and pam_systemd
    # alone waits for a busy systemd for up to 25 s, several times.
    session: float = 90.0


@dataclass(frozen=True)
class SshOptions:
    """The SSH options of the command line."""

    config: Path | None = None
    user: str = ""
    port: int | None = None
    template: str = "{host}"  # makes the name for `ssh` from a broker's host and id
    timeout: float | None = None  # in s; replaces all `Timeouts`

    def name(self, host: str, broker_id: int) -> str:
        """Return the name of a host for `ssh`. Raises `UsageError` if it is not a host name."""
        name = self.template.replace("{host}", host).replace("{id}", str(broker_id))
        if not HOST.match(name):
            raise UsageError(
                f"--ssh-host: {name[:80]!r}, for broker {broker_id}, is not a host name",
                code="ssh-config-invalid",
            )
        return name

    @property
    def arguments(self) -> tuple[str, ...]:
        """The same options for the command line of `ssh`."""
        arguments: list[str] = []
        if self.config:
            arguments += ["-F", str(self.config)]
        if self.user:
            arguments += ["-l", self.user]
        if self.port:
            arguments += ["-p", str(self.port)]
        return tuple(arguments)


@dataclass(frozen=True)
class Target:
    """One host and how to connect to it."""

    name: str  # as it is given to `ssh`
    address: str  # HostName
    port: int
    user: str
    keys: tuple[Path, ...] = ()  # IdentityFile
    # `keys` were configured for this host, and are not just the default files in ~/.ssh.
    names_keys: bool = False
    identities_only: bool = False
    certificates: tuple[Path, ...] = ()  # each may belong to any key, including the agent's
    agent: str = ""  # the socket of the SSH agent, "" for none
    alias: str = ""  # HostKeyAlias
    known_hosts: tuple[Path, ...] = ()
    system_known_hosts: tuple[Path, ...] = ()
    known_hosts_command: tuple[str, ...] = ()
    revoked_keys: Path | None = None  # RevokedHostKeys
    adds_unknown: bool = False  # an unknown host key is accepted and added to known_hosts
    family: int = socket.AF_UNSPEC  # of its address
    hashes_names: bool = False  # HashKnownHosts
    methods: frozenset[str] = frozenset(METHODS)  # the authentication methods that may be tried
    timeouts: Timeouts = Timeouts()
    proxy_command: str = ""
    proxy_passes_socket: bool = False  # ProxyUseFdpass
    # The jump hosts, in order. Only the first may have a `proxy_command`.
    via: tuple["Target", ...] = ()
    options: tuple[str, ...] = ()  # the arguments with which an operator runs `ssh` for this host

    def __str__(self) -> str:
        return f"ssh {self.user}@{self.address} port {self.port}"

    @property
    def known_as(self) -> tuple[str, ...]:
        """Its names in known_hosts. The second applies if there is no key for the first."""
        if self.alias:
            return (self.alias,)
        if self.port == SSH_PORT:
            return (self.address,)
        return (f"[{self.address}]:{self.port}", self.address)

    def typed(self, terminal: bool = False) -> str:
        """Return the shell command that logs in here; ``terminal`` is for a password."""
        command = ["ssh", "-t"] if terminal else ["ssh"]
        return shlex.join([*command, *self.options, self.name])


class SshConfig:
    """The settings of `ssh` from ~/.ssh/config and /etc/ssh/ssh_config, or from --ssh-config.

    They are read once for each host, with `ssh -G`. `docs/reference/ssh.rst` lists those that are
    supported.
    """

    def __init__(self, environ: Mapping[str, str], options: SshOptions | None = None) -> None:
        self.options = options or SshOptions()
        self._environ = environ
        self._home = home(environ)
        self._cache: dict[tuple[str, str, int | None], Settings] = {}
        self.shell = environ.get("SHELL") or "/bin/sh"
        self._account: pwd.struct_passwd | None = None
        with suppress(KeyError):
            self._account = pwd.getpwuid(os.getuid())
        # ssh does not run for a uid without an entry in passwd
        self._has_ssh = bool(self._account and shutil.which("ssh", path=environ.get("PATH")))
        # ssh uses the home directory in passwd, so $HOME applies only if it has a .ssh directory
        account_home = Path(self._account.pw_dir) if self._account else self._home
        is_other = account_home.resolve() != self._home.resolve()
        self._is_other_home = is_other and (self._home / ".ssh").is_dir()
        if not self._is_other_home:
            self._home = account_home
        elif not self.options.config and (config := self._home / ".ssh/config").exists():
            self.options = replace(self.options, config=config)

    def hosts(self, names: Mapping[int, str], warn: Warn) -> dict[int, Target]:
        """Return how to connect to nodes, from their names for `ssh`. Raises `UsageError`."""
        if not self._has_ssh:
            warn(
                "cannot run `ssh`, so Include and some Match criteria in the SSH configuration "
                "are ignored. Install the OpenSSH client",
                code="ssh-config-unsupported",
            )
        user = self.options.user
        port = self.options.port
        lookups = {name: partial(self._settings, name, user, port) for name in names.values()}
        in_parallel(lookups, workers=MAX_PARALLEL_LOOKUPS)
        return {node_id: self.host(name) for node_id, name in names.items()}

    def host(self, name: str) -> Target:
        """Return how to connect to a host. Raises `UsageError`."""
        return self._target(name, self.options.user, self.options.port, visited=())

    def _settings(self, name: str, user: str, port: int | None) -> Settings:
        """Return the settings of a host, with the user and the port of the command line."""
        if not HOST.match(name):  # %h and %n put it into a shell
            raise UsageError(f"{name[:80]!r} is not a host name", code="ssh-config-invalid")
        cache_key = (name, user, port)
        if cache_key not in self._cache:
            options = replace(self.options, user=user, port=port)
            if self._has_ssh:
                self._cache[cache_key] = _ssh_g(name, options.arguments)
            else:
                self._cache[cache_key] = self._read_without_ssh(name, options)
        return self._cache[cache_key]

    def _user_from_environment(self, name: str, port: int | None) -> str:
        """Return $USER if no configuration names a user; `ssh` itself would use the account."""
        user = self._environ.get("USER") or self._environ.get("LOGNAME") or ""
        account_name = self._account.pw_name if self._account else user
        if user == account_name or not USER.fullmatch(user):
            return ""
        configured_user = _first(self._settings(name, "", port), "user")
        return user if configured_user == account_name else ""

    @cached_property
    def _defaults(self) -> Settings:
        """The settings without any configuration."""
        nothing = SshOptions(Path(os.devnull))
        return _ssh_g("localhost", nothing.arguments) if self._has_ssh else DEFAULTS

    def _read_without_ssh(self, name: str, options: SshOptions) -> Settings:
        import paramiko  # imported late, so that --help starts quickly

        try:  # paramiko needs this name, even if the user is given
            process_user = getpass.getuser()
        except (KeyError, OSError) as error:
            reason = f"uid {os.getuid()} has no user name: set USER"
            raise _invalid(name, reason) from error
        reader = paramiko.SSHConfig()
        default_files = [
            file for file in (self._home / ".ssh/config", SYSTEM_CONFIG) if file.exists()
        ]
        try:
            for file in [options.config] if options.config else default_files:
                with file.open(encoding="utf-8", errors="surrogateescape") as lines:
                    reader.parse(lines)
            values = reader.lookup(name)
            values["port"] = str(options.port or int(values.get("port", SSH_PORT)))
        except (OSError, ValueError, LookupError, ImportError, paramiko.SSHException) as error:
            raise _invalid(name, str(error)) from error
        if self._account:
            login = self._account.pw_name
        else:
            login = self._environ.get("USER") or process_user
        values["user"] = options.user or values.get("user") or login
        listed = {
            keyword: value if isinstance(value, list) else [value]
            for keyword, value in values.items()
            if value is not None
        }
        return {**DEFAULTS, **listed}

    def _target(
        self,
        name: str,
        user: str,
        port: int | None,
        visited: tuple[str, ...],
        with_proxy: bool = True,
    ) -> Target:
        user = user or self._user_from_environment(name, port)
        settings = self._settings(name, user, port)
        tokens = self._tokens(name, settings)
        # a host may be called 5, if the configuration gives its address
        is_own_address = tokens["%h"] in (name, address_of_number(name))
        if is_own_address and (reason := explain_invalid_host(name)):
            raise _invalid(name, reason)
        keys = settings["identityfile"]
        revoked = _first(settings, "revokedhostkeys", NONE)
        target = Target(
            name=name,
            address=tokens["%h"],
            port=int(tokens["%p"]),
            user=tokens["%r"],
            keys=self._paths(keys, tokens),
            names_keys=keys != self._defaults["identityfile"],
            identities_only=_first(settings, "identitiesonly") == "yes",
            certificates=self._paths(settings.get("certificatefile", []), tokens),
            agent=self._agent(_first(settings, "identityagent", AGENT)),
            alias=_first(settings, "hostkeyalias"),
            family=FAMILIES.get(_first(settings, "addressfamily"), socket.AF_UNSPEC),
            known_hosts=self._files(settings, "userknownhostsfile"),
            system_known_hosts=self._files(settings, "globalknownhostsfile"),
            # OpenSSH 9.6 has replaced each % in it, 9.2 never does
            revoked_keys=None if revoked.lower() == NONE else self._path(revoked),
            adds_unknown=_first(settings, "stricthostkeychecking") in ADDS_UNKNOWN,
            hashes_names=_first(settings, "hashknownhosts") == "yes",
            methods=_methods(settings),
            timeouts=_timeouts(self.options.timeout, _first(settings, "connecttimeout", NONE)),
        )
        if command := _first(settings, "knownhostscommand"):
            tokens = {**tokens, "%H": target.known_as[0], "%I": "HOSTNAME"}
            # the command runs before the host presents its key
            tokens |= dict.fromkeys(("%t", "%f", "%K"), "NONE")
            parts = [_expanded(TOKEN, part, tokens) for part in shlex.split(command)]
            target = replace(target, known_hosts_command=tuple(parts))
        target = replace(target, options=self._ssh_arguments(target, user, port))
        if not with_proxy:
            return target
        jump = _first(settings, "proxyjump", NONE)
        command = _first(settings, "proxycommand", NONE)
        if jump.lower() != NONE:
            return replace(
                target, via=self._jump_hosts(_expanded(TOKEN, jump, tokens), (*visited, name))
            )
        if command.lower() != NONE:
            passes_socket = _first(settings, "proxyusefdpass") == "yes"
            command = _expanded(TOKEN, command, tokens)
            return replace(target, proxy_command=command, proxy_passes_socket=passes_socket)
        return target

    def _ssh_arguments(self, target: Target, user: str, port: int | None) -> tuple[str, ...]:
        """Return the arguments with which `ssh` uses the same settings and files as this run."""
        arguments = replace(self.options, user=user, port=port).arguments
        if self._is_other_home:
            for key in target.keys:
                if key.exists():
                    arguments += ("-i", str(key))
            if target.known_hosts:
                arguments += ("-o", f"UserKnownHostsFile={target.known_hosts[0]}")
        return arguments

    def _tokens(self, name: str, settings: Settings) -> dict[str, str]:
        """Return the values of `%h`, `${NAME}` and others, which `ssh -G` does not replace."""
        machine = os.uname().nodename
        return {
            **{f"${{{variable}}}": value for variable, value in self._environ.items()},
            "%%": "%",
            "%C": _first(settings, "controlpath"),
            "%h": _first(settings, "hostname", name),
            "%n": name,
            "%j": _first(settings, "proxyjump"),
            "%k": _first(settings, "hostkeyalias", name),
            "%p": _first(settings, "port", str(SSH_PORT)),
            "%r": _first(settings, "user"),
            "%u": self._account.pw_name if self._account else "",
            "%d": str(self._home),
            "%i": str(os.getuid()),
            "%l": machine,
            "%L": machine.partition(".")[0],
        }

    def _paths(self, names: list[str], tokens: Mapping[str, str]) -> tuple[Path, ...]:
        """Return files from names in which `ssh -G` replaces nothing."""
        return tuple(
            self._path(_expanded(f"{TOKEN}|{VARIABLE}", name, tokens))
            for name in names
            if name.lower() != NONE
        )

    def _files(self, settings: Settings, keyword: str) -> tuple[Path, ...]:
        """Return the files of a list; `ssh -G` prints them without their quotes."""
        file_list = settings[keyword][0]
        if settings[keyword] == self._defaults[keyword]:
            # ssh has resolved its defaults with the home directory in passwd, so use ours
            file_list = DEFAULTS[keyword][0]
        files = re.split(r" (?=[/~])", file_list)
        return tuple(self._path(file) for file in files if file != NONE)

    def _path(self, text: str) -> Path:
        """Return a file. If `ssh` has replaced ~ by the account's home directory, prefer $HOME."""
        if text.startswith("~/"):
            return self._home / text[2:]
        path = expanded(text)
        if self._account and path.is_relative_to(self._account.pw_dir):
            other = self._home / path.relative_to(self._account.pw_dir)
            return other if os.path.exists(other) else path  # also if permission is denied
        return path

    def _agent(self, value: str) -> str:
        """Return the socket that IdentityAgent names, "" for none."""
        if value == AGENT or value.startswith("$"):
            return self._environ.get(value.lstrip("$"), "")
        return "" if value.lower() == NONE else str(self._path(value))

    def _jump_hosts(self, jump: str, visited: tuple[str, ...]) -> tuple[Target, ...]:
        """Return the jump hosts of a ProxyJump. Only the first may have jump hosts of its own,
        because each of the others is reached through the one before it."""
        jump_hosts: list[Target] = []
        for text in jump.split(","):
            match = JUMP_HOST.fullmatch(text.strip())
            if not match:
                raise _invalid(visited[-1], f"ProxyJump {text[:80]!r} is not [user@]host[:port]")
            name = match["v6"] or match["host"]
            if name in visited:
                loop = " via ".join((*visited, name))
                raise _invalid(visited[-1], f"ProxyJump forms a loop: {loop}")
            port = int(match["port"]) if match["port"] else None
            jump_host = self._target(
                name, match["user"] or "", port, visited, with_proxy=not jump_hosts
            )
            jump_hosts += [*jump_host.via, replace(jump_host, via=())]
        return tuple(jump_hosts)


def run_match_commands(target: Target) -> bool:
    """Run `ssh -G` again for a host and its jump hosts, because a command of `Match exec` may renew
    a certificate or push a key. Return whether it has run any. The settings stay as they were."""
    logs = []
    for host in (target, *target.via):
        with suppress(UsageError):  # the login then says what is wrong
            logs.append(_run_ssh_g(host.name, ["-v", *host.options]).stderr)
    return any("Executing command:" in log for log in logs)


def _ssh_g(name: str, arguments: Sequence[str]) -> Settings:
    """Return what `ssh -G` prints. Raises `UsageError`."""
    settings: Settings = {}
    for line in _run_ssh_g(name, arguments).stdout.split("\n"):
        keyword, _, value = line.partition(" ")
        settings.setdefault(keyword, []).append(value)
    return settings


def _run_ssh_g(name: str, arguments: Sequence[str]) -> subprocess.CompletedProcess[str]:
    """Raises `UsageError` with its message if it fails."""
    try:
        completed = subprocess.run(
            ["ssh", "-G", "-T", "-o", "ControlPath=%C", *arguments, name],  # for `_tokens`
            stdin=subprocess.DEVNULL,
            capture_output=True,
            encoding="utf-8",
            errors="surrogateescape",
            timeout=SSH_G_TIMEOUT_S,
        )
    except (OSError, subprocess.TimeoutExpired) as error:
        raise _invalid(name, str(error)) from error
    if completed.returncode:
        lines = [line for line in completed.stderr.splitlines() if ": terminating, " not in line]
        raise _invalid(name, "; ".join(lines).rstrip("."))
    return completed


def _invalid(name: str, reason: str) -> UsageError:
    return UsageError(f"SSH configuration, for {name}: {reason}", code="ssh-config-invalid")


def _first(settings: Settings, keyword: str, default: str = "") -> str:
    return settings.get(keyword, [default])[0]


def _expanded(pattern: str, text: str, values: Mapping[str, str]) -> str:
    """Return a text with each match of a pattern replaced by its value. Raises `UsageError`."""

    def value(match: re.Match[str]) -> str:
        if match[0] not in values:
            raise _invalid(values["%n"], f"{match[0]} in {text!r} has no value here")
        return values[match[0]]

    return re.sub(pattern, value, text)


def _methods(settings: Settings) -> frozenset[str]:
    """Return the preferred authentication methods that are not disabled."""
    preferred = _first(settings, "preferredauthentications", ",".join(METHODS)).split(",")
    return frozenset(
        method
        for method, keyword in METHODS.items()
        if method in preferred and _first(settings, keyword) not in ("no", "false")
    )


def _timeouts(given: float | None, configured: str) -> Timeouts:
    """Return the limits of a login: the given one, or ConnectTimeout (s), or the defaults."""
    if given is not None:
        return Timeouts(given, given, given)
    seconds = int(configured) if configured.isdigit() else 0  # for "none"; 0 means the default
    return Timeouts(connect=seconds, login=seconds + 25.0) if seconds else Timeouts()
