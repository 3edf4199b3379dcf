"""What benchmarks share: measuring in a fresh process, beside one that serves; and its memory."""

import os
import resource
import subprocess
import sys
from collections.abc import Callable, Iterator
from concurrent.futures import ProcessPoolExecutor
from contextlib import contextmanager
from multiprocessing import get_context
from pathlib import Path
from typing import TypeVar

T = TypeVar("T")
MIB = 1024  # KiB
FILES = 1024  # that the measured process may have open; the others may have more
# `tests/run -e bench-tiny` only shows that the benchmarks still run, and reach the right verdicts.
IS_TINY = bool(os.environ.get("KRR_BENCH_TINY"))


def size(full: T, tiny: T) -> T:
    return tiny if IS_TINY else full


def is_within(figure: float, limit: float) -> bool:
    """The limits hold for the full size on an idle machine, so a tiny run does not apply them."""
    return IS_TINY or figure <= limit


@contextmanager
def served(module: str, *arguments: object) -> Iterator[None]:
    """Have a module serve in a process of its own: it says READY, and ends with its input."""
    command = [sys.executable, "-m", module, *map(str, arguments)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as server:
        assert server.stdin is not None and server.stdout is not None
        try:
            if server.stdout.readline() != "READY\n":
                raise RuntimeError(f"{module} cannot serve")
            yield
        finally:
            server.stdin.close()


def measured(measure: Callable[..., T], *arguments: object) -> T:
    """Call a function in a fresh process, and return what it returns."""
    with ProcessPoolExecutor(1, get_context("spawn")) as fresh:
        return fresh.submit(measure, *arguments).result()


def allow_files(count: int) -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (count if hard < 0 else min(count, hard), hard))


def peak_mib() -> float:
    """Return the most memory (MiB) that was resident in this process so far."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith("VmHWM:"))) / MIB
