"""Which certificates in the nodes' key stores and trust stores cause a refusal or a warning."""

import time
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from cryptography import x509
from cryptography.x509.oid import ExtendedKeyUsageOID

from kafka_rolling_restart.model.severity import Severity
from kafka_rolling_restart.model.tls import Chain, NodeTls, Store, TlsListener
from kafka_rolling_restart.rules.certificates import (
    earliest_expiry,
    find_certificate_changes,
    find_distrust,
    find_newly_invalid,
    find_newly_unchecked,
    judge_node,
    without_overridden,
)
from tests.support.samples.certificates import CertificateAuthority, chain_of

DAY_S = 86400
INVALID = "certificate-not-valid"
AT_RISK = "certificate-at-risk"


@pytest.fixture
def ca(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path, days=900)


def issue_chain(
    ca: CertificateAuthority, days: int = 100, name: str = "broker", addresses: tuple[str, ...] = ()
) -> Chain:
    return chain_of(ca.issue(name, *addresses, days=days))


def node_with_certificate(chain: Chain, **fields: Any) -> NodeTls:
    listener = TlsListener("A", Store("the key store", "/keys", chain), **fields)
    return NodeTls((listener,), now=time.time())


@dataclass
class Codes:
    problems: list[str] = field(default_factory=list)
    warnings: list[str] = field(default_factory=list)


def verdict_codes(tls: NodeTls, severity: Severity = Severity.REFUSAL) -> Codes:
    verdict = judge_node(tls, severity=severity)
    return Codes(
        problems=[problem.code for problem in verdict.problems],
        warnings=[warning.code for warning in verdict.warnings],
    )


@pytest.mark.parametrize(
    ("days_from_now", "expected_codes"),
    [
        pytest.param(-4, Codes(problems=[INVALID]), id="not valid yet"),
        pytest.param(0, Codes(), id="100 days left"),
        pytest.param(69, Codes(), id="31 days left"),
        pytest.param(71, Codes(warnings=[AT_RISK]), id="29 days left"),
        pytest.param(101, Codes(problems=[INVALID]), id="expired"),
    ],
)
def test_validity_period_decides_the_problems_and_warnings(
    ca: CertificateAuthority, days_from_now: int, expected_codes: Codes
) -> None:
    """The certificate was issued 3 days ago. The warning begins 30 days before it expires."""
    tls = replace(
        node_with_certificate(issue_chain(ca, days=100)), now=time.time() + days_from_now * DAY_S
    )
    assert verdict_codes(tls) == expected_codes


@pytest.mark.parametrize(("days_from_now", "warnings"), [(0, []), (16, []), (18, [AT_RISK])])
def test_a_short_lived_certificate_is_at_risk_only_in_its_last_third(
    ca: CertificateAuthority, days_from_now: int, warnings: list[str]
) -> None:
    """The certificate was issued 3 days ago and expires in 27 days. The last third of its 30-day
    lifetime therefore begins 17 days from now."""
    chain = issue_chain(ca, days=27)
    tls = replace(node_with_certificate(chain), now=time.time() + days_from_now * DAY_S)
    assert verdict_codes(tls) == Codes(warnings=warnings)


def test_a_fresh_short_lived_certificate_does_not_hide_an_expiring_ca(tmp_path: Path) -> None:
    """On day 80, the broker's certificate is new, but its CA has only 20 days left."""
    issuer = CertificateAuthority(tmp_path, days=100)
    now = time.time() + 80 * DAY_S
    fresh_chain = chain_of(issuer.issue("broker", days=10, issued_in_days=80))
    without_ca = replace(node_with_certificate(fresh_chain), now=now)
    with_ca = replace(node_with_certificate(fresh_chain + chain_of(issuer.file)), now=now)

    assert verdict_codes(without_ca) == Codes()
    assert verdict_codes(with_ca) == Codes(warnings=[AT_RISK])


