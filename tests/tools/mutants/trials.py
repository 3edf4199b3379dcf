"""Run tests against mutants.

Each trial forks the pytest process after it has imported all tests, so there is no startup cost.
"""

import faulthandler
import os
import pickle
import signal
import tempfile
import time
import traceback
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, groupby, zip_longest
from pathlib import Path

import pytest

from tests.tools.mutants.changes import Mutation, Probes, apply_mutation

# A test that overruns by this much is treated as hung. No test's own timeout is this long.
HANG_TIMEOUT_S = 30.0


@dataclass(frozen=True)
class Outcome:
    """The result of testing one mutant."""

    killer: str | None  # None if the mutant survived
    affected_count: int  # the tests that the mutation affects
    skipped_count: int  # those of them that did not fit into the time budget


def consume_in_fork(events: Iterator) -> list:
    """Consume an iterator in a forked process, and return what it yielded before the exit.

    Raise `RuntimeError` if the iterator raised, so that the error is not mistaken for a test
    failure.
    """
    with tempfile.TemporaryDirectory() as directory, tempfile.TemporaryFile() as file:
        if not (pid := os.fork()):
            try:
                os.setsid()
                os.environ["PYTEST_DEBUG_TEMPROOT"] = directory
                os.dup2(os.open(os.devnull, os.O_WRONLY), 1)
                os.dup2(1, 2)
                for event in events:
                    pickle.dump(event, file)
                    file.flush()
            except Exception:
                pickle.dump(RuntimeError(traceback.format_exc()), file)
                file.flush()
            finally:
                os._exit(0)
        os.waitpid(pid, 0)
        with suppress(ProcessLookupError):  # kill any processes that a hung test left behind
            os.killpg(pid, signal.SIGKILL)
        file.seek(0)
        results = []
        while file.peek(1):
            results.append(pickle.load(file))
    if results and isinstance(results[-1], RuntimeError):
        raise results[-1]
    return results


def passes(item: pytest.Item, next_item: pytest.Item | None, limit_s: float) -> bool:
    """Run a test, and return whether it passed within ``limit_s``.

    A mutant may hang the test. The timeout then raises a test failure, so that the fixtures still
    stop their servers. If the code under test swallows that exception, the process exits.
    """
    failures_before = item.session.testsfailed
    signal.signal(signal.SIGALRM, lambda *_: pytest.fail("the test timed out"))
    signal.setitimer(signal.ITIMER_REAL, limit_s)
    faulthandler.dump_traceback_later(limit_s + 5, exit=True, file=2)
    item.config.hook.pytest_runtest_protocol(item=item, nextitem=next_item)
    remaining_s, _ = signal.setitimer(signal.ITIMER_REAL, 0)
    return item.session.testsfailed == failures_before and remaining_s > 0


class Trials:
    """Finds a test that kills each mutant.

    ``known_killers`` maps each mutant's name to the test that killed it in an earlier run.
    ``limit_s`` is the time budget for the tests of one mutant.
    """

    def __init__(
        self, items: Sequence[pytest.Item], known_killers: dict[str, str], limit_s: float
    ) -> None:
        self._items = {item.nodeid: item for item in items}
        self._known_killers = known_killers
        self._limit_s = limit_s
        self._seconds: dict[str, float] = {}  # the normal duration of each test
        self._tests: dict[str, list[str]] = defaultdict(list)  # the tests that each mutant affects
        self._kill_counts: Counter[tuple[Path, str]] = Counter()  # per source file and test

    def find_affected_tests(
        self, mutations: Sequence[Mutation], pool: ThreadPoolExecutor
    ) -> list[str]:
        """Run all tests once with probes, to find out which tests each mutation affects.

        Return the tests that fail without any mutation.
        """
        files = [list(items) for _, items in groupby(self._items.values(), lambda item: item.path)]
        probes = Probes()
        with probes.watching(mutations):
            results = list(
                pool.map(consume_in_fork, [self._probe(probes, items) for items in files])
            )
        for test, seconds, names in chain(*results):
            self._seconds[test] = seconds
            for name in names:
                self._tests[name].append(test)
        return [test for test in self._items if test not in self._seconds]

    def _probe(self, probes: Probes, items: Sequence[pytest.Item]) -> Iterator:
        for item, next_item in zip_longest(items, items[1:]):
            began_at = time.monotonic()
            probes.hit = set()
            if passes(item, next_item, limit_s=600):
                yield item.nodeid, time.monotonic() - began_at, set(probes.hit)

    def try_mutant(self, mutation: Mutation) -> Outcome:
        """Run the affected tests that fit into the time budget, until one kills the mutant."""
        affected = self._most_promising_first(mutation)
        tests = list(self._within_limit(affected))
        return Outcome(
            killer=self._find_killing_test(mutation, tests),
            affected_count=len(affected),
            skipped_count=len(affected) - len(tests),
        )

    def _find_killing_test(self, mutation: Mutation, tests: Sequence[str]) -> str | None:
        """Return a test that fails twice with the mutation and passes without it, or None."""
        while tests and (test := self._first_to_fail(mutation, tests, HANG_TIMEOUT_S / 3)):
            if self._first_to_fail(mutation, [test]) and not self._first_to_fail(None, [test]):
                self._kill_counts[mutation.path, test] += 1
                return test
            tests = tests[tests.index(test) + 1 :]
        return None

    def _most_promising_first(self, mutation: Mutation) -> list[str]:
        def cost(test: str) -> float:
            if test == self._known_killers.get(mutation.name):
                return 0.0
            return (self._seconds[test] + 0.02) / (1 + 10 * self._kill_counts[mutation.path, test])

        return sorted(self._tests[mutation.name], key=cost)

    def _within_limit(self, tests: Iterable[str]) -> Iterator[str]:
        remaining_s = self._limit_s
        for test in tests:
            if remaining_s > 0:
                yield test
            remaining_s -= self._seconds[test]

    def _first_to_fail(
        self,
        mutation: Mutation | None,
        tests: Sequence[str],
        hang_timeout_s: float = HANG_TIMEOUT_S,
    ) -> str | None:
        items = [self._items[test] for test in tests]
        passed_count = len(consume_in_fork(self._until_failure(mutation, items, hang_timeout_s)))
        return tests[passed_count] if passed_count < len(tests) else None

    def _until_failure(
        self, mutation: Mutation | None, items: Sequence[pytest.Item], hang_timeout_s: float
    ) -> Iterator[str]:
        items[0].config.option.maxfail = 1  # makes pytest tear down all fixtures after a failure
        if mutation:
            apply_mutation(mutation)
        for item, next_item in zip_longest(items, items[1:]):
            if not passes(item, next_item, limit_s=hang_timeout_s + 5 * self._seconds[item.nodeid]):
                return
            yield item.nodeid
