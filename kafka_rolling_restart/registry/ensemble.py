"""A ZooKeeper ensemble: the lock, and a connection with a time limit for every request and a
message for every failure.

If a server closes the connection, kazoo 2.11 retries forever, and only its log says why. If a login
fails, the whole client gives up for good, even if the server was just shutting down.
"""

import errno
import io
import json
import logging
import os
import random
import socket
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import Any

from kazoo.client import KazooClient
from kazoo.exceptions import (
    ConnectionDropped,
    ConnectionLoss,
    InvalidACLError,
    KazooException,
    NoAuthError,
    NoNodeError,
)
from kazoo.handlers.threading import KazooTimeoutError, SequentialThreadingHandler
from kazoo.hosts import collect_hosts
from kazoo.protocol.states import KeeperState
from kazoo.security import READ_ACL_UNSAFE, make_acl

from kafka_rolling_restart.errors import (
    LockHeld,
    Refused,
    RegistryDenied,
    RegistryUnavailable,
    UsageError,
    lock_held_error,
)
from kafka_rolling_restart.model.broker import Broker
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.network import UNUSABLE, Connect, Resolver
from kafka_rolling_restart.parallel import CallTimedOut, Threads
from kafka_rolling_restart.registry.base import at_brokers, describe_holder, lock_lost, reason_of
from kafka_rolling_restart.settings.access import SASL, ZooKeeperAccess, in_brackets
from kafka_rolling_restart.settings.tls import Tls
from kafka_rolling_restart.text import shorten

LOG = logging.getLogger(__name__)
CLOSE_TIMEOUT_S = 2.0
MAX_SILENCE_S = 6.0  # leaves time to reach another server within the session of 10 s
RESOLVE_S = 1.0  # for all names, in each round of attempts; `connect` has waited longer for them
SILENT = "no response"
UNKNOWN_NAME = "cannot resolve the host name"
UNREACHABLE = (UNKNOWN_NAME, "Connection refused", *map(os.strerror, UNUSABLE))
# kazoo raises RuntimeError if responses arrive out of order
FAILURES = (KazooException, KazooTimeoutError, OSError, RuntimeError)
ENDED = (KeeperState.CLOSED, KeeperState.AUTH_FAILED)
ADVICE = (
    "Check that ZooKeeper is running, and check its address (--zookeeper, or `zookeeper` in the "
    "cluster file). If the cluster is in KRaft mode, remove `zookeeper` from the cluster file"
)
BY_SSH = ". If ZooKeeper is reachable only over SSH, add --over-ssh"
HUNG_UP_ADVICE = (
    "Is this ZooKeeper's port (usually 2181)? For Kafka's port, use --bootstrap-server. For TLS, "
    "add --zookeeper-tls. If both are correct, check that ZooKeeper has a quorum"
)
DENIED_ADVICE = (
    "Check the ACL with getAcl in zookeeper-shell, and authenticate as a user with that permission "
    "(--zookeeper-user)"
)
SASL_ADVICE = "If ZooKeeper requires SASL, pass --zookeeper-user with --zookeeper-auth sasl"
HOME = "/kafka-rolling-restart"
LOCK = f"{HOME}/lock"
MARKER = f"{HOME}/stopped"  # the recovery marker, which outlives the session
MARKER_TIMEOUT_S = 2.0  # for each request; short, because the run does not depend on the marker


