"""--help is one screen; --help WORD finds the rest."""

from __future__ import annotations

import pytest

from kafka_rolling_restart.cli.arguments import parse


def help_about(word: str, capsys: pytest.CaptureFixture[str]) -> str:
    with pytest.raises(SystemExit) as end:
        parse(["--help", word])
    assert end.value.code == 0
    return capsys.readouterr().out


def test_help_search_finds_all_matching_entries(capsys: pytest.CaptureFixture[str]) -> None:
    for word, found in {
        "metrics": ["--jolokia-port, --prometheus-port PORT", "--metrics {"],
        "ssh": ["--ssh-user USER", "SSH_AUTH_SOCK"],
        "TLS": ["--command-config FILE", "--jmxproxy-ca, ", "--zookeeper-tls"],
        "password": ["--ask-sudo-password", "KAFKA_ROLLING_RESTART_SSH_PASSWORD"],
        "jump host": ["--ssh-config FILE"],
        "resume": ["the last line is the command to run next"],
        "canary": ["--canary N"],
        "signals": ["A second signal"],
    }.items():
        text = help_about(word, capsys)
        assert [part for part in found if part not in text] == []
        assert "--help-all" not in text and "examples:" not in text


def test_help_search_omits_unrelated_entries(capsys: pytest.CaptureFixture[str]) -> None:
    assert len(help_about("canary", capsys).splitlines()) < 20
    assert "brackets" not in help_about("rack", capsys)


def test_help_search_without_a_match_is_an_error(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as end:
        parse(["--help", "xyzzy"])
    assert end.value.code == 2
    assert "no help matches 'xyzzy'" in capsys.readouterr().err
