"""Restarted brokers lead again what they led before (--elect-preferred-leaders)."""

from collections.abc import Collection, Sequence
from functools import partial

import pytest

from kafka_rolling_restart.errors import Interrupted, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.roll.leaders import (
    ELECTION_REQUEST_TIMEOUT_S,
    LIMIT_S,
    Elected,
    wait_for_preferred_leaders,
)
from kafka_rolling_restart.roll.preflight import check_leader_election
from tests.simulation.clock import WorldClock
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Fault, FaultKind
from tests.support.worlds.elections import Elections, run
from tests.support.worlds.single_restart import SingleRestartWorld, raising

ONE, TWO = (Partition("t", number, (1, 2), (1, 2), 2) for number in range(2))
SILENT = RegistryUnavailable("no answer")

WAY_PAST = "To run without elections, add --no-elect-preferred-leaders [leaders-not-elected]"


def test_wait_for_preferred_leaders_has_a_time_limit() -> None:
    clock = WorldClock()
    wait = partial(wait_for_preferred_leaders, brokers=[1], clock=clock, obey=lambda: None)
    found = wait(Elections([ONE, TWO], SILENT, [TWO], []))
    assert found == Elected(back=(ONE, TWO))
    assert (found.led_by(1), found.led_by(2)) == (2, 0)
    began = clock.now()
    assert wait(Elections([ONE, TWO], [TWO])) == Elected(back=(ONE,), away=(TWO,))
    assert LIMIT_S <= clock.now() - began < LIMIT_S + ELECTION_REQUEST_TIMEOUT_S
    assert wait(Elections(SILENT)).problem == "no answer"
    with pytest.raises(Interrupted):
        wait(Elections([ONE]), obey=raising(Interrupted(2, "SIGINT")))


# In a roll


def test_restarted_broker_regains_leadership_before_the_streak_ends() -> None:
    scene = run([ONE, TWO], [])
    assert scene.elect_leaders.asked == [[1], [1]]
    assert scene.roll.progress.records[0].leads_again == 2
    said = [line for line in scene.console.lines if "restarted: down" in line or "leads " in line]
    assert ["leads 2 partitions again" in line for line in said] == [True, False]


def test_no_election_for_a_controller_or_an_externally_restarted_broker() -> None:
    restarted = Fault(FaultKind.RESTARTED_EXTERNALLY, delay_s=2.0)
    for scene in (
        SingleRestartWorld(registry=KRAFT, roles="controllers"),
        SingleRestartWorld(BrokerBehaviour(), restarted),
    ):
        scene.elect_leaders = Elections([])
        assert scene.run().exit_code == 0 and scene.elect_leaders.asked == []


def test_failed_election_does_not_abort_the_roll() -> None:
    scene = run([ONE])
    (line,) = [one for one in scene.console.lines if "[leaders-not-elected]" in one]
    assert "other brokers still lead 1 partition: t-0. The run continues" in line
    assert scene.roll.progress.records[0].leads_again == 0
    scene = run(RegistryDenied("an ACL is missing"))  # it was taken away
    assert f"an ACL is missing. {WAY_PAST}" in scene.output
    assert not scene.roll.elects_leaders


def test_broker_that_dies_during_the_election_fails_the_run() -> None:
    scene = SingleRestartWorld()

    def elect(_brokers: Collection[int], _timeout: float) -> Sequence[Partition]:
        scene.server.crash(scene.server.jvm)
        return [ONE]

    scene.elect_leaders = elect
    assert scene.run().exit_code == 5 and scene.ending.code == "broker-failed-again"


def test_preflight_reports_why_leaders_cannot_be_elected() -> None:
    for answer, why in (
        (RegistryDenied("an ACL is missing"), "an ACL is missing"),
        (SILENT, "no answer"),
        (None, "the tool cannot connect to the brokers"),
    ):
        scene = run([])
        check_leader_election(scene.roll)
        assert scene.roll.elects_leaders and "[leaders-" not in scene.output
        scene.roll.registry.elect_preferred = Elections(answer)  # type: ignore[method-assign]
        check_leader_election(scene.roll)
        assert not scene.roll.elects_leaders
        assert f"{why}. {WAY_PAST}" in scene.console.lines[-1]


def test_election_is_retried_for_at_most_30_s() -> None:
    for elections, elected, seconds in (
        (Elections(SILENT, [ONE], []), Elected(back=(ONE,)), 1.0),
        (Elections([ONE]), Elected(away=(ONE,)), 30.0),
        (Elections(None), Elected(), 0.0),  # the cluster has no such request
    ):
        clock = WorldClock()
        began = clock.now()
        assert wait_for_preferred_leaders(elections, [1], clock, lambda: None) == elected
        assert clock.now() - began == seconds


def test_a_broker_that_keeps_losing_its_leadership_ends_the_run() -> None:
    scene = SingleRestartWorld()
    scene.elect_leaders = elections = Elections(*[[ONE], []] * 9)
    seen = [0]

    def fails_after_each_election() -> str:
        is_new, seen[0] = len(elections.asked) > seen[0], len(elections.asked)
        return "no" if is_new else ""

    scene.check_command_error = fails_after_each_election  # type: ignore[method-assign]
    assert "lost partition leadership 3 times" in scene.run_expecting(exit_code=4)
    assert len(elections.asked) == 8
