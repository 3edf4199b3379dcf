"""The runbook: restart every broker of a Kafka cluster, by default one at a time.

1. Parse the arguments; load the cluster file; load the tasks.
2. Read the brokers from the registry; refuse if an earlier run found one that loses data; make the
   plan; show it.
3. Preflight, all brokers in parallel; report all changes and problems at once.
4. Ask for confirmation. Take the lock.
5. For each batch of the plan (one broker by default):
   1. wait until the cluster is healthy, and until clients are back after an earlier lockout;
   2. run the pre-stop tasks, and check the cluster again;
   3. stop each broker, and wait until it has stopped;
   4. run the post-stop tasks; leave a broker stopped if they have made its start lose data;
   5. start each broker, and wait until it is back; check what has changed, and stop it again if
      it loses data (what it does not report yet is requested again during the next step);
      stop the run if it has lost dynamic settings, or a line that enforces ACLs, client
      certificates or min ISR;
   6. once it is in sync, elect preferred leaders (--elect-preferred-leaders); wait until the
      cluster is healthy, and run the post-start tasks;
   7. pause (--pause), or prompt again (--canary).
6. Wait until the cluster is healthy. Report.

After each wait for health, the run stops if a node that it restarted has crashed since. A node that
an earlier run saw lose dynamic settings or a protecting line goes first, and no other follows until
it has them back.

--health has its own runbook, in ``cli/health.py``.
"""

import argparse
import os
from collections.abc import Iterator, Mapping, Sequence
from contextlib import closing, contextmanager, suppress
from functools import partial

from kafka_rolling_restart.cli import arguments, prompts
from kafka_rolling_restart.cli.setup import Setup, holder, make_setup, settings_of
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import (
    ExitStatus,
    Interrupted,
    Refused,
    RegistryUnavailable,
    RollingRestartError,
    UsageError,
    lock_held_error,
)
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.incident import find_new
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.output import logs
from kafka_rolling_restart.output.items import Brief, Line, PlainScreen
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal import keyboard
from kafka_rolling_restart.output.writer import STDOUT, Sink, Writer
from kafka_rolling_restart.registry.base import Registry, RunLock
from kafka_rolling_restart.roll import marker, plan
from kafka_rolling_restart.roll.batch.batch import restart_batch
from kafka_rolling_restart.roll.batch.tasks import run_post_start_tasks
from kafka_rolling_restart.roll.ending.ending import run_and_conclude
from kafka_rolling_restart.roll.ending.finalise import report_how_to_finalise
from kafka_rolling_restart.roll.lease import Lease
from kafka_rolling_restart.roll.losses.loss_messages import election_command
from kafka_rolling_restart.roll.losses.recorded_losses import RecordedLosses
from kafka_rolling_restart.roll.preflight.preflight import (
    check_dry_run,
    check_leader_election,
    preflight,
    refuse_earlier_commands,
)
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble import clients, crashes, left_down, replication
from kafka_rolling_restart.roll.verify import recorded_settings
from kafka_rolling_restart.roll.verify.certificates import require_valid_certificates
from kafka_rolling_restart.roll.verify.protections import (
    check_started_controllers,
    require_protections,
)
from kafka_rolling_restart.roll.verify.quorum_settings import require_safe_quorum_after_tasks
from kafka_rolling_restart.roll.waiting import lockouts
from kafka_rolling_restart.roll.waiting.pauses import pause_or_ask
from kafka_rolling_restart.roll.waiting.wait import (
    renew_health,
    require_complete,
    wait_after_restart,
    wait_for_health,
)
from kafka_rolling_restart.settings.paths import home_hint
from kafka_rolling_restart.signals import Signals
from kafka_rolling_restart.text import describe, sentence


def main(argv: Sequence[str], parsed: argparse.Namespace | None = None) -> int:
    """Run the command. Return its exit code (see `ExitStatus`; 128+n for signal n).

    Pass ``parsed`` if ``argv`` has already been parsed.
    """
    options = parsed or arguments.parse(argv)
    view = _choose_screen(options.quiet, options.verbose)
    writer = Writer(view, spare=PlainScreen())
    needs_confirmation = settings_of(options).needs_confirmation
    report = Report(writer, verbose=options.verbose, quiet=options.quiet, asks=needs_confirmation)
    signals = Signals(report.signal, Clock())
    logs.listen(report, options.verbose)
    keyboard.listen(report, view, signals.request_end)
    outcome = _outcome(options, argv, report, signals)
    report.end(outcome)
    signals.forget_late_signals()  # such as the second SIGHUP of a terminal that has closed
    report.close(commands=outcome.commands)
    report.wait_for_page(lambda: signals.signal_came_too_late, outcome.commands)
    return outcome.status


