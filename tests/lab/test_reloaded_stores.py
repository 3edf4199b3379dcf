"""A certificate reload leaves a dynamic key store, which a KRaft start compares with the file's."""

import re
import shutil
import ssl
from pathlib import Path

import pytest

from tests.support.clusters.lab_edits import edit, follow_restart_steps, run, set_dynamic
from tests.support.clusters.reports import AS_JSON, report_of

from .command import ExitCode
from .kafka_tools import run_kafka_tool
from .kraft import KraftLab
from .lab import Lab
from .settings import SECURE_PORT, secure_settings

BROKEN = "configuration-broken"
GENERAL = "ssl.keystore.location"
OWN = f"listener.name.sasl_ssl.{GENERAL}"
JOB = f"{AS_JSON} --broker-ids 1"
QUIET_JOB = "--broker-ids 1 --quiet"

each_version = pytest.mark.parametrize("version", ["3.9", "4.1"])


class TlsLab(Lab):
    """ZooKeeper brokers with the second listener of a `KraftLab`, but without an authorizer."""

    def _settings_of(self, node, mode):
        settings = secure_settings(self.authority, node, ["broker"])
        del settings["authorizer.class.name"]
        return super()._settings_of(node, mode) | settings


def issue(lab, file_name, *more_names, subject="broker-1", days=365):
    host = lab.hosts[0]
    store = lab.authority.issue(subject, host.address, *more_names, days=days)
    return Path(shutil.copy(store, host.directory / file_name))


def start_with_store(lab, name):
    """Restart broker 1 with a key store of its own in this line, and return that store."""
    host = lab.hosts[0]
    store = issue(lab, "old.pem")
    text = (host.directory / "server.properties").read_text()
    edit([host], re.search(f"(?m)^{GENERAL}=.*", text)[0], f"{name}={store}")
    host.restart()
    lab.wait_healthy()
    return store


def reload(lab, store):
    set_dynamic(lab, {OWN: store}, broker_id=1)
    return store


def serves(lab, store):
    served = ssl.get_server_certificate((lab.hosts[0].address, SECURE_PORT), timeout=20)
    return served.strip() in store.read_text()


@each_version
def test_deleted_store_is_refused_until_the_file_names_the_dynamic_one(boot, version):
    lab = boot(KraftLab, version=version, controllers=1)
    old = start_with_store(lab, GENERAL)
    new = reload(lab, issue(lab, "new.pem"))
    assert run(lab, QUIET_JOB).output == ""
    old.unlink()
    pids = lab.pids()

    refused = run(lab, QUIET_JOB, ExitCode.REFUSED)

    assert "opens the store in the properties file first" in refused.stderr
    assert lab.pids() == pids
    edit(lab.hosts[:1], str(old), str(new))
    assert run(lab, QUIET_JOB).output == ""
    assert serves(lab, new)


def test_expired_certificate_is_refused_if_the_dynamic_settings_name_the_same_store(boot):
    lab = boot(KraftLab, version="3.9", controllers=1)
    store = start_with_store(lab, GENERAL)
    reloaded = {
        OWN: f"{store.parent}/./{store.name}",
        "listener.name.sasl_ssl.ssl.keystore.type": "PEM",
    }
    set_dynamic(lab, reloaded, broker_id=1)
    assert run(lab, QUIET_JOB).output == ""
    issue(lab, store.name, days=-1)

    refused = run(lab, QUIET_JOB, ExitCode.REFUSED)

    assert "[certificate-not-valid]" in refused.stderr


def test_deleted_store_does_no_harm_with_zookeeper(boot):
    lab = boot(TlsLab)
    old = start_with_store(lab, GENERAL)
    new = reload(lab, issue(lab, "new.pem"))
    old.unlink()

    run(lab, JOB)

    assert serves(lab, new)


