"""Kafka's protocol against a node that answers well, badly, or not at all."""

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
import threading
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

SHORT = 0.4  # s
AT_ONCE = 0.1  # s; where nobody answers
LONG = 10.0
HOLDER: dict[str, object] = {"user": "ann", "host": "h", "pid": 7, "since": "2026"}
THREE = {one: Broker(one, f"n{one}", f"r{one}", 9092) for one in (1, 2, 3)}


@pytest.fixture
def node() -> Iterator[FakeKafka]:
    with FakeKafka(FakeState(brokers=tuple(THREE.values()), fenced=frozenset({3}))) as made:
        yield made


def client(tls: Tls | None = None, login: Login | None = None, mechanism: str = "") -> KafkaClient:
    return KafkaClient(KafkaAccess(tls, login, mechanism), Clock())


def logging_in(password: str = "secret", mechanism: str = "PLAIN") -> KafkaClient:
    return client(None, Login("sasl.jaas.config", "alice", Secret(password)), mechanism)


def test_cluster_lists_brokers_including_fenced_ones(node: FakeKafka) -> None:
    nodes = client().cluster(node.address, LONG)
    assert (nodes.cluster_id, nodes.brokers, nodes.fenced) == ("fake-cluster", THREE, {3})
    node.state.errors = {"DescribeCluster": "MISMATCHED_ENDPOINT_TYPE"}
    with pytest.raises(KafkaUnavailable, match="it is a controller: use a broker's listener"):
        client().cluster(node.address, LONG)
    node.state.versions = {"DescribeCluster": 1}  # before Kafka 4.0
    nodes = client().cluster(node.address, LONG)
    assert (list(nodes.brokers), nodes.fenced) == ([1, 2], None)
    node.state.cluster_id = None  # type: ignore[assignment]  # the protocol allows null
    assert client().cluster(node.address, LONG).cluster_id == ""
    node.state.versions["Metadata"] = 1  # before Kafka 0.10.1, no answer has the id
    with pytest.raises(KafkaUnavailable, match="it does not support Metadata$"):
        client().cluster(node.address, LONG)


def test_randomly_changing_controller_id_indicates_kraft(node: FakeKafka) -> None:
    for named, is_led in (
        ([1, 3, 3, 2, 1], True),
        ([1, 2, 1, 2, 2, 2], True),
        ([1, 2, 1], True),  # three changes
        ([], False),  # always the same
        ([2, 2, 2], False),  # an election in between
        ([1, 2], False),  # two of them
    ):
        node.state.leader, node.state.next_controller_ids = 3, named
        assert client().is_led_by_kraft(node.address, LONG) is is_led


def test_ping_distinguishes_serving_refused_and_silent_listeners(node: FakeKafka) -> None:
    with socket.create_server(("127.0.0.1", 0)) as server:
        closed = server.getsockname()
    unknown = ".".join(["a" * 60] * 5)  # too long for any name server to be asked
    with FakeKafka(FakeState(behaviour="silent")) as silent:
        pings = client().serves(
            {1: node.address, 2: closed, 3: silent.address, 4: (unknown, 1)}, SHORT
        )
    assert pings[1] == ListenerStatus(True, is_kraft=True)
    assert pings[2] == ListenerStatus(False, refused=True, reason="Connection refused")
    assert not pings[3].serves and not pings[3].refused and pings[3].reason.endswith("0.4 s")
    assert not pings[4].serves and not pings[4].refused
    for version, is_kraft in (-1, False), (0, True):
        node.state.versions = {"DescribeQuorum": version}
        assert client().serves({1: node.address}, LONG) == {
            1: ListenerStatus(True, is_kraft=is_kraft)
        }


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
def test_any_connection_error_is_a_reason(error: Exception, reason: str) -> None:
    def connect(_address: Address, _timeout: float) -> socket.socket:
        raise error

    ours = KafkaClient(KafkaAccess(), Clock(), connect)
    assert ours.ping(("127.0.0.1", 1), LONG) == ListenerStatus(False, reason=reason)


