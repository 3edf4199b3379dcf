"""Decide from one check whether a node has stopped, or is back. These are pure functions.

A check combines three sources: the cluster, the metrics, and the host. `Commands` adds what only
time can show: whether a command of this run may still change the result.
"""

import math
import sys
from dataclasses import dataclass, replace

from kafka_rolling_restart.hosts.unit import KILLED_BY
from kafka_rolling_restart.model.broker import Jvm, MetricsReading, Refusal, counted, state_name
from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Membership, Presence

UPTIME_TOLERANCE_S = 1.0  # allows for rounding and for clock error


@dataclass(frozen=True)
class StateBeforeStop:
    """The node at the last check before its stop."""

    registration: Membership
    jvm: Jvm
    stopped_at: float = 0.0  # when the stop command was sent (monotonic s)
    is_stopping: bool = False  # another process was already stopping the node
    is_mistaken: bool = False  # the process identified as this node's belongs to another node


@dataclass(frozen=True)
class OldProcess:
    """What the host shows of the process that ran before the stop."""

    presence: Presence
    description: str = ""  # a clause for messages, such as "its old process has exited"

    @property
    def is_present(self) -> bool:
        return self.presence is Presence.PRESENT

    @property
    def is_absent(self) -> bool:
        return self.presence is Presence.ABSENT


@dataclass(frozen=True)
class UnitHistory:
    """What systemd has done with the node's unit on its own, over all checks."""

    restarts: int = 0  # how often it has restarted the unit since the first check
    killed_by: str = ""  # what killed the last run, if anything did
    gave_up: bool = False  # it had restarted the unit, and has stopped doing so
    ended_run: UnitRun | None = None  # the last run that has ended since the start command
    # The unit is `active (exited)`, so a start does nothing unless a stop comes first.
    is_exited: bool = False
    started_at: float = math.inf  # when the start command was sent (monotonic s)
    _running: UnitRun | None = None  # the current run, if it began after the start command
    _fewest: int = sys.maxsize  # the lowest restart count that the host has shown

    def start(self, now: float) -> "UnitHistory":
        """Return the history after a start command that is sent now."""
        return replace(self, started_at=now, ended_run=None, _running=None)

    def add(self, process: HostProcess, now: float) -> "UnitHistory":
        """Return the history with what the host has just shown.

        systemd counts its own restarts, and begins at 0 again after a start command. So the
        restarts beyond the fewest ever seen were made since the first check.
        """
        history = replace(self, gave_up=False, is_exited=process.is_exited)
        run = process.run
        if run is not None and now - run.age_s >= self.started_at - UPTIME_TOLERANCE_S:
            history = history._add_run(run)
        if process.restarts is None:
            return history
        fewest = min(process.restarts, self._fewest)
        history = replace(history, restarts=process.restarts - fewest, _fewest=fewest)
        if process.presence is not Presence.ABSENT:
            return history
        # Result= stays `exit-code` after "start request repeated too quickly" (systemd 252)
        gave_up = process.has_failed and history.restarts > 0
        return replace(history, killed_by=KILLED_BY.get(process.result, ""), gave_up=gave_up)

    def _add_run(self, run: UnitRun) -> "UnitHistory":
        """Remember the last run that ended. The time between two runs may be too short to be
        seen."""
        if run.end:
            return replace(self, ended_run=run, _running=None)
        ended = self.ended_run
        before = self._running
        if before is not None and before.invocation != run.invocation:
            ended = replace(before, end="it exited", is_restarted=True)
        return replace(self, ended_run=ended, _running=run)


@dataclass(frozen=True)
class RestartEvidence:
    """What one check of the node has shown."""

    registry: Membership
    reading: MetricsReading
    old_process: OldProcess
    is_fresh: bool = False  # the reading is certainly newer than the previous one
    unit: UnitHistory = UnitHistory()
    # The host shows a process of the node that began after the old one had exited.
    is_launched: bool = False
    process_check_error: str = ""  # why the host could not look for the process
    # Neither the host nor the registry nor the node has responded, which suggests our own network.
    is_cut_off: bool = False

    @property
    def answers(self) -> bool:
        """Whether a JVM certainly answers now."""
        return self.reading.jvm is not None and self.is_fresh

    def __str__(self) -> str:
        """Return a clause of each source, such as "fenced by the controller" (``registry/``), "it
        does not answer requests", and "its old process has exited" (``hosts/process.py``)."""
        if self.is_cut_off:  # each source would blame its own server
            return "this machine reaches neither its host nor the cluster"
        clauses = [
            self.registry.description,
            _describe_reading(self.reading),
            str(self.reading.recovery or ""),
            self.old_process.description,
            str(self.unit.ended_run or ""),
            self.restarts,
        ]
        return ", ".join(filter(None, clauses))

    @property
    def restarts(self) -> str:
        """How often systemd has restarted the node, as a clause. Empty if it has not."""
        times = counted(self.unit.restarts, "time")
        return f"systemd has restarted it {times} so far" if self.unit.restarts else ""


