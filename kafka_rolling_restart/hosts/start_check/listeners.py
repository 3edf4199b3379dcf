"""Build a node's TLS listeners from the lines that `java/Listener.java` prints. Pure functions."""

import binascii
import re
from base64 import b64decode
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from itertools import pairwise

from cryptography import x509

from kafka_rolling_restart.hosts.facts import ANY_ADDRESS
from kafka_rolling_restart.model.endpoints import Endpoints, parse_endpoints
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.tls import Chain, Store, TlsListener

Pairs = Sequence[tuple[str, str]]

VOTERS = "controller.quorum.voters"
VOTER = re.compile(r"(\d+)@\[?(.*?)\]?:\d+\Z")
HOST_VERIFICATION = "ssl.endpoint.identification.algorithm"
FAILS_TODAY = "The listener already fails every handshake, so the restart changes nothing"


def parse_listeners(pairs: Pairs, settings: NextSettings, started_ms: int) -> list[TlsListener]:
    """Return the TLS listeners. ``started_ms`` is when the node's process started."""
    sections = _sections(pairs)
    trusted = {heading.split()[0]: _decode(lines, "trusted") for heading, lines in sections.items()}
    listeners = []
    for heading, lines in sections.items():
        name, _, mode = heading.partition(" ")
        values = dict(lines)
        key_store = _store(settings, name, "key", values, started_ms)
        trust_store = _store(settings, name, "trust", values, started_ms)
        if key_store is not None:
            key_store = replace(key_store, certificates=_decode(lines, "certificate"))
        if trust_store is not None:
            certificates = trusted.get(values.get("trusts_like", ""), ())
            is_too_large = "trusts_many" in values
            trust_store = replace(trust_store, certificates=certificates, is_too_large=is_too_large)
        listener = TlsListener(
            name,
            key_store,
            trust_store,
            is_server=mode == "server",
            is_internal=name in _internal_names(settings),
            requires_client_certificate="requires_client_certificate" in values,
            rejection=values.get("rejection", ""),
            handshake_failure=values.get("handshake_failure", ""),
        )
        listeners.append(_with_addresses(listener, settings))
    return listeners


def needs_served(listener: TlsListener, now: float, is_edited: bool = False) -> bool:
    """Return whether to read the certificate that a running listener serves.

    That takes a handshake, so it is done only if the restart may change the certificate, or if the
    next start has a fault that the listener may already have. ``is_edited`` says that the
    properties file has changed since the node started.
    """
    is_already_checked = bool(listener.served or listener.excuse)
    if listener.address is None or is_already_checked:
        return False
    stores = (listener.key_store, listener.trust_store)
    has_changed_store = any(store.is_newer for store in stores if store is not None)
    # An edited file may name another key store, whose certificate may not cover a voter's address.
    may_have_new_voter_certificate = listener.is_for_quorum and is_edited
    if has_changed_store or may_have_new_voter_certificate:
        return True
    will_fail_handshakes = bool(listener.handshake_failure)
    return will_fail_handshakes or _has_invalid_certificate(listener.key_store, now)


def _has_invalid_certificate(key_store: Store | None, now: float) -> bool:
    """Return whether a key store's own certificate has expired or is not valid yet. Return False if
    it cannot be parsed."""
    if key_store is None or not key_store.certificates:
        return False
    try:
        certificate = x509.load_der_x509_certificate(key_store.certificates[0])
        valid_from = certificate.not_valid_before_utc.timestamp()
        valid_until = certificate.not_valid_after_utc.timestamp()
    except (ValueError, x509.InvalidVersion):
        return False
    return not valid_from <= now <= valid_until


def with_served(listener: TlsListener, pairs: Pairs) -> TlsListener:
    """Add what `java/Handshake.java` has printed about a running listener."""
    lines = _sections(pairs).get(listener.name)
    if lines is None:
        return listener
    if listener.handshake_failure and "fails" in dict(lines):
        return replace(listener, excuse=FAILS_TODAY)
    return replace(listener, served=_decode(lines, "certificate"))


