"""What systemd needs before it runs a unit. tests/systemd/test_unit_launch.py has the real one."""

import pytest

from kafka_rolling_restart.hosts.facts import CONFIGURATION, SCRIPT
from kafka_rolling_restart.hosts.start_check.response import (
    Configuration,
    find_warnings,
    judge_configuration,
)
from kafka_rolling_restart.model.severity import Fault
from tests.support.local.query_script import run_in_shell
from tests.support.local.systemctl import install_systemctl

MISSING = "kafka-rolling-restart-missing"
NO_FILE = f"EnvironmentFiles=/{MISSING} (ignore_errors=no)"
OTHER_UNITS = {
    "active": [],
    "masked": ["LoadState=masked", "ActiveState=inactive"],
    "render": ["ActiveState=inactive"],
    "srv.mount": ["ActiveState=inactive"],
}


@pytest.fixture
def check(tmp_path):
    def run(lines, has_rebooted="", **systemd):
        install_systemctl(tmp_path, {"kafka": lines, **OTHER_UNITS}, **systemd)
        script = f"{SCRIPT}{CONFIGURATION}has_rebooted={has_rebooted}\nanswer check_needs kafka\n"
        output = run_in_shell("sh", "sh -s", script, path=str(tmp_path))
        return judge_configuration(output, Configuration())

    return run


@pytest.mark.parametrize(
    ("lines", "reason"),
    [
        ([NO_FILE, "Wants=active.service gone.service masked.service"], "environment file"),
        ([f"WorkingDirectory=/{MISSING}", "LogsDirectory=kafka"], "working directory"),
        (["Requires=active.service gone.service"], "gone.service, which does not exist"),
        (["BindsTo=masked.service"], "masked.service, which is masked"),
    ],
)
def test_unit_that_systemd_would_not_start_is_broken(check, lines, reason):
    result = check(lines)

    assert reason in result.broken
    assert result.fault is Fault.LAUNCH


@pytest.mark.parametrize(
    "lines",
    [
        ["EnvironmentFiles=/dev/null (ignore_errors=no)", "WorkingDirectory=/"],
        [NO_FILE.replace("=no", "=yes"), f"WorkingDirectory=!/{MISSING}"],
        [NO_FILE.replace(" ", "* "), f"WorkingDirectory=/run/{MISSING}"],
        [f"WorkingDirectory=/var/lib/{MISSING}", f"StateDirectory={MISSING}"],
        [f"WorkingDirectory=/{MISSING}", "RootDirectory=/jail"],
        ["Requires=render.service", "Wants=gone.service", "WorkingDirectory=~"],
    ],
    ids=["present", "optional", "wildcard and /run", "created", "own root", "other services"],
)
def test_unit_that_may_start_gets_no_finding(check, lines):
    result = check(lines)

    assert (result.broken, find_warnings(result)) == ("", ())


@pytest.mark.parametrize(
    "lines",
    [
        ["Requires=render.service"],
        ["Wants=srv.mount"],
        ["Requires=active.service", "ConsistsOf=active.service"],
    ],
)
def test_path_that_another_unit_may_create_is_an_urgent_warning(check, lines):
    result = check([NO_FILE, *lines])

    (warning,) = find_warnings(result)
    assert warning.is_urgent
    assert f"such as {lines[0].partition('=')[2]}" in warning.text
    assert not result.broken


def test_path_may_yet_be_mounted_after_a_reboot(check):
    assert not check([NO_FILE], has_rebooted="yes").broken


@pytest.mark.parametrize(
    ("version", "required", "is_broken"),
    [("219", "masked", False), ("219", "gone", True), ("229", "masked", True)],
)
def test_old_systemd_ignores_only_a_masked_service(check, version, required, is_broken):
    assert bool(check([f"Requires={required}.service"], version=version).broken) is is_broken
