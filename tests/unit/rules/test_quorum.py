"""Which voters may be stopped, and how nodes that lag behind the quorum leader are reported."""

from collections.abc import Iterable
from dataclasses import replace

import pytest

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import CAUGHT_UP_S, Quorum, QuorumReplica
from kafka_rolling_restart.rules.quorum import (
    confirmed,
    never_tolerates,
    new_disk,
    reason_not_to_stop,
    reasons,
)

# The lag of a replica that has not caught up since the leader was elected.
NEVER_CAUGHT_UP = None
COMBINED_NODE_2 = Broker(2, "n2", is_controller=True)


def make_quorum(
    voter_lags_s: list[float | None],
    leader: int = 1,
    observers: dict[int, float | None] | None = None,
) -> Quorum:
    """Return a quorum whose voters are numbered from 1. ``observers`` maps node ids to lags."""
    voters = tuple(
        QuorumReplica(node_id, behind_s=lag_s, log_end=9)
        for node_id, lag_s in enumerate(voter_lags_s, 1)
    )
    observer_lags = (observers or {}).items()
    return Quorum(
        leader=leader,
        epoch=5,
        voters=voters,
        observers=tuple(
            QuorumReplica(node_id, behind_s=lag_s, log_end=9) for node_id, lag_s in observer_lags
        ),
    )


def controller(node_id: int) -> Broker:
    return Broker(node_id, f"c{node_id}", is_broker=False, is_controller=True)


@pytest.mark.parametrize(
    ("quorum", "stopped_id", "is_allowed"),
    [
        pytest.param(make_quorum(voter_lags_s=[0, 0]), 2, False, id="one of two voters"),
        pytest.param(make_quorum(voter_lags_s=[0, 0, 0]), 1, True, id="leader of a healthy quorum"),
        pytest.param(make_quorum(voter_lags_s=[0, 0, 9]), 3, True, id="the lagging voter itself"),
        pytest.param(make_quorum(voter_lags_s=[0, 0, 9]), 2, False, id="another voter lags"),
        pytest.param(
            make_quorum(voter_lags_s=[0, 0, NEVER_CAUGHT_UP]),
            1,
            False,
            id="another voter never caught up",
        ),
        pytest.param(
            make_quorum(voter_lags_s=[0, 0, 0, 9]), 1, False, id="one of four voters lags"
        ),
        pytest.param(
            make_quorum(voter_lags_s=[0, CAUGHT_UP_S, CAUGHT_UP_S]), 1, True, id="lag at the limit"
        ),
        pytest.param(
            make_quorum(voter_lags_s=[0, 0, CAUGHT_UP_S + 0.1]), 1, False, id="lag above the limit"
        ),
        pytest.param(make_quorum(voter_lags_s=[0, 9, 9]), 42, True, id="not a voter"),
        pytest.param(None, 1, True, id="no quorum"),
    ],
)
def test_a_voter_may_be_stopped_while_the_others_are_a_majority(quorum, stopped_id, is_allowed):
    """A voter may be stopped if the remaining caught-up voters are a majority of all voters. A
    voter is caught up if it lags by at most CAUGHT_UP_S (3 s). `make_quorum` numbers the voters
    from 1, and voter 1 is the leader."""
    reason = reason_not_to_stop(controller(stopped_id), quorum)
    assert (reason == "") is is_allowed, (stopped_id, quorum)


def test_leader_is_not_stopped_unless_the_other_voters_can_elect_a_successor() -> None:
    """Voter 2 cannot take part in an election. Stopping leader 1 would leave only voter 3 to vote,
    which is not a majority. Stopping a follower is allowed, because it causes no election."""
    quorum = make_quorum(voter_lags_s=[0, 0, 0])
    voter_2 = replace(quorum.voters[1], closed_port="n2:9093: no connection within 1 s")
    quorum = replace(quorum, voters=(quorum.voters[0], voter_2, quorum.voters[2]))

    reason = reason_not_to_stop(controller(1), quorum)  # the leader
    assert "1 of 3 quorum voters could elect" in reason
    assert "closed on voter 2 (n2:9093: no connection within 1 s). A firewall" in reason
    assert "before you resume" in reason
    assert reason_not_to_stop(controller(2), quorum) == ""
    assert reason_not_to_stop(controller(3), quorum) == ""


