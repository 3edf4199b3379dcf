"""What the plan says where a broker's properties file does not decide alone."""

import pytest

from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings, Status
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.changes import as_read_at_start, compare
from kafka_rolling_restart.rules.controller_settings import (
    ALLOW_EVERYONE,
    FOR_BOTH_ROLES,
    ONLY_FOR_CONTROLLERS,
    describe_migration,
    find_lower_min_isr,
)
from tests.support.readers.manual import page

BROKER = {"process.roles": "broker"}
COMBINED = {"process.roles": "broker,controller"}
ZOOKEEPER = {"zookeeper.connect": "zk1"}
MIGRATING = ZOOKEEPER | {"zookeeper.metadata.migration.enable": "true"}
NO_DELETION = {"delete.topic.enable": "false"}
AUTHORIZER = {"authorizer.class.name": "StandardAuthorizer"}
MIN_ISR = "min.insync.replicas"


def changes_of(old, new, **fields):
    changes = compare(RunningSettings(old), NextSettings(new, **fields))
    return {change.name: change for change in changes}


@pytest.mark.parametrize(
    ("file", "status"),
    [(BROKER, Status.NO_EFFECT), (COMBINED, Status.PLANNED), (ZOOKEEPER, Status.PLANNED)],
)
def test_controller_setting_has_no_effect_only_on_a_kraft_broker(file, status):
    (added,) = changes_of(file, file | NO_DELETION).values()
    (removed,) = changes_of(file | NO_DELETION, file).values()

    assert (added.new, added.status, removed.status) == ("false", status, status)
    assert ("controllers" in added.note) is (file is BROKER)


@pytest.mark.parametrize("file", [BROKER, COMBINED, ZOOKEEPER])
def test_setting_for_both_roles_stays_a_change(file):
    new = file | {"num.partitions": "6", "num.io.threads": "6"}
    secret = "delegation.token.secret.key"
    changes = changes_of(file, new, hidden={secret}, unknown={"super.users"})

    assert [change.status for change in changes.values()] == [Status.PLANNED] * 4
    noted = [name for name, change in changes.items() if "controllers need" in change.note]
    assert noted == ([secret, "num.partitions", "super.users"] if file is BROKER else [])


@pytest.mark.parametrize(
    ("old", "fields", "is_risky"),
    [
        (BROKER, {}, True),
        (ZOOKEEPER, {}, True),
        (COMBINED | {"authorizer.class.name": ""}, {}, True),
        (BROKER, {"unknown": [ALLOW_EVERYONE], "may_allow_everyone": True}, False),
        (BROKER, {"unknown": [ALLOW_EVERYONE]}, True),  # it is set to false
        (ZOOKEEPER | {"authorizer.class.name": "AclAuthorizer"}, {}, False),
    ],
)
def test_only_a_new_authorizer_that_denies_by_default_is_harmful(old, fields, is_risky):
    change = changes_of(old, old | AUTHORIZER, **fields)["authorizer.class.name"]

    assert change.is_risky is is_risky


@pytest.mark.parametrize(
    ("planned", "is_risky"),
    [
        (NextSettings(unknown={ALLOW_EVERYONE}), True),
        (NextSettings(unknown={ALLOW_EVERYONE}, may_allow_everyone=True), False),
        (NextSettings(), False),  # a task has added the line, so its value is not known
    ],
)
def test_new_authorizer_gets_the_same_verdict_after_the_restart(planned, is_risky):
    after = RunningSettings(AUTHORIZER | {ALLOW_EVERYONE: None})

    changes = compare(RunningSettings({}), as_read_at_start(after, planned))

    assert any(change.is_risky for change in changes) is is_risky


@pytest.mark.parametrize(
    ("old", "new", "is_edited", "warns"),
    [
        pytest.param(ZOOKEEPER, MIGRATING | NO_DELETION, True, True, id="switched on"),
        pytest.param(ZOOKEEPER | NO_DELETION, MIGRATING, True, True, id="line removed too"),
        pytest.param(ZOOKEEPER, MIGRATING, True, False, id="nothing to copy"),
        pytest.param(ZOOKEEPER, MIGRATING | dict.fromkeys(AUTHORIZER, ""), True, False, id="empty"),
        pytest.param(ZOOKEEPER, ZOOKEEPER | NO_DELETION, True, False, id="no migration"),
        pytest.param(MIGRATING, MIGRATING | NO_DELETION, True, False, id="already on"),
        pytest.param(BROKER, MIGRATING | NO_DELETION, True, False, id="back from KRaft"),
        pytest.param(None, MIGRATING | NO_DELETION, True, True, id="unreadable"),
        pytest.param(None, MIGRATING | NO_DELETION, False, False, id="unreadable and unedited"),
    ],
)
def test_only_the_first_roll_of_a_migration_warns(old, new, is_edited, warns):
    running = RunningSettings(old) if old else None
    text = describe_migration([(running, NextSettings(new, is_edited=is_edited))])

    assert bool(text) is warns
    assert (": delete.topic.enable. " in text) is warns


@pytest.mark.parametrize(
    ("dynamic_value", "is_cluster_wide", "in_file", "advised"),
    [
        ("1", True, "3", "3"),
        ("1", True, None, "2"),  # the host was not checked, and the broker started with 2
        ("1", True, "1", ""),
        ("3", True, "2", ""),
        ("1", False, "2", ""),
    ],
)
def test_only_a_lower_cluster_wide_min_isr_warns(dynamic_value, is_cluster_wide, in_file, advised):
    dynamic = DynamicSetting(MIN_ISR, dynamic_value, is_cluster_wide)
    running = RunningSettings({MIN_ISR: "2"}, overridden_by={MIN_ISR: dynamic})
    upcoming = NextSettings({MIN_ISR: in_file}) if in_file else None

    values = find_lower_min_isr([(running, upcoming), (None, upcoming)])

    assert values == ((int(advised), int(dynamic_value)) if advised else None)


def test_manual_lists_every_setting():
    for_controllers, _, for_both = page("controllers.rst").partition("**Both roles need**")

    assert [name for name in ONLY_FOR_CONTROLLERS if f"``{name}``" not in for_controllers] == []
    assert [name for name in FOR_BOTH_ROLES if f"``{name}``" not in for_both] == []
