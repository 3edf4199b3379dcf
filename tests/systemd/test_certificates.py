"""Checks of TLS stores that only the broker's user can read, by an SSH user who has sudo."""

import json
import shlex
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest

from tests.support.clusters.systemd_runs import STEP_TIMEOUT, launch, temporarily_edited
from tests.support.samples.certificates import CertificateAuthority, as_pkcs12

from ..lab.command import CompletedRun, ExitCode
from .fleet import Fleet, Node
from .network import address_of
from .rootfs import OPERATOR, SERVICE_USER
from .units import LIBS

PASSWORD = "correct horse"
JAVA_UNIT_NOTE = "did not check the JVM options of 1 node"  # the unit of broker 1 runs Java itself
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

    def install_key_store(self, node: Node, days: int, password: str = PASSWORD) -> None:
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
    systems.ensure_combined()
    tls = TlsFleet(systems, CertificateAuthority(tmp_path_factory.mktemp("tls"), days=900))
    with ExitStack() as stack:
        for node in systems.brokers:
            system = node.system
            system.write(f"{DIRECTORY.lstrip('/')}/ca.pem", tls.authority.file.read_text())
            system.run(
                f"cd {DIRECTORY} && {KEYTOOL} -importcert -file ca.pem -keystore trust.jks "
                f"-storetype JKS -storepass '{PASSWORD}'"
            )
            tls.install_key_store(node, days=100)
            settings = SETTINGS.format(
                address=address_of(node.id),
                port=CLIENTS_PORT,
                directory=DIRECTORY,
                password=PASSWORD,
            )
            properties = system.root / node.properties.lstrip("/")
            stack.enter_context(
                temporarily_edited(properties, lambda text, settings=settings: text + settings)
            )
            sudoers = f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"
            stack.enter_context(
                temporarily_edited(
                    system.root / "etc/sudoers.d/ops", lambda _text, new=sudoers: new
                )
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


def lines_with(result: CompletedRun, code: str) -> list[str]:
    return [line for line in result.output.splitlines() if f"[{code}]" in line]


@pytest.mark.parametrize(
    ("days", "password", "code"),
    [(100, "another password", "configuration-broken"), (-1, PASSWORD, "certificate-not-valid")],
    ids=["another password", "expired"],
)
def test_bad_key_store_stops_no_broker(
    tls: TlsFleet, node: Node, days: int, password: str, code: str
) -> None:
    invocations = tls.invocations
    tls.install_key_store(node, days, password)

    result = tls.fleet.roll("-vv")

    assert result.exit_code == ExitCode.REFUSED, result.output
    (problem,) = lines_with(result, code)
    assert f"{DIRECTORY}/server.jks" in problem
    assert PASSWORD not in result.output
    # systemd gives a unit a new invocation id at each start, so no broker was restarted.
    assert tls.invocations == invocations


@pytest.mark.parametrize("options", [(), ("--while-stopped", "true")], ids=["plain", "command"])
def test_roll_activates_renewed_certificates(tls: TlsFleet, options: tuple[str, ...]) -> None:
    """Each broker gets a renewed key store on disk, and must serve it after the roll. There is no
    certificate or configuration warning, with or without a no-op --while-stopped command."""
    old_expiries = {node.id: tls.served_expiry(node) for node in tls.fleet.brokers}
    for node in tls.fleet.brokers:
        tls.install_key_store(node, days=400)

    result = tls.fleet.roll("-vv", *options)

    assert result.exit_code == 0, result.output
    assert "[certificate-" not in result.output
    (note,) = [line for line in result.output.splitlines() if "[configuration-" in line]
    assert JAVA_UNIT_NOTE in note
    assert "earliest certificate expiry" in result.output
    assert PASSWORD not in result.output
    assert all(tls.served_expiry(node) != old_expiries[node.id] for node in tls.fleet.brokers)


def test_store_that_a_dynamic_setting_overrides_is_unchecked(tls: TlsFleet, node: Node) -> None:
    """The properties file names a key store with an expired certificate. A dynamic broker setting
    overrides that path with good.jks, a valid store. Kafka does not use the expired store, so the
    tool must allow the roll. It reports "configuration-unchecked" instead."""
    alter_configs = (
        f"java -Xmx64m -XX:TieredStopAtLevel=1 -cp '{LIBS}/*' kafka.admin.ConfigCommand --alter "
        f"--bootstrap-server {address_of(node.id)}:9092 --broker {node.id}"
    )
    name = "listener.name.clients.ssl.keystore.location"
    node.system.run(f"{alter_configs} --add-config {name}={DIRECTORY}/good.jks")

    try:
        tls.install_key_store(node, days=-1)
        result = tls.fleet.roll("--dry-run")
    finally:
        node.system.run(f"cp -p {DIRECTORY}/good.jks {DIRECTORY}/server.jks")
        node.system.run(f"{alter_configs} --delete-config {name}")

    assert result.exit_code == 0, result.output
    launch_note, store_note = lines_with(result, "configuration-unchecked")
    assert JAVA_UNIT_NOTE in launch_note
    assert "a dynamic broker setting overrides" in store_note


def test_broker_is_not_stopped_if_its_key_store_becomes_invalid_after_the_preflight(
    tls: TlsFleet, node: Node
) -> None:
    # Prepare expired.jks, and restore server.jks from good.jks, the fixture's valid copy.
    tls.install_key_store(node, days=-1)
    node.system.run(f"cd {DIRECTORY} && mv server.jks expired.jks && cp -p good.jks server.jks")
    invocation = node.invocation
    # Eight health checks leave time to swap the store between the preflight and the stop.
    run = launch(
        tls.fleet, "--broker-ids", "2", "--unhealthy-time-limit", "20", "--check-count", "8"
    )
    # This line shows that the preflight has read the valid store. Now swap in the expired one.
    run.wait_for("earliest certificate expiry", STEP_TIMEOUT)
    node.system.run(f"cd {DIRECTORY} && mv expired.jks server.jks")

    result = run.finish(STEP_TIMEOUT)

    assert result.exit_code != 0
    assert lines_with(result, "certificate-not-valid"), result.output
    assert node.invocation == invocation


def test_hook_that_installs_an_expired_certificate_aborts_the_roll_after_one_broker(
    tls: TlsFleet, tmp_path: Path
) -> None:
    """The key stores are valid during the preflight, but --while-stopped installs an expired one.
    The run must abort after the first broker, so that the others keep their valid certificates."""
    report = tmp_path / "report.json"
    deploy = f"cd {DIRECTORY} && mv expired.jks server.jks"
    brokers = tls.fleet.brokers
    # Prepare expired.jks on each host. server.jks stays valid, and good.jks is its backup.
    for node in brokers:
        node.system.run(f"cd {DIRECTORY} && cp -p server.jks good.jks")
        tls.install_key_store(node, days=-1)
        node.system.run(f"cd {DIRECTORY} && mv server.jks expired.jks && cp -p good.jks server.jks")
    old_invocations = {node.id: node.invocation for node in brokers}

    try:
        result = tls.fleet.roll("--while-stopped", deploy, "--report", str(report))
    finally:
        restarted = [node for node in brokers if node.invocation != old_invocations[node.id]]
        for node in brokers:
            node.system.run(f"cd {DIRECTORY} && mv good.jks server.jks")
        tls.restart_by_hand(*restarted)

    assert result.exit_code == ExitCode.ENDED_EARLY, result.output
    assert len(lines_with(result, "certificate-not-valid")) == 1
    assert len(restarted) == 1
    # The restarted broker serves the expired certificate, so the resume command includes it too.
    resume_arguments = shlex.split(json.loads(report.read_text())["resume"])
    assert sorted(resume_arguments[resume_arguments.index("--broker-ids") + 1].split(",")) == [
        "1",
        "2",
        "3",
    ]


def test_run_gives_up_after_two_starts_if_the_store_does_not_open(
    tls: TlsFleet, node: Node
) -> None:
    """Broker 2's key store has the wrong password, and the configuration check is off, so the start
    fails. A second start fails with the same error, which shows that the error is permanent."""
    tls.install_key_store(node, days=100, password="another password")
    old_invocations = set(node.invocations())

    try:
        result = tls.fleet.roll("--broker-ids", "2", "--no-configuration-check")
        starts = set(node.invocations()) - old_invocations
    finally:
        node.system.run(f"cp -p {DIRECTORY}/good.jks {DIRECTORY}/server.jks")
        tls.restart_by_hand(node)

    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    assert f"{DIRECTORY}/server.jks" in lines_with(result, "broker-cannot-start")[-1]
    assert len(starts) == 2, result.output


def test_expired_certificate_that_is_already_served_is_a_warning(
    tls: TlsFleet, node: Node, tmp_path: Path
) -> None:
    """The broker already serves an expired certificate, so a restart makes nothing worse. The tool
    warns about the certificate, but the dry run passes."""
    tls.install_key_store(node, days=-1)
    tls.restart_by_hand(node)
    result = tls.fleet.roll("--dry-run")
    assert result.exit_code == 0, result.output
    assert len(lines_with(result, "certificate-not-valid")) == 1

    # If the tool itself connects to the TLS listener, it must name the expiry as the cause.
    client = tmp_path / "client.properties"
    client.write_text(
        f"security.protocol=SSL\nssl.truststore.type=PEM\n"
        f"ssl.truststore.location={tls.authority.file}\n"
    )
    options = ("--bootstrap-server", f"{address_of(1)}:{CLIENTS_PORT}", "--dry-run")
    result = tls.fleet.launch(*options, "--command-config", str(client)).finish(timeout=60)
    (problem,) = lines_with(result, "not-serving")
    assert "expired" in problem
    assert "advertised.listeners" not in problem
