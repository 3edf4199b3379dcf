"""Which brokers do not answer any more, right before others are stopped that rely on them."""

from collections.abc import Collection

from kafka_rolling_restart.cluster.listeners import SESSION_S, Listeners, judge_answers
from kafka_rolling_restart.model.broker import RUNNING, Metrics, MetricsReading, Refusal
from tests.support.fakes.common import FakeClock


class Brokers:
    """Brokers of which some do not answer."""

    def __init__(self, *silent: int) -> None:
        self.silent = set(silent)
        self.asked: list[list[int]] = []
        self.clock = FakeClock()
        self.takes, self.refuse = 0.0, False
        self.listeners = Listeners(self.read, self.clock)
        self.listeners.learn([1, 2, 3])

    def read(self, ids: Collection[int], *, timeout: float = 30.0) -> dict[int, MetricsReading]:
        assert timeout <= 6
        self.limit = timeout
        self.clock.sleep(self.takes)
        self.asked.append(sorted(ids))
        serving = {one: None if one in self.silent else Metrics(RUNNING) for one in ids}
        return {
            one: MetricsReading(
                0,
                0,
                metrics=metrics,
                reason="timed out",
                refusal=Refusal.NODE if self.refuse else None,
            )
            for one, metrics in serving.items()
        }


def test_broker_that_stops_responding_is_reported() -> None:
    brokers = Brokers()
    assert brokers.listeners.unresponsive([2, 3]) == []
    brokers.silent = {1, 3}
    (reason,) = brokers.listeners.unresponsive([2, 3])
    assert "are not responding on their listeners: broker 3" in reason.text


def test_health_check_reports_a_listener_that_stopped_responding() -> None:
    brokers = Brokers(1)
    brokers.silent = {1, 2}
    (reason,) = judge_answers(brokers.listeners.ask([1, 2, 3]))
    text = "broker 2 has stopped responding on its listener: timed out"
    assert (reason.key, reason.text, reason.code) == ("serving 2", text, "not-serving")
    assert brokers.asked[-2:] == [[2, 3], [2]]  # the first may be behind a firewall


def test_timeout_adapts_to_the_usual_response_time() -> None:
    brokers = Brokers()
    for takes, limit in ((1.5, 5.0), (0.5, 4.5), (1.0, 3.5), (0.0, 3.5)):
        brokers.takes = takes
        brokers.listeners.ask([1, 2, 3])
        assert brokers.limit == limit


def test_usual_response_time_is_measured_only_if_all_brokers_respond() -> None:
    for asked in [], [1, 2]:
        brokers = Brokers()
        brokers.silent, brokers.refuse = {2}, True  # its port is closed, which shows at once
        brokers.listeners.ask(asked)
        brokers.listeners.ask([1, 2, 3])
        assert brokers.limit == 5.0


def test_broker_that_never_responded_is_ignored_after_the_session_timeout() -> None:
    brokers = Brokers(3)
    brokers.clock.sleep(SESSION_S - 1)
    (reason,) = brokers.listeners.unresponsive([2, 3])  # it may have died right before it was asked
    assert reason.text.endswith("broker 3")
    brokers.listeners.learn([1, 2, 3])
    brokers.clock.sleep(1)
    assert brokers.listeners.unresponsive([2, 3]) == []


def test_broker_is_probed_until_its_first_response() -> None:
    brokers = Brokers(2)
    for silent in {2}, set(), set():
        brokers.silent = silent
        brokers.listeners.learn([1, 2, 3])
    assert brokers.asked == [[1, 2, 3], [2], [2]]
