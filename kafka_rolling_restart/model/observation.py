"""Everything that one look showed of one node. ``rules/liveness.py`` draws the conclusions."""

from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Membership, Presence


@dataclass(frozen=True)
class NodeObservation:
    member: Membership = Membership(Presence.UNKNOWN)
    reading: MetricsReading = MetricsReading(
        0.0, 0.0
    )  # of its metrics or its listener; empty if none came in time
    lag_s: float = 0.0  # how much older than its request the sample is, at least
    has_moved_on: bool = True  # the sample is newer than the last one that counted
    on_host: HostProcess | None = None  # None: its host was not asked, or did not answer in time
    own_jvm: Jvm | None = None  # the process that this run found first, or saw come back
    was_restarted: bool = False  # ``own_jvm`` is the latter
    replacements: int = 0  # by others so far, if this sample is the first of a new JVM; else 0
    unanswered_s: float = 0.0  # for how long its metrics were unreadable at the last health check

    @property
    def is_fresh(self) -> bool:
        """Whether the sample certainly did not come from a cache."""
        return self.lag_s == 0 and self.has_moved_on


@dataclass(frozen=True)
class LostBrokers:
    """Brokers that must not be reported as back. Each is in one of the first three groups: it has
    left the cluster (``gone``); nothing shows whether it is up (``unseen``); or it still answers,
    but is ``stopping``. Any broker may also run in another process than after its restart
    (``replaced``). The ``members`` are still listed by the cluster. The ``survivors`` have been
    members for longer than a dead broker can be."""

    gone: tuple[Broker, ...] = ()
    unseen: tuple[Broker, ...] = ()
    stopping: tuple[Broker, ...] = ()
    replaced: tuple[Broker, ...] = ()
    members: tuple[Broker, ...] = field(default=(), compare=False)
    survivors: tuple[Broker, ...] = field(default=(), compare=False)
