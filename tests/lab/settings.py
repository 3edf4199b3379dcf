"""The server.properties settings of lab nodes, for ZooKeeper mode and KRaft mode."""

from collections.abc import Sequence

from tests.support.samples.certificates import CertificateAuthority

from .broker import KAFKA_PORT, Broker

CONTROLLER_PORT = 9093
SECURE_PORT = 9094
CONTROLLER_LISTENER = "CONTROLLER"
SCRAM = "SCRAM-SHA-512"

Settings = dict[str, object]


def zookeeper_settings(broker: Broker, zookeeper: str, replication_factor: int) -> Settings:
    return {
        "broker.id": broker.id,
        "listeners": f"PLAINTEXT://{broker.endpoint(KAFKA_PORT)}",
        "zookeeper.connect": zookeeper,
        "zookeeper.session.timeout.ms": 6000,
        "zookeeper.connection.timeout.ms": 60000,
        **_common(broker, replication_factor),
    }


def migrating_settings(voters: Sequence[Broker]) -> Settings:
    """Return the overrides that ZooKeeper brokers and KRaft controllers need during a migration."""
    return {
        "zookeeper.metadata.migration.enable": "true",
        "controller.quorum.voters": _quorum_voters(voters),
        "controller.listener.names": CONTROLLER_LISTENER,
        "listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,{CONTROLLER_LISTENER}:PLAINTEXT",
    }


def kraft_settings(
    node: Broker, roles: Sequence[str], voters: Sequence[Broker], replication_factor: int
) -> Settings:
    """Return the settings of a KRaft node. ``roles`` has "broker", "controller", or both.

    The quorum and broker session timeouts keep Kafka's defaults. They are already short, and
    measurements in the lab should apply to real clusters.
    """
    return {
        "process.roles": ",".join(roles),
        "node.id": node.id,
        "controller.quorum.voters": _quorum_voters(voters),
        "listeners": ",".join(_listeners(node, roles)),
        "inter.broker.listener.name": "PLAINTEXT",
        "controller.listener.names": CONTROLLER_LISTENER,
        "listener.security.protocol.map": f"PLAINTEXT:PLAINTEXT,{CONTROLLER_LISTENER}:PLAINTEXT",
        **_common(node, replication_factor),
    }


def secure_settings(
    authority: CertificateAuthority, node: Broker, roles: Sequence[str]
) -> Settings:
    """Return overrides for `kraft_settings` that add a SASL_SSL listener and an authorizer.

    Clients of the plaintext listeners are super users. All other clients need ACLs.
    """
    authorizer_settings: Settings = {
        "authorizer.class.name": "org.apache.kafka.metadata.authorizer.StandardAuthorizer",
        "super.users": "User:ANONYMOUS",
    }
    if "broker" not in roles:
        return authorizer_settings
    scram = "org.apache.kafka.common.security.scram.ScramLoginModule required;"
    listeners = [*_listeners(node, roles), f"SASL_SSL://{node.endpoint(SECURE_PORT)}"]
    return {
        **authorizer_settings,
        "listeners": ",".join(listeners),
        "listener.security.protocol.map": (
            f"PLAINTEXT:PLAINTEXT,{CONTROLLER_LISTENER}:PLAINTEXT,SASL_SSL:SASL_SSL"
        ),
        "sasl.enabled.mechanisms": SCRAM,
        f"listener.name.sasl_ssl.{SCRAM.lower()}.sasl.jaas.config": scram,
        "ssl.keystore.type": "PEM",
        "ssl.keystore.location": authority.issue(f"broker-{node.id}", node.address),
        "ssl.truststore.type": "PEM",
        "ssl.truststore.location": authority.file,
    }


def rack_of(broker: Broker, racks: int) -> Settings:
    return {"broker.rack": f"rack{(broker.id - 1) % racks + 1}"} if racks else {}


def _quorum_voters(voters: Sequence[Broker]) -> str:
    return ",".join(f"{voter.id}@{voter.endpoint(CONTROLLER_PORT)}" for voter in voters)


def _listeners(node: Broker, roles: Sequence[str]) -> list[str]:
    listeners = []
    if "broker" in roles:
        listeners.append(f"PLAINTEXT://{node.endpoint(KAFKA_PORT)}")
    if "controller" in roles:
        listeners.append(f"{CONTROLLER_LISTENER}://{node.endpoint(CONTROLLER_PORT)}")
    return listeners


def _common(node: Broker, replication_factor: int) -> Settings:
    replication_factor = min(3, replication_factor)
    return {
        "log.dirs": node.directory / "data",
        "num.partitions": 3,
        "default.replication.factor": replication_factor,
        "min.insync.replicas": max(1, replication_factor - 1),
        "offsets.topic.replication.factor": replication_factor,
        "offsets.topic.num.partitions": 3,
        "transaction.state.log.replication.factor": replication_factor,
        "transaction.state.log.min.isr": max(1, replication_factor - 1),
        "transaction.state.log.num.partitions": 3,
        "group.initial.rebalance.delay.ms": 0,
        "log.cleaner.dedupe.buffer.size": 4 * 1024 * 1024,
        "num.network.threads": 2,
        "num.io.threads": 4,
    }
