"""Check the wheel's man page and long description.

Installation with its dependencies is tested in ``tests/install``.
"""

import re
import shutil
import subprocess
import sys
from importlib.metadata import distributions
from pathlib import Path

import pytest

from docs import manual
from kafka_rolling_restart.cli.options import make_parser


@pytest.fixture(scope="module")
def prefix(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Build the wheel, and return the directory in which it is installed."""
    directory = tmp_path_factory.mktemp("wheel")
    options = ["--quiet", "--no-index", "--no-deps", "--no-build-isolation", "--no-compile"]
    command = [sys.executable, "-m", "pip", "install", *options, "--target", directory, manual.ROOT]
    subprocess.run(command, check=True, timeout=300)
    return directory


def test_the_wheel_installs_the_man_page_of_this_parser(prefix: Path) -> None:
    man_page = prefix / "share/man/man1/kafka-rolling-restart.1"
    assert man_page.read_text(encoding="utf-8") == manual.roff(make_parser())


@pytest.mark.skipif(shutil.which("man") is None, reason="needs man: apt-get install -y man-db")
def test_man_finds_and_renders_the_page_without_warnings(prefix: Path) -> None:
    variables = {"PATH": f"{prefix}/bin:/usr/bin:/bin", "LC_ALL": "C.UTF-8", "MANWIDTH": "80"}
    result = subprocess.run(
        ["man", "--warnings=w", "kafka-rolling-restart"],
        env=variables,
        capture_output=True,
        text=True,
        timeout=60,
    )

    assert result.returncode == 0
    assert result.stderr == ""
    assert "--unhealthy-time-limit S" in result.stdout
    assert "EXIT CODES" in result.stdout


def test_the_long_description_needs_no_other_file(prefix: Path, tmp_path: Path) -> None:
    (wheel,) = distributions(name="kafka-rolling-restart", path=[str(prefix)])
    text = (wheel.read_text("METADATA") or "").partition("\n\n")[2]
    assert "Limitations" in text
    assert ".. image::" not in text

    (tmp_path / "README.rst").write_text(text, encoding="utf-8")
    strict_options = ["--report=2", "--halt=2", "--no-file-insertion", "--no-raw"]
    result = subprocess.run(
        [sys.executable, "-m", "docutils", *strict_options, str(tmp_path / "README.rst")],
        capture_output=True,
        text=True,
    )
    assert result.returncode == 0
    assert result.stderr == ""

    links = re.findall(r'(?:href|src)="([^"]*)"', result.stdout)
    local_links = [
        link
        for link in links
        if not re.match(r"https?://|#|data:", link) and not link.endswith(".css")
    ]
    assert local_links == []
