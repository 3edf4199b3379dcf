"""Decide from sudo's own listing (`sudo -ll`) whether it would ask for a password for a command.

`sudo -n -l COMMAND` is not enough: it succeeds for a command that needs a password if *any* other
entry of the user has NOPASSWD (listpw=any, the default; seen on sudo 1.9.13). If only the start
command needs a password, the broker would stay down; and if sudo does not ask for a password that
is sent, the command reads it as its input. So there is a third result: the listing is not clear.

sudo-rs is the sudo of Ubuntu since 25.10, and a package of Debian. Its listing has no settings. A *
in the arguments of a command is no wildcard there, except, since 0.2.13, as the last argument.
"""

import re
import shlex
from collections.abc import Sequence
from dataclasses import dataclass
from enum import IntEnum
from fnmatch import fnmatchcase

from kafka_rolling_restart.settings.secret import Secret

NO_REASONS = (  # also printed if a command is allowed
    "unable to resolve host",  # the hostname is not in /etc/hosts
    "unable to send audit message",
    "setrlimit(",
    "setlocale",
)
# sudo does not understand a line of sudoers: the place, the line, and a mark below it
MISREAD = re.compile(r"^\S+:\d+:\d+: .*\n.*\n\s*\^~*$", re.MULTILINE)
# before the entries, where a * in arguments is a wildcard: settings, or the output of `sudo -V`
HAS_WILDCARDS = re.compile(
    r"^(?:Matching Defaults entries|Sudo version 1|sudo-rs (?!0\.[01]\.|0\.2\.(?:\d|1[0-2])\b))",
    re.MULTILINE,
)
# patterns for the arguments in which each * is a wildcard
LAST_ONLY = r"(?:[^*]* )?\*"
ANYWHERE = ".*"
ENTRY = re.compile(r"^\s*(?:Sudoers entry|LDAP Role|SSSD Role):.*$", re.MULTILINE)
BROKEN = re.compile(r"\n {8,}")  # where sudo wraps a long line; a command begins with a tab
# Settings before the entries. With them, an entry alone does not show whether sudo asks.
DECIDES = re.compile(r"\bauthenticate\b|\brunas_default\b")
CHECKS_OTHERWISE = re.compile(r"\bverifypw\b")
EXEMPTS = re.compile(r"\bexempt_group\b")
# a digest, a regular expression, an escape: only sudo knows what it matches
SPECIAL = re.compile(r"^sha\d+\s*:|^\^|^\S+ +\^|\\")
# on most systems these are one directory, or two with links between them
MERGED = re.compile(r"^(?:/usr)?/s?bin/")
SUDO = ("sudo", "-n")
# -k, so that it always prompts: otherwise, the command would read the password
SUDO_WITH_PASSWORD = ("sudo", "-k", "-S", "-p", "")
SCRIPT_SHELL = ("sh", "-s")


@dataclass(frozen=True)
class Account:
    """A user of a host. The user of a container may have no name there."""

    uid: str
    name: str = ""

    def __str__(self) -> str:
        """The user as sudo and sudoers spell it."""
        return self.name or f"#{self.uid}"


ROOT = Account("0", "root")


