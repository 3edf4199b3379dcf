"""A Jolokia agent that answers as 1.7.2 and 2.2.9 do, and one that does not."""

import json
from collections.abc import Collection
from typing import Any

from kafka_rolling_restart.metrics.jolokia import Jolokia
from kafka_rolling_restart.metrics.names import OF_CONTROLLING_BROKER, Asked
from kafka_rolling_restart.model.broker import Jvm, LogRecovery, Metrics, Sample
from kafka_rolling_restart.settings.access import MetricsAccess
from tests.support.fake_http import REFUSED, FakeServer, Reply, Request
from tests.support.fakes import FakeClock

ACCESS = MetricsAccess(8778, "jolokia/", 30)
UPTIME, START, NAME = (f"java.lang:type=Runtime/{one}" for one in ("Uptime", "StartTime", "Name"))
STATE = "kafka.server:type=KafkaServer,name=BrokerState/Value"
URP = "kafka.server:type=ReplicaManager,name=UnderReplicatedPartitions/Value"
OFFLINE = "kafka.controller:type=KafkaController,name=OfflinePartitionsCount/Value"
CONTROLLERS = "kafka.controller:type=KafkaController,name=ActiveControllerCount/Value"
LOGS = "kafka.log:type=LogManager,name=remainingLogsToRecover,*/Value"
SOUND: dict[str, Any] = {
    **{UPTIME: 60_000, START: 1_700_000_000_000, NAME: "4711@n1"},
    **{STATE: 3, URP: 6, OFFLINE: 0, CONTROLLERS: 1},
}
JVM, WHOLE = Jvm(1_700_000_000_000, 60_000, 4711), Metrics(3, 6, 0, 1)


class Agent(FakeServer):
    """A Jolokia agent, by its answer to each part, or by the one ``reply`` that it ever has.

    Its jolokia-access.xml ``forbids`` methods, and has ``origins`` unless it does not look at them.
    """

    def __init__(
        self,
        changes: dict[str, Any] | None = None,
        forbids: Collection[str] = (),
        origins: Collection[str] | None = None,
        reply: Reply | Exception | None = None,
    ) -> None:
        super().__init__()
        self.values = {**SOUND, **(changes or {})}
        self.forbids, self.origins, self.reply = forbids, origins, reply

    def answer(self, request: Request) -> Reply | Exception:
        return self.reply or Reply(self.parts(request), headers={"Content-Type": "text/plain"})

    def parts(self, request: Request) -> Any:
        origin = request.headers.get("Origin", "null")
        if self.origins is not None and origin not in self.origins:
            return refused(f"Origin {origin} is not allowed to call this agent")
        why = f"HTTP method {request.method.lower()} is not allowed according to the policy"
        if request.method == "GET":
            part = str(request.path).removeprefix("/jolokia/read/")
            return refused(why) if "GET" in self.forbids else self.part(part)
        parts = [f"{one['mbean']}/{one['attribute']}" for one in json.loads(request.body or b"")]
        return [refused(why) if "POST" in self.forbids else self.part(one) for one in parts]

    def part(self, name: str) -> dict[str, Any]:
        value = self.values.get(name, Reply("InstanceNotFoundException : " + name, 404))
        if isinstance(value, Reply):
            return {"status": value.status, "error": value.body or ""}
        return {"status": 200, "value": value}


def refused(why: str) -> dict[str, Any]:
    return {"status": 403, "error": f"java.lang.Exception : {why}"}


def source_of(
    agent: Agent, asked: Asked = OF_CONTROLLING_BROKER, clock: FakeClock | None = None
) -> Jolokia:
    return Jolokia("n1", ACCESS, clock or FakeClock(), asked, agent.connect)


def read(changes: dict[str, Any] | None = None, **agent: Any) -> Sample:
    return source_of(Agent(changes, **agent)).read()


def test_one_request_reads_everything() -> None:
    agent = Agent()
    found = source_of(agent).read()
    assert found.jvm == JVM and found.metrics == WHOLE and not found.reason and found.max_age == 0
    (request,) = agent.requests
    assert (request.method, request.url) == ("POST", "http://n1:8778/jolokia/")
    assert "Origin" not in request.headers  # some policies let everybody in who has none
    assert read({UPTIME: "60000", START: "1700000000000", URP: "6"}) == found  # longs as texts
    nameless = read({NAME: Reply(status=403)})
    assert nameless.metrics == WHOLE and nameless.jvm is not None and nameless.jvm.pid is None


