"""Stop a node, and wait until its old process has exited."""

from dataclasses import dataclass, replace

from kafka_rolling_restart.errors import EndedEarly, FindBlocker
from kafka_rolling_restart.hosts.base import LastLogErrors
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.restart import messages
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.restart.commands import Command
from kafka_rolling_restart.restart.observe.evidence import (
    RestartEvidence,
    is_gone,
    left_cluster_but_process_runs,
    runs_as_before,
)


@dataclass(frozen=True)
class StopResult:
    """The result of a stop. The caller starts the node next, unless it has been started already."""

    # What went wrong. `roll/batch/one_broker.py` decides whether that stops the run.
    problem: str = ""
    code: str = ""  # the message code of the problem
    was_clean: bool | None = None  # None if the host does not show it


class Stop:
    """The stop of one node."""

    def __init__(self, restart: BrokerRestart) -> None:
        self._restart = restart
        self._has_reported_no_effect = False

    def run(self, find_blocker: FindBlocker) -> StopResult:
        """Stop the node and wait until it has stopped, or until its time is over.

        ``find_blocker`` is called right before the command is sent. Raises `EndedEarly` if the
        command was not sent, had no effect, or stopped another node. Raises `BrokerDown` if the
        node still runs at the deadline, but may stop later.
        """
        restart = self._restart
        restart.events.say("stopping it")
        restart.begin()
        reported_at = restart.deadline.began
        command = restart.commands.send_stop(restart.observer.guarded, find_blocker)
        restart.clock.sleep(0.0)  # the stops of other brokers are sent before this one is checked
        gone_since: float | None = None
        while True:
            restart.commands.poll_stop()
            is_over = restart.deadline.is_over()
            evidence = restart.check(skip_metrics=command.result_at is None and not is_over)
            if restart.is_back(evidence):
                return self._report_start_by_others(evidence.reading.jvm)
            if not self._counts_as_stopped(evidence, command):
                gone_since = None
            elif gone_since is None:
                gone_since = restart.clock.now()
            if gone_since is not None and restart.commands.is_start_allowed(gone_since):
                return self._report_end(evidence)
            if result := self._handle_missed_stop(evidence, command):
                return result
            if is_over and runs_as_before(evidence, restart.before):
                restart.failures.read(restart.deadline.since_stop)
                raise messages.no_effect(restart.describe(evidence), command)
            if is_over and gone_since is None:
                return self._report_unconfirmed_stop(evidence)
            if not is_gone(evidence):  # read its log now: at the deadline, that delays the start
                since_stop = restart.deadline.since_stop
                restart.failures.read_ahead(restart.deadline.remaining_s, since_stop)
            reported_at = restart.report_waiting(evidence, "it has stopped", reported_at)
            restart.rest(evidence, command)

    def _counts_as_stopped(self, evidence: RestartEvidence, command: Command) -> bool:
        """Return whether the node has stopped.

        If the host cannot show the process, the node is treated as alive while the stop command is
        running, because it disappears from the cluster and the metrics before it exits.
        """
        is_blind = evidence.old_process.presence is Presence.BLIND
        return is_gone(evidence) and not (is_blind and command.has_ended() is False)

    def _is_past_grace(self, command: Command) -> bool:
        """Return whether the stop command ended so long ago that its effect would have shown."""
        now = self._restart.clock.now()
        grace = self._restart.limits.grace
        return command.ended_at is not None and now - command.ended_at >= grace

    def _handle_missed_stop(self, evidence: RestartEvidence, command: Command) -> StopResult | None:
        """Find out what a stop command did that has ended, if it did not stop this node.

        Return a result if the process that was watched belongs to another node. Raises `EndedEarly`
        if the command certainly stopped another node instead. If that node belongs to another
        cluster, the start command may be sent first, to undo the stop.
        """
        if not self._is_past_grace(command):
            return None
        restart = self._restart
        broker = restart.broker
        runs = runs_as_before(evidence, restart.before)
        is_unaffected = runs and evidence.reading.is_stopping is False
        if is_unaffected and restart.neighbours.find_stopped_instead():
            text = "its stop command stopped another node on its host"
            raise EndedEarly(f"{broker} is still running: {text}", code="stopped-another-node")
        if restart.observer.serves_without_process(evidence) or (
            is_unaffected and restart.host.has_fewer_lookalikes()
        ):
            advice = "Start that process again"
            if restart.commands.undo_stop():
                advice = (
                    "The start command was sent to bring that process back: check that it is "
                    "running"
                )
            raise EndedEarly(
                f"{broker} is still running: its stop command stopped another Kafka process on its "
                f"host, possibly a node of another cluster. {advice}. Correct "
                f"{messages.stop_option(broker)} before you continue",
                code="stopped-another-node",
            )
        if is_unaffected and not self._has_reported_no_effect and not command.problem:
            self._has_reported_no_effect = True
            text = (
                "is still running, though its stop command exited with code 0: check that "
                f"command. Waiting up to {restart.limits.time_limit:g} s for the {broker.kind} to "
                "stop"
            )
            restart.events.warn(text, code="stop-does-nothing")
        # with no other node on the host, the process is the node's own: it hangs, so wait
        is_alone = restart.neighbours.is_alone
        if is_alone or not left_cluster_but_process_runs(evidence, restart.before):
            return None
        restart.before = replace(restart.before, is_mistaken=True)
        text = (
            f"has left the cluster, but pid {restart.before.jvm.pid}, which this run identified as "
            "its process, is still running and is not shutting down. Check --process-pattern"
        )
        return self._report_problem(text, "starting the node", code="process-mistaken")

    def _report_unconfirmed_stop(self, evidence: RestartEvidence) -> StopResult:
        since = f"{self._restart.deadline.since_stop:.0f} s"
        text = f"was not confirmed stopped within the time limit ({since}): {evidence}"
        what_follows = "sending the start command anyway"
        return self._report_problem(text, what_follows, code="not-proven-gone")

    def _report_start_by_others(self, jvm: Jvm | None) -> StopResult:
        self._restart.status = replace(self._restart.status, started_by_others=jvm)
        by = "something other than this run"
        if self._restart.host.guard.has_acted():
            by = "its host, which had lost contact with this run,"
        text = f"was started by {by} before this run saw it stop"
        return self._report_problem(text, "no start command is needed", code="started-by-others")

    def _report_problem(self, problem: str, what_follows: str, code: str) -> StopResult:
        """Warn of what went wrong, with what the log says."""
        log = self._restart.failures.log_errors
        # The warning is about the start that comes next. A final stop has no start after it, so
        # `leave_stopped.py` reports its problem instead.
        if not self._restart.commands.is_final:
            self._restart.events.warn(log.appended_to(f"{problem}; {what_follows}"), code=code)
        return StopResult(log.appended_to(f"{self._restart.broker} {problem}").rstrip("."), code)

    def _report_end(self, evidence: RestartEvidence) -> StopResult:
        """Say that the node has stopped, and whether it did so cleanly. Its next start deletes
        ``.kafka_cleanshutdown``."""
        restart = self._restart
        restart.events.say(f"has stopped after {restart.deadline.since_stop:.0f} s")
        # Errors that were logged during a slow stop do not explain a failed start.
        restart.failures.log_errors = LastLogErrors()
        unclean = restart.host.unclean_log_dirs()
        reason = evidence.unit.killed_by
        code = "killed-while-stopping"
        was_clean = None if unclean is None else not unclean
        if not was_clean:
            container_exit = restart.host.container_exit()
            reason = reason or container_exit.killed_by
            if was_clean is None:
                was_clean = container_exit.was_clean
        if not reason and unclean:
            reason = f"no .kafka_cleanshutdown in {', '.join(unclean)}"
            code = "stop-was-not-clean"
        # With that file in each directory, even a killed broker had nothing left to write.
        if reason and not was_clean:
            how = "may have had" if was_clean is None else "had"
            text = f"{how} an unclean shutdown: {reason}; it may now need log recovery"
            restart.events.warn(text, code=code)
        return StopResult(was_clean=was_clean)
