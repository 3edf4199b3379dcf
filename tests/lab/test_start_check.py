"""Test the check that predicts whether a node can start, with real Java and real Kafka jars.

No broker is started.
"""

import os
import re
import socket
import ssl
import subprocess
import tempfile
import threading
import time
from contextlib import ExitStack, suppress
from pathlib import Path
from types import SimpleNamespace

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import serialization
from cryptography.x509.oid import ExtendedKeyUsageOID

from kafka_rolling_restart.hosts.facts import query_script
from kafka_rolling_restart.hosts.profile import Profile
from kafka_rolling_restart.hosts.ssh.client import TAIL
from kafka_rolling_restart.hosts.start_check.check import StartCheck
from kafka_rolling_restart.hosts.start_check.response import LOG_DIRS, SETTINGS
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.next_settings import SuperUsers
from kafka_rolling_restart.rules.certificates import judge_node
from tests.support.local.node_process import node_process
from tests.support.samples.certificates import CertificateAuthority, as_pkcs12, chain_of

from .jars import NEWEST, POMS, fetch_jars
from .prerequisites import program

pytestmark = pytest.mark.no_cluster
needs_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can switch to another user")

SECRET = "hunter2"  # also the password of the files in STORES
STORES = Path(__file__).parents[1] / "support" / "samples" / "stores"
OTHER_USER = 4242
KRAFT = """process.roles=broker
node.id=1
controller.quorum.voters=2@127.0.0.1:19093
controller.listener.names=CONTROLLER
listener.security.protocol.map=A:SSL,B:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT,CONTROLLER:PLAINTEXT"""
ZOOKEEPER = """broker.id=1
zookeeper.connect=127.0.0.1:12181
listener.security.protocol.map=A:SSL,B:SASL_PLAINTEXT,PLAINTEXT:PLAINTEXT"""
CONTROLLER = """process.roles=controller
listeners=CONTROLLER://{address}
controller.quorum.voters=1@{address}"""
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"
PROVIDER = "org.apache.kafka.common.config.provider"
# These are fragments of server.properties. `FakeNode.check` replaces {address} with the node's
# address, and {dir} with its directory.
TLS_LISTENER = "listeners=A://{address},PLAINTEXT://127.0.0.1:19092"
SASL_LISTENER = "listeners=B://{address},PLAINTEXT://127.0.0.1:19092\nsasl.enabled.mechanisms=PLAIN"
JAAS = "listener.name.b.plain.sasl.jaas.config="
INTER_BROKER_TLS = f"{TLS_LISTENER}\ninter.broker.listener.name=A"
KEY_STORE = f"ssl.keystore.location={{dir}}/broker.p12\nssl.keystore.password={SECRET}"
PEM_KEY_STORE = "ssl.keystore.type=PEM\nssl.keystore.location={dir}"
TRUST_STORE = "ssl.truststore.type=PEM\nssl.truststore.location={dir}"
FILE_PROVIDER = f"config.providers=f\nconfig.providers.f.class={PROVIDER}.FileConfigProvider"
ENV_PROVIDER = f"config.providers=e\nconfig.providers.e.class={PROVIDER}.EnvVarConfigProvider"


FORCE_RECHECK = "#"  # a comment changes the file, so that the cached result is not used


