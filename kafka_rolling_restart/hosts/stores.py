"""Interpret the response to `tls_stores` (`stores.sh`). Pure functions.

A store is broken only if Kafka is certain to fail with it. Any other failure leaves it unchecked.
"""

import binascii
import re
from base64 import b64decode
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from itertools import pairwise

from cryptography import x509

from kafka_rolling_restart.hosts.tls_settings import StoreRequest
from kafka_rolling_restart.model.tls import Store, TlsListener

Pairs = Sequence[tuple[str, str]]

BROKEN_FILE = {
    "missing": "does not exist",
    "denied": "cannot be read by the broker's user",
    "directory": "is a directory",
}
WRONG_PASSWORD = re.compile(r"password was incorrect")
WRONG_KEY_PASSWORD = re.compile(r"Cannot recover key|not properly padded|bad decrypt")
WRONG_FORMAT = re.compile(
    r"(?:Invalid|Unrecognized) keystore format|exists, but is empty|EOFException"
    r"|DerInputStream|not enough content|Tag number over 30"
)


def parse_stores(
    pairs: Pairs, requests: Sequence[StoreRequest], started_s: float, obstacle: str
) -> dict[StoreRequest, Store]:
    """Return each requested store. ``started_s`` is when the node's process started, by the host's
    clock. ``obstacle`` is why the query lacked the privileges of the node's user, if it did. Raises
    `ValueError` if the response has another number of stores."""
    begins = [index for index, (key, _) in enumerate(pairs) if key == "store"]
    parts = [pairs[begin:end] for begin, end in pairwise([*begins, len(pairs)])]
    return {
        request: _parse_store(part, request, started_s, obstacle)
        for request, part in zip(requests, parts, strict=True)
    }


def needs_served(listener: TlsListener, now: float) -> bool:
    """Return whether a verdict depends on the certificate that a listener presents today: between
    the nodes after a store has changed, and on any listener if its certificate is not valid."""
    if not listener.address or listener.key_store is None:
        return False
    stores = listener.key_store, listener.trust_store
    if listener.is_internal and any(store is not None and store.is_newer for store in stores):
        return True
    with suppress(ValueError, x509.InvalidVersion):
        own = [x509.load_der_x509_certificate(chain[0]) for chain in listener.key_store.chains]
        return not all(_is_valid(certificate, now) for certificate in own)
    return False


def _is_valid(certificate: x509.Certificate, now: float) -> bool:
    begins = certificate.not_valid_before_utc.timestamp()
    return begins <= now <= certificate.not_valid_after_utc.timestamp()


def decode_all(pairs: Iterable[tuple[str, str]], key: str = "certificate") -> tuple[bytes, ...]:
    """Return the values of a key, from Base64. A damaged one is empty."""
    return tuple(_decode(value) for name, value in pairs if name == key)


def _decode(value: str) -> bytes:
    with suppress(binascii.Error):
        return b64decode(value)
    return b""


def _parse_store(pairs: Pairs, request: StoreRequest, started_s: float, obstacle: str) -> Store:
    values = dict(pairs)
    changed = values.get("changed", "")
    store = Store(
        request.name, request.location, is_newer=changed.isdigit() and int(changed) > started_s
    )
    if state := values.get("file"):
        if state in BROKEN_FILE:
            return replace(store, broken=BROKEN_FILE[state])
        reason = f"{store.name} cannot be read by us, but the node may have other privileges"
        return replace(store, unchecked=obstacle or reason)
    if "large" in values:
        return replace(store, is_too_large=True)
    if request.type == "PEM":
        return _with_pem(store, pairs, request)
    if "keytool" in values:
        return replace(store, unchecked="the node's Java has no keytool that we may run")
    store = _with_entries(store, pairs)
    if "failed" in values:
        return _with_failure(store, values["failed"], request)
    if request.role == "key" and not store.chains:
        return replace(store, broken="contains no private key")
    return store


def _with_entries(store: Store, pairs: Pairs) -> Store:
    """Add the entries that keytool listed. Java trusts the first certificate of each entry."""
    chains = []
    trusted: list[bytes] = []
    begins = [index for index, (key, _) in enumerate(pairs) if key == "entry"]
    for begin, end in pairwise([*begins, len(pairs)]):
        certificates = decode_all(pairs[begin:end])
        trusted += certificates[:1]
        if pairs[begin][1] == "PrivateKeyEntry" and certificates:
            chains.append(certificates)
    return replace(store, chains=tuple(chains), trusted=tuple(trusted))


def _with_failure(store: Store, failure: str, request: StoreRequest) -> Store:
    password_name, key_password_name, *_ = request.secret_names
    if WRONG_PASSWORD.search(failure):
        return replace(store, broken=f"does not open with {password_name}")
    if WRONG_KEY_PASSWORD.search(failure):
        name = key_password_name or f"{password_name} (ssl.key.password is not set)"
        return replace(store, broken=f"has a key that does not open with {name}")
    if WRONG_FORMAT.search(failure):
        return replace(store, broken=f"is damaged, or is not of the type {request.type}")
    reason = failure.removeprefix("keytool error: ") or "no reason given"
    return replace(store, unchecked=f"keytool failed for {store.name}: {reason}")


def _with_pem(store: Store, pairs: Pairs, request: StoreRequest) -> Store:
    certificates = decode_all(pairs)
    if not certificates:
        if request.location:
            return replace(store, broken="contains no certificate in PEM format")
        return replace(store, unchecked=f"{store.name} has no certificate that we can read")
    if request.role == "trust":
        return replace(store, trusted=certificates)
    store = replace(store, chains=(certificates,), public_key=b"".join(decode_all(pairs, "public")))
    return _with_pem_key(store, dict(pairs), request)


def _with_pem_key(store: Store, values: Mapping[str, str], request: StoreRequest) -> Store:
    kind = values.get("key")
    if kind == "none":
        return replace(store, broken="contains no private key")
    if kind == "plain" and request.has_key_password:
        reason = f"has a key that is not encrypted, but {request.secret_names[1]} is set"
        return replace(store, broken=reason)
    if kind == "encrypted" and not request.has_key_password:
        return replace(store, broken="has an encrypted key, but ssl.key.password is not set")
    if "failed" in values:
        return _with_failure(store, values["failed"], request)
    if kind == "other":
        reason = f"the key in {store.name} is not in PKCS#8 format, which Kafka normally needs"
        return replace(store, unchecked=reason)
    if not store.public_key:
        return replace(store, unchecked=f"openssl is missing, or cannot read {store.name}")
    return store
