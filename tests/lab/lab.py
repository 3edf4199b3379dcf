"""A ZooKeeper-mode cluster on loopback addresses, with SSH, service scripts, metrics and fault
injection. It can be migrated to KRaft, for which the lab's only bridge release is Kafka 3.9.

In a real migration, the operator edits the nodes' properties before each roll. A test does that
with `configure` and `finalize`, then restarts the nodes either directly or with the tool.
"""

import json
import logging
from collections.abc import Mapping, Sequence
from enum import Enum
from typing import Any

from kazoo.client import KazooClient  # type: ignore[import-untyped,unused-ignore]
from kazoo.exceptions import KazooException  # type: ignore[import-untyped,unused-ignore]
from kazoo.handlers.threading import KazooTimeoutError  # type: ignore[import-untyped,unused-ignore]
from kazoo.retry import KazooRetry  # type: ignore[import-untyped,unused-ignore]

from kafka_rolling_restart.registry.base import joined

from .base import BOOT_TIMEOUT, CLUSTER_TYPE, REQUEST_TIMEOUT, TOPIC, BaseLab
from .broker import ACTIVE_CONTROLLERS
from .daemon import Daemon, wait_for
from .host import Host
from .jars import fetch_jars
from .kraft_storage import CLUSTER_ID, format_storage
from .observer import Reading
from .settings import Settings, kraft_settings, migrating_settings, rack_of, zookeeper_settings
from .subnet import FIRST_CONTROLLER, ZOOKEEPER_HOST, Subnet
from .zookeeper import CHROOT, PORT, SECURE_PORT, ZooKeeperServer

__all__ = ["CLUSTER_TYPE", "TOPIC", "Lab", "Mode"]

LOCK = "/kafka-rolling-restart/lock"
MIGRATION_STATE = ("kafka.controller:type=KafkaController,name=ZkMigrationState", "Value")
IN_MIGRATION = 1  # the ZkMigrationState in which KRaft is active and also writes to ZooKeeper


class Mode(Enum):
    """The migration stage that the brokers are configured for."""

    ZOOKEEPER = "ZooKeeper mode, without migration settings"
    MIGRATING = "ZooKeeper mode, with the addresses of the KRaft controllers"
    KRAFT = "KRaft"


