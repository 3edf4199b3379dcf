"""Minimal counterexamples from past bugs, and schedules that random generation rarely produces."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from tests.properties.invariants import INVARIANTS, SimulatedRun
from tests.simulation.lock import RecordingLock
from tests.simulation.schedule import (
    ALL_NODES,
    KRAFT,
    OTHER_NODE,
    OWN_AND_FOREIGN_NODE,
    ZOOKEEPER,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.simulation.world import World
from tests.support.worlds.schedules import (
    FOUR_BROKERS_IN_PAIRS,
    HEALTHY_BROKER,
    NEVER_STARTS,
    SIX_BROKERS_THREE_VOTERS,
)

# These hosts are slow to find a node's process, which gives the quorum time to change between the
# last health check and the stop.
SLOW_HOSTS = Schedule(
    registry=KRAFT,
    roles="controllers",
    controllers=(BrokerBehaviour(process_search_s=8.0),) * 3,
    election_s=1.0,
)
CRASHES = BrokerBehaviour(
    crashes_after_s=(20.0,) * 20, restarts_on_crash=True
)  # a crash loop after the restart
# The first start exits with code 0 but does nothing.
LOST_START = BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False),))
kraft = partial(Schedule, registry=KRAFT)
after_stop = partial(Fault, after_stop=1)

STOPPED_BY_OTHERS = kraft(
    brokers=(BrokerBehaviour(unregisters_after_s=20.0), HEALTHY_BROKER),
    election_s=1.0,
    faults=(
        Fault(FaultKind.VOTER_CRASHES, duration_s=2.0),
        Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=None, duration_s=2.0),
    ),
    controllers_first=False,
)
LONG_TASKS = replace(FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=100.0))
STARTS_LATE = replace(
    LONG_TASKS,
    brokers=(
        BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False, exit_code=1),)),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    ),
)
START_IS_CUT = replace(
    LONG_TASKS, faults=(after_stop(FaultKind.SSH_REFUSED, delay_s=100.0, duration_s=10.0),)
)
RESTARTED_BY_OTHERS = Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=0, delay_s=0.5)
LOCK_AND_BROKER = (
    after_stop(FaultKind.LOCK_SESSION_EXPIRES, delay_s=8.0),
    after_stop(FaultKind.RESTARTED_EXTERNALLY, 2, delay_s=9.0),
)
NEEDS_RESTART = replace(
    FOUR_BROKERS_IN_PAIRS,
    registry=KRAFT,
    replication_factor=3,
    unhealthy_time_limit_s=150.0,
    faults=(Fault(FaultKind.OUT_OF_SYNC, node_index=2, duration_s=100_000.0),),
)


def stopped_again(combined: bool, place: int) -> Schedule:
    """Return a schedule in which another user stops a restarted broker just as a signal arrives."""
    return kraft(
        brokers=(BrokerBehaviour(coordinator_load_s=4.0),) * 3,
        check_interval_s=2.0,
        election_s=1.0,
        faults=(
            Fault(
                FaultKind.RESTARTED_EXTERNALLY,
                node_index=place,
                after_stop=2,
                delay_s=12.0,
                duration_s=20.0,
            ),
        ),
        signals=(Signal(after_stop=2, delay_s=12.0),),
        post_stop=TaskBehaviour(duration_s=2.0),
        plan_size=2,
        combined=combined,
    )


# Each entry has a schedule and its expected outcome, in the format of tests/lab/matrix.py:
# `exit code:stopped brokers, in order:brokers that stay down`.
SCHEDULES = {
    "a restarted broker that was killed a moment ago is not said to be back": (
        Schedule(
            faults=(after_stop(FaultKind.CRASHES, delay_s=12.0),),
            signals=(Signal(after_stop=1, delay_s=14.0),),
        ),
        "5:1:1",
    ),
    "nor one for which only its proxy answers, which pretends to forget": (
        Schedule(
            check_count=3,
            faults=(
                after_stop(FaultKind.PROXY_STALE, delay_s=12.0, duration_s=90.0),
                after_stop(FaultKind.CRASHES, delay_s=13.0),
                after_stop(FaultKind.REGISTRY_UNREACHABLE, delay_s=13.0, duration_s=90.0),
            ),
            signals=(Signal(after_stop=1, delay_s=19.0),),
        ),
        "5:1:1",
    ),
    "nor one for which only its proxy answers, which may not be emptied": (
        Schedule(
            brokers=(BrokerBehaviour(metrics_cache_s=20.0), HEALTHY_BROKER),
            check_count=3,
            faults=(
                after_stop(FaultKind.CRASHES, delay_s=28.0),
                after_stop(FaultKind.REGISTRY_UNREACHABLE, delay_s=29.0, duration_s=90.0),
            ),
            signals=(Signal(after_stop=1, delay_s=30.0),),
        ),
        "5:1:1",
    ),
    "nor a broker that somebody else is stopping": (stopped_again(False, 0), "5:1,2"),
    "nor a second one": (stopped_again(False, 1), "5:1,2"),
    "nor a voter that somebody else is stopping": (stopped_again(True, 1), "5:2,3"),
    "nor a second voter": (stopped_again(True, 2), "5:2,3"),
    "nor one whose graceful stop waits for another that lags": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 3,
            unhealthy_time_limit_s=150.0,
            faults=(
                after_stop(FaultKind.METADATA_LAGS, node_index=2, delay_s=0.1, duration_s=900.0),
            ),
        ),
        "5:1",
    ),
    "nor one that went down while others of its batch were in hand": (
        # Broker 1 is still running at the time limit of 60 s. Its stop takes effect after 80 s.
        Schedule(
            brokers=(
                BrokerBehaviour(stop=CommandBehaviour(effect_after_s=80.0, exits_after_s=3.0)),
                BrokerBehaviour(exits_after_s=50.0, registers_after_s=40.0),
                HEALTHY_BROKER,
            ),
            max_unavailable=2,
        ),
        "5:2,1:1",
    ),
    "nor one that died while the quorum did not answer the last question": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 3,
            check_count=3,
            faults=(
                after_stop(FaultKind.QUORUM_LOST, delay_s=8.0, duration_s=900.0),
                after_stop(FaultKind.CRASHES, delay_s=14.0),
            ),
            signals=(Signal(after_stop=1, delay_s=13.0),),
        ),
        "5:1:1",
    ),
    "nor one that the start command ends which was to undo its stop": (
        kraft(
            brokers=(
                BrokerBehaviour(
                    stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=OTHER_NODE),
                    start_attempts=(
                        CommandBehaviour(
                            exits_after_s=45.0, takes_effect=True, exit_code=1, kills_after_s=45.0
                        ),
                    ),
                ),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            ),
            nodes_on_first_host=2,
        ),
        "5:1",
    ),
    "nor one that crashes after its restart, and is started by systemd": (
        Schedule(
            brokers=(CRASHES, HEALTHY_BROKER),
            check_count=3,
            check_interval_s=10.0,
            unhealthy_time_limit_s=150.0,
        ),
        "5:1",
    ),
    "nor one whose process its host shows": (
        Schedule(
            brokers=(CRASHES, HEALTHY_BROKER),
            check_count=3,
            check_interval_s=10.0,
            unhealthy_time_limit_s=150.0,
            uses_exporters=True,
        ),
        "5:1",
    ),
    "nor one in KRaft": (
        kraft(
            brokers=(CRASHES, HEALTHY_BROKER, HEALTHY_BROKER),
            check_count=12,
            check_interval_s=10.0,
            unhealthy_time_limit_s=150.0,
        ),
        "5:1",
    ),
    "a broker that somebody restarted again is not said to be down in a healthy cluster": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(after_stop(FaultKind.RESTARTED_EXTERNALLY, delay_s=8.0),),
            signals=(Signal(after_stop=2, delay_s=1.0),),
        ),
        "143:1,2",
    ),
    "a broker that is fenced for some seconds at the end is not said to be down": (
        kraft(
            faults=(after_stop(FaultKind.FENCED, delay_s=12.0, duration_s=5.0),),
            signals=(Signal(after_stop=1, delay_s=13.0),),
        ),
        "143:1",
    ),
    "a second signal does not wait long for another node that a stop command ended": (
        kraft(
            brokers=(
                BrokerBehaviour(stop=CommandBehaviour(stops_nodes="all"), response_time_s=1.5),
                HEALTHY_BROKER,
            ),
            signals=(Signal(after_stop=1, delay_s=0.75), Signal(after_stop=1, delay_s=4.0)),
            nodes_on_first_host=2,
        ),
        "5:1",
    ),
    "without threads, a second signal waits until one node after the other has answered": (
        Schedule(
            brokers=(BrokerBehaviour(response_time_s=12.0),) * 2,
            faults=(after_stop(FaultKind.THREADS_EXHAUSTED, duration_s=30_000.0),),
            signals=(Signal(after_stop=1, delay_s=1.0), Signal(after_stop=1, delay_s=50.0)),
            max_unavailable=2,
        ),
        "143:2",
    ),
    "an old process that is hidden and ends after a minute does not cost its broker": (
        Schedule(
            brokers=(BrokerBehaviour(is_process_visible=False, exits_after_s=50.0), HEALTHY_BROKER),
            unhealthy_time_limit_s=600.0,
        ),
        "0:1,2",
    ),
    "a lock that was lost while a broker was being restarted during its tasks stops nothing": (
        Schedule(
            check_count=1,
            faults=(
                Fault(FaultKind.LOCK_SESSION_EXPIRES, delay_s=1.0),
                Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=2.0),
            ),
            pre_stop=TaskBehaviour(duration_s=7.0),
        ),
        "4",
    ),
    "nor does one in ZooKeeper while another broker was being restarted": (
        Schedule(brokers=(HEALTHY_BROKER,) * 3, faults=LOCK_AND_BROKER),
        "4:1",
    ),
    "nor does one in KRaft": (kraft(brokers=(HEALTHY_BROKER,) * 3, faults=LOCK_AND_BROKER), "4:1"),
    "a stop that fails is seen to have changed nothing though sessions were lost": (
        Schedule(
            brokers=(
                BrokerBehaviour(
                    stop=CommandBehaviour(takes_effect=False, exits_after_s=1.0, exit_code=5)
                ),
                HEALTHY_BROKER,
            ),
            faults=(after_stop(FaultKind.ALL_SESSIONS_EXPIRE, delay_s=0.5),),
        ),
        "4:1",
    ),
    "partitions that come back in sync by themselves begin a new row of checks": (
        kraft(
            brokers=(
                BrokerBehaviour(responds_after_s=8.0, registers_after_s=20.0, catch_up_s=40.0),
                HEALTHY_BROKER,
            ),
            check_count=3,
            unhealthy_time_limit_s=600.0,
            faults=(Fault(FaultKind.VOTER_CRASHES, delay_s=2.0, duration_s=10.0),),
            combined=True,
        ),
        "0:3,2",  # by then, node 2 is the quorum leader
    ),
    "a broker that somebody else is stopping is not stopped": (STOPPED_BY_OTHERS, "0:2"),
    "it is stopped once more where its host cannot tell": (
        replace(
            STOPPED_BY_OTHERS,
            brokers=(
                BrokerBehaviour(unregisters_after_s=20.0, names_threads=False),
                HEALTHY_BROKER,
            ),
        ),
        "0:1,2",
    ),
    "a broker that its start command killed is left to its host": (
        Schedule(
            brokers=(
                HEALTHY_BROKER,
                BrokerBehaviour(
                    stop=CommandBehaviour(effect_after_s=80.0, exits_after_s=3.0),
                    start_attempts=(
                        CommandBehaviour(
                            exits_after_s=90.0, takes_effect=True, exit_code=1, kills_after_s=90.0
                        ),
                    ),
                ),
            ),
            unhealthy_time_limit_s=150.0,
        ),
        "5:1,2",
    ),
    "a proxy that pretends for hours to forget is refused in bounded time": (
        Schedule(
            faults=(Fault(FaultKind.PROXY_STALE, node_index=1, delay_s=1.0, duration_s=30_000.0),)
        ),
        "3",
    ),
    "a cluster is not called whole while ZooKeeper is away": (
        Schedule(
            faults=(
                Fault(
                    FaultKind.REGISTRY_UNREACHABLE, after_stop=2, delay_s=8.0, duration_s=30_000.0
                ),
            )
        ),
        "4:1,2",  # the brokers' metrics show that they are up
    ),
    "a broker is started though the quorum is lost while it stops": (
        kraft(
            unhealthy_time_limit_s=600.0,
            faults=(after_stop(FaultKind.QUORUM_LOST, delay_s=0.1, duration_s=3000.0),),
        ),
        "5:1:1",
    ),
    "a lost start is repeated though the only broker in KRaft mode died meanwhile": (
        kraft(
            migrates=True,
            brokers=(HEALTHY_BROKER, LOST_START, HEALTHY_BROKER),
            unhealthy_time_limit_s=300.0,
            faults=(Fault(FaultKind.CRASHES, after_stop=2, delay_s=0.5),),
        ),
        "5:1,2:1",
    ),
    "a broker that catches up is waited for and not restarted for that": (
        kraft(
            brokers=(BrokerBehaviour(catch_up_s=12.0, coordinator_load_s=10.0), HEALTHY_BROKER),
            faults=(
                Fault(FaultKind.HIDDEN_STALE_METADATA, duration_s=10.0),
                Fault(FaultKind.FREEZES, delay_s=1.0, duration_s=10.0),
            ),
            election_s=1.0,
            migrates=True,
            controllers_first=False,
        ),
        "0:1,2",
    ),
    # The quorum leader reports a dead controller as caught up for a few more seconds.
    "a controller that just died is not taken for one that still serves": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 4,
            check_count=3,
            unhealthy_time_limit_s=150.0,
            election_s=3.0,
            max_unavailable=2,
            roles="controllers",
            controllers=(
                BrokerBehaviour(process_search_s=0.3),
                BrokerBehaviour(
                    unregisters_after_s=2.0,
                    exits_after_s=25.0,
                    catch_up_s=40.0,
                    process_search_s=0.3,
                    names_threads=False,
                ),
                BrokerBehaviour(
                    unregisters_after_s=20.0,
                    log_recovery_s=15.0,
                    clock_jump_s=-3600.0,
                    response_time_s=0.5,
                ),
            ),
            controllers_first=False,
            replication_factor=2,
        ),
        "0:6,7,5",
    ),
    "tasks of one broker take no start from itself": (
        replace(STARTS_LATE, max_unavailable=1),
        "0:1,2,3,4",
    ),
    "nor from another": (STARTS_LATE, "0:2,1,4,3"),
    "a start that was just sent is waited for": (
        replace(START_IS_CUT, max_unavailable=1),
        "0:1,2,3,4",
    ),
    "also where tasks of another took long": (START_IS_CUT, "0:2,1,4,3"),
    "no note is kept of a broker that was left alone in its batch": (
        replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT, faults=(RESTARTED_BY_OTHERS,)),
        "0:2,3,4",
    ),
    "a broker is looked at again where the host of another did not answer for long": (
        replace(
            FOUR_BROKERS_IN_PAIRS,
            registry=KRAFT,
            unhealthy_time_limit_s=600.0,
            faults=(
                Fault(FaultKind.SSH_REFUSED, node_index=1, delay_s=1.0, duration_s=100.0),
                Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=21.0),
            ),
        ),
        "0:2,3,4",
    ),
    "a signal is obeyed once the whole batch is back": (
        replace(FOUR_BROKERS_IN_PAIRS, signals=(Signal(after_stop=1, delay_s=1.0),)),
        "143:2,1",
    ),
    "one before the controller of a batch is stopped leaves it for another run": (
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(
                HEALTHY_BROKER,
                BrokerBehaviour(unregisters_after_s=2.0),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            ),
            signals=(Signal(after_stop=1, delay_s=1.0),),
        ),
        "143:2",
    ),
    "a controller is in hand if the others of its batch were restarted by somebody": (
        replace(FOUR_BROKERS_IN_PAIRS, faults=(replace(RESTARTED_BY_OTHERS, node_index=1),)),
        "0:1,3,4",
    ),
    "the controller is restarted behind its neighbour of the same rack": (
        SIX_BROKERS_THREE_VOTERS,
        "0:2,5,3,6,4,1",
    ),
    "it is not stopped once a broker has died that its partitions need": (
        replace(
            SIX_BROKERS_THREE_VOTERS,
            faults=(Fault(FaultKind.CRASHES, node_index=1, after_stop=5, delay_s=0.1),),
        ),
        "5:2,5,3,6,4:2",
    ),
    # Brokers 1 and 3 share no partition, but both are voters.
    "it is not stopped once the quorum needs it": (
        replace(
            SIX_BROKERS_THREE_VOTERS,
            brokers=(HEALTHY_BROKER,) * 7,
            replication_factor=2,
            faults=(Fault(FaultKind.CRASHES, node_index=2, after_stop=5, delay_s=0.1),),
        ),
        "5:2,4,3,5,6:3",
    ),
    "it is not stopped once a task for another has failed": (
        replace(
            FOUR_BROKERS_IN_PAIRS,
            brokers=(
                HEALTHY_BROKER,
                HEALTHY_BROKER,
                BrokerBehaviour(unregisters_after_s=3.5),
                HEALTHY_BROKER,
            ),
            max_unavailable=3,
            post_stop=TaskBehaviour(fails=True),
        ),
        "4:2,3",
    ),
    "a broker that ends when the run has given it up is started by its host": (
        kraft(
            brokers=(
                BrokerBehaviour(
                    unregisters_after_s=150.0, stops_responding_after_s=0.5, exits_after_s=2.0
                ),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            )
        ),
        "5:1",
    ),
    "a broker that only a restart brings back in sync comes first": (NEEDS_RESTART, "0:3,1,2,4"),
    "also where one is restarted at a time": (
        replace(NEEDS_RESTART, max_unavailable=1),
        "0:3,1,2,4",
    ),
    "but not one that stood still for long, and is catching up": (
        Schedule(
            brokers=(BrokerBehaviour(catch_up_s=25.0), HEALTHY_BROKER, HEALTHY_BROKER),
            check_count=3,
            unhealthy_time_limit_s=600.0,
            faults=(Fault(FaultKind.FREEZES, node_index=0, delay_s=1.0, duration_s=90.0),),
            replication_factor=3,
            has_usable_listener=True,
        ),
        "0:1,2,3",
    ),
    "a broker is waited for while its log shows that it recovers": (
        kraft(
            brokers=(BrokerBehaviour(log_recovery_s=300.0), HEALTHY_BROKER, HEALTHY_BROKER),
            unhealthy_time_limit_s=60.0,
        ),
        "0:1,2,3",
    ),
    "a broker that froze while its stop command hit another one was not restarted": (
        kraft(
            brokers=(
                BrokerBehaviour(unregisters_after_s=20.0),
                BrokerBehaviour(
                    unregisters_after_s=20.0,
                    responds_after_s=8.0,
                    stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=OTHER_NODE),
                ),
            ),
            combined=True,
            controllers_first=False,
            nodes_on_first_host=3,
            share_host_name=False,
            faults=(after_stop(FaultKind.FREEZES, node_index=1, delay_s=8.0, duration_s=40.0),),
        ),
        "4:2",
    ),
    "a controller that dies right after its restart is no other process of its host": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 4,
            roles="all",
            unhealthy_time_limit_s=150.0,
            election_s=1.0,
            faults=(
                Fault(
                    FaultKind.VOTER_CRASHES,
                    node_index=6,
                    after_stop=3,
                    delay_s=5.51,
                    duration_s=30.0,
                ),
                Fault(
                    FaultKind.METADATA_LAGS,
                    node_index=6,
                    after_stop=3,
                    delay_s=10.51,
                    duration_s=30.0,
                ),
                Fault(
                    FaultKind.FREEZES, node_index=5, after_stop=3, delay_s=10.71, duration_s=30.0
                ),
            ),
        ),
        "0:6,7,5,1,2,3,4",
    ),
    "no stop is sent after a signal that came while the disk was slow": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(Fault(FaultKind.REPORT_WRITE_BLOCKS, delay_s=1.0, duration_s=2.0),),
            signals=(Signal(delay_s=7.0),),
        ),
        "143",
    ),
}


@pytest.mark.parametrize(("schedule", "ending"), SCHEDULES.values(), ids=SCHEDULES)
def test_regression_schedule_has_the_expected_outcome_and_keeps_all_promises(
    schedule: Schedule, ending: str
) -> None:
    story = SimulatedRun(schedule)
    stopped = story.world.stopped_ids
    down = [one.id for one in story.world.planned if one.id not in story.result.eventually_up]
    found = (str(story.result.exit_code), ",".join(map(str, stopped)), ",".join(map(str, down)))
    assert ":".join(found).rstrip(":") == ending
    for promise in INVARIANTS:
        promise(story)


SIX = kraft(brokers=(HEALTHY_BROKER,) * 6, max_unavailable=2, replication_factor=2)
UPGRADE = TaskBehaviour(duration_s=5.0, on_host=True)
STOPS_ALL = CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)
# The tool gives up on broker 1 after 60 s, but it comes back while broker 2 is still starting.
BACK_LATE = Schedule(
    (
        BrokerBehaviour(registers_after_s=80.0),
        BrokerBehaviour(exits_after_s=50.0, log_recovery_s=50.0),
        HEALTHY_BROKER,
    ),
    max_unavailable=2,
)
CORRECT_STOP = "correct --stop-command in the command for the remaining brokers"
# Each entry has a schedule, text that the output must contain, and text that it must not contain.
LAST_LINES = {
    "an upgrade that completed is not repeated though its broker takes long to start": (
        kraft(
            brokers=(
                BrokerBehaviour(log_recovery_s=620.0, log_count=1),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            ),
            post_stop=UPGRADE,
        ),
        "brokers are up: resume 2,3\n",
        "resume 1",
    ),
    "a broker that came back while another one of its batch started is not down": (
        replace(
            SIX,
            brokers=(
                BrokerBehaviour(log_recovery_s=75.0, log_count=1),
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=50.0, log_recovery_s=50.0),
                *(HEALTHY_BROKER,) * 3,
            ),
        ),
        "may be DOWN: none; not restarted: broker 2, ",
        "ssh n1",
    ),
    "nor if somebody started it": (
        replace(
            SIX,
            brokers=(
                NEVER_STARTS,
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=55.0, log_recovery_s=40.0),
                *(HEALTHY_BROKER,) * 3,
            ),
            faults=(after_stop(FaultKind.STARTED_EXTERNALLY, delay_s=75.0),),
        ),
        "not back within the time limit, but running now: broker 1 (n1)",
        "ssh n1",
    ),
    "a new process that ended since the broker was given up is not said to run": (
        replace(
            SIX,
            brokers=(
                BrokerBehaviour(
                    log_recovery_s=400.0,
                    log_count=1,
                    crashes_after_s=(70.0,),
                    guard_survives_logout=False,
                ),
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=55.0, log_recovery_s=40.0),
                *(HEALTHY_BROKER,) * 3,
            ),
        ),
        "for broker 1 (n1) has since exited [broker-down]\nssh n1 'service kafka1 start'",
        "has a new process",
    ),
    "nor does it hide why another one cannot start": (
        replace(
            SIX,
            brokers=(
                BrokerBehaviour(crashes_after_s=(3.0,) * 9, logged_error="a wrong value"),
                HEALTHY_BROKER,
                BrokerBehaviour(
                    log_recovery_s=400.0,
                    log_count=1,
                    crashes_after_s=(70.0,),
                    guard_survives_logout=False,
                ),
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=55.0, log_recovery_s=40.0),
                HEALTHY_BROKER,
            ),
            max_unavailable=3,
        ),
        "for broker 3 (n3) has since exited [broker-cannot-start]\n",
        "",
    ),
    "a broker that was fenced for a moment while another started is not said to be away": (
        kraft(
            brokers=(BrokerBehaviour(log_recovery_s=400.0, log_count=1), *(HEALTHY_BROKER,) * 3),
            faults=(after_stop(FaultKind.FENCED, node_index=3, delay_s=4.0, duration_s=9.0),),
        ),
        "broker 4 (n4) has also left the cluster",
        "was not in the cluster at the last check",
    ),
    "the summary names a broker that died by itself": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 4,
            faults=(after_stop(FaultKind.CRASHES, node_index=2, delay_s=20.0),),
        ),
        "may be DOWN: none; not restarted: broker 3, broker 4; unavailable, but not stopped by "
        "this run: broker 3\n",
        "",
    ),
    "a broker whose host went silent after its start, and that serves, is not said to be away": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(after_stop(FaultKind.SSH_REFUSED, delay_s=3.5, duration_s=2000.0),),
        ),
        "It is in the cluster, so it is probably running",
        "no sign that the broker came back",
    ),
    "a broker that went down after its task failed has both in the report": (
        replace(
            SIX,
            brokers=(
                BrokerBehaviour(crashes_after_s=(12.0,)),
                HEALTHY_BROKER,
                BrokerBehaviour(log_recovery_s=35.0),
                *(HEALTHY_BROKER,) * 3,
            ),
            post_stop=replace(UPGRADE, fails=True),
        ),
        "printed: no; went down again after its restart",
        "still up",
    ),
    "an old process that has exited since is not said to run beside the new one": (
        kraft(brokers=(BrokerBehaviour(exits_after_s=80.0), HEALTHY_BROKER, HEALTHY_BROKER)),
        "Since then, the broker has come back",
        "",
    ),
    "a broker that serves, and whose start command hangs, is not to be started once more": (
        kraft(
            brokers=(
                BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=None),)),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            ),
            signals=(Signal(after_stop=1, delay_s=80.0), Signal(after_stop=1, delay_s=90.0)),
        ),
        "A new process is running for broker 1 (n1)",
        "not started yet",
    ),
    "a second signal does not make a broker down that came back since it was given up": (
        replace(
            SIX,
            brokers=(
                BrokerBehaviour(log_recovery_s=75.0),
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=50.0, log_recovery_s=70.0),
                *(HEALTHY_BROKER,) * 3,
            ),
            signals=(Signal(after_stop=1, delay_s=100.0), Signal(after_stop=1, delay_s=110.0)),
        ),
        "restarted: broker 1; may be DOWN: broker 3;",
        "ssh n1",
    ),
    "a start that has just failed was sent, and is not sent again once the run is over": (
        kraft(
            brokers=(NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER),
            signals=(Signal(after_stop=1, delay_s=20.0), Signal(after_stop=1, delay_s=25.0)),
        ),
        "not seen back, the start command failed: `service kafka1 start` exited with code 1\n",
        "not started yet",
    ),
    "a node that died by itself was not stopped by the stop command for its neighbour": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 4,
            nodes_on_first_host=2,
            faults=(after_stop(FaultKind.CRASHES, node_index=1, delay_s=10.0),),
            signals=(Signal(after_stop=1, delay_s=14.0),),
        ),
        "may be DOWN: none; not restarted: broker 2, broker 3, broker 4; unavailable, but not "
        "stopped by this run: broker 2\n",
        "stopped by this run, and",
    ),
    "a stop command that also stopped a node which stays down is not to be repeated": (
        kraft(
            brokers=(BrokerBehaviour(stop=STOPS_ALL), NEVER_STARTS, HEALTHY_BROKER),
            nodes_on_first_host=2,
        ),
        CORRECT_STOP,
        "",
    ),
    "nor one whose own broker stays down": (
        kraft(
            brokers=(replace(NEVER_STARTS, stop=STOPS_ALL), HEALTHY_BROKER, HEALTHY_BROKER),
            nodes_on_first_host=2,
        ),
        CORRECT_STOP,
        "",
    ),
    "if both are back, only the last message says to correct it": (
        Schedule(
            (BrokerBehaviour(stop=STOPS_ALL), HEALTHY_BROKER, HEALTHY_BROKER), nodes_on_first_host=2
        ),
        "Correct --stop-command (in the command below too)",
        CORRECT_STOP,
    ),
    "a broker that is back late is not restarted again": (BACK_LATE, "\nresume 3\n", ""),
    "nor if its tasks have completed": (
        replace(BACK_LATE, post_stop=TaskBehaviour()),
        "\nresume 3\n",
        "",
    ),
    "but it is if a task is left": (
        replace(BACK_LATE, post_start=TaskBehaviour()),
        "\nresume 1,2,3\n",
        "",
    ),
    "its row of the report says that it is back": (BACK_LATE, "; it is back now, down for", ""),
    "one that somebody started in its task was never given up": (
        Schedule(
            post_stop=TaskBehaviour(duration_s=100.0),
            faults=(after_stop(FaultKind.STARTED_EXTERNALLY, delay_s=10.0),),
            signals=(Signal(after_stop=1, delay_s=40.0), Signal(after_stop=1, delay_s=50.0)),
        ),
        "report: restarted, down for 50 s",
        "",
    ),
    "a start is enough for the last broker of a plan without tasks": (
        Schedule((HEALTHY_BROKER, NEVER_STARTS)),
        "correct it in this command [start-failed]",
        "remaining brokers",
    ),
    "a broker that is still starting is not said to be down": (
        Schedule((BrokerBehaviour(registers_after_s=900.0), HEALTHY_BROKER)),
        "[broker-still-starting]\nssh n1 'service kafka1 status'",
        "",
    ),
    "a broker whose stop took effect after the limit was not restarted": (
        Schedule(
            (
                BrokerBehaviour(stop=CommandBehaviour(effect_after_s=80.0, exits_after_s=3.0)),
                BrokerBehaviour(exits_after_s=50.0, registers_after_s=40.0),
                HEALTHY_BROKER,
            ),
            max_unavailable=2,
        ),
        "broker 1 (n1): report: stopped, not seen back",
        "went down again",
    ),
    "a broker that somebody restarted again is back while the checks are healthy": (
        Schedule(
            check_count=12,
            faults=(after_stop(FaultKind.RESTARTED_EXTERNALLY, delay_s=10.0),),
            signals=(Signal(after_stop=1, delay_s=40.0),),
        ),
        "restarted: broker 1; may be DOWN: none",
        "",
    ),
    "a restarted broker that nothing shows may be down beside its neighbour": (
        kraft(
            brokers=(HEALTHY_BROKER, NEVER_STARTS, HEALTHY_BROKER),
            nodes_on_first_host=2,
            faults=(
                Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=2, delay_s=10.0, duration_s=900.0),
            ),
        ),
        "restarted: none; may be DOWN: broker 1, broker 2;",
        "",
    ),
    "if this machine sees none, only the broker that was restarted last may be down": (
        kraft(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(
                Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=3, delay_s=9.0, duration_s=900.0),
            ),
        ),
        "restarted: broker 1, broker 2; may be DOWN: broker 3;",
        "",
    ),
    "after a signal, nobody waits for the log of a broker that went down again": (
        Schedule(
            (BrokerBehaviour(crashes_after_s=(8.0,), logged_error="wrong"), HEALTHY_BROKER),
            signals=(Signal(after_stop=1, delay_s=40.0),),
        ),
        "went down again after its restart",
        "Its log says",
    ),
}


@pytest.mark.parametrize(("schedule", "said", "unsaid"), LAST_LINES.values(), ids=LAST_LINES)
def test_output_describes_the_final_state(schedule: Schedule, said: str, unsaid: str) -> None:
    story = SimulatedRun(schedule)
    text = story.world.output
    assert said in text
    assert not unsaid or unsaid not in text
    for promise in INVARIANTS:
        promise(story)


def test_stop_command_that_hit_another_cluster_gets_advice_to_correct_it() -> None:
    natures = (
        BrokerBehaviour(stop=replace(STOPS_ALL, stops_nodes=OWN_AND_FOREIGN_NODE)),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    )
    assert CORRECT_STOP in "".join(SimulatedRun(kraft(brokers=natures)).world.console.lines)


@pytest.mark.parametrize(
    "schedule",
    [
        # The partition metadata cannot be read.
        kraft(
            brokers=(BrokerBehaviour(catch_up_s=30.0),) * 2,
            faults=(after_stop(FaultKind.METADATA_UNREADABLE, delay_s=3.0, duration_s=40.0),),
        ),
        # After the last health check, the quorum becomes unable to spare a voter.
        replace(
            SLOW_HOSTS,
            faults=(Fault(FaultKind.VOTER_CRASHES, node_index=0, delay_s=6.0, duration_s=30.0),),
        ),
        replace(
            SLOW_HOSTS,
            faults=(Fault(FaultKind.VOTER_CRASHES, node_index=2, delay_s=6.0, duration_s=30.0),),
        ),
        replace(
            SLOW_HOSTS,
            faults=(Fault(FaultKind.VOTER_FREEZES, node_index=2, delay_s=6.0, duration_s=30.0),),
        ),
        replace(
            SLOW_HOSTS,
            faults=(Fault(FaultKind.VOTER_LAGS, node_index=2, delay_s=6.0, duration_s=30.0),),
        ),
        replace(SLOW_HOSTS, faults=(Fault(FaultKind.QUORUM_LOST, delay_s=6.0, duration_s=30.0),)),
        # A combined node lags as a voter.
        kraft(
            combined=True,
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(Fault(FaultKind.VOTER_LAGS, node_index=1, delay_s=2.0, duration_s=20.0),),
        ),
        # During a migration, the KRaft controllers do not respond to brokers in ZooKeeper mode.
        kraft(
            migrates=True, election_s=1.0, faults=(Fault(FaultKind.QUORUM_LOST, duration_s=30.0),)
        ),
    ],
    ids=lambda schedule: schedule.faults[0].kind.value,
)
def test_nothing_is_stopped_while_the_fault_lasts(schedule: Schedule) -> None:
    story = SimulatedRun(schedule)
    (fault,) = schedule.faults
    moments = [story.world.began, *(sent.at for sent in story.world.stops)]
    since = moments[fault.after_stop] + fault.delay_s
    assert not any(since <= moment <= since + fault.duration_s for moment in moments[1:])
    assert story.result.exit_code == 0


def test_lost_start_is_retried_during_a_quorum_outage() -> None:
    away = Fault(FaultKind.QUORUM_LOST, after_stop=1, delay_s=3.0, duration_s=3000.0)
    natures = (LOST_START, BrokerBehaviour(), BrokerBehaviour())
    story = SimulatedRun(
        Schedule(registry=KRAFT, brokers=natures, unhealthy_time_limit_s=300.0, faults=(away,))
    )
    assert len(story.world.starts) > 1


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
@pytest.mark.parametrize("supervised", [False, True])
@pytest.mark.parametrize("cause", ["", "a wrong value"])
def test_crash_loop_is_given_up_early_only_for_a_permanent_error(
    registry: str, supervised: bool, cause: str
) -> None:
    nature = BrokerBehaviour(
        crashes_after_s=(2.0,) * 400, restarts_on_crash=supervised, logged_error=cause
    )
    story = SimulatedRun(
        Schedule(
            brokers=(nature, BrokerBehaviour()), unhealthy_time_limit_s=600.0, registry=registry
        )
    )
    took = story.result.at - story.world.stops[0].at
    assert story.result.exit_code == 5 and len(story.world.stops) == 1
    assert took < 60 if cause else took >= 600
    if supervised:
        assert len(story.world.starts) == 1


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
def test_slow_marker_write_does_not_allow_a_stop_on_a_stale_check(registry: str) -> None:
    story = SimulatedRun(Schedule(registry=registry, marker_write_s=20.0))
    assert story.result.exit_code == 0 and len(story.world.stops) == 2
    for sent in story.world.stops:
        assert sent.at - sent.checks[-1][1] <= 15.0


def test_external_stop_since_the_last_check_blocks_the_next_stop() -> None:
    """ZooKeeper shows the external stop at once, so the gate need not read all metrics again."""
    by_others = Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=2, delay_s=6.0)
    natures = (BrokerBehaviour(), BrokerBehaviour(), BrokerBehaviour(exits_after_s=30.0))
    story = SimulatedRun(
        Schedule(
            brokers=natures, marker_write_s=7.0, unhealthy_time_limit_s=600.0, faults=(by_others,)
        )
    )
    came_back_at = story.world.servers[2].jvms[1].registered_at
    assert came_back_at is not None and story.world.stops[0].at > came_back_at
    assert story.result.exit_code == 0


@pytest.mark.parametrize("exporters", [False, True])
def test_a_broker_that_died_since_the_last_check_holds_up_the_next_stop(exporters: bool) -> None:
    """The dead broker stays registered in ZooKeeper for 18 s, and the tool cannot ping it."""
    died = Fault(FaultKind.CRASHES, node_index=2, delay_s=6.0)
    natures = (HEALTHY_BROKER, HEALTHY_BROKER, BrokerBehaviour(restarts_on_crash=True))
    schedule = Schedule(
        brokers=natures,
        marker_write_s=7.0,
        unhealthy_time_limit_s=600.0,
        faults=(died,),
        uses_exporters=exporters,
    )
    story = SimulatedRun(schedule)
    came_back_at = story.world.servers[2].jvms[1].registered_at
    assert came_back_at is not None and story.world.stops[0].at > came_back_at
    assert story.result.exit_code == 0


def test_a_broker_that_died_in_the_first_check_holds_up_the_first_stop() -> None:
    """The dead broker's JMXProxy returns stale values, and its listener's state is unknown."""
    stale = Fault(FaultKind.PROXY_STALE, node_index=1, duration_s=30.0)
    died = Fault(FaultKind.CRASHES, node_index=1, delay_s=1.0, duration_s=30.0)
    old = BrokerBehaviour(metrics_cache_s=20.0)
    schedule = Schedule(
        brokers=(old, old, HEALTHY_BROKER, BrokerBehaviour(response_time_s=3.0)),
        check_count=1,
        unhealthy_time_limit_s=600.0,
    )
    story = SimulatedRun(replace(schedule, has_usable_listener=True, faults=(stale, died)))
    assert not story.world.stops


def test_a_broker_that_died_while_slow_metrics_were_read_holds_up_the_stop() -> None:
    """The dead broker stays registered in ZooKeeper for 18 s, and the tool cannot ping it."""
    schedule = Schedule(
        brokers=(
            HEALTHY_BROKER,
            BrokerBehaviour(response_time_s=12.0),
            HEALTHY_BROKER,
            HEALTHY_BROKER,
        ),
        unhealthy_time_limit_s=300.0,
        replication_factor=3,
    )
    died = Fault(
        FaultKind.CRASHES, node_index=0, after_stop=2, delay_s=73.0
    )  # right after the last check
    story = SimulatedRun(replace(schedule, faults=(died,)))
    assert story.world.stopped_ids == [1, 2]


def test_flapping_broker_blocks_a_batch_until_a_full_streak() -> None:
    """The broker's heap is full, so it repeatedly pauses for 8 s and runs for 1.5 s."""
    schedule = kraft(
        brokers=(HEALTHY_BROKER,) * 6,
        unhealthy_time_limit_s=400.0,
        replication_factor=3,
        max_unavailable=2,
        check_count=4,
        check_interval_s=10.0,
    )
    began = SimulatedRun(schedule).world
    check, stop = began.stops[2].checks[-1], began.stops[1]
    frozen = partial(Fault, FaultKind.FREEZES, node_index=0, after_stop=2, duration_s=8.0)
    faults = tuple(frozen(delay_s=check[1] - stop.at + 9.5 * number) for number in range(6))
    story = SimulatedRun(replace(schedule, faults=faults))
    assert story.world.stops[2].at - story.world.stops[1].at > faults[3].delay_s


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
def test_nothing_is_stopped_while_the_heap_of_a_broker_is_full(registry: str) -> None:
    """The broker repeatedly pauses for 6 s and runs for 1.5 s.

    No session expires, and every request eventually gets a response.
    """
    faults = tuple(
        Fault(FaultKind.FREEZES, node_index=3, delay_s=1 + 7.5 * i, duration_s=6.0)
        for i in range(60)
    )
    schedule = Schedule(
        brokers=(HEALTHY_BROKER,) * 4,
        registry=registry,
        replication_factor=3,
        has_usable_listener=True,
    )
    schedule = replace(
        schedule, faults=faults, unhealthy_time_limit_s=600.0, check_count=12, check_interval_s=10.0
    )
    story = SimulatedRun(schedule)
    assert story.result.exit_code == 0
    assert story.world.stops[0].at - story.world.began > faults[-1].delay_s