def _choose_screen(quiet: bool, verbose: int) -> Sink:
    """Return the live view if the terminal can redraw lines, or else plain lines."""
    can_redraw = os.environ.get("TERM", "") not in ("", "dumb", "unknown") and os.isatty(STDOUT)
    if quiet or not can_redraw:
        return PlainScreen()
    from kafka_rolling_restart.output.terminal.screen import TerminalScreen, shows_signs

    return TerminalScreen(verbose > 0, Clock().now, shows_signs(os.environ))


def _outcome(
    options: argparse.Namespace, argv: Sequence[str], report: Report, signals: Signals
) -> Outcome:
    """Run the command. Return its outcome, and turn any exception into one."""
    try:
        try:
            signals.listen()
            signals.stop_within(report.handing_over)
            # 1. The options, the cluster file and the tasks. Nothing is contacted.
            setup = make_setup(options, argv, os.environ, prompts.password_prompt(report), report)
            signals.reinstall_handlers()  # task modules may have set their own handlers
            # Checked last, so that no other error appears once the user has added --no-confirm.
            prompts.require_terminal(setup.settings)
            if setup.settings.is_health_check:
                from kafka_rolling_restart.cli.health import run_health

                return run_health(setup, options.report == "-", report, Clock())
            setup.follow()
            return _run(setup, report, signals)
        finally:
            signals.ignore_further()
    except Interrupted as signal:
        return Outcome(signal.status, f"{signal}; no broker was touched", code=signal.code)
    except RollingRestartError as error:
        return Outcome(
            int(error.status),
            str(error),
            code=error.code,
            incidents=find_new(error.incidents),
            suspicions=error.suspicions,
        )
    except RegistryUnavailable as error:
        text = f"{sentence(str(error))} No broker was touched"
        if not error.incidents:
            text += f". {error.advice}"
        return Outcome(ExitStatus.REFUSED, text, code=error.code, incidents=error.incidents)
    except BaseException as error:  # also SystemExit: no task sets the exit code of a run
        report.traceback(error)
        line = (
            f"an internal error aborted the run: {describe(error)}. Report the traceback, and "
            "check that every broker is running"
        )
        return Outcome(ExitStatus.DEFECT, line, code="defect")


def _run(setup: Setup, report: Report, signals: Signals) -> Outcome:
    settings = setup.settings
    registry = setup.registry
    with closing(registry):
        # 2. The plan.
        if settings.over_ssh:
            setup.tunnels.log_in(registry.servers)
        registry.connect()
        for warning in registry.address_warnings():  # the next request may fail because of it
            report.warn(warning.text, code=warning.code, is_urgent=warning.is_urgent)
        controller = registry.controller()
        naming_left_down = partial(
            left_down.adding_to_refusal, registry, setup.hosts.printable_commands_of
        )
        with naming_left_down(), naming_other_run(registry), report.planning():
            roll = make_roll(setup, controller, report, signals, Clock())
            _show_plan(setup, roll, controller)
            # 3. The preflight.
            preflight(roll, controller, setup.hosts.commands_of, home_hint(os.environ))
        if settings.dry_run:
            other_run = registry.lock_holder()
            if not other_run:
                _read_marker_again(setup, roll)
                _recorded_losses(setup, report, roll.clock, roll.hosts).check(roll.marker)
            with naming_left_down():
                return check_dry_run(roll, other_run)
        # 4. The confirmation and the lock.
        if settings.needs_confirmation and (other_run := registry.lock_holder()):
            raise lock_held_error(other_run)
        max_at_a_time = roll.availability.max_unavailable
        offers_trial = clients.offers_trial(roll)
        if prompts.confirm(settings, setup.cluster, roll.plan, report, max_at_a_time, offers_trial):
            clients.begin_trial(roll)
            check_leader_election(roll)
            clients.report_plan(roll)
        try:
            return run_with_lock(setup, roll)
        finally:
            # A guard acts only once its connection has closed, and --notify may delay our exit.
            for host in roll.hosts.values():
                host.close()


