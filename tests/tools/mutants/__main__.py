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

from tests.tools.mutants.changes import Mutation, changes_of
from tests.tools.mutants.trials import Trials

ROOT = Path(__file__).parents[3]
PACKAGE = ROOT / "kafka_rolling_restart"
# One JSON line per tested mutant: its name, and the test that killed it or null.
RECORD = ROOT / ".mutants"
CORE = ("roll", "rules", "restart", "registry", "hosts")
PROPERTIES = (
    "regressions",
    "batches",
    "batch_races",
    "gate_races",
    "parallel_restarts",
    "option_combinations",
    "canary_and_pauses",
)
TESTS = (
    "tests/unit",
    *(f"tests/properties/test_{name}.py" for name in PROPERTIES),
    "tests/tools/mutants/schedules.py",
    "tests/lab/test_access.py",  # a real ZooKeeper
    "tests/lab/test_ssh.py",  # a real sshd
    "tests/lab/test_tunnel.py",
)
MOST_UNNOTICED = 0.05


class Mutants:
    """A pytest plugin that replaces the normal test loop with mutation testing."""

    def __init__(self, changes: Sequence[Mutation], known: dict[str, str], limit_s: float) -> None:
        self._changes, self._known, self._limit_s = changes, known, limit_s
        self.unnoticed = 0

    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        if session.testsfailed or not session.items:
            raise session.Interrupted("no tests, or some cannot be imported")
        trials = Trials(session.items, self._known, self._limit_s)
        with ThreadPoolExecutor(2) as pool, RECORD.open("a", buffering=1) as record:
            for test in trials.learn(self._changes, pool):
                print(f"left out, as it fails without a change: {test}", flush=True)
            tests = pool.map(trials.test_that_notices, self._changes)
            for change, test in zip(self._changes, tests, strict=True):
                record.write(json.dumps([change.name, test]) + "\n")
                if not test:
                    self.unnoticed += 1
                    place = change.name.replace(" ", f":{change.line} ", 1)
                    print(f"{place}  [differs in {trials.count_tests(change)} tests]", flush=True)
        return True


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="tests/run -e mutants --", description=__doc__)
    add = parser.add_argument
    add("paths", nargs="*", default=CORE, metavar="PATH", help=f"below {PACKAGE.name}/")
    add("--count", type=int, default=200, help="how many changes; 0 for all (default: 200)")
    add("--seed", type=int, default=1, help="chooses the changes, mostly the same after an edit")
    add("--new", action="store_true", help="skip the changes that a test has noticed before")
    add(
        "--tests", nargs="+", default=TESTS, metavar="TEST", help="only these, as pytest names them"
    )
    add("--seconds", type=float, default=math.inf, help="limit for the tests of one change")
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
    possible = [change for file in files for change in changes_of(file, ROOT)]
    drawn = sorted(possible, key=lambda c: random.Random(f"{options.seed} {c.name}").random())
    chosen = sorted(drawn[: options.count or None], key=lambda c: (c.path, c.number))
    known = dict(map(json.loads, RECORD.read_text().splitlines())) if RECORD.exists() else {}
    to_try = [change for change in chosen if not (options.new and known.get(change.name))]
    mutants = Mutants(to_try, known, options.seconds)
    plugins = "-p", "no:cacheprovider", "-p", "no:faulthandler"
    if status := pytest.main(["-qs", "--tb=line", *plugins, *options.tests], plugins=[mutants]):
        return status
    if skipped := len(chosen) - len(to_try):
        print(f"{skipped} changes were not tried: a test noticed them in an earlier run")
    count = f"{mutants.unnoticed} of {len(to_try)}"
    print(f"{count} changes were noticed by no test (of {len(possible)} possible ones)")
    return int(mutants.unnoticed > MOST_UNNOTICED * len(chosen))


if __name__ == "__main__":
    sys.exit(main())
