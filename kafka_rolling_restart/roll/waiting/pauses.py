"""Planned interruptions of a run: --pause, the --canary prompt, the key p, and --until."""

from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from dataclasses import replace

from kafka_rolling_restart.cluster.absentees import Absentees
from kafka_rolling_restart.errors import EndedEarly, Refused, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, count_by_kind, counted, names, ranges
from kafka_rolling_restart.model.progress import State, Step, duration
from kafka_rolling_restart.model.verdict import Problem, some
from kafka_rolling_restart.roll.plan import minimum_s
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.clients import describe_canary_traffic
from kafka_rolling_restart.roll.trouble.crashes import require_no_crashes
from kafka_rolling_restart.roll.waiting.wait import wait_for_health
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.settings.run import HealthRule, Pace, Window

POLL_S = 0.5  # between two checks whether a pause is over
MEMBERSHIP_INTERVAL_S = 5.0  # between two membership checks in a pause, and the timeout of each
LEADERSHIP_TIMEOUT_S = 5.0  # for the request that shows what the canaries lead


def _watching(roll: Roll) -> AbstractContextManager[None]:
    """During the block, warn of nodes that leave the cluster: in a pause, no check would see it."""
    absentees = Absentees()

    def check_membership(_seconds: float) -> None:
        members = roll.registry.observe(roll.brokers, MEMBERSHIP_INTERVAL_S)
        for node_id in absentees.find_new(members):
            text = f"{roll.brokers[node_id]} has left the cluster: {members[node_id].description}"
            roll.report.warn(f"{text}. Check its host now", code="another-broker-away")

    return roll.clock.repeating(MEMBERSHIP_INTERVAL_S, check_membership)


def pause_or_ask(roll: Roll) -> None:
    """Pause or ask between two batches, as the options say (step 5.7 of the runbook). Raises
    `EndedEarly` if the run ends here."""
    if not roll.pending:
        return
    if roll.pace.canary and len(roll.done) >= roll.pace.canary:
        require_open_window(roll, roll.pending)  # else the answer would not matter
        _ask_after_canaries(roll)
    elif roll.pace.pause and not (roll.pace.window and roll.pace.window.is_over):
        _pause_between(roll)


def pause_while_held(roll: Roll) -> bool:
    """Pause while the operator holds the run (key p). Return whether it paused: earlier checks are
    too old then."""
    if not roll.report.is_held():
        return False
    began = roll.clock.now()
    _pause_while(roll, Step.HELD, "press p to continue", roll.report.is_held)
    _record_pause(roll, began)
    return True


def require_open_window(roll: Roll, batch: Sequence[Broker]) -> None:
    """Ensure that brokers may still be stopped (--until). Raises `EndedEarly`, or `Refused` if no
    broker was touched."""
    window = roll.pace.window
    if window is None or not window.is_over:
        return
    were = "was" if len(batch) == 1 else "were"
    text = (
        f"{names(batch)} {were} not stopped, because the maintenance window ended at "
        f"{_show_end(window)} (--until)"
    )
    if roll.touched:
        raise EndedEarly(text, code="window-over")
    raise Refused(f"{text}. No broker was touched", code="window-over")


def _ask_after_canaries(roll: Roll) -> None:
    require_no_crashes(roll, checks_all=True)
    traffic = _describe_leadership(roll) + describe_canary_traffic(roll)
    roll.pace = replace(roll.pace, canary=0)  # so the next command does not ask again
    roll.has_passed_canary = True
    began = roll.clock.now()
    answer = None
    if roll.ask is not None:
        roll.enter(Step.HELD)
        roll.update_progress(detail="answer the prompt in the terminal")
        roll.report.say(_describe_canaries(roll) + traffic, keep=True)
        prompt = f"Restart the other {count_by_kind(roll.pending)}? [y/N]"
        if len(roll.pending) == 1:
            prompt = f"Also restart {roll.pending[0]}? [y/N]"
        with _watching(roll):
            answer = roll.ask(prompt)
        if not answer:  # otherwise, the checks before the next stop cover the time of the prompt
            require_no_crashes(roll)
    if not answer:
        require_open_window(roll, roll.pending)
        reason = "Restarting the remaining nodes was not confirmed"
        if answer is None:
            reason = "Stopping here: cannot prompt for confirmation to continue (--canary)"
        raise EndedEarly(f"{_describe_canaries(roll)}{traffic}. {reason}", code="canary-done")
    _record_pause(roll, began)


def _describe_canaries(roll: Roll) -> str:
    """Return a clause about the restarts of the canaries."""
    records = roll.progress.having(State.RESTARTED)
    down = duration(max(record.down_s or 0.0 for record in records))
    healthy = duration(max(record.healthy_after_s or 0.0 for record in records))
    who = some(", ", [str(record.broker) for record in records], "nodes")
    were = "was" if len(records) == 1 else "were"
    up_to = "" if len(records) == 1 else "up to "
    text = (
        f"{who} {were} restarted: down for {up_to}{down}, and the cluster was healthy again "
        f"{up_to}{healthy} after the stop"
    )
    unclean = [record.broker for record in records if record.was_clean is False]
    if unclean:
        text += f"; {names(unclean)} had an unclean shutdown"
    problems = [f"{record.broker} {record.problem}" for record in records if record.problem]
    return "; ".join([text, *problems])


