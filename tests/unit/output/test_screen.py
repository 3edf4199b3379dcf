"""The live view, as an emulated terminal displays it."""

import os
import subprocess
import sys
from contextlib import redirect_stdout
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
    columns=("#", "id", "host", "rack", "up since", "preflight"),
    optional=("rack", "up since"),
    rows=tuple(
        (str(broker.id), str(broker.id), broker.host, "", "2026-11-24 11:00:00", "ok")
        for broker in BROKERS
    ),
    marked="preflight",
    marks=(Mark(sign="", word="", tone="good"),) * len(BROKERS),
)
LIVE_AREA_LINES = 5  # the non-empty lines of the live area, in a run with three brokers
STOPPING_HEADLINE = "broker 2 (kafka2), 2 of 3: stopping, 0 s since the stop"


def log_entry(
    text: str, level: Level = Level.NOTICE, about: str = "lab/main", **options: Any
) -> Entry:
    return Entry(NOON, level, about, text, **options)


def test_a_table_leaves_out_its_empty_columns_and_then_the_optional_ones_to_fit() -> None:
    """In `PLAN`, "rack" is empty, and both "rack" and "up since" are optional.

    With racks filled in, the table is 53 characters wide. Without that column, it is 45.
    """

    def visible_columns(table: Table, width: int) -> list[str]:
        with terminal(columns=width) as tty:
            header = tty.show(Sheet(table, lines=()))[0]
        return header.replace("up since", "up").split()

    assert visible_columns(PLAN, 200) == ["#", "id", "host", "up", "preflight"]
    plan_with_racks = replace(PLAN, rows=tuple((*row[:3], "rack-a", *row[4:]) for row in PLAN.rows))
    for width in (80, 53):
        assert visible_columns(plan_with_racks, width) == [
            "#",
            "id",
            "host",
            "rack",
            "up",
            "preflight",
        ]
    for width in (52, 45):
        assert visible_columns(plan_with_racks, width) == ["#", "id", "host", "up", "preflight"]
    assert visible_columns(plan_with_racks, 44) == ["#", "id", "host", "preflight"]


def test_live_area_stays_below_the_log_and_is_cleared_at_the_end() -> None:
    """The terminal's clock is 100 s into the wait. Log lines get a time once the roll has begun."""
    with terminal() as tty:
        waiting_headline = "waiting until the cluster is healthy, 1 min 40 s"
        assert tty.show(log_entry("plan"), WAITING)[:2] == ["plan", waiting_headline]
        log_lines = ["plan", "12:00:00 first"]
        assert tty.show(log_entry("first"), STOPPING)[:3] == [*log_lines, STOPPING_HEADLINE]
        final_lines = tty.show(replace(STOPPING, step=Step.ENDED), log_entry("last"))
        assert final_lines == [*log_lines, "12:00:00 last"]
        assert tty.emulator.cursor.x == 0
        assert not tty.emulator.cursor.hidden


def test_live_area_shows_elapsed_time_and_is_redrawn_only_on_change() -> None:
    """The terminal's clock starts 1 min 40 s into the wait."""
    with terminal() as tty:
        tty.show(WAITING)
        bytes_written = len(tty.raw)
        tty.clock.sleep(0.1)
        tty.show()
        assert len(tty.raw) == bytes_written  # the displayed second has not changed

        tty.write("^C")  # the echo of a key
        tty.clock.sleep(4)
        assert tty.show()[0] == "waiting until the cluster is healthy, 1 min 44 s"
        assert len(tty.lines) == LIVE_AREA_LINES


def test_step_in_the_live_area_is_logged_only_when_verbose() -> None:
    """A step message gets a permanent log line only with --verbose.

    Log lines appear above the live area. Without a log line, the live area's headline comes first.
    """
    with terminal() as tty:
        assert tty.show(STOPPING, log_entry("stopping it", Level.STEP))[0] == STOPPING_HEADLINE
    with terminal(verbose=True) as tty:
        assert tty.show(STOPPING, log_entry("stopping it", Level.STEP))[0] == "12:00:00 stopping it"


def test_lines_that_scroll_off_the_top_stay_intact() -> None:
    """Line 0 has no time, because it is logged before the first progress update begins the roll."""
    with terminal(lines=6) as tty:
        for number in range(20):
            tty.show(log_entry(f"line {number}"), STOPPING)
        assert tty.lines[0] == "12:00:00 line 19"
        scrollback = tty.emulator.history.top
        scrolled_lines = [
            "".join(line[column].data for column in range(80)).rstrip() for line in scrollback
        ]
    lines = ["line 0", *(f"12:00:00 line {number}" for number in range(1, 19))]
    assert [line for line in scrolled_lines if line] == lines


