"""The messages about lost lines and empty brokers, and the steps that save a broker's records."""

from collections.abc import Callable, Mapping, Sequence

from kafka_rolling_restart.errors import BrokerDown
from kafka_rolling_restart.incident import Incident, Instruction, Kind, Place, as_sentences
from kafka_rolling_restart.model.broker import Broker, counted, names
from kafka_rolling_restart.model.changes import DataLoss, LossKind, LostLine, TopicSettings
from kafka_rolling_restart.registry.base import Registry, tool_options
from kafka_rolling_restart.roll.losses.disk_steps import (
    GIVE_UP_DISK,
    close_gaps,
    mount_disks,
    require_mounts,
)
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.roll.trouble.lost_settings import (
    FIND_CAUSE,
    NOT_RECORDED,
    correct_before_run,
    keep_edited_counts,
    mention_new_client,
    write_lines,
)
from kafka_rolling_restart.rules.discards import RejectedCount
from kafka_rolling_restart.rules.hazards import (
    DELETE_TIERED_TOPICS,
    LOG_DIRS,
    TIERED_STORAGE,
    Signs,
)
from kafka_rolling_restart.text import quoted

LOSES_DATA = "restart-loses-data"
SPREADS = "The loss spreads to the other brokers once it leads, which may be within minutes"
CHECK_CONSUMERS = (
    "Consumers may have reset their offsets meanwhile, so they may repeat or skip records. Check "
    "their groups"
)
MAX_TOPICS = 5  # in a message; the steps list all of them


def name_topics(topics: Sequence[str], most: int = MAX_TOPICS) -> str:
    text = f"{'topic' if len(topics) == 1 else 'topics'} {', '.join(topics[:most])}"
    if len(topics) > most:
        text += f" and {len(topics) - most} more"
    return text


def name_topics_at_risk(topics: Sequence[str], own_settings: TopicSettings) -> str:
    text = name_topics(topics)
    if any(own_settings[topic] is None for topic in topics):
        text += (
            " (a topic is treated as being at risk if its settings cannot be read, so grant "
            "DescribeConfigs on the topics to have them checked)"
        )
    return text


def why_left_stopped(loss: DataLoss) -> str:
    if loss.kind is LossKind.LATE_DISK:
        return f"its disk was not mounted at {', '.join(loss.late_disks.points)} in time"
    if loss.kind is LossKind.EMPTY_BROKER:
        return "it came back without its data"
    return "it would lose data"


def describe_replacement(signs: Signs, harms: Mapping[str, str]) -> str:
    clauses = []
    if count := len(signs.gone):
        clauses.append(f"{counted(count, 'line')} {'is' if count == 1 else 'are'} gone")
    if signs.node_id:
        clauses.append(f"its node ID is now {signs.node_id}")
    if signs.has_sample_log_dirs:
        clauses.append("it has the values of Kafka's sample file")
    text = f"The file was REPLACED: {', and '.join(clauses)}"
    if harms:
        listed = ", ".join(f"{name} ({harm})" for name, harm in harms.items())
        text += f". Other harmful changes in it: {listed}"
    return text


def describe_refusal(roll: Roll, loss: DataLoss, counts: Sequence[RejectedCount]) -> str:
    return as_sentences(
        f"the restart would LOSE DATA: {loss.reason}",
        _restore(loss),
        keep_edited_counts(counts),
        correct_before_run(roll),
        way_past(loss),
    )


def _restore(loss: DataLoss) -> str:
    sentences = []
    if discarded := [lost.line for lost in loss.lines if lost.is_dynamic]:
        if not loss.thread_counts:
            sentences.append(FIND_CAUSE)
        # Without a known cause, the lines themselves keep the records.
        sentences.append(write_lines(loss.thread_counts or discarded))
    if loss.kind is LossKind.LOST_LINES:
        sentences.append(_restore_file(loss))
    return ". ".join(sentences)


