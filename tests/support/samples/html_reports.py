"""Scripted runs that feed the HTML report without a cluster."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from datetime import datetime, timedelta, timezone
from typing import Any

from kafka_rolling_restart.model.broker import Broker, Jvm
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.model.verdict import Health, Reason, Snapshot
from kafka_rolling_restart.output.items import Entry, Level, Sheet
from kafka_rolling_restart.output.live_file import Run
from kafka_rolling_restart.output.page import PageFile
from kafka_rolling_restart.output.tables import Mark, Table
from tests.support.strict import StrictAttributes

BEGAN = datetime(2026, 12, 17, 4, 0, 2, tzinfo=timezone.utc)
ZERO = 1000.0  # the monotonic time (s) at which the run began
RESUME = "kafka-rolling-restart -t main --broker-ids {} --started-before 2026-12-17T04:00:02+00:00"
VERSIONS = "Python 3.11.7"


def sample_run(**changes: Any) -> Run:
    """Return the details of a run that are known when it starts."""
    command = ["kafka-rolling-restart", "-t", "main", "--max-unavailable", "2", "--no-confirm"]
    holder = {"user": "kafka-ops", "host": "admin1", "pid": 4242}
    registry = "KRaft, at kafka1:9092 and 2 more"
    run = Run(
        "1.0",
        command,
        "main/us-east",
        registry,
        configuration=None,
        holder=holder,
        began=BEGAN,
        now=ZERO,
    )
    return replace(run, metrics="jolokia", **changes)


def ignore(_text: str, *, code: str) -> None:
    """Discard a warning."""


class ScriptedRun(StrictAttributes):
    """Feeds a roll to the HTML report step by step. Every broker takes the same time."""

    def __init__(self, brokers: int = 6, batch: int = 1, host: str = "kafka{}.example.com") -> None:
        self.now = ZERO
        self.batch = batch
        self.release = "3.9"  # the Kafka version
        nodes = [
            Broker(broker_id, host.format(broker_id), rack=f"r{broker_id % 3}")
            for broker_id in range(1, brokers + 1)
        ]
        self.progress = Progress(ZERO, ZERO, tuple(map(Record, nodes)), nodes=tuple(nodes))
        self.content = PageFile("roll.html", sample_run(), ignore)
        self.content.now = lambda: self.now
        self.content.versions = VERSIONS
        self._publish_plan(nodes)

    @property
    def page(self) -> str:
        return self.content.text()

    def _publish_plan(self, nodes: Sequence[Broker]) -> None:
        self.say("cluster main/us-east: KRaft, 3 controllers, the active one is 101")
        self.say("before each stop: 12 healthy checks, 10 s apart")
        self.say("commands: stop `service kafka stop`, start `service kafka start`")
        rows = [(str(node.id), str(node.id), node.host, node.rack, "", "", "ok") for node in nodes]
        columns = ("#", "id", "host", "rack", "up since", "role", "preflight")
        optional = ("rack", "up since", "role")
        marks = (Mark("", "", "good"),) * len(rows)
        table = Table(columns, optional, tuple(rows), "preflight", marks)
        self.content.follow(Sheet(table, ()))

    def say(
        self, text: str, about: str = "main/us-east", level: Level = Level.NOTICE, code: str = ""
    ) -> None:
        at = BEGAN + timedelta(seconds=self.now - ZERO)
        self.content.follow(Entry(at, level, about, text, code=code))

    def update_progress(self, **changes: Any) -> None:
        """Change fields of the run's progress, and pass it to the report."""
        self.progress = replace(self.progress, **changes, now=self.now)
        remaining_ids = ",".join(str(node.id) for node in self.progress.left)
        self.content.follow(
            replace(self.progress, resume=RESUME.format(remaining_ids) if remaining_ids else "")
        )

    def mark(self, ids: Sequence[int], **changes: Any) -> None:
        """Change fields in the records of these brokers."""
        records = tuple(
            replace(record, **changes) if record.broker.id in ids else record
            for record in self.progress.records
        )
        self.update_progress(records=records)

    def enter(self, step: Step, ids: Sequence[int] = ()) -> None:
        brokers = tuple(
            record.broker for record in self.progress.records if record.broker.id in ids
        )
        self.update_progress(step=step, brokers=brokers, step_began=self.now, detail="")

    def wait(self, under_replicated: int, checks: int = 12) -> None:
        """Wait for health, starting with ``under_replicated`` under-replicated partitions."""
        self.enter(Step.WAITING)
        self.say("waiting for 12 healthy checks in a row", level=Level.STEP)
        while under_replicated > 0:
            text = f"{under_replicated} under-replicated partitions, waiting for broker 5"
            self._check(
                Health.UNHEALTHY, under_replicated, 0, (Reason("x", text, code="under-replicated"),)
            )
            self.now += 2
            under_replicated = under_replicated * 3 // 5 - 4
        for healthy_checks in range(1, checks + 1):
            self._check(Health.HEALTHY, 0, healthy_checks, ())
            self.now += 10 if healthy_checks < 12 else 0

    def _check(
        self,
        health: Health,
        under_replicated: int,
        healthy_checks: int,
        reasons: tuple[Reason, ...],
    ) -> None:
        snapshot = Snapshot(self.now, under_replicated, controller=101, releases=(self.release,))
        self.update_progress(
            health=health, healthy=healthy_checks, count=12, reasons=reasons, snapshot=snapshot
        )

    def _set_under_replicated(self, under_replicated: int | None) -> None:
        """Update the number of under-replicated partitions while brokers are stopped."""
        if self.progress.snapshot is not None:
            self.update_progress(
                snapshot=self.progress.snapshot.counted_again(under_replicated, self.now)
            )

    def stop(self, ids: Sequence[int]) -> None:
        """Stop brokers, and wait until they are gone."""
        self.mark(ids, state=State.RESTARTING, step=Step.STOPPING, stopped_at=self.now)
        self.enter(Step.STOPPING, ids)
        self.now += 1
        self._set_under_replicated(None)
        for broker_id in ids:
            self.now += 4
            self.say("stopping it", self._label(broker_id), Level.STEP)
            self.mark([broker_id], gone_at=self.now, was_clean=True)
        self.now += 2

    def start(self, ids: Sequence[int]) -> None:
        """Start brokers, and wait until they are back."""
        self.mark(ids, step=Step.STARTING)
        self.enter(Step.STARTING, ids)
        self._set_under_replicated(100 + 9 * (ids[0] % 5))
        started_ms = int((BEGAN.timestamp() + self.now - ZERO) * 1000)
        old = Jvm(started_ms - 11 * 86_400_000, uptime_ms=1, pid=1)
        new = Jvm(started_ms, uptime_ms=1, pid=2)
        for broker_id in ids:
            self.now += 11
            self.mark(
                [broker_id],
                state=State.RESTARTED,
                back_at=self.now,
                old=old,
                new=new,
                complete=True,
            )
            self.say("is back, 17 s after the stop command", self._label(broker_id), Level.STEP)

    def restart(self, ids: Sequence[int]) -> None:
        """Restart a batch, and wait until the cluster is healthy."""
        self.stop(ids)
        self.start(ids)
        began = self.now
        self.wait(90 + 7 * (ids[0] % 5))
        for broker_id in ids:
            self.mark([broker_id], healthy_at=min(began + 12, self.now), recovered_at=self.now)
            self.say("restarted: down for 17 s, healthy after 29 s", self._label(broker_id))

    def _label(self, broker_id: int) -> str:
        records = self.progress.records
        return f"{broker_id}/{len(records)} {records[broker_id - 1].broker}"

    def roll(self, until: int | None = None) -> None:
        """Restart all brokers, or those up to an id."""
        ids = [record.broker.id for record in self.progress.records][:until]
        self.update_progress(began=self.now)
        self.wait(0)
        self.update_progress(rolling_since=self.now)
        for first in range(0, len(ids), self.batch):
            self.restart(ids[first : first + self.batch])

    def end(self, status: int, line: str, code: str, *commands: str) -> None:
        self.update_progress(step=Step.ENDED, brokers=())
        self.content.follow(Outcome(status, line, code, commands))


