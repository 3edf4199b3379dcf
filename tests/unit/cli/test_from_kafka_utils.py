"""Command lines and tasks from kafka-utils, and from earlier versions of this tool, still work.

The reference is kafka-utils 4.1.0 on Python 3.8. coming-from-kafka-utils.rst lists the differences.
"""

import shlex
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.task import load
from tests.support.readers.manual import page

# Any valid shell command is passed on unchanged.
SHELL_COMMANDS = (
    "logger 'Kafka wird gestoppt… → ✔ 🛑'; service kafka stop",
    "cut -d'\t' -f1 pids | xargs kill",
    'logger "$(echo "it\'s over")"; service kafka stop',
    "sh <<E\n# it's over\nservice kafka stop\nE",
)
EXPECTED_OPTIONS: dict[str, dict[str, Any]] = {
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
    **{
        f"-t main --stop-command {shlex.quote(command)}": {"stop_command": command}
        for command in SHELL_COMMANDS
    },
}
# Command lines that kafka-utils accepts but this tool rejects, each with its documented reason.
REJECTED_COMMAND_LINES = {
    "--zookeeper zk --skip 1 -b 2": "It cannot be combined with ``--skip``",
    "-t main --check-count 0": "must be 1 or more",
    "-t main --unhealthy-time-limit 0": "must be greater than 0",
    "-t main --jolokia-password x": "other users can read arguments",
    "-t main --ssh-password x": "set ``KAFKA_ROLLING_RESTART_SSH_PASSWORD``",
    "-t main --check-int 5": "Write every option in full",
}


@pytest.mark.parametrize(("line", "expected_options"), EXPECTED_OPTIONS.items())
def test_kafka_utils_command_lines_keep_their_meaning(
    line: str, expected_options: dict[str, Any]
) -> None:
    """Each command line changes exactly the expected options from their defaults."""
    defaults = vars(parse(["-t", "main"]))
    options = vars(parse(shlex.split(line)))
    del options["typed"]  # a record of the literal command line, not an option

    assert {
        name: value for name, value in options.items() if value != defaults[name]
    } == expected_options


@pytest.mark.parametrize(("line", "documented_reason"), REJECTED_COMMAND_LINES.items())
def test_rejected_command_lines_are_documented(line: str, documented_reason: str) -> None:
    with pytest.raises(SystemExit):
        parse(shlex.split(line))
    assert documented_reason in " ".join(page("coming-from-kafka-utils.rst").split())


PRE_AND_POST_STOP_SOURCE = """
from kafka_utils.kafka_rolling_restart.task import PostStopTask, PreStopTask
class Before(PreStopTask):
    def parse_args(self, args): return args
    def run(self, host): pass
class After(PostStopTask):
    def run(self, host): pass
"""
SUBCLASS_SOURCE = """
from kafka_utils.kafka_rolling_restart.task import PreStopTask
class Base(PreStopTask):
    def run(self, host): pass
class Heir(Base):
    def __init__(self, args):
        super().__init__(args)
        self.seen = []
"""
IMPORTED_AND_OWN_TASK_SOURCE = """
from both import Before
from kafka_utils.kafka_rolling_restart.task import PostStopTask
class Mine(PostStopTask):
    def run(self, host): pass
"""
IMPORT_TASK_API = "from kafka_rolling_restart.task import *\n"
DRAIN_SOURCE = f"{IMPORT_TASK_API}class Drain(PreStopTask):\n    def run(self, host): pass\n"
OWN_TASK_SOURCE = (
    f"{IMPORT_TASK_API}class Mine(PreStopTask):\n    def run(self, host): ArgumentParser()\n"
)
TWO_PHASE_SOURCE = f"""{IMPORT_TASK_API}
class Warm(PostStopTask):
    def run(self, host): pass
class Silence(PreStopTask, PostStopTask):
    def run(self, host): pass
"""
TASK_MODULES = {
    "both": PRE_AND_POST_STOP_SOURCE,
    "heirs": SUBCLASS_SOURCE,
    "mixed": IMPORTED_AND_OWN_TASK_SOURCE,
    "deep/low": PRE_AND_POST_STOP_SOURCE,
    "my_common": DRAIN_SOURCE,
    "my_com": f"from my_common import Drain\n{OWN_TASK_SOURCE}",
    "order": TWO_PHASE_SOURCE,
    # This module mentions kafka_utils in its docstring, but does not import it.
    "one": f'"""Not for kafka_utils."""\nfrom my_common import Drain\n{OWN_TASK_SOURCE}',
}


@pytest.mark.parametrize(
    ("modules", "arguments", "expected_pre_stop", "expected_post_stop"),
    [
        ("both", ["--to '3.9 .1'"], ["Before"], ["After"]),
        ("both heirs", ["x", "y"], ["Before", "Heir"], ["After"]),
        ("mixed", ["x"], ["Before"], ["Mine"]),
        ("deep.low", ["x"], ["Before"], ["After"]),
        ("deep:low", ["x"], ["Before"], ["After"]),
        ("one", [], ["Mine"], []),
        ("my_common", [], ["Drain"], []),
        # my_com imports Drain from my_common. The loader compares module names by prefix, so it
        # treats Drain as a class that my_com defines.
        ("my_com", [], ["Drain", "Mine"], []),
        ("order", [], ["Silence"], ["Warm", "Silence"]),
    ],
)
def test_kafka_utils_tasks_are_loaded_unchanged(
    task_directory: Path,
    modules: str,
    arguments: list[str],
    expected_pre_stop: list[str],
    expected_post_stop: list[str],
) -> None:
    """Each case loads modules from TASK_MODULES, and lists the task classes that must be found.

    The loader uses the classes that a module defines, but skips their base classes ("heirs"). It
    ignores imported tasks if the module defines a task of its own ("one"). However, a module
    written for kafka-utils keeps an imported task if it defines none for that phase ("mixed").
    """
    (task_directory / "deep").mkdir()
    for name, text in TASK_MODULES.items():
        (task_directory / f"{name}.py").write_text(text)

    tasks = load(modules.split(), arguments)
    assert [type(task).__name__ for task in tasks.pre_stop] == expected_pre_stop
    assert [type(task).__name__ for task in tasks.post_stop] == expected_post_stop

    # The loaded task must run without raising.
    tasks.pre_stop[-1].run("n1")
    # Only the class Before defines parse_args(), which returns its arguments unchanged.
    if expected_pre_stop[0] == "Before":
        assert tasks.pre_stop[0].args == shlex.split(arguments[0])
