import threading
import time

import pytest

from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.parallel import THREADS
from kafka_rolling_restart.registry.base import Address
from kafka_rolling_restart.registry.kafka.client import PATIENCE_S, first_response
from tests.simulation.clock import WorldClock


class Servers:
    """Servers that answer with their name, unless the name begins with how they fail."""

    def __init__(self) -> None:
        self.asked: list[str] = []

    def ask(self, address: Address, timeout: float) -> str:
        name = address[0]
        self.asked.append(name)
        assert timeout > 0
        if name.startswith("frozen"):
            threading.Event().wait(timeout + 5)  # on a thread that nobody waits for
        if name.startswith("slow"):
            threading.Event().wait(PATIENCE_S / 5)
        if name.startswith("late"):
            threading.Event().wait(PATIENCE_S + 0.1)
        if name.startswith("down"):
            raise RegistryUnavailable(f"{name}: Connection refused", "Start it")
        if name.startswith("denied"):
            raise RegistryDenied("wrong password")
        return name


def test_first_response_wins_and_a_silent_server_delays_only_briefly() -> None:
    for names, answer, asked, longest in (
        (["a", "b"], "a", 1, PATIENCE_S),
        (["slow", "b"], "slow", 1, 4),  # as a login is
        (["down", "down", "c"], "c", 3, 2 * PATIENCE_S),  # each would cost it once
        (["frozen", "b", "c"], "b", 2, 4),
        (["late", "frozen"], "late", 2, 4),
        ([f"down{one}" for one in range(20)] + ["c"], "c", 21, 4),
        ([f"frozen{one}" for one in range(10)] + ["c", "d", "e"], "c", 11, 4),  # a whole rack
    ):
        servers, began = Servers(), time.monotonic()
        assert first_response([(name, 1) for name in names], servers.ask, 4, THREADS) == answer
        assert len(servers.asked) == asked and time.monotonic() - began < longest, names


def test_authentication_failure_is_raised_immediately() -> None:
    servers = Servers()
    with pytest.raises(RegistryDenied, match="wrong password"):
        first_response([("denied", 1), ("b", 1)], servers.ask, 5, THREADS)
    assert servers.asked == ["denied"]


def test_failure_of_all_servers_lists_each_reason_once_within_the_timeout() -> None:
    many = [f"down{one}" for one in range(25)]
    for names, limit, said in (
        (["down", "frozen", "down"], 0.3, "^down: Connection refused$"),
        (["frozen", "frozen"], 0.3, "^no broker responded within 0.3 s$"),
        (25 * ["frozen"], 0.3, "^no broker responded within 0.3 s$"),  # not all are asked
        (many, 5, "down19: Connection refused; and 5 more servers$"),  # a busy machine is slow
    ):
        began = time.monotonic()
        with pytest.raises(RegistryUnavailable, match=said) as none:
            first_response([(name, 1) for name in names], Servers().ask, limit, THREADS)
        assert (none.value.advice == "Start it") == ("down" in names[0])
        assert none.value.advice and time.monotonic() - began < 5


def test_a_slow_server_is_waited_for_though_the_last_one_has_failed() -> None:
    clock = WorldClock()

    def ask(address: Address, timeout: float) -> str:
        clock.sleep(3 if address[0] == "busy" else 0)
        return Servers().ask(address, timeout)

    assert first_response([("busy", 1), ("down", 1)], ask, 4, clock) == "busy"


def test_no_request_is_sent_after_the_deadline() -> None:
    clock, timeouts = WorldClock(), []

    def ask(_address: Address, timeout: float) -> None:
        timeouts.append(timeout)
        clock.sleep(timeout)
        raise RegistryUnavailable("no answer")

    with pytest.raises(RegistryUnavailable, match="^no answer$"):
        first_response([("frozen", 1)] * 25, ask, 0.125, clock)
    assert timeouts == pytest.approx([0.125, 0.075, 0.025])