def done() -> ScriptedRun:
    """A successful roll in batches of three."""
    run = ScriptedRun(brokers=9, batch=3)
    run.roll()
    run.end(0, "all 9 brokers in the plan were restarted, and the cluster is healthy", "done")
    return run


def running() -> ScriptedRun:
    """A roll that waits for partitions to be in sync again."""
    run = ScriptedRun(brokers=6)
    run.roll(until=3)
    run.stop([4])
    run.start([4])
    run.wait(87, checks=0)
    reasons = (
        Reason("x", "31 under-replicated partitions, waiting for broker 5", seen_for_s=14.0),
    )
    snapshot = Snapshot(run.now, under_replicated=31, controller=101)
    run.update_progress(health=Health.UNHEALTHY, healthy=0, reasons=reasons, snapshot=snapshot)
    return run


def down() -> ScriptedRun:
    """A broker that did not come back."""
    run = ScriptedRun(brokers=6)
    run.roll(until=2)
    run.stop([3])
    run.mark([3], step=Step.STARTING)
    run.enter(Step.STARTING, [3])
    run.now += 121
    problem = (
        "it did not come back after the start command. Its log says: ERROR Exiting Kafka due to "
        "fatal exception (kafka.Kafka$) | o.a.k.common.config.ConfigException: Invalid value two "
        "for configuration min.insync.replicas: Not a number of type INT."
    )
    text = "is not back 40 s after start 2: no new process; starting it again"
    run.say(text, "3/6 broker 3 (kafka3.example.com)", Level.WARNING, "start-repeated")
    run.mark([3], state=State.DOWN, problem=problem)
    line = (
        "broker 3 (kafka3.example.com) is DOWN after 3 starts, 128 s after the stop command: no "
        "new process. Check its log, then run the command below"
    )
    run.end(5, line, "broker-down", "ssh kafka3.example.com 'sudo -n service kafka start'")
    return run


def hostile() -> ScriptedRun:
    """Names and messages with markup, control characters, or a million characters."""
    payload = (
        "<script>alert(1)</script>\"'><img src=x onerror=alert(2)>\x1b[2J\x00\u202e]]>--><!--{}"
    )
    run = ScriptedRun(brokers=3, host=payload)
    run.roll(until=1)
    run.say("x" * 2**20, payload, Level.WARNING, "no-metrics")
    run.say("password=hunter2 and --token hunter2 at https://me:hunter2@proxy/", payload)
    run.mark([1], problem=payload * 10_000)
    run.end(4, f"stopped: {payload}", "interrupted", f"kafka-rolling-restart '{payload}'")
    return run


def large() -> ScriptedRun:
    """A roll of a thousand brokers, one at a time, after some hours."""
    run = ScriptedRun(brokers=1000)
    run.roll(until=150)
    return run


SAMPLE_RUNS: dict[str, Callable[[], ScriptedRun]] = {
    "done": done,
    "running": running,
    "down": down,
    "hostile": hostile,
    "large": large,
}
