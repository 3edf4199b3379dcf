"""Take the incidents, steps and commands of a real run from its JSON report.

The layout of the printed lines may change with any release. Only ``tests/lab/test_clients.py``
checks it, against this report.
"""

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import NamedTuple

from tests.lab.command import CompletedRun
from tests.support.readers.json_report import parse_report

AS_JSON = "--report=-"  # the option that `report_of` needs. A resume command keeps it.


class Step(NamedTuple):
    text: str
    command: str | None


@dataclass(frozen=True)
class RunReport:
    fields: dict

    @property
    def message(self) -> str:
        """The last message with its steps, which include those of a mere suspicion."""
        return self.fields["outcome"]

    @property
    def incidents(self) -> list[tuple[str, list[int]]]:
        """The code and the brokers of each incident."""
        return [(incident["code"], incident["brokers"]) for incident in self.fields["incidents"]]

    @property
    def steps(self) -> list[Step]:
        """The steps in their printed order, which each incident has in full. Those of a mere
        suspicion are only in the message."""
        procedures = [[Step(**step) for step in item["steps"]] for item in self.fields["incidents"]]
        assert all(steps == procedures[0] for steps in procedures)
        if procedures:
            return procedures[0]
        texts = re.split(r"\. \d+\. ", self.message)[1:]
        return [Step(*re.fullmatch("(.*?)(?:: `([^`]*)`)?", text).groups()) for text in texts]

    @property
    def step_commands(self) -> list[str]:
        return [step.command for step in self.steps if step.command]

    @property
    def commands(self) -> list[str]:
        return self.fields["commands"]

    @property
    def resume(self) -> str:
        return self.fields["resume"]

    def find_in_steps(self, pattern: str) -> re.Match[str]:
        """Return the match in the text of the one step that has this pattern."""
        (match,) = filter(None, (re.search(pattern, step.text) for step in self.steps))
        return match

    def follow_steps(
        self, run: Callable[[str], CompletedRun], by_hand: Mapping[str, Callable[[], object]]
    ) -> None:
        """Follow the steps in their order: do what ``by_hand`` has for a pattern in a step's text,
        and then ``run`` its command. Each pattern must match one step."""
        for pattern in by_hand:
            self.find_in_steps(pattern)
        for step in self.steps:
            for pattern, action in by_hand.items():
                if re.search(pattern, step.text):
                    action()
            if step.command:
                result = run(step.command)
                assert result.exit_code == 0, f"{step}\n{result.output}"


def report_of(result: CompletedRun) -> RunReport:
    """Return the report of a run with `AS_JSON`."""
    return RunReport(parse_report(result.stdout))


def report_in(path: Path) -> RunReport:
    return RunReport(parse_report(path.read_text(encoding="utf-8")))
