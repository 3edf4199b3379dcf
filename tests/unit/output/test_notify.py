"""What --notify tells, when, and that its command is never in the way."""

import errno
import json
import os
import signal
import threading
import time
from collections.abc import Callable
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.output.items import Entry, Level
from kafka_rolling_restart.output.notify import (
    MAX_LISTED,
    MAX_TEXT,
    Notifier,
    run_check_command,
    run_command,
)
from kafka_rolling_restart.output.report import Report
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import CapturedOutput
from tests.support.local.job_control import programs_in
from tests.support.samples.html_reports import sample_run

ONE = Broker(1, "kafka1")
DOWN = Outcome(5, "broker 1 is DOWN", "broker-down", ("ssh kafka1 start",), (ONE,))
DECLINED = "not-confirmed"
REASON = Reason("x", "6 under-replicated partitions", code="under-replicated")


class Heard:
    """The news of a run, and what was notified of them."""

    def __init__(self) -> None:
        self.clock = WorldClock()
        self.events: list[Any] = []
        run = sample_run(now=self.clock.now())
        self.news = Notifier(run, CapturedOutput().put, self._hear, self.clock.now)

    def _hear(self, event: bytes) -> str:
        self.events.append(json.loads(event))
        return ""

    @property
    def kinds(self) -> list[str]:
        return [one["event"] for one in self.events]

    def enter(self, step: Step, health: Health | None = None) -> None:
        """Begin a step of a run over one broker."""
        now, record = self.clock.now(), Record(ONE, State.RESTARTING)
        reasons = (REASON,) if health is Health.UNHEALTHY else ()
        self.news.take(
            Progress(now, now, (record,), step, now, (ONE,), health=health, reasons=reasons)
        )

    def warn(self, text: str, code: str = "no-metrics", level: Level = Level.WARNING) -> None:
        self.news.take(Entry(datetime.now(timezone.utc), level, str(ONE), text, code=code))

    def pass_by(self, seconds: int) -> None:
        """Let time pass, in which the news are looked at each second."""
        for _ in range(seconds):
            self.clock.sleep(1)
            self.news.idle()


@pytest.fixture
def heard() -> Heard:
    return Heard()


def test_begin_and_end_events_are_sent_once(heard: Heard) -> None:
    heard.enter(Step.PREPARING)
    assert heard.kinds == []
    heard.enter(Step.WAITING)
    heard.enter(Step.STOPPING)
    heard.news.take(DOWN)
    heard.warn("broker 1 is DOWN", level=Level.ERROR)  # the last line of the run
    heard.pass_by(1)
    begin, end = heard.events
    assert begin["text"] == "main/us-east: the rolling restart of 1 broker has started"
    assert (end["event"], end["status"], end["code"]) == ("end", 5, "broker-down")
    assert end["text"].endswith("the rolling restart exited with code 5: broker 1 is DOWN")
    assert (end["commands"], end["may_be_down"]) == (["ssh kafka1 start"], [1])
    for code, told in (("refused", [("end", "refused")]), ("", [("end", None)]), (DECLINED, [])):
        refused = Heard()
        refused.news.take(Outcome(3, "no broker was touched", code))
        assert [(one["event"], one["code"]) for one in refused.events] == told


def test_command_that_the_screen_shows_unmasked_is_masked_in_a_warning(heard: Heard) -> None:
    heard.enter(Step.WAITING)
    heard.warn("start it: `TOKEN=hunter2 service kafka start`", code="start-failed")
    heard.pass_by(1)
    assert heard.kinds == ["begin", "trouble"] and "hunter2" not in json.dumps(heard.events)


def test_secret_in_a_step_is_masked(heard: Heard) -> None:
    heard.news.take(Outcome(5, "", steps=("1. Start it: ctl start --basic-auth me:hunter2",)))
    assert heard.events[-1]["steps"] == ["1. Start it: ctl start --basic-auth ***"]


def test_run_with_nothing_to_restart_sends_no_begin_event(heard: Heard) -> None:
    """A command that silences alerts then would hide others."""
    heard.news.take(Progress(0, 0, (), Step.WAITING))
    heard.news.take(Outcome(0, "no brokers left to restart", "done"))
    assert heard.kinds == ["end"]


