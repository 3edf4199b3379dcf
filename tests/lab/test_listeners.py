"""Changes of listeners, with ZooKeeper and with KRaft.

Every address of the lab is a loopback address, so tests/systemd has the move to localhost.
"""

import socket

import pytest

from tests.support.clusters.lab_rolls import ROLL_TIMEOUT, roll
from tests.support.readers.manual import recipe_block

from .broker import KAFKA_PORT, properties_of
from .kraft import KraftLab
from .lab import Lab

TLS_PORT = 9095
LABS = {"zookeeper": Lab, "kraft": lambda: KraftLab(version="4.1", controllers=1)}


@pytest.fixture(params=LABS)
def cluster(request, lab_cache):
    """Return a new cluster, because a reset does not restore its listeners."""
    lab = lab_cache.hold(object(), LABS[request.param])
    for host in lab.hosts:
        host.service.reads_configuration = True
    return lab


def edit(host, changes):
    lines = (host.directory / "server.properties").read_text().splitlines()
    host.configure(dict(line.split("=", 1) for line in lines) | changes)


def edit_listeners(lab, ports, inter_broker_line):
    name, value = inter_broker_line.strip().split("=")
    for host in lab.hosts:
        listeners = [f"{listener}://{host.address}:{port}" for listener, port in ports.items()]
        edit(host, {"listeners": ",".join(listeners), name: value})


def install_tls(lab):
    """Give each broker its stores, and return the properties file of a client."""
    trust = {"ssl.truststore.type": "PEM", "ssl.truststore.location": lab.authority.file}
    protocols = recipe_block("protocol.map").rpartition("=")[2].strip()
    for host in lab.hosts:
        key_store = lab.authority.issue(f"tls-{host.id}", host.address)
        edit(host, {"ssl.keystore.type": "PEM", "ssl.keystore.location": key_store, **trust})
        edit(host, {"listener.security.protocol.map": protocols})
    file = lab.home / "admin.properties"
    file.write_text(properties_of({"security.protocol": "SSL", **trust}))
    return file


def assert_silent(result):
    assert (result.exit_code, result.output) == (0, "")


def test_recipe_moves_the_cluster_to_tls_and_a_shortcut_gets_a_warning(cluster):
    client_file = install_tls(cluster)
    both = {"PLAINTEXT": KAFKA_PORT, "SSL": TLS_PORT}
    switch = recipe_block("inter.broker.listener.name")
    options = ("--metrics=none", "--quiet")

    edit_listeners(cluster, both, switch)
    shortcut = roll(cluster, *options, "--dry-run")
    print(shortcut.output)
    assert shortcut.exit_code == 0
    assert shortcut.output.count("CANNOT REPLICATE") == 1

    edit_listeners(cluster, both, "inter.broker.listener.name=PLAINTEXT")
    assert_silent(roll(cluster, *options))

    edit_listeners(cluster, {"SSL": TLS_PORT}, switch)
    merged = roll(cluster, *options, "--dry-run")
    print(merged.output)
    assert merged.exit_code == 0
    assert merged.output.count("remove it in a later roll") == 1

    edit_listeners(cluster, both, switch)
    assert_silent(roll(cluster, *options, "--while-stopped=true"))

    edit_listeners(cluster, {"SSL": TLS_PORT}, switch)
    address = f"--bootstrap-server={cluster.hosts[0].address}:{TLS_PORT}"
    if isinstance(cluster, Lab):
        address = f"--zookeeper={cluster.zookeeper}"
    options += (address, f"--command-config={client_file}", "--no-confirm")
    checks = ("--check-interval=0.5", "--check-count=2")  # the lab has no clients to watch
    assert_silent(cluster.run(*options, *checks, timeout=ROLL_TIMEOUT))
    assert cluster.is_healthy()
    for host in cluster.hosts:
        with pytest.raises(ConnectionRefusedError):
            socket.create_connection((host.address, KAFKA_PORT))
