"""Check the promises against 100 seeded schedules for each kind of simulated cluster.

Each schedule is a separate test, so that a mutant is run only against the schedules that it
affects.
"""

import pytest

from tests.properties.invariants import INVARIANTS, SimulatedRun
from tests.simulation.schedule import Schedule
from tests.support.worlds.random_schedules import SCHEDULES_BY_CLUSTER_KIND, sample_schedules

SCHEDULES = {
    f"{world} {number}": schedule
    for world, schedules in SCHEDULES_BY_CLUSTER_KIND.items()
    for number, schedule in enumerate(sample_schedules(schedules, 100))
}


@pytest.mark.parametrize("schedule", SCHEDULES.values(), ids=SCHEDULES)
def test_all_promises_are_kept(schedule: Schedule) -> None:
    story = SimulatedRun(schedule)
    for promise in INVARIANTS:
        promise(story)
