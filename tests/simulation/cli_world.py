"""Run a real command line on a simulated cluster, from option parsing to the resume command."""

import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from kafka_rolling_restart import main
from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.setup import Setup, make_setup
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.hosts.host_factory import HostFactory
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.preflight.preflight import preflight
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.signals import Signals
from tests.simulation.kraft import Registry
from tests.simulation.lock import HOLDER
from tests.simulation.records import RunResult
from tests.simulation.schedule import KRAFT, Schedule
from tests.simulation.servers import Server
from tests.simulation.world import World
from tests.support.fakes.common import CapturedOutput

BASE_ARGUMENTS = ("--bootstrap-server", "n1:9092", "--no-confirm")


class PreLockedRegistry(Registry):
    """A registry that reuses the simulation's lock.

    The simulation takes the lock before the tool runs. When the tool requests the lock, it gets
    that same lock.
    """

    other_run = ""

    def read_marker(self) -> str:
        return self._world.lock.marker or ""

    def lock_problem(self) -> Problem | None:
        return None

    def lock_holder(self) -> str:
        return self.other_run

    @contextmanager
    def lock(self, holder: dict[str, object]) -> Iterator[Any]:
        if holder is HOLDER:
            with super().lock(holder) as lock:
                yield lock
        else:
            # If another run held the lock earlier, treat that run's lock as expired.
            self.other_run = ""
            yield self._world.lock


@dataclass(frozen=True)
class SimulatedHostFactory(HostFactory):
    world: "CliWorld | None" = None

    def shells(self, brokers: Mapping[int, Broker], _to: object) -> dict[int, Any]:
        assert self.world is not None
        nodes_with_host = [node for node in brokers.values() if node.host]
        return {
            node.id: self.world.ssh_host_for(self.world.servers[node.id - 1])
            for node in nodes_with_host
        }


class CliWorld(World):
    """A KRaft cluster in three racks, on which command lines are run one after another.

    Brokers with adjacent ids share a partition, so they are never down together.
    """

    arguments: tuple[str, ...] = ()
    setup: Setup
    racks = 3
    is_quiet = False  # as with --quiet

    def __init__(self, schedule: Schedule) -> None:
        super().__init__(
            replace(schedule, registry=KRAFT, replication_factor=schedule.replication_factor or 2)
        )
        self.registry = PreLockedRegistry(self)
        self.command_started_at = self.clock.now()

    def _run_preflight(self, server: Server) -> Readiness:
        """Do nothing: each command line makes its own hosts, and runs its own preflight."""
        return Readiness()

    def run_cli(self, *arguments: str) -> RunResult:
        self.arguments = arguments
        return self.run()

    def run_resume_command(self) -> RunResult:
        """Run the resume command that the last run printed."""
        line = next(line for line in reversed(self.console.lines) if BASE_ARGUMENTS[0] in line)
        arguments = shlex.split(line)
        arguments = arguments[arguments.index(BASE_ARGUMENTS[0]) + len(BASE_ARGUMENTS) :]
        # The resume command sets --started-before to a wall-clock time, which does not match the
        # simulated clock. Pass the simulated seconds since the last run began instead.
        elapsed_s = self.clock.now() - self.command_started_at
        arguments[arguments.index("--started-before") + 1] = f"{elapsed_s:.0f}s"
        return self.run_cli(*arguments)

    def restart_by_hand(self, *ids: int) -> None:
        """Restart these brokers outside the tool, running or not, and wait until they are back."""
        servers = [self.servers[broker_id - 1] for broker_id in ids]
        for server in servers:
            server.terminate()
        self.clock.sleep(60)
        for server in servers:
            server.launch()
        self.clock.sleep(60)

    def predicted_batches(self) -> list[list[int]]:
        (line,) = (line for line in self.console.lines if "Expected batches: " in line)
        batches_text = line.partition("Expected batches: ")[2]
        return [
            [int(broker_id) for broker_id in batch.split(",")] for batch in batches_text.split("|")
        ]

    def stopped_batches(self) -> list[list[int]]:
        """Return the brokers that were stopped by the last command, batch by batch."""
        batches: dict[int, list[int]] = {}
        for stop in self.stops:
            if stop.at >= self.command_started_at:
                batches.setdefault(stop.batch, []).append(stop.server.id)
        return list(batches.values())

    def make_roll(self) -> Roll:
        self.faults_disabled = False
        self.command_started_at = self.clock.now()
        # The preflight also checks the cluster, so record it as a health check.
        self.checks.append((self.command_started_at, self.command_started_at))
        self.console = CapturedOutput()
        self.report = Report(self.console, quiet=self.is_quiet, clock=self.clock)
        self.report.file = self.report_file  # type: ignore[assignment]
        self.signals = Signals(self.report.signal, self.clock)
        self.setup = setup = self._setup([*BASE_ARGUMENTS, *self.arguments])
        controller = self.registry.controller()
        with main.naming_other_run(self.registry):
            return self._make_roll(setup, controller)

    def _make_roll(self, setup: Setup, controller: int | None) -> Roll:
        roll = main.make_roll(setup, controller, self.report, self.signals, self.clock)
        if self.schedule.operator.confirms is not None:
            roll.ask = self._ask
        choose = roll.choose_batch

        def choose_and_record(remaining: Sequence[Broker]) -> Sequence[Broker]:
            self.batches.append(choose(remaining))
            return self.batches[-1]

        roll.choose_batch = choose_and_record
        preflight(roll, controller, setup.hosts.commands_of)
        return roll

    def restart_plan(self) -> Outcome:
        return main.run_with_lock(self.setup, self.roll)

    def _setup(self, argv: list[str]) -> Setup:
        setup = make_setup(parse(argv), argv, {}, None, self.report)
        hosts = SimulatedHostFactory(**{**vars(setup.hosts), "clock": self.clock}, world=self)
        return replace(
            setup,
            registry=self.registry,
            hosts=hosts,
            tasks=self.tasks,
        )
