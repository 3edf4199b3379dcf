"""What the plan of a KRaft cluster shows and refuses, starting from the command line.

The cluster is simulated. Real `Host` objects are used where host output or commands matter.
"""

from dataclasses import replace
from typing import Any

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.config_files import of_bootstrap
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import Refused
from kafka_rolling_restart.hosts.facts import DEFAULT_PATTERN, query_script
from kafka_rolling_restart.model.broker import UNKNOWN_CONTROLLER, Broker
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.plan import describe
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Schedule
from tests.simulation.servers import Server
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.shell import FakeShell, finish
from tests.support.local.query_script import java_lines, query_output, unit_lines
from tests.support.worlds.schedules import HEALTHY_BROKER

# The cluster also has controllers 4, 5 and 6, and controller 4 leads the quorum.
THREE_BROKERS = Schedule(brokers=(HEALTHY_BROKER,) * 3)
PIDS = {1: 812, 2: 900}
BOTH_JAVA_PROCESSES = [line for pid in PIDS.values() for line in java_lines(pid)]


def plan_table(world: CliWorld) -> dict[int, str]:
    """Return the place and the role of each node in the plan's table."""
    rows_by_id = {}
    for line in world.console.lines:
        node, is_row, row = line.partition(" INFO ")[2].partition(": plan: ")
        if is_row:
            parts = row.split(", ")
            columns = [part for part in parts if "rack" not in part and "up since" not in part]
            rows_by_id[int(node.split()[1])] = ", ".join(columns[:-1])
    return rows_by_id


COMBINED_MODE = replace(THREE_BROKERS, brokers=(HEALTHY_BROKER,) * 4, combined=True)


@pytest.mark.parametrize(
    ("schedule", "option", "expected_stopped_ids", "expected_rows"),
    [
        pytest.param(
            THREE_BROKERS,
            "--roles=brokers",
            [1, 2, 3],
            {
                1: "place 1",
                2: "place 2",
                3: "place 3",
                4: "not in plan, controller, leader",
                5: "not in plan, controller",
                6: "not in plan, controller",
            },
            id="brokers only",
        ),
        pytest.param(
            THREE_BROKERS,
            "--roles=all",
            [5, 6, 4, 1, 2, 3],
            {
                5: "place 1, controller",
                6: "place 2, controller",
                4: "place 3, controller, leader",
                1: "place 4",
                2: "place 5",
                3: "place 6",
            },
            id="the leader is the last voter",
        ),
        pytest.param(
            COMBINED_MODE,
            "--active-controller-for-last",
            [2, 3, 4, 1],
            {
                2: "place 1, combined",
                3: "place 2, combined",
                4: "place 3",
                1: "place 4, combined, leader",
            },
            id="the leader is the last node",
        ),
    ],
)
def test_plan_shows_node_roles_and_the_order_of_the_selected_nodes(
    schedule, option, expected_stopped_ids, expected_rows
) -> None:
    """With THREE_BROKERS, the voters are controllers 4 to 6, and controller 4 leads the quorum.

    With COMBINED_MODE, the voters are brokers 1 to 3, and broker 1 leads the quorum.
    """
    world = CliWorld(schedule)

    assert world.run_cli(option).exit_code == 0
    assert world.stopped_ids == expected_stopped_ids
    assert "takes at least " in world.output
    assert "kafka-features.sh" not in world.output
    assert list(plan_table(world).items()) == list(expected_rows.items())


@pytest.mark.parametrize(
    ("leader", "leader_name"),
    [
        (2, "broker 2"),
        (5, "controller 5"),
        (7, "node 7"),
        (None, "none at the moment"),
        (UNKNOWN_CONTROLLER, "a KRaft controller, id unknown"),
    ],
)
def test_plan_counts_the_nodes_by_kind_and_names_the_leader(leader, leader_name) -> None:
    nodes = {1: Broker(1, "n1"), 2: Broker(2, "n2", is_controller=True)}
    nodes[5] = Broker(5, "n5", is_broker=False, is_controller=True)
    lines, _ = describe(of_bootstrap("n1:9092"), "KRaft", "/etc/discovery", nodes, leader)

    assert (
        lines[-1].text
        == f"2 brokers and 1 controller are registered; the quorum's leader: {leader_name}"
    )


