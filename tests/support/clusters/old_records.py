"""Records that Kafka's default retention would delete, and the steps that save them."""

import re
import shutil
import time
from contextlib import closing
from pathlib import Path

from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from tests.lab.base import PARTITIONS, TOPIC
from tests.lab.command import ExitCode, run_printed_command
from tests.support.clusters.lab_edits import edit
from tests.support.clusters.reports import AS_JSON, report_of

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval=0.5", "--check-count=2", AS_JSON)
LOSES_DATA = "restart-loses-data"
TEN_DAYS_MS = 10 * 86_400_000
RECORDS = 3000  # broker 1 is the preferred leader for a third of them
RETENTION_WAIT_S = 120  # Kafka's first retention pass comes 30 s after its start
PREFERRED_ELECTION = 0
START = "service kafka start"


def produce_old_records(lab):
    old_ms = round(time.time() * 1000) - TEN_DAYS_MS
    with closing(KafkaProducer(bootstrap_servers=lab.broker_list, acks="all")) as producer:
        for number in range(RECORDS):
            producer.send(TOPIC, b"record", partition=number % PARTITIONS, timestamp_ms=old_ms)
        producer.flush()


def count_records_after_election(lab):
    """Count the topic's records. If broker 1 is running, first make it a leader again.

    Followers adopt their leader's log start offset, so the count then reveals any records that
    broker 1 has deleted.
    """
    if lab.hosts[0].is_up():
        lab.wait_healthy()
        with lab.admin() as admin:
            admin.elect_leaders(
                PREFERRED_ELECTION, {TOPIC: list(range(PARTITIONS))}, raise_errors=False
            )
            time.sleep(5)
            (topic,) = admin.describe_topics([TOPIC])
        assert any(partition["leader_id"] == 1 for partition in topic["partitions"])
    partitions = [TopicPartition(TOPIC, number) for number in range(PARTITIONS)]
    with closing(KafkaConsumer(bootstrap_servers=lab.broker_list[1:])) as consumer:
        start_offsets = consumer.beginning_offsets(partitions)
        return sum(
            end_offset - start_offsets[name]
            for name, end_offset in consumer.end_offsets(partitions).items()
        )


def follow_recovery_steps(lab, result, backup_directory):
    """Follow the steps of the run's report. A later run gives commands for the broker's host."""
    host = lab.hosts[0]
    on_host = {"service kafka stop": host.stop, START: host.start}
    for text, command in report_of(result).steps:
        if command in on_host:
            on_host[command]()
        elif command:
            command_result = run_printed_command(command, lab.env)
            assert command_result.exit_code == 0, command_result.output
        elif match := re.search(r"Restore (\S+) in ", text):
            edit([host], "", f"{match[1]}\n")
        elif match := re.search(r"Write (\S+) into .* every broker", text):
            edit(lab.hosts, "", f"{match[1]}\n")
        elif match := re.search(r"Move .* out of (\S+) on ", text):
            assert list(Path(match[1]).glob(f"{TOPIC}-*"))
            for partition in Path(match[1]).glob(f"{TOPIC}-*"):
                shutil.move(partition, backup_directory)
            Path(match[1], re.search(r"delete (\S+) there", text)[1]).unlink(missing_ok=True)
    assert host.is_up()


def assert_nothing_is_lost(lab, result, tmp_path, before_repair=lambda: None):
    print(result.output)
    time.sleep(RETENTION_WAIT_S)
    assert count_records_after_election(lab) == RECORDS
    assert result.exit_code == ExitCode.BROKER_DOWN
    assert result.code == LOSES_DATA
    assert result.commands == ()
    assert not lab.hosts[0].is_up()

    before_repair()
    follow_recovery_steps(lab, result, tmp_path)
    assert count_records_after_election(lab) == RECORDS
