"""The hint after a roll that has left a Kafka upgrade ready to be finalised."""

from collections.abc import Mapping
from contextlib import suppress

from kafka_rolling_restart.model.broker import ranges
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.verify.config_commands import connection_options


def report_how_to_finalise(roll: Roll) -> None:
    """Say how to complete an upgrade, if all brokers run a newer Kafka than the cluster uses."""
    used = 0
    state = None
    known: Mapping[int, int] = {}
    with suppress(Exception):  # only a hint depends on these requests
        used, known = roll.registry.metadata_versions()
        state = roll.registry.state()
    newest = min(known.values(), default=0)
    if not 0 < used < newest:
        return
    preconditions = ""
    if state and state.fenced:
        fenced = ", ".join(ranges(sorted(state.fenced)))
        preconditions = (
            f". Before that, upgrade and start each fenced broker ({fenced}), "
            "or remove it with `kafka-cluster.sh unregister`"
        )
    if state and state.quorum and (unseen := state.quorum.voter_ids - known.keys()):
        controllers = ", ".join(ranges(sorted(unseen)))
        preconditions += (
            f". Before that, check that each controller that this run cannot query ({controllers}) "
            "has also been upgraded: an older version would no longer start"
        )
    text = (
        "NOTE: all running brokers support a newer metadata.version than the cluster uses. Once "
        f"you are sure that you will not roll back: `kafka-features.sh {connection_options(roll)} "
        f"upgrade --feature metadata.version={newest}`. This cannot be undone{preconditions}"
    )
    roll.report.say(text, code="upgrade-not-finalised")
