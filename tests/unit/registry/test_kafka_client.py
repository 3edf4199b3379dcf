"""The Kafka client against a node that responds correctly, incorrectly, or not at all."""

import base64
import hashlib
import hmac
import json
import logging
import re
import socket
import ssl
import struct
import sys
import time
from collections.abc import Iterator
from operator import xor
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
from kafka.protocol.metadata import ApiVersionsRequest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.metrics.base import read_all
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Partition, Replicas, Topic
from kafka_rolling_restart.model.membership import ListenerStatus
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.group_lock import GROUP, GroupLock
from kafka_rolling_restart.registry.kafka.brokers import Brokers
from kafka_rolling_restart.registry.kafka.client import (
    ELECTIONS_AT_ONCE,
    KafkaClient,
    KafkaUnavailable,
    Minimums,
    Reassignment,
)
from kafka_rolling_restart.registry.kafka.logins import Logins, check_proof
from kafka_rolling_restart.registry.kafka.session import FOR_EXPIRED, MAX_ANSWER
from kafka_rolling_restart.settings.access import KafkaAccess, Login
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.settings.tls import Tls, load_tls
from tests.support.fakes.groups import FakeGroups, FastClock
from tests.support.fakes.kafka import FakeKafka, FakePartition, FakeReplica, FakeState, Session
from tests.support.samples.certificates import CertificateAuthority

UNSUPPORTED = -1  # the fake node does not offer an API whose version is set to this
SHORT_TIMEOUT_S = 0.4
TINY_TIMEOUT_S = 0.1  # for requests that are expected to time out
TIMEOUT_S = 10.0
HOLDER: dict[str, object] = {"user": "ann", "host": "h", "pid": 7, "since": "2026"}
THREE_BROKERS = {
    broker_id: Broker(broker_id, f"n{broker_id}", rack=f"r{broker_id}", port=9092)
    for broker_id in (1, 2, 3)
}


@pytest.fixture
def node() -> Iterator[FakeKafka]:
    with FakeKafka(FakeState(brokers=tuple(THREE_BROKERS.values()), fenced=frozenset({3}))) as node:
        yield node


def make_client(
    tls: Tls | None = None, login: Login | None = None, mechanism: str = ""
) -> KafkaClient:
    return KafkaClient(KafkaAccess(tls, login, mechanism), Clock())


def make_sasl_client(password: str = "secret", mechanism: str = "PLAIN") -> KafkaClient:
    return make_client(
        tls=None,
        login=Login(option="sasl.jaas.config", user="alice", password=Secret(password)),
        mechanism=mechanism,
    )


def test_cluster_lists_brokers_including_fenced_ones(node: FakeKafka) -> None:
    """The fake node belongs to "fake-cluster" and knows brokers 1 to 3, of which 3 is fenced."""
    nodes = make_client().cluster(node.address, TIMEOUT_S)
    assert nodes.cluster_id == "fake-cluster"
    assert nodes.brokers == THREE_BROKERS
    assert nodes.fenced == {3}

    # A controller's listener responds with this error.
    node.state.errors = {"DescribeCluster": "MISMATCHED_ENDPOINT_TYPE"}
    with pytest.raises(KafkaUnavailable, match="it is a controller: use a broker's listener"):
        make_client().cluster(node.address, TIMEOUT_S)

    node.state.versions = {"DescribeCluster": 1}  # before Kafka 4.0
    nodes = make_client().cluster(node.address, TIMEOUT_S)
    assert list(nodes.brokers) == [1, 2]
    assert nodes.fenced is None

    node.state.cluster_id = None  # type: ignore[assignment]  # the protocol allows null
    assert make_client().cluster(node.address, TIMEOUT_S).cluster_id == ""

    # Before Kafka 0.10.1, no response contains the cluster id.
    node.state.versions["Metadata"] = 1
    with pytest.raises(KafkaUnavailable, match="it does not support Metadata$"):
        make_client().cluster(node.address, TIMEOUT_S)


@pytest.mark.parametrize(
    ("first_controller_ids", "expected_kraft"),
    [
        pytest.param([1, 3, 3, 2, 1], True, id="four changes among three brokers"),
        pytest.param([1, 2, 1, 2, 2, 2], True, id="four changes"),
        pytest.param([1, 2, 1], True, id="three changes"),
        pytest.param([], False, id="no change"),
        pytest.param([2, 2, 2], False, id="one election"),
        pytest.param([1, 2], False, id="two elections"),
    ],
)
def test_randomly_changing_controller_id_indicates_kraft(
    node, first_controller_ids, expected_kraft
):
    """A KRaft cluster names a random broker as its controller. With ZooKeeper, the id changes only
    at an election, so three or more changes are treated as KRaft."""
    # The node reports each id in the list in turn, and then always reports 3.
    node.state.leader = 3
    node.state.next_controller_ids = first_controller_ids
    assert make_client().is_led_by_kraft(node.address, TIMEOUT_S) is expected_kraft


