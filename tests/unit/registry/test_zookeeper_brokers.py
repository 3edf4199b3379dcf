"""The ZooKeeper registry reads the brokers and the controller from ZooKeeper, and the state of the
partitions from the brokers."""

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

import pytest

from kafka_rolling_restart.errors import NoListener, Refused, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.registry.zookeeper import kafka_addresses
from tests.support.fakes.kafka import FakePartition
from tests.support.fakes.zookeeper import ZooKeeperHarness, register_brokers

UNDER_REPLICATED_PARTITION = Partition("t", 0, replicas=(1, 2), isr=(1,), leader=1)


@pytest.fixture
def harness() -> Iterator[ZooKeeperHarness]:
    harness = ZooKeeperHarness()
    with harness.kafka:
        yield harness


def test_partitions_come_from_brokers_and_the_controller_from_zookeeper(
    harness: ZooKeeperHarness,
) -> None:
    """The cluster has 60 partitions, which are read from the first two brokers that respond."""
    state = harness.state()
    assert state.sources == (1, 2)
    assert state.has_controller
    assert not state.is_led_by_kraft
    assert state.partitions == 60
    assert state.quorum is None
    assert state.unknown == ""

    harness.silence(1)
    assert harness.state().sources == (2, 3)

    harness.silence(1, 2, 3)
    assert "no broker is responding to Kafka requests: " in harness.state().unknown

    # The controller may be a broker that started after the run began.
    register_brokers(harness, 4)
    harness.ensemble.nodes["/controller"] = b'{"brokerid": 4}'
    assert harness.state().leader == 4
    # `register_brokers` uses this address for a broker that has no fake node.
    assert harness.brokers.addresses[4] == ("127.0.0.1", 1)

    # The /controller znode disappears.
    harness.ensemble.nodes = {}
    assert not harness.state().has_controller

    # Make requests to ZooKeeper fail.
    harness.ensemble.sync = None
    assert harness.registry.observe([1])[1].presence is Presence.UNKNOWN


def test_restarted_broker_is_queried_at_its_new_address(
    harness: ZooKeeperHarness,
) -> None:
    registration = {"host": "127.0.0.9", "endpoints": ["PLAINTEXT://127.0.0.9:9093"], "rack": "a"}
    harness.ensemble.nodes["/brokers/ids/1"] = json.dumps(registration).encode()
    members = harness.registry.observe([1, 2])

    # The identity is the czxid of the registration, which is always 7 in the fake.
    # Broker 2 is not registered, so it has no identity.
    assert [member.identity for member in members.values()] == [7, None]
    assert harness.brokers.addresses[1] == ("127.0.0.9", 9093)
    assert harness.registry.brokers() == {1: Broker(1, "127.0.0.9", rack="a", port=9093)}


def test_kraft_controllers_must_respond_once_kraft_leads(harness: ZooKeeperHarness) -> None:
    """During a migration, KRaft controllers take over from ZooKeeper. A run in progress continues
    as long as the active controller responds, but a new run is refused."""
    harness.led_by_kraft()
    assert harness.state().is_led_by_kraft
    assert not harness.state().unknown

    # A kraftControllerEpoch of -1 means that a ZooKeeper-mode broker is the controller.
    for epoch in -1, 0:
        controller = {"brokerid": 2, "kraftControllerEpoch": epoch}
        harness.ensemble.nodes["/controller"] = json.dumps(controller).encode()
        assert harness.state().is_led_by_kraft is (epoch >= 0)

    harness.led_by_kraft()
    # A new run is refused, with the brokers' addresses to use instead of ZooKeeper.
    servers = r"`--bootstrap-server 127.0.0.1:\d+,127.0.0.2:\d+,127.0.0.3:\d+`"
    with pytest.raises(Refused, match=f"the KRaft controllers already manage .*{servers}"):
        harness.registry.brokers()

    # Brokers forward this request to the active controller, so it tests that controller.
    harness.kafka.set_state(errors={"ListPartitionReassignments": "REQUEST_TIMED_OUT"})
    assert harness.state().unknown.startswith("the active controller is not responding: ")

    # Without known addresses, the advice has a placeholder.
    harness.brokers.addresses.clear()
    with pytest.raises(Refused, match="`--bootstrap-server HOST:PORT`"):
        harness.registry.brokers()


def test_kraft_controller_request_uses_the_timeout_of_the_check(harness: ZooKeeperHarness) -> None:
    def time_out(_address: object, timeout: float) -> Any:
        raise RegistryUnavailable(f"no response within {timeout:g} s")

    harness.led_by_kraft()
    harness.brokers.client.reassignments = time_out  # type: ignore[method-assign, assignment]

    assert harness.state(timeout=4.0).unknown.endswith("no response within 4 s")


