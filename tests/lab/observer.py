"""Record the cluster's state independently of the tool, from pids and Jolokia metrics."""

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path

from .broker import RUNNING, STATE, UNDER_REPLICATED, Broker

PROCESS_POLL, JVM_POLL = 0.05, 0.2  # s
ANSWER = 5.0  # s to wait for a JVM
FOREVER = float("inf")
PID = ("java.lang:type=Runtime", "Pid")
RAFT_STATE = ("kafka.server:type=raft-metrics", "current-state")
RAFT_LEADER = ("kafka.server:type=raft-metrics", "current-leader")


@dataclass(frozen=True)
class Reading:
    """The metrics that one JVM reports. A missing metric is None or empty.

    ``state`` is BrokerState. ``raft`` is the node's Raft state (leader, follower, observer,
    unattached, ...). ``leader`` is the quorum leader's id according to this node, or -1 if unknown.
    """

    pid: int
    state: int | None = None
    raft: str = ""
    leader: int = -1
    under_replicated: int | None = None

    @property
    def serves(self) -> bool:
        return self.state == RUNNING

    @property
    def votes(self) -> bool:
        return self.raft in ("leader", "follower")


@dataclass(frozen=True)
class Seen:
    """The cluster's state from `time` (monotonic seconds) onwards: the pid of each node that is
    running and not frozen, and the latest reading of each node."""

    time: float
    pids: Mapping[int, int]
    readings: Mapping[int, Reading]

    def reading(self, number: int) -> Reading | None:
        """Return a node's reading, or None if there is none from its current process."""
        found = self.readings.get(number)
        return found if found is not None and found.pid == self.pids.get(number) else None


@dataclass(frozen=True)
class Down:
    """An interval in which a node was down, and whether it came back as a new process."""

    id: int
    since: float
    until: float | None
    is_restarted: bool = False


def read_node(node: Broker, timeout: float = ANSWER) -> Reading | None:
    """Read a node's metrics, or return None if it does not respond."""
    pid, state, raft, leader, lacking = node.metrics(
        (PID, STATE, RAFT_STATE, RAFT_LEADER, UNDER_REPLICATED), timeout
    )
    if pid is None:
        return None
    # Kafka reports the Raft gauges as floats.
    return Reading(int(pid), state, raft or "", -1 if leader is None else int(leader), lacking)


