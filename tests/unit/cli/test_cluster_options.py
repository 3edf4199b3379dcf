"""Options in a cluster file work like command-line options, but the command line overrides them."""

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

SAMPLE_FILE_OPTIONS = """
        metrics: none
        check-interval: 30
        unhealthy-time-limit: 0.5
        stop-command: systemctl stop kafka
        controllers-last: true
        allow-hosts: ["kafka4", "*.example.com"]
        task: upgrade
        task-args: --to 4.1
"""


def table_rows(table: str) -> list[list[str]]:
    """Split a table into rows, and each row into its cells, which are separated by ``|``."""
    return [[cell.strip() for cell in row.split("|")] for row in table.strip().splitlines()]


def write_cluster_file(directory: Path, options: str, extra_lines: str = "") -> Path:
    path = directory / "main.yaml"
    path.write_text(
        "clusters:\n  east:\n    broker_list: [kafka1:9092]\n"
        f"{extra_lines}    rolling_restart:{options}\nlocal_config: {{cluster: east}}\n"
    )
    return path


def merge_with_file(
    directory: Path, options: str, *cli_arguments: str
) -> tuple[argparse.Namespace, FileOptions]:
    write_cluster_file(directory, options)
    return merge(
        ["-t", "main", *cli_arguments],
        config_files.load("main", name=None, search_path=[directory]),
    )


def build_setup(directory: Path, *cli_arguments: str) -> Setup:
    """Build the setup of a run from the cluster file in ``directory``, as the tool does."""
    argv = ["-t", "main", "--discovery-base-path", str(directory), *cli_arguments]
    environ = {"HOME": str(directory)}
    return make_setup(
        arguments.parse(argv), argv, environ=environ, ask=None, report=Report(CapturedOutput())
    )


def test_file_options_do_not_leak_into_the_next_parse(tmp_path: Path) -> None:
    defaults = vars(make_parser().parse_args([]))
    merge_with_file(
        tmp_path, SAMPLE_FILE_OPTIONS, "--exclude", "4", "--accept-out-of-sync", "orders", "-v"
    )
    assert vars(make_parser().parse_args([])) == defaults

    # The parser must also still handle an invalid value in the usual way, by exiting.
    with pytest.raises(SystemExit) as raised:
        make_parser().parse_args(["--check-count", "none"])
    assert raised.value.code == ExitStatus.USAGE


def test_file_options_parse_like_command_line_options(tmp_path: Path) -> None:
    options, _ = merge_with_file(tmp_path, SAMPLE_FILE_OPTIONS)
    # These are the same options as in SAMPLE_FILE_OPTIONS.
    cli_options = arguments.parse(
        [
            "-t",
            "main",
            "--metrics=none",
            "--check-interval=30",
            "--unhealthy-time-limit=0.5",
            "--task=upgrade",
            "--controllers-last",
            "--allow-hosts=kafka4",
            "--allow-hosts=*.example.com",
            "--stop-command=systemctl stop kafka",
            "--task-args=--to 4.1",
        ]
    )

    # `typed` records the literal command line, so it is expected to differ.
    assert vars(options) | {"typed": None} == vars(cli_options) | {"typed": None}


@pytest.mark.parametrize(
    ("name", "value"),
    [
        ("notify", 'curl -u "$BOT:$(cat ~/.bot)" https://chat.example.com/'),
        ("stop-command", "curl -u ops:$(cat /etc/lb.pw) http://lb/; service kafka stop"),
        ("task-args", "--routing-key R01"),
    ],
)
def test_command_in_the_file_may_fetch_a_secret(tmp_path: Path, name: str, value: str) -> None:
    """The tool rejects a cluster file that contains a literal secret, but accepts these values.

    The first two values read a password from another file when they run. The third value only has
    "key" in the name of an option.
    """
    # The file also names a task, because task-args requires one.
    options, _ = merge_with_file(tmp_path, f" {{task: x, {name}: '{value}'}}")
    parsed_value = getattr(options, name.replace("-", "_"))
    assert value in (parsed_value if isinstance(parsed_value, list) else [parsed_value])


def test_resume_command_overrides_the_canary_count_of_the_file(tmp_path: Path) -> None:
    write_cluster_file(tmp_path, " {canary: 1}")
    setup = build_setup(tmp_path)

    assert setup.pace.canary == 1
    assert " --canary 1 " in setup.resume([2], setup.pace)
    # Once the canary is done, an explicit 0 keeps the file's value from applying again.
    assert " --canary 0 " in setup.resume([2], replace(setup.pace, canary=0))


