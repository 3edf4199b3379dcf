"""Checks of TLS stores that only the broker's user can read, by an SSH user who has sudo."""

import json
import shlex
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.clusters.systemd_runs import SOON, changed, launch
from tests.support.samples.certificates import CertificateAuthority, as_pkcs12

from ..lab.command import CompletedRun
from .fleet import Fleet, Node
from .network import address_of
from .rootfs import OPERATOR, SERVICE_USER
from .units import LIBS

PASSWORD = "correct horse"
DIRECTORY = "/etc/kafka/tls"
CLIENTS_PORT = 9094
SETTINGS = """
listeners=PLAINTEXT://{address}:9092,CONTROLLER://{address}:9093,CLIENTS://{address}:{port}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,CLIENTS:SSL
listener.name.clients.ssl.keystore.location={directory}/server.jks
listener.name.clients.ssl.keystore.password={password}
ssl.truststore.location={directory}/trust.jks
ssl.truststore.password={password}
"""
KEYTOOL = "keytool -J-XX:TieredStopAtLevel=1 -noprompt"


@dataclass(frozen=True)
class TlsFleet:
    fleet: Fleet
    authority: CertificateAuthority

    def install(self, node: Node, days: int, password: str = PASSWORD) -> None:
        """Give a node a new key store, in the JKS format."""
        pem = self.authority.issue(f"broker-{node.id}", address_of(node.id), days=days)
        (node.system.root / DIRECTORY.lstrip("/") / "new.p12").write_bytes(as_pkcs12(pem, password))
        node.system.run(
            f"cd {DIRECTORY} && rm -f server.jks && {KEYTOOL} -importkeystore -srckeystore new.p12 "
            f"-srcstorepass '{password}' -destkeystore server.jks -deststoretype JKS "
            f"-deststorepass '{password}' && chown -R {SERVICE_USER} . && chmod -R go= ."
        )

    @property
    def invocations(self) -> list[str]:
        return [node.invocation for node in self.fleet.brokers]

    def restart_by_hand(self, *nodes: Node) -> None:
        for node in nodes:
            node.system.run(f"systemctl kill -s KILL {node.unit}; systemctl stop {node.unit}")
        for node in nodes:
            node.system.run(f"systemctl start {node.unit}")
        self.fleet.wait_healthy()

    def served_expiry(self, node: Node) -> str:
        connect = f"openssl s_client -connect {address_of(node.id)}:{CLIENTS_PORT}"
        return node.system.run(f"{connect} | openssl x509 -noout -enddate")


@pytest.fixture(scope="module")
def tls(systems: Fleet, tmp_path_factory: pytest.TempPathFactory) -> Iterator[TlsFleet]:
    systems.combined()
    tls = TlsFleet(systems, CertificateAuthority(tmp_path_factory.mktemp("tls"), days=900))
    with ExitStack() as stack:
        for node in systems.brokers:
            system = node.system
            system.write(f"{DIRECTORY.lstrip('/')}/ca.pem", tls.authority.file.read_text())
            system.run(
                f"cd {DIRECTORY} && {KEYTOOL} -importcert -file ca.pem -keystore trust.jks "
                f"-storetype JKS -storepass '{PASSWORD}'"
            )
            tls.install(node, days=100)
            settings = SETTINGS.format(
                address=address_of(node.id),
                port=CLIENTS_PORT,
                directory=DIRECTORY,
                password=PASSWORD,
            )
            properties = system.root / node.properties.lstrip("/")
            stack.enter_context(changed(properties, lambda text, more=settings: text + more))
            sudoers = f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"
            stack.enter_context(
                changed(system.root / "etc/sudoers.d/ops", lambda _text, new=sudoers: new)
            )
        tls.restart_by_hand(*systems.brokers)
        yield tls
    tls.restart_by_hand(*systems.brokers)
    for node in systems.brokers:
        node.system.run(f"rm -r {DIRECTORY}")


@pytest.fixture
def node(tls: TlsFleet) -> Iterator[Node]:
    """The node whose key store a test replaces."""
    node = tls.fleet.nodes[2]
    node.system.run(f"cp -p {DIRECTORY}/server.jks {DIRECTORY}/good.jks")
    yield node
    node.system.run(f"mv {DIRECTORY}/good.jks {DIRECTORY}/server.jks")


def lines_with(finished: CompletedRun, code: str) -> list[str]:
    return [line for line in finished.output.splitlines() if f"[{code}]" in line]


@pytest.mark.parametrize(
    ("days", "password", "code"),
    [(100, "another password", "configuration-broken"), (-1, PASSWORD, "certificate-not-valid")],
    ids=["another password", "expired"],
)
def test_a_bad_key_store_stops_no_broker(
    tls: TlsFleet, node: Node, days: int, password: str, code: str
) -> None:
    invocations = tls.invocations
    tls.install(node, days, password)
    finished = tls.fleet.roll("-vv")
    assert finished.exit_code == 3, finished.output
    (problem,) = lines_with(finished, code)
    assert f"{DIRECTORY}/server.jks" in problem
    assert PASSWORD not in finished.output
    assert tls.invocations == invocations


