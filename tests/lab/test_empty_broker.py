"""A broker whose log directory is swapped during its restart loses no record."""

import re
import time
from contextlib import closing
from pathlib import Path

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from tests.support.readers.last_lines import ending_of

from .base import TOPIC
from .command import run_printed_command
from .daemon import wait_for
from .kraft import KraftLab
from .lab import Lab
from .producer import Producer

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
LOSES_DATA = "restart-loses-data"
SINGLE = "single"
RECORDS = 3000
LABS = {"zookeeper": Lab, "kraft": lambda: KraftLab(version="4.1", controllers=1)}


@pytest.fixture(params=LABS)
def cluster(request, slot):
    """Return a new cluster, because these tests replace its log directories."""
    return slot.hold(object(), LABS[request.param])


def create_single_replica_topic(lab):
    """Give each broker the only replica of one partition."""
    with lab.admin() as admin:
        assignments = {host.id - 1: [host.id] for host in lab.hosts}
        topic = {"assignments": assignments, "configs": {"min.insync.replicas": "1"}}
        admin.create_topics({SINGLE: topic}, wait_for_metadata=True)


def write_records(lab, topic):
    with closing(KafkaProducer(bootstrap_servers=lab.broker_list, acks="all")) as producer:
        for number in range(RECORDS):
            producer.send(topic, b"record", partition=number % 3)
        producer.flush()


def count_records(lab, topic):
    lab.wait_healthy()
    options = {"auto_offset_reset": "earliest", "consumer_timeout_ms": 5000}
    with closing(KafkaConsumer(bootstrap_servers=lab.broker_list, **options)) as consumer:
        consumer.assign([TopicPartition(topic, number) for number in range(3)])
        return sum(1 for _record in consumer)


def swap_command(lab):
    """Return a command that replaces a broker's log directory with an empty one. With KRaft, the
    new one is formatted, and gets a new directory ID."""
    command = f"cd {lab.directory}/{{host}} && mv data old-data && mkdir data"
    if isinstance(lab, KraftLab):
        command += " && grep -v directory.id old-data/meta.properties >data/meta.properties"
    return command


def follow_steps(lab, finished):
    """Do what the comments below the last message say."""
    steps = "\n".join(ending_of(finished.stderr.splitlines()).steps)
    new_directory = Path(re.search(r"Set aside (\S+) on ", steps)[1])
    old_directory = new_directory.with_name("old-data")
    assert (old_directory / re.search(r"It contains (\S+)", steps)[1]).is_dir()
    new_directory.rename(new_directory.with_name("new-data"))
    old_directory.rename(new_directory)
    started = run_printed_command(re.search(r"start broker \d .*?\): (ssh .*)", steps)[1], lab.env)
    assert started.exit_code == 0, started.output


def test_swapped_directory_stops_the_roll_and_the_steps_restore_every_record(cluster):
    create_single_replica_topic(cluster)
    write_records(cluster, SINGLE)
    finished = cluster.run(*ARGUMENTS, "--while-stopped", swap_command(cluster), timeout=400)
    print(finished.output)
    assert (finished.exit_code, finished.code, finished.commands) == (5, LOSES_DATA, ())
    (swapped,) = [host for host in cluster.hosts if (host.directory / "old-data").exists()]
    assert not swapped.is_up()
    retry = cluster.run(*ARGUMENTS)
    print(retry.output)
    assert (retry.exit_code, retry.code) == (3, LOSES_DATA)

    follow_steps(cluster, finished)
    assert count_records(cluster, SINGLE) == RECORDS
    dry_run = cluster.run(*ARGUMENTS, "--dry-run")
    assert dry_run.exit_code == 0 and "come back without its data" in dry_run.stderr, dry_run.output


def test_swapped_directories_are_accepted_if_every_partition_has_other_replicas(cluster):
    write_records(cluster, TOPIC)
    finished = cluster.run(*ARGUMENTS, "--while-stopped", swap_command(cluster), timeout=400)
    assert finished.exit_code == 0, finished.output
    assert all((host.directory / "old-data").exists() for host in cluster.hosts)
    assert count_records(cluster, TOPIC) == RECORDS


def test_plain_roll_with_single_replicas_finishes_under_writes(cluster):
    create_single_replica_topic(cluster)
    cluster.hosts[1].service.stop_mode = "abrupt"  # kill -9
    with Producer(cluster.broker_list, SINGLE) as producer:
        finished = cluster.run(*ARGUMENTS, timeout=400)
        produced = producer.finish()
    assert finished.exit_code == 0 and "could not be compared" not in finished.output, (
        finished.output
    )
    assert produced.acknowledged and not produced.lost


@pytest.mark.parametrize("cluster", ["kraft"], indirect=True)
def test_topic_that_is_created_again_during_the_restart_is_no_loss(cluster):
    create_single_replica_topic(cluster)
    write_records(cluster, SINGLE)
    host = cluster.hosts[0]
    host.service.hold = "service kafka start"
    run = cluster.launch(*ARGUMENTS, "--broker-ids", "1")
    wait_for("broker 1 has stopped", lambda: host.called("service kafka start"), 90)
    with cluster.admin() as admin:
        admin.delete_topics([SINGLE])
        time.sleep(2)
        # Kafka rejects a partition whose only broker is down, so the new one has two replicas.
        admin.create_topics({SINGLE: {"assignments": {0: [1, 2]}}})
    host.service.hold = None
    finished = run.finish(timeout=200)
    assert finished.exit_code == 0 and "could not be compared" not in finished.output, (
        finished.output
    )