def test_an_expired_certificate_is_only_a_warning_if_the_restart_may_be_harmless(
    ca: CertificateAuthority,
) -> None:
    expired_chain = issue_chain(ca, days=-1)

    for tls in (
        # The node already serves the certificate, so a restart changes nothing.
        node_with_certificate(expired_chain, served=expired_chain),
        # The node uses the certificate only as a client.
        node_with_certificate(expired_chain, is_server=False),
    ):
        assert verdict_codes(tls) == Codes(warnings=[INVALID])
    # A task may replace the key store before the start.
    tls = node_with_certificate(expired_chain)
    assert verdict_codes(tls, Severity.WARNING) == Codes(warnings=[INVALID])
    # The restart is refused if it replaces a valid certificate, or if other nodes must accept
    # the expired one (`is_internal`).
    assert verdict_codes(node_with_certificate(expired_chain, served=issue_chain(ca))) == Codes(
        problems=[INVALID]
    )
    assert verdict_codes(
        node_with_certificate(expired_chain, served=expired_chain, is_internal=True)
    ) == Codes(problems=[INVALID])


@pytest.mark.parametrize("is_pinned_by_peer", [True, False])
def test_an_expired_certificate_between_nodes_must_be_in_every_trust_store(
    ca: CertificateAuthority, is_pinned_by_peer: bool
) -> None:
    """A node presents an expired certificate to its peer. Java accepts an expired certificate if
    the trust store contains that exact certificate ("pins" it). The tool therefore allows the
    restart only if the peer also pins the certificate."""

    def node_that_pins(chain: Chain, pinned: Chain) -> NodeTls:
        store = Store("the trust store", certificates=(*chain_of(ca.file), *pinned))
        return node_with_certificate(chain, served=chain, trust_store=store, is_internal=True)

    expired_chain = issue_chain(ca, days=-1)
    peers = [node_that_pins(issue_chain(ca), expired_chain if is_pinned_by_peer else ())]
    verdict = judge_node(node_that_pins(expired_chain, expired_chain), peers)

    assert [problem.code for problem in verdict.problems] == (
        [] if is_pinned_by_peer else [INVALID]
    )


def test_only_a_newly_served_invalid_certificate_stops_the_roll(ca: CertificateAuthority) -> None:
    valid_chain = issue_chain(ca)
    expired_chain = issue_chain(ca, days=-1)
    serves_expired = node_with_certificate(expired_chain, served=expired_chain)
    stores_valid = node_with_certificate(valid_chain)
    stores_expired_but_serves_valid = node_with_certificate(expired_chain, served=valid_chain)

    assert find_newly_invalid(before=stores_valid, after=serves_expired)
    assert find_newly_invalid(before=stores_expired_but_serves_valid, after=serves_expired)
    assert not find_newly_invalid(before=serves_expired, after=serves_expired)
    assert not find_newly_invalid(before=serves_expired, after=stores_valid)
    assert not find_newly_invalid(before=stores_valid, after=stores_expired_but_serves_valid)


def test_certificates_that_can_no_longer_be_read_are_reported(ca: CertificateAuthority) -> None:
    """Each call compares a node before and after its restart. The node is reported if its
    certificate could be checked before, but can no longer be checked."""
    valid_node = node_with_certificate(issue_chain(ca))
    expired_chain = issue_chain(ca, days=-1)
    unreadable_node = NodeTls((TlsListener("A", rejection="no such file"),))

    for after in (
        NodeTls(unchecked="timed out"),
        unreadable_node,
        # The stored certificate has expired, and the served one could not be read.
        node_with_certificate(expired_chain),
    ):
        assert find_newly_unchecked(valid_node, after)
    # A certificate that can still be read is not reported here, even if it has expired.
    assert not find_newly_unchecked(valid_node, valid_node)
    assert not find_newly_unchecked(
        valid_node, node_with_certificate(expired_chain, served=expired_chain)
    )
    # The plan has already warned about a store that was unreadable before the restart.
    assert not find_newly_unchecked(unreadable_node, unreadable_node)
    # A check that succeeds and finds no TLS listener is not reported.
    assert not find_newly_unchecked(valid_node, NodeTls())


def test_an_expired_issuer_is_a_warning(ca: CertificateAuthority, tmp_path: Path) -> None:
    issuer = CertificateAuthority(tmp_path, "issuer", parent=ca, days=-1)
    assert verdict_codes(
        node_with_certificate(issue_chain(issuer) + chain_of(issuer.file))
    ) == Codes(warnings=[AT_RISK])


