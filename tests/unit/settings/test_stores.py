"""Key stores and trust stores: which keys and certificates are used, and damaged files.

The stores two_keys.* and chain_only.p12 were made with keytool, with the password `PASSWORD`:
`-genkeypair -keyalg EC -validity 36500` for the CAs ca-a and ca-b, and with `-signer` for the keys
client-a and client-b. two_keys.* have both keys and ca-b as a trusted entry; chain_only.p12 has
only client-a. Each key has its CA in its chain. java21.jks (RSA) and java11.jks (EC) each have the
self-signed key CN=client, from `-genkeypair -storetype JKS` of that Java version.
"""

import os
import random
from hashlib import sha1
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.hazmat.primitives.serialization import (
    BestAvailableEncryption,
    Encoding,
    load_pem_private_key,
    pkcs12,
)

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.settings.stores import load_key_store, load_trust_store
from kafka_rolling_restart.settings.tls import Pem, Tls, make_tls
from tests.support.samples.certificates import CertificateAuthority

STORES = Path(__file__).parents[2] / "support" / "samples" / "stores"
PASSWORD = "hunter2"


def certificates_by_subject(pem: Pem) -> dict[str, x509.Certificate]:
    loaded = x509.load_pem_x509_certificates(pem.text.encode())
    return {certificate.subject.rfc4514_string(): certificate for certificate in loaded}


def trust_store(path: Path, password: str = PASSWORD) -> Pem:
    return load_trust_store("trust store", str(path), password)


def key_store(path: Path, trusted_cas: Pem | None = None) -> Pem:
    return load_key_store(
        "key store", str(path), password=PASSWORD, key_password="", trusted=trusted_cas
    )


def tls_with(trusted_cas: Pem | None, key: Pem | None = None) -> Tls:
    return make_tls(
        names=("trust store", "key store"),
        cas=trusted_cas,
        certificate=key,
        key=None,
        passphrase=lambda: Secret(""),
    )


@pytest.mark.parametrize("kind", ["jks", "p12"])
def test_of_two_keys_the_one_from_a_trusted_ca_is_used(kind: str) -> None:
    """The store has the keys client-a, signed by ca-a, and client-b, signed by ca-b."""
    path = STORES / f"two_keys.{kind}"
    ca_a = certificates_by_subject(key_store(STORES / "chain_only.p12"))["CN=ca-a"]
    ca_b = certificates_by_subject(trust_store(path))["CN=ca-b"]
    for name, ca in ("a", ca_a), ("b", ca_b):
        trusted_cas = Pem("trust store", text=ca.public_bytes(Encoding.PEM).decode())
        key = key_store(path, trusted_cas)
        assert list(certificates_by_subject(key)) == [f"CN=client-{name}", f"CN=ca-{name}"]
        explanation = tls_with(trusted_cas, key).explain("tlsv1 alert unknown ca")
        assert f"(key store: CN=client-{name}, one of its 2 keys)" in explanation


@pytest.mark.parametrize(
    ("name", "subjects"),
    [
        ("two_keys.p12", {"CN=client-a", "CN=client-b", "CN=ca-b"}),
        ("two_keys.jks", {"CN=client-a", "CN=client-b", "CN=ca-b"}),
    ],
)
def test_trusted_entries_leave_the_issuer_of_a_key_untrusted(name: str, subjects: set[str]) -> None:
    """The store has the keys client-a and client-b, and lists ca-b as a trusted entry.

    Those three certificates are trusted. ca-a is only in the chain of client-a, so it is not.
    """
    assert set(certificates_by_subject(trust_store(STORES / name))) == subjects


def test_a_keytool_store_without_trusted_entries_trusts_its_chain() -> None:
    """The store has only the key client-a, whose certificate chain includes ca-a.

    A PKCS #12 store without trusted entries has all its certificates trusted, so ca-a is trusted.
    """
    assert set(certificates_by_subject(trust_store(STORES / "chain_only.p12"))) == {
        "CN=client-a",
        "CN=ca-a",
    }


