"""Warn in the plan about this run's own certificates that may expire before it ends."""

from datetime import datetime, timedelta, timezone

from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.certificates import WARNING
from kafka_rolling_restart.text import utc_text

MAX_WARNINGS = 3  # some fleets issue a certificate for each host


def warn_of_expiring_certificates(roll: Roll, least_s: float) -> None:
    """``least_s`` is the plan's least duration. It leaves out the restarts, so allow twice that."""
    certificates = {*roll.tls_certificates}
    for host in roll.hosts.values():
        certificates.update(host.ssh_certificates)
    end = datetime.now(timezone.utc) + timedelta(seconds=2 * least_s)
    expiring = [certificate for certificate in certificates if certificate.expires_at < end]
    expiring.sort(key=lambda certificate: (certificate.expires_at, certificate.name))
    for number, certificate in enumerate(expiring[:MAX_WARNINGS], 1):
        text = (
            f"{certificate.name} expires on {utc_text(certificate.expires_at)}, when this run may "
            "still need it. It must be renewed before then"
        )
        if number == MAX_WARNINGS and (others := len(expiring) - number):
            text += f". The run may also outlast {counted(others, 'more certificate')}"
        roll.report.warn(text, code=WARNING)
