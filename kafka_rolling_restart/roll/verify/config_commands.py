"""Print a kafka-configs.sh command only if it is safe for the whole cluster.

`rules/overrides.py` judges an edit by the settings of one broker.
"""

from collections.abc import Mapping
from dataclasses import replace

from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import Change, RunningSettings
from kafka_rolling_restart.registry.base import tool_options
from kafka_rolling_restart.roll.plan import read_placement
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import settings_of_all_brokers
from kafka_rolling_restart.rules.availability import list_harmed_topics
from kafka_rolling_restart.rules.overrides import SET_RETENTION_FIRST, may_reset_retention
from kafka_rolling_restart.rules.raised_min_isr import find_topics_harmed_by_cluster_value
from kafka_rolling_restart.rules.settings import MIN_ISR, is_thread_count


def note_running_versions(roll: Roll, checked: Mapping[int, Readiness]) -> None:
    for node_id, host in checked.items():
        if not roll.brokers[node_id].is_broker:
            continue
        running = host.process.version if host.process else ""
        installed = host.settings.version if host.settings else ""
        if host.process and host.process.has_new_jars:
            roll.running_versions.add("")
        elif version := installed if installed.startswith(running) else running:
            roll.running_versions.add(version)  # only the installed one has Confluent's suffix
    # The release of any other broker shows only in the names of its settings.
    names = {
        node_id: frozenset(running.defaults) if isinstance(running, RunningSettings) else None
        for node_id, running in settings_of_all_brokers(roll).items()
    }
    if set(names.values()) != {names[node_id] for node_id in names.keys() & checked.keys()}:
        roll.running_versions.add("")


def with_command(roll: Roll, node: Broker, change: Change) -> Change:
    """Fill in the command of an overridden edit, or replace it with what must be done first."""
    if not change.command:
        return change
    if obstacle := _find_obstacle(roll, change):
        return replace(change.with_note(f"to change that setting, {obstacle}"), command="")
    command = change.command.replace("--entity-name {id}", f"--entity-name {node.id}", 1)
    return replace(change, command=command.replace("{connection}", connection_options(roll), 1))


def _find_obstacle(roll: Roll, change: Change) -> str:
    if is_thread_count(change.name):
        files = [roll.planned_settings.get(node_id) for node_id in _broker_ids(roll)]
        counts = {file.values.get(change.name, "").strip() if file else "" for file in files}
        if counts != {change.new}:  # the others may discard their dynamic settings
            return "first make sure that every broker's file has the new count"
    is_log_setting = not is_thread_count(change.name) or change.name.startswith("log.")
    return SET_RETENTION_FIRST if is_log_setting and _may_reset_retention(roll) else ""


def describe_lower_min_isr(roll: Roll, intended: int, actual: int) -> str:
    """Return the warning about a cluster-wide min ISR that is lower than that of the files."""
    text = (
        f"a cluster-wide dynamic setting keeps {MIN_ISR} at {actual}, although the properties "
        f"files have {intended}"
    )
    if obstacle := _find_obstacle_to_min_isr(roll, intended, actual):
        return f"{text}. Before you raise it, {obstacle}"
    return (
        f"{text}. To raise it: `kafka-configs.sh {connection_options(roll)} --alter --entity-type "
        f"brokers --entity-default --add-config {MIN_ISR}={intended}`"
    )


def _find_obstacle_to_min_isr(roll: Roll, intended: int, actual: int) -> str:
    obstacles = []
    placement = read_placement(roll.watch)
    if isinstance(placement, str) or placement.unknown:
        obstacles.append(
            f"check for topics with {intended} replicas or fewer, which could then reject writes "
            "with acks=all"
        )
    elif topics := find_topics_harmed_by_cluster_value(
        actual, intended, roll.running_versions, placement, _broker_ids(roll)
    ):
        obstacles.append(
            f"add replicas or a lower {MIN_ISR} to the topics that could then reject writes with "
            f"acks=all: {list_harmed_topics(topics)}"
        )
    if _may_reset_retention(roll):
        obstacles.append(SET_RETENTION_FIRST)
    return ". Also, ".join(obstacles)


def _may_reset_retention(roll: Roll) -> bool:
    settings = settings_of_all_brokers(roll).values()
    known = [running for running in settings if isinstance(running, RunningSettings)]
    return may_reset_retention(known, roll.running_versions)


def _broker_ids(roll: Roll) -> list[int]:
    return [node.id for node in roll.brokers.values() if node.is_broker]


def connection_options(roll: Roll) -> str:
    """Return the options with which Kafka's own tools reach the cluster."""
    broker = roll.brokers[_broker_ids(roll)[0]]
    return tool_options([(broker.host, broker.port)], roll.settings.command_config)
