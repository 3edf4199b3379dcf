"""The essential features, on one KRaft cluster and one ZooKeeper cluster that each boot once.

The default run includes the two tests marked ``plain_roll``, and ``nightly`` includes all.
"""

import json
import signal
import textwrap
from pathlib import Path

import pytest
from kafka.admin import ACLOperation, ResourceType  # type: ignore[import-untyped,unused-ignore]

from tests.support.clusters.lab_batches import (
    ARGUMENTS,
    CHECKS,
    RACKS,
    all_writes_acknowledged,
    in_two_racks,
)
from tests.support.readers.html_report import text_of

from .base import LOCK_GROUP, TOPIC, BaseLab
from .command import CompletedRun, ExitCode, run_printed_command
from .daemon import wait_for
from .fault_matrix_run import START, STOP
from .kraft import Acl, KraftLab
from .lab import Lab
from .producer import Producer

STEP_TIMEOUT = 60.0  # s to wait for a run to reach a step
# With this interval, the run holds the lock but stops no broker during the test.
SLOW_CHECKS = ("--check-interval", "60")
UNDER_REPLICATED = ("kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions", "Value")
# The minimum ACLs that the tool needs.
REQUIRED_ACLS: list[Acl] = [
    (ResourceType.CLUSTER, "kafka-cluster", ACLOperation.DESCRIBE),
    (ResourceType.TOPIC, "*", ACLOperation.DESCRIBE),
    (ResourceType.GROUP, LOCK_GROUP, ACLOperation.READ),
]
TASK = """
    from argparse import ArgumentParser
    from pathlib import Path
    from kafka_utils.kafka_rolling_restart.task import PostStopTask, PreStopTask

    class Before(PreStopTask):
        def parse_args(self, args):
            parser = ArgumentParser()
            parser.add_argument("--file", type=Path)
            return parser.parse_args(args)

        def run(self, host):
            with self.args.file.open("a") as file:
                file.write(f"{type(self).__name__} {host}\\n")

    class After(PostStopTask):
        parse_args = Before.parse_args
        run = Before.run
"""


def assert_refused(lab: BaseLab, result: CompletedRun, exit_code: int, expected_error: str) -> None:
    assert result.exit_code == exit_code, result.output
    assert expected_error in result.stderr, result.output
    assert lab.service_calls() == []
    assert lab.observer.downs() == []


@in_two_racks
class TestKraft:
    def test_no_broker_is_stopped_for_a_configuration_that_cannot_start(
        self, kraft_lab: KraftLab
    ) -> None:
        host = kraft_lab.hosts[1]
        host.service.reads_configuration = True
        file = host.directory / "server.properties"
        text = file.read_text()
        file.write_text(f"{text}min.insync.replicas=two\n")

        try:
            result = kraft_lab.run(*ARGUMENTS)
        finally:
            file.write_text(text)

        assert_refused(
            kraft_lab, result, ExitCode.REFUSED, "Invalid value two for configuration min.insync"
        )

    @pytest.mark.plain_roll
    def test_brokers_of_a_rack_are_restarted_together_and_no_write_is_refused(
        self, kraft_lab: KraftLab, tmp_path: Path
    ) -> None:
        """The lab has four brokers in two racks, so the roll has two batches of two."""
        html_report = tmp_path / "roll.html"
        metrics = tmp_path / "roll.prom"
        events = tmp_path / "events"
        report_options = ("--report-html", str(html_report), "--metrics-file", str(metrics))
        commands = ("--notify", f"cat >> {events}")
        commands += ("--while-stopped", f"echo {{id}} >> {tmp_path}/upgraded")

        with Producer(kraft_lab.broker_list, TOPIC) as producer:
            result = kraft_lab.run(*ARGUMENTS, "--max-unavailable", "2", *report_options, *commands)
            assert result.exit_code == 0, result.output
            produced = producer.finish()

        assert result.code == "done", result.output
        assert sorted((tmp_path / "upgraded").read_text().split()) == ["1", "2", "3", "4"]
        assert all_writes_acknowledged(produced), produced
        restarted = kraft_lab.observer.restarted()
        assert [set(restarted[:2]), set(restarted[2:4])] == RACKS
        assert kraft_lab.observer.max_down_at_once() == 2
        # The HTML report, the metrics file and --notify also report the roll.
        assert "Done all 4 brokers in the plan were restarted" in text_of(html_report.read_text())
        assert 'brokers{cluster="lab/main",state="restarted"} 4\n' in metrics.read_text()
        event_names = [json.loads(event)["event"] for event in events.read_text().splitlines()]
        assert event_names == ["begin", "end"]

    def test_restart_works_with_sasl_over_tls_and_ssh_and_three_acls(
        self, kraft_lab: KraftLab
    ) -> None:
        kraft_lab.add_user("roller", "correct horse", REQUIRED_ACLS)
        bootstrap = ("--bootstrap-server", kraft_lab.secure_bootstrap)
        wrong_credentials = kraft_lab.client_properties("roller", "wrong")
        refused_run = kraft_lab.run(*bootstrap, "--command-config", str(wrong_credentials), *CHECKS)
        assert_refused(kraft_lab, refused_run, ExitCode.REFUSED, "roller")

        valid_credentials = kraft_lab.client_properties("roller", "correct horse")
        result = kraft_lab.run(
            *bootstrap,
            "--over-ssh",
            "--command-config",
            str(valid_credentials),
            *CHECKS,
            "--broker-ids",
            "2",
        )
        assert result.exit_code == 0, result.output
        assert kraft_lab.observer.restarted() == [2]
        assert "horse" not in result.output

    def test_dry_run_shows_the_plan_and_touches_nothing(self, kraft_lab: KraftLab) -> None:
        result = kraft_lab.run("--bootstrap-server", kraft_lab.bootstrap, "--dry-run")

        assert result.exit_code == 0, result.output
        assert result.code == "dry-run-passed", result.output
        assert all(host.address in result.stdout for host in kraft_lab.nodes)
        assert kraft_lab.service_calls() == []

    def test_second_run_reports_who_holds_the_lock(self, kraft_lab: KraftLab) -> None:
        # The slow checks keep the first run waiting with the lock, before it stops any broker.
        first_run = kraft_lab.launch(*ARGUMENTS, *SLOW_CHECKS)
        first_run.wait_for("waiting for 2 healthy checks", STEP_TIMEOUT)
        result = kraft_lab.run(*ARGUMENTS)
        assert_refused(kraft_lab, result, ExitCode.LOCKED, f"pid {first_run.pid}, since")

        first_run.send(signal.SIGTERM)
        assert first_run.finish(STEP_TIMEOUT).exit_code == 128 + signal.SIGTERM


