"""The one lab that a worker has: healed after each test, or booted anew."""

import pytest

from tests.lab.cache import LabCache


class Lab:
    """A lab that boots and is healed, or is not."""

    def __init__(self, boots: bool = True, heals: bool = True) -> None:
        self._boots, self._heals = boots, heals
        self.is_over = False

    def __enter__(self) -> "Lab":
        if not self._boots:
            raise OSError("no memory")
        return self

    def __exit__(self, *_error: object) -> None:
        self.is_over = True

    def reset(self) -> None:
        if not self._heals:
            raise OSError("broker 2 is gone")


def test_healable_lab_is_reused_until_another_kind_is_needed():
    slot, lab, other = LabCache(), Lab(), Lab()
    assert slot.hold("a", lambda: lab) is slot.hold("a", Lab) is lab
    assert slot.hold("b", lambda: other) is other and lab.is_over


def test_lab_that_cannot_be_healed_is_replaced():
    slot, ill, new = LabCache(), Lab(heals=False), Lab()
    assert slot.hold("a", lambda: ill) is ill
    with pytest.warns(UserWarning, match="broker 2 is gone"):
        assert slot.hold("a", lambda: new) is new
    assert ill.is_over


def test_a_kind_of_lab_that_does_not_boot_fails_one_test_and_the_others_are_skipped():
    slot = LabCache()
    with pytest.raises(OSError, match="no memory"):
        slot.hold("a", lambda: Lab(boots=False))
    with pytest.raises(pytest.skip.Exception):
        slot.hold("a", Lab)
    assert slot.hold("b", Lab)
