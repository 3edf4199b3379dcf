"""The checks right before a stop: which are repeated, how often, and what is reported."""

import re
import signal
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.errors import ExitStatus, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.roll.gate.clearance import too_late_to_send
from kafka_rolling_restart.roll.lease import Lease
from tests.simulation.clock import FOREVER
from tests.simulation.lock import RecordingLock
from tests.simulation.schedule import (
    KRAFT,
    ZOOKEEPER,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
)
from tests.simulation.world import World
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import (
    MUST_NOT_RUN,
    SingleRestartWorld,
    Task,
    raising,
    three_voter_state,
    world_with_gate_states,
)


class GateOrderRecorder(SingleRestartWorld):
    """Records the checks before the stop in ``order``, one letter each.

    The letters are "c" for a cluster health check, "b" for a check of the broker on its host, and
    "l" for a lock check. A flaky host adds 15 s after each health check. ``lock_faults`` maps the
    number of a lock check, counted from 1, to a fault of `FaultyLock`.
    """

    order = ""

    def __init__(
        self,
        check_duration_s: float = 0,
        is_host_flaky: bool = False,
        lock_faults: Mapping[int, str] = {},
        **options: Any,
    ) -> None:
        self.check_duration_s = check_duration_s
        self.is_host_flaky = is_host_flaky
        super().__init__(**options)
        self.lock.release()
        self.lock = FaultyLock(self, lock_faults)
        real_run = self.machine.run

        def record_broker_check(server: Any, command: str, script: str) -> Any:
            if "\nanswer configuration" in script:
                self.order += "b"
            return real_run(server, command, script)

        self.machine.run = record_broker_check  # type: ignore[method-assign]

    def check_command_error(self) -> str:
        if self.is_checking and not self.stops:
            self.order += "c"
            self.clock.sleep(self.check_duration_s)
            if self.is_host_flaky:
                self.machine.drops_next_query.add(self.server)
        return ""


class FaultyLock(RecordingLock):
    """A lock whose checks can have faults.

    A "silent" check gets no response. A "slow" check takes 4 s. A "lost" check finds that the lock
    was lost. After a "busy" check, the lock blocks for 3 s. After an "old" check, it blocks for
    4 s.
    """

    def __init__(self, world: GateOrderRecorder, faults: Mapping[int, str]) -> None:
        super().__init__(world)
        self._recorder = world
        self._faults = faults
        self._current_fault = ""

    def ensure_held(self) -> bool:
        self._recorder.order += "l"
        self._current_fault = self._faults.get(self._recorder.order.count("l"), "")
        if "silent" in self._current_fault:
            raise RegistryUnavailable("no answer")
        self._clock.sleep({"slow": 4.0, "lost": 1.0}.get(self._current_fault, 0.0))
        return super().ensure_held() or "lost" in self._current_fault

    def show(self, brokers: Sequence[Broker]) -> None:
        self._clock.sleep({"busy": 3.0, "old": 4.0, "lost, old": 4.0}.get(self._current_fault, 0.0))


ORDER_WITH_SLOW_CHECKS = "cc l cc l b cc l b c l"
CHECK_ORDERS: dict[str, tuple[dict[str, Any], str]] = {
    "nothing is repeated if all is well": ({}, "cc l l b l"),
    "nothing is repeated after a lock that takes 3 s": ({"lock_faults": {3: "busy"}}, "cc l l b l"),
    "nothing is repeated after a check of 20 s": (
        {"check_count": 1, "check_duration_s": 20.0},
        "c l c l b c l",
    ),
    "after a longer check, the broker is checked again": (
        {"check_count": 1, "check_duration_s": 21.0},
        "c l c l b c l b c l",
    ),
    "slow checks are not all repeated once more": (
        {"check_duration_s": 25.0},
        ORDER_WITH_SLOW_CHECKS,
    ),
    "slow checks are not repeated if the broker responds slowly": (
        {"check_duration_s": 25.0, "broker": BrokerBehaviour(response_time_s=8)},
        ORDER_WITH_SLOW_CHECKS,
    ),
    "slow checks are not repeated if the host delay is no longer than a streak": (
        {"check_duration_s": 25.0, "is_host_flaky": True, "check_interval_s": 15.0},
        ORDER_WITH_SLOW_CHECKS,
    ),
    "slow checks are repeated up to three times after a longer host delay": (
        {"check_duration_s": 25.0, "is_host_flaky": True},
        "cc l cc l b cc l" + " b cc l" * 3 + " b c l",
    ),
    "after a slow lock, the broker and the lock are checked up to three more times": (
        {"lock_faults": dict.fromkeys(range(3, 99), "slow")},
        "cc l l b l" + " b l" * 3,
    ),
    "a stale lock check is repeated": ({"lock_faults": {3: "old"}}, "cc l l b ll b l"),
    "all checks are repeated if the lock was lost before the tasks": (
        {"lock_faults": {1: "lost"}},
        "cc l cc l b l",
    ),
    "all checks are repeated if the lock was lost right before the stop": (
        {"lock_faults": {3: "lost"}},
        "cc l l b l cc b l",
    ),
    "all checks are repeated if the lock was lost and its check is stale": (
        {"lock_faults": {3: "lost, old"}},
        "cc l l b ll cc b l",
    ),
    "all checks are repeated if the lock was lost after a stale check": (
        {"lock_faults": {3: "old", 4: "lost"}},
        "cc l l b ll cc b l",
    ),
    "all checks are repeated if the lock check got no response": (
        {"lock_faults": {3: "silent"}},
        "cc l l b ll cc b l",
    ),
}


