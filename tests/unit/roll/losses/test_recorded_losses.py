"""Later runs remember a broker that was left stopped because its file had lost a line."""

import subprocess
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused, RegistryUnavailable
from kafka_rolling_restart.model.changes import DynamicSetting
from kafka_rolling_restart.roll import marker
from kafka_rolling_restart.task import Tasks
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Schedule
from tests.support.readers.last_lines import steps_of_error
from tests.support.samples.properties_files import KAFKA_SAMPLE_FILE, OPERATOR_FILE
from tests.support.worlds.file_world import FILE_WITHOUT_RETENTION, LOSES_DATA, UPGRADE
from tests.support.worlds.schedules import HEALTHY_BROKER
from tests.support.worlds.single_restart import raising

SHORT_RUN = ("--check-count=2", "--check-interval=6", "--unhealthy-time-limit=60")
UPGRADE_RUN = (*SHORT_RUN, "--while-stopped=upgrade", "--elect-preferred-leaders")
RETENTION_MS = "log.retention.ms"
MARKER_OF_1_3 = (
    '[{"id": 1, "host": "n1", "role": "broker", "at": "2026-12-26T12:00:00+00:00", '
    '"by": "bob on ops2, pid 8", "loses_data": true}]'
)


class WorldWithRecordedLoss(CliWorld):
    """Three brokers after a run whose upgrade installed ``new_file`` and left broker 1 stopped."""

    def __init__(self, new_file=FILE_WITHOUT_RETENTION, old_file=OPERATOR_FILE, topics=None):
        self.files = {}
        self._old_file = old_file
        super().__init__(Schedule(brokers=(HEALTHY_BROKER,) * 3, post_stop=UPGRADE))
        if topics:
            self.registry.topic_settings = lambda _names: topics
        self.on_task_finished = lambda server, _task: self.files.update({server.id: new_file})
        assert self.run_cli(*UPGRADE_RUN).exit_code == ExitStatus.BROKER_DOWN
        self.tasks = Tasks()
        self.registry.elect_preferred = raising(AssertionError("an election"))

    def file_of(self, server):
        return self.files.get(server.id, self._old_file)

    settings_of = file_of  # No test changes the file of a running broker.

    def start_broker_1_with(self, file):
        self.files[1] = file
        self.restart_by_hand(1)

    def run_expecting_refusal(self, *arguments):
        original_marker = self.lock.marker
        with pytest.raises(Refused) as raised:
            self.run_cli(*arguments)
        assert raised.value.code == LOSES_DATA
        assert len(self.stops) == 1
        assert self.lock.marker == original_marker
        return raised.value


@pytest.mark.parametrize(
    "new_file", [FILE_WITHOUT_RETENTION, KAFKA_SAMPLE_FILE], ids=["gone", "sample file"]
)
def test_retry_is_refused_after_something_has_started_the_broker(new_file):
    """An earlier run left broker 1 stopped because ``new_file`` lacks log.retention.hours=720.

    The broker is then started with that same file, so it is losing data. Every later run is refused
    with the recovery steps.
    """
    world = WorldWithRecordedLoss(new_file)
    world.start_broker_1_with(new_file)
    for arguments in (UPGRADE_RUN, (*SHORT_RUN, "--dry-run"), (*SHORT_RUN, "--broker-ids=2")):
        error = world.run_expecting_refusal(*arguments)
        assert "is LOSING DATA" in str(error)
        assert "--no-configuration-check" in str(error)
        stop_step, restore_step, _copy_step, move_step, start_step = steps_of_error(error)
        assert stop_step.endswith("NOW: service kafka stop")
        assert start_step.endswith("service kafka start")
        assert "log.retention.hours=720" in restore_step
        assert new_file["log.dirs"] in move_step


def test_recorded_loss_survives_a_start_with_the_sample_file():
    """An earlier run recorded that broker 1 lost log.retention.hours=720.

    The broker now starts with Kafka's sample file, which sets the default retention. That does not
    restore the lost value, so the next run is refused.
    """
    world = WorldWithRecordedLoss()
    world.start_broker_1_with(KAFKA_SAMPLE_FILE)
    world.run_expecting_refusal(*SHORT_RUN)


