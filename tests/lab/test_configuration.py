"""Kafka's own check of a configuration, on real brokers."""

import re

import pytest

from tests.support.samples.certificates import CertificateAuthority, as_pkcs12

from .cache import on_labs
from .command import ExitCode

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
CONFLICTING_SETTING = "security.inter.broker.protocol=PLAINTEXT"
INTER_BROKER_TLS = ("inter.broker.listener.name=PLAINTEXT", "inter.broker.listener.name=SSL")
AUTHORIZER = "org.apache.kafka.metadata.authorizer.StandardAuthorizer"
PASSWORD = "hunter2"
pytestmark = on_labs("kraft_lab", {"controllers": 1})


@pytest.fixture
def host(kraft_lab):
    host = kraft_lab.hosts[1]
    host.service.reads_configuration = True
    file = host.directory / "server.properties"
    text = file.read_text()
    yield host
    file.write_text(text)


@pytest.mark.parametrize(
    ("line", "expected_error"),
    [
        (CONFLICTING_SETTING, "Only one of inter.broker.listener.name and"),
        ("log.dirs={0}/data,{0}/empty", "empty is not formatted"),
        ('log.dirs="{0}/data"', "is a relative path"),
    ],
)
def test_broker_that_could_not_start_again_is_not_stopped(kraft_lab, host, line, expected_error):
    (host.directory / "empty").mkdir(exist_ok=True)
    with (host.directory / "server.properties").open("a") as file:
        print(line.format(host.directory), file=file)
    result = kraft_lab.run(*ARGUMENTS)

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert expected_error in result.stderr, result.output
    assert "--no-configuration-check" in result.stderr
    assert kraft_lab.service_calls() == []
    assert kraft_lab.run(*ARGUMENTS, "--dry-run", "--no-configuration-check").exit_code == 0


def test_setting_broken_by_an_upgrade_is_reported_and_the_start_is_not_retried(kraft_lab, host):
    breaking_command = f"echo {CONFLICTING_SETTING} >> {host.directory}/server.properties"

    result = kraft_lab.run(*ARGUMENTS, "--broker-ids", "2", "--while-stopped", breaking_command)

    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    assert result.code == "broker-cannot-start", result.output
    assert "Kafka rejects its configuration: Only one of" in result.last_message
    assert len(host.call_times("service kafka start")) == 1


def security_settings(lab, host):
    """Return valid settings for a TLS listener, and write the files that they name."""
    pem = lab.authority.issue(f"internal-{host.id}", host.address)
    (host.directory / "keys.p12").write_bytes(as_pkcs12(pem, PASSWORD))
    (host.directory / "secrets").write_text(f"right={PASSWORD}\nwrong=another {PASSWORD}\n")
    listeners = ("PLAINTEXT", 9092), ("SASL_SSL", 9094), ("SSL", 9095)
    return f"""
listeners={",".join(f"{name}://{host.address}:{port}" for name, port in listeners)}
listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT,SASL_SSL:SASL_SSL,SSL:SSL
config.providers=file
config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider
listener.name.sasl_ssl.ssl.keystore.type=PEM
listener.name.sasl_ssl.ssl.keystore.location={pem}
listener.name.ssl.ssl.keystore.type=PKCS12
listener.name.ssl.ssl.keystore.location={host.directory}/keys.p12
listener.name.ssl.ssl.keystore.password=${{file:{host.directory}/secrets:right}}
"""


@pytest.fixture
def write_tls_settings(kraft_lab):
    """Give every broker `security_settings`, and return a function that edits all their files."""
    files = {host: host.directory / "server.properties" for host in kraft_lab.hosts}
    originals = {host: file.read_text() for host, file in files.items()}
    valid_texts = {}
    for host in kraft_lab.hosts:
        host.service.reads_configuration = True
        without_keys = re.sub(r"(?m)^ssl[.]keystore.*", "", originals[host])
        valid_texts[host] = without_keys + security_settings(kraft_lab, host)

    def edit(*replacements):
        for host, text in valid_texts.items():
            for old, new in replacements:
                assert old in text
                text = text.replace(old, new)
            files[host].write_text(text)

    yield edit
    for host, file in files.items():
        file.write_text(originals[host])


@pytest.mark.parametrize(
    ("replacements", "reason"),
    [
        ([INTER_BROKER_TLS, ("/ca.pem", "/other.pem")], "PKIX path building failed"),
        ([("required;", "required")], "not terminated by semi-colon"),
        ([(AUTHORIZER, "kafka.security.authorizer.AclAuthorizer")], "AclAuthorizer could not be"),
        ([("secrets:right", "secrets:wrong")], "keystore password was incorrect"),
        ([("listener.name.ssl.", "listener.name.SSL.")], "No available authentication scheme"),
    ],
    ids=["other CA", "JAAS", "authorizer", "provider", "upper-case prefix"],
)
def test_broken_security_setting_stops_no_broker(
    kraft_lab, write_tls_settings, replacements, reason
):
    """Each replacement (old text, new text) breaks an otherwise valid server.properties."""
    CertificateAuthority(kraft_lab.directory, "other")
    write_tls_settings(*replacements)

    result = kraft_lab.run(*ARGUMENTS, "--broker-ids", "2", "-vv")

    assert result.exit_code == ExitCode.REFUSED, result.output
    assert reason in result.stderr, result.output
    # PASSWORD protects the key store that `write_tls_settings` gives each broker.
    assert PASSWORD not in result.output
    assert kraft_lab.service_calls() == []


def test_brokers_are_moved_to_tls_in_two_rolls_without_warnings(
    kraft_lab, write_tls_settings, lab_cache
):
    """The first roll adds a TLS listener, and the second makes the brokers use it."""
    for replacements in ([], [INTER_BROKER_TLS]):
        write_tls_settings(*replacements)
        result = kraft_lab.run(*ARGUMENTS, timeout=400)
        assert result.exit_code == 0, result.output
        assert "[configuration-" not in result.output
        assert "[certificate-" not in result.output
    lab_cache.discard_after_test()  # the brokers now run with different listeners
