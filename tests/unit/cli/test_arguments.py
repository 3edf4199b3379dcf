import os
import shlex
import subprocess
import sys
from dataclasses import replace
from datetime import datetime, time, timedelta, timezone
from itertools import product
from pathlib import Path

import pytest

from kafka_rolling_restart.cli import arguments
from kafka_rolling_restart.cli.arguments import named_source, parse
from kafka_rolling_restart.cli.options import make_parser
from kafka_rolling_restart.cli.resume import call_of, program_called, resume_line
from kafka_rolling_restart.settings.access import MetricName
from kafka_rolling_restart.settings.run import ClusterConfig


def usage_error_for(argv: list[str], capsys: pytest.CaptureFixture[str]) -> str:
    """Assert that parsing exits with code 2, and return the one-line error."""
    with pytest.raises(SystemExit) as raised:
        parse(argv)
    (line,) = capsys.readouterr().err.splitlines()
    assert raised.value.code == 2
    return line


def test_documented_defaults_are_unchanged() -> None:
    options = parse(["--cluster-type", "main"])
    defaults = {
        "check_interval": 10,
        "check_count": 12,
        "unhealthy_time_limit": 600,
        "skip": 0,
        "stop_command": "service kafka stop",
        "start_command": "service kafka start",
        "jmxproxy_port": 9090,
        "jmxproxy_prefix": "jmxproxy/localhost:9099/",
        "no_confirm": False,
        "verbose": 0,
        "metrics_timeout": 30,
    }
    assert {name: getattr(options, name) for name in defaults} == defaults


@pytest.mark.parametrize(
    "invalid_argument",
    [
        "--skip -1",
        "--check-interval -1",
        "--check-interval nan",
        "--unhealthy-time-limit inf",
        "--jmxproxy-port 70000",
        "--jmxproxy-prefix //x/y",
        "--order 1",
        "--if-newer=~/x",
        "--if-newer='/a\nb'",
        "--broker-ids 1,1",
        "--broker-ids ''",
        "--broker-ids 1,x",
        "--broker-ids 3-1",
        "--broker-ids 1-3,2",
        "--broker-ids -3",
        "--broker-ids 0-100000",
        "--exclude 1,1",
        "--stop-after 6.00",
        "--stop-after 24:00",
        "--stop-after 2026-12-18T06:00:00",
        "--started-before 2026-11-24T03:00:00",
        "--ssh-port 0",
        "--ssh-user -oProxyCommand=x",
        "--ssh-user 'a b'",
        "--ssh-host bastion",
        "--ssh-host {host}.{domain}",
        "--ssh-host {{host}}",
    ],
)
def test_invalid_argument_exits_with_code_2(
    invalid_argument: str, capsys: pytest.CaptureFixture[str]
) -> None:
    argv = shlex.split(invalid_argument)
    option_name = argv[0].partition("=")[0]
    assert option_name in usage_error_for(["-t", "main", *argv], capsys)


RUN_STARTED_AT = datetime(2026, 11, 24, 3, 0, tzinfo=timezone.utc)
WORKING_DIRECTORY = os.getcwd()
CLUSTER = ClusterConfig(type="main", name="main", zookeeper="", broker_list=(), path=None)


def resume_arguments(argv: str | list[str], began: datetime | None = RUN_STARTED_AT) -> str:
    """Return the resume command for brokers 2 and 3, without the program name."""
    options = parse(argv.split() if isinstance(argv, str) else argv)
    call = replace(call_of(options, options, CLUSTER), program="krr")
    return resume_line(call, began=began, ids=[2, 3]).removeprefix("krr ")


@pytest.mark.parametrize(
    ("option", "changes_directory"),
    [
        ("--ssh-config=x", True),
        ("--command-config x/y", True),
        ("--jmxproxy-ca x", True),
        ("--task x", True),
        ("--report x", True),
        ("--notify ./x", True),
        ("--check-command ./x", True),
        ("--report /tmp/x", False),
        ("--report=~/x", False),
    ],
)
def test_resume_command_changes_directory_for_relative_paths(
    monkeypatch: pytest.MonkeyPatch, option: str, changes_directory: bool
) -> None:
    """Task modules and local commands may depend on the working directory, as paths do."""
    monkeypatch.setattr("sys.argv", ["krr"])
    options = parse(["-t", "main", *option.split()])

    program = call_of(options, typed=options, cluster=CLUSTER).program

    assert program.startswith(f"cd {WORKING_DIRECTORY} && ") is changes_directory


