"""Hints for common command-line mistakes, and the libraries that a health check imports."""

import shlex
import subprocess
import sys

import pytest

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.explain import find
from kafka_rolling_restart.output.report import Report
from tests.support.fakes.common import CapturedOutput
from tests.support.fakes.kafka import FakeCluster

CLUSTER_OPTIONS = ["--bootstrap-server", "127.0.0.1:9092"]


def exit_code_of(argv):
    with pytest.raises(SystemExit) as raised:
        parse(argv)
    return raised.value.code


@pytest.mark.parametrize(
    ("guess", "hint"),
    [
        ("--parallel", "--max-unavailable"),
        ("--ssh-key", "IdentityFile"),
        ("--service", "--stop-command"),
        ("--rack", "--order rack"),
        ("--plan", "--dry-run"),
        ("--rollback", "Restore the old"),
    ],
)
def test_a_guessed_option_points_to_the_real_one(guess, hint, capsys):
    """The user passes an option that does not exist, with an arbitrary value."""
    assert exit_code_of([*CLUSTER_OPTIONS, guess, "3"]) == 2
    assert hint in capsys.readouterr().err


@pytest.mark.parametrize(
    ("command_line", "hint"),
    [
        ("--while-stopped apt-get install -y kafka", "quote its command"),
        ("--before-stop apt-get -y install kafka", "quote its command"),
        ("--while-stopped yum -y", "quote its command"),
        ("--while-stopped reboot --parallel 3", "--max-unavailable"),
        ("--while-stopped 'yum upgrade' -y", "--no-confirm"),
        ("--ssh-user me -y", "--no-confirm"),
        ("--dry-run -y", "--no-confirm"),
        ("--canary", "--canary 1"),
        ("--canary --watch-clients", "--canary 1"),
        ("--task ./patch.sh", "--while-stopped"),
        ("--task ./patch.py", "module name, patch"),
    ],
)
def test_common_mistake_gets_the_right_hint(command_line, hint, capsys):
    assert exit_code_of([*CLUSTER_OPTIONS, *shlex.split(command_line)]) == 2
    assert hint in capsys.readouterr().err


def test_explain_accepts_lockout_as_an_alias_of_clients_stalled(capsys):
    assert exit_code_of(["--explain", "lockout"]) == 0
    assert capsys.readouterr().out.startswith("clients-stalled: ")


@pytest.mark.parametrize(
    "command_line",
    [
        "--jolokia-user me:hunter2",
        "--prometheus-user me:hunter2",
        "--zookeeper-user me:hunter2",
        "--zookeeper-auth digest:me:hunter2",
        "--jolokia-host me:hunter2@proxy",
        "--jolokia-user me hunter2",
        "--zookeeper-auth digest me:hunter2",
        "--check-command mysql -phunter2",
    ],
)
def test_error_about_a_credential_does_not_quote_it(command_line, capsys):
    assert exit_code_of([*CLUSTER_OPTIONS, *command_line.split()]) == 2
    error = capsys.readouterr().err
    assert command_line.split()[0] in error
    assert "hunter2" not in error


@pytest.mark.parametrize(
    "command_line",
    [
        "--check-command mysql --batch -phunter2",
        "--check-command mysql -v -phunter2",
        "--dry-run main --jolokia-user me hunter2",
        "--task-args login hunter2",
    ],
)
def test_stray_word_after_a_command_or_credential_is_not_quoted(command_line, capsys):
    """The unexpected argument may be a password, so the error message must not repeat it."""
    assert exit_code_of([*CLUSTER_OPTIONS, *command_line.split()]) == 2
    assert "hunter2" not in capsys.readouterr().err


@pytest.mark.parametrize("option", ["--zookeeper", "--bootstrap-server"])
def test_error_about_an_address_does_not_quote_its_password(option):
    argv = [option, "me:hunter2@127.0.0.1:2181"]
    with pytest.raises(UsageError, match=r"not '\*\*\*@127.0.0.1:2181'"):
        make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput()))


@pytest.mark.parametrize(
    ("value", "waits"), [("continue", False), ("go-on", False), ("wait", True)]
)
def test_during_reassignment_accepts_continue(value, waits):
    """The value go-on is a synonym of continue."""
    argv = [*CLUSTER_OPTIONS, "--during-reassignment", value]
    setup = make_setup(parse(argv), argv, environ={}, ask=None, report=Report(CapturedOutput()))
    assert setup.availability.waits_for_reassignments is waits


@pytest.mark.parametrize("code", [0, 1, 2, 3, 4, 5, 6, 129, 130, 131, 134, 137, 139, 143])
def test_every_exit_code_is_explained_with_the_runbook_if_a_broker_may_be_down(code, capsys):
    assert exit_code_of(["--explain", str(code)]) == 0

    prints_runbook = "\n6. " in capsys.readouterr().out  # step 6 of the recovery runbook
    # 1 is a bug, and 5 is "broker down". The others are deaths by SIGABRT, SIGKILL and SIGSEGV.
    broker_may_be_down = code in (1, 5, 134, 137, 139)
    assert prints_runbook is broker_may_be_down


def test_explain_rejects_an_unknown_exit_code():
    assert exit_code_of(["--explain", "7"]) == 2


@pytest.mark.parametrize("code", ["start-repeated", "post-stop-tasks-slow", "stop-hangs"])
def test_mid_restart_codes_state_that_the_broker_may_be_down(code):
    assert find(code).may_be_down != "no"


def read_properties(tmp_path, text):
    path = tmp_path / "client.properties"
    path.write_text(text)
    return read_client_properties(str(path))


@pytest.mark.parametrize(
    ("text", "warning_count"),
    [
        ("node.id=1\nlisteners=SSL://:9093\nssl.keystore.location=/k.jks\n", 1),
        ("log4j.rootLogger=INFO\n", 1),
        ("bootstrap.servers=127.0.0.1:9092\n", 0),
        ("security.protocol=PLAINTEXT\n", 0),
    ],
)
def test_non_client_properties_file_gets_a_warning(tmp_path, text, warning_count):
    """The first two files configure a broker and Log4j. The last two configure a client."""
    assert len(read_properties(tmp_path, text).warnings) == warning_count


def test_a_missing_jaas_setting_is_reported_as_missing(tmp_path):
    with pytest.raises(UsageError, match="sasl.jaas.config: missing"):
        read_properties(tmp_path, "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN\n")


def test_a_bcfks_store_is_unsupported(tmp_path):
    # Any readable file serves as the store here.
    store = "ssl.truststore.type=BCFKS\nssl.truststore.location=/etc/hosts\n"
    with pytest.raises(UsageError) as raised:
        read_properties(tmp_path, f"security.protocol=SSL\n{store}")
    assert raised.value.code == "command-config-unsupported"


def test_a_health_check_loads_no_library_that_it_does_not_use():
    program = (
        "import sys; from kafka_rolling_restart.main import main; status = main(sys.argv[1:]); "
        "unused = {'paramiko', 'requests', 'prometheus_client'}; "
        "print(int(status), sorted(unused & set(sys.modules)))"
    )
    with FakeCluster() as cluster:
        server = "{}:{}".format(*cluster.nodes[1].address)
        command = [sys.executable, "-c", program, "--bootstrap-server", server, "--health"]
        process = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    # The program prints the exit code and the unneeded libraries that were imported.
    assert process.stdout.splitlines()[-1] == "0 []", process.stdout + process.stderr
