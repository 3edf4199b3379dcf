"""Fake outputs for a run, and values that many tests share."""

from collections.abc import Collection, Mapping
from typing import Any

from kafka_rolling_restart.model.broker import Metrics
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.output.items import Entry, plain
from kafka_rolling_restart.output.writer import STDERR, TERMINAL, Writer
from tests.simulation.clock import WorldClock
from tests.support.strict import StrictAttributes

FakeClock = WorldClock  # for the metrics sources
# The flags of a reading for a node without metrics, where only its host and listener are checked.
NO_METRICS: dict[str, Any] = {"shows_process": False, "shows_metrics": False}
HEALTHY_METRICS = Metrics(state=3, under_replicated=0, offline_partitions=0, active_controllers=1)


def no_warning(text: str, *, code: str) -> None:
    """Fail the test on any warning."""
    raise AssertionError(f"{text} [{code}]")


class NoClusterState(StrictAttributes):
    """A registry that knows the members and nothing else."""

    poll_interval_s = 0.1

    def state(self, restarted: Collection[int] = (), timeout: float | None = None) -> None:
        return None

    def quorum(self, timeout: float | None = None) -> None:
        return None

    def lag(self, partitions: object) -> Mapping[Any, Any]:
        return {}

    def throttles(self, topics: object) -> Mapping[str, Any]:
        return {}

    def metadata_versions(self) -> tuple[int, Mapping[int, int]]:
        return 0, {}

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> None:
        return None


class CapturedOutput(StrictAttributes, Writer):
    """Collects the output of a run without a terminal.

    ``lines`` has all of the output, and ``errors`` has the part that would go to stderr.
    """

    def __init__(self) -> None:
        self.lines: list[str] = []
        self.errors: list[str] = []

    def put(self, item: Any) -> None:
        written = [(descriptor, text) for descriptor, text in plain(item) if descriptor != TERMINAL]
        self.lines += [text for _, text in written]
        self.errors += [text for descriptor, text in written if descriptor == STDERR]

    def drain(self, seconds: float = 0) -> bool:
        return True


class FakeReportFile(StrictAttributes):
    """A report file in which only flushed data is guaranteed to be on disk."""

    problem = ""

    def __init__(self) -> None:
        self.latest: Progress | None = None
        self.on_disk: Progress | None = None

    def put(self, item: Progress | Outcome) -> None:
        if isinstance(item, Progress):
            self.latest = item

    def flush(self, _patience: float = 2.0) -> bool:
        self.on_disk = self.latest
        return True


class EntryRecorder(list):
    """The entries that a `Report` has sent to its screen."""

    def put(self, item):
        if isinstance(item, Entry):
            self.append(item)
