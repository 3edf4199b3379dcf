"""Mutation testing accepts only the survivors that it says it does."""

import math
from pathlib import Path

import pytest

from tests.support.readers import manual
from tests.tools.mutants.__main__ import (
    MEASURED_MUTANTS,
    MEASURED_SURVIVORS,
    describe_survivor,
    max_survivors,
    summarize,
)
from tests.tools.mutants.changes import Mutation
from tests.tools.mutants.selection import CRITICAL_PATHS, harmless_names, mutations_below
from tests.tools.mutants.trials import Outcome, Trials

MUTATION = Mutation(Path("gate.py"), line=7, number=0, name="min  ->  max")


class PassingTrials(Trials):
    """`MUTATION` affects three tests, which take 4 s each, and pass."""

    def __init__(self, limit_s):
        super().__init__(items=[], known_killers={}, limit_s=limit_s)
        self._seconds = {"first": 4.0, "second": 4.0, "third": 4.0}
        self._tests[MUTATION.name] = list(self._seconds)

    def _first_to_fail(self, *_):
        return None


def test_every_harmless_mutant_still_exists():
    """If the line has changed, check that its reason still holds, and update harmless.txt."""
    names = {mutation.name for mutation in mutations_below(CRITICAL_PATHS)}
    assert harmless_names() - names == set()


def test_limit_is_the_documented_one():
    text = " ".join(manual.page("contributing.rst").split())

    assert f"{MEASURED_SURVIVORS} of {MEASURED_MUTANTS} survived" in text
    assert f"{max_survivors(200)} of 200, or {max_survivors(100)} of 100" in text


@pytest.mark.parametrize(
    ("limit_s", "mark"),
    [
        (1, ", OUT OF TIME: 2 not run"),
        (8, ", OUT OF TIME: 1 not run"),
        (9, ""),  # the last test starts within the budget, and runs to its end
        (math.inf, ""),
    ],
)
def test_survivor_is_marked_if_the_budget_cut_its_tests(limit_s, mark):
    outcome = PassingTrials(limit_s).try_mutant(MUTATION)
    line = describe_survivor(MUTATION, outcome)
    assert line == f"min  ->  max  [line 7, affects 3 tests{mark}]"


def test_summary_counts_survivors_that_ran_out_of_time_separately():
    survivors = [Outcome(None, affected_count=9, skipped_count=count) for count in (0, 0, 5)]

    summary = summarize(survivors, tried_count=10, limit=2)

    assert summary.startswith("3 of 10 mutants survived")
    assert "2 passed all their tests, and 1 ran out of time" in summary
