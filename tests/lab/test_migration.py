"""Each roll of a migration from ZooKeeper to KRaft, on a real cluster."""

import signal
import textwrap
from collections.abc import Callable, Sequence
from pathlib import Path

from tests.support.clusters.lab_rolls import CONTROLLER_COMMANDS, assert_no_data_loss

from .base import TOPIC
from .command import CompletedRun, ExitCode, run_printed_command
from .daemon import wait_for
from .fault_matrix_run import START
from .lab import IN_MIGRATION, Lab, Mode
from .producer import Producer, ProducerResult

QUICK_CHECKS = ("--no-confirm", "--check-interval", "0.5", "--check-count", "2")
ROLL_TIMEOUT = 300.0  # s
STEP_TIMEOUT = 60.0  # s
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
BeginMigration = Callable[..., Lab]


def zookeeper_options(lab: Lab) -> tuple[str, ...]:
    return ("--zookeeper", lab.zookeeper)


def kafka_options(lab: Lab) -> tuple[str, ...]:
    return ("--bootstrap-server", lab.bootstrap)


def roll_under_writes(lab: Lab, *arguments: str) -> tuple[CompletedRun, ProducerResult]:
    """Roll while a producer writes with acks=all, and return the results of both."""
    lab.observer.clear()
    with Producer(lab.broker_list, TOPIC) as producer:
        result = lab.run(*QUICK_CHECKS, *arguments, timeout=ROLL_TIMEOUT)
        return result, producer.finish()


def assert_lossless_roll(
    lab: Lab, result: CompletedRun, produced: ProducerResult, order: Sequence[int] = (1, 2, 3)
) -> None:
    """Check that each node was restarted once, one at a time, and that no record was lost.

    This counts processes instead of relying on BrokerState. The Jolokia agent that reports the
    state has only one thread, which JMXProxy keeps busy during a run with --zookeeper.
    """
    assert result.exit_code == 0, result.output
    assert lab.observer.restarted() == list(order), result.output
    assert min(len(sample.pids) for sample in lab.observer.history()) == len(lab.nodes) - 1
    assert_no_data_loss(produced)
    assert result.stdout.endswith(" [done]\n")


def wait_for_kraft(lab: Lab) -> None:
    wait_for("KRaft leads", lambda: lab.migration_state() == IN_MIGRATION, STEP_TIMEOUT)


def test_roll_migrates_zookeeper_brokers_to_kraft(begin_migration: BeginMigration) -> None:
    """The brokers run in ZooKeeper mode, and their files are switched to KRaft mode. The roll must
    restart them one at a time without data loss, and leave none registered in ZooKeeper."""
    lab = begin_migration(Mode.MIGRATING, controllers=1)
    lab.configure(Mode.KRAFT)

    result, produced = roll_under_writes(lab, *kafka_options(lab))

    assert_lossless_roll(lab, result, produced)
    assert lab.observer.max_down_at_once() == 1
    # The cluster became healthy again between one restart and the next.
    assert min(lab.observer.healthy_durations()) > 0
    assert lab.registered() == []


def test_every_roll_of_a_kraft_migration_succeeds_without_data_loss(
    begin_migration: BeginMigration,
) -> None:
    lab = begin_migration(Mode.ZOOKEEPER, controllers=3)
    refused_run = lab.run(*QUICK_CHECKS, *kafka_options(lab))
    assert refused_run.exit_code == ExitCode.REFUSED, refused_run.output
    assert refused_run.code == "cluster-on-zookeeper", refused_run.output

    # Roll 1 enables the migration on the brokers. Once KRaft leads, --zookeeper is refused.
    lab.configure(Mode.MIGRATING)
    result, produced = roll_under_writes(lab, *zookeeper_options(lab))
    assert_lossless_roll(lab, result, produced)

    wait_for_kraft(lab)
    refused_run = lab.run(*QUICK_CHECKS, *zookeeper_options(lab))
    assert refused_run.exit_code == ExitCode.REFUSED, refused_run.output
    assert refused_run.code == "migration-kraft-leads", refused_run.output
    assert f"`--bootstrap-server {lab.bootstrap}`" in refused_run.last_line

    # Roll 2 moves the brokers to KRaft mode.
    lab.configure(Mode.KRAFT)
    result, produced = roll_under_writes(lab, *kafka_options(lab))
    assert_lossless_roll(lab, result, produced)

    # Roll 3 removes ZooKeeper from controllers 101 to 103, which may restart in any order.
    lab.finalize()
    result, produced = roll_under_writes(
        lab, *kafka_options(lab), "--roles", "controllers", *CONTROLLER_COMMANDS
    )
    assert_lossless_roll(lab, result, produced, order=lab.observer.restarted())
    assert sorted(lab.observer.restarted()) == [101, 102, 103]
    assert lab.migration_state() != IN_MIGRATION


