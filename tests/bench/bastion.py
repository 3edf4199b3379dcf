"""Measure requests to many brokers through one jump host that has sshd's default limits.

    python -m tests.bench.bastion [COUNT]

The jump host and the fake brokers all run on this machine. Exits 1 unless every broker responds.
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

BASTION = "127.0.77.250"
HOST_PATTERN = "127.0.77.{}"
PORT = 9092
MAX_LISTEN_ADDRESSES = 15  # each sshd can listen on only this many addresses
SSHD_DEFAULTS = {"MaxStartups": "10:30:100", "MaxSessions": "10"}
TIMEOUT_S = 30.0


def main(count: int) -> int:
    hosts = [HOST_PATTERN.format(number) for number in range(1, count + 1)]
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        ssh_directory = directory / ".ssh"
        ssh_directory.mkdir(mode=0o700)
        public_key = make_key(ssh_directory / KEY)
        known_hosts = ""
        for offset in range(0, count, MAX_LISTEN_ADDRESSES):
            addresses = hosts[offset : offset + MAX_LISTEN_ADDRESSES]
            extra_lines = [f"\nListenAddress {host}:{SSH_PORT}" for host in addresses[1:]]
            listen_setting = f"{addresses[0]}:{SSH_PORT}{''.join(extra_lines)}"
            known_hosts += _start_sshd(
                stack, directory, addresses, public_key, {"ListenAddress": listen_setting}
            )
        known_hosts += _start_sshd(stack, directory, [BASTION], public_key, SSHD_DEFAULTS)
        (ssh_directory / "known_hosts").write_text(known_hosts)
        config = ssh_directory / "config"
        config.write_text(
            f"Host * !{BASTION}\n  ProxyJump {BASTION}:{SSH_PORT}\n"
            f"Host *\n  Port {SSH_PORT}\n  User {getpass.getuser()}\n"
        )
        for host in hosts:
            stack.enter_context(FakeKafka(host=host, port=PORT))
        warn: Warn = no_warning
        environ = {"HOME": str(directory), "PATH": "/usr/bin:/bin"}
        factory = HostFactory(
            SshConfig(environ, SshOptions(config=config)),
            Secrets(environ={}, ask=None),
            Passwords(),
            commands=("stop", "start"),
            controller_commands=("stop", "start"),
            warn=warn,
        )
        client = KafkaClient(KafkaAccess(), Clock(), Tunnels(factory).connect)
        listeners = {broker_id: (host, PORT) for broker_id, host in enumerate(hosts, start=1)}
        exit_code = 0
        for phase in ("including the SSH logins", "over the open connections"):
            started_at = time.monotonic()
            statuses = client.serves(listeners, TIMEOUT_S).values()
            elapsed_s = time.monotonic() - started_at
            responding = [status for status in statuses if status.serves]
            print(f"{len(responding)} of {count} brokers responded in {elapsed_s:.1f} s, {phase}")
            if len(responding) != count:
                reasons = sorted({status.reason for status in statuses if not status.serves})
                print(f"  FAILED: {'; '.join(reasons[:3])}")
                exit_code = 1
        return exit_code


def _start_sshd(
    stack: ExitStack, directory: Path, hosts: list[str], public_key: str, settings: dict[str, str]
) -> str:
    """Start an sshd for these addresses; return its lines for known_hosts."""
    sshd_directory = directory / hosts[0]
    sshd_directory.mkdir()
    sshd = Sshd(
        hosts[0],
        sshd_directory,
        directory / "bin",
        directory,
        public_key,
        {"MaxStartups": "300", **settings},
    )
    sshd.start()
    stack.callback(sshd.stop)
    return "".join(known_hosts_line(host, sshd.host_key) for host in hosts)


if __name__ == "__main__":
    sys.exit(main(int(sys.argv[1]) if sys.argv[1:] else size(full=100, tiny=3)))
