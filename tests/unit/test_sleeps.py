"""A test that sleeps is found: see conftest.py."""

import sys
import threading
import time

import pytest

from tests.support.sleeps import Sleeps


@pytest.mark.skipif(sys.version_info < (3, 13), reason="Python tells of a sleep since 3.13")
def test_a_test_whose_thread_sleeps_for_long_fails(
    request: pytest.FixtureRequest, sleeps: Sleeps
) -> None:
    assert "no_long_sleep" in request.fixturenames  # every test has it
    time.sleep(0.001)
    sleeps.check()
    thread = threading.Thread(target=time.sleep, args=(0.11,))
    thread.start()
    thread.join()
    with pytest.raises(pytest.fail.Exception, match="time.sleep for 0.11 s"):
        sleeps.check()
