"""Which commands are sent to one broker, when they are sent, and what is reported.

The property tests check the same guarantees under random faults. These tests check the exact times
and messages. Only the cluster and its machines are simulated.
"""

from collections.abc import Callable, Collection, Iterator
from concurrent.futures import Future
from dataclasses import dataclass, replace
from itertools import cycle, groupby, pairwise
from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.errors import (
    BrokerDown,
    EndedEarly,
    RollingRestartError,
    SshError,
    no_blocker,
)
from kafka_rolling_restart.hosts.base import HostCommand, LastLogErrors
from kafka_rolling_restart.hosts.log_errors import LoadedLogs
from kafka_rolling_restart.model.broker import CommandResult, LogRecovery, Refusal
from kafka_rolling_restart.model.membership import Membership
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.restart.deadline import HOST_AWAY_LIMITS
from kafka_rolling_restart.restart.observe.observer import Observer
from kafka_rolling_restart.restart.start import Start
from kafka_rolling_restart.restart.stop import Stop
from kafka_rolling_restart.roll.make_restart import neighbours_of, restart_of
from tests.simulation.clock import FOREVER
from tests.simulation.machine import Machine
from tests.simulation.schedule import (
    ALL_NODES,
    FOREIGN_NODE,
    OTHER_NODE,
    OWN_AND_FOREIGN_NODE,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
)
from tests.support.worlds import restart_harness
from tests.support.worlds.restart_harness import (
    BY_HOST,
    BY_HOST_WITH_EXPORTER,
    BY_METRICS,
    ONLY_WITH_METRICS,
    ONLY_WITHOUT_METRICS,
    MakeRestart,
    RestartHarness,
    broker_with_starts,
    broker_with_stop,
    patch_readings,
)
from tests.support.worlds.schedules import HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import raising

make_restart = restart_harness.make_restart


def fault_after_stop(
    kind: FaultKind, delay_s: float, duration_s: float = 0.0, node_index: int | None = None
) -> Fault:
    """Return a fault that hits the stopped broker, unless ``node_index`` selects another node."""
    return Fault(kind, node_index=node_index, after_stop=1, delay_s=delay_s, duration_s=duration_s)


@dataclass(frozen=True)
class RestartCase:
    """How a broker behaves, and the expected result of its restart."""

    description: str
    behaviour: BrokerBehaviour
    # Both ranges are (earliest, latest), in seconds after the stop command.
    first_start_s: tuple[float, float] = (0, 5)
    back_after_s: tuple[float, float] = (0, 999)
    expected_starts: int = 1
    time_limit_s: float = 120.0
    faults: tuple[Fault, ...] = ()
    error_code: str = ""
    error_pattern: str = ""

    def make_harness(self, make_restart: MakeRestart) -> RestartHarness:
        return make_restart(self.behaviour, *self.faults, time_limit_s=self.time_limit_s)


def parametrize_cases(cases: list[RestartCase]) -> pytest.MarkDecorator:
    """Parametrize a test so that its cases alternate between the two ways to identify a process.

    Each run takes 0.2 s of CPU time, so no case runs both ways. A hidden process needs metrics.
    """
    identifications = cycle((BY_METRICS, BY_HOST))
    parameters = []
    for case in cases:
        identification = next(identifications) if case.behaviour.is_process_visible else BY_METRICS
        parameters.append(
            pytest.param(identification, case, id=f"{case.description}, {identification}")
        )
    return pytest.mark.parametrize(("make_restart", "case"), parameters, indirect=["make_restart"])


JUST_AFTER_STOP_S = 3.05  # The default stop command exits after 3 s.
FAILING_START = CommandBehaviour(takes_effect=False, exit_code=1)
STARTS_HAVE_NO_EFFECT = broker_with_starts(*[NO_EFFECT] * 9)
BROKER_WITHOUT_GUARD = BrokerBehaviour(guard_survives_logout=False)
SUCCESSFUL_RESTARTS = [
    RestartCase("healthy broker", HEALTHY_BROKER, back_after_s=(7, 10)),
    RestartCase(
        "process exits late",
        BrokerBehaviour(exits_after_s=39.0, stop=CommandBehaviour()),
        first_start_s=(39, 42),
    ),
    RestartCase(
        "process exits late, after another process of its host",
        BrokerBehaviour(
            exits_after_s=39.0, stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)
        ),
        first_start_s=(39, 42),
    ),
    RestartCase(
        "hangs past the limit",
        BrokerBehaviour(exits_after_s=130.0),
        first_start_s=(120, 121),
        back_after_s=(149, 152),
        expected_starts=2,
    ),
    RestartCase(
        "shutdown outlasts the wait for the first start",
        BrokerBehaviour(exits_after_s=170.0, stop=CommandBehaviour()),
        first_start_s=(120, 121),
        expected_starts=2,
    ),
    RestartCase(
        "stop command fails but takes effect", broker_with_stop(takes_effect=True, exit_code=3)
    ),
    RestartCase(
        "stop command fails but takes effect later",
        broker_with_stop(takes_effect=True, exit_code=1, exits_after_s=25.0, effect_after_s=80.0),
        first_start_s=(82, 84),
    ),
    RestartCase(
        "stop command returns late",
        broker_with_stop(exits_after_s=45.0),
        first_start_s=(17, 20),
        back_after_s=(60, 70),
    ),
    RestartCase(
        "stop command returns at the limit",
        broker_with_stop(exits_after_s=118.0),
        first_start_s=(17, 20),
        back_after_s=(133, 135),
    ),
    RestartCase(
        "connection breaks while the stop is still queued",
        broker_with_stop(connection_breaks=True, effect_after_s=58.0, exits_after_s=59.0),
        first_start_s=(60, 62),
    ),
    RestartCase(
        "connection breaks, and the host reports that the stop exited",
        broker_with_stop(connection_breaks=True, exits_after_s=9.0),
        first_start_s=(9, 11),
    ),
    RestartCase(
        "the connection of its stop is lost silently",
        broker_with_stop(exits_after_s=5.0, result_arrives=False),
        first_start_s=(17, 20),
        back_after_s=(60, 100),
    ),
    *(
        RestartCase(
            f"stop kills after {kills_after_s} s{', disconnected' if connection_breaks else ''}",
            broker_with_stop(
                kills_after_s=kills_after_s,
                exits_after_s=kills_after_s + 1,
                connection_breaks=connection_breaks,
            ),
            first_start_s=(0, 20),
            back_after_s=(kills_after_s + 1, 200),
            expected_starts=1 if kills_after_s < 18 else 2,
        )
        for kills_after_s in (17.0, 45.0, 80.0)
        for connection_breaks in (False, True)
    ),
    RestartCase(
        "stop command ends before the new process shows",
        BrokerBehaviour(
            responds_after_s=8.0, stop=CommandBehaviour(exits_after_s=20.5, kills_after_s=30.0)
        ),
        first_start_s=(0, 99),
        back_after_s=(31, 300),
        expected_starts=2,
        time_limit_s=600,
    ),
    RestartCase(
        "start command has no effect for a while",
        broker_with_starts(FAILING_START, FAILING_START, FAILING_START),
        expected_starts=4,
    ),
    RestartCase(
        "its process appears late",
        broker_with_starts(CommandBehaviour(effect_after_s=100.0)),
        expected_starts=2,
        time_limit_s=600,
    ),
    RestartCase(
        "metrics appear late",
        BrokerBehaviour(responds_after_s=200.0),
        back_after_s=(200, 230),
        time_limit_s=300,
    ),
    RestartCase(
        "start command is slow",
        broker_with_starts(CommandBehaviour(effect_after_s=95.0, exits_after_s=96.0)),
    ),
    RestartCase(
        "start command never ends",
        broker_with_starts(CommandBehaviour(exits_after_s=None)),
        back_after_s=(153, 156),
        time_limit_s=150,
    ),
    RestartCase(
        "start command fails after the launch, and may stop the broker again",
        broker_with_starts(CommandBehaviour(takes_effect=True, exit_code=1, exits_after_s=20.0)),
        back_after_s=(38, 50),
    ),
    RestartCase(
        "stop command exits during a slow host query",
        BrokerBehaviour(
            process_search_s=8.0,
            stop=CommandBehaviour(kills_after_s=80.0, kill_delay_s=6.0, connection_breaks=True),
        ),
        first_start_s=(0, 99),
        back_after_s=(87, 300),
        expected_starts=2,
        time_limit_s=600,
    ),
    RestartCase(
        "short SSH outage",
        BROKER_WITHOUT_GUARD,
        first_start_s=(60, 75),
        faults=(fault_after_stop(FaultKind.SSH_REFUSED, delay_s=JUST_AFTER_STOP_S, duration_s=57),),
    ),
    RestartCase(
        "its host goes down after its start, and boots for longer than the limit",
        replace(BROKER_WITHOUT_GUARD, start_attempts=(NO_EFFECT,)),
        back_after_s=(300, 340),
        expected_starts=2,
        faults=(fault_after_stop(FaultKind.SSH_REFUSED, delay_s=4, duration_s=296),),
    ),
    RestartCase(
        "the connection of its start is lost silently",
        broker_with_starts(
            CommandBehaviour(takes_effect=False, exits_after_s=5.0, result_arrives=False)
        ),
        back_after_s=(60, 160),
        expected_starts=2,
        time_limit_s=600,
    ),
    RestartCase(
        "a later start does not reach the host while the first runs",
        broker_with_starts(
            CommandBehaviour(takes_effect=False, exits_after_s=90.0, connection_breaks=True),
            guard_survives_logout=False,
        ),
        back_after_s=(93, 200),
        expected_starts=2,
        time_limit_s=300,
        faults=(fault_after_stop(FaultKind.SSH_REFUSED, delay_s=15, duration_s=25),),
    ),
    # The failed unit proves that the start did not work, so the retry comes after only 15 s.
    RestartCase(
        "its unit fails",
        BrokerBehaviour(crashes_after_s=(2.0,)),
        back_after_s=(20, 30),
        expected_starts=2,
    ),
    RestartCase(
        "systemd has a long restart delay",
        BrokerBehaviour(crashes_after_s=(2.0,), restarts_on_crash=True, restart_delay_s=90.0),
        back_after_s=(0, 35),
        expected_starts=2,
    ),
    # Each further start command would count against systemd's start limit.
    RestartCase(
        "systemd starts it again and again",
        BrokerBehaviour(crashes_after_s=(2.0,) * 60, restarts_on_crash=True),
        back_after_s=(300, 320),
        time_limit_s=600,
    ),
    RestartCase(
        "start command does nothing, and ends shortly before the limit",
        broker_with_starts(CommandBehaviour(takes_effect=False, exits_after_s=110.0)),
        back_after_s=(122, 126),
        expected_starts=2,
    ),
    RestartCase(
        "hidden old process outlives every start before the limit",
        BrokerBehaviour(exits_after_s=115.0, stop=CommandBehaviour(), is_process_visible=False),
        back_after_s=(122, 126),
        expected_starts=5,
    ),
    RestartCase(
        "long SSH outage",
        BROKER_WITHOUT_GUARD,
        first_start_s=(400, 415),
        faults=(
            fault_after_stop(FaultKind.SSH_REFUSED, delay_s=JUST_AFTER_STOP_S, duration_s=397),
        ),
    ),
    RestartCase(
        "stop command kills a hidden process that was started externally",
        BrokerBehaviour(
            responds_after_s=6.0,
            is_process_visible=False,
            stop=CommandBehaviour(kills_after_s=8.0, kill_delay_s=9.0),
        ),
        first_start_s=(8, 9),
        back_after_s=(50, 60),
        expected_starts=2,
        faults=(fault_after_stop(FaultKind.STARTED_EXTERNALLY, delay_s=5),),
    ),
    RestartCase(
        "start command would restart it, and fails",
        broker_with_starts(FAILING_START, is_process_visible=False, start_is_restart=True),
        expected_starts=2,
    ),
    RestartCase(
        "hidden process exits long after its last response, followed by a long SSH outage",
        BrokerBehaviour(
            exits_after_s=39.0,
            is_process_visible=False,
            guard_survives_logout=False,
            stop=CommandBehaviour(exits_after_s=43.0),
        ),
        first_start_s=(440, 455),
        faults=(fault_after_stop(FaultKind.SSH_REFUSED, delay_s=43.05, duration_s=397),),
    ),
]