def test_ping_distinguishes_serving_refused_and_silent_listeners(node: FakeKafka) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        closed_address = server.getsockname()
    # This name is too long for DNS, so the lookup fails without a query.
    unresolvable_host = ".".join(["a" * 60] * 5)
    with FakeKafka(FakeState(behaviour="silent")) as silent_node:
        pings = make_client().serves(
            {1: node.address, 2: closed_address, 3: silent_node.address, 4: (unresolvable_host, 1)},
            SHORT_TIMEOUT_S,
        )
    assert pings[1] == ListenerStatus(serves=True, is_kraft=True)
    assert pings[2] == ListenerStatus(serves=False, refused=True, reason="Connection refused")
    assert not pings[3].serves
    assert not pings[3].refused
    assert pings[3].reason.endswith("0.4 s")
    assert not pings[4].serves
    assert not pings[4].refused

    # A ping also detects KRaft mode, from the broker's support for DescribeQuorum.
    for version, is_kraft in (UNSUPPORTED, False), (0, True):
        node.state.versions = {"DescribeQuorum": version}
        status_by_id = make_client().serves({1: node.address}, TIMEOUT_S)
        assert status_by_id == {1: ListenerStatus(serves=True, is_kraft=is_kraft)}


@pytest.mark.parametrize(
    ("error", "reason"),
    [
        (OSError(113, "No route to host"), "No route to host"),
        (OSError("the tunnel is closed"), "the tunnel is closed"),
        (ConnectionAbortedError(), "ConnectionAbortedError"),
        (RuntimeError("can't start new thread"), "can't start new thread"),
        (MemoryError(), "MemoryError"),
    ],
)
def test_ping_reports_any_connection_error_as_its_reason(error: Exception, reason: str) -> None:
    def connect(_address: Address, _timeout: float) -> socket.socket:
        raise error

    client = KafkaClient(KafkaAccess(), Clock(), connect)
    assert client.ping(("127.0.0.1", 1), TIMEOUT_S) == ListenerStatus(serves=False, reason=reason)


@pytest.mark.parametrize("version", [1, 4, 5, 7, 8, 9, 13])
def test_partitions_are_read_in_every_metadata_version(node: FakeKafka, version: int) -> None:
    node.state.versions = {"Metadata": version}
    healthy_partition = FakePartition(replicas=(3, 1, 2), isr=(2, 1, 3), leader=3)
    node.state.topics = {
        "clicks": (
            healthy_partition,
            FakePartition(replicas=(1, 0, 3), isr=(0,), leader=0),
            FakePartition(replicas=(2, 1), isr=(1, 2), leader=1),
        ),
        "dead": (
            # The last ISR member is not treated as in sync while it is offline.
            FakePartition(replicas=(2, 3), isr=(3,), leader=-1, offline=(3,)),
            FakePartition(replicas=(3,), isr=(3,), leader=3, error="KAFKA_STORAGE_ERROR"),
        ),
    }
    metadata = make_client().metadata(
        node.address, TIMEOUT_S, with_placement=True, preferred=[1, 3]
    )
    under_replicated = Partition("clicks", 1, replicas=(1, 0, 3), isr=(0,), leader=0)
    # Metadata responses list offline replicas from version 5 on.
    offline_replicas = (3,) if version >= 5 else ()
    leaderless = Partition(
        "dead", 0, replicas=(2, 3), isr=(3,), leader=None, offline_replicas=offline_replicas
    )
    assert metadata.partitions == 5
    assert metadata.unknown == ""
    assert metadata.under_replicated == (under_replicated, leaderless)
    # Only clicks-1 prefers broker 1 or 3 (its first replica) and is led by another broker.
    assert metadata.led_by_others == (under_replicated,)
    assert metadata.offline == (leaderless, Partition("dead", 1, replicas=(3,), isr=(3,), leader=3))

    expected_isr = () if version >= 5 else (3,)
    assert metadata.topics == (
        Topic(
            "clicks",
            (
                Replicas(assigned=(1, 2, 3), in_sync=(1, 2, 3)),
                Replicas(assigned=(0, 1, 3), in_sync=(0,)),
                Replicas(assigned=(1, 2), in_sync=(1, 2)),
            ),
        ),
        Topic(
            "dead",
            (
                Replicas(assigned=(2, 3), in_sync=expected_isr),
                Replicas(assigned=(3,), in_sync=(3,)),
            ),
        ),
    )


@pytest.mark.parametrize("version", [1, 3, 4, 13])
def test_replicas_of_named_topics_are_read_without_creating_one(
    node: FakeKafka, version: int
) -> None:
    node.state.versions = {"Metadata": version}
    node.state.topics = dict.fromkeys(
        ("clicks", "views"), (FakePartition(replicas=(2, 1), isr=(2,), leader=2),)
    )
    node.state.topic_errors = {"secret": "TOPIC_AUTHORIZATION_FAILED"}
    topics = make_client().replicas(node.address, ["clicks", "deleted"], TIMEOUT_S)
    assert topics == (Topic("clicks", (Replicas(assigned=(1, 2), in_sync=(2,)),)),)
    assert node.state.requests == ["ApiVersions", "Metadata"]
    assert node.state.auto_created == []

    with pytest.raises(KafkaUnavailable, match="topic secret: no Describe permission"):
        make_client().replicas(node.address, ["clicks", "secret"], TIMEOUT_S)


