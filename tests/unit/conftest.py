"""Fixtures that isolate every unit test from the user's environment and forbid long sleeps."""

import os
import re
import shutil
import time
from collections.abc import Iterator, Mapping

import pytest

from tests.support.effort import IS_FULL
from tests.support.fakes.name_server import name_server
from tests.support.local.task_files import task_directory
from tests.support.real_home import RealHome
from tests.support.sleeps import Sleeps
from tests.support.worlds.instant_zookeeper import instant_zookeeper

# fixtures that any unit test may request
__all__ = ["task_directory", "instant_zookeeper", "name_server"]

# These environment variables configure the test run, so they are kept.
INHERITED_VARIABLES = re.compile(r"PATH|TMPDIR|(COV|PYTEST)_\w+")


@pytest.fixture(scope="package", autouse=True)
def isolated_environment(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Run the tests with an empty home directory, the C locale, UTC and a umask of 022.

    ssh finds the home directory through passwd instead of HOME. A wrapper therefore keeps ssh
    from reading any configuration file, unless a test passes one with -F.
    """
    directory = tmp_path_factory.mktemp("surroundings")
    (directory / "home/.ssh").mkdir(parents=True)
    variables = {
        name: value for name, value in os.environ.items() if INHERITED_VARIABLES.fullmatch(name)
    }
    if ssh := shutil.which("ssh"):
        (directory / "ssh").write_text(f'#!/bin/sh\nexec {ssh} -F none "$@"\n')
        (directory / "ssh").chmod(0o755)
        variables["PATH"] = f"{directory}:{variables['PATH']}"
    variables |= {"HOME": str(directory / "home"), "LANG": "C.UTF-8", "TERM": "xterm", "TZ": "UTC"}
    original_environment = dict(os.environ)
    original_umask = os.umask(0o022)
    set_environment(variables)
    yield
    set_environment(original_environment)
    os.umask(original_umask)


def set_environment(variables: Mapping[str, str]) -> None:
    """Replace all environment variables of this process."""
    os.environ.clear()
    os.environ.update(variables)
    time.tzset()


@pytest.fixture(scope="session")
def sleeps() -> Sleeps:
    return Sleeps()


@pytest.fixture(autouse=True)
def no_long_sleep(sleeps: Sleeps) -> Iterator[None]:
    """Fail a test that sleeps for a long time instead of using a simulated clock."""
    sleeps.begin()
    yield
    sleeps.check()


@pytest.fixture(scope="session")
def real_home() -> RealHome:
    return RealHome()


@pytest.fixture(autouse=IS_FULL)
def no_real_ssh_files(real_home: RealHome) -> Iterator[None]:
    """Only in the full run, because an audit hook slows down every test."""
    yield
    real_home.check()
