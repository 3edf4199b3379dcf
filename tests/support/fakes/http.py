"""A fake HTTP server without sockets, for the requests of a metrics source."""

import io
import json
from collections.abc import Mapping
from dataclasses import dataclass, field
from email import message_from_bytes
from typing import Any

from tests.support.strict import StrictAttributes

REFUSED = ConnectionRefusedError(111, "Connection refused")


@dataclass
class Reply(StrictAttributes):
    """An HTTP response. Its body is bytes, a file, or a value to encode as JSON."""

    body: Any = b""
    status: int = 200
    headers: dict[str, str] = field(default_factory=dict)


@dataclass
class Request(StrictAttributes):
    """An HTTP request that the server received."""

    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes

    @property
    def url(self) -> str:
        return f"http://{self.headers['Host']}{self.path}"


class FakeServer(StrictAttributes):
    """Records each request. `answer` returns the `Reply` to it, or an error to raise."""

    def __init__(self) -> None:
        self.requests: list[Request] = []

    def answer(self, request: Request) -> Reply | Exception:
        raise NotImplementedError

    def connect(self, _limit: float) -> Any:
        return _Connection(self)


class _Connection:
    """A fake socket."""

    def __init__(self, server: FakeServer) -> None:
        self._server = server
        self._sent = b""
        self._response: io.BytesIO | None = None

    def settimeout(self, _limit: float) -> None:
        pass

    def sendall(self, data: bytes) -> None:
        self._sent += data

    def makefile(self, *_args: Any, **_options: Any) -> "_Connection":
        return self

    def readinto(self, buffer: Any) -> int:
        self._response = self._response or self._handle_request()
        chunk = self._response.read(len(buffer))
        buffer[: len(chunk)] = chunk
        return len(chunk)

    def _handle_request(self) -> io.BytesIO:
        line, _, rest = self._sent.partition(b"\r\n")
        head, _, body = rest.partition(b"\r\n\r\n")
        method, path, _ = line.decode().split(" ")
        request = Request(method, path, message_from_bytes(head), body)  # type: ignore[arg-type]
        self._server.requests.append(request)
        reply = self._server.answer(request)
        if isinstance(reply, Exception):
            raise reply
        return _Response(reply)

    def close(self) -> None:
        pass


class _Response(io.BytesIO):
    """The bytes of a response: the status line and headers, then the body from its file."""

    def __init__(self, reply: Reply) -> None:
        headers = "".join(f"{name}: {value}\r\n" for name, value in reply.headers.items())
        super().__init__(
            f"HTTP/1.1 {reply.status} X\r\nConnection: close\r\n{headers}\r\n".encode()
        )
        body = reply.body
        if not isinstance(body, bytes | io.IOBase):
            body = json.dumps(body).encode()
        self._body: Any = io.BytesIO(body) if isinstance(body, bytes) else body

    def read(self, size: int | None = -1) -> bytes:
        return super().read(size) or bytes(self._body.read(size))
