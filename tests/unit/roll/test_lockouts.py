"""A recorded lockout, from one command line to the next, through the stored recovery marker."""

from datetime import datetime

import pytest

from kafka_rolling_restart.errors import Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.roll.marker import Lockout, text_of
from kafka_rolling_restart.roll.preflight import check_dry_run
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule

SHORT_RUN = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")


def cluster():
    """Return four brokers, each of which locks all clients out once it has been restarted."""
    return CliWorld(
        Schedule(brokers=(BrokerBehaviour(),) * 4, has_clients=True, locked_out=(1, 2, 3, 4))
    )


def with_record():
    """Return that cluster after a run that has restarted broker 2, and found it stalled."""
    world = cluster()
    broker = world.servers[1]
    broker.jvms.insert(0, broker.jvm)
    world.clients.follow()
    now = datetime.now().astimezone()
    world.lock.marker = text_of(
        [], [Lockout(Broker(2, "n2"), now, "cron", ("orders", "clicks"), ())]
    )
    return world


def fail_marker_reads(world, error, count=1000):
    read = world.registry.read_marker
    errors = [error] * count

    def flaky():
        if errors:
            raise errors.pop()
        return read()

    world.registry.read_marker = flaky


def stopped_ids(world):
    return world.stopped_ids


def test_marker_is_read_again_until_that_succeeds():
    world = with_record()
    fail_marker_reads(world, RegistryUnavailable("timed out"), count=5)
    assert world.run_cli(*SHORT_RUN).exit_code == 4
    assert stopped_ids(world) == [2]


def test_resume_command_that_ignores_a_lockout_of_the_last_broker_clears_it():
    world = cluster()
    assert world.run_cli(*SHORT_RUN, "--watch-clients", "--broker-ids=4").exit_code == 4
    other = ("--broker-ids=3", "--started-before=1s", "--ignore-clients=*")
    assert world.run_cli(*SHORT_RUN, *other).exit_code == 0 and world.lock.marker
    resume = ("--broker-ids=4", "--started-before=1s", "--ignore-clients=*")
    assert world.run_cli(*SHORT_RUN, *resume).exit_code == 0
    assert world.lock.marker == ""


def test_marker_that_stays_unreadable_refuses_the_run():
    world = with_record()
    recorded = world.lock.marker
    fail_marker_reads(world, RegistryUnavailable("timed out"))
    with pytest.raises(Refused, match="--ignore-clients='[*]'"):
        world.run_cli(*SHORT_RUN)
    assert (stopped_ids(world), world.lock.marker) == ([], recorded)


@pytest.mark.parametrize(
    ("error", "options"),
    [(RegistryDenied("no ACL"), ()), (RegistryUnavailable("timed out"), ("--ignore-clients=*",))],
    ids=["no ACL", "ignored"],
)
def test_run_without_the_marker_does_not_overwrite_it(error, options):
    world = with_record()
    recorded = world.lock.marker
    fail_marker_reads(world, error)
    assert world.run_cli(*SHORT_RUN, "--broker-ids=3", *options).exit_code == 0
    assert world.lock.marker == recorded


@pytest.mark.parametrize(
    ("ids", "restarted", "held"), [("1-4", "only broker 2 (n2)", 3), ("3,4", "no broker", 2)]
)
def test_dry_run_says_which_brokers_would_wait(ids, restarted, held):
    world = with_record()
    world.arguments = ("--dry-run", f"--broker-ids={ids}")
    outcome = check_dry_run(world.make_roll(), "")
    assert outcome.status == 0
    assert f"{restarted} would be restarted, and {held} brokers would wait" in outcome.message


@pytest.mark.parametrize("options", [(), ("--watch-clients",), ("--elect-preferred-leaders",)])
def test_plan_says_whether_leaders_will_be_elected(options):
    world = cluster()
    world.arguments = options
    world.make_roll()
    assert any("leader elections: " in line for line in world.console.lines) is bool(options)
