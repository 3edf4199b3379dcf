"""The stop and start commands of one node: how they ended, and which of them may still run."""

from dataclasses import dataclass
from typing import Protocol

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import EndedEarly, FindBlocker, SshError, no_blocker
from kafka_rolling_restart.hosts.base import HostCommand
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker, CommandResult, Jvm, LogRecovery
from kafka_rolling_restart.restart.observe.evidence import RestartEvidence, born_before
from kafka_rolling_restart.text import describe

# A connection may die unnoticed, so the host is queried whether a slow command is still running.
FIRST_QUERY_AFTER_S = 60.0
QUERY_EVERY_S = 10.0
# The interval once the result is lost. One check calls `has_ended` several times, and each query
# may hang.
QUERY_IF_LOST_EVERY_S = 1.0
COMMAND_WARNED = "command-warned"


@dataclass(frozen=True)
class Limits:
    """The time limits and intervals of a restart, all in seconds."""

    # --unhealthy-time-limit: from the node's stop until it is back, not counting the tasks.
    time_limit: float
    poll: float = 0.5  # between two checks
    registration_poll: float = 0.1  # between two checks of only the registration
    # How soon after a command has exited its effect must show. Otherwise, a start is sent again.
    # The pause doubles before each further start, up to `longest_pause`.
    grace: float = 15.0
    # The first pause if a start succeeded without a visible effect. At most `time_limit` / 4.
    first_pause_if_unseen: float = 60.0
    longest_pause: float = 240.0
    # A start command may time out this late (systemd: 90 s), or after `time_limit` if later.
    start_gives_up: float = 120.0
    pause_if_unsent: float = 10.0  # after a start command that did not reach the host
    last_chance: float = 60.0  # for the start of a node whose stop took the whole limit
    # The longest controlled shutdown (measured on Kafka 4.1), plus some time for the exit.
    longest_stop: float = 330.0
    # A longer gap between two checks means that this machine was suspended.
    standstill: float = 60.0
    report_every: float = 60.0  # between two messages about what this run is waiting for


class BrokerEvents(Protocol):
    """Receives the events of one restart: expected steps, problems, and each change in the progress
    of its log recovery. ``then`` says what happens next. It is not kept in the node's record."""

    def say(self, text: str) -> None: ...

    def warn(
        self, text: str, *, code: str = "", then: str = "", is_urgent: bool = False
    ) -> None: ...

    def recovers(self, logs: LogRecovery | None) -> None: ...


class Command:
    """A stop or start command that has been sent. All times are monotonic seconds."""

    def __init__(self, name: str, sent: HostCommand, sent_at: float, clock: Clock) -> None:
        self._name = name
        self._sent = sent
        self._clock = clock
        self.sent_at = sent_at
        self.result_at: float | None = None  # when the result was read, or lost
        self.ended_at: float | None = None  # when it had certainly ended on the host
        self._next_query_at = sent_at + FIRST_QUERY_AFTER_S
        self._last_query_result: bool | None = False
        self.not_sent = False
        self.problem = ""
        self.result: CommandResult | None = None

    @property
    def has_unread_result(self) -> bool:
        return self.result_at is None and self._sent.ended

    @property
    def has_failed(self) -> bool:
        """Whether it ran on the host, and exited with a code other than 0."""
        return self.result is not None and bool(self.problem)

    @property
    def failure(self) -> str:
        """What went wrong with it, as a clause."""
        if self.result is None:
            return f"cannot confirm that the {self._name} command finished: {self.problem}"
        return f"the {self._name} command failed: {self.problem}"

    def poll(self) -> bool:
        """Read the result if it has just arrived or been lost, and return whether it has."""
        if not self.has_unread_result:
            return False
        self.result_at = self._next_query_at = self._clock.now()
        try:
            self.result = self._sent.result()
            self.problem = "" if self.result.status == 0 else str(self.result)
        except SshError as error:
            self.problem = str(error)
            self.not_sent = not error.sent
        except Exception as error:  # whatever it was, the node is down, and must not stay down
            self.problem = describe(error)
        if self.result or self.not_sent:
            self.ended_at = self.result_at
        return True

    def has_ended(self) -> bool | None:
        """Return whether the command has certainly ended on the host. None if nothing shows it.

        If its result was lost, or takes long, the host is asked.
        """
        if self.ended_at is None and self._clock.now() >= self._next_query_at:
            self._last_query_result = self._query_host()
            pause = QUERY_EVERY_S if self.result_at is None else QUERY_IF_LOST_EVERY_S
            self._next_query_at = self._clock.now() + pause
        return self.ended_at is not None or self._last_query_result

    def _query_host(self) -> bool | None:
        try:
            runs = self._sent.still_runs()
        except Exception:  # whatever it was, there is no answer
            return False if self.result_at is None else None
        if runs:
            return False
        self.ended_at = self._clock.now()  # it may have run until the host responded
        if self.result_at is None:
            self.result_at = self.ended_at
            self.problem = "the connection to the host was lost"
        return True


