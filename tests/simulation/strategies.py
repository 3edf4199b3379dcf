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
    ALL_NODES,
    KRAFT,
    OTHER_NODE,
    OWN_NODE,
    ZOOKEEPER,
    BackgroundLoad,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.simulation.world import KRAFT_ONLY_FAULTS, World


def one_of(*values: Any) -> st.SearchStrategy[Any]:
    return st.sampled_from(values)


DELAYS_S = (0.0, 5.0, 10.0, 20.0, 45.0, 80.0, 140.0, 200.0)
# The longest delays are left out: the tool guarantees nothing about a stop command that exits
# successfully, but only takes effect after the time limit.
STOP_COMMANDS = st.builds(
    CommandBehaviour,
    takes_effect=one_of(True, True, True, False),
    effect_after_s=one_of(*DELAYS_S[:6]),
    exits_after_s=one_of(3.0, 0.0, 20.0, None),
    exit_code=one_of(0, 0, 5),
)
STOP_COMMANDS_THAT_KILL = st.builds(
    CommandBehaviour,
    exits_after_s=one_of(3.0, None),
    kills_after_s=one_of(12.0, 17.0, *DELAYS_S[3:]),
    kill_delay_s=one_of(0.0, 0.0, 5.0, 14.0),
    is_visible_on_host=one_of(True, False),
)
START_COMMANDS = st.builds(
    CommandBehaviour,
    takes_effect=st.booleans(),
    effect_after_s=one_of(*DELAYS_S[:6]),
    exits_after_s=one_of(0.1, 5.0, 20.0, 60.0, None),
    exit_code=one_of(0, 0, 1),
    is_visible_on_host=one_of(True, True, False),
)
START_COMMANDS_THAT_TIME_OUT = st.builds(
    CommandBehaviour,
    exits_after_s=st.none(),
    takes_effect=st.just(True),
    exit_code=st.just(1),
    kills_after_s=one_of(20.0, 45.0, 90.0, 127.0, 200.0, 290.0),
    kill_delay_s=one_of(0.0, 5.0, 14.0),
).map(lambda command: replace(command, exits_after_s=command.kills_after_s))
TIMINGS: dict[str, Any] = {
    "unregisters_after_s": one_of(0.3, 0.0, 2.0, 20.0),
    "stops_responding_after_s": one_of(0.4, 0.0, 5.0),
    "exits_after_s": one_of(1.5, 0.0, 8.0, 25.0),
    "responds_after_s": one_of(1.0, 0.1, 8.0),
    "log_recovery_s": one_of(0.5, 15.0),
    "registers_after_s": one_of(2.0, 0.2, 20.0),
    "running_after_s": one_of(0.2, 5.0),
    "catch_up_s": one_of(3.0, 0.0, 12.0, 40.0),
    "metadata_delay_s": one_of(0.0, 1.0, 10.0),
    "leadership_delay_s": one_of(0.0, 5.0, 45.0, 280.0),
}
HEALTHY_BROKERS = st.just(BrokerBehaviour())
SLOW_BROKERS = st.builds(
    BrokerBehaviour,
    **TIMINGS,
    clock_jump_s=one_of(0.0, -3600.0, 3600.0),
    response_time_s=one_of(0.0, 0.5, 3.0, 12.0),
)
UNRELIABLE_BROKERS = st.builds(
    BrokerBehaviour,
    **TIMINGS | {"exits_after_s": one_of(1.5, 0.0, 8.0, 25.0, 70.0)},
    crashes_after_s=st.lists(one_of(1.0, 3.0, 6.0, 12.0, 30.0), max_size=4).map(tuple),
    restarts_on_crash=st.booleans(),
    unit_counts_restarts=st.booleans(),
    logged_error=one_of("", "", "a wrong value"),
    needs_zookeeper=st.booleans(),
    stop=st.one_of(STOP_COMMANDS, STOP_COMMANDS_THAT_KILL),
    start_attempts=st.lists(
        st.one_of(START_COMMANDS, START_COMMANDS, START_COMMANDS_THAT_TIME_OUT), max_size=4
    ).map(tuple),
    response_time_s=one_of(0.0, 0.5, 3.0, 12.0),
)
BROKERS_WITH_HIDDEN_PROCESS = st.builds(
    BrokerBehaviour,
    **TIMINGS | {"exits_after_s": one_of(1.5, 0.0, 8.0, 25.0, 50.0)},
    is_process_visible=st.just(False),
    metrics_cache_s=one_of(None, 3.0, 20.0),
)
BROKERS_WITH_CACHED_METRICS = st.builds(
    BrokerBehaviour, **TIMINGS, metrics_cache_s=one_of(3.0, 20.0, 300.0)
)
BROKER_BEHAVIOURS = st.one_of(
    HEALTHY_BROKERS,
    SLOW_BROKERS,
    UNRELIABLE_BROKERS,
    BROKERS_WITH_HIDDEN_PROCESS,
    BROKERS_WITH_CACHED_METRICS,
)

