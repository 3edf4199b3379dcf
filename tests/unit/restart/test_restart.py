"""One broker in hand: what is sent to it, and when. The properties hold the same under random
faults; here are the exact times, and what is told. Only the cluster and its machines are
simulated."""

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
from kafka_rolling_restart.roll.batch.make_restart import neighbours_of, restart_of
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
from tests.support.worlds.single_restart import raising

make_restart = restart_harness.make_restart


def after(seconds: float, kind: FaultKind, lasts: float = 0.0, broker: int | None = None) -> Fault:
    return Fault(kind, node_index=broker, after_stop=1, delay_s=seconds, duration_s=lasts)


@dataclass(frozen=True)
class Case:
    """A broker, how it behaves, and how its restart ends.

    ``first`` is when the first start is sent, and ``back`` when all is over, both from and to so
    many s after the stop. ``code`` and ``told`` are of the error, if there is one.
    """

    about: str
    nature: BrokerBehaviour
    first: tuple[float, float] = (0, 5)
    back: tuple[float, float] = (0, 999)
    starts: int = 1
    limit: float = 120.0
    faults: tuple[Fault, ...] = ()
    code: str = ""
    told: str = ""

    def make(self, make_restart: MakeRestart) -> RestartHarness:
        return make_restart(self.nature, *self.faults, limit=self.limit)


def each_in_turn(cases: list[Case]) -> pytest.MarkDecorator:
    """Run one case by metrics, and the next one by the host: each takes 0.2 s of a processor. Only
    metrics show a process that is hidden."""
    kinds = cycle((BY_METRICS, BY_HOST))
    by_kind = [
        (next(kinds) if case.nature.is_process_visible else BY_METRICS, case) for case in cases
    ]
    values = [pytest.param(kind, case, id=f"{case.about}, {kind}") for kind, case in by_kind]
    return pytest.mark.parametrize(("make_restart", "case"), values, indirect=["make_restart"])


FAILS, USELESS = (
    CommandBehaviour(takes_effect=False, exit_code=1),
    CommandBehaviour(takes_effect=False),
)
UNGUARDED = BrokerBehaviour(guard_survives_logout=False)
CASES = [
    Case("as usual", BrokerBehaviour(), back=(7, 10)),
    Case("ends late", BrokerBehaviour(exits_after_s=39.0, stop=CommandBehaviour()), (39, 42)),
    Case(
        "ends late, after another process of its host",
        BrokerBehaviour(
            exits_after_s=39.0, stop=CommandBehaviour(stops_nodes=OWN_AND_FOREIGN_NODE)
        ),
        (39, 42),
    ),
    Case(
        "hangs past the limit",
        BrokerBehaviour(exits_after_s=130.0),
        (120, 121),
        (149, 152),
        starts=2,
    ),
    Case(
        "takes longer to go than a start is waited for",
        BrokerBehaviour(exits_after_s=170.0, stop=CommandBehaviour()),
        (120, 121),
        starts=2,
    ),
    Case("its stop fails and works", broker_with_stop(takes_effect=True, exit_code=3)),
    Case(
        "its stop fails and works later",
        broker_with_stop(takes_effect=True, exit_code=1, exits_after_s=25.0, effect_after_s=80.0),
        (82, 84),
    ),
    Case("its stop returns late", broker_with_stop(exits_after_s=45.0), (17, 20), (60, 70)),
    Case(
        "its stop returns at the limit", broker_with_stop(exits_after_s=118.0), (17, 20), (133, 135)
    ),
    Case(
        "the end of its stop is not seen, and it hangs in a queue",
        broker_with_stop(connection_breaks=True, effect_after_s=58.0, exits_after_s=59.0),
        (60, 62),
    ),
    Case(
        "its host tells its end",
        broker_with_stop(connection_breaks=True, exits_after_s=9.0),
        (9, 11),
    ),
    Case(
        "the connection of its stop is dead without our knowing",
        broker_with_stop(exits_after_s=5.0, result_arrives=False),
        (17, 20),
        (60, 100),
    ),
    *(
        Case(
            f"its stop kills it again after {kills} s{' unseen' if breaks else ''}",
            broker_with_stop(
                kills_after_s=kills, exits_after_s=kills + 1, connection_breaks=breaks
            ),
            (0, 20),
            (kills + 1, 200),
            starts=1 if kills < 18 else 2,
        )
        for kills in (17.0, 45.0, 80.0)
        for breaks in (False, True)
    ),
    Case(
        "its stop ends before the new process shows",
        BrokerBehaviour(
            responds_after_s=8.0, stop=CommandBehaviour(exits_after_s=20.5, kills_after_s=30.0)
        ),
        (0, 99),
        (31, 300),
        2,
        600,
    ),
    Case("its start has no effect for a while", broker_with_starts(FAILS, FAILS, FAILS), starts=4),
    Case(
        "its process appears late",
        broker_with_starts(CommandBehaviour(effect_after_s=100.0)),
        starts=2,
        limit=600,
    ),
    Case(
        "its metrics are silent for long",
        BrokerBehaviour(responds_after_s=200.0),
        back=(200, 230),
        limit=300,
    ),
    Case(
        "its start is at work for long",
        broker_with_starts(CommandBehaviour(effect_after_s=95.0, exits_after_s=96.0)),
    ),
    Case(
        "its start never ends",
        broker_with_starts(CommandBehaviour(exits_after_s=None)),
        back=(153, 156),
        limit=150,
    ),
    Case(
        "its start fails though it comes, and may take it down again",
        broker_with_starts(CommandBehaviour(takes_effect=True, exit_code=1, exits_after_s=20.0)),
        back=(38, 50),
    ),
    Case(
        "its stop ends while its host is slowly asked",
        BrokerBehaviour(
            process_search_s=8.0,
            stop=CommandBehaviour(kills_after_s=80.0, kill_delay_s=6.0, connection_breaks=True),
        ),
        (0, 99),
        (87, 300),
        2,
        600,
    ),
    Case("nobody is let in", UNGUARDED, (60, 75), faults=(after(3.05, FaultKind.SSH_REFUSED, 57),)),
    Case(
        "its host goes down after its start, and boots for longer than the limit",
        replace(UNGUARDED, start_attempts=(USELESS,)),
        back=(300, 340),
        starts=2,
        faults=(after(4, FaultKind.SSH_REFUSED, 296),),
    ),
    Case(
        "the connection of its start is dead without our knowing",
        broker_with_starts(
            CommandBehaviour(takes_effect=False, exits_after_s=5.0, result_arrives=False)
        ),
        back=(60, 160),
        starts=2,
        limit=600,
    ),
    Case(
        "a later start does not reach the host while the first runs",
        broker_with_starts(
            CommandBehaviour(takes_effect=False, exits_after_s=90.0, connection_breaks=True),
            guard_survives_logout=False,
        ),
        back=(93, 200),
        starts=2,
        limit=300,
        faults=(after(15, FaultKind.SSH_REFUSED, 25),),
    ),
    # a start that ended with status 0 is not waited for then
    Case("its unit fails", BrokerBehaviour(crashes_after_s=(2.0,)), back=(20, 30), starts=2),
    Case(
        "systemd leaves it for long",
        BrokerBehaviour(crashes_after_s=(2.0,), restarts_on_crash=True, restart_delay_s=90.0),
        back=(0, 35),
        starts=2,
    ),
    # each start would count against its limit
    Case(
        "systemd starts it again and again",
        BrokerBehaviour(crashes_after_s=(2.0,) * 60, restarts_on_crash=True),
        back=(300, 320),
        limit=600,
    ),
    Case(
        "its start does nothing, and ends shortly before the limit",
        broker_with_starts(CommandBehaviour(takes_effect=False, exits_after_s=110.0)),
        back=(122, 126),
        starts=2,
    ),
    Case(
        "a hidden process may meet each start before the limit",
        BrokerBehaviour(exits_after_s=115.0, stop=CommandBehaviour(), is_process_visible=False),
        back=(122, 126),
        starts=5,
    ),
    Case(
        "nobody is let in for long",
        UNGUARDED,
        (400, 415),
        faults=(after(3.05, FaultKind.SSH_REFUSED, 397),),
    ),
    Case(
        "a hidden process that somebody else started is hit by the end of the stop",
        BrokerBehaviour(
            responds_after_s=6.0,
            is_process_visible=False,
            stop=CommandBehaviour(kills_after_s=8.0, kill_delay_s=9.0),
        ),
        (8, 9),
        (50, 60),
        2,
        faults=(after(5, FaultKind.STARTED_EXTERNALLY),),
    ),
    Case(
        "its start would restart it, and fails",
        broker_with_starts(FAILS, is_process_visible=False, start_is_restart=True),
        starts=2,
    ),
    Case(
        "a hidden process ends long after it fell silent, and then nobody is let in for long",
        BrokerBehaviour(
            exits_after_s=39.0,
            is_process_visible=False,
            guard_survives_logout=False,
            stop=CommandBehaviour(exits_after_s=43.0),
        ),
        (440, 455),
        faults=(after(43.05, FaultKind.SSH_REFUSED, 397),),
    ),
]


