"""The base class for reading the metrics of one node over HTTP, with a deadline for each reading
and a message for each failure."""

import json
import logging
import re
import socket
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from http.client import IncompleteRead
from typing import Any, ClassVar
from urllib.parse import urlsplit

from requests import Response
from urllib3.exceptions import HTTPError

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.metrics import names
from kafka_rolling_restart.metrics.adapter import Adapter, cause_of, prepare
from kafka_rolling_restart.metrics.names import MBean, NodeMBeans
from kafka_rolling_restart.model.broker import Jvm, Metrics, MetricsReading, Refusal
from kafka_rolling_restart.network import LookUpTimedOut, Resolver
from kafka_rolling_restart.settings.access import Login, MetricsAccess
from kafka_rolling_restart.text import shorten

MAX_RESPONSE = 128 * 1024 * 1024  # bytes; the exporter sends 41 MB for 40,000 partitions
MAX_PARSED = 1024 * 1024  # bytes; json.loads blocks all threads, for 2 s with 12 MB
CHUNK_BYTES = 16 * 1024  # each of up to 400 concurrent readers holds two chunks and one buffer
Value = Callable[[MBean], object]  # returns the value of an MBean, or raises `ReadingFailed`
# Returns a new connection; the parameter is the limit in s. Raises `OSError`.
Connect = Callable[[float], socket.socket]


@dataclass(eq=False)
class ReadingFailed(Exception):
    """A reading failed."""

    reason: str
    status: int = 0  # the HTTP status, 0 if there is none
    refusal: Refusal | None = None  # set if the node or its agent is proven to be absent


@dataclass
class PendingReading:
    """A reading in progress."""

    # Returns the time (s) until the deadline, and raises `TimeoutError` after it.
    remaining_s: Callable[[], float]
    adapter: Adapter  # sends its requests
    # The fields of its `MetricsReading` that are known so far.
    fields: dict[str, Any] = field(default_factory=dict)


