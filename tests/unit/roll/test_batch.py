"""Which brokers leave a batch, and what went wrong with the others, raised as one error."""

from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.errors import BrokerDown, EndedEarly
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.roll.each_broker import not_stopped, raise_all
from kafka_rolling_restart.roll.gate.clearance import _make_smaller

ONE, TWO, THREE = (Broker(place, f"n{place}") for place in (1, 2, 3))
DOWN = BrokerDown("broker 1 (n1) is DOWN", code="broker-down")
WITHOUT_EFFECT = EndedEarly("broker 2 (n2) still runs", code="stop-had-no-effect")


def test_most_severe_error_decides_the_result_of_a_batch() -> None:
    raise_all({}, ())
    for trouble, error, said in (
        ({ONE: DOWN}, BrokerDown, "^broker 1 .n1. is DOWN$"),
        (
            {TWO: WITHOUT_EFFECT, ONE: DOWN, THREE: DOWN},
            BrokerDown,  # whatever came first
            "^broker 1 .n1., broker 3 .n3. may be DOWN; something went wrong with broker 2 .n2..",
        ),
        (
            {TWO: WITHOUT_EFFECT, THREE: WITHOUT_EFFECT},
            EndedEarly,
            r"^Something went wrong with broker 2 .*, broker 3 .n3.. See",
        ),
        (
            {ONE: DOWN, TWO: BrokerDown("a neighbour is DOWN", code="broker-down")},
            BrokerDown,  # broker 2 itself is back
            "^a neighbour is DOWN. broker 1 .n1. may be DOWN. See",
        ),
        ({ONE: DOWN, TWO: ZeroDivisionError("a defect")}, ZeroDivisionError, "a defect"),
    ):
        with pytest.raises(error, match=said):
            raise_all(trouble, stopped=(ONE, THREE))


def test_unsent_stop_is_retried_only_if_nothing_worse_happened() -> None:
    with pytest.raises(EndedEarly) as ended:
        raise_all({ONE: EndedEarly("not sent", code="stop-not-sent"), TWO: WITHOUT_EFFECT}, ())
    assert ended.value.code == "stop-had-no-effect"


def test_not_stopped_message_uses_singular_and_plural() -> None:
    assert not_stopped([ONE]) == "broker 1 (n1) was not stopped"
    assert not_stopped([ONE, TWO]) == "broker 1 (n1), broker 2 (n2) were not stopped"


def test_shrunk_batch_keeps_the_stoppable_brokers_or_else_its_first() -> None:
    for stopping, allowed, kept in (
        ((TWO,), (ONE, TWO, THREE), [ONE, THREE]),
        ((), (ONE, TWO, THREE), [ONE]),
        ((ONE, TWO, THREE), (ONE, TWO, THREE), [ONE]),
        ((), (TWO, THREE), [TWO, THREE]),
    ):
        dropped: list[Broker] = []
        roll: Any = SimpleNamespace(
            marker=SimpleNamespace(remove=dropped.extend),
            report=SimpleNamespace(warn=lambda _text, code: None),
        )
        restarts: Any = {
            node: SimpleNamespace(blocker="it stops" if node in stopping else "")
            for node in (ONE, TWO, THREE)
        }
        assert [*_make_smaller(roll, restarts, "why", allowed)] == kept
        assert dropped == [node for node in restarts if node not in kept]
