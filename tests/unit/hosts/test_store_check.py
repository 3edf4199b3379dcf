"""The TLS stores of a node: the real script, with the real keytool and openssl."""

import os
import shutil
import signal
import socket
import ssl
import subprocess
import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.hosts.facts import query_script
from kafka_rolling_restart.hosts.ssh.client import TAIL
from kafka_rolling_restart.hosts.store_check import StoreCheck
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.tls import NodeTls, Store
from kafka_rolling_restart.rules.certificates import TlsVerdict, judge_node
from tests.support.certificates import Authority, as_pkcs12, chain_of
from tests.support.look_script import ask_in, run_in

STORES = Path(__file__).parents[2] / "support" / "stores"
PASSWORD = "hunter2"  # of the files there
NOBODY = 65534
KEYTOOL = shutil.which("keytool")
needs_keytool = pytest.mark.skipif(KEYTOOL is None, reason="there is no keytool")
# It records its arguments, and runs the real one.
WRAPPER = '#!/bin/sh\necho "$*" >> {directory}/runs\nexec {keytool} "$@"\n'


class Node:
    """A process with the command line of a broker, and a port that nothing else can take."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.authority = Authority(directory, days=900)
        self.socket = socket.socket()
        self.socket.bind(("127.0.0.1", 0))
        self.address = f"127.0.0.1:{self.socket.getsockname()[1]}"
        self.traffic = ""  # all arguments and responses of the queries
        self.obstacle = ""
        self._properties = directory / "server.properties"
        self._process: subprocess.Popen[bytes] | None = None
        (directory / "runs").touch()
        (directory / "bin").mkdir()
        (directory / "bin/java").touch(0o755)
        (directory / "bin/keytool").write_text(WRAPPER.format(directory=directory, keytool=KEYTOOL))
        (directory / "bin/keytool").chmod(0o755)
        hosted: Any = SimpleNamespace(
            owner_queries=self, has_tasks=False, process_query=SimpleNamespace(unit="")
        )
        self._check = StoreCheck(hosted, Clock(), is_enabled=True)

    def send(self, _limit: float, name: str, *arguments: object) -> str:
        output = ask_in("sh", name, *arguments)
        self.traffic += f"{arguments}\n{output}"
        return output

    def start(
        self,
        overrides: Sequence[str] = (),
        user: int | None = None,
        working_directory: Path | None = None,
    ) -> None:
        java = str(self.directory / "bin/java")
        properties = str(self._properties) if working_directory else self._properties.name
        arguments = [java, "-c", "sleep 60; :", "kafka.Kafka", properties, *overrides]
        self._process = subprocess.Popen(
            arguments,
            executable="/bin/sh",
            cwd=working_directory or self.directory,
            start_new_session=True,
            user=user,
            group=user,
            extra_groups=None if user is None else [],
        )
        while not Path(f"/proc/{self._process.pid}/cmdline").read_bytes():
            time.sleep(0.001)  # it is empty for a moment after Popen returns

    def end(self) -> None:
        self.socket.close()
        if self._process is not None:
            os.killpg(self._process.pid, signal.SIGKILL)
            self._process.wait()

    def read(self, *lines: str) -> NodeTls:
        self._properties.write_text("\n".join([f"listeners=SSL://{self.address}", *lines]))
        if self._process is None:
            self.start()
        assert self._process is not None
        jvm = Jvm(start_ms=round(time.time() * 1000), uptime_ms=0, pid=self._process.pid)
        return self._check.begin_reading(jvm, "service")()

    def key_store(self, *lines: str) -> Store:
        (listener,) = self.read(*lines).listeners
        assert listener.key_store is not None
        return listener.key_store

    @property
    def pid(self) -> int:
        assert self._process is not None
        return self._process.pid

    @property
    def keytool_runs(self) -> list[str]:
        return (self.directory / "runs").read_text().splitlines()


@pytest.fixture
def node(tmp_path: Path) -> Iterator[Node]:
    node = Node(tmp_path)
    yield node
    node.end()


def pem_store(file: Path) -> tuple[str, ...]:
    return "ssl.keystore.type=PEM", f"ssl.keystore.location={file}"


def is_good(store: Store | None) -> bool:
    return store is not None and not store.broken and not store.unchecked


@needs_keytool
def test_each_store_is_opened_once_until_it_changes(node: Node) -> None:
    password = r"a b\c'$d"
    pem = node.authority.issue("broker", "127.0.0.1")
    (node.directory / "server.p12").write_bytes(as_pkcs12(pem, password))
    lines = (
        f"listeners=A://{node.address},B://{node.address},PLAINTEXT://{node.address}",
        "listener.security.protocol.map=A:SSL,B:SASL_SSL,PLAINTEXT:PLAINTEXT",
        "ssl.keystore.location server.p12",  # relative, and of the default type
        "# a comment does not continue \\",
        "ssl.keystore.password : \\u0061\\ b\\\\\\\r\n    c'$d  ",
        r"listener.name.b.ssl.keystore.password=a b\\c'$d",
        "listener.name.plaintext.ssl.keystore.location=/missing",
        f"ssl.truststore.location={STORES}/trust.jks",
    )
    tls = node.read(*lines)
    assert [listener.name for listener in tls.listeners] == ["A", "B"]
    for listener in tls.listeners:
        assert is_good(listener.key_store) and is_good(listener.trust_store)
        assert listener.key_store and listener.key_store.chains == (chain_of(pem),)
        assert listener.trust_store and listener.trust_store.trusted
    assert node.read(*lines).listeners == tls.listeners
    assert len(node.keytool_runs) == 2

    (node.directory / "server.p12").write_bytes(as_pkcs12(pem, "another password"))
    (problem, *_) = judge_node(node.read(*lines)).problems
    assert problem.code == "configuration-broken"
    assert "c'$d" not in node.traffic + "".join(node.keytool_runs)


@needs_keytool
@pytest.mark.parametrize(
    ("name", "key_password", "opens"),
    [("one_password.jks", "", True), ("client.jks", "", False), ("client.p12", "another", False)],
)
def test_the_key_must_open_too(node: Node, name: str, key_password: str, opens: bool) -> None:
    store = node.key_store(
        f"ssl.keystore.type={'JKS' if name.endswith('jks') else 'PKCS12'}",
        f"ssl.keystore.location={STORES / name}",
        f"ssl.keystore.password={PASSWORD}",
        f"ssl.key.password={key_password}" if key_password else "",
    )
    assert store.chains and not store.unchecked
    assert bool(store.broken) is not opens
    assert PASSWORD not in node.traffic + "".join(node.keytool_runs)


@needs_keytool
def test_a_pem_file_does_not_open_as_the_default_type(node: Node) -> None:
    assert node.key_store(
        f"ssl.keystore.location={node.authority.file}", "ssl.keystore.password=x"
    ).broken


@pytest.mark.parametrize(
    ("encrypted_with", "setting", "opens"),
    [
        (None, "", True),
        (b"hunter2", "ssl.key.password=hunter2", True),
        (b"hunter2", "", False),
        (None, "ssl.key.password=hunter2", False),
        (None, "ssl.keystore.password=hunter2", False),
    ],
    ids=["plain", "encrypted", "no password", "needless password", "store password"],
)
def test_pem_needs_no_java(
    node: Node, encrypted_with: bytes | None, setting: str, opens: bool
) -> None:
    pem = node.authority.issue("broker", password=encrypted_with)
    store = node.key_store(*pem_store(pem), setting)
    assert bool(store.broken) is not opens and not store.unchecked
    assert node.keytool_runs == []
    assert "hunter2" not in node.traffic
    assert pem.read_text().splitlines()[1] not in node.traffic  # a line of the key


def test_an_encrypted_pem_key_does_not_open_with_another_password(node: Node) -> None:
    pem = node.authority.issue("broker", password=b"hunter2")
    # once in 256 times, a wrong password gives valid padding, and openssl fails in another way
    stores = (node.key_store(*pem_store(pem), f"ssl.key.password=wrong{n}") for n in range(4))
    assert any(store.broken for store in stores)


def test_inline_pem_is_read_and_its_key_stays_on_the_host(node: Node) -> None:
    pem = node.authority.issue("broker")
    key, begin, rest = pem.read_text().partition("-----BEGIN CERTIFICATE")

    def read(certificate: str) -> NodeTls:
        return node.read(
            "ssl.keystore.type=PEM",
            "ssl.keystore.key=" + key.strip().replace("\n", " \\\n  "),
            "ssl.keystore.certificate.chain=" + certificate.replace("\n", "\\n"),
        )

    tls = read(begin + rest)
    store = tls.listeners[0].key_store
    assert store and is_good(store) and store.chains == (chain_of(pem),)
    assert judge_node(tls).problems == ()
    (problem,) = judge_node(read(node.authority.file.read_text())).problems  # not of this key
    assert problem.code == "configuration-broken"
    assert key.splitlines()[1] not in node.traffic


def test_an_override_argument_wins_over_the_file(node: Node) -> None:
    pem = node.authority.issue("broker")
    node.start(["--override", f"ssl.keystore.location={pem}"])
    assert is_good(node.key_store(*pem_store(node.directory / "missing.pem")))


def test_a_large_trust_store_does_not_crowd_out_the_key_store(node: Node) -> None:
    bundle = node.directory / "bundle.pem"
    bundle.write_text(node.authority.file.read_text() * 300)
    pem = node.authority.issue("broker", "127.0.0.1", days=100)
    tls = node.read(*pem_store(pem), "ssl.truststore.type=PEM", f"ssl.truststore.location={bundle}")
    assert judge_node(tls) == TlsVerdict()
    assert len(node.traffic) < TAIL


def test_a_missing_store_is_broken(node: Node) -> None:
    assert node.key_store(*pem_store(node.directory / "missing.pem")).broken


@pytest.mark.skipif(os.geteuid() != 0, reason="only root can start a process of another user")
def test_a_store_must_be_readable_by_the_user_of_the_node(node: Node) -> None:
    node.directory.chmod(0o755)
    node.start(user=NOBODY)
    pem = node.authority.issue("broker")
    assert node.key_store(*pem_store(Path(pem.name))).broken
    pem.chmod(0o644)
    assert is_good(node.key_store(*pem_store(Path(pem.name))))


@pytest.mark.parametrize(
    "setting",
    [
        "ssl.keystore.password=${file:/etc/secrets:password}",
        "ssl.keystore.password=h\\u00fcnter",
        "listener.name.ssl.ssl.engine.factory.class=com.example.Factory",
        "ssl.keystore.type=PKCS11",
        "listeners=${env:LISTENERS}",
    ],
)
def test_what_cannot_be_resolved_is_unchecked(node: Node, setting: str) -> None:
    verdict = judge_node(node.read("ssl.keystore.location=/missing", setting))
    assert verdict.unchecked and not verdict.problems


@pytest.mark.parametrize("is_internal", [False, True])
def test_an_expired_certificate_is_refused_unless_it_is_served_already(
    node: Node, is_internal: bool
) -> None:
    pem = node.authority.issue("broker", "127.0.0.1", days=-1)
    lines = list(pem_store(pem))
    if is_internal:  # Java ignores the dates of a certificate that is itself in the trust store
        lines += ["ssl.truststore.type=PEM", f"ssl.truststore.location={pem}"]
        lines += ["inter.broker.listener.name=SSL"]
    (problem,) = judge_node(node.read(*lines)).problems
    assert problem.code == "certificate-not-valid"

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(pem)

    def serve() -> None:
        with suppress(OSError), node.socket.accept()[0] as connection:
            context.wrap_socket(connection, server_side=True).close()

    node.socket.listen()
    threading.Thread(target=serve, daemon=True).start()
    verdict = judge_node(node.read(*lines))
    assert verdict.problems == ()
    assert [warning.code for warning in verdict.warnings] == ["certificate-not-valid"]


def test_a_relative_store_is_unchecked_if_the_working_directory_was_replaced(node: Node) -> None:
    old = node.directory / "installation"
    old.mkdir()
    node.start(working_directory=old)
    old.rmdir()
    old.mkdir()
    node.authority.issue("broker").rename(old / "broker.pem")
    store = node.key_store(*pem_store(Path("broker.pem")))
    assert store.unchecked and not store.broken


@needs_keytool
def test_the_keytool_that_was_found_safe_is_the_one_that_runs(tmp_path: Path) -> None:
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/java").touch(0o755)
    (tmp_path / "bin/keytool").symlink_to(str(KEYTOOL))
    script = f"""{query_script("tls_settings", 0)}
        find_javas() {{ javas={tmp_path}/bin/java; }}
        is_owner=yes
        find_keytool
        say "$keytool"
    """
    assert run_in("sh", "sh -s", script).splitlines()[-1] == os.path.realpath(str(KEYTOOL))


def test_a_password_among_the_overrides_stays_on_the_host(node: Node) -> None:
    node.start(["--override", f"ssl.key.password={PASSWORD}", "--override", "node.id=7"])
    launch = ask_in("sh", "launch", node.pid)
    assert "node.id=7" in launch and PASSWORD not in launch


@needs_keytool
def test_alias_that_is_a_jvm_option_never_reaches_keytool(node: Node) -> None:
    keytool = node.directory / "bin/keytool"
    listing = "Alias name: -J-javaagent:/a.jar\\nEntry type: PrivateKeyEntry\\n"
    keytool.write_text(f'#!/bin/sh\necho "$*" >> {node.directory}/runs\nprintf "{listing}"\n')
    node.read(f"ssl.keystore.location={STORES}/client.jks", "ssl.keystore.password=a")
    assert node.keytool_runs and "-javaagent" not in "".join(node.keytool_runs)
