"""What --watch-clients saw on each broker, in the live view, the result table and the reports."""

import json
from dataclasses import replace
from queue import SimpleQueue
from types import SimpleNamespace

import pytest

from kafka_rolling_restart.cluster.clients.watch import ClientWatch
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.model.traffic import ClientTraffic, Stall
from kafka_rolling_restart.model.verdict import Health, Verdict
from kafka_rolling_restart.output.notify import Notifier
from kafka_rolling_restart.output.report_file import document
from kafka_rolling_restart.output.tables import PROBLEM, RESTARTED, mark_of, result_table
from kafka_rolling_restart.output.terminal.view import Scene, view
from kafka_rolling_restart.roll.trouble.clients import ClientChecks
from tests.support.fakes.common import no_warning
from tests.support.readers.html_report import text_of
from tests.support.readers.json_report import parse_report
from tests.support.samples.html_reports import ScriptedRun
from tests.support.samples.progress import DONE, WAITING
from tests.support.samples.run import RUN
from tests.support.worlds.single_restart import SingleRestartWorld

RESUMED = ClientTraffic.RESUMED
STALLED = ClientTraffic.STALLED
NOT_SEEN = ClientTraffic.NOT_SEEN


def progress_with_traffic(*traffic: ClientTraffic | None) -> Progress:
    records = tuple(
        replace(DONE, broker=Broker(broker_id, f"kafka{broker_id}"), client_traffic=value)
        for broker_id, value in enumerate(traffic, 1)
    )
    return replace(WAITING, records=records)


def client_lines(progress: Progress) -> list[str]:
    lines = view(Scene(progress, now=1200), width=100, height=23)
    return [line.plain for line in lines if "client" in line.plain]


def clients_column(progress: Progress) -> list[str]:
    table = result_table(progress.records)
    return [row[table.columns.index("clients")] for row in table.rows]


def test_live_view_lists_stalled_brokers_first() -> None:
    """The arguments give the traffic of brokers 1 to 5. None means that there is no result."""
    assert client_lines(progress_with_traffic(RESUMED, RESUMED, NOT_SEEN, STALLED, None)) == [
        "client traffic stalled on broker 4; not seen on broker 3; resumed on brokers 1, 2"
    ]


def test_broker_with_stalled_clients_is_marked_as_a_problem() -> None:
    records = progress_with_traffic(RESUMED, NOT_SEEN, STALLED).records
    assert [mark_of(record) for record in records] == [RESTARTED, RESTARTED, PROBLEM]
    assert result_table(records).marks == (RESTARTED, RESTARTED, PROBLEM)


def test_shortened_table_counts_hidden_brokers_and_never_hides_a_stall() -> None:
    """One stalled broker has 20 ordinary brokers before it and 20 after it.

    Of each 20, the table shows the first 5, one summary row for the next 13, and the last 2.
    """
    before_stall = [RESUMED, NOT_SEEN] * 10
    after_stall = [RESUMED] * 20
    progress = progress_with_traffic(*before_stall, STALLED, *after_stall)
    column = clients_column(progress)

    assert len(column) == 17  # 8 rows on each side of the stalled broker
    assert column[5] == "7 not seen, 6 resumed"
    assert column[8] == "stalled"
    assert column[14] == "13 resumed"


@pytest.mark.parametrize("traffic", ClientTraffic)
def test_every_report_shows_the_traffic(traffic: ClientTraffic) -> None:
    progress = progress_with_traffic(traffic)
    report = parse_report(json.dumps(document(RUN, progress, outcome=None)))
    assert report["brokers"][0]["client_traffic"] == traffic.value
    assert clients_column(progress) == [traffic.value]
    assert f"client traffic {traffic.value}" in str(progress.records[0])

    run = ScriptedRun(brokers=1)
    run.roll()
    run.mark(ids=[1], client_traffic=traffic)
    assert "clients" in text_of(run.page)
    assert f">{traffic.value}</td>" in run.page


def test_nothing_is_shown_without_the_option() -> None:
    """Without --watch-clients, the client traffic of every broker is None."""
    progress = progress_with_traffic(None)
    assert client_lines(progress) == []
    assert clients_column(progress) == [""]  # an empty column is not drawn
    assert "client" not in str(progress.records[0])
    assert document(RUN, progress, outcome=None)["brokers"][0]["client_traffic"] is None

    run = ScriptedRun(brokers=1)
    run.roll()
    assert "clients" not in text_of(run.page)


class StalledClientWatch(ClientWatch):
    """A watch that always reports that clients have not come back to broker 1."""

    def read_if_due(self, *_arguments: object) -> None:
        self.holds = {1: Stall(broker_id=1, topics=("orders",), since=self._clock.now())}


def test_stall_is_notified_while_the_roll_is_held() -> None:
    """`StalledClientWatch` always reports that clients have not come back to broker 1.

    Such a stall holds the roll. --notify must send a trouble event now, before the run ends.
    """
    roll = SingleRestartWorld().make_roll()
    roll.hosts = {1: SimpleNamespace(stop_by_hand="stop", start_by_hand="start")}
    events: SimpleQueue[bytes] = SimpleQueue()

    def record_event(event: bytes) -> str:
        events.put(event)
        return ""

    notifier = Notifier(RUN, no_warning, record_event, roll.clock.now)
    roll.report.subscribers.append(notifier)
    roll.report.progress(WAITING)
    checks = ClientChecks(roll, StalledClientWatch(reader=None, clock=roll.clock, interval_s=10))
    checks.judge(Verdict(Health.HEALTHY), completes_streak=False)

    begin_event = json.loads(events.get(timeout=10))
    trouble_event = json.loads(events.get(timeout=10))
    assert begin_event["event"] == "begin"
    assert trouble_event["event"] == "trouble"
    assert [warning["code"] for warning in trouble_event["warnings"]] == ["clients-stalled"]
    assert [incident["brokers"] for incident in trouble_event["incidents"]] == [[1]]
