"""The start check with real Java and real Kafka jars. No broker is started."""

import os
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
from kafka_rolling_restart.rules.certificates import judge_node
from tests.support.local.node_process import node_process
from tests.support.samples.certificates import CertificateAuthority, as_pkcs12, chain_of

from .jars import NEWEST, POMS, fetch_jars
from .prerequisites import program

pytestmark = pytest.mark.no_cluster
needs_root = pytest.mark.skipif(os.getuid() != 0, reason="only root can be another user")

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
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"
PROVIDER = "org.apache.kafka.common.config.provider"
# Shorthands for the settings of a case. `Node.check` fills in the braces.
TLS = "listeners=A://{address},PLAINTEXT://127.0.0.1:19092"
SASL = "listeners=B://{address},PLAINTEXT://127.0.0.1:19092\nsasl.enabled.mechanisms=PLAIN"
JAAS = "listener.name.b.plain.sasl.jaas.config="
BETWEEN_BROKERS = f"{TLS}\ninter.broker.listener.name=A"
KEYS = f"ssl.keystore.location={{d}}/broker.p12\nssl.keystore.password={SECRET}"
PEM = "ssl.keystore.type=PEM\nssl.keystore.location={d}"
TRUST = "ssl.truststore.type=PEM\nssl.truststore.location={d}"
FROM_FILE = f"config.providers=f\nconfig.providers.f.class={PROVIDER}.FileConfigProvider"
FROM_ENV = f"config.providers=e\nconfig.providers.e.class={PROVIDER}.EnvVarConfigProvider"


class Node:
    """A process with the command line of a broker, its files, and the check of its next start."""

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
        hosted = SimpleNamespace(
            owner_queries=self,
            has_tasks=False,
            process_query=self.process_query,
            container=SimpleNamespace(exists=False),
            profile=Profile("service"),
        )
        self.start_check = StartCheck(hosted, is_enabled=True)

    def _write_files(self):
        directory = self.directory
        CertificateAuthority(directory, "other")
        middle = CertificateAuthority(directory, "middle", above=self.authority)
        pem = self.authority.issue("broker", "127.0.0.1")
        (directory / "broker.p12").write_bytes(as_pkcs12(pem, SECRET))
        self.authority.issue("expired", "127.0.0.1", days=-1)
        self.authority.issue("server-only", "127.0.0.1", usage=ExtendedKeyUsageOID.SERVER_AUTH)
        alone = middle.issue("alone", "127.0.0.1").read_text()
        key, begin, certificate = pem.read_text().partition("-----BEGIN CERTIFICATE")
        traditional = serialization.load_pem_private_key(key.encode(), None).private_bytes(
            serialization.Encoding.PEM,
            serialization.PrivateFormat.TraditionalOpenSSL,
            serialization.NoEncryption(),
        )
        files = {
            "order.pem": alone + self.authority.file.read_text() + middle.file.read_text(),
            "traditional.pem": traditional.decode() + begin + certificate,
            "wrong-key.pem": key + self.authority.file.read_text(),
            "secrets": f"right={SECRET}\nwrong=wrong-{SECRET}\n",
            "good.jaas": f'KafkaServer {{ {PLAIN} required user_a="{SECRET}"; }};',
            "bad.jaas": f'KafkaServer {{ {PLAIN} required user_a "{SECRET}"; }};',
            "data/meta.properties": "version=1\nnode.id=1\n",
        }
        (directory / "data").mkdir()
        (directory / "empty").mkdir()
        for name, text in files.items():
            (directory / name).write_text(text)
        self.key = key

    def send(self, _limit, name, *arguments):
        path = f"{self.directory}/bin:{os.environ['PATH']}"
        # an agent in the login's options must not reach the check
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

    def start(self, *arguments, version=NEWEST, classes=None, **options):
        classes = classes or fetch_jars(version).classpath
        command = ["-cp", classes, "kafka.Kafka", self.directory / "server.properties", *arguments]
        process = node_process(program("java"), *command, cwd=self.directory, **options)
        self.jvm = Jvm(round(time.time() * 1000), 0, self._stack.enter_context(process))

    def check(self, *lines, common=KRAFT):
        first = "listeners=PLAINTEXT://{address}\nlog.dirs={d}/data"
        text = "\n".join([common, first, *lines, ""]).replace("{d}", str(self.directory))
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
        yield Node(directory, stack)


def case(name, verdict, reason, *lines, daily=False):
    marks = [pytest.mark.plain_roll] if daily else []
    return pytest.param(lines, verdict, reason, id=name, marks=marks)


