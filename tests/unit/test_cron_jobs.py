"""The cron jobs of the manual and of --help, in a real shell. A stub takes the tool's place, and
writes the report that the tool's own code makes for an outcome."""

import os
import shutil
import subprocess
from datetime import timedelta
from itertools import count

import pytest

from kafka_rolling_restart.cli.options import FIRST_SCREEN
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.output.report_file import ReportFile
from kafka_rolling_restart.roll.trouble.crashes import FAILED_AGAIN
from tests.support.readers import manual
from tests.support.samples.html_reports import BEGAN, ignore, sample_run
from tests.support.samples.incidents import CRASH, ISOLATED

TOOL = """#!/bin/sh
case " $* " in *" --dry-run "*) exit "$DRY_RUN_EXIT_CODE" ;; esac
echo rolled
while [ $# -gt 1 ]; do
    [ "$1" = --report ] && [ -n "$REPORT" ] && printf %s "$REPORT" > "$2"
    shift
done
exit "$EXIT_CODE"
"""
LOGGER = "#!/bin/sh\necho paged\n"
JOB_IN_HELP = FIRST_SCREEN.partition("For cron")[2].partition(":\n")[2].partition("\n\n")[0]
needs_jq = pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")
each_job = pytest.mark.parametrize(
    "job",
    [
        pytest.param(job, marks=[needs_jq] if "roll-and-page" in job else [])
        for job in (*manual.cron_jobs(), JOB_IN_HELP)
    ],
    ids=["monthly", "weekly", "weekly with a pager", "nightly", "--help"],
)


@pytest.fixture
def run_job(tmp_path):
    """Provide a function that runs a job whose roll has an outcome, and returns its lines."""
    programs = tmp_path / ".local/bin"
    programs.mkdir(parents=True)
    for name, script in {"kafka-rolling-restart": TOOL, "logger": LOGGER}.items():
        (programs / name).write_text(script)
        (programs / name).chmod(0o700)
    manual.install_cron_scripts(tmp_path)

    days = count()

    def run(job, exit_code=0, code="done", dry_run_exit_code=0, incidents=(), writes="all"):
        began = BEGAN + timedelta(days=next(days))
        report = ReportFile("kafka-roll.json", sample_run(began=began), ignore)
        if writes == "all":
            report.follow(Outcome(exit_code, "the last message", code, incidents=incidents))
        environment = {
            "HOME": str(tmp_path),
            "PATH": f"{programs}:{os.defpath}:{os.path.dirname(shutil.which('jq') or '/bin/jq')}",
            "REPORT": "" if writes == "nothing" else report.text(),
            "EXIT_CODE": str(exit_code),
            "DRY_RUN_EXIT_CODE": str(dry_run_exit_code),
        }
        process = subprocess.run(
            ["sh", "-c", job], env=environment, capture_output=True, text=True, timeout=10
        )
        assert process.stderr == ""
        return process.stdout.splitlines()

    return run


@each_job
def test_job_stays_stopped_after_a_crash_until_its_report_is_removed(job, run_job, tmp_path):
    report = tmp_path / "kafka-roll.json"
    assert "rolled" in run_job(job, 4, FAILED_AGAIN)

    for _night in range(2):
        assert run_job(job) == [f'{report}:  "code": "{FAILED_AGAIN}",']

    report.unlink()
    assert run_job(job) == ["rolled"]


@each_job
def test_job_continues_after_a_closed_window_or_a_success(job, run_job):
    assert run_job(job, 4, "window-over") == ["rolled"]
    assert run_job(job) == ["rolled"]
    assert run_job(job) == ["rolled"]


def test_failed_dry_run_cancels_the_monthly_roll(run_job):
    assert run_job(manual.cron_job("patch-cluster"), dry_run_exit_code=3) == []


@needs_jq
def test_job_pages_if_a_broker_may_be_down(run_job):
    job = manual.cron_job("roll-and-page")
    exit_codes = (0, 1, 2, 3, 4, 5, 6, 130, 137)

    paging = [exit_code for exit_code in exit_codes if "paged" in run_job(job, exit_code, "other")]

    assert paging == [1, 5, 137]  # an internal error, a broker that is down, SIGKILL


@needs_jq
@pytest.mark.parametrize("exit_code", [3, 4, 143])
def test_job_pages_for_an_incident_but_not_again_for_its_old_report(exit_code, run_job):
    job = manual.cron_job("roll-and-page")

    assert run_job(job, exit_code, "other", incidents=(ISOLATED,)) == ["rolled", "paged"]
    assert run_job(job, 2, writes="nothing") == ["rolled"]


@needs_jq
def test_job_pages_if_the_tool_dies_before_it_has_ended_its_report(run_job):
    job = manual.cron_job("roll-and-page")

    assert run_job(job, 139, writes="the beginning") == ["rolled", "paged"]


@each_job
def test_job_stays_stopped_after_a_crash_even_if_the_window_ended_that_run(job, run_job):
    run_job(job, 4, "window-over", incidents=(CRASH,))

    assert "rolled" not in run_job(job)


@each_job
def test_job_has_no_percent_sign(job):
    """Cron ends the command at a percent sign, which the shell in these tests would not show."""
    assert "%" not in job
