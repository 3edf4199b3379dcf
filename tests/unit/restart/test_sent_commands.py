"""Which stop or start command may still act, second by second."""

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

NO_ANSWER = raising(SshError("timed out"))


def commands_with(clock: WorldClock, *starts: Any, limit: float = 600.0) -> Commands:
    unused: Any = None
    commands = Commands(Broker(1, "n1"), unused, clock, unused, Limits(limit))
    commands.starts = [sent_command(clock, end) for end in starts]
    return commands


def born(clock: WorldClock, seconds_ago: float) -> Any:
    now = clock.now()
    return make_evidence(
        MEMBER_AGAIN,
        MetricsReading(now, now, Jvm(9, round(seconds_ago * 1000)), HEALTHY_METRICS),
        UNKNOWN,
    )


@pytest.mark.parametrize(("end", "has_ended"), [(STILL_RUNNING, False), (CONNECTION_BROKE, None)])
def test_command_on_an_unresponsive_host_is_running_unless_its_connection_broke(
    end, has_ended
) -> None:
    clock = WorldClock()
    sent = sent_command(clock, end, NO_ANSWER)
    clock.sleep(60)
    assert sent.has_ended() is has_ended


def test_running_command_is_polled_after_60_s_and_then_every_10_s() -> None:
    clock, asked_at = WorldClock(), []
    sent = sent_command(
        clock, STILL_RUNNING, lambda: asked_at.append(clock.now() - sent.sent_at) or True
    )
    for _ in range(85):
        clock.sleep(1)
        assert sent.has_ended() is False
    assert asked_at == [60, 70, 80]


@pytest.mark.parametrize(
    ("starts", "may_start", "are_in_vain"),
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
def test_only_starts_that_ran_on_the_host_count(starts, may_start, are_in_vain) -> None:
    commands = commands_with(WorldClock(), *starts)
    assert (commands.may_start, commands.are_starts_in_vain) == (may_start, are_in_vain)


@pytest.mark.parametrize(
    ("end", "limit", "done_after_s"),
    [
        (EXITED_WITH_3, 600, 15),
        (STILL_RUNNING, 600, 600),
        (STILL_RUNNING, 60, 120),
        (CONNECTION_BROKE, 60, 120),
    ],
)
def test_failed_start_is_treated_as_active_for_a_while(end, limit, done_after_s):
    clock = WorldClock()
    commands = commands_with(clock, end, limit=limit)
    clock.sleep(done_after_s - 1)
    assert not commands.are_starts_done()
    clock.sleep(1)
    assert commands.are_starts_done()


def test_host_query_detects_the_end_of_a_start_whose_result_was_lost() -> None:
    clock = WorldClock()
    commands = commands_with(clock)
    commands.starts = [sent_command(clock, CONNECTION_BROKE, still_runs=lambda: False)]
    assert not commands.are_starts_done()
    clock.sleep(15)
    assert commands.are_starts_done()


def test_stop_with_an_unknown_result_delays_the_start_by_15_s() -> None:
    clock = WorldClock()
    commands, gone_since = commands_with(clock), clock.now()
    commands.stop = sent_command(clock, CONNECTION_BROKE, NO_ANSWER)
    clock.sleep(14)
    assert not commands.is_start_allowed(gone_since)
    clock.sleep(1)
    assert commands.is_start_allowed(gone_since)


@pytest.mark.parametrize(
    ("after_s", "age_s", "was_gone", "is_fresh", "has_survived"),
    [
        (5, 3, True, True, True),
        (5, 3, False, True, False),  # by its age alone, it may have met the end of the stop
        (14, 30, True, True, False),
        (15, 30, False, True, True),
        (15, 30, False, False, False),  # an old answer does not show that it still runs
    ],
)
def test_process_that_overlapped_the_stop_must_outlive_it_by_15_s(
    after_s, age_s, was_gone, is_fresh, has_survived
) -> None:
    clock = WorldClock()
    commands = commands_with(clock)
    commands.stop = sent_command(clock, CONNECTION_BROKE, still_runs=lambda: False)
    assert not commands.has_survived_stop(born(clock, 30))  # only now, its host shows the end
    commands.was_gone_after_stop = was_gone
    clock.sleep(after_s)
    evidence = replace(born(clock, age_s), is_fresh=is_fresh)
    assert commands.has_survived_stop(evidence) is has_survived


def test_stop_is_assumed_sent_if_the_run_aborts_while_sending_it() -> None:
    """A second signal may come while the stop is handed to its thread."""
    clock = WorldClock()
    commands = commands_with(clock)
    commands.poll_stop()
    assert commands.may_have_sent_stop and not commands.has_survived_stop(born(clock, 1))


@pytest.mark.parametrize(
    ("end", "may_have_left"), [(STILL_RUNNING, True), (CONNECTION_BROKE, True), (UNSENT, False)]
)
def test_stop_is_assumed_sent_unless_known_otherwise(end, may_have_left) -> None:
    clock = WorldClock()
    commands = commands_with(clock)
    commands.stop = sent_command(clock, end)
    assert commands.may_have_sent_stop is may_have_left