def test_a_broker_that_left_zookeeper_for_kraft_is_not_down(harness: ZooKeeperHarness) -> None:
    """`node=None` means that a broker is not registered in ZooKeeper. During a migration, such a
    broker is still present if it responds in KRaft mode.

    Only broker 1 does so. Broker 2 does not respond, broker 3 is in ZooKeeper mode, and broker 9
    does not exist."""
    harness.registry._is_migrating = True
    # Brokers 1 and 2 switch to KRaft mode.
    harness.kafka.keep_in_zookeeper_mode(3)
    harness.silence(2)
    is_present = {
        broker_id: harness.registry._observation(broker_id, node=None).is_present
        for broker_id in (1, 2, 3, 9)
    }
    assert is_present == {1: True, 2: False, 3: False, 9: False}

    # Without a migration, a broker in KRaft mode must belong to another cluster.
    harness.registry._is_migrating = False
    assert not harness.registry._observation(1, node=None).is_present


@pytest.mark.parametrize(
    ("silent_ids", "broker_count", "expected_message"),
    [
        pytest.param((1, 2, 3), 3, "the server closed the connection", id="no broker responds"),
        pytest.param((2,), 3, "broker 2: ", id="a firewall blocks one broker"),
        pytest.param(
            (),
            5,
            "2 of 5 brokers have no listener that the tool can use",
            id="two brokers have no usable listener",
        ),
    ],
)
def test_unusable_listeners_get_a_warning_about_the_lost_checks(
    harness: ZooKeeperHarness, silent_ids: tuple[int, ...], broker_count: int, expected_message: str
) -> None:
    """At startup, `_try_kafka` checks whether the tool can query the brokers. If it cannot, the
    tool warns and disables the checks that use the Kafka protocol. The harness has addresses for 3
    brokers, so a `broker_count` of 5 leaves 2 brokers without a listener."""
    harness.silence(*silent_ids)
    (warning,) = harness.registry._try_kafka(broker_count)
    assert warning.code == "kafka-protocol-unavailable"
    assert expected_message in warning.text
    assert "rely on metrics alone" in warning.text

    # The checks stay off when all brokers respond again. It would be misleading to apply them to
    # only a part of the run.
    harness.silence()
    assert harness.registry.state() is None
    assert harness.registry.placement() is None
    assert harness.registry.elect_preferred(brokers=[1], timeout=5.0) is None

    # Callers neither retry NoListener nor warn about it.
    with pytest.raises(NoListener):
        harness.registry.running_settings(1)

    harness.led_by_kraft()
    assert "the tool cannot connect to the brokers" in harness.state().unknown


MULTI_LISTENER_REGISTRATION = {
    "listener_security_protocol_map": {"IN": "SASL_SSL", "OUT": "PLAINTEXT", "SIX": "SSL"},
    "endpoints": ["IN://in1:9093", "OUT://[::1]:9092", "SIX://out1:x"],
}


@pytest.mark.parametrize(
    ("registration", "protocol", "expected_address"),
    [
        pytest.param(MULTI_LISTENER_REGISTRATION, "SASL_SSL", ("in1", 9093), id="mapped listener"),
        pytest.param(MULTI_LISTENER_REGISTRATION, "PLAINTEXT", ("::1", 9092), id="IPv6 address"),
        pytest.param(
            MULTI_LISTENER_REGISTRATION, "SASL_PLAINTEXT", None, id="no listener has the protocol"
        ),
        pytest.param(MULTI_LISTENER_REGISTRATION, "SSL", None, id="invalid port"),
        pytest.param(
            {"endpoints": ["PLAINTEXT://k:9092"]}, "PLAINTEXT", ("k", 9092), id="no protocol map"
        ),
        pytest.param({"endpoints": ["PLAINTEXT://-o:9092"]}, "PLAINTEXT", None, id="invalid host"),
        pytest.param({"endpoints": ["PLAINTEXT://:9092"]}, "PLAINTEXT", None, id="empty host"),
        pytest.param({"host": "k"}, "PLAINTEXT", None, id="no endpoints"),
    ],
)
def test_listener_is_chosen_by_security_protocol(registration, protocol, expected_address):
    """MULTI_LISTENER_REGISTRATION has a SASL_SSL listener at in1:9093 and a PLAINTEXT listener at
    [::1]:9092. Its SSL listener has the invalid port "x"."""
    addresses = kafka_addresses(json.dumps(registration).encode(), protocol)
    assert list(addresses.values()) == ([expected_address] if expected_address else [])


