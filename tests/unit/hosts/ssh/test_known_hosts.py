"""What known_hosts says of a key; tests/lab/test_known_hosts.py holds the same against
ssh-keygen and ssh."""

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


def public(kind: str, rest: bytes) -> HostKey:
    """Return a key as it is sent: its kind comes first."""
    return HostKey(kind, len(kind).to_bytes(4, "big") + kind.encode() + rest)


def text_of(key: HostKey) -> str:
    return f"{key.kind} {base64.b64encode(key.blob).decode()}"


OURS = public("ssh-ed25519", b"ours")
KEY, OTHER = text_of(OURS), text_of(public("ssh-ed25519", b"other"))
RSA = text_of(public("ssh-rsa", b"other"))
NAMES = ("[n1]:22022", "n1")


def judged(folder: Path, text: str) -> Trust:
    file = folder / "known_hosts"
    file.write_text(text)
    return check_key(KnownHosts().of([file], NAMES), OURS)[0]


def test_a_key_is_known_unknown_changed_or_revoked(tmp_path: Path) -> None:
    broken = "[n1]:22022\n[n1]:22022 ssh-ed25519 !!!\n[n1]:22022 ssh-ed25519 \u00fc\n"
    for text, trust in {
        "": Trust.UNKNOWN,
        f"[n1]:22022 {KEY}": Trust.KNOWN,
        f"n1 {KEY}": Trust.KNOWN,  # noted without the port
        f"n1 {OTHER}": Trust.UNKNOWN,  # which does not say that this one is wrong
        f"[n1]:22022 {OTHER}": Trust.CHANGED,
        f"[n1]:22022 {OTHER}\n[n1]:22022 {KEY}": Trust.KNOWN,
        f"[n1]:22022 {RSA}": Trust.CHANGED,  # it was asked for a key of that kind
        # what is known without the port is no answer to that
        f"[n1]:22022 {OTHER}\nn1 {KEY}": Trust.CHANGED,
        f"n1 {KEY}\n[n1]:22022 {OTHER}": Trust.CHANGED,
        f"@revoked n1 {KEY}": Trust.REVOKED,
        f"# said\x0c\x85\u2028\r[n1]:22022 {KEY}": Trust.UNKNOWN,  # lines end at \n alone
        f"[n1]:22022 {KEY}\r\n": Trust.KNOWN,
        # of another kind than it says
        f"[n1]:22022 {KEY.replace('ed25519', 'rsa', 1)}": Trust.UNKNOWN,
        f"@unheard-of [n1]:22022 {KEY}": Trust.UNKNOWN,
        f"other,[N1]:22022 {KEY} comment": Trust.KNOWN,
        f"[n*]:22022 {KEY}": Trust.KNOWN,
        f"[n?]:22022 {KEY}": Trust.KNOWN,
        f"[n*]:22022,![n1]:22022 {KEY}": Trust.UNKNOWN,
        f"x[n1]:22022,!n2,[n1]:22022 {KEY}": Trust.KNOWN,
        f"{hashed('[n1]:22022')} {KEY}": Trust.KNOWN,
        f"{hashed('[n2]:22022')} {KEY}": Trust.UNKNOWN,
        f"|1|nonsense {KEY}\n|1 {KEY}\n|1|\u00fc|\u00fc {KEY}\n": Trust.UNKNOWN,
        f"# [n1]:22022 {KEY}\n{broken}": Trust.UNKNOWN,
        f"#n2,[n1]:22022 {KEY}": Trust.UNKNOWN,
        f"[n1]:22022 {KEY}\n@revoked * {KEY}": Trust.REVOKED,
        f"@revoked * {OTHER}\n[n1]:22022 {KEY}": Trust.KNOWN,
        f"@cert-authority * {KEY}": Trust.UNKNOWN,
    }.items():
        assert judged(tmp_path, text) is trust, text


def test_key_types_fall_back_to_the_entry_without_a_port(
    tmp_path: Path,
) -> None:
    file = tmp_path / "known_hosts"
    file.write_text(f"n1 {RSA}\n")
    assert kinds(KnownHosts().of([file], NAMES)) == ["ssh-rsa"]
    file.write_text(f"n1 {RSA}\n[n1]:22022 {KEY}\n")
    assert kinds(KnownHosts().of([file], NAMES)) == ["ssh-ed25519"]


