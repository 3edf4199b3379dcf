"""The files and directories that an operator names: their paths, and how they are read."""

import os
import stat
from collections.abc import Collection, Iterator, Mapping
from pathlib import Path

from kafka_rolling_restart.errors import UsageError

MIB = 2**20
TEXT_LIMIT = MIB  # bytes of a YAML, properties, provider, token or secret file
STORE_LIMIT = 16 * MIB  # bytes of a key store, trust store or PEM file


def read_limited(path: Path, limit: int, *, code: str, where: str = "") -> bytes:
    """Return the content of a file. It is opened only once, so it may be a pipe such as /dev/fd/3.

    Raises `OSError` if it cannot be read, and `UsageError` with ``code`` if it has more than
    ``limit`` bytes. ``where`` replaces the path in that message.
    """
    with path.open("rb") as file:
        data = file.read(limit + 1)
    if len(data) > limit:
        raise UsageError(
            f"{where or path}: the file exceeds the {limit / MIB:g} MiB limit. Check that this is "
            "the right file",
            code=code,
        )
    return data


def home(environ: Mapping[str, str]) -> Path:
    """Return the home directory. Raises `UsageError` if there is none, as for a uid without an
    entry in passwd."""
    return Path(environ["HOME"]) if environ.get("HOME") else expanded("~")


def expanded(path: str) -> Path:
    """Return a path with its ``~`` or ``~user`` replaced. Raises `UsageError` if that user has no
    home directory."""
    try:
        return Path(path).expanduser()
    except RuntimeError as error:
        raise UsageError(
            f"{path}: cannot determine the home directory. Set HOME, or use the full path",
            code="home-unknown",
        ) from error


def anchored(path: str) -> Path:
    """Like `expanded`, but return a path that still holds after a task has changed the working
    directory."""
    try:
        return expanded(path).absolute()
    except FileNotFoundError:  # that directory has been deleted
        return expanded(path)


def home_hint(environ: Mapping[str, str]) -> str:
    """Return a hint about where ~/.ssh was resolved if HOME is not set, as in some cron jobs or
    under `env -i`."""
    if environ.get("HOME"):
        return ""
    return f" (HOME is not set, so ~/.ssh was resolved under {home(environ)})"


def planted(path: Path, trusted: Collection[str]) -> Path | None:
    """Return the first part of a path that another user may have planted, or None. Such a part is
    in a world-writable directory, and belongs to none of the ``trusted`` users (uids)."""
    for step in _steps(path):
        is_world_writable = step.parent.stat().st_mode & stat.S_IWOTH
        if is_world_writable and str(step.lstat().st_uid) not in trusted:
            return step
    return None


def _steps(path: Path) -> Iterator[Path]:
    """Yield each directory and each link that leads to a file, and the file."""
    step = Path("/")
    remaining = list(reversed(path.absolute().parts))
    while remaining:
        part = remaining.pop()
        step = step.parent if part == ".." else step / part
        yield step
        if step.is_symlink():
            remaining += reversed(Path(os.readlink(step)).parts)
            step = step.parent