def _sections(pairs: Pairs) -> dict[str, Pairs]:
    """Return the lines about each listener, by the value of the line that begins them."""
    begins = [index for index, (key, value) in enumerate(pairs) if key == "listener" and value]
    return {pairs[begin][1]: pairs[begin:end] for begin, end in pairwise([*begins, len(pairs)])}


def _decode(pairs: Iterable[tuple[str, str]], wanted_key: str) -> Chain:
    """Return the certificates in the lines with a key; none if one of them is damaged."""
    try:
        return tuple(b64decode(value) for key, value in pairs if key == wanted_key)
    except (binascii.Error, ValueError):
        return ()


def _store(
    settings: NextSettings, listener: str, role: str, values: Mapping[str, str], started_ms: int
) -> Store | None:
    """Return a listener's key store or trust store without its certificates, if it has one."""
    location = _value_for(settings, listener, f"ssl.{role}store.location") or ""
    is_opened = {"certificate"} if role == "key" else {"trusts_like", "trusts_many"}
    if not location and not is_opened & values.keys():
        return None
    changed_ms = values.get(f"{role}_changed", "")
    is_newer = changed_ms.isdecimal() and int(changed_ms) > started_ms
    return Store(f"the {role} store {location}".strip(), location, is_newer=is_newer)


def _name_for(settings: NextSettings, listener: str, name: str) -> str:
    own_name = f"listener.name.{listener.lower()}.{name}"
    return own_name if settings.has(own_name) else name


def _value_for(settings: NextSettings, listener: str, name: str) -> str | None:
    return settings.values.get(_name_for(settings, listener, name))


def _listed(settings: NextSettings, name: str) -> list[str]:
    return [part.strip() for part in settings.values.get(name, "").split(",") if part.strip()]


def _internal_names(settings: NextSettings) -> set[str]:
    names = _listed(settings, "inter.broker.listener.name")
    names = names or _listed(settings, "security.inter.broker.protocol")
    names += _listed(settings, "controller.listener.names")
    names += _listed(settings, "control.plane.listener.name")
    return {name.upper() for name in names}


def _endpoints(settings: NextSettings, name: str) -> Endpoints:
    return parse_endpoints(settings.values.get(name, ""))


def _with_addresses(listener: TlsListener, settings: NextSettings) -> TlsListener:
    endpoint = _endpoints(settings, "listeners").get(listener.name)
    if endpoint is None:
        return listener
    host, port = endpoint
    controller_listeners = [name.upper() for name in _listed(settings, "controller.listener.names")]
    if listener.name in controller_listeners[:1]:
        # The other nodes are assumed to have the same settings as this one.
        algorithm = _name_for(settings, listener.name, HOST_VERIFICATION)
        is_known = algorithm not in settings.hidden and VOTERS not in settings.hidden
        is_verified = is_known and settings.values.get(algorithm) != ""
        listener = replace(listener, is_for_quorum=True, is_host_verified=is_verified)
    return replace(
        listener,
        address=("127.0.0.1" if host in ANY_ADDRESS else host, port),
        advertised_host=_advertised_host(listener, settings, host),
    )


def _advertised_host(listener: TlsListener, settings: NextSettings, bound_host: str) -> str:
    """Return the name by which others connect to a listener, if it is known and verified."""
    algorithm = _value_for(settings, listener.name, HOST_VERIFICATION)
    if (listener.is_internal and algorithm == "") or "advertised.listeners" in settings.hidden:
        return ""
    if listener.is_for_quorum:
        for voter in map(VOTER.match, _listed(settings, VOTERS)):
            if voter and voter[1] == settings.values.get("node.id"):
                return voter[2]
    host, _ = _endpoints(settings, "advertised.listeners").get(listener.name, (bound_host, 0))
    return "" if host in ANY_ADDRESS else host
