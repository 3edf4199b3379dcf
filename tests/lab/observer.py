"""Record the cluster's state independently of the tool, from pids and Jolokia metrics."""

import threading
import time
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from itertools import pairwise
from pathlib import Path

from .broker import RUNNING, STATE, UNDER_REPLICATED, Broker

PROCESS_POLL = 0.05  # s
JVM_POLL = 0.2  # s
READ_TIMEOUT = 5.0  # s to wait for a JVM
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
class ClusterSample:
    """The cluster's state from `time` (monotonic seconds) onwards: the pid of each node that is
    running and not frozen, and the latest reading of each node."""

    time: float
    pids: Mapping[int, int]
    readings: Mapping[int, Reading]

    def reading(self, node_id: int) -> Reading | None:
        """Return a node's reading, or None if there is none from its current process."""
        reading = self.readings.get(node_id)
        return reading if reading is not None and reading.pid == self.pids.get(node_id) else None


@dataclass(frozen=True)
class Downtime:
    """An interval in which a node was down, and whether it came back as a new process."""

    id: int
    since: float
    until: float | None
    is_restarted: bool = False


def read_node(node: Broker, timeout: float = READ_TIMEOUT) -> Reading | None:
    """Read a node's metrics, or return None if it does not respond."""
    pid, state, raft, leader, under_replicated = node.metrics(
        (PID, STATE, RAFT_STATE, RAFT_LEADER, UNDER_REPLICATED), timeout
    )
    if pid is None:
        return None
    # Kafka reports the Raft gauges as floats.
    return Reading(
        int(pid), state, raft or "", -1 if leader is None else int(leader), under_replicated
    )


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
        self._stop_event = threading.Event()
        self._history = [ClusterSample(time.monotonic(), pids={}, readings={})]
        pollers = [partial(self._poll, self._sample_processes, PROCESS_POLL)]
        pollers += [
            partial(self._poll, partial(self._sample_node, node), JVM_POLL)
            for node in self._nodes.values()
        ]
        self._threads = [threading.Thread(target=poller, daemon=True) for poller in pollers]

    def start(self) -> None:
        self.clear()
        for thread in self._threads:
            thread.start()

    def stop(self) -> None:
        self._stop_event.set()
        for thread in self._threads:
            if thread.is_alive():
                thread.join(READ_TIMEOUT + 1)

    def clear(self) -> None:
        """Discard the history, and start a new one from the current state."""
        self._sample_all()
        with self._lock:
            del self._history[:-1]

    def history(self) -> list[ClusterSample]:
        """Return the state at the last `clear`, followed by every change in order."""
        with self._lock:
            return list(self._history)

    def downs(self) -> list[Downtime]:
        return self._downs(self._brokers)

    def voter_downs(self) -> list[Downtime]:
        return self._downs(self._voters, as_voter=True)

    def max_down_at_once(self) -> int:
        return max_concurrent(self.downs())

    def most_voters_down(self) -> int:
        return max_concurrent(self.voter_downs())

    def restarted(self) -> list[int]:
        """List brokers and controllers in the order in which they came back as new processes."""
        self._sample_all()  # the polling threads can lag on a busy machine
        dedicated = [node_id for node_id in self._voters if node_id not in self._brokers]
        downs = self.downs() + self._downs(dedicated, as_voter=True)
        restarts = [
            (downtime.until, downtime.id)
            for downtime in downs
            if downtime.until and downtime.is_restarted
        ]
        return [node_id for _, node_id in sorted(restarts)]

    def nodes_with_new_pid(self) -> list[int]:
        """List the running nodes whose pid has changed since the last `clear`."""
        initial_pids = self.history()[0].pids
        return sorted(
            node_id for node_id, pid in self._pids().items() if initial_pids.get(node_id) != pid
        )

    def in_sync(self) -> list[tuple[float, float]]:
        """List the intervals with all brokers running and no under-replicated partitions."""
        history = self.history()
        ends = [later.time for later in history[1:]] + [FOREVER]
        return [
            (sample.time, until)
            for sample, until in zip(history, ends, strict=True)
            if all(
                (reading := sample.reading(node_id))
                and reading.serves
                and reading.under_replicated == 0
                for node_id in self._brokers
            )
        ]

    def healthy_durations(self) -> list[float]:
        """List how long (s) the cluster was fully in sync between consecutive broker outages."""
        in_sync = self.in_sync()
        return [
            sum(
                max(0.0, min(end, later.since) - max(begin, earlier.until or FOREVER))
                for begin, end in in_sync
            )
            for earlier, later in pairwise(self.downs())
        ]

    def _downs(self, ids: Sequence[int], as_voter: bool = False) -> list[Downtime]:
        history = self.history()
        downtimes = [
            downtime for node_id in ids for downtime in find_downtimes(node_id, history, as_voter)
        ]
        return sorted(downtimes, key=lambda downtime: downtime.since)

    def _poll(self, take_sample: Callable[[], None], interval: float) -> None:
        while not self._stop_event.wait(interval):
            take_sample()

    def _sample_all(self) -> None:
        self._sample_processes()
        for node in self._nodes.values():
            self._sample_node(node)

    def _sample_processes(self) -> None:
        started_at = time.monotonic()
        pids = {node_id: pid for node_id, pid in self._pids().items() if not is_frozen(pid)}
        self._record(started_at, pids=pids, new_readings={})

    def _sample_node(self, node: Broker) -> None:
        started_at = time.monotonic()
        is_running = node.id in self._history[-1].pids
        if is_running and (reading := read_node(node)) is not None:
            self._record(started_at, pids=None, new_readings={node.id: reading})

    def _record(
        self, moment: float, pids: Mapping[int, int] | None, new_readings: Mapping[int, Reading]
    ) -> None:
        with self._lock:
            last = self._history[-1]
            pids = last.pids if pids is None else pids
            readings = {**last.readings, **new_readings}
            if (pids, readings) != (last.pids, last.readings):
                self._history.append(ClusterSample(max(moment, last.time), pids, readings))


def find_downtimes(
    node_id: int, history: Sequence[ClusterSample], as_voter: bool = False
) -> list[Downtime]:
    """Return a node's downtimes as a broker or, with ``as_voter``, as a quorum voter."""
    downs: list[Downtime] = []
    since: float | None = None
    previous_pid: int | None = None
    for sample in history:
        reading = sample.reading(node_id)
        if since is None and (reading is None or not (as_voter or reading.serves)):
            since = sample.time
        elif since is not None and reading and (reading.votes if as_voter else reading.serves):
            downs.append(
                Downtime(node_id, since, sample.time, is_restarted=reading.pid != previous_pid)
            )
            since = None
        if since is None:
            previous_pid = sample.pids.get(node_id)
    return downs if since is None else [*downs, Downtime(node_id, since, until=None)]


def max_concurrent(downs: Sequence[Downtime]) -> int:
    moments = [downtime.since for downtime in downs]
    return max(
        (sum(covers(downtime, moment) for downtime in downs) for moment in moments), default=0
    )


def covers(downtime: Downtime, moment: float) -> bool:
    return downtime.since <= moment and (downtime.until is None or moment < downtime.until)


def is_frozen(pid: int) -> bool:
    try:
        stat = Path(f"/proc/{pid}/stat").read_text()
    except (FileNotFoundError, ProcessLookupError):
        return False
    return stat.rpartition(")")[2].split()[0] == "T"
