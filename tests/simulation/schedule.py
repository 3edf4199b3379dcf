"""What a schedule is made of: how brokers, hosts and commands behave, and what goes wrong when.
Frozen values alone."""

import signal
from dataclasses import dataclass, fields
from enum import Enum
from typing import Any

from tests.simulation.clock import FOREVER


class Brief:
    """A dataclass that shows only what is not as usual, so that a counterexample can be read."""

    def __repr__(self) -> str:
        this: Any = self
        usual = type(this)()
        names = [one.name for one in fields(this)]
        shown = [name for name in names if getattr(this, name) != getattr(usual, name)]
        values = ", ".join(f"{name}={getattr(this, name)!r}" for name in shown)
        return f"{type(self).__name__}({values})"


# nodes of a machine; a stranger is of another cluster
OWN, ALL, OTHER, STRANGER = "its own", "all", "another", "a stranger"
OWN_AND_STRANGER = "its own and a stranger"


@dataclass(frozen=True, repr=False)
class Deed(Brief):
    """What one command does: whether it works, after how long (s), and what is heard of it, and
    when.

    A command may at last kill (s) whatever runs by then, as scripts do, and return; what it killed
    dies ``lag`` s later. Commands go on where their connection broke: where it ``breaks``, after
    1 s, and where it is not ``heard``, unnoticed. ``told``: their host tells whether they run.
    ``ends``: which nodes of its machine a stop ends. It ``says`` something on stdout, and
    ``warns`` on stderr.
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
        """For how long (s) it runs."""
        return FOREVER if self.returns is None else max(self.returns, self.kills or 0.0)

    @property
    def acts(self) -> float:
        """For how long (s) it may take a process down at its end."""
        return 0.0 if self.kills is None else self.kills + self.lag


@dataclass(frozen=True, repr=False)
class Nature(Brief):
    """How one broker and its host behave. All in s, each after what comes before it."""

    # after SIGTERM
    unregisters: float = 0.3
    falls_silent: float = 0.4
    ends: float = 1.5
    # after its launch
    answers: float = 1.0
    recovers: float = 0.5
    logs: int = 100  # of its partitions, which it recovers one after the other
    registers: float = 2.0
    runs: float = 0.2
    catches_up: float = 3.0
    # how long each new JVM lives before it dies by itself; those after them live on
    lives: tuple[float, ...] = ()
    supervised: bool = False
    pause: float = 3.0  # until a JVM that died by itself is launched again
    counts: bool = True  # systemd 235 and newer counts how often it launched one again
    # what the log says at the end of each of these, which no start heals
    cause: str = ""
    rejected: str = ""  # what Kafka's own check says of its configuration once it is stopped
    openrc: bool = False  # OpenRC manages it, and gives up on its stop
    needs_zookeeper: bool = False  # dies where it cannot register for SESSION_S after its launch
    stop: Deed = Deed(returns=3.0)
    starts: tuple[Deed, ...] = ()  # those after them work
    clock: float = 0.0  # by how much its host's clock is set on before each launch
    visible: bool = True  # to ps
    cache: float | None = None  # a proxy that may not be emptied keeps answers for so long
    read: float = 0.0  # how long one reading takes
    loads: float = 0.0  # how long its coordinators load once it is a member (KRaft)
    found: float = 0.0  # how long it takes until its host has looked for its process (KRaft)
    names_threads: bool = True  # its JVM, so that its host tells a graceful stop (Java 8 does not)
    guarded: bool = True  # its host lets our guard live on without us
    restarts: bool = False  # by its start command, as `systemctl restart` does
    remains_active: bool = False  # its unit, once its process ended by itself: a start does nothing


ZOOKEEPER, KRAFT = "zookeeper", "kraft"


class Kind(Enum):
    """What can go wrong, or what somebody else does."""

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
    # KRaft alone; where a voter is meant, `Fault.broker` is its place among the voters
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
        return str(self)  # so that a schedule that is printed can be read back


@dataclass(frozen=True, repr=False)
class Fault(Brief):
    """Something that happens ``at`` s after the ``stop``-th stop (0: the beginning).

    ``broker`` is a place in the plan; None is the broker that was stopped last.
    """

    kind: Kind = Kind.DIES
    broker: int | None = 0
    stop: int = 0
    at: float = 0.0
    lasts: float = 0.0


@dataclass(frozen=True, repr=False)
class Signal(Brief):
    """A signal for the tool; ``kill``: SIGKILL."""

    stop: int = 0
    at: float = 0.0
    number: int = signal.SIGTERM
    kill: bool = False


@dataclass(frozen=True, repr=False)
class Job(Brief):
    """What a task does: it takes time, and raises or not. ``on_host``: it is the command of
    --while-stopped; ``boots``: it is --reboot, and the host's unit starts the broker or not."""

    seconds: float = 0.0
    raises: bool = False
    on_host: bool = False
    boots: bool = False


