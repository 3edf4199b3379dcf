"""What the host of a node shows of its processes, from check to check."""

import math

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.restart.observe.evidence import UnitHistory

UNIT_S = 2.0  # between two questions about the unit, if metrics identify the process
HIDDEN = Membership(Presence.BLIND, description="its process is not visible")


class ProcessWatch:
    """The process that ran before the stop, and the one that follows it.

    ``old`` is the first one as its host shows it, None if it cannot be seen there; ``gone_at`` is
    when it had certainly exited. ``is_launched``: a new one runs, though metrics are silent.
    ``error`` says why the host could not be asked the last time.
    """

    def __init__(self, host: Host, clock: Clock) -> None:
        self._host = host
        self._clock = clock
        self.old: Jvm | None = None
        self.gone_at: float | None = None
        self.is_launched = False
        self.error = ""
        self.unit = UnitHistory()
        self._asked_for_unit_at = -math.inf

    def find(self) -> HostProcess:
        """Ask the host which process is the node's now."""
        try:
            process = self._host.find_process()
        except Exception as error:  # whatever it was, the answer is not known
            process = HostProcess(Presence.UNKNOWN, description=str(error))
        self.unit = self.unit.add(process, self._clock.now())
        self.error = process.description if process.presence is Presence.UNKNOWN else ""
        return process

    def observe_old(self) -> Membership:
        """Ask the host whether the process still runs that ran before the stop."""
        if self.old is None:
            return HIDDEN
        try:
            observation = self._host.observe_process(self.old)
        except Exception as error:  # whatever it was, the answer is not known
            observation = Membership(Presence.UNKNOWN, description=str(error))
        self.error = observation.description if observation.presence is Presence.UNKNOWN else ""
        if observation.is_absent and self.gone_at is None:
            self.gone_at = self._clock.now()
        return observation

    def expect_start(self) -> None:
        """Note that a start command is sent now: runs that ended before are not reported."""
        self.unit = self.unit.start(self._clock.now())

    def look_for_new(self) -> None:
        """Ask the host, every `UNIT_S` after a start, whether a new process runs, and what systemd
        did with the unit."""
        now = self._clock.now()
        if self.unit.started_at == math.inf or now - self._asked_for_unit_at < UNIT_S:
            return
        self._asked_for_unit_at, self.is_launched = now, False
        process = self.find()
        self.error = ""  # the old one was looked for, and has exited
        # by its age, as another node on the host may be taken for it
        if process.jvm is not None and self.gone_at is not None:
            born = self._clock.now() - process.jvm.uptime_ms / 1000
            self.is_launched = born >= self.gone_at

    def may_run_now(self) -> bool:
        """Ask the host whether any process of the node runs. True if the host does not answer."""
        return self.find().presence in (Presence.PRESENT, Presence.UNKNOWN)

    def was_rebooted(self) -> bool:
        """Return whether the host has certainly booted since the old process was seen."""
        match self.old and self.old.identity, self._host.find_process().machine:
            case (str() as before, *_), (str() as now, *_):
                return before != now
        return False