class HiddenProcessWorld(CliWorld):
    """The host of broker 2 responds to the process search with ``search_output``."""

    search_output = ""

    def ssh_host_for(self, server: Server) -> Any:
        if server.id != 2 or not self.search_output:
            return super().ssh_host_for(server)
        return FakeShell(
            {query_script("search", "kafka", DEFAULT_PATTERN): (0, self.search_output)}
        )


@pytest.mark.parametrize(
    ("search_output", "expected_text"),
    [
        pytest.param(query_output(), "no Java process looks like Kafka", id="no Java process"),
        pytest.param(
            query_output(unit_lines("inactive", "dead", 0)), "has no processes", id="inactive unit"
        ),
        pytest.param(
            query_output(sees_all_processes=False),
            "processes (hidepid). Log in as a user who can see them",
            id="hidepid",
        ),
    ],
)
def test_without_metrics_a_host_that_hides_the_process_is_refused(
    search_output, expected_text
) -> None:
    world = HiddenProcessWorld(THREE_BROKERS)
    world.search_output = search_output

    with pytest.raises(Refused) as raised:
        world.run_cli()

    assert raised.value.code == "preflight-failed"
    assert world.stops == []

    (problem,) = world.console.errors
    assert "ERROR broker 2 (n2): cannot find this node's process" in problem
    assert expected_text in problem
    assert problem.endswith("[process-not-identified]\n")
    assert "--metrics" in problem
    # A different pattern cannot help if the host hides other users' processes.
    assert ("--process-pattern" in problem) is ("hidepid" not in problem)


def test_reboot_is_refused_if_the_host_output_cannot_be_parsed() -> None:
    world = HiddenProcessWorld(THREE_BROKERS)
    world.search_output = "Welcome!"

    with pytest.raises(Refused, match="the preflight found 1 problem"):
        world.run_cli("--reboot")

    assert "ERROR broker 2 (n2): " in world.console.errors[0]


def test_reboot_is_refused_on_a_host_with_a_node_of_another_cluster() -> None:
    """The simulated node of the other cluster has pid 77."""
    world = CliWorld(THREE_BROKERS)
    world.machines[1].has_foreign_node = True

    with pytest.raises(Refused, match="the preflight found 1 problem"):
        world.run_cli("--reboot")

    pid = world.servers[1].jvm.pid
    text = f"host of broker 2 (n2) would also stop other Kafka processes: pid {pid}, 77 [several-"
    assert text in world.console.errors[0]


def test_each_broker_of_a_host_is_found_stopped_and_started_by_its_own_unit() -> None:
    argv = ["--bootstrap-server=n1:9092", "--stop-command=systemctl stop kafka-{id}"]
    argv += ["--start-command=systemctl start kafka-{id}"]
    setup = make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput()))
    responses = {}
    for broker_id, pid in PIDS.items():
        search = query_script("search", f"kafka-{broker_id}", DEFAULT_PATTERN)
        responses[search] = (
            0,
            query_output(unit_lines(main=pid, name="java"), BOTH_JAVA_PROCESSES),
        )
    shell: Any = FakeShell(responses)
    brokers = {broker_id: Broker(broker_id, "n1") for broker_id in PIDS}
    hosts = setup.hosts.hosts(brokers, dict.fromkeys(brokers, shell))

    for broker_id, host in hosts.items():
        process = host.preflight(None).process
        assert process is not None
        assert process.jvm is not None
        assert process.jvm.pid == PIDS[broker_id]

        finish(host.stop(limit=10))
        assert shell.commands_run[-1] == f"systemctl stop kafka-{broker_id}"

        finish(host.start(limit=10))
        assert shell.commands_run[-1] == f"systemctl start kafka-{broker_id}"
        assert host.start_by_hand == f"ssh n1 'systemctl start kafka-{broker_id}'"
