"""Apply `rules/replication.py` to a roll: find its incidents during a wait for health, and advise
on the brokers that are in no ISR. Nothing here decides whether the cluster is healthy."""

import re
from collections.abc import Collection, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import replace
from itertools import chain
from typing import NamedTuple

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.incident import Incident, Instruction, Kind, with_steps
from kafka_rolling_restart.model.broker import counted
from kafka_rolling_restart.model.changes import Unreadable
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.model.verdict import Health, Verdict
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import request_settings
from kafka_rolling_restart.roll.trouble.failed_disks import describe_first_restart
from kafka_rolling_restart.roll.trouble.stall_messages import (
    describe_isolation,
    isolation_key,
    while_running,
)
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.health import UNDER_REPLICATED
from kafka_rolling_restart.rules.out_of_sync import by_topic
from kafka_rolling_restart.rules.replication import (
    FIX_SUPER_USERS,
    NO_METADATA,
    NOT_SERVING,
    describe_without_metadata,
    do_writes_fail,
    find_isolated,
    find_isolated_brokers,
    find_outside_isr,
    metadata_steps,
)

NO_METADATA_WARNING_S = 30.0  # a working controller sends the metadata within a few seconds
ISOLATION_WARNING_S = 20.0  # followers rejoin sooner after a pause of their leader
ISOLATION = "isolation"
PROTOCOL = "inter.broker.protocol.version"
SLOW = (
    "The replicas are fetching, so they need no restart. After a peak of writes, continue once "
    "they are in sync, or increase --unhealthy-time-limit to wait it out. If there is no peak, "
    "check the network and the disks of the lagging brokers"
)
UNKNOWN_CAUSE = (
    "If the replicas are only slow, wait until they are in sync, or increase "
    "--unhealthy-time-limit. Otherwise, check the log there"
)

Version = tuple[int, ...]


class _Fault(NamedTuple):
    """Why a broker stays outside the ISRs until it is fixed and restarted."""

    advice: str
    reason: str  # for the restart, as a clause


class OutageWarnings:
    """Opens and closes the incidents of one wait for health. Writes are failing in both cases.

    An incident closes only on evidence that it has ended. A broker that is down is no such
    evidence, and neither is a check that cannot see the partitions.
    """

    def __init__(self, roll: Roll) -> None:
        self._roll = roll
        self._without_metadata: Sequence[Incident] = ()
        self._suspected: set[str] = set()  # the partitions that looked isolated at the last check
        self._suspected_since = 0.0
        self._isolated: dict[int, list[Partition]] = {}  # the confirmed ones, by leader

    def note(self, verdict: Verdict) -> None:
        state = self._roll.watch.last_state
        if state is None or not state.shows_partitions:
            self._suspected = set()
            return
        if verdict.health is Health.HEALTHY:
            self._without_metadata = ()
            self._isolated = {}
        self._note_metadata(verdict, state)
        self._note_isolation(state)

    def _note_metadata(self, verdict: Verdict, state: ClusterState) -> None:
        roll = self._roll
        confirmed = self._confirm_missing_metadata(verdict, state)
        with_metadata = _running_ids(roll, state).difference(state.without_metadata, state.loading)
        judged = with_metadata.union(*(incident.broker_ids for incident in confirmed))
        lasting = [item for item in self._without_metadata if not judged >= {*item.broker_ids}]
        self._without_metadata = [*confirmed, *lasting]
        roll.set_incidents(NO_METADATA, self._without_metadata)

    def _confirm_missing_metadata(self, verdict: Verdict, state: ClusterState) -> list[Incident]:
        """Warn about brokers that have had no metadata for long, and return their incident."""
        incident = describe_without_metadata(state)
        reason = next((reason for reason in verdict.reasons if reason.key == NO_METADATA), None)
        if incident is None or reason is None or reason.seen_for_s < NO_METADATA_WARNING_S:
            return []
        incidents = [incident] if do_writes_fail(state) else []
        text = str(reason) if incidents else with_steps(str(reason), incident.steps)
        self._roll.warn_once(
            text, code=reason.code, key=reason.text, is_urgent=True, incidents=incidents
        )
        return incidents

    def _note_isolation(self, state: ClusterState) -> None:
        roll = self._roll
        serving = roll.watch.out_of_sync.fetches.serving_leaders(roll.clock.now())
        leaders = {*self._isolated, *self._confirm_isolation(state)}
        # A leader that is down leads nothing, so it keeps the partitions that it had.
        self._isolated = {
            leader: find_isolated(state, [leader]) or self._isolated[leader]
            for leader in sorted((leaders & state.without_followers) - serving)
        }
        incidents = []
        if partitions := list(chain.from_iterable(self._isolated.values())):
            incidents = [while_running(describe_isolation(roll, partitions))]
            key = isolation_key(roll, partitions)
            roll.warn_once("", code=UNDER_REPLICATED, key=key, incidents=incidents)
        roll.set_incidents(ISOLATION, incidents)

    def _confirm_isolation(self, state: ClusterState) -> set[int]:
        """Return the brokers that have looked isolated for `ISOLATION_WARNING_S`."""
        now = self._roll.clock.now()
        partitions = _find_isolated(self._roll, state)
        names = set(map(str, partitions))
        has_any_recovered = not names >= self._suspected
        if has_any_recovered or not self._suspected:
            self._suspected_since = now
        self._suspected = names
        if now - self._suspected_since < ISOLATION_WARNING_S:
            return set()
        return {partition.isr[0] for partition in partitions}


