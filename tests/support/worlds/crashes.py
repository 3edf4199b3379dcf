"""Rolls in which new processes crash some time after each start, and a supervisor restarts them."""

from dataclasses import replace

from tests.simulation.schedule import BrokerBehaviour
from tests.support.worlds.schedules import HEALTHY_BROKER


def crashing(lifetime_s: float, broker: BrokerBehaviour = HEALTHY_BROKER) -> BrokerBehaviour:
    """Return a broker under systemd, each of whose new processes crashes at this age."""
    return replace(broker, crashes_after_s=(lifetime_s,) * 1000, restarts_on_crash=True)
