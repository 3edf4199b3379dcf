"""When a wait for the cluster is making progress, and when it is not."""

import pytest

from kafka_rolling_restart.cluster.catch_up import CatchUp
from kafka_rolling_restart.cluster.streak import Patience
from kafka_rolling_restart.model.cluster_state import Lag, Placement, Replicas, Topic
from kafka_rolling_restart.model.verdict import Health, Snapshot, Verdict
from kafka_rolling_restart.rules.out_of_sync import unknown_names

REPLICA = ("a-0", 1)  # the partition and the broker id


def wait_times_out(under_replicated_counts):
    """Return whether a wait gives up on these counts of under-replicated partitions, 30 s apart."""
    patience = Patience(each=600.0, limit=600.0)
    unhealthy_s = 0.0
    for count in under_replicated_counts:
        if count:
            unhealthy_s += 30.0
        snapshot = Snapshot(at=0.0, under_replicated=count)
        patience.extend_on_progress(Verdict(Health.UNHEALTHY, snapshot=snapshot), unhealthy_s)
        if unhealthy_s >= patience.limit:
            return True
    return False


@pytest.mark.parametrize(
    ("under_replicated_counts", "times_out"),
    [
        ([40, 20, 0, 0, *range(30, -1, -1)], False),
        ([40, 5, *range(35, -1, -1)], False),
        ([30] * 25, True),
        ([1, 0, 2, 1, 0] * 50, True),
        ([30, 20, 10] * 50, True),
    ],
    ids=["a smaller second backlog", "a setback", "stuck", "flapping", "keeps falling behind"],
)
def test_a_shrinking_backlog_extends_the_wait(under_replicated_counts, times_out):
    """A wait sees these counts of under-replicated partitions, one every 30 s.

    The wait times out after 600 s (20 unhealthy checks) without progress. A count that falls to a
    new low is progress. After a clear rise, the tool treats the count as a new backlog and forgets
    the old low. It allows five such backlogs, so a count that keeps rising again times out.
    """
    assert wait_times_out(under_replicated_counts) is times_out


def progress_per_check(*lags):
    """Record one lag every 10 s (None means in sync). Return whether each one shows progress."""
    catch_up = CatchUp()
    measurements = [{} if lag is None else {REPLICA: Lag(records=lag)} for lag in lags]
    return [
        catch_up.note(lag_by_replica, now=10.0 * number)
        for number, lag_by_replica in enumerate(measurements)
    ]


def test_falling_lag_is_progress_but_fluctuating_lag_is_not():
    """A replica's lag rises to 900 records and then fluctuates.

    Only the new lows after that peak (800 and 700) are progress. The fall to 820 is not.
    """
    is_progress = progress_per_check(10, 900, 800, 850, 820, 700)
    assert is_progress == [False, False, True, False, False, True]


def falling_lags(start, steps, decrease=10):
    return [start - decrease * step for step in range(steps)]


def sawtooth_lags(first_peak, peak_change, cycles, steps_per_cycle):
    """Return lags that repeatedly jump to a peak and then fall."""
    peaks = [first_peak + peak_change * cycle for cycle in range(cycles)]
    return [lag for peak in peaks for lag in falling_lags(start=peak, steps=steps_per_cycle)]


@pytest.mark.parametrize("burst", [500, 3000, 30_000])
def test_a_lag_that_falls_after_a_burst_is_progress(burst):
    """The lag falls for 10 checks, jumps by about ``burst`` records, and then falls again.

    When the lag stays above its earlier low for 30 s (3 checks), the tool measures progress from
    the new level. Every later fall is therefore progress, even above the earlier low.
    """
    before_burst = falling_lags(start=10_000, steps=10)
    after_burst = falling_lags(start=9900 + burst, steps=40)

    is_progress = progress_per_check(*before_burst, *after_burst)

    assert all(is_progress[15:])  # from five checks after the burst


def test_repeated_bursts_are_progress_if_the_replica_recovers_from_each():
    """Twenty bursts of writes raise the lag. After each one, it falls to a new low.

    The replica is gaining overall, so even the fall after the last burst is progress.
    """
    lags = sawtooth_lags(first_peak=10_000, peak_change=-50, cycles=20, steps_per_cycle=20)
    is_progress = progress_per_check(*lags)
    assert all(is_progress[-10:])  # the second half of the last cycle


def test_a_lag_that_falls_in_waves_after_a_burst_is_progress():
    """A burst raises the lag from about 10,000 to 15,000. It then falls in 30 small waves.

    The lag stays far above 10,000, but each wave ends on a new low since the burst, which is
    progress.
    """
    before_burst = falling_lags(start=10_000, steps=10)
    waves = sawtooth_lags(first_peak=15_000, peak_change=-20, cycles=30, steps_per_cycle=8)

    is_progress = progress_per_check(*before_burst, *waves)

    assert any(is_progress[-8:])  # the eight checks of the last wave


@pytest.mark.parametrize("growth", [0, 100])
def test_bursts_without_net_progress_do_not_extend_the_wait_forever(growth):
    """The lag falls after each of 20 bursts, but never gets lower than in the first cycle.

    Only the first few falls are treated as progress, so the wait can time out.
    """
    lags = sawtooth_lags(first_peak=10_000, peak_change=growth, cycles=20, steps_per_cycle=20)
    is_progress = progress_per_check(*lags)
    checks_in_seven_cycles = 7 * 20
    assert not any(is_progress[checks_in_seven_cycles:])


