"""Build each node's metrics source, and the `ClusterWatch` that reads them."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from importlib import import_module
from typing import TYPE_CHECKING

from kafka_rolling_restart.cli.setup import Setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.metrics.base import MetricsSource, NoMetrics, read_all
from kafka_rolling_restart.metrics.names import metrics_to_read
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.roll.plan import cap_max_unavailable
from kafka_rolling_restart.settings.access import MetricsAccess
from kafka_rolling_restart.settings.metrics_sources import METRICS_SOURCES, NONE

if TYPE_CHECKING:
    from kafka_rolling_restart.hosts.ssh.client import SshHost
    from kafka_rolling_restart.metrics.endpoint import HttpMetrics


def source_class(name: str) -> type[HttpMetrics]:
    """Return the class of a metrics source. Only its own libraries are loaded, because monitoring
    may run --health every minute. Raises `KeyError` for an unknown source."""
    definition = METRICS_SOURCES[name]
    module = import_module(f"kafka_rolling_restart.metrics.{name}")
    source: type[HttpMetrics] = getattr(module, definition.class_name)
    return source


def watch_of(
    setup: Setup,
    nodes: Mapping[int, Broker],
    plan: Sequence[Broker],
    clock: Clock,
    shells: Mapping[int, SshHost],
) -> ClusterWatch:
    registry = setup.registry
    access = setup.metrics
    if access.source != NONE and not access.over_ssh:
        monitored = [node for node in nodes.values() if node.is_broker or node in plan]
        setup.resolver.look_up(access.host or node.host for node in monitored if node.host)
    return ClusterWatch(
        nodes,
        registry,
        sources_of(setup, nodes, clock, shells),
        clock,
        access.timeout,
        allow_cached=setup.allow_cached_metrics,
        read_many=partial(read_all, ask=registry.serving, clock=clock, timeout=access.timeout),
        logs_in=access.logs_in,
        availability_rule=cap_max_unavailable(setup.availability, nodes.values()),
        controller_metrics=controller_sources(setup, nodes, plan, clock, shells),
        condition=setup.condition,
    )


def sources_of(
    setup: Setup, nodes: Mapping[int, Broker], clock: Clock, shells: Mapping[int, SshHost]
) -> dict[int, MetricsSource]:
    """Return the source that shows whether each node is running: for a dedicated controller, this
    is the quorum."""
    access = setup.metrics
    sources: dict[int, MetricsSource] = {}
    for node in nodes.values():
        if access.source != NONE and node.is_broker:
            sources[node.id] = _metrics_of(setup, node, access, clock, shells)
        else:
            sources[node.id] = NoMetrics(node.id, setup.registry.serving, clock, access.timeout)
    return sources


def controller_sources(
    setup: Setup,
    nodes: Mapping[int, Broker],
    plan: Sequence[Broker],
    clock: Clock,
    shells: Mapping[int, SshHost],
) -> dict[int, MetricsSource]:
    """Return the sources of the dedicated controllers in the plan. If a controller shares its host
    with another node, it needs its own port: else the metrics may be those of the other node."""
    access = setup.metrics
    if access.source == NONE:
        return {}
    has_own_port = access.controller_port not in (None, access.port)
    access = replace(access, port=access.controller_port or access.port)
    if not access.logs_in:  # a controller has few metrics, and responds quickly
        access = replace(access, timeout=min(access.timeout, 5.0))
    nodes_per_host = Counter(node.host for node in nodes.values())
    return {
        node.id: _metrics_of(setup, node, access, clock, shells)
        for node in plan
        if not node.is_broker and (has_own_port or nodes_per_host[node.host] == 1)
    }


def _metrics_of(
    setup: Setup,
    node: Broker,
    access: MetricsAccess,
    clock: Clock,
    shells: Mapping[int, SshHost],
) -> MetricsSource:
    metrics = metrics_to_read(node, has_quorum=not setup.cluster.zookeeper)
    source = partial(
        source_class(access.source), node.host, access, clock, metrics, resolver=setup.resolver
    )
    if access.over_ssh and node.host:
        from kafka_rolling_restart.hosts.ssh.tunnel import LOCALHOST

        shell = shells[node.id]
        tunnel = setup.tunnels.of_node(node, shell)
        connect = partial(tunnel.connect, (LOCALHOST, access.port))
        return source(connect=connect, ssh=shell.typed())
    if access.logs_in:
        return source(refusal=shells[node.id].refusal)
    return source()