def test_resume_command_drops_if_newer_for_incomplete_tasks() -> None:
    """``began=None`` means that the tasks of brokers 2 and 3 must still run.

    --if-newer would skip a broker that has already been restarted, and its tasks would never run.
    The resume command must therefore omit that option.
    """
    line = resume_arguments("-t main --if-newer /etc/kafka --if-newer=/opt/kafka", began=None)
    assert line == "-t main --broker-ids 2,3"


def test_resume_command_has_the_absolute_program_path(tmp_path: Path) -> None:
    script = tmp_path / "my bin" / "krr"
    script.parent.mkdir()
    script.touch()
    for program in (str(script), "my bin/krr", "./my bin/krr"):
        assert (
            program_called(program, directory=str(tmp_path), uses_directory=False) == f"'{script}'"
        )

    # A program that the shell found on its PATH keeps its bare name.
    assert program_called("krr", directory=str(tmp_path), uses_directory=False) == "krr"


def test_resume_command_changes_to_a_needed_working_directory_if_it_exists() -> None:
    assert (
        program_called("krr", directory="/my tasks", uses_directory=True) == "cd '/my tasks' && krr"
    )
    # The directory is an empty string if the working directory has been removed.
    assert program_called("krr", directory="", uses_directory=True) == "krr"


def test_resume_command_uses_python_m_if_the_tool_was_run_as_a_module() -> None:
    module = "kafka_rolling_restart/__main__.py"
    command = f"{sys.executable} -m kafka_rolling_restart"
    assert program_called(f"/x/{module}", directory="/tmp", uses_directory=False) == command
    # If the run depends on its working directory, the command changes to that directory first.
    assert (
        program_called(f"/x/{module}", directory="/tmp", uses_directory=True)
        == f"cd /tmp && {command}"
    )

    # In a source checkout, the cd is always needed, or Python would not find the package.
    root = str(Path(arguments.__file__).parents[2])
    assert (
        program_called(f"{root}/{module}", directory=root, uses_directory=False)
        == f"cd {root} && {command}"
    )


OPTIONS_WITH_SECRETS = """
--task-args '--to 3 --token hunter2'
--task-args=--password=hunter2
--task x --task-args '--retries 3' --task-args 'secret: hunter2' --task-args 'x --token=hunter2'
--stop-command 'curl http://me:hunter2@stop/'
"""


@pytest.mark.parametrize("command_line", OPTIONS_WITH_SECRETS.strip().splitlines())
def test_resume_command_replaces_a_secret_with_a_variable(command_line: str) -> None:
    """Each command line contains the secret "hunter2" in one or two of its values."""
    argv = ["-t", "main", *shlex.split(command_line)]
    line = resume_arguments(argv)
    assert "hunter2" not in line

    # Without the variables, the shell fails and explains what to set.
    print_arguments = ["sh", "-c", f"set -- {line}; for word; do printf '%s\\0' \"$word\"; done"]
    process = subprocess.run(print_arguments, capture_output=True, text=True, env={})
    assert process.returncode != 0
    assert process.stdout == ""
    assert "set it to the --" in process.stderr

    # With the variables, the shell restores the original values.
    secrets = [argument.removeprefix("--task-args=") for argument in argv if "hunter2" in argument]
    # A variable is named after its option. A second secret in that option gets the suffix _2.
    variable = "STOP_COMMAND" if "--stop-command" in argv else "TASK_ARGS"
    env = dict(zip((variable, f"{variable}_2"), secrets, strict=False))
    process = subprocess.run(print_arguments, capture_output=True, text=True, env=env, check=True)
    resumed_options = parse(process.stdout.split("\0")[:-1])
    original_options = parse(argv)
    assert resumed_options.task_args == original_options.task_args
    assert resumed_options.stop_command == original_options.stop_command


