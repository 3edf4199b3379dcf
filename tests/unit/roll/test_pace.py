"""When a maintenance window ends, whatever the clocks do, and what the plan says of pauses."""

from datetime import datetime, time, timedelta, timezone
from time import tzset

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.resume import Call, resume_line
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.pauses import describe_pace
from kafka_rolling_restart.settings.run import HealthRule, Pace, Window, next_time, window_until
from tests.simulation.clock import WorldClock
from tests.simulation.schedule import BrokerBehaviour, CommandBehaviour, Operator, Schedule
from tests.simulation.world import World
from tests.support.fakes.common import CapturedOutput

RULE = HealthRule(12, 10, 600)  # a row takes 110 s
END = datetime(2026, 12, 18, 6, 0, tzinfo=timezone.utc)


def test_time_of_day_resolves_to_its_next_local_occurrence(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    tzset()
    try:
        for now, wanted, end in (
            ("2026-12-17T22:00:00+01:00", "06:00", "2026-12-18T06:00:00+01:00"),
            ("2026-12-17T05:59:59+01:00", "06:00", "2026-12-17T06:00:00+01:00"),
            ("2026-12-17T06:00:00+01:00", "06:00", "2026-12-18T06:00:00+01:00"),
            ("2026-12-31T23:30:00+01:00", "00:00", "2027-01-01T00:00:00+01:00"),
            # in spring, clocks go from 01:59 to 03:00: 02:30 is half an hour later
            ("2026-03-29T01:00:00+01:00", "02:30", "2026-03-29T03:30:00+02:00"),
            ("2026-03-28T22:00:00+01:00", "04:00", "2026-03-29T04:00:00+02:00"),
            # in autumn, 02:30 comes twice: the first one ends the window
            ("2026-10-25T01:00:00+02:00", "02:30", "2026-10-25T02:30:00+02:00"),
            ("2026-10-25T02:45:00+02:00", "02:30", "2026-10-25T02:30:00+01:00"),
            ("2026-10-25T02:30:00+01:00", "02:30", "2026-10-26T02:30:00+01:00"),
        ):
            found = next_time(time.fromisoformat(wanted), datetime.fromisoformat(now))
            assert found == datetime.fromisoformat(end), now
    finally:
        monkeypatch.undo()
        tzset()


def test_window_given_as_a_duration_uses_the_monotonic_clock() -> None:
    clock = WorldClock()
    window = window_until(7200.0, END - timedelta(days=300), clock.now)  # as if the date was wrong
    clock.sleep(7199)
    assert not window.is_over and window.left_s() == 1
    clock.sleep(1)
    assert window.is_over


def test_window_given_as_a_time_uses_the_wall_clock() -> None:
    now, clock = datetime.now().astimezone(), WorldClock()
    assert window_until(now - timedelta(seconds=1), now, clock.now).is_over
    assert not window_until(now + timedelta(hours=1), now, clock.now).is_over


def test_late_cron_job_is_warned_that_its_window_ends_tomorrow() -> None:
    passed = datetime.now() - timedelta(minutes=5)
    words = ["--bootstrap-server", "n1:9092", "--until", f"{passed:%H:%M}"]
    make_setup(parse(words), words, {}, None, Report(lines := CapturedOutput()))
    assert not lines.lines
    words.append("--no-confirm")
    make_setup(parse(words), words, {}, None, Report(lines := CapturedOutput()))
    assert "so this run may continue until tomorrow" in lines.lines[-1]


def window(left_s: float) -> Window:
    return Window(END, lambda: left_s)


def test_resume_command_keeps_the_remaining_canaries_and_window() -> None:
    for typed, pace, rest in (
        ("--canary=2", Pace(2, 60), "--canary 2"),
        ("--canary=2", Pace(0, 60), ""),
        ("--until 2h", Pace(0, 0, window(5)), "--until 2026-12-18T06:00:00+00:00"),
        # its window ended the run: it keeps to the next one
        ("--stop-after 2h", Pace(0, 0, window(0)), "--until 2h"),
        ("--stop-after=06:00", Pace(0, 0, window(0)), "--until 06:00"),
    ):
        call = Call("krr", parse(["-t", "main", *typed.split(), "--pause", "60"]).typed)
        words = ["krr -t main --pause 60", *filter(None, [rest]), "--broker-ids 3"]
        assert resume_line(call, None, [3], pace) == " ".join(words)


def test_resume_command_keeps_if_newer_only_after_a_lockout():
    call = Call("krr", parse(["-t", "main", "--if-newer", "/etc/kafka"]).typed)
    began = datetime(2026, 12, 18, 3, 0, tzinfo=timezone.utc)
    stalled = Pace(stalled_at=began + timedelta(hours=1), watches_clients=True)
    assert "--if-newer" not in resume_line(call, began, [2, 3], Pace())
    assert resume_line(call, began, [1, 2, 3], stalled) == (
        "krr -t main --if-newer /etc/kafka --watch-clients --broker-ids 1,2,3 "
        "--started-before 2026-12-18T04:00:00+00:00"
    )


def test_plan_warns_if_the_window_is_too_short() -> None:
    for left_s, is_enough in [(391, True), (390, False)]:
        lines, warnings = describe_pace(Pace(0, 30, window(left_s)), RULE, 3, 3, asks=True)
        assert (len(lines), len(warnings)) == ((1, 0) if is_enough else (0, 1))
        text = lines[0] if is_enough else warnings[0].text
        assert (
            "no node will be stopped after 2026-12-18T06:00:00+00:00" in text
            and "6 min 30 s" in text
        )


def test_plan_describes_what_happens_after_the_canaries() -> None:
    def told(canary: int, asks: bool) -> list[str]:
        return describe_pace(Pace(canary), RULE, 3, 3, asks)[0]

    assert told(1, asks=True) == ["after 1 node, you will be asked to confirm again (--canary)"]
    assert told(2, asks=False) == ["after 2 nodes, the run exits with code 4 (--canary)"]
    assert told(3, asks=False) == []  # there is no rest


def test_canary_prompt_follows_a_summary_of_the_canary_restarts() -> None:
    slow = BrokerBehaviour(log_recovery_s=20.0)
    many, one = "Restart the other 2 brokers? [y/N]", "Also restart broker 3 (n3)? [y/N]"
    for canary, told, question in (
        (1, "1 (n1) was restarted: down for 27 s, and the cluster was healthy again 30 s", many),
        (2, "were restarted: down for up to 27 s, and the cluster was healthy again up to 30", one),
    ):
        world = World(
            Schedule((slow, BrokerBehaviour(), BrokerBehaviour()), operator=Operator(canary=canary))
        )
        asked: list[str] = []
        world._ask = lambda text, asked=asked: bool(asked.append(text)) or True  # type: ignore
        assert world.run().exit_code == 0 and asked == [question]
        said = world.output
        assert told in said and "pausing" not in said
        began = world.roll.progress.rolling_since  # what the remaining time is estimated from
        assert began is not None and began <= world.stops[0].at


def test_canaries_with_an_unclean_shutdown_are_listed() -> None:
    killed = BrokerBehaviour(exits_after_s=30.0, stop=CommandBehaviour(kills_after_s=0.2))
    world = World(
        Schedule(
            (BrokerBehaviour(), killed, BrokerBehaviour()),
            operator=Operator(canary=2, confirms=None),
        )
    )
    assert world.run().exit_code == 4
    assert "the stop; broker 2 (n2) had an unclean shutdown. " in world.output


def test_window_that_ends_during_a_restart_is_reported_without_pausing() -> None:
    world = World(Schedule(operator=Operator(pause_s=600.0, window_s=10.0)))
    assert world.run().exit_code == 4
    said = world.output
    assert "broker 2 (n2) was not stopped, because the maintenance window ended" in said
    assert "pausing" not in said
