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

from tests.bench.harness import set_open_file_limit

PORT = 9090  # the same for every kind of agent
# The response times. A real exporter was measured at 0.6 s for 1 MB, because it reads every MBean
# regardless of which metrics are requested.
RESPONSE_TIME_S = {"jmxproxy": 0.005, "jolokia": 0.005, "prometheus": 0.6}
SCRAPE_BYTES = 1_000_000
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

    unused_metrics = b""

    def __init__(self, kind: str, number: int, is_silent: bool) -> None:
        self._kind = kind
        self._number = number
        self._is_silent = is_silent
        self._buffer = b""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = transport

    def data_received(self, data: bytes) -> None:
        """Schedule a delayed response once the request is complete."""
        self._buffer += data
        head, separator, request_body = self._buffer.partition(b"\r\n\r\n")
        length = re.search(rb"\r\nContent-Length: *(\d+)", head, re.IGNORECASE)
        content_length = int(length[1]) if length else 0
        is_complete = separator and len(request_body) == content_length
        if is_complete and not self._is_silent:
            self._buffer = b""
            path = unquote(head.decode().split(" ", 2)[1])
            asyncio.get_running_loop().call_later(
                RESPONSE_TIME_S[self._kind], self._send, path, request_body
            )

    def _send(self, path: str, request_body: bytes) -> None:
        if isinstance(self._transport, asyncio.WriteTransport) and not self._transport.is_closing():
            body = self._body(path, request_body)
            head = f"HTTP/1.1 200 OK\r\nContent-Length: {len(body)}\r\n\r\n"
            self._transport.write(head.encode() + body)

    def _body(self, path: str, request_body: bytes) -> bytes:
        """Return the response body, with either all metrics or only the requested ones."""
        if self._kind == "prometheus":
            controllers = 1.0 if self._number == 1 else 0.0
            series = SERIES.format(controllers=controllers, now=time.monotonic()).encode()
            return series if "name[]=" in path else self.unused_metrics + series
        if self._kind == "jmxproxy":
            return json.dumps(self._value(path)).encode()
        results = [
            {
                "request": {name: request[name] for name in ("type", "mbean", "attribute")},
                "value": self._value(f"{request['mbean']}/{request['attribute']}"),
                "timestamp": int(time.time()),
                "status": 200,
            }
            for request in json.loads(request_body)
        ]
        return json.dumps(results).encode()

    def _value(self, path: str) -> object:
        values = {
            "?full=true": RUNTIME
            | {"Uptime": round(time.monotonic() * 1000), "Name": f"{self._number}@host"},
            "/StartTime": STARTED_MS,
            "/Uptime": round(time.monotonic() * 1000),
            "/Name": f"{self._number}@host",
            "name=BrokerState/Value": 3,
            "name=ActiveControllerCount/Value": 1 if self._number == 1 else 0,
        }
        return next((value for suffix, value in values.items() if path.endswith(suffix)), 0)


def unused_metrics() -> bytes:
    """Return 1 MB of metrics that the tool does not use."""
    lines = ["# HELP kafka_cluster_Partition_Value Attribute exposed\n"]
    size = 0
    number = 0
    while size < SCRAPE_BYTES:
        labels = f'topic="orders-{number // 24}",partition="{number % 24}"'
        lines.append(f'kafka_cluster_Partition_Value{{name="UnderReplicated",{labels},}} 0.0\n')
        size += len(lines[-1])
        number += 1
    return "".join(lines).encode()


async def serve(kind: str, count: int, silent_count: int) -> None:
    """Serve until stdin is closed."""
    loop = asyncio.get_running_loop()
    for number in range(1, count + 1):
        make_agent = partial(Agent, kind, number, is_silent=number > count - silent_count)
        await loop.create_server(make_agent, address(number), PORT, backlog=128)
    print("READY", flush=True)
    await loop.run_in_executor(None, sys.stdin.read)


if __name__ == "__main__":
    set_open_file_limit(8192)
    Agent.unused_metrics = unused_metrics()
    asyncio.run(serve(sys.argv[1], int(sys.argv[2]), int(sys.argv[3])))
