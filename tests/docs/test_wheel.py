"""Check the wheel's man page and long description.

These tests need the wheel to be installed, which ``tox -e docs`` does. Installation itself is
tested in ``tests/install``.
"""

import re
import shutil
import subprocess
import sys
import sysconfig
from importlib.metadata import distributions
from pathlib import Path

import pytest

from docs import manual
from kafka_rolling_restart.cli.options import make_parser

MAN_PAGE = Path(sys.prefix, "share", "man", "man1", "kafka-rolling-restart.1")


def test_the_wheel_installs_the_man_page_of_this_parser() -> None:
    assert MAN_PAGE.read_text(encoding="utf-8") == manual.roff(make_parser())


@pytest.mark.skipif(shutil.which("man") is None, reason="needs man: apt-get install -y man-db")
def test_man_finds_and_renders_the_page_without_warnings() -> None:
    variables = {"PATH": f"{sys.prefix}/bin:/usr/bin:/bin", "LC_ALL": "C.UTF-8", "MANWIDTH": "80"}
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


def test_the_long_description_needs_no_other_file(tmp_path: Path) -> None:
    # Search only site-packages, because a stale .egg-info in the checkout could be found first.
    (wheel,) = distributions(name="kafka-rolling-restart", path=[sysconfig.get_path("purelib")])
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
