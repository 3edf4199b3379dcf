"""Read Java properties files, and resolve their references to config providers."""

import codecs
import os
import re
from collections.abc import Callable, Mapping
from functools import cache
from pathlib import Path

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.paths import TEXT_LIMIT, expanded, read_limited
from kafka_rolling_restart.settings.secret import first_word

# The syntax of java.util.Properties: a backslash joins the next line, or escapes a character.
ESCAPE = re.compile(r"\\(?:\n[ \t\f]*|u([0-9A-Fa-f]{4})|(.))", re.DOTALL)
SETTING = re.compile(
    r"^[ \t\f]*(?=[^ \t\f\n#!])((?:\\\n[ \t\f]*|\\.|[^\\=: \t\f\n])*)"
    r"(?:[ \t\f]|\\\n)*[=:]?(?:[ \t\f]|\\\n)*((?:\\.|[^\\\n])*)",
    re.MULTILINE | re.DOTALL,
)
CONTROLS = {"t": "\t", "n": "\n", "r": "\r", "f": "\f"}
# ${provider:path:key} or ${provider:key}. An unclosed one matches too, to keep the search linear.
REFERENCE = re.compile(r"\$\{([^}]*)(\}?)")
QUOTES = ('"', "'")
INVALID = "command-config-invalid"


def read_text(name: str) -> str:
    try:
        data = read_limited(expanded(name), TEXT_LIMIT, code=INVALID, where="--command-config")
    except OSError as error:
        reason = f"{error.strerror}. Use a properties file that this user can read"
        raise UsageError(reason, code="command-config-unreadable") from error
    if b"\0" in data:  # a key store, or UTF-16
        reason = "this is not a text file. If you created it in an editor, save it as UTF-8"
        raise UsageError(reason, code=INVALID)
    # as Java does: a password in UTF-8 gets the same wrong value as in the broker's own file
    return data.removeprefix(codecs.BOM_UTF8).decode("iso-8859-1")


def parse_properties(text: str) -> dict[str, str]:
    """Return the settings of a text in the syntax of java.util.Properties. If a name is there
    twice, the last value is used."""
    text = text.replace("\r\n", "\n").replace("\r", "\n")
    return {_unescaped(match[1]): _unescaped(match[2]) for match in SETTING.finditer(text)}


def _unescaped(text: str) -> str:

    def character(escape: re.Match[str]) -> str:
        code, sign = escape.groups(default="")
        return chr(int(code, 16)) if code else CONTROLS.get(sign, sign)

    # two escapes may be the halves of one character
    return ESCAPE.sub(character, text).encode("utf-16", "surrogatepass").decode("utf-16", "replace")


class Settings:
    """The values of a properties file, with references to Kafka's config providers resolved, such
    as ``${file:/etc/kafka/secrets.properties:password}``.

    A value is resolved when it is looked up, so a bad reference in a setting that we ignore does no
    harm. A lookup raises `UsageError` for a reference that cannot be resolved.
    """

    def __init__(self, properties: Mapping[str, str]) -> None:
        self._properties = properties
        self._names = set(properties.get("config.providers", "").replace(",", " ").split())
        self._suspect_references: dict[str, str] = {}  # by setting, among those that were resolved
        # each file is read once: it may be a pipe
        read_properties = cache(_provider_properties)
        read_content = cache(_provider_text)
        self._providers: dict[str, Callable[[str, str], str]] = {
            "FileConfigProvider": lambda path, key: read_properties(Path(path))[key],
            "DirectoryConfigProvider": lambda path, key: read_content(Path(path, key)),
            "EnvVarConfigProvider": lambda _path, key: os.environ[key],
        }

    def __getitem__(self, setting: str) -> str:
        """Return the value of a setting, or "" if it is missing."""
        return self.get(setting, "")

    def get(self, setting: str, default: str) -> str:
        size = 0

        def resolve(reference: re.Match[str]) -> str:
            nonlocal size
            value = self._resolve(setting, reference)
            if mistake := _probable_mistake(reference, value):
                self._suspect_references[setting] = f"{first_word(reference[0])} {mistake}"
            size += len(value)
            if size > TEXT_LIMIT:
                reason = "references expand beyond the 1 MiB limit. Check them"
                raise UsageError(f"{setting}: {reason}", code=INVALID)
            return value

        return REFERENCE.sub(resolve, self._properties.get(setting, default)).strip()

    def suspect_references(self, *settings: str) -> list[str]:
        """Return a message for each of these settings in which a lookup has resolved a reference
        to nothing, or to a value with quotes. That may be intended, so it serves only to explain a
        failure."""
        return [
            f"{setting}: {mistake}"
            for setting, mistake in self._suspect_references.items()
            if setting in settings
        ]

    def _resolve(self, setting: str, reference: re.Match[str]) -> str:
        name, *parts = reference[1].split(":", 2)
        is_closed = bool(reference[2])
        if name not in self._names or not parts or not is_closed:
            return reference[0]
        path = parts[0] if len(parts) == 2 else ""
        key = parts[-1]
        try:
            return self._provider(name)(path, key)
        except (OSError, KeyError, ValueError) as error:
            reason = getattr(error, "strerror", None) or "there is no such value"
            text = f"{setting}: {first_word(reference[0])}: {reason}"
            raise UsageError(text, code=INVALID) from error

    def _provider(self, name: str) -> Callable[[str, str], str]:
        setting = f"config.providers.{name}.class"
        value = self._properties.get(setting, "").strip()
        provider = self._providers.get(value.rpartition(".")[2])
        if provider is None:
            reason = f"{first_word(value)} is not supported" if value else "it is missing"
            package = "org.apache.kafka.common.config.provider"
            known = ", ".join(f"{package}.{kind}" for kind in self._providers)
            text = f"{setting}: {reason}. Use one of {known}"
            raise UsageError(text, code="command-config-unsupported")
        return provider


def _probable_mistake(reference: re.Match[str], value: str) -> str:
    """Return what looks wrong with the value of a reference, without showing the value, or ""."""
    value = value.strip()
    if not value:
        return "is empty. Store the value there"
    before = reference.string[reference.start() - 1] if reference.start() else ""
    is_quoted = value[0] in QUOTES and value[0] == value[-1]
    if is_quoted and before in ("", value[0]):
        return "has quotes around its value, which Kafka reads as part of it. Remove them there"
    if before in QUOTES and before in ESCAPE.sub("", value):
        return "has a quote in its value. Put the other kind of quotes around the reference"
    return ""


def _provider_properties(path: Path) -> dict[str, str]:
    return parse_properties(_read_provider_file(path))


def _provider_text(path: Path) -> str:
    """The line break that `echo` or an editor adds at the end is not a part of the value."""
    return _read_provider_file(path).replace("\r\n", "\n").rstrip("\n")


def _read_provider_file(path: Path) -> str:
    data = read_limited(path, TEXT_LIMIT, code=INVALID)
    if b"\0" in data:
        reason = "this file is in UTF-16, or is not text. Save it as UTF-8"
        raise UsageError(f"{path}: {reason}", code=INVALID)
    try:
        return data.decode("utf-8-sig")  # Kafka reads these files as UTF-8, unlike the main one
    except UnicodeDecodeError:
        return data.decode("iso-8859-1")
