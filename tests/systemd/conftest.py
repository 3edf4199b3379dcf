"""Fixtures: the systems boot once for the session; each test gets a healthy cluster."""

import os
from collections.abc import Iterator

import pytest

from ..lab.prerequisites import missing
from .fleet import Fleet


def pytest_configure(config: pytest.Config) -> None:
    """Report missing prerequisites in one line, before any test starts."""
    is_worker = hasattr(config, "workerinput")
    if is_worker or config.option.collectonly:
        return
    if os.geteuid() != 0:
        raise pytest.UsageError("tests/systemd boots whole systems, which needs root: use sudo")
    if problem := missing("systemd"):
        raise pytest.UsageError(problem)


def pytest_itemcollected(item: pytest.Item) -> None:
    """Keep these tests on one worker. Only one fleet can exist, so a second one would only wait."""
    item.add_marker(pytest.mark.xdist_group("systemd"))


@pytest.fixture(scope="session")
def systems() -> Iterator[Fleet]:
    with Fleet() as fleet:
        yield fleet


@pytest.fixture
def fleet(systems: Fleet) -> Iterator[Fleet]:
    """Provide a healthy cluster of three combined broker and controller nodes."""
    systems.ensure_combined()
    yield systems
    systems.clear_faults()


@pytest.fixture
def fleet_with_controllers(systems: Fleet) -> Iterator[Fleet]:
    systems.ensure_dedicated_controllers()
    yield systems
    systems.clear_faults()
