"""The events that --notify sends. The --notify command must never block the run."""

import errno
import json
import os
import signal
import threading
import time
from collections.abc import Callable
from dataclasses import replace
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.incident import Incident, Kind
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.output import notify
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

BROKER = Broker(1, "kafka1")
BROKER_DOWN = Outcome(
    status=5,
    message="broker 1 is DOWN",
    code="broker-down",
    commands=("ssh kafka1 start",),
    may_be_down=(BROKER,),
)
DECLINED = "not-confirmed"
REASON = Reason(key="x", text="6 under-replicated partitions", code="under-replicated")


class NotificationRecorder:
    """A notifier on a simulated clock, with the events that it has sent."""

    def __init__(self) -> None:
        self.clock = WorldClock()
        self.events: list[Any] = []
        run = sample_run(now=self.clock.now())
        self.notifier = Notifier(run, CapturedOutput().put, self._record, self.clock.now)

    def _record(self, event: bytes) -> str:
        self.events.append(json.loads(event))
        return ""

    @property
    def kinds(self) -> list[str]:
        return [event["event"] for event in self.events]

    def enter_step(self, step: Step, health: Health | None = None) -> None:
        """Begin a step of a run over one broker."""
        now = self.clock.now()
        record = Record(BROKER, State.RESTARTING)
        reasons = (REASON,) if health is Health.UNHEALTHY else ()
        self.notifier.take(
            Progress(
                now=now,
                began=now,
                records=(record,),
                step=step,
                step_began=now,
                brokers=(BROKER,),
                health=health,
                reasons=reasons,
            )
        )

    def warn(self, text: str, code: str = "no-metrics", level: Level = Level.WARNING) -> None:
        self.notifier.take(Entry(datetime.now(timezone.utc), level, str(BROKER), text, code=code))

    def advance(self, seconds: int) -> None:
        """Advance the clock, and let the notifier check for due events every second."""
        for _ in range(seconds):
            self.clock.sleep(1)
            self.notifier.idle()


@pytest.fixture
def notifications() -> NotificationRecorder:
    return NotificationRecorder()


def test_begin_and_end_events_are_sent_once(notifications: NotificationRecorder) -> None:
    """The sample run restarts one broker. Its end event repeats the fields of `BROKER_DOWN`."""
    notifications.enter_step(Step.PREPARING)
    assert notifications.kinds == []

    notifications.enter_step(Step.WAITING)
    notifications.enter_step(Step.STOPPING)
    notifications.notifier.take(BROKER_DOWN)
    notifications.warn("broker 1 is DOWN", level=Level.ERROR)  # the last line of the run
    notifications.advance(seconds=1)
    begin_event, end_event = notifications.events
    assert begin_event["text"] == "main/us-east: the rolling restart of 1 broker has started"
    assert end_event["event"] == "end"
    assert end_event["status"] == 5
    assert end_event["code"] == "broker-down"
    assert end_event["text"].endswith("the rolling restart exited with code 5: broker 1 is DOWN")
    assert end_event["commands"] == ["ssh kafka1 start"]
    assert end_event["may_be_down"] == [1]


@pytest.mark.parametrize(
    ("code", "expected_events"),
    [("refused", [("end", "refused")]), ("", [("end", None)]), (DECLINED, [])],
)
def test_refused_run_sends_an_end_event_unless_the_operator_declined(
    code: str, expected_events: list[tuple[str, str | None]]
) -> None:
    """A run ends with exit code 3 (refused) before it has touched a broker.

    The end event carries the error code, or None if there is none. An operator who declined the
    prompt already knows the result, so no event is sent.
    """
    notifications = NotificationRecorder()
    notifications.notifier.take(Outcome(status=3, message="no broker was touched", code=code))
    assert [(event["event"], event["code"]) for event in notifications.events] == expected_events


def test_secret_in_a_suggested_command_is_masked_in_the_notification(
    notifications: NotificationRecorder,
) -> None:
    notifications.enter_step(Step.WAITING)
    notifications.warn("start it: `TOKEN=hunter2 service kafka start`", code="start-failed")
    notifications.advance(seconds=1)

    assert notifications.kinds == ["begin", "trouble"]
    assert "hunter2" not in json.dumps(notifications.events)