def test_every_duration_is_a_number_of_seconds_or_has_a_unit() -> None:
    seconds_by_text = {"90": 90, "0.5": 0.5, "1e3": 1000, "90s": 90, "5m": 300, "2h": 7200}
    seconds_by_text |= {"5:00": 300, "1:30:00": 5400}  # YAML's base-60 notation
    # The help shows the value of every duration option as S, for seconds.
    duration_options = [action for action in make_parser()._actions if action.metavar == "S"]
    assert len(duration_options) == 6

    for option, (text, expected_s) in product(duration_options, seconds_by_text.items()):
        namespace = parse(["-t", "main", option.option_strings[0], text])
        assert getattr(namespace, option.dest) == expected_s


def test_timestamp_with_a_time_zone_is_parsed() -> None:
    """--started-before converts a timestamp to its age in seconds."""
    three_hours_ago = datetime.now(timezone(timedelta(hours=5))) - timedelta(hours=3)
    age_s = parse(["-t", "main", "--started-before", three_hours_ago.isoformat()]).started_before
    assert age_s == pytest.approx(3 * 3600, abs=60)


# Each command line, with the option values that it sets.
EXPECTED_VALUES: dict[str, dict[str, object]] = {
    "-b 1 2 3": {"broker_ids": [1, 2, 3]},
    "-b 1,2,3": {"broker_ids": [1, 2, 3]},
    "--broker-ids 1-2 3": {"broker_ids": [1, 2, 3]},
    "-b 1, 2, 3": {"broker_ids": [1, 2, 3]},
    "-b 1 ,2 ,3,": {"broker_ids": [1, 2, 3]},
    # Repeated --exclude options accumulate, so that no excluded broker is restarted.
    "-b 5 -b 6 --exclude 2 --exclude 3,4": {"broker_ids": [6], "exclude": [2, 3, 4]},
    # The trailing slash is removed, because the path may be a symbolic link.
    "--if-newer /opt/kafka/": {"if_newer": ["/opt/kafka"]},
    "--if-newer /": {"if_newer": ["/"]},
    "--stop-after 6:00": {"until": time(6)},
    "--until 2026-11-24T03:00:00Z": {"until": RUN_STARTED_AT},
    "--until 1.5h": {"until": 5400.0},
    "--task a --task-args=-f": {"task": ["a"], "task_args": ["-f"]},
    "--prometheus-name offline=c": {
        "prometheus_name": [MetricName(key="offline", metric="c", labels={})]
    },
    """--prometheus-name 'state=a_b{x="1",y="z z"}'""": {
        "prometheus_name": [MetricName(key="state", metric="a_b", labels={"x": "1", "y": "z z"})]
    },
}


@pytest.mark.parametrize(("command_line", "expected_values"), EXPECTED_VALUES.items())
def test_arguments_parse_to_the_expected_values(
    command_line: str, expected_values: dict[str, object]
) -> None:
    values = vars(parse(["-t", "main", *shlex.split(command_line)]))
    assert {name: values[name] for name in expected_values} == expected_values


