"""A host certificate is accepted only if it passes every check that `ssh` applies."""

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
HOST_KEY, CA_KEY, OTHER_KEY = (Ed25519PrivateKey.generate() for _ in range(3))
RSA_CA_KEY = generate_private_key(public_exponent=65537, key_size=2048)


def public_key(key: Any) -> HostKey:
    line = key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    return HostKey(line.split()[0], b64decode(line.split()[1]))


def make_certificate(
    key: Any = HOST_KEY,
    purpose: SSHCertificateType = SSHCertificateType.HOST,
    names: tuple[bytes, ...] = (b"n1", b"n1.example"),
    valid_after: int = NOW - 100,
    valid_before: int = NOW + 100,
    ca_key: Any = CA_KEY,
    critical_option: bytes = b"",
) -> bytes:
    builder = SSHCertificateBuilder().public_key(key.public_key()).type(purpose)
    builder = builder.valid_after(valid_after).valid_before(valid_before)
    builder = builder.valid_principals(list(names)) if names else builder.valid_for_all_principals()
    builder = builder.add_critical_option(critical_option, b"") if critical_option else builder
    return b64decode(builder.sign(ca_key).public_bytes().split()[1])


def with_new_signature(data: bytes, ca_key: Any, kind: str, sign: Any) -> bytes:
    """Return the certificate with its signature replaced by the one that ``sign`` returns."""

    def length_prefixed(payload: bytes) -> bytes:
        return len(payload).to_bytes(4, "big") + payload

    ca_blob = public_key(ca_key).blob
    signed_part = data.rpartition(ca_blob)[0] + ca_blob
    return signed_part + length_prefixed(
        length_prefixed(kind.encode()) + length_prefixed(sign(signed_part))
    )


def rejection_reason(data: bytes, name: str = "n1") -> str:
    return certificate_problem(
        data, public_key(HOST_KEY), name, [public_key(CA_KEY), public_key(RSA_CA_KEY)], NOW
    )


def test_host_certificate_from_a_trusted_ca_is_accepted() -> None:
    """By default, the certificate is for n1 and n1.example. One without names is for any host."""
    for certificate in (
        make_certificate(),
        make_certificate(names=()),
        make_certificate(ca_key=RSA_CA_KEY),
    ):
        assert (
            rejection_reason(certificate, "n1") == rejection_reason(certificate, "N1.example") == ""
        )
    assert rejection_reason(make_certificate(names=(b"n2", b"*.example")), "N1.example") == ""


def test_invalid_host_certificate_is_rejected_with_the_reason() -> None:
    """Each certificate is checked for host n1 and `HOST_KEY` at the time `NOW`, in 2027."""
    forged_certificate = with_new_signature(
        make_certificate(), CA_KEY, "ssh-ed25519", OTHER_KEY.sign
    )
    sha1_certificate = with_new_signature(
        make_certificate(ca_key=RSA_CA_KEY),
        RSA_CA_KEY,
        "ssh-rsa",
        lambda payload: RSA_CA_KEY.sign(payload, PKCS1v15(), SHA1()),
    )
    for expected_reason, certificate in {
        "is for another key": make_certificate(OTHER_KEY),
        "cannot be used": make_certificate(RSA_CA_KEY),  # certifies a key of another type
        "is not a host certificate": make_certificate(purpose=SSHCertificateType.USER),
        "is for n2, n10, *.example": make_certificate(names=(b"n2", b"n10", b"*.example")),
        "is for n1, n1.example from 2027-": make_certificate(valid_after=NOW + 1),
        "to 2027-": make_certificate(valid_before=NOW),
        "is for all from 2027-": make_certificate(names=(), valid_after=NOW + 1),
        "to an out-of-range date": make_certificate(names=(b"n2",), valid_before=2**64 - 1),
        "has unsupported critical options": make_certificate(critical_option=b"force"),
        "signed by an untrusted CA": make_certificate(ca_key=OTHER_KEY),
        "its certificate has an invalid signature": forged_certificate,
        "(SHA-1), which is not secure": sha1_certificate,
    }.items():
        assert expected_reason in rejection_reason(certificate)


