"""The errors that end a run. Each has its exit status, and its message has the next step."""

from collections.abc import Callable, Iterable
from enum import IntEnum
from typing import Protocol

from kafka_rolling_restart.incident import Incident


class ExitStatus(IntEnum):
    """The exit statuses (see README.rst). Scripts depend on them: a number is never reused."""

    DONE = 0
    DEFECT = 1
    USAGE = 2
    REFUSED = 3
    ENDED_EARLY = 4
    BROKER_DOWN = 5
    LOCKED = 6


class RollingRestartError(Exception):
    """An expected end of a run. The message is one line: what happened, where, and what to do.

    ``code`` is its name in the list of codes (troubleshooting.rst). ``node_ids`` are the nodes
    for which the message says what to do, and ``parts`` the errors whose messages it includes.
    The steps of its ``incidents`` and ``suspicions`` are printed below it.
    """

    status: int = ExitStatus.DEFECT

    def __init__(
        self,
        message: str = "",
        *,
        code: str = "",
        node_ids: Iterable[int] = (),
        parts: Iterable["RollingRestartError"] = (),
        incidents: Iterable[Incident] = (),
        suspicions: Iterable[Incident] = (),
    ) -> None:
        super().__init__(message)
        self.code = code
        self.parts = tuple(parts)
        self.incidents = tuple(incidents)
        self.suspicions = tuple(suspicions)
        ids_of_parts = [part.node_ids for part in self.parts]
        self.node_ids: frozenset[int] = frozenset(node_ids).union(*ids_of_parts)

    def includes(self, other: "RollingRestartError") -> bool:
        return other is self or any(part.includes(other) for part in self.parts)


class UsageError(RollingRestartError):
    """Wrong usage or configuration: nothing was contacted."""

    status = ExitStatus.USAGE


class Refused(RollingRestartError):
    """The preflight or the first wait failed, or the operator said no: no broker was touched."""

    status = ExitStatus.REFUSED


class EndedEarly(RollingRestartError):
    """The run ended early; every broker that it stopped is back."""

    status = ExitStatus.ENDED_EARLY


class BrokerDown(RollingRestartError):
    """The run ended early, and a broker may be DOWN, or loses data: an operator must act now."""

    status = ExitStatus.BROKER_DOWN
    # The parts of the message, if it has been built by `broker_down`.
    summary = ""
    finding = ""
    advice = ""


def broker_down(
    finding: str, advice: str, *, code: str, node_ids: Iterable[int] = (), summary: str = ""
) -> BrokerDown:
    """Return an error whose ``advice`` becomes a step of the incident if it ends the run.
    ``finding`` ends with a full stop, and begins with the ``summary`` if there is one."""
    error = BrokerDown(f"{finding} {advice}", code=code, node_ids=node_ids)
    error.summary = summary
    error.finding = finding.removesuffix(".")
    error.advice = advice
    return error


class LockHeld(RollingRestartError):
    """Another run is restarting this cluster."""

    status = ExitStatus.LOCKED


def lock_held_error(holder: str, expires_after_s: float = 15.0) -> LockHeld:
    """Return the error for a cluster that ``holder``, another run, is restarting. The lock of a
    killed run expires after ``expires_after_s``."""
    return LockHeld(
        f"another run is restarting this cluster: {holder}. Wait for it to finish or stop it, "
        f"then try again. If it was killed, the lock expires within {expires_after_s:g} s, and "
        "the broker it was restarting may be DOWN",
        code="another-run",
    )


class Interrupted(BaseException):
    """A signal ended the run. Not an Exception, so that no library's `except Exception` swallows
    it."""

    def __init__(self, signal_number: int, name: str) -> None:
        super().__init__(f"interrupted by {name}")
        self.status = 128 + signal_number
        self.name = name
        self.code = "interrupted"
        self.incidents: tuple[Incident, ...] = ()


class ProgramBug(RollingRestartError):
    """A bug in this program. Its cause is printed as a traceback before the message."""


class RegistryUnavailable(Exception):
    """The registry did not answer in time: a broker that it does not show may still be registered.

    ``advice`` is what to check for this kind of registry.
    """

    is_permanent = False  # whether a retry would fail too
    incidents: tuple[Incident, ...] = ()  # if one of them is the cause, it replaces the advice

    def __init__(
        self, message: str = "", advice: str = "", *, code: str = "registry-unreachable"
    ) -> None:
        super().__init__(message)
        self.advice = advice
        self.code = code


class RegistryDenied(RegistryUnavailable):
    """The registry rejected the credentials, or a permission is missing."""

    is_permanent = True


class SettingsDenied(RegistryDenied):
    """A broker's authorizer has denied the request for its settings."""


class NoListener(RegistryUnavailable):
    """A request needs a listener of a broker, which has none that this run can use."""

    is_permanent = True


class SshError(Exception):
    """A command could not be run on a host, or its result was not received.

    ``sent``: the command may have reached the host anyway.
    """

    def __init__(self, message: str, *, sent: bool = False, code: str = "") -> None:
        super().__init__(message)
        self.sent = sent
        self.code = code


class LoginRefused(SshError):
    """A host or its jump host has refused our credentials."""

    def __init__(
        self, message: str, *, is_by_jump_host: bool, has_sent_password: bool = False
    ) -> None:
        super().__init__(message, code="login-refused")
        self.is_by_jump_host = is_by_jump_host
        self.has_sent_password = has_sent_password


# returns the reason not to send a command now, or "" if it may be sent
FindBlocker = Callable[[], str]


def no_blocker() -> str:
    return ""


class Warn(Protocol):
    """Shows a problem that does not end the run. ``code`` is its name in the list of codes."""

    def __call__(self, text: str, *, code: str) -> None: ...