# Each line is "command line: part of the expected error". CLUSTER_SHORTHANDS defines -k and -z.
USAGE_ERRORS = """
: name the cluster: --bootstrap-server HOST:PORT (KRaft), --zookeeper HOSTS/CHROOT, or
-c main: name the cluster
-k --zookeeper zk: --bootstrap-server and --zookeeper are mutually exclusive: use only one
-k --zookeeper-key k --listener x: --zookeeper-key requires --zookeeper-cert
-k -c main: --bootstrap-server and --cluster-name are mutually exclusive
-k k2:9092: k2:9092; separate addresses with commas and no spaces
--broker-list k1:9092: --broker-list: use --bootstrap-server
--zookeeper: --zookeeper: expected one argument
-z --zookeeper-auth sasl: --zookeeper-auth requires --zookeeper-user
-t main --zookeeper-user '': the value is not a name: it must be non-empty
-z --jmxproxy-ca f: --jmxproxy-ca requires https: add --jmxproxy-scheme https
-z --jolokia-ca f: add --jolokia-scheme https
-t main --jmxproxy-user me:pw: is not a name
-t main --jmxproxy-host p/q: 'p/q' is not a host name
-t main --jmxproxy-port x: --jmxproxy-port: 'x' is not a whole number from 1 to 65535
-t main --jmxproxy-prefix j/{hots}:1: only placeholder allowed is {host}
-t main --jmxproxy-prefix j?x: 'j?x' is not a URL path
-t main --jmxproxy-prefix http://x/y: 'http://x/y' is not a URL path, such as
-z --jmxproxy-host p: --jmxproxy-host is shared by all brokers: add {host} to
-z --prometheus-host gate: add {host} to --prometheus-path
-z --metrics-over-ssh --jmxproxy-host p: and --jmxproxy-host are mutually exclusive
-z --metrics-over-ssh --metrics none: conflicts with --metrics none: remove one
-z --jolokia-port 7771 --jmx-user me: --jmx-user and --jolokia-port belong to different
-z --metrics jmxproxy --jolokia-port 8778: --metrics jmxproxy and --jolokia-port belong
-t main --prometheus-name stat=x: 'stat=x' does not have the form KEY=METRIC
-t main --prometheus-name state=x{a=b}: does not have the form KEY=METRIC
-z --active-controller-for-last --max-unavailable 2: requires one broker at a time
-z --order rack --skip 1: use --exclude
-z --broker-ids 1 --skip 1: --skip and --broker-ids are mutually exclusive
-z --order id --broker-ids 1: --order and --broker-ids
-z --report roll --report-html ./roll: --report and --report-html name the same file
-z --report-html r.prom --metrics-file ./r.prom: --report-html and --metrics-file name the same
-t main --stop-command '': --stop-command: '' is empty: specify the command to run
-t main --start-command 'up {broker_id}': has {broker_id}; the placeholders are {id} and {host}
-t main --check-count 0: --check-count: '0' is not a whole number of 1 or more
-k -qv: --quiet and --verbose are mutually exclusive
-t main --task up.py: is a file: pass its module name, up,
-t main --task ./up: is a file: pass its module name, up,
-t main --task-args -f: if the value begins with -, write OPTION=VALUE
-t main --pause 5min: '5min' is not a duration
-t main --pause 12d: '12d' is not a duration between 0 and 1000000 s
-t main --stop-after 99999999d: '99999999d' is not a value like 2h, a time like 06:00, or
-t main --stop-after 0600: '0600' is not a value like 2h, a time like 06:00, or
-t main --started-before 2026: '2026' is not a value like 2h or a timestamp like 2026
-t main --stop_command=x: did you mean --stop-command?
-t main dry-run: did you mean --dry-run?
-t main --check-int 5: did you mean --check-interval?
-t main --brokers-ids 1 --skipp 2: did you mean --broker-ids and --skip?
-t main --yes: use --no-confirm
-t main -y: use --no-confirm
-t main --config x: use --command-config for Kafka's clients
-t main --user=me: use --ssh-user
-t main --timeout 20m: use --unhealthy-time-limit
-t main --json: use --report -
-t main --check: use --dry-run
-t main --serial 1: use --max-unavailable
-t main --limit 2: use --broker-ids
-t main --debug: use --verbose
-b kafka1:9092: is an address: -b takes broker ids. Use --bootstrap-server
-t main --resume: --resume: run the command printed at the end of the aborted run
-t main --password pw: Add --ask-ssh-password or --ask-sudo-password
-t main --stop-check-interval 30: --stop-check-interval: remove it
-k --health 3: arguments: 3; to select brokers, use --broker-ids [
-k --health 1,4-6: to select brokers, use --broker-ids
-k --watch-clients --ignore-clients batch reports: reports; separate the values of --ignore-clients
-k --accept-out-of-sync a order: order; separate the values of --accept-out-of-sync with commas
-k --watch-clients orders: arguments: orders; --watch-clients takes no value [
-k --no-confirm dryrun: did you mean --dry-run?
-k --stop-command stop kafka 3: quote its command as one argument
--explain watch-clients: --watch-clients is an option: see --help watch-clients
--explain broker-dwn: did you mean broker-down
--explain nonsense: --explain alone lists all codes
"""
CLUSTER_SHORTHANDS = {"-k": ["--bootstrap-server", "k1:9092"], "-z": ["--zookeeper", "zk"]}


