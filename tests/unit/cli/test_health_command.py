"""--health and --wait-healthy."""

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
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.membership import ListenerStatus
from kafka_rolling_restart.output import health
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.registry.kraft import Kraft
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.simulation.background_load import BackgroundPartition
from tests.simulation.kraft import Registry
from tests.simulation.schedule import KRAFT, ZOOKEEPER, BrokerBehaviour, Schedule
from tests.simulation.world import World
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.kafka import FakeKafka, FakeState
from tests.support.readers.json_report import HEALTH_VALIDATOR

CLUSTER = {
    KRAFT: ("--bootstrap-server", "127.0.0.1:9092"),
    ZOOKEEPER: ("--zookeeper", "127.0.0.1:2181", "--metrics", "none"),
}
on_both = pytest.mark.parametrize("registry", CLUSTER)


def cluster(registry: str = KRAFT, is_rolling: bool = False) -> World:
    """Return four brokers, of which each two neighbours share a partition."""
    schedule = Schedule(
        (BrokerBehaviour(),) * 4, registry=registry, has_usable_listener=True, replication_factor=2
    )
    world = World(schedule)
    if not is_rolling:
        world.lock.release()
    return world


def setup_of(argv: Sequence[str]) -> Setup:
    return make_setup(parse(argv), argv, {}, None, Report(CapturedOutput()))


def setup_in(world: World, *words: str, broker_list: tuple[str, ...] = ()) -> Setup:
    setup = setup_of([*CLUSTER[world.schedule.registry], *words])
    config = replace(setup.cluster, broker_list=broker_list)
    return replace(setup, registry=world.registry, cluster=config)


def check(world: World, *words: str, broker_list: tuple[str, ...] = ()) -> dict[str, Any]:
    setup = setup_in(world, *words, broker_list=broker_list)
    inspection = inspect_cluster(setup, world.report, world.clock)
    document = json.loads(
        json.dumps(health.document("", inspection, health.outcome_of(inspection)))
    )
    HEALTH_VALIDATOR.validate(document)
    return document


def stop(world: World, node_id: int) -> None:
    world.servers[node_id - 1].terminate()
    world.clock.sleep(40.0)


def codes(messages: Sequence[dict[str, str]]) -> list[str]:
    return [message["code"] for message in messages]


@on_both
def test_a_healthy_cluster_passes_without_a_login_or_the_lock(registry: str) -> None:
    world = cluster(registry)
    world.requests.clear()
    result = check(world, "--health")
    assert (result["status"], result["code"], result["down"]) == (0, "healthy", [])
    assert set(result["partitions"].values()) == {0}
    assert result["controller"] == (5 if registry == KRAFT else 1)
    assert result["stop"] is None and result["roll"] == {"running": False, "holder": None}
    assert {kind for _, _, kind in world.requests} <= {"kafka", "ping", "zookeeper"}


@on_both
def test_down_broker_is_detected_although_it_is_not_registered(registry: str) -> None:
    world = cluster(registry)
    stop(world, 4)
    result = check(world, "--health", "--broker-ids", "2")
    assert (result["status"], result["code"], result["down"]) == (3, "cluster-not-healthy", [4])
    assert codes(result["reasons"]) == ["broker-not-registered", "under-replicated"]
    assert result["partitions"]["under_replicated"] == 2 and not result["stop"]["allowed"]


def test_broker_known_only_from_broker_list_is_reported_missing() -> None:
    listed = tuple(f"n{node_id}:9092" for node_id in range(1, 6))
    assert check(cluster(), "--health", broker_list=listed[:4])["healthy"]
    (reason,) = check(cluster(), "--health", broker_list=listed)["reasons"]
    assert reason["code"] == "brokers-missing" and reason["text"].endswith("Missing: n5:9092")


@pytest.mark.parametrize(
    ("ids", "reason"),
    [("1", ""), ("1,3", ""), ("5", ""), ("1,2", "stop-not-tolerated"), ("5,6", "not-stopped-yet")],
)
def test_the_gate_decides_whether_nodes_may_be_stopped_together(ids: str, reason: str) -> None:
    result = check(cluster(), "--health", "--broker-ids", ids)
    assert result["healthy"] and result["status"] == (3 if reason else 0)
    assert codes(result["stop"]["reasons"]) == ([reason] if reason else [])


@on_both
def test_no_stop_is_allowed_while_a_roll_is_running(registry: str) -> None:
    world = cluster(registry, is_rolling=True)
    assert check(world, "--health")["status"] == 0
    result = check(world, "--health", "--broker-ids", "1")
    assert result["roll"]["running"] and "pid" in result["roll"]["holder"]
    assert (result["status"], codes(result["stop"]["reasons"])) == (3, ["another-run"])


class WithoutPlacement(Registry):
    def placement(self, *_about: Any) -> None:
        return None


def test_several_brokers_may_not_stop_if_the_placement_is_unknown() -> None:
    world = cluster()
    world.registry = WithoutPlacement(world)
    result = check(world, "--health", "--broker-ids", "1,3")
    assert codes(result["stop"]["reasons"]) == ["availability-unknown"]


