"""Where passwords come from, and that nothing shows them."""

from collections.abc import Callable

import pytest

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.secret import PREFIX, Secret, Secrets, Trial

NOT_UTF_8 = "hunter2\udcff"  # as os.environ has a byte that is not UTF-8


def asking(answer: str) -> Callable[[str], str]:
    return lambda prompt: f"{prompt}{answer}"


def test_only_reveal_exposes_a_secret() -> None:
    secret = Secret("hunter2")
    assert "hunter2" not in f"{secret!r} {secret} {[secret]}"
    assert secret.reveal() == "hunter2"


def test_passwords_are_removed_from_the_environment_or_prompted_for() -> None:
    """Tasks and their programs would inherit them, also those that nothing wants."""
    of_tasks = {"MY_PASSWORD": "b", f"{PREFIX}VAULT_PASSWORD": "a"}
    environ = {f"{PREFIX}SSH_PASSWORD": "a", f"{PREFIX}KEY_PASSPHRASE": "b", **of_tasks}
    environ |= {f"{PREFIX}JMX_PASSWORD": NOT_UTF_8, f"{PREFIX}ZOOKEEPER_KEY_PASSPHRASE": "d"}
    secrets = Secrets(environ, asking("x"))
    assert environ == of_tasks
    found = secrets.passwords(ask_ssh=True, ask_sudo=True)
    told = [one and one.reveal() for one in (found.ssh, found.sudo, found.passphrase)]
    assert told == ["a", "sudo password: x", "b"]
    # CI systems pass a secret that is not set so
    empty = Secrets({f"{PREFIX}SUDO_PASSWORD": ""}, asking("x"))
    assert empty.passwords(ask_ssh=False, ask_sudo=False).sudo is None
    assert Secrets({f"{PREFIX}JMX_PASSWORD": ""}, asking("x")).need("JMX_PASSWORD", "JMX").reveal()


def test_password_accepted_by_one_host_survives_rejection_by_another() -> None:
    trial = Trial()
    trial.end("a", is_right=True)
    trial.end("b", is_right=False)
    assert not trial.refused_by


def test_failed_password_prompt_is_a_usage_error() -> None:
    def close(_prompt: str) -> str:
        raise EOFError

    for ask, said in ((None, f"set {PREFIX}SSH_PASSWORD"), (close, "failed to read")):
        with pytest.raises(UsageError, match=said):
            Secrets({}, ask).need("SSH_PASSWORD", "SSH password")


def test_non_utf_8_password_is_rejected_and_not_shown() -> None:
    def decode(_prompt: str) -> str:
        return b"hunter2\xff".decode()

    for environ, ask, where in (
        ({f"{PREFIX}KEY_PASSPHRASE": NOT_UTF_8}, None, f"{PREFIX}KEY_PASSPHRASE"),
        ({}, decode, "SSH password"),
        ({}, lambda _prompt: NOT_UTF_8, "SSH password"),
    ):
        with pytest.raises(UsageError, match="the password is not valid UTF-8") as raised:
            Secrets(environ, ask).need("KEY_PASSPHRASE", "SSH password")
        assert raised.value.__cause__ is None and raised.value.__suppress_context__
        assert where in str(raised.value) and "hunter2" not in f"{raised.value!r}"
