"""Rolls of real KRaft clusters, verified by an observer that is independent of the tool."""

import json
import os
import re
import signal
import subprocess
import time
from pathlib import Path

import pytest
from kafka.admin import ACLOperation, ResourceType  # type: ignore[import-untyped,unused-ignore]

from kafka_rolling_restart.hosts.facts import query_script
from kafka_rolling_restart.hosts.process import ProcessQuery, choose
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from tests.support.clusters.lab_batches import CHECKS
from tests.support.clusters.lab_rolls import (
    CONTROLLER_COMMANDS,
    QUICK_CHECKS,
    ROLL_TIMEOUT,
    assert_complete_roll,
    assert_no_data_loss,
    followers_of,
    leader_of,
    roll,
    wait_for_call,
    wait_for_lock_expiry,
)

from .base import LOCK_GROUP, TOPIC
from .cache import on_labs
from .command import ExitCode
from .fault_matrix_run import START
from .host import Host
from .host_scripts.process import LAUNCH_SCRIPT
from .jars import fetch_jars
from .kraft import Acl, KraftLab
from .producer import Producer

PASSWORD = "correct horse"
# The minimum ACLs that the tool needs, each with part of the error expected when it is missing.
REQUIRED_ACLS: dict[Acl, str] = {
    (ResourceType.CLUSTER, "kafka-cluster", ACLOperation.DESCRIBE): "kafka-acls.sh",
    (ResourceType.TOPIC, "*", ACLOperation.DESCRIBE): "kafka-acls.sh",
    (ResourceType.GROUP, LOCK_GROUP, ACLOperation.READ): f"--group {LOCK_GROUP}",
}
on_kafka_3_and_4 = on_labs("kraft_lab", {}, {"version": "3.9"})


def query_process(host: Host) -> HostProcess:
    """Find a node's process by running the tool's host query locally."""
    pattern = re.escape(str(host.directory / "server.properties"))
    script = query_script("search", "", pattern)
    query = subprocess.run(["sh", "-s"], input=script, capture_output=True, text=True, check=True)
    return choose(query.stdout, ProcessQuery(pattern=pattern))


@on_kafka_3_and_4
def test_host_reports_stopping_only_during_a_controlled_shutdown(
    kraft_lab: KraftLab,
) -> None:
    """The test queries the process of a broker, and then that of a controller. `is_stopping` must
    be False while the node runs normally. It must be True from SIGTERM until the process exits."""
    for host in (kraft_lab.hosts[0], followers_of(kraft_lab)[0]):
        assert all(query_process(host).is_stopping is False for _ in range(10))
        pid = host.pid
        assert pid is not None
        os.kill(pid, signal.SIGTERM)
        time.sleep(0.1)  # the shutdown is detectable after 0.02 s (measured)
        stopping_flags = []
        while (process := query_process(host)).presence is Presence.PRESENT:
            stopping_flags.append(process.is_stopping)
        assert all(stopping_flags)
        # A controller exits after 0.2 s, so the queries may miss its shutdown.
        if host not in kraft_lab.controllers:
            assert stopping_flags


@on_labs("kraft_lab", {}, {"combined": True}, {"version": "4.1"}, {"version": "3.9"})
def test_full_roll_restarts_the_quorum_leader_last_among_voters_and_loses_nothing(
    kraft_lab: KraftLab,
) -> None:
    """The tool restarts all nodes while a producer writes. It must restart the quorum's followers
    first, then the quorum leader, and then the brokers that are not voters. No record may be lost.
    Every partition must end up on its preferred leader."""
    expected_order = [host.id for host in (*followers_of(kraft_lab), leader_of(kraft_lab))]
    if not kraft_lab.combined:
        expected_order += [host.id for host in kraft_lab.hosts]

    with Producer(kraft_lab.broker_list, TOPIC) as producer:
        result = roll(
            kraft_lab, "--roles", "all", *CONTROLLER_COMMANDS, "--elect-preferred-leaders"
        )
        produced = producer.finish()

    assert_complete_roll(kraft_lab, result, expected_order)
    assert_no_data_loss(produced)
    assert partitions_off_preferred_leader(kraft_lab) == []


@on_labs("kraft_lab", {"combined": True, "version": "4.1"})
def test_upgrade_and_rollback_lose_no_record(kraft_lab: KraftLab) -> None:
    """One roll upgrades Kafka from 4.1.1 to 4.4.0, and a second roll reverts that, while a producer
    writes. The --while-stopped command switches versions by replacing the broker's launch
    script."""
    old_jars = str(fetch_jars("4.1").directory)
    new_jars = str(fetch_jars("4.4").directory)
    for host in kraft_lab.hosts:
        text = (host.directory / LAUNCH_SCRIPT).read_text()
        (host.directory / "4.1.1").write_text(text)
        (host.directory / "4.4.0").write_text(text.replace(old_jars, new_jars))

    with Producer(kraft_lab.broker_list, TOPIC) as producer:
        for from_version, to_version in (("4.1.1", "4.4.0"), ("4.4.0", "4.1.1")):
            directory = f"{kraft_lab.directory}/{{host}}"
            upgrade = f"cat {directory}/{to_version} > {directory}/{LAUNCH_SCRIPT} && echo upgraded"
            result = roll(kraft_lab, "--while-stopped", upgrade)
            assert result.exit_code == 0, result.output
            # Each of the three brokers reports its new version and the output of the command.
            assert result.stdout.count(f"with Kafka {to_version} instead of {from_version}") == 3
            assert result.stdout.count(": upgraded") == 3
            # Only the upgrade reminds the operator to raise the metadata version.
            reminders = result.stdout.count("upgrade --feature metadata.version=")
            assert reminders == (1 if to_version == "4.4.0" else 0), result.output
        produced = producer.finish()

    assert_no_data_loss(produced)
    assert not produced.refused, produced
    assert kraft_lab.observer.max_down_at_once() == 1


