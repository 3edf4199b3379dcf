"""--watch-clients in a roll: the lines of the plan, and holding the next stop."""

import math
from dataclasses import replace
from datetime import datetime, timedelta

from kafka_rolling_restart.cluster.clients.history import MIN_BASELINE_INTERVALS, MIN_BASELINE_S
from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.cluster.clients.watch import MAX_UNDECIDED_S, Baseline, ClientWatch
from kafka_rolling_restart.incident import Incident, find_new
from kafka_rolling_restart.model.broker import Broker, counted, name_ids
from kafka_rolling_restart.model.changes import Status, Unreadable
from kafka_rolling_restart.model.cluster_state import Partition
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.model.traffic import ClientTraffic, Stall
from kafka_rolling_restart.model.verdict import Health, Problem, Reason, Verdict
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import request_settings
from kafka_rolling_restart.roll.trouble.stall_messages import (
    STALLED,
    describe_lockout,
    describe_stall,
    isolated_by,
    isolation_key,
    list_temp_dirs,
    settled_state,
    while_running,
)
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.replication import find_still_alone

TRAFFIC = "client-traffic"
AUTO_REBALANCE = "auto.leader.rebalance.enable"
FIND_LEADER_S = 15.0  # clients find a new leader within 10 s, and a read has to show that
UNDECIDED = Reason(
    "clients undecided", "waiting to see whether client traffic resumes", code=TRAFFIC
)
UNVERIFIED = "this run did not see whether clients came back"
LONGER_STREAK = "Raise --check-count or --check-interval"


def watch_if_writes_may_fail(roll: Roll) -> None:
    """Continue as if --watch-clients had been given if a planned broker may fail to load its
    compression libraries, which no health check would see. This never leads to a refusal."""
    for node in roll.plan:
        roll.record_faulty_temp_dirs(node)
    is_undecided = roll.settings.watch_clients is None
    if roll.faulty_temp_dirs and is_undecided and roll.registry.offset_source() is not None:
        roll.is_watch_implied = True
        _turn_on(roll)


def _turn_on(roll: Roll) -> None:
    """Add --watch-clients to this run and to its resume command, unless they have it."""
    if not roll.settings.watch_clients:
        roll.pace = replace(roll.pace, watches_clients=True)
        roll.settings = replace(roll.settings, watch_clients=True)


def prepare(roll: Roll) -> list[Problem]:
    """Set up --watch-clients, and return why that is impossible. Nothing is read yet."""
    if not roll.settings.watch_clients:
        return []
    source = roll.registry.offset_source()
    if source is None:
        text = (
            "--watch-clients reads offsets from the brokers, but the tool cannot connect to them. "
            "Pass --command-config or --over-ssh, or run with --no-watch-clients"
        )
        return [Problem(text, code="kafka-protocol-unavailable")]
    reader = OffsetReader(source, roll.clock, roll.settings.ignore_clients)
    roll.clients = ClientWatch(reader, roll.clock, roll.rule.interval)
    if roll.settings.elect_preferred_leaders is None:
        roll.no_election_reason = _reason_not_to_elect(roll)
        roll.elects_leaders = roll.no_election_reason is None
    return []


def _reason_not_to_elect(roll: Roll) -> Problem | None:
    """Return why an election might undo a placement of leaders by hand. One broker is asked."""
    broker = next(node for node in (*roll.plan, *roll.brokers.values()) if node.is_broker)
    running = request_settings(roll.registry, roll.clock, broker)
    if isinstance(running, Unreadable):
        text = f"{AUTO_REBALANCE} could not be read: {running.reason}"
        return Problem(text, code=TRAFFIC, is_urgent=True)
    if (running.static.get(AUTO_REBALANCE) or "").strip().lower() == "false":
        return Problem(f"The brokers have {AUTO_REBALANCE}=false", code=TRAFFIC)
    return None


def _rolls_out_change(roll: Roll) -> bool:
    changes = (change for record in roll.progress.records for change in record.changes)
    return roll.tasks.any or any(change.status is Status.PLANNED for change in changes)


def offers_trial(roll: Roll) -> bool:
    """Return whether the prompt offers to try one broker first, and to watch its clients."""
    is_chosen = roll.pace.canary == 1 and roll.clients is not None
    if is_chosen or not roll.settings.needs_confirmation or not _rolls_out_change(roll):
        return False
    begins_with_broker = len(roll.plan) > 1 and roll.plan[0].is_broker
    return begins_with_broker and roll.registry.offset_source() is not None


def begin_trial(roll: Roll) -> None:
    """Continue as if --canary 1 --watch-clients had been given."""
    roll.pace = replace(roll.pace, canary=1)
    _turn_on(roll)
    prepare(roll)


