"""The base class of all labs: hosts on a private subnet, a home directory, runs of the tool, and
teardown."""

import json
import shutil
import sys
import tempfile
import time
from abc import ABC, abstractmethod
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any, TypeVar

from kafka import KafkaAdminClient  # type: ignore[import-untyped,unused-ignore]
from kafka.errors import (  # type: ignore[import-untyped,unused-ignore]
    TopicAlreadyExistsError,
    UnknownBrokerIdError,
)
from kafka.protocol.metadata import (  # type: ignore[import-untyped,unused-ignore]
    FindCoordinatorRequest,
)

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.support.samples.certificates import CertificateAuthority

from .broker import KAFKA_PORT
from .command import RUN_TIMEOUT, BackgroundRun, CompletedRun, environment
from .daemon import Daemon, LabError, tail, wait_for
from .host import Host
from .host_scripts.process import has_crashed, wait_until
from .jars import Jars
from .observer import Observer, Reading, read_node
from .orphan_reaper import OrphanReaper, kill_leftover_commands
from .shared_classes import share_classes
from .ssh_files import SshDirectory
from .sshd import Sshd
from .subnet import Subnet, claim_subnet
from .terminal import LiveRun

CLUSTER_TYPE = "lab"
CLUSTER = "main"
TOPIC = "lab"
PARTITIONS = 12
LOCK_GROUP = "kafka-rolling-restart"
STAND_INS = ("service", "sudo", "id", "sh", "reboot")
BOOT_TIMEOUT = 120.0  # s; a boot takes at most 30 s on 2 idle cores
HEAL_TIMEOUT = 120.0  # s
HEALTH_POLL = 0.1  # s
REQUEST_TIMEOUT = 3.0  # s

AnyLab = TypeVar("AnyLab", bound="BaseLab")


