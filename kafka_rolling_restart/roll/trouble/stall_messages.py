"""What a run says about client traffic that has stalled, and the steps that end the outage."""

import re
import shlex
from collections.abc import Iterable, Sequence
from dataclasses import replace

from kafka_rolling_restart.incident import (
    END_THIS_RUN,
    Incident,
    Instruction,
    Kind,
    Place,
    as_sentences,
)
from kafka_rolling_restart.model.broker import Broker, counted
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.model.traffic import Stall
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.lost_settings import describe_undoing
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.health import UNDER_REPLICATED
from kafka_rolling_restart.rules.out_of_sync import by_topic
from kafka_rolling_restart.rules.replication import find_isolated

STALLED = "clients-stalled"
MAX_NAMES = 5  # topics or groups in a message
# A new leader drops silent followers within 1.5 times replica.lag.time.max.ms, by default 30 s.
ISR_SHRINK_S = 45.0
CHECK_ISR = (
    "Do not stop a broker that has become the only in-sync replica of replicated partitions: first "
    "undo the change that keeps the other brokers from connecting to it. To find out, wait until "
    f"the stall is {ISR_SHRINK_S:g} s old, and then list the under-replicated partitions with "
    "kafka-topics.sh"
)


def describe_stall(broker: Broker, stall: Stall, since: str) -> str:
    return (
        f"clients have not come back to {broker} after its restart: {describe_traffic([stall])} "
        f"stopped there at {since}"
    )


def describe_traffic(stalls: Sequence[Stall]) -> str:
    topics = list(dict.fromkeys(name for stall in stalls for name in stall.topics))
    groups = list(dict.fromkeys(name for stall in stalls for name in stall.groups))
    parts = []
    if topics:
        parts.append(f"writes to {_listed('topic', topics)}")
    if groups:
        parts.append(f"commits of {_listed('consumer group', groups)}")
    return " and ".join(parts)


def ignore_option(roll: Roll, stalls: Sequence[Stall]) -> str:
    """Return the option with which a run does not wait for this traffic."""
    names: list[str] = []
    for stall in stalls:
        names += [*stall.topics[:MAX_NAMES], *stall.groups[:MAX_NAMES]]
    # the option splits at commas, and drops the spaces around them
    patterns = [re.sub(r",|^\s|\s$", "?", name) for name in names]
    ignored = ",".join(dict.fromkeys([*roll.settings.ignore_clients, *patterns]))
    return f"--ignore-clients={shlex.quote(ignored)}"


def isolated_by(stalls: Sequence[Stall], state: ClusterState | None) -> list[Partition]:
    """Return the partitions that have other replicas, but only a stalled broker in their ISR."""
    return find_isolated(state, {stall.broker_id for stall in stalls})


def isolation_key(roll: Roll, partitions: Sequence[Partition]) -> str:
    """Return the key of the warning about these, which the health check and a stall share. It
    changes when their leader goes down, because the steps do."""
    leaders = {partition.isr[0] for partition in partitions}
    return f"isolated {sorted(leaders)}, down {sorted(leaders & roll.watch.absent)}"


def settled_state(roll: Roll, stalls: Sequence[Stall]) -> ClusterState | None:
    """Return the state at the last health check, or None if the ISRs of the stalled brokers may
    have shrunk since."""
    state = roll.watch.last_state
    if state is None or isolated_by(stalls, state):
        return state
    holds = roll.clients.holds if roll.clients else {}
    for stall in stalls:
        hold = holds.get(stall.broker_id)
        if hold is None or state.asked_at < hold.since + ISR_SHRINK_S:
            return None
    return state


def while_running(incident: Incident) -> Incident:
    """Return an incident for a run that is still waiting, and would react to an intervention."""
    first = [step for step in incident.steps if step.place is Place.FIRST]
    others = [step for step in incident.steps if step.place is not Place.FIRST]
    return replace(incident, steps=(*first, END_THIS_RUN, *others))


