"""The state and the checks that a node's stop (``stop.py``) and start (``start.py``) share.

``observe/observer.py`` gathers the evidence, and ``observe/evidence.py`` decides from it whether
the node has stopped or is back. ``messages.py`` builds the messages. The output of a command is
shown, but no decision depends on it.
"""

from collections.abc import Hashable
from contextlib import suppress
from dataclasses import dataclass, replace

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.parallel import CallTimedOut
from kafka_rolling_restart.restart import messages
from kafka_rolling_restart.restart.commands import BrokerEvents, Command, Commands, Limits
from kafka_rolling_restart.restart.deadline import Deadline
from kafka_rolling_restart.restart.failures import Failures
from kafka_rolling_restart.restart.observe.evidence import (
    RestartEvidence,
    StateBeforeStop,
    born_before,
    has_new_process,
    is_back,
    is_crash_loop,
    is_down,
    is_gone,
    is_new,
    runs_as_before,
)
from kafka_rolling_restart.restart.observe.neighbours import Neighbours
from kafka_rolling_restart.restart.observe.observer import Observer


class RestartCancelled(Exception):
    """Another thread has found that the node must not run, and is stopping it."""


@dataclass(frozen=True)
class NodeStatus:
    """What is known about a node that is not back yet. The last lines of a run depend on it."""

    evidence: RestartEvidence | None = None  # from the last check
    # At that check, a new process was running that the stop command can no longer kill.
    is_running: bool = False
    # No start command can kill that process either, as some do when they time out.
    is_starting: bool = False
    is_down: bool = False  # the run gave up on the node, and found no sign of it
    start_fails: bool = False  # the run gave up because the start command itself fails
    # The new process, if it appeared before the node was seen to stop.
    started_by_others: Jvm | None = None
    # Set if the node is running and registered, but its metrics never came back.
    no_metrics_reason: str = ""


