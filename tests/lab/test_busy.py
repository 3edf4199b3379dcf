"""Rolls finish on real clusters that are busy, or too small to stay available."""

import time

import pytest

from .base import BaseLab
from .busy import RECORD, BusyTopic, SlowFollowerLab
from .cache import LabCache, on_labs
from .host_scripts.process import wait_until
from .kraft import KraftLab

UNATTENDED = ("--cluster-type", "lab", "--no-confirm", "--check-interval", "1")
CONTROLLERS = (
    *("--controller-stop-command", "service kafka-controller stop"),
    *("--controller-start-command", "service kafka-controller start"),
)
ROLL_TIMEOUT = 300.0  # s
REFUSED = 3


@pytest.fixture
def slow_lab(slot: LabCache) -> SlowFollowerLab:
    return slot.hold("slow follower", SlowFollowerLab)


def has_restarted(lab: BaseLab, ids: list[int]) -> bool:
    return wait_until(lambda: lab.observer.new_jvms() == ids, 10)


def test_a_flapping_partition_blocks_by_default_and_passes_with_isr_grace(
    slow_lab: SlowFollowerLab,
) -> None:
    # 30 checks take longer than the follower ever stays in the ISR
    arguments = (*UNATTENDED, "--check-count", "30", "--broker-ids", "2")
    with BusyTopic(slow_lab, "flapping") as topic, topic.flapping():
        strict = slow_lab.run(*arguments, "--unhealthy-time-limit", "30")
        assert "[isr-blips]" in strict.output and "--isr-grace" in strict.output, strict.output
        assert "flapping-0" in strict.output
        assert strict.exit_code != 0 and slow_lab.observer.new_jvms() == [], strict.output
        tolerant = slow_lab.run(*arguments, "--unhealthy-time-limit", "90", "--isr-grace", "60s")
    assert tolerant.exit_code == 0, tolerant.output
    assert has_restarted(slow_lab, [2]), tolerant.output


def test_a_throttled_catch_up_may_outlast_the_time_limit(slow_lab: SlowFollowerLab) -> None:
    limit_s, catch_up_s, rate = 30, 60, 100_000
    arguments = (*UNATTENDED, "--check-count", "2", "--broker-ids", "2")
    with BusyTopic(slow_lab, "backlog") as topic:
        topic.throttle(rate)
        topic.fall_behind(catch_up_s * rate // RECORD)
        run = slow_lab.launch(*arguments, "--unhealthy-time-limit", str(limit_s))
        run.wait_for("catching up: ", catch_up_s)
        deadline = time.monotonic() + limit_s
        while time.monotonic() < deadline:
            assert run.is_running(), run.stdout + run.stderr
            assert topic.under_replicated(), "the backlog is too small to outlast the limit"
            assert slow_lab.observer.new_jvms() == []
            time.sleep(1)
        finished = run.finish(ROLL_TIMEOUT)
    assert finished.exit_code == 0, finished.output
    assert has_restarted(slow_lab, [2]), finished.output


def check_downtime_needs_consent(lab: KraftLab, *options: str) -> None:
    arguments = (*UNATTENDED, "--check-count", "2", *options)
    refused = lab.run(*arguments)
    assert refused.exit_code == REFUSED and "--allow-downtime" in refused.output, refused.output
    assert [call for call in lab.service_calls() if "stop" in call.split()] == []
    finished = lab.run(*arguments, "--allow-downtime")
    assert finished.exit_code == 0, finished.output
    assert has_restarted(lab, sorted(node.id for node in lab.nodes)), finished.output
    assert lab.observer.most_down() <= 1
    lab.wait_healthy()


@on_labs("kraft_lab", {"brokers": 1, "combined": True})
def test_a_single_combined_node_is_restarted_only_with_allow_downtime(kraft_lab: KraftLab) -> None:
    check_downtime_needs_consent(kraft_lab)


@on_labs("kraft_lab", {"controllers": 1})
def test_the_only_controller_is_restarted_only_with_allow_downtime(kraft_lab: KraftLab) -> None:
    check_downtime_needs_consent(kraft_lab, "--roles", "all", *CONTROLLERS)
