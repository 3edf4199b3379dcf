"""Real sudo, with a shell startup file that prints errors, or with a required password."""

import pytest

from tests.support.clusters.systemd_runs import changed

from .fleet import Fleet
from .rootfs import OPERATOR

STOP = "/usr/sbin/service kafka stop"
ONLY_STOP_IS_FREE = f"{OPERATOR} ALL=(ALL) ALL\n{OPERATOR} ALL=(root) NOPASSWD: {STOP}\n"
NO_TTY = f"Defaults requiretty\n{OPERATOR} ALL=(root) NOPASSWD: ALL\n"


@pytest.mark.parametrize(
    ("sudoers", "code", "said"),
    [
        (ONLY_STOP_IS_FREE, "sudo-asks-password", "`sudo -n service kafka start` is allowed, but"),
        (NO_TTY, "sudo-needs-terminal", "you must have a tty to run sudo"),
    ],
    ids=["only the start asks", "requiretty"],
)
def test_a_host_whose_sudo_would_not_start_the_broker_again_is_refused(
    fleet: Fleet, sudoers: str, code: str, said: str
) -> None:
    root = fleet.nodes[2].system.root
    with (
        changed(root / "etc/sudoers.d/ops", lambda _text: sudoers),
        changed(root / f"home/{OPERATOR}/.bashrc", lambda _text: "RED=$(TERM= tput setaf 1)\n"),
    ):
        finished = fleet.roll("--broker-ids", "2", "--dry-run")
    assert finished.exit_code == 3, finished.output
    (problem,) = [line for line in finished.stderr.splitlines() if f"[{code}]" in line]
    assert said in problem


def test_passwords_for_ssh_and_sudo_restart_a_broker_and_are_not_shown(fleet: Fleet) -> None:
    node, password = fleet.nodes[2], "correct horse"
    node.system.run(f"echo '{OPERATOR}:{password}' | chpasswd")
    root = node.system.root
    env = {f"KAFKA_ROLLING_RESTART_{name}_PASSWORD": password for name in ("SSH", "SUDO")}
    with (
        changed(root / "etc/sudoers.d/ops", lambda _text: f"{OPERATOR} ALL=(root) ALL\n"),
        changed(root / f"home/{OPERATOR}/.ssh/authorized_keys", lambda _text: ""),
    ):
        finished = fleet.roll("--broker-ids", "2", "-vv", env=env)
    assert finished.exit_code == 0, finished.output
    assert password not in finished.output
