"""The metrics of one node over HTTP. Each reading ends in time, and each failure has a message."""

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

from kafka_rolling_restart import network
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.metrics import names
from kafka_rolling_restart.metrics.adapter import Adapter, cause_of, prepare
from kafka_rolling_restart.metrics.names import Asked, MBean
from kafka_rolling_restart.model.broker import Jvm, Metrics, MetricsReading, Refusal
from kafka_rolling_restart.settings.access import Login, MetricsAccess
from kafka_rolling_restart.text import shorten

MAX_ANSWER = 128 * 1024 * 1024  # bytes; the exporter sends 41 MB for 40,000 partitions
MAX_PARSED = 1024 * 1024  # bytes; json.loads blocks all threads, for 2 s with 12 MB
PIECE = 16 * 1024  # bytes; each of up to 400 concurrent readers holds two pieces and one buffer
Value = Callable[[MBean], object]  # returns the value of an MBean, or raises `NoAnswer`
# Returns a new connection; the parameter is the limit in s. Raises `OSError`.
Connect = Callable[[float], socket.socket]


@dataclass(eq=False)
class NoAnswer(Exception):
    """Why a reading failed.

    ``status`` is that of HTTP, if there is one. ``refusal`` is set if it proves that the node
    or its agent is not there.
    """

    reason: str
    status: int = 0
    refusal: Refusal | None = None


@dataclass
class PendingReading:
    """One reading: how its requests are sent, and the ``fields`` of its
    `MetricsReading` that are known so far.
    ``left_s`` returns how long (s) it may still take, and raises `TimeoutError` if it is late.
    """

    left_s: Callable[[], float]
    adapter: Adapter
    fields: dict[str, Any] = field(default_factory=dict)