CASES = [
    case("valid", "ok", "", BETWEEN_BROKERS, KEYS, f"{TRUST}/ca.pem", daily=True),
    case("bad value", "refused", "Not a number", "min.insync.replicas=two"),
    case("space as separator", "refused", "/empty is not formatted", "log.dirs {d}/empty"),
    case("file as log directory", "refused", "is not a directory", "log.dirs={d}/secrets"),
    case("another node's data", "refused", "belongs to node 1", "node.id=11"),
    # TLS
    case("other CA", "refused", "PKIX", BETWEEN_BROKERS, KEYS, f"{TRUST}/other.pem", daily=True),
    case("no trust store", "refused", "PKIX", BETWEEN_BROKERS, KEYS),
    case(
        "no intermediate", "refused", "PKIX", BETWEEN_BROKERS, f"{PEM}/alone.pem", f"{TRUST}/ca.pem"
    ),
    case(
        "trust store without its password",
        *("refused", "trustAnchors", BETWEEN_BROKERS, KEYS),
        f"ssl.truststore.location={STORES}/trust.p12",
    ),
    case(
        "no clientAuth usage",
        *("refused", "client authentication", BETWEEN_BROKERS, "ssl.client.auth=required"),
        *(f"{PEM}/server-only.pem", f"{TRUST}/ca.pem"),
    ),
    case(
        "expired", "refused", "expired on", BETWEEN_BROKERS, f"{PEM}/expired.pem", f"{TRUST}/ca.pem"
    ),
    case("chain out of order", "refused", "chain is not valid", TLS, f"{PEM}/order.pem"),
    case("traditional key", "refused", "Invalid PEM", TLS, f"{PEM}/traditional.pem"),
    case("another key", "refused", "every handshake", TLS, f"{PEM}/wrong-key.pem"),
    case(
        "password for PEM",
        "refused",
        "PEM format",
        TLS,
        f"{PEM}/broker.pem",
        "ssl.keystore.password=",
    ),
    case("missing store", "refused", "NoSuchFile", TLS, f"{PEM}/missing.pem"),
    case("relative store", "ok", "", TLS, KEYS, "ssl.keystore.location=broker.p12"),
    case(
        "wrong key password",
        *("refused", "Cannot recover key", TLS, KEYS),
        f"ssl.keystore.location={STORES}/client.jks",
    ),
    case(
        "upper-case prefix",
        *("refused", "no key store", TLS, KEYS.replace("ssl.", "listener.name.A.ssl.")),
        daily=True,
    ),
    case("TLS plugin", "unchecked", "plugin", TLS, "listener.name.a.ssl.engine.factory.class=a.B"),
    # SASL
    case("JAAS", "ok", "", SASL, f'{JAAS}{PLAIN} required user_a="{SECRET}";'),
    case("no semicolon", "refused", "semi-colon", SASL, f"{JAAS}{PLAIN} required", daily=True),
    case("no JAAS value", "refused", "not specified", SASL, f"{JAAS}{PLAIN} required {SECRET};"),
    case("JAAS flag", "refused", "control flag", SASL, f"{JAAS}{PLAIN} {SECRET};"),
    case("login module", "refused", "not be found", SASL, f"{JAAS}{PLAIN}s required;"),
    case(
        "no keytab", "warned", "keytab", SASL, f'{JAAS}{PLAIN} required useKeyTab=true keyTab="/a";'
    ),
    case("no such variable", "warned", "no value", FROM_FILE, "broker.rack=${f:{d}/secrets:typo}"),
    case("no JAAS file", "warned", "KafkaServer", SASL),
    # classes
    case(
        "removed authorizer",
        *("refused", "AclAuthorizer could not be found"),
        "authorizer.class.name=kafka.security.authorizer.AclAuthorizer",
    ),
    case("missing plugin", "warned", "a.B could not be found", "principal.builder.class=a.B"),
    # config providers
    case(
        "provider", "ok", "", TLS, KEYS, FROM_FILE, "ssl.keystore.password=${f:{d}/secrets:right}"
    ),
    case(
        "wrong password from a provider",
        *("refused", "password was incorrect", TLS, KEYS, FROM_FILE),
        "ssl.keystore.password=${f:{d}/secrets:wrong}",
    ),
    case("provided number", "refused", "***", FROM_FILE, "num.io.threads=${f:{d}/secrets:right}"),
    case(
        "unset variable", "warned", "incorrect", TLS, KEYS, FROM_ENV, "ssl.keystore.password=${e:A}"
    ),
    case(
        "other provider",
        *("unchecked", "provider 'v'", TLS, KEYS, "ssl.keystore.password=${v:a:b}"),
        "config.providers=v\nconfig.providers.v.class=a.Vault",
    ),
    # secrets in the wrong place
    case("joined lines", "refused", "Not a number", f"num.io.threads=8ssl.key.password={SECRET}"),
]


