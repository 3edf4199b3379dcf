"""No tiered record may be lost when a broker's file loses the line for tiered storage."""

import os
import shutil
from contextlib import closing
from pathlib import Path

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from tests.support.clusters.lab_edits import edit, run
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode
from .daemon import wait_for
from .host_scripts.process import LAUNCH_SCRIPT
from .kraft import KraftLab

LINE = "remote.log.storage.system.enable=true\n"
TIERED = TopicPartition("tiered", 0)
RECORDS = 800  # of 10 kB each
PREFERRED_ELECTION = 0


class TieredLab(KraftLab):
    def __init__(self):
        super().__init__(version="4.1", controllers=1, agents="tiered")

    def _settings_of(self, node, roles):
        settings = super()._settings_of(node, roles) | {"remote.log.storage.system.enable": "true"}
        plugin = "org.apache.kafka.server.log.remote.storage.LocalTieredStorage"
        return settings | {
            "remote.log.storage.manager.class.name": plugin,
            "rsm.config.dir": self.directory / "remote",
            "remote.log.metadata.manager.listener.name": "PLAINTEXT",
            "rlmm.config.remote.log.metadata.topic.num.partitions": 3,
            "remote.log.manager.task.interval.ms": 1000,
            "log.retention.check.interval.ms": 1000,
            "log.initial.task.delay.ms": 1000,
        }


@pytest.fixture
def cluster(boot):
    """Return a lab in which most records of one partition are only in remote storage."""
    lab = boot(TieredLab)
    configs = {
        "remote.storage.enable": "true",
        "segment.bytes": str(2**20),
        "local.retention.bytes": str(2**21),
    }
    with lab.admin() as admin:
        topic = {"assignments": {0: [1, 2, 3]}, "configs": configs}
        admin.create_topics({TIERED.topic: topic}, wait_for_metadata=True)
    with closing(KafkaProducer(bootstrap_servers=lab.broker_list, acks="all")) as producer:
        for _ in range(RECORDS):
            producer.send(TIERED.topic, os.urandom(10_000))
        producer.flush()

    def has_first_segment(host):
        return (host.directory / "data" / "tiered-0" / f"{0:020}.log").exists()

    wait_for("the topic is tiered", lambda: not any(map(has_first_segment, lab.hosts)), 180)
    return lab


def count_records_led_by_broker_1(lab):
    lab.wait_healthy()
    with lab.admin() as admin:

        def leads():
            admin.elect_leaders(PREFERRED_ELECTION, {TIERED.topic: [0]}, raise_errors=False)
            (topic,) = admin.describe_topics([TIERED.topic])
            return topic["partitions"][0]["leader_id"] == 1

        wait_for("broker 1 leads", leads, 60)
    options = {"auto_offset_reset": "earliest", "consumer_timeout_ms": 30_000}
    with closing(KafkaConsumer(bootstrap_servers=lab.broker_list, **options)) as consumer:
        consumer.assign([TIERED])
        return sum(1 for _record in consumer)


def test_lost_line_is_refused_until_the_tiered_topics_are_deleted(cluster):
    pids = cluster.pids()
    edit(cluster.hosts, LINE, "")

    refusal = run(cluster, "", ExitCode.REFUSED)

    assert "records in tiered storage will be DELETED in topic tiered" in refusal.stderr
    assert cluster.pids() == pids
    with cluster.admin() as admin:
        admin.delete_topics([TIERED.topic])
    run(cluster, "--broker-ids 1")


def test_steps_save_the_records_of_a_broker_that_has_started_without_the_line(cluster, tmp_path):
    host = cluster.hosts[0]
    launcher = host.directory / LAUNCH_SCRIPT
    original = launcher.read_text()
    drop_line = f"sed -i /system.enable/d {host.directory}/server.properties"
    launcher.write_text(original.replace("{\n", f"{{\n{drop_line}\n", 1))

    report = report_of(run(cluster, f"--broker-ids 1 {AS_JSON}", ExitCode.BROKER_DOWN))

    assert not host.is_up()
    launcher.write_text(original)
    edit([host], "", report.find_in_steps(r"Restore (\S+) in ")[1] + "\n")
    log_directory = Path(report.find_in_steps(r"Move .* out of (\S+) on ")[1])
    shutil.move(log_directory / "tiered-0", tmp_path)
    (log_directory / ".kafka_cleanshutdown").unlink()
    host.start()
    assert count_records_led_by_broker_1(cluster) == RECORDS
