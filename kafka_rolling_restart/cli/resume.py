"""Build the command that resumes a run with the remaining brokers."""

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

from kafka_rolling_restart.cli.options import BASE_PATH, CANARY, FILE, NAME, make_parser
from kafka_rolling_restart.cli.values import CLOCK_TIME, DURATION
from kafka_rolling_restart.model.broker import ranges
from kafka_rolling_restart.settings.run import ClusterConfig, Pace
from kafka_rolling_restart.text import masked, quoted

# Options that the resume command does not copy: it sets its own values, or omits them.
REPLACED = {"broker_ids", "exclude", "skip", "order", "started_before", "if_newer", "dry_run"}
REPLACED |= {"canary", "until", "allow_hosts"}


@dataclass(frozen=True)
class Call:
    """How this run was called, so that it can be called again, even from another shell."""

    program: str  # the shell command that runs the tool
    typed: Sequence[tuple[argparse.Action, Sequence[str]]]  # the options, as `Parser` returns them
    directory: str = ""  # the working directory, or "" if it was removed
    place: Mapping[str, str] = field(default_factory=dict)  # the options that locate the cluster
    has_canary_in_file: bool = False  # the cluster file also sets --canary


def call_of(options: argparse.Namespace, typed: argparse.Namespace, cluster: ClusterConfig) -> Call:
    """Return how this run was called.

    ``typed`` holds the options of the command line, and ``options`` adds those of the cluster file.
    The call names that file's directory, because another shell might find a different file.
    """
    directory = ""
    with suppress(OSError):
        directory = os.getcwd()
    place: dict[str, str] = {}
    if cluster.path is not None:
        place[BASE_PATH] = str(Path(directory, cluster.path.parent))
        if options.cluster_name is None:
            place[NAME] = cluster.name
    actions = [action for action in make_parser()._actions if action.metavar == FILE]
    paths = [cluster.command_config, *(getattr(options, action.dest) for action in actions)]
    is_relative = any(path and not path.startswith(("/", "~")) for path in paths)
    # task modules, --notify and --check-command may also depend on the working directory
    runs_local_code = bool(options.task or options.notify or options.check_command)
    uses_directory = runs_local_code or is_relative
    program = program_called(sys.argv[0], directory, uses_directory)
    if options.task and (path := os.environ.get("PYTHONPATH")):  # it may be set in a crontab
        change_directory, separator, command = program.rpartition(" && ")
        program = f"{change_directory}{separator}PYTHONPATH={quoted(path)} {command}"
    return Call(
        program, typed.typed, directory, place, has_canary_in_file="canary" in cluster.options
    )


def program_called(name: str, directory: str, uses_directory: bool) -> str:
    """Return the shell command that calls this program again. ``name`` is ``sys.argv[0]``: a
    script, or the file of a module that ``python -m`` runs."""
    path = Path(directory, name)
    # if this is not a file, the shell found the program on its PATH
    program = shlex.quote(os.path.abspath(path) if path.is_file() else name)
    if path.name == "__main__.py":
        program = f"{shlex.quote(sys.executable)} -m {__package__.partition('.')[0]}"
        # in a checkout, Python finds the package only from its directory
        uses_directory = uses_directory or Path(__file__).parents[2] == Path(directory)
    if directory and uses_directory:
        return f"cd {shlex.quote(directory)} && {program}"
    return program


def resume_line(
    call: Call, began: datetime | None, ids: Sequence[int], pace: Pace | None = None
) -> str:
    """Return the command that restarts these brokers, except those whose JVM started after
    ``began``.

    ``began`` is None if tasks must run for all of them, even if they have been restarted since.
    ``pace`` is the remaining pace: the canary prompt is shown only once. If the window is over, the
    command gets a new one: as long as the old one, or until the same time of day.

    After a lockout, the command also restarts brokers that this run has restarted, because they
    need the corrected configuration. It keeps --if-newer, which then skips those that do not. A
    broker that is known to be faulty must not be skipped, whichever file has the fix.
    """
    pace = pace or Pace()
    options: list[tuple[str, str | None]] = []
    typed_until = ""
    replaced = REPLACED
    if pace.is_attended:
        replaced = REPLACED | {"no_confirm"}
        began = None
    elif pace.faulty_at is not None:
        began = began and pace.faulty_at
    elif pace.stalled_at is not None:
        replaced = REPLACED - {"if_newer"}
        began = began and pace.stalled_at
    for action, values in call.typed:
        if action.dest == "until":
            typed_until = values[0]
        elif action.dest not in replaced and action.option_strings[-1] not in call.place:
            option = action.option_strings[0]
            if values:
                options += [(option, value) for value in values]
            else:
                options.append((option, None))
    options += _pace_options(call, pace, typed_until)
    options += [*call.place.items(), ("--broker-ids", ",".join(ranges(ids)))]
    if began is not None:
        options.append(("--started-before", began.isoformat(timespec="seconds")))
    return " ".join([call.program, *_shell_words(options)])


def _pace_options(call: Call, pace: Pace, typed_until: str) -> Iterator[tuple[str, str | None]]:
    if pace.watches_clients:
        yield "--watch-clients", None
    if pace.canary or call.has_canary_in_file:
        yield CANARY, str(pace.canary)
    if pace.window is not None and not pace.window.is_over:
        yield "--until", pace.window.end.isoformat(timespec="seconds")
    elif CLOCK_TIME.fullmatch(typed_until) or DURATION.match(typed_until):
        yield "--until", typed_until
    elif typed_until and pace.window is not None:
        yield "--until", f"{pace.window.end.astimezone():%H:%M}"


def _shell_words(options: Iterable[tuple[str, str | None]]) -> Iterator[str]:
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
            if names[name] > 1:
                name += f"_{names[name]}"
            yield f'{option}="${{{name}:?set it to the {option} used for this run}}"'
        elif value.startswith("-"):
            yield f"{option}={quoted(value)}"
        else:
            yield f"{option} {quoted(value)}"
