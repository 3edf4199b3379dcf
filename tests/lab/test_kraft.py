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
from tests.support.clusters.lab_rolls import (
    CONTROLLERS,
    QUICK_CHECKS,
    ROLL_TIMEOUT,
    assert_complete_roll,
    assert_no_data_loss,
    followers_of,
    leader_of,
    roll,
    wait_for_call,
)

from .base import LOCK_GROUP, TOPIC
from .cache import on_labs
from .fault_matrix_run import START
from .host import Host
from .host_scripts.process import LAUNCH, wait_until
from .jars import fetch_jars
from .kraft import KraftLab, Right
from .producer import Producer

LOCK_DIES = 30.0  # s; the session of a killed run expires after 15 s
PASSWORD = "correct horse"
# The minimum ACLs that the tool needs, each with part of the error expected when it is missing.
RIGHTS: dict[Right, str] = {
    (ResourceType.CLUSTER, "kafka-cluster", ACLOperation.DESCRIBE): "kafka-acls.sh",
    (ResourceType.TOPIC, "*", ACLOperation.DESCRIBE): "kafka-acls.sh",
    (ResourceType.GROUP, LOCK_GROUP, ACLOperation.READ): f"--group {LOCK_GROUP}",
}
of_both_ages = on_labs("kraft_lab", {}, {"version": "3.9"})


def look(host: Host) -> HostProcess:
    """Find a node's process by running the tool's host query locally."""
    pattern = re.escape(str(host.directory / "server.properties"))
    script = query_script("search", "", pattern)
    asked = subprocess.run(["sh", "-s"], input=script, capture_output=True, text=True, check=True)
    return choose(asked.stdout, ProcessQuery(pattern=pattern))


@of_both_ages
def test_host_reports_stopping_only_during_a_controlled_shutdown(
    kraft_lab: KraftLab,
) -> None:
    for host in (kraft_lab.hosts[0], followers_of(kraft_lab)[0]):
        assert all(look(host).is_stopping is False for _ in range(10))
        pid = host.pid
        assert pid is not None
        os.kill(pid, signal.SIGTERM)
        time.sleep(0.1)  # the shutdown is detectable after 0.02 s (measured)
        seen = []
        while (found := look(host)).presence is Presence.PRESENT:
            seen.append(found.is_stopping)
        # A controller exits after 0.2 s, so the queries may miss its shutdown.
        assert all(seen) and (seen or host in kraft_lab.controllers)


@on_labs("kraft_lab", {}, {"combined": True}, {"version": "4.1"}, {"version": "3.9"})
def test_full_roll_restarts_the_quorum_leader_last_among_voters_and_loses_nothing(
    kraft_lab: KraftLab,
) -> None:
    """Afterwards, every partition is also back on its preferred leader."""
    order = [host.id for host in (*followers_of(kraft_lab), leader_of(kraft_lab))]
    if not kraft_lab.combined:
        order += [host.id for host in kraft_lab.hosts]
    with Producer(kraft_lab.broker_list, TOPIC) as producer:
        finished = roll(kraft_lab, "--roles", "all", *CONTROLLERS, "--elect-preferred-leaders")
        produced = producer.finish()
    assert_complete_roll(kraft_lab, finished, order)
    assert assert_no_data_loss(produced), produced
    assert led_by_others(kraft_lab) == []


@on_labs("kraft_lab", {"combined": True, "version": "4.1"})
def test_upgrade_and_rollback_lose_no_record(kraft_lab: KraftLab) -> None:
    """Replacing the script that launches the broker stands in for a package upgrade."""
    old, new = (str(fetch_jars(one).folder) for one in ("4.1", "4.4"))
    for host in kraft_lab.hosts:
        text = (host.directory / LAUNCH).read_text()
        (host.directory / "4.1.1").write_text(text)
        (host.directory / "4.4.0").write_text(text.replace(old, new))
    with Producer(kraft_lab.broker_list, TOPIC) as producer:
        for before, after in (("4.1.1", "4.4.0"), ("4.4.0", "4.1.1")):
            folder = f"{kraft_lab.directory}/{{host}}"
            upgrade = f"cat {folder}/{after} > {folder}/{LAUNCH} && echo upgraded"
            finished = roll(kraft_lab, "--while-stopped", upgrade)
            assert finished.exit_code == 0, finished.output
            assert finished.stdout.count(f"with Kafka {after} instead of {before}") == 3
            assert finished.stdout.count(": upgraded") == 3
            left = finished.stdout.count("upgrade --feature metadata.version=")
            assert left == (after == "4.4.0"), finished.output
        produced = producer.finish()
    assert assert_no_data_loss(produced) and not produced.refused, produced
    assert kraft_lab.observer.most_down() == 1


