"""How long a run waits for the preferred leaders."""

from kafka_rolling_restart.rules.leaders import Elected, wait_for_preferred_leaders
from tests.simulation.clock import WorldClock
from tests.unit.test_leaders import ONE, SILENT, Elections


def test_an_election_is_repeated_until_it_has_worked_for_at_most_30_s() -> None:
    for elections, elected, seconds in (
        (Elections(SILENT, [ONE], []), Elected(back=(ONE,)), 1.0),
        (Elections([ONE]), Elected(away=(ONE,)), 30.0),
        (Elections(None), Elected(), 0.0),  # the cluster has no such request
    ):
        clock = WorldClock()
        began = clock.now()
        assert wait_for_preferred_leaders(elections, [1], clock, lambda: None) == elected
        assert clock.now() - began == seconds