DELAYS_AFTER_STOP_S = st.one_of(
    st.integers(0, 40).map(lambda quarters: quarters / 4), st.integers(0, 120).map(float)
)
STOP_NUMBERS = st.integers(0, 3)
NODE_INDEXES = st.integers(0, 3) | st.none()
FAULT_DURATIONS_S = one_of(2.0, 10.0, 30.0, 90.0, 30_000.0)


def _limit_suspension(fault: Fault) -> Fault:
    """Limit faults that suspend the tool to 900 s."""
    suspends_tool = fault.kind in (FaultKind.TOOL_SUSPENDED, FaultKind.REPORT_WRITE_BLOCKS)
    return replace(fault, duration_s=min(fault.duration_s, 900.0)) if suspends_tool else fault


FAULTS = st.builds(
    Fault,
    kind=one_of(*(kind for kind in FaultKind if kind not in KRAFT_ONLY_FAULTS)),
    node_index=NODE_INDEXES,
    after_stop=STOP_NUMBERS,
    delay_s=DELAYS_AFTER_STOP_S,
    duration_s=FAULT_DURATIONS_S,
).map(_limit_suspension)
MASKING_KINDS = one_of(
    FaultKind.PROXY_STALE,
    FaultKind.PROXY_GARBAGE,
    FaultKind.PROXY_DOWN,
    FaultKind.LOCK_SESSION_EXPIRES,
)
DISRUPTIVE_KINDS = one_of(
    FaultKind.CRASHES,
    FaultKind.FREEZES,
    FaultKind.RESTARTED_EXTERNALLY,
    FaultKind.SSH_REFUSED,
    FaultKind.ALL_SESSIONS_EXPIRE,
)


def _masked_fault(
    fault: Fault, masking_kind: FaultKind, disruptive_kind: FaultKind, gap_s: float
) -> tuple[Fault, ...]:
    """Pair a fault with another that hides it from the tool.

    Independent random faults would coincide too rarely.
    """
    return (
        replace(fault, kind=masking_kind),
        replace(fault, kind=disruptive_kind, delay_s=fault.delay_s + gap_s),
    )


