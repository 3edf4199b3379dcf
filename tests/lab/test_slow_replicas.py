"""Replicas that are only slow must not be mistaken for those of a broker that is cut off."""

import threading
import time
from contextlib import contextmanager

from kafka.admin import ConfigResource, ConfigResourceType

from kafka_rolling_restart.parallel import start_thread
from tests.support.clusters.lab_edits import run
from tests.support.clusters.reports import AS_JSON, report_of

from .base import TOPIC
from .busy import FETCH_RATE, FOLLOWER, RECORD_BYTES, TIMEOUT, BusyTopic, SlowFollowerLab
from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .kraft import KraftLab

THROTTLED_REPLICAS = [f"{role}.replication.throttled.replicas" for role in ("follower", "leader")]


@contextmanager
def writes(topic, rate, only_if=lambda: True):
    """Write ``rate`` bytes/s during the block."""
    is_over = threading.Event()

    def write():
        while not is_over.wait(0.25):
            if only_if():
                topic.write(rate // RECORD_BYTES // 4)

    writer = start_thread(write)
    try:
        yield
    finally:
        is_over.set()
        writer.result(TIMEOUT)


def throttle_both_followers(lab, topic):
    """Leave a throttle on a topic, and make both followers fall out of its ISR."""
    rates = {f"{role}.replication.throttled.rate": "1000" for role in ("follower", "leader")}
    resources = [
        ConfigResource(ConfigResourceType.BROKER, str(host.id), rates) for host in lab.hosts
    ]
    lists = dict.fromkeys(THROTTLED_REPLICAS, "*")
    resources.append(ConfigResource(ConfigResourceType.TOPIC, topic.name, lists))
    with lab.admin() as admin:
        for resource in resources:
            admin.alter_configs([resource], raise_on_unknown=False)
    for host in lab.hosts[1:]:
        host.stop()
        time.sleep(15)
        host.start()
        wait_for("the follower is back", lab._are_ready, 90)
    wait_for("the leader is alone", lambda: topic.under_replicated()[0].isr == (1,), TIMEOUT)


def test_throttle_on_both_followers_is_named_and_no_broker_is_called_isolated(boot, pager):
    lab = boot(KraftLab, version="3.9", controllers=1)
    with BusyTopic(lab, "leftover") as topic, writes(topic, 1_000_000):
        throttle_both_followers(lab, topic)

        result = pager.run_job(lab, "--unhealthy-time-limit 50", ExitCode.REFUSED)

    pager.assert_silent()
    assert "waiting for broker 2, broker 3 (leftover: 1)" in result.last_message
    assert f"--delete-config {','.join(THROTTLED_REPLICAS)}" in result.last_message
    assert "DO NOT STOP" not in result.output
    assert "authenticate" not in result.output


def test_resume_command_does_not_restart_a_slow_broker_again(boot, tmp_path):
    """`FOLLOWER` holds only a busy topic, and cannot keep up during a peak of writes."""
    lab = boot(SlowFollowerLab)
    with lab.admin() as admin:
        admin.delete_topics([TOPIC])
        offsets = {
            "assignments": dict.fromkeys(range(3), [1, 2]),
            "configs": {"min.insync.replicas": "1"},
        }
        admin.create_topics({"__consumer_offsets": offsets}, wait_for_metadata=True)
    log = tmp_path / "stopped"
    options = f"--broker-ids {FOLLOWER},2 --while-stopped 'echo {{id}} >> {log}; sleep 5'"

    with BusyTopic(lab, "busy", has_throttle=False) as topic:
        with writes(topic, FETCH_RATE * 8 // 5, only_if=log.exists):
            stopped = run(
                lab, f"{options} --unhealthy-time-limit 60 {AS_JSON}", ExitCode.ENDED_EARLY
            )
        report = report_of(stopped)
        resumed = run_printed_command(report.resume, lab.env, 600)

    assert resumed.exit_code == 0, resumed.output
    assert log.read_text().split() == [str(FOLLOWER), "2"]
    assert report.incidents == []
    assert "increase --unhealthy-time-limit" in report.message
    assert "unlikely to help" not in report.message