def test_stop_does_not_rely_on_a_broker_that_froze_just_before() -> None:
    """The broker responds again by the second request, but its replicas have left the ISR."""
    frozen = partial(Fault, FaultKind.FREEZES, duration_s=10.0)
    others = (
        Fault(FaultKind.CRASHES, node_index=2, after_stop=2, delay_s=43.96, duration_s=2.0),
        Fault(FaultKind.METADATA_LAGS, node_index=6, after_stop=2, delay_s=44.36, duration_s=30.0),
    )
    for nature, faults, more in (
        (
            BrokerBehaviour(response_time_s=0.5, process_search_s=2.0),
            (frozen(1, 3, 54.6),),
            {"roles": "all", "replication_factor": 2},
        ),
        (
            BrokerBehaviour(response_time_s=0.5),
            (frozen(0, 2, 42.36), *others),
            {"migrates": True, "replication_factor": 3},
        ),
    ):
        schedule = kraft(
            brokers=(nature,) * 4,
            unhealthy_time_limit_s=150.0,
            max_unavailable=2,
            election_s=1.0,
            **more,
        )
        story = SimulatedRun(replace(schedule, faults=faults))
        for promise in INVARIANTS:
            promise(story)


def test_a_broken_connection_starts_no_broker_in_the_middle_of_a_task() -> None:
    """The task runs on the tool's machine, so no process on the broker's host reveals it."""
    cut = Fault(FaultKind.SSH_CUT, node_index=None, after_stop=1, delay_s=60.0)
    schedule = Schedule(
        brokers=(HEALTHY_BROKER,) * 3,
        registry=KRAFT,
        check_count=1,
        unhealthy_time_limit_s=600.0,
        replication_factor=3,
    )
    story = SimulatedRun(
        replace(schedule, post_stop=TaskBehaviour(duration_s=900.0), faults=(cut,))
    )
    first = story.world.servers[0]
    assert story.result.exit_code == 0
    assert first.jvms[1].started_at - story.world.stops[0].at > 900


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
@pytest.mark.parametrize("together", [1, 2])
@pytest.mark.parametrize("at", [0.2, 2.5, 4.0, 12.0, 26.0])
def test_a_laptop_may_sleep_at_any_moment_of_a_restart(
    registry: str, together: int, at: float
) -> None:
    """The laptop loses the lock, and its network returns 30 s after it wakes up.

    If only the rest of the active controller's batch has been stopped by then, the controller is
    left for another run.
    """
    asleep_s, offline_s = 900.0, 930.0
    away = Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=1, delay_s=at, duration_s=offline_s)
    faults = [away, replace(away, kind=FaultKind.LOCK_SESSION_EXPIRES)]
    faults += [replace(away, kind=FaultKind.SSH_REFUSED, node_index=place) for place in range(3)]
    faults.append(
        replace(away, kind=FaultKind.TOOL_SUSPENDED, delay_s=at + 0.01, duration_s=asleep_s)
    )
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * 3,
        registry=registry,
        max_unavailable=together,
        unhealthy_time_limit_s=300.0,
        post_stop=TaskBehaviour(duration_s=20.0),
        faults=tuple(faults),
    )
    story = SimulatedRun(schedule)
    assert story.result.eventually_up == {one.id for one in story.world.servers}
    assert story.result.exit_code in (0, 4)


