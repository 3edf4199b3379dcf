"""Tests of the --health and --wait-healthy commands."""

import json
import os
from collections.abc import Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.health import inspect_cluster, run_health
from kafka_rolling_restart.cli.setup import Setup, make_setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import ExitStatus, RegistryUnavailable, UsageError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import Replicas, Topic
from kafka_rolling_restart.model.membership import ListenerStatus
from kafka_rolling_restart.output import health
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.registry.kraft import Kraft
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.simulation.background_load import BackgroundPartition, PartitionOnFailedDisk
from tests.simulation.kraft import Registry
from tests.simulation.schedule import KRAFT, ZOOKEEPER, BrokerBehaviour, Schedule
from tests.simulation.world import World
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.kafka import FakeKafka, FakeState
from tests.support.readers.json_report import HEALTH_VALIDATOR

# By default, --wait-healthy needs 12 healthy checks, 10 s apart.
HEALTHY_STREAK_S = 110
# A wait ends within this time if the checks never have to start over.
MAX_UNDISTURBED_WAIT_S = 125
CLUSTER_OPTIONS = {
    KRAFT: ("--bootstrap-server", "127.0.0.1:9092"),
    ZOOKEEPER: ("--zookeeper", "127.0.0.1:2181", "--metrics", "none"),
}
on_kraft_and_zookeeper = pytest.mark.parametrize("registry", CLUSTER_OPTIONS)


def make_world(registry: str = KRAFT, is_rolling: bool = False) -> World:
    """Return a cluster of four brokers, in which brokers with adjacent ids share a partition."""
    schedule = Schedule(
        brokers=(BrokerBehaviour(),) * 4,
        registry=registry,
        has_usable_listener=True,
        replication_factor=2,
    )
    world = World(schedule)
    if not is_rolling:
        world.lock.release()
    return world


def build_setup(argv: Sequence[str]) -> Setup:
    return make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput()))


def build_setup_for(world: World, *options: str, broker_list: tuple[str, ...] = ()) -> Setup:
    setup = build_setup([*CLUSTER_OPTIONS[world.schedule.registry], *options])
    config = replace(setup.cluster, broker_list=broker_list)
    return replace(setup, registry=world.registry, cluster=config)


def health_report(world: World, *options: str, broker_list: tuple[str, ...] = ()) -> dict[str, Any]:
    setup = build_setup_for(world, *options, broker_list=broker_list)
    inspection = inspect_cluster(setup, world.report, world.clock)
    document = json.loads(
        json.dumps(health.document("", inspection, health.outcome_of(inspection)))
    )
    HEALTH_VALIDATOR.validate(document)
    return document


def stop_broker(world: World, node_id: int) -> None:
    world.servers[node_id - 1].terminate()
    world.clock.sleep(40.0)


def codes(messages: Sequence[dict[str, str]]) -> list[str]:
    return [message["code"] for message in messages]


@on_kraft_and_zookeeper
def test_a_healthy_cluster_passes_without_a_login_or_the_lock(registry: str) -> None:
    world = make_world(registry)
    world.requests.clear()
    report = health_report(world, "--health")

    assert (report["status"], report["code"], report["down"]) == (0, "healthy", [])
    assert set(report["partitions"].values()) == {0}
    # With KRaft, the dedicated controllers are nodes 5 to 7.
    assert report["controller"] == (5 if registry == KRAFT else 1)
    assert report["stop"] is None
    assert report["roll"] == {"running": False, "holder": None}
    # Only the cluster was queried. No request went to a host over SSH.
    assert {kind for _, _, kind in world.requests} <= {"kafka", "ping", "zookeeper"}


@on_kraft_and_zookeeper
def test_down_broker_is_detected_although_it_is_not_registered(registry: str) -> None:
    world = make_world(registry)
    stop_broker(world, node_id=4)
    report = health_report(world, "--health", "--broker-ids", "2")

    assert (report["status"], report["code"], report["down"]) == (
        ExitStatus.REFUSED,
        "cluster-not-healthy",
        [4],
    )
    assert codes(report["reasons"]) == ["broker-not-registered", "under-replicated"]
    # Broker 4 has replicas of two partitions.
    assert report["partitions"]["under_replicated"] == 2
    # --broker-ids asks whether broker 2 may be stopped as well.
    assert not report["stop"]["allowed"]


