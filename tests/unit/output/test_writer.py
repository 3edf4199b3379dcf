"""The writer thread passes items to a sink, and ticks the sink while the queue is empty."""

import threading
import time

from kafka_rolling_restart.output.writer import Sink, Writer


class BusyTickingSink(Sink):
    """For one second, requests ticks without delay, and queues an item on every second tick."""

    def __init__(self) -> None:
        self.ticks = 0
        self.deadline = time.monotonic() + 1
        self.done = threading.Event()
        self.writer: Writer | None = None

    @property
    def tick_s(self) -> float | None:
        return 1e-9 if self.writer and not self.done.is_set() else None

    def take(self, item: object) -> None:
        pass

    def idle(self) -> None:
        self.ticks += 1
        if time.monotonic() > self.deadline:
            self.done.set()
        elif self.writer and self.ticks % 2:
            self.writer.put("item")


def test_ticks_continue_if_one_is_due_right_after_an_item() -> None:
    """The writer thread calls the sink's `idle` method (a tick) while its queue is empty.

    For 1 s, this sink requests each tick without delay and also keeps queuing items. The thread
    must not hang. The sink sets `done` if it still gets a tick after that second.
    """
    sink = BusyTickingSink()
    sink.writer = Writer(sink)
    sink.writer.put("item")

    assert sink.done.wait(60), f"the thread hangs after {sink.ticks} ticks"
