"""Check that the lab's observer reports downtime and restarts correctly."""

from .host_scripts.process import wait_until
from .lab import Lab
from .observer import Down, Reading, Seen, find_downs, most_at_once

PATIENCE = 30.0  # s; a generous limit for steps that are instant on an idle machine


def test_killed_and_frozen_brokers_are_down_until_the_reset(lab: Lab) -> None:
    lab.hosts[1].kill()
    lab.hosts[2].freeze()
    assert wait_until(lambda: lab.observer.most_down() == 2, PATIENCE)
    assert {down.id for down in lab.observer.downs()} == {2, 3}
    lab.reset()
    assert lab.is_healthy() and lab.registered() == [1, 2, 3]
    assert (lab.observer.downs(), lab.observer.restarted(), lab.observer.new_jvms()) == ([], [], [])


def seen(moment: float, pid: int | None, said: Reading) -> Seen:
    """Return a history entry for a single-node cluster."""
    return Seen(moment, {} if pid is None else {1: pid}, {1: said})


def test_broker_is_down_until_its_new_process_reports_running() -> None:
    old, new = Reading(10, 3), Reading(11, 3)
    history = [seen(0, 10, old), seen(2, None, old), seen(3, 11, old), seen(4, 11, Reading(11, 1))]
    assert find_downs(1, history) == [Down(1, 2, None)]
    assert find_downs(1, [*history, seen(6, 11, new)]) == [Down(1, 2, 6, is_restarted=True)]


def test_a_broker_that_was_frozen_comes_back_as_the_same_process() -> None:
    old = Reading(10, 3)
    history = [seen(0, 10, old), seen(4, None, old), seen(6, 10, old)]
    assert find_downs(1, history) == [Down(1, 4, 6)]


def test_voter_is_down_until_it_follows_but_not_during_an_election() -> None:
    history = [seen(0, 10, Reading(10, raft="leader")), seen(4, 10, Reading(10, raft="candidate"))]
    assert find_downs(1, history, votes=True) == []
    history += [seen(5, 11, Reading(10)), seen(6, 11, Reading(11, raft="unattached"))]
    assert find_downs(1, history, votes=True) == [Down(1, 5, None)]


def test_adjacent_downtimes_do_not_overlap() -> None:
    assert most_at_once([Down(1, 0, 5), Down(2, 5, 6)]) == 1
    assert most_at_once([Down(1, 0, 5), Down(2, 4, None)]) == 2
