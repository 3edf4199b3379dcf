"""Authentication to a real broker with an OAuth token, or with a Kerberos ticket or keytab."""

import base64
import json
import os
import shutil
import socket
import subprocess
import time
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.registry.kafka.client import KafkaClient, KafkaUnavailable
from tests.support.fakes.sockets import listening, read_http_request

from .daemon import Daemon, wait_for
from .jars import NEWEST, fetch_jars
from .java import java_command
from .kraft_storage import CLUSTER_ID
from .prerequisites import SYSTEM_PATH
from .subnet import claim_subnet

OAUTH = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
KERBEROS = "com.sun.security.auth.module.Krb5LoginModule"
PORT = 9095
PLAIN_PORT = 9092
KDC_PORT = 10088
REALM = "LAB"


class SaslBroker:
    """One node that accepts OAUTHBEARER and, if a KDC is installed on this machine, GSSAPI."""

    def __init__(self, directory: Path, address: str, stack: ExitStack) -> None:
        self.directory = directory
        self.host = address
        self.address = address, PORT
        self.has_kerberos = shutil.which("krb5kdc", path=SYSTEM_PATH) is not None
        self.env = {
            "KRB5_CONFIG": str(directory / "krb5.conf"),
            "KRB5_KDC_PROFILE": str(directory / "kdc.conf"),
            "KRB5CCNAME": str(directory / "tickets"),
            "PATH": SYSTEM_PATH,
        }
        if self.has_kerberos:
            self._start_kdc(stack)
        settings = {
            "process.roles": "broker,controller",
            "node.id": 1,
            "controller.quorum.voters": f"1@{address}:9093",
            "listeners": f"PLAINTEXT://{address}:{PLAIN_PORT},CONTROLLER://{address}:9093,"
            f"SASL_PLAINTEXT://{address}:{PORT}",
            "controller.listener.names": "CONTROLLER",
            "listener.security.protocol.map": "PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,"
            "SASL_PLAINTEXT:SASL_PLAINTEXT",
            "log.dirs": directory / "data",
            "log.cleaner.dedupe.buffer.size": 2 * 2**20,
            "sasl.enabled.mechanisms": "OAUTHBEARER,GSSAPI" if self.has_kerberos else "OAUTHBEARER",
            "listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config": f"{OAUTH} required "
            'unsecuredLoginStringClaim_sub="broker";',
            "sasl.kerberos.service.name": "kafka",
            "listener.name.sasl_plaintext.gssapi.sasl.jaas.config": f"{KERBEROS} required "
            f'useKeyTab=true storeKey=true keyTab="{directory}/all.keytab" '
            f'principal="kafka/{address}@{REALM}";',
        }
        config = directory / "server.properties"
        config.write_text("".join(f"{name}={value}\n" for name, value in settings.items()))
        jars = fetch_jars(NEWEST)
        storage = java_command(jars, directory, "64m", "WARN", "kafka.tools.StorageTool")
        subprocess.run([*storage, "format", "-t", CLUSTER_ID, "-c", str(config)], check=True)
        option = f"-Djava.security.krb5.conf={directory}/krb5.conf"
        command = java_command(jars, directory, "200m", "INFO", "kafka.Kafka", option)
        daemon = Daemon("kafka", [*command, str(config)], directory)
        daemon.start()
        stack.callback(daemon.kill)
        wait_for(
            "Kafka runs",
            lambda: "Kafka Server started" in daemon.log.read_text(),
            timeout=90,
            log=daemon.log,
        )

    def _start_kdc(self, stack: ExitStack) -> None:
        (self.directory / "krb5.conf").write_text(
            f"[libdefaults]\ndefault_realm = {REALM}\nrdns = false\n"
            "dns_canonicalize_hostname = false\ndns_lookup_kdc = false\n"
            f"[realms]\n{REALM} = {{\n kdc = {self.host}:{KDC_PORT}\n}}\n"
        )
        (self.directory / "kdc.conf").write_text(
            f"[kdcdefaults]\nkdc_listen = {self.host}:{KDC_PORT}\n"
            f"kdc_tcp_listen = {self.host}:{KDC_PORT}\n"
            f"[realms]\n{REALM} = {{\n database_name = {self.directory}/principals\n"
            f" key_stash_file = {self.directory}/stash\n}}\n"
        )
        self.run("kdb5_util", "create", "-s", "-P", "master")
        for name in (f"kafka/{self.host}", "alice"):
            self.run("kadmin.local", "-q", f"addprinc -randkey {name}@{REALM}")
            self.run("kadmin.local", "-q", f"ktadd -k {self.directory}/all.keytab {name}@{REALM}")
        command = ["env", *(f"{name}={value}" for name, value in self.env.items()), "krb5kdc", "-n"]
        daemon = Daemon("kdc", command, self.directory)
        daemon.start()
        stack.callback(daemon.kill)
        wait_for("the KDC listens", lambda: self._listens(KDC_PORT), timeout=10, log=daemon.log)

    def _listens(self, port: int) -> bool:
        with socket.socket() as probe:
            return probe.connect_ex((self.host, port)) == 0

    def run(self, *command: str) -> None:
        subprocess.run(command, check=True, env=self.env, capture_output=True)

    def cluster_id(self, *lines: str) -> str:
        """Connect with these client properties, and return the cluster id."""
        path = self.directory / "client.properties"
        path.write_text("\n".join(["security.protocol=SASL_PLAINTEXT", *lines]))
        client = KafkaClient(read_client_properties(str(path)), Clock())
        return client.cluster(self.address, 20).cluster_id


