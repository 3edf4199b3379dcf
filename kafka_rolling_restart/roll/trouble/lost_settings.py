"""What a run says about lost lines and discarded settings, and the steps that restore them."""

from collections.abc import Iterable, Sequence
from dataclasses import replace

from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place, as_sentences
from kafka_rolling_restart.model.broker import Broker, counted
from kafka_rolling_restart.model.changes import LostLine, RunningSettings
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.running_settings import reports_settings
from kafka_rolling_restart.rules.discards import RejectedCount
from kafka_rolling_restart.rules.hazards import CLEANUP_POLICY
from kafka_rolling_restart.rules.protections import LostSettings, find_added_protections
from kafka_rolling_restart.rules.settings import AUTHORIZER, MIN_ISR, RETENTION_MS, is_thread_count

BROKEN = "configuration-broken"
NOT_RECORDED = "This could not be recorded in the cluster, so disable any automatic retry"
FIND_CAUSE = (
    'Find the rejected setting in the broker\'s log, on the line after "could not be applied", and '
    "correct that cause on every host, such as a key store whose file is gone. Kafka may also "
    "reject a dynamic key store that differs from that of the properties file in its subject, "
    "names, CA, password or number of entries. If both have the same passwords, copy the new store "
    "over the old one. Otherwise, once the broker is running, point the dynamic setting to the new "
    "store, with its passwords, and name all listeners in one command: Kafka accepts that after "
    "the discard, and applies the other settings again at once"
)
# Kafka 3's client describes the broker, and writes back all the values that it runs with.
USE_NEW_CLIENT = (
    "After a discard, change that broker's dynamic settings ONLY with Kafka 4's kafka-configs.sh, "
    "which also works with 3.9 brokers. Kafka 3's client overwrites the broker's other dynamic "
    "settings with the file's values, and deletes those of its listeners"
)
AWAIT_SNAPSHOT = (
    "From Kafka 4.1, if the rejected setting is a thread count which was changed in steps, let the "
    "broker run for an hour before you restart it: Kafka compares the count with that of its last "
    "hourly snapshot"
)
CORRECT_SOURCE = (
    "If a task, --while-stopped or a template writes the file, correct that too, or a resumed roll "
    "would spread the fault"
)
MAY_BE_OVERRIDDEN = (
    "A dynamic setting may prevent that, but to see one, the tool needs a listener and "
    "DescribeConfigs on the cluster"
)
HIDDEN_FROM_LATER_RUNS = (
    "A LATER RUN CANNOT SEE THIS, because the broker does not report its settings, so check every "
    "broker's file before you resume"
)
MAX_LINES = 5  # in a message


def name_lines(lines: Sequence[LostLine]) -> str:
    named = [
        f"the dynamic `{lost.text}`" if lost.is_dynamic else f"`{lost.text}`"
        for lost in lines[:MAX_LINES]
    ]
    if others := lines[MAX_LINES:]:
        named.append(counted(len(others), "other setting"))
    return " and ".join(named)


def with_harms(text: str, lines: Iterable[LostLine]) -> str:
    harms = " and ".join(dict.fromkeys(lost.harm for lost in lines if lost.harm))
    return f"{text}, so {harms}" if harms else text


def may_be_overridden(lines: Sequence[LostLine]) -> bool:
    """Return whether dynamic settings can make the loss of all these lines harmless."""
    names = {lost.name for lost in lines}
    return bool(names) and names <= {*RETENTION_MS, CLEANUP_POLICY, MIN_ISR}


def mention_overrides(roll: Roll, node: Broker, lines: Sequence[LostLine]) -> str:
    """Return a sentence to follow the harm of these lines if that harm is uncertain, or ""."""
    is_uncertain = may_be_overridden(lines) and not reports_settings(roll, node)
    return MAY_BE_OVERRIDDEN if is_uncertain else ""


def mention_new_client(lines: Iterable[LostLine]) -> str:
    """Return `USE_NEW_CLIENT` if a start has discarded any of these lines, or ""."""
    return USE_NEW_CLIENT if any(lost.is_dynamic for lost in lines) else ""


def describe_discard(lines: Sequence[LostLine], counts: Sequence[RejectedCount]) -> str:
    return f"its start discards {name_lines(lines)}{why_discarded(counts)}"


def why_discarded(counts: Sequence[RejectedCount]) -> str:
    """Return a clause to append, or "" if the cause is unknown."""
    causes = " and ".join(
        f"the dynamic {count.line} is not within a factor of two of the {count.at_start} that the "
        "broker starts with"
        for count in counts
    )
    return f", because {causes} (KAFKA-20890)" if counts else ""


def write_lines(lines: Iterable[str]) -> str:
    text = f"Write {' and '.join(lines)} into the properties file"
    return f"{text} of every broker to which that dynamic setting applies"


