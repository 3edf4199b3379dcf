"""Hosts that are rebooted while their brokers are stopped."""

import time
from contextlib import ExitStack

from tests.support.clusters.systemd_runs import BOOT_ID, changed

from .fleet import QUICK_CHECKS, Fleet
from .rootfs import OPERATOR

ALL = f"{OPERATOR} ALL=(root) NOPASSWD: ALL\n"


def test_each_host_boots_once_and_its_broker_comes_back(fleet: Fleet) -> None:
    """The unit is enabled on the first host only, to cover both enabled and disabled units."""
    boots = {one.run(f"cat {BOOT_ID}") for one in fleet.systems.values()}
    fleet.systems[1].run("systemctl enable --quiet kafka")
    with ExitStack() as stack:
        for system in fleet.systems.values():
            stack.enter_context(changed(system.root / "etc/sudoers.d/ops", lambda _text: ALL))
        witness = stack.enter_context(fleet.witness())
        running = fleet.launch("--bootstrap-server", fleet.bootstrap, *QUICK_CHECKS, "--reboot")
        while running.is_running():
            for system in fleet.systems.values():
                system.boot_again()
            time.sleep(0.2)
        finished = running.finish(1)
    assert finished.exit_code == 0, finished.output
    assert finished.output.count("the host rebooted") == 3 and witness.most_down() == 1
    assert len(boots | {one.run(f"cat {BOOT_ID}") for one in fleet.systems.values()}) == 6
