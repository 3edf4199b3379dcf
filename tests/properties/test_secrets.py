"""A secret in any option's value appears in no output, except in commands for the user to run."""

import json
from contextlib import suppress
from dataclasses import replace
from pathlib import Path

import pytest

from kafka_rolling_restart import main
from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.options import make_parser
from kafka_rolling_restart.cli.setup import Setup, make_setup
from kafka_rolling_restart.errors import RollingRestartError
from kafka_rolling_restart.model.fate import Outcome
from kafka_rolling_restart.roll.roll import Roll
from kafka_rolling_restart.text import has_secret
from tests.simulation.cli_world import BASE_ARGUMENTS, CliWorld, SimulatedHostFactory
from tests.simulation.schedule import BrokerBehaviour, Schedule
from tests.support.effort import effort
from tests.support.worlds.schedules import NEVER_STARTS

SECRET = "hunter2"
# The tool really runs the values of --notify and --check-command, so each value begins with the
# harmless command `false`.
UNCLOSED_QUOTE = f"false --token '{SECRET}"
VALUES_WITH_SECRET = (
    f"false --token {SECRET}",
    f"false --token {SECRET} {{broker_id}}",
    UNCLOSED_QUOTE,
    f"false curl -H 'X-Api-Key: {SECRET}' -u \\\n  me:{SECRET} SECRET_KEY=ab,{SECRET}",
)
OPTIONS_WITH_VALUES = [
    action.option_strings[-1] for action in make_parser()._actions if action.nargs != 0
]
OUTPUT_FILE_OPTIONS = (
    "--report=report.json",
    "--report-html=report.html",
    "--metrics-file=metrics.prom",
)
NOTIFY_OPTION = "--notify=cat >> notifications"
SHORT_RUN = ("--check-count=1", "--check-interval=30", "--unhealthy-time-limit=60")
THREE_BROKERS = Schedule(brokers=(BrokerBehaviour(),) * 3)


class WorldWithOutputs(CliWorld):
    """A world that also prints the plan, runs the hooks, and writes files and notifications."""

    cluster_arguments: tuple[str, ...] = BASE_ARGUMENTS

    def _setup(self, argv: list[str]) -> Setup:
        self.report.verbose = 2
        argv = [*self.cluster_arguments, *self.arguments]
        setup = make_setup(parse(argv), argv, {}, None, self.report)
        setup.follow()
        hosts = SimulatedHostFactory(**{**vars(setup.hosts), "clock": self.clock}, world=self)
        return replace(setup, registry=self.registry, hosts=hosts)

    def _make_roll(self, setup: Setup, controller: int | None) -> Roll:
        roll = super()._make_roll(setup, controller)
        main._show_plan(setup, roll, controller)
        return roll

    def run_and_collect_outputs(self, *arguments: str) -> dict[str, str]:
        """Run in the current directory. Return the screen output and each file's text, by name."""
        with suppress(SystemExit):
            try:
                self.run_cli(*OUTPUT_FILE_OPTIONS, *SHORT_RUN, *arguments)
            except RollingRestartError as error:
                self.report.end(Outcome(error.status, str(error), error.code))
        self.report.close()
        files = {path.name: path.read_text() for path in Path().iterdir() if path.is_file()}
        return {"screen": self.output, **files}


def use_cluster_file(world: WorldWithOutputs, settings: dict[str, str]) -> None:
    cluster = {"broker_list": ["n1:9092"], "rolling_restart": settings}
    Path("clusters/main.yaml").write_text(json.dumps({"clusters": {"east": cluster}}))
    world.cluster_arguments = (
        "-t=main",
        "-c=east",
        "--discovery-base-path=clusters",
        "--no-confirm",
    )


@pytest.fixture(autouse=True)
def _empty_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)


