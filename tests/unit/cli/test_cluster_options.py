"""Options that a cluster's own file gives: they mean what they mean on the command line, which
wins."""

import argparse
import os
import shlex
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from kafka_rolling_restart.cli import arguments, config_files
from kafka_rolling_restart.cli.arguments import named_source
from kafka_rolling_restart.cli.cluster_options import NOT_IN_A_FILE, FileOptions, merge
from kafka_rolling_restart.cli.options import make_parser
from kafka_rolling_restart.cli.resume import Call, resume_line
from kafka_rolling_restart.cli.setup import Setup, make_setup
from kafka_rolling_restart.errors import ExitStatus, UsageError
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput

OPTIONS = """
        metrics: none
        check-interval: 30
        unhealthy-time-limit: 0.5
        stop-command: systemctl stop kafka
        controllers-last: true
        allow-hosts: ["kafka4", "*.example.com"]
        task: upgrade
        task-args: --to 4.1
"""


def write(folder: Path, options: str, more: str = "") -> Path:
    path = folder / "main.yaml"
    path.write_text(
        "clusters:\n  east:\n    broker_list: [kafka1:9092]\n"
        f"{more}    rolling_restart:{options}\nlocal_config: {{cluster: east}}\n"
    )
    return path


def merged(folder: Path, options: str, *words: str) -> tuple[argparse.Namespace, FileOptions]:
    write(folder, options)
    return merge(["-t", "main", *words], config_files.load("main", None, [folder]))


def made(folder: Path, *words: str) -> Setup:
    """Make the setup of a run, as the command does."""
    argv = ["-t", "main", "--discovery-base-path", str(folder), *words]
    environ = {"HOME": str(folder)}
    return make_setup(arguments.parse(argv), argv, environ, None, Report(CapturedOutput()))


def test_file_options_do_not_leak_into_the_next_parse(tmp_path: Path) -> None:
    before = vars(make_parser().parse_args([]))
    merged(tmp_path, OPTIONS, "--exclude", "4", "--accept-out-of-sync", "orders", "-v")
    assert vars(make_parser().parse_args([])) == before
    with pytest.raises(SystemExit) as ended:
        make_parser().parse_args(["--check-count", "none"])
    assert ended.value.code == ExitStatus.USAGE  # not an error that nobody expects


def test_file_options_parse_like_command_line_options(tmp_path: Path) -> None:
    options, _ = merged(tmp_path, OPTIONS)
    words = "-t main --metrics=none --check-interval=30 --unhealthy-time-limit=0.5 --task=upgrade"
    words += " --controllers-last --allow-hosts=kafka4 --allow-hosts=*.example.com"
    more = ("--stop-command=systemctl stop kafka", "--task-args=--to 4.1")
    typed = arguments.parse([*words.split(), *more])
    assert vars(options) | {"typed": None} == vars(typed) | {"typed": None}


def test_command_in_the_file_may_fetch_a_secret(tmp_path: Path) -> None:
    for name, value in (
        ("notify", 'curl -u "$BOT:$(cat ~/.bot)" https://chat.example.com/'),
        ("stop-command", "curl -u ops:$(cat /etc/lb.pw) http://lb/; service kafka stop"),
        ("task-args", "--routing-key R01"),
    ):
        options, _ = merged(tmp_path, f" {{task: x, {name}: '{value}'}}")
        found = getattr(options, name.replace("-", "_"))
        assert value in (found if isinstance(found, list) else [found])


def test_resume_command_overrides_the_canary_count_of_the_file(tmp_path: Path) -> None:
    write(tmp_path, " {canary: 1}")
    setup = made(tmp_path)
    assert setup.pace.canary == 1
    assert " --canary 1 " in setup.resume([2], setup.pace)
    assert " --canary 0 " in setup.resume([2], replace(setup.pace, canary=0))


