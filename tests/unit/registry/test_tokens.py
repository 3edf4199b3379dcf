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
CONFLUENT_HANDLER = (
    "sasl.login.callback.handler.class=io.confluent.kafka.TokenUserLoginCallbackHandler"
)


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


def http_response(status: int, header: str = "Server: fake", **content: object) -> bytes:
    body = json.dumps(content)
    return f"HTTP/1.0 {status} X\r\n{header}\r\nContent-Length: {len(body)}\r\n\r\n{body}".encode()


def token_response(token: str, expires_in: int | None = 100) -> bytes:
    return http_response(200, access_token=token, expires_in=expires_in)


@contextmanager
def token_endpoint(*responses: bytes, certificate: Path | None = None) -> Iterator[Endpoint]:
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
class OAuthClient:
    file: Path
    clock: ManualClock = field(default_factory=ManualClock)

    def configure(self, url: str, options: str = CREDENTIALS, *lines: str) -> "OAuthClient":
        self.file.write_text(
            "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=OAUTHBEARER\n"
            f"sasl.oauthbearer.token.endpoint.url={url}\n"
            f"sasl.jaas.config={MODULE} required {options};\n" + "\n".join(lines)
        )
        self.logins = Logins(read_client_properties(str(self.file)), self.clock)
        return self

    def first_sasl_message(self) -> str:
        return str(self.logins.begin("127.0.0.1").auth_bytes().decode())

    def token(self, at_s: float | None = None) -> str:
        if at_s is not None:
            self.clock.time = at_s
        return self.first_sasl_message().split("\x01")[1].removeprefix("auth=Bearer ")

    def failure_message(self, at_s: float | None = None) -> str:
        with pytest.raises(SessionError) as raised:
            self.token(at_s)
        assert SECRET not in str(raised.value)
        return str(raised.value)


@pytest.fixture
def client(tmp_path: Path) -> OAuthClient:
    return OAuthClient(tmp_path / "client.properties")


@pytest.mark.parametrize(
    ("jaas_option", "property_line", "expected_scope"),
    [
        ("", "", b""),
        ('scope=" "', "", b""),
        ('scope="a b"', "", b"&scope=a+b"),
        ('scope="a"', "sasl.oauthbearer.scope=c", b"&scope=c"),
    ],
)
def test_a_scope_is_sent_only_if_set(
    client: OAuthClient, jaas_option: str, property_line: str, expected_scope: bytes
) -> None:
    with token_endpoint(token_response("t1")) as endpoint:
        client.configure(endpoint.url, f"{CREDENTIALS} {jaas_option}", property_line).token()
    assert endpoint.requests[0].endswith(b"\r\ngrant_type=client_credentials" + expected_scope)


@pytest.mark.parametrize("options", ["", CREDENTIALS])
@pytest.mark.parametrize(
    ("urlencode", "expected_credentials"), [("false", "a b:+é"), ("true", "a+b:%2B%C3%A9")]
)
def test_credentials_in_properties_take_precedence(
    client: OAuthClient, options: str, urlencode: str, expected_credentials: str
) -> None:
    """`options` are the JAAS options, which have either no credentials or different ones."""
    lines = (
        "sasl.oauthbearer.client.credentials.client.id=a b",
        "sasl.oauthbearer.client.credentials.client.secret=+\\u00e9",
        f"sasl.oauthbearer.header.urlencode={urlencode}",
    )
    with token_endpoint(token_response("t1")) as endpoint:
        client.configure(endpoint.url, options, *lines).token()
    assert b"Basic %b\r\n" % base64.b64encode(expected_credentials.encode()) in endpoint.requests[0]


def test_extensions_are_sent_with_the_token(client: OAuthClient) -> None:
    """The JAAS option extension_team=x becomes the field team=x of the OAUTHBEARER message. That
    message begins with the header "n,,", and byte 1 separates its fields."""
    with token_endpoint(token_response("t1")) as endpoint:
        client.configure(endpoint.url, f"{CREDENTIALS} extension_team=x")
        assert client.first_sasl_message() == "n,,\x01auth=Bearer t1\x01team=x\x01\x01"


