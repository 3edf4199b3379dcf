"""Run mutation tests and list the surviving mutants. At most 1 in 20 may survive.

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
from pathlib import Path

import pytest

from tests.tools.mutants.changes import Mutation, mutations_of
from tests.tools.mutants.trials import Trials

ROOT = Path(__file__).parents[3]
PACKAGE = ROOT / "kafka_rolling_restart"
# One JSON line per tested mutant: its name, and the test that killed it or null.
RESULTS_FILE = ROOT / ".mutants"
DEFAULT_PATHS = ("roll", "rules", "restart", "registry", "hosts")
PROPERTIES = (
    "regressions",
    "batches",
    "batch_races",
    "gate_races",
    "parallel_restarts",
    "option_combinations",
    "canary_and_pauses",
    "clients",
)
DEFAULT_TESTS = (
    "tests/unit",
    *(f"tests/properties/test_{name}.py" for name in PROPERTIES),
    "tests/tools/mutants/schedules.py",
    "tests/lab/test_access.py",  # a real ZooKeeper
    "tests/lab/test_ssh.py",  # a real sshd
    "tests/lab/test_tunnel.py",
)
MAX_SURVIVOR_RATIO = 0.05


class Mutants:
    """A pytest plugin that replaces the normal test loop with mutation testing."""

    def __init__(
        self, mutations: Sequence[Mutation], known_killers: dict[str, str], limit_s: float
    ) -> None:
        self._mutations = mutations
        self._known_killers = known_killers
        self._limit_s = limit_s
        self.survivor_count = 0

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            raise session.Interrupted("no tests were collected, or some cannot be imported")
        trials = Trials(session.items, self._known_killers, self._limit_s)
        with ThreadPoolExecutor(2) as pool, RESULTS_FILE.open("a", buffering=1) as results:
            for test in trials.find_affected_tests(self._mutations, pool):
                print(f"skipping a test that fails without any mutation: {test}", flush=True)
            tests = pool.map(trials.find_killing_test, self._mutations)
            for mutation, test in zip(self._mutations, tests, strict=True):
                results.write(json.dumps([mutation.name, test]) + "\n")
                if not test:
                    self.survivor_count += 1
                    location = mutation.name.replace(" ", f":{mutation.line} ", 1)
                    print(f"{location}  [affects {trials.count_tests(mutation)} tests]", flush=True)
        return True


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/run -e mutants --", description=__doc__)
    add = parser.add_argument
    add(
        "paths",
        nargs="*",
        default=DEFAULT_PATHS,
        metavar="PATH",
        help=f"files or directories to mutate, relative to {PACKAGE.name}/",
    )
    add("--count", type=int, default=200, help="the number of mutants, or 0 for all (default: 200)")
    add(
        "--seed",
        type=int,
        default=1,
        help="the seed for sampling mutants; the sample stays mostly the same after an edit",
    )
    add("--new", action="store_true", help="skip mutants that were killed in an earlier run")
    add(
        "--tests",
        nargs="+",
        default=DEFAULT_TESTS,
        metavar="TEST",
        help="run only these tests (pytest paths or node ids)",
    )
    add("--seconds", type=float, default=math.inf, help="the time limit for testing one mutant")
    options = parser.parse_args()
    for path in options.paths:
        if not (PACKAGE / path).exists():
            parser.error(f"{PACKAGE / path} does not exist")
    return options


def main() -> int:
    options = parse()
    paths = [PACKAGE / path for path in options.paths]
    files = [file for path in paths for file in sorted(path.rglob("*.py")) or [path]]
    for file in files:
        import_module(".".join(file.relative_to(ROOT).with_suffix("").parts))
    all_mutations = [mutation for file in files for mutation in mutations_of(file, ROOT)]
    shuffled = sorted(
        all_mutations,
        key=lambda mutation: random.Random(f"{options.seed} {mutation.name}").random(),
    )
    sample = sorted(
        shuffled[: options.count or None], key=lambda mutation: (mutation.path, mutation.number)
    )
    known_killers = (
        dict(map(json.loads, RESULTS_FILE.read_text().splitlines()))
        if RESULTS_FILE.exists()
        else {}
    )
    untested = [
        mutation for mutation in sample if not (options.new and known_killers.get(mutation.name))
    ]
    mutants = Mutants(untested, known_killers, options.seconds)
    plugins = "-p", "no:cacheprovider", "-p", "no:faulthandler"
    if exit_code := pytest.main(["-qs", "--tb=line", *plugins, *options.tests], plugins=[mutants]):
        return exit_code
    if skipped_count := len(sample) - len(untested):
        print(f"{skipped_count} mutants were skipped because they were killed in an earlier run")
    count = f"{mutants.survivor_count} of {len(untested)}"
    print(f"{count} mutants survived (sampled from {len(all_mutations)} possible mutations)")
    return 1 if mutants.survivor_count > MAX_SURVIVOR_RATIO * len(sample) else 0


if __name__ == "__main__":
    sys.exit(main())
