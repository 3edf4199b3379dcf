"""Which nodes of a batch are cleared for their stop, and the deadline of the last checks."""

import pytest

from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.roll.gate.clearance import Clearance, clear_last, wait_for_clearance
from kafka_rolling_restart.roll.make_restart import restart_of


def clear(roll, ids):
    brokers = [roll.brokers[broker_id] for broker_id in ids]
    return wait_for_clearance(roll, {broker: restart_of(roll, broker) for broker in brokers})


def ids_of(clearance):
    return [broker.id for broker in clearance.restarts]


def slow_down(roll, owner, method, delay_s):
    """Make each call take as much longer as ``delay_s()`` says."""
    original = getattr(owner, method)

    def delayed(*arguments):
        roll.clock.sleep(delay_s())
        return original(*arguments)

    setattr(owner, method, delayed)


@pytest.mark.parametrize(
    ("batch", "skipped_id", "first_ids", "has_last"),
    [([1, 4, 5], 5, [4], True), ([1, 4, 5], 1, [4, 5], False), ([1, 4], 4, [1], False)],
)
def test_controller_goes_last_only_if_it_and_another_broker_remain(
    roll, batch, skipped_id, first_ids, has_last
):
    """One broker has another process than the run knows, so it was restarted outside the run."""
    roll.watch.record_new_jvm(skipped_id, Jvm(start_ms=1, uptime_ms=1))

    clearance = clear(roll, batch)

    assert ids_of(clearance) == first_ids
    assert (clearance.last is not None) == has_last


def test_transient_reason_does_not_split_a_batch(roll):
    results = [[Reason("pause", "broker 6 has paused", code="not-serving", is_transient=True)]]
    roll.watch.before_stop.others_not_running = lambda *_arguments: results.pop() if results else []

    assert ids_of(clear(roll, [4, 5])) == [4, 5]
    assert results == []


def test_slow_lock_is_followed_by_urgent_checks_whose_results_count_even_if_late(roll):
    """Each round goes stale while the lock is confirmed. After three repeats, the gate reads the
    metrics again instead, which here takes most of the 8 s until the stop must be sent."""
    slow_down(roll, roll.lease.lock, "ensure_held", lambda: 4)
    urgencies = []

    def read_metrics(_ids, _timeout_s, is_urgent):
        urgencies.append(is_urgent)
        roll.clock.sleep(6.5 if is_urgent else 0)
        return []

    roll.watch.before_stop.others_not_running = read_metrics

    assert ids_of(clear(roll, [4])) == [4]
    assert urgencies == [False, False, False, False, True]


def test_controller_is_cleared_if_only_its_check_of_the_quorum_passes_the_deadline(roll):
    """The checks have 6 s after the lock was confirmed, and the stop has 8 s."""
    controller = clear(roll, [1, 4]).last
    delays_s = iter([0, 6])  # the quorum is read before the checks, and by its own check
    slow_down(roll, roll.registry, "quorum", delays_s.__next__)

    assert isinstance(clear_last(roll, controller, others=[]), Clearance)
    assert roll.clock.now() - roll.lease.asked_at > 6


def test_request_whether_the_others_have_left_gets_all_the_time_of_that_wait(roll):
    controller = clear(roll, [1, 4]).last
    observe = roll.registry.observe
    timeouts_s = []

    def record(ids, timeout=None):
        if ids == [4]:
            timeouts_s.append(timeout)
        return observe(ids, timeout)

    roll.registry.observe = record
    clear_last(roll, controller, others=[roll.brokers[4]])

    assert timeouts_s[0] == pytest.approx(4, abs=0.5)
