"""The words, the bars and the map of the live view, as lines."""

from dataclasses import replace
from typing import Any

import pytest
from rich.text import Text

from kafka_rolling_restart.model.broker import Broker, LogRecovery
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.model.verdict import Health, Reason, Snapshot
from kafka_rolling_restart.output.items import Keys
from kafka_rolling_restart.output.tables import ALL_MARKS, mark_of
from kafka_rolling_restart.output.terminal.cluster_map import cluster_map
from kafka_rolling_restart.output.terminal.screen import ASCII
from kafka_rolling_restart.output.terminal.view import Scene, bar, curve, prose, view
from tests.support.samples.progress import BROKERS, DONE, PENDING, RESTARTING, STOPPING, WAITING

STARTING = replace(STOPPING, step=Step.STARTING, detail="starting it")
RACKS = tuple(Broker(number, f"kafka{number}", rack="abc"[number % 3]) for number in range(1, 1001))
CONTROLLER = Broker(101, "c1", is_broker=False, is_controller=True)
OF_24 = 15  # lines that the live area has on a terminal of 80x24


def text_of(lines: list[Text]) -> list[str]:
    return [line.plain.rstrip() for line in lines]


def said(
    progress: Progress, now: float, width: int = 80, height: int = 23, **more: Any
) -> list[str]:
    known = {key: more.pop(key) for key in ("events", "partitions", "signal") if key in more}
    keys = Keys(more.pop("text", ""), **more)
    return text_of(view(Scene(progress, now, keys=keys, **known), width, height))


def second(progress: Progress, **changes: Any) -> Progress:
    """Return a run whose second broker is as the changes say."""
    first, record, third = progress.records
    return replace(progress, records=(first, replace(record, **changes), third))


def batch_of(number: int) -> Progress:
    """Return a run that restarts many brokers together, the first of which is back."""
    first = Record(RACKS[0], State.RESTARTED, stopped_at=1100, back_at=1107)
    failed = Record(RACKS[1], State.RESTARTING, Step.STARTING, "the start command failed")
    others = [
        Record(one, State.RESTARTING, Step.STOPPING, "stopping it") for one in RACKS[2:number]
    ]
    records = (first, *(replace(one, stopped_at=1100) for one in (failed, *others)))
    return replace(STOPPING, records=records, brokers=tuple(one.broker for one in records))


WHY = (
    Reason("a", "broker 2 is not registered"),
    Reason("b", "6 offline partitions", seen_for_s=75),
)
LOGS = LogRecovery(900, 1200, 95.0)
ALL_DONE = tuple(replace(DONE, broker=broker, recovered_at=None) for broker in BROKERS)
BACK, RECOVERING, LOST = batch_of(3).records
LATER = (BACK, replace(RECOVERING, recovery=LOGS), replace(LOST, state=State.DOWN, step=None))


