"""Reach each port of a cluster through a tunnel to its own host, so that only SSH access is
needed."""

from __future__ import annotations

import socket
from collections.abc import Callable, Iterable, Mapping
from concurrent.futures import FIRST_COMPLETED, Future
from typing import TYPE_CHECKING

from kafka_rolling_restart.hosts.host_factory import HostFactory
from kafka_rolling_restart.model.broker import Broker

# These modules load paramiko, which a health check without SSH does not need.
if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost, SshSession
    from kafka_rolling_restart.hosts.ssh.tunnel import Tunnel

Address = tuple[str, int]


class Tunnels:
    """One tunnel to each host. Threads may share them."""

    def __init__(self, factory: HostFactory) -> None:
        self._factory = factory
        self._lock = factory.clock.lock()
        self._tunnels: dict[str, Tunnel] = {}  # by the name of the host for `ssh`
        # Returns the address of each broker, by id. The id may be part of the name of its host
        # for `ssh` (--ssh-host).
        self.addresses: Callable[[], Mapping[int, Address]] = lambda: {}

    def of_node(self, node: Broker, shell: SshHost) -> Tunnel:
        """Return the tunnel to the host of a node, to which this ``shell`` leads."""
        from kafka_rolling_restart.hosts.ssh.tunnel import Tunnel

        name = self._factory.config.options.name(node.host, node.id)
        return self._tunnels.setdefault(name, Tunnel(shell))

    def to(self, address: Address) -> Tunnel:
        """Return the tunnel to the host that has an address. Prompt for a passphrase if its key
        needs one. Raises `UsageError` if the SSH configuration is wrong."""
        from kafka_rolling_restart.hosts.ssh.client import SshHost
        from kafka_rolling_restart.hosts.ssh.tunnel import Tunnel

        options = self._factory.config.options
        name = address[0]
        ids = [node_id for node_id, known in self.addresses().items() if known == address]
        if ids:
            name = options.name(name, ids[0])
        elif "{id}" not in options.template:
            name = options.name(name, broker_id=0)  # the template does not use the id
        with self._lock:
            if name not in self._tunnels:
                target = self._factory.config.host(name)
                self._factory.access.credentials.open([target])
                shell = SshHost(target, self._factory.access, self._factory.clock)
                self._tunnels[name] = Tunnel(shell)
            return self._tunnels[name]

    def connect(self, address: Address, timeout: float) -> socket.socket:
        """Connect to an address from its own host: see `Tunnel.connect`."""
        return self.to(address).connect(address, timeout)

    def log_in(self, servers: Iterable[Address]) -> None:
        """Wait until the login to one of these hosts succeeds, or all fail. A login may take longer
        than a Kafka request is allowed to. A failure is reported by the first request."""
        logins: set[Future[SshSession]] = {self.to(server).log_in() for server in servers}
        while logins:
            ended, logins = self._factory.clock.wait(logins, return_when=FIRST_COMPLETED)
            if any(login.exception() is None for login in ended):
                return
