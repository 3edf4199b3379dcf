"""Merge the options under ``rolling_restart`` in the cluster file with the command line.

The command line takes precedence. Both go through the same parser, so an option means the same in
both places.
"""

import argparse
import re
import shlex
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from copy import copy
from dataclasses import dataclass
from itertools import chain

from kafka_rolling_restart.cli import arguments, health_options
from kafka_rolling_restart.cli.config_files import OPTIONS, invalid
from kafka_rolling_restart.cli.options import FILE, REFUSED, Parser, make_parser
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.paths import expanded
from kafka_rolling_restart.settings.run import ClusterConfig
from kafka_rolling_restart.text import NOT_UTF_8, has_secret

LONG_OPTION = re.compile(r"--[a-z-]+")
MAX_ITEMS = 10_000  # in the list of one option
MAX_VALUE = 2**17  # characters; Linux accepts no longer argument on a command line either
ONE_RUN = (
    "cluster-type",
    "cluster-name",
    "discovery-base-path",
    "no-confirm",
    "dry-run",
    "skip",
    "broker-ids",
    "exclude",
    "started-before",
    "accept-out-of-sync",
    "quiet",
    "verbose",
    "explain",
    "version",
    "help",
    "help-all",
    "health",
    "wait-healthy",
)
NOT_IN_A_FILE = {
    "bootstrap-server": "list the brokers in the cluster's broker_list",
    "zookeeper": "set it next to the cluster's broker_list",
    "command-config": "set it as command_config next to the cluster's broker_list",
    **dict.fromkeys(ONE_RUN, "applies to a single run: pass it on the command line"),
}


@dataclass(frozen=True)
class FileOptions:
    """The options that the cluster file sets."""

    path: str = ""  # of the cluster file
    words: tuple[str, ...] = ()  # the options that apply, as command-line arguments
    replaced: tuple[str, ...] = ()  # the names of the options that the command line overrides

    def lines(self) -> list[str]:
        if not self.words and not self.replaced:
            return []
        line = f"options in {self.path}: {shlex.join(self.words) or 'none is used'}"
        if self.replaced:
            line += f"; the command line overrides {', '.join(self.replaced)}"
        return [line]

    @contextmanager
    def named_in_errors(self) -> Iterator[None]:
        """If an error in the block names options that the file sets, say so in its message."""
        try:
            yield
        except UsageError as error:
            set_in_file = dict.fromkeys(word.partition("=")[0] for word in self.words)
            named = [name for name in set_in_file if name in LONG_OPTION.findall(str(error))]
            if not named:
                raise
            text = f"{error} ({self.path} sets {', '.join(named)})"
            raise UsageError(text, code=error.code) from error


def merge(argv: Sequence[str], cluster: ClusterConfig) -> tuple[argparse.Namespace, FileOptions]:
    """Return the options of a command line, completed by those of the cluster file.

    Raises `UsageError` with the file and the key if one of them is wrong.
    """
    options: dict[str, list[str]] = {}
    for key, value in cluster.options.items():
        try:
            options[f"--{key}"] = _as_arguments(key, value)
        except UsageError as error:
            where = f"{cluster.path}: clusters.{cluster.name}.{OPTIONS}.{key}"
            raise invalid(f"{where}: {error}") from error
    unused = health_options.unused(_parsed([], argv))
    actions = make_parser()._option_string_actions
    options = {name: words for name, words in options.items() if actions[name].dest not in unused}
    words, replaced = _split_overridden(argv, options)
    return _parsed(words, argv), FileOptions(str(cluster.path), tuple(words), tuple(replaced))


