"""Later runs remember a broker that was left stopped because its file had lost a line."""

import subprocess
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import Refused, RegistryUnavailable
from kafka_rolling_restart.model.changes import DynamicSetting
from kafka_rolling_restart.roll import marker
from kafka_rolling_restart.task import Tasks
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule
from tests.support.samples.properties_files import KAFKA_SAMPLE_FILE, OPERATOR_FILE
from tests.support.worlds.file_world import FILE_WITHOUT_RETENTION, LOSES_DATA, UPGRADE
from tests.support.worlds.single_restart import raising

RUN = ("--check-count=2", "--check-interval=6", "--unhealthy-time-limit=60")
UPGRADE_RUN = (*RUN, "--while-stopped=upgrade", "--elect-preferred-leaders")
MS = "log.retention.ms"
MARKER_OF_1_3 = (
    '[{"id": 1, "host": "n1", "role": "broker", "at": "2026-12-26T12:00:00+00:00", '
    '"by": "bob on ops2, pid 8", "loses_data": true}]'
)


class Cluster(CliWorld):
    """Three brokers. The first run's upgrade has installed ``new_file`` for broker 1."""

    def __init__(self, new_file=FILE_WITHOUT_RETENTION, old_file=OPERATOR_FILE):
        self.files = {}
        self._old_file = old_file
        super().__init__(Schedule(brokers=(BrokerBehaviour(),) * 3, post_stop=UPGRADE))
        self.on_task_finished = lambda server, _job: self.files.update({server.id: new_file})
        assert self.run_cli(*UPGRADE_RUN).exit_code == 5
        self.tasks = Tasks()
        self.registry.elect_preferred = raising(AssertionError("an election"))

    def file_of(self, server):
        return self.files.get(server.id, self._old_file)

    settings_of = file_of  # no test changes the file of a running broker

    def start_with(self, file):
        self.files[1] = file
        self.restart_by_hand(1)

    def refusal(self, *words):
        note = self.lock.marker
        with pytest.raises(Refused) as caught:
            self.run_cli(*words)
        assert caught.value.code == LOSES_DATA
        assert len(self.stops) == 1 and self.lock.marker == note
        return caught.value

    @property
    def printed(self):
        return "".join(self.console.lines)


@pytest.mark.parametrize(
    "new_file", [FILE_WITHOUT_RETENTION, KAFKA_SAMPLE_FILE], ids=["gone", "sample file"]
)
def test_retry_is_refused_after_something_has_started_the_broker(new_file):
    cluster = Cluster(new_file)
    cluster.start_with(new_file)
    for words in (UPGRADE_RUN, (*RUN, "--dry-run"), (*RUN, "--broker-ids=2")):
        error = cluster.refusal(*words)
        assert "is LOSING DATA" in str(error) and "--no-configuration-check" in str(error)
        stop, restore, _copy, move, start = error.steps
        assert stop.endswith("NOW: service kafka stop") and start.endswith("service kafka start")
        assert "log.retention.hours=720" in restore and new_file["log.dirs"] in move


def test_record_survives_a_start_with_the_sample_file():
    cluster = Cluster()
    cluster.start_with(KAFKA_SAMPLE_FILE)
    cluster.refusal(*RUN)


def test_record_survives_a_replaced_file_that_spells_out_the_default():
    old_file = OPERATOR_FILE | {"log.cleanup.policy": "compact", "min.insync.replicas": "2"}
    new_file = OPERATOR_FILE | {"log.cleanup.policy": "delete"}
    cluster = Cluster(new_file, old_file)
    cluster.start_with(new_file)
    assert "If you intend the change, restore the file first" in str(cluster.refusal(*UPGRADE_RUN))

    cluster.start_with(old_file)
    assert cluster.run_cli(*RUN, "--broker-ids=2").exit_code == 0
    assert cluster.lock.marker == ""


def test_nothing_else_advises_a_start_while_the_broker_is_down():
    cluster = Cluster()
    for words in (RUN, (*RUN, "--broker-ids=1,2,3")):
        error = cluster.refusal(*words)
        assert "is not in the cluster" in str(error) and "skip the next two" in error.steps[2]
        assert cluster.printed == ""


