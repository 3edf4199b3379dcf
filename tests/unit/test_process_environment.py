"""What our caller, a task or a full disk does to us."""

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
    ignore = "import signal, subprocess; signal.signal(signal.SIGCHLD, signal.SIG_IGN)\n"
    listen = "from kafka_rolling_restart import clock, signals\n"
    listen += "signals.Signals(print, clock.Clock()).listen()\n"
    for ours, status in (("", "0"), (listen, "1")):
        code = f"{ignore}{ours}print(subprocess.call(['false']))"
        done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True)
        assert done.stdout.strip() == status, done.stderr


def test_sigchld_handler_of_a_task_is_kept() -> None:
    def mine(*_args: object) -> None: ...

    signals = Signals(lambda _name: None, Clock())
    before = signal.signal(signal.SIGCHLD, mine)
    try:
        signals.reinstall_handlers()
        assert signal.getsignal(signal.SIGCHLD) is mine
    finally:
        signal.signal(signal.SIGCHLD, before)


def test_async_task_is_rejected(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "waits.py").write_text(
        f"{IMPORTS}class Drain(PreStopTask):\n    async def run(self, host): pass\n"
    )
    monkeypatch.syspath_prepend(tmp_path)
    with pytest.raises(UsageError, match="Drain.run.. is async, so it would never execute"):
        task.load(["waits"], [])


def test_task_under_home_imports_its_sibling_modules(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    for folder in ("here", "tasks"):
        (tmp_path / folder).mkdir()
        (tmp_path / folder / "shared_pool.py").write_text(f"POOL = {folder!r}\n")
    (tmp_path / "tasks" / "drains.py").write_text(
        f"import shared_pool\n{IMPORTS}class Drain(PreStopTask):\n"
        "    pool = shared_pool.POOL\n    def run(self, host): pass\n"
    )
    monkeypatch.setenv("HOME", str(tmp_path))
    monkeypatch.chdir(tmp_path / "here")
    monkeypatch.setattr(sys, "path", [*sys.path])
    (found,) = task.load(["~/tasks:drains"], []).pre_stop
    assert found.pool == "tasks"


def test_all_inline_cas_of_a_properties_file_are_loaded(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And no disk is needed, which may be full."""
    monkeypatch.setattr("tempfile.tempdir", str(tmp_path / "gone"))
    for name in ("old", "new"):
        CertificateAuthority(tmp_path, name)
    both = [" ".join((tmp_path / f"{name}.pem").read_text().split("\n")) for name in ("old", "new")]
    text = f"security.protocol=SSL\nssl.truststore.type=PEM\n{'ssl.truststore.certificates'}="
    (tmp_path / "c.properties").write_text(text + " ".join(both))
    access = read_client_properties(str(tmp_path / "c.properties"))
    assert access.tls is not None and isinstance(access.tls.context, ssl.SSLContext)
    assert access.tls.context.cert_store_stats()["x509_ca"] == 2


def test_flags_without_a_value_and_ports_are_not_masked() -> None:
    for line in (
        "systemctl --no-ask-password start kafka",
        "krr --ask-sudo-password -t main",
        "krr --bootstrap-server kafka-auth:9092",
    ):
        assert masked(line) == line
    assert masked("start.sh --keystore-password hunter2 auth:hunter2") == (
        "start.sh --keystore-password *** auth:***"
    )
