"""Build the `BrokerRestart` of a node, and start a node while keeping its record up to date."""

from collections.abc import Collection

from kafka_rolling_restart.errors import BrokerDown
from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.restart.commands import Limits
from kafka_rolling_restart.restart.observe.neighbours import Neighbours
from kafka_rolling_restart.restart.observe.observer import Observer
from kafka_rolling_restart.restart.start import Start
from kafka_rolling_restart.roll.roll import Roll, RollEvents


def restart_of(roll: Roll, broker: Broker, batch: Collection[Broker] = ()) -> BrokerRestart:
    """Return the restart of a node. It watches the other nodes on the same host, except those of
    its ``batch``."""
    host = roll.hosts[broker.id]
    source = roll.watch.metrics_of(broker)
    others = [
        roll.hosts[node.id]
        for node in roll.other_nodes_on_same_hosts([broker])
        if node.id in roll.hosts
    ]
    host.other_start_commands = [other.start_command for other in others]
    observer = Observer(broker, host, source, roll.registry, roll.clock)
    limits = Limits(roll.rule.limit, registration_poll=roll.registry.poll_interval_s)
    neighbours = neighbours_of(roll, broker, batch)
    return BrokerRestart(
        broker=broker,
        host=host,
        observer=observer,
        neighbours=neighbours,
        clock=roll.clock,
        limits=limits,
        events=RollEvents(roll, broker),
    )


def neighbours_of(roll: Roll, broker: Broker, batch: Collection[Broker]) -> Neighbours:
    others = [node for node in roll.brokers.values() if node != broker and node not in batch]
    return Neighbours(
        broker.id,
        roll.hosts[broker.id],
        roll.registry,
        {node.id: roll.hosts.get(node.id) for node in others},
        is_alone=all(node in batch for node in roll.other_nodes_on_same_hosts([broker])),
        batch_ids=[node.id for node in batch if node != broker],
    )


def start_node(roll: Roll, restart: BrokerRestart, stopped_by: BrokerRestart | None = None) -> Jvm:
    """Start a node (see `Start`). Raises `BrokerDown`, with the reason in its record."""
    broker = restart.broker
    try:
        return Start(restart, stopped_by).run()
    except BrokerDown:
        if restart.status.is_down:
            roll.update_record(broker, state=State.DOWN)
        problem = roll.record(broker).problem or "it did not come back after the start command"
        if str(restart.failures.log_errors) not in problem:
            problem = restart.failures.log_errors.appended_to(problem)
        roll.update_record(broker, problem=problem)
        raise