def _describe_reading(reading: MetricsReading) -> str:
    if reading.is_skipped:
        return ""
    if not reading.shows_metrics:
        if reading.metrics:
            text = "it is responding to requests"
        else:
            text = "it is not responding to requests"
        if reading.jvm:
            text = f"its process is running, and {text}"
        if reading.reason:
            text += f" ({reading.reason})"
        return text
    if not reading.jvm:
        return f"no metrics ({reading.reason})"
    state = state_name(reading.metrics.state) if reading.metrics else reading.reason
    if reading.shows_process:
        return f"its JVM is responding: {state}"
    return f"its process is running: {state}"


def is_gone(evidence: RestartEvidence) -> bool:
    """Return whether the old process has certainly exited.

    The host showed that, and nothing fresh contradicts it. If the host cannot show the process,
    both other sources must be definite.
    """
    if evidence.old_process.is_absent:
        return not evidence.registry.is_present and not evidence.answers
    return all_say_absent(evidence)


def all_say_absent(evidence: RestartEvidence) -> bool:
    """Return whether every source that can show anything shows that the node is not there."""
    process_is_absent = evidence.old_process.presence in (Presence.ABSENT, Presence.BLIND)
    return evidence.registry.is_absent and evidence.reading.is_refused and process_is_absent


def is_down(evidence: RestartEvidence) -> bool:
    """Return whether the node is certainly down: a JVM that runs would have been found."""
    is_there = evidence.is_launched or evidence.reading.refusal is Refusal.SOURCE
    return all_say_absent(evidence) and not is_there


def is_old(reading: MetricsReading, before: StateBeforeStop) -> bool:
    """Return whether a reading comes from the process that ran before the stop."""
    return reading.jvm is not None and reading.jvm.life == before.jvm.life


def is_new(reading: MetricsReading, before: StateBeforeStop) -> bool:
    """Return whether a reading comes from a later process. If the host's clock was set back, the
    uptime still shows that the process is new."""
    if reading.jvm is None or is_old(reading, before):
        return False
    if reading.jvm.start_ms > before.jvm.start_ms:
        return True
    born = reading.asked_at - reading.jvm.uptime_ms / 1000
    return reading.max_age == 0 and born > before.stopped_at


def has_new_process(evidence: RestartEvidence, before: StateBeforeStop) -> bool:
    """Return whether a new process is running, in any state. A start would create a second one."""
    return evidence.is_launched or (evidence.answers and is_new(evidence.reading, before))


def is_crash_loop(evidence: RestartEvidence) -> bool:
    """Return whether systemd restarts the node again and again, and it does not serve."""
    return evidence.unit.restarts > 1 and not evidence.reading.is_running


def is_back(evidence: RestartEvidence, before: StateBeforeStop) -> bool:
    """Return whether a new process is in the cluster again, and serves."""
    if not _has_rejoined(evidence, before) or not is_new(evidence.reading, before):
        return False
    # A cache may answer with old metrics, which the user has accepted (``max_age``).
    is_trusted = evidence.answers or evidence.reading.max_age > 0
    return is_trusted and evidence.reading.is_running


def lacks_only_metrics(evidence: RestartEvidence, before: StateBeforeStop) -> bool:
    """Return whether the node is in the cluster again, but its metrics cannot be read."""
    reading = evidence.reading
    answers = reading.metrics or reading.recovery or (reading.shows_process and reading.jvm)
    return _has_rejoined(evidence, before) and reading.shows_metrics and not answers


def _has_rejoined(evidence: RestartEvidence, before: StateBeforeStop) -> bool:
    identity = evidence.registry.identity  # None if registrations cannot be told apart
    is_old_member = identity is not None and identity == before.registration.identity
    return evidence.registry.is_present and not is_old_member


def runs_as_before(evidence: RestartEvidence, before: StateBeforeStop) -> bool:
    """Return whether the old process serves as if nothing had happened.

    A new registration does not matter: the old one may have ended with a lost session.
    """
    is_same = is_old(evidence.reading, before) and evidence.registry.is_present
    return is_same and evidence.answers and evidence.reading.is_running


def left_cluster_but_process_runs(evidence: RestartEvidence, before: StateBeforeStop) -> bool:
    """Return whether the node has left the cluster, while the process identified as its own is
    still running and is not shutting down. That process is hung, or belongs to another node."""
    has_left = evidence.registry.is_absent and evidence.reading.metrics is None
    return has_left and is_old(evidence.reading, before) and evidence.reading.is_stopping is False


def is_missing(evidence: RestartEvidence, before: StateBeforeStop, start_failed: bool) -> bool:
    """Return whether a start had no effect.

    The registry may not answer. It is not needed if the start failed, or if the host shows that no
    process of the node runs.
    """
    # its metrics may be unavailable throughout log recovery
    if evidence.is_launched or not is_gone(evidence):
        return False
    if evidence.reading.jvm is not None:  # a cache may still answer for the old process
        return evidence.registry.is_absent and is_old(evidence.reading, before)
    # metrics that identify the process are available only some time after its start
    is_refused = evidence.reading.is_refused and not evidence.reading.shows_process
    return start_failed or is_refused or all_say_absent(evidence)


def born_before(reading: MetricsReading, moment: float) -> bool:
    """Return whether a process was certainly born before a moment (monotonic s)."""
    return reading.started_at is not None and reading.started_at < moment - UPTIME_TOLERANCE_S
