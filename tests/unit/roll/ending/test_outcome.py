"""The exit code, message and commands that follow from a run's error and its brokers' states."""

from collections.abc import Sequence
from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.errors import BrokerDown, EndedEarly, Interrupted, ProgramBug, Refused
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Fate, FinalState, Outcome
from kafka_rolling_restart.model.progress import Record
from kafka_rolling_restart.restart.broker_restart import NodeStatus
from kafka_rolling_restart.roll.ending.outcome import ADVICE, conclude, fate_if_not_back

NODES = [Broker(number, f"n{number}", rack=number) for number in (1, 2, 3)]
HOSTS: Any = {
    node.id: SimpleNamespace(start_by_hand=f"start {node.host}", status_by_hand=f"show {node.host}")
    for node in NODES
}
SIGTERM = Interrupted(15, "SIGTERM")
NOT_HEALTHY = "cluster-not-healthy"
UNHEALTHY = EndedEarly("unhealthy", code=NOT_HEALTHY)
BROKER_DOWN = BrokerDown("broker 1 is DOWN", code="broker-down")
INTERNAL_ERROR = ProgramBug("a defect", code="defect")


def outcome_of(ended_by: Any, state: FinalState) -> Outcome:
    return conclude(ended_by, state, HOSTS, lambda ids: f"again {','.join(map(str, ids))}")


def final_state(
    incomplete: Sequence[int] = (), touched: bool = False, **ids_by_fate: Sequence[int]
) -> FinalState:
    """Build a final state from broker ids.

    Each extra keyword names a `Fate` in lower case, and lists the brokers that have that fate.
    """
    fates = {}
    for node in NODES:
        for fate_name, ids in ids_by_fate.items():
            if node.id in ids:
                fates[node] = Fate[fate_name.upper()]
    incomplete_nodes = tuple(node for node in NODES if node.id in incomplete)
    return FinalState(fates, incomplete_nodes, touched)


@pytest.mark.parametrize(
    ("ended_by", "state", "expected_exit_code", "expected_code", "expected_commands"),
    [
        (None, final_state(restarted=[1, 2]), 0, "done", ""),
        (None, final_state(restarted=[1], skipped=[2]), 0, "done", ""),
        (None, final_state(), 0, "nothing-to-restart", ""),
        (
            Refused("no", code="not-confirmed"),
            final_state(pending=[1], incomplete=[1]),
            3,
            "not-confirmed",
            "",
        ),
        (
            UNHEALTHY,
            final_state(restarted=[1], pending=[2, 3], incomplete=[2, 3], touched=True),
            4,
            NOT_HEALTHY,
            "again 2,3",
        ),
        (
            UNHEALTHY,
            final_state(restarted=[1, 2], pending=[3], incomplete=[2, 3], touched=True),
            4,
            NOT_HEALTHY,
            "again 2,3",
        ),
        (UNHEALTHY, final_state(restarted=[1], touched=True), 4, NOT_HEALTHY, ""),
        (UNHEALTHY, final_state(pending=[1], incomplete=[1]), 3, NOT_HEALTHY, "again 1"),
        (UNHEALTHY, final_state(skipped=[1], incomplete=[1]), 4, NOT_HEALTHY, "again 1"),
        (
            SIGTERM,
            final_state(pending=[1], incomplete=[1], touched=True),
            143,
            "interrupted",
            "again 1",
        ),
        (SIGTERM, final_state(pending=[1], incomplete=[1]), 143, "interrupted", "again 1"),
        (SIGTERM, final_state(restarted=[1, 2], touched=True), 143, "interrupted", ""),
        (
            SIGTERM,
            final_state(stopped=[1], pending=[2], incomplete=[1, 2]),
            5,
            "broker-left-stopped",
            "start n1",
        ),
        (BROKER_DOWN, final_state(stopped=[1], incomplete=[1]), 5, "broker-down", "start n1"),
        (BROKER_DOWN, final_state(stopped=[2], starting=[1]), 5, "broker-down", "start n2 show n1"),
        (
            BROKER_DOWN,
            final_state(start_failed=[1, 2], starting_anyway=[3]),
            5,
            "broker-down",
            "show n1 show n2 show n3",
        ),
        (SIGTERM, final_state(starting=[1]), 5, "broker-left-stopped", "show n1"),
        (
            BROKER_DOWN,
            final_state(stopped=[1], gone_again=[2]),
            5,
            "broker-down",
            "start n1 start n2",
        ),
        (SIGTERM, final_state(restarted=[1], gone_again=[2]), 5, "broker-failed-again", "start n2"),
        (
            UNHEALTHY,
            final_state(stopped=[2], gone_again=[1]),
            5,
            "broker-left-stopped",
            "start n2 start n1",
        ),
        (
            SIGTERM,
            final_state(starting=[1], replaced=[2]),
            5,
            "broker-left-stopped",
            "start n2 show n1",
        ),
        (UNHEALTHY, final_state(gone_again=[1], unknown=[2]), 5, "broker-failed-again", "start n1"),
        (UNHEALTHY, final_state(unknown=[1, 2]), 5, "broker-state-unknown", "start n1 start n2"),
        (
            SIGTERM,
            final_state(stopped_by_others=[2], unknown=[1]),
            5,
            "stopped-by-others",
            "start n2",
        ),
        (
            SIGTERM,
            final_state(replaced=[2], stopped_by_others=[1]),
            5,
            "broker-failed-again",
            "start n2 start n1",
        ),
        (INTERNAL_ERROR, final_state(stopped=[1]), 1, "defect", "start n1"),
        (INTERNAL_ERROR, final_state(unknown=[1]), 1, "defect", ""),
        (INTERNAL_ERROR, final_state(restarted=[1], pending=[2], incomplete=[2]), 1, "defect", ""),
    ],
)
def test_outcome_has_the_expected_exit_code_and_commands(
    ended_by: Any,
    state: FinalState,
    expected_exit_code: int,
    expected_code: str,
    expected_commands: str,
) -> None:
    """The fake commands are "again IDS" to resume, "start HOST", and "show HOST" for the status.

    ``touched`` means that the run has stopped a broker or run a task.
    """
    outcome = outcome_of(ended_by, state)

    assert outcome.status == expected_exit_code
    assert outcome.code == expected_code
    assert " ".join(outcome.commands) == expected_commands
    assert list(outcome.may_be_down) == state.may_be_down
    assert bool(outcome.incidents) is bool(outcome.status == 5 or "start" in expected_commands)