# Faults that occur while a broker is stopped. Random timing would rarely hit that window.
FAULTS_WHILE_STOPPED = st.builds(
    Fault,
    kind=one_of(FaultKind.SSH_CUT, FaultKind.THREADS_EXHAUSTED, FaultKind.SSH_REFUSED),
    node_index=st.none(),
    after_stop=st.integers(1, 3),
    delay_s=one_of(0.5, 2.0, 4.0, 10.0, 16.0),
    duration_s=one_of(2.0, 10.0, 30.0),
)
FAULT_GROUPS = st.one_of(
    FAULTS.map(lambda fault: (fault,)),
    FAULTS_WHILE_STOPPED.map(lambda fault: (fault,)),
    st.builds(_masked_fault, FAULTS, MASKING_KINDS, DISRUPTIVE_KINDS, one_of(1.0, 0.0, 5.0, 10.0)),
)
SIGNALS = st.builds(
    Signal,
    after_stop=STOP_NUMBERS,
    delay_s=DELAYS_AFTER_STOP_S,
    number=one_of(signal.SIGTERM, signal.SIGINT, signal.SIGHUP),
    kill=one_of(False, False, False, True),
)
TASKS = st.none() | st.builds(
    TaskBehaviour, duration_s=one_of(0.0, 7.0, 40.0), fails=one_of(False, False, True)
)
UPGRADES = st.builds(
    TaskBehaviour,
    duration_s=one_of(7.0, 40.0),
    fails=one_of(False, False, True),
    on_host=st.just(True),
) | st.builds(TaskBehaviour, duration_s=one_of(7.0, 40.0), reboots=st.just(True))


def _pause_and_resume(pause: tuple[int, float, float]) -> tuple[tuple[int, float], ...]:
    """Return two presses of the p key. The second one ensures that no run is held forever."""
    after_stop, delay_s, duration_s = pause
    return (after_stop, delay_s), (after_stop, delay_s + duration_s)


# Most of the time, the operator does not intervene.
OPERATORS = st.just(Operator()) | st.builds(
    Operator,
    canary=one_of(0, 1, 2),
    confirms=one_of(True, True, False, None),
    reply_delay_s=one_of(0.0, 20.0, 5000.0),
    pause_s=one_of(0.0, 3.0, 100.0),
    window_s=one_of(None, None, 30.0, 100.0, 300.0),
    pause_key_presses=st.just(())
    | st.tuples(STOP_NUMBERS, DELAYS_AFTER_STOP_S, one_of(1.0, 30.0, 5000.0)).map(
        _pause_and_resume
    ),
)

SCHEDULES = st.builds(
    Schedule,
    brokers=st.lists(BROKER_BEHAVIOURS, min_size=2, max_size=4).map(tuple),
    check_count=one_of(2, 1, 3),
    check_interval_s=one_of(5.0, 10.0),
    unhealthy_time_limit_s=one_of(60.0, 150.0, 600.0),
    election_s=one_of(0.5, 20.0),
    faults=st.lists(FAULT_GROUPS, max_size=4).map(lambda groups: sum(groups, ())),
    signals=st.lists(SIGNALS, max_size=2).map(tuple),
    pre_stop=TASKS,
    post_stop=TASKS | UPGRADES,
    post_start=TASKS,
    max_unavailable=one_of(1, 1, 2, 3),
    operator=OPERATORS,
)

# Start commands work, and the only disturbances are slow brokers and a signal.
BENIGN_SCHEDULES = st.builds(
    Schedule,
    brokers=st.lists(
        st.one_of(HEALTHY_BROKERS, SLOW_BROKERS, BROKERS_WITH_HIDDEN_PROCESS),
        min_size=2,
        max_size=3,
    ).map(tuple),
    unhealthy_time_limit_s=st.just(300.0),
    signals=st.lists(
        st.builds(Signal, after_stop=STOP_NUMBERS, delay_s=DELAYS_AFTER_STOP_S),
        min_size=1,
        max_size=1,
    ).map(tuple),
    post_stop=st.none() | st.builds(TaskBehaviour, duration_s=one_of(0.0, 7.0)),
)

# Benign schedules in which the tool is killed at any moment after a stop.
KILLED_SCHEDULES = st.builds(
    lambda schedule, stop, delay_s: replace(
        schedule, post_stop=None, signals=(Signal(after_stop=stop, delay_s=delay_s, kill=True),)
    ),
    BENIGN_SCHEDULES,
    one_of(1, 2),
    st.floats(0.0, 60.0),
)


