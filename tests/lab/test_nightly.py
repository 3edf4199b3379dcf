"""The plugin that runs the nightly tests in parts, and the list of the release check."""

import os
import subprocess
import sys

import pytest

from kafka_rolling_restart.incident import Kind
from tests.support.readers.manual import ROOT
from tests.tools.release_check import INCIDENTS, RELEASE_CHECK

TESTS = """
import pathlib, pytest

@pytest.fixture(autouse=True)
def log(request):
    with open("log", "a") as file:
        file.write(request.node.originalname + " ")
    yield
    assert request.node.originalname != "test_b" or pathlib.Path("fixed").exists()

pytestmark = pytest.mark.xdist_group("one worker")

def test_a(): ...
def test_b(): ...
@pytest.mark.quick
def test_c(): pytest.skip("no podman")
"""

KILLED_AFTER_A_FAILURE = """
import os

def test_a():
    print("broker 1 is down")
    assert 1 + 1 == 3

def test_b():
    os._exit(137)
"""


def run_pytest(directory, *arguments):
    command = [sys.executable, "-m", "pytest", "-q", "-p", "tests.tools.nightly", *arguments]
    env = {"PATH": os.defpath, "PYTHONPATH": str(ROOT)}
    return subprocess.run(
        command, cwd=directory, env=env, capture_output=True, text=True, check=False
    )


def test_release_check_names_existing_tests_and_every_kind_of_incident():
    listing = run_pytest(ROOT, "tests/lab", "tests/systemd", "--collect-only", "-m", "quick")

    assert {line for line in listing.stdout.splitlines() if "::" in line} == RELEASE_CHECK
    assert list(INCIDENTS) == [kind.name for kind in Kind]


@pytest.mark.parametrize("workers", ["0", "2"])
def test_each_part_runs_only_the_tests_that_have_not_passed(tmp_path, workers):
    (tmp_path / "test_example.py").write_text(TESTS)
    log = tmp_path / "log"

    def run_part(*arguments):
        log.write_text("")
        result = run_pytest(tmp_path, "-n", workers, "--dist=loadgroup", "--resume", *arguments)
        print(result.stdout, result.stderr)
        return log.read_text().split(), result.returncode, result.stdout

    ran, exit_code, summary = run_part("--minutes=0")
    assert (ran, exit_code) == (["test_a"], pytest.ExitCode.INTERRUPTED)
    assert "not run yet: 2" in summary

    assert run_part()[:2] == (["test_b", "test_c"], pytest.ExitCode.TESTS_FAILED)
    assert run_part("-k", "test_a")[:2] == (["test_a"], 0)

    (tmp_path / "fixed").touch()
    ran, exit_code, summary = run_part()
    assert (ran, exit_code) == (["test_b", "test_c"], 0)
    assert "results from no commit: 3" in summary
    assert "skipped: test_example.py::test_c: no podman" in summary

    assert run_part("-m", "quick")[:2] == (["test_c"], pytest.ExitCode.TESTS_FAILED)
    assert run_part()[0] == ["test_a", "test_b", "test_c"]


def test_failure_is_printed_although_the_run_is_killed(tmp_path):
    (tmp_path / "test_example.py").write_text(KILLED_AFTER_A_FAILURE)

    result = run_pytest(tmp_path)

    assert result.returncode == 137
    assert "assert (1 + 1) == 3" in result.stdout
    assert "\nbroker 1 is down\n" in result.stdout