def test_long_wait_is_notified_once() -> None:
    why = "healthy, 5 min 00 s (not healthy: 6 under-replicated partitions)"
    for step, health, told in (
        (Step.WAITING, Health.UNHEALTHY, f"main/us-east: waiting until the cluster is {why}"),
        (Step.WAITING, Health.UNKNOWN, "main/us-east: "),
        (Step.WAITING, Health.HEALTHY, ""),
        (Step.POST_STOP, Health.UNHEALTHY, "main/us-east: "),
        (Step.HELD, Health.HEALTHY, "main/us-east: "),
        (Step.PAUSED, Health.HEALTHY, ""),  # for as long as --pause says
    ):
        heard = Heard()
        heard.enter(step, health)
        heard.pass_by(299)
        assert heard.kinds == ["begin"]
        heard.pass_by(1000)
        assert heard.kinds == ["begin", *(["waiting"] if told else [])], (step, health)
        assert told in heard.events[-1]["text"]


def test_first_warning_is_sent_at_once_and_later_ones_are_batched(heard: Heard) -> None:
    heard.warn("before the run")
    heard.enter(Step.STARTING)
    heard.warn("no trouble", level=Level.STEP)
    heard.pass_by(5)
    assert heard.kinds == ["begin"]
    heard.warn("first")
    heard.pass_by(1)
    assert heard.events[-1]["text"] == "main/us-east: broker 1 (kafka1): first"
    for number in range(MAX_LISTED + 5):
        heard.warn(f"more {number}")
    heard.pass_by(58)
    assert heard.kinds == ["begin", "trouble"]
    heard.pass_by(2)
    last = heard.events[-1]
    assert (
        last["text"].endswith(f"more 0 (and {MAX_LISTED + 4} more)")
        and len(last["warnings"]) == MAX_LISTED
    )
    assert heard.kinds == ["begin", "trouble", "trouble"]


def test_events_contain_no_secrets_or_control_characters(heard: Heard) -> None:
    heard.enter(Step.STARTING)
    heard.warn("password=hunter2 no\x1b[2J\x07\nentry")
    heard.news.take(Outcome(4, "--token hunter2 no\x1b[2J", "x", ("run --password hunter2",)))
    assert heard.kinds == ["begin", "end"]  # trouble right before the end is told with it
    assert "hunter2" not in json.dumps(heard.events)
    (warning,) = heard.events[-1]["warnings"]
    assert (warning["text"], warning["code"]) == ("password=*** no?[2J? entry", "no-metrics")
    assert heard.events[-1]["text"].endswith("with code 4: --token *** no?[2J")


def test_notify_failure_is_reported_once_and_triggers_no_event() -> None:
    writer = CapturedOutput()
    report = Report(writer)
    calls: list[Any] = []

    def call(event: bytes) -> str:
        calls.append(json.loads(event))
        return "the command exited with code 22"

    now = WorldClock().now
    notifier = Notifier(sample_run(), report.warn, call, now)
    report.subscribers.append(notifier)
    report.progress(Progress(0, 0, (Record(ONE),), Step.WAITING, now()))
    notifier.flush(10)
    report.end(Outcome(0, "all is well", "done"))
    assert [(one["event"], one["warnings"]) for one in calls] == [("begin", []), ("end", [])]
    told = [line for line in writer.errors if "--notify" in line]
    assert len(told) == 1 and "exited with code 22. The run continues" in told[0]


def test_hung_notify_command_does_not_delay_the_recovery_commands(
    capfd: pytest.CaptureFixture[str],
) -> None:
    writer = CapturedOutput()
    report = Report(writer)
    may_end, ended = threading.Event(), list[bytes]()

    def hang(event: bytes) -> str:
        may_end.wait(30)
        ended.append(event)
        return "it failed"

    notifier = Notifier(sample_run(), report.warn, hang, WorldClock().now)
    report.subscribers.append(notifier)
    began = time.monotonic()
    report.end(DOWN)
    assert time.monotonic() - began < 10  # if all were well, it would be 12 s
    assert ended == [] and writer.errors[-1] == "ssh kafka1 start\n"
    threading.Timer(0.05, may_end.set).start()
    report.close(commands=DOWN.commands)
    assert len(ended) == 1 and writer.errors[-1] == "ssh kafka1 start\n"
    said = capfd.readouterr().err.splitlines()
    assert "--notify: it failed [notify-failed]" in said[0] and said[1:] == ["ssh kafka1 start"]


