"""Fixtures that reuse a lab between tests, and reset it before each test."""

import os
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from functools import partial

import pytest

from tests.support.fakes.name_server import name_server

from .base import BaseLab
from .cache import LabCache, kind_of_lab
from .kraft import KraftLab
from .lab import Lab, Mode
from .pager import Pager
from .prerequisites import missing
from .private_network import private_network

__all__ = ["name_server"]


def pytest_configure(config: pytest.Config) -> None:
    """Report missing prerequisites in one line, before any test starts."""
    is_worker = hasattr(config, "workerinput")
    if not is_worker and not config.option.collectonly and (problem := missing()):
        raise pytest.UsageError(problem)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> Iterator[None]:
    """Group the tests by kind of lab, including for `--dist loadgroup`. A worker runs one lab at a
    time, and booting another takes 10 to 20 s."""
    for item in items:
        if kind := kind_of_lab(item):
            item.add_marker(pytest.mark.xdist_group(kind))
    yield
    items.sort(key=kind_of_lab)


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Iterator[None]:
    """If a lab process crashed during a failed test, put its log first in the failure report."""
    report = yield
    for lab in getattr(item, "funcargs", {}).values():
        if report.failed and isinstance(lab, BaseLab) and (crashed := lab.crashed()):
            report.longrepr = f"{crashed}\n\n{report.longreprtext}"
    return report


@pytest.fixture(scope="session")
def lab_cache() -> Iterator[LabCache]:
    lab_cache = LabCache()
    yield lab_cache
    lab_cache.end()


@pytest.fixture
def lab(request: pytest.FixtureRequest, lab_cache: LabCache) -> Lab:
    """Return a freshly reset ZooKeeper lab. Use `on_labs` for non-default options."""
    options = getattr(request, "param", {})
    return lab_cache.hold(f"ZooKeeper {options}", partial(Lab, **options))


@pytest.fixture
def kraft_lab(request: pytest.FixtureRequest, lab_cache: LabCache) -> KraftLab:
    options = getattr(request, "param", {})
    return lab_cache.hold(f"KRaft {options}", partial(KraftLab, **options))


@pytest.fixture
def begin_migration(lab_cache: LabCache) -> Callable[..., Lab]:
    """Return a factory for labs that are migrating from ZooKeeper to KRaft.

    The factory takes the brokers' mode and the number of controllers. It always boots a new lab,
    because a reset cannot undo a migration.
    """

    def boot(mode: Mode, controllers: int) -> Lab:
        unique_kind = object()
        return lab_cache.hold(unique_kind, partial(Lab, mode=mode, controllers=controllers))

    return boot


@pytest.fixture
def pager() -> Iterator[Pager]:
    with Pager() as pager:
        yield pager
        pager.shutdown()


@pytest.fixture
def boot(lab_cache: LabCache) -> Callable[..., BaseLab]:
    """Return a factory for a new lab of a given class, whose hosts run the real start check."""

    def boot_lab(lab_class: type[BaseLab], **options: object) -> BaseLab:
        lab = lab_cache.hold(object(), lambda: lab_class(**options))
        for node in lab.nodes:
            node.service.reads_configuration = True
        return lab

    return boot_lab


@pytest.fixture
def boot_named(tmp_path, lab_cache):
    """Return a factory for a lab in a network of its own."""
    if os.geteuid() != 0:
        pytest.skip("network namespaces need root")
    if problem := missing("networks"):
        pytest.skip(problem)
    lab_cache.end()
    with private_network(tmp_path) as network, ExitStack() as labs:
        yield lambda lab_class, **options: labs.enter_context(lab_class(network, **options))