@dataclass(eq=False)
class HttpMetrics:
    """What the sources have in common. ``access.timeout`` (s) limits a whole reading.

    ``asked`` are the metrics that the node has. ``connect`` opens its port through SSH, if it is
    not reached directly; ``ssh`` is the command for an operator. ``refusal`` returns why no
    password may be sent there, or "".

    Each source has a name, the start of its options, and a path to try. Its `_fill` reads the
    metrics into the fields of the reading.
    """

    host: str
    access: MetricsAccess
    clock: Clock
    asked: Asked = names.OF_CONTROLLING_BROKER
    connect: Connect | None = None
    ssh: str = ""
    refusal: Callable[[], str] = lambda: ""

    source: ClassVar[str]
    option: ClassVar[str]
    to_try: ClassVar[str] = ""
    status_if_no_jvm: ClassVar[int] = 0  # of HTTP, if the source reaches no JVM
    repeats_urls: ClassVar[bool] = True  # so its requests are worth caching
    shows_process: ClassVar[bool] = True
    shows_metrics: ClassVar[bool] = True

    def __post_init__(self) -> None:
        self._names: network.Names = {}
        self.url = self.access.endpoint(self.host)
        where = urlsplit(self.url)
        self._address = where.hostname or "", where.port or 80
        self.where = f"{self.source} at {self.access.place(self.host)}"

    def _fill(self, reading: PendingReading) -> None:
        raise NotImplementedError

    def read(self) -> MetricsReading:
        log = logging.getLogger(type(self).__module__)
        failure = NoAnswer("")
        asked_at = self.clock.now()
        typed = self.access.typed(self.host, f"{self.url}{self.to_try}", self.ssh)
        advice = f"Try: {typed}"
        left_s = partial(self._left_s, asked_at + self.access.timeout)
        adapter = Adapter(self._address, partial(self._open, left_s), left_s)
        reading = PendingReading(left_s, adapter)
        try:
            if refusal := self.refusal():
                advice = "Fix the SSH login, then run the same command again"
                raise NoAnswer(
                    f"the password was not sent to {self.where}, because the SSH login to its host "
                    f"failed: {refusal}"
                )
            self._fill(reading)
            advice = reading.fields.get("advice", advice)
        except NoAnswer as error:
            failure = error
        except Exception as error:  # an answer may cause any error in a parser
            log.debug("%s: cannot be read", self.url, exc_info=True)
            kind = type(error).__name__
            failure = NoAnswer(f"{self.where} sent an unreadable response ({kind})")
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

    def ask(
        self,
        reading: PendingReading,
        method: str,
        url: str,
        wanted: re.Pattern[bytes] | None = None,
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
    ) -> bytes:
        """Return the answer, or only those of its lines that are ``wanted``.

        Raises `NoAnswer` for a refusal, and for an answer that is missing, too long or too late.
        """
        login, auth = self.access.login, None
        if login:
            auth = login.user.encode(), login.password.reveal().encode()
        try:
            build = prepare if self.repeats_urls else prepare.__wrapped__  # without the cache
            request = build(method, url, tuple((headers or {}).items()), body, auth)
            with reading.adapter.send(request, stream=True, timeout=reading.left_s()) as answer:
                if answer.status_code // 100 != 2:
                    why = f"{self.where} returned {self._refusal(answer)}"
                    has_no_jvm = answer.status_code == self.status_if_no_jvm
                    raise NoAnswer(why, answer.status_code, Refusal.NODE if has_no_jvm else None)
                pieces = answer.iter_content(PIECE)
                if wanted:
                    pieces = _lines(self._limited(pieces, MAX_ANSWER), wanted)
                return b"".join(self._limited(pieces, MAX_PARSED))
        except (OSError, HTTPError, ValueError) as error:
            raise self._failure(cause_of(error)) from error

    def _open(self, left_s: Callable[[], float]) -> socket.socket:
        """Return a new connection to the source, with TLS if it has that."""
        connect = self.connect or partial(network.connect, self._address, names=self._names)
        connection = connect(left_s())
        connection.settimeout(left_s())
        if tls := self.access.tls:
            return tls.context.wrap_socket(connection, server_hostname=self._address[0])
        return connection

    def ask_json(self, reading: PendingReading, method: str, url: str, **options: Any) -> Any:
        """Return the JSON answer, whatever its Content-Type. Raises `NoAnswer`, as `ask`."""
        body = self.ask(reading, method, url, **options)
        try:
            return json.loads(body)
        except ValueError as error:
            text = repr(body[:60].decode("utf-8", "replace")) if body else "nothing"
            raise NoAnswer(f"{self.where} sent a response that is not JSON: {text}") from error

    def _left_s(self, deadline: float) -> float:
        remaining = deadline - self.clock.now()
        if remaining <= 0:
            raise TimeoutError
        return remaining

    def _limited(self, pieces: Iterable[bytes], limit: int) -> Iterator[bytes]:
        size = 0
        for piece in pieces:
            size += len(piece)
            if size > limit:
                raise NoAnswer(f"{self.where} sent more than {limit} bytes in one response")
            yield piece

    def _failure(self, error: BaseException) -> NoAnswer:
        if isinstance(error, TimeoutError):
            return NoAnswer(f"{self.where} did not respond within {self.access.timeout:g} s")
        text = shorten(getattr(error, "strerror", None) or str(error) or type(error).__name__)
        if isinstance(error, IncompleteRead):
            text = "its response is truncated"
        if self.access.tls:
            text = self.access.tls.explain(text)
        is_refused = isinstance(error, ConnectionRefusedError)
        # one endpoint for all brokers: if it does not answer, this shows nothing about a broker
        if is_refused and self.access.host is None:
            return NoAnswer(f"{self.where}: {text}", refusal=Refusal.SOURCE)
        return NoAnswer(f"{self.where}: {text}")

    def _refusal(self, answer: Response) -> str:
        """Return what the status of an answer means. A source may know more."""
        if answer.status_code == 401:
            return f"401: {wrong_login(self.access.login, 'HTTP', f'{self.option}-user')}"
        return f"HTTP status {answer.status_code}"

    def jvm(self, value: Value) -> Jvm:
        """Return the JVM. Its pid comes from its name (``4711@host``), None for any other name."""
        # The uptime comes first: whatever is read later is at least as new.
        uptime_ms, start_ms = self.number(value, names.UPTIME), self.number(value, names.START)
        name = value(names.NAME)
        name = name if isinstance(name, str) else ""
        pid = re.match("[0-9]{1,10}(?=@)", name)
        return Jvm(start_ms, uptime_ms, int(pid[0]) if pid else None, name=name)

    def metrics(self, value: Value, needs: Iterable[MBean] = ()) -> Metrics:
        """Return the metrics of the node. Raises `NoAnswer` if one is missing that it needs."""
        values = {mbean: self.number(value, mbean) for mbean in needs or self.asked.needs}
        for mbean in self.asked.more:
            with suppress(NoAnswer):
                values[mbean] = self.number(value, mbean)
        return names.metrics_of(values)

    def missing_metric(self, mbean: MBean) -> NoAnswer:
        return NoAnswer(f"{self.where} is up, but has no metric {mbean.name} yet")

    def number(self, value: Value, mbean: MBean) -> int:
        """Return a value that is a whole number. Raises `NoAnswer` for any other value."""
        answer = value(mbean)
        number = names.whole_number(answer)
        if number is None:
            what = f"{json.dumps(answer)[:80]} for {mbean.path}"
            raise NoAnswer(f"{self.where} returned {what}, which is not an integer")
        return number


def wrong_login(login: Login | None, kind: str, option: str) -> str:
    if login is not None:
        return f"the {kind} credentials were rejected: check {login}"
    return f"it requires {kind} credentials: pass {option}"


def _lines(pieces: Iterable[bytes], wanted: re.Pattern[bytes]) -> Iterator[bytes]:
    """Yield the lines that match, with the newline before them; the rest of a long answer is not
    kept. Raises `ValueError` if the answer is cut off."""
    rest = b"\n"
    for piece in pieces:
        rest += piece
        end = rest.rfind(b"\n")
        yield from wanted.findall(rest, 0, end)
        rest = rest[end:]  # no copy of the piece is held while the next one arrives
        if len(rest) > MAX_PARSED:
            raise ValueError(f"a response line exceeds {MAX_PARSED} bytes")
    if rest != b"\n":
        raise ValueError(
            "the last line is unterminated: the response is truncated, or has no metrics"
        )