@each_in_turn(CASES)
def test_broker_comes_back_despite_misbehaving_commands(
    make_restart: MakeRestart, case: Case
) -> None:
    scene = case.make(make_restart)
    scene.stop_and_start()
    now = scene.since_stop_s
    assert (len(scene.world.stops), len(scene.start_times_s)) == (1, case.starts)
    assert case.first[0] <= scene.start_times_s[0] <= case.first[1]
    assert case.back[0] <= now <= case.back[1]
    assert scene.codes.count("crash-loop") <= 1
    scene.clock.sleep(60)
    assert scene.server.registered


WRONG = "ConfigException: Invalid value x for configuration y: wrong"
NO_STOP = CommandBehaviour(takes_effect=False, exits_after_s=3.0)
NO_EFFECT, AT_WORK, DOWN = "stop-had-no-effect", "stop-still-at-work", "broker-down"


def fails(
    code: str, about: str, nature: BrokerBehaviour, starts: int = 0, told: str = "", **more: Any
) -> Case:
    return Case(about, nature, starts=starts, code=code, told=told, **more)


DIES = BrokerBehaviour(crashes_after_s=(2.0,) * 99)
FAILURES = [
    fails(
        NO_EFFECT,
        "its stop does nothing",
        BrokerBehaviour(stop=NO_STOP),
        told="running 120 s after.*is still running",
    ),
    fails(
        NO_EFFECT,
        "nothing tells whether it stops",
        BrokerBehaviour(stop=NO_STOP, names_threads=False),
        limit=340,
    ),
    fails(
        NO_EFFECT,
        "its stop fails",
        broker_with_stop(takes_effect=False, exit_code=3),
        told="code 3",
    ),
    fails(
        AT_WORK,
        "its stop hangs",
        broker_with_stop(takes_effect=False, exits_after_s=None),
        told="then be DOWN",
    ),
    fails(
        AT_WORK, "its stop never ends", broker_with_stop(exits_after_s=None), 1, "may stop it again"
    ),
    fails(
        AT_WORK,
        "its host hides its stop",
        broker_with_stop(connection_breaks=True, is_visible_on_host=False),
        1,
    ),
    fails(DOWN, "its start fails", broker_with_starts(*[FAILS] * 9), 4, "is DOWN after 4 starts"),
    fails(
        DOWN,
        "its start does nothing",
        broker_with_starts(*[USELESS] * 9),
        3,
        "but there is no sign that the broker came",
    ),
    fails(
        DOWN,
        "its start does nothing, and it is hidden",
        broker_with_starts(*[USELESS] * 9, is_process_visible=False),
        5,
    ),
    fails(
        "broker-still-starting",
        "its start fails, and its process is running",
        broker_with_starts(
            CommandBehaviour(takes_effect=True, exit_code=1), registers_after_s=FOREVER
        ),
        1,
    ),
    fails(
        DOWN,
        "its start hangs",
        broker_with_starts(CommandBehaviour(takes_effect=False, exits_after_s=None)),
        1,
        "within 117 s",
    ),
    fails(
        DOWN,
        "its start hangs, and checks are slow",
        broker_with_starts(
            CommandBehaviour(takes_effect=False, exits_after_s=None),
            response_time_s=1.5,
            process_search_s=1.5,
        ),
        1,
        "is still running after 11",
    ),
    fails(DOWN, "its start does nothing, soon", broker_with_starts(*[USELESS] * 9), 3, limit=60),
    fails(
        DOWN,
        "its host lets nobody in",
        UNGUARDED,
        0,
        "no start command reached.*Fix",
        faults=(after(3.05, FaultKind.SSH_REFUSED, FOREVER),),
    ),
    fails(
        DOWN,
        "it never ends",
        BrokerBehaviour(exits_after_s=FOREVER),
        1,
        "no effect while pid 100 is running",
    ),
    fails(DOWN, "its unit fails", DIES, 4, "kafka1.service: it exited with code"),
    fails(
        DOWN,
        "its unit stays active",
        replace(DIES, unit_remains_active=True),
        3,
        "Its unit is still active",
        limit=110,
    ),
    fails(
        DOWN,
        "its unit stays active while its stop runs",
        replace(DIES, unit_remains_active=True, stop=CommandBehaviour(exits_after_s=None)),
        3,
    ),
    fails(
        "crash-loop",
        "systemd is about to start it",
        replace(DIES, restarts_on_crash=True, restart_delay_s=9.0),
        1,
    ),
    fails(DOWN, "somebody is at work on its configuration", replace(DIES, logged_error="at {}"), 4),
    fails(
        DOWN,
        "only the cluster shows it",
        BrokerBehaviour(is_process_visible=False),
        0,
        "host has probably started it",
        faults=(
            after(3.05, FaultKind.SSH_REFUSED, FOREVER),
            after(3.05, FaultKind.PROXY_DOWN, FOREVER),
        ),
    ),
    *(
        fails(
            "broker-cannot-start",
            about,
            replace(DIES, logged_error="wrong", **more),
            sent,
            WRONG,
            limit=600,
        )
        for about, sent, more in (
            ("its configuration is wrong", 2, {}),
            (
                "it is wrong, and its start says so",
                2,
                {"start_attempts": [CommandBehaviour(takes_effect=True, exit_code=1)] * 9},
            ),
            ("it is wrong, and systemd starts it again", 1, {"restarts_on_crash": True}),
        )
    ),
]


