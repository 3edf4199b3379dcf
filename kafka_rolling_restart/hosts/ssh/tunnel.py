"""Connect through SSH to the ports that a host can reach, such as those of its own localhost.

Each host has one SSH connection for this, which stays open. Each connection to a port is a channel
in it, and works like any other socket. Commands use other SSH connections.
"""

import errno
import re
import socket
import threading
import time
from concurrent.futures import Future
from concurrent.futures import TimeoutError as FutureTimeoutError
from contextlib import closing, suppress
from functools import partial
from typing import Any

import paramiko

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.ssh.client import SshHost, SshSession
from kafka_rolling_restart.hosts.ssh.connect import failure_reason
from kafka_rolling_restart.local_system import allow_open_files
from kafka_rolling_restart.network import NOT_YET
from kafka_rolling_restart.parallel import in_background, start_thread

LOCALHOST = "localhost"  # the host resolves it: a port may listen on 127.0.0.1 or on ::1 alone
ORIGIN = "127.0.0.1", 0  # the source address of a channel, which servers ignore
PROHIBITED = 1  # a reason code for a channel that was not opened (RFC 4254, 5.1)
CONNECTION_REFUSED = "Connection refused"  # as sshd reports it
NOT_OPENED = re.compile(r" open FAILED: (.*): ")  # as paramiko logs it
IDLE_WAKEUP_S = 5.0  # shorter than the keepalive interval
LIVENESS_TIMEOUT_S = 5.0  # for checking an SSH connection that may be dead
CHUNK_BYTES = 32 * 1024
MAX_OPEN_FILES = 65536


class Tunnel:
    """Opens TCP connections from one host. Threads may share it."""

    def __init__(self, host: SshHost) -> None:
        allow_open_files(MAX_OPEN_FILES)  # hundreds of tunnels take thousands of open files
        self._host = host
        self._lock = threading.Lock()
        # Open one channel at a time: paramiko reports a failure to only one of several threads.
        self._opening = threading.Lock()
        self._login: Future[SshSession] | None = None

    def connect(self, address: tuple[str, int], timeout: float) -> socket.socket:
        """Return a connection from the host to an address, made within ``timeout`` s.

        Raises `ConnectionRefusedError` only if the host reports that nothing listens there. For all
        other problems, raises `OSError` with what to do: the port may be in use.
        """
        connection = self._open(address, time.monotonic() + timeout)
        if isinstance(connection, OSError):
            # Raised here, so that it has no cause: an error of SSH, such as a refused port 22,
            # would look like an error of this port.
            raise connection
        connection.settimeout(timeout)
        return connection

    def _open(self, address: tuple[str, int], deadline: float) -> socket.socket | OSError:
        """Return a connection, or why there is none. Replace a broken SSH connection, once."""
        failure = _tunnel_error(NOT_YET)
        for _ in range(2):
            login = self.log_in()
            try:
                session = login.result(max(deadline - time.monotonic(), 0))
                channel = self._channel(login, session.transport, address, deadline)
                return channel if isinstance(channel, OSError) else _as_socket(channel)
            except FutureTimeoutError:
                return failure
            except SshError as error:
                return _tunnel_error(str(error))
            except Exception as error:  # from paramiko or the socket, EOFError, or out of threads
                failure = _tunnel_error(f"the connection was lost: {failure_reason(error)}")
                self._forget(login)
        return failure

    def log_in(self) -> "Future[SshSession]":
        """Return the current login, which may be unfinished. Start a new one if it failed or was
        closed."""
        with self._lock:
            if self._login is None or (self._login.done() and not _is_active(self._login)):
                self._login = in_background(self._session)
            return self._login

    def _session(self) -> SshSession:
        # Compression would slow down a large response, and take memory for each of many hosts.
        session = self._host.connect_unless_refused(compresses=False)
        transport: Any = session.transport
        transport.logger = _ReasonLogger(transport.logger)
        # by default, paramiko wakes up ten times a second: too often with a thousand connections
        transport.sock.settimeout(IDLE_WAKEUP_S)
        return session

    def _forget(self, login: "Future[SshSession]") -> None:
        with self._lock:
            if self._login is login:
                self._login = None
        in_background(login.result().close)  # closing may be slow

    def _forget_if_dead(self, login: "Future[SshSession]") -> None:
        try:
            login.result().transport.open_session(timeout=LIVENESS_TIMEOUT_S).close()
        except paramiko.ChannelException:
            pass  # a refusal also shows that the connection is alive
        except Exception:
            self._forget(login)

    def _channel(
        self, login: "Future[SshSession]", transport: Any, to: tuple[str, int], deadline: float
    ) -> Any:
        """Return a channel to an address, or an `OSError` that says why the host opened none. May
        raise any exception if the connection is broken."""
        if not self._opening.acquire(timeout=max(deadline - time.monotonic(), 0)):
            return _tunnel_error("timed out waiting for other forwarded connections")
        try:
            remaining_s = deadline - time.monotonic()
            return transport.open_channel("direct-tcpip", to, ORIGIN, timeout=remaining_s)
        except paramiko.ChannelException as error:
            if error.code == PROHIBITED:
                return _tunnel_error(
                    "sshd does not allow port forwarding: in the host's sshd_config, set "
                    f"AllowTcpForwarding to local, and allow {to[0]}:{to[1]} if PermitOpen is set"
                )
            if transport.logger.reason == CONNECTION_REFUSED:
                return ConnectionRefusedError(errno.ECONNREFUSED, CONNECTION_REFUSED)
            return _tunnel_error(f"sshd failed to connect: {transport.logger.reason}")
        except paramiko.SSHException:
            if not transport.is_active():
                raise
            in_background(partial(self._forget_if_dead, login))  # if alive, others still use it
            return _tunnel_error("sshd timed out while connecting")
        finally:
            self._opening.release()


def _is_active(login: "Future[SshSession]") -> bool:
    return login.exception() is None and login.result().transport.is_active()


class _ReasonLogger:
    """Wraps the logger of a connection to capture why a host did not open a channel. paramiko
    reports that only in its log, and we must recognize `CONNECTION_REFUSED`."""

    def __init__(self, logger: Any) -> None:
        self._logger = logger
        self.reason = "no reason given"

    def log(self, level: int, text: str, *args: object) -> None:
        if match := NOT_OPENED.search(text):
            self.reason = match[1]
        self._logger.log(level, text, *args)


def _tunnel_error(text: str) -> OSError:
    """Return an error that says nothing about the port, unlike a refusal or a timeout."""
    return OSError(errno.EHOSTUNREACH, f"SSH: {text}")


def _as_socket(channel: Any) -> socket.socket:
    """Return a socket that is connected to a channel, because TLS needs a real socket."""
    ours, theirs = socket.socketpair()

    def inwards() -> None:
        with suppress(OSError, EOFError):
            while chunk := channel.recv(CHUNK_BYTES):
                theirs.sendall(chunk)
        with suppress(OSError):
            theirs.shutdown(socket.SHUT_RDWR)  # also wakes the other thread

    def outwards() -> None:
        with closing(theirs), closing(channel), suppress(OSError, EOFError):
            while chunk := theirs.recv(CHUNK_BYTES):
                channel.sendall(chunk)

    start_thread(outwards)
    start_thread(inwards)
    return ours
