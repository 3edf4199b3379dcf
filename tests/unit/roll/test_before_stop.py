"""The questions right before a stop: which are asked again, how often, and what is said then."""

import re
import signal
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.roll.gate.clearance import too_late_to_send
from kafka_rolling_restart.roll.lease import Lease
from tests.simulation.clock import FOREVER
from tests.simulation.lock import RecordingLock
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Fault, FaultKind, Operator, Schedule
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


class Questions(SingleRestartWorld):
    """Notes in ``order`` what comes before the stop: a health check (c), a look at the broker (b),
    a question for the lock (l). Each check takes ``check_s``; a host that ``is_flaky`` costs 15 s
    after it. ``lock`` is how the lock is at some questions, by their numbers."""

    order = ""

    def __init__(
        self, check_s: float = 0, is_flaky: bool = False, lock: Mapping[int, str] = {}, **more: Any
    ) -> None:
        self.check_s, self.is_flaky = check_s, is_flaky
        super().__init__(**more)
        self.lock.release()
        self.lock = TroubledLock(self, lock)
        run = self.machine.run

        def note_look(server: Any, command: str, script: str) -> Any:
            self.order += "b" * ("\nanswer configuration" in script)
            return run(server, command, script)

        self.machine.run = note_look  # type: ignore[method-assign]

    def check_command_error(self) -> str:
        if self.is_checking and not self.stops:
            self.order += "c"
            self.clock.sleep(self.check_s)
            if self.is_flaky:
                self.machine.drops_next_query.add(self.server)
        return ""


class TroubledLock(RecordingLock):
    """A lock that is silent, slow or lost; or is busy after its answer, until that is old."""

    def __init__(self, scene: Questions, troubles: Mapping[int, str]) -> None:
        super().__init__(scene)
        self._scene, self._troubles, self._trouble = scene, troubles, ""

    def ensure_held(self) -> bool:
        self._scene.order += "l"
        self._trouble = self._troubles.get(self._scene.order.count("l"), "")
        if "silent" in self._trouble:
            raise RegistryUnavailable("no answer")
        self._clock.sleep({"slow": 4.0, "lost": 1.0}.get(self._trouble, 0.0))
        return super().ensure_held() or "lost" in self._trouble

    def show(self, brokers: Sequence[Broker]) -> None:
        self._clock.sleep({"busy": 3.0, "old": 4.0, "lost, old": 4.0}.get(self._trouble, 0.0))


SLOW_CHECKS = "cc l cc l b cc l b c l"
ORDERS: dict[str, tuple[dict[str, Any], str]] = {
    "nothing is repeated if all is well": ({}, "cc l l b l"),
    "nor after a lock that takes 3 s": ({"lock": {3: "busy"}}, "cc l l b l"),
    "nor after a check of 20 s": ({"check_count": 1, "check_s": 20.0}, "c l c l b c l"),
    "after a longer check, the broker is looked at again": (
        {"check_count": 1, "check_s": 21.0},
        "c l c l b c l b c l",
    ),
    "slow checks are not all repeated once more": ({"check_s": 25.0}, SLOW_CHECKS),
    "nor if the broker answers slowly": (
        {"check_s": 25.0, "nature": BrokerBehaviour(response_time_s=8)},
        SLOW_CHECKS,
    ),
    "nor if its host is silent no longer than they take": (
        {"check_s": 25.0, "is_flaky": True, "check_interval_s": 15.0},
        SLOW_CHECKS,
    ),
    "if it is silent for longer, they are, three times at most": (
        {"check_s": 25.0, "is_flaky": True},
        "cc l cc l b cc l" + " b cc l" * 3 + " b c l",
    ),
    "after a slow lock, all is asked again, three times at most": (
        {"lock": dict.fromkeys(range(3, 99), "slow")},
        "cc l l b l" + " b l" * 3,
    ),
    "a lock whose answer has got old is asked again": ({"lock": {3: "old"}}, "cc l l b ll b l"),
    "all checks follow a lock that was lost, before any task": (
        {"lock": {1: "lost"}},
        "cc l cc l b l",
    ),
    "also right before the stop": ({"lock": {3: "lost"}}, "cc l l b l cc b l"),
    "also if that answer got old": ({"lock": {3: "lost, old"}}, "cc l l b ll cc b l"),
    "also if it was lost meanwhile": ({"lock": {3: "old", 4: "lost"}}, "cc l l b ll cc b l"),
    "also if it only did not answer": ({"lock": {3: "silent"}}, "cc l l b ll cc b l"),
}


@pytest.mark.usefixtures("instant_zookeeper")
@pytest.mark.parametrize(("how", "order"), ORDERS.values(), ids=ORDERS)
def test_stale_gate_checks_are_repeated(how: dict[str, Any], order: str) -> None:
    scene = Questions(**how)
    scene.registry.controller = MUST_NOT_RUN  # a single broker has no others to wait for
    assert scene.run().exit_code == 0
    assert scene.order == order.replace(" ", "")