@pytest.mark.parametrize(
    ("expected_fate", "ended_by", "status_fields"),
    [
        (Fate.STARTING, BROKER_DOWN, {"is_running": True}),
        (Fate.STARTING_ANYWAY, BROKER_DOWN, {"is_running": True, "start_fails": True}),
        (Fate.START_FAILED, BROKER_DOWN, {"start_fails": True}),
        # After an internal error, another start command was sent.
        (Fate.START_SENT, INTERNAL_ERROR, {"is_running": True}),
        (Fate.START_SENT, INTERNAL_ERROR, {"start_fails": True}),
        (Fate.STARTING, INTERNAL_ERROR, {"is_starting": True}),
    ],
)
def test_fate_of_a_broker_that_is_not_back_follows_its_status(
    expected_fate, ended_by, status_fields
) -> None:
    commands = SimpleNamespace(may_start=True)
    restart: Any = SimpleNamespace(commands=commands, status=NodeStatus(**status_fields))
    assert fate_if_not_back(Record(NODES[0]), restart, ended_by) is expected_fate


def test_broker_stopped_by_the_command_of_another_broker_is_treated_as_stopped() -> None:
    """The run never began to restart this broker, so ``restart`` is None."""
    assert fate_if_not_back(Record(NODES[0]), restart=None, ended_by=BROKER_DOWN) is Fate.STOPPED


@pytest.mark.parametrize(
    "state",
    [
        *(final_state(**{fate.name.lower(): [1, 2, 3]}) for fate in ADVICE),
        final_state(stopped=[1], gone_again=[2, 3]),
        final_state(stopped=[3], starting=[1], start_sent=[2]),
        final_state(gone_again=[1], stopped_by_others=[2, 3]),
    ],
)
def test_final_message_lists_every_possibly_down_broker_and_no_command(state) -> None:
    message = outcome_of(SIGTERM, state).line

    assert all(str(broker) in message.lower() for broker in NODES)
    assert "start n1" not in message
    # The fake resume command is "again", which also occurs in "left the cluster again".
    assert "again" not in message.replace("cluster again", "")


@pytest.mark.parametrize(
    ("ended_by", "state", "expected_text"),
    [
        (
            UNHEALTHY,
            final_state(restarted=[2], pending=[3], incomplete=[2, 3], touched=True),
            "restarts broker 2 (n2) again",
        ),
        (SIGTERM, final_state(pending=[1], incomplete=[1]), "no broker was touched"),
        (
            SIGTERM,
            final_state(pending=[1], incomplete=[1], touched=True),
            "no broker was stopped, but tasks or commands were run",
        ),
        (
            SIGTERM,
            final_state(restarted=[1], pending=[2], incomplete=[2], touched=True),
            "every broker that was stopped is back. To restart the remaining brokers, run the",
        ),
        (
            SIGTERM,
            final_state(restarted=[1], touched=True),
            "none are left to restart, and the final health",
        ),
        (
            UNHEALTHY,
            final_state(restarted=[1], touched=True),
            "unhealthy. No broker is left to restart",
        ),
        (
            EndedEarly("late", code="window-over"),
            final_state(restarted=[1], pending=[2], incomplete=[2], touched=True),
            "late. In the next window, run the command below",
        ),
        (
            BrokerDown("broker 2 (n2) is DOWN. broker 1 (n1) has since come back"),
            final_state(gone_again=[1], stopped=[2]),
            "Broker 1 (n1) left the cluster again",
        ),
        (
            BrokerDown("broker 2 (n2) is DOWN", node_ids=[2]),
            final_state(stopped=[1, 2]),
            ". Broker 1 (n1) may be DOWN",
        ),
        (
            EndedEarly("broker 2 (n2) lags", node_ids=[2]),
            final_state(stopped=[2]),
            "broker 2 (n2) may be DOWN",
        ),
        (None, final_state(restarted=[1], skipped=[2]), "1 of them outside this run"),
        (
            None,
            final_state(skipped=[1]),
            "the 1 broker in the plan was restarted (1 of them outside this run)",
        ),
    ],
)
def test_final_message_lists_the_remaining_brokers(ended_by, state, expected_text) -> None:
    assert expected_text in outcome_of(ended_by, state).line


def test_step_for_a_broker_of_a_batch_waits_for_its_old_process_to_exit() -> None:
    error = BrokerDown("both may be DOWN", node_ids=[1, 2])

    exiting, stopped = outcome_of(error, final_state(exiting=[1], stopped=[2])).steps

    assert ("until it has exited" in exiting.text, exiting.command) == (True, "start n1")
    assert ("until it has exited" in stopped.text, stopped.command) == (False, "start n2")
