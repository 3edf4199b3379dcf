"""Track a node's old and new process on its host, from check to check."""

import math
from collections.abc import Hashable

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.restart.observe.evidence import OldProcess, UnitHistory

UNIT_QUERY_EVERY_S = 2.0  # between two queries about the unit, if metrics identify the process
HIDDEN = OldProcess(Presence.BLIND, description="its process is not visible")


class ProcessWatch:
    """The process that ran before the stop, and the one that follows it."""

    def __init__(self, host: Host, clock: Clock) -> None:
        self._host = host
        self._clock = clock
        self.old: Jvm | None = None  # as the host shows it; None if it is not visible there
        self.gone_at: float | None = None  # when the old process had certainly exited
        self.is_launched = False  # a new process is running, even if it has no metrics yet
        self.launched: set[Hashable] = set()  # each new process that `look_for_new` has found
        self.error = ""  # why the last query to the host failed
        self.unit = UnitHistory()
        self._unit_queried_at = -math.inf

    def find(self) -> HostProcess:
        """Ask the host which process is the node's now."""
        try:
            process = self._host.find_process()
        except Exception as error:  # any failure means that the state is unknown
            process = HostProcess(Presence.UNKNOWN, description=str(error))
        self.unit = self.unit.add(process, self._clock.now())
        self.error = process.description if process.presence is Presence.UNKNOWN else ""
        return process

    def observe_old(self) -> OldProcess:
        """Query the host whether the process from before the stop is still running."""
        if self.old is None:
            return HIDDEN
        try:
            observation = self._host.observe_process(self.old)
            old = OldProcess(observation.presence, observation.description)
        except Exception as error:  # any failure means that the state is unknown
            old = OldProcess(Presence.UNKNOWN, description=str(error))
        self.error = old.description if old.presence is Presence.UNKNOWN else ""
        if old.is_absent and self.gone_at is None:
            self.gone_at = self._clock.now()
        return old

    def expect_start(self) -> None:
        """Note that a start command is sent now: runs that ended before are not reported."""
        self.unit = self.unit.start(self._clock.now())

    def look_for_new(self) -> None:
        """After a start, query the host every `UNIT_QUERY_EVERY_S` whether a new process is
        running, and what systemd has done with the unit."""
        now = self._clock.now()
        if self.unit.started_at == math.inf or now - self._unit_queried_at < UNIT_QUERY_EVERY_S:
            return
        self._unit_queried_at = now
        self.is_launched = False
        process = self.find()
        self.error = ""  # the old one was looked for, and has exited
        # go by its age: another node's process on this host may be mistaken for it
        if process.jvm is not None and self.gone_at is not None:
            born = self._clock.now() - process.jvm.uptime_ms / 1000
            self.is_launched = born >= self.gone_at
            if self.is_launched:
                self.launched.add(process.jvm.life)

    def may_run_now(self) -> bool:
        """Ask the host whether any process of the node runs. True if the host does not answer."""
        return self.find().presence in (Presence.PRESENT, Presence.UNKNOWN)

    def was_rebooted(self) -> bool:
        """Return whether the host has certainly booted since the old process was seen."""
        match self.old and self.old.identity, self._host.find_process().machine:
            case (str() as before, *_), (str() as now, *_):
                return before != now
        return False
