"""The one switch between the default run and the full one: ``KRR_FULL=1``, which ``.ci/run`` sets.

The default run has at least one case of every guarantee. The full one adds further seeds, grid
points and variants of the same case.
"""

import os

IS_FULL = bool(os.environ.get("KRR_FULL") or os.environ.get("KRR_EXAMPLES"))


def effort(default, *, full):
    """Return the number of repetitions, or the list of cases, for this run."""
    return full if IS_FULL else default
