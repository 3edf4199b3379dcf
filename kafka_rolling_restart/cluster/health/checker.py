"""Health checks of a cluster that may have a broker down. A roll expects the nodes that were
members at its start; here, a broker that is missing from the start must be found too."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace

from kafka_rolling_restart.cluster.grace import keeps_min_isr
from kafka_rolling_restart.cluster.watch import ClusterWatch
from kafka_rolling_restart.errors import RegistryDenied, RegistryUnavailable
from kafka_rolling_restart.model.broker import Broker, counted
from kafka_rolling_restart.model.verdict import Health, Problem, Reason, Verdict
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.rules.health import find_absent, loading_coordinators
from kafka_rolling_restart.rules.out_of_sync import by_topic, missing
from kafka_rolling_restart.text import sentence


@dataclass
class Checker:
    registry: Registry
    make_watch: Callable[[Mapping[int, Broker]], ClusterWatch]
    broker_list: tuple[str, ...] = ()
    listener: str | None = None
    # shows each of the `address_warnings` as soon as it is found, because a wait may take minutes
    show_warning: Callable[[Problem], None] = lambda _warning: None
    address_warnings: list[Problem] = field(default_factory=list, init=False)
    # covers every node that has been a member so far
    watch: ClusterWatch | None = field(default=None, init=False)
    # the other brokers that the cluster knew of at the last check
    unlisted: frozenset[int] = field(default=frozenset(), init=False)
    _is_connected: bool = field(default=False, init=False)
    _was_healthy: bool = field(default=False, init=False)

    def check(self) -> Verdict:
        """Make one health check. Raises `RegistryDenied`, since waiting would not help."""
        try:
            verdict = self._check()
        except RegistryDenied:
            raise
        except RegistryUnavailable as error:
            text = f"{sentence(str(error))} {error.advice}".rstrip(". ")
            verdict = Verdict(Health.UNHEALTHY, (Reason("registry", text, code=error.code),))
        self._was_healthy = verdict.health is Health.HEALTHY
        self._warn_about_addresses()
        return verdict

    def _warn_about_addresses(self) -> None:
        for warning in self.registry.address_warnings():
            if warning not in self.address_warnings:
                self.address_warnings.append(warning)
                self.show_warning(warning)

    def _check(self) -> Verdict:
        if not self._is_connected:
            self.registry.connect()
            self._is_connected = True
        if not self._was_healthy:  # a broker may have come back
            known = self.watch.expected if self.watch else {}
            nodes = dict(sorted({**known, **self.registry.brokers(self.listener)}.items()))
            if nodes != known:
                self.watch = self.make_watch(nodes)
        if self.watch is None:
            text = self.registry.explain_no_members()
            raise RegistryUnavailable(text, code="no-broker-registered")
        verdict = self.watch.check()
        reasons = [*self._find_unlisted(self.watch), *verdict.reasons]
        reasons += self._find_unavailable(self.watch)
        if verdict.health is Health.HEALTHY and not reasons:
            reasons = self._find_unready(self.watch)
        if tuple(reasons) == verdict.reasons:
            return verdict
        return replace(verdict, health=Health.UNHEALTHY, reasons=tuple(reasons))

    def _find_unavailable(self, watch: ClusterWatch) -> list[Reason]:
        """Return the accepted partitions that are offline or under min ISR. A roll does not wait
        for them, but a cluster that has any is not healthy."""
        state = watch.last_state
        if state is None:
            return []
        accepted = [partition for partition in state.ignored if partition not in state.in_grace]
        offline = [partition for partition in accepted if partition.leader is None]
        online = [partition for partition in accepted if partition.leader is not None]
        topics = sorted({partition.topic for partition in online})
        min_isr = self.registry.min_in_sync(topics) if topics else {}
        under_min_isr = [partition for partition in online if not keeps_min_isr(partition, min_isr)]
        reasons = []
        for partitions, condition, code in (
            (offline, "offline", "offline-partitions"),
            (under_min_isr, "under min ISR", "under-replicated"),
        ):
            if partitions:
                text = (
                    f"{counted(len(partitions), 'partition')} {condition} "
                    f"({by_topic(partitions)}), which --accept-out-of-sync does not cover"
                )
                reasons.append(Reason(f"accepted but {condition}", text, code=code))
        return reasons

    def _find_unready(self, watch: ClusterWatch) -> list[Reason]:
        """Check what a roll checks only on brokers that it has seen serve, or has restarted. Here,
        any broker may just have been restarted."""
        brokers = [node.id for node in watch.expected.values() if node.is_broker]
        unreached = watch.unreached_brokers()
        serving = [broker_id for broker_id in brokers if broker_id not in unreached]
        if not serving:  # a firewall is in between, and the metrics have to do
            return []
        if unreached:
            broker_id = min(unreached)
            text = (
                f"broker {broker_id} is not responding on its listener, although others are: "
                f"{unreached[broker_id]}. If a firewall blocks it, use --over-ssh"
            )
            return [Reason("serving", text, code="not-serving")]
        state = self.registry.state(serving[:1])  # this also queries all group coordinators
        return loading_coordinators(state) if state else []

    def _find_unlisted(self, watch: ClusterWatch) -> list[Reason]:
        """Find the brokers that were never members in this run. One that holds only accepted
        replicas may have been removed: it is listed as down, but the cluster can be healthy."""
        state = watch.last_state
        clues: dict[int, str] = {}
        with_accepted_replicas: frozenset[int] = frozenset()
        if state is not None:
            assigned = missing(*state.under_replicated, *state.offline, *state.in_grace)
            clues |= dict.fromkeys(assigned, "has replicas, but is not registered")
            clues |= dict.fromkeys(state.fenced, "is fenced by the controller")
            with_accepted_replicas = missing(*state.ignored)
        self.unlisted = with_accepted_replicas.union(clues).difference(watch.expected)
        watch.treat_as_down(self.unlisted)
        reasons = [
            Reason(f"down {node}", f"broker {node} {clues[node]}", code="broker-not-registered")
            for node in sorted(self.unlisted.intersection(clues))
        ]
        brokers = [node for node in watch.expected.values() if node.is_broker]
        if len(self.broker_list) > len(brokers) + len(self.unlisted):
            text = f"the cluster has only {counted(len(brokers), 'broker')}, but broker_list lists "
            text += str(len(self.broker_list))
            absent = find_absent(self.broker_list, brokers)
            if 0 < len(absent) < len(self.broker_list):  # otherwise the list uses other names
                text += f". Missing: {', '.join(absent)}"
            reasons.append(Reason("broker_list", text, code="brokers-missing"))
        return reasons
