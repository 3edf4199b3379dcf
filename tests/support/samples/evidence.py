"""Sample observations of a node, and the commands that were sent to it."""

from concurrent.futures import Future
from typing import Any

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.base import HostCommand
from kafka_rolling_restart.model.broker import CommandResult, Jvm, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.restart.commands import Command
from kafka_rolling_restart.restart.observe.evidence import (
    OldProcess,
    RestartEvidence,
    StateBeforeStop,
)
from tests.simulation.clock import WorldClock

OLD_JVM = Jvm(start_ms=1000, uptime_ms=60_000, pid=100)
NEW_JVM = Jvm(start_ms=2000, uptime_ms=5_000, pid=200)
BEFORE_STOP = StateBeforeStop(
    Membership(Presence.PRESENT, identity=10, description="registered"), OLD_JVM, stopped_at=500.0
)
MEMBER = BEFORE_STOP.registration
MEMBER_AGAIN = Membership(Presence.PRESENT, identity=11, description="registered")
ABSENT = Membership(Presence.ABSENT)
UNKNOWN = Membership(Presence.UNKNOWN)
EXITED = OldProcess(Presence.ABSENT)
UNCHECKED = OldProcess(Presence.UNKNOWN)
BLIND = OldProcess(Presence.BLIND)
REFUSED_READING = MetricsReading(asked_at=600, answered_at=600, reason="404", refusal=Refusal.NODE)


def make_evidence(
    registry: Membership, sample: MetricsReading, process: OldProcess, is_fresh: bool = True
) -> RestartEvidence:
    return RestartEvidence(registry, sample, process, is_fresh)


SUCCEEDED = CommandResult("x", status=0, answer="", seconds=0.1)
EXITED_WITH_3 = CommandResult("x", status=3, answer="", seconds=0.1)
STILL_RUNNING = None
CONNECTION_BROKE = SshError("it broke", sent=True)
UNSENT = SshError("no route", sent=False)


def sent_command(clock: WorldClock, outcome: Any, still_runs: Any = lambda: True) -> Command:
    """Return a command that was just sent.

    ``outcome`` is its result, its error, or `STILL_RUNNING`.
    """
    future: Future[CommandResult] = Future()
    if isinstance(outcome, Exception):
        future.set_exception(outcome)
    elif outcome is not STILL_RUNNING:
        future.set_result(outcome)
    command = Command("start", HostCommand(future, still_runs), clock.now(), clock)
    command.poll()
    return command
