"""Command lines and tasks of kafka-utils, and of our earlier versions: the facts are those of its
version 4.1.0, run with Python 3.8. What differs is on the page coming-from-kafka-utils.rst."""

import shlex
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.task import load
from tests.support.readers.manual import page

COMMANDS = (  # that a shell takes are sent as they were typed
    "logger 'Kafka wird gestoppt… → ✔ 🛑'; service kafka stop",
    "cut -d'\t' -f1 pids | xargs kill",
    'logger "$(echo "it\'s over")"; service kafka stop',
    "sh <<E\n# it's over\nservice kafka stop\nE",
)
LINES: dict[str, dict[str, Any]] = {
    "-tmain -cus-east -b 3 1 -v": {"cluster_name": "us-east", "broker_ids": [3, 1], "verbose": 1},
    "-t main -b 1 -b 2": {"broker_ids": [2]},
    "--cluster-type=main --discovery-base-path /srv": {"discovery_base_path": "/srv"},
    "-t main --skip 2 --no-confirm": {"skip": 2, "no_confirm": True},
    "-t main --check-interval 30 --check-count 6": {"check_interval": 30, "check_count": 6},
    "-t main --unhealthy-time-limit 1800": {"unhealthy_time_limit": 1800},
    "-t main --active-controller-for-last": {"active_controller_for_last": True},
    "-t main --jolokia-port 8779 --jolokia-user me": {"jolokia_port": 8779, "jolokia_user": "me"},
    "-t main --jolokia-prefix jolokia": {"jolokia_prefix": "jolokia"},
    "-t main --start-command 'service k start'": {"start_command": "service k start"},
    "-t main --stop-command 'kill -15 7'": {"stop_command": "kill -15 7"},
    "-t main --task-args '--to 3.9' --task a --task /srv/tasks:b --task-args ''": {
        "task": ["a", "/srv/tasks:b"],
        "task_args": ["--to 3.9", ""],
    },
    "-t main --started-before 2500000s": {"started_before": 2_500_000},
    **{f"-t main --stop-command {shlex.quote(one)}": {"stop_command": one} for one in COMMANDS},
}
# why a line that kafka-utils takes is refused, as the page tells
REFUSED = {
    "--zookeeper zk --skip 1 -b 2": "It cannot be combined with ``--skip``",
    "-t main --check-count 0": "must be 1 or more",
    "-t main --unhealthy-time-limit 0": "must be greater than 0",
    "-t main --jolokia-password x": "other users can read arguments",
    "-t main --ssh-password x": "set ``KAFKA_ROLLING_RESTART_SSH_PASSWORD``",
    "-t main --check-int 5": "Write every option in full",
}


def test_kafka_utils_command_lines_keep_their_meaning() -> None:
    usual = vars(parse(["-t", "main"]))
    for line, meant in LINES.items():
        found = vars(parse(shlex.split(line)))
        del found["typed"]
        assert {name: one for name, one in found.items() if one != usual[name]} == meant


def test_rejected_command_lines_are_documented() -> None:
    for line, why in REFUSED.items():
        with pytest.raises(SystemExit):
            parse(shlex.split(line))
        assert why in " ".join(page("coming-from-kafka-utils.rst").split())


BOTH = """
from kafka_utils.kafka_rolling_restart.task import PostStopTask, PreStopTask
class Before(PreStopTask):
    def parse_args(self, args): return args
    def run(self, host): pass
class After(PostStopTask):
    def run(self, host): pass
"""
HEIRS = """
from kafka_utils.kafka_rolling_restart.task import PreStopTask
class Base(PreStopTask):
    def run(self, host): pass
class Heir(Base):
    def __init__(self, args):
        super().__init__(args)
        self.seen = []
"""
MIXED = """
from both import Before
from kafka_utils.kafka_rolling_restart.task import PostStopTask
class Mine(PostStopTask):
    def run(self, host): pass
"""
OURS = "from kafka_rolling_restart.task import *\n"
DRAIN = f"{OURS}class Drain(PreStopTask):\n    def run(self, host): pass\n"
MINE = f"{OURS}class Mine(PreStopTask):\n    def run(self, host): ArgumentParser()\n"
ORDER = f"""{OURS}
class Warm(PostStopTask):
    def run(self, host): pass
class Silence(PreStopTask, PostStopTask):
    def run(self, host): pass
"""
FILES = {
    **{"both": BOTH, "heirs": HEIRS, "mixed": MIXED, "deep/low": BOTH},
    **{"my_common": DRAIN, "my_com": f"from my_common import Drain\n{MINE}", "order": ORDER},
    # what it says of kafka_utils imports nothing
    "one": f'"""Not for kafka_utils."""\nfrom my_common import Drain\n{MINE}',
}


@pytest.mark.parametrize(
    ("names", "arguments", "before", "after"),
    [
        ("both", ["--to '3.9 .1'"], ["Before"], ["After"]),
        ("both heirs", ["x", "y"], ["Before", "Heir"], ["After"]),
        ("mixed", ["x"], ["Before"], ["Mine"]),
        ("deep.low", ["x"], ["Before"], ["After"]),
        ("deep:low", ["x"], ["Before"], ["After"]),
        ("one", [], ["Mine"], []),
        ("my_common", [], ["Drain"], []),
        ("my_com", [], ["Drain", "Mine"], []),  # a module beside it begins with its name
        ("order", [], ["Silence"], ["Warm", "Silence"]),
    ],
)
def test_kafka_utils_tasks_are_loaded_unchanged(
    task_directory: Path, names: str, arguments: list[str], before: list[str], after: list[str]
) -> None:
    (task_directory / "deep").mkdir()
    for name, text in FILES.items():
        (task_directory / f"{name}.py").write_text(text)
    tasks = load(names.split(), arguments)
    assert [type(one).__name__ for one in tasks.pre_stop] == before
    assert [type(one).__name__ for one in tasks.post_stop] == after
    tasks.pre_stop[-1].run("n1")
    if before[0] == "Before":
        assert tasks.pre_stop[0].args == shlex.split(arguments[0])
