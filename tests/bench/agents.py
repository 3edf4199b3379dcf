"""Serve many fake metrics agents from one process, each on its own loopback address.

    python -m tests.bench.agents KIND COUNT SILENT

KIND selects JMXProxy, Jolokia, or a Prometheus exporter with 1 MB of metrics. The last SILENT
agents accept connections but never respond. The process prints READY once all agents are listening,
and exits when its stdin is closed.
"""

import asyncio
import json
import re
import sys
import time
from functools import partial
from urllib.parse import unquote

from tests.bench.harness import allow_files

PORT = 9090  # the same for every kind of agent
# The response times. A real exporter was measured at 0.6 s for 1 MB, because it reads every MBean
# regardless of which metrics are requested.
ANSWER_S = {"jmxproxy": 0.005, "jolokia": 0.005, "prometheus": 0.6}
SIZE = 1_000_000  # bytes
STARTED_MS = 1_700_000_000_000
# The JVM's full Runtime MBean, padded to the size that it has with Kafka 3.9.
RUNTIME = {"StartTime": STARTED_MS, "ClassPath": "/opt/kafka/libs/any.jar:" * 540}
SERIES = """\
kafka_server_KafkaServer_Value{{name="BrokerState",}} 3.0
kafka_server_ReplicaManager_Value{{name="UnderReplicatedPartitions",}} 0.0
kafka_controller_KafkaController_Value{{name="OfflinePartitionsCount",}} 0.0
kafka_controller_KafkaController_Value{{name="ActiveControllerCount",}} {controllers}
jmx_scrape_error 0.0
jmx_scrape_duration_seconds {now}
"""


def address(number: int) -> str:
    return f"127.1.{number // 250}.{number % 250 + 1}"


class Agent(asyncio.Protocol):
    """One connection to the agent of a broker."""

    others = b""

    def __init__(self, kind: str, number: int, is_silent: bool) -> None:
        self._kind, self._number, self._is_silent = kind, number, is_silent
        self._heard = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Schedule a delayed response once the request is complete."""
        self._heard += data
        head, end, sent = self._heard.partition(b"\r\n\r\n")
        length = re.search(rb"\r\nContent-Length: *(\d+)", head, re.IGNORECASE)
        if not self._is_silent and end and len(sent) == (int(length[1]) if length else 0):
            self._heard = b""
            path = unquote(head.decode().split(" ", 2)[1])
            asyncio.get_running_loop().call_later(ANSWER_S[self._kind], self._send, path, sent)

    def _send(self, path: str, sent: bytes) -> None:
        if isinstance(self._transport, asyncio.WriteTransport) and not self._transport.is_closing():
            body = self._body(path, sent)
            head = f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n"
            self._transport.write(head.encode() + body)

    def _body(self, path: str, sent: bytes) -> bytes:
        """Return the response body, with either all metrics or only the requested ones."""
        if self._kind == "prometheus":
            controllers = float(self._number == 1)
            found = SERIES.format(controllers=controllers, now=time.monotonic()).encode()
            return found if "name[]=" in path else self.others + found
        if self._kind == "jmxproxy":
            return json.dumps(self._value(path)).encode()
        answers = [
            {
                "request": {name: one[name] for name in ("type", "mbean", "attribute")},
                "value": self._value(f"{one['mbean']}/{one['attribute']}"),
                "timestamp": int(time.time()),
                "status": 200,
            }
            for one in json.loads(sent)
        ]
        return json.dumps(answers).encode()

    def _value(self, path: str) -> object:
        values = {
            "?full=true": RUNTIME
            | {"Uptime": round(time.monotonic() * 1000), "Name": f"{self._number}@host"},
            "/StartTime": STARTED_MS,
            "/Uptime": round(time.monotonic() * 1000),
            "/Name": f"{self._number}@host",
            "name=BrokerState/Value": 3,
            "name=ActiveControllerCount/Value": int(self._number == 1),
        }
        return next((value for end, value in values.items() if path.endswith(end)), 0)


def others() -> bytes:
    """Return 1 MB of metrics that the tool does not use."""
    lines, size, number = ["# HELP kafka_cluster_Partition_Value Attribute exposed\n"], 0, 0
    while size < SIZE:
        where = f'topic="orders-{number // 24}",partition="{number % 24}"'
        lines.append(f'kafka_cluster_Partition_Value{{name="UnderReplicated",{where},}} 0.0\n')
        size, number = size + len(lines[-1]), number + 1
    return "".join(lines).encode()


async def serve(kind: str, count: int, silent: int) -> None:
    """Serve until stdin is closed."""
    loop = asyncio.get_running_loop()
    for number in range(1, count + 1):
        play = partial(Agent, kind, number, number > count - silent)
        await loop.create_server(play, address(number), PORT, backlog=128)
    print("READY", flush=True)
    await loop.run_in_executor(None, sys.stdin.read)


if __name__ == "__main__":
    allow_files(8192)
    Agent.others = others()
    asyncio.run(serve(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])))
