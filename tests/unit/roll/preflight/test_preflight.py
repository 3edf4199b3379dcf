"""What the preflight and a dry run report or refuse before the first stop."""

from contextlib import nullcontext
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import LockHeld, Refused, RegistryDenied
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.model.broker import Broker, Jvm, Metrics, MetricsReading
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from kafka_rolling_restart.roll.preflight.preflight import (
    _report_versions,
    check_dry_run,
    leave_out_younger,
    preflight,
    report_notes,
)
from kafka_rolling_restart.roll.roll import Roll
from tests.simulation.cli_world import CliWorld
from tests.simulation.machine import Machine
from tests.simulation.schedule import Operator, Schedule, TaskBehaviour
from tests.support.fakes.common import HEALTHY_METRICS
from tests.support.fakes.watch import PROXY_REFUSED, FakeMetricsSource
from tests.support.samples.properties_files import OPERATOR_FILE
from tests.support.worlds.file_world import FileWorld
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import SingleRestartWorld, Task, raising, silence_metrics

# The cluster also has controllers 4, 5 and 6.
THREE_BROKERS = Schedule(brokers=(HEALTHY_BROKER,) * 3)


def run_preflight(*arguments: str, schedule: Schedule = THREE_BROKERS) -> tuple[CliWorld, Roll]:
    """Run the preflight with these command-line arguments. Return the world and the roll."""
    world = CliWorld(schedule)
    world.arguments = arguments
    return world, world.make_roll()


def test_dry_run_passes_only_if_a_run_could_begin() -> None:
    world = SingleRestartWorld()
    roll = world.make_roll()
    world.roll = roll

    assert "1 broker would be restarted" in check_dry_run(roll, lock_holder="").message

    with pytest.raises(LockHeld, match="ann on ops1"):
        check_dry_run(roll, lock_holder="ann on ops1")
    # An empty plan passes, but only while the cluster is healthy.
    roll.choose([])
    assert "no broker would be restarted" in check_dry_run(roll, lock_holder="").message

    silence_metrics(world)
    with pytest.raises(Refused, match="dry run: the cluster is not healthy: no metrics of broker"):
        check_dry_run(roll, lock_holder="")


@pytest.mark.parametrize(
    ("state", "expected_text"),
    [
        (
            ClusterState(asked_at=0, answered_at=0, unknown="an ACL is missing", is_denied=True),
            "an ACL is missing [kafka-access",
        ),
        (None, "[partitions-unknown]"),
    ],
)
def test_run_is_refused_if_nothing_shows_whether_partitions_are_in_sync(
    state, expected_text
) -> None:
    """The request for the partitions' state is denied, or the registry cannot send it (None).

    No health check could ever pass, so the preflight refuses the run.
    """
    world = CliWorld(THREE_BROKERS)
    world.registry.state = lambda *_args: state

    with pytest.raises(Refused, match="the preflight found 1 problem"):
        world.run_cli()

    assert expected_text in world.console.errors[-1]


@pytest.mark.parametrize(
    ("broker_2_metrics", "is_refused"),
    [
        pytest.param(HEALTHY_METRICS, False, id="partition metrics"),
        pytest.param(Metrics(state=3), True, id="broker state only"),
    ],
)
def test_without_the_kafka_protocol_every_broker_needs_partition_metrics(
    broker_2_metrics, is_refused
) -> None:
    world = SingleRestartWorld(unplanned_brokers=1)
    world.proxies = [
        world.proxies[0],
        FakeMetricsSource(
            MetricsReading(
                asked_at=0,
                answered_at=0,
                jvm=Jvm(start_ms=1, uptime_ms=1),
                metrics=broker_2_metrics,
            )
        ),
    ]
    world.registry.lock_problem = lambda: None

    with pytest.raises(Refused) if is_refused else nullcontext():
        preflight(world.make_roll(), controller=1, commands=lambda _node: ("stop", "start"))

    assert ("partitions-unknown" in world.codes) is is_refused


