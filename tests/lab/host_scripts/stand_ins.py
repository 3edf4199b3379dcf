"""Stand-ins for the programs that the tool runs on a host, one function per program.

All lab hosts share one machine, so the `LAB_HOST` environment variable identifies the host of a
process. sshd sets it for SSH sessions, and the launcher sets it for the JVM.
"""

import fcntl
import os
import shutil
import signal
import sys
import time
import uuid
from pathlib import Path

from . import host, process

INIT_D = "init.d"  # a directory with one file per service name
BOOT_ID = "boot_id"
STOP_TIMEOUT = 120.0  # s


def service(arguments: list[str]) -> int:
    """Start or stop Kafka, subject to the host's faults, and return the exit code."""
    host.record("service", arguments)
    directory = host.directory()
    name, verb = [*arguments, "", ""][:2]
    if not (directory / INIT_D / name).is_file() or verb not in ("start", "stop"):
        print(f"service: unrecognized: {' '.join(arguments)}", file=sys.stderr)
        return 1
    mode = host.fault(f"{verb}_mode", "normal")
    if mode == "fail":
        print(f"Failed to {verb} kafka.service: the lab wants it so", file=sys.stderr)
        return 1
    if mode == "stuck":
        host.hang()
        return 0
    return start(directory, mode) if verb == "start" else stop(directory, mode)


def start(directory: Path, mode: str) -> int:
    time.sleep(float(host.fault("start_takes", "0")))
    if not process.launch(
        directory, process.CRASHING_LAUNCH_SCRIPT if mode == "dies" else process.LAUNCH_SCRIPT
    ):
        print("kafka is already running")
    if mode == "hang":
        host.hang()
    return 0


def stop(directory: Path, mode: str) -> int:
    pid = process.send(directory, signal.SIGKILL if mode == "abrupt" else signal.SIGTERM)
    if mode == "hang":
        host.hang()
    if mode != "normal" or pid is None:
        return 0
    return 0 if process.wait_gone(directory, pid, STOP_TIMEOUT) else 1


def reboot(arguments: list[str]) -> int:
    """Simulate a reboot by changing the host's boot id. No process is stopped or started."""
    host.record("reboot", arguments)
    mode = host.fault("reboot_mode", "normal")
    if mode == "fail":
        print("Failed to reboot system: the lab wants it so", file=sys.stderr)
        return 1
    if mode == "normal":
        (host.directory() / BOOT_ID).write_text(f"{uuid.uuid4()}\n")
    return 0


def id(arguments: list[str]) -> int:
    """Log the call, so that tests can detect the preflight, and run the real `id`."""
    host.record("id", arguments)
    host.run_real("id", arguments)


def sudo(arguments: list[str]) -> int:
    """Run or list a command as the current user, without a password, so tests do not need root."""
    host.record("sudo", arguments)
    command_index = next(
        (index for index, argument in enumerate(arguments) if not argument.startswith("-")), None
    )
    command = [] if command_index is None else arguments[command_index:]
    options = arguments[:command_index]
    program = shutil.which(command[0]) if command else None
    if "-ll" in options:
        print("\nSudoers entry:\n    Options: !authenticate\n    Commands:\n\tALL")
    elif "-l" in options and program:
        print(" ".join([program, *command[1:]]))
    elif program:
        os.execv(program, command)
    return 1 if command and not program else 0


def sh(arguments: list[str]) -> int:
    """Run a host query (the stdin of `sh -s`) in the real shell, after rewriting it to see only
    this host's processes, boot id and init scripts."""
    directory = host.directory()
    host_processes = [
        f"/proc/{pid}" for pid in os.listdir("/proc") if pid.isdigit() and is_on_this_host(pid)
    ]
    script = sys.stdin.read()
    for suffix in ("/cmdline", ""):
        script = script.replace(
            f"/proc/[0-9]*{suffix}", " ".join(path + suffix for path in host_processes)
        )
    script = script.replace("/proc/sys/kernel/random/boot_id", str(directory / BOOT_ID))
    script = script.replace("/etc/init.d", str(directory / INIT_D))
    if not host.fault("reads_configuration"):  # a JVM per check is costly on one shared machine
        script = script.replace('$(run_check "$java" "$@")', "'check_begun\ncheck_finished'")
    read, write = os.pipe()
    fcntl.fcntl(write, fcntl.F_SETPIPE_SZ, len(script) * 2)
    os.write(write, script.encode())
    os.close(write)
    os.dup2(read, sys.stdin.fileno())
    host.run_real("sh", arguments)


def is_on_this_host(pid: str) -> bool:
    try:
        environment = Path(f"/proc/{pid}/environ").read_bytes().split(b"\0")
    except OSError:
        return False  # the process has exited, or belongs to another user
    return f"LAB_HOST={host.directory()}".encode() in environment
