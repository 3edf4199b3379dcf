"""The manual's two pager scripts on a lab. Only the pager's address is replaced."""

import json
import shlex
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer

from tests.support.readers import manual

from .base import CLUSTER_TYPE, BaseLab
from .command import PROGRAM, CompletedRun, run_printed_command

MANUAL_URL = "https://events.pagerduty.com/v2/enqueue"
ROLL_TIMEOUT = 600.0  # s


class Pager(HTTPServer):
    """Receives the alerts of the --notify script, and of the cron job that pages."""

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        # the payload of each alert, and "was_running", which the script does not send
        self.alerts: list[dict] = []
        self.syslog = ""
        threading.Thread(target=self.serve_forever, daemon=True).start()

    def run_job(self, lab: BaseLab, options: str, exit_code: int) -> CompletedRun:
        """Run the cron job. These options, and --notify, are added to its command line."""
        self.report = lab.home / "kafka-roll.json"
        programs = lab.home / ".local/bin"
        manual.install_cron_scripts(lab.home)
        hook = manual.recipe_block(MANUAL_URL, "monitoring.rst")
        scripts = {
            "page": hook.replace(MANUAL_URL, f"http://127.0.0.1:{self.server_port}/"),
            "logger": '#!/bin/sh\necho "$@" >> ~/syslog\n',
            "kafka-rolling-restart": (
                f'#!/bin/sh\nexec {shlex.join(PROGRAM)} "$@" --notify {programs}/page {options}\n'
            ),
        }
        for name, script in scripts.items():
            (programs / name).write_text(script)
            (programs / name).chmod(0o700)
        discovery = lab.home / ".kafka_discovery"
        (discovery / "main.yaml").write_text((discovery / f"{CLUSTER_TYPE}.yaml").read_text())
        (lab.home / "syslog").write_text("")
        env = {**lab.env, "PATH": f"{programs}:{lab.env['PATH']}"}

        result = run_printed_command(manual.cron_job("roll-and-page"), env, ROLL_TIMEOUT)

        self.syslog = (lab.home / "syslog").read_text()
        print(result.output, self.syslog, *self.alerts, sep="\n")
        assert result.exit_code == exit_code
        assert "[notify-failed]" not in result.stderr
        return result

    def assert_paged(self, words: str) -> None:
        """Assert that both scripts have paged, and --notify did so before the run ended."""
        assert words in self.syslog
        assert words in self.alerts[0]["summary"]
        assert ". " not in self.alerts[0]["summary"]
        assert self.alerts[0]["was_running"]

    def assert_silent(self) -> None:
        assert (self.syslog, self.alerts) == ("", [])


class _Handler(BaseHTTPRequestHandler):
    def do_POST(self) -> None:
        event = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
        if event["event_action"] == "trigger":
            was_running = json.loads(self.server.report.read_text())["ended"] is None
            self.server.alerts.append({**event["payload"], "was_running": was_running})
        self.send_response(202)
        self.end_headers()

    def log_message(self, *_arguments: object) -> None:
        """Keep the test's output free of the access log."""
