"""The frozen values that make up a schedule: how brokers, hosts and commands behave, and which
faults occur when."""

import signal
from dataclasses import dataclass, fields
from enum import Enum
from typing import Any

from tests.simulation.clock import FOREVER


class CompactRepr:
    """A dataclass mixin whose repr omits default values, to keep counterexamples readable."""

    def __repr__(self) -> str:
        instance: Any = self
        defaults = type(instance)()
        names = [field.name for field in fields(instance)]
        changed = [name for name in names if getattr(instance, name) != getattr(defaults, name)]
        values = ", ".join(f"{name}={getattr(instance, name)!r}" for name in changed)
        return f"{type(self).__name__}({values})"


# Which nodes on a machine a stop command stops. A foreign node belongs to another cluster.
OWN_NODE = "own node"
ALL_NODES = "all nodes"
OTHER_NODE = "other node"
FOREIGN_NODE = "foreign node"
OWN_AND_FOREIGN_NODE = "own and foreign node"


@dataclass(frozen=True, repr=False)
class CommandBehaviour(CompactRepr):
    """The behaviour of one stop or start command. Times are measured from when it is sent."""

    # Whether the command really stops or starts the node. None is treated as True. A command can
    # fail and still take effect, so a non-zero ``exit_code`` requires True or False here.
    takes_effect: bool | None = None
    effect_after_s: float = 0.0
    exits_after_s: float | None = 0.1  # None means that the command hangs
    exit_code: int = 0
    # After this time, the command kills any running process of the node and exits, like some
    # stop scripts.
    kills_after_s: float | None = None
    kill_delay_s: float = 0.0  # how long the killed process takes to exit
    is_visible_on_host: bool = True  # the host can report whether the command is still running
    # If false, the connection is lost silently, and the command keeps running.
    result_arrives: bool = True
    # If true, the connection breaks after 1 s, and the command keeps running.
    connection_breaks: bool = False
    stdout: str = ""
    stderr: str = ""
    stops_nodes: str = OWN_NODE  # which nodes on the machine a stop command stops

    def __post_init__(self) -> None:
        if self.exit_code and self.takes_effect is None:
            raise ValueError("a command can fail and still take effect, so also set takes_effect")

    @property
    def is_effective(self) -> bool:
        return self.takes_effect is not False

    @property
    def duration_s(self) -> float:
        """How long (s) the command runs."""
        if self.exits_after_s is None:
            return FOREVER
        return max(self.exits_after_s, self.kills_after_s or 0.0)

    @property
    def may_kill_for_s(self) -> float:
        """How long (s) after it starts the command may still kill a process."""
        return 0.0 if self.kills_after_s is None else self.kills_after_s + self.kill_delay_s


def every_attempt(start: CommandBehaviour) -> tuple[CommandBehaviour, ...]:
    """Return ``start_attempts`` in which every retry behaves like ``start``.

    Use it to keep a broker down: if only the first start failed, the tool's retry would succeed.
    """
    return (start,) * 40


@dataclass(frozen=True, repr=False)
class BrokerBehaviour(CompactRepr):
    """How one broker and its host behave.

    Times are in seconds, and each phase is measured from the end of the previous one.
    """

    # The phases after SIGTERM
    unregisters_after_s: float = 0.3
    stops_responding_after_s: float = 0.4
    exits_after_s: float = 1.5
    # The phases after a launch
    responds_after_s: float = 1.0
    log_recovery_s: float = 0.5
    log_count: int = 100  # the number of partition logs, which it recovers one at a time
    registers_after_s: float = 2.0
    running_after_s: float = 0.2
    catch_up_s: float = 3.0
    # ZooKeeper only: for this long after it registers, its metadata lists no brokers and no topics.
    metadata_delay_s: float = 0.0
    # For this long after it registers, the partitions that have no other replica stay offline.
    leadership_delay_s: float = 0.0
    # The nth value is how long the nth new JVM runs before it crashes. Once the values are used up,
    # new JVMs keep running.
    crashes_after_s: tuple[float, ...] = ()
    restarts_on_crash: bool = False
    restart_delay_s: float = 3.0  # the delay before the supervisor restarts a crashed JVM
    unit_counts_restarts: bool = True  # systemd 235 and newer counts automatic restarts (NRestarts)
    # The error that each crashed JVM logs. It is permanent, so another start does not help.
    logged_error: str = ""
    # The error that Kafka's own configuration check reports once the broker is stopped.
    config_error: str = ""
    uses_openrc: bool = False  # OpenRC manages the broker, and gives up on stopping it
    # If true, the broker exits when it cannot register within SESSION_S of its launch.
    needs_zookeeper: bool = False
    stop: CommandBehaviour = CommandBehaviour(exits_after_s=3.0)
    # One entry for each start attempt, in order. Any further attempt succeeds: see `every_attempt`.
    start_attempts: tuple[CommandBehaviour, ...] = ()
    clock_jump_s: float = 0.0  # how far the host's clock jumps forward before each launch
    is_process_visible: bool = True  # whether ps shows the process
    # How long the broker's JMXProxy caches responses, if the cache cannot be cleared.
    metrics_cache_s: float | None = None
    response_time_s: float = 0.0  # how long one reading takes
    # How long the broker's coordinators take to load after the broker registers (KRaft only).
    coordinator_load_s: float = 0.0
    process_search_s: float = 0.0  # how long the host takes to search for its process (KRaft)
    # Whether a controlled shutdown can be detected on the host. Detection relies on the JVM's
    # thread names, which Java 8 does not expose.
    is_shutdown_detectable: bool = True
    # The host lets the guard keep running after the tool disconnects.
    guard_survives_logout: bool = True
    # The start command restarts a running broker, like `systemctl restart`.
    start_is_restart: bool = False
    # The systemd unit stays active after the process exits on its own, so a start does nothing.
    unit_remains_active: bool = False
    new_advertised_host: str = ""  # after its restart; the tool cannot reach it at `localhost`


