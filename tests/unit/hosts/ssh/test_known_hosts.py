"""Checking host keys against known_hosts files.

tests/lab/test_known_hosts.py compares this behaviour with ssh-keygen and ssh.
"""

import base64
from functools import partial
from pathlib import Path

import pytest

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.ssh.known_hosts import (
    HostKey,
    KnownHosts,
    Trust,
    authorities,
    check_key,
    hashed,
    kinds,
    revoked_in,
)
from kafka_rolling_restart.parallel import in_parallel


def make_key(kind: str, key_data: bytes) -> HostKey:
    """Return a key in SSH wire format, which starts with the key type."""
    return HostKey(kind, len(kind).to_bytes(4, "big") + kind.encode() + key_data)


def key_line(key: HostKey) -> str:
    return f"{key.kind} {base64.b64encode(key.blob).decode()}"


HOST_KEY = make_key("ssh-ed25519", b"ours")
KEY_LINE = key_line(HOST_KEY)
OTHER_KEY_LINE = key_line(make_key("ssh-ed25519", b"other"))
RSA_KEY_LINE = key_line(make_key("ssh-rsa", b"other"))
HOST_NAMES = ("[n1]:22022", "n1")


def trust_in_host_key(directory: Path, text: str) -> Trust:
    file = directory / "known_hosts"
    file.write_text(text)
    return check_key(KnownHosts().of([file], HOST_NAMES), HOST_KEY)[0]


MALFORMED_LINES = "[n1]:22022\n[n1]:22022 ssh-ed25519 !!!\n[n1]:22022 ssh-ed25519 \u00fc\n"


@pytest.mark.parametrize(
    ("known_hosts_text", "expected_trust"),
    [
        pytest.param("", Trust.UNKNOWN, id="empty file"),
        pytest.param(f"[n1]:22022 {KEY_LINE}", Trust.KNOWN, id="exact entry"),
        pytest.param(f"n1 {KEY_LINE}", Trust.KNOWN, id="entry without the port"),
        pytest.param(
            f"n1 {OTHER_KEY_LINE}", Trust.UNKNOWN, id="another key without the port is no conflict"
        ),
        pytest.param(f"[n1]:22022 {OTHER_KEY_LINE}", Trust.CHANGED, id="another key"),
        pytest.param(
            f"[n1]:22022 {OTHER_KEY_LINE}\n[n1]:22022 {KEY_LINE}", Trust.KNOWN, id="one of two keys"
        ),
        pytest.param(
            f"[n1]:22022 {RSA_KEY_LINE}",
            Trust.CHANGED,
            id="the host did not present the known key type",
        ),
        pytest.param(
            f"[n1]:22022 {OTHER_KEY_LINE}\nn1 {KEY_LINE}",
            Trust.CHANGED,
            id="conflict overrides a later entry without the port",
        ),
        pytest.param(
            f"n1 {KEY_LINE}\n[n1]:22022 {OTHER_KEY_LINE}",
            Trust.CHANGED,
            id="conflict overrides an earlier entry without the port",
        ),
        pytest.param(f"@revoked n1 {KEY_LINE}", Trust.REVOKED, id="revoked"),
        pytest.param(
            f"# said\x0c\x85\u2028\r[n1]:22022 {KEY_LINE}",
            Trust.UNKNOWN,
            id="only LF ends a comment",
        ),
        pytest.param(f"[n1]:22022 {KEY_LINE}\r\n", Trust.KNOWN, id="CRLF"),
        pytest.param(
            f"[n1]:22022 {KEY_LINE.replace('ed25519', 'rsa', 1)}",
            Trust.UNKNOWN,
            id="declared type does not match the key",
        ),
        pytest.param(f"@unheard-of [n1]:22022 {KEY_LINE}", Trust.UNKNOWN, id="unknown marker"),
        pytest.param(
            f"other,[N1]:22022 {KEY_LINE} comment", Trust.KNOWN, id="list of names in mixed case"
        ),
        pytest.param(f"[n*]:22022 {KEY_LINE}", Trust.KNOWN, id="asterisk"),
        pytest.param(f"[n?]:22022 {KEY_LINE}", Trust.KNOWN, id="question mark"),
        pytest.param(f"[n*]:22022,![n1]:22022 {KEY_LINE}", Trust.UNKNOWN, id="negated name"),
        pytest.param(
            f"x[n1]:22022,!n2,[n1]:22022 {KEY_LINE}", Trust.KNOWN, id="another name is negated"
        ),
        pytest.param(f"{hashed('[n1]:22022')} {KEY_LINE}", Trust.KNOWN, id="hashed name"),
        pytest.param(
            f"{hashed('[n2]:22022')} {KEY_LINE}", Trust.UNKNOWN, id="hash of another name"
        ),
        pytest.param(
            f"|1|nonsense {KEY_LINE}\n|1 {KEY_LINE}\n|1|\u00fc|\u00fc {KEY_LINE}\n",
            Trust.UNKNOWN,
            id="malformed hashes",
        ),
        pytest.param(
            f"# [n1]:22022 {KEY_LINE}\n{MALFORMED_LINES}", Trust.UNKNOWN, id="malformed lines"
        ),
        pytest.param(f"#n2,[n1]:22022 {KEY_LINE}", Trust.UNKNOWN, id="commented out"),
        pytest.param(
            f"[n1]:22022 {KEY_LINE}\n@revoked * {KEY_LINE}", Trust.REVOKED, id="known but revoked"
        ),
        pytest.param(
            f"@revoked * {OTHER_KEY_LINE}\n[n1]:22022 {KEY_LINE}",
            Trust.KNOWN,
            id="another key is revoked",
        ),
        pytest.param(f"@cert-authority * {KEY_LINE}", Trust.UNKNOWN, id="listed only as a CA"),
    ],
)
def test_a_key_is_known_unknown_changed_or_revoked(
    tmp_path: Path, known_hosts_text, expected_trust
) -> None:
    """Host n1 on port 22022 presents the key in `KEY_LINE`."""
    assert trust_in_host_key(tmp_path, known_hosts_text) is expected_trust


