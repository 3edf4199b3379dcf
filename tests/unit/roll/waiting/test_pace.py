"""Maintenance windows, pauses and canaries: when they apply, and how the plan describes them."""

from datetime import datetime, time, timedelta, timezone
from time import tzset

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.resume import Call, resume_line
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.waiting.pauses import describe_pace
from kafka_rolling_restart.settings.run import HealthRule, Pace, Window, next_time, window_until
from tests.simulation.clock import WorldClock
from tests.simulation.schedule import BrokerBehaviour, CommandBehaviour, Operator, Schedule
from tests.simulation.world import World
from tests.support.fakes.common import CapturedOutput
from tests.support.worlds.schedules import HEALTHY_BROKER

HEALTH_RULE = HealthRule(count=12, interval=10, limit=600)  # A streak takes 110 s.
WINDOW_END = datetime(2026, 12, 18, 6, 0, tzinfo=timezone.utc)


@pytest.fixture
def berlin_time_zone(monkeypatch: pytest.MonkeyPatch):
    monkeypatch.setenv("TZ", "Europe/Berlin")
    tzset()
    yield
    monkeypatch.undo()
    tzset()


@pytest.mark.usefixtures("berlin_time_zone")
@pytest.mark.parametrize(
    ("now", "time_of_day", "expected_end"),
    [
        ("2026-12-17T22:00:00+01:00", "06:00", "2026-12-18T06:00:00+01:00"),
        ("2026-12-17T05:59:59+01:00", "06:00", "2026-12-17T06:00:00+01:00"),
        ("2026-12-17T06:00:00+01:00", "06:00", "2026-12-18T06:00:00+01:00"),
        ("2026-12-31T23:30:00+01:00", "00:00", "2027-01-01T00:00:00+01:00"),
        # In spring, clocks jump from 01:59 to 03:00, so 02:30 is treated as 03:30.
        ("2026-03-29T01:00:00+01:00", "02:30", "2026-03-29T03:30:00+02:00"),
        ("2026-03-28T22:00:00+01:00", "04:00", "2026-03-29T04:00:00+02:00"),
        # In autumn, 02:30 occurs twice, and the next occurrence ends the window.
        ("2026-10-25T01:00:00+02:00", "02:30", "2026-10-25T02:30:00+02:00"),
        ("2026-10-25T02:45:00+02:00", "02:30", "2026-10-25T02:30:00+01:00"),
        ("2026-10-25T02:30:00+01:00", "02:30", "2026-10-26T02:30:00+01:00"),
    ],
)
def test_time_of_day_resolves_to_its_next_local_occurrence(now, time_of_day, expected_end) -> None:
    window_end = next_time(time.fromisoformat(time_of_day), datetime.fromisoformat(now))
    assert window_end == datetime.fromisoformat(expected_end)


def test_window_given_as_a_duration_uses_the_monotonic_clock() -> None:
    """A window of 7200 s opens while the wall clock is wrong. It still lasts exactly 7200 s."""
    clock = WorldClock()
    wrong_date = WINDOW_END - timedelta(days=300)
    window = window_until(7200.0, wrong_date, clock.now)
    clock.sleep(7199)

    assert not window.is_over
    assert window.left_s() == 1

    clock.sleep(1)
    assert window.is_over


def test_window_given_as_a_time_uses_the_wall_clock() -> None:
    now = datetime.now().astimezone()
    clock = WorldClock()

    assert window_until(now - timedelta(seconds=1), now, clock.now).is_over
    assert not window_until(now + timedelta(hours=1), now, clock.now).is_over


def test_late_cron_job_is_warned_that_its_window_ends_tomorrow() -> None:
    """--until gives a time of day that passed five minutes ago, so the window ends tomorrow.

    Only an unattended run (--no-confirm) gets a warning about that.
    """
    five_minutes_ago = datetime.now() - timedelta(minutes=5)
    argv = ["--bootstrap-server", "n1:9092", "--until", f"{five_minutes_ago:%H:%M}"]
    interactive_output = CapturedOutput()
    make_setup(parse(argv), argv, environ={}, ask=None, report=Report(interactive_output))

    assert not interactive_output.lines

    argv.append("--no-confirm")
    cron_output = CapturedOutput()
    make_setup(parse(argv), argv, environ={}, ask=None, report=Report(cron_output))
    assert "so this run may continue until tomorrow" in cron_output.lines[-1]


