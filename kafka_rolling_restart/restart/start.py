"""Start a node, retry if necessary, and wait until its new process is back."""

from dataclasses import replace

from kafka_rolling_restart.errors import BrokerDown
from kafka_rolling_restart.model.broker import SESSION_S, Jvm
from kafka_rolling_restart.restart import messages
from kafka_rolling_restart.restart.broker_restart import BrokerRestart
from kafka_rolling_restart.restart.commands import Command
from kafka_rolling_restart.restart.observe.evidence import (
    RestartEvidence,
    has_new_process,
    is_back,
    is_down,
    lacks_only_metrics,
)
from kafka_rolling_restart.restart.retries import Retries

MISSING_S = 3.0  # without a process for this long, the configuration is checked


class Start:
    """The start of one node, repeated until the node is back or its time is over.

    ``stopped_by`` is the restart of another node, whose stop command also stopped this one.
    """

    def __init__(self, restart: BrokerRestart, stopped_by: BrokerRestart | None = None) -> None:
        self._restart = restart
        self._stopped_by = stopped_by
        self._retries = Retries(restart.limits)
        self._has_started_neighbours = False

    def run(self) -> Jvm:
        """Start the node, unless something else did. Return its new process once no command of this
        run can end it.

        Raises `BrokerDown` with the command to run.
        """
        restart = self._restart
        commands = restart.commands
        if restart.status.started_by_others:
            return restart.status.started_by_others
        if self._stopped_by:
            restart.begin()
            commands.take_over(self._stopped_by.commands)
        restart.deadline.resume()
        command = commands.starts[-1] if commands.is_start_running() else self._send_first()
        reported_at = command.sent_at
        while True:
            pause = self._retries.pause(restart.limits.grace)  # for the warning, if the start fails
            commands.poll(command, pause if pause < restart.deadline.remaining_s else None)
            evidence = restart.check()
            if jvm := self._back_without_metrics(evidence):
                return jvm
            if not restart.is_back(evidence):
                command = self._repeat_or_give_up(evidence, command)
            elif commands.are_starts_done():
                return self._report_end(evidence, command)
            serves = is_back(evidence, restart.before)
            if not serves:
                self._start_neighbours(command)
            awaited = "its commands have finished" if serves else "it is back"
            reported_at = restart.report_waiting(evidence, awaited, reported_at)
            restart.rest(evidence, command)

    def _send_first(self) -> Command:
        """Send the first start. After a stop command that gave up on a slow node, as OpenRC's does,
        the service may still be listed as started."""
        restart = self._restart
        stop = restart.commands.stop
        gave_up = stop is not None and stop.has_failed
        return self._stop_if_needed_and_send(gave_up and restart.observer.process.find().is_exited)

    def _back_without_metrics(self, evidence: RestartEvidence) -> Jvm | None:
        """At the deadline, return the node's new process if only its metrics are missing."""
        restart = self._restart
        commands = restart.commands
        if not lacks_only_metrics(evidence, restart.before) or not restart.deadline.is_over():
            return None
        if commands.stop_may_run() or not commands.are_starts_done():
            return None
        process = restart.observer.process.find()
        # a process that has died stays a member until its session expires
        if process.jvm is None or process.is_stopping:
            return None
        if not SESSION_S < process.jvm.uptime_ms / 1000 < restart.deadline.since_stop:
            return None
        restart.status = replace(restart.status, no_metrics_reason=evidence.reading.reason)
        return process.jvm

    def _start_neighbours(self, command: Command) -> None:
        """If this node is slow to come back, start the other nodes on its host that have no
        process, once. It may depend on them, for example for a majority of the controllers."""
        restart = self._restart
        now = restart.clock.now()
        if self._has_started_neighbours or now - command.sent_at < 2 * restart.limits.grace:
            return
        self._has_started_neighbours = True
        for node_id, sent in restart.neighbours.start_missing(restart.limits.time_limit).items():
            start = Command("start", sent, now, restart.clock)
            restart.commands.also_started[node_id] = start

    def _repeat_or_give_up(self, evidence: RestartEvidence, command: Command) -> Command:
        """Send the start command again if that is due. Return the latest start command.

        Raises `BrokerDown` at the deadline, or if the node has a permanent error.
        """
        restart = self._restart
        retries = self._retries
        now = restart.clock.now()
        if command.not_sent or (evidence.process_check_error and not evidence.registry.is_present):
            restart.deadline.wait_for_host()
        # a command with `restart` would end a hidden process that recovers its logs
        may_run_unseen = not (restart.host.may_repeat_start or command.has_failed)
        retries.note_check(evidence, restart.before, command, may_run_unseen, now)
        again_in = retries.due_in(command, self._was_gone_before(command), now)
        is_due = again_in is not None and again_in <= 0
        if restart.deadline.is_over() and not self._may_yet_survive_stop(evidence):
            self._give_up_unless_last_chance(evidence, command)
            is_due = True
        if again_in is not None:
            will_follow = 0 < again_in < restart.deadline.remaining_s
            restart.failures.note_end(evidence, again_in if will_follow else None)
        if restart.commands.is_start_running():
            return command
        if self._has_failed(evidence, command):
            restart.failures.check_configuration()
        if restart.failures.cause or restart.failures.rejection:
            self._give_up_unless_running(evidence)
            return command
        if command.not_sent:
            return self._retry_unsent(evidence, command)
        if not is_due:
            restart.failures.read_ahead(again_in, now - command.sent_at)
            return command
        self._warn_of_retry(evidence, command, now)
        retries.count += 1
        return self._stop_if_needed_and_send(evidence.unit.is_exited)

    def _warn_of_retry(self, evidence: RestartEvidence, command: Command, now: float) -> None:
        since = f"{now - command.sent_at:.0f} s after start {self._retries.count}"
        output = messages.describe_output(command)
        text = f"is not back {since}{output}: {evidence}; starting it again"
        if evidence.unit.ended_run is None:  # otherwise the log was reported when the unit ended
            text = self._restart.failures.log_errors.appended_to(text)
        self._restart.events.warn(text, code="start-repeated")

    def _has_failed(self, evidence: RestartEvidence, command: Command) -> bool:
        """Return whether a start reached the host, and left no process there."""
        restart = self._restart
        missing_since = self._retries.missing_since
        if command.not_sent:
            return False
        if command.has_failed or evidence.unit.ended_run is not None:
            return True
        return missing_since is not None and restart.clock.now() - missing_since >= MISSING_S

    def _give_up_unless_running(self, evidence: RestartEvidence) -> None:
        """Raise `BrokerDown` for a node that no start can help, unless it has a process now:
        finding the cause took seconds, and it may have been fixed meanwhile."""
        restart = self._restart
        failures = restart.failures
        if restart.observer.process.may_run_now():
            return
        restart.status = replace(restart.status, is_down=True)
        raise messages.cannot_start(restart.describe(evidence), failures.cause, failures.rejection)

    def _retry_unsent(self, evidence: RestartEvidence, command: Command) -> Command:
        """Send a start again that never reached the host, and so does not count."""
        restart = self._restart
        restart.clock.sleep(restart.limits.pause_if_unsent)
        # meanwhile, the host itself may have started the node
        if restart.host.start_ends_node and has_new_process(restart.check(), restart.before):
            return command
        return self._stop_if_needed_and_send(evidence.unit.is_exited)

    def _stop_if_needed_and_send(self, is_exited: bool) -> Command:
        """Send the start.

        If the service ``is_exited``, it is listed as active though nothing of it runs. Then send
        the stop first: the start alone would do nothing, and succeed.
        """
        restart = self._restart
        commands = restart.commands
        # a stop command that also stopped this node might end the other one again
        if is_exited and not self._stopped_by and not commands.stop_may_run():
            sent_at = commands.send_stop(restart.observer.guarded).sent_at
            while not commands.is_start_allowed(sent_at):
                restart.clock.sleep(restart.limits.poll)
                commands.poll_stop()
        return self._send()

    def _send(self) -> Command:
        restart = self._restart
        restart.raise_if_cancelled()
        self._retries.begin()
        # the guard rested while tasks ran
        restart.host.arm_guard(restart.observer.guarded, restart.limits.time_limit)
        restart.observer.process.expect_start()
        if not restart.commands.unsent:  # otherwise these retries have already been announced
            restart.events.say("starting it")
        restart.raise_if_cancelled()  # arming the guard may have taken a while
        return restart.commands.send_start(max(restart.deadline.remaining_s, restart.limits.grace))

    def _give_up_unless_last_chance(self, evidence: RestartEvidence, command: Command) -> None:
        """Raise `BrokerDown`, because the deadline has passed.

        A missing node gets one last chance instead, if it was started only once, or if the old
        process may still have been running at the last start.
        """
        retries = self._retries
        was_tried = retries.count > 1 or evidence.unit.restarts > 0
        is_useless = retries.missing_since is None or (was_tried and self._was_gone_before(command))
        restart = self._restart
        if is_useless or restart.deadline.had_last_chance or restart.commands.is_start_running():
            raise self._give_up(evidence, command)
        restart.deadline.give_last_chance()

    def _may_yet_survive_stop(self, evidence: RestartEvidence) -> bool:
        """Return whether a new process is serving, and only has to outlive the grace period after a
        stop command that has just ended, and may have signalled it."""
        restart = self._restart
        stop_ended_at = restart.commands.stop_ended_at
        if stop_ended_at is None or not is_back(evidence, restart.before):
            return False
        return restart.clock.now() - stop_ended_at <= restart.limits.grace + restart.limits.poll

    def _was_gone_before(self, command: Command) -> bool:
        """Return whether the old process had certainly exited when a start was sent."""
        gone_at = self._restart.observer.process.gone_at
        return gone_at is not None and gone_at <= command.sent_at

    def _give_up(self, evidence: RestartEvidence, command: Command) -> BrokerDown:
        restart = self._restart
        since_start = restart.clock.now() - command.sent_at
        if not command.not_sent:  # else its host does not answer
            restart.failures.read(since_start)
        sent = self._retries.count
        if command.not_sent:
            sent -= 1
        runs_s = since_start if command.result_at is None else None
        stop_may_run = restart.commands.stop_may_run()
        error = messages.did_not_come(
            restart.describe(evidence),
            start=command,
            sent=sent,
            start_runs_s=runs_s,
            stop_may_run=stop_may_run,
        )
        # the messages with other codes already say how to make a start work
        start_fails = command.has_failed and error.code == "broker-down"
        restart.status = replace(restart.status, is_down=is_down(evidence), start_fails=start_fails)
        return error

    def _report_end(self, evidence: RestartEvidence, command: Command) -> Jvm:
        restart = self._restart
        jvm = evidence.reading.jvm
        if command.result_at is None:
            text = "is back, but the start command has not returned; not waiting for it"
            restart.events.warn(text, code="start-hangs")
        assert jvm is not None
        return jvm