def test_a_token_is_renewed_shortly_before_it_expires(client: OAuthClient) -> None:
    """A token is renewed after 80% of its lifetime."""
    responses = (
        token_response("t1", expires_in=None),
        token_response("t2", expires_in=100),
        token_response("t3", expires_in=100),
    )
    with token_endpoint(*responses) as endpoint:
        client.configure(endpoint.url)

        assert client.token(at_s=0) == "t1"
        assert client.token(at_s=0) == "t2"  # a token without an expiry is not cached
        assert client.token(at_s=79) == "t2"
        assert client.token(at_s=80) == "t3"


def test_a_failed_renewal_keeps_the_token_until_it_expires(client: OAuthClient) -> None:
    """Token t1 is due for renewal at 80 s and expires at 100 s. The renewals at 80 s and 99 s fail.
    The client caches each failure for 8 s, so it sends no request at 81 s or 100 s. The renewal at
    110 s succeeds."""
    responses = (
        token_response("t1", expires_in=100),
        http_response(429),
        http_response(429),
        token_response("t2"),
    )
    with token_endpoint(*responses) as endpoint:
        client.configure(endpoint.url)
        assert [client.token(at_s) for at_s in (0, 80, 81, 99)] == ["t1"] * 4
        assert "HTTP 429" in client.failure_message(at_s=100)
        assert client.token(at_s=110) == "t2"


def test_server_error_is_retried_and_the_failure_is_then_cached(client: OAuthClient) -> None:
    with token_endpoint(http_response(503), token_response("t1")) as endpoint:
        assert client.configure(endpoint.url).token() == "t1"

    with token_endpoint(http_response(503)) as endpoint:
        client.configure(endpoint.url)
        assert all(client.failure_message().endswith("HTTP 503") for _ in range(5))
    # The first authentication makes three attempts. The other four reuse its failure.
    assert len(endpoint.requests) == 3


@pytest.mark.parametrize(
    ("reply", "cause"),
    [
        pytest.param(
            http_response(400, error="invalid_scope", error_description="Invalid scopes: x"),
            "HTTP 400: invalid_scope: Invalid scopes: x",
            id="OAuth error",
        ),
        pytest.param(
            http_response(401, error_description=f"{SECRET}\nis wrong"),
            "HTTP 401: *** is wrong",
            id="echoed secret",
        ),
        pytest.param(
            b"HTTP/1.0 200 OK\r\n\r\n<html>",
            "HTTP 200: the response has no access_token",
            id="not JSON",
        ),
        pytest.param(
            b"HTTP/1.0 200 OK\r\n\r\n[]",
            "HTTP 200: the response has no access_token",
            id="not a JSON object",
        ),
        pytest.param(
            token_response("x" * TEXT_LIMIT),
            "the response exceeds the 1 MiB limit",
            id="oversized response",
        ),
        pytest.param(
            http_response(307, "Location: /token?k=sesame"), "TooManyRedirects", id="redirect loop"
        ),
    ],
)
def test_a_failure_shows_its_cause_and_no_secret(client, reply, cause):
    with token_endpoint(reply) as endpoint:
        url_with_secrets = endpoint.url.replace("//", "//id:sesame@") + "?k=sesame"
        client.configure(url_with_secrets)
        assert (
            client.failure_message() == f"failed to get an OAuth token from {endpoint.url}: {cause}"
        )


@pytest.mark.parametrize("urlencode", ["false", "true"])
def test_an_echoed_secret_is_masked_in_any_encoding(client: OAuthClient, urlencode: str) -> None:
    secret = "open sesame/+~"
    sent_secret = quote_plus(secret) if urlencode == "true" else secret
    header = base64.b64encode(f"id:{sent_secret}".encode()).decode()

    for echo in (
        quote(secret),
        quote_plus(secret),
        "open+sesame%2f%2b%7e",
        f"Basic {header}",
        header.rstrip("="),
        quote_plus(header),
    ):
        with token_endpoint(http_response(401, error_description=f"<{echo}>")) as endpoint:
            options = f'clientId="id" clientSecret="{secret}"'
            client.configure(
                endpoint.url, options, f"sasl.oauthbearer.header.urlencode={urlencode}"
            )
            assert re.search(r"<(Basic )?\*\*\*(=|%3D)*>", client.failure_message()), echo


