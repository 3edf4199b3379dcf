"""The examples in the manual: alert rules, and scripts for --notify and --check-command."""

import json
import os
import shutil
import subprocess
import textwrap
from itertools import takewhile
from pathlib import Path

import pytest

from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.output.incidents import as_json
from kafka_rolling_restart.output.metrics_file import MetricsFile
from tests.support.readers import manual
from tests.support.samples.html_reports import ignore, sample_run
from tests.support.samples.incidents import CRASH, ISOLATED

CHAT_HOOK, PAGER_HOOK, SILENCE_HOOK, LAG_CHECK, ALERT_CHECK = (
    "\n".join(block)
    for name in ("monitoring.rst", "choose.rst")
    for block in manual.literal_blocks(manual.page(name))
    if block[0] == "#!/bin/sh" and block[1] != "check() {"  # test_readme.py runs the Nagios wrapper
)
FAKE_CURL = """\
#!/bin/sh
echo "$@" >"$REQUEST.arguments"
while [ $# -gt 1 ]; do
    [ "$1" = -d ] && data=$2
    shift
done
if [ "$data" = @- ]; then cat; else printf %s "$data"; fi >"$REQUEST"
"""
NO_PROMTOOL = "promtool is not installed: apt-get install prometheus"
needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason=NO_PROMTOOL)
needs_jq = pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")


def promtool(*arguments: str, stdin: str = "") -> subprocess.CompletedProcess[str]:
    command = ["promtool", "check", *arguments]
    return subprocess.run(command, input=stdin, capture_output=True, text=True, check=False)


@needs_promtool
def test_promtool_accepts_the_metrics() -> None:
    file = MetricsFile("x.prom", sample_run(), ignore)
    file.follow(Outcome(status=0, message="all is well", code="done"))
    completed = promtool("metrics", stdin=file.text())

    assert completed.returncode == 0
    assert completed.stdout + completed.stderr == ""


@needs_promtool
def test_documented_alert_rules_are_valid(tmp_path: Path) -> None:
    rules = tmp_path / "rules.yaml"
    following_lines = (
        manual.page("monitoring.rst")
        .partition(".. code-block:: yaml\n")[2]
        .splitlines(keepends=True)
    )
    block = takewhile(lambda line: line.startswith((" ", "\n")), following_lines)
    rules.write_text(textwrap.dedent("".join(block)))
    completed = promtool("rules", str(rules))

    assert completed.returncode == 0, completed
    assert "5 rules found" in completed.stdout, completed


def install_programs(directory: Path, **programs: str) -> dict[str, str]:
    """Write executable programs, and return an environment that has them on its PATH."""
    for name, text in programs.items():
        file = directory / name
        file.write_text(text)
        file.chmod(0o700)
    return {"PATH": f"{directory}:{os.environ['PATH']}", "REQUEST": str(directory / "request")}


def posted_by_hook(script: str, event: dict[str, object], directory: Path) -> object:
    """Run a --notify script, and return the JSON that it posted with curl, or None."""
    env = install_programs(directory, script=script, curl=FAKE_CURL)
    request_file = directory / "request"
    request_file.unlink(missing_ok=True)
    subprocess.run([directory / "script"], input=json.dumps(event).encode(), env=env, check=True)
    return json.loads(request_file.read_text()) if request_file.exists() else None


BROKER_DOWN_EVENT = {"event": "end", "status": 5, "text": 'broker 1 is "DOWN"', "host": "here"}


@needs_jq
def test_documented_chat_hook_posts_the_event_text(tmp_path: Path) -> None:
    """The manual's script contains the chat URL, and skips "waiting" events."""
    assert posted_by_hook(CHAT_HOOK, BROKER_DOWN_EVENT, tmp_path) == {"text": 'broker 1 is "DOWN"'}
    assert posted_by_hook(CHAT_HOOK, {**BROKER_DOWN_EVENT, "event": "waiting"}, tmp_path) is None
    assert "https://chat.example.com/hooks/SECRET" in (tmp_path / "request.arguments").read_text()