def window(left_s: float) -> Window:
    return Window(WINDOW_END, lambda: left_s)


@pytest.mark.parametrize(
    ("original_option", "pace", "expected_option"),
    [
        ("--canary=2", Pace(canary=2, pause=60), "--canary 2"),
        ("--canary=2", Pace(canary=0, pause=60), ""),
        (
            "--until 2h",
            Pace(canary=0, pause=0, window=window(left_s=5)),
            "--until 2026-12-18T06:00:00+00:00",
        ),
        # If the window has ended, the original value is kept for the next window.
        ("--stop-after 2h", Pace(canary=0, pause=0, window=window(left_s=0)), "--until 2h"),
        ("--stop-after=06:00", Pace(canary=0, pause=0, window=window(left_s=0)), "--until 06:00"),
    ],
)
def test_resume_command_keeps_the_remaining_canaries_and_window(
    original_option, pace, expected_option
) -> None:
    """``pace`` is what remains when the run stops. Each window ends on 2026-12-18 at 06:00 UTC."""
    call = Call("krr", parse(["-t", "main", *original_option.split(), "--pause", "60"]).typed)
    expected_parts = ["krr -t main --pause 60", *expected_option.split(), "--broker-ids 3"]
    assert resume_line(call, began=None, ids=[3], pace=pace) == " ".join(expected_parts)


def test_resume_command_keeps_if_newer_only_after_a_lockout():
    """A run begins at 03:00, and finds at 04:00 that a restarted broker has locked its clients out.

    Brokers that were restarted before 04:00 may need the corrected configuration, so the resume
    command includes them. It keeps --if-newer to skip those that do not.
    """
    call = Call("krr", parse(["-t", "main", "--if-newer", "/etc/kafka"]).typed)
    started_at = datetime(2026, 12, 18, 3, 0, tzinfo=timezone.utc)
    pace_after_lockout = Pace(stalled_at=started_at + timedelta(hours=1), watches_clients=True)

    assert "--if-newer" not in resume_line(call, began=started_at, ids=[2, 3], pace=Pace())
    assert resume_line(call, began=started_at, ids=[1, 2, 3], pace=pace_after_lockout) == (
        "krr -t main --if-newer /etc/kafka --watch-clients --broker-ids 1,2,3 "
        "--started-before 2026-12-18T04:00:00+00:00"
    )


def test_resume_command_with_tasks_skips_no_broker_after_a_lockout():
    """A run with tasks has no ``began``: a broker needs its tasks even after a manual restart."""
    call = Call("krr", parse(["-t", "main", "--task", "drain"]).typed)
    pace_after_lockout = Pace(stalled_at=datetime(2026, 12, 18, 4, 0, tzinfo=timezone.utc))

    line = resume_line(call, began=None, ids=[1, 2], pace=pace_after_lockout)

    assert line == "krr -t main --task drain --broker-ids 1,2"


def test_resume_command_cannot_skip_a_broker_that_is_known_to_be_faulty():
    call = Call("krr", parse(["-t", "main", "--if-newer", "/opt/kafka/libs"]).typed)
    began = datetime(2026, 12, 18, 4, 0, tzinfo=timezone.utc)

    line = resume_line(call, began, ids=[1, 2], pace=Pace(faulty_at=began + timedelta(hours=1)))

    assert line == "krr -t main --broker-ids 1,2 --started-before 2026-12-18T05:00:00+00:00"


def test_plan_warns_if_the_window_is_too_short() -> None:
    """Three brokers each need 110 s of health checks before their stop (12 checks, 10 s apart).

    The run also pauses twice for 30 s. The last stop is due after 3 * 110 + 2 * 30 = 390 s (6 min
    30 s). The window ends at that moment, so the plan warns.
    """
    pace = Pace(canary=0, pause=30, window=window(left_s=390))
    lines, warnings = describe_pace(pace, HEALTH_RULE, nodes=3, batches=3, asks=True)

    assert len(lines) == 0
    assert len(warnings) == 1
    assert "no node will be stopped after 2026-12-18T06:00:00+00:00" in warnings[0].text
    assert "6 min 30 s" in warnings[0].text


