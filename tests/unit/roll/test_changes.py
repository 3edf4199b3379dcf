"""The changes of a restart in a simulated roll: the plan, the refusal, and the check afterwards."""

import json
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import Refused, RegistryDenied
from kafka_rolling_restart.hosts.start_check.response import Configuration
from kafka_rolling_restart.model.next_settings import Definition, NextSettings
from kafka_rolling_restart.output.report_file import document
from kafka_rolling_restart.roll.preflight import preflight
from tests.simulation.schedule import KRAFT, Nature, Schedule
from tests.simulation.world import World
from tests.support.main_scene import raising
from tests.support.sample_run import RUN
from tests.support.schema import valid

RETENTION = {"log.retention.hours": "720"}
DEFINITIONS = {"log.retention.hours": Definition("INT", "168")}


class FileWorld(World):
    """Three brokers with one properties file. A process keeps what it read at its start."""

    def __init__(self, running, in_file):
        self.in_file = in_file
        self.read_at_start = None  # if that differs from the file, as after --while-stopped
        self._running = running
        super().__init__(Schedule(natures=(Nature(),) * 3, registry=KRAFT, elects_leaders=True))
        for host in self.hosts:
            host._start_check.check_running = self._checker(host._start_check)
        self.elections = []
        self.registry.elect_preferred = lambda ids, _timeout: self.elections.extend(ids) or ()

    def _checker(self, start_check):
        def check(_jvm, _program):
            settings = NextSettings(self.in_file, definitions=DEFINITIONS)
            start_check.result = Configuration(settings=settings)
            return start_check.result

        return check

    def settings_of(self, server):
        if len(server.lives) == 1:
            return self._running
        return self.in_file if self.read_at_start is None else self.read_at_start

    def make_roll(self):
        roll = self.roll = super().make_roll()
        preflight(roll, None, lambda node: (f"stop {node.id}", f"start {node.id}"))
        self.after_preflight()
        return roll

    def after_preflight(self):
        pass

    def lines_with(self, code):
        return [line for line in self.lines.lines if f"[{code}]" in line]


def test_change_is_planned_once_and_confirmed_for_each_broker():
    world = FileWorld({"num.io.threads": "3"}, {"num.io.threads": "6"})
    assert world.run().status == 0
    (line,) = world.lines_with("setting-changes")
    assert "brokers 1-3: num.io.threads: 3 -> 6" in line
    report = valid(json.dumps(document(RUN, world.roll.progress, None)))
    assert [broker["changes"][0]["status"] for broker in report["brokers"]] == ["applied"] * 3


def test_lost_retention_line_is_refused_with_its_topics():
    world = FileWorld(RETENTION, {})
    with pytest.raises(Refused):
        world.make_roll()
    assert "applies to topic topic." in world.lines_with("restart-loses-data")[0]


def test_lost_retention_line_is_harmless_if_every_topic_has_its_own():
    world = FileWorld(RETENTION, {})
    world.registry.topic_settings = lambda _names: {"topic": {"retention.ms": "5"}}
    assert world.run().status == 0


def test_unreadable_topics_do_not_make_a_lost_line_harmless():
    world = FileWorld(RETENTION, {})
    world.registry.topic_settings = raising(RegistryDenied("denied"))
    with pytest.raises(Refused):
        world.make_roll()


def test_line_that_is_lost_after_the_preflight_stops_no_broker():
    world = FileWorld(RETENTION, RETENTION)
    world.after_preflight = lambda: setattr(world, "in_file", {})
    assert world.run().status == 3
    assert world.stops == [] and world.lines_with("restart-loses-data")


def test_planned_reduction_to_the_default_finishes_with_a_warning():
    world = FileWorld(RETENTION, {"log.retention.hours": "168"})
    assert world.run().status == 0
    (warning,) = world.lines.errors
    assert "DELETED" in warning


def test_edit_is_not_called_unplanned_if_the_plan_could_not_compare():
    world = FileWorld({"num.io.threads": "3"}, {"num.io.threads": "6"})
    for host in world.hosts:
        host._start_check.check_running = lambda _jvm, _program: Configuration()
    assert (world.run().status, world.lines.errors) == (0, [])
    assert "took effect: num.io.threads 3 -> 6" in "".join(world.lines.lines)


@pytest.mark.parametrize("read", [{}, {"log.retention.hours": "168"}], ids=["gone", "stock file"])
def test_line_that_an_upgrade_removes_ends_the_roll_before_the_election(read):
    world = FileWorld(RETENTION, RETENTION)
    world.read_at_start = read
    assert world.run().status == 4
    assert len(world.stops) == 1 and world.elections == []
    assert world.lines.lines[-1].strip() == world.hosts[0].stop_by_hand
    assert "resume 1,2,3" in "".join(world.lines.lines)


def test_failed_settings_request_is_reported_as_not_compared():
    world = FileWorld(RETENTION, RETENTION)
    world.registry.running_settings = raising(RegistryDenied("an ACL is missing"))
    assert world.run().status == 0
    (line,) = world.lines_with("setting-changes")
    assert "brokers 1-3 were not compared: an ACL is missing" in line
    assert not any(record.were_settings_compared for record in world.roll.progress.records)


@pytest.mark.parametrize(
    ("process", "old"),
    [
        ({"version": "3.9.1"}, "3.9.1"),
        ({"has_new_jars": True}, "(unknown)"),
        ({"version": "4.1.0"}, ""),
    ],
)
def test_installed_kafka_is_shown_if_it_is_not_the_running_one(process, old):
    world = FileWorld({}, {})
    for host, ready in zip(world.hosts, world.ready, strict=True):
        found = replace(
            ready,
            process=replace(ready.process, **{"version": "", **process}),
            settings=NextSettings(version="4.1.0-ccs"),
        )
        host.preflight = lambda _jvm, found=found: found
    changes = world.make_roll().progress.records[0].changes
    assert [change.old for change in changes] == [old] * bool(old)