def test_release_is_inferred_from_the_supported_api_versions(node: FakeKafka) -> None:
    """The fake node has the API versions of Kafka 4.1, except for those that a case overrides."""
    api_versions_by_release = {
        "4.1": {},
        "3.8": {"Produce": 11, "ListOffsets": 8},
        "4.3 or later": {"DescribeLogDirs": 5},
    }
    for release, api_versions in api_versions_by_release.items():
        node.state.versions = api_versions
        assert make_client().metadata(node.address, TIMEOUT_S).release == release


class UnfinalizedUpgradeSession(Session):
    """A Kafka 4.1 broker whose cluster still uses the metadata.version of Kafka 4.0."""

    def _api_versions(self, request: Any) -> Any:
        finalized = {"max_version_level": 25}
        supported = {"min_version": 7, "max_version": 27}
        return {
            **super()._api_versions(request),
            "finalized_features": [{"name": "metadata.version", **finalized}],
            "supported_features": [{"name": "metadata.version", **supported}],
        }


def test_finalized_and_supported_metadata_versions_are_read(node: FakeKafka) -> None:
    # A broker in ZooKeeper mode has no metadata.version.
    assert make_client().metadata_version(node.address, TIMEOUT_S) == (0, 0)

    # This broker supports up to level 27 (Kafka 4.1), but its cluster still uses 25 (Kafka 4.0).
    node.session = UnfinalizedUpgradeSession
    finalized, supported = make_client().metadata_version(node.address, TIMEOUT_S)
    assert finalized == 25
    assert supported == 27


def test_topic_errors_are_reported_as_unknown(node: FakeKafka) -> None:
    """Topics that were just deleted or created are normal, so "gone" and "new" are not reported."""
    node.state.errors = {"Metadata": "129"}
    node.state.topic_errors = {
        "gone": "UNKNOWN_TOPIC_OR_PARTITION",
        "new": "LEADER_NOT_AVAILABLE",
        "secret": "TOPIC_AUTHORIZATION_FAILED",
    }
    assert make_client().metadata(node.address, TIMEOUT_S).unknown == (
        "all topics: Kafka error 129; topic secret: no Describe permission"
    )


def test_min_isr_of_all_topics_is_read_in_one_request(node: FakeKafka) -> None:
    node.state.min_isr = {"clicks": 2, "views": 1}
    node.state.inherits_min_isr = {"views"}
    # Kafka 1.0 and older support only version 0 of DescribeConfigs.
    for expected_requests, versions in enumerate(({}, {"DescribeConfigs": 0}), start=1):
        node.state.versions = versions
        minimums = make_client().minimums(node.address, ["clicks", "views", "deleted"], TIMEOUT_S)
        assert minimums == Minimums(
            by_topic={"clicks": 2, "views": 1}, of_broker=frozenset({"views"})
        )
        assert node.state.requests.count("DescribeConfigs") == expected_requests

    # A denied topic is reported with the ACL to add, and the other topic is still read.
    node.state.min_isr = {"clicks": 2, "secret": "TOPIC_AUTHORIZATION_FAILED"}
    minimums = make_client().minimums(node.address, ["clicks", "secret"], TIMEOUT_S)
    assert minimums.by_topic == {"clicks": 2}
    assert "DescribeConfigs --topic secret`" in minimums.unknown

    # Any other error, or a response without the setting, leaves the min ISR unknown.
    for error, expected_reason in (
        ("REQUEST_TIMED_OUT", "REQUEST_TIMED_OUT"),
        ("", "(no such setting)"),
    ):
        node.state.min_isr = {"clicks": error}
        minimums = make_client().minimums(node.address, ["clicks"], TIMEOUT_S)
        assert minimums == Minimums(by_topic={}, unknown=f"it returned error {expected_reason}")


def test_reassignments_list_adding_and_removing_replicas(node: FakeKafka) -> None:
    node.state.reassignments = {"clicks": {4: ([3], [1, 2])}}
    assert make_client().reassignments(node.address, TIMEOUT_S) == {
        ("clicks", 4): Reassignment(adding=(3,), removing=(1, 2))
    }

    node.state.versions = {"ListPartitionReassignments": UNSUPPORTED}  # before Kafka 2.4
    assert make_client().reassignments(node.address, TIMEOUT_S) == {}


def test_leader_election_covers_only_the_given_partitions(node: FakeKafka) -> None:
    """There is one partition more than fits in a request, so two requests are sent.
    ELECTION_NOT_NEEDED is not treated as a failure."""
    partitions = [
        Partition("t", number, replicas=(2, 1), isr=(1, 2), leader=1)
        for number in range(ELECTIONS_AT_ONCE + 1)
    ]
    node.state.errors = {"ElectLeadersPartition": "ELECTION_NOT_NEEDED"}
    make_client().elect_preferred(node.address, partitions, TIMEOUT_S)
    partitions_per_request = [len(election["t"]) for election in node.state.elections]
    assert partitions_per_request == [ELECTIONS_AT_ONCE, 1]

    # A missing ACL can be reported for the whole request, or for a single partition.
    for error_location, requested_partitions in (
        ("ElectLeaders", []),
        ("ElectLeadersPartition", partitions[:1]),
    ):
        node.state.errors = {error_location: "CLUSTER_AUTHORIZATION_FAILED"}
        with pytest.raises(RegistryDenied, match="User:NAME --operation Alter --cluster`$"):
            make_client().elect_preferred(node.address, requested_partitions, TIMEOUT_S)


