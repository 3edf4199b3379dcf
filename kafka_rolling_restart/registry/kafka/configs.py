"""Read the settings of a broker, and those of topics, with DescribeConfigs."""

import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

from kafka.protocol.admin import DescribeConfigsRequest

from kafka_rolling_restart.errors import SettingsDenied
from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings, TopicSettings
from kafka_rolling_restart.registry.kafka.session import DENIED, Session, error_name

# resource types, and the sources of a value, as Kafka's protocol numbers them
TOPIC_RESOURCE, BROKER_RESOURCE = 2, 4
OF_TOPIC, OF_BROKER, OF_CLUSTER, STATIC, DEFAULT = 1, 2, 3, 4, 5
Resource = DescribeConfigsRequest.DescribeConfigsResource
# Kafka 4.4 applies these, but within limits of its own.
CLAMPED = re.compile(r"group\.\w+\.assignment\.interval\.ms")


def read_broker(session: Session, broker_id: int) -> RunningSettings:
    """Only the synonyms show what the broker read at its start. A setting's own value is the one in
    effect, which may be dynamic, or even the default in place of a static one."""
    resource = Resource(
        resource_type=BROKER_RESOURCE, resource_name=str(broker_id), configuration_keys=None
    )
    request = DescribeConfigsRequest(resources=[resource], include_synonyms=True)
    (result,) = session.ask(request, lowest=1).results
    if error_name(result.error_code) == DENIED:
        acl = "--operation DescribeConfigs --cluster"
        error = session.denied(session.missing_permission(DENIED, acl))
        raise SettingsDenied(str(error), code=error.code)
    session.expect(result.error_code)
    static = {}
    defaults = {}
    listed = {}
    discarded = {}
    for config in result.configs:
        for synonym in config.synonyms:
            if synonym.source == STATIC:
                static[synonym.name] = synonym.value
            elif synonym.source == DEFAULT and synonym.value is not None:
                defaults[synonym.name] = synonym.value
        if dynamic := _find_dynamic(config):
            listed[config.name] = dynamic
            if dynamic.name == config.name and _is_discarded(dynamic, config.value):
                discarded[dynamic.name] = dynamic
    applied = {name: dynamic for name, dynamic in listed.items() if dynamic.name not in discarded}
    return RunningSettings(static, _shared(tuple(sorted(defaults.items()))), applied, discarded)


def _find_dynamic(config: Any) -> DynamicSetting | None:
    """Return the dynamic setting that should apply. The synonyms are in the order of precedence."""
    for synonym in config.synonyms:
        # a listener's own setting in the file still wins over a dynamic one for all listeners
        applies = synonym.name == config.name or not config.name.startswith("listener.name.")
        if synonym.source in (OF_BROKER, OF_CLUSTER) and applies:
            return DynamicSetting(synonym.name, synonym.value, synonym.source == OF_CLUSTER)
    return None


def _is_discarded(dynamic: DynamicSetting, in_effect: str | None) -> bool:
    """Kafka lists a dynamic setting as it was written, but the value in effect in its own spelling.
    So only numbers, the cleanup policy and the paths of stores are compared. Of those,
    ``in_effect`` is None if the setting has no default."""
    if dynamic.value is None or CLAMPED.fullmatch(dynamic.name):
        return False
    if dynamic.name == "log.cleanup.policy":
        return _policies(dynamic.value) != _policies(in_effect or "")
    if dynamic.name.endswith("store.location"):
        is_from_provider = "${" in dynamic.value  # only the value in effect is resolved
        return not is_from_provider and dynamic.value.strip() != (in_effect or "").strip()
    try:
        number = float(dynamic.value)
        return in_effect is None or float(in_effect) != number
    except ValueError:
        return False


def _policies(value: str) -> set[str]:
    return set(value.replace(",", " ").split())


@lru_cache(maxsize=16)  # brokers with the same Kafka have the same defaults
def _shared(defaults: tuple[tuple[str, str], ...]) -> Mapping[str, str]:
    return dict(defaults)


def read_topics(session: Session, topics: Sequence[str], names: Sequence[str]) -> TopicSettings:
    resources = [
        Resource(resource_type=TOPIC_RESOURCE, resource_name=topic, configuration_keys=list(names))
        for topic in topics
    ]
    answer = session.ask(DescribeConfigsRequest(resources=resources), lowest=1)
    return {
        result.resource_name: None if result.error_code else _own_settings(result.configs)
        for result in answer.results
        if error_name(result.error_code) != "UNKNOWN_TOPIC_OR_PARTITION"  # it was deleted
    }


def _own_settings(configs: Sequence[Any]) -> dict[str, str]:
    return {config.name: config.value for config in configs if config.config_source == OF_TOPIC}
