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
from kafka_rolling_restart.roll.findings import (
    Finding,
    _make_finding,
    _same_jvms,
    list_problems,
    make_findings,
    plan_rows,
)
from kafka_rolling_restart.roll.plan import choose_nodes, require_own_commands
from kafka_rolling_restart.roll.preflight import describe_success
from kafka_rolling_restart.settings.run import ClusterConfig, HealthRule, RunSettings
from tests.simulation.cli_world import CliWorld
from tests.simulation.schedule import BrokerBehaviour, Fault, FaultKind, Schedule
from tests.support.fakes.common import HEALTHY_METRICS
from tests.support.fakes.shell import FakeShell

BROKERS = {1: Broker(1, "n1", is_controller=True), 2: Broker(2, "n2"), 5: Broker(5, "n5")}
DEDICATED = [Broker(one, f"n{one}", is_broker=False, is_controller=True) for one in (101, 102, 103)]
MANY = {number: Broker(number, f"n{number}") for number in range(1, 1001)}


def chosen(controller: int | None, **settings: Any) -> list[int]:
    nodes = {one.id: one for one in [*BROKERS.values(), *DEDICATED]}
    wanted = RunSettings("stop", "start", **settings)
    return [one.id for one in choose_nodes(nodes, wanted, controller)]


def test_options_select_and_order_the_nodes() -> None:
    for settings, ids in (
        ({}, [1, 2, 5]),
        ({"skip": 1}, [2, 5]),
        ({"skip": 3}, []),
        ({"broker_ids": [5, 1]}, [5, 1]),
        ({"broker_ids": [5, 2, 1], "exclude": [2]}, [5, 1]),
        # the active controller is the last, and --skip counts in that order
        ({"active_controller_for_last": True}, [2, 5, 1]),
        ({"active_controller_for_last": True, "skip": 2}, [1]),
        ({"active_controller_for_last": True, "broker_ids": [1, 5]}, [5, 1]),
        ({"roles": "controllers"}, [101, 102, 103]),
        ({"roles": "all"}, [1, 2, 5, 101, 102, 103]),
    ):
        assert chosen(1, **settings) == ids, settings


def test_invalid_node_selection_is_rejected() -> None:
    for settings, error, said in (
        ({"skip": 4}, UsageError, "--skip 4 is too many"),
        ({"broker_ids": [3]}, UsageError, "--broker-ids: 3 is not registered. Registered: 1, 2, 5"),
        ({"broker_ids": [1, 101]}, UsageError, "--roles excludes controller 101. Use --roles"),
        ({"exclude": [3]}, UsageError, "--exclude: 3 is not registered"),
        ({"active_controller_for_last": True}, Refused, "no active controller right now"),
    ):
        with pytest.raises(error, match=said):
            chosen(None, **settings)


def test_a_cluster_without_dedicated_controllers_has_none_to_restart() -> None:
    for controller, said in (1, "no dedicated controller"), (UNKNOWN_CONTROLLER, "is migrating"):
        with pytest.raises(Refused, match=said):
            choose_nodes(BROKERS, RunSettings("stop", "start", roles="controllers"), controller)


def test_a_node_whose_host_is_not_known_is_refused_only_if_it_was_chosen() -> None:
    nodes = {1: BROKERS[1], 101: replace(DEDICATED[0], host="")}  # as before Kafka 3.9
    assert choose_nodes(nodes, RunSettings("stop", "start"), 101) == [BROKERS[1]]
    with pytest.raises(Refused, match="does not report the host of controller 101"):
        choose_nodes(nodes, RunSettings("stop", "start", roles="all"), 101)


def test_nodes_that_share_a_host_need_distinct_commands() -> None:
    for hosts, stop, start, ssh_host, is_refused in (
        (["n1", "n1"], "stop", "start", "{host}", True),
        (["n1", "n1"], "stop", "start-{id}", "{host}", True),
        (["n1", "n1"], "stop-{id}", "start", "{host}", True),
        (["n1", "n1"], "stop-{id}", "start-{id}", "{host}", False),
        (["n1", "n1"], "toggle", "toggle", "{host}", True),
        (["n1", "n2"], "toggle", "toggle", "{host}", False),
        (["n1", "n1"], "stop", "start", "container-{id}", False),
        (["n1", "n2"], "stop", "start", "{host}", False),
    ):
        nodes = [Broker(one, host) for one, host in enumerate(hosts, 1)]
        refusal = pytest.raises(Refused, match="broker 1 and broker 2 on n1")
        with refusal if is_refused else nullcontext():
            require_own_commands(nodes, commands(stop, start), SshOptions(template=ssh_host).name)