def report_plan(roll: Roll) -> None:
    """Say what the option will and will not do in this run, or suggest it."""
    if not any(node.is_broker for node in roll.plan):
        return
    if roll.clients is None:
        _report_unwatched(roll)
        return
    text = "the roll stops if steady client traffic does not resume"
    roll.report.say(f"{text} (--watch-clients)", brief=Brief("Clients", text))
    if roll.is_watch_implied:
        text = (
            f"clients are watched because {_describe_risk(roll)} (--no-watch-clients prevents that)"
        )
        roll.report.say(text, brief=Brief("Clients", text))
    if roll.rule.streak_s < MIN_BASELINE_S or roll.rule.count <= MIN_BASELINE_INTERVALS:
        text = (
            f"--watch-clients needs at least {MIN_BASELINE_INTERVALS + 1} checks over "
            f"{MIN_BASELINE_S:g} s to learn which traffic is steady, so it will not protect the "
            f"first restart. {LONGER_STREAK}"
        )
        _warn_about_gap(roll, text, key="short baseline")
    if not roll.elects_leaders:
        text = (
            "this run elects no leaders. A restarted broker leads nothing until another one "
            "stops or leaders are rebalanced, so a lockout shows at least one broker later, and "
            "may not show on the last"
        )
        if reason := roll.no_election_reason:
            text += f". {reason.text}. To elect leaders anyway, add --elect-preferred-leaders"
        if reason and reason.is_urgent:  # nobody has chosen that
            text += ". To silence this warning, add --no-elect-preferred-leaders"
            roll.report.warn(text, code=TRAFFIC, is_urgent=True)
        else:
            roll.report.say(f"NOTE: {text}", code=TRAFFIC)


def _report_unwatched(roll: Roll) -> None:
    is_advisable = _rolls_out_change(roll) or roll.settings.if_newer or roll.pace.canary
    if roll.faulty_temp_dirs and roll.settings.watch_clients is None:
        text = (
            f"{_describe_risk(roll)} after the restart, and NOTHING WILL STOP THE ROLL if that "
            "happens: the tool cannot connect to the brokers to watch their clients. Fix "
            f"{list_temp_dirs(roll, roll.faulty_temp_dirs)} first, or pass --command-config or "
            "--over-ssh"
        )
        roll.report.warn(text, code=TRAFFIC, is_urgent=True)
    elif is_advisable and not offers_trial(roll):
        text = "NOTE: to stop the roll if this change locks clients out, add --watch-clients"
        roll.report.say(text, code=TRAFFIC)


def _warn_about_gap(roll: Roll, text: str, key: str) -> None:
    """Warn that the watch may miss a stall. That is urgent if the plan relies on the watch."""
    if roll.relies_on_watch:
        text += f". {_describe_risk(roll).capitalize()}, and the roll MAY NOT STOP if that happens"
    roll.warn_once(text, code=TRAFFIC, key=key, is_urgent=roll.relies_on_watch)


def _describe_risk(roll: Roll) -> str:
    brokers = [roll.brokers[broker_id] for broker_id in sorted(roll.faulty_temp_dirs)]
    return f"{name_ids(brokers)} may reject compressed writes"


def describe_canary_traffic(roll: Roll) -> str:
    """Return a sentence to append to the summary of the canaries, or "" without the option."""
    resumed = []
    not_seen = []
    for record in roll.progress.having(State.RESTARTED):
        if record.client_traffic is ClientTraffic.RESUMED:
            resumed.append(record.broker.id)
        elif record.client_traffic is not None:
            not_seen.append(record.broker.id)
    text = ""
    if resumed:
        text += f". Clients are writing through {some_brokers(resumed)} again"
    if not_seen:
        text += f". No client was seen writing through {some_brokers(not_seen)}"
    return text


def end_run(roll: Roll) -> None:
    """Name the restarted brokers on which no client was seen, however the run ends. If it ends
    before its verdict on a broker, have the resume command restart that broker again, unless
    nothing suggests a lockout there."""
    if roll.clients is None:
        return
    restarted = [item for item in roll.progress.having(State.RESTARTED) if item.broker.is_broker]
    unseen = [item for item in restarted if item.client_traffic in (None, ClientTraffic.NOT_SEEN)]
    if unseen:
        text = (
            f"no client was seen writing through {name_ids([item.broker for item in unseen])} "
            "after the restart, so a lockout there would have gone unnoticed. Check your "
            "applications"
        )
        # without elections, that is to be expected of the last brokers
        is_urgent = roll.elects_leaders or len(unseen) == len(restarted)
        roll.report.warn(text, code=TRAFFIC, is_urgent=is_urgent)
    doubtful = [item.broker for item in unseen if item.recovered_at is None]
    if any(item.recovered_at is None for item in restarted):
        doubtful += _record_undecided_stalls(roll, roll.clients)
    for broker in doubtful:
        roll.pace = replace(roll.pace, stalled_at=datetime.now().astimezone())
        roll.update_record(broker, complete=False, why_again=UNVERIFIED)