@pytest.mark.parametrize(
    ("options_yaml", "command_line"),
    [(" {isr-grace: 60s, allow-downtime: true}", ""), (" {}", "--isr-grace 60s --allow-downtime")],
)
def test_isr_grace_and_allow_downtime_apply_to_the_run_and_its_resume_command(
    tmp_path: Path, options_yaml: str, command_line: str
) -> None:
    write_cluster_file(tmp_path, options_yaml)
    first_setup = build_setup(tmp_path, *command_line.split())

    cli_arguments = shlex.split(first_setup.resume([2], first_setup.pace))
    argv = cli_arguments[cli_arguments.index("-t") :]  # drops the program name
    environ = {"HOME": str(tmp_path)}
    resumed_setup = make_setup(
        arguments.parse(argv), argv, environ=environ, ask=None, report=Report(CapturedOutput())
    )

    for setup in (first_setup, resumed_setup):
        assert (setup.availability.isr_grace, setup.availability.allows_downtime) == (60, True)


# Columns: options in the file | command line | file options that the command line overrides
OVERRIDES = """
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


@pytest.mark.parametrize(
    ("options_yaml", "command_line", "overridden_names"), table_rows(OVERRIDES)
)
def test_command_line_overrides_conflicting_file_options(
    tmp_path: Path, options_yaml: str, command_line: str, overridden_names: str
) -> None:
    options, file_options = merge_with_file(tmp_path, f" {{{options_yaml}}}", *command_line.split())

    assert list(arguments.problems(options)) == []
    assert file_options.replaced == tuple(f"--{name}" for name in overridden_names.split())


@pytest.mark.parametrize(
    ("options_yaml", "command_line", "expected_source"),
    [
        ("metrics: none", "--jmxproxy-port 9091", "jmxproxy"),
        ("metrics: jmxproxy, jmxproxy-port: 9091", "--jolokia-port 1", "jolokia"),
        ("jolokia-port: 8778", "", "jolokia"),
        ("jmxproxy-port: 9091", "--metrics none", "none"),
        ("jolokia-port: 8778", "--prometheus-port 9404", "prometheus"),
    ],
)
def test_command_line_source_option_overrides_the_metrics_source(
    tmp_path: Path, options_yaml: str, command_line: str, expected_source: str
) -> None:
    options, _ = merge_with_file(tmp_path, f" {{{options_yaml}}}", *command_line.split())
    assert named_source(options) == expected_source


def test_every_flag_in_the_file_can_be_negated_on_the_command_line(tmp_path: Path) -> None:
    parser = make_parser()
    assert {f"--{name}" for name in NOT_IN_A_FILE} <= parser._option_string_actions.keys()
    for action in parser._actions:
        name = action.option_strings[-1].removeprefix("--")
        is_flag = action.nargs == 0
        # Skip negations, and --controllers-first and --controllers-last, which negate each other.
        if not is_flag or name in NOT_IN_A_FILE or name.startswith(("no-", "controllers-")):
            continue

        options_yaml = f"\n        {name}: true"
        options, _ = merge_with_file(tmp_path, options_yaml)
        assert getattr(options, action.dest) is True
        options, _ = merge_with_file(tmp_path, options_yaml, f"--no-{name}")
        assert getattr(options, action.dest) is False


def test_plan_lists_the_options_from_the_file(tmp_path: Path) -> None:
    _, file_options = merge_with_file(
        tmp_path, " {metrics: none, stop-command: stop it}", "--metrics", "none"
    )
    assert file_options.lines() == [
        f"options in {tmp_path}/main.yaml: '--stop-command=stop it'; the command line overrides "
        "--metrics"
    ]


def test_plan_omits_empty_lists_of_used_or_overridden_file_options() -> None:
    assert FileOptions().lines() == []
    assert FileOptions(path="/x", words=("--pause=5",)).lines() == ["options in /x: --pause=5"]

    (line,) = FileOptions(path="/x", replaced=("--pause",)).lines()
    assert line == "options in /x: none is used; the command line overrides --pause"


# Columns: option in the file | part of the expected error
INVALID_OPTIONS = """
chek-interval: 3 | there is no such option; did you mean check-interval?
check_interval: 3 | there is no such option; did you mean check-interval?
--check-interval: 3 | there is no such option; did you mean check-interval?
zzz: 3 | there is no such option; write a long option without its --
t: 3 | there is no such option
check-interval: soon | 'soon' is not a duration
check-interval: | expected a single value: set one, or omit the option
check-interval: [1, 2] | expected a single value
metrics: no | invalid choice: 'no'
stop-command: '' | is empty
notify: echo f\ufffdr uns | invalid UTF-8: save the file as
allow-cached-metrics: false | must be true or omitted
watch-clients: never | must be true or false
ssh-config: ~none-such-user/x | cannot determine the home directory
no-confirm: true | applies to a single run
broker-ids: 1,2 | applies to a single run
cluster-name: west | applies to a single run
command-config: x | set it as command_config next to the cluster
task-args: --token hunter2 | secrets do not belong in this file
stop-command: curl http://me:hunter2@stop/ | secrets do not belong in this file
"""


@pytest.mark.parametrize(("option", "expected_error"), table_rows(INVALID_OPTIONS))
def test_invalid_file_option_is_reported_with_its_key(
    tmp_path: Path, option: str, expected_error: str
) -> None:
    with pytest.raises(UsageError) as error:
        merge_with_file(tmp_path, f"\n        {option}")
    message = str(error.value)
    assert expected_error in message
    assert "\n" not in message
    # Some of the options contain this secret.
    assert "hunter2" not in message

    key = option.partition(":")[0]
    assert message.startswith(f"{tmp_path}/main.yaml: clusters.east.rolling_restart.{key}")


@pytest.mark.parametrize("indent", ["", "  "])
def test_options_outside_a_cluster_are_rejected(tmp_path: Path, indent: str) -> None:
    """Otherwise, the misplaced options would be silently ignored."""
    (tmp_path / "main.yaml").write_text(
        "clusters:\n  east:\n    broker_list: [kafka1:9092]\n"
        f"{indent}rolling_restart:\n{indent}  check-interval: 30\n"
    )
    with pytest.raises(UsageError, match="Move it under a cluster, next to its broker_list: east$"):
        config_files.load("main", name="east", search_path=[tmp_path])


def test_world_writable_file_with_options_is_rejected(tmp_path: Path) -> None:
    path = write_cluster_file(tmp_path, " {metrics: none}")
    path.chmod(0o666)
    with pytest.raises(UsageError, match="this file is world-writable") as error:
        config_files.load("main", name=None, search_path=[tmp_path])
    assert error.value.code == "configuration-permissions"

    path.chmod(0o664)  # A group-writable file is accepted, because its owner chose the group.
    cluster = config_files.load("main", name=None, search_path=[tmp_path])
    assert cluster.options == {"metrics": "none"}


@pytest.mark.parametrize(
    ("value", "names"), [("[state=a, offline=b]", ["a", "b"]), ("state=a", ["a"])]
)
def test_repeatable_option_accepts_a_list(tmp_path: Path, value: str, names: list[str]) -> None:
    """The file sets prometheus-name to a list of KEY=METRIC pairs, or to a single pair."""
    options, _ = merge_with_file(tmp_path, f"\n        prometheus-name: {value}")
    assert [metric_name.metric for metric_name in options.prometheus_name] == names


# Columns: options in the file | command line | part of the expected error.
# FILE is a placeholder for the path of the cluster file.
INEFFECTIVE_OPTIONS = """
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


