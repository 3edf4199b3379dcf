"""What a run says and does about partitions that cannot spare a broker: in the plan, and right
before a stop."""

from collections.abc import Collection
from typing import Any

import pytest

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.cluster_state import (
    ClusterState,
    Partition,
    Placement,
    Replicas,
    Topic,
)
from kafka_rolling_restart.roll.effects import read_placement, report_topic_impact
from kafka_rolling_restart.settings.run import AvailabilityRule
from tests.support.worlds.single_restart import SingleRestartWorld

CONTROLLER = Broker(9, "c9", is_broker=False, is_controller=True)
WHOLE = Placement((Topic("clicks", (Replicas((1, 2, 3), (1, 2, 3)),), 2),))
BEHIND = Placement((Topic("clicks", (Replicas((1, 2, 3), (1, 2)),), 2),))
HARMED = Placement(
    (
        Topic("alone", (Replicas((1,), (1,)), Replicas((1, 2), (1, 2))), 2),
        Topic("strict", (Replicas((1, 2, 3), (1, 2, 3)), Replicas((1, 2), (1, 2))), 3),
        Topic("elsewhere", (Replicas((2,), (2,)),), 1),
    )
)


class Placed(SingleRestartWorld):
    """The one broker has partitions; ``seen`` is where they are at each question, the last of it
    for ever."""

    def __init__(self, *seen: Placement | Exception | None) -> None:
        super().__init__()
        self.seen = list(seen)
        self.asked_at: list[float] = []
        self.registry.placement = self.placement

    def placement(
        self, stopping: Collection[int] | None = None, timeout: float | None = None
    ) -> Placement | None:
        self.asked_at.append(self.clock.now())
        found = self.seen.pop(0) if len(self.seen) > 1 else self.seen[0]
        if isinstance(found, Exception):
            raise found
        return found

    def harm(self, **rule: Any) -> list[str]:
        """Return the codes of what is to be refused in the plan."""
        self.run()
        self.console.lines.clear()
        self.roll.watch.availability = AvailabilityRule(**rule)
        self.roll.choose([*self.roll.plan, CONTROLLER])
        return [one.code for one in report_topic_impact(self.roll, read_placement(self.roll.watch))]


def test_the_plan_warns_of_topics_that_no_order_of_restarts_keeps_available() -> None:
    scene = Placed(HARMED)
    assert scene.harm() == []
    assert len(scene.stops) == 1  # they hold up nothing
    assert "partitions with a single replica: alone." in scene.output
    assert "consumers will get no new messages" in scene.output
    assert "--entity-name strict --add-config min.insync.replicas=1`" in scene.output
    assert "elsewhere" not in scene.output
    assert Placed(HARMED).harm(is_required=True) == ["topics-unavailable", "writes-refused"]


def test_replica_is_treated_as_needed_if_it_will_be_in_sync_by_the_stop() -> None:
    for replicas, codes in (
        (Replicas((1, 2, 3), (1, 2, 3)), []),
        (Replicas((1, 2), (2,)), ["writes-refused"]),
        (Replicas((1, 2, 3), (2, 3), (1,)), []),  # a reassignment removes it before
        (Replicas((1, 2, 3), (1, 2, 3), (1,)), ["writes-refused"]),
        (Replicas((1, 2, 3), (1,), adding=(2, 3)), []),  # the run waits until they are copied
    ):
        assert Placed(Placement((Topic("t", (replicas,), 2),))).harm(is_required=True) == codes


def test_unknown_availability_is_a_note_unless_availability_is_required() -> None:
    for seen in [None, RegistryUnavailable("no answer"), Placement(unknown="an ACL is missing")]:
        assert Placed(seen).harm(is_required=True) == ["availability-unknown"]
        scene = Placed(seen)
        assert scene.harm() == []
        assert "NOTE: cannot " in scene.output and "[availability-unknown]" in scene.output


def test_restarting_only_controllers_reports_no_topic_impact() -> None:
    scene = Placed(None)
    scene.roll = scene.make_roll()
    scene.roll.choose([CONTROLLER])
    assert report_topic_impact(scene.roll, "no answer") == [] and scene.output == ""


