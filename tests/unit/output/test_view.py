"""The text, the progress bars and the cluster map of the live view."""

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
FLEET = tuple(Broker(number, f"kafka{number}", rack="abc"[number % 3]) for number in range(1, 1001))
CONTROLLER = Broker(101, "c1", is_broker=False, is_controller=True)
PARTITION_LINE = 4  # the index of the line with the partition count
STANDARD_HEIGHT = 15  # the height of the live area on an 80x24 terminal


def text_of(lines: list[Text]) -> list[str]:
    return [line.plain.rstrip() for line in lines]


def render(
    progress: Progress,
    now: float,
    width: int = 80,
    height: int = 23,
    key_help: str = "",
    with_details: bool = False,
    **scene_fields: Any,
) -> list[str]:
    keys = Keys(key_help, with_details=with_details)
    return text_of(view(Scene(progress, now, keys=keys, **scene_fields), width, height))


def with_second_broker(progress: Progress, **changes: Any) -> Progress:
    """Return the progress with ``changes`` applied to the second broker's record."""
    first, record, third = progress.records
    return replace(progress, records=(first, replace(record, **changes), third))


def batch_of(size: int) -> Progress:
    """Return a run that restarts many brokers together, the first of which is back."""
    restarted_record = Record(FLEET[0], State.RESTARTED, stopped_at=1100, back_at=1107)
    failed_record = Record(FLEET[1], State.RESTARTING, Step.STARTING, "the start command failed")
    stopping_records = [
        Record(broker, State.RESTARTING, Step.STOPPING, "stopping it") for broker in FLEET[2:size]
    ]
    records = (
        restarted_record,
        *(replace(record, stopped_at=1100) for record in (failed_record, *stopping_records)),
    )
    return replace(STOPPING, records=records, brokers=tuple(record.broker for record in records))


REASONS = (
    Reason(key="a", text="broker 2 is not registered"),
    Reason(key="b", text="6 offline partitions", seen_for_s=75),
)
LOG_RECOVERY = LogRecovery(remaining=900, total=1200, left_s=95.0)
ALL_DONE = tuple(replace(DONE, broker=broker, recovered_at=None) for broker in BROKERS)
FIRST_RECORD, SECOND_RECORD, THIRD_RECORD = batch_of(size=3).records
RECOVERING_AND_DOWN = (
    FIRST_RECORD,
    replace(SECOND_RECORD, recovery=LOG_RECOVERY),
    replace(THIRD_RECORD, state=State.DOWN, step=None),
)


# Maps the expected first lines of the view to the progress and the current time.
ACTIVITY_CASES = {
    """\
waiting until the cluster is healthy, 35 s
━━━━━━━───────────────────────  3 of 12 checks, then broker 1

──────────────────────────────  0 of 3 restarted, 35 s so far

brokers  ○ 1  ○ 2  ○ 3
○ 3 pending""": (replace(WAITING, healthy=3, health=Health.HEALTHY), 1035),
    """\
waiting until the cluster is healthy, 1 min 20 s
not healthy: broker 2 is not registered; 6 offline partitions, for 75 s
""": (replace(WAITING, health=Health.UNHEALTHY, reasons=REASONS), 1080),
    """\
broker 2 (kafka2), 2 of 3: stopping, 12 s since the stop
the stop command is running

━━━━━━━━━━╍╍╍╍╍╍╍╍╍╍──────────  1 of 3 restarted, about 3 min left

brokers  ● 1  ▼ 2  ○ 3
● 1 restarted  ▼ 1 stopping  ○ 1 pending""": (STOPPING, 1112),
    """\
broker 2 (kafka2), 2 of 3: starting, 1 min 00 s since the stop
the start command failed""": (
        with_second_broker(STARTING, problem="the start command failed"),
        1160,
    ),
    """\
broker 2 (kafka2), 2 of 3: back, 19 s
""": (
        with_second_broker(replace(STARTING, step_began=1112), state=State.RESTARTED, back_at=1130),
        1131,
    ),
    """\
broker 2 (kafka2), 2 of 3: starting, 1 min 00 s since the stop
━━━━━━━───────────────────────  300 of 1200 logs recovered, about 2 min left
""": (
        with_second_broker(
            replace(STARTING, detail="still waiting"), step=Step.STARTING, recovery=LOG_RECOVERY
        ),
        1160,
    ),
    """\
restarting 3 brokers together, 12 s since the stop, 1 of them back
▲ broker 2 (kafka2): starting, the start command failed
▼ broker 3 (kafka3): stopping, the stop command is running
""": (batch_of(size=3), 1112),
    """\
restarting 3 brokers together, 12 s since the stop, 1 of them back
▲ broker 2 (kafka2): starting, 300 of 1200 logs recovered, about 2 min left
! broker 3 (kafka3): down
""": (replace(batch_of(size=3), records=RECOVERING_AND_DOWN), 1112),
    """\
restarting 3 brokers together, 0 s since the stop
""": (replace(batch_of(size=3), records=tuple(map(Record, batch_of(size=3).brokers))), 1112),
    """\
waiting until the cluster is healthy, 1 s
──────────────────────────────  0 of 12 checks
""": (replace(WAITING, records=ALL_DONE, brokers=BROKERS), 1001),
    """\
waiting until the cluster is healthy, 1 s
──────────────────────────────  0 of 12 checks

no brokers left to restart""": (replace(WAITING, records=()), 1001),
}