GOES_ON = {
    """\
waiting until the cluster is healthy, 35 s
━━━━━━━───────────────────────  3 of 12 checks, then broker 1

──────────────────────────────  0 of 3 restarted, 35 s so far

brokers  ○ 1  ○ 2  ○ 3
○ 3 pending""": (replace(WAITING, healthy=3, health=Health.HEALTHY), 1035),
    """\
waiting until the cluster is healthy, 1 min 20 s
not healthy: broker 2 is not registered; 6 offline partitions, for 75 s
""": (replace(WAITING, health=Health.UNHEALTHY, reasons=WHY), 1080),
    """\
broker 2 (kafka2), 2 of 3: stopping, 12 s since the stop
the stop command is running

━━━━━━━━━━╍╍╍╍╍╍╍╍╍╍──────────  1 of 3 restarted, about 3 min left

brokers  ● 1  ▼ 2  ○ 3
● 1 restarted  ▼ 1 stopping  ○ 1 pending""": (STOPPING, 1112),
    """\
broker 2 (kafka2), 2 of 3: starting, 1 min 00 s since the stop
the start command failed""": (second(STARTING, problem="the start command failed"), 1160),
    """\
broker 2 (kafka2), 2 of 3: back, 19 s
""": (second(replace(STARTING, step_began=1112), state=State.RESTARTED, back_at=1130), 1131),
    """\
broker 2 (kafka2), 2 of 3: starting, 1 min 00 s since the stop
━━━━━━━───────────────────────  300 of 1200 logs recovered, about 2 min left
""": (second(replace(STARTING, detail="still waiting"), step=Step.STARTING, recovery=LOGS), 1160),
    """\
restarting 3 brokers together, 12 s since the stop, 1 of them back
▲ broker 2 (kafka2): starting, the start command failed
▼ broker 3 (kafka3): stopping, the stop command is running
""": (batch_of(3), 1112),
    """\
restarting 3 brokers together, 12 s since the stop, 1 of them back
▲ broker 2 (kafka2): starting, 300 of 1200 logs recovered, about 2 min left
! broker 3 (kafka3): down
""": (replace(batch_of(3), records=LATER), 1112),
    """\
restarting 3 brokers together, 0 s since the stop
""": (replace(batch_of(3), records=tuple(map(Record, batch_of(3).brokers))), 1112),
    """\
waiting until the cluster is healthy, 1 s
──────────────────────────────  0 of 12 checks
""": (replace(WAITING, records=ALL_DONE, brokers=BROKERS), 1001),
    """\
waiting until the cluster is healthy, 1 s
──────────────────────────────  0 of 12 checks

no brokers left to restart""": (replace(WAITING, records=()), 1001),
}


@pytest.mark.parametrize("lines", GOES_ON)
def test_current_activity_is_shown_first(lines: str) -> None:
    wanted = lines.split("\n")
    assert said(*GOES_ON[lines])[: len(wanted)] == wanted


def test_narrow_terminal_omits_the_progress_bars() -> None:
    lines = said(replace(WAITING, healthy=3), 1035, width=50)
    assert lines[1:4] == ["3 of 12 checks, then broker 1", "", "0 of 3 restarted, 35 s so far"]


def test_message_that_exceeds_its_lines_is_truncated() -> None:
    lines = prose(" ".join(["x" * 50] * 4), "", 80, 3)
    assert len(lines) == 3 and lines[-1].plain.endswith("...")


def test_large_batch_lists_its_first_brokers_and_the_map_shows_all() -> None:
    lines = said(batch_of(60), 1112)
    assert lines[4:6] == ["and 56 more", ""]
    assert "▲ 1 starting  ▼ 58 stopping" in lines[-1]
    detailed = said(batch_of(9), 1112, with_details=True)
    assert detailed[8].startswith("▼ broker 9 (kafka9)")


def test_the_last_events_are_shown_if_the_map_leaves_room_for_them() -> None:
    events = ("12:00:01 stopping it", "12:00:02 it is gone", f"12:00:03 {'starting it ' * 9}")
    without = said(STOPPING, 1112, text="p pause")
    shown = said(STOPPING, 1112, height=OF_24, events=events, text="p pause")
    assert shown[:-3] == without[:-1] and shown[-3] == events[1] and shown[-1] == "p pause"
    assert shown[-2].startswith("12:00:03") and len(shown[-2]) <= 80
    assert said(STOPPING, 1112, 80, len(without), events=events, text="p pause") == without


QUICK = replace(DONE, broker=Broker(101, "c1", is_broker=False), recovered_at=1030.0)
SKIPPED = (DONE, RESTARTING, replace(PENDING[2], state=State.SKIPPED))
BOTH = (DONE, *(replace(RESTARTING, broker=one) for one in BROKERS[1:]))


