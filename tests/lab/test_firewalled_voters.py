"""A voter behind a firewall still follows the leader, but cannot help to replace it."""

import pytest

from tests.support.clusters.lab_rolls import (
    CONTROLLER_COMMANDS,
    QUICK_CHECKS,
    ROLL_TIMEOUT,
    followers_of,
    leader_of,
)
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .named import LiteralKraftLab
from .prerequisites import program
from .settings import CONTROLLER_PORT

ROLL = (*QUICK_CHECKS, *CONTROLLER_COMMANDS, "--roles=controllers", "--unhealthy-time-limit=30")
STOP = "service kafka-controller stop"
TOOL_GROUP = 54321  # lets the firewall tell the tool from the nodes


@pytest.fixture
def lab(boot_named):
    return boot_named(LiteralKraftLab, brokers=1, version="4.1")


def wait_for_stop(voters):
    """Return the voter that is stopped next."""
    wait_for("a voter is stopped", lambda: any(voter.call_times(STOP) for voter in voters), 120)
    return next(voter for voter in voters if voter.call_times(STOP))


@pytest.mark.parametrize("verdict", ["drop", "reject with icmpx admin-prohibited"])
def test_leader_is_not_stopped_until_the_firewall_of_the_restarted_voters_is_opened(lab, verdict):
    leader = leader_of(lab)
    followers = followers_of(lab)
    run = lab.launch(*ROLL, AS_JSON)
    waiting = list(followers)
    while waiting:
        voter = wait_for_stop(waiting)
        lab.network.block(f"ip daddr {voter.address} tcp dport {CONTROLLER_PORT}", verdict)
        waiting.remove(voter)

    result = run.finish(ROLL_TIMEOUT)

    print(result.output)
    assert not leader.call_times(STOP)
    assert result.exit_code == ExitCode.ENDED_EARLY
    assert lab.is_healthy()
    report = report_of(result)
    assert "firewall" in report.message
    assert all(voter.endpoint(CONTROLLER_PORT) in report.message for voter in followers)
    lab.network.unblock()
    resumed = run_printed_command(report.resume, lab.env, ROLL_TIMEOUT)
    assert resumed.exit_code == 0, resumed.output
    assert [len(voter.call_times(STOP)) for voter in lab.voters] == [1, 1, 1]


@pytest.mark.parametrize("ports", ["two from the beginning", "all during the roll"])
def test_roll_finishes_if_the_ports_are_closed_only_to_the_tool(lab, ports):
    lab.launcher = [*lab.launcher, program("setpriv"), f"--regid={TOOL_GROUP}", "--keep-groups"]
    from_tool = f"meta skgid {TOOL_GROUP} tcp dport {CONTROLLER_PORT}"
    if ports == "two from the beginning":
        lab.network.block(f"{from_tool} ip daddr != {leader_of(lab).address}")
    run = lab.launch(*ROLL)
    if ports == "all during the roll":
        wait_for_stop(lab.voters)
        lab.network.block(from_tool)

    result = run.finish(ROLL_TIMEOUT)

    assert result.exit_code == 0, result.output
    assert "firewall" not in result.output
    assert [len(voter.call_times(STOP)) for voter in lab.voters] == [1, 1, 1]