@pytest.mark.usefixtures("instant_zookeeper")
@pytest.mark.parametrize(("options", "expected_order"), CHECK_ORDERS.values(), ids=CHECK_ORDERS)
def test_stale_gate_checks_are_repeated(options: dict[str, Any], expected_order: str) -> None:
    """The run repeats a check if its result becomes stale before the stop is sent.

    ``expected_order`` has one letter for each check: "c" for the cluster's health, "b" for the
    broker, and "l" for the lock. The spaces have no meaning.
    """
    world = GateOrderRecorder(**options)
    # With a single broker there are no others to wait for, so the controller is not looked up.
    world.registry.controller = MUST_NOT_RUN

    assert world.run().exit_code == 0
    assert world.order == expected_order.replace(" ", "")


def test_unreachable_host_is_retried_until_the_limit_with_a_warning_each_minute() -> None:
    world = SingleRestartWorld(
        HEALTHY_BROKER,
        Fault(FaultKind.SSH_REFUSED, duration_s=FOREVER),
        unhealthy_time_limit_s=180.0,
    )
    world.run_expecting(exit_code=ExitStatus.REFUSED)
    assert re.findall(r"Retrying for up to (\d+) s", world.output) == ["180", "120", "60"]


def test_lock_that_another_run_has_taken_is_not_waited_for() -> None:
    world = SingleRestartWorld(HEALTHY_BROKER, Fault(FaultKind.LOCK_STOLEN, delay_s=4.0))

    world.run_expecting(exit_code=ExitStatus.REFUSED)

    assert world.codes == ["lock-lost"]
    assert not world.stops


def test_after_a_lost_lock_only_planned_hosts_are_queried_and_then_disconnected() -> None:
    """The run loses its lock, takes the lock again, and then queries the hosts in the plan.

    Broker 3 is outside the plan and refuses SSH, so a query of its host would fail the run. Broker
    2 is in the plan. Its connection must be closed by the time that broker 1's pre-stop task runs.
    """
    faults = (
        Fault(FaultKind.LOCK_SESSION_EXPIRES, delay_s=4.0),
        Fault(FaultKind.SSH_REFUSED, node_index=2, duration_s=FOREVER),
    )
    world = World(
        Schedule(brokers=(HEALTHY_BROKER,) * 3, faults=faults, registry=KRAFT, plan_size=2)
    )
    was_connected: list[bool] = []

    def record_connection_to_broker_2() -> None:
        was_connected.append(bool(world.machines[1].sessions))

    world.tasks = replace(world.tasks, pre_stop=[Task(record_connection_to_broker_2)])

    assert world.run().exit_code == 0
    assert was_connected[0] is False
    assert "[lock-taken-again]" in world.output


def test_broker_with_an_unknown_original_jvm_is_not_treated_as_restarted() -> None:
    """The run has no record of the JVM that the broker had at first.

    The run skips a broker whose JVM has changed, because another user has already restarted it. A
    missing record does not prove such a change, so the run still stops the broker.
    """
    world = SingleRestartWorld()

    def forget_original_jvms() -> None:
        world.roll.watch.history.jvms._own.clear()

    world.pre_stop.append(Task(forget_original_jvms))

    assert world.run().exit_code == 0
    assert len(world.stops) == 1


