"""Hypothesis strategies for random schedules.

The first of each set of choices is the harmless one, because examples shrink towards it.
"""

import signal
from dataclasses import replace
from functools import cache
from itertools import pairwise
from typing import Any

from hypothesis import strategies as st

from tests.simulation.schedule import (
    ALL,
    KRAFT,
    OTHER,
    OWN,
    Deed,
    Fault,
    Job,
    Kind,
    Nature,
    Operator,
    Schedule,
    Signal,
    Weather,
)
from tests.simulation.world import OF_KRAFT, World


def one_of(*values: Any) -> st.SearchStrategy[Any]:
    return st.sampled_from(values)


# The tool promises nothing about a stop command that exits successfully without any effect, and
# only takes effect after the time limit.
LONG = (0.0, 5.0, 10.0, 20.0, 45.0, 80.0, 140.0, 200.0)
STOPS = st.builds(
    Deed,
    works=one_of(True, True, True, False),
    effect=one_of(*LONG[:6]),
    returns=one_of(3.0, 0.0, 20.0, None),
    status=one_of(0, 0, 5),
)
KILLING = st.builds(
    Deed,
    returns=one_of(3.0, None),
    kills=one_of(12.0, 17.0, *LONG[3:]),
    lag=one_of(0.0, 0.0, 5.0, 14.0),
    told=one_of(True, False),
)
STARTS = st.builds(
    Deed,
    works=st.booleans(),
    effect=one_of(*LONG[:6]),
    returns=one_of(0.1, 5.0, 20.0, 60.0, None),
    status=one_of(0, 0, 1),
    told=one_of(True, True, False),
)
GIVING_UP = st.builds(
    Deed,
    returns=st.none(),
    status=st.just(1),
    kills=one_of(20.0, 45.0, 90.0, 127.0, 200.0, 290.0),
    lag=one_of(0.0, 5.0, 14.0),
).map(lambda deed: replace(deed, returns=deed.kills))
TIMINGS: dict[str, Any] = {
    "unregisters": one_of(0.3, 0.0, 2.0, 20.0),
    "falls_silent": one_of(0.4, 0.0, 5.0),
    "ends": one_of(1.5, 0.0, 8.0, 25.0),
    "answers": one_of(1.0, 0.1, 8.0),
    "recovers": one_of(0.5, 15.0),
    "registers": one_of(2.0, 0.2, 20.0),
    "runs": one_of(0.2, 5.0),
    "catches_up": one_of(3.0, 0.0, 12.0, 40.0),
}
SOUND = st.just(Nature())
SLOW = st.builds(
    Nature, **TIMINGS, clock=one_of(0.0, -3600.0, 3600.0), read=one_of(0.0, 0.5, 3.0, 12.0)
)
WILD = st.builds(
    Nature,
    **TIMINGS | {"ends": one_of(1.5, 0.0, 8.0, 25.0, 70.0)},
    lives=st.lists(one_of(1.0, 3.0, 6.0, 12.0, 30.0), max_size=4).map(tuple),
    supervised=st.booleans(),
    counts=st.booleans(),
    cause=one_of("", "", "a wrong value"),
    needs_zookeeper=st.booleans(),
    stop=st.one_of(STOPS, KILLING),
    starts=st.lists(st.one_of(STARTS, STARTS, GIVING_UP), max_size=4).map(tuple),
    read=one_of(0.0, 0.5, 3.0, 12.0),
)
HIDDEN = st.builds(
    Nature,
    **TIMINGS | {"ends": one_of(1.5, 0.0, 8.0, 25.0, 50.0)},
    visible=st.just(False),
    cache=one_of(None, 3.0, 20.0),
)
CACHED = st.builds(Nature, **TIMINGS, cache=one_of(3.0, 20.0, 300.0))
NATURES = st.one_of(SOUND, SLOW, WILD, HIDDEN, CACHED)

TIMES = st.one_of(
    st.integers(0, 40).map(lambda quarter: quarter / 4), st.integers(0, 120).map(float)
)
STOP = st.integers(0, 3)
BROKERS = st.integers(0, 3) | st.none()
LASTS = one_of(2.0, 10.0, 30.0, 90.0, 30_000.0)


def _bounded(fault: Fault) -> Fault:
    """Limit faults that suspend the tool to 900 s."""
    is_of_tool = fault.kind in (Kind.PAUSED, Kind.HELD_UP)
    return replace(fault, lasts=min(fault.lasts, 900.0)) if is_of_tool else fault


FAULTS = st.builds(
    Fault,
    kind=one_of(*(kind for kind in Kind if kind not in OF_KRAFT)),
    broker=BROKERS,
    stop=STOP,
    at=TIMES,
    lasts=LASTS,
).map(_bounded)
LIES = one_of(Kind.PROXY_STALE, Kind.PROXY_GARBAGE, Kind.PROXY_DOWN, Kind.OUR_SESSION)
BLOWS = one_of(Kind.DIES, Kind.FREEZES, Kind.RESTARTED, Kind.SSH, Kind.SESSIONS)


