"""The examples in the manual: alert rules, and scripts for --notify and --check-command."""

import json
import os
import shutil
import subprocess
import threading
from dataclasses import replace
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest

from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.output.incidents import as_json
from kafka_rolling_restart.output.metrics_file import MetricsFile
from tests.support.effort import IS_FULL
from tests.support.readers import manual
from tests.support.samples.html_reports import ignore, sample_run
from tests.support.samples.incidents import CRASH, ISOLATED

CHAT_HOOK, PAGER_HOOK, WRAPPER, SILENCE_HOOK, LAG_CHECK, ALERT_CHECK = (
    "\n".join(block)
    for name in ("monitoring.rst", "choose.rst")
    for block in manual.literal_blocks(manual.page(name))
    if block[0] == "#!/bin/sh" and block[1] != "check() {"  # test_readme.py runs the Nagios wrapper
)
PAGER_URL = "https://events.pagerduty.com/v2/enqueue"
ALERT = {"routing_key": "SECRET", "dedup_key": "kafka-rolling-restart main"}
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
    rules.write_text(manual.alert_rules())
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
        (4, [replace(CRASH, summary="long " * 300)], "long " * 300),
        (1, [], "internal error, check every broker"),
    ],
    ids=["running", "ended", "long", "bug"],
)
def test_documented_pager_hook_triggers_for_an_incident_or_a_bug(
    status, incidents, summary, tmp_path
):
    event = {"cluster": "main", "host": "here", "status": status, "incidents": as_json(incidents)}

    assert posted_by_hook(PAGER_HOOK, event, tmp_path) == {
        **ALERT,
        "event_action": "trigger",
        "payload": {
            "summary": f"main: {summary}"[:1024],
            "source": "here",
            "severity": "critical",
            "custom_details": {"incidents": event["incidents"]},
        },
    }


@needs_jq
@pytest.mark.parametrize(
    ("status", "code"), [(None, None), (0, "nothing-to-restart"), (0, "done"), (4, "window-over")]
)
def test_documented_pager_hook_resolves_only_after_a_finished_roll(status, code, tmp_path):
    event = {"cluster": "main", "host": "here", "status": status, "code": code, "incidents": []}

    expected = {**ALERT, "event_action": "resolve"} if code == "done" else None
    assert posted_by_hook(PAGER_HOOK, event, tmp_path) == expected


def install_receivers(home, **programs):
    """Install the chat and pager scripts in ~/bin, and return their environment."""
    (home / "bin").mkdir()
    env = install_programs(home / "bin", **{"tell-chat": CHAT_HOOK, "page": PAGER_HOOK, **programs})
    return {**env, "HOME": str(home)}


@needs_jq
@pytest.mark.skipif(not IS_FULL or not shutil.which("curl"), reason="curl waits 1 s to retry")
def test_documented_test_events_page_despite_a_503_and_then_resolve(tmp_path):
    bodies = []

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self):
            bodies.append(json.loads(self.rfile.read(int(self.headers["Content-Length"]))))
            self.send_response(503 if len(bodies) == 1 else 202)
            self.end_headers()

    with HTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        assert PAGER_URL in PAGER_HOOK
        page = PAGER_HOOK.replace(PAGER_URL, f"http://127.0.0.1:{server.server_port}/")
        commands = manual.recipe_block('"code": "done"', "monitoring.rst")
        subprocess.run(
            ["sh", "-ec", commands], env=install_receivers(tmp_path, page=page), check=True
        )
        server.shutdown()

    assert [body["event_action"] for body in bodies] == ["trigger", "trigger", "resolve"]
    assert len({body["dedup_key"] for body in bodies}) == 1


@needs_jq
@pytest.mark.parametrize("failing", ["nobody", "chat", "pagerduty"])
def test_documented_wrapper_reaches_both_receivers_and_fails_if_one_does(failing, tmp_path):
    curl = f'#!/bin/sh\necho "$@" >>"$REQUEST"\ncase "$*" in *{failing}.*) exit 22 ;; esac\n'
    env = install_receivers(tmp_path, curl=curl)
    event = {**BROKER_DOWN_EVENT, "cluster": "main", "incidents": as_json([CRASH])}

    completed = subprocess.run(
        ["sh", "-c", WRAPPER], input=json.dumps(event), text=True, env=env, check=False
    )

    assert len(Path(env["REQUEST"]).read_text().splitlines()) == 2
    assert (completed.returncode == 0) is (failing == "nobody")


@pytest.mark.parametrize(
    "script",
    [CHAT_HOOK, PAGER_HOOK, SILENCE_HOOK, manual.recipe_block("logger -p", "automation.rst")],
    ids=["chat", "pager", "silence", "cron"],
)
def test_documented_script_fails_without_jq(script, tmp_path):
    env = {"PATH": str(tmp_path), "HOME": str(tmp_path)}

    completed = subprocess.run(
        ["/bin/sh", "-c", script], input="{}", capture_output=True, text=True, env=env, check=False
    )

    assert completed.returncode != 0
    (line,) = completed.stderr.splitlines()  # so no later command was tried
    assert "jq" in line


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
        {"name": "job", "value": "kafka-us-east", "isRegex": False},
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
