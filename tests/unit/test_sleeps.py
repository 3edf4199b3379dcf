"""The no_long_sleep fixture in conftest.py fails any test that sleeps for too long."""

import sys
import threading
import time

import pytest

from tests.support.sleeps import Sleeps


@pytest.mark.skipif(sys.version_info < (3, 13), reason="auditing time.sleep needs Python 3.13")
def test_a_test_whose_thread_sleeps_for_long_fails(
    request: pytest.FixtureRequest, sleeps: Sleeps
) -> None:
    """check() fails the test if any thread has slept for more than 0.1 s at a time."""
    assert "no_long_sleep" in request.fixturenames  # the fixture applies to every unit test
    time.sleep(0.001)
    sleeps.check()

    thread = threading.Thread(target=time.sleep, args=(0.11,))
    thread.start()
    thread.join()
    with pytest.raises(pytest.fail.Exception, match="time.sleep for 0.11 s"):
        sleeps.check()
