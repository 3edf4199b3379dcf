"""Minimal counterexamples from past bugs, and schedules that random generation rarely produces."""

from dataclasses import dataclass, field, replace
from functools import partial

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.hosts.probing import WITH_SBIN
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
from tests.support.effort import effort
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
CRASH_LOOP = BrokerBehaviour(crashes_after_s=(20.0,) * 20, restarts_on_crash=True)
# The first start exits with code 0 but does nothing.
FIRST_START_HAS_NO_EFFECT = BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False),))
kraft_schedule = partial(Schedule, registry=KRAFT)
fault_after_first_stop = partial(Fault, after_stop=1)

STOPPED_EXTERNALLY = kraft_schedule(
    brokers=(BrokerBehaviour(unregisters_after_s=20.0), HEALTHY_BROKER),
    election_s=1.0,
    faults=(
        Fault(FaultKind.VOTER_CRASHES, duration_s=2.0),
        Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=None, duration_s=2.0),
    ),
    controllers_first=False,
)
LONG_TASKS = replace(FOUR_BROKERS_IN_PAIRS, post_stop=TaskBehaviour(duration_s=100.0))
FAILED_START_AFTER_LONG_TASK = replace(
    LONG_TASKS,
    brokers=(
        BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False, exit_code=1),)),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    ),
)
SSH_OUTAGE_AFTER_LONG_TASK = replace(
    LONG_TASKS,
    faults=(fault_after_first_stop(FaultKind.SSH_REFUSED, delay_s=100.0, duration_s=10.0),),
)
EXTERNAL_RESTART = Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=0, delay_s=0.5)
LOCK_LOSS_AND_EXTERNAL_RESTART = (
    fault_after_first_stop(FaultKind.LOCK_SESSION_EXPIRES, delay_s=8.0),
    fault_after_first_stop(FaultKind.RESTARTED_EXTERNALLY, node_index=2, delay_s=9.0),
)
BROKER_3_STUCK_OUT_OF_SYNC = replace(
    FOUR_BROKERS_IN_PAIRS,
    registry=KRAFT,
    replication_factor=3,
    unhealthy_time_limit_s=150.0,
    faults=(Fault(FaultKind.OUT_OF_SYNC, node_index=2, duration_s=100_000.0),),
)


