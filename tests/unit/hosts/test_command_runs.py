"""Finding a running command by its name, on a host without a usable pgrep."""

import secrets
import subprocess
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.facts import parse
from tests.support.local.query_script import run_query


@pytest.mark.parametrize("exit_code", [127, 1], ids=["missing", "rejects-options"])
def test_a_command_is_found_without_pgrep(tmp_path: Path, exit_code: int) -> None:
    """pgrep fails with ``exit_code``. A task must still be found while it runs, and not later."""
    (tmp_path / "pgrep").write_text(f"#!/bin/sh\nexit {exit_code}\n")
    (tmp_path / "pgrep").chmod(0o755)
    match, no_match = "0", "1"  # the query responds with the exit codes of a working pgrep
    key = secrets.token_hex(8)

    def search_exit_code() -> str:
        output = run_query("/bin/sh", "command_runs", f"(stop|task)-{key}-", path=str(tmp_path))
        return dict(parse(output))["found"]

    with subprocess.Popen(["sh", "-c", f": task-{key}-1; read line"], stdin=subprocess.PIPE):
        assert search_exit_code() == match
    assert search_exit_code() == no_match