def test_run_over_zookeeper_locks_out_runs_over_kafka_once_kraft_leads(
    begin_migration: BeginMigration, tmp_path: Path
) -> None:
    """A run with --zookeeper restarts broker 3, the last broker without the migration settings. The
    KRaft controller then takes over, so runs with --bootstrap-server become possible. The first run
    also takes the lock in Kafka, so such a second run must be refused.

    TASK keeps the first run waiting at its last step. It creates the file `inside`, and blocks
    until the file `released` exists.
    """
    lab = begin_migration(Mode.ZOOKEEPER, controllers=1)
    lab.configure(Mode.MIGRATING)
    for host in lab.hosts[:2]:
        host.restart()
        lab.wait_healthy()
    (tmp_path / "staytask.py").write_text(textwrap.dedent(TASK))
    arguments = (*QUICK_CHECKS, *zookeeper_options(lab), "--broker-ids", "3", "--task", "staytask")
    run = lab.launch(*arguments, cwd=tmp_path)
    wait_for("the run is at its last step", (tmp_path / "inside").exists, ROLL_TIMEOUT)
    wait_for_kraft(lab)

    refused_run = lab.run(*QUICK_CHECKS, *kafka_options(lab))

    assert refused_run.exit_code == ExitCode.LOCKED, refused_run.output
    assert "at broker 3" in refused_run.last_line, refused_run.output

    (tmp_path / "released").touch()
    assert run.finish(ROLL_TIMEOUT).exit_code == 0


def test_interrupted_migration_roll_continues_with_its_resume_command(
    begin_migration: BeginMigration,
) -> None:
    """A roll that moves the brokers to KRaft mode gets SIGTERM while broker 1 starts. Its resume
    command must migrate brokers 2 and 3, without restarting broker 1 again."""
    lab = begin_migration(Mode.MIGRATING, controllers=1)
    lab.configure(Mode.KRAFT)
    run = lab.launch(*QUICK_CHECKS, *kafka_options(lab))
    wait_for("broker 1 is started", lambda: bool(lab.hosts[0].call_times(START)), ROLL_TIMEOUT)
    run.send(signal.SIGTERM)
    interrupted_run = run.finish(ROLL_TIMEOUT)
    assert interrupted_run.exit_code == 128 + signal.SIGTERM, interrupted_run.output
    assert lab.observer.restarted() == [1]
    # Only the brokers that have not migrated yet are registered in ZooKeeper.
    assert lab.registered() == [2, 3]

    (resume_command,) = interrupted_run.commands
    result = run_printed_command(resume_command, lab.env, ROLL_TIMEOUT)
    assert result.exit_code == 0, result.output
    assert "still in ZooKeeper mode: broker 2 (" in result.stderr
    assert lab.observer.restarted() == [1, 2, 3]
    assert lab.registered() == []


def test_rollback_to_zookeeper_mode_works_over_kafka(begin_migration: BeginMigration) -> None:
    """The test moves the brokers to KRaft mode without the tool. It then reverts their properties
    files to `Mode.MIGRATING`, in which brokers use ZooKeeper. A roll with --bootstrap-server must
    bring the brokers back to ZooKeeper mode without data loss."""
    lab = begin_migration(Mode.MIGRATING, controllers=1)
    lab.configure(Mode.KRAFT)
    for host in lab.hosts:
        host.restart()
        lab.wait_healthy()
    lab.configure(Mode.MIGRATING)

    result, produced = roll_under_writes(lab, *kafka_options(lab))

    assert_lossless_roll(lab, result, produced)
    # All brokers are registered in ZooKeeper again.
    assert lab.registered() == [1, 2, 3]