def test_key_types_fall_back_to_the_entry_without_a_port(
    tmp_path: Path,
) -> None:
    """The host is n1 on port 22022, and `KEY_LINE` is an Ed25519 key."""
    file = tmp_path / "known_hosts"
    file.write_text(f"n1 {RSA_KEY_LINE}\n")
    assert kinds(KnownHosts().of([file], HOST_NAMES)) == ["ssh-rsa"]

    file.write_text(f"n1 {RSA_KEY_LINE}\n[n1]:22022 {KEY_LINE}\n")
    assert kinds(KnownHosts().of([file], HOST_NAMES)) == ["ssh-ed25519"]


def test_key_in_revoked_host_keys_is_reported_with_its_line(tmp_path: Path) -> None:
    """`KEY_LINE` is the text form of `HOST_KEY`."""
    file = tmp_path / "revoked"
    file.write_text(f"# whom nobody trusts\n\n{OTHER_KEY_LINE} said\n  {KEY_LINE}\n")

    assert revoked_in(file, HOST_KEY) == f"{file}, line 4"
    assert revoked_in(file, make_key("ssh-ed25519", b"third")) == ""


@pytest.mark.parametrize(
    ("content", "expected_message"),
    [
        pytest.param(
            None,
            "cannot be read (No such file or directory), so ssh refuses all hosts",
            id="missing file",
        ),
        pytest.param(b"SSHKRL\n\0x", "a KRL is not supported", id="binary revocation list"),
        pytest.param(b"no key\n", "line 1: not a public key", id="plain text"),
        pytest.param(b"n1 ssh-ed25519 AAAA\n", "line 1: not a public key", id="known_hosts format"),
    ],
)
def test_invalid_revoked_host_keys_file_is_an_error(
    tmp_path: Path,
    content,
    expected_message,
) -> None:
    file = tmp_path / "revoked"
    if content is not None:
        file.write_bytes(content)
    with pytest.raises(SshError) as raised:
        revoked_in(file, HOST_KEY)

    assert expected_message in str(raised.value)
    assert str(file) in str(raised.value)


