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
from .command import CompletedRun, run_printed_command
from .daemon import wait_for
from .fault_matrix_run import START, STOP
from .kraft import KraftLab, Right
from .lab import Lab
from .producer import Producer

pytestmark = pytest.mark.quick

MOMENT = 60.0  # s to wait for a run to reach a step
WAITS = ("--check-interval", "60")  # the run holds the lock, but stops no broker while it waits
UNDER_REPLICATED = ("kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions", "Value")
# The minimum ACLs that the tool needs.
RIGHTS: list[Right] = [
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


def it_was_refused(lab: BaseLab, finished: CompletedRun, status: int, why: str) -> None:
    assert finished.exit_code == status and why in finished.stderr, finished.output
    assert lab.service_calls() == [] and lab.observer.downs() == []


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
            finished = kraft_lab.run(*ARGUMENTS)
        finally:
            file.write_text(text)
        it_was_refused(kraft_lab, finished, 3, "Invalid value two for configuration min.insync")

    @pytest.mark.plain_roll
    def test_brokers_of_a_rack_are_restarted_together_and_no_write_is_refused(
        self, kraft_lab: KraftLab, tmp_path: Path
    ) -> None:
        page, metrics, events = (tmp_path / name for name in ("roll.html", "roll.prom", "events"))
        followed = ("--report-html", str(page), "--metrics-file", str(metrics))
        commands = ("--notify", f"cat >> {events}")
        commands += ("--while-stopped", f"echo {{id}} >> {tmp_path}/upgraded")
        with Producer(kraft_lab.broker_list, TOPIC) as producer:
            finished = kraft_lab.run(*ARGUMENTS, "--max-unavailable", "2", *followed, *commands)
            produced = producer.finish()
        assert finished.exit_code == 0 and finished.code == "done", finished.output
        assert sorted((tmp_path / "upgraded").read_text().split()) == ["1", "2", "3", "4"]
        assert all_writes_acknowledged(produced), produced
        restarted = kraft_lab.observer.restarted()
        assert [set(restarted[at : at + 2]) for at in (0, 2)] == RACKS
        assert kraft_lab.observer.most_down() == 2
        # The HTML report, the metrics file and --notify also report the roll.
        assert "Done all 4 brokers in the plan were restarted" in text_of(page.read_text())
        assert 'brokers{cluster="lab/main",state="restarted"} 4\n' in metrics.read_text()
        told = [json.loads(event)["event"] for event in events.read_text().splitlines()]
        assert told == ["begin", "end"]

    def test_restart_works_with_sasl_over_tls_and_ssh_and_three_acls(
        self, kraft_lab: KraftLab
    ) -> None:
        kraft_lab.add_user("roller", "correct horse", RIGHTS)
        bootstrap = ("--bootstrap-server", kraft_lab.secure_bootstrap)
        wrong = kraft_lab.client_properties("roller", "wrong")
        refused = kraft_lab.run(*bootstrap, "--command-config", str(wrong), *CHECKS)
        it_was_refused(kraft_lab, refused, 3, "roller")
        right = kraft_lab.client_properties("roller", "correct horse")
        finished = kraft_lab.run(
            *bootstrap, "--over-ssh", "--command-config", str(right), *CHECKS, "--broker-ids", "2"
        )
        assert finished.exit_code == 0, finished.output
        assert kraft_lab.observer.restarted() == [2] and "horse" not in finished.output

    def test_a_dry_run_shows_the_plan_and_touches_nothing(self, kraft_lab: KraftLab) -> None:
        finished = kraft_lab.run("--bootstrap-server", kraft_lab.bootstrap, "--dry-run")
        assert finished.exit_code == 0 and finished.code == "dry-run-passed", finished.output
        assert all(host.address in finished.stdout for host in kraft_lab.nodes)
        assert kraft_lab.service_calls() == []

    def test_second_run_reports_who_holds_the_lock(self, kraft_lab: KraftLab) -> None:
        first = kraft_lab.launch(*ARGUMENTS, *WAITS)
        first.wait_for("waiting for 2 healthy checks", MOMENT)
        it_was_refused(kraft_lab, kraft_lab.run(*ARGUMENTS), 6, f"pid {first.pid}, since")
        first.send(signal.SIGTERM)
        assert first.finish(MOMENT).exit_code == 128 + signal.SIGTERM


class TestZooKeeper:
    @pytest.mark.plain_roll
    def test_one_broker_at_a_time_is_restarted_and_no_write_is_refused(self, lab: Lab) -> None:
        with Producer(lab.broker_list, TOPIC) as producer:
            finished = lab.run(*ARGUMENTS)
            produced = producer.finish()
        assert finished.exit_code == 0 and finished.stderr == "", finished.output
        assert (finished.code, finished.commands) == ("done", ())
        assert all_writes_acknowledged(produced), produced
        assert lab.observer.restarted() == [1, 2, 3] and lab.observer.new_jvms() == [1, 2, 3]
        assert lab.observer.most_down() == 1 and min(lab.observer.healthy_stretches()) > 0

    def test_ctrl_c_waits_for_the_broker_and_the_resume_command_restarts_the_rest(
        self, lab: Lab
    ) -> None:
        run = lab.launch(*ARGUMENTS, "--broker-ids", "1,2")
        run.wait_for("the stop command finished", MOMENT)
        run.send(signal.SIGINT)
        finished = run.finish(MOMENT)
        assert finished.exit_code == 128 + signal.SIGINT, finished.output
        assert lab.observer.restarted() == [1] and lab.hosts[0].is_up()
        assert finished.commands == (finished.last_line,)
        rest = run_printed_command(finished.last_line, lab.env)
        assert rest.exit_code == 0, rest.output
        assert lab.observer.restarted() == [1, 2]

    def test_a_start_that_failed_is_sent_again_until_the_broker_is_back(self, lab: Lab) -> None:
        lab.hosts[1].service.start_mode = ["fail", "normal"]
        finished = lab.run(*ARGUMENTS, "--broker-ids", "2")
        assert finished.exit_code == 0, finished.output
        assert "[start-failed]" in finished.stderr and len(lab.hosts[1].called(START)) == 2
        assert lab.observer.restarted() == [2]

    def test_a_broker_comes_back_though_ssh_was_lost_while_it_was_down(self, lab: Lab) -> None:
        host = lab.hosts[2]
        host.service.hold = STOP
        run = lab.launch_live("--cluster-type", "lab", *CHECKS, "--broker-ids", "3")
        wait_for("the stop command runs", lambda: bool(host.called(STOP)), MOMENT, host.log)
        host.sshd.cut()
        host.service.hold = None
        finished = run.finish(MOMENT * 2)
        assert finished.exit_code == 0, finished.output
        assert lab.observer.restarted() == [3]
        assert run.problem == ""

    def test_tasks_run_around_the_stop(self, lab: Lab, tmp_path: Path) -> None:
        (tmp_path / "labtask.py").write_text(textwrap.dedent(TASK))
        tasks = ("--task", "labtask", "--task-args", "--file done")
        finished = lab.run(*ARGUMENTS, *tasks, "--skip", "2", cwd=tmp_path)
        assert finished.exit_code == 0, finished.output
        address = lab.hosts[2].address
        assert (tmp_path / "done").read_text() == f"Before {address}\nAfter {address}\n"
        assert lab.observer.restarted() == [3]

    def test_a_cluster_that_is_not_healthy_is_not_touched(self, lab: Lab) -> None:
        lab.hosts[0].jmxproxy.override = {UNDER_REPLICATED: 6}
        finished = lab.run(*ARGUMENTS, "--unhealthy-time-limit", "3")
        it_was_refused(lab, finished, 3, "6 under-replicated partitions (6 led by broker 1)")

    def test_after_a_kill_the_next_run_names_the_broker_that_may_be_down(self, lab: Lab) -> None:
        lab.hosts[1].service.start_mode = "stuck"
        run = lab.launch(*ARGUMENTS, "--broker-ids", "2")
        wait_for("the start is called", lambda: bool(lab.hosts[1].called(START)), MOMENT)
        run.send(signal.SIGKILL)
        run.finish(MOMENT)
        lab.forget_locks()  # the killed run's lock would last another 10 s
        finished = lab.run(*ARGUMENTS, "--dry-run")
        assert f"broker 2 ({lab.hosts[1].address}) may be DOWN" in finished.stderr, finished.output
