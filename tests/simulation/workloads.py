"""The applications of a shared cluster, which start and stop for their own reasons.

All rates and shares here are assumptions, not measurements from production.
"""

import math
from random import Random

from tests.simulation.clients import RECORDS_PER_BATCH, Buffer
from tests.support.strict import StrictAttributes

HOUR_S = 3600
APPLICATION_COUNTS = (3, 8, 20)
TOPICS_PER_APPLICATION = (1, 1, 1, 2, 3)
PARTITION_COUNTS = (1, 3, 6, 12, 24)
RECORDS_PER_S = (0.02, 2000.0)  # the range for a topic's rate, which is drawn log-uniformly
SHARE_OF_JOBS = 0.2  # a batch job runs for 2 to 20 minutes in each hour
SHARE_WITHOUT_KEYS = 0.4
DEPLOY_EVERY_S = 2 * HOUR_S  # a deployment pauses an application for 20 s to 2 minutes
CONSUMER_KINDS = ("steady",) * 5 + ("every minute", "checkpoints", "scales to zero", "lags", "job")


class Timetable(StrictAttributes):
    """An application runs for ``on_s`` of every ``period_s``."""

    def __init__(self, period_s, on_s, random):
        self._period_s = period_s
        self._on_s = on_s
        self._phase = random.uniform(0, period_s)

    def runs(self, second):
        return (second + self._phase) % self._period_s < self._on_s


def _with_deploys(random):
    return Timetable(DEPLOY_EVERY_S, DEPLOY_EVERY_S - random.uniform(20, 120), random)


def _hourly(random):
    return Timetable(HOUR_S, random.uniform(120, 1200), random)


class Producer(StrictAttributes):
    """A producer whose load varies by 50% in either direction over about ten minutes.

    Its keys are skewed. Without keys, it fills a batch for one partition, and then picks another.
    """

    def __init__(self, logs, timetable, random):
        self._random = random
        self._timetable = timetable
        self._buffers = [Buffer(log) for log in logs]
        self._rate = math.exp(random.uniform(*map(math.log, RECORDS_PER_S)))
        self._has_keys = random.random() >= SHARE_WITHOUT_KEYS
        weights = [random.lognormvariate(0, 1) for _ in logs]
        self._shares = [weight / sum(weights) for weight in weights]
        self._phase = random.uniform(0, 2 * math.pi)
        self._current = random.randrange(len(logs))
        self._room_in_batch = random.randint(1, RECORDS_PER_BATCH)

    def work(self, second):
        rate = self._rate * (1 + 0.5 * math.sin(second / 100 + self._phase))
        if not self._timetable.runs(second):
            rate = 0
        if self._has_keys:
            records = [self._draw(rate * share) for share in self._shares]
        else:
            records = self._fill_batches(self._draw(rate))
        for buffer, count in zip(self._buffers, records, strict=True):
            buffer.send(count)

    def _draw(self, mean):
        return int(2 * mean * self._random.random() + self._random.random())

    def _fill_batches(self, count):
        records = [0] * len(self._buffers)
        while count >= self._room_in_batch:
            records[self._current] += self._room_in_batch
            count -= self._room_in_batch
            self._current = self._random.randrange(len(records))
            self._room_in_batch = RECORDS_PER_BATCH
        records[self._current] += count
        self._room_in_batch -= count
        return records


def _add_consumer(clients, topic, deploys, random):
    kind = random.choice(CONSUMER_KINDS)
    commit_s = {"every minute": 60, "checkpoints": random.choice((120, 300))}.get(kind, 5)
    group = clients.add_group(f"{topic} {kind} {len(clients.groups)}", topic, commit_s)
    timetable = deploys
    if kind == "job":
        timetable = _hourly(random)
    elif kind == "scales to zero":
        timetable = Timetable(random.uniform(600, 900), 300, random)
    work = lagging(group, clients.topics[topic]) if kind == "lags" else group.work

    def work_if_running(second):
        if timetable.runs(second):
            work(second)

    group.work = work_if_running


def lagging(group, logs):
    """Put a consumer group far behind, and return a function that simulates one second of it.

    The group reads one partition at a time, and moves to the next partition every minute.
    """
    for log in logs:
        log.end += 1_000_000

    def work(second):
        log = logs[second // 60 % len(logs)]
        if second % 5 == 0 and log.is_reachable:
            group.committed = {**group.committed, log.id: group.committed[log.id] + 100}

    return work


def commit_only_if(group, may_commit):
    """Let a group's offset on a partition move only if ``may_commit(log, second)``."""
    original_work = group.work

    def work(second):
        kept = {
            log.id: group.committed[log.id] for log in group._logs if not may_commit(log, second)
        }
        original_work(second)
        group.committed = {**group.committed, **kept}

    group.work = work


def add_mixed_workload(clients, seed):
    """Replace the default applications with random ones, which depend only on the seed."""
    random = Random(seed)
    clients._producers = ()
    clients.groups.clear()
    for application in range(random.choice(APPLICATION_COUNTS)):
        deploys = _with_deploys(random)
        timetable = _hourly(random) if random.random() < SHARE_OF_JOBS else deploys
        for number in range(random.choice(TOPICS_PER_APPLICATION)):
            topic = f"app{application}-{number}"
            logs = clients.add_topic(topic, random.choice(PARTITION_COUNTS))
            clients.add_producer(Producer(logs, timetable, random))
            for _ in range(random.choice((0, 1, 1, 2))):
                _add_consumer(clients, topic, deploys, random)
