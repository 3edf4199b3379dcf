"""The plan of a real command line at a terminal tells the same story as the plain output."""

import re
import shlex
from dataclasses import replace

import pytest

from kafka_rolling_restart import main
from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.output.items import Brief, Entry, Level, PlainScreen, Planning, plain
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal import plan
from kafka_rolling_restart.output.writer import Writer
from kafka_rolling_restart.settings.secret import PREFIX, SSH_PASSWORD, SUDO_PASSWORD
from tests.simulation.cli_world import CliWorld, SimulatedHostFactory
from tests.simulation.schedule import Schedule
from tests.support.local.terminal import terminal
from tests.support.readers import manual
from tests.support.worlds.file_world import DEFAULT_RETENTION, LONG_RETENTION
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import raising

DELETION = "older records will be DELETED"


class ItemRecorder(list):
    put = list.append


class PlanWorld(CliWorld):
    """Three brokers with single-replica partitions, whose files have a shorter retention."""

    def __init__(self):
        super().__init__(Schedule(brokers=(HEALTHY_BROKER,) * 3, replication_factor=1))

    def settings_of(self, _server):
        return LONG_RETENTION

    def file_of(self, _server):
        return DEFAULT_RETENTION

    def _setup(self, argv):
        environ = {PREFIX + name: "hunter2" for name in (SSH_PASSWORD, SUDO_PASSWORD)}
        setup = make_setup(parse(argv), argv, environ, None, self.report)
        hosts = SimulatedHostFactory(**{**vars(setup.hosts), "clock": self.clock}, world=self)
        return replace(setup, registry=self.registry, hosts=hosts)

    def plan_items(self, *arguments):
        """Return everything that the plan of a command line sends to the screen."""
        items = ItemRecorder()
        self.report = Report(items)
        setup = self._setup(["--bootstrap-server=n1:9092", *arguments])
        controller = self.registry.controller()
        with self.report.planning():
            roll = main.make_roll(setup, controller, self.report, self.signals, self.clock)
            main._show_plan(setup, roll, controller)
            main.preflight(roll, controller, setup.hosts.commands_of)
        return items


def drawn(items):
    """Return the text on the screen, without its line breaks."""
    with terminal(lines=70) as tty:
        return " ".join(" ".join(tty.show(*items)).split())


def readme_options():
    """Return the options in each row of the README's table. A row may have several lines."""
    readme = manual.README.read_text(encoding="utf-8")
    table = re.search(r"^To +Add\n[= ]+\n(.*?)\n=", readme, re.MULTILINE | re.DOTALL)[1]
    return [" ".join(re.findall(r"``(.*?)``", row)) for row in re.split(r"\n(?=\S)", table)]


@pytest.mark.parametrize("options", readme_options())
def test_terminal_shows_every_warning_of_a_readme_command(options, tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    (tmp_path / "FILE").write_text("security.protocol=PLAINTEXT\n")
    items = PlanWorld().plan_items(*shlex.split(options))
    warnings = [item for item in items if isinstance(item, Entry) and item.level is Level.WARNING]

    routine, urgent = drawn(items).split(" Warnings ")[1].split("Urgent warnings")

    assert DELETION in urgent
    assert {warning.is_urgent for warning in warnings} == {False, True}
    for warning in warnings:
        assert f"{warning.text} [{warning.code}]" in (urgent if warning.is_urgent else routine)


def test_plan_precedes_the_prompt_if_the_live_view_fails(capfd, monkeypatch):
    items = PlanWorld().plan_items()
    monkeypatch.setattr(plan, "sections", raising(KeyError("Leaders")))
    with terminal() as tty:
        writer = Writer(tty.screen, spare=PlainScreen())
        for item in items:
            writer.put(item)
        Report(writer).ask("Restart? [y/N]")
        assert writer.drain(10)

    captured = capfd.readouterr()
    assert "the live view failed" in captured.err
    assert captured.err.count(DELETION) == 1
    assert captured.out.count("plan: place") == 3
    assert captured.out.endswith("Restart? [y/N] ")


def test_commands_are_masked_as_in_the_log():
    items = PlanWorld().plan_items(
        "--roles=all",
        "--stop-command=ctl stop --basic-auth user:sample1",
        "--start-command=ctl start -H X-Token:sample2",
        "--controller-stop-command=ctl stop -H X-Token:sample3",
        "--controller-start-command=ctl start --basic-auth user:sample4",
    )
    log = "".join(text for item in items for _, text in plain(item))
    screen = drawn(items)

    assert "Commands ctl stop --basic-auth ***, ctl start -H X-Token:***" in screen
    assert "for controllers: ctl stop -H X-Token:***, ctl start --basic-auth ***" in screen
    assert "sample" not in log + screen


def test_command_below_a_change_is_masked_as_in_the_log():
    command = "kafka-configs.sh --add-config headers=X-Token:sample1"
    items = ItemRecorder()
    report = Report(items)
    with report.planning():
        report.say(f"`{command}`", brief=Brief("headers", "dynamic", "No effect", command=command))

    assert drawn(items).endswith("headers=X-Token:***")


@pytest.mark.parametrize("is_in_plan", [True, False])
def test_urgent_warning_has_its_own_colour(is_in_plan):
    items = ItemRecorder([Planning(is_complete=not is_in_plan)])
    report = Report(items)
    report.warn("first", is_urgent=True)
    report.warn("second")
    with terminal() as tty:
        tty.show(*items, Planning(is_complete=True))
        colours = {
            line.split()[-1]: tty.emulator.buffer[row][4].fg
            for row, line in enumerate(tty.emulator.display)
            if line.strip()
        }

    assert (colours["first"], colours["second"]) == ("red", "brown")  # pyte's name for yellow