@parametrize_cases(SUCCESSFUL_RESTARTS)
def test_broker_comes_back_despite_misbehaving_commands(
    make_restart: MakeRestart, case: RestartCase
) -> None:
    harness = case.make_harness(make_restart)

    harness.stop_and_start()

    assert len(harness.world.stops) == 1
    assert len(harness.start_times_s) == case.expected_starts

    earliest_start_s, latest_start_s = case.first_start_s
    assert earliest_start_s <= harness.start_times_s[0] <= latest_start_s

    earliest_back_s, latest_back_s = case.back_after_s
    assert earliest_back_s <= harness.since_stop_s <= latest_back_s
    assert harness.codes.count("crash-loop") <= 1

    harness.clock.sleep(60)
    assert harness.server.registered


CONFIG_ERROR = "ConfigException: Invalid value x for configuration y: wrong"
STOP_WITHOUT_EFFECT = CommandBehaviour(takes_effect=False, exits_after_s=3.0)


def failure_case(
    expected_code: str,
    description: str,
    behaviour: BrokerBehaviour,
    expected_starts: int = 0,
    **fields: Any,
) -> RestartCase:
    return RestartCase(
        description, behaviour, expected_starts=expected_starts, error_code=expected_code, **fields
    )


ALWAYS_CRASHES = BrokerBehaviour(crashes_after_s=(2.0,) * 99)
FAILED_RESTARTS = [
    failure_case(
        "stop-had-no-effect",
        "stop command does nothing",
        BrokerBehaviour(stop=STOP_WITHOUT_EFFECT),
        error_pattern="running 120 s after.*is still running",
    ),
    failure_case(
        "stop-had-no-effect",
        "shutdown cannot be detected",
        BrokerBehaviour(stop=STOP_WITHOUT_EFFECT, is_shutdown_detectable=False),
        time_limit_s=340,
    ),
    failure_case(
        "stop-had-no-effect",
        "stop command fails",
        broker_with_stop(takes_effect=False, exit_code=3),
        error_pattern="code 3",
    ),
    failure_case(
        "stop-still-at-work",
        "stop command hangs",
        broker_with_stop(takes_effect=False, exits_after_s=None),
        error_pattern="then be DOWN",
    ),
    failure_case(
        "stop-still-at-work",
        "stop command never ends",
        broker_with_stop(exits_after_s=None),
        expected_starts=1,
        error_pattern="may stop it again",
    ),
    failure_case(
        "stop-still-at-work",
        "stop command is not visible on the host",
        broker_with_stop(connection_breaks=True, is_visible_on_host=False),
        expected_starts=1,
    ),
    failure_case(
        "broker-down",
        "start command fails",
        broker_with_starts(*[FAILING_START] * 9),
        expected_starts=4,
        error_pattern="is DOWN after 4 starts",
    ),
    failure_case(
        "broker-down",
        "start command does nothing",
        STARTS_HAVE_NO_EFFECT,
        expected_starts=3,
        error_pattern="but there is no sign that the broker came",
    ),
    failure_case(
        "broker-down",
        "start command does nothing, and it is hidden",
        broker_with_starts(*[NO_EFFECT] * 9, is_process_visible=False),
        expected_starts=5,
    ),
    failure_case(
        "broker-still-starting",
        "start command fails, and its process is running",
        broker_with_starts(
            CommandBehaviour(takes_effect=True, exit_code=1), registers_after_s=FOREVER
        ),
        expected_starts=1,
    ),
    failure_case(
        "broker-down",
        "start command hangs",
        broker_with_starts(CommandBehaviour(takes_effect=False, exits_after_s=None)),
        expected_starts=1,
        error_pattern="within 117 s",
    ),
    failure_case(
        "broker-down",
        "start command hangs, and checks are slow",
        broker_with_starts(
            CommandBehaviour(takes_effect=False, exits_after_s=None),
            response_time_s=1.5,
            process_search_s=1.5,
        ),
        expected_starts=1,
        error_pattern="is still running after 11",
    ),
    failure_case(
        "broker-down",
        "start command does nothing, with a short time limit",
        STARTS_HAVE_NO_EFFECT,
        expected_starts=3,
        time_limit_s=60,
    ),
    failure_case(
        "broker-down",
        "permanent SSH outage",
        BROKER_WITHOUT_GUARD,
        expected_starts=0,
        error_pattern="no start command reached.*Fix",
        faults=(
            fault_after_stop(FaultKind.SSH_REFUSED, delay_s=JUST_AFTER_STOP_S, duration_s=FOREVER),
        ),
    ),
    failure_case(
        "broker-down",
        "old process never exits",
        BrokerBehaviour(exits_after_s=FOREVER),
        expected_starts=1,
        error_pattern="no effect while pid 100 is running",
    ),
    failure_case(
        "broker-down",
        "its unit fails",
        ALWAYS_CRASHES,
        expected_starts=4,
        error_pattern="kafka1.service: it exited with code",
    ),
    failure_case(
        "broker-down",
        "its unit stays active",
        replace(ALWAYS_CRASHES, unit_remains_active=True),
        expected_starts=3,
        error_pattern="Its unit is still active",
        time_limit_s=110,
    ),
    failure_case(
        "broker-down",
        "its unit stays active while its stop runs",
        replace(
            ALWAYS_CRASHES, unit_remains_active=True, stop=CommandBehaviour(exits_after_s=None)
        ),
        expected_starts=3,
    ),
    failure_case(
        "crash-loop",
        "systemd is about to start it",
        replace(ALWAYS_CRASHES, restarts_on_crash=True, restart_delay_s=9.0),
        expected_starts=1,
    ),
    failure_case(
        "broker-down",
        "configuration error changes with each start",
        replace(ALWAYS_CRASHES, logged_error="at {}"),
        expected_starts=4,
    ),
    failure_case(
        "broker-down",
        "only the registry shows the broker",
        BrokerBehaviour(is_process_visible=False),
        expected_starts=0,
        error_pattern="host has probably started it",
        faults=(
            fault_after_stop(FaultKind.SSH_REFUSED, delay_s=JUST_AFTER_STOP_S, duration_s=FOREVER),
            fault_after_stop(FaultKind.PROXY_DOWN, delay_s=JUST_AFTER_STOP_S, duration_s=FOREVER),
        ),
    ),
    failure_case(
        "broker-cannot-start",
        "invalid configuration",
        replace(ALWAYS_CRASHES, logged_error="wrong"),
        expected_starts=2,
        error_pattern=CONFIG_ERROR,
        time_limit_s=600,
    ),
    failure_case(
        "broker-cannot-start",
        "invalid configuration, and the start command fails",
        replace(
            ALWAYS_CRASHES,
            logged_error="wrong",
            start_attempts=[CommandBehaviour(takes_effect=True, exit_code=1)] * 9,
        ),
        expected_starts=2,
        error_pattern=CONFIG_ERROR,
        time_limit_s=600,
    ),
    failure_case(
        "broker-cannot-start",
        "invalid configuration, and systemd restarts the broker",
        replace(ALWAYS_CRASHES, logged_error="wrong", restarts_on_crash=True),
        expected_starts=1,
        error_pattern=CONFIG_ERROR,
        time_limit_s=600,
    ),
]


