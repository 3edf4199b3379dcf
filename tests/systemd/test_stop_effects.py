"""What a stop does beyond its own node. Each test also follows the advice that it gets."""

import re

import pytest

from tests.lab.command import ExitCode
from tests.lab.daemon import wait_for
from tests.support.clusters.systemd_runs import temporarily_edited

from . import units
from .fleet import CLUSTER_ID
from .rootfs import OPERATOR

CONTROLLER_COMMANDS = (
    f"--controller-stop-command=systemctl stop {units.CONTROLLER}",
    f"--controller-start-command=systemctl start {units.CONTROLLER}",
)


@pytest.fixture
def system(systems):
    """Provide host 2, on which the operator may run any command."""
    system = systems.systems[2]
    full_sudo = f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"
    with temporarily_edited(system.root / "etc/sudoers.d/ops", lambda _text: full_sudo):
        yield system


def install(system, path, *lines):
    system.write(f"etc/systemd/system/{path}", "\n".join([*lines, ""]))
    system.run("systemctl daemon-reload")


def roll(fleet, *arguments, node_id=2):
    result = fleet.roll(f"--broker-ids={node_id}", "--quiet", *arguments)
    print(result.output)
    return result


def wait_until_no_guard_runs(system):
    list_guards = "pgrep -f '[r]olling-restart-guard'"
    wait_for("the guards have exited", lambda: not system.run(list_guards, check=False), 15)


@pytest.mark.parametrize("dependency", ["Requires", "Requisite"])
def test_dependent_services_run_after_either_piece_of_advice(fleet, system, dependency):
    service = ("[Service]", "ExecStart=/bin/sleep infinity", "[Unit]")
    install(system, "registry.service", *service, f"{dependency}=kafka.service")
    install(system, "connect.service", *service, "Requires=registry.service")
    system.run("systemctl start connect")

    def states():
        return set(system.run("systemctl is-active connect registry", check=False).split())

    try:
        warned = roll(fleet)
        assert (warned.exit_code, states()) == (0, {"inactive"})

        system.run("systemctl start connect")
        result = roll(fleet, "--after-start", re.search("--after-start '(.*?)'", warned.output)[1])
        assert (result.exit_code, result.output, states()) == (0, "", {"active"})

        install(system, "registry.service", *service, "Wants=kafka.service")
        result = roll(fleet)
        assert (result.exit_code, result.output, states()) == (0, "", {"active"})
    finally:
        system.run("systemctl stop connect registry")


def test_data_in_a_private_tmp_is_reported_until_it_has_moved(fleet, system):
    node = fleet.nodes[2]
    drop_in = "kafka.service.d/private.conf"
    storage = f"{units.RUN_CLASS} kafka.tools.StorageTool format -g -t {CLUSTER_ID}"
    formats = ("[Service]", f"ExecStartPre={storage} -c {node.properties}")
    install(system, drop_in, *formats, "PrivateTmp=yes")
    assert roll(fleet, "--dry-run").output == ""

    with temporarily_edited(
        system.root / node.properties[1:],
        lambda text: re.sub("(?m)^log.dirs=.*", "log.dirs=/var/tmp/kafka-logs", text),
    ):
        system.run("systemctl restart kafka")
        fleet.wait_healthy()
        assert "[stop-loses-data]" in roll(fleet, "--dry-run").output
        install(system, drop_in, *formats)  # the running process keeps its private directories
        assert "[stop-loses-data]" in roll(fleet, "--dry-run").output

    assert roll(fleet).exit_code == 0
    assert system.run("find /var/tmp -name kafka-logs") == ""


def test_controller_that_a_broker_requires_is_refused(fleet_with_controllers, system):
    fleet = fleet_with_controllers
    invocation = fleet.nodes[2].invocation
    drop_in = "kafka.service.d/controller.conf"

    install(system, drop_in, "[Unit]", f"Requires={units.CONTROLLER}.service")
    refused = roll(fleet, "--roles=all", *CONTROLLER_COMMANDS, node_id=102)
    install(system, drop_in, "[Unit]", f"Wants={units.CONTROLLER}.service")
    result = roll(fleet, "--roles=all", *CONTROLLER_COMMANDS, node_id=102)

    assert refused.exit_code == ExitCode.REFUSED
    assert "[stop-ends-dependent-unit]" in refused.output
    assert (result.exit_code, result.output) == (0, "")
    assert fleet.nodes[2].invocation == invocation


def test_no_guard_remains_after_a_stop_of_two_nodes(fleet_with_controllers, system):
    stop_both = f"--stop-command=systemctl stop kafka {units.CONTROLLER}"

    result = roll(fleet_with_controllers, stop_both, *CONTROLLER_COMMANDS)

    assert (result.exit_code, result.code) == (ExitCode.ENDED_EARLY, "stopped-another-node")
    wait_until_no_guard_runs(system)


def test_no_guard_remains_after_its_connection_was_cut(fleet, system):
    cut = f"ExecStartPost=-+/usr/bin/pkill -u {OPERATOR} -x sshd"
    install(system, "kafka.service.d/cut.conf", "[Service]", cut)

    assert roll(fleet).exit_code == 0

    wait_until_no_guard_runs(system)
