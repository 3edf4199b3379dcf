"""The entry point: set up the process, run `main`, and exit with its exit code."""

import os
import sys
import threading
from contextlib import suppress

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.output.writer import STDERR, write
from kafka_rolling_restart.parallel import CallTimedOut, call_in_thread
from kafka_rolling_restart.text import describe_all

FLUSH_TIMEOUT_S = 2.0
# Linux's default, for which the number of parallel requests is sized. macOS allows only 256.
MIN_OPEN_FILES = 1024


def run() -> None:
    """Run the command, and exit with its exit code. After a bug, this is 1, with a traceback."""
    _hold_streams()
    # Python itself would show the error of a library's thread with its secrets
    threading.excepthook = lambda failure: _show(failure.exc_value)
    untouched = "; no broker was touched"
    try:
        # loaded and parsed here, to catch a Ctrl-C; main() itself handles everything that ends it
        from kafka_rolling_restart.cli import arguments

        options = arguments.parse(sys.argv[1:])  # --help exits here, before the rest is loaded
        from kafka_rolling_restart.local_system import allow_open_files
        from kafka_rolling_restart.main import main

        allow_open_files(MIN_OPEN_FILES)
        untouched = ""
        status = main(sys.argv[1:], options)
    except KeyboardInterrupt:  # before main() handles signals, or after its last line
        write(STDERR, f"kafka-rolling-restart: interrupted by SIGINT{untouched} [interrupted]\n")
        status = 128 + 2
    except SystemExit as end:  # raised by argparse
        status = end.code if isinstance(end.code, int) else ExitStatus.USAGE
    except BaseException as error:
        _show(error)
        status = ExitStatus.DEFECT
    # if a task has printed text that cannot be written (full disk), Python would exit with 120
    with suppress(CallTimedOut):
        call_in_thread(_flush, FLUSH_TIMEOUT_S)
    os._exit(status)


def _show(error: BaseException | None) -> None:
    if error is not None:
        write(STDERR, describe_all(error))


def _hold_streams() -> None:
    """Point closed standard streams at /dev/null. Otherwise a socket could get the descriptor of
    one of them, and receive what the run prints."""
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= STDERR:
        os.set_inheritable(descriptor, True)  # also for the programs that a task runs
    os.close(descriptor)
    sys.stdin = sys.stdin or os.fdopen(0, closefd=False)
    sys.stdout = sys.stdout or os.fdopen(1, "w", closefd=False)
    sys.stderr = sys.stderr or os.fdopen(STDERR, "w", closefd=False)


def _flush() -> None:
    for stream in (sys.stdout, sys.stderr):
        with suppress(Exception):  # a task may have put anything there
            stream.flush()


if __name__ == "__main__":
    run()
