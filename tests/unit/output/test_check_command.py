"""--check-command: the operator's own health check."""

import threading

import pytest

from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.output.notify import run_check_command
from tests.support.fakes.watch import HEALTHY_READING, FakeMetricsSource, make_watch


@pytest.mark.parametrize("command", ["true", "echo all is well"])
def test_successful_command_gives_no_reason(command: str) -> None:
    assert run_check_command(command, directory="/", limit_s=0.5) == ""


@pytest.mark.parametrize(
    ("command", "expected_ending"),
    [
        ("echo first; echo; echo lag of group a is 9000 >&2; exit 1", "lag of group a is 9000"),
        ("exit 3", "it exited with code 3"),
        ("sleep 30", "it was still running after 0.5 s, and was killed"),
        ("/no/such/program", "/no/such/program: not found"),
    ],
)
def test_last_output_line_of_a_failed_command_is_the_reason(
    command: str, expected_ending: str
) -> None:
    """If the command printed nothing, the reason says how it ended."""
    reason = run_check_command(command, directory="/", limit_s=0.5)
    assert reason.startswith("--check-command: ")
    assert reason.endswith(expected_ending)


def test_check_command_is_a_reason_only_while_it_fails() -> None:
    command_results = ["lag", ""]  # the command fails once, and then succeeds
    watch = make_watch(FakeMetricsSource(HEALTHY_READING), condition=lambda: command_results.pop(0))
    first_verdict = watch.check()
    second_verdict = watch.check()

    assert first_verdict.health is Health.UNHEALTHY
    assert [
        reason.text for reason in first_verdict.reasons if reason.code == "check-command-says-no"
    ] == ["lag"]
    assert not [
        reason for reason in second_verdict.reasons if reason.code == "check-command-says-no"
    ]


def test_command_launch_failure_is_a_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    def fail_thread_start(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", fail_thread_start)
    expected_reason = "--check-command: it could not be run: can't start new thread"
    assert run_check_command("sleep 60", directory="/", limit_s=0.5) == expected_reason
