"""The TLS listeners of a node, from the lines of the start check."""

from kafka_rolling_restart.hosts.start_check.listeners import parse_listeners
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.tls import TlsListener

KRAFT = {
    "node.id": "1",
    "controller.listener.names": "CONTROLLER",
    "controller.quorum.voters": "1@voter1:9093,2@voter2:9093",
    "inter.broker.listener.name": "brokers",
}


def listeners(headings, values, hidden=()):
    settings = NextSettings(KRAFT | values, frozenset(hidden))
    return parse_listeners([("listener", heading) for heading in headings], settings, 0)


def test_addresses_and_advertised_names_come_from_the_settings():
    values = {
        "listeners": "clients://:9094,BROKERS://[::1]:9092",
        "advertised.listeners": "CLIENTS://kafka1:443",
    }
    assert listeners(["CLIENTS server", "BROKERS server", "CONTROLLER client"], values) == [
        TlsListener("CLIENTS", address=("127.0.0.1", 9094), advertised_host="kafka1"),
        TlsListener("BROKERS", address=("::1", 9092), advertised_host="::1", is_internal=True),
        TlsListener("CONTROLLER", is_server=False, is_internal=True),
    ]


def test_controller_is_verified_by_its_name_in_the_quorum():
    values = {"listeners": "CONTROLLER://0.0.0.0:9093"}
    (listener,) = listeners(["CONTROLLER server"], values)
    assert listener.advertised_host == "voter1"
    unverified = values | {"ssl.endpoint.identification.algorithm": ""}
    (listener,) = listeners(["CONTROLLER server"], unverified)
    assert listener.advertised_host == ""


def test_advertised_name_from_a_provider_is_not_replaced_by_the_bound_address():
    values = {"listeners": "A://127.0.0.1:9094"}
    (listener,) = listeners(["A server"], values, hidden=["advertised.listeners"])
    assert listener.advertised_host == ""