# KRaft has no proxies and no ZooKeeper. Each process is identified on its host, unless the host
# shows two candidates.
ZOOKEEPER_ONLY_FAULTS = (
    FaultKind.PROXY_STALE,
    FaultKind.PROXY_GARBAGE,
    FaultKind.PROXY_DOWN,
    FaultKind.ZOOKEEPER_DOWN,
    FaultKind.ALL_SESSIONS_EXPIRE,
)
KRAFT_KINDS = (
    *KRAFT_ONLY_FAULTS,
    *(kind for kind in FaultKind if kind not in (*ZOOKEEPER_ONLY_FAULTS, *KRAFT_ONLY_FAULTS)),
)
PROCESS_SEARCH_TIMES_S = one_of(0.0, 0.3, 2.0, 8.0)
COORDINATOR_LOAD_TIMES_S = one_of(0.0, 10.0, 60.0)
# The tool always treats a slower listener as unresponsive, so longer times are left out.
RESPONSE_TIMES_S = one_of(0.0, 0.0, 0.5, 1.5)
KRAFT_BEHAVIOURS = st.builds(
    lambda behaviour, search_s, load_s, is_shutdown_detectable, response_s: replace(
        behaviour,
        is_process_visible=True,
        metrics_cache_s=None,
        needs_zookeeper=False,
        process_search_s=search_s,
        coordinator_load_s=load_s,
        is_shutdown_detectable=is_shutdown_detectable,
        response_time_s=response_s,
    ),
    BROKER_BEHAVIOURS,
    PROCESS_SEARCH_TIMES_S,
    COORDINATOR_LOAD_TIMES_S,
    one_of(True, True, True, False),
    RESPONSE_TIMES_S,
)
KRAFT_FAULTS = st.builds(
    Fault,
    kind=st.sampled_from(KRAFT_KINDS),
    node_index=st.integers(0, 5) | st.none(),
    after_stop=st.integers(0, 5),
    delay_s=DELAYS_AFTER_STOP_S,
    duration_s=FAULT_DURATIONS_S,
).map(_limit_suspension)
KRAFT_DISRUPTIVE_KINDS = one_of(
    FaultKind.CRASHES,
    FaultKind.FREEZES,
    FaultKind.RESTARTED_EXTERNALLY,
    FaultKind.VOTER_CRASHES,
    FaultKind.QUORUM_LOST,
)
KRAFT_MASKING_KINDS = one_of(
    FaultKind.HIDDEN_STALE_METADATA,
    FaultKind.DUPLICATE_PROCESS,
    FaultKind.LOCK_SESSION_EXPIRES,
    FaultKind.METADATA_LAGS,
)
# A broker is fenced again 20 to 50 s after its start (KAFKA-19586).
FENCED_AGAIN = st.builds(
    Fault,
    kind=st.just(FaultKind.FENCED),
    node_index=st.none(),
    after_stop=st.integers(1, 3),
    delay_s=one_of(20.0, 27.0, 34.0, 45.0),
    duration_s=one_of(2.0, 6.0),
)
KRAFT_FAULT_GROUPS = st.one_of(
    KRAFT_FAULTS.map(lambda fault: (fault,)),
    FAULTS_WHILE_STOPPED.map(lambda fault: (fault,)),
    FENCED_AGAIN.map(lambda fault: (fault,)),
    st.builds(
        _masked_fault,
        KRAFT_FAULTS,
        KRAFT_MASKING_KINDS,
        KRAFT_DISRUPTIVE_KINDS,
        one_of(1.0, 0.0, 5.0, 10.0),
    ),
)


def _make_consistent(schedule: Schedule) -> Schedule:
    """Adjust randomly drawn settings that do not fit together.

    A combined cluster has no dedicated controllers, so the run restarts its brokers instead. A run
    in batches with replication factor 3 gets six brokers. They form three racks of two, and the
    brokers of a rack can be restarted together.
    """
    if schedule.combined and schedule.roles == "controllers":
        schedule = replace(schedule, roles="brokers")
    if schedule.replication_factor == 3 and schedule.max_unavailable > 1:
        schedule = replace(schedule, brokers=(schedule.brokers * 3)[:6])
    return schedule


