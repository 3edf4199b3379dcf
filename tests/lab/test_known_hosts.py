"""Check that the tool parses random known_hosts files the same way as OpenSSH.

By default, 300 examples run with a fixed seed. For more examples and a random seed, run
``KRR_EXAMPLES=5000 python -m pytest tests/lab/test_known_hosts.py``.
"""

import os
import re
import secrets
import subprocess
from itertools import count

import pytest
from cryptography.hazmat.primitives.asymmetric.ec import SECP256R1
from cryptography.hazmat.primitives.asymmetric.ec import generate_private_key as ecdsa_key
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from hypothesis import HealthCheck, given, seed, settings
from hypothesis import strategies as st

from kafka_rolling_restart.hosts.ssh.known_hosts import AUTHORITY, REVOKED, KnownHosts, hashed

from .prerequisites import program

pytestmark = pytest.mark.no_cluster

EXAMPLES = int(os.environ.get("KRR_EXAMPLES", 0))
SEED = secrets.randbits(32) if EXAMPLES else 1
FILE_NUMBERS = count()


def public_keys() -> tuple[str, ...]:
    """Generate two Ed25519 keys and one ECDSA key, each as `type base64`."""
    keys = (Ed25519PrivateKey.generate(), Ed25519PrivateKey.generate(), ecdsa_key(SECP256R1()))
    return tuple(
        key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
        for key in keys
    )


KEYS = public_keys()
BAD_KEYS = (
    "ssh-ed25519 !!!",
    "ssh-ed25519",
    f"ssh-rsa {KEYS[0].split()[1]}",
    KEYS[0].split()[1],
    "ssh-ed25519 \u00fc",
)
HOSTS = ("n1", "[n1]:2222", "n2", "n10")  # ssh looks up host names in lower case
ODD_FIELDS = """
N1 [N1]:2222 n? N* [n1]:* * !n1,* n1,!n1 n2,n1 n2, ,n1 [n1]:2222,n1 !n1 !!n1,* [n*]:2222
|1|nonsense |1|a|b |2|a|b n1| [n1]
"""
HASHED = [hashed(name) for name in ("n1", "[n1]:2222", "n2")]
HOST_FIELDS = (*HOSTS, *ODD_FIELDS.split(), *HASHED, f"{hashed('n1')},n2")
KNOWN_COMMENTS = tuple(
    f"# said{suffix}n1 {KEYS[1]}" for suffix in ("\x0c", "\x85", "\u2028", "\r", "\x0b", "\x1e")
)


@st.composite
def known_hosts_line(draw: st.DrawFn) -> str:
    if draw(st.integers(0, 9)) == 0:
        return draw(st.sampled_from((*KNOWN_COMMENTS, "", " ", "#", " # n1", "\r")))
    indent = draw(st.sampled_from(("", "", "", "", " ", "\t")))
    marker = draw(
        st.sampled_from(("",) * 6 + (f"{REVOKED} ", f"{AUTHORITY} ", "@other ", "@revokedx "))
    )
    key = draw(st.sampled_from(KEYS * 3 + BAD_KEYS))
    gap = draw(st.sampled_from((" ", " ", "  ", "\t", " \t ")))
    suffix = draw(st.sampled_from(("", " said", "\r", "\t", " a\x0cn1 b", "\x0c", " # n1")))
    return f"{indent}{marker}{draw(st.sampled_from(HOST_FIELDS))}{gap}{key}{suffix}"


@seed(SEED)
@settings(
    max_examples=EXAMPLES or 300,
    database=None,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)
@given(
    st.lists(known_hosts_line(), max_size=8), st.sampled_from(HOSTS), st.sampled_from(("", "\n"))
)
def test_known_hosts_lookup_matches_ssh_keygen(
    tmp_path_factory: pytest.TempPathFactory, lines: list[str], name: str, suffix: str
) -> None:
    file = tmp_path_factory.getbasetemp() / f"known-{next(FILE_NUMBERS)}"
    file.write_bytes(("\n".join(lines) + suffix).encode())
    keygen_output = subprocess.run(
        [program("ssh-keygen"), "-l", "-F", name, "-f", str(file)],
        stdin=subprocess.DEVNULL,
        capture_output=True,
        text=True,
    ).stdout
    # Each match is a line number and a marker.
    expected_matches = re.findall(
        r"^# Host .* found: line (\d+) ?(REVOKED|CA)?", keygen_output, re.MULTILINE
    )

    entries = KnownHosts().of([file], [name])[0]

    marker_names = {None: "", REVOKED: "REVOKED", AUTHORITY: "CA"}
    matches = []
    for entry in entries:
        line_number = entry.where.rpartition(" ")[2]
        matches.append((line_number, marker_names[entry.marker]))

    assert matches == expected_matches
