"""What nodes answer by Kafka's protocol, and what a cluster without ZooKeeper is taken for."""

import socket
from collections.abc import Iterator, Sequence
from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.errors import Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import COMBINED, CONTROLLER, UNKNOWN_CONTROLLER, Broker
from kafka_rolling_restart.model.cluster_state import Partition, Replicas, Topic
from kafka_rolling_restart.model.membership import ListenerStatus, Presence
from kafka_rolling_restart.registry.base import Address, joined
from kafka_rolling_restart.registry.kafka.client import KafkaClient, Metadata, Reassignment
from kafka_rolling_restart.registry.kraft import CATCH_UP_S, Kraft
from kafka_rolling_restart.registry.migration import Modes
from kafka_rolling_restart.roll.plan import choose_nodes
from kafka_rolling_restart.settings.access import KafkaAccess
from kafka_rolling_restart.settings.run import ALL, CONTROLLERS, RunSettings
from tests.simulation.clock import WorldClock
from tests.support.fakes.groups import FakeGroups, FastClock
from tests.support.fakes.kafka import LOG_END, NOW_MS, FakeCluster, FakePartition, FakeReplica

PRESENT, ABSENT, UNKNOWN = Presence.PRESENT, Presence.ABSENT, Presence.UNKNOWN
WHOLE, BEHIND = FakePartition((1, 2, 3), (1, 2, 3), 1), FakePartition((1, 2, 3), (1, 2), 1)
LATE = Partition("orders", 0, (1, 2, 3), (1, 2), 1)
LOST = {"DescribeQuorum": "REQUEST_TIMED_OUT", "ListPartitionReassignments": "REQUEST_TIMED_OUT"}


def kraft_at(kafka: FakeCluster, timeout: float = 10.0, *bootstrap: int) -> Kraft:
    clock: Any = WorldClock()
    addresses = [kafka.nodes[one].address for one in bootstrap or (1,)]
    return Kraft(addresses, kafka.client(clock), clock, timeout)


def connected(kafka: FakeCluster, timeout: float = 10.0) -> Kraft:
    kraft = kraft_at(kafka, timeout)
    kraft.connect()
    kraft.brokers()
    kafka.request_hosts.clear()
    return kraft


def seen(kraft: Kraft, *ids: int) -> list[Presence]:
    return [one.presence for one in kraft.observe(ids).values()]


def noted(kraft: Kraft, code: str) -> str:
    """Return the one note of the plan, which has this code."""
    (note,) = kraft.warnings()
    assert note.code == code
    return note.text


@pytest.fixture
def kafka() -> Iterator[FakeCluster]:
    with FakeCluster() as made:
        yield made


@pytest.fixture
def combined() -> Iterator[FakeCluster]:
    """Give four brokers, of which the first three vote."""
    with FakeCluster(count=4, combined=True) as made:
        yield made


def test_brokers_and_controllers_are_found_with_their_hosts(
    kafka: FakeCluster, combined: FakeCluster
) -> None:
    kraft, first = kraft_at(kafka, 10.0, 1, 2), joined(kafka.nodes[1].address)
    assert kraft.where == f"KRaft, bootstrap {first}, {joined(kafka.nodes[2].address)}"
    assert first in kraft.explain_no_members()
    nodes = connected(kafka).brokers()
    assert list(nodes) == [1, 2, 3, 101, 102, 103]
    told = ["broker 1 (127.0.0.1)", "controller 101 (127.0.0.101)"]
    assert [str(nodes[one]) for one in (1, 101)] == told
    assert (nodes[1].port, nodes[1].rack) == (kafka.nodes[1].address[1], "r1")
    both = connected(combined).brokers()
    assert [one.is_controller for one in both.values()] == [True, True, True, False]
    assert all(one.is_broker for one in both.values())


@pytest.mark.parametrize("host", ["", "h;rm\n"])
def test_invalid_advertised_host_is_rejected(kafka: FakeCluster, host: str) -> None:
    kafka.set_state(controllers={101: (host, 9093)})
    assert connected(kafka).brokers()[101].host == ""
    kafka.set_state(brokers=(Broker(1, host), *kafka.state.brokers[1:]))
    with pytest.raises(Refused, match="advertised.listeners") as refused:
        connected(kafka)
    assert str(refused.value).isprintable() and refused.value.code == "registration-invalid"


