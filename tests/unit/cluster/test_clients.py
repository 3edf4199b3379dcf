"""--watch-clients: which traffic holds a roll, which gets a warning, and which gets neither."""

from random import Random

import pytest

from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.cluster.clients.watch import ClientWatch
from kafka_rolling_restart.model.traffic import Leader, PartitionId
from kafka_rolling_restart.rules import traffic_sample
from tests.simulation.clock import WorldClock
from tests.support.effort import effort
from tests.support.fakes.offsets import FakeOffsets, Group, Keyed, Sticky, sticky_at_random

# The times (s) at which the first broker is stopped, is back, and leads its partitions again.
STOP_AT = 110
BACK_AT = 150
ELECTED_AT = 155
HOLD = "hold"
WARNING = "warning"
PARTITION_COUNTS = {"orders": 6, "clicks": 6, "logs": 6, "small": 3, "tiny": 3}


class ClientWatchHarness:
    """Drives a `ClientWatch` as a roll does, with a health check every 10 s.

    The constructor lets the watch learn the baseline traffic until `STOP_AT`.
    """

    def __init__(
        self,
        producers,
        groups=(),
        topics=PARTITION_COUNTS,
        ignored=(),
        brokers=3,
        batch_size=1,
        first_check_at=0,
    ):
        self.batch_size = batch_size
        self.cluster = FakeOffsets(topics, producers, groups, brokers)
        self.clock = WorldClock()
        self.watch = ClientWatch(
            OffsetReader(self.cluster, self.clock, ignored), self.clock, interval_s=10.0
        )
        self.restarted = []
        self.alert_times = {}  # maps (HOLD or WARNING, broker id) to when it was first raised
        self.rewound_groups = []
        self.run_until(first_check_at)
        self.check_until(time_s=STOP_AT)
        self.baseline = self.watch.renew_baseline()

    def run_until(self, time_s):
        self.clock.sleep(time_s - self.cluster.now)
        self.cluster.run_until(time_s)

    def check_until(self, time_s):
        while True:
            pending = range(len(self.restarted) + 1, self.cluster.brokers + 1)
            self.watch.read_if_due(self.restarted, pending[: self.batch_size])
            self.rewound_groups += self.watch.rewound_groups
            for broker_id in self.watch.holds:
                self.alert_times.setdefault((HOLD, broker_id), self.cluster.now)
            if self.cluster.now >= time_s:
                for stall in self.watch.weak_stalls:  # a roll warns after its last health check
                    self.alert_times.setdefault((WARNING, stall.broker_id), self.cluster.now)
                return
            self.run_until(self.cluster.now + 10)

    @property
    def holds(self):
        """Return (stalled topics or groups, blamed broker id) for each hold on the next stop."""
        return [(stall.names, stall.broker_id) for stall in self.watch.holds.values()]

    @property
    def alerts(self):
        """Every (HOLD or WARNING, broker id) that has been raised so far."""
        return set(self.alert_times)

    def restart_without_election(self, broker_ids):
        """Mark brokers as restarted. They lead no partitions until the next election."""
        self.cluster.not_leading = set(broker_ids)
        self.restarted += broker_ids

    def elect_preferred_leaders(self):
        self.cluster.not_leading = set()

    def restart(self, broker_id, locks_out_clients=False, wait_s=120):
        """Restart a broker, elect leaders, and check until it has been back for ``wait_s``."""
        stopped_at = self.cluster.now
        self.cluster.not_leading = {broker_id}
        self.run_until(stopped_at + BACK_AT - STOP_AT)
        self.restarted.append(broker_id)
        self.check_until(time_s=self.cluster.now)
        self.run_until(stopped_at + ELECTED_AT - STOP_AT)
        self.elect_preferred_leaders()
        if locks_out_clients:
            self.cluster.locking_out.add(broker_id)
        self.run_until(self.cluster.now + 5)
        self.check_until(time_s=stopped_at + BACK_AT - STOP_AT + wait_s)


def write_abort_markers_on_broker_1(harness):
    """Advance the end offset of broker 1's "orders" partitions by one, as an abort marker does."""
    harness.cluster.ends.update([PartitionId("orders", number=0), PartitionId("orders", number=3)])


def unaffected_producers(*topics):
    """Return producers that use another listener, and so cannot be locked out."""
    return [Keyed(topic, is_locked_out=False) for topic in topics]


def active_until(time_s):
    return lambda now: now < time_s