ZOOKEEPER = "zookeeper"
KRAFT = "kraft"


class FaultKind(Enum):
    """The kinds of fault, including actions by another user."""

    CRASHES = "the node crashes"
    FREEZES = "the node freezes"
    RESTARTED_EXTERNALLY = "another user restarts the node"
    STARTED_EXTERNALLY = "another user starts the node"
    SSH_REFUSED = "the host refuses SSH connections"
    SSH_TIMES_OUT = "SSH connections to the host time out"
    SSH_CUT = "open SSH connections to the host break"
    HOST_QUERY_LOST = "the next query to the host gets no response"
    THREADS_EXHAUSTED = "the tool cannot start new threads"
    TOOL_SUSPENDED = "the tool is suspended while its clock keeps running"
    REPORT_WRITE_BLOCKS = "the next write of the report file blocks"
    PROXY_STALE = "the metrics proxy presents cached values as fresh"
    PROXY_GARBAGE = "the metrics proxy sends malformed responses"
    PROXY_DOWN = "the metrics proxy is down"
    ZOOKEEPER_DOWN = "ZooKeeper is down"
    REGISTRY_UNREACHABLE = "the registry is up, but the tool cannot reach it"
    ALL_SESSIONS_EXPIRE = "the sessions of the tool and of all brokers expire"
    LOCK_SESSION_EXPIRES = "the lock's session expires"
    LOCK_STOLEN = "the lock's session expires and another run takes the lock"
    CHECK_COMMAND_FAILS = "--check-command fails"
    # KRaft only. For voter faults, `Fault.node_index` is an index into the voters.
    VOTER_CRASHES = "a voter crashes"
    VOTER_FREEZES = "a voter freezes"
    VOTER_LAGS = "a voter lags"
    QUORUM_LOST = "the quorum has no majority"
    FENCED = "the broker is fenced"
    METADATA_LAGS = "the node's metadata lags"
    HIDDEN_STALE_METADATA = "the broker serves stale metadata but appears caught up"
    METADATA_UNREADABLE = "the partition metadata cannot be read"
    DUPLICATE_PROCESS = "two processes on the host look like the node"
    OUT_OF_SYNC = "the broker's replicas drop out of the ISR"

    def __repr__(self) -> str:
        return str(self)  # so that a printed schedule is valid Python


@dataclass(frozen=True, repr=False)
class Fault(CompactRepr):
    """A fault that occurs ``delay_s`` after stop command number ``after_stop``.

    With ``after_stop=0``, the delay is measured from the start of the run. ``node_index`` is an
    index into the world's nodes, and None selects the node that was stopped last.
    """

    kind: FaultKind = FaultKind.CRASHES
    node_index: int | None = 0
    after_stop: int = 0
    delay_s: float = 0.0
    duration_s: float = 0.0


@dataclass(frozen=True, repr=False)
class Signal(CompactRepr):
    """A signal that is sent to the tool, timed like a `Fault`. With ``kill``, it is SIGKILL."""

    after_stop: int = 0
    delay_s: float = 0.0
    number: int = signal.SIGTERM
    kill: bool = False


@dataclass(frozen=True, repr=False)
class TaskBehaviour(CompactRepr):
    """The behaviour of a task: how long it takes, and whether it fails.

    With ``on_host``, it is the command of --while-stopped. With ``reboots``, it is --reboot,
    after which the host's unit may or may not start the broker.
    """

    duration_s: float = 0.0
    fails: bool = False
    on_host: bool = False
    reboots: bool = False


