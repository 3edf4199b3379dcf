"""Printed commands still work later: in another shell, on another day or during another run."""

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
from kafka_rolling_restart.errors import ExitStatus, LockHeld, Refused, RegistryUnavailable
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import ClusterState
from kafka_rolling_restart.model.progress import Progress, Record
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.roll.ending.finalise import report_how_to_finalise
from kafka_rolling_restart.settings.run import ClusterConfig, Pace, Window
from kafka_rolling_restart.text import quoted
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import KRAFT, BrokerBehaviour, CommandBehaviour, Schedule
from tests.support.effort import effort
from tests.support.fakes.common import CapturedOutput
from tests.support.samples.run import RUN
from tests.support.worlds.single_restart import SingleRestartWorld, raising

CURRENT_METADATA_VERSION = 25
NEW_METADATA_VERSION = 27
BROKER_1 = Broker(1, "n1", port=9092)


@pytest.mark.parametrize("value", ["a b", "it's\n\ttwo\\n lines", "\x1b[31m%s\\0123\r", "\u00a0"])
def test_quoted_value_is_one_line_and_survives_the_shell(value: str) -> None:
    # A no-break space is kept as it is, although Python does not consider it printable.
    assert quoted(value).isprintable() or value == "\u00a0"
    for shell in ("sh", "bash"):
        line = f"printf '%s|' {quoted(value)}"
        process = subprocess.run([shell, "-c", line], capture_output=True, check=True)
        assert process.stdout.decode() == f"{value}|"


def test_multiline_start_command_is_shown_as_one_line() -> None:
    class FakeShell:
        def typed(self, terminal: bool = False) -> str:
            return "ssh n1"

    start = "cd /opt/kafka\nbin/start.sh"
    shell: Any = FakeShell()
    line = Host(shell, stop_command="stop", start_command=start).start_by_hand
    assert "\n" not in line

    # The third argument, after "ssh n1", is the remote command.
    process = subprocess.run(["sh", "-c", f'set -- {line}; printf %s "$3"'], capture_output=True)
    assert shlex.split(process.stdout.decode())[-1] == start


