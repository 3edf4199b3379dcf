"""ZooKeeper clusters whose ACLs keep the tool from listing the ACLs, and from every group."""

import re

from kafka.admin import ACL, ACLOperation, ACLPermissionType, ResourcePattern, ResourceType

from tests.support.clusters.lab_edits import run

from .base import TOPIC
from .command import ExitCode
from .daemon import wait_for
from .kafka_tools import run_kafka_tool
from .lab import Lab
from .settings import SECURE_PORT

PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule required"


class DenyingLab(Lab):
    """The tool logs in as "tool" on a SASL listener. The nodes and the lab are super users."""

    allows_everyone = False

    def _settings_of(self, node, mode):
        settings = super()._settings_of(node, mode)
        return settings | {
            "listeners": f"{settings['listeners']},SASL_PLAINTEXT://{node.endpoint(SECURE_PORT)}",
            "sasl.enabled.mechanisms": "PLAIN",
            "listener.name.sasl_plaintext.plain.sasl.jaas.config": f'{PLAIN} user_tool="secret";',
            "authorizer.class.name": "kafka.security.authorizer.AclAuthorizer",
            "super.users": "User:ANONYMOUS",
            "allow.everyone.if.no.acl.found": str(self.allows_everyone).lower(),
        }


class AllowingLab(DenyingLab):
    allows_everyone = True


def options_of_tool(lab):
    path = lab.home / "tool.properties"
    path.write_text(
        "security.protocol=SASL_PLAINTEXT\n"
        "sasl.mechanism=PLAIN\n"
        f'sasl.jaas.config={PLAIN} username="tool" password="secret";\n'
    )
    path.chmod(0o600)
    return f"--metrics none --command-config {path}"


def allow_describe(lab, user, resources):
    with lab.admin() as admin:
        for kind, name in resources.items():
            pattern = ResourcePattern(kind, name)
            acl = ACL(f"User:{user}", "*", ACLOperation.DESCRIBE, ACLPermissionType.ALLOW, pattern)
            admin.create_acls([acl])


def check_health(lab, options):
    result = lab.run("--cluster-type=lab", "--health", *options.split())
    print(result.output)
    return result


def test_topic_that_the_acls_of_others_hide_is_refused_until_the_printed_acl_is_added(boot):
    lab = boot(AllowingLab)
    resources = {
        ResourceType.TOPIC: TOPIC,
        ResourceType.CLUSTER: "kafka-cluster",
        ResourceType.GROUP: "*",
    }
    allow_describe(lab, "application", resources)
    with lab.admin() as admin:
        admin.create_topics({"visible": {"assignments": {0: [1, 2]}}}, wait_for_metadata=True)
    options = options_of_tool(lab)
    pids = lab.pids()

    health = check_health(lab, options)
    refused = run(lab, options, ExitCode.REFUSED)

    assert health.exit_code != 0
    assert lab.pids() == pids
    command = re.search("`(kafka-acls.sh [^`]+)`", refused.stderr)[1]
    assert command.endswith(f"User:tool --operation Describe --topic {TOPIC}")
    run_kafka_tool(lab, re.sub(r"(?<=--bootstrap-server )\S+", lab.bootstrap, command))
    assert run(lab, f"{options} --broker-ids 3 --quiet").output == ""
    lab.hosts[2].stop()
    wait_for(
        "the topic is under-replicated", lambda: TOPIC in check_health(lab, options).output, 60
    )


def test_cluster_that_denies_by_default_rolls_in_silence(boot):
    lab = boot(DenyingLab)
    allow_describe(lab, "tool", {ResourceType.TOPIC: "*"})
    options = options_of_tool(lab)

    assert check_health(lab, options).exit_code == 0
    assert run(lab, f"{options} --broker-ids 3 --quiet").output == ""