@dataclass
class BrokerRestart:
    """One node from its stop until it is back: its commands, its deadline, and its checks."""

    broker: Broker
    host: Host
    observer: Observer
    neighbours: Neighbours
    clock: Clock
    limits: Limits
    events: BrokerEvents

    def __post_init__(self) -> None:
        self.commands = Commands(
            self.broker, self.host, clock=self.clock, events=self.events, limits=self.limits
        )
        self.failures = Failures(self.host, self.clock, self.events)
        self.deadline = Deadline(self.clock, self.limits)
        self.before = StateBeforeStop(Membership(Presence.UNKNOWN), Jvm(0, 0))
        self.status = NodeStatus()
        self.is_cancelled = False
        self._new_jvms: set[Hashable] = set()  # each new process that a reading has shown
        self._new_address_since: float | None = None
        self._has_reported_new_address = False

    def raise_if_cancelled(self) -> None:
        if self.is_cancelled:
            raise RestartCancelled

    def prepare_stop(self) -> Jvm:
        """Remember which process runs now, to see later that it has exited, and return it.

        Raises `EndedEarly`: the node is untouched.
        """
        self.before = self.observer.prepare_stop()
        self.neighbours.patience = self.observer.patience
        return self.before.jvm

    def prepare_final_stop(self) -> None:
        """Like `prepare_stop`, for a node that must stay stopped. It may still be starting, so
        nothing is required of it."""
        self.before = self.observer.note_any_process()
        self.commands.is_final = True

    def check_for_other_stop(self, limit: float) -> None:
        """Bring `blocker` up to date, if the node answers within ``limit`` s."""
        with suppress(CallTimedOut):
            if self.clock.call_in_thread(self.observer.is_stopping, limit):
                self.before = replace(self.before, is_stopping=True)

    @property
    def blocker(self) -> str:
        """The reason not to stop the node, according to the last check. Empty if there is none."""
        if not self.before.registration.is_present:  # `prepare_stop` has not succeeded
            return "it has not been checked yet"
        if not self.before.is_stopping:
            return ""
        return f"it is being stopped from outside this run: {messages.shuts_down(self.before)}"

    @property
    def keeps_exiting(self) -> bool:
        """Whether something else has restarted the node at least twice, and it does not serve.
        Only systemd counts its restarts; those of Supervisor, say, show as further processes. This
        is only for messages."""
        evidence = self.status.evidence
        if evidence is None or evidence.reading.is_running:
            return False
        # a process may exit before its metrics are up, and the host may not show it
        processes = max(len(self._new_jvms), len(self.observer.process.launched))
        return processes - len(self.commands.starts) > 1 or is_crash_loop(evidence)

    @property
    def address_problem(self) -> str:
        """That the node has rejoined at an address where it does not respond, or ""."""
        evidence = self.status.evidence
        return messages.describe_new_address(evidence, self.before) if evidence else ""

    @property
    def restart_by_hand(self) -> str:
        """How an operator restarts the node. A stop alone would not last: the guard undoes it."""
        host = self.host
        return f"run `{host.stop_by_hand}`, and once its process has exited, `{host.start_by_hand}`"

    def begin(self) -> None:
        """Start the deadline: the stop command is about to be sent, or has been."""
        self.deadline.begin()
        self.before = replace(self.before, stopped_at=self.deadline.began)

    def check(self, skip_metrics: bool = False) -> RestartEvidence:
        """Check the node once, and report what has changed. Raises `RestartCancelled`."""
        is_stop_over = self.commands.stop_ended_at is not None
        evidence = self._with_recovery(self.observer.check(skip_metrics))
        self.raise_if_cancelled()
        if is_stop_over and is_gone(evidence):
            self.commands.was_gone_after_stop = True
        last = self.status.evidence
        self._report_failed_check(evidence, last)
        self.failures.note_restarts(evidence)
        if evidence.reading.jvm is not None and is_new(evidence.reading, self.before):
            self._new_jvms.add(evidence.reading.jvm.life)
        runs = (
            is_stop_over and has_new_process(evidence, self.before) and not is_crash_loop(evidence)
        )
        self.status = replace(self.status, evidence=evidence, is_running=runs)
        is_starting = runs and self.commands.are_starts_done()  # the run may end during this query
        self.status = replace(self.status, is_starting=is_starting)
        logs = evidence.reading.recovery
        if logs != (last.reading.recovery if last else None):
            self.events.recovers(logs)
        self.deadline.wait_for_logs(logs)
        return evidence

    def _report_failed_check(self, evidence: RestartEvidence, last: RestartEvidence | None) -> None:
        if evidence.is_cut_off and not (last and last.is_cut_off):
            text = (
                f"its state is unknown: {evidence}. {messages.CHECK_OUR_NETWORK}. The last check "
                f"of the host failed: {evidence.process_check_error}"
            )
            self.events.warn(text, code="process-check-failed", then="; retrying")
        elif evidence.process_check_error and not (last and last.process_check_error):
            text = f"its process could not be checked: {evidence.process_check_error}"
            self.events.warn(text, code="process-check-failed", then="; retrying")

    def _with_recovery(self, evidence: RestartEvidence) -> RestartEvidence:
        """Add the log recovery progress of a new process, in logs or in segments, where its metrics
        do not show it."""
        reading = evidence.reading
        is_starting = has_new_process(evidence, self.before) and not reading.is_running
        if not is_starting or (reading.recovery is not None and reading.recovery.segments):
            return evidence
        recovery = self.observer.log_recovery.read(reading.jvm and reading.jvm.life)
        if reading.recovery is not None:
            recovery = replace(reading.recovery, segments=recovery.segments if recovery else 0)
        return replace(evidence, reading=replace(reading, recovery=recovery))

    def is_back(self, evidence: RestartEvidence) -> bool:
        """Return whether a new process is serving, and the stop command can no longer kill it."""
        serves = is_back(evidence, self.before)
        if self.before.is_mistaken and evidence.reading.is_stopping is False:
            serves = serves or runs_as_before(evidence, self.before)
        return serves and self.commands.has_survived_stop(evidence)

    def rest(self, evidence: RestartEvidence, command: Command) -> None:
        """Wait until the next check, or until the registration changes. Polling the registration
        puts no load on the node, whereas reading its metrics is expensive."""
        until = self.clock.now() + self.limits.poll
        while (remaining_s := until - self.clock.now()) > 0 and not command.has_unread_result:
            self.clock.sleep(min(remaining_s, self.limits.registration_poll))
            registration = self.observer.registration()
            if registration.presence is Presence.UNKNOWN:
                self.clock.sleep(max(until - self.clock.now(), 0.0))
            elif registration != evidence.registry:
                return

    def report_waiting(self, evidence: RestartEvidence, what: str, reported_at: float) -> float:
        """Say once a minute what this run is still waiting for. Return when that was last said."""
        now = self.clock.now()
        self._report_new_address(now)
        if now - reported_at < self.limits.report_every:
            return reported_at
        self.events.say(f"still waiting until {what}, {self.describe(evidence).since}: {evidence}")
        return now

    def _report_new_address(self, now: float) -> None:
        """Warn once, after a grace period: a broker registers shortly before it serves."""
        if not self.address_problem or self._has_reported_new_address:
            self._new_address_since = None
            return
        if self._new_address_since is None:
            self._new_address_since = now
        if now - self._new_address_since >= self.limits.grace:
            self._has_reported_new_address = True
            advice = f". {messages.CORRECT_LISTENERS}. Then restart it: {self.restart_by_hand}"
            self.events.warn(self.address_problem, code="not-serving", then=advice, is_urgent=True)

    def describe(self, evidence: RestartEvidence) -> messages.FailureContext:
        return messages.FailureContext(
            broker=self.broker,
            before=self.before,
            evidence=evidence,
            since_stop=self.deadline.since_stop,
            log=self.failures.log_errors,
            keeps_exiting=self.keeps_exiting,
        )

    def is_older_than_start(self) -> bool:
        """Return whether the process that is back was born before the first start command."""
        starts, last = self.commands.starts, self.status.evidence
        if not starts or last is None:
            return False
        is_older = born_before(last.reading, starts[0].sent_at)
        # after a task that reboots the host, the unit starts the node
        return is_older and not self.observer.process.was_rebooted()

    def is_back_by_now(self) -> bool:
        """Return whether a new process serves. Never raises."""
        try:
            return is_back(self.observer.check(), self.before)
        except Exception:  # whatever it was, it is not known
            return False

    def check_again(self) -> Jvm | None:
        """Check a node that the run gave up on. Return its new process if that is serving, and no
        command of this run can kill it any more. Never raises."""
        was_starting = self.status.is_starting
        try:
            for start in self.commands.starts[-1:]:
                self.commands.poll(start)
            evidence = self.check()
            is_done = self.is_back(evidence) and self.commands.are_starts_done()
        except Exception:  # as above
            return None
        is_starting = self.status.is_starting or (was_starting and not is_down(evidence))
        self.status = replace(self.status, is_down=is_down(evidence), is_starting=is_starting)
        return evidence.reading.jvm if is_done else None