def stopped_again(combined: bool, node_index: int) -> Schedule:
    """Return a schedule in which another user stops a restarted broker just as a signal arrives."""
    return kraft_schedule(
        brokers=(BrokerBehaviour(coordinator_load_s=4.0),) * 3,
        check_interval_s=2.0,
        election_s=1.0,
        faults=(
            Fault(
                FaultKind.RESTARTED_EXTERNALLY,
                node_index=node_index,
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


def assert_invariants(run: SimulatedRun) -> None:
    for invariant in INVARIANTS:
        invariant(run)


@dataclass(frozen=True)
class OutcomeCase:
    """A schedule and its expected outcome."""

    schedule: Schedule
    exit_code: int
    stopped_ids: list[int]  # in the order of the stops
    down_ids: list[int] = field(default_factory=list)  # the brokers that stay down after the run


OUTCOME_CASES = {
    "restarted broker that has just crashed is reported as down": OutcomeCase(
        Schedule(
            faults=(fault_after_first_stop(FaultKind.CRASHES, delay_s=12.0),),
            signals=(Signal(after_stop=1, delay_s=14.0),),
        ),
        exit_code=5,
        stopped_ids=[1],
        down_ids=[1],
    ),
    "crashed broker is reported as down although its proxy serves stale metrics": OutcomeCase(
        Schedule(
            check_count=3,
            faults=(
                fault_after_first_stop(FaultKind.PROXY_STALE, delay_s=12.0, duration_s=90.0),
                fault_after_first_stop(FaultKind.CRASHES, delay_s=13.0),
                fault_after_first_stop(
                    FaultKind.REGISTRY_UNREACHABLE, delay_s=13.0, duration_s=90.0
                ),
            ),
            signals=(Signal(after_stop=1, delay_s=19.0),),
        ),
        exit_code=5,
        stopped_ids=[1],
        down_ids=[1],
    ),
    "crashed broker is reported as down although its proxy's cache cannot be cleared": OutcomeCase(
        Schedule(
            brokers=(BrokerBehaviour(metrics_cache_s=20.0), HEALTHY_BROKER),
            check_count=3,
            faults=(
                fault_after_first_stop(FaultKind.CRASHES, delay_s=28.0),
                fault_after_first_stop(
                    FaultKind.REGISTRY_UNREACHABLE, delay_s=29.0, duration_s=90.0
                ),
            ),
            signals=(Signal(after_stop=1, delay_s=30.0),),
        ),
        exit_code=5,
        stopped_ids=[1],
        down_ids=[1],
    ),
    "first restarted broker is reported as down while another user stops it": OutcomeCase(
        stopped_again(combined=False, node_index=0), exit_code=5, stopped_ids=[1, 2]
    ),
    "second restarted broker is reported as down while another user stops it": OutcomeCase(
        stopped_again(combined=False, node_index=1), exit_code=5, stopped_ids=[1, 2]
    ),
    "first restarted voter is reported as down while another user stops it": OutcomeCase(
        stopped_again(combined=True, node_index=1), exit_code=5, stopped_ids=[2, 3]
    ),
    "second restarted voter is reported as down while another user stops it": OutcomeCase(
        stopped_again(combined=True, node_index=2), exit_code=5, stopped_ids=[2, 3]
    ),
    "broker whose controlled shutdown waits for a lagging broker is reported as down": OutcomeCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            unhealthy_time_limit_s=150.0,
            faults=(
                fault_after_first_stop(
                    FaultKind.METADATA_LAGS, node_index=2, delay_s=0.1, duration_s=900.0
                ),
            ),
        ),
        exit_code=5,
        stopped_ids=[1],
    ),
    "broker that went down while the rest of its batch restarted is reported as down": OutcomeCase(
        # Broker 1 is still running at the time limit of 60 s. Its stop takes effect after 80 s.
        Schedule(
            brokers=(
                BrokerBehaviour(stop=CommandBehaviour(effect_after_s=80.0, exits_after_s=3.0)),
                BrokerBehaviour(exits_after_s=50.0, registers_after_s=40.0),
                HEALTHY_BROKER,
            ),
            max_unavailable=2,
        ),
        exit_code=5,
        stopped_ids=[2, 1],
        down_ids=[1],
    ),
    "broker that crashed while the last quorum request hung is reported as down": OutcomeCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            check_count=3,
            faults=(
                fault_after_first_stop(FaultKind.QUORUM_LOST, delay_s=8.0, duration_s=900.0),
                fault_after_first_stop(FaultKind.CRASHES, delay_s=14.0),
            ),
            signals=(Signal(after_stop=1, delay_s=13.0),),
        ),
        exit_code=5,
        stopped_ids=[1],
        down_ids=[1],
    ),
    "broker that is killed by the start meant to undo its stop is reported as down": OutcomeCase(
        kraft_schedule(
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
        exit_code=5,
        stopped_ids=[1],
    ),
    "broker in a systemd crash loop is reported as down with JMXProxy": OutcomeCase(
        Schedule(
            brokers=(CRASH_LOOP, HEALTHY_BROKER),
            check_count=3,
            check_interval_s=10.0,
            unhealthy_time_limit_s=150.0,
        ),
        exit_code=5,
        stopped_ids=[1],
    ),
    "broker in a systemd crash loop is reported as down with exporters": OutcomeCase(
        Schedule(
            brokers=(CRASH_LOOP, HEALTHY_BROKER),
            check_count=3,
            check_interval_s=10.0,
            unhealthy_time_limit_s=150.0,
            uses_exporters=True,
        ),
        exit_code=5,
        stopped_ids=[1],
    ),
    "broker in a systemd crash loop is reported as down with KRaft": OutcomeCase(
        kraft_schedule(
            brokers=(CRASH_LOOP, HEALTHY_BROKER, HEALTHY_BROKER),
            check_count=12,
            check_interval_s=10.0,
            unhealthy_time_limit_s=150.0,
        ),
        exit_code=5,
        stopped_ids=[1],
    ),
    "externally restarted broker is not reported as down in a healthy cluster": OutcomeCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(fault_after_first_stop(FaultKind.RESTARTED_EXTERNALLY, delay_s=8.0),),
            signals=(Signal(after_stop=2, delay_s=1.0),),
        ),
        exit_code=143,
        stopped_ids=[1, 2],
    ),
    "broker that is briefly fenced at the end is not reported as down": OutcomeCase(
        kraft_schedule(
            faults=(fault_after_first_stop(FaultKind.FENCED, delay_s=12.0, duration_s=5.0),),
            signals=(Signal(after_stop=1, delay_s=13.0),),
        ),
        exit_code=143,
        stopped_ids=[1],
    ),
    "second signal does not wait long for a node that was stopped by accident": OutcomeCase(
        kraft_schedule(
            brokers=(
                BrokerBehaviour(stop=CommandBehaviour(stops_nodes=ALL_NODES), response_time_s=1.5),
                HEALTHY_BROKER,
            ),
            signals=(Signal(after_stop=1, delay_s=0.75), Signal(after_stop=1, delay_s=4.0)),
            nodes_on_first_host=2,
        ),
        exit_code=5,
        stopped_ids=[1],
    ),
    "without threads, a second signal waits for a sequential check of the nodes": OutcomeCase(
        Schedule(
            brokers=(BrokerBehaviour(response_time_s=12.0),) * 2,
            faults=(fault_after_first_stop(FaultKind.THREADS_EXHAUSTED, duration_s=30_000.0),),
            signals=(Signal(after_stop=1, delay_s=1.0), Signal(after_stop=1, delay_s=50.0)),
            max_unavailable=2,
        ),
        exit_code=143,
        stopped_ids=[2],
    ),
    "broker is restarted although its old process is hidden and exits slowly": OutcomeCase(
        Schedule(
            brokers=(BrokerBehaviour(is_process_visible=False, exits_after_s=50.0), HEALTHY_BROKER),
            unhealthy_time_limit_s=600.0,
        ),
        exit_code=0,
        stopped_ids=[1, 2],
    ),
    "lost lock and an external restart during a pre-stop task abort the run": OutcomeCase(
        Schedule(
            check_count=1,
            faults=(
                Fault(FaultKind.LOCK_SESSION_EXPIRES, delay_s=1.0),
                Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=2.0),
            ),
            pre_stop=TaskBehaviour(duration_s=7.0),
        ),
        exit_code=4,
        stopped_ids=[],
    ),
    "lost lock and an external restart of another broker abort a ZooKeeper run": OutcomeCase(
        Schedule(brokers=(HEALTHY_BROKER,) * 3, faults=LOCK_LOSS_AND_EXTERNAL_RESTART),
        exit_code=4,
        stopped_ids=[1],
    ),
    "lost lock and an external restart of another broker abort a KRaft run": OutcomeCase(
        kraft_schedule(brokers=(HEALTHY_BROKER,) * 3, faults=LOCK_LOSS_AND_EXTERNAL_RESTART),
        exit_code=4,
        stopped_ids=[1],
    ),
    "failed stop is recognized as having no effect although all sessions expired": OutcomeCase(
        Schedule(
            brokers=(
                BrokerBehaviour(
                    stop=CommandBehaviour(takes_effect=False, exits_after_s=1.0, exit_code=5)
                ),
                HEALTHY_BROKER,
            ),
            faults=(fault_after_first_stop(FaultKind.ALL_SESSIONS_EXPIRE, delay_s=0.5),),
        ),
        exit_code=4,
        stopped_ids=[1],
    ),
    "new streak begins when partitions rejoin the ISR on their own": OutcomeCase(
        kraft_schedule(
            brokers=(
                BrokerBehaviour(responds_after_s=8.0, registers_after_s=20.0, catch_up_s=40.0),
                HEALTHY_BROKER,
            ),
            check_count=3,
            unhealthy_time_limit_s=600.0,
            faults=(Fault(FaultKind.VOTER_CRASHES, delay_s=2.0, duration_s=10.0),),
            combined=True,
        ),
        exit_code=0,
        stopped_ids=[3, 2],  # node 2 goes last, because it became the leader after the crash
    ),
    "broker that another user is stopping is skipped": OutcomeCase(
        STOPPED_EXTERNALLY, exit_code=0, stopped_ids=[2]
    ),
    "broker is stopped again if its host cannot detect an external stop": OutcomeCase(
        replace(
            STOPPED_EXTERNALLY,
            brokers=(
                BrokerBehaviour(unregisters_after_s=20.0, is_shutdown_detectable=False),
                HEALTHY_BROKER,
            ),
        ),
        exit_code=0,
        stopped_ids=[1, 2],
    ),
    "guard starts a broker that was killed by its own start command": OutcomeCase(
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
        exit_code=5,
        stopped_ids=[1, 2],
    ),
    "run is refused in bounded time if a proxy serves stale metrics for hours": OutcomeCase(
        Schedule(
            faults=(Fault(FaultKind.PROXY_STALE, node_index=1, delay_s=1.0, duration_s=30_000.0),)
        ),
        exit_code=3,
        stopped_ids=[],
    ),
    "cluster is not reported as healthy while ZooKeeper is unreachable": OutcomeCase(
        Schedule(
            faults=(
                Fault(
                    FaultKind.REGISTRY_UNREACHABLE, after_stop=2, delay_s=8.0, duration_s=30_000.0
                ),
            )
        ),
        exit_code=4,
        stopped_ids=[1, 2],  # the brokers' metrics show that they are up
    ),
    "broker is started although the quorum is lost during its shutdown": OutcomeCase(
        kraft_schedule(
            unhealthy_time_limit_s=600.0,
            faults=(fault_after_first_stop(FaultKind.QUORUM_LOST, delay_s=0.1, duration_s=3000.0),),
        ),
        exit_code=5,
        stopped_ids=[1],
        down_ids=[1],
    ),
    "ineffective start is retried although the only migrated broker has crashed": OutcomeCase(
        kraft_schedule(
            migrates=True,
            brokers=(HEALTHY_BROKER, FIRST_START_HAS_NO_EFFECT, HEALTHY_BROKER),
            unhealthy_time_limit_s=300.0,
            faults=(Fault(FaultKind.CRASHES, after_stop=2, delay_s=0.5),),
        ),
        exit_code=5,
        stopped_ids=[1, 2],
        down_ids=[1],
    ),
    "broker that is catching up is waited for, and not treated as stuck": OutcomeCase(
        kraft_schedule(
            brokers=(BrokerBehaviour(catch_up_s=12.0, coordinator_load_s=10.0), HEALTHY_BROKER),
            faults=(
                Fault(FaultKind.HIDDEN_STALE_METADATA, duration_s=10.0),
                Fault(FaultKind.FREEZES, delay_s=1.0, duration_s=10.0),
            ),
            election_s=1.0,
            migrates=True,
            controllers_first=False,
        ),
        exit_code=0,
        stopped_ids=[1, 2],
    ),
    # The quorum leader reports a dead controller as caught up for a few more seconds.
    "controller that has just exited is not treated as still serving": OutcomeCase(
        kraft_schedule(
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
                    is_shutdown_detectable=False,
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
        exit_code=0,
        stopped_ids=[6, 7, 5],
    ),
    "failed start is retried after a long task in a sequential roll": OutcomeCase(
        replace(FAILED_START_AFTER_LONG_TASK, max_unavailable=1),
        exit_code=0,
        stopped_ids=[1, 2, 3, 4],
    ),
    "failed start is retried after long tasks in a batch": OutcomeCase(
        FAILED_START_AFTER_LONG_TASK, exit_code=0, stopped_ids=[2, 1, 4, 3]
    ),
    "start delayed by a long task and an SSH outage is awaited in a sequential roll": OutcomeCase(
        replace(SSH_OUTAGE_AFTER_LONG_TASK, max_unavailable=1),
        exit_code=0,
        stopped_ids=[1, 2, 3, 4],
    ),
    "start delayed by a long task and an SSH outage is awaited in a batch": OutcomeCase(
        SSH_OUTAGE_AFTER_LONG_TASK, exit_code=0, stopped_ids=[2, 1, 4, 3]
    ),
    "recovery marker omits a broker that was skipped in its batch": OutcomeCase(
        replace(FOUR_BROKERS_IN_PAIRS, registry=KRAFT, faults=(EXTERNAL_RESTART,)),
        exit_code=0,
        stopped_ids=[2, 3, 4],
    ),
    "broker is checked again after a long SSH outage on another host of its batch": OutcomeCase(
        replace(
            FOUR_BROKERS_IN_PAIRS,
            registry=KRAFT,
            unhealthy_time_limit_s=600.0,
            faults=(
                Fault(FaultKind.SSH_REFUSED, node_index=1, delay_s=1.0, duration_s=100.0),
                Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=21.0),
            ),
        ),
        exit_code=0,
        stopped_ids=[2, 3, 4],
    ),
    "signal stops the run once the whole batch is back": OutcomeCase(
        replace(FOUR_BROKERS_IN_PAIRS, signals=(Signal(after_stop=1, delay_s=1.0),)),
        exit_code=143,
        stopped_ids=[2, 1],
    ),
    "signal before the controller's stop leaves the controller for another run": OutcomeCase(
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
        exit_code=143,
        stopped_ids=[2],
    ),
    "controller is restarted if the rest of its batch was restarted externally": OutcomeCase(
        replace(FOUR_BROKERS_IN_PAIRS, faults=(replace(EXTERNAL_RESTART, node_index=1),)),
        exit_code=0,
        stopped_ids=[1, 3, 4],
    ),
    "controller is stopped after the other broker of its batch": OutcomeCase(
        SIX_BROKERS_THREE_VOTERS,
        exit_code=0,
        stopped_ids=[2, 5, 3, 6, 4, 1],
    ),
    "controller is not stopped after a broker that its partitions need has crashed": OutcomeCase(
        replace(
            SIX_BROKERS_THREE_VOTERS,
            faults=(Fault(FaultKind.CRASHES, node_index=1, after_stop=5, delay_s=0.1),),
        ),
        exit_code=5,
        stopped_ids=[2, 5, 3, 6, 4],
        down_ids=[2],
    ),
    # Brokers 1 and 3 share no partition, but both are voters.
    "controller is not stopped once the quorum needs it": OutcomeCase(
        replace(
            SIX_BROKERS_THREE_VOTERS,
            brokers=(HEALTHY_BROKER,) * 7,
            replication_factor=2,
            faults=(Fault(FaultKind.CRASHES, node_index=2, after_stop=5, delay_s=0.1),),
        ),
        exit_code=5,
        stopped_ids=[2, 4, 3, 5, 6],
        down_ids=[3],
    ),
    "controller is not stopped after a task has failed in its batch": OutcomeCase(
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
        exit_code=4,
        stopped_ids=[2, 3],
    ),
    "guard starts a broker that exits after the run has given up on it": OutcomeCase(
        kraft_schedule(
            brokers=(
                BrokerBehaviour(
                    unregisters_after_s=150.0, stops_responding_after_s=0.5, exits_after_s=2.0
                ),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            )
        ),
        exit_code=5,
        stopped_ids=[1],
    ),
    "broker that needs a restart to rejoin the ISR goes first in a batched roll": OutcomeCase(
        BROKER_3_STUCK_OUT_OF_SYNC, exit_code=0, stopped_ids=[3, 1, 2, 4]
    ),
    "broker that needs a restart to rejoin the ISR goes first in a sequential roll": OutcomeCase(
        replace(BROKER_3_STUCK_OUT_OF_SYNC, max_unavailable=1),
        exit_code=0,
        stopped_ids=[3, 1, 2, 4],
    ),
    "broker that is catching up after a long freeze is not treated as stuck": OutcomeCase(
        Schedule(
            brokers=(BrokerBehaviour(catch_up_s=25.0), HEALTHY_BROKER, HEALTHY_BROKER),
            check_count=3,
            unhealthy_time_limit_s=600.0,
            faults=(Fault(FaultKind.FREEZES, node_index=0, delay_s=1.0, duration_s=90.0),),
            replication_factor=3,
            has_usable_listener=True,
        ),
        exit_code=0,
        stopped_ids=[1, 2, 3],
    ),
    "run keeps waiting while log recovery makes progress": OutcomeCase(
        kraft_schedule(
            brokers=(BrokerBehaviour(log_recovery_s=300.0), HEALTHY_BROKER, HEALTHY_BROKER),
            unhealthy_time_limit_s=60.0,
        ),
        exit_code=0,
        stopped_ids=[1, 2, 3],
    ),
    "broker that froze while its stop hit another node is not treated as restarted": OutcomeCase(
        kraft_schedule(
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
            faults=(
                fault_after_first_stop(
                    FaultKind.FREEZES, node_index=1, delay_s=8.0, duration_s=40.0
                ),
            ),
        ),
        exit_code=4,
        stopped_ids=[2],
    ),
    "controller that crashes after its restart is not mistaken for another process": OutcomeCase(
        kraft_schedule(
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
        exit_code=0,
        stopped_ids=[6, 7, 5, 1, 2, 3, 4],
    ),
    "no stop is sent after a signal that arrived during a slow report write": OutcomeCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(Fault(FaultKind.REPORT_WRITE_BLOCKS, delay_s=1.0, duration_s=2.0),),
            signals=(Signal(delay_s=7.0),),
        ),
        exit_code=143,
        stopped_ids=[],
    ),
}