def test_broker_is_identified_by_its_metrics_jvm_even_if_its_process_is_visible() -> None:
    """Later metrics readings are compared with the JVM that the preflight recorded."""
    world = SingleRestartWorld()
    world.registry.lock_problem = lambda: None
    roll = world.make_roll()

    preflight(roll, controller=1, commands=lambda _node: ("stop", "start"))

    recorded_jvm = roll.watch.history.jvms.own(1)
    metrics_jvm = roll.watch.metrics[1].read().jvm

    assert recorded_jvm.life == metrics_jvm.life


CACHED_READING = MetricsReading(
    asked_at=0,
    answered_at=0,
    metrics=HEALTHY_METRICS,
    max_age=300.0,
    age_note="they are kept for 300 s",
)


@pytest.mark.parametrize(
    ("readings", "expected_text"),
    [
        ({4: PROXY_REFUSED}, "controller 4 (n4): Connection refused. The quorum shows"),
        (
            {4: CACHED_READING, 5: PROXY_REFUSED},
            "controller 4 (n4) and 1 more controller: they are kept for",
        ),
    ],
)
def test_controllers_with_unusable_metrics_are_listed_in_one_note(readings, expected_text) -> None:
    world, roll = run_preflight()
    roll.watch.metrics.controllers = {
        node_id: FakeMetricsSource(reading) for node_id, reading in readings.items()
    }
    preflight(roll, controller=4, commands=world.setup.hosts.commands_of)
    (note_line,) = [line for line in world.console.lines if "does not use the metrics of" in line]

    assert expected_text in note_line


def test_plain_run_needs_no_permission_to_elect_leaders() -> None:
    world = CliWorld(THREE_BROKERS)
    world.registry.elect_preferred = raising(RegistryDenied("an ACL is missing"))
    world.make_roll()

    assert world.console.errors == []


@pytest.mark.parametrize(
    ("confirms", "expected_text"),
    [
        pytest.param(True, "you will be asked to confirm again", id="run can prompt"),
        pytest.param(None, "the run exits with code 4", id="run cannot prompt"),
    ],
)
def test_plan_shows_whether_the_run_prompts_or_exits_after_the_canaries(
    confirms, expected_text
) -> None:
    world, _ = run_preflight(
        "--canary", "1", schedule=replace(THREE_BROKERS, operator=Operator(confirms=confirms))
    )
    assert f"after 1 node, {expected_text} (--canary)" in world.output


def test_started_before_excludes_a_node_started_exactly_at_the_cutoff() -> None:
    """The cutoff is 300 s before the run began, and only broker 1 has been up for longer."""
    _, roll = run_preflight()
    uptimes_ms = {1: 300_001, 2: 300_000, 3: 299_999}
    roll.began = 1000.0
    roll.settings = replace(roll.settings, started_before=300.0)
    readings = {
        node_id: MetricsReading(
            asked_at=1000, answered_at=1000, jvm=Jvm(start_ms=1, uptime_ms=uptime_ms)
        )
        for node_id, uptime_ms in uptimes_ms.items()
    }

    leave_out_younger(roll, readings)

    assert [node.id for node in roll.plan] == [1]


@pytest.mark.parametrize(
    ("max_version_by_node", "is_finalised"), [({1: 27, 2: 27}, True), ({1: 27, 2: 29}, False)]
)
def test_upgrade_is_finalised_if_no_node_supports_a_newer_metadata_version(
    max_version_by_node, is_finalised
) -> None:
    active_version = 27
    world = CliWorld(replace(THREE_BROKERS, post_stop=TaskBehaviour()))
    world.registry.metadata_versions = lambda: (active_version, max_version_by_node)

    assert world.make_roll().is_finalised is is_finalised


def test_empty_plan_succeeds_and_predicts_no_restart() -> None:
    world = CliWorld(THREE_BROKERS)  # The brokers were started 5000 s ago, which is less than 2 h.

    assert world.run_cli("--started-before", "2h", "--until", "2h").exit_code == 0

    output = world.output
    assert "the plan has no brokers" in output
    assert "the last stop is due" not in output


UPGRADE_COMMAND = CommandOnHost("--while-stopped", "apt-get upgrade")
PYTHON_TASK = Task(lambda: None)


