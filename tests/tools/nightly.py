"""A pytest plugin that lets the nightly tests run in parts: ``pytest -p tests.tools.nightly``.

Each result goes into pytest's cache at once, and each failure is printed at once. With --resume, a
run that does not select its tests leaves out those that have passed. The results are discarded by
--cache-clear, by a new version, and after a run has completed the suite.
"""

import subprocess
import time
from collections import Counter, defaultdict

import pytest

from kafka_rolling_restart import __version__
from tests.tools.release_check import RELEASE_CHECK

CACHE_KEY = "nightly/results"
COLUMNS = ("passed", "failed", "skipped")
TITLES = {
    "test_fault_has_the_expected_outcome_with_zookeeper": "fault matrix, ZooKeeper",
    "test_fault_has_the_expected_outcome_with_kraft": "fault matrix, KRaft",
}


def pytest_addoption(parser):
    parser.addoption("--resume", action="store_true", help="the given paths are the whole suite")
    text = "begin no further test after this time, so that a part takes under two hours"
    parser.addoption("--minutes", type=float, default=100.0, help=text)


@pytest.hookimpl(trylast=True)  # after the cache is set up
def pytest_configure(config):
    if hasattr(config, "workerinput"):
        passed = config.workerinput["passed"]
    else:
        results = Results(config)
        config.pluginmanager.register(results)
        config.pluginmanager.register(EarlyFailures(config))
        passed = results.to_leave_out
    config.pluginmanager.register(Selection(config, passed))


def plain_id(nodeid):
    """Return the ID of a test without the "@GROUP" that xdist may append."""
    return nodeid.rpartition("@")[0] if nodeid.rfind("@") > nodeid.rfind("]") else nodeid


class Selection:
    """Chooses the tests, and ends a part. It works in each process that runs tests."""

    def __init__(self, config, passed):
        self._passed = set(passed)
        self._deadline = time.monotonic() + 60 * config.option.minutes

    @pytest.hookimpl(tryfirst=True)  # before -m is applied
    def pytest_collection_modifyitems(self, config, items):
        by_id = {plain_id(item.nodeid): item for item in items}
        for nodeid in RELEASE_CHECK & by_id.keys():
            by_id[nodeid].add_marker(pytest.mark.quick)
        config.hook.pytest_deselected(items=[by_id[key] for key in self._passed & by_id.keys()])
        items[:] = [item for item in items if plain_id(item.nodeid) not in self._passed]

    def pytest_runtest_teardown(self, item, nextitem):
        if nextitem is not None and time.monotonic() > self._deadline:
            item.session.shouldstop = "this part has used its time (--minutes)"


class EarlyFailures:
    """Prints each failure at once. pytest waits for the end, which a killed run never reaches."""

    def __init__(self, config):
        self._config = config

    def pytest_runtest_logreport(self, report):
        if report.failed:
            terminal = self._config.pluginmanager.get_plugin("terminalreporter")
            terminal.write_sep("_", plain_id(report.nodeid))
            terminal.write_line(report.longreprtext)
            for title, content in report.sections:
                terminal.write_sep("-", title)
                terminal.write_line(content)
            terminal.flush()


