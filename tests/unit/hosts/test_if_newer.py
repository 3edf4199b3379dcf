"""Did a file on a host change after the process there had started (--if-newer)? Asked of this
machine, as a host is asked."""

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
from kafka_rolling_restart.roll.findings import MAX_LISTED
from kafka_rolling_restart.roll.preflight import (
    leave_out_unchanged,
    leave_out_younger,
    report_notes,
)
from kafka_rolling_restart.settings.run import Pace
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import java_lines, run_query
from tests.support.worlds.single_restart import SingleRestartWorld, Task

TICK_S = 0.25  # a busy machine tells the start of a process so much too early


def make_release(tmp_path: Path) -> Path:
    """Make a release that a link leads to."""
    for release in ("old", "new"):
        (tmp_path / release / "libs").mkdir(parents=True)
        (tmp_path / release / "libs" / "kafka.jar").touch()
    (tmp_path / "kafka").symlink_to("old")
    (tmp_path / "etc").mkdir()
    (tmp_path / "etc" / "server.properties").write_text("a=1")
    (tmp_path / "etc" / "libs").symlink_to(tmp_path / "kafka" / "libs")
    return tmp_path


@pytest.fixture(scope="module")
def started(tmp_path_factory: pytest.TempPathFactory) -> Iterator[tuple[int, list[Path]]]:
    """Give a process, and folders that were there before it started: one for each test, as only
    real time makes them older."""
    folders = [make_release(tmp_path_factory.mktemp("release")) for _ in range(len(CHANGES) + 3)]
    time.sleep(TICK_S)
    with subprocess.Popen(["sleep", "600"]) as process:
        time.sleep(TICK_S)
        yield process.pid, folders
        process.kill()


@pytest.fixture
def pid(started: tuple[int, list[Path]]) -> int:
    return started[0]


@pytest.fixture
def folder(started: tuple[int, list[Path]]) -> Path:
    return started[1].pop()


def look(*paths: Path, pid: int | None, age_s: float = 0.0) -> FileChange:
    return judge_changes(run_query("sh", "changes", pid, *paths), list(map(str, paths)), age_s)


def replace_with_an_old_file(folder: Path) -> None:
    """As a package does, or rsync."""
    file = folder / "old" / "libs" / "kafka.jar"
    file.write_text("new")
    os.utime(file, (0, 0))


def switch(folder: Path) -> None:
    (folder / "link").symlink_to("new")
    (folder / "link").rename(folder / "kafka")


CHANGES: dict[str, tuple[Callable[[Path], object], str]] = {
    "written": (lambda folder: (folder / "etc" / "server.properties").write_text("a=2"), "etc"),
    "the file itself": (
        lambda folder: (folder / "etc" / "server.properties").write_text("a=2"),
        "etc/server.properties",
    ),
    "replaced by an old file": (replace_with_an_old_file, "kafka/libs"),
    "behind a link in the folder": (replace_with_an_old_file, "etc"),
    "removed": (lambda folder: (folder / "old" / "libs" / "kafka.jar").unlink(), "kafka"),
    "switched by a link on the way": (switch, "kafka/libs"),
    "switched by a link behind a link": (switch, "etc/libs/kafka.jar"),
}


@pytest.mark.parametrize("change", CHANGES)
def test_change_after_the_process_start_is_detected(folder: Path, pid: int, change: str) -> None:
    make_it, path = CHANGES[change]
    assert look(folder / path, pid=pid).is_newer is False
    make_it(folder)
    found = look(folder / path, pid=pid)
    assert found.is_newer and found.path.startswith(str(folder))


def test_one_change_is_enough_and_the_newest_is_named(folder: Path, pid: int) -> None:
    newest = folder / "etc" / "it's new"
    newest.touch()
    found = look(folder / "etc", folder / "kafka", pid=pid)
    assert found == FileChange(str(newest), is_newer=True) or found.path == str(folder / "etc")


def test_hidden_process_takes_its_age_from_the_metrics(folder: Path) -> None:
    assert look(folder / "etc", pid=None, age_s=0.0).is_newer
    now = time.time()
    for stat in ("", java_lines(812)[1]):  # without `self`, its start shows no age
        answer = f"clock {now}\n{stat}\nticks 100\nnewest {now - 200} /etc/x\nend"
        assert not judge_changes(answer, ["/etc"], 199.0 - SLACK_S).is_newer
        assert judge_changes(answer, ["/etc"], 201.0 - SLACK_S).is_newer


def test_missing_or_unreadable_path_is_a_problem(folder: Path, pid: int) -> None:
    assert "No such file or directory" in look(folder / "etc", folder / "nope", pid=pid).problem
    (folder / "etc" / "gone").symlink_to("nowhere")
    assert look(folder / "etc", pid=pid).problem == ""
    (folder / "etc" / "round").symlink_to(folder / "etc")
    assert "loop" in look(folder / "etc", pid=pid).problem


def test_incomplete_response_is_a_problem_and_not_an_unchanged_file() -> None:
    for answer in (
        "",
        "end",
        "clock 100\nnewest 5 /etc/x",
        "clock %s.%N\nnewest 5 /etc/x\nend",
        "clock 100\nnewest %.9Z /etc/x\nend",
        "clock 100\nnewest\nend",
        "clock 100\nfailed \nend",  # `find` was killed, and gave no reason
    ):
        found = judge_changes(answer, ["/etc"], 1000.0)
        assert found.problem and not found.is_newer, answer
    assert judge_changes("clock 100\nnewest 5 /etc/x\nend", ["/etc", "/opt"], 1.0).problem