@pytest.mark.parametrize(
    ("tasks", "broker_2_host", "is_reported"),
    [
        pytest.param([PYTHON_TASK, UPGRADE_COMMAND], "n1", True, id="shared host"),
        pytest.param([UPGRADE_COMMAND], "n2", False, id="separate hosts"),
        pytest.param([PYTHON_TASK], "n1", False, id="no upgrade command"),
    ],
)
def test_upgrade_on_a_host_with_other_nodes_is_reported(tasks, broker_2_host, is_reported) -> None:
    """Broker 1, on host n1, is the only broker in the plan."""
    world = SingleRestartWorld()
    world.unregistered_brokers = {2: Broker(2, broker_2_host)}
    world.post_stop = tasks
    world.roll = world.make_roll()
    report_notes(world.roll, findings={}, ready={})

    assert ("other nodes share a host with broker 1 (n1)" in world.output) is is_reported


@pytest.mark.parametrize(
    ("versions", "expected_text"),
    [
        (["4.1.0", "4.1.0"], "Kafka 4.1.0\n"),
        (["4.1.0", "4.0.0"], "Kafka 4.0.0 (2) and 4.1.0 (1)\n"),
        (["4.1.0", ""], "Kafka 4.1.0 (1)\n"),
    ],
)
def test_differing_kafka_versions_are_listed_with_their_nodes(versions, expected_text) -> None:
    """The numbers in parentheses are node ids. An empty version is unknown."""
    world = SingleRestartWorld()
    world.roll = world.make_roll()
    processes = [HostProcess(Presence.PRESENT, version=version) for version in versions]
    readiness = {
        node_id: Readiness(process=process) for node_id, process in enumerate(processes, 1)
    }
    _report_versions(world.roll, readiness)

    assert world.output.endswith(f"the nodes in the plan run {expected_text}")


def test_slow_host_is_reported_every_30_s_instead_of_every_5_s():
    """The check of the only host takes 70 s.

    The preflight normally prints its progress every 5 s. If the count of checked hosts has not
    changed, it prints only every 30 s. The line therefore appears twice, after 30 s and 60 s.
    """
    world = SingleRestartWorld()
    world.registry.lock_problem = lambda: None
    check_host = world.host.preflight

    def check_slowly(jvm, _dirs):
        world.clock.sleep(70.0)
        return check_host(jvm)

    world.host.preflight = check_slowly
    preflight(world.make_roll(), controller=1, commands=lambda _node: ("stop", "start"))

    assert world.output.count("0 of 1 hosts checked") == 2


@pytest.mark.parametrize(
    ("query", "response", "is_printed"),
    [
        ("_disk_space", [], True),
        ("_disk_space", ["inaccessible yes"], False),
        ("_configuration", ["lacks_access yes"], True),
        ("_configuration", ["unchecked its executable is not Java"], False),
        (
            "_configuration",
            ["check_begun", "check_unchecked the check failed: x", "check_finished"],
            True,
        ),
    ],
)
def test_quiet_prints_a_failed_check_but_no_standing_limit(
    monkeypatch, query, response, is_printed
):
    monkeypatch.setattr(Machine, query, lambda *_arguments: iter(response))
    world = FileWorld(OPERATOR_FILE, OPERATOR_FILE, plan_size=1)

    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert ("the preflight did not check" in output) == is_printed


@pytest.mark.parametrize(
    ("code", "other_listeners", "ending"),
    [
        ("ssh-unreachable", ("OUTSIDE",), "--listener OUTSIDE"),
        ("no-metrics", ("OUTSIDE",), "no broker was touched"),
        ("ssh-unreachable", ("A", "B"), "--listener A or --listener B"),
        ("ssh-unreachable", (), "no broker was touched"),
        ("login-refused", ("OUTSIDE",), "no broker was touched"),
    ],
)
def test_another_listener_is_suggested_for_an_unreachable_host(code, other_listeners, ending):
    world = SingleRestartWorld()
    world.registry.lock_problem = lambda: None
    roll = world.make_roll()
    roll.brokers = {1: replace(roll.brokers[1], other_listeners=other_listeners)}
    roll.hosts[1].preflight = lambda _jvm, _dirs: Readiness(
        problems=(Problem("failed", code=code),)
    )

    with pytest.raises(Refused, match=f"{ending}$"):
        preflight(roll, controller=1, commands=lambda _node: ("stop", "start"))
