import os
import subprocess
from pathlib import Path

from tests.lab.host_scripts import process


def test_a_process_that_reuses_the_brokers_pid_is_not_the_broker(tmp_path: Path) -> None:
    """Otherwise, the lab's `service kafka start` reports a stopped broker as already running."""
    pid_file = tmp_path / process.PID
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as broker:
        start_ticks = Path(f"/proc/{broker.pid}/stat").read_text().split()[21]
        pid_file.write_text(f"{broker.pid} {start_ticks}\n")
        assert process.broker_pid(tmp_path) == broker.pid
        pid_file.write_text(f"{broker.pid} {int(start_ticks) - 1}\n")
        assert process.broker_pid(tmp_path) is None

    pid_file.write_text(f"{os.getpid()}\n")  # the launcher exited before it wrote the start time
    assert process.broker_pid(tmp_path) is None