@dataclass(frozen=True)
class SudoShell:
    """A shell that sudo allows as another user, and that reads its script from its input."""

    user: Account
    password: Secret | None = None
    """Set only if sudo prompts for it."""

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of sudo, other than those about the password."""
        return ("-u", str(self.user), *SCRIPT_SHELL)

    @property
    def line(self) -> str:
        sudo = SUDO if self.password is None else SUDO_WITH_PASSWORD
        return shlex.join([*sudo, *self.arguments])

    def __str__(self) -> str:
        return shlex.join(["sudo", *self.arguments])


class _Match(IntEnum):
    """Whether an entry applies to a command. MAYBE: only sudo knows."""

    NO = 0
    MAYBE = 1
    YES = 2


def asks_for_password(
    listing: str, command: str, is_validated: bool, user: Account = ROOT
) -> bool | None:
    """Return whether sudo asks for a password before it runs ``command`` (its path and arguments)
    as ``user``, which it allows; None if the listing is not clear. The output of `sudo -V` may
    precede the listing.

    As in sudoers, the last entry that matches decides. If several may be the last, they must agree.
    ``is_validated``: `sudo -k -n -v` succeeded, which by default means that no entry of the user
    asks.
    """
    defaults, *entries = ENTRY.split(BROKEN.sub(" ", listing))
    checks_otherwise = bool(CHECKS_OTHERWISE.search(defaults))
    if is_validated and not checks_otherwise:
        return False
    if DECIDES.search(defaults) or (checks_otherwise and EXEMPTS.search(defaults)):
        return None
    wildcards = _wildcard_arguments(defaults)
    deciding: set[bool] = set()
    for entry in reversed(entries):
        header, _, commands = entry.partition("Commands:")
        settings = dict(line.strip().partition(": ")[::2] for line in header.splitlines())
        patterns = [line.strip() for line in commands.splitlines() if line.strip()]
        allows = _allows(patterns, command, wildcards)
        match = min(_runs_as(settings.get("RunAsUsers", "root"), user), allows)
        if match is not _Match.NO:
            deciding.add("!authenticate" not in re.split(r",\s*", settings.get("Options", "")))
        if match is _Match.YES:
            break
    return deciding.pop() if len(deciding) == 1 else None


def _wildcard_arguments(defaults: str) -> str:
    """Return a pattern for the arguments in which this sudo treats each * as a wildcard."""
    match = HAS_WILDCARDS.search(defaults)
    if match is None:
        return ""
    return LAST_ONLY if match[0].startswith("sudo-rs") else ANYWHERE


def _runs_as(users: str, account: Account) -> _Match:
    """Return whether an entry is for commands as a user; the last name that matches decides."""
    names = ("ALL", str(account), f"#{account.uid}")
    for user in reversed([user.strip() for user in users.split(",")]):
        if user in names:
            return _Match.YES
        if user.removeprefix("!").strip() in names:
            return _Match.NO
        if user.startswith(("!", "%", "+")):  # a group or netgroup, which may include the user
            return _Match.MAYBE
    return _Match.NO


def _allows(patterns: Sequence[str], command: str, wildcards: str) -> _Match:
    """Return whether an entry has a command, which sudo allows. ``wildcards`` is a pattern for
    those arguments in which each * is a wildcard."""
    result = _Match.NO
    for pattern in patterns:
        match = _matches(pattern.removeprefix("!").strip(), command)
        arguments = pattern.partition(" ")[2]
        is_wild = "*" in arguments and not re.fullmatch(wildcards, arguments)
        # sudo allows the command, so a pattern that denies it means something else
        if match is _Match.YES and not is_wild and not pattern.startswith("!"):
            return _Match.YES
        if match is not _Match.NO:
            result = _Match.MAYBE
    return result


def _matches(pattern: str, command: str) -> _Match:
    if pattern == "ALL":
        return _Match.YES
    if SPECIAL.search(pattern):
        return _Match.MAYBE
    path, _, arguments = pattern.partition(" ")
    program, _, given = command.partition(" ")
    if arguments == '""':
        arguments_match = not given
    else:
        arguments_match = not arguments or fnmatchcase(given, arguments)
    return _program_matches(path, program) if arguments_match else _Match.NO


def _program_matches(path: str, program: str) -> _Match:
    """Return whether a path means a program. sudo compares the files themselves, so a path with the
    same name in another directory may also mean it."""
    directory, _, name = path.rpartition("/")
    program_directory, _, program_name = program.rpartition("/")
    is_merged = MERGED.sub("/bin/", f"{directory}/") == MERGED.sub("/bin/", f"{program_directory}/")
    is_alike = directory.count("/") == program_directory.count("/") and fnmatchcase(
        program_directory, directory
    )
    if name and not fnmatchcase(program_name, name):  # a directory covers its own files
        return _Match.NO
    return _Match.YES if is_merged or is_alike else _Match.MAYBE


def without_warnings(output: str) -> str:
    """Return the output of a command that ran under sudo, without sudo's own harmless warnings."""
    return "\n".join(
        line
        for line in output.splitlines()
        if not (line.startswith("sudo: ") and any(noise in line for noise in NO_REASONS))
    )


def without_noise(output: str) -> str:
    """Return what sudo printed, without the lines that do not explain a refusal."""
    lines = MISREAD.sub("", output).splitlines()
    return "\n".join(line for line in lines if not any(noise in line for noise in NO_REASONS))
