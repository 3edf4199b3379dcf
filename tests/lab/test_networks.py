"""Rolls behind a slow name server, with names that have several addresses, and with IPv6 only."""

import subprocess
import sys
import time
from contextlib import ExitStack

import pytest
from kafka.admin import ACLOperation, ResourceType

from tests.support.clusters.lab_rolls import (
    CONTROLLER_COMMANDS,
    ROLL_TIMEOUT,
    STEP_TIMEOUT,
    assert_complete_roll,
    wait_for_call,
)
from tests.support.clusters.reports import AS_JSON, report_of
from tests.support.fakes.sockets import Relay, listening

from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .firewall import behind_a_firewall
from .jmxproxy import PORT as JMXPROXY_PORT
from .lab import LOCK
from .named import NAMED_PORT, LiteralKraftLab, NamedKraftLab, NamedLab, name_of
from .private_network import DOMAIN, NAME_SERVER
from .settings import SECURE_PORT
from .ssh_files import SSH_PORT, known_hosts_line
from .zookeeper import CHROOT, PORT
from .zookeeper import SECURE_PORT as ZOOKEEPER_TLS_PORT

ROLL = ("--no-confirm", "--check-interval=0.5", "--check-count=2", "--unhealthy-time-limit=90")
ENSEMBLE = f"zookeeper.{DOMAIN}"
STOP = "service kafka stop"
START = "service kafka start"
# The logins of one run, in a process that can have its own resolv.conf.
LOG_IN_SIX_TIMES = """
import os, sys, time
from kafka_rolling_restart.cli import arguments, setup
from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.model.broker import Broker
options = arguments.parse(["--cluster-type=lab", "--ssh-timeout=3"])
broker = Broker(1, sys.argv[1])
host = setup.host_factory(options, os.environ, None, print).shells({1: broker}, [broker])[1]
for _ in range(6):
    try:
        host.connect().close()
        print("logged in", flush=True)
    except SshError:
        print("failed", flush=True)
    time.sleep(1.1)
"""


def slow_down_look_ups(lab):
    lab.network.lose_first_name_server()
    assert lab.network.time_look_up(name_of(lab.hosts[0])) >= 5


def downtime_s(host):
    return host.call_times(START)[-1] - host.call_times(STOP)[-1]


def test_slow_name_server_changes_nothing_with_kraft(boot_named):
    lab = boot_named(NamedKraftLab, combined=True)
    cluster = f"--bootstrap-server={lab.named_bootstrap}"
    slow_down_look_ups(lab)

    health = lab.run(cluster, "--health")
    assert health.exit_code == 0, health.output
    assert "WARNING" not in health.output
    assert_complete_roll(lab, lab.run(cluster, *ROLL, "--broker-ids=2"), [2])


def test_slow_name_server_changes_nothing_with_zookeeper_and_jmxproxy(boot_named, tmp_path):
    lab = boot_named(NamedLab)
    names = [f"zookeeper{number}.{DOMAIN}" for number in (1, 2, 3)]
    lab.network.publish(dict.fromkeys(names, [lab.ensemble[0].address]))
    slow_down_look_ups(lab)
    # otherwise, the tool could fall back to the listener that is advertised by address
    env = behind_a_firewall(lab, tmp_path, [PORT, NAMED_PORT, JMXPROXY_PORT, SSH_PORT])

    result = lab.run(f"--zookeeper={names[0]}{CHROOT}", *ROLL, "--broker-ids=2", env=env)
    assert "[kafka-protocol-unavailable]" not in result.output
    assert name_of(lab.hosts[1]) in result.output
    assert_complete_roll(lab, result, [2])

    health = lab.run(f"--zookeeper={','.join(names)}{CHROOT}", "--health")
    assert health.exit_code == 0, health.output
    assert "WARNING" not in health.output