@dataclass(frozen=True, repr=False)
class Operator(CompactRepr):
    """The operator at the terminal, and how they pace the run (see `Pace`)."""

    canary: int = 0
    # The reply to the prompt after the canaries, or None if the run cannot prompt.
    confirms: bool | None = True
    reply_delay_s: float = 0.0
    pause_s: float = 0.0
    window_s: float | None = None  # the maintenance window, measured from the start of the run
    # Presses of the p key, each as (number of stops, seconds after that stop).
    pause_key_presses: tuple[tuple[int, float], ...] = ()


@dataclass(frozen=True, repr=False)
class BackgroundLoad(CompactRepr):
    """The background activity of a busy cluster (see ``background_load.py``).

    Times are in seconds, and 0 disables an activity.
    """

    seed: int = 0
    isr_blip_every_s: float = 0.0  # a follower leaves the ISR of one partition for 5 to 15 s
    same_partition: bool = False  # every blip affects the same partition
    slow_leader_every_s: float = 0.0  # two followers of one leader lag for 25 to 55 s
    gc_pause_every_s: float = 0.0  # each broker pauses for 1 to 4 s
    # The interval between partition reassignments, each of which lasts 1 to 5 s.
    reassignment_every_s: float = 0.0
    new_topic_every_s: float = 0.0  # a topic is created, and soon deleted
    tool_stall_every_s: float = 0.0  # the tool's process is suspended for up to 3 s
    # The round-trip time to every node and host. A new Kafka connection takes extra round trips for
    # TLS and SCRAM.
    round_trip_s: float = 0.0
    metadata_decoding_s: float = 0.0  # the time to transfer and decode all partition metadata
    catch_up_s: float = 0.0  # how long the first ``big_brokers`` take to catch up after a restart
    big_brokers: int = 2
    behind_at_first: bool = False  # the first broker is catching up when the run begins


@dataclass(frozen=True, repr=False)
class Schedule(CompactRepr):
    """A cluster, the settings of the run, and which faults occur when."""

    brokers: tuple[BrokerBehaviour, ...] = (BrokerBehaviour(), BrokerBehaviour())
    check_count: int = 2
    check_interval_s: float = 5.0
    unhealthy_time_limit_s: float = 60.0
    election_s: float = 0.5  # how long a controller election takes
    faults: tuple[Fault, ...] = ()
    signals: tuple[Signal, ...] = ()
    pre_stop: TaskBehaviour | None = None
    post_stop: TaskBehaviour | None = None
    post_start: TaskBehaviour | None = None
    marker_write_s: float = 0.0  # how long it takes to write the recovery marker
    plan_size: int | None = None  # how many of the nodes are in the plan
    max_unavailable: int = 1  # the maximum number of nodes that are restarted at a time
    # If true, the metrics come from Prometheus exporters. Exporters do not identify a broker's
    # process, so the tool has to look the process up on the host.
    uses_exporters: bool = False
    registry: str = ZOOKEEPER
    has_usable_listener: bool = False  # with ZooKeeper, the tool can also use the Kafka protocol
    # KRaft only. ``roles`` selects the nodes in the plan. With ``combined``, the first brokers are
    # the voters. ``controllers`` overrides the default behaviour of the dedicated controllers.
    roles: str = "brokers"
    combined: bool = False
    migrates: bool = False  # the brokers are in ZooKeeper mode until they are restarted
    controllers: tuple[BrokerBehaviour, ...] = ()
    controllers_first: bool = True
    operator: Operator = Operator()
    # The replication factor: how many brokers with consecutive ids share a partition. With 0, all
    # brokers share one partition. With three replicas, min ISR is two.
    replication_factor: int = 0
    # How many of the first nodes share a machine, and whether they also share its host name.
    nodes_on_first_host: int = 1
    share_host_name: bool = True
    background_load: BackgroundLoad = BackgroundLoad()
    isr_grace_s: float = 0.0
    accepted_topics: tuple[str, ...] = ()
    voters: int = 3  # a quorum of fewer than three is restarted with --allow-downtime
    has_clients: bool = False  # applications use the cluster, see ``clients.py``
    locked_out: tuple[int, ...] = ()  # the ids of brokers that reject clients after a restart
    has_mixed_workload: bool = False  # many more applications, see ``workloads.py``
    watch_clients: bool = False  # --watch-clients, which needs ``has_clients``
    elects_leaders: bool = False  # --elect-preferred-leaders

    @property
    def min_in_sync(self) -> int | None:
        """The partitions' min ISR when several brokers are restarted at a time.

        Otherwise it is None (unspecified), and each partition can spare one replica.
        """
        return max(self.replication_factor - 1, 1) if self.max_unavailable > 1 else None
