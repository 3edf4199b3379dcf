"""Resolve a host name, and open a TCP connection to one of its addresses."""

import errno
import re
import socket
import time
from collections.abc import Callable, MutableMapping
from functools import partial

from kafka_rolling_restart import local_system
from kafka_rolling_restart.parallel import CallTimedOut, call_in_thread

# The timeout for looking up a name whose address is already known. If the first name server is
# down, each look-up takes 5 s.
LOOK_UP_AGAIN_S = 0.5
# errors of this machine about an address that it cannot use: the host may be up
UNUSABLE = (errno.ENETUNREACH, errno.EADDRNOTAVAIL, errno.EAFNOSUPPORT)

# the user names that OpenSSH accepts on its command line; %r puts them into a shell
USER = re.compile(r"(?!-)[^\s'\"`$;&<>|(){}\x00-\x1f\x7f]+(?<!\\)")

# the reason why a tunnel cannot be used while SSH is still logging in to its host
NOT_YET = "not logged in yet"
# How long a look-up is reused. One reading of metrics connects to its host several times.
FRESH_S = 1.0
# when each host was last looked up (monotonic s), and its addresses
Names = MutableMapping[str, tuple[float, list[str]]]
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


def connect(
    address: tuple[str, int], timeout: float, names: Names, family: int = socket.AF_UNSPEC
) -> socket.socket:
    """Return a connection to the first address of a host that accepts it, IPv4 first, as in Java.

    All addresses share ``timeout`` (s), so that a silent one leaves time for the next. Once
    connected, each answer may take the whole ``timeout``. Raises `OSError`: a `TimeoutError` if
    there was no answer, and a `ConnectionRefusedError` if nothing listens on the port.
    """
    host, port = address
    if reason := explain_invalid_host(host):
        raise socket.gaierror(socket.EAI_NONAME, reason)
    until = time.monotonic() + timeout
    addresses = _look_up(host, port, timeout, names, family)
    share = max(until - time.monotonic(), 0.01) / len(addresses)
    errors: list[OSError] = []
    for ip in addresses:
        try:
            connection = socket.create_connection((ip, port), share)
            connection.settimeout(timeout)
            # else the body of a request may wait 40 ms, until its headers are acknowledged
            connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            return connection
        except TimeoutError:
            errors.append(TimeoutError("no connection"))
        except OSError as error:
            errors.append(error)
    relevant = [error for error in errors if error.errno not in UNUSABLE] or errors
    # if one address did not answer, the host may be up
    raise min(relevant, key=lambda error: isinstance(error, ConnectionRefusedError))


def _look_up(host: str, port: int, timeout: float, names: Names, family: int) -> list[str]:
    found_at, known = names.get(host, (0.0, []))
    if known and time.monotonic() - found_at < FRESH_S:
        return known
    look_up = partial(socket.getaddrinfo, host, port, family, socket.SOCK_STREAM)
    try:  # on another thread, because a look-up has no time limit
        answers = call_in_thread(look_up, min(timeout, LOOK_UP_AGAIN_S) if known else timeout)
    except CallTimedOut as error:
        if known:
            return known
        raise TimeoutError(f"cannot resolve {host}") from error
    except socket.gaierror as error:
        if known and local_system.may_be_resolver_outage(error):
            return known
        raise
    except UnicodeError as error:
        raise socket.gaierror(socket.EAI_NONAME, str(error)) from error
    answers.sort(key=lambda answer: answer[0] != socket.AF_INET)
    addresses = [str(answer[4][0]) for answer in answers]
    names[host] = time.monotonic(), addresses
    return addresses