@pytest.mark.parametrize("at", [0.5, 1.0, 1.5])
def test_a_roll_finishes_if_the_laptop_sleeps_during_the_checks_before_a_stop(at: float) -> None:
    sleeps = Fault(FaultKind.TOOL_SUSPENDED, delay_s=at, duration_s=900.0)
    calm = Schedule(
        (BrokerBehaviour(),) * 3,
        registry=KRAFT,
        check_count=1,
        plan_size=1,
        unhealthy_time_limit_s=600.0,
    )
    assert SimulatedRun(replace(calm, faults=(sleeps,))).result.exit_code == 0


@pytest.mark.parametrize("late_s", [0.0, 4.0])
def test_broker_death_during_a_second_slow_lock_check_blocks_the_stop(
    late_s: float,
) -> None:
    """The broker that dies is the lock's coordinator, so its failure delays a lock check.

    With ``late_s``, the previous lock check was also slow, for an unrelated reason.
    """
    world = World(Schedule(brokers=(HEALTHY_BROKER,) * 3, registry=KRAFT))
    world.lock.release()
    world.lock = MovingLock(world, {3: late_s, 4 if late_s else 3: 15.0})
    assert world.run().exit_code == 3 and world.stops == []


class MovingLock(RecordingLock):
    """A lock that delays check number N by ``late[N]`` seconds.

    Broker 3 dies during the last delayed check.
    """

    def __init__(self, world: World, late: dict[int, float]) -> None:
        super().__init__(world)
        self._world, self._late, self._asked = world, late, 0

    def ensure_held(self) -> bool:
        self._asked += 1
        if self._asked == max(self._late):
            self._world.servers[2].crash(self._world.servers[2].jvm)
        self._clock.sleep(self._late.get(self._asked, 0.0))
        return super().ensure_held()


