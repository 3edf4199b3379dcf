"""Which nodes a plan selects, which problems it finds, and how it is printed."""

from collections.abc import Callable, Mapping
from contextlib import nullcontext
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.errors import Refused, UsageError
from kafka_rolling_restart.hosts.base import Readiness
from kafka_rolling_restart.hosts.facts import query_script
from kafka_rolling_restart.hosts.host import Host
from kafka_rolling_restart.hosts.host_factory import for_node
from kafka_rolling_restart.hosts.ssh.config import SshOptions
from kafka_rolling_restart.model.broker import (
    UNKNOWN_CONTROLLER,
    Broker,
    Jvm,
    MetricsReading,
    ranges,
)
from kafka_rolling_restart.model.cluster_state import Quorum, QuorumReplica
from kafka_rolling_restart.model.host_process import HostProcess
from kafka_rolling_restart.model.membership import Presence
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.output.tables import pieces
from kafka_rolling_restart.roll import plan as plans
from kafka_rolling_restart.roll.plan import choose_nodes, require_own_commands
from kafka_rolling_restart.roll.preflight.findings import (
    Finding,
    _make_finding,
    _same_jvms,
    list_problems,
    make_findings,
    plan_rows,
)
from kafka_rolling_restart.roll.preflight.preflight import describe_success
from kafka_rolling_restart.settings.run import ClusterConfig, HealthRule, RunSettings
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import Fault, FaultKind, Schedule
from tests.support.fakes.common import HEALTHY_METRICS
from tests.support.fakes.shell import FakeShell
from tests.support.worlds.schedules import HEALTHY_BROKER

BROKERS = {1: Broker(1, "n1", is_controller=True), 2: Broker(2, "n2"), 5: Broker(5, "n5")}
CONTROLLERS = [
    Broker(node_id, f"n{node_id}", is_broker=False, is_controller=True)
    for node_id in (101, 102, 103)
]
THOUSAND_BROKERS = {number: Broker(number, f"n{number}") for number in range(1, 1001)}


def chosen_ids(controller: int | None, **settings: Any) -> list[int]:
    nodes = {node.id: node for node in [*BROKERS.values(), *CONTROLLERS]}
    run_settings = RunSettings(stop_command="stop", start_command="start", **settings)
    return [node.id for node in choose_nodes(nodes, run_settings, controller=controller)]


@pytest.mark.parametrize(
    ("settings", "ids"),
    [
        ({}, [1, 2, 5]),
        ({"skip": 1}, [2, 5]),
        ({"skip": 3}, []),
        ({"broker_ids": [5, 1]}, [5, 1]),
        ({"broker_ids": [5, 2, 1], "exclude": [2]}, [5, 1]),
        # The active controller goes last, and --skip applies to that order.
        ({"active_controller_for_last": True}, [2, 5, 1]),
        ({"active_controller_for_last": True, "skip": 2}, [1]),
        ({"active_controller_for_last": True, "broker_ids": [1, 5]}, [5, 1]),
        ({"roles": "controllers"}, [101, 102, 103]),
        ({"roles": "all"}, [1, 2, 5, 101, 102, 103]),
    ],
)
def test_options_select_and_order_the_nodes(settings, ids) -> None:
    """The cluster has brokers 1, 2 and 5, and dedicated controllers 101 to 103."""
    assert chosen_ids(controller=1, **settings) == ids, settings


@pytest.mark.parametrize(
    ("settings", "error", "expected_text"),
    [
        ({"skip": 4}, UsageError, "--skip 4 is too many"),
        ({"broker_ids": [3]}, UsageError, "--broker-ids: 3 is not registered. Registered: 1, 2, 5"),
        ({"broker_ids": [3]}, UsageError, "wait if it is recovering its logs"),
        ({"broker_ids": [1, 101]}, UsageError, "--roles excludes controller 101. Use --roles"),
        ({"exclude": [3]}, UsageError, "--exclude: 3 is not registered"),
        ({"active_controller_for_last": True}, Refused, "no active controller right now"),
    ],
)
def test_invalid_node_selection_is_rejected(settings, error, expected_text) -> None:
    """The cluster has brokers 1, 2 and 5, and dedicated controllers 101 to 103."""
    with pytest.raises(error, match=expected_text):
        chosen_ids(controller=None, **settings)


