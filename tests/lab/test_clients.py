"""--watch-clients on a real cluster, with Java clients on a listener that the tool does not use."""

import re
import shlex
import time
from collections.abc import Iterator

import pytest

from .cache import on_labs
from .kraft import KraftLab
from .mixed_traffic import misconfigured, mixed_traffic, other_sasl_mechanism, secure_connection
from .terminal import Terminal

pytestmark = [on_labs("kraft_lab", {"combined": True}), pytest.mark.usefixtures("applications")]

ROLL = ("--cluster-type", "lab", "--check-count", "6")
STALLED = "clients-stalled"
UNHEALTHY = 4
ROLL_TIMEOUT = 600.0  # s
WARNING_WITHIN = 60.0  # s after the election, at the default --check-interval


@pytest.fixture
def applications(kraft_lab: KraftLab) -> Iterator[None]:
    with mixed_traffic(kraft_lab, secure_connection(kraft_lab)):
        yield


def test_trial_from_the_prompt_finishes_a_good_roll(kraft_lab: KraftLab) -> None:
    arguments = (*ROLL, "--check-interval", "5", "--while-stopped", "true")
    terminal = Terminal(arguments, {**kraft_lab.env, "TERM": "xterm"})
    try:
        terminal.wait_for("answer c.", ROLL_TIMEOUT)
        terminal.wait_for("[y/N]", ROLL_TIMEOUT)
        terminal.type("c\n")
        terminal.wait_for("Restart the other", ROLL_TIMEOUT)
        assert len(kraft_lab.observer.new_jvms()) == 1
        terminal.type("y\n")
        status = terminal.finish(ROLL_TIMEOUT)
    finally:
        terminal.kill()
    said = " ".join(terminal.raw.decode().split())
    assert status == 0 and STALLED not in said, said
    # The third topic has a slow producer without keys, so its traffic is not always steady.
    assert re.search("watching writes to [23] topics", said), said
    assert kraft_lab.observer.new_jvms() == [1, 2, 3]


def test_lockout_stays_at_one_broker_until_it_is_fixed(kraft_lab: KraftLab) -> None:
    mistakes = {host: other_sasl_mechanism(host) for host in kraft_lab.hosts}
    unattended = (*ROLL, "--no-confirm", "--unhealthy-time-limit", "45")
    with misconfigured(kraft_lab, mistakes):
        run = kraft_lab.launch(*unattended, "--watch-clients")
        run.wait_for("partitions again", ROLL_TIMEOUT)
        elected_at = time.monotonic()
        run.wait_for(f"[{STALLED}]", ROLL_TIMEOUT)
        warned_after_s = time.monotonic() - elected_at
        first = run.finish(ROLL_TIMEOUT)
        assert (first.exit_code, first.code) == (UNHEALTHY, STALLED), first.output
        assert warned_after_s <= WARNING_WITHIN, first.output
        (stalled,) = kraft_lab.observer.new_jvms()

        second = kraft_lab.run(*unattended, "--check-interval", "1", timeout=ROLL_TIMEOUT)
        assert (second.exit_code, second.code) == (UNHEALTHY, STALLED), second.output
        assert kraft_lab.observer.new_jvms() == [stalled], second.output

    # The files are correct again, and the broker was stopped and started, as the guide says.
    resume = shlex.split(first.commands[-1])
    resume = resume[resume.index("-t") :]
    finished = kraft_lab.run(*resume, "--check-interval", "1", timeout=ROLL_TIMEOUT)
    assert finished.exit_code == 0 and "has resumed" in finished.output, finished.output
    assert kraft_lab.observer.new_jvms() == [1, 2, 3]
