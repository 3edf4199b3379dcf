"""The tool copes with inherited signal settings, unusual tasks and a full disk."""

import signal
import ssl
import subprocess
import sys
from pathlib import Path

import pytest

from kafka_rolling_restart import task
from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.signals import Signals
from kafka_rolling_restart.text import masked
from tests.support.samples.certificates import CertificateAuthority

IMPORTS = "from kafka_rolling_restart.task import PreStopTask\n"


def test_subprocess_failure_is_detected_if_the_caller_ignores_sigchld() -> None:
    """While SIGCHLD is ignored, a failed subprocess such as `false` appears to exit with code 0.

    Signals.listen() stops ignoring SIGCHLD, so the real exit code, 1, is reported.
    """
    ignore_sigchld = "import signal, subprocess; signal.signal(signal.SIGCHLD, signal.SIG_IGN)\n"
    install_handlers = "from kafka_rolling_restart import clock, signals\n"
    install_handlers += "signals.Signals(print, clock.Clock()).listen()\n"

    for setup_code, expected_exit_code in (("", "0"), (install_handlers, "1")):
        code = f"{ignore_sigchld}{setup_code}print(subprocess.call(['false']))"
        process = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
        assert process.stdout.strip() == expected_exit_code, process.stderr


def test_sigchld_handler_of_a_task_is_kept() -> None:
    def task_handler(*_args: object) -> None: ...

    signals = Signals(announce=lambda _name: None, clock=Clock())
    original_handler = signal.signal(signal.SIGCHLD, task_handler)
    try:
        signals.reinstall_handlers()
        assert signal.getsignal(signal.SIGCHLD) is task_handler
    finally:
        signal.signal(signal.SIGCHLD, original_handler)


def test_async_task_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "waits.py").write_text(
        f"{IMPORTS}class Drain(PreStopTask):\n    async def run(self, host): pass\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(UsageError, match="Drain.run.. is async, so it would never execute"):
        task.load(["waits"], arguments=[])


def test_task_under_home_imports_its_sibling_modules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A task in ~/tasks imports shared_pool, which also exists in the working directory.

    The tool searches the task's directory first, so the task must get the copy in ~/tasks.
    """
    for directory in ("here", "tasks"):
        (tmp_path / directory).mkdir()
        (tmp_path / directory / "shared_pool.py").write_text(f"POOL = {directory!r}\n")
    (tmp_path / "tasks" / "drains.py").write_text(
        f"import shared_pool\n{IMPORTS}class Drain(PreStopTask):\n"
        "    pool = shared_pool.POOL\n    def run(self, host): pass\n"
    )
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path / "here")
    monkeypatch.setattr(sys, "path", [*sys.path])
    (drain_task,) = task.load(["~/tasks:drains"], arguments=[]).pre_stop

    assert drain_task.pool == "tasks"


def test_all_inline_cas_of_a_properties_file_are_loaded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Loading the CAs needs no temporary file, because the disk may be full."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "gone"))
    for name in ("old", "new"):
        CertificateAuthority(tmp_path, name)
    certificates = [(tmp_path / f"{name}.pem").read_text() for name in ("old", "new")]
    inline_pem = " ".join(certificates).replace("\n", " ")
    (tmp_path / "c.properties").write_text(
        f"security.protocol=SSL\nssl.truststore.type=PEM\nssl.truststore.certificates={inline_pem}"
    )

    access = read_client_properties(str(tmp_path / "c.properties"))

    assert access.tls is not None
    assert isinstance(access.tls.context, ssl.SSLContext)
    assert access.tls.context.cert_store_stats()["x509_ca"] == 2


def test_flags_without_a_value_and_ports_are_not_masked() -> None:
    for line in (
        "systemctl --no-ask-password start kafka",
        "krr --ask-sudo-password -t main",
        "krr --bootstrap-server kafka-auth:9092",
    ):
        assert masked(line) == line


def test_values_of_password_and_auth_arguments_are_masked() -> None:
    assert masked("start.sh --keystore-password hunter2 auth:hunter2") == (
        "start.sh --keystore-password *** auth:***"
    )
