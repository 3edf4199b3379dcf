"""What a restart changes, on real brokers: in the plan, as a refusal, and afterwards."""

import json
import re
import time

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition
from kafka.admin import ConfigResource, ConfigResourceType

from .base import TOPIC
from .slot import on_labs

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
RETENTION = "log.retention.hours=720\n"
AT_ONCE = "log.retention.check.interval.ms=1000\nlog.initial.task.delay.ms=1000\n"
TEN_DAYS_MS = 10 * 86_400_000
RECORDS = 300


def properties(host):
    return host.folder / "server.properties"


@pytest.fixture
def edit(kraft_lab):
    """Return a function that replaces a text in the file of every broker, or appends one."""
    originals = {host: properties(host).read_text() for host in kraft_lab.hosts}
    for host in kraft_lab.hosts:
        host.service.reads_configuration = True

    def replace(old, new):
        for host in kraft_lab.hosts:
            text = properties(host).read_text()
            new_text = new.format(host=host.address)
            properties(host).write_text(text.replace(old, new_text) if old else text + new_text)

    yield replace
    for host, text in originals.items():
        properties(host).write_text(text)


def assert_nothing_differs(lab, *options):
    for host in lab.nodes:
        host.service.reads_configuration = True
    finished = lab.run(*ARGUMENTS, "--dry-run", *options)
    assert finished.status == 0, finished.said
    (line,) = [line for line in finished.said.splitlines() if "[setting-changes]" in line]
    assert "no setting of brokers 1-3 differs" in line


@on_labs(
    "kraft_lab",
    {"version": "3.3", "combined": True},
    *({"version": version, "controllers": 1} for version in ("3.9", "4.1", "4.4")),
)
def test_unchanged_kraft_cluster_shows_no_difference(kraft_lab):
    assert_nothing_differs(kraft_lab)


@on_labs("lab", {"version": "2.8"}, {})
def test_unchanged_zookeeper_cluster_shows_no_difference(lab):
    assert_nothing_differs(lab)


def oldest_offsets(lab):
    consumer = KafkaConsumer(bootstrap_servers=lab.broker_list)
    try:
        return set(
            consumer.beginning_offsets([TopicPartition(TOPIC, n) for n in range(3)]).values()
        )
    finally:
        consumer.close()


@on_labs("kraft_lab", {"version": "4.1", "controllers": 1})
class TestEdits:
    def test_plan_names_every_edit(self, kraft_lab, edit, tmp_path):
        with kraft_lab.admin() as admin:
            dynamic = {"message.max.bytes": "2000000"}
            resources = [
                ConfigResource(ConfigResourceType.BROKER, str(n), dynamic) for n in (1, 2, 3)
            ]
            admin.alter_configs(resources)
        edit("min.insync.replicas=2", "min.insync.replicas=1")
        edit("num.network.threads=2", "num.network.threads=6")
        edit("\nnum.partitions=3", "\nnum.partitions=9\nnum.partitions=3")
        edit("", "message.max.bytes=5000000\nnum.io.thread=8\n")
        edit("", "advertised.listeners=PLAINTEXT://{host}:9099\n")
        report = tmp_path / "report.json"
        finished = kraft_lab.run(*ARGUMENTS, "--dry-run", "--report", str(report))
        assert finished.status == 0, finished.said
        changes = json.loads(report.read_text())["brokers"][0]["changes"]
        assert {change["name"]: change["status"] for change in changes} == {
            "advertised.listeners": "planned",
            "num.network.threads": "planned",
            "message.max.bytes": "no effect",
            "min.insync.replicas": "no effect",
            "num.io.thread": "no effect",
            "num.partitions": "no effect",
        }
        assert len(re.findall(r"on brokers 1-3: .*\[setting-changes\]", finished.said)) == 6

    def test_lost_retention_line_deletes_no_record(self, kraft_lab, edit, slot):
        slot.forget()  # its brokers keep running with other settings
        edit("", RETENTION + AT_ONCE)
        finished = kraft_lab.run(*ARGUMENTS, timeout=400)
        assert finished.said.count("changed settings took effect") == 3, finished.said
        producer = KafkaProducer(bootstrap_servers=kraft_lab.broker_list, acks="all")
        for number in range(RECORDS):
            old_ms = round(time.time() * 1000) - TEN_DAYS_MS
            producer.send(TOPIC, b"record", partition=number % 3, timestamp_ms=old_ms)
        producer.flush()
        producer.close()
        pids = kraft_lab.pids()

        edit(RETENTION, "")
        finished = kraft_lab.run(*ARGUMENTS)
        assert finished.status == 3 and "[restart-loses-data]" in finished.said, finished.said
        assert f"topic {TOPIC}." in finished.said and kraft_lab.pids() == pids

        edit("", RETENTION)
        upgrade = f"sed -i s/hours=720/hours=168/ {properties(kraft_lab.hosts[0])}"
        options = ("--while-stopped", upgrade, "--elect-preferred-leaders")
        finished = kraft_lab.run(*ARGUMENTS, *options)
        assert (finished.status, finished.code) == (4, "restart-loses-data"), finished.said
        (command,) = finished.commands
        assert "service kafka stop" in command and "partitions again" not in finished.said
        assert oldest_offsets(kraft_lab) == {0}
