"""A fake Jolokia agent, and sample values of its MBeans."""

import json
from collections.abc import Collection
from typing import Any

from kafka_rolling_restart.metrics.jolokia import Jolokia
from kafka_rolling_restart.metrics.names import OF_CONTROLLING_BROKER, NodeMBeans
from kafka_rolling_restart.model.broker import Jvm, Metrics
from kafka_rolling_restart.settings.access import MetricsAccess
from tests.support.fakes.common import FakeClock
from tests.support.fakes.http import FakeServer, Reply, Request

ACCESS = MetricsAccess(port=8778, prefix="jolokia/", timeout=30)
UPTIME = "java.lang:type=Runtime/Uptime"
START = "java.lang:type=Runtime/StartTime"
NAME = "java.lang:type=Runtime/Name"
STATE = "kafka.server:type=KafkaServer,name=BrokerState/Value"
URP = "kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions/Value"
OFFLINE = "kafka.controller:type=KafkaController,name=OfflinePartitionsCount/Value"
CONTROLLERS = "kafka.controller:type=KafkaController,name=ActiveControllerCount/Value"
HEALTHY_VALUES: dict[str, Any] = {
    UPTIME: 60_000,
    START: 1_700_000_000_000,
    NAME: "4711@n1",
    STATE: 3,
    URP: 6,
    OFFLINE: 0,
    CONTROLLERS: 1,
}
JVM = Jvm(start_ms=1_700_000_000_000, uptime_ms=60_000, pid=4711)
HEALTHY_METRICS = Metrics(state=3, under_replicated=6, offline_partitions=0, active_controllers=1)


class FakeJolokia(FakeServer):
    """A Jolokia agent with a prepared value for each attribute, or one ``reply`` to all requests.

    ``forbids`` lists the HTTP methods that its jolokia-access.xml denies. ``origins`` lists the
    allowed origins, or is None if the origin is not checked.
    """

    def __init__(
        self,
        changes: dict[str, Any] | None = None,
        forbids: Collection[str] = (),
        origins: Collection[str] | None = None,
        reply: Reply | Exception | None = None,
    ) -> None:
        super().__init__()
        self.values = {**HEALTHY_VALUES, **(changes or {})}
        self.forbids = forbids
        self.origins = origins
        self.reply = reply

    def answer(self, request: Request) -> Reply | Exception:
        return self.reply or Reply(self.parts(request), headers={"Content-Type": "text/plain"})

    def parts(self, request: Request) -> Any:
        origin = request.headers.get("Origin", "null")
        if self.origins is not None and origin not in self.origins:
            return refused(f"Origin {origin} is not allowed to call this agent")
        reason = f"HTTP method {request.method.lower()} is not allowed according to the policy"
        if request.method == "GET":
            part = str(request.path).removeprefix("/jolokia/read/")
            return refused(reason) if "GET" in self.forbids else self.part(part)
        parts = [f"{read['mbean']}/{read['attribute']}" for read in json.loads(request.body or b"")]
        return [refused(reason) if "POST" in self.forbids else self.part(name) for name in parts]

    def part(self, name: str) -> dict[str, Any]:
        value = self.values.get(name, Reply("InstanceNotFoundException : " + name, status=404))
        if isinstance(value, Reply):
            return {"status": value.status, "error": value.body or ""}
        return {"status": 200, "value": value}


def refused(reason: str) -> dict[str, Any]:
    return {"status": 403, "error": f"java.lang.Exception : {reason}"}


def source_of(
    agent: FakeJolokia, mbeans: NodeMBeans = OF_CONTROLLING_BROKER, clock: FakeClock | None = None
) -> Jolokia:
    return Jolokia("n1", ACCESS, clock or FakeClock(), mbeans, agent.connect)