@pytest.mark.parametrize("version", [1, 4, 5, 7, 8, 9, 13])
def test_partitions_are_read_in_every_metadata_version(node: FakeKafka, version: int) -> None:
    node.state.versions = {"Metadata": version}
    whole = FakePartition((3, 1, 2), (2, 1, 3), 3)
    node.state.topics = {
        "clicks": (whole, FakePartition((1, 0, 3), (0,), 0), FakePartition((2, 1), (1, 2), 1)),
        "dead": (
            # the last one in sync does not count while it is offline
            FakePartition((2, 3), (3,), -1, offline=(3,)),
            FakePartition((3,), (3,), 3, "KAFKA_STORAGE_ERROR"),
        ),
    }
    found = client().metadata(node.address, LONG, with_placement=True, preferred=[1, 3])
    torn = Partition("clicks", 1, (1, 0, 3), (0,), 0)
    gone = Partition("dead", 0, (2, 3), (3,), None, offline_replicas=(3,) if version >= 5 else ())
    assert (found.partitions, found.unknown) == (5, "")
    assert found.under_replicated == (torn, gone) and found.led_by_others == (torn,)
    assert found.offline == (gone, Partition("dead", 1, (3,), (3,), 3))
    left = () if version >= 5 else (3,)
    assert found.topics == (
        Topic(
            "clicks",
            (Replicas((1, 2, 3), (1, 2, 3)), Replicas((0, 1, 3), (0,)), Replicas((1, 2), (1, 2))),
        ),
        Topic("dead", (Replicas((2, 3), left), Replicas((3,), (3,)))),
    )


@pytest.mark.parametrize("version", [1, 3, 4, 13])
def test_replicas_of_named_topics_are_read_without_creating_one(
    node: FakeKafka, version: int
) -> None:
    node.state.versions = {"Metadata": version}
    node.state.topics = dict.fromkeys(("clicks", "views"), (FakePartition((2, 1), (2,), 2),))
    node.state.topic_errors = {"secret": "TOPIC_AUTHORIZATION_FAILED"}
    topics = client().replicas(node.address, ["clicks", "deleted"], LONG)
    assert topics == (Topic("clicks", (Replicas((1, 2), (2,)),)),)
    assert (node.state.requests, node.state.auto_created) == (["ApiVersions", "Metadata"], [])
    with pytest.raises(KafkaUnavailable, match="topic secret: no Describe permission"):
        client().replicas(node.address, ["clicks", "secret"], LONG)


def test_release_is_inferred_from_the_supported_api_versions(node: FakeKafka) -> None:
    releases = {
        "4.1": {},
        "3.8": {"Produce": 11, "ListOffsets": 8},
        "4.3 or later": {"DescribeLogDirs": 5},
    }
    for release, known in releases.items():
        node.state.versions = known
        assert client().metadata(node.address, LONG).release == release


class Upgraded(Session):
    """Kafka 4.1 whose cluster still uses what Kafka 4.0 had."""

    def _api_versions(self, request: Any) -> Any:
        used, known = {"max_version_level": 25}, {"min_version": 7, "max_version": 27}
        return {
            **super()._api_versions(request),
            "finalized_features": [{"name": "metadata.version", **used}],
            "supported_features": [{"name": "metadata.version", **known}],
        }


def test_finalized_and_supported_metadata_versions_are_read(node: FakeKafka) -> None:
    assert client().metadata_version(node.address, LONG) == (0, 0)  # with ZooKeeper
    node.session = Upgraded
    assert client().metadata_version(node.address, LONG) == (25, 27)


def test_topic_errors_are_reported_as_unknown(node: FakeKafka) -> None:
    node.state.errors = {"Metadata": "129"}
    refused, no_leader = "TOPIC_AUTHORIZATION_FAILED", "LEADER_NOT_AVAILABLE"
    gone = "UNKNOWN_TOPIC_OR_PARTITION"
    node.state.topic_errors = {"gone": gone, "new": no_leader, "secret": refused}
    assert client().metadata(node.address, LONG).unknown == (
        "all topics: Kafka error 129; topic secret: no Describe permission"
    )


