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

from tests.properties.invariants import INVARIANTS, SimulatedRun, invariant_holds
from tests.simulation.schedule import Schedule
from tests.simulation.strategies import (
    BENIGN_SCHEDULES,
    KILLED_SCHEDULES,
)
from tests.support.worlds.random_schedules import (
    DEFAULT_EXAMPLES,
    EXAMPLES,
    SCHEDULES_BY_CLUSTER_KIND,
    SEED,
    sample_schedules,
    simulation_settings,
)


# One xdist group per world, so that each world is simulated only once and worlds run in parallel.
@pytest.fixture(
    scope="module",
    params=[
        pytest.param(one, marks=pytest.mark.xdist_group(one)) for one in SCHEDULES_BY_CLUSTER_KIND
    ],
)
def world(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def broken(world: str) -> dict[str, Schedule]:
    """Run each schedule once, and return a counterexample for each broken promise."""
    stories = (
        (one, SimulatedRun(one))
        for one in sample_schedules(
            SCHEDULES_BY_CLUSTER_KIND[world], simulation_settings.max_examples
        )
    )
    return {
        promise.__name__: schedule
        for schedule, story in stories
        for promise in INVARIANTS
        if not invariant_holds(promise, story)
    }


@pytest.mark.parametrize("promise", INVARIANTS, ids=lambda promise: promise.__name__)
def test_promise_holds_under_random_faults(
    promise: Callable[[SimulatedRun], None], world: str, broken: dict[str, Schedule]
) -> None:
    if promise.__name__ in broken:
        schedule = shrunk(promise, broken[promise.__name__], SCHEDULES_BY_CLUSTER_KIND[world])
        story = SimulatedRun(schedule)
        print(schedule, *story.world.console.lines, sep="\n")
        promise(story)


def shrunk(
    promise: Callable[[SimulatedRun], None], schedule: Schedule, drawn: SearchStrategy[Schedule]
) -> Schedule:
    """Return a smaller schedule that breaks the promise, or ``schedule`` if none is found."""
    with suppress(NoSuchExample):
        return find(
            drawn,
            lambda smaller: not invariant_holds(promise, SimulatedRun(smaller)),
            settings=settings(
                simulation_settings, max_examples=3 * simulation_settings.max_examples
            ),
            random=Random(SEED),
        )
    return schedule


@seed(SEED)
@settings(simulation_settings, max_examples=EXAMPLES or DEFAULT_EXAMPLES)
@given(BENIGN_SCHEDULES)
def test_the_first_signal_never_leaves_a_broker_down_where_starts_work(schedule: Schedule) -> None:
    story = SimulatedRun(schedule)
    assert story.result.eventually_up == {server.id for server in story.world.servers}


@seed(SEED)
@settings(simulation_settings, max_examples=EXAMPLES or DEFAULT_EXAMPLES)
@given(KILLED_SCHEDULES)
def test_a_kill_at_any_moment_never_leaves_a_broker_down(schedule: Schedule) -> None:
    story = SimulatedRun(schedule)
    assert story.result.eventually_up == {server.id for server in story.world.servers}
