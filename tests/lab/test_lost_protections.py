"""A lost line must not switch off the ACLs of a real cluster."""

from contextlib import closing

import pytest
from kafka.admin import ACLOperation, ResourceType

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from tests.support.clusters.lab_edits import edit, follow_restart_steps, run
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode
from .kraft import KraftLab
from .settings import SECURE_PORT

BROKEN = "configuration-broken"
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
ACLS_WITHOUT_SETTINGS = [
    (ResourceType.CLUSTER, "kafka-cluster", ACLOperation.DESCRIBE),
    (ResourceType.TOPIC, "*", ACLOperation.DESCRIBE),
    (ResourceType.GROUP, "kafka-rolling-restart", ACLOperation.READ),
]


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


def test_unattended_roll_is_refused_although_one_broker_already_lacks_the_authorizer(cluster):
    edit(cluster.nodes, AUTHORIZER, "")
    cluster.hosts[2].restart()
    cluster.wait_healthy()
    pids = cluster.pids()

    result = run(cluster, "--roles all", ExitCode.REFUSED)

    assert result.stderr.count(f"[{BROKEN}]") == len(cluster.nodes) - 1
    assert cluster.pids() == pids
    edit(cluster.hosts, "", "authorizer.class.name=\n")
    run(cluster, "--broker-ids 1")


def drop_authorizer(lab):
    """Return the option with which each restart loses the line."""
    file = lab.directory / "{host}" / "server.properties"
    return f"--while-stopped 'sed -i /authorizer.class.name/d {file}'"


def test_authorizer_that_a_command_drops_holds_later_runs_and_the_steps_restore_it(cluster):
    host = cluster.hosts[0]
    pids = cluster.pids()
    edit(cluster.hosts, "", "# an edit\n")
    job = f"{AS_JSON} {drop_authorizer(cluster)}"
    if_newer = f"--if-newer {cluster.directory / '{host}' / 'server.properties'}"

    reports = [report_of(run(cluster, f"{job} {if_newer}", ExitCode.ENDED_EARLY))]
    for options in (if_newer, "--order oldest-first", "--started-before 9d"):
        reports.append(report_of(run(cluster, f"{job} {options}", ExitCode.REFUSED)))

    assert [report.incidents for report in reports] == [[(BROKEN, [1])]] * 4
    assert [node for node, pid in cluster.pids().items() if pid != pids[node]] == [1]
    assert not is_stranger_denied(cluster, host)
    follow_restart_steps(
        cluster,
        reports[-1],
        {f"Restore {AUTHORIZER.strip()} in": lambda: edit([host], "", AUTHORIZER)},
    )
    assert is_stranger_denied(cluster, host)
    assert "has been resolved" in run(cluster, "--started-before 9d").output


def test_lost_authorizer_is_noticed_without_the_acl_for_the_settings(cluster):
    cluster.add_user("tool", "secret", ACLS_WITHOUT_SETTINGS)
    access = (
        f"--bootstrap-server {cluster.secure_bootstrap} {AS_JSON} "
        f"--command-config {cluster.client_properties('tool', 'secret')}"
    )
    edit(cluster.hosts[1:], AUTHORIZER, "")

    refused = run(cluster, access, ExitCode.REFUSED)
    stopped = run(
        cluster, f"{access} --broker-ids 1 {drop_authorizer(cluster)}", ExitCode.ENDED_EARLY
    )

    assert refused.stderr.count(f"[{BROKEN}]") == 2
    assert report_of(stopped).incidents == [(BROKEN, [1])]
    assert "could not be recorded" in report_of(stopped).message  # which needs another ACL
