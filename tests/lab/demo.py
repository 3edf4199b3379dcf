"""Restart a real cluster interactively while a producer writes to it. Run with `tests/demo`."""

import argparse
import logging
import os
import signal
import subprocess
import sys
import threading
import time
import warnings
from collections.abc import Callable
from pathlib import Path
from types import FrameType

from kafka_rolling_restart.settings.metrics_sources import METRICS_SOURCES, NONE, PROMETHEUS

from .base import TOPIC, BaseLab
from .command import command_line
from .daemon import LabError
from .jars import NEWEST, fetch_jars
from .kraft import KraftLab
from .lab import Lab
from .prerequisites import missing
from .producer import Producer

ROOT = Path(__file__).parents[2]
HTML_REPORT = Path("build", "demo.html")  # relative to `ROOT`; git ignores the directory
EXTRA_WRITE_TIME = 2.0  # s of writing before and after the restart
CHANGED_LINES = ("compression.type=gzip", "log.retention.hours=336")
MISSPELLED_LINE = "num.io.thread=16"


def main() -> int:
    """Return 0 if all brokers were restarted and no record was lost."""
    parser = argparse.ArgumentParser(prog="tests/demo", description=__doc__)
    parser.add_argument("--zookeeper", action="store_true", help="a cluster with ZooKeeper")
    parser.add_argument("--kraft", action="store_true", help="a cluster without it (the default)")
    parser.add_argument(
        "--metrics", choices=[*METRICS_SOURCES, NONE], help="where the tool reads metrics"
    )
    options = parser.parse_args()
    if problem := missing():
        print(problem, file=sys.stderr)
        return 1
    logging.getLogger("kafka").setLevel(logging.CRITICAL)  # kafka-python logs each broker stop
    warnings.simplefilter("ignore")  # the lab's warnings only matter to developers
    on_interrupt(abort)
    (ROOT / HTML_REPORT).parent.mkdir(exist_ok=True)
    try:
        download("3.9" if options.zookeeper else NEWEST)
        return run_demo(options.zookeeper, options.metrics)
    except KeyboardInterrupt:
        return 128 + signal.SIGINT
    except (LabError, RuntimeError) as error:
        print(error, file=sys.stderr)
        return 1


def on_interrupt(handler: Callable[[int, FrameType | None], object] | signal.Handlers) -> None:
    signal.signal(signal.SIGINT, handler)
    signal.signal(signal.SIGHUP, handler)


def abort(_number: int, _frame: FrameType | None) -> None:
    """Abort the demo, and ignore further interrupts so that the teardown can finish."""
    on_interrupt(signal.SIG_IGN)
    raise KeyboardInterrupt


def download(version: str) -> None:
    notice = threading.Timer(1, print, ["Downloading Kafka (about 1 minute)"])
    notice.start()
    try:
        fetch_jars(version)
    except RuntimeError as error:
        raise RuntimeError(
            f"{error}\nMaven cannot download Kafka. Fix this, then run tests/demo."
        ) from error
    finally:
        notice.cancel()


def run_demo(with_zookeeper: bool, metrics: str | None) -> int:
    """Start the cluster, let the user roll it, and print the producer's and observer's results."""
    coordination = "ZooKeeper" if with_zookeeper else "3 controllers"
    print(f"Starting a Kafka cluster on this machine: 3 brokers, {coordination} (about 20 s)")
    agents = "new" if metrics == PROMETHEUS else ""
    lab: Lab | KraftLab = Lab(agents=agents) if with_zookeeper else KraftLab(agents=agents)
    with lab:
        edit_settings(lab)
        arguments = [
            "--check-interval",
            "1",
            "--check-count",
            "3",
            "--report-html",
            str(HTML_REPORT),
        ]
        arguments += ["--metrics", metrics] if metrics else []
        if isinstance(lab, Lab):
            arguments = ["--zookeeper", lab.zookeeper, *arguments]
        else:
            arguments = ["--bootstrap-server", lab.broker_list[0], *arguments]
        with Producer(lab.broker_list, TOPIC) as producer:
            time.sleep(EXTRA_WRITE_TIME)
            exit_code = restart(lab, arguments)
            if exit_code != 0:  # for example declined or interrupted; the tool has printed why
                print("\nThe demo ends, and its cluster too.")
                return exit_code
            time.sleep(EXTRA_WRITE_TIME)
            produced = producer.finish()
        max_down_at_once = lab.observer.max_down_at_once()
        restarted = len(lab.observer.nodes_with_new_pid())
    lost = len(produced.lost)
    noun = "broker" if max_down_at_once == 1 else "brokers"
    print(
        f"\nAt most {max_down_at_once} {noun} down at the same time.\n"
        f"Records of the producer: {produced.acknowledged} acknowledged, "
        f"{produced.read_back} read back, {lost} lost."
    )
    is_good = max_down_at_once == 1 and restarted == 3 and not lost and not produced.failed
    if not is_good:
        print(f"This is wrong: please report it. {restarted} of 3 brokers were restarted.")
    print(f"Report page, for your browser: {ROOT / HTML_REPORT}")
    return 0 if is_good else 1


def edit_settings(lab: BaseLab) -> None:
    """Give the plan something to show, and turn on the real check that reads the edits."""
    for host in lab.hosts:
        host.service.reads_configuration = True
        with (host.directory / "server.properties").open("a") as properties:
            properties.writelines(f"{line}\n" for line in (*CHANGED_LINES, MISSPELLED_LINE))
    print("The demo has added these lines to each server.properties. Look for them in the plan:")
    for line in CHANGED_LINES:
        print(f"    {line}")
    print(f"    {MISSPELLED_LINE}  (misspelled on purpose)")


def restart(lab: BaseLab, arguments: list[str]) -> int:
    """Run the tool in this terminal, and return its exit code.

    The tool handles Ctrl-C itself, and exits once the stopped broker is back.
    """
    has_terminal = sys.stdin.isatty() and sys.stdout.isatty()
    arguments = arguments if has_terminal else ["--no-confirm", *arguments]
    print(f"A producer writes to the cluster.\n\n$ kafka-rolling-restart {' '.join(arguments)}")
    on_interrupt(lambda _number, _frame: None)
    try:
        return subprocess.run(
            command_line(arguments),
            cwd=ROOT,
            env={**lab.env, "TERM": os.environ.get("TERM", "dumb")},
            stdin=None if has_terminal else subprocess.DEVNULL,
            check=False,
        ).returncode
    finally:
        on_interrupt(abort)
