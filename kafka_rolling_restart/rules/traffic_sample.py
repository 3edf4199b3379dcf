"""Which partitions and groups --watch-clients reads. A large cluster is sampled.

The choice is a stable function of the names, so a partition stays in the sample for as long as its
broker is of interest, and its history is not lost when the sample is chosen again.
"""

from collections.abc import Collection, Iterable, Mapping, Sequence
from fnmatch import fnmatchcase
from zlib import crc32

from kafka_rolling_restart.model.traffic import Leaders, PartitionId

OFFSETS_TOPIC = "__consumer_offsets"
# A cluster within these limits is watched completely.
MAX_PARTITIONS = 3000
MAX_BROKERS = 64
# Otherwise there is one sample of the whole cluster, and one around each broker of interest.
SAMPLE_PARTITIONS = 600
SAMPLE_BROKERS = 24  # each costs a request in every check
SAMPLE_PER_TOPIC = 12
MAX_GROUPS = 100
MAX_PARTITIONS_PER_GROUP = 50


def is_watched(name: str, ignored: Collection[str]) -> bool:
    """Return whether a topic or group is neither internal nor matched by --ignore-clients."""
    return not name.startswith("__") and not is_matched(name, ignored)


def is_matched(name: str, patterns: Collection[str]) -> bool:
    """A name also matches itself, even if it has brackets, as a group's may."""
    return any(name == pattern or fnmatchcase(name, pattern) for pattern in patterns)


def choose_partitions(leaders: Leaders, focus: Iterable[int]) -> set[PartitionId]:
    """Return the partitions to watch. ``focus`` are the brokers that were just restarted, or are
    about to be."""
    if sum(map(len, leaders.values())) <= MAX_PARTITIONS:
        brokers = {leader.preferred for topic in leaders.values() for leader in topic}
        if len(brokers) <= MAX_BROKERS:
            return {
                PartitionId(topic, number)
                for topic, partitions in leaders.items()
                for number in range(len(partitions))
            }
    topics = _shuffled(leaders)
    chosen = _sample(leaders, topics, around=None)
    for broker_id in focus:
        chosen |= _sample(leaders, topics, around=broker_id)
    return chosen


def _sample(leaders: Leaders, topics: Sequence[str], around: int | None) -> set[PartitionId]:
    """Sample topics on a few brokers. If there is a broker to sample ``around``, take only topics
    with a partition that it should lead, together with other partitions to compare them with."""
    chosen: set[PartitionId] = set()
    brokers: set[int] = set()
    for topic in topics:
        preferred = [leader.preferred for leader in leaders[topic]]
        if around is not None and around not in preferred:
            continue
        own = [number for number, broker_id in enumerate(preferred) if broker_id == around]
        numbers = own[: SAMPLE_PER_TOPIC // 2]
        new_brokers = 0
        for number, broker_id in enumerate(preferred):
            if len(numbers) >= SAMPLE_PER_TOPIC:
                break
            # One topic must not use up all the brokers: other topics may be on none of them.
            if broker_id not in brokers and len(brokers) < SAMPLE_BROKERS and new_brokers < 6:
                brokers.add(broker_id)
                new_brokers += 1
            if broker_id in brokers and broker_id != around:
                numbers.append(number)
        chosen.update(PartitionId(topic, number) for number in numbers)
        if len(chosen) >= SAMPLE_PARTITIONS:
            break
    return chosen


def choose_groups(has_members: Mapping[str, bool]) -> list[str]:
    """Return the groups to watch, those with members first. A group without members may still
    commit, because its consumers assign partitions themselves, as Flink's do."""
    groups = sorted(_shuffled(has_members), key=lambda group: not has_members[group])
    return groups[:MAX_GROUPS]


def choose_for_group(
    committed: Collection[PartitionId], watched: Collection[PartitionId]
) -> list[PartitionId]:
    """Return on which of its partitions a group is watched: those whose end offsets are read
    anyway, or else one other."""
    ordered = sorted(
        committed, key=lambda partition: _rank(f"{partition.topic}-{partition.number}")
    )
    shared = [partition for partition in ordered if partition in watched]
    return shared[:MAX_PARTITIONS_PER_GROUP] or ordered[:1]


def coordinator_partition(group: str, partitions: int) -> int:
    """Return the partition of ``__consumer_offsets`` whose leader coordinates a group. Kafka
    derives it from Java's ``String.hashCode``, and computing it here saves a request per group."""
    encoded = group.encode("utf-16-be", "replace")
    hash_code = 0
    for index in range(0, len(encoded), 2):
        hash_code = (31 * hash_code + int.from_bytes(encoded[index : index + 2], "big")) % 2**32
    if (
        hash_code >= 2**31
    ):  # negative in Java; Kafka takes the absolute value, and 0 for the minimum
        hash_code = (2**32 - hash_code) % 2**31
    return hash_code % partitions


def _shuffled(names: Iterable[str]) -> list[str]:
    """Order names arbitrarily but repeatably, so that a sample is not one team's prefix."""
    return sorted(names, key=_rank)


def _rank(name: str) -> tuple[int, str]:
    return crc32(name.encode()), name