def _restore_file(loss: DataLoss) -> str:
    lines = " and ".join(lost.text for lost in loss.lines if not lost.is_dynamic)
    if loss.is_replaced:
        return f"Restore the whole file{f' {loss.path}' if loss.path else ''}, not only {lines}"
    return f"Restore {lines or 'the lost line'} in {loss.path or 'its properties file'}"


def way_past(loss: DataLoss) -> str:
    """Return how to make the change on purpose. Nobody intends a discard, so it has none."""
    if loss.kind is LossKind.LATE_DISK:
        return GIVE_UP_DISK
    if loss.kind is LossKind.EMPTY_BROKER:
        return "To accept the loss instead, start the broker as it is"
    if loss.kind is LossKind.DISCARDED_SETTINGS:
        return ""
    return _way_past_lost_lines([lost for lost in loss.lines if not lost.is_dynamic])


def _way_past_lost_lines(lines: Sequence[LostLine]) -> str:
    if all(lost.name == TIERED_STORAGE for lost in lines):
        return f"If you intend the change, note that {DELETE_TIERED_TOPICS}"
    if any(lost.intended == lost.substitute for lost in lines):  # the file has that line
        return (
            "If you intend the change, restore the file first, and then make the change in a run "
            "without any other"
        )
    intended = " and ".join(f"`{lost.intended}`" for lost in lines if lost.name != TIERED_STORAGE)
    text = f"If you intend the change, write {intended} into the file, or into its template"
    if not all(lost.intended.startswith("log.retention.ms=") for lost in lines):
        text += ", and make no other change in that run"  # or the file looks replaced
    if any(lost.name == TIERED_STORAGE for lost in lines):
        text += f". {DELETE_TIERED_TOPICS}"
    return text


def election_command(registry: Registry, command_config: str | None) -> str:
    """Return the command for a preferred leader election, or "" without KRaft. Only with KRaft can
    a broker's partitions stay without a leader after its log directory was exchanged."""
    if not registry.is_kraft:
        return ""
    options = tool_options(registry.servers, command_config, config_option="--admin.config")
    return f"kafka-leader-election.sh {options} --election-type preferred --all-topic-partitions"


def election_steps(command: str) -> list[Instruction]:
    """Return the step for `election_command`. It comes last, because clients would write to the
    empty partitions of any broker that is not repaired yet."""
    text = "If partitions still have no leader once it has joined, run"
    return [Instruction(text, command, Place.LAST)] if command else []


def stop_step(node: Broker, command: str, when: str = "NOW") -> Instruction:
    return Instruction(f"Stop {node} {when}", command, Place.FIRST, (node.id,))


def data_loss_incident(roll: Roll, nodes: Sequence[Broker]) -> Incident:
    """Return the incident of brokers that this run has left stopped, or has failed to stop."""
    losses = {node: roll.data_losses[node] for node in nodes}
    running = [node for node in nodes if losses[node].stop_failure]
    if running:
        summary = f"Stop {names(running)} NOW, because it LOSES DATA while it runs"
    else:
        summary = _describe_left_stopped(nodes[0], losses[nodes[0]])
    stops = [stop_step(node, roll.hosts[node.id].stop_by_hand) for node in running]
    election = election_command(roll.registry, roll.settings.command_config)
    steps = recovery_steps(stops, losses, lambda node: roll.hosts[node.id].start_by_hand, election)
    return Incident(Kind.DATA_LOSS, LOSES_DATA, summary, tuple(node.id for node in nodes), steps)


def _describe_left_stopped(node: Broker, loss: DataLoss) -> str:
    return f"{node} was LEFT STOPPED, because {why_left_stopped(loss)}"


