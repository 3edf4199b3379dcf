"""Makes text safe to show: without control characters and secrets, and not too long."""

import codecs
import re
import shlex
import traceback
from collections.abc import Iterable, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any

CUT = "..."
NOT_UTF_8 = "\ufffd"
MASK = "***"
# a challenge of SASL is the hash of a secret
NAME = (
    r"pass(?:word|wd|phrase)?|secret|token|auth(?:orization)?(?!:\d{2,5}\b)|credentials?|challenge"
)
LIKELY_NAME = (
    # NOPASSWD is a tag in sudoers, and ssl.client.auth is a setting of Kafka
    rf"(?<!\bno)(?<!ssl[.]client[.])(?:{NAME})"
    r"|(?:api|access|routing|integration|secret)[-_.]?key(?:_base)?|_pwd|oauth2-bearer"
    r"|[?&](?:sig|(?:x-amz-|x-goog-)?signature)(?==)"  # of a signed URL
    r"|_key(?==[^/~.])"  # unless the value is a path
    r"""|\buser_[\w.@-]{1,64}(?=\s*=\s*\\*['"])"""  # JAAS lists the passwords of PLAIN like this
)
SCHEME = r"(?:Basic|Bearer|Digest)\s+"
# --no-ask-password of systemctl has no value, and sasl and digest are no secrets
SECRET_OPTION = r"(?<![\w-])(?!--no-)--?[\w-]{{0,40}}?(?:{})\s+(?![\s-]|(?:sasl|digest)\b)"
# Our messages mention such options, which take no secret.
NOT_OUR_OPTION = r"(?!--ask-|--\w+-auth\s)"
CONTINUATION = r"\\(?:\\\\n|\s)\s*"  # a backslash at the end of a line, also as `repr` shows it
# what follows the name of a listener, as in OAUTH://kafka1:9092 and OAUTH:SASL_SSL
AFTER_LISTENER = r"(?<=:)(?://|(?-i:(?:SASL_)?(?:SSL|PLAINTEXT))\b)"
# The value is masked already, is a placeholder of ours, or belongs to a listener.
NO_SECRET = (
    rf'{re.escape(MASK)}|(?-i:"PASSWORD"|"CLIENTSECRET")|\((?:hidden|not set)\)|{AFTER_LISTENER}'
)
# how a single quote is written within single quotes, as in the argument of `sh -c`
INNER_QUOTE = "'\"'\"'"
QUOTED_VALUE = rf"""{INNER_QUOTE}[^']*(?:{INNER_QUOTE})?|b?'(?:[^'\\]|\\.)*'|b?"(?:[^"\\]|\\.)*\""""
VALUE = "|".join(
    (
        QUOTED_VALUE,
        r'(?P<escape>\\{1,7})".*?(?:(?<!\\)(?P=escape)"|$)',  # JSON within a string
        r"""['"][^\s`][^\n]*""",  # the quote is not closed
        # It may continue on the next line. Punctuation at its end belongs to the text around it.
        rf"""(?:{CONTINUATION}|[^\s'"]|['"](?=\w))+(?<![,;)`])""",
    )
)


def _secret_after(prefix: str) -> re.Pattern[str]:
    """Return the pattern for a secret that is not masked yet. Its first group is the prefix."""
    return re.compile(rf"(?is)({prefix})(?!{NO_SECRET})(?:{SCHEME})?(?:{VALUE})")


