"""What the certificates in the nodes' stores mean for a roll."""

import time
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from cryptography.x509.oid import ExtendedKeyUsageOID

from kafka_rolling_restart.model.tls import Chain, NodeTls, Store, TlsListener
from kafka_rolling_restart.rules.certificates import (
    earliest_expiry,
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


def issue(
    ca: CertificateAuthority, days: int = 100, name: str = "broker", *addresses: str
) -> Chain:
    return chain_of(ca.issue(name, *addresses, days=days))


def node(chain: Chain, **fields: Any) -> NodeTls:
    listener = TlsListener("A", Store("the key store", "/keys", chain), **fields)
    return NodeTls((listener,), now=time.time())


def codes(tls: NodeTls) -> tuple[list[str], list[str]]:
    """Return the codes of the refusals, and of the warnings."""
    verdict = judge_node(tls)
    return [p.code for p in verdict.problems], [w.code for w in verdict.warnings]


@pytest.mark.parametrize(
    ("days_from_now", "expected"),
    [
        (-4, ([INVALID], [])),
        (0, ([], [])),
        (69, ([], [])),
        (71, ([], [AT_RISK])),
        (101, ([INVALID], [])),
    ],
)
def test_validity_period_decides_the_problems_and_warnings(
    ca: CertificateAuthority, days_from_now: int, expected: object
) -> None:
    assert codes(replace(node(issue(ca)), now=time.time() + days_from_now * DAY_S)) == expected


@pytest.mark.parametrize(("days_from_now", "warnings"), [(0, []), (16, []), (18, [AT_RISK])])
def test_a_short_lived_certificate_is_at_risk_only_in_its_last_third(
    ca: CertificateAuthority, days_from_now: int, warnings: list[str]
) -> None:
    chain = issue(ca, days=27)  # it was issued 3 days ago
    assert codes(replace(node(chain), now=time.time() + days_from_now * DAY_S)) == ([], warnings)


def test_a_fresh_short_lived_certificate_does_not_hide_an_expiring_ca(tmp_path: Path) -> None:
    issuer = CertificateAuthority(tmp_path, days=100)
    now = time.time() + 80 * DAY_S
    fresh = chain_of(issuer.issue("broker", days=10, issued_in_days=80))
    assert codes(replace(node(fresh), now=now)) == ([], [])
    assert codes(replace(node(fresh + chain_of(issuer.file)), now=now)) == ([], [AT_RISK])


def test_an_expired_certificate_is_only_a_warning_if_the_harm_is_not_certain(
    ca: CertificateAuthority,
) -> None:
    expired = issue(ca, -1)
    for tls in (
        node(expired, served=expired),
        node(expired, is_server=False),
        replace(node(expired), may_change=True),
    ):
        assert codes(tls) == ([], [INVALID])
    assert codes(node(expired, served=issue(ca))) == ([INVALID], [])
    assert codes(node(expired, served=expired, is_internal=True)) == ([INVALID], [])


@pytest.mark.parametrize("peer_pins_it", [True, False])
def test_an_expired_certificate_between_nodes_must_be_in_every_trust_store(
    ca: CertificateAuthority, peer_pins_it: bool
) -> None:
    def pinning(chain: Chain, pinned: Chain) -> NodeTls:
        store = Store("the trust store", certificates=(*chain_of(ca.file), *pinned))
        return node(chain, served=chain, trust_store=store, is_internal=True)

    expired = issue(ca, -1)
    peers = [pinning(issue(ca), expired if peer_pins_it else ())]
    verdict = judge_node(pinning(expired, expired), peers)
    assert [problem.code for problem in verdict.problems] == ([] if peer_pins_it else [INVALID])


def test_only_a_newly_served_invalid_certificate_stops_the_roll(ca: CertificateAuthority) -> None:
    valid = issue(ca)
    expired = issue(ca, -1)
    serves_expired = node(expired, served=expired)
    assert find_newly_invalid(node(valid), serves_expired)
    assert find_newly_invalid(node(expired, served=valid), serves_expired)
    assert not find_newly_invalid(serves_expired, serves_expired)
    assert not find_newly_invalid(serves_expired, node(valid))
    assert not find_newly_invalid(node(valid), node(expired, served=valid))


def test_certificates_that_can_no_longer_be_read_are_reported(ca: CertificateAuthority) -> None:
    valid = node(issue(ca))
    expired = issue(ca, -1)
    unopened = NodeTls((TlsListener("A", rejection="no such file"),))
    for after in (NodeTls(unchecked="timed out"), unopened, node(expired)):
        assert find_newly_unchecked(valid, after)
    assert not find_newly_unchecked(valid, valid)
    assert not find_newly_unchecked(valid, node(expired, served=expired))
    assert not find_newly_unchecked(unopened, unopened)  # the plan has listed it
    assert not find_newly_unchecked(valid, NodeTls())  # the check ran, and found no TLS listener


def test_an_expired_issuer_is_a_warning(ca: CertificateAuthority, tmp_path: Path) -> None:
    issuer = CertificateAuthority(tmp_path, "issuer", above=ca, days=-1)
    assert codes(node(issue(issuer) + chain_of(issuer.file))) == ([], [AT_RISK])


def test_a_certificate_that_cannot_be_parsed_is_unchecked() -> None:
    verdict = judge_node(node((b"garbage",)))
    assert verdict.unchecked and not verdict.problems


@pytest.mark.parametrize(
    ("name", "addresses", "host", "is_covered"),
    [
        ("kafka1.example", (), "Kafka1.example", True),
        ("kafka1.example", (), "kafka2.example", False),
        ("*.example", (), "kafka1.example", True),
        ("*.example", (), "kafka1.eu.example", False),
        ("kafka1", ("127.0.0.1",), "127.0.0.1", True),
        ("127.0.0.1", (), "127.0.0.1", False),
    ],
)
def test_certificate_that_does_not_cover_the_advertised_host_is_a_warning(
    ca: CertificateAuthority, name: str, addresses: tuple[str, ...], host: str, is_covered: bool
) -> None:
    tls = node(issue(ca, 100, name, *addresses), advertised_host=host)
    assert codes(tls) == ([], [] if is_covered else [AT_RISK])


@pytest.mark.parametrize(
    ("dynamic", "is_checked"),
    [
        ({"listener.name.a.ssl.keystore.location": "/other"}, False),
        ({"listener.name.a.ssl.key.password": None}, False),
        ({"listener.name.a.ssl.keystore.location": "/keys"}, True),
        ({"listener.name.b.ssl.keystore.location": "/other"}, True),
    ],
)
def test_store_overridden_by_a_dynamic_setting_is_unchecked(
    ca: CertificateAuthority, dynamic: dict[str, str | None], is_checked: bool
) -> None:
    verdict = judge_node(without_overridden(node(issue(ca, -1)), dynamic))
    assert (bool(verdict.problems), bool(verdict.unchecked)) == (is_checked, not is_checked)


def test_earliest_expiry_is_found_across_nodes(ca: CertificateAuthority) -> None:
    expiry = earliest_expiry({1: node(issue(ca)), 2: node(issue(ca, 50)), 3: NodeTls()})
    assert expiry is not None and expiry.node_id == 2


def peer(
    chain: Chain, *cas: CertificateAuthority, is_newer: bool = False, **fields: Any
) -> NodeTls:
    trusted = tuple(chain_of(ca.file)[0] for ca in cas)
    store = Store("the trust store", certificates=trusted, is_newer=is_newer)
    return node(chain, trust_store=store, **{"is_internal": True, **fields})


def distrusted(*nodes: NodeTls) -> list[int]:
    warnings = find_distrust(dict(enumerate(nodes, 1)))
    return [node_id for node_id in warnings if warnings[node_id]]


def test_a_ca_is_rotated_in_two_rolls(ca: CertificateAuthority, tmp_path: Path) -> None:
    new_ca = CertificateAuthority(tmp_path, "new", days=900)
    old, new = issue(ca), issue(new_ca)
    first_roll = peer(old, ca, new_ca, is_newer=True, served=old)
    second_roll = peer(new, ca, new_ca, served=old)
    both_at_once = peer(new, ca, new_ca, is_newer=True, served=old)
    without_old_ca = peer(new, new_ca, served=old)
    assert distrusted(first_roll, first_roll) == []
    assert distrusted(second_roll, second_roll) == []
    assert distrusted(both_at_once, both_at_once) == [1, 2]
    assert distrusted(without_old_ca, without_old_ca) == [1, 2]
    assert distrusted(peer(new, ca, new_ca), peer(old, ca)) == [1]


def test_listeners_with_the_same_distrust_share_a_warning(
    ca: CertificateAuthority, tmp_path: Path
) -> None:
    def with_two_listeners(chain: Chain) -> NodeTls:
        (listener,) = peer(chain, ca).listeners
        return NodeTls((listener, replace(listener, name="B")))

    foreign = issue(CertificateAuthority(tmp_path, "other"))
    warnings = find_distrust({1: with_two_listeners(foreign), 2: with_two_listeners(issue(ca))})
    assert [len(warnings[1]), len(warnings[2])] == [1, 0]
    assert "A, B" in warnings[1][0].text


def test_a_new_ca_with_the_old_name_is_not_trusted(
    ca: CertificateAuthority, tmp_path: Path
) -> None:
    (tmp_path / "new").mkdir()
    namesake = CertificateAuthority(tmp_path / "new")
    assert distrusted(peer(issue(namesake), ca), peer(issue(ca), ca)) == [1]


def test_only_certificates_that_a_peer_verifies_must_be_trusted(
    ca: CertificateAuthority, tmp_path: Path
) -> None:
    foreign = issue(CertificateAuthority(tmp_path, "other"))
    for_clients = peer(foreign, ca, is_internal=False)
    assert distrusted(for_clients, for_clients) == []
    broker = peer(foreign, ca, is_server=False)
    assert distrusted(broker, peer(issue(ca), ca)) == []
    assert distrusted(broker, peer(issue(ca), ca, requires_client_certificate=True)) == [1]


def test_expiry_is_urgent_but_a_wrong_name_is_not(ca: CertificateAuthority) -> None:
    """Clients may not verify names, and cron would send the same mail after every roll."""
    tls = replace(node(issue(ca), advertised_host="other"), now=time.time() + 90 * DAY_S)
    assert [warning.is_urgent for warning in judge_node(tls).warnings] == [True, False]


BROKEN = "configuration-broken"
NO_KEY = NodeTls((TlsListener("A", handshake_failure="no authentication scheme"),))
REJECTED = NodeTls((TlsListener("A", Store("the key store", "/keys"), rejection="no such file"),))
OTHER_STORE = {"listener.name.a.ssl.keystore.location": "/other"}


@pytest.mark.parametrize(
    ("tls", "dynamic", "expected"),
    [
        (NO_KEY, {}, ([BROKEN], [])),
        (NO_KEY, OTHER_STORE, ([], [])),
        (NO_KEY, None, ([], [BROKEN])),
        (REJECTED, {}, ([BROKEN], [])),
        (REJECTED, None, ([BROKEN], [])),
        (REJECTED, OTHER_STORE, ([], [BROKEN])),
    ],
)
def test_failed_listener_is_refused_unless_a_dynamic_store_may_replace_its_own(
    tls: NodeTls, dynamic: dict[str, str | None] | None, expected: object
) -> None:
    assert codes(without_overridden(tls, dynamic)) == expected


def test_expired_inter_broker_certificate_keeps_its_own_code(ca: CertificateAuthority) -> None:
    tls = node(issue(ca, -1), is_internal=True, rejection="PKIX path validation failed")
    assert codes(tls) == ([INVALID], [])


@pytest.mark.parametrize("is_required", [True, False])
def test_controller_certificate_needs_the_client_auth_usage(
    ca: CertificateAuthority, is_required: bool
) -> None:
    chain = chain_of(ca.issue("controller", usage=ExtendedKeyUsageOID.SERVER_AUTH))
    tls = node(chain, is_internal=True, requires_client_certificate=is_required)
    assert codes(tls) == ([], [AT_RISK] * is_required)
