"""The recipe for monitoring, with its own ACLs and Nagios wrapper."""

import re
import subprocess
import sys

from kafka.admin import ACLOperation, ResourceType  # type: ignore[import-untyped,unused-ignore]

from tests.support.readers.manual import recipe_block

from .command import MODULE, RUN_TIMEOUT
from .host_scripts.process import wait_until
from .kraft import KraftLab, Right

PASSWORD = "correct-horse"
OPERATIONS = {"Describe": ACLOperation.DESCRIBE, "DescribeConfigs": ACLOperation.DESCRIBE_CONFIGS}


def acls_of_the_recipe() -> list[Right]:
    acls = []
    for line in recipe_block("kafka-acls.sh", "monitoring.rst").splitlines()[1:]:
        ((kind, name),) = re.findall(r"--(cluster|topic|group) ?'?([^']*)", line)
        for operation in re.findall(r"--operation (\w+)", line):
            acls.append(
                (ResourceType[kind.upper()], name or "kafka-cluster", OPERATIONS[operation])
            )
    return acls


def test_the_monitoring_user_sees_a_stopped_broker_but_cannot_roll(kraft_lab: KraftLab) -> None:
    kraft_lab.add_user("monitoring", PASSWORD, acls_of_the_recipe())
    properties = str(kraft_lab.client_properties("monitoring", PASSWORD))
    cluster = ("--bootstrap-server", kraft_lab.secure_bootstrap)
    wrapper = (
        recipe_block("KAFKA OK", "monitoring.rst")
        .replace("/opt/rolling-restart/bin/kafka-rolling-restart", f"{sys.executable} -m {MODULE}")
        .replace("-t main", " ".join(cluster))
        .replace("/etc/nagios/kafka.properties", properties)
    )

    def check() -> subprocess.CompletedProcess[str]:
        command = ["sh", "-c", wrapper]
        return subprocess.run(
            command, env=kraft_lab.env, capture_output=True, text=True, timeout=RUN_TIMEOUT
        )

    assert wait_until(lambda: check().stdout == "KAFKA OK\n", 30), check().stdout

    roll = kraft_lab.run(*cluster, "--command-config", properties, "--no-confirm")
    assert roll.exit_code == 3 and kraft_lab.service_calls() == [], roll.output

    kraft_lab.host(2).stop()
    critical = check()
    assert critical.returncode == 2
    assert critical.stdout.startswith("KAFKA CRITICAL: ") and "broker 2" in critical.stdout