def _describe_leadership(roll: Roll) -> str:
    """Return a sentence to append about what the canaries lead, or "" if that is not known."""
    ids = [node.id for node in roll.done if node.is_broker]
    try:
        by_broker = roll.registry.leadership(ids, LEADERSHIP_TIMEOUT_S) if ids else None
    except RegistryUnavailable as error:
        return f". It is not known which partitions the canary leads: {error}"
    if not by_broker:
        return ""
    led = sum(leadership.led for leadership in by_broker.values())
    preferred = sum(leadership.preferred for leadership in by_broker.values())
    partitions = counted(preferred, "preferred partition")
    if len(ids) == 1:
        text = f". Broker {ids[0]} leads {led} of its {partitions}"
    else:
        text = f". Brokers {', '.join(ranges(ids))} lead {led} of their {partitions}"
    if idle := [node_id for node_id, leadership in by_broker.items() if not leadership.led]:
        have = "has" if len(idle) == 1 else "have"
        text += f": {some_brokers(idle)} {have} had no client traffic yet"
        if not roll.elects_leaders:
            text += " (--elect-preferred-leaders restores leadership before the health checks)"
    return text


def report_idle_canary(roll: Roll) -> None:
    """Say in the plan that the canary will probably serve no clients before the prompt."""
    if roll.pace.canary >= len(roll.plan):  # there will be no prompt
        return
    canaries = roll.plan[: roll.pace.canary]
    is_decided = roll.elects_leaders or roll.settings.watch_clients  # that has its own note
    if any(node.is_broker for node in canaries) and not is_decided:
        text = (
            "NOTE: the canary may get no client traffic until Kafka rebalances leaders, up to 5 "
            "minutes after its restart. To test it under load, add --elect-preferred-leaders"
        )
        roll.report.say(text, code="canary-without-traffic")


def _pause_between(roll: Roll) -> None:
    """Pause. A long pause ends with the full number of healthy checks in a row."""
    seconds = roll.pace.pause
    streak_s = roll.rule.streak_s
    # After a long pause, `renew_health` would require a whole streak of checks. Make it the
    # last part of the pause instead of adding it.
    is_long = roll.clock.now() + seconds + POLL_S - roll.watch.healthy_at >= streak_s
    until = roll.clock.now() + (seconds - streak_s if is_long else seconds)
    roll.report.step(f"pausing for {duration(seconds)} before the next stop (--pause)")
    text = f"for {duration(seconds)} (--pause)"
    _pause_while(roll, Step.PAUSED, text, lambda: roll.clock.now() < until)
    if is_long:
        wait_for_health(roll)


def _pause_while(roll: Roll, step: Step, reason: str, is_wanted: Callable[[], bool]) -> None:
    """Pause while ``is_wanted`` returns true, and at most until the window is over."""
    roll.enter(step)
    roll.update_progress(detail=reason)
    window = roll.pace.window
    with _watching(roll):
        while is_wanted() and not (window and window.is_over):
            roll.clock.sleep(POLL_S)
            roll.signals.obey()


def _record_pause(roll: Roll, began: float) -> None:
    """Record a pause that a person has made. After a long one, all checks are made again before the
    next stop (see `renew_health`)."""
    roll.update_progress(held=(*roll.progress.held, (began, roll.clock.now())))


def describe_pace(
    pace: Pace, rule: HealthRule, nodes: int, batches: int, asks: bool
) -> tuple[list[str], list[Problem]]:
    """Return the plan's lines about pauses and the window, and the warnings. ``nodes`` and
    ``batches`` are numbers; ``asks``: there is a terminal for prompts."""
    lines = []
    if 0 < pace.canary < nodes:
        then = "you will be asked to confirm again" if asks else "the run exits with code 4"
        lines.append(f"after {counted(pace.canary, 'node')}, {then} (--canary)")
    if pace.window is None:
        return lines, []
    needed = minimum_s(batches, rule, pace.pause) - rule.streak_s  # the last wait may end later
    left_s = pace.window.left_s()
    until = f"no node will be stopped after {_show_end(pace.window)} (in {duration(left_s)})"
    last = f"the last stop is due in {duration(needed)} at the earliest"
    if needed < left_s:
        return [*lines, f"--until: {until}; {last}, plus the restarts"], []
    text = f"--until is too early: {until}, but {last}. The remaining nodes need another run"
    return lines, [Problem(text, code="window-too-short")]


def _show_end(window: Window) -> str:
    return window.end.isoformat(timespec="seconds")
