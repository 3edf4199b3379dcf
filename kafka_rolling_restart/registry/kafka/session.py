"""One connection to a Kafka node: connect, authenticate, and send requests."""

import socket
import ssl
import struct
import time
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any

import kafka.errors as kafka_errors
from kafka.protocol.api_header import ResponseClassRegistry
from kafka.protocol.broker_version_data import (
    BROKER_API_VERSIONS,
    infer_broker_version_from_api_versions,
)
from kafka.protocol.metadata import ApiVersionsRequest
from kafka.protocol.sasl import SaslAuthenticateRequest, SaslHandshakeRequest

from kafka_rolling_restart.errors import RegistryDenied
from kafka_rolling_restart.network import Connect
from kafka_rolling_restart.registry.base import Address, joined
from kafka_rolling_restart.registry.kafka.logins import (
    CredentialsRejected,
    Logins,
    SessionError,
    check_proof,
)
from kafka_rolling_restart.text import quoted, shorten

INTERNAL_TOPIC = "__consumer_offsets"
LOGIN_REFUSED = "kafka-login-refused"
DENIED = "CLUSTER_AUTHORIZATION_FAILED"
NOT_KAFKA = "the server does not speak the Kafka protocol"
WRONG_PORT = "Is this Kafka's port (usually 9092)? For ZooKeeper's port, use --zookeeper"
FILE = "pass --command-config FILE (as for Kafka's own tools) with"
FOR_TLS = f"For TLS, {FILE} the line security.protocol=SSL (with authentication: SASL_SSL)"
FOR_EXPIRED = (
    "Clients cannot connect to this listener either. Put a valid certificate into the broker's key "
    "store. Then restart that broker by hand, or run this tool through a listener that still works "
    "(--bootstrap-server and --command-config)"
)
MAX_ANSWER = 32 * 2**20  # bytes: 200,000 partitions with three replicas are 8.5 MB


class ConnectionLost(SessionError):
    """The connection was closed or reset."""


