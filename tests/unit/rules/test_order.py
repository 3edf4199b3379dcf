"""The order of the restarts, whatever --order says."""

from itertools import product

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

BROKERS = [Broker(one, f"n{one}") for one in (1, 2, 5)]
COMBINED = [Broker(one, f"n{one}", is_controller=True) for one in (1, 2, 3)]
DEDICATED = [Broker(one, f"n{one}", is_broker=False, is_controller=True) for one in (101, 102, 103)]
UP_S = {1: 500, 2: 900, 3: 100, 4: None}


def sample(up_s: int | None) -> MetricsReading:
    return MetricsReading(1000.0, 1000.0, jvm=None if up_s is None else Jvm(0, up_s * 1000))


def test_the_leader_of_the_quorum_is_the_last_of_the_voters() -> None:
    for nodes, leader, first, order in (
        (COMBINED, 1, True, [2, 3, 1]),
        (COMBINED, 2, True, [1, 3, 2]),
        (COMBINED, None, True, [1, 2, 3]),
        ([*BROKERS, *DEDICATED], 101, True, [102, 103, 101, 1, 2, 5]),
        ([*BROKERS, *DEDICATED], 103, False, [1, 2, 5, 101, 102, 103]),
        ([*COMBINED, *DEDICATED], 102, True, [101, 103, 1, 2, 3, 102]),
        ([*COMBINED, *DEDICATED], 2, True, [101, 102, 103, 1, 3, 2]),
        ([*COMBINED, *DEDICATED], 2, False, [1, 3, 101, 102, 103, 2]),
        ([*COMBINED, *DEDICATED], 101, False, [1, 2, 3, 102, 103, 101]),
        ([COMBINED[0], BROKERS[2], *DEDICATED], 101, True, [102, 103, 1, 5, 101]),
        (BROKERS, 2, True, [1, 2, 5]),  # ZooKeeper: the controller votes on nothing
        ([BROKERS[2], BROKERS[0]], None, True, [5, 1]),
    ):
        ordered = Order(leader=leader, controllers_first=first).sort(nodes)
        assert [one.id for one in ordered] == order, (leader, first)


RACKS = {1: "c", 2: "a", 3: "c", 4: "b"}


def test_nodes_are_ordered_by_their_racks_or_by_the_start_of_their_processes() -> None:
    for by, order in (
        (ID, [1, 2, 3, 4]),
        (RACK, [2, 4, 1, 3]),
        (OLDEST_FIRST, [2, 1, 3, 4]),  # those that nothing tells of come last
        (NEWEST_FIRST, [3, 1, 2, 4]),
    ):
        nodes = [Broker(one, f"n{one}", rack=rack) for one, rack in RACKS.items()]
        readings = {one: sample(up_s) for one, up_s in UP_S.items()}
        ordered = order_of(RunSettings("", "", order=by), None)
        assert [one.id for one in ordered.sort(nodes, readings)] == order
        assert by == RACK or ordered.sort(nodes) == nodes  # nothing tells of the processes yet


def test_every_order_puts_the_quorum_leader_and_the_active_controller_last() -> None:
    nodes = [*BROKERS, *DEDICATED]
    readings = {one.id: sample(up_s) for up_s, one in enumerate(nodes)}
    for by, leader, last in product(ORDERS, (101, 102, 103), (1, 2, 5)):
        ordered = [one.id for one in Order(by, leader).sort(nodes, readings)]
        assert ordered[2] == leader and set(ordered[:3]) == {101, 102, 103}, by
        assert Order(by, last=last).sort(BROKERS, readings)[-1].id == last, by


def test_active_controller_for_last_applies_without_other_voters() -> None:
    for nodes, leader in (([COMBINED[0], *BROKERS[1:]], 1), ([*BROKERS, DEDICATED[0]], 101)):
        settings = RunSettings("", "", active_controller_for_last=True, controllers_first=False)
        assert order_of(settings, leader).sort(nodes)[-1].id == leader
    assert order_of(RunSettings("", ""), 1).sort(BROKERS) == BROKERS  # on ZooKeeper
