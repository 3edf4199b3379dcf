"""What the last check of a run concludes about a node."""

import pytest

from kafka_rolling_restart.model.observation import NodeObservation
from kafka_rolling_restart.rules.liveness import is_unreadable_member, was_replaced
from tests.support.fakes.watch import HEALTHY_READING, PROXY_REFUSED
from tests.support.samples.evidence import ABSENT, MEMBER, OLD_JVM


@pytest.mark.parametrize(
    ("was_restarted", "lag_s", "expected"),
    [(True, 0, True), (False, 0, False), (True, 30, False)],
    ids=["restarted", "not restarted by this run", "cached reading"],
)
def test_only_a_fresh_reading_shows_that_a_restarted_process_was_replaced(
    was_restarted, lag_s, expected
):
    observation = NodeObservation(
        MEMBER, HEALTHY_READING, lag_s=lag_s, own_jvm=OLD_JVM, was_restarted=was_restarted
    )
    assert was_replaced(observation) == expected


@pytest.mark.parametrize(
    ("member", "reading", "expected"),
    [
        (MEMBER, PROXY_REFUSED, True),
        (MEMBER, HEALTHY_READING, False),
        (ABSENT, PROXY_REFUSED, False),
    ],
)
def test_unreadable_member_is_registered_but_has_no_metrics(member, reading, expected):
    assert is_unreadable_member(NodeObservation(member, reading)) == expected
