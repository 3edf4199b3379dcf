"""The changes of a restart in a simulated roll: the plan, the refusal, and the check afterwards."""

import json
import signal
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import Refused, RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.output.report_file import ReportFile, document
from kafka_rolling_restart.roll import marker
from kafka_rolling_restart.roll.batch.tasks import CommandOnHost
from kafka_rolling_restart.roll.preflight import preflight
from tests.simulation.schedule import KRAFT, Job, Nature, Schedule, Signal
from tests.simulation.world import World
from tests.support.last_lines import ending_of
from tests.support.main_scene import raising
from tests.support.sample_file import EDITED, SAMPLE
from tests.support.sample_run import RUN
from tests.support.schema import valid

RETENTION = {"log.retention.hours": "720"}
DEFAULT = {"log.retention.hours": "168"}
WITHOUT_LINE = {name: value for name, value in EDITED.items() if name not in RETENTION}
UPGRADE = Job(5, on_host=True)
LOSES_DATA = "restart-loses-data"


class FileWorld(World):
    """Three brokers with one properties file. A process keeps what it read at its start."""

    def __init__(self, running, in_file, **schedule):
        self.in_file = in_file
        self.read_at_start = None  # what the file becomes once its broker has been stopped
        self.can_read_file = True
        self._running = running
        schedule = {"natures": (Nature(),) * 3, **schedule}
        super().__init__(Schedule(registry=KRAFT, elects_leaders=True, **schedule))
        self.elections = []
        self.registry.elect_preferred = lambda ids, _timeout: self.elections.extend(ids) or ()

    def _file_now(self, server):
        was_stopped = any(stop.server is server for stop in self.stops)
        is_replaced = was_stopped and self.read_at_start is not None
        return self.read_at_start if is_replaced else self.in_file

    def file_of(self, server):
        return self._file_now(server) if self.can_read_file else None

    def settings_of(self, server):
        return self._running if len(server.lives) == 1 else self._file_now(server)

    def make_roll(self):
        roll = self.roll = super().make_roll()
        preflight(roll, None, lambda node: (f"stop {node.id}", f"start {node.id}"))
        self.after_preflight()
        return roll

    def after_preflight(self):
        pass

    def lines_with(self, code):
        return [line for line in self.lines.lines if f"[{code}]" in line]

    def run_quietly(self):
        """Run as with --quiet. Return the exit code and everything that was printed."""
        self.report._quiet = True
        return self.run().status, "".join(self.lines.lines)

    def fail_settings_requests(self, numbers):
        """Let these DescribeConfigs requests time out, counted from 1."""
        request = self.registry.running_settings
        sent = []

        def flaky(node_id):
            sent.append(node_id)
            if len(sent) in numbers:
                raise RegistryUnavailable("timed out")
            return request(node_id)

        self.registry.running_settings = flaky


def upgraded(new_file, **schedule):
    """Return a cluster in which --while-stopped replaces the properties file."""
    world = FileWorld(EDITED, EDITED, **{"post_stop": UPGRADE, **schedule})
    world.read_at_start = new_file
    return world


def assert_left_stopped(world):
    end = world.run()
    ending = ending_of(world.lines.lines)
    assert (end.status, ending.code) == (5, LOSES_DATA)
    assert "`log.retention.hours=720` is gone" in ending.sentence
    assert list(ending.commands) == [world.hosts[0].start_by_hand]
    assert len(world.stops) == 1 and len(world.servers[0].lives) == 1  # even 10 minutes later


def assert_must_be_stopped(world):
    end = world.run()
    ending = ending_of(world.lines.lines)
    assert (end.status, ending.code) == (5, LOSES_DATA)
    assert "partitions (TOPIC-0 and so on) out of /data/1" in ending.sentence
    assert list(ending.commands) == [world.hosts[0].stop_by_hand]
    assert len(world.stops) == 1 and world.elections == []
    assert "resume 1,2,3" in "".join(world.lines.lines)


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
    assert "DELETED in topic topic." in world.lines_with("restart-loses-data")[0]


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
    world = FileWorld(RETENTION, DEFAULT)
    assert world.run().status == 0
    (warning,) = world.lines.errors
    assert "DELETED" in warning


def test_edit_is_not_called_unplanned_if_the_plan_could_not_compare():
    world = FileWorld({"num.io.threads": "3"}, {"num.io.threads": "6"})
    world.can_read_file = False
    assert (world.run().status, world.lines.errors) == (0, [])
    assert "started with 1 changed setting: num.io.threads 3 -> 6" in "".join(world.lines.lines)


@pytest.mark.parametrize("new_file", [WITHOUT_LINE, SAMPLE], ids=["gone", "sample file"])
@pytest.mark.parametrize(
    "schedule",
    [
        {},
        {"post_stop": Job(5, on_host=True, raises=True)},
        {"post_stop": Job(5)},
        {"signals": (Signal(1, 2.0, signal.SIGINT),)},
    ],
    ids=["command", "failed command", "task", "Ctrl-C"],
)
def test_broker_is_left_stopped_if_an_upgrade_loses_a_line(new_file, schedule):
    assert_left_stopped(upgraded(new_file, **schedule))


