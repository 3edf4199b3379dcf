"""Read Java key stores and trust stores (JKS and PKCS12), and convert them to PEM."""

import re
import ssl
import struct
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import datetime, timezone
from functools import partial
from hashlib import sha1
from typing import Any, NamedTuple

from cryptography import x509
from cryptography.exceptions import InternalError, UnsupportedAlgorithm
from cryptography.hazmat.primitives.serialization import (
    Encoding,
    NoEncryption,
    PrivateFormat,
    PublicFormat,
    load_der_private_key,
    pkcs12,
)
from cryptography.x509.oid import ExtendedKeyUsageOID

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.tls import UNUSABLE, Pem, read_file
from kafka_rolling_restart.text import decoded, shorten

JKS = b"\xfe\xed\xfe\xed"
JCEKS = b"\xce\xce\xce\xce"
PKCS12 = re.compile(rb"\x30.{1,5}\x02\x01\x03", re.DOTALL)  # a sequence, its length, version 3
KEY_BAG = bytes.fromhex("060b2a864886f70d010c0a0102a0")  # pkcs8ShroudedKeyBag, before its length
DISTINGUISHED_NAME = re.compile(rb"[A-Z0-9.]+=")
KEY_ENTRY = 1
UNREADABLE_CERTIFICATE = "a certificate in it cannot be parsed"
# what the parsers here and in `cryptography` raise for damaged data
DAMAGED = (
    ValueError,
    TypeError,
    LookupError,
    struct.error,
    InternalError,
    UnsupportedAlgorithm,
    x509.InvalidVersion,
    x509.DuplicateExtension,
    x509.UnsupportedGeneralNameType,
)


class StoreError(Exception):
    """Why a store cannot be used."""


class KeyEntry(NamedTuple):
    """A private key, with its certificate and those of its issuers."""

    unlock: Callable[[str], Any]  # takes the password, returns the key
    chain: list[bytes]


class Store(NamedTuple):
    """The certificates stay in DER, because OpenSSL accepts more of them than `cryptography` does:
    for example, the EC certificates of Java 8 and 11, or a serial number of 0."""

    keys: list[KeyEntry]
    trusted: list[bytes]


def load_trust_store(where: str, location: str, password: str) -> Pem:
    """Read a trust store, whose content shows its type. Raises `UsageError`."""
    data = read_file(where, location)
    with _as_usage_error(where):
        text = trusted_certificates(data, password) if is_store(data) else decoded(data)
    return Pem(where, text=text)


def load_key_store(
    where: str, location: str, password: str, key_password: str, trusted: Pem | None
) -> Pem:
    """Read a key store, whose content shows its type. ``trusted`` helps to choose among several
    keys. Raises `UsageError`."""
    data = read_file(where, location)
    if not is_store(data):
        return Pem(where, text=decoded(data))
    with _as_usage_error(where):
        text, choice = _chosen_key(data, password, key_password, trusted.text if trusted else "")
    return Pem(where, text=text, choice=choice)


def is_store(data: bytes) -> bool:
    """Return whether a file is a store by its content; otherwise, it may be PEM."""
    return data.startswith((JKS, JCEKS)) or PKCS12.match(data) is not None


def trusted_certificates(data: bytes, password: str) -> str:
    """Return the certificates that a store trusts, in PEM. As in Java, those of its own keys are
    included, but not their issuers (see `_read_pkcs12` for an exception). Raises `StoreError`."""
    with _errors_explained(data):
        store = _read(data, password)
        if trusted := [*store.trusted, *(entry.chain[0] for entry in store.keys)]:
            return _pem(trusted)
    raise StoreError("it contains no certificate")


def private_key(data: bytes, password: str, key_password: str) -> str:
    """Return the key with its certificates, in PEM. Raises `StoreError`."""
    return _chosen_key(data, password, key_password, "")[0]


