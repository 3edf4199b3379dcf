"""The KRaft lock with real threads: exactly one of several concurrent runs acquires it."""

import os
import random
import threading
import time

import pytest

from kafka_rolling_restart.errors import LockHeld
from kafka_rolling_restart.registry.group_lock import GroupLock
from tests.support.effort import effort
from tests.support.fakes.groups import LockCluster

ROUNDS = int(os.environ.get("KRR_EXAMPLES", effort(30, full=200)))
JOIN_TIMEOUT_S = 60.0  # how long to wait for each thread, in real time


class LockContender:
    """A run that tries to acquire the lock in its own thread, and records the result."""

    def __init__(self, lock: GroupLock, delay_s: float) -> None:
        self.lock = lock
        self.has_lock = False
        self.error: LockHeld | None = None
        self.thread = threading.Thread(target=self._run, args=(delay_s,))

    def _run(self, delay_s: float) -> None:
        time.sleep(delay_s)
        try:
            self.lock.take()
            self.has_lock = True
        except LockHeld as error:
            self.error = error


@pytest.mark.parametrize(
    ("contender_count", "rounds"), effort([(5, ROUNDS // 3)], full=[(2, ROUNDS), (5, ROUNDS // 3)])
)
def test_exactly_one_of_several_concurrent_runs_gets_the_lock(
    contender_count: int, rounds: int
) -> None:
    rng = random.Random(16)
    for _ in range(rounds):
        cluster = LockCluster(delay=lambda: time.sleep(rng.choice((0, 0, 0.0005, 0.002))))
        contenders = []
        for index in range(contender_count):
            started_at = f"2026-01-01T10:00:0{rng.randrange(3)}+00:00"
            lock = cluster.lock(f"user{index}", since=started_at)
            contenders.append(LockContender(lock, delay_s=rng.choice((0, 0, 0.001, 0.004))))
        for contender in contenders:
            contender.thread.start()
        for contender in contenders:
            contender.thread.join(JOIN_TIMEOUT_S)

        winners = [contender for contender in contenders if contender.has_lock]
        errors = [str(contender.error) for contender in contenders if contender.error]
        assert len(winners) == 1
        assert len(errors) == contender_count - 1
        assert winners[0].lock.ensure_held() is False  # the lock did not have to be reacquired
        assert len(cluster.groups.members) == 1
        # Each error identifies the holder ("<user> on h"). On a heavily loaded machine, the group
        # may instead keep rebalancing until the attempt times out.
        assert all(" on h" in error or "still rebalancing" in error for error in errors)
        cluster.close()