class Results:
    """Stores the result of each test, and prints the summary. It works in the main process."""

    def __init__(self, config):
        self._cache = config.cache
        option = config.option
        selection = option.markexpr or option.keyword or option.deselect or option.ignore
        self._is_whole = option.resume and not selection
        self._is_release_check = option.markexpr == "quick"
        self._is_listing = config.option.collectonly
        stored = self._cache.get(CACHE_KEY, {})
        is_over = stored.get("version") != __version__ or stored["is_complete"]
        self._stored = {} if is_over else stored["tests"]
        if self._is_whole:  # the others run again, unless they have been deleted
            self._stored = {
                nodeid: result
                for nodeid, result in self._stored.items()
                if result["outcome"] == "passed"
            }
        self.to_leave_out = list(self._stored) if self._is_whole else []
        self._commit = _commit_of(config.rootpath)
        self._collected = set()
        self._current = {}  # the results of this run, including those of unfinished tests

    @pytest.hookimpl(optionalhook=True)
    def pytest_configure_node(self, node):
        node.workerinput["passed"] = self.to_leave_out

    @pytest.hookimpl(optionalhook=True)
    def pytest_xdist_node_collection_finished(self, ids):
        self._collected = set(map(plain_id, ids))

    def pytest_collection_finish(self, session):
        self._collected = {item.nodeid for item in session.items}

    def pytest_runtest_logreport(self, report):
        """A test has passed only if its setup and teardown have too."""
        nodeid = plain_id(report.nodeid)
        result = self._current.setdefault(
            nodeid, {"outcome": "passed", "commit": self._commit, "seconds": 0.0}
        )
        result["seconds"] += report.duration
        if not report.passed:
            result["outcome"] = report.outcome
        if report.skipped:
            result["reason"] = getattr(report, "wasxfail", None) or report.longrepr[-1]
        if report.when == "teardown" or report.failed:
            self._stored[nodeid] = result
            self._save(is_complete=False)

    def pytest_sessionfinish(self, session, exitstatus):
        if exitstatus == pytest.ExitCode.NO_TESTS_COLLECTED and self.to_leave_out:
            session.exitstatus = pytest.ExitCode.OK  # the last ones have passed with -k
        has_skipped = any(result["outcome"] == "skipped" for result in self._current.values())
        if self._is_release_check and has_skipped:  # that test has proven nothing
            session.exitstatus = pytest.ExitCode.TESTS_FAILED
        if self._is_whole and session.exitstatus == pytest.ExitCode.OK and not self._is_listing:
            self._save(is_complete=True)

    def _save(self, is_complete):
        content = {"version": __version__, "is_complete": is_complete, "tests": self._stored}
        self._cache.set(CACHE_KEY, content)

    def pytest_terminal_summary(self, terminalreporter):
        """Summarize all parts so far, or only this run if it has selected its tests."""
        results = self._stored
        if not self._is_whole:
            results = {nodeid: results[nodeid] for nodeid in self._current.keys() & results.keys()}
        lines = [*_table(results), *_commits_and_skips(results)]
        if not_run := self._collected - results.keys():
            lines.append(f"not run yet: {len(not_run)}. To continue, run the same command again")
        for line in lines:
            terminalreporter.write_line(line)


def _commit_of(directory):
    command = ["git", "describe", "--always", "--dirty", "--exclude=*"]
    process = subprocess.run(command, cwd=directory, capture_output=True, text=True, check=False)
    return process.stdout.strip() or "no commit"


def _table(results):
    """Yield the outcomes and the duration for each file and each fault matrix."""
    counts = defaultdict(Counter)
    for nodeid, result in results.items():
        counts[row_title(nodeid)].update({result["outcome"]: 1, "seconds": result["seconds"]})
    yield f"{'':42}{''.join(f'{name:>9}' for name in COLUMNS)}{'min':>7}"
    for name, row in [*sorted(counts.items()), ("all", sum(counts.values(), Counter()))]:
        cells = "".join(f"{row[column]:>9}" for column in COLUMNS)
        yield f"{name:42}{cells}{row['seconds'] / 60:>7.1f}"


def _commits_and_skips(results):
    for commit, count in Counter(result["commit"] for result in results.values()).items():
        yield f"results from {commit}: {count}"
    for nodeid, result in sorted(results.items()):
        if result["outcome"] == "skipped":
            yield f"skipped: {nodeid}: {result['reason'].removeprefix('Skipped: ')}"


def row_title(nodeid):
    """Return the title of the row to which a test belongs."""
    file, _, test = nodeid.partition("::")
    return TITLES.get(test.partition("[")[0], file.removeprefix("tests/"))
