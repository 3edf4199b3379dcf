"""Send the HTTP requests of one reading over one connection, within one deadline."""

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

# a server may close a keep-alive connection without notice
ONCE_MORE = Retry(1, connect=0, allowed_methods=None, respect_retry_after_header=False)


class Adapter(HTTPAdapter):
    """Sends requests over a connection that ``connect`` opens. ``remaining_s`` returns the time (s)
    until the deadline, and raises `TimeoutError` after it.

    It is used without a session, so no redirect is followed and no proxy is used. A proxy could
    have a cache.
    """

    def __init__(
        self,
        address: tuple[str, int],
        connect: Callable[[], socket.socket],
        remaining_s: Callable[[], float],
    ) -> None:
        super().__init__(max_retries=ONCE_MORE)
        pool: Any = HTTPConnectionPool(*address)
        pool.ConnectionCls = partial(_Connection, connect, remaining_s)
        self._pool: HTTPConnectionPool = pool

    def get_connection_with_tls_context(self, *_args: Any, **_options: Any) -> HTTPConnectionPool:
        return self._pool

    def cert_verify(self, *_args: Any, **_options: Any) -> None:
        """Do nothing: ``connect`` has verified the server, and requests would add its own CAs."""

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
    """Return the original error that requests and urllib3 have wrapped."""
    while isinstance(error, RequestException | HTTPError) and error.__context__:
        error = error.__context__
    return error


class _Connection(HTTPConnection):
    response_class: Any

    def __init__(
        self, connect: Callable[[], socket.socket], remaining_s: Callable[[], float], **options: Any
    ) -> None:
        super().__init__(**options)
        self._connect = connect
        self.response_class = lambda connection, **more: HTTPResponse(
            _Incoming(connection, remaining_s),  # type: ignore[arg-type]
            **more,
        )

    def _new_conn(self) -> socket.socket:
        try:
            return self._connect()
        except OSError as error:
            raise NewConnectionError(self, str(error)) from error


class _Incoming(io.RawIOBase):
    """Reads a response, and applies the deadline to every read. Even a status line, a header or the
    size of a chunk may arrive slowly."""

    def __init__(self, connection: socket.socket, remaining_s: Callable[[], float]) -> None:
        self._connection = connection
        self._remaining_s = remaining_s
        self._file = connection.makefile("rb", buffering=0)  # keeps the connection open

    def makefile(self, _mode: str) -> io.BufferedReader:
        return io.BufferedReader(self, 64 * 1024)

    def readable(self) -> bool:
        return True

    def readinto(self, buffer: Any) -> int | None:
        self._connection.settimeout(self._remaining_s())
        return self._file.readinto(buffer)

    def close(self) -> None:
        self._file.close()
        super().close()
