"""Assemble the simulated cluster, inject its faults, and run the tool on it."""

import re
from collections.abc import Collection, Iterable, Sequence
from copy import copy
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial
from typing import Any

from kafka_rolling_restart import main
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.hosts.host import REBOOT, Host
from kafka_rolling_restart.incident import Incident, find_new
from kafka_rolling_restart.metrics.base import NoMetrics, read_all
from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.model.verdict import Verdict
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll import plan as plans
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from kafka_rolling_restart.roll.marker import RecoveryMarker
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble import clients as client_checks
from kafka_rolling_restart.rules.order import Order
from kafka_rolling_restart.settings.run import (
    AvailabilityRule,
    HealthRule,
    Pace,
    RunSettings,
    Window,
)
from kafka_rolling_restart.signals import Signals
from kafka_rolling_restart.task import Tasks
from tests.simulation.background_load import Background
from tests.simulation.clients import Clients
from tests.simulation.clock import FOREVER, REQUEST_TIMEOUT_S, Killed, WorldClock
from tests.simulation.guard import GuardScript
from tests.simulation.kraft import Groups, MetadataHistory, RequestLog
from tests.simulation.kraft import Registry as KraftRegistry
from tests.simulation.lock import HOLDER, RecordingLock
from tests.simulation.machine import Machine, unit_of
from tests.simulation.metrics import Exporter, Proxy
from tests.simulation.nodes import Node
from tests.simulation.quorum import Controllers
from tests.simulation.records import NodeAtExit, RunResult, SentCommand
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    CommandBehaviour,
    Fault,
    FaultKind,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.simulation.servers import RUNNING, SESSION_S, Server, SimulatedJvm
from tests.simulation.ssh import SimulatedSshHost
from tests.simulation.workloads import add_mixed_workload
from tests.simulation.zookeeper import TOOL_SESSION_S, Ensemble
from tests.simulation.zookeeper import Registry as ZooKeeperRegistry
from tests.support.fakes.common import CapturedOutput, FakeReportFile
from tests.support.readers.last_lines import Ending, ending_of
from tests.support.strict import StrictAttributes

AFTER_RUN_S = 600.0  # how long the simulation continues after the run
KRAFT_SESSION_S = 9.0  # Kafka's broker.session.timeout.ms
MAX_HIDDEN_LAG_S = 10.0  # the maximum age of stale metadata that a broker presents as current
VOTERS = 3  # the maximum number of voters
KRAFT_ONLY_FAULTS = (
    FaultKind.VOTER_CRASHES,
    FaultKind.VOTER_FREEZES,
    FaultKind.VOTER_LAGS,
    FaultKind.QUORUM_LOST,
    FaultKind.FENCED,
    FaultKind.METADATA_LAGS,
    FaultKind.HIDDEN_STALE_METADATA,
    FaultKind.METADATA_UNREADABLE,
    FaultKind.DUPLICATE_PROCESS,
    FaultKind.OUT_OF_SYNC,
)


def jvm_of(server: Server, now: float) -> Jvm:
    """Return a broker's JVM as its metrics report it."""
    jvm = server.jvm
    uptime_ms = round((now - jvm.started_at) * 1000)
    return Jvm(jvm.start_ms, uptime_ms, jvm.pid)


def make_nodes(world: "World") -> list[Node]:
    """Return the nodes of a KRaft cluster: the brokers, then the dedicated controllers."""
    schedule = world.schedule
    brokers = list(schedule.brokers)
    voters = schedule.voters
    if schedule.combined:
        brokers += [BrokerBehaviour()] * (voters - len(brokers))
        controllers = []
    else:
        controllers = [*schedule.controllers, *[BrokerBehaviour()] * voters][:voters]

    nodes = []
    for index, behaviour in enumerate(brokers):
        is_voter = schedule.combined and index < voters
        nodes.append(Node(world, index, behaviour, is_broker=True, is_voter=is_voter))
    for index, behaviour in enumerate(controllers, start=len(brokers)):
        nodes.append(Node(world, index, behaviour, is_broker=False, is_voter=True))
    return nodes


class Task(StrictAttributes):
    def __init__(self, world: "World", task: TaskBehaviour, when: str) -> None:
        self._world = world
        self._behaviour = task
        self.when = when

    def run(self, host: str) -> None:
        self._world.clock.sleep(self._behaviour.duration_s)
        self._world.busy_until = self._world.clock.now()
        if self._behaviour.fails:
            self._world.task_failures.append(self._world.clock.now())
            raise RuntimeError("the task failed")
        self._world.tasks_done.append((self.when, int(host.removeprefix("n"))))


@dataclass(frozen=True)
class Upgrade(CommandOnHost):
    """The command of --while-stopped or --reboot, which runs on the broker's host."""

    when: str


