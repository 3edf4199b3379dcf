"""Give restarted brokers their partition leadership back, with preferred leader elections."""

from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.cluster_state import Partition

# Requests an election for the partitions that prefer the given brokers, with a timeout in seconds.
# Returns the partitions that other brokers led until then, or None if the cluster does not support
# the request. Raises `RegistryUnavailable`.
Elect = Callable[[Collection[int], float], Sequence[Partition] | None]
LIMIT_S = 30.0  # an election takes less than 1 s; the roll does not depend on it
ELECTION_REQUEST_TIMEOUT_S = 10.0
PAUSE_S = 0.5  # between two requests
WITHOUT_ELECTIONS = "To run without elections, add --no-elect-preferred-leaders"


@dataclass(frozen=True)
class Elected:
    """The result of the elections."""

    back: tuple[Partition, ...] = ()  # partitions that have their preferred leader again
    away: tuple[Partition, ...] = ()  # partitions that another broker still leads
    problem: str = ""  # why the last request failed, if it did

    def led_by(self, broker_id: int) -> int:
        return sum(partition.replicas[0] == broker_id for partition in self.back)


def wait_for_preferred_leaders(
    elect: Elect, brokers: Collection[int], clock: Clock, obey: Callable[[], None]
) -> Elected:
    """Elect these brokers until they lead again, for at most `LIMIT_S` s.

    ``obey`` raises an exception if a signal asks for the end. Raises `RegistryDenied` if this user
    may not start elections.
    """
    until = clock.now() + LIMIT_S
    led_by_others: dict[tuple[str, int], Partition] = {}
    away: tuple[Partition, ...] = ()
    while True:
        obey()
        problem = ""
        try:
            away = tuple(elect(brokers, ELECTION_REQUEST_TIMEOUT_S) or ())
        except RegistryDenied:
            raise
        except RegistryUnavailable as error:
            problem = str(error)
        still_away = {(partition.topic, partition.number): partition for partition in away}
        led_by_others.update(still_away)
        if (not away and not problem) or clock.now() >= until:
            back = tuple(led_by_others[key] for key in led_by_others if key not in still_away)
            return Elected(back, away, problem)
        clock.sleep(PAUSE_S)
