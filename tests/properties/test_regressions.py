"""Minimal counterexamples from past bugs, and schedules that random generation rarely produces."""

from dataclasses import replace
from functools import partial
from typing import Any

import pytest

from tests.properties.promises import PROMISES, Story
from tests.simulation.lock import NotedLock
from tests.simulation.schedule import (
    ALL,
    KRAFT,
    OTHER,
    OWN_AND_STRANGER,
    ZOOKEEPER,
    Deed,
    Fault,
    Job,
    Kind,
    Nature,
    Schedule,
    Signal,
)
from tests.simulation.world import World
from tests.support.last_lines import ending_of
from tests.support.schedules import COMBINED, FOUR, NEVER_STARTS, SOUND

# These hosts are slow to find a node's process, which gives the quorum time to change between the
# last health check and the stop.
SLOW_HOSTS = Schedule(
    registry=KRAFT, roles="controllers", controllers=(Nature(found=8.0),) * 3, election=1.0
)
CRASHES = Nature(lives=(20.0,) * 20, supervised=True)  # a crash loop after the restart
# The first start exits with code 0 but does nothing.
LOST_START = Nature(starts=(Deed(works=False),))
kraft = partial(Schedule, registry=KRAFT)
after_stop = partial(Fault, stop=1)

STOPPED_BY_OTHERS = kraft(
    natures=(Nature(unregisters=20.0), SOUND),
    election=1.0,
    faults=(Fault(Kind.VOTER_DIES, lasts=2.0), Fault(Kind.RESTARTED, broker=None, lasts=2.0)),
    controllers_first=False,
)
LONG_TASKS = replace(FOUR, post_stop=Job(seconds=100.0))
STARTS_LATE = replace(
    LONG_TASKS, natures=(Nature(starts=(Deed(works=False, status=1),)), SOUND, SOUND, SOUND)
)
START_IS_CUT = replace(LONG_TASKS, faults=(after_stop(Kind.SSH, at=100.0, lasts=10.0),))
RESTARTED_BY_OTHERS = Fault(Kind.RESTARTED, broker=0, at=0.5)
LOCK_AND_BROKER = (after_stop(Kind.OUR_SESSION, at=8.0), after_stop(Kind.RESTARTED, 2, at=9.0))
NEEDS_RESTART = replace(
    FOUR,
    registry=KRAFT,
    copies=3,
    limit=150.0,
    faults=(Fault(Kind.BEHIND, broker=2, lasts=100_000.0),),
)


def stopped_again(combined: bool, place: int) -> Schedule:
    """Return a schedule in which another user stops a restarted broker just as a signal arrives."""
    return kraft(
        natures=(Nature(loads=4.0),) * 3,
        interval=2.0,
        election=1.0,
        faults=(Fault(Kind.RESTARTED, broker=place, stop=2, at=12.0, lasts=20.0),),
        signals=(Signal(stop=2, at=12.0),),
        post_stop=Job(seconds=2.0),
        plan_size=2,
        combined=combined,
    )


