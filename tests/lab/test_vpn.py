"""Rolls from a machine whose VPN is thin, reconnects, or goes away."""

import re

import pytest

from tests.support.clusters.lab_rolls import (
    QUICK_CHECKS,
    ROLL_TIMEOUT,
    assert_complete_roll,
    roll,
    wait_for_call,
)
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode
from .daemon import wait_for
from .fault_matrix_run import START
from .named import RoutedKraftLab
from .vpn import vpn_to_this_network

CUT_OFF = "this machine reaches neither its host nor the cluster"


@pytest.fixture
def lab(boot_named):
    return boot_named(RoutedKraftLab, combined=True)


@pytest.fixture
def vpn(lab):
    with vpn_to_this_network() as vpn:
        lab.launcher = vpn.launcher
        yield vpn


def test_roll_continues_after_the_vpn_has_reconnected_during_a_command(lab, vpn, tmp_path):
    calls = tmp_path / "calls"
    upgrade = f"echo {{id}} >> {calls}; test {{id}} = 2 || sleep 10; echo upgraded {{id}}"
    run = lab.launch(*QUICK_CHECKS, "--broker-ids=1,2", "--while-stopped", upgrade)
    wait_for("the upgrade has begun", lambda: calls.exists() and "1" in calls.read_text(), 120)

    vpn.reconnect_after(20)
    result = run.finish(ROLL_TIMEOUT)

    order = [int(broker_id) for broker_id in calls.read_text().split()]
    assert sorted(order) == [1, 2]
    assert_complete_roll(lab, result, order)
    assert ": upgraded 1\n" in result.stdout


def test_thin_link_gets_the_same_plan(lab, vpn):
    for node in lab.nodes:
        node.service.reads_configuration = True

    def codes_of_plan():
        result = roll(lab, "--dry-run")
        print(f"{result.seconds:.0f} s, {vpn.uploaded_bytes // 1000} kB uploaded so far")
        assert result.exit_code == 0, result.output
        assert "did not finish" not in result.output
        assert "partly checked" not in result.output
        return re.findall(r"\[([a-z-]+)\]$", result.output, re.MULTILINE)

    on_fast_link = codes_of_plan()
    vpn.round_trip_s = 0.15
    vpn.uplink_bits_per_s = 200_000

    assert codes_of_plan() == on_fast_link


def test_lost_vpn_is_named_in_the_log_and_the_last_message(lab, vpn):
    host = lab.hosts[1]
    run = lab.launch(*QUICK_CHECKS, "--broker-ids=2", "--unhealthy-time-limit=30", AS_JSON)
    wait_for_call(host, START)

    vpn.drop_packets()
    run.wait_for(CUT_OFF, 150)  # up to two checks, in which the host and the listener time out
    result = run.finish(ROLL_TIMEOUT)

    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    report = report_of(result)
    assert report.incidents == [("broker-down", [2])]
    assert "may be DOWN" in report.message
    assert CUT_OFF in report.message
    assert "this machine's network" in report.steps[0].text
    for wrong_cause in ("--metrics-timeout", "closed by the host", "host closed", "PAM"):
        assert wrong_cause not in result.output