@pytest.mark.parametrize(("lines", "verdict", "reason"), CASES)
def test_verdict_matches_kafkas_own_validation(node, lines, verdict, reason):
    result = node.check(*lines)
    assert result.startswith(verdict) and reason in result, result


@pytest.mark.parametrize("version", POMS)
def test_every_version_accepts_tls_and_sasl_and_rejects_another_ca(node, version):
    node.start(version=version)
    common = KRAFT if version >= "4" else ZOOKEEPER
    lines = [SASL, f"{JAAS}{PLAIN} required;", KEYS, "inter.broker.listener.name=A"]
    lines.append("listeners=A://{address},B://127.0.0.1:19092")
    assert node.check(*lines, f"{TRUST}/ca.pem", common=common) == "ok"
    result = node.start_check.result
    (listener,) = result.tls.listeners
    assert listener.key_store.certificates == chain_of(node.directory / "broker.pem")
    assert listener.trust_store.certificates == chain_of(node.authority.file)
    assert result.settings.version.startswith(version)
    assert result.settings.definitions["log.retention.hours"].default == "168"
    assert "PKIX" in node.check(*lines, f"{TRUST}/other.pem", common=common)


def test_settings_are_reported_without_secrets(node):
    node.start("--override", "num.io.threads=5", "--override", f"ssl.key.password={SECRET}")
    lines = ["num.io.thread=3", "num.partitions=1", "num.partitions=2", f"plugin.token={SECRET}"]
    assert node.check(*lines, FROM_FILE, "broker.rack=${f:{d}/secrets:right}") == "ok"
    settings = node.start_check.result.settings
    assert (settings.values["num.io.threads"], settings.values["num.partitions"]) == ("5", "2")
    assert settings.unknown == {"num.io.thread", "plugin.token"}
    assert {"ssl.key.password", "broker.rack"} <= settings.hidden
    assert settings.repeated["num.partitions"] == "1" and "num.io.threads" not in settings.repeated


def test_inline_key_stays_on_the_host_wherever_it_is_pasted(node):
    continued = node.key.strip().replace("\n", " \\\n")
    certificate = (node.directory / "broker.pem").read_text().removeprefix(node.key)
    chain = "ssl.keystore.certificate.chain=" + certificate.replace("\n", "\\n")
    inline = [TLS, "ssl.keystore.type=PEM", chain]
    assert node.check(*inline, f"ssl.keystore.key={continued}") == "ok"
    assert node.check(*inline, f"ssl.keystore.key={node.key}").startswith("refused")
    assert node.check(TLS, KEYS, f"ssl.keystore.location={continued}") != "ok"


@pytest.mark.parametrize(
    ("name", "verdict"), [("good", "ok"), ("bad", "refused"), ("no", "warned")]
)
def test_jaas_file_is_that_of_the_running_process(node, name, verdict):
    node.start(f"-Djava.security.auth.login.config={node.directory}/{name}.jaas")
    assert node.check(SASL).startswith(verdict)


def test_jaas_file_must_parse_in_zookeeper_mode(node):
    node.start(f"-Djava.security.auth.login.config={node.directory}/bad.jaas", version="3.9")
    assert "refused: Exception while loading" in node.check(common=ZOOKEEPER)


def test_plugin_directory_before_kafkas_jars_stays_on_the_class_path(node):
    installation = node.directory / "kafka"
    for name in ("plugins/a", "bin"):
        (installation / name).mkdir(parents=True)
    (installation / "plugins/a/B.class").touch()
    (installation / "libs").symlink_to(fetch_jars(NEWEST).folder)
    node.program = f"{installation}/bin/kafka-server-start.sh"
    node.start(classes=f"{installation}/plugins/:{installation}/bin/../libs/*")
    assert node.check("metric.reporters=a.B") == "ok"


def test_variable_comes_from_the_environment_of_the_running_process(node):
    node.start(env={"A": SECRET, "PATH": os.environ["PATH"]})
    assert node.check(TLS, KEYS, FROM_ENV, "ssl.keystore.password=${e:A}") == "ok"


