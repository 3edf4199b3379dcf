"""Parse the command line, and find options that contradict each other or have no effect."""

import argparse
import os
from collections.abc import Iterator, Sequence
from functools import partial
from itertools import combinations
from typing import Any

from kafka_rolling_restart.cli import health_options
from kafka_rolling_restart.cli.options import (
    NAME,
    NAME_THE_CLUSTER,
    WRONG_USAGE,
    answer,
    make_parser,
)
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.access import HOST
from kafka_rolling_restart.settings.metrics_sources import JMXPROXY, METRICS_SOURCES, NONE
from kafka_rolling_restart.settings.run import ALL, BROKERS, ID, ClusterConfig

CLUSTER = ("cluster_type", "bootstrap_server", "zookeeper")
EXCLUSIVE = (
    *combinations(CLUSTER, 2),
    *((option, file) for option in CLUSTER[1:] for file in ("cluster_name", "discovery_base_path")),
    ("skip", "broker_ids"),
    ("skip", "exclude"),
    ("order", "broker_ids"),
    ("quiet", "verbose"),
    *(
        (way, f"{source}_host")
        for way in ("over_ssh", "metrics_over_ssh")
        for source in METRICS_SOURCES
    ),
)
NEEDED_WITH = {  # each option requires the one that it maps to
    **{f"{source}_key": f"{source}_cert" for source in (*METRICS_SOURCES, "zookeeper")},
    "zookeeper_auth": "zookeeper_user",
}
FOR_ANY_SOURCE = ("metrics_over_ssh", "controller_metrics_port", "allow_cached_metrics")


def parse(argv: Sequence[str]) -> argparse.Namespace:
    """Return the options of the command line. Exit with code 2 if it is invalid."""
    parser = make_parser()
    if "_ARGCOMPLETE" in os.environ:
        _complete(parser)
    try:
        options, unknown = parser.parse_known_args(argv)
        answer(parser, options)
    except OSError as error:  # --help prints to a closed pipe or a full disk
        raise SystemExit(1) from error
    if unknown:
        parser.error(parser.describe_unknown(unknown, argv))
    if not _given(options, CLUSTER):
        parser.error(
            f"{NAME_THE_CLUSTER}. With --dry-run, nothing is restarted; --help shows examples"
        )
    for problem in health_options.problems(options):
        parser.error(problem)
    if options.cluster_type is None:  # otherwise, the cluster file may supply missing options
        for problem in problems(options):
            parser.error(problem)
    return options


def _given(options: argparse.Namespace, names: Sequence[str]) -> list[str]:
    """Return the options among ``names`` that are set, spelled as on the command line."""
    return [_flag(name) for name in names if getattr(options, name)]


def _flag(name: str) -> str:
    return f"--{name.replace('_', '-')}"


def problems(options: argparse.Namespace) -> Iterator[str]:
    """Yield a message for each contradiction between options."""
    for pair in EXCLUSIVE:
        if len(given := _given(options, pair)) > 1:
            yield f"{' and '.join(given)} are mutually exclusive: use only one"
    for name, other in NEEDED_WITH.items():
        if getattr(options, name) and not getattr(options, other):
            yield f"{_flag(name)} requires {_flag(other)}: pass both"
    if options.skip and options.order not in (None, ID):
        yield "--skip counts in broker id order and ignores --order: use --exclude instead"
    if len(options.task_args) > len(options.task):
        yield (
            f"got {len(options.task_args)} --task-args but {len(options.task)} --task: they are "
            "paired in order, so remove the extra --task-args"
        )
    if options.active_controller_for_last and options.max_unavailable > 1:
        yield (
            "--active-controller-for-last requires one broker at a time: remove --max-unavailable"
        )
    files = ("report", "report_html", "metrics_file")
    written = {name: path for name in files if (path := getattr(options, name))}
    for name, other in combinations(written, 2):
        if os.path.normpath(written[name]) == os.path.normpath(written[other]):
            yield f"{_flag(name)} and {_flag(other)} name the same file: use separate files"
    yield from _source_problems(options)