@dataclass(frozen=True, repr=False)
class Operator(Brief):
    """The person at the terminal, and what they want of the run (see `Pace`).

    ``answers``: what they say after the canaries, None where nobody can be asked; ``thinks`` is how
    long (s) that takes. ``window`` (s) is counted from the beginning. ``holds`` are presses of the
    key p, each so many s after so many stops.
    """

    canary: int = 0
    answers: bool | None = True
    thinks: float = 0.0
    pause: float = 0.0
    window: float | None = None
    holds: tuple[tuple[int, float], ...] = ()


@dataclass(frozen=True, repr=False)
class Weather(Brief):
    """The background of a busy cluster, see ``weather.py``. All in s; 0 is never."""

    seed: int = 0
    blips_every: float = 0.0  # a follower leaves the ISR of one partition for 5 to 15 s
    same_partition: bool = False
    gc_every: float = 0.0  # each broker pauses for 1 to 4 s
    moves_every: float = 0.0  # a reassignment of 1 to 5 s
    churn_every: float = 0.0  # a topic is created, and soon deleted
    stalls_every: float = 0.0  # our own process stands still for up to 3 s
    round_trip: float = 0.0  # to every node and host; listeners have TLS and SCRAM
    decoding: float = 0.0  # to transfer and decode the metadata of all partitions
    catch_up: float = 0.0  # of the first ``big_brokers`` after their restart
    big_brokers: int = 2
    behind_at_first: bool = False  # the first broker is catching up when the run begins


@dataclass(frozen=True, repr=False)
class Schedule(Brief):
    """A cluster, the rule of the run, and what goes wrong when."""

    natures: tuple[Nature, ...] = (Nature(), Nature())
    count: int = 2
    interval: float = 5.0
    limit: float = 60.0
    election: float = 0.5  # until there is another controller
    faults: tuple[Fault, ...] = ()
    signals: tuple[Signal, ...] = ()
    pre_stop: Job | None = None
    post_stop: Job | None = None
    post_start: Job | None = None
    note: float = 0.0  # how long it takes to write down which brokers are stopped
    plan_size: int | None = None  # how many of the nodes are in the plan
    together: int = 1  # how many nodes are restarted at a time, at the most
    # its metrics are those of Prometheus exporters, which tell no process: the hosts do
    exporters: bool = False
    registry: str = ZOOKEEPER
    speaks_kafka: bool = False  # with ZooKeeper, its brokers have a listener that we can use
    # of a KRaft cluster: which nodes are in the plan; whether the voters are the first three of
    # the brokers; how its dedicated controllers behave, where they do not as usual
    roles: str = "brokers"
    combined: bool = False
    migrates: bool = False  # its brokers are in ZooKeeper mode until they are started again
    controllers: tuple[Nature, ...] = ()
    controllers_first: bool = True
    operator: Operator = Operator()
    # how many neighbours among its brokers have a partition together; 0: all of them have one. Of
    # three replicas, two have to be in sync
    copies: int = 0
    # how many of the first nodes share a machine, and whether that has one name alone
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
        """What partitions need where several brokers are restarted at a time; else it is not known,
        and they can spare one."""
        return max(self.copies - 1, 1) if self.together > 1 else None