def test_isr_margin_without_effect_is_reported() -> None:
    """Where Kafka only does not answer now, it is asked again before each stop."""
    for seen, margin, is_said in (
        (None, 1, True),
        (None, None, False),
        (WHOLE, 1, False),
        (RegistryUnavailable("no answer"), 1, False),
    ):
        scene = Placed(seen)
        scene.harm(margin=margin)
        assert ("--isr-margin has no effect in this run" in scene.output) is is_said


def test_running_reassignment_is_reported_unless_the_run_waits_for_it() -> None:
    for count, waits, is_said in (12, False, True), (12, True, False), (0, False, False):
        scene = Placed(Placement(WHOLE.topics, reassigned=count))
        assert scene.harm(waits_for_reassignments=waits) == []
        assert (f"a reassignment is moving {count} partitions" in scene.output) is is_said


def test_stop_waits_until_the_partitions_tolerate_it() -> None:
    scene = Placed(BEHIND, BEHIND, BEHIND, WHOLE)
    assert scene.run().exit_code == 0 and "Waiting until broker 3 is in sync" in scene.output
    (stop,) = scene.stops
    # two healthy checks in a row, and the last look, since it could not be spared
    assert [at <= stop.at for at in scene.asked_at[3:6]] == [True, True, True]


def test_broker_is_not_stopped_if_partitions_may_need_it() -> None:
    away = RegistryUnavailable("no broker is caught up")
    for seen, why in ((BEHIND, "clicks-0"), (away, "no broker is caught up")):
        scene = Placed(seen)
        assert why in scene.run_expecting(exit_code=3) and scene.stops == []


def test_reassignments_are_waited_for_only_on_request() -> None:
    for count, waits, status in (3, True, 3), (None, True, 3), (0, True, 0), (3, False, 0):
        scene = Placed(WHOLE)
        state = ClusterState(0, 0, sources=(1,), partitions=9, reassigned=count)
        scene.registry.state = lambda *_args, state=state: state
        scene.availability = AvailabilityRule(waits_for_reassignments=waits)
        assert scene.run().exit_code == status, (count, waits)
        assert len(scene.stops) == (status == 0)


def test_raised_min_isr_blocks_the_stop_if_availability_is_required() -> None:
    """For a stop of one broker, a placement names no minimum that makes no difference."""
    replicas = (Replicas((1, 2), (1, 2)),)
    for required, stops in (False, 1), (True, 0):
        scene = Placed(None)
        scene.registry.placement = lambda stopping=None, _timeout=None: Placement(
            (Topic("clicks", replicas, 2 if stopping is None else None),)
        )
        scene.availability = AvailabilityRule(is_required=required)
        assert scene.run().exit_code == (0 if stops else 3)
        assert len(scene.stops) == stops and ("[writes-refused]" in scene.output) is required


@pytest.mark.parametrize(("allows_downtime", "stops"), [(False, 0), (True, 1)])
def test_accepted_replicas_on_a_fenced_broker_still_block_an_unsafe_stop(allows_downtime, stops):
    behind = Partition("clicks", 0, (1, 2, 9), (1, 2), 1)
    state = ClusterState(0, 0, (1,), frozenset([9]), partitions=1, under_replicated=(behind,))
    scene = Placed(Placement((Topic("clicks", (Replicas((1, 2, 9), (1, 2)),), 2),)))
    scene.registry.state = lambda *_args: state
    scene.availability = AvailabilityRule(accepted=("clicks",), allows_downtime=allows_downtime)
    scene.run()
    assert len(scene.stops) == stops
    assert ("[stop-not-tolerated]" in scene.output) is not allows_downtime


def test_accepted_out_of_sync_replica_does_not_block_a_stop() -> None:
    behind = Partition("clicks", 0, (1, 2, 9), (1, 2), 1)
    state = ClusterState(0, 0, sources=(1,), partitions=1, under_replicated=(behind,))
    for accepted, stops in (("clicks",), 1), ((), 0):
        scene = Placed(Placement((Topic("clicks", (Replicas((1, 2, 9), (1, 2)),), 2),)))
        scene.registry.state = lambda *_args: state
        scene.availability = AvailabilityRule(accepted=accepted)
        scene.run()
        assert len(scene.stops) == stops
        assert scene.codes.count("out-of-sync-accepted") == len(accepted)  # once, not at each check
