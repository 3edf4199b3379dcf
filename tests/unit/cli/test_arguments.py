import os
import re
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


def said_at_the_end(words: list[str], capsys: pytest.CaptureFixture[str]) -> str:
    """Return the one line that is said of a command line that is wrong."""
    with pytest.raises(SystemExit) as end:
        parse(words)
    (line,) = capsys.readouterr().err.splitlines()
    assert end.value.code == 2
    return line


def test_documented_defaults_are_unchanged() -> None:
    options = parse(["--cluster-type", "main"])
    known = {
        **{"check_interval": 10, "check_count": 12, "unhealthy_time_limit": 600, "skip": 0},
        **{"stop_command": "service kafka stop", "start_command": "service kafka start"},
        **{"jmxproxy_port": 9090, "jmxproxy_prefix": "jmxproxy/localhost:9099/"},
        **{"no_confirm": False, "verbose": 0, "metrics_timeout": 30},
    }
    assert {name: getattr(options, name) for name in known} == known


WRONG = r"""
--skip -1 | --check-interval -1 | --check-interval nan | --unhealthy-time-limit inf
--jmxproxy-port 70000 | --jmxproxy-prefix //x/y | --order 1 | --if-newer=~/x | --if-newer='/a
b' | --broker-ids 1,1 | --broker-ids '' | --broker-ids 1,x | --broker-ids 3-1 | --broker-ids 1-3,2
--broker-ids -3 | --broker-ids 0-100000 | --exclude 1,1 | --stop-after 6.00 | --stop-after 24:00
--stop-after 2026-12-18T06:00:00 | --started-before 2026-11-24T03:00:00
--ssh-port 0 | --ssh-user -oProxyCommand=x | --ssh-user 'a b'
--ssh-host bastion | --ssh-host {host}.{domain} | --ssh-host {{host}}
"""


def test_invalid_argument_exits_with_code_2(capsys: pytest.CaptureFixture[str]) -> None:
    for wrong in re.split(r" \| |\n(?=--)", WRONG.strip()):
        words = shlex.split(wrong)
        assert words[0].partition("=")[0] in said_at_the_end(["-t", "main", *words], capsys)


BEGAN = datetime(2026, 11, 24, 3, 0, tzinfo=timezone.utc)
HERE = os.getcwd()
CLUSTER = ClusterConfig("main", "main", "", (), None)


def resumed(words: str | list[str], began: datetime | None = BEGAN) -> str:
    """Return the command that goes on with two brokers, without the program."""
    typed = parse(words.split() if isinstance(words, str) else words)
    call = replace(call_of(typed, typed, CLUSTER), program="krr")
    return resume_line(call, began, [2, 3]).removeprefix("krr ")


