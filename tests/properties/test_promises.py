"""Check the promises against random fault schedules.

By default, each world (a kind of simulated cluster) runs the same seeded sample every time, so that
a change does not fail because of an unrelated, older bug.
``KRR_EXAMPLES=5000 tests/run -e properties`` runs that many new schedules instead.
"""

from collections.abc import Callable
from contextlib import suppress
from random import Random

import pytest
from hypothesis import find, given, seed, settings
from hypothesis.errors import NoSuchExample
from hypothesis.strategies import SearchStrategy

from tests.properties.promises import PROMISES, Story, is_kept
from tests.simulation.schedule import Schedule
from tests.simulation.strategies import (
    BENIGN_SCHEDULES,
    KILLED_SCHEDULES,
)
from tests.support.worlds import DAILY_EXAMPLES, EXAMPLES, SEED, WORLDS, drawn_from, simulated


# One xdist group per world, so that each world is simulated only once and worlds run in parallel.
@pytest.fixture(
    scope="module",
    params=[pytest.param(one, marks=pytest.mark.xdist_group(one)) for one in WORLDS],
)
def world(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def broken(world: str) -> dict[str, Schedule]:
    """Run each schedule once, and return a counterexample for each broken promise."""
    stories = ((one, Story(one)) for one in drawn_from(WORLDS[world], simulated.max_examples))
    return {
        promise.__name__: schedule
        for schedule, story in stories
        for promise in PROMISES
        if not is_kept(promise, story)
    }


@pytest.mark.parametrize("promise", PROMISES, ids=lambda promise: promise.__name__)
def test_promise_holds_under_random_faults(
    promise: Callable[[Story], None], world: str, broken: dict[str, Schedule]
) -> None:
    if promise.__name__ in broken:
        schedule = shrunk(promise, broken[promise.__name__], WORLDS[world])
        story = Story(schedule)
        print(schedule, *story.world.lines.lines, sep="\n")
        promise(story)


def shrunk(
    promise: Callable[[Story], None], schedule: Schedule, drawn: SearchStrategy[Schedule]
) -> Schedule:
    """Return a smaller schedule that breaks the promise, or ``schedule`` if none is found."""
    with suppress(NoSuchExample):
        return find(
            drawn,
            lambda smaller: not is_kept(promise, Story(smaller)),
            settings=settings(simulated, max_examples=3 * simulated.max_examples),
            random=Random(SEED),
        )
    return schedule


@seed(SEED)
@settings(simulated, max_examples=EXAMPLES or DAILY_EXAMPLES)
@given(BENIGN_SCHEDULES)
def test_the_first_signal_never_leaves_a_broker_down_where_starts_work(schedule: Schedule) -> None:
    story = Story(schedule)
    assert story.end.settled == {server.id for server in story.world.servers}


@seed(SEED)
@settings(simulated, max_examples=EXAMPLES or DAILY_EXAMPLES)
@given(KILLED_SCHEDULES)
def test_a_kill_at_any_moment_never_leaves_a_broker_down(schedule: Schedule) -> None:
    story = Story(schedule)
    assert story.end.settled == {server.id for server in story.world.servers}
