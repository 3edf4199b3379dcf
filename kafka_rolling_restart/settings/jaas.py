"""The syntax of sasl.jaas.config: ``MODULE FLAG NAME=VALUE ... ;``, split into tokens as Kafka does
it with java.io.StreamTokenizer."""

import re
from dataclasses import dataclass, field

SPACE = r"\s\x00-\x20"
QUOTED = r""""(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'"""
# Read as ISO 8859-1, a typographic quote contains a character from \x81 to \x9f.
NOT_IN_WORD = rf"""{SPACE}"'=;\x81-\x9f"""
COMMENT = r"/\*.*?(?:\*/|\Z)|/[^\r\n]*"  # a single slash starts a comment too
KAFKA_TOKEN = re.compile(
    rf"[{SPACE}]+|{COMMENT}|(?P<quoted>{QUOTED})|(?P<word>[^{NOT_IN_WORD}/]+)|(?P<sign>.)",
    re.DOTALL,
)
# Unlike Kafka, we also accept slashes in unquoted values, as in keyTab=/etc/kafka.keytab.
LENIENT_TOKEN = re.compile(
    rf"[{SPACE}]+|(?P<quoted>{QUOTED})|(?P<word>[^{NOT_IN_WORD}]+)|(?P<sign>.)", re.DOTALL
)
ESCAPE = re.compile(r"\\(?:([0-3][0-7]{2}|[0-7]{1,2})|(.))", re.DOTALL)
CONTROLS = dict(zip("abfnrtv", "\a\b\f\n\r\t\v", strict=True))


@dataclass(frozen=True)
class LoginModule:
    """The class name of a login module, and its options."""

    name: str
    options: dict[str, str] = field(repr=False)


def parse_jaas(text: str) -> LoginModule | None:
    """Return the login module, or None unless the text is exactly one well-formed entry."""
    return _parse(text, KAFKA_TOKEN) or _parse(text, LENIENT_TOKEN)


def _parse(text: str, pattern: re.Pattern[str]) -> LoginModule | None:
    values = []
    kinds = []  # the kind of a token is "v" for a value, or else its character
    for token in pattern.finditer(text):
        if token["sign"]:
            if token["sign"] not in "=;":  # such as a quote that is never closed
                return None
            kinds.append(token["sign"])
        elif token.lastgroup:
            kinds.append("v")
            values.append(token["word"] or ESCAPE.sub(_unescape, token["quoted"][1:-1]))
    if not re.fullmatch("vv(?:v=v)*;", "".join(kinds)):
        return None
    module, _flag, *options = values
    return LoginModule(module, dict(zip(options[::2], options[1::2], strict=True)))


def _unescape(escape: re.Match[str]) -> str:
    octal, character = escape.groups(default="")
    return chr(int(octal, 8)) if octal else CONTROLS.get(character, character)
