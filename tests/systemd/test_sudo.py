"""Real sudo, with a shell startup file that prints errors, or with a required password."""

import pytest

from tests.support.clusters.systemd_runs import temporarily_edited

from ..lab.command import ExitCode
from .fleet import Fleet
from .rootfs import OPERATOR

STOP = "/usr/sbin/service kafka stop"
NOPASSWD_ONLY_FOR_STOP = f"{OPERATOR} ALL=(ALL) ALL\n{OPERATOR} ALL=(root) NOPASSWD: {STOP}\n"
REQUIRE_TTY = f"Defaults requiretty\n{OPERATOR} ALL=(root) NOPASSWD: ALL\n"


@pytest.mark.parametrize(
    ("sudoers", "code", "expected_error"),
    [
        (
            NOPASSWD_ONLY_FOR_STOP,
            "sudo-asks-password",
            "`sudo -n service kafka start` is allowed, but",
        ),
        (REQUIRE_TTY, "sudo-needs-terminal", "you must have a tty to run sudo"),
    ],
    ids=["only the start needs a password", "requiretty"],
)
def test_roll_is_refused_if_sudo_would_reject_the_start_command(
    fleet: Fleet, sudoers: str, code: str, expected_error: str
) -> None:
    """sudo requires either a password or a terminal for the start command. The tool could not start
    the broker again, so it must refuse the roll and give the reason. The user's .bashrc prints an
    unrelated tput error, which must not hide that reason."""
    root = fleet.nodes[2].system.root

    with (
        temporarily_edited(root / "etc/sudoers.d/ops", lambda _text: sudoers),
        temporarily_edited(
            root / f"home/{OPERATOR}/.bashrc", lambda _text: "RED=$(TERM= tput setaf 1)\n"
        ),
    ):
        result = fleet.roll("--broker-ids", "2", "--dry-run")

    assert result.exit_code == ExitCode.REFUSED, result.output
    (problem,) = [line for line in result.stderr.splitlines() if f"[{code}]" in line]
    assert expected_error in problem


def test_ssh_and_sudo_passwords_are_used_but_never_printed(fleet: Fleet) -> None:
    """No key is authorized and sudoers lacks NOPASSWD, so the roll needs both passwords."""
    node = fleet.nodes[2]
    password = "correct horse"
    node.system.run(f"echo '{OPERATOR}:{password}' | chpasswd")
    root = node.system.root
    env = {f"KAFKA_ROLLING_RESTART_{name}_PASSWORD": password for name in ("SSH", "SUDO")}

    with (
        temporarily_edited(
            root / "etc/sudoers.d/ops", lambda _text: f"{OPERATOR} ALL=(root) ALL\n"
        ),
        temporarily_edited(root / f"home/{OPERATOR}/.ssh/authorized_keys", lambda _text: ""),
    ):
        result = fleet.roll("--broker-ids", "2", "-vv", env=env)

    assert result.exit_code == 0, result.output
    assert password not in result.output
