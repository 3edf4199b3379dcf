"""What is said before the first stop: by a dry run, and of an upgrade."""

from contextlib import nullcontext
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import LockHeld, Refused, RegistryDenied
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.model.broker import Broker, Jvm, Metrics, MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from kafka_rolling_restart.roll.preflight import (
    _report_versions,
    check_dry_run,
    leave_out_younger,
    preflight,
    report_notes,
)
from kafka_rolling_restart.roll.roll import Roll
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Operator, Schedule, TaskBehaviour
from tests.support.fakes.common import HEALTHY_METRICS
from tests.support.fakes.watch import NO_PROXY, FakeMetricsSource
from tests.support.worlds.single_restart import SingleRestartWorld, Task, raising, silence_metrics

THREE = Schedule((BrokerBehaviour(),) * 3)  # and the controllers 4, 5 and 6


def prepared(*words: str, schedule: Schedule = THREE) -> tuple[CliWorld, Roll]:
    """Return a cluster, and the run of a command line after its preflight."""
    world = CliWorld(schedule)
    world.arguments = words
    return world, world.make_roll()


def test_a_dry_run_passes_only_if_a_run_could_begin() -> None:
    scene = SingleRestartWorld()
    roll = scene.roll = scene.make_roll()
    assert "1 broker would be restarted" in check_dry_run(roll, "").message
    with pytest.raises(LockHeld, match="ann on ops1"):
        check_dry_run(roll, "ann on ops1")
    roll.choose([])
    assert "no broker would be restarted" in check_dry_run(roll, "").message
    silence_metrics(scene)
    with pytest.raises(Refused, match="dry run: the cluster is not healthy: no metrics of broker"):
        check_dry_run(roll, "")


def test_a_run_is_refused_if_nothing_shows_whether_partitions_are_in_sync() -> None:
    """Else it would wait for a healthy cluster in vain."""
    denied = ClusterState(0, 0, unknown="an ACL is missing", is_denied=True)
    for state, told in (denied, "an ACL is missing [kafka-access"), (None, "[partitions-unknown]"):
        world = CliWorld(THREE)
        world.registry.state = lambda *_args, state=state: state
        with pytest.raises(Refused, match="the preflight found 1 problem"):
            world.run_cli()
        assert told in world.console.errors[-1]


def test_without_the_kafka_protocol_every_broker_needs_partition_metrics() -> None:
    for second, is_refused in (HEALTHY_METRICS, False), (Metrics(3), True):
        scene = SingleRestartWorld(unplanned_brokers=1)
        scene.proxies = [
            scene.proxies[0],
            FakeMetricsSource(MetricsReading(0, 0, Jvm(1, 1), second)),
        ]
        scene.registry.lock_problem = lambda: None
        with pytest.raises(Refused) if is_refused else nullcontext():
            preflight(scene.make_roll(), 1, lambda _node: ("stop", "start"))
        assert ("partitions-unknown" in scene.codes) is is_refused


def test_broker_is_identified_by_its_metrics_jvm_even_if_its_process_is_visible() -> None:
    """Later metrics are compared with it."""
    scene = SingleRestartWorld()
    scene.registry.lock_problem = lambda: None
    roll = scene.make_roll()
    preflight(roll, 1, lambda _node: ("stop", "start"))
    assert roll.watch.history.jvms.own(1).life == roll.watch.metrics[1].read().jvm.life


def test_controllers_with_unusable_metrics_are_listed_in_one_note() -> None:
    cached = MetricsReading(
        0, 0, metrics=HEALTHY_METRICS, max_age=300.0, age_note="they are kept for 300 s"
    )
    for readings, said in (
        ({4: NO_PROXY}, "controller 4 (n4): Connection refused. The quorum shows"),
        ({4: cached, 5: NO_PROXY}, "controller 4 (n4) and 1 more controller: they are kept for"),
    ):
        world, roll = prepared()
        roll.watch.metrics.controllers = {
            one: FakeMetricsSource(seen) for one, seen in readings.items()
        }
        preflight(roll, 4, world.setup.hosts.commands_of)
        (note,) = [line for line in world.console.lines if "does not use the metrics of" in line]
        assert said in note


