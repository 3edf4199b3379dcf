"""Mutation testing accepts only the survivors that it says it does."""

from tests.support.readers import manual
from tests.tools.mutants.__main__ import MEASURED_MUTANTS, MEASURED_SURVIVORS, max_survivors
from tests.tools.mutants.selection import CRITICAL_PATHS, harmless_names, mutations_below


def test_every_harmless_mutant_still_exists():
    """If the line has changed, check that its reason still holds, and update harmless.txt."""
    names = {mutation.name for mutation in mutations_below(CRITICAL_PATHS)}
    assert harmless_names() - names == set()


def test_limit_is_the_documented_one():
    text = " ".join(manual.page("contributing.rst").split())

    assert f"{MEASURED_SURVIVORS} of {MEASURED_MUTANTS} survived" in text
    assert f"{max_survivors(200)} of 200, or {max_survivors(100)} of 100" in text