def test_certificate_with_a_missing_or_changed_byte_is_rejected() -> None:
    certificate = make_certificate()
    for index, byte in enumerate(certificate):
        prefix = certificate[:index]
        suffix = certificate[index + 1 :]
        flipped_byte = bytes([byte ^ 1])

        assert rejection_reason(prefix)
        assert rejection_reason(prefix + suffix)
        assert rejection_reason(prefix + flipped_byte + suffix)


def test_signature_by_a_different_trusted_ca_is_rejected() -> None:
    """The certificate names `OTHER_KEY` as its CA, but `CA_KEY` made the signature."""
    certificate = with_new_signature(
        make_certificate(ca_key=OTHER_KEY), OTHER_KEY, "ssh-ed25519", CA_KEY.sign
    )
    trusted_cas = [public_key(CA_KEY), public_key(OTHER_KEY)]
    assert certificate_problem(certificate, public_key(HOST_KEY), "n1", trusted_cas, NOW)


def public_key_line(key: Any) -> str:
    return f"{public_key(key).kind} {b64encode(public_key(key).blob).decode()}"


def verification_error(
    directory: Path, known_hosts: str, certificate: bytes, **settings: Any
) -> SshError | None:
    """Verify host n1, which presents `HOST_KEY` and ``certificate`` (which may be empty)."""
    (directory / "known").write_text(known_hosts)
    target = Target("x", address="n1", port=22, user="me", **settings)
    access: Any = SimpleNamespace(turns={})
    presented_key = SimpleNamespace(
        get_name=lambda: public_key(HOST_KEY).kind,
        asbytes=lambda: public_key(HOST_KEY).blob,
        public_blob=SimpleNamespace(key_blob=certificate) if certificate else None,
    )
    entries = KnownHosts().of([directory / "known"], target.known_as)
    try:
        Connecting(target, access)._verify(target, entries, presented_key)
    except SshError as error:
        return error
    return None


TRUSTED_CA_LINE = f"@cert-authority * {public_key_line(CA_KEY)}\n"
VALID_CERTIFICATE = make_certificate(valid_after=0, valid_before=2**40)


@pytest.mark.parametrize(
    ("revoked_key", "expected_code"),
    [
        pytest.param(OTHER_KEY, "", id="unrelated key"),
        pytest.param(HOST_KEY, "host-key-revoked", id="host key"),
        pytest.param(CA_KEY, "host-key-unknown", id="CA key"),
    ],
)
def test_certificate_with_a_revoked_key_or_ca_is_rejected(
    tmp_path: Path, revoked_key: Any, expected_code: str
) -> None:
    """The host presents `HOST_KEY` with a certificate that `CA_KEY` has signed.

    known_hosts lists only the CA. If the CA is revoked, the host key is therefore unknown.
    """
    (tmp_path / "revoked").write_text(public_key_line(revoked_key))
    error = verification_error(
        tmp_path, TRUSTED_CA_LINE, VALID_CERTIFICATE, revoked_keys=tmp_path / "revoked"
    )
    error_code = error.code if error else ""

    assert error_code == expected_code


@pytest.mark.parametrize(
    ("known_hosts", "certificate", "alias", "expected_message"),
    [
        pytest.param(
            TRUSTED_CA_LINE,
            b"",
            "",
            "is not known, and it presented no certificate (ssh-ed25519 ",
            id="no certificate",
        ),
        pytest.param(
            TRUSTED_CA_LINE,
            VALID_CERTIFICATE,
            "n2",
            "is not known, and its certificate is for n1, n1.example from ",
            id="certificate for another name",
        ),
        pytest.param("", VALID_CERTIFICATE, "", "is not known (ssh-ed25519 ", id="no known CA"),
    ],
)
def test_error_explains_the_certificate_problem_if_a_ca_is_known(
    tmp_path: Path,
    known_hosts,
    certificate,
    alias,
    expected_message,
) -> None:
    assert expected_message in str(
        verification_error(tmp_path, known_hosts, certificate, alias=alias)
    )