def test_a_terminal_that_is_far_too_small_breaks_nothing() -> None:
    for columns, lines in product((1, 2, 5, 17), (1, 2, 7)):
        with terminal(columns=columns, lines=lines) as tty:
            tty.show(STOPPING, SignalReceived("SIGINT"))
            tty.clock.sleep(1)
            tty.show(WAITING)
            assert tty.emulator.cursor.y <= lines - 1, (columns, lines)


def test_resize_loses_no_line_and_applies_the_new_width() -> None:
    with terminal() as tty:
        tty.show(log_entry("first"), STOPPING)
        tty.resize(columns=40, lines=24)
        lines = ["first", "12:00:00 second"]
        wrapped_headline = ["broker 2 (kafka2), 2 of 3: stopping,", "0 s since the stop"]
        assert tty.show(log_entry("second"))[:4] == [*lines, *wrapped_headline]
        tty.resize(columns=100, lines=24)
        assert tty.show(log_entry("third"))[:4] == [*lines, "12:00:00 third", STOPPING_HEADLINE]
        assert len(tty.lines) == 3 + LIVE_AREA_LINES


def test_prose_is_wrapped_between_words_and_a_command_or_a_path_is_not_broken() -> None:
    path = "/home/me/.kafka_discovery/us-east-production.yaml"
    command = f"kafka-rolling-restart --broker-ids 2,3 --discovery-base-path {path}"
    with terminal(columns=40) as tty:
        tty.show(
            log_entry(f"cluster lab/main, configured in {path}, ZooKeeper zk1:2181"),
            log_entry(f"to go on: {command}", has_command=True),
            log_entry(f"the stop command failed: `sudo -n service kafka stop --with {path}`"),
            Raw(f"ssh n1 'service kafka start {path}'\n", STDERR),
        )
        lines = tty.raw.decode().split("\r\n")

    assert lines[:3] == ["cluster lab/main, configured in", f"{path},", "ZooKeeper zk1:2181"]
    assert f"to go on: {command}" in lines
    assert f"ssh n1 'service kafka start {path}'" in lines
    assert f"`sudo -n service kafka stop --with {path}`" in lines


@pytest.mark.parametrize("partial_line", ["copying ... 50%", "x" * 79, "x" * 80])
def test_nothing_is_drawn_while_the_terminal_is_handed_over(partial_line: str) -> None:
    """Another program leaves an unfinished line on the 80-column terminal, which must stay intact.

    Log lines are still printed, but the live area returns only when the handover ends.
    """
    with terminal() as tty:
        tty.show(STOPPING, HandOver(to_others=True))
        tty.write(partial_line)
        screen_lines = tty.show(log_entry("still at it", Level.STEP))
        assert screen_lines == [partial_line, "12:00:00 still at it"]
        # Ctrl-Z causes a nested handover, which must not end the outer one.
        assert tty.show(HandOver(to_others=True), HandOver(to_others=False)) == screen_lines
        tty.write(partial_line)
        assert tty.show(HandOver(to_others=False))[:4] == [
            *screen_lines,
            partial_line,
            STOPPING_HEADLINE,
        ]


def test_redirected_stderr_gets_plain_lines(tmp_path: Path) -> None:
    with (tmp_path / "err").open("wb") as file, terminal(stderr=file.fileno()) as tty:
        warning = log_entry("beware", Level.WARNING, "1/3 broker 1 (n1)", descriptor=STDERR)
        assert len(tty.show(STOPPING, warning)) == LIVE_AREA_LINES  # the warning is not on screen
    stderr = (tmp_path / "err").read_text()
    assert stderr == "2026-11-24T12:00:00+00:00 WARNING 1/3 broker 1 (n1): beware\n"


def test_output_is_ascii_and_the_cursor_is_never_hidden() -> None:
    with terminal(columns=30) as tty:
        tty.show(
            Sheet(PLAN, ()),
            STOPPING,
            log_entry("x" * 100),
            log_entry("beware " * 20, Level.WARNING),
            replace(STOPPING, step=Step.ENDED),
        )
        tty.show(SignalReceived("SIGTERM"), WAITING)
        hide_cursor = b"\x1b[?25l"
        assert tty.raw.isascii()
        assert hide_cursor not in tty.raw


def test_unicode_terminal_gets_symbols_in_the_live_area_and_tables() -> None:
    """In `STOPPING`, broker 1 is restarted, broker 2 is stopping, and broker 3 is pending."""
    result = Table(
        columns=("id", "result"),
        optional=(),
        rows=(("1", "restarted"),),
        marked="result",
        marks=(RESTARTED,),
    )
    with terminal(has_signs=True) as tty:
        screen_lines = tty.show(Sheet(result, ()), STOPPING)

    assert screen_lines[1] == "1   ● restarted"
    assert screen_lines[-2:] == [
        "brokers  ● 1  ▼ 2  ○ 3",
        "● 1 restarted  ▼ 1 stopping  ○ 1 pending",
    ]


