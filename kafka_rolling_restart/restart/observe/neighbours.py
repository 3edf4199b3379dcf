"""Detect which other nodes on the same host a node's stop command has stopped."""

from collections.abc import Collection, Mapping

from kafka_rolling_restart.hosts.base import HostCommand
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.registry.base import Registry

# The bounds of the timeout for a registry request while a broker is down. It is short, but a
# distant registry gets three times as long as it took to respond before the stop.
PATIENCE_S = 3.0
MOST_PATIENCE_S = 12.0
UNKNOWN = Membership(Presence.UNKNOWN)


class Neighbours:
    """The other nodes of the cluster, which a node's stop command must not stop. Nodes of the same
    batch are not included, because they are restarted together with the node.

    ``hosts`` maps their ids to their hosts, or to None if the cluster does not report the host.
    ``is_alone`` is true if none of them is known to be on the same machine.
    """

    def __init__(
        self,
        broker_id: int,
        host: Host,
        registry: Registry,
        hosts: Mapping[int, Host | None],
        is_alone: bool,
        batch_ids: Collection[int],
    ) -> None:
        self._host = host
        self._registry = registry
        self._hosts = dict(hosts)
        self._stopped_ids = (broker_id, *batch_ids)
        self._unresponsive: set[int] = set()  # their hosts did not answer at some check
        self.is_alone = is_alone
        self.patience = PATIENCE_S
        # those that have left the cluster, and whose hosts did not answer at the last check
        self.unseen: list[int] = []
        self.stopped_instead: list[int] = []  # stopped, while the target node kept running

    def find_stopped_instead(self) -> bool:
        """Return whether the stop command, which has missed the node, has stopped other nodes."""
        self.stopped_instead = self.find_stopped(is_proof_needed=False)
        return bool(self.stopped_instead)

    def find_stopped(self, is_proof_needed: bool) -> list[int]:
        """Return the ids of the nodes on the same machine that have left the cluster, and have no
        process there. Of `unseen` ones, nothing is known yet.

        A node may leave the cluster for a moment and still run. ``is_proof_needed`` leaves out
        those whose host cannot show whether their process runs.
        """
        hosts = {
            node_id: host
            for node_id, host in self._find_absent().items()
            # while this broker is down, a host that did not answer is not asked again
            if host is not None and (is_proof_needed or node_id not in self._unresponsive)
        }
        machine = self._host.find_process().machine if hosts else None
        if machine is None:
            self.unseen = [*hosts]
            return []
        stopped: list[int] = []
        self.unseen = []
        for node_id, host in hosts.items():
            process = host.find_process()
            # `host.machine` is remembered from earlier queries, even if this one failed
            if host.machine not in (machine, None):
                del self._hosts[node_id]
            elif process.machine is None:
                self._unresponsive.add(node_id)
                self.unseen.append(node_id)
            elif process.presence is Presence.ABSENT or (
                process.presence is not Presence.PRESENT and not is_proof_needed
            ):
                stopped.append(node_id)
        return stopped

    def start_missing(self, limit: float) -> dict[int, HostCommand]:
        """Send the start command of the nodes on the same machine that have no process there.
        Return the commands by the ids of the nodes."""
        started = {}
        for node_id, host in self._hosts.items():
            if host is None or not self._is_here(host) or host.start_command_may_run():
                continue
            if host.find_process().presence is Presence.ABSENT:
                started[node_id] = host.start(limit)
        return started

    def find_without_host(self) -> list[int]:
        """Return the ids of the nodes that have left the cluster, and whose host is not known."""
        return [node_id for node_id, host in self._find_absent().items() if host is None]

    def _find_absent(self) -> Mapping[int, Host | None]:
        """Return the nodes that have left the cluster. Before the stop, all of them were in it.

        The stop may also have ended the majority of the controllers. Then nothing shows who is in
        the cluster, and the nodes that are known to be on the same machine may have left.
        """
        try:
            # include the stopped nodes: the registry sends no request to a node in this list
            members = self._registry.observe([*self._stopped_ids, *self._hosts], self.patience)
        except Exception:  # whatever it was, it is not known
            members = {}
        absent: dict[int, Host | None] = {}
        for node_id, host in self._hosts.items():
            member = members.get(node_id, UNKNOWN)
            is_on_same_machine = host is not None and self._is_here(host)
            if member.is_absent or (member.presence is Presence.UNKNOWN and is_on_same_machine):
                absent[node_id] = host
        return absent

    def _is_here(self, host: Host) -> bool:
        """Return whether a host is known to be the same machine."""
        return host.machine is not None and host.machine == self._host.machine