def paused(start_s, duration_s):
    return lambda now: not start_s <= now < start_s + duration_s


@pytest.mark.parametrize(
    "producers",
    [
        # The cluster's only active topic gets no writes on broker 1.
        pytest.param([Keyed("orders")], id="only topic"),
        pytest.param([Keyed("small", rate=1)], id="only topic, slow producer"),
        pytest.param([Keyed("orders", blocks=True)], id="only topic, all writes stop"),
        # One of several topics misses 500 records on broker 1: 10 a second for 50 s.
        pytest.param(
            [Keyed("orders"), *unaffected_producers("clicks", "logs")],
            id="500 records missed on two partitions",
        ),
        pytest.param(
            [Keyed("small", rate=10), *unaffected_producers("clicks")],
            id="500 records missed on one partition",
        ),
        pytest.param(
            [Keyed("orders", numbers=(0, 1, 3)), *unaffected_producers("clicks")],
            id="500 records missed, only three of six partitions in use",
        ),
        # At least two topics, and at least a quarter of the active ones, get no writes on broker 1.
        pytest.param(
            [Keyed("small", rate=1), Keyed("tiny", rate=1), *unaffected_producers("orders")],
            id="two of three topics, slow producers",
        ),
        pytest.param(
            [Keyed("orders", blocks=True), Keyed("logs", blocks=True)]
            + unaffected_producers("tiny", "small", "clicks"),
            id="two of five topics, all their writes stop",
        ),
    ],
)
def test_locked_out_producers_hold_the_roll_within_a_minute_of_the_election(producers):
    """Broker 1 rejects clients after its restart, so writes to the partitions it leads stop.

    In each case, that silence is enough evidence to hold the roll, which means that no further
    broker is stopped. `Keyed` writes ``rate`` records a second (default 5) to each partition. With
    ``blocks``, one unreachable partition stops all its writes.
    """
    harness = ClientWatchHarness(producers)
    harness.restart(broker_id=1, locks_out_clients=True)
    held_at = harness.alert_times[HOLD, 1]  # when the roll was first held because of broker 1

    assert held_at - ELECTED_AT <= 60
    assert harness.holds  # the roll is still held


def test_health_checks_continue_until_a_slower_topic_has_missed_500_records():
    """Broker 1 locks out a producer that wrote 3 records a second to it.

    The roll is held once the topic has missed 500 records, which takes 167 s. Until then, the stall
    is "undecided", which keeps the health checks going.
    """
    harness = ClientWatchHarness([Keyed("small", rate=3), *unaffected_producers("clicks")])
    harness.restart(broker_id=1, locks_out_clients=True)  # returns 115 s after the election
    assert harness.watch.undecided_stalls
    assert not harness.holds

    harness.check_until(time_s=ELECTED_AT + 180)
    assert harness.holds == [(("small",), 1)]


def test_hold_outlasts_a_full_producer_buffer_and_an_abort_marker():
    """Broker 1 locks out the producer of "orders", and later aborts its open transaction.

    The abort markers advance the end offsets, but the broker wrote them itself. The roll therefore
    stays held because of "orders" on broker 1.
    """
    # The producer stops writing to all partitions once its buffer is full.
    producer = Keyed("orders", runs=active_until(ELECTED_AT + 40))
    harness = ClientWatchHarness([producer, *unaffected_producers("clicks", "logs")])
    harness.restart(broker_id=1, locks_out_clients=True)
    write_abort_markers_on_broker_1(harness)
    harness.check_until(time_s=900)

    assert harness.holds == [(("orders",), 1)]


def test_hold_ends_when_the_clients_come_back():
    """Broker 1 locks out its clients, so the roll is held (no further broker is stopped).

    The lockout then ends. The next check sees writes through broker 1, which ends the hold.
    """
    harness = ClientWatchHarness([Keyed("orders")], [Group("billing", "orders")])
    harness.restart(broker_id=1, locks_out_clients=True)
    assert harness.alerts == {(HOLD, 1)}
    assert harness.watch.topics_written_through(broker_id=1) == 0

    harness.cluster.locking_out.clear()
    harness.check_until(time_s=harness.cluster.now + 10)
    assert harness.holds == []
    assert harness.watch.topics_written_through(broker_id=1) == 1