@of_both_ages
def test_only_an_unclean_shutdown_is_reported(kraft_lab: KraftLab, tmp_path: Path) -> None:
    report = tmp_path / "report.json"
    kraft_lab.hosts[1].service.stop_mode = "abrupt"
    finished = roll(kraft_lab, "--broker-ids", "1,2", "--report", str(report))
    assert finished.exit_code == 0, finished.output
    told = {one["id"]: one["stopped_cleanly"] for one in json.loads(report.read_text())["brokers"]}
    assert told == {1: True, 2: False}, finished.output
    assert finished.stderr.count("[stop-was-not-clean]") == 1, finished.output


@pytest.mark.parametrize("left_out", RIGHTS, ids=["cluster", "topics", "group"])
def test_missing_acl_is_reported_in_one_line_with_the_command_that_grants_it(
    kraft_lab: KraftLab, left_out: Right
) -> None:
    user = f"without-{left_out[0].name.lower()}"
    kraft_lab.add_user(user, PASSWORD, [one for one in RIGHTS if one != left_out])
    login = ("--command-config", str(kraft_lab.client_properties(user, PASSWORD)))
    finished = kraft_lab.run(
        *("--bootstrap-server", kraft_lab.secure_bootstrap, *login, *QUICK_CHECKS[2:])
    )
    assert finished.exit_code == 3, finished.output
    (line,) = [one for one in finished.stderr.splitlines() if "found 1 problem" not in one]
    assert RIGHTS[left_out] in line
    assert kraft_lab.service_calls() == [] and PASSWORD not in finished.output


def coordinator_of_lock(lab: KraftLab) -> Host:
    roll(lab, "--dry-run")  # the first coordinator lookup creates __consumer_offsets
    found = lab.lock_coordinator()
    return next(host for host in lab.hosts if found and host.address == found[0])


def test_the_lock_outlives_the_restart_of_its_coordinator(kraft_lab: KraftLab) -> None:
    host = coordinator_of_lock(kraft_lab)
    first, second = [one.id for one in kraft_lab.hosts if one is not host]
    host.service.hold = START
    run = kraft_lab.launch(*QUICK_CHECKS, "--broker-ids", f"{host.id},{first}")
    wait_for_call(host, START)
    time.sleep(20)  # longer than the lock group's session timeout
    refused = kraft_lab.run(*QUICK_CHECKS, "--broker-ids", str(second), timeout=60)
    assert refused.exit_code == 6 and f"pid {run.pid}, since 20" in refused.stderr, refused.output
    host.service.hold = None
    assert_complete_roll(kraft_lab, run.finish(ROLL_TIMEOUT), [host.id, first])


def test_after_a_kill_the_next_run_reports_the_stopped_lock_coordinator(
    kraft_lab: KraftLab,
) -> None:
    host = coordinator_of_lock(kraft_lab)
    host.service.start_mode = "stuck"
    run = kraft_lab.launch(*QUICK_CHECKS, "--broker-ids", str(host.id))
    wait_for_call(host, START)
    run.send(signal.SIGKILL)
    assert wait_until(lambda: roll(kraft_lab, "--dry-run").exit_code != 6, LOCK_DIES)
    finished = roll(kraft_lab, "--dry-run")
    assert f"broker {host.id} ({host.address}) may be DOWN" in finished.stderr, finished.output


def led_by_others(lab: KraftLab) -> list[int]:
    """Return the partitions of the test topic that are not led by their preferred replica."""
    with lab.admin() as admin:
        (found,) = admin.describe_topics([TOPIC])
    return [
        one["partition_index"]
        for one in found["partitions"]
        if one["replica_nodes"][0] != one["leader_id"]
    ]
