"""Malformed stop and start commands are rejected while the options are parsed."""

import argparse

import pytest

from kafka_rolling_restart.cli.values import node_command


@pytest.mark.parametrize(
    ("command", "expected_error"),
    [
        ("service kafka\u00a0start", "has NO-BREAK SPACE (U+00A0) at position 14"),
        (
            "\u201cservice kafka start\u201d",
            "has LEFT DOUBLE QUOTATION MARK (U+201C) at position 1",
        ),
        ("systemctl start \u2013\u2013wait kafka", "has EN DASH (U+2013) at position 17"),
        ("\ufeffservice kafka start", "has ZERO WIDTH NO-BREAK SPACE (U+FEFF) at position 1"),
        ("service\u200b kafka start", "has ZERO WIDTH SPACE (U+200B) at position 8"),
        ("service kafka \x1b[0mstart", "has a control character (U+001B) at position 15"),
        ("'service kafka start'", "is quoted twice"),
        ('"/usr/sbin/service kafka start"', "is quoted twice"),
        ("service kafka start'", "has an unclosed quote"),
    ],
)
def test_pasted_typography_and_bad_quoting_are_rejected(command: str, expected_error: str) -> None:
    with pytest.raises(argparse.ArgumentTypeError) as raised:
        node_command(command)
    assert expected_error in str(raised.value)


@pytest.mark.parametrize(
    "command",
    [
        "service kafka start",
        "/opt/cafe\u0301/\u540d\u524d/run.sh\tstart",
        "'/opt/my kafka/start'",
        "sh -c 'service kafka start; sleep 1'",
        "start-kafka # don't ask",
    ],
)
def test_valid_shell_command_is_accepted_unchanged(command: str) -> None:
    assert node_command(command) == command
