"""A roll stops if a node that it restarted crashes, even if a supervisor starts the node again."""

from dataclasses import replace

import pytest

from kafka_rolling_restart.model.progress import Progress
from kafka_rolling_restart.output.items import Sheet
from kafka_rolling_restart.output.page import PageFile
from kafka_rolling_restart.output.report_file import document
from kafka_rolling_restart.roll.gate.run_checks import check_health, new_round
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import (
    KRAFT,
    BrokerBehaviour,
    Fault,
    FaultKind,
    Operator,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.simulation.world import World
from tests.support.effort import effort
from tests.support.fakes.common import no_warning
from tests.support.readers.html_report import text_of
from tests.support.samples.html_reports import sample_run
from tests.support.worlds.crashes import INTERRUPTED_AFTER_CRASH, crashing

FAILED_AGAIN = "broker-failed-again"
BY_OTHERS = "broker-restarted-by-others"
UNDER_SYSTEMD = BrokerBehaviour(restarts_on_crash=True)
UNDER_SUPERVISOR = replace(UNDER_SYSTEMD, unit_counts_restarts=False)
IN_CONTAINER = replace(UNDER_SYSTEMD, is_process_visible=False)
# A broker is back about 7 s after its stop, and the next stop follows about 25 s later.
SCHEDULE = Schedule(brokers=(UNDER_SYSTEMD,) * 4, registry=KRAFT, check_count=5)
CLUSTERS = {
    "KRaft": SCHEDULE,
    "JMXProxy": replace(SCHEDULE, registry="zookeeper"),
    "exporters, and no usable listener": replace(
        SCHEDULE, registry="zookeeper", uses_exporters=True
    ),
}


def crash(node_id, after_stop, delay_s=15.0):
    return Fault(FaultKind.CRASHES, node_id - 1, after_stop, delay_s)


def deliberate_restart(node_id, after_stop, delay_s=15.0):
    return Fault(FaultKind.RESTARTED_EXTERNALLY, node_id - 1, after_stop, delay_s)


def world_with(*faults, schedule=SCHEDULE, **changes):
    return World(replace(schedule, faults=faults, **changes))


def assert_stopped_by_crash(world, stopped_ids):
    assert world.run().exit_code == 4, world.output
    assert world.ending.code == FAILED_AGAIN
    assert world.stopped_ids == stopped_ids


# A crash under systemd


@pytest.mark.parametrize("cluster", effort(["KRaft"], full=CLUSTERS))
def test_no_stop_follows_a_crash(cluster):
    world = world_with(schedule=CLUSTERS[cluster], brokers=(crashing(75.0),) * 4)

    assert_stopped_by_crash(world, [1, 2, 3])
    assert "broker 1 (n1) crashed" in world.ending.message
    assert "journalctl -u kafka1 -t systemd" in world.ending.steps[0]
    assert "a resumed run continues even if the cause remains" in world.ending.steps[-3]
    assert world.ending.commands == ("resume 4",)


def test_crash_of_the_last_broker_fails_the_run():
    assert_stopped_by_crash(world_with(crash(4, after_stop=4)), [1, 2, 3, 4])


# Times without a health check, each with a moment in it, in seconds after a stop.
GAPS = {
    "a pause": ({"operator": Operator(pause_s=100.0)}, 50.0),
    "the canary prompt": ({"operator": Operator(canary=4, reply_delay_s=100.0)}, 50.0),
    "another node's restart": ({"post_stop": TaskBehaviour(duration_s=60.0)}, 10.0),
    "a task": ({"post_start": TaskBehaviour(duration_s=90.0)}, 60.0),
    "a check interval": ({"check_interval_s": 60.0, "check_count": 2}, 30.0),
}


@pytest.mark.parametrize("gap", effort(["a pause"], full=GAPS))
def test_crash_is_found_if_it_is_over_before_the_next_health_check(gap):
    """Broker 3 is neither among the oldest restarts, nor the last one."""
    changes, delay_s = GAPS[gap]
    world = world_with(crash(3, 4, delay_s), brokers=(UNDER_SYSTEMD,) * 5, **changes)
    assert_stopped_by_crash(world, [1, 2, 3, 4])


def test_crash_is_found_after_a_pause_that_is_too_short_for_another_health_check():
    calm = world_with(operator=Operator(pause_s=17.0), check_interval_s=10.0)
    calm.run()
    pause_begins_s = calm.stops[1].at - calm.stops[0].at - 17.0
    faults = (crash(1, after_stop=1, delay_s=pause_begins_s + 1.0),)

    assert_stopped_by_crash(World(replace(calm.schedule, faults=faults)), [1])


@pytest.mark.parametrize("login_s", effort([7.0], full=[0.0, 7.0]))
def test_crash_of_a_dedicated_controller_stops_the_roll(login_s):
    """After a slow login, the response comes too late, and is judged after the next wait."""
    # it is away too briefly to be seen
    controller = replace(UNDER_SYSTEMD, crashes_after_s=(40.0,), restart_delay_s=0.1)
    controllers = (UNDER_SYSTEMD, controller, UNDER_SYSTEMD)
    world = world_with(controllers=controllers, roles="all", controllers_first=True)
    for machine in world.machines:
        machine.login_s = login_s

    assert world.run().exit_code == 4, world.output
    assert "controller 6 (n6) crashed" in world.ending.message
    assert all(stop.at < world.stops[0].at + 70.0 for stop in world.stops)


def test_resume_command_finishes_after_crashes_in_a_batch():
    crashes_once = replace(UNDER_SYSTEMD, crashes_after_s=(30.0,))
    world = CliWorld(Schedule(brokers=(crashes_once, UNDER_SYSTEMD) * 2))

    assert world.run_cli("--max-unavailable", "2", "--check-count", "5").exit_code == 4
    assert world.stopped_batches() == [[1, 3]]
    assert "Broker 3 (n3) crashed" in world.ending.message
    assert world.run_resume_command().exit_code == 0
    assert world.stopped_batches() == [[2, 4]]


def test_broker_that_is_still_starting_after_a_crash_may_be_down():
    world = World(INTERRUPTED_AFTER_CRASH)

    assert "broker 1 (n1)" in world.run_expecting(5)
    assert world.ending.code == FAILED_AGAIN


def test_message_quotes_the_errors_in_the_log():
    world = world_with(crash(1, after_stop=1))
    error = "java.lang.OutOfMemoryError: Java heap space"
    world.machines[0]._log = lambda *_arguments: ["source journal", f"log {error}"]

    assert error in world.run_expecting(4)


# Other replacements


@pytest.mark.parametrize("cluster", effort(["JMXProxy"], full=["KRaft", "JMXProxy"]))
def test_deliberate_restarts_are_urgent_warnings(cluster):
    faults = (deliberate_restart(1, after_stop=1), deliberate_restart(1, after_stop=3))
    exit_code, output = world_with(*faults, schedule=CLUSTERS[cluster]).run_quietly()

    assert exit_code == 0, output
    assert output.count(f"[{BY_OTHERS}]") == len(output.splitlines()) == 2


@pytest.mark.parametrize(
    ("cluster", "broker"), [("KRaft", UNDER_SUPERVISOR), ("JMXProxy", IN_CONTAINER)]
)
def test_second_unexplained_replacement_on_any_node_is_a_crash(cluster, broker):
    faults = (crash(1, after_stop=1), crash(2, after_stop=3))
    world = world_with(*faults, schedule=CLUSTERS[cluster], brokers=(broker,) * 4)

    assert_stopped_by_crash(world, [1, 2, 3])
    assert "broker 2 (n2) has a new process" in world.ending.message
    (warning,) = (line for line in world.lines_with(BY_OTHERS) if " WARNING " in line)
    assert "broker 1 (n1)" in warning


@pytest.mark.parametrize("cluster", effort(["JMXProxy"], full=["KRaft", "JMXProxy"]))
def test_two_unexplained_replacements_between_two_checks_are_both_counted(cluster):
    faults = (crash(1, after_stop=1, delay_s=60.0), crash(1, after_stop=1, delay_s=120.0))
    operator = Operator(canary=1, reply_delay_s=200.0)
    world = world_with(
        *faults, schedule=CLUSTERS[cluster], brokers=(UNDER_SUPERVISOR,) * 2, operator=operator
    )
    assert_stopped_by_crash(world, [1])


@pytest.mark.parametrize(
    ("cluster", "shutdown_s", "login_s"), [("KRaft", 40.0, 0.0), ("JMXProxy", 1.0, 40.0)]
)
def test_restarts_by_the_post_start_step_never_count(cluster, shutdown_s, login_s):
    world = world_with(
        schedule=CLUSTERS[cluster],
        brokers=(replace(UNDER_SUPERVISOR, exits_after_s=shutdown_s),) * 2,
        post_start=TaskBehaviour(),
        unhealthy_time_limit_s=600.0,
    )
    for machine in world.machines:
        machine.login_s = login_s
    (task,) = world.tasks.post_start

    def request_restart(host):
        world.servers[int(host.removeprefix("n")) - 1].restart_externally()
        world.clock.sleep(1.0)  # the new process starts after the task has ended

    task.run = request_restart

    assert world.run().exit_code == 0, world.output
    assert world.output.count("probably by its post-start task or command (") == 2


def test_post_start_step_does_not_excuse_a_later_replacement():
    faults = (crash(1, after_stop=1, delay_s=60.0), crash(2, after_stop=2, delay_s=60.0))
    world = world_with(
        *faults,
        brokers=(UNDER_SUPERVISOR,) * 3,
        post_start=TaskBehaviour(),
        operator=Operator(pause_s=100.0),
    )
    assert_stopped_by_crash(world, [1, 2])


@pytest.mark.parametrize(
    "changes",
    [
        pytest.param({"faults": (Fault(FaultKind.FENCED, 0, 1, 15.0, 8.0),)}, id="fenced"),
        pytest.param({"faults": (crash(4, after_stop=1),), "plan_size": 3}, id="not restarted"),
        pytest.param(
            {"brokers": (replace(UNDER_SYSTEMD, crashes_after_s=(1.0,)),) * 3},
            id="a retry during the start",
        ),
    ],
)
def test_other_disruptions_are_not_reported(changes):
    assert World(replace(SCHEDULE, **changes)).run_quietly() == (0, "")


# The queries


def test_roll_queries_an_earlier_host_only_at_the_end_despite_a_gc_pause():
    gc_pause = Fault(FaultKind.FREEZES, 0, after_stop=2, delay_s=0.0, duration_s=8.0)
    world = world_with(gc_pause, post_stop=TaskBehaviour(duration_s=10.0))
    assert world.run().exit_code == 0

    searches = [at for at, node_id, name in world.requests if (node_id, name) == (1, "search")]
    later = [at for at in searches if at > world.stops[1].at]
    assert len(later) == 1
    assert later[0] > world.stops[-1].at


@pytest.mark.parametrize("cluster", effort(["JMXProxy"], full=["KRaft", "JMXProxy"]))
def test_host_that_does_not_respond_is_queried_again(cluster):
    outage = Fault(FaultKind.SSH_REFUSED, 0, after_stop=1, delay_s=14.0, duration_s=90.0)
    world = world_with(crash(1, after_stop=1), outage, schedule=CLUSTERS[cluster])

    assert_stopped_by_crash(world, [1, 2, 3])
    assert len(world.lines_with("process-check-failed")) == 1


def test_crash_during_a_pause_is_found_if_the_query_at_its_return_fails():
    """Only the pings see that broker 3 is away, and its host refuses SSH just as it returns."""
    outage = Fault(FaultKind.SSH_REFUSED, 2, after_stop=4, delay_s=55.0, duration_s=15.0)
    world = world_with(
        crash(3, after_stop=4, delay_s=50.0),
        outage,
        brokers=(UNDER_SYSTEMD,) * 7,
        operator=Operator(pause_s=100.0),
    )
    assert_stopped_by_crash(world, [1, 2, 3, 4])


def test_host_that_never_responds_does_not_stop_the_roll():
    outage = Fault(FaultKind.SSH_TIMES_OUT, 0, after_stop=1, delay_s=14.0, duration_s=9000.0)
    exit_code, output = world_with(crash(1, after_stop=1), outage).run_quietly()

    assert exit_code == 0
    assert output.count("[process-check-failed]") == 1


def test_new_jvm_in_the_metrics_is_reported_even_if_the_host_does_not_respond():
    outage = Fault(FaultKind.SSH_REFUSED, 0, after_stop=1, delay_s=14.0, duration_s=9000.0)
    world = world_with(crash(1, after_stop=1), outage, schedule=CLUSTERS["JMXProxy"], plan_size=2)
    exit_code, output = world.run_quietly()

    assert exit_code == 0
    assert output.count("its metrics show a new JVM") == 1


def test_crash_that_no_ping_has_seen_is_found_at_the_end(monkeypatch):
    monkeypatch.setattr("kafka_rolling_restart.roll.trouble.crashes.MAX_PINGED", 0)
    faults = (crash(1, after_stop=1, delay_s=50.0),)
    world = world_with(*faults, plan_size=2, operator=Operator(pause_s=100.0))
    world.machines[0].login_s = 7.0
    assert_stopped_by_crash(world, [1, 2])


def test_slow_login_does_not_hide_a_crash():
    world = world_with(crash(1, after_stop=1, delay_s=100.0), check_count=30)
    world.machines[0].login_s = 30.0
    assert_stopped_by_crash(world, [1])


def test_stop_has_a_fresh_health_check_after_a_slow_query_in_the_gate():
    """Broker 1 is restarted while the gate logs in to the host of broker 2."""
    world = world_with(
        deliberate_restart(1, after_stop=1, delay_s=125.0), plan_size=2, check_count=24
    )
    world.machines[1].login_s = 15.0
    world.clock.call_later(200.0, lambda: setattr(world.machines[0], "login_s", 50.0))

    assert world.run().exit_code == 0, world.output
    _, last_check_ended_at = world.stops[1].checks[-1]
    assert world.lines_with(BY_OTHERS)
    assert world.stops[1].at - last_check_ended_at < 5.0


def test_gate_repeats_its_checks_after_it_has_found_the_cluster_unhealthy():
    world = world_with(Fault(FaultKind.FENCED, 1, duration_s=8.0))
    roll = world.make_roll()
    world.clock.sleep(1.0)
    roll.watch.record_healthy_streak(world.clock.now())
    roll.watch.invalidate_health()

    assert check_health(new_round(roll, {})).outdates
    assert not check_health(new_round(roll, {})).outdates


# The views


def test_every_view_shows_the_crash_and_the_process_that_runs_now():
    world = world_with(crash(1, after_stop=1))
    items = []
    world.report_file.put = items.append
    world.run()
    progress = [item for item in items if isinstance(item, Progress)][-1]
    page = PageFile("roll.html", sample_run(), no_warning)
    for item in items:
        page.follow(item)

    assert progress.records[0].new.pid == world.servers[0].jvm.pid
    assert "crashed" in [item for item in items if isinstance(item, Sheet)][-1].table.rows[0][2]
    assert "crashed" in document(sample_run(), progress, None)["brokers"][0]["trouble"]
    assert "restarted, crashed" in text_of(page.text())


def test_canary_summary_shows_a_restart_by_others():
    operator = Operator(canary=1, confirms=None)
    world = world_with(deliberate_restart(1, after_stop=1), operator=operator)

    assert "broker 1 (n1) was restarted again" in world.run_expecting(4)
    assert world.ending.code == "canary-done"


@pytest.mark.parametrize("confirms", [False, True])
def test_crash_during_the_canary_prompt_overrules_the_answer(confirms):
    operator = Operator(canary=1, confirms=confirms, reply_delay_s=200.0)
    world = world_with(crash(1, 1, delay_s=100.0), operator=operator, pre_stop=TaskBehaviour())

    assert_stopped_by_crash(world, [1])
    assert world.tasks_done == [("pre-stop", 1)]
    assert world.roll.pace.canary == 1


def test_run_that_is_interrupted_reports_an_earlier_crash():
    world = world_with(
        crash(1, after_stop=1, delay_s=60.0),
        operator=Operator(pause_s=600.0),
        signals=(Signal(after_stop=1, delay_s=200.0),),
    )

    assert world.run().exit_code == 143
    assert len(world.lines_with(FAILED_AGAIN)) == 1
    assert world.roll.progress.records[0].new.pid == world.servers[0].jvm.pid
