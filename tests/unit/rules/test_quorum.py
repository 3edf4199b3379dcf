"""The quorum's rule as a table: which voter may be stopped, and what is said of those behind."""

from collections.abc import Iterable
from dataclasses import replace

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S, Quorum, QuorumReplica
from kafka_rolling_restart.rules.quorum import (
    confirmed,
    never_tolerates,
    new_disk,
    reason_not_to_stop,
    reasons,
)

NEVER = None  # was caught up since the leader was elected
TWO = Broker(2, "n2", is_controller=True)


def quorum(
    *behind: float | None, leader: int = 1, observers: dict[int, float | None] | None = None
) -> Quorum:
    """Return a quorum with the voters 1, 2, ..., so many s behind its leader."""
    voters = tuple(QuorumReplica(one, late, 9) for one, late in enumerate(behind, 1))
    others = (observers or {}).items()
    return Quorum(leader, 5, voters, tuple(QuorumReplica(one, late, 9) for one, late in others))


def controller(node_id: int) -> Broker:
    return Broker(node_id, f"c{node_id}", is_broker=False, is_controller=True)


def test_a_voter_may_be_stopped_while_the_others_are_a_majority() -> None:
    for seen, stopped, allowed in (
        (quorum(0, 0), 2, False),
        (quorum(0, 0, 0), 1, True),  # the leader, too
        (quorum(0, 0, 9), 3, True),  # it is the one that is behind
        (quorum(0, 0, 9), 2, False),
        (quorum(0, 0, NEVER), 1, False),
        (quorum(0, 0, 0, 9), 1, False),
        (quorum(0, CAUGHT_UP_S, CAUGHT_UP_S), 1, True),
        (quorum(0, 0, CAUGHT_UP_S + 0.1), 1, False),
        (quorum(0, 9, 9), 42, True),  # no voter
        (None, 1, True),
    ):
        said = reason_not_to_stop(controller(stopped), seen)
        assert (said == "") is allowed, (stopped, seen)


def test_the_leader_waits_for_voters_that_can_elect_another() -> None:
    seen = quorum(0, 0, 0)
    second = replace(seen.voters[1], can_elect=False)
    seen = replace(seen, voters=(seen.voters[0], second, seen.voters[2]))
    allowed = [reason_not_to_stop(controller(one), seen) == "" for one in (1, 2, 3)]
    assert allowed == [False, True, True]


def test_reason_lists_the_lagging_voters_and_the_required_majority() -> None:
    said = reason_not_to_stop(controller(1), quorum(0, 0, 9))
    assert (
        "1 of 3 quorum voters" in said
        and "2 are needed (not caught up, or its port is closed: 3)" in said
    )
    assert "closed: none)" in reason_not_to_stop(controller(1), quorum(0, 0))


def test_one_or_two_voters_never_tolerate_a_stop() -> None:
    sizes = {size: quorum(*[0.0] * size) for size in range(1, 6)}
    assert [size for size, seen in sizes.items() if never_tolerates(controller(1), seen)] == [1, 2]
    assert not never_tolerates(controller(42), sizes[1]) and not never_tolerates(TWO, None)


def test_voters_and_brokers_that_are_behind_are_reasons() -> None:
    seen = quorum(0, 0.5, 7, NEVER, observers={11: 0.2, 12: 31.0, 13: NEVER, 99: 250.0})
    nodes = {one: Broker(one, f"n{one}") for one in (11, 12, 13, 14)}
    nodes |= {one: controller(one) for one in (1, 2, 3, 4)}
    found = reasons(seen, nodes)  # nothing of 99, which is none of ours
    keys = " ".join(one.key for one in found)
    assert keys == "voter 3 voter 4 metadata 12 metadata 13 metadata 14"
    said = ("7 s", "not caught up", "31 s", "not caught up", "not follow")
    assert all(text in one.text for text, one in zip(said, found, strict=True))
    assert not any("disk" in one.text for one in found)


def test_voter_with_a_new_disk_gets_advice_to_remove_and_add_it() -> None:
    seen = quorum(0, 9, 52, 9, observers={1: 0.0, 2: 9.0, 3: 0.0})
    (reason,) = [one for one in reasons(seen, {}) if "new disk" in one.text]
    assert "run `kafka-metadata-quorum.sh remove-controller`, then `add-c" in reason.text
    told = [new_disk(controller(one), seen) for one in (1, 2, 3, 4, 5)]
    assert told == [None, None, reason, None, None] and new_disk(TWO, None) is None


def test_lagging_combined_node_is_reported_once() -> None:
    assert [one.key for one in reasons(quorum(0, 9, 0), {2: TWO})] == ["voter 2"]


def test_voter_is_caught_up_once_it_reaches_the_leaders_earlier_offset() -> None:
    def seen(epoch: int, ends: Iterable[int]) -> Quorum:
        return Quorum(2, epoch, tuple(QuorumReplica(i, 0.1, end) for i, end in enumerate(ends, 1)))

    for leader_had, ends, epoch, caught_up in (
        (10, (12, 12, 12), 1, [1, 2, 3]),
        (10, (10, 12, 10), 1, [1, 2, 3]),  # what the leader has written since is not asked for
        (10, (9, 12, 10), 1, [2, 3]),
        (10, (-1, 12, -1), 1, [2]),
        (10, (12, 12, 12), 2, [2]),
        (0, (0, 0, -1), 1, [1, 2]),
        (-1, (10, 10, 10), 1, [2]),  # the end of its log is not known
    ):
        now = confirmed(seen(epoch, ends), seen(1, [leader_had] * 3))
        assert [one.id for one in now.voters if one.is_caught_up] == caught_up, (leader_had, ends)
    now = confirmed(seen(1, [12] * 3), seen(1, [10]))  # the leader was not among the voters
    assert [one.id for one in now.voters if one.is_caught_up] == [2]


def test_broker_listed_twice_by_the_quorum_is_judged_by_its_newer_entry() -> None:
    """For 5 min after its upgrade from Kafka 3.8 to 3.9."""
    twice = (QuorumReplica(7, 290.0, 5), QuorumReplica(7, 0.1, 9), QuorumReplica(8, None, 9))
    seen = replace(quorum(0, 0, 0), observers=twice)
    assert seen.replica(7) == twice[1] and reasons(seen, {7: Broker(7, "n7")}) == []