def test_an_unknown_id_is_a_usage_error() -> None:
    with pytest.raises(UsageError, match="the cluster has no node 9"):
        check(cluster(), "--health", "--broker-ids", "9")


@on_both
def test_the_wait_includes_a_broker_that_comes_back_and_then_a_full_streak(registry: str) -> None:
    world = cluster(registry)
    stop(world, 4)
    world.clock.call_later(30.0, world.servers[3].launch)
    began = world.clock.now()
    result = check(world, "--wait-healthy")
    assert result["status"] == 0 and 4 in [node["id"] for node in result["nodes"]]
    assert 30 + 110 < world.clock.now() - began < 30 + 110 + 20


@on_both
def test_the_wait_gives_up_on_a_broker_that_stays_down_despite_the_grace(registry: str) -> None:
    world = cluster(registry)
    stop(world, 4)
    rule = "--check-count", "1", "--isr-grace", "5m", "--unhealthy-time-limit", "30"
    result = check(world, "--wait-healthy", *rule)
    assert (result["status"], result["down"]) == (3, [4])


@on_both
def test_a_cluster_that_does_not_respond_is_unhealthy_and_is_waited_for(registry: str) -> None:
    world = cluster(registry)
    world.registry_unreachable_until = world.clock.now() + 100.0
    result = check(world, "--health")
    assert (result["status"], result["nodes"]) == (3, [])
    assert check(world, "--wait-healthy")["status"] == 0


def test_quiet_prints_only_problems() -> None:
    world, lines = cluster(), CapturedOutput()
    report = Report(lines, quiet=True)
    report.end(run_health(setup_in(world, "--health"), False, report, world.clock))
    assert lines.lines == []
    stop(world, 4)
    report.end(run_health(setup_in(world, "--health"), False, report, world.clock))
    assert len(lines.errors) == len(lines.lines) == 3 and "broker 4 is fenced" in lines.lines[0]


def test_lock_holder_query_does_not_create_the_offsets_topic() -> None:
    with FakeKafka(FakeState(brokers=(Broker(1, "127.0.0.1"),))) as node:
        client = KafkaClient(KafkaAccess(), Clock())
        kraft = Kraft([node.address], client, Clock(), 1.0, is_read_only=True)
        kraft.addresses = {1: node.address}
        node.state.errors = {"FindCoordinator": "GROUP_AUTHORIZATION_FAILED"}  # if it were asked
        assert kraft.lock_holder() == "" and node.state.auto_created == []


@pytest.mark.parametrize(
    ("words", "message"),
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
    words: str, message: str, capsys: pytest.CaptureFixture[str]
) -> None:
    with pytest.raises(SystemExit) as end:
        parse(["-t", "main", *words.split()])
    assert end.value.code == 2 and message in capsys.readouterr().err


def test_the_options_of_a_roll_in_the_cluster_file_are_ignored(tmp_path: Path) -> None:
    options = {name: str(tmp_path / f"{name}.prom") for name in ("report", "metrics-file")}
    options |= {"notify": "false", "task": "missing", "until": "2001-01-01T00:00:00Z"}
    options |= {"ask-sudo-password": "true", "ask-ssh-password": "true", "isr-grace": "60"}
    described = {"broker_list": ["127.0.0.1:9092"], "rolling_restart": options}
    (tmp_path / "main.yaml").write_text(json.dumps({"clusters": {"a": described}}))
    cluster_file = ["-t", "main", "-c", "a", "--discovery-base-path", str(tmp_path)]
    for mode, grace in (("--health", 0), ("--wait-healthy", 60)):
        setup = setup_of([*cluster_file, mode])
        setup.follow()
        assert setup.availability.isr_grace == grace and not setup.settings.needs_confirmation
    assert [path.name for path in tmp_path.iterdir()] == ["main.yaml"]


@on_both
def test_broker_with_a_dead_listener_is_unhealthy(registry: str) -> None:
    world = cluster(registry)
    serving = world.registry.serving

    def without_2(ids, timeout):
        return {
            **serving(ids, timeout),
            **({2: ListenerStatus(False, True, "refused")} if 2 in ids else {}),
        }

    world.registry.serving = without_2
    result = check(world, "--health")
    assert (result["status"], codes(result["reasons"])) == (3, ["not-serving"])
    world.registry.serving = serving
    assert check(world, "--health")["status"] == 0


def test_a_loading_group_coordinator_is_not_healthy() -> None:
    world = cluster()
    state = world.registry.state

    def loading(restarted=(), timeout=None):
        return replace(state(restarted, timeout), loading=(3,) if restarted else ())

    world.registry.state = loading
    assert codes(check(world, "--health")["reasons"]) == ["coordinator-loading"]


def test_required_availability_that_is_unknown_forbids_a_stop() -> None:
    world = cluster()
    placement = world.registry.placement
    world.registry.placement = lambda *about: replace(placement(*about), unknown="no ACL")
    result = check(world, "--health", "--broker-ids", "1", "--require-availability")
    assert codes(result["stop"]["reasons"]) == ["availability-unknown"]


