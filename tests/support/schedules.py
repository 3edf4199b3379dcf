"""Fault schedules and their parts that several property tests start from."""

from tests.simulation.schedule import KRAFT, BrokerBehaviour, CommandBehaviour, Schedule

SOUND = BrokerBehaviour()
NEVER_STARTS = BrokerBehaviour(
    start_attempts=(CommandBehaviour(takes_effect=False, exit_code=1),) * 40
)
FOUR = Schedule(brokers=(SOUND,) * 4, max_unavailable=2)
# The first three are voters, and 1 leads the quorum, so its batch is the last with a voter.
COMBINED = Schedule(
    brokers=(SOUND,) * 6, registry=KRAFT, combined=True, max_unavailable=2, replication_factor=3
)