def test_responding_listener_is_chosen_if_two_match_the_protocol(
    harness: ZooKeeperHarness,
) -> None:
    """Each broker has two PLAINTEXT listeners. The REPLICATION port is closed, as if by a firewall,
    so the tool must choose CLIENT."""
    with ExitStack() as stack:
        for broker_id, (host, port) in harness.brokers.addresses.items():
            closed_socket = stack.enter_context(socket.socket())
            closed_socket.bind((host, 0))  # on another address, a fake node may have the same port
            endpoints = [
                f"REPLICATION://{host}:{closed_socket.getsockname()[1]}",
                f"CLIENT://{host}:{port}",
            ]
            protocols = dict.fromkeys(("REPLICATION", "CLIENT"), "PLAINTEXT")
            registration = {"endpoints": endpoints, "listener_security_protocol_map": protocols}
            harness.ensemble.nodes[f"/brokers/ids/{broker_id}"] = json.dumps(registration).encode()
        expected_addresses = dict(harness.brokers.addresses)
        assert harness.registry.brokers().keys() == expected_addresses.keys()
        assert harness.brokers.addresses == expected_addresses
        assert harness.registry.warnings() == []


def test_each_broker_is_queried_on_its_own_listener_if_none_is_shared(
    harness: ZooKeeperHarness,
) -> None:
    expected_addresses = harness.brokers.addresses
    harness.brokers.addresses = {}
    for broker_id, (host, port) in expected_addresses.items():
        registration = {
            "endpoints": [f"L{broker_id}://{host}:{port}"],
            "listener_security_protocol_map": {f"L{broker_id}": "PLAINTEXT"},
        }
        harness.ensemble.nodes[f"/brokers/ids/{broker_id}"] = json.dumps(registration).encode()
    harness.registry.brokers()

    assert harness.brokers.addresses == expected_addresses
    assert harness.registry.warnings() == []


def test_a_check_reads_no_registration_unless_the_controller_is_new(
    harness: ZooKeeperHarness,
) -> None:
    """A health check reads a broker's registration only if the controller is a new broker. Here,
    the controller is first a known broker, and then there is no controller. Both checks must
    succeed without reading a registration."""
    # Make any attempt to read a registration fail.
    harness.ensemble.get_async = None
    assert harness.state().unknown == ""

    # The znode is missing during a controller election.
    del harness.ensemble.nodes["/controller"]
    assert harness.state().unknown == ""


def test_partitions_are_known_even_if_reassignments_are_not(
    harness: ZooKeeperHarness,
) -> None:
    harness.kafka.set_state(2, topics={"t": (FakePartition(replicas=(1, 2), isr=(1,), leader=1),)})
    harness.kafka.set_state(errors={"ListPartitionReassignments": "NOT_CONTROLLER"})
    state = harness.state()
    assert state.under_replicated == (UNDER_REPLICATED_PARTITION,)
    assert state.reassigned is None
    assert state.unknown == ""

    # The error ends when the controller election is over.
    harness.kafka.set_state(errors={})
    assert harness.registry.placement() is not None


def test_leader_election_request_goes_to_the_active_controller(harness: ZooKeeperHarness) -> None:
    led_by_broker_2 = Partition("t", 0, replicas=(1, 2), isr=(1, 2), leader=2)
    harness.kafka.set_state(
        topics={"t": (FakePartition(replicas=(1, 2), isr=(1, 2), leader=2),)},
        leader=3,  # the active controller
        next_controller_ids=[],  # no response reports another controller
    )

    assert harness.registry.elect_preferred(brokers=[1], timeout=5.0) == (led_by_broker_2,)
    assert harness.kafka.recipients_of("ElectLeaders") == [3]


def test_briefly_unresponsive_brokers_are_retried_at_startup(
    harness: ZooKeeperHarness,
) -> None:
    harness.silence(1, 2, 3)
    # After 1.5 s, silence() is called without ids, which makes all brokers respond again.
    harness.brokers.clock.call_later(1.5, harness.silence)
    # The startup check tries three times, 1 s apart, and returns no warnings.
    assert harness.registry._try_kafka(known=3) == []


def test_out_of_sync_broker_need_not_respond(harness: ZooKeeperHarness) -> None:
    """Broker 2 is out of sync and does not respond. A restart may repair such a broker, so the
    startup check of the listeners does not require a response from it."""
    lagging_partition = FakePartition(replicas=(1, 2, 3), isr=(1, 3), leader=1)
    harness.kafka.set_state(topics={"orders": (lagging_partition,)})
    harness.silence(2)

    # The startup check of the three brokers returns no warnings.
    assert harness.registry._try_kafka(known=3) == []


