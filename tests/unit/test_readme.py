"""The commands, options, examples, exit codes and paths in the docs must match the program."""

import os
import re
import shlex
import subprocess
from pathlib import Path

import pytest

from kafka_rolling_restart.cli import config_files as config
from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.options import FIRST_SCREEN, REFUSED, make_parser
from kafka_rolling_restart.errors import ExitStatus
from tests.support.readers import manual
from tests.support.readers.manual import literal_lines

README = manual.README.read_text(encoding="utf-8")
PACKAGE = manual.ROOT / "kafka_rolling_restart"
OPTION = re.compile(r"(?<![\w-])--[a-z][a-z-]*[a-z]")
OPTIONS_BY_OTHER_TOOL = """
Compose: --no-recreate
kafka-server-start.sh: --override
javac: --release
kafka-topics.sh: --bootstrap-server --describe --create --partitions --replication-factor --config
  --under-replicated-partitions --unavailable-partitions --at-min-isr-partitions
kafka-utils: --check-int
kafka-leader-election.sh: --election-type --all-topic-partitions
kafka-reassign-partitions.sh: --reassignment-json-file --execute
kafka-configs.sh: --alter --entity-type --entity-name --entity-default --add-config
kafka-metadata-quorum.sh: --replication --controller-id --controller-directory-id --status
  --bootstrap-controller
kafka-cluster.sh: --include-fenced-brokers --id
kafka-consumer-groups.sh: --state
kafka-server-stop.sh: --node-id
tests.tools.exhaustive: --replay
tests.tools.mutants: --count --new --tests --critical --seed
tests.bench.busy: --brokers --seeds --only --processes
pip: --wheel-dir --no-index --find-links
pipx: --python
pip: --upgrade
apt-get: --allow-change-held-packages --allow-downgrades --download-only --with-new-pkgs
node_exporter: --collector
systemctl: --all
journalctl: --since
jq: --arg
pytest and our plugin for it: --cache-clear --minutes
curl: --retry --retry-connrefused --retry-delay --retry-max-time
ansible-playbook: --limit
docker and podman: --format --rm --stop-timeout --tail --volumes
Kafka's own tools: --command-config
kafka-acls.sh: --add --allow-principal --cluster --group --operation --topic --list --principal
kafka-acls.sh: --remove --transactional-id
kafka-configs.sh: --delete-config
kafka-features.sh: --feature --release-version
dpkg: --force-confold
ssh-add: --apple-load-keychain
the task upgrade.py: --to
a task: --token
pipx and uv: --force --with
"""
OTHER_TOOLS_OPTIONS = set(OPTION.findall(OPTIONS_BY_OTHER_TOOL))


def own_options() -> set[str]:
    actions = make_parser()._actions
    names = {name for action in actions for name in action.option_strings} | set(REFUSED)
    return {name for name in names if name.startswith("--")}


def help_text(capsys: pytest.CaptureFixture[str]) -> str:
    with pytest.raises(SystemExit):
        parse(["--help-all"])
    return capsys.readouterr().out


def test_the_readme_is_short_and_begins_with_install_dry_run_demo_and_tests() -> None:
    assert len(README.splitlines()) <= 150
    first_screen = "\n".join(README.partition(".. image::")[0].splitlines()[:30])
    lines = [line for block in manual.literal_blocks(first_screen) for line in block if line]
    install, dry_run, *scripts = lines
    assert install == "pipx install ."
    assert dry_run.endswith(" --dry-run")
    assert scripts == ["tests/demo", "tests/run"]
    assert all(os.access(manual.ROOT / name, os.X_OK) for name in scripts)


def test_the_readme_links_to_every_other_page() -> None:
    linked_pages = set(re.findall(r" <docs/([\w/-]+\.rst)>`_", README))
    existing_pages = {
        path.relative_to(manual.DOCS).as_posix() for path in manual.DOCS.rglob("*.rst")
    }
    assert linked_pages == existing_pages - {"index.rst"}


def test_the_guide_can_be_read_in_about_25_minutes() -> None:
    texts = [path.read_text(encoding="utf-8") for path in (manual.DOCS / "guide").glob("*.rst")]
    word_count = sum(len(text.split()) for text in texts)
    minutes = word_count / 225
    assert "takes about 25 minutes to read" in README
    assert 22.5 <= minutes <= 27.5, "correct the time that the README and the manual state"