def _chosen_key(data: bytes, password: str, key_password: str, trusted: str) -> tuple[str, str]:
    """Return the best key with its certificates in PEM, and a description of the choice if the
    store has several keys."""
    with _errors_explained(data):
        entries = _read(data, password).keys
        if not entries:
            raise StoreError(
                "it contains no private key, so it may be a trust store. Remove that line, unless "
                "the server requires a client certificate"
            )
        entry = entries[0]
        choice = ""
        if len(entries) > 1:
            entry = max(entries, key=partial(_suitability, _subjects(trusted)))
            subject = shorten(_parse(entry.chain[0]).subject.rfc4514_string())
            choice = f"{subject}, one of its {len(entries)} keys"
        key = entry.unlock(key_password or password)
        pem: bytes = key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
        return pem.decode() + _pem(entry.chain), choice


def _suitability(cas: Collection[x509.Name], entry: KeyEntry) -> tuple[bool, bool, bool]:
    """Rank a key. Java takes one from a CA that the server names in the handshake. Python cannot
    see those names, so the CAs that the client trusts stand in for them."""
    chain = [_parse(link) for link in entry.chain]
    own = chain[0]
    is_for_clients = True
    with suppress(x509.ExtensionNotFound):
        usages = own.extensions.get_extension_for_class(x509.ExtendedKeyUsage).value
        is_for_clients = ExtendedKeyUsageOID.CLIENT_AUTH in usages
    is_valid = own.not_valid_before_utc <= datetime.now(timezone.utc) <= own.not_valid_after_utc
    return is_valid, is_for_clients, any(link.issuer in cas for link in chain)


def _subjects(pem: str) -> set[x509.Name]:
    try:
        return {ca.subject for ca in x509.load_pem_x509_certificates(pem.encode())}
    except DAMAGED:  # reported when the trust store is used
        return set()


def _parse(certificate: bytes) -> x509.Certificate:
    try:
        return x509.load_der_x509_certificate(certificate)
    except DAMAGED as error:
        advice = "To avoid the choice among its keys, use a store with only one"
        raise StoreError(f"{UNREADABLE_CERTIFICATE}. {advice}") from error


def _pem(certificates: list[bytes]) -> str:
    pem = "".join(map(ssl.DER_cert_to_PEM_cert, certificates))
    try:  # not in DER, which fails for valid certificates with Python 3.10 and OpenSSL 3.6.3
        ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT).load_verify_locations(cadata=pem)
    except ssl.SSLError as error:
        raise StoreError(UNREADABLE_CERTIFICATE) from error
    return pem


def _der(certificates: Iterable[x509.Certificate]) -> list[bytes]:
    return [certificate.public_bytes(Encoding.DER) for certificate in certificates]


@contextmanager
def _as_usage_error(where: str) -> Iterator[None]:
    try:
        yield
    except StoreError as error:
        raise UsageError(f"{where}: {error}", code=UNUSABLE) from error


@contextmanager
def _errors_explained(data: bytes) -> Iterator[None]:
    try:
        yield
    except DAMAGED as error:
        text = "the password is wrong, or the file is corrupt"
        if not data.startswith(JKS):  # `cryptography` raises the same error for all three
            text += f", or {UNREADABLE_CERTIFICATE}"
        raise StoreError(text) from error


def _read(data: bytes, password: str) -> Store:
    if data.startswith(JCEKS):
        convert = "keytool -importkeystore -deststoretype PKCS12"
        raise StoreError(f"it is a JCEKS store, which must be converted with `{convert}`")
    return _read_jks(data, password) if data.startswith(JKS) else _read_pkcs12(data, password)


def _read_pkcs12(data: bytes, password: str) -> Store:
    """Read a PKCS12 store. If it has no trusted entry, as after `openssl pkcs12 -export -certfile`,
    Java would trust no CA at all. We then trust the issuers of its keys too."""
    content = pkcs12.load_pkcs12(data, password.encode())
    bags = [*filter(None, [content.cert]), *content.additional_certs]
    if content.key is None:
        return Store([], _der(bag.certificate for bag in bags))
    keys = {_public_key(key): key for key in (content.key, *_all_keys(data, password))}
    by_subject = {bag.certificate.subject: bag.certificate for bag in reversed(bags)}
    entries: dict[x509.Certificate, KeyEntry] = {}
    for bag in bags:
        with suppress(UnsupportedAlgorithm, KeyError):  # not the certificate of a key
            key = keys[_public_key(bag.certificate)]
            unlock = partial(lambda key, _password: key, key)
            entries[bag.certificate] = KeyEntry(unlock, _der(_chain(bag.certificate, by_subject)))
    in_chains = {link for own in entries for link in _chain(own, by_subject)}
    others = [bag for bag in bags if bag.certificate not in entries]
    if any(map(_has_alias, others)):
        others = [bag for bag in others if _has_alias(bag) or bag.certificate not in in_chains]
    return Store(list(entries.values()), _der(bag.certificate for bag in others))


