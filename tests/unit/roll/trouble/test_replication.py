"""What a roll says about a running broker that has no metadata, is isolated, or is in no ISR."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.changes import RunningSettings
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.roll.preflight.preflight import check_dry_run
from tests.simulation.background_load import RECORDS_PER_S, BackgroundPartition, CutOffPartition
from tests.simulation.cli_world import CliWorld
from tests.simulation.clock import FOREVER
from tests.simulation.lock import HOLDER
from tests.simulation.schedule import ZOOKEEPER, BrokerBehaviour, Fault, FaultKind, Schedule, Signal
from tests.simulation.world import World
from tests.support.worlds.file_world import UPGRADE, FileWorld, was_restarted
from tests.support.worlds.single_restart import raising

ACCEPT = "--accept-out-of-sync"
DELETE_CONTROLLER = "zookeeper-shell.sh zk:2181 delete /controller"
DO_NOT_STOP = "DO NOT STOP broker 3"
NO_ISR = "Broker 1 is running, but is in no ISR"
PIN = "inter.broker.protocol.version"
SHORT_RUN = ("--check-count=2", "--unhealthy-time-limit=100")
HEALTHY = BrokerBehaviour()
STUCK = BrokerBehaviour(catch_up_s=FOREVER)


def zookeeper_world(first=HEALTHY, **schedule):
    brokers = (first, HEALTHY, HEALTHY)
    return World(Schedule(brokers=brokers, has_usable_listener=True, **schedule))


def dry_run_refusal(world, *arguments):
    world.arguments = ("--dry-run", *arguments)
    with pytest.raises(Refused) as refusal:
        check_dry_run(world.make_roll(), lock_holder="")
    error = refusal.value
    assert error.incidents == ()  # a single check confirms nothing
    return Outcome(error.status, str(error), suspicions=error.suspicions).text


# A broker without metadata


def world_with_resigned_controller(**schedule):
    """Return a cluster whose ISRs and metrics look healthy after each restart."""
    world = zookeeper_world(**schedule)
    client = world.registry._kafka.client
    client.has_metadata = lambda address, _timeout: not was_restarted(client._node_at(address))
    return world


def test_broker_without_metadata_holds_this_run_and_a_later_one():
    world = world_with_resigned_controller()

    assert world.run_quietly()[0] == ExitStatus.ENDED_EARLY
    (warning,) = (line for line in world.console.errors if "WARNING" in line)
    assert "for 3" in warning  # seconds, and not only at the time limit
    for message in (warning, world.ending.text, world.run_expecting(ExitStatus.REFUSED)):
        assert "broker 1 has no metadata: the controller (broker 2)" in message.lower()
        assert message.count(DELETE_CONTROLLER) == 1
    assert world.stopped_ids == [1]


def test_warning_about_missing_metadata_is_printed_even_if_the_run_succeeds():
    world = zookeeper_world(unhealthy_time_limit_s=200)
    client = world.registry._kafka.client
    server = world.servers[0]
    client.has_metadata = lambda address, _timeout: (
        client._node_at(address) is not server or world.clock.now() > server.jvm.started_at + 60
    )

    exit_code, output = world.run_quietly()

    assert (exit_code, output.count(DELETE_CONTROLLER)) == (0, 1)


def test_interrupted_run_also_says_how_to_restore_the_metadata():
    world = world_with_resigned_controller(signals=(Signal(after_stop=1, delay_s=50),))

    world.run()

    assert world.ending.code == "interrupted"
    assert DELETE_CONTROLLER in world.ending.text


def test_delay_before_the_first_metadata_is_silent():
    world = zookeeper_world(BrokerBehaviour(metadata_delay_s=10))

    assert world.run().exit_code == 0
    assert "no metadata" not in world.output


def test_broker_in_no_isr_that_has_no_metadata_may_deny_the_controller():
    world = zookeeper_world(BrokerBehaviour(metadata_delay_s=FOREVER))

    message = world.run_expecting(ExitStatus.ENDED_EARLY)

    assert NO_ISR in message
    assert "super.users" in message
    assert world.ending.commands == ("resume 1,2,3",)


# A broker in no ISR


def world_with_lagging_broker(partition_class):
    """Return a cluster in which broker 1 stays out of every ISR after its restart, and falls behind
    on a busy partition of this class."""
    world = CliWorld(Schedule(brokers=(STUCK, HEALTHY, HEALTHY)))
    world.background.at = lambda moment: [
        partition_class(
            "busy",
            (2, 3, 1),
            out_of_sync=(1,) if was_restarted(world.servers[0]) else (),
            lag=round(moment * RECORDS_PER_S / 2),
        )
    ]
    return world


def test_resume_command_leaves_out_a_broker_that_is_only_slow():
    world = world_with_lagging_broker(BackgroundPartition)

    world.run_cli(*SHORT_RUN, "--broker-ids=1,2,3")

    assert "increase --unhealthy-time-limit" in world.ending.message
    assert "unlikely to help" not in world.ending.message
    assert NO_ISR not in world.ending.message
    assert "--broker-ids 2,3" in world.ending.commands[0]


def test_resume_command_leaves_out_a_broker_in_no_isr_if_the_cause_is_unknown():
    world = CliWorld(Schedule(brokers=(STUCK, HEALTHY, HEALTHY)))

    world.run_cli(*SHORT_RUN, "--broker-ids=1,2,3")

    assert "increase --unhealthy-time-limit" in world.ending.message
    assert "If the fix needs a restart, restart that broker first" in world.ending.message
    assert "--broker-ids 2,3" in world.ending.commands[0]


def test_resume_command_restarts_a_broker_again_that_has_stopped_fetching():
    world = world_with_lagging_broker(CutOffPartition)

    assert world.run_cli(*SHORT_RUN, "--broker-ids=1,2,3").exit_code == ExitStatus.ENDED_EARLY
    assert NO_ISR in world.ending.message
    assert PIN not in world.ending.message
    assert "again: its replicas have stopped fetching" in world.ending.message
    assert "--broker-ids 1,2,3" in world.ending.commands[0]
    assert world.roll.pace.faulty_at is not None  # or --started-before would skip that broker

    world.run_cli(*SHORT_RUN, "--broker-ids=2,3")
    for message in (world.ending.message, dry_run_refusal(world, "--broker-ids=2,3")):
        assert NO_ISR in message
        assert "--broker-ids 1, without --started-before" in message
        assert ACCEPT not in message
    assert world.stopped_ids == [1]


def test_restart_is_not_advised_for_the_only_in_sync_replica_of_a_new_topic():
    class NewPartition(BackgroundPartition):
        def isr(self, _in_sync):
            return (1,)

    world = CliWorld(Schedule(brokers=(STUCK, HEALTHY, HEALTHY), replication_factor=3))
    world.restart_by_hand(1)
    world.background.at = lambda _moment: [NewPartition("new", (1, 3))]

    message = dry_run_refusal(world, "--broker-ids=2")

    assert NO_ISR in message
    assert "takes 1 partition OFFLINE (new: 1)" in message
    assert "restart that broker first" not in message


def test_single_lagging_partition_may_still_be_accepted():
    world = CliWorld(Schedule(brokers=(HEALTHY,) * 3))
    world.background.at = lambda _moment: [BackgroundPartition("t", (1, 2, 3), out_of_sync=(3,))]

    assert ACCEPT in dry_run_refusal(world, "--broker-ids=2")


@pytest.mark.parametrize(("throttled", "is_explained"), [("topic", True), ("busy", False)])
def test_throttle_excuses_a_broker_in_no_isr_only_if_every_lagging_topic_has_one(
    throttled, is_explained
):
    world = world_with_lagging_broker(CutOffPartition)
    settings = ("follower.replication.throttled.replicas",)
    world.registry.client.throttled = dict.fromkeys({"busy", throttled}, settings)

    world.run_cli(*SHORT_RUN, "--broker-ids=1,2,3")

    assert settings[0] in world.ending.message
    assert (NO_ISR in world.ending.message) is not is_explained
    assert ("--broker-ids 2,3" in world.ending.commands[0]) is is_explained


# The Kafka version and the pin of the other brokers, and those of broker 1 after its restart.
@pytest.mark.parametrize(
    ("others", "restarted", "is_readable", "advice"),
    [
        (("2.8.2", ""), ("3.9.1", ""), True, f"Set {PIN}=2.8 until"),
        (("2.8.2", "2.4"), ("3.9.1", "3.9"), True, f"Set {PIN}=2.4 until"),
        (("2.8.2", ""), ("3.9.1", "2.8"), True, ""),
        (("3.9.1", "2.8"), ("3.9.1", ""), True, ""),  # the second roll of an upgrade
        (("3.9.1", ""), ("2.8.2", ""), True, ""),
        (("2.8.2", ""), ("3.9.1", ""), False, f"Set {PIN} to the old version"),
        (("2.8.2", ""), ("2.8.2", ""), False, ""),
    ],
)
def test_pin_is_named_only_if_the_others_may_not_know_the_protocol(
    others, restarted, is_readable, advice
):
    def running_settings(node_id):
        version, pin = restarted if was_restarted(world.servers[node_id - 1]) else others
        return RunningSettings({PIN: pin} if pin else {}, {PIN: f"{version[:3]}-IV0"})

    world = FileWorld(
        {},
        {},
        brokers=(STUCK, HEALTHY, HEALTHY),
        registry=ZOOKEEPER,
        has_usable_listener=True,
        post_stop=UPGRADE,
    )
    for server in world.servers:
        server.version = others[0]
    world.on_task_finished = lambda server, _task: setattr(server, "version", restarted[0])
    denied = raising(RegistryDenied("no DescribeConfigs ACL"))
    world.registry.running_settings = running_settings if is_readable else denied

    message = world.run_expecting(ExitStatus.ENDED_EARLY)

    assert NO_ISR in message
    assert advice in message
    assert (f"Set {PIN}" in message) is bool(advice)


# An isolated broker


def isolating_world(seconds=FOREVER, partition_class=CutOffPartition, **schedule):
    """Return a cluster in which broker 3, which leads nothing else, is alone in an ISR from 20 s
    after its restart."""
    world = CliWorld(Schedule(**{"brokers": (HEALTHY,) * 3, **schedule}))
    world.is_quiet = True
    server = world.servers[2]

    def partitions(moment):
        is_isolated = was_restarted(server) and 0 < moment - server.jvm.started_at - 20 < seconds
        return [partition_class("orders", (3, 1, 2), (1, 2) if is_isolated else ())]

    world.background.at = partitions
    return world


def test_isolated_broker_is_named_in_this_run_and_in_later_ones():
    world = isolating_world()

    assert world.run_cli("--broker-ids=3,2").exit_code == ExitStatus.ENDED_EARLY
    assert world.output.count(DO_NOT_STOP) == 2  # an urgent warning, and the last message
    assert DO_NOT_STOP in world.ending.message

    assert world.run_cli("--unhealthy-time-limit=5").exit_code == ExitStatus.REFUSED
    for message in (world.ending.message, dry_run_refusal(world)):
        assert message.count(DO_NOT_STOP) == 1
        assert ACCEPT not in message
    assert "only if the replicas stay out" in message  # a dry run makes a single check
    assert world.stopped_ids == [3]


@pytest.mark.parametrize(("seconds", "count"), [(18, 0), (40, 1)])
def test_followers_that_return_soon_after_a_pause_of_their_leader_get_no_warning(seconds, count):
    world = isolating_world(seconds)

    assert world.run_cli("--broker-ids=3").exit_code == 0
    assert world.output.count(DO_NOT_STOP) == count


@pytest.mark.parametrize("lag_per_s", [-10_000, RECORDS_PER_S / 2], ids=["shrinks", "grows"])
def test_followers_that_fetch_get_no_warning(lag_per_s):
    world = isolating_world(seconds=200, partition_class=BackgroundPartition)
    partitions = world.background.at
    world.background.at = lambda moment: [
        replace(partition, lag=10**9 + round(moment * lag_per_s))
        for partition in partitions(moment)
    ]

    assert world.run_cli("--broker-ids=3").exit_code == 0
    assert DO_NOT_STOP not in world.output


def with_partition(world, partition):
    others = world.background.at
    world.background.at = lambda moment: [*others(moment), partition]
    return world


def test_leader_with_an_in_sync_follower_elsewhere_is_not_isolated():
    world = with_partition(isolating_world(), BackgroundPartition("quiet", (3, 1, 2)))

    assert world.run_cli("--broker-ids=3").exit_code == ExitStatus.ENDED_EARLY
    assert DO_NOT_STOP not in world.output


def test_throttle_is_named_even_if_a_broker_looks_isolated():
    world = isolating_world()
    world.registry.client.throttled = {"orders": ("leader.replication.throttled.replicas",)}

    world.run_cli("--broker-ids=3")

    assert "--delete-config leader.replication.throttled.replicas" in world.ending.message


def test_leader_is_not_blamed_for_a_follower_that_is_down():
    crash = Fault(FaultKind.CRASHES, node_index=0, after_stop=1, delay_s=25)
    world = isolating_world(brokers=(HEALTHY,) * 4, replication_factor=1, faults=(crash,))
    with_partition(world, BackgroundPartition("other", (4, 2)))  # so broker 2 is not stuck

    assert world.run_cli("--broker-ids=3").exit_code == ExitStatus.ENDED_EARLY
    assert DO_NOT_STOP not in world.output


def test_leader_is_not_blamed_for_a_follower_that_is_recovering_from_its_restart():
    world = isolating_world()
    world.background.at = lambda _moment: [
        CutOffPartition("orders", (3, 1, 2), (1, 2) if was_restarted(world.servers[0]) else ())
    ]

    assert world.run_cli("--broker-ids=1").exit_code == ExitStatus.ENDED_EARLY
    assert DO_NOT_STOP not in world.output


def test_interrupted_run_names_the_isolated_broker():
    world = isolating_world(signals=(Signal(after_stop=1, delay_s=90),))

    world.run_cli("--broker-ids=3,2")

    assert world.ending.code == "interrupted"
    assert world.ending.message.count(DO_NOT_STOP) == 1


@pytest.mark.parametrize("step", ["lock_problem", "lock"])
@pytest.mark.parametrize("is_isolated", [True, False])
def test_lock_without_a_coordinator_names_the_isolated_broker(step, is_isolated):
    world = isolating_world()
    if is_isolated:
        world.restart_by_hand(3)
    lock = world.registry.lock
    fail = raising(RegistryUnavailable("not ready", advice="Check the topic"))
    setattr(world.registry, step, lambda holder=None: lock(holder) if holder is HOLDER else fail())

    with pytest.raises(RegistryUnavailable) as failure:
        world.run_cli()

    assert [item.broker_ids for item in failure.value.incidents] == ([(3,)] if is_isolated else [])