def test_controller_options_are_suggested_if_a_controller_shares_a_host() -> None:
    for is_broker in (True, False):
        nodes = [Broker(1, "n1"), Broker(2, "n1", is_broker=is_broker)]
        with pytest.raises(
            Refused, match="Add --stop-command 'systemctl stop kafka-{id}' --st"
        ) as e:
            require_own_commands(nodes, commands("stop", "start"), SshOptions().name)
        assert ("--controller-stop-command" in str(e.value)) != is_broker


def commands(stop: str, start: str) -> Callable[[Broker], tuple[str, str]]:
    return lambda node: (for_node(stop, node), for_node(start, node))


def sample(jvm: Jvm | None = None, **more: Any) -> MetricsReading:
    return MetricsReading(0, 0, jvm, HEALTHY_METRICS, **more)


def put_together(
    brokers: Mapping[int, Broker],
    readings: Mapping[int, MetricsReading],
    ready: Mapping[int, Readiness],
    quorum: Quorum | None = None,
    unit: str = "kafka-{id}",
) -> dict[int, Finding]:
    ours = commands(f"systemctl stop {unit}", f"systemctl start {unit}")
    return make_findings(brokers, readings, ready, False, quorum, ours)


def codes(
    readings: Mapping[int, MetricsReading], ready: Any = None, **more: Any
) -> dict[int, list[str]]:
    """Return the codes of the problems of each broker that has some."""
    found = put_together(BROKERS, readings, ready or {}, **more)
    told = {one: [problem.code for problem in seen.problems] for one, seen in found.items()}
    return {one: problems for one, problems in told.items() if problems}


def test_same_command_for_two_nodes_of_one_machine_is_refused_despite_aliases() -> None:
    for machines, unit, refused in (
        ("aab", "kafka", [1, 2]),
        ("abc", "kafka", []),
        ("??c", "kafka", []),  # these hosts do not tell
        ("aaa", "kafka-{id}", []),
    ):
        ready = {
            one: Readiness(
                process=HostProcess(
                    Presence.PRESENT, Jvm(1, 1, one), machine=None if machine == "?" else machine
                )
            )
            for one, machine in zip(BROKERS, machines, strict=True)
        }
        found = codes(dict.fromkeys(BROKERS, sample()), ready, unit=unit)
        assert found == dict.fromkeys(refused, ["several-brokers-on-one-host"])


def quorum_of(*ids: int, observers: tuple[int, ...] = ()) -> Quorum:
    """Return a quorum that the first voter leads; those that also observe have a new disk."""
    voters = (QuorumReplica(one, None if one in observers else 0.0) for one in ids)
    return Quorum(ids[0], 1, tuple(voters), tuple(QuorumReplica(one, 0.0) for one in observers))


SILENT = MetricsReading(
    0, 0, reason="Connection refused", advice="Look there", age_note="it has a cache"
)
PORT = replace(SILENT, shows_process=False, shows_metrics=False)  # it is all that is asked
RUNS, AWAY = sample(Jvm(0, 1, 7)), Problem("no SSH", "ssh-unreachable")
HIDDEN = replace(RUNS, shows_process=False)
SEEN = Readiness(is_process_visible=True)
UNGUARDED = replace(SEEN, no_guard_reason="it has no systemd-run")
BLIND = replace(SEEN, process=HostProcess(Presence.BLIND, description="two processes match"))