@pytest.mark.parametrize(
    ("in_file", "typed"),
    [(" {isr-grace: 60s, allow-downtime: true}", ""), (" {}", "--isr-grace 60s --allow-downtime")],
)
def test_isr_grace_and_allow_downtime_apply_to_the_run_and_its_resume_command(
    tmp_path: Path, in_file: str, typed: str
) -> None:
    write(tmp_path, in_file)
    first = made(tmp_path, *typed.split())
    words = shlex.split(first.resume([2], first.pace))
    argv = words[words.index("-t") :]
    environ = {"HOME": str(tmp_path)}
    resumed = make_setup(arguments.parse(argv), argv, environ, None, Report(CapturedOutput()))
    for setup in (first, resumed):
        assert (setup.availability.isr_grace, setup.availability.allows_downtime) == (60, True)


# options of a file | what was typed | which of the file give way
GIVE_WAY = """
check-interval: 30, pause: 3 | --check-interval 10 | check-interval
allow-hosts: [a, b] | --allow-hosts c | allow-hosts
controllers-last: true | --controllers-first | controllers-last
order: rack | --broker-ids 3,1 | order
order: rack | --skip 1 | order
if-newer: /a | --broker-ids 3,1 | if-newer
task: upgrade, task-args: x | --task other | task task-args
task: upgrade, task-args: x | --task-args y | task-args
metrics: jolokia, controller-metrics-port: 7770 | --metrics none | metrics controller-metrics-port
metrics: jolokia, controller-metrics-port: 7 | --prometheus-port 1 | metrics controller-metrics-port
metrics: jolokia, controller-metrics-port: 7770 | --jolokia-port 1 |
controller-metrics-port: 7770 | --metrics jolokia |
metrics: jmxproxy, allow-cached-metrics: true | --metrics jolokia | metrics allow-cached-metrics
jolokia-host: gate, jolokia-prefix: '{host}/' | --metrics-over-ssh | jolokia-host
jolokia-host: gate, jolokia-prefix: '{host}/' | --jolokia-prefix x/ | jolokia-host jolokia-prefix
jolokia-host: gate, jolokia-prefix: '{host}/' | --jolokia-host other | jolokia-host
jolokia-scheme: https, jolokia-ca: /x | --jolokia-scheme http | jolokia-scheme jolokia-ca
jolokia-port: 1, jolokia-user: me | --metrics none | jolokia-port jolokia-user
metrics: none | --metrics-over-ssh | metrics
max-unavailable: 2 | --active-controller-for-last | max-unavailable
active-controller-for-last: true | --max-unavailable 2 | active-controller-for-last
report: /a/x | --metrics-file /a/x | report
"""


@pytest.mark.parametrize("line", GIVE_WAY.strip().splitlines())
def test_command_line_overrides_conflicting_file_options(tmp_path: Path, line: str) -> None:
    lines, typed, gone = map(str.strip, line.split("|"))
    options, found = merged(tmp_path, f" {{{lines}}}", *typed.split())
    assert list(arguments.problems(options)) == []
    assert found.replaced == tuple(f"--{one}" for one in gone.split())


def test_command_line_source_option_overrides_the_metrics_source(tmp_path: Path) -> None:
    for line, typed, source in (
        ("metrics: none", "--jmxproxy-port 9091", "jmxproxy"),
        ("metrics: jmxproxy, jmxproxy-port: 9091", "--jolokia-port 1", "jolokia"),
        ("jolokia-port: 8778", "", "jolokia"),
        ("jmxproxy-port: 9091", "--metrics none", "none"),
        ("jolokia-port: 8778", "--prometheus-port 9404", "prometheus"),
    ):
        options, _ = merged(tmp_path, f" {{{line}}}", *typed.split())
        assert named_source(options) == source


def test_every_flag_in_the_file_can_be_negated_on_the_command_line(tmp_path: Path) -> None:
    parser = make_parser()
    assert {f"--{name}" for name in NOT_IN_A_FILE} <= parser._option_string_actions.keys()
    for action in parser._actions:
        name = action.option_strings[-1].removeprefix("--")
        if action.nargs != 0 or name in NOT_IN_A_FILE or name.startswith(("no-", "controllers-")):
            continue
        line = f"\n        {name}: true"
        assert getattr(merged(tmp_path, line)[0], action.dest) is True
        assert getattr(merged(tmp_path, line, f"--no-{name}")[0], action.dest) is False


