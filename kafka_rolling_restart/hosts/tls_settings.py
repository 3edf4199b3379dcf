"""Work out which stores a node opens, from the response to `tls_settings`. Pure functions.

The rules are those of Kafka's ``KafkaConfig`` and ``DefaultSslEngineFactory``. The host reports a
number in place of each secret, and equal secrets have the same number.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field

from kafka_rolling_restart.model.tls import Store, TlsListener

TLS_PROTOCOLS = ("SSL", "SASL_SSL")
JAVA_TYPES = ("JKS", "PKCS12", "JCEKS")
DEFAULT_FACTORY = "org.apache.kafka.common.security.ssl.DefaultSslEngineFactory"
ENDPOINT = re.compile(r"(.*)://\[?(?!-)([\w.%:-]*?)\]?:(\d+)\Z")
VOTER = re.compile(r"(\d+)@\[?(.*?)\]?:\d+\Z")
ANY_ADDRESS = ("", "0.0.0.0", "::")
UNRESOLVED = {
    "reference": "comes from a config provider",
    "unusual": "has characters other than printable ASCII",
}


class Unresolved(Exception):
    """A setting has a value that only Kafka can work out."""


@dataclass(frozen=True)
class StoreRequest:
    """A store for the host to open. Requests are equal if they must have the same result."""

    role: str  # key or trust
    type: str
    location: str
    secrets: tuple[str | None, ...]
    """The numbers of its password, key password, inline certificates and inline key."""
    secret_names: tuple[str, ...] = field(compare=False)
    """The names of those settings; empty for one that is not set."""

    @property
    def name(self) -> str:
        if self.location:
            return f"the {self.role} store {self.location}"
        return f"the inline {self.role} store"

    @property
    def has_key_password(self) -> bool:
        return self.secrets[1] is not None

    @property
    def arguments(self) -> tuple[str, ...]:
        """The arguments of `open_store` in stores.sh."""
        return self.role, self.type, self.location, *self.secret_names


@dataclass(frozen=True)
class ListenerRequest:
    """A listener with its stores. A `Store` is one whose result follows from the settings alone."""

    listener: TlsListener
    key_store: StoreRequest | Store | None
    trust_store: StoreRequest | Store | None


class TlsSettings:
    """The settings of a node. A lookup raises `Unresolved`."""

    def __init__(self, pairs: Iterable[tuple[str, str]]) -> None:
        self._values: dict[str, str] = {}
        self._unresolved: dict[str, str] = {}
        for key, line in pairs:
            name, _, value = line.partition(" ")
            if key == "set" or key in UNRESOLVED:
                self._values[name] = value
            if key in UNRESOLVED:
                self._unresolved[name] = f"{name} {UNRESOLVED[key]}"

    @property
    def mentions_tls(self) -> bool:
        return any("ssl." in name for name in self._values)

    def name_for(self, listener: str, name: str) -> str:
        """Return the name of the setting that applies to a listener; empty if there is none."""
        candidates = (f"listener.name.{listener.lower()}.{name}", name)
        return next((candidate for candidate in candidates if candidate in self._values), "")

    def get(self, name: str, listener: str = "") -> str | None:
        if listener:
            name = self.name_for(listener, name)
        if name in self._unresolved:
            raise Unresolved(self._unresolved[name])
        return self._values.get(name)

    def listed(self, name: str) -> list[str]:
        return [part.strip() for part in (self.get(name) or "").split(",") if part.strip()]


def find_listeners(settings: TlsSettings) -> list[ListenerRequest]:
    """Return the TLS listeners of a node. Raises `Unresolved`."""
    protocols = {}
    for entry in settings.listed("listener.security.protocol.map"):
        name, _, protocol = entry.upper().partition(":")
        protocols[name.strip()] = protocol.strip()
    endpoints = _endpoints(settings, "listeners")
    controllers = [name.upper() for name in settings.listed("controller.listener.names")]
    inter_broker = settings.get("inter.broker.listener.name") or settings.get(
        "security.inter.broker.protocol"
    )
    control_plane = settings.get("control.plane.listener.name")
    internal = {name.upper() for name in (*controllers, inter_broker, control_plane) if name}
    requests = []
    # a broker connects to the controllers with the settings of their first listener
    for name in dict.fromkeys([*endpoints, *controllers[:1]]):
        protocol = protocols.get(name, name)
        if protocol not in TLS_PROTOCOLS:
            continue
        address = advertised_host = ""
        if name in endpoints:
            host, port = endpoints[name]
            address = _local_address(host, port)
            advertised_host = _advertised_host(settings, name, host, controllers, name in internal)
        listener = TlsListener(
            name,
            address=address,
            advertised_host=advertised_host,
            is_internal=name in internal,
            requires_client_certificate=_requires_client_certificate(settings, name, protocol),
        )
        requests.append(
            ListenerRequest(
                listener, _store(settings, name, "key"), _store(settings, name, "trust")
            )
        )
    return requests


def _endpoints(settings: TlsSettings, name: str) -> Mapping[str, tuple[str, str]]:
    matches = map(ENDPOINT.match, settings.listed(name))
    return {match[1].upper(): (match[2], match[3]) for match in matches if match}


def _local_address(host: str, port: str) -> str:
    if host in ANY_ADDRESS:
        host = "127.0.0.1"
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _advertised_host(
    settings: TlsSettings, listener: str, bound_host: str, controllers: list[str], is_internal: bool
) -> str:
    """Return the name by which others connect to a listener, if it is known and verified."""
    try:
        if is_internal and settings.get("ssl.endpoint.identification.algorithm", listener) == "":
            return ""
        if listener in controllers[:1]:
            for voter in map(VOTER.match, settings.listed("controller.quorum.voters")):
                if voter and voter[1] == settings.get("node.id"):
                    return voter[2]
        host, _ = _endpoints(settings, "advertised.listeners").get(listener, (bound_host, ""))
    except Unresolved:
        return ""
    return "" if host in ANY_ADDRESS else host


def _requires_client_certificate(settings: TlsSettings, listener: str, protocol: str) -> bool:
    name = settings.name_for(listener, "ssl.client.auth")
    if protocol == "SASL_SSL" and not name.startswith("listener."):
        return False  # with SASL, only the listener's own setting applies
    try:
        return (settings.get(name) or "").lower() == "required"
    except Unresolved:
        return False


def _store(settings: TlsSettings, listener: str, role: str) -> StoreRequest | Store | None:
    """Return a listener's key store or trust store; None if it has none."""
    name = f"the {role} store"
    secret_settings = ["ssl.truststore.password", "", "ssl.truststore.certificates", ""]
    if role == "key":
        secret_settings = [
            "ssl.keystore.password",
            "ssl.key.password",
            "ssl.keystore.certificate.chain",
            "ssl.keystore.key",
        ]
    secret_names = tuple(settings.name_for(listener, setting) for setting in secret_settings)
    try:
        factory = settings.get("ssl.engine.factory.class", listener) or DEFAULT_FACTORY
        if factory != DEFAULT_FACTORY or settings.get("security.providers", listener):
            return Store(name, unchecked="ssl.engine.factory.class or security.providers is set")
        store_type = settings.get(f"ssl.{role}store.type", listener) or "JKS"
        request = StoreRequest(
            role,
            type=store_type.upper() if store_type.upper() in JAVA_TYPES else store_type,
            location=settings.get(f"ssl.{role}store.location", listener) or "",
            secrets=tuple(settings.get(secret_name) for secret_name in secret_names),
            secret_names=secret_names,
        )
    except Unresolved as error:
        return Store(name, unchecked=str(error))
    if not request.location and not any(request.secrets[2:]):
        return None
    if request.type not in (*JAVA_TYPES, "PEM"):
        reason = f"{request.name} has the type {request.type}"
        return Store(request.name, request.location, unchecked=reason)
    if contradiction := _contradiction(request):
        return Store(request.name, request.location, broken=contradiction)
    return request


def _contradiction(request: StoreRequest) -> str:
    """Return why Kafka rejects this combination of settings, if it does."""
    password, _, certificates, key = request.secrets
    prefix = f"ssl.{request.role}store"
    if certificates or key:
        if request.type != "PEM":
            return f"is given as PEM text, but {prefix}.type is {request.type}"
        if request.location:
            return "is also given as PEM text, and Kafka accepts only one of the two"
        if request.role == "key" and not (certificates and key):
            return f"needs both {prefix}.key and {prefix}.certificate.chain"
    if request.type == "PEM" and password:
        return f"is PEM, for which Kafka does not accept {request.secret_names[0]}"
    if request.type != "PEM" and request.role == "key" and password is None:
        return f"needs {prefix}.password"
    return ""
