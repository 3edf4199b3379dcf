"""When a wait for the cluster is making progress, and when it is not."""

import pytest

from kafka_rolling_restart.cluster.catch_up import CatchUp
from kafka_rolling_restart.cluster.streak import Patience
from kafka_rolling_restart.model.cluster_state import Lag, Placement, Replicas, Topic
from kafka_rolling_restart.model.verdict import Health, Snapshot, Verdict
from kafka_rolling_restart.rules.out_of_sync import unknown_names


def gives_up(counts):
    """Return whether a wait gives up on these counts of under-replicated partitions, 30 s apart."""
    patience, unhealthy = Patience(600.0, 600.0), 0.0
    for count in counts:
        unhealthy += 30.0 * bool(count)
        patience.note(Verdict(Health.UNHEALTHY, snapshot=Snapshot(0.0, count)), unhealthy)
        if unhealthy >= patience.limit:
            return True
    return False


@pytest.mark.parametrize(
    ("counts", "expected"),
    [
        ([40, 20, 0, 0, *range(30, -1, -1)], False),
        ([40, 5, *range(35, -1, -1)], False),
        ([30] * 25, True),
        ([1, 0, 2, 1, 0] * 50, True),
        ([30, 20, 10] * 50, True),
    ],
    ids=["a smaller second backlog", "a setback", "stuck", "flapping", "keeps falling behind"],
)
def test_a_shrinking_backlog_extends_the_wait(counts, expected):
    assert gives_up(counts) is expected


def progress(*lags):
    catch_up = CatchUp()
    measured = [{} if lag is None else {("a-0", 1): Lag(lag)} for lag in lags]
    return [catch_up.note(each, 10.0 * number) for number, each in enumerate(measured)]


def test_falling_lag_is_progress_but_fluctuating_lag_is_not():
    assert progress(10, 900, 800, 850, 820, 700) == [False, False, True, False, False, True]


def falling(start, steps, by=10):
    return [start - by * step for step in range(steps)]


@pytest.mark.parametrize("burst", [500, 3000, 30_000])
def test_a_lag_that_falls_after_a_burst_is_progress(burst):
    assert all(progress(*falling(10_000, 10), *falling(9900 + burst, 40))[15:])


def test_repeated_bursts_are_progress_if_the_replica_recovers_from_each():
    lags = [lag for cycle in range(20) for lag in falling(10_000 - 50 * cycle, 20)]
    assert all(progress(*lags)[-10:])


def test_a_lag_that_falls_in_waves_after_a_burst_is_progress():
    waves = [lag for cycle in range(30) for lag in falling(15_000 - 20 * cycle, 8)]
    assert any(progress(*falling(10_000, 10), *waves)[-8:])


@pytest.mark.parametrize("growth", [0, 100])
def test_bursts_without_net_progress_do_not_extend_the_wait_forever(growth):
    lags = [lag for cycle in range(20) for lag in falling(10_000 + growth * cycle, 20)]
    assert not any(progress(*lags)[140:])


def test_with_a_short_time_limit_a_burst_is_recognised_sooner():
    catch_up = CatchUp(limit_s=30.0)
    lags = enumerate([1000, 990, *falling(1500, 5)])
    assert [catch_up.note({("a-0", 1): Lag(lag)}, 5.0 * step) for step, lag in lags][-1]


@pytest.mark.parametrize(
    ("lags", "growth"),
    [
        ([Lag(1000 * step, 10**6 * step) for step in range(1, 20)], Lag(6000, 6 * 10**6)),
        ([Lag(1000 * step) for step in range(1, 20)], Lag(6000)),
        ([Lag(1000 * step, 500) for step in range(1, 20)], Lag(6000)),
        ([Lag(1000)] * 20, None),
        ([Lag(1000), Lag(2000)], None),
        ([Lag(lag) for lag in (1000, 2000, 3000, 4000, 5000, 4000)], None),
    ],
    ids=["in bytes", "in records", "capped by retention", "stuck", "too early", "turned around"],
)
def test_a_growing_lag_is_reported_with_its_growth_in_the_last_minute(lags, growth):
    catch_up = CatchUp()
    for step, lag in enumerate(lags):
        catch_up.note({("a-0", 1): lag}, 10.0 * step)
    assert catch_up.growth == growth


def test_stalled_replicas_are_not_reported_as_catching_up():
    catch_up = CatchUp()
    for now, records in ((0.0, 7000), (60.0, 6000), (130.0, 6000)):
        catch_up.note({("a-0", 1): Lag(records)}, now)
    assert catch_up.description == ""


@pytest.mark.parametrize(
    ("lags", "is_claimed"),
    [
        ((80, 77), True),
        ((80, 77, 90), False),
        ((80, 77, 160, 150), False),
        ((80, 77, 90, 95, 100, 98, 105, 110, 115, 111), False),
        ((80, 77, 160, 150, 70), True),
    ],
    ids=["falls", "rises", "after a burst", "under a throttle", "made up for"],
)
def test_lag_above_its_earlier_low_is_not_reported_as_catching_up(lags, is_claimed):
    catch_up = CatchUp()
    for step, lag in enumerate(lags):
        catch_up.note({("a-0", 1): Lag(lag, lag * 10**6)}, 10.0 * step)
    assert f"{lags[-1]} MB behind" in catch_up.description
    assert ("catching up" in catch_up.description) == is_claimed


def test_a_replica_that_flaps_is_not_making_progress_forever():
    assert not any(progress(*[900, 100, None] * 10)[15:])


def test_without_sizes_the_lag_is_shown_in_records():
    catch_up = CatchUp()
    for now, records in ((0.0, 7000), (60.0, 6000)):
        catch_up.note({("a-0", 1): Lag(records)}, now)
    assert catch_up.description == "catching up: 6,000 records behind, about 6 min left"


def test_an_accepted_name_must_match_a_topic_or_a_partition():
    placement = Placement((Topic("eu-1", (Replicas((1,), (1,)),) * 2),))
    names = ["eu-1", "eu-1-1", "eu-1-2", "eu", "us-1"]
    assert unknown_names(names, placement) == ["eu-1-2", "eu", "us-1"]
