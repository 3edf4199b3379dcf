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
NO_EFFECT = CommandBehaviour(takes_effect=False)  # the command still exits with code 0
NEVER_STARTS = BrokerBehaviour(
    start_attempts=every_attempt(CommandBehaviour(takes_effect=False, exit_code=1))
)
FOUR_BROKERS_IN_PAIRS = Schedule(brokers=(HEALTHY_BROKER,) * 4, max_unavailable=2)
# Brokers 1 to 3 are voters. Broker 1 leads the quorum, so it is the last voter to be restarted.
SIX_BROKERS_THREE_VOTERS = Schedule(
    brokers=(HEALTHY_BROKER,) * 6,
    registry=KRAFT,
    combined=True,
    max_unavailable=2,
    replication_factor=3,
)