def test_host_is_not_rebooted_if_an_upgrade_loses_a_line():
    world = upgraded(WITHOUT_LINE)
    reboot = CommandOnHost("--reboot", "reboot")
    world.tasks = replace(world.tasks, post_stop=(*world.tasks.post_stop, reboot))
    assert_left_stopped(world)
    assert world.machines[0].boots == 0 and "`reboot`" not in "".join(world.lines.lines)


def test_check_before_the_start_is_repeated_if_it_gets_no_response():
    world = upgraded(WITHOUT_LINE)
    machine = world.machines[0]
    run = machine.run

    def lose_first_check(server, command, script):
        if command == "sh -s stopped_configuration":
            machine.unheard.add(server)
            machine.run = run
        return run(server, command, script)

    machine.run = lose_first_check
    assert_left_stopped(world)
    assert machine.run is run


def test_next_run_does_not_advise_a_start_that_loses_data():
    world = upgraded(WITHOUT_LINE)
    world.run()
    (advice,) = marker.describe_left_down(marker.read(world.lock.note), lambda _node: "start")
    assert "LOST DATA" in advice


def test_broker_that_a_package_has_started_must_be_stopped():
    world = upgraded(WITHOUT_LINE)
    end_task = world.end_task
    world.end_task = lambda server, job: (end_task(server, job), server.launch())
    assert_must_be_stopped(world)
    assert world.starts == []


@pytest.mark.parametrize("new_file", [WITHOUT_LINE, SAMPLE], ids=["gone", "sample file"])
@pytest.mark.parametrize(
    "schedule",
    [{}, {"post_stop": Job(5, on_host=True, raises=True)}, {"signals": (Signal(1, 2.0),)}],
    ids=["command", "failed command", "signal"],
)
def test_lost_line_on_an_unchecked_host_is_found_after_the_restart(new_file, schedule):
    world = upgraded(new_file, **schedule)
    world.can_read_file = False
    assert_must_be_stopped(world)


def test_broker_that_comes_back_after_the_limit_is_checked_too():
    natures = (Nature(registers=80), Nature(), Nature(recovers=200), Nature())
    world = upgraded(WITHOUT_LINE, natures=natures, copies=2, together=2)
    world.can_read_file = False
    assert world.run().status == 5
    sentence = ending_of(world.lines.lines).sentence
    assert all(f"`{world.hosts[place].stop_by_hand}`" in sentence for place in (0, 2))
    assert "/data/1" in sentence and "/data/3" in sentence


def test_report_of_an_earlier_run_does_not_advise_a_start_that_loses_data(tmp_path):
    world = upgraded(WITHOUT_LINE)
    world.run()
    path = tmp_path / "report.json"
    path.write_text(json.dumps(document(RUN, world.roll.progress, Outcome(5, "", LOSES_DATA))))
    assert "LOST DATA" in ReportFile(str(path), RUN, print).take_over(path)


def test_guard_does_not_start_a_broker_that_the_operator_has_had_to_stop():
    world = upgraded(WITHOUT_LINE)
    world.can_read_file = False
    leave = world.leave
    world.leave = lambda: (leave(), world.servers[0].terminate())
    assert 1 not in world.run().settled


def test_failed_read_after_the_restart_is_retried():
    world = upgraded(WITHOUT_LINE, plan_size=1)
    world.can_read_file = False
    world.fail_settings_requests({2, 3})
    assert world.run().status == 5


@pytest.mark.parametrize("reboot", [None, Job(20, boots=True)], ids=["no task", "reboot"])
def test_lone_edit_to_the_default_finishes_on_an_unchecked_host(reboot):
    world = FileWorld(RETENTION, DEFAULT, post_stop=reboot)
    world.after_preflight = lambda: setattr(
        world.roll, "settings", replace(world.roll.settings, reboot=bool(reboot))
    )
    world.can_read_file = False
    status, printed = world.run_quietly()
    assert status == 0 and "DELETED" in printed


def test_planned_default_survives_an_upgrade_that_removes_another_line():
    other = {"inter.broker.protocol.version": "3.6"}
    world = FileWorld(RETENTION | other, DEFAULT | other, post_stop=UPGRADE)
    world.read_at_start = DEFAULT
    assert world.run().status == 0


@pytest.mark.parametrize("can_read_file", [True, False], ids=["checked", "unchecked"])
@pytest.mark.parametrize("post_stop", [UPGRADE, None], ids=["by a task", "by the start"])
def test_lone_edit_to_the_default_finishes_at_any_moment(post_stop, can_read_file):
    world = upgraded(EDITED | DEFAULT, post_stop=post_stop)
    world.can_read_file = can_read_file
    status, printed = world.run_quietly()
    assert status == 0 and "DELETED" in printed