@pytest.mark.parametrize(
    ("version", "has_ids", "is_static"), [(2, True, False), (2, False, True), (1, False, True)]
)
def test_quorum_is_static_if_its_voters_have_no_directory_ids(node, version, has_ids, is_static):
    """Observers have an ID in both kinds of quorum."""
    directory_id = "5f0e3c1a-7b52-4d0c-9a47-1c2b3d4e5f60"
    node.state.versions = {"DescribeQuorum": version}
    node.state.leader = 101
    node.state.voters = (FakeReplica(101, directory_id=directory_id if has_ids else None),)
    node.state.observers = (FakeReplica(1, directory_id=directory_id),)

    assert make_client().quorum(node.address, TIMEOUT_S).is_static is is_static


def test_quorum_reports_the_lag_of_its_members(node: FakeKafka) -> None:
    node.state.leader = 101
    node.state.epoch = 7
    node.state.voters = (
        FakeReplica(101, log_end=500, caught_up_ms=1_000_000),
        FakeReplica(102, log_end=498, caught_up_ms=999_500),
        # This voter has never caught up, so its lag is unknown. Its log end defaults to 100.
        FakeReplica(103),
        # A timestamp up to 1 s ahead of the leader's is treated as current.
        FakeReplica(104, log_end=9, caught_up_ms=1_001_000),
        # The leader's clock was set back, so the lag of these two is estimated from offsets,
        # at 0.5 s for each missing record.
        FakeReplica(105, log_end=440, caught_up_ms=1_060_000),
        FakeReplica(106, log_end=499, caught_up_ms=1_060_000),
    )
    node.state.observers = (FakeReplica(1, log_end=400, caught_up_ms=990_000),)
    node.state.controllers = {101: ("c1", 9093), 102: ("c2", 9093)}
    quorum = make_client().quorum(node.address, TIMEOUT_S)
    assert quorum.leader == 101
    assert quorum.epoch == 7
    assert [replica.behind_s for replica in quorum.voters] == [0.0, 0.5, None, 0.0, 30.0, 0.5]
    assert [replica.log_end for replica in quorum.voters] == [500, 498, 100, 9, 440, 499]
    assert [(replica.id, replica.behind_s) for replica in quorum.observers] == [(1, 10.0)]
    assert quorum.hosts == ((101, "c1"), (102, "c2"))

    # Version 0 of DescribeQuorum has no timestamps, and neither version has hosts.
    for version, behind_s in ((0, None), (1, 0.5)):
        node.state.versions = {"DescribeQuorum": version}
        quorum = make_client().quorum(node.address, TIMEOUT_S)
        assert [voter.behind_s for voter in quorum.voters[:2]] == [0.0, behind_s]
        assert quorum.hosts == ()

    # The request fails on an error code, without a leader, and without the API.
    for error_location in ("DescribeQuorum", "DescribeQuorumPartition"):
        node.state.errors = {error_location: "NOT_LEADER_FOR_PARTITION"}
        with pytest.raises(KafkaUnavailable, match="is not responding: .*NOT_LEADER"):
            make_client().quorum(node.address, TIMEOUT_S)

    node.state.errors = {}
    node.state.leader = -1
    with pytest.raises(KafkaUnavailable, match="the quorum currently has no leader"):
        make_client().quorum(node.address, TIMEOUT_S)

    node.state.versions = {"DescribeQuorum": UNSUPPORTED}
    with pytest.raises(KafkaUnavailable, match="it does not support DescribeQuorum$"):
        make_client().quorum(node.address, TIMEOUT_S)


def test_loading_coordinator_is_detected(node: FakeKafka) -> None:
    assert not make_client().loading(node.address, TIMEOUT_S)

    node.state.errors = {"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"}
    assert make_client().loading(node.address, TIMEOUT_S)

    # 9999 stands for an error code from a future Kafka release.
    for error in "COORDINATOR_NOT_AVAILABLE", "9999":
        node.state.errors = {"ListGroups": error}
        with pytest.raises(KafkaUnavailable, match=error):
            make_client().loading(node.address, TIMEOUT_S)


