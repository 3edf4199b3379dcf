"""Three Debian systems that run Kafka as systemd units, with fault injection."""

import fcntl
import os
import shutil
import signal
import socket
import subprocess
import time
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import IO

# type: ignore[import-untyped,unused-ignore]
from kafka import KafkaAdminClient

from ..lab.broker import KAFKA_PORT, Broker, properties_of
from ..lab.command import BackgroundRun, CompletedRun, environment
from ..lab.daemon import LabError, wait_for
from ..lab.jars import fetch_jars
from ..lab.prerequisites import program
from ..lab.settings import kraft_settings
from . import units
from .network import Network, address_of, on_the_bridge, remove_networks
from .port_monitor import CONNECT_TIMEOUT, PortMonitor
from .rootfs import OPERATOR, SERVICE_USER, make_rootfs
from .system import (
    Bind,
    System,
    groups_left,
    kill_all_in,
    remove_groups,
    unmount,
)

STATE = Path("/run/kafka-rolling-restart-systemd")
# Each host has a directory of this at `SPARE_DISK`. It is not on a tmpfs, which the tool expects a
# reboot to empty.
DISKS = Path("/var/tmp/kafka-rolling-restart-systemd")
SPARE_DISK = "/srv/disk"
LOCK = Path("/run/kafka-rolling-restart-systemd.lock")
CLUSTER_ID = "kafkaRollingRestart0lab"
TOPIC = "orders"
FIRST_CONTROLLER = 101
FILES = {units.BROKER: "server.properties", units.CONTROLLER: "controller.properties"}
SETTLE_TIMEOUT = 90.0  # s
RUN_TIMEOUT = 600.0  # s
QUICK_CHECKS = ("--check-interval", "1", "--check-count", "3", "--no-confirm")
SSH_CONFIG = """\
Host 192.0.2.*
    User {user}
    IdentityFile {directory}/key
    UserKnownHostsFile {directory}/known_hosts
"""


@dataclass(frozen=True)
class _NodeConfig:
    """A node's unit name and the contents of its properties file."""

    unit: str
    text: str


@dataclass(frozen=True)
class Node:
    id: int
    system: System
    unit: str = units.BROKER

    def show(self, name: str) -> str:
        """Return a property of the unit from `systemctl show`."""
        return self.system.run(f"systemctl show -p {name} --value {self.unit}")

    @property
    def properties(self) -> str:
        """The path of the node's properties file on its host."""
        return f"/etc/kafka/{FILES[self.unit]}"

    @property
    def data(self) -> str:
        """The directory on the host that holds the node's data."""
        return _data(self.unit)

    @property
    def invocation(self) -> str:
        """The unit's invocation id, which changes with every start."""
        return self.show("InvocationID")

    @property
    def pid(self) -> int:
        """The unit's main pid inside the container, or 0 if it is not running."""
        return int(self.show("MainPID"))

    def signal(self, number: signal.Signals) -> None:
        if not (pid := self.pid):  # `kill 0` would signal the test's own process group
            raise LabError(f"{self.unit} of node {self.id} has no process")
        self.system.run(f"kill -{number.value} {pid}")

    def invocations(self) -> list[str]:
        """Return the id of every invocation of the unit that wrote to the journal."""
        field = "--output=cat --output-fields=_SYSTEMD_INVOCATION_ID"
        return self.system.run(f"journalctl --quiet -u {self.unit} {field} | sort -u").split()

    def journal(self, lines: int = 30) -> str:
        """Return the last lines of the unit's journal."""
        return self.system.run(f"journalctl --quiet --no-pager -n {lines} -u {self.unit}")


