"""Decide from one check whether a node has stopped, or is back: pure functions over plain values.

A check combines three sources: the cluster, the metrics, and the host. `Commands` adds what
only time shows: whether a command of this run may still change the answer.
"""

import math
import sys
from dataclasses import dataclass, replace

from kafka_rolling_restart.hosts.unit import KILLED_BY
from kafka_rolling_restart.model.broker import Jvm, MetricsReading, Refusal, counted, state_name
from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Membership, Presence

UPTIME_TOLERANCE_S = 1.0  # rounding, and what a clock may be off


@dataclass(frozen=True)
class StateBeforeStop:
    """The node at the last check before its stop. ``stopped_at`` is monotonic s.

    ``is_stopping``: something else was stopping it already. ``is_mistaken``: the process that was
    taken for the node's is that of another node.
    """

    registration: Membership
    jvm: Jvm
    stopped_at: float = 0.0
    is_stopping: bool = False
    is_mistaken: bool = False


@dataclass(frozen=True)
class UnitHistory:
    """What systemd did by itself with the unit of the node, over all checks.

    ``restarts`` is how often it restarted the unit since the first check; ``killed_by`` says what
    ended the last run by force; ``gave_up``: it had restarted the unit, and does so no more.
    ``ended_run`` is the last run since the start command, if that has ended. ``is_exited``: the
    unit is `active (exited)`, so a start does nothing before a stop.
    """

    restarts: int = 0
    killed_by: str = ""
    gave_up: bool = False
    ended_run: UnitRun | None = None
    is_exited: bool = False
    started_at: float = math.inf  # when the start command was sent (monotonic s)
    _running: UnitRun | None = None  # since then
    _fewest: int = sys.maxsize  # restarts that the host has shown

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
        ended, before = self.ended_run, self._running
        if before is not None and before.invocation != run.invocation:
            ended = replace(before, end="it exited", is_restarted=True)
        return replace(self, ended_run=ended, _running=run)


@dataclass(frozen=True)
class RestartEvidence:
    """What one check of the node has shown.

    ``process`` is about the old process alone. ``is_fresh``: the sample is certainly newer than the
    one before. ``is_launched``: the host shows a process of the node that began after the old one
    had exited. ``process_check_error`` says why the host could not look for the process.
    """

    registry: Membership
    reading: MetricsReading
    process: Membership
    is_fresh: bool = False
    unit: UnitHistory = UnitHistory()
    is_launched: bool = False
    process_check_error: str = ""

    @property
    def answers(self) -> bool:
        """Whether a JVM certainly answers now."""
        return self.reading.jvm is not None and self.is_fresh

    def __str__(self) -> str:
        """Return a clause of each source, such as "fenced by the controller" (``registry/``), "it
        does not answer requests", and "its old process has exited" (``hosts/process.py``)."""
        reading = self.reading
        if reading.is_skipped:
            answer = ""
        elif not reading.shows_metrics:
            answer = "its process is running, and " if reading.jvm else ""
            answer += (
                "it is responding to requests"
                if reading.metrics
                else "it is not responding to requests"
            )
            answer += f" ({reading.reason})" if reading.reason else ""
        elif reading.jvm:
            answer = (
                "its JVM is responding: " if reading.shows_process else "its process is running: "
            )
            answer += state_name(reading.metrics.state) if reading.metrics else reading.reason
        else:
            answer = f"no metrics ({reading.reason})"
        clauses = [
            self.registry.description,
            answer,
            str(reading.recovery or ""),
            self.process.description,
            str(self.unit.ended_run or ""),
            self.restarts,
        ]
        return ", ".join(filter(None, clauses))

    @property
    def restarts(self) -> str:
        """How often systemd has restarted the node, as a clause, or nothing."""
        times = counted(self.unit.restarts, "time")
        return f"systemd has restarted it {times} so far" if self.unit.restarts else ""


def is_gone(evidence: RestartEvidence) -> bool:
    """Return whether the old process has certainly exited.

    The host showed that, and nothing fresh contradicts it. If the host cannot show the process,
    both other sources must be definite.
    """
    if evidence.process.is_absent:
        return not evidence.registry.is_present and not evidence.answers
    return all_say_absent(evidence)


def all_say_absent(evidence: RestartEvidence) -> bool:
    """Return whether every source that can show anything shows that the node is not there."""
    process_is_absent = evidence.process.presence in (Presence.ABSENT, Presence.BLIND)
    return evidence.registry.is_absent and evidence.reading.is_refused and process_is_absent


def is_down(evidence: RestartEvidence) -> bool:
    """Return whether the node is certainly down: a JVM that runs would have been found."""
    is_there = evidence.is_launched or evidence.reading.refusal is Refusal.SOURCE
    return all_say_absent(evidence) and not is_there


def is_old(reading: MetricsReading, before: StateBeforeStop) -> bool:
    """Return whether a sample is of the process that ran before the stop."""
    return reading.jvm is not None and reading.jvm.life == before.jvm.life


def is_new(reading: MetricsReading, before: StateBeforeStop) -> bool:
    """Return whether a sample is of a later process. If the clock of its host went back, its uptime
    shows that."""
    if reading.jvm is None or is_old(reading, before):
        return False
    born = reading.asked_at - reading.jvm.uptime_ms / 1000
    return reading.jvm.start_ms > before.jvm.start_ms or (
        reading.max_age == 0 and born > before.stopped_at
    )


def has_new_process(evidence: RestartEvidence, before: StateBeforeStop) -> bool:
    """Return whether a new process runs, whatever it does: a start would make a second one."""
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
    """Return whether the node has left the cluster, and the process that was taken for its own
    still runs and is not shutting down: it is that of another node, or it hangs."""
    has_left = evidence.registry.is_absent and evidence.reading.metrics is None
    return has_left and is_old(evidence.reading, before) and evidence.reading.is_stopping is False


def is_missing(evidence: RestartEvidence, before: StateBeforeStop, start_failed: bool) -> bool:
    """Return whether a start had no effect.

    The registry may not answer. It is not needed if the start failed, or if the host shows that no
    process of the node runs.
    """
    # its metrics may be silent for as long as it recovers its logs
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
