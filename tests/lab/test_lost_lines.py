"""An upgrade that drops the retention line deletes no record, with Kafka's default timers."""

import re
import shutil
import time
from pathlib import Path

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from .base import PARTITIONS, TOPIC
from .command import type_elsewhere
from .slot import on_labs

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
LOSES_DATA = "restart-loses-data"
RETENTION = "log.retention.hours=720\n"
TEN_DAYS_MS = 10 * 86_400_000
RECORDS = 3000
REACTION_S = 60  # of the operator; Kafka's first retention pass comes 30 s after its start
START = "service kafka start"

pytestmark = on_labs("kraft_lab", {"version": "4.1", "controllers": 1})


def properties(host):
    return host.folder / "server.properties"


@pytest.fixture
def cluster(kraft_lab, slot):
    """Brokers that keep records for 30 days, and have records that are ten days old."""
    slot.forget()
    for host in kraft_lab.hosts:
        host.service.reads_configuration = True
        properties(host).write_text(properties(host).read_text() + RETENTION)
        host.restart()
    kraft_lab.wait_healthy()
    producer = KafkaProducer(bootstrap_servers=kraft_lab.broker_list, acks="all")
    old_ms = round(time.time() * 1000) - TEN_DAYS_MS
    for number in range(RECORDS):
        producer.send(TOPIC, b"record", partition=number % PARTITIONS, timestamp_ms=old_ms)
    producer.flush()
    producer.close()
    return kraft_lab


def drop_line(host):
    return f"sed -i /log.retention.hours/d {properties(host)}"


def run_printed(lab, command):
    finished = type_elsewhere(command, lab.env)
    assert finished.status == 0, finished.said


def count_on_other_replicas(lab):
    """Let broker 1 lead, so that its followers adopt its log start offsets. Then stop it, and count
    the records that the others serve."""
    lab.wait_healthy()
    finished = lab.run(*ARGUMENTS, "--broker-ids", "1", "--elect-preferred-leaders")
    assert finished.status == 0 and " partitions again" in finished.said, finished.said
    time.sleep(5)
    lab.hosts[0].stop()
    consumer = KafkaConsumer(bootstrap_servers=lab.broker_list[1:])
    partitions = [TopicPartition(TOPIC, number) for number in range(PARTITIONS)]
    try:
        first = consumer.beginning_offsets(partitions)
        return sum(end - first[name] for name, end in consumer.end_offsets(partitions).items())
    finally:
        consumer.close()


@pytest.mark.parametrize("then", ["true", "false"], ids=["succeeds", "fails"])
def test_broker_is_left_stopped(cluster, then):
    host = cluster.hosts[0]
    complete = properties(host).read_text()
    upgrade = f"{drop_line(host)} && {then}"
    finished = cluster.run(*ARGUMENTS, "--while-stopped", upgrade, "--reboot")
    print(finished.said)
    assert (finished.status, finished.code) == (5, LOSES_DATA), finished.said
    time.sleep(REACTION_S)
    assert not host.is_up() and not host.called(START) and not host.called("reboot")
    assert "LOST DATA" in cluster.run(*ARGUMENTS, "--dry-run").said

    properties(host).write_text(complete)
    (start,) = finished.commands
    run_printed(cluster, start)
    assert count_on_other_replicas(cluster) == RECORDS


@pytest.mark.parametrize("is_checked", [True, False], ids=["package starts it", "unchecked host"])
def test_advice_saves_the_records_of_a_started_broker(cluster, tmp_path, is_checked):
    host = cluster.hosts[0]
    host.service.reads_configuration = is_checked
    complete = properties(host).read_text()
    upgrade = f"{drop_line(host)} && {START if is_checked else 'true'}"
    finished = cluster.run(*ARGUMENTS, "--while-stopped", upgrade)
    print(finished.said)
    assert (finished.status, finished.code) == (5, LOSES_DATA), finished.said
    time.sleep(REACTION_S)
    assert "due to log retention time" in host.log.read_text()

    (stop,) = finished.commands
    run_printed(cluster, stop)
    properties(host).write_text(complete)
    log_directory = re.search(r"out of (\S+), so that", finished.last_sentence)[1]
    for partition in Path(log_directory).glob(f"{TOPIC}-*"):
        shutil.move(partition, tmp_path)
    run_printed(cluster, re.search(r"Start it: `(.*?)`", finished.last_sentence)[1])
    assert count_on_other_replicas(cluster) == RECORDS


def test_lost_line_is_refused_and_a_kept_file_is_not(cluster):
    host = cluster.hosts[0]
    complete = properties(host).read_text()
    pids = cluster.pids()
    for line in (RETENTION, f"log.dirs={host.folder}/data\n"):
        properties(host).write_text(complete.replace(line, ""))
        finished = cluster.run(*ARGUMENTS)
        assert finished.status == 3 and f"`{line.strip()}` is gone" in finished.said, finished.said
    assert cluster.pids() == pids

    properties(host).write_text(complete)
    finished = cluster.run(*ARGUMENTS, "--while-stopped", "true", "--reboot", timeout=400)
    assert finished.status == 0 and "[configuration-unchecked]" not in finished.stderr
