"""A watchdog that cleans up a lab's processes if the test process is killed."""

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

REAPER_SCRIPT = """
read -r word
test "$word" = dismissed && exit 0
for process in /proc/[0-9]*; do
    case $(cat "$process/comm" 2>/dev/null) in
    java | sshd | launch*)
        tr '\\0' ' ' <"$process/cmdline" | grep -qF "$1/" && kill -KILL "${process#/proc/}"
        ;;
    esac
done
rm -rf "$1"
"""


def kill_leftover_commands(directory: Path) -> None:
    """Kill what earlier runs left on the lab's hosts: hung commands, and `guard.sh` scripts, which
    keep running for minutes. They are recognised by the `LAB_HOST` variable that sshd sets."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # the process has exited, or belongs to another user
            if (process / "comm").read_text().strip() == "java":
                continue  # a broker's class path has the tool's name in it too
            is_ours = b"rolling-restart-" in (process / "cmdline").read_bytes()
            if is_ours and f"LAB_HOST={directory}/".encode() in (process / "environ").read_bytes():
                os.kill(int(process.name), signal.SIGKILL)


class OrphanReaper:
    """Waits for the test process to exit, then kills every daemon that has the lab's directory in
    its command line."""

    def __init__(self, directory: Path) -> None:
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", REAPER_SCRIPT, "guardian", str(directory)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def dismiss(self) -> None:
        self._process.communicate(b"dismissed\n")
