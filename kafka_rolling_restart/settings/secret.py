"""Read passwords from a terminal prompt or an environment variable, never from an argument."""

import re
import threading
from collections.abc import Callable, Iterator, MutableMapping
from contextlib import contextmanager
from dataclasses import dataclass, field

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.metrics_sources import METRICS_SOURCES

PREFIX = "KAFKA_ROLLING_RESTART_"
SSH_PASSWORD, SUDO_PASSWORD, KEY_PASSPHRASE = "SSH_PASSWORD", "SUDO_PASSWORD", "KEY_PASSPHRASE"
SERVICES = (*METRICS_SOURCES, "jmx", "zookeeper")  # each has its own credentials
# Only these variables are ours: a task may have others with the same prefix.
VARIABLES = frozenset(
    PREFIX + name
    for name in (
        SSH_PASSWORD,
        SUDO_PASSWORD,
        KEY_PASSPHRASE,
        *(f"{service.upper()}_PASSWORD" for service in SERVICES),
        *(f"{service.upper()}_{KEY_PASSPHRASE}" for service in SERVICES),
    )
)
FIRST_HOST_TIMEOUT_S = 15.0  # to accept or reject a password, before other hosts get it


def first_word(value: str) -> str:
    """Return as much of a bad value as a message may show. If two lines of a file were joined by
    mistake, the rest is another setting, which may be a secret."""
    word = re.split(r"[\s=]", value, maxsplit=1)[0][:200]
    return word if word == value else f"{word}..."


class Trial:
    """Tries a password on one host before it is sent to the others. If it is mistyped, one attempt
    on each host would lock a domain account."""

    def __init__(self) -> None:
        self._turn = threading.Lock()
        self._is_right = False
        self.refused_by = ""  # the host that rejected the password, if any

    @contextmanager
    def turn(self) -> Iterator[None]:
        """Wait for the first host, or be the first."""
        is_first = not self._is_right and self._turn.acquire(timeout=FIRST_HOST_TIMEOUT_S)
        if is_first and self._is_right:  # another host was the first
            self._turn.release()
            is_first = False
        try:
            yield
        finally:
            if is_first:
                self._turn.release()

    def end(self, host: str, is_right: bool) -> None:
        self._is_right = self._is_right or is_right
        if not self._is_right:
            self.refused_by = host


@dataclass(frozen=True)
class Secret:
    """A password that no log, report or traceback shows by accident: only `reveal` returns it."""

    _text: str = field(repr=False)
    trial: Trial = field(default_factory=Trial, repr=False, compare=False)

    def reveal(self) -> str:
        return self._text


@dataclass(frozen=True)
class Passwords:
    ssh: Secret | None = None
    sudo: Secret | None = None
    passphrase: Secret | None = None


class Secrets:
    """The passwords from ``environ``. They are removed from it, so that tasks and their programs do
    not inherit them. ``ask`` prompts without an echo; it is None if there is no terminal."""

    def __init__(self, environ: MutableMapping[str, str], ask: Callable[[str], str] | None) -> None:
        names = [name for name in environ if name in VARIABLES]
        self._environ = {name: environ.pop(name) for name in names}
        self._ask = ask

    def given(self, name: str) -> Secret | None:
        """Return the password in the environment variable ``KAFKA_ROLLING_RESTART_<name>``.

        Return None if it is unset or empty: CI systems pass a missing secret as an empty value.
        Raises `UsageError` for a password that is not UTF-8.
        """
        text = self._environ.pop(PREFIX + name, None)
        if not text:
            return None
        return _checked(text, f"{PREFIX}{name}")

    def need(self, name: str, prompt: str) -> Secret:
        """Return a password from the environment, or else from the prompt. Raises `UsageError` if
        there is neither."""
        if self._ask is None and self._environ.get(PREFIX + name) == "":
            return Secret("")  # for a token that is given as the user name
        return self.given(name) or self.ask(prompt, f"; set {PREFIX}{name} in the environment")

    @property
    def can_ask(self) -> bool:
        return self._ask is not None

    def ask(self, prompt: str, instead: str = "") -> Secret:
        """Return the password that the operator types. Raises `UsageError`, with what to do
        ``instead``, if it cannot be read."""
        if self._ask is None:
            text = f"{prompt}: cannot prompt without a terminal{instead}"
            raise UsageError(text, code="password-missing")
        try:
            return _checked(self._ask(f"{prompt}: "), prompt)
        except UnicodeDecodeError:
            return _checked("\udcff", prompt)  # the error would contain the password
        except (EOFError, OSError) as error:
            detail = f" ({error})" if str(error) else ""
            text = f"{prompt}: failed to read from the terminal{detail}"
            raise UsageError(text, code="password-missing") from error

    def passwords(self, ask_ssh: bool, ask_sudo: bool) -> Passwords:
        """Return the passwords from the environment. Prompt for a missing one if its option is
        set."""
        ssh = self.need(SSH_PASSWORD, "SSH password") if ask_ssh else self.given(SSH_PASSWORD)
        sudo = self.need(SUDO_PASSWORD, "sudo password") if ask_sudo else self.given(SUDO_PASSWORD)
        return Passwords(ssh=ssh, sudo=sudo, passphrase=self.given(KEY_PASSPHRASE))


def _checked(text: str, where: str) -> Secret:
    """Return a password that can be sent. Raises `UsageError` if it is not UTF-8."""
    if any("\ud800" <= character <= "\udfff" for character in text):
        raise UsageError(
            f"{where}: the password is not valid UTF-8. Type it in UTF-8; check the locale (LANG)",
            code="password-not-utf8",
        ) from None
    return Secret(text)
