"""A server on real sockets that passes each connection to a test's handler."""

import re
import socket
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress


@contextmanager
def listening(
    serve: Callable[[socket.socket], None], host: str = "127.0.0.1", port: int = 0
) -> Iterator[int]:
    """Hand each connection to ``serve``, on a thread of its own; yield the port."""

    def accept() -> None:
        with suppress(OSError):
            while True:
                threading.Thread(target=serve, args=(listener.accept()[0],), daemon=True).start()

    with socket.create_server((host, port)) as listener:
        threading.Thread(target=accept, daemon=True).start()
        try:
            yield listener.getsockname()[1]
        finally:
            with suppress(OSError):
                listener.shutdown(socket.SHUT_RDWR)


def read_http_request(connection: socket.socket) -> bytes:
    """Return one HTTP request with its body, which may arrive in a separate packet.

    The result is empty if there are no more requests.
    """
    data = b""
    while b"\r\n\r\n" not in data and (chunk := connection.recv(65536)):
        data += chunk
    head, _, body = data.partition(b"\r\n\r\n")
    length = re.search(rb"(?i)content-length: (\d+)", head)
    while length and len(body) < int(length[1]) and (chunk := connection.recv(65536)):
        body += chunk
    return head + b"\r\n\r\n" + body if data else b""


class Relay:
    """Forwards connections to a server. Pass `serve` to `listening`."""

    def __init__(self, server: tuple[str, int]) -> None:
        self._server = server
        self.connection_count = 0
        self.forwarding = threading.Event()  # while it is clear, nothing arrives or is closed
        self.forwarding.set()
        self.delay_s = 0.0  # in each direction

    def serve(self, client: socket.socket) -> None:
        self.connection_count += 1
        with client, suppress(ConnectionError), socket.create_connection(self._server) as server:
            threading.Thread(target=self._forward, args=(server, client), daemon=True).start()
            self._forward(client, server)

    def _forward(self, source: socket.socket, destination: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                time.sleep(self.delay_s)
                self.forwarding.wait()
                destination.sendall(data)
            self.forwarding.wait()
            destination.shutdown(socket.SHUT_RDWR)