def test_min_isr_of_all_topics_is_read_in_one_request(node: FakeKafka) -> None:
    node.state.min_isr, node.state.inherits_min_isr = {"clicks": 2, "views": 1}, {"views"}
    for count, versions in enumerate(({}, {"DescribeConfigs": 0}), 1):  # the latter until 1.0
        node.state.versions = versions
        found = client().minimums(node.address, ["clicks", "views", "deleted"], LONG)
        assert found == Minimums({"clicks": 2, "views": 1}, of_broker=frozenset({"views"}))
        assert node.state.requests.count("DescribeConfigs") == count
    node.state.min_isr = {"clicks": 2, "secret": "TOPIC_AUTHORIZATION_FAILED"}
    found = client().minimums(node.address, ["clicks", "secret"], LONG)
    assert found.by_topic == {"clicks": 2} and "DescribeConfigs --topic secret`" in found.unknown
    for error, why in ("REQUEST_TIMED_OUT",) * 2, ("", "(no such setting)"):
        node.state.min_isr = {"clicks": error}
        found = client().minimums(node.address, ["clicks"], LONG)
        assert found == Minimums({}, f"it returned error {why}")


def test_reassignments_list_adding_and_removing_replicas(node: FakeKafka) -> None:
    node.state.reassignments = {"clicks": {4: ([3], [1, 2])}}
    assert client().reassignments(node.address, LONG) == {("clicks", 4): Reassignment((3,), (1, 2))}
    node.state.versions = {"ListPartitionReassignments": -1}  # before Kafka 2.4
    assert client().reassignments(node.address, LONG) == {}


def test_leader_election_covers_only_the_given_partitions(node: FakeKafka) -> None:
    chosen = [Partition("t", one, (2, 1), (1, 2), 1) for one in range(ELECTIONS_AT_ONCE + 1)]
    node.state.errors = {"ElectLeadersPartition": "ELECTION_NOT_NEEDED"}
    client().elect_preferred(node.address, chosen, LONG)
    assert [len(one["t"]) for one in node.state.elections] == [ELECTIONS_AT_ONCE, 1]
    for where, asked in (("ElectLeaders", chosen[:0]), ("ElectLeadersPartition", chosen[:1])):
        node.state.errors = {where: "CLUSTER_AUTHORIZATION_FAILED"}
        with pytest.raises(RegistryDenied, match="User:NAME --operation Alter --cluster`$"):
            client().elect_preferred(node.address, asked, LONG)


def test_quorum_reports_the_lag_of_its_members(node: FakeKafka) -> None:
    node.state.leader, node.state.epoch = 101, 7
    node.state.voters = (
        FakeReplica(101, 500, 1_000_000),
        FakeReplica(102, 498, 999_500),
        FakeReplica(103),
        FakeReplica(104, 9, 1_001_000),  # up to 1 s ahead is just now
        FakeReplica(105, 440, 1_060_000),  # the leader's clock was set back
        FakeReplica(106, 499, 1_060_000),
    )
    node.state.observers = (FakeReplica(1, 400, 990_000),)
    node.state.controllers = {101: ("c1", 9093), 102: ("c2", 9093)}
    quorum = client().quorum(node.address, LONG)
    assert (quorum.leader, quorum.epoch) == (101, 7)
    assert [one.behind_s for one in quorum.voters] == [0.0, 0.5, None, 0.0, 30.0, 0.5]
    assert [one.log_end for one in quorum.voters] == [500, 498, 100, 9, 440, 499]
    assert [(one.id, one.behind_s) for one in quorum.observers] == [(1, 10.0)]
    assert quorum.hosts == ((101, "c1"), (102, "c2"))
    for version, behind_s in ((0, None), (1, 0.5)):
        node.state.versions = {"DescribeQuorum": version}
        quorum = client().quorum(node.address, LONG)
        assert [voter.behind_s for voter in quorum.voters[:2]] == [0.0, behind_s]
        assert quorum.hosts == ()
    for place in ("DescribeQuorum", "DescribeQuorumPartition"):
        node.state.errors = {place: "NOT_LEADER_FOR_PARTITION"}
        with pytest.raises(KafkaUnavailable, match="is not responding: .*NOT_LEADER"):
            client().quorum(node.address, LONG)
    node.state.errors, node.state.leader = {}, -1
    with pytest.raises(KafkaUnavailable, match="the quorum currently has no leader"):
        client().quorum(node.address, LONG)
    node.state.versions = {"DescribeQuorum": -1}
    with pytest.raises(KafkaUnavailable, match="it does not support DescribeQuorum$"):
        client().quorum(node.address, LONG)


