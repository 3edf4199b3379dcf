"""Resolve host names, and open TCP connections to their addresses."""

import errno
import ipaddress
import math
import re
import socket
import threading
import time
from collections import deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from kafka_rolling_restart.parallel import in_background

# The timeout for the first look-up of a name. If the first name server is down, each takes 5 s.
LOOK_UP_S = 10.0
LOOK_UP_AGAIN_S = 0.5  # the timeout for a later look-up, after which known addresses are used
SLOW_FOR_S = 30.0  # after a look-up that took longer than that, the next ones are not waited for
OTHER_SERVERS_S = 2.0  # once one name in a list of servers has resolved, the time for the others
# How long a result is reused. One reading of metrics connects to its host several times.
FRESH_S = 1.0
MAX_LOOK_UPS = 128  # at a time; each needs a thread and a socket
# The timeout for each further address that has not worked, once one has refused. The host is up, so
# it is probably behind a firewall, and every check of a stopped broker would wait for it.
AFTER_REFUSAL_S = 1.0
LAST_FOR_S = 60.0  # how long an address that has worked comes last once it could not be reached
# errors of this machine about an address that it cannot use: the host may be up
UNUSABLE = (errno.ENETUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)

# the user names that OpenSSH accepts on its command line; %r puts them into a shell
USER = re.compile(r"(?!-)[^\s'\"`$;&<>|(){}\x00-\x1f\x7f]+(?<!\\)")

# the reason why a tunnel cannot be used while SSH is still logging in to its host
NOT_YET = "not logged in yet"
# Returns a connection to a host and its port, made within a limit (s). Raises `OSError`.
Connect = Callable[[tuple[str, int], float], socket.socket]


def address_of_number(host: str) -> str:
    """Return the address that the system reads from a number such as 5, 127.1 or 0x7f000001. Return
    "" for a name and for a whole address."""
    try:
        address = socket.inet_ntoa(socket.inet_aton(host))
    except (OSError, ValueError):
        return ""
    return "" if address == host else address


def explain_invalid_host(host: str) -> str:
    """Return why a number is refused as a host. Return "" for a name and for a whole address."""
    address = address_of_number(host)
    # Leading zeros are harmless unless they change the value: 010 is 8 here, but 10 in Java.
    if not address or address == re.sub(r"\b0+(?=\d)", "", host):
        return ""
    return (
        f"{host!r} is not a valid host: it would be interpreted as the address {address}. Use "
        "a host name or a full IP address"
    )


class LookUpTimedOut(TimeoutError):
    """No name server has answered in time."""


@dataclass
class _Name:
    """What is known about one host name. Times are monotonic (s)."""

    host: str
    family: int
    result: Sequence[str] | OSError | None = None  # None until its first look-up has finished
    began_at: float = 0.0  # of its latest look-up, which may still be in flight
    expires_at: float = -math.inf  # of the result; never, while a look-up is in flight
    finished: threading.Event = field(default_factory=threading.Event)
    slow_until: float = -math.inf  # see `SLOW_FOR_S`
    # The addresses that could not be reached, and until when they come last: for each port, and
    # under None for a new port.
    unreachable: dict[int | None, Mapping[str, float]] = field(default_factory=dict)
    accepted: set[tuple[str, int]] = field(default_factory=set)  # have ever accepted a connection

    @property
    def has_addresses(self) -> bool:
        return isinstance(self.result, Sequence)

    def wait(self, timeout: float) -> None:
        """Wait for the look-up in flight, until ``timeout`` s after it began."""
        self.finished.wait(max(self.began_at + timeout - time.monotonic(), 0))

    def unreachable_at(self, port: int) -> dict[str, float]:
        known = self.unreachable.get(port, self.unreachable.get(None, {}))
        return {ip: until for ip, until in known.items() if until > time.monotonic()}

    def note_attempts(self, port: int, responded: Mapping[str, bool]) -> None:
        """Remember which addresses could not be reached while another one responded. If none did,
        the host or our own network is down, which says nothing about a single address.

        A refusal is a response: it costs little, and ends when its broker is back.
        """
        if not any(responded.values()):
            return
        unreachable = self.unreachable_at(port)
        for ip, has_responded in responded.items():
            if has_responded:
                unreachable.pop(ip, None)
            elif (ip, port) in self.accepted:
                unreachable[ip] = time.monotonic() + LAST_FOR_S
            else:  # probably behind a firewall
                unreachable[ip] = math.inf
        self.unreachable |= {port: unreachable, None: unreachable}


