"""A roll keeps its lock if the ZooKeeper server that it uses falls silent during a restart."""

import time
from contextlib import ExitStack

import pytest

from tests.support.clusters.lab_rolls import ROLL_TIMEOUT, STEP_TIMEOUT, wait_for_call
from tests.support.fakes.sockets import Relay, listening

from .daemon import wait_for
from .lab import LOCK
from .zookeeper import CHROOT, PORT, SECURE_PORT

ARGUMENTS = ("--no-confirm", "--metrics=none", "--check-interval=0.5", "--check-count=2")
START = "service kafka start"


@pytest.mark.parametrize("route", ["plain", "TLS", "SSH"])
def test_lock_survives_a_silent_server(lab, route):
    """Two relays to the real server stand in for the servers of an ensemble."""
    host = lab.hosts[0]
    address = lab.ensemble[0].address
    relays = [Relay((address, SECURE_PORT if route == "TLS" else PORT)) for _ in range(2)]
    options = []
    if route == "TLS":
        options += ["--zookeeper-tls", f"--zookeeper-ca={lab.authority.file}"]
        options += [f"--zookeeper-cert={lab.authority.issue('client')}"]
    elif route == "SSH":
        options += ["--over-ssh"]
        address = lab.hosts[1].address  # it has an sshd
    with ExitStack() as stack:
        ports = [stack.enter_context(listening(relay.serve, address)) for relay in relays]
        servers = ",".join(f"{address}:{port}" for port in ports)
        host.service.hold = START
        run = lab.launch(*ARGUMENTS, *options, f"--zookeeper={servers}{CHROOT}", "--broker-ids=1")
        wait_for_call(host, START)
        lock = lab.client.get_children(LOCK)
        spare, in_use = sorted(relays, key=lambda relay: relay.connection_count)

        in_use.forwarding.clear()
        silent_at = time.monotonic()
        wait_for("the run uses the other server", lambda: spare.connection_count, STEP_TIMEOUT)
        print(f"the failover took {time.monotonic() - silent_at:.1f} s")
        time.sleep(6)  # by now, a session of 10 s would have expired
        lock_after_failover = lab.client.get_children(LOCK)
        host.service.hold = None
        result = run.finish(ROLL_TIMEOUT)

    assert len(lock) == 1
    assert lock_after_failover == lock
    assert result.exit_code == 0, result.output
