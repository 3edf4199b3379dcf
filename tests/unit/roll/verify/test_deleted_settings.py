"""A dynamic setting of a listener vanishes if it is deleted, and also if it is discarded."""

import re
import shlex
from dataclasses import replace

import pytest

from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.changes import DynamicSetting
from tests.support.worlds.file_world import UPGRADE
from tests.support.worlds.settings_world import FETCHERS, SettingsWorld

PREFIX = "listener.name.plaintext."
KEY_STORE = {f"{PREFIX}ssl.keystore.location": "/new.pem"}
KEY_STORE_TYPE = {f"{PREFIX}ssl.keystore.type": "PEM"}
PASSWORDS = {f"{PREFIX}ssl.key.password": "secret", f"{PREFIX}ssl.keystore.password": "secret"}
TRUST_STORE = {f"{PREFIX}ssl.truststore.location": "/ca.pem"}
CONNECTIONS = {f"{PREFIX}max.connections": "4000"}
THREADS = f"{PREFIX}num.network.threads"
MAX_BYTES = {"message.max.bytes": "5000000"}


@pytest.fixture
def cluster(tmp_path):
    def make(dynamic, **options):
        world = SettingsWorld(**options)
        world.metrics_path = tmp_path / "roll.prom"
        world.dynamic = dict(dynamic)
        return world

    return make


def delete(world, settings):
    world.dynamic = {name: value for name, value in world.dynamic.items() if name not in settings}


@pytest.mark.parametrize("roles", ["broker", ""])
@pytest.mark.parametrize(
    ("deleted", "kept", "written"),
    [
        pytest.param(CONNECTIONS, {}, {}, id="a setting that Kafka never rejects"),
        pytest.param({THREADS: "6"}, {}, {}, id="a count in range"),
        pytest.param(KEY_STORE, {}, KEY_STORE, id="a store that moves into the file"),
        pytest.param(KEY_STORE, TRUST_STORE, {}, id="another store still applies"),
    ],
)
def test_roll_finishes_if_a_setting_is_deleted_during_a_restart(
    cluster, deleted, kept, written, roles
):
    world = cluster(deleted | kept, post_stop=UPGRADE, roles=roles)

    def move(server, _task):
        world.edit(written, [server.id])
        delete(world, deleted)

    world.on_task_finished = move

    assert world.run_job().code == "done"
    assert not world.lock.marker


@pytest.mark.parametrize(
    ("dynamic", "lines", "keeps_cluster_wide"),
    [
        pytest.param(KEY_STORE, {}, False, id="the only setting"),
        pytest.param(KEY_STORE | KEY_STORE_TYPE, KEY_STORE_TYPE, False, id="one is only listed"),
        pytest.param(KEY_STORE, dict.fromkeys(KEY_STORE, "/old.pem"), False, id="the file's store"),
        pytest.param(KEY_STORE | CONNECTIONS, {}, True, id="the other scope survives"),
        pytest.param({THREADS: "12"}, {}, False, id="a count out of range"),
        pytest.param(MAX_BYTES | CONNECTIONS, {}, False, id="another setting shows it"),
    ],
)
def test_discard_stops_the_roll_and_holds_the_next(cluster, dynamic, lines, keeps_cluster_wide):
    world = cluster(dynamic, lines=lines, version="4.1.1")
    world.ids_without_key_store = {1, 2, 3}
    world.keeps_cluster_wide = keeps_cluster_wide

    assert world.run_job().status == ExitStatus.ENDED_EARLY
    assert world.run_job("--broker-ids=2,3").status == ExitStatus.REFUSED
    assert world.stopped_ids == [1]


def discarded(cluster, dynamic, **options):
    world = cluster(dynamic, **options)
    world.ids_without_key_store = {1, 2, 3}
    assert world.run_job().status == ExitStatus.ENDED_EARLY
    return world


def repair_and_delete(world, settings):
    world.ids_without_key_store = set()
    world.restart_by_hand(1)
    delete(world, settings)


def test_record_ends_once_another_listener_setting_of_its_scope_applies_again(cluster):
    world = discarded(cluster, KEY_STORE | TRUST_STORE)

    repair_and_delete(world, KEY_STORE)

    assert world.run_job("--broker-ids=2,3").code == "done"
    assert not world.lock.marker


def test_record_ends_after_a_repair_by_hand(cluster):
    world = discarded(cluster, KEY_STORE | MAX_BYTES)

    repair_and_delete(world, {})

    assert world.run_job("--broker-ids=2,3").code == "done"


