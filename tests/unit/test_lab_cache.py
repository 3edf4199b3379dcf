"""Each pytest worker caches one Kafka lab, which is reset between tests or else replaced."""

import pytest

from tests.lab.cache import LabCache


class FakeLab:
    """A lab whose boot or reset can be made to fail."""

    def __init__(self, can_boot: bool = True, can_reset: bool = True) -> None:
        self._can_boot = can_boot
        self._can_reset = can_reset
        self.is_closed = False

    def __enter__(self) -> "FakeLab":
        if not self._can_boot:
            raise OSError("no memory")
        return self

    def __exit__(self, *_error: object) -> None:
        self.is_closed = True

    def reset(self) -> None:
        if not self._can_reset:
            raise OSError("broker 2 is gone")


def test_lab_is_reused_until_another_kind_is_needed():
    """hold() takes the kind of lab, and a factory that it calls only if it needs a new lab."""
    cache = LabCache()
    lab = FakeLab()
    other_lab = FakeLab()

    assert cache.hold("a", lambda: lab) is lab
    assert cache.hold("a", FakeLab) is lab
    assert cache.hold("b", lambda: other_lab) is other_lab
    assert lab.is_closed


def test_lab_that_cannot_be_reset_is_replaced():
    """Two tests request a lab of kind "a". The reset between them raises "broker 2 is gone"."""
    cache = LabCache()
    broken_lab = FakeLab(can_reset=False)
    new_lab = FakeLab()
    assert cache.hold("a", lambda: broken_lab) is broken_lab

    with pytest.warns(UserWarning, match="broker 2 is gone"):
        assert cache.hold("a", lambda: new_lab) is new_lab
    assert broken_lab.is_closed


def test_boot_failure_fails_one_test_and_skips_later_tests_of_that_lab_kind():
    """A lab (a Kafka test cluster) of kind "a" cannot boot. Kind "b" is unaffected.

    Each call of hold() stands for one test that requests a lab of that kind.
    """
    cache = LabCache()
    with pytest.raises(OSError, match="no memory"):
        cache.hold("a", lambda: FakeLab(can_boot=False))
    with pytest.raises(pytest.skip.Exception):
        cache.hold("a", FakeLab)

    assert cache.hold("b", FakeLab)
