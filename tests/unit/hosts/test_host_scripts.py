import os
import subprocess
from pathlib import Path

from tests.lab.host_scripts import process


def test_a_process_that_reuses_the_brokers_pid_is_not_the_broker(tmp_path: Path) -> None:
    """The lab's PID file has a PID and a start time, and both must match a running process.

    Otherwise, the lab's `service kafka start` would report a stopped broker as already running.
    """
    pid_file = tmp_path / process.PID
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as broker:
        starttime_field = 21
        start_ticks = Path(f"/proc/{broker.pid}/stat").read_text().split()[starttime_field]
        pid_file.write_text(f"{broker.pid} {start_ticks}\n")
        assert process.broker_pid(tmp_path) == broker.pid
        # The file now describes an earlier process with the same PID.
        pid_file.write_text(f"{broker.pid} {int(start_ticks) - 1}\n")
        assert process.broker_pid(tmp_path) is None

    pid_file.write_text(f"{os.getpid()}\n")  # the launcher exited before it wrote the start time
    assert process.broker_pid(tmp_path) is None