@pytest.mark.parametrize(
    ("controller", "expected_text"),
    [(1, "no dedicated controller"), (UNKNOWN_CONTROLLER, "is migrating")],
)
def test_cluster_without_dedicated_controllers_has_none_to_restart(
    controller, expected_text
) -> None:
    """The operator passes --roles controllers, but the cluster reports only brokers.

    If the id of the active controller is unknown, the cluster is migrating to KRaft, and does not
    report its controllers yet.
    """
    with pytest.raises(Refused, match=expected_text):
        choose_nodes(
            BROKERS,
            RunSettings(stop_command="stop", start_command="start", roles="controllers"),
            controller=controller,
        )


def test_node_whose_host_is_not_known_is_refused_only_if_it_was_chosen() -> None:
    # Kafka before 3.9 does not report the hosts of its controllers.
    nodes = {1: BROKERS[1], 101: replace(CONTROLLERS[0], host="")}
    assert choose_nodes(
        nodes, RunSettings(stop_command="stop", start_command="start"), controller=101
    ) == [BROKERS[1]]
    with pytest.raises(Refused, match="does not report the host of controller 101"):
        choose_nodes(
            nodes,
            RunSettings(stop_command="stop", start_command="start", roles="all"),
            controller=101,
        )


@pytest.mark.parametrize(
    ("hosts", "stop_command", "start_command", "ssh_host", "is_refused"),
    [
        (["n1", "n1"], "stop", "start", "{host}", True),
        (["n1", "n1"], "stop", "start-{id}", "{host}", True),
        (["n1", "n1"], "stop-{id}", "start", "{host}", True),
        (["n1", "n1"], "stop-{id}", "start-{id}", "{host}", False),
        (["n1", "n1"], "toggle", "toggle", "{host}", True),
        (["n1", "n2"], "toggle", "toggle", "{host}", False),
        (["n1", "n1"], "stop", "start", "container-{id}", False),
        (["n1", "n2"], "stop", "start", "{host}", False),
    ],
)
def test_nodes_that_share_a_host_need_distinct_commands(
    hosts, stop_command, start_command, ssh_host, is_refused
) -> None:
    nodes = [Broker(node_id, host) for node_id, host in enumerate(hosts, 1)]
    refusal = pytest.raises(Refused, match="broker 1 and broker 2 on n1")
    with refusal if is_refused else nullcontext():
        require_own_commands(
            nodes,
            command_templates(stop_command, start_command),
            SshOptions(template=ssh_host).name,
        )


@pytest.mark.parametrize("is_broker", [True, False])
def test_controller_options_are_suggested_if_a_controller_shares_a_host(is_broker) -> None:
    nodes = [Broker(1, "n1"), Broker(2, "n1", is_broker=is_broker)]
    with pytest.raises(
        Refused, match="Add --stop-command 'systemctl stop kafka-{id}' --st"
    ) as raised:
        require_own_commands(nodes, command_templates("stop", "start"), SshOptions().name)
    assert ("--controller-stop-command" in str(raised.value)) != is_broker
    assert "--ssh-host" in str(raised.value)  # for brokers that share a name behind a gateway


def command_templates(stop_command: str, start_command: str) -> Callable[[Broker], tuple[str, str]]:
    return lambda node: (for_node(stop_command, node), for_node(start_command, node))


def healthy_reading(jvm: Jvm | None = None, **options: Any) -> MetricsReading:
    return MetricsReading(asked_at=0, answered_at=0, jvm=jvm, metrics=HEALTHY_METRICS, **options)


def build_findings(
    brokers: Mapping[int, Broker],
    readings: Mapping[int, MetricsReading],
    readiness: Mapping[int, Readiness],
    quorum: Quorum | None = None,
    unit: str = "kafka-{id}",
) -> dict[int, Finding]:
    commands = command_templates(f"systemctl stop {unit}", f"systemctl start {unit}")
    return make_findings(
        brokers, readings, readiness, allow_cached=False, quorum=quorum, commands=commands
    )


def problem_codes(
    readings: Mapping[int, MetricsReading], readiness: Any = None, **options: Any
) -> dict[int, list[str]]:
    """Return the codes of the problems of each broker that has some."""
    findings = build_findings(BROKERS, readings, readiness or {}, **options)
    return {
        node_id: [problem.code for problem in finding.problems]
        for node_id, finding in findings.items()
        if finding.problems
    }