def test_hold_does_not_end_when_leadership_moves_away():
    """Broker 1 locks out its clients, so the roll is held. Broker 1 then loses its leadership.

    The writes resume on other brokers. A hold ends only when clients reach the blamed broker again,
    so the roll stays held.
    """
    harness = ClientWatchHarness([Keyed("orders")])
    harness.restart(broker_id=1, locks_out_clients=True)
    harness.cluster.not_leading = {1}
    harness.check_until(time_s=900)

    assert harness.holds == [(("orders",), 1)]


def two_groups(**options):
    return [Group(name, "orders", **options) for name in ("billing", "shipping")]


@pytest.mark.parametrize("every_s", [5, 60])
def test_consumer_lockout_holds_until_the_groups_commit_again(every_s):
    """Broker 1 locks out two consumer groups that commit every ``every_s`` seconds.

    The roll is held only once they have been silent for longer than a rebalance could explain.
    """
    harness = ClientWatchHarness(unaffected_producers("orders"), two_groups(every_s=every_s))
    harness.check_until(time_s=130)
    assert harness.watch.renew_baseline().groups == 2

    harness.restart(broker_id=1, locks_out_clients=True, wait_s=110)
    assert harness.watch.undecided_stalls  # too early for a hold, so health checks continue

    harness.check_until(time_s=400)
    assert harness.holds == [(("billing", "shipping"), 1)]

    # The lockout ends. Within 70 s, even the slower groups have committed again.
    harness.cluster.locking_out.clear()
    harness.check_until(time_s=470)
    assert harness.holds == []


def harness_with_one_group(rate=5, first_check_at=0, **group_options):
    """The group "billing" reads "orders", of which broker 1 leads partitions 0 and 3."""
    return ClientWatchHarness(
        [Keyed("orders", rate=rate, is_locked_out=False)],
        [Group("billing", "orders", **group_options)],
        first_check_at=first_check_at,
    )


@pytest.mark.parametrize("every_s", [5, 30], ids=["default interval", "Kafka Streams"])
def test_one_locked_out_group_holds_until_it_commits_there_again(every_s):
    harness = harness_with_one_group(every_s=every_s)
    harness.restart(broker_id=1, locks_out_clients=True)
    assert harness.holds == [(("billing",), 1)]

    harness.cluster.locking_out.clear()
    harness.check_until(time_s=harness.cluster.now + 30)
    assert harness.holds == []


@pytest.mark.parametrize("phase_s", [0, 10, 20])
def test_lockout_is_found_if_the_members_of_one_group_commit_at_different_moments(phase_s):
    """Three members commit every 30 s, 10 s apart, as the threads of Kafka Streams may. Until the
    group has missed 500 records, the stall must be undecided at whichever check ends the streak."""

    def commit_times(number):
        return lambda now: (now + phase_s + 10 * number) % 30 == 0

    harness = harness_with_one_group(
        rate=1, partition_runs={number: commit_times(number) for number in range(6)}
    )
    harness.restart(broker_id=1, locks_out_clients=True)
    assert harness.watch.undecided_stalls

    harness.check_until(time_s=ELECTED_AT + 260)
    assert harness.holds == [(("billing",), 1)]


