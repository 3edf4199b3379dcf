"""A stand-in for JMXProxy 3.4.0, which is not available from any package registry.

Each host has one endpoint, which serves values from the Jolokia agent of that host's broker. The
stand-in reproduces this measured behaviour of the real JMXProxy:

- It reads the MBeans together, and serves that snapshot until a DELETE, even if the broker is down.
- An MBean name must match exactly, with its keys in the order in which they were registered.
- Other requests block while a snapshot is being taken.
- It returns 404 for a broker that is down, an unknown MBean or an unknown attribute.
- It returns 404 for a DELETE before any other request (`ConnectionManager.delHost` in its source).
"""

import json
import socket
import sys
import threading
import time
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any
from urllib.parse import unquote

from tests.support.strict import StrictAttributes

PORT = 9090
ENDPOINT = "/jmxproxy/localhost:9099"
BROKER_TIMEOUT = 60.0  # s; a frozen broker keeps a request waiting for this long
# The real JMXProxy reads every MBean. That costs a newly started broker 0.8 s of CPU time, and the
# tests start hundreds of brokers, so the stand-in reads only these.
MBEAN_PATTERNS = (
    "java.lang:type=Runtime,*",
    "kafka.controller:type=KafkaController,*",
    "kafka.log:type=LogManager,*",
    "kafka.server:type=KafkaServer,*",
    "kafka.server:type=ReplicaManager,*",
    "kafka.server:type=broker-metadata-metrics,*",
    "kafka.server:type=raft-metrics,*",
)
CONFIG = {"canonicalNaming": "false", "ignoreErrors": "true"}

Snapshot = Mapping[str, Mapping[str, Any]]
ReadBroker = Callable[[Sequence[Mapping[str, object]], float], list[dict[str, Any]]]


class JmxProxy(StrictAttributes):
    """The stand-in on one host. Its faults can be changed while it runs.

    - ``hang``: requests are accepted, but get no response.
    - ``stale``: the snapshot is never refreshed.
    - ``garbage``: every read returns an HTML page.
    - ``override``: values to serve instead of the real ones, keyed by MBean and attribute.
    """

    hang: bool
    stale: bool
    garbage: bool
    override: dict[tuple[str, str], Any]
    requests: list[str]
    _snapshot: Snapshot | None

    def __init__(self, address: str, read_broker: ReadBroker) -> None:
        self.address = address
        self._read_broker = read_broker
        self._snapshot_lock = threading.Lock()
        self._server: _Server | None = None
        self.reset_faults()

    def reset_faults(self) -> None:
        """Clear all faults, the cached snapshot and the request log."""
        self.hang = False
        self.stale = False
        self.garbage = False
        self.override = {}
        self.requests = []
        self._snapshot = None

    def start(self) -> None:
        """Start the server in a background thread, unless it is already running."""
        if self._server is None:
            self._server = _Server(self)
            threading.Thread(
                target=self._server.serve_forever, args=(0.05,), name="jmxproxy", daemon=True
            ).start()

    def stop(self) -> None:
        if self._server is not None:
            server = self._server
            self._server = None
            server.shutdown()
            server.server_close()
            server.close_connections()

    def answer(self, method: str, path: str) -> tuple[int, bytes]:
        had_requests = bool(self.requests)
        self.requests.append(f"{method} {path}")
        while self.hang and self._server is not None:
            time.sleep(0.1)
        if method == "DELETE":
            if not self.stale:
                self._snapshot = None
            return HTTPStatus.OK if had_requests else HTTPStatus.NOT_FOUND, b"true"
        if self.garbage:
            return HTTPStatus.OK, b"<html>503 Service Unavailable</html>"
        path, reads_all_attributes, _ = path.removeprefix(f"{ENDPOINT}/").partition("?full=true")
        mbean, _, attribute = (f"{path}/" if reads_all_attributes else path).rpartition("/")
        with self._snapshot_lock:
            if self._snapshot is None:
                self._snapshot = self._take_snapshot()
            values = {**(self._snapshot or {}).get(mbean, {})}
        if values:
            values |= {
                name: value
                for (overridden_mbean, name), value in self.override.items()
                if overridden_mbean == mbean
            }
        if reads_all_attributes and values:
            return HTTPStatus.OK, json.dumps(values).encode()
        if attribute not in values:
            return HTTPStatus.NOT_FOUND, b""
        return HTTPStatus.OK, json.dumps(values[attribute]).encode()

    def _take_snapshot(self) -> Snapshot | None:
        """Take a snapshot, or return None if the broker does not respond."""
        requests = [
            {"type": "read", "mbean": mbeans, "config": CONFIG} for mbeans in MBEAN_PATTERNS
        ]
        try:
            responses = self._read_broker(requests, BROKER_TIMEOUT)
        except (OSError, ValueError):
            return None
        return {
            mbean: values
            for response in responses
            for mbean, values in response.get("value", {}).items()
        }


class _Server(ThreadingHTTPServer):
    """An HTTP server that tracks its connections, so that it can close them when it stops."""

    daemon_threads = True
    request_queue_size = 64

    def __init__(self, proxy: JmxProxy) -> None:
        self.proxy = proxy
        self._connections: set[socket.socket] = set()
        self.address_family = socket.AF_INET6 if ":" in proxy.address else socket.AF_INET
        super().__init__((proxy.address, PORT), _Handler)

    def handle_error(self, request: object, client_address: object) -> None:
        """Ignore connection errors, because tests kill clients in the middle of a request."""
        if not isinstance(sys.exc_info()[1], ConnectionError):
            super().handle_error(request, client_address)  # type: ignore[arg-type]

    def process_request(self, request: Any, client_address: Any) -> None:
        self._connections.add(request)
        super().process_request(request, client_address)

    def close_request(self, request: Any) -> None:
        self._connections.discard(request)
        super().close_request(request)

    def close_connections(self) -> None:
        for connection in list(self._connections):
            with suppress(OSError):  # the connection is already closed
                connection.shutdown(socket.SHUT_RDWR)


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    wbufsize = 65536  # send the entire response in one packet
    server: _Server

    def do_GET(self) -> None:
        status, body = self.server.proxy.answer(self.command, unquote(self.path))
        try:
            self.send_response(status)
            self.send_header("Content-Type", "application/json")
            self.send_header("Content-Length", str(len(body)))
            self.end_headers()
            self.wfile.write(body)
            self.wfile.flush()
        except OSError:
            self.close_connection = True  # the client gave up

    do_DELETE = do_GET

    def log_message(self, format: str, *args: Any) -> None:
        """Suppress the access log."""