KRAFT_SCHEDULES = st.builds(
    Schedule,
    registry=st.just(KRAFT),
    brokers=st.lists(KRAFT_BEHAVIOURS, min_size=2, max_size=4).map(tuple),
    controllers=st.lists(KRAFT_BEHAVIOURS, max_size=3).map(tuple),
    roles=one_of("brokers", "controllers", "all"),
    combined=st.booleans(),
    controllers_first=st.booleans(),
    check_count=one_of(2, 1, 3),
    check_interval_s=one_of(5.0, 10.0),
    unhealthy_time_limit_s=one_of(60.0, 150.0, 600.0),
    election_s=one_of(1.0, 3.0),
    faults=st.lists(KRAFT_FAULT_GROUPS, max_size=4).map(lambda groups: sum(groups, ())),
    signals=st.lists(SIGNALS, max_size=2).map(tuple),
    pre_stop=TASKS,
    post_stop=TASKS | UPGRADES,
    post_start=TASKS,
    max_unavailable=one_of(1, 1, 2, 3),
    operator=OPERATORS,
    replication_factor=one_of(0, 1, 2, 3),
).map(_make_consistent)


def _on_one_machine(
    schedule: Schedule, count: int, share_host_name: bool, stops_nodes: str
) -> Schedule:
    """Return a schedule in which ``count`` nodes share a machine.

    ``stops_nodes`` selects which of them a stop command stops.
    """
    # Remove the tasks that cannot work on a shared machine. The tool refuses --reboot there. A
    # Python task receives only the host name, so it cannot tell apart nodes that share that name.
    task_runs_on_host = schedule.post_stop is not None and schedule.post_stop.on_host
    if share_host_name:
        schedule = replace(schedule, pre_stop=None, post_start=None)
    if (share_host_name and not task_runs_on_host) or (
        schedule.post_stop and schedule.post_stop.reboots
    ):
        schedule = replace(schedule, post_stop=None)
    brokers = [
        replace(broker, stop=replace(broker.stop, stops_nodes=stops_nodes))
        for broker in schedule.brokers
    ]
    return replace(
        schedule, brokers=tuple(brokers), nodes_on_first_host=count, share_host_name=share_host_name
    )


SHARED_HOST_SCHEDULES = st.builds(
    _on_one_machine,
    KRAFT_SCHEDULES,
    one_of(2, 3),
    st.booleans(),
    one_of(ALL_NODES, ALL_NODES, OTHER_NODE, OWN_NODE),
)
# With exporters, the tool refuses a broker whose process is not visible on its host.
EXPORTER_SCHEDULES = SCHEDULES.map(
    lambda schedule: replace(
        schedule,
        uses_exporters=True,
        brokers=tuple(
            replace(broker, is_process_visible=True, metrics_cache_s=None)
            for broker in schedule.brokers
        ),
    )
)
# A migration from ZooKeeper to KRaft. The controllers are unknown at first, so no plan lists them.
MIGRATING_SCHEDULES = KRAFT_SCHEDULES.map(
    lambda schedule: replace(schedule, migrates=True, combined=False, roles="brokers")
)


@cache
def _stop_intervals(schedule: Schedule) -> list[float]:
    """Return the time (s) from each stop to the next in a run without faults.

    The first value is measured from the start of the run.
    """
    world = World(schedule)
    world.run()
    moments = [world.began, *(stop.at for stop in world.stops)]
    return [at - before for before, at in pairwise(moments)]


