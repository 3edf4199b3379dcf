"""What this run knows about its own credentials. Nothing here is secret."""

from dataclasses import dataclass
from datetime import datetime


@dataclass(frozen=True)
class ClientCertificate:
    """An SSH or TLS certificate with which this run authenticates. Only a server decides whether it
    is valid, because our clock may be wrong."""

    name: str
    """How messages refer to it, such as "the SSH certificate (FILE)"."""
    expires_at: datetime


@dataclass(frozen=True)
class LoginRefusal:
    """A host responds, but refuses our SSH logins."""

    reason: str
    since: float
    """When it refused the first of them (monotonic s)."""
    is_by_jump_host: bool = False