def test_paths_to_pages_in_the_manual_exist() -> None:
    paths = set(re.findall(r"\bdocs/[\w/-]+\.rst", manual.everything()))
    assert paths
    assert [path for path in paths if not (manual.ROOT / path).exists()] == []


def test_the_readme_links_to_every_recipe() -> None:
    titles = re.findall(r"^(\w.*)\n-+$", manual.page("recipes.rst"), re.MULTILINE)
    anchors = [title.lower().replace(" ", "-") for title in titles]

    assert anchors
    assert re.findall(r"<docs/guide/recipes\.rst#([\w-]+)>`_", README) == anchors


@pytest.mark.parametrize(
    ("exit_code", "nagios_code", "first_line"),
    [(0, 0, "KAFKA OK"), (3, 2, "KAFKA CRITICAL: a reason"), (2, 3, "KAFKA UNKNOWN: a reason")],
)
def test_the_nagios_wrapper_translates_exit_codes(
    exit_code: int, nagios_code: int, first_line: str, tmp_path: Path
) -> None:
    """The Nagios wrapper from the docs runs a fake tool that exits with ``exit_code``.

    The tool exits with 0 for a healthy cluster, 3 for an unhealthy one, and 2 for a usage error.
    Nagios expects 0 for OK, 2 for CRITICAL, and 3 for UNKNOWN.
    """
    wrapper = manual.recipe_block("KAFKA OK", "monitoring.rst")
    tool = tmp_path / "kafka-rolling-restart"
    tool.write_text(f"#!/bin/sh\necho a reason >&2\nexit {exit_code}\n")
    tool.chmod(0o700)
    script = wrapper.replace("/opt/rolling-restart/bin", shlex.quote(str(tmp_path)))
    process = subprocess.run(["sh", "-c", script], capture_output=True, text=True, timeout=10)

    assert (process.returncode, process.stdout) == (nagios_code, f"{first_line}\n")


def command_lines() -> list[str]:
    """Return the documented command lines, with a cluster filled in where they have "..."."""
    text = "\n".join(literal_lines()).replace("\\\n", "")
    # An argument in quotes may have several lines, if it begins with a line break.
    logical_lines = re.findall(r"(?: '\n[^']*'|.)+", text)
    lines = [line for line in logical_lines if re.search(r"kafka-rolling-restart -", line)]
    lines = [line.replace("{{ broker_id }}", "1") for line in lines]
    cluster = "--bootstrap-server kafka1:9092"
    return [re.sub(r"(--bootstrap-server )?\.\.\.", cluster, line) for line in lines]


@pytest.mark.parametrize("line", command_lines())
def test_every_documented_command_line_parses(line: str) -> None:
    after_program = line.partition("kafka-rolling-restart -")[2]
    arguments = re.split(r" \|\| | > ", after_program)[0]  # drop the shell's part
    try:
        parse(shlex.split(f"-{arguments}"))
    except SystemExit as error:
        assert error.code == 0  # --help and --explain exit during parsing


def test_no_command_line_is_too_long_to_review() -> None:
    """Write a longer command as a script, with one step per line."""
    # This also covers the blocks in lists and directives, which `literal_lines` leaves out.
    block_pattern = r"^( *)(?=\S).*::.*\n((?:\n|\1 +\S.*\n)+)"
    blocks = re.findall(block_pattern, manual.everything(), re.MULTILINE)
    lines = {line.strip() for _indent, block in blocks for line in block.splitlines()}
    assert lines >= {line.strip() for line in literal_lines()}

    assert [line for line in lines if len(line) > 200] == []


def test_every_documented_option_exists() -> None:
    documented_options = set(OPTION.findall(manual.everything()))
    assert len(documented_options) > 40
    assert documented_options - own_options() - OTHER_TOOLS_OPTIONS == set()
    # The list of other tools' options must have no stale entries.
    assert OTHER_TOOLS_OPTIONS - documented_options == set()