class TestZooKeeper:
    @pytest.mark.plain_roll
    def test_one_broker_at_a_time_is_restarted_and_no_write_is_refused(self, lab: Lab) -> None:
        with Producer(lab.broker_list, TOPIC) as producer:
            result = lab.run(*ARGUMENTS)
            assert result.exit_code == 0, result.output
            produced = producer.finish()

        assert result.stderr == "", result.output
        assert result.code == "done"
        assert result.commands == ()
        assert all_writes_acknowledged(produced), produced
        assert lab.observer.restarted() == [1, 2, 3]
        assert lab.observer.nodes_with_new_pid() == [1, 2, 3]
        assert lab.observer.max_down_at_once() == 1
        # The cluster became healthy again between one restart and the next.
        assert min(lab.observer.healthy_durations()) > 0

    def test_ctrl_c_waits_for_the_broker_and_the_resume_command_restarts_the_rest(
        self, lab: Lab
    ) -> None:
        run = lab.launch(*ARGUMENTS, "--broker-ids", "1,2")
        run.wait_for("the stop command finished", STEP_TIMEOUT)
        run.send(signal.SIGINT)
        result = run.finish(STEP_TIMEOUT)
        assert result.exit_code == 128 + signal.SIGINT, result.output
        assert lab.observer.restarted() == [1]
        assert lab.hosts[0].is_up()
        assert result.commands == (result.last_line,)

        resumed_run = run_printed_command(result.last_line, lab.env)
        assert resumed_run.exit_code == 0, resumed_run.output
        assert lab.observer.restarted() == [1, 2]

    def test_failed_start_is_retried_until_the_broker_is_back(self, lab: Lab) -> None:
        lab.hosts[1].service.start_mode = ["fail", "normal"]

        result = lab.run(*ARGUMENTS, "--broker-ids", "2")

        assert result.exit_code == 0, result.output
        assert "[start-failed]" in result.stderr
        assert len(lab.hosts[1].call_times(START)) == 2
        assert lab.observer.restarted() == [2]

    def test_broker_is_restarted_even_if_ssh_disconnects_during_the_stop(self, lab: Lab) -> None:
        host = lab.hosts[2]
        # The stop command blocks until the hold is cleared, so SSH disconnects while it runs.
        host.service.hold = STOP
        run = lab.launch_live("--cluster-type", "lab", *CHECKS, "--broker-ids", "3")
        wait_for(
            "the stop command runs", lambda: bool(host.call_times(STOP)), STEP_TIMEOUT, host.log
        )
        host.sshd.drop_connections()
        host.service.hold = None

        result = run.finish(STEP_TIMEOUT * 2)

        assert result.exit_code == 0, result.output
        assert lab.observer.restarted() == [3]
        # `launch_live` uses a terminal. The tool must show its live progress there, and restore the
        # terminal on exit.
        assert run.terminal_problem == ""

    def test_tasks_run_around_the_stop(self, lab: Lab, tmp_path: Path) -> None:
        """TASK defines the pre-stop task Before and the post-stop task After. Each appends its name
        and the host to --file. `--skip 2` leaves only broker 3 in the plan."""
        (tmp_path / "labtask.py").write_text(textwrap.dedent(TASK))
        tasks = ("--task", "labtask", "--task-args", "--file done")

        result = lab.run(*ARGUMENTS, *tasks, "--skip", "2", cwd=tmp_path)

        assert result.exit_code == 0, result.output
        address = lab.hosts[2].address
        assert (tmp_path / "done").read_text() == f"Before {address}\nAfter {address}\n"
        assert lab.observer.restarted() == [3]

    def test_unhealthy_cluster_is_refused(self, lab: Lab) -> None:
        lab.hosts[0].jmxproxy.override = {UNDER_REPLICATED: 6}
        result = lab.run(*ARGUMENTS, "--unhealthy-time-limit", "3")
        assert_refused(
            lab, result, ExitCode.REFUSED, "6 under-replicated partitions (6 led by broker 1)"
        )

    def test_after_a_kill_the_next_run_names_the_broker_that_may_be_down(self, lab: Lab) -> None:
        lab.hosts[1].service.start_mode = "stuck"
        run = lab.launch(*ARGUMENTS, "--broker-ids", "2")
        wait_for("the start is called", lambda: bool(lab.hosts[1].call_times(START)), STEP_TIMEOUT)
        run.send(signal.SIGKILL)
        run.finish(STEP_TIMEOUT)
        lab.delete_stale_locks()  # the killed run's lock would last another 10 s

        result = lab.run(*ARGUMENTS, "--dry-run")

        assert f"broker 2 ({lab.hosts[1].address}) may be DOWN" in result.stderr, result.output