def test_plain_run_needs_no_permission_to_elect_leaders() -> None:
    world = CliWorld(THREE)
    world.registry.elect_preferred = raising(RegistryDenied("an ACL is missing"))
    world.make_roll()
    assert world.console.errors == []


def test_plan_shows_whether_the_run_prompts_or_exits_after_the_canaries() -> None:
    for answers, then in (
        (True, "you will be asked to confirm again"),
        (None, "the run exits with code 4"),
    ):
        world, _ = prepared(
            "--canary", "1", schedule=replace(THREE, operator=Operator(confirms=answers))
        )
        assert f"after 1 node, {then} (--canary)" in world.output


def test_started_before_excludes_a_node_started_exactly_at_the_cutoff() -> None:
    _, roll = prepared()
    uptimes_ms, roll.began = {1: 300_001, 2: 300_000, 3: 299_999}, 1000.0
    roll.settings = replace(roll.settings, started_before=300.0)
    leave_out_younger(
        roll, {one: MetricsReading(1000, 1000, Jvm(1, ms)) for one, ms in uptimes_ms.items()}
    )
    assert [node.id for node in roll.plan] == [1]


def test_upgrade_is_finalised_if_no_node_supports_a_newer_metadata_version() -> None:
    for known, is_finalised in ({1: 27, 2: 27}, True), ({1: 27, 2: 29}, False):
        world = CliWorld(replace(THREE, post_stop=TaskBehaviour()))
        world.registry.metadata_versions = lambda known=known: (27, known)
        assert world.make_roll().is_finalised is is_finalised


def test_empty_plan_succeeds_and_predicts_no_restart() -> None:
    world = CliWorld(THREE)  # they have run for 5000 s
    assert world.run_cli("--started-before", "2h", "--until", "2h").exit_code == 0
    said = world.output
    assert "the plan has no brokers" in said and "the last stop is due" not in said


def test_upgrade_on_a_host_with_other_nodes_is_reported() -> None:
    upgrade, task = CommandOnHost("--while-stopped", "apt-get upgrade"), Task(lambda: None)
    for tasks, host, is_noted in (
        ([task, upgrade], "n1", True),
        ([upgrade], "n2", False),
        ([task], "n1", False),
    ):
        scene = SingleRestartWorld()
        scene.unregistered_brokers, scene.post_stop = {2: Broker(2, host)}, tasks
        scene.roll = scene.make_roll()
        report_notes(scene.roll, {}, {})
        assert ("other nodes share a host with broker 1 (n1)" in scene.output) is is_noted


def test_differing_kafka_versions_are_listed_with_their_nodes() -> None:
    for versions, told in (
        (["4.1.0", "4.1.0"], "Kafka 4.1.0\n"),
        (["4.1.0", "4.0.0"], "Kafka 4.0.0 (2) and 4.1.0 (1)\n"),
        (["4.1.0", ""], "Kafka 4.1.0 (1)\n"),
    ):
        scene = SingleRestartWorld()
        scene.roll = scene.make_roll()
        found = [HostProcess(Presence.PRESENT, version=version) for version in versions]
        ready = {place: Readiness(process=process) for place, process in enumerate(found, 1)}
        _report_versions(scene.roll, ready)
        assert scene.output.endswith(f"the nodes in the plan run {told}")


def test_a_slow_host_is_reported_every_30_s_instead_of_every_5_s():
    scene = SingleRestartWorld()
    scene.registry.lock_problem = lambda: None
    check_host = scene.host.preflight

    def check_slowly(jvm):
        scene.clock.sleep(70.0)
        return check_host(jvm)

    scene.host.preflight = check_slowly
    preflight(scene.make_roll(), 1, lambda _node: ("stop", "start"))
    assert scene.output.count("0 of 1 hosts checked") == 2