def hidden_blow(fault: Fault, lie: Kind, blow: Kind, after: float) -> tuple[Fault, ...]:
    """Pair a fault with another that hides it from the tool.

    Independent random faults would coincide too rarely.
    """
    return (replace(fault, kind=lie), replace(fault, kind=blow, at=fault.at + after))


# Faults that occur while a broker is stopped. Random timing would rarely hit that window.
CRITICAL = st.builds(
    Fault,
    kind=one_of(Kind.SSH_CUT, Kind.THREADS, Kind.SSH),
    broker=st.none(),
    stop=st.integers(1, 3),
    at=one_of(0.5, 2.0, 4.0, 10.0, 16.0),
    lasts=one_of(2.0, 10.0, 30.0),
)
MISHAPS = st.one_of(
    FAULTS.map(lambda fault: (fault,)),
    CRITICAL.map(lambda fault: (fault,)),
    st.builds(hidden_blow, FAULTS, LIES, BLOWS, one_of(1.0, 0.0, 5.0, 10.0)),
)
SIGNALS = st.builds(
    Signal,
    stop=STOP,
    at=TIMES,
    number=one_of(signal.SIGTERM, signal.SIGINT, signal.SIGHUP),
    kill=one_of(False, False, False, True),
)
JOBS = st.none() | st.builds(Job, seconds=one_of(0.0, 7.0, 40.0), raises=one_of(False, False, True))
UPGRADES = st.builds(
    Job, seconds=one_of(7.0, 40.0), raises=one_of(False, False, True), on_host=st.just(True)
) | st.builds(Job, seconds=one_of(7.0, 40.0), boots=st.just(True))

# Most of the time, the operator does not intervene.
OPERATORS = st.just(Operator()) | st.builds(
    Operator,
    canary=one_of(0, 1, 2),
    answers=one_of(True, True, False, None),
    thinks=one_of(0.0, 20.0, 5000.0),
    pause=one_of(0.0, 3.0, 100.0),
    window=one_of(None, None, 30.0, 100.0, 300.0),
    # The second key press follows the first, so that no run is held forever.
    holds=st.just(())
    | st.tuples(STOP, TIMES, one_of(1.0, 30.0, 5000.0)).map(
        lambda hold: ((hold[0], hold[1]), (hold[0], hold[1] + hold[2]))
    ),
)

SCHEDULES = st.builds(
    Schedule,
    natures=st.lists(NATURES, min_size=2, max_size=4).map(tuple),
    count=one_of(2, 1, 3),
    interval=one_of(5.0, 10.0),
    limit=one_of(60.0, 150.0, 600.0),
    election=one_of(0.5, 20.0),
    faults=st.lists(MISHAPS, max_size=4).map(lambda mishaps: sum(mishaps, ())),
    signals=st.lists(SIGNALS, max_size=2).map(tuple),
    pre_stop=JOBS,
    post_stop=JOBS | UPGRADES,
    post_start=JOBS,
    together=one_of(1, 1, 2, 3),
    operator=OPERATORS,
)

# Start commands work, and the only disturbances are slow brokers and a signal.
KIND_SCHEDULES = st.builds(
    Schedule,
    natures=st.lists(st.one_of(SOUND, SLOW, HIDDEN), min_size=2, max_size=3).map(tuple),
    limit=st.just(300.0),
    signals=st.lists(st.builds(Signal, stop=STOP, at=TIMES), min_size=1, max_size=1).map(tuple),
    post_stop=st.none() | st.builds(Job, seconds=one_of(0.0, 7.0)),
)

# As above, and the tool is killed at any moment after a stop.
KILLED_SCHEDULES = st.builds(
    lambda schedule, stop, at: replace(
        schedule, post_stop=None, signals=(Signal(stop=stop, at=at, kill=True),)
    ),
    KIND_SCHEDULES,
    one_of(1, 2),
    st.floats(0.0, 60.0),
)


