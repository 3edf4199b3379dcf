"""Speed up Kafka's startup with a class data sharing archive.

Measured with Kafka 3.9 and Java 17, a broker starts in 2.4 s of CPU time instead of 4.1 s. The
tests start hundreds of brokers.
"""

import fcntl
import subprocess
import tempfile
from pathlib import Path

from .broker import MAIN_CLASS, Broker
from .daemon import LabError, tail, wait_for
from .jars import Jars
from .java import WRITE_ARCHIVE, java_command
from .kraft_storage import format_storage
from .settings import kraft_settings
from .subnet import claim_subnet

BOOT_TIMEOUT = 120.0  # s
DUMP_TIMEOUT = 120.0  # s
STARTED_MESSAGE = "Kafka Server started"


def share_classes(jars: Jars) -> None:
    """Create the archive if it is missing. A lock keeps concurrent labs from creating it twice."""
    with (jars.directory / "archive.lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not jars.archive.exists():
            with tempfile.TemporaryDirectory(prefix="archive-", dir=jars.directory) as scratch:
                _write_archive(jars, Path(scratch)).rename(jars.archive)


def _write_archive(jars: Jars, directory: Path) -> Path:
    """Start and stop a single-node cluster. The JVM archives its loaded classes when it exits."""
    subnet = claim_subnet()
    try:
        node = Broker(1, subnet.address(1), directory)
        properties = node.configure(
            kraft_settings(node, ["broker", "controller"], [node], replication_factor=1)
        )
        format_storage(jars, directory / "format", [node])
        archive = directory / jars.archive.name
        archive_option = f"{WRITE_ARCHIVE}{archive}"
        command = java_command(jars, directory, "256m", "INFO", MAIN_CLASS, archive_option)
        log = directory / "archive.log"
        with log.open("wb") as output:
            jvm = subprocess.Popen(
                [*command, str(properties)], stdout=output, stderr=output, start_new_session=True
            )
        try:
            wait_for("Kafka runs", lambda: STARTED_MESSAGE in tail(log), BOOT_TIMEOUT, log)
            jvm.terminate()
            jvm.wait(DUMP_TIMEOUT)
        finally:
            jvm.kill()
        if not archive.exists():
            raise LabError(f"the JVM wrote no archive of its classes:\n{tail(log)}")
        return archive
    finally:
        subnet.release()