@pytest.mark.parametrize(
    ("options_yaml", "command_line", "expected_error"), table_rows(INEFFECTIVE_OPTIONS)
)
def test_option_without_effect_is_rejected(
    tmp_path: Path, options_yaml: str, command_line: str, expected_error: str
) -> None:
    write_cluster_file(tmp_path, f" {{{options_yaml}}}")
    with pytest.raises(UsageError) as error:
        build_setup(tmp_path, *command_line.split())
    # In the table, FILE marks where the message names the cluster file, in parentheses.
    assert expected_error.replace("FILE", f"({tmp_path}/main.yaml") in str(error.value)

    is_caused_by_file = bool(options_yaml) and not command_line
    assert ("main.yaml sets" in str(error.value)) is is_caused_by_file


def test_file_option_that_this_run_does_not_need_is_accepted(tmp_path: Path) -> None:
    """The file sets task-timeout and controllers-last, but the run has no task or controller.

    The tool rejects options without effect on the command line. It accepts these two in the file,
    because other runs may need them.
    """
    write_cluster_file(tmp_path, " {task-timeout: 5m, controllers-last: true, pause: 2m}")
    setup = build_setup(tmp_path)

    assert setup.settings.task_timeout == 300
    assert setup.pace.pause == 120
    assert build_setup(tmp_path, "--roles", "all").settings.controllers_first is False


