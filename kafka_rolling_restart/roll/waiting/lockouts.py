"""Keep a lockout from spreading when the roll is run again.

A run that is held with ``clients-stalled`` records that in the recovery marker. Until the recorded
traffic has resumed, a later run stops no other broker, with or without --watch-clients. It may
restart the stalled broker, because that is the fix.

A record ends when its traffic resumes, when its topics, groups or broker are gone, or when it
expires. --ignore-clients applies to one run, and ends it only as `end_ignored` says.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from kafka_rolling_restart.cluster.clients.history import LATE_COMMIT_S
from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.cluster.clients.watch import MIN_READ_INTERVAL_S, ClientWatch
from kafka_rolling_restart.errors import EndedEarly, Refused, RegistryUnavailable
from kafka_rolling_restart.incident import Incident
from kafka_rolling_restart.model.broker import Broker, count_by_kind, names
from kafka_rolling_restart.model.progress import State, Step
from kafka_rolling_restart.model.traffic import ClientTraffic
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.roll.marker import Lockout, RecoveryMarker, load
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.clients import TRAFFIC
from kafka_rolling_restart.roll.trouble.stall_messages import (
    STALLED,
    describe_lockout,
    describe_stall,
    describe_traffic,
    ignore_option,
    settled_state,
)
from kafka_rolling_restart.roll.waiting.wait import elect_leaders
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.traffic_sample import is_watched

MAX_AGE = timedelta(days=3)  # after that, a lockout only gets a warning
RETRY_S = 5.0  # between two attempts to read the marker
NEEDS_FIX = "the change that locked clients out may still apply there"


def load_marker(roll: Roll) -> RecoveryMarker | None:
    """Read the recovery marker, retrying within --unhealthy-time-limit. Return None if the run may
    go ahead without it, which it does if it lacks the optional ACL. Raises `Refused`."""
    until = roll.clock.now() + roll.rule.limit
    while True:
        try:
            return load(roll.registry, is_free=True)
        except RegistryUnavailable as error:
            if error.is_permanent:
                return None
            text = f"cannot tell whether an earlier run locked clients out: {error}"
            if "*" in roll.settings.ignore_clients:
                roll.report.warn(f"{text}. The run continues (--ignore-clients)", code=error.code)
                return None
            way_past = "To go ahead without knowing, add --ignore-clients='*'"
            if roll.clock.now() >= until:
                text += f". No broker was touched. {way_past}"
                raise Refused(text, code=error.code) from error
            text += f". Retrying for up to {roll.rule.limit:g} s. {way_past}"
            roll.warn_once(text, code=error.code, key="marker unreadable")
        roll.clock.sleep(RETRY_S)


def _is_old(lockout: Lockout) -> bool:
    return abs(datetime.now().astimezone() - lockout.at) > MAX_AGE


def _in_force(roll: Roll) -> list[Lockout]:
    """Return the recorded lockouts that hold this run, without what --ignore-clients names."""
    recent = [lockout for lockout in roll.marker.lockouts if not _is_old(lockout)]
    watched = [_without_ignored(roll, lockout) for lockout in recent]
    return [lockout for lockout in watched if lockout.stall.names]


def _ignored(roll: Roll) -> list[Lockout]:
    recent = [lockout for lockout in roll.marker.lockouts if not _is_old(lockout)]
    return [lockout for lockout in recent if not _without_ignored(roll, lockout).stall.names]


def _without_ignored(roll: Roll, lockout: Lockout) -> Lockout:
    patterns = roll.settings.ignore_clients
    ignored = [name for name in lockout.stall.names if not is_watched(name, patterns)]
    return _without(lockout, ignored)


def _without(lockout: Lockout, left_out: Collection[str]) -> Lockout:
    return lockout.reduced_to(lockout.stall.without(topics=left_out, groups=left_out))


def _describe(lockout: Lockout) -> str:
    stall = describe_stall(lockout.node, lockout.stall, f"{lockout.at:%Y-%m-%d %H:%M}")
    return f"an earlier run ({lockout.by}) found that {stall}"


def is_any_in_force(roll: Roll) -> bool:
    return bool(_in_force(roll))


def put_stalled_first(roll: Roll) -> None:
    stalled = {lockout.node.id for lockout in _in_force(roll)}
    if stalled:
        roll.choose(sorted(roll.plan, key=lambda node: node.id not in stalled))


def report_plan(roll: Roll) -> None:
    for lockout in _in_force(roll):
        text = f"{_describe(lockout)}. No other broker is stopped until that traffic has resumed"
        roll.warn_once(text, code=STALLED, is_urgent=True)
    for lockout in _ignored(roll):
        text = f"{_describe(lockout)}. This run does not wait for that traffic (--ignore-clients)"
        roll.warn_once(text, code=TRAFFIC)
    for lockout in filter(_is_old, roll.marker.lockouts):
        text = (
            f"{_describe(lockout)}. That was over {MAX_AGE.days} days ago, so this run does not "
            "wait for that traffic. Check your applications"
        )
        roll.warn_once(text, code=STALLED, is_urgent=True)


def describe_dry_run(roll: Roll) -> str:
    """Return what a roll would restart during a recorded lockout, or "" if there is none."""
    stalled = [lockout.node for lockout in _in_force(roll)]
    stalled_ids = {node.id for node in stalled}
    first = [node for node in roll.plan if node.id in stalled_ids]
    held = [node for node in roll.plan if node.id not in stalled_ids]
    if stalled and not roll.plan:
        text = (
            f"an earlier run found clients locked out of {names(stalled)}. No broker would be "
            "restarted, but the run would check that traffic"
        )
        if roll.elects_leaders:
            text += f", and may first elect {names(stalled)} as preferred leader"
        return text
    if not stalled or not held:
        return ""
    restarted = f"only {names(first)}" if first else "no broker"
    return (
        f"an earlier run found clients locked out of {names(stalled)}. Until that traffic has "
        f"resumed, {restarted} would be restarted, and {count_by_kind(held)} would wait"
    )


def next_batch(roll: Roll) -> Sequence[Broker]:
    """Return the next batch, which is a stalled broker if one is pending."""
    if node := _pending_stalled_broker(roll):
        return [node]
    wait_until_ended(roll)
    return roll.next_batch()


def _pending_stalled_broker(roll: Roll) -> Broker | None:
    stalled = {lockout.node.id for lockout in _in_force(roll)}
    for node in roll.pending:
        if node.id in stalled and roll.watch.blocking_broker_id in (None, node.id):
            return node
    return None


def wait_until_ended(roll: Roll) -> None:
    """Wait for the recorded traffic, and clear the record, unless a stalled broker is still to be
    restarted. Raises `EndedEarly` if the traffic does not resume. A run with an empty plan has no
    stop to hold, so it only warns if it cannot tell."""
    if _pending_stalled_broker(roll):
        return
    for lockout in filter(_is_old, roll.marker.lockouts):
        roll.marker.remove_lockout(lockout.node.id)
    if lockouts := _in_force(roll):
        try:
            _wait_for_traffic(roll, lockouts)
        except EndedEarly as error:
            if roll.plan or error.incidents:
                raise
            roll.report.warn(str(error), code=STALLED, is_urgent=True)
            roll.update_progress(health=None, reasons=())
            return
    if roll.progress.awaits_clients:
        roll.update_progress(awaits_clients=False)


def end_ignored(roll: Roll) -> None:
    """After a finished roll, clear an ignored record if its broker was restarted by the resume
    command, or along with others. An urgent restart of one broker keeps the record. An empty plan
    clears it too, unless the run is about other brokers."""
    restarted = {node.id for node in roll.done}
    is_resumed = roll.settings.started_before is not None
    for lockout in _ignored(roll):
        text = f"the lockout of {lockout.node} that this run ignored stays recorded for later runs"
        has_rolled = lockout.node.id in restarted and (is_resumed or len(restarted) > 1)
        if has_rolled or (not roll.plan and not _is_left_out(roll, lockout.node)):
            roll.marker.remove_lockout(lockout.node.id)
            text = f"the roll has finished, so the ignored lockout of {lockout.node} was cleared"
        roll.report.say(text, code=TRAFFIC)


def _is_left_out(roll: Roll, node: Broker) -> bool:
    selected_ids = roll.settings.broker_ids or [node.id]
    return node.id not in selected_ids or node.id in roll.settings.exclude


def _wait_for_traffic(roll: Roll, lockouts: Sequence[Lockout]) -> None:
    source = roll.registry.offset_source()
    if source is None:
        result = "The tool cannot connect to the brokers to check that traffic"
        raise _cannot_tell(roll, lockouts, f"{result}. Give it --command-config or --over-ssh")
    stalls = {lockout.node.id: lockout.stall for lockout in lockouts}
    reader = OffsetReader(source, roll.clock, only=stalls.values())
    watch = ClientWatch(reader, roll.clock, roll.rule.interval)
    for stall in stalls.values():
        watch.restore_hold(stall)
    roll.enter(Step.WAITING)
    roll.report.step("waiting for the client traffic that an earlier run found stalled")
    if roll.elects_leaders:  # the operator may have restarted them, and then they lead nothing
        elect_leaders(roll, [lockout.node for lockout in lockouts])
    until = roll.clock.now() + roll.rule.limit
    if any(lockout.groups for lockout in lockouts):  # earlier commits prove nothing
        until += LATE_COMMIT_S
    while True:
        watch.read_if_due(restarted=list(stalls), next_ids=list(stalls))
        lockouts = _clear_ended(roll, lockouts, watch, reader)
        if not lockouts:
            break
        stalled = [item.reduced_to(watch.still_stalled(item.stall)) for item in lockouts]
        reasons = tuple(
            Reason(f"clients {lockout.node.id}", _describe(lockout), code=STALLED)
            for lockout in stalled
        )
        roll.update_progress(health=Health.UNHEALTHY, reasons=reasons, healthy=0)
        if denied := _denied_groups(lockouts, reader):
            raise _cannot_tell(roll, denied, "This run lacks the Describe ACL on those groups")
        if roll.clock.now() >= until:
            raise _not_resumed(roll, stalled, watch, reader)
        roll.clock.sleep(MIN_READ_INTERVAL_S)
        roll.signals.obey()
    roll.update_progress(health=None, reasons=())


def _denied_groups(lockouts: Sequence[Lockout], reader: OffsetReader) -> list[Lockout]:
    """Return the lockouts of whose groups this run may describe none. Their topics are left out,
    so that the suggested --ignore-clients still waits for them."""
    return [
        lockout.reduced_to(lockout.stall.without(topics=lockout.topics))
        for lockout in lockouts
        if lockout.groups and reader.denied_groups.issuperset(lockout.groups)
    ]


def _clear_ended(
    roll: Roll, lockouts: Sequence[Lockout], watch: ClientWatch, reader: OffsetReader
) -> list[Lockout]:
    """Clear the records that have ended, and return the others without what has been deleted."""
    lasting = []
    for recorded in lockouts:
        node = recorded.node
        lockout = _without(recorded, reader.deleted)
        if node.id not in watch.holds:
            reason = "that traffic has resumed"
        elif not lockout.stall.names:
            reason = "its topics or groups have been deleted"
        elif _is_removed(roll, node, reader):
            reason = "that broker has been removed"
        else:
            watch.restore_hold(lockout.stall)
            lasting.append(lockout)
            continue
        roll.marker.remove_lockout(node.id)
        roll.report.say(f"the lockout of {node} that an earlier run found is over: {reason}")
    return lasting


def _is_removed(roll: Roll, node: Broker, reader: OffsetReader) -> bool:
    """A broker that is only stopped is still the preferred leader of its partitions."""
    if not reader.partitions or any(node.id in leader for leader in reader.leaders):
        return False
    return roll.registry.observe([node.id])[node.id].is_absent


def _not_resumed(
    roll: Roll, lockouts: Sequence[Lockout], watch: ClientWatch, reader: OffsetReader
) -> EndedEarly:
    watched = [item for item in lockouts if item.topics or {*item.groups} & {*reader.groups}]
    leading = [lockout for lockout in watched if watch.leads_any(lockout.node.id)]
    leader_ids = {leader.current for leader in reader.leaders}
    is_unread = not leader_ids or any(lockout.node.id in leader_ids for lockout in lockouts)
    if watch.failure or (is_unread and not leading):
        reason = watch.failure or "the broker or the groups' coordinator does not respond"
        return _cannot_tell(roll, lockouts, f"The offsets of that traffic are unreadable: {reason}")
    if not leading:
        result = (
            "That broker leads none of those partitions, so the traffic cannot return to it. Once "
            "it is fixed and running, resume with --elect-preferred-leaders"
        )
        return _cannot_tell(roll, lockouts, result)
    # The last health check was before this wait, when the broker may have led nothing.
    stalls = [lockout.stall for lockout in leading]
    incidents = describe_lockout(roll, stalls, roll.watch.read_state())
    text = (
        f"{_describe(leading[0])}. That traffic has not resumed within {roll.rule.limit:g} s "
        "(--unhealthy-time-limit)"
    )
    return EndedEarly(text, code=STALLED, incidents=incidents)


def _cannot_tell(roll: Roll, lockouts: Sequence[Lockout], result: str) -> EndedEarly:
    option = ignore_option(roll, [lockout.stall for lockout in lockouts])
    way_past = f"If that traffic has ended for good, or works again, use {option}"
    return EndedEarly(f"{_describe(lockouts[0])}. {result}. {way_past}", code=STALLED)


def prepare_resume(roll: Roll) -> None:
    """If the run ends during a lockout, have the resume command restart the brokers again that may
    run with the faulty change: all that were not seen to serve clients, and with --if-newer, all
    whose files will have changed."""
    if not _in_force(roll):
        return
    roll.pace = replace(roll.pace, stalled_at=datetime.now().astimezone())
    for record in roll.progress.having(State.RESTARTED):
        has_clients = record.client_traffic is ClientTraffic.RESUMED
        is_stalled = any(lockout.node.id == record.broker.id for lockout in roll.marker.lockouts)
        if record.broker.is_broker and (is_stalled or not has_clients or roll.settings.if_newer):
            roll.update_record(record.broker, complete=False, why_again=NEEDS_FIX)


def find_suspicions(roll: Roll, may_be_down: Collection[Broker]) -> list[Incident]:
    """Return the recorded lockouts of running brokers, for a run that has not checked them."""
    running = roll.brokers.keys() - {node.id for node in may_be_down}
    stalls = [lockout.stall for lockout in _in_force(roll) if lockout.node.id in running]
    if not stalls:
        return []
    lockout, *isolation = describe_lockout(roll, stalls, settled_state(roll, stalls))
    summary = (
        f"CLIENTS MAY STILL BE LOCKED OUT of {some_brokers(lockout.broker_ids)}, so deal with that "
        f"before you resume: {describe_traffic(stalls)} had stopped"
    )
    return [replace(lockout, summary=summary), *isolation]
