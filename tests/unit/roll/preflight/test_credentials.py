"""The plan warns about the run's own certificates."""

from datetime import datetime, timedelta, timezone

import pytest

from kafka_rolling_restart.model.credentials import ClientCertificate
from kafka_rolling_restart.roll.preflight.credentials import warn_of_expiring_certificates
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Schedule
from tests.support.worlds.schedules import HEALTHY_BROKER

HOUR_S = 3600


def warnings_for(names, hours_left):
    """Each host has accepted the certificate with one of these names. The plan takes two hours."""
    world = CliWorld(Schedule(brokers=(HEALTHY_BROKER,) * len(names)))
    roll = world.make_roll()
    end = datetime.now(timezone.utc) + timedelta(hours=hours_left)
    for node_id, name in enumerate(names, 1):
        roll.hosts[node_id]._node.shell.certificates = [ClientCertificate(name, end)]
    warn_of_expiring_certificates(roll, least_s=2 * HOUR_S)
    return [line for line in world.console.lines if "[certificate-at-risk]" in line]


@pytest.mark.parametrize(("hours_left", "count"), [(0.3, 1), (3.9, 1), (4.1, 0)])
def test_shared_certificate_gets_one_warning_within_twice_the_duration(hours_left, count):
    assert len(warnings_for("aaa", hours_left)) == count


def test_certificates_of_many_hosts_are_counted():
    *_, last = warnings = warnings_for("abcde", hours_left=1)

    assert len(warnings) == 3
    assert "2 more certificates" in last