@contextmanager
def naming_other_run(registry: Registry) -> Iterator[None]:
    """If the block refuses this run while another one is active, raise `LockHeld` instead: the
    restart of the other run may be the only problem."""
    try:
        yield
    except (UsageError, Refused):
        with suppress(RegistryUnavailable):
            if other_run := registry.lock_holder():
                raise lock_held_error(other_run) from None
        raise


def run_with_lock(setup: Setup, roll: Roll) -> Outcome:
    lock_owner = holder()
    with replication.explaining_lock_failure(roll), setup.registry.lock(lock_owner) as lock:
        is_read = _read_marker_again(setup, roll)
        write = lock.write_marker if is_read else _keep_unread_marker
        on_overflow = partial(_warn_about_full_marker, roll)
        roll.marker = roll.marker.written_by(write, lock_owner, on_overflow)
        _recorded_losses(setup, roll.report, roll.clock, roll.hosts).check(roll.marker)
        roll.left_down = left_down.find_left_down(roll.marker, setup.hosts.printable_commands_of)
        return run_roll(roll, lock)


def _warn_about_full_marker(roll: Roll, left_out: Sequence[Broker]) -> None:
    text = marker.describe_overflow(left_out)
    # A very large batch overflows the marker even if all goes well, and cron should not mail that.
    is_urgent = bool(roll.marker.losses or roll.marker.lockouts or roll.marker.lost_settings)
    key = f"{text} {is_urgent}"
    roll.warn_once(text, code="earlier-run-was-killed", key=key, is_urgent=is_urgent)


def _recorded_losses(
    setup: Setup, report: Report, clock: Clock, hosts: Mapping[int, Host] | None = None
) -> RecordedLosses:
    is_ignored = setup.settings.no_configuration_check
    election = election_command(setup.registry, setup.settings.command_config)
    commands_of = setup.hosts.printable_commands_of
    return RecordedLosses(setup.registry, clock, report, commands_of, is_ignored, election, hosts)


def _keep_unread_marker(_text: str) -> None:
    raise RegistryUnavailable("the recovery marker is not overwritten, as it could not be read")


def _read_marker_again(setup: Setup, roll: Roll) -> bool:
    """Read the recovery marker again, now that no other run holds the lock: a killed run may have
    held it until now. Return whether it was read. Raises `Refused`."""
    stored = lockouts.load_marker(roll)
    if stored is None:
        return False
    known = {node.id for node in roll.marker.nodes}
    roll.marker = stored
    lockouts.report_plan(roll)
    if news := [restart for restart in stored.unfinished if restart.node.id not in known]:
        _report_unfinished(setup, roll.report, news)
        refuse_earlier_commands(roll)
    return True


def _report_unfinished(
    setup: Setup, report: Report, restarts: Sequence[marker.UnfinishedRestart]
) -> None:
    """Show the state of the brokers whose restarts an earlier run left unfinished."""
    for line in marker.describe_back(restarts):
        report.say(line, code="earlier-run-was-killed")
    commands_of = setup.hosts.printable_commands_of
    for line in marker.describe_left_down(restarts, lambda node: commands_of(node)[1]):
        report.warn(line, code="earlier-run-was-killed")


def run_roll(roll: Roll, lock: RunLock) -> Outcome:
    """Restart the brokers of the plan. Show the result of each broker, however the run ends."""
    roll.lease = Lease(lock, held_at=roll.clock.now())
    outcome = run_and_conclude(roll, partial(_restart_plan, roll))
    roll.marker.remove([node for node in roll.plan if node not in roll.restarting])
    # brokers that stopped later, or because of another broker's stop command
    if down := [node for node in roll.restarting if node not in roll.marker.nodes]:
        roll.marker.add(down)
    return outcome


def _restart_plan(roll: Roll) -> None:
    if not roll.plan:
        roll.report.say("no brokers left to restart")
    roll.update_progress(
        began=roll.clock.now(),  # the prompt may have waited a long time
        awaits_clients=lockouts.is_any_in_force(roll),
    )
    with crashes.watching(roll):
        try:
            _restart_batches(roll)
        finally:
            clients.end_run(roll)
            lockouts.prepare_resume(roll)
        # 6. Only needed if tasks came after the last wait.
        renew_health(roll)
    crashes.require_no_crashes(roll, checks_all=True)
    require_complete(roll)
    forget_removed(roll)
    lockouts.end_ignored(roll)
    report_how_to_finalise(roll)


