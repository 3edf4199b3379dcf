"""The frozen values that make up a schedule: how brokers, hosts and commands behave, and which
faults occur when."""

import signal
from dataclasses import dataclass, fields
from enum import Enum
from typing import Any

from tests.simulation.clock import FOREVER


class Brief:
    """A dataclass mixin whose repr omits default values, to keep counterexamples readable."""

    def __repr__(self) -> str:
        this: Any = self
        usual = type(this)()
        names = [one.name for one in fields(this)]
        shown = [name for name in names if getattr(this, name) != getattr(usual, name)]
        values = ", ".join(f"{name}={getattr(this, name)!r}" for name in shown)
        return f"{type(self).__name__}({values})"


# Which nodes on a machine a stop command stops. A "stranger" is a node of another cluster.
OWN, ALL, OTHER, STRANGER = "its own", "all", "another", "a stranger"
OWN_AND_STRANGER = "its own and a stranger"


@dataclass(frozen=True, repr=False)
class Deed(Brief):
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

    works: bool = True
    effect: float = 0.0
    returns: float | None = 0.1  # None: it hangs
    status: int = 0
    kills: float | None = None
    lag: float = 0.0
    told: bool = True
    heard: bool = True
    breaks: bool = False
    says: str = ""
    warns: str = ""
    ends: str = OWN

    @property
    def runs(self) -> float:
        """How long (s) the command runs."""
        return FOREVER if self.returns is None else max(self.returns, self.kills or 0.0)

    @property
    def acts(self) -> float:
        """How long (s) after it starts the command may still kill a process."""
        return 0.0 if self.kills is None else self.kills + self.lag


@dataclass(frozen=True, repr=False)
class Nature(Brief):
    """How one broker and its host behave.

    Times are in seconds, and each phase is measured from the end of the previous one.
    """

    # The phases after SIGTERM
    unregisters: float = 0.3
    falls_silent: float = 0.4
    ends: float = 1.5
    # The phases after a launch
    answers: float = 1.0
    recovers: float = 0.5
    logs: int = 100  # the number of partition logs, which it recovers one at a time
    registers: float = 2.0
    runs: float = 0.2
    catches_up: float = 3.0
    # How long each new JVM runs before it crashes. Later JVMs keep running.
    lives: tuple[float, ...] = ()
    supervised: bool = False
    pause: float = 3.0  # the delay before the supervisor restarts a crashed JVM
    counts: bool = True  # systemd 235 and newer counts automatic restarts (NRestarts)
    # The error that each crashed JVM logs. It is permanent, so another start does not help.
    cause: str = ""
    rejected: str = ""  # the error from Kafka's own configuration check once the broker is stopped
    openrc: bool = False  # OpenRC manages the broker, and gives up on stopping it
    needs_zookeeper: bool = False  # it exits if it cannot register within SESSION_S of its launch
    stop: Deed = Deed(returns=3.0)
    starts: tuple[Deed, ...] = ()  # the first start commands; later ones work
    clock: float = 0.0  # how far the host's clock jumps forward before each launch
    visible: bool = True  # whether ps shows the process
    # How long its proxy caches responses, if the cache cannot be cleared.
    cache: float | None = None
    read: float = 0.0  # how long one reading takes
    loads: float = 0.0  # how long its coordinators load once it is a member (KRaft)
    found: float = 0.0  # how long the host takes to search for its process (KRaft)
    # The JVM names its threads, so the host can detect a controlled shutdown. Java 8 does not.
    names_threads: bool = True
    guarded: bool = True  # the host lets the guard keep running after the tool disconnects
    restarts: bool = False  # the start command restarts a running broker, like `systemctl restart`
    # Its unit stays active after the process exits on its own, so a start does nothing.
    remains_active: bool = False


ZOOKEEPER, KRAFT = "zookeeper", "kraft"


class Kind(Enum):
    """The kinds of fault, including actions by another user."""

    DIES = "dies"
    FREEZES = "freezes"
    RESTARTED = "is restarted by somebody else"
    STARTED = "is told to start by somebody else"
    SSH = "its host does not let us in"
    SSH_SLOW = "its host does not respond"
    SSH_CUT = "its connections break"
    UNHEARD = "the next question to its host gets no answer"
    THREADS = "the system has no more threads for the tool"
    PAUSED = "the tool stands still, and its clock does not"
    HELD_UP = "the tool is held up when it writes its report the next time"
    PROXY_STALE = "its proxy answers out of its cache and pretends otherwise"
    PROXY_GARBAGE = "its proxy answers nonsense"
    PROXY_DOWN = "its proxy is down"
    ZOOKEEPER = "ZooKeeper is away"
    ZOOKEEPER_OURS = "ZooKeeper is away for us"
    SESSIONS = "all sessions are lost"
    OUR_SESSION = "our session is lost"
    LOCK = "our session is lost and another run takes the lock"
    REFUSED = "the command of --check-command says no"
    # KRaft only. For voter faults, `Fault.broker` is an index into the voters.
    VOTER_DIES = "a voter dies"
    VOTER_FREEZES = "a voter freezes"
    VOTER_LAGS = "a voter lags"
    QUORUM = "the quorum has no majority"
    FENCED = "it is fenced again"
    LAGS = "its metadata lag"
    LIAR = "it answers with old metadata and says that it is caught up"
    UNREAD = "the metadata of the partitions cannot be read"
    TWO = "its host shows two processes"
    BEHIND = "its replicas fall out of sync"

    def __repr__(self) -> str:
        return str(self)  # so that a printed schedule is valid Python