def test_plan_does_not_warn_if_the_window_is_just_long_enough() -> None:
    """Three brokers each need 110 s of health checks before their stop (12 checks, 10 s apart).

    The run also pauses twice for 30 s. The last stop is due after 3 * 110 + 2 * 30 = 390 s (6 min
    30 s). The window ends 1 s later.
    """
    pace = Pace(canary=0, pause=30, window=window(left_s=391))
    lines, warnings = describe_pace(pace, HEALTH_RULE, nodes=3, batches=3, asks=True)

    assert len(lines) == 1
    assert len(warnings) == 0
    assert "no node will be stopped after 2026-12-18T06:00:00+00:00" in lines[0]
    assert "6 min 30 s" in lines[0]


def test_plan_describes_what_happens_after_the_canaries() -> None:
    def plan_lines(canary: int, asks: bool) -> list[str]:
        return describe_pace(Pace(canary=canary), HEALTH_RULE, nodes=3, batches=3, asks=asks)[0]

    assert plan_lines(canary=1, asks=True) == [
        "after 1 node, you will be asked to confirm again (--canary)"
    ]
    assert plan_lines(canary=2, asks=False) == [
        "after 2 nodes, the run exits with code 4 (--canary)"
    ]
    assert plan_lines(canary=3, asks=False) == []  # All three nodes are canaries.


@pytest.mark.parametrize(
    ("canary", "expected_summary", "expected_prompt"),
    [
        pytest.param(
            1,
            "1 (n1) was restarted: down for 27 s, and the cluster was healthy again 30 s",
            "Restart the other 2 brokers? [y/N]",
            id="one canary",
        ),
        pytest.param(
            2,
            "were restarted: down for up to 27 s, and the cluster was healthy again up to 30",
            "Also restart broker 3 (n3)? [y/N]",
            id="two canaries",
        ),
    ],
)
def test_canary_prompt_follows_a_summary_of_the_canary_restarts(
    canary, expected_summary, expected_prompt
) -> None:
    """Broker 1 is down for 27 s, of which 20 s are log recovery, and then catches up for 3 s."""
    slow_broker = BrokerBehaviour(log_recovery_s=20.0)
    world = World(
        Schedule(
            brokers=(slow_broker, HEALTHY_BROKER, HEALTHY_BROKER), operator=Operator(canary=canary)
        )
    )
    prompts: list[str] = []

    def confirm(prompt: str) -> bool:
        prompts.append(prompt)
        return True

    world._ask = confirm  # type: ignore

    assert world.run().exit_code == 0
    assert prompts == [expected_prompt]

    output = world.output
    assert expected_summary in output
    assert "pausing" not in output

    # The estimate of the remaining time is based on this timestamp.
    started_at = world.roll.progress.rolling_since
    assert started_at is not None
    assert started_at <= world.stops[0].at


def test_canaries_with_an_unclean_shutdown_are_listed() -> None:
    killed_broker = BrokerBehaviour(exits_after_s=30.0, stop=CommandBehaviour(kills_after_s=0.2))
    world = World(
        Schedule(
            brokers=(HEALTHY_BROKER, killed_broker, HEALTHY_BROKER),
            operator=Operator(canary=2, confirms=None),
        )
    )

    assert world.run().exit_code == ExitStatus.ENDED_EARLY
    assert "the stop; broker 2 (n2) had an unclean shutdown. " in world.output


def test_window_that_ends_during_a_restart_is_reported_without_pausing() -> None:
    world = World(Schedule(operator=Operator(pause_s=600.0, window_s=10.0)))

    assert world.run().exit_code == ExitStatus.ENDED_EARLY

    output = world.output
    assert "broker 2 (n2) was not stopped, because the maintenance window ended" in output
    assert "pausing" not in output
