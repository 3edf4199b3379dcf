"""The proofs, as a table: what three sources say, and what follows."""

from collections.abc import Callable
from dataclasses import replace
from functools import partial

import pytest

from kafka_rolling_restart.model.broker import Broker, Jvm, LogRecovery, MetricsReading, Refusal
from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Membership, Presence
from kafka_rolling_restart.restart import messages
from kafka_rolling_restart.restart.commands import Command
from kafka_rolling_restart.restart.observe.evidence import (
    OldProcess,
    RestartEvidence,
    UnitHistory,
    all_say_absent,
    born_before,
    has_new_process,
    is_back,
    is_down,
    is_gone,
    is_missing,
    is_new,
    left_cluster_but_process_runs,
    runs_as_before,
)
from tests.simulation.clock import WorldClock
from tests.support.fakes.common import HEALTHY_METRICS
from tests.support.samples.evidence import (
    ABSENT,
    BEFORE_STOP,
    BLIND,
    CONNECTION_BROKE,
    EXITED,
    EXITED_WITH_3,
    MEMBER,
    MEMBER_AGAIN,
    NEW_JVM,
    OLD_JVM,
    REFUSED_READING,
    STILL_RUNNING,
    SUCCEEDED,
    UNCHECKED,
    UNKNOWN,
    UNSENT,
    make_evidence,
    sent_command,
)

# a registry that cannot tell registrations apart
UNNAMED = Membership(Presence.PRESENT, None, "a member")
THERE = OldProcess(Presence.PRESENT)
LOST = MetricsReading(600, 600, reason="timed out")
# the host was asked who runs now: nobody
NOBODY = replace(REFUSED_READING, shows_process=False)
SOURCE_DOWN = MetricsReading(600, 600, reason="refused", refusal=Refusal.SOURCE)
OLD_RUNS, NEW_RUNS = (
    MetricsReading(600, 600, OLD_JVM, HEALTHY_METRICS),
    MetricsReading(600, 600, NEW_JVM, HEALTHY_METRICS),
)
NEW_STARTS = replace(NEW_RUNS, metrics=replace(HEALTHY_METRICS, state=1))
NEW_STOPS = replace(NEW_RUNS, metrics=replace(HEALTHY_METRICS, state=6))
OLD_STOPS = replace(OLD_RUNS, metrics=replace(HEALTHY_METRICS, state=6))
OLD_IS_MUTE = MetricsReading(600, 600, OLD_JVM, shows_process=False, host_says_stopping=False)
CACHED, CACHED_START = replace(NEW_RUNS, max_age=300), replace(NEW_STARTS, max_age=300)


BACK, SAME = partial(is_back, before=BEFORE_STOP), partial(runs_as_before, before=BEFORE_STOP)
RUNS_ANEW = partial(has_new_process, before=BEFORE_STOP)
LEFT = partial(left_cluster_but_process_runs, before=BEFORE_STOP)
MISSING = partial(is_missing, before=BEFORE_STOP, start_failed=False)
FAILED = partial(is_missing, before=BEFORE_STOP, start_failed=True)


