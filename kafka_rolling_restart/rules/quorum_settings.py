"""The edits of a properties file that take down a KRaft quorum. Pure functions.

Kafka accepts these files, and a follower that runs with one can look healthy. So neither a failed
start nor a health check would stop the roll in time.
"""

from dataclasses import dataclass

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings, SuperUsers

VOTERS = "controller.quorum.voters"
RESTORE_VOTERS = (
    "Restore that line: controller.quorum.bootstrap.servers replaces it only in a dynamic quorum"
)
DENIAL = "A node that is denied shuts down, so the WHOLE CLUSTER can go down"
PRINCIPALS = "the principal that each broker and controller has on the controller listener"


@dataclass(frozen=True)
class QuorumRisk:
    harm: str
    fix: str
    is_fatal: bool
    """Whether it prevents the stop. Otherwise, it is an urgent warning."""

    def __str__(self) -> str:
        return f"{self.harm}. {self.fix}"


def find_missing_voters(
    node: Broker, running: RunningSettings | None, upcoming: NextSettings
) -> QuorumRisk | None:
    """Judge a node of a cluster whose quorum is static."""
    if upcoming.values.get(VOTERS) or VOTERS in upcoming.hidden:
        return None
    cause = f"the quorum is static, but its properties file lacks {VOTERS}"
    if node.is_controller:
        harm = f"{cause}. Without that line, it cannot vote, so the roll would LOSE THE QUORUM"
        return QuorumRisk(harm, RESTORE_VOTERS, is_fatal=True)
    may_have_had_line = bool(running.static.get(VOTERS)) if running else upcoming.is_edited
    if may_have_had_line:
        harm = f"{cause}. Without that line, it may not find the active controller, and stay DOWN"
        return QuorumRisk(harm, RESTORE_VOTERS, is_fatal=False)
    return None


def find_comma(super_users: SuperUsers) -> QuorumRisk | None:
    """Judge the separators in a controller's edited file. ACLs are no excuse, because a cluster
    that lists its nodes as super users has no reason to have one for them."""
    if super_users not in (SuperUsers.COMMA, SuperUsers.COMMA_WITH_ALLOW_EVERYONE):
        return None
    is_fatal = super_users is SuperUsers.COMMA
    when = "" if is_fatal else " as soon as the cluster resource has any ACL"
    harm = (
        "its super.users has a comma before 'User:', which makes one unusable principal of two. If "
        f"one of them is the nodes' own, its authorizer denies them{when}. {DENIAL}"
    )
    fix = "Replace that comma with a semicolon on every controller and broker"
    return QuorumRisk(harm, fix, is_fatal)


def find_denied_nodes(super_users: SuperUsers, may_have_acls: bool) -> QuorumRisk | None:
    """Judge the authorizer in a controller's edited file. If the cluster ``may_have_acls``, one of
    them may allow the nodes, so nothing is refused."""
    if super_users is SuperUsers.UNVERIFIED:
        if may_have_acls:
            return None
        harm = (
            "its authorizer will deny any node that is not in super.users, and the check cannot "
            f"verify that list. {DENIAL}"
        )
        fix = f"Make sure that super.users has {PRINCIPALS}, separated by semicolons"
        return QuorumRisk(harm, fix, is_fatal=False)
    if super_users is SuperUsers.EMPTY:
        cause = "it has no super.users"
        fix = f"Set super.users to {PRINCIPALS}, separated by semicolons"
    else:
        cause = "they are anonymous on the controller listener, and not in super.users"
        fix = (
            "Add User:ANONYMOUS to super.users, which is separated by semicolons. That makes "
            "every anonymous client an administrator, so restrict access to all listeners without "
            "authentication"
        )
    harm = f"its authorizer would deny the cluster's own nodes, because {cause}. {DENIAL}"
    if may_have_acls:
        harm = f"unless an ACL grants them ClusterAction, {harm}"
    return QuorumRisk(harm, fix, is_fatal=not may_have_acls)