# Each entry has a schedule and its expected outcome, in the format of tests/lab/matrix.py:
# `exit code:stopped brokers, in order:brokers that stay down`.
SCHEDULES = {
    "a restarted broker that was killed a moment ago is not said to be back": (
        Schedule(faults=(after_stop(Kind.DIES, at=12.0),), signals=(Signal(stop=1, at=14.0),)),
        "5:1:1",
    ),
    "nor one for which only its proxy answers, which pretends to forget": (
        Schedule(
            count=3,
            faults=(
                after_stop(Kind.PROXY_STALE, at=12.0, lasts=90.0),
                after_stop(Kind.DIES, at=13.0),
                after_stop(Kind.ZOOKEEPER_OURS, at=13.0, lasts=90.0),
            ),
            signals=(Signal(stop=1, at=19.0),),
        ),
        "5:1:1",
    ),
    "nor one for which only its proxy answers, which may not be emptied": (
        Schedule(
            natures=(Nature(cache=20.0), SOUND),
            count=3,
            faults=(
                after_stop(Kind.DIES, at=28.0),
                after_stop(Kind.ZOOKEEPER_OURS, at=29.0, lasts=90.0),
            ),
            signals=(Signal(stop=1, at=30.0),),
        ),
        "5:1:1",
    ),
    "nor a broker that somebody else is stopping": (stopped_again(False, 0), "5:1,2"),
    "nor a second one": (stopped_again(False, 1), "5:1,2"),
    "nor a voter that somebody else is stopping": (stopped_again(True, 1), "5:2,3"),
    "nor a second voter": (stopped_again(True, 2), "5:2,3"),
    "nor one whose graceful stop waits for another that lags": (
        kraft(
            natures=(SOUND,) * 3,
            limit=150.0,
            faults=(after_stop(Kind.LAGS, broker=2, at=0.1, lasts=900.0),),
        ),
        "5:1",
    ),
    "nor one that went down while others of its batch were in hand": (
        # Broker 1 is still running at the time limit of 60 s. Its stop takes effect after 80 s.
        Schedule(
            natures=(
                Nature(stop=Deed(effect=80.0, returns=3.0)),
                Nature(ends=50.0, registers=40.0),
                SOUND,
            ),
            together=2,
        ),
        "5:2,1:1",
    ),
    "nor one that died while the quorum did not answer the last question": (
        kraft(
            natures=(SOUND,) * 3,
            count=3,
            faults=(
                after_stop(Kind.QUORUM, at=8.0, lasts=900.0),
                after_stop(Kind.DIES, at=14.0),
            ),
            signals=(Signal(stop=1, at=13.0),),
        ),
        "5:1:1",
    ),
    "nor one that the start command ends which was to undo its stop": (
        kraft(
            natures=(
                Nature(
                    stop=Deed(returns=3.0, ends=OTHER),
                    starts=(Deed(returns=45.0, status=1, kills=45.0),),
                ),
                SOUND,
                SOUND,
            ),
            neighbours=2,
        ),
        "5:1",
    ),
    "nor one that crashes after its restart, and is started by systemd": (
        Schedule(natures=(CRASHES, SOUND), count=3, interval=10.0, limit=150.0),
        "5:1",
    ),
    "nor one whose process its host shows": (
        Schedule(natures=(CRASHES, SOUND), count=3, interval=10.0, limit=150.0, exporters=True),
        "5:1",
    ),
    "nor one in KRaft": (
        kraft(natures=(CRASHES, SOUND, SOUND), count=12, interval=10.0, limit=150.0),
        "5:1",
    ),
    "a broker that somebody restarted again is not said to be down in a healthy cluster": (
        kraft(
            natures=(SOUND,) * 3,
            faults=(after_stop(Kind.RESTARTED, at=8.0),),
            signals=(Signal(stop=2, at=1.0),),
        ),
        "143:1,2",
    ),
    "a broker that is fenced for some seconds at the end is not said to be down": (
        kraft(
            faults=(after_stop(Kind.FENCED, at=12.0, lasts=5.0),),
            signals=(Signal(stop=1, at=13.0),),
        ),
        "143:1",
    ),
    "a second signal does not wait long for another node that a stop command ended": (
        kraft(
            natures=(Nature(stop=Deed(ends="all"), read=1.5), SOUND),
            signals=(Signal(stop=1, at=0.75), Signal(stop=1, at=4.0)),
            neighbours=2,
        ),
        "5:1",
    ),
    "without threads, a second signal waits until one node after the other has answered": (
        Schedule(
            natures=(Nature(read=12.0),) * 2,
            faults=(after_stop(Kind.THREADS, lasts=30_000.0),),
            signals=(Signal(stop=1, at=1.0), Signal(stop=1, at=50.0)),
            together=2,
        ),
        "143:2",
    ),
    "an old process that is hidden and ends after a minute does not cost its broker": (
        Schedule(natures=(Nature(visible=False, ends=50.0), SOUND), limit=600.0),
        "0:1,2",
    ),
    "a lock that was lost while a broker was being restarted during its tasks stops nothing": (
        Schedule(
            count=1,
            faults=(Fault(Kind.OUR_SESSION, at=1.0), Fault(Kind.RESTARTED, at=2.0)),
            pre_stop=Job(seconds=7.0),
        ),
        "4",
    ),
    "nor does one in ZooKeeper while another broker was being restarted": (
        Schedule(natures=(SOUND,) * 3, faults=LOCK_AND_BROKER),
        "4:1",
    ),
    "nor does one in KRaft": (kraft(natures=(SOUND,) * 3, faults=LOCK_AND_BROKER), "4:1"),
    "a stop that fails is seen to have changed nothing though sessions were lost": (
        Schedule(
            natures=(Nature(stop=Deed(works=False, returns=1.0, status=5)), SOUND),
            faults=(after_stop(Kind.SESSIONS, at=0.5),),
        ),
        "4:1",
    ),
    "partitions that come back in sync by themselves begin a new row of checks": (
        kraft(
            natures=(Nature(answers=8.0, registers=20.0, catches_up=40.0), SOUND),
            count=3,
            limit=600.0,
            faults=(Fault(Kind.VOTER_DIES, at=2.0, lasts=10.0),),
            combined=True,
        ),
        "0:3,2",  # by then, node 2 is the quorum leader
    ),
    "a broker that somebody else is stopping is not stopped": (STOPPED_BY_OTHERS, "0:2"),
    "it is stopped once more where its host cannot tell": (
        replace(STOPPED_BY_OTHERS, natures=(Nature(unregisters=20.0, names_threads=False), SOUND)),
        "0:1,2",
    ),
    "a broker that its start command killed is left to its host": (
        Schedule(
            natures=(
                SOUND,
                Nature(
                    stop=Deed(effect=80.0, returns=3.0),
                    starts=(Deed(returns=90.0, status=1, kills=90.0),),
                ),
            ),
            limit=150.0,
        ),
        "5:1,2",
    ),
    "a proxy that pretends for hours to forget is refused in bounded time": (
        Schedule(faults=(Fault(Kind.PROXY_STALE, broker=1, at=1.0, lasts=30_000.0),)),
        "3",
    ),
    "a cluster is not called whole while ZooKeeper is away": (
        Schedule(faults=(Fault(Kind.ZOOKEEPER_OURS, stop=2, at=8.0, lasts=30_000.0),)),
        "4:1,2",  # the brokers' metrics show that they are up
    ),
    "a broker is started though the quorum is lost while it stops": (
        kraft(limit=600.0, faults=(after_stop(Kind.QUORUM, at=0.1, lasts=3000.0),)),
        "5:1:1",
    ),
    "a lost start is repeated though the only broker in KRaft mode died meanwhile": (
        kraft(
            migrates=True,
            natures=(SOUND, LOST_START, SOUND),
            limit=300.0,
            faults=(Fault(Kind.DIES, stop=2, at=0.5),),
        ),
        "5:1,2:1",
    ),
    "a broker that catches up is waited for and not restarted for that": (
        kraft(
            natures=(Nature(catches_up=12.0, loads=10.0), SOUND),
            faults=(Fault(Kind.LIAR, lasts=10.0), Fault(Kind.FREEZES, at=1.0, lasts=10.0)),
            election=1.0,
            migrates=True,
            controllers_first=False,
        ),
        "0:1,2",
    ),
    # The quorum leader reports a dead controller as caught up for a few more seconds.
    "a controller that just died is not taken for one that still serves": (
        kraft(
            natures=(SOUND,) * 4,
            count=3,
            limit=150.0,
            election=3.0,
            together=2,
            roles="controllers",
            controllers=(
                Nature(found=0.3),
                Nature(unregisters=2.0, ends=25.0, catches_up=40.0, found=0.3, names_threads=False),
                Nature(unregisters=20.0, recovers=15.0, clock=-3600.0, read=0.5),
            ),
            controllers_first=False,
            copies=2,
        ),
        "0:6,7,5",
    ),
    "tasks of one broker take no start from itself": (
        replace(STARTS_LATE, together=1),
        "0:1,2,3,4",
    ),
    "nor from another": (STARTS_LATE, "0:2,1,4,3"),
    "a start that was just sent is waited for": (replace(START_IS_CUT, together=1), "0:1,2,3,4"),
    "also where tasks of another took long": (START_IS_CUT, "0:2,1,4,3"),
    "no note is kept of a broker that was left alone in its batch": (
        replace(FOUR, registry=KRAFT, faults=(RESTARTED_BY_OTHERS,)),
        "0:2,3,4",
    ),
    "a broker is looked at again where the host of another did not answer for long": (
        replace(
            FOUR,
            registry=KRAFT,
            limit=600.0,
            faults=(
                Fault(Kind.SSH, broker=1, at=1.0, lasts=100.0),
                Fault(Kind.RESTARTED, at=21.0),
            ),
        ),
        "0:2,3,4",
    ),
    "a signal is obeyed once the whole batch is back": (
        replace(FOUR, signals=(Signal(stop=1, at=1.0),)),
        "143:2,1",
    ),
    "one before the controller of a batch is stopped leaves it for another run": (
        replace(
            FOUR,
            natures=(SOUND, Nature(unregisters=2.0), SOUND, SOUND),
            signals=(Signal(stop=1, at=1.0),),
        ),
        "143:2",
    ),
    "a controller is in hand if the others of its batch were restarted by somebody": (
        replace(FOUR, faults=(replace(RESTARTED_BY_OTHERS, broker=1),)),
        "0:1,3,4",
    ),
    "the controller is restarted behind its neighbour of the same rack": (
        COMBINED,
        "0:2,5,3,6,4,1",
    ),
    "it is not stopped once a broker has died that its partitions need": (
        replace(COMBINED, faults=(Fault(Kind.DIES, broker=1, stop=5, at=0.1),)),
        "5:2,5,3,6,4:2",
    ),
    # Brokers 1 and 3 share no partition, but both are voters.
    "it is not stopped once the quorum needs it": (
        replace(
            COMBINED,
            natures=(SOUND,) * 7,
            copies=2,
            faults=(Fault(Kind.DIES, broker=2, stop=5, at=0.1),),
        ),
        "5:2,4,3,5,6:3",
    ),
    "it is not stopped once a task for another has failed": (
        replace(
            FOUR,
            natures=(SOUND, SOUND, Nature(unregisters=3.5), SOUND),
            together=3,
            post_stop=Job(raises=True),
        ),
        "4:2,3",
    ),
    "a broker that ends when the run has given it up is started by its host": (
        kraft(natures=(Nature(unregisters=150.0, falls_silent=0.5, ends=2.0), SOUND, SOUND)),
        "5:1",
    ),
    "a broker that only a restart brings back in sync comes first": (NEEDS_RESTART, "0:3,1,2,4"),
    "also where one is restarted at a time": (replace(NEEDS_RESTART, together=1), "0:3,1,2,4"),
    "but not one that stood still for long, and is catching up": (
        Schedule(
            natures=(Nature(catches_up=25.0), SOUND, SOUND),
            count=3,
            limit=600.0,
            faults=(Fault(Kind.FREEZES, broker=0, at=1.0, lasts=90.0),),
            copies=3,
            speaks_kafka=True,
        ),
        "0:1,2,3",
    ),
    "a broker is waited for while its log shows that it recovers": (
        kraft(natures=(Nature(recovers=300.0), SOUND, SOUND), limit=60.0),
        "0:1,2,3",
    ),
    "a broker that froze while its stop command hit another one was not restarted": (
        kraft(
            natures=(
                Nature(unregisters=20.0),
                Nature(unregisters=20.0, answers=8.0, stop=Deed(returns=3.0, ends=OTHER)),
            ),
            combined=True,
            controllers_first=False,
            neighbours=3,
            has_one_name=False,
            faults=(after_stop(Kind.FREEZES, broker=1, at=8.0, lasts=40.0),),
        ),
        "4:2",
    ),
    "a controller that dies right after its restart is no other process of its host": (
        kraft(
            natures=(SOUND,) * 4,
            roles="all",
            limit=150.0,
            election=1.0,
            faults=(
                Fault(Kind.VOTER_DIES, broker=6, stop=3, at=5.51, lasts=30.0),
                Fault(Kind.LAGS, broker=6, stop=3, at=10.51, lasts=30.0),
                Fault(Kind.FREEZES, broker=5, stop=3, at=10.71, lasts=30.0),
            ),
        ),
        "0:6,7,5,1,2,3,4",
    ),
    "no stop is sent after a signal that came while the disk was slow": (
        kraft(
            natures=(SOUND,) * 3,
            faults=(Fault(Kind.HELD_UP, at=1.0, lasts=2.0),),
            signals=(Signal(at=7.0),),
        ),
        "143",
    ),
}


