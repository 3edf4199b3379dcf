"""--if-newer: detecting files that changed after a process started. The queries run locally."""

import os
import subprocess
import sys
import time
from collections.abc import Callable, Iterator
from dataclasses import replace
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.base import FileChange, Readiness, Unchecked
from kafka_rolling_restart.hosts.facts import SLACK_S, judge_changes
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.preflight.findings import MAX_LISTED
from kafka_rolling_restart.roll.preflight.preflight import (
    leave_out_unchanged,
    leave_out_younger,
    report_notes,
)
from kafka_rolling_restart.settings.run import Pace
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import java_lines, run_query
from tests.support.worlds.single_restart import SingleRestartWorld, Task

MARGIN_S = 0.25  # a busy machine may report a process's start time this much too early


def make_release(tmp_path: Path) -> Path:
    """Create two Kafka releases, a symlink to the old one, and a configuration directory."""
    for release in ("old", "new"):
        (tmp_path / release / "libs").mkdir(parents=True)
        (tmp_path / release / "libs" / "kafka.jar").touch()
    (tmp_path / "kafka").symlink_to("old")
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc" / "server.properties").write_text("a=1")
    (tmp_path / "etc" / "libs").symlink_to(tmp_path / "kafka" / "libs")
    return tmp_path


@pytest.fixture(scope="module")
def process_and_directories(
    tmp_path_factory: pytest.TempPathFactory,
) -> Iterator[tuple[int, list[Path]]]:
    """Yield a PID, and one directory per test that is older than that process.

    Only waiting can make a directory older. All directories are therefore created together, so
    that the tests wait only once.
    """
    directories = [
        make_release(tmp_path_factory.mktemp("release")) for _ in range(len(CHANGES) + 3)
    ]
    time.sleep(MARGIN_S)
    with subprocess.Popen(["sleep", "600"]) as process:
        time.sleep(MARGIN_S)
        yield process.pid, directories
        process.kill()


@pytest.fixture
def pid(process_and_directories: tuple[int, list[Path]]) -> int:
    return process_and_directories[0]


@pytest.fixture
def directory(process_and_directories: tuple[int, list[Path]]) -> Path:
    return process_and_directories[1].pop()


def find_change(*paths: Path, pid: int | None, age_s: float = 0.0) -> FileChange:
    return judge_changes(run_query("sh", "changes", pid, *paths), list(map(str, paths)), age_s)


def replace_with_an_old_file(directory: Path) -> None:
    """Replace a file and backdate it, as a package manager or rsync does."""
    file = directory / "old" / "libs" / "kafka.jar"
    file.write_text("new")
    os.utime(file, (0, 0))


def switch_release(directory: Path) -> None:
    (directory / "link").symlink_to("new")
    (directory / "link").rename(directory / "kafka")


CHANGES: dict[str, tuple[Callable[[Path], object], str]] = {
    "file in the directory is written": (
        lambda directory: (directory / "etc" / "server.properties").write_text("a=2"),
        "etc",
    ),
    "watched file is written": (
        lambda directory: (directory / "etc" / "server.properties").write_text("a=2"),
        "etc/server.properties",
    ),
    "replaced by an old file": (replace_with_an_old_file, "kafka/libs"),
    "file behind a symlink is replaced": (replace_with_an_old_file, "etc"),
    "removed": (lambda directory: (directory / "old" / "libs" / "kafka.jar").unlink(), "kafka"),
    "symlink in the path is switched": (switch_release, "kafka/libs"),
    "symlink behind a symlink is switched": (switch_release, "etc/libs/kafka.jar"),
}


@pytest.mark.parametrize("case", CHANGES)
def test_change_after_the_process_start_is_detected(directory: Path, pid: int, case: str) -> None:
    make_change, path = CHANGES[case]
    assert find_change(directory / path, pid=pid).is_newer is False

    make_change(directory)
    change = find_change(directory / path, pid=pid)
    assert change.is_newer
    assert change.path.startswith(str(directory))


def test_one_change_is_enough_and_the_newest_is_named(directory: Path, pid: int) -> None:
    """Creating a file also changes its directory, so either may be reported as the newest."""
    newest_file = directory / "etc" / "it's new"
    newest_file.touch()
    change = find_change(directory / "etc", directory / "kafka", pid=pid)

    assert change == FileChange(str(newest_file), is_newer=True) or change.path == str(
        directory / "etc"
    )


