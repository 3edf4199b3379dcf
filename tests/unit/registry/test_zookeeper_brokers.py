"""What a cluster on ZooKeeper says of itself: who is registered and leads, and by Kafka's protocol
how the partitions are."""

import json
import socket
from collections.abc import Iterator
from typing import Any

import pytest

from kafka_rolling_restart.errors import NoListener, Refused, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.registry.zookeeper import kafka_addresses
from tests.support.fakes.kafka import FakePartition
from tests.support.fakes.zookeeper import ZooKeeperHarness, register_brokers

BEHIND = Partition("t", 0, (1, 2), (1,), 1)


@pytest.fixture
def scene() -> Iterator[ZooKeeperHarness]:
    made = ZooKeeperHarness()
    with made.kafka:
        yield made


def test_partitions_come_from_brokers_and_the_controller_from_zookeeper(
    scene: ZooKeeperHarness,
) -> None:
    state = scene.state()
    assert state.sources == (1, 2) and state.has_controller and not state.is_led_by_kraft
    assert (state.partitions, state.quorum, state.unknown) == (60, None, "")
    scene.silence(1)
    assert scene.state().sources == (2, 3)
    scene.silence(1, 2, 3)
    assert "no broker is responding to Kafka requests: " in scene.state().unknown
    # a broker that was started since may be the controller
    register_brokers(scene, 4)
    scene.ensemble.nodes["/controller"] = b'{"brokerid": 4}'
    assert scene.state().leader == 4 and scene.brokers.addresses[4] == ("127.0.0.1", 1)
    scene.ensemble.nodes = {}
    assert not scene.state().has_controller
    scene.ensemble.sync = None  # it does not answer
    assert scene.registry.observe([1])[1].presence is Presence.UNKNOWN


def test_restarted_broker_is_queried_at_its_new_address(
    scene: ZooKeeperHarness,
) -> None:
    registration = {"host": "127.0.0.9", "endpoints": ["PLAINTEXT://127.0.0.9:9093"], "rack": "a"}
    scene.ensemble.nodes["/brokers/ids/1"] = json.dumps(registration).encode()
    assert [one.identity for one in scene.registry.observe([1, 2]).values()] == [7, None]
    assert scene.brokers.addresses[1] == ("127.0.0.9", 9093)
    assert scene.registry.brokers() == {1: Broker(1, "127.0.0.9", "a", 9093)}


def test_kraft_controllers_must_respond_once_kraft_leads(scene: ZooKeeperHarness) -> None:
    scene.led_by_kraft()
    assert scene.state().is_led_by_kraft and not scene.state().unknown
    for epoch in -1, 0:
        controller = {"brokerid": 2, "kraftControllerEpoch": epoch}
        scene.ensemble.nodes["/controller"] = json.dumps(controller).encode()
        assert scene.state().is_led_by_kraft is (epoch >= 0)
    scene.led_by_kraft()
    servers = r"`--bootstrap-server 127.0.0.1:\d+,127.0.0.2:\d+,127.0.0.3:\d+`"
    with pytest.raises(Refused, match=f"the KRaft controllers already manage .*{servers}"):
        scene.registry.brokers()
    scene.kafka.set_state(errors={"ListPartitionReassignments": "REQUEST_TIMED_OUT"})
    assert scene.state().unknown.startswith("the active controller is not responding: ")
    scene.brokers.addresses.clear()
    with pytest.raises(Refused, match="`--bootstrap-server HOST:PORT`"):
        scene.registry.brokers()


def test_kraft_controller_request_uses_the_timeout_of_the_check(scene: ZooKeeperHarness) -> None:
    def hang(_address: object, timeout: float) -> Any:
        raise RegistryUnavailable(f"no response within {timeout:g} s")

    scene.led_by_kraft()
    scene.brokers.client.reassignments = hang  # type: ignore[method-assign, assignment]
    assert scene.state(timeout=4.0).unknown.endswith("no response within 4 s")


def test_a_broker_that_left_zookeeper_for_kraft_is_not_down(scene: ZooKeeperHarness) -> None:
    scene.registry._is_migrating = True
    scene.kafka.migrate(3)  # the others are in KRaft mode
    scene.silence(2)
    seen = [scene.registry._observation(one, None).is_present for one in (1, 2, 3, 9)]
    assert seen == [True, False, False, False]
    scene.registry._is_migrating = False  # then it is a broker of another cluster
    assert not scene.registry._observation(1, None).is_present


