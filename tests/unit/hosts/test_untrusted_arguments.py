"""The broker's user chooses the command line, the settings and the file names of a node. None of
them may become an option of a program that a query runs."""

import os
import re
import shutil
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts import facts
from kafka_rolling_restart.hosts.facts import CONFIGURATION, SCRIPT, parse
from tests.support.local.node_process import node_process
from tests.support.local.query_script import run_in_shell, run_query

INJECTED_OPTION = "-planted"
PROGRAMS = "cat dirname find grep head id ls readlink stat tail"
RECORDER = """#!/bin/sh
for word; do
    [ "$word" != -- ] || break
    printf '{name} %s\\000' "$word" >> {log}
done
exec {program} "$@"
"""
# These queries take only arguments that the operator, systemd or the container engine has chosen.
WITHOUT_NODE_INPUT = {
    "unit",
    "unit_owner",
    "script_verb",
    "logind",
    "command_runs",
    "container_unit",
}
WITHOUT_NODE_INPUT |= {"container_exit", "container_log"}


def hostile_node(directory):
    """Run a process whose program, class path, files and settings all begin with a dash."""
    home = directory / INJECTED_OPTION
    for name in ("bin", "lib", "libs"):
        (home / name).mkdir(parents=True)
    (home / "bin/java").touch(0o755)
    (home / "libs/kafka_2.13-4.1.0.jar").touch()
    (home / f"libs/a\n{INJECTED_OPTION}").touch()
    names = ("log.dirs", "metadata.log.dir", "node.id", "ssl.keystore.location")
    (directory / "server.properties").write_text(
        "".join(f"{name}={INJECTED_OPTION}\n" for name in names)
    )
    arguments = [
        f"-Dkafka.logs.dir={INJECTED_OPTION}",
        "-cp",
        f"{INJECTED_OPTION}/libs/kafka_2.13-4.1.0.jar",
    ]
    arguments += [
        "kafka.Kafka",
        "server.properties",
        "--override",
        f"{INJECTED_OPTION}={INJECTED_OPTION}",
    ]
    shell = shutil.copy("/bin/sh", directory / "java")
    return node_process(f"{INJECTED_OPTION}/bin/java", *arguments, executable=shell, cwd=directory)


def record_programs(directory):
    """Wrap each program to log its arguments up to `--`, and return the log file."""
    directory.mkdir()
    log = directory / "log"
    for name in PROGRAMS.split():
        script = RECORDER.format(name=name, log=log, program=shutil.which(name))
        (directory / name).write_text(script)
        (directory / name).chmod(0o755)
    return log


def all_queries():
    names = set()
    for script in Path(facts.__file__).parent.rglob("*.sh"):
        _, _, queries = script.read_text().partition("# --- The queries")
        names.update(re.findall(r"^# (\w+)[ :].*\n(?:#.*\n)*\1\(\)", queries, re.MULTILINE))
    return names


def test_no_query_passes_a_nodes_text_as_an_option(tmp_path):
    """Every query runs against a node whose paths and settings start with a dash.

    No program may get that text (`INJECTED_OPTION`) at the start of an argument, where it would be
    an option. Wrappers on the PATH log each argument as "PROGRAM ARGUMENT".
    """
    log = record_programs(tmp_path / "recorders")
    with hostile_node(tmp_path) as pid:
        settings = dict(parse(run_query("sh", "settings", pid)))
        owner = settings["owner"]
        search_response = parse(run_query("sh", "search", "", INJECTED_OPTION))
        libs = [value for key, value in search_response if key == "libs" and str(tmp_path) in value]
        launch_arguments = [value for _, value in parse(run_query("sh", "launch", pid))]
        queries = {
            "process": [pid],
            "search": ["", "kafka.Kafka"],
            "settings": [pid],
            "installed": [owner, *libs],
            "log_dirs": [owner, tmp_path],
            "file_systems": [owner, INJECTED_OPTION],
            "disk_space": [pid, f"/{INJECTED_OPTION}"],
            "log_mounts": [owner, pid, f"/{INJECTED_OPTION}"],
            "boot_order": [owner, "service", "", f"/{INJECTED_OPTION}"],
            "log": ["", "", "", settings["logs"], 10, owner],
            "changes": [pid, tmp_path],
            "start_files": [pid],
            "configuration": [pid, "", "service", "", f"/{INJECTED_OPTION}"],
            "launch": [pid],
            "stopped_configuration": ["service", "", *launch_arguments],
            "container": ["false", pid],
            "container_configuration": ["false", "kafka", pid, "", "/a.properties", "", ""],
            "container_served": ["false", "kafka", pid, "A", INJECTED_OPTION, 1],
            "served": [pid, "service", "", "A", INJECTED_OPTION, 1],
        }
        for name, arguments in queries.items():
            run_query("sh", name, *arguments, path=str(log.parent))
    calls = log.read_text().split("\0")

    assert [call for call in calls if call.partition(" ")[2].startswith(INJECTED_OPTION)] == []
    # The node's text did reach the programs, but as part of an absolute path.
    assert any(call.startswith("find ") and f"/{INJECTED_OPTION}/libs" in call for call in calls)
    assert libs == [f"{tmp_path}/{INJECTED_OPTION}/libs"]
    # This test must cover every query that takes input from a node.
    assert set(queries) == all_queries() - WITHOUT_NODE_INPUT


def is_safe(path):
    script = f"{SCRIPT}{CONFIGURATION}\nis_safe '{path}' && say yes\n:"
    return run_in_shell("sh", "sh -s", script) != ""


@pytest.mark.skipif(os.getuid() != 0, reason="only root can create a file of another user")
def test_link_of_another_user_to_a_safe_program_is_unsafe(tmp_path):
    """The symlink's owner could redirect it after the check and before the program runs."""
    (tmp_path / "bin").symlink_to("/usr/bin")
    assert is_safe(tmp_path / "bin/env")

    os.lchown(tmp_path / "bin", 4242, 4242)
    assert not is_safe(tmp_path / "bin/env")


@pytest.mark.skipif(os.getuid() != 0, reason="only root's files are safe")
def test_file_name_with_a_line_break_is_unsafe(tmp_path):
    assert is_safe(tmp_path)
    (tmp_path / "a\n-quit").touch()
    assert not is_safe(tmp_path)
