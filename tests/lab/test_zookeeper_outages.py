"""Faults of a ZooKeeper cluster that leave every broker running and registered."""

import json
import time
from contextlib import ExitStack

import pytest

from tests.support.clusters.lab_edits import edit, run
from tests.support.clusters.lab_rolls import assert_no_data_loss
from tests.support.clusters.reports import AS_JSON, report_in, report_of
from tests.support.fakes.sockets import Relay, listening

from .base import TOPIC
from .broker import KAFKA_PORT, OFFLINE_PARTITIONS
from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .host_scripts.process import LAUNCH_SCRIPT
from .jars import fetch_jars
from .lab import Lab
from .producer import Producer

NO_METRICS = "--metrics none"
QUICK = "--check-interval 0.5 --check-count 2"
PIN = "inter.broker.protocol.version"
ROLL_TIMEOUT = 600.0  # s


def resume(lab, result):
    resumed = run_printed_command(result.commands[-1], lab.env, ROLL_TIMEOUT)
    print(resumed.output)
    return resumed


def assert_finished(lab, result, old_pids):
    assert result.exit_code == 0
    assert set(lab.pids().values()).isdisjoint(old_pids.values())
    assert lab.is_healthy()


def make_controller_resign(lab):
    """Make the controller resign, although it still owns /controller. Return its id."""
    data, _stat = lab.client.get("/controller")
    lab.client.set("/controller", json.dumps({**json.loads(data), "brokerid": 99}).encode())
    time.sleep(2)
    lab.client.set("/controller", data)
    return json.loads(data)["brokerid"]


@pytest.mark.parametrize(("version", "metrics"), [("2.8", NO_METRICS), ("3.9", "")])
def test_roll_stops_at_the_first_broker_after_the_controller_has_resigned(
    boot, pager, version, metrics
):
    lab = boot(Lab, brokers=4, version=version)
    pids = lab.pids()
    controller = make_controller_resign(lab)
    # The tool reads the partitions from the brokers with the lowest ids, so it needs neither.
    _third, second, first = (host.id for host in lab.hosts if host.id != controller)

    options = f"{metrics} {QUICK} --broker-ids {first},{second} --unhealthy-time-limit 60"
    stopped = pager.run_job(lab, options, ExitCode.ENDED_EARLY)
    pager.assert_paged(f"WRITES FAIL on the partitions of broker {first}")
    report = report_in(pager.report)
    assert report.incidents == [("not-serving", [first])]
    assert report.step_commands == [f"zookeeper-shell.sh {lab.zookeeper} delete /controller"]
    health = lab.run("-t", "lab", "--health", *metrics.split())
    print(health.output)
    later = resume(lab, stopped)

    assert (health.exit_code, later.exit_code) == (ExitCode.REFUSED, ExitCode.REFUSED)
    assert [node for node in pids if lab.pids()[node] != pids[node]] == [first]
    assert stopped.stderr.count("delete /controller") == 2  # a warning, and the last message
    for text in (stopped.last_message, later.last_message, health.stderr):
        assert f"broker {first} has no metadata" in text.lower()
        assert f"the controller (broker {controller})" in text
        assert f"zookeeper-shell.sh {lab.zookeeper} delete /controller" in text
        assert "--accept-out-of-sync" not in text

    lab.client.delete("/controller")
    assert_finished(lab, resume(lab, stopped), {second: pids[second]})


def test_canary_stop_and_sound_roll_page_nobody(lab, pager):
    pager.run_job(lab, f"{QUICK} --canary 1", ExitCode.ENDED_EARLY)
    pager.assert_silent()

    pager.run_job(lab, QUICK, 0)
    pager.assert_silent()


def leave_deletion_stuck(lab):
    """Remove broker 4, and delete a topic that still has replicas there. The next controller then
    counts the topic's two partitions as offline."""
    removed = lab.hosts[3]
    with lab.admin() as admin:
        admin.delete_topics([TOPIC])
        topics = {
            "stuck": {"assignments": {0: [2, 3, 4], 1: [3, 4, 2]}},
            "kept": {"assignments": {0: [1, 2, 3]}},
        }
        admin.create_topics(topics, wait_for_metadata=True)
    removed.stop()
    wait_for("broker 4 to leave", lambda: lab.registered() == [1, 2, 3], 60)
    lab.client.create("/admin/delete_topics/stuck")
    time.sleep(3)  # let the controller delete the other replicas
    lab.client.delete("/controller")

    def counts_as_offline():
        return 2 in [host.metric(OFFLINE_PARTITIONS) for host in lab.hosts[:3]]

    wait_for("the new controller's count", counts_as_offline, 60)