@pytest.mark.parametrize("case", OUTCOME_CASES.values(), ids=OUTCOME_CASES)
def test_schedule_has_the_expected_outcome_and_satisfies_all_invariants(case: OutcomeCase) -> None:
    run = SimulatedRun(case.schedule)

    assert run.result.exit_code == case.exit_code
    assert run.world.stopped_ids == case.stopped_ids
    down_ids = [node.id for node in run.world.planned if node.id not in run.result.eventually_up]
    assert down_ids == case.down_ids
    assert_invariants(run)


SIX_BROKERS_IN_PAIRS = kraft_schedule(
    brokers=(HEALTHY_BROKER,) * 6, max_unavailable=2, replication_factor=2
)
UPGRADE = TaskBehaviour(duration_s=5.0, on_host=True)
STOPS_ALL = CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES)
# The tool gives up on broker 1 after 60 s, but it comes back while broker 2 is still starting.
BACK_LATE = Schedule(
    brokers=(
        BrokerBehaviour(registers_after_s=80.0),
        BrokerBehaviour(exits_after_s=50.0, log_recovery_s=50.0),
        HEALTHY_BROKER,
    ),
    max_unavailable=2,
)
STOP_COMMAND_ADVICE = "correct --stop-command in the command for the remaining brokers"


@dataclass(frozen=True)
class OutputCase:
    """A schedule, text that its output must contain, and text that it must not contain."""

    schedule: Schedule
    expected_text: str
    forbidden_text: str = ""