def test_restarts_by_hand_without_a_fix_do_not_spread_the_discard(cluster):
    world = discarded(cluster, KEY_STORE | MAX_BYTES)
    world.keeps_cluster_wide = True

    for _ in range(3):
        world.restart_by_hand(1)
        assert [incident.broker_ids for incident in world.run_job().incidents] == [(1,)]

    assert set(world.stopped_ids) == {1}


def test_own_key_store_does_not_end_the_record_of_a_cluster_wide_count(cluster):
    world = discarded(cluster, {THREADS: "12"}, version="4.1.1")
    read = world.registry.running_settings
    own = {name: DynamicSetting(name, path, False) for name, path in KEY_STORE.items()}
    world.registry.running_settings = lambda node_id: replace(read(node_id), overridden_by=own)

    assert world.run_job("--broker-ids=2,3").status == ExitStatus.REFUSED


def test_record_ends_once_the_broker_has_read_the_setting_from_its_file(cluster):
    world = discarded(cluster, KEY_STORE)
    world.edit(KEY_STORE)

    repair_and_delete(world, KEY_STORE)

    assert world.run_job("--broker-ids=2,3").code == "done"


def test_value_that_the_file_has_too_shows_no_repair(cluster):
    world = discarded(cluster, KEY_STORE | MAX_BYTES)
    world.edit(MAX_BYTES)
    world.restart_by_hand(1)

    assert world.run_job("--broker-ids=2,3").status == ExitStatus.REFUSED


def test_cluster_wide_setting_that_survives_a_retry_shows_no_repair(cluster):
    world = discarded(cluster, KEY_STORE | MAX_BYTES, post_stop=UPGRADE)
    world.on_task_finished = lambda _server, _task: setattr(world, "keeps_cluster_wide", True)

    assert world.run_job().status == ExitStatus.ENDED_EARLY
    assert world.run_job("--broker-ids=2,3").status == ExitStatus.REFUSED
    assert world.stopped_ids == [1, 1]


@pytest.mark.parametrize(
    ("options", "deleted", "kept"),
    [
        ([], KEY_STORE, {}),
        (["--started-before=9d"], KEY_STORE, {}),
        (["--broker-ids=2", "--dry-run"], KEY_STORE, {}),
        (["--broker-ids=2,3"], KEY_STORE, MAX_BYTES),
        ([], KEY_STORE | KEY_STORE_TYPE | PASSWORDS, MAX_BYTES),  # more than the record keeps
    ],
)
def test_printed_command_ends_the_record_of_a_setting_that_may_have_been_deleted(
    cluster, options, deleted, kept
):
    world = discarded(cluster, deleted | kept)
    repair_and_delete(world, deleted)

    line = world.run_job(*options).line

    assert "may have been deleted" in line
    command = re.search(r"`([^`]*--bootstrap-server n1:9092 [^`]*)`", line)[1]
    arguments = shlex.split(command.partition("n1:9092")[2])
    assert "--no-confirm" not in arguments
    world.is_confirmed = True
    assert world.run_job(*arguments).code == "done"
    world.is_confirmed = False
    assert world.run_job().code == "done"


@pytest.mark.parametrize(
    ("others", "lines"), [(MAX_BYTES, {}), ({}, dict.fromkeys(KEY_STORE, "/old.pem"))]
)
def test_discard_that_a_listed_setting_shows_is_not_called_a_deletion(cluster, others, lines):
    world = discarded(cluster, KEY_STORE | others, lines=lines)

    assert "deleted" not in world.outcome.line


def test_incident_begins_with_the_likely_cause(cluster):
    world = discarded(cluster, {"min.insync.replicas": "2"} | CONNECTIONS | KEY_STORE)

    (incident,) = world.outcome.incidents
    assert f"WITHOUT the dynamic `{PREFIX}ssl.keystore.location`" in incident.summary


def test_only_numbers_are_shown_of_discarded_settings(cluster):
    url = {f"{PREFIX}sasl.oauthbearer.jwks.endpoint.url": "https://127.0.0.1/keys?sig=abc123"}
    world = cluster(url | {FETCHERS: "4"}, version="4.1.1")

    outcome = world.run_job()

    assert f"{FETCHERS}=4" in outcome.line
    assert "jwks.endpoint.url" in outcome.line
    assert "abc123" not in outcome.text + world.output


@pytest.mark.parametrize("others", [{}, {"log.retention.ms": "2592000000"}])
def test_steps_after_a_discard_advise_copying_the_new_key_store(cluster, others):
    world = cluster(KEY_STORE | others)
    world.ids_without_key_store = {1}

    steps = world.run_job().steps

    assert any("copy the new store" in step.text for step in steps)
