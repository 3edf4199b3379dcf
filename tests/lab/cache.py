"""Keep one lab at a time running in each pytest worker."""

import warnings
from collections.abc import Callable, Hashable, Mapping
from typing import cast

import pytest

from .base import AnyLab, BaseLab

FIXTURES = ("begin_migration", "kraft_lab", "lab")  # the fixtures that boot a lab


class LabCache:
    """Holds one lab, and shuts it down when a test needs a different kind.

    A lab that cannot be reset is replaced. If a lab fails to boot, the current test fails, and
    later tests for that kind are skipped, so that there is only one failure to investigate.
    """

    def __init__(self) -> None:
        self._lab: BaseLab | None = None
        self._kind: Hashable = None
        self._unbootable_kinds: set[Hashable] = set()

    def hold(self, kind: Hashable, factory: Callable[[], AnyLab]) -> AnyLab:
        """Reset and return the current lab if it is of this kind, or boot one with ``factory``.

        A given kind must always use the same lab class.
        """
        if self._kind != kind or not self._try_reset():
            self.end()
            self._boot(kind, factory)
        return cast(AnyLab, self._lab)

    def _try_reset(self) -> bool:
        if self._lab is None:
            return False
        try:
            self._lab.reset()
        except Exception as error:  # whatever is broken, a new lab fixes it
            warnings.warn(f"the lab boots anew, as it cannot be healed: {error}", stacklevel=3)
            return False
        return True

    def _boot(self, kind: Hashable, factory: Callable[[], BaseLab]) -> None:
        if kind in self._unbootable_kinds:
            pytest.skip("this kind of lab does not boot: see the first failure")
        self._unbootable_kinds.add(kind)
        self._lab = factory().__enter__()
        self._kind = kind
        self._unbootable_kinds.remove(kind)

    def discard_after_test(self) -> None:
        """Give the next test a new lab, because a reset would not undo what this test did."""
        self._kind = None

    def end(self) -> None:
        lab = self._lab
        self._lab = None
        self._kind = None
        if lab is not None:
            lab.__exit__(None, None, None)


def on_labs(fixture: str, *kinds: Mapping[str, object]) -> pytest.MarkDecorator:
    """Parametrize a test over labs. Each of ``kinds`` has the constructor arguments of one lab."""
    ids = ["-".join(f"{name}:{value}" for name, value in kind.items()) for kind in kinds]
    return pytest.mark.parametrize(fixture, kinds, indirect=True, ids=ids)


def kind_of_lab(item: pytest.Item) -> str:
    params = getattr(getattr(item, "callspec", None), "params", {})
    lab_fixtures = [name for name in FIXTURES if name in getattr(item, "fixturenames", [])]
    return f"{lab_fixtures[0]} {params.get(lab_fixtures[0], {})}" if lab_fixtures else ""