@pytest.mark.parametrize(
    ("machines", "unit", "refused_ids"),
    [
        pytest.param(["a", "a", "b"], "kafka", [1, 2], id="shared machine and unit"),
        pytest.param(["a", "b", "c"], "kafka", [], id="separate machines"),
        pytest.param([None, None, "c"], "kafka", [], id="unknown machine ids"),
        pytest.param(["a", "a", "a"], "kafka-{id}", [], id="separate units"),
    ],
)
def test_same_command_for_two_nodes_of_one_machine_is_refused_despite_aliases(
    machines, unit, refused_ids
) -> None:
    """Brokers 1, 2 and 5 have different host names. ``machines`` holds their machine ids."""
    readiness = {}
    for node_id, machine in zip(BROKERS, machines, strict=True):
        process = HostProcess(
            Presence.PRESENT, Jvm(start_ms=1, uptime_ms=1, pid=node_id), machine=machine
        )
        readiness[node_id] = Readiness(process=process)

    codes_by_id = problem_codes(dict.fromkeys(BROKERS, healthy_reading()), readiness, unit=unit)

    assert codes_by_id == dict.fromkeys(refused_ids, ["several-brokers-on-one-host"])


def quorum_of(*ids: int, observers: tuple[int, ...] = ()) -> Quorum:
    """Return a quorum led by the first voter. A voter that is also an observer has a new disk."""
    voters = (
        QuorumReplica(node_id, behind_s=None if node_id in observers else 0.0) for node_id in ids
    )
    return Quorum(
        leader=ids[0],
        epoch=1,
        voters=tuple(voters),
        observers=tuple(QuorumReplica(node_id, behind_s=0.0) for node_id in observers),
    )


NO_METRICS = MetricsReading(
    asked_at=0,
    answered_at=0,
    reason="Connection refused",
    advice="Look there",
    age_note="it has a cache",
)
# Without a metrics source, only the node's port is checked.
PORT_CLOSED = replace(NO_METRICS, shows_process=False, shows_metrics=False)
HEALTHY_READING = healthy_reading(Jvm(start_ms=0, uptime_ms=1, pid=7))
SSH_PROBLEM = Problem("no SSH", code="ssh-unreachable")
READING_WITHOUT_PROCESS = replace(HEALTHY_READING, shows_process=False)
PROCESS_VISIBLE = Readiness(is_process_visible=True)
NO_GUARD = replace(PROCESS_VISIBLE, no_guard_reason="it has no systemd-run")
PROCESS_AMBIGUOUS = replace(
    PROCESS_VISIBLE, process=HostProcess(Presence.BLIND, description="two processes match")
)
BROKER = BROKERS[1]
CONTROLLER = CONTROLLERS[0]
THREE_VOTERS = quorum_of(101, 102, 103)
SHORT_STOP_TIMEOUT = replace(PROCESS_VISIBLE, stop_timeout_s=90.0)


