"""Run a command line of Kafka's own tools. The lab has their classes, but not their scripts."""

import shlex
import subprocess

from .base import BaseLab
from .jars import fetch_tools
from .java import java_command

CLASSES = {
    "kafka-acls.sh": "org.apache.kafka.tools.AclCommand",
    "kafka-configs.sh": "org.apache.kafka.tools.ConfigCommand",
    "kafka-features.sh": "org.apache.kafka.tools.FeatureCommand",
    "kafka-reassign-partitions.sh": "org.apache.kafka.tools.reassign.ReassignPartitionsCommand",
    "kafka-topics.sh": "org.apache.kafka.tools.TopicCommand",
}


def run_kafka_tool(lab: BaseLab, line: str, exit_code: int = 0) -> str:
    """Return what the command prints, after checking its exit code."""
    script, *arguments = shlex.split(line.replace("\\\n", " "))
    command = java_command(fetch_tools(), lab.directory, "128m", "ERROR", CLASSES[script])
    process = subprocess.run([*command, *arguments], capture_output=True, text=True, timeout=120)
    output = process.stdout + process.stderr
    assert process.returncode == exit_code, output
    return output
