"""One table at the end of a long run: ``pytest -p tests.tools.nightly``."""

from collections import Counter, defaultdict

import pytest

COLUMNS = ("passed", "failed", "error", "skipped")
TITLES = {
    "test_a_fault_at_a_step_ends_as_written": "fault matrix, ZooKeeper",
    "test_a_fault_at_a_step_of_a_kraft_roll_ends_as_written": "fault matrix, KRaft",
}


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Count for each file, and for each fault matrix, how its tests ended and how long they took.

    A test whose `call` passed counts once; its set-up and its end count where they went wrong.
    """
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for outcome, reports in terminalreporter.stats.items():
        for report in reports:
            if not isinstance(report, pytest.TestReport):
                continue
            row = counts[part_of(report.nodeid)]
            row["seconds"] += round(report.duration)
            row[outcome] += outcome in COLUMNS
    if not counts:
        return
    total = sum(counts.values(), Counter())
    terminalreporter.write_line(f"{'':34}{''.join(f'{name:>9}' for name in COLUMNS)}{'min':>7}")
    for name, row in [*sorted(counts.items()), ("all", total)]:
        cells = "".join(f"{row[column]:>9}" for column in COLUMNS)
        terminalreporter.write_line(f"{name:34}{cells}{row['seconds'] / 60:>7.1f}")


def part_of(nodeid: str) -> str:
    """Tell to which row a test belongs."""
    file, _, test = nodeid.partition("::")
    return TITLES.get(test.partition("[")[0], "/".join(file.split("/")[1:]))