def test_fenced_broker_is_not_a_member_and_gets_a_warning(
    kafka: FakeCluster, combined: FakeCluster
) -> None:
    assert connected(kafka).warnings() == []
    # nor is a controller without a vote, or a voter whose new disk observes: that is the quorum's
    more = (FakeReplica(102, LOG_END, NOW_MS), FakeReplica(104, LOG_END, NOW_MS))
    kafka.set_state(observers=(*kafka.state.observers, *more))
    assert "node 104: a quorum observer" in noted(connected(kafka), "node-observes")
    kafka.set_state(observers=kafka.state.observers[:3], fenced=frozenset({2}))
    kraft = connected(kafka)
    assert 2 not in kraft.brokers() and seen(kraft, 1, 2, 9) == [PRESENT, ABSENT, ABSENT]
    assert noted(kraft, "brokers-fenced").startswith("fenced by the controller: broker 2 (127.0.0.")
    combined.set_state(fenced=frozenset({2}))  # it is no dedicated controller
    assert list(connected(combined).brokers()) == [1, 3, 4]


def test_a_broker_that_lost_its_listener_is_not_down(kafka: FakeCluster) -> None:
    kraft, told = connected(kafka), kafka.state.brokers
    kafka.remove_brokers(1)
    kafka.nodes[1].stop()
    assert kraft.observe([1])[1].is_present and kraft.serving([1], 1.0)[1].serves
    assert "broker 1 is running, but no longer has the listener" in kraft.state([1]).unknown
    kafka.set_state(brokers=told)  # it was put back
    kraft.observe([1])
    assert not kraft.serving([1], 1.0)[1].serves and kraft.state([1]).unknown == ""