@pytest.mark.parametrize(("schedule", "ending"), SCHEDULES.values(), ids=SCHEDULES)
def test_regression_schedule_has_the_expected_outcome_and_keeps_all_promises(
    schedule: Schedule, ending: str
) -> None:
    story = Story(schedule)
    stopped = [sent.server.id for sent in story.world.stops]
    down = [one.id for one in story.world.planned if one.id not in story.end.settled]
    found = (str(story.end.status), ",".join(map(str, stopped)), ",".join(map(str, down)))
    assert ":".join(found).rstrip(":") == ending
    for promise in PROMISES:
        promise(story)


SIX = kraft(natures=(SOUND,) * 6, together=2, copies=2)
UPGRADE = Job(seconds=5.0, on_host=True)
STOPS_ALL = Deed(returns=3.0, ends=ALL)
# The tool gives up on broker 1 after 60 s, but it comes back while broker 2 is still starting.
BACK_LATE = Schedule((Nature(registers=80.0), Nature(ends=50.0, recovers=50.0), SOUND), together=2)
CORRECT_STOP = "correct --stop-command in the command for the remaining brokers"
# Each entry has a schedule, text that the output must contain, and text that it must not contain.
LAST_LINES = {
    "an upgrade that completed is not repeated though its broker takes long to start": (
        kraft(natures=(Nature(recovers=620.0, logs=1), SOUND, SOUND), post_stop=UPGRADE),
        "brokers are up: resume 2,3\n",
        "resume 1",
    ),
    "a broker that came back while another one of its batch started is not down": (
        replace(
            SIX,
            natures=(
                Nature(recovers=75.0, logs=1),
                SOUND,
                Nature(ends=50.0, recovers=50.0),
                *(SOUND,) * 3,
            ),
        ),
        "may be DOWN: none; not restarted: broker 2, ",
        "ssh n1",
    ),
    "nor if somebody started it": (
        replace(
            SIX,
            natures=(NEVER_STARTS, SOUND, Nature(ends=55.0, recovers=40.0), *(SOUND,) * 3),
            faults=(after_stop(Kind.STARTED, at=75.0),),
        ),
        "not back within the time limit, but running now: broker 1 (n1)",
        "ssh n1",
    ),
    "a new process that ended since the broker was given up is not said to run": (
        replace(
            SIX,
            natures=(
                Nature(recovers=400.0, logs=1, lives=(70.0,), guarded=False),
                SOUND,
                Nature(ends=55.0, recovers=40.0),
                *(SOUND,) * 3,
            ),
        ),
        "for broker 1 (n1) has since exited [broker-down]\nssh n1 'service kafka1 start'",
        "has a new process",
    ),
    "nor does it hide why another one cannot start": (
        replace(
            SIX,
            natures=(
                Nature(lives=(3.0,) * 9, cause="a wrong value"),
                SOUND,
                Nature(recovers=400.0, logs=1, lives=(70.0,), guarded=False),
                SOUND,
                Nature(ends=55.0, recovers=40.0),
                SOUND,
            ),
            together=3,
        ),
        "for broker 3 (n3) has since exited [broker-cannot-start]\n",
        "",
    ),
    "a broker that was fenced for a moment while another started is not said to be away": (
        kraft(
            natures=(Nature(recovers=400.0, logs=1), *(SOUND,) * 3),
            faults=(after_stop(Kind.FENCED, broker=3, at=4.0, lasts=9.0),),
        ),
        "broker 4 (n4) has also left the cluster",
        "was not in the cluster at the last check",
    ),
    "the summary names a broker that died by itself": (
        kraft(natures=(SOUND,) * 4, faults=(after_stop(Kind.DIES, broker=2, at=20.0),)),
        "may be DOWN: none; not restarted: broker 3, broker 4; unavailable, but not stopped by "
        "this run: broker 3\n",
        "",
    ),
    "a broker whose host went silent after its start, and that serves, is not said to be away": (
        kraft(natures=(SOUND,) * 3, faults=(after_stop(Kind.SSH, at=3.5, lasts=2000.0),)),
        "It is in the cluster, so it is probably running",
        "no sign that the broker came back",
    ),
    "a broker that went down after its task failed has both in the report": (
        replace(
            SIX,
            natures=(Nature(lives=(12.0,)), SOUND, Nature(recovers=35.0), *(SOUND,) * 3),
            post_stop=replace(UPGRADE, raises=True),
        ),
        "printed: no; went down again after its restart",
        "still up",
    ),
    "an old process that has exited since is not said to run beside the new one": (
        kraft(natures=(Nature(ends=80.0), SOUND, SOUND)),
        "Since then, the broker has come back",
        "",
    ),
    "a broker that serves, and whose start command hangs, is not to be started once more": (
        kraft(
            natures=(Nature(starts=(Deed(returns=None),)), SOUND, SOUND),
            signals=(Signal(stop=1, at=80.0), Signal(stop=1, at=90.0)),
        ),
        "A new process is running for broker 1 (n1)",
        "not started yet",
    ),
    "a second signal does not make a broker down that came back since it was given up": (
        replace(
            SIX,
            natures=(Nature(recovers=75.0), SOUND, Nature(ends=50.0, recovers=70.0), *(SOUND,) * 3),
            signals=(Signal(stop=1, at=100.0), Signal(stop=1, at=110.0)),
        ),
        "restarted: broker 1; may be DOWN: broker 3;",
        "ssh n1",
    ),
    "a start that has just failed was sent, and is not sent again once the run is over": (
        kraft(
            natures=(NEVER_STARTS, SOUND, SOUND),
            signals=(Signal(stop=1, at=20.0), Signal(stop=1, at=25.0)),
        ),
        "not seen back, the start command failed: `service kafka1 start` exited with code 1\n",
        "not started yet",
    ),
    "a node that died by itself was not stopped by the stop command for its neighbour": (
        kraft(
            natures=(SOUND,) * 4,
            neighbours=2,
            faults=(after_stop(Kind.DIES, broker=1, at=10.0),),
            signals=(Signal(stop=1, at=14.0),),
        ),
        "may be DOWN: none; not restarted: broker 2, broker 3, broker 4; unavailable, but not "
        "stopped by this run: broker 2\n",
        "stopped by this run, and",
    ),
    "a stop command that also stopped a node which stays down is not to be repeated": (
        kraft(natures=(Nature(stop=STOPS_ALL), NEVER_STARTS, SOUND), neighbours=2),
        CORRECT_STOP,
        "",
    ),
    "nor one whose own broker stays down": (
        kraft(natures=(replace(NEVER_STARTS, stop=STOPS_ALL), SOUND, SOUND), neighbours=2),
        CORRECT_STOP,
        "",
    ),
    "if both are back, only the last message says to correct it": (
        Schedule((Nature(stop=STOPS_ALL), SOUND, SOUND), neighbours=2),
        "Correct --stop-command (in the command below too)",
        CORRECT_STOP,
    ),
    "a broker that is back late is not restarted again": (BACK_LATE, "\nresume 3\n", ""),
    "nor if its tasks have completed": (replace(BACK_LATE, post_stop=Job()), "\nresume 3\n", ""),
    "but it is if a task is left": (replace(BACK_LATE, post_start=Job()), "\nresume 1,2,3\n", ""),
    "its row of the report says that it is back": (BACK_LATE, "; it is back now, down for", ""),
    "one that somebody started in its task was never given up": (
        Schedule(
            post_stop=Job(seconds=100.0),
            faults=(after_stop(Kind.STARTED, at=10.0),),
            signals=(Signal(stop=1, at=40.0), Signal(stop=1, at=50.0)),
        ),
        "report: restarted, down for 50 s",
        "",
    ),
    "a start is enough for the last broker of a plan without tasks": (
        Schedule((SOUND, NEVER_STARTS)),
        "correct it in this command [start-failed]",
        "remaining brokers",
    ),
    "a broker that is still starting is not said to be down": (
        Schedule((Nature(registers=900.0), SOUND)),
        "[broker-still-starting]\nssh n1 'service kafka1 status'",
        "",
    ),
    "a broker whose stop took effect after the limit was not restarted": (
        Schedule(
            (Nature(stop=Deed(effect=80.0, returns=3.0)), Nature(ends=50.0, registers=40.0), SOUND),
            together=2,
        ),
        "broker 1 (n1): report: stopped, not seen back",
        "went down again",
    ),
    "a broker that somebody restarted again is back while the checks are healthy": (
        Schedule(
            count=12,
            faults=(after_stop(Kind.RESTARTED, at=10.0),),
            signals=(Signal(stop=1, at=40.0),),
        ),
        "restarted: broker 1; may be DOWN: none",
        "",
    ),
    "a restarted broker that nothing shows may be down beside its neighbour": (
        kraft(
            natures=(SOUND, NEVER_STARTS, SOUND),
            neighbours=2,
            faults=(Fault(Kind.ZOOKEEPER_OURS, stop=2, at=10.0, lasts=900.0),),
        ),
        "restarted: none; may be DOWN: broker 1, broker 2;",
        "",
    ),
    "if this machine sees none, only the broker that was restarted last may be down": (
        kraft(
            natures=(SOUND,) * 3, faults=(Fault(Kind.ZOOKEEPER_OURS, stop=3, at=9.0, lasts=900.0),)
        ),
        "restarted: broker 1, broker 2; may be DOWN: broker 3;",
        "",
    ),
    "after a signal, nobody waits for the log of a broker that went down again": (
        Schedule((Nature(lives=(8.0,), cause="wrong"), SOUND), signals=(Signal(stop=1, at=40.0),)),
        "went down again after its restart",
        "Its log says",
    ),
}


