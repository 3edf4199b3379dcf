"""What an operator writes on a host: units, start scripts and sudoers."""

from collections.abc import Sequence
from dataclasses import dataclass

from .rootfs import OPERATOR, SERVICE_USER

LIBS = "/opt/kafka/libs"
BROKER = "kafka"
CONTROLLER = "kafka-controller"
JAVA = "/usr/bin/java -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -XX:-UsePerfData -Xmx256m"
LOGGING = "-Dlog4j2.configurationFile=/etc/kafka/log4j2.properties"
KAFKA = "kafka.Kafka"
START = "/opt/kafka/bin/kafka-server-start.sh"
RUN_CLASS = "/opt/kafka/bin/kafka-run-class.sh"
# As in Kafka's distribution, the start script execs kafka-run-class.sh, which execs Java.
START_SCRIPT = f'#!/bin/bash\nexec {RUN_CLASS} {KAFKA} "$@"\n'
RUN_CLASS_SCRIPT = f'#!/bin/bash\nexec {JAVA} {LOGGING} -cp "{LIBS}/*" "$@"\n'


@dataclass(frozen=True)
class HostVariant:
    """The ways in which the hosts differ from each other, as they do in real fleets.

    - ``by_script``: the unit runs kafka-server-start.sh instead of running Java directly.
    - ``stop_timeout_s``: TimeoutStopSec, or None for systemd's default of 90 s.
    - ``slow_login``: pam_systemd is enabled.
    """

    by_script: bool = False
    stop_timeout_s: int | None = 300
    restart: str = "no"
    slow_login: bool = False
    is_in_hosts_file: bool = True


HOST_VARIANTS = {
    1: HostVariant(restart="on-failure"),
    2: HostVariant(by_script=True, stop_timeout_s=None, is_in_hosts_file=False),
    3: HostVariant(by_script=True, restart="always", slow_login=True),
}

LOG4J2 = """\
rootLogger = INFO, stdout
appender.stdout.type = Console
appender.stdout.name = stdout
appender.stdout.layout.type = PatternLayout
appender.stdout.layout.pattern = [%d] %p %m (%c)%n
"""


def unit(name: str, variant: HostVariant, properties: str) -> str:
    java = f"{JAVA} {LOGGING} -cp {LIBS}/* {KAFKA} {properties}"
    command = f"{START} {properties}" if variant.by_script and name == BROKER else java
    lines = [
        "[Unit]",
        f"Description=Apache Kafka ({name})",
        "After=network-online.target",
        "[Service]",
        "Type=simple",
        f"User={SERVICE_USER}",
        f"Group={SERVICE_USER}",
        f"ExecStart={command}",
        f"Restart={variant.restart}",
        "SuccessExitStatus=143",
        "LimitNOFILE=100000",
    ]
    if variant.stop_timeout_s is not None:
        lines.append(f"TimeoutStopSec={variant.stop_timeout_s}")
    return "\n".join([*lines, "[Install]", "WantedBy=multi-user.target", ""])


def sudoers(units: Sequence[str]) -> str:
    """Return a sudoers line that only allows the operator to stop and start these units, with
    either `systemctl` or `service`."""
    commands = [
        command
        for name in units
        for verb in ("stop", "start")
        for command in (f"/usr/bin/systemctl {verb} {name}", f"/usr/sbin/service {name} {verb}")
    ]
    return f"{OPERATOR} ALL=(root) NOPASSWD: {', '.join(commands)}\n"