@parametrize_cases(FAILED_RESTARTS)
def test_failed_restart_ends_in_time_and_reports_the_broker_state(
    make_restart: MakeRestart, case: RestartCase
) -> None:
    harness = case.make_harness(make_restart)

    with pytest.raises(RollingRestartError, match=case.error_pattern or None) as raised:
        harness.stop_and_start()

    assert raised.value.code == case.error_code
    assert len(harness.start_times_s) == case.expected_starts
    # Only a unit that stays active without a process needs a second stop command.
    assert len(harness.world.stops) == 1 or case.error_pattern == "Its unit is still active"

    allowed_s = case.time_limit_s + 62  # A last start attempt may take another minute.
    if harness.machine.is_down:
        # The wait is extended while no start command can reach the host.
        allowed_s += HOST_AWAY_LIMITS * case.time_limit_s
    assert harness.since_stop_s < allowed_s
    # The final message normally suggests running the start command. start_fails suppresses that
    # advice, and must be set exactly when the error says that this command failed.
    assert harness.restart.status.start_fails is ("may show more detail" in str(raised.value))


@ONLY_WITH_METRICS
def test_start_that_would_restart_a_hidden_process_is_sent_once(
    make_restart: MakeRestart,
) -> None:
    """The new process is hidden on its host and serves no metrics within the 120 s limit.

    It may be recovering its logs. The start command acts like `systemctl restart`, so a retry would
    make that recovery start over.
    """
    harness = make_restart(
        BrokerBehaviour(is_process_visible=False, start_is_restart=True, responds_after_s=500.0)
    )
    with pytest.raises(BrokerDown):
        harness.stop_and_start()
    assert len(harness.start_times_s) == 1


def test_failed_starts_are_retried_with_backoff(make_restart: MakeRestart) -> None:
    """Every start command fails. The delay doubles from 15 s, so three retries fit the 120 s limit.

    Each failure gets a warning with the command's output. All but the last announce the next retry.
    """
    harness = make_restart(
        broker_with_starts(*[replace(FAILING_START, stdout="no space left")] * 9)
    )

    with pytest.raises(BrokerDown):
        harness.stop_and_start()

    assert harness.retry_delays_s == pytest.approx([15, 30, 60], abs=2)
    assert harness.restart.status.is_down
    assert "".join(harness.warnings).count("no space left") == len(harness.start_times_s)

    failures = [line for line in harness.warnings if "the start command failed" in line]
    assert "in 15 s" in failures[0]
    assert "in 30 s" in failures[1]
    assert "in 60 s" in failures[2]
    assert "retrying in" not in failures[-1]


def test_bug_that_loses_the_start_result_does_not_leave_the_broker_down(
    make_restart: MakeRestart,
) -> None:
    """Reading the result of the first start command raises an unexpected exception.

    That command starts nothing, and neither does the next. The run must retry until the broker is
    back.
    """
    harness = make_restart(broker_with_starts(NO_EFFECT))
    lost_result = Future[CommandResult]()
    lost_result.set_exception(ValueError("a bug"))
    real_start = harness.host.start

    def lose_first_result(_limit: float) -> HostCommand:
        harness.host.start = real_start  # type: ignore[method-assign]
        return HostCommand(lost_result, still_runs=lambda: False)

    harness.host.start = lose_first_result  # type: ignore[method-assign]

    harness.stop_and_start()

    assert harness.server.registered


def test_bugs_in_the_observer_do_not_leave_the_broker_down(make_restart: MakeRestart) -> None:
    harness = make_restart()
    harness.restart.prepare_stop()
    fails_until = harness.clock.now() + 30

    def fail_for_30_s(function: Callable[..., Any]) -> Any:
        def wrapper(*args: Any, **kwargs: Any) -> Any:
            if harness.clock.now() < fails_until:
                raise ValueError("a bug")
            return function(*args, **kwargs)

        return wrapper

    harness.host.find_process = fail_for_30_s(harness.host.find_process)  # type: ignore[method-assign]
    harness.host.observe_process = fail_for_30_s(harness.host.observe_process)  # type: ignore[method-assign]
    harness.roll.registry.observe = fail_for_30_s(harness.roll.registry.observe)  # type: ignore[method-assign]

    Stop(harness.restart).run(no_blocker)
    harness.start()

    assert harness.server.registered
    assert len(harness.start_times_s) == 1


@pytest.mark.parametrize(
    ("behaviour", "expected_codes"),
    [
        pytest.param(
            broker_with_stop(exits_after_s=9.0, connection_breaks=True),
            ["stop-end-not-seen"],
            id="connection of the stop breaks",
        ),
        pytest.param(
            broker_with_starts(CommandBehaviour(exits_after_s=3.0, connection_breaks=True)),
            ["start-end-not-seen"],
            id="connection of the start breaks",
        ),
        pytest.param(
            broker_with_starts(CommandBehaviour(effect_after_s=95.0, exits_after_s=96.0)),
            [],
            id="a start may take the whole time limit",
        ),
    ],
)
def test_command_with_an_unknown_result_is_not_reported_as_failed(
    make_restart: MakeRestart, behaviour, expected_codes
) -> None:
    """A command loses its connection or is very slow, but it works and the broker comes back.

    A lost connection gets a warning that the command's exit was not seen. No warning says "failed".
    """
    harness = make_restart(behaviour)

    harness.stop_and_start()

    assert harness.codes == expected_codes
    assert "failed" not in "".join(harness.warnings)


def test_restarting_start_command_is_not_sent_after_the_guard_started_the_broker(
    make_restart: MakeRestart,
) -> None:
    """During an SSH outage, the guard misses the tool's heartbeats and starts the broker.

    The start command acts like `systemctl restart`, so it would stop that new JVM. The tool must
    not send the command when SSH works again.
    """
    harness = make_restart(
        BrokerBehaviour(start_is_restart=True, responds_after_s=60.0),
        fault_after_stop(FaultKind.SSH_REFUSED, delay_s=JUST_AFTER_STOP_S, duration_s=97),
    )

    harness.stop_and_start()

    assert harness.start_times_s == []
    assert len(harness.server.jvms) == 2


@pytest.mark.parametrize(("has_guard", "expected_starts"), [(True, 0), (False, 1)])
def test_broker_is_started_only_once_after_an_ssh_outage(
    make_restart: MakeRestart, has_guard: bool, expected_starts: int
) -> None:
    """The host is unreachable for 200 s while the broker is stopped.

    If the host has a guard, the guard starts the broker and the tool must send no start command.
    Otherwise, the tool sends one after the outage. In both cases, the broker gets exactly one new
    JVM.
    """
    harness = make_restart(BrokerBehaviour(start_is_restart=True, guard_survives_logout=has_guard))

    harness.stop()

    harness.machine.become_unreachable(200.0, is_slow=False)
    harness.start()

    assert len(harness.start_times_s) == expected_starts
    assert len(harness.server.jvms) == 2
    # The start is attempted many times, but each message is printed only once.
    assert harness.codes.count("start-not-sent") == 1
    assert harness.world.output.count(": starting it\n") == 1


@ONLY_WITHOUT_METRICS
def test_time_limit_is_not_extended_for_a_member_with_an_unreachable_host(
    make_restart: MakeRestart,
) -> None:
    """SSH fails for good after the start command was sent, and the broker then registers.

    The run cannot confirm the new process. It has no start left to send, so it gives up at the
    usual 120 s limit instead of waiting longer for the host.
    """
    harness = make_restart(
        BrokerBehaviour(registers_after_s=10.0),
        fault_after_stop(FaultKind.SSH_REFUSED, delay_s=8, duration_s=FOREVER),
    )
    with pytest.raises(BrokerDown, match="so it is probably running"):
        harness.stop_and_start()
    assert harness.since_stop_s < 125


