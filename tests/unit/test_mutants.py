"""Mutation testing accepts only the survivors that it says it does."""

from tests.tools.mutants.selection import CRITICAL_PATHS, harmless_names, mutations_below


def test_every_harmless_mutant_still_exists():
    """If the line has changed, check that its reason still holds, and update harmless.txt."""
    names = {mutation.name for mutation in mutations_below(CRITICAL_PATHS)}
    assert harmless_names() - names == set()
