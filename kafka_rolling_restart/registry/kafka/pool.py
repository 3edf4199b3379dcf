"""Idle connections, kept for reuse: with TLS and SCRAM, a new one costs six round trips."""

import threading
from typing import Generic, Protocol, TypeVar

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.registry.base import Address

MAX_IDLE = 32  # connections; a process may have 1,024 files open by default
MAX_IDLE_S = 30.0  # after that, a NAT or a suspended laptop may have dropped it silently


class Closable(Protocol):
    def close(self) -> None: ...


S = TypeVar("S", bound=Closable)


class Pool(Generic[S]):
    """Idle connections by address. Threads may share the pool; a connection belongs to the thread
    that took it."""

    def __init__(self, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._idle: list[tuple[Address, S, float]] = []  # with the time of last use, oldest first
        self._is_closed = False

    def take(self, address: Address) -> S | None:
        """Remove and return the most recently used connection to an address, if there is one."""
        now = self._clock.now()
        with self._lock:
            self._evict(now)
            for index in reversed(range(len(self._idle))):
                if self._idle[index][0] == address:
                    return self._idle.pop(index)[1]
        return None

    def put(self, address: Address, session: S) -> None:
        """Keep a connection that has no request in flight."""
        now = self._clock.now()
        with self._lock:
            self._idle.append((address, session, now))
            self._evict(now)

    def close(self) -> None:
        """Close the idle connections, and any that are put back later."""
        with self._lock:
            self._is_closed = True
            while self._idle:
                self._idle.pop()[1].close()

    def _evict(self, now: float) -> None:
        capacity = 0 if self._is_closed else MAX_IDLE
        while self._idle and (len(self._idle) > capacity or now - self._idle[0][2] >= MAX_IDLE_S):
            self._idle.pop(0)[1].close()
