"""The tool's real lock, wrapped to record when it is held and which recovery marker is written."""

from collections.abc import Sequence
from contextlib import ExitStack, suppress
from typing import TYPE_CHECKING

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.registry.base import RunLock
from tests.simulation.clock import Killed
from tests.support.strict import StrictAttributes

if TYPE_CHECKING:
    from tests.simulation.world import World

HOLDER: dict[str, object] = {"user": "ann", "host": "here", "pid": 7, "since": "2026-01-01"}


class RecordingLock(StrictAttributes):
    def __init__(self, world: "World", marker: str | None = "") -> None:
        self._world = world
        self._clock = world.clock
        # The lock was lost at some point between these two times.
        self.lost_between: tuple[float, float] | None = None
        self.held_at = 0.0  # when the lock was last confirmed to be ours
        self.marker = marker  # the recovery marker, or None if it could not be written
        self._holding = ExitStack()
        self._lock: RunLock = self._holding.enter_context(world.registry.lock(HOLDER))
        self.loss = self._lock.loss

    def ensure_held(self) -> bool:
        was_reacquired = self._lock.ensure_held()
        if was_reacquired:
            self.lost_between = (self.held_at, self._clock.now())
        self.held_at = self._clock.now()
        return was_reacquired

    def show(self, brokers: Sequence[Broker]) -> None:
        self._lock.show(brokers)

    def write_marker(self, text: str) -> None:
        self.marker = None
        self._lock.write_marker(text)
        self._clock.sleep(self._world.schedule.marker_write_s)
        self.marker = text

    def release(self) -> None:
        """Release the lock. If the tool was killed, the release may be left incomplete."""
        with suppress(Killed):
            self._holding.close()
