"""The steps of any two incidents can be followed, whether or not a simulated run produces them.

``tests/properties/test_following_steps.py`` follows the steps of whole runs.
"""

from dataclasses import dataclass, replace
from functools import cache
from itertools import combinations

import pytest

from kafka_rolling_restart.errors import EndedEarly
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place
from kafka_rolling_restart.model.changes import DataLoss, LossKind, LostLine
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.model.fate import Fate, FinalState
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.traffic import Stall
from kafka_rolling_restart.model.verdict import Health, Reason, Verdict
from kafka_rolling_restart.procedure import steps_of
from kafka_rolling_restart.roll.ending.outcome import conclude
from kafka_rolling_restart.roll.losses.loss_messages import data_loss_incident
from kafka_rolling_restart.roll.trouble import crashes, replication
from kafka_rolling_restart.roll.trouble.addresses import move_incident
from kafka_rolling_restart.roll.trouble.lost_settings import protection_incident
from kafka_rolling_restart.roll.trouble.offline import OFFLINE, find_offline_partitions
from kafka_rolling_restart.roll.trouble.stall_messages import describe_isolation, describe_lockout
from kafka_rolling_restart.roll.verify import open_checks
from kafka_rolling_restart.roll.verify.certificates import INSTALL_VALID_CERTIFICATE
from kafka_rolling_restart.rules.protections import CONTROLLER_AUTHORIZER, LostSettings
from kafka_rolling_restart.rules.replication import describe_without_metadata
from tests.simulation.cli_world import CliWorld
from tests.support.effort import effort
from tests.support.person import FIXES, Person
from tests.support.samples.incidents import CRASH, ISOLATED
from tests.support.worlds.incidents import THREE

STATE = ClusterState(0, 0)
LOSS = DataLoss(
    LossKind.LOST_LINES,
    reason="a line is gone",
    lines=(LostLine("log.retention.hours=720", "", "log.retention.hours=168"),),
)


def lockout(roll, node, **traffic):
    return describe_lockout(roll, [Stall(node.id, **traffic)], STATE)[0]


def isolation(roll, node):
    return describe_isolation(roll, [Partition("t", 0, (1, 2, 3), (node.id,), node.id)])


def data_loss(roll, node, **fields):
    roll.data_losses[node] = replace(LOSS, **fields)
    return data_loss_incident(roll, [node])


def down(roll, node, fate):
    final = FinalState({node: fate}, touched=True)
    return conclude(EndedEarly("", code=""), final, roll.hosts, roll.command_for).incidents[0]


def no_metadata(_roll, node):
    state = replace(STATE, without_metadata=frozenset([node.id]), new_controller_command="elect")
    return describe_without_metadata(state)


def unverified(roll, node):
    roll.open_checks = {node: UnverifiedSettings()}
    return open_checks.find_suspicions(roll)[0]


class UnverifiedSettings:
    are_settings_unverified = True
    is_data_unverified = False


def offline(roll, _node):
    reason = Reason("offline", "", code=OFFLINE, seen_for_s=60)
    return find_offline_partitions(roll, Verdict(Health.UNHEALTHY, (reason,)))[0]


@dataclass(frozen=True)
class Variant:
    make: object  # returns the incident, given a roll and a broker
    is_down: bool = False  # when its steps were written. Otherwise, the broker may be down by now


VARIANTS = {
    "left stopped": Variant(data_loss, is_down=True),
    "losing data": Variant(lambda *args: data_loss(*args, stop_failure="no SSH")),
    "gone again": Variant(lambda *args: down(*args, Fate.GONE_AGAIN), is_down=True),
    "start failed": Variant(lambda *args: down(*args, Fate.START_FAILED), is_down=True),
    "no metadata": Variant(no_metadata),
    "isolated": Variant(isolation),
    "isolated and down": Variant(isolation, is_down=True),
    "may be isolated": Variant(lambda *args: replication._unless_it_passes(isolation(*args))),
    "lockout": Variant(lambda *args: lockout(*args, topics=("orders",))),
    "lockout and down": Variant(lambda *args: lockout(*args, topics=("orders",)), is_down=True),
    "one group": Variant(lambda *args: lockout(*args, topics=(), groups=("shipping",))),
    "one group and down": Variant(
        lambda *args: lockout(*args, topics=(), groups=("shipping",)), is_down=True
    ),
    "moved": Variant(lambda *args: move_incident(*args, summary="it has moved")),
    "certificate": Variant(
        lambda _roll, node: Incident(
            Kind.CERTIFICATE, "", "not valid", (node.id,), (INSTALL_VALID_CERTIFICATE,)
        )
    ),
    "unprotected": Variant(
        lambda *args: protection_incident(*args, LostSettings((CONTROLLER_AUTHORIZER,)))
    ),
    "crash": Variant(
        lambda *args: crashes._describe_crash(
            *args, next(iter(crashes.PROBLEMS)), HostProcess(Presence.PRESENT)
        )
    ),
    "unverified": Variant(unverified),
    "offline": Variant(offline),
}


