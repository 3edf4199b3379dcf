"""A fixture for a simulated ZooKeeper that answers without delay."""

import pytest

from tests.simulation import zookeeper


@pytest.fixture
def instant_zookeeper(monkeypatch: pytest.MonkeyPatch) -> None:
    """Let the simulated ZooKeeper take no time, so that a test can meet a limit exactly."""
    monkeypatch.setattr(zookeeper, "ANSWER_S", 0.0)