OUTPUT_CASES = {
    "completed upgrade is not repeated although its broker starts slowly": OutputCase(
        kraft_schedule(
            brokers=(
                BrokerBehaviour(log_recovery_s=620.0, log_count=1),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            ),
            post_stop=UPGRADE,
        ),
        expected_text="brokers are up: resume 2,3\n",
        forbidden_text="resume 1",
    ),
    "broker that came back while the rest of its batch started is not reported as down": OutputCase(
        replace(
            SIX_BROKERS_IN_PAIRS,
            brokers=(
                BrokerBehaviour(log_recovery_s=75.0, log_count=1),
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=50.0, log_recovery_s=50.0),
                *(HEALTHY_BROKER,) * 3,
            ),
        ),
        expected_text="may be DOWN: none; not restarted: broker 2, ",
        forbidden_text="ssh n1",
    ),
    "broker that another user started after the time limit is reported as running": OutputCase(
        replace(
            SIX_BROKERS_IN_PAIRS,
            brokers=(
                NEVER_STARTS,
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=55.0, log_recovery_s=40.0),
                *(HEALTHY_BROKER,) * 3,
            ),
            faults=(fault_after_first_stop(FaultKind.STARTED_EXTERNALLY, delay_s=75.0),),
        ),
        expected_text="not back within the time limit, but running now: broker 1 (n1)",
        forbidden_text="ssh n1",
    ),
    "new process that exited after the time limit is not reported as running": OutputCase(
        replace(
            SIX_BROKERS_IN_PAIRS,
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
        expected_text=(
            "for broker 1 (n1) has since exited [broker-down]\n"
            "# 1. For broker 1 (n1): fix any cause that the run has reported. Then, if it is not "
            "running, run its command below\nssh n1 'service kafka1 start'"
        ),
        forbidden_text="has a new process",
    ),
    "exit of one new process does not hide the startup error of another broker": OutputCase(
        replace(
            SIX_BROKERS_IN_PAIRS,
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
        expected_text="for broker 3 (n3) has since exited [broker-cannot-start]\n",
    ),
    "broker that was briefly fenced during a restart is not reported as still absent": OutputCase(
        kraft_schedule(
            brokers=(BrokerBehaviour(log_recovery_s=400.0, log_count=1), *(HEALTHY_BROKER,) * 3),
            faults=(
                fault_after_first_stop(FaultKind.FENCED, node_index=3, delay_s=4.0, duration_s=9.0),
            ),
        ),
        expected_text="broker 4 (n4) has also left the cluster",
        forbidden_text="was not in the cluster at the last check",
    ),
    "summary lists a broker that crashed on its own": OutputCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 4,
            faults=(fault_after_first_stop(FaultKind.CRASHES, node_index=2, delay_s=20.0),),
        ),
        expected_text=(
            "may be DOWN: none; not restarted: broker 3, broker 4; "
            "unavailable, but not stopped by this run: broker 3\n"
        ),
    ),
    "serving broker whose host became unreachable is reported as probably running": OutputCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(fault_after_first_stop(FaultKind.SSH_REFUSED, delay_s=3.5, duration_s=2000.0),),
        ),
        expected_text="it is in the cluster, so it is probably running",
        forbidden_text="no sign that the broker came back",
    ),
    "report lists both a failed task and the later crash of its broker": OutputCase(
        replace(
            SIX_BROKERS_IN_PAIRS,
            brokers=(
                BrokerBehaviour(crashes_after_s=(12.0,)),
                HEALTHY_BROKER,
                BrokerBehaviour(log_recovery_s=35.0),
                *(HEALTHY_BROKER,) * 3,
            ),
            post_stop=replace(UPGRADE, fails=True),
        ),
        expected_text="printed: no; went down again after its restart",
        forbidden_text="still up",
    ),
    "broker whose old process exited after the time limit is reported as back": OutputCase(
        kraft_schedule(
            brokers=(BrokerBehaviour(exits_after_s=80.0), HEALTHY_BROKER, HEALTHY_BROKER)
        ),
        expected_text="Since then, the broker has come back",
    ),
    "serving broker whose start command hangs is reported as running": OutputCase(
        kraft_schedule(
            brokers=(
                BrokerBehaviour(start_attempts=(CommandBehaviour(exits_after_s=None),)),
                HEALTHY_BROKER,
                HEALTHY_BROKER,
            ),
            signals=(Signal(after_stop=1, delay_s=80.0), Signal(after_stop=1, delay_s=90.0)),
        ),
        expected_text="a new process is running for broker 1 (n1)",
        forbidden_text="not started yet",
    ),
    "broker that came back late is not reported as down after a second signal": OutputCase(
        replace(
            SIX_BROKERS_IN_PAIRS,
            brokers=(
                BrokerBehaviour(log_recovery_s=75.0),
                HEALTHY_BROKER,
                BrokerBehaviour(exits_after_s=50.0, log_recovery_s=70.0),
                *(HEALTHY_BROKER,) * 3,
            ),
            signals=(Signal(after_stop=1, delay_s=100.0), Signal(after_stop=1, delay_s=110.0)),
        ),
        expected_text="restarted: broker 1; may be DOWN: broker 3;",
        forbidden_text="ssh n1",
    ),
    "start that failed just before a second signal is reported as failed": OutputCase(
        kraft_schedule(
            brokers=(NEVER_STARTS, HEALTHY_BROKER, HEALTHY_BROKER),
            signals=(Signal(after_stop=1, delay_s=20.0), Signal(after_stop=1, delay_s=25.0)),
        ),
        expected_text=(
            "not seen back, the start command failed: `service kafka1 start` exited with code 1\n"
        ),
        forbidden_text="not started yet",
    ),
    "crash of a node is not blamed on the stop command for its neighbour": OutputCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 4,
            nodes_on_first_host=2,
            faults=(fault_after_first_stop(FaultKind.CRASHES, node_index=1, delay_s=10.0),),
            signals=(Signal(after_stop=1, delay_s=14.0),),
        ),
        expected_text=(
            "may be DOWN: none; not restarted: broker 2, broker 3, broker 4; "
            "unavailable, but not stopped by this run: broker 2\n"
        ),
        forbidden_text="stopped by this run, and",
    ),
    "advice to correct the stop command is given if a neighbour stays down": OutputCase(
        kraft_schedule(
            brokers=(BrokerBehaviour(stop=STOPS_ALL), NEVER_STARTS, HEALTHY_BROKER),
            nodes_on_first_host=2,
        ),
        expected_text=STOP_COMMAND_ADVICE,
    ),
    "advice to correct the stop command is given if its own broker stays down": OutputCase(
        kraft_schedule(
            brokers=(replace(NEVER_STARTS, stop=STOPS_ALL), HEALTHY_BROKER, HEALTHY_BROKER),
            nodes_on_first_host=2,
        ),
        expected_text=STOP_COMMAND_ADVICE,
    ),
    "stop command advice appears only in the final message if both nodes are back": OutputCase(
        Schedule(
            brokers=(BrokerBehaviour(stop=STOPS_ALL), HEALTHY_BROKER, HEALTHY_BROKER),
            nodes_on_first_host=2,
        ),
        expected_text="Correct --stop-command (in the command below too)",
        forbidden_text=STOP_COMMAND_ADVICE,
    ),
    "resume command omits a broker that came back late": OutputCase(
        BACK_LATE, expected_text="\nresume 3\n"
    ),
    "resume command omits a broker that came back late and completed its tasks": OutputCase(
        replace(BACK_LATE, post_stop=TaskBehaviour()),
        expected_text="\nresume 3\n",
    ),
    "resume command includes a broker that came back late and has a task left": OutputCase(
        replace(BACK_LATE, post_start=TaskBehaviour()),
        expected_text="\nresume 1,2,3\n",
    ),
    "report shows a broker that came back late as back": OutputCase(
        BACK_LATE, expected_text="; it is back now, down for"
    ),
    "broker that another user started during its task is reported as restarted": OutputCase(
        Schedule(
            post_stop=TaskBehaviour(duration_s=100.0),
            faults=(fault_after_first_stop(FaultKind.STARTED_EXTERNALLY, delay_s=10.0),),
            signals=(Signal(after_stop=1, delay_s=40.0), Signal(after_stop=1, delay_s=50.0)),
        ),
        expected_text="report: restarted, down for 50 s",
    ),
    "no resume command is given if the last broker only needs a start": OutputCase(
        Schedule(brokers=(HEALTHY_BROKER, NEVER_STARTS)),
        expected_text="service kafka2 start'` [start-failed]",
        forbidden_text="remaining brokers",
    ),
    "broker that is still starting gets a status command": OutputCase(
        Schedule(brokers=(BrokerBehaviour(registers_after_s=900.0), HEALTHY_BROKER)),
        expected_text=f"only if its process exits\nssh n1 '{WITH_SBIN} service kafka1 status'",
    ),
    "broker whose stop took effect after the time limit is not reported as restarted": OutputCase(
        Schedule(
            brokers=(
                BrokerBehaviour(stop=CommandBehaviour(effect_after_s=80.0, exits_after_s=3.0)),
                BrokerBehaviour(exits_after_s=50.0, registers_after_s=40.0),
                HEALTHY_BROKER,
            ),
            max_unavailable=2,
        ),
        expected_text="broker 1 (n1): report: stopped, not seen back",
        forbidden_text="went down again",
    ),
    "externally restarted broker is reported as back while the health checks pass": OutputCase(
        Schedule(
            check_count=12,
            faults=(fault_after_first_stop(FaultKind.RESTARTED_EXTERNALLY, delay_s=10.0),),
            signals=(Signal(after_stop=1, delay_s=40.0),),
        ),
        expected_text="restarted: broker 1; may be DOWN: none",
    ),
    "unobservable broker on the same host as a down broker may also be down": OutputCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER, NEVER_STARTS, HEALTHY_BROKER),
            nodes_on_first_host=2,
            faults=(
                Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=2, delay_s=10.0, duration_s=900.0),
            ),
        ),
        expected_text="restarted: none; may be DOWN: broker 1, broker 2;",
    ),
    "only the last restarted broker may be down if the whole cluster is unreachable": OutputCase(
        kraft_schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(
                Fault(FaultKind.REGISTRY_UNREACHABLE, after_stop=3, delay_s=9.0, duration_s=900.0),
            ),
        ),
        expected_text="restarted: broker 1, broker 2; may be DOWN: broker 3;",
    ),
    "log of a broker that went down again is not read after a signal": OutputCase(
        Schedule(
            brokers=(BrokerBehaviour(crashes_after_s=(8.0,), logged_error="wrong"), HEALTHY_BROKER),
            signals=(Signal(after_stop=1, delay_s=40.0),),
        ),
        expected_text="went down again after its restart",
        forbidden_text="Its log says",
    ),
}