def test_new_address_of_a_stopped_broker_is_used_despite_a_slow_name_server(boot_named):
    lab = boot_named(NamedLab)
    host = lab.hosts[1]
    old_address = "127.1.0.2"
    lab.network.add_alias(old_address, host.address)
    lab.network.publish({name_of(host): [old_address]})
    slow_down_look_ups(lab)
    host.service.start_mode = ["fail", "normal"]  # the address changes before the second attempt

    run = lab.launch(f"--zookeeper={lab.zookeeper}", *ROLL, "--broker-ids=2")
    wait_for("the first start has failed", lambda: host.call_times(START), 2 * STEP_TIMEOUT)
    time.sleep(2)
    lab.network.publish({name_of(host): [host.address]})
    lab.network.silence(old_address)
    result = run.finish(timeout=150)  # the guard would need 4 minutes

    assert_complete_roll(lab, result, [2])
    assert len(host.call_times(START)) == 2


def test_rotation_of_the_name_server_gets_past_an_address_that_never_answers(boot_named):
    """The bootstrap name and the bastion's name have the same three addresses."""
    lab = boot_named(NamedKraftLab, combined=True)
    name = f"gateway.{DOMAIN}"
    host = lab.hosts[0]
    useless, *working = (f"127.1.0.{number}" for number in (1, 2, 3))
    for address in working:
        lab.network.add_alias(address, host.address)
    config = lab.home / ".ssh/config"
    jump = f"Host kafka*\n  ProxyJump {name}\n  HostName {host.address}\n"
    config.write_text(jump + config.read_text())
    keys = [known_hosts_line(known, host.sshd.host_key) for known in (name, host.address)]
    config.with_name("known_hosts").write_text("".join(keys))
    log_in = [*lab.launcher, sys.executable, "-c", LOG_IN_SIX_TIMES, name_of(host)]
    wait = (f"--bootstrap-server={name}:{NAMED_PORT}", "--wait-healthy", *ROLL[1:3])
    accepted = []

    with (
        listening(accepted.append, useless, NAMED_PORT),
        listening(accepted.append, useless, SSH_PORT),
    ):
        lab.network.publish({name: [useless]})  # so that each run begins with that address
        run = lab.launch(*wait, "--unhealthy-time-limit=60")
        wait_for("the run has connected", lambda: accepted, STEP_TIMEOUT)
        lab.network.publish({name: [useless, *working]})
        health = run.finish(ROLL_TIMEOUT)
        assert health.exit_code == 0, health.output

        lab.network.publish({name: [useless]})
        with subprocess.Popen(log_in, env=lab.env, stdout=subprocess.PIPE, text=True) as logins:
            assert logins.stdout.readline() == "failed\n"
            lab.network.publish({name: [useless, *working]})
            assert logins.stdout.read().count("logged in") >= 2


def test_roll_outlasts_a_name_server_whose_substitute_does_not_know_the_names(boot_named):
    lab = boot_named(NamedKraftLab, combined=True)
    lab.network.add_public_name_server()
    host = lab.hosts[1]
    host.service.hold = START
    run = lab.launch(f"--bootstrap-server={lab.named_bootstrap}", *ROLL, "--broker-ids=2")
    wait_for_call(host, START)

    lab.network.silence(NAME_SERVER)
    with pytest.raises(OSError, match="exit code 2"):  # by now, the run has had such answers too
        lab.network.time_look_up(name_of(host))
    time.sleep(3)
    host.service.hold = None

    assert_complete_roll(lab, run.finish(ROLL_TIMEOUT), [2])


def test_one_name_for_the_ensemble_fails_over_between_its_addresses(boot_named):
    """Three relays to the real server stand in for the servers of an ensemble."""
    lab = boot_named(NamedLab)
    host = lab.hosts[0]
    cluster = f"--zookeeper={ENSEMBLE}{CHROOT}"
    relays = {f"127.1.0.{number}": Relay((lab.ensemble[0].address, PORT)) for number in (1, 2, 3)}
    lab.network.publish({ENSEMBLE: list(relays)})
    with ExitStack() as stack:
        for address, relay in relays.items():
            stack.enter_context(listening(relay.serve, address, PORT))
        host.service.hold = START
        run = lab.launch(cluster, *ROLL, "--broker-ids=1")
        wait_for_call(host, START)
        lock = lab.client.get_children(LOCK)
        (in_use,) = [address for address, relay in relays.items() if relay.connection_count]

        lab.network.silence(in_use)
        time.sleep(15)  # by now, a session of 10 s would have expired
        assert lab.client.get_children(LOCK) == lock != []
        host.service.hold = None
        assert_complete_roll(lab, run.finish(ROLL_TIMEOUT), [1])

        for _ in range(6):  # the order of the addresses is random
            health = lab.run(cluster, "--health")
            assert health.exit_code == 0, health.output