class Connection:
    """A connection to an ensemble, with a limit (``timeout``, s) on every request. ``client`` is
    kazoo's. A server that lags returns old data: `sync` first makes it catch up with its leader.
    ``connect``: how to reach the servers, if not directly. It then resolves their names too."""

    def __init__(
        self,
        hosts: str,
        timeout: float,
        access: ZooKeeperAccess,
        clock: Threads,
        connect: Connect | None = None,
        resolver: Resolver | None = None,
    ) -> None:
        self.hosts = hosts
        self.timeout = timeout
        self.access = access
        self.clock = clock
        self._connect = connect
        self._resolver = resolver or Resolver()
        self._advice = ADVICE if connect else ADVICE + BY_SSH
        self._log = _KazooLog()
        self._was_started = False
        self._opened = False
        self._session: tuple[int, bytes] | None = None
        self._reconnecting = clock.lock()
        try:
            self._servers: list[tuple[str, int]] = collect_hosts(hosts)[0]
            self.client = self._make_client()
        except ValueError as error:
            raise UsageError(
                f"ZooKeeper {hosts!r} is not 'host:port,host:port/chroot': {error}",
                code="zookeeper-address-invalid",
            ) from error

    def _make_client(self) -> Any:
        """Return a client that is not connected yet. It continues our session, if there is one."""
        access = self.access
        options: dict[str, Any] = {
            "hosts": self.hosts,
            # by default, kazoo soon waits for minutes between two tries
            "connection_retry": {"max_tries": -1, "delay": 0.1, "max_delay": 1.0},
            "logger": self._log,
            "client_id": self._session,
            "handler": _Handler(len(self._servers), access.tls, self._connect, self.clock),
            "use_ssl": access.tls is not None,
        }
        if access.login is not None:
            # everybody can see who holds the lock, but only our login can remove it
            options |= {"default_acl": [make_acl("auth", "", all=True), *READ_ACL_UNSAFE]}
            user = access.login.user
            password = access.login.password.reveal()
            if access.scheme == SASL:
                login = {"mechanism": "DIGEST-MD5", "username": user, "password": password}
                options["sasl_options"] = login
            else:
                options["auth_data"] = [("digest", f"{user}:{password}")]
        client = KazooClient(**options)
        client._connection._expand_client_hosts = partial(self._list_addresses, client)
        return client

    def _look_up(self) -> None:
        if self._connect is None:
            self._resolver.look_up_any(host for host, _port in self._servers)

    def _list_addresses(self, client: Any) -> list[tuple[str, str, int]]:
        """Return the name, the address and the port of each server, in the order in which kazoo
        tries them. kazoo itself would look up one name after another, without a time limit."""
        if self._connect is not None:  # perhaps this machine cannot look up the names of the hosts
            return [(host, host, port) for host, port in client.hosts]
        self._resolver.begin(host for host, _port in self._servers)
        servers = []
        unresolved = []
        for host, port in self._servers:
            try:
                servers += [(host, ip, port) for ip in self._resolver.addresses(host, RESOLVE_S)]
                self._log.reasons.pop(host, None)
            except OSError as error:
                LOG.debug("cannot resolve %s: %s", host, error)
                self._log.reasons[host] = UNKNOWN_NAME
                unresolved.append((host, port))
        # Each address is a server, because one name may stand for the whole ensemble. kazoo and the
        # handler divide the session's timeout by their number.
        client.hosts = [(host, port) for host, _ip, port in servers] + unresolved
        client.handler.begin_round(len(client.hosts))
        random.shuffle(servers)
        # A firewall may drop one family, so the one that last worked comes first.
        return sorted(servers, key=lambda server: _is_ipv6(server[1]) != client.handler.uses_ipv6)

    def connect(self) -> None:
        """Connect with a new client, which reconnects by itself afterwards. Raises
        `RegistryUnavailable`, at once if no server can be reached, else after ``timeout`` s, and
        `RegistryDenied` if the login is refused."""
        self._look_up()
        if self._was_started:  # a second start of one client may wait forever for the first
            self.clock.in_background(partial(_end, self.client))
            self.client = self._make_client()
        self._was_started = True
        reasons = self._log.reasons = {}
        self._log.is_refused = False
        until = self.clock.now() + self.timeout
        had_session = False
        try:
            connected = self.client.start_async()
            is_unreachable = (
                not connected.wait(0.3)  # a healthy server answers within this time
                and not self._opened
                and len(reasons) == len(self.client.hosts)
                and all(reason in UNREACHABLE for reason in [*reasons.values()])
            )
            if is_unreachable or not connected.wait(max(until - self.clock.now(), 0)):
                raise CallTimedOut
            had_session = True
            # a login by SASL may fail only now, and so may a session without one
            self.client.sync_async("/").get(timeout=self.timeout)
        except (*FAILURES, CallTimedOut) as error:
            raise self._not_connected(had_session) from error
        self._opened = True

    def _not_connected(self, had_session: bool) -> RegistryUnavailable:
        if self._log.is_refused:
            return RegistryDenied(
                f"ZooKeeper at {self.hosts} rejected the credentials of {self.access.login}",
                self._with_sasl_advice(DENIED_ADVICE),
                code="zookeeper-login-refused",
            )
        reasons = []
        advice = self._advice
        for server, reason in sorted(self._log.reasons.items()):
            if self.access.tls:
                reason = self.access.tls.explain(reason)
            elif reason not in (SILENT, *UNREACHABLE) and not reason.startswith("SSH: "):
                advice = HUNG_UP_ADVICE
            reasons.append(f"{server}: {shorten(reason)}")
        details = ", ".join(reasons) or SILENT
        text = f"ZooKeeper at {self.hosts} is not responding: {details}"
        if had_session or advice == HUNG_UP_ADVICE:
            advice = self._with_sasl_advice(advice)
        return RegistryUnavailable(text, advice)

    def _with_sasl_advice(self, text: str) -> str:
        uses_sasl = self.access.login is not None and self.access.scheme == SASL
        return text if uses_sasl else f"{text}. {SASL_ADVICE}"

    def close(self) -> None:
        """End the session, and with it the lock."""
        self._opened = False
        with suppress(CallTimedOut):
            self.clock.call_in_thread(partial(_end, self.client), CLOSE_TIMEOUT_S)

    def _reconnect(self, timeout: float) -> None:
        """Connect again if kazoo gave up, as it does if a server exits in the middle of our login.

        The session and our lock continue if the server still knows them. If several threads ask,
        only one connects, because a client that is connecting looks as if it had ended. The others
        wait for ``timeout`` s at most.
        """
        if not self._reconnecting.acquire(timeout=timeout):
            raise self.no_answer(CallTimedOut("timed out while reconnecting"))
        try:
            if self._opened and self.client.client_state in ENDED:
                self.connect()
        finally:
            self._reconnecting.release()

    def children(self, path: str) -> list[str]:
        """Return the names below a path, none if it does not exist."""
        try:
            return sorted(self.ask(self.client.get_children_async(path), path=path))
        except NoNodeError:
            return []

    def read(self, path: str, timeout: float | None = None) -> tuple[bytes, Any] | None:
        """Return the data and the stat of a node, None if it does not exist."""
        try:
            data, stat = self.ask(self.client.get_async(path), timeout, path)
        except NoNodeError:
            return None
        return data, stat

    def exists(self, path: str) -> bool:
        return self.ask(self.client.exists_async(path), path=path) is not None

    def sync(self, timeout: float | None = None) -> None:
        """Make the server catch up with its leader; connect again if necessary."""
        self._reconnect(timeout or self.timeout)
        self.ask(self.client.sync_async("/"), timeout)
        self._session = self.client.client_id or self._session

    def ask(self, answer: Any, timeout: float | None = None, path: str = "/") -> Any:
        """Return an answer about ``path``. Raises `NoNodeError` if the node does not exist."""
        try:
            return answer.get(timeout=timeout or self.timeout)
        except NoNodeError:
            raise
        except NoAuthError as error:
            raise self.denied(path, "read") from error
        except FAILURES as error:
            raise self.no_answer(error) from error

    def no_answer(self, error: BaseException) -> RegistryUnavailable:
        text = f"ZooKeeper at {self.hosts} is not responding: {reason_of(error)}"
        return RegistryUnavailable(text, self._advice)

    def denied(self, path: str, permission: str) -> RegistryDenied:
        login = self.access.login
        verb = "read" if permission == "read" else "write below"
        grantee = "to unauthenticated clients (--zookeeper-user)"
        if login:  # with the scheme digest, a wrong password looks like another user
            grantee = f"to {login} (is the password correct?)"
        text = self._with_sasl_advice(
            f"ZooKeeper at {self.hosts} denied permission to {verb} {path}: the ACL does not "
            f"grant the `{permission}` permission {grantee}"
        )
        return RegistryDenied(text, DENIED_ADVICE, code="zookeeper-access-denied")


