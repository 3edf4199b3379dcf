"""An upgrade that drops the retention line deletes no record, with Kafka's default timers."""

import re
import shutil
import time
from contextlib import closing
from pathlib import Path

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from tests.support.readers.last_lines import ending_of

from .base import PARTITIONS, TOPIC
from .cache import on_labs
from .command import run_printed_command
from .containers import ContainerLab, why_no_containers
from .daemon import wait_for
from .host_scripts.process import LAUNCH

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
LOSES_DATA = "restart-loses-data"
RETENTION = "log.retention.hours=720\n"
TEN_DAYS_MS = 10 * 86_400_000
RECORDS = 3000  # broker 1 is the preferred leader for a third of them
UNWATCHED_S = 120  # Kafka's first retention pass comes 30 s after its start
START = "service kafka start"

on_kafka_4 = on_labs("kraft_lab", {"version": "4.1", "controllers": 1})


def properties(host):
    return host.directory / "server.properties"


def fill(lab):
    """Make the brokers keep records for 30 days, and write records that are ten days old."""
    for host in lab.hosts:
        host.service.reads_configuration = True
        properties(host).write_text(properties(host).read_text() + RETENTION)
        host.restart()
    lab.wait_healthy()
    old_ms = round(time.time() * 1000) - TEN_DAYS_MS
    with closing(KafkaProducer(bootstrap_servers=lab.broker_list, acks="all")) as producer:
        for number in range(RECORDS):
            producer.send(TOPIC, b"record", partition=number % PARTITIONS, timestamp_ms=old_ms)
        producer.flush()
    return lab


@pytest.fixture
def cluster(kraft_lab, slot):
    slot.forget()
    return fill(kraft_lab)


def drop_line(host):
    return f"sed -i /log.retention.hours/d {properties(host)}"


def count_after_election(lab):
    """Let broker 1 lead if it runs, so that its followers adopt its log start offsets. Then count
    the records."""
    if lab.hosts[0].is_up():
        lab.wait_healthy()
        with lab.admin() as admin:
            admin.elect_leaders(0, {TOPIC: list(range(PARTITIONS))}, raise_errors=False)
            time.sleep(5)
            (topic,) = admin.describe_topics([TOPIC])
        assert any(partition["leader_id"] == 1 for partition in topic["partitions"])
    partitions = [TopicPartition(TOPIC, number) for number in range(PARTITIONS)]
    with closing(KafkaConsumer(bootstrap_servers=lab.broker_list[1:])) as consumer:
        first = consumer.beginning_offsets(partitions)
        return sum(end - first[name] for name, end in consumer.end_offsets(partitions).items())


def follow_steps(lab, finished, elsewhere):
    """Do what the comments below the last message say."""
    host = lab.hosts[0]
    for step in ending_of(finished.stderr.splitlines()).steps:
        if re.search(r"Stop broker 1 .* NOW: service kafka stop$", step):
            host.stop()
        elif match := re.search(r"Restore (\S+) in ", step):
            properties(host).write_text(f"{properties(host).read_text()}{match[1]}\n")
        elif match := re.search(r"Move .* out of (\S+) on ", step):
            assert list(Path(match[1]).glob(f"{TOPIC}-*"))
            for partition in Path(match[1]).glob(f"{TOPIC}-*"):
                shutil.move(partition, elsewhere)
            Path(match[1], re.search(r"delete (\S+) there", step)[1]).unlink(missing_ok=True)
        elif step.endswith(f"): {START}"):
            host.start()
        elif match := re.search(r"start broker 1 .*?\): (ssh .*)", step):
            started = run_printed_command(match[1], lab.env)
            assert started.exit_code == 0, started.output
    assert host.is_up()


def assert_nothing_is_lost(lab, finished, tmp_path, before_repair=lambda: None):
    print(finished.output)
    time.sleep(UNWATCHED_S)
    assert count_after_election(lab) == RECORDS
    assert (finished.exit_code, finished.code, finished.commands) == (5, LOSES_DATA, ())
    assert not lab.hosts[0].is_up()

    before_repair()
    follow_steps(lab, finished, tmp_path)
    assert count_after_election(lab) == RECORDS