class Fleet:
    """Systems 1, 2 and 3, which run for the duration of the `with` block.

    They have no cluster until `ensure_combined` or `ensure_dedicated_controllers` sets one up.
    """

    def __init__(self) -> None:
        self.systems: dict[int, System] = {}
        self.nodes: dict[int, Node] = {}
        self._configs: dict[int, _NodeConfig] = {}
        self._lock: IO[str] | None = None
        self._network: Network | None = None

    def __enter__(self) -> "Fleet":
        self._lock = LOCK.open("w")
        fcntl.flock(self._lock, fcntl.LOCK_EX)
        remove_leftovers()
        try:
            self._build()
        except BaseException:
            self._shut_down()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        self._shut_down()

    @property
    def brokers(self) -> list[Node]:
        return [node for node in self.nodes.values() if node.unit == units.BROKER]

    @property
    def bootstrap(self) -> str:
        return ",".join(f"{address_of(number)}:{KAFKA_PORT}" for number in self.systems)

    @property
    def home(self) -> Path:
        return STATE / "home"

    def launch(self, *arguments: str, env: Mapping[str, str] | None = None) -> BackgroundRun:
        with on_the_bridge():
            return BackgroundRun(arguments, {**environment(self.home), **(env or {})}, self.home)

    def roll(self, *arguments: str, env: Mapping[str, str] | None = None) -> CompletedRun:
        options = ("--bootstrap-server", self.bootstrap, *QUICK_CHECKS, *arguments)
        return self.launch(*options, env=env).finish(RUN_TIMEOUT)

    def roll_with_reboots(self, *arguments: str) -> CompletedRun:
        options = ("--bootstrap-server", self.bootstrap, *QUICK_CHECKS, "--reboot", *arguments)
        run = self.launch(*options)
        deadline = time.monotonic() + RUN_TIMEOUT
        # The hosts are containers, which exit on a reboot, so they have to be booted again.
        while run.is_running() and time.monotonic() < deadline:
            for system in self.systems.values():
                system.boot_again()
            time.sleep(0.2)
        return run.finish(timeout=1)

    def health(self) -> CompletedRun:
        return self.launch("--bootstrap-server", self.bootstrap, "--health").finish(RUN_TIMEOUT)

    def port_monitor(self) -> PortMonitor:
        ports = {node.id: (address_of(node.id), KAFKA_PORT) for node in self.brokers}
        return PortMonitor(ports)

    # Clusters

    def ensure_combined(self) -> None:
        """Ensure a healthy KRaft cluster in which each node is both broker and controller."""
        voters = list(self.systems)
        self._ensure_layout(
            {
                node_id: _kraft_config(node_id, units.BROKER, ("broker", "controller"), voters)
                for node_id in voters
            }
        )

    def ensure_dedicated_controllers(self) -> None:
        """Ensure a healthy KRaft cluster with a broker unit and a controller unit on each host."""
        voters = [FIRST_CONTROLLER - 1 + number for number in self.systems]
        configs = {
            node_id: _kraft_config(node_id, units.BROKER, ("broker",), voters)
            for node_id in self.systems
        }
        for node_id in voters:
            configs[node_id] = _kraft_config(node_id, units.CONTROLLER, ("controller",), voters)
        self._ensure_layout(configs)

    def clear_faults(self) -> None:
        """Restore every node's unit and properties, start it, and wait for a healthy cluster."""
        for node in self.nodes.values():
            self._write_files(node)
        for system in self.systems.values():
            system.run("systemctl daemon-reload; systemctl reset-failed")
        for node in self.nodes.values():
            if node.pid:
                node.signal(signal.SIGCONT)
            node.system.run(f"systemctl start {node.unit}")
        self.wait_healthy()

    def _ensure_layout(self, configs: Mapping[int, _NodeConfig]) -> None:
        if configs == self._configs and not self._why_unhealthy():
            return
        for node in self.nodes.values():
            node.system.run(f"systemctl kill -s KILL {node.unit}; systemctl stop {node.unit}")
        self._configs = dict(configs)
        self.nodes = {
            number: Node(number, self.systems[_host_number(number)], config.unit)
            for number, config in configs.items()
        }
        for node in self.nodes.values():
            self._write_files(node)
            self._make_storage(node)
        for node in self.nodes.values():
            node.system.run(f"systemctl start {node.unit}")
        self.wait_healthy()

    def _write_files(self, node: Node) -> None:
        config = self._configs[node.id]
        variant = units.HOST_VARIANTS[_host_number(node.id)]
        node.system.write(node.properties.lstrip("/"), config.text)
        unit = units.unit(node.unit, variant, node.properties)
        node.system.write(f"etc/systemd/system/{node.unit}.service", unit)
        node.system.run(f"rm -rf /etc/systemd/system/{node.unit}.service.d")

    def _make_storage(self, node: Node) -> None:
        """Wipe a node's storage, and format it as the service user."""
        node.system.run(f"systemctl daemon-reload; rm -rf {node.data}")
        node.system.run(f"install -d -o {SERVICE_USER} {node.data}")
        java = f"java -Xmx64m -XX:TieredStopAtLevel=1 -cp '{units.LIBS}/*'"
        format_command = f"kafka.tools.StorageTool format -t {CLUSTER_ID} -c {node.properties}"
        node.system.run(f"runuser -u {SERVICE_USER} -- {java} {format_command}")

    def wait_healthy(self, timeout: float = SETTLE_TIMEOUT) -> None:
        """Wait until the test topic is fully in sync. Raise `LabError` on timeout."""
        deadline = time.monotonic() + timeout
        while reason := self._why_unhealthy():
            if time.monotonic() > deadline:
                journals = "\n".join(node.journal(lines=8) for node in self.nodes.values())
                raise LabError(f"the cluster is not healthy: {reason}\n{journals}")
            time.sleep(0.5)

    def _why_unhealthy(self) -> str:
        try:
            with on_the_bridge():
                return self._check_health()
        except Exception as error:  # any error means that the cluster is not healthy yet
            return repr(error)

    def _check_health(self) -> str:
        """Return why the cluster is unhealthy, or "". Check the ports first, because a killed
        broker stays in the ISR until its session expires."""
        for node in self.brokers:
            socket.create_connection((address_of(node.id), KAFKA_PORT), CONNECT_TIMEOUT).close()
        admin = KafkaAdminClient(
            bootstrap_servers=self.bootstrap.split(","), request_timeout_ms=5000
        )
        try:
            if TOPIC not in admin.list_topics():
                admin.create_topics({TOPIC: {"num_partitions": 6, "replication_factor": 3}})
                return "its topic was just made"
            for topic in admin.describe_topics([TOPIC]):
                for partition in topic["partitions"]:
                    if len(partition["isr_nodes"]) < 3:
                        return f"partition {partition['partition_index']} is not in sync"
        finally:
            admin.close()
        return ""

    # Systems

    def _build(self) -> None:
        rootfs = make_rootfs()
        binds = [Bind(fetch_jars("4.1").directory, units.LIBS)]
        STATE.mkdir(parents=True)
        subprocess.run(["mount", "-t", "tmpfs", "krr-systemd", str(STATE)], check=True)
        self._network = Network()
        public_key = self._make_home(rootfs)
        for number, variant in units.HOST_VARIANTS.items():
            name = f"kafka{number}"
            directory = STATE / f"kafka{number}"
            network = self._network.add_host(number)
            (DISKS / name).mkdir(parents=True)
            disk = Bind(DISKS / name, SPARE_DISK, is_writable=True)
            system = System(name, rootfs, directory, network, [*binds, disk])
            self.systems[number] = system
            _prepare(system, variant, public_key)
            system.boot()
        for system in self.systems.values():
            system.wait_booted()

    def _make_home(self, rootfs: Path) -> str:
        directory = self.home / ".ssh"
        directory.mkdir(parents=True, mode=0o700)
        key = directory / "key"
        command = [program("ssh-keygen"), "-q", "-t", "ed25519", "-N", "", "-f", str(key)]
        subprocess.run(command, check=True, stdin=subprocess.DEVNULL)
        host_key = (rootfs / "etc/ssh/ssh_host_ed25519_key.pub").read_text()
        lines = [f"{address_of(number)} {host_key}" for number in units.HOST_VARIANTS]
        (directory / "known_hosts").write_text("".join(lines))
        (directory / "config").write_text(SSH_CONFIG.format(user=OPERATOR, directory=directory))
        return key.with_suffix(".pub").read_text()

    def _shut_down(self) -> None:
        for system in self.systems.values():
            system.power_off()
        self.systems = {}
        self.nodes = {}
        remove_leftovers()
        if self._lock is not None:
            self._lock.close()