@cache
def incident_of(name, broker_id):
    roll = CliWorld(THREE).make_roll()
    if VARIANTS[name].is_down:
        roll.watch.history.absent = frozenset([broker_id])
    return VARIANTS[name].make(roll, roll.brokers[broker_id])


class PaperCluster:
    """The least of a cluster that a `Person` needs. A broker is back after the next wait."""

    def __init__(self, incidents, stopped):
        self.causes = {
            (incident.kind, broker_id)
            for incident in incidents
            for broker_id in incident.broker_ids
            if incident.kind in FIXES
        }
        self._stopped = set(stopped)
        self._starting = set()

    def is_running(self, broker_id):
        return broker_id not in self._stopped

    def down(self):
        return self._stopped | self._starting

    def stop(self, broker_id):
        self._stopped.add(broker_id)

    def start(self, broker_id):
        self._stopped.discard(broker_id)
        self._starting.add(broker_id)

    def fix(self, kind):
        self.causes = {cause for cause in self.causes if cause[0] is not kind}

    def wait_for_isr(self):
        self._starting.clear()
        blocking = (Kind.ISOLATED, Kind.NO_METADATA)
        return not self._stopped and not any(kind in blocking for kind, _ in self.causes)


def follow(*subjects):
    """Follow the steps for these pairs of a variant's name and a broker ID."""
    incidents = [incident_of(*subject) for subject in subjects]
    stopped = [broker_id for name, broker_id in subjects if VARIANTS[name].is_down]
    cluster = PaperCluster(incidents, stopped)
    Person(cluster).follow(steps_of(incidents))
    assert not cluster.causes


@pytest.mark.parametrize("name", VARIANTS)
def test_steps_of_one_incident_can_be_followed(name):
    follow((name, 1))


def test_every_kind_of_incident_has_a_variant():
    assert {incident_of(name, 1).kind for name in VARIANTS} == set(Kind)


@pytest.mark.parametrize("broker_ids", [(1, 1), (1, 2)], ids=["one broker", "two brokers"])
@pytest.mark.parametrize(
    "names",
    effort(
        [("gone again", "isolated"), ("gone again", "moved"), ("losing data", "one group")],
        full=list(combinations(VARIANTS, 2)),
    ),
    ids=", ".join,
)
def test_steps_of_two_incidents_can_be_followed(names, broker_ids):
    subjects = list(zip(names, broker_ids, strict=True))
    first, second = (incident_of(*subject) for subject in subjects)
    if first.kind is second.kind and (first.kind is not Kind.DOWN or broker_ids == (1, 1)):
        subjects.pop()  # a run reports these as one incident
    follow(*subjects)


def test_isolated_broker_is_restarted_before_a_wait_that_its_isolation_could_block():
    """If only a restart ends the isolation, the broker that was down cannot rejoin before it."""
    subjects = [("gone again", 1), ("isolated", 2), ("lockout", 3)]
    texts = [step.text for step in steps_of([incident_of(*subject) for subject in subjects])]

    waits = [text for text in texts if text.startswith("Wait until")]
    joined, isolations_own, in_isr = waits
    assert "have joined the cluster" in joined
    assert "do not wait" in isolations_own
    assert "were down are back in the ISR" in in_isr
    assert "Start broker 3 again, once its process has exited" in texts
    follow(*subjects)


def test_each_broker_is_started_once():
    subjects = [("left stopped", 1), ("lockout", 1), ("isolated", 1)]

    steps = steps_of([incident_of(*subject) for subject in subjects])

    (start,) = [step for step in steps if step.command]
    assert start == incident_of("left stopped", 1).steps[-1]


def test_steps_of_several_incidents_occur_once_and_in_their_places():
    first, middle, last = (
        Instruction(place.name, place=place) for place in (Place.FIRST, Place.FIX, Place.LAST)
    )
    incidents = [replace(CRASH, steps=(middle, last)), replace(ISOLATED, steps=(first, middle))]

    assert steps_of(incidents) == (first, middle, last)
