"""The true history of the nodes' processes after a run has seen them come back."""

from collections.abc import Iterator
from dataclasses import dataclass
from itertools import pairwise

from tests.simulation.servers import Server, SimulatedJvm
from tests.simulation.world import World


@dataclass(frozen=True)
class Replacement:
    server: Server
    old: SimulatedJvm
    new: SimulatedJvm
    is_during_return: bool  # the new process ran before the run had recorded the old one as back

    @property
    def is_under_systemd(self) -> bool:
        """Whether the node has a unit of systemd 235 or later, which shows the cause."""
        behaviour = self.server.behaviour
        return behaviour.is_process_visible and behaviour.unit_counts_restarts

    @property
    def is_crash_under_systemd(self) -> bool:
        return self.is_under_systemd and self.old.has_crashed and self.new.is_auto_restart


def replacements(world: World, until: float) -> Iterator[Replacement]:
    """Yield a replacement for each process that had exited by that time, and has a successor."""
    for server, (came_back, recorded_at) in world.seen_back.items():
        for old, new in pairwise(server.jvms[server.jvms.index(came_back) :]):
            if old.exited_at <= until:
                yield Replacement(server, old, new, is_during_return=new.started_at <= recorded_at)
