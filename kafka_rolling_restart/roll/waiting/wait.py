"""Waiting for the cluster: until it is healthy, and until the preferred leaders lead again."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.cluster.blips import FREQUENT
from kafka_rolling_restart.cluster.catch_up import CatchUp
from kafka_rolling_restart.cluster.streak import NeverHealthy, wait_until_healthy
from kafka_rolling_restart.cluster.watch import RollPosition
from kafka_rolling_restart.errors import EndedEarly, Refused, RegistryDenied
from kafka_rolling_restart.incident import Incident
from kafka_rolling_restart.model.broker import Broker, counted, names
from kafka_rolling_restart.model.progress import State, Step, duration
from kafka_rolling_restart.model.verdict import Health, Verdict, some
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble import left_down, replication
from kafka_rolling_restart.roll.trouble.addresses import require_same_addresses
from kafka_rolling_restart.roll.trouble.clients import ClientChecks
from kafka_rolling_restart.roll.trouble.crashes import require_no_crashes
from kafka_rolling_restart.roll.trouble.failed_disks import (
    advise_on_failed_disks,
    warn_of_failed_disks,
)
from kafka_rolling_restart.roll.trouble.offline import find_offline_partitions
from kafka_rolling_restart.roll.trouble.stall_messages import STALLED
from kafka_rolling_restart.roll.trouble.throttles import (
    describe_leftover_throttles,
    describe_reassignment_throttles,
)
from kafka_rolling_restart.roll.verify import open_checks
from kafka_rolling_restart.roll.waiting.leaders import (
    WITHOUT_ELECTIONS,
    Elected,
    wait_for_preferred_leaders,
)
from kafka_rolling_restart.rules.batches import eligible
from kafka_rolling_restart.settings.run import HealthRule
from kafka_rolling_restart.text import roughly

# The last health check is recent enough for the check interval plus this margin. A longer interval
# is capped at the same value.
HEALTH_AGE_MARGIN_S = 10.0
LOST_LEADERSHIPS = 3  # the run stops if a restarted broker loses its leadership this often
BROKEN_STREAKS = 2  # after so many, a wait checks for crashes whenever the cluster is healthy again
LONG_CATCH_UP_S = 3 * 3600.0  # a longer estimate gets a warning
RELIABLE_ESTIMATE_S = 120.0  # replication may start slowly, so earlier estimates get no warning
GROWING_LAG = "The lag is growing, so waiting is unlikely to help"
CHECK_LAG = "Check the logs, the network and the disks of the lagging brokers"


def _position(roll: Roll, postponed: Collection[int] = ()) -> RollPosition:
    pending = [*eligible(roll.pending, roll.watch.quorum)[:1], *roll.pending]
    return RollPosition(
        pending=tuple(dict.fromkeys(broker.id for broker in pending)),
        recovering=roll.recovering_ids,
        postponed=frozenset(postponed),
    )


def check(roll: Roll, postponed: Collection[int] = ()) -> Verdict:
    """Make one health check. Report which partitions are out of sync but do not hold up the run, if
    that is new."""
    watch = roll.watch
    verdict = watch.check(_position(roll, postponed))
    if verdict.snapshot and verdict.snapshot.missing:
        restarted_ids = {node.id for node in roll.done}
        roll.new_processes.suspects.update(verdict.snapshot.missing & restarted_ids)
    if watch.blocking_broker_id is not None:  # its disk may have failed since the plan
        warn_of_failed_disks(roll, watch.last_state)
    if watch.ignored_partitions:
        roll.warn_once(watch.ignored_partitions, code="out-of-sync-accepted")
    return verdict


def _do_nothing() -> bool:
    return False


def wait_for_health(
    roll: Roll,
    rule: HealthRule | None = None,
    postponed: Collection[int] = (),
    before_streak: Callable[[], bool] = _do_nothing,
    will_be_repeated: Callable[[], bool] = lambda: False,
) -> bool:
    """Wait until the cluster is healthy by the rule, by default that of the options. Return whether
    a check found it unhealthy. Raises `EndedEarly` if a restarted node has crashed.

    The partitions must also tolerate the stop of the ``postponed`` nodes. For ``before_streak``,
    see `wait_until_healthy`. After a wait that ``will_be_repeated``, the restarted brokers have not
    recovered yet."""
    rule = rule or roll.rule
    streak_began = roll.clock.now()
    # each verdict, with the number of under-replicated partitions at that time
    verdicts: list[tuple[Verdict, int | None]] = []
    catch_up = roll.watch.begin_wait(rule.limit)
    has_warned = False
    clients = ClientChecks(roll, roll.clients) if roll.clients else None
    outage_warnings = replication.OutageWarnings(roll)
    count = rule.count

    def check_with_clients() -> Verdict:
        verdict = check(roll, postponed)
        # This comes second, so that it includes every partition that the check found online.
        verdict = open_checks.judge(roll, verdict)
        require_same_addresses(roll)
        if clients is None:
            return verdict
        return clients.judge(verdict, completes_streak=roll.progress.healthy + 1 >= count)

    def report(verdict: Verdict, healthy: int) -> None:
        nonlocal streak_began, has_warned
        roll.signals.obey()
        if healthy <= 1:
            streak_began = roll.clock.now()
        roll.report.verdict(verdict, healthy, rule.count)
        if verdict.is_catching_up and not has_warned:
            has_warned = _warn_of_long_catch_up(roll, catch_up)
        _note_blips(roll, verdict)
        outage_warnings.note(verdict)
        left_down.note(roll, verdict)
        snapshot = verdict.snapshot or roll.progress.snapshot
        verdicts.append((verdict, snapshot.under_replicated if snapshot else None))
        roll.update_progress(
            healthy=healthy, health=verdict.health, reasons=verdict.reasons, snapshot=snapshot
        )

    roll.progress = replace(roll.progress, count=rule.count, healthy=0, health=None, reasons=())
    earlier_blips = roll.blips.begin_wait()
    roll.enter(Step.WAITING)
    roll.report.begin_wait(rule.count)
    rest = partial(roll.watch.sleep_until_next_check, recovering=roll.recovering_ids)
    try:
        healthy_at = wait_until_healthy(
            check_with_clients,
            rule,
            roll.clock,
            report,
            rest,
            _with_check_for_crashes(roll, before_streak),
            roll.pace.window,
        )
    except NeverHealthy as error:
        limit = f"{roll.rule.limit:g} s (--unhealthy-time-limit)"
        text = f"the cluster was not healthy for {limit}: {error}"
        if clients and clients.find_incidents():
            text = _join(text, advise_on_failed_disks(roll), _describe_throttles(roll))
            incidents = _find_incidents(roll, verdicts[-1][0])
            raise EndedEarly(text, code=STALLED, incidents=incidents) from error
        had_blips = roll.blips.count - earlier_blips >= FREQUENT
        cause = _describe_cause(roll, catch_up, error.was_cut_short)
        raise _never_healthy(roll, text, verdicts, had_blips, cause) from error
    if not open_checks.close(roll):  # the cluster is unhealthy for as long as a loss is suspected
        wait_for_health(roll, rule, postponed, before_streak, will_be_repeated)
        return True
    roll.watch.record_healthy_streak(healthy_at)
    if not will_be_repeated():
        _record_recovery(roll, clients, streak_began)
        require_no_crashes(roll)
    return any(verdict.health is Health.UNHEALTHY for verdict, _ in verdicts)


def _with_check_for_crashes(roll: Roll, before_streak: Callable[[], bool]) -> Callable[[], bool]:
    """Extend ``before_streak`` for one wait: nodes that keep crashing may never allow a whole
    streak. The first streaks run to their end, so that clients and data are verified too. A node
    that has never lasted for a streak is as good as down, and is left to the time limit."""
    streaks = 0
    recovered = {node.id for node in roll.done} - roll.recovering_ids

    def begin_streak() -> bool:
        nonlocal streaks
        if streaks >= BROKEN_STREAKS and recovered & roll.new_processes.suspects:
            require_no_crashes(roll)
        streaks += 1
        return before_streak()

    return begin_streak


def _note_blips(roll: Roll, verdict: Verdict) -> None:
    were_frequent = roll.blips.are_frequent
    roll.blips.note(verdict, roll.watch.under_replicated, roll.clock.now())
    if roll.blips.are_frequent and not were_frequent and not roll.availability.isr_grace:
        roll.report.warn(roll.blips.advice, code="isr-blips")


def _never_healthy(
    roll: Roll,
    text: str,
    verdicts: Sequence[tuple[Verdict, int | None]],
    had_blips: bool,
    cause: str,
) -> EndedEarly | Refused:
    """Return the error for a wait that has run out of time: ``text``, and what to do."""
    advice = ""
    if had_blips and not roll.availability.isr_grace:
        advice = roll.blips.advice
    last, _ = verdicts[-1]
    incidents = _find_incidents(roll, last)
    open_incidents = [*roll.progress.incidents, *left_down.find_after_failure(roll)]
    has_steps = bool(incidents or open_incidents or replication.find_suspicions(roll))
    if roll.touched:
        advice = _join(advice, cause)
        if not advice and not has_steps:
            advice = what_to_do(verdicts, roll.progress.count)
        return EndedEarly(_join(text, advice), code="cluster-not-healthy", incidents=incidents)
    if not advice:
        accept = "" if roll.left_down else replication.how_to_accept(roll, last)
        advice = _join("" if has_steps else "Fix this, then try again", accept)
    text = _join(text, "No broker was touched", cause, advice)
    return Refused(text, code="cluster-not-healthy", incidents=incidents)


def _find_incidents(roll: Roll, last: Verdict) -> list[Incident]:
    """Return the incidents that only a failed wait confirms. The others are open already."""
    return [*replication.find_denying_brokers(roll), *find_offline_partitions(roll, last)]


def _lagging_topics(roll: Roll) -> list[str]:
    return sorted({partition.topic for partition in roll.watch.under_replicated})


def _describe_throttles(roll: Roll) -> str:
    """Return sentences about the throttles on the lagging topics, or ""."""
    throttles = roll.registry.throttles(_lagging_topics(roll))
    texts = (describe_leftover_throttles(throttles), describe_reassignment_throttles(throttles))
    return _join(*(text[:1].upper() + text[1:] for text in texts))


def _is_all_lag_throttled(roll: Roll) -> bool:
    topics = _lagging_topics(roll)
    return bool(topics) and roll.registry.throttles(topics).keys() >= set(topics)


def _warn_of_long_catch_up(roll: Roll, catch_up: CatchUp) -> bool:
    """Warn if the replicas need hours to catch up. Return whether there was a warning."""
    if catch_up.left_s is None or catch_up.left_s <= LONG_CATCH_UP_S:
        return False
    if catch_up.estimated_over_s < RELIABLE_ESTIMATE_S:
        return False
    until = "until they do" if roll.pace.window is None else "subject to --until"
    advice = _join("" if _is_all_lag_throttled(roll) else CHECK_LAG, _describe_throttles(roll))
    text = (
        f"at the present rate, replicas need about {roughly(catch_up.left_s)} to catch up. The run "
        f"keeps waiting and holds the lock, {until}. {advice}"
    )
    roll.report.warn(text, code="under-replicated")
    return True


def _describe_cause(roll: Roll, catch_up: CatchUp, was_cut_short: bool) -> str:
    """Return sentences about why a wait has failed, other than those of an incident, or ""."""
    cause = advise_on_failed_disks(roll)
    if not cause and not replication.find_suspicions(roll):
        cause = _advice_on_lag(roll, catch_up, was_cut_short)
    return _join(cause, _describe_throttles(roll))


def _advice_on_lag(roll: Roll, catch_up: CatchUp, was_cut_short: bool) -> str:
    """Return sentences about the lagging replicas after a failed wait, other than those about
    throttles, or "" if nothing is known."""
    if all(partition.leader is None for partition in roll.watch.under_replicated):
        return ""
    is_throttled = _is_all_lag_throttled(roll)
    advice = ""
    if catch_up.growth and catch_up.description:
        advice = _join(GROWING_LAG, "" if is_throttled else CHECK_LAG)
    elif was_cut_short:
        return (
            "Replicas were catching up, but that does not extend the wait after the maintenance "
            "window (--until). Wait until all are in sync before you continue"
        )
    if is_throttled:
        return advice  # the throttles explain all of the lag, and changing them needs no restart
    return replication.advise_on_outside_isr(roll, advice)


def _join(*sentences: str) -> str:
    return ". ".join(filter(None, sentences))


def what_to_do(verdicts: Sequence[tuple[Verdict, int | None]], count: int) -> str:
    """Return advice for a cluster that was unhealthy for too long. ``verdicts`` has each verdict of
    the wait, with the number of under-replicated partitions at that time."""
    behind = [number for _, number in verdicts if number]
    last_verdict, _ = verdicts[-1]
    is_only_lagging = {reason.code for reason in last_verdict.reasons} == {"under-replicated"}
    has_improved = bool(behind) and behind[-1] == min(behind) and behind[-1] < behind[0]
    if is_only_lagging and has_improved:
        return (
            f"Replicas have stopped catching up: {behind[0]} partitions were out of sync at first, "
            f"and {behind[-1]} still are. Wait until all are in sync before you continue. If they "
            "are only slow, increase --unhealthy-time-limit"
        )
    healthy = sum(verdict.health is Health.HEALTHY for verdict, _ in verdicts)
    if healthy > len(verdicts) / 2:
        return (
            f"{healthy} of {len(verdicts)} checks were healthy, but never {count} in a row. Find "
            "out what is flapping, or lower --check-count"
        )
    return "Fix this before continuing"


def renew_health(roll: Roll, had_streak: bool = False) -> bool:
    """Ensure that the cluster was healthy just now: tasks, logins and pauses take their time.

    One check is enough, unless a whole streak of checks would have fit in since the last one: a
    broker that crashes every minute is up now and then. ``had_streak``: this stop has had such a
    streak, and the last check is only old because each one takes long.

    Return whether the cluster was unhealthy meanwhile, in which case earlier checks of the brokers
    may be wrong. An old health check alone is no reason to repeat them: the next may be as old.
    """
    age = roll.clock.now() - roll.watch.healthy_at
    max_age = min(roll.rule.interval, HEALTH_AGE_MARGIN_S) + HEALTH_AGE_MARGIN_S
    is_invalidated = roll.watch.is_health_invalidated or roll.new_processes.is_check_due
    if age <= max_age and not is_invalidated:
        return False
    if age > max(max_age, roll.rule.streak_s) and not had_streak:
        return wait_for_health(roll)
    was_unhealthy = wait_for_health(roll, replace(roll.rule, count=1))
    if was_unhealthy:
        wait_for_health(roll)
    return was_unhealthy


def _record_recovery(roll: Roll, clients: ClientChecks | None, streak_began: float) -> None:
    """Record when the cluster was healthy after the last restarts, and report their durations."""
    if clients:
        clients.end_streak()
    now = roll.clock.now()
    if roll.progress.rolling_since is None:
        roll.update_progress(rolling_since=now)
    for record in roll.progress.having(State.RESTARTED):
        if record.recovered_at is None:
            roll.update_record(record.broker, healthy_at=streak_began, recovered_at=now)
            updated = roll.record(record.broker)
            down = duration(updated.down_s or 0)
            healthy = duration(updated.healthy_after_s or 0)
            text = f"restarted: down for {down}, healthy after {healthy}"
            if upgrade := roll.describe_upgrade(record.broker):
                text += f", runs {upgrade}"
            roll.report.say(text, roll.label(record.broker))


def wait_after_restart(roll: Roll, batch: Sequence[Broker]) -> None:
    """Wait until the cluster is healthy after the restart of a batch. If an option asks for it, its
    brokers get their leadership back before the streak, so that the checks see them serve clients.
    A broker that drops out loses its leadership, so each new streak has its own election."""
    brokers = [broker for broker in batch if broker.is_broker and broker in roll.done]
    has_failed = False
    is_postponed = False
    moves = 0  # elections that moved leadership back to these brokers

    def elect() -> bool:
        nonlocal has_failed, is_postponed, moves
        if not roll.elects_leaders or not brokers or has_failed:
            return False
        # If a broker has lost its retention setting, its leadership would spread the loss.
        is_postponed = any(item.are_settings_unverified for item in roll.open_checks.values())
        if is_postponed:
            return False
        elected = elect_leaders(roll, brokers)
        has_failed = bool(elected.away or elected.problem)  # a retry would cost 30 s each time
        if elected.back:
            moves += 1
            if roll.clients:
                roll.clients.record_election()
        if moves > LOST_LEADERSHIPS:  # each time, its partitions are without a leader for a while
            text = (
                f"{names(brokers)} lost partition leadership {LOST_LEADERSHIPS} times after the "
                "restart, and may be failing under load. Check the log before you continue. If "
                "this is expected, resume with --no-elect-preferred-leaders"
            )
            raise EndedEarly(text, code="cluster-not-healthy")
        return has_failed or bool(elected.back)

    wait_for_health(roll, before_streak=elect, will_be_repeated=lambda: is_postponed)
    if is_postponed:  # by now, the settings are verified, or the run has warned about them
        wait_for_health(roll, before_streak=elect)


def elect_leaders(roll: Roll, brokers: Sequence[Broker]) -> Elected:
    """Let these brokers lead their preferred partitions again. The run continues if that fails."""
    ids = [broker.id for broker in brokers]
    try:
        elected = wait_for_preferred_leaders(
            roll.registry.elect_preferred, ids, roll.clock, roll.signals.obey
        )
    except RegistryDenied as error:  # it was allowed when the run began
        roll.elects_leaders = False
        text = f"skipping further preferred leader elections: {error}. {WITHOUT_ELECTIONS}"
        roll.report.warn(text, code="leaders-not-elected")
        return Elected(problem=str(error))
    for broker in (broker for broker in brokers if broker in roll.done):
        number = elected.led_by(broker.id)
        roll.update_record(broker, leads_again=max(number, roll.record(broker).leads_again or 0))
        if number:
            text = f"leads {counted(number, 'partition')} again"
            roll.report.say(text, roll.label(broker))
    if elected.away or elected.problem:
        named = some(", ", [str(partition) for partition in elected.away], "partitions")
        reason = elected.problem
        if not reason:
            reason = f"other brokers still lead {counted(len(elected.away), 'partition')}: {named}"
        text = (
            f"{names(brokers)}: not all preferred leaders were restored: {reason}. "
            f"The run continues. {WITHOUT_ELECTIONS}"
        )
        roll.report.warn(text, code="leaders-not-elected")
    return elected


def require_complete(roll: Roll) -> None:
    """Ensure that nothing of the plan remains to be done. Raises `EndedEarly`."""
    if remaining := roll.progress.left:
        text = "tasks or commands were skipped for brokers restarted outside this run"
        raise EndedEarly(f"{text}: {names(remaining)}", code="tasks-not-run")