def remove_leftovers() -> None:
    """Remove the cgroups, networks and mounts of this test session, or of one that was killed."""
    groups = groups_left()
    for group in groups:
        kill_all_in(group)
    remove_groups(groups)
    remove_networks()
    for root in STATE.glob("*/root"):
        unmount(root)
    unmount(STATE)
    for directory in (STATE, DISKS):
        if directory.exists():
            shutil.rmtree(directory)


def _prepare(system: System, variant: units.HostVariant, public_key: str) -> None:
    """Set up a new host with sudoers, the operator's SSH key, and Kafka's start scripts."""
    system.write("etc/sudoers.d/ops", units.sudoers([units.BROKER, units.CONTROLLER]), mode=0o440)
    keys = system.root / "home" / OPERATOR / ".ssh" / "authorized_keys"
    keys.write_text(public_key)
    keys.chmod(0o600)
    owner = keys.parent.stat()
    os.chown(keys, owner.st_uid, owner.st_gid)
    system.write("etc/kafka/log4j2.properties", units.LOG4J2)
    system.write(units.START.lstrip("/"), units.START_SCRIPT, mode=0o755)
    system.write(units.RUN_CLASS.lstrip("/"), units.RUN_CLASS_SCRIPT, mode=0o755)
    name = f" {system.name}" if variant.is_in_hosts_file else ""
    system.write("etc/hosts", f"127.0.0.1 localhost{name}\n")
    if variant.slow_login:
        session = system.root / "etc/pam.d/common-session"
        session.write_text(session.read_text().replace("#session", "session"))


def _kraft_config(
    number: int, unit: str, roles: Sequence[str], voters: Sequence[int]
) -> _NodeConfig:
    quorum = [_node(node_id, unit) for node_id in voters]
    return _NodeConfig(
        unit,
        properties_of(kraft_settings(_node(number, unit), roles, quorum, replication_factor=3)),
    )


def _node(number: int, unit: str) -> Broker:
    """Return the `Broker` that `kraft_settings` needs to describe a node."""
    return Broker(number, address_of(_host_number(number)), Path(_data(unit)))


def _data(unit: str) -> str:
    return f"/var/lib/kafka/{unit}"


def _host_number(node_id: int) -> int:
    return node_id % (FIRST_CONTROLLER - 1)


def wait_for_unit_property(node: Node, name: str, value: str, timeout: float) -> None:
    """Wait until a property of the unit has this value. Raise `LabError` on timeout."""
    wait_for(f"{name} of {node.unit} is {value}", lambda: node.show(name) == value, timeout)