def test_node_findings_become_problems_or_notes() -> None:
    broker, controller = BROKERS[1], DEDICATED[0]
    three, slow = quorum_of(101, 102, 103), replace(SEEN, stop_timeout_s=90.0)
    for node, reading, ready, quorum, said in (
        (broker, SILENT, SEEN, None, "no metrics: Connection refused. Look there [no-metrics]"),
        (broker, PORT, SEEN, None, "not responding: Connection refused. Look there [not-serving]"),
        (controller, PORT, SEEN, three, "Connection refused. It is down, starting, or cut off"),
        (controller, PORT, SEEN, quorum_of(102, 101, 103, observers=(101,)), "It has a new disk"),
        (controller, RUNS, SEEN, quorum_of(101, 102), "is a voter in a quorum of 2 voters: while"),
        (controller, RUNS, SEEN, three, ""),
        (broker, RUNS, Readiness(), None, "NOTE this node's process is not visible"),
        (
            broker,
            PORT,
            Readiness(),
            None,
            "not responding: Connection refused. Look there [not-serv",
        ),
        (broker, RUNS, UNGUARDED, None, "NOTE if this run is killed while the broker is stopped"),
        (broker, RUNS, Readiness((AWAY,), no_guard_reason="?"), None, "no SSH [ssh-unreachable]"),
        (broker, RUNS, BLIND, None, ""),
        (broker, HIDDEN, BLIND, None, "not be verified: two processes match [process-not-identi"),
        (broker, HIDDEN, replace(BLIND, problems=(AWAY,)), None, "no SSH [ssh-unreachable]"),
        (broker, RUNS, slow, three, "NOTE its process would be killed 90 s after the stop command"),
        (controller, RUNS, slow, three, ""),
        (broker, RUNS, slow, None, ""),
    ):
        found = put_together({node.id: node}, {node.id: reading}, {node.id: ready}, quorum)
        lines = [f"{problem.text} [{problem.code}]" for problem in found[node.id].problems]
        lines += [f"NOTE {note.text}" for note in found[node.id].notes]
        assert len(lines) == bool(said) and said in "".join(lines), (said, lines)


def test_commands_for_another_node_are_a_problem_with_any_metrics() -> None:
    found = HostProcess(
        Presence.BLIND, description="its commands are for pid 5", is_for_another_node=True
    )
    for shows_process in (True, False):
        readings = dict.fromkeys(BROKERS, sample(shows_process=shows_process))
        ready = {1: Readiness((), shows_process, found)}
        assert codes(readings, ready) == {1: ["commands-for-another-node"]}


def test_brokers_whose_metrics_show_one_jvm_are_a_problem() -> None:
    same, other = sample(Jvm(start_ms=5, uptime_ms=1, pid=7)), sample(Jvm(6, 1, 7))
    assert codes({1: same, 2: same, 5: other}) == dict.fromkeys((1, 2), ["same-jvm-twice"])
    # containers that started in one ms are told apart by the names of their JVMs
    assert codes({one: sample(Jvm(5, 1, 1, name=f"1@n{one}")) for one in BROKERS}) == {}
    told = _same_jvms(MANY, dict.fromkeys(MANY, same))
    assert "broker 2 (n2) and broker 3 (n3) and broker 4 (n4) and 996 more" in told[1].text


def test_option_that_needs_unavailable_data_is_refused_with_the_reason() -> None:
    for words, fault, reason in (
        ("--reboot", FaultKind.SSH_REFUSED, "broker 1 (n1): Connection refused [ssh-unreachable]"),
        (
            "--max-unavailable 2",
            FaultKind.METADATA_UNREADABLE,
            "requires the full replica placement",
        ),
    ):
        world = CliWorld(
            Schedule((BrokerBehaviour(),) * 3, faults=(Fault(fault, duration_s=900.0),))
        )
        with pytest.raises(Refused, match="the preflight found 1 problem"):
            world.run_cli(*words.split())
        assert reason in world.output


def test_one_exporter_for_two_brokers_is_a_problem_where_their_hosts_show_two_processes() -> None:
    def told(started_s: int, origin_s: int) -> MetricsReading:
        jvm = Jvm(started_s * 1000, 1, started_s, identity=started_s)
        return sample(jvm, shows_process=False, origin_ms=origin_s * 1000)

    for second, is_refused in (
        (told(900, 500), True),
        (told(530, 500), True),
        (told(502, 500), False),  # as after a power cut
        (replace(told(900, 500), jvm=None), False),  # its host is not in the plan
    ):
        found = codes({1: told(499, 500), 2: second, 5: told(700, 700)})
        assert found == dict.fromkeys((1, 2) if is_refused else (), ["same-jvm-twice"]), second


def test_unreachable_host_is_not_reported_as_hiding_its_process() -> None:
    no_ssh = Problem("no SSH", "ssh-unreachable")
    reading = MetricsReading(0, 0, reason="Connection refused", advice="Try: `curl -i http://n1/`")
    finding = _make_finding(BROKERS[1], reading, Readiness(problems=(no_ssh,)), None, False, None)
    assert [problem.code for problem in finding.problems] == ["no-metrics", "ssh-unreachable"]
    assert finding.problems[0].text.endswith("Connection refused. Try: `curl -i http://n1/`")
    assert finding.notes == ()


