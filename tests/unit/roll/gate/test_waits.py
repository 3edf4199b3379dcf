"""How long a stop that is held back, or whose request has failed, is tried again."""

import pytest

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.model.verdict import Reason
from kafka_rolling_restart.roll.gate.postponement import Postponement
from kafka_rolling_restart.roll.gate.retry import retry
from kafka_rolling_restart.settings.run import AvailabilityRule

OUT_OF_SYNC = Reason("isr", "a replica lags", code="stop-not-tolerated", is_transient=True)
VOTER_LAGS = Reason("quorum", "a voter lags", code="not-stopped-yet", is_transient=True)
FENCED = Reason("fenced", "a broker is fenced", code="broker-not-registered")
UNDER_REPLICATED = Reason("urp", "1 under-replicated partition", code="under-replicated")


@pytest.mark.parametrize(
    ("reasons", "accepted", "wait_s", "uses_up_the_limit"),
    [
        ([], (), 0, False),
        ([OUT_OF_SYNC, FENCED], (), 0, False),
        ([OUT_OF_SYNC], (), 30, False),
        ([VOTER_LAGS], ("topic",), 30, False),
        ([OUT_OF_SYNC], ("topic",), 60, True),
    ],
)
def test_transient_reasons_get_30_s_but_accepted_partitions_the_whole_limit(
    roll, reasons, accepted, wait_s, uses_up_the_limit
):
    roll.watch.availability = AvailabilityRule(accepted=accepted)
    postponement = Postponement(roll)
    began_at = roll.clock.now()
    for _ in range(100):
        if not postponement.wait_briefly(roll.plan[:1], reasons):
            break

    assert roll.clock.now() - began_at == pytest.approx(wait_s, abs=1.5)
    assert postponement.is_over() == uses_up_the_limit


def test_stop_is_retried_three_times_even_if_each_try_exceeds_the_limit(roll):
    postponement = Postponement(roll)
    results = []
    for _ in range(4):
        results.append(postponement.is_over())
        roll.clock.sleep(61)

    assert results == [False, False, False, True]


@pytest.mark.parametrize(
    ("reasons", "isr_grace", "is_suggested"),
    [
        ([UNDER_REPLICATED], 0.0, True),
        ([UNDER_REPLICATED], 60.0, False),
        ([UNDER_REPLICATED, FENCED], 0.0, False),
        ([VOTER_LAGS], 0.0, False),
    ],
)
def test_isr_grace_is_suggested_only_if_it_could_clear_the_stop(
    roll, reasons, isr_grace, is_suggested
):
    roll.watch.availability = AvailabilityRule(isr_grace=isr_grace)
    postponement = Postponement(roll)
    while not postponement.is_over():
        roll.clock.sleep(61)

    with pytest.raises(EndedEarly) as raised:
        postponement.wait_for_health(roll.plan[0], reasons)

    assert ("--isr-grace" in str(raised.value)) is is_suggested


@pytest.mark.parametrize(("attempt_s", "attempts"), [(100, 1), (200, 2)], ids=["slow", "suspended"])
def test_limit_starts_over_only_once_and_only_after_a_suspension(roll, attempt_s, attempts):
    failures = []

    def request():
        assert len(failures) < attempts
        roll.clock.sleep(attempt_s)
        raise EndedEarly("no route", code="ssh-unreachable")

    with pytest.raises(EndedEarly):
        retry(roll, failures, request)
    assert len(failures) == attempts
