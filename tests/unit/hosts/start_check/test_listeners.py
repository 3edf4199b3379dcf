"""Parsing a node's TLS listeners from the output of the start check."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.hosts.start_check.listeners import needs_served, parse_listeners
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.tls import TlsListener

ALGORITHM = "ssl.endpoint.identification.algorithm"
KRAFT_PROPERTIES = {
    "node.id": "1",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "1@voter1:9093,2@voter2:9093",
    "inter.broker.listener.name": "brokers",
}


def parse_tls_listeners(headings, properties, hidden=()):
    """Each heading is a listener's name and role. ``hidden`` settings use a config provider."""
    settings = NextSettings(KRAFT_PROPERTIES | properties, frozenset(hidden))
    return parse_listeners([("listener", heading) for heading in headings], settings, started_ms=0)


def test_addresses_and_advertised_names_come_from_the_settings():
    """The helper sets BROKERS as the inter-broker listener and CONTROLLER as the controller one.

    Both are therefore internal. BROKERS has no advertised name, so its bound address is used.
    """
    properties = {
        "listeners": "clients://:9094,BROKERS://[::1]:9092",
        "advertised.listeners": "CLIENTS://kafka1:443",
    }
    assert parse_tls_listeners(
        ["CLIENTS server", "BROKERS server", "CONTROLLER client"], properties
    ) == [
        TlsListener("CLIENTS", address=("127.0.0.1", 9094), advertised_host="kafka1"),
        TlsListener("BROKERS", address=("::1", 9092), advertised_host="::1", is_internal=True),
        TlsListener("CONTROLLER", is_server=False, is_internal=True),
    ]


def test_controller_is_verified_by_its_name_in_the_quorum():
    """The helper configures node 1, which controller.quorum.voters lists as 1@voter1:9093."""
    properties = {"listeners": "CONTROLLER://0.0.0.0:9093"}
    (listener,) = parse_tls_listeners(["CONTROLLER server"], properties)
    assert listener.advertised_host == "voter1"

    without_verification = properties | {"ssl.endpoint.identification.algorithm": ""}
    (listener,) = parse_tls_listeners(["CONTROLLER server"], without_verification)
    assert listener.advertised_host == ""


@pytest.mark.parametrize(
    ("properties", "hidden", "is_verified"),
    [
        ({}, [], True),
        ({ALGORITHM: ""}, [], False),
        ({ALGORITHM: "", f"listener.name.controller.{ALGORITHM}": "https"}, [], True),
        ({}, [ALGORITHM], False),
        ({}, ["controller.quorum.voters"], False),
    ],
)
def test_voter_is_verified_only_if_its_file_shows_that(properties, hidden, is_verified):
    properties = properties | {"listeners": "CONTROLLER://:9093,BROKERS://:9092"}

    voter, other = parse_tls_listeners(["CONTROLLER server", "BROKERS server"], properties, hidden)

    assert (voter.is_for_quorum, voter.is_host_verified) == (True, is_verified)
    assert (other.is_for_quorum, other.is_host_verified) == (False, False)


def test_served_certificate_of_a_voter_is_read_after_an_edit_of_its_file():
    other = TlsListener("A", address=("127.0.0.1", 9093))
    voter = replace(other, is_for_quorum=True)

    assert needs_served(voter, now=0, is_edited=True)
    assert not needs_served(voter, now=0, is_edited=False)
    assert not needs_served(other, now=0, is_edited=True)


def test_advertised_name_from_a_provider_is_not_replaced_by_the_bound_address():
    """advertised.listeners comes from a config provider, so the tool cannot see its value.

    The advertised host must stay empty (unknown). It must not fall back to 127.0.0.1.
    """
    properties = {"listeners": "A://127.0.0.1:9094"}
    (listener,) = parse_tls_listeners(["A server"], properties, hidden=["advertised.listeners"])
    assert listener.advertised_host == ""


def test_served_certificate_is_read_only_if_the_address_is_known():
    listener = TlsListener("A", handshake_failure="no key")

    assert needs_served(replace(listener, address=("127.0.0.1", 9093)), now=0)
    assert not needs_served(listener, now=0)
