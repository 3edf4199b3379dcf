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

OLD_JVM, NEW_JVM = Jvm(1000, 60_000, 100), Jvm(2000, 5_000, 200)
BEFORE_STOP = StateBeforeStop(
    Membership(Presence.PRESENT, 10, "registered"), OLD_JVM, stopped_at=500.0
)
MEMBER, MEMBER_AGAIN = BEFORE_STOP.registration, Membership(Presence.PRESENT, 11, "registered")
ABSENT, UNKNOWN = Membership(Presence.ABSENT), Membership(Presence.UNKNOWN)
EXITED, UNCHECKED, BLIND = map(OldProcess, (Presence.ABSENT, Presence.UNKNOWN, Presence.BLIND))
REFUSED_READING = MetricsReading(600, 600, reason="404", refusal=Refusal.NODE)


def make_evidence(
    registry: Membership, sample: MetricsReading, process: OldProcess, is_fresh: bool = True
) -> RestartEvidence:
    return RestartEvidence(registry, sample, process, is_fresh)


SUCCEEDED, EXITED_WITH_3 = CommandResult("x", 0, "", 0.1), CommandResult("x", 3, "", 0.1)
STILL_RUNNING, CONNECTION_BROKE, UNSENT = (
    None,
    SshError("it broke", sent=True),
    SshError("no route", sent=False),
)


def sent_command(clock: WorldClock, end: Any, still_runs: Any = lambda: True) -> Command:
    """Return a command that was just sent. ``end`` is its result, its error, or `STILL_RUNNING`."""
    run: Future[CommandResult] = Future()
    if end is not STILL_RUNNING:
        (run.set_exception if isinstance(end, Exception) else run.set_result)(end)
    sent = Command("start", HostCommand(run, still_runs), clock.now(), clock)
    sent.poll()
    return sent