@pytest.fixture
def run(tmp_path: Path) -> Callable[..., str]:
    """Run a command line with an event on its standard input, in a folder of its own."""

    def call(line: str, limit_s: float = 60, event: bytes = b"{}") -> str:
        return run_command(line, str(tmp_path), event, limit_s)

    return call


def test_shell_command_gets_the_event_on_stdin(run: Callable[..., str], tmp_path: Path) -> None:
    event = b'{"text": "%s"}' % (b"x" * 200_000)
    assert run('cat | tee one > "./t w o" ; ps -o sid= -p $$ > sid', event=event) == ""
    assert (tmp_path / "one").read_bytes() == (tmp_path / "t w o").read_bytes() == event
    assert int((tmp_path / "sid").read_text()) != os.getsid(0)


def test_failure_includes_the_last_output(run: Callable[..., str], tmp_path: Path) -> None:
    for line, wrong in {
        "true": "",
        "exec >&- 2>&-; sleep 0.3": "",
        "yes | head -c 3000000": "",
        "sleep 30 & true": "",
        "exit 3": "the command exited with code 3",
        "echo one; echo --token hunter2 >&2; false": "code 1, and printed: one | --token ***",
        "no-such-command-here": "exited with code 127, and printed: ",
    }.items():
        began = time.monotonic()
        said = run(line)
        assert wrong in said and bool(said) == bool(wrong), line
        assert time.monotonic() - began < 25
    for process in programs_in(tmp_path):  # the sleep that went on
        os.kill(process, signal.SIGKILL)
    assert run_command("true", "", b"") == ""  # the folder of the run was removed
    why = "the command could not be run: No such file or directory"
    assert run_command("true", f"{tmp_path}/none", b"") == why


def test_a_command_that_hangs_is_killed_with_its_children(
    run: Callable[..., str], tmp_path: Path
) -> None:
    for line in ("sleep 60", "yes", "sleep 60 | cat", "exec >&- 2>&-; sleep 60"):
        said = run(line, 0.2)
        assert said.startswith("the command was still running after 0.2 s, and was killed"), line
        began = time.monotonic()
        while programs_in(tmp_path):
            assert time.monotonic() - began < 10, line
            time.sleep(0.01)


def test_unkillable_command_is_reported_as_still_running(
    run: Callable[..., str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As one that the shell has replaced itself with, and that runs as root: `sudo notify`."""

    def refuse(_group: int, _number: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    with monkeypatch.context() as patched:
        patched.setattr(os, "killpg", refuse)
        said = run("echo $$ > pid; exec sleep 60", 0.5)
    os.killpg(int((tmp_path / "pid").read_text()), signal.SIGKILL)
    assert (
        said == "the command was still running after 0.5 s, and this user is not allowed to kill it"
    )


def test_an_unexpected_error_causes_one_warning() -> None:
    def call(_event: bytes) -> str:
        raise AttributeError("bug")

    warnings: list[tuple[str, str]] = []
    notifier = Notifier(
        sample_run(), lambda text, code: warnings.append((text, code)), call, WorldClock().now
    )
    notifier.put(DOWN)
    notifier.put(DOWN)
    notifier.flush(60)
    [(text, code)] = warnings
    assert text.startswith("--notify: a notification was not sent (AttributeError: bug)")
    assert code == "notify-failed"


def test_output_is_masked_before_it_is_truncated() -> None:
    line = f"printf 'password=open-sesame %0{MAX_TEXT - 10}d' 0; exit 1"
    for problem in run_command(line, "", b""), run_check_command(line, "", 10.0):
        assert "000" in problem and "sesame" not in problem


def test_a_warning_is_masked_before_it_is_shortened() -> None:
    heard = Heard()
    heard.enter(Step.WAITING)
    heard.warn(f"password='open sesame {'x' * MAX_TEXT}'")
    heard.news.take(DOWN)
    assert any(event["warnings"] for event in heard.events)
    assert "sesame" not in json.dumps(heard.events)
