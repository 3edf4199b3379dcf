"""Run the commands from README.rst and docs/ in a shell, against a real cluster."""

import json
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

CRON = re.compile(r"(?:[\d*]+ +){5}")
README = [
    line for block in manual.literal_blocks(manual.README.read_text()) for line in block if line
]
COMMANDS = [line for line in README if "kafka-rolling-restart -" in line]
(KRAFT,) = [line for line in COMMANDS if "--bootstrap-server" in line]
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

    def __init__(self, lab: BaseLab, folder: Path) -> None:
        self.folder = folder
        self._lab = lab
        self._installed = lab.home / ".local" / "bin"
        self._installed.mkdir(parents=True, exist_ok=True)
        self.replace_tool(SHIM)
        self.add("ssh", SSH)

    def add(self, name: str, text: str) -> None:
        write_program(self.folder / name, text)

    def replace_tool(self, text: str) -> None:
        write_program(self._installed / "kafka-rolling-restart", text)

    def run(self, command: str) -> subprocess.CompletedProcess[str]:
        """Run a documented command line, with the lab's addresses in place of the examples."""
        cluster = self._lab.zookeeper if isinstance(self._lab, Lab) else ""
        here = CRON.sub("", command).replace("-t main", "--bootstrap-server kafka1:9092")
        here = re.sub("kafka1:9092(,kafka2:9092)?", ",".join(self._lab.broker_list), here)
        here = here.replace("zk1:2181,zk2:2181,zk3:2181/kafka", cluster)
        return subprocess.run(
            f"export PATH=~/.local/bin:$PATH\n{here}",
            shell=True,
            cwd=self.folder,
            env={**self._lab.env, "PATH": f"{self.folder}:{self._lab.env['PATH']}"},
            stdin=subprocess.DEVNULL,
            capture_output=True,
            text=True,
            timeout=RUN_TIMEOUT,
        )


def write_program(path: Path, text: str) -> None:
    path.write_text(text)
    path.chmod(0o755)


def block(after: str) -> str:
    text = manual.everything().partition(after)[2]
    return "\n".join(next(manual.literal_blocks("::\n" + text.partition("::\n")[2])))


@pytest.fixture
def shell(kraft_lab: KraftLab, tmp_path: Path) -> Shell:
    (tmp_path / "upgrade.py").write_text(block("``upgrade.py``"))
    apt = f'#!/bin/sh\necho "$@" >> {kraft_lab.directory}/apt.log\n'
    write_program(kraft_lab.bin / "apt-get", apt)
    return Shell(kraft_lab, tmp_path)


def test_every_readme_command_passes_a_dry_run(kraft_lab: KraftLab, shell: Shell) -> None:
    table = manual.README.read_text().partition("restart only some")[2].partition("use other")[0]
    additions = re.findall("``(--.*)``", table)
    assert len(additions) > 5
    for addition in ("", *additions):
        done = shell.run(f"{KRAFT} {addition}")
        assert (done.returncode, done.stderr) == (0, ""), addition + done.stdout + done.stderr
        assert "nothing was touched" in done.stdout
    assert kraft_lab.observer.downs() == []


def test_documented_cron_line_rolls_silently_and_writes_its_report(
    kraft_lab: KraftLab, shell: Shell
) -> None:
    cron_lines = [line for line in manual.literal_lines() if CRON.match(line)]
    (line,) = [line for line in cron_lines if line.endswith("--report ~/kafka-roll.json")]
    done = shell.run(line)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert kraft_lab.observer.restarted() == [1, 2, 3]
    assert '"status": 0' in (kraft_lab.home / "kafka-roll.json").read_text()


def test_the_upgrade_of_the_manual_installs_the_package_on_each_stopped_broker(
    kraft_lab: KraftLab, shell: Shell
) -> None:
    line = block("2. Upgrade the brokers.").partition("\n\n")[0]
    smoke_test = f'#!/bin/sh\necho "tested $1" >> {kraft_lab.directory}/apt.log\n'
    write_program(kraft_lab.bin / "smoke-test", smoke_test)
    done = shell.run(line.replace("--canary 1", "--no-confirm"))
    assert done.returncode == 0, done.stdout + done.stderr
    installed = (
        "install -y --download-only kafka=VERSION\n"
        "install -y -o Dpkg::Options::=--force-confold kafka=VERSION\n"
    )
    expected = "".join(f"{installed}tested {address}\n" for address in kraft_lab.broker_list)
    assert (kraft_lab.directory / "apt.log").read_text() == expected
    assert kraft_lab.observer.restarted() == [1, 2, 3]


def test_the_task_of_the_docs_runs_on_each_stopped_broker(
    kraft_lab: KraftLab, shell: Shell
) -> None:
    at = ",".join(kraft_lab.broker_list)
    line = f"kafka-rolling-restart --bootstrap-server {at} --task upgrade --task-args '--to 4.1.1'"
    done = shell.run(f"{line} --no-confirm")
    assert done.returncode == 0, done.stdout + done.stderr
    told = (shell.folder / "ssh.log").read_text().splitlines()
    hosts = [host.address for host in kraft_lab.hosts]
    install = "apt-get install -y -o Dpkg::Options::=--force-confold kafka=4.1.1"
    assert told == [f"-n {host} sudo {install}" for host in hosts]
    assert kraft_lab.observer.restarted() == [1, 2, 3]


def test_the_cron_line_pages_only_for_an_outage(shell: Shell) -> None:
    (line,) = [line for line in manual.literal_lines() if "logger -p" in line]
    shell.add("logger", '#!/bin/sh\necho "$@"\n')

    def pages_for(status: int, code: str) -> bool:
        report = f"echo '{json.dumps({'code': code}, indent=2)}' > ~/kafka-roll.json"
        shell.replace_tool(f"#!/bin/sh\n{report}\nexit {status}\n")
        return "Kafka: outage" in shell.run(line).stdout

    statuses = (0, 1, 2, 3, 4, 5, 6, 130, 137)
    assert [status for status in statuses if pages_for(status, "other")] == [1, 5, 137]
    assert pages_for(4, "clients-stalled") and pages_for(3, "clients-stalled")


def test_dry_run_over_zookeeper_touches_nothing(lab: Lab, tmp_path: Path) -> None:
    (line,) = [command for command in COMMANDS if "--zookeeper" in command]
    done = Shell(lab, tmp_path).run(line)
    assert done.returncode == 0, done.stdout + done.stderr
    assert "3 brokers would be restarted; nothing was touched" in done.stdout
    assert lab.observer.downs() == []


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Copy the source tree, because pip builds inside the directory that it installs from."""
    folder = tmp_path / "checkout"
    ignore = shutil.ignore_patterns(".*", "build", "tests", "__pycache__")
    return shutil.copytree(manual.ROOT, folder, ignore=ignore)


def test_documented_install_puts_the_command_on_the_path(checkout: Path) -> None:
    install, path = block("A plain virtual environment").splitlines()[:2]
    typed = f"{install}\n{path}\ncommand -v kafka-rolling-restart\nkafka-rolling-restart --version"
    environment = {**os.environ, "HOME": str(checkout.parent)}
    done = subprocess.run(
        typed, shell=True, cwd=checkout, env=environment, capture_output=True, text=True
    )
    assert done.returncode == 0, done.stderr
    assert f"\n{checkout.parent}/rolling-restart/bin/kafka-rolling-restart\n" in done.stdout
