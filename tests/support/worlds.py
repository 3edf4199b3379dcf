"""The simulated worlds, and seeded samples of their fault schedules."""

import os
import secrets
from dataclasses import replace

from hypothesis import HealthCheck, Phase, given, seed, settings
from hypothesis.strategies import SearchStrategy

from tests.simulation.schedule import KRAFT, ZOOKEEPER, Schedule
from tests.simulation.strategies import (
    EXPORTER_SCHEDULES,
    FAULT_BEFORE_STOP_SCHEDULES,
    KRAFT_SCHEDULES,
    MIGRATING_SCHEDULES,
    SCHEDULES,
    SHARED_HOST_SCHEDULES,
    SMALL_QUORUMS,
    busy,
)

DAILY_EXAMPLES = 30
EXAMPLES = int(os.environ.get("KRR_EXAMPLES", 0))
SEED = secrets.randbits(32) if EXAMPLES else 1

simulated = settings(
    max_examples=EXAMPLES or DAILY_EXAMPLES,
    database=None,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)

MIGRATING = "from zookeeper to kraft"
OPEN = "zookeeper and brokers with open ports"
EXPORTERS = "zookeeper with exporters"
TOGETHER = "several nodes on a machine"
AIMED = "kraft right before a stop"
WORLDS = {
    ZOOKEEPER: SCHEDULES,
    OPEN: SCHEDULES.map(lambda one: replace(one, has_usable_listener=True)),
    EXPORTERS: EXPORTER_SCHEDULES,
    KRAFT: KRAFT_SCHEDULES,
    MIGRATING: MIGRATING_SCHEDULES,
    TOGETHER: SHARED_HOST_SCHEDULES,
    AIMED: FAULT_BEFORE_STOP_SCHEDULES,
    "busy kraft": busy(KRAFT_SCHEDULES),
    "busy zookeeper": busy(
        SCHEDULES | SCHEDULES.map(lambda one: replace(one, has_usable_listener=True))
    ),
    "one or two voters": SMALL_QUORUMS,
}


def drawn_from(schedules: SearchStrategy[Schedule], count: int) -> list[Schedule]:
    drawn: list[Schedule] = []

    @seed(SEED)
    @settings(simulated, max_examples=count, phases=[Phase.generate])
    @given(schedules)
    def draw(schedule: Schedule) -> None:
        drawn.append(schedule)

    draw()
    return drawn
