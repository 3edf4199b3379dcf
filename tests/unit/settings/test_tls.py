"""TLS against a local server: which certificates are trusted, and how failures are explained."""

import socket
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.metrics.jmxproxy import JmxProxy
from kafka_rolling_restart.model.broker import MetricsReading
from kafka_rolling_restart.settings.access import MetricsAccess
from kafka_rolling_restart.settings.secret import Secrets
from kafka_rolling_restart.settings.tls import Tls, load_tls
from tests.support.fakes.sockets import listening
from tests.support.samples.certificates import CertificateAuthority

HTTP_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n1"


@pytest.fixture
def ca(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path)


@contextmanager
def https_server(
    certificate: Path | None, client_ca: Path | None = None, only_tls_1_2: bool = False
) -> Iterator[int]:
    """Respond to every request with "1", and yield the port. Without a certificate, TLS is off."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if certificate is not None:
        context.load_cert_chain(certificate)
    if client_ca is not None:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(client_ca)
    if only_tls_1_2:
        context.maximum_version = ssl.TLSVersion.TLSv1_2

    def serve(connection: socket.socket) -> None:
        with suppress(OSError), connection:
            stream = connection
            if certificate is not None:
                stream = context.wrap_socket(connection, server_side=True)
            with stream:
                while stream.recv(65536):
                    stream.sendall(HTTP_RESPONSE)

    with listening(serve) as port:
        yield port


def read_metrics(port: int, tls: Tls | None) -> MetricsReading:
    return JmxProxy(
        "127.0.0.1", MetricsAccess(port=port, prefix="jmxproxy/n", timeout=5, tls=tls), Clock()
    ).read()


def client_tls(ca: Path, cert: Path | None = None) -> Tls:
    return load_tls("--jmxproxy", ca=str(ca), cert=str(cert) if cert else None, key=None)


@pytest.mark.parametrize("only_tls_1_2", [False, True])
def test_mutual_tls_needs_only_a_ca_and_a_certificate(
    ca: CertificateAuthority, only_tls_1_2: bool
) -> None:
    server_certificate = ca.issue("server", "127.0.0.1")
    client_certificate = ca.issue("client")
    with https_server(server_certificate, ca.file, only_tls_1_2) as port:
        reading = read_metrics(port, client_tls(ca.file, client_certificate))
        reason = read_metrics(port, client_tls(ca.file)).reason

    assert reading.metrics is not None, reading.reason

    # The second client had no certificate.
    assert "require" in reason
    assert "a client certificate" in reason
    assert "--jmxproxy-cert" in reason


def test_host_name_is_verified_through_an_ssh_tunnel(ca: CertificateAuthority) -> None:
    """Like a tunnel, `connect` reaches the same server whichever host the client names."""
    with https_server(ca.issue("server", "127.0.0.1")) as port:
        connect = partial(socket.create_connection, ("127.0.0.1", port))
        access = MetricsAccess(
            port=1, prefix="jmxproxy/n", timeout=5, tls=client_tls(ca.file), over_ssh=True
        )
        assert JmxProxy("127.0.0.1", access, Clock(), connect=connect).read().metrics is not None
        reason = JmxProxy("127.0.0.9", access, Clock(), connect=connect).read().reason
    assert "its certificate does not match the host name" in reason


def test_name_with_a_trailing_dot_is_verified_without_it(ca, name_server) -> None:
    name_server.records = dict.fromkeys(["kafka1.test.", "kafka2.test."], ["127.0.0.1"])
    with https_server(ca.issue("server", "kafka1.test")) as port:
        access = MetricsAccess(port=port, prefix="jmxproxy/n", timeout=5, tls=client_tls(ca.file))
        assert JmxProxy("kafka1.test.", access, Clock()).read().metrics is not None
        reason = JmxProxy("kafka2.test.", access, Clock()).read().reason
    assert "its certificate does not match the host name" in reason


@pytest.mark.parametrize("has_variable", [True, False], ids=["environment", "terminal"])
def test_passphrase_comes_from_a_variable_or_a_prompt(
    ca: CertificateAuthority, has_variable: bool
) -> None:
    encrypted_key = str(ca.issue("locked", password=b"hunter2"))
    environ = {"KAFKA_ROLLING_RESTART_JMXPROXY_KEY_PASSPHRASE": "hunter2"} if has_variable else {}
    prompts: list[str] = []

    def ask(prompt: str) -> str:
        prompts.append(prompt)
        return "hunter2"

    assert load_tls(
        "--jmxproxy",
        ca=None,
        cert=encrypted_key,
        key=None,
        secrets=Secrets(environ=environ, ask=ask),
    ).has_cert

    expected_prompts = (
        [] if has_variable else [f"passphrase of the key in {encrypted_key} (--jmxproxy-key): "]
    )
    assert prompts == expected_prompts

    # A wrong passphrase is rejected without being shown.
    with pytest.raises(UsageError, match="the passphrase does not decrypt the key") as raised:
        load_tls(
            "--jmxproxy",
            ca=None,
            cert=encrypted_key,
            key=None,
            secrets=Secrets(environ={}, ask=lambda _prompt: "hunter3"),
        )
    assert "hunter" not in str(raised.value)


def test_explicit_ca_replaces_the_system_cas(
    ca: CertificateAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    """SSL_CERT_FILE makes the server's CA a system CA, so it is trusted by default."""
    monkeypatch.setenv("SSL_CERT_FILE", str(ca.file))
    other_ca = CertificateAuthority(ca.directory, "other")
    with https_server(ca.issue("server", "127.0.0.1")) as port:
        assert (
            read_metrics(port, load_tls("--jmxproxy", ca=None, cert=None, key=None)).metrics
            is not None
        )
        tls = client_tls(other_ca.file)
        assert "signed by an unknown CA" in read_metrics(port, tls).reason

    assert len(tls.context.get_ca_certs()) == 1