def test_group_lock_and_recovery_marker_work_over_the_kafka_protocol(node: FakeKafka) -> None:
    """HOLDER describes the run of user ann on host h, with pid 7, since 2026."""
    groups = FakeGroups(FastClock(speed=5), count=1)
    node.state.groups = groups
    groups.addresses[:] = [node.address]
    groups.coordinator = node.address
    lock = GroupLock(make_client(), lambda: [node.address], HOLDER, Clock(), TIMEOUT_S)
    assert lock.problem() is None
    assert lock.holder() == ""
    assert lock.read_marker() == ""

    lock.take()
    lock.show([Broker(2, "n2")])
    was_lost = lock.ensure_held()
    assert was_lost is False
    assert lock.holder() == "ann on h, pid 7, since 2026, at broker 2"

    # Other releases of the tool rely on this metadata format and group name.
    (member_metadata,) = groups.members.values()
    assert json.loads(member_metadata) == {**HOLDER, "broker": "2", "holds": True}
    assert GROUP == "kafka-rolling-restart"

    # An empty marker expires at once. Any other gets the broker's default retention (-1).
    for marker, expected_retention_ms in (("", 1), ("2 is down", -1)):
        lock.write_marker(marker)
        assert groups.text == marker
        assert groups.retention_ms == expected_retention_ms

    lock.release()
    assert groups.members == {}
    assert lock.read_marker() == "2 is down"


def test_wrong_password_is_reported_and_not_shown(node: FakeKafka) -> None:
    node.state.users = {"alice": "secret"}
    # By default, the client authenticates as alice with the correct password.
    make_sasl_client().cluster(node.address, TIMEOUT_S)
    expected_requests = ["ApiVersions", "SaslHandshake", "SaslAuthenticate", "DescribeCluster"]
    assert node.state.requests == expected_requests

    with pytest.raises(
        RegistryDenied, match="authentication failed for alice .PLAIN.: Authentication .*pass"
    ) as raised:
        make_sasl_client(password="hunter2").cluster(node.address, TIMEOUT_S)
    assert raised.value.code == "kafka-login-refused"
    assert "hunter2" not in str(raised.value)

    # For an empty password, the fake node sends an error code without a message.
    with pytest.raises(RegistryDenied, match="SASL_AUTHENTICATION_FAILED"):
        make_sasl_client(password="").cluster(node.address, TIMEOUT_S)

    # A missing ACL has a different code, and its advice names the authenticated user.
    node.state.errors = {"DescribeQuorum": "CLUSTER_AUTHORIZATION_FAILED"}
    with pytest.raises(RegistryDenied) as raised:
        make_sasl_client().quorum(node.address, TIMEOUT_S)
    assert raised.value.code == "kafka-access-denied"

    command = f"`kafka-acls.sh --bootstrap-server 127.0.0.1:{node.address[1]} --add"
    acl_options = "--allow-principal User:alice --operation Describe --cluster`"
    assert f"{command} {acl_options}" in str(raised.value)


@pytest.mark.parametrize(
    ("users", "mechanism", "expected_message"),
    [
        (None, "PLAIN", "does not use SASL: set security.protocol to PLAINTEXT"),
        ({}, "SCRAM-SHA-512", "does not offer sasl.mechanism SCRAM-SHA-512; it offers PLAIN, SC"),
        # With so few iterations, a rogue broker could easily brute-force the password.
        ({}, "SCRAM-SHA-256", "with 1 iterations, which is unsafe"),
        ({}, "", "closed the connection: does it require authentication\\?"),
    ],
)
def test_sasl_mismatch_with_the_listener_is_reported(
    node: FakeKafka, users: dict[str, str] | None, mechanism: str, expected_message: str
) -> None:
    """With `users=None`, the listener has no SASL. With an empty mechanism, the client has none."""
    node.state.users = users
    client = make_sasl_client(mechanism=mechanism) if mechanism else make_client()
    with pytest.raises((RegistryDenied, KafkaUnavailable), match=expected_message) as raised:
        client.cluster(node.address, TIMEOUT_S)

    if not mechanism:
        assert "with security.protocol=SASL_PLAINTEXT, " in raised.value.advice
    # A ping needs no authentication.
    assert client.serves({1: node.address}, TIMEOUT_S) == {
        1: ListenerStatus(serves=True, is_kraft=True)
    }

    # Only the SCRAM-SHA-256 case gets past the handshake. No other case may send credentials.
    if mechanism != "SCRAM-SHA-256":
        assert "SaslAuthenticate" not in node.state.requests


def test_scram_with_a_delegation_token_sends_and_signs_the_tokenauth_extension() -> None:
    login = Login(option="", user="id", password=Secret("hmac"))
    access = KafkaAccess(tls=None, login=login, sasl_mechanism="SCRAM-SHA-256", has_token=True)
    scram = Logins(access).begin("127.0.0.1")
    client_first = scram.auth_bytes()
    assert re.fullmatch(rb"n,,n=id,r=\w+,tokenauth=true", client_first)

    # Play the server: extend the client's nonce (r=), and send "salt" in base64 (s=).
    nonce = client_first.split(b",")[3] + b"x"
    server_first = nonce + b",s=c2FsdA==,i=4096"
    # 4096 is the lowest iteration count that Kafka allows.
    check_proof(scram, server_first)  # passes the server's message to the client
    client_final, _, proof = scram.auth_bytes().rpartition(b",p=")

    # Compute the expected client proof as RFC 5802 defines it.
    salted_password = hashlib.pbkdf2_hmac("sha256", b"hmac", b"salt", iterations=4096)
    client_key = hmac.digest(salted_password, b"Client Key", "sha256")
    stored_key = hashlib.sha256(client_key).digest()
    auth_message = b",".join([client_first.removeprefix(b"n,,"), server_first, client_final])
    signature = hmac.digest(stored_key, auth_message, "sha256")
    assert bytes(map(xor, client_key, signature)) == base64.b64decode(proof)