class FakeNode:
    """A dummy process with a broker's command line and files, on which the start check runs."""

    def __init__(self, directory, stack):
        self.directory = directory
        self.authority = CertificateAuthority(directory, days=900)
        self.socket = stack.enter_context(socket.socket())
        self.socket.bind(("127.0.0.1", 0))
        self.responses = ""
        self.obstacle = "a restricted login"
        self.login = {}
        self.program = "service"
        self.jvm = None
        self._stack = stack
        self._write_files()
        self.process_query = SimpleNamespace(unit="")
        hosted_node = SimpleNamespace(
            owner_queries=self,
            process_query=self.process_query,
            container=SimpleNamespace(exists=False),
            profile=Profile("service"),
        )
        self.start_check = StartCheck(hosted_node, is_enabled=True)

    def _write_files(self):
        directory = self.directory
        CertificateAuthority(directory, "other")
        intermediate_ca = CertificateAuthority(directory, "middle", parent=self.authority)
        pem = self.authority.issue("broker", "127.0.0.1")
        (directory / "broker.p12").write_bytes(as_pkcs12(pem, SECRET))
        self.authority.issue("expired", "127.0.0.1", days=-1)
        self.authority.issue("server-only", "127.0.0.1", usage=ExtendedKeyUsageOID.SERVER_AUTH)
        leaf_only = intermediate_ca.issue("alone", "127.0.0.1").read_text()
        key, begin, certificate = pem.read_text().partition("-----BEGIN CERTIFICATE")
        traditional = serialization.load_pem_private_key(key.encode(), None).private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.TraditionalOpenSSL,
            serialization.NoEncryption(),
        )
        files = {
            "order.pem": leaf_only
            + self.authority.file.read_text()
            + intermediate_ca.file.read_text(),
            "traditional.pem": traditional.decode() + begin + certificate,
            "wrong-key.pem": key + self.authority.file.read_text(),
            "secrets": f"right={SECRET}\nwrong=wrong-{SECRET}\n",
            "good.jaas": f'KafkaServer {{ {PLAIN_MODULE} required user_a="{SECRET}"; }};',
            "bad.jaas": f'KafkaServer {{ {PLAIN_MODULE} required user_a "{SECRET}"; }};',
            "data/meta.properties": "version=1\nnode.id=1\n",
        }
        (directory / "data").mkdir()
        (directory / "empty").mkdir()
        for name, text in files.items():
            (directory / name).write_text(text)
        self.key = key

    def send(self, _limit, name, *arguments):
        path = f"{self.directory}/bin:{os.environ['PATH']}"
        # The check must not load a Java agent from the SSH user's environment.
        environment = {"PATH": path, "JAVA_TOOL_OPTIONS": "-javaagent:/missing.jar"}
        output = subprocess.run(
            ["sh", "-s"],
            input=query_script(name, *arguments),
            env=environment,
            capture_output=True,
            text=True,
            check=True,
            **self.login,
        ).stdout
        assert len(output) < TAIL
        self.responses += output
        return output

    send_briefly = send

    def start(self, *arguments, version=NEWEST, classpath=None, **options):
        classpath = classpath or fetch_jars(version).classpath
        command = [
            "-cp",
            classpath,
            "kafka.Kafka",
            self.directory / "server.properties",
            *arguments,
        ]
        process = node_process(program("java"), *command, cwd=self.directory, **options)
        self.jvm = Jvm(
            start_ms=round(time.time() * 1000), uptime_ms=0, pid=self._stack.enter_context(process)
        )

    def check(self, *lines, base_settings=KRAFT):
        """Write server.properties with these lines, run the check, and return its verdict.

        Also assert that the host's responses contain no password or private key.
        """
        defaults = "listeners=PLAINTEXT://{address}\nlog.dirs={dir}/data"
        text = "\n".join([base_settings, defaults, *lines, ""]).replace(
            "{dir}", str(self.directory)
        )
        text = text.replace("{address}", f"127.0.0.1:{self.socket.getsockname()[1]}")
        (self.directory / "server.properties").write_text(text)
        if self.jvm is None:
            self.start()
        self.start_check.check_running(self.jvm, self.program)
        assert SECRET not in self.responses
        assert self.key.splitlines()[1] not in self.responses
        return self.verdict()

    def verdict(self):
        """Return "refused", "warned", "unchecked" or "ok", followed by the reasons."""
        result = self.start_check.result
        tls = judge_node(result.tls)
        findings = {
            "refused": [result.broken, *(problem.text for problem in tls.problems)],
            "warned": [*result.doubts, *(warning.text for warning in tls.warnings)],
            "unchecked": [*result.unchecked, *result.denied, *tls.unchecked],
        }
        for verdict, reasons in findings.items():
            if any(reasons):
                return f"{verdict}: {' '.join(filter(None, reasons))}"
        return "ok"

    def serve(self, context):
        def accept():
            with suppress(OSError), self.socket.accept()[0] as connection:
                context.wrap_socket(connection, server_side=True).close()

        self.socket.listen()
        threading.Thread(target=accept, daemon=True).start()


@pytest.fixture
def node():
    with ExitStack() as stack:
        directory = Path(stack.enter_context(tempfile.TemporaryDirectory()))
        directory.chmod(0o755)
        yield FakeNode(directory, stack)


def case(name, *lines, verdict, reason="", daily=False):
    """Return a test case with these properties. ``daily`` includes it in the default test run."""
    marks = [pytest.mark.plain_roll] if daily else []
    return pytest.param(lines, verdict, reason, id=name, marks=marks)