def test_loading_coordinator_is_detected(node: FakeKafka) -> None:
    assert not client().loading(node.address, LONG)
    node.state.errors = {"ListGroups": "COORDINATOR_LOAD_IN_PROGRESS"}
    assert client().loading(node.address, LONG)
    for error in "COORDINATOR_NOT_AVAILABLE", "9999":  # the last one is of a later Kafka
        node.state.errors = {"ListGroups": error}
        with pytest.raises(KafkaUnavailable, match=error):
            client().loading(node.address, LONG)


def test_group_lock_and_recovery_marker_work_over_the_kafka_protocol(node: FakeKafka) -> None:
    groups = node.state.groups = FakeGroups(FastClock(5), count=1)
    groups.addresses[:], groups.coordinator = [node.address], node.address
    lock = GroupLock(client(), lambda: [node.address], HOLDER, Clock(), LONG)
    assert (lock.problem(), lock.holder(), lock.read_marker()) == (None, "", "")
    lock.take()
    lock.show([Broker(2, "n2")])
    assert lock.ensure_held() is False
    assert lock.holder() == "ann on h, pid 7, since 2026, at broker 2"
    # other versions of the tool read this
    (given,) = groups.members.values()
    assert json.loads(given) == {**HOLDER, "broker": "2", "holds": True}
    assert GROUP == "kafka-rolling-restart"
    for text, kept_ms in (("", 1), ("2 is down", -1)):  # for days, or for a moment
        lock.write_marker(text)
        assert (groups.text, groups.kept_ms) == (text, kept_ms)
    lock.release()
    assert (groups.members, lock.read_marker()) == ({}, "2 is down")


def test_wrong_password_is_reported_and_not_shown(node: FakeKafka) -> None:
    node.state.users = {"alice": "secret"}
    logging_in().cluster(node.address, LONG)
    told = ["ApiVersions", "SaslHandshake", "SaslAuthenticate", "DescribeCluster"]
    assert node.state.requests == told
    with pytest.raises(
        RegistryDenied, match="authentication failed for alice .PLAIN.: Authentication .*pass"
    ) as denied:
        logging_in("hunter2").cluster(node.address, LONG)
    assert denied.value.code == "kafka-login-refused" and "hunter2" not in str(denied.value)
    with pytest.raises(RegistryDenied, match="SASL_AUTHENTICATION_FAILED"):  # without a reason
        logging_in("").cluster(node.address, LONG)
    node.state.errors = {"DescribeQuorum": "CLUSTER_AUTHORIZATION_FAILED"}
    with pytest.raises(RegistryDenied) as denied:
        logging_in().quorum(node.address, LONG)
    assert denied.value.code == "kafka-access-denied"
    command = f"`kafka-acls.sh --bootstrap-server 127.0.0.1:{node.address[1]} --add"
    right = "--allow-principal User:alice --operation Describe --cluster`"
    assert f"{command} {right}" in str(denied.value)