@pytest.mark.parametrize(("closed_ids", "is_allowed"), [({2}, True), ({2, 3}, False)])
def test_leader_of_five_voters_tolerates_one_closed_port(closed_ids, is_allowed):
    quorum = make_quorum(voter_lags_s=[0] * 5)
    voters = [
        replace(voter, closed_port="closed") if voter.id in closed_ids else voter
        for voter in quorum.voters
    ]

    reason = reason_not_to_stop(controller(1), replace(quorum, voters=tuple(voters)))

    assert (not reason) == is_allowed


def test_firewall_is_not_blamed_for_a_voter_that_is_down():
    quorum = make_quorum(voter_lags_s=[0, 0, 9])
    voter_3 = replace(quorum.voters[2], closed_port="n3:9093: Connection refused")
    quorum = replace(quorum, voters=(*quorum.voters[:2], voter_3))

    assert reason_not_to_stop(controller(1), quorum).endswith("(not caught up: 3)")


def test_reason_lists_the_lagging_voters_and_the_required_majority() -> None:
    """Voter 3 lags by 9 s, so stopping voter 1 would leave only voter 2."""
    reason = reason_not_to_stop(controller(1), make_quorum(voter_lags_s=[0, 0, 9]))

    assert "1 of 3 quorum voters" in reason
    assert "2 are needed (not caught up: 3)" in reason
    # With two voters, the stop is refused although neither lags.
    assert "up: none)" in reason_not_to_stop(controller(1), make_quorum(voter_lags_s=[0, 0]))


def test_one_or_two_voters_never_tolerate_a_stop() -> None:
    quorums_by_size = {size: make_quorum(voter_lags_s=[0.0] * size) for size in range(1, 6)}

    assert [
        size for size, quorum in quorums_by_size.items() if never_tolerates(controller(1), quorum)
    ] == [1, 2]
    # The rule does not apply to a node that is not a voter, or to a cluster without a quorum.
    assert not never_tolerates(controller(42), quorums_by_size[1])
    assert not never_tolerates(COMBINED_NODE_2, quorum=None)


def test_lagging_voters_and_brokers_are_reported() -> None:
    """Voters are numbered from 1, and a lag of up to 3 s is fine. The quorum does not
    list broker 14."""
    quorum = make_quorum(
        voter_lags_s=[0, 0.5, 7, NEVER_CAUGHT_UP],
        observers={11: 0.2, 12: 31.0, 13: NEVER_CAUGHT_UP, 99: 250.0},
    )
    nodes = {node_id: Broker(node_id, f"n{node_id}") for node_id in (11, 12, 13, 14)}
    nodes |= {node_id: controller(node_id) for node_id in (1, 2, 3, 4)}
    # Observer 99 is not one of the expected nodes, so it is not reported.
    expected_texts = {
        "voter 3": "7 s",
        "voter 4": "not caught up",
        "metadata 12": "31 s",
        "metadata 13": "not caught up",
        "metadata 14": "not follow",
    }

    lag_reasons = reasons(quorum, nodes)

    assert [reason.key for reason in lag_reasons] == list(expected_texts)

    for reason in lag_reasons:
        assert expected_texts[reason.key] in reason.text
        # Ordinary lag must not get the advice for a voter whose disk was replaced.
        assert "disk" not in reason.text


def test_voter_with_a_new_disk_gets_advice_to_remove_and_add_it() -> None:
    # Only node 3 lags as a voter while it is caught up as an observer, which indicates a new disk.
    quorum = make_quorum(voter_lags_s=[0, 9, 52, 9], observers={1: 0.0, 2: 9.0, 3: 0.0})
    (reason,) = [reason for reason in reasons(quorum, expected={}) if "new disk" in reason.text]
    assert "run `kafka-metadata-quorum.sh remove-controller`, then `add-c" in reason.text

    reason_per_node = [new_disk(controller(node_id), quorum) for node_id in (1, 2, 3, 4, 5)]
    assert reason_per_node == [None, None, reason, None, None]
    assert new_disk(COMBINED_NODE_2, quorum=None) is None