def _has_alias(bag: pkcs12.PKCS12Certificate) -> bool:
    """Return whether a certificate is a trusted entry. `cryptography` does not show Java's trust
    attribute, but such an entry has an alias, which is in lower case. A link of a chain has no
    name, or its subject."""
    return bool(bag.friendly_name and not DISTINGUISHED_NAME.match(bag.friendly_name))


def _all_keys(data: bytes, password: str) -> Iterator[Any]:
    """Yield the keys of a PKCS12 store: `cryptography` returns only the first. Each is encrypted on
    its own, in a part of the store that is not encrypted."""
    for bag in data.split(KEY_BAG)[1:]:
        with suppress(*DAMAGED):  # it may have another password
            yield load_der_private_key(_der_content(bag), password.encode())


def _public_key(owner: Any) -> bytes:
    """Return the public key of a private key or a certificate."""
    return bytes(owner.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo))


def _chain(
    own: x509.Certificate, by_subject: Mapping[x509.Name, x509.Certificate]
) -> list[x509.Certificate]:
    chain = {own.subject: own}
    while own.issuer in by_subject and own.issuer not in chain:
        own = by_subject[own.issuer]
        chain[own.subject] = own
    return list(chain.values())


def _der_content(data: bytes) -> bytes:
    """Return the content of a DER value, given the data from its length on."""
    if data[0] < 0x80:
        return data[1 : 1 + data[0]]
    begin = 1 + (data[0] & 0x7F)
    return data[begin : begin + int.from_bytes(data[1:begin], "big")]


def _read_jks(data: bytes, password: str) -> Store:
    """Read the format of Java's `sun.security.provider.JavaKeyStore`. A trust store can be read
    without its password, which only protects its integrity."""
    content, digest = data[:-20], data[-20:]
    if password and _digest(password, b"Mighty Aphrodite" + content) != digest:
        raise ValueError
    position = len(JKS) + 4  # after the version

    def take(layout: str) -> Any:
        nonlocal position
        (value,) = struct.unpack_from(layout, content, position)
        position += struct.calcsize(layout)
        return value

    def take_bytes(layout: str = ">I") -> bytes:
        """Return bytes that follow their length."""
        return bytes(take(f"{take(layout)}s"))

    def certificate() -> bytes:
        take_bytes(">H")  # its type, which is always X.509
        return take_bytes()

    store = Store([], [])
    for _ in range(take(">I")):
        tag = take(">I")
        take_bytes(">H")  # skip the alias
        take(">Q")  # skip the creation time
        if tag != KEY_ENTRY:
            store.trusted.append(certificate())
            continue
        protected = take_bytes()
        if chain := [certificate() for _ in range(take(">I"))]:
            store.keys.append(KeyEntry(partial(_decrypt_jks_key, protected), chain))
    return store


def _decrypt_jks_key(protected: bytes, password: str) -> Any:
    """Return a private key. It is in an octet string after the name of the algorithm: 20 bytes of
    salt, the key XOR a chain of digests, and a digest of the key."""
    fields = _der_content(protected[1:])
    algorithm_length = 2 + fields[1]  # before Java 21, that includes a NULL parameter
    secret = _der_content(fields[algorithm_length + 1 :])
    last = secret[:20]  # the salt starts the chain of digests
    encrypted = secret[20:-20]
    masks = bytearray()
    while len(masks) < len(encrypted):
        last = _digest(password, last)
        masks += last
    key = bytes(byte ^ mask for byte, mask in zip(encrypted, masks, strict=False))
    if _digest(password, key) != secret[-20:]:
        raise StoreError("ssl.key.password does not decrypt its key")
    return load_der_private_key(key, None)


def _digest(password: str, data: bytes) -> bytes:
    return sha1(password.encode("utf-16-be") + data).digest()
