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
        this: Any = self
        usual = type(this)()
        names = [one.name for one in fields(this)]
        shown = [name for name in names if getattr(this, name) != getattr(usual, name)]
        values = ", ".join(f"{name}={getattr(this, name)!r}" for name in shown)
        return f"{type(self).__name__}({values})"


# Which nodes on a machine a stop command stops. A "stranger" is a node of another cluster.
OWN_NODE, ALL_NODES, OTHER_NODE, FOREIGN_NODE = "its own", "all", "another", "a stranger"
OWN_AND_FOREIGN_NODE = "its own and a stranger"


@dataclass(frozen=True, repr=False)
class CommandBehaviour(CompactRepr):
    """The behaviour of one stop or start command. Times are in seconds.

    - ``works``, ``effect``: whether the command takes effect, and after how long.
    - ``returns``, ``status``: when it exits, and its exit code.
    - ``kills``: when it kills whichever process is running by then and exits, as some scripts do.
      The process dies ``lag`` seconds later.
    - ``told``: whether the host can report that the command is still running.
    - ``breaks``: the connection breaks after 1 s. The command keeps running.
    - ``heard``: if false, the connection is lost silently. The command keeps running.
    - ``says``, ``warns``: what it prints on stdout and on stderr.
    - ``ends``: which nodes on the machine a stop command stops.
    """

    takes_effect: bool | None = None  # by default it does, but see `__post_init__`
    effect_after_s: float = 0.0
    exits_after_s: float | None = 0.1  # None: it hangs
    exit_code: int = 0
    kills_after_s: float | None = None
    kill_delay_s: float = 0.0
    is_visible_on_host: bool = True
    result_arrives: bool = True
    connection_breaks: bool = False
    stdout: str = ""
    stderr: str = ""
    stops_nodes: str = OWN_NODE

    def __post_init__(self) -> None:
        if self.exit_code and self.takes_effect is None:
            raise ValueError("a command can fail and still take effect, so also set takes_effect")

    @property
    def is_effective(self) -> bool:
        return self.takes_effect is not False

    @property
    def duration_s(self) -> float:
        """How long (s) the command runs."""
        return (
            FOREVER
            if self.exits_after_s is None
            else max(self.exits_after_s, self.kills_after_s or 0.0)
        )

    @property
    def may_kill_for_s(self) -> float:
        """How long (s) after it starts the command may still kill a process."""
        return 0.0 if self.kills_after_s is None else self.kills_after_s + self.kill_delay_s


def every_attempt(start: CommandBehaviour) -> tuple[CommandBehaviour, ...]:
    """Return ``start_attempts`` that outlast the retries. A single failed start is retried, and the
    roll then succeeds."""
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
    # How long each new JVM runs before it crashes. Later JVMs keep running.
    crashes_after_s: tuple[float, ...] = ()
    restarts_on_crash: bool = False
    restart_delay_s: float = 3.0  # the delay before the supervisor restarts a crashed JVM
    unit_counts_restarts: bool = True  # systemd 235 and newer counts automatic restarts (NRestarts)
    # The error that each crashed JVM logs. It is permanent, so another start does not help.
    logged_error: str = ""
    config_error: str = (
        ""  # the error from Kafka's own configuration check once the broker is stopped
    )
    uses_openrc: bool = False  # OpenRC manages the broker, and gives up on stopping it
    needs_zookeeper: bool = False  # it exits if it cannot register within SESSION_S of its launch
    stop: CommandBehaviour = CommandBehaviour(exits_after_s=3.0)
    start_attempts: tuple[CommandBehaviour, ...] = ()  # the first start commands; later ones work
    clock_jump_s: float = 0.0  # how far the host's clock jumps forward before each launch
    is_process_visible: bool = True  # whether ps shows the process
    # How long its proxy caches responses, if the cache cannot be cleared.
    metrics_cache_s: float | None = None
    response_time_s: float = 0.0  # how long one reading takes
    coordinator_load_s: float = 0.0  # how long its coordinators load once it is a member (KRaft)
    process_search_s: float = 0.0  # how long the host takes to search for its process (KRaft)
    # The JVM names its threads, so the host can detect a controlled shutdown. Java 8 does not.
    names_threads: bool = True
    guard_survives_logout: bool = (
        True  # the host lets the guard keep running after the tool disconnects
    )
    start_is_restart: bool = (
        False  # the start command restarts a running broker, like `systemctl restart`
    )
    # Its unit stays active after the process exits on its own, so a start does nothing.
    unit_remains_active: bool = False


ZOOKEEPER, KRAFT = "zookeeper", "kraft"