def test_lagging_combined_node_is_reported_once() -> None:
    """Node 2 lags by 9 s. It is reported as a voter, and not again as a broker."""
    assert [
        reason.key
        for reason in reasons(make_quorum(voter_lags_s=[0, 9, 0]), expected={2: COMBINED_NODE_2})
    ] == ["voter 2"]


def quorum_led_by_2(epoch: int, log_ends: Iterable[int]) -> Quorum:
    voters = tuple(
        QuorumReplica(node_id, behind_s=0.1, log_end=log_end)
        for node_id, log_end in enumerate(log_ends, start=1)
    )
    return Quorum(leader=2, epoch=epoch, voters=voters)


@pytest.mark.parametrize(
    ("earlier_offset", "log_ends", "epoch", "expected_ids"),
    [
        pytest.param(10, (12, 12, 12), 1, [1, 2, 3], id="all are at the log end"),
        pytest.param(10, (10, 12, 10), 1, [1, 2, 3], id="later writes are not required"),
        pytest.param(10, (9, 12, 10), 1, [2, 3], id="one voter is behind"),
        pytest.param(10, (-1, 12, -1), 1, [2], id="unknown voter offsets"),
        pytest.param(10, (12, 12, 12), 2, [2], id="new epoch"),
        pytest.param(0, (0, 0, -1), 1, [1, 2], id="empty log"),
        pytest.param(-1, (10, 10, 10), 1, [2], id="unknown leader offset"),
    ],
)
def test_voter_is_caught_up_once_it_reaches_the_leaders_earlier_offset(
    earlier_offset, log_ends, epoch, expected_ids
):
    """The quorum is read twice. A follower is caught up if it has reached the leader's offset from
    the first reading, with no election in between. The leader, 2, is always caught up. `log_ends`
    is the second reading for voters 1 to 3, and -1 means unknown."""
    earlier_quorum = quorum_led_by_2(epoch=1, log_ends=[earlier_offset] * 3)
    current_quorum = quorum_led_by_2(epoch, log_ends)
    voters = confirmed(current_quorum, earlier_quorum).voters

    assert [voter.id for voter in voters if voter.is_caught_up] == expected_ids


def test_no_follower_is_caught_up_if_the_leader_was_not_listed_earlier() -> None:
    """The earlier reading of the quorum omits leader 2, so the offset that followers must reach is
    unknown. Only the leader itself is treated as caught up."""
    earlier_quorum = quorum_led_by_2(epoch=1, log_ends=[10])  # lists only voter 1
    current_quorum = quorum_led_by_2(epoch=1, log_ends=[12] * 3)
    voters = confirmed(current_quorum, earlier_quorum).voters

    assert [voter.id for voter in voters if voter.is_caught_up] == [2]


def test_broker_listed_twice_by_the_quorum_is_judged_by_its_newer_entry() -> None:
    """A broker is listed twice for 5 minutes after its upgrade from Kafka 3.8 to 3.9."""
    observers = (
        QuorumReplica(7, behind_s=290.0, log_end=5),
        QuorumReplica(7, behind_s=0.1, log_end=9),
        QuorumReplica(8, behind_s=None, log_end=9),
    )
    quorum = replace(make_quorum(voter_lags_s=[0, 0, 0]), observers=observers)

    assert quorum.replica(7) == observers[1]
    assert reasons(quorum, expected={7: Broker(7, "n7")}) == []


@pytest.mark.parametrize(
    ("lags_s", "is_allowed"),
    [([0], True), ([0, 0], True), ([0, 9], False), ([0, 0, 9], False), ([0, 0, 0, 0, 9], True)],
)
def test_allow_downtime_lowers_the_majority_only_for_one_or_two_voters(lags_s, is_allowed):
    reason = reason_not_to_stop(controller(1), make_quorum(lags_s), allows_downtime=True)
    assert (not reason) == is_allowed