@pytest.mark.parametrize("is_locked_out", [True, False])
def test_lockout_of_two_streams_applications_can_be_recorded_early(is_locked_out):
    """Each has six threads that commit two partitions every 30 s, 5 s apart. So the group commits
    between any two reads, while a partition waits much longer."""

    def commit_times(number):
        return lambda now: (now + 5 * (number // 2)) % 30 == 0

    runs = {number: commit_times(number) for number in range(12)}
    groups = [Group(name, "orders", partition_runs=runs) for name in ("billing", "search")]
    harness = ClientWatchHarness(unaffected_producers("orders"), groups, topics={"orders": 12})
    harness.restart(broker_id=1, locks_out_clients=is_locked_out, wait_s=30)

    recordable = [stall.groups for stall in harness.watch.recordable_stalls]
    assert recordable == ([("billing", "search")] if is_locked_out else [])
    assert not harness.holds


def test_usual_pause_of_groups_that_commit_once_a_minute_is_neither_awaited_nor_recorded():
    groups = [Group(name, "orders", every_s=60) for name in ("billing", "search")]
    harness = ClientWatchHarness([Keyed("orders")], groups)
    harness.check_until(time_s=300)
    assert harness.watch.renew_baseline().groups == 2
    harness.restart(broker_id=1, wait_s=30)

    for _ in range(12):
        assert not harness.watch.undecided_stalls
        assert not harness.watch.recordable_stalls
        harness.check_until(time_s=harness.cluster.now + 10)


def test_hold_for_groups_is_not_widened_by_a_slow_topic():
    """The topic takes 250 s to miss 500 records. It holds the roll once the groups are repaired."""
    repaired_at = ELECTED_AT + 400
    outage = paused(start_s=ELECTED_AT, duration_s=repaired_at - ELECTED_AT)
    producers = [
        Keyed("clicks"),
        Keyed("orders", rate=1, numbers=(0, 3), runs=active_until(ELECTED_AT)),
        Keyed("orders", rate=1, numbers=(1, 2, 4, 5)),
    ]
    groups = [Group(name, "clicks", runs=outage) for name in ("billing", "search")]
    harness = ClientWatchHarness(producers, groups)
    harness.restart(broker_id=1, wait_s=350)
    assert harness.holds == [(("billing", "search"), 1)]

    harness.check_until(time_s=repaired_at + 20)
    assert harness.holds == [(("orders",), 1)]


def test_hold_keeps_its_groups_until_half_of_them_commit_again():
    outages = {"billing": 200, "reports": 1000, "search": 1000}
    groups = [Group(name, "orders", runs=paused(ELECTED_AT, outages[name])) for name in outages]
    harness = ClientWatchHarness([Keyed("orders")], groups)
    harness.restart(broker_id=1, wait_s=300)

    assert harness.holds == [(("billing", "reports", "search"), 1)]


def test_health_checks_continue_until_one_group_has_missed_500_records():
    """The group misses 2 records a second, so that takes 250 s."""
    harness = harness_with_one_group(rate=1)
    harness.restart(broker_id=1, locks_out_clients=True, wait_s=240)
    assert harness.watch.undecided_stalls
    assert not harness.holds

    harness.check_until(time_s=ELECTED_AT + 260)
    assert harness.holds == [(("billing",), 1)]


def test_rebalance_on_top_of_the_usual_pause_of_one_group_is_awaited_but_not_recorded():
    """The group commits every 30 s, and misses one commit on broker 1 after the election."""
    rebalance = paused(start_s=ELECTED_AT, duration_s=45)
    harness = harness_with_one_group(every_s=30, partition_runs={0: rebalance, 3: rebalance})
    harness.restart(broker_id=1, wait_s=60)

    assert harness.watch.undecided_stalls
    assert not harness.watch.recordable_stalls


@pytest.mark.parametrize(
    ("first_check_at", "alert"), [(0, HOLD), (60, WARNING)], ids=["long enough", "too short"]
)
def test_slow_task_neither_ends_nor_extends_the_baseline_of_one_group(first_check_at, alert):
    """No offsets are read during the task. One more health check then renews the baseline."""
    harness = harness_with_one_group(first_check_at=first_check_at)
    harness.run_until(STOP_AT + 60)
    harness.check_until(time_s=STOP_AT + 60)
    harness.watch.renew_baseline()
    harness.restart(broker_id=1, locks_out_clients=True)

    assert harness.alerts == {(alert, 1)}


def test_offsets_of_a_former_topic_do_not_hide_the_lockout_of_one_group():
    group = Group("billing", "orders", committed={PartitionId("clicks", number=1): 0})
    harness = ClientWatchHarness(unaffected_producers("orders", "clicks"), [group])
    harness.restart(broker_id=1, locks_out_clients=True)

    assert harness.holds == [(("billing",), 1)]


@pytest.mark.parametrize(
    "options",
    [
        pytest.param({"runs": active_until(ELECTED_AT + 30)}, id="then ends everywhere"),
        pytest.param({"partition_runs": {0: paused(20, 40)}}, id="had paused there before"),
        pytest.param({"partition_runs": {1: active_until(60)}}, id="had paused elsewhere"),
        pytest.param({"first_check_at": 30}, id="short baseline"),
    ],
)
def test_group_that_stops_on_the_restarted_broker_only_warns_if_evidence_is_missing(options):
    """In each case, the offsets could as well be those of a stuck member, a job or a sink."""
    harness = harness_with_one_group(**options)
    harness.restart(broker_id=1, locks_out_clients=True)

    assert harness.alerts == {(WARNING, 1)}
    assert not harness.watch.undecided_stalls


def when_file_is_full(now):
    return now % 300 == STOP_AT - 5


@pytest.mark.parametrize(
    "partition_runs",
    [
        pytest.param(dict.fromkeys([0, 3], when_file_is_full), id="sink"),
        pytest.param(dict.fromkeys([0, 1, 3], active_until(ELECTED_AT)), id="stuck member"),
        pytest.param(dict.fromkeys(range(6), active_until(ELECTED_AT)), id="job that ends"),
    ],
)
def test_one_group_that_pauses_for_its_own_reasons_does_not_hold_a_good_roll(partition_runs):
    """The sink takes 5 minutes to fill the files for broker 1's partitions, and seconds for the
    others. The stuck member also has a partition on broker 2."""
    committed = {PartitionId("orders", number): 0 for number in range(6)}
    harness = harness_with_one_group(partition_runs=partition_runs, committed=committed)
    for broker_id in (1, 2, 3):
        harness.restart(broker_id=broker_id)
        assert not harness.watch.undecided_stalls
        harness.watch.renew_baseline()

    assert harness.alerts == {(WARNING, 1)}


def test_group_that_has_nothing_to_read_elsewhere_only_warns():
    """A job ends just after the writes on the other brokers. It has no lag there, but that does
    not show that it still runs."""
    producers = [
        Keyed("orders", numbers=(0, 3)),
        Keyed("orders", numbers=(1, 2, 4, 5), runs=active_until(ELECTED_AT - 10)),
    ]
    job = Group("billing", "orders", runs=active_until(ELECTED_AT))
    harness = ClientWatchHarness(producers, [job])
    harness.restart(broker_id=1)

    assert harness.alerts == {(WARNING, 1)}


def test_groups_that_hang_after_the_restart_hold_the_roll():
    """Both consumer groups stop committing 10 s after broker 1's stop, and never resume.

    The roll is held (no further broker is stopped), and the alert blames broker 1.
    """
    harness = ClientWatchHarness([Keyed("orders")], two_groups(runs=active_until(STOP_AT + 10)))
    harness.restart(broker_id=1)
    assert harness.alerts == {(HOLD, 1)}


@pytest.mark.parametrize(
    ("producers", "groups"),
    [
        ([Keyed("orders"), Keyed("logs", blocks=True)], [Group("billing", "orders")]),
        ([Sticky("orders", number=0, moves={ELECTED_AT: 1})], [Group("billing", "orders")]),
        ([Sticky("orders", number=0, moves={ELECTED_AT: 2}), Sticky("orders", number=1)], []),
        ([Keyed("orders")], [Group("billing", "orders", every_s=60)]),
        (
            [Keyed("orders")],
            [Group("billing", "orders", runs=paused(start_s=ELECTED_AT - 5, duration_s=55))],
        ),
        (
            [Keyed("orders", runs=paused(start_s=ELECTED_AT, duration_s=20))],
            [Group("billing", "orders")],
        ),
        ([Keyed("orders", runs=lambda now: now % 60 < 5)], [Group("billing", "orders")]),
        ([Keyed("orders")], [Group("billing", "orders", runs=active_until(STOP_AT - 40))]),
        ([Keyed("orders", runs=active_until(ELECTED_AT + 40))], [Group("billing", "orders")]),
        ([Keyed("orders")], two_groups(runs=paused(start_s=200, duration_s=200))),
    ],
    ids=[
        "steady",
        "a sticky producer moves",
        "one of two sticky producers moves",
        "commits once a minute",
        "a rebalance",
        "slow to find the new leader",
        "written once a minute",
        "a group that had stopped before",
        "the only job ends later",
        "a later redeployment",
    ],
)
def test_a_good_roll_gets_no_warning(producers, groups):
    """Three brokers restart without locking anyone out, while clients pause or move as usual.

    `Keyed` writes to all partitions. `Sticky` writes only to partition ``number``, and ``moves``
    maps a time to its next partition.
    """
    harness = ClientWatchHarness(producers, groups)
    for broker_id in (1, 2, 3):
        harness.restart(broker_id=broker_id)
        assert harness.alerts == set()
        assert not harness.watch.undecided_stalls
        harness.watch.renew_baseline()


@pytest.mark.parametrize(
    ("producers", "groups"),
    [
        ([Keyed("orders", runs=active_until(ELECTED_AT)), Keyed("logs")], []),
        ([Keyed("orders")], [Group("billing", "orders", runs=active_until(STOP_AT + 10))]),
        (
            [
                Sticky("small", number=0, moves={ELECTED_AT: 2}),
                Sticky("small", number=1),
                Sticky("small", number=2),
            ]
            + [Keyed("logs")],
            [],
        ),
    ],
    ids=[
        "a batch job ends at the election",
        "a consumer job ends during the restart",
        "a sticky producer joins another",
    ],
)
def test_one_application_that_stops_only_warns(producers, groups):
    """One topic or one consumer group goes silent on broker 1, while other traffic continues.

    A single application may stop for its own reasons, so the watch only warns. A `Sticky` producer
    writes only to partition ``number``, and ``moves`` maps a time to its next partition.
    """
    harness = ClientWatchHarness(producers, groups)
    harness.restart(broker_id=1)

    assert harness.alerts == {(WARNING, 1)}
    assert not harness.watch.undecided_stalls


@pytest.mark.parametrize("seed", effort([0], full=range(3)))
def test_many_slow_producers_without_keys_do_not_hold_the_roll(seed):
    """Each of 20 topics has 1 to 20 producers, which switch partition every 30, 160 or 600 s.

    Partitions thus go silent by chance during the restarts, which must not look like a lockout.
    """
    rng = Random(seed)
    topics = {f"topic{number}": rng.choice([3, 6, 12]) for number in range(20)}
    producers = [
        sticky_at_random(topic, partitions, rng.choice([30, 160, 600]), rng)
        for topic, partitions in topics.items()
        for _ in range(rng.choice([1, 2, 5, 20]))
    ]
    harness = ClientWatchHarness(producers, topics=topics)
    for broker_id in (1, 2, 3):
        harness.restart(broker_id=broker_id)
        assert harness.alerts == set()
        harness.watch.renew_baseline()


def test_the_baseline_follows_the_traffic_through_the_roll():
    """After broker 1's restart, the writes to "clicks" end and those to "orders" become steady.

    The baseline is the steady traffic that must survive the next restart. The renewed baseline
    includes "orders", so the roll is held when broker 2 locks out that topic's producer.
    """
    finishing_job = Keyed("clicks", runs=active_until(time_s=200))
    harness = ClientWatchHarness(
        [finishing_job, Keyed("orders", runs=lambda now: now > 120), *unaffected_producers("logs")]
    )
    harness.restart(broker_id=1)
    assert harness.alerts == set()
    assert harness.watch.renew_baseline().topics == 2  # "orders" and "logs"

    harness.restart(broker_id=2, locks_out_clients=True)
    assert harness.holds == [(("orders",), 2)]


def test_offsets_that_cannot_be_read_are_not_treated_as_stopped():
    harness = ClientWatchHarness([Keyed("orders")], [Group(name, "orders") for name in "abc"])
    harness.cluster.unreadable = {1}  # broker 1 does not respond to offset requests
    harness.restart(broker_id=1)

    assert harness.alerts == set()


def test_a_deleted_topic_is_forgotten():
    """The topic "orders" is deleted, so its traffic ends. That must not look like a lockout."""
    harness = ClientWatchHarness([Keyed("orders")], [Group("billing", "orders")])
    del harness.cluster.topics["orders"]
    harness.restart(broker_id=1)

    assert harness.alerts == set()


def test_ignored_and_internal_names_are_not_watched():
    topics = {"batch-1": 6, "__metrics": 6, "logs": 6}
    producers = [Keyed("batch-1"), Keyed("__metrics"), *unaffected_producers("logs")]
    harness = ClientWatchHarness(
        producers, [Group("batch-reader", "logs")], topics, ignored=["batch-*"]
    )
    assert harness.baseline.topics == 1  # only "logs", whose producer cannot be locked out
    assert harness.baseline.groups == 0

    harness.restart(broker_id=1, locks_out_clients=True)
    assert harness.alerts == set()


def test_without_describe_on_a_group_the_writes_are_still_watched():
    """The tool lacks the Describe permission on the only consumer group, so it skips the group.

    It still sees that the writes to "orders" stop on broker 1, and holds the roll.
    """
    harness = ClientWatchHarness([Keyed("orders")], [Group("billing", "orders", is_denied=True)])
    assert harness.baseline.groups == 0
    assert harness.baseline.denied_groups == 1

    harness.restart(broker_id=1, locks_out_clients=True)
    assert harness.alerts == {(HOLD, 1)}


def test_rewound_group_is_reported_and_does_not_hold_the_roll():
    group = Group("billing", "orders")
    harness = ClientWatchHarness([Keyed("orders")], [group])

    # The group is stopped during the restart, and its offsets are reset to 0.
    group.runs = paused(start_s=STOP_AT, duration_s=BACK_AT - STOP_AT)
    group.committed = dict.fromkeys(group.committed, 0)
    harness.restart(broker_id=1)

    assert harness.alerts == set()
    assert harness.rewound_groups == ["billing"]


def test_a_lockout_is_found_in_a_sample_of_a_large_cluster():
    """A cluster of 70 brokers is too large to watch in full, so the watch samples partitions.

    The sample covers the brokers that were just restarted or are next. Broker 1 restarts normally.
    Broker 2 locks out its clients, so the roll is held (no further broker is stopped).
    """
    topics = {f"topic{number}": 70 for number in range(50)}
    harness = ClientWatchHarness([Keyed("topic7"), Keyed("topic30")], topics=topics, brokers=70)
    assert harness.baseline.is_sampled

    harness.restart(broker_id=1)
    assert harness.alerts == set()

    harness.watch.renew_baseline()
    harness.restart(broker_id=2, locks_out_clients=True)
    assert (HOLD, 2) in harness.alerts


def test_a_sample_is_bounded_and_keeps_a_brokers_partitions_as_the_focus_moves():
    """Partitions to watch are sampled from 100,000, at two consecutive points of a roll.

    ``focus`` lists the brokers that were just restarted or are next. Broker 6 is in both lists, so
    its partitions must stay in the sample for their traffic to be compared. The limits below are
    loose bounds, not exact sizes.
    """
    # 1,000 topics of 100 partitions each are spread evenly over 1,000 brokers.
    leaders = {
        f"topic{topic}": [
            Leader(current=None, preferred=(topic * 100 + number) % 1000) for number in range(100)
        ]
        for topic in range(1000)
    }
    first_sample = traffic_sample.choose_partitions(leaders, focus=[4, 5, 6])
    second_sample = traffic_sample.choose_partitions(leaders, focus=[5, 6, 7])
    sampled_brokers = {leaders[topic][number].preferred for topic, number in first_sample}
    assert len(first_sample) <= 2500
    assert len(sampled_brokers) <= 100

    partitions_of_broker_6 = {
        partition
        for partition in first_sample
        if leaders[partition.topic][partition.number].preferred == 6
    }
    assert len(partitions_of_broker_6) >= 50
    assert partitions_of_broker_6 <= second_sample


def test_an_abort_marker_on_a_slow_topic_does_not_prove_that_clients_are_back():
    """Broker 1 locks out a slow producer, and then writes abort markers to its topic.

    The markers are not client writes, so "orders" is still stalled. It has missed too few records
    to hold the roll, so it is listed in `weak_stalls`, which only cause a warning.
    """
    harness = ClientWatchHarness([Keyed("orders", rate=1), *unaffected_producers("logs")])
    harness.restart(broker_id=1, locks_out_clients=True, wait_s=20)
    write_abort_markers_on_broker_1(harness)
    harness.check_until(time_s=260)

    assert [stall.names for stall in harness.watch.weak_stalls] == [("orders",)]


def test_jobs_that_end_during_a_long_catch_up_are_not_blamed_on_the_election():
    """Two producers and a consumer group finish at 600 s. Broker 1 becomes a leader at 1,000 s.

    The watch blames a broker only for traffic that stops around the time when it becomes a leader.
    These jobs finished much earlier, so they cause no alert.
    """
    jobs = [Keyed(topic, runs=active_until(time_s=600)) for topic in ("clicks", "logs")]
    harness = ClientWatchHarness(
        [Keyed("orders"), *jobs], [Group("billing", "orders", runs=active_until(time_s=600))]
    )
    harness.restart_without_election(broker_ids=[1])
    harness.check_until(time_s=1000)
    harness.elect_preferred_leaders()
    harness.check_until(time_s=1100)

    assert harness.alerts == set()


def test_a_consumer_lockout_is_found_although_the_broker_led_a_partition_before_the_election():
    """Broker 1 leads "tiny" early. At 300 s, it takes over "orders" and locks out two groups.

    The watch blames a broker if a group stops committing when that broker takes over the group's
    partitions. The groups do not read "tiny", so the earlier takeover must not hide the lockout.
    """
    harness = ClientWatchHarness(unaffected_producers("orders"), two_groups())
    # Broker 1 leads the topic "tiny" throughout, even before the election.
    default_leader_of = harness.cluster.leader_of
    harness.cluster.leader_of = lambda partition: (
        1 if partition.topic == "tiny" else default_leader_of(partition)
    )

    harness.restart_without_election(broker_ids=[1])
    harness.check_until(time_s=300)
    harness.elect_preferred_leaders()
    harness.cluster.locking_out = {1}
    harness.check_until(time_s=400)

    assert harness.alerts == {(HOLD, 1)}


def test_a_broker_that_lists_no_topics_yet_does_not_erase_the_baseline():
    """The metadata briefly lists no topics after broker 1's restart. A lockout follows.

    The watch must remember the traffic from before the stop (the baseline) to detect the lockout.
    """
    harness = ClientWatchHarness([Keyed("orders")])
    harness.cluster.leaders = lambda *_arguments: {}
    harness.restart_without_election(broker_ids=[1])
    harness.check_until(time_s=120)
    del harness.cluster.leaders  # removes the stub, so the topics are listed again
    harness.check_until(time_s=130)
    harness.elect_preferred_leaders()
    harness.cluster.locking_out = {1}
    harness.check_until(time_s=190)

    assert harness.alerts == {(HOLD, 1)}


def test_the_last_check_before_a_stop_reads_the_offsets_after_an_election():
    """An election makes broker 1 a leader again, 1 s after the watch has read the offsets.

    The watch would normally not read again so soon. It makes an exception after an election if this
    is the last check before the next stop (``is_last_chance``). That read shows no writes through
    broker 1 yet. The watch calls this an "undecided" stall, which delays the next stop.
    """
    harness = ClientWatchHarness([Keyed("orders")])
    harness.restart_without_election(broker_ids=[1])
    harness.check_until(time_s=130)
    harness.elect_preferred_leaders()
    harness.run_until(131)
    harness.watch.record_election()
    harness.watch.read_if_due(restarted=[1], next_ids=[2], is_last_chance=True)

    assert harness.watch.undecided_stalls


def test_a_large_batch_is_judged_by_the_brokers_whose_baseline_was_learned():
    """Brokers 1 to 20 of 70 restart as one batch, and broker 4 then locks out its clients.

    In such a large cluster, the watch learns the usual traffic (the baseline) of the batch's first
    four brokers. It must watch the same four after the restart, so it detects the lockout.
    """
    topics = {f"topic{number}": 70 for number in range(50)}
    harness = ClientWatchHarness(
        [Keyed("topic7"), Keyed("topic30")], topics=topics, brokers=70, batch_size=20
    )
    harness.restart_without_election(broker_ids=range(1, 21))
    harness.check_until(time_s=130)
    harness.elect_preferred_leaders()
    harness.cluster.locking_out = {4}
    harness.check_until(time_s=180)

    assert (HOLD, 4) in harness.alerts


def test_a_job_with_two_of_many_topics_may_end_at_the_election():
    """The writes to 2 of 12 topics end just when broker 1 becomes a leader again.

    The watch would hold the roll if a quarter of the broker's topics (3 of 12) went silent. Two
    topics are too few, so it only warns.
    """
    topics = {f"topic{number}": 3 for number in range(12)}
    names = list(topics)
    finishing_producers = [Keyed(topic, runs=active_until(ELECTED_AT)) for topic in names[:2]]
    steady_producers = [Keyed(topic, runs=active_until(time_s=9999)) for topic in names[2:]]
    harness = ClientWatchHarness(finishing_producers + steady_producers, topics=topics)

    harness.restart(broker_id=1)

    assert harness.alerts == {(WARNING, 1)}


def test_a_group_that_was_redeployed_during_a_catch_up_is_still_watched_at_the_election():
    """Two consumer groups pause from 300 s to 500 s, while broker 1 is still catching up.

    The pause must not make the watch forget the groups. At 700 s, broker 1 becomes a leader and
    locks them out. Both groups stop committing there, so the roll is held because of broker 1.
    """
    harness = ClientWatchHarness(
        unaffected_producers("orders"), two_groups(runs=paused(start_s=300, duration_s=200))
    )
    harness.restart_without_election(broker_ids=[1])
    harness.check_until(time_s=700)
    harness.elect_preferred_leaders()
    harness.cluster.locking_out = {1}
    harness.check_until(time_s=800)

    assert harness.alerts == {(HOLD, 1)}


def test_pattern_that_matches_nothing_is_reported_and_brackets_match_themselves():
    groups = [Group("app[eu]", "orders")]
    harness = ClientWatchHarness([Keyed("orders")], groups, ignored=["app[eu]", "log*", "batch-.*"])

    assert harness.watch.unused_patterns == ["batch-.*"]  # "log*" matches the default topic "logs"
    assert harness.baseline.groups == 0  # the only group, "app[eu]", is ignored