PROOFS = (
    (is_gone, make_evidence(ABSENT, REFUSED_READING, EXITED), True),
    (is_gone, make_evidence(UNKNOWN, REFUSED_READING, EXITED), True),  # its host proves it
    (is_gone, make_evidence(ABSENT, LOST, EXITED), True),
    (
        is_gone,
        make_evidence(ABSENT, OLD_RUNS, EXITED, is_fresh=False),
        True,
    ),  # a cache answers for it
    (is_gone, make_evidence(ABSENT, OLD_RUNS, EXITED), False),  # something fresh contradicts it
    (is_gone, make_evidence(MEMBER, REFUSED_READING, EXITED), False),
    (is_gone, make_evidence(ABSENT, REFUSED_READING, THERE), False),
    (is_gone, make_evidence(ABSENT, REFUSED_READING, UNCHECKED), False),
    (
        is_gone,
        make_evidence(ABSENT, REFUSED_READING, BLIND),
        True,
    ),  # a container: both others are definite
    (is_gone, make_evidence(UNKNOWN, REFUSED_READING, BLIND), False),
    (is_gone, make_evidence(ABSENT, LOST, BLIND), False),
    (is_gone, make_evidence(ABSENT, OLD_RUNS, BLIND, is_fresh=False), False),
    (is_down, make_evidence(ABSENT, REFUSED_READING, EXITED), True),
    (is_down, make_evidence(UNKNOWN, REFUSED_READING, EXITED), False),
    (is_down, make_evidence(ABSENT, SOURCE_DOWN, EXITED), False),
    (
        is_down,
        replace(make_evidence(ABSENT, REFUSED_READING, EXITED), is_launched=True),
        False,
    ),  # it recovers logs
    (all_say_absent, make_evidence(ABSENT, SOURCE_DOWN, EXITED), True),
    (
        RUNS_ANEW,
        replace(make_evidence(ABSENT, REFUSED_READING, EXITED), is_launched=True),
        True,
    ),  # it is silent
    (
        RUNS_ANEW,
        make_evidence(ABSENT, NEW_RUNS, EXITED, is_fresh=False),
        False,
    ),  # it may have exited
    (RUNS_ANEW, make_evidence(ABSENT, OLD_RUNS, THERE), False),
    (RUNS_ANEW, make_evidence(ABSENT, NEW_STARTS, EXITED), True),
    (BACK, make_evidence(MEMBER_AGAIN, NEW_RUNS, UNCHECKED), True),
    (BACK, make_evidence(UNNAMED, NEW_RUNS, UNCHECKED), True),
    (BACK, make_evidence(MEMBER, NEW_RUNS, UNCHECKED), False),  # the registration is that of before
    (BACK, make_evidence(UNKNOWN, NEW_RUNS, UNCHECKED), False),
    (BACK, make_evidence(ABSENT, NEW_RUNS, UNCHECKED), False),
    (BACK, make_evidence(MEMBER_AGAIN, OLD_RUNS, UNCHECKED), False),
    (BACK, make_evidence(MEMBER_AGAIN, NEW_STARTS, UNCHECKED), False),
    (BACK, make_evidence(MEMBER_AGAIN, NEW_STOPS, UNCHECKED), False),
    (BACK, make_evidence(MEMBER_AGAIN, NEW_RUNS, UNCHECKED, is_fresh=False), False),
    (BACK, make_evidence(MEMBER_AGAIN, REFUSED_READING, UNCHECKED), False),
    (
        BACK,
        make_evidence(MEMBER_AGAIN, CACHED, UNCHECKED, is_fresh=False),
        True,
    ),  # which was accepted
    (BACK, make_evidence(MEMBER_AGAIN, CACHED_START, UNCHECKED, is_fresh=False), False),
    (MISSING, make_evidence(ABSENT, REFUSED_READING, EXITED), True),
    (MISSING, make_evidence(ABSENT, REFUSED_READING, BLIND), True),
    (MISSING, make_evidence(ABSENT, OLD_RUNS, EXITED, is_fresh=False), True),
    (MISSING, make_evidence(UNKNOWN, OLD_RUNS, EXITED, is_fresh=False), False),
    (MISSING, make_evidence(ABSENT, NEW_RUNS, EXITED, is_fresh=False), False),
    (
        MISSING,
        replace(make_evidence(ABSENT, REFUSED_READING, EXITED), is_launched=True),
        False,
    ),  # it recovers logs
    (MISSING, make_evidence(UNKNOWN, REFUSED_READING, EXITED), False),
    (FAILED, make_evidence(UNKNOWN, REFUSED_READING, EXITED), True),
    (
        MISSING,
        make_evidence(UNKNOWN, NOBODY, EXITED),
        True,
    ),  # its host needs no word of the registry
    (MISSING, make_evidence(UNKNOWN, replace(NOBODY, refusal=None), EXITED), False),
    (MISSING, make_evidence(MEMBER, NOBODY, EXITED), False),
    (FAILED, make_evidence(UNKNOWN, NEW_STARTS, EXITED), False),
    (FAILED, make_evidence(ABSENT, REFUSED_READING, THERE), False),
    (SAME, make_evidence(MEMBER, OLD_RUNS, UNCHECKED), True),
    (
        SAME,
        make_evidence(MEMBER_AGAIN, OLD_RUNS, UNCHECKED),
        True,
    ),  # its session was lost, and made anew
    (SAME, make_evidence(MEMBER, OLD_RUNS, UNCHECKED, is_fresh=False), False),
    (SAME, make_evidence(UNKNOWN, OLD_RUNS, UNCHECKED), False),
    (SAME, make_evidence(MEMBER, NEW_RUNS, UNCHECKED), False),
    (SAME, make_evidence(MEMBER, OLD_STOPS, UNCHECKED), False),
    (LEFT, make_evidence(ABSENT, OLD_IS_MUTE, THERE), True),
    (LEFT, make_evidence(UNKNOWN, OLD_IS_MUTE, THERE), False),
    (
        LEFT,
        make_evidence(ABSENT, replace(OLD_IS_MUTE, metrics=HEALTHY_METRICS), THERE),
        False,
    ),  # it may come back
    (LEFT, make_evidence(ABSENT, replace(OLD_IS_MUTE, jvm=NEW_JVM), THERE), False),
    (LEFT, make_evidence(ABSENT, replace(OLD_IS_MUTE, host_says_stopping=None), THERE), False),
)


