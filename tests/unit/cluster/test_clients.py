"""--watch-clients: which traffic holds a roll, which gets a warning, and which gets neither."""

from random import Random

import pytest

from kafka_rolling_restart.cluster.clients.reader import OffsetReader
from kafka_rolling_restart.cluster.clients.watch import ClientWatch
from kafka_rolling_restart.model.traffic import Leader, PartitionId
from kafka_rolling_restart.rules import traffic_sample
from tests.simulation.clock import WorldClock
from tests.support.fakes.offsets import FakeOffsets, Group, Keyed, Sticky, sticky_at_random

STOP_AT, BACK_AT, ELECTED_AT = 110, 150, 155
HOLD, WARNING = "hold", "warning"
TOPICS = {"orders": 6, "clicks": 6, "logs": 6, "small": 3, "tiny": 3}


class Scene:
    """Checks every 10 s, with a restart and an election after each streak."""

    def __init__(self, producers, groups=(), topics=TOPICS, ignored=(), brokers=3, batch_size=1):
        self.batch_size = batch_size
        self.cluster = FakeOffsets(topics, producers, groups, brokers)
        self.clock = WorldClock()
        self.watch = ClientWatch(OffsetReader(self.cluster, self.clock, ignored), self.clock, 10.0)
        self.restarted = []
        self.first_seen = {}  # when each hold or warning came, with the broker it points at
        self.rewound = []
        self.check_until(STOP_AT)
        self.baseline = self.watch.renew_baseline()

    def run_until(self, moment):
        self.clock.sleep(moment - self.cluster.now)
        self.cluster.run_until(moment)

    def check_until(self, moment):
        while True:
            pending = range(len(self.restarted) + 1, self.cluster.brokers + 1)
            self.watch.read_if_due(self.restarted, pending[: self.batch_size])
            self.rewound += self.watch.rewound_groups
            for broker_id in self.watch.holds:
                self.first_seen.setdefault((HOLD, broker_id), self.cluster.now)
            if self.cluster.now >= moment:
                for stall in self.watch.weak_stalls:  # a roll warns at the end of a streak
                    self.first_seen.setdefault((WARNING, stall.broker_id), self.cluster.now)
                return
            self.run_until(self.cluster.now + 10)

    @property
    def holds(self):
        return [(stall.names, stall.broker_id) for stall in self.watch.holds.values()]

    def restart(self, broker_id, locks_out=False, wait_s=120):
        began = self.cluster.now
        self.cluster.not_leading = {broker_id}
        self.run_until(began + BACK_AT - STOP_AT)
        self.restarted.append(broker_id)
        self.check_until(self.cluster.now)
        self.run_until(began + ELECTED_AT - STOP_AT)
        self.cluster.not_leading = set()
        if locks_out:
            self.cluster.locking_out.add(broker_id)
        self.run_until(self.cluster.now + 5)
        self.check_until(began + BACK_AT - STOP_AT + wait_s)
        return set(self.first_seen)


def unaffected(*topics):
    """Return producers that use another listener."""
    return [Keyed(topic, is_locked_out=False) for topic in topics]


def until(moment):
    return lambda now: now < moment


def paused(since, seconds):
    return lambda now: not since <= now < since + seconds


@pytest.mark.parametrize(
    "producers",
    [
        [Keyed("orders")],
        [Keyed("small", rate=1)],
        [Keyed("orders", blocks=True)],
        [Keyed("orders"), *unaffected("clicks", "logs")],
        [Keyed("small", rate=10), *unaffected("clicks")],
        [Keyed("orders", numbers=(0, 1, 3)), *unaffected("clicks")],
        [Keyed("small", rate=1), Keyed("tiny", rate=1), *unaffected("orders")],
        [Keyed("orders", blocks=True), Keyed("logs", blocks=True)]
        + unaffected("tiny", "small", "clicks"),
    ],
    ids=[
        "only topic",
        "only topic, slow",
        "only topic, blocked",
        "500 records",
        "500 records on one partition",
        "few keys",
        "two slow topics",
        "two of five blocked",
    ],
)
def test_lockout_holds_within_a_minute_of_the_election(producers):
    scene = Scene(producers)
    scene.restart(1, locks_out=True)
    assert scene.first_seen[HOLD, 1] - ELECTED_AT <= 60 and scene.holds