def test_a_certificate_that_cannot_be_parsed_is_unchecked() -> None:
    verdict = judge_node(node_with_certificate((b"garbage",)))
    assert verdict.unchecked
    assert not verdict.problems


@pytest.mark.parametrize(
    ("name", "addresses", "host", "is_covered"),
    [
        ("kafka1.example", (), "Kafka1.example", True),
        ("kafka1.example", (), "kafka2.example", False),
        ("kafka1.example", (), "kafka10.example", False),
        ("kafka*-eu.example", (), "kafka1-eu.example", True),
        ("kafka*-eu.example", (), "kafka1-us.example", False),
        ("kafka*-eu.example", (), "proxy1-eu.example", False),
        ("*.example", (), "kafka1.example", True),
        ("*.example", (), "kafka1.eu.example", False),
        ("kafka1", ("127.0.0.1",), "127.0.0.1", True),
        ("kafka", ("kafka1.example", "kafka2.example"), "kafka2.example", True),
        ("kafka2.example", ("kafka1.example",), "kafka2.example", False),
        ("127.0.0.1", (), "127.0.0.1", False),
    ],
)
def test_certificate_that_does_not_cover_the_advertised_host_is_a_warning(
    ca: CertificateAuthority, name: str, addresses: tuple[str, ...], host: str, is_covered: bool
) -> None:
    """`name` is the certificate's common name, and `addresses` are its alternative names. An IP
    address is covered only by those."""
    tls = node_with_certificate(
        issue_chain(ca, days=100, name=name, addresses=addresses), advertised_host=host
    )
    assert verdict_codes(tls) == Codes(warnings=[] if is_covered else [AT_RISK])


def voter(chain: Chain, is_newer: bool = True, **fields: Any) -> NodeTls:
    usual = {"advertised_host": "127.0.0.1", "is_for_quorum": True, "is_host_verified": True}
    store = Store("the key store", "/keys", chain, is_newer=is_newer)
    return NodeTls((TlsListener("C", store, **(usual | fields)),), time.time())


@pytest.mark.parametrize(
    ("served_name", "fields", "verdict"),
    [
        ("127.0.0.1", {}, "refused"),
        ("127.0.0.1", {"is_newer": False}, "refused"),  # the file names another store
        ("127.0.0.1", {"is_host_verified": False}, "urgent"),
        ("127.0.0.1", {"is_for_quorum": False}, "routine"),
        ("localhost", {}, "routine"),
        (None, {}, "urgent"),
        (None, {"is_newer": False}, "routine"),
    ],
)
def test_voter_is_refused_only_if_its_new_certificate_loses_a_verified_address(
    ca, served_name, fields, verdict
):
    served = issue_chain(ca, addresses=(served_name,)) if served_name else ()

    result = judge_node(voter(issue_chain(ca, addresses=("localhost",)), served=served, **fields))

    (finding,) = (*result.problems, *result.warnings)
    assert finding.code == (INVALID if verdict == "refused" else AT_RISK)
    assert bool(result.problems) is (verdict == "refused")
    assert finding.is_urgent is ("QUORUM" in finding.text) is (verdict != "routine")


def test_voter_that_a_task_leaves_without_its_address_is_invalid(ca):
    sound = issue_chain(ca, addresses=("127.0.0.1",))
    faulty = issue_chain(ca, addresses=("localhost",))

    assert find_newly_invalid(voter(sound), voter(faulty))
    assert find_newly_invalid(voter(faulty, served=sound), voter(faulty))
    assert not find_newly_invalid(voter(faulty, served=sound), voter(sound))
    assert not find_newly_invalid(voter(faulty), voter(faulty))
    assert not find_newly_invalid(voter(sound), voter(faulty, served=sound))
    assert not find_newly_invalid(voter(sound), voter(faulty, is_host_verified=False))
    assert not find_newly_invalid(voter(sound), voter(()))
    assert not find_newly_invalid(NodeTls(), voter(faulty))
    wildcard = issue_chain(ca, name="*")  # it would match even the empty name of an unknown host
    assert not find_newly_invalid(voter(wildcard), voter(faulty, advertised_host=""))