@pytest.mark.parametrize(("schedule", "said", "unsaid"), LAST_LINES.values(), ids=LAST_LINES)
def test_output_describes_the_final_state(schedule: Schedule, said: str, unsaid: str) -> None:
    story = Story(schedule)
    text = "".join(story.world.lines.lines)
    assert said in text
    assert not unsaid or unsaid not in text
    for promise in PROMISES:
        promise(story)


def test_stop_command_that_hit_another_cluster_gets_advice_to_correct_it() -> None:
    natures = (Nature(stop=replace(STOPS_ALL, ends=OWN_AND_STRANGER)), SOUND, SOUND)
    assert CORRECT_STOP in "".join(Story(kraft(natures=natures)).world.lines.lines)


@pytest.mark.parametrize(
    "schedule",
    [
        # The partition metadata cannot be read.
        kraft(
            natures=(Nature(catches_up=30.0),) * 2,
            faults=(after_stop(Kind.UNREAD, at=3.0, lasts=40.0),),
        ),
        # After the last health check, the quorum becomes unable to spare a voter.
        replace(SLOW_HOSTS, faults=(Fault(Kind.VOTER_DIES, broker=0, at=6.0, lasts=30.0),)),
        replace(SLOW_HOSTS, faults=(Fault(Kind.VOTER_DIES, broker=2, at=6.0, lasts=30.0),)),
        replace(SLOW_HOSTS, faults=(Fault(Kind.VOTER_FREEZES, broker=2, at=6.0, lasts=30.0),)),
        replace(SLOW_HOSTS, faults=(Fault(Kind.VOTER_LAGS, broker=2, at=6.0, lasts=30.0),)),
        replace(SLOW_HOSTS, faults=(Fault(Kind.QUORUM, at=6.0, lasts=30.0),)),
        # A combined node lags as a voter.
        kraft(
            combined=True,
            natures=(SOUND,) * 3,
            faults=(Fault(Kind.VOTER_LAGS, broker=1, at=2.0, lasts=20.0),),
        ),
        # During a migration, the KRaft controllers do not respond to brokers in ZooKeeper mode.
        kraft(migrates=True, election=1.0, faults=(Fault(Kind.QUORUM, lasts=30.0),)),
    ],
    ids=lambda schedule: schedule.faults[0].kind.value,
)
def test_nothing_is_stopped_while_the_fault_lasts(schedule: Schedule) -> None:
    story = Story(schedule)
    (fault,) = schedule.faults
    moments = [story.world.began, *(sent.at for sent in story.world.stops)]
    since = moments[fault.stop] + fault.at
    assert not any(since <= moment <= since + fault.lasts for moment in moments[1:])
    assert story.end.status == 0


