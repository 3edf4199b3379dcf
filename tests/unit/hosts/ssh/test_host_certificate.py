"""A host's certificate counts only if all of it is as `ssh` wants it."""

from base64 import b64decode, b64encode
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric.ed25519 import Ed25519PrivateKey
from cryptography.hazmat.primitives.asymmetric.padding import PKCS1v15
from cryptography.hazmat.primitives.asymmetric.rsa import generate_private_key
from cryptography.hazmat.primitives.hashes import SHA1
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificateBuilder,
    SSHCertificateType,
)

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.ssh.config import Target
from kafka_rolling_restart.hosts.ssh.connect import Connecting
from kafka_rolling_restart.hosts.ssh.known_hosts import HostKey, KnownHosts, certificate_problem

NOW = 1_800_000_000
HOST, AUTHORITY, STRANGER = (Ed25519PrivateKey.generate() for _ in range(3))
RSA = generate_private_key(65537, 2048)


def public(key: Any) -> HostKey:
    line = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    return HostKey(line.split()[0], b64decode(line.split()[1]))


def certificate(
    key: Any = HOST,
    purpose: SSHCertificateType = SSHCertificateType.HOST,
    names: tuple[bytes, ...] = (b"n1", b"n1.example"),
    after: int = NOW - 100,
    before: int = NOW + 100,
    authority: Any = AUTHORITY,
    condition: bytes = b"",
) -> bytes:
    made = SSHCertificateBuilder().public_key(key.public_key()).type(purpose)
    made = made.valid_after(after).valid_before(before)
    made = made.valid_principals(list(names)) if names else made.valid_for_all_principals()
    made = made.add_critical_option(condition, b"") if condition else made
    return b64decode(made.sign(authority).public_bytes().split()[1])


def signed_anew(data: bytes, authority: Any, kind: str, signature: Any) -> bytes:
    """Return a certificate with another signature, which ``signature`` makes."""

    def text(one: bytes) -> bytes:
        return len(one).to_bytes(4, "big") + one

    name = public(authority).blob
    signed = data.rpartition(name)[0] + name
    return signed + text(text(kind.encode()) + text(signature(signed)))


def judge(data: bytes, name: str = "n1") -> str:
    return certificate_problem(data, public(HOST), name, [public(AUTHORITY), public(RSA)], NOW)


def test_host_certificate_from_a_trusted_ca_is_accepted() -> None:
    for right in (certificate(), certificate(names=()), certificate(authority=RSA)):
        assert judge(right, "n1") == judge(right, "N1.example") == ""
    assert judge(certificate(names=(b"n2", b"*.example")), "N1.example") == ""


def test_invalid_host_certificate_is_rejected_with_the_reason() -> None:
    forged = signed_anew(certificate(), AUTHORITY, "ssh-ed25519", STRANGER.sign)
    sha1 = signed_anew(
        certificate(authority=RSA), RSA, "ssh-rsa", lambda one: RSA.sign(one, PKCS1v15(), SHA1())
    )
    for why, wrong in {
        "is for another key": certificate(STRANGER),
        "cannot be used": certificate(RSA),
        "is not a host certificate": certificate(purpose=SSHCertificateType.USER),
        "is for n2, n10, *.example": certificate(names=(b"n2", b"n10", b"*.example")),
        "is for n1, n1.example from 2027-": certificate(after=NOW + 1),
        "to 2027-": certificate(before=NOW),
        "is for all from 2027-": certificate(names=(), after=NOW + 1),
        "to an out-of-range date": certificate(names=(b"n2",), before=2**64 - 1),
        "has unsupported critical options": certificate(condition=b"force"),
        "signed by an untrusted CA": certificate(authority=STRANGER),
        "its certificate has an invalid signature": forged,
        "(SHA-1), which is not secure": sha1,
    }.items():
        assert why in judge(wrong)


def test_certificate_with_a_missing_or_changed_byte_is_rejected() -> None:
    whole = certificate()
    for at in range(len(whole)):
        assert judge(whole[:at]) and judge(whole[:at] + whole[at + 1 :])
        assert judge(whole[:at] + bytes([whole[at] ^ 1]) + whole[at + 1 :])


def test_signature_by_a_different_trusted_ca_is_rejected() -> None:
    data = signed_anew(certificate(authority=STRANGER), STRANGER, "ssh-ed25519", AUTHORITY.sign)
    trusted = [public(AUTHORITY), public(STRANGER)]
    assert certificate_problem(data, public(HOST), "n1", trusted, NOW)


def line(key: Any) -> str:
    return f"{public(key).kind} {b64encode(public(key).blob).decode()}"


def distrust(folder: Path, known: str, shows: bytes, **settings: Any) -> SshError | None:
    """Return why n1 is refused, which shows the key `HOST`, with a certificate or without one."""
    (folder / "known").write_text(known)
    target = Target("x", "n1", 22, "me", **settings)
    access: Any = SimpleNamespace(turns={})
    shown = SimpleNamespace(
        get_name=lambda: public(HOST).kind,
        asbytes=lambda: public(HOST).blob,
        public_blob=SimpleNamespace(key_blob=shows) if shows else None,
    )
    entries = KnownHosts().of([folder / "known"], target.known_as)
    try:
        Connecting(target, access)._verify(target, entries, shown)
    except SshError as error:
        return error
    return None


TRUSTED, VALID = f"@cert-authority * {line(AUTHORITY)}\n", certificate(after=0, before=2**40)


@pytest.mark.parametrize(
    ("revoked", "code"), [(STRANGER, ""), (HOST, "revoked"), (AUTHORITY, "unknown")]
)
def test_certificate_with_a_revoked_key_or_ca_is_rejected(
    tmp_path: Path, revoked: Any, code: str
) -> None:
    (tmp_path / "revoked").write_text(line(revoked))
    error = distrust(tmp_path, TRUSTED, VALID, revoked_keys=tmp_path / "revoked")
    assert (error.code if error else "") == (code and f"host-key-{code}")


def test_error_explains_the_certificate_problem_if_a_ca_is_known(
    tmp_path: Path,
) -> None:
    for known, shows, alias, said in (
        (TRUSTED, b"", "", "is not known, and it presented no certificate (ssh-ed25519 "),
        (TRUSTED, VALID, "n2", "is not known, and its certificate is for n1, n1.example from "),
        ("", VALID, "", "is not known (ssh-ed25519 "),
    ):
        assert said in str(distrust(tmp_path, known, shows, alias=alias))