@pytest.mark.parametrize(
    ("has_signs", "environ"),
    [
        (True, {"LANG": "en_US.UTF-8"}),
        (True, {"LANG": "C.utf8"}),
        (True, {"LC_CTYPE": "UTF-8"}),  # the macOS default
        (False, {"LANG": "en_US.UTF-8", "LC_ALL": "C"}),
        (False, {"LANG": "de_DE.ISO-8859-1"}),
        (False, {"LANG": "C", "LC_CTYPE": "C.UTF-8"}),  # Python's coercion of the C locale
        (False, {"LANG": "en_US.UTF-8", "TERM": "linux"}),
        (False, {}),
    ],
)
def test_symbols_are_shown_only_in_a_utf_8_locale(has_signs: bool, environ: dict[str, str]) -> None:
    assert shows_signs(environ) is has_signs


def test_curve_shows_the_maximum_per_10_s_and_gaps_for_unknown_counts() -> None:
    """Each tuple has the counts of under-replicated partitions during one period of 10 s.

    The curve draws one character for the highest count of each period. It draws 8 as █, the unknown
    count as a space, and 6 as ▇.
    """
    with terminal(has_signs=True) as tty:
        for counts in ((0, 8, 4), (None,), (6,)):
            for count in counts:
                snapshot = Snapshot(tty.clock.now(), count)
                screen_lines = tty.show(replace(STOPPING, snapshot=snapshot))
            tty.clock.sleep(10)
    assert "█ ▇  6 partitions under-replicated" in "\n".join(screen_lines)


def test_key_help_is_the_last_line_and_details_show_more_steps() -> None:
    """The live area shows the last two steps, or the last five with details."""
    with terminal() as tty:
        steps = [log_entry(f"step {number}", Level.STEP) for number in range(9)]
        last_steps = [f"12:00:00 step {number}" for number in range(4, 9)]

        screen_lines = tty.show(STOPPING, Keys("p pause"), *steps)
        assert screen_lines[LIVE_AREA_LINES:] == [*last_steps[-2:], "p pause"]

        screen_lines = tty.show(Keys("p go on", with_details=True))
        assert screen_lines[LIVE_AREA_LINES:] == [*last_steps, "p go on"]

        screen_lines = tty.show(Keys("p continue", is_paused=True))
        assert "PAUSED: no broker will be stopped until you press p" in screen_lines


def test_wide_characters_do_not_corrupt_the_live_area() -> None:
    """If a line overflowed, each redraw would leave a copy of the "broker 2" headline behind."""
    with terminal(columns=30) as tty:
        for _ in range(3):
            screen_lines = tty.show(replace(STOPPING, detail="起動していません" * 20))
        assert len([line for line in screen_lines if line.startswith("broker 2")]) == 1


def test_closed_terminal_raises_no_error() -> None:
    """The terminal closes during a run. Logging, a direct write and a redraw must not raise."""
    tty = FakeTerminal()
    tty.show(STOPPING)
    tty.close()
    tty.screen.take(log_entry("lost"))
    # A signal handler writes directly to the terminal.
    tty.screen.take(Raw(text="", descriptor=TERMINAL))
    tty.screen.idle()


def test_a_view_that_fails_is_replaced_by_plain_lines(capfd: pytest.CaptureFixture[str]) -> None:
    writer = Writer(Sink(), spare=PlainScreen())  # the abstract Sink raises on every item
    writer.put(log_entry("first"))
    assert writer.drain(10)

    captured = capfd.readouterr()
    assert captured.out == "2026-11-24T12:00:00+00:00 INFO lab/main: first\n"
    assert "the live view failed (NotImplementedError)" in captured.err


def test_rich_is_not_loaded_where_it_is_not_needed() -> None:
    code = "import sys, kafka_rolling_restart.main; sys.exit('rich' in sys.modules)"
    assert subprocess.run([sys.executable, "-c", code], check=False).returncode == 0


def test_view_uses_the_clock_of_the_run(monkeypatch: pytest.MonkeyPatch) -> None:
    """The run's `Clock` is fixed at an arbitrary time, and the live view must read that time.

    Other clocks do not count the time for which a laptop was suspended.
    """
    monkeypatch.setattr(Clock, "now", lambda _self: 28_800.0)
    monkeypatch.setenv("TERM", "xterm")
    monkeypatch.setattr(os, "isatty", lambda _file: True)
    screen = main._choose_screen(quiet=False, verbose=0)

    assert isinstance(screen, TerminalScreen)
    assert screen._now() == 28_800.0


def test_live_view_survives_a_task_that_closes_stdout() -> None:
    with terminal() as tty, open(os.devnull, "w") as stdout, redirect_stdout(stdout):
        stdout.close()
        assert tty.show(STOPPING)[0] == STOPPING_HEADLINE
