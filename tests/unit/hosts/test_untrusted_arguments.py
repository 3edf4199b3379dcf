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

PLANTED = "-planted"
PROGRAMS = "cat dirname find grep head id ls readlink stat tail"
RECORDER = """#!/bin/sh
for word; do
    [ "$word" != -- ] || break
    printf '{name} %s\\000' "$word" >> {log}
done
exec {program} "$@"
"""
# These take only what the operator, systemd or the container engine has chosen.
WITHOUT_NODE_INPUT = {"unit", "script_verb", "logind", "command_runs", "container_unit"}
WITHOUT_NODE_INPUT |= {"container_exit", "container_log"}


def hostile_node(directory):
    """Run a process whose program, class path, files and settings all begin with a dash."""
    home = directory / PLANTED
    for name in ("bin", "lib", "libs"):
        (home / name).mkdir(parents=True)
    (home / "bin/java").touch(0o755)
    (home / "libs/kafka_2.13-4.1.0.jar").touch()
    (home / f"libs/a\n{PLANTED}").touch()
    names = ("log.dirs", "metadata.log.dir", "node.id", "ssl.keystore.location")
    (directory / "server.properties").write_text("".join(f"{name}={PLANTED}\n" for name in names))
    arguments = [f"-Dkafka.logs.dir={PLANTED}", "-cp", f"{PLANTED}/libs/kafka_2.13-4.1.0.jar"]
    arguments += ["kafka.Kafka", "server.properties", "--override", f"{PLANTED}={PLANTED}"]
    shell = shutil.copy("/bin/sh", directory / "java")
    return node_process(f"{PLANTED}/bin/java", *arguments, executable=shell, cwd=directory)


def record_programs(directory):
    """Wrap the programs, and return the file with their arguments before `--`."""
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
    log = record_programs(tmp_path / "recorders")
    with hostile_node(tmp_path) as pid:
        settings = dict(parse(run_query("sh", "settings", pid)))
        owner = settings["owner"]
        search = parse(run_query("sh", "search", "", PLANTED))
        libs = [value for key, value in search if key == "libs" and str(tmp_path) in value]
        launch = [value for _, value in parse(run_query("sh", "launch", pid))]
        queries = {
            "process": [pid],
            "search": ["", "kafka.Kafka"],
            "settings": [pid],
            "installed": [owner, *libs],
            "log_dirs": [owner, tmp_path],
            "file_systems": [owner, PLANTED],
            "disk_space": [pid, f"/{PLANTED}"],
            "log": ["", "", "", settings["logs"], 10, owner],
            "changes": [pid, tmp_path],
            "start_files": [pid],
            "configuration": [pid, "", "service", "", f"/{PLANTED}"],
            "launch": [pid],
            "stopped_configuration": ["service", "", *launch],
            "container": ["false", pid],
            "container_configuration": ["false", "kafka", pid, "", "/a.properties", "", ""],
            "container_served": ["false", "kafka", pid, "A", PLANTED, 1],
            "served": [pid, "service", "", "A", PLANTED, 1],
        }
        for name, arguments in queries.items():
            run_query("sh", name, *arguments, path=str(log.parent))
    calls = log.read_text().split("\0")
    assert [call for call in calls if call.partition(" ")[2].startswith(PLANTED)] == []
    assert any(call.startswith("find ") and f"/{PLANTED}/libs" in call for call in calls)
    assert libs == [f"{tmp_path}/{PLANTED}/libs"]
    assert set(queries) == all_queries() - WITHOUT_NODE_INPUT


def is_safe(path):
    return (
        run_in_shell("sh", "sh -s", f"{SCRIPT}{CONFIGURATION}\nis_safe '{path}' && say yes\n:")
        != ""
    )


@pytest.mark.skipif(os.getuid() != 0, reason="only root can create a file of another user")
def test_link_of_another_user_to_a_safe_program_is_unsafe(tmp_path):
    """Its owner can point it elsewhere between the check and the run."""
    (tmp_path / "bin").symlink_to("/usr/bin")
    assert is_safe(tmp_path / "bin/env")
    os.lchown(tmp_path / "bin", 4242, 4242)
    assert not is_safe(tmp_path / "bin/env")


@pytest.mark.skipif(os.getuid() != 0, reason="only root's files are safe")
def test_file_name_with_a_line_break_is_unsafe(tmp_path):
    assert is_safe(tmp_path)
    (tmp_path / "a\n-quit").touch()
    assert not is_safe(tmp_path)
