"""The live view: what its words say, and what an emulated terminal shows of it."""

import os
import subprocess
import sys
from dataclasses import replace
from datetime import datetime, timezone
from itertools import product
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart import main
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.model.progress import Step
from kafka_rolling_restart.model.verdict import Snapshot
from kafka_rolling_restart.output.items import (
    Entry,
    HandOver,
    Keys,
    Level,
    PlainScreen,
    Raw,
    Sheet,
    SignalReceived,
)
from kafka_rolling_restart.output.tables import RESTARTED, Mark, Table
from kafka_rolling_restart.output.terminal.screen import TerminalScreen, shows_signs
from kafka_rolling_restart.output.writer import STDERR, TERMINAL, Sink, Writer
from tests.support.local.terminal import FakeTerminal, terminal
from tests.support.samples.progress import BROKERS, STOPPING, WAITING

NOON = datetime(2026, 11, 24, 12, 0, 0, tzinfo=timezone.utc)
PLAN = Table(
    ("#", "id", "host", "rack", "up since", "preflight"),
    ("rack", "up since"),
    tuple((str(one.id), str(one.id), one.host, "", "2026-11-24 11:00:00", "ok") for one in BROKERS),
    "preflight",
    (Mark("", "", "good"),) * len(BROKERS),
)
AREA = 5  # lines of the live area that are not empty, of a run with three brokers
SECOND = "broker 2 (kafka2), 2 of 3: stopping, 0 s since the stop"


def entry(text: str, level: Level = Level.NOTICE, about: str = "lab/main", **options: Any) -> Entry:
    return Entry(NOON, level, about, text, **options)


def test_a_table_leaves_out_its_empty_columns_and_then_the_optional_ones_to_fit() -> None:
    def shown(table: Table, width: int) -> list[str]:
        with terminal(columns=width) as seen:
            return seen.show(Sheet(table, ()))[0].replace("up since", "up").split()

    assert shown(PLAN, 200) == ["#", "id", "host", "up", "preflight"]
    racks = replace(PLAN, rows=tuple((*row[:3], "rack-a", *row[4:]) for row in PLAN.rows))
    for width in (80, 53):
        assert shown(racks, width) == ["#", "id", "host", "rack", "up", "preflight"]
    for width in (52, 45):
        assert shown(racks, width) == ["#", "id", "host", "up", "preflight"]
    assert shown(racks, 44) == ["#", "id", "host", "preflight"]


def test_live_area_stays_below_the_log_and_is_cleared_at_the_end() -> None:
    with terminal() as seen:
        waiting = "waiting until the cluster is healthy, 1 min 40 s"
        assert seen.show(entry("plan"), WAITING)[:2] == ["plan", waiting]
        first = ["plan", "12:00:00 first"]
        assert seen.show(entry("first"), STOPPING)[:3] == [*first, SECOND]
        ended = seen.show(replace(STOPPING, step=Step.ENDED), entry("last"))
        assert ended == [*first, "12:00:00 last"]
        assert seen.emulator.cursor.x == 0 and not seen.emulator.cursor.hidden


def test_live_area_shows_elapsed_time_and_is_redrawn_only_on_change() -> None:
    with terminal() as seen:
        seen.show(WAITING)
        before = len(seen.raw)
        seen.clock.sleep(0.1)
        seen.show()
        assert len(seen.raw) == before
        seen.write("^C")  # the echo of a key
        seen.clock.sleep(4)
        assert seen.show()[0] == "waiting until the cluster is healthy, 1 min 44 s"
        assert len(seen.lines) == AREA


def test_step_in_the_live_area_is_logged_only_when_verbose() -> None:
    with terminal() as seen:
        assert seen.show(STOPPING, entry("stopping it", Level.STEP))[0] == SECOND
    with terminal(verbose=True) as seen:
        assert seen.show(STOPPING, entry("stopping it", Level.STEP))[0] == "12:00:00 stopping it"