def test_brief_ssh_outage_after_reacquiring_the_lock_does_not_abort_the_run() -> None:
    calm = Schedule(brokers=(HEALTHY_BROKER,) * 4, registry=KRAFT, unhealthy_time_limit_s=600.0)
    first, second, *_ = SimulatedRun(calm).world.stops
    at = second.at - first.at - 1.0
    faults = (
        Fault(kind=FaultKind.LOCK_SESSION_EXPIRES, after_stop=1, delay_s=at),
        Fault(kind=FaultKind.SSH_REFUSED, node_index=3, after_stop=1, delay_s=at, duration_s=5.0),
    )
    assert SimulatedRun(replace(calm, faults=faults)).result.exit_code == 0


@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
@pytest.mark.parametrize("lasts", [100.0, 1500.0])
def test_broker_is_started_if_ssh_is_lost_during_its_task(lasts: float, registry: str) -> None:
    """Either the run or the guard may start the broker."""
    away, job = (
        after_stop(FaultKind.SSH_REFUSED, delay_s=10.0, duration_s=lasts),
        TaskBehaviour(duration_s=30.0),
    )
    story = SimulatedRun(Schedule(registry=registry, plan_size=1, post_stop=job, faults=(away,)))
    assert 1 in story.result.eventually_up
    assert story.result.exit_code == 0 or lasts > 1000.0


