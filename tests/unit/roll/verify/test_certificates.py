"""A roll whose certificates become invalid or unreadable after the preflight."""

import time
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.hosts.start_check.listeners import needs_served
from kafka_rolling_restart.hosts.start_check.response import Configuration
from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.model.severity import Repairs
from kafka_rolling_restart.model.tls import NodeTls, Store, TlsListener
from kafka_rolling_restart.roll.verify.certificates import (
    report_earliest_expiry,
    require_usable_stores,
    require_valid_certificates,
    with_certificates,
)
from tests.simulation.world import World
from tests.support.samples.certificates import CertificateAuthority, chain_of
from tests.support.worlds.schedules import FOUR_BROKERS_IN_PAIRS

DAY_S = 86400


def node_tls_with(chain, now):
    """Return what a host reports if its node has this certificate in its store, and serves it."""
    listener = TlsListener(
        "A", Store("the key store", certificates=chain), address=("127.0.0.1", 9094)
    )
    if needs_served(listener, now):
        listener = replace(listener, served=chain)
    return NodeTls((listener,), now)


class TlsWorld(World):
    """Four brokers, two at a time, with the same TLS listeners before and after their restarts."""

    def __init__(self, tls_before, tls_after, has_tasks=True):
        super().__init__(FOUR_BROKERS_IN_PAIRS)
        self.tls_before = tls_before
        for host in self.hosts:
            host.read_tls = lambda _jvm: tls_after
            host.read_configuration = lambda _jvm: Configuration()
            host._node.repairs = Repairs(task=has_tasks, post_stop_task=has_tasks)
            tls_before_stop = tls_before if has_tasks else tls_after
            host._start_check.result = Configuration(tls=tls_before_stop)

    def make_roll(self):
        roll = super().make_roll()
        roll.tls_in_preflight = dict.fromkeys(roll.brokers, self.tls_before)
        return roll


@pytest.mark.parametrize(
    ("days_from_now", "is_valid"),
    [(0, True), (101, False), (-4, False)],
    ids=["valid", "expired", "not valid yet"],
)
def test_certificates_installed_by_tasks_are_checked_after_the_first_batch(
    tmp_path, days_from_now, is_valid
):
    """Four brokers are restarted in pairs. Their certificate is valid for the next 100 days.

    After a restart, the host's date is shifted by ``days_from_now``. If the certificate is invalid
    on that date, the run aborts after the first pair. That pair needs another restart, so all four
    brokers remain to be restarted.
    """
    chain = chain_of(CertificateAuthority(tmp_path, days=900).issue("broker", days=100))
    now = time.time()
    tls_before = node_tls_with(chain, now)
    tls_after = node_tls_with(chain, now + days_from_now * DAY_S)
    world = TlsWorld(tls_before, tls_after)

    exit_code = world.run().exit_code

    stopped_ids = set(world.stopped_ids)
    paged_ids = {node for incident in world.outcome.incidents for node in incident.broker_ids}
    assert paged_ids == (set() if is_valid else stopped_ids)
    progress = world.roll.progress
    ids_with_problem = {record.broker.id for record in progress.records if record.problem}
    if is_valid:
        assert exit_code == 0
        assert len(stopped_ids) == 4
        assert ids_with_problem == set()
    else:
        assert exit_code == 4
        assert len(stopped_ids) == 2
        assert ids_with_problem == stopped_ids
        assert len(progress.left) == 4
        assert "[certificate-not-valid]" in world.output
        assert "This also affects broker" in world.output


@pytest.mark.parametrize("has_tasks", [True, False], ids=["after a restart", "before a stop"])
@pytest.mark.parametrize("is_readable", [True, False])
def test_node_whose_certificates_cannot_be_read_gets_a_warning(tmp_path, has_tasks, is_readable):
    """Tasks may replace certificates, so a run with tasks checks them after each restart instead
    of before each stop. Either way, each of the four brokers gets its own warning."""
    chain = chain_of(CertificateAuthority(tmp_path).issue("broker"))
    tls_before = node_tls_with(chain, time.time())
    tls_after = tls_before if is_readable else NodeTls(unchecked="timed out")
    world = TlsWorld(tls_before, tls_after, has_tasks)
    world.report._quiet = True

    assert world.run().exit_code == 0

    warnings = [line for line in world.console.errors if "[configuration-unchecked]" in line]
    assert len(warnings) == (0 if is_readable else 4)


def test_certificate_that_has_become_invalid_since_the_preflight_prevents_the_stop(tmp_path):
    authority = CertificateAuthority(tmp_path)
    valid = chain_of(authority.issue("valid"))
    expired = chain_of(authority.issue("expired", days=-1))
    tls_before = node_tls_with(valid, time.time())
    listener = TlsListener("A", Store("the key store", certificates=expired), served=valid)
    world = TlsWorld(tls_before, replace(tls_before, listeners=(listener,)), has_tasks=False)

    world.run()

    assert world.ending.code == "certificate-not-valid"
    assert world.stopped_ids == []