PASSWORDS_AND_TYPE = {
    "listener.name.a.ssl.key.password": None,
    "listener.name.a.ssl.keystore.password": None,
    "listener.name.a.ssl.keystore.type": "PKCS12",
}


@pytest.mark.parametrize(
    ("dynamic_settings", "is_checked"),
    [
        ({"listener.name.a.ssl.keystore.location": "/other"}, False),
        ({"listener.name.a.ssl.keystore.key": None}, False),
        ({"listener.name.a.ssl.keystore.location": "/other", **PASSWORDS_AND_TYPE}, False),
        ({"listener.name.a.ssl.keystore.location": "/keys", **PASSWORDS_AND_TYPE}, True),
        ({"listener.name.a.ssl.key.password": None}, True),
        ({"listener.name.a.ssl.keystore.location": "/./keys"}, True),
        ({"listener.name.a.ssl.keystore.location": "/keys"}, True),
        ({"listener.name.b.ssl.keystore.location": "/other"}, True),
    ],
)
def test_store_overridden_by_a_dynamic_setting_is_unchecked(
    ca: CertificateAuthority, dynamic_settings: dict[str, str | None], is_checked: bool
) -> None:
    """Listener A has an expired certificate in the key store /keys. The tool skips that store if a
    dynamic setting names another one. A setting that names the same file, a password, a type, or
    another listener does not override the store. The tool then reports the expiry."""
    tls = node_with_certificate(issue_chain(ca, days=-1))
    verdict = judge_node(without_overridden(tls, dynamic_settings))

    assert bool(verdict.problems) is is_checked
    assert bool(verdict.unchecked) is not is_checked


def test_dynamic_inline_key_overrides_the_expired_inline_key_of_the_file(ca):
    tls = node_with_listener(key_store=Store("the key store", "", issue_chain(ca, days=-1)))

    verdict = judge_node(without_overridden(tls, {"listener.name.a.ssl.keystore.key": None}))

    assert not verdict.problems
    assert verdict.unchecked


def test_dynamic_password_may_open_a_store_that_the_file_cannot():
    tls = node_with_certificate((), rejection="keystore password was incorrect")

    assert verdict_codes(without_overridden(tls, PASSWORDS_AND_TYPE)) == Codes(warnings=[BROKEN])


def test_dynamic_password_does_not_override_a_trust_store_that_is_too_large_to_report(ca):
    store = Store("the trust store", "/trusted", is_too_large=True)
    tls = node_with_certificate(issue_chain(ca), trust_store=store)

    assert without_overridden(tls, {"listener.name.a.ssl.truststore.password": None}) == tls


@pytest.mark.parametrize("store", ["keystore", "truststore"])
def test_note_about_an_overridden_store_names_the_one_in_use(
    ca: CertificateAuthority, store: str
) -> None:
    tls = node_with_certificate(issue_chain(ca))
    in_effect = without_overridden(tls, {f"listener.name.a.ssl.{store}.location": "/other"})

    (note,) = judge_node(in_effect).unchecked

    assert "/other is in use" in note


def test_earliest_expiry_is_found_across_nodes(ca: CertificateAuthority) -> None:
    nodes = {
        1: node_with_certificate(issue_chain(ca, days=100)),
        2: node_with_certificate(issue_chain(ca, days=50)),
        3: NodeTls(),
    }
    expiry = earliest_expiry(nodes)

    assert expiry is not None
    assert expiry.node_id == 2


def internal_node(
    chain: Chain, trusts: list[CertificateAuthority], is_newer: bool = False, **fields: Any
) -> NodeTls:
    trusted = tuple(chain_of(ca.file)[0] for ca in trusts)
    store = Store("the trust store", certificates=trusted, is_newer=is_newer)
    return node_with_certificate(chain, trust_store=store, **{"is_internal": True, **fields})


def distrusted_node_ids(*nodes: NodeTls) -> list[int]:
    """Number the nodes from 1, and return those whose certificate a peer would reject."""
    warnings = find_distrust(dict(enumerate(nodes, 1)))
    return [node_id for node_id in warnings if warnings[node_id]]


