"""Rolls finish on real clusters that are busy, or too small to stay available."""

import time

import pytest

from .base import BaseLab
from .busy import RECORD_BYTES, BusyTopic, SlowFollowerLab
from .cache import LabCache, on_labs
from .command import ExitCode
from .host_scripts.process import wait_until
from .kraft import KraftLab

UNATTENDED = ("--cluster-type", "lab", "--no-confirm", "--check-interval", "1")
CONTROLLER_COMMANDS = (
    *("--controller-stop-command", "service kafka-controller stop"),
    *("--controller-start-command", "service kafka-controller start"),
)
ROLL_TIMEOUT = 300.0  # s


@pytest.fixture
def slow_lab(lab_cache: LabCache) -> SlowFollowerLab:
    return lab_cache.hold("slow follower", SlowFollowerLab)


def has_restarted(lab: BaseLab, ids: list[int]) -> bool:
    return wait_until(lambda: lab.observer.nodes_with_new_pid() == ids, timeout=10)


def test_flapping_partition_blocks_by_default_and_passes_with_isr_grace(
    slow_lab: SlowFollowerLab,
) -> None:
    """Broker 3 keeps leaving and rejoining the ISR of one partition. By default, each dropout
    resets the count of healthy checks, so the run times out. With --isr-grace 60s, a dropout of
    less than 60 s passes the check, so the roll succeeds."""
    # Broker 3 never stays in the ISR long enough for 30 healthy checks in a row.
    arguments = (*UNATTENDED, "--check-count", "30", "--broker-ids", "2")

    with BusyTopic(slow_lab, "flapping") as topic, topic.flapping():
        default_run = slow_lab.run(*arguments, "--unhealthy-time-limit", "30")
        assert "[isr-blips]" in default_run.output, default_run.output
        assert "--isr-grace" in default_run.output, default_run.output
        assert "flapping-0" in default_run.output
        assert default_run.exit_code != 0, default_run.output
        assert slow_lab.observer.nodes_with_new_pid() == [], default_run.output
        run_with_grace = slow_lab.run(
            *arguments, "--unhealthy-time-limit", "90", "--isr-grace", "60s"
        )

    assert run_with_grace.exit_code == 0, run_with_grace.output
    assert has_restarted(slow_lab, [2]), run_with_grace.output


def test_throttled_catch_up_may_outlast_the_time_limit(slow_lab: SlowFollowerLab) -> None:
    """Broker 3 is throttled, and needs 60 s to catch up. --unhealthy-time-limit is only 30 s, but
    the tool waits beyond that limit while a replica makes progress. It must restart broker 2 only
    after broker 3 has caught up."""
    limit_s = 30
    catch_up_s = 60
    rate = 100_000
    arguments = (*UNATTENDED, "--check-count", "2", "--broker-ids", "2")

    with BusyTopic(slow_lab, "backlog") as topic:
        topic.throttle(rate)
        topic.fall_behind(records=catch_up_s * rate // RECORD_BYTES)
        run = slow_lab.launch(*arguments, "--unhealthy-time-limit", str(limit_s))
        run.wait_for("catching up: ", catch_up_s)
        deadline = time.monotonic() + limit_s
        while time.monotonic() < deadline:
            assert run.is_running(), run.stdout + run.stderr
            assert topic.under_replicated(), "the backlog is too small to outlast the limit"
            assert slow_lab.observer.nodes_with_new_pid() == []
            time.sleep(1)
        result = run.finish(ROLL_TIMEOUT)

    assert result.exit_code == 0, result.output
    assert has_restarted(slow_lab, [2]), result.output


def assert_roll_needs_allow_downtime(lab: KraftLab, *options: str) -> None:
    arguments = (*UNATTENDED, "--check-count", "2", *options)
    refused_run = lab.run(*arguments)
    assert refused_run.exit_code == ExitCode.REFUSED, refused_run.output
    assert "--allow-downtime" in refused_run.output, refused_run.output
    assert [call for call in lab.service_calls() if "stop" in call.split()] == []
    result = lab.run(*arguments, "--allow-downtime")
    assert result.exit_code == 0, result.output
    assert has_restarted(lab, sorted(node.id for node in lab.nodes)), result.output
    assert lab.observer.max_down_at_once() <= 1
    lab.wait_healthy()


@on_labs("kraft_lab", {"brokers": 1, "combined": True})
def test_single_combined_node_is_restarted_only_with_allow_downtime(kraft_lab: KraftLab) -> None:
    """One node is both the only broker and the only controller, so its restart is an outage. The
    roll is refused at first, and succeeds with --allow-downtime."""
    assert_roll_needs_allow_downtime(kraft_lab)


@on_labs("kraft_lab", {"controllers": 1})
def test_the_only_controller_is_restarted_only_with_allow_downtime(kraft_lab: KraftLab) -> None:
    """The quorum is unavailable while its only controller restarts. A roll of all nodes is
    therefore refused at first, and succeeds with --allow-downtime."""
    assert_roll_needs_allow_downtime(kraft_lab, "--roles", "all", *CONTROLLER_COMMANDS)
