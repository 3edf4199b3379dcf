"""Rolls with the default health rule on a simulated cluster that is busy, but has no fault."""

from dataclasses import dataclass, replace
from typing import Any

from tests.simulation.records import RunResult
from tests.simulation.schedule import (
    KRAFT,
    BackgroundLoad,
    BrokerBehaviour,
    CommandBehaviour,
    Schedule,
)
from tests.simulation.world import World

BROKER = BrokerBehaviour(
    unregisters_after_s=5.0,
    exits_after_s=5.0,
    responds_after_s=5.0,
    log_recovery_s=10.0,
    catch_up_s=30.0,
    stop=CommandBehaviour(exits_after_s=11.0),
)
DEFAULTS = Schedule(
    replication_factor=3, check_count=12, check_interval_s=10.0, unhealthy_time_limit_s=600.0
)
WORLDS = {
    "KRaft": replace(DEFAULTS, registry=KRAFT),
    "ZooKeeper with JMXProxy": replace(DEFAULTS, has_usable_listener=True),
}


@dataclass(frozen=True)
class Condition:
    """A kind of background activity, and how much it may slow a roll down.

    A roll may take at most ``limit`` times as long as on an idle cluster. If ``limit`` is 0, the
    slowdown is reported but not checked.
    """

    name: str
    load: BackgroundLoad = BackgroundLoad()
    limit: float = 0.0
    isr_grace: float = 0.0

    @property
    def is_random(self) -> bool:
        """Whether the seed makes a difference."""
        load = self.load
        return bool(load.isr_blip_every_s or load.gc_pause_every_s or load.reassignment_every_s)


BLIPS = BackgroundLoad(isr_blip_every_s=60.0)
FLAPPING = replace(BLIPS, same_partition=True)
MOVES = BackgroundLoad(
    reassignment_every_s=10.0, new_topic_every_s=60.0, round_trip_s=0.03, metadata_decoding_s=0.7
)
MIX = replace(MOVES, isr_blip_every_s=60.0, gc_pause_every_s=300.0, tool_stall_every_s=600.0)
CONDITIONS = (
    Condition("GC pauses", BackgroundLoad(gc_pause_every_s=60.0), limit=1.15),
    Condition("reassignments and topic churn", MOVES, limit=1.15),
    Condition("350 ms round trips", BackgroundLoad(round_trip_s=0.35), limit=1.15),
    Condition("a 20-minute catch-up", BackgroundLoad(catch_up_s=1200.0), limit=1.15),
    Condition("--isr-grace 60s: blips", BLIPS, limit=1.25, isr_grace=60.0),
    Condition("--isr-grace 60s: one flapping partition", FLAPPING, limit=1.25, isr_grace=60.0),
    Condition(
        "--isr-grace 60s: blips, 200 ms round trips",
        replace(BLIPS, round_trip_s=0.2),
        limit=1.25,
        isr_grace=60.0,
    ),
    Condition("--isr-grace 60s: the mix", MIX, limit=1.25, isr_grace=60.0),
)


def roll(
    name: str, brokers: int, load: BackgroundLoad, **overrides: Any
) -> tuple[World, RunResult]:
    world = World(
        replace(WORLDS[name], brokers=(BROKER,) * brokers, background_load=load, **overrides)
    )
    return world, world.run()
