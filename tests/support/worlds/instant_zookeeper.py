"""A fixture for a simulated ZooKeeper that responds without delay."""

import pytest

from tests.simulation import zookeeper


@pytest.fixture
def instant_zookeeper(monkeypatch: pytest.MonkeyPatch) -> None:
    """Remove the simulated ZooKeeper's latency, so that a test can hit a time limit exactly."""
    monkeypatch.setattr(zookeeper, "RESPONSE_TIME_S", 0.0)
