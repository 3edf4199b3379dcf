"""What the plan of a KRaft cluster shows and refuses, from the command line on: on a simulated
cluster, and with real hosts where their answers or the commands matter."""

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
from tests.simulation.schedule import BrokerBehaviour, Schedule
from tests.simulation.servers import Server
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.shell import FakeShell, finish
from tests.support.local.query_script import java_lines, query_output, unit_lines

THREE = Schedule(brokers=(BrokerBehaviour(),) * 3)  # and the controllers 4, 5 and 6; 4 leads
PIDS = {1: 812, 2: 900}
BOTH = [line for pid in PIDS.values() for line in java_lines(pid)]


def rows(world: CliWorld) -> dict[int, str]:
    """Return the place and the role of each node in the plan's table."""
    found = {}
    for line in world.console.lines:
        node, is_row, row = line.partition(" INFO ")[2].partition(": plan: ")
        if is_row:
            parts = row.split(", ")
            told = [one for one in parts if "rack" not in one and "up since" not in one]
            found[int(node.split()[1])] = ", ".join(told[:-1])
    return found


COMBINED = replace(THREE, brokers=(BrokerBehaviour(),) * 4, combined=True)
LED_BY_4 = {4: "controller, leader"}
LAST = "--active-controller-for-last"
OTHERS = {5: "controller", 6: "controller"}


def test_plan_shows_node_roles_and_the_order_of_the_selected_nodes() -> None:
    for schedule, typed, count, plan in (
        (THREE, "--roles=brokers", 3, {1: "", 2: "", 3: "", **LED_BY_4, **OTHERS}),
        # the last voter leads
        (THREE, "--roles=all", 6, {**OTHERS, **LED_BY_4, 1: "", 2: "", 3: ""}),
        (COMBINED, LAST, 4, {2: "combined", 3: "combined", 4: "", 1: "combined, leader"}),
    ):
        world = CliWorld(schedule)
        assert world.run_cli(typed).exit_code == 0
        assert world.stopped_ids == list(plan)[:count]
        said = world.output
        assert "takes at least " in said and "kafka-features.sh" not in said
        places = [*(f"place {place}" for place in range(1, count + 1)), *["not in plan"] * 3]
        told = [", ".join(filter(None, one)) for one in zip(places, plan.values(), strict=False)]
        assert list(rows(world).items()) == list(zip(plan, told, strict=True))


def test_the_plan_counts_the_nodes_by_kind_and_names_the_leader() -> None:
    nodes = {1: Broker(1, "n1"), 2: Broker(2, "n2", is_controller=True)}
    nodes[5] = Broker(5, "n5", is_broker=False, is_controller=True)
    for leader, name in (
        (2, "broker 2"),
        (5, "controller 5"),
        (7, "node 7"),
        (None, "none at the moment"),
        (UNKNOWN_CONTROLLER, "a KRaft controller, id unknown"),
    ):
        lines, _ = describe(of_bootstrap("n1:9092"), "KRaft", "/etc/discovery", nodes, leader)
        told = f"2 brokers and 1 controller are registered; the quorum's leader: {name}"
        assert lines[-1].text == told


class InContainer(CliWorld):
    """The host of broker 2 does not show its process; ``output`` is what it says instead."""

    output = ""

    def ssh_host_for(self, server: Server) -> Any:
        if server.id != 2 or not self.output:
            return super().ssh_host_for(server)
        return FakeShell({query_script("search", "kafka", DEFAULT_PATTERN): (0, self.output)})


def test_without_metrics_a_host_that_hides_the_process_is_refused() -> None:
    for output, said in (
        (query_output(), "no Java process looks like Kafka"),
        (query_output(unit_lines("inactive", "dead", 0)), "has no processes"),
        (query_output(sees=False), "processes (hidepid). Log in as a user who can see them"),
    ):
        world = InContainer(THREE)
        world.output = output
        with pytest.raises(Refused) as refused:
            world.run_cli()
        assert refused.value.code == "preflight-failed" and world.stops == []
        (problem,) = world.console.errors
        assert "ERROR broker 2 (n2): cannot find this node's process" in problem
        assert said in problem and problem.endswith("[process-not-identified]\n")
        assert "--metrics" in problem
        assert ("--process-pattern" in problem) is ("hidepid" not in problem)


def test_reboot_is_refused_if_the_host_output_cannot_be_parsed() -> None:
    world = InContainer(THREE)
    world.output = "Welcome!"
    with pytest.raises(Refused, match="the preflight found 1 problem"):
        world.run_cli("--reboot")
    assert "ERROR broker 2 (n2): " in world.console.errors[0]


def test_a_reboot_is_refused_on_a_host_with_a_node_of_another_cluster() -> None:
    world = CliWorld(THREE)
    world.machines[1].has_foreign_node = True
    with pytest.raises(Refused, match="the preflight found 1 problem"):
        world.run_cli("--reboot")
    pid = world.servers[1].jvm.pid
    text = f"host of broker 2 (n2) would also stop other Kafka processes: pid {pid}, 77 [several-"
    assert text in world.console.errors[0]


def test_each_broker_of_a_host_is_found_stopped_and_started_by_its_own_unit() -> None:
    argv = ["--bootstrap-server=n1:9092", "--stop-command=systemctl stop kafka-{id}"]
    argv += ["--start-command=systemctl start kafka-{id}"]
    setup = make_setup(parse(argv), argv, {}, None, Report(CapturedOutput()))
    found_by = {one: query_script("search", f"kafka-{one}", DEFAULT_PATTERN) for one in PIDS}
    java_of = {
        one: query_output(unit_lines(main=pid, name="java"), BOTH) for one, pid in PIDS.items()
    }
    shell: Any = FakeShell({found_by[one]: (0, java_of[one]) for one in PIDS})
    brokers = {one: Broker(one, "n1") for one in PIDS}
    for one, host in setup.hosts.hosts(brokers, dict.fromkeys(brokers, shell)).items():
        found = host.preflight(None).process
        assert found is not None and found.jvm is not None and found.jvm.pid == PIDS[one]
        for act, verb in ((host.stop, "stop"), (host.start, "start")):
            finish(act(10))
            assert shell.commands_run[-1] == f"systemctl {verb} kafka-{one}"
        assert host.start_by_hand == f"ssh n1 'systemctl start kafka-{one}'"
