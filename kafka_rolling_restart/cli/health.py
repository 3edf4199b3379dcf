"""The runbook of --health and --wait-healthy. They take no lock, and change nothing.

1. Check the cluster once, or until it is healthy by the whole rule.
2. Collect the overview, and check or wait until the nodes of --broker-ids may be stopped.
3. Show the result.
"""

import json
import os
from collections.abc import Mapping
from contextlib import closing
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.cli.metrics_sources import watch_of
from kafka_rolling_restart.cli.setup import Setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.health.checker import Checker
from kafka_rolling_restart.cluster.health.overview import inspect
from kafka_rolling_restart.cluster.health.waiting import wait_and_inspect
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.errors import ExitStatus
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.model.inspection import Inspection
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output import health
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.writer import STDERR, STDOUT
from kafka_rolling_restart.roll.preflight.findings import suggest_listener
from kafka_rolling_restart.settings.metrics_sources import NONE

# Short, because a broker whose host has just died is still a member, but never responds.
LISTENER_TIMEOUT_S = 3.0


def run_health(setup: Setup, as_json: bool, report: Report, clock: Clock) -> Outcome:
    """Run the health check. With ``as_json``, stdout gets only the JSON, and stderr the rest."""
    stdout = os.dup(STDOUT)
    if as_json:
        os.dup2(STDERR, STDOUT)
    with closing(setup.registry):
        inspection = inspect_cluster(setup, report, clock)
    outcome = health.outcome_of(inspection)
    for line in health.overview(inspection):
        report.say(line)
    for warning in health.warnings_of(inspection):
        report.warn(warning.text, code=warning.code)
    for reason in inspection.verdict.reasons or inspection.reasons_not_to_stop:
        report.error(str(reason), code=reason.code)
    try:
        if as_json:
            _write_json(stdout, health.document(setup.cluster.label, inspection, outcome))
    except OSError as error:
        text = (
            f"{outcome.message}, but --report - could not write to stdout: {error.strerror}. "
            "Redirect it to a file or a pipe that can be written"
        )
        return Outcome(outcome.status or ExitStatus.USAGE, text, code="report-not-written")
    finally:
        os.close(stdout)
    return outcome


def _write_json(descriptor: int, document: Mapping[str, object]) -> None:
    os.set_blocking(descriptor, True)  # a non-blocking pipe would lose the end
    with open(descriptor, "w", encoding="utf-8", closefd=False) as file:
        file.write(f"{json.dumps(document, indent=2)}\n")


def inspect_cluster(setup: Setup, report: Report, clock: Clock) -> Inspection:
    settings = setup.settings
    registry = setup.registry
    access = setup.metrics
    if settings.over_ssh:
        setup.tunnels.log_in(registry.servers)
    elif access.source == NONE:
        timeout = min(access.timeout, LISTENER_TIMEOUT_S)
        setup = replace(setup, metrics=replace(access, timeout=timeout))
    make_watch = partial(_make_watch, setup, clock)
    warn = partial(_warn, report)
    checker = Checker(registry, make_watch, setup.cluster.broker_list, settings.listener, warn)
    ids = settings.broker_ids
    if settings.wait_healthy:
        isr_grace = setup.availability.isr_grace
        inspection = wait_and_inspect(checker, ids, setup.rule, isr_grace, report, clock)
    else:
        inspection = inspect(checker, checker.check(), ids, clock)
    if setup.cluster.zookeeper:  # with KRaft, the registry's warnings are about a plan
        warnings = (*registry.warnings(), *_listener_warnings(inspection), *inspection.warnings)
        inspection = replace(inspection, warnings=warnings)
    return replace(inspection, address_warnings=tuple(checker.address_warnings))


def _listener_warnings(inspection: Inspection) -> list[Problem]:
    """Suggest --listener, unless the metrics of some broker show that the host names work."""
    failures = [reason for reason in inspection.verdict.reasons if reason.code == "no-metrics"]
    advice = suggest_listener(inspection.nodes)
    if not advice or len(failures) < len(inspection.nodes):
        return []
    return [
        Problem(f"no metrics could be read from the brokers' hosts. {advice}", code="no-metrics")
    ]


def _warn(report: Report, warning: Problem) -> None:
    report.warn(warning.text, code=warning.code, is_urgent=warning.is_urgent)


def _make_watch(setup: Setup, clock: Clock, nodes: Mapping[int, Broker]) -> ClusterWatch:
    if not setup.metrics.logs_in:
        return watch_of(setup, nodes, (), clock, {})
    brokers = [node for node in nodes.values() if node.is_broker]
    watch = watch_of(setup, nodes, (), clock, setup.hosts.shells(nodes, brokers))
    # Log in now, because that may take longer than a check is allowed. The connection is reused.
    watch.metrics.read_all()
    return watch