CASES = [
    case("valid", INTER_BROKER_TLS, KEY_STORE, f"{TRUST_STORE}/ca.pem", verdict="ok", daily=True),
    case("bad value", "min.insync.replicas=two", verdict="refused", reason="Not a number"),
    case(
        "space as separator",
        "log.dirs {dir}/empty",
        verdict="refused",
        reason="/empty is not formatted",
    ),
    case(
        "file as log directory",
        "log.dirs={dir}/secrets",
        verdict="refused",
        reason="is not a directory",
    ),
    case(
        "quoted log directory", 'log.dirs="{dir}/data"', verdict="refused", reason="relative path"
    ),
    case("relative log directory", "log.dirs=data", verdict="ok"),
    case("another node's data", "node.id=11", verdict="refused", reason="belongs to node 1"),
    # TLS
    case(
        "other CA",
        INTER_BROKER_TLS,
        KEY_STORE,
        f"{TRUST_STORE}/other.pem",
        verdict="refused",
        reason="PKIX",
        daily=True,
    ),
    case("no trust store", INTER_BROKER_TLS, KEY_STORE, verdict="refused", reason="PKIX"),
    case(
        "no intermediate",
        INTER_BROKER_TLS,
        f"{PEM_KEY_STORE}/alone.pem",
        f"{TRUST_STORE}/ca.pem",
        verdict="refused",
        reason="PKIX",
    ),
    case(
        "trust store without its password",
        INTER_BROKER_TLS,
        KEY_STORE,
        f"ssl.truststore.location={STORES}/trust.p12",
        verdict="refused",
        reason="trustAnchors",
    ),
    case(
        "no clientAuth usage",
        INTER_BROKER_TLS,
        "ssl.client.auth=required",
        f"{PEM_KEY_STORE}/server-only.pem",
        f"{TRUST_STORE}/ca.pem",
        verdict="refused",
        reason="client authentication",
    ),
    case(
        "expired",
        INTER_BROKER_TLS,
        f"{PEM_KEY_STORE}/expired.pem",
        f"{TRUST_STORE}/ca.pem",
        verdict="refused",
        reason="expired on",
    ),
    case(
        "chain out of order",
        TLS_LISTENER,
        f"{PEM_KEY_STORE}/order.pem",
        verdict="refused",
        reason="chain is not valid",
    ),
    case(
        "traditional key",
        TLS_LISTENER,
        f"{PEM_KEY_STORE}/traditional.pem",
        verdict="refused",
        reason="Invalid PEM",
    ),
    case(
        "another key",
        TLS_LISTENER,
        f"{PEM_KEY_STORE}/wrong-key.pem",
        verdict="refused",
        reason="every handshake",
    ),
    case(
        "password for PEM",
        TLS_LISTENER,
        f"{PEM_KEY_STORE}/broker.pem",
        "ssl.keystore.password=",
        verdict="refused",
        reason="PEM format",
    ),
    case(
        "missing store",
        TLS_LISTENER,
        f"{PEM_KEY_STORE}/missing.pem",
        verdict="refused",
        reason="NoSuchFile",
    ),
    case(
        "relative store", TLS_LISTENER, KEY_STORE, "ssl.keystore.location=broker.p12", verdict="ok"
    ),
    case(
        "wrong key password",
        TLS_LISTENER,
        KEY_STORE,
        f"ssl.keystore.location={STORES}/client.jks",
        verdict="refused",
        reason="Cannot recover key",
    ),
    case(
        "upper-case prefix",
        TLS_LISTENER,
        KEY_STORE.replace("ssl.", "listener.name.A.ssl."),
        verdict="refused",
        reason="no key store",
        daily=True,
    ),
    case(
        "TLS plugin",
        TLS_LISTENER,
        "listener.name.a.ssl.engine.factory.class=a.B",
        verdict="unchecked",
        reason="plugin",
    ),
    # SASL
    case("JAAS", SASL_LISTENER, f'{JAAS}{PLAIN_MODULE} required user_a="{SECRET}";', verdict="ok"),
    case(
        "no semicolon",
        SASL_LISTENER,
        f"{JAAS}{PLAIN_MODULE} required",
        verdict="refused",
        reason="semi-colon",
        daily=True,
    ),
    case(
        "no JAAS value",
        SASL_LISTENER,
        f"{JAAS}{PLAIN_MODULE} required {SECRET};",
        verdict="refused",
        reason="not specified",
    ),
    case(
        "JAAS flag",
        SASL_LISTENER,
        f"{JAAS}{PLAIN_MODULE} {SECRET};",
        verdict="refused",
        reason="control flag",
    ),
    case(
        "login module",
        SASL_LISTENER,
        f"{JAAS}{PLAIN_MODULE}s required;",
        verdict="refused",
        reason="not be found",
    ),
    case(
        "no keytab",
        SASL_LISTENER,
        f'{JAAS}{PLAIN_MODULE} required useKeyTab=true keyTab="/a";',
        verdict="warned",
        reason="keytab",
    ),
    case(
        "no such variable",
        FILE_PROVIDER,
        "broker.rack=${f:{dir}/secrets:typo}",
        verdict="warned",
        reason="no value",
    ),
    case("no JAAS file", SASL_LISTENER, verdict="warned", reason="KafkaServer"),
    # Plugin classes
    case(
        "removed authorizer",
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
        verdict="refused",
        reason="AclAuthorizer could not be found",
    ),
    case(
        "missing plugin",
        "principal.builder.class=a.B",
        verdict="warned",
        reason="a.B could not be found",
    ),
    # Config providers
    case(
        "provider",
        TLS_LISTENER,
        KEY_STORE,
        FILE_PROVIDER,
        "ssl.keystore.password=${f:{dir}/secrets:right}",
        verdict="ok",
    ),
    case(
        "wrong password from a provider",
        TLS_LISTENER,
        KEY_STORE,
        FILE_PROVIDER,
        "ssl.keystore.password=${f:{dir}/secrets:wrong}",
        verdict="refused",
        reason="password was incorrect",
    ),
    case(
        "provided number",
        FILE_PROVIDER,
        "num.io.threads=${f:{dir}/secrets:right}",
        verdict="refused",
        reason="***",
    ),
    case(
        "unset variable",
        TLS_LISTENER,
        KEY_STORE,
        ENV_PROVIDER,
        "ssl.keystore.password=${e:A}",
        verdict="warned",
        reason="incorrect",
    ),
    case(
        "other provider",
        TLS_LISTENER,
        KEY_STORE,
        "ssl.keystore.password=${v:a:b}",
        "config.providers=v\nconfig.providers.v.class=a.Vault",
        verdict="unchecked",
        reason="provider 'v'",
    ),
    # A missing line break puts a secret into the value of another setting.
    case(
        "joined lines",
        f"num.io.threads=8ssl.key.password={SECRET}",
        verdict="refused",
        reason="Not a number",
    ),
]


@pytest.mark.parametrize(("lines", "verdict", "reason"), CASES)
def test_verdict_matches_kafkas_own_validation(node, lines, verdict, reason):
    """Each case adds ``lines`` to a valid server.properties. The check must return ``verdict``
    ("ok", "warned", "refused" or "unchecked"), with a message that contains ``reason``."""
    result = node.check(*lines)
    assert result.startswith(verdict), result
    assert reason in result, result


@pytest.mark.parametrize("version", POMS)
def test_every_version_accepts_tls_and_sasl_and_rejects_another_ca(node, version):
    """A broker has a SASL listener, and uses TLS between brokers. The check passes if the broker
    trusts ca.pem, which issued its certificate. With the unrelated CA other.pem, it reports "PKIX",
    Java's error for an untrusted certificate."""
    node.start(version=version)
    base_settings = KRAFT if version >= "4" else ZOOKEEPER
    lines = [
        SASL_LISTENER,
        f"{JAAS}{PLAIN_MODULE} required;",
        KEY_STORE,
        "inter.broker.listener.name=A",
    ]
    lines.append("listeners=A://{address},B://127.0.0.1:19092")
    assert node.check(*lines, f"{TRUST_STORE}/ca.pem", base_settings=base_settings) == "ok"

    result = node.start_check.result

    (listener,) = result.tls.listeners
    assert listener.key_store.certificates == chain_of(node.directory / "broker.pem")
    assert listener.trust_store.certificates == chain_of(node.authority.file)
    assert result.settings.version.startswith(version)
    assert result.settings.definitions["log.retention.hours"].default == "168"
    assert "PKIX" in node.check(*lines, f"{TRUST_STORE}/other.pem", base_settings=base_settings)