def test_run_with_nothing_to_restart_sends_no_begin_event(
    notifications: NotificationRecorder,
) -> None:
    """A hook that silences alerts on the begin event would hide unrelated alerts."""
    notifications.notifier.take(Progress(now=0, began=0, records=(), step=Step.WAITING))
    notifications.notifier.take(
        Outcome(status=0, message="no brokers left to restart", code="done")
    )
    assert notifications.kinds == ["end"]


@pytest.mark.parametrize(
    ("step", "health", "expected_text"),
    [
        (
            Step.WAITING,
            Health.UNHEALTHY,
            "main/us-east: waiting until the cluster is healthy, 5 min 00 s "
            "(not healthy: 6 under-replicated partitions)",
        ),
        (Step.WAITING, Health.UNKNOWN, "main/us-east: "),
        (Step.WAITING, Health.HEALTHY, ""),
        (Step.POST_STOP, Health.UNHEALTHY, "main/us-east: "),
        (Step.HELD, Health.HEALTHY, "main/us-east: "),  # waiting for an operator to respond
        (Step.PAUSED, Health.HEALTHY, ""),  # the operator asked for this wait with --pause
    ],
)
def test_long_wait_is_notified_once(step: Step, health: Health, expected_text: str) -> None:
    """The run stays in one step for over 20 minutes, which sends at most one waiting event.

    An empty ``expected_text`` means that the wait is normal and sends no event.
    """
    notifications = NotificationRecorder()
    notifications.enter_step(step, health)
    notifications.advance(seconds=299)  # a wait is notified after 5 minutes
    assert notifications.kinds == ["begin"]

    notifications.advance(seconds=1000)
    expected_kinds = ["begin", "waiting"] if expected_text else ["begin"]
    assert notifications.kinds == expected_kinds
    assert expected_text in notifications.events[-1]["text"]


def test_first_warning_is_sent_at_once_and_later_ones_are_batched(
    notifications: NotificationRecorder,
) -> None:
    # Neither a warning before the first step nor an ordinary log line sends a trouble event.
    notifications.warn("before the run")
    notifications.enter_step(Step.STARTING)
    notifications.warn("no trouble", level=Level.STEP)
    notifications.advance(seconds=5)
    assert notifications.kinds == ["begin"]

    notifications.warn("first")
    notifications.advance(seconds=1)
    assert notifications.events[-1]["text"] == "main/us-east: broker 1 (kafka1): first"

    for number in range(MAX_LISTED + 5):
        notifications.warn(f"more {number}")
    notifications.advance(seconds=58)  # at most one trouble event is sent per minute
    assert notifications.kinds == ["begin", "trouble"]

    notifications.advance(seconds=2)
    last_event = notifications.events[-1]
    assert last_event["text"].endswith(f"more 0 (and {MAX_LISTED + 4} more)")
    assert len(last_event["warnings"]) == MAX_LISTED
    assert notifications.kinds == ["begin", "trouble", "trouble"]


def test_events_contain_no_secrets_or_control_characters(
    notifications: NotificationRecorder,
) -> None:
    notifications.enter_step(Step.STARTING)
    notifications.warn("password=hunter2 no\x1b[2J\x07\nentry", code="no-metrics")
    notifications.notifier.take(
        Outcome(
            status=4,
            message="--token hunter2 no\x1b[2J",
            code="x",
            commands=("run --password hunter2",),
        )
    )
    assert notifications.kinds == ["begin", "end"]  # the end event includes pending warnings
    assert "hunter2" not in json.dumps(notifications.events)

    (warning,) = notifications.events[-1]["warnings"]
    assert warning["text"] == "password=*** no?[2J? entry"
    assert warning["code"] == "no-metrics"
    assert notifications.events[-1]["text"].endswith("with code 4: --token *** no?[2J")


def test_notify_failure_is_reported_once_and_triggers_no_event() -> None:
    writer = CapturedOutput()
    report = Report(writer)
    events: list[Any] = []

    def failing_command(event: bytes) -> str:
        events.append(json.loads(event))
        return "the command exited with code 22"

    now = WorldClock().now
    notifier = Notifier(sample_run(), report.warn, failing_command, now)
    report.subscribers.append(notifier)
    report.progress(
        Progress(now=0, began=0, records=(Record(BROKER),), step=Step.WAITING, step_began=now())
    )
    notifier.flush(timeout=10)
    report.end(Outcome(status=0, message="all is well", code="done"))
    assert [(event["event"], event["warnings"]) for event in events] == [("begin", []), ("end", [])]
    notify_errors = [error for error in writer.errors if "--notify" in error]
    assert len(notify_errors) == 1
    assert "exited with code 22. The run continues" in notify_errors[0]