def test_store_that_a_task_may_replace_is_not_judged_before_the_restart(tmp_path):
    chain = chain_of(CertificateAuthority(tmp_path).issue("broker", days=100))
    now = time.time()
    world = TlsWorld(node_tls_with(chain, now), node_tls_with(chain, now + 101 * DAY_S))
    unreadable = NodeTls(unchecked="no such file")
    world.hosts[0]._start_check.result = Configuration(tls=unreadable)
    roll = world.make_roll()

    require_usable_stores(roll, roll.brokers[1])
    require_valid_certificates(roll, [roll.brokers[1]])

    assert world.console.errors == []


def test_expired_certificate_that_a_task_may_replace_gets_a_warning_before_the_stop(tmp_path):
    authority = CertificateAuthority(tmp_path)
    tls = node_tls_with(chain_of(authority.issue("valid")), time.time())
    expired = Store("the key store", certificates=chain_of(authority.issue("expired", days=-1)))
    world = TlsWorld(replace(tls, listeners=(TlsListener("A", expired),)), tls)

    assert world.run().exit_code == 0

    warnings = [line for line in world.console.errors if "[certificate-not-valid]" in line]
    assert len(warnings) == 4


@pytest.mark.parametrize("has_tasks", [True, False])
def test_expired_store_that_a_dynamic_setting_overrides_is_ignored(tmp_path, has_tasks):
    authority = CertificateAuthority(tmp_path)
    expired = Store("the key store", certificates=chain_of(authority.issue("expired", days=-1)))
    listener = TlsListener("A", expired, served=chain_of(authority.issue("renewed")))
    tls = NodeTls((listener,), time.time())
    world = TlsWorld(tls, tls, has_tasks)
    roll = world.make_roll()
    name = "listener.name.a.ssl.keystore.location"
    override = DynamicSetting(name, "/renewed.p12", is_cluster_wide=False)
    roll.registry.running_settings = lambda _id: RunningSettings({}, overridden_by={name: override})

    require_usable_stores(roll, roll.brokers[1])

    assert world.console.errors == []


KRAFT = {"process.roles": "broker"}


def find_refusals(tls, dynamic_name, started_with, file):
    """Return what the plan and the check before the stop refuse under a dynamic store."""
    roll = TlsWorld(tls, tls, has_tasks=False).make_roll()
    name = f"listener.name.a.ssl.{dynamic_name}.location"
    overrides = {name: DynamicSetting(name, "/renewed.p12", is_cluster_wide=False)}
    running = roll.running_settings[1] = RunningSettings(started_with, overridden_by=overrides)
    roll.registry.running_settings = lambda _id: running
    settings = None if file is None else NextSettings(file)
    roll.hosts[1]._start_check.result = Configuration(tls=tls, settings=settings)

    plan = with_certificates(roll, {1: Readiness(tls=tls, settings=settings)})
    refusals = [problem.text for problem in plan[1].problems]
    try:
        require_usable_stores(roll, roll.brokers[1])
    except EndedEarly as error:
        refusals.append(str(error))
    return refusals


@pytest.mark.parametrize("dynamic_name", ["keystore", "truststore"])
@pytest.mark.parametrize(
    ("started_with", "file", "count"),
    [
        pytest.param(KRAFT, KRAFT, 2, id="KRaft"),
        pytest.param(KRAFT, None, 2, id="KRaft, but the file is too large to compare"),
        pytest.param({}, KRAFT, 2, id="a migration"),
        pytest.param({}, {}, 0, id="ZooKeeper"),
    ],
)
def test_broken_store_under_a_dynamic_one_is_refused_only_with_kraft(
    dynamic_name, started_with, file, count
):
    tls = NodeTls((TlsListener("A", rejection="no such file"),), time.time())

    refusals = find_refusals(tls, dynamic_name, started_with, file)

    assert len(refusals) == count
    assert all("opens the store in the properties file first" in text for text in refusals)


@pytest.mark.parametrize("days", [365, -1])
def test_old_store_that_a_reload_has_kept_is_not_refused(tmp_path, days):
    old = chain_of(CertificateAuthority(tmp_path).issue("old", days=days))

    assert find_refusals(node_tls_with(old, time.time()), "keystore", KRAFT, KRAFT) == []


def test_plan_reports_the_earliest_expiry(tmp_path):
    tls = node_tls_with(chain_of(CertificateAuthority(tmp_path).issue("broker")), time.time())
    world = TlsWorld(tls, tls)
    roll = world.make_roll()

    report_earliest_expiry(roll, {1: Readiness(), 2: Readiness(tls=tls)})

    assert f"UTC: {roll.brokers[2]}, listener A" in world.output