def test_membership_is_known_if_a_new_broker_is_unreachable(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    kafka.set_state(
        brokers=(*kafka.state.brokers, Broker(4, "127.0.0.4", port=1)),
        observers=(*kafka.state.observers, FakeReplica(4, LOG_END, NOW_MS)),
    )
    kraft.brokers()
    assert seen(kraft, 1, 2, 3, 101, 102, 103) == [PRESENT] * 6


def test_unreachable_and_zookeeper_clusters_raise_distinct_errors(kafka: FakeCluster) -> None:
    kraft = kraft_at(kafka, 0.1)
    kafka.set_state(behaviour="silent")
    with pytest.raises(RegistryUnavailable, match="127.0.0.1:.* is not responding") as none:
        kraft.connect()
    assert none.value.advice
    kafka.set_state(behaviour="")
    kafka.migrate(1, 2, 3)
    kafka.set_state(next_controller_ids=[])  # always the same controller
    with pytest.raises(Refused, match="uses ZooKeeper.*--zookeeper") as refused:
        kraft_at(kafka).connect()
    assert refused.value.code == "cluster-on-zookeeper"


def test_servers_of_several_clusters_are_refused(kafka: FakeCluster) -> None:
    """An old address may have got a new owner."""
    with FakeCluster(count=1) as other:
        servers = [kafka.nodes[1].address, other.nodes[1].address, ("127.0.0.1", 1)]
        clock: Any = WorldClock()
        kraft = Kraft(servers, KafkaClient(KafkaAccess(), clock), clock, 10.0)
        kraft.connect()  # the same cluster, and nobody at the last address
        other.set_state(cluster_id="staging")
        with pytest.raises(Refused, match="several clusters: .* to staging") as refused:
            kraft.connect()
    assert refused.value.code == "bootstrap-servers-differ"


def test_redpanda_is_not_taken_for_a_cluster_on_zookeeper(kafka: FakeCluster) -> None:
    kafka.migrate(1, 2, 3)
    kafka.set_state(cluster_id="redpanda.9f2c")
    with pytest.raises(Refused, match="is Redpanda") as refused:
        kraft_at(kafka).connect()
    assert refused.value.code == "not-kafka"


def test_missing_acl_is_distinguished_from_a_transient_failure(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    command = f"kafka-acls.sh --bootstrap-server {'b' * 250}:9092 --topic '*'"

    def deny(_address: Address, _timeout: float) -> Metadata:
        raise RegistryDenied(f"an ACL is missing. To add it, run `{command}`", code="x")

    kraft.client.metadata = deny  # type: ignore[method-assign, assignment]
    state = kraft.state()
    assert state.is_denied and command in state.unknown
    kafka.set_state(errors=LOST)
    assert not kraft.state().is_denied


def test_state_is_unknown_while_the_quorum_is_lost(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    kafka.set_state(errors=LOST)
    assert "voters" not in kraft.state().unknown  # all of them answer
    kafka.nodes[102].stop()
    assert seen(kraft, 1, 101) == [UNKNOWN] * 2
    reason = kraft.state().unknown
    assert "quorum is not responding" in reason
    silent = f"102 ({joined(kafka.nodes[102].address)}: Connection refused)"
    assert f"unresponsive voters (out of 3): {silent}" in reason
    assert kafka.recipients_of("DescribeCluster") == [] == kafka.recipients_of("Metadata")
    with pytest.raises(RegistryUnavailable):
        kraft.controller()
    # the state of the cluster has the reason, which is long, and the same for each of them
    why = "the quorum state is unavailable"
    assert kraft.serving([101], 1)[101] == ListenerStatus(False, False, why)
    kafka.nodes[102].start()
    kafka.set_state(101, 102, 103, behaviour="close")
    assert "voters" not in kraft.state().unknown  # a firewall may be in between
    kafka.set_state(101, behaviour="")  # it is not, if one voter answers
    assert "voters (out of 3): 102 (" in kraft.state().unknown
    kafka.nodes[101].stop()  # or refuses
    assert "voters (out of 3): 101 (" in kraft.state().unknown


def test_quorum_request_uses_the_callers_timeout(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    kafka.cut_off = {1, 2, 3}
    assert "no connection within 4 s" in kraft.observe([1], 4.0)[1].description
    with pytest.raises(RegistryUnavailable, match="no connection within 4 s"):
        kraft.quorum(4.0)


def test_controller_membership_comes_only_from_the_quorum(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    kafka.set_quorum_position(102, LOG_END - 20, NOW_MS - 9000)
    removed = FakeReplica(103, LOG_END, NOW_MS)  # it still follows the others
    kafka.set_state(voters=kafka.state.voters[:2], observers=(*kafka.state.observers, removed))
    assert seen(kraft, 101, 102, 103) == [PRESENT, ABSENT, ABSENT]
    assert kraft.controller() == 101


def test_a_voter_whose_port_is_closed_could_not_elect_a_leader(
    kafka: FakeCluster, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It still follows the present one."""

    def can_elect() -> list[bool]:
        quorum = kraft.quorum()
        assert quorum is not None
        assert all(voter.is_caught_up for voter in quorum.voters)
        return [voter.can_elect for voter in quorum.voters]

    kraft = connected(kafka)
    assert can_elect() == [True, True, True]
    kafka.nodes[102].stop()
    assert can_elect() == [True, False, True]
    for name, is_own in (
        ("127.0.0.102", True),
        ("127.0.0.102.com", True),
        ("127", True),
        ("127.0.0.1", False),
    ):
        with monkeypatch.context() as here:  # its name may lead elsewhere on its own machine
            here.setattr(socket, "gethostname", lambda name=name: name)
            assert can_elect() == [True, is_own, True]
    for other in 101, 103:
        kafka.nodes[other].stop()
    assert can_elect() == [True, True, True]  # a firewall is in between


@pytest.mark.parametrize("stuck", [2, 3])
def test_one_stale_source_does_not_make_a_node_a_member(kafka: FakeCluster, stuck: int) -> None:
    kraft, told = connected(kafka), kafka.state.brokers
    kafka.set_state(fenced=frozenset({1}))
    kafka.set_state(stuck, fenced=frozenset())
    assert seen(kraft, 1) == [ABSENT]
    kafka.remove_brokers(1)  # it was unregistered
    kafka.set_state(stuck, brokers=told)
    assert seen(kraft, 1) == [ABSENT]


def test_check_waits_for_a_broker_to_catch_up_with_the_quorum_leader(kafka: FakeCluster) -> None:
    kraft, caught_up = connected(kafka), kafka.state.observers
    late = tuple(replace(one, log_end=LOG_END - 1) for one in caught_up)
    kafka.set_state(observers=late)
    kraft.clock.call_later(0.5, lambda: kafka.set_state(observers=caught_up))
    asked_at = kraft.clock.now()
    state = kraft.state()
    assert (state.unknown, state.asked_at) == ("", asked_at) and state.answered_at > asked_at + 0.5
    assert seen(kraft, 1) == [PRESENT]
    kafka.set_state(observers=late)
    began = kraft.clock.now()
    assert seen(kraft, 1) == [UNKNOWN]
    assert kraft.clock.now() - began < CATCH_UP_S + 1
    until = kraft.clock.now() + 0.2
    assert kraft.observe([1], 0.2)[1].presence is UNKNOWN and kraft.clock.now() <= until
    with pytest.raises(RegistryUnavailable, match="no broker has caught up with quorum leader"):
        kraft.placement()


def test_check_waits_briefly_for_a_second_source_but_not_a_third(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    kafka.set_quorum_position(3, LOG_END - 1)
    state = kraft.state()
    assert state.answered_at == state.asked_at
    kafka.set_quorum_position(2, LOG_END - 1)
    kraft.clock.call_later(0.3, lambda: kafka.set_quorum_position(2))
    assert kraft.state().sources == (1, 2)


def test_state_is_unknown_without_quorum_log_end_offsets(kafka: FakeCluster) -> None:
    voters, observers = kafka.state.voters, kafka.state.observers
    for quorum in (
        {"leader": 999},
        {"leader": -1},
        {"voters": (FakeReplica(101, -1, NOW_MS), *voters[1:])},
        # they fetched all long ago
        {"observers": tuple(replace(one, caught_up_ms=-1) for one in observers)},
    ):
        kafka.set_state(leader=101, voters=voters, observers=observers)
        kraft = connected(kafka)
        kafka.set_state(**quorum)
        assert seen(kraft, 1) == [UNKNOWN] and kraft.state().unknown, quorum


def test_observed_broker_is_queried_last_and_a_lagging_one_never(
    kafka: FakeCluster,
) -> None:
    kraft = connected(kafka)
    kraft.observe([1])
    kraft.observe([2])
    assert kafka.recipients_of("DescribeCluster") == [2, 3, 1, 3]
    assert kafka.recipients_of("DescribeQuorum") == [2, 1]
    kafka.set_quorum_position(2, LOG_END - 1, NOW_MS - 400)
    kafka.request_hosts.clear()
    kraft.observe([1])
    assert set(kafka.recipients_of("DescribeCluster")) == {3} and kraft.state().sources == (1, 3)
    with FakeCluster(count=1) as one:
        alone = kraft_at(one)
        alone.connect()
        assert seen(alone, 1) == [PRESENT] and alone.state([1]).sources == (1,)
        assert one.recipients_of("DescribeCluster") == [1, 1]  # to connect, and to observe


def test_last_remaining_broker_reports_its_own_membership(kafka: FakeCluster) -> None:
    """Though it was fenced a moment ago, and the others are asked first."""
    kafka.set_state(fenced=frozenset({1}))
    kraft = connected(kafka)
    kafka.set_state(fenced=frozenset())
    for one in (2, 3):
        kafka.nodes[one].stop()
        kafka.set_quorum_position(one, LOG_END - 9, NOW_MS - 9000)
    assert seen(kraft, 1) == [PRESENT]


def test_problem_seen_by_either_of_two_sources_is_reported(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    state = kraft.state()
    assert (state.unknown, state.sources, state.partitions) == ("", (1, 2), 60)
    assert (state.quorum, state.under_replicated, state.loading) == (kraft.quorum(), (), ())
    kafka.set_state(2, topics={"orders": (replace(BEHIND, leader=-1),)})
    found = kraft.state()
    assert found.under_replicated == found.offline == (replace(LATE, leader=None),)
    kafka.set_state(2, topic_errors={"x": "TOPIC_AUTHORIZATION_FAILED"})
    assert kraft.state().unknown == "topic x: no Describe permission"
    kafka.set_state(2, topics={}, topic_errors={})
    assert kraft.state().unknown == ""
    kafka.set_state(topics={})
    assert kraft.state().unknown == "no topic partitions are visible"
    kafka.set_state(topic_errors={"x": "TOPIC_AUTHORIZATION_FAILED"})
    assert kraft.state().unknown == "topic x: no Describe permission"


def test_state_is_unknown_if_the_quorum_leader_changes_during_a_check(
    kafka: FakeCluster,
) -> None:
    kraft = connected(kafka)
    ask = kraft.client.metadata

    def elect_meanwhile(*about: Any, **more: Any) -> Metadata:
        kafka.set_state(epoch=8)
        return ask(*about, **more)

    kraft.client.metadata = elect_meanwhile  # type: ignore[method-assign]
    assert kraft.state().unknown == "the quorum elected another leader during the check"


def test_restarted_brokers_are_queried_only_for_coordinator_loading(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    kafka.set_state(1, errors={"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"})
    state = kraft.state([1])
    assert state.sources == (2, 3) and state.loading == (1,)
    assert kafka.recipients_of("ListGroups") == [1]
    assert 1 not in kafka.recipients_of("Metadata") and 1 not in kafka.recipients_of(
        "DescribeQuorum"
    )
    assert kraft.state([101]).loading == ()  # a controller has no coordinator
    kafka.set_state(2, behaviour="close")
    state = kraft.state([2])
    assert state.unknown or state.loading == (2,)
    kraft.client.quorum = None  # type: ignore[method-assign, assignment]
    assert seen(kraft, 1) == [UNKNOWN] and "must be callable" in kraft.state().unknown


def test_adding_replicas_are_not_under_replicated(kafka: FakeCluster) -> None:
    kafka.set_state(topics={"orders": (BEHIND,)})
    for adding, told in ([3], ()), ([2, 3], ()), ([2], (LATE,)), ([], (LATE,)):
        kafka.set_state(reassignments={"orders": {0: (adding, [])}})
        state = connected(kafka).state()
        assert (state.under_replicated, state.reassigned, state.unknown) == (told, 1, ""), adding
        assert (state.answered_at > state.asked_at) == bool(told)  # only then it asks again


def test_reassignment_that_ends_during_a_check_is_not_under_replication(kafka: FakeCluster) -> None:
    """One of many by Cruise Control: it is over between the two answers of the check."""
    kraft, moving = connected(kafka), [*range(4)]

    def metadata(_address: Address, _timeout: float) -> Metadata:
        growing = [Partition("clicks", one, (1, 2, 3), (1, 2), 1) for one in moving]
        return Metadata(60, under_replicated=tuple(growing))

    def reassignments(_address: Address, _timeout: float) -> Any:
        del moving[:1]
        return {("clicks", one): Reassignment((3,), (1,)) for one in moving}

    def replicas(_address: Address, _topics: object, _timeout: float) -> tuple[Topic, ...]:
        growing, moved = Replicas((1, 2, 3), (1, 2)), Replicas((2, 3), (2, 3))
        return (Topic("clicks", tuple(growing if one in moving else moved for one in range(4))),)

    kraft.client.metadata, kraft.client.replicas = metadata, replicas
    kraft.client.reassignments = reassignments  # type: ignore[method-assign]
    assert [kraft.state().under_replicated for _check in range(6)] == [()] * 6


def test_just_finished_reassignment_still_applies_to_the_placement(kafka: FakeCluster) -> None:
    """The metadata still name its old replica."""
    replicas = FakePartition((1, 2, 3), (1, 2, 3), 1)
    kafka.set_state(topics={"orders": (replicas,)}, reassignments={"orders": {0: ([3], [2])}})
    kraft = connected(kafka)
    kraft.state()
    kafka.set_state(reassignments={})
    (topic,) = [one for one in kraft.placement([1, 3]).topics if one.name == "orders"]
    assert topic.partitions[0].removing == (2,)


def test_serving_uses_the_listener_for_brokers_and_quorum_for_controllers(
    kafka: FakeCluster,
) -> None:
    kraft = connected(kafka)
    kafka.nodes[2].stop()
    kafka.set_state(3, behaviour="close")
    kafka.set_quorum_position(102, -1, -1)
    found = kraft.serving([1, 2, 3, 101, 102, 9], 1.0)
    assert [one for one, answer in found.items() if answer.serves] == [1, 101]
    assert (found[2].refused, found[3].refused, found[9].refused) == (True, False, False)


def test_broker_is_queried_at_its_new_address(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    kafka.set_state(brokers=(Broker(1, "127.0.0.9", port=9093), *kafka.state.brokers[1:]))
    kraft.observe([1])
    assert kraft.addresses[1] == ("127.0.0.9", 9093)
    kafka.set_state(cluster_id="c2")
    assert "belongs to a different cluster: c2" in kraft.observe([1])[1].description


def test_large_cluster_is_checked_with_few_requests() -> None:
    with FakeCluster(count=90) as kafka:
        kraft = connected(kafka)
        assert set(seen(kraft, *kraft.brokers())) == {PRESENT}
        assert not kraft.state().unknown
        assert len([one for one in kafka.request_hosts if one[0] != "ApiVersions"]) < 20


def test_lock_is_held_within_the_block_and_names_its_holder(kafka: FakeCluster) -> None:
    kraft = connected(kafka)
    groups = FakeGroups(FastClock())
    groups.addresses[:] = [node.address for node in kafka.nodes.values()]
    groups.coordinator = groups.addresses[0]
    kraft.clock, kraft.client.ask = groups.clock, groups.ask  # type: ignore[assignment]
    assert kraft.lock_holder() == "" and kraft.lock_problem() is None
    with kraft.lock({"user": "ann", "host": "h", "pid": 1, "since": "s"}) as lock:
        assert lock.ensure_held() is False and kraft.lock_holder() == "ann on h, pid 1, since s"
    assert kraft.lock_holder() == ""


# Before Kafka 4.0, which tells of fenced brokers

WANTED = RunSettings("stop", "start")


def test_before_kafka_4_a_fenced_combined_node_may_be_a_controller_and_is_not_restarted(
    combined: FakeCluster,
) -> None:
    combined.migrate()
    combined.remove_brokers(3)
    kraft = connected(combined)
    nodes = kraft.brokers()
    assert [one.id for one in choose_nodes(nodes, WANTED, None)] == [1, 2, 4]
    with pytest.raises(Refused, match="controller 3.*whether it is a dedicated controller"):
        choose_nodes(nodes, replace(WANTED, roles=ALL), None)
    told = "node 3: either a fenced broker or a dedicated controller"
    assert noted(kraft, "brokers-fenced").startswith(told)


def test_before_kafka_4_unclear_voters_are_watched(combined: FakeCluster) -> None:
    more = [FakeReplica(one, LOG_END, NOW_MS) for one in (101, 102)]
    combined.set_state(voters=(*combined.state.voters, *more))
    assert connected(combined).warnings() == []  # Kafka 4 lists fenced brokers: these are none
    combined.migrate()
    kraft = connected(combined)
    nodes = kraft.brokers()
    roles = [nodes[one].role for one in (1, 2, 3, 101, 102)]
    assert roles == [COMBINED] * 3 + [CONTROLLER] * 2
    assert seen(kraft, 101, 102) == [PRESENT] * 2
    for wanted in (ALL, CONTROLLERS):
        with pytest.raises(Refused, match="controller 101, controller 102"):
            choose_nodes(nodes, replace(WANTED, roles=wanted), None)


def test_fenced_broker_stays_fenced_if_a_3_9_source_cannot_report_it(kafka: FakeCluster) -> None:
    """In the middle of an upgrade."""
    kafka.set_state(fenced=frozenset({1}))
    kafka.set_state(2, versions={"DescribeCluster": 1})
    kraft = connected(kafka)
    kraft.observe([3])
    assert kraft.fenced == {1}
    kafka.set_state(fenced=frozenset())  # it is back
    kraft.observe([3])
    assert kraft.fenced == frozenset()


# During a migration from ZooKeeper


def migrating(kafka: FakeCluster, *on_zookeeper: int) -> Kraft:
    kafka.migrate(*on_zookeeper)
    return connected(kafka)


def test_membership_comes_from_brokers_until_one_is_in_kraft_mode(
    kafka: FakeCluster,
) -> None:
    kraft = migrating(kafka, 1, 2, 3)
    assert list(kraft.brokers()) == [1, 2, 3] and seen(kraft, 1, 2, 3) == [PRESENT] * 3
    assert (kraft.quorum(), kraft.controller()) == (None, UNKNOWN_CONTROLLER)
    state = kraft.state()
    assert (state.sources, state.partitions, state.quorum) == ((1, 2), 60, None)
    assert state.unknown == "" and kafka.recipients_of("DescribeQuorum") == []
    assert "cannot list, restart or health-check the controllers" in noted(
        kraft, "migration-in-progress"
    )
    kafka.remove_brokers(1)  # though it answers
    assert kraft.observe([1])[1].description == "not a member of the cluster"
    kafka.set_state(
        next_controller_ids=[]
    )  # somebody gave the migration up: our lock stops no other run
    assert "connect with --zookeeper" in kraft.state().unknown
    with FakeCluster(count=1) as alone:
        alone.migrate(1)
        alone.set_state(next_controller_ids=[])  # it names itself as the controller, whoever leads
        told = noted(connected(alone), "migration-in-progress")
        assert "does not report whether" in told and "--zookeeper" in told


def test_a_silent_broker_may_be_in_kraft_mode_while_the_others_are_in_zookeeper_mode(
    kafka: FakeCluster,
) -> None:
    kafka.migrate(1, 2)
    told = noted(connected(kafka), "migration-in-progress")
    assert told.endswith("still in ZooKeeper mode: broker 1 (127.0.0.1), 2 (127.0.0.2)")
    assert set(kafka.recipients_of("DescribeQuorum")) == {3}
    kraft = kraft_at(kafka)
    kraft.client.ping = lambda at, _timeout: ListenerStatus(  # type: ignore[method-assign]
        at != kafka.nodes[3].address, is_kraft=False
    )
    kraft.connect()
    assert kraft.quorum() is not None
    del kraft.client.ping
    kafka.migrate(1, 2, 3)
    assert seen(kraft, 1) == [PRESENT] and kraft.quorum() is None


def test_a_cluster_with_a_broker_in_kraft_mode_is_not_on_zookeeper(kafka: FakeCluster) -> None:
    kafka.migrate(1, 2)
    kafka.set_state(next_controller_ids=[])  # always the same controller
    assert connected(kafka).controller() == 101


def test_brokers_that_are_down_are_not_taken_to_be_in_zookeeper_mode(kafka: FakeCluster) -> None:
    kraft = migrating(kafka)
    for one in 1, 2, 3:
        kafka.nodes[one].stop()
    assert kraft.observe([1])[1].description.startswith("the metadata quorum is not responding")
    modes = Modes()  # nor if they have never answered
    modes.learn({1: ListenerStatus(False, refused=True)})
    assert modes.with_quorum([1]) == [1]


def test_state_is_unknown_if_zookeeper_mode_brokers_disagree_or_lack_a_controller(
    kafka: FakeCluster,
) -> None:
    kraft, told = migrating(kafka, 1, 2, 3), kafka.state.brokers
    kafka.set_state(1, brokers=told[:2])
    assert list(kraft.brokers()) == [1, 2, 3]  # it is in the plan, and no member
    found = kraft.observe([1, 2, 3])[3]
    assert found.presence is UNKNOWN and "and not by another" in found.description
    kafka.set_state(brokers=told)
    kafka.set_state(3, behaviour="close")
    assert "and is not responding on its listener" in kraft.observe([3])[3].description
    kafka.set_state(3, behaviour="")
    kafka.set_state(brokers=told, errors=LOST)  # the brokers' metadata look as good as ever
    assert "active controller is not responding" in kraft.state().unknown
    assert seen(kraft, 1) == [UNKNOWN]
    with pytest.raises(RegistryUnavailable, match="active controller is not responding"):
        kraft.controller()


def test_quorum_is_used_once_the_first_broker_is_in_kraft_mode(
    kafka: FakeCluster,
) -> None:
    kraft = migrating(kafka, 1, 2, 3)
    assert kraft.state().quorum is None
    kafka.migrate(1, 3)
    assert seen(kraft, 2) == [PRESENT]
    kafka.request_hosts.clear()
    state = kraft.state(restarted=[2])  # the others are no sources any more
    assert state.quorum is not None and state.sources == (2,)
    for question in ("DescribeQuorum", "Metadata"):
        assert set(kafka.recipients_of(question)) == {2}


@pytest.mark.parametrize(
    ("on_zookeeper", "refusing", "silent", "presences"),
    [
        ((1, 2, 3), (1,), (), [ABSENT, PRESENT]),  # though it is still listed
        ((1, 2, 3), (), (1,), [UNKNOWN, PRESENT]),
        ((2, 3), (1,), (), [ABSENT, PRESENT]),  # ZooKeeper mode tells again
        ((2, 3), (1, 2), (), [ABSENT, ABSENT]),
        ((2, 3), (), (1,), [UNKNOWN, UNKNOWN]),  # the one in KRaft mode may know better
        ((3,), (1,), (2,), [UNKNOWN, UNKNOWN]),
    ],
)
def test_membership_during_a_migration_follows_the_listener(
    kafka: FakeCluster,
    on_zookeeper: Sequence[int],
    refusing: Sequence[int],
    silent: Sequence[int],
    presences: list[Presence],
) -> None:
    kraft = migrating(kafka, *on_zookeeper)
    for one in refusing:
        kafka.nodes[one].stop()
    for one in silent:
        kafka.set_state(one, behaviour="close")
    assert seen(kraft, 1) + seen(kraft, 2) == presences


def test_brokers_stay_members_throughout_a_rollback_to_zookeeper(
    kafka: FakeCluster,
) -> None:
    kraft = migrating(kafka)
    assert kraft.warnings() == []
    for back in ([1], [1, 2], [1, 2, 3]):
        kafka.migrate(*back)
        assert seen(kraft, back[-1]) == [PRESENT]
        assert kraft.state(restarted=[back[-1]]).unknown == ""
    assert kraft.quorum() is None
    kafka.nodes[102].stop()
    kafka.set_state(103, behaviour="close")  # a controller is there unless nobody listens
    assert seen(kraft, 1, 2, 3, 101, 102, 103) == [*[PRESENT] * 4, ABSENT, PRESENT]


# Where partitions are

CLICKS = Topic("clicks", (Replicas((1, 2, 3), (1, 2, 3)),), 2)


def test_placement_is_not_read_from_stopping_brokers(kafka: FakeCluster) -> None:
    kafka.set_state(topics={"clicks": (WHOLE,)}, min_isr={"clicks": 2})
    kraft = connected(kafka)
    kraft.placement(stopping=[1])
    kafka.set_quorum_position(1, LOG_END - 100, NOW_MS - 60_000)
    placement = kraft.placement()
    assert placement is not None and placement.topics == (CLICKS,)
    assert set(kafka.recipients_of("Metadata")) == {2, 3}
    kraft = migrating(kafka, 1, 2, 3)
    placement = kraft.placement(stopping=[1])
    assert placement is not None and placement.topics == (CLICKS._replace(min_in_sync=None),)
    assert 1 not in kafka.recipients_of("Metadata")


def test_restarted_brokers_regain_preferred_leadership(kafka: FakeCluster) -> None:
    mine, moving, other = (Partition("t", one, (1, 2), (1, 2), 2) for one in range(3))
    kafka.set_state(
        topics={"t": (FakePartition((1, 2), (1, 2), 2),) * 3}, reassignments={"t": {1: ([3], [1])}}
    )
    elections = kafka.state.elections
    kafka.set_state(elections=elections)
    kraft = connected(kafka)
    assert kraft.elect_preferred([1], 5.0) == (mine, other) and elections == [{"t": [0, 2]}]
    kafka.set_state(topics={"t": (FakePartition((1, 2), (1, 2), 1),) * 3})
    assert kraft.elect_preferred([1], 5.0) == () and len(elections) == 1
    assert kraft.elect_preferred([], 5.0) == ()
    # which is told before there is anything to elect
    kafka.set_state(errors={"ElectLeaders": "CLUSTER_AUTHORIZATION_FAILED"})
    with pytest.raises(RegistryDenied, match="--operation Alter --cluster"):
        kraft.elect_preferred([], 5.0)