def data_loss_error(roll: Roll, nodes: Sequence[Broker]) -> BrokerDown:
    """Return the error for `data_loss_incident`."""
    incident = data_loss_incident(roll, nodes)
    losses = {node: roll.data_losses[node] for node in nodes}
    running = [node for node in nodes if losses[node].stop_failure]
    stopped = [node for node in nodes if node not in running]
    sentences = []
    if running:
        sentences.append(f"{incident.summary}: {losses[running[0]].reason}")
        if losses[running[0]].lines:
            sentences.append(SPREADS)
    sentences += [
        f"This run could not make sure that {node} is stopped: {losses[node].stop_failure}"
        for node in running
    ]
    if stopped:
        loss = losses[stopped[0]]
        text = f"{_describe_left_stopped(stopped[0], loss)}: {loss.reason}"
        if stopped[1:]:
            text += f". This also affects {names(stopped[1:])}"
        sentences.append(text)
    sentences.append("Do not let anything start it until you have followed the steps below")
    if losses[nodes[0]].kind is LossKind.LATE_DISK:
        sentences.append("Resume the roll only once every host waits for its disks at boot")
    elif losses[nodes[0]].kind is LossKind.EMPTY_BROKER:
        sentences.append(
            "Before you resume the roll, fix the cause on every host, or add "
            "--no-configuration-check if you are emptying the brokers on purpose"
        )
    elif losses[nodes[0]].kind is LossKind.DISCARDED_SETTINGS:
        sentences.append("Resume the roll only once every broker's file has that fix")
    elif roll.tasks.post_stop:
        sentences.append(
            "Before you resume the roll, make your task or command keep the properties file"
        )
    if not roll.marker.is_stored:
        sentences.append(NOT_RECORDED)
    sentences.append(way_past(losses[nodes[0]]))
    text = as_sentences(*sentences)
    return BrokerDown(text, code=LOSES_DATA, node_ids=incident.broker_ids, incidents=[incident])


def recovery_steps(
    stops: Sequence[Instruction],
    losses: Mapping[Broker, DataLoss],
    start_command: Callable[[Broker], str],
    election: str,
    may_have_run: bool = False,
) -> tuple[Instruction, ...]:
    """Return the steps, beginning with ``stops``. With ``may_have_run``, something may have started
    a broker unseen."""
    restores = [_restore_step(loss) for loss in losses.values() if not loss.is_about_log_dirs]
    moves = []
    for node, loss in losses.items():
        if loss.kind is LossKind.LATE_DISK:
            disks = loss.late_disks
            moves += [mount_disks(node, disks), require_mounts(disks)]
            if loss.has_run or loss.stop_failure or may_have_run:
                moves += close_gaps(node, disks)
        elif loss.kind is LossKind.EMPTY_BROKER:
            moves += [*_restore_data(node, loss), CHECK_CONSUMERS]
        elif loss.has_run or loss.stop_failure:
            moves += _moves(node, loss)
        elif may_have_run and loss.topics:
            moves.append(
                f"If {node} has never run without {what_is_lost(loss)}, skip the next two steps"
            )
            moves += _moves(node, loss)
    starts = [_start(node, loss, start_command(node)) for node, loss in losses.items()]
    if any(loss.is_about_log_dirs for loss in losses.values()):
        starts += election_steps(election)
    fixes = [Instruction(text, place=Place.FIX) for text in (*restores, *moves)]
    return tuple(dict.fromkeys([*stops, *fixes, *starts]))


def what_is_lost(loss: DataLoss) -> str:
    if loss.kind is LossKind.DISCARDED_SETTINGS:
        return "its dynamic settings"
    return "its data" if loss.is_about_log_dirs else "that line"


def _restore_step(loss: DataLoss) -> str:
    text = f"{_restore(loss)}. If something generates the file, correct its template"
    if loss.kind is LossKind.LOST_LINES:
        text += (
            ". Also check that the log directory still has its data, because a new release can "
            "hide it"
        )
    return as_sentences(text, mention_new_client(loss.lines))


