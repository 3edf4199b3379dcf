"""A simulated cluster on which a recurring job runs, with a metrics file."""

import re

from kafka_rolling_restart.errors import Refused
from kafka_rolling_restart.incident import find_new
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.output.metrics_file import MetricsFile
from tests.simulation.cli_world import CliWorld
from tests.support.samples.html_reports import ignore, sample_run


class JobWorld(CliWorld):
    metrics_path = None

    def run_job(self, *arguments):
        """Run a command line with a metrics file, and return its outcome, also if it is refused."""
        file = MetricsFile(str(self.metrics_path), sample_run(), ignore)
        file.take_over(self.metrics_path)
        put = type(self.report_file).put

        def follow(item):
            file.follow(item)
            put(self.report_file, item)

        self.report_file.put = follow
        self.registry.other_run = ""
        try:
            self.run_cli(*arguments)
        except Refused as error:  # as `main` does
            incidents = find_new(error.incidents)
            self.outcome = Outcome(int(error.status), str(error), error.code, incidents=incidents)
            file.follow(self.outcome)
        self.metrics_path.write_text(file.text())
        assert "Traceback" not in self.output
        return self.outcome

    @property
    def gauge(self):
        return int(re.search(r"incidents\{.*\} (\d+)", self.metrics_path.read_text())[1])
