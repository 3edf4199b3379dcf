"""The command that resumes a run with the remaining brokers."""

import argparse
import os
import shlex
import sys
from collections import Counter
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from datetime import datetime
from pathlib import Path

from kafka_rolling_restart.cli.options import CANARY, FILE, FOLDER, NAME, make_parser
from kafka_rolling_restart.cli.values import CLOCK_TIME, DURATION
from kafka_rolling_restart.model.broker import ranges
from kafka_rolling_restart.settings.run import ClusterConfig, Pace
from kafka_rolling_restart.text import masked, quoted

# options that the command does not copy: it has its own values for them, or leaves them out
REPLACED = {"broker_ids", "exclude", "skip", "order", "started_before", "if_newer", "dry_run"}
REPLACED |= {"canary", "until", "allow_hosts"}


@dataclass(frozen=True)
class Call:
    """How this run was called, so that it can be called again, also from another shell.

    ``program`` calls the tool at a shell; ``typed`` are the options, as `Parser` returns them;
    ``place`` are the options that lead to the cluster's file. ``folder`` is the working directory,
    or "" if it was removed.
    """

    program: str
    typed: Sequence[tuple[argparse.Action, Sequence[str]]]
    folder: str = ""
    place: Mapping[str, str] = field(default_factory=dict)
    has_canary_in_file: bool = False  # the cluster's file also sets --canary


def call_of(options: argparse.Namespace, typed: argparse.Namespace, cluster: ClusterConfig) -> Call:
    """Return how this run was called; ``options`` are the ``typed`` ones and those of the cluster's
    file. The folder of this file is named, because another shell may find another file."""
    folder = ""
    with suppress(OSError):
        folder = os.getcwd()
    place: dict[str, str] = {}
    if cluster.path is not None:
        place[FOLDER] = str(Path(folder, cluster.path.parent))
        if options.cluster_name is None:
            place[NAME] = cluster.name
    actions = [action for action in make_parser()._actions if action.metavar == FILE]
    paths = [cluster.command_config, *(getattr(options, action.dest) for action in actions)]
    is_relative = any(path and not path.startswith(("/", "~")) for path in paths)
    # task modules, --notify and --check-command may also depend on the working directory
    ours = options.notify or options.check_command
    uses_folder = bool(options.task or ours or is_relative)
    program = program_called(sys.argv[0], folder, uses_folder)
    if options.task and (path := os.environ.get("PYTHONPATH")):  # it may be set in a crontab
        *words, last = program.rpartition(" && ")
        program = "".join([*words, f"PYTHONPATH={quoted(path)} {last}"])
    return Call(program, typed.typed, folder, place, "canary" in cluster.options)


def program_called(name: str, folder: str, uses_folder: bool) -> str:
    """Return the shell command that calls this program again. ``name`` is ``sys.argv[0]``: a
    script, or the file of a module that ``python -m`` runs."""
    path = Path(folder, name)
    # if this is not a file, the shell found the program on its PATH
    program = shlex.quote(os.path.abspath(path) if path.is_file() else name)
    if path.name == "__main__.py":
        program = f"{shlex.quote(sys.executable)} -m {__package__.partition('.')[0]}"
        # in a checkout, Python finds the package only from its folder
        uses_folder = uses_folder or Path(__file__).parents[2] == Path(folder)
    return f"cd {shlex.quote(folder)} && {program}" if folder and uses_folder else program


def resume_line(
    call: Call, began: datetime | None, ids: Sequence[int], pace: Pace | None = None
) -> str:
    """Return the command that restarts these brokers, except those whose JVM started after
    ``began``.

    ``began`` is None if tasks must run for all of them, also if they were restarted meanwhile.
    ``pace`` is the remaining pace: canaries are asked about only once. If the window is over, the
    command gets a new one: as long as the old one, or until the same time of day.
    """
    pace = pace or Pace()
    options: list[tuple[str, str | None]] = []
    ends = ""
    for action, values in call.typed:
        if action.dest == "until":
            ends = values[0]
        elif action.dest not in REPLACED and action.option_strings[-1] not in call.place:
            options += [(action.option_strings[0], value) for value in values or (None,)]
    if pace.canary or call.has_canary_in_file:
        options.append((CANARY, str(pace.canary)))
    if pace.window is not None and not pace.window.is_over:
        options.append(("--until", pace.window.end.isoformat(timespec="seconds")))
    elif CLOCK_TIME.fullmatch(ends) or DURATION.match(ends):
        options.append(("--until", ends))
    elif ends and pace.window is not None:
        options.append(("--until", f"{pace.window.end.astimezone():%H:%M}"))
    options += [*call.place.items(), ("--broker-ids", ",".join(ranges(ids)))]
    if began is not None:
        options.append(("--started-before", began.isoformat(timespec="seconds")))
    return " ".join([call.program, *_words(options)])


def _words(options: Iterable[tuple[str, str | None]]) -> Iterator[str]:
    """Yield options as they are typed at a shell. A variable replaces each value that contains a
    secret: the shell refuses to run the line until the variable is set."""
    names: Counter[str] = Counter()
    for option, value in options:
        # an address such as `kafka.auth:9092` has no secret, though it looks like one
        is_address = option in ("--bootstrap-server", "--zookeeper")
        if value is None:
            yield option
        elif masked(value) != value and not is_address:
            name = option.strip("-").upper().replace("-", "_")
            names[name] += 1
            name += f"_{names[name]}" if names[name] > 1 else ""
            yield f'{option}="${{{name}:?set it to the {option} used for this run}}"'
        else:
            yield f"{option}{'=' if value.startswith('-') else ' '}{quoted(value)}"