def test_broker_known_only_from_broker_list_is_reported_missing() -> None:
    """The tool expects a broker at every address in the cluster file's broker_list.

    The cluster has the brokers n1 to n4. A list that also contains n5 therefore makes the cluster
    unhealthy.
    """
    addresses = tuple(f"n{node_id}:9092" for node_id in range(1, 6))
    assert health_report(make_world(), "--health", broker_list=addresses[:4])["healthy"]
    (reason,) = health_report(make_world(), "--health", broker_list=addresses)["reasons"]
    assert reason["code"] == "brokers-missing"
    assert reason["text"].endswith("Missing: n5:9092")


@pytest.mark.parametrize(
    ("ids", "exit_code", "reasons"),
    [
        pytest.param("1", ExitStatus.DONE, [], id="one broker"),
        pytest.param("1,3", ExitStatus.DONE, [], id="brokers without a shared partition"),
        pytest.param("5", ExitStatus.DONE, [], id="one voter"),
        pytest.param(
            "1,2", ExitStatus.REFUSED, ["stop-not-tolerated"], id="brokers that share a partition"
        ),
        pytest.param("5,6", ExitStatus.REFUSED, ["not-stopped-yet"], id="two of three voters"),
    ],
)
def test_health_reports_whether_nodes_may_be_stopped_together(
    ids: str, exit_code: int, reasons: list[str]
) -> None:
    """Of brokers 1 to 4, those with adjacent ids share a partition. Nodes 5 to 7 are voters."""
    report = health_report(make_world(), "--health", "--broker-ids", ids)

    assert report["healthy"]
    assert report["status"] == exit_code
    assert codes(report["stop"]["reasons"]) == reasons


@on_kraft_and_zookeeper
def test_no_stop_is_allowed_while_a_roll_is_running(registry: str) -> None:
    """Another run holds the lock. The cluster is healthy, but broker 1 may not be stopped."""
    world = make_world(registry, is_rolling=True)
    assert health_report(world, "--health")["status"] == 0
    report = health_report(world, "--health", "--broker-ids", "1")
    assert report["roll"]["running"]
    assert "pid" in report["roll"]["holder"]
    assert (report["status"], codes(report["stop"]["reasons"])) == (
        ExitStatus.REFUSED,
        ["another-run"],
    )


class RegistryWithoutPlacement(Registry):
    def placement(self, *_args: Any) -> None:
        return None


def test_several_brokers_may_not_stop_if_the_placement_is_unknown() -> None:
    """The cluster does not report where its replicas are, so 1 and 3 might share a partition."""
    world = make_world()
    world.registry = RegistryWithoutPlacement(world)
    report = health_report(world, "--health", "--broker-ids", "1,3")

    assert codes(report["stop"]["reasons"]) == ["availability-unknown"]


def test_an_unknown_id_is_a_usage_error() -> None:
    with pytest.raises(UsageError, match="the cluster has no node 9"):
        health_report(make_world(), "--health", "--broker-ids", "9")


@on_kraft_and_zookeeper
def test_wait_healthy_requires_all_healthy_checks_after_a_broker_returns(registry: str) -> None:
    world = make_world(registry)
    stop_broker(world, node_id=4)
    launch_delay_s = 30.0
    world.clock.call_later(launch_delay_s, world.servers[3].launch)
    started_at = world.clock.now()

    report = health_report(world, "--wait-healthy")
    assert report["status"] == 0
    assert 4 in [node["id"] for node in report["nodes"]]

    # HEALTHY_STREAK_S is the duration of the 12 default checks. Allow 20 s for broker 4 to start.
    min_wait_s = launch_delay_s + HEALTHY_STREAK_S
    assert min_wait_s < world.clock.now() - started_at < min_wait_s + 20


@on_kraft_and_zookeeper
def test_the_wait_gives_up_on_a_broker_that_stays_down_despite_the_grace(registry: str) -> None:
    """Broker 4 stays down. The ISR grace period of 5 minutes must not make the cluster healthy."""
    world = make_world(registry)
    stop_broker(world, node_id=4)
    wait_options = "--check-count", "1", "--isr-grace", "5m", "--unhealthy-time-limit", "30"
    report = health_report(world, "--wait-healthy", *wait_options)

    assert (report["status"], report["down"]) == (ExitStatus.REFUSED, [4])


