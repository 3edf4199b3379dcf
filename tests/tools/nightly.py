"""A pytest plugin that prints a final summary table: ``pytest -p tests.tools.nightly``."""

from collections import Counter, defaultdict

import pytest

COLUMNS = ("passed", "failed", "error", "skipped")
TITLES = {
    "test_fault_has_the_expected_outcome_with_zookeeper": "fault matrix, ZooKeeper",
    "test_fault_has_the_expected_outcome_with_kraft": "fault matrix, KRaft",
}


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter) -> None:
    """Print the test outcomes and the duration for each file and each fault matrix.

    A passing test is counted once. Setup and teardown are counted only if they did not pass.
    """
    counts: defaultdict[str, Counter[str]] = defaultdict(Counter)
    for outcome, reports in terminalreporter.stats.items():
        for report in reports:
            if not isinstance(report, pytest.TestReport):
                continue
            row = counts[row_title(report.nodeid)]
            row["seconds"] += round(report.duration)
            if outcome in COLUMNS:
                row[outcome] += 1
    if not counts:
        return
    total = sum(counts.values(), Counter())
    terminalreporter.write_line(f"{'':34}{''.join(f'{name:>9}' for name in COLUMNS)}{'min':>7}")
    for name, row in [*sorted(counts.items()), ("all", total)]:
        cells = "".join(f"{row[column]:>9}" for column in COLUMNS)
        terminalreporter.write_line(f"{name:34}{cells}{row['seconds'] / 60:>7.1f}")


def row_title(nodeid: str) -> str:
    """Return the title of the row to which a test belongs."""
    file, _, test = nodeid.partition("::")
    return TITLES.get(test.partition("[")[0], "/".join(file.split("/")[1:]))