# KRaft has no proxies and no ZooKeeper. Each process is identified on its host, unless the host
# shows two candidates.
OF_ZOOKEEPER = (
    Kind.PROXY_STALE,
    Kind.PROXY_GARBAGE,
    Kind.PROXY_DOWN,
    Kind.ZOOKEEPER,
    Kind.SESSIONS,
)
KRAFT_KINDS = (*OF_KRAFT, *(kind for kind in Kind if kind not in (*OF_ZOOKEEPER, *OF_KRAFT)))
FINDING = one_of(0.0, 0.3, 2.0, 8.0)
LOADING = one_of(0.0, 10.0, 60.0)
ANSWERING = one_of(0.0, 0.0, 0.5, 1.5)  # a slower listener is always treated as unresponsive
KRAFT_NATURES = st.builds(
    lambda nature, found, loads, names, read: replace(
        nature,
        visible=True,
        cache=None,
        needs_zookeeper=False,
        found=found,
        loads=loads,
        names_threads=names,
        read=read,
    ),
    NATURES,
    FINDING,
    LOADING,
    one_of(True, True, True, False),
    ANSWERING,
)
KRAFT_FAULTS = st.builds(
    Fault,
    kind=st.sampled_from(KRAFT_KINDS),
    broker=st.integers(0, 5) | st.none(),
    stop=st.integers(0, 5),
    at=TIMES,
    lasts=LASTS,
).map(_bounded)
KRAFT_BLOWS = one_of(Kind.DIES, Kind.FREEZES, Kind.RESTARTED, Kind.VOTER_DIES, Kind.QUORUM)
KRAFT_LIES = one_of(Kind.LIAR, Kind.TWO, Kind.OUR_SESSION, Kind.LAGS)
# A broker is fenced again 20 to 50 s after its start (KAFKA-19586).
FENCED_AGAIN = st.builds(
    Fault,
    kind=st.just(Kind.FENCED),
    broker=st.none(),
    stop=st.integers(1, 3),
    at=one_of(20.0, 27.0, 34.0, 45.0),
    lasts=one_of(2.0, 6.0),
)
KRAFT_MISHAPS = st.one_of(
    KRAFT_FAULTS.map(lambda fault: (fault,)),
    CRITICAL.map(lambda fault: (fault,)),
    FENCED_AGAIN.map(lambda fault: (fault,)),
    st.builds(hidden_blow, KRAFT_FAULTS, KRAFT_LIES, KRAFT_BLOWS, one_of(1.0, 0.0, 5.0, 10.0)),
)


def _fitting(schedule: Schedule) -> Schedule:
    """Make a schedule consistent.

    A combined cluster has no dedicated controllers. Three replicas are spread over three racks of
    two brokers each, so that the brokers of a rack can be restarted together.
    """
    if schedule.combined and schedule.roles == "controllers":
        schedule = replace(schedule, roles="brokers")
    if schedule.copies == 3 and schedule.together > 1:
        schedule = replace(schedule, natures=(schedule.natures * 3)[:6])
    return schedule


KRAFT_SCHEDULES = st.builds(
    Schedule,
    registry=st.just(KRAFT),
    natures=st.lists(KRAFT_NATURES, min_size=2, max_size=4).map(tuple),
    controllers=st.lists(KRAFT_NATURES, max_size=3).map(tuple),
    roles=one_of("brokers", "controllers", "all"),
    combined=st.booleans(),
    controllers_first=st.booleans(),
    count=one_of(2, 1, 3),
    interval=one_of(5.0, 10.0),
    limit=one_of(60.0, 150.0, 600.0),
    election=one_of(1.0, 3.0),
    faults=st.lists(KRAFT_MISHAPS, max_size=4).map(lambda mishaps: sum(mishaps, ())),
    signals=st.lists(SIGNALS, max_size=2).map(tuple),
    pre_stop=JOBS,
    post_stop=JOBS | UPGRADES,
    post_start=JOBS,
    together=one_of(1, 1, 2, 3),
    operator=OPERATORS,
    copies=one_of(0, 2, 3),
).map(_fitting)


def _on_one_machine(schedule: Schedule, count: int, has_one_name: bool, ends: str) -> Schedule:
    """Return a schedule in which ``count`` nodes share a machine.

    ``ends`` selects which of them a stop command stops.
    """
    # --reboot refuses shared hosts, and a task receives only the host name, not the node.
    keeps = schedule.post_stop is not None and schedule.post_stop.on_host
    if has_one_name:
        schedule = replace(schedule, pre_stop=None, post_start=None)
    if (has_one_name and not keeps) or (schedule.post_stop and schedule.post_stop.boots):
        schedule = replace(schedule, post_stop=None)
    natures = [replace(one, stop=replace(one.stop, ends=ends)) for one in schedule.natures]
    return replace(schedule, natures=tuple(natures), neighbours=count, has_one_name=has_one_name)


NEIGHBOURS = st.builds(
    _on_one_machine,
    KRAFT_SCHEDULES,
    one_of(2, 3),
    st.booleans(),
    one_of(ALL, ALL, OTHER, OWN),
)
# With exporters, the tool refuses a broker whose process is not visible on its host.
EXPORTER_SCHEDULES = SCHEDULES.map(
    lambda schedule: replace(
        schedule,
        exporters=True,
        natures=tuple(replace(one, visible=True, cache=None) for one in schedule.natures),
    )
)
# A migration from ZooKeeper to KRaft. The controllers are unknown at first, so no plan lists them.
MIGRATING_SCHEDULES = KRAFT_SCHEDULES.map(
    lambda schedule: replace(schedule, migrates=True, combined=False, roles="brokers")
)