class Session:
    """A connection to one node. All methods raise `SessionError`, at the latest ``timeout`` s
    after we began to connect, or after `reuse`."""

    def __init__(self, address: Address, logins: Logins, timeout: float, connect: Connect) -> None:
        self.address = address
        self.access = logins.access
        self._logins = logins
        self._timeout = timeout
        self._until = time.monotonic() + timeout
        self._connector = connect
        self.round_trip_s = 0.0  # of the last ApiVersions request
        self._open()

    def _open(self) -> None:
        self._sent = 0
        self._is_reused = False
        self._timeout_reason = ""  # for the message of a timeout
        # every Kafka answers the oldest version of this request, also 4.1
        self._versions = {ApiVersionsRequest.API_KEY: (0, 0)}
        with self._errors_explained():
            self._socket = self._connect()
            if self.access.tls is not None:
                self._timeout_reason = "no response to the TLS handshake"
                self._socket.settimeout(self._remaining())
                self._socket = self.access.tls.wrap(self._socket, self.address[0])

    def close(self) -> None:
        self._socket.close()

    def reuse(self, timeout: float) -> bool:
        """Start a new deadline on an idle connection. Return False if the node has closed it: the
        versions that it supported may be those of a process that has exited."""
        self._timeout = timeout
        self._until = time.monotonic() + timeout
        self._is_reused = True
        try:
            self._socket.settimeout(0)
            self._socket.recv(1)
        except OSError as error:
            return isinstance(error, BlockingIOError | ssl.SSLWantReadError)
        return False

    def learn_versions(self) -> None:
        """Ask which requests the node supports. This comes first, and needs no login."""
        began = time.monotonic()
        answer = self.ask(ApiVersionsRequest())
        self.round_trip_s = time.monotonic() - began
        self.expect(answer.error_code)
        self._versions = {
            api.api_key: (api.min_version, api.max_version) for api in answer.api_keys or ()
        }
        if not self._versions:
            raise SessionError(NOT_KAFKA, advice=WRONG_PORT)

    def highest(self, request: Any) -> int:
        """Return the highest version of a request that the node supports, -1 for none."""
        return self._versions.get(request.API_KEY, (0, -1))[1]

    @property
    def release(self) -> str:
        """The node's version of Kafka, such as ``4.1``, by the requests that it supports."""
        version = infer_broker_version_from_api_versions(self._versions)
        name = ".".join(map(str, version))
        return f"{name} or later" if version == max(BROKER_API_VERSIONS) else name

    def log_in(self) -> None:
        """Log in by SASL, if there is a login. Raises `RegistryDenied`."""
        login = self.access.login
        mechanism = self.access.sasl_mechanism
        if login is None:
            return
        answer = self.ask(SaslHandshakeRequest(mechanism=mechanism), lowest=1, highest=1)
        error = error_name(answer.error_code)
        if error == "ILLEGAL_SASL_STATE":
            plain = "PLAINTEXT" if self.access.tls is None else "SSL"
            text = f"this listener does not use SASL: set security.protocol to {plain}"
            raise self.denied(text, code=LOGIN_REFUSED)
        if error:
            offered = ", ".join(answer.mechanisms)
            text = f"the server does not offer sasl.mechanism {mechanism}; it offers {offered}"
            raise self.denied(text, code=LOGIN_REFUSED)
        sasl = self._logins.begin(self.address[0])
        while not sasl.is_done():
            try:
                message = sasl.auth_bytes()
            except CredentialsRejected as rejection:
                advice = "Check the client ID, the secret and the scope in --command-config"
                raise RegistryDenied(str(rejection), advice, code=LOGIN_REFUSED) from rejection
            answer = self.ask(SaslAuthenticateRequest(auth_bytes=message))
            if answer.error_code:
                reason = shorten(answer.error_message or error_name(answer.error_code))
                advice = "Check the user and the password in sasl.jaas.config"
                if source := self.access.token_source:
                    advice = (
                        f"The token from {source} may have expired, or may not be meant for this "
                        "cluster"
                    )
                text = f"authentication failed for {login.user} ({mechanism}): {reason}. {advice}"
                raise self.denied(text, code=LOGIN_REFUSED)
            check_proof(sasl, bytes(answer.auth_bytes))

    def ask(self, request: Any, lowest: int = 0, highest: int = 99) -> Any:
        """Return the answer, in the highest version between these that both sides support.

        A reused connection that turns out to be closed is replaced once, and the request is sent
        again: only a request reveals that a host has rebooted, or that a SASL session has expired.
        """
        try:
            return self._ask(request, lowest, highest)
        except ConnectionLost:
            if not self._is_reused:
                raise
        self.close()
        self._open()
        self.learn_versions()
        self.log_in()
        return self._ask(request, lowest, highest)

    def _ask(self, request: Any, lowest: int, highest: int) -> Any:
        first, last = self._versions.get(request.API_KEY, (0, -1))
        version = min(last, highest, int(request.max_version))
        if version < max(first, lowest):
            raise SessionError(f"it does not support {request.name.removesuffix('Request')}")
        self._sent += 1
        request.API_VERSION = version
        request.with_header(correlation_id=self._sent, client_id="kafka-rolling-restart")
        data = self._exchange(bytes(request.encode(header=True)))
        if data[:4] != struct.pack(">i", self._sent):
            raise SessionError(NOT_KAFKA, advice=WRONG_PORT)
        response = ResponseClassRegistry.get_response_class(request.header)
        try:
            return response.decode(data, version=version, header=True)
        # for garbage, the decoders of the library raise any kind of exception
        except Exception as error:
            text = f"{NOT_KAFKA}: its {request.name} response cannot be parsed"
            raise SessionError(text) from error

    def denied(self, reason: str, code: str = "kafka-access-denied") -> RegistryDenied:
        return RegistryDenied(f"Kafka at {joined(self.address)}: {reason}", code=code)

    def missing_permission(self, error: str, acl_options: str) -> str:
        server = quoted(joined(self.address))
        principal = quoted(f"User:{self.access.principal or 'NAME'}")
        return (
            f"an ACL is missing ({error}). To add it, run `kafka-acls.sh --bootstrap-server "
            f"{server} --add --allow-principal {principal} {acl_options}`"
        )

    def expect(self, code: int, *known: str) -> str:
        """Return Kafka's name of an error that is in ``known``, "" for none. Raises
        `RegistryDenied` if a cluster permission is missing, and `SessionError` for others."""
        error = error_name(code)
        if error == DENIED:
            raise self.denied(self.missing_permission(error, "--operation Describe --cluster"))
        if error and error not in known:
            raise SessionError(f"it returned error {error}")
        return error

    # The connection

    def _remaining(self) -> float:
        """Return the remaining time (s). Raises `TimeoutError` if there is none."""
        remaining = self._until - time.monotonic()
        if remaining <= 0:
            raise TimeoutError
        return remaining

    def _connect(self) -> socket.socket:
        try:
            return self._connector(self.address, self._remaining())
        except TimeoutError as error:
            self._timeout_reason = str(error)
            raise
        except socket.gaierror as error:
            raise SessionError(
                f"{_reason(error)}: is the name {self.address[0]} correct?"
            ) from error
        except OSError as error:
            is_refused = isinstance(error, ConnectionRefusedError)
            raise SessionError(_reason(error), refused=is_refused) from error

    def _exchange(self, request: bytes) -> bytearray:
        """Send a frame, and return the frame that answers it, of at most `MAX_ANSWER` bytes."""
        self._timeout_reason = "no response"
        if self._sent == 1:
            self._timeout_reason = "connected, but received no response"
        with self._errors_explained():
            self._socket.settimeout(self._remaining())
            self._socket.sendall(struct.pack(">i", len(request)) + request)
            head = self._receive(4)
            size: int = struct.unpack(">i", head)[0]
            if head[0] in (0x15, 0x16):  # a TLS alert or handshake
                raise SessionError("this port expects TLS", advice=FOR_TLS)
            if size > MAX_ANSWER and self._sent > 1:
                raise SessionError(f"response too large ({size} bytes; the limit is {MAX_ANSWER})")
            if not 0 <= size <= MAX_ANSWER:
                raise SessionError(NOT_KAFKA, advice=WRONG_PORT)
            self._timeout_reason = "incomplete response"
            return self._receive(size)

    def _receive(self, size: int) -> bytearray:
        """Return ``size`` bytes. Never reserve memory for bytes that have not arrived."""
        received = bytearray()
        while len(received) < size:
            self._socket.settimeout(self._remaining())
            piece = self._socket.recv(min(2**17, size - len(received)))
            if not piece:
                raise ConnectionResetError("connection broken")
            received += piece
        return received

    @contextmanager
    def _errors_explained(self) -> Iterator[None]:
        tls = self.access.tls
        try:
            yield
        except TimeoutError as error:
            raise SessionError(
                f"{self._timeout_reason} within {round(self._timeout, 1):g} s"
            ) from error
        except OSError as error:
            reason = _reason(error)
            advice = ""
            has_hung_up = isinstance(error, ConnectionResetError | BrokenPipeError)
            if has_hung_up and self._sent > 1:
                reason = "the server closed the connection"
                if self.access.login is None:
                    reason += ": does it require authentication?"
                    protocol = "SASL_PLAINTEXT" if tls is None else "SASL_SSL"
                    advice = (
                        f"For authentication, {FILE} security.protocol={protocol}, sasl.mechanism "
                        "and sasl.jaas.config"
                    )
            elif has_hung_up and tls is None:
                reason = "the server closed the connection"
                advice = f"{WRONG_PORT}. {FOR_TLS}"
            elif tls is not None:
                if tls.is_server_expired(reason):
                    advice = FOR_EXPIRED
                reason = f"TLS: {tls.explain(reason)}"
            raise ConnectionLost(reason, advice=advice) from error


def _reason(error: OSError) -> str:
    """Return the text of an error, without its number."""
    return shorten(error.strerror or str(error) or type(error).__name__)


def error_name(code: int) -> str:
    """Return Kafka's name of an error, "" for none."""
    if code == 0:
        return ""
    known = kafka_errors.kafka_errors.get(code)
    return str(getattr(known, "message", "")) or f"UNKNOWN_ERROR_{code}"
