"""Write task files to a temporary directory, and load them."""

import sys
import textwrap
from collections.abc import Iterator
from pathlib import Path

import pytest

from kafka_rolling_restart.task import Tasks, load


@pytest.fixture
def task_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[Path]:
    monkeypatch.chdir(tmp_path)
    original_path = list(sys.path)
    original_modules = set(sys.modules)
    yield tmp_path
    sys.path[:] = original_path
    for name in set(sys.modules) - original_modules:
        del sys.modules[name]


def load_task_source(task_directory: Path, text: str, *arguments: str) -> Tasks:
    (task_directory / "mytask.py").write_text(textwrap.dedent(text))
    return load(["mytask"], arguments)
