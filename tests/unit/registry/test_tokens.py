"""OAUTHBEARER, from the properties file to the first SASL message, against a token endpoint."""

import base64
import json
import re
import socket
import ssl
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from pathlib import Path
from urllib.parse import quote, quote_plus

import pytest

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.health.checker import Checker
from kafka_rolling_restart.errors import RegistryDenied, UsageError
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.registry.kafka.logins import Logins, SessionError
from kafka_rolling_restart.registry.kraft import Kraft
from kafka_rolling_restart.settings.paths import TEXT_LIMIT
from tests.support.fakes.kafka import FakeKafka, FakeState
from tests.support.fakes.sockets import listening, read_http_request
from tests.support.samples.certificates import CertificateAuthority

MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
SECRET = "hunter2"
CREDENTIALS = f'clientId="id" clientSecret="{SECRET}"'
HANDLER = "sasl.login.callback.handler.class=io.confluent.kafka.TokenUserLoginCallbackHandler"


class ManualClock(Clock):
    time = 0.0

    def now(self) -> float:
        return self.time

    def sleep(self, seconds: float) -> None:
        self.time += seconds


@dataclass
class Endpoint:
    url: str = ""
    requests: list[bytes] = field(default_factory=list)


def response(status: int, header: str = "Server: fake", **content: object) -> bytes:
    body = json.dumps(content)
    return f"HTTP/1.0 {status} X\r\n{header}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def granted(token: str = "t1", expires_in: int | None = 100) -> bytes:
    return response(200, access_token=token, expires_in=expires_in)


@contextmanager
def serving(*responses: bytes, certificate: Path | None = None) -> Iterator[Endpoint]:
    """Send these responses in turn, and then repeat the last one."""
    endpoint = Endpoint()

    def serve(connection: socket.socket) -> None:
        with suppress(OSError):
            if certificate:
                context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
                context.load_cert_chain(certificate)
                connection = context.wrap_socket(connection, server_side=True)
            with connection:
                endpoint.requests.append(read_http_request(connection))
                connection.sendall(responses[min(len(endpoint.requests), len(responses)) - 1])

    with listening(serve) as port:
        endpoint.url = f"{'https' if certificate else 'http'}://127.0.0.1:{port}/token"
        yield endpoint


@dataclass
class Client:
    file: Path
    clock: ManualClock = field(default_factory=ManualClock)

    def configure(self, url: str, options: str = CREDENTIALS, *lines: str) -> "Client":
        self.file.write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"
            f"sasl.oauthbearer.token.endpoint.url={url}\n"
            f"sasl.jaas.config={MODULE} required {options};\n" + "\n".join(lines)
        )
        self.logins = Logins(read_client_properties(str(self.file)), self.clock)
        return self

    def message(self) -> str:
        return str(self.logins.begin("127.0.0.1").auth_bytes().decode())

    def token(self, at: float | None = None) -> str:
        self.clock.time = self.clock.time if at is None else at
        return self.message().split("\x01")[1].removeprefix("auth=Bearer ")

    def failure(self, at: float | None = None) -> str:
        with pytest.raises(SessionError) as error:
            self.token(at)
        assert SECRET not in str(error.value)
        return str(error.value)


@pytest.fixture
def client(tmp_path: Path) -> Client:
    return Client(tmp_path / "client.properties")


@pytest.mark.parametrize(
    ("option", "line", "scope"),
    [
        ("", "", b""),
        ('scope=" "', "", b""),
        ('scope="a b"', "", b"&scope=a+b"),
        ('scope="a"', "sasl.oauthbearer.scope=c", b"&scope=c"),
    ],
)
def test_a_scope_is_sent_only_if_set(client: Client, option: str, line: str, scope: bytes) -> None:
    with serving(granted()) as endpoint:
        client.configure(endpoint.url, f"{CREDENTIALS} {option}", line).token()
    assert endpoint.requests[0].endswith(b"\r\ngrant_type=client_credentials" + scope)


@pytest.mark.parametrize("options", ["", CREDENTIALS])
@pytest.mark.parametrize(("urlencode", "sent"), [("false", "a b:+é"), ("true", "a+b:%2B%C3%A9")])
def test_credentials_in_properties_take_precedence(
    client: Client, options: str, urlencode: str, sent: str
) -> None:
    lines = (
        "sasl.oauthbearer.client.credentials.client.id=a b",
        "sasl.oauthbearer.client.credentials.client.secret=+\\u00e9",
        f"sasl.oauthbearer.header.urlencode={urlencode}",
    )
    with serving(granted()) as endpoint:
        client.configure(endpoint.url, options, *lines).token()
    assert b"Basic %b\r\n" % base64.b64encode(sent.encode()) in endpoint.requests[0]