def test_a_ca_is_rotated_in_two_rolls(ca: CertificateAuthority, tmp_path: Path) -> None:
    """The first roll adds the new CA to the trust stores, and the second replaces the certificates.
    `distrusted_node_ids` numbers its nodes from 1, and returns those that a peer would reject."""
    new_ca = CertificateAuthority(tmp_path, "new", days=900)
    old_chain = issue_chain(ca)
    new_chain = issue_chain(new_ca)
    # With is_newer, the trust store has changed since the node started.
    first_roll = internal_node(old_chain, trusts=[ca, new_ca], is_newer=True, served=old_chain)
    second_roll = internal_node(new_chain, trusts=[ca, new_ca], served=old_chain)
    both_at_once = internal_node(new_chain, trusts=[ca, new_ca], is_newer=True, served=old_chain)
    without_old_ca = internal_node(new_chain, trusts=[new_ca], served=old_chain)

    assert distrusted_node_ids(first_roll, first_roll) == []
    assert distrusted_node_ids(second_roll, second_roll) == []
    # A peer that still runs with its old trust store would reject the new certificate.
    assert distrusted_node_ids(both_at_once, both_at_once) == [1, 2]
    # A restarted peer would reject the old certificate, which the other node still serves.
    assert distrusted_node_ids(without_old_ca, without_old_ca) == [1, 2]
    # Node 2 missed the first roll, so it rejects the new certificate of node 1.
    assert distrusted_node_ids(
        internal_node(new_chain, trusts=[ca, new_ca]), internal_node(old_chain, trusts=[ca])
    ) == [1]


def test_listeners_with_the_same_distrust_share_a_warning(
    ca: CertificateAuthority, tmp_path: Path
) -> None:
    """Both listeners of node 1, A and B, have a certificate from a CA that node 2 does
    not trust."""

    def with_two_listeners(chain: Chain) -> NodeTls:
        (listener,) = internal_node(chain, trusts=[ca]).listeners
        return NodeTls((listener, replace(listener, name="B")))

    foreign_chain = issue_chain(CertificateAuthority(tmp_path, "other"))
    warnings = find_distrust(
        {1: with_two_listeners(foreign_chain), 2: with_two_listeners(issue_chain(ca))}
    )

    assert [len(warnings[1]), len(warnings[2])] == [1, 0]
    assert "A, B" in warnings[1][0].text


def test_a_new_ca_with_the_old_name_is_not_trusted(
    ca: CertificateAuthority, tmp_path: Path
) -> None:
    """Both CAs have the default name. Only the first node (id 1) has a certificate from
    the new CA."""
    (tmp_path / "new").mkdir()
    ca_with_same_name = CertificateAuthority(tmp_path / "new")
    assert distrusted_node_ids(
        internal_node(issue_chain(ca_with_same_name), trusts=[ca]),
        internal_node(issue_chain(ca), trusts=[ca]),
    ) == [1]


def test_only_certificates_that_a_peer_verifies_must_be_trusted(
    ca: CertificateAuthority, tmp_path: Path
) -> None:
    foreign_chain = issue_chain(CertificateAuthority(tmp_path, "other"))
    # Nodes do not connect to each other's client-facing listeners.
    client_facing_node = internal_node(foreign_chain, trusts=[ca], is_internal=False)
    assert distrusted_node_ids(client_facing_node, client_facing_node) == []

    # This broker (node 1) connects as a client, so it is verified only if its peer requires that.
    broker = internal_node(foreign_chain, trusts=[ca], is_server=False)
    assert distrusted_node_ids(broker, internal_node(issue_chain(ca), trusts=[ca])) == []
    assert distrusted_node_ids(
        broker, internal_node(issue_chain(ca), trusts=[ca], requires_client_certificate=True)
    ) == [1]


def test_expiry_is_urgent_but_a_wrong_name_is_not(ca: CertificateAuthority) -> None:
    """The certificate expires soon and does not match the advertised host. An urgent warning makes
    cron send mail on every roll. The wrong name does not justify that, because it is harmless to
    clients that do not verify host names."""
    # The certificate is for the host "broker", and has 10 of its 100 days left.
    tls = replace(
        node_with_certificate(issue_chain(ca), advertised_host="other"),
        now=time.time() + 90 * DAY_S,
    )
    expiry_warning, name_warning = judge_node(tls).warnings

    assert expiry_warning.is_urgent is True
    assert name_warning.is_urgent is False