@pytest.mark.parametrize(
    "job", [TaskBehaviour(duration_s=20.0), TaskBehaviour(duration_s=20.0, on_host=True)]
)
def test_a_broker_whose_task_is_cut_off_by_a_kill_is_started(job: TaskBehaviour) -> None:
    kill = Signal(after_stop=1, delay_s=10.0, kill=True)
    story = SimulatedRun(Schedule(plan_size=1, post_stop=job, signals=(kill,)))
    assert story.result.eventually_up == {1, 2} and story.world.starts == []


def test_a_broker_that_stops_for_20_minutes_is_started_though_the_run_was_killed() -> None:
    kill = Signal(after_stop=1, delay_s=10.0, kill=True)
    world = World(
        Schedule(
            brokers=(BrokerBehaviour(exits_after_s=1200.0), HEALTHY_BROKER),
            plan_size=1,
            signals=(kill,),
        )
    )
    world.run()
    world.clock.sleep(1200.0)
    assert world.servers[0].registered


def test_externally_stopped_broker_is_reported_unless_the_registry_is_unreachable() -> None:
    four = kraft(brokers=(HEALTHY_BROKER,) * 4)
    for fault, named in (
        (after_stop(FaultKind.CRASHES, node_index=2, delay_s=15.0), [3]),
        (after_stop(FaultKind.REGISTRY_UNREACHABLE, delay_s=15.0, duration_s=900.0), []),
    ):
        world = SimulatedRun(replace(four, faults=(fault,))).world
        told = [line for line in world.console.lines if "has not stopped it" in line]
        assert [world.hosts[one - 1].start_by_hand in told[0] for one in named] == [True] * len(
            told
        )


