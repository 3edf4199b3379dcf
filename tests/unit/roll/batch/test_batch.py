"""How a batch is shrunk, and how the errors of its brokers are combined into one."""

from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.errors import BrokerDown, EndedEarly
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.roll.each_broker import not_stopped, raise_all
from kafka_rolling_restart.roll.gate.clearance import _make_smaller

BROKER_1, BROKER_2, BROKER_3 = (Broker(broker_id, f"n{broker_id}") for broker_id in (1, 2, 3))
BROKER_DOWN = BrokerDown("broker 1 (n1) is DOWN", code="broker-down")
STOP_HAD_NO_EFFECT = EndedEarly("broker 2 (n2) still runs", code="stop-had-no-effect")


def test_batch_without_errors_raises_nothing() -> None:
    raise_all(errors={}, stopped=())


@pytest.mark.parametrize(
    ("errors", "expected_type", "expected_pattern"),
    [
        pytest.param(
            {BROKER_1: BROKER_DOWN}, BrokerDown, "^broker 1 .n1. is DOWN$", id="single error"
        ),
        pytest.param(
            {BROKER_2: STOP_HAD_NO_EFFECT, BROKER_1: BROKER_DOWN, BROKER_3: BROKER_DOWN},
            BrokerDown,
            "^broker 1 .n1., broker 3 .n3. may be DOWN; something went wrong with broker 2 .n2..",
            id="a broker that is down outranks an earlier error",
        ),
        pytest.param(
            {BROKER_2: STOP_HAD_NO_EFFECT, BROKER_3: STOP_HAD_NO_EFFECT},
            EndedEarly,
            r"^Something went wrong with broker 2 .*, broker 3 .n3.. See",
            id="no broker is down",
        ),
        pytest.param(
            {
                BROKER_1: BROKER_DOWN,
                BROKER_2: BrokerDown("a neighbour is DOWN", code="broker-down"),
            },
            BrokerDown,
            "^a neighbour is DOWN. broker 1 .n1. may be DOWN. See",
            id="broker 2 is back, but its neighbour is down",
        ),
        pytest.param(
            {BROKER_1: BROKER_DOWN, BROKER_2: ZeroDivisionError("a defect")},
            ZeroDivisionError,
            "a defect",
            id="an internal error outranks all others",
        ),
    ],
)
def test_most_severe_error_decides_the_result_of_a_batch(
    errors, expected_type, expected_pattern
) -> None:
    with pytest.raises(expected_type, match=expected_pattern):
        raise_all(errors=errors, stopped=(BROKER_1, BROKER_3))


def test_unsent_stop_is_retried_only_if_nothing_worse_happened() -> None:
    """The caller retries a batch only if its combined error has the code "stop-not-sent"."""
    with pytest.raises(EndedEarly) as raised:
        raise_all(
            errors={
                BROKER_1: EndedEarly("not sent", code="stop-not-sent"),
                BROKER_2: STOP_HAD_NO_EFFECT,
            },
            stopped=(),
        )
    assert raised.value.code == "stop-had-no-effect"


def test_not_stopped_message_uses_singular_and_plural() -> None:
    assert not_stopped([BROKER_1]) == "broker 1 (n1) was not stopped"
    assert not_stopped([BROKER_1, BROKER_2]) == "broker 1 (n1), broker 2 (n2) were not stopped"


@pytest.mark.parametrize(
    ("blocked_brokers", "allowed_brokers", "expected_batch"),
    [
        pytest.param(
            (BROKER_2,),
            (BROKER_1, BROKER_2, BROKER_3),
            [BROKER_1, BROKER_3],
            id="one broker is blocked",
        ),
        pytest.param(
            (), (BROKER_1, BROKER_2, BROKER_3), [BROKER_1], id="no specific broker is blocked"
        ),
        pytest.param(
            (BROKER_1, BROKER_2, BROKER_3),
            (BROKER_1, BROKER_2, BROKER_3),
            [BROKER_1],
            id="all are blocked",
        ),
        pytest.param((), (BROKER_2, BROKER_3), [BROKER_2, BROKER_3], id="only two are allowed"),
    ],
)
def test_shrunk_batch_keeps_the_stoppable_brokers_or_else_its_first(
    blocked_brokers, allowed_brokers, expected_batch
) -> None:
    """Brokers 1 to 3 can no longer be stopped together, so their batch must shrink.

    It keeps the ``allowed_brokers``, except for the ``blocked_brokers``, which another process is
    already stopping. If that leaves none or all three, only broker 1 is kept.
    """
    removed_from_marker: list[Broker] = []
    roll: Any = SimpleNamespace(
        marker=SimpleNamespace(remove=removed_from_marker.extend),
        report=SimpleNamespace(warn=lambda _text, code: None),
    )
    restarts: Any = {
        node: SimpleNamespace(blocker="it stops" if node in blocked_brokers else "")
        for node in (BROKER_1, BROKER_2, BROKER_3)
    }
    smaller_batch = _make_smaller(roll, restarts, blocker="why", allowed=allowed_brokers)

    assert list(smaller_batch) == expected_batch
    assert removed_from_marker == [node for node in restarts if node not in expected_batch]