def recorded_call(cli_arguments: str, **environ: str) -> Call:
    """Set up a run in the current directory, and return the `Call` behind its resume command."""
    argv = ["-t", "main", *cli_arguments.split()]
    setup = make_setup(
        arguments.parse(argv), argv, environ=environ, ask=None, report=Report(CapturedOutput())
    )
    resume: Any = setup.resume
    return resume.args[0]


@pytest.mark.parametrize(
    "cli_arguments", ["", "--discovery-base-path {}", "--discovery-base-path={}"]
)
def test_resume_command_pins_the_cluster_and_discovery_path(
    tmp_path: Path, cli_arguments: str
) -> None:
    """The first run finds its cluster file through a relative path, and names no cluster.

    The resume command must state the absolute path and the cluster, because it may run with another
    KAFKA_DISCOVERY_DIR, working directory or local cluster.
    """
    # The file's local cluster is "east".
    write_cluster_file(tmp_path, options=" {}")  # an empty YAML mapping
    relative_path = os.path.relpath(tmp_path)
    call = recorded_call(
        cli_arguments.format(relative_path), HOME=str(tmp_path), KAFKA_DISCOVERY_DIR=relative_path
    )

    resume_argv = shlex.split(resume_line(replace(call, program="krr"), began=None, ids=[3]))
    options = arguments.parse(resume_argv[1:])
    assert os.path.isabs(options.discovery_base_path)
    assert resume_argv.count("--discovery-base-path") == 1

    cluster = config_files.load(
        "main", name=options.cluster_name, search_path=[Path(options.discovery_base_path)]
    )
    assert (cluster.name, options.cluster_name, options.broker_ids) == ("east", "east", [3])


def test_resume_command_changes_directory_for_relative_paths_in_the_file(tmp_path: Path) -> None:
    (tmp_path / "x.conf").touch()
    relative_path = os.path.relpath(tmp_path / "x.conf")
    ssh_config_yaml = f" {{ssh-config: {relative_path}}}"
    command_config_yaml = f"    command_config: {relative_path}\n"

    for options, extra_lines in ((ssh_config_yaml, ""), (" {}", command_config_yaml)):
        write_cluster_file(tmp_path, options, extra_lines=extra_lines)
        call = recorded_call(f"--discovery-base-path {tmp_path}", HOME=str(tmp_path))
        assert call.program.startswith(f"cd {os.getcwd()} && ")


@pytest.mark.parametrize("is_dry_run", [False, True])
def test_file_configures_outputs_and_dry_run_writes_only_html(
    tmp_path: Path, is_dry_run: bool
) -> None:
    html_file = tmp_path / "roll.html"
    metrics_file = tmp_path / "roll.prom"
    events_file = tmp_path / "events"
    write_cluster_file(
        tmp_path,
        f" {{report-html: {html_file}, metrics-file: {metrics_file},"
        f" notify: 'cat >> {events_file}'}}",
    )
    argv = ["-t", "main", "--discovery-base-path", str(tmp_path)]
    if is_dry_run:
        argv.append("--dry-run")
    report = Report(CapturedOutput())
    setup = make_setup(
        arguments.parse(argv), argv, environ={"HOME": str(tmp_path)}, ask=None, report=report
    )

    setup.follow()  # opens the outputs
    report.end(Outcome(status=0, message="all is well", code="done"))

    assert "all is well" in html_file.read_text()
    assert metrics_file.exists() == (not is_dry_run)
    assert events_file.exists() == (not is_dry_run)