BROKEN = "configuration-broken"
NO_KEY = NodeTls((TlsListener("A", handshake_failure="no authentication scheme"),))
REJECTED = NodeTls((TlsListener("A", Store("the key store", "/keys"), rejection="no such file"),))
OTHER_STORE = {"listener.name.a.ssl.keystore.location": "/other"}


@pytest.mark.parametrize(
    ("tls", "dynamic_settings", "expected_codes"),
    [
        pytest.param(NO_KEY, {}, Codes(problems=[BROKEN]), id="no key"),
        pytest.param(NO_KEY, OTHER_STORE, Codes(), id="no key, but a dynamic store"),
        pytest.param(NO_KEY, None, Codes(warnings=[BROKEN]), id="no key, dynamic settings unknown"),
        pytest.param(REJECTED, {}, Codes(problems=[BROKEN]), id="rejected store"),
        pytest.param(
            REJECTED, None, Codes(problems=[BROKEN]), id="rejected store, dynamic settings unknown"
        ),
        pytest.param(
            REJECTED,
            OTHER_STORE,
            Codes(warnings=[BROKEN]),
            id="rejected store, but a dynamic store",
        ),
    ],
)
def test_failed_listener_is_refused_unless_a_dynamic_store_may_replace_its_own(
    tls: NodeTls, dynamic_settings: dict[str, str | None] | None, expected_codes: Codes
) -> None:
    """The properties file gives a listener no key store (NO_KEY), or a store that Kafka cannot load
    (REJECTED). Both are problems, which block the restart.

    Neither blocks the restart if a dynamic setting supplies another store (OTHER_STORE). If the
    dynamic settings are unknown (None), they may supply a missing store, so NO_KEY is only a
    warning."""
    assert verdict_codes(without_overridden(tls, dynamic_settings)) == expected_codes


def test_expired_inter_broker_certificate_keeps_its_own_code(ca: CertificateAuthority) -> None:
    """Kafka rejects an expired inter-broker certificate. The tool normally reports a rejection as
    "configuration-broken". Here, it reports only the invalid certificate, because that is the more
    specific cause."""
    tls = node_with_certificate(
        issue_chain(ca, days=-1), is_internal=True, rejection="PKIX path validation failed"
    )
    assert verdict_codes(tls) == Codes(problems=[INVALID])


@pytest.mark.parametrize("is_required", [True, False])
def test_controller_certificate_needs_the_client_auth_usage(
    ca: CertificateAuthority, is_required: bool
) -> None:
    """The controller's certificate is valid only for server authentication. Controllers also
    connect to each other as clients, so the tool warns if the listener requires a client
    certificate."""
    chain = chain_of(ca.issue("controller", usage=ExtendedKeyUsageOID.SERVER_AUTH))
    tls = node_with_certificate(chain, is_internal=True, requires_client_certificate=is_required)
    assert verdict_codes(tls) == Codes(warnings=[AT_RISK] if is_required else [])


def test_certificate_that_is_itself_in_the_trust_store_needs_no_ca(ca):
    chain = issue_chain(ca)
    store = Store("the trust store", certificates=chain[:1])
    node = node_with_certificate(chain, trust_store=store, is_internal=True)

    assert distrusted_node_ids(node, node) == []


def node_with_listener(name: str = "A", **fields: Any) -> NodeTls:
    return NodeTls((TlsListener(name, **fields),))


def trust_store(*certificates: bytes) -> Store:
    return Store("the trust store", certificates=certificates)


def test_certificate_is_valid_in_its_first_and_last_second(ca):
    chain = issue_chain(ca)
    certificate = x509.load_der_x509_certificate(chain[0])
    start = certificate.not_valid_before_utc.timestamp()
    end = certificate.not_valid_after_utc.timestamp()
    tls = node_with_certificate(chain)

    for now, expected_codes in (
        (start - 1, Codes(problems=[INVALID])),
        (start, Codes()),
        (end - 30 * DAY_S, Codes(warnings=[AT_RISK])),
        (end, Codes(warnings=[AT_RISK])),
        (end + 1, Codes(problems=[INVALID])),
    ):
        assert verdict_codes(replace(tls, now=now)) == expected_codes
    assert "expires on" in judge_node(replace(tls, now=end)).warnings[0].text


