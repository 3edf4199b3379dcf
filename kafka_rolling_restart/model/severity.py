"""Decide how serious a finding about a node's next start is.

A finding prevents the stop, unless a later step of the run may still repair it.
docs/reference/host-checks.rst has the same rule as a table.
"""

from dataclasses import dataclass
from enum import Enum, auto

# The way past a refusal, for the end of its message.
SKIP_CHECK = (
    "skip this check with --no-configuration-check, which also turns off the protection against "
    "data loss"
)


class Fault(Enum):
    """The kind of a finding. The kinds differ in what may repair them."""

    CONFIGURATION = auto()  # a setting, a store, a certificate, or a missing properties file
    LAUNCH = auto()  # only Java, what the unit needs and launches, or the access to that file
    STALE_LAUNCH = auto()  # the launch as systemd has loaded it, but the unit has changed on disk
    NO_ROOM = auto()  # the directory of the compression libraries is full
    STALE_UNIT = auto()  # the unit has changed on disk, and systemd has not reloaded it
    DELETED_CONTAINER = auto()  # the stop deletes the container that the start needs
    DEPENDENT_NODE = auto()  # the stop also stops the unit of another node


class Moment(Enum):
    PLAN = auto()
    BEFORE_STOP = auto()  # --before-stop and the pre-stop tasks have run


@dataclass(frozen=True)
class Repairs:
    """The steps of a node's restart that may change its host."""

    before_stop: bool = False
    """The command of --before-stop."""
    task: bool = False
    """Any --task, or --while-stopped."""
    post_stop_task: bool = False
    """One of those that runs between the stop and the start."""
    start: bool = False
    """A start that does more than launch Kafka."""
    reboot: bool = False


class Severity(Enum):
    REFUSAL = auto()
    REFUSAL_IF_IT_REMAINS = auto()  # a warning in the plan; it is checked again before the stop
    WARNING = auto()  # the node is stopped anyway


def severity_of(fault: Fault, moment: Moment, repairs: Repairs) -> Severity:
    if _may_be_repaired_after_stop(fault, repairs):
        return Severity.WARNING
    if moment is Moment.PLAN and _may_be_repaired_before_stop(fault, repairs):
        return Severity.REFUSAL_IF_IT_REMAINS
    return Severity.REFUSAL


def _may_be_repaired_before_stop(fault: Fault, repairs: Repairs) -> bool:
    is_about_launch = fault in (Fault.LAUNCH, Fault.STALE_LAUNCH, Fault.NO_ROOM)
    return repairs.task or (repairs.before_stop and is_about_launch)


def _may_be_repaired_after_stop(fault: Fault, repairs: Repairs) -> bool:
    # These three are not checked again before the stop, so it does not matter when a task runs.
    if fault in (Fault.STALE_UNIT, Fault.DELETED_CONTAINER):
        return repairs.task or repairs.reboot
    if fault is Fault.DEPENDENT_NODE:
        return repairs.task or repairs.start
    # The boot loads the unit again, and may empty the temporary directory.
    if fault in (Fault.STALE_LAUNCH, Fault.NO_ROOM) and repairs.reboot:
        return True
    # A start may apply what a task has deployed. Without a task, it is unlikely to be the fix.
    return repairs.post_stop_task or (repairs.task and repairs.start)