def test_failed_if_newer_query_is_a_preflight_problem() -> None:
    jvm = Jvm(start_ms=0, uptime_ms=500_000, pid=77)
    host = Host(FakeShell(), "service kafka stop", "service kafka start", paths=["/etc/x"])
    ready = host.preflight(jvm)
    (problem,) = [one for one in ready.problems if one.code == "change-unknown"]
    assert problem.text.startswith("--if-newer: ")
    assert Host(FakeShell(), "stop", "start").preflight(jvm).change is None


def test_plan_explains_why_each_node_is_included_or_left_out() -> None:
    scene = SingleRestartWorld()
    scene.unregistered_brokers = {one: Broker(one, f"n{one}") for one in range(2, MAX_LISTED + 4)}
    scene.roll = scene.make_roll()
    scene.roll.choose(scene.roll.brokers.values())
    scene.console.lines.clear()
    changes = {
        1: FileChange("/etc/x", True),
        **dict.fromkeys(scene.unregistered_brokers, FileChange("/etc/x")),
    }
    leave_out_unchanged(scene.roll, changes)
    first, second, more = scene.console.lines
    assert "broker 1 (n1): will be restarted: /etc/x changed after its process" in first
    assert (
        "broker 2 (n2): will not be restarted: nothing changed since its process started" in second
    )
    assert f"the same applies to {MAX_LISTED + 1} more: broker 3-{MAX_LISTED + 3}" in more
    assert [one.id for one in scene.roll.plan] == [1]


def test_a_node_without_a_change_is_taken_out_of_the_plan() -> None:
    for change, is_left in (
        (FileChange("/etc/x", is_newer=True), False),
        (FileChange("/etc/x"), True),
        (FileChange(problem="no answer"), False),  # then the preflight refuses it
        (None, False),
    ):
        scene = SingleRestartWorld()
        scene.post_start = [Task(lambda: None)]
        scene.roll = scene.make_roll()
        leave_out_unchanged(scene.roll, {1: change})
        assert [one.id for one in scene.roll.plan] == ([] if is_left else [1])
        assert ("no tasks are run for" in scene.output) is is_left


def test_node_started_after_started_before_is_left_out() -> None:
    scene = SingleRestartWorld()
    scene.unregistered_brokers = {2: Broker(2, "n2")}
    scene.post_start = [Task(lambda: None)]
    scene.roll = scene.make_roll()
    roll, now = scene.roll, scene.clock.now()
    roll.choose(roll.brokers.values())
    roll.settings, roll.began = replace(roll.settings, started_before=300.0), now
    wrong_ms = 99_999_999_999_999  # by the clock of its host
    older, younger = (
        MetricsReading(now, now, jvm=Jvm(wrong_ms, one)) for one in (301_000, 299_000)
    )
    leave_out_younger(roll, {1: older, 2: younger})
    assert [one.id for one in roll.plan] == [1]
    assert "started after --started-before: broker 2. Their tasks" in scene.console.lines[-1]
    scene.console.lines.clear()
    leave_out_younger(roll, {1: older})
    assert [one.id for one in roll.plan] == [1] and scene.console.lines == []


def test_skipped_checks_are_reported_once_for_all_hosts() -> None:
    scene = SingleRestartWorld()
    scene.unregistered_brokers = {one: Broker(one, f"n{one}") for one in (2, 3)}
    scene.roll = scene.make_roll()
    known, unknown = Readiness(is_start_known=True), Readiness(is_start_known=False)
    unread = replace(known, unchecked=(Unchecked("the configuration", "no shell there"),))
    for ready, canary, said in (
        ({1: known}, 0, []),
        ({1: unknown, 2: unknown, 3: known}, 0, ["start command on 2 hosts", "add --canary 1"]),
        ({1: unknown}, 1, ["start command on 1 host, because"]),
        ({1: unread, 2: unread}, 0, ["configuration of 2 nodes: no shell there"]),
        ({1: replace(unread, problems=(Problem("no SSH", "x"),))}, 0, []),
    ):
        scene.console.lines.clear()
        scene.roll.pace = Pace(canary)
        report_notes(scene.roll, {}, ready)
        assert len(scene.console.lines) == bool(said)
        assert all(one in scene.console.lines[0] for one in said)


def test_file_written_by_the_start_script_before_exec_is_not_a_change(tmp_path: Path) -> None:
    file = tmp_path / "server.properties"
    threads = "import threading, time; threading.Thread(target=time.sleep, args=[600]).start()"
    line = f'sleep {TICK_S}; echo > "$0"; sleep {TICK_S}; exec "$@"'
    with subprocess.Popen(["sh", "-c", line, file, sys.executable, "-c", threads]) as process:
        tasks = Path(f"/proc/{process.pid}/task")
        while len([*tasks.iterdir()]) < 2:
            time.sleep(0.01)
        found = look(file, pid=process.pid)
        process.kill()
    assert found == FileChange(str(file))