@pytest.mark.parametrize("case", OUTPUT_CASES.values(), ids=OUTPUT_CASES)
def test_output_describes_the_final_state(case: OutputCase) -> None:
    run = SimulatedRun(case.schedule)

    assert case.expected_text in run.world.output
    if case.forbidden_text:
        assert case.forbidden_text not in run.world.output
    assert_invariants(run)


def test_stop_command_that_hit_another_cluster_gets_advice_to_correct_it() -> None:
    behaviours = (
        BrokerBehaviour(stop=replace(STOPS_ALL, stops_nodes=OWN_AND_FOREIGN_NODE)),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    )

    run = SimulatedRun(kraft_schedule(brokers=behaviours))

    assert STOP_COMMAND_ADVICE in run.world.output


@pytest.mark.parametrize(
    "schedule",
    [
        # The partition metadata cannot be read.
        kraft_schedule(
            brokers=(BrokerBehaviour(catch_up_s=30.0),) * 2,
            faults=(
                fault_after_first_stop(FaultKind.METADATA_UNREADABLE, delay_s=3.0, duration_s=40.0),
            ),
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
        kraft_schedule(
            combined=True,
            brokers=(HEALTHY_BROKER,) * 3,
            faults=(Fault(FaultKind.VOTER_LAGS, node_index=1, delay_s=2.0, duration_s=20.0),),
        ),
        # During a migration, the KRaft controllers do not respond to brokers in ZooKeeper mode.
        kraft_schedule(
            migrates=True, election_s=1.0, faults=(Fault(FaultKind.QUORUM_LOST, duration_s=30.0),)
        ),
    ],
    ids=lambda schedule: schedule.faults[0].kind.name,
)
def test_nothing_is_stopped_while_the_fault_lasts(schedule: Schedule) -> None:
    """A temporary fault makes the next stop unsafe. The run waits it out, and then finishes.

    SLOW_HOSTS restarts three controllers whose hosts take 8 s to find a process. The health checks
    end after 5 s, so a fault at 6 s begins between the last check and the stop.
    """
    run = SimulatedRun(schedule)

    (fault,) = schedule.faults
    stop_times = [stop.at for stop in run.world.stops]
    scheduled_at = stop_times[fault.after_stop - 1] if fault.after_stop else run.world.began
    fault_began_at = scheduled_at + fault.delay_s
    fault_ended_at = fault_began_at + fault.duration_s

    assert not any(fault_began_at <= stopped_at <= fault_ended_at for stopped_at in stop_times)
    assert run.result.exit_code == 0


def test_lost_start_is_retried_during_a_quorum_outage() -> None:
    """Broker 1's first start has no effect, and the quorum is down for the rest of the run.

    The run must retry although it cannot query the cluster. Only broker 1 was stopped, so any
    further start is such a retry.
    """
    outage = Fault(FaultKind.QUORUM_LOST, after_stop=1, delay_s=3.0, duration_s=3000.0)
    behaviours = (FIRST_START_HAS_NO_EFFECT, BrokerBehaviour(), BrokerBehaviour())

    run = SimulatedRun(
        Schedule(registry=KRAFT, brokers=behaviours, unhealthy_time_limit_s=300.0, faults=(outage,))
    )

    assert len(run.world.starts) > 1


@pytest.mark.parametrize("registry", effort([ZOOKEEPER], full=[ZOOKEEPER, KRAFT]))
@pytest.mark.parametrize("restarts_on_crash", [False, True])
@pytest.mark.parametrize("logged_error", ["", "a wrong value"])
def test_crash_loop_is_given_up_early_only_for_a_permanent_error(
    registry: str, restarts_on_crash: bool, logged_error: str
) -> None:
    """Every new process of broker 1 crashes after 2 s, with or without logging an error.

    The same error in each log shows that retrying cannot help, so the run gives up early. Without
    one, the run waits for the full time limit.
    """
    endless_crashes = (2.0,) * 400
    behaviour = BrokerBehaviour(
        crashes_after_s=endless_crashes,
        restarts_on_crash=restarts_on_crash,
        logged_error=logged_error,
    )

    run = SimulatedRun(
        Schedule(
            brokers=(behaviour, BrokerBehaviour()), unhealthy_time_limit_s=600.0, registry=registry
        )
    )

    elapsed_s = run.result.at - run.world.stops[0].at

    assert run.result.exit_code == ExitStatus.BROKER_DOWN
    assert len(run.world.stops) == 1
    if logged_error:
        assert elapsed_s < 60
    else:
        assert elapsed_s >= 600
    if restarts_on_crash:  # the supervisor relaunches the broker, so the tool does not retry
        assert len(run.world.starts) == 1


@pytest.mark.parametrize("registry", effort([KRAFT], full=[ZOOKEEPER, KRAFT]))
def test_slow_marker_write_does_not_allow_a_stop_on_a_stale_check(registry: str) -> None:
    """Writing the recovery marker takes 20 s, between the last health check and the stop.

    Here a stop needs a health check that is at most 15 s old, so the run must check again.
    """
    run = SimulatedRun(Schedule(registry=registry, marker_write_s=20.0))

    assert run.result.exit_code == 0
    assert len(run.world.stops) == 2
    for stop in run.world.stops:
        _, last_check_ended_at = stop.checks[-1]
        assert stop.at - last_check_ended_at <= 15.0


def test_external_stop_since_the_last_check_blocks_the_next_stop() -> None:
    """Another user stops broker 3 after the last health check, during the slow marker write.

    ZooKeeper shows that stop at once, so the tool can detect it without reading the metrics again.
    """
    external_restart = Fault(FaultKind.RESTARTED_EXTERNALLY, node_index=2, delay_s=6.0)
    behaviours = (BrokerBehaviour(), BrokerBehaviour(), BrokerBehaviour(exits_after_s=30.0))

    run = SimulatedRun(
        Schedule(
            brokers=behaviours,
            marker_write_s=7.0,
            unhealthy_time_limit_s=600.0,
            faults=(external_restart,),
        )
    )

    came_back_at = run.world.servers[2].jvms[1].registered_at

    assert came_back_at is not None
    assert run.world.stops[0].at > came_back_at
    assert run.result.exit_code == 0


@pytest.mark.parametrize("uses_exporters", [False, True])
def test_a_broker_that_died_since_the_last_check_holds_up_the_next_stop(
    uses_exporters: bool,
) -> None:
    """Broker 3 crashes after the last health check, while the run writes the recovery marker.

    ZooKeeper still lists broker 3 for 18 s, and the tool cannot ping the brokers here. The run must
    detect the crash anyway, and delay its first stop until broker 3 is back.
    """
    crash = Fault(FaultKind.CRASHES, node_index=2, delay_s=6.0)
    behaviours = (HEALTHY_BROKER, HEALTHY_BROKER, BrokerBehaviour(restarts_on_crash=True))
    schedule = Schedule(
        brokers=behaviours,
        marker_write_s=7.0,
        unhealthy_time_limit_s=600.0,
        faults=(crash,),
        uses_exporters=uses_exporters,
    )

    run = SimulatedRun(schedule)

    came_back_at = run.world.servers[2].jvms[1].registered_at

    assert came_back_at is not None
    assert run.world.stops[0].at > came_back_at
    assert run.result.exit_code == 0


def test_a_broker_that_died_in_the_first_check_holds_up_the_first_stop() -> None:
    """Broker 2 crashes 1 s into the only health check, but its stale metrics still look healthy.

    The check right before the stop must notice that broker 2's listener does not respond.
    """
    stale_proxy = Fault(FaultKind.PROXY_STALE, node_index=1, duration_s=30.0)
    crash = Fault(FaultKind.CRASHES, node_index=1, delay_s=1.0, duration_s=30.0)
    cached_metrics = BrokerBehaviour(metrics_cache_s=20.0)
    schedule = Schedule(
        brokers=(
            cached_metrics,
            cached_metrics,
            HEALTHY_BROKER,
            # This slow broker makes the health check outlast the crash.
            BrokerBehaviour(response_time_s=3.0),
        ),
        check_count=1,
        unhealthy_time_limit_s=600.0,
    )

    run = SimulatedRun(replace(schedule, has_usable_listener=True, faults=(stale_proxy, crash)))

    assert not run.world.stops
    assert "not responding on their listeners: broker 2 [not-stopped-yet]" in run.world.output
    # Broker 2 never comes back, so the run waits for the full time limit and is then refused.
    assert run.result.exit_code == ExitStatus.REFUSED
    assert run.world.ending.code == "cluster-not-healthy"
    assert run.result.at - run.world.began >= schedule.unhealthy_time_limit_s


def test_a_broker_that_died_while_slow_metrics_were_read_holds_up_the_stop() -> None:
    """Broker 2's metrics take 12 s to read, and broker 1 crashes shortly before broker 3's stop.

    ZooKeeper still lists broker 1 for 18 s, and the tool cannot ping the brokers here. The run must
    detect the crash anyway, and must not stop broker 3.
    """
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
    # Broker 1 crashes right after the last health check before the third stop.
    crash = Fault(FaultKind.CRASHES, node_index=0, after_stop=2, delay_s=73.0)

    run = SimulatedRun(replace(schedule, faults=(crash,)))

    assert run.world.stopped_ids == [1, 2]


def test_flapping_broker_blocks_a_batch_until_a_full_streak() -> None:
    """Broker 1 pauses six times, as if its heap were full, just when the second batch is due.

    Each pause lasts 8 s, and a new one begins every 9.5 s. Repeated pauses make the cluster
    unhealthy, so the run needs a new streak of four healthy checks before the next stop.

    The checks are 10 s apart, so that streak takes at least 30 s. The fourth pause (``faults[3]``)
    begins 28.5 s after the first. The second batch must therefore begin later than the fourth pause
    does.
    """
    schedule = kraft_schedule(
        brokers=(HEALTHY_BROKER,) * 6,
        unhealthy_time_limit_s=400.0,
        replication_factor=3,
        max_unavailable=2,
        check_count=4,
        check_interval_s=10.0,
    )
    # The pauses begin right after the last health check before the second batch.
    baseline_stops = SimulatedRun(schedule).world.stops
    _, last_check_ended_at = baseline_stops[2].checks[-1]
    first_pause_s = last_check_ended_at - baseline_stops[1].at
    gc_pause = partial(Fault, FaultKind.FREEZES, node_index=0, after_stop=2, duration_s=8.0)
    faults = tuple(gc_pause(delay_s=first_pause_s + 9.5 * index) for index in range(6))

    run = SimulatedRun(replace(schedule, faults=faults))

    between_batches_s = run.world.stops[2].at - run.world.stops[1].at

    assert between_batches_s > faults[3].delay_s


@pytest.mark.parametrize("registry", effort([KRAFT], full=[ZOOKEEPER, KRAFT]))
def test_nothing_is_stopped_while_the_heap_of_a_broker_is_full(registry: str) -> None:
    """Broker 4 repeatedly pauses for 6 s and runs for 1.5 s, as if its heap were full.

    The pauses are too short to expire its session, so the cluster does not notice them. The tool
    pings the brokers and treats repeated pauses as unhealthy. It must stop no broker before the
    last pause.
    """
    faults = tuple(
        Fault(FaultKind.FREEZES, node_index=3, delay_s=1 + 7.5 * index, duration_s=6.0)
        for index in range(60)
    )
    schedule = Schedule(
        brokers=(HEALTHY_BROKER,) * 4,
        registry=registry,
        replication_factor=3,
        has_usable_listener=True,
        faults=faults,
        unhealthy_time_limit_s=600.0,
        check_count=12,
        check_interval_s=10.0,
    )

    run = SimulatedRun(schedule)

    assert run.result.exit_code == 0
    assert run.world.stops[0].at - run.world.began > faults[-1].delay_s


@pytest.mark.parametrize(
    "schedule",
    [
        kraft_schedule(
            brokers=(BrokerBehaviour(response_time_s=0.5, process_search_s=2.0),) * 4,
            roles="all",
            replication_factor=2,
            faults=(
                Fault(FaultKind.FREEZES, node_index=1, after_stop=3, delay_s=54.6, duration_s=10.0),
            ),
        ),
        kraft_schedule(
            brokers=(BrokerBehaviour(response_time_s=0.5),) * 4,
            migrates=True,
            replication_factor=3,
            faults=(
                Fault(
                    FaultKind.FREEZES, node_index=0, after_stop=2, delay_s=42.36, duration_s=10.0
                ),
                Fault(FaultKind.CRASHES, node_index=2, after_stop=2, delay_s=43.96, duration_s=2.0),
                Fault(
                    FaultKind.METADATA_LAGS,
                    node_index=6,
                    after_stop=2,
                    delay_s=44.36,
                    duration_s=30.0,
                ),
            ),
        ),
    ],
    ids=["after the controllers were restarted", "during a migration"],
)
def test_stop_does_not_rely_on_a_broker_that_froze_just_before(schedule: Schedule) -> None:
    """A broker freezes for 10 s during the checks right before another broker's stop.

    It then responds again, but its replicas have left the ISR. A stop that relied on those replicas
    would break the `keeps_min_isr` invariant.
    """
    schedule = replace(schedule, unhealthy_time_limit_s=150.0, max_unavailable=2, election_s=1.0)

    run = SimulatedRun(schedule)

    assert_invariants(run)


def test_a_broken_connection_starts_no_broker_in_the_middle_of_a_task() -> None:
    """The SSH connections break while a 900 s post-stop task runs on the tool's machine.

    The guard on the host starts the broker if the tool dies, and it cannot see this task. Here the
    tool is still alive, so the broker must stay down until the task has finished.
    """
    ssh_cut = Fault(FaultKind.SSH_CUT, node_index=None, after_stop=1, delay_s=60.0)
    schedule = Schedule(
        brokers=(HEALTHY_BROKER,) * 3,
        registry=KRAFT,
        check_count=1,
        unhealthy_time_limit_s=600.0,
        replication_factor=3,
    )

    run = SimulatedRun(
        replace(schedule, post_stop=TaskBehaviour(duration_s=900.0), faults=(ssh_cut,))
    )

    assert run.result.exit_code == 0
    new_jvm = run.world.servers[0].jvms[1]
    assert new_jvm.started_at - run.world.stops[0].at > 900


@pytest.mark.parametrize("registry", effort([KRAFT], full=[ZOOKEEPER, KRAFT]))
@pytest.mark.parametrize("max_unavailable", [1, 2])
@pytest.mark.parametrize("delay_s", effort([0.2, 12.0], full=[0.2, 2.5, 4.0, 12.0, 26.0]))
def test_laptop_that_sleeps_during_a_restart_leaves_no_broker_down(
    registry: str, max_unavailable: int, delay_s: float
) -> None:
    """The laptop loses the lock, and its network returns 30 s after it wakes up.

    The run may stop early (exit code 4): if the laptop falls asleep before the active controller is
    stopped with the rest of its batch, the controller is left for another run.
    """
    asleep_s = 900.0
    offline_s = 930.0
    outage = Fault(
        FaultKind.REGISTRY_UNREACHABLE, after_stop=1, delay_s=delay_s, duration_s=offline_s
    )
    faults = [outage, replace(outage, kind=FaultKind.LOCK_SESSION_EXPIRES)]
    faults += [
        replace(outage, kind=FaultKind.SSH_REFUSED, node_index=node_index)
        for node_index in range(3)
    ]
    faults.append(
        replace(outage, kind=FaultKind.TOOL_SUSPENDED, delay_s=delay_s + 0.01, duration_s=asleep_s)
    )
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * 3,
        registry=registry,
        max_unavailable=max_unavailable,
        unhealthy_time_limit_s=300.0,
        post_stop=TaskBehaviour(duration_s=20.0),
        faults=tuple(faults),
    )

    run = SimulatedRun(schedule)

    assert run.result.eventually_up == {server.id for server in run.world.servers}
    assert run.result.exit_code in (0, 4)


