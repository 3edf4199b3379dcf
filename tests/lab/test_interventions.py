"""A person stops or restarts a broker during a lockout, without ending the run."""

import re
from functools import partial

import pytest

from tests.support.clusters.lab_edits import edit
from tests.support.clusters.reports import AS_JSON, report_of

from .broker import properties_of
from .cache import on_labs
from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .host import Host
from .mixed_traffic import mixed_traffic, other_sasl_mechanism, secure_connection

WATCH = ("--watch-clients", "--check-count=7", "--check-interval=5", "--unhealthy-time-limit=45")
ROLL_TIMEOUT = 600.0  # s


@on_labs("kraft_lab", {"combined": True, "version": "3.9"})
@pytest.mark.parametrize("intervene", [Host.stop, Host.restart], ids=["stop", "restart"])
def test_steps_end_a_lockout_whose_broker_a_person_has_touched(kraft_lab, lab_cache, intervene):
    lab = kraft_lab
    lab_cache.discard_after_test()  # a failure would leave the mistake in its files
    mistake = properties_of(other_sasl_mechanism(lab.hosts[0]))
    with mixed_traffic(lab, secure_connection(lab), ["orders", "clicks"]):
        edit(lab.hosts, "", mistake)
        run = lab.launch("-t", "lab", "--no-confirm", *WATCH, AS_JSON)
        run.wait_for("LOCKED OUT", ROLL_TIMEOUT)
        (first,) = map(lab.host, lab.observer.nodes_with_new_pid())

        intervene(first)
        stopped = run.finish(ROLL_TIMEOUT)

        print(stopped.stderr)
        report = report_of(stopped)
        assert stopped.exit_code == ExitCode.BROKER_DOWN
        assert ("clients-stalled", [first.id]) in report.incidents
        (command,) = report.commands
        assert command.endswith(" status'")

        def correct_every_host():
            wait_for("the broker is stopped before the fix", lambda: not first.is_up(), 60)
            edit(lab.hosts, mistake, "")

        in_shell = partial(run_printed_command, env=lab.env, timeout=ROLL_TIMEOUT)
        report.follow_steps(in_shell, {"on every host": correct_every_host})
        lab.wait_healthy()
        resumed = in_shell(f"{report.resume} --check-interval=1")

    print(resumed.stderr)
    assert resumed.exit_code == 0
    assert "has resumed" in resumed.stderr
    assert lab.observer.nodes_with_new_pid() == [1, 2, 3]


@on_labs("kraft_lab", {"combined": True, "version": "3.9"})
def test_resume_command_with_an_empty_plan_ends_the_lockout(kraft_lab, lab_cache, tmp_path):
    lab = kraft_lab
    lab_cache.discard_after_test()
    host = lab.hosts[0]
    mistake = properties_of(other_sasl_mechanism(host))
    metrics = tmp_path / "roll.prom"

    def gauge():
        return int(re.search(r"_incidents\{.*\} (\d+)", metrics.read_text())[1])

    def correct_the_host():
        wait_for("the broker is stopped before the fix", lambda: not host.is_up(), 60)
        edit([host], mistake, "")

    with mixed_traffic(lab, secure_connection(lab), ["orders", "clicks"]):
        edit([host], "", mistake)
        options = ("--broker-ids=1", f"--metrics-file={metrics}", AS_JSON)
        stopped = lab.run("-t", "lab", "--no-confirm", *WATCH, *options, timeout=ROLL_TIMEOUT)
        report = report_of(stopped)
        assert (report.incidents, gauge()) == ([("clients-stalled", [1])], 1)

        in_shell = partial(run_printed_command, env=lab.env, timeout=ROLL_TIMEOUT)
        report.follow_steps(in_shell, {"on every host": correct_the_host})
        lab.wait_healthy()
        resumed = in_shell(f"{report.resume} --check-interval=1")

    print(resumed.stderr)
    assert (resumed.exit_code, report_of(resumed).fields["code"]) == (0, "nothing-to-restart")
    assert gauge() == 0