@pytest.mark.parametrize(
    ("address", "days", "expected_message"),
    [
        pytest.param(
            "127.0.0.9",
            1,
            "its certificate does not match the host name (IP address mismatch",
            id="wrong address",
        ),
        pytest.param(
            "127.0.0.1",
            -1,
            ": its certificate or an intermediate CA certificate has expired",
            id="expired",
        ),
    ],
)
def test_invalid_certificate_is_reported_with_the_reason(
    ca: CertificateAuthority, address, days, expected_message
) -> None:
    tls = client_tls(ca.file)
    with https_server(ca.issue("server", address, days=days)) as port:
        assert expected_message in read_metrics(port, tls).reason


def test_port_without_tls_is_reported(ca: CertificateAuthority) -> None:
    tls = client_tls(ca.file)
    with https_server(certificate=None) as port:
        assert "TLS is not enabled on this port" in read_metrics(port, tls).reason


def test_rejected_client_certificate_is_reported(ca: CertificateAuthority) -> None:
    untrusted_certificate = CertificateAuthority(ca.directory, "other").issue("client")
    with https_server(ca.issue("server", "127.0.0.1"), client_ca=ca.file) as port:
        reason = read_metrics(port, client_tls(ca.file, untrusted_certificate)).reason

    assert "client certificate" in reason
    assert "--jmxproxy-cert" in reason


def test_certificate_and_key_may_be_in_separate_files(ca: CertificateAuthority) -> None:
    directory = ca.directory
    key_and_certificate = ca.issue("client").read_text()
    (directory / "key.pem").write_text(key_and_certificate.partition("-----BEGIN CERTIFICATE")[0])
    (directory / "cert.pem").write_text(key_and_certificate.partition("END PRIVATE KEY-----\n")[2])
    cert = f"{directory}/cert.pem"
    key = f"{directory}/key.pem"

    assert load_tls("--jmxproxy", ca=None, cert=cert, key=key).has_cert


@pytest.mark.parametrize(
    ("file_names", "expected_message"),
    [
        pytest.param(
            {"ca": "none.pem"},
            "--jmxproxy-ca {directory}/none.pem: No such file or directory",
            id="missing CA file",
        ),
        pytest.param(
            {"ca": "."}, "--jmxproxy-ca {directory}/.: Is a directory", id="CA file is a directory"
        ),
        pytest.param(
            {"ca": "junk.pem"},
            "--jmxproxy-ca {directory}/junk.pem: it contains no certificate in PEM format",
            id="binary CA file",
        ),
        pytest.param(
            {"ca": "empty.pem"},
            "--jmxproxy-ca {directory}/empty.pem: it contains no certificate in PEM format",
            id="empty CA file",
        ),
        pytest.param(
            {"ca": "ca.pem", "cert": "none.pem"},
            "--jmxproxy-cert {directory}/none.pem: No such file",
            id="missing certificate",
        ),
        pytest.param(
            {"ca": "ca.pem", "cert": "client.pem", "key": "none.pem"},
            "--jmxproxy-key {directory}/none.pem: No such file",
            id="missing key",
        ),
        pytest.param(
            {"ca": "ca.pem", "cert": "ca.pem"},
            "no certificate with its key in PEM format (is the key in another file?",
            id="certificate without a key",
        ),
        pytest.param(
            {"ca": "ca.pem", "cert": "ca.pem", "key": "client.pem"},
            "cannot be used: key values mismatch",
            id="wrong key",
        ),
        pytest.param(
            {"ca": "ca.pem", "cert": "locked.pem"},
            "cannot prompt without a terminal; set KAFKA_ROLLING_",
            id="encrypted key",
        ),
    ],
)
def test_unusable_tls_file_is_reported_in_one_line(
    ca: CertificateAuthority, file_names, expected_message
) -> None:
    directory = ca.directory
    ca.issue("client")
    ca.issue("locked", password=b"hunter2")
    (directory / "junk.pem").write_bytes(b"\x00junk")
    (directory / "empty.pem").touch()

    paths = {role: f"{directory}/{name}" for role, name in file_names.items()}
    with pytest.raises(UsageError) as raised:
        load_tls("--jmxproxy", ca=paths["ca"], cert=paths.get("cert"), key=paths.get("key"))

    assert expected_message.format(directory=directory) in str(raised.value)
    assert "\n" not in str(raised.value)


