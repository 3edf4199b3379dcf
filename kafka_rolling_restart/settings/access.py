"""How to connect to the metrics source, Kafka and ZooKeeper: addresses, TLS and credentials."""

import shlex
from collections.abc import Mapping
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, urlsplit

from kafka_rolling_restart.settings.metrics_sources import JMXPROXY
from kafka_rolling_restart.settings.secret import Secret, first_word
from kafka_rolling_restart.settings.tls import Tls

HOST = "{host}"
DIGEST, SASL = "digest", "sasl"
PLAINTEXT = "PLAINTEXT"
KERBEROS, OAUTH = "GSSAPI", "OAUTHBEARER"
# the metrics whose names in the Prometheus exporter can be given (--prometheus-name)
STATE, UNDER_REPLICATED = "state", "under-replicated"
OFFLINE, CONTROLLERS = "offline", "controllers"
METRIC_KEYS = (STATE, UNDER_REPLICATED, OFFLINE, CONTROLLERS)


@dataclass(frozen=True)
class Login:
    """A user name and its password."""

    option: str  # where the user name came from
    user: str
    password: Secret

    def __str__(self) -> str:
        return f"{self.option} {self.user}"


@dataclass(frozen=True)
class MetricName:
    """The name of a metric in the Prometheus exporter (--prometheus-name)."""

    key: str  # one of `METRIC_KEYS`
    metric: str  # its name in the exporter
    labels: Mapping[str, str]  # the series must have at least these labels


@dataclass(frozen=True)
class MetricsAccess:
    """How to connect to the source of metrics."""

    port: int
    prefix: str  # the path of the URL, which may contain `HOST`
    timeout: float  # in s, for each reading
    host: str | None = None  # the endpoint that all brokers share, if there is one
    tls: Tls | None = None  # for https
    login: Login | None = None  # for HTTP basic authentication
    jmx_login: Login | None = None  # for the JVM behind a JMXProxy
    over_ssh: bool = False  # the port is reached from the broker's own host, through SSH
    names: tuple[MetricName, ...] = ()  # for the Prometheus exporter
    controller_port: int | None = None  # if dedicated controllers have another port
    source: str = JMXPROXY  # a key of `METRICS_SOURCES`, or `NONE`

    @property
    def logs_in(self) -> bool:
        """Whether the first reading needs an SSH login to the broker's host, either to reach the
        port or to verify the host key before a password is sent."""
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
        """Return the command with which an operator can request a URL below `endpoint`. ``login``
        is the command that logs in to the host."""
        if not self.over_ssh:
            return f"curl -i {shlex.quote(url)}"
        local = url.replace(in_brackets(broker_host), "localhost", 1)
        curl = f"curl -i {shlex.quote(local)}"
        return f"{login} {shlex.quote(curl)}"


@dataclass(frozen=True)
class TokenSource:
    """Where OAuth tokens come from."""

    url: str = field(repr=False)  # a token endpoint, or a file: URL
    scope: str = ""
    urlencode: bool = False  # whether to URL-encode the client's credentials
    tls: Tls | None = None  # replaces the default CAs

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
    """How to connect with Kafka's protocol, from a client properties file (--command-config)."""

    tls: Tls | None = None
    login: Login | None = None
    sasl_mechanism: str = ""  # has a value if `login` is set
    has_token: bool = False  # `login` is the ID and the HMAC of a delegation token
    options: Mapping[str, str] = field(default_factory=dict, repr=False)  # for the SASL mechanism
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
    """How to connect to ZooKeeper, without its address."""

    tls: Tls | None = None
    login: Login | None = None
    scheme: str = DIGEST  # for `login`: `DIGEST` or `SASL`


def in_brackets(host: str) -> str:
    """Return a host as it is in a URL: an IPv6 address needs brackets."""
    return f"[{host}]" if ":" in host and not host.startswith("[") else host