def test_cached_metrics_are_a_problem_unless_allowed() -> None:
    reading = sample(max_age=300, age_note="it keeps them for 300 s", advice="Allow DELETE there")
    allowed, refused = (
        _make_finding(BROKERS[1], reading, None, None, allow_cached, None)
        for allow_cached in (True, False)
    )
    (note,), (problem,) = allowed.notes, refused.problems
    assert allowed.problems == () and note.code == problem.code == "metrics-cached"
    assert note.text.startswith("it keeps them for 300 s, so health checks may use stale values")
    assert problem.text.endswith("Allow DELETE there, or accept this with --allow-cached-metrics")


def test_preflight_success_message_covers_only_checked_hosts() -> None:
    read = [sample()] * 3
    assert "SSH and sudo work on every host, all metrics are readable" in describe_success(
        read, 3, 3
    )
    assert "on every host in the plan (2 of 3), all metrics" in describe_success(read, 2, 2)
    assert describe_success(read, 0, 0).endswith("so no hosts or commands were checked")
    without_metrics = [replace(one, shows_metrics=False) for one in read]
    assert "every host, all nodes respond" in describe_success(without_metrics, 3, 3)
    with_controllers = [*read, *without_metrics]
    assert describe_success(with_controllers, 6, 6).endswith("all metrics are readable")


def test_plan_table_shows_ok_only_for_checked_hosts() -> None:
    readings = {one: sample(Jvm(one, 1)) for one in BROKERS}
    findings = put_together(BROKERS, readings, {1: Readiness(is_process_visible=True)})
    rows = plan_rows(BROKERS, [BROKERS[1]], None, readings, findings)
    assert [row.finding for row in rows] == ["ok", "metrics ok", "metrics ok"]


def test_widespread_problem_is_reported_once_and_a_rare_one_per_node() -> None:
    forbidden = Problem("is not allowed to run `sudo -n service kafka stop`", "command-not-allowed")
    findings = {}
    for number in MANY:
        text = f"ssh n{number} (10.0.{number // 256}.{number % 256}): login refused"
        findings[number] = Finding(problems=(Problem(text, "login-refused"),))
    findings[700] = Finding(problems=(forbidden,))
    found = {number: finding.problems for number, finding in findings.items()}
    said = [(problem.text, problem.code, about) for problem, about, _ in list_problems(MANY, found)]
    assert said == [
        ("ssh n1 (10.0.0.1): login refused", "login-refused", "broker 1 (n1)"),
        ("the same applies to 998 more: broker 2-699, 701-1000", "login-refused", ""),
        (forbidden.text, "command-not-allowed", "broker 700 (n700)"),
    ]
    few = {number: found[number] for number in range(1, 11)}
    assert [about for _, about, _ in list_problems(MANY, few)] == [str(MANY[one]) for one in few]
    # so does the table
    rows = plan_rows(
        MANY, list(MANY.values()), None, dict.fromkeys(MANY, MetricsReading(0, 0)), findings
    )
    shown = pieces(rows, lambda row: row.kind)
    assert len(shown) < 20 and [rows[699]] in shown
    assert rows[699].finding == "1 problem, see below"


def test_controller_commands_are_shown_only_if_they_differ() -> None:
    ours, others = ("stop it", "start it"), ("stop c", "start c")
    alone, both = plans.describe_commands(ours, ours), plans.describe_commands(ours, others)
    assert alone == plans.describe_commands(ours)
    assert alone[0].text == both[0].text == "commands: stop `stop it`, start `start it`"
    assert both[1].text == "commands for controllers: stop `stop c`, start `start c`"


def test_plan_shows_the_required_number_of_healthy_checks() -> None:
    for count, said in (1, "1 healthy check; "), (2, "2 healthy checks, 10 s apart; "):
        line = plans.describe_health_rule(HealthRule(count, 10, 600), 1).text
        assert line.startswith(f"before each stop: {said}")


