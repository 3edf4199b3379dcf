"""Run the commands from README.rst and docs/ in a shell, against a real cluster."""

import os
import re
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.readers import manual

from .base import BaseLab
from .command import MODULE, RUN_TIMEOUT
from .kraft import KraftLab
from .lab import Lab

README = [
    line for block in manual.literal_blocks(manual.README.read_text()) for line in block if line
]
COMMANDS = [line for line in README if "kafka-rolling-restart -" in line]
(KRAFT_COMMAND,) = [line for line in COMMANDS if "--bootstrap-server" in line]
SHIM = f"""#!/bin/sh
case " $* " in *" --dry-run "*) exec {sys.executable} -m {MODULE} "$@" ;; esac
exec {sys.executable} -m {MODULE} "$@" --check-interval 0.3 --check-count 2
"""
SSH = f"""#!/bin/sh
[ "$1" = -G ] && exec {shutil.which("ssh")} "$@"
echo "$*" >>ssh.log
"""


class Shell:
    """A user's shell, with the tool installed as in the README, and a fake ssh that logs calls."""

    def __init__(self, lab: BaseLab, directory: Path) -> None:
        self.directory = directory
        self._lab = lab
        self._installed = lab.home / ".local" / "bin"
        self._installed.mkdir(parents=True, exist_ok=True)
        self.replace_tool(SHIM)
        self.add_program("ssh", SSH)

    def add_program(self, name: str, text: str) -> None:
        write_program(self.directory / name, text)

    def replace_tool(self, text: str) -> None:
        write_program(self._installed / "kafka-rolling-restart", text)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a documented command line, with the lab's addresses in place of the examples."""
        cluster = self._lab.zookeeper if isinstance(self._lab, Lab) else ""
        lab_command = command.replace("-t main", "--bootstrap-server kafka1:9092")
        lab_command = re.sub(
            "kafka1:9092(,kafka2:9092)?", ",".join(self._lab.broker_list), lab_command
        )
        lab_command = lab_command.replace("zk1:2181,zk2:2181,zk3:2181/kafka", cluster)
        return subprocess.run(
            f"export PATH=~/.local/bin:$PATH\n{lab_command}",
            shell=True,
            cwd=self.directory,
            env={**self._lab.env, "PATH": f"{self.directory}:{self._lab.env['PATH']}"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=RUN_TIMEOUT,
        )


def write_program(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755)


def manual_block(after: str) -> str:
    text = manual.everything().partition(after)[2]
    assert text, f"the manual no longer says: {after}"
    return "\n".join(next(manual.literal_blocks("::\n" + text.partition("::\n")[2])))


# These are read at collection, so that .ci/run notices when the manual no longer has one of them.
UPGRADE_COMMAND = manual_block(after="2. Upgrade the brokers").partition("\n\n")[0]
UPGRADE_TASK = manual_block(after="``upgrade.py``")
INSTALLATION = manual_block(after="A plain virtual environment")


@pytest.fixture
def shell(kraft_lab: KraftLab, tmp_path: Path) -> Shell:
    (tmp_path / "upgrade.py").write_text(UPGRADE_TASK)
    apt = f'#!/bin/sh\necho "$@" >> {kraft_lab.directory}/apt.log\n'
    write_program(kraft_lab.bin / "apt-get", apt)
    return Shell(kraft_lab, tmp_path)


def test_every_readme_command_passes_a_dry_run(kraft_lab: KraftLab, shell: Shell) -> None:
    # The README has a table of options that can be added to KRAFT_COMMAND, its dry-run example. The
    # phrases "restart only some" and "use other" delimit the rows to test.
    from_first_row = manual.README.read_text().partition("restart only some")[2]
    table = from_first_row.partition("use other")[0]
    additions = re.findall("``(--.*)``", table)
    assert len(additions) > 5

    for addition in ("", *additions):
        result = shell.run(f"{KRAFT_COMMAND} {addition}")
        assert result.returncode == 0, addition + result.stdout + result.stderr
        assert result.stderr == "", addition + result.stdout + result.stderr
        assert "nothing was touched" in result.stdout

    assert kraft_lab.observer.downs() == []


def test_documented_cron_line_rolls_silently_and_writes_its_report(
    kraft_lab: KraftLab, shell: Shell
) -> None:
    (line,) = [
        job for job in manual.cron_jobs() if job.endswith("--quiet --report ~/kafka-roll.json")
    ]

    result = shell.run(line)

    assert result.returncode == 0
    assert result.stdout == ""
    assert result.stderr == ""
    assert kraft_lab.observer.restarted() == [1, 2, 3]
    assert '"status": 0' in (kraft_lab.home / "kafka-roll.json").read_text()


def test_documented_upgrade_installs_the_package_on_each_stopped_broker(
    kraft_lab: KraftLab, shell: Shell
) -> None:
    smoke_test = f'#!/bin/sh\necho "tested $1" >> {kraft_lab.directory}/apt.log\n'
    write_program(kraft_lab.bin / "smoke-test", smoke_test)

    result = shell.run(UPGRADE_COMMAND.replace("--canary 1", "--no-confirm"))

    assert result.returncode == 0, result.stdout + result.stderr

    apt_calls = (
        "install -y --download-only kafka=VERSION\n"
        "install -y -o Dpkg::Options::=--force-confold kafka=VERSION\n"
    )
    # The fixture's apt-get stub logs its arguments to the same file as the smoke test.
    expected_log = "".join(f"{apt_calls}tested {address}\n" for address in kraft_lab.broker_list)
    assert (kraft_lab.directory / "apt.log").read_text() == expected_log
    assert kraft_lab.observer.restarted() == [1, 2, 3]


def test_documented_task_runs_on_each_stopped_broker(kraft_lab: KraftLab, shell: Shell) -> None:
    """The fixture copies upgrade.py from the manual. That task runs apt-get through `ssh`, which is
    a stub here that logs its arguments to ssh.log."""
    bootstrap = ",".join(kraft_lab.broker_list)
    task_options = "--task upgrade --task-args '--to 4.1.1'"
    line = f"kafka-rolling-restart --bootstrap-server {bootstrap} {task_options}"

    result = shell.run(f"{line} --no-confirm")

    assert result.returncode == 0, result.stdout + result.stderr

    ssh_calls = (shell.directory / "ssh.log").read_text().splitlines()
    hosts = [host.address for host in kraft_lab.hosts]
    install = "apt-get install -y -o Dpkg::Options::=--force-confold kafka=4.1.1"
    assert ssh_calls == [f"-n {host} sudo {install}" for host in hosts]
    assert kraft_lab.observer.restarted() == [1, 2, 3]


def test_dry_run_over_zookeeper_touches_nothing(lab: Lab, tmp_path: Path) -> None:
    (line,) = [command for command in COMMANDS if "--zookeeper" in command]

    result = Shell(lab, tmp_path).run(line)

    assert result.returncode == 0, result.stdout + result.stderr
    assert "3 brokers would be restarted; nothing was touched" in result.stdout
    assert lab.observer.downs() == []


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Copy the source tree, because pip builds inside the directory that it installs from."""
    directory = tmp_path / "checkout"
    ignore = shutil.ignore_patterns(".*", "build", "tests", "__pycache__")
    return shutil.copytree(manual.ROOT, directory, ignore=ignore)


def test_documented_install_puts_the_command_on_the_path(checkout: Path) -> None:
    install, extend_path = INSTALLATION.splitlines()[:2]
    script = "\n".join(
        [
            install,
            extend_path,
            "command -v kafka-rolling-restart",
            "kafka-rolling-restart --version",
        ]
    )
    environment = {**os.environ, "HOME": str(checkout.parent)}

    result = subprocess.run(
        script, shell=True, cwd=checkout, env=environment, capture_output=True, text=True
    )

    assert result.returncode == 0, result.stderr
    assert f"\n{checkout.parent}/rolling-restart/bin/kafka-rolling-restart\n" in result.stdout