def test_extensions_are_sent_with_the_token(client: Client) -> None:
    with serving(granted()) as endpoint:
        client.configure(endpoint.url, f"{CREDENTIALS} extension_team=x")
        assert client.message() == "n,,\x01auth=Bearer t1\x01team=x\x01\x01"


def test_a_token_is_renewed_shortly_before_it_expires(client: Client) -> None:
    with serving(granted("t1", None), granted("t2"), granted("t3")) as endpoint:
        client.configure(endpoint.url)
        assert [client.token(at) for at in (0, 0, 79, 80)] == ["t1", "t2", "t2", "t3"]


def test_a_failed_renewal_keeps_the_token_until_it_expires(client: Client) -> None:
    with serving(granted(), response(429), response(429), granted("t2")) as endpoint:
        client.configure(endpoint.url)
        assert [client.token(at) for at in (0, 80, 81, 99)] == ["t1"] * 4
        assert "HTTP 429" in client.failure(at=100)
        assert client.token(at=110) == "t2"


def test_a_server_error_is_retried_but_not_for_each_login(client: Client) -> None:
    with serving(response(503), granted()) as endpoint:
        assert client.configure(endpoint.url).token() == "t1"
    with serving(response(503)) as endpoint:
        client.configure(endpoint.url)
        assert all(client.failure().endswith("HTTP 503") for _ in range(5))
    assert len(endpoint.requests) == 3


def test_a_failure_shows_its_cause_and_no_secret(client: Client) -> None:
    for reply, cause in {
        response(400, error="invalid_scope", error_description="Invalid scopes: x"): (
            "HTTP 400: invalid_scope: Invalid scopes: x"
        ),
        response(401, error_description=f"{SECRET}\nis wrong"): "HTTP 401: *** is wrong",
        b"HTTP/1.0 200 OK\r\n\r\n<html>": "HTTP 200: the response has no access_token",
        b"HTTP/1.0 200 OK\r\n\r\n[]": "HTTP 200: the response has no access_token",
        granted("x" * TEXT_LIMIT): "the response exceeds the 1 MiB limit",
        response(307, "Location: /token?k=sesame"): "TooManyRedirects",
    }.items():
        with serving(reply) as endpoint:
            client.configure(endpoint.url.replace("//", "//id:sesame@") + "?k=sesame")
            assert client.failure() == f"failed to get an OAuth token from {endpoint.url}: {cause}"


@pytest.mark.parametrize("urlencode", ["false", "true"])
def test_an_echoed_secret_is_masked_in_any_encoding(client: Client, urlencode: str) -> None:
    secret = "open sesame/+~"
    sent = quote_plus(secret) if urlencode == "true" else secret
    header = base64.b64encode(f"id:{sent}".encode()).decode()
    for echo in (
        quote(secret),
        quote_plus(secret),
        "open+sesame%2f%2b%7e",
        f"Basic {header}",
        header.rstrip("="),
        quote_plus(header),
    ):
        with serving(response(401, error_description=f"<{echo}>")) as endpoint:
            options = f'clientId="id" clientSecret="{secret}"'
            client.configure(
                endpoint.url, options, f"sasl.oauthbearer.header.urlencode={urlencode}"
            )
            assert re.search(r"<(Basic )?\*\*\*(=|%3D)*>", client.failure()), echo


def test_a_secret_is_masked_before_the_reason_is_shortened(client: Client) -> None:
    description = f"{'x' * 440} password='open sesame {'y' * 100}'"
    with serving(response(400, error_description=description)) as endpoint:
        assert "sesame" not in client.configure(endpoint.url).failure()


@contextmanager
def checker_of(client: Client) -> Iterator[Checker]:
    """Yield what --health and --wait-healthy use, for a node that offers OAUTHBEARER."""
    with (
        FakeKafka(FakeState(mechanisms=("OAUTHBEARER",), users={})) as node,
        closing(KafkaClient(client.logins.access, client.clock)) as kafka,
    ):
        registry = Kraft([node.address], kafka, Clock(), 5.0, is_read_only=True)
        yield Checker(registry, make_watch=lambda _nodes: pytest.fail("nobody is authenticated"))


@pytest.mark.parametrize("status", [400, 401, 403])
def test_rejected_credentials_end_the_wait_for_health(client: Client, status: int) -> None:
    with (
        serving(response(status, error="invalid_client")) as endpoint,
        checker_of(client.configure(endpoint.url)) as checker,
    ):
        for _ in range(2):  # the second time, the failure comes from the cache
            with pytest.raises(RegistryDenied) as error:
                checker.check()
            assert error.value.code == "kafka-login-refused"
    assert len(endpoint.requests) == 1