@on_kafka_3_and_4
def test_only_an_unclean_shutdown_is_reported(kraft_lab: KraftLab, tmp_path: Path) -> None:
    report = tmp_path / "report.json"
    kraft_lab.hosts[1].service.stop_mode = "abrupt"

    result = roll(kraft_lab, "--broker-ids", "1,2", "--report", str(report))

    assert result.exit_code == 0, result.output

    brokers = json.loads(report.read_text())["brokers"]
    stopped_cleanly = {broker["id"]: broker["stopped_cleanly"] for broker in brokers}
    assert stopped_cleanly == {1: True, 2: False}, result.output
    assert result.stderr.count("[stop-was-not-clean]") == 1, result.output


@pytest.mark.parametrize("missing_acl", REQUIRED_ACLS, ids=["cluster", "topics", "group"])
def test_missing_acl_is_reported_in_one_line_with_the_command_that_grants_it(
    kraft_lab: KraftLab, missing_acl: Acl
) -> None:
    resource_type, _name, _operation = missing_acl
    user = f"without-{resource_type.name.lower()}"
    kraft_lab.add_user(user, PASSWORD, [acl for acl in REQUIRED_ACLS if acl != missing_acl])
    login = ("--command-config", str(kraft_lab.client_properties(user, PASSWORD)))

    result = kraft_lab.run("--bootstrap-server", kraft_lab.secure_bootstrap, *login, *CHECKS)

    assert result.exit_code == ExitCode.REFUSED, result.output
    (problem,) = [line for line in result.stderr.splitlines() if "found 1 problem" not in line]
    assert REQUIRED_ACLS[missing_acl] in problem
    assert kraft_lab.service_calls() == []
    assert PASSWORD not in result.output


def coordinator_of_lock(lab: KraftLab) -> Host:
    roll(lab, "--dry-run")  # the first coordinator lookup creates __consumer_offsets
    coordinator = lab.lock_coordinator()
    return next(host for host in lab.hosts if coordinator and host.address == coordinator[0])


def test_lock_survives_the_restart_of_its_group_coordinator(kraft_lab: KraftLab) -> None:
    """The lock is a consumer group, and a run stops the broker that coordinates this group. The run
    must keep the lock, so a second run is refused and the first one finishes."""
    host = coordinator_of_lock(kraft_lab)
    planned_id, unplanned_id = [broker.id for broker in kraft_lab.hosts if broker is not host]
    # Block the start command, so that the coordinator stays down while a second run is tried.
    host.service.hold = START
    run = kraft_lab.launch(*QUICK_CHECKS, "--broker-ids", f"{host.id},{planned_id}")
    wait_for_call(host, START)
    time.sleep(20)  # longer than the lock group's session timeout

    refused_run = kraft_lab.run(*QUICK_CHECKS, "--broker-ids", str(unplanned_id), timeout=60)

    assert refused_run.exit_code == ExitCode.LOCKED, refused_run.output
    # The message identifies the first run. "20" is the start of the year in its timestamp.
    assert f"pid {run.pid}, since 20" in refused_run.stderr, refused_run.output
    host.service.hold = None
    assert_complete_roll(kraft_lab, run.finish(ROLL_TIMEOUT), [host.id, planned_id])


def test_after_a_kill_the_next_run_reports_the_stopped_lock_coordinator(
    kraft_lab: KraftLab,
) -> None:
    """The lock is a consumer group. A run stops the broker that coordinates this group, and is
    killed before the broker starts. The next run must still warn that this broker may be down."""
    host = coordinator_of_lock(kraft_lab)
    # The start command hangs without starting the broker.
    host.service.start_mode = "stuck"
    run = kraft_lab.launch(*QUICK_CHECKS, "--broker-ids", str(host.id))
    wait_for_call(host, START)
    run.send(signal.SIGKILL)
    # The killed run keeps the lock until its session expires.
    wait_for_lock_expiry(kraft_lab)

    result = roll(kraft_lab, "--dry-run")

    assert f"broker {host.id} ({host.address}) may be DOWN" in result.stderr, result.output


def partitions_off_preferred_leader(lab: KraftLab) -> list[int]:
    """Return the partitions of the test topic that are not led by their preferred replica."""
    with lab.admin() as admin:
        (topic,) = admin.describe_topics([TOPIC])
    return [
        partition["partition_index"]
        for partition in topic["partitions"]
        if partition["replica_nodes"][0] != partition["leader_id"]
    ]
