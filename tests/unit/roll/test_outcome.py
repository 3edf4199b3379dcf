"""What ended a run, and what was seen of the brokers: a table of exit statuses, codes and
commands."""

from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.errors import BrokerDown, EndedEarly, Interrupted, ProgramBug, Refused
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Fate, FinalState, Outcome
from kafka_rolling_restart.model.progress import Record
from kafka_rolling_restart.restart.broker_restart import NodeStatus
from kafka_rolling_restart.roll.outcome import ADVICE, conclude, fate_if_not_back

NODES = [Broker(number, f"n{number}", number) for number in (1, 2, 3)]
HOSTS: Any = {
    node.id: SimpleNamespace(start_by_hand=f"start {node.host}", status_by_hand=f"show {node.host}")
    for node in NODES
}
SIGTERM = Interrupted(15, "SIGTERM")
NOT_HEALTHY = "cluster-not-healthy"
UNHEALTHY = EndedEarly("unhealthy", code=NOT_HEALTHY)
DOWN = BrokerDown("broker 1 is DOWN", code="broker-down")
DEFECT = ProgramBug("a defect", code="defect")


def concluded(ended_by: Any, final: FinalState) -> Outcome:
    return conclude(ended_by, final, HOSTS, lambda ids: f"again {','.join(map(str, ids))}")


def final(text: str) -> FinalState:
    """Return what "restarted 1 2, pending 3, left 3, touched" says; "left" are the incomplete."""
    parts = [part.split() for part in text.split(", ") if part]
    brokers = {name: [NODES[int(broker_id) - 1] for broker_id in ids] for name, *ids in parts}
    incomplete, touched = tuple(brokers.pop("left", ())), brokers.pop("touched", None) is not None
    fates = {broker: Fate[name.upper()] for name in brokers for broker in brokers[name]}
    return FinalState(dict(sorted(fates.items(), key=lambda item: item[0].id)), incomplete, touched)


@pytest.mark.parametrize(
    ("ended_by", "text", "status", "code", "commands"),
    [
        (None, "restarted 1 2", 0, "done", ""),
        (None, "restarted 1, skipped 2", 0, "done", ""),
        (None, "", 0, "nothing-to-restart", ""),
        (Refused("no", code="not-confirmed"), "pending 1, left 1", 3, "not-confirmed", ""),
        (UNHEALTHY, "restarted 1, pending 2 3, left 2 3, touched", 4, NOT_HEALTHY, "again 2,3"),
        (UNHEALTHY, "restarted 1 2, pending 3, left 2 3, touched", 4, NOT_HEALTHY, "again 2,3"),
        (UNHEALTHY, "restarted 1, touched", 4, NOT_HEALTHY, ""),
        (UNHEALTHY, "pending 1, left 1", 3, NOT_HEALTHY, "again 1"),
        (UNHEALTHY, "skipped 1, left 1", 4, NOT_HEALTHY, "again 1"),
        (SIGTERM, "pending 1, left 1, touched", 143, "interrupted", "again 1"),
        (SIGTERM, "pending 1, left 1", 143, "interrupted", "again 1"),
        (SIGTERM, "restarted 1 2, touched", 143, "interrupted", ""),
        (SIGTERM, "stopped 1, pending 2, left 1 2", 5, "broker-left-stopped", "start n1"),
        (DOWN, "stopped 1, left 1", 5, "broker-down", "start n1"),
        (DOWN, "stopped 2, starting 1", 5, "broker-down", "start n2 show n1"),
        (DOWN, "start_failed 1 2, starting_anyway 3", 5, "broker-down", "show n1 show n2 show n3"),
        (SIGTERM, "starting 1", 5, "broker-left-stopped", "show n1"),
        (DOWN, "stopped 1, gone_again 2", 5, "broker-down", "start n1 start n2"),
        (SIGTERM, "restarted 1, gone_again 2", 5, "broker-failed-again", "start n2"),
        (UNHEALTHY, "stopped 2, gone_again 1", 5, "broker-left-stopped", "start n2 start n1"),
        (SIGTERM, "starting 1, replaced 2", 5, "broker-left-stopped", "start n2 show n1"),
        (UNHEALTHY, "gone_again 1, unknown 2", 5, "broker-failed-again", "start n1"),
        (UNHEALTHY, "unknown 1 2", 5, "broker-state-unknown", "start n1 start n2"),
        (SIGTERM, "stopped_by_others 2, unknown 1", 5, "stopped-by-others", "start n2"),
        (SIGTERM, "replaced 2, stopped_by_others 1", 5, "broker-failed-again", "start n2 start n1"),
        (DEFECT, "stopped 1", 1, "defect", "start n1"),
        (DEFECT, "unknown 1", 1, "defect", ""),
        (DEFECT, "restarted 1, pending 2, left 2", 1, "defect", ""),
    ],
)
def test_outcome_has_the_expected_exit_code_and_commands(
    ended_by: Any, text: str, status: int, code: str, commands: str
) -> None:
    outcome = concluded(ended_by, final(text))
    assert (outcome.status, outcome.code) == (status, code)
    assert " ".join(outcome.commands) == commands
    assert list(outcome.may_be_down) == final(text).may_be_down


