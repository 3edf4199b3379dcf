"""``--help TERM`` searches the entries that do not fit on the first screen of the help."""

from __future__ import annotations

import pytest

from kafka_rolling_restart.cli.arguments import parse


def search_help(search_term: str, capsys: pytest.CaptureFixture[str]) -> str:
    with pytest.raises(SystemExit) as raised:
        parse(["--help", search_term])
    assert raised.value.code == 0
    return capsys.readouterr().out


@pytest.mark.parametrize(
    ("search_term", "expected_entries"),
    [
        ("metrics", ["--jolokia-port, --prometheus-port PORT", "--metrics {"]),
        ("ssh", ["--ssh-user USER", "SSH_AUTH_SOCK"]),
        ("TLS", ["--command-config FILE", "--jmxproxy-ca, ", "--zookeeper-tls"]),
        ("password", ["--ask-sudo-password", "KAFKA_ROLLING_RESTART_SSH_PASSWORD"]),
        ("jump host", ["--ssh-config FILE"]),
        ("resume", ["the last line is the command to run next"]),
        ("canary", ["--canary N"]),
        ("signals", ["A second signal"]),
    ],
)
def test_help_search_finds_all_matching_entries(
    capsys: pytest.CaptureFixture[str], search_term: str, expected_entries: list[str]
) -> None:
    text = search_help(search_term, capsys)
    assert [entry for entry in expected_entries if entry not in text] == []
    # The first screen of the help, which contains these two strings, is not printed.
    assert "--help-all" not in text
    assert "examples:" not in text


def test_help_search_omits_unrelated_entries(capsys: pytest.CaptureFixture[str]) -> None:
    assert len(search_help("canary", capsys).splitlines()) < 20
    # The term must not match in the middle of a word.
    assert "brackets" not in search_help("rack", capsys)


def test_help_search_without_a_match_is_an_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as raised:
        parse(["--help", "xyzzy"])
    assert raised.value.code == 2
    assert "no help matches 'xyzzy'" in capsys.readouterr().err