@pytest.mark.parametrize(
    ("identification", "crashes_after_s"), [(BY_METRICS, 3.0), (BY_HOST, 0.05)]
)
def test_process_that_was_seen_to_exit_is_started_again_after_15_s(
    identification, crashes_after_s
) -> None:
    """The start command succeeds, but the new process crashes.

    The run sees the crash, in the metrics or in the systemd unit. It therefore retries 15 s later,
    instead of waiting the 60 s that it allows for a start without any visible effect.
    """
    harness = RestartHarness(
        identification,
        BrokerBehaviour(
            crashes_after_s=(crashes_after_s,), is_process_visible=identification == BY_HOST
        ),
        time_limit_s=600,
    )
    # Pretend that the old process exited long ago. If it might have outlived the start command,
    # the retry would come after 15 s even if the crash went undetected.
    harness.restart.observer.process.gone_at = 0.0

    harness.stop_and_start()

    assert harness.retry_delays_s == pytest.approx([15 + crashes_after_s], abs=1.5)

    harness.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_no_start_is_sent_while_systemd_restarts_a_process_that_no_check_sees(
    make_restart: MakeRestart,
) -> None:
    """Twelve new processes crash too quickly for a check to see them.

    systemd restarts the broker 5.1 s after each crash, so the crashes take over a minute. The run
    postpones its retry whenever systemd's restart counter rises, so it sends only the first start.
    """
    harness = make_restart(
        BrokerBehaviour(crashes_after_s=(0.01,) * 12, restarts_on_crash=True, restart_delay_s=5.1),
        time_limit_s=600,
    )

    harness.stop_and_start()

    assert len(harness.start_times_s) == 1
    assert harness.since_stop_s > 60


# Detecting that the old process has exited


def test_no_start_is_sent_while_the_registration_of_a_killed_process_lingers(
    make_restart: MakeRestart,
) -> None:
    """The stop command kills the broker, which stays registered until its session expires.

    The run sends the start command only after `stop` returns. `stop` must therefore wait until the
    session has expired.
    """
    harness = make_restart(
        BrokerBehaviour(stop=CommandBehaviour(takes_effect=False, kills_after_s=0.0))
    )
    harness.stop()
    assert harness.since_stop_s >= harness.world.session_s


def test_unreachable_host_does_not_prove_the_stop_and_is_reported_once(
    make_restart: MakeRestart,
) -> None:
    """SSH fails for 30 s right after the stop command, while the broker is shutting down.

    Only the host can confirm the exit, so `stop` waits out the outage. The failed checks get one
    warning.
    """
    harness = make_restart(
        BrokerBehaviour(guard_survives_logout=False, stop=CommandBehaviour()),
        fault_after_stop(FaultKind.SSH_REFUSED, delay_s=0.2, duration_s=30),
    )

    harness.stop()

    assert harness.since_stop_s >= 30

    check_warnings = [
        line for line in harness.warnings if "its process could not be checked: " in line
    ]
    assert len(check_warnings) == 1


@ONLY_WITH_METRICS
def test_cached_metrics_of_the_old_process_do_not_delay_the_start(
    make_restart: MakeRestart,
) -> None:
    """The metrics proxy keeps serving the old process's metrics from a 90 s cache.

    The registry and the host show the exit, so `stop` returns without waiting for the cache to
    expire.
    """
    harness = make_restart(BrokerBehaviour(metrics_cache_s=90.0))
    harness.stop()
    assert harness.since_stop_s < 10