@pytest.fixture
def fake_gssapi(monkeypatch: pytest.MonkeyPatch) -> None:
    """Replace the optional gssapi library with a fake whose token is (credentials, service)."""
    gssapi = SimpleNamespace(
        NameType=SimpleNamespace(kerberos_principal=1, hostbased_service=2),
        MechType=SimpleNamespace(kerberos=1),
        Name=lambda text, _kind: SimpleNamespace(text=text, canonicalize=lambda _mechanism: text),
        Credentials=lambda usage, store, name=None: (
            (name.text, store["client_keytab"]) if name else store
        ),
        SecurityContext=lambda name, creds, usage: SimpleNamespace(step=lambda _: (creds, name)),
    )
    monkeypatch.setitem(sys.modules, "gssapi", gssapi)


@pytest.mark.parametrize(
    ("options", "expected_credentials"),
    [
        pytest.param({}, None, id="default credentials"),
        pytest.param({"keyTab": "a.keytab"}, ("alice", "a.keytab"), id="keytab"),
        pytest.param({"ticketCache": "/run/cc"}, {"ccache": "/run/cc"}, id="ticket cache"),
    ],
)
def test_kerberos_uses_the_configured_keytab_or_ticket_cache(
    fake_gssapi, options, expected_credentials
):
    """In place of a token, the fake gssapi library returns the credentials and service
    that it got."""
    login = Login(option="", user="alice", password=Secret(""))
    access = KafkaAccess(
        tls=None, login=login, sasl_mechanism="GSSAPI", options={"service": "kafka", **options}
    )
    used_credentials, service = Logins(access).begin("k1").auth_bytes()

    assert used_credentials == expected_credentials
    assert service == "kafka@k1"


@pytest.mark.parametrize(
    ("mechanism", "expected_prefix"),
    [
        pytest.param("PLAIN", b"a,b=c\0a,b=c\0secret", id="PLAIN"),
        pytest.param("SCRAM-SHA-256", b"n,,n=a=2Cb=3Dc,r=", id="SCRAM"),
    ],
)
def test_user_name_is_escaped_only_for_scram(mechanism, expected_prefix):
    login = Login(option="sasl.jaas.config", user="a,b=c", password=Secret("secret"))
    logins = Logins(KafkaAccess(tls=None, login=login, sasl_mechanism=mechanism))
    first_message = logins.begin("127.0.0.1").auth_bytes()

    assert first_message.startswith(expected_prefix)


def test_tls_verifies_the_broker_against_the_trusted_ca(tmp_path: Path) -> None:
    ca = CertificateAuthority(tmp_path)
    other_ca = CertificateAuthority(tmp_path, "other")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(ca.issue("server", "127.0.0.1"))

    with FakeKafka(tls=context) as node:
        client = make_client(load_tls("ssl", ca=str(ca.file), cert=None, key=None))
        assert client.cluster(node.address, TIMEOUT_S).cluster_id == "fake-cluster"
        assert client.serves({1: node.address}, TIMEOUT_S) == {
            1: ListenerStatus(serves=True, is_kraft=True)
        }
        # The broker closes the connection after the TLS handshake.
        node.state.behaviour = "close"
        with pytest.raises(KafkaUnavailable, match="TLS: .* does it require a client certificate"):
            client.cluster(node.address, TIMEOUT_S)
        # The client trusts a different CA.
        client = make_client(load_tls("ssl", ca=str(other_ca.file), cert=None, key=None))
        with pytest.raises(
            KafkaUnavailable, match="TLS: its certificate is signed by an unknown CA"
        ):
            client.cluster(node.address, TIMEOUT_S)
        assert not client.serves({1: node.address}, TIMEOUT_S)[1].refused
        # A client without TLS is advised to configure it.
        with pytest.raises(KafkaUnavailable) as raised:
            make_client().cluster(node.address, SHORT_TIMEOUT_S)
        assert "FILE (as for Kafka" in raised.value.advice
        assert "=SSL" in raised.value.advice


@pytest.mark.parametrize(
    ("ca_days", "blames_server"),
    [
        pytest.param(1, True, id="server certificate has expired"),
        pytest.param(-1, False, id="CA has expired"),
    ],
)
def test_an_expired_server_certificate_has_its_own_advice(
    tmp_path: Path, ca_days: int, blames_server: bool
) -> None:
    ca = CertificateAuthority(tmp_path, days=ca_days)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    # Exactly one certificate has expired: the server's if the CA is valid, and otherwise the CA's.
    context.load_cert_chain(ca.issue("server", "127.0.0.1", days=-ca_days))
    with FakeKafka(tls=context) as node:
        client = make_client(load_tls("ssl", ca=str(ca.file), cert=None, key=None))

        def ping(_ids: object, timeout: float) -> dict[int, ListenerStatus]:
            return client.serves({1: node.address}, timeout)

        reading = read_all([1], ping, Clock(), TIMEOUT_S)[1]

    assert (reading.advice == FOR_EXPIRED) is blames_server