def _record_undecided_stalls(roll: Roll, clients: ClientWatch) -> list[Broker]:
    """Record the traffic that has paused, because a later run cannot know that it used to be
    steady. Return its brokers, even if the pause is too short for a record."""
    stalls = [stall for stall in clients.recordable_stalls if stall.broker_id not in clients.holds]
    for stall in stalls:
        # the read that first saw the new leader cannot have seen any writes through it
        if roll.clock.now() - stall.since < FIND_LEADER_S or clients.began_read_at <= stall.since:
            continue
        broker = roll.brokers[stall.broker_id]
        roll.marker.add_lockout(broker, stall)
        roll.update_record(broker, client_traffic=ClientTraffic.STALLED)
        text = f"{_describe(roll, stall)}. This run stops too early to tell whether that lasts"
        if roll.marker.is_stored:
            text += ". It is recorded, so later runs wait for that traffic"
        roll.report.warn(text, code=STALLED, is_urgent=True)
    return [roll.brokers[stall.broker_id] for stall in stalls]


class ClientChecks:
    """Adds the clients' traffic to the health checks of one wait."""

    def __init__(self, roll: Roll, clients: ClientWatch) -> None:
        self._roll = roll
        self._clients = clients
        self._undecided_since = math.inf
        self._recorded: dict[int, Stall] = {}  # what this wait has put into the marker, by broker
        self._isolated: list[Partition] = []  # only a stalled broker is known to be in their ISR

    def judge(self, verdict: Verdict, completes_streak: bool) -> Verdict:
        """Return the verdict of a health check, made unhealthy by any stall that points at a
        restart. A check that ``completes_streak`` is not counted while that is still open."""
        self._read(completes_streak)
        self._report_rewound_groups()
        self._update_records()
        self._update_marker()
        self._report_holds()
        reasons = [
            Reason(f"clients {stall.broker_id}", _describe(self._roll, stall), code=STALLED)
            for stall in self._holds
        ]
        if reasons:
            return replace(verdict, health=Health.UNHEALTHY, reasons=(*verdict.reasons, *reasons))
        if verdict.health is Health.HEALTHY and completes_streak and self._clients.undecided_stalls:
            now = self._roll.clock.now()
            self._undecided_since = min(self._undecided_since, now)
            if now - self._undecided_since < MAX_UNDECIDED_S:
                return replace(verdict, health=Health.UNKNOWN, reasons=(UNDECIDED,))
        return verdict

    def end_streak(self) -> None:
        """Warn about what was too little to hold the roll. Learn the baseline for the next stop,
        and report it before the first one."""
        roll = self._roll
        for stall in self._clients.weak_stalls:
            text = (
                f"{_describe(self._roll, stall)}. That is too little evidence, so the run "
                "continues. Check whether that application has stopped for its own reasons"
            )
            roll.warn_once(text, code=TRAFFIC, key=f"weak {stall.broker_id} {stall.names}")
        baseline = self._clients.renew_baseline()
        if self._clients.failure:
            text = f"--watch-clients cannot read the offsets: {self._clients.failure}"
            _warn_about_gap(roll, f"{text}. The run continues", key="offsets unreadable")
        elif roll.progress.rolling_since is None and roll.pending:
            _report_baseline(roll, baseline)
            if unused := self._clients.unused_patterns:
                text = (
                    f"--ignore-clients: no topic or consumer group matches {', '.join(unused)}. A "
                    "pattern is not a regular expression: * alone stands for any text"
                )
                roll.warn_once(text, code=TRAFFIC)

    @property
    def _holds(self) -> list[Stall]:
        return list(self._clients.holds_to_record.values())

    def _report_holds(self) -> None:
        """Warn about each new stall that holds the roll, and update the open incidents."""
        roll = self._roll
        holds = self._holds
        state = roll.watch.last_state
        held_ids = {stall.broker_id for stall in holds}
        earlier = [partition for partition in self._isolated if partition.leader in held_ids]
        self._isolated = isolated_by(holds, state) or find_still_alone(state, earlier)
        incidents = [while_running(incident) for incident in self.find_incidents()]
        for stall in holds:
            key = f"clients {stall.broker_id}"
            if stall.topics and stall.groups:  # warn again when the second kind is found
                key += " with both kinds"
            if stall is not holds[0]:
                text = f"{_describe(roll, stall)}. The next stop is held"
                roll.warn_once(text, code=STALLED, key=key, is_urgent=True)
                continue
            if self._isolated:  # warn again, because the steps have changed
                key = isolation_key(roll, self._isolated)
            text = f"The stall began at {_time_of(roll, stall)}. The next stop is held"
            roll.warn_once(text, code=STALLED, key=key, incidents=find_new(incidents))
        roll.set_incidents(STALLED, incidents)

    def _read(self, completes_streak: bool) -> None:
        roll = self._roll
        records = roll.progress.having(State.RESTARTED)
        records.sort(key=lambda record: record.stopped_at or 0.0)
        restarted = [record.broker.id for record in records if record.broker.is_broker]
        pending = [node for node in roll.pending if node.is_broker]
        # A batch begins with the next broker, and is filled from its rack first.
        likely = sorted(pending, key=lambda node: node.rack != pending[0].rack)
        next_ids = [node.id for node in likely[: roll.availability.max_unavailable]]
        self._clients.read_if_due(restarted, next_ids, completes_streak)

    def _update_marker(self) -> None:
        """Record a hold at once, because the operator may not wait for the end of this run."""
        marker = self._roll.marker
        holds = self._clients.holds_to_record
        for broker_id, stall in holds.items():
            if stall != self._recorded.get(broker_id):
                marker.add_lockout(self._roll.brokers[broker_id], stall)
        for broker_id in self._recorded.keys() - holds.keys():
            marker.withdraw_lockout(broker_id)
        self._recorded = dict(holds)
        if holds:
            marker.store()  # again, if the last write has failed

    def _report_rewound_groups(self) -> None:
        for group in self._clients.rewound_groups:
            text = (
                f"the offsets of consumer group {group} were rewound, so it is reading records "
                "again. The run continues. Check that this is expected"
            )
            self._roll.warn_once(text, code=TRAFFIC)

    def _update_records(self) -> None:
        roll = self._roll
        stalled = {stall.broker_id for stall in self._holds}
        for record in roll.progress.having(State.RESTARTED):
            broker = record.broker
            if not broker.is_broker:
                continue
            topics = self._clients.topics_written_through(broker.id)
            traffic = ClientTraffic.RESUMED if topics else ClientTraffic.NOT_SEEN
            if broker.id in stalled:
                traffic = ClientTraffic.STALLED
            if traffic is record.client_traffic:
                continue
            roll.update_record(broker, client_traffic=traffic)
            if traffic is ClientTraffic.RESUMED:
                roll.report.say("clients are writing through it again", roll.label(broker))

    def find_incidents(self) -> list[Incident]:
        """Return the incidents of the stalls that hold the roll."""
        if not self._holds:
            return []
        # The record may also have a kind of traffic that only an earlier run has found.
        recorded = {lockout.node.id: lockout.stall for lockout in self._roll.marker.lockouts}
        stalls = [hold.completed_by(recorded.get(hold.broker_id, hold)) for hold in self._holds]
        state = settled_state(self._roll, stalls)
        return describe_lockout(self._roll, stalls, state, self._isolated)