class Resolver:
    """The names and addresses of a run, which all its direct connections and threads share.

    The system's look-ups have no time limit, so they run on other threads, at most one for each
    name. An answer is kept however late it arrives. Until then, the known addresses are used.

    A failed look-up never replaces them, because an outage often looks like an unknown name: on
    macOS, with `myhostname` in nsswitch.conf, or if a second name server does not know the name.
    """

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._names: dict[tuple[str, int], _Name] = {}
        self._queue: deque[_Name] = deque()
        self._workers = 0

    def begin(self, hosts: Iterable[str]) -> None:
        """Begin to look up these hosts, without waiting."""
        for host in hosts:
            self._refresh(host, socket.AF_UNSPEC)

    def look_up(self, hosts: Iterable[str], family: int = socket.AF_UNSPEC) -> None:
        """Look up these hosts in parallel, so that no request with a short timeout has to wait for
        a name server. Only the first look-up of a name is waited for. A failure is reported by the
        first connection."""
        names = [self._refresh(host, family) for host in set(hosts)]
        new = [name for name in names if name.result is None]
        rounds = math.ceil(len(new) / MAX_LOOK_UPS)
        for name in new:
            name.wait(rounds * LOOK_UP_S)

    def look_up_any(self, hosts: Iterable[str]) -> None:
        """Like `look_up`, for servers of which one is enough. The list may have a stale name whose
        look-up hangs."""
        names = [self._refresh(host, socket.AF_UNSPEC) for host in set(hosts)]
        until = time.monotonic() + LOOK_UP_S
        while pending := [name for name in names if name.result is None]:
            now = time.monotonic()
            if any(name.has_addresses for name in names):
                until = min(until, now + OTHER_SERVERS_S)
            if now >= until:
                return
            pending[0].finished.wait(0.05)  # another one may finish first

    def addresses(self, host: str, timeout: float) -> Sequence[str]:
        """Return the addresses of a host, IPv4 first. Raises `OSError`: a `LookUpTimedOut` if its
        first look-up has not finished ``timeout`` s after it began."""
        return _addresses(self._refresh(host, socket.AF_UNSPEC), timeout)

    def connect(
        self, address: tuple[str, int], timeout: float, family: int = socket.AF_UNSPEC
    ) -> socket.socket:
        """Return a connection to the first address of a host that accepts it. IPv4 comes first, as
        in Java, and addresses that could not be reached come last. Otherwise, the name server's
        order is kept: an address may accept connections and never answer, and only the rotation by
        the name server gets past it.

        All addresses share ``timeout`` (s), so that a silent one leaves time for the next. Once
        connected, each answer may take the whole ``timeout``. Raises `OSError`: a `TimeoutError` if
        there was no answer, and a `ConnectionRefusedError` if nothing listens on the port.
        """
        host, port = address
        until = time.monotonic() + timeout
        name = self._refresh(host, family)
        unreachable = name.unreachable_at(port)
        addresses = sorted(_addresses(name, timeout), key=lambda ip: ip in unreachable)
        connection = _connect_to_any(name, addresses, port, until)
        connection.settimeout(timeout)
        # else the body of a request may wait 40 ms, until its headers are acknowledged
        connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        return connection

    def _refresh(self, host: str, family: int) -> _Name:
        """Return what is known about a host, and begin a look-up if that has expired."""
        key = host.lower(), family
        with self._lock:
            if key not in self._names:
                self._names[key] = _new_name(host, family)
            name = self._names[key]
            if time.monotonic() < name.expires_at:
                return name
            name.began_at = time.monotonic()
            name.expires_at = math.inf
            name.finished = threading.Event()
            if name.result is None:  # its caller has no previous result to use meanwhile
                self._queue.appendleft(name)
            else:
                self._queue.append(name)
            if self._workers >= MAX_LOOK_UPS:
                return name
            self._workers += 1
        in_background(self._work)
        return name

    def _work(self) -> None:
        while True:
            with self._lock:
                if not self._queue:
                    self._workers -= 1
                    return
                name = self._queue.popleft()
            result = _ask_system(name)
            with self._lock:
                if not (isinstance(result, OSError) and name.has_addresses):
                    name.result = result
                now = time.monotonic()
                is_slow = now - name.began_at > LOOK_UP_AGAIN_S
                name.slow_until = now + SLOW_FOR_S if is_slow else now
                name.expires_at = now + FRESH_S
                name.finished.set()


