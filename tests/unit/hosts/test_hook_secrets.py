"""A secret in a hook's command line or in its output stays out of messages."""

import pytest

from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.model.broker import SHOWN, CommandResult
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.shell import FakeShell

HOOK = "/opt/get-token --token sesame"
NOT_ROOT = {"id -u\n": (0, "1000"), "sudo -n -k -v": (0, "")}
SUDO_CHECK = f"sudo -n -l {HOOK}"
NOT_FOUND = "sudo: /opt/get-token: command not found"


@pytest.mark.parametrize(
    ("hook", "responses", "expected_code"),
    [
        (HOOK, {}, "command-not-found"),
        (HOOK, {**NOT_ROOT, SUDO_CHECK: (1, NOT_FOUND)}, "command-not-found"),
        (HOOK, {**NOT_ROOT, SUDO_CHECK: (1, f"may not execute '{HOOK}'")}, "command-not-allowed"),
        (HOOK, {**NOT_ROOT, SUDO_CHECK: (0, HOOK)}, "sudo-listing-unclear"),
        ("/opt/get-token --token 'open sesame' && true", NOT_ROOT, "command-not-allowed"),
    ],
)
def test_preflight_problems_mask_the_command(
    hook: str, responses: dict[str, tuple[int, str]], expected_code: str
) -> None:
    """Every hook runs /opt/get-token with a --token value that contains "sesame"."""
    commands = ("service kafka stop", "service kafka start")
    host = Host(FakeShell(responses), *commands, while_stopped={"--before-stop": hook})
    problems = host.preflight(jvm=None).problems
    assert [problem.code for problem in problems if "get-token" in problem.text] == [expected_code]

    output = CapturedOutput()
    report = Report(output)
    for problem in problems:
        report.error(problem.text, code=problem.code)
    assert "get-token" in "".join(output.lines)
    assert "sesame" not in "".join(output.lines)


def test_output_is_masked_before_it_is_truncated() -> None:
    padding = "x" * (SHOWN - 10)  # truncation alone would drop `password=` and keep the secret
    result = CommandResult(
        "hook", status=1, answer="", seconds=0.1, stderr=f"password=open-sesame {padding}"
    )
    assert "sesame" not in str(result)