def _running_ids(roll: Roll, state: ClusterState) -> set[int]:
    down = roll.watch.out_of_sync.down | state.fenced | state.unlisted
    return roll.watch.expected.keys() - down


def _find_isolated(roll: Roll, state: ClusterState | None) -> list[Partition]:
    """Return the partitions of the isolated brokers. A leader that serves fetches is only slow."""
    now = roll.clock.now()
    out_of_sync = roll.watch.out_of_sync
    if state is None or now - out_of_sync.progress_at < ISOLATION_WARNING_S:
        return []
    brokers = find_isolated_brokers(state, _running_ids(roll, state), roll.recovering_ids)
    return find_isolated(state, brokers - out_of_sync.fetches.serving_leaders(now))


def _find_outside_isr(roll: Roll) -> frozenset[int]:
    state = roll.watch.last_state
    return find_outside_isr(state, _running_ids(roll, state)) if state else frozenset()


def _describe_outage(roll: Roll, state: ClusterState | None) -> list[Incident]:
    """Return what one check shows of a broker that has no metadata or is isolated."""
    if incident := describe_without_metadata(state):
        return [incident]  # without a working controller, the ISRs mean nothing
    if isolated := _find_isolated(roll, state):
        return [describe_isolation(roll, isolated)]
    return []


def find_suspicions(roll: Roll) -> list[Incident]:
    """Return the outage that the last check shows, whether or not it has lasted."""
    return [
        _unless_it_passes(outage) if outage.kind is Kind.ISOLATED else outage
        for outage in _describe_outage(roll, roll.watch.last_state)
    ]


def _unless_it_passes(isolation: Incident) -> Incident:
    """Make the steps conditional. The last one starts the broker, whatever has stopped it."""
    duration = f"out of the ISR for more than {ISOLATION_WARNING_S:g} s"
    wait = Instruction(
        f"Follow the next steps only if the replicas stay {duration}", is_left_out_if_combined=True
    )
    condition = f"If the followers of {some_brokers(isolation.broker_ids)} have been {duration}"
    *steps, start = isolation.steps
    conditional = [step.on_condition(condition) for step in steps]
    return replace(isolation, steps=(wait, *conditional, start))


def find_denying_brokers(roll: Roll) -> list[Incident]:
    """Return the incident of the brokers that have no metadata, and have left the ISRs. They
    probably deny the controller's requests."""
    state = roll.watch.last_state
    ids = _find_outside_isr(roll) & state.without_metadata if state else ()
    if state is None or not ids:
        return []
    summary = f"no metadata has arrived on {some_brokers(ids)}, which cannot serve without it"
    steps = metadata_steps(state, FIX_SUPER_USERS)
    return [Incident(Kind.NO_METADATA, NOT_SERVING, summary, tuple(sorted(ids)), steps)]


def how_to_accept(roll: Roll, verdict: Verdict) -> str:
    """Return `Verdict.how_to_accept`, unless that option would spread the fault of a broker."""
    if find_suspicions(roll) or _find_outside_isr(roll):
        return ""
    return verdict.how_to_accept