@pytest.mark.skipif(os.getuid() != 0, reason="only root can change the owner of a file")
def test_other_users_file_in_a_world_writable_directory_is_rejected(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Another user owns a cluster file in a directory that anyone can write to.

    The file can specify commands to run, so the tool must reject it. A sticky directory such as
    /tmp (mode 1777) is no safer, because the owner of a file can still modify it.
    """
    other_uid = 4242
    operator_uid = 4343
    monkeypatch.setattr(os, "getuid", lambda: operator_uid)
    monkeypatch.delenv("SUDO_UID", raising=False)

    # The other user's files are reached directly, through a subdirectory and through symlinks.
    shared_directory = tmp_path / "open"
    private_directory = tmp_path / "safe"
    checkout = shared_directory / "checkout"
    for directory in (shared_directory, checkout, private_directory):
        directory.mkdir()
    for directory in (shared_directory, checkout):
        write_cluster_file(directory, " {notify: 'true'}")
        os.chown(directory / "main.yaml", uid=other_uid, gid=-1)
    os.chown(checkout, uid=other_uid, gid=-1)
    (private_directory / "main.yaml").symlink_to("../link")
    (tmp_path / "link").symlink_to(shared_directory / "main.yaml")

    for mode in (0o1777, 0o777):
        shared_directory.chmod(mode)
        for directory, untrusted_path in (
            (shared_directory, shared_directory / "main.yaml"),
            (checkout, checkout),
            (private_directory, shared_directory / "main.yaml"),
        ):
            with pytest.raises(UsageError) as error:
                config_files.load("main", name=None, search_path=[directory])
            assert error.value.code == "configuration-permissions"
            assert str(error.value).endswith(f"run as root: chown -h root {untrusted_path}")

            # The file is trusted if its owner is the user who ran sudo.
            monkeypatch.setenv("SUDO_UID", str(other_uid))
            assert config_files.load("main", name=None, search_path=[directory]).options
            monkeypatch.delenv("SUDO_UID")

    # A group-writable directory is accepted, because its owner chose who can write to it.
    shared_directory.chmod(0o775)
    for directory in (shared_directory, checkout, private_directory):
        assert config_files.load("main", name=None, search_path=[directory]).options


def test_a_list_is_used_in_full_up_to_its_limit(tmp_path: Path) -> None:
    write_cluster_file(tmp_path, SAMPLE_FILE_OPTIONS)
    cluster = config_files.load("main", name=None, search_path=[tmp_path])
    paths = [f"/etc/kafka/{number}" for number in range(10_000)]
    options, _ = merge(["-t", "main"], replace(cluster, options={"if-newer": paths}))
    assert options.if_newer == paths

    with pytest.raises(UsageError, match="if-newer: too many items .10,001; the limit is 10,000"):
        merge(["-t", "main"], replace(cluster, options={"if-newer": [*paths, "/opt"]}))


def test_a_value_above_its_limit_is_refused(tmp_path: Path) -> None:
    with pytest.raises(UsageError, match="stop-command: exceeds the 128 KiB limit"):
        merge_with_file(tmp_path, f" {{stop-command: {'x' * (2**17 + 1)}}}")


@pytest.mark.parametrize("patterns", ['["batch-*", reports]', "batch-*,reports"])
def test_watch_clients_can_be_enabled_in_the_cluster_file(tmp_path: Path, patterns: str) -> None:
    text = f"\n        watch-clients: true\n        ignore-clients: {patterns}"
    options, _ = merge_with_file(tmp_path, text)
    assert (options.watch_clients, options.ignore_clients) == (True, ["batch-*", "reports"])

    settings = build_setup(tmp_path).settings
    assert (settings.watch_clients, list(settings.ignore_clients)) == (True, ["batch-*", "reports"])
    assert not build_setup(tmp_path, "--no-watch-clients").settings.watch_clients


@pytest.mark.parametrize("key", ["watch-clients", "elect-preferred-leaders"])
def test_option_that_may_be_implied_can_be_declined_in_the_cluster_file(tmp_path, key):
    write_cluster_file(tmp_path, f"\n        {key}: false")
    name = key.replace("-", "_")

    assert getattr(build_setup(tmp_path).settings, name) is False
    assert getattr(build_setup(tmp_path, f"--{key}").settings, name) is True


def test_clients_can_be_ignored_when_only_the_file_watches_them(tmp_path: Path) -> None:
    write_cluster_file(tmp_path, "\n        watch-clients: true")
    settings = build_setup(tmp_path, "--ignore-clients", "orders").settings
    assert (settings.watch_clients, list(settings.ignore_clients)) == (True, ["orders"])


def test_ignore_clients_accepts_a_trailing_comma(tmp_path):
    write_cluster_file(tmp_path, "\n        watch-clients: true")
    settings = build_setup(tmp_path, "--ignore-clients", "app[eu], batch-*,").settings
    assert list(settings.ignore_clients) == ["app[eu]", "batch-*"]
