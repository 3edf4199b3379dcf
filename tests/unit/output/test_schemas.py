"""Reports from earlier releases must stay valid, so a schema never requires a newer field.

Each file in tests/support/samples/reports was written by the release in its name.
"""

import json
from pathlib import Path

import pytest

from kafka_rolling_restart import __version__
from tests.support.readers.json_report import HEALTH_VALIDATOR, VALIDATOR

STORED_REPORTS = Path(__file__).parents[2] / "support" / "samples" / "reports"
VALIDATORS = {"report": VALIDATOR, "health": HEALTH_VALIDATOR}


@pytest.mark.parametrize("path", sorted(STORED_REPORTS.glob("*.json")), ids=lambda path: path.stem)
def test_report_of_a_release_matches_the_schema(path: Path) -> None:
    kind, _, release = path.stem.partition("-")
    report = json.loads(path.read_text(encoding="utf-8"))
    assert report["tool"] == release

    VALIDATORS[kind].validate(report)


@pytest.mark.parametrize("kind", VALIDATORS)
def test_this_release_has_a_stored_report(kind: str) -> None:
    """Each feature release (X.Y) must store a sample of every kind of report.

    Another test validates these samples, so that later schemas keep accepting them.
    """
    feature_release = __version__.rpartition(".")[0]
    assert list(STORED_REPORTS.glob(f"{kind}-{feature_release}.*.json"))