def keep_dynamic(names: Iterable[str], counts: Sequence[RejectedCount]) -> str:
    """Return the remedy for the discarded settings with these names."""
    if not counts:
        return as_sentences(FIND_CAUSE, AWAIT_SNAPSHOT if any(map(is_thread_count, names)) else "")
    return as_sentences(write_lines(count.line for count in counts), keep_edited_counts(counts))


def keep_edited_counts(counts: Sequence[RejectedCount]) -> str:
    """Return how to get the counts that an operator has just written into the file, or ""."""
    sentences = [
        f"To get {count.at_start} instead, write that into every broker's file first, and then "
        f"{'raise' if count.at_start > count.dynamic else 'lower'} the dynamic {count.name} to it "
        "in steps of at most a factor of two"
        for count in counts
        if count.is_edited
    ]
    if sentences:
        sentences.append("From Kafka 4.1, wait an hour after the last step before you roll")
    return as_sentences(*sentences)


def correct_before_run(roll: Roll) -> str:
    """Return what a refusal adds for an operator who expects the run itself to correct the file."""
    if not roll.tasks.pre_stop and not roll.tasks.post_stop:
        return ""
    return (
        "Correct the files before the run, because the plan cannot know what a task or "
        "--while-stopped will write"
    )


def describe_fixes(node: Broker, lost: LostSettings, path: str = "") -> list[str]:
    fixes = [keep_dynamic(lost.names, lost.counts)] if lost.dynamic else []
    if not node.is_broker:
        fixes.append(
            f"Restore the properties file of {node}, including {AUTHORIZER} and the nodes' "
            "principals in super.users"
        )
    elif lost.static:
        lines = " and ".join(
            f"client authentication with the new line {item.text}"
            if item.is_inherited
            else item.text
            for item in lost.static
        )
        fixes.append(f"Restore {lines} in {path or f'the properties file of {node}'}")
    return fixes


def describe_lasting_fixes(node: Broker, lost: LostSettings, path: str = "") -> list[str]:
    """Like `describe_fixes`, for a node that has lost its settings during a restart."""
    fixes = describe_fixes(node, lost, path)
    if lost.dynamic:
        fixes[0] += f". {USE_NEW_CLIENT}"
    if fixes and (lost.static or lost.counts):
        fixes[-1] += f". {CORRECT_SOURCE}"
    return fixes


def describe_way_past(roll: Roll, lost: LostSettings) -> str:
    how = "without --no-confirm" if roll.settings.no_confirm else "again"
    way = f"run {how} and confirm a plan that restarts the node"
    if not lost.dynamic:
        intended = " and ".join(f"`{item.intended}`" for item in lost.lines)
        way = f"write {intended} into the file, or {way}"
    return f"If you intend the change, {way}"


def describe_way_past_record(roll: Roll, node: Broker, lost: LostSettings) -> str:
    host = roll.hosts.get(node.id)
    file = host.last_configuration.settings if host else None
    is_still_listed = file is not None and not lost.names.isdisjoint(file.names)
    if not lost.may_be_deleted or is_still_listed:
        return describe_way_past(roll, lost)
    command = roll.resume([node.id], replace(roll.pace, canary=0, is_attended=True))
    return (
        "The setting may have been deleted instead, which looks the same. If you have deleted it, "
        f"skip the steps, and end the record by confirming the plan of `{command}`"
    )


def describe_undoing(roll: Roll) -> str:
    """Return how to undo a protection that the plan adds so that no run is refused, or ""."""
    intended = {
        f"`{lost.intended}`"
        for node_id, upcoming in roll.planned_settings.items()
        if isinstance(running := roll.running_settings.get(node_id), RunningSettings)
        for lost in find_added_protections(running, upcoming)
    }
    if not intended:
        return ""
    return (
        f"To undo a line that the plan has added, write {' or '.join(sorted(intended))} instead of "
        "deleting it, because --no-confirm refuses a lost line"
    )


def protection_incident(
    roll: Roll, node: Broker, lost: LostSettings, is_absent: bool = False
) -> Incident:
    """The start command of an absent node is in the incident that reports it as down, if any."""
    planned = roll.planned_settings.get(node.id)
    fixes = describe_lasting_fixes(node, lost, planned.path if planned else "")
    steps = [Instruction(fix, place=Place.FIX) for fix in fixes]
    if is_absent:
        state = "is not in the cluster, and would run"
        text = f"Start {node} if it is still stopped. If it started before that fix, restart it"
        steps.append(Instruction(text))
    else:
        state = "was restarted"
        stop, start = roll.commands_by_hand(node.id)
        text = f"Once the other nodes are healthy, stop {node}"
        steps.append(Instruction(text, stop, Place.RESTART, (node.id,)))
        text = f"Start {node} once its process has exited"
        steps.append(Instruction(text, start, Place.RESTART, (node.id,)))
    summary = with_harms(f"{node} {state} WITHOUT {name_lines(lost.lines)}", lost.lines)
    return Incident(Kind.UNPROTECTED, BROKEN, summary, (node.id,), tuple(steps))
