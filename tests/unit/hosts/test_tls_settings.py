"""Which listeners of a node use TLS, and for what."""

import pytest

from kafka_rolling_restart.hosts.tls_settings import StoreRequest, TlsSettings, find_listeners
from kafka_rolling_restart.model.tls import Store, TlsListener

KRAFT = (
    "node.id 1",
    "listener.security.protocol.map Clients:SASL_SSL, BROKERS:SSL,CONTROLLER:SSL",
    "controller.listener.names CONTROLLER",
    "controller.quorum.voters 1@voter1:9093,2@voter2:9093",
    "inter.broker.listener.name brokers",
    "ssl.client.auth required",
)


def settings(*lines: str) -> TlsSettings:
    return TlsSettings(("set", line) for line in lines)


def listeners(*lines: str) -> list[TlsListener]:
    return [request.listener for request in find_listeners(settings(*lines))]


def test_a_broker_also_has_the_settings_for_connecting_to_controllers() -> None:
    assert listeners(
        *KRAFT,
        "listeners clients://:9094,BROKERS://[::1]:9092",
        "advertised.listeners CLIENTS://kafka1:443",
    ) == [
        TlsListener("CLIENTS", address="127.0.0.1:9094", advertised_host="kafka1"),
        TlsListener(
            "BROKERS",
            address="[::1]:9092",
            advertised_host="::1",
            is_internal=True,
            requires_client_certificate=True,
        ),
        TlsListener("CONTROLLER", is_internal=True, requires_client_certificate=True),
    ]


def test_a_controller_is_known_by_its_name_in_the_quorum_if_names_are_verified() -> None:
    controller = (*KRAFT, "listeners CONTROLLER://0.0.0.0:9093")
    assert [listener.advertised_host for listener in listeners(*controller)] == ["voter1"]
    (listener,) = listeners(*controller, "ssl.endpoint.identification.algorithm")
    assert listener.advertised_host == ""


def test_a_cluster_without_tls_has_nothing_to_open() -> None:
    assert listeners("listeners PLAINTEXT://:9092", "ssl.keystore.location /unused") == []


@pytest.mark.parametrize(
    ("lines", "is_accepted"),
    [
        (["location /a", "password 1"], True),
        (["location /a"], False),
        (["type PEM", "key 1", "certificate.chain 2"], True),
        (["key 1", "certificate.chain 2"], False),
        (["type PEM", "key 1"], False),
        (["type PEM", "key 1", "certificate.chain 2", "location /a"], False),
    ],
)
def test_combinations_of_settings(lines: list[str], is_accepted: bool) -> None:
    named = [f"ssl.keystore.{line}" for line in lines]
    (request,) = find_listeners(settings("listeners SSL://:9093", *named))
    if is_accepted:
        assert isinstance(request.key_store, StoreRequest)
    else:
        assert isinstance(request.key_store, Store) and request.key_store.broken