@pytest.mark.parametrize(
    ("silent", "known", "words"),
    [
        ((1, 2, 3), 3, "the server closed the connection"),
        ((2,), 3, "broker 2: "),  # a firewall may forget one of them
        ((), 5, "2 of 5 brokers have no listener that the tool can use"),
    ],
)
def test_unusable_listeners_get_a_warning_about_the_lost_checks(
    scene: ZooKeeperHarness, silent: tuple[int, ...], known: int, words: str
) -> None:
    scene.silence(*silent)
    (note,) = scene.registry._try_kafka(known)
    assert note.code == "kafka-protocol-unavailable" and words in note.text
    assert "rely on metrics alone" in note.text
    scene.silence()
    # also later: half a run with it and half without would mislead
    assert scene.registry.state() is scene.registry.placement() is None
    assert scene.registry.elect_preferred([1], 5.0) is None
    with pytest.raises(NoListener):  # which is neither retried nor a warning
        scene.registry.running_settings(1)
    scene.led_by_kraft()
    assert "the tool cannot connect to the brokers" in scene.state().unknown


MAPPED = {
    "listener_security_protocol_map": {"IN": "SASL_SSL", "OUT": "PLAINTEXT", "SIX": "SSL"},
    "endpoints": ["IN://in1:9093", "OUT://[::1]:9092", "SIX://out1:x"],
}


def test_listener_is_chosen_by_security_protocol() -> None:
    for registration, protocol, address in (
        (MAPPED, "SASL_SSL", ("in1", 9093)),
        (MAPPED, "PLAINTEXT", ("::1", 9092)),
        (MAPPED, "SASL_PLAINTEXT", None),
        (MAPPED, "SSL", None),  # its port is none
        ({"endpoints": ["PLAINTEXT://k:9092"]}, "PLAINTEXT", ("k", 9092)),
        ({"endpoints": ["PLAINTEXT://-o:9092"]}, "PLAINTEXT", None),
        ({"endpoints": ["PLAINTEXT://:9092"]}, "PLAINTEXT", None),
        ({"host": "k"}, "PLAINTEXT", None),
    ):
        found = kafka_addresses(json.dumps(registration).encode(), protocol)
        assert list(found.values()) == [address] * (address is not None), (registration, protocol)


