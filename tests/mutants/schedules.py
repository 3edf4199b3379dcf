"""The random schedules of the daily run, each as a test of its own: a change meets only those in
which it makes a difference."""

import pytest

from tests.properties.promises import PROMISES, Story
from tests.properties.test_promises import DAILY_EXAMPLES, WORLDS, drawn_from
from tests.simulation.schedule import Schedule

SCHEDULES = {
    f"{world} {number}": schedule
    for world, schedules in WORLDS.items()
    for number, schedule in enumerate(drawn_from(schedules, DAILY_EXAMPLES))
}


@pytest.mark.parametrize("schedule", SCHEDULES.values(), ids=SCHEDULES)
def test_all_promises_are_kept(schedule: Schedule) -> None:
    story = Story(schedule)
    for promise in PROMISES:
        promise(story)
