"""The plan says "ok" only if the launch of a native unit was checked."""

import pytest

from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule


def plan(response, *options):
    """Return a world whose preflight has run. ``response`` is added to the host's own."""
    world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3))
    world.file_of = world.settings_of = lambda _server: {"log.retention.hours": "720"}
    machine = world.machines[0]
    respond = machine._configuration
    machine._configuration = lambda *query: [response, *respond(*query)]
    world.arguments = ("--broker-ids=1", "--start-command=service kafka1 start", *options)
    world.make_roll()
    return world


@pytest.mark.parametrize(
    ("response", "options", "reason"),
    [
        ("launch_skipped wrapper", [], "does not run kafka-server-start directly"),
        ("launch_skipped login", [], "did not check the JVM options"),
        ("check_launch_skipped value KAFKA_OPTS", [], "KAFKA_OPTS in its unit"),
        ("NeedDaemonReload yes", ["--reboot"], "has changed on disk"),
        ("", ["--start-command=systemctl start kafka1 connect"], "plain start of one unit"),
        ("", ["--stop-command=/opt/stop", "--start-command=/opt/start"], "the dependent units"),
    ],
)
def test_skipped_check_of_the_launch_gets_a_note(response, options, reason):
    world = plan(response, *options)

    (note,) = world.lines_with("configuration-unchecked")
    assert "NOTE: " in note
    assert reason in note
    assert "partly checked" in world.output


def test_launch_that_was_checked_gets_no_note():
    assert "partly checked" not in plan("check_launch_finished").output


def test_start_of_two_units_is_not_said_to_use_none():
    world = plan("", "--start-command=systemctl start kafka1 connect")

    (note,) = world.lines_with("start-not-tried")
    assert "only the plain start of one systemd unit" in note