def test_streak_waits_until_a_slower_topic_has_missed_500_records():
    scene = Scene([Keyed("small", rate=3), *unaffected("clicks")])
    scene.restart(1, locks_out=True)
    assert scene.watch.undecided_stalls and not scene.holds
    scene.check_until(ELECTED_AT + 180)
    assert scene.holds == [(("small",), 1)]


def test_hold_outlasts_a_full_producer_buffer_and_an_abort_marker():
    scene = Scene([Keyed("orders", runs=until(ELECTED_AT + 40)), *unaffected("clicks", "logs")])
    scene.restart(1, locks_out=True)
    scene.cluster.ends.update([PartitionId("orders", 0), PartitionId("orders", 3)])
    scene.check_until(900)
    assert scene.holds == [(("orders",), 1)]


def test_hold_ends_when_the_clients_come_back():
    scene = Scene([Keyed("orders")], [Group("billing", "orders")])
    assert scene.restart(1, locks_out=True) == {(HOLD, 1)}
    assert scene.watch.topics_written_through(1) == 0
    scene.cluster.locking_out.clear()
    scene.check_until(scene.cluster.now + 10)
    assert scene.holds == [] and scene.watch.topics_written_through(1) == 1


def test_hold_does_not_end_when_leadership_moves_away():
    scene = Scene([Keyed("orders")])
    scene.restart(1, locks_out=True)
    scene.cluster.not_leading = {1}
    scene.check_until(900)
    assert scene.holds == [(("orders",), 1)]


def two_groups(**options):
    return [Group(name, "orders", **options) for name in ("billing", "shipping")]


@pytest.mark.parametrize("every_s", [5, 60])
def test_consumer_lockout_holds_until_the_groups_commit_again(every_s):
    scene = Scene(unaffected("orders"), two_groups(every_s=every_s))
    scene.check_until(130)
    assert scene.watch.renew_baseline().groups == 2
    scene.restart(1, locks_out=True, wait_s=110)
    assert scene.watch.undecided_stalls  # so the streak does not end
    scene.check_until(400)
    assert scene.holds == [(("billing", "shipping"), 1)]
    scene.cluster.locking_out.clear()
    scene.check_until(470)
    assert scene.holds == []


def test_groups_that_hang_after_the_restart_hold_the_roll():
    scene = Scene([Keyed("orders")], two_groups(runs=until(STOP_AT + 10)))
    assert scene.restart(1) == {(HOLD, 1)}