def _timed_before_stop(schedule: Schedule, stop: int, faults: list[Fault]) -> Schedule:
    """Reschedule each fault to occur ``delay_s`` seconds before the selected stop command.

    A fault at that moment makes the tool's last readings stale. Random timing would rarely hit that
    window.
    """
    intervals_s = _stop_intervals(schedule)
    stop = min(stop, len(intervals_s) - 1)
    # An interval of 0 means that the node is stopped together with the previous one.
    if len(intervals_s) > 1 and not intervals_s[stop]:
        stop -= 1
    timed_faults = [
        replace(fault, after_stop=stop, delay_s=max(intervals_s[stop] - fault.delay_s, 0.0))
        for fault in faults
    ]
    return replace(schedule, faults=tuple(timed_faults))


def _without_controllers_if_migrating(schedule: Schedule) -> Schedule:
    return replace(schedule, combined=False, roles="brokers") if schedule.migrates else schedule


FAULT_BEFORE_STOP_SCHEDULES = st.builds(
    _timed_before_stop,
    st.builds(
        Schedule,
        registry=st.just(KRAFT),
        brokers=st.builds(
            BrokerBehaviour,
            process_search_s=one_of(0.0, 2.0),
            response_time_s=one_of(0.0, 0.0, 0.5),
        ).map(lambda behaviour: (behaviour,) * 4),
        max_unavailable=one_of(1, 2),
        roles=one_of("brokers", "all"),
        combined=st.booleans(),
        migrates=one_of(False, False, True),
        replication_factor=one_of(0, 2, 3),
        unhealthy_time_limit_s=st.just(150.0),
        election_s=st.just(1.0),
    ).map(_without_controllers_if_migrating),
    st.integers(0, 3),
    st.lists(
        st.builds(
            Fault,
            kind=one_of(
                FaultKind.METADATA_LAGS,
                FaultKind.OUT_OF_SYNC,
                FaultKind.FENCED,
                FaultKind.CRASHES,
                FaultKind.FREEZES,
                FaultKind.RESTARTED_EXTERNALLY,
                FaultKind.VOTER_CRASHES,
                FaultKind.VOTER_LAGS,
                FaultKind.QUORUM_LOST,
                FaultKind.METADATA_UNREADABLE,
            ),
            node_index=st.integers(0, 6),
            delay_s=st.integers(0, 40).map(lambda fifths: fifths / 5),
            duration_s=one_of(2.0, 10.0, 30.0),
        ),
        min_size=1,
        max_size=3,
    ),
)


BACKGROUND_LOADS = st.builds(
    BackgroundLoad,
    seed=st.integers(0, 99),
    isr_blip_every_s=one_of(0.0, 60.0, 60.0),
    same_partition=st.booleans(),
    gc_pause_every_s=one_of(0.0, 60.0),
    reassignment_every_s=one_of(0.0, 10.0),
    new_topic_every_s=one_of(0.0, 60.0),
    tool_stall_every_s=one_of(0.0, 0.0, 120.0),
    round_trip_s=one_of(0.0, 0.03, 0.35),
    metadata_decoding_s=one_of(0.0, 0.7),
    catch_up_s=one_of(0.0, 0.0, 0.0, 200.0),
)


def _with_background_load(
    schedule: Schedule, load: BackgroundLoad, isr_grace: float, accepts_hot_topic: bool
) -> Schedule:
    """Return a schedule of at least four brokers with this background activity.

    The tool learns topic names and replica lag only through the Kafka protocol. If the tool cannot
    use that protocol, the schedule gets no accepted topic and no long catch-up.
    """
    accepted = ("hot",) if accepts_hot_topic else ()
    if schedule.registry != KRAFT and not schedule.has_usable_listener:
        load = replace(load, catch_up_s=0.0)
        accepted = ()
    broker_count = max(4, len(schedule.brokers))
    brokers = (*schedule.brokers, BrokerBehaviour(), BrokerBehaviour())[:broker_count]
    return replace(
        schedule,
        brokers=brokers,
        background_load=load,
        isr_grace_s=isr_grace,
        accepted_topics=accepted,
    )


