"""TLS against a real server with throwaway certificates: what is trusted, and what is said where it
fails."""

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

ONE = b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\n1"


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path)


@contextmanager
def serving(
    certificate: Path | None, clients: Path | None = None, oldest: bool = False
) -> Iterator[int]:
    """Serve 1 over TLS, or in plain where there is no certificate; yield the port."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    if certificate is not None:
        context.load_cert_chain(certificate)
    if clients is not None:
        context.verify_mode = ssl.CERT_REQUIRED
        context.load_verify_locations(clients)
    if oldest:
        context.maximum_version = ssl.TLSVersion.TLSv1_2

    def serve(connection: socket.socket) -> None:
        with suppress(OSError), connection:
            plain = certificate is None
            with (
                connection if plain else context.wrap_socket(connection, server_side=True) as secure
            ):
                while secure.recv(65536):
                    secure.sendall(ONE)

    with listening(serve) as port:
        yield port


def read(port: int, tls: Tls | None) -> MetricsReading:
    return JmxProxy("127.0.0.1", MetricsAccess(port, "jmxproxy/n", 5, tls=tls), Clock()).read()


def trusting(ca: Path, cert: Path | None = None) -> Tls:
    return load_tls("--jmxproxy", str(ca), str(cert) if cert else None, None)


@pytest.mark.parametrize("oldest", [False, True])
def test_mutual_tls_needs_only_a_ca_and_a_certificate(
    authority: CertificateAuthority, oldest: bool
) -> None:
    server, client = authority.issue("server", "127.0.0.1"), authority.issue("client")
    with serving(server, authority.file, oldest) as port:
        found = read(port, trusting(authority.file, client))
        reason = read(port, trusting(authority.file)).reason
    assert found.metrics is not None, found.reason
    assert "require" in reason and "a client certificate" in reason and "--jmxproxy-cert" in reason


def test_host_name_is_verified_through_an_ssh_tunnel(authority: CertificateAuthority) -> None:
    with serving(authority.issue("server", "127.0.0.1")) as port:
        connect = partial(socket.create_connection, ("127.0.0.1", port))
        access = MetricsAccess(1, "jmxproxy/n", 5, tls=trusting(authority.file), over_ssh=True)
        assert JmxProxy("127.0.0.1", access, Clock(), connect=connect).read().metrics is not None
        reason = JmxProxy("127.0.0.9", access, Clock(), connect=connect).read().reason
    assert "its certificate does not match the host name" in reason


@pytest.mark.parametrize("is_set", [True, False], ids=["environment", "terminal"])
def test_passphrase_comes_from_a_variable_or_a_prompt(
    authority: CertificateAuthority, is_set: bool
) -> None:
    locked = str(authority.issue("locked", password=b"hunter2"))
    environ = {"KAFKA_ROLLING_RESTART_JMXPROXY_KEY_PASSPHRASE": "hunter2"} if is_set else {}
    prompts: list[str] = []

    def ask(prompt: str) -> str:
        prompts.append(prompt)
        return "hunter2"

    assert load_tls("--jmxproxy", None, locked, None, Secrets(environ, ask)).has_cert
    shown = [] if is_set else [f"passphrase of the key in {locked} (--jmxproxy-key): "]
    assert prompts == shown
    with pytest.raises(UsageError, match="the passphrase does not decrypt the key") as raised:
        load_tls("--jmxproxy", None, locked, None, Secrets({}, lambda _prompt: "hunter3"))
    assert "hunter" not in str(raised.value)


def test_explicit_ca_replaces_the_system_cas(
    authority: CertificateAuthority, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("SSL_CERT_FILE", str(authority.file))
    other = CertificateAuthority(authority.directory, "other")
    with serving(authority.issue("server", "127.0.0.1")) as port:
        assert read(port, load_tls("--jmxproxy", None, None, None)).metrics is not None
        tls = trusting(other.file)
        assert "signed by an unknown CA" in read(port, tls).reason
    assert len(tls.context.get_ca_certs()) == 1


def test_invalid_certificate_is_reported_with_the_reason(authority: CertificateAuthority) -> None:
    ours = trusting(authority.file)
    for address, days, said in (
        ("127.0.0.9", 1, "its certificate does not match the host name (IP address mismatch"),
        ("127.0.0.1", -1, ": its certificate or an intermediate CA certificate has expired"),
    ):
        with serving(authority.issue("server", address, days=days)) as port:
            assert said in read(port, ours).reason
    with serving(None) as port:
        assert "TLS is not enabled on this port" in read(port, ours).reason
    stranger = CertificateAuthority(authority.directory, "other").issue("client")
    with serving(authority.issue("server", "127.0.0.1"), authority.file) as port:
        reason = read(port, trusting(authority.file, stranger)).reason
    assert "client certificate" in reason and "--jmxproxy-cert" in reason


NO_KEY = "no certificate with its key in PEM format"


def test_unusable_tls_file_is_reported_in_one_line(authority: CertificateAuthority) -> None:
    folder = authority.directory
    both = authority.issue("client").read_text()
    (folder / "key.pem").write_text(both.partition("-----BEGIN CERTIFICATE")[0])
    (folder / "cert.pem").write_text(both.partition("END PRIVATE KEY-----\n")[2])
    cert, key = f"{folder}/cert.pem", f"{folder}/key.pem"
    assert load_tls("--jmxproxy", None, cert, key).has_cert
    authority.issue("locked", password=b"hunter2")
    (folder / "junk.pem").write_bytes(b"\x00junk")
    (folder / "empty.pem").touch()
    for names, said in {
        ("none.pem",): f"--jmxproxy-ca {folder}/none.pem: No such file or directory",
        (".",): f"--jmxproxy-ca {folder}/.: Is a directory",
        ("junk.pem",): f"--jmxproxy-ca {folder}/junk.pem: it contains no certificate in PEM format",
        (
            "empty.pem",
        ): f"--jmxproxy-ca {folder}/empty.pem: it contains no certificate in PEM format",
        ("ca.pem", "none.pem"): f"--jmxproxy-cert {folder}/none.pem: No such file",
        ("ca.pem", "client.pem", "none.pem"): f"--jmxproxy-key {folder}/none.pem: No such file",
        ("ca.pem", "ca.pem"): f"{NO_KEY} (is the key in another file?",
        ("ca.pem", "ca.pem", "client.pem"): "cannot be used: key values mismatch",
        ("ca.pem", "locked.pem"): "cannot prompt without a terminal; set KAFKA_ROLLING_",
    }.items():
        given = [*(f"{folder}/{name}" for name in names), None, None][:3]
        with pytest.raises(UsageError) as raised:
            load_tls("--jmxproxy", *given)
        assert said in str(raised.value) and "\n" not in str(raised.value)


# what OpenSSL 3.0 says where the server is a newer Java or speaks TLS 1.2, and OpenSSL 3.2
WANTS_ONE = """
[SSL: SSLV3_ALERT_HANDSHAKE_FAILURE] sslv3 alert handshake failure (_ssl.c:1007)
[SSL: SSLV3_ALERT_HANDSHAKE_FAILURE] ssl/tls alert handshake failure (_ssl.c:1028)
[SSL: TLSV13_ALERT_CERTIFICATE_REQUIRED] tlsv13 alert certificate required (_ssl.c:2580)
[SSL: SSLV3_ALERT_BAD_CERTIFICATE] sslv3 alert bad certificate (_ssl.c:2580)
"""
HUNG_UP = """
EOF occurred in violation of protocol
TLS/SSL connection has been closed (EOF) (_ssl.c:992)
Connection reset by peer
"""


def test_openssl_errors_are_explained(authority: CertificateAuthority) -> None:
    without, ours = trusting(authority.file), trusting(authority.file, authority.issue("client"))
    for found in WANTS_ONE.strip().splitlines():
        said = without.explain(found)
        assert "it requires a client certificate: specify --jmxproxy-cert" in said
        assert "is TLS enabled" not in said
        assert "the server rejected the client certificate (--jmxproxy-cert)" in ours.explain(found)
    for found in HUNG_UP.strip().splitlines():
        said = f"{found}: is TLS enabled on this port, and does it require a client cert"
        assert without.explain(found).startswith(said)


def test_an_expired_ca_is_named(tmp_path: Path) -> None:
    expired = CertificateAuthority(tmp_path, "old", days=-1)
    with serving(expired.issue("server", "127.0.0.1")) as port:
        reason = read(port, trusting(expired.file)).reason
    assert "the CA certificate 'kafka-rolling-restart lab old' in --jmxproxy-ca expired" in reason


def test_a_pem_file_has_a_size_limit() -> None:
    for files in ("/dev/zero", None, None), (None, "/dev/zero", None):
        with pytest.raises(UsageError, match="/dev/zero: the file exceeds the 16"):
            load_tls("--jmxproxy", *files)
