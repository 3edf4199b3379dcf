"""Real clusters whose controllers have minimal files of their own, as in Kafka's guide."""

import re
import time

import pytest

from tests.support.clusters.lab_edits import MANUAL_CONNECTION, edit, run
from tests.support.readers.manual import recipe_block

from .base import TOPIC
from .broker import properties_of
from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .kafka_tools import run_kafka_tool
from .kraft import KraftLab
from .lab import Lab, Mode
from .mixed_traffic import mixed_traffic
from .settings import SECURE_PORT, kraft_settings

VOTERS = "controller.quorum.voters"
STANDARD_AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ELR = "eligible.leader.replicas.version"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"
JAAS = (
    f'{PLAIN} username="kafka" password="pw-kafka" '
    'user_kafka="pw-kafka" user_admin="pw-admin" user_writer="pw-writer" '
    'user_mirror="pw-mirror";'
)
CONTROLLER_LINES = re.compile(r"process|node|controller|listener|log.dirs|inter.broker|zookeeper")


def minimal(settings):
    return {name: value for name, value in settings.items() if CONTROLLER_LINES.match(name)}


def with_sasl(settings, node, is_broker):
    """Let the nodes and the clients authenticate. The PLAINTEXT listener stays for the lab."""
    protocols = "PLAINTEXT:PLAINTEXT,SASL:SASL_PLAINTEXT,CONTROLLER:SASL_PLAINTEXT"
    sasl_listener = f",SASL://{node.address}:{SECURE_PORT}" if is_broker else ""
    return settings | {
        "listeners": settings["listeners"] + sasl_listener,
        "listener.security.protocol.map": protocols,
        "inter.broker.listener.name": "SASL",
        "sasl.enabled.mechanisms": "PLAIN",
        "sasl.mechanism.inter.broker.protocol": "PLAIN",
        "sasl.mechanism.controller.protocol": "PLAIN",
        "listener.name.sasl.plain.sasl.jaas.config": JAAS,
        "listener.name.controller.plain.sasl.jaas.config": JAAS,
    }


class MinimalLab(KraftLab):
    """No node has an authorizer, and only the brokers have the defaults for topics."""

    def _settings_of(self, node, roles):
        settings = kraft_settings(node, roles, self.voters, self._replication_factor)
        return settings if "broker" in roles else minimal(settings)


class SaslLab(MinimalLab):
    def _settings_of(self, node, roles):
        return with_sasl(super()._settings_of(node, roles), node, "broker" in roles)


class MigrationLab(Lab):
    """Brokers with ACLs, and controllers that are prepared as kraft-migration.rst says."""

    def _settings_of(self, node, mode):
        settings = super()._settings_of(node, mode)
        if node in self.controllers:
            lines = recipe_block("super.users", "kraft-migration.rst").splitlines()
            settings = minimal(settings) | dict(line.split("=") for line in lines)
            return with_sasl(settings, node, is_broker=False)
        old_authorizer = "kafka.security.authorizer.AclAuthorizer"
        return with_sasl(settings, node, is_broker=True) | {
            "authorizer.class.name": STANDARD_AUTHORIZER if mode is Mode.KRAFT else old_authorizer,
            "super.users": "User:kafka;User:admin;User:ANONYMOUS",  # the last one is for the lab
        }


def replace_voters(lab):
    """Make the edit of Kafka's newer samples. Return the new line and the old one."""
    text = (lab.hosts[0].directory / "server.properties").read_text()
    old = re.search(f"{VOTERS}=.*", text)[0]
    new = re.sub(r"\d+@", "", old).replace("voters", "bootstrap.servers")
    edit(lab.nodes, old, new)
    return new, old


def credentials(lab, user):
    path = lab.home / f"{user}.properties"
    settings = {
        "security.protocol": "SASL_PLAINTEXT",
        "sasl.mechanism": "PLAIN",
        "sasl.jaas.config": f'{PLAIN} username="{user}" password="pw-{user}";',
    }
    path.write_text(properties_of(settings))
    path.chmod(0o600)
    return f"--command-config {path}"


def connect_as(lab, user):
    return f"--bootstrap-server {lab.hosts[0].address}:{SECURE_PORT} {credentials(lab, user)}"


def allow(lab, user, permissions, action="--add"):
    acl = f"{action} --allow-principal User:{user} {permissions}"
    run_kafka_tool(lab, f"kafka-acls.sh {connect_as(lab, 'admin')} {acl}")


