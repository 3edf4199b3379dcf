"""--check-command: what a command of the user has against a healthy cluster."""

import threading

import pytest

from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.output.notify import run_check_command
from tests.support.fakes.watch import ANSWERS, FakeMetricsSource, make_watch


def test_last_output_line_of_a_failed_command_is_the_reason() -> None:
    assert (
        run_check_command("true", "/", 0.5) == run_check_command("echo all is well", "/", 0.5) == ""
    )
    for line, said in {
        "echo first; echo; echo lag of group a is 9000 >&2; exit 1": "lag of group a is 9000",
        "exit 3": "it exited with code 3",
        "sleep 30": "it was still running after 0.5 s, and was killed",
        "/no/such/program": "/no/such/program: not found",
    }.items():
        found = run_check_command(line, "/", 0.5)
        assert found.startswith("--check-command: ") and found.endswith(said)


def test_check_command_is_a_reason_only_while_it_fails() -> None:
    said = ["lag", ""]
    watch = make_watch(FakeMetricsSource(ANSWERS), condition=lambda: said.pop(0))
    first, second = watch.check(), watch.check()
    assert first.health is Health.UNHEALTHY
    assert [one.text for one in first.reasons if one.code == "check-command-says-no"] == ["lag"]
    assert not [one for one in second.reasons if one.code == "check-command-says-no"]


def test_command_launch_failure_is_a_reason(monkeypatch: pytest.MonkeyPatch) -> None:
    def start(_thread: threading.Thread) -> None:
        raise RuntimeError("can't start new thread")

    monkeypatch.setattr(threading.Thread, "start", start)
    told = "--check-command: it could not be run: can't start new thread"
    assert run_check_command("sleep 60", "/", 0.5) == told
