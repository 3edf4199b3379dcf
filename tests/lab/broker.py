"""The broker on one host: its files, and its process, which is tracked through a pid file."""

import json
import shlex
import signal
import urllib.request
from collections.abc import Mapping, Sequence
from http.client import HTTPException
from pathlib import Path
from typing import Any

from kafka_rolling_restart.registry.base import joined
from kafka_rolling_restart.settings.access import in_brackets

from .daemon import LabError, tail
from .host_scripts import process
from .jars import Jars
from .java import java_command

KAFKA_PORT = 9092
JOLOKIA_PORT = 8778
EXPORTER_PORT = 9404
FIRST_SCRAPE_TIMEOUT = 60.0  # s
# These exporter rules leave out the JVM's MBeans, and derive lower-case metric names from Kafka's.
EXPORTER_RULES = r"""lowercaseOutputName: true
rules:
  - pattern: 'kafka[.](\w+)<type=(\w+), name=(\w+)><>Value'
    name: kafka_$1_$2_$3
"""
MAIN_CLASS = "kafka.Kafka"
STOP_TIMEOUT = 60.0  # s
CRASH_ARGUMENTS = ("--override", "log.dirs=/proc/no-such-folder")
STATE = ("kafka.server:type=KafkaServer,name=BrokerState", "Value")
UNDER_REPLICATED = ("kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions", "Value")
ACTIVE_CONTROLLERS = ("kafka.controller:type=KafkaController,name=ActiveControllerCount", "Value")
OFFLINE_PARTITIONS = ("kafka.controller:type=KafkaController,name=OfflinePartitionsCount", "Value")
RUNNING = 3
WITHOUT_PROXY = urllib.request.build_opener(urllib.request.ProxyHandler({}))


