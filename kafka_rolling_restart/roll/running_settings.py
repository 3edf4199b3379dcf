"""Read the settings of a running broker, or of the topics, and retry a request that fails."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial
from typing import TypeVar

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryUnavailable, SettingsDenied
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings, TopicSettings, Unreadable
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.hazards import HAZARDS, running_data_dirs
from kafka_rolling_restart.rules.protections import as_far_as_known
from kafka_rolling_restart.rules.settings import as_running

ATTEMPTS = 3
RETRY_S = 2.0
V = TypeVar("V")


def read_running_settings(roll: Roll, node: Broker) -> RunningSettings | Unreadable:
    if roll.settings.no_configuration_check:
        return Unreadable("--no-configuration-check was given", is_permanent=True)
    if not node.is_broker:
        return Unreadable("the tool does not query dedicated controllers", is_permanent=True)
    return request_settings(roll.registry, roll.clock, node)


def settings_of_all_brokers(roll: Roll) -> dict[int, RunningSettings | Unreadable]:
    """Return each broker's settings from before its restart. Those of brokers outside the plan are
    requested here, once."""
    brokers = [node for node in roll.brokers.values() if node.is_broker]
    requests = {
        broker.id: partial(read_running_settings, roll, broker)
        for broker in brokers
        if broker.id not in roll.running_settings
    }
    roll.running_settings.update(roll.clock.in_parallel(requests))
    return {broker.id: roll.running_settings[broker.id] for broker in brokers}


def settings_before_restart(roll: Roll, node: Broker) -> RunningSettings | None:
    """Return what a broker must not lose. If it does not report its settings, the last file that
    this run has accepted stands in for them, together with whatever a denied request shows."""
    running = roll.running_settings.get(node.id)
    file = roll.planned_settings.get(node.id)
    known = as_far_as_known(running)
    if isinstance(running, RunningSettings) or file is None or not node.is_broker:
        return known
    stand_in = as_running(file)
    return replace(stand_in, static={**known.static, **stand_in.static}) if known else stand_in


def reports_settings(roll: Roll, node: Broker) -> bool:
    return isinstance(roll.running_settings.get(node.id), RunningSettings)


def accept_file(roll: Roll, node: Broker) -> None:
    """Keep the file that the check before a broker's stop has read. Call this only once that file
    has passed every check: a refusal is retried, and would then compare the file with itself."""
    file = roll.hosts[node.id].last_configuration.settings
    if file is not None and node.is_broker:
        roll.planned_settings[node.id] = file


def running_dirs_of(roll: Roll, node_id: int) -> tuple[str, ...]:
    """Return the log directories that a broker has reported before its restart, if it has."""
    running = roll.running_settings.get(node_id)
    return running_data_dirs(running) if isinstance(running, RunningSettings) else ()


def request_settings(
    registry: Registry, clock: Clock, broker: Broker, attempts: int = ATTEMPTS
) -> RunningSettings | Unreadable:
    """Like `read_running_settings`, but also with --no-configuration-check."""
    return _read(clock, partial(registry.running_settings, broker.id), attempts)


def read_topic_settings(registry: Registry, clock: Clock) -> TopicSettings | Unreadable:
    """Return every topic, with the settings of its own that decide whether a lost line harms it."""
    names = [hazard.topic_setting for hazard in HAZARDS if hazard.topic_setting]
    return _read(clock, partial(registry.topic_settings, names))


def _read(clock: Clock, request: Callable[[], V], attempts: int = ATTEMPTS) -> V | Unreadable:
    failures = 0
    while True:
        try:
            return request()
        except RegistryUnavailable as error:
            failures += 1
            if error.is_permanent or failures == attempts:
                return Unreadable(str(error), error.is_permanent, isinstance(error, SettingsDenied))
        clock.sleep(RETRY_S)
