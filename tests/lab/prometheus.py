"""A real Prometheus with the manual's alert rules, which scrapes a real node_exporter."""

import json
import socket
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from pathlib import Path

import requests

from tests.support.readers import manual

from .daemon import Daemon, wait_for
from .prerequisites import program

# The same exporter is scraped twice. A target's own `cluster` label renames that of the tool.
JOBS = {"plain": {}, "labelled": {"cluster": "site-1"}}


@dataclass(frozen=True)
class Prometheus:
    address: str
    textfiles: Path  # node_exporter's --collector.textfile.directory

    def firing(self, name: str) -> dict[str, list[str]]:
        """Return the summaries of an alert that is firing, by job."""
        summaries: dict[str, list[str]] = {}
        for alert in self._get("alerts")["alerts"]:
            if (alert["labels"]["alertname"], alert["state"]) == (name, "firing"):
                summaries.setdefault(alert["labels"]["job"], []).append(
                    alert["annotations"]["summary"]
                )
        return summaries

    def count(self, expression: str) -> int:
        """Return the number of series that a query yields."""
        try:
            return len(self._get("query", query=expression)["result"])
        except requests.RequestException:  # it is still starting
            return 0

    def _get(self, path: str, **parameters: str) -> dict:
        with requests.Session() as session:
            session.trust_env = False  # no proxy
            response = session.get(
                f"http://{self.address}/api/v1/{path}", params=parameters, timeout=10
            )
        response.raise_for_status()
        return response.json()["data"]


@contextmanager
def running_prometheus(directory: Path) -> Iterator[Prometheus]:
    exporter_address = _free_address()
    prometheus = Prometheus(_free_address(), directory / "textfiles")
    prometheus.textfiles.mkdir()
    (directory / "rules.yaml").write_text(manual.alert_rules())
    configuration = {
        "global": {"scrape_interval": "2s", "evaluation_interval": "2s"},
        "rule_files": ["rules.yaml"],
        "scrape_configs": [
            {"job_name": job, "static_configs": [{"targets": [exporter_address], "labels": labels}]}
            for job, labels in JOBS.items()
        ],
    }
    (directory / "prometheus.yaml").write_text(json.dumps(configuration))
    options = {
        "prometheus-node-exporter": [
            f"--web.listen-address={exporter_address}",
            "--collector.disable-defaults",
            "--collector.textfile",
            f"--collector.textfile.directory={prometheus.textfiles}",
        ],
        "prometheus": [
            f"--web.listen-address={prometheus.address}",
            f"--config.file={directory}/prometheus.yaml",
            f"--storage.tsdb.path={directory}/data",
        ],
    }
    with ExitStack() as stack:
        for name, arguments in options.items():
            daemon = Daemon(name, [program(name), *arguments], directory)
            daemon.start()
            stack.callback(daemon.kill)
        wait_for(
            "both jobs are up", lambda: prometheus.count("up == 1") == len(JOBS), 60, daemon.log
        )
        yield prometheus


def _free_address() -> str:
    with socket.create_server(("127.0.0.1", 0)) as server:
        return f"127.0.0.1:{server.getsockname()[1]}"