def advise_on_outside_isr(roll: Roll, on_lag: str = "") -> str:
    """Return the advice on the running brokers that are in no ISR, or else ``on_lag``, which is the
    advice on plain lag. If a broker that this run restarted is known to need another restart, add
    it to the resume command."""
    state = roll.watch.last_state
    outside = _find_outside_isr(roll)
    ids = outside - roll.watch.out_of_sync.fetches.fetching_followers(roll.clock.now())
    if state is None or not outside:
        return on_lag
    if not ids:
        return SLOW
    verb = "is" if len(ids) == 1 else "are"
    finding = f"{some_brokers(ids).capitalize()} {verb} running, but {verb} in no ISR"
    fault = _find_fault(roll, state, ids)
    cause = fault.advice if fault else UNKNOWN_CAUSE
    restarted = [node for node in roll.done if node.id in ids]
    if fault:
        for node in restarted:
            roll.restart_again_on_resume(node, fault.reason)
    if alone := find_isolated(state, ids):
        return (
            f"{finding} as a follower. {cause}. After the fix, wait for the ISRs to recover. A "
            f"restart before that takes {counted(len(alone), 'partition')} OFFLINE "
            f"({by_topic(alone)}), so the tool does not do it. If the fix needs one, do it by hand"
        )
    if fault is None:
        return f"{finding}. {cause}. If the fix needs a restart, {describe_first_restart(ids)}"
    if len(ids) == 1 and restarted:
        return f"{finding}. {cause}. Fix the cause on every host before you resume"
    return f"{finding}. {cause}. After the fix, {describe_first_restart(ids)}"


def _find_fault(roll: Roll, state: ClusterState, ids: frozenset[int]) -> _Fault | None:
    """Return what shows that these brokers outside the ISRs are more than slow, if anything."""
    if advice := _describe_protocol(roll, state, min(ids)):
        return _Fault(advice, reason=f"it needs the corrected {PROTOCOL}")
    if ids & state.without_metadata:
        return _Fault("The steps below lead to the cause", reason="it has no metadata")
    if ids <= roll.watch.out_of_sync.fetches.stopped_followers(roll.clock.now()):
        advice = "The replicas have not advanced while their leaders did, so check the log there"
        return _Fault(advice, reason="its replicas have stopped fetching")
    return None


def _describe_protocol(roll: Roll, state: ClusterState, broker_id: int) -> str:
    """Return the advice to pin the inter-broker protocol, or "" if that cannot be the cause. A
    lower protocol is a downgrade, so it is advised only while some brokers run an older Kafka."""
    if roll.registry.is_kraft:
        return ""
    own, _ = _read_protocols(roll, [broker_id])
    of_others, newest_of_others = _read_protocols(roll, set(state.sources) - state.outside_isr)
    if own and newest_of_others:
        if own <= newest_of_others:
            return ""
        return (
            f"Broker {broker_id} uses {PROTOCOL} {_dotted(own)}, which the others do not know. Set "
            f"{PROTOCOL}={_dotted(of_others)} until all brokers are upgraded"
        )
    versions = {
        version
        for record in roll.progress.records
        for version in (record.old_version, record.new_version)
    }
    if len(versions - {""}) < 2:
        return ""
    return (
        f"The brokers run different Kafka versions. Set {PROTOCOL} to the old version until all "
        "are upgraded"
    )


def _read_protocols(roll: Roll, ids: Collection[int]) -> tuple[Version, Version]:
    """Return the protocol that one of these brokers uses, and the newest one that it knows, which
    is its default. Each is empty if it is unknown."""
    known = sorted(roll.brokers.keys() & ids)
    if not known:
        return (), ()
    running = request_settings(roll.registry, roll.clock, roll.brokers[known[0]], attempts=1)
    if isinstance(running, Unreadable):
        return (), ()
    default = running.defaults.get(PROTOCOL, "")
    return _parse_protocol(running.static.get(PROTOCOL) or default), _parse_protocol(default)


def _parse_protocol(value: str) -> Version:
    """Return the release of a value such as 2.8, 2.8.2, 2.8-IV1 or 0.10.2."""
    match = re.match(r"0\.\d+\.\d+|\d+\.\d+", value.strip())
    return tuple(map(int, match[0].split("."))) if match else ()


def _dotted(version: Version) -> str:
    return ".".join(map(str, version))


@contextmanager
def explaining_lock_failure(roll: Roll) -> Iterator[None]:
    """If the block fails to use the lock, look for an isolated broker. As the coordinator of the
    lock's group, such a broker cannot write, and the run would never reach a health check. The
    failure confirms what a single check shows."""
    try:
        yield
    except RegistryUnavailable as error:
        if roll.registry.is_kraft and not error.is_permanent:
            error.incidents = tuple(_describe_outage(roll, roll.watch.read_state()))
        raise
