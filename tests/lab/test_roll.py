"""Rolls of real ZooKeeper clusters, verified by an observer that is independent of the tool."""

import signal
import socket
import time
from pathlib import Path

import pytest

from tests.support.clusters.lab_batches import all_writes_acknowledged
from tests.support.clusters.lab_rolls import QUICK_CHECKS, wait_for_call

from .base import TOPIC
from .cache import on_labs
from .command import ExitCode, environment
from .fault_matrix_run import STOP
from .host_scripts.process import wait_until
from .lab import Lab
from .producer import Producer
from .terminal import Terminal
from .zookeeper import LOGIN, PORT, ZooKeeperServer


@on_labs("lab", {"brokers": 4, "racks": 2})
def test_brokers_of_a_rack_are_restarted_together_and_no_write_is_refused(lab: Lab) -> None:
    """Brokers 1 and 3 are in one rack, and brokers 2 and 4 are in the other. With --max-unavailable
    2, the tool must restart one whole rack at a time."""
    with Producer(lab.broker_list, TOPIC) as producer:
        result = lab.run(*QUICK_CHECKS, "--max-unavailable", "2")
        produced = producer.finish()

    assert result.exit_code == 0, result.output
    restarted = lab.observer.restarted()
    assert [set(restarted[:2]), set(restarted[2:])] == [{1, 3}, {2, 4}], result.output
    assert lab.observer.max_down_at_once() == 2, produced
    assert all_writes_acknowledged(produced), produced


@on_labs("lab", {"zookeepers": 3})
def test_roll_survives_a_crash_of_the_zookeeper_leader(lab: Lab) -> None:
    run = lab.launch(*QUICK_CHECKS)
    wait_for_call(lab.hosts[0], STOP)
    leader = next(server for server in lab.ensemble if is_leader(server))
    leader.kill()

    result = run.finish(timeout=200)

    assert result.exit_code == 0, result.output
    assert lab.observer.restarted() == [1, 2, 3], result.output
    assert lab.observer.max_down_at_once() == 1, result.output


def is_leader(server: ZooKeeperServer) -> bool:
    with socket.create_connection((server.address, PORT), timeout=10) as connection:
        connection.sendall(b"srvr")
        with connection.makefile() as response:
            return "Mode: leader" in response.read()


def test_one_of_two_concurrent_runs_exits_at_once_and_names_the_other(lab: Lab) -> None:
    """Two runs race for the lock. The loser must exit and report the winner's pid. The 60 s check
    interval keeps the winner waiting, so it stops no broker. The test repeats the race ten
    times."""
    for _ in range(10):
        runs = [lab.launch(*QUICK_CHECKS, "--check-interval", "60") for _ in range(2)]
        assert wait_until(lambda runs=runs: not all(run.is_running() for run in runs), timeout=30)
        # If both runs were refused by mistake, give the second one time to exit too.
        time.sleep(1.0)
        (winner,) = [run for run in runs if run.is_running()]
        (loser,) = [run.finish(timeout=1) for run in runs if run is not winner]
        assert loser.exit_code == ExitCode.LOCKED, loser.output
        assert loser.code == "another-run", loser.output
        assert f"pid {winner.pid}, " in loser.stderr
        winner.send(signal.SIGTERM)
        assert winner.finish(timeout=30).exit_code == 128 + signal.SIGTERM
    assert lab.observer.downs() == []
    assert lab.service_calls() == []


def test_zookeeper_works_with_tls_and_credentials_and_no_secret_is_printed(lab: Lab) -> None:
    user, password = LOGIN

    result = lab.run(
        *("--zookeeper", lab.secure_zookeeper, "--zookeeper-user", user),
        *("--zookeeper-ca", str(lab.authority.file)),
        *("--zookeeper-cert", str(lab.authority.issue("client")), "--dry-run", "-vv"),
        env={"KAFKA_ROLLING_RESTART_ZOOKEEPER_PASSWORD": password},
    )

    assert result.exit_code == 0, result.output
    assert result.code == "dry-run-passed", result.output
    assert "auth=***" in result.output
    assert password not in result.output


@pytest.mark.parametrize(("term", "can_redraw"), [("xterm", True), ("dumb", False), ("", False)])
def test_terminal_that_cannot_redraw_gets_plain_lines(
    tmp_path: Path, term: str, can_redraw: bool
) -> None:
    unreachable_cluster = ("--zookeeper", "127.0.0.1:1")
    terminal = Terminal(unreachable_cluster, {**environment(tmp_path), "TERM": term})
    assert terminal.finish(timeout=60) == ExitCode.REFUSED
    has_escape_sequences = b"\x1b" in terminal.raw
    assert has_escape_sequences is can_redraw
