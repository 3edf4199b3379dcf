"""SSH certificates that expire during a run, against OpenSSH's sshd."""

import time
from datetime import datetime, timedelta, timezone

import pytest

from kafka_rolling_restart.errors import SshError

from .ssh_files import KEY
from .ssh_harness import SshHarness, run_on
from .user_certificate import UserCertificate

pytestmark = pytest.mark.no_cluster


@pytest.fixture
def harness(tmp_path):
    with SshHarness(tmp_path) as harness:
        harness.reset(1, 2)
        yield harness


@pytest.fixture
def certificate(harness):
    return UserCertificate(harness.ssh / KEY, [harness.sshd(1), harness.sshd(2)])


def count_refused_logins(sshd, at_least=0):
    """sshd logs a refused login once the client has disconnected."""
    for _ in range(50):
        time.sleep(0.1)
        if (count := sshd.log.read_text().count("authenticating user")) >= at_least:
            break
    return count


@pytest.mark.parametrize("renewing_host", ["n1", "n2"], ids=["host", "jump host"])
def test_match_exec_renews_a_refused_certificate(harness, certificate, renewing_host):
    sign = certificate.sign_command("-1m:+1h")
    harness.configure(f'Match originalhost {renewing_host} exec "{sign}"\nHost n1\n  ProxyJump n2')
    host = harness.host("n1")
    run_on(host, "true")
    certificate.expire()

    assert run_on(host, "true").status == 0
    assert count_refused_logins(harness.sshd(2), at_least=1) == 1


@pytest.mark.parametrize("pushing_host", [1, 2], ids=["host", "jump host"])
def test_match_exec_pushes_a_key_again_that_has_expired(harness, pushing_host):
    """EC2 Instance Connect pushes a plain key, which the host forgets after a minute."""
    sshd = harness.sshd(pushing_host)
    push = f"cp {harness.ssh / KEY}.pub {sshd.authorized_keys}"
    harness.configure(f'Match originalhost n{pushing_host} exec "{push}"\nHost n1\n  ProxyJump n2')
    host = harness.host("n1")
    run_on(host, "true")
    sshd.authorized_keys.write_text("")

    assert run_on(host, "true").status == 0
    assert count_refused_logins(sshd, at_least=1) == 1
    assert host.login_refusal is None


def test_certificate_that_is_known_to_have_expired_costs_no_failed_login(harness, certificate):
    harness.configure(f'Match originalhost n1 exec "{certificate.sign_command("-1m:+3s")}"')
    host = harness.host("n1")
    run_on(host, "true")
    time.sleep(3.1)

    host.keep_open(2)

    host.close()
    assert count_refused_logins(harness.sshd(1)) == 0


def test_parallel_logins_share_one_renewal(harness, certificate, tmp_path):
    certificate.sign("-1m:+1h")
    calls = tmp_path / "calls"
    harness.configure(f'Match originalhost n1 exec "echo >> {calls}"')
    host = harness.host("n1")
    run_on(host, "true")
    certificate.expire()
    calls.unlink()

    with pytest.raises(SshError):
        run_on(host, "true")
    with pytest.raises(SshError):
        host.keep_open(3)

    assert count_refused_logins(harness.sshd(1), at_least=5) == 2 + 3
    assert calls.read_text() == "\n"


def test_refused_login_costs_one_failure_at_the_server(harness, certificate):
    certificate.sign("-1m:+1h")
    host = harness.host("n1")
    run_on(host, "true")
    certificate.expire()

    for _ in range(3):
        with pytest.raises(SshError):
            run_on(host, "true")

    assert count_refused_logins(harness.sshd(1), at_least=4) == 3
    assert not host.is_unreachable
    certificate.sign("-1m:+1h")
    assert run_on(host, "true").status == 0
    assert host.login_refusal is None


@pytest.mark.parametrize("is_in_agent", [False, True])
def test_certificate_is_named_with_its_expiry(harness, certificate, is_in_agent):
    def log_in():
        agent = None
        if is_in_agent:
            agent = harness.agent(harness.ssh / KEY)
            certificate.file.unlink()
        host = harness.host("n1", agent=agent)
        run_on(host, "true")
        return host

    certificate.sign("-1m:+20m")
    (accepted,) = log_in().certificates
    remaining = accepted.expires_at - datetime.now(timezone.utc)
    assert timedelta(minutes=18) < remaining <= timedelta(minutes=20)

    certificate.expire()
    expiry = rf"{KEY}\S* \(a certificate that expired on 2020-01-02 03:04 UTC\)"
    with pytest.raises(SshError, match=expiry):
        log_in()


def test_certificate_without_an_end_is_accepted_and_never_expires(harness, certificate):
    certificate.sign("always:forever")
    host = harness.host("n1")

    assert run_on(host, "true").status == 0
    assert not host.certificates