WORD = r"""(?:'[^'\n]*'|"[^"\n]*"|['"]?[^\s'"])+"""  # of a shell command
# up to the next word, also in a Python list or on the next line
NEXT_WORD = rf"""(?:['"],)?\s*(?:{CONTINUATION})?"""
OPTION = r"""(?<![^\s'"])"""  # the start of an option
PASSWORD_OF_SSHPASS = re.compile(
    rf"(\bsshpass(?:['\"],)?\s+['\"]?-p{NEXT_WORD})(?!{NO_SECRET}){WORD}"
)
# Programs, and their options that take a password. A single pattern for both would take quadratic
# time.
LOGINS = {
    re.compile(r"\bcurl\b"): re.compile(
        rf"{OPTION}(-[a-zA-Z0-9#]{{0,20}}?[uU]{NEXT_WORD}|--(?:proxy-)?user(?:['\"],)?[\s=]+"
        rf"(?:{CONTINUATION})?)"
        rf"""(?!{NO_SECRET})(?=['"\\]*[^\s'":]+['"]?:){WORD}"""
    ),
    re.compile(r"""\b(?:mysql|mariadb)[\w-]*(?=['"\s])"""): re.compile(
        rf"{OPTION}(-p)(?!{NO_SECRET}){WORD}"
    ),
}
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")
# what `quoted` makes of a value with control characters, and one escape sequence in that
PRINTF_QUOTED = re.compile(r"""\"\$\(printf %b '((?:[^']|'"'"')*)'\)\"""")
PRINTF_ESCAPE = re.compile(r"\\([\\nt]|0[0-7]{3})")
SECRET_IN_ADDRESS = re.compile(r"://[^/\s]+@")
IN_BACKTICKS = re.compile(r"`([^`]*)`")
IN_QUOTES = re.compile(r"""(?s)(?<!\w)['"].*['"]""")  # to the last quote, as quotes may be nested
CERTAIN_SECRET = re.compile(
    rf"""(?i)(?:(?<!ssl[.]client[.])(?:{NAME})['"]?\s*[=:]\s*|{SECRET_OPTION.format(NAME)})"""
    rf"""(?!{AFTER_LISTENER})(?:{QUOTED_VALUE}|[^\s,;)'"])|{SECRET_IN_ADDRESS.pattern}"""
)
SECRETS_IN_PROSE = (
    _secret_after(rf"""(?:{LIKELY_NAME})[\\'"]{{0,8}}\s*=\s*"""),
    _secret_after(NOT_OUR_OPTION + SECRET_OPTION.format(LIKELY_NAME)),
    PASSWORD_OF_SSHPASS,
    # the path of a chat webhook is its credential
    re.compile(r"(https://(?:hooks\.slack\.com|[\w.-]{1,80}\.webhook\.office\.com)/)[\w/@.-]+"),
)
SECRETS_OUTSIDE_PROSE = (
    _secret_after(SECRET_OPTION.format(LIKELY_NAME)),
    # a scheme of one service, such as `Authorization: GenieKey ...`
    re.compile(r"""(?i)(\bauthorization:\s*)[\w-]+\s[^'"\n]+"""),
    # the value may be a block of YAML
    _secret_after(rf"""(?:{LIKELY_NAME})[\\'"]{{0,8}}\s*:\s*(?:[|>]-?\n\s*)?"""),
)


def printable(text: str) -> str:
    """Return a text with a question mark in place of each character that a terminal acts on, or
    that reverses or hides others. Line ends stay."""
    if text.isprintable():
        return text
    text = text.replace("\t", " ")
    return "".join(char if char.isprintable() or char == "\n" else "?" for char in text)


def one_line(text: str) -> str:
    """Return a `printable` text with blanks in place of its line ends."""
    return printable(" ".join(text.splitlines()))


def shorten(text: str, most: int = 500) -> str:
    """Return a text from outside as one line of at most ``most`` characters. If it may contain a
    secret, use `excerpt`."""
    text = one_line(text)
    return text if len(text) <= most else text[: max(most - len(CUT), 0)] + CUT


def decoded(data: bytes) -> str:
    """Return the text of a file in UTF-8 or UTF-16, with `NOT_UTF_8` for wrong bytes."""
    is_utf_16 = data.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE))
    return data.decode("utf-16" if is_utf_16 else "utf-8-sig", "replace")


def quoted(value: str) -> str:
    """Quote a value for a shell, on one line: line ends and control characters are escaped."""
    if not CONTROL.search(value):
        return shlex.quote(value)
    escaped = value.replace("\\", r"\\").replace("\n", r"\n").replace("\t", r"\t")
    escaped = CONTROL.sub(lambda match: f"\\0{ord(match[0]):03o}", escaped)
    return f'"$(printf %b {shlex.quote(escaped)})"'


def command_on_one_line(command: str) -> str:
    return f"sh -c {quoted(command)}" if CONTROL.search(command) else command


def sentence(text: str) -> str:
    return text if text.endswith((".", "?", "!")) else f"{text}."


def with_code(text: str, code: str) -> str:
    """Return a text with its code in brackets at the end, where it may be already."""
    if not code or text.endswith(f" [{code}]"):
        return text
    return f"{text} [{code}]"


def duration(seconds: float) -> str:
    """Return a duration as text: ``41 s``, ``12 min 41 s``, ``3 h 05 min`` or ``4 d 2 h``."""
    whole = round(seconds)
    if whole < 60:
        return f"{whole} s"
    if whole < 3600:
        return f"{whole // 60} min {whole % 60:02} s"
    if whole < 86400:
        return f"{whole // 3600} h {whole % 3600 // 60:02} min"
    return f"{whole // 86400} d {whole % 86400 // 3600} h"


