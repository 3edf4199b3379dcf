"""Keep a lockout from spreading when the roll is run again.

A run that is held with ``clients-stalled`` records that in the recovery marker. Until the recorded
traffic has resumed, a later run stops no other broker, with or without --watch-clients. It may
restart the stalled broker, because that is the fix.
"""

from collections.abc import Collection, Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from kafka_rolling_restart.cluster.clients.history import LATE_COMMIT_S
from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.cluster.clients.watch import MIN_READ_INTERVAL_S, ClientWatch
from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.progress import State, Step
from kafka_rolling_restart.model.traffic import ClientTraffic
from kafka_rolling_restart.model.verdict import Health, Reason
from kafka_rolling_restart.roll.clients import STALLED, advice, describe_stall, ignore_option
from kafka_rolling_restart.roll.marker import Lockout
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.wait import elect_leaders
from kafka_rolling_restart.rules.traffic_sample import is_watched

MAX_AGE = timedelta(days=3)  # after that, a lockout only gets a warning


def _is_old(lockout: Lockout) -> bool:
    return abs(datetime.now().astimezone() - lockout.at) > MAX_AGE


def _in_force(roll: Roll) -> list[Lockout]:
    """Return the recorded lockouts that hold this run, without what --ignore-clients names."""
    recent = [lockout for lockout in roll.marker.lockouts if not _is_old(lockout)]
    watched = [_without_ignored(lockout, roll.settings.ignore_clients) for lockout in recent]
    return [lockout for lockout in watched if lockout.stall.names]


def _without_ignored(lockout: Lockout, ignored: Collection[str]) -> Lockout:
    rates = dict(zip(lockout.topics, lockout.usual_rates, strict=False))
    topics = tuple(name for name in lockout.topics if is_watched(name, ignored))
    return replace(
        lockout,
        topics=topics,
        groups=tuple(name for name in lockout.groups if is_watched(name, ignored)),
        usual_rates=tuple(rates.get(name, 0.0) for name in topics),
    )


def _describe(lockout: Lockout) -> str:
    stall = describe_stall(lockout.node, lockout.stall, f"{lockout.at:%Y-%m-%d %H:%M}")
    return f"an earlier run ({lockout.by}) found that {stall}"


def put_stalled_first(roll: Roll) -> None:
    stalled = {lockout.node.id for lockout in _in_force(roll)}
    if stalled:
        roll.choose(sorted(roll.plan, key=lambda node: node.id not in stalled))


def report_plan(roll: Roll) -> None:
    for lockout in _in_force(roll):
        text = f"{_describe(lockout)}. No other broker is stopped until that traffic has resumed"
        roll.report.warn(text, code=STALLED, is_urgent=True)
    for lockout in filter(_is_old, roll.marker.lockouts):
        text = (
            f"{_describe(lockout)}. That was over {MAX_AGE.days} days ago, so this run does not "
            "wait for that traffic. Check your applications"
        )
        roll.report.warn(text, code=STALLED, is_urgent=True)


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
    restarted or the plan is empty. Raises `EndedEarly` if the traffic does not resume."""
    if not roll.plan or _pending_stalled_broker(roll):
        return
    if lockouts := _in_force(roll):
        _wait_for_traffic(roll, lockouts)
    for lockout in roll.marker.lockouts:  # also those that are old, or ignored
        roll.marker.remove_lockout(lockout.node.id)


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
        lockouts = [lockout for lockout in lockouts if lockout.node.id in watch.holds]
        if not lockouts:
            break
        reasons = tuple(
            Reason(f"clients {lockout.node.id}", _describe(lockout), code=STALLED)
            for lockout in lockouts
        )
        roll.update_progress(health=Health.UNHEALTHY, reasons=reasons, healthy=0)
        if roll.clock.now() >= until:
            raise _not_resumed(roll, lockouts, watch)
        roll.clock.sleep(MIN_READ_INTERVAL_S)
        roll.signals.obey()
    roll.update_progress(health=None, reasons=())
    roll.report.say("the client traffic that an earlier run found stalled has resumed")


def _not_resumed(roll: Roll, lockouts: Sequence[Lockout], watch: ClientWatch) -> EndedEarly:
    leading = [lockout for lockout in lockouts if watch.leads_any(lockout.node.id)]
    if not leading:
        result = (
            "That broker leads none of those partitions, so the traffic cannot return to it. Once "
            "it is fixed and running, resume with --elect-preferred-leaders"
        )
        return _cannot_tell(roll, lockouts, result)
    steps = advice(roll, [lockout.stall for lockout in leading])
    text = (
        f"{_describe(leading[0])}. That traffic has not resumed within {roll.rule.limit:g} s "
        f"(--unhealthy-time-limit). {steps}"
    )
    return EndedEarly(text, code=STALLED)


def _cannot_tell(roll: Roll, lockouts: Sequence[Lockout], result: str) -> EndedEarly:
    option = ignore_option(roll, [lockout.stall for lockout in lockouts])
    way_past = f"If the broker or that traffic is gone for good, or works again, use {option}"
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
            roll.update_record(record.broker, complete=False)
