"""What differs between Linux and macOS on the machine that runs the tool.

Where possible, a function tests for the feature that it needs, not for the name of the system. The
brokers' hosts are always Linux, and are handled in ``hosts/``.
"""

import os
import resource
import socket
import subprocess
import sys
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from tempfile import NamedTemporaryFile, TemporaryFile
from typing import BinaryIO

PROC = Path("/proc")
MACOS_MAX_OPEN_FILES = 10240  # macOS may reject a higher limit, although its hard limit is infinite
MACOS_TCP_RXT_CONNDROPTIME = 0x80  # from netinet/tcp.h; Python has no name for it
PS_TIMEOUT_S = 5.0


def seconds_including_sleep() -> float:
    """Return monotonic seconds that keep counting while the machine is suspended.

    `time.monotonic` stops then. Linux counts that time in CLOCK_BOOTTIME, and macOS in
    CLOCK_MONOTONIC.
    """
    return time.clock_gettime(getattr(time, "CLOCK_BOOTTIME", time.CLOCK_MONOTONIC))


def anonymous_file() -> BinaryIO:
    """Return an empty file without a name, in memory if possible: it may hold a private key, and
    the disk may be full. Raises `OSError`."""
    create_in_memory = getattr(os, "memfd_create", None)  # conda-forge's and uv's Pythons lack it
    if create_in_memory is not None:
        with suppress(OSError):
            return os.fdopen(create_in_memory("kafka-rolling-restart"), "w+b")
    with suppress(OSError):
        return TemporaryFile(dir="/dev/shm")
    return TemporaryFile()


@contextmanager
def private_path(content: bytes) -> Iterator[str]:
    """Yield a path with this content, which can be opened repeatedly, and only by this user.

    Without /proc, it is a temporary file that is removed after the block. macOS has /dev/fd, but
    every open of such a path shares one file offset.
    """
    descriptors = PROC / "self" / "fd"
    if descriptors.is_dir():
        with anonymous_file() as file:
            file.write(content)
            file.flush()
            yield str(descriptors / str(file.fileno()))
    else:
        with NamedTemporaryFile(prefix="kafka-rolling-restart-") as named_file:
            named_file.write(content)
            named_file.flush()
            yield named_file.name


def parents_of_processes() -> dict[int, int]:
    """Return the PID of each process's parent, as far as that can be found."""
    parents = {}
    if not (PROC / "self").exists():
        for line in _ps("-A", "-o", "pid=", "-o", "ppid=").splitlines():
            pid, parent = map(int, line.split())
            parents[pid] = parent
        return parents
    for file in PROC.glob("[0-9]*/stat"):
        with suppress(OSError, ValueError, IndexError):  # the process has exited
            after_name = file.read_text(errors="replace").rpartition(")")[2]
            parents[int(file.parent.name)] = int(after_name.split()[1])
    return parents


def command_line_of(pid: int) -> list[str]:
    """Return the words of a process's command line, or none if there is no such process."""
    if not (PROC / "self").exists():
        return _ps("-ww", "-p", str(pid), "-o", "command=").split()
    try:
        return (PROC / str(pid) / "cmdline").read_text(errors="replace").split("\0")
    except OSError:
        return []


def _ps(*arguments: str) -> str:
    try:
        finished = subprocess.run(
            ["ps", *arguments], capture_output=True, timeout=PS_TIMEOUT_S, check=False
        )
    except (OSError, subprocess.TimeoutExpired):
        return ""
    return finished.stdout.decode(errors="replace")


def allow_open_files(wanted: int) -> None:
    """Raise the limit on open files to ``wanted``, or as close to it as the system allows."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if hard != resource.RLIM_INFINITY:
        wanted = min(wanted, hard)
    for limit in (wanted, min(wanted, MACOS_MAX_OPEN_FILES)):
        if soft == resource.RLIM_INFINITY or limit <= soft:
            return
        with suppress(ValueError, OSError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (limit, hard))
            return


def limit_unacknowledged_time(connection: socket.socket, seconds: int) -> None:
    """Break a TCP connection whose data has not been acknowledged for so long."""
    user_timeout = getattr(socket, "TCP_USER_TIMEOUT", None)
    if user_timeout is not None:
        connection.setsockopt(socket.IPPROTO_TCP, user_timeout, seconds * 1000)
    elif sys.platform == "darwin":
        with suppress(OSError):  # the system's own, longer timeout then applies
            connection.setsockopt(socket.IPPROTO_TCP, MACOS_TCP_RXT_CONNDROPTIME, seconds)
