"""How the KRaft registry derives membership and cluster state from Kafka's responses."""

import socket
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.errors import Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import COMBINED, CONTROLLER, UNKNOWN_CONTROLLER, Broker
from kafka_rolling_restart.model.cluster_state import Partition, Replicas, Topic
from kafka_rolling_restart.model.membership import ListenerStatus, Presence
from kafka_rolling_restart.model.offline_replicas import find_offline_replicas
from kafka_rolling_restart.registry.base import Address, joined
from kafka_rolling_restart.registry.kafka.client import KafkaClient, Reassignment
from kafka_rolling_restart.registry.kafka.metadata import Metadata
from kafka_rolling_restart.registry.kraft import CATCH_UP_S, Kraft
from kafka_rolling_restart.registry.migration import Modes
from kafka_rolling_restart.roll.plan import choose_nodes
from kafka_rolling_restart.rules.quorum import reason_not_to_stop
from kafka_rolling_restart.settings.access import KafkaAccess
from kafka_rolling_restart.settings.run import ALL, CONTROLLERS, RunSettings
from tests.simulation.clock import WorldClock
from tests.support.fakes.groups import FakeGroups, FastClock
from tests.support.fakes.kafka import LOG_END, NOW_MS, FakeCluster, FakePartition, FakeReplica

PRESENT = Presence.PRESENT
ABSENT = Presence.ABSENT
UNKNOWN = Presence.UNKNOWN
HEALTHY_PARTITION = FakePartition(replicas=(1, 2, 3), isr=(1, 2, 3), leader=1)
PARTITION_WITHOUT_3_IN_ISR = FakePartition(replicas=(1, 2, 3), isr=(1, 2), leader=1)
UNDER_REPLICATED_ORDERS = Partition("orders", 0, replicas=(1, 2, 3), isr=(1, 2), leader=1)
QUORUM_TIMEOUTS = {
    "DescribeQuorum": "REQUEST_TIMED_OUT",
    "ListPartitionReassignments": "REQUEST_TIMED_OUT",
}


def make_registry(
    kafka: FakeCluster, timeout: float = 10.0, bootstrap_ids: Sequence[int] = (1,)
) -> Kraft:
    clock: Any = WorldClock()
    addresses = [kafka.nodes[node_id].address for node_id in bootstrap_ids]
    return Kraft(addresses, kafka.client(clock), clock, timeout)


def connect_registry(kafka: FakeCluster, timeout: float = 10.0) -> Kraft:
    registry = make_registry(kafka, timeout)
    registry.connect()
    registry.brokers()
    kafka.request_hosts.clear()
    return registry


def presence_of(registry: Kraft, *ids: int) -> list[Presence]:
    return [membership.presence for membership in registry.observe(ids).values()]


def only_warning_text(registry: Kraft, code: str) -> str:
    """Assert that there is exactly one warning, with this code, and return its text."""
    (warning,) = registry.warnings()
    assert warning.code == code
    return warning.text


@pytest.fixture
def kafka() -> Iterator[FakeCluster]:
    with FakeCluster() as cluster:
        yield cluster


@pytest.fixture
def combined_cluster() -> Iterator[FakeCluster]:
    """Yield four brokers, of which the first three are also voters."""
    with FakeCluster(count=4, combined=True) as cluster:
        yield cluster


def test_brokers_and_controllers_are_found_with_their_hosts(
    kafka: FakeCluster, combined_cluster: FakeCluster
) -> None:
    """`kafka` has brokers 1 to 3 and controllers 101 to 103. Node N is at 127.0.0.N, and broker N
    is in rack rN. `combined_cluster` has four brokers, of which the first three are also voters."""
    registry = make_registry(kafka, bootstrap_ids=(1, 2))
    first_address = joined(kafka.nodes[1].address)
    assert registry.where == f"KRaft, bootstrap {first_address}, {joined(kafka.nodes[2].address)}"
    assert first_address in registry.explain_no_members()

    nodes = connect_registry(kafka).brokers()
    assert list(nodes) == [1, 2, 3, 101, 102, 103]

    expected_names = ["broker 1 (127.0.0.1)", "controller 101 (127.0.0.101)"]
    assert [str(nodes[node_id]) for node_id in (1, 101)] == expected_names
    assert nodes[1].port == kafka.nodes[1].address[1]
    assert nodes[1].rack == "r1"

    combined_nodes = connect_registry(combined_cluster).brokers()
    assert [node.is_controller for node in combined_nodes.values()] == [True, True, True, False]
    assert all(node.is_broker for node in combined_nodes.values())


@pytest.mark.parametrize("host", ["", "h;rm\n"])
def test_invalid_advertised_host_is_rejected(kafka: FakeCluster, host: str) -> None:
    # A controller's invalid host is only discarded.
    kafka.set_state(controllers={101: (host, 9093)})
    assert connect_registry(kafka).brokers()[101].host == ""

    # A broker's invalid host causes a refusal.
    kafka.set_state(brokers=(Broker(1, host), *kafka.state.brokers[1:]))
    with pytest.raises(Refused, match="advertised.listeners") as raised:
        connect_registry(kafka)
    assert str(raised.value).isprintable()
    assert raised.value.code == "registration-invalid"


def test_fenced_broker_is_not_a_member_and_gets_a_warning(
    kafka: FakeCluster, combined_cluster: FakeCluster
) -> None:
    assert connect_registry(kafka).warnings() == []

    # Nodes 102 and 104 start to observe the quorum. Node 104 is neither a broker nor a voter, so it
    # gets a warning of its own. Node 102 is a voter with a new disk, and gets none here.
    extra_observers = (
        FakeReplica(102, log_end=LOG_END, caught_up_ms=NOW_MS),
        FakeReplica(104, log_end=LOG_END, caught_up_ms=NOW_MS),
    )
    original_observers = kafka.state.observers
    kafka.set_state(observers=(*original_observers, *extra_observers))
    assert "node 104: a quorum observer" in only_warning_text(
        connect_registry(kafka), code="node-observes"
    )

    # The extra observers leave, and broker 2 is fenced. Node 9 does not exist.
    kafka.set_state(observers=original_observers, fenced=frozenset({2}))
    registry = connect_registry(kafka)
    assert 2 not in registry.brokers()
    assert presence_of(registry, 1, 2, 9) == [PRESENT, ABSENT, ABSENT]
    assert only_warning_text(registry, code="brokers-fenced").startswith(
        "fenced by the controller: broker 2 (127.0.0."
    )

    # A fenced combined node must not be mistaken for a dedicated controller.
    combined_cluster.set_state(fenced=frozenset({2}))
    assert list(connect_registry(combined_cluster).brokers()) == [1, 3, 4]


