import os
import subprocess
from pathlib import Path

from tests.lab.host_scripts import process


def test_a_process_that_got_the_pid_of_a_broker_is_not_taken_for_it(tmp_path: Path) -> None:
    """Seen once: `service kafka start` said that Kafka ran already, and nobody started it."""
    pid = tmp_path / process.PID
    with subprocess.Popen(["cat"], stdin=subprocess.PIPE) as broker:
        ticks = Path(f"/proc/{broker.pid}/stat").read_text().split()[21]
        pid.write_text(f"{broker.pid} {ticks}\n")
        assert process.broker_pid(tmp_path) == broker.pid
        pid.write_text(f"{broker.pid} {int(ticks) - 1}\n")
        assert process.broker_pid(tmp_path) is None
    pid.write_text(f"{os.getpid()}\n")  # the launcher has not said when: it ended before that
    assert process.broker_pid(tmp_path) is None
