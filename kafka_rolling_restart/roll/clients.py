"""--watch-clients in a roll: the lines of the plan, holding the next stop, and the messages."""

import math
import shlex
from collections.abc import Sequence
from dataclasses import replace
from datetime import datetime, timedelta

from kafka_rolling_restart.cluster.clients.history import MIN_BASELINE_INTERVALS, MIN_BASELINE_S
from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.cluster.clients.watch import Baseline, ClientWatch
from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.model.progress import State
from kafka_rolling_restart.model.traffic import ClientTraffic, Stall, Symptom
from kafka_rolling_restart.model.verdict import Health, Problem, Reason, Verdict
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.availability import some_brokers

STALLED = "clients-stalled"
TRAFFIC = "client-traffic"
MAX_UNDECIDED_S = 180.0  # for which the last check of a streak waits to see paused traffic resume
MAX_NAMES = 5  # topics or groups in a message
UNDECIDED = Reason(
    "clients undecided", "waiting to see whether client traffic resumes", code=TRAFFIC
)
LONGER_STREAK = "Raise --check-count or --check-interval"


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
    return []


def report_plan(roll: Roll) -> None:
    """Say what the option will and will not do in this run, or suggest it."""
    if not any(node.is_broker for node in roll.plan):
        return
    settings = roll.settings
    if roll.clients is None:
        if settings.while_stopped or settings.if_newer or roll.pace.canary:
            text = "NOTE: to stop the roll if this change locks clients out, add --watch-clients"
            roll.report.say(text, code=TRAFFIC)
        return
    text = "the roll stops if steady client traffic does not resume"
    roll.report.say(f"{text} (--watch-clients)", brief=Brief("Clients", text))
    if roll.rule.streak_s < MIN_BASELINE_S or roll.rule.count <= MIN_BASELINE_INTERVALS:
        text = (
            f"--watch-clients needs at least {MIN_BASELINE_INTERVALS + 1} checks over "
            f"{MIN_BASELINE_S:g} s to learn which traffic is steady, so it will not protect the "
            f"first restart. {LONGER_STREAK}"
        )
        roll.warn_once(text, code=TRAFFIC, key="short baseline")
    if not roll.elects_leaders:
        text = (
            "NOTE: a restarted broker leads nothing until another one stops or Kafka rebalances "
            "leaders, so a fault shows at least one broker later, and may not show on the last. To "
            "see it at once, add --elect-preferred-leaders"
        )
        roll.report.say(text, code=TRAFFIC)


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


