"""Whether brokers respond on their listeners, at each health check and right before a stop.

A broker that was killed stays a member, with its replicas in the ISR, until its session expires 9
to 18 s later. Its listener closes at once. A broker whose heap is full pauses for seconds, again
and again, and the cluster may never notice.
"""

from collections.abc import Collection, Mapping
from typing import Protocol

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.gc_pauses import LONGEST_PAUSE_S, POLL_S, Pauses
from kafka_rolling_restart.model.broker import SESSION_S, MetricsReading
from kafka_rolling_restart.model.verdict import Reason, some
from kafka_rolling_restart.rules.liveness import is_paused

MAX_USUAL_PING_S = 2.0  # the most that is treated as usual for pinging all brokers
PAUSE_THRESHOLD_S = 3.0  # a ping that takes this much longer is a pause; a lost packet costs 1 s
WATCH_AFTER_PAUSE_S = 4.0  # with a full heap, the next pause begins within this time
NOT_SERVING = "not-serving"


class ReadMany(Protocol):
    """Pings several nodes at the same time. Never raises."""

    def __call__(
        self, ids: Collection[int], *, timeout: float = ...
    ) -> dict[int, MetricsReading]: ...


def judge_answers(answers: Mapping[int, MetricsReading]) -> list[Reason]:
    """Return which brokers have stopped responding, according to `Listeners.ask`."""
    return [
        Reason(
            f"serving {broker_id}",
            f"broker {broker_id} has stopped responding on its listener: {answer.reason}",
            code=NOT_SERVING,
        )
        for broker_id, answer in answers.items()
        if answer.metrics is None
    ]


class Listeners:
    """Pings the brokers whose listeners have responded during this run.

    A broker that has never responded may be behind a firewall, so its metrics decide. The exception
    is the time right after its first ping, when it may just have died.
    """

    def __init__(self, read_many: ReadMany | None, clock: Clock) -> None:
        self._read_many = read_many
        self._clock = clock
        self.pauses = Pauses(clock)
        self._first_asked: dict[int, float] = {}
        self._reached: frozenset[int] = frozenset()
        self.unreached: dict[int, str] = {}  # why each of the others failed at the last `learn`
        self._usual_s = MAX_USUAL_PING_S  # the shortest time in which all have responded

    @property
    def reached(self) -> frozenset[int]:
        """The brokers whose listeners have responded during this run."""
        return self._reached

    @property
    def limit_s(self) -> float:
        """The timeout of a ping, in a health check and before a stop alike."""
        return PAUSE_THRESHOLD_S + self._usual_s

    def ask(self, brokers: Collection[int]) -> dict[int, MetricsReading]:
        """Ping those of these brokers that have responded before. A health check does this first,
        because a request with a longer timeout would outlast a pause and hide it.

        A broker that is in a single pause is waited for, and then watched for another one.
        """
        asked = self._reached.intersection(brokers)
        began = self._clock.now()
        limit = self.limit_s
        answers = self._read(asked, limit)
        if answers and all(answer.metrics for answer in answers.values()):
            self._usual_s = min(self._usual_s, self._clock.now() - began)
        paused = [node for node, answer in answers.items() if is_paused(answer)]
        single = [node for node in paused if self.pauses.is_single(node, began)]
        answers |= self._outlast(single, limit)
        self.pauses.note(*paused)
        return answers

    def pausing_again(self, brokers: Collection[int]) -> list[Reason]:
        """Watch brokers that may just have paused. Return which of them pause again."""
        return judge_answers(self._outlast(self._reached.intersection(brokers), LONGEST_PAUSE_S))

    def _outlast(self, paused: Collection[int], silent_s: float) -> dict[int, MetricsReading]:
        """Wait for the end of a pause that has lasted ``silent_s``, then watch for the next one.
        Return the last answers."""
        answers = self._read(paused, max(LONGEST_PAUSE_S - silent_s, PAUSE_THRESHOLD_S))
        until = self._clock.now() + WATCH_AFTER_PAUSE_S
        while self._clock.now() < until:
            resumed = [node for node, answer in answers.items() if answer.metrics]
            if not resumed:
                break
            self._clock.sleep(POLL_S)
            answers |= self._read(resumed, self.limit_s)
        return answers

    def learn(self, brokers: Collection[int]) -> None:
        """Ping the brokers that have not responded yet. Call this while the cluster is healthy."""
        silent = frozenset(brokers) - self._reached
        self._new(silent)
        answers = self._read(silent, self.limit_s)
        self._reached |= {node for node, answer in answers.items() if answer.metrics}
        self.unreached = {node: answers[node].reason for node in answers.keys() - self._reached}

    def _new(self, brokers: Collection[int]) -> frozenset[int]:
        """Return the brokers whose first ping is now, or less than a session ago."""
        now = self._clock.now()
        first_asked = {broker: self._first_asked.setdefault(broker, now) for broker in brokers}
        return frozenset(broker for broker, at in first_asked.items() if at > now - SESSION_S)

    def unresponsive(self, brokers: Collection[int]) -> list[Reason]:
        """Return a reason if any of these brokers has stopped responding, or has never responded
        and may just have died."""
        asked = (self._reached | self._new(brokers)).intersection(brokers)
        answers = self._read(asked, self.limit_s)
        answering = {node for node, answer in answers.items() if answer.metrics}
        self._reached |= answering
        silent = answers.keys() - answering
        if not silent:
            return []
        named = some(", ", [f"broker {broker_id}" for broker_id in sorted(silent)], "brokers")
        text = (
            f"partitions would rely on brokers that are not responding on their listeners: {named}"
        )
        are_paused = all(is_paused(answers[node]) for node in silent)
        is_over = are_paused and not judge_answers(self._outlast(silent, self.limit_s))
        return [Reason("listeners", text, code=NOT_SERVING, is_transient=is_over)]

    def _read(self, ids: Collection[int], timeout: float) -> dict[int, MetricsReading]:
        return self._read_many(ids, timeout=timeout) if self._read_many and ids else {}