def _start(node: Broker, loss: DataLoss, command: str) -> Instruction:
    text = f"Only then, start {node}"
    if loss.old_volumes:  # the command itself may hold the old definition, so it is not printed
        command = ""
        text += (
            " in a new container with that definition. With the old definition, it would get "
            "another empty volume"
        )
    return Instruction(text, command, Place.START, (node.id,))


def _restore_data(node: Broker, loss: DataLoss) -> list[str]:
    if loss.old_volumes:
        return _attach_volumes(node, loss)
    if loss.removed_dirs:
        return [
            f"Restore the previous log.dirs of {node}, including {', '.join(loss.removed_dirs)}. "
            "Do not move or delete its other log directories: they have intact partitions, or "
            "records that were written since the restart",
            f"Check that a restored directory of {node} still contains {loss.emptied_partition}. "
            "If not, mount its disk, or move the data back",
            _move_copies(node),
        ]
    return _restore_directory(node, loss)


def _attach_volumes(node: Broker, loss: DataLoss) -> list[str]:
    noun = "volume" if len(loss.old_volumes) == 1 else "volumes"
    listed = ", ".join(volume.partition(":")[0] for volume in loss.old_volumes)
    options = " ".join(f"--volume={quoted(volume)}" for volume in loss.old_volumes)
    return [
        f"Do NOT prune volumes on {node.host}. The previous container of {node} kept its data, "
        f"including {loss.emptied_partition}, on the anonymous {noun} {listed}",
        f"If the stopped container of {node} still exists, remove it, but not its volumes: they "
        "have the records that were written since the restart",
        f"Attach the old {noun} where the container is defined, in place of any other at that "
        f"path: {options} (in a Compose file, declare each as an external volume with that name)",
    ]


def _restore_directory(node: Broker, loss: DataLoss) -> list[str]:
    steps = [
        f"Find the old log directory of {node}: at its previous path, inside the previous release, "
        "or on a disk or volume that is not mounted or attached. If it was under /tmp, on tmpfs, "
        "on a deleted volume or among a removed container's own files, you may need a backup, and "
        f"the broker needs persistent storage instead. It contains {loss.emptied_partition}"
    ]
    if loss.removed_dirs is None:
        steps.append(
            f"If {node} had several log directories, and the old one was removed from log.dirs, "
            "restore the previous log.dirs, and SKIP the next step: the other directories have "
            "intact partitions"
        )
    if len(loss.log_dirs) == 1:
        directory = loss.log_dirs[0]
    else:
        directory = f"whichever of {', '.join(loss.log_dirs) or 'its log directories'} is new"
    steps.append(
        f"Set aside {directory} on {node.host}, and keep it: the records that were written since "
        "the restart are in it. Then move or mount the old directory in its place"
    )
    if len(loss.log_dirs) != 1 or loss.removed_dirs is None:
        steps.append(_move_copies(node))
    return steps


def _move_copies(node: Broker) -> str:
    return (
        f"If {node} has created partitions of the old directory again in another log directory, "
        "move only those new copies out of it, and keep them. Kafka does not start with two copies "
        "of a partition"
    )


def _moves(node: Broker, loss: DataLoss) -> list[str]:
    """Without the move, the followers adopt the broker's log start offsets once it leads."""
    if not loss.topics:
        return []
    directories = ", ".join(loss.log_dirs) or "the log directories that it has run with"
    spare = ""
    if any(lost.name in LOG_DIRS for lost in loss.lines):
        spare = ". Do not touch the replicas in its old log directory, which are intact"
    return [
        f"Records may already be deleted on {node}, in {loss.topics}. If one of those partitions "
        "has no in-sync replica on another broker, copy its directory (such as TOPIC-0) elsewhere, "
        "and leave the original in place: the next start erases its *.deleted segments",
        f"Move the directories of all the other partitions of those topics out of {directories} on "
        f"{node.host}, so that the broker replicates them again, and delete .kafka_cleanshutdown "
        f"there. Never move __cluster_metadata-0{spare}",
    ]