def test_a_policy_is_learned_once() -> None:
    ours = ("http://n1:8778",)
    for agent, first, later in (
        (Agent(forbids=["POST"]), ["POST", *["GET"] * 7], ["GET"] * 7),
        (Agent(origins=ours), ["POST"] * 2, ["POST"]),
        (Agent(forbids=["POST"], origins=ours), ["POST"] * 2 + ["GET"] * 7, ["GET"] * 7),
    ):
        source = source_of(agent)
        assert source.read().metrics == WHOLE and source.read().metrics == WHOLE
        assert [request.method for request in agent.requests] == [*first, *later]
        agent.forbids, agent.origins = ["GET"], ["null"]  # after a restart
        assert source.read().metrics == WHOLE
        agent.forbids, agent.origins = ["GET", "POST"], None
        assert "403: HTTP method" in source.read().reason


def test_a_part_that_is_no_value_is_a_reason_and_never_0() -> None:
    for name, value, said in (
        (URP, Reply(status=404), "is up, but has no metric UnderReplicatedPartitions yet"),
        (URP, Reply(status=403), f"its policy does not allow {URP}"),
        (URP, Reply("x : boom", 500), f"returned 500 for {URP}: boom"),
        (URP, "NaN", 'returns "NaN"'),
        (URP, {"Value": 1}, "which is not an integer"),
        (UPTIME, Reply(status=403), f"its policy does not allow {UPTIME}"),
        (UPTIME, Reply("x : gone", 404), f"returned 404 for {UPTIME}: gone"),
    ):
        found = read({name: value})
        assert found.metrics is None and said in found.reason and not found.silent


def folders(*left: object) -> dict[str, Any]:
    return {f'kafka.log:dir="/data{place}"': {"Value": one} for place, one in enumerate(left)}


def test_a_broker_that_starts_says_how_far_it_is_with_its_logs() -> None:
    clock, agent = FakeClock(), Agent({STATE: 1, URP: Reply(status=404), LOGS: folders(90, 10)})
    source = source_of(agent, clock=clock)
    assert str(source.read().recovery) == "0 of 100 logs recovered"
    clock.sleep(10)
    agent.values[LOGS] = folders(50, "10")
    found = source.read()
    assert found.recovery == LogRecovery(60, 100, 15)
    assert str(found.recovery) == "40 of 100 logs recovered, about 15 s left"
    assert found.metrics is None and "UnderReplicatedPartitions yet" in found.reason
    clock.sleep(10)
    agent.values[START] += 15_000  # it died over its logs, and begins anew
    assert source.read().recovery == LogRecovery(60, 60)
    agent.values.update({STATE: 3, URP: 0})
    asked = len(agent.requests)
    assert source.read().recovery is None and len(agent.requests) == asked + 1


def test_a_broker_that_does_not_say_how_far_it_is_starts_all_the_same() -> None:
    for value in (Reply(status=404), {"x": 7}):
        found = read({STATE: 1, LOGS: value})
        assert found.metrics == Metrics(1, 6, 0, 1) and found.recovery is None


def test_a_refusal_says_why_and_what_to_try() -> None:
    other = "sent a response that does not match the request"
    for reply, said in (
        (Reply(refused("No access from client")), "403: No access from client"),
        (None, "403: Origin http://n1:8778 is not allowed"),
        (Reply({"status": 500, "error": "boom"}), "returned 500: boom"),
        (Reply(b"7"), other),
        (Reply([]), other),
        (Reply([{"status": 200}] * 6), other),
        (Reply({}), "returned None: no reason given"),
        (Reply(b"<html>"), "not JSON: '<html>'"),
    ):
        found = read(reply=reply, origins=["x"])
        assert said in found.reason and found.jvm is None and not found.silent
        assert found.advice.startswith("Try: curl -i http://n1:8778/jolokia/read/")


def test_a_closed_port_is_silence_and_no_proof_that_the_jvm_is_gone() -> None:
    """The agent closes it some s before its JVM ends."""
    found = read(reply=REFUSED)
    assert found.silent and found.source_is_down and "Connection refused" in found.reason