def test_hidden_process_takes_its_age_from_the_metrics(directory: Path) -> None:
    """The host does not show the process's age, so the tool estimates it.

    The estimate is the uptime from the metrics plus a margin of 90 s (`SLACK_S`).
    """
    # The fixture has just created these files, so they are within those 90 s.
    assert find_change(directory / "etc", pid=None, age_s=0.0).is_newer
    now = time.time()
    # A file that is 200 s old is newer only than a process that is over 200 s old. The process's
    # /proc stat line changes nothing, because the response lacks the current tick count.
    for stat in ("", java_lines(812)[1]):
        response = f"clock {now}\n{stat}\nticks 100\nnewest {now - 200} /etc/x\nend"
        assert not judge_changes(response, ["/etc"], 199.0 - SLACK_S).is_newer
        assert judge_changes(response, ["/etc"], 201.0 - SLACK_S).is_newer


def test_missing_or_unreadable_path_is_a_problem(directory: Path, pid: int) -> None:
    assert (
        "No such file or directory"
        in find_change(directory / "etc", directory / "nope", pid=pid).problem
    )

    # A dangling symlink inside the directory is harmless, but a symlink loop is a problem.
    (directory / "etc" / "gone").symlink_to("nowhere")
    assert find_change(directory / "etc", pid=pid).problem == ""

    (directory / "etc" / "round").symlink_to(directory / "etc")
    assert "loop" in find_change(directory / "etc", pid=pid).problem


def test_incomplete_response_is_a_problem_and_not_an_unchanged_file() -> None:
    """A complete response has "clock NOW", "newest TIME PATH" for each path, and "end"."""
    for response in (
        "",
        "end",
        "clock 100\nnewest 5 /etc/x",  # truncated
        "clock %s.%N\nnewest 5 /etc/x\nend",  # `date` did not expand its format
        "clock 100\nnewest %.9Z /etc/x\nend",  # `stat` did not expand its format
        "clock 100\nnewest\nend",
        "clock 100\nfailed \nend",  # `find` was killed, and gave no reason
    ):
        change = judge_changes(response, ["/etc"], age_s=1000.0)
        assert change.problem, response
        assert not change.is_newer, response
    # This response covers only one of the two paths.
    assert judge_changes("clock 100\nnewest 5 /etc/x\nend", ["/etc", "/opt"], age_s=1.0).problem


def test_failed_if_newer_query_is_a_preflight_problem() -> None:
    """The fake host fails the query for changed files, so the preflight reports a problem.

    The second host has no --if-newer ``paths``, so its preflight does not look for changes.
    """
    jvm = Jvm(start_ms=0, uptime_ms=500_000, pid=77)
    host = Host(FakeShell(), "service kafka stop", "service kafka start", paths=["/etc/x"])
    readiness = host.preflight(jvm)
    (problem,) = [problem for problem in readiness.problems if problem.code == "change-unknown"]

    assert problem.text.startswith("--if-newer: ")
    assert (
        Host(FakeShell(), stop_command="stop", start_command="start").preflight(jvm).change is None
    )


def test_plan_explains_why_each_node_is_included_or_left_out() -> None:
    """Only broker 1 has a newer file. The others are too many to list, so they are summarised."""
    world = SingleRestartWorld()
    world.unregistered_brokers = {
        broker_id: Broker(broker_id, f"n{broker_id}") for broker_id in range(2, MAX_LISTED + 4)
    }
    world.roll = world.make_roll()
    world.roll.choose(world.roll.brokers.values())
    world.console.lines.clear()
    changes = {
        1: FileChange("/etc/x", is_newer=True),
        **dict.fromkeys(world.unregistered_brokers, FileChange("/etc/x")),
    }
    leave_out_unchanged(world.roll, changes)
    changed_line, unchanged_line, summary_line = world.console.lines

    assert "broker 1 (n1): will be restarted: /etc/x changed after its process" in changed_line
    assert (
        "broker 2 (n2): will not be restarted: nothing changed since its process started"
        in unchanged_line
    )
    assert f"the same applies to {MAX_LISTED + 1} more: brokers 3-{MAX_LISTED + 3}" in summary_line
    assert [broker.id for broker in world.roll.plan] == [1]


