"""Run mutation tests and list the surviving mutants.

By default, try a new random sample, and fail if clearly more survive than contributing.rst reports.
For each survivor, first check whether the mutated line is needed at all.
"""

import argparse
import json
import math
import random
import sys
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module

import pytest

from tests.tools.mutants.changes import Mutation
from tests.tools.mutants.selection import (
    CRITICAL_PATHS,
    CRITICAL_TESTS,
    HARMLESS_FILE,
    PACKAGE,
    ROOT,
    SAMPLE_TESTS,
    SAMPLED_PATHS,
    harmless_names,
    mutations_below,
)
from tests.tools.mutants.trials import Outcome, Trials

# One JSON line per tested mutant: its name, and the test that killed it or null.
RESULTS_FILE = ROOT / ".mutants"
SAMPLE_LIMIT_S = 120  # a survivor in the main loop would otherwise run nearly every test
# The baseline in contributing.rst. Replace it only with a sample that no test was written for.
MEASURED_SURVIVORS = 28
MEASURED_MUTANTS = 200


class Mutants:
    """A pytest plugin that replaces the normal test loop with mutation testing."""

    def __init__(
        self, mutations: Sequence[Mutation], known_killers: dict[str, str], limit_s: float
    ) -> None:
        self._mutations = mutations
        self._known_killers = known_killers
        self._limit_s = limit_s
        self.survivors: list[Outcome] = []

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            raise session.Interrupted("no tests were collected, or some cannot be imported")
        trials = Trials(session.items, self._known_killers, self._limit_s)
        with ThreadPoolExecutor(2) as pool, RESULTS_FILE.open("a", buffering=1) as results:
            for test in trials.find_affected_tests(self._mutations, pool):
                print(f"skipping a test that fails without any mutation: {test}", flush=True)
            outcomes = pool.map(trials.try_mutant, self._mutations)
            for mutation, outcome in zip(self._mutations, outcomes, strict=True):
                results.write(json.dumps([mutation.name, outcome.killer]) + "\n")
                if not outcome.killer:
                    self.survivors.append(outcome)
                    print(describe_survivor(mutation, outcome), flush=True)
        return True


def describe_survivor(mutation: Mutation, outcome: Outcome) -> str:
    details = f"line {mutation.line}, affects {outcome.affected_count} tests"
    if outcome.skipped_count:
        details += f", OUT OF TIME: {outcome.skipped_count} not run"
    return f"{mutation.name}  [{details}]"


def summarize(survivors: Sequence[Outcome], tried_count: int, limit: int) -> str:
    text = f"{len(survivors)} of {tried_count} mutants survived, and the limit is {limit}"
    if not survivors:
        return text
    out_of_time_count = sum(1 for survivor in survivors if survivor.skipped_count)
    return (
        f"{text}. Of the survivors, {len(survivors) - out_of_time_count} passed all their tests, "
        f"and {out_of_time_count} ran out of time (--seconds)"
    )


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/run -e mutants --", description=__doc__)
    add = parser.add_argument
    add(
        "paths",
        nargs="*",
        metavar="PATH",
        help=f"files or directories to mutate, relative to {PACKAGE.name}/",
    )
    add(
        "--critical",
        action="store_true",
        help="try every mutant of the files in CRITICAL_PATHS, or of each PATH, and "
        f"fail on any survivor that {HARMLESS_FILE.name} does not list",
    )
    add("--count", type=int, default=200, help="the number of mutants, or 0 for all (default: 200)")
    add(
        "--seed",
        type=int,
        default=random.randrange(10**6),
        help="repeat a sample, which stays mostly the same after an edit (default: a new seed)",
    )
    add("--new", action="store_true", help="skip mutants that were killed in an earlier run")
    add(
        "--tests",
        nargs="+",
        metavar="TEST",
        help="run only these tests (pytest paths or node ids)",
    )
    add(
        "--seconds",
        type=float,
        help=f"the time limit for testing one mutant (default: {SAMPLE_LIMIT_S}, or none with "
        "--critical)",
    )
    options = parser.parse_args()
    for path in options.paths:
        if not (PACKAGE / path).exists():
            parser.error(f"{PACKAGE / path} does not exist")
    return options


def choose_mutations(options: argparse.Namespace) -> list[Mutation]:
    if options.critical:
        possible = mutations_below(options.paths or CRITICAL_PATHS)
        harmless = harmless_names()
        chosen = [mutation for mutation in possible if mutation.name not in harmless]
        print(f"{len(possible) - len(chosen)} of {len(possible)} mutants are listed as harmless")
        return chosen
    possible = mutations_below(options.paths or SAMPLED_PATHS)
    possible.sort(key=lambda mutation: random.Random(f"{options.seed} {mutation.name}").random())
    chosen = possible[: options.count or None]
    print(f"trying {len(chosen)} of {len(possible)} mutants, with --seed {options.seed}")
    return sorted(chosen, key=lambda mutation: (mutation.path, mutation.number))


def max_survivors(count: int) -> int:
    """Return the limit for a sample: the measured share, plus two standard errors of the difference
    between the two samples."""
    share = MEASURED_SURVIVORS / MEASURED_MUTANTS
    variance = share * (1 - share) * count * (1 + count / MEASURED_MUTANTS)
    return math.floor(share * count + 2 * math.sqrt(variance))


def main() -> int:
    options = parse()
    sample = choose_mutations(options)
    sys.stdout.flush()
    for file in sorted({mutation.path for mutation in sample}):
        import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))
    known_killers = (
        dict(map(json.loads, RESULTS_FILE.read_text().splitlines()))
        if RESULTS_FILE.exists()
        else {}
    )
    untested = [
        mutation for mutation in sample if not (options.new and known_killers.get(mutation.name))
    ]
    limit_s = options.seconds or (math.inf if options.critical else SAMPLE_LIMIT_S)
    mutants = Mutants(untested, known_killers, limit_s)
    tests = options.tests or (CRITICAL_TESTS if options.critical else SAMPLE_TESTS)
    plugins = "-p", "no:cacheprovider", "-p", "no:faulthandler"
    if exit_code := pytest.main(["-qs", "--tb=line", *plugins, *tests], plugins=[mutants]):
        return exit_code
    if skipped_count := len(sample) - len(untested):
        print(f"{skipped_count} mutants were skipped because they were killed in an earlier run")
    limit = 0 if options.critical else max_survivors(len(sample))
    print(summarize(mutants.survivors, len(untested), limit))
    return 1 if len(mutants.survivors) > limit else 0


if __name__ == "__main__":
    sys.exit(main())