@pytest.mark.parametrize("options", [(), ("--while-stopped", "true")], ids=["plain", "command"])
def test_a_good_rotation_finishes(tls: TlsFleet, options: tuple[str, ...]) -> None:
    before = {node.id: tls.served_expiry(node) for node in tls.fleet.brokers}
    for node in tls.fleet.brokers:
        tls.install(node, days=400)
    finished = tls.fleet.roll("-vv", *options)
    assert finished.exit_code == 0, finished.output
    assert "[certificate-" not in finished.output
    assert "[configuration-" not in finished.output
    assert "earliest certificate expiry" in finished.output
    assert PASSWORD not in finished.output
    assert all(tls.served_expiry(node) != before[node.id] for node in tls.fleet.brokers)


def test_a_store_that_a_dynamic_setting_overrides_is_unchecked(tls: TlsFleet, node: Node) -> None:
    configs = (
        f"java -Xmx64m -XX:TieredStopAtLevel=1 -cp '{LIBS}/*' kafka.admin.ConfigCommand --alter "
        f"--bootstrap-server {address_of(node.id)}:9092 --broker {node.id}"
    )
    name = "listener.name.clients.ssl.keystore.location"
    node.system.run(f"{configs} --add-config {name}={DIRECTORY}/good.jks")
    try:
        tls.install(node, days=-1)
        finished = tls.fleet.roll("--dry-run")
    finally:
        node.system.run(f"cp -p {DIRECTORY}/good.jks {DIRECTORY}/server.jks")
        node.system.run(f"{configs} --delete-config {name}")
    assert finished.exit_code == 0, finished.output
    assert len(lines_with(finished, "configuration-unchecked")) == 1


def test_a_store_that_changes_during_the_roll_stops_no_broker(tls: TlsFleet, node: Node) -> None:
    tls.install(node, days=-1)
    node.system.run(f"cd {DIRECTORY} && mv server.jks expired.jks && cp -p good.jks server.jks")
    invocation = node.invocation
    running = launch(
        tls.fleet, "--broker-ids", "2", "--unhealthy-time-limit", "20", "--check-count", "8"
    )
    running.wait_for("earliest certificate expiry", SOON)
    node.system.run(f"cd {DIRECTORY} && mv expired.jks server.jks")
    finished = running.finish(SOON)
    assert finished.exit_code != 0
    assert lines_with(finished, "certificate-not-valid"), finished.output
    assert node.invocation == invocation


def test_a_command_that_installs_an_expired_certificate_stops_the_roll_at_the_first_broker(
    tls: TlsFleet, tmp_path: Path
) -> None:
    report = tmp_path / "report.json"
    deploy = f"cd {DIRECTORY} && mv expired.jks server.jks"
    brokers = tls.fleet.brokers
    for node in brokers:
        node.system.run(f"cd {DIRECTORY} && cp -p server.jks good.jks")
        tls.install(node, days=-1)
        node.system.run(f"cd {DIRECTORY} && mv server.jks expired.jks && cp -p good.jks server.jks")
    before = {node.id: node.invocation for node in brokers}
    try:
        finished = tls.fleet.roll("--while-stopped", deploy, "--report", str(report))
    finally:
        restarted = [node for node in brokers if node.invocation != before[node.id]]
        for node in brokers:
            node.system.run(f"cd {DIRECTORY} && mv good.jks server.jks")
        tls.restart_by_hand(*restarted)
    assert finished.exit_code == 4, finished.output
    assert len(lines_with(finished, "certificate-not-valid")) == 1
    assert len(restarted) == 1
    resume = shlex.split(json.loads(report.read_text())["resume"])
    assert sorted(resume[resume.index("--broker-ids") + 1].split(",")) == ["1", "2", "3"]


def test_a_start_is_not_retried_if_the_store_does_not_open(tls: TlsFleet, node: Node) -> None:
    tls.install(node, days=100, password="another password")
    try:
        finished = tls.fleet.roll("--broker-ids", "2", "--no-configuration-check")
    finally:
        node.system.run(f"cp -p {DIRECTORY}/good.jks {DIRECTORY}/server.jks")
        tls.restart_by_hand(node)
    assert finished.exit_code == 5, finished.output
    assert f"{DIRECTORY}/server.jks" in lines_with(finished, "broker-cannot-start")[-1]


def test_an_expired_certificate_that_is_already_served_is_a_warning(
    tls: TlsFleet, node: Node, tmp_path: Path
) -> None:
    tls.install(node, days=-1)
    tls.restart_by_hand(node)
    finished = tls.fleet.roll("--dry-run")
    assert finished.exit_code == 0, finished.output
    assert len(lines_with(finished, "certificate-not-valid")) == 1

    client = tmp_path / "client.properties"
    client.write_text(
        f"security.protocol=SSL\nssl.truststore.type=PEM\n"
        f"ssl.truststore.location={tls.authority.file}\n"
    )
    options = ("--bootstrap-server", f"{address_of(1)}:{CLIENTS_PORT}", "--dry-run")
    finished = tls.fleet.launch(*options, "--command-config", str(client)).finish(60)
    (problem,) = lines_with(finished, "not-serving")
    assert "expired" in problem
    assert "advertised.listeners" not in problem
