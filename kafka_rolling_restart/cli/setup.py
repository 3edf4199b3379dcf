"""Build the parts of a run from the options: the registry, the hosts, the tasks and the report
files. No module outside cli/ and main.py gets the argparse namespace."""

import argparse
import getpass
import os
import socket
from collections.abc import Callable, Mapping, MutableMapping, Sequence
from dataclasses import dataclass, fields, replace
from datetime import datetime, time, timedelta
from functools import partial
from importlib.util import find_spec
from pathlib import Path
from typing import Any

from kafka_rolling_restart import __version__, task
from kafka_rolling_restart.cli import arguments, cluster_options, config_files
from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.cli.cluster_options import FileOptions
from kafka_rolling_restart.cli.options import WAIT, WRONG_USAGE
from kafka_rolling_restart.cli.resume import call_of, resume_line
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError, Warn
from kafka_rolling_restart.hosts.host import AFTER_START, BEFORE_STOP, REBOOT, WHILE_STOPPED
from kafka_rolling_restart.hosts.host_factory import HostFactory
from kafka_rolling_restart.hosts.ssh.config import SshConfig, SshOptions
from kafka_rolling_restart.hosts.ssh.tunnels import Tunnels
from kafka_rolling_restart.model.credentials import ClientCertificate
from kafka_rolling_restart.network import Resolver
from kafka_rolling_restart.output.live_file import LiveFile, Run
from kafka_rolling_restart.output.metrics_file import MetricsFile
from kafka_rolling_restart.output.notify import (
    NOTIFY_FAILED,
    Notifier,
    run_check_command,
    run_command,
)
from kafka_rolling_restart.output.report import Report
from kafka_rolling_restart.output.report_file import ReportFile, ReportOnStdout
from kafka_rolling_restart.registry.base import Registry
from kafka_rolling_restart.roll.batch.tasks import add_host_commands
from kafka_rolling_restart.settings.access import (
    DIGEST,
    HOST,
    SASL,
    KafkaAccess,
    Login,
    MetricsAccess,
    ZooKeeperAccess,
)
from kafka_rolling_restart.settings.metrics_sources import METRICS_SOURCES, NONE
from kafka_rolling_restart.settings.paths import expanded
from kafka_rolling_restart.settings.run import (
    AvailabilityRule,
    ClusterConfig,
    HealthRule,
    Pace,
    RunSettings,
    window_until,
)
from kafka_rolling_restart.settings.secret import Secrets
from kafka_rolling_restart.settings.tls import load_tls

CHECK_COMMAND_TIMEOUT_S = 30.0  # for one run of --check-command
ENDS_TOMORROW = "window-ends-tomorrow"
# In an unattended run, an --until time of day that is further away has probably just been missed.
LONGEST_UNTIL = timedelta(hours=20)
KAFKA_TIMEOUT_S = 10.0  # for each Kafka request
ZOOKEEPER_TIMEOUT_S = 10.0
# with these, even a health check may log in to the hosts
NEED_SSH = ("over_ssh", "metrics_over_ssh", *(f"{name}_user" for name in (*METRICS_SOURCES, "jmx")))


@dataclass(frozen=True)
class Setup:
    """The settings and the parts of a run, read and checked; nothing was contacted."""

    settings: RunSettings  # the options that the steps of the run read
    began: float  # when the run began (monotonic s)
    cluster: ClusterConfig  # from the cluster file or the command line
    file_options: FileOptions  # the options that the cluster file sets
    registry: Registry  # not connected yet
    hosts: HostFactory  # creates each node's SSH session and commands
    tunnels: Tunnels  # for --over-ssh and --metrics-over-ssh
    resolver: Resolver  # for every connection that is not tunnelled
    tls_certificates: Sequence[ClientCertificate]  # for Kafka, ZooKeeper and the metrics
    metrics: MetricsAccess  # where and how to read metrics
    allow_cached_metrics: bool  # --allow-cached-metrics
    tasks: task.Tasks  # the --task modules, and the commands that run as tasks
    rule: HealthRule  # how many healthy checks are needed, and how long to wait for them
    availability: AvailabilityRule  # which brokers may be stopped, and how many at a time
    pace: Pace  # --canary, --pause and --until
    condition: Callable[[], str]  # returns why the cluster is not healthy, by --check-command
    # returns the command that restarts these brokers at this pace
    resume: Callable[[Sequence[int], Pace], str]
    # begins to write the files and to send notifications. Raises `UsageError` and `LockHeld`
    follow: Callable[[], None]