@on_kafka_4
@pytest.mark.parametrize("then", ["true", "false"], ids=["succeeds", "fails"])
def test_broker_is_left_stopped(cluster, tmp_path, then):
    host = cluster.hosts[0]
    finished = cluster.run(
        *ARGUMENTS, "--while-stopped", f"{drop_line(host)} && {then}", "--reboot"
    )
    assert not host.called(START) and not host.called("reboot")
    dry_run = cluster.run(*ARGUMENTS, "--dry-run")
    assert (dry_run.exit_code, dry_run.code) == (3, LOSES_DATA), dry_run.output
    assert "start it first" not in dry_run.output
    assert_nothing_is_lost(cluster, finished, tmp_path)


@on_kafka_4
def test_broker_whose_start_generates_its_file_is_stopped(cluster, tmp_path):
    host = cluster.hosts[0]
    launcher = host.directory / LAUNCH
    original = launcher.read_text()
    launcher.write_text(original.replace("{\n", f"{{\n{drop_line(host)}\n", 1))
    finished = cluster.run(*ARGUMENTS)
    assert_nothing_is_lost(cluster, finished, tmp_path, lambda: launcher.write_text(original))


@on_kafka_4
def test_broker_that_its_package_starts_is_stopped(cluster, tmp_path):
    upgrade = f"{drop_line(cluster.hosts[0])} && {START}"
    assert_nothing_is_lost(cluster, cluster.run(*ARGUMENTS, "--while-stopped", upgrade), tmp_path)


@on_kafka_4
def test_broker_is_stopped_while_its_start_command_still_runs(cluster):
    host = cluster.hosts[0]
    start = f"{drop_line(host)}; {START}; sleep 100"
    run = cluster.launch(*ARGUMENTS, "--broker-ids", "1", "--start-command", start)
    wait_for("broker 1 is started", lambda: host.called(START), 90)
    time.sleep(70)  # enough for the broker to start, and for its first retention pass
    assert count_after_election(cluster) == RECORDS
    finished = run.finish(timeout=200)
    assert (finished.exit_code, finished.code) == (5, LOSES_DATA), finished.output
    assert not host.is_up()


def test_broker_on_zookeeper_with_jmxproxy_is_stopped(lab, slot, tmp_path):
    slot.forget()
    host = fill(lab).hosts[0]
    host.service.reads_configuration = False
    finished = lab.run(*ARGUMENTS, "--broker-ids", "1", "--while-stopped", drop_line(host))
    assert_nothing_is_lost(lab, finished, tmp_path)


def test_broker_in_a_container_is_stopped(slot, tmp_path):
    if reason := why_no_containers():
        pytest.skip(reason)
    lab = slot.hold("containers", ContainerLab)
    slot.forget()
    fill(lab)
    commands = ("--stop-command", "podman stop kafka", "--start-command", "podman start kafka")
    upgrade = ("--broker-ids", "1", "--while-stopped", drop_line(lab.hosts[0]))
    assert_nothing_is_lost(lab, lab.run(*ARGUMENTS, *commands, *upgrade), tmp_path)


@on_kafka_4
def test_retry_is_refused_after_something_has_started_the_broker(cluster, tmp_path):
    host = cluster.hosts[0]
    job = (*ARGUMENTS, "--elect-preferred-leaders", "--while-stopped", drop_line(host))
    assert cluster.run(*job).exit_code == 5
    host.start()
    wait_for("records are deleted", lambda: "due to log retention time" in host.log.read_text(), 90)
    retry = cluster.run(*job, timeout=400)
    print(retry.output)
    follow_steps(cluster, retry, tmp_path)
    assert count_after_election(cluster) == RECORDS
    assert (retry.exit_code, retry.code) == (3, LOSES_DATA)

    finished = cluster.run(*ARGUMENTS, "--broker-ids", "2")
    assert finished.exit_code == 0 and "has been resolved" in finished.output, finished.output
    assert "earlier run" not in cluster.run(*ARGUMENTS, "--dry-run").output


@on_kafka_4
def test_lost_line_is_refused_and_a_kept_file_is_not(cluster):
    host = cluster.hosts[0]
    complete = properties(host).read_text()
    pids = cluster.pids()
    for line in (RETENTION, f"log.dirs={host.directory}/data\n"):
        properties(host).write_text(complete.replace(line, ""))
        finished = cluster.run(*ARGUMENTS)
        assert finished.exit_code == 3 and f"`{line.strip()}` is gone" in finished.output, (
            finished.output
        )
    assert cluster.pids() == pids

    properties(host).write_text(complete)
    finished = cluster.run(*ARGUMENTS, "--while-stopped", "true", "--reboot", timeout=400)
    assert finished.exit_code == 0 and "[configuration-unchecked]" not in finished.stderr