@pytest.mark.parametrize(
    ("node", "reading", "readiness", "quorum", "expected_text"),
    [
        pytest.param(
            BROKER,
            NO_METRICS,
            PROCESS_VISIBLE,
            None,
            "no metrics: Connection refused. Look there [no-metrics]",
            id="no metrics",
        ),
        pytest.param(
            BROKER,
            PORT_CLOSED,
            PROCESS_VISIBLE,
            None,
            "not responding: Connection refused. Look there [not-serving]",
            id="broker port closed",
        ),
        pytest.param(
            CONTROLLER,
            PORT_CLOSED,
            PROCESS_VISIBLE,
            THREE_VOTERS,
            "Connection refused. It is down, starting, or cut off",
            id="controller port closed",
        ),
        pytest.param(
            CONTROLLER,
            PORT_CLOSED,
            PROCESS_VISIBLE,
            quorum_of(102, 101, 103, observers=(101,)),
            "It has a new disk",
            id="voter with a new disk",
        ),
        pytest.param(
            CONTROLLER,
            HEALTHY_READING,
            PROCESS_VISIBLE,
            quorum_of(101, 102),
            "is a voter in a quorum of 2 voters: while",
            id="two voters",
        ),
        pytest.param(
            CONTROLLER, HEALTHY_READING, PROCESS_VISIBLE, THREE_VOTERS, "", id="three voters"
        ),
        pytest.param(
            BROKER,
            HEALTHY_READING,
            Readiness(),
            None,
            "NOTE this node's process is not visible",
            id="process not visible",
        ),
        pytest.param(
            BROKER,
            PORT_CLOSED,
            Readiness(),
            None,
            "not responding: Connection refused. Look there [not-serv",
            id="port closed and process not visible",
        ),
        pytest.param(
            BROKER,
            HEALTHY_READING,
            NO_GUARD,
            None,
            "NOTE if this run is killed while the broker is stopped",
            id="no guard",
        ),
        pytest.param(
            BROKER,
            HEALTHY_READING,
            Readiness(problems=(SSH_PROBLEM,), no_guard_reason="?"),
            None,
            "no SSH [ssh-unreachable]",
            id="SSH error replaces the guard note",
        ),
        pytest.param(
            BROKER, HEALTHY_READING, PROCESS_AMBIGUOUS, None, "", id="metrics identify the process"
        ),
        pytest.param(
            BROKER,
            READING_WITHOUT_PROCESS,
            PROCESS_AMBIGUOUS,
            None,
            "not be verified: two processes match [process-not-identi",
            id="nothing identifies the process",
        ),
        pytest.param(
            BROKER,
            READING_WITHOUT_PROCESS,
            replace(PROCESS_AMBIGUOUS, problems=(SSH_PROBLEM,)),
            None,
            "no SSH [ssh-unreachable]",
            id="SSH error replaces the process problem",
        ),
        pytest.param(
            BROKER,
            HEALTHY_READING,
            SHORT_STOP_TIMEOUT,
            THREE_VOTERS,
            "NOTE its process would be killed 90 s after the stop command",
            id="short stop timeout on a KRaft broker",
        ),
        pytest.param(
            CONTROLLER,
            HEALTHY_READING,
            SHORT_STOP_TIMEOUT,
            THREE_VOTERS,
            "",
            id="short stop timeout on a controller",
        ),
        pytest.param(
            BROKER,
            HEALTHY_READING,
            SHORT_STOP_TIMEOUT,
            None,
            "",
            id="short stop timeout with ZooKeeper",
        ),
    ],
)
def test_node_findings_become_problems_or_notes(
    node, reading, readiness, quorum, expected_text
) -> None:
    findings = build_findings({node.id: node}, {node.id: reading}, {node.id: readiness}, quorum)
    lines = [f"{problem.text} [{problem.code}]" for problem in findings[node.id].problems]
    lines += [f"NOTE {note.text}" for note in findings[node.id].notes]
    if expected_text:
        (line,) = lines
        assert expected_text in line
    else:
        assert lines == []


@pytest.mark.parametrize("shows_process", [True, False])
def test_commands_for_another_node_are_a_problem_with_any_metrics(shows_process) -> None:
    process = HostProcess(
        Presence.BLIND, description="its commands are for pid 5", is_for_another_node=True
    )
    readings = dict.fromkeys(BROKERS, healthy_reading(shows_process=shows_process))
    readiness = {1: Readiness(problems=(), is_process_visible=shows_process, process=process)}

    assert problem_codes(readings, readiness) == {1: ["commands-for-another-node"]}


def test_brokers_whose_metrics_show_one_jvm_are_a_problem() -> None:
    shared_reading = healthy_reading(Jvm(start_ms=5, uptime_ms=1, pid=7))
    distinct_reading = healthy_reading(Jvm(start_ms=6, uptime_ms=1, pid=7))
    assert problem_codes(
        {1: shared_reading, 2: shared_reading, 5: distinct_reading}
    ) == dict.fromkeys((1, 2), ["same-jvm-twice"])


def test_containers_started_in_the_same_millisecond_are_distinguished_by_jvm_name() -> None:
    readings = {
        node_id: healthy_reading(Jvm(start_ms=5, uptime_ms=1, pid=1, name=f"1@n{node_id}"))
        for node_id in BROKERS
    }
    assert problem_codes(readings) == {}


def test_long_list_of_brokers_with_the_same_jvm_is_shortened() -> None:
    readings = dict.fromkeys(THOUSAND_BROKERS, healthy_reading(Jvm(start_ms=5, uptime_ms=1, pid=7)))
    problems = _same_jvms(THOUSAND_BROKERS, readings)
    assert "broker 2 (n2) and broker 3 (n3) and broker 4 (n4) and 996 more" in problems[1].text