@pytest.mark.parametrize(
    "gap",
    [
        {"pre_stop": TaskBehaviour(duration_s=300.0)},
        {
            "faults": (
                Fault(
                    kind=FaultKind.SSH_TIMES_OUT,
                    node_index=1,
                    after_stop=1,
                    delay_s=100.0,
                    duration_s=300.0,
                ),
            )
        },
        {
            "faults": (
                Fault(kind=FaultKind.TOOL_SUSPENDED, after_stop=1, delay_s=112.0, duration_s=300.0),
            )
        },
    ],
)
@pytest.mark.parametrize("dies_at", [225.0, 250.0, 275.0, 300.0, 325.0])
def test_crash_loop_that_began_between_checks_blocks_the_next_stop(
    gap: dict[str, Any], dies_at: float
) -> None:
    """The crashing broker is up and in sync for most of each minute."""
    crashing = BrokerBehaviour(crashes_after_s=(60.0,) * 200, restarts_on_crash=True)
    schedule = Schedule(
        brokers=(HEALTHY_BROKER, HEALTHY_BROKER, crashing),
        registry=KRAFT,
        check_count=12,
        check_interval_s=10.0,
        unhealthy_time_limit_s=1200.0,
    )
    dies = Fault(kind=FaultKind.CRASHES, node_index=2, after_stop=1, delay_s=dies_at)
    story = SimulatedRun(replace(schedule, **{**gap, "faults": (*gap.get("faults", ()), dies)}))
    assert story.world.stopped_ids == [1]


