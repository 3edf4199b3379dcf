"""Finding a running command by its name, on a host without a usable pgrep."""

import secrets
import subprocess
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.facts import parse
from tests.support.local.query_script import run_query


@pytest.mark.parametrize("exit_code", [127, 1], ids=["missing", "rejects-options"])
def test_a_command_is_found_without_pgrep(tmp_path: Path, exit_code: int) -> None:
    (tmp_path / "pgrep").write_text(f"#!/bin/sh\nexit {exit_code}\n")
    (tmp_path / "pgrep").chmod(0o755)
    key = secrets.token_hex(8)

    def search_exit_code() -> str:
        output = run_query("/bin/sh", "command_runs", f"(stop|task)-{key}-", path=str(tmp_path))
        return dict(parse(output))["found"]

    with subprocess.Popen(["sh", "-c", f": task-{key}-1; read line"], stdin=subprocess.PIPE):
        assert search_exit_code() == "0"  # as with pgrep, 0 means that a process matches
    assert search_exit_code() == "1"