@pytest.mark.parametrize("dropped", ["IPv6", "IPv4"])
def test_dropped_address_family_adds_little_downtime(boot_named, dropped):
    """Without metrics, each check of the stopped broker tries its listener at both addresses."""
    lab = boot_named(NamedKraftLab, combined=True, has_ipv6=dropped == "IPv4")
    host = lab.hosts[1]
    arguments = (f"--bootstrap-server={lab.named_bootstrap}", *ROLL, "--broker-ids=2")
    sound = lab.run(*arguments)
    assert_complete_roll(lab, sound, [2])
    usual_s = downtime_s(host)
    lab.reset()

    for node in lab.hosts:
        silent = f"fd98::{node.id}" if dropped == "IPv6" else f"127.1.0.{node.id}"
        lab.network.publish({name_of(node): [node.address, silent]})
        lab.network.silence(silent)
    result = lab.run(*arguments)

    assert_complete_roll(lab, result, [2])
    print(f"from the stop to the start: {downtime_s(host):.1f} s, instead of {usual_s:.1f} s")
    print(f"the whole run: {result.seconds:.0f} s, instead of {sound.seconds:.0f} s")
    assert downtime_s(host) < usual_s + 10  # a timeout for the silent address would add 15 s


def test_kafka_tls_listener_may_be_advertised_with_a_trailing_dot(boot_named):
    lab = boot_named(NamedKraftLab, combined=True)
    acls = [
        (ResourceType.CLUSTER, "kafka-cluster", ACLOperation.ALL),
        (ResourceType.TOPIC, "*", ACLOperation.ALL),
        (ResourceType.GROUP, "*", ACLOperation.ALL),
    ]
    lab.add_user("operator", "secret", acls)
    properties = f"--command-config={lab.client_properties('operator', 'secret')}"
    cluster = f"--bootstrap-server={name_of(lab.hosts[0])}.:{SECURE_PORT}"

    assert_complete_roll(lab, lab.run(cluster, properties, *ROLL, "--broker-ids=2"), [2])

    lab.network.publish({f"other.{DOMAIN}": [lab.hosts[0].address]})
    other = lab.run(f"--bootstrap-server=other.{DOMAIN}.:{SECURE_PORT}", properties, "--health")
    assert "does not match the host name" in other.output


def test_zookeeper_tls_works_with_a_trailing_dot(boot_named):
    lab = boot_named(NamedLab)
    server = lab.ensemble[0]
    lab.network.publish({ENSEMBLE: [server.address]})
    lab.authority.issue(f"zookeeper-{server.address}", ENSEMBLE)  # replaces its key store
    server.stop()
    server.start()
    lab.wait_healthy()

    health = lab.run(
        f"--zookeeper={ENSEMBLE}.:{ZOOKEEPER_TLS_PORT}{CHROOT}",
        f"--zookeeper-ca={lab.authority.file}",
        f"--zookeeper-cert={lab.authority.issue('client')}",
        "--wait-healthy",
        *ROLL[1:],
    )

    assert health.exit_code == 0, health.output


def test_ipv6_only_cluster_is_rolled_and_resumed(boot_named):
    lab = boot_named(LiteralKraftLab, has_ipv6=True, controllers=1)
    cluster = f"--bootstrap-server={lab.bootstrap}"
    nodes = ("--roles=all", "--allow-downtime", *CONTROLLER_COMMANDS)

    canary = lab.run(cluster, *ROLL, *nodes, "--canary=1", AS_JSON)
    assert canary.exit_code == ExitCode.ENDED_EARLY, canary.output
    resumed = run_printed_command(report_of(canary).resume, lab.env)

    assert resumed.exit_code == 0, resumed.output
    assert lab.observer.nodes_with_new_pid() == [1, 2, 3, 101]
    assert sum(call.endswith(" stop") for call in lab.service_calls()) == 4