def test_broker_that_left_while_metrics_were_read_blocks_the_stop() -> None:
    """With ZooKeeper and unreachable listeners, membership is read again after the metrics."""
    restarted = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, node_index=1, delay_s=27.0)
    natures = (
        HEALTHY_BROKER,
        BrokerBehaviour(exits_after_s=8.0),
        BrokerBehaviour(response_time_s=6.0),
    )
    schedule = Schedule(
        brokers=natures,
        check_count=3,
        check_interval_s=10.0,
        unhealthy_time_limit_s=600.0,
        faults=(restarted,),
    )
    world = SimulatedRun(schedule).world
    assert world.stops[0].at > world.servers[1].jvm.registered_at


def test_broker_restarted_again_externally_is_not_reported_as_down() -> None:
    """The broker recovers, and the cluster is unhealthy at the end for an unrelated reason."""
    by_others = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, after_stop=2, delay_s=9.0)
    refused = Fault(
        kind=FaultKind.CHECK_COMMAND_FAILS, after_stop=2, delay_s=8.0, duration_s=30_000.0
    )
    story = SimulatedRun(
        Schedule(
            brokers=(HEALTHY_BROKER,) * 3, unhealthy_time_limit_s=100.0, faults=(by_others, refused)
        )
    )
    assert story.result.exit_code == 4 and "may be DOWN: none" in story.world.output