@pytest.mark.parametrize("status", [404, 429, 503])
def test_an_unavailable_endpoint_is_waited_for(client: Client, status: int) -> None:
    with (
        serving(response(status)) as endpoint,
        checker_of(client.configure(endpoint.url)) as checker,
    ):
        assert [reason.code for reason in checker.check().reasons] == ["registry-unreachable"]


def test_kafka_is_not_blamed_for_an_unavailable_endpoint(client: Client) -> None:
    with serving(response(503)) as endpoint, checker_of(client.configure(endpoint.url)) as checker:
        (reason,) = checker.check().reasons
    assert "HTTP 503" in reason.text and "not responding" not in reason.text


def test_a_rejected_renewal_keeps_the_token_and_is_tried_again(client: Client) -> None:
    with serving(granted(), response(401), response(401), granted("t2")) as endpoint:
        client.configure(endpoint.url)
        assert [client.token(at) for at in (0, 80)] == ["t1", "t1"]
        assert "HTTP 401" in client.failure(at=100)
        assert client.token(at=110) == "t2"


def test_a_connection_error_does_not_quote_the_url(client: Client) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed.getsockname()[1]}/token"
        failure = client.configure(f"{url}?k=sesame").failure()
    assert failure == f"failed to get an OAuth token from {url}: Connection refused"


@pytest.mark.parametrize("scheme", ["file:", "file://"])
def test_a_token_file_is_read_for_each_login(client: Client, tmp_path: Path, scheme: str) -> None:
    file = tmp_path / "token"
    client.configure(f"{scheme}{file}", "")
    for token in "t1", "t2":
        file.write_text(f"{token}\n")
        assert client.token() == token
    file.write_text("\n")
    assert client.failure().endswith("the file is empty")
    file.write_text("x" * (TEXT_LIMIT + 1))
    assert "1 MiB limit" in client.failure(at=60)
    with pytest.raises(UsageError, match="1 MiB limit"):
        client.configure(f"{scheme}{file}", "")


def test_the_endpoint_is_verified_with_the_jaas_trust_store(client: Client, tmp_path: Path) -> None:
    ca, other = CertificateAuthority(tmp_path), CertificateAuthority(tmp_path, "other")
    trusting = f'{CREDENTIALS} ssl.truststore.location="{ca.file}"'
    with serving(granted(), certificate=ca.issue("server", "127.0.0.1")) as endpoint:
        assert client.configure(endpoint.url, trusting).token() == "t1"
        for options in CREDENTIALS, f'{CREDENTIALS} ssl.truststore.location="{other.file}"':
            assert "Check ssl.truststore" in client.configure(endpoint.url, options).failure()
    with serving(granted(), certificate=ca.issue("server", "127.0.0.9")) as endpoint:
        assert "mismatch" in client.configure(endpoint.url, trusting).failure()
        any_name = f'{trusting} ssl.endpoint.identification.algorithm=""'
        assert client.configure(endpoint.url, any_name).token() == "t1"


def test_a_redirect_is_followed_unless_it_drops_tls(client: Client, tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path)
    certificate = ca.issue("server", "127.0.0.1")
    trusting = f'{CREDENTIALS} ssl.truststore.location="{ca.file}"'
    moved = response(307, "Location: /new")
    with serving(moved, granted(), certificate=certificate) as endpoint:
        assert client.configure(endpoint.url, trusting).token() == "t1"
    with serving(granted()) as plain:
        downgrade = response(307, f"Location: {plain.url}")
        with serving(moved, downgrade, certificate=certificate) as endpoint:
            assert "from https to http" in client.configure(endpoint.url, trusting).failure()
    assert not plain.requests


def test_an_unsupported_login_handler_is_named(client: Client) -> None:
    with pytest.raises(UsageError, match="TokenUserLoginCallbackHandler is not supported") as error:
        client.configure("", f'username="a" password="{SECRET}"', HANDLER)
    assert error.value.code == "command-config-unsupported"
    kafkas = "sasl.login.callback.handler.class=org.apache.kafka.OAuthBearerLoginCallbackHandler"
    with pytest.raises(UsageError, match="endpoint.url: missing"):
        client.configure("", CREDENTIALS, kafkas)


def test_the_login_handler_does_not_matter_with_client_credentials(client: Client) -> None:
    with serving(granted()) as endpoint:
        assert client.configure(endpoint.url, CREDENTIALS, HANDLER).token() == "t1"


@pytest.mark.parametrize(
    "url",
    [
        f"127.0.0.1/token?k={SECRET}",
        f"https://id:{SECRET}/x@127.0.0.1/",
        f"https://127.0.0.1/token ssl.key.password={SECRET}",
        "https://[::1/",
    ],
)
def test_a_malformed_url_is_refused_and_not_shown(client: Client, url: str) -> None:
    with pytest.raises(UsageError, match="must be a single URL") as error:
        client.configure(url)
    assert SECRET not in str(error.value)
