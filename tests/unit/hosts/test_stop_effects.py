"""What the preflight says about the units and the files that a stop takes with it.

look.sh runs against a stand-in for systemctl. tests/systemd/test_stop_effects.py uses the real one.
"""

import pytest

from kafka_rolling_restart.hosts.facts import DEFAULT_PATTERN, query_script
from kafka_rolling_restart.hosts.host import Host
from tests.support.fakes.shell import FakeShell
from tests.support.local.query_script import java_lines, query_output, run_query, unit_lines
from tests.support.local.systemctl import install_systemctl

ENDS_DEPENDENT = "stop-ends-dependent-unit"
CONNECT = {"kafka": ["RequiredBy=connect.service"], "connect": ["Requires=kafka.service"]}
BROKER = {"kafka": ["RequiredBy=broker.service"], "broker": ["Requires=kafka.service"]}
CHAIN = {
    "kafka": ["RequiredBy=registry.service"],
    "registry": ["Requires=kafka.service", "BoundBy=connect.service", "ConsistsOf=kafka.service"],
    "connect": ["BindsTo=registry.service"],
}


@pytest.fixture
def preflight(tmp_path):
    def run(units, stop="service kafka stop", start="service kafka start", data="/d", **options):
        """Check the node of the unit `kafka`. The unit `broker` runs a second node."""
        install_systemctl(tmp_path, units)
        neighbour = java_lines(900, group="/system.slice/broker.service")
        search = query_output(unit_lines(name="java"), java_lines(812), neighbour)
        responses = {
            query_script("unit", "kafka"): run_query("sh", "unit", "kafka", path=str(tmp_path)),
            query_script("search", "kafka", DEFAULT_PATTERN): search,
            query_script("search", "", DEFAULT_PATTERN): search,
            query_script("settings", 812): f"set log.dirs={data}\nend",
        }
        shell = FakeShell({query: (0, response) for query, response in responses.items()})
        return Host(shell, stop, start, **options).preflight(jvm=None)

    return run


def with_code(findings, code=ENDS_DEPENDENT):
    return [finding for finding in findings if finding.code == code]


def command(option, line):
    return {"while_stopped": {option: line}}


@pytest.mark.parametrize(
    ("units", "options", "advice"),
    [
        (CONNECT, {}, "add --after-start 'systemctl start connect'"),
        (CONNECT, command("--before-stop", "systemctl restart connect"), "add --after-start"),
        (CONNECT, command("--after-start", "start a; check connect"), "command of --after-start"),
        (CONNECT, {"stop": "sudo systemctl stop kafka", "start": "/opt/start"}, "--after-start"),
        (CONNECT, {"stop": "systemctl stop kafka && sleep 5"}, "--after-start"),
        ({"kafka": ["RequisiteOf=connect.service"], "connect": []}, {}, "start connect'"),
        (CHAIN, {}, "'systemctl start connect registry'"),
        (CHAIN, command("--after-start", "systemctl start registry"), "`systemctl start connect`"),
    ],
    ids=[
        "plain",
        "started too early",
        "only named",
        "sudo",
        "two commands",
        "Requisite=",
        "indirect",
        "one of two is started",
    ],
)
def test_service_that_stays_stopped_gets_an_urgent_warning(preflight, units, options, advice):
    readiness = preflight(units, **options)

    (warning,) = with_code(readiness.warnings)
    assert warning.is_urgent
    assert advice in warning.text
    assert not with_code(readiness.problems)


@pytest.mark.parametrize(
    ("units", "options"),
    [
        (CONNECT, command("--after-start", "sleep 5 && systemctl start connect.service")),
        (CONNECT, {"start": "systemctl start kafka connect"}),
        (CONNECT, command("--reboot", "reboot")),
        (CHAIN, command("--after-start", "service connect start")),
        ({"kafka": ["WantedBy=broker.service", "RequiredBy=all.target"], "all.target": []}, {}),
    ],
    ids=["--after-start", "start command", "reboot", "pulled in", "Wants= and a target"],
)
def test_service_that_runs_afterwards_gets_no_warning(preflight, units, options):
    readiness = preflight(units, **options)

    assert not with_code([*readiness.problems, *readiness.warnings])


@pytest.mark.parametrize("options", [{}, command("--after-start", "systemctl start broker")])
def test_stop_that_takes_another_node_with_it_is_refused(preflight, options):
    (problem,) = with_code(preflight(BROKER, **options).problems)

    assert "also stops broker.service" in problem.text
    assert "Wants=" in problem.text


@pytest.mark.parametrize(
    ("line", "options"),
    [
        ("Wants=broker.service", {}),
        ("ExecStartPost=/opt/start-the-rest", {}),
        ("", {"start": "/opt/start-all"}),
        ("", {"has_tasks": True}),
        ("", {"stop": "systemctl stop --job-mode=ignore-dependencies kafka"}),
        ("", {"stop": "systemctl kill kafka"}),
        ("", {"stop": "systemctl stop kafka && sleep 5"}),
    ],
)
def test_other_node_gets_an_urgent_warning_if_the_run_may_finish(preflight, line, options):
    readiness = preflight({**BROKER, "kafka": [*BROKER["kafka"], line]}, **options)

    (warning,) = with_code(readiness.warnings)
    assert warning.is_urgent
    assert "another Kafka node" in warning.text
    assert not with_code(readiness.problems)


@pytest.mark.parametrize(
    ("is_private", "data", "is_lost"),
    [
        ("yes", "/tmp/kafka-logs", True),
        ("yes", "/data,/var/tmp", True),
        ("yes", "/tmp2/kafka-logs", False),
        ("no", "/tmp/kafka-logs", False),
    ],
)
def test_data_in_a_private_tmp_gets_an_urgent_warning(preflight, is_private, data, is_lost):
    readiness = preflight({"kafka": [f"PrivateTmp={is_private}"]}, data=data)

    warnings = with_code(readiness.warnings, "stop-loses-data")
    assert [warning.is_urgent for warning in warnings] == [True] * is_lost


def test_private_tmp_is_also_deleted_after_a_stop_script(preflight):
    readiness = preflight({"kafka": ["PrivateTmp=yes"]}, stop="/opt/stop", data="/tmp/kafka-logs")

    assert with_code(readiness.warnings, "stop-loses-data")