def make_setup(
    typed: argparse.Namespace,
    argv: Sequence[str],
    environ: MutableMapping[str, str],
    ask: Callable[[str], str] | None,
    report: Report,
) -> Setup:
    """Return everything that a run needs. Raises `UsageError`. Nothing is contacted.

    ``typed`` are the options of ``argv``. ``ask`` prompts for a password; it is None if there is no
    terminal.
    """
    cluster = _cluster(typed, environ)
    report.about = cluster.label
    for line in cluster.warnings:
        report.warn(line, code="configuration-invalid")
    options, file_options = cluster_options.merge(argv, cluster)
    with file_options.named_in_errors():
        for problem in arguments.problems(options):
            raise UsageError(problem, code=WRONG_USAGE)
        for useless in arguments.without_effect(options, typed, cluster):
            raise useless
        call = call_of(options, typed, cluster)  # now, because a task may change the directory
        began = datetime.now().astimezone()
        pace = _pace(options, began, report)
        is_read_only = settings_of(options).is_health_check
        if is_read_only and not any(getattr(options, name) for name in NEED_SSH):
            options.ask_ssh_password = False  # the cluster file may set it
        resolver = Resolver()
        hosts = replace(host_factory(options, environ, ask, report.warn), resolver=resolver)
        source = arguments.metrics_source(options, cluster)
        metrics = _metrics_access(options, hosts.secrets, source)
        ensemble = _zookeeper_access(options, hosts.secrets)
        kafka = KafkaAccess()
        options.command_config = options.command_config or cluster.command_config
        if options.command_config:
            kafka = read_client_properties(options.command_config)
        for line in kafka.warnings:
            report.warn(line, code="command-config-invalid")
        # Load the tasks after the passwords, because reading those removes them from the
        # environment. Load them before importing any library, because from here on Python searches
        # the current directory last.
        tasks = task.load(options.task, options.task_args)
        hosts = replace(hosts, has_post_stop_tasks=bool(tasks.post_stop or options.while_stopped))
        tasks = add_host_commands(tasks, hosts.task_commands)
        tunnels = Tunnels(hosts)
        registry = _registry(
            cluster, kafka, ensemble, tunnels if options.over_ssh else None, resolver, is_read_only
        )
        elapsed_s = (datetime.now().astimezone() - began).total_seconds()  # tasks may load slowly
        run = Run(
            tool=__version__,
            command=["kafka-rolling-restart", *argv],
            cluster=cluster.label,
            registry=registry.where,
            zookeeper=cluster.zookeeper,
            configuration=str(cluster.path) if cluster.path else None,
            holder=holder(),
            began=began,
            now=Clock().now() - elapsed_s,
            start_command=lambda node: hosts.printable_commands_of(node)[1],
            resume=lambda began, ids: resume_line(call, None if tasks.any else began, ids, pace),
            metrics=metrics.source,
        )
        condition: Callable[[], str] = _no_check_command
        check_command_s = 0.0
        if options.check_command is not None:
            check_command_s = CHECK_COMMAND_TIMEOUT_S
            condition = partial(
                run_check_command, options.check_command, call.directory, check_command_s
            )
        return Setup(
            settings=settings_of(options),
            began=run.now,
            cluster=cluster,
            registry=registry,
            tasks=tasks,
            resume=partial(resume_line, call, None if tasks.any else began),
            rule=HealthRule(
                count=options.check_count,
                interval=options.check_interval,
                limit=options.unhealthy_time_limit,
                longest_check=options.metrics_timeout + registry.longest_check_s + check_command_s,
            ),
            availability=AvailabilityRule(
                max_unavailable=options.max_unavailable,
                margin=options.isr_margin,
                is_required=options.require_availability,
                waits_for_reassignments=options.during_reassignment == WAIT,
                accepted=tuple(options.accept_out_of_sync),
                isr_grace=options.isr_grace,
                allows_downtime=options.allow_downtime,
            ),
            allow_cached_metrics=options.allow_cached_metrics,
            metrics=metrics,
            hosts=hosts,
            tunnels=tunnels,
            resolver=resolver,
            tls_certificates=[
                tls.certificate
                for tls in (kafka.tls, ensemble.tls, metrics.tls)
                if tls and tls.certificate
            ],
            file_options=file_options,
            pace=pace,
            condition=condition,
            follow=(lambda: None)
            if is_read_only
            else _follower(options, run, report, call.directory),
        )


def _no_check_command() -> str:
    """Stand in for --check-command if it is not set: report no problem."""
    return ""