@cache
def _moments(schedule: Schedule) -> list[float]:
    """Return the time (s) from each stop to the next in a run without faults.

    The first value is measured from the start of the run.
    """
    world = World(schedule)
    world.run()
    moments = [world.began, *(sent.at for sent in world.stops)]
    return [at - before for before, at in pairwise(moments)]


def _aimed(schedule: Schedule, stop: int, faults: list[Fault]) -> Schedule:
    """Move each fault to ``at`` seconds before a stop, where it makes the tool's readings stale.

    Random timing would rarely hit that window.
    """
    moments = _moments(schedule)
    stop = min(stop, len(moments) - 1)
    # This node is stopped together with the previous one.
    if len(moments) > 1 and not moments[stop]:
        stop -= 1
    aimed = [replace(one, stop=stop, at=max(moments[stop] - one.at, 0.0)) for one in faults]
    return replace(schedule, faults=tuple(aimed))


AIMED_SCHEDULES = st.builds(
    _aimed,
    st.builds(
        Schedule,
        registry=st.just(KRAFT),
        natures=st.builds(Nature, found=one_of(0.0, 2.0), read=one_of(0.0, 0.0, 0.5)).map(
            lambda nature: (nature,) * 4
        ),
        together=one_of(1, 2),
        roles=one_of("brokers", "all"),
        combined=st.booleans(),
        migrates=one_of(False, False, True),
        copies=one_of(0, 2, 3),
        limit=st.just(150.0),
        election=st.just(1.0),
    ).map(lambda one: replace(one, combined=False, roles="brokers") if one.migrates else one),
    st.integers(0, 3),
    st.lists(
        st.builds(
            Fault,
            kind=one_of(
                Kind.LAGS,
                Kind.BEHIND,
                Kind.FENCED,
                Kind.DIES,
                Kind.FREEZES,
                Kind.RESTARTED,
                Kind.VOTER_DIES,
                Kind.VOTER_LAGS,
                Kind.QUORUM,
                Kind.UNREAD,
            ),
            broker=st.integers(0, 6),
            at=st.integers(0, 40).map(lambda tenths: tenths / 5),
            lasts=one_of(2.0, 10.0, 30.0),
        ),
        min_size=1,
        max_size=3,
    ),
)


WEATHERS = st.builds(
    Weather,
    seed=st.integers(0, 99),
    blips_every=one_of(0.0, 60.0, 60.0),
    same_partition=st.booleans(),
    gc_every=one_of(0.0, 60.0),
    moves_every=one_of(0.0, 10.0),
    churn_every=one_of(0.0, 60.0),
    stalls_every=one_of(0.0, 0.0, 120.0),
    round_trip=one_of(0.0, 0.03, 0.35),
    decoding=one_of(0.0, 0.7),
    catch_up=one_of(0.0, 0.0, 0.0, 200.0),
)


def _busy(schedule: Schedule, weather: Weather, isr_grace: float, accepts: bool) -> Schedule:
    """Return a schedule of at least four brokers with this background activity.

    Without the Kafka protocol, the tool knows neither topic names nor replica lag.
    """
    accepted = ("hot",) if accepts else ()
    if schedule.registry != KRAFT and not schedule.speaks_kafka:
        weather, accepted = replace(weather, catch_up=0.0), ()
    natures = (*schedule.natures, Nature(), Nature())[: max(4, len(schedule.natures))]
    return replace(
        schedule, natures=natures, weather=weather, isr_grace=isr_grace, accepted=accepted
    )


def _with_few_faults(schedule: Schedule) -> Schedule:
    """Remove most of the faults that would allow a run to abort early."""
    natures = (schedule.natures[0], *[Nature()] * (len(schedule.natures) - 1))
    faults = schedule.faults[:2]
    return replace(
        schedule, natures=natures, faults=faults, signals=(), operator=Operator(), limit=150.0
    )


def busy(schedules: st.SearchStrategy[Schedule]) -> st.SearchStrategy[Schedule]:
    calmer = schedules.map(_with_few_faults)
    return st.builds(
        _busy, calmer | schedules, WEATHERS, one_of(60.0, 0.0), one_of(False, False, True)
    )


# Quorums of one or two voters, which are restarted with --allow-downtime.
SMALL_QUORUMS = st.builds(
    lambda schedule, voters, brokers: replace(
        schedule, voters=voters, natures=schedule.natures[:brokers], copies=0, together=1
    ),
    KRAFT_SCHEDULES | KRAFT_SCHEDULES.map(_with_few_faults),
    one_of(1, 2),
    one_of(1, 3),
)
