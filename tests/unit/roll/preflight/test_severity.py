"""Whether a finding about the next start refuses the plan, prevents the stop, or is a warning.

`roll` runs a command line against a host whose fault is never repaired.
"""

import pytest

from kafka_rolling_restart.errors import ExitStatus, Refused
from kafka_rolling_restart.model.severity import Fault, Moment, Repairs, Severity, severity_of
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Schedule, TaskBehaviour
from tests.support.effort import effort

TASK_MODULE = """
from kafka_rolling_restart.task import {kind}
class Deploy({kind}):
    def run(self, host): pass
"""
SETTING = "check_broken Invalid value eight for configuration num.io.threads"
JVM_OPTION = "check_launch_broken Invalid maximum heap size: -Xmx400mb"
CONFIGURATION_FAULTS = {
    "setting": SETTING,
    "store": "check_listener A server\ncheck_rejection Failed to load SSL keystore",
    "missing file": "properties /etc/kafka/new.properties\nmissing yes",
    "setting and JVM option": f"{SETTING}\n{JVM_OPTION}",
}
LAUNCH_FAULTS = {
    "JVM option": JVM_OPTION,
    "environment file": "unit_broken its unit needs the environment file /a, which does not exist",
    "old Java": "check_java_too_old (class file version 61.0), only versions up to 55.0",
    "unreadable file": "properties /etc/kafka/new.properties\nuser kafka\nforbidden yes",
}
FAULTS = CONFIGURATION_FAULTS | LAUNCH_FAULTS

REFUSED = "the plan is refused"
NOT_STOPPED = "the plan warns, and the node is not stopped"
STOPPED = "the plan warns, and the node is stopped"
PRELUDE = "ExecStartPre"  # this word is not an option: the unit runs a command before Kafka
# The options of a run, and the results for a fault of the configuration and of the launch.
RESULTS = {
    "": (REFUSED, REFUSED),
    "--after-start=fix": (REFUSED, REFUSED),
    "--reboot": (REFUSED, REFUSED),
    "--start-command=/opt/start": (REFUSED, REFUSED),
    PRELUDE: (REFUSED, REFUSED),
    "--before-stop=fix": (REFUSED, NOT_STOPPED),
    "--before-stop=fix --start-command=/opt/start": (REFUSED, NOT_STOPPED),
    "--task=PreStopTask": (NOT_STOPPED, NOT_STOPPED),
    "--task=PostStartTask": (NOT_STOPPED, NOT_STOPPED),
    "--task=PreStopTask --reboot": (NOT_STOPPED, NOT_STOPPED),
    "--task=PreStopTask --start-command=/opt/start": (STOPPED, STOPPED),
    f"--task=PreStopTask {PRELUDE}": (STOPPED, STOPPED),
    "--task=PostStopTask": (STOPPED, STOPPED),
    "--while-stopped=fix": (STOPPED, STOPPED),
}
CASES = effort(
    [
        ("setting", "--before-stop=fix"),
        ("JVM option", "--before-stop=fix"),
        ("JVM option", "--while-stopped=fix"),
        ("store", "--task=PreStopTask"),
    ],
    full=[(fault, options) for fault in FAULTS for options in RESULTS],
)


@pytest.fixture(autouse=True)
def task_modules(task_directory):
    for kind in ("PreStopTask", "PostStopTask", "PostStartTask"):
        (task_directory / f"{kind}.py").write_text(TASK_MODULE.format(kind=kind))