@pytest.fixture(scope="module")
def kafka(tmp_path_factory: pytest.TempPathFactory) -> Iterator[SaslBroker]:
    with ExitStack() as stack:
        subnet = claim_subnet()
        stack.callback(subnet.release)
        yield SaslBroker(tmp_path_factory.mktemp("logins"), subnet.address(1), stack)


def unsigned_jwt(lifetime_s: float) -> str:
    """Return an unsigned JWT, which Kafka's default unsecured validator accepts."""
    now = time.time()
    claims = {"sub": "alice", "iat": now, "exp": now + lifetime_s}
    parts = (json.dumps(part).encode() for part in ({"alg": "none"}, claims))
    return ".".join(base64.urlsafe_b64encode(part).decode().rstrip("=") for part in parts) + "."


def test_oauth_token_authenticates(kafka: SaslBroker) -> None:
    token_requests = []

    def issue_token(connection: socket.socket) -> None:
        request = read_http_request(connection)
        token_requests.append(request)
        has_valid_secret = base64.b64encode(b"id:secret") in request
        # A wrong secret gets an expired token, which the broker rejects.
        access_token = unsigned_jwt(lifetime_s=60 if has_valid_secret else -60)
        body = json.dumps({"access_token": access_token, "expires_in": 60})
        headers = f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\nConnection: close\r\n\r\n"
        connection.sendall(f"{headers}{body}".encode())
        connection.close()

    with listening(issue_token) as port:
        lines = (
            "sasl.mechanism=OAUTHBEARER",
            f"sasl.oauthbearer.token.endpoint.url=http://127.0.0.1:{port}/token",
        )
        jaas = f'sasl.jaas.config={OAUTH} required clientId="id" clientSecret="%s" scope="kafka";'
        assert kafka.cluster_id(*lines, jaas % "secret") == CLUSTER_ID
        assert b"grant_type=client_credentials&scope=kafka" in token_requests[0]
        assert len(token_requests) == 1
        with pytest.raises(RegistryDenied, match="failed for id .OAUTHBEARER.:") as raised:
            kafka.cluster_id(*lines, jaas % "wrong")
        assert f"The token from http://127.0.0.1:{port}/token may have expired" in str(raised.value)
        assert "the user and the password" not in str(raised.value)

    # The token endpoint is now closed.
    with pytest.raises(
        KafkaUnavailable, match="failed to get an OAuth token from http://127.0.0.1"
    ):
        kafka.cluster_id(*lines, jaas % "secret")


def test_kerberos_keytab_and_ticket_authenticate(
    kafka: SaslBroker, monkeypatch: pytest.MonkeyPatch
) -> None:
    pytest.importorskip("gssapi")
    if not kafka.has_kerberos:
        pytest.skip("no krb5kdc on this machine")
    for name in ("KRB5_CONFIG", "KRB5CCNAME"):
        monkeypatch.setitem(os.environ, name, kafka.env[name])
    lines = ("sasl.mechanism=GSSAPI", "sasl.kerberos.service.name=kafka")

    # There is neither a keytab nor a ticket yet.
    with pytest.raises(
        KafkaUnavailable, match=f"Kerberos authentication to kafka@{kafka.host} failed: .*"
    ):
        kafka.cluster_id(*lines)

    # A keytab is enough.
    jaas = (
        f"sasl.jaas.config={KERBEROS} required useKeyTab=true "
        f'keyTab="{kafka.directory}/all.keytab" principal="alice@{REALM}";'
    )
    assert kafka.cluster_id(*lines, jaas) == CLUSTER_ID

    # A ticket in the default cache is enough.
    kafka.run("kinit", "-k", "-t", f"{kafka.directory}/all.keytab", f"alice@{REALM}")
    assert kafka.cluster_id(*lines) == CLUSTER_ID

    # A ticket in another cache works if the JAAS entry names that cache.
    cache = Path(kafka.env["KRB5CCNAME"]).rename(kafka.directory / "other-tickets")
    jaas = f'sasl.jaas.config={KERBEROS} required useTicketCache=true ticketCache="{cache}";'
    assert kafka.cluster_id(*lines, jaas) == CLUSTER_ID
