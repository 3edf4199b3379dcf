"""How changes are grouped, and how a terminal lays out the plan."""

from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.changes import Change
from kafka_rolling_restart.model.progress import Record
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.changes import group_changes
from kafka_rolling_restart.output.items import Brief
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.terminal import plan
from kafka_rolling_restart.roll.preflight.findings import list_problems
from tests.support.fakes.common import EntryRecorder

BROKERS = {broker_id: Broker(broker_id, f"kafka{broker_id}") for broker_id in range(1, 1001)}


def test_thousand_brokers_with_their_own_values_take_a_few_lines():
    """Each of 1,000 brokers changes its own listener address and gets a different rack.

    The tool replaces each host name with HOST, so the listener changes become identical. If a
    setting has more than three different changes, the tool shows only the first (rack1).
    """

    def changes(broker):
        listeners = (f"A://{broker.host}:9092", f"A://{broker.host}:9099")
        yield Change("advertised.listeners", *listeners)
        yield Change("broker.rack", old="a", new=f"rack{broker.id}")
        if broker.id == 7:
            yield Change("num.io.threads", old="3", new="6")

    groups = group_changes(
        Record(broker, changes=tuple(changes(broker))) for broker in BROKERS.values()
    )
    assert [(group.nodes, [change.new for change in group.changes]) for group in groups] == [
        ("brokers 1-1000", ["A://HOST:9099", "rack1"]),
        ("broker 7", ["6"]),
    ]


def test_shared_warning_is_shown_once_and_no_secret_is_shown():
    entries = EntryRecorder()
    report = Report(entries)
    report.say("a long line", brief=Brief("Commands", "stop --token hunter2"))
    report.say("NOTE: a note", code="no-guard")
    problems = {
        broker_id: [Problem(f"kafka{broker_id} is full", "disk-nearly-full")]
        for broker_id in (1, 2, 3)
    }
    for problem, subject, brief in list_problems(BROKERS, problems):
        report.warn(problem.text, subject, code=problem.code, brief=brief)
    lines = [line.plain for line in (*plan.summary(entries, 80), *plan.sections(entries, 80))]

    assert lines == [
        "Commands  stop --token ***",
        "Notes",
        "  - a note [no-guard]",
        "",
        "Warnings",
        "  - brokers 1-3, for example 1: kafka1 is full [disk-nearly-full]",
        "",
    ]


def test_one_brokers_wrong_port_stands_out():
    """Six brokers add a listener on port 9093, but broker 4 has the typo 9903.

    The grouping ignores each broker's own host but not the port, so broker 4 is listed separately.
    """

    def record(broker_id):
        old_listeners = f"A://127.0.0.{broker_id}:9092"
        port = 9903 if broker_id == 4 else 9093
        new_listeners = f"{old_listeners},B://127.0.0.{broker_id}:{port}"
        return Record(
            BROKERS[broker_id],
            changes=(Change("advertised.listeners", old_listeners, new_listeners),),
        )

    groups = group_changes(map(record, range(1, 7)))
    assert [group.nodes for group in groups] == ["brokers 1-3, 5, 6", "broker 4"]
