"""sasl.jaas.config is split into tokens as Kafka does it."""

import random
from collections import Counter
from pathlib import Path

import pytest

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.jaas import LoginModule, parse_jaas
from kafka_rolling_restart.settings.paths import TEXT_LIMIT
from tests.support.effort import effort

TOKEN_SEPARATORS = (" ", "\t", "\n", "\x01", " // a='\n", '/* ; " */', " / x\r")


@pytest.mark.parametrize(
    ("text", "value"),
    [
        ('M required p="a"; // prod', "a"),
        ('M required p="a"; / prod', "a"),
        ('M required p="a"; /* never closed', "a"),
        ('/* old */ M required /* p="b" */ p="a";', "a"),
        ('M required p="a" // p="b";\n;', "a"),
        ("M required p=a/* b */;", "a"),
        ('M required p="a//b/*c*/";', "a//b/*c*/"),
        ("'M' \"required\" 'p'='a';", "a"),
        ("M required p=b p=a;", "a"),
        ("M required p=1-a_$*;", "1-a_$*"),
        (r'M required p="\101\7\400\a\b\v\n\q\\\"";', 'A\x07 0\a\b\v\nq\\"'),
        ("M required p=/etc/a.keytab;", "/etc/a.keytab"),  # Kafka itself requires quotes here
    ],
)
def test_comments_quotes_and_escapes_follow_kafka(text: str, value: str) -> None:
    assert parse_jaas(text) == LoginModule("M", {"p": value})


@pytest.mark.parametrize(
    "text",
    [
        "",
        "// M required;",
        "M;",
        "M required",
        "M required;;",
        "M required; N required;",
        "M required p;",
        "M required p=;",
        "M required p=a=b;",
        'M required p="a;',
        "M required p=“a”;".encode().decode("iso-8859-1"),
    ],
)
def test_anything_but_one_complete_entry_is_rejected(text: str) -> None:
    assert parse_jaas(text) is None


@pytest.mark.parametrize("fragment", ["a", "\\", "/*", "'\\", " ", *effort([], full=['"', "a=b "])])
def test_input_as_large_as_the_file_limit_is_handled(fragment: str) -> None:
    """An unterminated entry repeats one fragment up to the file size limit.

    It is rejected (None). A parser that takes quadratic time would hang this test.
    """
    assert parse_jaas("M required " + fragment * (TEXT_LIMIT // len(fragment))) is None


def test_any_value_survives_quoting_with_comments_between_the_tokens() -> None:
    rng = random.Random(1)
    for _ in range(500):
        value = "".join(rng.choices("a7 =;/*'\"\\é", k=rng.randrange(8)))
        quote = rng.choice("'\"")
        escaped = value.replace("\\", "\\\\").replace(quote, f"\\{quote}")
        tokens = ["M", "required", "p", "=", f"{quote}{escaped}{quote}", ";"]
        text = "".join(token + rng.choice(TOKEN_SEPARATORS) for token in tokens)
        assert parse_jaas(text) == LoginModule("M", {"p": value}), text


def test_any_input_gives_credentials_or_a_usage_error_without_the_password(tmp_path: Path) -> None:
    rng = random.Random(2)
    file = tmp_path / "client.properties"
    noise = [*TOKEN_SEPARATORS, *"\"'\\=;/*\0\x9cé\ud800", "/*", "\\777", ""]
    outcomes: Counter[str] = Counter()
    for _ in range(1000):
        characters = list('PlainLoginModule required username="a" password="hunter2";')

        # Insert noise, or replace a character with noise, at one to three random positions.
        for _ in range(rng.randrange(1, 4)):
            start = rng.randrange(len(characters) + 1)
            characters[start : start + rng.randrange(2)] = rng.choice(noise)
        jaas = "".join(f"\\u{ord(character):04x}" for character in characters)
        file.write_text(
            f"security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\nsasl.jaas.config={jaas}"
        )
        try:
            login = read_client_properties(str(file)).login
        except UsageError as error:
            assert "hunter" not in str(error), characters
            assert "\n" not in str(error), characters
            outcomes["refused"] += 1
        else:
            assert login is not None, characters
            assert login.user, characters
            assert login.password.reveal(), characters
            outcomes["accepted"] += 1

    # The random inputs must exercise both outcomes.
    assert min(outcomes["accepted"], outcomes["refused"]) > 20
