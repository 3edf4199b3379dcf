"""Decide when to send a node's start command again."""

from kafka_rolling_restart.restart.commands import Command, Limits
from kafka_rolling_restart.restart.observe.evidence import (
    RestartEvidence,
    StateBeforeStop,
    has_new_process,
    is_missing,
)


class Retries:
    """Counts the start attempts of one node, and tracks how long the node has been missing."""

    def __init__(self, limits: Limits) -> None:
        self._limits = limits
        self.count = 1  # the starts that may have reached the host
        self._systemd_restarts = 0  # systemd's own restarts, as of the last check
        self.missing_since: float | None = None
        self._was_seen_alive = False  # a new process, since the last start

    def begin(self) -> None:
        """Forget what was seen before a start command that is sent now."""
        self.missing_since = None
        self._was_seen_alive = False

    def note_check(
        self,
        evidence: RestartEvidence,
        before: StateBeforeStop,
        command: Command,
        may_run_unseen: bool,
        now: float,
    ) -> None:
        """Remember since when the node is missing. That time begins again if the node may run, or
        if systemd has restarted it."""
        if has_new_process(evidence, before) or evidence.unit.ended_run is not None:
            self._was_seen_alive = True
        is_started_by_systemd = evidence.unit.restarts > self._systemd_restarts
        self._systemd_restarts = evidence.unit.restarts
        is_there = may_run_unseen or not is_missing(
            evidence, before, start_failed=bool(command.problem)
        )
        if is_there or is_started_by_systemd:
            self.missing_since = None
        elif self.missing_since is None:
            self.missing_since = now

    def due_in(self, command: Command, was_gone_before: bool, now: float) -> float | None:
        """Return in how many seconds the start is sent again, if the node stays missing. None if
        the node is not missing, or if a start command runs.

        The pauses begin with `Limits.grace`. They begin with `Limits.first_pause_if_unseen` only if
        the start succeeded, the old process had exited before it, and no new one was seen.
        """
        if self.missing_since is None or command.result_at is None:
            return None
        first = self._limits.grace
        if not command.problem and not self._was_seen_alive and was_gone_before:
            first = min(self._limits.first_pause_if_unseen, self._limits.time_limit / 4)
        pause = self.pause(first)
        due_at = max(command.result_at + pause, self.missing_since + min(pause, self._limits.grace))
        return due_at - now

    def pause(self, first: float) -> float:
        """Return the pause (s) before the next start. It doubles each time, beginning with
        ``first``."""
        pause: float = min(first * 2 ** (self.count - 1), self._limits.longest_pause)
        return pause
