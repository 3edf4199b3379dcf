"""Fault schedules and their parts that several property tests start from."""

from tests.simulation.schedule import KRAFT, BrokerBehaviour, CommandBehaviour, Schedule

HEALTHY_BROKER = BrokerBehaviour()
NEVER_STARTS = BrokerBehaviour(
    start_attempts=(CommandBehaviour(takes_effect=False, exit_code=1),) * 40
)
FOUR_BROKERS_IN_PAIRS = Schedule(brokers=(HEALTHY_BROKER,) * 4, max_unavailable=2)
# The first three are voters, and 1 leads the quorum, so its batch is the last with a voter.
SIX_BROKERS_THREE_VOTERS = Schedule(
    brokers=(HEALTHY_BROKER,) * 6,
    registry=KRAFT,
    combined=True,
    max_unavailable=2,
    replication_factor=3,
)
