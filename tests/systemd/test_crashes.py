"""Brokers whose process is replaced after their restart. Host 1 has Restart=on-failure, and host 3
has Restart=always. The login may not read the journal."""

import json
import signal
from concurrent.futures import ThreadPoolExecutor

from tests.support.clusters.reports import report_in
from tests.support.clusters.systemd_runs import STEP_TIMEOUT, install_for_cron, launch, run_in_shell
from tests.support.readers.manual import cron_job

from ..lab.command import ExitCode
from ..lab.daemon import wait_for
from .fleet import RUN_TIMEOUT

BACK = "is back"
FAILED_AGAIN = "broker-failed-again"


def put_broker_1_first(fleet):
    """The quorum's leader is restarted last, and resigns in a controlled shutdown."""
    fleet.nodes[1].system.run("systemctl restart kafka")
    fleet.wait_healthy()


def crash_and_recover(fleet, node):
    crashed = node.invocation
    node.signal(signal.SIGKILL)
    wait_for("systemd restarts it", lambda: node.invocation != crashed, STEP_TIMEOUT)
    fleet.wait_healthy()


def test_crash_that_is_over_before_a_pause_ends_stops_the_roll(fleet, tmp_path):
    put_broker_1_first(fleet)
    first, second, third = fleet.brokers
    untouched = [second.invocation, third.invocation]
    report = tmp_path / "report.json"
    run = launch(fleet, "--broker-ids", "1,2,3", "--pause", "50s", "--report", str(report))
    run.wait_for("pausing for", STEP_TIMEOUT)

    crash_and_recover(fleet, first)
    assert run.stdout.splitlines()[-1].endswith("(--pause)"), "the pause ended too early"
    result = run.finish(RUN_TIMEOUT)

    assert (result.exit_code, result.code) == (ExitCode.ENDED_EARLY, FAILED_AGAIN), result.output
    assert [second.invocation, third.invocation] == untouched
    assert "crashed" in json.loads(report.read_text())["brokers"][0]["trouble"]

    assert report_in(report).incidents == [(FAILED_AGAIN, [1])]
    (journal_command,) = report_in(report).step_commands
    journal = first.system.run(journal_command.partition(" sudo ")[2])
    assert "code=killed, status=9/KILL" in journal

    crashed = first.invocation
    resumed = run_in_shell(fleet, f"{report_in(report).resume} --pause 0")
    assert resumed.exit_code == 0, resumed.output
    assert first.invocation == crashed
    assert not {second.invocation, third.invocation} & set(untouched)


def test_crash_of_the_last_broker_fails_the_run(fleet):
    run = launch(fleet, "--broker-ids", "3", "--check-count", "15")
    run.wait_for(BACK, STEP_TIMEOUT)

    fleet.nodes[3].signal(signal.SIGKILL)
    result = run.finish(RUN_TIMEOUT)

    assert (result.exit_code, result.code) == (ExitCode.ENDED_EARLY, FAILED_AGAIN), result.output


def test_deliberate_restart_is_a_warning_even_after_retries_during_the_start(fleet):
    """systemd has counted a restart of broker 1 before it was back. The deliberate restart must
    reset that count, or it would look like a crash."""
    put_broker_1_first(fleet)
    node = fleet.nodes[1]
    old = node.invocation
    run = launch(fleet, "--broker-ids", "1,2", "--check-count", "15")
    run.wait_for("starting it", STEP_TIMEOUT)
    wait_for("a new process runs", lambda: node.invocation != old and node.pid, STEP_TIMEOUT)
    node.signal(signal.SIGKILL)
    run.wait_for(BACK, STEP_TIMEOUT)
    assert node.show("NRestarts") == "1"

    node.system.run("systemctl restart kafka")
    result = run.finish(RUN_TIMEOUT)

    assert result.exit_code == 0, result.output
    assert result.stderr.count("[broker-restarted-by-others]") == 1, result.output
    assert "through its unit" in result.stderr


def test_other_crashes_do_not_stop_the_roll(fleet):
    """Broker 1 crashed before the run, and broker 3, which is not in the plan, does during it."""
    crash_and_recover(fleet, fleet.nodes[1])
    run = launch(fleet, "--broker-ids", "1,2", "--check-count", "10")
    run.wait_for(BACK, STEP_TIMEOUT)

    fleet.nodes[3].signal(signal.SIGKILL)
    result = run.finish(RUN_TIMEOUT)

    assert result.exit_code == 0, result.output
    assert fleet.nodes[3].show("NRestarts") == "1"
    assert "[broker-restarted-by-others]" not in result.output


def deploy(fleet, release):
    """Change every unit, outside the directory that the nightly job gives to --if-newer."""
    for node in fleet.brokers:
        drop_in = f"[Service]\nEnvironment=RELEASE={release}\n"
        node.system.write("etc/systemd/system/kafka.service.d/release.conf", drop_in)
        node.system.run("systemctl daemon-reload")


def running_releases(fleet):
    return [
        node.system.run(f"tr '\\0' '\\n' < /proc/{node.pid}/environ | sed -n s/^RELEASE=//p")
        for node in fleet.brokers
    ]


def test_nightly_job_stays_stopped_until_the_recovery_steps_are_followed(fleet):
    put_broker_1_first(fleet)
    install_for_cron(fleet, check_count=10)
    job = cron_job("--if-newer")
    report = fleet.home / "kafka-roll.json"
    first = fleet.nodes[1]
    deploy(fleet, "faulty")
    for node in fleet.brokers:
        node.system.run(f"touch {node.properties}")

    def is_first_back():
        brokers = json.loads(report.read_text())["brokers"] if report.exists() else []
        return any(broker["id"] == 1 and broker["back"] for broker in brokers)

    with ThreadPoolExecutor() as executor:
        run = executor.submit(run_in_shell, fleet, job)
        wait_for("broker 1 is back", is_first_back, STEP_TIMEOUT)
        first.signal(signal.SIGKILL)
    first_night = run.result()
    assert (first_night.exit_code, first_night.code) == (ExitCode.ENDED_EARLY, FAILED_AGAIN)

    second_night = run_in_shell(fleet, job)
    assert running_releases(fleet) == ["faulty", "", ""]
    of_run, of_incident = second_night.output.strip().splitlines()  # all that cron emails
    assert FAILED_AGAIN in of_run
    assert FAILED_AGAIN in of_incident

    # The steps in recovery.rst
    deploy(fleet, "corrected")
    original_command = job.partition(" || ")[2]
    repair_command = original_command.replace("--if-newer /etc/kafka", "--broker-ids 1")
    repaired = run_in_shell(fleet, repair_command.removesuffix(" --report ~/kafka-roll.json"))
    assert repaired.exit_code == 0, repaired.output
    assert run_in_shell(fleet, job).output == second_night.output
    resumed = run_in_shell(fleet, first_night.commands[-1])
    assert resumed.exit_code == 0, resumed.output
    assert running_releases(fleet) == ["corrected"] * 3

    third_night = run_in_shell(fleet, job)
    assert third_night.output.strip() == ""
    assert json.loads(report.read_text())["code"] == "nothing-to-restart"
