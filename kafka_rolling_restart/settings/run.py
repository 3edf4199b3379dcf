"""The options of a run: the cluster, its nodes, when it is healthy, and when the run pauses."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime, time, timedelta, timezone
from pathlib import Path

BROKERS, CONTROLLERS, ALL = "brokers", "controllers", "all"
ID, NEWEST_FIRST, OLDEST_FIRST, RACK = "id", "newest-first", "oldest-first", "rack"
ORDERS = (ID, NEWEST_FIRST, OLDEST_FIRST, RACK)


@dataclass(frozen=True)
class ClusterConfig:
    """One cluster of a cluster type, and the file that describes it, if there is one.

    The tool connects to ``zookeeper``, or else to the ``bootstrap`` servers, by Kafka's protocol
    and with the file ``command_config``. ``options`` are the options of the command line below
    ``rolling_restart`` in the cluster's file, unchanged.
    """

    type: str
    name: str
    zookeeper: str
    broker_list: tuple[str, ...]
    path: Path | None
    bootstrap: tuple[tuple[str, int], ...] = ()
    command_config: str = ""
    options: Mapping[str, object] = field(default_factory=dict)
    warnings: tuple[str, ...] = ()  # about the file

    @property
    def label(self) -> str:
        return f"{self.type}/{self.name}" if self.type else self.name


@dataclass(frozen=True)
class RunSettings:
    """Which brokers to restart, with which commands, and how carefully: options under their own
    names. ``started_before`` is an age at the start of the run, ``task_timeout`` the limit for each
    post-stop task (both in s)."""

    stop_command: str
    start_command: str
    skip: int = 0
    broker_ids: Sequence[int] = ()
    exclude: Sequence[int] = ()
    order: str | None = None
    started_before: float | None = None
    listener: str | None = None
    discovery_base_path: str | None = None
    dry_run: bool = False
    roles: str = BROKERS
    controllers_first: bool = True
    active_controller_for_last: bool = False
    no_confirm: bool = False
    max_unavailable: int = 1
    elect_preferred_leaders: bool = False
    task_timeout: float | None = None
    reboot: bool = False
    command_config: str = ""
    over_ssh: bool = False
    health: bool = False
    wait_healthy: bool = False

    @property
    def is_health_check(self) -> bool:
        return self.health or self.wait_healthy

    @property
    def needs_answer(self) -> bool:
        """Whether an operator must confirm before the first change."""
        return not (self.no_confirm or self.dry_run or self.is_health_check)


@dataclass(frozen=True)
class HealthRule:
    """``count`` healthy checks in a row, ``interval`` s apart, with at most ``limit`` s unhealthy
    before.

    ``longest_check`` is how long (s) one check may take: if the next one comes later, this process
    was paused, and that time does not count as unhealthy.
    """

    count: int
    interval: float
    limit: float
    longest_check: float = float("inf")

    @property
    def streak_s(self) -> float:
        return (self.count - 1) * self.interval


@dataclass(frozen=True)
class AvailabilityRule:
    """What a stop may do to partitions.

    At most ``max_unavailable`` nodes are stopped together. ``margin`` more replicas stay in sync
    than min.insync.replicas; None: no more, but two if several nodes are stopped together.
    ``is_required``: the run refuses topics that no order of restarts keeps available.
    ``waits_for_reassignments``: the cluster is not healthy during one. ``accepted`` are topics and
    partitions that may be out of sync. ``isr_grace`` is how long (s) a replica may be out of the
    ISR in a healthy cluster. ``allows_downtime``: the voters of a quorum of one or two are
    restarted too.
    """

    max_unavailable: int = 1
    margin: int | None = None
    is_required: bool = False
    waits_for_reassignments: bool = False
    accepted: tuple[str, ...] = ()
    isr_grace: float = 0.0
    allows_downtime: bool = False


@dataclass(frozen=True)
class Window:
    """A maintenance window: no broker is stopped after its end (--until).

    ``left_s`` returns the remaining time (s): by the system's clock, which may be set meanwhile, if
    --until is a time; by a monotonic clock if it is a duration. ``end`` is the expected moment.
    """

    end: datetime
    left_s: Callable[[], float]

    @property
    def is_over(self) -> bool:
        return self.left_s() <= 0


@dataclass(frozen=True)
class Pace:
    """``canary`` is how many brokers are restarted before the tool asks again (0: it does not ask);
    ``pause`` is how long (s) the run pauses between two batches."""

    canary: int = 0
    pause: float = 0.0
    window: Window | None = None


def next_time(wanted: time, now: datetime) -> datetime:
    """Return the next moment when the local time is ``wanted``. It may come twice on the day when
    clocks are set back."""
    for day in (now.date(), now.date() + timedelta(days=1)):
        for fold in (0, 1):
            moment = datetime.combine(day, wanted.replace(fold=fold)).timestamp()
            if moment > now.timestamp():
                return datetime.fromtimestamp(moment).astimezone()
    raise ValueError(f"{wanted:%H:%M} does not occur in the next 24 hours")  # no zone of this world


def window_until(
    end: float | time | datetime, began: datetime, monotonic: Callable[[], float]
) -> Window:
    """Return the window that ends after ``end`` s, at this time of day, or at this moment."""
    if isinstance(end, float):
        over_at = monotonic() + end
        return Window(began + timedelta(seconds=end), lambda: over_at - monotonic())
    moment = next_time(end, began) if isinstance(end, time) else end
    return Window(moment, lambda: (moment - datetime.now(timezone.utc)).total_seconds())