class Broker:
    """Kafka on one address, with the Jolokia agent in its JVM."""

    def __init__(self, node_id: int, address: str, directory: Path) -> None:
        self.id = node_id
        self.address = address
        self.directory = directory

    def endpoint(self, port: int) -> str:
        return joined((self.address, port))

    @property
    def log(self) -> Path:
        return self.directory / process.LOG

    @property
    def pid(self) -> int | None:
        return process.broker_pid(self.directory)

    def install(self, jars: Jars, settings: Mapping[str, object], heap: str = "256m") -> None:
        properties = self.configure(settings)
        host = in_brackets(self.address)
        agent_options = f"host={host},port={JOLOKIA_PORT},discoveryEnabled=false"
        # Kafka's own scripts also set kafka.logs.dir. The directory has no server.log unless a test
        # creates one.
        agents = [f"-javaagent:{jars.agent}={agent_options}", f"-Dkafka.logs.dir={self.directory}"]
        if jars.exporter is not None:
            rules = self.directory / "exporter.yaml"
            rules.write_text(EXPORTER_RULES)
            agents.append(f"-javaagent:{jars.exporter}={self.endpoint(EXPORTER_PORT)}:{rules}")
        command = java_command(jars, self.directory, heap, "INFO", MAIN_CLASS, *agents)
        command.append(str(properties))
        _write_launcher(self.directory / process.LAUNCH_SCRIPT, self.directory, command)
        _write_launcher(
            self.directory / process.CRASHING_LAUNCH_SCRIPT,
            self.directory,
            [*command, *CRASH_ARGUMENTS],
        )

    def configure(self, settings: Mapping[str, object]) -> Path:
        """Write server.properties for the broker's next start, and return its path."""
        properties = self.directory / "server.properties"
        properties.write_text(properties_of(settings))
        return properties

    def start(self) -> None:
        """Launch the JVM if it is not running. Do not wait until the broker is ready."""
        process.launch(self.directory)

    def restart(self) -> None:
        """Stop the broker and launch it again. Do not wait until it is ready."""
        self.stop()
        self.start()

    def stop(self) -> None:
        """Trigger a controlled shutdown, and wait until the process has exited."""
        self.thaw()
        pid = process.send(self.directory, signal.SIGTERM)
        if pid is not None and not process.wait_gone(self.directory, pid, STOP_TIMEOUT):
            raise LabError(f"broker {self.id} does not stop:\n{tail(self.log)}")

    def kill(self) -> None:
        """Kill the JVM, and wait until it has exited. The broker stays registered until its session
        expires (6 s with ZooKeeper, 9 s with KRaft)."""
        pid = process.send(self.directory, signal.SIGKILL)
        if pid is not None and not process.wait_gone(self.directory, pid, STOP_TIMEOUT):
            raise LabError(f"broker {self.id} survives SIGKILL")
        if pid is not None:  # let the launcher finish writing before the directory is removed
            process.wait_until((self.directory / process.EXITED).exists, timeout=2)

    def freeze(self) -> None:
        """Suspend the JVM with SIGSTOP. Its ports accept connections, but nothing responds."""
        process.send(self.directory, signal.SIGSTOP)

    def thaw(self) -> None:
        process.send(self.directory, signal.SIGCONT)

    def is_up(self) -> bool:
        """Return whether the JVM exists, even if it is frozen."""
        return self.pid is not None

    def metric(self, mbean_and_attribute: tuple[str, str], timeout: float = 10.0) -> Any:
        """Read one attribute from Jolokia. Return None if the attribute is missing or the broker
        does not respond."""
        return self.metrics([mbean_and_attribute], timeout)[0]

    def metrics(
        self, mbeans_and_attributes: Sequence[tuple[str, str]], timeout: float = 10.0
    ) -> list[Any]:
        """Read several attributes in one request. A missing attribute is None, and all are None if
        the broker does not respond."""
        requests = [
            {"type": "read", "mbean": mbean, "attribute": attribute}
            for mbean, attribute in mbeans_and_attributes
        ]
        try:
            return [response.get("value") for response in self.jolokia(requests, timeout)]
        except (OSError, HTTPException):
            return [None] * len(requests)

    def jolokia(
        self, requests: Sequence[Mapping[str, object]], timeout: float
    ) -> list[dict[str, Any]]:
        """Send a bulk request to Jolokia. Raise `OSError` if it does not respond in time."""
        # The observer asks five times a second, also for MBeans that the node does not have.
        url = f"http://{self.endpoint(JOLOKIA_PORT)}/jolokia/?includeStackTrace=false"
        with WITHOUT_PROXY.open(url, json.dumps(requests).encode(), timeout=timeout) as reply:
            responses: list[dict[str, Any]] = json.load(reply)
            return responses

    def warm_up_exporter(self) -> None:
        """Scrape the Prometheus exporter once. Its first scrape takes several times as long as the
        later ones, and on a busy machine more than the 3 s that some tests allow."""
        url = f"http://{self.endpoint(EXPORTER_PORT)}/metrics"
        with WITHOUT_PROXY.open(url, timeout=FIRST_SCRAPE_TIMEOUT) as reply:
            reply.read()


def properties_of(settings: Mapping[str, object]) -> str:
    return "".join(f"{name}={value}\n" for name, value in settings.items())


def _write_launcher(path: Path, directory: Path, command: list[str]) -> None:
    path.write_text(
        "#!/bin/sh\n"
        "{\n"  # sh parses the entire block first, so the file can be edited while it runs
        f"cd {shlex.quote(str(directory))} || exit 1\n"
        f"export LAB_HOST={shlex.quote(str(directory))}\n"  # marks the process as this host's
        f"rm -f {process.EXITED}\n"
        f"{shlex.join(command)} &\n"
        "born=$(cut -d ' ' -f 22 /proc/$!/stat)\n"  # the start time; field 2 has no spaces here
        f"echo $! $born >{process.PID}.new && mv {process.PID}.new {process.PID}\n"
        "wait $!\n"
        "status=$?\n"
        f"echo $status >{process.EXITED}\n"
        "exit $status\n"
        "}\n"
    )
    path.chmod(0o755)
