"""Restarted brokers regain leadership of their partitions (--elect-preferred-leaders)."""

from collections.abc import Collection, Sequence

import pytest

from kafka_rolling_restart.errors import (
    ExitStatus,
    Interrupted,
    RegistryDenied,
    RegistryUnavailable,
)
from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.roll.preflight.preflight import check_leader_election
from kafka_rolling_restart.roll.waiting.leaders import (
    ELECTION_REQUEST_TIMEOUT_S,
    LIMIT_S,
    Elected,
    wait_for_preferred_leaders,
)
from tests.simulation.clock import WorldClock
from tests.simulation.schedule import KRAFT, Fault, FaultKind
from tests.support.worlds.elections import Elections, run_with_elections
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import SingleRestartWorld, raising

PARTITION_0, PARTITION_1 = (
    Partition("t", number=number, replicas=(1, 2), isr=(1, 2), leader=2) for number in range(2)
)
NO_RESPONSE = RegistryUnavailable("no answer")

OPT_OUT_ADVICE = "To run without elections, add --no-elect-preferred-leaders [leaders-not-elected]"


def wait_for_leaders(elections: Elections, clock: WorldClock) -> Elected:
    return wait_for_preferred_leaders(elections, brokers=[1], clock=clock, obey=lambda: None)


def test_election_is_repeated_until_every_preferred_leader_is_back() -> None:
    """Broker 1 is the preferred leader of both partitions."""
    # Each response lists the partitions that another broker still leads.
    elections = Elections([PARTITION_0, PARTITION_1], NO_RESPONSE, [PARTITION_1], [])
    result = wait_for_leaders(elections, WorldClock())

    assert result == Elected(back=(PARTITION_0, PARTITION_1))
    assert result.led_by(broker_id=1) == 2
    assert result.led_by(broker_id=2) == 0


def test_wait_for_preferred_leaders_has_a_time_limit() -> None:
    """Partition 0 returns to its preferred leader, but another broker keeps leading partition 1."""
    clock = WorldClock()
    started_at = clock.now()
    # Each response lists the partitions that another broker leads. The last response repeats.
    result = wait_for_leaders(Elections([PARTITION_0, PARTITION_1], [PARTITION_1]), clock)

    assert result == Elected(back=(PARTITION_0,), away=(PARTITION_1,))
    assert LIMIT_S <= clock.now() - started_at < LIMIT_S + ELECTION_REQUEST_TIMEOUT_S


def test_election_that_never_gets_a_response_returns_the_error() -> None:
    assert wait_for_leaders(Elections(NO_RESPONSE), WorldClock()).problem == "no answer"


def test_signal_interrupts_the_wait_for_preferred_leaders() -> None:
    interrupt = raising(Interrupted(2, "SIGINT"))
    with pytest.raises(Interrupted):
        wait_for_preferred_leaders(
            Elections([PARTITION_0]), brokers=[1], clock=WorldClock(), obey=interrupt
        )


# In a roll


def test_restarted_broker_regains_leadership_before_the_streak_ends() -> None:
    # The first election finds two partitions to move, and the second finds none.
    world = run_with_elections([PARTITION_0, PARTITION_1], [])

    assert world.elect_leaders.requests == [[1], [1]]
    assert world.roll.progress.records[0].leads_again == 2

    # The election is reported before the restart summary, which follows the health checks.
    election_line, summary_line = [
        line for line in world.console.lines if "restarted: down" in line or "leads " in line
    ]
    assert "leads 2 partitions again" in election_line
    assert "leads 2 partitions again" not in summary_line


def test_no_election_for_a_controller_or_an_externally_restarted_broker() -> None:
    external_restart = Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=2.0)
    for world in (
        SingleRestartWorld(registry=KRAFT, roles="controllers"),
        SingleRestartWorld(HEALTHY_BROKER, external_restart),
    ):
        world.elect_leaders = Elections([])
        assert world.run().exit_code == 0
        assert world.elect_leaders.requests == []