@ONLY_WITH_METRICS
def test_older_process_is_not_mistaken_for_the_started_one(
    make_restart: MakeRestart, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The first start has no effect, and a node of another cluster runs on the same host.

    The run retries a start only if the broker has no new process. The other node's process is older
    than the stop command, so the run must ignore it and send a second start.
    """
    # The host has no systemd unit.
    monkeypatch.setattr(Machine, "_unit_lines", lambda *_: iter(()))
    harness = make_restart(broker_with_starts(NO_EFFECT))
    harness.machine.has_foreign_node = harness.machine.shows_foreign_node = True

    harness.stop_and_start()

    assert len(harness.start_times_s) == 2


def test_slow_registry_gets_a_longer_timeout(make_restart: MakeRestart) -> None:
    """The timeout (``patience``) is three times the response time measured before the stop."""
    harness = make_restart()
    observe = harness.roll.registry.observe

    def observe_slowly(*request: Any) -> Any:
        harness.clock.sleep(2.0)
        return observe(*request)

    harness.roll.registry.observe = observe_slowly  # type: ignore[method-assign]
    harness.restart.prepare_stop()

    assert 6.0 <= harness.restart.observer.patience < 9.0


def test_metrics_are_not_read_from_a_member_that_is_stopping(make_restart: MakeRestart) -> None:
    """The broker stays registered for the first 20 s of its shutdown.

    Reading metrics is expensive for a stopping broker, so the run skips them during that time.
    After 19 s, the latest reading must still be the one from before the stop.
    """
    harness = make_restart(
        BrokerBehaviour(unregisters_after_s=20.0, stop=CommandBehaviour(exits_after_s=30.0))
    )
    read_times: list[float] = []
    harness.clock.call_later(19, lambda: read_times.append(harness.world.proxies[0].read_at))

    harness.stop()

    assert read_times[0] <= harness.world.stops[0].at


@ONLY_WITH_METRICS
def test_next_check_comes_early_only_if_the_registration_changes(
    make_restart: MakeRestart,
) -> None:
    """`rest` waits 0.5 s between two full checks, and polls only the registration meanwhile."""
    harness = make_restart()
    command: Any = SimpleNamespace(has_unread_result=False)
    harness.restart.limits = replace(harness.restart.limits, registration_poll=0.1)
    harness.restart.prepare_stop()
    evidence = harness.restart.check()

    def seconds_until_next_check() -> float:
        started_at = harness.clock.now()
        harness.restart.rest(evidence, command)
        return harness.clock.now() - started_at

    # Nothing changes, so the wait runs its full length.
    assert seconds_until_next_check() >= 0.5

    # The broker unregisters, which ends the wait at the next poll.
    harness.server.lose_session()
    assert seconds_until_next_check() < 0.5

    # The stop or start command has just exited, which skips the wait.
    command.has_unread_result = True
    assert seconds_until_next_check() == 0


@ONLY_WITH_METRICS
def test_unresponsive_registry_is_not_polled_again_before_the_next_check(make_restart: MakeRestart):
    """`rest` waits 0.5 s between two checks, and normally polls the registry every 0.1 s.

    Here the first poll returns nothing about the broker, so the wait continues without further
    polls.
    """
    harness = make_restart()
    requests = []
    harness.restart.limits = replace(harness.restart.limits, registration_poll=0.1)
    harness.restart.prepare_stop()
    evidence = harness.restart.check()
    started_at = harness.clock.now()

    def observe_nothing(*request: object) -> dict[int, Membership]:
        requests.append(request)
        return {}

    harness.roll.registry.observe = observe_nothing
    harness.restart.rest(evidence, SimpleNamespace(has_unread_result=False))

    assert len(requests) == 1
    assert harness.clock.now() - started_at == pytest.approx(0.5)


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize(
    ("behaviour", "faults", "was_clean", "expected_codes", "expected_text"),
    [
        pytest.param(HEALTHY_BROKER, [], True, [], "", id="controlled shutdown"),
        pytest.param(
            HEALTHY_BROKER,
            [fault_after_stop(FaultKind.CRASHES, delay_s=0.1)],
            False,
            ["stop-was-not-clean"],
            "had an unclean",
            id="crash",
        ),
        pytest.param(
            broker_with_stop(exits_after_s=30.0),
            [],
            None,
            ["stop-hangs"],
            "",
            id="stop command hangs",
        ),
        pytest.param(
            BrokerBehaviour(stop=CommandBehaviour(kills_after_s=0.1)),
            [],
            False,
            ["killed-while-stopping"],
            "had an unclean",
            id="stop command kills",
        ),
        pytest.param(
            broker_with_stop(kills_after_s=0.1, exits_after_s=30.0),
            [],
            None,
            ["stop-hangs", "killed-while-stopping"],
            "may have had an",
            id="stop command kills and hangs",
        ),
    ],
)
def test_unclean_shutdown_is_reported_once_and_only_as_far_as_known(
    make_restart: MakeRestart, behaviour, faults, was_clean, expected_codes, expected_text
) -> None:
    """The broker shuts down cleanly, crashes or is killed, and the run checks which on its host.

    While the stop command hangs, no connection is free for that check. ``was_clean`` is then None
    (unknown), and a killed broker only "may have had" an unclean shutdown.
    """
    harness = make_restart(behaviour, *faults)

    stop_result = harness.stop()

    assert stop_result.was_clean is was_clean
    assert harness.codes == expected_codes
    assert expected_text in "".join(harness.warnings)


def test_exit_just_before_the_time_limit_is_a_successful_stop(make_restart: MakeRestart) -> None:
    """The process exits within the 120 s limit, but its stop command runs past the limit.

    The run has seen the process exit, so it must report no problem.
    """
    harness = make_restart(
        BrokerBehaviour(exits_after_s=113.0, stop=CommandBehaviour(exits_after_s=125.0))
    )
    assert harness.stop().problem == ""
    assert harness.since_stop_s > 120


def test_guard_that_cannot_be_armed_is_reported(make_restart: MakeRestart) -> None:
    harness = make_restart()
    harness.host._node.shell.talk = raising(SshError("no more sessions"))  # type: ignore[method-assign]

    harness.stop()

    assert harness.codes == ["no-guard"]
    assert "no more sessions" in harness.warnings[0]


# Stop commands that have no effect, or stop the wrong node


@pytest.mark.parametrize(
    ("exit_code", "expected_code"), [(0, "stop-does-nothing"), (3, "stop-failed")]
)
def test_stop_without_effect_is_reported_early_and_monitored_until_the_limit(
    make_restart: MakeRestart, exit_code: int, expected_code: str
) -> None:
    """The stop command exits, but the broker keeps running.

    The run must warn within 20 s. The broker could still stop later, so the run monitors it for the
    whole 120 s time limit before it aborts.
    """
    codes_after_20_s: list[str] = []
    harness = make_restart(BrokerBehaviour(stop=replace(STOP_WITHOUT_EFFECT, exit_code=exit_code)))
    harness.clock.call_later(20, lambda: codes_after_20_s.extend(harness.codes))

    with pytest.raises(EndedEarly):
        harness.stop()

    assert codes_after_20_s == harness.codes == [expected_code]
    assert harness.since_stop_s >= 120


def test_stop_may_take_effect_after_its_command_has_exited(make_restart: MakeRestart) -> None:
    """The stop command exits after 3 s, but the shutdown begins only after 12 s.

    That is within the 15 s that a command gets to show an effect, so nothing is reported.
    """
    harness = make_restart(broker_with_stop(effect_after_s=12.0))
    assert harness.stop().problem == ""
    assert harness.codes == []


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize("is_shutdown_detectable", [True, False])
def test_broker_that_may_still_stop_is_not_reported_as_up(
    make_restart: MakeRestart, is_shutdown_detectable: bool
) -> None:
    """The stop command hits both brokers on a host, but broker 1 never finishes its shutdown.

    Broker 1 is still registered at the time limit. The error must warn that it may yet go down, and
    no warning may claim that the command did nothing.
    """
    never_finishes_shutdown = BrokerBehaviour(
        unregisters_after_s=FOREVER,
        is_shutdown_detectable=is_shutdown_detectable,
        stop=CommandBehaviour(stops_nodes=ALL_NODES),
    )
    harness = make_restart(never_finishes_shutdown, brokers_on_host=2)

    with pytest.raises(BrokerDown, match="It may still stop, and then be DOWN") as raised:
        harness.stop()

    assert raised.value.code == "stop-still-at-work"
    assert harness.codes == []


def test_stop_is_blocked_until_the_broker_has_been_checked(make_restart: MakeRestart) -> None:
    """`prepare_stop` has not been called, so ``blocker`` gives a reason not to stop the broker."""
    assert make_restart(HEALTHY_BROKER).restart.blocker


def test_stop_is_blocked_during_an_external_shutdown(make_restart: MakeRestart) -> None:
    harness = make_restart(BrokerBehaviour(unregisters_after_s=60.0))
    harness.restart.prepare_stop()

    assert harness.restart.blocker == ""

    harness.server.terminate()
    harness.restart.prepare_stop()
    assert "it is being stopped from outside this run: pid 100" in harness.restart.blocker


def test_stop_of_the_wrong_node_is_reported_early(make_restart: MakeRestart) -> None:
    """The stop command stops broker 2 instead, which is reported long before the 120 s limit."""
    behaviour = broker_with_stop(stops_nodes=OTHER_NODE, takes_effect=True)
    momentary_freeze = fault_after_stop(
        FaultKind.FREEZES, delay_s=0.5, duration_s=0.0, node_index=1
    )
    harness = make_restart(behaviour, momentary_freeze, brokers_on_host=2)

    with pytest.raises(EndedEarly) as raised:
        harness.stop()

    assert raised.value.code == "stopped-another-node"
    assert harness.restart.neighbours.stopped_instead == [2]
    assert "another cluster" not in str(raised.value)
    assert harness.since_stop_s < 20


def test_frozen_neighbour_is_not_reported_as_wrongly_stopped(make_restart: MakeRestart) -> None:
    """Broker 1's stop command does nothing. Broker 2, on the same host, happens to freeze.

    Broker 2 leaves the cluster, but its process keeps running. The run blames the stop command only
    if that process is gone, so it must report that the command had no effect.
    """
    behaviour = broker_with_stop(stops_nodes=OTHER_NODE, takes_effect=False)
    neighbour_freezes = fault_after_stop(
        FaultKind.FREEZES, delay_s=0.5, duration_s=200.0, node_index=1
    )
    harness = make_restart(behaviour, neighbour_freezes, brokers_on_host=2)

    with pytest.raises(EndedEarly) as raised:
        harness.stop()

    assert raised.value.code == "stop-had-no-effect"
    assert harness.restart.neighbours.stopped_instead == []
    assert "another cluster" not in str(raised.value)
    assert harness.since_stop_s >= 20


@pytest.mark.parametrize(
    ("identification", "is_process_visible"),
    # If the broker's process is hidden, the run monitors the other node's process by mistake.
    [(BY_HOST, False), (BY_HOST_WITH_EXPORTER, False), (BY_HOST, True), (BY_METRICS, True)],
)
@pytest.mark.parametrize(
    ("start_is_restart", "expected_starts", "expected_text"),
    [(False, 1, "The start command was sent"), (True, 0, "Start that process")],
)
def test_node_of_another_cluster_is_started_again(
    identification: str, is_process_visible: bool, start_is_restart, expected_starts, expected_text
) -> None:
    """The stop command misses the broker, and stops a node of another cluster on the same host.

    The run aborts early, and sends the start command to bring that node back. If that command would
    restart the running broker, the run asks the operator to start the node instead.
    """
    stop = CommandBehaviour(stops_nodes=FOREIGN_NODE, exits_after_s=3.0)
    harness = RestartHarness(
        identification,
        BrokerBehaviour(
            is_process_visible=is_process_visible, start_is_restart=start_is_restart, stop=stop
        ),
    )

    with pytest.raises(EndedEarly, match=f"possibly a node of another cluster. {expected_text}"):
        harness.stop()

    assert len(harness.start_times_s) == expected_starts
    assert harness.since_stop_s < 20

    harness.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_start_that_undoes_a_wrong_stop_is_awaited_for_at_most_15_s(
    make_restart: MakeRestart,
) -> None:
    """`undo_stop` sends the start command to bring back a node that was stopped by mistake.

    That command hangs here. `undo_stop` gives up waiting after 15 s, and reports that it was sent.
    """
    harness = make_restart()
    started_at = harness.clock.now()
    # This Future never completes.
    harness.host.start = lambda _limit: HostCommand(Future(), still_runs=lambda: True)

    assert harness.restart.commands.undo_stop()
    assert harness.clock.now() - started_at == 15


def test_neighbour_is_reported_as_also_stopped_only_if_its_host_confirms_it(
    make_restart: MakeRestart,
) -> None:
    """Broker 1's stop command also stops broker 2, which shares its host.

    Broker 2 is listed as stopped only if the host confirms that its process is gone. It is listed
    as "unseen" while the host does not respond.
    """
    harness = make_restart(broker_with_stop(stops_nodes=ALL_NODES), brokers_on_host=2)

    harness.stop_and_start()

    neighbours = neighbours_of(harness.roll, harness.broker, batch=())
    neighbour = harness.other_server

    def stopped_and_unseen_ids() -> tuple[list[int], list[int]]:
        return neighbours.find_stopped(is_proof_needed=True), neighbours.unseen

    assert stopped_and_unseen_ids() == ([2], [])

    batch = [harness.roll.brokers[2]]  # A broker in the batch was stopped on purpose.
    assert (
        neighbours_of(harness.roll, harness.broker, batch=batch).find_stopped(is_proof_needed=True)
        == []
    )

    # A host that hides the process cannot prove that the process has exited.
    neighbour.behaviour = replace(neighbour.behaviour, is_process_visible=False)
    assert stopped_and_unseen_ids() == ([], [])

    neighbour.behaviour = HEALTHY_BROKER
    harness.host.guard.rest()  # disarm the guard, so that it does not start broker 2
    # An unreachable host proves nothing, so it is queried again later.
    harness.machine.become_unreachable(5.0, is_slow=False)
    assert stopped_and_unseen_ids() == ([], [2])

    # The host is reachable again.
    harness.clock.sleep(60)
    assert stopped_and_unseen_ids() == ([2], [])


@ONLY_WITHOUT_METRICS
def test_neighbour_that_was_also_stopped_gets_no_stop_command(make_restart: MakeRestart) -> None:
    """Broker 1's stop also stops broker 2, whose new process crashes but leaves its unit active.

    The run normally resets such a unit with a stop command. Here that could stop broker 1 again, so
    the run reports broker 2 as down instead.
    """
    harness = make_restart(broker_with_stop(stops_nodes=ALL_NODES), brokers_on_host=2)
    harness.other_server.behaviour = BrokerBehaviour(
        crashes_after_s=(2.0,),
        unit_remains_active=True,
        stop=CommandBehaviour(stops_nodes=ALL_NODES),
    )

    harness.stop_and_start()

    neighbour_restart = restart_of(harness.roll, harness.roll.brokers[2])
    with pytest.raises(BrokerDown, match="Its unit is still active"):
        Start(neighbour_restart, stopped_by=harness.restart).run()

    assert len(harness.world.stops) == 1
    assert harness.server.registered


def test_only_nodes_on_the_same_machine_are_started_with_a_broker_and_only_once(
    make_restart: MakeRestart,
) -> None:
    """Brokers 2 and 3 go down after broker 1's stop, and starts do nothing for brokers 1 and 2.

    The stop may have hit broker 2, so it gets one start command, however often broker 1's is
    retried. Broker 3 is on another machine, and gets none.
    """
    harness = make_restart(STARTS_HAVE_NO_EFFECT, brokers_on_host=2)
    harness.other_server.behaviour = STARTS_HAVE_NO_EFFECT

    harness.stop()

    for server in harness.world.servers[1:]:  # Broker 2 shares the machine, and broker 3 does not.
        server.crash(server.jvm)
    with pytest.raises(BrokerDown):
        harness.start()

    other_started_servers = [
        start.server for start in harness.world.starts if start.server is not harness.server
    ]
    assert other_started_servers == [harness.other_server]


def test_absent_node_is_undetermined_if_its_host_never_responded(
    make_restart: MakeRestart,
) -> None:
    """Broker 2 has left the cluster, and its host has never responded to the tool.

    The tool cannot tell whether broker 2 shares broker 1's machine, where broker 1's stop command
    could have hit it. Broker 2 is therefore listed as undetermined, not as stopped.
    """
    harness = make_restart()
    # Broker 2 is outside the plan, so its machine id was never read.
    harness.roll.hosts[2]._prober.machine = None
    harness.world.machine_of(harness.other_server).become_unreachable(60.0, is_slow=False)
    harness.other_server.crash(harness.other_server.jvm)
    harness.clock.sleep(30)  # long enough for broker 2's registration to expire
    neighbours = neighbours_of(harness.roll, harness.broker, batch=())

    # Even the lenient search, which accepts a hidden process as stopped, needs a response.
    stopped_ids = neighbours.find_stopped(is_proof_needed=False)
    undetermined_ids = neighbours.unseen

    assert stopped_ids == []
    assert undetermined_ids == [2]


def test_node_that_died_on_another_host_is_not_blamed_on_the_stop_command(
    make_restart: MakeRestart,
) -> None:
    """Broker 2 crashes on another machine at the moment of broker 1's stop, by coincidence."""
    harness = make_restart(
        HEALTHY_BROKER, fault_after_stop(FaultKind.CRASHES, delay_s=0, node_index=1)
    )

    harness.stop_and_start()

    harness.clock.sleep(20)  # long enough for broker 2's registration to expire
    assert (
        neighbours_of(harness.roll, harness.broker, batch=()).find_stopped(is_proof_needed=True)
        == []
    )


@ONLY_WITHOUT_METRICS
def test_broker_with_a_misidentified_process_is_started_and_seen_back(
    make_restart: MakeRestart,
) -> None:
    """The broker leaves the cluster, but the process that the run monitors keeps running.

    The run concludes that this process belongs to the other broker on the host, and continues
    without waiting out the 120 s limit. A 28 s freeze and an ineffective stop simulate this.
    """
    harness = make_restart(
        BrokerBehaviour(stop=STOP_WITHOUT_EFFECT),
        fault_after_stop(FaultKind.FREEZES, delay_s=0, duration_s=28),
        brokers_on_host=2,
    )

    stop_result = harness.stop()

    assert "which this run identified as its process" in stop_result.problem
    assert stop_result.code == "process-mistaken"
    assert harness.since_stop_s < 30

    # The start succeeds once the freeze is over and the broker has registered again.
    harness.start()
    assert harness.since_stop_s < 40
    assert harness.codes == ["process-mistaken"]

    # The unchanged process is accepted as back, unless it is shutting down.
    evidence = harness.restart.check()
    evidence_of_shutdown = replace(
        evidence, reading=replace(evidence.reading, host_says_stopping=True)
    )
    assert harness.restart.is_back(evidence)
    assert not harness.restart.is_back(evidence_of_shutdown)


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize(
    ("is_shutdown_detectable", "stop_delay_s", "brokers_on_host", "expected_starts"),
    [
        pytest.param(True, 48.0, 2, 2, id="not shutting down, so it may be the neighbour's"),
        pytest.param(True, 0.0, 2, 1, id="visibly shutting down"),
        pytest.param(False, 48.0, 2, 1, id="shutdown cannot be detected"),
        pytest.param(True, 48.0, 1, 1, id="only broker on its host"),
    ],
)
def test_hanging_process_is_waited_for_if_it_belongs_to_the_broker(
    make_restart: MakeRestart,
    is_shutdown_detectable: bool,
    stop_delay_s: float,
    brokers_on_host: int,
    expected_starts: int,
) -> None:
    """The broker leaves the cluster at once, but its process exits only 50 s after the stop.

    The process begins its shutdown after ``stop_delay_s``. The run normally waits for the exit, and
    then one start command is enough.

    The first case is the exception. The host has a second broker, and shows that the process is not
    shutting down. The run concludes that it is watching the other broker's process, and sends the
    start command early. That command does nothing while the old process runs, so the run needs a
    second one.
    """
    hanging_broker = BrokerBehaviour(
        exits_after_s=50.0 - stop_delay_s,
        is_shutdown_detectable=is_shutdown_detectable,
        stop=CommandBehaviour(effect_after_s=stop_delay_s),
    )
    harness = make_restart(
        hanging_broker,
        fault_after_stop(FaultKind.FREEZES, delay_s=0, duration_s=stop_delay_s),
        brokers_on_host=brokers_on_host,
    )

    harness.stop_and_start()

    assert harness.server.registered
    assert len(harness.start_times_s) == expected_starts
    assert harness.start_times_s[-1] >= 50


# Cases in which no stop or start command is sent


def failed_configuration_check(*_args: object) -> Iterator[str]:
    yield from ("check_begun", f"check_broken {CONFIG_ERROR}", "check_finished", "mark 2")


def make_host_unreachable(harness: RestartHarness) -> None:
    harness.machine.become_unreachable(99.0, is_slow=False)


def make_broker_unresponsive(harness: RestartHarness) -> None:
    harness.server.jvm.is_responding = False


def expire_broker_session(harness: RestartHarness) -> None:
    harness.server.lose_session()


def make_registry_unreachable(harness: RestartHarness) -> None:
    harness.world.registry_unreachable_until = FOREVER


def break_configuration(harness: RestartHarness) -> None:
    harness.machine._configuration = failed_configuration_check


@pytest.mark.parametrize(
    ("inject_fault", "expected_code"),
    [
        (make_host_unreachable, "ssh-unreachable"),
        (make_broker_unresponsive, "broker-not-verified"),
        (expire_broker_session, "broker-not-verified"),
        (make_registry_unreachable, "registry-unreachable"),
        (break_configuration, "configuration-broken"),
    ],
)
def test_broker_that_is_not_seen_running_is_not_stopped(
    make_restart: MakeRestart, inject_fault: Callable[[RestartHarness], None], expected_code: str
) -> None:
    harness = make_restart()
    inject_fault(harness)
    harness.clock.sleep(0.3)

    with pytest.raises(EndedEarly, match="was not stopped") as raised:
        harness.stop()

    assert harness.world.stops == []
    assert raised.value.code == expected_code


@pytest.mark.parametrize(
    ("make_restart", "reason"),
    [(BY_METRICS, "the process found during preflight"), (BY_HOST, "it may not be running")],
    indirect=["make_restart"],
)
def test_broker_is_not_stopped_if_its_host_no_longer_shows_its_process(
    make_restart: MakeRestart, reason: str
) -> None:
    harness = make_restart()
    harness.server.behaviour = BrokerBehaviour(is_process_visible=False)

    with pytest.raises(EndedEarly, match=reason):
        harness.stop()

    assert harness.world.stops == []


def test_stop_that_comes_too_late_is_not_sent(make_restart: MakeRestart) -> None:
    """`find_blocker` runs right before the stop is sent, and reports that the run was delayed.

    The stop must be cancelled with that reason, and be recorded as not sent.
    """
    harness = make_restart()

    with pytest.raises(EndedEarly, match="was not stopped: .* was not sent: held up"):
        harness.stop(find_blocker=lambda: "held up for 600 s")

    assert harness.world.stops == []
    assert not harness.restart.commands.may_have_sent_stop


@pytest.mark.parametrize(
    ("fault", "expected_starter"),
    [
        (fault_after_stop(FaultKind.STARTED_EXTERNALLY, delay_s=4), "something other"),
        (fault_after_stop(FaultKind.TOOL_SUSPENDED, delay_s=1, duration_s=150), "its host, which"),
    ],
)
def test_externally_started_broker_is_not_started_again(
    make_restart: MakeRestart, fault: Fault, expected_starter: str
) -> None:
    """The broker is back before the run has seen it stop, so the run sends no start command.

    Either another user started it, or the guard on its host did while the tool was suspended. The
    reported problem says which.
    """
    harness = make_restart(broker_with_stop(exits_after_s=10.0), fault)

    assert f"was started by {expected_starter}" in harness.stop().problem

    harness.start()
    assert harness.start_times_s == []
    # No start command was sent, so the process cannot predate one.
    assert not harness.restart.is_older_than_start()


@pytest.mark.parametrize("is_started_externally", [True, False])
def test_process_older_than_the_start_command_is_detected(
    make_restart: MakeRestart, is_started_externally: bool
) -> None:
    """Either another user or the run launches the new process.

    The other user's process is 40 s old when the run sends its start command. The run must detect
    that its own command did not launch that process.
    """
    harness = make_restart()

    harness.stop()

    if is_started_externally:
        harness.server.launch()
        harness.clock.sleep(40)  # Simulate slow post-stop tasks.
    harness.start()

    assert harness.restart.is_older_than_start() is is_started_externally


# Detecting that the broker is back


@ONLY_WITH_METRICS
@pytest.mark.parametrize(
    ("broker_state", "expected_text"), [(6, "stopping"), (2, "recovering its logs")]
)
def test_broker_is_not_back_until_its_state_is_running(
    make_restart: MakeRestart, broker_state: int, expected_text: str
) -> None:
    """The new JVM registers, but its BrokerState metric never shows RUNNING.

    The run gives up at the 120 s limit and names the state. The JVM is alive, so it gets no second
    start.
    """
    harness = make_restart()

    harness.stop()

    def override_state(reading):
        if reading.metrics is None:
            return reading
        return replace(reading, metrics=replace(reading.metrics, state=broker_state))

    patch_readings(harness, override_state)

    with pytest.raises(BrokerDown, match=f"its new JVM is running, .*{expected_text}") as raised:
        harness.start()

    assert raised.value.code == "broker-still-starting"
    assert len(harness.start_times_s) == 1
    # This reminder comes once a minute, so only one precedes the limit.
    assert harness.world.output.count("still waiting until it is back") == 1


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize(
    ("has_process", "expected_text"),
    [
        # Another process responds on the port, so the broker is neither missing nor back.
        (False, "it is responding to requests .its unit kafka1.service .* has no processes"),
        (True, "its process is running, and it is not responding to requests .nobody listens"),
    ],
)
def test_broker_is_back_only_with_both_its_process_and_its_port(
    make_restart: MakeRestart, has_process: bool, expected_text: str
) -> None:
    """After the start, the broker is registered but lacks either a process or a responding port.

    The start fails, and the error says which is missing. A registered broker gets no second start.
    """
    harness = make_restart(broker_with_starts(CommandBehaviour(takes_effect=has_process)))

    harness.stop()

    # A new JVM opens its port after 1 s, so override the port's state just after that.
    harness.clock.call_later(1.2, lambda: register_broker(harness, port_responds=not has_process))
    with pytest.raises(BrokerDown, match=expected_text):
        harness.start()

    assert len(harness.start_times_s) == 1


def register_broker(harness: RestartHarness, port_responds: bool) -> None:
    harness.server.jvm.is_responding = port_responds
    harness.server.jvm.state = 3  # Kafka's BrokerState.RUNNING
    harness.server.czxid = 99  # A new czxid means a new registration.


@ONLY_WITH_METRICS
def test_registration_by_another_process_prevents_a_second_start(make_restart: MakeRestart) -> None:
    """The start command launches nothing, but another process registers with the broker's id.

    The run does not retry a start while the id is registered. It sees no new JVM either, so it
    reports the broker as down.
    """
    harness = make_restart(broker_with_starts(NO_EFFECT))

    harness.stop()

    harness.server.czxid = 99  # Another process registers with the broker's id.
    with pytest.raises(BrokerDown) as raised:
        harness.start()

    assert raised.value.code == "broker-down"
    assert len(harness.start_times_s) == 1


@ONLY_WITH_METRICS
def test_broker_is_only_possibly_down_if_the_metrics_source_is_unreachable(
    make_restart: MakeRestart,
) -> None:
    """The broker never starts, and the metrics proxy itself refuses connections.

    A refusal by the proxy says nothing about the broker, so the error says "may be DOWN", not "is
    DOWN".
    """
    harness = make_restart(STARTS_HAVE_NO_EFFECT)

    harness.stop()

    def refuse_at_the_source(reading):
        return replace(reading, refusal=Refusal.SOURCE) if reading.refusal else reading

    patch_readings(harness, refuse_at_the_source)

    with pytest.raises(BrokerDown, match="may be DOWN"):
        harness.start()


# The time limit


def test_task_duration_does_not_count_against_the_start_time_limit(
    make_restart: MakeRestart,
) -> None:
    # The startup takes 100 s of the 120 s time limit.
    harness = make_restart(BrokerBehaviour(registers_after_s=100.0))

    harness.stop()

    harness.clock.sleep(700)  # Simulate slow post-stop tasks.
    harness.start()

    assert harness.server.registered
    assert len(harness.start_times_s) == 1


# Brokers that exit during startup, and the errors in their logs


@pytest.mark.parametrize("refused_stops", [0, 1], ids=["at once", "not sent at first"])
def test_unit_that_stays_active_without_a_process_is_stopped_before_a_start(
    make_restart: MakeRestart, refused_stops: int
) -> None:
    """The new process crashes, but its systemd unit stays active, so another start does nothing.

    The run must reset the unit with a second stop command, even if SSH refuses that command once.
    """
    harness = make_restart(BrokerBehaviour(crashes_after_s=(2.0,), unit_remains_active=True))

    harness.stop()

    harness.machine.refused_stops = refused_stops
    harness.start()

    assert harness.server.registered

    if not refused_stops:
        _, second_stop = harness.world.stops
        first_start, second_start = harness.world.starts
        assert first_start.at < second_stop.at < second_start.at


def stub_log_errors(
    harness: RestartHarness, errors: LastLogErrors, read_duration_s: float = 0.0
) -> list[float]:
    """Make the broker's log contain ``errors``. Return a list that collects the read times."""
    read_times: list[float] = []

    def last_log_errors(*_args: object) -> LastLogErrors:
        read_times.append(harness.clock.now())
        harness.clock.sleep(read_duration_s)
        return errors

    harness.host.last_log_errors = last_log_errors  # type: ignore[method-assign]
    return read_times


def test_broker_that_is_fixed_during_the_second_read_of_its_log_comes_back(
    make_restart: MakeRestart,
) -> None:
    """Two new processes crash, and the run reads the same configuration error after each crash.

    A repeated error normally aborts the restart. Here, systemd launches a working third process
    while the run reads the log for the second time. The run must wait for that process.
    """
    harness = make_restart(
        BrokerBehaviour(crashes_after_s=(2.0, 2.0), restarts_on_crash=True), time_limit_s=600
    )
    read_times = stub_log_errors(
        harness, LastLogErrors((CONFIG_ERROR,), cause=CONFIG_ERROR), read_duration_s=4.0
    )

    harness.stop_and_start()

    assert len(read_times) == 2
    assert len(harness.start_times_s) == 1
    assert harness.server.registered


def test_restart_by_systemd_is_reported_without_a_restart_counter(
    make_restart: MakeRestart,
) -> None:
    harness = make_restart(
        BrokerBehaviour(
            crashes_after_s=(2.0,),
            restarts_on_crash=True,
            restart_delay_s=10.0,
            unit_counts_restarts=False,
        )
    )

    harness.stop_and_start()

    assert harness.codes == ["restarted-by-systemd"]
    assert "exited unexpectedly" in harness.warnings[0]
    assert "systemd is restarting it." in harness.warnings[0]


@ONLY_WITH_METRICS
def test_log_errors_are_reported_once_per_start_without_delaying_it(
    make_restart: MakeRestart,
) -> None:
    """Every start command exits with code 0 but launches nothing.

    The run retries such a start after 60, 120 and 240 s. It reads the broker's log once per start,
    and quotes the logged error. Each read takes 4 s, which must not delay the next retry.
    """
    harness = make_restart(
        broker_with_starts(*[CommandBehaviour(takes_effect=False, stdout="it runs already")] * 9),
        time_limit_s=600,
    )
    read_times = stub_log_errors(
        harness, LastLogErrors(("BindException: Address already in use",)), read_duration_s=4.0
    )

    with pytest.raises(BrokerDown, match="Its log says: BindException: Address already in use."):
        harness.stop_and_start()

    assert harness.codes == ["start-repeated"] * 3
    assert all("again. Its log says: BindException" in line for line in harness.warnings)
    assert "(output: it runs already)" in harness.warnings[0]
    assert harness.retry_delays_s == pytest.approx([60, 120, 240], abs=2)
    assert len(read_times) == len(harness.start_times_s)


@pytest.mark.parametrize(
    ("errors", "expected_text"),
    [(("it is wrong",), "Its log says: it is wrong"), ((), "Check its log")],
)
def test_unit_failure_is_reported_with_the_errors_in_its_log(
    make_restart: MakeRestart, errors, expected_text
) -> None:
    """The first new process crashes. The warning quotes its logged errors, if there are any."""
    harness = make_restart(BrokerBehaviour(crashes_after_s=(2.0,)))
    stub_log_errors(harness, LastLogErrors(errors), read_duration_s=0.0)

    harness.stop_and_start()

    (line,) = [line for line in harness.warnings if "is DOWN: its unit" in line]
    assert expected_text in line


def test_log_errors_of_a_slow_stop_are_not_attributed_to_the_start(
    make_restart: MakeRestart,
) -> None:
    """The stop takes nearly the whole 120 s limit, so the run reads the log and finds an error.

    The start then fails because the host is unreachable, and no guard starts the broker either.
    That failure must not quote the error from the shutdown.
    """
    harness = make_restart(BrokerBehaviour(exits_after_s=112.0, guard_survives_logout=False))
    read_times = stub_log_errors(harness, LastLogErrors(("still busy",)))

    harness.stop()

    assert len(read_times) == 1

    harness.machine.become_unreachable(FOREVER, is_slow=False)
    with pytest.raises(BrokerDown) as raised:
        harness.start()
    assert "still busy" not in str(raised.value)


# A broker that recovers its logs


def simulate_log_recovery(harness: RestartHarness, steps: list[LogRecovery]) -> None:
    """Make the metrics readings after the start report these recovery steps, one each."""

    def add_recovery(reading):
        if harness.start_times_s and steps and reading.metrics:
            return replace(reading, metrics=None, recovery=steps.pop(0))
        return reading

    patch_readings(harness, add_recovery)


@ONLY_WITH_METRICS
def test_log_recovery_progress_is_reported_on_each_change(make_restart: MakeRestart) -> None:
    """The metrics show the same recovery step twice, and then a second step.

    The progress updates show both steps in order, and no recovery (None) before and after them.
    """
    harness = make_restart()
    updates = list[Any]()
    first_step = LogRecovery(remaining=9, total=9)
    second_step = LogRecovery(remaining=4, total=9, left_s=8.0)
    simulate_log_recovery(harness, [first_step, first_step, second_step])
    subscriber: Any = SimpleNamespace(put=updates.append)
    harness.roll.report.subscribers.append(subscriber)

    harness.stop_and_start()

    recoveries = [update.records[0].recovery for update in updates if isinstance(update, Progress)]
    assert [recovery for recovery, _ in groupby(recoveries)] == [
        None,
        first_step,
        second_step,
        None,
    ]


@ONLY_WITH_METRICS
def test_wait_continues_while_log_recovery_makes_progress(make_restart: MakeRestart) -> None:
    harness = make_restart()
    # Each log takes 200 readings (100 s), so the recovery outlasts the 120 s time limit.
    simulate_log_recovery(
        harness,
        [
            LogRecovery(remaining=remaining, total=4)
            for remaining in (4, 3, 2, 1)
            for _ in range(200)
        ],
    )

    harness.stop_and_start()

    assert harness.since_stop_s > 390
    assert len(harness.start_times_s) == 1


@ONLY_WITH_METRICS
def test_segments_are_read_from_the_log_if_the_metrics_show_only_logs(
    make_restart: MakeRestart,
) -> None:
    """The metrics count only whole logs, and show no recovery progress for 400 s.

    The broker's log file shows a newly recovered segment each second. A new segment restarts the
    120 s time limit, so the run must wait until the recovery is over.
    """
    harness = make_restart()
    # The metrics show no progress for 800 readings (400 s).
    simulate_log_recovery(harness, [LogRecovery(remaining=2, total=2)] * 800)

    def count_loaded_logs() -> LoadedLogs:
        return LoadedLogs(segments={("x-0", offset) for offset in range(int(harness.since_stop_s))})

    harness.host.count_loaded_logs = count_loaded_logs  # type: ignore[method-assign]

    harness.stop_and_start()

    assert harness.since_stop_s > 390
    assert len(harness.start_times_s) == 1


@ONLY_WITH_METRICS
def test_newly_seen_log_directory_is_treated_as_recovery_progress(
    make_restart: MakeRestart,
) -> None:
    """A second log directory appears during recovery, so the remaining logs rise from 1 to 9.

    The higher total shows that the broker has reached that directory, so the wait is extended.
    """
    harness = make_restart()
    # Each phase lasts 200 readings (100 s), and the time limit is 120 s.
    one_directory = [LogRecovery(remaining=1, total=4)] * 200
    two_directories = [LogRecovery(remaining=9, total=14)] * 200
    simulate_log_recovery(harness, one_directory + two_directories)

    harness.stop_and_start()

    assert harness.since_stop_s > 190
    assert len(harness.start_times_s) == 1


@pytest.mark.parametrize(
    ("behaviour", "expected_reads"),
    [
        pytest.param(BrokerBehaviour(log_recovery_s=25.0), 0, id="short recovery"),
        pytest.param(BrokerBehaviour(log_recovery_s=100.0), 3, id="long recovery"),
        pytest.param(BrokerBehaviour(exits_after_s=70.0), 0, id="old process exits slowly"),
        pytest.param(
            broker_with_stop(exits_after_s=70.0),
            0,
            id="slow stop command, new process already serves",
        ),
    ],
)
@ONLY_WITHOUT_METRICS
def test_log_is_read_at_most_every_30_s_and_only_during_startup(
    make_restart: MakeRestart, behaviour: BrokerBehaviour, expected_reads: int
) -> None:
    """The run reads the broker's log every 30 s while a new process is starting.

    A 100 s recovery therefore gets three reads, and a 25 s recovery gets none. A slow shutdown or
    stop command is not part of the startup, and causes no read.
    """
    harness = make_restart(behaviour)
    read_times = list[float]()
    real_count = harness.host.count_loaded_logs

    def count_loaded_logs() -> LoadedLogs:
        read_times.append(harness.clock.now())
        return real_count()

    harness.host.count_loaded_logs = count_loaded_logs  # type: ignore[method-assign]

    harness.stop_and_start()

    assert len(read_times) == expected_reads
    assert all(later - earlier >= 30 for earlier, later in pairwise(read_times))


@ONLY_WITHOUT_METRICS
def test_recovery_progress_is_reset_for_a_new_process(make_restart: MakeRestart) -> None:
    """The broker crashes 100 s into its log recovery, and systemd restarts it.

    The run reads the progress every 30 s, so it reports three values before the crash. It must then
    report None to reset the progress, and count the new process's logs from the beginning.
    """
    harness = make_restart(
        BrokerBehaviour(log_recovery_s=300.0, crashes_after_s=(100.0,), restarts_on_crash=True),
        time_limit_s=600,
    )
    recoveries = list[LogRecovery | None]()
    report_recovery = harness.restart.events.recovers

    def record_recovery(recovery: LogRecovery | None) -> None:
        recoveries.append(recovery)
        report_recovery(recovery)

    harness.restart.events.recovers = record_recovery  # type: ignore[method-assign]

    harness.stop_and_start()

    reset_index = recoveries.index(None)
    assert reset_index == 3

    before_crash = recoveries[reset_index - 1]
    after_crash = recoveries[reset_index + 1]
    loaded_before_crash = before_crash.total - before_crash.remaining
    loaded_after_crash = after_crash.total - after_crash.remaining
    assert loaded_after_crash < loaded_before_crash


@ONLY_WITH_METRICS
def test_stalled_log_recovery_times_out(make_restart: MakeRestart) -> None:
    """The number of logs left to recover alternates between 4 and 3.

    The run treats only a new lowest number as progress. It therefore gives up at the 120 s time
    limit, and reports that the broker is still starting.
    """
    harness = make_restart()
    simulate_log_recovery(
        harness, [LogRecovery(remaining=remaining, total=4) for remaining in (4, 3) * 400]
    )

    with pytest.raises(
        BrokerDown, match="new JVM is running, .*Start it only if its process"
    ) as raised:
        harness.stop_and_start()

    assert raised.value.code == "broker-still-starting"
    assert harness.restart.status.is_starting
    assert 120 <= harness.since_stop_s - harness.start_times_s[0] < 130
    assert len(harness.start_times_s) == 1


@pytest.mark.parametrize(("latency_s", "expected_timeout_s"), [(0.1, 3.0), (2.0, 6.0), (9.0, 12.0)])
def test_high_latency_registry_gets_a_longer_timeout(
    make_restart: MakeRestart, latency_s: float, expected_timeout_s: float
) -> None:
    """The first request has no explicit timeout, and measures the latency.

    Later requests get three times that latency, but between 3 and 12 s, to allow for distant TLS
    and SCRAM handshakes.
    """
    harness = make_restart()
    timeouts: list[float | None] = []
    registry = harness.roll.registry
    source = harness.roll.watch.metrics.source(harness.broker)
    observe = registry.observe

    def observe_late(ids: Collection[int], timeout: float | None) -> dict[int, Membership]:
        timeouts.append(timeout)
        harness.clock.sleep(latency_s)
        return observe(ids, timeout)

    registry.observe = observe_late  # type: ignore[method-assign]
    observer = Observer(harness.broker, harness.host, source, registry, harness.clock)
    observer.prepare_stop()
    observer.registration()

    assert timeouts == [None, pytest.approx(expected_timeout_s, abs=0.2)]