@pytest.mark.parametrize(
    ("options", "fault", "reason"),
    [
        ("--reboot", FaultKind.SSH_REFUSED, "broker 1 (n1): Connection refused [ssh-unreachable]"),
        (
            "--max-unavailable 2",
            FaultKind.METADATA_UNREADABLE,
            "requires the full replica placement",
        ),
    ],
)
def test_option_that_needs_unavailable_data_is_refused_with_the_reason(
    options, fault, reason
) -> None:
    world = CliWorld(
        Schedule(brokers=(HEALTHY_BROKER,) * 3, faults=(Fault(fault, duration_s=900.0),))
    )
    with pytest.raises(Refused, match="the preflight found 1 problem"):
        world.run_cli(*options.split())
    assert reason in world.output


def exporter_reading(process_start_s: int, exported_start_s: int) -> MetricsReading:
    """Return a reading with the start times that the host and the exporter report."""
    jvm = Jvm(
        start_ms=process_start_s * 1000, uptime_ms=1, pid=process_start_s, identity=process_start_s
    )
    return healthy_reading(jvm, shows_process=False, origin_ms=exported_start_s * 1000)


@pytest.mark.parametrize(
    ("broker_2_reading", "refused_ids"),
    [
        pytest.param(
            exporter_reading(process_start_s=900, exported_start_s=500),
            [1, 2],
            id="started much later",
        ),
        pytest.param(
            exporter_reading(process_start_s=530, exported_start_s=500),
            [1, 2],
            id="started 30 s later",
        ),
        pytest.param(
            exporter_reading(process_start_s=502, exported_start_s=500),
            [],
            id="started together, as after a power cut",
        ),
        pytest.param(
            replace(exporter_reading(process_start_s=900, exported_start_s=500), jvm=None),
            [],
            id="host is not in the plan",
        ),
    ],
)
def test_two_brokers_that_are_read_from_the_same_exporter_are_refused(
    broker_2_reading, refused_ids
) -> None:
    """The metrics of brokers 1 and 2 report the same start time, 500 s.

    That alone does not prove that they come from one exporter, because brokers can start together.
    The brokers are refused only if a host shows that its process started at a clearly different
    time.
    """
    readings = {
        1: exporter_reading(process_start_s=499, exported_start_s=500),
        2: broker_2_reading,
        5: exporter_reading(process_start_s=700, exported_start_s=700),
    }
    assert problem_codes(readings) == dict.fromkeys(refused_ids, ["same-jvm-twice"])


def test_unreachable_host_is_not_reported_as_hiding_its_process() -> None:
    no_ssh = Problem("no SSH", code="ssh-unreachable")
    reading = MetricsReading(
        asked_at=0, answered_at=0, reason="Connection refused", advice="Try: `curl -i http://n1/`"
    )
    finding = _make_finding(
        BROKERS[1],
        reading,
        ready=Readiness(problems=(no_ssh,)),
        shared=None,
        allow_cached=False,
        quorum=None,
    )

    assert [problem.code for problem in finding.problems] == ["no-metrics", "ssh-unreachable"]
    assert finding.problems[0].text.endswith("Connection refused. Try: `curl -i http://n1/`")
    assert finding.notes == ()


def test_cached_metrics_are_a_problem_unless_allowed() -> None:
    reading = healthy_reading(
        max_age=300, age_note="it keeps them for 300 s", advice="Allow DELETE there"
    )
    finding_if_allowed = _make_finding(
        BROKERS[1], reading, ready=None, shared=None, allow_cached=True, quorum=None
    )
    default_finding = _make_finding(
        BROKERS[1], reading, ready=None, shared=None, allow_cached=False, quorum=None
    )
    (note,) = finding_if_allowed.notes
    (problem,) = default_finding.problems

    assert finding_if_allowed.problems == ()
    assert note.code == problem.code == "metrics-cached"
    assert note.text.startswith("it keeps them for 300 s, so health checks may use stale values")
    assert problem.text.endswith("Allow DELETE there, or accept this with --allow-cached-metrics")