def test_key_in_revoked_host_keys_is_reported_with_its_line(tmp_path: Path) -> None:
    file = tmp_path / "revoked"
    file.write_text(f"# whom nobody trusts\n\n{OTHER} said\n  {KEY}\n")
    assert revoked_in(file, OURS) == f"{file}, line 4"
    assert revoked_in(file, public("ssh-ed25519", b"third")) == ""


def test_invalid_revoked_host_keys_file_is_an_error(
    tmp_path: Path,
) -> None:
    file = tmp_path / "revoked"
    for content, said in (
        (None, "cannot be read (No such file or directory), so ssh refuses all hosts"),
        (b"SSHKRL\n\0x", "a KRL is not supported"),
        (b"no key\n", "line 1: not a public key"),
        (b"n1 ssh-ed25519 AAAA\n", "line 1: not a public key"),
    ):
        if content is not None:
            file.write_bytes(content)
        with pytest.raises(SshError) as raised:
            revoked_in(file, OURS)
        assert said in str(raised.value) and str(file) in str(raised.value)


def test_changed_key_is_reported_with_the_conflicting_line(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    file.write_text(f"\n[n1]:22022 {OTHER}\n@cert-authority n1 {OTHER}\n")
    known = KnownHosts().of([tmp_path / "not there", file], NAMES)
    assert check_key(known, OURS) == (Trust.CHANGED, f"{file}, line 2")
    assert len(authorities(known)) == 1 and kinds(known) == ["ssh-ed25519"]


def test_revoked_ca_is_not_trusted(tmp_path: Path) -> None:
    file = tmp_path / "known_hosts"
    file.write_text(f"n1 {RSA}\n@cert-authority * {KEY}\n@cert-authority * {OTHER}\n")
    assert len(authorities(KnownHosts().of([file], NAMES[1:]))) == 2
    file.write_text(f"{file.read_text()}@revoked * {OTHER}\n")
    assert authorities(KnownHosts().of([file], NAMES[1:])) == [OURS]


def test_concurrent_logins_add_each_key_once_without_corruption(tmp_path: Path) -> None:
    file, known = tmp_path / "ssh" / "known_hosts", KnownHosts()
    calls = {
        (number, one): partial(known.add, file, f"n{number}", OURS, hash_name=number % 2 == 0)
        for number in range(20)
        for one in range(5)
    }
    found = in_parallel(calls).values()
    assert {trust for trust, _where in found} == {Trust.KNOWN}
    assert sum(not where for _trust, where in found) == 20
    lines = file.read_text().splitlines()
    assert len(lines) == 20 and all(line.endswith(f" {KEY}") for line in lines)
    for number in range(20):
        assert check_key(known.of([file], [f"n{number}"]), OURS)[0] is Trust.KNOWN
    assert sum(line.startswith("|1|") for line in lines) == 10


def test_a_key_that_another_login_has_just_added_is_not_replaced(tmp_path: Path) -> None:
    file, known = tmp_path / "known_hosts", KnownHosts()
    assert known.of([file], ["n1"]) == [[]]
    file.write_text(f"n1 {OTHER}")
    assert known.add(file, "n1", OURS, False)[0] is Trust.CHANGED
    assert file.read_text() == f"n1 {OTHER}"
    known.add(file, "n2", OURS, False)
    assert file.read_text() == f"n1 {OTHER}\nn2 {KEY}\n"


def test_key_added_to_dev_null_is_new_only_once_per_run() -> None:
    known, nowhere = KnownHosts(), Path("/dev/null")
    found = [known.add(nowhere, "n1", OURS, False) for _ in range(2)]
    assert found == [(Trust.KNOWN, ""), (Trust.KNOWN, "/dev/null")]


def test_fingerprint_has_the_openssh_format() -> None:
    assert str(OURS).startswith("ssh-ed25519 SHA256:") and not str(OURS).endswith("=")