@pytest.mark.parametrize(("judge", "evidence", "verdict"), PROOFS)
def test_evidence_yields_the_expected_verdict(
    judge: Callable[[RestartEvidence], bool], evidence: RestartEvidence, verdict: bool
) -> None:
    assert judge(evidence) is verdict


def test_evidence_text_describes_the_state_of_the_broker() -> None:
    recovers = replace(NEW_STARTS, recovery=LogRecovery(7, 9))
    for sample, told in (
        (recovers, "its JVM is responding: starting (state 1), 2 of 9 logs recovered"),
        (replace(NEW_STARTS, shows_process=False), "its process is running: starting (state 1)"),
        (replace(LOST, jvm=NEW_JVM), "its JVM is responding: timed out"),
        (LOST, "no metrics (timed out)"),
    ):
        assert str(make_evidence(MEMBER, sample, UNCHECKED)) == f"registered, {told}"
    assert (
        str(make_evidence(MEMBER, MetricsReading(600, 600, is_skipped=True), UNCHECKED))
        == "registered"
    )


def test_new_process_is_recognised_by_its_uptime_if_the_host_clock_went_back() -> None:
    went_back = replace(NEW_RUNS, jvm=Jvm(start_ms=5, uptime_ms=5_000))
    assert is_new(went_back, BEFORE_STOP)
    assert not is_new(replace(went_back, jvm=Jvm(start_ms=5, uptime_ms=200_000)), BEFORE_STOP)
    # an old answer makes a process younger than it is
    assert not is_new(replace(went_back, max_age=300), BEFORE_STOP)
    # another process of the host, which began in the same moment as the old one
    assert not is_new(
        replace(OLD_RUNS, jvm=Jvm(OLD_JVM.start_ms, 200_000, 300, identity="another")), BEFORE_STOP
    )


def test_born_before_is_true_only_if_certain() -> None:
    assert born_before(NEW_RUNS, 597.0)
    assert not born_before(NEW_RUNS, 596.0)  # an uptime may be 1 s off
    assert not born_before(REFUSED_READING, 1000.0)


def test_restarts_are_counted_from_the_lowest_counter_value() -> None:
    for counts, restarts in (
        ([0, 1, 12], 12),
        ([5, 5], 0),
        ([5, 0, 1], 1),  # a start by a command begins to count anew
        ([5, 3], 0),  # of those that were before the first look nothing is known
        ([0, None, 2], 2),
        ([None, None], 0),
    ):
        history = UnitHistory()
        for count in counts:
            history = history.add(HostProcess(Presence.PRESENT, restarts=count), 0.0)
        assert history.restarts == restarts, counts


def test_failed_unit_means_systemd_gave_up_only_after_a_restart() -> None:
    history = UnitHistory()
    for presence, restarts, has_failed, gave_up in (
        (Presence.ABSENT, 0, True, False),
        (Presence.ABSENT, 2, False, False),  # between two runs
        (Presence.ABSENT, 2, True, True),
        (Presence.PRESENT, 2, True, False),  # it was started outside its unit
        (Presence.PRESENT, 0, False, False),
    ):
        found = HostProcess(presence, restarts=restarts, has_failed=has_failed)
        history = history.add(found, 0.0)
        assert history.gave_up is gave_up


def test_only_a_unit_run_begun_after_the_start_explains_a_failure() -> None:
    """The one before ended because it was told to."""
    old = UnitRun("kafka", "a", 990.0, "it exited with code 143")
    new = UnitRun("kafka", "b", 2.0, "it exited with code 1")
    history = UnitHistory().add(HostProcess(Presence.ABSENT, run=old), 1000.0)
    assert history.ended_run is None
    still_old = HostProcess(Presence.ABSENT, run=replace(old, age_s=992))
    history = history.start(1000.0).add(still_old, 1002.0)
    assert history.ended_run is None
    history = history.add(HostProcess(Presence.ABSENT, run=new), 1002.5)
    assert history.ended_run == new and history.start(1017.0).ended_run is None