@pytest.mark.parametrize(
    ("change", "is_left_out"),
    [
        pytest.param(FileChange("/etc/x", is_newer=True), False, id="changed"),
        pytest.param(FileChange("/etc/x"), True, id="unchanged"),
        pytest.param(
            FileChange(problem="no answer"),
            False,
            id="query failed, which the preflight rejects later",
        ),
        pytest.param(None, False, id="no process to compare with"),
    ],
)
def test_a_node_without_a_change_is_taken_out_of_the_plan(
    change: FileChange | None, is_left_out: bool
) -> None:
    """With --if-newer, a node is left out only if its files are known to be unchanged.

    The run has a post-start task, so the output must mention that the task is skipped too.
    """
    world = SingleRestartWorld()
    world.post_start = [Task(lambda: None)]
    world.roll = world.make_roll()
    leave_out_unchanged(world.roll, {1: change})

    assert [broker.id for broker in world.roll.plan] == ([] if is_left_out else [1])
    assert ("no tasks or commands are run for" in world.output) is is_left_out


def test_node_started_after_started_before_is_left_out() -> None:
    """The cutoff is 300 s ago. Broker 1 has been up for 301 s, and broker 2 for 299 s."""
    world = SingleRestartWorld()
    world.unregistered_brokers = {2: Broker(2, "n2")}
    world.post_start = [Task(lambda: None)]
    world.roll = world.make_roll()
    roll = world.roll
    now = world.clock.now()
    roll.choose(roll.brokers.values())
    roll.settings = replace(roll.settings, started_before=300.0)
    roll.began = now
    wrong_start_ms = 99_999_999_999_999  # the host's clock is wrong, so only the uptime is usable
    older_reading = MetricsReading(
        asked_at=now, answered_at=now, jvm=Jvm(start_ms=wrong_start_ms, uptime_ms=301_000)
    )
    younger_reading = MetricsReading(
        asked_at=now, answered_at=now, jvm=Jvm(start_ms=wrong_start_ms, uptime_ms=299_000)
    )
    leave_out_younger(roll, {1: older_reading, 2: younger_reading})
    assert [broker.id for broker in roll.plan] == [1]
    assert "started after --started-before: broker 2. Their tasks" in world.console.lines[-1]

    # If no node is left out, nothing is reported.
    world.console.lines.clear()
    leave_out_younger(roll, {1: older_reading})
    assert [broker.id for broker in roll.plan] == [1]
    assert world.console.lines == []


def test_skipped_checks_are_reported_once_for_all_hosts() -> None:
    world = SingleRestartWorld()
    world.unregistered_brokers = {
        broker_id: Broker(broker_id, f"n{broker_id}") for broker_id in (2, 3)
    }
    world.roll = world.make_roll()
    known_start = Readiness(is_start_known=True)
    unknown_start = Readiness(is_start_known=False)
    unread_configuration = replace(
        known_start, unchecked=(Unchecked("the configuration", "no shell there"),)
    )

    for readiness_by_id, canary_count, expected_texts in (
        # Nothing was skipped.
        ({1: known_start}, 0, []),
        # Two start commands could not be checked, so one line suggests a canary.
        (
            {1: unknown_start, 2: unknown_start, 3: known_start},
            0,
            ["start command on 2 hosts", "add --canary 1"],
        ),
        # The run already has a canary.
        ({1: unknown_start}, 1, ["start command on 1 host, because"]),
        # Two nodes with the same reason share one line.
        (
            {1: unread_configuration, 2: unread_configuration},
            0,
            ["configuration of 2 nodes: no shell there"],
        ),
        # The skipped checks of a host that already has a problem are not reported.
        ({1: replace(unread_configuration, problems=(Problem("no SSH", code="x"),))}, 0, []),
    ):
        world.console.lines.clear()
        world.roll.pace = Pace(canary_count)
        report_notes(world.roll, {}, readiness_by_id)
        assert len(world.console.lines) == (1 if expected_texts else 0)
        assert all(text in world.console.lines[0] for text in expected_texts)


def test_file_written_by_the_start_script_before_exec_is_not_a_change(tmp_path: Path) -> None:
    """A start script writes the properties file, and then execs the node under the same PID.

    The file is therefore newer than the process. But the tool compares it with the start of the
    process's second thread. That thread starts after the exec, so the file is treated as unchanged.
    """
    file = tmp_path / "server.properties"
    threaded_program = (
        "import threading, time; threading.Thread(target=time.sleep, args=[600]).start()"
    )
    start_script = f'sleep {MARGIN_S}; echo > "$0"; sleep {MARGIN_S}; exec "$@"'
    with subprocess.Popen(
        ["sh", "-c", start_script, file, sys.executable, "-c", threaded_program]
    ) as process:
        thread_directory = Path(f"/proc/{process.pid}/task")
        while len([*thread_directory.iterdir()]) < 2:
            time.sleep(0.01)
        change = find_change(file, pid=process.pid)
        process.kill()

    assert change == FileChange(str(file))
