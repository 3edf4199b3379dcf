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
KIB_PER_MIB = 1024
OPEN_FILE_LIMIT = 1024  # the open file limit of the measured process; the servers may use more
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
def server_process(module: str, *arguments: object) -> Iterator[None]:
    """Run a module as a server process. It must print READY, and exit when its stdin is closed."""
    command = [sys.executable, "-m", module, *map(str, arguments)]
    with subprocess.Popen(
        command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
    ) as server:
        assert server.stdin is not None
        assert server.stdout is not None
        try:
            if server.stdout.readline() != "READY\n":
                raise RuntimeError(f"{module} failed to start")
            yield
        finally:
            server.stdin.close()


def run_in_fresh_process(measure: Callable[..., T], *arguments: object) -> T:
    """Call a function in a fresh process, and return its result."""
    with ProcessPoolExecutor(max_workers=1, mp_context=get_context("spawn")) as pool:
        return pool.submit(measure, *arguments).result()


def set_open_file_limit(count: int) -> None:
    _, hard_limit = resource.getrlimit(resource.RLIMIT_NOFILE)
    is_unlimited = hard_limit < 0
    soft_limit = count if is_unlimited else min(count, hard_limit)
    resource.setrlimit(resource.RLIMIT_NOFILE, (soft_limit, hard_limit))


def peak_mib() -> float:
    """Return the peak resident memory (MiB) of this process."""
    lines = Path("/proc/self/status").read_text().splitlines()
    return int(next(line.split()[1] for line in lines if line.startswith("VmHWM:"))) / KIB_PER_MIB
