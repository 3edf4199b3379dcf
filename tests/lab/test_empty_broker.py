"""A broker whose log directory is swapped during its restart loses no record."""

import re
import shlex
import time
from contextlib import closing
from pathlib import Path

import pytest
from kafka import KafkaConsumer, KafkaProducer, TopicPartition

from tests.support.clusters.reports import AS_JSON, report_of

from .base import TOPIC
from .command import ExitCode, run_printed_command
from .containers import AnonymousVolumeLab, why_no_containers
from .daemon import wait_for
from .kraft import KraftLab
from .lab import Lab
from .producer import Producer

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
WITH_REPORT = (*ARGUMENTS, AS_JSON)
LOSES_DATA = "restart-loses-data"
UNREPLICATED_TOPIC = "single"
RECORDS = 3000
PREFERRED_ELECTION = 0
LABS = {"zookeeper": Lab, "kraft": lambda: KraftLab(version="4.1", controllers=1)}


@pytest.fixture(params=LABS)
def cluster(request, lab_cache):
    """Return a new cluster, because these tests replace its log directories."""
    return lab_cache.hold(object(), LABS[request.param])


def create_single_replica_topic(lab):
    """Give each broker the only replica of one partition."""
    with lab.admin() as admin:
        assignments = {host.id - 1: [host.id] for host in lab.hosts}
        topic = {"assignments": assignments, "configs": {"min.insync.replicas": "1"}}
        admin.create_topics({UNREPLICATED_TOPIC: topic}, wait_for_metadata=True)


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


def follow_recovery_steps(lab, result):
    """Follow the steps of a run with `AS_JSON`."""
    report = report_of(result)
    new_directory = Path(report.find_in_steps(r"Set aside (\S+) on ")[1])
    old_directory = new_directory.with_name("old-data")
    assert (old_directory / report.find_in_steps(r"It contains (\S+)")[1]).is_dir()
    new_directory.rename(new_directory.with_name("new-data"))
    old_directory.rename(new_directory)
    start, *election = report.step_commands
    start_result = run_printed_command(start, lab.env)
    assert start_result.exit_code == 0, start_result.output
    if election:
        wait_for("every partition has a leader", lambda: elect_leaders(lab), timeout=90)


def elect_leaders(lab):
    """Request a preferred leader election, and return whether the cluster is then healthy."""
    with lab.admin() as admin:
        admin.elect_leaders(PREFERRED_ELECTION, {UNREPLICATED_TOPIC: [0, 1, 2]}, raise_errors=False)
    time.sleep(1)
    return lab.is_healthy()


def test_swapped_log_directory_aborts_the_roll_and_recovery_restores_every_record(cluster):
    """Each broker has the only replica of one partition. The --while-stopped command moves the log
    directory to old-data, and leaves an empty one. No other broker can supply the missing records,
    so the tool must leave the broker stopped and refuse a retry. The recovery steps that it prints
    must restore every record."""
    create_single_replica_topic(cluster)
    write_records(cluster, UNREPLICATED_TOPIC)
    result = cluster.run(*WITH_REPORT, "--while-stopped", swap_command(cluster), timeout=400)
    print(result.output)
    assert result.exit_code == ExitCode.BROKER_DOWN
    assert result.code == LOSES_DATA
    assert result.commands == ()
    (swapped_host,) = [host for host in cluster.hosts if (host.directory / "old-data").exists()]
    assert not swapped_host.is_up()

    retry = cluster.run(*ARGUMENTS)
    print(retry.output)
    assert retry.exit_code == ExitCode.REFUSED
    assert retry.code == LOSES_DATA

    follow_recovery_steps(cluster, result)
    assert count_records(cluster, UNREPLICATED_TOPIC) == RECORDS

    # After the recovery, a run is allowed again, but still mentions the incident.
    dry_run = cluster.run(*ARGUMENTS, "--dry-run")
    assert dry_run.exit_code == 0, dry_run.output
    assert "come back without its data" in dry_run.stderr, dry_run.output


