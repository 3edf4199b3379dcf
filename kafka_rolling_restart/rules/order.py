"""The order in which nodes are restarted. Pure."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass

from kafka_rolling_restart.model.broker import Broker, MetricsReading
from kafka_rolling_restart.settings.run import NEWEST_FIRST, OLDEST_FIRST, RACK, RunSettings


@dataclass(frozen=True)
class Order:
    """An order of restarts. Dedicated controllers always stay together."""

    by: str | None = None  # one of `ORDERS` (--order), or None for the order of the ids
    # The quorum's leader comes after all other voters, even if some voters are dedicated
    # controllers and others are also brokers.
    leader: int | None = None
    controllers_first: bool = True
    last: int | None = None  # comes after all others of its kind (--active-controller-for-last)

    def sort(
        self, nodes: Sequence[Broker], readings: Mapping[int, MetricsReading] | None = None
    ) -> list[Broker]:
        """Return the nodes in this order. Nodes that are equal in it keep their places.

        ``readings`` show when the processes started; without them, this is not known yet.
        """
        ordered = list(nodes)
        if self.by == RACK:
            ordered.sort(key=lambda node: node.rack)
        elif self.by in (NEWEST_FIRST, OLDEST_FIRST) and readings is not None:
            # Those without a known start come last. Two processes that started in the same second
            # may be in the wrong order: hosts round to 1 s.
            newest_first = self.by == NEWEST_FIRST
            unknown = float("-inf" if newest_first else "inf")
            ordered.sort(
                key=lambda node: readings[node.id].started_at or unknown, reverse=newest_first
            )
        ordered.sort(key=lambda node: node.id == self.last)
        second_group_has_voter = any(
            node.is_controller and self._is_in_second_group(node) for node in ordered
        )

        def place(node: Broker) -> tuple[bool, bool]:
            """The leader comes at the end of the last group that has a voter."""
            if node.is_controller and node.id == self.leader:
                return second_group_has_voter, True
            return self._is_in_second_group(node), False

        return sorted(ordered, key=place)

    def _is_in_second_group(self, node: Broker) -> bool:
        """The two groups are the brokers and the dedicated controllers."""
        return node.is_broker if self.controllers_first else not node.is_broker


def order_of(settings: RunSettings, controller: int | None) -> Order:
    """Return the order that the options ask for. ``controller`` is the id of the active one."""
    last = controller if settings.active_controller_for_last else None
    return Order(
        by=settings.order,
        leader=controller,
        controllers_first=settings.controllers_first,
        last=last,
    )
