"""Which options apply to --health and --wait-healthy. The others are refused on the command line,
and ignored in a cluster file."""

import argparse
from collections.abc import Iterator

from kafka_rolling_restart.cli.options import make_parser

# The sections of help.txt whose options, except --broker-ids, apply only to a restart.
RESTART_SECTIONS = ("node selection", "commands and tasks", "batches")
FOR_RESTART = {"elect_preferred_leaders", "ask_sudo_password", "controller_metrics_port"}
FOR_RESTART |= {"report_html", "metrics_file", "notify", "watch_clients", "ignore_clients"}
# These need repeated checks. That includes --isr-grace: to one check, every ISR shrink looks brief.
FOR_WAIT = {"check_count", "check_interval", "unhealthy_time_limit", "isr_grace"}


def unused(options: argparse.Namespace) -> set[str]:
    """Return the names in ``options`` that have no effect because this is a health check."""
    if not options.health and not options.wait_healthy:
        return set()
    groups = make_parser()._action_groups
    sections = [group for group in groups if (group.title or "").startswith(RESTART_SECTIONS)]
    names = {action.dest for section in sections for action in section._group_actions}
    names = (names | FOR_RESTART | {"report"}) - {"broker_ids"}
    return names if options.wait_healthy else names | FOR_WAIT


def problems(typed: argparse.Namespace) -> Iterator[str]:
    """Yield a message for each option on the command line that a health check cannot use."""
    names = unused(typed)
    mode = "--wait-healthy" if typed.wait_healthy else "--health"
    for action, _ in typed.typed:
        option = action.option_strings[-1]
        if action.dest not in names or (action.dest == "report" and typed.report == "-"):
            continue
        if action.dest == "report":
            yield f"{mode} writes no report file: use --report - and redirect its output"
        elif action.dest in FOR_WAIT:
            yield f"{option} has no effect on the single check of --health: use --wait-healthy"
        else:
            yield f"{option} applies only to a restart, and {mode} restarts nothing: remove it"
