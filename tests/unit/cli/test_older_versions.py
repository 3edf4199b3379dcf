"""What worked in earlier versions, and nearly did not any more: command lines, files, tasks."""

import textwrap
from argparse import Namespace
from pathlib import Path

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.config_files import load
from kafka_rolling_restart.settings.secret import Secrets
from tests.support.local.task_files import load_task_source

CLUSTER = "clusters:\n  {name}:\n    broker_list: ['{server}']\nlocal_config:\n  cluster: {name}\n"
SHARED = """
    from abc import abstractmethod
    from kafka_rolling_restart.task import PostStopTask, PreStopTask

    class Drain(PreStopTask):
        def run(self, host): ...

    class OverSsh(PreStopTask):
        @abstractmethod
        def command(self): ...
"""
OWN = """
    from shared_tasks import *

    class Patch(PostStopTask):
        def parse_args(self, args):
            found = super().parse_args(args)
            found.to = "latest"
            return found

        def run(self, host): ...
"""


def test_yml_file_is_used_only_if_no_directory_has_a_yaml_file(tmp_path: Path) -> None:
    places = [tmp_path / "first", tmp_path / "second"]
    for place, ending in zip(places, ("yml", "yaml"), strict=True):
        place.mkdir()
        (place / f"main.{ending}").write_text(CLUSTER.format(name="a", server=f"{ending}:9092"))
    assert load("main", None, places).broker_list == ("yaml:9092",)
    assert load("main", None, places[:1]).broker_list == ("yml:9092",)


def test_cluster_is_found_by_its_yaml_coerced_name(tmp_path: Path) -> None:
    for typed, read in (("1.10", "1.1"), ("010", "8"), ("1.10", "1.10")):
        text = CLUSTER.format(name=typed, server="ssl.internal://k1:9092")  # a listener of any name
        (tmp_path / "main.yaml").write_text(text)
        assert load("main", read, [tmp_path]).bootstrap == (("k1", 9092),), (typed, read)


def test_duplicate_excludes_and_bash_quoting_are_accepted() -> None:
    command = r"bash -c $'logger \'stop\'; service kafka stop'"
    words = ["-t", "main", "--exclude", "7", "--exclude", "7,8", "--stop-command", command]
    assert (parse(words).exclude, parse(words).stop_command) == ([7, 8], command)


def test_tasks_see_their_own_variables_and_a_password_may_be_empty() -> None:
    own = {"KAFKA_ROLLING_RESTART_TARGET": "4.1.1"}
    environ = {**own, "KAFKA_ROLLING_RESTART_JOLOKIA_PASSWORD": ""}
    secrets = Secrets(environ, None)
    assert secrets.need("JOLOKIA_PASSWORD", "password").reveal() == ""
    assert environ == own


def test_a_number_may_be_written_as_yaml_allows() -> None:
    for typed, number in (("+12", 12), ("1_000", 1000)):
        assert parse(["-t", "main", "--check-count", typed]).check_count == number


def test_unparsed_task_args_are_both_a_list_and_a_namespace(task_directory: Path) -> None:
    task = "class T(PreStopTask):\n    def run(self, host): ..."
    text = f"from kafka_rolling_restart.task import *\n{task}"
    (plain,) = load_task_source(task_directory, text).pre_stop
    assert isinstance(plain.args, Namespace) and plain.args == []
    assert (vars(plain.args), getattr(plain.args, "to", "4")) == ({}, "4")


def test_imported_base_tasks_are_not_run(task_directory: Path) -> None:
    (task_directory / "shared_tasks.py").write_text(textwrap.dedent(SHARED))
    tasks = load_task_source(task_directory, OWN)
    assert tasks.pre_stop == [] and [type(one).__name__ for one in tasks.post_stop] == ["Patch"]
    assert tasks.post_stop[0].args.to == "latest"