def roughly(seconds: float) -> str:
    """Return an estimate as `duration` does, but without seconds if it is a minute or more."""
    return f"{round(seconds / 60)} min" if 59.5 <= seconds < 3570 else duration(seconds)


def utc_text(moment: datetime) -> str:
    return f"{moment:%Y-%m-%d %H:%M} UTC"


def masked(text: str) -> str:
    """Return a text in which everything that looks like a secret is masked: ``password=...``,
    ``--token ...``, ``://user:password@host``."""
    text = PRINTF_QUOTED.sub(_masked_printf, text)
    for pattern in SECRETS_OUTSIDE_PROSE:
        text = pattern.sub(rf"\1{MASK}", text)
    return _masked_prose(text)


def _masked_printf(match: re.Match[str]) -> str:
    """Mask the original of a `quoted` value, and quote it again. An escaped line end or tab no
    longer separates two words, so it would hide a secret from the patterns."""

    def unescaped(escape: re.Match[str]) -> str:
        named = {"\\": "\\", "n": "\n", "t": "\t"}
        return named.get(escape[1]) or chr(int(escape[1], 8))

    original = PRINTF_ESCAPE.sub(unescaped, match[1].replace(INNER_QUOTE, "'"))
    safe = masked(original)
    return match[0] if safe == original else quoted(safe)


def _masked_prose(text: str) -> str:
    for pattern in SECRETS_IN_PROSE:
        text = pattern.sub(rf"\1{MASK}", text)
    for program, login in LOGINS.items():
        if match := program.search(text):
            text = text[: match.end()] + login.sub(rf"\1{MASK}", text[match.end() :])
    return SECRET_IN_ADDRESS.sub(f"://{MASK}@", text)


@lru_cache(maxsize=16_384)  # the report and the live view repeat their texts in every update
def masked_message(message: str) -> str:
    """Return a message of ours with its secrets masked. Every output calls this or `masked`, so the
    code that builds a message masks only what it shortens or escapes.

    A colon marks a secret only within backticks or quotes: `masked` would hide the reason in "sudo
    rejected the password: REASON".
    """
    message = PRINTF_QUOTED.sub(_masked_printf, message)
    message = IN_BACKTICKS.sub(lambda command: f"`{masked(command[1])}`", message)
    message = IN_QUOTES.sub(lambda quotation: masked(quotation[0]), message)
    return _masked_prose(message)


def masked_document(document: Mapping[str, Any]) -> dict[str, Any]:
    """Return a JSON document with `masked_message` applied to every text in it."""
    return {name: _masked_value(value) for name, value in document.items()}


def _masked_value(value: object) -> object:
    if isinstance(value, dict):
        return masked_document(value)
    if isinstance(value, list):
        return [_masked_value(item) for item in value]
    return masked_message(value) if isinstance(value, str) else value


def excerpt(text: str, most: int = 500, secrets: Iterable[str] = ()) -> str:
    """Return the start of a text as one masked line of at most ``most`` characters. ``secrets`` are
    known values, which are masked wherever they appear, also URL-encoded.

    Masking comes first, because a secret that has lost its name or a quote is not recognized.
    """
    for secret in sorted(filter(None, secrets), key=len, reverse=True):
        text = re.sub("".join(map(_plain_or_url_encoded, secret)), MASK, text)
    return shorten(masked(text), most)


def _plain_or_url_encoded(character: str) -> str:
    """Return a pattern for a character. URL encoders differ in which characters they escape."""
    escaped = "".join(f"%{byte:02x}" for byte in character.encode("utf-8", "replace"))
    plain = "[ +]" if character == " " else re.escape(character)
    return f"(?:(?i:{escaped})|{plain})"


def has_secret(text: str) -> bool:
    """Return whether a text certainly contains a secret. `masked` also hides possible secrets."""
    return CERTAIN_SECRET.search(text) is not None


def describe(error: BaseException) -> str:
    message = excerpt(str(error))
    name = type(error).__name__
    return f"{name}: {message}" if message else name


def describe_all(error: BaseException) -> str:
    """Return the traceback of an exception and its causes, with secrets in messages masked."""
    parts = []
    for part in traceback.format_exception(error):
        if part.startswith("  "):  # a stack frame, not a message
            parts.append(part)
        else:
            parts.append(f"{one_line(masked(part.strip()))}\n")
    return "".join(parts)
