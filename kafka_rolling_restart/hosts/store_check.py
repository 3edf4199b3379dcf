"""Open the TLS stores for a node's next start on its host, and keep the result.

`tls_settings.py` decides which stores those are, `stores.sh` opens them, and `stores.py` interprets
its output. `rules/certificates.py` judges the certificates.
"""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.configuration_check import NOT_VISIBLE
from kafka_rolling_restart.hosts.facts import QUERY_TIMEOUT_S, parse
from kafka_rolling_restart.hosts.node import HostedNode
from kafka_rolling_restart.hosts.stores import decode_all, needs_served, parse_stores
from kafka_rolling_restart.hosts.tls_settings import (
    ListenerRequest,
    StoreRequest,
    TlsSettings,
    Unresolved,
    find_listeners,
)
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.tls import Chain, NodeTls, Store, TlsListener

OPEN_TIMEOUT_S = 120.0  # for all stores of a node
SERVED_TIMEOUT_S = 40.0


class StoreCheck:
    """Reads the TLS stores of one node. Each distinct store is opened once, and not again until a
    file changes. No public method raises."""

    def __init__(self, node: HostedNode, clock: Clock, is_enabled: bool) -> None:
        self._node = node
        self._queries = node.owner_queries
        self._clock = clock
        self._is_enabled = is_enabled
        self._mark = ""  # a fingerprint of the files that `_stores` came from
        self._stores: dict[StoreRequest, Store] = {}

    def begin_reading(self, jvm: Jvm | None, program: str) -> Callable[[], NodeTls]:
        """Begin to read the listeners of a running node, which ``program`` starts, and return a
        call that waits for them. Stores are opened in the background, beside Kafka's own check."""
        if jvm is None:
            return partial(NodeTls, unchecked=NOT_VISIBLE if self._is_enabled else "")
        requests, unchecked = self._find_listeners(jvm)
        if not requests:
            return partial(NodeTls, unchecked=unchecked)
        return self._clock.in_background(partial(self._read, jvm, program, requests)).result

    def read_before_stop(self, jvm: Jvm) -> NodeTls:
        """Read the listeners again, unless a task or --while-stopped may still change them."""
        return NodeTls() if self._node.has_tasks else self.read_again(jvm)

    def read_again(self, jvm: Jvm) -> NodeTls:
        """Read the listeners after the preflight. Return none if that fails."""
        if not self._node.profile.sees_process:
            return NodeTls()
        requests, _ = self._find_listeners(jvm)
        return self._read(jvm, self._node.profile.program, requests) if requests else NodeTls()

    def _find_listeners(self, jvm: Jvm) -> tuple[list[ListenerRequest], str]:
        """Return the node's TLS listeners, or the reason why they cannot be checked."""
        if not self._is_enabled:
            return [], ""
        try:
            pairs = parse(self._queries.send(QUERY_TIMEOUT_S, "tls_settings", jvm.pid))
        except SshError as error:
            return [], str(error)
        if ("readable", "yes") not in pairs:
            return [], self._queries.obstacle or "its properties file cannot be read"
        settings = TlsSettings(pairs)
        try:
            requests = find_listeners(settings)
        except Unresolved as error:
            return [], str(error) if settings.mentions_tls else ""
        if requests and ("container", "yes") in pairs:
            return [], "it runs in a container"
        return requests, ""

    def _read(self, jvm: Jvm, program: str, requests: Sequence[ListenerRequest]) -> NodeTls:
        try:
            now = self._open_stores(jvm, program, requests)
        except SshError as error:
            return NodeTls(unchecked=str(error))
        except (KeyError, ValueError):
            return NodeTls(unchecked="the host's response was incomplete")
        listeners = []
        for request in requests:
            listener = replace(
                request.listener,
                key_store=self._result(request.key_store),
                trust_store=self._result(request.trust_store),
            )
            if needs_served(listener, now):
                listener = replace(listener, served=self._read_served(jvm, program, listener))
            listeners.append(listener)
        return NodeTls(tuple(listeners), now, may_change=self._node.has_tasks)

    def _open_stores(self, jvm: Jvm, program: str, listeners: Sequence[ListenerRequest]) -> float:
        """Bring `_stores` up to date, and return the host's time."""
        stores = [store for entry in listeners for store in (entry.key_store, entry.trust_store)]
        requests = list(dict.fromkeys(store for store in stores if isinstance(store, StoreRequest)))
        mark = self._mark if requests == list(self._stores) else ""
        arguments = [argument for request in requests for argument in request.arguments]
        unit = self._node.process_query.unit
        pairs = parse(
            self._queries.send(
                OPEN_TIMEOUT_S, "tls_stores", jvm.pid, mark, program, unit, *arguments
            )
        )
        values = dict(pairs)
        if values["mark"] != mark:
            started_s = jvm.start_ms / 1000
            self._stores = parse_stores(pairs, requests, started_s, self._queries.obstacle)
            self._mark = values["mark"]
        return float(values["clock"])

    def _result(self, store: StoreRequest | Store | None) -> Store | None:
        return self._stores[store] if isinstance(store, StoreRequest) else store

    def _read_served(self, jvm: Jvm, program: str, listener: TlsListener) -> Chain:
        """Return the certificates that a listener presents; none if that fails."""
        unit = self._node.process_query.unit
        try:
            output = self._queries.send(
                SERVED_TIMEOUT_S, "tls_served", jvm.pid, program, unit, listener.address
            )
        except SshError:
            return ()
        return decode_all(parse(output))
