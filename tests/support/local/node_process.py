"""A process that has the command line of a node, but only sleeps."""

import os
import signal
import subprocess
import time
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def node_process(java, *arguments, executable="/bin/sh", **options):
    """Yield the pid. ``options`` are those of `subprocess.Popen`."""
    command = [java, "-c", "sleep 600; :", *arguments]
    process = subprocess.Popen(command, executable=executable, start_new_session=True, **options)
    try:
        while not Path(f"/proc/{process.pid}/cmdline").read_bytes():
            time.sleep(0.001)  # the command line is empty for a moment after Popen returns
        yield process.pid
    finally:
        os.killpg(process.pid, signal.SIGKILL)
        process.wait()
