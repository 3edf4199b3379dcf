"""A lost line must not switch off the ACLs of a real cluster."""

from contextlib import closing

import pytest

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from tests.support.clusters.lab_edits import edit, run
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .kraft import KraftLab
from .settings import SECURE_PORT

BROKEN = "configuration-broken"
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"


@pytest.fixture
def cluster(boot):
    lab = boot(KraftLab, controllers=1)
    lab.add_user("stranger", "secret", acls=[])
    return lab


def is_stranger_denied(lab, host):
    """Ask one broker for its settings, which a user without ACLs may not read."""
    access = read_client_properties(str(lab.client_properties("stranger", "secret")))
    with closing(KafkaClient(access, Clock())) as client:
        try:
            client.running_settings((host.address, SECURE_PORT), host.id, timeout=20)
        except RegistryDenied as error:
            return "DescribeConfigs" in str(error)
    return False


def test_unattended_roll_is_refused_if_the_files_have_lost_the_authorizer(cluster):
    edit(cluster.nodes, AUTHORIZER, "")
    pids = cluster.pids()

    result = run(cluster, "--roles all", ExitCode.REFUSED)

    assert result.stderr.count(f"[{BROKEN}]") == len(cluster.nodes)
    assert cluster.pids() == pids
    edit(cluster.hosts, "", "authorizer.class.name=\n")
    run(cluster, "--broker-ids 1")


def test_authorizer_that_a_command_drops_stops_the_roll_and_the_steps_restore_it(cluster):
    host = cluster.hosts[0]
    pids = cluster.pids()
    command = f"sed -i /authorizer.class.name/d {host.directory / 'server.properties'}"

    result = run(cluster, f"{AS_JSON} --while-stopped '{command}'", ExitCode.ENDED_EARLY)

    report = report_of(result)
    assert report.incidents == [(BROKEN, [1])]
    assert [node for node, pid in cluster.pids().items() if pid != pids[node]] == [1]
    assert not is_stranger_denied(cluster, host)
    report.follow_steps(
        lambda line: run_printed_command(line, cluster.env),
        by_hand={
            f"Restore {AUTHORIZER.strip()} in": lambda: edit([host], "", AUTHORIZER),
            "Once the cluster is healthy": cluster.wait_healthy,
            "once its process has exited": lambda: wait_for("exit", lambda: not host.is_up(), 60),
        },
    )
    cluster.wait_healthy()
    assert is_stranger_denied(cluster, host)