@pytest.mark.parametrize("expected_text", ACTIVITY_CASES)
def test_current_activity_is_shown_first(expected_text: str) -> None:
    """Each case maps the expected first lines of the view to a run's progress and the time."""
    expected_lines = expected_text.split("\n")
    progress, now = ACTIVITY_CASES[expected_text]
    assert render(progress, now)[: len(expected_lines)] == expected_lines


def test_narrow_terminal_omits_the_progress_bars() -> None:
    """`WAITING` began at time 1000, and needs 12 healthy checks before the first of 3 restarts."""
    lines = render(replace(WAITING, healthy=3), now=1035, width=50)
    assert lines[1:4] == ["3 of 12 checks, then broker 1", "", "0 of 3 restarted, 35 s so far"]


def test_message_that_exceeds_its_lines_is_truncated() -> None:
    lines = prose(" ".join(["x" * 50] * 4), tone="", width=80, max_lines=3)
    assert len(lines) == 3
    assert lines[-1].plain.endswith("...")


def test_large_batch_lists_its_first_brokers_and_the_map_shows_all() -> None:
    """In a batch of 60, broker 1 is back, broker 2 is starting, and the other 58 are stopping.

    The view lists the first three of the 59 brokers that are not back, and counts the other 56. The
    map's legend, on the last line, counts all of them.
    """
    lines = render(batch_of(size=60), now=1112)
    assert lines[4:6] == ["and 56 more", ""]  # after the headline and brokers 2 to 4
    assert "▲ 1 starting  ▼ 58 stopping" in lines[-1]

    # With details, a batch of nine is listed up to its last broker.
    detailed_lines = render(batch_of(size=9), now=1112, with_details=True)
    assert detailed_lines[8].startswith("▼ broker 9 (kafka9)")


def test_the_last_events_are_shown_if_the_map_leaves_room_for_them() -> None:
    events = ("12:00:01 stopping it", "12:00:02 it is gone", f"12:00:03 {'starting it ' * 9}")
    without_events = render(STOPPING, now=1112, key_help="p pause")
    with_events = render(
        STOPPING, now=1112, height=STANDARD_HEIGHT, events=events, key_help="p pause"
    )
    *other_lines, previous_event, last_event, key_help = with_events

    assert other_lines == without_events[:-1]
    assert previous_event == events[1]
    assert key_help == "p pause"
    assert last_event.startswith("12:00:03")
    assert len(last_event) <= 80  # the long event is cut to the terminal's width

    # Without spare lines, the events are omitted.
    assert (
        render(
            STOPPING,
            now=1112,
            width=80,
            height=len(without_events),
            events=events,
            key_help="p pause",
        )
        == without_events
    )


RESTARTED_CONTROLLER = replace(DONE, broker=Broker(101, "c1", is_broker=False), recovered_at=1030.0)
THIRD_SKIPPED = (DONE, RESTARTING, replace(PENDING[2], state=State.SKIPPED))
TWO_RESTARTING = (DONE, *(replace(RESTARTING, broker=broker) for broker in BROKERS[1:]))


@pytest.mark.parametrize(
    ("changes", "now", "expected_s"),
    [
        ({"records": PENDING}, 1112, None),  # no restart has finished yet
        ({"rolling_since": None}, 1112, None),
        ({}, 1100, 180),  # the first one took 90 s, and two are left
        ({}, 1130, 180 - 30),
        ({"pause": 600.0}, 1100, 2 * (600 + 90)),  # a pause precedes each restart
        ({}, 1250, 90),  # the second is overdue, but the third still needs its 90 s
        ({"records": THIRD_SKIPPED}, 1100, 90),  # another user restarted the third
        # Two brokers restart together. The time since 1100 is deducted from their 2 * 90 s.
        ({"records": TWO_RESTARTING}, 1180, 100),
        ({"records": TWO_RESTARTING}, 1250, 30),
        ({"records": (DONE, RESTARTING)}, 1180, 10),
        ({"records": (DONE, RESTARTING)}, 1200, None),  # the last broker is overdue
        # A controller restarts faster than a broker, so its time alone gives no estimate.
        ({"records": (RESTARTED_CONTROLLER, *PENDING)}, 1030, None),
        # The controller finished at 1030, so broker 1 took only 70 s. Two brokers are left.
        ({"records": (RESTARTED_CONTROLLER, DONE, *PENDING[1:])}, 1100, 140),
    ],
)
def test_estimate_is_based_on_the_restarts_so_far(
    changes: dict[str, Any], now: float, expected_s: float | None
) -> None:
    """Broker 1 took 90 s, broker 2 was stopped at time 1100, and broker 3 is pending.

    Each case applies ``changes`` to that run, and expects the seconds left at time ``now``. None
    means that there is no estimate.
    """
    assert replace(STOPPING, **changes).left_s(now) == expected_s