def test_resume_command_turns_an_until_date_into_a_time_of_day(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    """The maintenance window ended at 06:00 in Berlin, which is 05:00 UTC.

    The resume command keeps only the time of day, because a past date would be rejected.
    """
    monkeypatch.setenv("TZ", "Europe/Berlin")
    tzset()
    try:
        window_end = datetime(2026, 12, 18, 5, 0, tzinfo=timezone.utc)
        call = Call(
            program="krr", typed=parse(["-t", "main", "--until", "2026-12-18T06:00:00+01:00"]).typed
        )
        line = resume_line(
            call, began=None, ids=[3], pace=Pace(window=Window(end=window_end, left_s=lambda: 0.0))
        )
        assert " --until 06:00 " in line

        # Reports show local time, even when daylight saving time begins during the run.
        # On this date, clocks skip from 02:00 to 03:00, so one hour after 01:30 is 03:30.
        run = replace(RUN, began=datetime(2026, 3, 29, 1, 30).astimezone(), now=0.0)
        assert run.wall(3600.0).isoformat() == "2026-03-29T03:30:00+02:00"
    finally:
        monkeypatch.undo()
        tzset()


@pytest.mark.parametrize(("argv", "keeps_pythonpath"), [(["--task", "drain"], True), ([], False)])
def test_resume_command_keeps_pythonpath_for_tasks(
    monkeypatch: pytest.MonkeyPatch,
    argv: list[str],
    keeps_pythonpath: bool,
) -> None:
    monkeypatch.setenv("PYTHONPATH", "/srv/my tasks")
    cluster = ClusterConfig(type="main", name="main", zookeeper="", broker_list=(), path=None)
    options = parse(["-t", "main", *argv])
    program = call_of(options, typed=options, cluster=cluster).program

    assert ("PYTHONPATH='/srv/my tasks' " in program) is keeps_pythonpath


def test_task_that_changes_directory_does_not_affect_relative_paths(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A task calls chdir() on import. The report must still be in the original directory."""
    other_directory = tmp_path / "away"
    other_directory.mkdir()
    (tmp_path / "mover.py").write_text(
        "import os\nfrom kafka_rolling_restart.task import PreStopTask\n"
        f"os.chdir({str(other_directory)!r})\n"
        "class Move(PreStopTask):\n    def run(self, *args): pass\n"
    )
    (tmp_path / "admin.properties").write_text("security.protocol=PLAINTEXT\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.syspath_prepend(tmp_path)
    argv = ["--bootstrap-server=127.0.0.1:1", "--task=mover", "--report=r.json"]
    argv += ["--command-config=admin.properties"]
    # make_setup() imports the task, and follow() creates the report.
    make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput())).follow()

    assert (tmp_path / "r.json").exists()
    assert not list(other_directory.iterdir())


def test_resume_command_has_the_remaining_canary_count() -> None:
    """The resume command subtracts the brokers that were already restarted from --canary.

    This run restarts one broker, so --canary 3 becomes 2. The count never drops below 0.
    """
    world = SingleRestartWorld()
    assert world.run().exit_code == 0  # restarts one broker, which counts as a canary

    # Reduce the resume command to its canary count.
    world.roll.resume = lambda _ids, pace: str(pace.canary)
    for canary, expected_remaining in ((3, "2"), (0, "0")):
        world.roll.pace = Pace(canary=canary)
        assert world.roll.command_for([2]) == expected_remaining


def test_time_spent_waiting_for_the_operator_is_not_in_the_estimate() -> None:
    """Two runs have each worked for 120 s, but one also waited 3600 s for the operator.

    Both must estimate the same remaining time.
    """
    restarted_record = Record(BROKER_1, stopped_at=10.0, recovered_at=100.0)
    pending_records = [Record(Broker(node_id, f"n{node_id}")) for node_id in (2, 3)]
    progress = Progress(
        now=0, began=0, records=(restarted_record, *pending_records), rolling_since=0.0
    )
    # `held` lists the start and end of each wait for the operator.
    progress_with_one_hour_wait = replace(progress, held=((110.0, 3710.0),))

    assert progress_with_one_hour_wait.left_s(now=3720.0) == progress.left_s(now=120.0)


def test_lock_holder_is_reported_even_if_a_node_is_down() -> None:
    """Another run holds the lock and has stopped a controller.

    The tool must report who holds the lock, instead of failing on the unreachable controller.
    """
    world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3))
    registry: Any = world.registry
    registry.other_run = "ann on ops1, pid 7"
    registry.lock_problem = lambda: None  # nothing else prevents taking the lock
    controller = world.servers[3]  # the first node after the three brokers
    controller.terminate()
    world.clock.sleep(60)

    with pytest.raises(LockHeld, match="ann on ops1, pid 7"):
        world.run_cli()


@pytest.mark.parametrize("uses_exporters", effort([False], full=[False, True]))
def test_leftover_stop_command_of_an_earlier_run_blocks_all_stops(
    uses_exporters: bool,
) -> None:
    """Broker 1's stop command never exits, and outlives the run that sent it.

    It blocks later runs until it is killed, even if broker 1 is not in their plan.
    """
    broker_with_hanging_stop = BrokerBehaviour(stop=CommandBehaviour(exits_after_s=None))
    world = CliWorld(
        Schedule(
            brokers=(broker_with_hanging_stop, BrokerBehaviour(), BrokerBehaviour()),
            uses_exporters=uses_exporters,
        )
    )
    # The first run gives up on the stop command, which keeps running on the host.
    assert world.run_cli().exit_code == ExitStatus.BROKER_DOWN
    assert "[stop-still-at-work]" in world.output

    stop_count = len(world.stops)
    for run_again in (world.run_resume_command, partial(world.run_cli, "--broker-ids", "2,3")):
        with pytest.raises(Refused, match="the preflight found 1 problem"):
            run_again()
        assert "broker 1 (n1): a stop or task command from an" in world.output

    world.machines[0].programs.clear()  # The operator kills the leftover command.
    assert len(world.stops) == stop_count
    assert world.run_cli("--broker-ids", "2,3").exit_code == 0


def make_upgraded_world(upgraded_ids: list[int]) -> SingleRestartWorld:
    """Return a KRaft cluster in which these nodes report support for a newer metadata.version."""
    world = SingleRestartWorld(registry=KRAFT)
    supported_versions = dict.fromkeys(upgraded_ids, NEW_METADATA_VERSION)
    world.registry.metadata_versions = lambda: (CURRENT_METADATA_VERSION, supported_versions)
    return world


def test_finalise_advice_includes_the_command_config() -> None:
    world = make_upgraded_world(upgraded_ids=[1])
    assert world.run().exit_code == 0
    world.roll.settings = replace(world.roll.settings, command_config="/etc/a b")

    report_how_to_finalise(world.roll)
    # The advice is a kafka-features.sh command, and n1:9001 is the address of broker 1.
    assert "n1:9001 --command-config '/etc/a b' upgrade" in world.console.lines[-1]
    # No broker is fenced, so the advice lists none to upgrade first.
    assert "fenced" not in world.console.lines[-1]


def test_finalise_advice_lists_fenced_brokers_to_upgrade_first() -> None:
    """The running broker has been upgraded, but brokers 4 and 5 are fenced.

    The tool does not know their versions. It therefore tells the operator to upgrade them before
    raising metadata.version, which finalises the upgrade.
    """
    world = make_upgraded_world(upgraded_ids=[1])
    assert world.run().exit_code == 0
    world.registry.state = lambda: ClusterState(asked_at=0, answered_at=0, fenced=frozenset({5, 4}))

    report_how_to_finalise(world.roll)
    assert "Before that, upgrade and start each fenced broker (4, 5)" in world.console.lines[-1]


def test_finalise_advice_is_given_if_the_cluster_state_is_unreadable() -> None:
    """After an upgrade, the query for the cluster state fails.

    The broker supports metadata.version 27, and the cluster is still on 25. The final message must
    still give the command that finalises the upgrade by raising that version.
    """
    world = make_upgraded_world(upgraded_ids=[1])
    world.registry.state = raising(RegistryUnavailable("no answer"))
    report_how_to_finalise(world.make_roll())

    assert world.ending.message.endswith("metadata.version=27`. This cannot be undone")


def test_finalise_advice_lists_controllers_of_unknown_version() -> None:
    """Only nodes 1 and 2 report that they support the new metadata.version.

    An older controller would no longer start once the upgrade is finalised. The tool therefore
    tells the operator to check the controllers that reported no version.
    """
    world = make_upgraded_world(upgraded_ids=[1, 2])  # The controllers are nodes 2, 3 and 4.
    assert world.run().exit_code == 0
    assert "controller that this run cannot query (3, 4) has also been upgraded" in world.output
