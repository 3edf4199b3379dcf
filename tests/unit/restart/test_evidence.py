"""What the registry, the metrics and the host together prove about a restarting broker."""

from dataclasses import replace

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
    lacks_only_metrics,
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

# Some registries cannot distinguish one registration from the next.
MEMBER_WITHOUT_IDENTITY = Membership(Presence.PRESENT, None, "a member")
PROCESS_RUNNING = OldProcess(Presence.PRESENT)
TIMED_OUT_READING = MetricsReading(asked_at=600, answered_at=600, reason="timed out")
# The port is closed, and the host reports that no process is running.
NO_PROCESS_READING = replace(REFUSED_READING, shows_process=False)
SOURCE_DOWN = MetricsReading(
    asked_at=600, answered_at=600, reason="refused", refusal=Refusal.SOURCE
)
OLD_JVM_RUNNING = MetricsReading(
    asked_at=600, answered_at=600, jvm=OLD_JVM, metrics=HEALTHY_METRICS
)
NEW_JVM_RUNNING = MetricsReading(
    asked_at=600, answered_at=600, jvm=NEW_JVM, metrics=HEALTHY_METRICS
)
NEW_JVM_STARTING = replace(NEW_JVM_RUNNING, metrics=replace(HEALTHY_METRICS, state=1))
NEW_JVM_STOPPING = replace(NEW_JVM_RUNNING, metrics=replace(HEALTHY_METRICS, state=6))
OLD_JVM_STOPPING = replace(OLD_JVM_RUNNING, metrics=replace(HEALTHY_METRICS, state=6))
OLD_JVM_UNRESPONSIVE = MetricsReading(
    asked_at=600, answered_at=600, jvm=OLD_JVM, shows_process=False, host_says_stopping=False
)
CACHED_RUNNING = replace(NEW_JVM_RUNNING, max_age=300)
CACHED_STARTING = replace(NEW_JVM_STARTING, max_age=300)


LAUNCHED_BUT_NOT_RESPONDING = replace(
    make_evidence(ABSENT, REFUSED_READING, EXITED), is_launched=True
)

# In the tables below, the arguments of make_evidence are the broker's membership, its metrics
# reading, and the state of its old process.


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        pytest.param(make_evidence(ABSENT, REFUSED_READING, EXITED), True, id="all sources agree"),
        pytest.param(
            make_evidence(UNKNOWN, REFUSED_READING, EXITED), True, id="the host alone proves it"
        ),
        pytest.param(make_evidence(ABSENT, TIMED_OUT_READING, EXITED), True, id="metrics time out"),
        pytest.param(
            make_evidence(ABSENT, OLD_JVM_RUNNING, EXITED, is_fresh=False),
            True,
            id="only a cache still shows the old JVM",
        ),
        pytest.param(
            make_evidence(ABSENT, OLD_JVM_RUNNING, EXITED),
            False,
            id="fresh metrics contradict the host",
        ),
        pytest.param(make_evidence(MEMBER, REFUSED_READING, EXITED), False, id="still registered"),
        pytest.param(
            make_evidence(ABSENT, REFUSED_READING, PROCESS_RUNNING),
            False,
            id="process still running",
        ),
        pytest.param(
            make_evidence(ABSENT, REFUSED_READING, UNCHECKED), False, id="host not checked"
        ),
        pytest.param(
            make_evidence(ABSENT, REFUSED_READING, BLIND),
            True,
            id="hidden in a container, but the registry and metrics agree",
        ),
        pytest.param(
            make_evidence(UNKNOWN, REFUSED_READING, BLIND), False, id="hidden, membership unknown"
        ),
        pytest.param(
            make_evidence(ABSENT, TIMED_OUT_READING, BLIND), False, id="hidden, metrics time out"
        ),
        pytest.param(
            make_evidence(ABSENT, OLD_JVM_RUNNING, BLIND, is_fresh=False),
            False,
            id="hidden, stale metrics",
        ),
    ],
)
def test_old_process_is_gone_only_with_uncontradicted_proof(evidence, expected) -> None:
    assert is_gone(evidence) is expected


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        pytest.param(make_evidence(ABSENT, REFUSED_READING, EXITED), True, id="all sources agree"),
        pytest.param(
            make_evidence(UNKNOWN, REFUSED_READING, EXITED), False, id="membership unknown"
        ),
        pytest.param(make_evidence(ABSENT, SOURCE_DOWN, EXITED), False, id="metrics source down"),
        pytest.param(LAUNCHED_BUT_NOT_RESPONDING, False, id="new process is recovering its logs"),
    ],
)
def test_broker_is_down_only_if_every_source_confirms_it(evidence, expected) -> None:
    assert is_down(evidence) is expected


