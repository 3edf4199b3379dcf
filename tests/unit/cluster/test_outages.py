"""Which observations show that a restarted node was away."""

from types import SimpleNamespace

import pytest

from kafka_rolling_restart.cluster.outages import Outages
from kafka_rolling_restart.model.membership import ListenerStatus, Membership, Presence

SERVES = ListenerStatus(serves=True)
SILENT = ListenerStatus(serves=False)
REFUSES = ListenerStatus(serves=False, refused=True)
ABSENT = Membership(Presence.ABSENT)
UNKNOWN = Membership(Presence.UNKNOWN)
FIRST = Membership(Presence.PRESENT, identity=1)
SECOND = Membership(Presence.PRESENT, identity=2)


@pytest.mark.parametrize(
    ("responses", "is_away"),
    [
        ([SERVES, REFUSES, SERVES], [False, True, False]),
        ([SILENT, SERVES, SILENT, SILENT], [False, False, False, True]),
        ([FIRST, ABSENT, UNKNOWN, FIRST], [False, True, False, False]),
        ([FIRST, FIRST, SECOND, SECOND], [False, False, True, False]),
    ],
    ids=["a refusal", "two missed pings", "no membership", "a new registration"],
)
def test_node_is_away(responses, is_away):
    remaining = iter(responses)

    def respond(_ids, _timeout):
        return {1: next(remaining)}

    reached = frozenset({1} if isinstance(responses[0], ListenerStatus) else ())
    registry = SimpleNamespace(serving=respond, observe=respond)
    outages = Outages(registry, SimpleNamespace(reached=reached))

    assert [outages.find_away([1]) == {1} for _ in responses] == is_away
