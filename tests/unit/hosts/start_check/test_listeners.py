"""Parsing a node's TLS listeners from the output of the start check."""

from dataclasses import replace

from kafka_rolling_restart.hosts.start_check.listeners import needs_served, parse_listeners
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.tls import TlsListener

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