def test_plan_lists_the_options_from_the_file(tmp_path: Path) -> None:
    _, found = merged(tmp_path, " {metrics: none, stop-command: stop it}", "--metrics", "none")
    assert found.lines() == [
        f"options in {tmp_path}/main.yaml: '--stop-command=stop it'; the command line overrides "
        "--metrics"
    ]
    assert FileOptions().lines() == []
    assert FileOptions("/x", ("--pause=5",)).lines() == ["options in /x: --pause=5"]
    (line,) = FileOptions("/x", replaced=("--pause",)).lines()
    assert line == "options in /x: none is used; the command line overrides --pause"


# an option of a file | what is said of it
WRONG = """
chek-interval: 3 | there is no such option; did you mean check-interval?
check_interval: 3 | there is no such option; did you mean check-interval?
--check-interval: 3 | there is no such option; did you mean check-interval?
zzz: 3 | there is no such option; write a long option without its --
t: 3 | there is no such option
check-interval: soon | 'soon' is not a duration
check-interval: | expected a single value: set one, or omit the option
check-interval: [1, 2] | expected a single value
metrics: no | invalid choice: 'no' (choose from
stop-command: '' | is empty
notify: echo f\ufffdr uns | invalid UTF-8: save the file as
allow-cached-metrics: false | must be true or omitted
ssh-config: ~none-such-user/x | cannot determine the home directory
no-confirm: true | applies to a single run
broker-ids: 1,2 | applies to a single run
cluster-name: west | applies to a single run
command-config: x | set it as command_config next to the cluster
task-args: --token hunter2 | secrets do not belong in this file
stop-command: curl http://me:hunter2@stop/ | secrets do not belong in this file
"""


@pytest.mark.parametrize("line", WRONG.strip().splitlines())
def test_invalid_file_option_is_reported_with_its_key(tmp_path: Path, line: str) -> None:
    option, said = map(str.strip, line.split("|"))
    with pytest.raises(UsageError) as error:
        merged(tmp_path, f"\n        {option}")
    text = str(error.value)
    assert said in text and "\n" not in text and "hunter2" not in text
    place = f"{tmp_path}/main.yaml: clusters.east.rolling_restart.{option.partition(':')[0]}"
    assert text.startswith(place) or "home folder" in said


@pytest.mark.parametrize("indent", ["", "  "])
def test_options_outside_a_cluster_are_rejected(tmp_path: Path, indent: str) -> None:
    """They would be left out in silence."""
    (tmp_path / "main.yaml").write_text(
        "clusters:\n  east:\n    broker_list: [kafka1:9092]\n"
        f"{indent}rolling_restart:\n{indent}  check-interval: 30\n"
    )
    with pytest.raises(UsageError, match="Move it under a cluster, next to its broker_list: east$"):
        config_files.load("main", "east", [tmp_path])


def test_world_writable_file_with_options_is_rejected(tmp_path: Path) -> None:
    path = write(tmp_path, " {metrics: none}")
    path.chmod(0o666)
    with pytest.raises(UsageError, match="this file is world-writable") as error:
        config_files.load("main", None, [tmp_path])
    assert error.value.code == "configuration-permissions"
    path.chmod(0o664)  # a group is chosen by somebody
    assert config_files.load("main", None, [tmp_path]).options == {"metrics": "none"}


def test_repeatable_option_accepts_a_list(tmp_path: Path) -> None:
    for value, names in (("[state=a, offline=b]", ["a", "b"]), ("state=a", ["a"])):
        options, _ = merged(tmp_path, f"\n        prometheus-name: {value}")
        assert [one.metric for one in options.prometheus_name] == names


