"""A start that discards dynamic settings must lose no record, and stop the roll (KAFKA-20890)."""

import re
import shutil
import time

import pytest

from tests.support.clusters.lab_edits import (
    edit,
    follow_restart_steps,
    run,
    set_dynamic,
    set_many_dynamic_settings,
)
from tests.support.clusters.old_records import (
    ARGUMENTS,
    LOSES_DATA,
    RECORDS,
    RETENTION_WAIT_S,
    assert_nothing_is_lost,
    count_records_after_election,
    follow_recovery_steps,
    produce_old_records,
)
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode, confirm_printed_command
from .daemon import wait_for
from .kafka_tools import run_kafka_tool
from .kraft import KraftLab

FETCHERS = "num.replica.fetchers"
BROKEN = "configuration-broken"
KEY_STORE = "listener.name.sasl_ssl.ssl.keystore.location"
THROTTLE = "leader.replication.throttled.rate"
THIRTY_DAYS = {"log.retention.ms": "2592000000"}


class SnapshotLab(KraftLab):
    """The brokers write a metadata snapshot every few seconds, instead of every hour."""

    def _settings_of(self, node, roles):
        return super()._settings_of(node, roles) | {"metadata.log.max.snapshot.interval.ms": 2000}


def with_raised_fetchers(lab):
    """Keep records for 30 days, and raise the fetchers in the steps that Kafka demands."""
    set_dynamic(lab, THIRTY_DAYS | {FETCHERS: "2"})
    set_dynamic(lab, {FETCHERS: "4"})
    produce_old_records(lab)
    return lab


def test_roll_is_refused_until_the_file_has_the_dynamic_thread_count(boot):
    lab = with_raised_fetchers(boot(KraftLab, version="3.9", controllers=1))
    pids = lab.pids()

    refused = lab.run(*ARGUMENTS, timeout=300)

    print(refused.output)
    assert refused.exit_code == ExitCode.REFUSED
    assert f"[{LOSES_DATA}]" in refused.stderr
    assert f"Write {FETCHERS}=4 into" in refused.stderr
    assert lab.pids() == pids

    edit(lab.hosts, "", f"{FETCHERS}=4\n")
    result = lab.run(*ARGUMENTS, timeout=300)
    assert result.exit_code == 0, result.output
    assert "DISCARD" not in result.output
    time.sleep(RETENTION_WAIT_S / 2)
    assert count_records_after_election(lab) == RECORDS


def test_broker_that_discards_its_retention_is_stopped_and_the_steps_keep_every_record(
    boot, tmp_path
):
    """Kafka 4.1 keeps the settings only if a snapshot has them, so the plan cannot refuse it."""
    lab = with_raised_fetchers(boot(KraftLab, version="4.1", controllers=1))

    result = lab.run(*ARGUMENTS, timeout=300)

    later_run = lab.run(*ARGUMENTS, "--dry-run")
    print(later_run.output)
    assert_nothing_is_lost(lab, result, tmp_path)
    assert "may DISCARD" in result.stderr
    assert (later_run.exit_code, later_run.code) == (ExitCode.REFUSED, LOSES_DATA)
    assert f"Write {FETCHERS}=4 into" in later_run.stderr
    repaired = lab.run(*ARGUMENTS, "--dry-run")
    assert repaired.exit_code == 0, repaired.output
    assert "has been resolved" in repaired.output


def test_roll_finishes_on_kafka_4_1_if_a_snapshot_has_the_settings(boot):
    lab = with_raised_fetchers(boot(SnapshotLab, version="4.1", controllers=1))
    metadata = lab.hosts[0].directory / "data" / "__cluster_metadata-0"
    earlier = set(metadata.glob("*.checkpoint"))
    wait_for("a new snapshot", lambda: bool(set(metadata.glob("*.checkpoint")) - earlier), 60)

    result = lab.run(*ARGUMENTS, "--broker-ids", "1", timeout=300)

    print(result.output)
    assert result.exit_code == 0
    assert "may DISCARD" in result.stderr
    assert "WITHOUT" not in result.stderr
    time.sleep(RETENTION_WAIT_S / 2)
    assert count_records_after_election(lab) == RECORDS


