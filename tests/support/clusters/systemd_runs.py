"""Helpers for runs against hosts with systemd."""

import shlex
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.lab.command import PROGRAM, BackgroundRun, CompletedRun, environment, run_printed_command
from tests.support.readers.manual import install_cron_scripts
from tests.systemd.fleet import QUICK_CHECKS, RUN_TIMEOUT, Fleet
from tests.systemd.network import on_the_bridge

BOOT_ID = "/proc/sys/kernel/random/boot_id"
STEP_TIMEOUT = 120.0  # how long (s) to wait for expected output
CLUSTER_FILE = """
clusters:
  lab:
    broker_list: [{brokers}]
    rolling_restart:
      check-interval: 1
      check-count: {check_count}
local_config:
  cluster: lab
"""


def launch(fleet: Fleet, *arguments: str) -> BackgroundRun:
    """Launch a roll with quick checks in the background, so that a test can interfere with it."""
    return fleet.launch("--bootstrap-server", fleet.bootstrap, *QUICK_CHECKS, *arguments)


def install_for_cron(fleet: Fleet, check_count: int = 3) -> None:
    """Put the tool, the scripts and the cluster file where the manual's cron jobs expect them."""
    cluster_file = fleet.home / ".kafka_discovery/main.yaml"
    cluster_file.parent.mkdir(exist_ok=True)
    cluster_file.write_text(CLUSTER_FILE.format(brokers=fleet.bootstrap, check_count=check_count))
    tool = fleet.home / ".local/bin/kafka-rolling-restart"
    tool.parent.mkdir(parents=True, exist_ok=True)
    tool.write_text(f'#!/bin/sh\nexec {shlex.join(PROGRAM)} "$@"\n')
    tool.chmod(0o755)
    install_cron_scripts(fleet.home)
    (fleet.home / "kafka-roll.json").unlink(missing_ok=True)


def run_in_shell(fleet: Fleet, line: str) -> CompletedRun:
    with on_the_bridge():
        return run_printed_command(line, environment(fleet.home), RUN_TIMEOUT)


@contextmanager
def temporarily_edited(file: Path, change: Callable[[str], str]) -> Iterator[None]:
    """Change a file on a host, and restore it after the block."""
    text = file.read_text()
    file.write_text(change(text))
    try:
        yield
    finally:
        file.write_text(text)