def _new_name(host: str, family: int) -> _Name:
    """Return the entry for a host. An IP address and an invalid host need no look-up."""
    result: Sequence[str] | OSError
    if reason := explain_invalid_host(host):
        result = socket.gaierror(socket.EAI_NONAME, reason)
    elif family == socket.AF_UNSPEC and _is_ip_address(host):
        result = [host]
    else:
        return _Name(host, family)
    name = _Name(host, family, result, expires_at=math.inf)
    name.finished.set()
    return name


def _is_ip_address(host: str) -> bool:
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return False
    return True


def _ask_system(name: _Name) -> Sequence[str] | OSError:
    """Return the addresses of a name, or why it has none."""
    try:
        answers = socket.getaddrinfo(name.host, None, name.family, socket.SOCK_STREAM)
    except OSError as error:
        return error
    except ValueError as error:  # such as a label that is too long
        return socket.gaierror(socket.EAI_NONAME, str(error))
    answers.sort(key=lambda answer: answer[0] != socket.AF_INET)
    return list(dict.fromkeys(str(answer[4][0]) for answer in answers))


def _addresses(name: _Name, timeout: float) -> Sequence[str]:
    if not name.has_addresses:
        name.wait(timeout)
    elif time.monotonic() >= name.slow_until:
        name.wait(min(timeout / 2, LOOK_UP_AGAIN_S))  # leaves time to connect
    result = name.result
    if result is None:
        raise LookUpTimedOut(f"cannot resolve {name.host}")
    if isinstance(result, OSError):
        raise type(result)(*result.args)  # a copy, because several threads may raise it
    return result


def _connect_to_any(
    name: _Name, addresses: Sequence[str], port: int, until: float
) -> socket.socket:
    """Return a connection to the first of a name's addresses that accepts it by ``until``."""
    responded: dict[str, bool] = {}
    refusing: list[str] = []
    silent: list[str] = []
    errors: list[OSError] = []
    for index, ip in enumerate(addresses):
        share = max(until - time.monotonic(), 0.01) / (len(addresses) - index)
        has_worked = (ip, port) in name.accepted and ip not in name.unreachable_at(port)
        limit = min(share, AFTER_REFUSAL_S) if refusing and not has_worked else share
        try:
            connection = socket.create_connection((ip, port), limit)
        except TimeoutError:
            silent.append(ip)
            errors.append(TimeoutError("no connection"))
        except OSError as error:
            if isinstance(error, ConnectionRefusedError):
                refusing.append(ip)
            errors.append(error)
        else:
            name.accepted.add((ip, port))
            name.note_attempts(port, responded | {ip: True})
            return connection
        responded[ip] = ip in refusing
    name.note_attempts(port, responded)
    # This is no proof that nothing listens: the port may be open at the other address.
    if refusing and silent:
        raise OSError(f"{refusing[0]} refused the connection, and {silent[0]} did not respond")
    relevant = [error for error in errors if error.errno not in UNUSABLE] or errors
    raise min(relevant, key=lambda error: isinstance(error, ConnectionRefusedError))
