"""The steps after a failed start and for offline partitions lead out of the outage, and a page
about it is not lost."""

import signal
import time
from functools import partial

import pytest

from tests.support.clusters.lab_edits import run
from tests.support.clusters.lab_rolls import QUICK_CHECKS, ROLL_TIMEOUT, roll
from tests.support.clusters.reports import AS_JSON, report_of

from .cache import on_labs
from .command import ExitCode, run_printed_command
from .kafka_tools import run_kafka_tool

pytestmark = on_labs("kraft_lab", {"controllers": 1})


def test_steps_bring_back_a_broker_whose_start_has_failed(kraft_lab):
    lab = kraft_lab
    host = lab.hosts[0]
    host.service.start_mode = "fail"
    in_shell = partial(run_printed_command, env=lab.env)

    options = f"--broker-ids 1,2 --unhealthy-time-limit 25 {AS_JSON}"
    report = report_of(run(lab, options, ExitCode.BROKER_DOWN))

    assert [brokers for _code, brokers in report.incidents] == [[1]]
    _status, start = report.step_commands  # the lab's `service` has no status
    host.service.start_mode = "normal"
    assert in_shell(start).exit_code == 0
    lab.wait_healthy()
    resumed = in_shell(report.resume)
    assert resumed.exit_code == 0, resumed.output
    assert lab.observer.restarted() == [1, 2]


def test_steps_lead_to_the_broker_of_an_offline_partition(kraft_lab, lab_cache):
    """Broker 3 has the only replica of a partition, and dies after the roll has begun."""
    lab = kraft_lab
    lab_cache.discard_after_test()  # other tests expect no such topic
    with lab.admin() as admin:
        admin.create_topics({"single": {"assignments": {0: [3]}}}, wait_for_metadata=True)
    options = ("--broker-ids=1,2", "--check-count=10", "--check-interval=1")
    roll = lab.launch("-t", "lab", "--no-confirm", *options, "--unhealthy-time-limit=35", AS_JSON)
    roll.wait_for("is back", 120)

    lab.host(3).kill()
    report = report_of(roll.finish(120))

    assert report.incidents == [("offline-partitions", [3])]
    (list_partitions,) = report.step_commands
    assert "Topic: single" in run_kafka_tool(lab, list_partitions)
    lab.host(3).start()
    lab.wait_healthy()
    resumed = run_printed_command(report.resume, lab.env)
    assert resumed.exit_code == 0, resumed.output
    assert lab.observer.nodes_with_new_pid() == [1, 2, 3]


@pytest.mark.parametrize("is_interrupted", [False, True])
def test_failed_page_is_sent_again_after_the_last_lines(kraft_lab, tmp_path, is_interrupted):
    """The receiver rejects the first `end` event."""
    host = kraft_lab.hosts[0]
    host.service.start_mode = "fail"
    events = tmp_path / "events"
    notify = f"grep '\"end\"' >> {events} || exit 0; test $(wc -l < {events}) -gt 1"
    options = ("--broker-ids=1", "--unhealthy-time-limit=10", f"--notify={notify}")
    run = kraft_lab.launch(*QUICK_CHECKS, *options)
    run.wait_for("[broker-down]", ROLL_TIMEOUT)
    time.sleep(1)
    assert run.is_running()
    last_lines = run.stderr
    if is_interrupted:
        run.send(signal.SIGTERM)
    else:
        assert roll(kraft_lab, "--dry-run").exit_code != ExitCode.LOCKED

    result = run.finish(timeout=3 if is_interrupted else 20)

    assert result.exit_code == ExitCode.BROKER_DOWN
    assert result.stderr == last_lines
    assert len(events.read_text().splitlines()) == (1 if is_interrupted else 2)