def test_a_broker_that_lost_its_listener_is_not_down(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    original_brokers = kafka.state.brokers
    # Without the tool's listener, broker 1 is missing from the metadata and its port is closed. The
    # quorum still lists the broker as caught up, which shows that it is running.
    kafka.remove_brokers(1)
    kafka.nodes[1].stop()
    assert registry.observe([1])[1].is_present
    assert registry.serving([1], timeout=1.0)[1].serves

    state = registry.state(restarted=[1])
    assert "broker 1 is running, but no longer has the listener" in state.unknown

    # The listener is configured again, but its port is still closed.
    kafka.set_state(brokers=original_brokers)
    registry.observe([1])
    assert not registry.serving([1], timeout=1.0)[1].serves
    assert registry.state(restarted=[1]).unknown == ""


def test_membership_is_known_if_a_new_broker_is_unreachable(kafka: FakeCluster) -> None:
    """Broker 4 joins with a closed port. The six original nodes must still be seen as present."""
    registry = connect_registry(kafka)
    kafka.set_state(
        brokers=(*kafka.state.brokers, Broker(4, "127.0.0.4", port=1)),
        observers=(*kafka.state.observers, FakeReplica(4, log_end=LOG_END, caught_up_ms=NOW_MS)),
    )
    registry.brokers()

    assert presence_of(registry, 1, 2, 3, 101, 102, 103) == [PRESENT] * 6


def test_unreachable_and_zookeeper_clusters_raise_distinct_errors(kafka: FakeCluster) -> None:
    registry = make_registry(kafka, timeout=0.1)
    kafka.set_state(behaviour="silent")
    with pytest.raises(RegistryUnavailable, match="127.0.0.1:.* is not responding") as raised:
        registry.connect()
    assert raised.value.advice

    kafka.set_state(behaviour="")
    kafka.keep_in_zookeeper_mode(1, 2, 3)
    # During a migration, each response names a random controller. A constant id means ZooKeeper.
    kafka.set_state(next_controller_ids=[])
    with pytest.raises(Refused, match="uses ZooKeeper.*--zookeeper") as raised:
        make_registry(kafka).connect()
    assert raised.value.code == "cluster-on-zookeeper"


def test_servers_of_several_clusters_are_refused(kafka: FakeCluster) -> None:
    """An old bootstrap address may now belong to another cluster."""
    with FakeCluster(count=1) as other_cluster:
        servers = [kafka.nodes[1].address, other_cluster.nodes[1].address, ("127.0.0.1", 1)]
        clock: Any = WorldClock()
        registry = Kraft(servers, KafkaClient(KafkaAccess(), clock), clock, timeout=10.0)
        # This succeeds: two servers report the same cluster id, and the third is unreachable.
        registry.connect()
        other_cluster.set_state(cluster_id="staging")
        with pytest.raises(Refused, match="several clusters: .* to staging") as raised:
            registry.connect()
    assert raised.value.code == "bootstrap-servers-differ"


def test_redpanda_is_not_mistaken_for_a_zookeeper_cluster(kafka: FakeCluster) -> None:
    # Like Redpanda, brokers in ZooKeeper mode lack DescribeQuorum.
    kafka.keep_in_zookeeper_mode(1, 2, 3)
    kafka.set_state(cluster_id="redpanda.9f2c")

    with pytest.raises(Refused, match="is Redpanda") as raised:
        make_registry(kafka).connect()
    assert raised.value.code == "not-kafka"


def test_missing_acl_is_distinguished_from_a_transient_failure(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    # The long host name checks that the command is not shortened in the report.
    command = f"kafka-acls.sh --bootstrap-server {'b' * 250}:9092 --topic '*'"

    def deny(_address: Address, _timeout: float) -> Metadata:
        raise RegistryDenied(f"an ACL is missing. To add it, run `{command}`", code="x")

    registry.client.metadata = deny  # type: ignore[method-assign, assignment]
    state = registry.state()
    assert state.is_denied
    assert command in state.unknown

    # Now the quorum request times out, before any metadata is requested.
    kafka.set_state(errors=QUORUM_TIMEOUTS)
    assert not registry.state().is_denied


def test_state_is_unknown_while_the_quorum_is_lost(kafka: FakeCluster) -> None:
    """The voters are controllers 101 to 103. `unknown` holds the reason why the state
    is unknown."""
    registry = connect_registry(kafka)
    kafka.set_state(errors=QUORUM_TIMEOUTS)
    # No voter is blamed while all of them respond.
    assert "voters" not in registry.state().unknown

    kafka.nodes[102].stop()
    assert presence_of(registry, 1, 101) == [UNKNOWN] * 2

    reason = registry.state().unknown
    assert "quorum is not responding" in reason

    stopped_voter = f"102 ({joined(kafka.nodes[102].address)}: Connection refused)"
    assert f"unresponsive voters (out of 3): {stopped_voter}" in reason
    assert kafka.recipients_of("DescribeCluster") == [] == kafka.recipients_of("Metadata")

    with pytest.raises(RegistryUnavailable):
        registry.controller()

    # The full reason is in the cluster state, so it is not repeated for each controller.
    short_reason = "the quorum state is unavailable"
    status = registry.serving([101], timeout=1)[101]
    assert status == ListenerStatus(serves=False, refused=False, reason=short_reason)

    kafka.nodes[102].start()
    kafka.set_state(101, 102, 103, behaviour="close")
    # If all voters drop connections, a firewall may be the cause, so no voter is blamed.
    assert "voters" not in registry.state().unknown

    # A response from one voter rules out a firewall.
    kafka.set_state(101, behaviour="")
    assert "voters (out of 3): 102 (" in registry.state().unknown

    # A refused connection also rules out a firewall.
    kafka.nodes[101].stop()
    assert "voters (out of 3): 101 (" in registry.state().unknown


def test_quorum_request_uses_the_callers_timeout(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    kafka.cut_off = {1, 2, 3}
    assert "no connection within 4 s" in registry.observe([1], timeout=4.0)[1].description

    with pytest.raises(RegistryUnavailable, match="no connection within 4 s"):
        registry.quorum(timeout=4.0)


def test_controller_membership_comes_only_from_the_quorum(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    # Controller 102 is 9 s behind the leader.
    kafka.set_quorum_position(102, log_end=LOG_END - 20, caught_up_ms=NOW_MS - 9000)
    # Controller 103 is removed from the voters, but still replicates as an observer.
    former_voter = FakeReplica(103, log_end=LOG_END, caught_up_ms=NOW_MS)
    kafka.set_state(voters=kafka.state.voters[:2], observers=(*kafka.state.observers, former_voter))

    assert presence_of(registry, 101, 102, 103) == [PRESENT, ABSENT, ABSENT]
    assert registry.controller() == 101


def test_voter_with_a_closed_port_cannot_elect_a_leader(
    kafka: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Voter 102 closes its port, but still fetches from the leader. It therefore looks caught up,
    although no other voter could request its vote."""

    def can_elect() -> list[bool]:
        quorum = registry.quorum()
        assert quorum is not None
        assert all(voter.is_caught_up for voter in quorum.voters)
        return [voter.can_elect for voter in quorum.voters]

    # The lists are for voters 101, 102 and 103. The host of voter 102 is 127.0.0.102.
    registry = connect_registry(kafka)
    assert can_elect() == [True, True, True]

    kafka.nodes[102].stop()
    assert can_elect() == [True, False, True]

    # The closed port is ignored if the tool runs on the voter's own host, where the voter's name
    # may resolve to a different address. The host is compared as a name, with or without a domain,
    # so "127" is treated as the short form of "127.0.0.102".
    for local_hostname, runs_on_voter_102 in (
        ("127.0.0.102", True),
        ("127.0.0.102.com", True),
        ("127", True),
        ("127.0.0.1", False),
    ):
        with monkeypatch.context() as patch:
            patch.setattr(
                socket, "gethostname", lambda local_hostname=local_hostname: local_hostname
            )
            assert can_elect() == [True, runs_on_voter_102, True]

    for voter_id in 101, 103:
        kafka.nodes[voter_id].stop()
    # If the ports of all voters are closed, a firewall is the likely cause.
    assert can_elect() == [True, True, True]


def closed_ports(registry: Kraft) -> dict[int, str]:
    return {voter.id: voter.closed_port for voter in registry.quorum().voters if voter.closed_port}


def why_leader_is_not_stopped(registry: Kraft) -> str:
    return reason_not_to_stop(registry.brokers()[101], registry.quorum())


@pytest.mark.parametrize(
    "port", [{}, {"behaviour": "close"}, {"behaviour": "payload", "payload": b"\x15\x03\x03\0"}]
)
def test_leader_is_not_stopped_once_a_firewall_drops_the_port_of_a_voter(kafka, port):
    """The port may have responded with a TLS alert, or have closed the connection."""
    kafka.set_state(101, 102, 103, **port)
    registry = connect_registry(kafka)
    assert why_leader_is_not_stopped(registry) == ""

    kafka.cut_off = {102}
    reason = why_leader_is_not_stopped(registry)

    assert f"voter 102 ({joined(kafka.nodes[102].address)}: no connection" in reason
    assert "firewall" in reason
    kafka.cut_off = set()
    assert why_leader_is_not_stopped(registry) == ""


@pytest.mark.parametrize(
    ("never_reached", "dropped", "refusing", "expected_ids"),
    [
        ({102, 103}, set(), set(), set()),
        (set(), {101, 102, 103}, set(), set()),
        ({103}, {102}, set(), {102}),
        (set(), {102}, {103}, {102, 103}),
        (set(), {101}, {102, 103}, {102, 103}),
    ],
)
def test_silent_port_is_closed_only_if_it_was_reached_and_not_all_are_lost(
    kafka, never_reached, dropped, refusing, expected_ids
):
    kafka.cut_off = never_reached
    registry = connect_registry(kafka)
    assert closed_ports(registry) == {}

    kafka.cut_off = never_reached | dropped
    for voter_id in refusing:
        kafka.nodes[voter_id].stop()

    assert closed_ports(registry).keys() == expected_ids


@pytest.mark.parametrize(("lag_ms", "expected_ids"), [(0, {102, 103}), (9000, {103})])
def test_ports_that_closed_earlier_stay_closed_if_the_last_one_misses_a_ping(
    kafka, lag_ms, expected_ids
):
    """With the lag, voter 102 was only down for its restart."""
    registry = connect_registry(kafka)
    assert closed_ports(registry) == {}
    kafka.set_quorum_position(102, caught_up_ms=NOW_MS - lag_ms)
    kafka.cut_off = {102, 103}
    assert closed_ports(registry).keys() == {102, 103}

    kafka.set_quorum_position(102)
    kafka.cut_off = {101, 102, 103}

    assert closed_ports(registry).keys() == closed_ports(registry).keys() == expected_ids


def test_port_that_accepts_connections_but_no_longer_responds_is_not_closed(kafka):
    """A roll may move the controller listener to TLS."""
    registry = connect_registry(kafka)
    assert closed_ports(registry) == {}

    kafka.set_state(102, behaviour="close")

    assert closed_ports(registry) == {}


@pytest.mark.parametrize("stale_broker_id", [2, 3])
def test_one_stale_source_does_not_make_a_node_a_member(
    kafka: FakeCluster, stale_broker_id: int
) -> None:
    registry = connect_registry(kafka)
    original_brokers = kafka.state.brokers
    # Broker 1 is fenced, but the stale broker does not know that yet.
    kafka.set_state(fenced=frozenset({1}))
    kafka.set_state(stale_broker_id, fenced=frozenset())
    assert presence_of(registry, 1) == [ABSENT]

    # Broker 1 is unregistered, but the stale broker still lists it.
    kafka.remove_brokers(1)
    kafka.set_state(stale_broker_id, brokers=original_brokers)
    assert presence_of(registry, 1) == [ABSENT]


def test_check_waits_for_a_broker_to_catch_up_with_the_quorum_leader(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    current_observers = kafka.state.observers
    lagging_observers = tuple(
        replace(observer, log_end=LOG_END - 1) for observer in current_observers
    )
    kafka.set_state(observers=lagging_observers)
    registry.clock.call_later(0.5, lambda: kafka.set_state(observers=current_observers))
    asked_at = registry.clock.now()
    state = registry.state()
    assert state.unknown == ""
    assert state.asked_at == asked_at
    assert state.answered_at > asked_at + 0.5
    assert presence_of(registry, 1) == [PRESENT]

    # If no broker catches up, the wait ends after CATCH_UP_S or the caller's timeout.
    kafka.set_state(observers=lagging_observers)
    started_at = registry.clock.now()
    assert presence_of(registry, 1) == [UNKNOWN]
    assert registry.clock.now() - started_at < CATCH_UP_S + 1

    deadline = registry.clock.now() + 0.2
    assert registry.observe([1], timeout=0.2)[1].presence is UNKNOWN
    assert registry.clock.now() <= deadline

    with pytest.raises(RegistryUnavailable, match="no broker has caught up with quorum leader"):
        registry.placement()


def test_check_waits_briefly_for_a_second_source_but_not_a_third(kafka: FakeCluster) -> None:
    """A health check reads the metadata from two brokers, which are its sources. A broker can be a
    source only once it has reached the quorum leader's offset, LOG_END."""
    registry = connect_registry(kafka)
    # Brokers 1 and 2 are caught up, so the check does not wait for broker 3.
    kafka.set_quorum_position(3, log_end=LOG_END - 1)
    state = registry.state()
    assert state.answered_at == state.asked_at

    # Broker 2 also falls behind, and catches up after 0.3 s.
    kafka.set_quorum_position(2, log_end=LOG_END - 1)
    registry.clock.call_later(0.3, lambda: kafka.set_quorum_position(2, log_end=LOG_END))
    assert registry.state().sources == (1, 2)


def test_state_is_unknown_without_quorum_log_end_offsets(kafka: FakeCluster) -> None:
    """The tool trusts only brokers that have caught up with the quorum leader. Each case removes a
    fact that the tool needs to identify those brokers."""
    voters = kafka.state.voters
    observers = kafka.state.observers
    for quorum_changes in (
        # The leader is not a voter, there is no leader, or the leader's log end is unknown.
        {"leader": 999},
        {"leader": -1},
        {"voters": (FakeReplica(101, log_end=-1, caught_up_ms=NOW_MS), *voters[1:])},
        # The brokers are at the log end, but it is unknown when they last caught up.
        {"observers": tuple(replace(observer, caught_up_ms=-1) for observer in observers)},
    ):
        kafka.set_state(leader=101, voters=voters, observers=observers)
        registry = connect_registry(kafka)
        kafka.set_state(**quorum_changes)
        assert presence_of(registry, 1) == [UNKNOWN], quorum_changes
        assert registry.state().unknown, quorum_changes


def test_observed_broker_is_queried_last_and_a_lagging_one_never(
    kafka: FakeCluster,
) -> None:
    """`observe` checks whether a broker is a cluster member. That broker may be restarting, so the
    requests go to the others among brokers 1 to 3."""
    registry = connect_registry(kafka)
    registry.observe([1])
    registry.observe([2])
    # Brokers 2 and 3 report on broker 1, and then brokers 1 and 3 report on broker 2.
    assert kafka.recipients_of("DescribeCluster") == [2, 3, 1, 3]
    # Only the first broker of each pair gets the quorum request.
    assert kafka.recipients_of("DescribeQuorum") == [2, 1]

    # Broker 2 falls behind the quorum leader, which leaves only broker 3 to report on broker 1.
    kafka.set_quorum_position(2, log_end=LOG_END - 1, caught_up_ms=NOW_MS - 400)
    kafka.request_hosts.clear()
    registry.observe([1])
    assert set(kafka.recipients_of("DescribeCluster")) == {3}
    assert registry.state().sources == (1, 3)

    # A single broker has to report on itself.
    with FakeCluster(count=1) as single_broker_cluster:
        single_registry = make_registry(single_broker_cluster)
        single_registry.connect()
        assert presence_of(single_registry, 1) == [PRESENT]
        assert single_registry.state(restarted=[1]).sources == (1,)
        # One request is sent to connect, and one to observe.
        assert single_broker_cluster.recipients_of("DescribeCluster") == [1, 1]


def test_last_remaining_broker_reports_its_own_membership(kafka: FakeCluster) -> None:
    """The tool last saw broker 1 as fenced, so it prefers to query the other brokers. Broker 1 then
    recovers, and the other two stop. The tool must now query broker 1 about its own membership."""
    kafka.set_state(fenced=frozenset({1}))
    registry = connect_registry(kafka)
    kafka.set_state(fenced=frozenset())
    for node_id in (2, 3):
        kafka.nodes[node_id].stop()
        kafka.set_quorum_position(node_id, log_end=LOG_END - 9, caught_up_ms=NOW_MS - 9000)

    assert presence_of(registry, 1) == [PRESENT]


def test_problem_seen_by_either_of_two_sources_is_reported(kafka: FakeCluster) -> None:
    """The cluster starts with 60 healthy partitions. The check reads them from brokers 1 and 2."""
    registry = connect_registry(kafka)
    state = registry.state()
    assert state.unknown == ""
    assert state.sources == (1, 2)
    assert state.partitions == 60
    assert state.quorum == registry.quorum()
    assert state.under_replicated == ()
    assert state.loading == ()

    # Only broker 2 sees a leaderless partition, and then a denied topic.
    kafka.set_state(2, topics={"orders": (replace(PARTITION_WITHOUT_3_IN_ISR, leader=-1),)})
    state = registry.state()
    leaderless_partition = replace(UNDER_REPLICATED_ORDERS, leader=None)
    assert state.under_replicated == (leaderless_partition,)
    assert state.offline == (leaderless_partition,)

    kafka.set_state(2, topic_errors={"x": "TOPIC_AUTHORIZATION_FAILED"})
    assert registry.state().unknown == "topic x: no Describe permission"

    # One source without topics is tolerated, as long as the other lists some.
    kafka.set_state(2, topics={}, topic_errors={})
    assert registry.state().unknown == ""

    kafka.set_state(topics={})
    assert registry.state().unknown == "no topic partitions are visible"

    # A denied topic explains why none are visible, so that reason is preferred.
    kafka.set_state(topic_errors={"x": "TOPIC_AUTHORIZATION_FAILED"})
    assert registry.state().unknown == "topic x: no Describe permission"


def test_state_is_unknown_if_the_quorum_leader_changes_during_a_check(
    kafka: FakeCluster,
) -> None:
    registry = connect_registry(kafka)
    original_metadata = registry.client.metadata

    def metadata_after_election(*args: Any, **kwargs: Any) -> Metadata:
        # A different epoch means that an election has taken place.
        kafka.set_state(epoch=8)
        return original_metadata(*args, **kwargs)

    registry.client.metadata = metadata_after_election  # type: ignore[method-assign]

    assert registry.state().unknown == "the quorum elected another leader during the check"


def test_restarted_brokers_are_queried_only_for_coordinator_loading(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    # Broker 1 was restarted and is still loading its groups, which ListGroups reveals.
    kafka.set_state(1, errors={"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"})
    state = registry.state(restarted=[1])
    assert state.sources == (2, 3)
    assert state.loading == (1,)
    assert kafka.recipients_of("ListGroups") == [1]
    assert 1 not in kafka.recipients_of("Metadata")
    assert 1 not in kafka.recipients_of("DescribeQuorum")
    assert registry.state(restarted=[101]).loading == ()  # a controller has no coordinator

    # A restarted broker that does not respond must not be treated as ready.
    kafka.set_state(2, behaviour="close")
    state = registry.state(restarted=[2])
    assert state.unknown or state.loading == (2,)

    # Replacing a method with None simulates a bug. The TypeError makes the state unknown.
    registry.client.quorum = None  # type: ignore[method-assign, assignment]
    assert presence_of(registry, 1) == [UNKNOWN]
    assert "must be callable" in registry.state().unknown


@pytest.mark.parametrize(
    ("adding", "expected_partitions"),
    [
        pytest.param([3], (), id="lagging replica is being added"),
        pytest.param([2, 3], (), id="two replicas are being added"),
        pytest.param([2], (UNDER_REPLICATED_ORDERS,), id="another replica is being added"),
        pytest.param([], (UNDER_REPLICATED_ORDERS,), id="no replica is being added"),
    ],
)
def test_adding_replicas_are_not_under_replicated(kafka, adding, expected_partitions):
    """Broker 3 is out of sync. That is expected only while a reassignment adds its replica."""
    kafka.set_state(topics={"orders": (PARTITION_WITHOUT_3_IN_ISR,)})
    kafka.set_state(reassignments={"orders": {0: (adding, [])}})
    state = connect_registry(kafka).state()
    assert state.under_replicated == expected_partitions, adding
    assert state.reassigned == 1, adding
    assert state.unknown == "", adding

    # The check waits and queries again only if a partition looks under-replicated.
    has_waited = state.answered_at > state.asked_at
    assert has_waited == bool(expected_partitions)


def test_reassignment_that_ends_during_a_check_is_not_under_replication(kafka: FakeCluster) -> None:
    """Four partitions are being moved to broker 3, which is not in sync yet. A health check reads
    the metadata first and the reassignments second. If a reassignment finishes in between, its
    partition seems to lag without a reason. The check must not report that partition."""
    registry = connect_registry(kafka)
    moving_partitions = [*range(4)]

    def metadata(_address: Address, _timeout: float) -> Metadata:
        in_progress = [
            Partition("clicks", number, replicas=(1, 2, 3), isr=(1, 2), leader=1)
            for number in moving_partitions
        ]
        return Metadata(partitions=60, under_replicated=tuple(in_progress))

    def reassignments(_address: Address, _timeout: float) -> Any:
        # One reassignment finishes just before each response.
        del moving_partitions[:1]
        return {
            ("clicks", number): Reassignment(adding=(3,), removing=(1,))
            for number in moving_partitions
        }

    def replicas(_address: Address, _topics: object, _timeout: float) -> tuple[Topic, ...]:
        in_progress = Replicas(assigned=(1, 2, 3), in_sync=(1, 2))
        finished = Replicas(assigned=(2, 3), in_sync=(2, 3))
        return (
            Topic(
                "clicks",
                tuple(
                    in_progress if number in moving_partitions else finished for number in range(4)
                ),
            ),
        )

    registry.client.metadata = metadata
    registry.client.replicas = replicas
    registry.client.reassignments = reassignments  # type: ignore[method-assign]

    # Six checks are enough for all four reassignments to finish.
    assert [registry.state().under_replicated for _check in range(6)] == [()] * 6


def test_just_finished_reassignment_still_applies_to_the_placement(kafka: FakeCluster) -> None:
    """A reassignment finishes after a health check has seen it. The brokers' metadata still lists
    the old replica, so the placement must still mark that replica as being removed."""
    partition = FakePartition(replicas=(1, 2, 3), isr=(1, 2, 3), leader=1)
    # The reassignment adds broker 3 and removes broker 2.
    kafka.set_state(topics={"orders": (partition,)}, reassignments={"orders": {0: ([3], [2])}})
    registry = connect_registry(kafka)
    registry.state()  # the health check
    kafka.set_state(reassignments={})  # the reassignment finishes
    (topic,) = [
        topic for topic in registry.placement(stopping=[1, 3]).topics if topic.name == "orders"
    ]

    assert topic.partitions[0].removing == (2,)


def test_serving_uses_the_listener_for_brokers_and_quorum_for_controllers(
    kafka: FakeCluster,
) -> None:
    """Broker 1 and controller 101 stay healthy. Controller 102 has never caught up with the quorum,
    and node 9 does not exist."""
    registry = connect_registry(kafka)
    kafka.nodes[2].stop()
    kafka.set_state(3, behaviour="close")
    kafka.set_quorum_position(102, log_end=-1, caught_up_ms=-1)
    statuses = registry.serving([1, 2, 3, 101, 102, 9], timeout=1.0)

    assert [node_id for node_id, status in statuses.items() if status.serves] == [1, 101]
    assert statuses[2].refused is True
    assert statuses[3].refused is False
    assert statuses[9].refused is False


def test_broker_is_queried_at_its_new_address(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    kafka.set_state(brokers=(Broker(1, "127.0.0.9", port=9093), *kafka.state.brokers[1:]))
    registry.observe([1])
    assert registry.addresses[1] == ("127.0.0.9", 9093)

    # An address may also be taken over by another cluster, which is reported.
    kafka.set_state(cluster_id="c2")
    assert "belongs to a different cluster: c2" in registry.observe([1])[1].description


def test_large_cluster_is_checked_with_few_requests() -> None:
    with FakeCluster(count=90) as kafka:
        registry = connect_registry(kafka)
        assert set(presence_of(registry, *registry.brokers())) == {PRESENT}
        assert not registry.state().unknown
        requests = [name for name, _host in kafka.request_hosts if name != "ApiVersions"]
        assert len(requests) < 20


def test_lock_is_held_within_the_block_and_names_its_holder(kafka: FakeCluster) -> None:
    registry = connect_registry(kafka)
    groups = FakeGroups(FastClock())
    groups.addresses[:] = [node.address for node in kafka.nodes.values()]
    groups.coordinator = groups.addresses[0]
    registry.clock = groups.clock  # type: ignore[assignment]
    registry.client.ask = groups.ask  # type: ignore[method-assign]
    assert registry.lock_holder() == ""
    assert registry.lock_problem() is None

    with registry.lock({"user": "ann", "host": "h", "pid": 1, "since": "s"}) as lock:
        was_lost = lock.ensure_held()
        assert was_lost is False
        assert registry.lock_holder() == "ann on h, pid 1, since s"
    assert registry.lock_holder() == ""


# Releases before Kafka 4.0, which do not list fenced brokers

RUN_SETTINGS = RunSettings(stop_command="stop", start_command="start")


def test_before_kafka_4_a_fenced_combined_node_may_be_a_controller_and_is_not_restarted(
    combined_cluster: FakeCluster,
) -> None:
    """Nodes 1 to 3 are brokers and voters, and node 4 is only a broker. Kafka 3.9 omits fenced
    brokers from its metadata, so node 3 looks like a dedicated controller once it is fenced."""
    combined_cluster.keep_in_zookeeper_mode()  # Kafka 3.9, with all brokers in KRaft mode
    combined_cluster.remove_brokers(3)
    registry = connect_registry(combined_cluster)
    nodes = registry.brokers()
    assert [node.id for node in choose_nodes(nodes, RUN_SETTINGS, controller=None)] == [1, 2, 4]

    with pytest.raises(Refused, match="controller 3.*whether it is a dedicated controller"):
        choose_nodes(nodes, replace(RUN_SETTINGS, roles=ALL), controller=None)

    expected_warning = "node 3: either a fenced broker or a dedicated controller"
    assert only_warning_text(registry, code="brokers-fenced").startswith(expected_warning)


def test_before_kafka_4_voters_of_unknown_role_are_watched_but_not_restarted(
    combined_cluster: FakeCluster,
) -> None:
    """Nodes 1 to 3 are both brokers and voters. Voters 101 and 102 are not listed as brokers.
    Before Kafka 4, that list omits fenced brokers, so the tool cannot tell whether these two are
    dedicated controllers. It checks their presence, but refuses to restart them."""
    extra_voters = [
        FakeReplica(node_id, log_end=LOG_END, caught_up_ms=NOW_MS) for node_id in (101, 102)
    ]
    combined_cluster.set_state(voters=(*combined_cluster.state.voters, *extra_voters))
    # Kafka 4 lists fenced brokers, so the extra voters must be dedicated controllers.
    assert connect_registry(combined_cluster).warnings() == []

    # Switch to Kafka 3.9. The call lists no brokers, so none of them is in ZooKeeper mode.
    combined_cluster.keep_in_zookeeper_mode()
    registry = connect_registry(combined_cluster)
    nodes = registry.brokers()
    roles = [nodes[node_id].role for node_id in (1, 2, 3, 101, 102)]
    assert roles == [COMBINED] * 3 + [CONTROLLER] * 2
    assert presence_of(registry, 101, 102) == [PRESENT] * 2

    for requested_roles in (ALL, CONTROLLERS):
        with pytest.raises(Refused, match="controller 101, controller 102"):
            choose_nodes(nodes, replace(RUN_SETTINGS, roles=requested_roles), controller=None)


def test_before_kafka_4_the_error_says_that_all_brokers_are_fenced(kafka: FakeCluster) -> None:
    """Metadata without brokers is a valid response in KRaft, unlike with ZooKeeper."""
    kafka.keep_in_zookeeper_mode()  # Kafka 3.9, with all brokers in KRaft mode
    kafka.remove_brokers(1, 2, 3)
    registry = make_registry(kafka)
    registry.connect()

    for request in (registry.controller, registry.brokers):
        with pytest.raises(RegistryUnavailable, match="all are fenced") as error:
            request()
        assert error.value.code == "registry-unreachable"


def test_fenced_broker_stays_fenced_if_a_3_9_source_cannot_report_it(kafka: FakeCluster) -> None:
    """Broker 1 is fenced during an upgrade to Kafka 4. A Kafka 3.9 broker omits fenced brokers from
    its response. The tool must remember that broker 1 is fenced until a response lists it as
    active."""
    kafka.set_state(fenced=frozenset({1}))
    # Broker 2 still runs Kafka 3.9. Observing broker 3 makes the registry query broker 2.
    kafka.set_state(2, versions={"DescribeCluster": 1})
    registry = connect_registry(kafka)
    registry.observe([3])
    assert registry.fenced == {1}

    kafka.set_state(fenced=frozenset())
    registry.observe([3])
    assert registry.fenced == frozenset()


# During a migration from ZooKeeper


def connect_during_migration(kafka: FakeCluster, on_zookeeper: Sequence[int]) -> Kraft:
    """Connect to Kafka 3.9, with these brokers in ZooKeeper mode and the rest in KRaft mode."""
    kafka.keep_in_zookeeper_mode(*on_zookeeper)
    return connect_registry(kafka)


def report_a_constant_controller_id(kafka: FakeCluster) -> None:
    """Make the brokers always name the same controller, as they do in a ZooKeeper cluster."""
    kafka.set_state(next_controller_ids=[])


def test_membership_comes_from_brokers_until_one_is_in_kraft_mode(
    kafka: FakeCluster,
) -> None:
    """KRaft controllers manage the cluster, but all brokers are still in ZooKeeper mode and cannot
    describe the quorum. The tool sees only the brokers, and warns about that."""
    registry = connect_during_migration(kafka, on_zookeeper=(1, 2, 3))
    assert list(registry.brokers()) == [1, 2, 3]
    assert presence_of(registry, 1, 2, 3) == [PRESENT] * 3
    assert registry.quorum() is None
    assert registry.controller() == UNKNOWN_CONTROLLER

    # A health check still works. It reads the fake's 60 partitions from two brokers.
    state = registry.state()
    assert state.sources == (1, 2)
    assert state.partitions == 60
    assert state.quorum is None
    assert state.unknown == ""
    assert kafka.recipients_of("DescribeQuorum") == []

    warning = only_warning_text(registry, code="migration-in-progress")
    assert "cannot list, restart or health-check the controllers" in warning

    # Broker 1 leaves the metadata, although it still responds.
    kafka.remove_brokers(1)
    assert registry.observe([1])[1].description == "not a member of the cluster"

    # The migration is rolled back, and ZooKeeper manages the cluster again. The check must fail,
    # because a second run with --zookeeper would now ignore this run's lock.
    report_a_constant_controller_id(kafka)
    assert "connect with --zookeeper" in registry.state().unknown


def test_single_broker_in_zookeeper_mode_gets_a_warning_instead_of_a_refusal() -> None:
    """The only broker always reports the same controller id, with or without a migration. The tool
    cannot tell whether KRaft manages the cluster, so it connects and suggests --zookeeper."""
    with FakeCluster(count=1) as single_broker_cluster:
        single_broker_cluster.keep_in_zookeeper_mode(1)
        report_a_constant_controller_id(single_broker_cluster)
        warning = only_warning_text(
            connect_registry(single_broker_cluster), code="migration-in-progress"
        )
        assert "does not report whether" in warning
        assert "--zookeeper" in warning


def test_unresponsive_broker_is_not_assumed_to_be_in_zookeeper_mode(
    kafka: FakeCluster,
) -> None:
    """The tool pings each broker to learn its mode. If the ping of the only KRaft broker fails, its
    mode is unknown, and the tool must still try to read the quorum from it."""
    kafka.keep_in_zookeeper_mode(1, 2)  # only broker 3 is in KRaft mode
    # First, all pings succeed.
    warning = only_warning_text(connect_registry(kafka), code="migration-in-progress")
    assert warning.endswith("still in ZooKeeper mode: broker 1 (127.0.0.1), 2 (127.0.0.2)")
    assert set(kafka.recipients_of("DescribeQuorum")) == {3}

    def ping_fails_for_broker_3(address: Address, timeout: float) -> ListenerStatus:
        return ListenerStatus(serves=address != kafka.nodes[3].address, is_kraft=False)

    # A new run starts, and its ping of broker 3 fails.
    registry = make_registry(kafka)
    registry.client.ping = ping_fails_for_broker_3  # type: ignore[method-assign]
    registry.connect()
    # Only broker 3 can describe the quorum, so it was queried despite its failed ping.
    assert registry.quorum() is not None

    # Broker 3 responds again, and is now in ZooKeeper mode too.
    del registry.client.ping
    kafka.keep_in_zookeeper_mode(1, 2, 3)
    assert presence_of(registry, 1) == [PRESENT]
    assert registry.quorum() is None


def test_a_cluster_with_a_broker_in_kraft_mode_is_not_on_zookeeper(kafka: FakeCluster) -> None:
    """The tool refuses --bootstrap-server for a cluster that ZooKeeper manages. One broker in KRaft
    mode proves that KRaft manages this cluster, so the connection must succeed."""
    kafka.keep_in_zookeeper_mode(1, 2)  # only broker 3 is in KRaft mode
    # The controller id never changes, which would otherwise indicate ZooKeeper.
    kafka.set_state(next_controller_ids=[])
    # Controller 101 leads the fake quorum.
    assert connect_registry(kafka).controller() == 101


def test_down_brokers_are_not_assumed_to_be_in_zookeeper_mode(kafka: FakeCluster) -> None:
    """All three brokers run in KRaft mode, and then stop. The tool must remember their mode. It
    does not request the quorum from brokers in ZooKeeper mode, so the failed quorum request shows
    that it still treats them as KRaft brokers."""
    registry = connect_during_migration(kafka, on_zookeeper=())
    for node_id in 1, 2, 3:
        kafka.nodes[node_id].stop()
    assert registry.observe([1])[1].description.startswith("the metadata quorum is not responding")

    # The same applies to a broker that has never responded.
    modes = Modes()
    modes.learn({1: ListenerStatus(serves=False, refused=True)})
    assert modes.with_quorum([1]) == [1]


def test_state_is_unknown_if_zookeeper_mode_brokers_disagree_or_lack_a_controller(
    kafka: FakeCluster,
) -> None:
    registry = connect_during_migration(kafka, on_zookeeper=(1, 2, 3))
    original_brokers = kafka.state.brokers
    # Only broker 1 omits broker 3, which stays in the plan with unknown membership.
    kafka.set_state(1, brokers=original_brokers[:2])
    assert list(registry.brokers()) == [1, 2, 3]

    membership = registry.observe([1, 2, 3])[3]
    assert membership.presence is UNKNOWN
    assert "and not by another" in membership.description

    kafka.set_state(brokers=original_brokers)
    # All brokers list broker 3 again, but it drops connections.
    kafka.set_state(3, behaviour="close")
    assert "and is not responding on its listener" in registry.observe([3])[3].description

    kafka.set_state(3, behaviour="")
    # The controller stops responding, while the brokers' metadata still looks healthy.
    kafka.set_state(brokers=original_brokers, errors=QUORUM_TIMEOUTS)
    assert "active controller is not responding" in registry.state().unknown
    assert presence_of(registry, 1) == [UNKNOWN]

    with pytest.raises(RegistryUnavailable, match="active controller is not responding"):
        registry.controller()


def test_quorum_is_used_once_the_first_broker_is_in_kraft_mode(
    kafka: FakeCluster,
) -> None:
    registry = connect_during_migration(kafka, on_zookeeper=(1, 2, 3))
    assert registry.state().quorum is None

    # Broker 2 switches to KRaft mode.
    kafka.keep_in_zookeeper_mode(1, 3)
    assert presence_of(registry, 2) == [PRESENT]

    kafka.request_hosts.clear()
    # Brokers in ZooKeeper mode are no longer queried, even though broker 2 was just restarted.
    state = registry.state(restarted=[2])
    assert state.quorum is not None
    assert state.sources == (2,)

    for request_name in ("DescribeQuorum", "Metadata"):
        assert set(kafka.recipients_of(request_name)) == {2}


@pytest.mark.parametrize(
    ("on_zookeeper", "stopped_ids", "unresponsive_ids", "expected_presences"),
    [
        pytest.param(
            (1, 2, 3),
            (1,),
            (),
            [ABSENT, PRESENT],
            id="stopped broker is absent although still listed",
        ),
        pytest.param((1, 2, 3), (), (1,), [UNKNOWN, PRESENT], id="unresponsive broker is unknown"),
        pytest.param(
            (2, 3),
            (1,),
            (),
            [ABSENT, PRESENT],
            id="ZooKeeper-mode brokers are used if the KRaft broker is down",
        ),
        pytest.param((2, 3), (1, 2), (), [ABSENT, ABSENT], id="two brokers are down"),
        pytest.param(
            (2, 3),
            (),
            (1,),
            [UNKNOWN, UNKNOWN],
            id="unresponsive KRaft broker may have newer metadata",
        ),
        pytest.param(
            (3,),
            (1,),
            (2,),
            [UNKNOWN, UNKNOWN],
            id="one KRaft broker is down and the other is unresponsive",
        ),
    ],
)
def test_membership_during_a_migration_follows_the_listener(
    kafka: FakeCluster,
    on_zookeeper: Sequence[int],
    stopped_ids: Sequence[int],
    unresponsive_ids: Sequence[int],
    expected_presences: list[Presence],
) -> None:
    """Of brokers 1 to 3, those in `on_zookeeper` are still in ZooKeeper mode. `expected_presences`
    has the results for brokers 1 and 2.

    The tool reads membership from the KRaft brokers. It falls back to the other brokers only if no
    KRaft broker has an open port. In that fallback, a listed broker is ABSENT if its port is
    closed, and UNKNOWN if it does not respond."""
    registry = connect_during_migration(kafka, on_zookeeper)
    for node_id in stopped_ids:
        kafka.nodes[node_id].stop()
    for node_id in unresponsive_ids:
        kafka.set_state(node_id, behaviour="close")

    assert presence_of(registry, 1) + presence_of(registry, 2) == expected_presences


def test_brokers_stay_members_throughout_a_rollback_to_zookeeper(
    kafka: FakeCluster,
) -> None:
    registry = connect_during_migration(kafka, on_zookeeper=())
    assert registry.warnings() == []

    # All brokers begin in KRaft mode, and return to ZooKeeper mode one at a time.
    for rolled_back_ids in ([1], [1, 2], [1, 2, 3]):
        kafka.keep_in_zookeeper_mode(*rolled_back_ids)
        assert presence_of(registry, rolled_back_ids[-1]) == [PRESENT]
        assert registry.state(restarted=[rolled_back_ids[-1]]).unknown == ""
    assert registry.quorum() is None

    kafka.nodes[102].stop()
    # Without the quorum state, a controller is present unless it refuses connections.
    kafka.set_state(103, behaviour="close")  # accepts a connection, and then closes it
    expected = {1: PRESENT, 2: PRESENT, 3: PRESENT, 101: PRESENT, 102: ABSENT, 103: PRESENT}
    assert presence_of(registry, *expected) == list(expected.values())


# Partition placement

CLICKS = Topic("clicks", (Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3)),), min_in_sync=2)


def test_placement_is_not_read_from_stopping_brokers(kafka: FakeCluster) -> None:
    kafka.set_state(topics={"clicks": (HEALTHY_PARTITION,)}, min_isr={"clicks": 2})
    registry = connect_registry(kafka)
    # Broker 1 is skipped first because it is stopping, and then because it lags behind the quorum.
    registry.placement(stopping=[1])
    kafka.set_quorum_position(1, log_end=LOG_END - 100, caught_up_ms=NOW_MS - 60_000)
    placement = registry.placement()
    assert placement is not None
    assert placement.topics == (CLICKS,)
    assert set(kafka.recipients_of("Metadata")) == {2, 3}

    # Broker 1 is also skipped in ZooKeeper mode. The min ISR is not read, because the stop of one
    # broker does not depend on it while the topic is fully in sync.
    registry = connect_during_migration(kafka, on_zookeeper=(1, 2, 3))
    placement = registry.placement(stopping=[1])
    assert placement is not None
    assert placement.topics == (CLICKS._replace(min_in_sync=None),)
    assert 1 not in kafka.recipients_of("Metadata")


def test_restarted_brokers_regain_preferred_leadership(kafka: FakeCluster) -> None:
    # Broker 2 leads three partitions that prefer broker 1. Partition 1 is being reassigned.
    partition_0 = Partition("t", 0, replicas=(1, 2), isr=(1, 2), leader=2)
    partition_2 = Partition("t", 2, replicas=(1, 2), isr=(1, 2), leader=2)
    kafka.set_state(
        topics={"t": (FakePartition(replicas=(1, 2), isr=(1, 2), leader=2),) * 3},
        reassignments={"t": {1: ([3], [1])}},
    )
    # Make all nodes record elections in the same list.
    elections = kafka.state.elections
    kafka.set_state(elections=elections)
    registry = connect_registry(kafka)
    assert registry.elect_preferred(brokers=[1], timeout=5.0) == (partition_0, partition_2)
    assert elections == [{"t": [0, 2]}]

    # Once broker 1 leads all three partitions, no further election is requested.
    kafka.set_state(topics={"t": (FakePartition(replicas=(1, 2), isr=(1, 2), leader=1),) * 3})
    assert registry.elect_preferred(brokers=[1], timeout=5.0) == ()
    assert len(elections) == 1
    assert registry.elect_preferred(brokers=[], timeout=5.0) == ()

    # A missing ACL is reported even if there is nothing to elect yet.
    kafka.set_state(errors={"ElectLeaders": "CLUSTER_AUTHORIZATION_FAILED"})
    with pytest.raises(RegistryDenied, match="--operation Alter --cluster"):
        registry.elect_preferred(brokers=[], timeout=5.0)


def test_offline_replica_is_a_failed_disk_only_on_a_listed_broker(kafka: FakeCluster) -> None:
    """Brokers 8 and 9 are down, so the Metadata response does not list them."""
    replicated = FakePartition(replicas=(1, 3, 9), isr=(1,), leader=1, offline=(3, 9))
    single = FakePartition(replicas=(8,), isr=(8,), leader=-1, offline=(8,))
    kafka.set_state(topics={"orders": (replicated, single)})

    state = connect_registry(kafka).state()

    assert find_offline_replicas(state) == {3: ["orders-0"]}
    assert find_offline_replicas(state, down=[3]) == {}
