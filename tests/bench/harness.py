"""Benchmark helpers: run servers and measurements in separate processes, and read peak memory."""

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
MIB = 1024  # in KiB
FILES = 1024  # the open file limit of the measured process; the servers may use more
# `tests/run -e bench-tiny` only shows that the benchmarks still run, and reach the right verdicts.
IS_TINY = bool(os.environ.get("KRR_BENCH_TINY"))


def size(full: T, tiny: T) -> T:
    return tiny if IS_TINY else full


def is_within(figure: float, limit: float) -> bool:
    """Return whether a figure is within its limit.

    The limits assume the full size and an idle machine, so a tiny run always passes.
    """
    return IS_TINY or figure <= limit


@contextmanager
def served(module: str, *arguments: object) -> Iterator[None]:
    """Run a module as a server process. It must print READY, and exit when its stdin is closed."""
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
    """Call a function in a fresh process, and return its result."""
    with ProcessPoolExecutor(1, get_context("spawn")) as fresh:
        return fresh.submit(measure, *arguments).result()


def allow_files(count: int) -> None:
    hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
    resource.setrlimit(resource.RLIMIT_NOFILE, (count if hard < 0 else min(count, hard), hard))


def peak_mib() -> float:
    """Return the peak resident memory (MiB) of this process."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith("VmHWM:"))) / MIB