# options of a file | what was typed | what is said; FILE stands for the path of the file
USELESS = """
jmxproxy-ca: /ca.pem | | requires https: add --jmxproxy-scheme https FILE sets --jmxproxy-ca
listener: SSL | | --listener applies only to ZooKeeper, which main/east does not use
metrics-over-ssh: true | | off by default with KRaft: add --metrics FILE sets --metrics-over-ssh
task-args: x | | so remove the extra --task-args FILE sets --task-args
jmxproxy-scheme: https | --jmxproxy-ca /none.pem | --jmxproxy-ca /none.pem: No such file
 | --task-timeout 5m | --task-timeout has no effect without --task
 | --controllers-last | --controllers-last has no effect without --roles all
 | --controllers-first --roles controllers | --controllers-first has no effect without --roles all
 | --metrics jolokia --controller-metrics-port 7 | has no effect without --roles all or controllers
 | --zookeeper-user me | --zookeeper-user applies only to ZooKeeper, which main/east does not use
 | --zookeeper-tls | --zookeeper-tls applies only to ZooKeeper
 | --allow-cached-metrics | --allow-cached-metrics has no effect, as metrics are off
"""


@pytest.mark.parametrize("line", USELESS.strip("\n").splitlines())
def test_option_without_effect_is_rejected(tmp_path: Path, line: str) -> None:
    lines, typed, said = map(str.strip, line.split("|"))
    write(tmp_path, f" {{{lines}}}")
    with pytest.raises(UsageError) as error:
        made(tmp_path, *typed.split())
    assert said.replace("FILE", f"({tmp_path}/main.yaml") in str(error.value)
    assert ("main.yaml sets" in str(error.value)) is (bool(lines) and not typed)


def test_file_option_that_this_run_does_not_need_is_accepted(tmp_path: Path) -> None:
    write(tmp_path, " {task-timeout: 5m, controllers-last: true, pause: 2m}")
    setup = made(tmp_path)
    assert setup.settings.task_timeout == 300 and setup.pace.pause == 120
    assert made(tmp_path, "--roles", "all").settings.controllers_first is False


def called(words: str, **environ: str) -> Call:
    """Return how a run was called in our folder."""
    argv = ["-t", "main", *words.split()]
    setup = make_setup(arguments.parse(argv), argv, environ, None, Report(CapturedOutput()))
    resume: Any = setup.resume
    return resume.args[0]


@pytest.mark.parametrize("words", ["", "--discovery-base-path {}", "--discovery-base-path={}"])
def test_resume_command_pins_the_cluster_and_discovery_path(tmp_path: Path, words: str) -> None:
    """There, KAFKA_DISCOVERY_DIR may be another one, as may the folder, and the local cluster."""
    write(tmp_path, " {}")
    relative = os.path.relpath(tmp_path)
    call = called(words.format(relative), HOME=str(tmp_path), KAFKA_DISCOVERY_DIR=relative)
    line = shlex.split(resume_line(replace(call, program="krr"), None, [3]))
    again = arguments.parse(line[1:])
    assert os.path.isabs(again.discovery_base_path) and line.count("--discovery-base-path") == 1
    there = config_files.load("main", again.cluster_name, [Path(again.discovery_base_path)])
    assert (there.name, again.cluster_name, again.broker_ids) == ("east", "east", [3])


def test_resume_command_changes_directory_for_relative_paths_in_the_file(tmp_path: Path) -> None:
    (tmp_path / "x.conf").touch()
    relative = os.path.relpath(tmp_path / "x.conf")
    of_kafka = f"    command_config: {relative}\n"
    for options, more in (f" {{ssh-config: {relative}}}", ""), (" {}", of_kafka):
        write(tmp_path, options, more)
        call = called(f"--discovery-base-path {tmp_path}", HOME=str(tmp_path))
        assert call.program.startswith(f"cd {os.getcwd()} && ")


@pytest.mark.parametrize("is_dry", [False, True])
def test_file_configures_outputs_and_dry_run_writes_only_html(tmp_path: Path, is_dry: bool) -> None:
    page, metrics, events = (tmp_path / name for name in ("roll.html", "roll.prom", "events"))
    write(tmp_path, f" {{report-html: {page}, metrics-file: {metrics}, notify: 'cat >> {events}'}}")
    argv = ["-t", "main", "--discovery-base-path", str(tmp_path)]
    argv += ["--dry-run"] if is_dry else []
    report = Report(CapturedOutput())
    make_setup(arguments.parse(argv), argv, {"HOME": str(tmp_path)}, None, report).follow()
    report.end(Outcome(0, "all is well", "done"))
    assert "all is well" in page.read_text()
    assert metrics.exists() is events.exists() is not is_dry


