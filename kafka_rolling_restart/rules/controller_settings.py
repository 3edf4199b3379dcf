"""What the plan says where a broker's properties file does not decide alone. Pure functions.

With KRaft, the controllers create and delete topics, elect leaders, and authorize the requests that
brokers forward. They use their own files for that. docs/reference/controllers.rst has these lists.
"""

from collections.abc import Iterable
from dataclasses import replace

from kafka_rolling_restart.model.changes import Change, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.settings import (
    AUTHORIZER,
    MIN_ISR,
    ROLES,
    find_override,
    in_effect,
)
from kafka_rolling_restart.settings.obsolete import MIGRATION

ALLOW_EVERYONE = "allow.everyone.if.no.acl.found"
ONLY_FOR_CONTROLLERS = (
    "alter.config.policy.class.name",
    "auto.leader.rebalance.enable",
    "broker.session.timeout.ms",
    "create.topic.policy.class.name",
    "delete.topic.enable",
    "leader.imbalance.check.interval.seconds",
    "unclean.leader.election.enable",
)
FOR_BOTH_ROLES = (
    ALLOW_EVERYONE,
    AUTHORIZER,
    "default.replication.factor",
    "num.partitions",
    "principal.builder.class",
    "remote.log.storage.system.enable",
    "super.users",
)

# The running and the next settings of one broker, each None if it could not be read.
BrokerSettings = tuple[RunningSettings | None, NextSettings | None]


def _is_for_both_roles(name: str) -> bool:
    return name in FOR_BOTH_ROLES or name.startswith("delegation.token.")


def with_cluster_effect(change: Change, running: RunningSettings, upcoming: NextSettings) -> Change:
    """Add to an edit what the ACLs and the controllers make of it."""
    if change.status is not Status.PLANNED:
        return change
    old, _ = in_effect(running, upcoming)
    is_new_authorizer = (
        change.name == AUTHORIZER and upcoming.has(AUTHORIZER) and not old(AUTHORIZER)
    )
    if is_new_authorizer and not upcoming.may_allow_everyone:
        change = replace(change.with_note("clients without ACLs will be DENIED"), is_risky=True)
    if upcoming.values.get(ROLES, "").strip() != "broker":
        return change
    if is_new_authorizer:  # once a broker has one, a controller's faulty file is not refused
        return change.with_note("the controllers need this change too, so roll them first")
    if _is_for_both_roles(change.name):
        return change.with_note("the controllers need this change too")
    if change.name not in ONLY_FOR_CONTROLLERS:
        return change
    note = "with KRaft, the value in the controllers' files applies"
    if not upcoming.has(change.name):
        note = f"the line is gone, but {note}"
    return replace(change, note=note, status=Status.NO_EFFECT, is_risky=False)


def describe_migration(brokers: Iterable[BrokerSettings]) -> str:
    """Return a warning if the roll hands settings of the brokers over to the controllers, or ""."""
    names: set[str] = set()
    for running, upcoming in brokers:
        if upcoming and _begins_migration(running, upcoming):
            old_lines = running.static if running else {}
            lines = [*old_lines.items(), *upcoming.values.items()]
            names.update(name for name, value in lines if value != "")
            names.update(upcoming.hidden, upcoming.unknown)
    needed = sorted(
        name for name in names if name in ONLY_FOR_CONTROLLERS or _is_for_both_roles(name)
    )
    if not needed:
        return ""
    text = (
        "the KRaft controllers take over once the last broker has been restarted, and use THEIR "
        f"OWN values of these settings: {', '.join(needed)}. The controllers' files were not "
        "checked, so first make sure that they run with those settings"
    )
    if AUTHORIZER in needed:
        text += (
            ". Without an authorizer there, ANY CLIENT CAN DELETE TOPICS. The controllers need "
            "every node's principal in super.users, and StandardAuthorizer instead of AclAuthorizer"
        )
    return text


def _begins_migration(running: RunningSettings | None, upcoming: NextSettings) -> bool:
    old, new = in_effect(running or RunningSettings({}), upcoming)
    if new(MIGRATION).lower() != "true" or old(ROLES) or new(ROLES):
        return False
    return old(MIGRATION).lower() != "true" if running else upcoming.is_edited


def find_lower_min_isr(brokers: Iterable[BrokerSettings]) -> tuple[int, int] | None:
    """Return the min ISR of the files and the cluster-wide one, if that is lower."""
    values = []
    for running, upcoming in brokers:
        dynamic = running and find_override(MIN_ISR, running)
        if running is None or not dynamic or not dynamic.is_cluster_wide:
            continue
        old, new = in_effect(running, upcoming or NextSettings())
        in_file = new(MIN_ISR) if upcoming else old(MIN_ISR)
        in_cluster = (dynamic.value or "").strip()
        if in_file.isdecimal() and in_cluster.isdecimal() and int(in_cluster) < int(in_file):
            values.append((int(in_file), int(in_cluster)))
    return min(values, default=None)