@pytest.mark.parametrize("count", [1, 2])
def test_an_openssl_store_trusts_the_cas_of_its_certfile(tmp_path: Path, count: int) -> None:
    """Like `openssl pkcs12 -export -certfile`, this test stores CA certificates without aliases.

    The tool recognises a trusted entry by its alias. If no CA certificate has an alias, the tool
    trusts every certificate in the store.
    """
    authorities = [CertificateAuthority(tmp_path, f"ca{number}") for number in range(count)]
    ca_certificates = [x509.load_pem_x509_certificate(ca.file.read_bytes()) for ca in authorities]
    client = authorities[0].issue("client").read_bytes()
    key: Any = load_pem_private_key(client, None)
    client_certificate = x509.load_pem_x509_certificate(client)
    encryption = BestAvailableEncryption(PASSWORD.encode())
    path = tmp_path / "client.p12"
    path.write_bytes(
        pkcs12.serialize_key_and_certificates(
            None, key, client_certificate, ca_certificates, encryption
        )
    )

    assert set(certificates_by_subject(trust_store(path)).values()) == {
        client_certificate,
        *ca_certificates,
    }


@pytest.mark.filterwarnings("ignore:.*NULL parameter")  # from cryptography before 49
@pytest.mark.parametrize("name", ["java21.jks", "java11.jks"])
def test_jks_of_old_and_new_java_versions_is_read(name: str) -> None:
    tls = tls_with(trust_store(STORES / name), key_store(STORES / name))

    assert tls.has_cert
    assert tls.context.cert_store_stats()["x509"] == 1


@pytest.mark.parametrize("load", [trust_store, key_store])
def test_unreadable_certificate_in_a_jks_is_not_blamed_on_the_password(tmp_path, load) -> None:
    content = (STORES / "java21.jks").read_bytes()[:-20]
    damaged = bytearray(content)
    damaged[content.index(b"X.509") + len(b"X.509") + 4] = 0  # the first byte of the certificate
    digest = sha1(PASSWORD.encode("utf-16-be") + b"Mighty Aphrodite" + damaged).digest()
    path = tmp_path / "damaged.jks"
    path.write_bytes(damaged + digest)

    with pytest.raises(UsageError, match="store: a certificate in it cannot be parsed$"):
        load(path)


def test_a_pem_file_may_begin_with_a_dated_comment(tmp_path: Path) -> None:
    """The leading "0" is the byte 0x30, with which a PKCS #12 file also begins."""
    ca = CertificateAuthority(tmp_path)
    client = ca.issue("client")
    for path in ca.file, client:
        path.write_text(f"01.03.2026: renewed\n{path.read_text()}")
    tls = tls_with(trust_store(ca.file), key_store(client))

    assert tls.has_cert
    assert len(tls.context.get_ca_certs()) == 1


def test_a_store_may_be_a_pipe(tmp_path: Path) -> None:
    """A PEM store and a PKCS #12 store, each with one certificate, are read from a pipe."""
    for path in CertificateAuthority(tmp_path).file, STORES / "trust.p12":
        reader, writer = os.pipe()
        os.write(writer, path.read_bytes())
        os.close(writer)
        with os.fdopen(reader):
            tls = tls_with(trust_store(Path(f"/dev/fd/{reader}")))
        assert tls.context.cert_store_stats()["x509"] == 1


@pytest.mark.parametrize("load", [trust_store, key_store])
def test_a_store_has_a_size_limit(load) -> None:
    with pytest.raises(UsageError, match="store: the file exceeds the 16 MiB limit"):
        load(Path("/dev/zero"))


@pytest.mark.filterwarnings("ignore")  # cryptography warns about some damaged fields
def test_any_damaged_jks_gives_a_value_or_a_usage_error(tmp_path: Path) -> None:
    original = (STORES / "two_keys.jks").read_bytes()
    rng = random.Random(1)
    path = tmp_path / "damaged.jks"
    outcomes = set()
    for _ in range(1_500):
        data = bytearray(original)
        offset = rng.randrange(4, len(data))  # keeps the four-byte magic number intact
        random_byte = rng.randbytes(1)
        # Usually overwrite one byte. Sometimes insert a byte, or replace 50 bytes with one.
        replaced_length = rng.choice([1, 1, 1, 0, 50])
        data[offset : offset + replaced_length] = random_byte
        path.write_bytes(data)
        for load in (  # without the store's password, its checksum is not verified
            lambda: trust_store(path, password=""),
            lambda: load_key_store(
                "key store", str(path), password="", key_password=PASSWORD, trusted=None
            ),
        ):
            try:
                assert "-----BEGIN CERTIFICATE-----" in load().text
                outcomes.add("loaded")
            except UsageError as error:
                outcomes.add(error.code)

    assert outcomes == {"loaded", "tls-file-unusable"}
