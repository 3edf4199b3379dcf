"""A node's TLS listeners and their stores, as its host reports them. Nothing here is secret."""

from dataclasses import dataclass

Chain = tuple[bytes, ...]  # certificates in DER: a key's own, then those of its issuers


@dataclass(frozen=True)
class Store:
    """A key store or a trust store that Kafka has opened."""

    name: str
    """How messages refer to it, such as "the key store /etc/kafka/server.jks"."""
    location: str = ""
    """Its file; empty if it is inline."""
    certificates: Chain = ()
    """The chain that a key store presents, or all that a trust store trusts."""
    is_too_large: bool = False
    """Whether it has too many trusted certificates to report."""
    is_newer: bool = False
    """Whether its file changed after the node's process started."""
    is_overridden: bool = False
    """Whether a dynamic broker setting replaces it. Its certificates are then left out."""


@dataclass(frozen=True)
class TlsListener:
    name: str
    key_store: Store | None = None
    trust_store: Store | None = None
    is_server: bool = True
    """False if the node only connects to others with these settings, as a broker does to the
    controllers."""
    address: tuple[str, int] | None = None
    """Where the node's host can connect to it, if that is known."""
    advertised_host: str = ""
    """The name that its certificate must cover; empty if that is unknown or not verified."""
    is_internal: bool = False
    """Whether the nodes use it to connect to each other."""
    is_for_quorum: bool = False
    """Whether the other nodes connect to this voter through it."""
    is_host_verified: bool = False
    """Whether they are sure to compare ``advertised_host`` with its certificate."""
    requires_client_certificate: bool = False
    rejection: str = ""
    """Kafka's reason for not starting with this listener."""
    handshake_failure: str = ""
    """The reason why Kafka would start, but no client could connect."""
    excuse: str = ""
    """The reason why those two may be harmless, as a sentence."""
    served: Chain = ()
    """What the running process presents. It is only read if it matters."""


@dataclass(frozen=True)
class NodeTls:
    """The TLS settings for a node's next start."""

    listeners: tuple[TlsListener, ...] = ()
    now: float = 0.0
    """The host's wall clock (s)."""
    unchecked: str = ""
    """The reason why listeners or certificates may be missing here."""