def test_broker_is_treated_as_absent_even_if_its_metrics_source_is_down() -> None:
    assert all_say_absent(make_evidence(ABSENT, SOURCE_DOWN, EXITED)) is True


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        pytest.param(LAUNCHED_BUT_NOT_RESPONDING, True, id="only the host shows it"),
        pytest.param(
            make_evidence(ABSENT, NEW_JVM_RUNNING, EXITED, is_fresh=False),
            False,
            id="stale metrics, so it may have exited",
        ),
        pytest.param(make_evidence(ABSENT, OLD_JVM_RUNNING, PROCESS_RUNNING), False, id="old JVM"),
        pytest.param(
            make_evidence(ABSENT, NEW_JVM_STARTING, EXITED), True, id="new JVM is starting"
        ),
    ],
)
def test_new_process_is_detected_by_its_host_or_by_fresh_metrics(evidence, expected) -> None:
    assert has_new_process(evidence, before=BEFORE_STOP) is expected


@pytest.mark.parametrize(
    ("membership", "reading", "is_fresh", "expected"),
    [
        pytest.param(MEMBER_AGAIN, NEW_JVM_RUNNING, True, True, id="new registration"),
        pytest.param(
            MEMBER_WITHOUT_IDENTITY, NEW_JVM_RUNNING, True, True, id="registry without identities"
        ),
        pytest.param(MEMBER, NEW_JVM_RUNNING, True, False, id="registration from before the stop"),
        pytest.param(UNKNOWN, NEW_JVM_RUNNING, True, False, id="membership unknown"),
        pytest.param(ABSENT, NEW_JVM_RUNNING, True, False, id="not registered"),
        pytest.param(MEMBER_AGAIN, OLD_JVM_RUNNING, True, False, id="old JVM"),
        pytest.param(MEMBER_AGAIN, NEW_JVM_STARTING, True, False, id="still starting"),
        pytest.param(MEMBER_AGAIN, NEW_JVM_STOPPING, True, False, id="stopping again"),
        pytest.param(MEMBER_AGAIN, NEW_JVM_RUNNING, False, False, id="stale metrics"),
        pytest.param(MEMBER_AGAIN, REFUSED_READING, True, False, id="no metrics"),
        pytest.param(MEMBER_AGAIN, CACHED_RUNNING, False, True, id="cached metrics were allowed"),
        pytest.param(
            MEMBER_AGAIN, CACHED_STARTING, False, False, id="cached metrics show it starting"
        ),
    ],
)
def test_broker_is_back_once_a_new_jvm_is_registered_and_running(
    membership, reading, is_fresh, expected
) -> None:
    evidence = make_evidence(membership, reading, UNCHECKED, is_fresh=is_fresh)
    assert is_back(evidence, before=BEFORE_STOP) is expected


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        pytest.param(make_evidence(ABSENT, REFUSED_READING, EXITED), True, id="all sources agree"),
        pytest.param(make_evidence(ABSENT, REFUSED_READING, BLIND), True, id="hidden process"),
        pytest.param(
            make_evidence(ABSENT, OLD_JVM_RUNNING, EXITED, is_fresh=False),
            True,
            id="stale metrics of the old JVM",
        ),
        pytest.param(
            make_evidence(UNKNOWN, OLD_JVM_RUNNING, EXITED, is_fresh=False),
            False,
            id="stale metrics, membership unknown",
        ),
        pytest.param(
            make_evidence(ABSENT, NEW_JVM_RUNNING, EXITED, is_fresh=False),
            False,
            id="stale metrics of a new JVM",
        ),
        pytest.param(LAUNCHED_BUT_NOT_RESPONDING, False, id="new process is recovering its logs"),
        pytest.param(
            make_evidence(UNKNOWN, REFUSED_READING, EXITED), False, id="membership unknown"
        ),
        pytest.param(
            make_evidence(UNKNOWN, NO_PROCESS_READING, EXITED),
            True,
            id="the host proves it without the registry",
        ),
        pytest.param(
            make_evidence(UNKNOWN, replace(NO_PROCESS_READING, refusal=None), EXITED),
            False,
            id="port not known to be closed",
        ),
        pytest.param(
            make_evidence(MEMBER, NO_PROCESS_READING, EXITED), False, id="still registered"
        ),
    ],
)
def test_broker_is_missing_only_if_no_new_process_can_be_running(evidence, expected) -> None:
    assert is_missing(evidence, before=BEFORE_STOP, start_failed=False) is expected


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        pytest.param(make_evidence(UNKNOWN, REFUSED_READING, EXITED), True, id="no process"),
        pytest.param(make_evidence(UNKNOWN, NEW_JVM_STARTING, EXITED), False, id="new JVM"),
        pytest.param(
            make_evidence(ABSENT, REFUSED_READING, PROCESS_RUNNING), False, id="old process"
        ),
    ],
)
def test_broker_is_missing_after_a_failed_start_unless_a_process_runs(evidence, expected) -> None:
    assert is_missing(evidence, before=BEFORE_STOP, start_failed=True) is expected