def test_unreachable_host_is_retried_until_the_limit_with_a_warning_each_minute() -> None:
    scene = SingleRestartWorld(
        HEALTHY_BROKER,
        Fault(FaultKind.SSH_REFUSED, duration_s=FOREVER),
        unhealthy_time_limit_s=180.0,
    )
    scene.run_expecting(exit_code=3)
    assert re.findall(r"Retrying for up to (\d+) s", scene.output) == ["180", "120", "60"]


def test_a_lock_that_another_run_has_taken_is_not_waited_for() -> None:
    scene = SingleRestartWorld(HEALTHY_BROKER, Fault(FaultKind.LOCK_STOLEN, delay_s=4.0))
    scene.run_expecting(exit_code=3)
    assert scene.codes == ["lock-lost"] and not scene.stops


def test_after_a_lost_lock_only_planned_hosts_are_queried_and_then_disconnected() -> None:
    faults = (
        Fault(FaultKind.LOCK_SESSION_EXPIRES, delay_s=4.0),
        Fault(FaultKind.SSH_REFUSED, node_index=2, duration_s=FOREVER),
    )
    world = World(Schedule((HEALTHY_BROKER,) * 3, faults=faults, registry=KRAFT, plan_size=2))
    connected: list[bool] = []
    look = Task(lambda: connected.append(bool(world.machines[1].sessions)))
    world.tasks = replace(world.tasks, pre_stop=[look])
    assert world.run().exit_code == 0 and connected[0] is False
    assert "[lock-taken-again]" in world.output


def test_broker_with_an_unknown_original_jvm_is_not_treated_as_restarted() -> None:
    scene = SingleRestartWorld()
    scene.pre_stop.append(Task(lambda: scene.roll.watch.history.jvms._own.clear()))
    assert scene.run().exit_code == 0 and len(scene.stops) == 1


def test_a_stop_that_is_not_safe_is_postponed_until_the_time_limit() -> None:
    scene = world_with_gate_states(three_voter_state(3))
    assert scene.run_expecting(exit_code=3).startswith(
        "broker 2 (n2) was not stopped: for 60 s (--unhealthy"
    )
    assert scene.output.count("1/1 broker 2 (n2): will be stopped later: controller 3") > 3


def test_voter_is_not_stopped_if_the_second_read_of_the_quorum_fails() -> None:
    scene = world_with_gate_states(three_voter_state())
    scene.registry.quorum = raising(RegistryUnavailable("timed out"))
    assert "timed out" in scene.run_expecting(exit_code=3) and scene.stops == []


@pytest.mark.parametrize(
    ("together", "said"),
    [(1, "will be stopped later:"), (2, "not together with broker 2 (n2): broker 1 (n1):")],
)
def test_warning_names_the_externally_stopped_broker_once(together: int, said: str) -> None:
    by_others = Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=4.0)
    natures = (
        BrokerBehaviour(unregisters_after_s=9.0),
        HEALTHY_BROKER,
        HEALTHY_BROKER,
        HEALTHY_BROKER,
    )
    world = World(Schedule(natures, faults=(by_others,), registry=KRAFT, max_unavailable=together))
    assert world.run().exit_code == 0
    assert f"{said} it is being stopped from outside this run" in world.output


def test_stop_is_sent_at_most_8_s_after_the_lock_check() -> None:
    scene = SingleRestartWorld()
    roll = scene.make_roll()
    roll.lease = Lease(scene.lock, asked_at=roll.clock.now() - 8.0)
    assert too_late_to_send(roll) == ""
    roll.clock.sleep(0.1)
    assert "is 8 s old, which is too old for a stop" in too_late_to_send(roll)


def test_no_stop_is_sent_if_the_window_ends_while_the_report_is_written() -> None:
    scene = SingleRestartWorld(
        HEALTHY_BROKER,
        Fault(FaultKind.REPORT_WRITE_BLOCKS, duration_s=3.0),
        operator=Operator(window_s=7.0),
    )
    scene.run_expecting(exit_code=3)
    assert scene.codes == ["stop-not-sent", "window-over"] and not scene.stops


@pytest.mark.parametrize("refused", [0, 2])
def test_signal_that_prevents_a_stop_sets_the_exit_code(refused: int) -> None:
    """Also at the last of three tries, and no further try is announced."""
    scene = SingleRestartWorld()
    scene.machine.refused_stops = refused

    def flush(_patience: float = 2.0) -> bool:
        if not scene.machine.refused_stops:
            scene.signals.handle(signal.SIGTERM)
        return True

    scene.report_file.flush = flush  # type: ignore[method-assign]
    scene.run_expecting(exit_code=143)
    assert scene.output.count("then retrying") == refused and not scene.stops
