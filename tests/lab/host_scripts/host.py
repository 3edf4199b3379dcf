"""A script's access to its host: the directory in `LAB_HOST`, the faults, and the call log."""

import fcntl
import os
import shutil
import sys
import time
from pathlib import Path
from typing import NoReturn

CALLS = "calls.log"
FAULTS = "faults"
EPOCH = "epoch"
HANG_LIMIT = 3600.0  # s; a hanging command exits after this, even if the lab was killed


def directory() -> Path:
    return Path(os.environ["LAB_HOST"])


def fault(name: str, default: str = "") -> str:
    """Return the fault mode for this call. Each call consumes one queued mode, except the last."""
    try:
        with (directory() / FAULTS / name).open("r+") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            modes = file.read().split("\n")
            if len(modes) > 1:
                file.seek(0)
                file.truncate()
                file.write("\n".join(modes[1:]))
            return modes[0]
    except FileNotFoundError:
        return default


def record(name: str, arguments: list[str]) -> None:
    """Append this call to the host's call log, then block while the `hold` fault matches it."""
    call = " ".join([name, *arguments]).replace("\n", "\\n")
    with (directory() / CALLS).open("a") as log:
        log.write(f"{time.time():.3f} {call}\n")
    deadline = time.monotonic() + HANG_LIMIT
    while fault("hold") == call and time.monotonic() < deadline:
        time.sleep(0.02)


def hang() -> None:
    """Block until the lab is reset or removed, for at most `HANG_LIMIT`."""
    epoch = directory() / EPOCH
    deadline = time.monotonic() + HANG_LIMIT
    try:
        initial_epoch = epoch.read_text()
        while epoch.read_text() == initial_epoch and time.monotonic() < deadline:
            time.sleep(0.1)
    except FileNotFoundError:
        return


def run_real(name: str, arguments: list[str]) -> NoReturn:
    """Replace this process with the real program that the stand-in shadows."""
    stand_in_directory = os.environ.get("LAB_BIN", "")
    path = os.pathsep.join(
        part for part in os.environ["PATH"].split(os.pathsep) if part != stand_in_directory
    )
    program = shutil.which(name, path=path)
    if program is None:
        sys.exit(f"{name}: command not found")
    os.execv(program, [name, *arguments])
