"""Check the invariants against random fault schedules.

By default, each kind of simulated cluster runs the same seeded sample every time, so that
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
    GOOD_SCHEDULES,
    KILLED_SCHEDULES,
)
from tests.simulation.world import World
from tests.support.worlds.random_schedules import (
    DEFAULT_EXAMPLES,
    EXAMPLES,
    SCHEDULES_BY_CLUSTER_KIND,
    SEED,
    sample_schedules,
    simulation_settings,
)


# Each kind of cluster has its own xdist group, so that it is simulated only once, in parallel with
# the other kinds.
@pytest.fixture(
    scope="module",
    params=[
        pytest.param(kind, marks=pytest.mark.xdist_group(kind))
        for kind in SCHEDULES_BY_CLUSTER_KIND
    ],
)
def cluster_kind(request: pytest.FixtureRequest) -> str:
    return str(request.param)


@pytest.fixture(scope="module")
def counterexamples(cluster_kind: str) -> dict[str, Schedule]:
    """Run each schedule once, and return a counterexample for each broken invariant."""
    strategy = SCHEDULES_BY_CLUSTER_KIND[cluster_kind]
    schedules_by_invariant = {}
    for schedule in sample_schedules(strategy, simulation_settings.max_examples):
        run = SimulatedRun(schedule)
        for invariant in INVARIANTS:
            if not invariant_holds(invariant, run):
                schedules_by_invariant[invariant.__name__] = schedule
    return schedules_by_invariant


@pytest.mark.parametrize("invariant", INVARIANTS, ids=lambda invariant: invariant.__name__)
def test_invariant_holds_under_random_faults(
    invariant: Callable[[SimulatedRun], None],
    cluster_kind: str,
    counterexamples: dict[str, Schedule],
) -> None:
    """If a sampled schedule violated the invariant, shrink it and fail with its output."""
    if invariant.__name__ in counterexamples:
        schedule = shrink(
            invariant, counterexamples[invariant.__name__], SCHEDULES_BY_CLUSTER_KIND[cluster_kind]
        )
        run = SimulatedRun(schedule)
        print(schedule, *run.world.console.lines, sep="\n")
        invariant(run)


def shrink(
    invariant: Callable[[SimulatedRun], None],
    schedule: Schedule,
    strategy: SearchStrategy[Schedule],
) -> Schedule:
    """Return a smaller schedule that breaks the invariant, or ``schedule`` if none is found."""
    with suppress(NoSuchExample):
        return find(
            strategy,
            lambda candidate: not invariant_holds(invariant, SimulatedRun(candidate)),
            settings=settings(
                simulation_settings, max_examples=3 * simulation_settings.max_examples
            ),
            random=Random(SEED),
        )
    return schedule


@seed(SEED)
@settings(simulation_settings, max_examples=EXAMPLES or DEFAULT_EXAMPLES)
@given(BENIGN_SCHEDULES)
def test_one_signal_leaves_no_broker_down_if_start_commands_work(schedule: Schedule) -> None:
    """One SIGTERM arrives at a random moment. Brokers may be slow, but nothing else fails."""
    run = SimulatedRun(schedule)
    assert run.result.eventually_up == {server.id for server in run.world.servers}


@seed(SEED)
@settings(simulation_settings, max_examples=EXAMPLES or DEFAULT_EXAMPLES)
@given(KILLED_SCHEDULES)
def test_a_kill_at_any_moment_never_leaves_a_broker_down(schedule: Schedule) -> None:
    run = SimulatedRun(schedule)
    assert run.result.eventually_up == {server.id for server in run.world.servers}


@seed(SEED)
@settings(simulation_settings, max_examples=EXAMPLES or DEFAULT_EXAMPLES)
@given(GOOD_SCHEDULES)
def test_good_roll_has_no_urgent_warning_although_followers_lag(schedule: Schedule) -> None:
    world = World(schedule)

    assert world.run_quietly() == (0, "")
    assert (world.report_file.incidents, world.outcome.incidents) == ([], ())