def test_settings_are_reported_without_secrets(node):
    """The check reports the settings that the next start will use, but must not reveal secrets. It
    therefore reports only the name of an unknown setting, of a password, and of a setting whose
    value comes from a config provider."""
    node.start("--override", "num.io.threads=5", "--override", f"ssl.key.password={SECRET}")
    lines = ["num.io.thread=3", "num.partitions=1", "num.partitions=2", f"plugin.token={SECRET}"]
    assert node.check(*lines, FILE_PROVIDER, "broker.rack=${f:{dir}/secrets:right}") == "ok"
    settings = node.start_check.result.settings
    assert settings.values["num.io.threads"] == "5"
    assert settings.values["num.partitions"] == "2"
    assert settings.unknown == {"num.io.thread", "plugin.token"}
    assert {"ssl.key.password", "broker.rack"} <= settings.hidden
    # If the file sets a name twice, `repeated` has the earlier value. A setting from --override is
    # not treated as repeated.
    assert settings.repeated["num.partitions"] == "1"
    assert "num.io.threads" not in settings.repeated


def test_inline_private_key_is_never_included_in_the_response(node):
    key_with_continuations = node.key.strip().replace("\n", " \\\n")
    certificate = (node.directory / "broker.pem").read_text().removeprefix(node.key)
    chain = "ssl.keystore.certificate.chain=" + certificate.replace("\n", "\\n")
    inline_settings = [TLS_LISTENER, "ssl.keystore.type=PEM", chain]

    # `node.check` itself asserts that the private key is not in the host's response.
    assert node.check(*inline_settings, f"ssl.keystore.key={key_with_continuations}") == "ok"
    # Without line continuations, the value ends after the first line of the key.
    assert node.check(*inline_settings, f"ssl.keystore.key={node.key}").startswith("refused")
    key_pasted_as_path = f"ssl.keystore.location={key_with_continuations}"
    assert node.check(TLS_LISTENER, KEY_STORE, key_pasted_as_path) != "ok"


@pytest.mark.parametrize(
    ("name", "verdict"), [("good", "ok"), ("bad", "refused"), ("no", "warned")]
)
def test_jaas_file_of_the_running_process_is_checked(node, name, verdict):
    """A JVM option of the broker names a JAAS file. good.jaas is valid, so the check passes.
    bad.jaas is malformed, so the check refuses it. no.jaas does not exist, which causes a
    warning."""
    node.start(f"-Djava.security.auth.login.config={node.directory}/{name}.jaas")
    assert node.check(SASL_LISTENER).startswith(verdict)


def test_jaas_file_must_parse_in_zookeeper_mode(node):
    node.start(f"-Djava.security.auth.login.config={node.directory}/bad.jaas", version="3.9")
    assert "refused: Exception while loading" in node.check(base_settings=ZOOKEEPER)


def test_plugin_directory_before_kafkas_jars_stays_on_the_class_path(node):
    """The class a.B exists only in the plugin directory, so "ok" shows that it was found there."""
    installation = node.directory / "kafka"
    for name in ("plugins/a", "bin"):
        (installation / name).mkdir(parents=True)
    (installation / "plugins/a/B.class").touch()
    (installation / "libs").symlink_to(fetch_jars(NEWEST).directory)
    node.program = f"{installation}/bin/kafka-server-start.sh"
    node.start(classpath=f"{installation}/plugins/:{installation}/bin/../libs/*")

    assert node.check("metric.reporters=a.B") == "ok"


def test_variable_comes_from_the_environment_of_the_running_process(node):
    """`${e:A}` tells Kafka to read the key store's password from the environment variable A. Only
    the broker's process has that variable. The check passes only if it reads the variable there."""
    node.start(env={"A": SECRET, "PATH": os.environ["PATH"]})
    assert node.check(TLS_LISTENER, KEY_STORE, ENV_PROVIDER, "ssl.keystore.password=${e:A}") == "ok"


def test_check_is_repeated_only_if_a_store_changes(node):
    assert node.check(TLS_LISTENER, KEY_STORE) == "ok"
    assert node.check(TLS_LISTENER, KEY_STORE) == "ok"
    # The host prints "check_begun" each time it runs the check. It printed that only once, so the
    # second call reused the first result.
    assert node.responses.count("check_begun") == 1

    (node.directory / "broker.p12").write_bytes(as_pkcs12(node.directory / "broker.pem", "new"))

    assert "password was incorrect" in node.check(TLS_LISTENER, KEY_STORE)


def test_large_trust_store_does_not_crowd_out_the_settings(node):
    """The host sends the settings and the certificates in one response of limited size. A trust
    store with 200 certificates does not fit. The host must mark that store as too large, so that
    the settings still fit and the check passes."""
    bundle = "".join(
        CertificateAuthority(node.directory, "one").file.read_text() for _ in range(200)
    )
    (node.directory / "bundle.pem").write_text(bundle)

    assert node.check(TLS_LISTENER, KEY_STORE, f"{TRUST_STORE}/bundle.pem") == "ok"
    assert node.start_check.result.tls.listeners[0].trust_store.is_too_large


def test_expired_certificate_that_is_already_served_only_warns(node):
    """The check refuses a restart that would put an expired certificate into use. If the listener
    already serves that certificate, a restart makes nothing worse, so the check only warns."""
    assert node.check(TLS_LISTENER, f"{PEM_KEY_STORE}/expired.pem").startswith("refused")

    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(node.directory / "expired.pem")
    node.serve(context)
    assert node.check(TLS_LISTENER, f"{PEM_KEY_STORE}/expired.pem").startswith("warned")
    (served,) = node.start_check.result.tls.listeners[0].served
    assert "expired" in x509.load_der_x509_certificate(served).subject.rfc4514_string()


