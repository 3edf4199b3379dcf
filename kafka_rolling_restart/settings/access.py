"""How metrics, Kafka and ZooKeeper are reached: addresses, TLS and logins, known before the first
connection."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, urlsplit

from kafka_rolling_restart.settings.secret import Secret, first_word
from kafka_rolling_restart.settings.tls import Tls

HOST = "{host}"
DIGEST, SASL = "digest", "sasl"
PLAINTEXT = "PLAINTEXT"
KERBEROS, OAUTH = "GSSAPI", "OAUTHBEARER"
JMXPROXY, JOLOKIA, PROMETHEUS, NONE = "jmxproxy", "jolokia", "prometheus", "none"
SOURCES = (JMXPROXY, JOLOKIA, PROMETHEUS, NONE)
# the metrics whose names in the Prometheus exporter can be given (--prometheus-name)
STATE, UNDER_REPLICATED = "state", "under-replicated"
OFFLINE, CONTROLLERS = "offline", "controllers"
METRIC_KEYS = (STATE, UNDER_REPLICATED, OFFLINE, CONTROLLERS)


@dataclass(frozen=True)
class Login:
    """A name and its password. ``option`` is where the name came from."""

    option: str
    user: str
    password: Secret

    def __str__(self) -> str:
        return f"{self.option} {self.user}"


@dataclass(frozen=True)
class MetricName:
    """The name of one of `METRIC_KEYS` in the exporter: a series of this metric that has at least
    these labels."""

    key: str
    metric: str
    labels: Mapping[str, str]


@dataclass(frozen=True)
class MetricsAccess:
    """How the ``source`` of metrics is reached. ``timeout`` (s) is for each reading; ``host`` is
    the one endpoint of all brokers, if there is one.

    ``login`` is for HTTP basic auth, ``jmx_login`` for the JVM behind a JMXProxy; ``tls`` is for
    https. ``over_ssh``: the port is reached from the broker's own host, through SSH. ``names`` are
    for the Prometheus exporter. Dedicated controllers may have another port, ``controller_port``.
    """

    port: int
    prefix: str
    timeout: float
    host: str | None = None
    tls: Tls | None = None
    login: Login | None = None
    jmx_login: Login | None = None
    over_ssh: bool = False
    names: tuple[MetricName, ...] = ()
    controller_port: int | None = None
    source: str = JMXPROXY

    @property
    def logs_in(self) -> bool:
        """Whether the first reading needs an SSH login to the broker's host: to reach the port, or
        to send a password, which only a host that has proven its key gets."""
        has_password = self.jmx_login is not None or (self.login is not None and not self.host)
        return self.over_ssh or has_password

    def endpoint(self, broker_host: str) -> str:
        scheme = "https" if self.tls else "http"
        path = self.prefix.strip("/").replace(HOST, quote(in_brackets(broker_host), safe="[]:"))
        return f"{scheme}://{in_brackets(self.host or broker_host)}:{self.port}/{path}"

    def place(self, broker_host: str) -> str:
        if self.over_ssh:
            return f"localhost:{self.port} of {broker_host}"
        return f"{in_brackets(self.host or broker_host)}:{self.port}"

    def typed(self, broker_host: str, url: str, login: str) -> str:
        """Return the command that shows an operator the answer of a URL below `endpoint`. ``login``
        is the command that logs in to the host."""
        if not self.over_ssh:
            return f"curl -i {shlex.quote(url)}"
        local = url.replace(in_brackets(broker_host), "localhost", 1)
        return f"{login} {shlex.quote(f'curl -i {shlex.quote(local)}')}"


@dataclass(frozen=True)
class TokenSource:
    """Where OAuth tokens come from: the ``url`` of a token endpoint, or a ``file:`` URL.
    ``urlencode`` applies to the client's credentials; ``tls`` replaces the default CAs."""

    url: str = field(repr=False)
    scope: str = ""
    urlencode: bool = False
    tls: Tls | None = None

    @property
    def file(self) -> Path | None:
        if not self.url.startswith("file:"):
            return None
        return Path(self.url.removeprefix("file:").removeprefix("//"))

    def __str__(self) -> str:
        """Return the URL without its credentials and query, which may be secret."""
        if self.file:
            return first_word(self.url)
        parts = urlsplit(self.url)
        return first_word(f"{parts.scheme}://{parts.netloc.rpartition('@')[2]}{parts.path}")


@dataclass(frozen=True)
class KafkaAccess:
    """How to connect by Kafka's protocol, from a client properties file (--command-config).
    ``sasl_mechanism`` has a value if ``login`` is set. ``has_token``: the login is the ID and the
    HMAC of a delegation token. ``options`` are for the mechanism."""

    tls: Tls | None = None
    login: Login | None = None
    sasl_mechanism: str = ""
    has_token: bool = False
    options: Mapping[str, str] = field(default_factory=dict, repr=False)
    warnings: tuple[str, ...] = ()  # about the file
    token_source: TokenSource | None = None  # for OAUTHBEARER

    @property
    def principal(self) -> str:
        """The user's name in Kafka's ACLs, "" if this machine does not know it."""
        if self.login is None or self.has_token or self.sasl_mechanism in (KERBEROS, OAUTH):
            return ""
        return self.login.user

    @property
    def protocol(self) -> str:
        if self.login is None:
            return PLAINTEXT if self.tls is None else "SSL"
        return "SASL_PLAINTEXT" if self.tls is None else "SASL_SSL"


@dataclass(frozen=True)
class ZooKeeperAccess:
    """How to connect to ZooKeeper, without its address. ``scheme`` is for the ``login``: `DIGEST`
    or `SASL`."""

    tls: Tls | None = None
    login: Login | None = None
    scheme: str = DIGEST


def in_brackets(host: str) -> str:
    """Return a host as it is in a URL: an IPv6 address needs brackets."""
    return f"[{host}]" if ":" in host and not host.startswith("[") else host