class FaultKind(Enum):
    """The kinds of fault, including actions by another user."""

    CRASHES = "dies"
    FREEZES = "freezes"
    RESTARTED_EXTERNALLY = "is restarted by somebody else"
    STARTED_EXTERNALLY = "is told to start by somebody else"
    SSH_REFUSED = "its host does not let us in"
    SSH_TIMES_OUT = "its host does not respond"
    SSH_CUT = "its connections break"
    HOST_QUERY_LOST = "the next question to its host gets no answer"
    THREADS_EXHAUSTED = "the system has no more threads for the tool"
    TOOL_SUSPENDED = "the tool stands still, and its clock does not"
    REPORT_WRITE_BLOCKS = "the tool is held up when it writes its report the next time"
    PROXY_STALE = "its proxy answers out of its cache and pretends otherwise"
    PROXY_GARBAGE = "its proxy answers nonsense"
    PROXY_DOWN = "its proxy is down"
    ZOOKEEPER_DOWN = "ZooKeeper is away"
    REGISTRY_UNREACHABLE = "ZooKeeper is away for us"
    ALL_SESSIONS_EXPIRE = "all sessions are lost"
    LOCK_SESSION_EXPIRES = "our session is lost"
    LOCK_STOLEN = "our session is lost and another run takes the lock"
    CHECK_COMMAND_FAILS = "the command of --check-command says no"
    # KRaft only. For voter faults, `Fault.broker` is an index into the voters.
    VOTER_CRASHES = "a voter dies"
    VOTER_FREEZES = "a voter freezes"
    VOTER_LAGS = "a voter lags"
    QUORUM_LOST = "the quorum has no majority"
    FENCED = "it is fenced again"
    METADATA_LAGS = "its metadata lag"
    HIDDEN_STALE_METADATA = "it answers with old metadata and says that it is caught up"
    METADATA_UNREADABLE = "the metadata of the partitions cannot be read"
    DUPLICATE_PROCESS = "its host shows two processes"
    OUT_OF_SYNC = "its replicas fall out of sync"

    def __repr__(self) -> str:
        return str(self)  # so that a printed schedule is valid Python


@dataclass(frozen=True, repr=False)
class Fault(CompactRepr):
    """A fault that occurs ``at`` seconds after stop number ``stop`` (0 is the start of the run).

    ``broker`` is an index into the world's nodes. None selects the broker that was stopped last.
    """

    kind: FaultKind = FaultKind.CRASHES
    node_index: int | None = 0
    after_stop: int = 0
    delay_s: float = 0.0
    duration_s: float = 0.0


@dataclass(frozen=True, repr=False)
class Signal(CompactRepr):
    """A signal that is sent to the tool. With ``kill``, it is SIGKILL."""

    after_stop: int = 0
    delay_s: float = 0.0
    number: int = signal.SIGTERM
    kill: bool = False


@dataclass(frozen=True, repr=False)
class TaskBehaviour(CompactRepr):
    """The behaviour of a task: how long it takes, and whether it fails.

    With ``on_host``, it is the command of --while-stopped. With ``boots``, it is --reboot, after
    which the host's unit may or may not start the broker.
    """

    duration_s: float = 0.0
    fails: bool = False
    on_host: bool = False
    reboots: bool = False


@dataclass(frozen=True, repr=False)
class Operator(CompactRepr):
    """The operator at the terminal, and how they pace the run (see `Pace`).

    ``answers`` is their reply to the prompt after the canaries, or None if the run cannot prompt.
    ``thinks`` is how long (s) they take to reply. ``window`` (s) is measured from the start of the
    run. ``holds`` lists presses of the p key, each as (number of stops, seconds after that stop).
    """

    canary: int = 0
    confirms: bool | None = True
    reply_delay_s: float = 0.0
    pause_s: float = 0.0
    window_s: float | None = None
    pause_key_presses: tuple[tuple[int, float], ...] = ()


@dataclass(frozen=True, repr=False)
class BackgroundLoad(CompactRepr):
    """The background activity of a busy cluster (see ``background_load.py``).

    Times are in seconds, and 0 disables an activity.
    """

    seed: int = 0
    isr_blip_every_s: float = 0.0  # a follower leaves the ISR of one partition for 5 to 15 s
    same_partition: bool = False
    gc_pause_every_s: float = 0.0  # each broker pauses for 1 to 4 s
    reassignment_every_s: float = 0.0  # a reassignment of 1 to 5 s
    new_topic_every_s: float = 0.0  # a topic is created, and soon deleted
    tool_stall_every_s: float = 0.0  # the tool's process is suspended for up to 3 s
    round_trip_s: float = 0.0  # to every node and host; listeners have TLS and SCRAM
    metadata_decoding_s: float = 0.0  # to transfer and decode the metadata of all partitions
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
    # The metrics come from Prometheus exporters, so only the hosts can identify the processes.
    uses_exporters: bool = False
    registry: str = ZOOKEEPER
    has_usable_listener: bool = False  # with ZooKeeper, its brokers have a listener that we can use
    # KRaft only. ``roles`` selects the nodes in the plan. With ``combined``, the first brokers are
    # the voters. ``controllers`` overrides the default behaviour of the dedicated controllers.
    roles: str = "brokers"
    combined: bool = False
    migrates: bool = False  # its brokers are in ZooKeeper mode until they are started again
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
    voters: int = 3  # fewer are restarted with --allow-downtime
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