def test_failed_election_does_not_abort_the_roll() -> None:
    # Every election leaves this partition, t-0, with another leader.
    world = run_with_elections([PARTITION_0])
    (line,) = world.lines_with("leaders-not-elected")

    assert "other brokers still lead 1 partition: t-0. The run continues" in line
    assert world.roll.progress.records[0].leads_again == 0


def test_elections_are_disabled_if_the_acl_is_revoked_during_the_roll() -> None:
    world = run_with_elections(RegistryDenied("an ACL is missing"))
    assert f"an ACL is missing. {OPT_OUT_ADVICE}" in world.output
    assert not world.roll.elects_leaders


def test_broker_that_dies_during_the_election_fails_the_run() -> None:
    world = SingleRestartWorld()

    def crash_during_election(_brokers: Collection[int], _timeout: float) -> Sequence[Partition]:
        world.server.crash(world.server.jvm)
        return [PARTITION_0]

    world.elect_leaders = crash_during_election

    assert world.run().exit_code == ExitStatus.BROKER_DOWN
    assert world.ending.code == "broker-failed-again"


@pytest.mark.parametrize(
    ("response", "expected_reason"),
    [
        (RegistryDenied("an ACL is missing"), "an ACL is missing"),
        (NO_RESPONSE, "no answer"),
        (None, "the tool cannot connect to the brokers"),
    ],
)
def test_preflight_reports_why_leaders_cannot_be_elected(response, expected_reason) -> None:
    # While election requests succeed, the check leaves elections enabled.
    world = run_with_elections([])
    check_leader_election(world.roll)

    assert world.roll.elects_leaders
    assert "[leaders-" not in world.output

    # If the request fails or cannot be sent (None), the check disables them and says why.
    world.roll.registry.elect_preferred = Elections(response)  # type: ignore[method-assign]
    check_leader_election(world.roll)
    assert not world.roll.elects_leaders
    assert f"{expected_reason}. {OPT_OUT_ADVICE}" in world.console.lines[-1]


@pytest.mark.parametrize(
    ("responses", "expected_result", "expected_wait_s"),
    [
        pytest.param(
            [NO_RESPONSE, [PARTITION_0], []],
            Elected(back=(PARTITION_0,)),
            1.0,
            id="succeeds after a retry",
        ),
        pytest.param([[PARTITION_0]], Elected(away=(PARTITION_0,)), 30.0, id="never succeeds"),
        pytest.param([None], Elected(), 0.0, id="the cluster does not support the request"),
    ],
)
def test_election_is_retried_for_at_most_30_s(responses, expected_result, expected_wait_s) -> None:
    """Each response lists the partitions that another broker leads. Requests are 0.5 s apart."""
    clock = WorldClock()
    started_at = clock.now()

    assert wait_for_leaders(Elections(*responses), clock) == expected_result
    assert clock.now() - started_at == expected_wait_s


def test_broker_that_keeps_losing_its_leadership_ends_the_run() -> None:
    """A health check fails after each election, and the broker has lost its leadership again.

    The run repeats the first election at most three times, and then aborts. The fake has responses
    for nine elections, so it does not limit the count.
    """
    world = SingleRestartWorld()
    # Each election takes two requests: one moves the partition, and one confirms the result.
    elections = Elections(*[[PARTITION_0], []] * 9)
    world.elect_leaders = elections
    requests_at_last_check = 0

    def fails_after_each_election() -> str:
        nonlocal requests_at_last_check
        had_election = len(elections.requests) > requests_at_last_check
        requests_at_last_check = len(elections.requests)
        return "no" if had_election else ""

    world.check_command_error = fails_after_each_election  # type: ignore[method-assign]

    assert "lost partition leadership 3 times" in world.run_expecting(
        exit_code=ExitStatus.ENDED_EARLY
    )
    assert len(elections.requests) == (1 + 3) * 2
