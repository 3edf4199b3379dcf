"""The rules of `hazards.py` that do not compare two files. `test_changes.py` has those that do."""

import pytest

from kafka_rolling_restart.model.changes import LostLine, RunningSettings
from kafka_rolling_restart.rules.hazards import describe_topics_at_risk, running_data_dirs


@pytest.mark.parametrize(
    ("metadata_dir", "directories"), [("/meta ", ("/a", "/b", "/meta")), (None, ("/a", "/b"))]
)
def test_data_directories_include_that_of_the_metadata_log(metadata_dir, directories):
    running = RunningSettings({"log.dirs": "/a/, /b", "metadata.log.dir": metadata_dir})

    assert running_data_dirs(running) == directories


def test_topics_that_a_discarded_size_limit_harms_are_described_by_their_own_setting():
    lost = LostLine("log.retention.bytes=9000", "", "", is_dynamic=True)

    assert "without its own retention.bytes" in describe_topics_at_risk([lost])