def test_final_count_includes_restarted_brokers_without_a_healthy_check() -> None:
    """In `ALL_DONE`, all three brokers are back, but their health checks have not finished.

    During the run, `settled` counts a restart only once the cluster is healthy again. After the run
    has ended, it counts every restarted broker.
    """
    progress = replace(STOPPING, records=ALL_DONE)
    assert replace(progress, step=Step.WAITING).settled == 0
    assert replace(progress, step=Step.ENDED).settled == 3


def test_short_terminal_drops_the_least_important_lines_first() -> None:
    """Each text is on its own line, so a height of N lines shows the N most important texts."""
    texts_by_priority = [
        "broker 2 (kafka2), 2 of 3",
        "the stop command",
        "SIGTERM",
        "1 of 3 restarted",
    ]
    for height in range(1, 12):
        lines = render(STOPPING, now=1112, height=height, signal="SIGTERM", key_help="p pause")
        assert len(lines) <= height
        assert [text for text in texts_by_priority if text in "".join(lines)] == texts_by_priority[
            :height
        ]


def fleet_progress(size: int, **changes: Any) -> Progress:
    """Return a run in three racks whose first five brokers are restarted."""
    records = [replace(DONE, broker=broker) for broker in FLEET[:5]]
    records += [Record(broker) for broker in FLEET[5:size]]
    return replace(STOPPING, records=tuple(records), nodes=FLEET[:size], **changes)


BROKERS_IN_SIMILAR_RACKS = [
    replace(broker, rack=f"us-east-1-availability-{broker.id}") for broker in FLEET[:2]
]


# Maps the expected cluster map to the progress that it is drawn from.
MAP_CASES = {
    """\
rack a  ● 3  ○ 6  ○ 9
rack b  ● 1  ● 4*  ○ 7
rack c  ● 2  ● 5  ○ 8
● 5 restarted  ○ 4 pending  * controller 4""": fleet_progress(
        size=9, snapshot=Snapshot(at=1020, under_replicated=0, controller=4)
    ),
    """\
rack a  ●○○○○○○○○○○○○○○○○○○○
rack b  ●●○○○○○○○○○○○○○○○○○○
rack c  ●●○○○○○○○○○○○○○○○○○○
● 5 restarted  ○ 55 pending""": fleet_progress(size=60),
    """\
● 5 restarted  ○ 995 pending""": fleet_progress(size=1000),
    """\
rack us-east-...  ○ 1
rack us-east-...  ○ 2
○ 2 pending""": replace(STOPPING, records=tuple(map(Record, BROKERS_IN_SIMILAR_RACKS))),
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
        STOPPING,
        nodes=(*BROKERS, CONTROLLER),
        snapshot=Snapshot(at=1101, under_replicated=0, controller=101, missing=frozenset({101})),
    ),
}


@pytest.mark.parametrize("expected_text", MAP_CASES)
def test_map_shows_a_symbol_per_node_by_rack_or_only_the_legend(expected_text: str) -> None:
    lines = cluster_map(MAP_CASES[expected_text], width=80, height=8)
    assert text_of(lines) == expected_text.split("\n")


def test_narrow_map_omits_ids_and_wraps_the_legend() -> None:
    # Rack a has eight brokers, whose ids do not fit in 24 columns.
    brokers = [replace(broker, rack="a" if broker.id < 9 else "b") for broker in FLEET[:9]]
    progress = replace(STOPPING, records=tuple(map(Record, brokers)))
    lines = text_of(cluster_map(progress, width=24, height=8))
    assert lines == ["rack a  ○○○○○○○○", "rack b  ○", "○ 9 pending"]

    # Five of nine brokers in three racks are restarted. Their legend exceeds 30 columns.
    progress = fleet_progress(size=9, snapshot=Snapshot(at=1020, under_replicated=0, controller=4))
    legend = text_of(cluster_map(progress, width=30, height=8))[3:]  # below the three racks
    assert legend == ["● 5 restarted  ○ 4 pending", "* controller 4"]


