"""A Kafka cluster with ZooKeeper on loopback addresses, with SSH, service scripts and metrics, and
handles to make it misbehave. It may be on its way to KRaft: Kafka 3.9 is the only bridge.

Who types the commands of a migration edits the properties of the brokers before each roll; here a
test does so with `configure` and `finalize`, and the restarts are its own, or those of the tool.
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

from .base import BOOT_TIMEOUT, CLUSTER_TYPE, QUICK, TOPIC, BaseLab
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
IN_MIGRATION = 1  # ZkMigrationState: the controllers lead, and write to ZooKeeper, too


class Mode(Enum):
    """What the properties of the brokers say."""

    ZOOKEEPER = "ZooKeeper, and nothing of a migration"
    MIGRATING = "ZooKeeper, and where the controllers of KRaft are"
    KRAFT = "KRaft"


class Lab(BaseLab):
    """A cluster with ZooKeeper that lives for as long as the `with` block. Brokers are in so many
    ``racks``, one after the other, and begin in ``mode``; ``controllers`` are those of KRaft.
    ``version`` is that of Kafka, a key of `POMS`."""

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
        return ",".join(f"{server.address}:{PORT}" for server in self.ensemble) + CHROOT

    @property
    def secure_zookeeper(self) -> str:
        return ",".join(f"{server.address}:{SECURE_PORT}" for server in self.ensemble) + CHROOT

    def configure(self, mode: Mode) -> None:
        """Write the properties of every broker; a broker reads them at its next start."""
        for host in self.hosts:
            host.configure(self._settings_of(host, mode))

    def finalize(self) -> None:
        """Write the properties of every controller without ZooKeeper: after their next start there
        is no way back."""
        for controller in self.controllers:
            controller.configure(self._settings_of(controller, Mode.KRAFT))

    def migration_state(self) -> int | None:
        """Tell the ZkMigrationState of the controller that leads; None where none does."""
        told = [one.metric(MIGRATION_STATE, QUICK) for one in self.controllers]
        return max((one for one in told if one is not None), default=None)

    def registered(self) -> list[int]:
        """Tell which brokers are in /brokers/ids; none where ZooKeeper does not answer."""
        try:
            found = self.client.get_children_async("/brokers/ids").get(timeout=QUICK)
        except (KazooException, KazooTimeoutError):
            return []
        return sorted(map(int, found))

    def _why_not_whole(self, readings: Mapping[int, Reading]) -> str:
        if self.controllers:
            lost = [one.id for one in self.controllers if not readings[one.id].votes]
            return f"controllers {lost} do not follow the quorum" if lost else ""
        active = [host.metric(ACTIVE_CONTROLLERS, QUICK) for host in self.hosts]
        if active.count(1) != 1 or self.registered() != [*self._brokers]:
            return f"controllers: {active}; registered: {self.registered()}"
        return ""

    def forget_locks(self) -> None:
        """Delete the locks of runs that ended while ZooKeeper was away: they live until their
        session times out."""
        if self.client.exists(LOCK):
            for name in self.client.get_children(LOCK):
                self.client.delete(f"{LOCK}/{name}")

    def _others(self) -> Sequence[Daemon]:
        return self.ensemble

    def _discovery(self) -> Mapping[str, Any]:
        return {**super()._discovery(), "zookeeper": self.zookeeper}

    def _boot(self, subnet: Subnet) -> None:
        jars = self._with_agents(fetch_jars(self._version))
        addresses = [subnet.address(number) for number in self._zookeepers]
        self.ensemble = [
            ZooKeeperServer(address, self.folder / address, jars, addresses, self.authority)
            for address in addresses
        ]
        for server in self.ensemble:
            server.start()
        self._name_cluster(",".join(f"{address}:{PORT}" for address in addresses))
        self.hosts = self._make_hosts(self._brokers)
        self.controllers = self._make_hosts(self._controllers, "kafka-controller", "kafka")
        for host in self.hosts:
            host.install(jars, self._settings_of(host, self._mode))
        for controller in self.controllers:
            controller.install(jars, self._settings_of(controller, Mode.MIGRATING), "128m")
        if self.controllers:
            format_storage(jars, self.folder / "format", self.controllers)
        self._boot_nodes(self._are_there, self.controllers)
        if self.controllers:
            # a cluster that migrates has long had __consumer_offsets; made later, it may fail
            wait_for("groups have a coordinator", self._has_coordinator, BOOT_TIMEOUT)
            self.wait_healthy(BOOT_TIMEOUT)
            self.observer.clear()

    def _name_cluster(self, servers: str) -> None:
        """Give the cluster its id before the first broker does: the controllers' storage is
        formatted with it."""
        retry = KazooRetry(max_tries=-1, delay=0.05, max_delay=0.5)
        silent = logging.Logger("lab", logging.CRITICAL)  # of connections that are cut by intent
        self.client = KazooClient(servers, timeout=5.0, connection_retry=retry, logger=silent)
        self.client.start(timeout=BOOT_TIMEOUT)
        self.client.ensure_path(CHROOT)
        self.client.chroot = CHROOT
        told = json.dumps({"version": "1", "id": CLUSTER_ID}).encode()
        self.client.create("/cluster/id", told, makepath=True)

    def _are_there(self) -> bool:
        is_led = self._mode is Mode.ZOOKEEPER or self.migration_state() == IN_MIGRATION
        return is_led and self.is_healthy()

    def _has_coordinator(self) -> bool:
        return self.lock_coordinator() is not None

    def _settings_of(self, node: Host, mode: Mode) -> Settings:
        if node in self.controllers:
            settings = kraft_settings(node, ["controller"], self.controllers, self._copies)
            if mode is Mode.MIGRATING:
                settings.update(migrating_settings(self.controllers))
                settings["zookeeper.connect"] = self.zookeeper
            return settings
        if mode is Mode.KRAFT:
            return kraft_settings(node, ["broker"], self.controllers, self._copies)
        settings = zookeeper_settings(node, self.zookeeper, self._copies)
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