def test_guard_starts_a_broker_whose_only_start_hangs() -> None:
    hangs = BrokerBehaviour(
        start_attempts=(CommandBehaviour(takes_effect=False, exits_after_s=None),)
    )
    assert SimulatedRun(
        Schedule(brokers=(hangs, HEALTHY_BROKER), plan_size=1)
    ).result.eventually_up == {1, 2}


@pytest.mark.parametrize("lasts", [55.0, 60.0, 65.0])
def test_broker_that_exited_during_a_zookeeper_outage_is_started_again(lasts: float) -> None:
    away = after_stop(FaultKind.ZOOKEEPER_DOWN, delay_s=1.0, duration_s=lasts)
    schedule = Schedule(brokers=(BrokerBehaviour(needs_zookeeper=True),) * 3, faults=(away,))
    assert SimulatedRun(schedule).result.eventually_up == {1, 2, 3}


def test_background_threads_print_nothing_after_the_final_message() -> None:
    """As in `main`, the final message follows the release of the lock, which takes time."""
    world = World(kraft(plan_size=1))

    def speak() -> None:
        while True:
            world.clock.sleep(0.01)
            world.report.warn("still at work", code="still-at-work")

    world.clock.start_thread(speak)
    assert world.run().exit_code == 0
    assert world.ending.code == "done"


def test_broker_whose_stop_takes_effect_after_its_neighbour_left_is_started() -> None:
    """The guard starts the broker: the run aborted, as the stop seemed to hit another node."""
    late = CommandBehaviour(effect_after_s=80.0, exits_after_s=20.0, stops_nodes="all")
    both = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes="all"))
    natures = (
        BrokerBehaviour(unregisters_after_s=20.0, stop=late, process_search_s=2.0),
        BrokerBehaviour(response_time_s=1.5, coordinator_load_s=60.0),
        both,
        both,
    )
    story = SimulatedRun(
        kraft(
            brokers=natures, max_unavailable=2, nodes_on_first_host=2, unhealthy_time_limit_s=600.0
        )
    )
    for promise in INVARIANTS:
        promise(story)
    assert 1 in story.result.eventually_up


def test_kill_after_the_clean_shutdown_marker_is_not_an_unclean_shutdown() -> None:
    killed = CommandBehaviour(
        exits_after_s=None, kills_after_s=12.0, kill_delay_s=5.0, is_visible_on_host=False
    )
    nature = BrokerBehaviour(
        stops_responding_after_s=5.0,
        exits_after_s=8.0,
        catch_up_s=0.0,
        stop=killed,
        response_time_s=12.0,
    )
    story = SimulatedRun(Schedule(brokers=(nature, nature), check_count=1, uses_exporters=True))
    assert story.world.stops[0].jvm.wrote_clean_shutdown_file  # type: ignore[union-attr]
    assert "had an unclean shutdown" not in story.world.output


def test_each_long_ssh_outage_requires_a_new_streak() -> None:
    """Broker 3 crashes every minute, and is up between the crashes."""
    silent = partial(after_stop, FaultKind.SSH_REFUSED, node_index=1, duration_s=300.0)
    schedule = kraft(
        brokers=(
            HEALTHY_BROKER,
            HEALTHY_BROKER,
            BrokerBehaviour(crashes_after_s=(60.0,) * 10, restarts_on_crash=True),
        ),
        check_count=12,
        check_interval_s=10.0,
        unhealthy_time_limit_s=1200.0,
        replication_factor=3,
        faults=(
            silent(delay_s=100.0),
            silent(delay_s=500.0),
            after_stop(FaultKind.CRASHES, node_index=2, delay_s=640.0),
        ),
    )
    world = SimulatedRun(schedule).world
    (stop,) = (sent for sent in world.stops if sent.server.id == 2)
    born = max(life.started_at for life in world.servers[2].jvms if life.started_at <= stop.at)
    assert sum(began >= born for began, _ in stop.checks) >= 12


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
def test_a_stop_that_hit_a_neighbour_is_not_undone_by_a_restart(registry: str) -> None:
    nature = BrokerBehaviour(
        start_is_restart=True, stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=OTHER_NODE)
    )
    story = SimulatedRun(
        Schedule(brokers=(nature, nature, HEALTHY_BROKER), registry=registry, nodes_on_first_host=2)
    )
    assert [len(server.jvms) for server in story.world.servers[:3]] == [1, 2, 1]
    assert story.result.exit_code == 4


def test_guard_starts_an_abandoned_broker_while_its_batch_continues() -> None:
    """Broker 1's stop takes effect after the time limit, during broker 2's two-hour task."""
    late = BrokerBehaviour(stop=CommandBehaviour(effect_after_s=900.0, exits_after_s=901.0))
    task = TaskBehaviour(duration_s=7200.0, on_host=True)
    schedule = replace(
        FOUR_BROKERS_IN_PAIRS,
        brokers=(late, *FOUR_BROKERS_IN_PAIRS.brokers[1:]),
        unhealthy_time_limit_s=600.0,
        post_stop=task,
    )
    story = SimulatedRun(schedule)
    first, second = story.world.servers[0].jvms
    assert first.exited_at is not None and second.started_at - first.exited_at < 60.0


def test_no_broker_is_stopped_if_heartbeats_cannot_be_sent() -> None:
    """The heartbeat thread cannot be started, but threads are available again for the stop."""
    held = Fault(FaultKind.REPORT_WRITE_BLOCKS, delay_s=1.0, duration_s=1.0)
    none = Fault(FaultKind.THREADS_EXHAUSTED, delay_s=5.0, duration_s=0.6)
    schedule = replace(
        FOUR_BROKERS_IN_PAIRS,
        max_unavailable=1,
        post_stop=TaskBehaviour(duration_s=900.0),
        faults=(held, none),
    )
    story = SimulatedRun(schedule)
    assert not story.world.stops and "[no-more-threads]" in story.world.output
