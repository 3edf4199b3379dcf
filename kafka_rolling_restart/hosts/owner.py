"""Run queries as the user of a node's process, who may read its files."""

from kafka_rolling_restart.hosts.facts import Queries


class OwnerQueries:
    """Queries that read or run what belongs to the node's user. They run as that user if the login
    may become it, and as the login otherwise."""

    def __init__(self, queries: Queries) -> None:
        self._queries = queries

    def send(self, limit: float, name: str, *arguments: object) -> str:
        """Return what a function of the host's scripts prints. Raises `SshError`."""
        return self._queries.send(limit, name, *arguments)
