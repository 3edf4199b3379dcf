import threading
import time

import pytest

from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.parallel import THREADS
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.client import PATIENCE_S, first_response
from tests.simulation.clock import WorldClock


class FakeServers:
    """Servers that respond with their name. A prefix such as "down" or "slow" selects a fault."""

    def __init__(self) -> None:
        self.queried_names: list[str] = []

    def ask(self, address: Address, timeout: float) -> str:
        name = address[0]
        self.queried_names.append(name)
        assert timeout > 0
        if name.startswith("frozen"):
            # This blocks only a background thread, which is never joined.
            threading.Event().wait(timeout + 5)
        if name.startswith("slow"):
            threading.Event().wait(PATIENCE_S / 5)
        if name.startswith("late"):
            threading.Event().wait(PATIENCE_S + 0.1)
        if name.startswith("down"):
            raise RegistryUnavailable(f"{name}: Connection refused", "Start it")
        if name.startswith("denied"):
            raise RegistryDenied("wrong password")
        return name


@pytest.mark.parametrize(
    ("names", "expected_response", "expected_requests", "max_duration_s"),
    [
        pytest.param(["a", "b"], "a", 1, PATIENCE_S, id="first server responds"),
        pytest.param(["slow", "b"], "slow", 1, 4, id="first server is slow to authenticate"),
        pytest.param(
            ["down", "down", "c"], "c", 3, 2 * PATIENCE_S, id="refused connections add no delay"
        ),
        pytest.param(["frozen", "b", "c"], "b", 2, 4, id="first server is frozen"),
        pytest.param(["late", "frozen"], "late", 2, 4, id="late response is still used"),
        pytest.param(
            [f"down{number}" for number in range(20)] + ["c"],
            "c",
            21,
            4,
            id="many servers are down",
        ),
        pytest.param(
            [f"frozen{number}" for number in range(10)] + ["c", "d", "e"],
            "c",
            11,
            4,
            id="a whole rack is frozen",
        ),
    ],
)
def test_first_response_wins_and_a_silent_server_delays_only_briefly(
    names, expected_response, expected_requests, max_duration_s
):
    """Each fake server behaves as its name says, and responds with its name. The next server is
    queried after a failure, or after at most PATIENCE_S without a response."""
    servers = FakeServers()
    started_at = time.monotonic()
    addresses = [(name, 1) for name in names]

    response = first_response(addresses, servers.ask, timeout=4, threads=THREADS)

    assert response == expected_response
    assert len(servers.queried_names) == expected_requests, names
    assert time.monotonic() - started_at < max_duration_s, names


def test_authentication_failure_is_raised_immediately() -> None:
    """The fake server named "denied" rejects the password. Server "b" would respond."""
    servers = FakeServers()
    with pytest.raises(RegistryDenied, match="wrong password"):
        first_response([("denied", 1), ("b", 1)], servers.ask, timeout=5, threads=THREADS)
    assert servers.queried_names == ["denied"]


@pytest.mark.parametrize(
    ("names", "timeout", "expected_message"),
    [
        pytest.param(
            ["down", "frozen", "down"], 0.3, "^down: Connection refused$", id="duplicate reasons"
        ),
        pytest.param(
            ["frozen", "frozen"], 0.3, "^no broker responded within 0.3 s$", id="all frozen"
        ),
        pytest.param(
            25 * ["frozen"],
            0.3,
            "^no broker responded within 0.3 s$",
            id="timeout before all are queried",
        ),
        pytest.param(
            [f"down{number}" for number in range(25)],
            5,
            "down19: Connection refused; and 5 more servers$",
            id="long list, with time for a busy test machine",
        ),
    ],
)
def test_failure_of_all_servers_lists_each_reason_once_within_the_timeout(
    names, timeout, expected_message
):
    """A "down" server refuses the connection with the advice "Start it". A "frozen" one hangs."""
    started_at = time.monotonic()
    with pytest.raises(RegistryUnavailable, match=expected_message) as raised:
        first_response([(name, 1) for name in names], FakeServers().ask, timeout, THREADS)

    # The advice from a server that is down is passed on. A timeout has its own advice.
    has_down_server = "down" in names[0]
    assert (raised.value.advice == "Start it") == has_down_server
    assert raised.value.advice
    assert time.monotonic() - started_at < 5


def test_slow_server_is_awaited_after_the_last_server_has_failed() -> None:
    clock = WorldClock()

    def ask(address: Address, timeout: float) -> str:
        clock.sleep(3 if address[0] == "busy" else 0)
        return FakeServers().ask(address, timeout)

    assert first_response([("busy", 1), ("down", 1)], ask, timeout=4, threads=clock) == "busy"


def test_no_request_is_sent_after_the_deadline() -> None:
    clock = WorldClock()
    timeouts = []

    def ask(_address: Address, timeout: float) -> None:
        timeouts.append(timeout)
        clock.sleep(timeout)
        raise RegistryUnavailable("no answer")

    with pytest.raises(RegistryUnavailable, match="^no answer$"):
        first_response([("frozen", 1)] * 25, ask, timeout=0.125, threads=clock)
    # A request starts every 0.05 s, and gets the time that remains until the deadline.
    assert timeouts == pytest.approx([0.125, 0.075, 0.025])


@pytest.mark.parametrize("count", range(4, 9))
def test_earliest_server_wins_among_responses_that_arrive_together(count):
    """A set of futures has another order in each run, and a schedule would not replay exactly."""
    clock = WorldClock()
    responds_at = clock.now() + 20

    def ask(address, _timeout):
        clock.sleep(responds_at - clock.now())
        return address

    addresses = [("127.0.0.1", 9092 + number) for number in range(count)]
    response = clock.start_thread(lambda: first_response(addresses, ask, 60.0, clock))

    assert response.result() == addresses[0]