def test_listener_that_already_has_no_key_only_warns(node):
    """The properties file gives the TLS listener no key store, so handshakes would fail after a
    restart. The running listener has no certificate either, and already fails every handshake. A
    restart makes nothing worse, so the check only warns."""
    node.serve(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    assert "already fails" in node.check(TLS_LISTENER)


def test_check_writes_no_log_and_leaves_no_file(node):
    """The broker's class path has a Log4j configuration that writes server.log. The check must not
    create that log or any other file. Only server.properties is new, written by `node.check`."""
    (node.directory / "log4j2.properties").write_text(
        "rootLogger = DEBUG, file\nappender.file.type = File\nappender.file.name = file\n"
        f"appender.file.fileName = {node.directory}/server.log\n"
    )
    node.start(classpath=f"{fetch_jars(NEWEST).classpath}:{node.directory}")
    files = {*node.directory.rglob("*"), node.directory / "server.properties"}

    assert node.check(TLS_LISTENER, KEY_STORE) == "ok"
    assert set(node.directory.rglob("*")) == files


def test_kafka_without_the_expected_classes_is_unchecked(node):
    """The check validates settings with Kafka's own classes. Here, the class path is an empty
    directory. The check cannot detect the invalid value, so it must report "unchecked"."""
    (node.directory / "kafka").mkdir()
    node.start(classpath=f"{node.directory}/kafka/*")
    assert node.check("min.insync.replicas=two").startswith("unchecked")


def test_stopped_node_is_checked_without_its_secret_overrides(node):
    """A node was started with two --override options: a password and a thread count. The tool saves
    overrides so that it can check the node once it is stopped, but it never saves secrets.
    `check_stopped` must tolerate the missing password, and still report a real error."""
    node.start("--override", f"ssl.keystore.password={SECRET}", "--override", "num.io.threads=5")
    # The overrides supply the password, and replace the invalid thread count.
    verdict = node.check(TLS_LISTENER, "ssl.keystore.location=broker.p12", "num.io.threads=many")
    assert verdict == "ok"
    # The check of the stopped node lacks the password, but must not report that as an error.
    assert node.start_check.check_stopped().broken == ""

    with (node.directory / "server.properties").open("a") as file:
        file.write("min.insync.replicas=two\n")

    assert "Not a number" in node.start_check.check_stopped().broken


def test_overrides_of_a_wrapper_are_combined_with_those_of_the_unit(node):
    """The systemd unit passes --override options to a wrapper script, which adds more of its own.
    The next start will use both sets, so the check must report the settings from both."""
    wrapper = node.directory / "bin/kafka-server-start"
    wrapper.parent.mkdir()
    wrapper_overrides = "--override log.retention.hours=720 --override num.partitions=3"
    wrapper.write_text(f'exec run-kafka "$@" {wrapper_overrides}')
    unit_overrides = "--override num.partitions=2 --override num.io.threads="
    # The unit now sets 6 I/O threads, but the running process was started with 5.
    command = f"{wrapper} {node.directory}/server.properties {unit_overrides}6"
    systemctl = node.directory / "bin/systemctl"
    systemctl.write_text(f"#!/bin/sh\necho ExecStart={command}")
    systemctl.chmod(0o755)
    node.process_query.unit = "kafka"
    node.start(*f"{unit_overrides}5 {wrapper_overrides}".split())

    assert node.check() == "ok"

    # The wrapper appends its overrides after those of the unit, so its num.partitions wins.
    expected_settings = {"log.retention.hours": "720", "num.partitions": "3", "num.io.threads": "6"}
    for result in (node.start_check.result, node.start_check.check_stopped()):
        assert expected_settings.items() <= result.settings.values.items()


@pytest.mark.parametrize("version", POMS)
def test_only_directories_that_kafka_rejects_are_reported(node, version):
    """Kafka rejects a subdirectory of log.dirs whose name is not that of a partition or of one of
    its own directories. The check must list exactly those in `stray_dirs`. It ignores plain files
    such as orders-0.tar."""
    data = node.directory / "data"
    rejected = [".snapshot", "lost+found", "orders-0.bak"]
    accepted = ["orders-0", "a.b-c-12", "__cluster_metadata-0", "remote-log-index-cache"]
    suffixes = ["delete", "future", "stray"] if version >= "3.8" else ["delete", "future"]
    accepted += [f"orders-0.{'0a' * 16}-{suffix}" for suffix in suffixes]
    for name in rejected + accepted:
        (data / name).mkdir()
    (data / "orders-0.tar").touch()
    node.start(version=version)

    assert node.check(base_settings=KRAFT if version >= "4" else ZOOKEEPER) == "ok"
    assert node.start_check.result.stray_dirs == tuple(f"{data}/{name}" for name in rejected)


def test_stray_directory_is_ignored_where_kafka_loads_no_partitions(node):
    """Kafka rejects a directory such as lost+found only where it loads partitions. Here, data/ is
    first a controller's log directory, and then a broker's metadata directory. Kafka loads
    partitions from neither, so the check must not report data/lost+found."""
    (node.directory / "data/lost+found").mkdir()
    (node.directory / "empty/meta.properties").write_text("version=1\nnode.id=1\n")
    for lines in (CONTROLLER, "log.dirs={dir}/empty\nmetadata.log.dir={dir}/data"):
        assert node.check(lines) == "ok"
        assert node.start_check.result.stray_dirs == ()


def test_stray_directories_cannot_forge_or_flood_the_response(node):
    """The host's response lists the directories in log.dirs that Kafka would reject. One name has a
    line break and control characters, which could fake a line of the response. The host must
    replace them with "?". It must also shorten a list that has 3,000 more names."""
    forged_response_line = "a\ncheck_broken \x1b[2J\u202e"
    long_names = [f"b{number:0200}" for number in range(3000)]
    for name in [forged_response_line, *long_names]:
        (node.directory / "data" / name).mkdir()
    assert node.check() == "ok"
    paths = node.start_check.result.stray_dirs
    assert "/a?check_broken ?[2J?" in paths[0]
    # Only the first 10 of the 3,001 directories are listed.
    assert paths[-1] == "and 2991 more"


@pytest.fixture
def public_jars(node):
    """Copy Kafka's jars to a root-owned, world-readable directory, and return the class path."""
    libs = node.directory / "kafka-libs"
    libs.mkdir()
    for jar in fetch_jars(NEWEST).directory.glob("*.jar"):
        (libs / jar.name).write_bytes(jar.read_bytes())
    return f"{libs}/*"


@needs_root
def test_restricted_login_checks_what_it_can_read_and_resolves_no_provider(node, public_jars):
    """The check runs as an SSH user who is neither root nor the broker's user. It still detects an
    invalid value, but reports whatever that user cannot verify as unchecked."""
    node.start(classpath=public_jars)
    log_in_as_restricted_user(node)
    assert node.check(TLS_LISTENER, KEY_STORE) == "ok"
    assert "Not a number" in node.check("min.insync.replicas=two")
    # Only root can read broker.pem, which has mode 600.
    assert node.check(TLS_LISTENER, f"{PEM_KEY_STORE}/broker.pem") == f"unchecked: {SETTINGS}"

    # The check runs no config provider for this user. It therefore never sees the wrong password,
    # and reports the settings as unchecked.
    password_from_provider = "ssl.keystore.password=${f:{dir}/secrets:wrong}"
    verdict = node.check(TLS_LISTENER, KEY_STORE, FILE_PROVIDER, password_from_provider)
    assert verdict == f"unchecked: {SETTINGS}"
    # empty/ is an unformatted directory under /tmp. The broker may have a private /tmp that this
    # user cannot see, so the check reports the directory as unchecked.
    assert node.check("log.dirs={dir}/empty") == f"unchecked: {LOG_DIRS}"


def log_in_as_restricted_user(node):
    node.login = {"user": OTHER_USER, "group": OTHER_USER, "extra_groups": [], "cwd": "/"}


@needs_root
def test_relative_trust_store_of_the_jvm_is_not_refused(node, public_jars):
    """A JVM option names a trust store by a path relative to the broker's working directory. An SSH
    user who cannot become the broker's user runs the check in another directory, and does not find
    the store. The broker would find it, so the verdict must be "unchecked"."""
    keytool = [program("keytool"), "-importcert", "-noprompt", "-storepass", "changeit"]
    store = ["-keystore", node.directory / "trust.p12", "-file", node.authority.file]
    subprocess.run([*keytool, *store], check=True, capture_output=True)
    options = (
        "-Djavax.net.ssl.trustStore=trust.p12",
        "-Djavax.net.ssl.trustStorePassword=changeit",
    )
    node.start(*options, classpath=public_jars)
    assert node.check(INTER_BROKER_TLS, KEY_STORE) == "ok"

    log_in_as_restricted_user(node)
    assert node.check(INTER_BROKER_TLS, KEY_STORE, FORCE_RECHECK) == f"unchecked: {SETTINGS}"


@needs_root
@pytest.mark.parametrize(
    ("plugins", "verdict"), [("/opt/plugins/*:", "unchecked"), ("", "refused")]
)
def test_missing_class_is_not_refused_if_a_restricted_login_skips_plugins(
    node, public_jars, plugins, verdict
):
    """A setting names a class that is not in Kafka's jars. For a restricted SSH user, the check
    loads only those jars. If the broker's class path also has a plugin directory, the class may be
    there, so the verdict is "unchecked". Without such a directory, the verdict is "refused"."""
    node.start(classpath=plugins + public_jars)
    log_in_as_restricted_user(node)
    assert node.check("metric.reporters=kafka.custom.Reporter").startswith(verdict)


@needs_root
def test_login_module_that_the_jvm_allows_is_not_refused_for_a_restricted_login(node, public_jars):
    """Kafka rejects JndiLoginModule by default, but this node's JVM option allows it."""
    node.start("-Dorg.apache.kafka.disallowed.login.modules=none", classpath=public_jars)
    entry = f"{JAAS}com.sun.security.auth.module.JndiLoginModule required;"
    assert node.check(SASL_LISTENER, entry) == "ok"

    # For a restricted SSH user, the check runs without the broker's JVM options. It cannot tell
    # whether the module is allowed, so the verdict must be "unchecked". FORCE_RECHECK adds a
    # comment to the file, so that the cached result is not reused.
    log_in_as_restricted_user(node)
    assert node.check(SASL_LISTENER, entry, FORCE_RECHECK) == f"unchecked: {SETTINGS}"


def test_missing_log_directory_under_tmp_is_refused(node):
    """log.dirs names a missing directory under /tmp. A systemd unit can have a private /tmp, so the
    check judges such a path only if it can see the files as the broker does. This SSH user can see
    them, so the check must report that the directory does not exist."""
    missing_directory = f"/tmp/{node.directory.name}-missing"
    assert "does not exist" in node.check(f"log.dirs={missing_directory}")


@needs_root
def test_store_must_be_readable_by_the_nodes_user(node, public_jars):
    """The broker runs as a non-root user. Its key store, broker.pem, belongs to root and has mode
    600. The check must report that access is denied, and pass once everyone can read the file."""
    node.start(classpath=public_jars, user=OTHER_USER, group=OTHER_USER, extra_groups=[])
    assert "AccessDenied" in node.check(TLS_LISTENER, f"{PEM_KEY_STORE}/broker.pem")

    (node.directory / "broker.pem").chmod(0o644)
    assert node.check(TLS_LISTENER, f"{PEM_KEY_STORE}/broker.pem") == "ok"


@needs_root
def test_store_of_the_units_next_user_is_unchecked_instead_of_refused(node, public_jars):
    node.start(classpath=public_jars, user=OTHER_USER, group=OTHER_USER, extra_groups=[])
    systemctl = node.directory / "bin/systemctl"
    systemctl.parent.mkdir()
    systemctl.write_text("#!/bin/sh\necho User=nobody")
    systemctl.chmod(0o755)
    node.process_query.unit = "kafka"

    assert node.check(TLS_LISTENER, f"{PEM_KEY_STORE}/broker.pem").startswith("unchecked")


def start_as_other_user(node, public_jars):
    """Start the node as the owner of data/. Return a new directory that root has formatted."""
    subprocess.run(["chown", "-R", str(OTHER_USER), node.directory / "data"], check=True)
    new = node.directory / "disk/new"
    new.mkdir(parents=True)
    (new / "meta.properties").write_text("version=1\nnode.id=1\n")
    (new / ".lock").touch()
    node.start(classpath=public_jars, user=OTHER_USER, group=OTHER_USER, extra_groups=[])
    return new


OWNED = f"chown -R {OTHER_USER} ."


@needs_root
@pytest.mark.parametrize(
    ("setup", "reason"),
    [
        pytest.param("true", "cannot write to", id="formatted by root"),
        pytest.param(OWNED, "", id="given to the user"),
        pytest.param(f"chgrp -R {OTHER_USER} . && chmod -R g+w .", "", id="shared with a group"),
        pytest.param(f"{OWNED} && chown root meta.properties", "", id="readable meta.properties"),
        pytest.param(
            f"{OWNED} && chown root meta.properties && chmod 600 meta.properties",
            "cannot write to",
            id="private meta.properties",
        ),
        pytest.param(f"{OWNED} && chown root .lock", "cannot write to", id="copied by root"),
        pytest.param(f"{OWNED} && chmod 700 ..", "cannot reach", id="below a closed directory"),
        pytest.param("cd .. && rm -r new", "cannot create", id="missing"),
        pytest.param(f"cd .. && rm -r new && {OWNED}", "", id="Kafka creates it"),
    ],
)
def test_log_directory_must_be_usable_by_the_nodes_user(node, public_jars, setup, reason):
    """Each printed fix must end its warning."""
    new = start_as_other_user(node, public_jars)
    subprocess.run(setup, shell=True, cwd=new, check=True)
    node.program = formatting_script(node)

    def warnings():
        assert node.check(f"log.dirs={{dir}}/data,{new}") == "ok"
        return node.start_check.result.denials

    if reason:
        (warning,) = warnings()
        assert f"the user {OTHER_USER} {reason} the log directory {new}," in warning
        for fix in re.findall("`(.*?)`", warning):
            subprocess.run(fix.replace("a+x", f"a+x {new.parent}"), shell=True, check=True)
    assert warnings() == ()


@needs_root
@pytest.mark.parametrize("has_metadata_directory", [True, False])
def test_controller_needs_to_write_only_to_its_metadata_directory(
    node, public_jars, has_metadata_directory
):
    roots_directory = start_as_other_user(node, public_jars)
    lines = [CONTROLLER, f"log.dirs={roots_directory}"]
    if has_metadata_directory:
        lines.append("metadata.log.dir={dir}/data")

    assert node.check(*lines) == "ok"
    assert bool(node.start_check.result.denials) is not has_metadata_directory


def formatting_script(node):
    """Return a start script that formats the log directories, so that they may be missing."""
    script = node.directory / "format-and-start"
    script.write_text("kafka-storage.sh format")
    return str(script)


@needs_root
def test_log_directory_is_not_judged_by_a_login_without_the_users_groups(node, public_jars):
    new = start_as_other_user(node, public_jars)
    node.login = {"user": OTHER_USER, "group": OTHER_USER + 1, "extra_groups": [], "cwd": "/"}

    node.check(f"log.dirs={{dir}}/data,{new}")

    assert node.start_check.result.settings is not None
    assert node.start_check.result.denials == ()


@needs_root
def test_jars_must_be_readable_by_the_nodes_user(node, public_jars):
    start_as_other_user(node, public_jars)
    for jar in Path(public_jars).parent.glob("*.jar"):
        jar.chmod(0o600)

    assert "cannot read Kafka's jars" in node.check()
    (warning,) = node.start_check.result.denials
    subprocess.run(re.search("`(.*?)`", warning)[1], shell=True, check=True)
    assert node.check() == "ok"


@needs_root
@pytest.mark.parametrize("pattern", ["*.jar", "kafka_2*.jar", "kafka-clients*.jar"])
def test_private_jars_are_a_standing_limit_of_a_restricted_login(node, public_jars, pattern):
    for jar in Path(public_jars).parent.glob(pattern):
        jar.chmod(0o640)
    node.start(classpath=public_jars)
    log_in_as_restricted_user(node)

    assert node.check() == f"unchecked: {SETTINGS} {LOG_DIRS}"
    assert not node.start_check.result.failures


AUTHORIZER = "authorizer.class.name=org.apache.kafka.metadata.authorizer.StandardAuthorizer"
ADMIN = f"super.users=User:{SECRET}"  # `FakeNode.check` asserts that this name stays on the host
PROTOCOL = "listener.security.protocol.map=PLAINTEXT:PLAINTEXT,CONTROLLER:"
CONTROLLER_TLS = f"{PROTOCOL}SSL\n{KEY_STORE}"
CONTROLLER_SASL = f"{PROTOCOL}SASL_PLAINTEXT"
OWN_CLIENT_AUTH = "listener.name.controller.ssl.client.auth"
ALLOW_EVERYONE = "allow.everyone.if.no.acl.found"
VAULT = "config.providers=v\nconfig.providers.v.class=com.example.VaultProvider"
COMBINED = """process.roles=broker,controller
listeners=PLAINTEXT://127.0.0.1:19092,CONTROLLER://{address}"""


@pytest.mark.parametrize(
    ("lines", "conclusion"),
    [
        pytest.param([ADMIN], SuperUsers.WITHOUT_ANONYMOUS, marks=pytest.mark.plain_roll),
        ([COMBINED, f"{ALLOW_EVERYONE}=false"], SuperUsers.WITHOUT_ANONYMOUS),
        ([f"{ADMIN},User:ANONYMOUS"], SuperUsers.COMMA),
        ([f"{ADMIN},User:alice;User:ANONYMOUS"], None),
        ([f"{ADMIN}, user:alice", CONTROLLER_SASL], SuperUsers.COMMA),
        ([f"{ADMIN},User:alice;User:ANONYMOUS", CONTROLLER_SASL], SuperUsers.COMMA),
        ([f"{ADMIN};User:CN=kafka,OU=User:ops", CONTROLLER_SASL], SuperUsers.UNVERIFIED),
        ([f"{ADMIN},User:alice", f"{ALLOW_EVERYONE}=true"], SuperUsers.COMMA_WITH_ALLOW_EVERYONE),
        ([f"{ADMIN} ; User:ANONYMOUS \r"], None),
        ([f"{ALLOW_EVERYONE} = True "], None),
        (["authorizer.class.name=com.example.Authorizer"], None),
        ([KRAFT, "listeners=PLAINTEXT://{address}"], None),  # only a broker
        ([ADMIN, CONTROLLER_TLS], SuperUsers.WITHOUT_ANONYMOUS),
        ([ADMIN, CONTROLLER_TLS, f"{OWN_CLIENT_AUTH}=requested"], SuperUsers.UNVERIFIED),
        ([CONTROLLER_TLS, "ssl.client.auth=required"], SuperUsers.EMPTY),
        ([ADMIN, CONTROLLER_SASL], SuperUsers.UNVERIFIED),
        ([ADMIN, "principal.builder.class=com.example.Builder"], SuperUsers.UNVERIFIED),
        ([VAULT, "super.users=${v:kafka:users}"], SuperUsers.UNVERIFIED),
        ([VAULT, ALLOW_EVERYONE + "=${v:kafka:allow}"], SuperUsers.UNVERIFIED),
        (
            [FILE_PROVIDER, "super.users=User:${f:{dir}/secrets:right}"],
            SuperUsers.WITHOUT_ANONYMOUS,
        ),
    ],
)
def test_controller_reports_whether_its_authorizer_accepts_the_nodes(node, lines, conclusion):
    node.check(CONTROLLER, AUTHORIZER, *lines)

    assert not node.start_check.result.broken
    assert not node.start_check.result.failures
    assert node.start_check.result.settings.super_users is conclusion


def test_controller_counts_only_the_commas_between_super_users(node):
    node.check(CONTROLLER, AUTHORIZER, f"{ADMIN},User:CN=a,OU=b;User:c, User:")

    assert node.start_check.result.settings.super_users_commas == 2


@pytest.mark.parametrize("version", ["3.3", "3.9", NEWEST])
def test_controller_listener_without_a_protocol_map_is_anonymous(node, version):
    node.start(version=version)
    without_map = KRAFT.rpartition("\n")[0]

    assert node.check(CONTROLLER, AUTHORIZER, ADMIN, base_settings=without_map) == "ok"
    assert node.start_check.result.settings.super_users is SuperUsers.WITHOUT_ANONYMOUS


@pytest.mark.parametrize(
    ("lines", "may_allow_everyone"),
    [
        ([], False),
        ([f"{ALLOW_EVERYONE}=false"], False),
        ([f"{ALLOW_EVERYONE}=True "], True),
        ([VAULT, ALLOW_EVERYONE + "=${v:kafka:allow}"], True),
    ],
)
def test_broker_reports_whether_everyone_may_be_allowed(node, lines, may_allow_everyone):
    node.check(AUTHORIZER, *lines)

    assert node.start_check.result.settings.may_allow_everyone is may_allow_everyone


@pytest.mark.parametrize(
    ("version", "lines", "is_reported"),
    [
        ("3.9", ["listeners=PLAINTEXT://:9092"], True),
        ("3.9", [], False),  # its listener has a host
        (
            "3.9",
            ["listeners=PLAINTEXT://:9092", "advertised.listeners=PLAINTEXT://{address}"],
            False,
        ),
        ("2.8", ["listeners=PLAINTEXT://:9092"], False),
    ],
)
def test_machine_name_is_reported_only_if_an_upgrade_may_advertise_it(
    node, version, lines, is_reported
):
    node.start(version=version)

    node.check("port=9092", *lines, base_settings=ZOOKEEPER)

    settings = node.start_check.result.settings
    assert bool(settings.machine_name) is is_reported
    assert "port" in settings.names


def test_voter_whose_file_names_an_older_store_without_its_address_is_refused(node):
    node.authority.issue("renewed", "localhost")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(node.directory / "broker.pem")
    node.start()
    node.serve(context)
    time.sleep(0.05)  # file times lag by up to a clock tick, and the edit must follow the start

    verdict = node.check(CONTROLLER, f"{PROTOCOL}SSL", f"{PEM_KEY_STORE}/renewed.pem")

    assert re.match("refused: .*LOSE THE QUORUM", verdict)
    assert not node.start_check.result.tls.listeners[0].key_store.is_newer