@pytest.mark.parametrize(
    ("source", "value"),
    [
        *(("command line", value) for value in VALUES_WITH_SECRET),
        *(("cluster file", value) for value in effort([UNCLOSED_QUOTE], full=VALUES_WITH_SECRET)),
    ],
)
def test_no_option_leaks_a_secret_into_any_output(
    source: str, value: str, capfd: pytest.CaptureFixture[str]
) -> None:
    Path("clusters").mkdir()
    leaks = []
    output_names: set[str] = set()
    for option in OPTIONS_WITH_VALUES:
        world = WorldWithOutputs(THREE_BROKERS)
        if source == "cluster file":
            use_cluster_file(world, settings={option.removeprefix("--"): value})
            arguments = [] if option == "--notify" else [NOTIFY_OPTION]
        else:
            arguments = [NOTIFY_OPTION, f"{option}={value}"]
        outputs = world.run_and_collect_outputs("--broker-ids=1", *arguments)
        output_names |= outputs.keys()
        for name in outputs.keys() - {"screen"}:
            Path(name).unlink()
        outputs["streams"] = "".join(capfd.readouterr())
        leaks += [(option, name) for name, output in outputs.items() if SECRET in output]

    assert leaks == []
    # A cluster file that contains a recognized secret is rejected, so that run writes no files.
    if source == "command line" or not has_secret(value):
        assert output_names >= {"report.json", "report.html", "metrics.prom", "notifications"}


def test_start_command_is_usable_on_the_screen_and_masked_elsewhere() -> None:
    """The start command contains a secret, and the broker fails to start.

    The operator has to copy that command, so the screen shows it in full. No other output may.
    """
    start_command = f"TOKEN={SECRET} service kafka start"
    world = WorldWithOutputs(replace(THREE_BROKERS, brokers=(NEVER_STARTS,) * 3))
    outputs = world.run_and_collect_outputs(NOTIFY_OPTION, f"--start-command={start_command}")

    assert [name for name, output in outputs.items() if SECRET in output] == ["screen"]
    (advice,) = (line for line in world.console.lines if "start it: " in line)
    assert f"`{world.roll.hosts[1].start_by_hand}`" in advice


def test_secret_on_the_second_line_of_a_start_command_is_masked_in_the_recovery_steps() -> None:
    """Broker 1 comes back empty, so the steps contain its start command."""
    start_command = f"service kafka start\ncurl -u admin:{SECRET} http://127.0.0.1/"
    world = WorldWithOutputs(replace(THREE_BROKERS, replication_factor=1))
    world.high_watermark_of = lambda _server: 0 if world.stops else 1000
    outputs = world.run_and_collect_outputs(NOTIFY_OPTION, f"--start-command={start_command}")

    assert "curl -u ***" in "".join(json.loads(outputs["report.json"])["steps"])
    assert [name for name, output in outputs.items() if SECRET in output] == ["screen"]


def test_ordinary_names_and_settings_are_never_masked() -> None:
    """The names "prod-auth", "OAUTH" and "ssl.keystore.password" only resemble secrets.

    The mask is "***". "(hidden)" stands for a value that Kafka itself withholds.
    """
    Path("clusters").mkdir()
    Path("clusters/main.yaml").write_text('{"clusters": {"prod-auth": {"broker_list": ["n1:1"]}}}')
    world = WorldWithOutputs(THREE_BROKERS)
    world.cluster_arguments = (
        "-t=main",
        "-c=prod-auth",
        "--discovery-base-path=clusters",
        "--no-confirm",
    )
    running_settings = {"ssl.keystore.password": None, "listeners": "OAUTH://n1:9093"}
    world.settings_of = lambda _server: running_settings
    world.file_of = lambda _server: {"listeners": "OAUTH://n1:9094"}
    outputs = world.run_and_collect_outputs(NOTIFY_OPTION, "--broker-ids=1")

    assert [name for name, output in outputs.items() if "***" in output] == []
    assert "ssl.keystore.password: (hidden)" in outputs["report.html"]
    assert "prod-auth: the rolling restart" in outputs["notifications"]


def test_resume_command_is_not_masked() -> None:
    """In the resume command, two harmless option values together resemble `curl -u user:password`.

    The tool normally masks such a password. The operator has to run the resume command, so that
    command must stay intact.
    """
    arguments = ("--check-command=true curl", "--process-pattern=java -u 1000:1000")
    world = WorldWithOutputs(replace(THREE_BROKERS, brokers=(NEVER_STARTS,) * 3))
    outputs = world.run_and_collect_outputs(*arguments)

    assert "'java -u 1000:1000' --broker-ids" in outputs["screen"]
    assert "'java -u 1000:1000' --broker-ids" in json.loads(outputs["report.json"])["resume"]