def test_unit_run_is_treated_as_ended_when_a_new_run_appears() -> None:
    history = UnitHistory().start(1000.0)
    for name, age_s, now in (("a", 1.0, 1001.5), ("a", 2.0, 1002.5), ("b", 0.1, 1003.5)):
        assert history.ended_run is None
        run = UnitRun("kafka", name, age_s)
        history = history.add(HostProcess(Presence.PRESENT, run=run), now)
    assert history.ended_run == UnitRun("kafka", "a", 0.0, "it exited", is_restarted=True)


def start_that_ended() -> Command:
    return sent_command(WorldClock(), SUCCEEDED)


def test_running_stop_command_is_blamed_only_if_a_new_process_runs() -> None:
    for sample, code in (NEW_STARTS, "stop-still-at-work"), (REFUSED_READING, "broker-down"):
        evidence = RestartEvidence(ABSENT, sample, EXITED, True)
        now = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, 100.0)
        assert (
            messages.did_not_come(now, start_that_ended(), 1, None, stop_may_run=True).code == code
        )


def test_unit_history_decides_the_failure_code() -> None:
    start = start_that_ended()
    for sample, unit, code in (
        (NEW_STARTS, UnitHistory(restarts=12), "crash-loop"),
        (REFUSED_READING, UnitHistory(restarts=12), "crash-loop"),
        (NEW_STARTS, UnitHistory(restarts=1), "broker-still-starting"),
        (REFUSED_READING, UnitHistory(restarts=2, gave_up=True), "systemd-gave-up"),
        (REFUSED_READING, UnitHistory(), "broker-down"),
        (NEW_RUNS, UnitHistory(restarts=12), "broker-still-starting"),  # it serves
    ):
        evidence = RestartEvidence(ABSENT, sample, EXITED, True, unit)
        now = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, 100.0)
        assert messages.did_not_come(now, start, 1, None, stop_may_run=False).code == code


def test_advice_is_to_fix_the_registry_first_if_it_is_unreachable() -> None:
    start = start_that_ended()
    for registry, todo in (ABSENT, "wait until it is back"), (UNKNOWN, "fix that first"):
        evidence = RestartEvidence(registry, NEW_STARTS, EXITED, True)
        now = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, 100.0)
        assert todo in str(messages.did_not_come(now, start, 1, None, stop_may_run=False))


@pytest.mark.parametrize(
    ("end", "is_stopping", "since_stop", "why"),
    [
        (STILL_RUNNING, False, 100, "then be DOWN: the stop command has not returned."),
        (CONNECTION_BROKE, False, 100, "then be DOWN: it broke."),
        (SUCCEEDED, None, 329, "then be DOWN: the stop command exited with code 0, and neither"),
        (EXITED_WITH_3, None, 329, "then be DOWN: `x` exited with code 3, and neither"),
        (SUCCEEDED, None, 330, "not restarted: the stop command exited with code 0, but"),
    ],
)
def test_stop_without_effect_reports_the_result_of_its_command(end, is_stopping, since_stop, why):
    sample = replace(OLD_RUNS, shows_metrics=False, host_says_stopping=is_stopping)
    now = messages.FailureContext(
        Broker(2, "n2"), BEFORE_STOP, make_evidence(MEMBER, sample, THERE), since_stop
    )
    assert why in str(messages.no_effect(now, sent_command(WorldClock(), end)))


ANSWERS = replace(LOST, metrics=HEALTHY_METRICS)


@pytest.mark.parametrize(
    ("registry", "sample", "host_error", "end", "advice"),
    [
        (MEMBER_AGAIN, ANSWERS, "timed out", SUCCEEDED, "so it is probably running"),
        (ABSENT, ANSWERS, "timed out", SUCCEEDED, "Check its log, then run"),
        (MEMBER_AGAIN, LOST, "timed out", SUCCEEDED, "Check its log, then run"),
        (MEMBER_AGAIN, ANSWERS, "", SUCCEEDED, "Check its log, then run"),
        (MEMBER_AGAIN, LOST, "", UNSENT, "its host has probably started it"),
    ],
)
def test_only_a_member_with_an_unreachable_host_is_reported_as_probably_running(
    registry, sample, host_error, end, advice
):
    evidence = RestartEvidence(registry, sample, UNCHECKED, process_check_error=host_error)
    now = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, 100.0)
    assert advice in str(
        messages.did_not_come(now, sent_command(WorldClock(), end), 1, None, False)
    )
