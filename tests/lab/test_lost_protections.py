"""A lost line must not switch off the ACLs of a real cluster."""

import re
import shlex
import signal
import socket
import ssl
from contextlib import closing

import pytest
from kafka.admin import ACLOperation, ResourceType

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from tests.support.clusters.lab_edits import edit, follow_restart_steps, run
from tests.support.clusters.lab_rolls import QUICK_CHECKS
from tests.support.clusters.old_records import (
    LOSES_DATA,
    RECORDS,
    count_records_after_election,
    follow_recovery_steps,
    produce_old_records,
)
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode
from .daemon import wait_for
from .host_scripts.process import LAUNCH_SCRIPT
from .kraft import KraftLab
from .settings import SECURE_PORT

BROKEN = "configuration-broken"
AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer\n"
MUTUAL_TLS_PORT = 9095
MARKER_ACL = (ResourceType.TOPIC, "__consumer_offsets", ACLOperation.READ)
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

    errors = [line for line in result.stderr.splitlines() if " ERROR " in line]
    assert sum(f"[{BROKEN}]" in line for line in errors) == len(cluster.nodes) - 1
    assert f"broker 3 ({cluster.hosts[2].address}) runs WITHOUT AN AUTHORIZER" in result.stderr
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


def access_with(lab, acls):
    """Return the options of a run as a user with only these ACLs."""
    lab.add_user("tool", "secret", acls)
    return (
        f"--bootstrap-server {lab.secure_bootstrap} {AS_JSON} "
        f"--command-config {lab.client_properties('tool', 'secret')}"
    )


def test_lost_authorizer_is_noticed_without_the_acl_for_the_settings(cluster):
    access = access_with(cluster, ACLS_WITHOUT_SETTINGS)
    edit(cluster.hosts[1:], AUTHORIZER, "")

    refused = run(cluster, access, ExitCode.REFUSED)
    stopped = run(
        cluster, f"{access} --broker-ids 1 {drop_authorizer(cluster)}", ExitCode.ENDED_EARLY
    )

    assert refused.stderr.count(f"[{BROKEN}]") == 2
    assert report_of(stopped).incidents == [(BROKEN, [1])]
    assert "could not be recorded" in report_of(stopped).message  # which needs another ACL


@pytest.mark.parametrize("acls", [[MARKER_ACL], []], ids=["marker", "no marker"])
def test_no_retry_of_a_killed_job_is_silent_or_opens_another_broker(cluster, tmp_path, acls):
    access = access_with(cluster, [*ACLS_WITHOUT_SETTINGS, *acls])
    file = cluster.directory / "{host}" / "server.properties"
    dropped = tmp_path / "dropped"
    command = f"sed -i /authorizer.class.name/d {file}; touch {dropped}; sleep 3"
    job = f"{access} --while-stopped {shlex.quote(command)}"
    pids = cluster.pids()

    killed = cluster.launch(*QUICK_CHECKS[2:], *shlex.split(job))
    wait_for("the command", dropped.exists, 120)
    killed.send(signal.SIGKILL)
    wait_for("the guard's start", cluster.hosts[0].is_up, 240)
    cluster.wait_healthy()
    reports = [report_of(cluster.run(*QUICK_CHECKS[2:], *shlex.split(job))) for _ in range(4)]

    print(*(report.message for report in reports), sep="\n")
    assert [report.incidents for report in reports] == [[(BROKEN, [1])]] * 4
    assert [node for node, pid in cluster.pids().items() if pid != pids[node]] == [1]


def test_retention_that_a_command_drops_is_noticed_without_the_acl_for_the_settings(
    cluster, tmp_path
):
    edit(cluster.hosts, "", "log.retention.hours=720\n")
    access = access_with(cluster, [*ACLS_WITHOUT_SETTINGS, MARKER_ACL])
    run(cluster, f"{access} --while-stopped true")
    produce_old_records(cluster)
    file = cluster.directory / "{host}" / "server.properties"
    command = f"--while-stopped 'sed -i /log.retention.hours/d {file}'"

    stopped = run(cluster, f"{access} {command}", ExitCode.BROKER_DOWN)

    assert not cluster.hosts[0].is_up()
    assert report_of(run(cluster, access, ExitCode.REFUSED)).incidents == [(LOSES_DATA, [1])]
    follow_recovery_steps(cluster, stopped, tmp_path)
    cluster.wait_healthy()
    assert "has been resolved" in run(cluster, f"{access} --while-stopped true").output
    assert count_records_after_election(cluster) == RECORDS


def test_retention_that_the_start_drops_with_the_authorizer_is_noticed_without_that_acl(
    cluster, tmp_path
):
    edit(cluster.hosts, "", "log.retention.hours=720\n")
    access = access_with(cluster, [*ACLS_WITHOUT_SETTINGS, MARKER_ACL])
    run(cluster, access)
    produce_old_records(cluster)
    host = cluster.hosts[0]
    launcher = host.directory / LAUNCH_SCRIPT
    original = launcher.read_text()
    file = host.directory / "server.properties"
    original_file = file.read_text()
    drop_lines = f"sed -i -e /log.retention.hours/d -e /authorizer.class.name/d {file}"
    launcher.write_text(original.replace("{\n", f"{{\n{drop_lines}\n", 1))

    stopped = run(cluster, f"{access} --broker-ids 1", ExitCode.BROKER_DOWN)

    assert not host.is_up()
    assert report_of(stopped).incidents == [(LOSES_DATA, [1])]
    assert "Restore the whole file" in report_of(stopped).steps[0][0]
    launcher.write_text(original)
    file.write_text(original_file)
    follow_recovery_steps(cluster, stopped, tmp_path)
    cluster.wait_healthy()
    assert is_stranger_denied(cluster, host)
    assert "has been resolved" in run(cluster, f"{access} --broker-ids 1").output
    assert count_records_after_election(cluster) == RECORDS


class MutualTlsLab(KraftLab):
    """The listener CLIENT requires certificates."""

    def _settings_of(self, node, roles):
        settings = super()._settings_of(node, roles)
        if "broker" in roles:
            settings["listeners"] += f",CLIENT://{node.endpoint(MUTUAL_TLS_PORT)}"
            settings["listener.security.protocol.map"] += ",CLIENT:SSL"
            settings["listener.name.client.ssl.client.auth"] = "required"
        return settings


def accepts_client_without_certificate(lab, host):
    context = ssl.create_default_context(cafile=lab.authority.file)
    context.maximum_version = ssl.TLSVersion.TLSv1_2  # which fails during the handshake
    with socket.create_connection((host.address, MUTUAL_TLS_PORT), timeout=20) as connection:
        try:
            context.wrap_socket(connection, server_hostname=host.address).close()
        except (ssl.SSLError, ConnectionError):
            return False
    return True


def test_renamed_listener_is_refused_until_its_new_name_requires_certificates(boot):
    lab = boot(MutualTlsLab, version="3.9", controllers=1)
    edit(lab.hosts, "CLIENT:", "EXTERNAL:")
    lab.hosts[2].restart()
    lab.wait_healthy()
    assert accepts_client_without_certificate(lab, lab.hosts[2])

    refused = run(lab, "--quiet", ExitCode.REFUSED)

    (line,) = set(re.findall(r"Restore (\S+) in ", refused.stderr))
    edit(lab.hosts, "", f"{line}\n")
    run(lab, "--quiet")
    assert not any(accepts_client_without_certificate(lab, host) for host in lab.hosts)
