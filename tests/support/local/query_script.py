"""Run look.sh in real shells, and build samples of its output."""

import os
import shlex
import shutil
import subprocess
from collections.abc import Sequence

from kafka_rolling_restart.hosts.facts import SCRIPT, query_script

BOOT_ID = "5f2c7a1e-8f1b-4d0c-9f0e-0a3f1d6f2b11"
INVOCATION = "1b0e4e0c2a8a4a7c8a5b1f8e6b7d3c21"
HEAD = [
    "clock 1764036000",
    "self 9001 (sh) S 9000 9001 9001 0 -1 4194304 97 0 0 0 0 0 0 0 20 0 1 0 500000 2617344 230 "
    "18446744073709551615 1 1 0 0 0 0 0 0",
    f"boot {BOOT_ID}",
    "ticks 100",
]
INIT_PROCESS = ["init 1 (systemd) S 0 1 1 0 -1 4194560 9 8 7 6 5 4 3 2 20 0 1 0 3 170000000 3000"]

CGROUP = "/system.slice/kafka.service"
JAVA_TEMPLATE = """\
java {pid} {status} {length}
stat {pid} (java) {state} {parent} {pid} {pid} 0 -1 {flags} 1 2 3 4 5 6 7 8 20 0 {threads} 0 \
{ticks} 70 9 18446744073709551615 1 1 0 0 0 {pending} 0 4096 16796879 0 0 0 17 1
cgroup {group}
file {file}"""
JAVA_DEFAULTS = {
    "status": 0,
    "length": 9137,
    "state": "S",
    "parent": 1,
    "flags": 1077944320,
    "threads": 90,
    "ticks": 300000,
    "pending": 0,
    "group": CGROUP,
    "file": "/etc/kafka/server.properties",
}
# The output of `systemctl show` in systemd 252.
UNIT_TEMPLATE = """\
Restart on-failure
TimeoutStopUSec 1min 30s
NRestarts 2
ExecStart {{ path={program}
InvocationID {invocation}
MainPID {main}
ControlGroup {group}
Id kafka.service
LoadState loaded
ActiveState {active}
SubState {sub}
ExecMainStartTimestampMonotonic {began}"""
PROGRAM = "/opt/kafka/bin/kafka-server-start.sh"


def java_lines(
    pid: int, *, settings: Sequence[str] = (), stopping: str = "", **overrides: object
) -> list[str]:
    lines = JAVA_TEMPLATE.format(**{**JAVA_DEFAULTS, **overrides, "pid": pid}).splitlines()
    lines += [f"set {line}" for line in settings]
    return [*lines, f"stopping {stopping}"] if stopping else lines


def unit_lines(
    active: str = "active", sub: str = "running", main: int = 812, name: str = "", **overrides: str
) -> list[str]:
    """Return the output lines for a unit, including its main process if ``name`` is given."""
    defaults = {"program": PROGRAM, "invocation": INVOCATION, "began": "3000150000"}
    group = "" if active == "inactive" else CGROUP
    values = {**defaults, **overrides, "active": active, "sub": sub, "main": main, "group": group}
    lines = UNIT_TEMPLATE.format(**values).splitlines()
    return [*lines, f"main {name}"] if name else lines


def query_output(
    *parts: list[str], is_complete: bool = True, sees_all_processes: bool = True
) -> str:
    lines = [
        *HEAD,
        *(INIT_PROCESS if sees_all_processes else []),
        *(line for part in parts for line in part),
    ]
    return "\n".join([*lines, "end"] if is_complete else lines)


SHELLS = [
    shell
    for name in ("sh", "dash", "bash", "zsh", "ksh", "busybox", "fish", "csh", "tcsh")
    if (shell := shutil.which(name)) is not None
    and not (name == "dash" and os.path.realpath(shell) == os.path.realpath("/bin/sh"))
]


def run_query(shell: str, name: str, *arguments: object, path: str = "") -> str:
    """Run a look.sh query on this machine. ``path`` is prepended to PATH."""
    return run_in_shell(shell, f"sh -s {name}", isolated_script(name, *arguments), path)


def isolated_script(name: str, *arguments: object) -> str:
    """Return the script of a query that ignores this machine's systemd, and each Java that happens
    to be installed here."""
    script = query_script(name, *arguments).replace(" /usr/lib/jvm/*/bin/java /opt/*/bin/java", "")
    return f"export DBUS_SYSTEM_BUS_ADDRESS=unix:path=/dev/null\n{script}"


def read_settings(text: str, arguments: Sequence[str] = ()) -> str:
    """Return a host's response about a node with this properties file and these arguments."""
    variables = {"text": text.rstrip("\n"), "arguments": "\n".join(arguments)}
    assignments = " ".join(f"{name}={shlex.quote(value)}" for name, value in variables.items())
    return run_in_shell("sh", "sh -s", f"{SCRIPT}\n{assignments}\nanswer say_set_lines\n")


def run_in_shell(shell: str, line: str, script: str, path: str = "") -> str:
    """Run a command line through the user's login shell, as sshd does."""
    shell_command = [shell, "sh", "-c"] if shell.endswith("busybox") else [shell, "-c"]
    process = subprocess.run(
        [*shell_command, line],
        input=script,
        env={**os.environ, "PATH": f"{path}:{os.environ['PATH']}"},
        capture_output=True,
        encoding="utf-8",
        timeout=30,
        check=True,
        cwd="/",
    )
    assert process.stderr == ""
    return process.stdout
