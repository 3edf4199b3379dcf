"""A sample run, as the report file describes it."""

from datetime import datetime

from kafka_rolling_restart.output.live_file import Run

BEGAN = datetime.fromisoformat("2026-11-24T03:00:00+00:00")
HOLDER = {"user": "me", "host": "here", "pid": 1}
COMMAND = ["kafka-rolling-restart", "--task-args", "--to 3 --token hunter2"]
RUN = Run(
    tool="1.0",
    command=COMMAND,
    cluster="x/main",
    registry="zk:2181/kafka",
    configuration=None,
    holder=HOLDER,
    began=BEGAN,
    now=1000.0,
)
