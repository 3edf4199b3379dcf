"""The recipe for monitoring, with its own ACLs and Nagios wrapper."""

import re
import subprocess
import sys

from kafka.admin import ACLOperation, ResourceType  # type: ignore[import-untyped,unused-ignore]

from tests.support.readers.manual import recipe_block

from .command import MODULE, RUN_TIMEOUT, ExitCode
from .host_scripts.process import wait_until
from .kraft import Acl, KraftLab

PASSWORD = "correct-horse"
NAGIOS_CRITICAL = 2
OPERATIONS = {"Describe": ACLOperation.DESCRIBE, "DescribeConfigs": ACLOperation.DESCRIBE_CONFIGS}


def acls_of_the_recipe() -> list[Acl]:
    acls = []
    for line in recipe_block("kafka-acls.sh", "monitoring.rst").splitlines()[1:]:
        ((kind, name),) = re.findall(r"--(cluster|topic|group) ?'?([^']*)", line)
        for operation in re.findall(r"--operation (\w+)", line):
            acls.append(
                (ResourceType[kind.upper()], name or "kafka-cluster", OPERATIONS[operation])
            )
    return acls


def test_monitoring_user_sees_a_stopped_broker_but_cannot_roll(kraft_lab: KraftLab) -> None:
    kraft_lab.add_user("monitoring", PASSWORD, acls_of_the_recipe())
    properties = str(kraft_lab.client_properties("monitoring", PASSWORD))
    cluster = ("--bootstrap-server", kraft_lab.secure_bootstrap)
    wrapper = (
        recipe_block("KAFKA OK", "monitoring.rst")
        .replace("/opt/rolling-restart/bin/kafka-rolling-restart", f"{sys.executable} -m {MODULE}")
        .replace("-t main", " ".join(cluster))
        .replace("/etc/nagios/kafka.properties", properties)
    )

    def run_nagios_check() -> subprocess.CompletedProcess[str]:
        command = ["sh", "-c", wrapper]
        return subprocess.run(
            command, env=kraft_lab.env, capture_output=True, text=True, timeout=RUN_TIMEOUT
        )

    assert wait_until(lambda: run_nagios_check().stdout == "KAFKA OK\n", timeout=30), (
        run_nagios_check().stdout
    )

    refused_roll = kraft_lab.run(*cluster, "--command-config", properties, "--no-confirm")
    assert refused_roll.exit_code == ExitCode.REFUSED, refused_roll.output
    assert kraft_lab.service_calls() == [], refused_roll.output

    kraft_lab.host(2).stop()
    failed_check = run_nagios_check()
    assert failed_check.returncode == NAGIOS_CRITICAL
    assert failed_check.stdout.startswith("KAFKA CRITICAL: ")
    assert "broker 2" in failed_check.stdout