@dataclass(frozen=True, repr=False)
class Fault(Brief):
    """A fault that occurs ``at`` seconds after stop number ``stop`` (0 is the start of the run).

    ``broker`` is an index into the world's nodes. None selects the broker that was stopped last.
    """

    kind: Kind = Kind.DIES
    broker: int | None = 0
    stop: int = 0
    at: float = 0.0
    lasts: float = 0.0


@dataclass(frozen=True, repr=False)
class Signal(Brief):
    """A signal that is sent to the tool. With ``kill``, it is SIGKILL."""

    stop: int = 0
    at: float = 0.0
    number: int = signal.SIGTERM
    kill: bool = False


@dataclass(frozen=True, repr=False)
class Job(Brief):
    """The behaviour of a task: how long it takes, and whether it fails.

    With ``on_host``, it is the command of --while-stopped. With ``boots``, it is --reboot, after
    which the host's unit may or may not start the broker.
    """

    seconds: float = 0.0
    raises: bool = False
    on_host: bool = False
    boots: bool = False


@dataclass(frozen=True, repr=False)
class Operator(Brief):
    """The operator at the terminal, and how they pace the run (see `Pace`).

    ``answers`` is their reply to the prompt after the canaries, or None if the run cannot prompt.
    ``thinks`` is how long (s) they take to reply. ``window`` (s) is measured from the start of the
    run. ``holds`` lists presses of the p key, each as (number of stops, seconds after that stop).
    """

    canary: int = 0
    answers: bool | None = True
    thinks: float = 0.0
    pause: float = 0.0
    window: float | None = None
    holds: tuple[tuple[int, float], ...] = ()


@dataclass(frozen=True, repr=False)
class Weather(Brief):
    """The background activity of a busy cluster (see ``weather.py``).

    Times are in seconds, and 0 disables an activity.
    """

    seed: int = 0
    blips_every: float = 0.0  # a follower leaves the ISR of one partition for 5 to 15 s
    same_partition: bool = False
    gc_every: float = 0.0  # each broker pauses for 1 to 4 s
    moves_every: float = 0.0  # a reassignment of 1 to 5 s
    churn_every: float = 0.0  # a topic is created, and soon deleted
    stalls_every: float = 0.0  # the tool's process is suspended for up to 3 s
    round_trip: float = 0.0  # to every node and host; listeners have TLS and SCRAM
    decoding: float = 0.0  # to transfer and decode the metadata of all partitions
    catch_up: float = 0.0  # how long the first ``big_brokers`` take to catch up after a restart
    big_brokers: int = 2
    behind_at_first: bool = False  # the first broker is catching up when the run begins


@dataclass(frozen=True, repr=False)
class Schedule(Brief):
    """A cluster, the settings of the run, and which faults occur when."""

    natures: tuple[Nature, ...] = (Nature(), Nature())
    count: int = 2
    interval: float = 5.0
    limit: float = 60.0
    election: float = 0.5  # how long a controller election takes
    faults: tuple[Fault, ...] = ()
    signals: tuple[Signal, ...] = ()
    pre_stop: Job | None = None
    post_stop: Job | None = None
    post_start: Job | None = None
    note: float = 0.0  # how long it takes to write the recovery marker
    plan_size: int | None = None  # how many of the nodes are in the plan
    together: int = 1  # the maximum number of nodes that are restarted at a time
    # The metrics come from Prometheus exporters, so only the hosts can identify the processes.
    exporters: bool = False
    registry: str = ZOOKEEPER
    speaks_kafka: bool = False  # with ZooKeeper, its brokers have a listener that we can use
    # KRaft only. ``roles`` selects the nodes in the plan. With ``combined``, the first brokers are
    # the voters. ``controllers`` overrides the default behaviour of the dedicated controllers.
    roles: str = "brokers"
    combined: bool = False
    migrates: bool = False  # its brokers are in ZooKeeper mode until they are started again
    controllers: tuple[Nature, ...] = ()
    controllers_first: bool = True
    operator: Operator = Operator()
    # The replication factor: how many brokers with consecutive ids share a partition. With 0, all
    # brokers share one partition. With three replicas, min ISR is two.
    copies: int = 0
    # How many of the first nodes share a machine, and whether they also share its host name.
    neighbours: int = 1
    has_one_name: bool = True
    weather: Weather = Weather()
    isr_grace: float = 0.0
    accepted: tuple[str, ...] = ()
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
        return max(self.copies - 1, 1) if self.together > 1 else None
