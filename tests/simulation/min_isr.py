"""How long partitions were under min ISR, which is when producers with acks=all are refused."""

from tests.simulation.world import World

SAMPLE_INTERVAL_S = 0.5


def under_min_isr_s(world: World) -> float:
    """Return for how long (s) at least one partition was under min ISR since the run began.

    Call it after the run. The time after its end is included, as a broker may still be down then.
    """
    steps = int((world.clock.now() - world.began) / SAMPLE_INTERVAL_S)
    moments = (world.began + step * SAMPLE_INTERVAL_S for step in range(steps))
    return SAMPLE_INTERVAL_S * sum(_is_under_min_isr(world, moment) for moment in moments)


def _is_under_min_isr(world: World, moment: float) -> bool:
    snapshot = world.metadata.at(moment)
    for partition in snapshot.under_replicated:
        min_isr = world.schedule.min_in_sync or len(partition.replicas) - 1
        if len(partition.isr) < min_isr:
            return True
    background = world.background.at(moment)
    return any(
        len(partition.isr(snapshot.in_sync)) < partition.min_in_sync for partition in background
    )
