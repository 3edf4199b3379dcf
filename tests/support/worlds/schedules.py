"""Fault schedules and their parts that several tests start from."""

from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    CommandBehaviour,
    Schedule,
    every_attempt,
)

HEALTHY_BROKER = BrokerBehaviour()
FAILING_COMMAND = CommandBehaviour(takes_effect=False, exit_code=3)
NO_EFFECT = CommandBehaviour(takes_effect=False)  # but it exits with code 0
NEVER_STARTS = BrokerBehaviour(
    start_attempts=every_attempt(CommandBehaviour(takes_effect=False, exit_code=1))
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
