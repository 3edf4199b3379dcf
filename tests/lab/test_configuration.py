"""Kafka's own check of a configuration, on real brokers."""

import re

import pytest

from tests.support.samples.certificates import CertificateAuthority, as_pkcs12

from .cache import on_labs

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
BOTH_SET = "security.inter.broker.protocol=PLAINTEXT"
BETWEEN_BROKERS = ("inter.broker.listener.name=PLAINTEXT", "inter.broker.listener.name=SSL")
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
    ("line", "why"),
    [
        (BOTH_SET, "Only one of inter.broker.listener.name and"),
        ("log.dirs={0}/data,{0}/empty", "empty is not formatted"),
    ],
)
def test_a_broker_that_could_not_start_again_is_not_stopped(kraft_lab, host, line, why):
    (host.directory / "empty").mkdir(exist_ok=True)
    with (host.directory / "server.properties").open("a") as file:
        print(line.format(host.directory), file=file)
    finished = kraft_lab.run(*ARGUMENTS)
    assert finished.exit_code == 3 and why in finished.stderr, finished.output
    assert "--no-configuration-check" in finished.stderr and kraft_lab.service_calls() == []
    assert kraft_lab.run(*ARGUMENTS, "--dry-run", "--no-configuration-check").exit_code == 0


def test_the_run_names_what_an_upgrade_broke_and_does_not_retry(kraft_lab, host):
    breaks = f"echo {BOTH_SET} >> {host.directory}/server.properties"
    finished = kraft_lab.run(*ARGUMENTS, "--broker-ids", "2", "--while-stopped", breaks)
    assert (finished.exit_code, finished.code) == (5, "broker-cannot-start"), finished.output
    assert "Kafka rejects its configuration: Only one of" in finished.last_message
    assert len(host.called("service kafka start")) == 1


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
def secure(kraft_lab):
    """Give every broker `security_settings`, and return a function that edits all their files."""
    files = {host: host.directory / "server.properties" for host in kraft_lab.hosts}
    originals = {host: file.read_text() for host, file in files.items()}
    valid = {}
    for host in kraft_lab.hosts:
        host.service.reads_configuration = True
        without_keys = re.sub(r"(?m)^ssl[.]keystore.*", "", originals[host])
        valid[host] = without_keys + security_settings(kraft_lab, host)

    def edit(*replacements):
        for host, text in valid.items():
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
        ([BETWEEN_BROKERS, ("/ca.pem", "/other.pem")], "PKIX path building failed"),
        ([("required;", "required")], "not terminated by semi-colon"),
        ([(AUTHORIZER, "kafka.security.authorizer.AclAuthorizer")], "AclAuthorizer could not be"),
        ([("secrets:right", "secrets:wrong")], "keystore password was incorrect"),
        ([("listener.name.ssl.", "listener.name.SSL.")], "No available authentication scheme"),
    ],
    ids=["other CA", "JAAS", "authorizer", "provider", "upper-case prefix"],
)
def test_broken_security_setting_stops_no_broker(kraft_lab, secure, replacements, reason):
    CertificateAuthority(kraft_lab.directory, "other")
    secure(*replacements)
    finished = kraft_lab.run(*ARGUMENTS, "--broker-ids", "2", "-vv")
    assert finished.exit_code == 3 and reason in finished.stderr, finished.output
    assert PASSWORD not in finished.output and kraft_lab.service_calls() == []


def test_valid_security_settings_finish_two_rolls(kraft_lab, secure, slot):
    """The first roll adds a TLS listener, and the second makes the brokers use it."""
    for replacements in ([], [BETWEEN_BROKERS]):
        secure(*replacements)
        finished = kraft_lab.run(*ARGUMENTS, timeout=400)
        assert finished.exit_code == 0, finished.output
        assert "[configuration-" not in finished.output and "[certificate-" not in finished.output
    slot.forget()  # the brokers now run with different listeners
