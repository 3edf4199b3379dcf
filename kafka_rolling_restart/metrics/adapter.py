"""How requests sends the questions of one reading: over one connection, and with a deadline."""

import io
import socket
from collections.abc import Callable
from functools import lru_cache, partial
from http.client import HTTPResponse
from typing import Any

from requests import PreparedRequest, Request, RequestException
from requests.adapters import HTTPAdapter
from urllib3 import HTTPConnectionPool, Retry
from urllib3.connection import HTTPConnection
from urllib3.exceptions import HTTPError, NewConnectionError

# a server may close a connection that was kept, without a word
ONCE_MORE = Retry(1, connect=0, allowed_methods=None, respect_retry_after_header=False)


class Adapter(HTTPAdapter):
    """Sends over a connection that ``connect`` opens. ``left_s`` returns how long (s) the answers
    may still take, and raises `TimeoutError` if they are late.

    It sends without a session: no redirect is followed, and no proxy is used, as it could have a
    cache.
    """

    def __init__(
        self,
        address: tuple[str, int],
        connect: Callable[[], socket.socket],
        left_s: Callable[[], float],
    ) -> None:
        super().__init__(max_retries=ONCE_MORE)
        pool: Any = HTTPConnectionPool(*address)
        pool.ConnectionCls = partial(_Connection, connect, left_s)
        self._pool: HTTPConnectionPool = pool

    def get_connection_with_tls_context(self, *_args: Any, **_options: Any) -> HTTPConnectionPool:
        return self._pool

    def cert_verify(self, *_args: Any, **_options: Any) -> None:
        """Trust nobody else than ``connect`` does: requests would add its own authorities."""

    def close(self) -> None:
        self._pool.close()


@lru_cache(8192)  # with 1,000 brokers, this saves a quarter of the work
def prepare(
    method: str,
    url: str,
    headers: tuple[tuple[str, str], ...],
    body: bytes | None,
    auth: tuple[bytes, bytes] | None,
) -> PreparedRequest:
    always = {"Accept-Encoding": "identity", "Cache-Control": "no-cache"}
    return Request(method, url, {**always, **dict(headers)}, data=body, auth=auth).prepare()


def cause_of(error: BaseException) -> BaseException:
    """Return the error that requests and urllib3 have wrapped into theirs."""
    while isinstance(error, RequestException | HTTPError) and error.__context__:
        error = error.__context__
    return error


class _Connection(HTTPConnection):
    response_class: Any

    def __init__(
        self, connect: Callable[[], socket.socket], left_s: Callable[[], float], **options: Any
    ) -> None:
        super().__init__(**options)
        self._connect = connect
        self.response_class = lambda connection, **more: HTTPResponse(
            _Incoming(connection, left_s),  # type: ignore[arg-type]
            **more,
        )

    def _new_conn(self) -> socket.socket:
        try:
            return self._connect()
        except OSError as error:
            raise NewConnectionError(self, str(error)) from error


class _Incoming(io.RawIOBase):
    """The answer on a connection. Each piece must come before the deadline, because a status line,
    a header or the size of a chunk may also come slowly."""

    def __init__(self, connection: socket.socket, left_s: Callable[[], float]) -> None:
        self._connection, self._left_s = connection, left_s
        self._file = connection.makefile("rb", buffering=0)  # keeps the connection open

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(self, 64 * 1024)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        self._connection.settimeout(self._left_s())
        return self._file.readinto(buffer)

    def close(self) -> None:
        self._file.close()
        super().close()