def test_estimate_is_based_on_the_restarts_so_far() -> None:
    for changes, now, left in (
        ({"records": PENDING}, 1112, None),  # no broker has settled
        ({"rolling_since": None}, 1112, None),
        ({}, 1100, 180),  # the first one took 90 s, and two are left
        ({}, 1130, 150),
        ({"pause": 600.0}, 1100, 1380),  # before each of the two
        ({}, 1250, 90),  # that of the third: the second eats up its own time only
        ({"records": SKIPPED}, 1100, 90),  # somebody else restarted the third
        ({"records": BOTH}, 1180, 100),  # together, they eat up their time together
        ({"records": BOTH}, 1250, 30),
        ({"records": (DONE, RESTARTING)}, 1180, 10),
        ({"records": (DONE, RESTARTING)}, 1200, None),  # the last takes longer
        # a controller takes less time than a broker
        ({"records": (QUICK, *PENDING)}, 1030, None),
        ({"records": (QUICK, DONE, *PENDING[1:])}, 1100, 140),
    ):
        assert replace(STOPPING, **changes).left_s(now) == left, (changes, now)


def test_final_count_includes_restarted_brokers_without_a_healthy_check() -> None:
    restarted = replace(STOPPING, records=ALL_DONE)
    assert [replace(restarted, step=step).settled for step in (Step.WAITING, Step.ENDED)] == [0, 3]


def test_short_terminal_drops_the_least_important_lines_first() -> None:
    wanted = ["broker 2 (kafka2), 2 of 3", "the stop command", "SIGTERM", "1 of 3 restarted"]
    for height in range(1, 12):
        lines = said(STOPPING, 1112, height=height, signal="SIGTERM", text="p pause")
        assert len(lines) <= height
        assert [text for text in wanted if text in "".join(lines)] == wanted[:height]


def of_fleet(size: int, **changes: Any) -> Progress:
    """Return a run in three racks whose first five brokers are restarted."""
    records = [replace(DONE, broker=one) for one in RACKS[:5]]
    records += [Record(one) for one in RACKS[5:size]]
    return replace(STOPPING, records=tuple(records), nodes=RACKS[:size], **changes)


ALIKE = [replace(one, rack=f"us-east-1-availability-{one.id}") for one in RACKS[:2]]


MAPS = {
    """\
rack a  ● 3  ○ 6  ○ 9
rack b  ● 1  ● 4*  ○ 7
rack c  ● 2  ● 5  ○ 8
● 5 restarted  ○ 4 pending  * controller 4""": of_fleet(9, snapshot=Snapshot(1020, 0, 4)),
    """\
rack a  ●○○○○○○○○○○○○○○○○○○○
rack b  ●●○○○○○○○○○○○○○○○○○○
rack c  ●●○○○○○○○○○○○○○○○○○○
● 5 restarted  ○ 55 pending""": of_fleet(60),
    """\
● 5 restarted  ○ 995 pending""": of_fleet(1000),
    """\
rack us-east-...  ○ 1
rack us-east-...  ○ 2
○ 2 pending""": replace(STOPPING, records=tuple(map(Record, ALIKE))),
    """\
brokers      ○ 1  ○ 2  · 3
controllers  · 101
○ 2 pending  · 2 not in plan""": replace(
        STOPPING, records=PENDING[:2], nodes=(*BROKERS, CONTROLLER)
    ),
    """\
brokers      ● 1  ▼ 2  ○ 3
controllers  ! 101
! 1 problem  ● 1 restarted  ▼ 1 stopping  ○ 1 pending""": replace(
        STOPPING, nodes=(*BROKERS, CONTROLLER), snapshot=Snapshot(1101, 0, 101, frozenset({101}))
    ),
}


@pytest.mark.parametrize("lines", MAPS)
def test_map_shows_a_symbol_per_node_by_rack_or_only_the_legend(lines: str) -> None:
    assert text_of(cluster_map(MAPS[lines], 80, 8)) == lines.split("\n")


