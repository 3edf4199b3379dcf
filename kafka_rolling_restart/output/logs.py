"""Route log messages to the report, with secrets masked.

--verbose shows this program's messages. -vv adds every host query and the libraries' messages.
"""

import logging
import warnings
from contextlib import suppress
from typing import Any

from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.text import masked

PACKAGE = __package__.partition(".")[0]
LIBRARIES = ("asyncio", "kafka", "kazoo", "paramiko", "urllib3")


class Bridge:
    """Hands log records to the report. It has no lock, unlike each `logging.Handler`: a signal that
    comes while the lock is held would leave it locked."""

    level = logging.NOTSET

    def __init__(self, report: Report) -> None:
        self._report = report

    def handle(self, record: logging.LogRecord) -> None:
        """Show a record as a detail, with the name of its logger (for ours, only the module)."""
        is_ours = record.name.startswith(f"{PACKAGE}.")
        name = record.name.rpartition(".")[2] if is_ours else record.name
        # a record that cannot be formatted must not break the library call that logged it
        with suppress(Exception):
            self._report.detail(masked(record.getMessage()), name)


def listen(report: Report, verbose: int) -> None:
    """Show the log messages for ``verbose``, the number of times --verbose was given. Keep them
    off stderr, which cron sends by email."""
    warnings.simplefilter("ignore")  # PYTHONWARNINGS=error would end the run
    logging.raiseExceptions = False
    bridge: Any = Bridge(report)
    level = logging.DEBUG if verbose < 2 else logging.DEBUG - 1  # includes host queries
    for name in (PACKAGE, *LIBRARIES):
        logger = logging.getLogger(name)
        min_verbose = 1 if name == PACKAGE else 2
        wanted = verbose >= min_verbose
        logger.setLevel(level if wanted else logging.CRITICAL)
        logger.handlers[:] = [bridge if wanted else logging.NullHandler()]
        logger.propagate = False