@pytest.mark.parametrize(
    ("evidence", "expected"),
    [
        pytest.param(make_evidence(MEMBER, OLD_JVM_RUNNING, UNCHECKED), True, id="unchanged"),
        pytest.param(
            make_evidence(MEMBER_AGAIN, OLD_JVM_RUNNING, UNCHECKED),
            True,
            id="registered again after a lost session",
        ),
        pytest.param(
            make_evidence(MEMBER, OLD_JVM_RUNNING, UNCHECKED, is_fresh=False),
            False,
            id="stale metrics",
        ),
        pytest.param(
            make_evidence(UNKNOWN, OLD_JVM_RUNNING, UNCHECKED), False, id="membership unknown"
        ),
        pytest.param(make_evidence(MEMBER, NEW_JVM_RUNNING, UNCHECKED), False, id="new JVM"),
        pytest.param(make_evidence(MEMBER, OLD_JVM_STOPPING, UNCHECKED), False, id="stopping"),
    ],
)
def test_broker_runs_as_before_if_its_old_jvm_is_registered_and_running(evidence, expected) -> None:
    assert runs_as_before(evidence, before=BEFORE_STOP) is expected


@pytest.mark.parametrize(
    ("membership", "reading", "expected"),
    [
        pytest.param(ABSENT, OLD_JVM_UNRESPONSIVE, True, id="unregistered and unresponsive"),
        pytest.param(UNKNOWN, OLD_JVM_UNRESPONSIVE, False, id="membership unknown"),
        pytest.param(
            ABSENT,
            replace(OLD_JVM_UNRESPONSIVE, metrics=HEALTHY_METRICS),
            False,
            id="still responds, so it may rejoin",
        ),
        pytest.param(ABSENT, replace(OLD_JVM_UNRESPONSIVE, jvm=NEW_JVM), False, id="new JVM"),
        pytest.param(
            ABSENT,
            replace(OLD_JVM_UNRESPONSIVE, host_says_stopping=None),
            False,
            id="may be shutting down",
        ),
    ],
)
def test_process_that_keeps_running_after_its_broker_left_is_detected(
    membership, reading, expected
) -> None:
    evidence = make_evidence(membership, reading, PROCESS_RUNNING)
    assert left_cluster_but_process_runs(evidence, before=BEFORE_STOP) is expected


@pytest.mark.parametrize(
    ("reading", "expected_text"),
    [
        (
            replace(NEW_JVM_STARTING, recovery=LogRecovery(remaining=7, total=9)),
            "its JVM is responding: starting (state 1), 2 of 9 logs recovered",
        ),
        (
            replace(NEW_JVM_STARTING, shows_process=False),
            "its process is running: starting (state 1)",
        ),
        (replace(TIMED_OUT_READING, jvm=NEW_JVM), "its JVM is responding: timed out"),
        (TIMED_OUT_READING, "no metrics (timed out)"),
        (
            replace(TIMED_OUT_READING, jvm=NEW_JVM, shows_metrics=False),
            "its process is running, and it is not responding to requests (timed out)",
        ),
    ],
)
def test_evidence_text_describes_the_state_of_the_broker(reading, expected_text) -> None:
    assert str(make_evidence(MEMBER, reading, UNCHECKED)) == f"registered, {expected_text}"


