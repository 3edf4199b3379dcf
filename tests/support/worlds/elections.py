"""A simulated run with prepared results of leader elections."""

from collections.abc import Collection, Sequence

from kafka_rolling_restart.model.cluster_state import Partition
from tests.support.strict import StrictAttributes
from tests.support.worlds.single_restart import SingleRestartWorld


class Elections(StrictAttributes):
    """Returns or raises the prepared results in order, and then repeats the last one."""

    def __init__(self, *results: Sequence[Partition] | Exception | None) -> None:
        self.answers = list(results)
        self.requests: list[list[int]] = []

    def __call__(self, brokers: Collection[int], timeout: float) -> Sequence[Partition] | None:
        self.requests.append(list(brokers))
        result = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(result, Exception):
            raise result
        return result


def run_with_elections(*results: Sequence[Partition] | Exception) -> SingleRestartWorld:
    world = SingleRestartWorld()
    world.elect_leaders = Elections(*results)
    assert world.run().exit_code == 0
    return world
