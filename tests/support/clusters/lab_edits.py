"""Edit the settings of a lab, and roll it with a command line from the manual."""

import shlex
import time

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


def run(lab, options, exit_code=0):
    arguments = shlex.split(options)
    has_address = "--bootstrap-server" in arguments or "--zookeeper" in arguments
    common = QUICK_CHECKS[2:] if has_address else QUICK_CHECKS
    commands = CONTROLLER_COMMANDS if lab.controllers and "--roles" in arguments else ()
    result = lab.run(*common, *commands, *arguments, timeout=600)
    print(result.output)
    assert result.exit_code == exit_code
    return result