def test_lines_that_scroll_off_the_top_stay_intact() -> None:
    with terminal(lines=6) as seen:
        for number in range(20):
            seen.show(entry(f"line {number}"), STOPPING)
        assert seen.lines[0] == "12:00:00 line 19"
        above = seen.emulator.history.top
        top = ["".join(line[column].data for column in range(80)).rstrip() for line in above]
    lines = ["line 0", *(f"12:00:00 line {number}" for number in range(1, 19))]
    assert [line for line in top if line] == lines


def test_a_terminal_that_is_far_too_small_breaks_nothing() -> None:
    for columns, lines in product((1, 2, 5, 17), (1, 2, 7)):
        with terminal(columns=columns, lines=lines) as seen:
            seen.show(STOPPING, SignalReceived("SIGINT"))
            seen.clock.sleep(1)
            seen.show(WAITING)
            assert seen.emulator.cursor.y <= lines - 1, (columns, lines)


def test_resize_loses_no_line_and_applies_the_new_width() -> None:
    with terminal() as seen:
        seen.show(entry("first"), STOPPING)
        seen.resize(40, 24)
        lines = ["first", "12:00:00 second"]
        wrapped = ["broker 2 (kafka2), 2 of 3: stopping,", "0 s since the stop"]
        assert seen.show(entry("second"))[:4] == [*lines, *wrapped]
        seen.resize(100, 24)
        assert seen.show(entry("third"))[:4] == [*lines, "12:00:00 third", SECOND]
        assert len(seen.lines) == 3 + AREA


def test_prose_is_wrapped_between_words_and_a_command_or_a_path_is_not_broken() -> None:
    path = "/home/me/.kafka_discovery/us-east-production.yaml"
    command = f"kafka-rolling-restart --broker-ids 2,3 --discovery-base-path {path}"
    with terminal(columns=40) as seen:
        seen.show(
            entry(f"cluster lab/main, configured in {path}, ZooKeeper zk1:2181"),
            entry(f"to go on: {command}", has_command=True),
            entry(f"the stop command failed: `sudo -n service kafka stop --with {path}`"),
            Raw(f"ssh n1 'service kafka start {path}'\n", STDERR),
        )
        lines = seen.raw.decode().split("\r\n")
    assert lines[:3] == ["cluster lab/main, configured in", f"{path},", "ZooKeeper zk1:2181"]
    assert f"to go on: {command}" in lines and f"ssh n1 'service kafka start {path}'" in lines
    assert f"`sudo -n service kafka stop --with {path}`" in lines


@pytest.mark.parametrize("half", ["copying ... 50%", "x" * 79, "x" * 80])
def test_nothing_is_drawn_while_the_terminal_is_handed_over(half: str) -> None:
    with terminal() as seen:
        seen.show(STOPPING, HandOver(True))
        seen.write(half)
        shown = seen.show(entry("still at it", Level.STEP))
        assert shown == [half, "12:00:00 still at it"]
        # Ctrl-Z meanwhile does not take it from them
        assert seen.show(HandOver(True), HandOver(False)) == shown
        seen.write(half)
        assert seen.show(HandOver(False))[:4] == [*shown, half, SECOND]


def test_redirected_stderr_gets_plain_lines(tmp_path: Path) -> None:
    with (tmp_path / "err").open("wb") as file, terminal(stderr=file.fileno()) as seen:
        warning = entry("beware", Level.WARNING, "1/3 broker 1 (n1)", descriptor=STDERR)
        assert len(seen.show(STOPPING, warning)) == AREA
    told = (tmp_path / "err").read_text()
    assert told == "2026-11-24T12:00:00+00:00 WARNING 1/3 broker 1 (n1): beware\n"


def test_output_is_ascii_and_the_cursor_is_never_hidden() -> None:
    with terminal(columns=30) as seen:
        seen.show(
            Sheet(PLAN, ()),
            STOPPING,
            entry("x" * 100),
            entry("beware " * 20, Level.WARNING),
            replace(STOPPING, step=Step.ENDED),
        )
        seen.show(SignalReceived("SIGTERM"), WAITING)
        assert seen.raw.isascii() and b"\x1b[?25l" not in seen.raw