@pytest.mark.parametrize(
    ("membership", "fields", "expected"),
    [
        pytest.param(MEMBER_AGAIN, {}, True, id="no response"),
        pytest.param(MEMBER, {}, False, id="registration from before the stop"),
        pytest.param(MEMBER_AGAIN, {"metrics": HEALTHY_METRICS}, False, id="metrics"),
        pytest.param(MEMBER_AGAIN, {"recovery": LogRecovery(7, 9)}, False, id="log recovery"),
        pytest.param(MEMBER_AGAIN, {"jvm": NEW_JVM}, False, id="the JVM responds"),
        pytest.param(
            MEMBER_AGAIN, {"jvm": NEW_JVM, "shows_process": False}, True, id="JVM seen by its host"
        ),
        pytest.param(MEMBER_AGAIN, {"shows_metrics": False}, False, id="no metrics source"),
    ],
)
def test_silent_metrics_are_blamed_only_after_a_rejoin(membership, fields, expected) -> None:
    evidence = make_evidence(membership, replace(TIMED_OUT_READING, **fields), EXITED)
    assert lacks_only_metrics(evidence, before=BEFORE_STOP) is expected


def test_evidence_text_omits_metrics_that_were_not_read() -> None:
    skipped_reading = MetricsReading(asked_at=600, answered_at=600, is_skipped=True)
    assert str(make_evidence(MEMBER, skipped_reading, UNCHECKED)) == "registered"


def test_new_process_is_recognised_by_its_uptime_if_the_host_clock_went_back() -> None:
    """The host's clock went back, so a process seems to predate the old JVM (``start_ms=5``).

    The tool then decides by the uptime. The readings are taken 100 s after the stop, so a process
    is new only if its uptime is under 100 s.
    """
    young_process = replace(NEW_JVM_RUNNING, jvm=Jvm(start_ms=5, uptime_ms=5_000))

    assert is_new(young_process, BEFORE_STOP)

    old_process = replace(NEW_JVM_RUNNING, jvm=Jvm(start_ms=5, uptime_ms=200_000))
    assert not is_new(old_process, BEFORE_STOP)

    # A cached reading makes a process look younger than it is.
    cached_reading = replace(young_process, max_age=300)
    assert not is_new(cached_reading, BEFORE_STOP)

    # Another process on the host was started at the same moment as the old one.
    other_jvm = Jvm(start_ms=OLD_JVM.start_ms, uptime_ms=200_000, pid=300, identity="another")
    assert not is_new(replace(OLD_JVM_RUNNING, jvm=other_jvm), BEFORE_STOP)


def test_born_before_is_true_only_if_certain() -> None:
    # The JVM had an uptime of 5 s at time 600, so it started at 595. An uptime may be off by 1 s,
    # so only a moment after 596 is certainly later than the start.
    assert born_before(NEW_JVM_RUNNING, moment=597.0)
    assert not born_before(NEW_JVM_RUNNING, moment=596.0)
    assert not born_before(REFUSED_READING, moment=1000.0)


@pytest.mark.parametrize(
    ("counter_values", "expected_restarts"),
    [
        pytest.param([0, 1, 12], 12, id="rising counter"),
        pytest.param([5, 5], 0, id="unchanged counter"),
        pytest.param([5, 0, 1], 1, id="a start command resets the counter"),
        pytest.param([5, 3], 0, id="restarts before the first check are unknown"),
        pytest.param([0, None, 2], 2, id="one value is missing"),
        pytest.param([None, None], 0, id="no counter"),
    ],
)
def test_restarts_are_counted_from_the_lowest_counter_value(
    counter_values, expected_restarts
) -> None:
    history = UnitHistory()
    for count in counter_values:
        history = history.add(HostProcess(Presence.PRESENT, restarts=count), now=0.0)
    assert history.restarts == expected_restarts, counter_values