@pytest.mark.parametrize(
    ("behaviour", "payload", "expected_message"),
    [
        pytest.param(
            "silent", b"", "connected, but received no response within 0.4 s", id="no response"
        ),
        pytest.param("close", b"", "the server closed the connection$", id="connection closed"),
        pytest.param(
            "trickle",
            struct.pack(">i", 1000),
            "incomplete response within 0.4 s",
            id="response trickles in",
        ),
        pytest.param(
            "payload",
            b"SSH-2.0-OpenSSH_9.6\r\n",
            "does not speak the Kafka protocol",
            id="SSH banner",
        ),
        pytest.param(
            "payload", b"\x15\x03\x03\x00\x02\x02\x28", "this port expects TLS", id="TLS alert"
        ),
        pytest.param(
            "payload",
            struct.pack(">i", 200_000_000),
            "does not speak the Kafka protocol$",
            id="huge size",
        ),
        pytest.param(
            "payload", struct.pack(">i", 0), "does not speak the Kafka protocol", id="zero size"
        ),
        pytest.param(
            "payload",
            struct.pack(">i", 50) + b"\0" * 10,
            "closed the connection",
            id="truncated response",
        ),
        pytest.param(
            "payload",
            struct.pack(">ii", 4, 99),
            "does not speak the Kafka protocol$",
            id="wrong correlation id",
        ),
        pytest.param(
            "payload",
            struct.pack(">iihi", 10, 1, 0, 2**31 - 1),
            "cannot be parsed",
            id="huge API list",
        ),
        pytest.param(
            "payload",
            struct.pack(">iihi", 10, 1, 0, 0),
            "does not speak the Kafka protocol",
            id="empty API list",
        ),
        pytest.param(
            "payload",
            struct.pack(">iihi", 10, 1, 0, -1),
            "does not speak the Kafka protocol",
            id="null API list",
        ),
        pytest.param(
            "payload", struct.pack(">iihi", 10, 1, -1, 0), "returned error", id="error code"
        ),
    ],
)
def test_non_kafka_server_fails_in_time(
    behaviour: str, payload: bytes, expected_message: str
) -> None:
    """The server responds badly to the first request, ApiVersions. The packed fields are the size,
    the correlation id (1 is correct), the error code and the number of APIs, in that order."""
    # On a busy machine, the fake may need more than the short timeout to respond.
    timeout_s = SHORT_TIMEOUT_S if behaviour in ("silent", "trickle") else TIMEOUT_S
    with FakeKafka(FakeState(behaviour=behaviour, payload=payload)) as node:
        started_at = time.monotonic()
        with pytest.raises(KafkaUnavailable, match=expected_message) as raised:
            make_client().cluster(node.address, timeout_s)
        assert time.monotonic() - started_at < SHORT_TIMEOUT_S + 10
        ping = make_client().serves({1: node.address}, timeout_s)[1]
    assert str(raised.value).startswith(f"Kafka at 127.0.0.1:{node.address[1]} is not responding: ")
    assert "\n" not in str(raised.value)
    assert not ping.serves
    assert not ping.refused

    # The cases whose pattern ends with "$" could also be a ZooKeeper port.
    if expected_message.endswith("$"):
        assert "For ZooKeeper's port, use --zookeeper" in raised.value.advice


@pytest.mark.parametrize(
    ("size", "expected_message"),
    [
        pytest.param(
            200_000_000,
            "response too large .200000000 bytes; the limit is 33554432",
            id="above the limit",
        ),
        pytest.param(
            MAX_ANSWER,
            "the server closed the connection",
            id="at the limit, so the client waits for the body",
        ),
    ],
)
def test_oversized_later_response_is_still_treated_as_kafka(
    node: FakeKafka, size: int, expected_message: str
) -> None:
    """A huge size in the first response suggests another protocol. Here, the node has already
    responded as Kafka when it announces a huge response and closes the connection."""
    with (
        pytest.raises(KafkaUnavailable, match=expected_message),
        make_client().open(node.address, TIMEOUT_S) as session,
    ):
        node.state.behaviour = "payload"
        node.state.payload = struct.pack(">i", size)
        session.ask(ApiVersionsRequest())


def test_all_steps_of_a_request_share_one_deadline(node: FakeKafka) -> None:
    # With SASL, the call takes four requests of 0.04 s each. Together, they exceed the timeout.
    node.state.users = {"alice": "secret"}
    node.state.delay_s = 0.04
    timeout_s = TINY_TIMEOUT_S - 1e-5  # just under 0.1 s, which the message must round
    with pytest.raises(KafkaUnavailable, match="within 0.1 s"):
        make_sasl_client().cluster(node.address, timeout=timeout_s)


def test_connect_that_uses_up_the_deadline_is_a_timeout(node: FakeKafka) -> None:
    def connect(address: Address, timeout: float) -> socket.socket:
        time.sleep(timeout)
        return socket.create_connection(address)

    # The message rounds the timeout of 0.06 s to one decimal place.
    with pytest.raises(KafkaUnavailable, match="within 0.1 s"):
        KafkaClient(KafkaAccess(), Clock(), connect).cluster(node.address, timeout=0.06)


