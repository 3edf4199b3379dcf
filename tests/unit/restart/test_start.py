"""When the start of one broker is sent, checked, accepted and given up."""

from concurrent.futures import Future
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import BrokerDown
from kafka_rolling_restart.hosts.base import HostCommand, LastLogErrors
from tests.simulation.schedule import BrokerBehaviour, CommandBehaviour
from tests.support.samples.evidence import NEW_JVM, UNSENT
from tests.support.worlds.restart_harness import (
    ONLY_WITH_METRICS,
    ONLY_WITHOUT_METRICS,
    broker_with_starts,
    broker_with_stop,
    make_restart,
)
from tests.support.worlds.schedules import FAILING_COMMAND, HEALTHY_BROKER, NO_EFFECT
from tests.support.worlds.single_restart import raising

__all__ = ["make_restart"]  # a fixture

HANGS = CommandBehaviour(exits_after_s=None, result_arrives=False)
NEVER_JOINS = BrokerBehaviour(registers_after_s=10_000)


def record_times(harness, owner, method):
    """Return a list that gets the time of each call, in seconds after the first start command."""
    times_s = []
    original = getattr(owner, method)

    def record(*arguments):
        times_s.append(harness.clock.now() - harness.restart.commands.starts[0].sent_at)
        return original(*arguments)

    setattr(owner, method, record)
    return times_s


def lose_starts(harness, count):
    """Keep the first start commands from reaching the host."""
    start = harness.host.start
    unsent = Future()
    unsent.set_exception(UNSENT)
    commands = [HostCommand(unsent, lambda: False)] * count
    harness.host.start = lambda limit: commands.pop() if commands else start(limit)


@ONLY_WITHOUT_METRICS
def test_slow_host_query_does_not_delay_the_start_after_a_successful_stop(make_restart):
    harness = make_restart(BrokerBehaviour(process_search_s=4))
    harness.stop()
    stopped_after_s = harness.since_stop_s
    harness.start()

    assert harness.start_times_s == pytest.approx([stopped_after_s], abs=1)


def test_other_nodes_on_the_host_are_started_once_if_the_node_is_not_back_after_30_s(make_restart):
    harness = make_restart(BrokerBehaviour(registers_after_s=35))
    times_s = record_times(harness, harness.restart.neighbours, "start_missing")
    harness.stop_and_start()

    assert times_s == pytest.approx([30], abs=1)


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize(
    ("start", "expected_s"),
    [(CommandBehaviour(), []), (FAILING_COMMAND, [0]), (NO_EFFECT, [3])],
    ids=["works", "fails", "leaves no process"],
)
def test_configuration_is_checked_only_once_a_start_has_failed(make_restart, start, expected_s):
    harness = make_restart(broker_with_starts(start))
    times_s = record_times(harness, harness.host, "configuration_problem")
    harness.stop_and_start()

    assert times_s == pytest.approx(expected_s, abs=1.2)


@ONLY_WITHOUT_METRICS
def test_unsent_start_does_not_use_up_the_check_of_the_configuration(make_restart):
    harness = make_restart(BrokerBehaviour(process_search_s=4))
    lose_starts(harness, count=1)
    harness.restart.failures.note_end = lambda *_arguments: harness.clock.sleep(4)  # reads a log
    times_s = record_times(harness, harness.host, "configuration_problem")
    harness.stop_and_start()

    assert times_s == []


@ONLY_WITHOUT_METRICS
@pytest.mark.parametrize(("is_restart", "sent_count"), [(False, 1), (True, 0)])
def test_unsent_start_is_dropped_only_if_it_would_end_a_new_process(
    make_restart, is_restart, sent_count
):
    harness = make_restart(BrokerBehaviour(start_is_restart=is_restart))
    lose_starts(harness, count=1)
    harness.stop()
    harness.server.launch()
    harness.start()

    assert len(harness.world.starts) == sent_count


def stop_and_lose_metrics(harness, for_s=10_000):
    harness.stop()
    harness.world.proxies[0].down_until = harness.clock.now() + for_s


@ONLY_WITH_METRICS
@pytest.mark.parametrize(("outage_s", "reason"), [(50, ""), (10_000, "Connection refused")])
def test_missing_metrics_are_waited_for_until_the_deadline(make_restart, outage_s, reason):
    harness = make_restart(time_limit_s=60)
    stop_and_lose_metrics(harness, outage_s)
    harness.start()

    assert harness.restart.status.no_metrics_reason == reason


@ONLY_WITH_METRICS
@pytest.mark.parametrize(
    ("broker", "process"),
    [
        pytest.param(BrokerBehaviour(stop=HANGS), {}, id="the stop command runs"),
        pytest.param(broker_with_starts(HANGS), {}, id="the start command runs"),
        pytest.param(HEALTHY_BROKER, {"is_stopping": True}, id="it is shutting down"),
        pytest.param(HEALTHY_BROKER, {"jvm": NEW_JVM}, id="younger than a session"),
        pytest.param(
            HEALTHY_BROKER, {"jvm": replace(NEW_JVM, uptime_ms=10**7)}, id="older than the stop"
        ),
    ],
)
def test_member_without_metrics_is_not_back_if_its_process_is_in_doubt(
    make_restart, broker, process
):
    harness = make_restart(broker, time_limit_s=60)
    stop_and_lose_metrics(harness)
    find_process = harness.host.find_process
    harness.host.find_process = lambda: replace(find_process(), **process)

    with pytest.raises(BrokerDown):
        harness.start()


@ONLY_WITH_METRICS
def test_deadline_is_extended_while_the_host_does_not_respond(make_restart):
    harness = make_restart(BrokerBehaviour(responds_after_s=80), time_limit_s=60)
    harness.stop()
    harness.host.observe_process = raising(UNSENT)
    harness.start()

    assert harness.server.registered


@ONLY_WITH_METRICS
def test_only_start_gets_a_last_chance_if_its_process_exits_just_before_the_deadline(make_restart):
    harness = make_restart(replace(NEVER_JOINS, crashes_after_s=(50,)), time_limit_s=60)
    with pytest.raises(BrokerDown):
        harness.stop_and_start()

    assert harness.retry_delays_s == pytest.approx([60], abs=2)


def test_stop_command_that_ends_late_gives_no_extra_time_to_a_missing_node(make_restart):
    harness = make_restart(replace(broker_with_stop(exits_after_s=115), registers_after_s=10_000))
    with pytest.raises(BrokerDown):
        harness.stop_and_start()

    assert harness.since_stop_s == pytest.approx(120, abs=3)


def test_last_error_quotes_the_log_of_a_process_that_never_joined(make_restart):
    harness = make_restart(NEVER_JOINS, time_limit_s=60)
    harness.host.last_log_errors = lambda *_arguments: LastLogErrors(("disk full",))

    with pytest.raises(BrokerDown, match="Its log says: disk full"):
        harness.stop_and_start()


def test_warning_about_a_repeated_start_quotes_the_log(make_restart):
    harness = make_restart(broker_with_starts(NO_EFFECT))
    harness.host.last_log_errors = lambda *_arguments: LastLogErrors(("disk full",))
    harness.stop_and_start()

    assert "Its log says: disk full. [start-repeated]" in harness.warnings[-1]


def test_start_command_that_never_returns_gets_a_warning(make_restart):
    harness = make_restart()
    start = harness.host.start
    harness.host.start = lambda limit: replace(start(limit), run=Future(), still_runs=lambda: True)
    harness.stop_and_start()

    assert "start-hangs" in harness.codes