def test_broker_that_lost_its_listener_is_reported(harness: ZooKeeperHarness) -> None:
    """The tool uses PLAINTEXT. Broker 1 is restarted with only an SSL listener, and
    then reverted."""
    for protocol, is_lost in (("PLAINTEXT", False), ("SSL", True), ("PLAINTEXT", False)):
        endpoints = {"host": "127.0.0.9", "endpoints": [f"{protocol}://127.0.0.9:9092"]}
        registration = {**endpoints, "listener_security_protocol_map": {protocol: protocol}}
        harness.ensemble.nodes["/brokers/ids/1"] = json.dumps(registration).encode()
        assert harness.registry.observe([1])[1].is_present
        reason = harness.state(1).unknown
        assert ("broker 1 is running, but no longer has the listener" in reason) is is_lost


@pytest.mark.parametrize(
    ("registration_version", "expected_isr"),
    [
        pytest.param(4, (1, 2), id="before Kafka 2.7 ZooKeeper is read"),
        pytest.param(5, (1, 2, 3), id="from Kafka 2.7 the brokers are trusted"),
    ],
)
def test_isr_comes_from_zookeeper_if_broker_metadata_may_be_stale(
    harness: ZooKeeperHarness, registration_version: int, expected_isr: tuple[int, ...]
) -> None:
    """The brokers report full ISRs, but ZooKeeper shows that broker 3 has left the ISR of t-0. The
    topic "deleted" has no znodes, so it keeps the ISR that the brokers report."""
    register_brokers(harness, 1, 2, 3, version=registration_version)
    harness.registry.brokers()
    healthy_partition = FakePartition(replicas=(1, 2, 3), isr=(1, 2, 3), leader=1)
    harness.kafka.set_state(
        topics={"t": (healthy_partition, healthy_partition), "deleted": (healthy_partition,)}
    )
    for number, isr in enumerate(([1, 2], [3, 2, 1])):
        state = json.dumps({"leader": isr[0], "isr": isr}).encode()
        harness.ensemble.nodes[f"/brokers/topics/t/partitions/{number}/state"] = state
    placement = harness.registry.placement(stopping=[1], timeout=5.0)
    assert placement is not None

    isrs_by_topic = [
        [replicas.in_sync for replicas in topic.partitions] for topic in placement.topics
    ]
    assert isrs_by_topic == [[expected_isr, (1, 2, 3)], [(1, 2, 3)]]

    # ZooKeeper is not read if no broker is about to be stopped.
    placement = harness.registry.placement(stopping=None)
    assert placement is not None
    assert placement.topics[0].partitions[0].in_sync == (1, 2, 3)


def test_isr_read_from_zookeeper_stops_at_the_timeout(
    harness: ZooKeeperHarness,
) -> None:
    """Registration version 4 (before Kafka 2.7) makes the tool read the ISRs from ZooKeeper. At 1 s
    each, the cluster's 60 partitions would take a minute."""

    def slow_read(*_args: object) -> tuple[bytes, None]:
        harness.brokers.clock.sleep(1.0)
        return b'{"isr": [1, 2, 3]}', None

    register_brokers(harness, 1, 2, 3, version=4)
    harness.registry.brokers()
    harness.ensemble.ask = slow_read
    started_at = harness.brokers.clock.now()

    with pytest.raises(RegistryUnavailable, match="timed out reading the in-sync replicas"):
        harness.registry.placement(stopping=[1], timeout=4.0)
    assert harness.brokers.clock.now() - started_at == 4


def test_broker_started_after_the_run_began_makes_the_state_unknown(
    harness: ZooKeeperHarness,
) -> None:
    """The run does not read the new broker's metrics, so it could miss under-replicated
    partitions."""
    # No listener responds, so the run relies on metrics and normally has no cluster state.
    harness.silence(1, 2, 3)
    register_brokers(harness, 1, 2, 3)
    harness.registry.brokers()
    assert harness.registry.state() is None

    register_brokers(harness, 4)
    reason = "started since this run began: broker 4. This run does not read its metrics"
    assert reason in harness.state().unknown

    # Make requests to ZooKeeper fail.
    harness.ensemble.read = None
    assert harness.state().unknown


@pytest.mark.parametrize(
    ("listener", "expected"), [(None, ("OUTSIDE",)), ("outside", ("INSIDE", "SAME_HOST"))]
)
def test_only_listeners_with_another_host_are_alternatives(harness, listener, expected) -> None:
    endpoints = ["INSIDE://127.0.0.8:1", "SAME_HOST://127.0.0.8:2", "OUTSIDE://127.0.0.9:3"]
    registration = {"host": "127.0.0.8", "endpoints": endpoints}
    harness.ensemble.nodes["/brokers/ids/1"] = json.dumps(registration).encode()

    assert harness.registry.brokers(listener)[1].other_listeners == expected
