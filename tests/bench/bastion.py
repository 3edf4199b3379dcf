"""Measure requests to many brokers through one jump host that has sshd's default limits.

    python -m tests.bench.bastion [COUNT]

The jump host and the fake brokers all run on this machine.
"""

import getpass
import sys
import tempfile
import time
from contextlib import ExitStack
from pathlib import Path

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import Warn
from kafka_rolling_restart.hosts.host_factory import HostFactory
from kafka_rolling_restart.hosts.ssh.config import SshConfig, SshOptions
from kafka_rolling_restart.hosts.ssh.tunnels import Tunnels
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from kafka_rolling_restart.settings.secret import Passwords, Secrets
from tests.bench.harness import size
from tests.lab.ssh_files import KEY, SSH_PORT, known_hosts_line, make_key
from tests.lab.sshd import Sshd
from tests.support.fakes.common import no_warning
from tests.support.fakes.kafka import FakeKafka

BASTION, NET, PORT = "127.0.77.250", "127.0.77.{}", 9092
MOST = 15  # the maximum number of listen addresses per sshd
DEFAULTS = {"MaxStartups": "10:30:100", "MaxSessions": "10"}
TIMEOUT_S = 30.0


def main(count: int) -> None:
    hosts = [NET.format(number) for number in range(1, count + 1)]
    with ExitStack() as stack:
        folder = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        ssh = folder / ".ssh"
        ssh.mkdir(mode=0o700)
        key, keys = make_key(ssh / KEY), ""
        for first in range(0, count, MOST):
            own = hosts[first : first + MOST]
            others = [f"\nListenAddress {host}:{SSH_PORT}" for host in own[1:]]
            listen = f"{own[0]}:{SSH_PORT}{''.join(others)}"
            keys += _start(stack, folder, own, key, {"ListenAddress": listen})
        keys += _start(stack, folder, [BASTION], key, DEFAULTS)
        (ssh / "known_hosts").write_text(keys)
        config = ssh / "config"
        config.write_text(
            f"Host * !{BASTION}\n  ProxyJump {BASTION}:{SSH_PORT}\n"
            f"Host *\n  Port {SSH_PORT}\n  User {getpass.getuser()}\n"
        )
        for host in hosts:
            stack.enter_context(FakeKafka(host=host, port=PORT))
        warn: Warn = no_warning
        environ = {"HOME": str(folder), "PATH": "/usr/bin:/bin"}
        factory = HostFactory(
            SshConfig(environ, SshOptions(config=config)),
            Secrets({}, None),
            Passwords(),
            ("stop", "start"),
            ("stop", "start"),
            warn,
        )
        client = KafkaClient(KafkaAccess(), Clock(), Tunnels(factory).connect)
        for what in ("with all logins", "again"):
            began = time.monotonic()
            answers = client.serves({int(h.split(".")[3]): (h, PORT) for h in hosts}, TIMEOUT_S)
            serving = sum(answer.serves for answer in answers.values())
            print(f"{serving} of {count} answered in {time.monotonic() - began:.1f} s, {what}")


def _start(
    stack: ExitStack, folder: Path, hosts: list[str], key: str, settings: dict[str, str]
) -> str:
    """Start an sshd for these addresses; return its lines for known_hosts."""
    own = folder / hosts[0]
    own.mkdir()
    sshd = Sshd(hosts[0], own, folder / "bin", folder, key, {"MaxStartups": "300", **settings})
    sshd.start()
    stack.callback(sshd.stop)
    return "".join(known_hosts_line(host, sshd.host_key) for host in hosts)


if __name__ == "__main__":
    main(int(sys.argv[1]) if sys.argv[1:] else size(100, 3))
