"""Check the promises against 100 seeded schedules for each kind of simulated cluster.

Each schedule is a separate test, so that a mutant is run only against the schedules that it
affects.
"""

import pytest

from tests.properties.promises import PROMISES, Story
from tests.simulation.schedule import Schedule
from tests.support.worlds import WORLDS, drawn_from

SCHEDULES = {
    f"{world} {number}": schedule
    for world, schedules in WORLDS.items()
    for number, schedule in enumerate(drawn_from(schedules, 100))
}


@pytest.mark.parametrize("schedule", SCHEDULES.values(), ids=SCHEDULES)
def test_all_promises_are_kept(schedule: Schedule) -> None:
    story = Story(schedule)
    for promise in PROMISES:
        promise(story)