def test_discard_that_deletes_no_record_holds_later_runs_until_its_steps_are_followed(boot):
    lab = boot(KraftLab, version="4.1", controllers=1)
    set_dynamic(lab, {"message.max.bytes": "5000000", FETCHERS: "2"})
    set_dynamic(lab, {FETCHERS: "4"})
    pids = lab.pids()

    report = report_of(run(lab, AS_JSON, ExitCode.ENDED_EARLY))
    later = report_of(run(lab, f"{AS_JSON} --broker-ids 2,3", ExitCode.REFUSED))

    assert report.incidents == later.incidents == [(BROKEN, [1])]
    assert "message.max.bytes=5000000" in report.message
    assert [node for node, pid in lab.pids().items() if pid != pids[node]] == [1]
    fix = {f"Write {FETCHERS}=4 into": lambda: edit(lab.hosts, "", f"{FETCHERS}=4\n")}
    follow_restart_steps(lab, report, fix)
    assert "has been resolved" in run(lab, "--broker-ids 2").output


def test_key_store_that_is_gone_stops_the_roll_and_the_log_names_it(boot):
    lab = boot(KraftLab, version="3.9", controllers=1)
    host = lab.hosts[0]
    original = lab.authority.issue("broker-1", host.address)
    store = shutil.copy(original, host.directory / "dynamic.pem")
    set_dynamic(lab, {KEY_STORE: store}, broker_id=1)
    store.unlink()

    report = report_of(run(lab, AS_JSON, ExitCode.ENDED_EARLY))
    run(lab, "--broker-ids 2", ExitCode.REFUSED)

    assert report.incidents == [(BROKEN, [1])]
    assert KEY_STORE in report.message
    assert str(store) in host.log.read_text().partition("could not be applied")[2][:1000]
    follow_restart_steps(
        lab, report, {"could not be applied": lambda: shutil.copy(original, store)}
    )
    assert "has been resolved" in run(lab, "--started-before 9d").output


@pytest.mark.parametrize(
    ("version", "name", "steps"),
    [
        ("3.9", "listener.name.plaintext.num.network.threads", ["4", "8"]),
        ("4.1", "remote.log.reader.threads", ["20", "40"]),
    ],
)
def test_count_of_a_listener_or_of_tiered_storage_is_foreseen(boot, version, name, steps):
    lab = boot(KraftLab, version=version, controllers=1)
    for count in steps:
        set_dynamic(lab, {name: count}, broker_id=1)

    result = lab.run(*ARGUMENTS, "--broker-ids=1", "--dry-run")

    print(result.output)
    assert f"Write {name}={steps[-1]} into" in result.stderr
    edit(lab.hosts[:1], "", f"{name}={steps[-1]}\n")
    assert run(lab, "--broker-ids 1 --quiet").output == ""


@pytest.mark.parametrize("version", ["3.9", "4.4"])
def test_sound_roll_with_many_dynamic_settings_has_no_warning(boot, tmp_path, version):
    """The throttle is removed while the first broker is stopped."""
    lab = boot(KraftLab, version=version, controllers=1)
    set_many_dynamic_settings(lab)
    set_dynamic(lab, {THROTTLE: "100000000"})

    result = run_with_action_at_first_stop(lab, tmp_path, lambda: delete_dynamic(lab, [THROTTLE]))

    assert (result.exit_code, result.code, result.stderr) == (0, "done", ""), result.output


def delete_dynamic(lab, names, broker_id=None):
    """Delete them through broker 2, which also works while broker 1 is stopped."""
    entity = f"--entity-name {broker_id}" if broker_id else "--entity-default"
    run_kafka_tool(
        lab,
        f"kafka-configs.sh --bootstrap-server {lab.broker_list[1]} --alter --entity-type brokers "
        f"{entity} --delete-config {','.join(names)}",
    )
    time.sleep(2)  # let the brokers apply that


