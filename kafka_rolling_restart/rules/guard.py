"""Decide whether the guard on a node's host should start the node after its restart has failed."""

from enum import Enum, auto
from typing import NamedTuple


class Failure(Enum):
    """The state in which a failed restart left the node."""

    NODE_IS_UP = auto()  # it was not stopped, or it is back
    HIT_ANOTHER_NODE = auto()  # it still runs, but its stop command may yet take effect
    MAY_BE_DOWN = auto()


class Facts(NamedTuple):
    """What is known about the node when its restart fails."""

    failure: Failure
    starts_do_not_help: bool = False  # several start commands have run, and it is still down
    cluster_answers: bool = True
    is_starting: bool = False  # it has a new process, which has not joined the cluster
    start_ends_node: bool = False  # its start command is a restart
    is_process_visible: bool = True


def guard_takes_over(facts: Facts) -> bool:
    """Return whether the guard should start the node whenever it has no process. If not, the guard
    is dismissed."""
    if facts.failure is Failure.NODE_IS_UP:
        return False
    if facts.starts_do_not_help and facts.cluster_answers:
        return False  # an operator has to fix it, undisturbed
    if facts.start_ends_node:  # the guard must not stop a running process
        is_hidden = facts.is_starting and not facts.is_process_visible
        return facts.failure is Failure.MAY_BE_DOWN and not is_hidden
    return True  # also if it is starting: a process that cannot join the cluster exits again