class Observer:
    """Polls a cluster, and records its history since the last `clear`.

    A broker is down while its process is missing or frozen, or its state is not RUNNING. A voter is
    down from the moment its process is missing or frozen until it is a leader or follower again. An
    election alone is not downtime.
    """

    def __init__(
        self,
        brokers: Sequence[Broker],
        voters: Sequence[Broker],
        pids: Callable[[], Mapping[int, int]],
    ) -> None:
        self._brokers = [node.id for node in brokers]
        self._voters = [node.id for node in voters]
        self._nodes = {node.id: node for node in (*brokers, *voters)}
        self._pids = pids
        self._lock = threading.Lock()
        self._ended = threading.Event()
        self._history = [Seen(time.monotonic(), {}, {})]
        looks = [partial(self._poll, self._look_at_processes, PROCESS_POLL)]
        looks += [
            partial(self._poll, partial(self._look_at, node), JVM_POLL)
            for node in self._nodes.values()
        ]
        self._threads = [threading.Thread(target=look, daemon=True) for look in looks]

    def start(self) -> None:
        self.clear()
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._ended.set()
        for thread in self._threads:
            if thread.is_alive():
                thread.join(ANSWER + 1)

    def clear(self) -> None:
        """Discard the history, and start a new one from the current state."""
        self._look()
        with self._lock:
            del self._history[:-1]

    def history(self) -> list[Seen]:
        """Return the state at the last `clear`, followed by every change in order."""
        with self._lock:
            return list(self._history)

    def downs(self) -> list[Down]:
        return self._downs(self._brokers)

    def voter_downs(self) -> list[Down]:
        return self._downs(self._voters, votes=True)

    def most_down(self) -> int:
        return most_at_once(self.downs())

    def most_voters_down(self) -> int:
        return most_at_once(self.voter_downs())

    def restarted(self) -> list[int]:
        """List brokers and controllers in the order in which they came back as new processes."""
        self._look()  # the polling threads can lag on a busy machine
        dedicated = [number for number in self._voters if number not in self._brokers]
        downs = self.downs() + self._downs(dedicated, votes=True)
        back = [(down.until, down.id) for down in downs if down.until and down.is_restarted]
        return [number for _, number in sorted(back)]

    def new_jvms(self) -> list[int]:
        """List the running nodes whose pid has changed since the last `clear`."""
        before = self.history()[0].pids
        return sorted(number for number, pid in self._pids().items() if before.get(number) != pid)

    def in_sync(self) -> list[tuple[float, float]]:
        """List the intervals with all brokers running and no under-replicated partitions."""
        history = self.history()
        ends = [later.time for later in history[1:]] + [FOREVER]
        return [
            (seen.time, until)
            for seen, until in zip(history, ends, strict=True)
            if all(
                (one := seen.reading(number)) and one.serves and one.under_replicated == 0
                for number in self._brokers
            )
        ]

    def healthy_stretches(self) -> list[float]:
        """List how long (s) the cluster was fully in sync between consecutive broker outages."""
        in_sync = self.in_sync()
        return [
            sum(
                max(0.0, min(end, later.since) - max(begin, earlier.until or FOREVER))
                for begin, end in in_sync
            )
            for earlier, later in pairwise(self.downs())
        ]

    def _downs(self, ids: Sequence[int], votes: bool = False) -> list[Down]:
        history = self.history()
        found = [down for number in ids for down in find_downs(number, history, votes)]
        return sorted(found, key=lambda down: down.since)

    def _poll(self, look: Callable[[], None], interval: float) -> None:
        while not self._ended.wait(interval):
            look()

    def _look(self) -> None:
        self._look_at_processes()
        for node in self._nodes.values():
            self._look_at(node)

    def _look_at_processes(self) -> None:
        began = time.monotonic()
        pids = {number: pid for number, pid in self._pids().items() if not is_frozen(pid)}
        self._note(began, pids, {})

    def _look_at(self, node: Broker) -> None:
        began = time.monotonic()
        is_there = node.id in self._history[-1].pids
        if is_there and (reading := read_node(node)) is not None:
            self._note(began, None, {node.id: reading})

    def _note(
        self, moment: float, pids: Mapping[int, int] | None, said: Mapping[int, Reading]
    ) -> None:
        with self._lock:
            last = self._history[-1]
            pids = last.pids if pids is None else pids
            readings = {**last.readings, **said}
            if (pids, readings) != (last.pids, last.readings):
                self._history.append(Seen(max(moment, last.time), pids, readings))


def find_downs(number: int, history: Sequence[Seen], votes: bool = False) -> list[Down]:
    """Return a node's downtimes as a broker or, if ``votes`` is true, as a voter."""
    downs: list[Down] = []
    since: float | None = None
    before: int | None = None
    for seen in history:
        reading = seen.reading(number)
        if since is None and (reading is None or not (votes or reading.serves)):
            since = seen.time
        elif since is not None and reading and (reading.votes if votes else reading.serves):
            downs.append(Down(number, since, seen.time, reading.pid != before))
            since = None
        if since is None:
            before = seen.pids.get(number)
    return downs if since is None else [*downs, Down(number, since, None)]


def most_at_once(downs: Sequence[Down]) -> int:
    moments = [down.since for down in downs]
    return max((sum(covers(down, moment) for down in downs) for moment in moments), default=0)


def covers(down: Down, moment: float) -> bool:
    return down.since <= moment and (down.until is None or moment < down.until)


def is_frozen(pid: int) -> bool:
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return stat.rpartition(")")[2].split()[0] == "T"