@pytest.mark.parametrize("delay_s", [0.5, 1.0, 1.5])
def test_a_roll_finishes_if_the_laptop_sleeps_during_the_checks_before_a_stop(
    delay_s: float,
) -> None:
    """The tool is suspended for 900 s, shortly before its first stop.

    That exceeds the 600 s time limit, but the cluster is healthy, so the run must not give up.
    """
    suspension = Fault(FaultKind.TOOL_SUSPENDED, delay_s=delay_s, duration_s=900.0)
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * 3,
        registry=KRAFT,
        check_count=1,
        plan_size=1,
        unhealthy_time_limit_s=600.0,
    )

    assert SimulatedRun(replace(schedule, faults=(suspension,))).result.exit_code == 0


@pytest.mark.parametrize(
    "delays_by_check",
    [{3: 15.0}, {3: 4.0, 4: 15.0}],
    ids=["one slow lock check", "the previous lock check was also slow"],
)
def test_broker_that_crashes_during_a_slow_lock_check_blocks_the_stop(
    delays_by_check: dict[int, float],
) -> None:
    """Broker 3 crashes during a 15 s lock check, so the first stop is no longer safe.

    ``{3: 15.0}`` makes the run's third lock check take 15 s. The fake lock crashes broker 3 at the
    beginning of the last delayed check, which precedes the first stop.
    """
    world = World(Schedule(brokers=(HEALTHY_BROKER,) * 3, registry=KRAFT))
    world.lock.release()
    world.lock = LockWithCrashingCoordinator(world, delays_by_check)

    assert world.run().exit_code == ExitStatus.REFUSED
    assert world.stops == []


