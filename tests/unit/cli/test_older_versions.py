"""Command lines, cluster files and tasks that worked in earlier versions must keep working."""

import textwrap
from pathlib import Path

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.config_files import load
from kafka_rolling_restart.settings.secret import Secrets
from tests.support.local.task_files import load_task_source

CLUSTER_FILE = (
    "clusters:\n  {name}:\n    broker_list: ['{server}']\nlocal_config:\n  cluster: {name}\n"
)
BASE_TASKS_SOURCE = """
    from abc import abstractmethod
    from kafka_rolling_restart.task import PostStopTask, PreStopTask

    class Drain(PreStopTask):
        def run(self, host): ...

    class OverSsh(PreStopTask):
        @abstractmethod
        def command(self): ...
"""
PATCH_TASK_SOURCE = """
    from shared_tasks import *

    class Patch(PostStopTask):
        def parse_args(self, args):
            found = super().parse_args(args)
            found.to = "latest"
            return found

        def run(self, host): ...
"""


def test_yml_file_is_used_only_if_no_directory_has_a_yaml_file(tmp_path: Path) -> None:
    search_path = [tmp_path / "first", tmp_path / "second"]
    for directory, extension in zip(search_path, ("yml", "yaml"), strict=True):
        directory.mkdir()
        (directory / f"main.{extension}").write_text(
            CLUSTER_FILE.format(name="a", server=f"{extension}:9092")
        )

    assert load("main", name=None, search_path=search_path).broker_list == ("yaml:9092",)
    assert load("main", name=None, search_path=search_path[:1]).broker_list == ("yml:9092",)


@pytest.mark.parametrize(
    ("name_in_file", "requested_name"), [("1.10", "1.1"), ("010", "8"), ("1.10", "1.10")]
)
def test_cluster_is_found_by_its_yaml_coerced_name(
    tmp_path: Path, name_in_file: str, requested_name: str
) -> None:
    """YAML reads 1.10 as the number 1.1, and 010 as octal for 8."""
    # The address may be prefixed with any listener name.
    text = CLUSTER_FILE.format(name=name_in_file, server="ssl.internal://k1:9092")
    (tmp_path / "main.yaml").write_text(text)
    assert load("main", name=requested_name, search_path=[tmp_path]).bootstrap == (("k1", 9092),)


def test_duplicate_excludes_and_bash_quoting_are_accepted() -> None:
    command = r"bash -c $'logger \'stop\'; service kafka stop'"
    argv = ["-t", "main", "--exclude", "7", "--exclude", "7,8", "--stop-command", command]
    assert (parse(argv).exclude, parse(argv).stop_command) == ([7, 8], command)


def test_tasks_see_their_own_variables_and_a_password_may_be_empty() -> None:
    task_variables = {"KAFKA_ROLLING_RESTART_TARGET": "4.1.1"}
    environ = {**task_variables, "KAFKA_ROLLING_RESTART_JOLOKIA_PASSWORD": ""}
    secrets = Secrets(environ, ask=None)

    assert secrets.need("JOLOKIA_PASSWORD", "password").reveal() == ""
    # Secrets removes the password from the environment, and leaves the task's variable.
    assert environ == task_variables


@pytest.mark.parametrize(("text", "number"), [("+12", 12), ("1_000", 1000)])
def test_a_number_may_be_written_as_yaml_allows(text: str, number: int) -> None:
    assert parse(["-t", "main", "--check-count", text]).check_count == number


def test_unparsed_task_args_are_a_list_that_can_have_attributes(task_directory: Path) -> None:
    task_class = "class T(PreStopTask):\n    def run(self, host): ..."
    text = f"from kafka_rolling_restart.task import *\n{task_class}"
    (task,) = load_task_source(task_directory, text).pre_stop

    assert task.args == []
    assert vars(task.args) == {}
    assert getattr(task.args, "to", "4") == "4"  # a missing attribute yields the default


def test_imported_base_tasks_are_not_run(task_directory: Path) -> None:
    """The module imports two pre-stop tasks, but defines only the post-stop task Patch."""
    (task_directory / "shared_tasks.py").write_text(textwrap.dedent(BASE_TASKS_SOURCE))
    tasks = load_task_source(task_directory, PATCH_TASK_SOURCE)

    assert tasks.pre_stop == []
    assert [type(task).__name__ for task in tasks.post_stop] == ["Patch"]
    # Patch.parse_args() sets this attribute on the result of the inherited method.
    assert tasks.post_stop[0].args.to == "latest"
