"""Check a node that is restarted: its host, the registry, and its metrics."""

from dataclasses import replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import EndedEarly, SshError
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.process import THERE
from kafka_rolling_restart.hosts.start_check.response import find_faults
from kafka_rolling_restart.metrics.base import MetricsSource
from kafka_rolling_restart.metrics.freshness import Freshness
from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading, Refusal
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.model.severity import Moment, Severity
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.restart.observe.evidence import (
    OldProcess,
    RestartEvidence,
    StateBeforeStop,
)
from kafka_rolling_restart.restart.observe.log_recovery import LogRecoveryWatch
from kafka_rolling_restart.restart.observe.neighbours import MOST_PATIENCE_S, PATIENCE_S
from kafka_rolling_restart.restart.observe.process_watch import ProcessWatch

# Longer than a dead controller may still be listed as caught up.
STALE_MEMBERSHIP_S = 6.0
NOT_LOOKED_FOR = OldProcess(Presence.UNKNOWN)
STILL_RUNNING = OldProcess(THERE.presence, THERE.description)


class Observer:
    """Checks one node. Only `prepare_stop` raises; after it, a failed query means "unknown"."""

    def __init__(
        self, broker: Broker, host: Host, metrics: MetricsSource, registry: Registry, clock: Clock
    ) -> None:
        self._broker = broker
        self._host = host
        self._metrics = metrics
        self._registry = registry
        self._clock = clock
        self._freshness = Freshness()
        # since when the node has been serving although its process cannot be found
        self._without_process_since: float | None = None
        self.patience = PATIENCE_S  # for a request to the registry, in s
        self.process = ProcessWatch(host, clock)
        self.log_recovery = LogRecoveryWatch(host, clock)
        self.guarded: Jvm | None = None  # the process that the host identifies as the node's

    def prepare_stop(self) -> StateBeforeStop:
        """Remember which process runs now, to see later that it has exited.

        Raises `EndedEarly`: the node is untouched.
        """
        try:
            self._host.prepare()
        except SshError as error:
            text = f"failed to prepare the host for the restart: {error}"
            raise self._not_stopped(text, code=error.code) from error
        self._host.count_lookalikes()
        asked_at = self._clock.now()
        registration = self.registration(is_in_a_hurry=False)
        usual = self._clock.now() - asked_at
        self.patience = min(max(3 * usual, PATIENCE_S), MOST_PATIENCE_S)
        if registration.presence is Presence.UNKNOWN:
            raise self._not_stopped(registration.description, code="registry-unreachable")
        reading = self._read()
        jvm = reading.jvm
        serves = self._metrics.shows_process or reading.metrics is not None  # else it may hang
        if not registration.is_present or jvm is None or not serves:
            reason = reading.reason or f"it is {registration.description}"
            text = f"it may not be running: {reason}. Check its log before you continue"
            raise self._not_stopped(text, code="broker-not-verified")
        self._freshness.lag(self._broker.id, reading)
        self._freshness.count({self._broker.id: reading})
        self.process.old = self._identify(reading, jvm) if self._metrics.shows_process else jvm
        # metrics of a container show the pid in the container
        self.guarded = self.process.old or self._host.find_process().jvm
        configuration = self._host.read_configuration(self.process.old)
        for fault, severity in find_faults(configuration, Moment.BEFORE_STOP, self._host.severity):
            if severity is Severity.REFUSAL:
                raise self._not_stopped(fault.text, code=fault.code)
        return StateBeforeStop(registration, jvm, is_stopping=bool(reading.is_stopping))

    def note_any_process(self) -> StateBeforeStop:
        """Remember which process runs now, whatever its state, and if there is any."""
        if self._host.sees_process:
            self.process.old = self.process.find().jvm
        jvm = self._read().jvm or self.process.old or Jvm(0, 0)
        return StateBeforeStop(self.registration(), jvm)

    def is_stopping(self) -> bool:
        """Return whether the node is shutting down. This is much quicker than `prepare_stop`."""
        return bool(self._read().is_stopping)

    def _not_stopped(self, reason: str, code: str) -> EndedEarly:
        return EndedEarly(f"{self._broker} was not stopped: {reason}", code=code)

    def _identify(self, reading: MetricsReading, jvm: Jvm) -> Jvm | None:
        """Find the JVM from the metrics among the host's processes. Return None if the host cannot
        show it."""
        try:
            process = self._host.identify_process(
                _aged(jvm, self._clock.now() - reading.answered_at)
            )
        except SshError as error:
            text = f"its process could not be checked: {error}"
            raise self._not_stopped(text, code=error.code) from error
        if process is None and self._host.sees_process:
            raise self._not_stopped(
                f"the process found during preflight (pid {jvm.pid}) is no longer on the host. "
                "Find out why before you continue",
                code="process-not-found",
            )
        return process

    def check(self, skip_metrics: bool = False) -> RestartEvidence:
        """Check the node once. ``skip_metrics``: do not read them while it is in the cluster, as
        that is expensive for a node that is stopping."""
        registration = self.registration()
        if skip_metrics and registration.is_present:
            now = self._clock.now()
            return RestartEvidence(
                registry=registration,
                reading=MetricsReading(now, now, is_skipped=True),
                old_process=NOT_LOOKED_FOR,
                process_check_error=self.process.error,
            )
        reading = self._read()
        is_fresh = self._is_fresh(reading)
        lacks_process = registration.is_present and is_fresh and reading.jvm is None
        if not (lacks_process and reading.is_running):
            self._without_process_since = None
        elif self._without_process_since is None:
            self._without_process_since = reading.asked_at
        process = NOT_LOOKED_FOR  # unless the other sources show that the node has stopped
        if not registration.is_present:
            if reading.jvm is None or not is_fresh:
                process = self.process.observe_old()
            elif self.process.old is not None and reading.jvm.life == self.process.old.life:
                process = STILL_RUNNING
        if self._metrics.shows_process and process.is_absent:
            self.process.look_for_new()
        return RestartEvidence(
            registry=registration,
            reading=reading,
            old_process=process,
            is_fresh=is_fresh,
            unit=self.process.unit,
            is_launched=self.process.is_launched and process.is_absent,
            process_check_error=self.process.error,
            is_cut_off=self._is_cut_off(registration, reading),
        )

    def _is_cut_off(self, registration: Membership, reading: MetricsReading) -> bool:
        is_host_silent = bool(self.process.error) and self._host.is_unreachable
        is_node_silent = reading.jvm is None and reading.metrics is None and not reading.is_refused
        if not (is_host_silent and is_node_silent):
            return False
        if registration.presence is not Presence.UNKNOWN:  # but that may be a minute ago by now
            registration = self.registration()
        return registration.presence is Presence.UNKNOWN

    def serves_without_process(self, evidence: RestartEvidence) -> bool:
        """Return whether the node is still serving although the process identified as its own has
        exited. That process then belonged to another node, such as one of another cluster."""
        since = self._without_process_since
        if since is None or evidence.reading.asked_at - since < STALE_MEMBERSHIP_S:
            return False
        return self.process.find().presence is Presence.ABSENT  # it may have started since

    def registration(self, is_in_a_hurry: bool = True) -> Membership:
        """Ask the registry alone, which costs the node nothing."""
        limit = self.patience if is_in_a_hurry else None
        try:
            return self._registry.observe([self._broker.id], limit)[self._broker.id]
        except Exception as error:  # any failure means that the state is unknown
            return Membership(
                Presence.UNKNOWN, description=f"failed to query the registry: {error}"
            )

    def _is_fresh(self, reading: MetricsReading) -> bool:
        lag = self._freshness.lag(self._broker.id, reading)
        has_moved_on = self._freshness.moved_on(self._broker.id, reading)
        if reading.jvm is not None:
            self._freshness.count({self._broker.id: reading})
        return lag == 0 and has_moved_on

    def _read(self) -> MetricsReading:
        """Read the metrics. If they do not identify the process, query the host first, so that the
        metrics come from the process that was found, or from a later one."""
        if self._metrics.shows_process:
            return self._read_metrics()
        asked_at = self._clock.now()
        process = self.process.find()
        process_at = self._clock.now()
        reading = self._read_metrics()
        is_absent = process.presence is Presence.ABSENT and reading.metrics is None
        return replace(
            reading,
            asked_at=asked_at,
            jvm=process.jvm and _aged(process.jvm, reading.answered_at - process_at),
            refusal=Refusal.NODE if is_absent else None,
            reason=", ".join(filter(None, [reading.reason, process.description])),
            shows_process=False,
            shows_metrics=self._metrics.shows_metrics,
            host_says_stopping=process.is_stopping,
        )

    def _read_metrics(self) -> MetricsReading:
        asked_at = self._clock.now()
        try:
            return self._metrics.read()
        except Exception as error:  # it shows nothing of the node
            reason = f"they could not be read: {error}"
            return MetricsReading(asked_at, self._clock.now(), reason=reason)


def _aged(jvm: Jvm, seconds: float) -> Jvm:
    """Return a process as it is ``seconds`` after it was found."""
    return replace(jvm, uptime_ms=jvm.uptime_ms + round(seconds * 1000))
