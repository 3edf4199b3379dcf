"""A node's TLS listeners and their stores, as its host reports them. Nothing here is secret."""

from dataclasses import dataclass

Chain = tuple[bytes, ...]  # certificates in DER: a key's own, then those of its issuers


@dataclass(frozen=True)
class Store:
    """A key store or a trust store."""

    name: str
    """How messages refer to it, such as "the key store /etc/kafka/server.jks"."""
    location: str = ""
    """Its file; empty if it is inline."""
    chains: tuple[Chain, ...] = ()
    """The certificates of each private key."""
    trusted: tuple[bytes, ...] = ()
    """The certificates that it trusts as a trust store."""
    is_too_large: bool = False
    """Whether it opens, but has too many trusted certificates to report."""
    public_key: bytes = b""
    """The public half of a private key in PEM, in DER, if it is known."""
    is_newer: bool = False
    """Whether its file changed after the node's process started."""
    broken: str = ""
    """The reason why Kafka cannot open it, to follow its name."""
    unchecked: str = ""
    """The reason why that is not known, as a whole clause."""


@dataclass(frozen=True)
class TlsListener:
    name: str
    key_store: Store | None = None
    trust_store: Store | None = None
    address: str = ""
    """Where the node's host can connect to it. Empty if the node only connects to others with these
    settings, as a broker does to the controllers."""
    advertised_host: str = ""
    """The name that its certificate must cover; empty if that is unknown or not verified."""
    is_internal: bool = False
    """Whether the nodes use it to connect to each other."""
    requires_client_certificate: bool = False
    served: Chain = ()
    """What the running process presents. It is only read if it matters."""


@dataclass(frozen=True)
class NodeTls:
    """The TLS settings for a node's next start."""

    listeners: tuple[TlsListener, ...] = ()
    now: float = 0.0
    """The host's wall clock (s)."""
    unchecked: str = ""
    """The reason why some or all listeners are missing here."""
    may_change: bool = False
    """Whether a task may change the stores before the start."""