@dataclass(eq=False)
class HttpMetrics:
    """The base class of the HTTP sources. A subclass sets the class variables, and its `_fill`
    reads the metrics into the fields of the reading."""

    host: str
    access: MetricsAccess  # its timeout applies to a whole reading
    clock: Clock
    mbeans: NodeMBeans = names.OF_CONTROLLING_BROKER  # the metrics that the node has
    connect: Connect | None = None  # opens the port through SSH; None connects directly
    ssh: str = ""  # the command with which an operator logs in to the host
    # Returns the reason why no password may be sent to the host, or "".
    refusal: Callable[[], str] = lambda: ""
    resolver: Resolver = field(default_factory=Resolver)

    source: ClassVar[str]  # its name in messages
    option: ClassVar[str]  # the prefix of its options
    to_try: ClassVar[str] = ""  # the path that an operator is advised to try
    status_if_no_jvm: ClassVar[int] = 0  # the HTTP status if the source reaches no JVM
    repeats_urls: ClassVar[bool] = True  # if so, its prepared requests are cached
    shows_process: ClassVar[bool] = True
    shows_metrics: ClassVar[bool] = True

    def __post_init__(self) -> None:
        self.url = self.access.endpoint(self.host)
        where = urlsplit(self.url)
        self._address = where.hostname or "", where.port or 80
        self.where = f"{self.source} at {self.access.place(self.host)}"

    def _fill(self, reading: PendingReading) -> None:
        raise NotImplementedError

    def read(self) -> MetricsReading:
        log = logging.getLogger(type(self).__module__)
        failure = ReadingFailed("")
        asked_at = self.clock.now()
        typed = self.access.typed(self.host, f"{self.url}{self.to_try}", self.ssh)
        advice = f"Try: {typed}"
        remaining_s = partial(self._remaining_s, asked_at + self.access.timeout)
        adapter = Adapter(self._address, partial(self._open, remaining_s), remaining_s)
        reading = PendingReading(remaining_s, adapter)
        try:
            if refusal := self.refusal():
                advice = "Fix the SSH login, then run the same command again"
                raise ReadingFailed(
                    f"the password was not sent to {self.where}, because the SSH login to its host "
                    f"failed: {refusal}"
                )
            self._fill(reading)
            advice = reading.fields.get("advice", advice)
        except ReadingFailed as error:
            failure = error
        except Exception as error:  # a response may cause any error in a parser
            log.debug("%s: cannot be read", self.url, exc_info=True)
            kind = type(error).__name__
            failure = ReadingFailed(f"{self.where} sent an unreadable response ({kind})")
        finally:
            adapter.close()
        answered_at = self.clock.now()
        reason = shorten(failure.reason)
        log.debug("%s: %s (%.2f s)", self.url, reason or reading.fields, answered_at - asked_at)
        reading.fields["advice"] = advice
        return MetricsReading(
            asked_at,
            answered_at,
            reason=reason,
            refusal=None if "jvm" in reading.fields else failure.refusal,
            source=self.source,
            shows_process=self.shows_process,
            **reading.fields,
        )

    def request(
        self,
        reading: PendingReading,
        method: str,
        url: str,
        wanted: re.Pattern[bytes] | None = None,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> bytes:
        """Return the body of the response, or only those of its lines that are ``wanted``.

        Raises `ReadingFailed` for an error status, and for a response that is missing, too long or
        too late.
        """
        auth = None
        if login := self.access.login:
            auth = login.user.encode(), login.password.reveal().encode()
        try:
            build = prepare if self.repeats_urls else prepare.__wrapped__  # without the cache
            request = build(method, url, tuple((headers or {}).items()), body, auth)
            with reading.adapter.send(
                request, stream=True, timeout=reading.remaining_s()
            ) as response:
                if response.status_code // 100 != 2:
                    reason = f"{self.where} returned {self._explain_status(response)}"
                    has_no_jvm = response.status_code == self.status_if_no_jvm
                    refusal = Refusal.NODE if has_no_jvm else None
                    raise ReadingFailed(reason, response.status_code, refusal)
                chunks = response.iter_content(CHUNK_BYTES)
                if wanted:
                    chunks = _lines(self._limited(chunks, MAX_RESPONSE), wanted)
                return b"".join(self._limited(chunks, MAX_PARSED))
        except (OSError, HTTPError, ValueError) as error:
            raise self._failure(cause_of(error)) from error

    def _open(self, remaining_s: Callable[[], float]) -> socket.socket:
        """Return a new connection to the source, with TLS if it has that."""
        connect = self.connect or partial(self.resolver.connect, self._address)
        connection = connect(remaining_s())
        connection.settimeout(remaining_s())
        if tls := self.access.tls:
            return tls.wrap(connection, self._address[0])
        return connection

    def request_json(self, reading: PendingReading, method: str, url: str, **options: Any) -> Any:
        """Parse the response as JSON, whatever its Content-Type. Raises `ReadingFailed`."""
        body = self.request(reading, method, url, **options)
        try:
            return json.loads(body)
        except ValueError as error:
            text = repr(body[:60].decode("utf-8", "replace")) if body else "nothing"
            raise ReadingFailed(f"{self.where} sent a response that is not JSON: {text}") from error

    def _remaining_s(self, deadline: float) -> float:
        remaining = deadline - self.clock.now()
        if remaining <= 0:
            raise TimeoutError
        return remaining

    def _limited(self, chunks: Iterable[bytes], limit: int) -> Iterator[bytes]:
        size = 0
        for chunk in chunks:
            size += len(chunk)
            if size > limit:
                raise ReadingFailed(f"{self.where} sent more than {limit} bytes in one response")
            yield chunk

    def _failure(self, error: BaseException) -> ReadingFailed:
        if isinstance(error, TimeoutError) and not isinstance(error, LookUpTimedOut):
            return ReadingFailed(f"{self.where} did not respond within {self.access.timeout:g} s")
        text = shorten(getattr(error, "strerror", None) or str(error) or type(error).__name__)
        if isinstance(error, IncompleteRead):
            text = "its response is truncated"
        if self.access.tls:
            text = self.access.tls.explain(text)
        is_refused = isinstance(error, ConnectionRefusedError)
        # A refusal by an endpoint that all brokers share proves nothing about one broker.
        if is_refused and self.access.host is None:
            return ReadingFailed(f"{self.where}: {text}", refusal=Refusal.SOURCE)
        return ReadingFailed(f"{self.where}: {text}")

    def _explain_status(self, response: Response) -> str:
        """Return what the HTTP status of a response means. A subclass may know more."""
        if response.status_code == 401:
            return f"401: {wrong_login(self.access.login, 'HTTP', f'{self.option}-user')}"
        return f"HTTP status {response.status_code}"

    def jvm(self, value: Value) -> Jvm:
        """Return the JVM. Its pid comes from its name (``4711@host``), None for any other name."""
        # The uptime comes first: whatever is read later is at least as new.
        uptime_ms = self.number(value, names.UPTIME)
        start_ms = self.number(value, names.START)
        name = value(names.NAME)
        name = name if isinstance(name, str) else ""
        pid = re.match("[0-9]{1,10}(?=@)", name)
        return Jvm(start_ms, uptime_ms, int(pid[0]) if pid else None, name=name)

    def metrics(self, value: Value, required: Iterable[MBean] = ()) -> Metrics:
        """Return the metrics of the node. Raises `ReadingFailed` if a required one is missing."""
        values = {mbean: self.number(value, mbean) for mbean in required or self.mbeans.required}
        for mbean in self.mbeans.optional:
            with suppress(ReadingFailed):
                values[mbean] = self.number(value, mbean)
        return names.metrics_of(values)

    def missing_metric(self, mbean: MBean) -> ReadingFailed:
        return ReadingFailed(f"{self.where} is up, but has no metric {mbean.name} yet")

    def number(self, value: Value, mbean: MBean) -> int:
        """Return a value that is a whole number. Raises `ReadingFailed` for any other value."""
        raw = value(mbean)
        number = names.whole_number(raw)
        if number is None:
            what = f"{json.dumps(raw)[:80]} for {mbean.path}"
            raise ReadingFailed(f"{self.where} returned {what}, which is not an integer")
        return number


def wrong_login(login: Login | None, kind: str, option: str) -> str:
    if login is not None:
        return f"the {kind} credentials were rejected: check {login}"
    return f"it requires {kind} credentials: pass {option}"


def _lines(chunks: Iterable[bytes], wanted: re.Pattern[bytes]) -> Iterator[bytes]:
    """Yield the lines that match, each with the newline before it, and discard the others. Raises
    `ValueError` if the response is truncated."""
    rest = b"\n"
    for chunk in chunks:
        rest += chunk
        end = rest.rfind(b"\n")
        yield from wanted.findall(rest, 0, end)
        rest = rest[end:]  # no copy of the chunk is held while the next one arrives
        if len(rest) > MAX_PARSED:
            raise ValueError(f"a response line exceeds {MAX_PARSED} bytes")
    if rest != b"\n":
        raise ValueError(
            "the last line is unterminated: the response is truncated, or has no metrics"
        )