def test_narrow_map_omits_ids_and_wraps_the_legend() -> None:
    uneven = [replace(one, rack="a" if one.id < 9 else "b") for one in RACKS[:9]]
    lines = text_of(cluster_map(replace(STOPPING, records=tuple(map(Record, uneven))), 24, 8))
    assert lines == ["rack a  ○○○○○○○○", "rack b  ○", "○ 9 pending"]
    legend = text_of(cluster_map(of_fleet(9, snapshot=Snapshot(1020, 0, 4)), 30, 8))[3:]
    assert legend == ["● 5 restarted  ○ 4 pending", "* controller 4"]


def test_a_controller_that_was_stopped_since_the_last_check_is_not_shown_as_one() -> None:
    for seen_at, is_shown in ((1099, False), (1101, True)):
        seen = replace(STOPPING, snapshot=Snapshot(seen_at, 0, 2))
        assert ("controller 2" in text_of(cluster_map(seen, 80, 8))[-1]) is is_shown


def test_each_broker_state_has_its_mark() -> None:
    for record, word in (
        (PENDING[0], "pending"),
        (replace(PENDING[0], problem="still runs as before"), "problem"),
        (RESTARTING, "stopping"),
        (replace(RESTARTING, gone_at=1101.0), "down"),
        (replace(RESTARTING, gone_at=1101.0, step=Step.STARTING), "starting"),
        (replace(RESTARTING, problem="the start command failed"), "problem"),
        (replace(RESTARTING, state=State.DOWN), "problem"),
        (replace(DONE, recovered_at=None), "catching up"),
        (DONE, "restarted"),
        (replace(PENDING[0], state=State.SKIPPED), "restarted"),
    ):
        assert mark_of(record, ()).word == word
        # one that the last check missed is in trouble, unless it is just being restarted
        missed = "problem" if word in ("pending", "restarted") else word
        assert mark_of(record, {1}).word == missed


def test_marks_are_distinct_without_colour_and_in_ascii() -> None:
    signs = [mark.sign for mark in ALL_MARKS]
    plain = [sign.translate(ASCII) for sign in signs]
    assert len(set(signs)) == len(set(plain)) == len(ALL_MARKS) and "".join(plain).isascii()


def test_bar_shows_work_in_progress_and_is_full_only_at_the_end() -> None:
    cases = {(0, 0): "─" * 10, (1, 1): "╍" + "─" * 9, (998, 1): "━" * 9 + "╍", (1000, 0): "━" * 10}
    for (done, busy), drawn in cases.items():
        assert bar(10, 1000, done, busy).plain == drawn
    assert curve([None, 0, 8, 4, 4, 0]).plain == " ▁█▅▅▁"


def test_stale_partition_count_shows_its_age() -> None:
    for seen, text in (
        (Snapshot(1090, 0).counted_again(6, 1109), "6 partitions under-replicated"),
        (Snapshot(1090, 0).counted_again(6, 1091), "6 partitions under-replicated 21 s ago"),
        (Snapshot(1099, 0), "all partitions in sync 13 s ago"),
        (Snapshot(1099, 0).counted_again(None, 1100), "partitions in sync: unknown"),
    ):
        stopping = replace(STOPPING, snapshot=seen, health=Health.HEALTHY)
        lines = said(stopping, 1112, partitions=(0, 0, None))
        assert lines[4].endswith(f"  {text}")
    unchecked = replace(WAITING, snapshot=Snapshot(1099, 0))
    assert said(unchecked, 1112, partitions=(0,))[4].endswith("  all partitions in sync 13 s ago")
    uncounted = said(replace(STOPPING, snapshot=Snapshot(1099, None)), 1112, partitions=(None,))
    assert "partitions" not in "".join(uncounted)
    checked = replace(WAITING, snapshot=Snapshot(1099, 42), health=Health.HEALTHY)
    assert said(checked, 1112, partitions=(0,))[4].endswith("  42 partitions under-replicated")
