"""Edit the settings of a lab, and roll it with a command line from the manual."""

import shlex
import shutil
import time

from tests.lab.command import run_printed_command
from tests.lab.daemon import wait_for
from tests.lab.kafka_tools import run_kafka_tool
from tests.support.clusters.lab_rolls import CONTROLLER_COMMANDS, QUICK_CHECKS

MANUAL_CONNECTION = "--bootstrap-server kafka1:9094 --command-config admin.properties"


def edit(nodes, old, new):
    """Replace a text in each properties file. If ``old`` is empty, append the new text."""
    for node in nodes:
        path = node.directory / "server.properties"
        text = path.read_text()
        assert old in text
        path.write_text(text.replace(old, new) if old else text + new)


def set_dynamic(lab, settings, broker_id=None):
    """Set dynamic settings of one broker, or else of the whole cluster."""
    entity = f"--entity-name {broker_id}" if broker_id else "--entity-default"
    pairs = ",".join(f"{name}=[{value}]" for name, value in settings.items())
    run_kafka_tool(
        lab,
        f"kafka-configs.sh --bootstrap-server {lab.bootstrap} --alter --entity-type brokers "
        f"{entity} --add-config {shlex.quote(pairs)}",
    )
    time.sleep(2)  # let the brokers apply them


def set_many_dynamic_settings(lab):
    """Set sound dynamic settings of every kind, in spellings that Kafka does not keep."""
    cluster_wide = {
        "compression.type": "gzip",
        "log.cleaner.io.max.bytes.per.second": "9223372036854775807",
        "log.cleaner.min.cleanable.ratio": "0.40",
        "log.cleaner.threads": "2",
        "log.cleanup.policy": "delete",
        "log.retention.bytes": "+0100000000000",
        "log.retention.ms": "2592000000",
        "log.roll.ms": "86400000",
        "max.connections": "5000",
        "max.connections.per.ip": "1000",
        "message.max.bytes": "5000000",
        "min.insync.replicas": "2",
        "num.io.threads": "6",
        "num.replica.fetchers": "2",
        "unclean.leader.election.enable": "FALSE",
    }
    set_dynamic(lab, cluster_wide)
    for host in lab.hosts:
        store = host.directory / "dynamic.pem"
        shutil.copy(lab.authority.issue(f"broker-{host.id}", host.address), store)
        own = {
            "listener.name.plaintext.max.connections": "4000",
            "listener.name.plaintext.num.network.threads": "3",
            "listener.name.sasl_ssl.ssl.keystore.location": store,
            "log.segment.bytes": "536870912",
        }
        set_dynamic(lab, own, broker_id=host.id)


def run(lab, options, exit_code=0):
    arguments = shlex.split(options)
    has_address = "--bootstrap-server" in arguments or "--zookeeper" in arguments
    common = QUICK_CHECKS[2:] if has_address else QUICK_CHECKS
    commands = CONTROLLER_COMMANDS if lab.controllers and "--roles" in arguments else ()
    result = lab.run(*common, *commands, *arguments, timeout=600)
    print(result.output)
    assert result.exit_code == exit_code
    return result


def follow_restart_steps(lab, report, fixes):
    """Follow the steps for lost settings on broker 1. ``fixes`` has the action for each pattern."""
    host = lab.hosts[0]
    waits = {
        "Once the other nodes are healthy": lab.wait_healthy,
        "once its process has exited": lambda: wait_for("exit", lambda: not host.is_up(), 60),
    }
    report.follow_steps(lambda line: run_printed_command(line, lab.env), by_hand=fixes | waits)
    lab.wait_healthy()