@needs_jq
@pytest.mark.parametrize(
    ("status", "incidents", "summary"),
    [
        (None, [ISOLATED, CRASH], ISOLATED.summary),
        (4, [CRASH], CRASH.summary),
        (1, [], "internal error, check every broker"),
        *((status, [], None) for status in (None, 0, 3, 4)),
    ],
)
def test_documented_pager_hook_fires_only_for_an_incident_or_a_bug(
    status, incidents, summary, tmp_path
):
    event = {"cluster": "main", "host": "here", "status": status, "incidents": as_json(incidents)}

    alert = posted_by_hook(PAGER_HOOK, event, tmp_path)

    assert (alert and alert["summary"]) == (summary and f"main: {summary}")


@needs_jq
def test_documented_silence_hook_acts_only_on_the_begin_event(tmp_path: Path) -> None:
    begin_event = {
        "event": "begin",
        "at": "2026-12-01T03:00:00+00:00",
        "user": "ann",
        "cluster": "main",
        "text": "it begins",
    }
    silence = posted_by_hook(SILENCE_HOOK, begin_event, tmp_path)

    assert isinstance(silence, dict)
    assert silence["createdBy"] == "ann"
    assert silence["endsAt"] > silence["startsAt"]
    assert silence["matchers"] == [
        {"name": "alertname", "value": "KafkaUnderReplicatedPartitions", "isRegex": False},
        {"name": "cluster", "value": "main", "isRegex": False},
    ]
    assert posted_by_hook(SILENCE_HOOK, {**begin_event, "event": "end"}, tmp_path) is None


def run_check_script(script: str, program: str, output: str, directory: Path) -> tuple[int, str]:
    """Run a script while ``program`` prints ``output``. Return its exit code and last line."""
    (directory / "answer").write_text(output)
    env = install_programs(
        directory, **{"script": script, program: f"#!/bin/sh\ncat {directory}/answer\n"}
    )
    completed = subprocess.run(
        [directory / "script"], env=env, capture_output=True, text=True, check=False
    )
    lines = completed.stdout.strip().splitlines()
    last_line = lines[-1] if lines else ""
    return completed.returncode, last_line


HEADER = "\nGROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG CONSUMER-ID HOST CLIENT-ID\n"


@pytest.mark.parametrize(
    ("output", "exit_code", "last_line"),
    [
        (f"{HEADER}orders paid 0 5 5 0 c /h c\norders paid 1 - 7 - c /h c\n", 0, ""),
        (f"{HEADER}orders paid 0 5 20005 20000 c /h c\n", 1, "paid-0 is 20000 messages behind"),
        ("Error: no brokers\n", 1, "the lag is unknown: Error: no brokers"),
        ("", 1, "the lag is unknown:"),
    ],
)
def test_documented_lag_check_fails_for_a_lagging_group(
    tmp_path: Path, output: str, exit_code: int, last_line: str
) -> None:
    """The manual's script reads ``output`` from a fake kafka-consumer-groups.sh.

    It fails (exit code 1) if the lag in the sixth column exceeds 10,000, or if no row has a lag.
    """
    assert run_check_script(LAG_CHECK, "kafka-consumer-groups.sh", output, tmp_path) == (
        exit_code,
        last_line,
    )


@needs_jq
@pytest.mark.parametrize(
    ("severity", "exit_code", "last_line"), [("critical", 1, "DiskFull is firing"), ("info", 0, "")]
)
def test_documented_alert_check_fails_for_a_critical_alert(
    tmp_path: Path, severity: str, exit_code: int, last_line: str
) -> None:
    alert = {"state": "firing", "labels": {"alertname": "DiskFull", "severity": severity}}
    response = json.dumps({"data": {"alerts": [alert]}})
    assert run_check_script(ALERT_CHECK, "curl", response, tmp_path) == (exit_code, last_line)
