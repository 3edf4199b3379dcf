"""A whole run on a simulated cluster, with tasks and faults to inject."""

from collections.abc import Callable, Collection
from dataclasses import replace
from datetime import datetime, timezone
from pathlib import Path
from typing import Any

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition, Quorum, QuorumReplica
from kafka_rolling_restart.model.verdict import Snapshot
from kafka_rolling_restart.output.live_file import Run
from kafka_rolling_restart.output.report_file import ReportFile
from kafka_rolling_restart.roll.marker import RecoveryMarker
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.settings.run import AvailabilityRule
from kafka_rolling_restart.task import Tasks
from tests.simulation.clock import FOREVER
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Fault, Schedule
from tests.simulation.servers import Server
from tests.simulation.world import World
from tests.support.readers.json_report import parse_report
from tests.support.worlds.schedules import HEALTHY_BROKER


class SingleRestartWorld(World):
    """A run whose plan has only broker 1, with Python callbacks as its tasks.

    The run never stops the ``unplanned_brokers``, even if it succeeds. To test that a roll aborts
    before the next broker, use `World` instead.
    """

    def __init__(
        self,
        broker: BrokerBehaviour = HEALTHY_BROKER,
        *faults: Fault,
        unplanned_brokers: int = 0,
        **schedule: Any,
    ) -> None:
        brokers = (broker, *[HEALTHY_BROKER] * unplanned_brokers)
        super().__init__(Schedule(brokers=brokers, faults=faults, plan_size=1, **schedule))
        self.host = self.hosts[0]
        self.machine = self.machines[0]
        self.pre_stop: list[Any] = []
        self.post_stop: list[Any] = []
        self.post_start: list[Any] = []
        self.task_timeout: float | None = None
        self.unregistered_brokers: dict[int, Broker] = {}
        self.elect_leaders: Any = None  # if set, it enables and handles preferred leader elections
        self.marker: RecoveryMarker | None = None
        self.availability = AvailabilityRule()
        # When the connections to the broker's host were closed.
        self.ssh_closed_at: list[float] = []
        close = self.host.close

        def record_and_close() -> None:
            self.ssh_closed_at.append(self.clock.now())
            close()

        self.host.close = record_and_close  # type: ignore[method-assign]

    @property
    def server(self) -> Server:
        return self.servers[0]

    def make_roll(self) -> Roll:
        self.tasks = Tasks(self.pre_stop, self.post_stop, self.post_start)
        roll = super().make_roll()
        roll.brokers = {**roll.brokers, **self.unregistered_brokers}
        roll.settings = replace(roll.settings, task_timeout=self.task_timeout)
        roll.watch.availability = self.availability
        roll.marker = self.marker or roll.marker
        roll.elects_leaders = self.elect_leaders is not None
        self.registry.elect_preferred = self.elect_leaders
        return roll

    def run_with_post_stop_task(self, post_stop: Callable[[], object]) -> None:
        """Run the roll, call ``post_stop`` while the broker is stopped, and assert success."""
        self.post_stop.append(Task(post_stop))
        assert self.run().exit_code == 0, self.console.lines

    @property
    def snapshot(self) -> Snapshot:
        assert self.roll.progress.snapshot is not None
        return self.roll.progress.snapshot

    def run_with_report(self, directory: Path, exit_code: int) -> dict[str, Any]:
        """Run the roll with a report file, and return the file's final content."""
        path = directory / "r.json"
        holder = {"user": "me", "host": "h", "pid": 1}
        run = Run(
            tool="1",
            command=["x"],
            cluster="main",
            registry="zk",
            configuration=None,
            holder=holder,
            began=BEGAN,
            now=self.clock.now(),
        )
        self.report.file = file = ReportFile(str(path), run, raising(AssertionError()))
        file.open()
        message = self.run_expecting(exit_code)
        report: dict[str, Any] = parse_report(path.read_text())
        line, *steps = message.splitlines()
        assert (report["status"], report["outcome"][: len(line)]) == (exit_code, line)
        assert bool(steps) is (report["outcome"] != line)
        assert all(step[2:] in report["outcome"].replace("`", "") for step in steps)
        assert report["ended"] is not None
        assert (report["step"]["name"], report["step"]["brokers"]) == ("ended", [])
        return report


class Task:
    def __init__(self, run: Callable[[], None]) -> None:
        self._run = run

    def run(self, host: str) -> None:
        self._run()


def raising(error: BaseException) -> Callable[..., Any]:
    def fail(*_args: object) -> Any:
        raise error

    return fail


BEGAN = datetime(2026, 11, 24, 3, 0, tzinfo=timezone.utc)
MUST_NOT_RUN = raising(AssertionError("it runs"))
TASK_ERRORS = (RuntimeError("no"), SystemExit(3), KeyboardInterrupt())
RAISE_ERROR = raising(TASK_ERRORS[0])
INTERNAL_ERROR = ZeroDivisionError()


def silence_metrics(world: SingleRestartWorld) -> None:
    world.proxies[0].down_until = FOREVER  # type: ignore[union-attr]


def start_externally(world: SingleRestartWorld) -> None:
    world.clock.sleep(20)
    world.server.launch()
    world.clock.sleep(40)


def three_voter_state(*lagging_ids: int) -> ClusterState:
    replicas = (
        QuorumReplica(voter_id, behind_s=None if voter_id in lagging_ids else 0.0, log_end=9)
        for voter_id in (1, 2, 3)
    )
    quorum = Quorum(leader=2, epoch=1, voters=tuple(replicas))
    return ClusterState(asked_at=0, answered_at=0, sources=(2,), partitions=1, quorum=quorum)


UNDER_REPLICATED = replace(
    three_voter_state(), under_replicated=(Partition("t", 0, replicas=(1, 2), isr=(1,), leader=1),)
)


def world_with_gate_states(*states: ClusterState) -> SingleRestartWorld:
    """Return a cluster in which the broker is a voter, and every health check passes.

    The checks right before a stop get these ``states`` in order. The last one repeats.
    """
    world = SingleRestartWorld(registry=KRAFT, combined=True)
    remaining = list(states)

    def state(restarted: Collection[int] = (), timeout: float | None = None) -> ClusterState:
        if timeout is None:
            return three_voter_state()
        return remaining.pop(0) if len(remaining) > 1 else remaining[0]

    world.registry.state = state
    return world
