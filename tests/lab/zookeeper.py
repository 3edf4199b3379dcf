"""The lab's ZooKeeper servers, each with a plaintext port and a mutual TLS port.

Both ports accept digest authentication with any credentials, as every ZooKeeper does, and SASL with
the credentials in `LOGIN`.
"""

from collections.abc import Sequence
from pathlib import Path

from tests.support.samples.certificates import CertificateAuthority

from .daemon import Daemon
from .jars import Jars
from .java import java_command

PORT = 2181
SECURE_PORT = 2182
LOGIN = ("lab", "lab-secret")
QUORUM_PORTS = "2888:3888"
TICK_TIME = 500  # ms; allows session timeouts from 1 s to 10 s
CHROOT = "/kafka/lab"


class ZooKeeperServer(Daemon):
    def __init__(
        self,
        address: str,
        directory: Path,
        jars: Jars,
        ensemble: Sequence[str],
        authority: CertificateAuthority,
    ) -> None:
        self.address = address
        directory.mkdir(parents=True)
        config = self.config = directory / "zoo.cfg"
        config.write_text(_settings(address, directory, ensemble, authority))
        (directory / "myid").write_text(str(ensemble.index(address) + 1))
        users = directory / "jaas.conf"
        users.write_text(
            "Server { org.apache.zookeeper.server.auth.DigestLoginModule required "
            f'user_{LOGIN[0]}="{LOGIN[1]}"; }};\n'
        )
        command = java_command(
            jars,
            directory,
            "128m",
            "WARN",
            "org.apache.zookeeper.server.quorum.QuorumPeerMain",
            f"-Djava.security.auth.login.config={users}",
        )
        super().__init__("zookeeper", [*command, str(config)], directory)


def _settings(
    address: str, directory: Path, ensemble: Sequence[str], authority: CertificateAuthority
) -> str:
    settings = {
        "dataDir": directory,
        "clientPortAddress": address,
        "clientPort": PORT,
        "tickTime": TICK_TIME,
        "initLimit": 20,
        "syncLimit": 10,
        "maxClientCnxns": 0,
        "forceSync": "no",
        "admin.enableServer": "false",
        "4lw.commands.whitelist": "*",
        "authProvider.sasl": "org.apache.zookeeper.server.auth.SASLAuthenticationProvider",
        # TLS requires the Netty connection factory.
        "serverCnxnFactory": "org.apache.zookeeper.server.NettyServerCnxnFactory",
        "secureClientPort": SECURE_PORT,
        "secureClientPortAddress": address,
        "ssl.keyStore.location": authority.issue(f"zookeeper-{address}", address),
        "ssl.keyStore.type": "PEM",
        "ssl.trustStore.location": authority.file,
        "ssl.trustStore.type": "PEM",
        "ssl.clientAuth": "need",
    }
    if len(ensemble) > 1:
        settings |= {
            f"server.{number}": f"{host}:{QUORUM_PORTS}" for number, host in enumerate(ensemble, 1)
        }
    return "".join(f"{name}={value}\n" for name, value in settings.items())
