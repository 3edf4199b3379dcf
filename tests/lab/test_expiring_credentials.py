"""Rolls on real brokers, during which the tool's own credentials expire."""

import time

import pytest

from tests.support.clusters.lab_rolls import (
    QUICK_CHECKS,
    ROLL_TIMEOUT,
    assert_complete_roll,
    roll,
    wait_for_call,
)
from tests.support.samples.certificates import as_pkcs12

from .command import ExitCode
from .kraft import KraftLab
from .settings import SECURE_PORT
from .ssh_files import KEY
from .user_certificate import UserCertificate

DAY_S = 86_400
AT_RISK = "[certificate-at-risk]"


class MutualTlsLab(KraftLab):
    def _settings_of(self, node, roles):
        settings = super()._settings_of(node, roles)
        protocols = settings["listener.security.protocol.map"]
        return settings | {
            "listener.security.protocol.map": protocols.replace(":SASL_SSL", ":SSL"),
            "ssl.client.auth": "required",
            "super.users": "User:ANONYMOUS;User:CN=operator",
        }


@pytest.fixture
def lab(boot):
    return boot(MutualTlsLab, combined=True)


@pytest.fixture
def certificate(lab):
    return UserCertificate(lab.home / ".ssh" / KEY, [host.sshd for host in lab.hosts])


def begin_reboot(lab):
    """Return a run whose broker 1 is about to reboot."""
    host = lab.hosts[0]
    host.service.hold = "reboot"
    run = lab.launch(*QUICK_CHECKS, "--reboot", "--broker-ids=1")
    wait_for_call(host, "reboot")
    return run


def finish_reboot(host):
    host.sshd.drop_connections()
    host.service.hold = None


def write_key_store(lab, valid_for_s):
    """Return the options for a client whose certificate is valid for so long."""
    store = lab.home / "client.p12"
    store.write_bytes(as_pkcs12(lab.authority.issue("operator", days=valid_for_s / DAY_S), "pw"))
    properties = lab.home / "client.properties"
    properties.write_text(
        f"security.protocol=SSL\nssl.truststore.location={lab.authority.file}\n"
        f"ssl.keystore.location={store}\nssl.keystore.password=pw\n"
    )
    return (
        f"--bootstrap-server={lab.hosts[0].endpoint(SECURE_PORT)}",
        f"--command-config={properties}",
    )


def test_match_exec_renews_the_certificate_after_a_reboot(lab, certificate):
    config = lab.home / ".ssh/config"
    sign = certificate.sign_command("-1m:+25s")
    host = lab.hosts[0]
    config.write_text(f'Match host {host.address} exec "{sign}"\n{config.read_text()}')
    run = begin_reboot(lab)
    time.sleep(26)

    finish_reboot(host)

    assert_complete_roll(lab, run.finish(120), [1])


def test_reminder_names_an_expired_certificate_and_its_renewal_continues_the_roll(lab, certificate):
    certificate.sign("-1m:+1h")
    run = begin_reboot(lab)
    certificate.expire()
    finish_reboot(lab.hosts[0])

    run.wait_for("its host is up, but refuses the login", 90)
    assert "expired on 2020-01-02 03:04 UTC" in run.stderr
    assert "the broker stays down until the login works" in run.stderr
    certificate.sign("-1m:+1h")

    assert_complete_roll(lab, run.finish(ROLL_TIMEOUT), [1])


def test_renewed_key_store_is_used_once_the_old_certificate_has_expired(lab):
    options = write_key_store(lab, valid_for_s=20)
    expires_at = time.monotonic() + 21
    host = lab.hosts[1]
    host.service.hold = "service kafka start"
    run = lab.launch(*options, *QUICK_CHECKS[2:], "--broker-ids=2", "--unhealthy-time-limit=60")
    run.wait_for("brokers are registered", 20)

    write_key_store(lab, valid_for_s=DAY_S)
    time.sleep(max(expires_at - time.monotonic(), 0))
    host.service.hold = None

    assert_complete_roll(lab, run.finish(ROLL_TIMEOUT), [2])


def test_expired_client_certificate_is_named(lab):
    result = lab.run(*write_key_store(lab, valid_for_s=-60), "--dry-run")

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert "(ssl.keystore.location)" in result.last_message
    assert "That certificate expired on 20" in result.last_message


def test_plan_warns_once_for_each_certificate_that_it_may_outlast(lab, certificate):
    def warnings(*options):
        result = lab.run(*options, "--dry-run")
        assert result.exit_code == 0, result.output
        return [line for line in result.stderr.splitlines() if AT_RISK in line]

    certificate.sign("-1m:+20m")
    tls = write_key_store(lab, valid_for_s=1800)
    first, second = warnings(*tls, "--pause=1h")
    assert str(certificate.file) in first
    assert "client.p12" in second
    assert AT_RISK not in roll(lab, "--dry-run", "--pause=1h", "--quiet").output

    certificate.sign("-1m:+16h")
    assert warnings(*write_key_store(lab, valid_for_s=16 * 3600), "--pause=2m") == []
