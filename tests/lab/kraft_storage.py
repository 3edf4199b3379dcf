"""Format the storage of KRaft nodes."""

import shutil
import subprocess
from collections.abc import Sequence
from pathlib import Path

from .broker import Broker
from .daemon import LabError
from .jars import Jars
from .java import java_command

CLUSTER_ID = "kafkaRestartLabTesting"  # 16 bytes in base64, which old versions verify
META = "version=1\ncluster.id={cluster}\nnode.id={node}\n"
FORMAT_TIMEOUT = 60.0  # s


def format_storage(jars: Jars, directory: Path, nodes: Sequence[Broker]) -> None:
    """Format the first node's storage with Kafka's StorageTool, and copy it to the other nodes.

    Running StorageTool for each node would take longer than starting the cluster. ``directory`` is
    created as a scratch directory.
    """
    first, *others = nodes
    directory.mkdir()
    command = java_command(jars, directory, "64m", "WARN", "kafka.tools.StorageTool")
    properties = str(first.directory / "server.properties")
    process = subprocess.run(
        [*command, "format", "-t", CLUSTER_ID, "-c", properties],
        capture_output=True,
        text=True,
        timeout=FORMAT_TIMEOUT,
        check=False,
    )
    if process.returncode:
        raise LabError(f"the storage cannot be formatted:\n{process.stdout}{process.stderr}")
    for node in others:
        _copy_format(first.directory / "data", node)


def _copy_format(formatted: Path, node: Broker) -> None:
    """Copy formatted storage to a node. Kafka generates the missing directory id at startup."""
    directory = node.directory / "data"
    shutil.copytree(formatted, directory)
    (directory / "meta.properties").write_text(META.format(cluster=CLUSTER_ID, node=node.id))
