"""What --health found out about a cluster, as a frozen value."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Quorum
from kafka_rolling_restart.model.verdict import Problem, Reason, Verdict


@dataclass(frozen=True)
class Inspection:
    """The state of a cluster. A field is None if no source shows it."""

    verdict: Verdict  # of the last check
    nodes: tuple[Broker, ...] = ()
    down: frozenset[int] = frozenset()  # also brokers that the registry does not list
    controller: int | None = None
    quorum: Quorum | None = None
    under_replicated: int | None = None  # partitions
    under_min_isr: int | None = None  # partitions
    offline: int | None = None  # partitions
    # the names of the partitions with an offline replica, by the running broker that holds it
    offline_replicas: Mapping[int, Sequence[str]] = field(default_factory=dict)
    reassigning: int | None = None  # partitions
    not_on_preferred_leader: int | None = None  # partitions
    lock_holder: str | None = None  # "" if no roll is running
    to_stop: tuple[int, ...] = ()  # --broker-ids
    reasons_not_to_stop: tuple[Reason, ...] = ()
    # the cluster is unhealthy only because of the broker `to_stop`, so a roll would restart it
    is_stop_harmless: bool = False
    harmed_topics: tuple[Problem, ...] = ()  # topics that can never spare one of these brokers
    warnings: tuple[Problem, ...] = ()
    address_warnings: tuple[Problem, ...] = ()  # already shown during the checks
