"""The order in which nodes are restarted, for each value of --order."""

from itertools import product

import pytest

from kafka_rolling_restart.model.broker import Broker, Jvm, MetricsReading
from kafka_rolling_restart.rules.order import Order, order_of
from kafka_rolling_restart.settings.run import (
    ID,
    NEWEST_FIRST,
    OLDEST_FIRST,
    ORDERS,
    RACK,
    RunSettings,
)

BROKERS = [Broker(node_id, f"n{node_id}") for node_id in (1, 2, 5)]
COMBINED_NODES = [Broker(node_id, f"n{node_id}", is_controller=True) for node_id in (1, 2, 3)]
CONTROLLERS = [
    Broker(node_id, f"n{node_id}", is_broker=False, is_controller=True)
    for node_id in (101, 102, 103)
]


def reading_with_uptime(uptime_s: int | None) -> MetricsReading:
    return MetricsReading(
        asked_at=1000.0,
        answered_at=1000.0,
        jvm=None if uptime_s is None else Jvm(start_ms=0, uptime_ms=uptime_s * 1000),
    )


@pytest.mark.parametrize(
    ("nodes", "leader", "controllers_first", "expected_ids"),
    [
        pytest.param(COMBINED_NODES, 1, True, [2, 3, 1], id="first combined node leads"),
        pytest.param(COMBINED_NODES, 2, True, [1, 3, 2], id="second combined node leads"),
        pytest.param(COMBINED_NODES, None, True, [1, 2, 3], id="unknown leader"),
        pytest.param(
            [*BROKERS, *CONTROLLERS], 101, True, [102, 103, 101, 1, 2, 5], id="controllers first"
        ),
        pytest.param(
            [*BROKERS, *CONTROLLERS], 103, False, [1, 2, 5, 101, 102, 103], id="controllers last"
        ),
        pytest.param(
            [*COMBINED_NODES, *CONTROLLERS],
            102,
            True,
            [101, 103, 1, 2, 3, 102],
            id="mixed voters, dedicated leader",
        ),
        pytest.param(
            [*COMBINED_NODES, *CONTROLLERS],
            2,
            True,
            [101, 102, 103, 1, 3, 2],
            id="mixed voters, combined leader",
        ),
        pytest.param(
            [*COMBINED_NODES, *CONTROLLERS],
            2,
            False,
            [1, 3, 101, 102, 103, 2],
            id="controllers last, combined leader",
        ),
        pytest.param(
            [*COMBINED_NODES, *CONTROLLERS],
            101,
            False,
            [1, 2, 3, 102, 103, 101],
            id="controllers last, dedicated leader",
        ),
        pytest.param(
            [COMBINED_NODES[0], BROKERS[2], *CONTROLLERS],
            101,
            True,
            [102, 103, 1, 5, 101],
            id="all three roles",
        ),
        pytest.param(BROKERS, 2, True, [1, 2, 5], id="ZooKeeper controller is not a voter"),
        pytest.param([BROKERS[2], BROKERS[0]], None, True, [5, 1], id="given order is kept"),
    ],
)
def test_the_leader_of_the_quorum_is_the_last_of_the_voters(
    nodes, leader, controllers_first, expected_ids
):
    """COMBINED_NODES are 1 to 3 and CONTROLLERS are 101 to 103, all voters. BROKERS are
    1, 2 and 5."""
    sorted_nodes = Order(leader=leader, controllers_first=controllers_first).sort(nodes)
    assert [node.id for node in sorted_nodes] == expected_ids, (leader, controllers_first)


@pytest.mark.parametrize(
    ("order_by", "expected_ids"),
    [
        pytest.param(ID, [1, 2, 3, 4], id="by id"),
        pytest.param(RACK, [2, 4, 1, 3], id="by rack"),
        pytest.param(OLDEST_FIRST, [2, 1, 3, 4], id="oldest first, unknown uptime last"),
        pytest.param(NEWEST_FIRST, [3, 1, 2, 4], id="newest first, unknown uptime last"),
    ],
)
def test_nodes_are_ordered_by_id_rack_or_uptime(order_by, expected_ids):
    racks = {1: "c", 2: "a", 3: "c", 4: "b"}
    uptimes_s = {1: 500, 2: 900, 3: 100, 4: None}
    nodes = [Broker(node_id, f"n{node_id}", rack=rack) for node_id, rack in racks.items()]
    readings = {node_id: reading_with_uptime(uptime_s) for node_id, uptime_s in uptimes_s.items()}
    order = order_of(
        RunSettings(stop_command="", start_command="", order=order_by), controller=None
    )
    assert [node.id for node in order.sort(nodes, readings)] == expected_ids

    if order_by != RACK:
        # Without readings, the uptimes are unknown and the order stays as it is.
        assert order.sort(nodes) == nodes


def test_every_order_puts_the_quorum_leader_and_the_active_controller_last() -> None:
    nodes = [*BROKERS, *CONTROLLERS]
    readings = {node.id: reading_with_uptime(uptime_s) for uptime_s, node in enumerate(nodes)}
    for order_by, leader, active_controller in product(ORDERS, (101, 102, 103), (1, 2, 5)):
        sorted_ids = [node.id for node in Order(order_by, leader).sort(nodes, readings)]
        # The three controllers come first, and the leader is the last of them.
        assert sorted_ids[2] == leader, order_by
        assert set(sorted_ids[:3]) == {101, 102, 103}, order_by

        sorted_brokers = Order(order_by, last=active_controller).sort(BROKERS, readings)
        assert sorted_brokers[-1].id == active_controller, order_by


def test_active_controller_for_last_applies_without_other_voters() -> None:
    """In both clusters, the leader is the only voter: combined node 1, or dedicated
    controller 101."""
    for nodes, leader in (
        ([COMBINED_NODES[0], *BROKERS[1:]], 1),
        ([*BROKERS, CONTROLLERS[0]], 101),
    ):
        settings = RunSettings(
            stop_command="",
            start_command="",
            active_controller_for_last=True,
            controllers_first=False,
        )
        assert order_of(settings, leader).sort(nodes)[-1].id == leader
    # Without the option, the active controller of a ZooKeeper cluster keeps its position.
    assert (
        order_of(RunSettings(stop_command="", start_command=""), controller=1).sort(BROKERS)
        == BROKERS
    )