@pytest.mark.parametrize(
    ("producers", "groups"),
    [
        ([Keyed("orders"), Keyed("logs", blocks=True)], [Group("billing", "orders")]),
        ([Sticky("orders", 0, {ELECTED_AT: 1})], [Group("billing", "orders")]),
        ([Sticky("orders", 0, {ELECTED_AT: 2}), Sticky("orders", 1)], []),
        ([Keyed("orders")], [Group("billing", "orders", every_s=60)]),
        ([Keyed("orders")], [Group("billing", "orders", runs=paused(ELECTED_AT - 5, 55))]),
        ([Keyed("orders", runs=paused(ELECTED_AT, 20))], [Group("billing", "orders")]),
        ([Keyed("orders", runs=lambda now: now % 60 < 5)], [Group("billing", "orders")]),
        ([Keyed("orders")], [Group("billing", "orders", runs=until(STOP_AT - 40))]),
        ([Keyed("orders", runs=until(ELECTED_AT + 40))], [Group("billing", "orders")]),
        ([Keyed("orders")], two_groups(runs=paused(200, 200))),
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
    scene = Scene(producers, groups)
    for broker_id in (1, 2, 3):
        assert scene.restart(broker_id) == set()
        assert not scene.watch.undecided_stalls
        scene.watch.renew_baseline()


@pytest.mark.parametrize(
    ("producers", "groups"),
    [
        ([Keyed("orders", runs=until(ELECTED_AT)), Keyed("logs")], []),
        ([Keyed("orders")], [Group("billing", "orders", runs=until(STOP_AT + 10))]),
        (
            [Sticky("small", 0, {ELECTED_AT: 2}), Sticky("small", 1), Sticky("small", 2)]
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
    scene = Scene(producers, groups)
    assert scene.restart(1) == {(WARNING, 1)} and not scene.watch.undecided_stalls


@pytest.mark.parametrize("seed", range(3))
def test_many_slow_producers_without_keys_do_not_hold_the_roll(seed):
    random = Random(seed)
    topics = {f"topic{number}": random.choice([3, 6, 12]) for number in range(20)}
    producers = [
        sticky_at_random(topic, partitions, random.choice([30, 160, 600]), random)
        for topic, partitions in topics.items()
        for _ in range(random.choice([1, 2, 5, 20]))
    ]
    scene = Scene(producers, topics=topics)
    for broker_id in (1, 2, 3):
        assert scene.restart(broker_id) == set()
        scene.watch.renew_baseline()


def test_the_baseline_follows_the_traffic_through_the_roll():
    ending = Keyed("clicks", runs=until(200))
    scene = Scene([ending, Keyed("orders", runs=lambda now: now > 120), *unaffected("logs")])
    assert scene.restart(1) == set()
    assert scene.watch.renew_baseline().topics == 2
    scene.restart(2, locks_out=True)
    assert scene.holds == [(("orders",), 2)]


def test_offsets_that_cannot_be_read_are_not_treated_as_stopped():
    scene = Scene([Keyed("orders")], [Group(name, "orders") for name in "abc"])
    scene.cluster.unreadable = {1}
    assert scene.restart(1) == set()


def test_a_deleted_topic_is_forgotten():
    scene = Scene([Keyed("orders")], [Group("billing", "orders")])
    del scene.cluster.topics["orders"]
    assert scene.restart(1) == set()


def test_ignored_and_internal_names_are_not_watched():
    topics = {"batch-1": 6, "__metrics": 6, "logs": 6}
    producers = [Keyed("batch-1"), Keyed("__metrics"), *unaffected("logs")]
    scene = Scene(producers, [Group("batch-reader", "logs")], topics, ignored=["batch-*"])
    assert (scene.baseline.topics, scene.baseline.groups) == (1, 0)
    assert scene.restart(1, locks_out=True) == set()


def test_without_describe_on_a_group_the_writes_are_still_watched():
    scene = Scene([Keyed("orders")], [Group("billing", "orders", is_denied=True)])
    assert (scene.baseline.groups, scene.baseline.denied_groups) == (0, 1)
    assert scene.restart(1, locks_out=True) == {(HOLD, 1)}


def test_rewound_group_is_reported_and_does_not_hold_the_roll():
    group = Group("billing", "orders")
    scene = Scene([Keyed("orders")], [group])
    group.runs = paused(STOP_AT, BACK_AT - STOP_AT)
    group.committed = dict.fromkeys(group.committed, 0)
    assert scene.restart(1) == set() and scene.rewound == ["billing"]


def test_a_lockout_is_found_in_a_sample_of_a_large_cluster():
    topics = {f"topic{number}": 70 for number in range(50)}
    scene = Scene([Keyed("topic7"), Keyed("topic30")], topics=topics, brokers=70)
    assert scene.baseline.is_sampled
    assert scene.restart(1) == set()
    scene.watch.renew_baseline()
    assert (HOLD, 2) in scene.restart(2, locks_out=True)


def test_a_sample_is_bounded_and_keeps_a_brokers_partitions_as_the_focus_moves():
    leaders = {
        f"topic{topic}": [Leader(None, (topic * 100 + number) % 1000) for number in range(100)]
        for topic in range(1000)
    }
    before = traffic_sample.choose_partitions(leaders, [4, 5, 6])
    after = traffic_sample.choose_partitions(leaders, [5, 6, 7])
    brokers = {leaders[topic][number].preferred for topic, number in before}
    assert len(before) <= 2500 and len(brokers) <= 100
    led_by_6 = {item for item in before if leaders[item.topic][item.number].preferred == 6}
    assert len(led_by_6) >= 50 and led_by_6 <= after


def test_an_abort_marker_on_a_slow_topic_does_not_prove_that_clients_are_back():
    scene = Scene([Keyed("orders", rate=1), *unaffected("logs")])
    scene.restart(1, locks_out=True, wait_s=20)
    scene.cluster.ends.update([PartitionId("orders", 0), PartitionId("orders", 3)])
    scene.check_until(260)
    assert [stall.names for stall in scene.watch.weak_stalls] == [("orders",)]


def test_jobs_that_end_during_a_long_catch_up_are_not_blamed_on_the_election():
    jobs = [Keyed(topic, runs=until(600)) for topic in ("clicks", "logs")]
    scene = Scene([Keyed("orders"), *jobs], [Group("billing", "orders", runs=until(600))])
    scene.cluster.not_leading = {1}
    scene.restarted.append(1)
    scene.check_until(1000)
    scene.cluster.not_leading = set()
    scene.check_until(1100)
    assert set(scene.first_seen) == set()


def test_a_consumer_lockout_is_found_although_the_broker_led_a_partition_before_the_election():
    scene = Scene(unaffected("orders"), two_groups())
    leader_of = scene.cluster.leader_of
    scene.cluster.leader_of = lambda item: 1 if item.topic == "tiny" else leader_of(item)
    scene.cluster.not_leading = {1}
    scene.restarted.append(1)
    scene.check_until(300)
    scene.cluster.not_leading = set()
    scene.cluster.locking_out = {1}
    scene.check_until(400)
    assert set(scene.first_seen) == {(HOLD, 1)}


def test_a_broker_that_lists_no_topics_yet_does_not_erase_the_baseline():
    scene = Scene([Keyed("orders")])
    scene.cluster.leaders = lambda *_arguments: {}
    scene.restarted.append(1)
    scene.cluster.not_leading = {1}
    scene.check_until(120)
    del scene.cluster.leaders
    scene.check_until(130)
    scene.cluster.not_leading = set()
    scene.cluster.locking_out = {1}
    scene.check_until(190)
    assert set(scene.first_seen) == {(HOLD, 1)}


def test_the_last_check_of_a_short_streak_reads_the_offsets_after_an_election():
    scene = Scene([Keyed("orders")])
    scene.cluster.not_leading = {1}
    scene.restarted.append(1)
    scene.check_until(130)
    scene.cluster.not_leading = set()
    scene.run_until(131)
    scene.watch.record_election()
    scene.watch.read_if_due([1], [2], is_last_chance=True)
    assert scene.watch.undecided_stalls


def test_a_large_batch_is_judged_by_the_brokers_whose_baseline_was_learned():
    topics = {f"topic{number}": 70 for number in range(50)}
    scene = Scene([Keyed("topic7"), Keyed("topic30")], topics=topics, brokers=70, batch_size=20)
    scene.cluster.not_leading = set(range(1, 21))
    scene.restarted += range(1, 21)
    scene.check_until(130)
    scene.cluster.not_leading = set()
    scene.cluster.locking_out = {4}
    scene.check_until(180)
    assert (HOLD, 4) in scene.first_seen


def test_a_job_with_two_of_many_topics_may_end_at_the_election():
    topics = {f"topic{number}": 3 for number in range(12)}
    runs = [until(ELECTED_AT)] * 2 + [until(9999)] * 10
    producers = [Keyed(topic, runs=rule) for topic, rule in zip(topics, runs, strict=True)]
    assert Scene(producers, topics=topics).restart(1) == {(WARNING, 1)}


def test_a_group_that_was_redeployed_during_a_catch_up_is_still_watched_at_the_election():
    scene = Scene(unaffected("orders"), two_groups(runs=paused(300, 200)))
    scene.cluster.not_leading = {1}
    scene.restarted.append(1)
    scene.check_until(700)
    scene.cluster.not_leading = set()
    scene.cluster.locking_out = {1}
    scene.check_until(800)
    assert set(scene.first_seen) == {(HOLD, 1)}


def test_pattern_that_matches_nothing_is_reported_and_brackets_match_themselves():
    groups = [Group("app[eu]", "orders")]
    scene = Scene([Keyed("orders")], groups, ignored=["app[eu]", "log*", "batch-.*"])
    assert (scene.watch.unused_patterns, scene.baseline.groups) == (["batch-.*"], 0)