class Commands:
    """Sends the stop and start commands of one node, and remembers them. ``events`` receives how
    each of them ended."""

    def __init__(
        self, broker: Broker, host: Host, clock: Clock, events: BrokerEvents, limits: Limits
    ) -> None:
        self._broker = broker
        self._host = host
        self._clock = clock
        self._limits = limits
        self._events = events
        self.has_begun = False  # the stop command was sent, or may have been
        self.is_final = False  # the node must stay stopped, so its guard is not armed
        self.stop: Command | None = None
        self.starts: list[Command] = []
        # the start commands of other nodes that the stop command also stopped, by node id
        self.also_started: dict[int, Command] = {}
        self.was_gone_after_stop = False  # at a check after the stop command had ended
        self.unsent = ""  # why the last start command did not reach the host, as was reported

    def send_stop(self, guarded: Jvm | None, find_blocker: FindBlocker = no_blocker) -> Command:
        """Send the stop command. ``find_blocker`` is called right before it is sent.

        The guard on the host waits for the process ``guarded`` to exit, and starts the node if our
        heartbeats stop.
        """
        self.has_begun = True
        problem = "" if self.is_final else self._host.arm_guard(guarded, self._limits.time_limit)
        if problem:
            text = f"if this run is killed, the broker's host will not start it: {problem}"
            self._events.warn(text, code="no-guard")
        sent_at = self._clock.now()
        sent = self._host.stop(self._limits.time_limit, find_blocker)
        self.stop = Command("stop", sent, sent_at, self._clock)
        return self.stop

    def send_start(self, limit: float) -> Command:
        sent_at = self._clock.now()
        self.starts.append(Command("start", self._host.start(limit), sent_at, self._clock))
        return self.starts[-1]

    def undo_stop(self) -> bool:
        """Send the start command to a node that is still running, because its stop command stopped
        another node. Return whether it was sent.

        If both commands are meant for that other node, this starts it; otherwise it has no effect.
        A start command that is a `restart` is not sent, because it would stop this node too.
        """
        if self._host.start_ends_node or self.is_final:
            return False
        if self.is_start_running():  # an earlier call has sent it
            return True
        self._events.say(
            "sending the start command to bring back the node that was stopped by mistake"
        )
        until = self._clock.now() + self._limits.grace
        command = self.send_start(self._limits.grace)
        while not command.poll() and self._clock.now() < until:
            self._clock.sleep(self._limits.poll)
        return True

    def take_over(self, other: "Commands") -> None:
        """Note that the stop command of another node has also stopped this one, which may have been
        sent a start command since then."""
        self.stop = other.stop
        self.has_begun = True
        self.also_started = other.also_started
        if start := self.also_started.get(self._broker.id):
            start.poll()
            self.starts.append(start)

    def poll_stop(self) -> None:
        """Report how the stop command ended, if it has. Raises `EndedEarly` if it never reached the
        host, unless the node was stopped before."""
        command = self.stop
        kind = self._broker.kind
        if command is None or not command.poll():
            return
        if command.result is not None and not command.problem:
            text = f"the stop command finished after {command.result.seconds:.1f} s"
            self._events.say(f"{text}; waiting for the {kind} to stop")
            self._report_warnings(command.result)
        elif not command.not_sent:
            code = "stop-end-not-seen" if command.result is None else "stop-failed"
            self._events.warn(f"{command.failure}; the {kind} may still stop", code=code)
        elif not self.starts:  # else the start that follows this stop is sent anyway
            text = f"{self._broker} was not stopped: {command.problem}"
            raise EndedEarly(text, code="stop-not-sent")

    def poll(self, start: Command, again_after: float | None = None) -> None:
        """Report which commands have ended. A start that failed is sent again ``again_after`` s;
        None if it is not.

        The end of the stop command is noted early: a process that was born after it needs no grace.
        """
        if start.poll():
            self._report_end_of_start(start, again_after)
        self.poll_stop()
        self.stop_may_run()

    def _report_end_of_start(self, start: Command, again_after: float | None) -> None:
        if start.not_sent:
            if start.problem != self.unsent:  # it is tried again and again, and reported once
                text = f"the start command did not reach the host: {start.problem}"
                then = f"; retrying every {self._limits.pause_if_unsent:g} s"
                self._events.warn(text, code="start-not-sent", then=then)
            self.unsent = start.problem
            return
        self.unsent = ""
        kind = self._broker.kind
        if start.result is None:
            text = f"{start.failure}; the {kind} may still start"
            self._events.warn(text, code="start-end-not-seen")
        elif not start.problem:
            self._report_warnings(start.result)
        else:
            then = ""
            if again_after is not None:
                then = f"; retrying in {again_after:.0f} s if the {kind} is not back"
            self._events.warn(start.failure, code="start-failed", then=then)

    def _report_warnings(self, result: CommandResult) -> None:
        """Report the warnings of a command that exited with code 0, such as those of systemctl."""
        for line in result.output.splitlines():
            if line.lower().startswith("warning"):
                text = f"a stop or start command printed: {line}"
                self._events.warn(text, code=COMMAND_WARNED)

    def is_start_allowed(self, gone_since: float) -> bool:
        """Return whether the start command may be sent.

        Normally, the stop command must have ended first: otherwise it could also stop the new
        process. If it hangs, the start is allowed `Limits.grace` after the node has stopped. The
        restart is complete only when the stop command has ended.
        """
        gone_for = self._clock.now() - gone_since
        if self.stop is None or self.stop.has_ended():
            return True
        if gone_for < self._limits.grace:
            return False
        if self.stop.result_at is None:
            kind = self._broker.kind
            self._events.warn(
                f"the stop command is still running {gone_for:.0f} s after the {kind} stopped; "
                f"starting the {kind} while waiting for the command to finish",
                code="stop-hangs",
            )
        return True

    @property
    def stop_ended_at(self) -> float | None:
        """When the stop command had certainly ended, as far as is known without asking its host."""
        return None if self.stop is None else self.stop.ended_at

    @property
    def may_have_sent_stop(self) -> bool:
        """False only if the stop command is known not to have reached the host."""
        return self.stop is None or not self.stop.not_sent

    @property
    def may_start(self) -> bool:
        """Whether a start command may have reached the host, and is not known to have failed."""
        return any(not start.not_sent and not start.has_failed for start in self.starts)

    @property
    def are_starts_in_vain(self) -> bool:
        """Whether several start commands have ended on the host: one more does not help."""
        sent = [start for start in self.starts if not start.not_sent]
        ended = [start for start in sent if start.ended_at is not None]
        return len(ended) > 1

    def stop_may_run(self) -> bool:
        """Return whether the stop command may still run, and stop a new process."""
        return self.stop is not None and not self.stop.has_ended()

    def has_survived_stop(self, evidence: RestartEvidence) -> bool:
        """Return whether the node's current process is safe from the stop command.

        No process is safe until that command has ended. A process that started afterwards is safe
        at once. Any other process may have received the command's signal and be about to exit, so
        it must still respond `Limits.grace` after the command ended.
        """
        if self.stop_may_run() or self.stop_ended_at is None:
            return False
        predates_end_of_stop = born_before(evidence.reading, self.stop_ended_at)
        started_after_stop = self.was_gone_after_stop and not predates_end_of_stop
        if started_after_stop:
            return True
        seconds_since_stop = evidence.reading.asked_at - self.stop_ended_at
        is_grace_over = seconds_since_stop >= self._limits.grace
        return evidence.answers and is_grace_over

    def are_starts_done(self) -> bool:
        """Return whether no start command can end the node any more: some do that when they give up
        waiting for it.

        A start that succeeded does not do that. A start that never ends, such as one that runs the
        broker in the foreground, counts as done after a while.
        """
        return all(self._is_start_done(start) for start in self.starts if not start.not_sent)

    def outlive_starts(self) -> None:
        """Wait until no start command can end the node any more."""
        while not self.are_starts_done():
            self._clock.sleep(self._limits.poll)
            self.starts[-1].poll()

    def _is_start_done(self, start: Command) -> bool:
        if not start.has_ended() or start.ended_at is None:
            patience = max(self._limits.start_gives_up, self._limits.time_limit)
            return self._clock.now() - start.sent_at >= patience
        return not start.problem or self._clock.now() - start.ended_at >= self._limits.grace

    def is_start_running(self) -> bool:
        """Return whether a start command certainly still runs: no other is sent meanwhile."""
        return any(start.has_ended() is False for start in self.starts)
