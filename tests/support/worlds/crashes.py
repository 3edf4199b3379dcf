"""Rolls in which new processes crash some time after each start, and a supervisor restarts them."""

from dataclasses import replace

from tests.simulation.schedule import KRAFT, BrokerBehaviour, Operator, Schedule, Signal
from tests.support.worlds.schedules import HEALTHY_BROKER


def crashing(lifetime_s: float, broker: BrokerBehaviour = HEALTHY_BROKER) -> BrokerBehaviour:
    """Return a broker under systemd, each of whose new processes crashes at this age."""
    return replace(broker, crashes_after_s=(lifetime_s,) * 1000, restarts_on_crash=True)


# The cluster is healthy after the restart of broker 1, which then crashes during the pause. The run
# is interrupted while the next process recovers its logs. That process crashes after the run.
INTERRUPTED_AFTER_CRASH = Schedule(
    brokers=(crashing(120.0, BrokerBehaviour(log_recovery_s=60.0)),) * 2,
    registry=KRAFT,
    unhealthy_time_limit_s=150.0,
    operator=Operator(pause_s=600.0),
    signals=(Signal(after_stop=1, delay_s=145.0),),
)
