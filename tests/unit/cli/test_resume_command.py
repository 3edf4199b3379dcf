"""What a run prints is typed later: at another shell, in the next night, in the middle of another
run."""

import shlex
import subprocess
from dataclasses import replace
from datetime import datetime, timezone
from functools import partial
from pathlib import Path
from time import tzset
from typing import Any

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.resume import Call, call_of, resume_line
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import LockHeld, Refused, RegistryUnavailable
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.progress import Progress, Record
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.ending import report_how_to_finalise
from kafka_rolling_restart.settings.run import ClusterConfig, Pace, Window
from kafka_rolling_restart.text import quoted
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import KRAFT, BrokerBehaviour, CommandBehaviour, Schedule
from tests.support.fakes.common import CapturedOutput
from tests.support.samples.run import RUN
from tests.support.worlds.single_restart import SingleRestartWorld, raising

ONE = Broker(1, "n1", port=9092)


@pytest.mark.parametrize("value", ["a b", "it's\n\ttwo\\n lines", "\x1b[31m%s\\0123\r", "\u00a0"])
def test_quoted_value_is_one_line_and_survives_the_shell(value: str) -> None:
    assert quoted(value).isprintable() or value == "\u00a0"
    for shell in ("sh", "bash"):
        line = f"printf '%s|' {quoted(value)}"
        done = subprocess.run([shell, "-c", line], capture_output=True, check=True)
        assert done.stdout.decode() == f"{value}|"


def test_multiline_start_command_is_shown_as_one_line() -> None:
    class Shell:
        def typed(self, terminal: bool = False) -> str:
            return "ssh n1"

    start = "cd /opt/kafka\nbin/start.sh"
    shell: Any = Shell()
    line = Host(shell, "stop", start).start_by_hand
    assert "\n" not in line
    done = subprocess.run(["sh", "-c", f'set -- {line}; printf %s "$3"'], capture_output=True)
    assert shlex.split(done.stdout.decode())[-1] == start


