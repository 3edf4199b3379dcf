"""The --metrics-file, in the format of node_exporter's textfile collector."""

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

SUCCESS = Outcome(status=0, message="all is well", code="done")
BROKER_DOWN = Outcome(status=5, message="broker 1 is DOWN", code="broker-down")


def open_metrics_file(
    path: Path, run: Run | None = None, outcome: Outcome | None = None
) -> MetricsFile:
    """Open the file as a new run does. With an ``outcome``, also finish that run."""
    file = MetricsFile(str(path), run or sample_run(), no_warning)
    file.open()
    if outcome is not None:
        file.put(outcome)
        file.flush()
    return file


def parse_samples(text: str) -> dict[str, float]:
    """Return the values by metric name. A `state` label is appended to the name."""
    values = {}
    for family in text_string_to_metric_families(text):
        assert family.documentation.endswith(".")
        assert family.type == "gauge"
        for sample in family.samples:
            name = sample.name.removeprefix("kafka_rolling_restart_")
            values[f"{name} {sample.labels.get('state', '')}".strip()] = sample.value
    return values


def test_metrics_follow_a_run_from_start_to_end(tmp_path: Path) -> None:
    path = tmp_path / "roll.prom"
    file = open_metrics_file(path)
    metrics = parse_samples(path.read_text())
    assert metrics["running"] == 1
    assert metrics["start_timestamp_seconds"] == BEGAN.timestamp()
    assert metrics["updated_timestamp_seconds"] == pytest.approx(path.stat().st_mtime, abs=30)
    assert "last_status" not in metrics
    assert "last_success_timestamp_seconds" not in metrics

    nodes = [Broker(number, f"n{number}") for number in range(4)]
    states = (State.RESTARTED, State.RESTARTED, State.RESTARTING, State.PENDING)
    records = tuple(Record(node, state) for node, state in zip(nodes, states, strict=True))
    file.put(Progress(now=ZERO, began=ZERO, records=records, step=Step.STARTING))
    file.put(SUCCESS)
    file.flush()
    metrics = parse_samples(path.read_text())
    assert metrics["running"] == 0
    assert metrics["last_status"] == 0
    assert (
        metrics["last_end_timestamp_seconds"] == metrics["last_success_timestamp_seconds"] > 1.7e9
    )

    # In the file, PENDING is called "untouched" and RESTARTING is called "in_hand".
    expected_counts = {"untouched": 1, "in_hand": 1, "down": 0, "restarted": 2, "skipped": 0}
    assert {state: metrics[f"brokers {state}"] for state in expected_counts} == expected_counts


def test_the_last_success_is_kept_until_the_next_one(tmp_path: Path) -> None:
    path = tmp_path / "roll.prom"
    last_success = "last_success_timestamp_seconds"
    for outcome in (SUCCESS, BROKER_DOWN):
        open_metrics_file(path, outcome=outcome)
    after_failure = parse_samples(path.read_text())
    assert after_failure["last_status"] == BROKER_DOWN.status
    assert after_failure[last_success] < after_failure["last_end_timestamp_seconds"]

    # A run that is still active repeats the results of the earlier runs.
    open_metrics_file(path)
    metrics = parse_samples(path.read_text())
    assert metrics["running"] == 1
    assert metrics["last_status"] == BROKER_DOWN.status
    assert metrics[last_success] == after_failure[last_success]

    # A run on another cluster does not inherit those results.
    open_metrics_file(path, sample_run(cluster="other/east"))
    assert last_success not in parse_samples(path.read_text())


def test_file_is_always_world_readable(tmp_path: Path) -> None:
    """Neither a strict umask (first run) nor the old file's mode (second run) restricts access."""
    path = tmp_path / "roll.prom"
    old_umask = os.umask(0o077)

    try:
        for _ in range(2):
            open_metrics_file(path)
            assert stat.S_IMODE(path.stat().st_mode) == 0o644
            path.chmod(0o600)
    finally:
        os.umask(old_umask)
    assert os.listdir(tmp_path) == ["roll.prom"]


def test_a_name_that_the_collector_ignores_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match=r"whose names end in \.prom"):
        open_metrics_file(tmp_path / "roll.txt")


def test_cluster_name_is_escaped_in_labels() -> None:
    hostile_name = 'a"} 1\nb{c="\\'
    run = sample_run(cluster=hostile_name)
    families = text_string_to_metric_families(MetricsFile("x.prom", run, no_warning).text())
    names = {sample.labels["cluster"] for family in families for sample in family.samples}

    assert names == {hostile_name}


def test_unhealthy_time_is_counted_within_one_wait() -> None:
    """Each unhealthy check adds the time since the previous check."""
    file = MetricsFile("x.prom", sample_run(), no_warning)

    def unhealthy_seconds(
        now: float, step_began: float, health: Health | None, step: Step = Step.WAITING
    ) -> float:
        file.follow(Progress(now=now, began=ZERO, step=step, step_began=step_began, health=health))
        return parse_samples(file.text())["unhealthy_seconds"]

    assert unhealthy_seconds(now=10, step_began=10, health=None) == 0
    assert unhealthy_seconds(now=14, step_began=10, health=Health.UNHEALTHY) == 4
    assert unhealthy_seconds(now=20, step_began=10, health=Health.HEALTHY) == 4
    assert unhealthy_seconds(now=25, step_began=10, health=Health.UNHEALTHY) == 9
    assert unhealthy_seconds(now=26, step_began=10, health=None, step=Step.ENDED) == 9
    assert unhealthy_seconds(now=30, step_began=30, health=Health.UNHEALTHY) == 0  # a new wait


