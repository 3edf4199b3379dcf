"""The broker settings that Kafka 3.0 or 4.0 has removed, and that operators delete on purpose."""

MIGRATION = "zookeeper.metadata.migration.enable"  # set only during a migration to KRaft
ENSEMBLE = "zookeeper.connect"
ENSEMBLE_TLS = "zookeeper.ssl.client.enable"
PREFIXES = ("zookeeper.", "password.encoder.")
NAMES = (
    "advertised.host.name",
    "advertised.port",
    "broker.id.generation.enable",
    "control.plane.listener.name",
    "controlled.shutdown.max.retries",
    "controlled.shutdown.retry.backoff.ms",
    "host.name",
    "inter.broker.protocol.version",
    "leader.imbalance.per.broker.percentage",
    "log.message.downconversion.enable",
    "log.message.format.version",
    "log.message.timestamp.difference.max.ms",
    "offsets.commit.required.acks",
    "reserved.broker.max.id",
)


def is_obsolete(name: str) -> bool:
    return name in NAMES or name.startswith(PREFIXES)
