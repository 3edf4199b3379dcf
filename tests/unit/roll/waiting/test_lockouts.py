"""The recovery marker carries a client lockout from one run to the next."""

from datetime import datetime

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.roll.marker import Lockout, text_of
from kafka_rolling_restart.roll.preflight.preflight import check_dry_run
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Schedule
from tests.support.worlds.schedules import HEALTHY_BROKER

SHORT_RUN = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")


def world_that_locks_clients_out():
    """Return four brokers, each of which locks all clients out once it has been restarted."""
    return CliWorld(
        Schedule(brokers=(HEALTHY_BROKER,) * 4, has_clients=True, locked_out=(1, 2, 3, 4))
    )


def world_with_recorded_lockout():
    """Return a cluster whose marker records that restarting broker 2 locked its clients out."""
    world = world_that_locks_clients_out()
    broker = world.servers[1]
    broker.jvms.insert(0, broker.jvm)  # A second JVM makes the broker look restarted.
    world.clients.follow()
    now = datetime.now().astimezone()
    world.lock.marker = text_of(
        [], [Lockout(Broker(2, "n2"), at=now, by="cron", topics=("orders", "clicks"), groups=())]
    )
    return world


def fail_marker_reads(world, error, count=1000):
    read_marker = world.registry.read_marker
    errors = [error] * count

    def read_or_fail():
        if errors:
            raise errors.pop()
        return read_marker()

    world.registry.read_marker = read_or_fail


def test_marker_is_read_again_until_that_succeeds():
    """The marker records that broker 2 locked its clients out.

    A run that has read the marker restarts only that broker, and aborts because the lockout
    persists.
    """
    world = world_with_recorded_lockout()
    fail_marker_reads(world, RegistryUnavailable("timed out"), count=5)

    assert world.run_cli(*SHORT_RUN).exit_code == ExitStatus.ENDED_EARLY
    assert world.stopped_ids == [2]


def test_resume_command_that_ignores_a_lockout_of_the_last_broker_clears_it():
    """Broker 4 locks its clients out, and two later runs ignore that with --ignore-clients.

    Both are treated as resume commands, because they have --started-before.
    """
    world = world_that_locks_clients_out()

    # The first run aborts, and records the lockout in the marker.
    assert (
        world.run_cli(*SHORT_RUN, "--watch-clients", "--broker-ids=4").exit_code
        == ExitStatus.ENDED_EARLY
    )

    # Restarting another broker keeps the record.
    other_broker_options = ("--broker-ids=3", "--started-before=1s", "--ignore-clients=*")
    assert world.run_cli(*SHORT_RUN, *other_broker_options).exit_code == 0
    assert world.lock.marker

    # Restarting broker 4 clears it.
    resume_options = ("--broker-ids=4", "--started-before=1s", "--ignore-clients=*")
    assert world.run_cli(*SHORT_RUN, *resume_options).exit_code == 0
    assert world.lock.marker == ""


def test_marker_that_stays_unreadable_refuses_the_run():
    world = world_with_recorded_lockout()
    original_marker = world.lock.marker
    fail_marker_reads(world, RegistryUnavailable("timed out"))

    with pytest.raises(Refused, match="--ignore-clients='[*]'"):
        world.run_cli(*SHORT_RUN)

    assert world.stopped_ids == []
    assert world.lock.marker == original_marker


@pytest.mark.parametrize(
    ("error", "options"),
    [(RegistryDenied("no ACL"), ()), (RegistryUnavailable("timed out"), ("--ignore-clients=*",))],
    ids=["no ACL", "ignored"],
)
def test_run_that_cannot_read_the_marker_does_not_overwrite_it(error, options):
    world = world_with_recorded_lockout()
    original_marker = world.lock.marker
    fail_marker_reads(world, error)

    assert world.run_cli(*SHORT_RUN, "--broker-ids=3", *options).exit_code == 0
    assert world.lock.marker == original_marker


@pytest.mark.parametrize(
    ("broker_ids", "restarted", "waiting_count"),
    [("1-4", "only broker 2 (n2)", 3), ("3,4", "no broker", 2)],
)
def test_dry_run_says_which_brokers_would_wait(broker_ids, restarted, waiting_count):
    """The marker records that broker 2 locked its clients out, so all other brokers must wait."""
    world = world_with_recorded_lockout()
    world.arguments = ("--dry-run", f"--broker-ids={broker_ids}")
    outcome = check_dry_run(world.make_roll(), lock_holder="")

    assert outcome.status == 0
    assert (
        f"{restarted} would be restarted, and {waiting_count} brokers would wait" in outcome.message
    )


@pytest.mark.parametrize("options", [(), ("--watch-clients",), ("--elect-preferred-leaders",)])
def test_plan_says_whether_leaders_will_be_elected(options):
    """--watch-clients implies --elect-preferred-leaders."""
    world = world_that_locks_clients_out()
    world.arguments = options
    world.make_roll()

    assert any("leader elections: " in line for line in world.console.lines) is bool(options)


def test_empty_plan_that_ignores_a_lockout_clears_it():
    world = world_with_recorded_lockout()
    empty_plan = (*SHORT_RUN, "--started-before=30d")
    assert world.run_cli(*empty_plan).exit_code == ExitStatus.REFUSED
    for others in ("--broker-ids=3", "--exclude=2"):
        assert world.run_cli(*empty_plan, others, "--ignore-clients=*").exit_code == 0
        assert world.lock.marker

    assert world.run_cli(*empty_plan, "--ignore-clients=orders,clicks").exit_code == 0

    assert world.lock.marker == ""
    assert world.run_cli(*empty_plan).exit_code == 0
    assert world.stopped_ids == []


@pytest.mark.parametrize("options", [(), ("--watch-clients",)])
def test_dry_run_with_an_empty_plan_says_whether_the_broker_may_be_elected(options):
    world = world_with_recorded_lockout()
    world.arguments = ("--dry-run", "--started-before=30d", *options)

    message = check_dry_run(world.make_roll(), lock_holder="").message

    assert "would check that traffic" in message
    assert ("may first elect broker 2" in message) is bool(options)
