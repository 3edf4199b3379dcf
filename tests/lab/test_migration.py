"""Each roll of a migration from ZooKeeper to KRaft, on a real cluster."""

import signal
import textwrap
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.support.clusters.lab_rolls import CONTROLLERS, assert_no_data_loss

from .base import TOPIC
from .command import CompletedRun, run_printed_command
from .daemon import wait_for
from .fault_matrix_run import START
from .lab import IN_MIGRATION, Lab, Mode
from .producer import Produced, Producer

QUICK = ("--no-confirm", "--check-interval", "0.5", "--check-count", "2")
ROLL_TIMEOUT = 300.0  # s
MOMENT_TIMEOUT = 60.0  # s
# This task holds the run at its last step until the file `released` exists.
TASK = """
    import time
    from pathlib import Path
    from kafka_rolling_restart.task import PostStartTask

    class Stay(PostStartTask):
        def run(self, host):
            Path("inside").touch()
            deadline = time.monotonic() + 120
            while not Path("released").exists() and time.monotonic() < deadline:
                time.sleep(0.02)
"""
Begin = Callable[[Mode, int], Lab]


def over_zookeeper(lab: Lab) -> tuple[str, ...]:
    return ("--zookeeper", lab.zookeeper)


def over_kafka(lab: Lab) -> tuple[str, ...]:
    return ("--bootstrap-server", lab.bootstrap)


def roll(lab: Lab, *arguments: str) -> tuple[CompletedRun, Produced]:
    """Roll while a producer writes with acks=all, and return the results of both."""
    lab.observer.clear()
    with Producer(lab.broker_list, TOPIC) as producer:
        finished = lab.run(*QUICK, *arguments, timeout=ROLL_TIMEOUT)
        return finished, producer.finish()


def it_was_a_whole_roll(
    lab: Lab, finished: CompletedRun, produced: Produced, order: Sequence[int] = (1, 2, 3)
) -> None:
    """Check that each node was restarted once, one at a time, and that no record was lost.

    This counts processes instead of relying on BrokerState. The Jolokia agent that reports the
    state has only one thread, which JMXProxy keeps busy during a run with --zookeeper.
    """
    assert finished.exit_code == 0, finished.output
    assert lab.observer.restarted() == list(order), finished.output
    assert min(len(seen.pids) for seen in lab.observer.history()) == len(lab.nodes) - 1
    assert assert_no_data_loss(produced), produced
    assert finished.stdout.endswith(" [done]\n")


def wait_for_kraft(lab: Lab) -> None:
    wait_for("KRaft leads", lambda: lab.migration_state() == IN_MIGRATION, MOMENT_TIMEOUT)


def test_roll_migrates_zookeeper_brokers_to_kraft(begin_migration: Begin) -> None:
    lab = begin_migration(Mode.MIGRATING, 1)
    lab.configure(Mode.KRAFT)
    finished, produced = roll(lab, *over_kafka(lab))
    it_was_a_whole_roll(lab, finished, produced)
    assert lab.observer.most_down() == 1 and min(lab.observer.healthy_stretches()) > 0
    assert lab.registered() == []


def test_a_cluster_is_taken_through_every_roll_of_its_migration(begin_migration: Begin) -> None:
    lab = begin_migration(Mode.ZOOKEEPER, 3)
    refused = lab.run(*QUICK, *over_kafka(lab))
    assert (refused.exit_code, refused.code) == (3, "cluster-on-zookeeper"), refused.output

    lab.configure(Mode.MIGRATING)
    finished, produced = roll(lab, *over_zookeeper(lab))
    it_was_a_whole_roll(lab, finished, produced)
    wait_for_kraft(lab)
    refused = lab.run(*QUICK, *over_zookeeper(lab))
    assert (refused.exit_code, refused.code) == (3, "migration-kraft-leads"), refused.output
    assert f"`--bootstrap-server {lab.bootstrap}`" in refused.last_line

    lab.configure(Mode.KRAFT)
    finished, produced = roll(lab, *over_kafka(lab))
    it_was_a_whole_roll(lab, finished, produced)

    lab.finalize()
    finished, produced = roll(lab, *over_kafka(lab), "--roles", "controllers", *CONTROLLERS)
    it_was_a_whole_roll(lab, finished, produced, lab.observer.restarted())
    assert sorted(lab.observer.restarted()) == [101, 102, 103]
    assert lab.migration_state() != IN_MIGRATION


def test_run_over_zookeeper_locks_out_runs_over_kafka_once_kraft_leads(
    begin_migration: Begin, tmp_path: Path
) -> None:
    lab = begin_migration(Mode.ZOOKEEPER, 1)
    lab.configure(Mode.MIGRATING)
    for host in lab.hosts[:2]:
        host.restart()
        lab.wait_healthy()
    (tmp_path / "staytask.py").write_text(textwrap.dedent(TASK))
    arguments = (*QUICK, *over_zookeeper(lab), "--broker-ids", "3", "--task", "staytask")
    run = lab.launch(*arguments, cwd=tmp_path)
    wait_for("the last step", (tmp_path / "inside").exists, ROLL_TIMEOUT)
    wait_for_kraft(lab)
    refused = lab.run(*QUICK, *over_kafka(lab))
    assert refused.exit_code == 6 and "at broker 3" in refused.last_line, refused.output
    (tmp_path / "released").touch()
    assert run.finish(ROLL_TIMEOUT).exit_code == 0


def test_interrupted_migration_roll_continues_with_its_resume_command(
    begin_migration: Begin,
) -> None:
    lab = begin_migration(Mode.MIGRATING, 1)
    lab.configure(Mode.KRAFT)
    run = lab.launch(*QUICK, *over_kafka(lab))
    wait_for("the first is started", lambda: bool(lab.hosts[0].called(START)), ROLL_TIMEOUT)
    run.send(signal.SIGTERM)
    ended = run.finish(ROLL_TIMEOUT)
    assert ended.exit_code == 128 + signal.SIGTERM, ended.output
    assert (lab.observer.restarted(), lab.registered()) == ([1], [2, 3])
    (line,) = ended.commands
    finished = run_printed_command(line, lab.env, ROLL_TIMEOUT)
    assert finished.exit_code == 0, finished.output
    assert "still in ZooKeeper mode: broker 2 (" in finished.stderr
    assert (lab.observer.restarted(), lab.registered()) == ([1, 2, 3], [])


def test_rollback_to_zookeeper_mode_works_over_kafka(begin_migration: Begin) -> None:
    lab = begin_migration(Mode.MIGRATING, 1)
    lab.configure(Mode.KRAFT)
    for host in lab.hosts:
        host.restart()
        lab.wait_healthy()
    lab.configure(Mode.MIGRATING)
    finished, produced = roll(lab, *over_kafka(lab))
    it_was_a_whole_roll(lab, finished, produced)
    assert lab.registered() == [1, 2, 3]
