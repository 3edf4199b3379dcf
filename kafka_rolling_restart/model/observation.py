"""What one check showed of one node. ``rules/liveness.py`` draws the conclusions."""

from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Membership, Presence


@dataclass(frozen=True)
class NodeObservation:
    """What the registry, the metrics and the host reported about a node."""

    member: Membership = Membership(Presence.UNKNOWN)
    # of its metrics or its listener; empty if none arrived in time
    reading: MetricsReading = MetricsReading(0.0, 0.0)
    lag_s: float = 0.0  # the reading is at least this much older than its request
    has_moved_on: bool = True  # the reading is newer than the last one that was used
    on_host: HostProcess | None = None  # None if its host was not queried, or did not respond
    own_jvm: Jvm | None = None  # the process that this run found first, or saw come back
    was_restarted: bool = False  # this run restarted the node, and ``own_jvm`` came back
    # how often it was restarted outside this run, if this is the first reading of a new JVM; else 0
    replacements: int = 0
    unanswered_s: float = 0.0  # for how long its metrics were unreadable at the last health check

    @property
    def is_fresh(self) -> bool:
        """Whether the reading certainly did not come from a cache."""
        return self.lag_s == 0 and self.has_moved_on


@dataclass(frozen=True)
class LostBrokers:
    """Brokers that must not be reported as back. Each is in one of the first three groups."""

    gone: tuple[Broker, ...] = ()  # have left the cluster
    unseen: tuple[Broker, ...] = ()  # nothing shows whether they are up
    stopping: tuple[Broker, ...] = ()  # still respond, but are shutting down
    # any brokers whose process is no longer the one that came back after the restart
    replaced: tuple[Broker, ...] = ()
    members: tuple[Broker, ...] = field(default=(), compare=False)  # still listed by the cluster
    # have stayed members for longer than a dead broker can
    survivors: tuple[Broker, ...] = field(default=(), compare=False)