def test_steps_after_a_directory_left_log_dirs_restore_every_record(cluster):
    """Broker 1 has a single-replica partition in each of two log directories."""
    host = cluster.hosts[0]
    kept, removed = host.directory / "data", host.directory / "second"
    with cluster.admin() as admin:
        topic = {"assignments": {0: [1], 1: [1], 2: [1]}, "configs": {"min.insync.replicas": "1"}}
        admin.create_topics({"intact": topic}, wait_for_metadata=True)
    write_records(cluster, "intact")
    removed.mkdir()
    meta = re.sub("directory.id=.*", "", (kept / "meta.properties").read_text())
    (removed / "meta.properties").write_text(meta)
    properties = host.directory / "server.properties"
    with_one = properties.read_text()
    with_both = with_one.replace(f"log.dirs={kept}", f"log.dirs={kept},{removed}")
    properties.write_text(with_both)
    host.restart()
    cluster.wait_healthy()
    create_single_replica_topic(cluster)  # Kafka chooses the directory with the fewest partitions
    write_records(cluster, UNREPLICATED_TOPIC)
    properties.write_text(with_one)

    result = cluster.run(*WITH_REPORT, "--broker-ids", "1", timeout=500)

    print(result.output)
    assert (result.exit_code, result.code) == (ExitCode.BROKER_DOWN, LOSES_DATA)
    restore_step, _check_step, copies_step, *_ = report_of(result).steps
    assert f"including {removed}. Do not move" in restore_step.text
    properties.write_text(with_both)
    assert "move only those new copies" in copies_step.text
    for partition in removed.iterdir():
        if (kept / partition.name).is_dir():
            (kept / partition.name).rename(host.directory / partition.name)
    host.start()
    wait_for("every partition has a leader", lambda: elect_leaders(cluster), timeout=90)
    assert count_records(cluster, UNREPLICATED_TOPIC) == RECORDS
    assert count_records(cluster, "intact") == RECORDS


@pytest.fixture
def cluster_with_late_leaders(lab_cache):
    """Kafka 3.8 unfences a broker before it knows the ID of its new log directory. The broker then
    leads nothing until a preferred leader election, and the periodic one is switched off."""
    lab = lab_cache.hold(object(), lambda: KraftLab(version="3.8", controllers=1))
    (controller,) = lab.controllers
    with (controller.directory / "server.properties").open("a") as file:
        file.write("auto.leader.rebalance.enable=false\n")
    controller.restart()
    lab.wait_healthy()
    create_single_replica_topic(lab)
    write_records(lab, UNREPLICATED_TOPIC)
    return lab


def test_empty_broker_that_is_elected_late_is_stopped(cluster_with_late_leaders):
    """Broker 1 comes back empty. The test elects it a minute after its start, in place of Kafka's
    periodic election. The tool must stop it then, and leave broker 2 alone."""
    lab = cluster_with_late_leaders
    host = lab.hosts[0]
    options = ("--broker-ids", "1,2", "--unhealthy-time-limit", "120")
    run = lab.launch(*WITH_REPORT, *options, "--while-stopped", swap_command(lab))
    wait_for("broker 1 is started", lambda: host.call_times("service kafka start"), timeout=90)
    time.sleep(60)
    assert host.is_up(), "Kafka has elected the broker at once, so this test proves nothing"

    elect_leaders(lab)
    result = run.finish(timeout=400)

    print(result.output)
    assert result.exit_code == ExitCode.BROKER_DOWN
    assert result.code == LOSES_DATA
    assert not host.is_up()
    assert not lab.hosts[1].call_times("service kafka stop")
    follow_recovery_steps(lab, result)
    assert count_records(lab, UNREPLICATED_TOPIC) == RECORDS


def test_empty_broker_that_is_never_elected_is_reported_as_unverified(cluster_with_late_leaders):
    lab = cluster_with_late_leaders
    options = ("--unhealthy-time-limit", "45", "--elect-preferred-leaders")

    result = lab.run(*WITH_REPORT, *options, "--while-stopped", swap_command(lab), timeout=400)

    print(result.output)
    assert result.code == "cluster-not-healthy"
    assert "is UNVERIFIED" in report_of(result).message
    assert not lab.is_healthy()  # the tool has not elected it