@on_kraft_and_zookeeper
def test_a_cluster_that_does_not_respond_is_unhealthy_and_is_waited_for(registry: str) -> None:
    world = make_world(registry)
    world.registry_unreachable_until = world.clock.now() + 100.0
    report = health_report(world, "--health")

    assert (report["status"], report["nodes"]) == (ExitStatus.REFUSED, [])
    # This can succeed only by waiting until the outage of 100 s is over.
    assert health_report(world, "--wait-healthy")["status"] == 0


def test_quiet_prints_only_problems() -> None:
    world = make_world()
    console = CapturedOutput()
    report = Report(console, quiet=True)
    report.end(
        run_health(
            build_setup_for(world, "--health"), as_json=False, report=report, clock=world.clock
        )
    )
    assert console.lines == []

    stop_broker(world, node_id=4)
    report.end(
        run_health(
            build_setup_for(world, "--health"), as_json=False, report=report, clock=world.clock
        )
    )
    # The lines are the fenced broker, its under-replicated partitions and the outcome.
    assert len(console.errors) == len(console.lines) == 3
    assert "broker 4 is fenced" in console.lines[0]


def test_lock_holder_query_does_not_create_the_offsets_topic() -> None:
    """The lock is a consumer group, and this cluster has no __consumer_offsets topic yet.

    Looking up the group with FindCoordinator would make Kafka create that topic. A health check
    must change nothing, so it skips the request and reports that nobody holds the lock.
    """
    with FakeKafka(FakeState(brokers=(Broker(1, "127.0.0.1"),))) as node:
        client = KafkaClient(KafkaAccess(), Clock())
        kraft = Kraft([node.address], client, Clock(), timeout=1.0, is_read_only=True)
        kraft.addresses = {1: node.address}
        # Make a FindCoordinator request fail, in case one is sent.
        node.state.errors = {"FindCoordinator": "GROUP_AUTHORIZATION_FAILED"}

        assert kraft.lock_holder() == ""
        assert node.state.auto_created == []


