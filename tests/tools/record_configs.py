"""Record what real brokers respond to DescribeConfigs, for `tests/support/samples`.

A Kafka 4.1 broker has log.retention.hours=720 in its file. Its settings are recorded before and
after a dynamic log.retention.ms is set. A Kafka 3.9 broker is recorded before and after a restart
that discards its dynamic settings.
"""

import json
import shutil
import time

from kafka.admin import ConfigResource, ConfigResourceType
from kafka.protocol.admin import DescribeConfigsRequest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.registry.kafka.configs import BROKER_RESOURCE, TOPIC_RESOURCE, Resource
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.lab.broker import KAFKA_PORT
from tests.lab.kraft import KraftLab
from tests.support.clusters.lab_edits import edit, set_dynamic
from tests.support.samples.recorded_configs import DISCARDS_FILE, FILE

TOPICS = {
    "plain": {},
    "own-retention": {"retention.ms": "86400000"},
    "compacted": {"cleanup.policy": "compact"},
    "compacted-and-deleted": {"cleanup.policy": "compact,delete"},
}
# Kafka reports several of these values in another spelling.
DYNAMIC_SETTINGS = {
    "compression.type": "zstd",
    "leader.replication.throttled.rate": "1000000",
    "log.cleaner.io.max.bytes.per.second": "9223372036854775807",
    "log.cleaner.min.cleanable.ratio": "0.40",
    "log.cleanup.policy": "delete, compact",
    "log.retention.bytes": "+0100000000000",
    "log.retention.ms": "2592000000",
    "min.insync.replicas": "2",
    "num.replica.fetchers": "2",
    "unclean.leader.election.enable": "FALSE",
}
PASSWORD = "listener.name.plaintext.ssl.key.password"
KEY_STORE = "listener.name.sasl_ssl.ssl.keystore.location"  # the file has this line too


def describe(lab, resource_type, name, keys=None):
    resource = Resource(resource_type=resource_type, resource_name=name, configuration_keys=keys)
    request = DescribeConfigsRequest(resources=[resource], include_synonyms=True)
    address = (lab.hosts[0].address, KAFKA_PORT)
    return KafkaClient(KafkaAccess(), Clock()).ask(address, request, 10).results[0].configs


def broker_settings(lab):
    """Return the synonyms of each setting, without the directory and addresses of this lab."""
    settings = {
        config.name: [[synonym.name, synonym.value, synonym.source] for synonym in config.synonyms]
        for config in describe(lab, BROKER_RESOURCE, "1")
        if config.synonyms
    }
    text = json.dumps(settings).replace(str(lab.hosts[0].directory), "/var/lib/kafka")
    text = text.replace(str(lab.directory), "/etc/kafka").replace(lab.hosts[0].address, "127.0.0.1")
    return json.loads(text)


def record(lab):
    host = lab.hosts[0]
    with (host.directory / "server.properties").open("a") as file:
        file.write("log.retention.hours=720\n")
    host.restart()
    lab.wait_healthy()
    static_settings = broker_settings(lab)
    with lab.admin() as admin:
        topics = {name: {"configs": configs} for name, configs in TOPICS.items()}
        admin.create_topics(topics, wait_for_metadata=True)
        dynamic_config = {"log.retention.ms": "86400000"}
        admin.alter_configs([ConfigResource(ConfigResourceType.BROKER, "1", dynamic_config)])
    time.sleep(2)  # let the broker apply the dynamic setting
    overridden_settings = broker_settings(lab)
    keys = ["retention.ms", "cleanup.policy"]
    return {
        "broker": static_settings,
        "with dynamic retention": {
            name: synonyms
            for name, synonyms in overridden_settings.items()
            if synonyms != static_settings.get(name)
        },
        "topics": {
            name: {
                config.name: [config.value, config.config_source]
                for config in describe(lab, TOPIC_RESOURCE, name, keys)
            }
            for name in TOPICS
        },
    }


def dynamic_settings(lab):
    """Return the value in effect and the synonyms of each setting that a test needs."""
    names = {*DYNAMIC_SETTINGS, PASSWORD, KEY_STORE, "log.retention.hours", "process.roles"}
    settings = {
        config.name: [
            config.value,
            [[item.name, item.value, item.source] for item in config.synonyms],
        ]
        for config in describe(lab, BROKER_RESOURCE, "1")
        if config.name in names
    }
    text = json.dumps(settings).replace(str(lab.hosts[0].directory), "/etc/kafka")
    return json.loads(text.replace(str(lab.directory), "/etc/kafka"))


def record_discards(lab):
    host = lab.hosts[0]
    store = lab.authority.issue("broker-1", host.address)
    edit([host], "", f"{KEY_STORE}={shutil.copy(store, host.directory / 'old.pem')}\n")
    host.restart()
    lab.wait_healthy()
    set_dynamic(lab, {KEY_STORE: shutil.copy(store, host.directory / "new.pem")}, broker_id=1)
    set_dynamic(lab, DYNAMIC_SETTINGS)
    set_dynamic(lab, {PASSWORD: "1234"}, broker_id=1)
    set_dynamic(lab, {"num.replica.fetchers": "4"})
    applied = dynamic_settings(lab)
    host.restart()
    lab.wait_healthy()
    return {"applied": applied, "discarded": dynamic_settings(lab)}


def write(file, recording):
    """Write one setting per line."""
    sections = []
    for title, entries in recording.items():
        lines = [f"  {json.dumps(name)}: {json.dumps(entries[name])}" for name in sorted(entries)]
        sections.append(json.dumps(title) + ": {\n" + ",\n".join(lines) + "\n}")
    file.write_text("{" + ",\n".join(sections) + "}\n")


if __name__ == "__main__":
    with KraftLab(brokers=1, combined=True, version="4.1") as single_broker_lab:
        write(FILE, record(single_broker_lab))
    with KraftLab(brokers=1, combined=True, version="3.9") as single_broker_lab:
        write(DISCARDS_FILE, record_discards(single_broker_lab))