def _with_few_faults(schedule: Schedule) -> Schedule:
    """Remove most of the faults that would allow a run to abort early."""
    brokers = (schedule.brokers[0], *[BrokerBehaviour()] * (len(schedule.brokers) - 1))
    faults = schedule.faults[:2]
    return replace(
        schedule,
        brokers=brokers,
        faults=faults,
        signals=(),
        operator=Operator(),
        unhealthy_time_limit_s=150.0,
    )


def busy(schedules: st.SearchStrategy[Schedule]) -> st.SearchStrategy[Schedule]:
    with_few_faults = schedules.map(_with_few_faults)
    return st.builds(
        _with_background_load,
        with_few_faults | schedules,
        BACKGROUND_LOADS,
        one_of(60.0, 0.0),
        one_of(False, False, True),
    )


def _with_slow_leaders(load: BackgroundLoad) -> BackgroundLoad:
    """Let leaders lose two followers for a while, but leave enough time in between for a stop.

    Over the slowest link, a streak of health checks and the gate take about 90 s together. A run is
    right to give up if the cluster is never in sync for that long.
    """
    if load.round_trip_s > 0.1:
        return replace(load, slow_leader_every_s=240.0, isr_blip_every_s=0.0)
    return replace(load, slow_leader_every_s=120.0)


# Nothing fails, but the cluster is busy, and leaders lose two followers for a while.
GOOD_SCHEDULES = st.builds(
    _with_background_load,
    st.builds(
        Schedule,
        registry=one_of(KRAFT, ZOOKEEPER),
        has_usable_listener=st.just(True),
        brokers=st.lists(
            st.builds(BrokerBehaviour, catch_up_s=TIMINGS["catch_up_s"]), min_size=3, max_size=4
        ).map(tuple),
        unhealthy_time_limit_s=st.just(600.0),
        check_count=st.just(6),
        replication_factor=one_of(0, 3),
    ),
    BACKGROUND_LOADS.map(_with_slow_leaders),
    one_of(0.0, 120.0),
    st.just(False),
)


# Quorums of one or two voters, which are restarted with --allow-downtime.
SMALL_QUORUMS = st.builds(
    lambda schedule, voters, brokers: replace(
        schedule,
        voters=voters,
        brokers=schedule.brokers[:brokers],
        replication_factor=0,
        max_unavailable=1,
    ),
    KRAFT_SCHEDULES | KRAFT_SCHEDULES.map(_with_few_faults),
    one_of(1, 2),
    one_of(1, 3),
)


def _with_crash_after_restart(
    schedule: Schedule, uptime_s: float, crash_count: int, unit_counts_restarts: bool
) -> Schedule:
    """Put every node under a supervisor, and let its first new processes crash.

    Each crashes about ``uptime_s`` after it has joined the cluster. The crashes of the other
    strategies rarely have a supervisor, and mostly occur during a start.
    """

    def crashing(node: BrokerBehaviour) -> BrokerBehaviour:
        start_s = node.responds_after_s + node.log_recovery_s + node.registers_after_s
        return replace(
            node,
            crashes_after_s=(start_s + uptime_s,) * crash_count,
            restarts_on_crash=True,
            unit_counts_restarts=unit_counts_restarts,
        )

    controllers = (*schedule.controllers, *[BrokerBehaviour()] * schedule.voters)[: schedule.voters]
    return replace(
        schedule,
        brokers=tuple(map(crashing, schedule.brokers)),
        controllers=tuple(map(crashing, controllers)),
    )


def with_crashes(schedules: st.SearchStrategy[Schedule]) -> st.SearchStrategy[Schedule]:
    return st.builds(
        _with_crash_after_restart,
        schedules.map(_with_few_faults) | schedules,
        uptime_s=st.integers(10, 90).map(float),
        crash_count=one_of(1, 1, 2, 5),
        unit_counts_restarts=one_of(True, True, True, False),
    )