def test_failed_unit_means_systemd_gave_up_only_after_a_restart() -> None:
    """systemd has given up only if it restarted the unit, the unit failed, and no process runs."""
    history = UnitHistory()
    failed_without_restarts = HostProcess(Presence.ABSENT, restarts=0, has_failed=True)
    history = history.add(failed_without_restarts, now=0.0)

    assert history.gave_up is False

    between_restarts = HostProcess(Presence.ABSENT, restarts=2, has_failed=False)
    history = history.add(between_restarts, now=0.0)
    assert history.gave_up is False

    failed_after_restarts = HostProcess(Presence.ABSENT, restarts=2, has_failed=True)
    history = history.add(failed_after_restarts, now=0.0)
    assert history.gave_up is True

    started_outside_unit = HostProcess(Presence.PRESENT, restarts=2, has_failed=True)
    history = history.add(started_outside_unit, now=0.0)
    assert history.gave_up is False

    reset_and_started = HostProcess(Presence.PRESENT, restarts=0, has_failed=False)
    history = history.add(reset_and_started, now=0.0)
    assert history.gave_up is False


def test_only_a_unit_run_begun_after_the_start_explains_a_failure() -> None:
    """A systemd unit exits twice: because of the stop command, and again after the start.

    ``ended_run`` is used to explain a failed start, so it must show only the second exit.
    """
    old_run = UnitRun("kafka", invocation="a", age_s=990.0, end="it exited with code 143")
    new_run = UnitRun("kafka", invocation="b", age_s=2.0, end="it exited with code 1")
    history = UnitHistory().add(HostProcess(Presence.ABSENT, run=old_run), now=1000.0)

    assert history.ended_run is None

    # The start is sent, but systemd still shows the old invocation.
    with_old_run = HostProcess(Presence.ABSENT, run=replace(old_run, age_s=992))
    history = history.start(now=1000.0).add(with_old_run, now=1002.0)
    assert history.ended_run is None

    # The new invocation fails.
    history = history.add(HostProcess(Presence.ABSENT, run=new_run), now=1002.5)
    assert history.ended_run == new_run
    # Another start command clears that failure.
    assert history.start(now=1017.0).ended_run is None


def test_unit_run_is_treated_as_ended_when_a_new_run_appears() -> None:
    """Three checks find the systemd unit running, but the third shows a new invocation id.

    No check saw an exit, yet invocation "a" must have exited and been restarted as "b".
    """
    history = UnitHistory().start(now=1000.0)
    for invocation, age_s, now in (("a", 1.0, 1001.5), ("a", 2.0, 1002.5), ("b", 0.1, 1003.5)):
        assert history.ended_run is None
        unit_run = UnitRun("kafka", invocation=invocation, age_s=age_s)
        history = history.add(HostProcess(Presence.PRESENT, run=unit_run), now=now)
    assert history.ended_run == UnitRun(
        "kafka", invocation="a", age_s=0.0, end="it exited", is_restarted=True
    )


def successful_start() -> Command:
    return sent_command(WorldClock(), SUCCEEDED)


@pytest.mark.parametrize(
    ("reading", "expected_code"),
    [(NEW_JVM_STARTING, "stop-still-at-work"), (REFUSED_READING, "broker-down")],
)
def test_running_stop_command_is_blamed_only_if_a_new_process_runs(reading, expected_code) -> None:
    """The run gives up on a start while the earlier stop command may still be running.

    If a new JVM is starting, the error warns that the command may stop it again. If the broker
    refuses connections, there is nothing left to stop, and it is reported as down.
    """
    evidence = RestartEvidence(ABSENT, reading, EXITED, is_fresh=True)
    context = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, since_stop=100.0)
    error = messages.did_not_come(
        context, successful_start(), sent=1, start_runs_s=None, stop_may_run=True
    )

    assert error.code == expected_code


@pytest.mark.parametrize(
    ("reading", "unit", "expected_code"),
    [
        pytest.param(
            NEW_JVM_STARTING, UnitHistory(restarts=12), "crash-loop", id="many restarts, starting"
        ),
        pytest.param(
            REFUSED_READING,
            UnitHistory(restarts=12),
            "crash-loop",
            id="many restarts, not responding",
        ),
        pytest.param(
            NEW_JVM_STARTING, UnitHistory(restarts=1), "broker-still-starting", id="one restart"
        ),
        pytest.param(
            REFUSED_READING,
            UnitHistory(restarts=2, gave_up=True),
            "systemd-gave-up",
            id="systemd gave up",
        ),
        pytest.param(REFUSED_READING, UnitHistory(), "broker-down", id="no restarts"),
        pytest.param(
            NEW_JVM_RUNNING,
            UnitHistory(restarts=12),
            "broker-still-starting",
            id="many restarts, but serving now",
        ),
    ],
)
def test_unit_history_decides_the_failure_code(reading, unit, expected_code) -> None:
    start = successful_start()
    evidence = RestartEvidence(ABSENT, reading, EXITED, is_fresh=True, unit=unit)
    context = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, since_stop=100.0)
    error = messages.did_not_come(context, start, sent=1, start_runs_s=None, stop_may_run=False)

    assert error.code == expected_code


