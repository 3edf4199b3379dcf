"""Track which brokers accept connections, independently of the tool."""

import socket
import threading
import time
from collections.abc import Mapping

from .network import on_the_bridge

POLL = 0.1  # s
CONNECT_TIMEOUT = 2.0  # s for a connection


class PortMonitor:
    """Polls each broker's port for the duration of the `with` block."""

    def __init__(self, addresses: Mapping[int, tuple[str, int]]) -> None:
        self._addresses = dict(addresses)
        self._stop_event = threading.Event()
        self._lock = threading.Lock()
        self._down: list[frozenset[int]] = []
        self._thread = threading.Thread(target=self._watch, name="port monitor", daemon=True)

    def __enter__(self) -> "PortMonitor":
        self._thread.start()
        return self

    def __exit__(self, *_error: object) -> None:
        self._stop_event.set()
        self._thread.join(CONNECT_TIMEOUT * len(self._addresses) + 1)

    def max_down_at_once(self) -> int:
        """Return the largest number of brokers that were down at the same time."""
        with self._lock:
            return max(map(len, self._down), default=0)

    def _watch(self) -> None:
        with on_the_bridge():
            while not self._stop_event.is_set():
                down = frozenset(
                    broker_id for broker_id in self._addresses if not self._listens(broker_id)
                )
                with self._lock:
                    if not self._down or self._down[-1] != down:
                        self._down.append(down)
                time.sleep(POLL)

    def _listens(self, broker: int) -> bool:
        try:
            socket.create_connection(self._addresses[broker], CONNECT_TIMEOUT).close()
        except OSError:
            return False
        return True