def test_check_is_repeated_only_if_a_store_changes(node):
    assert node.check(TLS, KEYS) == node.check(TLS, KEYS) == "ok"
    assert node.responses.count("check_begun") == 1
    (node.directory / "broker.p12").write_bytes(as_pkcs12(node.directory / "broker.pem", "new"))
    assert "password was incorrect" in node.check(TLS, KEYS)


def test_large_trust_store_does_not_crowd_out_the_settings(node):
    bundle = "".join(
        CertificateAuthority(node.directory, "one").file.read_text() for _ in range(200)
    )
    (node.directory / "bundle.pem").write_text(bundle)
    assert node.check(TLS, KEYS, f"{TRUST}/bundle.pem") == "ok"
    assert node.start_check.result.tls.listeners[0].trust_store.is_too_large


def test_expired_certificate_that_is_already_served_only_warns(node):
    assert node.check(TLS, f"{PEM}/expired.pem").startswith("refused")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(node.directory / "expired.pem")
    node.serve(context)
    assert node.check(TLS, f"{PEM}/expired.pem").startswith("warned")
    (served,) = node.start_check.result.tls.listeners[0].served
    assert "expired" in x509.load_der_x509_certificate(served).subject.rfc4514_string()


def test_listener_that_already_has_no_key_only_warns(node):
    node.serve(ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
    assert "already fails" in node.check(TLS)


def test_check_writes_no_log_and_leaves_no_file(node):
    (node.directory / "log4j2.properties").write_text(
        "rootLogger = DEBUG, file\nappender.file.type = File\nappender.file.name = file\n"
        f"appender.file.fileName = {node.directory}/server.log\n"
    )
    node.start(classes=f"{fetch_jars(NEWEST).classpath}:{node.directory}")
    files = {*node.directory.rglob("*"), node.directory / "server.properties"}
    assert node.check(TLS, KEYS) == "ok"
    assert set(node.directory.rglob("*")) == files


def test_kafka_without_the_expected_classes_is_unchecked(node):
    (node.directory / "kafka").mkdir()
    node.start(classes=f"{node.directory}/kafka/*")
    assert node.check("min.insync.replicas=two").startswith("unchecked")


def test_stopped_node_is_checked_without_its_secret_overrides(node):
    node.start("--override", f"ssl.keystore.password={SECRET}", "--override", "num.io.threads=5")
    assert node.check(TLS, "ssl.keystore.location=broker.p12", "num.io.threads=many") == "ok"
    assert node.start_check.check_stopped().broken == ""
    with (node.directory / "server.properties").open("a") as file:
        file.write("min.insync.replicas=two\n")
    assert "Not a number" in node.start_check.check_stopped().broken


def test_overrides_of_a_wrapper_are_combined_with_those_of_the_unit(node):
    wrapper = node.directory / "bin/kafka-server-start"
    wrapper.parent.mkdir()
    added = "--override log.retention.hours=720 --override num.partitions=3"
    wrapper.write_text(f'exec run-kafka "$@" {added}')
    in_unit = "--override num.partitions=2 --override num.io.threads="
    command = f"{wrapper} {node.directory}/server.properties {in_unit}6"
    systemctl = node.directory / "bin/systemctl"
    systemctl.write_text(f"#!/bin/sh\necho ExecStart={command}")
    systemctl.chmod(0o755)
    node.process_query.unit = "kafka"
    node.start(*f"{in_unit}5 {added}".split())
    assert node.check() == "ok"
    expected = {"log.retention.hours": "720", "num.partitions": "3", "num.io.threads": "6"}
    for result in (node.start_check.result, node.start_check.check_stopped()):
        assert expected.items() <= result.settings.values.items()


@pytest.mark.parametrize("version", POMS)
def test_only_directories_that_kafka_rejects_are_reported(node, version):
    data = node.directory / "data"
    rejected = [".snapshot", "lost+found", "orders-0.bak"]
    accepted = ["orders-0", "a.b-c-12", "__cluster_metadata-0", "remote-log-index-cache"]
    suffixes = ["delete", "future", "stray"] if version >= "3.9" else ["delete", "future"]
    accepted += [f"orders-0.{'0a' * 16}-{suffix}" for suffix in suffixes]
    for name in rejected + accepted:
        (data / name).mkdir()
    (data / "orders-0.tar").touch()
    node.start(version=version)
    assert node.check(common=KRAFT if version >= "4" else ZOOKEEPER) == "ok"
    assert node.start_check.result.stray_dirs == tuple(f"{data}/{name}" for name in rejected)


def test_stray_directory_is_ignored_where_kafka_loads_no_partitions(node):
    (node.directory / "data/lost+found").mkdir()
    (node.directory / "empty/meta.properties").write_text("version=1\nnode.id=1\n")
    controller = (
        "process.roles=controller\nlisteners=CONTROLLER://{address}\n"
        "controller.quorum.voters=1@{address}"
    )
    for lines in (controller, "log.dirs={d}/empty\nmetadata.log.dir={d}/data"):
        assert node.check(lines) == "ok"
        assert node.start_check.result.stray_dirs == ()


def test_stray_directories_cannot_forge_or_flood_the_response(node):
    names = ["a\ncheck_broken \x1b[2J\u202e", *(f"b{number:0200}" for number in range(3000))]
    for name in names:
        (node.directory / "data" / name).mkdir()
    assert node.check() == "ok"
    paths = node.start_check.result.stray_dirs
    assert "/a?check_broken ?[2J?" in paths[0] and paths[-1] == "and 2991 more"


@pytest.fixture
def public_jars(node):
    """Return a class path of root's jars that every user can read."""
    libs = node.directory / "kafka-libs"
    libs.mkdir()
    for jar in fetch_jars(NEWEST).folder.glob("*.jar"):
        (libs / jar.name).write_bytes(jar.read_bytes())
    return f"{libs}/*"


@needs_root
def test_restricted_login_checks_what_it_can_read_and_resolves_no_provider(node, public_jars):
    node.start(classes=public_jars)
    as_restricted_login(node)
    assert node.check(TLS, KEYS) == "ok"
    assert "Not a number" in node.check("min.insync.replicas=two")
    assert node.check(TLS, f"{PEM}/broker.pem") == f"unchecked: {SETTINGS}"  # its mode is 600
    provided = "ssl.keystore.password=${f:{d}/secrets:wrong}"
    assert node.check(TLS, KEYS, FROM_FILE, provided) == f"unchecked: {SETTINGS}"
    assert node.check("log.dirs={d}/empty") == f"unchecked: {LOG_DIRS}"


def as_restricted_login(node):
    node.login = {"user": OTHER_USER, "group": OTHER_USER, "extra_groups": [], "cwd": "/"}


@needs_root
def test_relative_trust_store_of_the_jvm_is_not_refused(node, public_jars):
    keytool = [program("keytool"), "-importcert", "-noprompt", "-storepass", "changeit"]
    store = ["-keystore", node.directory / "trust.p12", "-file", node.authority.file]
    subprocess.run([*keytool, *store], check=True, capture_output=True)
    options = (
        "-Djavax.net.ssl.trustStore=trust.p12",
        "-Djavax.net.ssl.trustStorePassword=changeit",
    )
    node.start(*options, classes=public_jars)
    assert node.check(BETWEEN_BROKERS, KEYS) == "ok"
    as_restricted_login(node)
    assert node.check(BETWEEN_BROKERS, KEYS, "#") == f"unchecked: {SETTINGS}"


@needs_root
@pytest.mark.parametrize(
    ("plugins", "verdict"), [("/opt/plugins/*:", "unchecked"), ("", "refused")]
)
def test_restricted_login_refuses_no_class_that_it_left_out(node, public_jars, plugins, verdict):
    node.start(classes=plugins + public_jars)
    as_restricted_login(node)
    assert node.check("metric.reporters=kafka.custom.Reporter").startswith(verdict)


@needs_root
def test_restricted_login_refuses_no_login_module_that_the_jvm_allows(node, public_jars):
    node.start("-Dorg.apache.kafka.disallowed.login.modules=none", classes=public_jars)
    entry = f"{JAAS}com.sun.security.auth.module.JndiLoginModule required;"
    assert node.check(SASL, entry) == "ok"
    as_restricted_login(node)
    assert node.check(SASL, entry, "#") == f"unchecked: {SETTINGS}"


def test_missing_log_directory_under_tmp_is_refused(node):
    missing = f"/tmp/{node.directory.name}-missing"
    assert "does not exist" in node.check(f"log.dirs={missing}")


@needs_root
def test_store_must_be_readable_by_the_nodes_user(node, public_jars):
    node.start(classes=public_jars, user=OTHER_USER, group=OTHER_USER, extra_groups=[])
    assert "AccessDenied" in node.check(TLS, f"{PEM}/broker.pem")
    (node.directory / "broker.pem").chmod(0o644)
    assert node.check(TLS, f"{PEM}/broker.pem") == "ok"