def test_a_secret_is_masked_before_the_reason_is_shortened(client: OAuthClient) -> None:
    """The endpoint's error has a quoted password that spans the 500-character limit. Shortening the
    text first would cut off the closing quote, and could leave the password unmasked."""
    description = f"{'x' * 440} password='open sesame {'y' * 100}'"
    with token_endpoint(http_response(400, error_description=description)) as endpoint:
        assert "sesame" not in client.configure(endpoint.url).failure_message()


@contextmanager
def health_checker(client: OAuthClient) -> Iterator[Checker]:
    """Yield the checker behind --health and --wait-healthy, for a node that offers OAUTHBEARER."""
    with (
        FakeKafka(FakeState(mechanisms=("OAUTHBEARER",), users={})) as node,
        closing(KafkaClient(client.logins.access, client.clock)) as kafka,
    ):
        registry = Kraft([node.address], kafka, Clock(), timeout=5.0, is_read_only=True)
        yield Checker(registry, make_watch=lambda _nodes: pytest.fail("nobody is authenticated"))


@pytest.mark.parametrize("status", [400, 401, 403])
def test_rejected_credentials_end_the_wait_for_health(client: OAuthClient, status: int) -> None:
    """The token endpoint rejects the credentials. The health check must raise an exception, which
    ends the wait for health. If it returned an unhealthy verdict instead, the tool would keep
    retrying."""
    with (
        token_endpoint(http_response(status, error="invalid_client")) as endpoint,
        health_checker(client.configure(endpoint.url)) as checker,
    ):
        for _ in range(2):  # the second time, the failure comes from the cache
            with pytest.raises(RegistryDenied) as raised:
                checker.check()
            assert raised.value.code == "kafka-login-refused"
    assert len(endpoint.requests) == 1


@pytest.mark.parametrize("status", [404, 429, 503])
def test_unavailable_token_endpoint_is_a_transient_failure(
    client: OAuthClient, status: int
) -> None:
    """The check returns a reason instead of raising, so a wait for health would continue."""
    with (
        token_endpoint(http_response(status)) as endpoint,
        health_checker(client.configure(endpoint.url)) as checker,
    ):
        assert [reason.code for reason in checker.check().reasons] == ["registry-unreachable"]


def test_kafka_is_not_blamed_for_an_unavailable_endpoint(client: OAuthClient) -> None:
    with (
        token_endpoint(http_response(503)) as endpoint,
        health_checker(client.configure(endpoint.url)) as checker,
    ):
        (reason,) = checker.check().reasons
    assert "HTTP 503" in reason.text
    assert "not responding" not in reason.text


def test_a_rejected_renewal_keeps_the_token_and_is_tried_again(client: OAuthClient) -> None:
    """The endpoint rejects the renewals at 80 s and 100 s. The client keeps using token t1 until it
    expires at 100 s. The next renewal, at 110 s, succeeds."""
    responses = (
        token_response("t1", expires_in=100),
        http_response(401),
        http_response(401),
        token_response("t2"),
    )
    with token_endpoint(*responses) as endpoint:
        client.configure(endpoint.url)
        assert [client.token(at_s) for at_s in (0, 80)] == ["t1", "t1"]
        assert "HTTP 401" in client.failure_message(at_s=100)
        assert client.token(at_s=110) == "t2"


def test_connection_error_omits_the_query_string_of_the_url(client: OAuthClient) -> None:
    with socket.socket() as closed_socket:
        closed_socket.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{closed_socket.getsockname()[1]}/token"
        failure = client.configure(f"{url}?k=sesame").failure_message()
    assert failure == f"failed to get an OAuth token from {url}: Connection refused"


@pytest.mark.parametrize("scheme", ["file:", "file://"])
def test_a_token_file_is_read_for_each_login(
    client: OAuthClient, tmp_path: Path, scheme: str
) -> None:
    file = tmp_path / "token"
    client.configure(f"{scheme}{file}", options="")
    for token in "t1", "t2":
        file.write_text(f"{token}\n")
        assert client.token() == token

    # An empty or oversized file is an error. The second read is at 60 s, when the first failure is
    # no longer cached.
    file.write_text("\n")
    assert client.failure_message().endswith("the file is empty")

    file.write_text("x" * (TEXT_LIMIT + 1))
    assert "1 MiB limit" in client.failure_message(at_s=60)

    with pytest.raises(UsageError, match="1 MiB limit"):
        client.configure(f"{scheme}{file}", options="")


