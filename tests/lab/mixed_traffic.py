"""Java producers and consumers that use their own listener, and broker settings that lock these
clients out."""

import tempfile
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path

from kafka.admin import ACLOperation, ResourceType  # type: ignore[import-untyped,unused-ignore]

from .base import BaseLab
from .broker import KAFKA_PORT, properties_of
from .daemon import Daemon, wait_for
from .host import Host
from .jars import NEWEST, fetch_jars
from .java import java_command
from .kraft import Acl, KraftLab
from .settings import SECURE_PORT, Settings

# `java` compiles a source file itself. Debian's and Ubuntu's JRE has the module for that.
SOURCE = Path(__file__).with_name("MixedTraffic.java")
PARTITIONS = {"orders": 6, "logs": 6, "payments": 3, "clicks": 6}
USUAL_APPLICATIONS = ("orders", "logs", "payments", "billing", "archive")
USER = "application"
PASSWORD = "application-secret"
PERMISSIONS: list[Acl] = [
    (ResourceType.TOPIC, "*", ACLOperation.ALL),
    (ResourceType.GROUP, "*", ACLOperation.ALL),
    (ResourceType.TRANSACTIONAL_ID, "*", ACLOperation.ALL),
]
START_TIMEOUT = 120.0  # s


def secure_connection(lab: KraftLab) -> str:
    """Create the applications' user, and return their properties for the SASL_SSL listener."""
    lab.add_user(USER, PASSWORD, PERMISSIONS)
    credentials = lab.client_properties(USER, PASSWORD).read_text()
    return f"bootstrap.servers={lab.secure_bootstrap}\n{credentials}"


@contextmanager
def mixed_traffic(
    lab: BaseLab, connection: str, names: Sequence[str] = USUAL_APPLICATIONS
) -> Iterator[Daemon]:
    """Run the Java clients with the properties in ``connection``. ``names`` selects producers by
    their topic, and consumers by their group. The `with` block begins once all are working."""
    _create_topics(lab)
    directory = Path(tempfile.mkdtemp(prefix="traffic-", dir=lab.directory))
    properties = directory / "client.properties"
    properties.write_text(connection)
    command = java_command(fetch_jars(NEWEST), directory, "128m", "ERROR", str(SOURCE))
    applications = Daemon("traffic", [*command, str(properties), *names], directory)

    def are_working() -> bool:
        log = applications.log.read_text()
        return all(f"{name} is working" in log for name in names)

    applications.start()
    try:
        wait_for("every application works", are_working, START_TIMEOUT, applications.log)
        yield applications
    finally:
        applications.kill()


def _create_topics(lab: BaseLab) -> None:
    """Create the topics that are missing, with their leaders spread evenly."""
    ids = [host.id for host in lab.hosts]
    with lab.admin() as admin:
        for topic in PARTITIONS.keys() - admin.list_topics():
            assignments = {
                partition: [ids[(partition + replica) % len(ids)] for replica in range(3)]
                for partition in range(PARTITIONS[topic])
            }
            admin.create_topics({topic: {"assignments": assignments}}, wait_for_metadata=True)


def wrong_advertised_port(host: Host) -> Settings:
    listeners = (
        f"PLAINTEXT://{host.address}:{KAFKA_PORT}",
        f"SASL_SSL://{host.address}:{SECURE_PORT + 1}",
    )
    return {"advertised.listeners": ",".join(listeners)}


def other_sasl_mechanism(_host: Host) -> Settings:
    module = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    return {
        "sasl.enabled.mechanisms": "SCRAM-SHA-256",
        "listener.name.sasl_ssl.scram-sha-256.sasl.jaas.config": module,
    }


@contextmanager
def misconfigured(lab: BaseLab, mistakes: Mapping[Host, Settings]) -> Iterator[None]:
    """Add settings that brokers read at their next start. Afterwards, remove them, and restart the
    brokers that were started with them."""
    originals = {host: (host.directory / "server.properties").read_text() for host in mistakes}
    pids = lab.pids()
    for host, settings in mistakes.items():
        (host.directory / "server.properties").write_text(originals[host] + properties_of(settings))
    try:
        yield
    finally:
        for host, original in originals.items():
            (host.directory / "server.properties").write_text(original)
        for host in mistakes:
            if host.pid != pids[host.id]:
                host.restart()
                lab.wait_healthy()