def test_responding_listener_is_chosen_if_two_match_the_protocol(
    scene: ZooKeeperHarness,
) -> None:
    """A firewall may close the one between the brokers."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        for broker_id, (host, port) in scene.brokers.addresses.items():
            endpoints = [
                f"REPLICATION://{host}:{closed.getsockname()[1]}",
                f"CLIENT://{host}:{port}",
            ]
            protocols = dict.fromkeys(("REPLICATION", "CLIENT"), "PLAINTEXT")
            written = {"endpoints": endpoints, "listener_security_protocol_map": protocols}
            scene.ensemble.nodes[f"/brokers/ids/{broker_id}"] = json.dumps(written).encode()
        known = dict(scene.brokers.addresses)
        assert scene.registry.brokers().keys() == known.keys()
        assert scene.brokers.addresses == known and scene.registry.warnings() == []


def test_brokers_without_a_common_listener_are_queried_at_their_own(
    scene: ZooKeeperHarness,
) -> None:
    known, scene.brokers.addresses = scene.brokers.addresses, {}
    for broker_id, (host, port) in known.items():
        written = {
            "endpoints": [f"L{broker_id}://{host}:{port}"],
            "listener_security_protocol_map": {f"L{broker_id}": "PLAINTEXT"},
        }
        scene.ensemble.nodes[f"/brokers/ids/{broker_id}"] = json.dumps(written).encode()
    scene.registry.brokers()
    assert scene.brokers.addresses == known and scene.registry.warnings() == []


def test_a_check_reads_no_registration_unless_the_controller_is_new(
    scene: ZooKeeperHarness,
) -> None:
    scene.ensemble.get_async = None
    assert scene.state().unknown == ""
    del scene.ensemble.nodes["/controller"]  # an election
    assert scene.state().unknown == ""


def test_partitions_are_known_even_if_reassignments_are_not(
    scene: ZooKeeperHarness,
) -> None:
    scene.kafka.set_state(2, topics={"t": (FakePartition((1, 2), (1,), 1),)})
    scene.kafka.set_state(errors={"ListPartitionReassignments": "NOT_CONTROLLER"})
    state = scene.state()
    assert (state.under_replicated, state.reassigned, state.unknown) == ((BEHIND,), None, "")
    scene.kafka.set_state(errors={})  # it was an election
    assert scene.registry.placement() is not None


def test_leader_election_request_goes_to_the_active_controller(scene: ZooKeeperHarness) -> None:
    away = Partition("t", 0, (1, 2), (1, 2), 2)
    scene.kafka.set_state(
        topics={"t": (FakePartition((1, 2), (1, 2), 2),)}, leader=3, next_controller_ids=[]
    )
    assert scene.registry.elect_preferred([1], 5.0) == (away,)
    assert scene.kafka.recipients_of("ElectLeaders") == [3]


def test_briefly_unresponsive_brokers_are_retried_at_startup(
    scene: ZooKeeperHarness,
) -> None:
    scene.silence(1, 2, 3)
    scene.brokers.clock.call_later(1.5, scene.silence)
    assert scene.registry._try_kafka(3) == []


def test_out_of_sync_broker_need_not_respond(scene: ZooKeeperHarness) -> None:
    """Its restart may be what it needs."""
    behind = FakePartition((1, 2, 3), (1, 3), 1)
    scene.kafka.set_state(topics={"orders": (behind,)})
    scene.silence(2)
    assert scene.registry._try_kafka(3) == []


def test_a_broker_that_lost_its_listener_is_named(scene: ZooKeeperHarness) -> None:
    for protocol, is_lost in (("PLAINTEXT", False), ("SSL", True), ("PLAINTEXT", False)):
        endpoints = {"host": "127.0.0.9", "endpoints": [f"{protocol}://127.0.0.9:9092"]}
        written = {**endpoints, "listener_security_protocol_map": {protocol: protocol}}
        scene.ensemble.nodes["/brokers/ids/1"] = json.dumps(written).encode()
        assert scene.registry.observe([1])[1].is_present
        said = scene.state(1).unknown
        assert ("broker 1 is running, but no longer has the listener" in said) is is_lost


@pytest.mark.parametrize(("version", "known"), [(4, (1, 2)), (5, (1, 2, 3))])
def test_isr_comes_from_zookeeper_if_broker_metadata_may_be_stale(
    scene: ZooKeeperHarness, version: int, known: tuple[int, ...]
) -> None:
    register_brokers(scene, 1, 2, 3, version=version)
    scene.registry.brokers()
    everywhere = FakePartition((1, 2, 3), (1, 2, 3), 1)
    scene.kafka.set_state(topics={"t": (everywhere, everywhere), "deleted": (everywhere,)})
    for number, isr in enumerate(([1, 2], [3, 2, 1])):
        state = json.dumps({"leader": isr[0], "isr": isr}).encode()
        scene.ensemble.nodes[f"/brokers/topics/t/partitions/{number}/state"] = state
    placement = scene.registry.placement([1], 5.0)
    assert placement is not None
    in_sync = [[one.in_sync for one in topic.partitions] for topic in placement.topics]
    assert in_sync == [[known, (1, 2, 3)], [(1, 2, 3)]]
    placement = scene.registry.placement(None)  # no stop depends on it
    assert placement is not None and placement.topics[0].partitions[0].in_sync == (1, 2, 3)


def test_isr_read_from_zookeeper_stops_at_the_timeout(
    scene: ZooKeeperHarness,
) -> None:
    def ask(*_about: object) -> tuple[bytes, None]:
        scene.brokers.clock.sleep(1.0)
        return b'{"isr": [1, 2, 3]}', None

    register_brokers(scene, 1, 2, 3, version=4)
    scene.registry.brokers()
    scene.ensemble.ask, began = ask, scene.brokers.clock.now()
    with pytest.raises(RegistryUnavailable, match="timed out reading the in-sync replicas"):
        scene.registry.placement([1], 4.0)
    assert scene.brokers.clock.now() - began == 4


def test_broker_started_after_the_run_began_makes_the_state_unknown(
    scene: ZooKeeperHarness,
) -> None:
    """It may lead partitions that are under-replicated, and nobody reads its metrics."""
    scene.silence(1, 2, 3)
    register_brokers(scene, 1, 2, 3)
    scene.registry.brokers()
    assert scene.registry.state() is None
    register_brokers(scene, 4)
    reason = "started since this run began: broker 4. This run does not read its metrics"
    assert reason in scene.state().unknown
    scene.ensemble.read = None  # it does not answer
    assert scene.state().unknown
