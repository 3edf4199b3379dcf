"""Why a node has another process than the one that came back."""

import pytest

from kafka_rolling_restart.model.host_process import HostProcess, UnitRun
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.rules.replacement import Cause, find_cause

NO_RESPONSE = HostProcess(Presence.UNKNOWN)


def process(invocation="", restarts=None, boot="first"):
    run = UnitRun("kafka.service", invocation, age_s=1.0) if invocation else None
    return HostProcess(Presence.PRESENT, restarts=restarts, run=run, machine=(boot, "pid:[1]"))


CASES = {
    "systemd restarted it": (process("a", 0), process("b", 1), Cause.CRASH),
    "after a restart that reset the count": (process("a", 2), process("c", 1), Cause.CRASH),
    "its host had not responded before": (NO_RESPONSE, process("b", 1), Cause.CRASH),
    "systemctl restart": (process("a", 2), process("b", 0), Cause.UNIT_RESTART),
    "within one run of its unit": (process("a", 1), process("a", 1), Cause.UNKNOWN),
    "systemd 219": (process("a"), process("b"), Cause.UNKNOWN),
    "no unit": (process(), process(), Cause.UNKNOWN),
    "a reboot": (process("a", 0), process("b", 0, boot="second"), Cause.UNKNOWN),
}


@pytest.mark.parametrize(("before", "now", "cause"), CASES.values(), ids=CASES)
def test_cause_of_a_replacement(before, now, cause):
    assert find_cause(before, now, follows_post_start=False) is cause
    excused = Cause.CRASH if cause is Cause.CRASH else Cause.POST_START_STEP
    assert find_cause(before, now, follows_post_start=True) is excused