def test_lost_start_is_retried_during_a_quorum_outage() -> None:
    away = Fault(Kind.QUORUM, stop=1, at=3.0, lasts=3000.0)
    natures = (LOST_START, Nature(), Nature())
    story = Story(Schedule(registry=KRAFT, natures=natures, limit=300.0, faults=(away,)))
    assert len(story.world.starts) > 1


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
@pytest.mark.parametrize("supervised", [False, True])
@pytest.mark.parametrize("cause", ["", "a wrong value"])
def test_crash_loop_is_given_up_early_only_for_a_permanent_error(
    registry: str, supervised: bool, cause: str
) -> None:
    nature = Nature(lives=(2.0,) * 400, supervised=supervised, cause=cause)
    story = Story(Schedule(natures=(nature, Nature()), limit=600.0, registry=registry))
    took = story.end.at - story.world.stops[0].at
    assert story.end.status == 5 and len(story.world.stops) == 1
    assert took < 60 if cause else took >= 600
    if supervised:
        assert len(story.world.starts) == 1


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
def test_slow_marker_write_does_not_allow_a_stop_on_a_stale_check(registry: str) -> None:
    story = Story(Schedule(registry=registry, note=20.0))
    assert story.end.status == 0 and len(story.world.stops) == 2
    for sent in story.world.stops:
        assert sent.at - sent.checks[-1][1] <= 15.0