class ReportFile(FakeReportFile):
    """A report file whose writes can block the tool."""

    def __init__(self, world: "World") -> None:
        super().__init__()
        self._world = world
        self.versions: list[Progress | None] = []  # every version that was written to disk
        self.incidents: list[Incident] = []  # those that were open at any time before a run's end

    def put(self, item: Progress | Outcome) -> None:
        if isinstance(item, Progress):
            self.incidents += find_new(item.incidents, known=self.incidents)
        super().put(item)

    def flush(self, _patience: float = 2.0) -> bool:
        began = self._world.clock.now()
        self._world.clock.sleep(self._world.report_write_blocks_s)
        if self._world.report_write_blocks_s:
            self._world.last_blocked_write = (began, self._world.clock.now())
        self._world.report_write_blocks_s = 0.0
        self.versions.append(self.latest)
        return super().flush()


class PausableReport(Report):
    """A report through which the operator can hold the run with the p key."""

    def __init__(self, world: "World", *lines: Any, **options: Any) -> None:
        super().__init__(*lines, **options)
        self._world = world

    def is_held(self) -> bool:
        return self._world.is_held


class RecordingWatch(ClusterWatch):
    """A `ClusterWatch` that records when each health check starts and ends."""

    world: "World"

    def check(self, *restarts: Any) -> Verdict:
        began = self.world.clock.now()
        self.world.is_checking = True
        try:
            return super().check(*restarts)
        finally:
            self.world.is_checking = False
            self.world.checks.append((began, self.world.clock.now()))
            if self.world.is_kraft:
                for request_log in self.world.proxies:
                    if request_log.read_at >= began:
                        request_log.fresh_responses += 1

    def read_state(self, *arguments: Any, **options: Any) -> Any:
        state = super().read_state(*arguments, **options)
        if state is not None and not state.unknown:
            self.world.state_durations_s.append(state.answered_at - state.asked_at)
        return state

    def missing(self, *arguments: Any, **options: Any) -> Any:
        self.world.final_check_at = self.world.clock.now()
        return super().missing(*arguments, **options)

    def blocking_partitions(self, ids: Collection[int], *args: Any) -> Any:
        if ids:
            self.world.placement_read_at = self.world.clock.now()
        return super().blocking_partitions(ids, *args)

    def __init__(self, *arguments: Any, **options: Any) -> None:
        super().__init__(*arguments, **options)
        check = self.before_stop.check

        def recording_check(*args: Any) -> Any:
            self.world.last_gate_check_at = self.world.clock.now()
            return check(*args)

        self.before_stop.check = recording_check


class RecordingRoll(Roll):
    """A `Roll` that records its batches, and the processes that it sees come back.

    If the partition placement is unknown (ZooKeeper), the schedule sets the batch size.
    """

    world: "World"

    def choose_batch(self, left: Sequence[Broker]) -> Sequence[Broker]:
        batch = super().choose_batch(left)
        if not self.world.exposes_placement:
            batch = left[: self.world.schedule.max_unavailable]
        self.world.batches.append(batch)
        return batch

    def mark_back(self, broker: Broker, jvm: Jvm, back_at: float, **changes: Any) -> None:
        server = self.world.servers[broker.id - 1]
        by_pid = {process.pid: process for process in server.jvms}
        self.world.seen_back.setdefault(server, (by_pid[jvm.pid], self.world.clock.now()))
        super().mark_back(broker, jvm, back_at, **changes)


