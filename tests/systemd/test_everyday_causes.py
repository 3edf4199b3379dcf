"""A roll names a wrong address, a failed disk and a full one. The tests follow its advice."""

import re
import signal
import time

import pytest

from tests.lab.command import ExitCode, environment, run_printed_command
from tests.lab.daemon import wait_for
from tests.support.clusters.systemd_runs import (
    STEP_TIMEOUT,
    launch,
    run_in_shell,
    temporarily_edited,
)

from .fleet import RUN_TIMEOUT, TOPIC
from .network import on_the_bridge
from .rootfs import OPERATOR, SERVICE_USER


def roll(fleet, *arguments):
    result = fleet.roll(*arguments)
    print(result.output)
    return result


def with_line(node, line):
    return temporarily_edited(
        node.system.root / node.properties[1:], lambda text: f"{text}{line}\n"
    )


def test_broker_that_advertises_localhost_is_named_and_the_advice_restores_it(fleet):
    with with_line(fleet.nodes[2], "advertised.listeners=PLAINTEXT://localhost:9092"):
        plan = roll(fleet, "--dry-run", "--quiet")
        result = roll(fleet, "--broker-ids=2,1", "--unhealthy-time-limit=70")

    assert plan.exit_code == 0
    assert "CANNOT CONNECT" in plan.output
    assert result.exit_code == ExitCode.BROKER_DOWN
    assert "advertises localhost:9092 instead of 192.0.2.12:9092" in result.last_message
    assert "wait until it is back" not in result.output
    (warning,) = [line for line in result.output.splitlines() if line.endswith("[not-serving]")]

    for command in re.findall("`(ssh .*?)`", warning):
        with on_the_bridge():
            assert run_printed_command(command, environment(fleet.home)).exit_code == 0
    fleet.wait_healthy()
    repaired = roll(fleet, "--dry-run", "--quiet")
    assert (repaired.exit_code, repaired.output) == (0, "")


def test_plan_warns_of_a_lost_advertised_address_and_a_new_protocol(fleet):
    node = fleet.nodes[2]
    any_address = node.system.run(f"grep ^listeners= {node.properties}").replace(
        "192.0.2.12", "", 1
    )
    with with_line(node, "advertised.listeners=PLAINTEXT://192.0.2.12:9092"):
        assert roll(fleet, "--broker-ids=2", "--quiet").output == ""

    assert roll(fleet, "--dry-run", "--quiet").output == ""  # `listeners` has the same address
    with with_line(node, any_address):
        assert "ANOTHER ADDRESS" in roll(fleet, "--dry-run", "--quiet").output
    with with_line(node, "listener.security.protocol.map=PLAINTEXT:SSL,CONTROLLER:PLAINTEXT"):
        assert "CANNOT REPLICATE" in roll(fleet, "--dry-run", "--quiet").output


@pytest.fixture
def second_disk(fleet):
    """Give broker 2 a second log directory with one partition, and return that directory."""
    node = fleet.nodes[2]
    first = f"{node.data}/data"
    second = f"{node.data}/second"
    with with_line(node, f"log.dirs={first},{second}"):
        node.system.run(
            f"systemctl stop kafka && mkdir {second} && mv {first}/{TOPIC}-0 {second} && "
            f"grep -v directory.id {first}/meta.properties > {second}/meta.properties && "
            f"chown -R {SERVICE_USER} {second} && systemctl start kafka"
        )
        fleet.wait_healthy()
        yield second
    node.system.run(f"systemctl stop kafka; mv {second}/*-[0-9]* {first}; rm -r {second}")


def test_failed_disk_is_named_and_its_broker_is_restarted_after_the_repair(fleet, second_disk):
    system = fleet.nodes[2].system
    assert "failed disk" not in roll(fleet).output

    system.run(f"chmod 000 {second_disk}")
    wait_for("the directory is offline", lambda: "failed disk" in fleet.health().output, 120)
    assert "failed disk" in roll(fleet, "--dry-run", "--quiet").output
    dry_run = roll(fleet, "--dry-run")
    assert dry_run.exit_code == 0
    assert "the cluster is healthy" not in dry_run.output.splitlines()[-1]

    failed = roll(fleet, "--unhealthy-time-limit=80")
    assert failed.exit_code == ExitCode.ENDED_EARLY
    assert re.search("Broker 2 is running, but .*orders-0.*failed disk", failed.last_message)

    system.run(f"chmod 755 {second_disk}")
    resumed = run_in_shell(fleet, failed.commands[-1])
    assert resumed.exit_code == 0, resumed.output
    assert "failed disk" not in roll(fleet, "--dry-run").output


def test_error_of_a_broker_that_goes_down_again_is_quoted_from_a_long_journal(fleet):
    node = fleet.nodes[2]
    node.system.run(f"usermod -G adm {OPERATOR}")
    lines_before = len(node.journal(10**6).splitlines())
    try:
        run = launch(fleet, "--broker-ids=2", "--check-count=60", "--unhealthy-time-limit=60")
        run.wait_for("is back", STEP_TIMEOUT)
        # Kafka writes its next checkpoint through this name, within 5 s.
        checkpoint = f"{node.data}/data/replication-offset-checkpoint.tmp"
        node.system.run(f"ln -sf /dev/full {checkpoint}")
        result = run.finish(RUN_TIMEOUT)
    finally:
        node.system.run(f"usermod -G '' {OPERATOR}; rm -f {node.data}/data/*.tmp")

    print(result.output)
    assert len(node.journal(10**6).splitlines()) - lines_before > 500
    assert re.search("went down again. Its log says: .*No space left", result.output)


def test_frozen_broker_can_be_rolled_once_it_was_stopped_and_started(fleet):
    node = fleet.nodes[2]
    node.signal(signal.SIGSTOP)
    time.sleep(15)  # it is fenced after 9 s

    assert "hung process" in roll(fleet, "--broker-ids=2").last_message

    node.system.run("systemctl stop kafka && systemctl start kafka", timeout=STEP_TIMEOUT)
    fleet.wait_healthy()
    assert roll(fleet, "--broker-ids=2").exit_code == 0
