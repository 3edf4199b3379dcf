"""A small process that ends a lab's processes when the lab itself was killed and cannot."""

import os
import signal
import subprocess
from contextlib import suppress
from pathlib import Path

WATCH = """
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


def end_commands(folder: Path) -> None:
    """End what runs left behind on a lab's hosts: commands that hang, and the scripts of
    `guard.sh`, which look after nodes for some min. Their sshd gave them the folder of a host."""
    for process in Path("/proc").glob("[0-9]*"):
        with suppress(OSError):  # it has ended, or belongs to somebody else
            if (process / "comm").read_text().strip() == "java":
                continue  # a broker's class path has the tool's name in it too
            is_ours = b"rolling-restart-" in (process / "cmdline").read_bytes()
            if is_ours and f"LAB_HOST={folder}/".encode() in (process / "environ").read_bytes():
                os.kill(int(process.name), signal.SIGKILL)


class Guardian:
    """Waits for the end of this process; then it kills each daemon that has the lab's folder in its
    command line."""

    def __init__(self, folder: Path) -> None:
        self._process = subprocess.Popen(
            ["/bin/sh", "-c", WATCH, "guardian", str(folder)],
            stdin=subprocess.PIPE,
            stdout=subprocess.DEVNULL,
            stderr=subprocess.DEVNULL,
            start_new_session=True,
        )

    def dismiss(self) -> None:
        self._process.communicate(b"dismissed\n")