def test_short_systemd_stop_timeout_is_reported_with_any_metrics_source() -> None:
    quorum = Quorum(101, 1, tuple(QuorumReplica(one, 0.0) for one in (101, 102, 103)))
    for timeout, state, notes_it in (
        ("1min 30s", "loaded", True),
        ("5min 30s", "loaded", False),
        ("infinity", "loaded", False),
        ("1min 30s", "not-found\nscript yes", False),
    ):
        said = f"Id kafka.service\nTimeoutStopUSec {timeout}\nLoadState {state}\nend"
        shell = FakeShell({query_script("unit", "kafka"): (0, said)})
        host = Host(shell, "service kafka stop", "service kafka start")
        for shows_process in (True, False):
            readings = {1: sample(Jvm(0, 1, 7), shows_process=shows_process)}
            looked = {1: host.preflight(readings[1].jvm)}
            found = put_together({1: BROKERS[1]}, readings, looked, quorum=quorum)
            texts = [one.text for one in found[1].notes if one.code == "stop-timeout-short"]
            assert len(texts) == notes_it, (said, shows_process)
            assert all(
                "its process would be killed 90 s after the stop command" in x for x in texts
            )


def test_consecutive_ids_are_printed_and_parsed_as_ranges() -> None:
    wanted = {
        "3": [3],
        "3,1": [3, 1],
        "1,2,3": [1, 2, 3],
        "1-4": [1, 2, 3, 4],
        "4,3,2,1": [4, 3, 2, 1],
        "3,7,12-997,1002": [3, 7, *range(12, 998), 1002],
    }
    assert {",".join(ranges(ids)): ids for ids in wanted.values()} == wanted
    assert {one: parse(["-t", "main", "--broker-ids", one]).broker_ids for one in wanted} == wanted


def test_long_runs_of_identical_rows_are_collapsed() -> None:
    sizes = [len(piece) for piece in pieces(list(range(1000)), lambda number: number == 500)]
    assert sizes == [1, 1, 1, 1, 1, 493, 1, 1, 1, 1, 1, 1, 1, 1, 492, 1, 1]
    assert len(pieces(list(range(100)), lambda _: None)) == 100  # each is to be seen
    assert len(pieces(list(range(15)), lambda _: "the same")) == 15


def test_mismatch_between_the_cluster_file_and_registered_brokers_is_reported() -> None:
    found = Path("/home/me/.kafka_discovery/main.yaml")
    two = ClusterConfig("main", "east", "zk:2181", ("n1:9092", "n2:9092"), found)

    def warned(*hosts: str, wanted: str | None = None) -> str:
        brokers = {one: Broker(one, host) for one, host in enumerate(hosts)}
        lines, warnings = plans.describe(two, "ZooKeeper zk", wanted, brokers, controller=None)
        assert str(found) in lines[0].text and len(warnings) <= 1
        return "".join(one.text for one in warnings)

    text = warned("n1")
    assert "only 1 broker, but" in text and "n2:9092" in text and "n1:9092" not in text
    assert "1 broker in broker_list is not registered" in warned("n1", "n3")  # a new one beside it
    text = warned("10.0.0.1")  # they register under other names
    assert "broker_list lists 2" in text and ":9092" not in text
    assert "points to another cluster" in warned("10.0.0.1", "10.0.0.2")
    # it was found elsewhere than where it was looked for
    text = warned("n1", "n2", wanted="/etc/discovery")
    assert "/etc/discovery" in text and str(found) in text
    assert warned("n1", "n2", wanted=str(found.parent)) == ""
    two = replace(two, bootstrap=(("balancer", 9092),))
    assert warned("10.0.0.1", "10.0.0.2") == ""
    two = replace(two, broker_list=("n1:9092", "n1:9093", "n2:9092"))
    text = warned("n1")  # two are missing, and only one of their hosts
    assert "broker_list lists 3" in text and "Missing: " not in text


def test_skip_that_may_omit_the_wrong_nodes_is_reported() -> None:
    one, two, three = (Broker(one, f"n{one}") for one in (1, 2, 3))
    skips = RunSettings("a", "b", skip=1)
    assert plans.describe_skip(replace(skips, skip=0), [two, three, one]) == []
    assert plans.describe_skip(skips, [two, three]) == []
    assert "--skip 1 skipped the lowest ids" in plans.describe_skip(skips, [three, two])[0]
    by_controller = replace(skips, active_controller_for_last=True)  # it counts in this order
    assert plans.describe_skip(by_controller, [three, two]) == []
    assert plans.describe_skip(replace(by_controller, roles="all"), [three, two]) != []
