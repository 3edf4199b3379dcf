"""The incident of partitions that are still offline when a wait for health runs out."""

from kafka_rolling_restart.incident import Incident, Instruction, Kind
from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.model.verdict import Verdict
from kafka_rolling_restart.registry.base import tool_options
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.out_of_sync import by_topic, missing

OFFLINE = "offline-partitions"
ELECTION_S = 10.0  # a new partition, or one whose leader has just failed, may lack one for so long


def find_offline_partitions(roll: Roll, last: Verdict) -> list[Incident]:
    """Return the incident if the ``last`` check found partitions that have stayed offline."""
    min_age_s = min(ELECTION_S, roll.rule.limit / 2)
    if not any(item.code == OFFLINE and item.seen_for_s >= min_age_s for item in last.reasons):
        return []
    state = roll.watch.last_state
    partitions = state.offline if state else ()
    ids = tuple(sorted(missing(*partitions)))
    summary = "clients cannot read or write the partitions that are OFFLINE"
    if partitions:  # metrics only count them
        count = counted(len(partitions), "OFFLINE partition")
        summary = f"clients cannot read or write {count} ({by_topic(partitions)})"
    servers = [(node.host, node.port) for node in roll.brokers.values() if node.is_broker]
    options = "--bootstrap-server HOST:PORT"
    if state:
        options = tool_options(servers[:3], roll.settings.command_config)
    steps = (
        Instruction(
            "List the offline partitions with their replicas",
            f"kafka-topics.sh {options} --describe --unavailable-partitions",
        ),
        Instruction(
            f"Check the brokers that hold them{f' ({some_brokers(ids)})' if ids else ''}. Start "
            "any that is down. If one is running, check its log for a failed log directory. Do not "
            "force an unclean leader election unless you accept losing records"
        ),
    )
    return [Incident(Kind.OFFLINE, OFFLINE, summary, ids, steps)]