def test_every_path_on_the_architecture_page_exists() -> None:
    path_pattern = r"``([\w/.]+/[\w.]*|\w+\.(?:py|json))``"
    documented_paths = set(re.findall(path_pattern, manual.page("architecture.rst")))
    documented_paths.discard("kafka_rolling_restart/")
    assert len(documented_paths) > 30

    base_directories = [PACKAGE, manual.ROOT, PACKAGE / "hosts", PACKAGE / "roll"]
    for name in documented_paths:
        candidates = [directory / name for directory in base_directories]
        # A module may be written without its .py suffix.
        assert any(path.exists() or path.with_suffix(".py").exists() for path in candidates), name


def test_readme_and_help_describe_the_exit_codes_identically(
    capsys: pytest.CaptureFixture[str],
) -> None:
    def parse_exit_code_table(text: str) -> dict[str, str]:
        # A row is an exit code and its meaning, which may continue on indented lines.
        rows = re.findall(r"^ *(\d|128\+n)  +(\S.*(?:\n {9,}\S.*)*)", text, re.MULTILINE)
        return {
            exit_code: " ".join(meaning.replace("``", "").split()) for exit_code, meaning in rows
        }

    help_section = help_text(capsys).partition("exit codes:")[2].partition("\n\n")[0]

    assert parse_exit_code_table(help_section) == parse_exit_code_table(
        README.partition("Exit codes")[2]
    )
    assert set(parse_exit_code_table(help_section)) == {
        *(str(int(exit_code)) for exit_code in ExitStatus),
        "128+n",
    }


def test_the_help_fits_a_terminal_of_80_columns() -> None:
    text = (PACKAGE / "cli/help.txt").read_text(encoding="utf-8")
    assert max(map(len, text.splitlines())) <= 80
    assert len(FIRST_SCREEN.splitlines()) <= 57


def test_first_help_screen_mentions_only_existing_options() -> None:
    # The examples pass these options to apt-get.
    apt_options = {"--download-only", "--force-confold"}
    assert set(OPTION.findall(FIRST_SCREEN)) - own_options() == apt_options


def test_the_commands_of_the_first_screen_are_accepted() -> None:
    examples = FIRST_SCREEN.partition("examples:")[2].partition("the cluster:")[0]
    text = examples.replace("\\\n", "")
    lines = [line.strip() for line in text.splitlines() if "kafka-rolling-restart -" in line]
    assert len(lines) == 4

    for line in lines:
        parse(shlex.split(line.partition("kafka-rolling-restart ")[2]))


def test_documented_cluster_file_loads(tmp_path: Path) -> None:
    """The expected values are those of the example in options.rst."""
    blocks = manual.literal_blocks(manual.page("options.rst"))
    (text,) = ("\n".join(block) for block in blocks if block[0] == "clusters:")
    (tmp_path / "main.yaml").write_text(text)
    kraft_cluster = config.load("main", name=None, search_path=[tmp_path])
    assert (kraft_cluster.label, kraft_cluster.zookeeper) == ("main/us-east", "")
    assert kraft_cluster.bootstrap == (("kafka1", 9092), ("kafka2", 9092), ("kafka3", 9092))
    assert kraft_cluster.command_config == "~/admin.properties"

    zookeeper_cluster = config.load("main", name="us-west", search_path=[tmp_path])
    assert (zookeeper_cluster.zookeeper, len(zookeeper_cluster.broker_list)) == (
        "zk1:2181,zk2:2181,zk3:2181/kafka",
        3,
    )


def test_nothing_is_installed_outside_of_a_virtual_environment() -> None:
    """Debian and Ubuntu reject pip installs into the system Python (PEP 668)."""
    install_commands = [line for line in literal_lines() if re.search(r"\bpip3? install\b", line)]
    assert len(install_commands) >= 2
    for line in install_commands:
        assert re.search(r"\S+/bin/pip install", line)
        assert "-m pip" not in line


def test_cron_examples_use_a_full_path(capsys: pytest.CaptureFixture[str]) -> None:
    """Cron's PATH contains only /usr/bin and /bin."""
    lines = [line.strip() for line in (*literal_lines(), *help_text(capsys).splitlines())]
    # Every example with --no-confirm is meant to run unattended.
    lines = [line for line in lines if "kafka-rolling-restart -" in line and "--no-confirm" in line]
    assert len(lines) == 9  # the current number of such examples in the docs and the help

    for line in lines:
        programs = re.findall(r"\S*kafka-rolling-restart(?= -)", line)
        assert all(program.startswith(("/", "~/")) for program in programs), line