def test_stop_that_is_not_safe_is_postponed_until_the_time_limit() -> None:
    """The plan has broker 2, a voter that the quorum needs while voter 3 lags.

    Voter 3 never catches up. The run postpones the stop repeatedly, and gives up after 60 s.
    """
    voter_3_lags = three_voter_state(3)
    world = world_with_gate_states(voter_3_lags)

    message = world.run_expecting(exit_code=ExitStatus.REFUSED)

    assert message.startswith("broker 2 (n2) was not stopped: for 60 s (--unhealthy")
    assert world.output.count("1/1 broker 2 (n2): will be stopped later: controller 3") > 3


def test_voter_is_not_stopped_if_the_second_read_of_the_quorum_fails() -> None:
    """The check before the stop finds three healthy voters, but a second quorum request times out.

    The run gives up without touching a broker (exit code 3).
    """
    world = world_with_gate_states(three_voter_state())
    world.registry.quorum = raising(RegistryUnavailable("timed out"))

    assert "timed out" in world.run_expecting(exit_code=ExitStatus.REFUSED)
    assert world.stops == []


@pytest.mark.parametrize(
    ("max_unavailable", "expected_prefix"),
    [(1, "will be stopped later:"), (2, "not together with broker 2 (n2): broker 1 (n1):")],
)
def test_warning_names_the_externally_stopped_broker_once(
    max_unavailable: int, expected_prefix: str
) -> None:
    """Another user restarts broker 1 shortly before this run would stop it.

    The broker stays registered for 9 s, so the run finds it shutting down and postpones its stop.
    The warning adds the broker's name to the reason only in a batch.
    """
    external_restart = Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=4.0)
    behaviours = (
        BrokerBehaviour(unregisters_after_s=9.0),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    )
    world = World(
        Schedule(
            brokers=behaviours,
            faults=(external_restart,),
            registry=KRAFT,
            max_unavailable=max_unavailable,
        )
    )

    assert world.run().exit_code == 0
    assert f"{expected_prefix} it is being stopped from outside this run" in world.output


def test_stop_is_sent_at_most_8_s_after_the_lock_check() -> None:
    world = SingleRestartWorld()
    roll = world.make_roll()
    roll.lease = Lease(world.lock, asked_at=roll.clock.now() - 8.0)

    assert too_late_to_send(roll) == ""  # There is no reason to withhold the stop yet.

    roll.clock.sleep(0.1)
    assert "is 8 s old, which is too old for a stop" in too_late_to_send(roll)


def test_no_stop_is_sent_if_the_window_ends_while_the_report_is_written() -> None:
    """The maintenance window lasts 7 s.

    The health checks take 5 s, and the run then writes its report for 3 s. After those 8 s the
    window is over, so the run does not send the stop.
    """
    world = SingleRestartWorld(
        HEALTHY_BROKER,
        Fault(FaultKind.REPORT_WRITE_BLOCKS, duration_s=3.0),
        operator=Operator(window_s=7.0),
    )

    world.run_expecting(exit_code=ExitStatus.REFUSED)

    assert world.codes == ["stop-not-sent", "window-over"]
    assert not world.stops


@pytest.mark.parametrize("refused_stops", [0, 2])
def test_signal_that_prevents_a_stop_sets_the_exit_code(refused_stops: int) -> None:
    """SSH refuses the first ``refused_stops`` attempts to send the stop command.

    The run announces a retry after each of them. SIGTERM arrives just before the next attempt, so
    the run sends no stop and exits with the signal's code.
    """
    world = SingleRestartWorld()
    world.machine.refused_stops = refused_stops

    def send_sigterm_before_the_stop(_patience: float = 2.0) -> bool:
        if not world.machine.refused_stops:
            world.signals.handle(signal.SIGTERM)
        return True

    # The run flushes its report just before each attempt to send the stop.
    world.report_file.flush = send_sigterm_before_the_stop  # type: ignore[method-assign]

    world.run_expecting(exit_code=128 + signal.SIGTERM)

    assert world.output.count("then retrying") == refused_stops
    assert not world.stops


@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
def test_lock_is_taken_again_if_its_session_expires_right_after_it_was_confirmed(registry):
    world = World(Schedule(registry=registry))
    show = world.lock.show

    def expire_and_show(brokers):
        world.lock.show = show
        world._expire_lock_session()
        world.clock.sleep(2)  # a ZooKeeper client gets a new session
        show(brokers)

    world.lock.show = expire_and_show

    assert world.run().exit_code == 0
    assert "lock-taken-again" in world.codes