@pytest.mark.parametrize(("ca_days", "subject"), [(95, "a CA"), (105, "the")])
def test_warning_names_the_certificate_that_expires_first(tmp_path, ca_days, subject):
    issuer = CertificateAuthority(tmp_path, days=ca_days)
    tls = node_with_certificate(issue_chain(issuer, days=100) + chain_of(issuer.file))
    (warning,) = judge_node(replace(tls, now=tls.now + 90 * DAY_S)).warnings

    assert warning.text.startswith(f"listener A: {subject} certificate")


@pytest.mark.parametrize(
    "peer",
    [
        pytest.param(node_with_listener(), id="no trust store"),
        pytest.param(node_with_listener(trust_store=trust_store()), id="unknown trust store"),
        pytest.param(node_with_listener("B", trust_store=trust_store(b"ca")), id="other listener"),
    ],
)
def test_pinned_expired_certificate_is_allowed_unless_a_peer_is_known_to_reject_it(ca, peer):
    chain = issue_chain(ca, days=-1)
    store = trust_store(*chain)
    tls = node_with_certificate(chain, served=chain, trust_store=store, is_internal=True)
    verdict = judge_node(tls, [peer])

    assert verdict.problems == ()
    assert "already serves it" in verdict.warnings[0].text


@pytest.mark.parametrize(
    ("is_too_large", "is_internal", "is_unchecked"),
    [(True, True, True), (True, False, False), (False, True, False)],
)
def test_large_trust_store_is_unchecked_only_between_nodes(is_too_large, is_internal, is_unchecked):
    store = Store("the trust store", is_too_large=is_too_large)
    verdict = judge_node(node_with_listener(trust_store=store, is_internal=is_internal))

    assert bool(verdict.unchecked) is is_unchecked
    assert verdict.problems == ()


def test_rejected_store_is_not_also_reported_as_unparsable():
    assert judge_node(REJECTED).unchecked == ()


@pytest.mark.parametrize(
    ("after", "reason"),
    [
        (REJECTED, "no such file"),
        (NO_KEY, "no authentication scheme"),
        (replace(node_with_listener(), unchecked="timed out"), "timed out"),
        (node_with_listener(), "no certificate that we can read"),
    ],
)
def test_newly_unchecked_certificate_is_reported_with_its_cause(ca, after, reason):
    assert reason in find_newly_unchecked(node_with_certificate(issue_chain(ca)), after)


def test_node_that_serves_no_certificate_is_not_newly_unchecked(ca):
    client = node_with_certificate(issue_chain(ca, days=-1), is_server=False)

    assert find_newly_unchecked(client, client) == ""
    assert find_newly_unchecked(NodeTls(), NodeTls(unchecked="timed out")) == ""


def test_rejected_store_without_an_override_does_not_mention_one():
    assert without_overridden(REJECTED, {}, is_kraft=True) == REJECTED


def test_dynamic_store_adds_no_rejection():
    assert verdict_codes(without_overridden(NO_KEY, OTHER_STORE, is_kraft=True)) == Codes()


def test_unknown_dynamic_settings_do_not_hide_why_a_failure_is_harmless():
    tls = node_with_listener(handshake_failure="no key", excuse="It already fails today")
    (warning,) = judge_node(without_overridden(tls, None)).warnings

    assert warning.text.endswith("It already fails today")


@pytest.mark.parametrize(
    ("tls", "expected_codes"),
    [(REJECTED, Codes(warnings=[BROKEN])), (NO_KEY, Codes(problems=[BROKEN]))],
)
def test_dynamic_trust_store_may_fix_a_rejection_but_not_a_missing_key(tls, expected_codes):
    dynamic_settings = {"listener.name.a.ssl.truststore.location": "/other"}
    assert verdict_codes(without_overridden(tls, dynamic_settings)) == expected_codes