@pytest.mark.parametrize(
    ("membership", "expected_advice"),
    [(ABSENT, "wait until it is back"), (UNKNOWN, "fix that first")],
)
def test_advice_is_to_fix_the_registry_first_if_it_is_unreachable(
    membership, expected_advice
) -> None:
    """At the time limit, the broker's new JVM is running but is not known to be registered.

    If the registry says that it is ABSENT, waiting may help. UNKNOWN means that the registry could
    not be queried, which the operator has to fix first.
    """
    start = successful_start()
    evidence = RestartEvidence(membership, NEW_JVM_STARTING, EXITED, is_fresh=True)
    context = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, since_stop=100.0)
    error = messages.did_not_come(context, start, sent=1, start_runs_s=None, stop_may_run=False)

    assert expected_advice in str(error)


@pytest.mark.parametrize(
    ("command_result", "is_stopping", "since_stop_s", "expected_text"),
    [
        (STILL_RUNNING, False, 100, "then be DOWN: the stop command has not returned."),
        (CONNECTION_BROKE, False, 100, "then be DOWN: it broke."),
        # A controlled shutdown may take up to 330 s.
        (SUCCEEDED, None, 329, "then be DOWN: the stop command exited with code 0, and neither"),
        (EXITED_WITH_3, None, 329, "then be DOWN: `x` exited with code 3, and neither"),
        (SUCCEEDED, None, 330, "not restarted: the stop command exited with code 0, but"),
    ],
)
def test_stop_without_effect_reports_the_result_of_its_command(
    command_result, is_stopping, since_stop_s, expected_text
):
    """The broker is still running at the time limit. The error must say whether it may yet stop.

    The broker may yet stop if the run has not seen the stop command exit. If the host cannot detect
    a shutdown (``is_stopping`` is None), the run also assumes for 330 s that one may be in
    progress. After that, the error says that the broker was not restarted.
    """
    reading = replace(OLD_JVM_RUNNING, shows_metrics=False, host_says_stopping=is_stopping)
    context = messages.FailureContext(
        Broker(2, "n2"),
        BEFORE_STOP,
        make_evidence(MEMBER, reading, PROCESS_RUNNING),
        since_stop=since_stop_s,
    )
    assert expected_text in str(
        messages.no_effect(context, sent_command(WorldClock(), command_result))
    )


HEALTHY_READING = replace(TIMED_OUT_READING, metrics=HEALTHY_METRICS)


@pytest.mark.parametrize(
    ("membership", "reading", "host_error", "command_result", "expected_advice"),
    [
        (MEMBER_AGAIN, HEALTHY_READING, "timed out", SUCCEEDED, "so it is probably running"),
        # Each of the next three cases lacks one of the three conditions.
        (ABSENT, HEALTHY_READING, "timed out", SUCCEEDED, "Check its log, then run"),
        (MEMBER_AGAIN, TIMED_OUT_READING, "timed out", SUCCEEDED, "Check its log, then run"),
        (MEMBER_AGAIN, HEALTHY_READING, "", SUCCEEDED, "Check its log, then run"),
        # The broker is registered although no start command reached its host.
        (MEMBER_AGAIN, TIMED_OUT_READING, "", UNSENT, "its host has probably started it"),
    ],
)
def test_only_a_member_with_an_unreachable_host_is_reported_as_probably_running(
    membership, reading, host_error, command_result, expected_advice
):
    """The run gives up on a start, and its advice depends on the last check.

    "Probably running" needs a registration, healthy metrics and a failed query to the host.
    """
    evidence = RestartEvidence(membership, reading, UNCHECKED, process_check_error=host_error)
    context = messages.FailureContext(Broker(2, "n2"), BEFORE_STOP, evidence, since_stop=100.0)
    start = sent_command(WorldClock(), command_result)
    error = messages.did_not_come(context, start, sent=1, start_runs_s=None, stop_may_run=False)

    assert expected_advice in str(error)