@each_in_turn(FAILURES)
def test_failed_restart_ends_in_time_and_reports_the_broker_state(
    make_restart: MakeRestart, case: Case
) -> None:
    scene = case.make(make_restart)
    with pytest.raises(RollingRestartError, match=case.told or None) as raised:
        scene.stop_and_start()
    assert raised.value.code == case.code and len(scene.start_times_s) == case.starts
    assert len(scene.world.stops) == 1 or case.told == "Its unit is still active"
    limits = 1 + HOST_AWAY_LIMITS * scene.machine.is_down  # no start can reach it
    assert scene.since_stop_s < limits * case.limit + 62
    # else the command below the sentence is the start
    assert scene.restart.status.start_fails is ("[start-failed]" in str(raised.value))


@ONLY_WITH_METRICS
def test_a_start_that_would_restart_a_hidden_process_is_sent_once(
    make_restart: MakeRestart,
) -> None:
    """It may be recovering its logs, and would begin again."""
    scene = make_restart(
        BrokerBehaviour(is_process_visible=False, start_is_restart=True, responds_after_s=500.0)
    )
    with pytest.raises(BrokerDown):
        scene.stop_and_start()
    assert len(scene.start_times_s) == 1


def test_failed_starts_are_retried_with_backoff(make_restart: MakeRestart) -> None:
    scene = make_restart(broker_with_starts(*[replace(FAILS, stdout="no space left")] * 9))
    with pytest.raises(BrokerDown):
        scene.stop_and_start()
    assert (
        scene.retry_delays_s == pytest.approx([15, 30, 60], abs=2) and scene.restart.status.is_down
    )
    assert "".join(scene.warnings).count("no space left") == len(scene.start_times_s)
    told = [line for line in scene.warnings if "the start command failed" in line]
    assert ["in 15 s" in told[0], "in 30 s" in told[1], "in 60 s" in told[2]] == [True] * 3
    assert "will be sent again" not in told[-1]