def _pace(options: argparse.Namespace, began: datetime, report: Report) -> Pace:
    """Return when the run pauses or ends. Raises `UsageError` if the window is already over."""
    if options.until is None:
        return Pace(options.canary, options.pause)
    window = window_until(options.until, began, Clock().now)
    if window.is_over:
        raise UsageError(
            f"--until: {window.end.isoformat(timespec='seconds')} is in the past, so no broker "
            "can be stopped. Use a future time",
            code="window-over",
        )
    is_tomorrow = isinstance(options.until, time) and window.end - began > LONGEST_UNTIL
    if is_tomorrow and options.no_confirm:  # a job that waited for another one, or a late timer
        text = (
            f"--until {options.until:%H:%M} has just passed, so this run may continue until "
            "tomorrow"
        )
        report.warn(
            f"{text}. If the run may start late, pass a full date and time", code=ENDS_TOMORROW
        )
    return Pace(options.canary, options.pause, window)


def settings_of(options: argparse.Namespace) -> RunSettings:
    names = [field.name for field in fields(RunSettings)]
    return RunSettings(**{name: getattr(options, name) for name in names})


def holder() -> dict[str, object]:
    """Return who runs this, for the lock and the report."""
    since = datetime.now().astimezone().isoformat(timespec="seconds")
    try:
        user = getpass.getuser()
    except (KeyError, OSError):  # a uid without an entry in passwd
        user = str(os.getuid())
    return {"user": user, "host": socket.gethostname(), "pid": os.getpid(), "since": since}


def _cluster(options: argparse.Namespace, environ: Mapping[str, str]) -> ClusterConfig:
    if options.zookeeper is not None:
        return config_files.of_zookeeper(options.zookeeper)
    if options.bootstrap_server is not None:
        return config_files.of_bootstrap(options.bootstrap_server)
    search_path = config_files.directories(options.discovery_base_path, environ)
    return config_files.load(options.cluster_type, options.cluster_name, search_path)


def _registry(
    cluster: ClusterConfig,
    kafka: KafkaAccess,
    access: ZooKeeperAccess,
    tunnels: Tunnels | None,
    resolver: Resolver,
    is_read_only: bool,
) -> Registry:
    # Imported here, so that --help does not have to load the libraries.
    from kafka_rolling_restart.registry.kafka.client import KafkaClient

    clock = Clock()
    connect = tunnels.connect if tunnels else None
    client = KafkaClient(kafka, clock, connect, resolver)
    if cluster.zookeeper:
        from kafka_rolling_restart.registry.ensemble import Connection
        from kafka_rolling_restart.registry.kafka.brokers import Brokers
        from kafka_rolling_restart.registry.zookeeper import ZooKeeper

        brokers = Brokers(client, clock, KAFKA_TIMEOUT_S, has_zookeeper=True)
        if tunnels:
            tunnels.addresses = lambda: brokers.addresses
        connection = Connection(
            cluster.zookeeper, ZOOKEEPER_TIMEOUT_S, access, clock, connect, resolver
        )
        return ZooKeeper(connection, brokers)
    from kafka_rolling_restart.registry.kraft import Kraft

    kraft = Kraft(cluster.bootstrap, client, clock, is_read_only=is_read_only)
    if tunnels:
        tunnels.addresses = lambda: kraft.addresses
    return kraft


def host_factory(
    options: argparse.Namespace,
    environ: MutableMapping[str, str],
    ask: Callable[[str], str] | None,
    warn: Warn,
) -> HostFactory:
    """Build the host factory from the SSH configuration and the passwords. Raises
    `UsageError`. Nothing is contacted."""
    ssh = SshOptions(
        config=expanded(options.ssh_config).absolute() if options.ssh_config else None,
        user=options.ssh_user or "",
        port=options.ssh_port,
        template=options.ssh_host,
        timeout=options.ssh_timeout,
    )
    config = SshConfig(environ, ssh)
    secrets = Secrets(environ, ask)
    passwords = secrets.passwords(options.ask_ssh_password, options.ask_sudo_password)
    commands = (options.stop_command, options.start_command)
    controller_commands = (
        options.controller_stop_command or options.stop_command,
        options.controller_start_command or options.start_command,
    )
    task_commands = {
        BEFORE_STOP: options.before_stop,
        WHILE_STOPPED: options.while_stopped,
        REBOOT: "reboot" if options.reboot else None,
        AFTER_START: options.after_start,
    }
    return HostFactory(
        config,
        secrets,
        passwords,
        commands=commands,
        controller_commands=controller_commands,
        warn=warn,
        process_pattern=options.process_pattern,
        paths=tuple(options.if_newer),
        log_command=options.log_command or "",
        has_tasks=bool(options.task or options.while_stopped),
        task_commands={option: command for option, command in task_commands.items() if command},
        checks_configuration=not options.no_configuration_check,
    )