@pytest.mark.parametrize(
    ("command_line", "expected_error"),
    [line.split(": ", maxsplit=1) for line in USAGE_ERRORS.strip().splitlines()],
)
def test_usage_error_is_reported_in_one_line(
    command_line: str, expected_error: str, capsys: pytest.CaptureFixture[str]
) -> None:
    argv: list[str] = []
    for argument in shlex.split(command_line):
        argv += CLUSTER_SHORTHANDS.get(argument, [argument])

    error = usage_error_for(argv, capsys)
    assert expected_error in error
    assert error.endswith(" [wrong-usage]")

    if "--explain" not in argv:
        assert error.startswith("kafka-rolling-restart: error: ")


@pytest.mark.parametrize(
    ("command_line", "expected_source"),
    [
        ("", None),
        ("--allow-cached-metrics --metrics-timeout 5", None),
        ("--jmxproxy-port 9090", "jmxproxy"),
        ("--jmx-user me", "jmxproxy"),
        ("--jolokia-prefix=jolokia/", "jolokia"),
        ("--metrics Jolokia", "jolokia"),
        ("--jolokia-port 7771 --metrics jolokia", "jolokia"),
        ("--metrics none", "none"),
        ("--prometheus-name state=x", "prometheus"),
    ],
)
def test_source_option_selects_its_source_even_with_the_default_value(
    command_line: str, expected_source: str | None
) -> None:
    """An option of a metrics source selects that source. 9090 is JMXProxy's default port."""
    assert named_source(parse(["-t", "main", *command_line.split()])) == expected_source


# Completes each argument through argcomplete's shell protocol, and writes the completions of
# argument N to a file named N. The script imports the package once, then forks for each argument.
COMPLETION_SCRIPT = """
import os, sys
import kafka_rolling_restart.main
from kafka_rolling_restart.__main__ import run

for number, line in enumerate(sys.argv[1:]):
    if os.fork() == 0:
        os.environ["_ARGCOMPLETE_STDOUT_FILENAME"] = str(number)
        os.environ["COMP_LINE"], os.environ["COMP_POINT"] = line, str(len(line))
        sys.argv = ["kafka-rolling-restart"]
        run()
    assert os.wait()[1] == 0
"""


def test_the_shell_completes_cluster_types_names_and_options(tmp_path: Path) -> None:
    """A script completes each line as a shell would, and writes the results to files 0, 1, ..."""
    directory = tmp_path / ".kafka_discovery"
    directory.mkdir()
    (directory / "main.yaml").write_text("clusters: {east: {}, europe: {}, west: {}}")
    # This file is invalid YAML, so it offers a cluster type but no cluster names.
    (directory / "mirror.yaml").write_text("a: [")
    (directory / "other.yaml").write_text("clusters: {south: {}}")
    expected_completions = {
        "kafka-rolling-restart -t ": ["main", "mirror", "other"],
        "kafka-rolling-restart --cluster-type m": ["main", "mirror"],
        "kafka-rolling-restart -t main -c ": ["east", "europe", "west"],
        "kafka-rolling-restart -t main --cluster-name e": ["east", "europe"],
        "kafka-rolling-restart --cluster-type=main --cluster-name=w": ["--cluster-name=west"],
        "kafka-rolling-restart -t mirror -c ": [],
        "kafka-rolling-restart -t nothing -c ": [],
        "kafka-rolling-restart -c ": [],
        "kafka-rolling-restart --repo": ["--report", "--report-html"],
    }
    # These variables activate argcomplete. COMP_TYPE 9 is the ASCII code of the Tab key.
    protocol = {"_ARGCOMPLETE": "1", "_ARGCOMPLETE_IFS": "\n", "_ARGCOMPLETE_SUPPRESS_SPACE": "1"}
    environ = {"HOME": str(tmp_path), "PYTHONPATH": os.getcwd(), "COMP_TYPE": "9", **protocol}
    command = [sys.executable, "-c", COMPLETION_SCRIPT, *expected_completions]

    process = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, timeout=60)
    assert (process.returncode, process.stdout, process.stderr) == (0, b"", b"")

    for index, (line, expected) in enumerate(expected_completions.items()):
        completions = (tmp_path / str(index)).read_text().splitlines()
        assert sorted(completion.strip() for completion in completions) == expected, line


