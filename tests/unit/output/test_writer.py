"""The thread that hands items to a sink, and calls it while there are none."""

import threading
import time

from kafka_rolling_restart.output.writer import Sink, Writer


class Ticking(Sink):
    """For a second, wants each tick at once, and queues an item at every other one."""

    def __init__(self) -> None:
        self.ticks = 0
        self.until = time.monotonic() + 1
        self.done = threading.Event()
        self.writer: Writer | None = None

    @property
    def tick_s(self) -> float | None:
        return 1e-9 if self.writer and not self.done.is_set() else None

    def take(self, item: object) -> None:
        pass

    def idle(self) -> None:
        self.ticks += 1
        if time.monotonic() > self.until:
            self.done.set()
        elif self.writer and self.ticks % 2:
            self.writer.put("item")


def test_ticks_continue_if_one_is_due_right_after_an_item() -> None:
    sink = Ticking()
    sink.writer = Writer(sink)
    sink.writer.put("item")
    assert sink.done.wait(60), f"the thread hangs after {sink.ticks} ticks"
