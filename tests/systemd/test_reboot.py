"""Hosts that are rebooted while their brokers are stopped."""

from contextlib import ExitStack

from tests.support.clusters.systemd_runs import BOOT_ID, temporarily_edited

from .fleet import Fleet
from .rootfs import OPERATOR

FULL_SUDO = f"{OPERATOR} ALL=(root) NOPASSWD: ALL\n"


def test_each_host_reboots_once_and_its_broker_comes_back(fleet: Fleet) -> None:
    """Kafka's unit is enabled on host 1 only, so systemd starts that broker at boot. On the other
    two hosts, the tool has to start the broker after the reboot."""
    old_boot_ids = {system.run(f"cat {BOOT_ID}") for system in fleet.systems.values()}
    fleet.systems[1].run("systemctl enable --quiet kafka")

    with ExitStack() as stack:
        for system in fleet.systems.values():
            stack.enter_context(
                temporarily_edited(system.root / "etc/sudoers.d/ops", lambda _text: FULL_SUDO)
            )
        port_monitor = stack.enter_context(fleet.port_monitor())
        result = fleet.roll_with_reboots()

    assert result.exit_code == 0, result.output
    assert result.output.count("the host rebooted") == 3
    assert port_monitor.max_down_at_once() == 1
    new_boot_ids = {system.run(f"cat {BOOT_ID}") for system in fleet.systems.values()}
    # Each of the three hosts has an old boot id and a different new one.
    assert len(old_boot_ids | new_boot_ids) == 6