def allow_writer(lab):
    allow(lab, "writer", f"--operation Write --topic {TOPIC}")


def client(lab, user, application):
    credentials(lab, user)
    properties = (lab.home / f"{user}.properties").read_text()
    connection = f"bootstrap.servers={lab.secure_bootstrap}\n{properties}"
    return mixed_traffic(lab, connection, [application])


def denied_clients(lab):
    """Leave out the cluster resource: a producer first tries IdempotentWrite, then its topics."""
    logs = "".join(node.log.read_text() for node in lab.nodes)
    return set(re.findall(r"User:(writer|mirror) is Denied .* resource = (?:Topic|Group)", logs))


def assert_writer_cannot_delete(lab):
    command = f"kafka-topics.sh {connect_as(lab, 'writer')} --delete --topic {TOPIC}"
    assert "authorization failed" in run_kafka_tool(lab, command, exit_code=1)


def assert_new_topic_has_its_replicas(lab, name):
    command = f"kafka-topics.sh {connect_as(lab, 'admin')} --topic {name}"
    run_kafka_tool(lab, f"{command} --create")
    description = run_kafka_tool(lab, f"{command} --describe")
    assert "ReplicationFactor: 3" in description
    assert "min.insync.replicas=2" in description


@pytest.mark.parametrize(
    "options",
    [{"version": "3.9"}, {"version": "4.4"}, {"version": "3.9", "combined": True}],
    ids=["3.9", "4.4", "3.9-combined"],
)
def test_edits_that_take_down_the_quorum_are_refused_and_the_fixes_roll(boot, options):
    lab = boot(MinimalLab, **options)
    roles = "" if lab.combined else "--roles controllers"
    pids = lab.pids()
    assert run(lab, "--roles all --dry-run --quiet").output == ""

    new_line, old_line = replace_voters(lab)
    refusal = run(lab, "--roles all", ExitCode.REFUSED)
    assert refusal.stderr.count("LOSE THE QUORUM") == 3
    assert refusal.stderr.count("may not find the active controller") == len(lab.controllers)
    edit(lab.nodes, new_line, f"{new_line}\n{old_line}")

    edit(lab.voters, "", f"authorizer.class.name={STANDARD_AUTHORIZER}\nsuper.users=User:admin\n")
    refusal = run(lab, roles, ExitCode.REFUSED)
    assert refusal.stderr.count("Add User:ANONYMOUS to super.users") == 3
    assert lab.pids() == pids
    edit(lab.voters, "User:admin", "User:admin;User:ANONYMOUS")

    assert "[configuration-broken]" not in run(lab, "--roles all").output
    assert set(lab.pids().values()).isdisjoint(pids.values())
    lab.wait_healthy()


def test_upgrade_that_does_not_restore_the_voters_stops_at_the_first_controller(boot):
    lab = boot(MinimalLab)
    new_line, old_line = replace_voters(lab)

    result = run(lab, "--roles controllers --while-stopped true", ExitCode.ENDED_EARLY)

    assert result.code == "configuration-broken"
    assert len(lab.observer.nodes_with_new_pid()) == 1
    edit(lab.nodes, new_line, old_line)
    resumed = run_printed_command(result.commands[0], lab.env)
    assert resumed.exit_code == 0, resumed.output
    lab.wait_healthy()


def test_quorum_that_was_made_dynamic_rolls_without_its_voters(boot):
    lab = boot(MinimalLab)
    features = f"kafka-features.sh --bootstrap-server {lab.bootstrap}"
    run_kafka_tool(lab, f"{features} upgrade --feature kraft.version=1")
    replace_voters(lab)

    assert "[configuration-broken]" not in run(lab, "--roles all").output