class Lock:
    """The lock: an ephemeral node that names its holder, and disappears with the session."""

    loss = "because the ZooKeeper session ended"

    def __init__(self, connection: Connection, holder: dict[str, object]) -> None:
        self._connection = connection
        self._holder = holder
        self._lock: Any = None
        self._was_lost = False  # the lock was lost, and `ensure_held` has yet to report that

    def take(self) -> None:
        self._connection.sync()
        self._lock = self._connection.client.Lock(LOCK, json.dumps(self._holder))
        try:
            # kazoo's lock waits without a limit
            acquire = partial(self._lock.acquire, blocking=False)
            is_ours = self._connection.clock.call_in_thread(acquire, self._connection.timeout)
        except NoAuthError as error:
            problem = self.problem()
            reason = problem.text if problem else f"ZooKeeper denied write access to {LOCK}"
            raise Refused(reason, code="zookeeper-access-denied") from error
        except (*FAILURES, CallTimedOut) as error:
            raise self._connection.no_answer(error) from error
        if not is_ours:
            raise lock_held_error(self.holder() or "a run that has just exited")

    @property
    def _path(self) -> str:
        return f"{LOCK}/{self._lock.node}"

    def ensure_held(self) -> bool:
        self._connection.sync()
        node = self._connection.read(self._path)
        session = self._connection.client.client_id
        # The session may still be alive. `take` would then be blocked by our own node.
        if session is None:
            raise self._connection.no_answer(ConnectionLoss())
        if not node or node[1].ephemeralOwner != session[0]:
            self._was_lost = True  # `take` may time out, and succeed anyway
            try:
                self.take()
            except (LockHeld, Refused) as error:
                raise lock_lost(self.loss, error) from error
        was_lost, self._was_lost = self._was_lost, False
        return was_lost

    def show(self, brokers: Sequence[Broker]) -> None:
        data = json.dumps(at_brokers(self._holder, brokers)).encode()
        try:
            self._connection.ask(self._connection.client.set_async(self._path, data))
        except NoNodeError as error:  # `ensure_held` then takes the lock again
            raise RegistryUnavailable(f"the lock {self._path} no longer exists") from error

    def write_marker(self, text: str) -> None:
        client = self._connection.client
        with suppress(NoNodeError):  # without a marker, it is created below, or nothing is deleted
            if text:
                answer = client.set_async(MARKER, text.encode())
            else:
                answer = client.delete_async(MARKER)
            self._connection.ask(answer, MARKER_TIMEOUT_S, MARKER)
            return
        if text:
            self._connection.ask(
                client.create_async(MARKER, text.encode()), MARKER_TIMEOUT_S, MARKER
            )

    def release(self) -> None:
        """Release the lock. If ZooKeeper does not answer, it disappears with the session."""
        if self._connection.client.connected and self._lock.is_acquired:
            try:
                deleted = self._connection.client.delete_async(self._path)
                self._connection.ask(deleted, CLOSE_TIMEOUT_S)
            except Exception:  # this does not change how the run ended
                LOG.debug("the lock could not be released", exc_info=True)

    def problem(self) -> Problem | None:
        """Return which permission in ZooKeeper is missing, if one is.

        The transaction changes nothing, because its last step always fails. The first step that
        fails shows the missing permission.
        """
        try:
            missing = [path for path in (HOME, LOCK) if not self._connection.exists(path)]
            transaction = self._connection.client.transaction()
            for path in [*missing, f"{LOCK}/probe", f"{LOCK}/probe"]:  # the second one fails
                transaction.create(path)
            results = self._connection.ask(transaction.commit_async())
            self._connection.children(LOCK)
            parents = [path.rpartition("/")[0] or "/" for path in missing]
            for path, result in zip([*parents, LOCK], results, strict=False):
                if isinstance(result, NoAuthError):
                    raise self._connection.denied(path, "create")
                if isinstance(result, InvalidACLError):
                    raise RegistryDenied(
                        f"ZooKeeper at {self._connection.hosts} does not accept "
                        f"{self._connection.access.login} in an ACL. Check that this "
                        "authentication scheme is enabled in ZooKeeper",
                        code="zookeeper-access-denied",
                    )
        except RegistryDenied as error:
            return Problem(str(error), code=error.code)
        return None

    def holder(self) -> str:
        names = self._connection.children(LOCK)
        if not names:
            return ""
        # kazoo: the lowest number holds the lock
        first = min(names, key=lambda name: name.rpartition("__")[2])
        node = self._connection.read(f"{LOCK}/{first}")  # None: that run has just ended
        return describe_holder(node[0], LOCK) if node else ""

    def read_marker(self) -> str:
        node = self._connection.read(MARKER, MARKER_TIMEOUT_S)
        return node[0].decode("utf-8", "replace") if node else ""