def _describe(roll: Roll, stall: Stall) -> str:
    return describe_stall(roll.brokers[stall.broker_id], stall, _time_of(roll, stall))


def _time_of(roll: Roll, stall: Stall) -> str:
    ago = timedelta(seconds=roll.clock.now() - stall.since)
    return f"{datetime.now().astimezone() - ago:%H:%M:%S}"


def _report_baseline(roll: Roll, baseline: Baseline) -> None:
    if not baseline.is_long_enough:
        text = (
            "--watch-clients has not had enough time to learn which traffic is steady, so it will "
            f"not protect the first restart. {LONGER_STREAK}"
        )
        _warn_about_gap(roll, text, key="short baseline")
    elif baseline.topics or baseline.groups:
        topics = counted(baseline.topics, "topic")
        text = f"watching writes to {topics}, and {counted(baseline.groups, 'consumer group')}"
        roll.report.say(f"{text} (a sample)" if baseline.is_sampled else text)
    else:
        text = "there is no steady client traffic, so --watch-clients has nothing to watch yet"
        _warn_about_gap(roll, text, key="no steady traffic")
    if baseline.denied_groups:
        text = (
            f"--watch-clients cannot watch {counted(baseline.denied_groups, 'consumer group')}, "
            "because it lacks Describe on them. Writes are still watched"
        )
        roll.report.warn(text, code=TRAFFIC)
