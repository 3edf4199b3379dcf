"""The warning about a log directory whose file system is nearly full."""

import os
import shutil
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.disk_space import find_full_disks, parse_disk_space
from tests.support.local.query_script import run_query


@pytest.mark.parametrize(
    ("blocks", "is_warned"),
    [
        # The numbers are the total, free and available blocks.
        ("1000 60 60", False),
        ("1000 50 50", True),
        ("1000 90 40", True),  # 50 of the 90 free blocks are reserved for root
        ("0 0 0", False),
        ("? ? ?", False),
    ],
)
def test_a_nearly_full_file_system_gets_a_warning(blocks: str, is_warned: bool) -> None:
    """The warning starts at 95% usage."""
    disks = parse_disk_space(f"blocks 4096 {blocks} ./data\nend")
    codes = [warning.code for warning in find_full_disks(disks)]
    assert codes == (["disk-nearly-full"] if is_warned else [])


def test_the_host_measures_the_directories_that_exist(tmp_path: Path) -> None:
    directory = tmp_path / "a .b"
    directory.mkdir()
    missing_directory = tmp_path / "no"

    output = run_query("sh", "disk_space", os.getpid(), missing_directory, directory)

    (disk,) = parse_disk_space(output)
    assert disk.directory == str(directory)
    usage = shutil.disk_usage(directory)
    assert disk.available_bytes == pytest.approx(usage.free, abs=usage.total / 10)