def test_swapped_directories_are_accepted_if_every_partition_has_other_replicas(cluster):
    """The --while-stopped command moves each log directory to old-data, and leaves an empty one.
    Each broker copies its records back from the other replicas, so the roll succeeds."""
    write_records(cluster, TOPIC)

    result = cluster.run(*ARGUMENTS, "--while-stopped", swap_command(cluster), timeout=400)

    assert result.exit_code == 0, result.output
    assert all((host.directory / "old-data").exists() for host in cluster.hosts)
    assert count_records(cluster, TOPIC) == RECORDS


def test_plain_roll_with_single_replicas_finishes_under_writes(cluster):
    """To detect data loss, the tool compares the offsets of single-replica partitions before and
    after a restart. Here, a producer keeps writing, and broker 2 has an unclean shutdown. No record
    is lost, so the comparison must pass."""
    create_single_replica_topic(cluster)
    cluster.hosts[1].service.stop_mode = "abrupt"  # kill -9

    with Producer(cluster.broker_list, UNREPLICATED_TOPIC) as producer:
        result = cluster.run(*ARGUMENTS, timeout=400)
        produced = producer.finish()

    assert result.exit_code == 0, result.output
    assert "could not be compared" not in result.output, result.output
    assert produced.acknowledged
    assert not produced.lost


@pytest.mark.parametrize("cluster", ["kraft"], indirect=True)
def test_topic_recreated_during_the_restart_is_not_reported_as_data_loss(cluster):
    """Broker 1 has the only replica of a partition, so the tool compares that partition's offsets
    before and after the restart. The test deletes and recreates the topic while broker 1 is down.
    The records are gone, but the restart did not cause that, so the roll must succeed."""
    create_single_replica_topic(cluster)
    write_records(cluster, UNREPLICATED_TOPIC)
    host = cluster.hosts[0]
    # Block the start command, so that the topic is recreated while broker 1 is down.
    host.service.hold = "service kafka start"
    run = cluster.launch(*ARGUMENTS, "--broker-ids", "1")
    wait_for("broker 1 has stopped", lambda: host.call_times("service kafka start"), timeout=90)
    with cluster.admin() as admin:
        admin.delete_topics([UNREPLICATED_TOPIC])
        # Let the deletion finish before the name is reused.
        time.sleep(2)
        # Kafka rejects a partition whose only broker is down, so the new one has two replicas.
        admin.create_topics({UNREPLICATED_TOPIC: {"assignments": {0: [1, 2]}}})
    host.service.hold = None
    result = run.finish(timeout=200)

    assert result.exit_code == 0, result.output
    assert "could not be compared" not in result.output, result.output


def test_unattended_roll_is_refused_if_it_would_abandon_an_anonymous_volume(lab_cache):
    """The commands remove and create each container, as `compose down` and `up` do."""
    if reason := why_no_containers():
        pytest.skip(reason)
    lab = lab_cache.hold(object(), AnonymousVolumeLab)
    create_single_replica_topic(lab)
    write_records(lab, UNREPLICATED_TOPIC)
    for host in lab.hosts:
        definition = shlex.join(["podman", "run", "--detach", *host.create_arguments])
        (host.directory / "up.sh").write_text(definition)
    arguments = (
        *(*ARGUMENTS, "--metrics", "none"),
        *("--stop-command", "podman stop kafka && podman rm kafka"),
        *("--start-command", f"sh {lab.directory}/{{host}}/up.sh"),
    )

    result = lab.run(*arguments, timeout=400)

    print(result.output)
    assert result.exit_code == ExitCode.REFUSED
    assert "[stop-loses-data]" in result.stderr
    assert result.stderr.count(f"[{LOSES_DATA}]") == len(lab.hosts)
    assert count_records(lab, UNREPLICATED_TOPIC) == RECORDS