@pytest.mark.parametrize(
    ("users", "mechanism", "words"),
    [
        (None, "PLAIN", "does not use SASL: set security.protocol to PLAINTEXT"),
        ({}, "SCRAM-SHA-512", "does not offer sasl.mechanism SCRAM-SHA-512; it offers PLAIN, SC"),
        # a password that is easy to guess for whoever pretends to be a broker
        ({}, "SCRAM-SHA-256", "with 1 iterations, which is unsafe"),
        ({}, "", "closed the connection: does it require authentication\\?"),
    ],
)
def test_sasl_mismatch_with_the_listener_is_reported(
    node: FakeKafka, users: dict[str, str] | None, mechanism: str, words: str
) -> None:
    node.state.users = users
    ours = logging_in(mechanism=mechanism) if mechanism else client()
    with pytest.raises((RegistryDenied, KafkaUnavailable), match=words) as failed:
        ours.cluster(node.address, LONG)
    assert mechanism or "with security.protocol=SASL_PLAINTEXT, " in failed.value.advice
    assert ours.serves({1: node.address}, LONG) == {1: ListenerStatus(True, is_kraft=True)}
    assert "SaslAuthenticate" not in node.state.requests or mechanism == "SCRAM-SHA-256"


def test_a_delegation_token_is_named_in_the_first_message_and_in_the_proof() -> None:
    """The proof is that of RFC 5802, by the key that the broker keeps."""
    login = Login("", "id", Secret("hmac"))
    access = KafkaAccess(None, login, "SCRAM-SHA-256", has_token=True)
    messages = Logins(access).begin("127.0.0.1")
    first = messages.auth_bytes()
    assert re.fullmatch(rb"n,,n=id,r=\w+,tokenauth=true", first)
    nonce = first.split(b",")[3] + b"x"
    answer = nonce + b",s=c2FsdA==,i=4096"
    check_proof(messages, answer)  # with the fewest iterations that Kafka allows
    last, _, proof = messages.auth_bytes().rpartition(b",p=")
    salted = hashlib.pbkdf2_hmac("sha256", b"hmac", b"salt", 4096)
    key = hmac.digest(salted, b"Client Key", "sha256")
    signed = b",".join([first[3:], answer, last])
    signature = hmac.digest(hashlib.sha256(key).digest(), signed, "sha256")
    assert bytes(map(xor, key, signature)) == base64.b64decode(proof)


def test_kerberos_prefers_the_keytab_to_the_ticket_cache(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The library is optional. This one's token is who logs in where."""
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
    login = Login("", "alice", Secret(""))
    for options, credentials in (
        ({}, None),
        ({"keyTab": "a.keytab"}, ("alice", "a.keytab")),
        ({"ticketCache": "/run/cc"}, {"ccache": "/run/cc"}),
    ):
        access = KafkaAccess(None, login, "GSSAPI", options={"service": "kafka", **options})
        assert Logins(access).begin("k1").auth_bytes() == (credentials, "kafka@k1")


def test_user_name_is_escaped_only_for_scram() -> None:
    login = Login("sasl.jaas.config", "a,b=c", Secret("secret"))
    for mechanism, sent in (
        ("PLAIN", b"a,b=c\0a,b=c\0secret"),
        ("SCRAM-SHA-256", b"n,,n=a=2Cb=3Dc,r="),
    ):
        assert (
            Logins(KafkaAccess(None, login, mechanism))
            .begin("127.0.0.1")
            .auth_bytes()
            .startswith(sent)
        )


def test_tls_verifies_the_broker_against_the_trusted_ca(tmp_path: Path) -> None:
    authority, other = CertificateAuthority(tmp_path), CertificateAuthority(tmp_path, "other")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.issue("server", "127.0.0.1"))
    with FakeKafka(tls=context) as node:
        ours = client(load_tls("ssl", str(authority.file), None, None))
        assert ours.cluster(node.address, LONG).cluster_id == "fake-cluster"
        assert ours.serves({1: node.address}, LONG) == {1: ListenerStatus(True, is_kraft=True)}
        node.state.behaviour = "close"
        with pytest.raises(KafkaUnavailable, match="TLS: .* does it require a client certificate"):
            ours.cluster(node.address, LONG)
        ours = client(load_tls("ssl", str(other.file), None, None))
        with pytest.raises(
            KafkaUnavailable, match="TLS: its certificate is signed by an unknown CA"
        ):
            ours.cluster(node.address, LONG)
        assert not ours.serves({1: node.address}, LONG)[1].refused
        with pytest.raises(KafkaUnavailable) as failed:
            client().cluster(node.address, SHORT)
        assert "FILE (as for Kafka" in failed.value.advice and "=SSL" in failed.value.advice