def test_refused_run_does_not_clear_the_broker_down_status(tmp_path: Path) -> None:
    """Several runs write the same metrics file, whose last_status is normally the last exit code.

    Exit codes 1 (defect), 4 (ended early) and 5 (broker down) report damage that may still exist. A
    later run that fails without touching a broker therefore does not overwrite them.
    """
    path = tmp_path / "roll.prom"
    refusal = Outcome(status=3, message="", code="preflight-failed")
    interruption = Outcome(status=130, message="", code="interrupted")
    defect = Outcome(status=1, message="", code="defect")
    consecutive_runs = [
        (defect, 1),
        (refusal, 1),
        (SUCCESS, 0),
        (BROKER_DOWN, 5),
        (refusal, 5),
        (interruption, 5),
        (SUCCESS, 0),
    ]
    for outcome, expected_status in consecutive_runs:
        open_metrics_file(path, outcome=outcome)
        assert parse_samples(path.read_text())["last_status"] == expected_status

    # A run that is killed before its first stop leaves no broker down.
    open_metrics_file(path)
    open_metrics_file(path, outcome=refusal)
    assert parse_samples(path.read_text())["last_status"] == 3

    # A run that is killed during a restart leaves its broker down.
    open_metrics_file(path, outcome=SUCCESS)
    killed_run = open_metrics_file(path)
    killed_run.follow(
        Progress(now=0, began=0, records=(Record(Broker(1, "n1"), state=State.RESTARTING),))
    )
    killed_run.replace(path, killed_run.text())
    open_metrics_file(path, outcome=refusal)
    assert parse_samples(path.read_text())["last_status"] == 5

    # A later run restarts that broker, and is then interrupted.
    later_run = open_metrics_file(path)
    restarted_record = Record(Broker(1, "n1"), State.RESTARTED, stopped_at=1.0)
    later_run.put(Progress(now=0, began=0, records=(restarted_record,)))
    later_run.put(Outcome(status=4, message="", code="interrupted"))
    later_run.flush()
    assert parse_samples(path.read_text())["last_status"] == 4

    # Exit code 4 is kept too, because a run that ended early may have left clients locked out.
    open_metrics_file(path, outcome=refusal)
    assert parse_samples(path.read_text())["last_status"] == 4


def test_a_broker_left_down_by_a_killed_run_is_shown_until_the_cluster_is_healthy(
    tmp_path: Path,
) -> None:
    """A run is killed while it restarts broker 1, so it never records an exit code.

    The next run finds the unfinished restart in the file. It reports "broker down" as the last exit
    code, until a health check shows that the broker is back.
    """
    path = tmp_path / "roll.prom"

    # One run succeeds. The next one writes that broker 1 is restarting, and never finishes.
    open_metrics_file(path, outcome=SUCCESS)
    killed_run = open_metrics_file(path)
    killed_run.follow(
        Progress(now=0, began=0, records=(Record(Broker(1, "n1"), state=State.RESTARTING),))
    )
    text_of_killed_run = killed_run.text()
    killed_run.replace(path, text_of_killed_run)  # writes the file

    # Two more runs are killed before any health check. The second inherits the first's status.
    for _ in range(2):
        open_metrics_file(path)
        assert parse_samples(path.read_text())["last_status"] == BROKER_DOWN.status

    # Start over from the file that the killed run left. This time, the next run finds the
    # cluster healthy, so it shows the exit code of the successful run again.
    killed_run.replace(path, text_of_killed_run)
    later_run = open_metrics_file(path)
    assert parse_samples(later_run.text())["incidents"] == 1
    later_run.follow(Progress(now=0, began=0, health=Health.HEALTHY))
    assert parse_samples(later_run.text())["last_status"] == SUCCESS.status
    later_run.follow(Outcome(status=3, message="", code="window-over"))
    assert parse_samples(later_run.text())["incidents"] == 0

    # A run that fails before any health check keeps the incident for the one after it.
    killed_run.replace(path, text_of_killed_run)
    open_metrics_file(path, outcome=Outcome(status=3, message="", code="registry-unreachable"))
    assert parse_samples(open_metrics_file(path).text())["incidents"] == 1


def test_an_unexpected_error_causes_one_warning(tmp_path: Path) -> None:
    class FailingMetricsFile(MetricsFile):
        def follow(self, item: object) -> bool:
            raise KeyError("bug")

    warnings: list[tuple[str, str]] = []
    path = tmp_path / "roll.prom"
    file = FailingMetricsFile(
        str(path), sample_run(), lambda text, code: warnings.append((text, code))
    )
    file.open()
    file.put(SUCCESS)
    file.put(BROKER_DOWN)
    file.flush(timeout=60)
    [(text, code)] = warnings
    assert text.startswith(f"--metrics-file {path}: can no longer be written: KeyError: 'bug'")
    assert code == "report-not-written"
