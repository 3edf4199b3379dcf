"""What holds for all unit tests: they do not depend on who runs them, and none of them waits."""

import os
import re
import shutil
import time
from collections.abc import Iterator, Mapping

import pytest

from tests.support.local.task_files import task_directory
from tests.support.sleeps import Sleeps
from tests.support.worlds.instant_zookeeper import instant_zookeeper

__all__ = ["task_directory", "instant_zookeeper"]  # fixtures that any unit test may request

KEPT = re.compile(r"PATH|TMPDIR|(COV|PYTEST)_\w+")  # variables that say how to run the tests


@pytest.fixture(scope="package", autouse=True)
def same_for_everybody(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    """Run the tests with an empty home folder, in English, in UTC and with the usual umask.

    ssh takes the home folder from passwd, so here it reads no configuration unless -F names one.
    """
    folder = tmp_path_factory.mktemp("surroundings")
    (folder / "home/.ssh").mkdir(parents=True)
    variables = {name: value for name, value in os.environ.items() if KEPT.fullmatch(name)}
    if ssh := shutil.which("ssh"):
        (folder / "ssh").write_text(f'#!/bin/sh\nexec {ssh} -F none "$@"\n')
        (folder / "ssh").chmod(0o755)
        variables["PATH"] = f"{folder}:{variables['PATH']}"
    variables |= {"HOME": str(folder / "home"), "LANG": "C.UTF-8", "TERM": "xterm", "TZ": "UTC"}
    before, umask = dict(os.environ), os.umask(0o022)
    set_environment(variables)
    yield
    set_environment(before)
    os.umask(umask)


def set_environment(variables: Mapping[str, str]) -> None:
    """Replace all variables of this process."""
    os.environ.clear()
    os.environ.update(variables)
    time.tzset()


@pytest.fixture(scope="session")
def sleeps() -> Sleeps:
    return Sleeps()


@pytest.fixture(autouse=True)
def no_long_sleep(sleeps: Sleeps) -> Iterator[None]:
    """Fail a test that sleeps instead of being handed a clock."""
    sleeps.begin()
    yield
    sleeps.check()
