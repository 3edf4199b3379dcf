"""The manual's alert rules, on a real Prometheus."""

import signal

from .cache import on_labs
from .command import ExitCode
from .daemon import wait_for
from .prometheus import JOBS, running_prometheus

KILLED = "KafkaRollingRestartKilled"
INCIDENT = "KafkaRollingRestartIncident"
LONG_WAIT = ("--no-confirm", "--check-count=1000")


def assert_fires_only_for(prometheus, alert, cluster, timeout):
    wait_for(f"{alert} fires", lambda: prometheus.firing(alert).keys() == JOBS.keys(), timeout)
    for (summary,) in prometheus.firing(alert).values():
        assert f" {cluster} " in summary


@on_labs("kraft_lab", {"controllers": 1})
def test_alerts_page_for_a_killed_run_and_an_incident_but_not_for_another_cluster(
    kraft_lab, tmp_path
):
    """The lab has one name in its cluster file, and another with --bootstrap-server."""
    lab = kraft_lab
    address = lab.broker_list[0]
    with running_prometheus(tmp_path) as prometheus:
        faulty = ("--bootstrap-server", address, f"--metrics-file={prometheus.textfiles}/a.prom")
        sound = ("-t", "lab", f"--metrics-file={prometheus.textfiles}/b.prom")
        killed_run = lab.launch(*faulty, *LONG_WAIT)
        killed_run.wait_for("healthy checks in a row", 60)
        killed_run.kill()
        lab.delete_stale_locks()
        sound_run = lab.launch(*sound, *LONG_WAIT)

        assert_fires_only_for(prometheus, KILLED, address, timeout=150)
        old_runs = (
            "kafka_rolling_restart_running == 1 and "
            "time() - kafka_rolling_restart_start_timestamp_seconds > 130"
        )
        wait_for("both runs are old", lambda: prometheus.count(old_runs) == 2 * len(JOBS), 90)
        assert_fires_only_for(prometheus, KILLED, address, timeout=0)
        assert not prometheus.firing(INCIDENT)

        sound_run.send(signal.SIGTERM)
        assert sound_run.finish(60).code == "interrupted"
        lab.hosts[0].service.start_mode = "fail"
        options = ("--no-confirm", "--check-count=1", "--broker-ids=1", "--unhealthy-time-limit=15")
        assert lab.run(*faulty, *options).exit_code == ExitCode.BROKER_DOWN

        assert_fires_only_for(prometheus, INCIDENT, address, timeout=30)
        assert not prometheus.firing(KILLED)