def roll(response, options, code="configuration-broken"):
    """Restart broker 1, and return the result and the warnings that --quiet prints."""
    arguments = options.split()
    if PRELUDE in arguments:
        arguments.remove(PRELUDE)
        response += "\nprelude yes"
    world = CliWorld(Schedule(brokers=(BrokerBehaviour(),) * 3, pre_stop=TaskBehaviour()))
    world.machines[0]._configuration = lambda *_query: ["check_begun", response, "check_finished"]
    world.is_quiet = True
    limits = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")
    start = "--start-command=service kafka1 start"
    try:
        exit_code = world.run_cli("--broker-ids=1", start, *limits, *arguments).exit_code
    except Refused:
        return REFUSED, []
    lines = world.lines_with(code)
    warnings = [line for line in lines if "was not stopped" not in line]
    if world.stopped_ids:
        return STOPPED, warnings
    assert (exit_code, world.ending.code) == (ExitStatus.ENDED_EARLY, "configuration-broken")
    return NOT_STOPPED, warnings


@pytest.mark.parametrize(("fault", "options"), CASES)
def test_result_depends_on_what_may_repair_the_fault(fault, options):
    for_configuration, for_launch = RESULTS[options]

    result, warnings = roll(FAULTS[fault], options)

    assert result == (for_launch if fault in LAUNCH_FAULTS else for_configuration)
    # A node that is stopped gets a warning in the plan, and another one before its stop.
    assert len(warnings) == {REFUSED: 0, NOT_STOPPED: 1, STOPPED: 2}[result]


FULL_TMP = "compression full /tmp"


@pytest.mark.parametrize("options", effort(["", "--before-stop=fix", "--reboot"], full=[*RESULTS]))
def test_full_tmp_is_judged_like_the_launch_but_a_reboot_may_empty_it(options):
    _, for_launch = RESULTS[options]

    result, warnings = roll(FULL_TMP, options)

    assert result == (STOPPED if "--reboot" in options else for_launch)
    assert len(warnings) == {REFUSED: 0, NOT_STOPPED: 1, STOPPED: 2}[result]
    for warning in warnings:
        assert "no room in /tmp" in warning
        assert "--watch-clients" in warning
        assert "fail to start" not in warning


def test_reboot_that_may_empty_tmp_excuses_no_other_fault():
    assert roll(f"{FULL_TMP}\n{JVM_OPTION}", "--reboot") == (REFUSED, [])


@pytest.mark.parametrize(
    ("finding", "code", "count"),
    [
        ("noexec /tmp", "configuration-broken", 1),
        ("failed", "configuration-unchecked", 2),  # in the plan, and before the stop
        ("hidden", "configuration-unchecked", 0),  # a standing limit is only a note
    ],
)
def test_tmp_that_is_not_known_to_be_full_prevents_no_stop(finding, code, count):
    result, warnings = roll(f"compression {finding}", "", code)

    assert (result, len(warnings)) == (STOPPED, count)


STALE_CASES = [
    (JVM_OPTION, "--reboot", STOPPED),
    (SETTING, "--reboot", REFUSED),
    (JVM_OPTION, "", REFUSED),
    (JVM_OPTION, "--before-stop=fix", NOT_STOPPED),
    (JVM_OPTION, "--task=PreStopTask", NOT_STOPPED),
]


@pytest.mark.parametrize(
    ("fault", "options", "expected"), effort(STALE_CASES[:2], full=STALE_CASES)
)
def test_reboot_may_repair_only_the_launch_of_a_stale_unit(fault, options, expected):
    result, warnings = roll(f"{fault}\nNeedDaemonReload yes", options)

    assert result == expected
    assert all("its unit has changed on disk" in warning for warning in warnings)


@pytest.mark.parametrize(
    ("fault", "repairing_steps"),
    [
        (Fault.STALE_UNIT, {"task", "reboot"}),
        (Fault.DELETED_CONTAINER, {"task", "reboot"}),
        (Fault.DEPENDENT_NODE, {"task", "start"}),
    ],
)
def test_fault_that_only_the_plan_checks_is_refused_unless_a_step_may_repair_it(
    fault, repairing_steps
):
    for step in ("before_stop", "task", "start", "reboot"):
        expected = Severity.WARNING if step in repairing_steps else Severity.REFUSAL
        assert severity_of(fault, Moment.PLAN, Repairs(**{step: True})) is expected, step
