"""The one record of which JVM belongs to which node."""

from collections import Counter
from collections.abc import Hashable

from kafka_rolling_restart.model.broker import Jvm


class Jvms:
    def __init__(self) -> None:
        self.owners: dict[tuple[int, str], int] = {}  # node IDs by a JVM's start time and name
        self._own: dict[int, Jvm] = {}
        self._restarted: set[int] = set()
        self._latest: dict[int, Hashable] = {}  # the last JVM in each node's metrics
        self._replacements: Counter[int] = Counter()

    def own(self, node_id: int) -> Jvm | None:
        """Return the JVM that the preflight found, or that came back after a restart."""
        return self._own.get(node_id)

    def was_restarted(self, node_id: int) -> bool:
        return node_id in self._restarted

    def found_in_metrics(self, node_id: int, jvm: Jvm) -> None:
        self._latest[node_id] = jvm.life
        self.owners[jvm.start_ms, jvm.name] = node_id

    def found_by_preflight(self, node_id: int, jvm: Jvm) -> None:
        self._own[node_id] = jvm

    def came_back(self, node_id: int, jvm: Jvm) -> None:
        """Record the JVM of a node after its restart, by this run or outside it."""
        self._own[node_id] = jvm
        self._restarted.add(node_id)
        self.found_in_metrics(node_id, jvm)

    def notice(self, node_id: int, jvm: Jvm | None) -> int:
        """Record the JVM in a node's metrics. If it is a new one, return how often the node has
        been restarted outside this run. Otherwise return 0."""
        if jvm is None or self._latest.setdefault(node_id, jvm.life) == jvm.life:
            return 0
        self._latest[node_id] = jvm.life
        self._replacements[node_id] += 1
        return self._replacements[node_id]
