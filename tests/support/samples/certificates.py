"""A throwaway CA that issues server and client certificates."""

from datetime import datetime, timedelta, timezone
from ipaddress import ip_address
from pathlib import Path

from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    KeySerializationEncryption,
    NoEncryption,
    PrivateFormat,
    load_pem_private_key,
    pkcs12,
)
from cryptography.x509.oid import NameOID

DAY = timedelta(days=1)


class CertificateAuthority:
    """A CA that writes its files to ``directory`` in PEM format.

    Its certificate is self-signed, or issued by the CA ``parent``.
    """

    def __init__(
        self,
        directory: Path,
        name: str = "ca",
        parent: "CertificateAuthority | None" = None,
        days: int = 365,
    ) -> None:
        self.directory = directory
        self._key = ec.generate_private_key(ec.SECP256R1())
        self._name = _name(f"kafka-rolling-restart lab {name}")
        now = datetime.now(timezone.utc)
        issuer = parent or self
        builder = _builder(
            self._name, issuer._name, self._key.public_key(), now - 3 * DAY, now + days * DAY
        )
        certificate = builder.add_extension(
            x509.BasicConstraints(ca=True, path_length=None), critical=True
        )
        self.file = directory / f"{name}.pem"
        self.file.write_bytes(
            certificate.sign(issuer._key, hashes.SHA256()).public_bytes(Encoding.PEM)
        )

    def issue(
        self,
        name: str,
        *addresses: str,
        days: float = 365,
        password: bytes | None = None,
        issued_in_days: int = 0,
        usage: x509.ObjectIdentifier | None = None,
    ) -> Path:
        """Write a certificate and its key to one file.

        Without ``addresses``, it is a client certificate.
        """
        key = ec.generate_private_key(ec.SECP256R1())
        now = datetime.now(timezone.utc) + issued_in_days * DAY
        builder = _builder(
            _name(name), self._name, key.public_key(), now - 3 * DAY, now + days * DAY
        )
        if addresses:
            names = [_alternative_name(address) for address in addresses]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        if usage is not None:
            builder = builder.add_extension(x509.ExtendedKeyUsage([usage]), critical=False)
        certificate = builder.sign(self._key, hashes.SHA256()).public_bytes(Encoding.PEM)
        encryption: KeySerializationEncryption = (
            BestAvailableEncryption(password) if password else NoEncryption()
        )
        file = self.directory / f"{name}.pem"
        file.write_bytes(
            key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, encryption) + certificate
        )
        file.chmod(0o600)
        return file


def _alternative_name(address: str) -> x509.GeneralName:
    try:
        return x509.IPAddress(ip_address(address))
    except ValueError:
        return x509.DNSName(address)


def _name(name: str) -> x509.Name:
    return x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, name)])


def _builder(
    subject: x509.Name,
    issuer: x509.Name,
    key: ec.EllipticCurvePublicKey,
    valid_from: datetime,
    valid_until: datetime,
) -> x509.CertificateBuilder:
    return (
        x509.CertificateBuilder()
        .subject_name(subject)
        .issuer_name(issuer)
        .public_key(key)
        .serial_number(x509.random_serial_number())
        .not_valid_before(valid_from)
        .not_valid_after(valid_until)
    )


def chain_of(file: Path) -> tuple[bytes, ...]:
    """Return the certificates of a PEM file in DER."""
    certificates = x509.load_pem_x509_certificates(file.read_bytes())
    return tuple(certificate.public_bytes(Encoding.DER) for certificate in certificates)


def as_pkcs12(file: Path, password: str) -> bytes:
    """Return a key store with the key and certificate from `CertificateAuthority.issue`."""
    key = load_pem_private_key(file.read_bytes(), None)
    assert isinstance(key, ec.EllipticCurvePrivateKey)
    certificate = x509.load_pem_x509_certificate(file.read_bytes())
    encryption = BestAvailableEncryption(password.encode())
    return pkcs12.serialize_key_and_certificates(b"kafka", key, certificate, None, encryption)