def test_changed_key_is_reported_with_the_conflicting_line(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    file.write_text(f"\n[n1]:22022 {OTHER_KEY_LINE}\n@cert-authority n1 {OTHER_KEY_LINE}\n")
    known_hosts = KnownHosts().of([tmp_path / "not there", file], HOST_NAMES)

    assert check_key(known_hosts, HOST_KEY) == (Trust.CHANGED, f"{file}, line 2")
    # Line 3 is read as a CA, and line 2 gives the host's known key type.
    assert len(authorities(known_hosts)) == 1
    assert kinds(known_hosts) == ["ssh-ed25519"]


def test_revoked_ca_is_not_trusted(tmp_path: Path) -> None:
    """`KEY_LINE` is the text form of `HOST_KEY`, which serves as a CA key here."""
    file = tmp_path / "known_hosts"
    file.write_text(
        f"n1 {RSA_KEY_LINE}\n@cert-authority * {KEY_LINE}\n@cert-authority * {OTHER_KEY_LINE}\n"
    )
    assert len(authorities(KnownHosts().of([file], ["n1"]))) == 2

    file.write_text(f"{file.read_text()}@revoked * {OTHER_KEY_LINE}\n")
    assert authorities(KnownHosts().of([file], ["n1"])) == [HOST_KEY]


def test_concurrent_logins_add_each_key_once_without_corruption(tmp_path: Path) -> None:
    file = tmp_path / "ssh" / "known_hosts"
    known_hosts = KnownHosts()
    calls = {
        (number, attempt): partial(
            known_hosts.add, file, f"n{number}", HOST_KEY, hash_name=number % 2 == 0
        )
        for number in range(20)
        for attempt in range(5)
    }
    results = in_parallel(calls).values()
    assert {trust for trust, _location in results} == {Trust.KNOWN}
    # The location of the existing entry is empty only for the call that added the key.
    assert [location for _trust, location in results].count("") == 20

    lines = file.read_text().splitlines()
    assert len(lines) == 20
    assert all(line.endswith(f" {KEY_LINE}") for line in lines)

    for number in range(20):
        assert check_key(known_hosts.of([file], [f"n{number}"]), HOST_KEY)[0] is Trust.KNOWN
    hashed_lines = [line for line in lines if line.startswith("|1|")]
    assert len(hashed_lines) == 10


def test_a_key_that_another_login_has_just_added_is_not_replaced(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    known_hosts = KnownHosts()
    assert known_hosts.of([file], ["n1"]) == [[]]

    # Another login adds a different key after this login has read the file.
    file.write_text(f"n1 {OTHER_KEY_LINE}")
    assert known_hosts.add(file, "n1", HOST_KEY, hash_name=False)[0] is Trust.CHANGED
    assert file.read_text() == f"n1 {OTHER_KEY_LINE}"

    # The key of another host is still appended, on its own line.
    known_hosts.add(file, "n2", HOST_KEY, hash_name=False)
    assert file.read_text() == f"n1 {OTHER_KEY_LINE}\nn2 {KEY_LINE}\n"


def test_key_added_to_dev_null_is_new_only_once_per_run() -> None:
    known_hosts = KnownHosts()
    dev_null = Path("/dev/null")
    first_result = known_hosts.add(dev_null, "n1", HOST_KEY, hash_name=False)
    second_result = known_hosts.add(dev_null, "n1", HOST_KEY, hash_name=False)

    # The second value is the location of an existing entry. It is empty for a new key.
    assert first_result == (Trust.KNOWN, "")
    assert second_result == (Trust.KNOWN, "/dev/null")


def test_fingerprint_has_the_openssh_format() -> None:
    assert str(HOST_KEY).startswith("ssh-ed25519 SHA256:")
    assert not str(HOST_KEY).endswith("=")