# OpenSSL's errors when a server requires a client certificate. The wording depends on the versions
# of OpenSSL (3.0 or 3.2), of TLS, and of the server's Java.
CERTIFICATE_REQUIRED_ERRORS = """
[SSL: SSLV3_ALERT_HANDSHAKE_FAILURE] sslv3 alert handshake failure (_ssl.c:1007)
[SSL: SSLV3_ALERT_HANDSHAKE_FAILURE] ssl/tls alert handshake failure (_ssl.c:1028)
[SSL: TLSV13_ALERT_CERTIFICATE_REQUIRED] tlsv13 alert certificate required (_ssl.c:2580)
[SSL: SSLV3_ALERT_BAD_CERTIFICATE] sslv3 alert bad certificate (_ssl.c:2580)
"""
DISCONNECT_ERRORS = """
EOF occurred in violation of protocol
TLS/SSL connection has been closed (EOF) (_ssl.c:992)
Connection reset by peer
"""


def test_openssl_errors_are_explained(ca: CertificateAuthority) -> None:
    tls_without_cert = client_tls(ca.file)
    tls_with_cert = client_tls(ca.file, ca.issue("client"))
    for error in CERTIFICATE_REQUIRED_ERRORS.strip().splitlines():
        explanation = tls_without_cert.explain(error)
        assert "it requires a client certificate: specify --jmxproxy-cert" in explanation
        assert "is TLS enabled" not in explanation
        assert (
            "the server rejected the client certificate (--jmxproxy-cert)"
            in tls_with_cert.explain(error)
        )
    for error in DISCONNECT_ERRORS.strip().splitlines():
        expected_message = (
            f"{error}: is TLS enabled on this port, and does it require a client cert"
        )
        assert tls_without_cert.explain(error).startswith(expected_message)


def test_an_expired_ca_is_named(tmp_path: Path) -> None:
    """The test CA's common name is "kafka-rolling-restart lab", followed by the given name."""
    expired_ca = CertificateAuthority(tmp_path, "old", days=-1)
    with https_server(expired_ca.issue("server", "127.0.0.1")) as port:
        reason = read_metrics(port, client_tls(expired_ca.file)).reason
    assert "the CA certificate 'kafka-rolling-restart lab old' in --jmxproxy-ca expired" in reason


@pytest.mark.parametrize(("ca_file", "cert_file"), [("/dev/zero", None), (None, "/dev/zero")])
def test_a_pem_file_has_a_size_limit(ca_file, cert_file) -> None:
    with pytest.raises(UsageError, match="/dev/zero: the file exceeds the 16"):
        load_tls("--jmxproxy", ca=ca_file, cert=cert_file, key=None)


@pytest.mark.parametrize("only_tls_1_2", [False, True])
def test_expired_client_certificate_is_named_until_it_is_renewed(ca, only_tls_1_2) -> None:
    tls = client_tls(ca.file, ca.issue("client", days=-1))
    with https_server(ca.issue("server", "127.0.0.1"), ca.file, only_tls_1_2) as port:
        assert "That certificate expired on 20" in read_metrics(port, tls).reason
        (ca.directory / "client.pem").write_text("broken")
        assert "cannot be used: --jmxproxy-cert" in read_metrics(port, tls).reason

        ca.issue("client")

        assert read_metrics(port, tls).metrics is not None
    assert "expired" not in tls.explain("alert certificate unknown")


def test_expired_client_certificate_is_not_blamed_without_a_refusal(ca) -> None:
    tls = client_tls(ca.file, ca.issue("client", days=-1))
    with https_server(ca.issue("server", "127.0.0.1")) as port:
        assert read_metrics(port, tls).metrics is not None
    assert "expired" not in read_metrics(port, tls).reason


@pytest.mark.parametrize("first_password", [b"hunter2", None])
def test_renewed_key_causes_no_prompt(ca, first_password) -> None:
    """A key that has become encrypted cannot be used, so the old one is kept."""
    prompts = []
    secrets = Secrets({}, lambda prompt: prompts.append(prompt) or "hunter2")
    file = ca.issue("client", days=1, password=first_password)
    tls = load_tls("--jmxproxy", ca=None, cert=str(file), key=None, secrets=secrets)

    ca.issue("client", days=2, password=b"hunter2").replace(file)

    is_renewed = tls.current().certificate != tls.certificate
    assert len(prompts) == is_renewed == bool(first_password)
