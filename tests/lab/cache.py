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
        self._broken: set[Hashable] = set()

    def hold(self, kind: Hashable, make: Callable[[], AnyLab]) -> AnyLab:
        """Reset and return the current lab if it is of this kind, or else boot one with ``make``.

        A given kind must always use the same lab class.
        """
        if self._kind != kind or not self._was_healed():
            self.end()
            self._boot(kind, make)
        return cast(AnyLab, self._lab)

    def _was_healed(self) -> bool:
        if self._lab is None:
            return False
        try:
            self._lab.reset()
        except Exception as error:  # whatever is broken, a new lab fixes it
            warnings.warn(f"the lab boots anew, as it cannot be healed: {error}", stacklevel=3)
            return False
        return True

    def _boot(self, kind: Hashable, make: Callable[[], BaseLab]) -> None:
        if kind in self._broken:
            pytest.skip("this kind of lab does not boot: see the first failure")
        self._broken.add(kind)
        self._lab, self._kind = make().__enter__(), kind
        self._broken.remove(kind)

    def forget(self) -> None:
        """Give the next test a new lab, because a reset would not undo what this test did."""
        self._kind = None

    def end(self) -> None:
        lab, self._lab, self._kind = self._lab, None, None
        if lab is not None:
            lab.__exit__(None, None, None)


def on_labs(fixture: str, *kinds: Mapping[str, object]) -> pytest.MarkDecorator:
    """Parametrize a test over labs. Each of ``kinds`` has the constructor arguments of one lab."""
    ids = ["-".join(f"{name}:{value}" for name, value in kind.items()) for kind in kinds]
    return pytest.mark.parametrize(fixture, kinds, indirect=True, ids=ids)


def kind_of_lab(item: pytest.Item) -> str:
    params = getattr(getattr(item, "callspec", None), "params", {})
    wanted = [one for one in FIXTURES if one in getattr(item, "fixturenames", [])]
    return f"{wanted[0]} {params.get(wanted[0], {})}" if wanted else ""
