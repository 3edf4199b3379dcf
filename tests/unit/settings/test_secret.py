"""Where passwords come from, and how they are kept out of all output."""

from collections.abc import Callable

import pytest

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.secret import PREFIX, Secret, Secrets, Trial

NOT_UTF_8 = "hunter2\udcff"  # os.environ represents an invalid byte as a surrogate


def echo_prompt_with(suffix: str) -> Callable[[str], str]:
    return lambda prompt: f"{prompt}{suffix}"


def test_only_reveal_exposes_a_secret() -> None:
    secret = Secret("hunter2")
    assert "hunter2" not in f"{secret!r} {secret} {[secret]}"
    assert secret.reveal() == "hunter2"


def test_passwords_are_removed_from_the_environment_or_prompted_for() -> None:
    """The environment has four of the tool's passwords, and two variables meant for tasks.

    All four are removed, even the unused ones, so that tasks cannot inherit them. Only the sudo
    password has no variable, so only it is prompted for.
    """
    task_variables = {"MY_PASSWORD": "b", f"{PREFIX}VAULT_PASSWORD": "a"}
    environ = {f"{PREFIX}SSH_PASSWORD": "a", f"{PREFIX}KEY_PASSPHRASE": "b", **task_variables}
    environ |= {f"{PREFIX}JMX_PASSWORD": NOT_UTF_8, f"{PREFIX}ZOOKEEPER_KEY_PASSPHRASE": "d"}
    secrets = Secrets(environ=environ, ask=echo_prompt_with("x"))
    assert environ == task_variables

    passwords = secrets.passwords(ask_ssh=True, ask_sudo=True)
    assert passwords.ssh.reveal() == "a"
    assert passwords.sudo.reveal() == "sudo password: x"  # the fake terminal returns its prompt + x
    assert passwords.passphrase.reveal() == "b"


def test_empty_password_variable_is_treated_as_unset() -> None:
    """CI systems pass an undefined secret as an empty variable."""
    secrets = Secrets(environ={f"{PREFIX}SUDO_PASSWORD": ""}, ask=echo_prompt_with("x"))
    assert secrets.passwords(ask_ssh=False, ask_sudo=False).sudo is None

    secrets = Secrets(environ={f"{PREFIX}JMX_PASSWORD": ""}, ask=echo_prompt_with("x"))
    assert secrets.need("JMX_PASSWORD", prompt="JMX").reveal()  # the value comes from the prompt


def test_password_accepted_by_one_host_survives_rejection_by_another() -> None:
    """Host a accepts a password, and host b then rejects it.

    The password cannot have been mistyped, so no rejection is recorded in `refused_by`.
    """
    trial = Trial()
    trial.end(host="a", is_right=True)
    trial.end(host="b", is_right=False)

    assert not trial.refused_by


def test_failed_password_prompt_is_a_usage_error() -> None:
    def closed_terminal(_prompt: str) -> str:
        raise EOFError

    for ask, expected_message in (
        (None, f"set {PREFIX}SSH_PASSWORD"),
        (closed_terminal, "failed to read"),
    ):
        with pytest.raises(UsageError, match=expected_message):
            Secrets(environ={}, ask=ask).need("SSH_PASSWORD", prompt="SSH password")


def test_non_utf_8_password_is_rejected_and_not_shown() -> None:
    def non_utf_8_terminal(_prompt: str) -> str:
        return b"hunter2\xff".decode()

    for environ, ask, expected_source in (
        ({f"{PREFIX}KEY_PASSPHRASE": NOT_UTF_8}, None, f"{PREFIX}KEY_PASSPHRASE"),
        ({}, non_utf_8_terminal, "SSH password"),
        ({}, lambda _prompt: NOT_UTF_8, "SSH password"),
    ):
        with pytest.raises(UsageError, match="the password is not valid UTF-8") as raised:
            Secrets(environ=environ, ask=ask).need("KEY_PASSPHRASE", prompt="SSH password")
        # A chained Unicode error would carry the password.
        assert raised.value.__cause__ is None
        assert raised.value.__suppress_context__
        assert expected_source in str(raised.value)
        assert "hunter2" not in f"{raised.value!r}"