def test_preflight_success_message_covers_only_checked_hosts() -> None:
    readings = [healthy_reading()] * 3
    message = describe_success(readings, planned=3, hosts_checked=3)

    assert "SSH and sudo work on every host, all metrics are readable" in message

    message = describe_success(readings, planned=2, hosts_checked=2)
    assert "on every host in the plan (2 of 3), all metrics" in message

    message = describe_success(readings, planned=0, hosts_checked=0)
    assert message.endswith("so no hosts or commands were checked")

    without_metrics = [replace(reading, shows_metrics=False) for reading in readings]
    message = describe_success(without_metrics, planned=3, hosts_checked=3)
    assert "every host, all nodes respond" in message

    with_controllers = [*readings, *without_metrics]
    message = describe_success(with_controllers, planned=6, hosts_checked=6)
    assert message.endswith("all metrics are readable")


def test_plan_table_shows_ok_only_for_checked_hosts() -> None:
    """The metrics of all three brokers were read, but only the host of broker 1 was checked."""
    readings = {node_id: healthy_reading(Jvm(start_ms=node_id, uptime_ms=1)) for node_id in BROKERS}
    findings = build_findings(BROKERS, readings, {1: Readiness(is_process_visible=True)})
    rows = plan_rows(
        BROKERS, plan=[BROKERS[1]], controller=None, readings=readings, findings=findings
    )

    assert [row.finding for row in rows] == ["ok", "metrics ok", "metrics ok"]


def test_widespread_problem_is_reported_once_and_a_rare_one_per_node() -> None:
    sudo_problem = Problem(
        "is not allowed to run `sudo -n service kafka stop`", code="command-not-allowed"
    )
    findings = {}
    for node_id in THOUSAND_BROKERS:
        text = f"ssh n{node_id} (10.0.{node_id // 256}.{node_id % 256}): login refused"
        findings[node_id] = Finding(problems=(Problem(text, code="login-refused"),))
    findings[700] = Finding(problems=(sudo_problem,))
    problems = {node_id: finding.problems for node_id, finding in findings.items()}
    reported_problems = [
        (problem.text, problem.code, subject)
        for problem, subject, _ in list_problems(THOUSAND_BROKERS, problems)
    ]

    assert reported_problems == [
        ("ssh n1 (10.0.0.1): login refused", "login-refused", "broker 1 (n1)"),
        ("the same applies to 998 more: brokers 2-699, 701-1000", "login-refused", ""),
        (sudo_problem.text, "command-not-allowed", "broker 700 (n700)"),
    ]

    # Up to ten brokers with the same problem still get a line each.
    ten_problems = {node_id: problems[node_id] for node_id in range(1, 11)}
    assert [subject for _, subject, _ in list_problems(THOUSAND_BROKERS, ten_problems)] == [
        str(THOUSAND_BROKERS[node_id]) for node_id in ten_problems
    ]

    # The plan table also collapses identical rows, but keeps the row of broker 700.
    rows = plan_rows(
        THOUSAND_BROKERS,
        plan=list(THOUSAND_BROKERS.values()),
        controller=None,
        readings=dict.fromkeys(THOUSAND_BROKERS, MetricsReading(asked_at=0, answered_at=0)),
        findings=findings,
    )
    row_groups = pieces(rows, lambda row: row.kind)
    assert len(row_groups) < 20
    assert [rows[699]] in row_groups
    assert rows[699].finding == "1 problem, see below"


def test_controller_commands_are_shown_only_if_they_differ() -> None:
    broker_commands = ("stop it", "start it")
    controller_commands = ("stop c", "start c")
    lines_if_equal = plans.describe_commands(broker_commands, broker_commands)
    lines_if_different = plans.describe_commands(broker_commands, controller_commands)

    assert lines_if_equal == plans.describe_commands(broker_commands)
    assert (
        lines_if_equal[0].text
        == lines_if_different[0].text
        == "commands: stop `stop it`, start `start it`"
    )
    assert lines_if_different[1].text == "commands for controllers: stop `stop c`, start `start c`"


@pytest.mark.parametrize(
    ("count", "expected_text"), [(1, "1 healthy check; "), (2, "2 healthy checks, 10 s apart; ")]
)
def test_plan_shows_the_required_number_of_healthy_checks(count, expected_text) -> None:
    line = plans.describe_health_rule(HealthRule(count=count, interval=10, limit=600), 1).text
    assert line.startswith(f"before each stop: {expected_text}")