@pytest.mark.parametrize(("ca_days", "blames_server"), [(1, True), (-1, False)])
def test_an_expired_server_certificate_has_its_own_advice(
    tmp_path: Path, ca_days: int, blames_server: bool
) -> None:
    authority = CertificateAuthority(tmp_path, days=ca_days)
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.issue("server", "127.0.0.1", days=-ca_days))
    with FakeKafka(tls=context) as node:
        ours = client(load_tls("ssl", str(authority.file), None, None))
        reading = read_all([1], lambda _ids, s: ours.serves({1: node.address}, s), Clock(), LONG)[1]
    assert (reading.advice == FOR_EXPIRED) is blames_server


@pytest.mark.parametrize(
    ("behaviour", "payload", "words"),
    [
        ("silent", b"", "connected, but received no response within 0.4 s"),
        ("close", b"", "the server closed the connection$"),
        ("trickle", struct.pack(">i", 1000), "incomplete response within 0.4 s"),
        ("payload", b"SSH-2.0-OpenSSH_9.6\r\n", "does not speak the Kafka protocol"),
        ("payload", b"\x15\x03\x03\x00\x02\x02\x28", "this port expects TLS"),
        ("payload", struct.pack(">i", 200_000_000), "does not speak the Kafka protocol$"),
        ("payload", struct.pack(">i", 0), "does not speak the Kafka protocol"),
        ("payload", struct.pack(">i", 50) + b"\0" * 10, "closed the connection"),
        ("payload", struct.pack(">ii", 4, 99), "does not speak the Kafka protocol$"),
        ("payload", struct.pack(">iihi", 10, 1, 0, 2**31 - 1), "cannot be parsed"),
        ("payload", struct.pack(">iihi", 10, 1, 0, 0), "does not speak the Kafka protocol"),
        ("payload", struct.pack(">iihi", 10, 1, 0, -1), "does not speak the Kafka protocol"),
        ("payload", struct.pack(">iihi", 10, 1, -1, 0), "returned error"),
    ],
)
def test_non_kafka_server_fails_in_time(behaviour: str, payload: bytes, words: str) -> None:
    with FakeKafka(FakeState(behaviour=behaviour, payload=payload)) as node:
        began = time.monotonic()
        with pytest.raises(KafkaUnavailable, match=words) as failed:
            client().cluster(node.address, SHORT)
        assert time.monotonic() - began < SHORT + 10
        ping = client().serves({1: node.address}, SHORT)[1]
    assert str(failed.value).startswith(f"Kafka at 127.0.0.1:{node.address[1]} is not responding: ")
    assert "\n" not in str(failed.value) and not ping.serves and not ping.refused
    if words.endswith("$"):
        assert "For ZooKeeper's port, use --zookeeper" in failed.value.advice


@pytest.mark.parametrize(
    ("size", "words"),
    [
        (200_000_000, "response too large .200000000 bytes; the limit is 33554432"),
        (MAX_ANSWER, "the server closed the connection"),  # this one is waited for
    ],
)
def test_oversized_later_response_is_still_treated_as_kafka(
    node: FakeKafka, size: int, words: str
) -> None:
    with pytest.raises(KafkaUnavailable, match=words), client().open(node.address, LONG) as session:
        node.state.behaviour, node.state.payload = "payload", struct.pack(">i", size)
        session.ask(ApiVersionsRequest())


