"""The file of --metrics-file, as node_exporter's textfile collector takes it."""

import os
import stat
from pathlib import Path

import pytest
from prometheus_client.parser import text_string_to_metric_families

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.output.live_file import Run
from kafka_rolling_restart.output.metrics_file import MetricsFile
from tests.support.fakes.common import no_warning
from tests.support.samples.html_reports import BEGAN, ZERO, sample_run

GOOD, BAD = Outcome(0, "all is well", "done"), Outcome(5, "broker 1 is DOWN", "broker-down")


def opened(path: Path, run: Run | None = None, outcome: Outcome | None = None) -> MetricsFile:
    """Begin the file of a run, and end that with ``outcome``, if there is one."""
    file = MetricsFile(str(path), run or sample_run(), no_warning)
    file.open()
    if outcome is not None:
        file.put(outcome)
        file.flush()
    return file


def samples(text: str) -> dict[str, float]:
    """Return each sample by its name, with its state behind it where it has one."""
    found = {}
    for family in text_string_to_metric_families(text):
        assert family.documentation.endswith(".") and family.type == "gauge"
        for one in family.samples:
            name = one.name.removeprefix("kafka_rolling_restart_")
            found[f"{name} {one.labels.get('state', '')}".strip()] = one.value
    return found


def test_metrics_follow_a_run_from_start_to_end(tmp_path: Path) -> None:
    path = tmp_path / "roll.prom"
    file = opened(path)
    told = samples(path.read_text())
    assert (told["running"], told["start_timestamp_seconds"]) == (1, BEGAN.timestamp())
    assert "last_status" not in told and "last_success_timestamp_seconds" not in told
    nodes = [Broker(number, f"n{number}") for number in range(4)]
    states = (State.RESTARTED, State.RESTARTED, State.RESTARTING, State.PENDING)
    records = tuple(Record(node, state) for node, state in zip(nodes, states, strict=True))
    file.put(Progress(ZERO, ZERO, records, Step.STARTING))
    file.put(GOOD)
    file.flush()
    told = samples(path.read_text())
    assert (told["running"], told["last_status"]) == (0, 0)
    assert told["last_end_timestamp_seconds"] == told["last_success_timestamp_seconds"] > 1.7e9
    counts = {"untouched": 1, "in_hand": 1, "down": 0, "restarted": 2, "skipped": 0}
    assert {one: told[f"brokers {one}"] for one in counts} == counts


def test_the_last_success_is_kept_until_the_next_one(tmp_path: Path) -> None:
    path, success = tmp_path / "roll.prom", "last_success_timestamp_seconds"
    for outcome in (GOOD, BAD):
        opened(path, outcome=outcome)
    ended = samples(path.read_text())
    assert ended["last_status"] == 5 and ended[success] < ended["last_end_timestamp_seconds"]
    opened(path)
    told = samples(path.read_text())
    assert (told["running"], told["last_status"], told[success]) == (1, 5, ended[success])
    opened(path, sample_run(cluster="other/east"))
    assert success not in samples(path.read_text())


def test_file_is_always_world_readable(tmp_path: Path) -> None:
    path = tmp_path / "roll.prom"
    before = os.umask(0o077)
    try:
        for _ in range(2):
            opened(path)
            assert stat.S_IMODE(path.stat().st_mode) == 0o644
            path.chmod(0o600)
    finally:
        os.umask(before)
    assert os.listdir(tmp_path) == ["roll.prom"]


def test_a_name_that_the_collector_ignores_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"whose names end in \.prom"):
        opened(tmp_path / "roll.txt")


def test_cluster_name_is_escaped_in_labels() -> None:
    evil = 'a"} 1\nb{c="\\'
    run = sample_run(cluster=evil)
    families = text_string_to_metric_families(MetricsFile("x.prom", run, no_warning).text())
    names = {one.labels["cluster"] for family in families for one in family.samples}
    assert names == {evil}


def test_unhealthy_time_is_counted_within_one_wait() -> None:
    content = MetricsFile("x.prom", sample_run(), no_warning)

    def told(now: float, began: float, health: Health | None, step: Step = Step.WAITING) -> float:
        content.follow(Progress(now, ZERO, step=step, step_began=began, health=health))
        return samples(content.text())["unhealthy_seconds"]

    assert told(10, 10, None) == 0
    assert told(14, 10, Health.UNHEALTHY) == 4
    assert told(20, 10, Health.HEALTHY) == 4
    assert told(25, 10, Health.UNHEALTHY) == 9
    assert told(26, 10, None, Step.ENDED) == 9
    assert told(30, 30, Health.UNHEALTHY) == 0


def test_refused_run_does_not_clear_the_broker_down_status(tmp_path: Path) -> None:
    path = tmp_path / "roll.prom"
    refused, ended = Outcome(3, "", "preflight-failed"), Outcome(130, "", "interrupted")
    defect = Outcome(1, "", "defect")
    told = (defect, 1), (refused, 1), (GOOD, 0), (BAD, 5), (refused, 5), (ended, 5), (GOOD, 0)
    for outcome, status in told:
        opened(path, outcome=outcome)
        assert samples(path.read_text())["last_status"] == status
    opened(path)  # it is killed before its first stop
    opened(path, outcome=refused)
    assert samples(path.read_text())["last_status"] == 3
    opened(path, outcome=GOOD)
    killed = opened(path)  # and the broker that it had stopped is down
    killed.follow(Progress(0, 0, records=(Record(Broker(1, "n1"), state=State.RESTARTING),)))
    killed.replace(path, killed.text())
    opened(path, outcome=refused)
    assert samples(path.read_text())["last_status"] == 5
    later = opened(path)  # it has restarted that broker
    back = Record(Broker(1, "n1"), State.RESTARTED, stopped_at=1.0)
    later.put(Progress(0, 0, records=(back,)))
    later.put(Outcome(4, "", "interrupted"))
    later.flush()
    assert samples(path.read_text())["last_status"] == 4
    opened(path, outcome=refused)  # clients may still be locked out
    assert samples(path.read_text())["last_status"] == 4


def test_a_broker_left_down_by_a_killed_run_is_shown_until_the_cluster_is_healthy(
    tmp_path: Path,
) -> None:
    path = tmp_path / "roll.prom"
    opened(path, outcome=GOOD)
    killed = opened(path)
    killed.follow(Progress(0, 0, records=(Record(Broker(1, "n1"), state=State.RESTARTING),)))
    left_behind = killed.text()
    killed.replace(path, left_behind)
    for _ in range(2):  # runs that are killed as well
        opened(path)
        assert samples(path.read_text())["last_status"] == 5
    killed.replace(path, left_behind)
    later = opened(path)
    later.follow(Progress(0, 0, health=Health.HEALTHY))  # the guard has started the broker
    assert samples(later.text())["last_status"] == 0


def test_an_unexpected_error_causes_one_warning(tmp_path: Path) -> None:
    class Faulty(MetricsFile):
        def follow(self, item: object) -> bool:
            raise KeyError("bug")

    warnings: list[tuple[str, str]] = []
    path = tmp_path / "roll.prom"
    file = Faulty(str(path), sample_run(), lambda text, code: warnings.append((text, code)))
    file.open()
    file.put(GOOD)
    file.put(BAD)
    file.flush(60)
    [(text, code)] = warnings
    assert text.startswith(f"--metrics-file {path}: can no longer be written: KeyError: 'bug'")
    assert code == "report-not-written"