def test_fate_of_a_broker_that_is_not_back_follows_its_status() -> None:
    for fate, ended_by, known in (
        (Fate.STARTING, DOWN, {"is_running": True}),
        (Fate.STARTING_ANYWAY, DOWN, {"is_running": True, "start_fails": True}),
        (Fate.START_FAILED, DOWN, {"start_fails": True}),
        # after a defect, another start was sent
        (Fate.START_SENT, DEFECT, {"is_running": True}),
        (Fate.START_SENT, DEFECT, {"start_fails": True}),
        (Fate.STARTING, DEFECT, {"is_starting": True}),
    ):
        commands = SimpleNamespace(may_start=True)
        restart: Any = SimpleNamespace(commands=commands, status=NodeStatus(**known))
        assert fate_if_not_back(Record(NODES[0]), restart, ended_by) is fate
    # the stop command of another broker stopped it
    assert fate_if_not_back(Record(NODES[0]), None, DOWN) is Fate.STOPPED


def test_final_message_lists_every_possibly_down_broker_and_no_command() -> None:
    for text in (
        *(f"{fate.name.lower()} 1 2 3" for fate in ADVICE),
        "stopped 1, gone_again 2 3",
        "stopped 3, starting 1, start_sent 2",
        "gone_again 1, stopped_by_others 2 3",
    ):
        line = concluded(SIGTERM, final(text)).message
        assert all(str(broker) in line for broker in NODES)
        assert "start n1" not in line and "again" not in line.replace("cluster again", "")


def test_final_message_lists_the_remaining_brokers() -> None:
    for ended_by, text, part in (
        (
            UNHEALTHY,
            "restarted 2, pending 3, left 2 3, touched",
            "restarts broker 2 (n2) again",
        ),
        (SIGTERM, "pending 1, left 1", "no broker was touched"),
        (SIGTERM, "pending 1, left 1, touched", "no broker was stopped, but tasks were run"),
        (
            SIGTERM,
            "restarted 1, pending 2, left 2, touched",
            "every broker that was stopped is back. To restart the remaining brokers, run the",
        ),
        (SIGTERM, "restarted 1, touched", "none are left to restart, and the final health"),
        (UNHEALTHY, "restarted 1, touched", "unhealthy. No broker is left to restart"),
        (
            EndedEarly("late", code="window-over"),
            "restarted 1, pending 2, left 2, touched",
            "late. In the next window, run the command below",
        ),
        (
            BrokerDown("broker 2 (n2) is DOWN. broker 1 (n1) has since come back"),
            "gone_again 1, stopped 2",
            "broker 1 (n1) left the cluster again",
        ),
        (
            BrokerDown("broker 2 (n2) is DOWN", node_ids=[2]),
            "stopped 1 2",
            ". broker 1 (n1) may be DOWN",
        ),
        (
            EndedEarly("broker 2 (n2) lags", node_ids=[2]),
            "stopped 2",
            ". broker 2 (n2) may be DOWN",
        ),
        (None, "restarted 1, skipped 2", "1 of them outside this run"),
        (None, "skipped 1", "the 1 broker in the plan was restarted (1 of them outside this run)"),
    ):
        assert part in concluded(ended_by, final(text)).message
