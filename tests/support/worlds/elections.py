"""A simulated run with prepared results of leader elections."""

from collections.abc import Collection, Sequence

from kafka_rolling_restart.model.cluster_state import Partition
from tests.support.strict import StrictAttributes
from tests.support.worlds.single_restart import SingleRestartWorld


class Elections(StrictAttributes):
    """Returns or raises the prepared results in order, and then repeats the last one."""

    def __init__(self, *answers: Sequence[Partition] | Exception | None) -> None:
        self.answers = list(answers)
        self.asked: list[list[int]] = []

    def __call__(self, brokers: Collection[int], timeout: float) -> Sequence[Partition] | None:
        self.asked.append(list(brokers))
        found = self.answers.pop(0) if len(self.answers) > 1 else self.answers[0]
        if isinstance(found, Exception):
            raise found
        return found


def run(*answers: Sequence[Partition] | Exception) -> SingleRestartWorld:
    scene = SingleRestartWorld()
    scene.elect_leaders = Elections(*answers)
    assert scene.run().exit_code == 0
    return scene