class LockWithCrashingCoordinator(RecordingLock):
    """A lock that delays check number N by ``delays_by_check[N]`` seconds.

    Broker 3 dies during the last delayed check.
    """

    def __init__(self, world: World, delays_by_check: dict[int, float]) -> None:
        super().__init__(world)
        self._world = world
        self._delays_by_check = delays_by_check
        self._check_count = 0

    def ensure_held(self) -> bool:
        self._check_count += 1
        if self._check_count == max(self._delays_by_check):
            self._world.servers[2].crash(self._world.servers[2].jvm)
        self._clock.sleep(self._delays_by_check.get(self._check_count, 0.0))
        return super().ensure_held()


def test_brief_ssh_outage_after_reacquiring_the_lock_does_not_abort_the_run() -> None:
    """Just before the second stop, the lock expires and broker 4's host refuses SSH for 5 s.

    The run must reacquire the lock, wait out the outage and finish.
    """
    schedule = Schedule(brokers=(HEALTHY_BROKER,) * 4, registry=KRAFT, unhealthy_time_limit_s=600.0)
    # A run without faults shows when the second stop is due.
    first_stop, second_stop, *_ = SimulatedRun(schedule).world.stops
    delay_s = second_stop.at - first_stop.at - 1.0  # just before the second stop
    faults = (
        Fault(kind=FaultKind.LOCK_SESSION_EXPIRES, after_stop=1, delay_s=delay_s),
        Fault(
            kind=FaultKind.SSH_REFUSED, node_index=3, after_stop=1, delay_s=delay_s, duration_s=5.0
        ),
    )

    assert SimulatedRun(replace(schedule, faults=faults)).result.exit_code == 0


@pytest.mark.parametrize("registry", effort([KRAFT], full=[KRAFT, ZOOKEEPER]))
@pytest.mark.parametrize("outage_s", [100.0, 1500.0])
def test_broker_is_started_if_ssh_is_lost_during_its_task(outage_s: float, registry: str) -> None:
    """SSH fails while broker 1 is down for its post-stop task.

    Broker 1 must come back. Either the run starts it after the outage, or the guard on its host
    does.
    """
    outage = fault_after_first_stop(FaultKind.SSH_REFUSED, delay_s=10.0, duration_s=outage_s)
    task = TaskBehaviour(duration_s=30.0)

    run = SimulatedRun(Schedule(registry=registry, plan_size=1, post_stop=task, faults=(outage,)))

    assert 1 in run.result.eventually_up
    if outage_s <= 1000.0:  # the run may give up during a longer outage
        assert run.result.exit_code == 0


@pytest.mark.parametrize(
    "task", [TaskBehaviour(duration_s=20.0), TaskBehaviour(duration_s=20.0, on_host=True)]
)
def test_guard_starts_the_broker_if_the_run_is_killed_during_its_task(task: TaskBehaviour) -> None:
    kill = Signal(after_stop=1, delay_s=10.0, kill=True)

    run = SimulatedRun(Schedule(plan_size=1, post_stop=task, signals=(kill,)))

    assert run.result.eventually_up == {1, 2}
    assert run.world.starts == []  # the tool sent no start, so the guard must have


def test_a_broker_that_stops_for_20_minutes_is_started_though_the_run_was_killed() -> None:
    """The run is killed 10 s into broker 1's shutdown, which takes 20 minutes.

    The guard on the host must wait for the old process to exit, and then start the broker.
    """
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


def test_broker_that_went_down_on_its_own_is_reported_with_its_start_command() -> None:
    crash = fault_after_first_stop(FaultKind.CRASHES, node_index=2, delay_s=15.0)

    world = SimulatedRun(kraft_schedule(brokers=(HEALTHY_BROKER,) * 4, faults=(crash,))).world

    (message,) = [line for line in world.console.lines if "has not stopped it" in line]
    assert world.hosts[2].start_by_hand in message


def test_unreachable_registry_is_not_reported_as_an_externally_stopped_broker() -> None:
    outage = fault_after_first_stop(FaultKind.REGISTRY_UNREACHABLE, delay_s=15.0, duration_s=900.0)

    world = SimulatedRun(kraft_schedule(brokers=(HEALTHY_BROKER,) * 4, faults=(outage,))).world

    assert "has not stopped it" not in world.output


@pytest.mark.parametrize(
    ("pre_stop", "faults"),
    [
        pytest.param(TaskBehaviour(duration_s=300.0), (), id="during a long task"),
        pytest.param(
            None,
            (
                fault_after_first_stop(
                    FaultKind.SSH_TIMES_OUT, node_index=1, delay_s=100.0, duration_s=300.0
                ),
            ),
            id="during an SSH outage",
        ),
        pytest.param(
            None,
            (fault_after_first_stop(FaultKind.TOOL_SUSPENDED, delay_s=112.0, duration_s=300.0),),
            id="while the tool is suspended",
        ),
    ],
)
@pytest.mark.parametrize("crash_delay_s", effort([275.0], full=[225.0, 250.0, 275.0, 300.0, 325.0]))
def test_crash_loop_that_began_between_checks_blocks_the_next_stop(
    pre_stop: TaskBehaviour | None, faults: tuple[Fault, ...], crash_delay_s: float
) -> None:
    """Broker 3 begins to crash every minute while the run is delayed before broker 2's stop.

    Broker 3 is in sync for most of each minute, so a single check could miss the crashes. After a
    long delay, the run requires a whole new streak of 12 healthy checks. The crashes break every
    streak, so broker 2 is never stopped.
    """
    crash_loop = BrokerBehaviour(crashes_after_s=(60.0,) * 200, restarts_on_crash=True)
    schedule = Schedule(
        brokers=(HEALTHY_BROKER, HEALTHY_BROKER, crash_loop),
        registry=KRAFT,
        check_count=12,
        check_interval_s=10.0,
        unhealthy_time_limit_s=1200.0,
    )
    crash = Fault(kind=FaultKind.CRASHES, node_index=2, after_stop=1, delay_s=crash_delay_s)

    run = SimulatedRun(replace(schedule, pre_stop=pre_stop, faults=(*faults, crash)))

    assert run.world.stopped_ids == [1]


def test_broker_that_left_while_metrics_were_read_blocks_the_stop() -> None:
    """Another user stops broker 2 while the tool reads broker 3's slow metrics.

    The tool cannot ping the brokers here, so it has to query ZooKeeper again after the metrics. The
    first stop must wait until broker 2's new process has registered.
    """
    # The third and last health check is in progress at 27 s.
    external_restart = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, node_index=1, delay_s=27.0)
    behaviours = (
        HEALTHY_BROKER,
        BrokerBehaviour(exits_after_s=8.0),
        BrokerBehaviour(response_time_s=6.0),
    )
    schedule = Schedule(
        brokers=behaviours,
        check_count=3,
        check_interval_s=10.0,
        unhealthy_time_limit_s=600.0,
        faults=(external_restart,),
    )
    world = SimulatedRun(schedule).world

    assert world.stops[0].at > world.servers[1].jvm.registered_at


def test_broker_restarted_again_externally_is_not_reported_as_down() -> None:
    """The run restarts broker 1. Later, another user restarts it again, and it comes back.

    The run aborts for an unrelated reason: the check command keeps failing. Broker 1 is up by then,
    so the summary must not list it as down.
    """
    external_restart = Fault(kind=FaultKind.RESTARTED_EXTERNALLY, after_stop=2, delay_s=9.0)
    failing_check = Fault(
        kind=FaultKind.CHECK_COMMAND_FAILS, after_stop=2, delay_s=8.0, duration_s=30_000.0
    )

    run = SimulatedRun(
        Schedule(
            brokers=(HEALTHY_BROKER,) * 3,
            unhealthy_time_limit_s=100.0,
            faults=(external_restart, failing_check),
        )
    )

    assert run.result.exit_code == ExitStatus.ENDED_EARLY
    assert "may be DOWN: none" in run.world.output


