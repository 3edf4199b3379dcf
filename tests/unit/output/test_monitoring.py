"""What the pages give to copy: the rules for alerts, and the scripts of --notify and
--check-command."""

import json
import os
import shutil
import subprocess
import textwrap
from itertools import takewhile
from pathlib import Path

import pytest

from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.output.metrics_file import MetricsFile
from tests.support.readers import manual
from tests.support.samples.html_reports import ignore, sample_run

CHAT, PAGER, SILENCE, LAG, ALERTS = (
    "\n".join(block)
    for name in ("monitoring.rst", "choose.rst")
    for block in manual.literal_blocks(manual.page(name))
    if block[0] == "#!/bin/sh" and block[1] != "check() {"  # test_readme.py runs the Nagios wrapper
)
CURL = """\
#!/bin/sh
echo "$@" >"$TOLD.arguments"
while [ $# -gt 1 ]; do
    [ "$1" = -d ] && data=$2
    shift
done
if [ "$data" = @- ]; then cat; else printf %s "$data"; fi >"$TOLD"
"""
NO_PROMTOOL = "promtool is not installed: apt-get install prometheus"
needs_promtool = pytest.mark.skipif(shutil.which("promtool") is None, reason=NO_PROMTOOL)
needs_jq = pytest.mark.skipif(shutil.which("jq") is None, reason="jq is not installed")


def promtool(*arguments: str, given: str = "") -> subprocess.CompletedProcess[str]:
    command = ["promtool", "check", *arguments]
    return subprocess.run(command, input=given, capture_output=True, text=True, check=False)


@needs_promtool
def test_promtool_accepts_the_metrics() -> None:
    content = MetricsFile("x.prom", sample_run(), ignore)
    content.follow(Outcome(0, "all is well", "done"))
    checked = promtool("metrics", given=content.text())
    assert (checked.returncode, checked.stdout + checked.stderr) == (0, "")


@needs_promtool
def test_documented_alert_rules_are_valid(tmp_path: Path) -> None:
    rules = tmp_path / "rules.yaml"
    after = (
        manual.page("monitoring.rst")
        .partition(".. code-block:: yaml\n")[2]
        .splitlines(keepends=True)
    )
    block = takewhile(lambda line: line.startswith((" ", "\n")), after)
    rules.write_text(textwrap.dedent("".join(block)))
    checked = promtool("rules", str(rules))
    assert checked.returncode == 0 and "5 rules found" in checked.stdout, checked


def write(folder: Path, **programs: str) -> dict[str, str]:
    """Write programs to a folder; return the environment in which they are found."""
    for name, text in programs.items():
        file = folder / name
        file.write_text(text)
        file.chmod(0o700)
    return {"PATH": f"{folder}:{os.environ['PATH']}", "TOLD": str(folder / "told")}


def tell(script: str, event: dict[str, object], folder: Path) -> object:
    """Run a script of the page with an event. Return what it had curl send, None for nothing."""
    env, told = write(folder, script=script, curl=CURL), folder / "told"
    told.unlink(missing_ok=True)
    subprocess.run([folder / "script"], input=json.dumps(event).encode(), env=env, check=True)
    return json.loads(told.read_text()) if told.exists() else None


DOWN = {"event": "end", "status": 5, "text": 'broker 1 is "DOWN"', "host": "here"}


@needs_jq
def test_documented_chat_hook_posts_the_event_text(tmp_path: Path) -> None:
    assert tell(CHAT, DOWN, tmp_path) == {"text": 'broker 1 is "DOWN"'}
    assert tell(CHAT, {**DOWN, "event": "waiting"}, tmp_path) is None
    assert "https://chat.example.com/hooks/SECRET" in (tmp_path / "told.arguments").read_text()


@needs_jq
def test_documented_pager_hook_fires_only_for_an_outage(tmp_path: Path) -> None:
    summary = {"summary": 'broker 1 is "DOWN"', "source": "here", "severity": "critical"}
    assert tell(PAGER, DOWN, tmp_path) == summary
    stalled = {"code": "clients-stalled"}
    assert tell(PAGER, {**DOWN, "status": 4, **stalled}, tmp_path) == summary
    assert tell(PAGER, {**DOWN, "status": None, "warnings": [stalled]}, tmp_path) == summary
    for status in (0, 4, None):
        assert tell(PAGER, {**DOWN, "status": status}, tmp_path) is None


@needs_jq
def test_documented_silence_hook_acts_only_on_the_begin_event(tmp_path: Path) -> None:
    begin = {
        "event": "begin",
        "at": "2026-12-01T03:00:00+00:00",
        "user": "ann",
        "text": "it begins",
    }
    silence = tell(SILENCE, begin, tmp_path)
    assert isinstance(silence, dict) and silence["createdBy"] == "ann"
    assert silence["endsAt"] > silence["startsAt"] and silence["matchers"][0]["isRegex"]
    assert tell(SILENCE, {**begin, "event": "end"}, tmp_path) is None


def ask(script: str, program: str, answer: str, folder: Path) -> tuple[int, str]:
    """Run a script of --check-command where a program prints this. Return its status, and its last
    line."""
    (folder / "answer").write_text(answer)
    env = write(folder, **{"script": script, program: f"#!/bin/sh\ncat {folder}/answer\n"})
    done = subprocess.run([folder / "script"], env=env, capture_output=True, text=True, check=False)
    return done.returncode, (done.stdout.strip().splitlines() or [""])[-1]


HEAD = "\nGROUP TOPIC PARTITION CURRENT-OFFSET LOG-END-OFFSET LAG CONSUMER-ID HOST CLIENT-ID\n"


def test_documented_lag_check_fails_for_a_lagging_group(tmp_path: Path) -> None:
    for answer, status, said in (
        (f"{HEAD}orders paid 0 5 5 0 c /h c\norders paid 1 - 7 - c /h c\n", 0, ""),
        (f"{HEAD}orders paid 0 5 20005 20000 c /h c\n", 1, "paid-0 is 20000 messages behind"),
        ("Error: no brokers\n", 1, "the lag is unknown: Error: no brokers"),
        ("", 1, "the lag is unknown:"),
    ):
        assert ask(LAG, "kafka-consumer-groups.sh", answer, tmp_path) == (status, said)


@needs_jq
def test_documented_alert_check_fails_for_a_critical_alert(tmp_path: Path) -> None:
    for severity, found in {"critical": (1, "DiskFull is firing"), "info": (0, "")}.items():
        alert = {"state": "firing", "labels": {"alertname": "DiskFull", "severity": severity}}
        assert ask(ALERTS, "curl", json.dumps({"data": {"alerts": [alert]}}), tmp_path) == found
