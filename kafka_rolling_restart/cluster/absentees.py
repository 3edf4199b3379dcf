"""Notices nodes that leave the cluster while no health check is running."""

from collections.abc import Mapping

from kafka_rolling_restart.model.membership import Membership


class Absentees:
    """The nodes that have left the cluster. A node must be absent twice in a row, because KRaft may
    fence a broker for a few seconds after its start."""

    def __init__(self) -> None:
        self._before: set[int] = set()
        self._reported: set[int] = set()

    def find_new(self, members: Mapping[int, Membership]) -> set[int]:
        """Record the membership, and return the absent nodes that have not been reported yet."""
        absent = {node_id for node_id, member in members.items() if member.is_absent}
        new = (absent & self._before) - self._reported
        self._before = absent
        self._reported |= new
        return new