def test_recorded_loss_survives_a_replaced_file_that_spells_out_the_default():
    """An upgrade resets log.cleanup.policy to its default, "delete", and removes another line.

    The new file has a line for the policy, but that line caused the loss. Starting the broker with
    that file therefore does not clear the record.
    """
    old_file = OPERATOR_FILE | {"log.cleanup.policy": "compact", "min.insync.replicas": "2"}
    new_file = OPERATOR_FILE | {"log.cleanup.policy": "delete"}
    world = WorldWithRecordedLoss(new_file, old_file)
    world.start_broker_1_with(new_file)

    assert "If you intend the change, restore the file first" in str(
        world.run_expecting_refusal(*UPGRADE_RUN)
    )

    # Restoring the old file clears the record.
    world.start_broker_1_with(old_file)
    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
    assert world.lock.marker == ""


def test_nothing_else_advises_a_start_while_the_broker_is_down():
    """An earlier run left broker 1 stopped because it lost its retention line.

    Later runs are refused with the recovery steps, and print no other advice.
    """
    world = WorldWithRecordedLoss()
    for arguments in (SHORT_RUN, (*SHORT_RUN, "--broker-ids=1,2,3")):
        error = world.run_expecting_refusal(*arguments)
        assert "is not in the cluster" in str(error)
        # The two steps that rescue data only apply if the broker has run without the line.
        assert "skip the next two" in steps_of_error(error)[2]
        assert world.output == ""


@pytest.mark.parametrize(
    "file",
    [
        OPERATOR_FILE,
        FILE_WITHOUT_RETENTION | {RETENTION_MS: "604800000"},
        OPERATOR_FILE | {"log.retention.hours": "500"},
    ],
    ids=["restored", "intended", "edited"],
)
def test_recorded_loss_is_cleared_when_the_broker_runs_with_a_line_for_that_setting(file):
    """An earlier run recorded that broker 1 lost log.retention.hours=720.

    The operator restores that line, confirms the default with log.retention.ms, or chooses a new
    value. In each case, the next run clears the record.
    """
    world = WorldWithRecordedLoss()
    world.start_broker_1_with(file)

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
    assert world.lock.marker == ""
    assert world.console.errors == []


def test_recorded_loss_is_cleared_under_a_dynamic_override():
    """An earlier run recorded that broker 1 lost its retention line, which is still missing.

    A cluster-wide dynamic setting now makes retention unlimited (-1), so no data is at risk.
    """
    world = WorldWithRecordedLoss()
    world.start_broker_1_with(FILE_WITHOUT_RETENTION)
    read_settings = world.registry.running_settings
    override = {RETENTION_MS: DynamicSetting(RETENTION_MS, "-1", is_cluster_wide=True)}
    world.registry.running_settings = lambda node: replace(
        read_settings(node), overridden_by=override
    )

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
    assert world.lock.marker == ""


def test_recorded_loss_is_cleared_when_the_broker_has_been_removed():
    world = WorldWithRecordedLoss()
    world.start_broker_1_with(OPERATOR_FILE)
    # Point the recorded loss at a broker that is not in the cluster.
    world.lock.marker = world.lock.marker.replace('"id": 1,', '"id": 9,')

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
    assert world.lock.marker == ""


def test_unreadable_settings_do_not_clear_the_recorded_loss():
    """An earlier run recorded that broker 1 lost its retention line, which is now restored.

    The next run cannot read the broker's settings to verify that, so it is refused.
    """
    world = WorldWithRecordedLoss()
    world.start_broker_1_with(OPERATOR_FILE)
    world.registry.running_settings = raising(RegistryUnavailable("timed out"))

    assert "timed out" in str(world.run_expecting_refusal(*SHORT_RUN))


def test_recorded_loss_is_found_if_the_first_read_of_the_marker_fails():
    """An earlier run recorded that broker 1 lost its retention line, which is still missing.

    The next run retries its failed read of the marker, finds that record, and is refused.
    """
    world = WorldWithRecordedLoss()
    world.start_broker_1_with(FILE_WITHOUT_RETENTION)
    read_marker = world.registry.read_marker

    def fail_once():
        world.registry.read_marker = read_marker
        raise RegistryUnavailable("timed out")

    world.registry.read_marker = fail_once
    world.run_expecting_refusal(*SHORT_RUN)


