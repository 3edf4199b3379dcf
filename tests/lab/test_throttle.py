"""The replication throttle of a reassignment keeps a restarted broker out of sync."""

import json
import re
import threading
from collections.abc import Iterator
from contextlib import contextmanager

from kafka.admin import (  # type: ignore[import-untyped,unused-ignore]
    ConfigResource,
    ConfigResourceType,
)

from kafka_rolling_restart.parallel import start_thread
from tests.support.clusters.lab_edits import run
from tests.support.clusters.reports import AS_JSON, report_of

from .busy import FOLLOWER, LEADER, RECORD_BYTES, TIMEOUT, UNLIMITED, BusyTopic
from .cache import on_labs
from .command import ExitCode, run_printed_command
from .kafka_tools import run_kafka_tool
from .kraft import KraftLab

WRITE_RATE = 2_000_000  # bytes/s
THROTTLE_RATE = 300_000  # bytes/s
ROLL_TIMEOUT = 400.0  # s

FOLLOWERS = "follower.replication.throttled.replicas"
LEADERS = "leader.replication.throttled.replicas"
REMOVAL_COMMAND = f"--entity-name leftover --delete-config {FOLLOWERS},{LEADERS}"


@contextmanager
def throttled(lab: KraftLab, topic: BusyTopic) -> Iterator[None]:
    """Throttle both the leader and the follower, as a reassignment does. On Kafka 4.4, a restarted
    broker can catch up at once if only the follower is throttled."""

    def configure(kind: ConfigResourceType, name: str, configs: dict[str, str]) -> None:
        with lab.admin() as admin:
            admin.alter_configs([ConfigResource(kind, name, configs)], raise_on_unknown=False)

    def throttle_leader(rate: int) -> None:
        configs = {"leader.replication.throttled.rate": str(rate)}
        configure(ConfigResourceType.BROKER, str(LEADER), configs)

    replicas = {FOLLOWERS: f"0:{FOLLOWER}", LEADERS: f"0:{LEADER}"}
    configure(ConfigResourceType.TOPIC, topic.name, replicas)
    topic.throttle(THROTTLE_RATE)
    throttle_leader(THROTTLE_RATE)
    try:
        yield
    finally:
        throttle_leader(UNLIMITED)


@contextmanager
def steady_writes(topic: BusyTopic, rate: int = WRITE_RATE) -> Iterator[None]:
    stop_event = threading.Event()

    def write() -> None:
        while not stop_event.wait(0.25):
            topic.write(rate // RECORD_BYTES // 4)

    writer = start_thread(write)
    try:
        yield
    finally:
        stop_event.set()
        writer.result(TIMEOUT)


@on_labs("kraft_lab", {"controllers": 1})
def test_leftover_throttle_is_reported_with_the_command_that_removes_it(
    kraft_lab: KraftLab,
) -> None:
    """A topic still has a replication throttle. The producer writes faster than the throttle
    allows, so the restarted follower never catches up and the run aborts. The tool must print the
    command that removes the throttle, once in a note and again in the final message."""
    with (
        BusyTopic(kraft_lab, "leftover") as topic,
        throttled(kraft_lab, topic),
        steady_writes(topic),
    ):
        result = kraft_lab.launch(
            *("--cluster-type", "lab", "--no-confirm", "--broker-ids", str(FOLLOWER)),
            *("--check-interval", "1", "--check-count", "2", "--unhealthy-time-limit", "60"),
        ).finish(ROLL_TIMEOUT)

    assert result.exit_code == ExitCode.ENDED_EARLY, result.output

    lines = result.output.splitlines()
    notes = [line for line in lines if "[replication-throttled]" in line and "NOTE" in line]
    assert len(notes) == 1, result.output
    assert REMOVAL_COMMAND in notes[0], result.output
    (final_message,) = [line for line in lines if "[cluster-not-healthy]" in line]
    assert "falling behind" in final_message, result.output
    assert REMOVAL_COMMAND in final_message, result.output


def test_throttle_of_a_reassignment_is_named_and_raising_it_lets_the_roll_finish(boot, tmp_path):
    """The writes exceed the throttle. With slower ones, the follower stays behind only in the runs
    in which the new replica on broker 4 gets most of the leader's rate."""
    lab = boot(KraftLab, version="4.1", brokers=4, controllers=1)
    file = tmp_path / "reassignment.json"
    move = {"topic": "moving", "partition": 0, "replicas": [LEADER, 2, FOLLOWER, 4]}
    file.write_text(json.dumps({"version": 1, "partitions": [move]}))
    reassign = (
        f"kafka-reassign-partitions.sh --bootstrap-server {lab.bootstrap} "
        f"--reassignment-json-file {file}"
    )
    with BusyTopic(lab, "moving", has_throttle=False) as topic:
        topic.write(2000)  # 20 MB, which the new replica cannot copy in one burst
        with steady_writes(topic, rate=1_000_000):
            run_kafka_tool(lab, f"{reassign} --execute --throttle 450000")

            options = f"{AS_JSON} --broker-ids {FOLLOWER},2 --unhealthy-time-limit 60"
            report = report_of(run(lab, options, ExitCode.ENDED_EARLY))

            assert "throttles topic moving" in report.message
            assert "Check the logs" not in report.message
            assert "--delete-config" not in report.message
            advice = re.search("`(--execute [^`]*)BYTES_PER_SECOND`", report.message)[1]
            run_kafka_tool(lab, f"{reassign} {advice} 50000000")
            resumed = run_printed_command(report.resume, lab.env)
            assert resumed.exit_code == 0, resumed.output