class ClientChecks:
    """Adds the clients' traffic to the health checks of one wait."""

    def __init__(self, roll: Roll, clients: ClientWatch) -> None:
        self._roll = roll
        self._clients = clients
        self._undecided_since = math.inf

    def judge(self, verdict: Verdict, completes_streak: bool) -> Verdict:
        """Return the verdict of a health check, made unhealthy by any stall that points at a
        restart. A check that ``completes_streak`` is not counted while that is still open."""
        self._read(completes_streak)
        self._report_unrelated_stalls()
        self._update_records()
        reasons = []
        for stall in self._holds:
            key = f"clients {stall.symptom.value} {stall.broker_id}"
            reasons.append(Reason(key, self._describe(stall), code=STALLED))
            text = f"{self._describe(stall)}. The next stop is held"
            if stall is self._holds[0]:
                text += f". {self.advice()}"
            self._roll.warn_once(text, code=STALLED, key=key)
        if reasons:
            return replace(verdict, health=Health.UNHEALTHY, reasons=(*verdict.reasons, *reasons))
        if verdict.health is Health.HEALTHY and completes_streak and self._clients.is_undecided:
            now = self._roll.clock.now()
            self._undecided_since = min(self._undecided_since, now)
            if now - self._undecided_since < MAX_UNDECIDED_S:
                return replace(verdict, health=Health.UNKNOWN, reasons=(UNDECIDED,))
        return verdict

    def end_streak(self) -> None:
        """Learn the baseline for the next stop, and report it before the first one."""
        roll = self._roll
        baseline = self._clients.renew_baseline()
        if self._clients.failure:
            text = f"--watch-clients cannot read the offsets: {self._clients.failure}"
            roll.warn_once(f"{text}. The run continues", code=TRAFFIC, key="offsets unreadable")
        elif roll.progress.rolling_since is None and roll.pending:
            _report_baseline(roll, baseline)

    @property
    def _holds(self) -> list[Stall]:
        return [stall for stall in self._clients.stalls if stall.broker_id is not None]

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

    def _report_unrelated_stalls(self) -> None:
        for stall in self._clients.stalls:
            # While the roll is held, or may be soon, the same fault probably explains these too.
            if not self._holds and not self._clients.is_undecided:
                text = (
                    f"{self._describe(stall)}. The application may have stopped for its own "
                    "reasons, so the run continues. Check that this is expected"
                )
                self._roll.warn_once(text, code=TRAFFIC, key=f"{stall.symptom} {stall.names}")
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

    def _describe(self, stall: Stall) -> str:
        ago = timedelta(seconds=self._roll.clock.now() - stall.since)
        since = f"since {datetime.now().astimezone() - ago:%H:%M:%S}"
        if stall.symptom is Symptom.TOPIC_QUIET:
            return f"nothing has been written to {_listed('topic', stall.names)} {since}"
        broker = None if stall.broker_id is None else self._roll.brokers[stall.broker_id]
        if stall.symptom is Symptom.NO_WRITES_ON_BROKER:
            return (
                f"clients have not come back to {broker} after its restart: the partitions that it "
                f"leads in {_listed('topic', stall.names)} have had no writes {since}"
            )
        if stall.symptom is Symptom.MOST_WRITES_STOPPED:
            return (
                f"most client traffic has stopped after the restart of {broker}: nothing has been "
                f"written to {_listed('topic', stall.names)} {since}"
            )
        have = "has" if len(stall.names) == 1 else "have"
        text = f"{_listed('consumer group', stall.names)} {have} stopped committing"
        if broker is not None:
            text += f" after the restart of {broker}"
        return f"{text}: new records have not been consumed {since}"

    def advice(self) -> str:
        """Return what to do about the stalls that hold the roll, or "" if there are none."""
        suspects = [stall.broker_id for stall in self._holds if stall.broker_id is not None]
        if not suspects:
            return ""
        broker = self._roll.brokers[suspects[0]]
        names = [name for stall in self._holds for name in stall.names[:MAX_NAMES]]
        stop = self._roll.hosts[broker.id].stop_by_hand
        ignored = dict.fromkeys([*self._roll.settings.ignore_clients, *names])
        return (
            f"Check advertised.listeners, the certificate and the authentication settings of "
            f"broker {broker.id}, and whether the clients are too old for its Kafka version. The "
            f"outage continues while this broker leads partitions. To move its leadership away, "
            f"stop it: `{stop}`. Fix and restart it before you resume. If the restart is not the "
            f"cause, resume with --ignore-clients {shlex.quote(','.join(ignored))}"
        )


def _listed(kind: str, names: Sequence[str]) -> str:
    if len(names) == 1:
        return f"{kind} {names[0]}"
    text = f"{kind}s {', '.join(names[:MAX_NAMES])}"
    if len(names) > MAX_NAMES:
        text += f" and {len(names) - MAX_NAMES} more"
    return text


def _report_baseline(roll: Roll, baseline: Baseline) -> None:
    if not baseline.is_long_enough:
        text = (
            "--watch-clients has not had enough time to learn which traffic is steady, so it will "
            f"not protect the first restart. {LONGER_STREAK}"
        )
        roll.warn_once(text, code=TRAFFIC, key="short baseline")
    elif baseline.topics or baseline.groups:
        topics = counted(baseline.topics, "topic")
        text = f"watching writes to {topics}, and {counted(baseline.groups, 'consumer group')}"
        roll.report.say(f"{text} (a sample)" if baseline.is_sampled else text)
    else:
        text = "there is no steady client traffic, so --watch-clients has nothing to watch yet"
        roll.report.warn(text, code=TRAFFIC)
    if baseline.denied_groups:
        text = (
            f"--watch-clients cannot watch {counted(baseline.denied_groups, 'consumer group')}, "
            "because it lacks Describe on them. Writes are still watched"
        )
        roll.report.warn(text, code=TRAFFIC)