class BaseLab(ABC):
    """A test cluster that runs for the duration of the `with` block.

    ``agents`` is a key of `AGENT_POMS`, or empty for Jolokia 2 only.
    """

    def __init__(self, agents: str = "", replication_factor: int = 3) -> None:
        self._agents = agents
        self._replication_factor = replication_factor
        self.launcher: Sequence[str] = ()  # the words before the command line of each run
        self.hosts: list[Host] = []
        self.controllers: list[Host] = []  # dedicated KRaft controllers
        self._runs: list[BackgroundRun | LiveRun] = []
        self._observer: Observer | None = None
        self._subnet: Subnet | None = None
        # `KafkaAdminClient` assumes that every group is a consumer group, and fails on the group
        # that the tool uses as its lock.
        self._protocol = KafkaClient(KafkaAccess(), Clock())

    def __enter__(self: AnyLab) -> AnyLab:
        self.directory = Path(tempfile.mkdtemp(prefix="kafka-lab-"))
        self._orphan_reaper = OrphanReaper(self.directory)
        try:
            self._subnet = self._claim_subnet()
            self.ssh = SshDirectory(self.home)
            self.authority = CertificateAuthority(self.directory)
            self._write_stand_ins()
            self._boot(self._subnet)
        except BaseException:
            self._shut_down()
            raise
        return self

    def __exit__(self, *_error: object) -> None:
        self._shut_down()

    @property
    def home(self) -> Path:
        return self.directory / "home"

    @property
    def env(self) -> dict[str, str]:
        return environment(self.home)

    @property
    def nodes(self) -> list[Host]:
        """All hosts that run Kafka: the brokers and the dedicated controllers."""
        return [*self.hosts, *self.controllers]

    @property
    def broker_list(self) -> list[str]:
        return [host.endpoint(KAFKA_PORT) for host in self.hosts]

    @property
    def bootstrap(self) -> str:
        return ",".join(self.broker_list)

    @property
    def observer(self) -> Observer:
        if self._observer is None:
            raise LabError("the lab has not booted")
        return self._observer

    def why_unhealthy(self) -> str:
        """Return the first reason why the cluster is unhealthy, or "" if it is healthy."""
        readings: dict[int, Reading] = {}
        for node in self.nodes:
            reading = read_node(node, REQUEST_TIMEOUT)
            if reading is None or reading.pid != node.pid:
                return f"node {node.id} does not respond"
            if node in self.hosts and not reading.serves:
                return f"broker {node.id} is in state {reading.state}"
            if node in self.hosts and reading.under_replicated != 0:
                return f"broker {node.id} leads {reading.under_replicated} that are not in sync"
            readings[node.id] = reading
        return self._why_not_ready(readings)

    @abstractmethod
    def _why_not_ready(self, readings: Mapping[int, Reading]) -> str:
        """Return why the cluster is unhealthy even though every node is running, or ""."""

    @abstractmethod
    def _boot(self, subnet: Subnet) -> None:
        """Boot the cluster, and wait until it is healthy."""

    @abstractmethod
    def delete_stale_locks(self) -> None:
        """Delete the locks of runs that exited without releasing them."""

    def _claim_subnet(self) -> Subnet:
        return claim_subnet()

    def _discovery(self) -> Mapping[str, Any]:
        return {"broker_list": self.broker_list}

    def _extra_daemons(self) -> Sequence[Daemon]:
        return []

    @contextmanager
    def admin(self) -> Iterator[KafkaAdminClient]:
        client = KafkaAdminClient(bootstrap_servers=self.broker_list, request_timeout_ms=20_000)
        try:
            yield client
        finally:
            client.close()

    def lock_coordinator(self) -> Address | None:
        """Return the address of the lock group's coordinator, or None if there is none."""
        for host in self.hosts:
            try:
                request = FindCoordinatorRequest(key=LOCK_GROUP, key_type=0)  # 0 means a group
                address = (host.address, KAFKA_PORT)
                response = self._protocol.ask(address, request, REQUEST_TIMEOUT, highest=3)
            except RegistryUnavailable:
                continue
            if not response.error_code:
                return response.host, response.port
        return None

    def run(
        self,
        *arguments: str,
        timeout: float = RUN_TIMEOUT,
        cwd: Path | None = None,
        env: Mapping[str, str] | None = None,
    ) -> CompletedRun:
        return self.launch(*arguments, cwd=cwd, env=env).finish(timeout)

    def launch(
        self,
        *arguments: str,
        cwd: Path | None = None,
        env: Mapping[str, str] | None = None,
        output: Path | None = None,
    ) -> BackgroundRun:
        """Start the tool in the background. The next reset kills it if it is still running.

        If ``output`` is given, stdout and stderr go to that file.
        """
        run = BackgroundRun(arguments, {**self.env, **(env or {})}, cwd, output, self.launcher)
        self._runs.append(run)
        return run

    def launch_live(
        self,
        *arguments: str,
        cwd: Path | None = None,
        stderr: Path | None = None,
        ignores_sighup: bool = False,
    ) -> LiveRun:
        run = LiveRun(arguments, self.env, cwd, stderr, ignores_sighup)
        self._runs.append(run)
        return run

    def pids(self) -> dict[int, int]:
        pids = {host.id: host.pid for host in self.nodes}
        return {node_id: pid for node_id, pid in pids.items() if pid is not None}

    def service_calls(self) -> list[str]:
        """List every call of `service` on every host since the reset."""
        calls = [call for host in self.nodes for call in host.calls()]
        return [call for call in calls if call.split()[1] == "service"]

    def crashed(self) -> str:
        """Return the log tail of each lab process that exited unexpectedly, or "" if none did."""
        logs = [host.log for host in self.nodes if has_crashed(host.directory)]
        daemons = [*(host.sshd for host in self.nodes), *self._extra_daemons()]
        logs += [daemon.log for daemon in daemons if daemon.has_died()]
        return "\n".join(f"A process of the lab died: {log}:\n{tail(log)}" for log in logs)

    def is_healthy(self) -> bool:
        return self.why_unhealthy() == ""

    def wait_healthy(self, timeout: float = HEAL_TIMEOUT) -> None:
        if not wait_until(self.is_healthy, timeout, HEALTH_POLL):
            raise LabError(
                f"not healthy after {timeout:.0f} s: {self.why_unhealthy()}\n{self._logs()}"
            )

    def reset(self) -> None:
        """Clear all faults, start whatever is down, and discard the recorded history. This is fast
        on a healthy lab."""
        for run in self._runs:
            run.kill()
        self._runs.clear()
        kill_leftover_commands(self.directory)  # leftover commands would block the next run
        self.clear_faults()
        for host in self.nodes:
            host.clear_call_log()
        self._write_home()
        self._heal()
        self.delete_stale_locks()
        self.observer.clear()

    def clear_faults(self) -> None:
        """Clear all faults, without starting stopped brokers or discarding the history."""
        for daemon in self._extra_daemons():
            daemon.thaw()
            daemon.start()
        for host in self.nodes:
            host.clear_faults()

    def _heal(self) -> None:
        """Wait until the cluster is healthy, and start any node that is down in the meantime."""
        deadline = time.monotonic() + HEAL_TIMEOUT
        while not (all(host.is_up() for host in self.nodes) and self.is_healthy()):
            if time.monotonic() > deadline:
                raise LabError(f"the lab cannot be reset: {self.why_unhealthy()}\n{self._logs()}")
            for host in self.nodes:
                host.start()
            time.sleep(HEALTH_POLL)

    def _boot_nodes(self, are_ready: Callable[[], bool], voters: Sequence[Host]) -> None:
        """Start the installed nodes, create the test topic, and start the observer."""
        for node in self.nodes:
            node.boot()
        self._write_home()
        wait_for(
            "every node runs", lambda: self._are_all_running(are_ready), BOOT_TIMEOUT, self._log
        )
        wait_for("the topic is created", self._try_create_topic, BOOT_TIMEOUT, self._log)
        self.wait_healthy(BOOT_TIMEOUT)
        self._observer = Observer(self.hosts, voters, self.pids)
        self._observer.start()

    @property
    def _log(self) -> Path:
        return self.hosts[0].log

    def _are_all_running(self, are_ready: Callable[[], bool]) -> bool:
        for daemon in (*self._extra_daemons(), *self.nodes, *(node.sshd for node in self.nodes)):
            if not daemon.is_up():
                raise LabError(f"{daemon.log.parent.name} did not stay up:\n{tail(daemon.log)}")
        return are_ready()

    def _try_create_topic(self) -> bool:
        """Create the test topic, with its leaders spread evenly.

        Return False if the metadata names a controller that is not in its broker list yet.
        """
        ids = [host.id for host in self.hosts]
        assignments = {
            partition: [
                ids[(partition + replica) % len(ids)] for replica in range(self._replication_factor)
            ]
            for partition in range(PARTITIONS)
        }
        try:
            with self.admin() as admin:
                admin.create_topics({TOPIC: {"assignments": assignments}}, wait_for_metadata=True)
        except UnknownBrokerIdError:
            return False
        except TopicAlreadyExistsError:  # the last attempt failed only while it awaited the topic
            pass
        return True

    def _with_agents(self, jars: Jars) -> Jars:
        """Return the jars with this lab's metrics agents. Class data sharing is only used with the
        default agent, Jolokia 2."""
        if self._agents:
            return jars.with_agents(self._agents, self.directory / "jars")
        share_classes(jars)
        return jars

    def _make_hosts(self, ids: Iterable[int], *units: str) -> list[Host]:
        assert self._subnet is not None
        hosts = []
        for node_id in ids:
            address = self._subnet.address(node_id)
            directory = self.directory / address
            directory.mkdir()
            sshd = Sshd(address, directory, self.bin, self.home, self.ssh.public_key)
            hosts.append(Host(node_id, address, directory, sshd, units or ("kafka",)))
        return hosts

    @property
    def bin(self) -> Path:
        return self.directory / "bin"

    def _write_stand_ins(self) -> None:
        """Write a wrapper script for each stand-in, which runs this Python without site-packages.

        To save time, `sh` starts Python only for the tool's host queries (`sh -s`). `systemctl`
        always fails, because the lab has no systemd.
        """
        self.bin.mkdir()
        scripts = {"systemctl": "exit 127"}
        for name in STAND_INS:
            code = (
                f"import sys; sys.path.insert(0, {str(Path(__file__).parent)!r}); "
                f"from host_scripts.stand_ins import {name}; sys.exit({name}(sys.argv[1:]))"
            )
            scripts[name] = f'exec {sys.executable} -I -S -c "{code}" "$@"'
        scripts["sh"] = f'[ "$1" = -s ] || exec /bin/sh "$@"\n{scripts["sh"]}'
        for name, text in scripts.items():
            (self.bin / name).write_text(f"#!/bin/sh\n{text}\n")
            (self.bin / name).chmod(0o755)

    def _write_home(self) -> None:
        """Write or restore the user's SSH files and the cluster file."""
        assert self._subnet is not None
        keys = {host.address: host.sshd.host_key for host in self.nodes}
        self.ssh.write(self._subnet.pattern, keys)
        discovery = self.home / ".kafka_discovery"
        discovery.mkdir(exist_ok=True)
        cluster_settings = "".join(
            f"    {name}: {json.dumps(value)}\n" for name, value in self._discovery().items()
        )
        (discovery / f"{CLUSTER_TYPE}.yaml").write_text(
            f"clusters:\n  {CLUSTER}:\n{cluster_settings}local_config:\n  cluster: {CLUSTER}\n"
        )

    def _logs(self) -> str:
        return "\n".join(f"{host.log}:\n{tail(host.log, size=1500)}" for host in self.nodes)

    def _shut_down(self) -> None:
        """Kill every process by its pid, and remove the lab's directory. If one step fails, the
        others still run."""
        with ExitStack() as steps:  # the callbacks run in reverse order
            steps.callback(shutil.rmtree, self.directory, ignore_errors=True)
            steps.callback(self._orphan_reaper.dismiss)
            if self._subnet is not None:
                steps.callback(self._subnet.release)
            for daemon in self._extra_daemons():
                steps.callback(daemon.kill)
            steps.callback(kill_leftover_commands, self.directory)
            for host in self.nodes:
                steps.callback(host.shut_down)
            if self._observer is not None:
                steps.callback(self._observer.stop)
            for run in self._runs:
                steps.callback(run.kill)
