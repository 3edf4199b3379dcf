"""Labs in a `PrivateNetwork`, whose brokers advertise host names, have only IPv6 addresses, or
are behind a VPN."""

from .host import Host
from .kraft import KraftLab
from .lab import Lab
from .private_network import DOMAIN, PrivateNetwork, add_ipv6_address
from .settings import SECURE_PORT, Settings
from .subnet import Subnet
from .vpn import RoutedSubnet

NAMED_PORT = 9095


class Ipv6Subnet(Subnet):
    def address(self, host: int) -> str:
        address = f"fd99::{host}"
        add_ipv6_address(address)
        return address

    @property
    def pattern(self) -> str:
        return "fd99:*"


def name_of(host: Host) -> str:
    return f"kafka{host.id}.{DOMAIN}"


class InPrivateNetwork:
    """A lab with IPv4 or IPv6 addresses, whose runs use the name servers of ``network``."""

    def __init__(self, network: PrivateNetwork, has_ipv6: bool = False, **options) -> None:
        super().__init__(**options)
        self.network = network
        self.launcher = network.launcher
        self._has_ipv6 = has_ipv6

    def _claim_subnet(self) -> Subnet:
        subnet = super()._claim_subnet()
        return Ipv6Subnet(subnet.number, subnet.lock) if self._has_ipv6 else subnet


class Named(InPrivateNetwork):
    """Each broker's first listener is advertised by name. So is its TLS listener, if it has one,
    with a trailing dot. The nodes and the lab itself use addresses, so only the tool depends on the
    name server."""

    @property
    def named_bootstrap(self) -> str:
        return f"{name_of(self.hosts[0])}:{NAMED_PORT}"

    def _settings_of(self, node: Host, *arguments) -> Settings:
        settings = super()._settings_of(node, *arguments)
        if node not in self.hosts:
            return settings
        name = name_of(node)
        self.network.publish({name: [node.address]})
        plain, *_ = settings["listeners"].split(",")
        advertised = [f"NAMED://{name}:{NAMED_PORT}", plain]
        if "ssl.keystore.location" in settings:
            advertised.append(f"SASL_SSL://{name}.:{SECURE_PORT}")
            settings["ssl.keystore.location"] = self.authority.issue(f"broker-{node.id}", name)
        protocols = settings.get("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT")
        return settings | {
            "listeners": f"NAMED://{node.endpoint(NAMED_PORT)},{settings['listeners']}",
            "advertised.listeners": ",".join(advertised),
            "listener.security.protocol.map": f"NAMED:PLAINTEXT,{protocols}",
        }

    def _write_home(self) -> None:
        super()._write_home()
        keys = {
            f"{name_of(host)}{dot}": host.sshd.host_key for host in self.hosts for dot in ("", ".")
        }
        self.ssh.write(f"*.{DOMAIN} *.{DOMAIN}.", keys)


class NamedLab(Named, Lab):
    pass


class NamedKraftLab(Named, KraftLab):
    pass


class LiteralKraftLab(InPrivateNetwork, KraftLab):
    pass


class RoutedKraftLab(InPrivateNetwork, KraftLab):
    def _claim_subnet(self) -> Subnet:
        subnet = super()._claim_subnet()
        return RoutedSubnet(subnet.number, subnet.lock)