def test_guard_starts_a_broker_whose_only_start_hangs() -> None:
    """The tool sends no second start while the first hangs, so the guard must start broker 1."""
    start_hangs = BrokerBehaviour(
        start_attempts=(CommandBehaviour(takes_effect=False, exits_after_s=None),)
    )

    run = SimulatedRun(Schedule(brokers=(start_hangs, HEALTHY_BROKER), plan_size=1))

    assert run.result.eventually_up == {1, 2}


@pytest.mark.parametrize("outage_s", [55.0, 60.0, 65.0])
def test_broker_that_exited_during_a_zookeeper_outage_is_started_again(outage_s: float) -> None:
    """Broker 1's new process exits because ZooKeeper is down.

    The outage ends at about the 60 s time limit, when the run gives up on a broker. Broker 1 must
    be started again whether ZooKeeper returns just before or just after that limit.
    """
    outage = fault_after_first_stop(FaultKind.ZOOKEEPER_DOWN, delay_s=1.0, duration_s=outage_s)
    schedule = Schedule(brokers=(BrokerBehaviour(needs_zookeeper=True),) * 3, faults=(outage,))

    assert SimulatedRun(schedule).result.eventually_up == {1, 2, 3}


def test_background_threads_print_nothing_after_the_final_message() -> None:
    """A thread keeps warning while the lock is released, but "done" must be the last message."""
    world = World(kraft_schedule(plan_size=1))

    def warn_forever() -> None:
        while True:
            world.clock.sleep(0.01)
            world.report.warn("still at work", code="still-at-work")

    world.clock.start_thread(warn_forever)

    assert world.run().exit_code == 0
    assert world.ending.code == "done"


def test_broker_whose_stop_takes_effect_after_its_neighbour_left_is_started() -> None:
    """Broker 1's stop command takes effect only after 80 s, and also stops broker 2 on that host.

    Broker 2 leaves the cluster first, so the run concludes that the command hit the wrong node, and
    aborts. Broker 1 goes down later, and the guard on its host must start it.
    """
    delayed_stop = CommandBehaviour(effect_after_s=80.0, exits_after_s=20.0, stops_nodes=ALL_NODES)
    stops_both = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=ALL_NODES))
    behaviours = (
        BrokerBehaviour(unregisters_after_s=20.0, stop=delayed_stop, process_search_s=2.0),
        BrokerBehaviour(response_time_s=1.5, coordinator_load_s=60.0),
        stops_both,
        stops_both,
    )

    run = SimulatedRun(
        kraft_schedule(
            brokers=behaviours,
            max_unavailable=2,
            nodes_on_first_host=2,
            unhealthy_time_limit_s=600.0,
        )
    )

    assert_invariants(run)

    assert 1 in run.result.eventually_up


def test_kill_after_the_clean_shutdown_marker_is_not_an_unclean_shutdown() -> None:
    """Kafka completes its shutdown while the stop command is trying to kill it.

    The kill is sent after 12 s and would take effect 5 s later. Kafka stops responding after 5 s
    and exits 8 s later, which is before the kill takes effect. It has written its clean shutdown
    file, so the run must not report an unclean shutdown.
    """
    killing_stop = CommandBehaviour(
        exits_after_s=None, kills_after_s=12.0, kill_delay_s=5.0, is_visible_on_host=False
    )
    behaviour = BrokerBehaviour(
        stops_responding_after_s=5.0,
        exits_after_s=8.0,
        catch_up_s=0.0,
        stop=killing_stop,
        response_time_s=12.0,
    )

    run = SimulatedRun(Schedule(brokers=(behaviour, behaviour), check_count=1, uses_exporters=True))

    assert run.world.stops[0].jvm.wrote_clean_shutdown_file  # type: ignore[union-attr]
    assert "had an unclean shutdown" not in run.world.output


def test_each_long_ssh_outage_requires_a_new_streak() -> None:
    """Two SSH outages delay broker 2's stop. During the second, broker 3 begins a crash loop.

    A single health check could find broker 3 up between two crashes. The run therefore requires a
    new streak of 12 healthy checks after each long outage. All 12 must come after broker 3's latest
    launch.
    """
    ssh_outage = partial(
        fault_after_first_stop, FaultKind.SSH_REFUSED, node_index=1, duration_s=300.0
    )
    schedule = kraft_schedule(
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
            ssh_outage(delay_s=100.0),
            ssh_outage(delay_s=500.0),
            fault_after_first_stop(FaultKind.CRASHES, node_index=2, delay_s=640.0),
        ),
    )
    world = SimulatedRun(schedule).world

    (stop,) = (command for command in world.stops if command.server.id == 2)
    launch_times = [jvm.started_at for jvm in world.servers[2].jvms if jvm.started_at <= stop.at]
    checks_since_launch = [began_at for began_at, _ in stop.checks if began_at >= max(launch_times)]

    assert len(checks_since_launch) >= schedule.check_count


@pytest.mark.parametrize("registry", effort([KRAFT], full=[ZOOKEEPER, KRAFT]))
def test_start_command_does_not_restart_a_broker_whose_stop_hit_its_neighbour(
    registry: str,
) -> None:
    """Broker 1's stop command stops broker 2 instead, so broker 1 keeps running.

    Broker 1's start command acts like `systemctl restart`, and would take broker 1 down as well.
    The run must start only broker 2, and abort.
    """
    behaviour = BrokerBehaviour(
        start_is_restart=True, stop=CommandBehaviour(exits_after_s=3.0, stops_nodes=OTHER_NODE)
    )

    run = SimulatedRun(
        Schedule(
            brokers=(behaviour, behaviour, HEALTHY_BROKER), registry=registry, nodes_on_first_host=2
        )
    )

    # Only the neighbour, broker 2, has had a second process.
    assert [len(server.jvms) for server in run.world.servers[:3]] == [1, 2, 1]
    assert run.result.exit_code == ExitStatus.ENDED_EARLY


def test_guard_starts_an_abandoned_broker_while_its_batch_continues() -> None:
    """Broker 1's stop takes effect after the time limit, during broker 2's two-hour task.

    The run has given up on broker 1, so the guard must start it without waiting for that task.
    """
    delayed_stop = BrokerBehaviour(stop=CommandBehaviour(effect_after_s=900.0, exits_after_s=901.0))
    task = TaskBehaviour(duration_s=7200.0, on_host=True)
    schedule = replace(
        FOUR_BROKERS_IN_PAIRS,
        brokers=(delayed_stop, *FOUR_BROKERS_IN_PAIRS.brokers[1:]),
        unhealthy_time_limit_s=600.0,
        post_stop=task,
    )

    run = SimulatedRun(schedule)

    old_jvm, new_jvm = run.world.servers[0].jvms

    assert old_jvm.exited_at is not None
    assert new_jvm.started_at - old_jvm.exited_at < 60.0


def test_no_broker_is_stopped_if_heartbeats_cannot_be_sent() -> None:
    """No thread can be created at the moment when the tool starts its heartbeat thread.

    The slow report write delays the stop until threads are available again, so the missing
    heartbeats are the only reason not to stop the broker.
    """
    slow_report_write = Fault(FaultKind.REPORT_WRITE_BLOCKS, delay_s=1.0, duration_s=1.0)
    no_threads = Fault(FaultKind.THREADS_EXHAUSTED, delay_s=5.0, duration_s=0.6)
    schedule = replace(
        FOUR_BROKERS_IN_PAIRS,
        max_unavailable=1,
        post_stop=TaskBehaviour(duration_s=900.0),
        faults=(slow_report_write, no_threads),
    )

    run = SimulatedRun(schedule)

    assert not run.world.stops
    assert "[no-more-threads]" in run.world.output


def test_wrong_stop_is_not_undone_by_a_second_start_while_the_first_hangs() -> None:
    """Both the stop and the batch notice that the stop command has stopped a neighbour."""
    broker = BrokerBehaviour(
        stop=CommandBehaviour(effect_after_s=45.0, stops_nodes=OTHER_NODE),
        start_attempts=(CommandBehaviour(kills_after_s=290.0),),
    )
    controller = BrokerBehaviour(process_search_s=0.3)
    schedule = kraft_schedule(brokers=(broker,), controllers=(controller,), nodes_on_first_host=3)

    assert_invariants(SimulatedRun(schedule))
