import json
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

KAFKA_UTILS_TASKS = """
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
POST_START_TASK = """
    from kafka_rolling_restart.task import PostStartTask

    class Last(PostStartTask):
        def run(self, host):
            pass
"""


def test_kafka_utils_task_is_loaded_from_the_current_directory(task_directory: Path) -> None:
    """The source defines one task per phase: Before, After and Last. Before parses --to."""
    tasks = load_task_source(task_directory, KAFKA_UTILS_TASKS + POST_START_TASK, "--to '3.9 .1'")
    all_tasks = (*tasks.pre_stop, *tasks.post_stop, *tasks.post_start)

    assert [type(task).__name__ for task in all_tasks] == ["Before", "After", "Last"]
    assert tasks.pre_stop[0].args.to == "3.9 .1"


def test_task_in_the_current_directory_takes_precedence_over_an_installed_module(
    task_directory: Path, tmp_path_factory: pytest.TempPathFactory
) -> None:
    site_packages = tmp_path_factory.mktemp("site-packages")
    (site_packages / "mytask.py").write_text("raise SystemExit('another module')")
    sys.path.insert(0, str(site_packages))
    # This writes the tasks Before and After to mytask.py in the current directory, and loads it.
    (source,) = load_task_source(task_directory, KAFKA_UTILS_TASKS).sources

    assert source == f"--task mytask is loaded from {task_directory / 'mytask.py'}: Before, After"


def test_no_task_sources_are_listed_without_tasks() -> None:
    assert load([], arguments=[]).sources == ()


KAFKA_UTILS_BASE_CLASSES = """
    class PreStopTask:
        def __init__(self, args):
            self.args = self.parse_args(args.split())

    class PostStopTask(PreStopTask):
        pass