def describe_lockout(
    roll: Roll,
    stalls: Sequence[Stall],
    state: ClusterState | None,
    still_isolated: Sequence[Partition] = (),
) -> list[Incident]:
    """Return the lockout of these stalls, followed by the isolation of their brokers if a stop
    would take partitions offline. ``state`` has the ISRs, if they are known. It does not show the
    partitions that are ``still_isolated`` on a broker that is down or cannot be seen."""
    ids = tuple(stall.broker_id for stall in stalls)
    isolation = []
    if isolated := isolated_by(stalls, state) or still_isolated:
        isolation.append(describe_isolation(roll, isolated, ids))
        undo, *restarts = isolation[0].steps
        # The broker may also be alone in the ISR because another one has failed.
        steps = [undo, _fix_lockout(roll, ids), *restarts]
    else:
        steps = _lockout_steps(roll, ids, state)
    verb = "are"
    groups = {group for stall in stalls for group in stall.groups}
    if len(groups) == 1 and not any(stall.topics for stall in stalls):
        verb = "may be"
        steps = _unless_consumers_are_the_cause(roll, groups.pop(), ids, steps)
    if not roll.marker.is_stored:
        text = "The stall could not be recorded in the cluster, so do not resume before the fix"
        steps.append(Instruction(text, place=Place.LAST))
    option = ignore_option(roll, stalls)
    text = f"Only if the restart is not the cause, add {option} to the resume command"
    steps.append(Instruction(text, place=Place.LAST))
    summary = (
        f"clients {verb} LOCKED OUT of {some_brokers(ids)}: {describe_traffic(stalls)} stopped "
        "there after the restart"
    )
    lockout = Incident(
        Kind.LOCKOUT, code=STALLED, summary=summary, broker_ids=ids, steps=tuple(steps)
    )
    return [lockout, *isolation]


def _unless_consumers_are_the_cause(
    roll: Roll, group: str, ids: Sequence[int], steps: Sequence[Instruction]
) -> list[Instruction]:
    """Make the steps of a lockout conditional, if only one consumer group has stalled. A broker
    that is down is started in either case."""
    check = (
        f"First check the consumers of group {group}, because one bad record or one slow consumer "
        "can also cause this"
    )
    text = (
        f"{check}. Once they commit again, this run continues by itself, or can be resumed if it "
        "has ended. Follow the other steps only if they cannot fetch from the broker"
    )
    condition = f"Unless the consumers of group {group} are the cause"
    fix = _fix_lockout(roll, ids)
    conditional = [Instruction(text, place=Place.FIRST, combined_text=check)]
    for step in steps:
        is_conditional = step.place is Place.STOP or step == fix
        conditional.append(step.on_condition(condition) if is_conditional else step)
    if roll.watch.absent.isdisjoint(ids):
        return conditional
    return [replace(step, text=step.combined_text or step.text) for step in conditional]


def _lockout_steps(roll: Roll, ids: Sequence[int], state: ClusterState | None) -> list[Instruction]:
    """Return the steps of the guide's procedure for a lockout. They also work if a person has
    stopped or restarted the broker meanwhile."""
    # A broker that was down before this run began is not among the absent ones.
    down = roll.watch.absent.union(state.fenced, state.unlisted) if state else roll.watch.absent
    condition = ", as far as min ISR allows" if len(ids) > 1 or down.difference(ids) else ""
    stops = []
    if state is None or state.unknown:
        running = tuple(broker_id for broker_id in ids if broker_id not in roll.watch.absent)
        place = Place.STOP if running else Place.BEFORE_FIX
        stops.append(Instruction(CHECK_ISR, place=place, broker_ids=running or tuple(ids)))
    starts = []
    for broker_id in ids:
        stop, start = roll.commands_by_hand(broker_id)
        text = f"Stop broker {broker_id}{condition}. The outage lasts until it is stopped or fixed"
        place = Place.STOP
        if broker_id in roll.watch.absent:
            text = f"Make sure that broker {broker_id} is stopped, or it locks clients out again"
            place = Place.BEFORE_FIX
        stops.append(Instruction(text, stop, place, (broker_id,)))
        text = f"Start broker {broker_id} again"
        starts.append(Instruction(text, start, Place.START, (broker_id,)))
    downgrade = "If the fix was a downgrade of Kafka, upgrade the clients before you resume"
    return [*stops, _fix_lockout(roll, ids), *starts, Instruction(downgrade, place=Place.LAST)]