def test_resume_command_turns_an_until_date_into_a_time_of_day(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("TZ", "Europe/Berlin")
    tzset()
    try:
        end = datetime(2026, 12, 18, 5, 0, tzinfo=timezone.utc)
        call = Call("krr", parse(["-t", "main", "--until", "2026-12-18T06:00:00+01:00"]).typed)
        line = resume_line(call, None, [3], Pace(window=Window(end, lambda: 0.0)))
        assert " --until 06:00 " in line
        # the page and the report are read by the clock on the wall, also in such a night
        run = replace(RUN, began=datetime(2026, 3, 29, 1, 30).astimezone(), now=0.0)
        assert run.wall(3600.0).isoformat() == "2026-03-29T03:30:00+02:00"
    finally:
        monkeypatch.undo()
        tzset()


def test_resume_command_keeps_pythonpath_for_tasks(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setenv("PYTHONPATH", "/srv/my tasks")
    cluster = ClusterConfig("main", "main", "", (), None)
    for words, is_needed in ((["--task", "drain"], True), ([], False)):
        typed = parse(["-t", "main", *words])
        program = call_of(typed, typed, cluster).program
        assert ("PYTHONPATH='/srv/my tasks' " in program) is is_needed


def test_task_that_changes_directory_does_not_affect_relative_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    away = tmp_path / "away"
    away.mkdir()
    (tmp_path / "mover.py").write_text(
        "import os\nfrom kafka_rolling_restart.task import PreStopTask\n"
        f"os.chdir({str(away)!r})\n"
        "class Move(PreStopTask):\n    def run(self, *args): pass\n"
    )
    (tmp_path / "admin.properties").write_text("security.protocol=PLAINTEXT\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    argv = ["--bootstrap-server=127.0.0.1:1", "--task=mover", "--report=r.json"]
    argv += ["--command-config=admin.properties"]
    make_setup(parse(argv), argv, {}, None, Report(CapturedOutput())).follow()
    assert (tmp_path / "r.json").exists() and not list(away.iterdir())


def test_resume_command_has_the_remaining_canary_count() -> None:
    scene = SingleRestartWorld()
    assert scene.run().exit_code == 0  # with one broker
    scene.roll.resume = lambda _ids, pace: str(pace.canary)
    for canary, left in ((3, "2"), (0, "0")):
        scene.roll.pace = Pace(canary=canary)
        assert scene.roll.command_for([2]) == left


def test_time_spent_waiting_for_the_operator_is_not_in_the_estimate() -> None:
    done = Record(ONE, stopped_at=10.0, recovered_at=100.0)
    rest = [Record(Broker(one, f"n{one}")) for one in (2, 3)]
    progress = Progress(0, 0, records=(done, *rest), rolling_since=0.0)
    asked = replace(progress, held=((110.0, 3710.0),))
    assert asked.left_s(3720.0) == progress.left_s(120.0)


def test_lock_holder_is_reported_even_if_a_node_is_down() -> None:
    """It restarts a controller, which does not serve meanwhile."""
    world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3))
    registry: Any = world.registry
    registry.other_run = "ann on ops1, pid 7"
    registry.lock_problem = lambda: None
    world.servers[3].terminate()
    world.clock.sleep(60)
    with pytest.raises(LockHeld, match="ann on ops1, pid 7"):
        world.run_cli()


@pytest.mark.parametrize("exporters", [False, True])
def test_leftover_stop_command_of_an_earlier_run_blocks_all_stops(
    exporters: bool,
) -> None:
    """That one is left out, as it runs again, by the command for the rest or by hand."""
    slow = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=None))
    world = CliWorld(
        Schedule(brokers=(slow, BrokerBehaviour(), BrokerBehaviour()), uses_exporters=exporters)
    )
    assert world.run_cli().exit_code == 5
    assert "[stop-still-at-work]" in world.output
    stops = len(world.stops)
    for type_it in (world.run_resume_command, partial(world.run_cli, "--broker-ids", "2,3")):
        with pytest.raises(Refused, match="the preflight found 1 problem"):
            type_it()
        assert "broker 1 (n1): a stop or task command from an" in world.output
    world.machines[0].programs.clear()  # somebody ends it
    assert len(world.stops) == stops and world.run_cli("--broker-ids", "2,3").exit_code == 0


def test_finalise_advice_includes_the_command_config() -> None:
    scene = SingleRestartWorld(registry=KRAFT)
    scene.registry.metadata_versions = lambda: (25, {1: 27})
    assert scene.run().exit_code == 0
    scene.roll.settings = replace(scene.roll.settings, command_config="/etc/a b")
    report_how_to_finalise(scene.roll)
    assert "n1:9001 --command-config '/etc/a b' upgrade" in scene.console.lines[-1]
    assert "fenced" not in scene.console.lines[-1]


def test_finalise_advice_lists_fenced_brokers_to_upgrade_first() -> None:
    scene = SingleRestartWorld(registry=KRAFT)
    scene.registry.metadata_versions = lambda: (25, {1: 27})
    assert scene.run().exit_code == 0
    scene.registry.state = lambda: ClusterState(0, 0, fenced=frozenset({5, 4}))
    report_how_to_finalise(scene.roll)
    assert "Before that, upgrade and start broker 4, 5, which is fenced" in scene.console.lines[-1]


def test_finalise_advice_is_given_if_the_cluster_state_is_unreadable() -> None:
    scene = SingleRestartWorld(registry=KRAFT)
    scene.registry.metadata_versions = lambda: (25, {1: 27})
    scene.registry.state = raising(RegistryUnavailable("no answer"))
    report_how_to_finalise(scene.make_roll())
    assert scene.ending.message.endswith("metadata.version=27`. This cannot be undone")


def test_finalise_advice_lists_controllers_of_unknown_version() -> None:
    scene = SingleRestartWorld(registry=KRAFT)  # its controllers are 2 to 4
    scene.registry.metadata_versions = lambda: (25, {1: 27, 2: 27})
    assert scene.run().exit_code == 0
    assert "Before that, check that controller 3, 4 has also been upgraded" in scene.output
