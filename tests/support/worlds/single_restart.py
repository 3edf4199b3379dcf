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

    The ``unplanned_brokers`` are never stopped, so use `World` to test that a roll stops early.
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
        self.host, self.machine = self.hosts[0], self.machines[0]
        self.pre_stop: list[Any] = []
        self.post_stop: list[Any] = []
        self.post_start: list[Any] = []
        self.task_timeout: float | None = None
        self.unregistered_brokers: dict[
            int, Broker
        ] = {}  # brokers that are not registered anywhere
        self.elect_leaders: Any = None  # if set, it enables and handles preferred leader elections
        self.marker: RecoveryMarker | None = None
        self.availability = AvailabilityRule()
        self.ssh_closed_at: list[
            float
        ] = []  # when the connections to the broker's host were closed
        close = self.host.close
        self.host.close = lambda: (self.ssh_closed_at.append(self.clock.now()), close())[1]  # type: ignore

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

    def run_with_report(self, folder: Path, status: int) -> dict[str, Any]:
        """Run the roll with a report file, and return the file's final content."""
        path, who = folder / "r.json", {"user": "me", "host": "h", "pid": 1}
        run = Run("1", ["x"], "main", "zk", None, who, BEGAN, self.clock.now())
        self.report.file = file = ReportFile(str(path), run, raising(AssertionError()))
        file.open()
        said = self.run_expecting(status)
        found: dict[str, Any] = parse_report(path.read_text())
        assert (found["status"], found["outcome"]) == (status, said)
        assert found["ended"] is not None
        assert (found["step"]["name"], found["step"]["brokers"]) == ("ended", [])
        return found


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


def silence_metrics(scene: SingleRestartWorld) -> None:
    scene.proxies[0].down_until = FOREVER  # type: ignore[union-attr]


def start_externally(scene: SingleRestartWorld) -> None:
    scene.clock.sleep(20)
    scene.server.launch()
    scene.clock.sleep(40)


def three_voter_state(*behind: int) -> ClusterState:
    replicas = (QuorumReplica(one, None if one in behind else 0.0, 9) for one in (1, 2, 3))
    quorum = Quorum(2, 1, tuple(replicas))
    return ClusterState(0, 0, sources=(2,), partitions=1, quorum=quorum)


UNDER_REPLICATED = replace(
    three_voter_state(), under_replicated=(Partition("t", 0, (1, 2), (1,), 1),)
)


def world_with_gate_states(*glances: ClusterState) -> SingleRestartWorld:
    """Return a cluster in which the broker is a voter, and every health check passes.

    The checks right before a stop get the states in ``glances`` in order. The last one repeats.
    """
    scene, left = SingleRestartWorld(registry=KRAFT, combined=True), list(glances)

    def state(restarted: Collection[int] = (), timeout: float | None = None) -> ClusterState:
        if timeout is None:
            return three_voter_state()
        return left.pop(0) if len(left) > 1 else left[0]

    scene.registry.state = state
    return scene