@dataclass(frozen=True)
class Leaderless(BackgroundPartition):
    def isr(self, in_sync):
        return ()


@dataclass(frozen=True)
class OnFailedDisk(BackgroundPartition):
    def as_partition(self, in_sync):
        return replace(super().as_partition(in_sync), offline_replicas=self.out_of_sync)


def cluster_with(partitions_at, registry=KRAFT):
    """``partitions_at`` returns more partitions, by the seconds since the cluster was made."""
    world = cluster(registry)
    world.background.at = lambda at: partitions_at(at - world.created)
    return world


@pytest.mark.parametrize("mode", ["--health", "--wait-healthy"])
@pytest.mark.parametrize(
    ("partition", "reasons"),
    [
        (Leaderless("orders", (1, 2, 3)), ["offline-partitions"]),
        (BackgroundPartition("orders", (1, 2, 3), out_of_sync=(2, 3)), ["under-replicated"]),
        (BackgroundPartition("orders", (1, 2, 3), out_of_sync=(3,)), []),
    ],
    ids=["offline", "under min ISR", "at min ISR"],
)
def test_an_accepted_partition_must_keep_min_isr(mode, partition, reasons):
    rule = ["--unhealthy-time-limit", "5", "--check-count", "1"] if mode != "--health" else []
    result = check(
        cluster_with(lambda _at: [partition]), mode, "--accept-out-of-sync=orders", *rule
    )
    assert (result["status"], codes(result["reasons"])) == (3 if reasons else 0, reasons)


@pytest.mark.parametrize(
    ("words", "reasons"),
    [("1", ["stop-not-tolerated"]), ("3", []), ("1 --allow-downtime", [])],
)
def test_a_missing_broker_with_accepted_replicas_is_listed_and_not_discounted(words, reasons):
    world = cluster_with(lambda _at: [BackgroundPartition("orders", (1, 2, 9))], ZOOKEEPER)
    result = check(world, "--health", "--accept-out-of-sync=orders", "--broker-ids", *words.split())
    assert (result["down"], codes(result["stop"]["reasons"])) == ([9], reasons)
    assert ("may be stopped" in result["outcome"]) is (words == "3")


@pytest.mark.parametrize(("broker_id", "is_harmless"), [("3", True), ("2", False)])
def test_offline_replicas_are_named_and_their_broker_can_be_stopped(broker_id, is_harmless):
    world = cluster_with(lambda _at: [OnFailedDisk("orders", (1, 2, 3), out_of_sync=(3,))])
    result = check(world, "--health", "--broker-ids", broker_id)
    assert result["offline_replicas"] == [{"broker": 3, "partitions": ["orders-0"]}]
    assert (result["status"], result["stop"]["harmless"]) == (3, is_harmless)


@pytest.mark.parametrize(("grace", "most_s"), [("60s", 125), ("0", 245)])
def test_wait_outlasts_a_brief_isr_shrink_before_the_stop(grace, most_s):
    world = cluster_with(
        lambda at: [BackgroundPartition("orders", (1, 2, 3), (3,) if 108 < at < 118 else ())]
    )
    result = check(world, "--wait-healthy", "--isr-grace", grace, "--broker-ids", "1")
    assert result["stop"]["allowed"] and 118 < world.clock.now() - world.created < most_s


def test_a_single_gc_pause_does_not_restart_the_wait():
    world = cluster()
    world.clock.call_later(49.9, lambda: world.servers[1].freeze(6.0))
    assert check(world, "--wait-healthy", "--broker-ids", "1")["status"] == 0
    assert world.clock.now() - world.created < 125


@pytest.mark.parametrize("ids", ["1,2", "5,6"])
def test_the_wait_does_not_retry_a_stop_that_can_never_be_safe(ids):
    world = cluster()
    assert check(world, "--wait-healthy", "--broker-ids", ids)["status"] == 3
    assert world.clock.now() - world.created < 125


def test_the_wait_for_a_safe_stop_ends_at_the_limit():
    world = cluster_with(lambda _at: [BackgroundPartition("orders", (1, 2, 3), out_of_sync=(3,))])
    rule = "--unhealthy-time-limit", "50", "--check-count", "2", "--accept-out-of-sync", "orders"
    result = check(world, "--wait-healthy", "--broker-ids", "1", *rule)
    assert (result["status"], codes(result["stop"]["reasons"])) == (3, ["stop-not-tolerated"])
    assert 60 <= world.clock.now() - world.created < 80


def test_json_that_cannot_be_written_is_an_error():
    world, stdout = cluster(), os.dup(1)
    setup = setup_in(world, "--health")
    try:
        with open("/dev/full", "wb") as full:
            os.dup2(full.fileno(), 1)
        outcome = run_health(setup, True, world.report, world.clock)
    finally:
        os.dup2(stdout, 1)
        os.close(stdout)
    assert (outcome.status, outcome.code) == (2, "report-not-written")