def run_with_action_at_first_stop(lab, tmp_path, action, *options):
    stopped, done = tmp_path / "stopped", tmp_path / "done"
    command = f"touch {stopped}; until test -e {done}; do sleep 1; done"
    roll = lab.launch(*ARGUMENTS[:-1], "--while-stopped", command, *options)
    wait_for("the first stop", stopped.exists, 120)
    action()
    done.touch()
    return roll.finish(300)


def test_roll_finishes_if_a_setting_of_a_listener_is_deleted_during_a_restart(boot, tmp_path):
    lab = boot(KraftLab, version="4.1", controllers=1)
    limit = {"listener.name.plaintext.max.connections": "4000"}
    set_dynamic(lab, limit)

    result = run_with_action_at_first_stop(lab, tmp_path, lambda: delete_dynamic(lab, limit))

    assert (result.exit_code, result.code, result.stderr) == (0, "done", ""), result.output


def test_printed_command_ends_the_record_of_a_key_store_that_was_deleted_after_the_repair(boot):
    lab = boot(KraftLab, version="4.1", controllers=1)
    host = lab.hosts[0]
    original = lab.authority.issue("broker-1", host.address)
    store = shutil.copy(original, host.directory / "dynamic.pem")
    set_dynamic(lab, {KEY_STORE: store, "message.max.bytes": "5000000"}, broker_id=1)
    store.unlink()
    report = report_of(run(lab, AS_JSON, ExitCode.ENDED_EARLY))
    repair = {"could not be applied": lambda: shutil.copy(original, store)}
    follow_restart_steps(lab, report, repair)
    delete_dynamic(lab, [KEY_STORE], broker_id=1)

    refused = report_of(run(lab, f"{AS_JSON} --started-before 9d", ExitCode.REFUSED))

    command = re.search("confirming the plan of `([^`]+)`", refused.message)[1]
    confirmed = confirm_printed_command(command, lab.env)
    assert confirmed.exit_code == 0, confirmed.output
    assert report_of(run(lab, f"{AS_JSON} --started-before 9d")).incidents == []


def test_broker_that_has_discarded_its_retention_by_hand_is_refused_and_no_record_is_lost(
    boot, tmp_path
):
    lab = with_raised_fetchers(boot(KraftLab, version="3.9", controllers=1))
    host = lab.hosts[0]
    host.restart()
    lab.wait_healthy()
    wait_for("deleted records", lambda: any(host.directory.glob("data/*/*.deleted")), 120)

    refused = lab.run(*ARGUMENTS, "--broker-ids=2,3", timeout=300)

    print(refused.output)
    assert (refused.exit_code, report_of(refused).incidents) == (3, [(LOSES_DATA, [1])])
    follow_recovery_steps(lab, refused, tmp_path)
    lab.wait_healthy()
    run(lab, "")
    assert count_records_after_election(lab) == RECORDS


def test_count_that_was_raised_since_the_last_snapshot_applies_after_the_next_one(boot):
    """A short interval between the snapshots stands in for the hour of the printed step."""
    lab = boot(SnapshotLab, version="4.1", controllers=1)
    host = lab.hosts[0]

    def wait_for_snapshot():
        metadata = host.directory / "data" / "__cluster_metadata-0"
        earlier = set(metadata.glob("*.checkpoint"))
        wait_for("a new snapshot", lambda: bool(set(metadata.glob("*.checkpoint")) - earlier), 180)

    def change_interval(old_ms, new_ms):
        edit([host], f"snapshot.interval.ms={old_ms}", f"snapshot.interval.ms={new_ms}")
        host.restart()
        lab.wait_healthy()

    def let_an_hour_pass():
        change_interval(3_600_000, 2000)
        wait_for_snapshot()

    set_dynamic(lab, {FETCHERS: "2"})
    wait_for_snapshot()
    change_interval(2000, 3_600_000)
    edit(lab.hosts, "", f"{FETCHERS}=8\n")
    for count in ("4", "8"):
        set_dynamic(lab, {FETCHERS: count})

    report = report_of(run(lab, f"{AS_JSON} --broker-ids 1", ExitCode.ENDED_EARLY))

    follow_restart_steps(lab, report, {"run for an hour": let_an_hour_pass})
    assert "has been resolved" in run(lab, "--started-before 9d").output
