"""Find brokers that advertise the same address, which KRaft accepts (Kafka 4.1).

Every connection to that address reaches the same broker, and a ping does not show which one.
"""

from kafka_rolling_restart.model.broker import Broker, name_ids
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.registry.base import Address, joined
from kafka_rolling_restart.registry.kafka.client import Nodes
from kafka_rolling_restart.text import shorten


def find_shared_addresses(nodes: Nodes) -> list[Problem]:
    """Return an urgent warning for each shared address. Fenced brokers are left out, because a
    replacement may have taken their address."""
    fenced = nodes.fenced or frozenset()
    by_address: dict[Address, list[Broker]] = {}
    for broker in nodes.brokers.values():
        if broker.host and broker.id not in fenced:
            by_address.setdefault((broker.host, broker.port), []).append(broker)
    return [
        Problem(
            f"{name_ids(brokers)} advertise the same address, {shorten(joined(address))}, so one "
            "broker can respond for the others, and the checks are not reliable. Connect to a "
            "listener on which each broker has its own address (--bootstrap-server, or "
            "broker_list in the cluster file), or fix advertised.listeners",
            code="registration-invalid",
            is_urgent=True,
        )
        for address, brokers in by_address.items()
        if len(brokers) > 1
    ]