def test_plan_lists_a_certificate_only_if_it_is_known_to_change(ca, tmp_path):
    old_chain = issue_chain(ca)
    for served, stored, expected_notes in (
        (old_chain, old_chain, []),
        ((), old_chain, []),
        (old_chain, (), []),
        (old_chain, issue_chain(ca), [""]),
        (old_chain, issue_chain(CertificateAuthority(tmp_path, "new")), ["from a new issuer"]),
    ):
        changes = find_certificate_changes(node_with_certificate(stored, served=served))
        assert [change.note for change in changes] == expected_notes


@pytest.mark.parametrize(
    "fields",
    [
        {"rejection": "wrong usage", "is_internal": True, "requires_client_certificate": True},
        {"handshake_failure": "no cipher suites in common", "advertised_host": "other"},
    ],
    ids=["rejection", "handshake"],
)
def test_failed_listener_with_a_valid_certificate_is_refused_without_more_warnings(ca, fields):
    chain = chain_of(ca.issue("broker", usage=ExtendedKeyUsageOID.SERVER_AUTH))
    assert verdict_codes(node_with_certificate(chain, **fields)) == Codes(problems=[BROKEN])


@pytest.mark.parametrize(("store", "is_blamed"), [(None, True), (Store("the key store"), False)])
def test_failed_handshake_is_blamed_on_the_key_store_only_if_it_is_missing(store, is_blamed):
    (problem,) = judge_node(node_with_listener(key_store=store, handshake_failure="alert")).problems
    assert ("no key store" in problem.text) is is_blamed


@pytest.mark.parametrize(
    ("usage", "is_internal", "peer_listener", "has_warning"),
    [
        pytest.param(ExtendedKeyUsageOID.SERVER_AUTH, True, "A", True, id="only for servers"),
        pytest.param(None, True, "A", False, id="any usage"),
        pytest.param(ExtendedKeyUsageOID.SERVER_AUTH, False, "A", False, id="client-facing"),
        pytest.param(ExtendedKeyUsageOID.SERVER_AUTH, True, "B", False, id="other listener"),
    ],
)
def test_peer_may_require_the_client_auth_usage(ca, usage, is_internal, peer_listener, has_warning):
    tls = node_with_certificate(chain_of(ca.issue("broker", usage=usage)), is_internal=is_internal)
    peer = node_with_listener(peer_listener, requires_client_certificate=True)

    assert bool(judge_node(tls, [peer]).warnings) is has_warning


@pytest.mark.parametrize("store", [None, trust_store(b"garbage")], ids=["none", "unparsable"])
def test_peer_with_unknown_stores_neither_distrusts_nor_is_distrusted(ca, store):
    peer = node_with_listener(trust_store=store, is_internal=True)
    assert distrusted_node_ids(internal_node(issue_chain(ca), trusts=[ca]), peer) == []


def test_distrust_warning_names_only_the_peers_that_verify_the_certificate(ca, tmp_path):
    """No node trusts the certificate. Brokers connect to the controller, but not to each other."""
    chain = issue_chain(CertificateAuthority(tmp_path, "other"))
    controller = internal_node(chain, trusts=[ca], requires_client_certificate=True)
    broker = internal_node(chain, trusts=[ca], requires_client_certificate=True, is_server=False)

    warnings = find_distrust({1: broker, 2: broker, 9: controller})

    assert "trust store of node 9, so" in warnings[1][0].text
    assert "trust store of nodes 1, 2, so" in warnings[9][0].text


@pytest.mark.parametrize(
    ("listener", "is_urgent"),
    [
        (TlsListener("A", rejection="no"), True),
        (TlsListener("A", handshake_failure="no"), True),
        (TlsListener("A", rejection="no", excuse="It may be overridden"), True),
        (TlsListener("A", handshake_failure="no", excuse="It fails today"), False),
    ],
)
def test_warning_about_a_store_is_urgent_if_the_restart_may_break_it(listener, is_urgent):
    verdict = judge_node(NodeTls((listener,)), severity=Severity.REFUSAL_IF_IT_REMAINS)

    assert [warning.is_urgent for warning in verdict.warnings] == [is_urgent]