def test_external_stop_since_the_last_check_blocks_the_next_stop() -> None:
    """ZooKeeper shows the external stop at once, so the gate need not read all metrics again."""
    by_others = Fault(Kind.RESTARTED, broker=2, at=6.0)
    natures = (Nature(), Nature(), Nature(ends=30.0))
    story = Story(Schedule(natures=natures, note=7.0, limit=600.0, faults=(by_others,)))
    came_back_at = story.world.servers[2].lives[1].registered_at
    assert came_back_at is not None and story.world.stops[0].at > came_back_at
    assert story.end.status == 0


@pytest.mark.parametrize("exporters", [False, True])
def test_a_broker_that_died_since_the_last_check_holds_up_the_next_stop(exporters: bool) -> None:
    """The dead broker stays registered in ZooKeeper for 18 s, and the tool cannot ping it."""
    died = Fault(Kind.DIES, broker=2, at=6.0)
    natures = (SOUND, SOUND, Nature(supervised=True))
    schedule = Schedule(natures=natures, note=7.0, limit=600.0, faults=(died,), exporters=exporters)
    story = Story(schedule)
    came_back_at = story.world.servers[2].lives[1].registered_at
    assert came_back_at is not None and story.world.stops[0].at > came_back_at
    assert story.end.status == 0


def test_a_broker_that_died_in_the_first_check_holds_up_the_first_stop() -> None:
    """The dead broker's JMXProxy returns stale values, and its listener's state is unknown."""
    stale = Fault(Kind.PROXY_STALE, broker=1, lasts=30.0)
    died = Fault(Kind.DIES, broker=1, at=1.0, lasts=30.0)
    old = Nature(cache=20.0)
    schedule = Schedule(natures=(old, old, SOUND, Nature(read=3.0)), count=1, limit=600.0)
    story = Story(replace(schedule, speaks_kafka=True, faults=(stale, died)))
    assert not story.world.stops


def test_a_broker_that_died_while_slow_metrics_were_read_holds_up_the_stop() -> None:
    """The dead broker stays registered in ZooKeeper for 18 s, and the tool cannot ping it."""
    schedule = Schedule(natures=(SOUND, Nature(read=12.0), SOUND, SOUND), limit=300.0, copies=3)
    died = Fault(Kind.DIES, broker=0, stop=2, at=73.0)  # right after the last check
    story = Story(replace(schedule, faults=(died,)))
    assert [sent.server.id for sent in story.world.stops] == [1, 2]


def test_flapping_broker_blocks_a_batch_until_a_full_streak() -> None:
    """The broker's heap is full, so it repeatedly pauses for 8 s and runs for 1.5 s."""
    schedule = kraft(
        natures=(SOUND,) * 6, limit=400.0, copies=3, together=2, count=4, interval=10.0
    )
    began = Story(schedule).world
    check, stop = began.stops[2].checks[-1], began.stops[1]
    frozen = partial(Fault, Kind.FREEZES, broker=0, stop=2, lasts=8.0)
    faults = tuple(frozen(at=check[1] - stop.at + 9.5 * number) for number in range(6))
    story = Story(replace(schedule, faults=faults))
    assert story.world.stops[2].at - story.world.stops[1].at > faults[3].at


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
def test_nothing_is_stopped_while_the_heap_of_a_broker_is_full(registry: str) -> None:
    """The broker repeatedly pauses for 6 s and runs for 1.5 s.

    No session expires, and every request eventually gets a response.
    """
    faults = tuple(Fault(Kind.FREEZES, broker=3, at=1 + 7.5 * i, lasts=6.0) for i in range(60))
    schedule = Schedule(natures=(SOUND,) * 4, registry=registry, copies=3, speaks_kafka=True)
    schedule = replace(schedule, faults=faults, limit=600.0, count=12, interval=10.0)
    story = Story(schedule)
    assert story.end.status == 0
    assert story.world.stops[0].at - story.world.began > faults[-1].at


def test_stop_does_not_rely_on_a_broker_that_froze_just_before() -> None:
    """The broker responds again by the second request, but its replicas have left the ISR."""
    frozen = partial(Fault, Kind.FREEZES, lasts=10.0)
    others = (
        Fault(Kind.DIES, broker=2, stop=2, at=43.96, lasts=2.0),
        Fault(Kind.LAGS, broker=6, stop=2, at=44.36, lasts=30.0),
    )
    for nature, faults, more in (
        (Nature(read=0.5, found=2.0), (frozen(1, 3, 54.6),), {"roles": "all", "copies": 2}),
        (Nature(read=0.5), (frozen(0, 2, 42.36), *others), {"migrates": True, "copies": 3}),
    ):
        schedule = kraft(natures=(nature,) * 4, limit=150.0, together=2, election=1.0, **more)
        story = Story(replace(schedule, faults=faults))
        for promise in PROMISES:
            promise(story)