class Lab(BaseLab):
    """A ZooKeeper-mode cluster that runs for the duration of the `with` block.

    Brokers start in ``mode``, and are assigned round-robin to ``racks`` racks. ``controllers`` is
    the number of KRaft controllers. ``version`` is the Kafka version, a key of `POMS`.
    """

    def __init__(
        self,
        brokers: int = 3,
        zookeepers: int = 1,
        agents: str = "",
        racks: int = 0,
        mode: Mode = Mode.ZOOKEEPER,
        controllers: int = 0,
        version: str = "3.9",
    ) -> None:
        super().__init__(agents, min(racks or 3, brokers))
        self._version = version
        self._brokers = range(1, brokers + 1)
        self._racks = racks
        self._mode = mode
        self._controllers = range(FIRST_CONTROLLER, FIRST_CONTROLLER + controllers)
        self._zookeepers = range(ZOOKEEPER_HOST, ZOOKEEPER_HOST + zookeepers)
        self.ensemble: list[ZooKeeperServer] = []

    @property
    def zookeeper(self) -> str:
        return ",".join(joined((server.address, PORT)) for server in self.ensemble) + CHROOT

    @property
    def secure_zookeeper(self) -> str:
        return ",".join(joined((server.address, SECURE_PORT)) for server in self.ensemble) + CHROOT

    def configure(self, mode: Mode) -> None:
        """Write the properties of every broker; a broker reads them at its next start."""
        for host in self.hosts:
            host.configure(self._settings_of(host, mode))

    def finalize(self) -> None:
        """Remove ZooKeeper from the controllers' properties. Once the controllers restart, the
        migration cannot be rolled back."""
        for controller in self.controllers:
            controller.configure(self._settings_of(controller, Mode.KRAFT))

    def migration_state(self) -> int | None:
        """Return the highest ZkMigrationState that a controller reports, or None if none does."""
        states = [
            controller.metric(MIGRATION_STATE, REQUEST_TIMEOUT) for controller in self.controllers
        ]
        return max((state for state in states if state is not None), default=None)

    def registered(self) -> list[int]:
        """Return the ids in /brokers/ids, or an empty list if ZooKeeper does not respond."""
        try:
            broker_ids = self.client.get_children_async("/brokers/ids").get(timeout=REQUEST_TIMEOUT)
        except (KazooException, KazooTimeoutError):
            return []
        return sorted(map(int, broker_ids))

    def _why_not_ready(self, readings: Mapping[int, Reading]) -> str:
        if self.controllers:
            detached_ids = [
                controller.id
                for controller in self.controllers
                if not readings[controller.id].votes
            ]
            return f"controllers {detached_ids} do not follow the quorum" if detached_ids else ""
        active_counts = [host.metric(ACTIVE_CONTROLLERS, REQUEST_TIMEOUT) for host in self.hosts]
        if active_counts.count(1) != 1 or self.registered() != [*self._brokers]:
            return f"controllers: {active_counts}; registered: {self.registered()}"
        return ""

    def delete_stale_locks(self) -> None:
        """Delete the locks of runs that were killed or exited during a ZooKeeper outage. Such locks
        otherwise remain until their sessions expire."""
        if self.client.exists(LOCK):
            for name in self.client.get_children(LOCK):
                self.client.delete(f"{LOCK}/{name}")

    def _extra_daemons(self) -> Sequence[Daemon]:
        return self.ensemble

    def _discovery(self) -> Mapping[str, Any]:
        return {**super()._discovery(), "zookeeper": self.zookeeper}

    def _boot(self, subnet: Subnet) -> None:
        jars = self._with_agents(fetch_jars(self._version))
        addresses = [subnet.address(number) for number in self._zookeepers]
        self.ensemble = [
            ZooKeeperServer(address, self.directory / address, jars, addresses, self.authority)
            for address in addresses
        ]
        for server in self.ensemble:
            server.start()
        self._set_cluster_id(",".join(joined((address, PORT)) for address in addresses))
        self.hosts = self._make_hosts(self._brokers)
        self.controllers = self._make_hosts(self._controllers, "kafka-controller", "kafka")
        for host in self.hosts:
            host.install(jars, self._settings_of(host, self._mode))
        for controller in self.controllers:
            controller.install(jars, self._settings_of(controller, Mode.MIGRATING), "128m")
        if self.controllers:
            format_storage(jars, self.directory / "format", self.controllers)
        self._boot_nodes(self._are_ready, self.controllers)
        if self.controllers:
            # A real cluster has __consumer_offsets before it migrates. Create the topic now,
            # because creating it later may fail.
            wait_for("groups have a coordinator", self._has_coordinator, BOOT_TIMEOUT)
            self.wait_healthy(BOOT_TIMEOUT)
            self.observer.clear()

    def _set_cluster_id(self, servers: str) -> None:
        """Set the cluster id before a broker generates one. It must match the id that the
        controllers' storage is formatted with."""
        retry = KazooRetry(max_tries=-1, delay=0.05, max_delay=0.5)
        silent_logger = logging.Logger("lab", logging.CRITICAL)  # tests cut connections on purpose
        self.client = KazooClient(
            servers, timeout=5.0, connection_retry=retry, logger=silent_logger
        )
        self.client.start(timeout=BOOT_TIMEOUT)
        self.client.ensure_path(CHROOT)
        self.client.chroot = CHROOT
        znode_data = json.dumps({"version": "1", "id": CLUSTER_ID}).encode()
        self.client.create("/cluster/id", znode_data, makepath=True)

    def _are_ready(self) -> bool:
        has_expected_controller = (
            self._mode is Mode.ZOOKEEPER or self.migration_state() == IN_MIGRATION
        )
        return has_expected_controller and self.is_healthy()

    def _has_coordinator(self) -> bool:
        return self.lock_coordinator() is not None

    def _settings_of(self, node: Host, mode: Mode) -> Settings:
        if node in self.controllers:
            settings = kraft_settings(
                node, ["controller"], self.controllers, self._replication_factor
            )
            if mode is Mode.MIGRATING:
                settings.update(migrating_settings(self.controllers))
                settings["zookeeper.connect"] = self.zookeeper
            return settings
        if mode is Mode.KRAFT:
            return kraft_settings(node, ["broker"], self.controllers, self._replication_factor)
        settings = zookeeper_settings(node, self.zookeeper, self._replication_factor)
        if mode is Mode.MIGRATING:
            settings.update(migrating_settings(self.controllers))
        return {**settings, **rack_of(node, self._racks)}

    def _shut_down(self) -> None:
        try:
            if hasattr(self, "client"):
                self.client.stop()
                self.client.close()
        finally:
            super()._shut_down()