def test_no_configuration_check_goes_ahead_and_keeps_the_record():
    world = WorldWithRecordedLoss()
    world.start_broker_1_with(FILE_WITHOUT_RETENTION)

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2", "--no-configuration-check").exit_code == 0
    assert LOSES_DATA in world.output
    assert [record.node.id for record in marker.read(world.lock.marker)] == [1]


def test_marker_of_version_1_3_refuses_until_the_broker_is_back():
    """Version 1.3 of this tool recorded that broker 1 lost a line, but not which line.

    A run is refused while the broker is down. Once the broker is back, the next run reports that it
    cannot verify the fix, and clears the marker.
    """
    world = WorldWithRecordedLoss()
    world.lock.marker = MARKER_OF_1_3
    world.run_expecting_refusal(*SHORT_RUN)
    world.start_broker_1_with(OPERATOR_FILE)

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
    assert "this run cannot tell" in world.output
    assert world.lock.marker == ""


def test_recorded_loss_lasts_until_every_lost_line_is_back():
    """An upgrade installed Kafka's sample file, which reset both log.dirs and the retention.

    The operator restores only log.dirs. The retention is still wrong, so the next run is refused.
    """
    world = WorldWithRecordedLoss(KAFKA_SAMPLE_FILE)
    world.start_broker_1_with(KAFKA_SAMPLE_FILE | {"log.dirs": OPERATOR_FILE["log.dirs"]})
    assert "is LOSING DATA" in str(world.run_expecting_refusal(*SHORT_RUN))


def test_command_of_two_lines_still_works_as_printed_in_a_step():
    error = WorldWithRecordedLoss().run_expecting_refusal(
        *SHORT_RUN, "--start-command=echo first\necho second"
    )
    command = steps_of_error(error)[-1].partition("(n1): ")[2]

    assert "\n" not in command
    assert subprocess.check_output(["sh", "-c", command], text=True) == "first\nsecond\n"


def test_marker_of_version_1_4_refuses_until_the_line_is_back():
    """Version 1.4 of this tool recorded in the marker that broker 1 lost its retention line.

    Later runs are refused until the broker runs with that line again.
    """
    world = WorldWithRecordedLoss()
    world.lock.marker = MARKER_OF_1_3.replace(
        "}]",
        ', "lost": {"lines": [["log.retention.hours=720", "", "log.retention.ms=604800000"]], '
        '"replaced": false, "path": "", "topics": "topic orders", "log_dirs": ["/data/1"], '
        '"has_run": false}}]',
    )
    world.start_broker_1_with(FILE_WITHOUT_RETENTION)

    assert "in topic orders." in "".join(steps_of_error(world.run_expecting_refusal(*SHORT_RUN)))

    world.start_broker_1_with(OPERATOR_FILE)
    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0


def test_topics_that_do_not_fit_into_the_marker_are_described():
    topics = {f"orders-of-the-european-region-{number}": {} for number in range(150)}
    world = WorldWithRecordedLoss(topics=topics)
    world.start_broker_1_with(FILE_WITHOUT_RETENTION)

    steps = "".join(steps_of_error(world.run_expecting_refusal(*SHORT_RUN)))

    assert "in every topic without its own retention.ms, except " in steps


@pytest.mark.parametrize(
    ("line", "topic_setting"),
    [("log.retention.hours=720", "retention.ms"), ("log.cleanup.policy=compact", "cleanup.policy")],
)
def test_topics_that_version_1_5_0_left_out_of_the_marker_are_described(line, topic_setting):
    text = MARKER_OF_1_3.replace(
        "}]",
        f', "lost": {{"lines": [["{line}", "", ""]], '
        '"topics": "the topics that the earlier run listed in its output"}}]',
    )

    (record,) = marker.read(text)

    assert record.loss.topics.startswith(f"every topic without its own {topic_setting}")


def test_record_of_the_line_for_tiered_storage_ends_once_no_topic_is_tiered():
    topics = {"tiered": {"remote.storage.enable": "true"}}
    old_file = {**OPERATOR_FILE, "remote.log.storage.system.enable": "true"}
    world = WorldWithRecordedLoss(OPERATOR_FILE, old_file, topics)
    world.start_broker_1_with(OPERATOR_FILE)
    world.run_expecting_refusal(*SHORT_RUN)

    topics.clear()

    assert world.run_cli(*SHORT_RUN, "--broker-ids=2").exit_code == 0