def test_a_broken_connection_starts_no_broker_in_the_middle_of_a_task() -> None:
    """The task runs on the tool's machine, so no process on the broker's host reveals it."""
    cut = Fault(Kind.SSH_CUT, None, stop=1, at=60.0)
    schedule = Schedule(natures=(SOUND,) * 3, registry=KRAFT, count=1, limit=600.0, copies=3)
    story = Story(replace(schedule, post_stop=Job(seconds=900.0), faults=(cut,)))
    first = story.world.servers[0]
    assert story.end.status == 0
    assert first.lives[1].born - story.world.stops[0].at > 900


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
@pytest.mark.parametrize("together", [1, 2])
@pytest.mark.parametrize("at", [0.2, 2.5, 4.0, 12.0, 26.0])
def test_a_laptop_may_sleep_at_any_moment_of_a_restart(
    registry: str, together: int, at: float
) -> None:
    """The laptop loses the lock, and its network returns 30 s after it wakes up.

    If only the rest of the active controller's batch has been stopped by then, the controller is
    left for another run.
    """
    asleep_s, offline_s = 900.0, 930.0
    away = Fault(Kind.ZOOKEEPER_OURS, stop=1, at=at, lasts=offline_s)
    faults = [away, replace(away, kind=Kind.OUR_SESSION)]
    faults += [replace(away, kind=Kind.SSH, broker=place) for place in range(3)]
    faults.append(replace(away, kind=Kind.PAUSED, at=at + 0.01, lasts=asleep_s))
    schedule = Schedule(
        natures=(Nature(),) * 3,
        registry=registry,
        together=together,
        limit=300.0,
        post_stop=Job(seconds=20.0),
        faults=tuple(faults),
    )
    story = Story(schedule)
    assert story.end.settled == {one.id for one in story.world.servers}
    assert story.end.status in (0, 4)


@pytest.mark.parametrize("at", [0.5, 1.0, 1.5])
def test_a_roll_finishes_if_the_laptop_sleeps_during_the_checks_before_a_stop(at: float) -> None:
    sleeps = Fault(Kind.PAUSED, at=at, lasts=900.0)
    calm = Schedule((Nature(),) * 3, registry=KRAFT, count=1, plan_size=1, limit=600.0)
    assert Story(replace(calm, faults=(sleeps,))).end.status == 0


@pytest.mark.parametrize("late_s", [0.0, 4.0])
def test_broker_death_during_a_second_slow_lock_check_blocks_the_stop(
    late_s: float,
) -> None:
    """The broker that dies is the lock's coordinator, so its failure delays a lock check.

    With ``late_s``, the previous lock check was also slow, for an unrelated reason.
    """
    world = World(Schedule(natures=(SOUND,) * 3, registry=KRAFT))
    world.lock.release()
    world.lock = MovingLock(world, {3: late_s, 4 if late_s else 3: 15.0})
    assert world.run().status == 3 and world.stops == []


class MovingLock(NotedLock):
    """A lock that delays check number N by ``late[N]`` seconds.

    Broker 3 dies during the last delayed check.
    """

    def __init__(self, world: World, late: dict[int, float]) -> None:
        super().__init__(world)
        self._world, self._late, self._asked = world, late, 0

    def ensure_held(self) -> bool:
        self._asked += 1
        if self._asked == max(self._late):
            self._world.servers[2].die(self._world.servers[2].life)
        self._clock.sleep(self._late.get(self._asked, 0.0))
        return super().ensure_held()


def test_brief_ssh_outage_after_reacquiring_the_lock_does_not_abort_the_run() -> None:
    calm = Schedule(natures=(SOUND,) * 4, registry=KRAFT, limit=600.0)
    first, second, *_ = Story(calm).world.stops
    at = second.at - first.at - 1.0
    faults = (
        Fault(kind=Kind.OUR_SESSION, stop=1, at=at),
        Fault(kind=Kind.SSH, broker=3, stop=1, at=at, lasts=5.0),
    )
    assert Story(replace(calm, faults=faults)).end.status == 0


@pytest.mark.parametrize("registry", [KRAFT, ZOOKEEPER])
@pytest.mark.parametrize("lasts", [100.0, 1500.0])
def test_broker_is_started_if_ssh_is_lost_during_its_task(lasts: float, registry: str) -> None:
    """Either the run or the guard may start the broker."""
    away, job = after_stop(Kind.SSH, at=10.0, lasts=lasts), Job(seconds=30.0)
    story = Story(Schedule(registry=registry, plan_size=1, post_stop=job, faults=(away,)))
    assert 1 in story.end.settled
    assert story.end.status == 0 or lasts > 1000.0


@pytest.mark.parametrize("job", [Job(seconds=20.0), Job(seconds=20.0, on_host=True)])
def test_a_broker_whose_task_is_cut_off_by_a_kill_is_started(job: Job) -> None:
    kill = Signal(stop=1, at=10.0, kill=True)
    story = Story(Schedule(plan_size=1, post_stop=job, signals=(kill,)))
    assert story.end.settled == {1, 2} and story.world.starts == []


def test_a_broker_that_stops_for_20_minutes_is_started_though_the_run_was_killed() -> None:
    kill = Signal(stop=1, at=10.0, kill=True)
    world = World(Schedule(natures=(Nature(ends=1200.0), SOUND), plan_size=1, signals=(kill,)))
    world.run()
    world.clock.sleep(1200.0)
    assert world.servers[0].registered


def test_externally_stopped_broker_is_reported_unless_the_registry_is_unreachable() -> None:
    four = kraft(natures=(SOUND,) * 4)
    for fault, named in (
        (after_stop(Kind.DIES, broker=2, at=15.0), [3]),
        (after_stop(Kind.ZOOKEEPER_OURS, at=15.0, lasts=900.0), []),
    ):
        world = Story(replace(four, faults=(fault,))).world
        told = [line for line in world.lines.lines if "has not stopped it" in line]
        assert [world.hosts[one - 1].start_by_hand in told[0] for one in named] == [True] * len(
            told
        )


@pytest.mark.parametrize(
    "gap",
    [
        {"pre_stop": Job(seconds=300.0)},
        {"faults": (Fault(kind=Kind.SSH_SLOW, broker=1, stop=1, at=100.0, lasts=300.0),)},
        {"faults": (Fault(kind=Kind.PAUSED, stop=1, at=112.0, lasts=300.0),)},
    ],
)
@pytest.mark.parametrize("dies_at", [225.0, 250.0, 275.0, 300.0, 325.0])
def test_crash_loop_that_began_between_checks_blocks_the_next_stop(
    gap: dict[str, Any], dies_at: float
) -> None:
    """The crashing broker is up and in sync for most of each minute."""
    crashing = Nature(lives=(60.0,) * 200, supervised=True)
    schedule = Schedule(
        natures=(SOUND, SOUND, crashing), registry=KRAFT, count=12, interval=10.0, limit=1200.0
    )
    dies = Fault(kind=Kind.DIES, broker=2, stop=1, at=dies_at)
    story = Story(replace(schedule, **{**gap, "faults": (*gap.get("faults", ()), dies)}))
    assert [sent.server.id for sent in story.world.stops] == [1]


