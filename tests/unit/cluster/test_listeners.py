"""Detecting brokers that have stopped responding, just before a stop that relies on them."""

from collections.abc import Collection

import pytest

from kafka_rolling_restart.cluster.listeners import SESSION_S, Listeners, judge_answers
from kafka_rolling_restart.model.broker import RUNNING, Metrics, MetricsReading, Refusal
from tests.support.fakes.common import FakeClock


class FakeBrokers:
    """Brokers 1 to 3, which `Listeners` has already pinged once."""

    def __init__(self, unresponsive_ids: Collection[int] = ()) -> None:
        self.unresponsive_ids = set(unresponsive_ids)
        self.pings: list[list[int]] = []
        self.clock = FakeClock()
        self.response_time_s = 0.0
        self.refuses_connections = False
        self.listeners = Listeners(self.read, self.clock)
        self.listeners.learn([1, 2, 3])

    def read(self, ids: Collection[int], *, timeout: float = 30.0) -> dict[int, MetricsReading]:
        assert timeout <= 6
        self.last_timeout_s = timeout
        self.clock.sleep(self.response_time_s)
        self.pings.append(sorted(ids))
        metrics_by_id = {
            broker_id: None if broker_id in self.unresponsive_ids else Metrics(state=RUNNING)
            for broker_id in ids
        }
        return {
            broker_id: MetricsReading(
                asked_at=0,
                answered_at=0,
                metrics=metrics,
                reason="timed out",
                refusal=Refusal.NODE if self.refuses_connections else None,
            )
            for broker_id, metrics in metrics_by_id.items()
        }


def test_broker_that_stops_responding_is_reported() -> None:
    """Broker 1 is not reported, because only brokers 2 and 3 are checked."""
    brokers = FakeBrokers()
    assert brokers.listeners.unresponsive([2, 3]) == []

    brokers.unresponsive_ids = {1, 3}
    (reason,) = brokers.listeners.unresponsive([2, 3])
    assert "are not responding on their listeners: broker 3" in reason.text


def test_health_check_reports_a_listener_that_stopped_responding() -> None:
    """Broker 1 never responds. Broker 2 responds at first and then stops, so it is reported."""
    brokers = FakeBrokers(unresponsive_ids=[1])  # sends the first ping to brokers 1 to 3
    brokers.unresponsive_ids = {1, 2}
    (reason,) = judge_answers(brokers.listeners.ask([1, 2, 3]))
    expected_text = "broker 2 has stopped responding on its listener: timed out"

    assert reason.key == "serving 2"
    assert reason.text == expected_text
    assert reason.code == "not-serving"
    # Broker 1 is not pinged, because it has never responded and may be behind a firewall.
    # Broker 2 is pinged a second time, in case it was only in a GC pause.
    assert brokers.pings[-2:] == [[2, 3], [2]]


def test_timeout_adapts_to_the_usual_response_time() -> None:
    """The timeout starts at 5 s. It then becomes 3 s plus the fastest earlier response time."""
    brokers = FakeBrokers()
    for response_time_s, expected_timeout_s in ((1.5, 5.0), (0.5, 4.5), (1.0, 3.5), (0.0, 3.5)):
        brokers.response_time_s = response_time_s
        brokers.listeners.ask([1, 2, 3])
        assert brokers.last_timeout_s == expected_timeout_s


@pytest.mark.parametrize(
    "pinged_ids",
    [
        pytest.param([], id="no broker is pinged"),
        pytest.param([1, 2], id="one broker refuses the connection"),
    ],
)
def test_usual_response_time_is_measured_only_if_all_brokers_respond(pinged_ids) -> None:
    """A round of pings ends instantly, because it is empty or a connection is refused.

    The ping timeout adapts to the fastest round so far, but such a round must not shorten it.
    """
    brokers = FakeBrokers()
    brokers.unresponsive_ids = {2}
    brokers.refuses_connections = True  # a ping to a closed port fails instantly
    brokers.listeners.ask(pinged_ids)
    brokers.listeners.ask([1, 2, 3])

    assert brokers.last_timeout_s == 5.0  # still the initial timeout


def test_broker_that_never_responded_is_ignored_after_the_session_timeout() -> None:
    """Broker 3 misses its very first ping, and stays silent.

    It may have just died, and Kafka notices that only when its session expires (`SESSION_S`). The
    tool reports the broker until then. Afterwards, the tool assumes that a firewall blocks the
    pings, and ignores the silence.
    """
    brokers = FakeBrokers(unresponsive_ids=[3])
    brokers.clock.sleep(SESSION_S - 1)
    (reason,) = brokers.listeners.unresponsive([2, 3])
    assert reason.text.endswith("broker 3")

    brokers.listeners.learn([1, 2, 3])  # pings broker 3 again, which must not reset its timer
    brokers.clock.sleep(1)
    assert brokers.listeners.unresponsive([2, 3]) == []


def test_broker_is_probed_until_its_first_response() -> None:
    brokers = FakeBrokers(unresponsive_ids=[2])  # pings all three brokers

    brokers.listeners.learn([1, 2, 3])  # broker 2 still does not respond
    brokers.unresponsive_ids = set()
    brokers.listeners.learn([1, 2, 3])  # broker 2 responds
    brokers.listeners.learn([1, 2, 3])  # no ping is needed

    assert brokers.pings == [[1, 2, 3], [2], [2]]