def test_bug_that_loses_the_start_result_does_not_leave_the_broker_down(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(broker_with_starts(USELESS))
    lost, start = Future[CommandResult](), scene.host.start
    lost.set_exception(ValueError("a bug"))
    sent = iter([HostCommand(lost, lambda: False)])
    scene.host.start = lambda limit: next(sent, None) or start(limit)  # type: ignore[method-assign]
    scene.stop_and_start()
    assert scene.server.registered


def test_bugs_in_the_observer_do_not_leave_the_broker_down(make_restart: MakeRestart) -> None:
    scene = make_restart()
    scene.restart.prepare_stop()
    until = scene.clock.now() + 30

    def fail_first(call: Callable[..., Any]) -> Any:
        def ask(*about: Any, **more: Any) -> Any:
            if scene.clock.now() < until:
                raise ValueError("a bug")
            return call(*about, **more)

        return ask

    scene.host.find_process = fail_first(scene.host.find_process)  # type: ignore[method-assign]
    scene.host.observe_process = fail_first(scene.host.observe_process)  # type: ignore[method-assign]
    scene.roll.registry.observe = fail_first(scene.roll.registry.observe)  # type: ignore[method-assign]
    Stop(scene.restart).run(no_blocker)
    scene.start()
    assert scene.server.registered and len(scene.start_times_s) == 1


def test_command_with_an_unknown_result_is_not_reported_as_failed(
    make_restart: MakeRestart,
) -> None:
    for nature, codes in (
        (broker_with_stop(exits_after_s=9.0, connection_breaks=True), ["stop-end-not-seen"]),
        (
            broker_with_starts(CommandBehaviour(exits_after_s=3.0, connection_breaks=True)),
            ["start-end-not-seen"],
        ),
        (
            broker_with_starts(CommandBehaviour(effect_after_s=95.0, exits_after_s=96.0)),
            [],
        ),  # it may take the whole limit
    ):
        scene = make_restart(nature)
        scene.stop_and_start()
        assert scene.codes == codes and "failed" not in "".join(scene.warnings)


def test_restarting_start_command_is_not_sent_after_the_guard_started_the_broker(
    make_restart: MakeRestart,
) -> None:
    """The guard there does so, as it does not hear us any more."""
    scene = make_restart(
        BrokerBehaviour(start_is_restart=True, responds_after_s=60.0),
        after(3.05, FaultKind.SSH_REFUSED, 97),
    )
    scene.stop_and_start()
    assert scene.start_times_s == [] and len(scene.server.jvms) == 2
    for guarded in (True, False):
        scene = make_restart(BrokerBehaviour(start_is_restart=True, guard_survives_logout=guarded))
        scene.stop()
        scene.machine.become_unreachable(200.0, is_slow=False)
        scene.start()
        assert len(scene.start_times_s) == 1 - guarded and len(scene.server.jvms) == 2
        assert scene.codes.count("start-not-sent") == 1  # though it is tried again and again
        assert sum(line.endswith(": starting it\n") for line in scene.messages) == 1


@ONLY_WITHOUT_METRICS
def test_time_limit_is_not_extended_for_a_member_with_an_unreachable_host(
    make_restart: MakeRestart,
) -> None:
    """It needs no start, and only an operator can repair SSH."""
    scene = make_restart(
        BrokerBehaviour(registers_after_s=10.0), after(8, FaultKind.SSH_REFUSED, FOREVER)
    )
    with pytest.raises(BrokerDown, match="so it is probably running"):
        scene.stop_and_start()
    assert scene.since_stop_s < 125


@pytest.mark.parametrize(("kind", "lives_s"), [(BY_METRICS, 3.0), (BY_HOST, 0.05)])
def test_a_process_that_was_seen_to_exit_is_started_again_after_15_s(kind, lives_s) -> None:
    """One is hidden, and only its metrics have shown it. Only its unit shows the other one."""
    scene = RestartHarness(
        kind,
        BrokerBehaviour(crashes_after_s=(lives_s,), is_process_visible=kind == BY_HOST),
        limit=600,
    )
    scene.restart.observer.process.gone_at = 0.0  # or else the first pause is short anyway
    scene.stop_and_start()
    assert scene.retry_delays_s == pytest.approx([15 + lives_s], abs=1.5)
    scene.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_no_start_is_sent_while_systemd_restarts_a_process_that_no_check_sees(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        BrokerBehaviour(crashes_after_s=(0.01,) * 12, restarts_on_crash=True, restart_delay_s=5.1),
        limit=600,
    )
    scene.stop_and_start()
    assert len(scene.start_times_s) == 1 and scene.since_stop_s > 60


# Is it gone?


def test_no_start_is_sent_while_the_registration_of_a_killed_process_lingers(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        BrokerBehaviour(stop=CommandBehaviour(takes_effect=False, kills_after_s=0.0))
    )
    scene.stop()
    assert scene.since_stop_s >= scene.world.session_s


def test_unreachable_host_does_not_prove_the_stop_and_is_reported_once(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        BrokerBehaviour(guard_survives_logout=False, stop=CommandBehaviour()),
        after(0.2, FaultKind.SSH_REFUSED, 30),
    )
    scene.stop()
    assert scene.since_stop_s >= 30
    assert sum("its process could not be checked: " in line for line in scene.warnings) == 1


@ONLY_WITH_METRICS
def test_cached_metrics_of_the_old_process_do_not_delay_the_start(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(BrokerBehaviour(metrics_cache_s=90.0))
    scene.stop()
    assert scene.since_stop_s < 10


@ONLY_WITH_METRICS
def test_older_process_is_not_mistaken_for_the_started_one(
    make_restart: MakeRestart, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(Machine, "_say_unit", lambda *_: iter(()))
    scene = make_restart(broker_with_starts(USELESS))
    scene.machine.has_foreign_node = scene.machine.shows_foreign_node = True
    scene.stop_and_start()
    assert len(scene.start_times_s) == 2


def test_slow_registry_gets_a_longer_timeout(make_restart: MakeRestart) -> None:
    scene = make_restart()
    observe = scene.roll.registry.observe

    def slowly(*question: Any) -> Any:
        scene.clock.sleep(2.0)
        return observe(*question)

    scene.roll.registry.observe = slowly  # type: ignore[method-assign]
    scene.restart.prepare_stop()
    assert 6.0 <= scene.restart.observer.patience < 9.0


def test_metrics_are_not_read_from_a_member_that_is_stopping(make_restart: MakeRestart) -> None:
    scene = make_restart(
        BrokerBehaviour(unregisters_after_s=20.0, stop=CommandBehaviour(exits_after_s=30.0))
    )
    read_at: list[float] = []
    scene.clock.call_later(19, lambda: read_at.append(scene.world.proxies[0].read_at))
    scene.stop()
    assert read_at[0] <= scene.world.stops[0].at


@ONLY_WITH_METRICS
def test_the_next_check_comes_early_only_if_the_registration_changes(
    make_restart: MakeRestart,
) -> None:
    """Metrics cost the broker more than its registration."""
    scene = make_restart()
    command: Any = SimpleNamespace(has_unread_result=False)
    scene.restart.limits = replace(scene.restart.limits, registration_poll=0.1)
    scene.restart.prepare_stop()
    evidence = scene.restart.check()

    def pause() -> float:
        began = scene.clock.now()
        scene.restart.rest(evidence, command)
        return scene.clock.now() - began

    assert pause() >= 0.5
    scene.server.lose_session()
    assert pause() < 0.5
    command.has_unread_result = True
    assert pause() == 0


@ONLY_WITH_METRICS
def test_unresponsive_registry_is_not_polled_again_before_the_next_check(make_restart: MakeRestart):
    scene, asked = make_restart(), []
    scene.restart.limits = replace(scene.restart.limits, registration_poll=0.1)
    scene.restart.prepare_stop()
    evidence, began = scene.restart.check(), scene.clock.now()
    scene.roll.registry.observe = lambda *question: asked.append(question) or {}
    scene.restart.rest(evidence, SimpleNamespace(has_unread_result=False))
    assert len(asked) == 1 and scene.clock.now() - began == pytest.approx(0.5)


@ONLY_WITHOUT_METRICS
def test_unclean_shutdown_is_reported_once_and_only_as_far_as_known(
    make_restart: MakeRestart,
) -> None:
    killed, hangs = "killed-while-stopping", "stop-hangs"  # then no connection is to spare
    for scene, was_clean, codes, said in (
        (make_restart(), True, [], ""),
        (
            make_restart(BrokerBehaviour(), after(0.1, FaultKind.CRASHES)),
            False,
            ["stop-was-not-clean"],
            "had an unclean",
        ),
        (make_restart(broker_with_stop(exits_after_s=30.0)), None, [hangs], ""),
        (
            make_restart(BrokerBehaviour(stop=CommandBehaviour(kills_after_s=0.1))),
            False,
            [killed],
            "had an unclean",
        ),
        (
            make_restart(broker_with_stop(kills_after_s=0.1, exits_after_s=30.0)),
            None,
            [hangs, killed],
            "may have had an",
        ),
    ):
        assert scene.stop().was_clean is was_clean and scene.codes == codes
        assert said in "".join(scene.warnings)


def test_exit_just_before_the_time_limit_is_a_successful_stop(make_restart: MakeRestart) -> None:
    scene = make_restart(
        BrokerBehaviour(exits_after_s=113.0, stop=CommandBehaviour(exits_after_s=125.0))
    )
    assert scene.stop().problem == "" and scene.since_stop_s > 120


def test_guard_that_cannot_be_armed_is_reported(make_restart: MakeRestart) -> None:
    scene = make_restart()
    scene.host._node.shell.talk = raising(SshError("no more sessions"))  # type: ignore[method-assign]
    scene.stop()
    assert scene.codes == ["no-guard"] and "no more sessions" in scene.warnings[0]


# Whom does the stop command stop?


@pytest.mark.parametrize(("status", "code"), [(0, "stop-does-nothing"), (3, "stop-failed")])
def test_stop_without_effect_is_reported_early_and_monitored_until_the_limit(
    make_restart: MakeRestart, status: int, code: str
) -> None:
    soon: list[str] = []
    scene = make_restart(BrokerBehaviour(stop=replace(NO_STOP, exit_code=status)))
    scene.clock.call_later(20, lambda: soon.extend(scene.codes))
    with pytest.raises(EndedEarly):
        scene.stop()
    assert soon == scene.codes == [code] and scene.since_stop_s >= 120


def test_stop_may_take_effect_after_its_command_has_exited(make_restart: MakeRestart) -> None:
    scene = make_restart(broker_with_stop(effect_after_s=12.0))
    assert scene.stop().problem == "" and scene.codes == []


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize("names_threads", [True, False])
def test_broker_that_may_still_stop_is_not_reported_as_up(
    make_restart: MakeRestart, names_threads: bool
) -> None:
    slow = BrokerBehaviour(
        unregisters_after_s=FOREVER,
        names_threads=names_threads,
        stop=CommandBehaviour(stops_nodes=ALL_NODES),
    )
    scene = make_restart(slow, together=2)
    with pytest.raises(BrokerDown, match="It may still stop, and then be DOWN") as raised:
        scene.stop()
    assert raised.value.code == "stop-still-at-work" and scene.codes == []


def test_stop_is_blocked_until_the_broker_has_been_checked(make_restart: MakeRestart) -> None:
    assert make_restart(BrokerBehaviour()).restart.blocker


def test_stop_is_blocked_during_an_external_shutdown(make_restart: MakeRestart) -> None:
    scene = make_restart(BrokerBehaviour(unregisters_after_s=60.0))
    scene.restart.prepare_stop()
    assert scene.restart.blocker == ""
    scene.server.terminate()
    scene.restart.prepare_stop()
    assert "it is being stopped from outside this run: pid 100" in scene.restart.blocker


@pytest.mark.parametrize("is_down", [True, False])
def test_stop_of_the_wrong_node_is_reported_only_when_certain(
    make_restart: MakeRestart, is_down: bool
) -> None:
    """A node whose process runs was not stopped, though it is no member."""
    wrong = broker_with_stop(stops_nodes=OTHER_NODE, takes_effect=is_down)
    scene = make_restart(
        wrong, after(0.5, FaultKind.FREEZES, 200.0 * (not is_down), broker=1), together=2
    )
    with pytest.raises(EndedEarly) as raised:
        scene.stop()
    assert raised.value.code == ("stopped-another-node" if is_down else NO_EFFECT)
    assert scene.restart.neighbours.stopped_instead == ([2] if is_down else [])
    assert "another cluster" not in str(raised.value)
    assert (scene.since_stop_s < 20) is is_down


@pytest.mark.parametrize(
    ("kind", "visible"),
    # nothing told before that the process is not that of the broker, which serves as before
    [(BY_HOST, False), (BY_HOST_WITH_EXPORTER, False), (BY_HOST, True), (BY_METRICS, True)],
)
def test_a_node_of_another_cluster_is_started_again(kind: str, visible: bool) -> None:
    """Unless the start command would restart the node that still runs."""
    for restarts, said in (False, "The start command was sent"), (True, "Start that process"):
        stop = CommandBehaviour(stops_nodes=FOREIGN_NODE, exits_after_s=3.0)
        scene = RestartHarness(
            kind, BrokerBehaviour(is_process_visible=visible, start_is_restart=restarts, stop=stop)
        )
        with pytest.raises(EndedEarly, match=f"possibly a node of another cluster. {said}"):
            scene.stop()
        assert len(scene.start_times_s) == 1 - restarts and scene.since_stop_s < 20
        scene.world.exit_tool()


@ONLY_WITHOUT_METRICS
def test_start_that_undoes_a_wrong_stop_is_awaited_for_at_most_15_s(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart()
    began = scene.clock.now()
    scene.host.start = lambda _limit: HostCommand(Future(), lambda: True)
    assert scene.restart.commands.undo_stop() and scene.clock.now() - began == 15


def test_neighbour_is_reported_as_also_stopped_only_with_proof(make_restart: MakeRestart) -> None:
    scene = make_restart(broker_with_stop(stops_nodes=ALL_NODES), together=2)
    scene.stop_and_start()
    neighbours, other = neighbours_of(scene.roll, scene.broker, ()), scene.other_server

    def find() -> tuple[list[int], list[int]]:
        return neighbours.find_stopped(is_proof_needed=True), neighbours.unseen

    assert find() == ([2], [])
    batch = [scene.roll.brokers[2]]  # what this run itself has stopped
    assert neighbours_of(scene.roll, scene.broker, batch).find_stopped(is_proof_needed=True) == []
    other.behaviour = replace(other.behaviour, is_process_visible=False)
    assert find() == ([], [])
    other.behaviour = BrokerBehaviour()
    scene.host.guard.rest()
    scene.machine.become_unreachable(
        5.0, is_slow=False
    )  # a host that does not answer is asked again
    assert find() == ([], [2])
    scene.clock.sleep(60)
    assert find() == ([2], [])


@ONLY_WITHOUT_METRICS
def test_neighbour_that_was_also_stopped_gets_no_stop_command(make_restart: MakeRestart) -> None:
    """That might also end the first one again."""
    scene = make_restart(broker_with_stop(stops_nodes=ALL_NODES), together=2)
    scene.other_server.behaviour = BrokerBehaviour(
        crashes_after_s=(2.0,),
        unit_remains_active=True,
        stop=CommandBehaviour(stops_nodes=ALL_NODES),
    )
    scene.stop_and_start()
    other = restart_of(scene.roll, scene.roll.brokers[2])
    with pytest.raises(BrokerDown, match="Its unit is still active"):
        Start(other, stopped_by=scene.restart).run()
    assert len(scene.world.stops) == 1 and scene.server.registered


def test_only_the_neighbours_of_a_broker_are_started_with_it_and_once(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(broker_with_starts(*[USELESS] * 9), together=2)
    scene.other_server.behaviour = broker_with_starts(*[USELESS] * 9)
    scene.stop()
    for server in scene.world.servers[1:]:  # the last one has its own machine
        server.crash(server.jvm)
    with pytest.raises(BrokerDown):
        scene.start()
    started = [one.server for one in scene.world.starts]
    assert [one for one in started if one is not scene.server] == [scene.other_server]


def test_absent_node_whose_host_never_responded_may_have_been_stopped(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart()
    scene.roll.hosts[2]._prober.machine = None  # it is not in the plan
    scene.world.machine_of(scene.other_server).become_unreachable(60.0, is_slow=False)
    scene.other_server.crash(scene.other_server.jvm)
    scene.clock.sleep(30)
    neighbours = neighbours_of(scene.roll, scene.broker, ())
    assert neighbours.find_stopped(is_proof_needed=False) == [] and neighbours.unseen == [2]


def test_node_that_died_on_another_host_is_not_blamed_on_the_stop_command(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(BrokerBehaviour(), after(0, FaultKind.CRASHES, broker=1))
    scene.stop_and_start()
    scene.clock.sleep(20)
    assert neighbours_of(scene.roll, scene.broker, ()).find_stopped(is_proof_needed=True) == []


@ONLY_WITHOUT_METRICS
def test_broker_with_a_misidentified_process_is_started_and_seen_back(
    make_restart: MakeRestart,
) -> None:
    """The process that is watched is another node's, and lives on."""
    scene = make_restart(BrokerBehaviour(stop=NO_STOP), after(0, FaultKind.FREEZES, 28), together=2)
    stopped = scene.stop()
    assert "which this run identified as its process" in stopped.problem
    assert stopped.code == "process-mistaken" and scene.since_stop_s < 30
    scene.start()
    assert scene.since_stop_s < 40 and scene.codes == ["process-mistaken"]
    evidence = scene.restart.check()
    stopping = replace(evidence, reading=replace(evidence.reading, host_says_stopping=True))
    assert scene.restart.is_back(evidence) and not scene.restart.is_back(stopping)


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize(
    ("names_threads", "effect", "together", "starts"),
    [(True, 48.0, 2, 2), (True, 0.0, 2, 1), (False, 48.0, 2, 1), (True, 48.0, 1, 1)],
)
def test_hanging_process_is_waited_for_if_it_belongs_to_the_broker(
    make_restart: MakeRestart, names_threads: bool, effect: float, together: int, starts: int
) -> None:
    """It has left the cluster. With ``effect``, it is not told to stop before that."""
    hangs = BrokerBehaviour(
        exits_after_s=50.0 - effect,
        names_threads=names_threads,
        stop=CommandBehaviour(effect_after_s=effect),
    )
    scene = make_restart(hangs, after(0, FaultKind.FREEZES, effect), together=together)
    scene.stop_and_start()
    assert scene.server.registered and len(scene.start_times_s) == starts
    assert scene.start_times_s[-1] >= 50


# What is not stopped, and what is not started


def is_wrong(*_about: object) -> Iterator[str]:
    yield from ("check_begun", f"check_broken {WRONG}", "check_finished", "mark 2")


@pytest.mark.parametrize(
    ("break_it", "code"),
    [
        (lambda scene: scene.machine.become_unreachable(99.0, is_slow=False), "ssh-unreachable"),
        (lambda scene: setattr(scene.server.jvm, "is_responding", False), "broker-not-verified"),
        (lambda scene: scene.server.lose_session(), "broker-not-verified"),
        (
            lambda scene: setattr(scene.world, "registry_unreachable_until", FOREVER),
            "registry-unreachable",
        ),
        (lambda scene: setattr(scene.machine, "_configuration", is_wrong), "configuration-broken"),
    ],
)
def test_broker_that_is_not_seen_running_is_not_stopped(
    make_restart: MakeRestart, break_it: Callable[[RestartHarness], None], code: str
) -> None:
    scene = make_restart()
    break_it(scene)
    scene.clock.sleep(0.3)
    with pytest.raises(EndedEarly, match="was not stopped") as raised:
        scene.stop()
    assert scene.world.stops == [] and raised.value.code == code


def test_broker_is_not_stopped_if_its_host_no_longer_shows_its_process(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart()
    scene.server.behaviour = BrokerBehaviour(is_process_visible=False)
    with pytest.raises(
        EndedEarly, match="the process found during preflight|it may not be running"
    ):
        scene.stop()
    assert scene.world.stops == []


def test_a_stop_that_comes_too_late_is_not_sent(make_restart: MakeRestart) -> None:
    scene = make_restart()
    with pytest.raises(EndedEarly, match="was not stopped: .* was not sent: held up"):
        scene.stop(lambda: "held up for 600 s")
    assert scene.world.stops == [] and not scene.restart.commands.may_have_sent_stop


@pytest.mark.parametrize(
    ("fault", "who"),
    [
        (after(4, FaultKind.STARTED_EXTERNALLY), "something other"),
        (after(1, FaultKind.TOOL_SUSPENDED, 150), "its host, which"),
    ],
)
def test_externally_started_broker_is_not_started_again(
    make_restart: MakeRestart, fault: Fault, who: str
) -> None:
    scene = make_restart(broker_with_stop(exits_after_s=10.0), fault)
    assert f"was started by {who}" in scene.stop().problem
    scene.start()
    assert scene.start_times_s == [] and not scene.restart.is_older_than_start()


@pytest.mark.parametrize("is_from_others", [True, False])
def test_process_older_than_the_start_command_is_detected(
    make_restart: MakeRestart, is_from_others: bool
) -> None:
    scene = make_restart()
    scene.stop()
    if is_from_others:
        scene.server.launch()
        scene.clock.sleep(40)  # post-stop tasks
    scene.start()
    assert scene.restart.is_older_than_start() is is_from_others


# Is it back?


@ONLY_WITH_METRICS
@pytest.mark.parametrize(("state", "told"), [(6, "stopping"), (2, "recovering its logs")])
def test_broker_is_not_back_until_its_state_is_running(
    make_restart: MakeRestart, state: int, told: str
) -> None:
    scene = make_restart()
    scene.stop()
    patch_readings(
        scene, lambda one: replace(one, metrics=one.metrics and replace(one.metrics, state=state))
    )
    with pytest.raises(BrokerDown, match=f"its new JVM is running, .*{told}") as down:
        scene.start()
    assert down.value.code == "broker-still-starting" and len(scene.start_times_s) == 1
    assert sum("still waiting until it is back" in line for line in scene.messages) == 1


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize(
    ("is_there", "told"),
    [
        # somebody else answers at its port: nothing says that it is missing, and nothing that it is
        (False, "it is responding to requests .its unit kafka1.service .* has no processes"),
        (True, "its process is running, and it is not responding to requests .nobody listens"),
    ],
)
def test_broker_is_back_only_with_both_its_process_and_its_port(
    make_restart: MakeRestart, is_there: bool, told: str
) -> None:
    scene = make_restart(broker_with_starts(CommandBehaviour(takes_effect=is_there)))
    scene.stop()
    scene.clock.call_later(1.2, lambda: take_port(scene, answers=not is_there))
    with pytest.raises(BrokerDown, match=told):
        scene.start()
    assert len(scene.start_times_s) == 1


def take_port(scene: RestartHarness, answers: bool) -> None:
    scene.server.jvm.is_responding, scene.server.jvm.state, scene.server.czxid = answers, 3, 99


@ONLY_WITH_METRICS
def test_registration_by_another_process_prevents_a_second_start(make_restart: MakeRestart) -> None:
    scene = make_restart(broker_with_starts(USELESS))
    scene.stop()
    scene.server.czxid = 99
    with pytest.raises(BrokerDown) as down:
        scene.start()
    assert down.value.code == DOWN and len(scene.start_times_s) == 1


@ONLY_WITH_METRICS
def test_broker_is_only_possibly_down_if_the_metrics_source_is_unreachable(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(broker_with_starts(*[USELESS] * 9))
    scene.stop()
    patch_readings(scene, lambda sample: replace(sample, refusal=sample.refusal and Refusal.SOURCE))
    with pytest.raises(BrokerDown, match="may be DOWN"):
        scene.start()


# Time


def test_task_duration_does_not_count_against_the_start_time_limit(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        BrokerBehaviour(registers_after_s=100.0)
    )  # it recovers its logs, and the limit is 120 s
    scene.stop()
    scene.clock.sleep(700)  # post-stop tasks
    scene.start()
    assert scene.server.registered and len(scene.start_times_s) == 1


# A broker that ends at its start, and what its log says


@pytest.mark.parametrize("refused", [0, 1], ids=["at once", "not sent at first"])
def test_a_unit_that_stays_active_without_a_process_is_stopped_before_a_start(
    make_restart: MakeRestart, refused: int
) -> None:
    scene = make_restart(BrokerBehaviour(crashes_after_s=(2.0,), unit_remains_active=True))
    scene.stop()
    scene.machine.refused_stops = refused
    scene.start()
    assert scene.server.registered
    if not refused:
        (_, again), (first, second) = scene.world.stops, scene.world.starts
        assert first.at < again.at < second.at


def say(scene: RestartHarness, words: LastLogErrors, seconds: float = 0.0) -> list[float]:
    """Have the log of the broker say this; return when it is read."""
    read_at: list[float] = []

    def last_log_errors(*_about: object) -> LastLogErrors:
        read_at.append(scene.clock.now())
        scene.clock.sleep(seconds)
        return words

    scene.host.last_log_errors = last_log_errors  # type: ignore[method-assign]
    return read_at


def test_a_broker_that_is_fixed_while_its_second_log_is_read_comes_back(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        BrokerBehaviour(crashes_after_s=(2.0, 2.0), restarts_on_crash=True), limit=600
    )
    read_at = say(scene, LastLogErrors((WRONG,), cause=WRONG), seconds=4.0)
    scene.stop_and_start()
    assert len(read_at) == 2 and len(scene.start_times_s) == 1 and scene.server.registered


def test_restart_by_systemd_is_reported_without_a_restart_counter(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        BrokerBehaviour(
            crashes_after_s=(2.0,),
            restarts_on_crash=True,
            restart_delay_s=10.0,
            unit_counts_restarts=False,
        )
    )
    scene.stop_and_start()
    assert scene.codes == ["restarted-by-systemd"]
    assert (
        "exited unexpectedly" in scene.warnings[0]
        and "systemd is restarting it." in scene.warnings[0]
    )


@ONLY_WITH_METRICS
def test_log_errors_are_reported_once_per_start_without_delaying_it(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(
        broker_with_starts(*[CommandBehaviour(takes_effect=False, stdout="it runs already")] * 9),
        limit=600,
    )
    read_at = say(scene, LastLogErrors(("BindException: Address already in use",)), seconds=4.0)
    with pytest.raises(BrokerDown, match="Its log says: BindException: Address already in use."):
        scene.stop_and_start()
    assert scene.codes == ["start-repeated"] * 3
    assert all("again. Its log says: BindException" in line for line in scene.warnings)
    assert "(output: it runs already)" in scene.warnings[0]
    assert scene.retry_delays_s == pytest.approx([60, 120, 240], abs=2)
    assert len(read_at) == len(scene.start_times_s)


def test_unit_failure_is_reported_with_the_errors_in_its_log(make_restart: MakeRestart) -> None:
    for errors, said in (("it is wrong",), "Its log says: it is wrong"), ((), "Check its log"):
        scene = make_restart(BrokerBehaviour(crashes_after_s=(2.0,)))
        say(scene, LastLogErrors(errors), seconds=0.0)
        scene.stop_and_start()
        (line,) = [line for line in scene.warnings if "is DOWN: its unit" in line]
        assert said in line


def test_log_errors_of_a_slow_stop_are_not_attributed_to_the_start(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart(BrokerBehaviour(exits_after_s=112.0, guard_survives_logout=False))
    read_at = say(scene, LastLogErrors(("still busy",)))
    scene.stop()
    assert len(read_at) == 1
    scene.machine.become_unreachable(FOREVER, is_slow=False)
    with pytest.raises(BrokerDown) as down:
        scene.start()
    assert "still busy" not in str(down.value)


# A broker that recovers its logs


def recover(scene: RestartHarness, logs: list[LogRecovery]) -> None:
    """Have its metrics say this of its logs, one after the other, before it runs."""
    patch_readings(
        scene,
        lambda sample: (
            replace(sample, metrics=None, recovery=logs.pop(0))
            if scene.start_times_s and logs and sample.metrics
            else sample
        ),
    )


@ONLY_WITH_METRICS
def test_log_recovery_progress_is_reported_on_each_change(make_restart: MakeRestart) -> None:
    scene, told = make_restart(), list[Any]()
    first, second = LogRecovery(9, 9), LogRecovery(4, 9, 8.0)
    recover(scene, [first, first, second])
    follower: Any = SimpleNamespace(put=told.append)
    scene.roll.report.subscribers.append(follower)
    scene.stop_and_start()
    logs = [item.records[0].recovery for item in told if isinstance(item, Progress)]
    assert [one for one, _ in groupby(logs)] == [None, first, second, None]


@ONLY_WITH_METRICS
def test_wait_continues_while_log_recovery_makes_progress(make_restart: MakeRestart) -> None:
    scene = make_restart()
    recover(scene, [LogRecovery(left, 4) for left in (4, 3, 2, 1) for _ in range(200)])
    scene.stop_and_start()
    assert scene.since_stop_s > 390 and len(scene.start_times_s) == 1


@ONLY_WITH_METRICS
def test_segments_are_read_from_the_log_if_the_metrics_show_only_logs(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart()
    recover(scene, [LogRecovery(2, 2)] * 800)

    def count_loaded_logs() -> LoadedLogs:
        return LoadedLogs(segments={("x-0", offset) for offset in range(int(scene.since_stop_s))})

    scene.host.count_loaded_logs = count_loaded_logs  # type: ignore[method-assign]
    scene.stop_and_start()
    assert scene.since_stop_s > 390 and len(scene.start_times_s) == 1


@ONLY_WITH_METRICS
def test_newly_seen_log_directory_is_treated_as_recovery_progress(
    make_restart: MakeRestart,
) -> None:
    scene = make_restart()
    recover(scene, [LogRecovery(*logs) for logs in ((1, 4), (9, 14)) for _ in range(200)])
    scene.stop_and_start()
    assert scene.since_stop_s > 190 and len(scene.start_times_s) == 1


@pytest.mark.parametrize(
    ("nature", "times"),
    [
        (BrokerBehaviour(log_recovery_s=25.0), 0),
        (BrokerBehaviour(log_recovery_s=100.0), 3),
        (BrokerBehaviour(exits_after_s=70.0), 0),  # it is the old process that takes long
        (broker_with_stop(exits_after_s=70.0), 0),  # the new one serves
    ],
)
@ONLY_WITHOUT_METRICS
def test_log_is_read_at_most_every_30_s_and_only_during_startup(
    make_restart: MakeRestart, nature: BrokerBehaviour, times: int
) -> None:
    scene = make_restart(nature)
    read_at, count = list[float](), scene.host.count_loaded_logs

    def count_loaded_logs() -> LoadedLogs:
        read_at.append(scene.clock.now())
        return count()

    scene.host.count_loaded_logs = count_loaded_logs  # type: ignore[method-assign]
    scene.stop_and_start()
    assert len(read_at) == times
    assert all(later - earlier >= 30 for earlier, later in pairwise(read_at))


@ONLY_WITHOUT_METRICS
def test_recovery_progress_is_reset_for_a_new_process(make_restart: MakeRestart) -> None:
    scene = make_restart(
        BrokerBehaviour(log_recovery_s=300.0, crashes_after_s=(100.0,), restarts_on_crash=True),
        limit=600,
    )
    logs, recovers = list[LogRecovery | None](), scene.restart.events.recovers

    def note(recovery: LogRecovery | None) -> None:
        logs.append(recovery)
        recovers(recovery)

    scene.restart.events.recovers = note  # type: ignore[method-assign]
    scene.stop_and_start()
    loaded = [one and one.total - one.remaining for one in logs]
    ended = loaded.index(None)
    assert ended == 3 and loaded[ended + 1] < loaded[ended - 1]


@ONLY_WITH_METRICS
def test_stalled_log_recovery_times_out(make_restart: MakeRestart) -> None:
    scene = make_restart()
    recover(scene, [LogRecovery(left, 4) for left in (4, 3) * 400])
    with pytest.raises(
        BrokerDown, match="new JVM is running, .*Start it only if its process"
    ) as down:
        scene.stop_and_start()
    assert down.value.code == "broker-still-starting" and scene.restart.status.is_starting
    assert 120 <= scene.since_stop_s - scene.start_times_s[0] < 130
    assert len(scene.start_times_s) == 1


@pytest.mark.parametrize(("takes_s", "gets_s"), [(0.1, 3.0), (2.0, 6.0), (9.0, 12.0)])
def test_high_latency_registry_gets_a_longer_timeout(
    make_restart: MakeRestart, takes_s: float, gets_s: float
) -> None:
    """From another continent, three logins by TLS and SCRAM take longer than 3 s."""
    scene = make_restart()
    limits: list[float | None] = []
    registry, source = scene.roll.registry, scene.roll.watch.metrics.source(scene.broker)
    observe = registry.observe

    def observe_late(ids: Collection[int], limit: float | None) -> dict[int, Membership]:
        limits.append(limit)
        scene.clock.sleep(takes_s)
        return observe(ids, limit)

    registry.observe = observe_late  # type: ignore[method-assign]
    observer = Observer(scene.broker, scene.host, source, registry, scene.clock)
    observer.prepare_stop()
    observer.registration()
    assert limits == [None, pytest.approx(gets_s, abs=0.2)]
