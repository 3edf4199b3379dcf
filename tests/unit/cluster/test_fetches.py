"""`Fetches` tells a slow follower from one that fetches nothing."""

import pytest

from kafka_rolling_restart.cluster.fetches import Fetches
from kafka_rolling_restart.model.cluster_state import Lag, LogEnds


def measure(*ends):
    """Measure broker 2's replica on leader 1 every 15 s. Each end is a pair of the follower's and
    the leader's offset, or None if the replica is in sync."""
    fetches = Fetches()
    for number, pair in enumerate(ends):
        lags = {("t-0", 2): Lag(0, ends=LogEnds(*pair, leader_id=1))} if pair else {}
        fetches.note(lags, 15.0 * number)
    return fetches, 15.0 * number


@pytest.mark.parametrize(
    ("ends", "is_fetching", "has_stopped"),
    [
        pytest.param([(5, 10)], False, False, id="one measurement"),
        pytest.param([(5, 10), (6, 20), (6, 30)], True, False, id="slow"),
        pytest.param([(5, 10), (5, 20)], False, False, id="too early to tell"),
        pytest.param([(5, 10), (5, 20), (5, 20)], False, True, id="cut off"),
        pytest.param([(5, 10), (5, 10), (5, 10)], False, False, id="idle leader"),
        pytest.param([(5, 10), (5, 20), (5, 30), (6, 40)], True, False, id="fetches again"),
        pytest.param([(5, 10), (6, 20), (6, 30), (6, 40), (6, 50)], False, True, id="stops later"),
        pytest.param([(5, 10), (5, 20), (5, 30), None, (40, 50)], False, False, id="rejoined"),
    ],
)
def test_follower_is_judged_by_its_log_end_offset(ends, is_fetching, has_stopped):
    fetches, now = measure(*ends)

    assert fetches.fetching_followers(now) == ({2} if is_fetching else set())
    assert fetches.serving_leaders(now) == ({1} if is_fetching else set())
    assert fetches.stopped_followers(now) == ({2} if has_stopped else set())