def test_recipe_for_acls_works_with_an_authenticated_controller_listener(boot):
    lab = boot(SaslLab)
    admin = connect_as(lab, "admin")
    edit(lab.controllers, "", "default.replication.factor=3\n")
    options = recipe_block("--roles all", "controllers.rst").splitlines()[-1]
    for node in lab.nodes:
        with (node.directory / "log4j2.properties").open("a") as file:
            file.write("logger.acl.name = kafka.authorizer.logger\nlogger.acl.level = DEBUG\n")

    edit(lab.nodes, "", recipe_block("super.users", "controllers.rst"))
    run(lab, f"{admin} {options}")
    logs = "".join(node.log.read_text() for node in lab.nodes)
    assert set(re.findall(r"CLUSTER_ACTION .* based on rule (\w+)", logs)) == {"SuperUser"}
    add_temporary = recipe_block("User:*", "controllers.rst").replace(MANUAL_CONNECTION, admin)
    remove_temporary = add_temporary.replace("--add", "--remove --force")
    with client(lab, "writer", "orders"), client(lab, "mirror", "billing"):
        run_kafka_tool(lab, add_temporary)
        allow(lab, "writer", "--operation Write --topic orders")
        allow_writer(lab)
        time.sleep(5)  # the mirror has no ACL yet, and fetches several times a second
        allow(lab, "mirror", "--operation Read --topic '*' --group '*'")
        edit(lab.nodes, "allow.everyone.if.no.acl.found=true\n", "")
        assert "[configuration-broken]" not in run(lab, f"{admin} {options}").output
        run_kafka_tool(lab, remove_temporary)
        time.sleep(5)
        assert denied_clients(lab) == set()

        allow(lab, "mirror", "--operation Read --topic '*' --group '*'", "--remove --force")
        wait_for("a client without ACLs is denied", lambda: denied_clients(lab) == {"mirror"}, 30)

    assert_writer_cannot_delete(lab)
    assert_new_topic_has_its_replicas(lab, "new")


def test_recipe_for_other_features_keeps_min_isr(boot):
    """The lab formats all nodes with a broker's file. Kafka 4.4 then enables only metadata.version,
    as an upgrade does."""
    lab = boot(MinimalLab, controllers=1)
    connection = f"--bootstrap-server {lab.bootstrap}"
    features = f"kafka-features.sh {connection}"
    assert re.search(f"{ELR}.*Level: 0", run_kafka_tool(lab, f"{features} describe"))

    command = recipe_block("kafka-configs.sh", "upgrades.rst")
    run_kafka_tool(lab, command.replace("kafka1:9092", lab.bootstrap))
    mapping = run_kafka_tool(lab, f"{features} version-mapping --release-version 4.4")
    levels = re.findall(r"^(?!kraft)[a-z.]+=\d+", mapping, re.MULTILINE)
    upgraded = run_kafka_tool(lab, f"{features} upgrade --feature {' --feature '.join(levels)}")

    assert f"{ELR} was upgraded to 1" in upgraded
    description = run_kafka_tool(lab, f"kafka-topics.sh {connection} --describe --topic {TOPIC}")
    assert "min.insync.replicas=2" in description
    assert "no setting of brokers 1-3 differs" in run(lab, "--dry-run").output


def test_command_in_the_plan_repairs_a_lowered_min_isr(boot):
    lab = boot(SaslLab, controllers=1)
    admin = connect_as(lab, "admin")
    describe = f"kafka-topics.sh {admin} --describe --topic {TOPIC}"
    run_kafka_tool(lab, f"kafka-features.sh {admin} upgrade --feature {ELR}=1")
    assert "min.insync.replicas=1" in run_kafka_tool(lab, describe)

    (command,) = re.findall(r"To raise it: `(.*)`", run(lab, f"{admin} --dry-run").stderr)
    run_kafka_tool(lab, command)

    assert "min.insync.replicas=2" in run_kafka_tool(lab, describe)


def test_migration_keeps_the_acls_and_the_defaults_for_topics(boot):
    lab = boot(MigrationLab, controllers=3)
    allow_writer(lab)
    admin = connect_as(lab, "admin")

    def is_migrated():
        logs = (controller.log.read_text() for controller in lab.controllers)
        return any("Completed migration of metadata" in log for log in logs)

    def assert_still_enforced(step):
        assert_writer_cannot_delete(lab)
        assert_new_topic_has_its_replicas(lab, step)

    lab.configure(Mode.MIGRATING)
    result = run(lab, f"--zookeeper {lab.zookeeper} --metrics none {credentials(lab, 'admin')}")
    names = "authorizer.class.name, default.replication.factor, num.partitions, super.users"
    assert result.stderr.count(names) == 1
    wait_for("the metadata is migrated", is_migrated, timeout=90)
    assert_still_enforced("step-2")

    lab.configure(Mode.KRAFT)
    assert "DENIED" not in run(lab, admin).output
    assert_still_enforced("step-3")

    lab.finalize()
    assert "[configuration-broken]" not in run(lab, f"{admin} --roles controllers").output
    assert_still_enforced("step-4")
