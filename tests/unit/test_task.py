import json
import re
import sys
import textwrap
from datetime import datetime
from pathlib import Path

import pytest

from kafka_rolling_restart.cli import arguments
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.progress import Progress, Record, State, Step
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.task import load
from tests.support.fakes.common import CapturedOutput
from tests.support.local.task_files import load_task_source

SEED = """
    from argparse import ArgumentParser
    from kafka_utils.kafka_rolling_restart.task import PostStopTask, PreStopTask

    class Before(PreStopTask):
        def parse_args(self, args):
            parser = ArgumentParser()
            parser.add_argument("--to", default="nothing")
            return parser.parse_args(args)

        def run(self, host):
            print(host, self.args.to)

    class After(PostStopTask):
        def parse_args(self, args):
            return Before.parse_args(self, args)

        def run(self, host):
            raise RuntimeError(host)
"""
START = """
    from kafka_rolling_restart.task import PostStartTask

    class Last(PostStartTask):
        def run(self, host):
            pass
"""


def test_kafka_utils_task_is_loaded_from_the_current_directory(task_directory: Path) -> None:
    tasks = load_task_source(task_directory, SEED + START, "--to '3.9 .1'")
    made = (*tasks.pre_stop, *tasks.post_stop, *tasks.post_start)
    assert [type(one).__name__ for one in made] == ["Before", "After", "Last"]
    assert tasks.pre_stop[0].args.to == "3.9 .1"


def test_task_in_the_current_directory_takes_precedence_over_an_installed_module(
    task_directory: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    installed = tmp_path_factory.mktemp("site-packages")
    (installed / "mytask.py").write_text("raise SystemExit('another module')")
    sys.path.insert(0, str(installed))
    (source,) = load_task_source(task_directory, SEED).sources
    assert source == f"--task mytask is loaded from {task_directory / 'mytask.py'}: Before, After"
    assert load([], []).sources == ()


INSTALLED = """
    class PreStopTask:
        def __init__(self, args):
            self.args = self.parse_args(args.split())

    class PostStopTask(PreStopTask):
        pass
"""


def test_task_classes_of_an_installed_kafka_utils_are_accepted(task_directory: Path) -> None:
    package = task_directory / "kafka_utils" / "kafka_rolling_restart"
    package.mkdir(parents=True)
    (package / "task.py").write_text(textwrap.dedent(INSTALLED))
    tasks = load_task_source(task_directory, SEED, "--to 4")
    assert tasks.pre_stop[0].args.to == "4" and len(tasks.post_stop) == 1


def test_invalid_task_gives_a_one_line_error(task_directory: Path) -> None:
    for text, words, said in (
        ("x = 1", "", "defines no subclass of PreStopTask, PostStopTask or PostStartTask"),
        ("import nothing_like_it", "", "cannot be imported"),
        ("import nowhere.at.all", "", "cannot be imported"),
        ("1 / 0", "", "ZeroDivisionError"),
        ("raise SystemExit(3)", "", "SystemExit: 3"),
        ("def (", "", "SyntaxError"),
        (SEED, "--password=hunter2", "were rejected by mytask.Before"),
        (SEED, "--token hunter2 '", "No closing quotation"),
        (START.replace("run", "walk"), "", "class Last does not define run()"),
    ):
        sys.modules.pop("mytask", None)
        with pytest.raises(UsageError) as error:
            load_task_source(task_directory, text, *filter(None, [words]))
        assert said in str(error.value) and not re.search("hunter2|\n", str(error.value))


def test_task_args_without_a_task_are_a_usage_error(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(SystemExit) as end:
        arguments.parse(["--zookeeper", "zk", "--task-args", "x"])
    assert end.value.code == 2 and "--task-args" in capsys.readouterr().err.splitlines()[-1]


def test_module_in_the_current_directory_does_not_shadow_a_library(task_directory: Path) -> None:
    (task_directory / "pyte.py").write_text("raise SystemExit('hijacked')")
    sys.path.insert(0, "")  # as python -m and python -c have it
    sys.modules.pop("pyte", None)
    with pytest.raises(UsageError, match="--task nowhere.at.all: no such module"):
        load(["nowhere.at.all"], [])
    load_task_source(task_directory, "import pyte\n" + textwrap.dedent(SEED))
    assert (
        sys.path[-1] == str(task_directory)
        and sys.path.count(str(task_directory)) == 1
        and "" not in sys.path
    )


def test_slow_task_import_does_not_shift_report_timestamps(task_directory: Path) -> None:
    (task_directory / "mytask.py").write_text(
        f"import time; time.sleep(0.1)\n{textwrap.dedent(SEED)}"
    )
    report, file = Report(CapturedOutput()), task_directory / "roll.json"
    argv = ["--bootstrap-server", "kafka1:9092", "--task", "mytask", "--report", str(file)]
    make_setup(arguments.parse(argv), argv, {}, None, report).follow()
    before, now = datetime.now().astimezone(), Clock().now()
    stopped = Record(Broker(1, "n1"), State.RESTARTING, stopped_at=now)
    report.progress(Progress(now, now, (stopped,), Step.STOPPING))
    report.save()
    told = datetime.fromisoformat(json.loads(file.read_text())["brokers"][0]["stopped"])
    assert abs((before - told).total_seconds()) < 0.08
    report.end(Outcome(0, "done", "done"))


def test_imported_task_classes_are_used_only_if_the_module_defines_none(
    task_directory: Path,
) -> None:
    (task_directory / "rollback.py").write_text(textwrap.dedent(SEED))
    older = "from kafka_utils.kafka_rolling_restart.task import TaskFailedException\n"
    (task_directory / "another.py").write_text(f"{older}from rollback import After\n")
    text = """
        from kafka_rolling_restart.task import PostStopTask
        from rollback import After

        class Upgrade(PostStopTask):
            def run(self, host):
                After([]).run(host)
    """
    found = (*load(["another"], []).post_stop, *load_task_source(task_directory, text).post_stop)
    assert [type(one).__name__ for one in found] == ["After", "Upgrade"]


def test_two_task_modules_with_the_same_name_are_rejected(task_directory: Path) -> None:
    for folder in ("a", "b"):
        (task_directory / folder).mkdir()
        (task_directory / folder / "same_name.py").write_text(textwrap.dedent(SEED))
    with pytest.raises(UsageError, match=r"b/same_name\.py is shadowed by .*/a/same_name\.py"):
        load(["a:same_name", "b:same_name"], ["--to 1", "--to 2"])