@pytest.mark.parametrize(
    "service", ["ssh", "sudo", "jolokia", "prometheus", "jmxproxy", "jmx", "zookeeper"]
)
def test_password_argument_is_rejected_and_not_shown(
    capsys: pytest.CaptureFixture[str], service: str
) -> None:
    option = f"--{service}-password"
    for argv in ([option, "hunter2"], [f"{option}=hunter2"], [option]):
        error = usage_error_for(["-t", "main", *argv], capsys)
        variable = f"KAFKA_ROLLING_RESTART_{service.upper()}_PASSWORD"
        assert f"Set {variable} in the environment" in error
        assert "hunter2" not in error
        if service in ("ssh", "sudo"):
            assert f", or add --ask-{service}-password" in error


@pytest.mark.parametrize(
    "option", ["ssh-pasword", "ssh-pass", "ask-ssh-password", "ask-sudo-password", "api-token"]
)
def test_value_of_a_mistyped_password_option_is_not_shown(
    capsys: pytest.CaptureFixture[str], option: str
) -> None:
    for argv in ([f"--{option}", "hunter2"], [f"--{option}=hunter2"]):
        assert "hunter2" not in usage_error_for(["-t", "main", *argv], capsys)


LIST_MODULES_SCRIPT = """
import os, sys
before, exit_now = set(sys.modules), os._exit
def list_and_exit(status):
    print(*set(sys.modules) - before, file=sys.stderr, flush=True)
    exit_now(status)
os._exit = list_and_exit
from kafka_rolling_restart.__main__ import run
run()
"""


@pytest.mark.parametrize(
    ("command_line", "expected_output"),
    [("--help", "--dry-run"), ("--explain broker-down", "broker-down: ")],
)
def test_help_imports_neither_third_party_libraries_nor_the_restart_code(
    command_line: str, expected_output: str
) -> None:
    """The script runs the tool, and lists every module that the tool imported on stderr."""
    command = [sys.executable, "-c", LIST_MODULES_SCRIPT, *command_line.split()]
    process = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert process.returncode == 0, process.stderr
    assert expected_output in process.stdout, process.stderr

    modules = process.stderr.split()
    packages = {module.split(".")[0] for module in modules}
    packages.discard("_missing_stdlib_info")  # a part of Python 3.15 that it does not list
    assert packages - sys.stdlib_module_names == {"kafka_rolling_restart"}

    own_modules = [module for module in modules if module.startswith("kafka_rolling_restart.")]
    layers = {module.split(".")[1] for module in own_modules}
    assert not layers & {"main", "roll", "rules", "restart", "hosts", "registry", "metrics"}


def test_explain_without_a_code_lists_all_codes(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as raised:
        parse(["--explain"])
    assert raised.value.code == 0
    assert "\n  broker-down " in capsys.readouterr().out


def test_multiline_command_is_preserved_in_the_resume_command() -> None:
    script = "set -e\\tx\necho 'a  b'\napt-get install -y kafka=4.1.1"
    line = resume_arguments(["-t", "main", "--while-stopped", script])
    assert "\n" not in line

    for shell in ("sh", "bash"):
        process = subprocess.run(
            [shell, "-c", f"printf '%s|' {line}"], capture_output=True, text=True
        )
        assert script in process.stdout.split("|")