def _restart_batches(roll: Roll) -> None:
    recorded_settings.require_repaired(roll)
    wait_for_health(roll)
    # 5. Each batch of the plan.
    while batch := recorded_settings.next_batch(roll) or lockouts.next_batch(roll):
        done_before = len(roll.done)
        restart_batch(roll, batch)
        require_valid_certificates(roll, batch)
        check_started_controllers(roll, batch)
        require_safe_quorum_after_tasks(roll, batch)
        require_protections(roll)
        wait_after_restart(roll, batch)
        require_protections(roll)  # a broker may have reported its settings only during the wait
        recorded_settings.require_repaired(roll)
        run_post_start_tasks(roll, batch)
        if len(roll.done) > done_before:
            lockouts.wait_until_ended(roll)
            pause_or_ask(roll)


def forget_removed(roll: Roll) -> None:
    """Remove from the recovery marker the nodes that an earlier run left down, now that the cluster
    is healthy without them. Otherwise, every run would warn about a decommissioned node."""
    if not roll.marker.unfinished:
        return
    observations = roll.registry.observe([node.id for node in roll.marker.nodes])
    removed = [node for node in roll.marker.nodes if observations[node.id].is_absent]
    back = [node for node in roll.marker.nodes if observations[node.id].is_present]
    if removed:
        roll.report.warn(marker.describe_removed(removed), code="earlier-run-was-killed")
    roll.marker.remove([*removed, *back])


def make_roll(
    setup: Setup, controller: int | None, report: Report, signals: Signals, clock: Clock
) -> Roll:
    """Return a `Roll` with the brokers of the cluster and the plan."""
    # Imported here, so that --help does not have to load the libraries.
    from kafka_rolling_restart.cli.metrics_sources import watch_of

    settings = setup.settings
    registry = setup.registry
    brokers = registry.brokers(settings.listener)
    stored = marker.RecoveryMarker()
    with suppress(RegistryUnavailable):  # it is read again, with retries, before any stop
        stored = marker.load(registry)
    _report_unfinished(setup, report, stored.unfinished)
    _recorded_losses(setup, report, clock).check_before_plan(stored)
    if not brokers:
        raise Refused(registry.explain_no_members(), code="no-broker-registered")
    chosen = plan.choose_nodes(brokers, settings, controller)
    named = [node for node in brokers.values() if node.is_broker or node in chosen]
    plan.require_own_commands(named, setup.hosts.commands_of, setup.hosts.config.options.name)
    ssh_nodes = list(chosen)
    if setup.metrics.logs_in or settings.over_ssh:
        ssh_nodes += [node for node in brokers.values() if node.is_broker and node.host]
    ssh_nodes += [brokers[item.node.id] for item in stored.losses if item.node.id in brokers]
    shells = setup.hosts.shells(brokers, dict.fromkeys(node for node in ssh_nodes if node.host))
    hosts = setup.hosts.hosts(brokers, shells)
    _recorded_losses(setup, report, clock, hosts).check_before_plan(stored)
    roll = Roll(
        brokers=brokers,
        hosts=hosts,
        watch=watch_of(setup, brokers, chosen, clock, shells),
        tasks=setup.tasks,
        settings=settings,
        rule=setup.rule,
        clock=clock,
        report=report,
        signals=signals,
        resume=setup.resume,
        pace=setup.pace,
        tls_certificates=setup.tls_certificates,
        ask=prompts.continue_prompt(settings, report, window=setup.pace.window),
        marker=stored,
    )
    roll.began -= Clock().now() - setup.began
    roll.choose(chosen)
    return roll


def _show_plan(setup: Setup, roll: Roll, controller: int | None) -> None:
    settings = setup.settings
    lines, warnings = plan.describe(
        setup.cluster, setup.registry.where, settings.discovery_base_path, roll.brokers, controller
    )
    lines += [Line(text, Brief("File", text)) for text in setup.file_options.lines()]
    has_controllers = any(not node.is_broker for node in roll.plan)
    lines += plan.describe_commands(
        (settings.stop_command, settings.start_command),
        setup.hosts.controller_commands if has_controllers else None,
    )
    lines.append(plan.describe_health_rule(roll.rule, roll.availability.max_unavailable))
    lines += [Line(text, Brief("Tasks", text)) for text in roll.tasks.sources]
    for line in lines:
        roll.report.say(line.text, brief=line.brief)
    for text in plan.describe_skip(settings, roll.plan):
        roll.report.say(text)
    for warning in [*warnings, *setup.registry.warnings()]:
        roll.report.warn(warning.text, code=warning.code)