def _source_problems(options: argparse.Namespace) -> Iterator[str]:
    """Yield a message for each contradiction between options for a source of metrics."""
    first_option: dict[str, str] = {}
    for name, source in _source_by_option(options).items():
        first_option.setdefault(source, _flag(name))
    if options.metrics is not None:
        first_option = {options.metrics: f"--metrics {options.metrics}", **first_option}
    if len(first_option) > 1:
        both = " and ".join(first_option.values())
        yield f"{both} belong to different metrics sources: use the options of only one"
    if options.metrics == NONE and (useless := _given(options, FOR_ANY_SOURCE)):
        yield f"{useless[0]} conflicts with --metrics none: remove one of them"
    for source, definition in METRICS_SOURCES.items():
        path = definition.path_option
        files = _given(options, [f"{source}_{part}" for part in ("ca", "cert", "key")])
        if files and getattr(options, f"{source}_scheme") != "https":
            yield f"{files[0]} requires https: add --{source}-scheme https"
        if _given(options, [f"{source}_host"]) and HOST not in getattr(options, f"{source}_{path}"):
            yield f"--{source}-host is shared by all brokers: add {HOST} to --{source}-{path}"


def _source_by_option(options: argparse.Namespace) -> dict[str, str]:
    """Map each given option that is specific to a metrics source to that source."""
    source_by_prefix = {source: source for source in METRICS_SOURCES}
    source_by_prefix["jmx"] = JMXPROXY
    sources = {}
    for name in sorted(action.dest for action, _ in options.typed):
        prefix = name.partition("_")[0]
        if prefix in source_by_prefix:
            sources[name] = source_by_prefix[prefix]
    return sources


def named_source(options: argparse.Namespace) -> str | None:
    """Return the source of metrics that --metrics or another option names, or else None."""
    return options.metrics or next(iter(_source_by_option(options).values()), None)


def without_effect(
    options: argparse.Namespace, typed: argparse.Namespace, cluster: ClusterConfig
) -> Iterator[UsageError]:
    """Yield an error for each typed option that does nothing for this cluster, or without another
    option. Options in the cluster file may be for another run, or for after the migration."""
    names = {action.dest: action.option_strings[-1] for action, _ in typed.typed}
    if cluster.zookeeper:
        given = ["--roles"] if options.roles != BROKERS else []
        given += _given(options, ["controller_metrics_port"])
        commands = ("controller_stop_command", "controller_start_command")
        given += [names[name] for name in commands if name in names]
        for option in given:
            text = f"{option} applies only to KRaft, but {cluster.label} uses ZooKeeper: remove it"
            yield UsageError(text, code="option-needs-kraft")
    else:
        for_zookeeper = [name for name in vars(options) if name.startswith("zookeeper_")]
        for option in _given(options, [*for_zookeeper, "listener"]):
            text = (
                f"{option} applies only to ZooKeeper, which {cluster.label} does not use: remove it"
            )
            if option == "--listener":
                text += ", and use that listener's addresses for the brokers"
            yield UsageError(text, code="option-needs-zookeeper")
    needed = {
        "task_timeout": (
            "--task, --while-stopped or --reboot",
            options.task or options.while_stopped or options.reboot,
        ),
        "controllers_first": ("--roles all", options.roles == ALL),
        "controller_metrics_port": ("--roles all or controllers", options.roles != BROKERS),
    }
    for name, (other, is_present) in needed.items():
        if name in names and not is_present:
            yield UsageError(f"{names[name]} has no effect without {other}", code=WRONG_USAGE)
    if metrics_source(options, cluster) == NONE:
        for option in _given(options, FOR_ANY_SOURCE):
            why = "has no effect, as metrics are off by default with KRaft: add --metrics"
            yield UsageError(f"{option} {why}", code=WRONG_USAGE)


def metrics_source(options: argparse.Namespace, cluster: ClusterConfig) -> str:
    """Return the metrics source that the options name. The default is JMXProxy with ZooKeeper,
    and none with KRaft."""
    return named_source(options) or (JMXPROXY if cluster.zookeeper else NONE)


def _complete(parser: argparse.ArgumentParser) -> None:
    """Print shell completions and exit, if the ``completion`` extra is installed."""
    try:
        import argcomplete
    except ImportError:
        return
    from kafka_rolling_restart.cli import config_files as config  # --help does not need it

    def known(option: str, parsed_args: argparse.Namespace, **_others: object) -> list[str]:
        search_path = config.directories(parsed_args.discovery_base_path, os.environ)
        if option == NAME:
            return config.known_names(parsed_args.cluster_type or "", search_path)
        return config.known_types(search_path)

    for option in ("--cluster-type", NAME):
        action: Any = parser._option_string_actions[option]
        action.completer = partial(known, option)  # argparse does not declare this attribute
    argcomplete.autocomplete(parser)