class _KazooLog(logging.LoggerAdapter):  # type: ignore[type-arg]
    """Collects from kazoo's log why each server does not answer, and passes the log on."""

    def __init__(self) -> None:
        super().__init__(logging.getLogger("kazoo.client"), {})
        self.reasons: dict[str, str] = {}
        self.is_refused = False  # a server rejected our credentials
        self._server = ""

    def log(self, level: int, msg: object, *args: Any, **options: Any) -> None:
        text = str(msg)
        if text.startswith("Connecting to"):
            host, ip, port = args[:3]
            self._server = f"{in_brackets(host)}:{port}"
            if ip != host:
                self._server += f" ({ip})"
            self.reasons.setdefault(self._server, SILENT)
        elif text.startswith("Connection dropped"):
            self.reasons[self._server] = str(args[0]).removeprefix("socket connection error: ")
        elif text.startswith("AUTH_FAILED"):
            self.is_refused = True
        super().log(level, msg, *args, **options)


class _PipeEnd(io.FileIO):
    """One end of a pipe, with the methods that kazoo calls on a socket. kazoo may still write after
    it has closed the pipe, when a bare descriptor could already belong to another file."""

    send = io.FileIO.write
    recv = io.FileIO.read


class _Handler(SequentialThreadingHandler):  # type: ignore[misc,unused-ignore]
    """Makes connections. Each of the ``servers`` gets an equal part of the session's timeout, as
    with Java's client: kazoo would give all of it to a silent server. TLS uses our context, because
    that of kazoo adds CAs and checks no names.

    It also leaves a server that falls silent. kazoo notices that only by an unanswered ping, and
    sends none while we keep sending requests.
    """

    def __init__(
        self, servers: int, tls: Tls | None, connect: Connect | None, clock: Threads
    ) -> None:
        super().__init__()
        self._connect = connect or self._connect_directly
        self._servers = servers
        self.uses_ipv6 = False  # for its last session
        self._had_session = False  # in this round
        self._tls = tls
        self._clock = clock
        self._address: Any = None
        self._socket: socket.socket | None = None
        self._unanswered_since: float | None = None

    def begin_round(self, servers: int) -> None:
        """Note that kazoo begins to try a new list of servers."""
        self._servers = servers
        self._had_session = False

    def create_socket_pair(self) -> tuple[_PipeEnd, _PipeEnd]:
        """Return the pipe that signals new requests. kazoo writes a byte for each, and reads them
        only while it is connected. Once there is no room, a request blocks and ignores Ctrl-C. On
        Linux, a socket pair holds 278 such bytes, and a pipe 65,536: about 18 hours of a wait."""
        reader, writer = os.pipe()
        return _PipeEnd(reader, "r"), _PipeEnd(writer, "w")

    def _connect_directly(self, address: Any, timeout: float) -> socket.socket:
        try:
            connection: socket.socket = super().create_connection(address, timeout=timeout)
        except TimeoutError as error:  # kazoo logs only its `strerror`, which is None
            raise TimeoutError(errno.ETIMEDOUT, SILENT) from error
        return connection

    def create_connection(
        self, address: Any, hostname: str, timeout: float, **_others: object
    ) -> socket.socket:
        # After a lost connection, kazoo continues with the rest of its list. The other family may
        # be silent, and would use up the session. In the next round, it comes last again.
        if self._had_session and _is_ipv6(address[0]) != self.uses_ipv6:
            raise TimeoutError(errno.ETIMEDOUT, SILENT)
        was_silent = address == self._address and self._unanswered_since is not None
        self._unanswered_since = None
        if was_silent:  # kazoo has shuffled its list, but the other servers must come first
            raise TimeoutError(errno.ETIMEDOUT, SILENT)
        connection = self._connect(address, timeout / self._servers)
        if self._tls is not None:
            try:
                connection = self._tls.wrap(connection, hostname)
            except TimeoutError as error:  # as in `_connect_directly`
                raise TimeoutError(errno.ETIMEDOUT, f"{SILENT} to the TLS handshake") from error
        self._address = address
        self._socket = connection
        return connection

    def select(
        self, readers: list[Any], writers: list[Any], errors: list[Any], timeout: float
    ) -> Any:
        """Wait for sockets. kazoo's main loop waits for two: the server's, and one that signals a
        new request. Whenever it wakes without data from the server, it sends a request or a ping.
        Any data ends the silence, so a server that is only slow is kept."""
        is_main_loop = len(readers) == 2
        if is_main_loop:
            self.uses_ipv6 = _is_ipv6(self._address[0])
            self._had_session = True
        if not is_main_loop or self._servers == 1:
            return super().select(readers, writers, errors, timeout)
        if self._unanswered_since is not None:
            remaining_s = self._unanswered_since + MAX_SILENCE_S - self._clock.now()
            timeout = min(timeout, max(remaining_s, 0))
        ready = super().select(readers, writers, errors, timeout)
        if self._socket in ready[0]:
            self._unanswered_since = None
        elif self._unanswered_since is None:
            self._unanswered_since = self._clock.now()
        elif self._clock.now() - self._unanswered_since >= MAX_SILENCE_S:
            raise ConnectionDropped(SILENT)
        return ready


def _is_ipv6(address: str) -> bool:
    return ":" in address


def _end(client: Any) -> None:
    with suppress(Exception):  # the session then times out, and nothing has to wait for that
        client.stop()
        client.close()