def test_broker_that_left_while_metrics_were_read_blocks_the_stop() -> None:
    """With ZooKeeper and unreachable listeners, membership is read again after the metrics."""
    restarted = Fault(kind=Kind.RESTARTED, broker=1, at=27.0)
    natures = (SOUND, Nature(ends=8.0), Nature(read=6.0))
    schedule = Schedule(natures=natures, count=3, interval=10.0, limit=600.0, faults=(restarted,))
    world = Story(schedule).world
    assert world.stops[0].at > world.servers[1].life.registered_at


def test_broker_restarted_again_externally_is_not_reported_as_down() -> None:
    """The broker recovers, and the cluster is unhealthy at the end for an unrelated reason."""
    by_others = Fault(kind=Kind.RESTARTED, stop=2, at=9.0)
    refused = Fault(kind=Kind.REFUSED, stop=2, at=8.0, lasts=30_000.0)
    story = Story(Schedule(natures=(SOUND,) * 3, limit=100.0, faults=(by_others, refused)))
    assert story.end.status == 4 and "may be DOWN: none" in "".join(story.world.lines.lines)


def test_guard_starts_a_broker_whose_only_start_hangs() -> None:
    hangs = Nature(starts=(Deed(works=False, returns=None),))
    assert Story(Schedule(natures=(hangs, SOUND), plan_size=1)).end.settled == {1, 2}


@pytest.mark.parametrize("lasts", [55.0, 60.0, 65.0])
def test_broker_that_exited_during_a_zookeeper_outage_is_started_again(lasts: float) -> None:
    away = after_stop(Kind.ZOOKEEPER, at=1.0, lasts=lasts)
    schedule = Schedule(natures=(Nature(needs_zookeeper=True),) * 3, faults=(away,))
    assert Story(schedule).end.settled == {1, 2, 3}


def test_background_threads_print_nothing_after_the_final_message() -> None:
    """As in `main`, the final message follows the release of the lock, which takes time."""
    world = World(kraft(plan_size=1))

    def speak() -> None:
        while True:
            world.clock.sleep(0.01)
            world.report.warn("still at work", code="still-at-work")

    world.clock.start_thread(speak)
    assert world.run().status == 0
    assert ending_of(world.lines.lines).code == "done"


def test_broker_whose_stop_takes_effect_after_its_neighbour_left_is_started() -> None:
    """The guard starts the broker: the run aborted, as the stop seemed to hit another node."""
    late = Deed(effect=80.0, returns=20.0, ends="all")
    both = Nature(stop=Deed(returns=3.0, ends="all"))
    natures = (
        Nature(unregisters=20.0, stop=late, found=2.0),
        Nature(read=1.5, loads=60.0),
        both,
        both,
    )
    story = Story(kraft(natures=natures, together=2, neighbours=2, limit=600.0))
    for promise in PROMISES:
        promise(story)
    assert 1 in story.end.settled


def test_kill_after_the_clean_shutdown_marker_is_not_an_unclean_shutdown() -> None:
    killed = Deed(returns=None, kills=12.0, lag=5.0, told=False)
    nature = Nature(falls_silent=5.0, ends=8.0, catches_up=0.0, stop=killed, read=12.0)
    story = Story(Schedule(natures=(nature, nature), count=1, exporters=True))
    assert story.world.stops[0].life.left_mark  # type: ignore[union-attr]
    assert "had an unclean shutdown" not in "".join(story.world.lines.lines)


def test_each_long_ssh_outage_requires_a_new_streak() -> None:
    """Broker 3 crashes every minute, and is up between the crashes."""
    silent = partial(after_stop, Kind.SSH, broker=1, lasts=300.0)
    schedule = kraft(
        natures=(SOUND, SOUND, Nature(lives=(60.0,) * 10, supervised=True)),
        count=12,
        interval=10.0,
        limit=1200.0,
        copies=3,
        faults=(silent(at=100.0), silent(at=500.0), after_stop(Kind.DIES, broker=2, at=640.0)),
    )
    world = Story(schedule).world
    (stop,) = (sent for sent in world.stops if sent.server.id == 2)
    born = max(life.born for life in world.servers[2].lives if life.born <= stop.at)
    assert sum(began >= born for began, _ in stop.checks) >= 12


@pytest.mark.parametrize("registry", [ZOOKEEPER, KRAFT])
def test_a_stop_that_hit_a_neighbour_is_not_undone_by_a_restart(registry: str) -> None:
    nature = Nature(restarts=True, stop=Deed(returns=3.0, ends=OTHER))
    story = Story(Schedule(natures=(nature, nature, SOUND), registry=registry, neighbours=2))
    assert [len(server.lives) for server in story.world.servers[:3]] == [1, 2, 1]
    assert story.end.status == 4


def test_guard_starts_an_abandoned_broker_while_its_batch_continues() -> None:
    """Broker 1's stop takes effect after the time limit, during broker 2's two-hour task."""
    late = Nature(stop=Deed(effect=900.0, returns=901.0))
    task = Job(seconds=7200.0, on_host=True)
    schedule = replace(FOUR, natures=(late, *FOUR.natures[1:]), limit=600.0, post_stop=task)
    story = Story(schedule)
    first, second = story.world.servers[0].lives
    assert first.ended_at is not None and second.born - first.ended_at < 60.0


def test_no_broker_is_stopped_if_heartbeats_cannot_be_sent() -> None:
    """The heartbeat thread cannot be started, but threads are available again for the stop."""
    held = Fault(Kind.HELD_UP, at=1.0, lasts=1.0)
    none = Fault(Kind.THREADS, at=5.0, lasts=0.6)
    schedule = replace(FOUR, together=1, post_stop=Job(seconds=900.0), faults=(held, none))
    story = Story(schedule)
    assert not story.world.stops and "[no-more-threads]" in "".join(story.world.lines.lines)
