"""Rolls of old Kafka versions, and an upgrade to the next major version."""

from pathlib import Path

from tests.support.clusters.lab_edits import set_dynamic, set_many_dynamic_settings

from .base import TOPIC, BaseLab
from .cache import on_labs
from .command import CompletedRun
from .host_scripts.process import LAUNCH_SCRIPT
from .jars import fetch_jars
from .java import logging_option
from .kraft import KraftLab
from .lab import Lab
from .producer import Producer

QUICK_CHECKS = (
    "--cluster-type",
    "lab",
    "--no-confirm",
    "--check-interval",
    "0.5",
    "--check-count",
    "2",
)


def assert_safe_roll(lab: BaseLab, *arguments: str) -> CompletedRun:
    """Roll while a producer writes. Check that each broker restarts once, that only one is down at
    a time, and that no write is lost."""
    with Producer(lab.broker_list, TOPIC) as producer:
        result = lab.run(*QUICK_CHECKS, *arguments, timeout=300.0)
        produced = producer.finish()
    assert result.exit_code == 0, result.output
    assert result.code == "done", result.output
    assert sorted(lab.observer.restarted()) == lab.observer.nodes_with_new_pid() == [1, 2, 3]
    assert lab.observer.max_down_at_once() == 1
    assert lab.observer.most_voters_down() <= 1
    assert produced.lost == (), produced
    assert produced.failed == 0, produced
    assert produced.refused == 0, produced
    assert produced.read_back == produced.acknowledged > 0
    return result


@on_labs("lab", {"version": "2.8"})
def test_kafka_2_8_with_zookeeper_is_rolled(lab: Lab) -> None:
    """The tool must restart the brokers one at a time while a producer writes. No write may fail or
    be lost."""
    assert_safe_roll(lab)


@on_labs("kraft_lab", {"combined": True, "version": "3.3"})
def test_kafka_3_3_with_kraft_is_rolled(kraft_lab: KraftLab) -> None:
    """The tool must restart the brokers one at a time while a producer writes. No write may fail or
    be lost."""
    assert_safe_roll(kraft_lab)


# Labs with the same options are reused. This test leaves its lab upgraded, so no other test may
# use these options.
@on_labs("kraft_lab", {"combined": True, "version": "3.9"})
def test_kafka_3_9_is_upgraded_to_4(kraft_lab: KraftLab, tmp_path: Path) -> None:
    """The --while-stopped command simulates a package upgrade. It replaces each broker's launch
    script with one that runs Kafka 4.4. The tool must report the new version for all three, and
    take none of their dynamic settings for discarded."""
    set_many_dynamic_settings(kraft_lab)
    set_dynamic(kraft_lab, {"log.message.timestamp.difference.max.ms": "86400000"})  # not in 4
    old_jars = fetch_jars("3.9")
    new_jars = fetch_jars("4.4")
    for host in kraft_lab.hosts:
        script = (
            (host.directory / LAUNCH_SCRIPT)
            .read_text()
            .replace(str(old_jars.directory), str(new_jars.directory))
        )
        old_log_option = logging_option(old_jars, host.directory, level="INFO")
        new_log_option = logging_option(new_jars, host.directory, level="INFO")
        (tmp_path / host.address).write_text(script.replace(old_log_option, new_log_option))
    upgrade = f"cat {tmp_path}/{{host}} > {kraft_lab.directory}/{{host}}/{LAUNCH_SCRIPT}"

    result = assert_safe_roll(kraft_lab, "--roles", "all", "--while-stopped", upgrade)

    assert result.stdout.count("with Kafka 4.4.0 instead of 3.9.1") == 3, result.output
    assert "WARNING" not in result.stderr
