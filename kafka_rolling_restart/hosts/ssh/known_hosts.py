"""Verify a host key against known_hosts files, or by its certificate.

The format is in sshd(8), SSH_KNOWN_HOSTS FILE FORMAT. Hashed names, patterns, `@revoked` and
`@cert-authority` are supported. paramiko's own reader supports neither patterns nor markers, and
rejects a file that has a marker.
"""

import base64
import hashlib
import hmac
import os
import re
import subprocess
import threading
from collections.abc import Collection, Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from enum import Enum
from fnmatch import fnmatchcase
from pathlib import Path
from typing import Any

from cryptography.exceptions import InvalidSignature, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificate,
    SSHCertificateType,
    load_ssh_public_identity,
)

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.text import shorten

SUFFIX = "-cert-v01@openssh.com"
WITH_SHA1 = b"\0\0\0\x07ssh-rsa"
HASHED = "|1|"
REVOKED, AUTHORITY = "@revoked", "@cert-authority"
# marker, names and key; only blanks and tabs separate words
LINE = re.compile(
    rf"[ \t]*(?:({REVOKED}|{AUTHORITY})[ \t]+)?([^#@ \t][^ \t]*)[ \t]+(.*)", re.DOTALL
)
KEY = re.compile(r"([^ \t]+)[ \t]+([^ \t\r\f\v]+)")


class Trust(Enum):
    """The state of a key in the files."""

    KNOWN = "known"
    UNKNOWN = "unknown"
    CHANGED = "changed"
    REVOKED = "revoked"


@dataclass(frozen=True)
class HostKey:
    """A host's public key, as the host sends it."""

    kind: str
    blob: bytes

    def __str__(self) -> str:
        """The key as ssh-keygen -l shows it."""
        digest = base64.b64encode(hashlib.sha256(self.blob).digest()).decode().rstrip("=")
        return f"{self.kind} SHA256:{digest}"


@dataclass(frozen=True)
class Entry:
    """One line of a known_hosts file."""

    marker: str | None  # `REVOKED`, `AUTHORITY` or None
    key: HostKey
    where: str  # the file and line number


# The lines about a host, for each of its names.
KnownEntries = Sequence[Sequence[Entry]]


class Printed:
    """What KnownHostsCommand prints about one host; it is read like a file of known hosts. Raises
    `SshError` if the command fails, because `ssh` then refuses the host."""

    def __init__(self, command: Sequence[str], limit: float) -> None:
        try:
            completed = subprocess.run(
                command, stdin=subprocess.DEVNULL, capture_output=True, check=True, timeout=limit
            )
        except (OSError, subprocess.SubprocessError) as error:
            text = f"KnownHostsCommand failed, so ssh also refuses the host: {error}"
            raise SshError(text, code="host-keys-unreadable") from error
        self._output = completed.stdout

    def read_bytes(self) -> bytes:
        return self._output

    def __str__(self) -> str:
        return "the output of KnownHostsCommand"


class KnownHosts:
    """Reads the files of known hosts, and adds keys to them."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._added: set[tuple[str, HostKey]] = set()

    def of(self, files: Sequence[Path | Printed], names: Iterable[str]) -> KnownEntries:
        with self._lock:
            return [[entry for file in files for entry in _entries(file, name)] for name in names]

    def add(self, file: Path, name: str, key: HostKey, hash_name: bool) -> tuple[Trust, str]:
        """Add a key to a file, unless another login has just added one for this name. Return the
        new result of `check_key`, without a line if the key was added. Raises `OSError`."""
        with self._lock:
            trust, where = check_key([_entries(file, name)], key)
            if trust is not Trust.UNKNOWN:
                return trust, where
            if (name, key) in self._added:  # and the file does not keep it, such as /dev/null
                return Trust.KNOWN, str(file)
            self._added.add((name, key))
            file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            line = f"{hashed(name) if hash_name else name} {key.kind} "
            line += f"{base64.b64encode(key.blob).decode()}\n"
            with file.open("ab+") as stream:
                if stream.tell():
                    stream.seek(-1, os.SEEK_END)
                    if stream.read() != b"\n":
                        line = f"\n{line}"
                stream.write(line.encode())
            return Trust.KNOWN, ""


def check_key(known: KnownEntries, key: HostKey) -> tuple[Trust, str]:
    """Return the state of a key, and the line that proves or contradicts it.

    A key that is revoked for any of the names is revoked. As in OpenSSH, the second name applies
    only if the first has no key at all, and never contradicts a key.
    """
    for entry in (entry for entries in known for entry in entries):
        if entry.marker == REVOKED and entry.key == key:
            return Trust.REVOKED, entry.where
    for index, entries in enumerate(known):
        keys = {entry.key: entry.where for entry in entries if not entry.marker}
        if key in keys:
            return Trust.KNOWN, keys[key]
        if keys and index == 0:
            return Trust.CHANGED, next(iter(keys.values()))
    return Trust.UNKNOWN, ""


def kinds(known: KnownEntries) -> list[str]:
    """Return the types of the known keys of a host, so that one of them can be requested."""
    for entries in known:
        if known_kinds := [entry.key.kind for entry in entries if not entry.marker]:
            return known_kinds
    return []


def authorities(known: KnownEntries) -> list[HostKey]:
    """Return the keys that may sign certificates for a host's key, without revoked ones."""
    all_entries = [entry for entries in known for entry in entries]
    revoked = [entry.key for entry in all_entries if entry.marker == REVOKED]
    return [
        entry.key for entry in all_entries if entry.marker == AUTHORITY and entry.key not in revoked
    ]


