"""The tool reports which settings a restart changes. These tests use real brokers."""

import json
import re
import time

import pytest
from kafka.admin import ConfigResource, ConfigResourceType

from tests.support.clusters.lab_edits import edit, run, set_dynamic
from tests.support.clusters.old_records import (
    RECORDS,
    count_records_after_election,
    produce_old_records,
)

from .cache import on_labs
from .kafka_tools import run_kafka_tool
from .kraft import KraftLab

RETENTION_CHECK_S = 3
ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")


def properties(host):
    return host.directory / "server.properties"


@pytest.fixture
def edit_properties(kraft_lab):
    """Return a function that replaces a text in the file of every broker, or appends one."""
    originals = {host: properties(host).read_text() for host in kraft_lab.hosts}
    for host in kraft_lab.hosts:
        host.service.reads_configuration = True

    def replace(old, new):
        for host in kraft_lab.hosts:
            text = properties(host).read_text()
            new_text = new.format(host=host.address)
            properties(host).write_text(text.replace(old, new_text) if old else text + new_text)

    yield replace
    for host, text in originals.items():
        properties(host).write_text(text)


def assert_nothing_differs(lab, *options):
    for host in lab.nodes:
        host.service.reads_configuration = True
    result = lab.run(*ARGUMENTS, "--dry-run", *options)
    assert result.exit_code == 0, result.output
    (line,) = [line for line in result.output.splitlines() if "[setting-changes]" in line]
    assert "no setting of brokers 1-3 differs" in line


@on_labs(
    "kraft_lab",
    {"version": "3.3", "combined": True},
    *({"version": version, "controllers": 1} for version in ("3.9", "4.1", "4.4")),
)
def test_unchanged_kraft_cluster_shows_no_difference(kraft_lab):
    """No properties file was edited since the brokers started. A dry run must report that no
    setting differs between the files and the running brokers."""
    assert_nothing_differs(kraft_lab)


@on_labs("lab", {"version": "2.8"}, {})
def test_unchanged_zookeeper_cluster_shows_no_difference(lab):
    """No properties file was edited since the brokers started, so a dry run must report that no
    setting differs. `{}` selects the lab's default Kafka version."""
    assert_nothing_differs(lab)


@on_labs("kraft_lab", {"version": "4.1", "controllers": 1})
class TestEdits:
    def test_plan_lists_every_edited_setting(self, kraft_lab, edit_properties, tmp_path):
        """The test edits six settings in each broker's properties file. The plan must list all six.
        An edit is "planned" if the restart will apply it, and has "no effect" otherwise."""
        with kraft_lab.admin() as admin:
            dynamic_config = {"message.max.bytes": "2000000"}
            resources = [
                ConfigResource(ConfigResourceType.BROKER, str(broker_id), dynamic_config)
                for broker_id in (1, 2, 3)
            ]
            admin.alter_configs(resources)
        edit_properties("min.insync.replicas=2", "min.insync.replicas=1")
        edit_properties("num.network.threads=2", "num.network.threads=6")
        edit_properties("\nnum.partitions=3", "\nnum.partitions=9\nnum.partitions=3")
        # An empty `old` appends the lines. `num.io.thread` is misspelled on purpose.
        edit_properties(old="", new="message.max.bytes=5000000\nnum.io.thread=8\n")
        edit_properties(old="", new="advertised.listeners=PLAINTEXT://{host}:9099\n")
        report = tmp_path / "report.json"
        result = kraft_lab.run(*ARGUMENTS, "--dry-run", "--report", str(report))
        assert result.exit_code == 0, result.output
        changes = json.loads(report.read_text())["brokers"][0]["changes"]
        # A dynamic setting overrides the file. This test set message.max.bytes dynamically, and
        # Kafka 4.1 does so itself for min.insync.replicas. num.partitions appears twice in the
        # file, and Kafka uses the last line, which has the old value.
        assert {change["name"]: change["status"] for change in changes} == {
            "advertised.listeners": "planned",
            "num.network.threads": "planned",
            "message.max.bytes": "no effect",
            "min.insync.replicas": "no effect",
            "num.io.thread": "no effect",
            "num.partitions": "no effect",
        }
        assert len(re.findall(r"on brokers 1-3: .*\[setting-changes\]", result.output)) == 6


class EagerRetentionLab(KraftLab):
    def _settings_of(self, node, roles):
        return super()._settings_of(node, roles) | {
            "log.initial.task.delay.ms": 0,
            "log.retention.check.interval.ms": RETENTION_CHECK_S * 1000,
        }


def test_command_for_an_overridden_retention_keeps_every_record_if_it_is_run_at_once(boot):
    """The brokers have started with Kafka's 7 days, and the records are 10 days old."""
    lab = boot(EagerRetentionLab, version="3.9", controllers=1)
    set_dynamic(lab, {"log.retention.ms": "2592000000"})
    produce_old_records(lab)
    edit(lab.hosts, "", "log.retention.hours=1440\n")
    pids = lab.pids()

    (command,) = re.findall(r"To change that: `(.*)`", run(lab, "--dry-run").output)
    run_kafka_tool(lab, command)
    time.sleep(RETENTION_CHECK_S * 3)

    assert count_records_after_election(lab) == RECORDS
    assert lab.pids() == pids
    assert "no effect" not in run(lab, "--dry-run").output


def warnings_about_min_isr_3(lab):
    """Return what a quiet dry run prints if the files raise min.insync.replicas from 2 to 3."""
    with lab.admin() as admin:
        topics = {
            "two-replicas": {"replication_factor": 2, "configs": {}},
            "own-value": {"replication_factor": 2, "configs": {"min.insync.replicas": "1"}},
        }
        admin.create_topics({name: {"num_partitions": 3, **topics[name]} for name in topics})
    lab.wait_healthy()
    for host in lab.hosts:
        host.service.reads_configuration = True
    assert lab.run(*ARGUMENTS, "--dry-run", "--quiet").output == ""

    for host in lab.hosts:
        properties(host).write_text(f"{properties(host).read_text()}min.insync.replicas=3\n")
    result = lab.run(*ARGUMENTS, "--dry-run", "--quiet")
    print(result.output)
    assert result.exit_code == 0
    assert "own-value" not in result.output
    return result.output.splitlines()


@on_labs("lab", {"version": "2.8"})
def test_higher_min_isr_blocks_a_topic_with_fewer_replicas_for_good(lab, lab_cache):
    lab_cache.discard_after_test()
    permanent, during_restarts = warnings_about_min_isr_3(lab)

    assert "PERMANENTLY" in permanent
    assert ": two-replicas. " in permanent
    assert ": lab. " in during_restarts


@pytest.mark.parametrize(
    ("kraft_lab", "warning_count"),
    [({"version": "3.9", "controllers": 1}, 1), ({"version": "4.1", "controllers": 1}, 0)],
    ids=["3.9", "4.1, whose cluster-wide value overrides the file"],
    indirect=["kraft_lab"],
)
def test_higher_min_isr_blocks_writes_only_during_restarts(kraft_lab, lab_cache, warning_count):
    lab_cache.discard_after_test()
    warnings = warnings_about_min_isr_3(kraft_lab)

    assert len(warnings) == warning_count
    assert all("while another broker is down" in warning for warning in warnings)