def _split_overridden(
    argv: Sequence[str], options: Mapping[str, list[str]]
) -> tuple[list[str], list[str]]:
    """Return the arguments for the file's options that apply, and the names of those that do not.

    An option does not apply if the command line sets it too, or contradicts it. If the command line
    has that contradiction even without the file, the file's option is kept for the error message.
    """
    typed = _parsed([], argv)
    # The first item of a list is enough to find its conflicts. Tasks and their arguments are the
    # exception, because their counts are compared.
    representatives = {
        name: words if name in ("--task", "--task-args") else words[:1]
        for name, words in options.items()
    }
    overridden = {action.dest for action, _ in typed.typed}
    if "task" in overridden:  # a typed task has its own arguments
        overridden.add("task_args")
    if "broker_ids" in overridden:  # these nodes are restarted even if no file has changed
        overridden.add("if_newer")
    file_source = arguments.named_source(_parsed([*chain(*representatives.values())]))
    if file_source and arguments.named_source(typed) not in (None, file_source):
        overridden |= {"controller_metrics_port", "allow_cached_metrics"}  # for the file's source
    kept: list[str] = []
    replaced: list[str] = []
    for name, words in representatives.items():
        dests = {action.dest for action, _ in _parsed(words).typed}
        if overridden & dests or _adds_conflict(argv, kept, words):
            replaced.append(name)
        else:
            kept += words
    return [word for name in options if name not in replaced for word in options[name]], replaced


def _adds_conflict(argv: Sequence[str], kept: Sequence[str], words: Sequence[str]) -> bool:
    """Return whether adding ``words`` to ``kept`` causes a new conflict with the command line."""
    return bool(_conflicts(argv, [*kept, *words]) - _conflicts(argv, kept))


def _conflicts(argv: Sequence[str], words: Sequence[str]) -> set[frozenset[str]]:
    """Return the options of each contradiction that has a typed option in it."""
    typed = {f"--{action.dest.replace('_', '-')}" for action, _ in _parsed([], argv).typed}
    problems = arguments.problems(_parsed(words, argv))
    named = (frozenset(LONG_OPTION.findall(problem)) for problem in problems)
    return {options for options in named if options & typed}


def _parsed(
    words: Sequence[str], argv: Sequence[str] = (), parser: Parser | None = None
) -> argparse.Namespace:
    """Parse the ``words`` of a file, then a command line. The words are parsed a hundred at a
    time, because argparse takes quadratic time in the number of options."""
    options = argparse.Namespace()
    typed = []
    chunks = [words[start : start + 100] for start in range(0, len(words), 100)]
    for part in (*chunks, argv):
        typed += (parser or make_parser()).parse_args(part, options).typed
    options.typed = typed
    return options


def _as_arguments(key: str, value: object) -> list[str]:
    """Return an option of the file as it would be typed. Raises `UsageError` if the command line
    would refuse it, or if it does not belong in a file."""
    parser = copy(make_parser())
    name = f"--{key}"
    if reason := NOT_IN_A_FILE.get(key) or REFUSED.get(name):
        raise invalid(reason)
    action = parser._option_string_actions.get(name)
    if action is None:
        near = parser.nearest(name).strip("-")
        hint = f"did you mean {near}?" if near else "write a long option without its --"
        raise invalid(f"there is no such option; {hint}")
    if action.nargs == 0:
        may_be_implied = action.default is None  # so omitting it does not turn it off
        if str(value).lower() in ("true", "yes", "on"):
            return [name]
        if may_be_implied and str(value).lower() in ("false", "no", "off"):
            return [f"--no-{key}"]
        raise invalid("must be true or false" if may_be_implied else "must be true or omitted")
    may_repeat = isinstance(action, argparse._AppendAction)
    values = value if isinstance(value, list) and may_repeat else [value]
    if len(values) > MAX_ITEMS:
        raise invalid(f"too many items ({len(values):,}; the limit is {MAX_ITEMS:,})")
    words = [f"{name}={_text(item, action.metavar == FILE)}" for item in values]
    parser.exit_on_error = False  # raise errors instead of exiting
    try:
        _parsed(words, parser=parser)
    except argparse.ArgumentError as error:
        raise invalid(error.message) from error
    return words


def _text(value: object, is_file: bool) -> str:
    if not isinstance(value, str):
        raise invalid("expected a single value: set one, or omit the option")
    if len(value) > MAX_VALUE:
        raise invalid(f"exceeds the {MAX_VALUE // 1024} KiB limit: shorten it")
    if NOT_UTF_8 in value:
        raise invalid("invalid UTF-8: save the file as UTF-8")
    if has_secret(value):
        raise invalid(
            "secrets do not belong in this file. Have the command or task read the secret from a "
            "file that only its user can read"
        )
    return str(expanded(value)) if is_file else value  # no shell expands the ~ here