def test_all_steps_of_a_request_share_one_deadline(node: FakeKafka) -> None:
    node.state.users, node.state.delay_s = {"alice": "secret"}, 0.04
    with pytest.raises(KafkaUnavailable, match="within 0.1 s"):
        logging_in().cluster(node.address, AT_ONCE - 1e-5)


def test_connect_that_uses_up_the_deadline_is_a_timeout(node: FakeKafka) -> None:
    def connect(address: Address, timeout: float) -> socket.socket:
        time.sleep(timeout)
        return socket.create_connection(address)

    with pytest.raises(KafkaUnavailable, match="within 0.1 s"):
        KafkaClient(KafkaAccess(), Clock(), connect).cluster(node.address, 0.06)


def test_dropped_packets_are_a_timeout_and_not_a_refusal() -> None:
    with socket.socket() as full, socket.socket() as first, socket.socket() as second:
        full.bind(("127.0.0.1", 0))
        full.listen(0)
        for one in (first, second):  # the kernel holds one, and drops the next
            one.setblocking(False)
            one.connect_ex(full.getsockname())
        ping = client().serves({1: full.getsockname()}, 1.0)[1]
    assert ping == ListenerStatus(False, reason="no connection within 1 s")


def test_local_socket_error_is_not_blamed_on_authentication(node: FakeKafka) -> None:
    broken = KafkaClient(KafkaAccess(), Clock(), lambda *_: socket.socket(type=socket.SOCK_DGRAM))
    assert broken.serves({1: ("k1", 9092)}, LONG)[1].reason == "Destination address required"
    with (
        pytest.raises(KafkaUnavailable, match="is not responding: Bad file descriptor$"),
        client().open(node.address, LONG) as session,
    ):
        session.close()
        session.ask(ApiVersionsRequest())


def test_over_ssh_is_advised_only_if_it_is_not_used() -> None:
    used = KafkaClient(
        KafkaAccess(), Clock(), lambda *_: socket.create_connection(("127.0.0.1", 1))
    )
    for ours, is_advised in ((client(), True), (used, False)):
        with pytest.raises(KafkaUnavailable, match="Connection refused") as failed:
            ours.cluster(("127.0.0.1", 1), LONG)
        assert ("add --over-ssh" in failed.value.advice) == is_advised


def test_dns_lookup_respects_the_deadline(monkeypatch: pytest.MonkeyPatch) -> None:
    answered = threading.Event()
    monkeypatch.setattr(socket, "getaddrinfo", lambda *_, **__: answered.wait(LONG))
    with pytest.raises(KafkaUnavailable, match="cannot resolve .* within 0.1 s"):
        client().cluster(("127.0.0.1", 9092), AT_ONCE)
    answered.set()


def test_connection_falls_back_to_the_second_address_of_a_name(node: FakeKafka) -> None:
    """localhost is ::1 and 127.0.0.1 on most machines; this node has the second alone."""
    address: Address = ("localhost", node.address[1])
    assert client().cluster(address, LONG).cluster_id == "fake-cluster"


def test_response_from_before_a_system_suspend_is_discarded(node: FakeKafka) -> None:
    times = [0.0]
    clock: Any = SimpleNamespace(now=lambda: sum(times))
    ours = KafkaClient(KafkaAccess(), clock)
    with ours.open(node.address, LONG):
        times.append(LONG + 2)  # a busy machine is this late
    with pytest.raises(KafkaUnavailable, match="is 3600 s old"), ours.open(node.address, LONG):
        times.append(3600)


def test_nothing_is_left_open_or_logged(node: FakeKafka, caplog: pytest.LogCaptureFixture) -> None:
    files = Path("/proc/self/fd")
    with FakeKafka(FakeState(behaviour="silent")) as silent, caplog.at_level(logging.INFO):
        client().cluster(node.address, LONG)
        before = len(list(files.iterdir()))
        for _ in range(5):
            client().cluster(node.address, LONG)
            with pytest.raises(KafkaUnavailable):
                client().cluster(silent.address, 0.1)
        time.sleep(0.1)
        assert len(list(files.iterdir())) <= before + 3
    assert caplog.records == []