@pytest.mark.parametrize(("checked_at", "is_shown"), [(1099, False), (1101, True)])
def test_a_controller_that_was_stopped_since_the_last_check_is_not_shown_as_one(
    checked_at: float, is_shown: bool
) -> None:
    """Broker 2 was stopped at time 1100. A check at ``checked_at`` found it to be the controller.

    A check from before the stop is outdated, so the legend omits the controller. A check from after
    the stop is trusted.
    """
    progress = replace(STOPPING, snapshot=Snapshot(at=checked_at, under_replicated=0, controller=2))
    legend = text_of(cluster_map(progress, width=80, height=8))[-1]
    assert ("controller 2" in legend) is is_shown


@pytest.mark.parametrize(
    ("record", "label"),
    [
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
    ],
)
def test_each_broker_state_has_its_mark(record: Record, label: str) -> None:
    assert mark_of(record, missing=()).word == label
    # A broker that is missing from the last check has a problem, unless it is restarting.
    label_if_missing = "problem" if label in ("pending", "catching up", "restarted") else label
    assert mark_of(record, missing={1}).word == label_if_missing


def test_marks_are_distinct_without_colour_and_in_ascii() -> None:
    signs = [mark.sign for mark in ALL_MARKS]
    ascii_signs = [sign.translate(ASCII) for sign in signs]

    assert len(set(signs)) == len(set(ascii_signs)) == len(ALL_MARKS)
    assert "".join(ascii_signs).isascii()


@pytest.mark.parametrize(
    ("done", "busy", "expected_bar"),
    [(0, 0, "─" * 10), (1, 1, "╍" + "─" * 9), (998, 1, "━" * 9 + "╍"), (1000, 0, "━" * 10)],
)
def test_bar_shows_work_in_progress_and_is_full_only_at_the_end(
    done: int, busy: int, expected_bar: str
) -> None:
    """The bar draws finished work as ━, work in progress as ╍, and pending work as ─."""
    assert bar(width=10, total=1000, done=done, busy=busy).plain == expected_bar


def test_curve_is_scaled_to_its_maximum_and_blank_for_an_unknown_count() -> None:
    assert curve([None, 0, 8, 4, 4, 0]).plain == " ▁█▅▅▁"


@pytest.mark.parametrize(
    ("snapshot", "text"),
    [
        (
            Snapshot(at=1090, under_replicated=0).counted_again(under_replicated=6, at=1109),
            "6 partitions under-replicated",
        ),
        (
            Snapshot(at=1090, under_replicated=0).counted_again(under_replicated=6, at=1091),
            "6 partitions under-replicated 21 s ago",
        ),
        (Snapshot(at=1099, under_replicated=0), "all partitions in sync 13 s ago"),
        (
            Snapshot(at=1099, under_replicated=0).counted_again(under_replicated=None, at=1100),
            "partitions in sync: unknown",
        ),
    ],
)
def test_stale_partition_count_shows_its_age(snapshot: Snapshot, text: str) -> None:
    """The view shows how long before now (time 1112) the partitions were last counted.

    While a broker is stopping, a count of zero always shows its age. A higher count shows its age
    only if it is more than 15 s old.
    """
    progress = replace(STOPPING, snapshot=snapshot, health=Health.HEALTHY)
    lines = render(progress, now=1112, partitions=(0, 0, None))
    assert lines[PARTITION_LINE].endswith(f"  {text}")


def test_partition_count_shows_its_age_before_the_first_check_of_a_wait() -> None:
    """The run is waiting for a healthy cluster, but has made no health check in this wait yet.

    The partition count is therefore from before the wait, so the view shows how old it is.
    """
    progress = replace(WAITING, snapshot=Snapshot(at=1099, under_replicated=0))
    assert render(progress, now=1112, partitions=(0,))[PARTITION_LINE].endswith(
        "  all partitions in sync 13 s ago"
    )


def test_partitions_are_not_shown_if_they_were_never_counted() -> None:
    lines = render(
        replace(STOPPING, snapshot=Snapshot(at=1099, under_replicated=None)),
        now=1112,
        partitions=(None,),
    )
    assert "partitions" not in "".join(lines)


def test_partition_count_of_the_current_wait_shows_no_age() -> None:
    """The run is waiting, and has already made a health check in this wait (``health`` is set).

    The view treats that check's partition count as current, so it does not add "13 s ago".
    """
    progress = replace(
        WAITING, snapshot=Snapshot(at=1099, under_replicated=42), health=Health.HEALTHY
    )
    assert render(progress, now=1112, partitions=(0,))[PARTITION_LINE].endswith(
        "  42 partitions under-replicated"
    )