def test_unicode_terminal_gets_symbols_in_the_live_area_and_tables() -> None:
    result = Table(("id", "result"), (), (("1", "restarted"),), "result", (RESTARTED,))
    with terminal(has_signs=True) as seen:
        shown = seen.show(Sheet(result, ()), STOPPING)
    assert shown[1] == "1   ● restarted"
    assert shown[-2:] == ["brokers  ● 1  ▼ 2  ○ 3", "● 1 restarted  ▼ 1 stopping  ○ 1 pending"]


def test_symbols_are_shown_only_in_a_utf_8_locale() -> None:
    for has_signs, environ in (
        (True, {"LANG": "en_US.UTF-8"}),
        (True, {"LANG": "C.utf8"}),
        (True, {"LC_CTYPE": "UTF-8"}),  # so macOS sets it
        (False, {"LANG": "en_US.UTF-8", "LC_ALL": "C"}),
        (False, {"LANG": "de_DE.ISO-8859-1"}),
        (False, {"LANG": "C", "LC_CTYPE": "C.UTF-8"}),  # so Python changes a C locale
        (False, {"LANG": "en_US.UTF-8", "TERM": "linux"}),
        (False, {}),
    ):
        assert shows_signs(environ) is has_signs, environ


def test_curve_shows_the_maximum_per_10_s_and_gaps_for_unknown_counts() -> None:
    with terminal(has_signs=True) as seen:
        for counts in ((0, 8, 4), (None,), (6,)):
            for count in counts:
                at = Snapshot(seen.clock.now(), count)
                shown = seen.show(replace(STOPPING, snapshot=at))
            seen.clock.sleep(10)
    assert "█ ▇  6 partitions under-replicated" in "\n".join(shown)


def test_key_help_is_the_last_line_and_details_show_more_steps() -> None:
    with terminal() as seen:
        steps = [entry(f"step {number}", Level.STEP) for number in range(9)]
        last = [f"12:00:00 step {number}" for number in range(4, 9)]
        assert seen.show(STOPPING, Keys("p pause"), *steps)[AREA:] == [*last[-2:], "p pause"]
        assert seen.show(Keys("p go on", with_details=True))[AREA:] == [*last, "p go on"]
        shown = seen.show(Keys("p continue", is_paused=True))
        assert "PAUSED: no broker will be stopped until you press p" in shown


def test_wide_characters_do_not_corrupt_the_live_area() -> None:
    with terminal(columns=30) as seen:
        for _ in range(3):
            shown = seen.show(replace(STOPPING, detail="起動していません" * 20))
        assert len([line for line in shown if line.startswith("broker 2")]) == 1


def test_closed_terminal_raises_no_error() -> None:
    seen = FakeTerminal()
    seen.show(STOPPING)
    seen.close()
    seen.screen.take(entry("lost"))
    seen.screen.take(Raw("", TERMINAL))  # what a signal says then
    seen.screen.idle()


def test_a_view_that_fails_is_replaced_by_plain_lines(capfd: pytest.CaptureFixture[str]) -> None:
    writer = Writer(Sink(), spare=PlainScreen())
    writer.put(entry("first"))
    assert writer.drain(10)
    captured = capfd.readouterr()
    assert captured.out == "2026-11-24T12:00:00+00:00 INFO lab/main: first\n"
    assert "the live view failed (NotImplementedError)" in captured.err


def test_rich_is_not_loaded_where_it_is_not_needed() -> None:
    code = "import sys, kafka_rolling_restart.main; sys.exit('rich' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_view_uses_the_clock_of_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """On a laptop, others miss the time for which it was suspended."""
    monkeypatch.setattr(Clock, "now", lambda _self: 28_800.0)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(os, "isatty", lambda _file: True)
    screen = main._choose_screen(quiet=False, verbose=0)
    assert isinstance(screen, TerminalScreen) and screen._now() == 28_800.0
