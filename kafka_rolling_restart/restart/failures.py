"""Report why a node does not stop or start, from how its systemd unit ended and from its log.

Each reason is reported once.
"""

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.host_process import UnitRun
from kafka_rolling_restart.restart.commands import BrokerEvents
from kafka_rolling_restart.restart.observe.evidence import RestartEvidence, is_crash_loop

LOG_READ_S = 5.0  # the log is not read if a start is due within this time
READ_AHEAD_S = 15.0  # this long before a retry is due, the log already shows most of the reason
LOOP_READS = 2  # log reads in a crash loop: it may last long, and its runs all end alike
DEFAULT_ADVICE = " Check its log and configuration."


class Failures:
    """Reports to ``events`` why the node that is being restarted does not start."""

    def __init__(self, host: Host, clock: Clock, events: BrokerEvents) -> None:
        self._host = host
        self._clock = clock
        self._events = events
        self._last_ended_run: UnitRun | None = None
        self._loop_reads = 0
        self._has_reported_restarts = self._has_reported_loop = False
        self._read_at = float("-inf")
        self._last_cause = ""  # at the end of the last run
        self.log_errors = LastLogErrors()
        # A permanent error that the log showed at the end of two runs: no start helps until it is
        # fixed. Empty while that is not certain.
        self.cause = ""
        self.rejection = ""  # a sentence with a permanent error that the check on the host found
        self._has_checked_configuration = False

    def check_configuration(self) -> None:
        """Check the configuration and what the unit needs, once: a start has failed."""
        if not self._has_checked_configuration:
            self._has_checked_configuration = True
            self.rejection = self._host.configuration_problem()

    def note_restarts(self, evidence: RestartEvidence) -> None:
        """Report once that systemd restarts the node by itself, and once that this does not
        help."""
        run = evidence.unit.ended_run
        if run is not None and run.is_restarted and run != self._last_ended_run:
            self._last_ended_run = run
            if self._loop_reads < LOOP_READS:
                self._loop_reads += 1
                self._read(run)
        end = f" ({run})" if run else ""
        details = self.log_errors or DEFAULT_ADVICE
        restarts = evidence.restarts or "systemd is restarting it"
        is_restarted = evidence.unit.restarts > 0 or (run is not None and run.is_restarted)
        if is_restarted and not self._has_reported_restarts:
            self._has_reported_restarts = True
            text = f"its process exited unexpectedly{end}, and {restarts}.{details}"
            self._events.warn(text, code="restarted-by-systemd")
        elif is_crash_loop(evidence) and not self._has_reported_loop:
            self._has_reported_loop = True
            text = (
                f"fails to start: its process keeps exiting{end}, and "
                f"{restarts}.{details} No start command will be sent while "
                "systemd is restarting it"
            )
            self._events.warn(text, code="crash-loop")

    def note_end(self, evidence: RestartEvidence, again_in: float | None) -> None:
        """Report that the unit of the node ended after its start, and that systemd leaves it so.

        ``again_in`` is in how many seconds this run sends the next start, None if it does not.
        """
        run = evidence.unit.ended_run
        if run is None or run.is_restarted or run == self._last_ended_run:
            return
        self._last_ended_run = run
        began = self._clock.now()
        if again_in is None or again_in > LOG_READ_S:
            self._read(run)
        gave_up = ", and systemd has given up restarting it" if evidence.unit.gave_up else ""
        text = f"is DOWN: its unit {run}{gave_up}.{self.log_errors or DEFAULT_ADVICE}"
        then = ""
        if again_in is not None and not self.cause:
            remaining_s = again_in - (self._clock.now() - began)
            then = f" Retrying the start command in {remaining_s:.0f} s"
        self._events.warn(text, code="unit-failed", then=then)

    def read_ahead(self, due_in: float | None, since_s: float) -> None:
        """Read the log shortly before a start is due, so that reading it does not delay the start.

        The start is due in ``due_in`` seconds, or not at all if that is None. ``since_s`` is how
        long ago the last command was sent: the log is read once after each command.
        """
        if due_in is not None and LOG_READ_S < due_in <= READ_AHEAD_S and since_s >= LOG_READ_S:
            self.read(since_s)

    def read(self, since_s: float) -> None:
        """Read what the log says of the last ``since_s``, unless it was read since then. Takes a
        few seconds at most."""
        if self._clock.now() - self._read_at > since_s:
            self.log_errors = self._host.last_log_errors(since_s)
            self._read_at = self._clock.now()

    def _read(self, run: UnitRun) -> None:
        """Read what the log says of a run that ended."""
        self.log_errors = self._host.last_log_errors(run.age_s, run)
        self._read_at = self._clock.now()
        if self.log_errors.cause and self.log_errors.cause == self._last_cause:
            self.cause = self.log_errors.cause
        self._last_cause = self.log_errors.cause