@pytest.mark.parametrize("shows_process", [True, False])
@pytest.mark.parametrize(
    ("timeout", "load_state", "expected_notes"),
    [
        ("1min 30s", "loaded", 1),
        ("5min 30s", "loaded", 0),
        ("infinity", "loaded", 0),
        ("1min 30s", "not-found\nscript yes", 0),
    ],
)
def test_short_systemd_stop_timeout_is_reported_with_any_metrics_source(
    shows_process, timeout, load_state, expected_notes
) -> None:
    """systemd kills a process that has not exited within its unit's stop timeout.

    The plan adds a note if that timeout is too short for a controlled shutdown. A timeout of 90 s
    is too short, and 5 min 30 s is enough. The timeout is ignored if systemd has not loaded the
    unit.
    """
    unit_output = f"Id kafka.service\nTimeoutStopUSec {timeout}\nLoadState {load_state}\nend"
    shell = FakeShell({query_script("unit", "kafka"): (0, unit_output)})
    host = Host(shell, stop_command="service kafka stop", start_command="service kafka start")
    reading = healthy_reading(Jvm(start_ms=0, uptime_ms=1, pid=7), shows_process=shows_process)

    readiness = host.preflight(reading.jvm)
    findings = build_findings({1: BROKER}, {1: reading}, {1: readiness}, quorum=THREE_VOTERS)

    texts = [note.text for note in findings[1].notes if note.code == "stop-timeout-short"]

    assert len(texts) == expected_notes

    for text in texts:
        assert "its process would be killed 90 s after the stop command" in text


@pytest.mark.parametrize(
    ("text", "ids"),
    [
        ("3", [3]),
        ("3,1", [3, 1]),
        ("1,2,3", [1, 2, 3]),
        ("1-4", [1, 2, 3, 4]),
        ("4,3,2,1", [4, 3, 2, 1]),
        ("3,7,12-997,1002", [3, 7, *range(12, 998), 1002]),
    ],
)
def test_consecutive_ids_are_printed_and_parsed_as_ranges(text, ids) -> None:
    assert ",".join(ranges(ids)) == text
    assert parse(["-t", "main", "--broker-ids", text]).broker_ids == ids


def test_long_runs_of_identical_rows_are_collapsed() -> None:
    """Of 1000 rows, only row 500 differs, so 500 identical rows precede it and 499 follow it.

    Each of these runs keeps its first five and last two rows, and the rest become one group.
    """
    groups = pieces(list(range(1000)), alike=lambda number: number == 500)

    sizes_before = [1] * 5 + [500 - 5 - 2] + [1] * 2
    sizes_after = [1] * 5 + [499 - 5 - 2] + [1] * 2
    assert [len(group) for group in groups] == [*sizes_before, 1, *sizes_after]
    # Rows whose key is None are never collapsed, and neither are runs of up to 15 rows.
    assert len(pieces(list(range(100)), alike=lambda _: None)) == 100
    assert len(pieces(list(range(15)), alike=lambda _: "the same")) == 15


CLUSTER_FILE = Path("/home/me/.kafka_discovery/main.yaml")
TWO_BROKER_CONFIG = ClusterConfig(
    type="main",
    name="east",
    zookeeper="zk:2181",
    broker_list=("n1:9092", "n2:9092"),
    path=CLUSTER_FILE,
)


def plan_warning(
    config: ClusterConfig, registered_hosts: list[str], base_path: str | None = None
) -> str:
    """Return the plan's warning about the cluster file, or "" if there is none."""
    brokers = {node_id: Broker(node_id, host) for node_id, host in enumerate(registered_hosts)}
    lines, warnings = plans.describe(config, "ZooKeeper zk", base_path, brokers, controller=None)
    assert str(CLUSTER_FILE) in lines[0].text
    assert len(warnings) <= 1
    return "".join(warning.text for warning in warnings)


def test_listed_broker_that_is_not_registered_is_reported() -> None:
    """The cluster file lists n1:9092 and n2:9092."""
    warning = plan_warning(TWO_BROKER_CONFIG, registered_hosts=["n1"])

    assert "only 1 broker, but" in warning
    assert "n2:9092" in warning
    assert "n1:9092" not in warning