@dataclass
class World(StrictAttributes):
    """A cluster, its faults and the tool running on it, with a history of the true state."""

    schedule: Schedule
    clock: WorldClock = field(default_factory=WorldClock)
    stops: list[SentCommand] = field(default_factory=list)
    starts: list[SentCommand] = field(default_factory=list)
    checks: list[tuple[float, float]] = field(default_factory=list)
    # The time and number of each signal.
    signalled: list[tuple[float, int]] = field(default_factory=list)
    # The completed tasks in order, each as its phase (such as "pre-stop") and the broker's id.
    tasks_done: list[tuple[str, int]] = field(default_factory=list)

    task_failures: list[float] = field(default_factory=list)  # when tasks failed
    # Nodes that were stopped by the stop command of another node.
    also_stopped: list[Server] = field(default_factory=list)
    batches: list[Sequence[Broker]] = field(default_factory=list)
    # For each restarted node, the process in which the run first saw it come back, and when the run
    # recorded that, which is one host query later.
    seen_back: dict[Server, tuple[SimulatedJvm, float]] = field(default_factory=dict)
    # For each prompt, the number of stops so far and the number of brokers being restarted.
    prompts: list[tuple[int, int]] = field(default_factory=list)
    # The tool's requests in order, each as its time, target and kind.
    requests: list[tuple[float, object, str]] = field(default_factory=list)
    racks = 0  # the number of racks that KRaft brokers are spread over
    is_held = False
    # The time of each press of the p key, and whether the run was then held.
    pause_key_history: list[tuple[float, bool]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.began = self.created = self.clock.now()
        self.last_gate_check_at = 0.0  # when the last cluster check before a stop began
        self.final_check_at: float | None = None  # when the last round of the final check began
        self.roll: Any = None  # set when a run begins
        self.outcome: Outcome | None = None  # set when a run ends
        self.has_begun = False  # the preflight is over
        self._czxid = 10
        self.registry_down_until = 0.0
        self.registry_unreachable_until = 0.0
        self.metadata_unreadable_until = 0.0
        self.reassigned_until = 0.0  # a partition is being reassigned until then
        self.is_kraft = self.schedule.registry == KRAFT
        self.session_s = KRAFT_SESSION_S if self.is_kraft else SESSION_S
        self.is_checking = False  # a health check is in progress
        self.tasks = Tasks(
            self._tasks("pre-stop"), self._tasks("post-stop"), self._tasks("post-start")
        )
        self.planned: Sequence[Server] = ()
        self.state_durations_s: list[float] = []  # how long each report of the cluster state took
        self.placement_read_at = 0.0  # when the partition placement was last requested
        self.last_ping = (0.0, 0.0)  # the start and end times of the last quick ping of the brokers
        self.busy_until = 0.0
        self.faults_disabled = False
        self.is_over = False  # the tool has exited
        self.nodes = make_nodes(self) if self.is_kraft else []
        self.servers: Sequence[Server] = self.nodes or [
            Server(self, index, behaviour) for index, behaviour in enumerate(self.schedule.brokers)
        ]
        self.background = Background(self)
        self.clients = Clients(self) if self.schedule.has_clients else None
        if self.schedule.has_mixed_workload:
            add_mixed_workload(self.clients, self.schedule.background_load.seed)
        self.controller: Server | None = self.servers[0]
        self.proxies: Sequence[Proxy | RequestLog] = [
            Exporter(self, server) if self.schedule.uses_exporters else Proxy(self, server)
            for server in self.servers
        ]
        self.ensemble = Ensemble(self, self.schedule.background_load.round_trip_s)
        self.metadata = MetadataHistory(self.servers, self.schedule.replication_factor)
        if self.is_kraft:
            self.controllers = Controllers(self, [node for node in self.nodes if node.is_voter])
            self.proxies = [RequestLog() for _ in self.nodes]
            self.groups = Groups(self)
        self.registry: Any = KraftRegistry(self) if self.is_kraft else ZooKeeperRegistry(self)
        self.console = CapturedOutput()
        self.report = PausableReport(self, self.console, clock=self.clock)
        self.report_file = ReportFile(self)
        self.threads_exhausted_until = 0.0  # no thread can be started until then
        self.clock.no_threads = lambda: self.no_threads
        self.check_command_fails_until = 0.0
        self.report_write_blocks_s = 0.0
        # The start and end times of the last blocked report write.
        self.last_blocked_write = (0.0, 0.0)
        self.report.file = self.report_file  # type: ignore[assignment]
        self.signals = Signals(self.report.signal, self.clock)
        self._health_history: list[tuple[float, bool]] = [(0.0, True)]
        # For each node, the last time that the tool had a reason not to send a start command.
        self.start_exempt_at = [0.0 for _ in self.servers]
        self.machines = self._machines()
        self.hosts = [self._host(server) for server in self.servers]
        self.preflight_results = [self._run_preflight(server) for server in self.servers]
        self.has_begun = True
        self.known_nodes: dict[int, Broker] = self.registry.members
        self.lock = RecordingLock(self)
        self.began = self.clock.now()
        self._schedule_faults_after_stop(0)
        self.background.stall_tool()

    @property
    def hosts_identify_process(self) -> bool:
        """Whether processes are identified by the hosts rather than by metrics."""
        return self.is_kraft or self.schedule.uses_exporters

    @property
    def exposes_placement(self) -> bool:
        """Whether the tool can read the partition placement."""
        return self.is_kraft or self.schedule.has_usable_listener

    def _machines(self) -> list[Machine]:
        shared_count = self.schedule.nodes_on_first_host
        on_first_host = [*self.servers[:shared_count]]
        on_own_hosts = self.servers[shared_count:]
        return [Machine(self, on_first_host), *(Machine(self, [server]) for server in on_own_hosts)]

    def machine_of(self, server: Server) -> Machine:
        return next(machine for machine in self.machines if server in machine.servers)

    def guards_of(self, server: Server) -> list[GuardScript]:
        return self.machine_of(server).guards[server]

    def ssh_host_for(self, server: Server) -> SimulatedSshHost:
        return SimulatedSshHost(self, self.machine_of(server), server)

    def _host(self, server: Server) -> Host:
        name = unit_of(server)
        tasks = self.tasks.post_stop
        return Host(
            self.ssh_host_for(server),
            f"service {name} stop",
            f"service {name} {'restart' if server.behaviour.start_is_restart else 'start'}",
            node=self._node(server),
            while_stopped={
                task.option: task.command for task in tasks if isinstance(task, Upgrade)
            },
            has_tasks=bool(tasks),
            has_post_stop_tasks=bool(tasks),
            clock=self.clock,
        )

    def _run_preflight(self, server: Server) -> Readiness:
        return self.hosts[server.id - 1].preflight(
            None if self.hosts_identify_process else jvm_of(server, self.clock.time)
        )

    def settings_of(self, server: Server) -> dict[str, str]:
        """Return what the running process of a node has read from its properties file."""
        return {"node.id": str(server.id)}

    def file_of(self, server: Server) -> dict[str, str] | None:
        """Return the properties file of a node, or None if the check on its host cannot read it."""
        return None

    def findings_of(self, server: Server) -> Iterable[str]:
        """Return further lines that the check on a node's host prints about its properties file."""
        return ()

    def high_watermark_of(self, server: Server) -> int | None:
        """Return the offset of a broker's partitions of "topic", or None if it leads none."""
        return 1000

    def topic_id(self) -> str:
        """Return the ID of "topic", which changes if the topic is deleted and created again."""
        return "original"

    def advertised_host_of(self, node_id: int) -> str:
        server = self.servers[node_id - 1]
        if server.behaviour.new_advertised_host and len(server.jvms) > 1:
            return server.behaviour.new_advertised_host
        return self.name_of(node_id)

    def name_of(self, node_id: int) -> str:
        """Return the host name under which the cluster knows a node."""
        shares_first_host = (
            node_id <= self.schedule.nodes_on_first_host and self.schedule.share_host_name
        )
        return "n1" if shares_first_host else f"n{node_id}"

    def _node(self, server: Server) -> Broker:
        name = self.name_of(server.id)
        if not isinstance(server, Node):
            return Broker(server.id, name)
        return Broker(server.id, name, is_broker=server.is_broker, is_controller=server.is_voter)

    # The true state
    @property
    def is_registry_down(self) -> bool:
        if self.is_kraft:
            return not self.controllers.can_commit
        return self.registry_down_until > self.clock.now()

    @property
    def is_registry_unreachable(self) -> bool:
        return self.registry_unreachable_until > self.clock.now()

    @property
    def no_threads(self) -> str:
        """Why no thread can be started, or "". Without threads, the tool works sequentially."""
        return "can't start new thread" if self.threads_exhausted_until > self.clock.now() else ""

    def check_command_error(self) -> str:
        """Return why the command of --check-command fails, or "" if it passes."""
        return "not now" if self.check_command_fails_until > self.clock.now() else ""

    @property
    def is_healthy(self) -> bool:
        if self.check_command_error():
            return False
        # A KRaft leader does not notice at once that it has lost its majority. The quorum is
        # therefore treated as down only when it has no leader.
        is_down = self.controllers.leader is None if self.is_kraft else self.is_registry_down
        is_registry_usable = not is_down and not self.is_registry_unreachable
        if self.is_kraft and not any(node.can_describe_quorum for node in self.nodes):
            unhealthy_brokers = [
                node for node in self.nodes if node.is_broker and not node.appears_healthy
            ]
            return (
                is_registry_usable
                and self._are_tolerated(unhealthy_brokers)
                and not self.is_loading_coordinators
            )
        if self.is_kraft:
            return is_registry_usable and self.controllers.is_healthy and self._nodes_are_healthy
        return (
            is_registry_usable
            and self.controller is not None
            and all(server.is_healthy for server in self.servers)
        )

    @property
    def _nodes_are_healthy(self) -> bool:
        unhealthy_brokers = [node for node in self.nodes if node.is_broker and not node.is_healthy]
        return self._are_tolerated(unhealthy_brokers) and not self.is_loading_coordinators

    def _are_tolerated(self, unhealthy_brokers: list[Node]) -> bool:
        """Return whether these unhealthy brokers are tolerated.

        A single broker is tolerated if it is only out of sync and is still to be restarted,
        because the restart may fix it.
        """
        return not unhealthy_brokers or (
            len(unhealthy_brokers) == 1
            and unhealthy_brokers[0] in self.planned
            and unhealthy_brokers[0].is_only_out_of_sync
        )

    @property
    def is_loading_coordinators(self) -> bool:
        """Whether the last stopped broker has restarted and is still loading its coordinators."""
        if not self.stops:
            return False
        stop = self.stops[-1]
        new_jvms = [jvm for jvm in stop.server.jvms if jvm.started_at >= stop.at]
        node = self.nodes[stop.server.id - 1]
        return len(new_jvms) == 1 and node.is_broker and node.is_loading_coordinators

    def can_finish_shutdown(self, node: Node) -> bool:
        """Return whether a broker can complete its controlled shutdown.

        That requires a working quorum, and that no other broker lags.
        """
        others = [broker for broker in self.nodes if broker is not node and broker.is_broker]
        lagging = any(broker.lags for broker in others if broker.czxid is not None and broker.alive)
        return self.controllers.can_commit and not lagging

    def record_state(self) -> None:
        """Record whether the cluster is healthy. Call this after any state change."""
        if self.is_kraft:
            self.controllers.record_changes()
            self.groups.follow()
        self.metadata.record(self.clock.now())
        if self.clients:
            self.clients.follow()
        if self._health_history[-1][1] != self.is_healthy:
            self._health_history.append((self.clock.now(), self.is_healthy))

    def was_healthy(self, since: float, until: float) -> bool:
        """Return whether the cluster was healthy at any moment between the two times."""
        end_times = [at for at, _ in self._health_history[1:]] + [FOREVER]
        return any(
            is_healthy and at <= until and ended_at >= since
            for (at, is_healthy), ended_at in zip(self._health_history, end_times, strict=True)
        )

    def unhealthy_s(self, since: float, until: float) -> float:
        """Return how long (s) the cluster was unhealthy between the two times.

        This includes under-replicated background partitions that the options do not tolerate.
        """
        schedule = self.schedule
        seconds = 0
        for at in range(int(since), int(until)):
            has_blip = any(
                partition.out_of_sync
                and not partition.adding
                and partition.topic not in schedule.accepted_topics
                for partition in self.background.at(at)
            )
            if (has_blip and not schedule.isr_grace_s) or not self.was_healthy(at, at):
                seconds += 1
        return seconds

    def next_czxid(self) -> int:
        self._czxid += 1
        return self._czxid

    def elect_soon(self) -> None:
        if self.is_kraft:
            return
        if self.controller is None or self.controller.czxid is None:
            self.controller = None
            self.record_state()
            self.clock.call_later(self.schedule.election_s, self._elect)

    def _elect(self) -> None:
        if self.controller is None:
            self.controller = next((server for server in self.servers if server.registered), None)
            self.record_state()

    def record_reason_not_to_start(self, index: int) -> None:
        """Record whether the tool has a reason not to send a start command to a broker.

        This is called each time the tool observes the broker.
        """
        is_unreachable = (
            self.is_registry_down
            or self.is_registry_unreachable
            or self.machine_of(self.servers[index]).is_down
        )
        if is_unreachable or self.servers[index].alive or self.proxies[index].is_faulty:
            self.start_exempt_at[index] = self.clock.now()

    # The tool's commands
    def on_stop_command(self, server: Server) -> None:
        sent_at = self.clock.time - self.machine_of(server).request_latency_s
        stop = SentCommand(
            server,
            at=self.clock.now(),
            jvm=server.jvm if server.alive else None,
            checks=tuple(self.checks),
            read_at=self.proxies[server.id - 1].read_at,
            signalled=any(at <= sent_at for at, _ in self.signalled),
            lock_confirmed_at=self.lock.held_at,
            lock_lost_between=self.lock.lost_between,
            report_on_disk=self.report_file.on_disk,
            may_kill_until=self.clock.now() + server.behaviour.stop.may_kill_for_s,
            fresh_responses=self._take_fresh_responses(),
            is_voter=self.is_kraft and self.nodes[server.id - 1].is_voter,
            process_searched_at=self.machine_of(server).process_searched_at[server],
            batch=len(self.batches),
            last_ping=self.last_ping,
            placement_read_at=self.placement_read_at,
            state_durations_s=tuple(self.state_durations_s[-5:]),
            last_gate_check_at=self.last_gate_check_at,
            marker=self.lock.marker,
        )
        self.stops.append(stop)
        self._schedule_faults_after_stop(len(self.stops))

    def _take_fresh_responses(self) -> int:
        """Return the lowest count of fresh responses among the nodes, and reset the counts.

        The counts cover the health checks since the previous batch. All stops of one batch get the
        same result.
        """
        previous_stop = self.stops[-1] if self.stops else None
        if previous_stop is not None and previous_stop.batch == len(self.batches):
            return previous_stop.fresh_responses
        fewest = min(self.proxies[node_id - 1].fresh_responses for node_id in self.known_nodes)
        for proxy in self.proxies:
            proxy.fresh_responses = 0
        return fewest

    def on_start_command(self, server: Server, behaviour: CommandBehaviour) -> None:
        self.start_exempt_at[server.id - 1] = self.clock.now()
        now = self.clock.now()
        jvm = server.jvm if server.alive else None
        self.starts.append(
            SentCommand(
                server,
                now,
                jvm,
                runs_until=now + behaviour.duration_s,
                is_visible_on_host=behaviour.is_visible_on_host,
                may_kill_until=now + behaviour.may_kill_for_s,
            )
        )

    # Fault injection
    def _schedule_faults_after_stop(self, stop: int) -> None:
        for fault in self.schedule.faults:
            if fault.after_stop == stop:
                self.clock.call_later(fault.delay_s, partial(self._trigger_fault, fault))
        for after_stop, delay_s in self.schedule.operator.pause_key_presses:
            if after_stop == stop:
                self.clock.call_later(delay_s, self._press_pause_key)
        for signal in self.schedule.signals:
            if signal.after_stop == stop:
                self.clock.call_later(signal.delay_s, partial(self._signal, signal))

    def _signal(self, signal: Signal) -> None:
        if self.faults_disabled:
            return
        if signal.kill:
            self.clock.is_killed = True
            raise Killed
        self.signalled.append((self.clock.now(), signal.number))
        self.signals.handle(signal.number)

    def _trigger_fault(self, fault: Fault) -> None:
        if self.faults_disabled:
            return
        restarting = self.stops[-1].server.id - 1 if self.stops else 0
        index = restarting if fault.node_index is None else fault.node_index % len(self.servers)
        server = self.servers[index]
        until = self.clock.now() + fault.duration_s
        self._inject_fault(fault, server, self.machine_of(server), self.proxies[index], until)
        self.record_state()
        self.clock.call_later(fault.duration_s, self.record_state)

    def _inject_fault(  # noqa: C901 (one case for each kind of fault)
        self, fault: Fault, server: Server, host: Machine, proxy: Proxy | RequestLog, until: float
    ) -> None:
        if fault.kind in KRAFT_ONLY_FAULTS:
            if self.is_kraft:
                self._inject_kraft_fault(fault, self.nodes[server.id - 1], host, until)
            return
        match fault.kind:
            case FaultKind.CRASHES:
                server.crash(server.jvm)
            case FaultKind.FREEZES:
                server.freeze(fault.duration_s)
            case FaultKind.RESTARTED_EXTERNALLY:
                server.restart_externally()
            case FaultKind.STARTED_EXTERNALLY:
                server.start_externally()
            case FaultKind.SSH_REFUSED:
                host.become_unreachable(fault.duration_s, is_slow=False)
            case FaultKind.SSH_TIMES_OUT:
                host.become_unreachable(fault.duration_s, is_slow=True)
            case FaultKind.SSH_CUT:
                host.cut_connections()
            case FaultKind.HOST_QUERY_LOST:
                host.drops_next_query.add(server)
            case FaultKind.THREADS_EXHAUSTED:
                self.threads_exhausted_until = until
            case FaultKind.TOOL_SUSPENDED:
                self._suspend_tool(fault.duration_s)
            case FaultKind.REPORT_WRITE_BLOCKS:
                self.report_write_blocks_s = fault.duration_s
            case FaultKind.PROXY_STALE:
                proxy.stale_until = until
            case FaultKind.PROXY_GARBAGE:
                proxy.garbage_until = until
            case FaultKind.PROXY_DOWN:
                proxy.down_until = until
            case FaultKind.ZOOKEEPER_DOWN:
                self.registry_down_until = until
            case FaultKind.REGISTRY_UNREACHABLE:
                self._disconnect_tool(until)
            case FaultKind.ALL_SESSIONS_EXPIRE:
                self._expire_all_sessions()
            case FaultKind.LOCK_SESSION_EXPIRES:
                self._expire_lock_session()
            case FaultKind.LOCK_STOLEN:
                self._steal_lock()
            case FaultKind.CHECK_COMMAND_FAILS:
                self.check_command_fails_until = until
            case _:
                raise NotImplementedError(fault.kind)

    def _inject_kraft_fault(  # noqa: C901 (one case for each kind of fault)
        self, fault: Fault, node: Node, host: Machine, until: float
    ) -> None:
        voters = self.controllers.voters
        if fault.node_index is None:
            voter = node if node.is_voter else voters[0]
        else:
            voter = voters[fault.node_index % len(voters)]

        match fault.kind:
            case FaultKind.VOTER_CRASHES:
                self._crash_voter(voter, fault.duration_s)
            case FaultKind.VOTER_FREEZES:
                voter.freeze(fault.duration_s)
            case FaultKind.VOTER_LAGS:
                voter.lag(fault.duration_s)
            case FaultKind.QUORUM_LOST:
                self.controllers.cut_until = until
            case FaultKind.FENCED:
                node.fence(min(fault.duration_s, 30.0))
            case FaultKind.METADATA_LAGS:
                node.lag(fault.duration_s)
            case FaultKind.HIDDEN_STALE_METADATA:
                node.serve_stale_metadata(min(fault.duration_s, MAX_HIDDEN_LAG_S))
            case FaultKind.METADATA_UNREADABLE:
                self.metadata_unreadable_until = until
            case FaultKind.DUPLICATE_PROCESS:
                host.duplicate_process_until = until
            case FaultKind.OUT_OF_SYNC:
                node.fall_out_of_sync(fault.duration_s)
            case _:
                raise NotImplementedError(fault.kind)

    def _crash_voter(self, voter: Node, duration_s: float) -> None:
        """Crash a voter, and start it again after ``duration_s``, outside the tool."""
        voter.crash(voter.jvm)
        self.clock.call_later(duration_s, voter.launch)

    def _suspend_tool(self, seconds: float) -> None:
        if seconds > TOOL_SESSION_S:
            self.ensemble.lose_our_session()
        self.clock.suspend_tool(seconds)

    def _disconnect_tool(self, until: float) -> None:
        self.registry_unreachable_until = until
        self.clock.call_later(TOOL_SESSION_S, self.ensemble.lose_our_session_if_silent)

    def _expire_lock_session(self) -> None:
        self.ensemble.lose_our_session()
        if self.is_kraft:
            self.groups.lose_group_state()

    def _expire_all_sessions(self) -> None:
        self._expire_lock_session()
        for server in self.servers:
            server.lose_session()

    def _steal_lock(self) -> None:
        self._expire_lock_session()
        if self.is_kraft:
            self.groups.steal_lock({**HOLDER, "user": "bob"})
        else:
            self.ensemble.let_another_run_lock()

    # What the tool did and printed
    @property
    def stopped_ids(self) -> list[int]:
        """The node of each stop command, in order."""
        return [stop.server.id for stop in self.stops]

    @property
    def output(self) -> str:
        return "".join(self.console.lines)

    @property
    def codes(self) -> list[str]:
        """The message codes in the output, in order."""
        return re.findall(r"\[([a-z-]+)\]\n", self.output)

    @property
    def ending(self) -> Ending:
        """The last message, with its code and the steps and commands below it."""
        return ending_of(self.console.lines)

    def lines_with(self, code: str) -> list[str]:
        return [line for line in self.console.lines if f"[{code}]" in line]

    # The run
    def run_expecting(self, exit_code: int) -> str:
        """Run the roll, assert its exit code, and return the last message with its steps."""
        assert self.run().exit_code == exit_code, self.output
        return self.ending.text.partition("kafka-rolling-restart: ")[2]

    def run_quietly(self) -> tuple[int | None, str]:
        """Run as with --quiet. Return the exit code and everything that was printed."""
        self.report._quiet = True
        return self.run().exit_code, self.output

    def run(self) -> RunResult:
        """Have the tool restart all brokers, then keep simulating without further faults."""
        if self.is_over:  # this is not the first run on this world
            self.lock = RecordingLock(self, self.lock.marker)
        self.is_over = False
        result = self._make_result(self._run_tool())
        self.faults_disabled = True
        self.is_over = True
        self.clock.sleep(AFTER_RUN_S)
        result.eventually_up = self._up_ids()
        return result

    def _run_tool(self) -> int | None:
        """Run the tool, and return its exit code, or None if it was killed."""
        self.roll = self.make_roll()
        try:
            outcome = self.outcome = self.restart_plan()
            # Release the lock before the final message, as main() does. A slow release then cannot
            # delay the exit after that message.
            self.lock.release()
            if not self.clock.is_killed:
                self.report.end(outcome)
                return outcome.status
        except Killed:
            pass
        finally:
            self.exit_tool()
        return None

    def restart_plan(self) -> Outcome:
        if self.schedule.watch_clients:  # the part of the preflight that sets the option up
            problems = client_checks.prepare(self.roll)
            assert not problems, problems
            client_checks.report_plan(self.roll)
        return main.run_roll(self.roll, self.lock)

    def exit_tool(self) -> None:
        """Simulate the exit of the tool's process, which ends its threads and connections."""
        self.lock.release()
        self.clock.end_threads()
        self.clock.is_killed = False  # the simulation continues without the tool
        for machine in self.machines:
            machine.cut_connections()

    def _make_result(self, exit_code: int | None) -> RunResult:
        traceback = next((line for line in self.console.lines if "Traceback" in line), "")
        registered = frozenset(server.id for server in self.servers if server.czxid is not None)
        is_unreachable = self.is_registry_down or self.is_registry_unreachable
        stopping = frozenset(
            server.id
            for server in self.servers
            if server.registered and server.jvm.is_stop_requested
        )
        guarded = frozenset(
            server.id
            for server in self.servers
            if any(guard.is_armed for guard in self.guards_of(server))
        )
        nodes = {
            server: NodeAtExit(tuple(map(copy, server.jvms)), server.last_disrupted_at)
            for server in self.servers
        }
        return RunResult(
            exit_code,
            at=self.clock.now(),
            up_at_exit=self._up_ids(),
            registered=registered,
            is_registry_down=is_unreachable,
            nodes=nodes,
            tasks_done=frozenset(self.tasks_done),
            internal_error=traceback,
            stopping=stopping,
            guarded=guarded,
        )

    def _up_ids(self) -> frozenset[int]:
        # A temporarily fenced KRaft broker is not down, so check its process instead of its
        # registration.
        if self.is_kraft:
            return frozenset(
                node.id for node in self.nodes if node.alive and node.jvm.state == RUNNING
            )
        return frozenset(server.id for server in self.servers if server.registered)

    def make_roll(self) -> Roll:
        brokers = self.known_nodes
        hosts = {node_id: self.hosts[node_id - 1] for node_id in brokers}
        schedule = self.schedule
        plan = self._plan(brokers)
        self.planned = [self.servers[node.id - 1] for node in plan]
        roll = RecordingRoll(
            brokers=brokers,
            hosts=hosts,
            watch=self._watch(brokers),
            tasks=self.tasks,
            settings=RunSettings(
                "stop",
                "start",
                elect_preferred_leaders=schedule.elects_leaders,
                watch_clients=schedule.watch_clients,
                reboot=bool(schedule.post_stop and schedule.post_stop.reboots),
            ),
            rule=HealthRule(
                schedule.check_count,
                schedule.check_interval_s,
                schedule.unhealthy_time_limit_s,
                longest_check=REQUEST_TIMEOUT_S + self.registry.longest_check_s,
            ),
            clock=self.clock,
            report=self.report,
            signals=self.signals,
            resume=lambda ids, _pace: f"resume {','.join(map(str, ids))}",
            marker=RecoveryMarker(write=self.lock.write_marker),
            pace=self._pace(),
            ask=None if schedule.operator.confirms is None else self._ask,
        )
        for node_id, jvm in self._preflight_jvms().items():
            roll.watch.history.jvms.found_by_preflight(node_id, jvm)
        roll.world = self
        roll.choose(plan)
        return roll

    def _pace(self) -> Pace:
        operator = self.schedule.operator
        if operator.window_s is None:
            return Pace(operator.canary, operator.pause_s)
        wall_clock_end = datetime.now().astimezone()
        closes_at = self.began + operator.window_s
        return Pace(
            operator.canary,
            operator.pause_s,
            Window(wall_clock_end, lambda: closes_at - self.clock.now()),
        )

    def _ask(self, _question: str) -> bool:
        self.prompts.append((len(self.stops), len(self.roll.restarting)))
        self.clock.sleep(self.schedule.operator.reply_delay_s)
        return bool(self.schedule.operator.confirms)

    def _press_pause_key(self) -> None:
        self.is_held = not self.is_held
        self.pause_key_history.append((self.clock.now(), self.is_held))

    def _preflight_jvms(self) -> dict[int, Jvm]:
        """Return the JVMs that the preflight found.

        Metrics report the JVM of every broker, whereas hosts only report those in the plan.
        """
        if not self.hosts_identify_process:
            return {server.id: jvm_of(server, self.clock.time) for server in self.servers}
        jvms = {}
        for server in self.planned:
            process = self.preflight_results[server.id - 1].process
            if process and process.jvm:
                jvms[server.id] = process.jvm
        return jvms

    def _plan(self, brokers: dict[int, Broker]) -> list[Broker]:
        if not self.is_kraft:
            return list(brokers.values())[: self.schedule.plan_size]
        settings = RunSettings("stop", "start", roles=self.schedule.roles)
        wanted = plans.choose_nodes(brokers, settings, None)
        leader = self.controllers.voters[0].id
        order = Order(leader=leader, controllers_first=self.schedule.controllers_first)
        ordered = order.sort(wanted)
        return ordered[: self.schedule.plan_size]

    def _watch(self, brokers: dict[int, Broker]) -> ClusterWatch:
        sources: Any = dict(zip(brokers, self.proxies, strict=False))
        if self.is_kraft:
            ask = self.registry.serving
            sources = {
                node_id: NoMetrics(node_id, ask, self.clock, REQUEST_TIMEOUT_S)
                for node_id in brokers
            }
        watch = RecordingWatch(
            brokers,
            self.registry,
            sources,
            self.clock,
            allow_cached=not self.is_kraft,
            read_many=self._read_many,
            availability_rule=AvailabilityRule(
                max_unavailable=self.schedule.max_unavailable,
                accepted=self.schedule.accepted_topics,
                isr_grace=self.schedule.isr_grace_s,
                allows_downtime=self.schedule.voters < VOTERS,
            ),
            condition=self.check_command_error,
        )
        if watch.availability.allows_downtime:
            watch.availability = plans.cap_max_unavailable(watch.availability, brokers.values())
        watch.world = self
        return watch

    def on_task_finished(self, server: Server, task: TaskBehaviour) -> None:
        """Record the result of the --while-stopped command on a broker's host."""
        if task.fails:
            self.task_failures.append(self.clock.time)
        else:
            self.tasks_done.append(("post-stop", server.id))

    def _read_many(
        self, ids: Collection[int], *, timeout: float = REQUEST_TIMEOUT_S
    ) -> dict[int, MetricsReading]:
        began = self.clock.now()
        readings = read_all(ids, self.registry.serving, self.clock, timeout)
        if timeout < REQUEST_TIMEOUT_S:  # a quick ping, which is not part of a health check
            self.last_ping = (began, self.clock.now())
        return readings

    def _tasks(self, phase: str) -> list[Any]:
        task: TaskBehaviour | None = getattr(self.schedule, phase.replace("-", "_"))
        if task is None:
            return []
        if task.reboots:
            return [Upgrade(REBOOT, "reboot", phase)]
        if task.on_host:
            return [Upgrade("--while-stopped", "upgrade", phase)]
        return [Task(self, task, phase)]