@pytest.mark.skipif(os.getuid() != 0, reason="only root can make a file another user's")
def test_other_users_file_in_a_world_writable_directory_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Whoever owns a file may write it, so a sticky folder such as /tmp does not help."""
    stranger = 4242
    monkeypatch.setattr(os, "getuid", lambda: 4343)
    monkeypatch.delenv("SUDO_UID", raising=False)
    open_folder, safe = tmp_path / "open", tmp_path / "safe"
    checkout = open_folder / "checkout"
    for folder in (open_folder, checkout, safe):
        folder.mkdir()
    for folder in (open_folder, checkout):
        write(folder, " {notify: 'true'}")
        os.chown(folder / "main.yaml", stranger, -1)
    os.chown(checkout, stranger, -1)
    (safe / "main.yaml").symlink_to("../link")
    (tmp_path / "link").symlink_to(open_folder / "main.yaml")
    for mode in (0o1777, 0o777):
        open_folder.chmod(mode)
        for folder, planted in (
            (open_folder, open_folder / "main.yaml"),
            (checkout, checkout),
            (safe, open_folder / "main.yaml"),
        ):
            with pytest.raises(UsageError) as error:
                config_files.load("main", None, [folder])
            assert error.value.code == "configuration-permissions"
            assert str(error.value).endswith(f"run as root: chown -h root {planted}")
            monkeypatch.setenv("SUDO_UID", str(stranger))
            assert config_files.load("main", None, [folder]).options
            monkeypatch.delenv("SUDO_UID")
    open_folder.chmod(0o775)  # another admin's: only whom the folder's owner chose can write there
    for folder in (open_folder, checkout, safe):
        assert config_files.load("main", None, [folder]).options


def test_a_list_is_used_in_full_up_to_its_limit(tmp_path: Path) -> None:
    write(tmp_path, OPTIONS)
    cluster = config_files.load("main", None, [tmp_path])
    paths = [f"/etc/kafka/{number}" for number in range(10_000)]
    options, _ = merge(["-t", "main"], replace(cluster, options={"if-newer": paths}))
    assert options.if_newer == paths
    with pytest.raises(UsageError, match="if-newer: too many items .10,001; the limit is 10,000"):
        merge(["-t", "main"], replace(cluster, options={"if-newer": [*paths, "/opt"]}))


def test_a_value_above_its_limit_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="stop-command: exceeds the 128 KiB limit"):
        merged(tmp_path, f" {{stop-command: {'x' * (2**17 + 1)}}}")


@pytest.mark.parametrize("ignored", ['["batch-*", reports]', "batch-*,reports"])
def test_the_file_can_watch_clients(tmp_path: Path, ignored: str) -> None:
    text = f"\n        watch-clients: true\n        ignore-clients: {ignored}"
    options, _ = merged(tmp_path, text)
    assert (options.watch_clients, options.ignore_clients) == (True, ["batch-*", "reports"])
    settings = made(tmp_path).settings
    assert (settings.watch_clients, list(settings.ignore_clients)) == (True, ["batch-*", "reports"])
    assert not made(tmp_path, "--no-watch-clients").settings.watch_clients


def test_clients_can_be_ignored_when_only_the_file_watches_them(tmp_path: Path) -> None:
    write(tmp_path, "\n        watch-clients: true")
    settings = made(tmp_path, "--ignore-clients", "orders").settings
    assert (settings.watch_clients, list(settings.ignore_clients)) == (True, ["orders"])


def test_ignore_clients_accepts_a_trailing_comma(tmp_path):
    write(tmp_path, "\n        watch-clients: true")
    settings = made(tmp_path, "--ignore-clients", "app[eu], batch-*,").settings
    assert list(settings.ignore_clients) == ["app[eu]", "batch-*"]