@pytest.mark.parametrize(
    ("options", "message"),
    [
        ("--health --canary 1", "--canary applies only to a restart"),
        ("--wait-healthy --before-stop x", "--before-stop applies only to a restart"),
        ("--health --notify x", "--notify applies only to a restart"),
        ("--health --exclude 1", "--exclude applies only to a restart"),
        ("--health --report roll.json", "use --report -"),
        ("--health --isr-grace 60", "use --wait-healthy"),
    ],
)
def test_options_without_effect_are_refused(
    options: str, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as raised:
        parse(["-t", "main", *options.split()])
    assert raised.value.code == 2
    assert message in capsys.readouterr().err


def test_the_options_of_a_roll_in_the_cluster_file_are_ignored(tmp_path: Path) -> None:
    """The cluster file has options that would make a roll write files, prompt or fail.

    The health commands must ignore those options. The file also sets isr-grace to 60 s, which
    --wait-healthy uses and --health ignores.
    """
    options = {name: str(tmp_path / f"{name}.prom") for name in ("report", "metrics-file")}
    options |= {"notify": "false", "task": "missing", "until": "2001-01-01T00:00:00Z"}
    options |= {"ask-sudo-password": "true", "ask-ssh-password": "true", "isr-grace": "60"}
    cluster_settings = {"broker_list": ["127.0.0.1:9092"], "rolling_restart": options}
    (tmp_path / "main.yaml").write_text(json.dumps({"clusters": {"a": cluster_settings}}))
    cluster_options = ["-t", "main", "-c", "a", "--discovery-base-path", str(tmp_path)]

    for mode, grace in (("--health", 0), ("--wait-healthy", 60)):
        setup = build_setup([*cluster_options, mode])
        setup.follow()  # would create the output files of a restart
        assert setup.availability.isr_grace == grace
        assert not setup.settings.needs_confirmation

    assert [path.name for path in tmp_path.iterdir()] == ["main.yaml"]


@on_kraft_and_zookeeper
def test_broker_with_a_dead_listener_is_unhealthy(registry: str) -> None:
    world = make_world(registry)
    serving = world.registry.serving

    def serving_except_broker_2(ids, timeout):
        statuses = dict(serving(ids, timeout))
        if 2 in ids:
            statuses[2] = ListenerStatus(serves=False, refused=True, reason="refused")
        return statuses

    world.registry.serving = serving_except_broker_2
    report = health_report(world, "--health")
    assert (report["status"], codes(report["reasons"])) == (ExitStatus.REFUSED, ["not-serving"])

    world.registry.serving = serving
    assert health_report(world, "--health")["status"] == 0


def test_a_loading_group_coordinator_is_not_healthy() -> None:
    """Broker 3 is still loading its consumer groups."""
    world = make_world()
    real_state = world.registry.state

    def state_with_loading_coordinator(restarted=(), timeout=None):
        # Only the brokers passed as `restarted` are checked for loading. --health must
        # therefore fill that argument, although it restarts nothing.
        return replace(real_state(restarted, timeout), loading=(3,) if restarted else ())

    world.registry.state = state_with_loading_coordinator

    assert codes(health_report(world, "--health")["reasons"]) == ["coordinator-loading"]


def test_require_availability_forbids_a_stop_if_availability_is_unknown() -> None:
    world = make_world()
    placement = world.registry.placement
    world.registry.placement = lambda *args: replace(placement(*args), unknown="no ACL")
    report = health_report(world, "--health", "--broker-ids", "1", "--require-availability")

    assert codes(report["stop"]["reasons"]) == ["availability-unknown"]


def raise_unavailable(*_args: Any) -> None:
    raise RegistryUnavailable("timed out")


def world_with_placement(change, world=None) -> World:
    """Return a cluster whose placement is passed through ``change``."""
    world = world or make_world()
    placement = world.registry.placement
    world.registry.placement = lambda *args: change(placement(*args))
    return world


def without_min_isr(placement):
    topics = tuple(topic._replace(min_in_sync=None) for topic in placement.topics)
    return replace(placement, topics=topics, unknown="no ACL")


@pytest.mark.parametrize(
    ("change", "options", "warnings"),
    [
        pytest.param(without_min_isr, "1", ["availability-unknown"], id="no min ISR"),
        pytest.param(without_min_isr, "1,5", ["availability-unknown"], id="with a controller"),
        pytest.param(lambda _placement: None, "1", ["availability-unknown"], id="no placement"),
        pytest.param(without_min_isr, "5 --require-availability", [], id="only a controller"),
        pytest.param(lambda placement: placement, "1 --require-availability", [], id="known"),
    ],
)
def test_allowed_stop_says_if_availability_is_unknown(change, options, warnings):
    world = world_with_placement(change)
    report = health_report(world, "--health", "--broker-ids", *options.split())

    assert report["stop"]["allowed"]
    assert codes(report["warnings"]) == warnings


@pytest.mark.parametrize(
    ("change", "options"),
    [(lambda _placement: None, "1"), (without_min_isr, "1,5")],
    ids=["no placement", "with a controller"],
)
def test_require_availability_needs_all_facts_about_any_broker(change, options):
    world = world_with_placement(change)
    report = health_report(world, "--health", "--require-availability", "--broker-ids", options)

    assert codes(report["stop"]["reasons"]) == ["availability-unknown"]


def test_no_stop_is_allowed_if_the_lock_cannot_be_read() -> None:
    world = make_world()
    world.registry.lock_holder = raise_unavailable
    report = health_report(world, "--health", "--broker-ids", "1")

    assert report["roll"]["running"] is None
    assert codes(report["stop"]["reasons"]) == ["not-safe-to-stop"]


@dataclass(frozen=True)
class LeaderlessPartition(BackgroundPartition):
    def isr(self, in_sync):
        return ()


def world_with_partitions(partitions_at, registry=KRAFT):
    """Return a cluster that also has the partitions from ``partitions_at(elapsed_s)``."""
    world = make_world(registry)
    world.background.at = lambda at: partitions_at(at - world.created)
    return world


@pytest.mark.parametrize("mode", ["--health", "--wait-healthy"])
@pytest.mark.parametrize(
    ("partition", "reasons"),
    [
        (LeaderlessPartition("orders", assigned=(1, 2, 3)), ["offline-partitions"]),
        (
            BackgroundPartition("orders", assigned=(1, 2, 3), out_of_sync=(2, 3)),
            ["under-replicated"],
        ),
        (BackgroundPartition("orders", assigned=(1, 2, 3), out_of_sync=(3,)), []),
    ],
    ids=["offline", "under min ISR", "at min ISR"],
)
def test_an_accepted_partition_must_keep_min_isr(mode, partition, reasons):
    """--accept-out-of-sync tolerates lagging replicas only down to min ISR, which is 2 here."""
    world = world_with_partitions(lambda _elapsed_s: [partition])
    options = [mode, "--accept-out-of-sync=orders"]
    if mode == "--wait-healthy":
        options += ["--unhealthy-time-limit", "5", "--check-count", "1"]

    report = health_report(world, *options)

    assert codes(report["reasons"]) == reasons
    assert report["status"] == (ExitStatus.REFUSED if reasons else 0)


@pytest.mark.parametrize(
    ("options", "reasons", "is_called_safe"),
    [
        pytest.param("1", ["stop-not-tolerated"], False, id="broker with a replica"),
        pytest.param("3", [], True, id="broker without a replica"),
        pytest.param("1 --allow-downtime", [], False, id="downtime allowed"),
    ],
)
def test_missing_broker_still_counts_as_down_if_its_topic_is_accepted(
    options, reasons, is_called_safe
):
    """A partition has replicas on brokers 1, 2 and 9, but broker 9 is down.

    --accept-out-of-sync tolerates the missing replica, but the partition still needs its min ISR of
    2. The tool therefore refuses to stop broker 1. Broker 3 has no replica of the partition, so it
    may be stopped.

    --allow-downtime permits the stop of broker 1, but the outcome must not call that stop safe.
    """
    partition = BackgroundPartition("orders", assigned=(1, 2, 9))  # broker 9 is not in the cluster
    world = world_with_partitions(lambda _elapsed_s: [partition], registry=ZOOKEEPER)

    report = health_report(
        world, "--health", "--accept-out-of-sync=orders", "--broker-ids", *options.split()
    )

    assert (report["down"], codes(report["stop"]["reasons"])) == ([9], reasons)
    assert ("may be stopped" in report["outcome"]) is is_called_safe


@pytest.mark.parametrize(("broker_id", "is_harmless"), [("3", True), ("2", False)])
def test_offline_replicas_are_named_and_their_broker_can_be_stopped(broker_id, is_harmless):
    """Broker 3's replica is on a failed disk, so the cluster is unhealthy in both cases.

    Stopping broker 3 does no further harm, but stopping broker 2 removes an in-sync replica.
    """
    world = world_with_partitions(
        lambda _elapsed_s: [PartitionOnFailedDisk("orders", assigned=(1, 2, 3), out_of_sync=(3,))]
    )
    report = health_report(world, "--health", "--broker-ids", broker_id)

    assert report["offline_replicas"] == [{"broker": 3, "partitions": ["orders-0"]}]
    assert (report["status"], report["stop"]["harmless"]) == (ExitStatus.REFUSED, is_harmless)


FAILED_DISK = PartitionOnFailedDisk("orders", assigned=(1, 2, 3), out_of_sync=(3,))


def is_called_harmless(world, broker_id=3, **options):
    report = health_report(world, "--health", "--broker-ids", str(broker_id), **options)
    assert report["status"] == ExitStatus.REFUSED
    return report["stop"]["harmless"]


def with_single_replica_on_3(placement):
    topic = Topic("alone", (Replicas(assigned=(3,), in_sync=(3,)),), min_in_sync=1)
    return replace(placement, topics=(*placement.topics, topic))


@pytest.mark.parametrize("change", [lambda _placement: None, with_single_replica_on_3])
def test_stop_is_not_harmless_if_it_may_take_a_topic_offline(change):
    world = world_with_partitions(lambda _elapsed_s: [FAILED_DISK])
    assert not is_called_harmless(world_with_placement(change, world))


def test_stop_is_not_harmless_during_a_roll():
    world = world_with_partitions(lambda _elapsed_s: [FAILED_DISK])
    world.registry.lock_holder = lambda: "another run"
    assert not is_called_harmless(world)


def test_stop_is_not_harmless_if_a_listed_broker_is_missing_too():
    world = world_with_partitions(lambda _elapsed_s: [FAILED_DISK])
    addresses = tuple(f"n{node_id}:9092" for node_id in range(1, 6))
    assert not is_called_harmless(world, broker_list=addresses)


def test_stop_is_not_harmless_if_a_partition_is_offline_too():
    offline = LeaderlessPartition("clicks", assigned=(1, 2))
    assert not is_called_harmless(world_with_partitions(lambda _elapsed_s: [FAILED_DISK, offline]))


@pytest.mark.parametrize("broker_id", [4, 9], ids=["without such a replica", "unknown"])
def test_only_the_broker_that_partitions_wait_for_is_harmless_to_stop(broker_id):
    world = world_with_partitions(lambda _elapsed_s: [FAILED_DISK])
    assert not is_called_harmless(world, broker_id)


def test_stop_is_not_called_harmless_if_the_partitions_catch_up_meanwhile():
    """The verdict of the first check is unhealthy, and does not say whom they waited for."""
    world = world_with_partitions(lambda _elapsed_s: [FAILED_DISK])
    state = world.registry.state

    def read_and_catch_up(*args):
        result = state(*args)
        world.background.at = lambda _at: []
        return result

    world.registry.state = read_and_catch_up
    assert not is_called_harmless(world, broker_id=4)


def test_stop_is_not_harmless_if_the_second_check_finds_another_problem():
    world = world_with_partitions(lambda _elapsed_s: [FAILED_DISK])
    failures = iter([""])
    setup = build_setup_for(world, "--health", "--broker-ids", "3")
    setup = replace(setup, condition=lambda: next(failures, "--check-command failed"))

    assert not inspect_cluster(setup, world.report, world.clock).is_stop_harmless


@pytest.mark.parametrize(
    ("min_isr", "in_sync", "count"),
    [(2, (1,), 1), (2, (1, 2), 0), (4, (1, 2, 3), 0), (None, (1,), None)],
    ids=["under", "at", "capped at the replicas", "unknown"],
)
def test_partitions_under_min_isr_are_counted(min_isr, in_sync, count):
    topic = Topic("orders", (Replicas(assigned=(1, 2, 3), in_sync=in_sync),), min_isr)
    world = world_with_placement(lambda known: replace(known, topics=(*known.topics, topic)))

    assert health_report(world, "--health")["partitions"]["under_min_isr"] == count


def test_wait_retries_a_placement_that_failed_once():
    outcomes = iter([raise_unavailable])
    world = world_with_placement(lambda placement: next(outcomes, replace)(placement))

    assert health_report(world, "--wait-healthy", "--broker-ids", "1,3")["status"] == 0


def test_registry_that_fails_during_the_wait_leaves_no_stale_overview():
    world = make_world()
    stop_broker(world, node_id=4)
    responses = iter([world.registry.brokers])
    world.registry.brokers = lambda listener: next(responses, raise_unavailable)(listener)
    report = health_report(world, "--wait-healthy", "--unhealthy-time-limit", "20")

    assert (report["status"], report["nodes"]) == (ExitStatus.REFUSED, [])


def test_controller_is_unknown_if_no_source_shows_it():
    world = make_world(ZOOKEEPER)
    world.registry.state = lambda *_args, **_options: None

    assert health_report(world, "--health")["controller"] is None


@pytest.mark.parametrize(
    ("grace", "max_wait_s"), [("60s", MAX_UNDISTURBED_WAIT_S), ("0", MAX_UNDISTURBED_WAIT_S + 120)]
)
def test_wait_outlasts_a_brief_isr_shrink_before_the_stop(grace, max_wait_s):
    """Broker 3 leaves the ISR from 108 s to 118 s, so stopping broker 1 is briefly unsafe.

    The tool needs 12 healthy checks, 10 s apart, and makes the last one at 110 s. With a grace
    period, the tool then waits only for broker 3 to rejoin. Without a grace period, the tool may
    repeat all 12 checks, which takes up to 120 s more.
    """

    def partitions_at(elapsed_s):
        out_of_sync = (3,) if 108 < elapsed_s < 118 else ()
        return [BackgroundPartition("orders", assigned=(1, 2, 3), out_of_sync=out_of_sync)]

    world = world_with_partitions(partitions_at)

    report = health_report(world, "--wait-healthy", "--isr-grace", grace, "--broker-ids", "1")

    assert report["stop"]["allowed"]
    assert 118 < world.clock.now() - world.created < max_wait_s


def test_a_single_gc_pause_does_not_restart_the_wait():
    world = make_world()
    # Broker 2 pauses just before the check at 50 s.
    world.clock.call_later(49.9, lambda: world.servers[1].freeze(seconds=6.0))

    assert health_report(world, "--wait-healthy", "--broker-ids", "1")["status"] == 0
    # Starting the healthy checks over would have exceeded this limit.
    assert world.clock.now() - world.created < MAX_UNDISTURBED_WAIT_S


@pytest.mark.parametrize("ids", ["1,2", "5,6"], ids=["shared partition", "two of three voters"])
def test_the_wait_does_not_retry_a_stop_that_can_never_be_safe(ids):
    """Brokers 1 and 2 have the only replicas of a partition. Nodes 5 and 6 are two of three voters.

    Waiting cannot make it safe to stop either pair together.
    """
    world = make_world()
    assert (
        health_report(world, "--wait-healthy", "--broker-ids", ids)["status"] == ExitStatus.REFUSED
    )
    # The command exits right after its healthy checks, without waiting for the time limit.
    assert world.clock.now() - world.created < MAX_UNDISTURBED_WAIT_S


def test_the_wait_for_a_safe_stop_ends_at_the_limit():
    """Broker 3 never rejoins the ISR, so stopping broker 1 would always violate min ISR.

    The health checks pass because of --accept-out-of-sync. The tool then waits for the stop to
    become safe, and gives up after --unhealthy-time-limit.
    """
    world = world_with_partitions(
        lambda _elapsed_s: [BackgroundPartition("orders", assigned=(1, 2, 3), out_of_sync=(3,))]
    )
    wait_options = (
        "--unhealthy-time-limit",
        "50",
        "--check-count",
        "2",
        "--accept-out-of-sync",
        "orders",
    )
    report = health_report(world, "--wait-healthy", "--broker-ids", "1", *wait_options)

    assert (report["status"], codes(report["stop"]["reasons"])) == (
        ExitStatus.REFUSED,
        ["stop-not-tolerated"],
    )
    # The two healthy checks take 10 s, and the time limit adds 50 s.
    assert 60 <= world.clock.now() - world.created < 80


def test_json_that_cannot_be_written_is_an_error():
    world = make_world()
    saved_stdout = os.dup(1)
    setup = build_setup_for(world, "--health")
    try:
        with open("/dev/full", "wb") as full_disk:
            os.dup2(full_disk.fileno(), 1)
        outcome = run_health(setup, as_json=True, report=world.report, clock=world.clock)
    finally:
        os.dup2(saved_stdout, 1)
        os.close(saved_stdout)

    assert (outcome.status, outcome.code) == (ExitStatus.USAGE, "report-not-written")


@pytest.mark.parametrize(("source", "is_suggested"), [("jolokia", True), ("none", False)])
def test_another_listener_is_suggested_if_no_metrics_can_be_read(source, is_suggested):
    """Nothing listens on the metrics port."""
    world = make_world(ZOOKEEPER)
    brokers = {
        broker.id: replace(broker, host="127.0.0.1", other_listeners=("OUTSIDE",))
        for broker in world.registry.brokers().values()
    }
    world.registry.brokers = lambda _listener: brokers
    port = ["--jolokia-port=1"] if source == "jolokia" else []

    report = health_report(world, "--health", "--metrics", source, *port)

    assert ("--listener OUTSIDE" in str(report["warnings"])) == is_suggested


def test_broker_without_metadata_gets_the_advice_on_the_controller() -> None:
    world = make_world(ZOOKEEPER)
    client = world.registry._kafka.client
    client.has_metadata = lambda address, _timeout: client._node_at(address).id != 4
    world.registry._kafka.first_metadata._confirmed.clear()

    report = health_report(world, "--health")

    (warning,) = report["warnings"]
    assert "delete /controller" in warning["text"]