def test_the_endpoint_is_verified_with_the_jaas_trust_store(
    client: OAuthClient, tmp_path: Path
) -> None:
    ca = CertificateAuthority(tmp_path)
    other_ca = CertificateAuthority(tmp_path, "other")
    options_with_ca = f'{CREDENTIALS} ssl.truststore.location="{ca.file}"'
    with token_endpoint(
        token_response("t1"), certificate=ca.issue("server", "127.0.0.1")
    ) as endpoint:
        assert client.configure(endpoint.url, options_with_ca).token() == "t1"
        # Neither the default trust store nor another CA can verify the endpoint.
        for options in CREDENTIALS, f'{CREDENTIALS} ssl.truststore.location="{other_ca.file}"':
            client.configure(endpoint.url, options)
            assert "Check ssl.truststore" in client.failure_message()

    # The endpoint is at 127.0.0.1, but this certificate is for another address.
    with token_endpoint(
        token_response("t1"), certificate=ca.issue("server", "127.0.0.9")
    ) as endpoint:
        assert "mismatch" in client.configure(endpoint.url, options_with_ca).failure_message()
        options_without_name_check = f'{options_with_ca} ssl.endpoint.identification.algorithm=""'
        assert client.configure(endpoint.url, options_without_name_check).token() == "t1"


def test_a_redirect_is_followed_unless_it_drops_tls(client: OAuthClient, tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path)
    certificate = ca.issue("server", "127.0.0.1")
    options_with_ca = f'{CREDENTIALS} ssl.truststore.location="{ca.file}"'
    redirect = http_response(307, "Location: /new")
    with token_endpoint(redirect, token_response("t1"), certificate=certificate) as endpoint:
        assert client.configure(endpoint.url, options_with_ca).token() == "t1"

    with token_endpoint(token_response("t1")) as http_endpoint:
        downgrade = http_response(307, f"Location: {http_endpoint.url}")
        with token_endpoint(redirect, downgrade, certificate=certificate) as endpoint:
            client.configure(endpoint.url, options_with_ca)
            assert "from https to http" in client.failure_message()
    assert not http_endpoint.requests


def test_unsupported_login_handler_is_reported_by_name(client: OAuthClient) -> None:
    with pytest.raises(
        UsageError, match="TokenUserLoginCallbackHandler is not supported"
    ) as raised:
        client.configure("", f'username="a" password="{SECRET}"', CONFLUENT_HANDLER)
    assert raised.value.code == "command-config-unsupported"

    # Apache's own handler is supported, so the error is about the empty URL instead.
    apache_handler = (
        "sasl.login.callback.handler.class=org.apache.kafka.OAuthBearerLoginCallbackHandler"
    )
    with pytest.raises(UsageError, match="endpoint.url: missing"):
        client.configure("", CREDENTIALS, apache_handler)


def test_the_login_handler_does_not_matter_with_client_credentials(client: OAuthClient) -> None:
    with token_endpoint(token_response("t1")) as endpoint:
        assert client.configure(endpoint.url, CREDENTIALS, CONFLUENT_HANDLER).token() == "t1"


@pytest.mark.parametrize(
    "url",
    [
        f"127.0.0.1/token?k={SECRET}",
        f"https://id:{SECRET}/x@127.0.0.1/",
        f"https://127.0.0.1/token ssl.key.password={SECRET}",
        "https://[::1/",
    ],
)
def test_a_malformed_url_is_refused_and_not_shown(client: OAuthClient, url: str) -> None:
    with pytest.raises(UsageError, match="must be a single URL") as raised:
        client.configure(url)
    assert SECRET not in str(raised.value)


@pytest.mark.parametrize("scheme", ["http", "https"])
@pytest.mark.parametrize("no_proxy", ["", "127.0.0.1"])
def test_failure_names_the_proxy_in_use_without_its_password(client, monkeypatch, scheme, no_proxy):
    monkeypatch.setenv(f"{scheme}_proxy", "http://me:sesame@127.0.0.1:1")
    monkeypatch.setenv("no_proxy", no_proxy)

    message = client.configure(f"{scheme}://127.0.0.1:2/token").failure_message()

    assert ("through the proxy 127.0.0.1:1 " in message) == (not no_proxy)
    assert "sesame" not in message
