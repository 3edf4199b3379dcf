"""--health, preferred leader election, and the three upgrade hooks, on real clusters."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.clusters.lab_rolls import QUICK_CHECKS, ROLL_TIMEOUT, STEP_TIMEOUT
from tests.support.readers import manual
from tests.support.readers.json_report import HEALTH_VALIDATOR

from .base import BaseLab
from .command import ExitCode

HOOKS = ("--before-stop", "--while-stopped", "--after-start")


def health_report(lab: BaseLab, *extra_arguments: str) -> dict[str, Any]:
    result = lab.run("-t", "lab", "--report", "-", *extra_arguments)
    report: dict[str, Any] = json.loads(result.stdout)
    HEALTH_VALIDATOR.validate(report)
    assert report["status"] == result.exit_code, result.output
    return report


class OnAnyCluster:
    def test_health_check_needs_no_ssh_and_detects_a_stopped_broker(self, cluster: BaseLab) -> None:
        for node in cluster.nodes:
            node.sshd.stop()
        # With three replicas and a min ISR of 2, one broker can be stopped safely, but not two.
        assert health_report(cluster, "--health", "-b", "1")["code"] == "healthy"
        assert health_report(cluster, "--health", "-b", "1,2")["code"] == "not-safe-to-stop"

        cluster.hosts[2].stop()
        report = health_report(cluster, "--health")
        assert report["status"] == ExitCode.REFUSED
        assert report["down"] == [3]

        cluster.hosts[2].start()
        report = health_report(
            cluster, "--wait-healthy", "--check-count", "2", "--check-interval", "1"
        )
        assert report["status"] == 0
        assert report["down"] == []

    def test_all_health_checks_are_repeated_between_an_election_and_the_next_stop(
        self, cluster: BaseLab, tmp_path: Path
    ) -> None:
        """After it restarts broker 1, the tool elects the preferred leaders. It must then count
        both required healthy checks from the beginning before it stops broker 2. The test also
        checks that the three hooks run in order for each broker."""
        log = tmp_path / "log"
        release_file = tmp_path / "gate"
        commands = {hook: f"echo {hook} {{id}} >> {log}" for hook in HOOKS}
        # Hold the run before its first stop, until the test creates the release file.
        commands["--before-stop"] += f"; until test -e {release_file}; do sleep 0.2; done"
        hook_arguments = [argument for pair in commands.items() for argument in pair]
        run = cluster.launch(
            *QUICK_CHECKS, *hook_arguments, "--elect-preferred-leaders", "-v", "-b", "1,2"
        )
        run.wait_for("running `echo --before-stop 1", STEP_TIMEOUT)
        # While the run holds the lock, --health reports that broker 3 must not be stopped.
        reasons = health_report(cluster, "--health", "-b", "3")["stop"]["reasons"]
        assert [reason["code"] for reason in reasons] == ["another-run"]

        release_file.touch()

        result = run.finish(ROLL_TIMEOUT)

        assert result.exit_code == 0, result.output
        expected_calls = [f"{hook} {node_id}" for node_id in (1, 2) for hook in HOOKS]
        assert log.read_text().splitlines() == expected_calls
        # The line with ": leads " reports the election for broker 1. Both health checks must come
        # after that line. They must come before broker 1's --after-start hook and broker 2's stop.
        after_election = result.stdout.partition(": leads ")[2]
        assert "stopping it" in after_election

        before_next_stop = after_election.partition("stopping it")[0]
        before_after_start_hook = before_next_stop.partition("--after-start 1")[0]
        assert "healthy check 1/2" in before_next_stop
        assert "healthy check 2/2" in before_after_start_hook

    @pytest.mark.parametrize("hook", HOOKS)
    def test_failed_hook_leaves_every_broker_up(self, cluster: BaseLab, hook: str) -> None:
        result = cluster.run(*QUICK_CHECKS, hook, "echo broken; exit 7")

        assert result.exit_code == ExitCode.ENDED_EARLY, result.output
        assert result.code == "task-failed", result.output
        assert "exited with code 7, and printed: broken" in result.last_message
        assert cluster.observer.restarted() == ([] if hook == "--before-stop" else [1])
        # The resume command keeps the hook, and includes broker 1 because its hook failed.
        assert hook in result.commands[-1]
        assert "--broker-ids 1,2,3" in result.commands[-1]
        assert all(node.is_up() for node in cluster.nodes)


def test_documented_ansible_play_patches_a_host_only_while_the_others_are_up(
    kraft_lab: BaseLab,
) -> None:
    blocks = manual.literal_blocks(manual.page("automation.rst"))
    (playbook,) = ("\n".join(block) for block in blocks if "--wait-healthy" in "".join(block))
    tasks = yaml.safe_load(playbook)[0]["tasks"]
    safety_check, _patch, wait_healthy = (task.get("ansible.builtin.command") for task in tasks)

    def exit_code_of(command: str, *extra_arguments: str, broker_id: int) -> int:
        command = command.replace("{{ broker_id }}", str(broker_id)).replace("-t main", "-t lab")
        _program, *arguments = command.split()
        return kraft_lab.run(*arguments, "--check-interval", "0.2", *extra_arguments).exit_code

    assert exit_code_of(safety_check, broker_id=1) == 0

    kraft_lab.hosts[0].stop()
    # Broker 1 is down for patching, so the play must not continue with broker 2.
    exit_code = exit_code_of(safety_check, "--unhealthy-time-limit", "5", broker_id=2)
    assert exit_code == ExitCode.REFUSED

    kraft_lab.hosts[0].start()
    assert exit_code_of(wait_healthy, broker_id=1) == 0
    assert kraft_lab.is_healthy()
    assert exit_code_of(safety_check, broker_id=2) == 0


class TestKraft(OnAnyCluster):
    @pytest.fixture
    def cluster(self, kraft_lab: BaseLab) -> BaseLab:
        return kraft_lab


class TestZooKeeper(OnAnyCluster):
    @pytest.fixture
    def cluster(self, lab: BaseLab) -> BaseLab:
        return lab
