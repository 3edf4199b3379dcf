"""The programs that the lab requires. `tests/setup.sh` lists and installs them."""

import shutil
import subprocess
from pathlib import Path

SETUP = Path(__file__).parents[1] / "setup.sh"
SYSTEM_PATH = "/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin"


def program(name: str) -> str:
    """Return a program's full path. Also search the sbin directories, which PATH often lacks."""
    path = shutil.which(name) or shutil.which(name, path=SYSTEM_PATH)
    if path is None:
        raise FileNotFoundError(f"{name} is not installed")
    return path


def missing(*extra_groups: str) -> str | None:
    """Return one line with the missing programs and the command that installs them, or None.

    ``extra_groups`` names groups in `tests/setup.sh` to check in addition to "lab".
    """
    command = ["bash", "-c", 'source "$0" && tell_missing "$@"', str(SETUP), "lab", *extra_groups]
    process = subprocess.run(command, capture_output=True, text=True, check=True)
    return process.stdout.strip() or None
