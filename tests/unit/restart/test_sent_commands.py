"""How long a stop or start command is assumed to be able to affect its broker."""

from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading
from kafka_rolling_restart.restart.commands import Commands, Limits
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import HEALTHY_METRICS
from tests.support.samples.evidence import (
    CONNECTION_BROKE,
    EXITED_WITH_3,
    MEMBER_AGAIN,
    STILL_RUNNING,
    SUCCEEDED,
    UNKNOWN,
    UNSENT,
    make_evidence,
    sent_command,
)
from tests.support.worlds.single_restart import raising

QUERY_TIMES_OUT = raising(SshError("timed out"))


def make_commands(clock: WorldClock, *start_results: Any, time_limit_s: float = 600.0) -> Commands:
    unused: Any = None
    commands = Commands(Broker(1, "n1"), unused, clock, unused, Limits(time_limit_s))
    commands.starts = [sent_command(clock, command_result) for command_result in start_results]
    return commands


def evidence_of_jvm(clock: WorldClock, uptime_s: float) -> Any:
    now = clock.now()
    return make_evidence(
        MEMBER_AGAIN,
        MetricsReading(
            asked_at=now,
            answered_at=now,
            jvm=Jvm(start_ms=9, uptime_ms=round(uptime_s * 1000)),
            metrics=HEALTHY_METRICS,
        ),
        UNKNOWN,
    )


@pytest.mark.parametrize(
    ("command_result", "has_ended"), [(STILL_RUNNING, False), (CONNECTION_BROKE, None)]
)
def test_command_on_an_unresponsive_host_is_running_unless_its_connection_broke(
    command_result, has_ended
) -> None:
    """A command has no result, and the query whether it is still running times out.

    While its connection is open, it is assumed to be running. Otherwise its state is unknown
    (None).
    """
    clock = WorldClock()
    command = sent_command(clock, command_result, QUERY_TIMES_OUT)
    clock.sleep(60)  # the host is queried about a running command only after 60 s

    assert command.has_ended() is has_ended


def test_running_command_is_polled_after_60_s_and_then_every_10_s() -> None:
    clock = WorldClock()
    poll_times_s = []

    def still_runs() -> bool:
        poll_times_s.append(clock.now() - command.sent_at)
        return True

    command = sent_command(clock, STILL_RUNNING, still_runs)

    for _ in range(85):
        clock.sleep(1)
        assert command.has_ended() is False

    assert poll_times_s == [60, 70, 80]


@pytest.mark.parametrize(
    ("start_results", "may_start", "are_in_vain"),
    [
        ((SUCCEEDED,), True, False),
        ((EXITED_WITH_3,), False, False),
        ((UNSENT,), False, False),
        ((CONNECTION_BROKE,), True, False),
        ((EXITED_WITH_3, EXITED_WITH_3), False, True),
        ((EXITED_WITH_3, UNSENT), False, False),
        ((EXITED_WITH_3, STILL_RUNNING), True, False),
    ],
)
def test_only_start_commands_that_reached_the_host_are_counted(
    start_results, may_start, are_in_vain
) -> None:
    """Start commands were attempted with ``start_results``. UNSENT never reached the host.

    The broker ``may_start`` if a command reached the host and is not known to have failed. Further
    starts ``are_in_vain`` once two commands have exited on the host.
    """
    commands = make_commands(WorldClock(), *start_results)
    assert commands.may_start == may_start
    assert commands.are_starts_in_vain == are_in_vain


@pytest.mark.parametrize(
    ("command_result", "time_limit_s", "done_after_s"),
    [
        (EXITED_WITH_3, 600, 15),
        (STILL_RUNNING, 600, 600),
        (STILL_RUNNING, 60, 120),
        (CONNECTION_BROKE, 60, 120),
    ],
)
def test_failed_start_is_treated_as_active_for_a_while(command_result, time_limit_s, done_after_s):
    """A start command fails, hangs or loses its connection.

    Some start commands kill the broker when they give up, so the run treats a failed command as
    active for 15 s after its exit. If the run sees no exit, it treats the command as active for the
    time limit or 120 s, whichever is longer.
    """
    clock = WorldClock()
    commands = make_commands(clock, command_result, time_limit_s=time_limit_s)
    clock.sleep(done_after_s - 1)

    assert not commands.are_starts_done()

    clock.sleep(1)
    assert commands.are_starts_done()