def test_dropped_packets_are_a_timeout_and_not_a_refusal() -> None:
    with (
        socket.socket() as listener,
        socket.socket() as first_client,
        socket.socket() as second_client,
    ):
        listener.bind(("127.0.0.1", 0))
        listener.listen(0)
        # Fill the backlog: the kernel queues one connection and drops the following ones.
        for connection in (first_client, second_client):
            connection.setblocking(False)
            connection.connect_ex(listener.getsockname())
        ping = make_client().serves({1: listener.getsockname()}, timeout=1.0)[1]
    assert ping == ListenerStatus(serves=False, reason="no connection within 1 s")


def test_local_socket_error_is_not_blamed_on_authentication(node: FakeKafka) -> None:
    # The first request fails locally, because an unconnected UDP socket cannot send.
    udp_client = KafkaClient(
        KafkaAccess(), Clock(), lambda *_: socket.socket(type=socket.SOCK_DGRAM)
    )
    status = udp_client.serves({1: ("k1", 9092)}, TIMEOUT_S)[1]
    assert status.reason == "Destination address required"

    # A later request fails locally, because the socket is already closed.
    with (
        pytest.raises(KafkaUnavailable, match="is not responding: Bad file descriptor$"),
        make_client().open(node.address, TIMEOUT_S) as session,
    ):
        session.close()
        session.ask(ApiVersionsRequest())


def test_over_ssh_is_advised_only_if_it_is_not_used() -> None:
    """A client with its own connect function is treated as using --over-ssh. Port 1 is closed."""
    tunnelled_client = KafkaClient(
        KafkaAccess(), Clock(), lambda *_: socket.create_connection(("127.0.0.1", 1))
    )
    for client, is_advised in ((make_client(), True), (tunnelled_client, False)):
        with pytest.raises(KafkaUnavailable, match="Connection refused") as raised:
            client.cluster(("127.0.0.1", 1), TIMEOUT_S)
        assert ("add --over-ssh" in raised.value.advice) == is_advised


def test_dns_lookup_respects_the_deadline(name_server) -> None:
    name_server.responding.clear()
    with pytest.raises(KafkaUnavailable, match="cannot resolve kafka1 within 0.1 s"):
        make_client().cluster(("kafka1", 9092), TINY_TIMEOUT_S)


def test_first_look_up_is_not_part_of_a_ping(node: FakeKafka, name_server) -> None:
    name_server.records["kafka1"] = [node.address[0]]
    name_server.delay_s = 1.1
    brokers = Brokers(make_client(), Clock(), TIMEOUT_S)

    assert brokers.ping({1: ("kafka1", node.address[1])}, timeout=1.0)[1].serves


def test_names_are_not_looked_up_locally_over_ssh(node: FakeKafka, name_server) -> None:
    client = KafkaClient(KafkaAccess(), Clock(), lambda *_: socket.create_connection(node.address))

    assert Brokers(client, Clock(), TIMEOUT_S).ping({1: ("kafka1", 9092)}, TIMEOUT_S)[1].serves
    assert not name_server.asked


def test_connection_falls_back_to_the_second_address_of_a_name(node: FakeKafka) -> None:
    """On most machines, localhost is both ::1 and 127.0.0.1. The node listens only on IPv4."""
    address: Address = ("localhost", node.address[1])
    assert make_client().cluster(address, TIMEOUT_S).cluster_id == "fake-cluster"


def test_response_from_before_a_system_suspend_is_discarded(node: FakeKafka) -> None:
    now = 0.0
    clock: Any = SimpleNamespace(now=lambda: now)
    client = KafkaClient(KafkaAccess(), clock)

    # A short overrun is tolerated, because a busy machine can cause it.
    with client.open(node.address, TIMEOUT_S):
        now += TIMEOUT_S + 2

    # The clock jumps by an hour while the connection is in use, as after a suspend.
    with (
        pytest.raises(KafkaUnavailable, match="is 3600 s old"),
        client.open(node.address, TIMEOUT_S),
    ):
        now += 3600


def test_requests_leak_no_file_descriptors_and_log_nothing(
    node: FakeKafka, caplog: pytest.LogCaptureFixture
) -> None:
    descriptors = Path("/proc/self/fd")
    with FakeKafka(FakeState(behaviour="silent")) as silent_node, caplog.at_level(logging.INFO):
        make_client().cluster(node.address, TIMEOUT_S)
        count_before = len(list(descriptors.iterdir()))
        for _ in range(5):
            make_client().cluster(node.address, TIMEOUT_S)
            with pytest.raises(KafkaUnavailable):
                make_client().cluster(silent_node.address, timeout=0.1)
        time.sleep(0.1)  # lets the fake nodes close their ends of the connections
        # A leak would add at least five descriptors. The fake nodes may still hold a few of their
        # own.
        assert len(list(descriptors.iterdir())) <= count_before + 3
    assert caplog.records == []