@pytest.mark.parametrize(
    "file",
    [
        OPERATOR_FILE,
        FILE_WITHOUT_RETENTION | {MS: "604800000"},
        OPERATOR_FILE | {"log.retention.hours": "500"},
    ],
    ids=["restored", "intended", "edited"],
)
def test_record_ends_when_the_broker_runs_with_a_line_for_that_setting(file):
    cluster = Cluster()
    cluster.start_with(file)
    assert cluster.run_cli(*RUN, "--broker-ids=2").exit_code == 0
    assert cluster.lock.marker == "" and cluster.console.errors == []


def test_record_ends_under_a_dynamic_override():
    cluster = Cluster()
    cluster.start_with(FILE_WITHOUT_RETENTION)
    request = cluster.registry.running_settings
    override = {MS: DynamicSetting(MS, "-1", is_cluster_wide=True)}
    cluster.registry.running_settings = lambda node: replace(request(node), overridden_by=override)
    assert cluster.run_cli(*RUN, "--broker-ids=2").exit_code == 0
    assert cluster.lock.marker == ""


def test_record_ends_when_the_broker_has_been_removed():
    cluster = Cluster()
    cluster.start_with(OPERATOR_FILE)
    cluster.lock.marker = cluster.lock.marker.replace('"id": 1,', '"id": 9,')
    assert cluster.run_cli(*RUN, "--broker-ids=2").exit_code == 0
    assert cluster.lock.marker == ""


def test_unreadable_settings_do_not_end_the_record():
    cluster = Cluster()
    cluster.start_with(OPERATOR_FILE)
    cluster.registry.running_settings = raising(RegistryUnavailable("timed out"))
    assert "timed out" in str(cluster.refusal(*RUN))


def test_record_is_found_if_the_first_read_of_the_marker_fails():
    cluster = Cluster()
    cluster.start_with(FILE_WITHOUT_RETENTION)
    read = cluster.registry.read_marker

    def fail_once():
        cluster.registry.read_marker = read
        raise RegistryUnavailable("timed out")

    cluster.registry.read_marker = fail_once
    cluster.refusal(*RUN)


def test_no_configuration_check_goes_ahead_and_keeps_the_record():
    cluster = Cluster()
    cluster.start_with(FILE_WITHOUT_RETENTION)
    assert cluster.run_cli(*RUN, "--broker-ids=2", "--no-configuration-check").exit_code == 0
    assert LOSES_DATA in cluster.printed
    assert [record.node.id for record in marker.read(cluster.lock.marker)] == [1]


def test_marker_of_version_1_3_refuses_until_the_broker_is_back():
    cluster = Cluster()
    cluster.lock.marker = MARKER_OF_1_3
    cluster.refusal(*RUN)
    cluster.start_with(OPERATOR_FILE)
    assert cluster.run_cli(*RUN, "--broker-ids=2").exit_code == 0
    assert "this run cannot tell" in cluster.printed and cluster.lock.marker == ""


def test_record_lasts_until_every_lost_line_is_back():
    cluster = Cluster(KAFKA_SAMPLE_FILE)
    cluster.start_with(KAFKA_SAMPLE_FILE | {"log.dirs": OPERATOR_FILE["log.dirs"]})
    assert "is LOSING DATA" in str(cluster.refusal(*RUN))


def test_command_of_two_lines_still_works_as_printed_in_a_step():
    refusal = Cluster().refusal(*RUN, "--start-command=echo first\necho second")
    command = refusal.steps[-1].partition("(n1): ")[2]
    assert "\n" not in command
    assert subprocess.check_output(["sh", "-c", command], text=True) == "first\nsecond\n"


def test_marker_of_version_1_4_refuses_until_the_line_is_back():
    cluster = Cluster()
    cluster.lock.marker = MARKER_OF_1_3.replace(
        "}]",
        ', "lost": {"lines": [["log.retention.hours=720", "", "log.retention.ms=604800000"]], '
        '"replaced": false, "path": "", "topics": "topic orders", "log_dirs": ["/data/1"], '
        '"has_run": false}}]',
    )
    cluster.start_with(FILE_WITHOUT_RETENTION)
    assert "in topic orders." in "".join(cluster.refusal(*RUN).steps)
    cluster.start_with(OPERATOR_FILE)
    assert cluster.run_cli(*RUN, "--broker-ids=2").exit_code == 0
