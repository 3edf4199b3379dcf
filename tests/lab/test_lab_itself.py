"""Check that the lab's observer reports downtime and restarts correctly."""

from .broker import RUNNING
from .host_scripts.process import wait_until
from .lab import Lab
from .observer import ClusterSample, Downtime, Reading, find_downtimes, max_concurrent

NODE_ID = 1
OLD_PID = 10
NEW_PID = 11
STARTING = 1  # a BrokerState
TIMEOUT = 30.0  # s; a generous limit for steps that are instant on an idle machine


def test_killed_and_frozen_brokers_are_down_until_the_reset(lab: Lab) -> None:
    lab.hosts[1].kill()
    lab.hosts[2].freeze()
    assert wait_until(lambda: lab.observer.max_down_at_once() == 2, TIMEOUT)
    assert {down.id for down in lab.observer.downs()} == {2, 3}

    lab.reset()
    assert lab.is_healthy()
    assert lab.registered() == [1, 2, 3]
    assert lab.observer.downs() == []
    assert lab.observer.restarted() == []
    assert lab.observer.nodes_with_new_pid() == []


def sample(time: float, pid: int | None, reading: Reading) -> ClusterSample:
    """Return a history entry for a single-node cluster."""
    pids = {} if pid is None else {NODE_ID: pid}
    return ClusterSample(time, pids, readings={NODE_ID: reading})


def test_broker_is_down_until_its_new_process_reports_running() -> None:
    """The old process is gone at time 2, and the new one appears at 3 and reports RUNNING at 6. The
    stale RUNNING reading of the old process must not shorten that downtime."""
    old_reading = Reading(OLD_PID, state=RUNNING)
    history = [
        sample(time=0, pid=OLD_PID, reading=old_reading),
        sample(time=2, pid=None, reading=old_reading),
        sample(time=3, pid=NEW_PID, reading=old_reading),
        sample(time=4, pid=NEW_PID, reading=Reading(NEW_PID, state=STARTING)),
    ]
    assert find_downtimes(NODE_ID, history) == [Downtime(NODE_ID, since=2, until=None)]

    history.append(sample(time=6, pid=NEW_PID, reading=Reading(NEW_PID, state=RUNNING)))
    assert find_downtimes(NODE_ID, history) == [
        Downtime(NODE_ID, since=2, until=6, is_restarted=True)
    ]


def test_frozen_broker_comes_back_as_the_same_process() -> None:
    """The observer records no pid for a frozen broker, so this broker is down from time 4 to 6. It
    comes back with the same pid, so the downtime is not a restart."""
    reading = Reading(OLD_PID, state=RUNNING)
    history = [
        sample(time=0, pid=OLD_PID, reading=reading),
        sample(time=4, pid=None, reading=reading),
        sample(time=6, pid=OLD_PID, reading=reading),
    ]
    assert find_downtimes(NODE_ID, history) == [
        Downtime(NODE_ID, since=4, until=6, is_restarted=False)
    ]


def test_voter_is_down_until_it_follows_but_not_during_an_election() -> None:
    """The observer treats a restarted quorum voter as down until it is a leader or a follower
    again. A voter that only takes part in an election is not down."""
    # An election turns the leader into a candidate, but its process keeps running.
    history = [
        sample(time=0, pid=OLD_PID, reading=Reading(OLD_PID, raft="leader")),
        sample(time=4, pid=OLD_PID, reading=Reading(OLD_PID, raft="candidate")),
    ]
    assert find_downtimes(NODE_ID, history, as_voter=True) == []

    # The voter is restarted, and its new process does not follow a leader yet.
    history += [
        # This reading is stale: it still comes from the old process.
        sample(time=5, pid=NEW_PID, reading=Reading(OLD_PID)),
        sample(time=6, pid=NEW_PID, reading=Reading(NEW_PID, raft="unattached")),
    ]
    assert find_downtimes(NODE_ID, history, as_voter=True) == [
        Downtime(NODE_ID, since=5, until=None)
    ]


def test_adjacent_downtimes_do_not_overlap() -> None:
    first_downtime = Downtime(id=1, since=0, until=5)
    assert max_concurrent([first_downtime, Downtime(id=2, since=5, until=6)]) == 1
    assert max_concurrent([first_downtime, Downtime(id=2, since=4, until=None)]) == 2