def test_hung_notify_command_does_not_delay_the_recovery_commands(
    capfd: pytest.CaptureFixture[str],
) -> None:
    """A run ends with a broker down, and the --notify command hangs on the end event.

    The recovery command, "ssh kafka1 start", is printed at once, and must stay the last line.
    """
    writer = CapturedOutput()
    report = Report(writer)
    may_exit = threading.Event()
    delivered_events = list[bytes]()

    def hang(event: bytes) -> str:
        may_exit.wait(30)
        delivered_events.append(event)
        return "it failed"

    notifier = Notifier(sample_run(), report.warn, hang, WorldClock().now)
    report.subscribers.append(notifier)
    started_at = time.monotonic()
    report.end(BROKER_DOWN)
    assert time.monotonic() - started_at < 10  # only a successful run waits (12 s) for the hook
    assert delivered_events == []
    assert writer.errors[-1] == "ssh kafka1 start\n"

    # Closing waits for the hook, reports its failure, and then repeats the recovery command.
    threading.Timer(0.05, may_exit.set).start()
    report.close(commands=BROKER_DOWN.commands)
    assert len(delivered_events) == 1
    assert writer.errors[-1] == "ssh kafka1 start\n"
    stderr_lines = capfd.readouterr().err.splitlines()
    assert "--notify: it failed [notify-failed]" in stderr_lines[0]
    assert stderr_lines[1:] == ["ssh kafka1 start"]


@pytest.fixture
def run_hook(tmp_path: Path) -> Callable[..., str]:
    """Run a command line with an event on its standard input, in a temporary directory."""

    def call(command: str, limit_s: float = 60, event: bytes = b"{}") -> str:
        return run_command(command, str(tmp_path), event, limit_s)

    return call


def test_shell_command_gets_the_event_on_stdin(
    run_hook: Callable[..., str], tmp_path: Path
) -> None:
    """`run_hook` runs the command in ``tmp_path``, and returns "" on success."""
    event = b'{"text": "%s"}' % (b"x" * 200_000)

    assert run_hook('cat | tee one > "./t w o" ; ps -o sid= -p $$ > sid', event=event) == ""
    assert (tmp_path / "one").read_bytes() == (tmp_path / "t w o").read_bytes() == event
    assert int((tmp_path / "sid").read_text()) != os.getsid(0)  # it runs in its own session


def test_failure_includes_the_last_output(run_hook: Callable[..., str], tmp_path: Path) -> None:
    """Each command runs as a --notify hook, which returns why it failed, or "" on success."""
    for command, expected_problem in {
        "true": "",
        "exec >&- 2>&-; sleep 0.3": "",  # closes its output before it exits
        "yes | head -c 3000000": "",  # prints more than a pipe holds
        "sleep 30 & true": "",  # leaves a child behind, which must not be waited for
        "exit 3": "the command exited with code 3",
        "echo one; echo --token hunter2 >&2; false": "code 1, and printed: one | --token ***",
        "no-such-command-here": "exited with code 127, and printed: ",
    }.items():
        started_at = time.monotonic()
        problem = run_hook(command)
        assert expected_problem in problem, command
        assert bool(problem) == bool(expected_problem), command
        assert time.monotonic() - started_at < 25

    for process in programs_in(tmp_path):  # the background sleep is still running
        os.kill(process, signal.SIGKILL)

    # An empty directory name means that the run's working directory was deleted.
    assert run_command("true", directory="", event=b"") == ""

    expected_problem = "the command could not be run: No such file or directory"
    assert run_command("true", f"{tmp_path}/none", b"") == expected_problem


