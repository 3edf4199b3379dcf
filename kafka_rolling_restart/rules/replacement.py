"""Decide why a node has another process than the one that came back after its restart."""

from enum import Enum, auto

from kafka_rolling_restart.model.host_process import HostProcess


class Cause(Enum):
    CRASH = auto()  # the process exited, and systemd started the unit again by itself
    UNIT_RESTART = auto()  # a user or a program told systemd to restart the unit
    POST_START_STEP = auto()
    UNKNOWN = auto()


def find_cause(before: HostProcess, now: HostProcess, follows_post_start: bool) -> Cause:
    """Return why the process ``before`` was replaced.

    systemd counts its own restarts (NRestarts, from version 235), and begins at 0 again after a
    start command. So any count above 0 means that systemd itself began the unit's current run. It
    shows nothing if the process was replaced within one run, by a script or a container engine.
    """
    is_same_run = before.run and now.run and before.run.invocation == now.run.invocation
    is_counted = now.run is not None and now.restarts is not None and not is_same_run
    if is_counted and now.restarts:
        return Cause.CRASH
    if follows_post_start:
        return Cause.POST_START_STEP
    # a host may reboot because it has crashed, as with a bad kernel
    was_rebooted = before.machine is not None and before.machine != now.machine
    return Cause.UNIT_RESTART if is_counted and not was_rebooted else Cause.UNKNOWN
