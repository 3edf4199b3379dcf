"""Write --metrics-file, for node_exporter's textfile collector."""

import re
import time
from contextlib import suppress
from pathlib import Path

from kafka_rolling_restart.errors import ExitStatus, UsageError, Warn
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, State, Step
from kafka_rolling_restart.model.verdict import Health
from kafka_rolling_restart.output.live_file import LiveFile, Run
from kafka_rolling_restart.text import masked_message

SUFFIX = ".prom"  # the collector reads no other files
PREFIX = "kafka_rolling_restart_"
STATUS = "last_status"
END = "last_end_timestamp_seconds"
INCIDENTS = "incidents"
SUCCESS = "last_success_timestamp_seconds"
# Never change a text: node_exporter drops the series of a file whose text differs from that in
# another file, and the file of another cluster may have been written by an older version.
HELP = {
    "running": "1 while a run is active, 0 once it has ended.",
    "start_timestamp_seconds": "When the latest run began.",
    "updated_timestamp_seconds": "When this file was written, at least every 15 s during a run.",
    "brokers": "Number of brokers in the latest plan, by state.",
    "unhealthy_seconds": "How long the cluster was unhealthy during the latest health wait.",
    INCIDENTS: "Number of open incidents, each of which needs a person now.",
    STATUS: "Exit code of the last finished run.",
    END: "When the last run ended.",
    SUCCESS: "When a run last exited with code 0.",
    "build_info": "The version of kafka-rolling-restart.",
}
KEPT = (STATUS, END, SUCCESS)  # the next run writes these again
# A run that fails before it touches a broker does not replace these, because the earlier run's
# broker may still be down, or its clients locked out.
LASTING = (ExitStatus.BROKER_DOWN, ExitStatus.DEFECT, ExitStatus.ENDED_EARLY)
ESCAPED = str.maketrans({"\\": r"\\", '"': r"\"", "\n": r"\n"})


class MetricsFile(LiveFile):
    """The file of --metrics-file. Raises `UsageError` for a name that the collector ignores."""

    option = "--metrics-file"
    min_pause_s = 1.0
    max_age_s = 15.0
    mode = 0o644  # the collector runs as another user

    def __init__(self, given: str, run: Run, warn: Warn) -> None:
        if not given.endswith(SUFFIX):
            raise UsageError(
                f"{self.option} {given}: node_exporter reads only files whose names end in "
                f"{SUFFIX}. Rename the file",
                code="report-not-writable",
            )
        super().__init__(given, run, warn)
        self._unhealthy_s = 0.0
        self._kept: dict[str, float] = {}
        # The previous run was killed while a broker was down, and that broker may still be down.
        self._was_killed = False
        # Those of the previous run are kept as its status is: this run cannot see a past crash.
        self._earlier_incidents = 0.0

    def follow(self, item: object) -> bool:
        if isinstance(item, Progress):
            self._count_unhealthy(item)
            if item.health is Health.HEALTHY:  # that broker is back
                self._was_killed = False
            if any(record.is_touched for record in item.records):  # it has passed every check
                self._forget_earlier_incidents(item)
        if isinstance(item, Outcome):
            self._record_outcome(item)
            if item.status == ExitStatus.DONE:
                self._forget_earlier_incidents(self.progress)
        return super().follow(item)

    def _forget_earlier_incidents(self, progress: Progress) -> None:
        if not progress.awaits_clients and not progress.awaits_repair:  # no health check shows it
            self._earlier_incidents = 0.0

    def _record_outcome(self, outcome: Outcome) -> None:
        now = time.time()
        if self._was_killed:
            self._kept[STATUS] = ExitStatus.BROKER_DOWN
            self._earlier_incidents = max(self._earlier_incidents, 1.0)
            self._was_killed = False
        has_failed = outcome.status != ExitStatus.DONE
        is_untouched = not any(record.is_touched for record in self.progress.records)
        if has_failed and is_untouched and self._kept.get(STATUS) in LASTING:
            return
        self._kept[STATUS] = outcome.status
        self._kept[END] = now
        if not has_failed:
            self._kept[SUCCESS] = now

    def _count_unhealthy(self, progress: Progress) -> None:
        before = self.progress
        if progress.step is Step.ENDED:  # the last number stays
            return
        if progress.step is not Step.WAITING or progress.step_began != before.step_began:
            self._unhealthy_s = 0.0
        elif progress.health is Health.UNHEALTHY:
            self._unhealthy_s += progress.now - before.now

    def text(self) -> str:
        cluster = self._cluster
        counts = {state.value: len(self.progress.having(state)) for state in State}
        kept = dict(self._kept)
        if self._was_killed:
            kept[STATUS] = ExitStatus.BROKER_DOWN
        incidents = len(self.progress.open_incidents(self.outcome))
        gauges: dict[str, dict[str, float]] = {
            "running": {cluster: 1 if self.outcome is None else 0},
            "start_timestamp_seconds": {cluster: self.run.began.timestamp()},
            "updated_timestamp_seconds": {cluster: round(time.time())},
            "brokers": {
                f'{cluster},state="{state.replace(" ", "_")}"': count
                for state, count in counts.items()
            },
            "unhealthy_seconds": {cluster: round(self._unhealthy_s, 1)},
            INCIDENTS: {cluster: max(incidents, self._earlier_incidents, int(self._was_killed))},
            **{name: {cluster: kept[name]} for name in KEPT if name in kept},
            "build_info": {f'{cluster},version="{self.run.tool}"': 1},
        }
        lines = [f"# {self.mark()}"]
        for name, values in gauges.items():
            lines += [f"# HELP {PREFIX}{name} {HELP[name]}", f"# TYPE {PREFIX}{name} gauge"]
            lines += [
                f"{PREFIX}{name}{{{labels}}} {value:.15g}" for labels, value in values.items()
            ]
        return "\n".join(lines) + "\n"

    @property
    def _cluster(self) -> str:
        return f'cluster="{masked_message(self.run.cluster).translate(ESCAPED)}"'

    def take_over(self, path: Path) -> str:
        """Keep the results of earlier runs of the same cluster."""
        with suppress(OSError):  # there is no earlier file
            text = path.read_bytes().decode("utf-8", "replace")
            for name in (*KEPT, INCIDENTS):
                line = rf"^{PREFIX}{name}{{{re.escape(self._cluster)}}} ([0-9.]+)$"
                if match := re.search(line, text, re.MULTILINE):
                    self._kept[name] = float(match[1])
            # a killed run has written no status, and its stopped brokers may still be down
            down = rf'^{PREFIX}brokers{{{re.escape(self._cluster)},state="(?:in_hand|down)"}} [1-9]'
            is_running = f"\n{PREFIX}running{{{self._cluster}}} 1\n" in text
            self._was_killed = is_running and bool(re.search(down, text, re.MULTILINE))
            self._earlier_incidents = self._kept.pop(INCIDENTS, 0.0)
        return ""