def describe_isolation(
    roll: Roll, partitions: Sequence[Partition], stalled_ids: Sequence[int] = ()
) -> Incident:
    """Return the incident of the brokers whose stop would take these partitions offline, or has
    done so."""
    leaders = tuple(sorted({partition.isr[0] for partition in partitions}))
    down = [broker_id for broker_id in leaders if broker_id in roll.watch.absent]
    whom = some_brokers(leaders)
    affected = f"{counted(len(partitions), 'partition')} without a leader ({by_topic(partitions)})"
    summary = (
        f"DO NOT STOP {whom} yet: no other replica is in sync, so a stop would leave {affected}"
    )
    if len(down) == len(leaders):
        summary = f"{whom} MUST COME BACK: no other replica is in sync, which leaves {affected}"
    undo = (
        "Undo any change of the inter-broker credentials, certificate or listener on every "
        f"host: the other brokers probably cannot authenticate to {whom} or reach it. Restore "
        "a SCRAM password in Kafka too"
    )
    if not down:
        undo += ", which ends the outage without a restart"
    steps = [Instruction(undo, place=Place.FIX)]
    for broker_id in down:
        _, start = roll.commands_by_hand(broker_id)
        text = (
            f"Only broker {broker_id} has all records of its partitions, so do not force an "
            "unclean leader election. If it has a process from before the fix, stop that. Then "
            f"start broker {broker_id}"
        )
        steps.append(Instruction(text, start, Place.START, (broker_id,)))
    running = [broker_id for broker_id in stalled_ids or leaders if broker_id not in down]
    steps += _restarts_after_isolation(roll, running)
    return Incident(Kind.ISOLATED, UNDER_REPLICATED, summary, leaders, tuple(steps))


def _restarts_after_isolation(roll: Roll, ids: Sequence[int]) -> list[Instruction]:
    if not ids:
        return []
    wait = (
        "Wait until the other replicas are back in the ISR. If only a restart applies the fix, as "
        "with a certificate, do not wait: those partitions are then offline until the broker is "
        "back"
    )
    steps = [Instruction(wait, place=Place.WAIT, broker_ids=tuple(ids))]
    for number, broker_id in enumerate(ids):
        stop, start = roll.commands_by_hand(broker_id)
        when = "Once that broker is back" if number else "Only then"
        text = f"{when}, restart broker {broker_id}, so that it reads the restored files. Stop it"
        steps.append(Instruction(text, stop, Place.RESTART, (broker_id,)))
        text = f"Once its process has exited, start broker {broker_id}"
        steps.append(Instruction(text, start, Place.RESTART, (broker_id,)))
    return steps


def _fix_lockout(roll: Roll, ids: Sequence[int]) -> Instruction:
    return Instruction(
        as_sentences(_describe_causes(roll, ids), describe_undoing(roll)), place=Place.FIX
    )


def _describe_causes(roll: Roll, ids: Sequence[int]) -> str:
    causes = "advertised.listeners, the certificate, the authentication settings"
    directories = list_temp_dirs(roll, ids)
    is_from_earlier_run = roll.clients is None or not roll.clients.holds
    if is_from_earlier_run and not directories:
        # A broker that has failed to load the libraries passes the check, but the others do not.
        directories = list_temp_dirs(roll, roll.faulty_temp_dirs)
    if directories:
        return (
            f"Fix {directories} on every host where it is full or unusable, as this run has "
            "warned: a broker that cannot unpack its compression libraries there rejects snappy "
            f"and zstd writes. If that is not the cause, check {causes} and the clients' versions"
        )
    return (
        f"Find the cause in {causes}, the clients' versions or a full or noexec temporary "
        "directory, and correct it on every host"
    )


def _listed(kind: str, names: Sequence[str]) -> str:
    if len(names) == 1:
        return f"{kind} {names[0]}"
    text = f"{kind}s {', '.join(names[:MAX_NAMES])}"
    if len(names) > MAX_NAMES:
        text += f" and {len(names) - MAX_NAMES} more"
    return text


def list_temp_dirs(roll: Roll, ids: Iterable[int]) -> str:
    """Return the faulty temporary directories of these brokers, or "" if none was found."""
    paths = {path for broker_id in ids for path in roll.faulty_temp_dirs.get(broker_id, ())}
    return " and ".join(sorted(paths))