def test_sample_file_is_refused_although_no_line_is_gone():
    world = FileWorld(EDITED, SAMPLE)
    with pytest.raises(Refused):
        world.make_roll()
    assert "Restore the whole file" in world.lines_with(LOSES_DATA)[0]


def test_replaced_file_is_reported_with_its_other_harmful_changes():
    secure = {"min.insync.replicas": "2", "authorizer.class.name": "Authorizer", "a.b": "c"}
    world = FileWorld(EDITED | secure, EDITED | DEFAULT)
    with pytest.raises(Refused):
        world.make_roll()
    line = world.lines_with(LOSES_DATA)[0]
    assert "3 lines are gone" in line and "Restore the whole file" in line
    assert [name for name in secure if name in line] == list(secure)[:2]


def test_file_that_may_be_the_old_one_is_not_called_unchanged():
    world = FileWorld(RETENTION, RETENTION)
    for machine in world.machines:
        respond = machine._configuration
        machine._configuration = lambda *query, respond=respond: ["uncertain yes", *respond(*query)]
    world.make_roll()
    printed = "".join(world.lines.lines)
    assert "partly checked" in printed and "no setting of" not in printed


def test_default_in_a_file_that_lost_other_lines_is_refused():
    with pytest.raises(Refused):
        FileWorld(RETENTION | {"num.io.threads": "3"}, DEFAULT).make_roll()


def test_lone_edit_after_the_preflight_is_not_blamed_on_the_upgrade():
    world = FileWorld(RETENTION, RETENTION, post_stop=UPGRADE)
    world.after_preflight = lambda: setattr(world, "in_file", DEFAULT)
    assert world.run().status == 0


def test_internal_error_in_the_same_batch_does_not_start_a_broker_that_was_left_stopped():
    world = upgraded(WITHOUT_LINE, natures=(Nature(),) * 4, copies=2, together=2)
    world.hosts[2].read_stopped_configuration = raising(ZeroDivisionError())
    assert world.run().status == 5
    assert len(world.servers[0].lives) == 1


def test_check_on_the_host_gets_a_second_attempt_before_the_stop():
    world = FileWorld(RETENTION, RETENTION, plan_size=1)
    files = iter([None, {}])
    world.after_preflight = lambda: setattr(world, "file_of", lambda _server: next(files, {}))
    assert world.run().status == 3 and world.stops == []


def test_setting_is_not_called_dropped_if_the_version_stays():
    name = "leader.replication.throttled.rate"
    world = FileWorld({name: "5"}, {})
    for host, ready in zip(world.hosts, world.ready, strict=True):
        found = replace(ready, settings=NextSettings(unknown=frozenset({name})))
        host.preflight = lambda _jvm, found=found: found
    assert world.make_roll().progress.records[0].changes == ()


def test_request_that_lacks_an_acl_is_not_repeated():
    world = FileWorld(RETENTION, RETENTION, plan_size=1)
    sent = []
    world.registry.running_settings = lambda node: (sent.append(node), raising(RegistryDenied())())
    assert (world.run().status, sent) == (0, [1])


def test_upgrade_that_keeps_the_file_prints_no_warning():
    world = upgraded(EDITED)
    assert (world.run().status, world.lines.errors) == (0, [])


def test_timeout_in_the_preflight_is_retried():
    world = FileWorld(RETENTION, {}, plan_size=1)
    world.fail_settings_requests({1})
    with pytest.raises(Refused):
        world.make_roll()


def test_settings_that_the_preflight_could_not_read_are_read_before_the_stop():
    world = FileWorld(RETENTION, {}, plan_size=1)
    world.fail_settings_requests({1, 2, 3})
    assert world.run().status == 3
    assert world.stops == [] and world.lines_with(LOSES_DATA)


@pytest.mark.parametrize("failing", [range(1, 100), range(2, 100)], ids=["always", "afterwards"])
def test_unreadable_settings_warn_under_quiet(failing):
    world = FileWorld(RETENTION, RETENTION, plan_size=1)
    world.fail_settings_requests(failing)
    status, printed = world.run_quietly()
    assert status == 0 and "timed out" in printed


def test_host_check_that_fails_before_the_stop_warns_under_quiet():
    world = FileWorld(RETENTION, RETENTION, plan_size=1)
    world.after_preflight = lambda: setattr(world, "can_read_file", False)
    status, printed = world.run_quietly()
    assert status == 0 and "[configuration-unchecked]" in printed


def test_lost_authorizer_warns_under_quiet():
    status, printed = FileWorld({"authorizer.class.name": "Authorizer"}, {}).run_quietly()
    assert status == 0 and "NO LONGER BE ENFORCED" in printed


def test_failed_settings_request_is_reported_as_not_compared():
    world = FileWorld(RETENTION, RETENTION)
    world.registry.running_settings = raising(RegistryDenied("an ACL is missing"))
    assert world.run().status == 0
    (line,) = world.lines_with("setting-changes")
    assert (
        "brokers 1-3 were not compared, so lost lines are not detected: an ACL is missing" in line
    )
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
