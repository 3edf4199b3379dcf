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
    with_crashes,
)
from tests.support.effort import effort

DEFAULT_EXAMPLES = effort(6, full=30)
EXAMPLES = int(os.environ.get("KRR_EXAMPLES", 0))
SEED = secrets.randbits(32) if EXAMPLES else 1

simulation_settings = settings(
    max_examples=EXAMPLES or DEFAULT_EXAMPLES,
    database=None,
    deadline=None,
    suppress_health_check=list(HealthCheck),
)


def _with_usable_listener(schedule: Schedule) -> Schedule:
    return replace(schedule, has_usable_listener=True)


MIGRATING = "from zookeeper to kraft"
ZOOKEEPER_WITH_LISTENERS = "zookeeper and brokers with open ports"
EXPORTERS = "zookeeper with exporters"
SHARED_HOST = "several nodes on a machine"
FAULT_BEFORE_STOP = "kraft right before a stop"
CRASHES = "crashes after a restart"
SCHEDULES_BY_CLUSTER_KIND = {
    ZOOKEEPER: SCHEDULES,
    ZOOKEEPER_WITH_LISTENERS: SCHEDULES.map(_with_usable_listener),
    EXPORTERS: EXPORTER_SCHEDULES,
    KRAFT: KRAFT_SCHEDULES,
    MIGRATING: MIGRATING_SCHEDULES,
    SHARED_HOST: SHARED_HOST_SCHEDULES,
    FAULT_BEFORE_STOP: FAULT_BEFORE_STOP_SCHEDULES,
    "busy kraft": busy(KRAFT_SCHEDULES),
    "busy zookeeper": busy(SCHEDULES | SCHEDULES.map(_with_usable_listener)),
    "one or two voters": SMALL_QUORUMS,
    CRASHES: with_crashes(
        KRAFT_SCHEDULES | SCHEDULES | SCHEDULES.map(_with_usable_listener) | EXPORTER_SCHEDULES
    ),
}


def sample_schedules(schedules: SearchStrategy[Schedule], count: int) -> list[Schedule]:
    drawn: list[Schedule] = []

    @seed(SEED)
    @settings(simulation_settings, max_examples=count, phases=[Phase.generate])
    @given(schedules)
    def draw(schedule: Schedule) -> None:
        drawn.append(schedule)

    draw()
    return drawn