def test_with_a_short_time_limit_a_fall_after_a_burst_is_progress_sooner():
    """The lag falls to 990, jumps to 1,500 in a burst, and falls for the last 20 s of the test.

    A fall that stays above the earlier low is normally ignored until that low is 30 s old. That
    would use up this wait's whole time limit, so the delay is cut to a third of the limit (10 s).
    """
    catch_up = CatchUp(limit_s=30.0)
    lag_by_time_s = {0: 1000, 5: 990, 10: 1500, 15: 1490, 20: 1480, 25: 1470, 30: 1460}

    is_progress = [
        catch_up.note({REPLICA: Lag(records=lag)}, now=float(time_s))
        for time_s, lag in lag_by_time_s.items()
    ]

    assert is_progress[-1]  # only 25 s after the low of 990


@pytest.mark.parametrize(
    ("lags", "expected_growth"),
    [
        (
            [Lag(records=1000 * step, size=10**6 * step) for step in range(1, 20)],
            Lag(records=6000, size=6 * 10**6),
        ),
        ([Lag(records=1000 * step) for step in range(1, 20)], Lag(records=6000)),
        ([Lag(records=1000 * step, size=500) for step in range(1, 20)], Lag(records=6000)),
        ([Lag(records=1000)] * 20, None),
        ([Lag(records=1000), Lag(records=2000)], None),
        ([Lag(records=lag) for lag in (1000, 2000, 3000, 4000, 5000, 4000)], None),
    ],
    ids=[
        "in bytes",
        "in records",
        "retention keeps the size constant",
        "constant lag",
        "has grown for only 10 s",
        "has begun to fall",
    ],
)
def test_a_growing_lag_is_reported_with_its_growth_in_the_last_minute(lags, expected_growth):
    """The lag is measured every 10 s, so 1,000 more records each time is 6,000 a minute.

    An ``expected_growth`` of None means that the replica is not reported as falling behind.
    """
    catch_up = CatchUp()
    for step, lag in enumerate(lags):
        catch_up.note({REPLICA: lag}, now=10.0 * step)
    assert catch_up.growth == expected_growth


def test_stalled_replicas_are_not_reported_as_catching_up():
    """The lag has not fallen for the last 70 s. Replicas are treated as stalled after 60 s."""
    catch_up = CatchUp()
    for now, records in ((0.0, 7000), (60.0, 6000), (130.0, 6000)):
        catch_up.note({REPLICA: Lag(records=records)}, now)
    assert catch_up.description == ""


@pytest.mark.parametrize(
    ("lags", "is_catching_up"),
    [
        ((80, 77), True),
        ((80, 77, 90), False),
        ((80, 77, 160, 150), False),
        ((80, 77, 90, 95, 100, 98, 105, 110, 115, 111), False),
        ((80, 77, 160, 150, 70), True),
    ],
    ids=["falls", "rises", "after a burst", "under a throttle", "recovered from a burst"],
)
def test_lag_above_its_earlier_low_is_not_reported_as_catching_up(lags, is_catching_up):
    """The lag is measured in MB every 10 s. In every case, it first falls to a low of 77 MB.

    The description says "catching up" only if the last lag is not above that low.
    """
    catch_up = CatchUp()
    for step, lag in enumerate(lags):
        catch_up.note({REPLICA: Lag(records=lag, size=lag * 10**6)}, now=10.0 * step)

    assert f"{lags[-1]} MB behind" in catch_up.description
    assert ("catching up" in catch_up.description) == is_catching_up


def test_flapping_replica_is_eventually_no_longer_treated_as_progress():
    """A replica drops out of the ISR and catches up again, ten times in a row.

    Progress extends the wait. The tool treats only the first five catch-ups as progress, so such a
    replica cannot extend the wait forever.
    """
    # The lag in records at each check: the replica falls behind, catches up, and is in sync again.
    cycle = [900, 100, None]
    is_progress = progress_per_check(*(cycle * 10))
    assert not any(is_progress[15:])  # skips the first five cycles of three checks each


def test_without_sizes_the_lag_is_shown_in_records():
    """The lag falls by 1,000 records a minute, so the remaining 6,000 take 6 minutes."""
    catch_up = CatchUp()
    for now, records in ((0.0, 7000), (60.0, 6000)):
        catch_up.note({REPLICA: Lag(records=records)}, now)
    assert catch_up.description == "catching up: 6,000 records behind, about 6 min left"


def test_an_accepted_name_must_match_a_topic_or_a_partition():
    """The operator names topics or partitions that may be out of sync. Unknown names are listed.

    The only topic is eu-1. Its two partitions are named eu-1-0 and eu-1-1.
    """
    replicas = Replicas(assigned=(1,), in_sync=(1,))
    placement = Placement(topics=(Topic("eu-1", partitions=(replicas, replicas)),))
    names = ["eu-1", "eu-1-1", "eu-1-2", "eu", "us-1"]

    assert unknown_names(names, placement) == ["eu-1-2", "eu", "us-1"]