def test_new_broker_does_not_hide_a_missing_one() -> None:
    """The cluster file lists n1 and n2, so the number of brokers matches although n2 is missing."""
    warning = plan_warning(TWO_BROKER_CONFIG, registered_hosts=["n1", "n3"])
    assert "1 broker in broker_list is not registered" in warning


def test_only_the_count_is_reported_if_brokers_register_under_other_names() -> None:
    """The cluster file lists n1:9092 and n2:9092, but only 10.0.0.1 is registered.

    That address could belong to either broker, so the warning cannot say which one is missing.
    """
    warning = plan_warning(TWO_BROKER_CONFIG, registered_hosts=["10.0.0.1"])
    assert "broker_list lists 2" in warning
    assert ":9092" not in warning


def test_unlisted_hosts_suggest_another_cluster_unless_a_bootstrap_server_is_set() -> None:
    """The cluster file lists n1 and n2, but two other hosts are registered.

    With a bootstrap server, that causes no warning, because the file may list a load balancer.
    """
    hosts = ["10.0.0.1", "10.0.0.2"]

    assert "points to another cluster" in plan_warning(TWO_BROKER_CONFIG, registered_hosts=hosts)

    with_bootstrap = replace(TWO_BROKER_CONFIG, bootstrap=(("balancer", 9092),))
    assert plan_warning(with_bootstrap, registered_hosts=hosts) == ""


def test_cluster_file_outside_the_requested_directory_is_reported() -> None:
    hosts = ["n1", "n2"]
    warning = plan_warning(TWO_BROKER_CONFIG, registered_hosts=hosts, base_path="/etc/discovery")

    assert "/etc/discovery" in warning
    assert str(CLUSTER_FILE) in warning
    assert (
        plan_warning(TWO_BROKER_CONFIG, registered_hosts=hosts, base_path=str(CLUSTER_FILE.parent))
        == ""
    )


def test_missing_brokers_are_not_listed_if_one_shares_a_host_with_a_registered_broker() -> None:
    """The cluster file lists two brokers on n1 and one on n2, but only one, on n1, is registered.

    The host name does not show which broker on n1 is missing, so the warning gives only the count.
    """
    config = replace(
        TWO_BROKER_CONFIG,
        bootstrap=(("balancer", 9092),),
        broker_list=("n1:9092", "n1:9093", "n2:9092"),
    )
    warning = plan_warning(config, registered_hosts=["n1"])

    assert "broker_list lists 3" in warning
    assert "Missing: " not in warning


def test_skip_that_may_omit_the_wrong_nodes_is_reported() -> None:
    """--skip omits the lowest ids, which is misleading if the plan is not ordered by id.

    Each list of brokers is the plan that remains after skipping.
    """
    broker_1, broker_2, broker_3 = (Broker(node_id, f"n{node_id}") for node_id in (1, 2, 3))
    skip_one = RunSettings(stop_command="a", start_command="b", skip=1)

    assert plans.describe_skip(replace(skip_one, skip=0), [broker_2, broker_3, broker_1]) == []
    assert plans.describe_skip(skip_one, [broker_2, broker_3]) == []
    assert (
        "--skip 1 skipped the lowest ids" in plans.describe_skip(skip_one, [broker_3, broker_2])[0]
    )

    # With this option, --skip applies to the order in which the brokers are restarted.
    controller_last = replace(skip_one, active_controller_for_last=True)
    assert plans.describe_skip(controller_last, [broker_3, broker_2]) == []
    # That exception does not apply with --roles all.
    assert plans.describe_skip(replace(controller_last, roles="all"), [broker_3, broker_2]) != []


@pytest.mark.parametrize(("max_unavailable", "pace"), [(1, "one"), (3, "up to 3")])
def test_pace_says_how_many_brokers_are_restarted_at_a_time(max_unavailable, pace):
    line = plans.describe_health_rule(HealthRule(count=12, interval=10, limit=600), max_unavailable)

    assert line.brief.text == f"{pace} at a time, after 12 healthy checks 10 s apart"


def test_combined_node_that_is_down_gets_the_advice_for_a_broker() -> None:
    nodes = {
        1: Broker(1, "", is_broker=False, is_controller=True),
        2: Broker(2, "n2", is_controller=True),
    }

    with pytest.raises(UsageError, match="1 is not registered.*start it first"):
        choose_nodes(nodes, RunSettings("stop", "start", broker_ids=[1]), controller=2)