def test_roll_finishes_in_silence_although_a_deletion_is_stuck(boot):
    lab = boot(Lab, brokers=4)
    leave_deletion_stuck(lab)
    pids = {host.id: host.pid for host in lab.hosts[:3]}
    connection = f"--zookeeper {lab.zookeeper}"

    health = lab.run(*connection.split(), "--health", *AS_JSON.split())
    print(health.output)
    rolled = run(lab, f"{connection} --quiet --unhealthy-time-limit 40")

    assert health.exit_code == 0
    assert json.loads(health.stdout)["partitions"]["offline"] == 0
    assert rolled.output == ""
    assert all(host.pid != pids[host.id] for host in lab.hosts[:3])
    assert lab.client.get_children("/admin/delete_topics") == ["stuck"]


class AclLab(Lab):
    def _settings_of(self, node, mode):
        return super()._settings_of(node, mode) | {
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": "User:ANONYMOUS",
        }


def test_broker_that_denies_the_controller_is_restarted_first_after_the_fix(boot):
    lab = boot(AclLab)
    pids = lab.pids()

    edit(lab.hosts, "User:ANONYMOUS", "User:ANONYMOUS,User:alice")
    stopped = run(lab, f"{NO_METRICS} --unhealthy-time-limit 70", ExitCode.ENDED_EARLY)

    (first,) = lab.observer.nodes_with_new_pid()
    edit(lab.hosts, ",User:alice", ";User:alice")
    resumed = resume(lab, stopped)
    assert f"Broker {first} is running, but is in no ISR" in stopped.last_message
    assert "super.users" in stopped.last_message
    assert_finished(lab, resumed, pids)


def upgrade_option():
    """Return the option that makes the next start of a broker run Kafka 3.9."""
    old, new = (str(fetch_jars(version).directory) for version in ("2.8", "3.9"))
    return f"""--while-stopped 'sed -i s,{old},{new},g "$LAB_HOST/{LAUNCH_SCRIPT}"'"""


def test_pinned_upgrade_that_keeps_its_addresses_prints_no_warning(boot):
    class OldLinesLab(Lab):
        def _settings_of(self, node, mode):
            old_lines = {"port": KAFKA_PORT, "advertised.host.name": node.address, PIN: "2.8"}
            return super()._settings_of(node, mode) | old_lines

    lab = boot(OldLinesLab, version="2.8")

    with Producer(lab.broker_list, TOPIC) as producer:
        result = run(lab, f"{NO_METRICS} {upgrade_option()}")
        produced = producer.finish()

    assert result.stdout.count("with Kafka 3.9.1 instead of 2.8.2") == 3
    assert result.stderr == ""
    assert_no_data_loss(produced)


def test_unpinned_upgrade_stops_at_the_first_broker_and_names_the_pin(boot):
    lab = boot(Lab, version="2.8")
    pids = lab.pids()

    with Producer(lab.broker_list, TOPIC) as producer:
        options = f"{NO_METRICS} {upgrade_option()} --unhealthy-time-limit"
        stopped = run(lab, f"{options} 75", ExitCode.ENDED_EARLY)
        (first,) = lab.observer.nodes_with_new_pid()
        others = ",".join(str(node) for node in pids if node != first)
        dry_run = run(lab, f"{options} 10 --broker-ids {others} --dry-run", ExitCode.REFUSED)
        later = run(lab, f"{options} 10 --broker-ids {others}", ExitCode.REFUSED)
        without_fix = resume(lab, stopped)

        assert without_fix.exit_code == ExitCode.ENDED_EARLY
        assert lab.observer.nodes_with_new_pid() == [first]
        for result in (stopped, dry_run, later, without_fix):
            assert f"Broker {first} is running, but is in no ISR" in result.last_message
            assert PIN in result.last_message
            assert "--accept-out-of-sync" not in result.output

        edit(lab.hosts, "", f"{PIN}=2.8\n")
        assert_finished(lab, resume(lab, without_fix), pids)
        assert_no_data_loss(producer.finish())


def test_upgrade_stops_at_the_first_broker_that_has_moved_to_another_address(boot):
    """Clients reach each broker through a forwarded port, which only `advertised.port` names."""
    ports = {}
    with ExitStack() as stack:

        class ForwardedLab(Lab):
            def _settings_of(self, node, mode):
                relay = Relay((node.address, KAFKA_PORT))
                ports[node] = stack.enter_context(listening(relay.serve, node.address))
                old_lines = {"advertised.host.name": node.address, "advertised.port": ports[node]}
                return super()._settings_of(node, mode) | old_lines | {PIN: "2.8"}

        lab = boot(ForwardedLab, version="2.8")
        pids = lab.pids()

        stopped = run(lab, f"{NO_METRICS} {upgrade_option()} {AS_JSON}", ExitCode.ENDED_EARLY)

        (first,) = [node for node in pids if lab.pids()[node] != pids[node]]
        assert report_of(stopped).incidents == [("configuration-broken", [first])]
        assert "advertised.port" in report_of(stopped).message
        for host, port in ports.items():
            edit([host], "", f"advertised.listeners=PLAINTEXT://{host.address}:{port}\n")
        assert_finished(lab, resume(lab, stopped), pids)
        for host, port in ports.items():
            registration, _stat = lab.client.get(f"/brokers/ids/{host.id}")
            assert json.loads(registration)["port"] == port