def _metrics_access(options: argparse.Namespace, secrets: Secrets, source: str) -> MetricsAccess:
    if source == NONE:
        return MetricsAccess(0, "", options.metrics_timeout, source=NONE)

    def source_option(name: str) -> Any:
        return getattr(options, f"{source}_{name}")

    files = source_option("ca"), source_option("cert"), source_option("key")
    access = MetricsAccess(
        port=source_option("port"),
        prefix=source_option(METRICS_SOURCES[source].path_option),
        timeout=options.metrics_timeout,
        host=source_option("host"),
        tls=load_tls(f"--{source}", *files, secrets)
        if source_option("scheme") == "https"
        else None,
        login=_login(secrets, source, options),
        jmx_login=_login(secrets, "jmx", options),
        over_ssh=options.metrics_over_ssh or options.over_ssh,
        names=tuple(options.prometheus_name),
        controller_port=options.controller_metrics_port,
        source=source,
    )
    if access.logs_in and not access.over_ssh and HOST not in options.ssh_host:
        raise UsageError(
            f"--ssh-host {options.ssh_host} does not include the broker's advertised host name, "
            "so SSH cannot verify which host receives the metrics password: add "
            f"--metrics-over-ssh, or use {HOST} in --ssh-host",
            code=WRONG_USAGE,
        )
    return access


def _zookeeper_access(options: argparse.Namespace, secrets: Secrets) -> ZooKeeperAccess:
    scheme = options.zookeeper_auth or DIGEST
    if scheme == SASL and find_spec("puresasl") is None:
        raise UsageError(
            "--zookeeper-auth sasl requires the pure-sasl package: reinstall the tool with its "
            "sasl extra, '.[sasl]'",
            code="sasl-package-missing",
        )
    files = options.zookeeper_ca, options.zookeeper_cert, options.zookeeper_key
    has_tls = options.zookeeper_tls or any(files)
    tls = load_tls("--zookeeper", *files, secrets) if has_tls else None
    return ZooKeeperAccess(tls, _login(secrets, "zookeeper", options), scheme)


def _login(secrets: Secrets, what: str, options: argparse.Namespace) -> Login | None:
    user, option = getattr(options, f"{what}_user"), f"--{what}-user"
    if user is None:
        return None
    password = secrets.need(f"{what.upper()}_PASSWORD", f"password of {option} {user}")
    return Login(option, user, password)


def _follower(
    options: argparse.Namespace, run: Run, report: Report, directory: str
) -> Callable[[], None]:
    """Return `Setup.follow`. Raises `UsageError` if a file could not be written. ``directory`` is
    the original working directory, which a task may have changed since."""
    given: dict[type[LiveFile], str] = {}
    if options.report is not None:
        given[ReportOnStdout if options.report == "-" else ReportFile] = options.report
    if options.report_html is not None:
        from kafka_rolling_restart.output.page import PageFile  # it loads jinja2

        given[PageFile] = options.report_html
    if options.metrics_file is not None:
        given[MetricsFile] = options.metrics_file
    paths = {kind: str(Path(directory, expanded(name))) for kind, name in given.items()}
    files = [kind(path, run, report.warn) for kind, path in paths.items()]
    for file in files:
        file.try_out()
    if options.metrics_file is not None and options.dry_run:
        files.pop()  # its metrics are about real runs

    def follow() -> None:
        _warn_of_repeated_notify(options, report)
        if options.notify is not None and not options.dry_run:  # first, to report file errors too
            now = Clock().now
            call = partial(run_command, options.notify, directory)
            report.subscribers.append(Notifier(run, report.warn, call, now))
        for file in files:
            file.open()
            if isinstance(file, ReportFile):
                report.file = file
            else:
                report.subscribers.append(file)

    return follow


def _warn_of_repeated_notify(options: argparse.Namespace, report: Report) -> None:
    commands = {words[0] for action, words in options.typed if action.dest == "notify"}
    if len(commands) > 1:
        text = (
            "--notify is given more than once, and only the last command runs. To notify several "
            "receivers, pass one script that calls them all"
        )
        report.warn(text, code=NOTIFY_FAILED, is_urgent=True)
