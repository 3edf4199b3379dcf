"""Notices the brief outages in which a node may have got a new process."""

from collections.abc import Collection, Hashable

from kafka_rolling_restart.cluster.listeners import Listeners
from kafka_rolling_restart.registry.base import Registry

TIMEOUT_S = 3.0


class Outages:
    """Finds the nodes that are away. It does not affect the health checks, so that another thread
    can use it."""

    def __init__(self, registry: Registry, listeners: Listeners) -> None:
        self._registry = registry
        self._listeners = listeners
        self._silent: set[int] = set()  # did not respond to the last ping
        self._registrations: dict[int, Hashable] = {}  # see `Membership.identity`

    def find_away(self, ids: Collection[int]) -> set[int]:
        """Ping these nodes, or read their membership if they have never responded to a ping."""
        pinged = self._listeners.reached.intersection(ids)
        return self._ping(pinged) | self._read_membership(set(ids) - pinged)

    def _ping(self, ids: Collection[int]) -> set[int]:
        """A listener is away if it refuses a ping, or misses two: one may only be a GC pause."""
        statuses = self._registry.serving(ids, TIMEOUT_S) if ids else {}
        were_silent = self._silent
        self._silent = {node_id for node_id in ids if not statuses[node_id].serves}
        refusing = {node_id for node_id in ids if statuses[node_id].refused}
        return refusing | (self._silent & were_silent)

    def _read_membership(self, ids: Collection[int]) -> set[int]:
        """A node is away if it is not a member, or has registered again since the last call."""
        members = self._registry.observe(ids, TIMEOUT_S) if ids else {}
        away = {node_id for node_id, member in members.items() if member.is_absent}
        for node_id, member in members.items():
            if member.is_present:
                if self._registrations.get(node_id, member.identity) != member.identity:
                    away.add(node_id)
                self._registrations[node_id] = member.identity
        return away
