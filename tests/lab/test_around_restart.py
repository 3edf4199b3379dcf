"""--health, preferred leader election, and the three upgrade hooks, on real clusters."""

import json
from pathlib import Path
from typing import Any

import pytest
import yaml

from tests.support.clusters.lab_rolls import MOMENT_TIMEOUT, QUICK_CHECKS, ROLL_TIMEOUT
from tests.support.readers import manual
from tests.support.readers.json_report import HEALTH_VALIDATOR

from .base import BaseLab

pytestmark = pytest.mark.quick
HOOKS = ("--before-stop", "--while-stopped", "--after-start")


def health(lab: BaseLab, *more: str) -> dict[str, Any]:
    finished = lab.run("-t", "lab", "--report", "-", *more)
    result: dict[str, Any] = json.loads(finished.stdout)
    HEALTH_VALIDATOR.validate(result)
    assert result["status"] == finished.exit_code, finished.output
    return result


class OnAnyCluster:
    def test_health_needs_no_ssh_and_finds_a_broker_that_is_down(self, cluster: BaseLab) -> None:
        for node in cluster.nodes:
            node.sshd.stop()
        assert health(cluster, "--health", "-b", "1")["code"] == "healthy"
        assert health(cluster, "--health", "-b", "1,2")["code"] == "not-safe-to-stop"
        cluster.hosts[2].stop()
        result = health(cluster, "--health")
        assert (result["status"], result["down"]) == (3, [3])
        cluster.hosts[2].start()
        result = health(cluster, "--wait-healthy", "--check-count", "2", "--check-interval", "1")
        assert (result["status"], result["down"]) == (0, [])

    def test_an_upgrade_has_a_full_streak_between_an_election_and_the_next_stop(
        self, cluster: BaseLab, tmp_path: Path
    ) -> None:
        log, gate = tmp_path / "log", tmp_path / "gate"
        commands = {hook: f"echo {hook} {{id}} >> {log}" for hook in HOOKS}
        commands["--before-stop"] += f"; until test -e {gate}; do sleep 0.2; done"
        words = [word for pair in commands.items() for word in pair]
        run = cluster.launch(*QUICK_CHECKS, *words, "--elect-preferred-leaders", "-v", "-b", "1,2")
        run.wait_for("running `echo --before-stop 1", MOMENT_TIMEOUT)
        reasons = health(cluster, "--health", "-b", "3")["stop"]["reasons"]
        assert [reason["code"] for reason in reasons] == ["another-run"]
        gate.touch()
        finished = run.finish(ROLL_TIMEOUT)
        assert finished.exit_code == 0, finished.output
        expected = [f"{hook} {node_id}" for node_id in (1, 2) for hook in HOOKS]
        assert log.read_text().splitlines() == expected
        after_election = finished.stdout.partition(": leads ")[2].partition("stopping it")
        assert after_election[1] and "healthy check 1/2" in after_election[0]
        assert "healthy check 2/2" in after_election[0].partition("--after-start 1")[0]

    @pytest.mark.parametrize("hook", HOOKS)
    def test_a_failed_command_leaves_every_broker_up(self, cluster: BaseLab, hook: str) -> None:
        finished = cluster.run(*QUICK_CHECKS, hook, "echo broken; exit 7")
        assert (finished.exit_code, finished.code) == (4, "task-failed"), finished.output
        assert "exited with code 7, and printed: broken" in finished.last_message
        assert cluster.observer.restarted() == ([] if hook == "--before-stop" else [1])
        assert hook in finished.commands[-1] and "--broker-ids 1,2,3" in finished.commands[-1]
        assert all(node.is_up() for node in cluster.nodes)


def test_documented_ansible_play_patches_a_host_only_while_the_others_are_up(
    kraft_lab: BaseLab,
) -> None:
    blocks = manual.literal_blocks(manual.page("automation.rst"))
    (text,) = ("\n".join(block) for block in blocks if "--wait-healthy" in "".join(block))
    check, _patch, wait = (
        task.get("ansible.builtin.command") for task in yaml.safe_load(text)[0]["tasks"]
    )

    def run(command: str, broker_id: int, *more: str) -> int:
        command = command.replace("{{ broker_id }}", str(broker_id)).replace("-t main", "-t lab")
        return kraft_lab.run(*command.split()[1:], *more).exit_code

    quickly = "--check-interval", "0.2"
    assert run(check, 1, *quickly) == 0
    kraft_lab.hosts[0].stop()
    assert run(check, 2, *quickly, "--unhealthy-time-limit", "5") == 3
    kraft_lab.hosts[0].start()
    assert run(wait, 1, *quickly) == 0
    assert kraft_lab.is_healthy() and run(check, 2, *quickly) == 0


class TestKraft(OnAnyCluster):
    @pytest.fixture
    def cluster(self, kraft_lab: BaseLab) -> BaseLab:
        return kraft_lab


class TestZooKeeper(OnAnyCluster):
    @pytest.fixture
    def cluster(self, lab: BaseLab) -> BaseLab:
        return lab