"""


def test_task_classes_of_an_installed_kafka_utils_are_accepted(task_directory: Path) -> None:
    """One pre-stop and one post-stop task derive from the classes of a stand-in kafka_utils."""
    package = task_directory / "kafka_utils" / "kafka_rolling_restart"
    package.mkdir(parents=True)
    (package / "task.py").write_text(textwrap.dedent(KAFKA_UTILS_BASE_CLASSES))
    tasks = load_task_source(task_directory, KAFKA_UTILS_TASKS, "--to 4")

    assert tasks.pre_stop[0].args.to == "4"
    assert len(tasks.post_stop) == 1


@pytest.mark.parametrize(
    ("source", "task_args", "expected_error"),
    [
        ("x = 1", "", "defines no subclass of PreStopTask, PostStopTask or PostStartTask"),
        ("import nothing_like_it", "", "cannot be imported"),
        ("import nowhere.at.all", "", "cannot be imported"),
        ("1 / 0", "", "ZeroDivisionError"),
        ("raise SystemExit(3)", "", "SystemExit: 3"),
        ("def (", "", "SyntaxError"),
        pytest.param(
            KAFKA_UTILS_TASKS,
            "--password=hunter2",
            "were rejected by mytask.Before",
            id="unknown argument",
        ),
        pytest.param(
            KAFKA_UTILS_TASKS, "--token hunter2 '", "No closing quotation", id="unclosed quote"
        ),
        pytest.param(
            POST_START_TASK.replace("run", "walk"),
            "",
            "class Last does not define run()",
            id="no run method",
        ),
    ],
)
def test_invalid_task_gives_a_one_line_error(
    task_directory: Path, source: str, task_args: str, expected_error: str
) -> None:
    task_args_list = [task_args] if task_args else []
    with pytest.raises(UsageError) as error:
        load_task_source(task_directory, source, *task_args_list)

    message = str(error.value)

    assert expected_error in message
    assert "hunter2" not in message
    assert "\n" not in message


def test_task_args_without_a_task_are_a_usage_error(
    capsys: pytest.CaptureFixture[str],
) -> None:
    with pytest.raises(SystemExit) as raised:
        arguments.parse(["--zookeeper", "zk", "--task-args", "x"])
    assert raised.value.code == 2
    assert "--task-args" in capsys.readouterr().err.splitlines()[-1]


def test_module_in_the_current_directory_does_not_shadow_a_library(task_directory: Path) -> None:
    """The current directory has a pyte.py, and a task imports the installed library pyte.

    The task must get the library, because load() moves the current directory from the start of
    sys.path to the end.
    """
    (task_directory / "pyte.py").write_text("raise SystemExit('hijacked')")
    sys.path.insert(0, "")  # `python -m` and `python -c` put the current directory first
    sys.modules.pop("pyte", None)  # makes the next import search sys.path

    # First load: the task does not exist, but load() has already moved the directory.
    with pytest.raises(UsageError, match="--task nowhere.at.all: no such module"):
        load(["nowhere.at.all"], arguments=[])

    # Second load: this would raise if the task imported the local pyte.py.
    load_task_source(task_directory, "import pyte\n" + textwrap.dedent(KAFKA_UTILS_TASKS))

    # After both loads, the current directory is listed only once, at the end.
    assert sys.path[-1] == str(task_directory)
    assert sys.path.count(str(task_directory)) == 1
    assert "" not in sys.path


def test_slow_task_import_does_not_shift_report_timestamps(task_directory: Path) -> None:
    """A task takes 0.1 s to import. A later stop must still be reported at its real time."""
    (task_directory / "mytask.py").write_text(
        f"import time; time.sleep(0.1)\n{textwrap.dedent(KAFKA_UTILS_TASKS)}"
    )
    report = Report(CapturedOutput())
    file = task_directory / "roll.json"
    argv = ["--bootstrap-server", "kafka1:9092", "--task", "mytask", "--report", str(file)]
    make_setup(arguments.parse(argv), argv, environ={}, ask=None, report=report).follow()

    wall_time = datetime.now().astimezone()
    now = Clock().now()
    record = Record(Broker(1, "n1"), State.RESTARTING, stopped_at=now)
    report.progress(Progress(now=now, began=now, records=(record,), step=Step.STOPPING))
    report.save()

    reported_time = datetime.fromisoformat(json.loads(file.read_text())["brokers"][0]["stopped"])
    assert abs((wall_time - reported_time).total_seconds()) < 0.08  # less than the import took

    report.end(Outcome(status=0, message="done", code="done"))


def test_imported_task_classes_are_used_only_if_the_module_defines_none(
    task_directory: Path,
) -> None:
    """Two modules import the task After from rollback.py.

    another.py defines no task, so After is used, and the exception that it imports is ignored. The
    module in ``source`` defines Upgrade, so only Upgrade is used.
    """
    (task_directory / "rollback.py").write_text(textwrap.dedent(KAFKA_UTILS_TASKS))
    legacy_import = "from kafka_utils.kafka_rolling_restart.task import TaskFailedException\n"
    (task_directory / "another.py").write_text(f"{legacy_import}from rollback import After\n")
    source = """
        from kafka_rolling_restart.task import PostStopTask
        from rollback import After

        class Upgrade(PostStopTask):
            def run(self, host):
                After([]).run(host)
    """

    (imported_task,) = load(["another"], arguments=[]).post_stop
    (own_task,) = load_task_source(task_directory, source).post_stop

    assert type(imported_task).__name__ == "After"
    assert type(own_task).__name__ == "Upgrade"


def test_two_task_modules_with_the_same_name_are_rejected(task_directory: Path) -> None:
    for directory in ("a", "b"):
        (task_directory / directory).mkdir()
        (task_directory / directory / "same_name.py").write_text(textwrap.dedent(KAFKA_UTILS_TASKS))
    with pytest.raises(UsageError, match=r"b/same_name\.py is shadowed by .*/a/same_name\.py"):
        load(["a:same_name", "b:same_name"], arguments=["--to 1", "--to 2"])


@pytest.mark.parametrize(
    ("line", "expected_text"),
    [
        ("import nothing_like_it", "pipx inject kafka-rolling-restart"),
        ("from kafka_utils.util.ssh import ssh", "provides only kafka_utils.kafka_rolling_restart"),
        ("from kafka_utils import util", "provides only kafka_utils.kafka_rolling_restart"),
        ("import helper", "helper.py, line 1"),
        ("def (", "SyntaxError"),
    ],
)
def test_failed_import_names_the_file_and_line(task_directory, line, expected_text):
    directory = task_directory / "elsewhere"
    directory.mkdir()
    (directory / "helper.py").write_text("1 / 0")
    file = directory / "mytask.py"
    file.write_text(f"from kafka_utils.kafka_rolling_restart.task import PreStopTask\n{line}")

    with pytest.raises(UsageError) as raised:
        load([f"{directory}:mytask"], [])

    assert f"{file}, line 2" in str(raised.value)
    assert expected_text in str(raised.value)


def test_missing_part_of_an_installed_library_gets_no_advice_to_install_it(task_directory):
    with pytest.raises(UsageError, match="mytask.py, line 1$"):
        load_task_source(task_directory, "import json.nothing_like_it")
