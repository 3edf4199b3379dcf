"""What a run says about client traffic that has stalled, and the steps that end the outage."""

import re
import shlex
from collections.abc import Iterable, Sequence

from kafka_rolling_restart.model.broker import Broker, counted
from kafka_rolling_restart.model.cluster_state import ClusterState, Partition
from kafka_rolling_restart.model.traffic import Stall
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.rules.availability import some_brokers
from kafka_rolling_restart.rules.out_of_sync import by_topic
from kafka_rolling_restart.rules.replication import find_isolated

MAX_NAMES = 5  # topics or groups in a message
# A new leader drops silent followers within 1.5 times replica.lag.time.max.ms, by default 30 s.
ISR_SHRINK_S = 45.0
DO_NOT_STOP = "DO NOT STOP"  # a message gives the steps for an isolated broker only once
END_THIS_RUN = "End this run (q or Ctrl-C) before you intervene on a broker"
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


def isolation_key(partitions: Sequence[Partition]) -> str:
    """Return the key of the warning about these, which the health check and a stall share."""
    return f"isolated {sorted({partition.isr[0] for partition in partitions})}"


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


def advice(
    roll: Roll, stalls: Sequence[Stall], state: ClusterState | None, is_running: bool = False
) -> str:
    """Return what to do about stalls. ``state`` has the ISRs, if they are known. ``is_running``:
    this run is still waiting for the stalls."""
    sentences = []
    isolated = isolated_by(stalls, state)
    groups = {group for stall in stalls for group in stall.groups}
    if len(groups) == 1 and not any(stall.topics for stall in stalls):
        then = "this run continues by itself" if is_running else "resume the roll"
        sentences += [
            f"First check the consumers of group {groups.pop()}, because one bad record or one "
            "slow consumer can also cause this",
            f"Once they commit again, {then}",
            "Follow the steps below only if they cannot fetch from the broker",
        ]
    if is_running:
        sentences.append(END_THIS_RUN)
    ids = [stall.broker_id for stall in stalls]
    if isolated:
        sentences.append(describe_isolation(roll, isolated, ids))
    else:
        if state is None or state.unknown:
            sentences.append(CHECK_ISR)
        sentences.append(_describe_steps(roll, ids))
    sentences.append(f"If the restart is not the cause, resume with {ignore_option(roll, stalls)}")
    if not roll.marker.is_stored:
        sentences.append(
            "The stall could not be recorded in the cluster, so do not resume before the fix"
        )
    return ". ".join(sentences)


def _describe_steps(roll: Roll, ids: Sequence[int]) -> str:
    """Return the steps of the guide's procedure for a lockout."""
    commands = ", ".join(f"`{roll.hosts[node].stop_by_hand}`" for node in ids if node in roll.hosts)
    stop = f" ({commands})" if commands else ""
    verb, whom, condition = "is", "it", ""
    if len(ids) > 1:
        verb, whom, condition = "are", "them", ", as far as min ISR allows"
    return (
        f"The outage lasts until {some_brokers(ids)} {verb} stopped or fixed. 1. Stop "
        f"{whom}{stop}{condition}. 2. {_describe_causes(roll, ids)}. 3. Start "
        f"{whom} again. 4. Resume the roll, but after a downgrade only once the clients are "
        "upgraded"
    )


def describe_isolation(
    roll: Roll, partitions: Sequence[Partition], stalled_ids: Sequence[int] = ()
) -> str:
    """Return the steps for the brokers whose stop would take these partitions offline."""
    leaders = sorted({partition.isr[0] for partition in partitions})
    ids = stalled_ids or leaders
    hosts = [roll.hosts[node] for node in ids if node in roll.hosts]
    commands = "".join(
        f". Run `{host.stop_by_hand}`, and once its process has exited, `{host.start_by_hand}`"
        for host in hosts
    )
    whom = "it" if len(ids) == 1 else f"{some_brokers(ids)}, one at a time"
    return (
        f"{DO_NOT_STOP} {some_brokers(leaders)} yet: no other replica is in sync, so a stop would "
        f"leave {counted(len(partitions), 'partition')} without a leader ({by_topic(partitions)}). "
        "The other brokers probably cannot authenticate to it or reach it, as after a change of "
        "the inter-broker credentials, certificate or listener. 1. Undo that change on every host. "
        "Restore a SCRAM password in Kafka too, which ends the outage without a restart. 2. Wait "
        "until the other replicas are back in the ISR. If only a restart applies the fix, as with "
        "a certificate, do not wait: those partitions are then offline until the broker is back. "
        f"3. Restart {whom}{commands}. 4. Resume the roll"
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
