"""No record may be lost to dynamic settings that a start discards (KAFKA-20890)."""

import time

from tests.support.clusters.lab_edits import edit, set_dynamic
from tests.support.clusters.old_records import (
    ARGUMENTS,
    LOSES_DATA,
    RECORDS,
    RETENTION_WAIT_S,
    assert_nothing_is_lost,
    count_records_after_election,
    produce_old_records,
)

from .command import ExitCode
from .daemon import wait_for
from .kraft import KraftLab

FETCHERS = "num.replica.fetchers"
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
    assert "has DISCARDED" not in result.stderr
    time.sleep(RETENTION_WAIT_S / 2)
    assert count_records_after_election(lab) == RECORDS