def test_host_query_detects_the_end_of_a_start_whose_result_was_lost() -> None:
    """A start command loses its connection.

    The first call learns from the host that the command has exited. The command may have failed,
    and some failed start commands kill the broker. The run therefore treats the command as done
    only 15 s later.
    """
    clock = WorldClock()
    commands = make_commands(clock)
    commands.starts = [sent_command(clock, CONNECTION_BROKE, still_runs=lambda: False)]

    assert not commands.are_starts_done()

    clock.sleep(15)
    assert commands.are_starts_done()


def test_stop_with_an_unknown_result_delays_the_start_by_15_s() -> None:
    clock = WorldClock()
    commands = make_commands(clock)
    gone_since = clock.now()
    commands.stop = sent_command(clock, CONNECTION_BROKE, QUERY_TIMES_OUT)
    clock.sleep(14)

    assert not commands.is_start_allowed(gone_since)

    clock.sleep(1)
    assert commands.is_start_allowed(gone_since)


@pytest.mark.parametrize(
    ("since_stop_exit_s", "uptime_s", "was_gone", "is_fresh", "has_survived"),
    [
        pytest.param(5, 3, True, True, True, id="started after the broker was seen gone"),
        pytest.param(5, 3, False, True, False, id="uptime alone does not rule out an overlap"),
        pytest.param(14, 30, True, True, False, id="overlapped, 14 s ago"),
        pytest.param(15, 30, False, True, True, id="overlapped, 15 s ago"),
        pytest.param(
            15, 30, False, False, False, id="stale metrics do not prove that it still runs"
        ),
    ],
)
def test_process_that_overlapped_the_stop_must_outlive_it_by_15_s(
    since_stop_exit_s, uptime_s, was_gone, is_fresh, has_survived
) -> None:
    """A new process is running after the stop command has exited. Could the command have killed it?

    The process is safe at once if a check found the broker gone after that exit (``was_gone``) and
    the process started later. Otherwise, a kill may still take effect, so fresh metrics must show
    the process alive 15 s after the exit.
    """
    clock = WorldClock()
    commands = make_commands(clock)
    commands.stop = sent_command(clock, CONNECTION_BROKE, still_runs=lambda: False)

    # This first check learns from the host that the stop command has exited.
    assert not commands.has_survived_stop(evidence_of_jvm(clock, uptime_s=30))

    commands.was_gone_after_stop = was_gone
    clock.sleep(since_stop_exit_s)
    evidence = replace(evidence_of_jvm(clock, uptime_s=uptime_s), is_fresh=is_fresh)
    assert commands.has_survived_stop(evidence) is has_survived


def test_stop_is_assumed_sent_if_the_run_aborts_while_sending_it() -> None:
    """No stop command is recorded, as when a second signal aborts the run while it is sending one.

    The command may have reached the host, so even a new process is not yet safe from it.
    """
    clock = WorldClock()
    commands = make_commands(clock)
    commands.poll_stop()

    assert commands.may_have_sent_stop
    assert not commands.has_survived_stop(evidence_of_jvm(clock, uptime_s=1))


@pytest.mark.parametrize(
    ("command_result", "may_have_been_sent"),
    [(STILL_RUNNING, True), (CONNECTION_BROKE, True), (UNSENT, False)],
)
def test_stop_is_assumed_sent_unless_known_otherwise(command_result, may_have_been_sent) -> None:
    clock = WorldClock()
    commands = make_commands(clock)
    commands.stop = sent_command(clock, command_result)

    assert commands.may_have_sent_stop is may_have_been_sent
