"""Check the invariants against 100 seeded schedules for each kind of simulated cluster.

Each schedule is a separate test, so that a mutant is run only against the schedules that it
affects.
"""

import pytest

from tests.properties.invariants import INVARIANTS, SimulatedRun
from tests.simulation.schedule import Schedule
from tests.support.worlds.random_schedules import SCHEDULES_BY_CLUSTER_KIND, sample_schedules

SCHEDULES = {
    f"{cluster_kind} {number}": schedule
    for cluster_kind, strategy in SCHEDULES_BY_CLUSTER_KIND.items()
    for number, schedule in enumerate(sample_schedules(strategy, count=100))
}


@pytest.mark.parametrize("schedule", SCHEDULES.values(), ids=SCHEDULES)
def test_all_invariants_hold(schedule: Schedule) -> None:
    run = SimulatedRun(schedule)
    for invariant in INVARIANTS:
        invariant(run)