def revoked_in(file: Path, key: HostKey) -> str:
    """Return the line of a file of RevokedHostKeys that contains a key, if any. Raises `SshError`
    if the file cannot be read, or a line is not a key: as in OpenSSH, nobody can log in then."""
    try:
        lines = _lines(file)
    except OSError as error:
        raise SshError(
            f"RevokedHostKeys {file}: cannot be read ({error.strerror}), so ssh refuses all hosts",
            code="host-keys-unreadable",
        ) from error
    for number, line in enumerate(lines, 1):
        text = line.lstrip(" \t")
        if not text or text.startswith("#"):
            continue
        revoked = _key(text)
        if revoked is None:
            raise SshError(
                f"RevokedHostKeys {file}, line {number}: not a public key. Use a text file with "
                "one public key per line; a KRL is not supported",
                code="host-keys-unreadable",
            )
        if revoked.blob == key.blob:
            return f"{file}, line {number}"
    return ""


def hashed(name: str) -> str:
    salt = os.urandom(20)
    return f"{HASHED}{base64.b64encode(salt).decode()}|{_digest(salt, name.lower())}"


def _digest(salt: bytes, name: str) -> str:
    return base64.b64encode(hmac.digest(salt, name.encode(), "sha1")).decode()


def _entries(file: Path | Printed, name: str) -> list[Entry]:
    """Return the lines about a host, without those that cannot be read or are not valid."""
    entries = []
    with suppress(OSError):
        for number, line in enumerate(_lines(file), 1):
            match = LINE.match(line)
            if match and _matches_host_field(match[2], name.lower()) and (key := _key(match[3])):
                entries.append(Entry(match[1], key, f"{file}, line {number}"))
    return entries


def _matches_host_field(names: str, name: str) -> bool:
    """Return whether a name matches those of a line: hashed, or patterns with `*`, `?` and `!`."""
    if names.startswith(HASHED):
        salt, _, digest = names.removeprefix(HASHED).partition("|")
        try:
            return _digest(base64.b64decode(salt), name) == digest
        except ValueError:  # the salt is not valid
            return False
    patterns = names.lower().split(",")
    if not any(_matches(pattern, name) for pattern in patterns):
        return False
    negated = [pattern[1:] for pattern in patterns if pattern.startswith("!")]
    return not any(_matches(pattern, name) for pattern in negated)


def _matches(pattern: str, name: str) -> bool:
    if "*" in pattern or "?" in pattern:
        return fnmatchcase(name, pattern.replace("[", "[[]"))
    return pattern == name


def _lines(file: Path | Printed) -> list[str]:
    # `splitlines` would also split at characters that do not end a line for ssh
    return file.read_bytes().decode("utf-8", "replace").split("\n")


def _key(text: str) -> HostKey | None:
    """Return the public key at the start of a text, if any. A valid blob starts with its type."""
    if match := KEY.match(text):
        kind = match[1].encode()
        with suppress(ValueError):
            blob = base64.b64decode(match[2], validate=True)
            if blob.startswith(len(kind).to_bytes(4, "big") + kind):
                return HostKey(match[1], blob)
    return None


def certificate_problem(
    data: bytes, key: HostKey, name: str, authorities: Collection[HostKey], now: float
) -> str:
    """Check, as `ssh` does, that a certificate proves that ``key`` belongs to the host ``name``.
    Return the problem, or "" if there is none. ``now`` is in s since 1970."""
    try:
        certificate = _verified(data, key, authorities)
    except InvalidSignature:
        return "its certificate has an invalid signature"
    except (ValueError, UnsupportedAlgorithm) as error:
        return f"its certificate cannot be used: {shorten(str(error))}"
    names = [raw.decode("utf-8", "replace").lower() for raw in certificate.valid_principals]
    is_current = certificate.valid_after <= now < certificate.valid_before
    if certificate.type is not SSHCertificateType.HOST:
        return "its certificate is not a host certificate"
    if certificate.critical_options:
        return "its certificate has unsupported critical options"
    # OpenSSH 10.3 understands patterns here, and no longer accepts certificates without names
    is_named = not names or any(_matches(pattern, name.lower()) for pattern in names)
    if not (is_named and is_current):
        since, until = _date(certificate.valid_after), _date(certificate.valid_before)
        return f"its certificate is for {', '.join(names) or 'all'} from {since} to {until}"
    return ""


def _verified(data: bytes, key: HostKey, authorities: Collection[HostKey]) -> SSHCertificate:
    """Return a certificate that a trusted CA has signed. The caller handles all errors."""
    certificate = load_ssh_public_identity(f"{key.kind}{SUFFIX} ".encode() + base64.b64encode(data))
    if not isinstance(certificate, SSHCertificate) or _blob(certificate.public_key()) != key.blob:
        raise ValueError("it is for another key")
    authority = _blob(certificate.signature_key())
    if authority not in [trusted.blob for trusted in authorities]:
        raise ValueError("it is signed by an untrusted CA")
    signature = data.rpartition(authority)[2]
    if signature[4:].startswith(WITH_SHA1):  # after its length
        raise ValueError("it is signed with ssh-rsa (SHA-1), which is not secure")
    certificate.verify_cert_signature()
    return certificate


def _blob(key: Any) -> bytes:
    return base64.b64decode(key.public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).split()[1])


def _date(seconds: int) -> str:
    try:
        return datetime.fromtimestamp(seconds).astimezone().isoformat(timespec="seconds")
    except (ValueError, OverflowError, OSError):
        return "an out-of-range date"