def test_resume_command_changes_directory_for_relative_paths(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("sys.argv", ["krr"])
    relative = "--ssh-config=x,--command-config x/y,--jmxproxy-ca x,--task x,--report x"
    relative += ",--notify ./x,--check-command ./x"
    for words in (*relative.split(","), "--report /tmp/x", "--report=~/x"):
        typed = parse(["-t", "main", *words.split()])
        has_folder = call_of(typed, typed, CLUSTER).program.startswith(f"cd {HERE} && ")
        assert has_folder is ("/tmp" not in words and "~" not in words)


def test_resume_command_drops_if_newer_for_incomplete_tasks() -> None:
    line = resumed("-t main --if-newer /etc/kafka --if-newer=/opt/kafka", None)
    assert line == "-t main --broker-ids 2,3"


def test_resume_command_has_the_absolute_program_path(tmp_path: Path) -> None:
    script = tmp_path / "my bin" / "krr"
    script.parent.mkdir()
    script.touch()
    for program in (str(script), "my bin/krr", "./my bin/krr"):
        assert program_called(program, str(tmp_path), False) == f"'{script}'"
    assert program_called("krr", str(tmp_path), False) == "krr"
    assert program_called("krr", "/my tasks", True) == "cd '/my tasks' && krr"
    assert program_called("krr", "", True) == "krr"  # the folder was removed
    module = "kafka_rolling_restart/__main__.py"
    command = f"{sys.executable} -m kafka_rolling_restart"
    assert program_called(f"/x/{module}", "/tmp", False) == command
    assert program_called(f"/x/{module}", "/tmp", True) == f"cd /tmp && {command}"
    root = str(Path(arguments.__file__).parents[2])
    assert program_called(f"{root}/{module}", root, False) == f"cd {root} && {command}"


SECRETS = """
--task-args '--to 3 --token hunter2'
--task-args=--password=hunter2
--task x --task-args '--retries 3' --task-args 'secret: hunter2' --task-args 'x --token=hunter2'
--stop-command 'curl http://me:hunter2@stop/'
"""


@pytest.mark.parametrize("words", SECRETS.strip().splitlines())
def test_resume_command_replaces_a_secret_with_a_variable(words: str) -> None:
    given = shlex.split(words)
    line = resumed(["-t", "main", *given])
    assert "hunter2" not in line
    script = f"set -- {line}; for word; do printf '%s\\0' \"$word\"; done"
    bare = subprocess.run(["sh", "-c", script], capture_output=True, text=True, env={})
    assert bare.returncode != 0 and bare.stdout == "" and "set it to the --" in bare.stderr
    secrets = [word.removeprefix("--task-args=") for word in given if "hunter2" in word]
    name = "STOP_COMMAND" if "--stop-command" in given else "TASK_ARGS"
    env = dict(zip((name, f"{name}_2"), secrets, strict=False))
    done = subprocess.run(["sh", "-c", script], capture_output=True, text=True, env=env, check=True)
    again, typed = parse(done.stdout.split("\0")[:-1]), parse(["-t", "main", *given])
    for name in ("task_args", "stop_command"):
        assert getattr(again, name) == getattr(typed, name)


def test_every_duration_is_a_number_of_seconds_or_has_a_unit() -> None:
    known = {"90": 90, "0.5": 0.5, "1e3": 1000, "90s": 90, "5m": 300, "2h": 7200}
    known |= {"5:00": 300, "1:30:00": 5400}  # as files of YAML had it
    options = [one for one in make_parser()._actions if one.metavar == "S"]
    assert len(options) == 6
    for option, (text, expected) in product(options, known.items()):
        found = parse(["-t", "main", option.option_strings[0], text])
        assert getattr(found, option.dest) == expected


def test_timestamp_with_a_time_zone_is_parsed() -> None:
    moment = datetime.now(timezone(timedelta(hours=5))) - timedelta(hours=3)
    found = parse(["-t", "main", "--started-before", moment.isoformat()]).started_before
    assert found == pytest.approx(10_800, abs=60)


# a command line, and what it sets; whoever leaves out 2 and then 3 does not want 2 to be restarted
MEANT: dict[str, dict[str, object]] = {
    "-b 1 2 3": {"broker_ids": [1, 2, 3]},
    "-b 1,2,3": {"broker_ids": [1, 2, 3]},
    "--broker-ids 1-2 3": {"broker_ids": [1, 2, 3]},
    "-b 1, 2, 3": {"broker_ids": [1, 2, 3]},
    "-b 1 ,2 ,3,": {"broker_ids": [1, 2, 3]},
    "-b 5 -b 6 --exclude 2 --exclude 3,4": {"broker_ids": [6], "exclude": [2, 3, 4]},
    "--if-newer /opt/kafka/": {"if_newer": ["/opt/kafka"]},  # also where it is a link
    "--if-newer /": {"if_newer": ["/"]},
    "--stop-after 6:00": {"until": time(6)},
    "--until 2026-11-24T03:00:00Z": {"until": BEGAN},
    "--until 1.5h": {"until": 5400.0},
    "--task a --task-args=-f": {"task": ["a"], "task_args": ["-f"]},
    "--prometheus-name offline=c": {"prometheus_name": [MetricName("offline", "c", {})]},
    """--prometheus-name 'state=a_b{x="1",y="z z"}'""": {
        "prometheus_name": [MetricName("state", "a_b", {"x": "1", "y": "z z"})]
    },
}


def test_arguments_parse_to_the_expected_values() -> None:
    for words, meant in MEANT.items():
        found = vars(parse(["-t", "main", *shlex.split(words)]))
        assert {name: found[name] for name in meant} == meant


# a command line, and what is said of it
REFUSED = """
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
CLUSTERS = {"-k": ["--bootstrap-server", "k1:9092"], "-z": ["--zookeeper", "zk"]}


def test_usage_error_is_reported_in_one_line(capsys: pytest.CaptureFixture[str]) -> None:
    for line in REFUSED.strip().splitlines():
        given, _, said = line.partition(": ")
        words = [word for one in shlex.split(given) for word in CLUSTERS.get(one, [one])]
        last = said_at_the_end(words, capsys)
        assert said in last, line
        assert last.startswith("kafka-rolling-restart: error: ") or "--explain" in words
        assert last.endswith(" [wrong-usage]")


def test_source_option_selects_its_source_even_with_the_default_value() -> None:
    for words, source in {
        "": None,
        "--allow-cached-metrics --metrics-timeout 5": None,
        "--jmxproxy-port 9090": "jmxproxy",
        "--jmx-user me": "jmxproxy",
        "--jolokia-prefix=jolokia/": "jolokia",
        "--metrics Jolokia": "jolokia",
        "--jolokia-port 7771 --metrics jolokia": "jolokia",
        "--metrics none": "none",
        "--prometheus-name state=x": "prometheus",
    }.items():
        assert named_source(parse(["-t", "main", *words.split()])) == source


# Answers each line as the shell function of register-python-argcomplete asks for it, in a process
# of its own, for which everything was loaded before.
COMPLETE = """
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
    folder = tmp_path / ".kafka_discovery"
    folder.mkdir()
    (folder / "main.yaml").write_text("clusters: {east: {}, europe: {}, west: {}}")
    (folder / "mirror.yaml").write_text("a: [")
    (folder / "other.yaml").write_text("clusters: {south: {}}")
    offered = {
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
    shell = {"_ARGCOMPLETE": "1", "_ARGCOMPLETE_IFS": "\n", "_ARGCOMPLETE_SUPPRESS_SPACE": "1"}
    environ = {"HOME": str(tmp_path), "PYTHONPATH": os.getcwd(), "COMP_TYPE": "9", **shell}
    command = [sys.executable, "-c", COMPLETE, *offered]
    done = subprocess.run(command, cwd=tmp_path, env=environ, capture_output=True, timeout=60)
    assert (done.returncode, done.stdout, done.stderr) == (0, b"", b"")
    answers = [(tmp_path / str(number)).read_text().split("\n") for number in range(len(offered))]
    found = [sorted(word.strip() for word in words if word) for words in answers]
    assert dict(zip(offered, found, strict=True)) == offered


def test_password_argument_is_rejected_and_not_shown(capsys: pytest.CaptureFixture[str]) -> None:
    for name in ("ssh", "sudo", "jolokia", "prometheus", "jmxproxy", "jmx", "zookeeper"):
        option = f"--{name}-password"
        for words in ([option, "hunter2"], [f"{option}=hunter2"], [option]):
            said = said_at_the_end(["-t", "main", *words], capsys)
            variable = f"KAFKA_ROLLING_RESTART_{name.upper()}_PASSWORD"
            assert f"Set {variable} in the environment" in said and "hunter2" not in said
            assert name not in ("ssh", "sudo") or f", or add --ask-{name}-password" in said
    for option in ("ssh-pasword", "ssh-pass", "ask-ssh-password", "ask-sudo-password", "api-token"):
        for words in ([f"--{option}", "hunter2"], [f"--{option}=hunter2"]):
            assert "hunter2" not in said_at_the_end(["-t", "main", *words], capsys)


LIST_MODULES = """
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
    ("words", "printed"),
    [("--help", "--dry-run"), ("--explain broker-down", "broker-down: ")],
)
def test_help_loads_no_library_and_no_step_of_a_roll(words: str, printed: str) -> None:
    command = [sys.executable, "-c", LIST_MODULES, *words.split()]
    done = subprocess.run(command, capture_output=True, text=True, timeout=30)
    assert done.returncode == 0 and printed in done.stdout, done.stderr
    modules = [name.split(".") for name in done.stderr.split()]
    assert {name[0] for name in modules} - sys.stdlib_module_names == {"kafka_rolling_restart"}
    layers = {name[1] for name in modules if name[0] == "kafka_rolling_restart" and name[1:]}
    assert not layers & {"main", "roll", "rules", "restart", "hosts", "registry", "metrics"}


def test_explain_without_a_code_lists_all_codes(capsys: pytest.CaptureFixture[str]) -> None:
    with pytest.raises(SystemExit) as end:
        parse(["--explain"])
    assert end.value.code == 0
    assert "\n  broker-down " in capsys.readouterr().out


def test_multiline_command_is_preserved_in_the_resume_command() -> None:
    script = "set -e\\tx\necho 'a  b'\napt-get install -y kafka=4.1.1"
    line = resumed(["-t", "main", "--while-stopped", script])
    assert "\n" not in line
    for shell in ("sh", "bash"):
        done = subprocess.run([shell, "-c", f"printf '%s|' {line}"], capture_output=True, text=True)
        assert script in done.stdout.split("|")
