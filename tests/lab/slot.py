"""The one lab that a worker has at a time."""

import warnings
from collections.abc import Callable, Hashable, Mapping
from typing import cast

import pytest

from .base import AnyLab, BaseLab

FIXTURES = ("begin_migration", "kraft_lab", "lab")  # those that boot a lab


class Slot:
    """Holds a lab; when a test wants one of another kind, the lab that there was ends first.

    One that cannot be healed after a test boots anew. One that does not boot fails the test that
    wanted it, and the later ones are skipped: there is one failure to be looked at.
    """

    def __init__(self) -> None:
        self._lab: BaseLab | None = None
        self._kind: Hashable = None
        self._broken: set[Hashable] = set()

    def hold(self, kind: Hashable, make: Callable[[], AnyLab]) -> AnyLab:
        """Return the lab of a kind, reset; boot it with ``make`` unless it is the one held. A kind
        is always made by the same class."""
        if self._kind != kind or not self._was_healed():
            self.end()
            self._boot(kind, make)
        return cast(AnyLab, self._lab)

    def _was_healed(self) -> bool:
        if self._lab is None:
            return False
        try:
            self._lab.reset()
        except Exception as error:  # whichever part of it is ill, a new lab has none of it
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
    """Run a test on labs that are made with these arguments."""
    ids = ["-".join(f"{name}:{value}" for name, value in kind.items()) for kind in kinds]
    return pytest.mark.parametrize(fixture, kinds, indirect=True, ids=ids)


def kind_of_lab(item: pytest.Item) -> str:
    params = getattr(getattr(item, "callspec", None), "params", {})
    wanted = [one for one in FIXTURES if one in getattr(item, "fixturenames", [])]
    return f"{wanted[0]} {params.get(wanted[0], {})}" if wanted else ""
