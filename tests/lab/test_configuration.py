"""Kafka's own check of a configuration, on real brokers."""

import pytest

from .slot import on_labs

ARGUMENTS = ("-t", "lab", "--no-confirm", "--check-interval", "0.5", "--check-count", "2")
BOTH_SET = "security.inter.broker.protocol=PLAINTEXT"
pytestmark = on_labs("kraft_lab", {"controllers": 1})


@pytest.fixture
def host(kraft_lab):
    host = kraft_lab.hosts[1]
    host.service.reads_configuration = True
    file = host.folder / "server.properties"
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
    (host.folder / "empty").mkdir(exist_ok=True)
    with (host.folder / "server.properties").open("a") as file:
        print(line.format(host.folder), file=file)
    finished = kraft_lab.run(*ARGUMENTS)
    assert finished.status == 3 and why in finished.stderr, finished.said
    assert "--no-configuration-check" in finished.stderr and kraft_lab.service_calls() == []
    assert kraft_lab.run(*ARGUMENTS, "--dry-run", "--no-configuration-check").status == 0


def test_the_run_names_what_an_upgrade_broke_and_does_not_retry(kraft_lab, host):
    breaks = f"echo {BOTH_SET} >> {host.folder}/server.properties"
    finished = kraft_lab.run(*ARGUMENTS, "--broker-ids", "2", "--while-stopped", breaks)
    assert (finished.status, finished.code) == (5, "broker-cannot-start"), finished.said
    assert "Kafka rejects its configuration: Only one of" in finished.last_sentence
    assert len(host.called("service kafka start")) == 1