@pytest.mark.parametrize(
    "command", ["sleep 60", "yes", "sleep 60 | cat", "exec >&- 2>&-; sleep 60"]
)
def test_a_command_that_hangs_is_killed_with_its_children(
    run_hook: Callable[..., str], tmp_path: Path, command: str
) -> None:
    """The command and its children run in ``tmp_path``, so no process may remain there."""
    problem = run_hook(command, limit_s=0.2)
    assert problem.startswith("the command was still running after 0.2 s, and was killed")

    started_at = time.monotonic()
    while programs_in(tmp_path):
        assert time.monotonic() - started_at < 10, command
        time.sleep(0.01)


def test_unkillable_command_is_reported_as_still_running(
    run_hook: Callable[..., str], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This happens if the shell execs a command that runs as root, such as `sudo notify`."""

    def refuse(_group: int, _number: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    with monkeypatch.context() as patched:
        patched.setattr(os, "killpg", refuse)
        problem = run_hook("echo $$ > pid; exec sleep 60", limit_s=0.5)
    os.killpg(int((tmp_path / "pid").read_text()), signal.SIGKILL)
    assert (
        problem
        == "the command was still running after 0.5 s, and this user is not allowed to kill it"
    )


def test_an_unexpected_error_causes_one_warning() -> None:
    def call(_event: bytes) -> str:
        raise AttributeError("bug")

    warnings: list[tuple[str, str]] = []
    notifier = Notifier(
        sample_run(), lambda text, code: warnings.append((text, code)), call, WorldClock().now
    )
    notifier.put(BROKER_DOWN)
    notifier.put(BROKER_DOWN)
    notifier.flush(timeout=60)
    [(text, code)] = warnings
    assert text.startswith("--notify: a notification was not sent (AttributeError: bug)")
    assert code == "notify-failed"


def test_output_is_masked_before_it_is_truncated() -> None:
    # The padding is so long that truncation alone would drop `password=` and keep the secret.
    command = f"printf 'password=open-sesame %0{MAX_TEXT - 10}d' 0; exit 1"
    for problem in (
        run_command(command, directory="", event=b""),
        run_check_command(command, directory="", limit_s=10.0),
    ):
        assert "000" in problem
        assert "sesame" not in problem


def test_a_warning_is_masked_before_it_is_shortened() -> None:
    """Shortening the warning first would cut off the quote that marks the end of the password."""
    notifications = NotificationRecorder()
    notifications.enter_step(Step.WAITING)
    notifications.warn(f"password='open sesame {'x' * MAX_TEXT}'")
    notifications.notifier.take(BROKER_DOWN)

    assert any(event["warnings"] for event in notifications.events)
    assert "sesame" not in json.dumps(notifications.events)


PAGE = replace(BROKER_DOWN, incidents=(Incident(Kind.DOWN, "broker-down", "it is DOWN", (1,), ()),))


@pytest.mark.parametrize(
    ("outcome", "failures", "expected_times"),
    [(PAGE, 0, [0]), (PAGE, 1, [0, 10]), (PAGE, 9, [0, 10, 30]), (Outcome(0, "done"), 9, [0])],
)
def test_end_event_is_retried_only_with_an_incident(outcome, failures, expected_times) -> None:
    clock = WorldClock()
    began = clock.now()
    calls = {}

    def call(event: bytes) -> str:
        calls[round(clock.now() - began)] = event
        return "it failed" if len(calls) <= failures else ""

    notifier = Notifier(sample_run(), lambda text, code: None, call, clock.now)
    notifier.put(outcome)
    notifier.flush(timeout=10)
    for _ in range(20):
        clock.sleep(5)
        notifier.flush(timeout=10)

    assert list(calls) == expected_times
    assert len(set(calls.values())) == 1
    assert not notifier.owes_page


def test_lost_page_is_reported_above_the_commands(monkeypatch, capfd) -> None:
    monkeypatch.setattr(notify, "END_PAUSES_S", (0.1, 0.1))
    monkeypatch.setattr(Notifier, "tick_s", 0.01)
    report = Report(CapturedOutput())
    notifier = Notifier(sample_run(), report.warn, lambda _event: "it failed", time.monotonic)
    report.subscribers.append(notifier)
    report.end(PAGE)
    report.close(commands=PAGE.commands)

    report.wait_for_page(lambda: False, PAGE.commands)

    *_, problem, command = capfd.readouterr().err.splitlines()
    assert "the page about this run may be lost" in problem
    assert command == "ssh kafka1 start"