@each_version
def test_discard_under_the_listeners_own_line_stops_the_roll(boot, version):
    lab = boot(KraftLab, version=version, controllers=1)
    old = start_with_store(lab, OWN)
    new = reload(lab, issue(lab, "new.pem"))
    assert run(lab, QUIET_JOB).output == ""
    moved = new.rename(new.with_name("moved.pem"))

    report = report_of(run(lab, JOB, ExitCode.ENDED_EARLY))

    assert report.incidents == [(BROKEN, [1])]
    assert serves(lab, old)
    run(lab, "--broker-ids 2", ExitCode.REFUSED)
    follow_restart_steps(lab, report, {"whose file is gone": lambda: moved.rename(new)})
    assert "has been resolved" in run(lab, JOB).output
    assert serves(lab, new)


@pytest.mark.parametrize(("version", "name"), [("3.9", GENERAL), ("4.1", OWN)])
def test_new_store_is_highlighted_and_each_advice_lets_the_roll_finish(boot, version, name):
    lab = boot(KraftLab, version=version, controllers=1)
    old = start_with_store(lab, name)
    reload(lab, issue(lab, "dynamic.pem"))

    # Kafka accepts a dynamic store with one more name.
    with_name = issue(lab, "with-name.pem", "localhost")
    edit(lab.hosts[:1], str(old), str(with_name))
    assert "point the dynamic setting" in run(lab, f"{QUIET_JOB} --dry-run").stderr
    reload(lab, with_name)
    assert run(lab, QUIET_JOB).output == ""
    assert serves(lab, with_name)

    # It rejects one with another subject.
    renamed = issue(lab, "renamed.pem", subject="renamed")
    edit(lab.hosts[:1], str(with_name), str(renamed))
    assert "copy the new store" in run(lab, f"{QUIET_JOB} --dry-run").stderr
    with pytest.raises(AssertionError, match="DistinguishedName does not match"):
        reload(lab, renamed)
    shutil.copy(renamed, with_name)
    run(lab, JOB)
    assert serves(lab, renamed)

    # Nobody reads the plan.
    unnoticed = issue(lab, "unnoticed.pem", subject="unnoticed")
    edit(lab.hosts[:1], str(renamed), str(unnoticed))
    report = report_of(run(lab, JOB, ExitCode.ENDED_EARLY))
    assert report.incidents == [(BROKEN, [1])]
    copy = {"copy the new store": lambda: shutil.copy(unnoticed, with_name)}
    follow_restart_steps(lab, report, copy)
    assert "has been resolved" in run(lab, JOB).output
    assert serves(lab, unnoticed)

    # After a discard, Kafka also accepts a dynamic store with another subject.
    last = issue(lab, "last.pem", subject="last")
    edit(lab.hosts[:1], str(unnoticed), str(last))
    report = report_of(run(lab, JOB, ExitCode.ENDED_EARLY))
    follow_restart_steps(lab, report, {"point the dynamic setting": lambda: reload(lab, last)})
    assert "has been resolved" in run(lab, JOB).output
    assert serves(lab, last)


def test_client_of_kafka_4_brings_the_other_discarded_settings_back_at_once(boot):
    lab = boot(KraftLab, version="3.9", controllers=1)
    old = start_with_store(lab, GENERAL)
    reload(lab, issue(lab, "dynamic.pem"))
    others = {"message.max.bytes": "5000000", "listener.name.plaintext.max.connections": "4000"}
    set_dynamic(lab, others, broker_id=1)
    renamed = issue(lab, "renamed.pem", subject="renamed")
    edit(lab.hosts[:1], str(old), str(renamed))
    report = report_of(run(lab, JOB, ExitCode.ENDED_EARLY))
    report.find_in_steps("ONLY with Kafka 4's kafka-configs.sh")

    reload(lab, renamed)

    in_effect = run_kafka_tool(
        lab,
        f"kafka-configs.sh --bootstrap-server {lab.bootstrap} --describe --entity-type brokers "
        "--entity-name 1",
    )
    assert all(f"  {name}={value} " in in_effect for name, value in others.items())
    assert serves(lab, renamed)
    assert report_of(run(lab, f"{JOB} --dry-run")).incidents == []
