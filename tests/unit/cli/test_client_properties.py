"""Client properties files are read the way Kafka's own tools read them."""

import os
import re
import ssl
from collections.abc import Sequence
from dataclasses import replace
from importlib.util import find_spec
from pathlib import Path

import pytest

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.registry.kafka.client import KafkaClient, KafkaUnavailable
from kafka_rolling_restart.settings.access import KafkaAccess
from kafka_rolling_restart.settings.paths import TEXT_LIMIT
from kafka_rolling_restart.settings.properties import parse_properties
from kafka_rolling_restart.settings.stores import private_key
from kafka_rolling_restart.text import masked_message
from tests.support.effort import effort
from tests.support.fakes.kafka import FakeKafka
from tests.support.samples.certificates import CertificateAuthority

SECRET = "hunter2"
STORES = Path(__file__).parents[2] / "support" / "samples" / "stores"
SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule"
OAUTH_MODULE = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
PLAIN_MODULE = "org.apache.kafka.common.security.plain.PlainLoginModule"


def write_properties(directory: Path, text: str | bytes) -> str:
    path = directory / "client.properties"
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return str(path)


def read_properties(directory: Path, *lines: str) -> KafkaAccess:
    return read_client_properties(write_properties(directory, "\n".join(lines)))


def usage_error_for(directory: Path, *lines: str) -> UsageError:
    with pytest.raises(UsageError) as raised:
        read_properties(directory, *lines)
    message = str(raised.value)
    assert message.startswith(str(directory / "client.properties"))
    assert "\n" not in message
    assert SECRET not in message
    return raised.value


def sasl_properties(jaas: str, mechanism: str = "SCRAM-SHA-512") -> tuple[str, ...]:
    return (
        "security.protocol=SASL_PLAINTEXT",
        f"sasl.mechanism={mechanism}",
        f"sasl.jaas.config={jaas}",
    )


@pytest.mark.parametrize(
    ("text", "expected_properties"),
    [
        ("a=b", {"a": "b"}),
        ("a:b", {"a": "b"}),
        ("a b", {"a": "b"}),
        ("  a  =  b  ", {"a": "b  "}),
        ("a \t : = b", {"a": "= b"}),
        ("a", {"a": ""}),
        ("a=", {"a": ""}),
        ("=b", {"": "b"}),
        ("# c\n! d\n \t# e\na=b#c", {"a": "b#c"}),
        ("a=b\\\n   c\\\n\td", {"a": "bcd"}),
        ("a=b\\\\\nc=d", {"a": "b\\", "c": "d"}),
        ("a=b\\\n# no comment", {"a": "b# no comment"}),
        ("a=b\\", {"a": "b"}),
        ("# c\\\na=b", {"a": "b"}),
        ("a\\=b\\:c\\ d=e", {"a=b:c d": "e"}),
        ("a=\\u0041\\u00e9\\ud83d\\ude00", {"a": "Aé😀"}),
        ('a=\\t\\n\\r\\f\\z\\"', {"a": '\t\n\r\fz"'}),
        ("a=1\r\nb=2\rc=3", {"a": "1", "b": "2", "c": "3"}),
        ("a=1\na=2", {"a": "2"}),
        ("\n \n", {}),
        ("a=\u2028b", {"a": "\u2028b"}),
    ],
)
def test_properties_are_parsed_as_in_java(text: str, expected_properties: dict[str, str]) -> None:
    assert parse_properties(text) == expected_properties


@pytest.mark.parametrize(
    ("line", "expected_warning"),
    [
        ("security.protcol=SSL", "Kafka has no setting 'security.protcol'; did you mean"),
        ("security_protocol=SSL", "did you mean security.protocol?"),
        ("\u00a0security.protocol=SSL", "did you mean security.protocol?"),
        ("ssl.trustore.location=/t.pem", "did you mean ssl.truststore.location?"),
        ("sasl.mechanism=PLAIN", "without security.protocol, TLS and authentication are off: set"),
        # No warning: these are real Kafka settings, or the correct spelling is also present.
        ("ssl.keystore.password=x\nssl.truststore.password=x\nssl.protocol=x", ""),
        ("sasl.enabled.mechanisms=x\nsecurity.providers=x\nsasl.login.class=x", ""),
        ("security.protocol=PLAINTEXT\nSECURITY.PROTOCOL=SSL", ""),
    ],
)
def test_misspelled_setting_gets_a_warning(
    tmp_path: Path, line: str, expected_warning: str
) -> None:
    warnings = read_properties(tmp_path, line).warnings
    if expected_warning:
        (warning,) = warnings
        assert expected_warning in warning
    else:
        assert not warnings


@pytest.mark.parametrize(
    ("mechanism", "module"),
    [("SCRAM-SHA-256", SCRAM_MODULE), ("SCRAM-SHA-512", SCRAM_MODULE), ("PLAIN", PLAIN_MODULE)],
)
def test_sasl_credentials_are_read_with_their_mechanism(
    tmp_path: Path, mechanism: str, module: str
) -> None:
    jaas = f'{module} required username="alice" password="{SECRET}";'
    access = read_properties(tmp_path, *sasl_properties(jaas, mechanism))

    assert access.login is not None
    assert access.tls is None
    assert (access.login.user, access.login.password.reveal()) == ("alice", SECRET)
    assert (access.sasl_mechanism, access.principal) == (mechanism, "alice")
    assert SECRET not in repr(access)
    assert SECRET not in str(access.login)


@pytest.mark.parametrize(
    ("options", "user", "password"),
    [
        ('\\\n  username="a" \\\n  password="b;c=d e";', "a", "b;c=d e"),
        ("username='a' password='b\"c';", "a", 'b"c'),
        ('username="a" password="b\\\\"c";', "a", 'b"c'),
        ('username="a" password="b\\\\\\\\c";', "a", "b\\c"),
        ("username=a password=b ;  ", "a", "b"),
        ('password = "=" username = ";" tokenauth="x";', ";", "="),
        ('username="a" password="\\u00e9";', "a", "é"),
    ],
)
def test_the_name_and_the_password_may_be_quoted(
    tmp_path: Path, options: str, user: str, password: str
) -> None:
    login = read_properties(tmp_path, *sasl_properties(f"{SCRAM_MODULE} required {options}")).login
    assert login is not None, options
    assert (login.user, login.password.reveal()) == (user, password)


@pytest.mark.parametrize(
    ("option", "has_token", "principal"),
    [("", False, "id"), ('tokenauth="true"', True, ""), ("tokenauth=x", False, "id")],
)
def test_tokenauth_option_selects_a_delegation_token(
    tmp_path: Path, option: str, has_token: bool, principal: str
) -> None:
    """With a token, the username is the token's id, so the principal is unknown (empty)."""
    jaas = f'{SCRAM_MODULE} required username="id" password="hmac" {option};'
    access = read_properties(tmp_path, *sasl_properties(jaas))
    assert (access.has_token, access.principal) == (has_token, principal)


def test_tokenauth_option_is_ignored_with_sasl_plain(tmp_path: Path) -> None:
    """tokenauth marks the credentials as a delegation token, which only SCRAM supports."""
    plain_jaas = f'{PLAIN_MODULE} required username="id" password="x" tokenauth="true";'
    assert not read_properties(tmp_path, *sasl_properties(plain_jaas, "PLAIN")).has_token


@pytest.mark.parametrize("protocol", ["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"])
def test_security_protocol_comes_from_the_file(tmp_path: Path, protocol: str) -> None:
    jaas = f"{PLAIN_MODULE} required username=a password=b ;"
    _protocol_line, *login = sasl_properties(jaas, "PLAIN")
    assert read_properties(tmp_path, f"security.protocol={protocol}", *login).protocol == protocol


@pytest.mark.parametrize(
    "jaas",
    [
        "",
        SECRET,
        f"{SCRAM_MODULE} required username=a password={SECRET}",
        f'{SCRAM_MODULE} required username="a" password="{SECRET};',
        f'{SCRAM_MODULE} required password="{SECRET}";',
        f'{SCRAM_MODULE} required username="a" password "{SECRET}";',
        f"{SCRAM_MODULE} required username=ab=c password={SECRET};",
        f'{SCRAM_MODULE} required username="a" password="{SECRET}"; {SCRAM_MODULE} required;',
        f'{PLAIN_MODULE} required username="a" password="{SECRET}";',
        f'"{SECRET}" required username="a" password="b";',
    ],
)
def test_invalid_jaas_config_is_rejected_and_not_shown(tmp_path: Path, jaas: str) -> None:
    """usage_error_for() asserts that the error message does not contain SECRET."""
    error = usage_error_for(tmp_path, *sasl_properties(jaas))
    assert "sasl.jaas.config: " in str(error)
    assert error.code == "command-config-invalid"


PROVIDERS = (
    "config.providers=file, dir,env",
    "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
    "config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider",
    "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
)


def test_config_provider_references_are_resolved(tmp_path: Path) -> None:
    secrets = tmp_path / "secrets"
    secrets.write_text(f"user=alice\nword={SECRET}")
    jaas = f'{PLAIN_MODULE} required username="USER" password="PASSWORD";'
    for reference, value in {
        f"${{file:{secrets}:word}}": SECRET,
        f"${{dir:{tmp_path}:secrets}}": secrets.read_text(),
        "${env:HOME}": os.environ["HOME"],
        # No provider is named "other", so this text is kept as it is.
        "${other:x}$x": "${other:x}$x",
    }.items():
        text = jaas.replace("USER", "alice").replace("PASSWORD", reference)
        login = read_properties(tmp_path, *PROVIDERS, *sasl_properties(text, "PLAIN")).login
        assert login is not None
        assert login.password.reveal() == value


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "iso-8859-1"])
def test_a_provider_file_is_read_as_utf_8_if_it_is_valid(tmp_path: Path, encoding: str) -> None:
    """A config provider reads the password "é" from a second file.

    Like Kafka, the tool decodes that file as UTF-8. If that fails, the tool uses ISO 8859-1.
    """
    (tmp_path / "secrets").write_text("word=é", encoding=encoding)
    jaas = f'{PLAIN_MODULE} required username="a" password="${{file:{tmp_path}/secrets:word}}";'
    login = read_properties(tmp_path, *PROVIDERS, *sasl_properties(jaas, "PLAIN")).login

    assert login is not None
    assert login.password.reveal() == "é"


def properties_with_password_file(directory: Path, content: bytes) -> list[str]:
    (directory / "password").write_bytes(content)
    jaas = f'{PLAIN_MODULE} required username="a" password="${{dir:{directory}:password}}";'
    return [*PROVIDERS, *sasl_properties(jaas, "PLAIN")]


@pytest.mark.parametrize("form", ["{}\n", "{}\r\n", "\ufeff{}"], ids=["echo", "CRLF", "BOM"])
def test_password_file_is_read_without_what_an_editor_adds(tmp_path: Path, form: str) -> None:
    password = f" {SECRET} "
    lines = properties_with_password_file(tmp_path, form.format(password).encode())
    assert read_properties(tmp_path, *lines).login.password.reveal() == password


@pytest.mark.parametrize(
    ("content", "cause"),
    [
        (SECRET.encode("utf-16"), "/password: this file is in UTF-16"),
        (SECRET.encode("utf-16-be"), "/password: this file is in UTF-16"),
        (b"", ":password} is empty"),
        (b"\n", ":password} is empty"),
    ],
)
def test_unusable_password_file_is_named(tmp_path: Path, content: bytes, cause: str) -> None:
    message = str(usage_error_for(tmp_path, *properties_with_password_file(tmp_path, content)))

    assert f"{tmp_path}{cause}" in message
    assert "must have the form" not in message


def test_empty_password_file_of_a_store_is_named_only_if_the_store_does_not_open(tmp_path):
    stores = Path(__file__).parents[2] / "support" / "samples" / "stores"
    (tmp_path / "password").touch()

    def lines(store, name):
        password = f"{store}.password=${{dir:{tmp_path}:password}}"
        return [*PROVIDERS, "security.protocol=SSL", f"{store}.location={stores / name}", password]

    assert read_properties(tmp_path, *lines("ssl.truststore", "trust.jks")).tls is not None
    error = usage_error_for(tmp_path, *lines("ssl.keystore", "client.p12"))
    assert f"{tmp_path}:password}} is empty" in str(error)


def test_references_in_ignored_settings_are_not_resolved(tmp_path: Path) -> None:
    """Neither reference can be resolved, but a plaintext connection uses neither setting."""
    access = read_properties(
        tmp_path,
        *PROVIDERS,
        "config.providers=env,vault",
        "config.providers.vault.class=org.acme.VaultProvider",
        "security.protocol=PLAINTEXT",
        "basic.auth.user.info=${env:KRR_NO_SUCH_NAME}",
        "ssl.key.password=${vault:kafka:key}",
    )
    assert access == KafkaAccess()


@pytest.mark.parametrize("separator", [" ", "\t", ""])
def test_a_line_joined_to_a_bad_value_is_not_shown(tmp_path: Path, separator: str) -> None:
    """A missing newline must not leak the next line's password into the error."""
    joined_line = f'{separator}sasl.jaas.config={PLAIN_MODULE} required password="{SECRET}";'
    for lines in (
        "security.protocol=SASL_PLAINTEXT",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN",
        "security.protocol=SSL\nssl.truststore.location=/no/file",
        "security.protocol=SSL\nssl.keystore.location=/no/file",
        "security.protocol=${a:x}\nconfig.providers=a\nconfig.providers.a.class=Vault",
    ):
        assert SECRET not in str(usage_error_for(tmp_path, lines + joined_line)).lower()

    # usage_error_for() itself asserts that the message does not contain the password.
    usage_error_for(tmp_path, *PROVIDERS, f"security.protocol=${{env:A{joined_line}}}")


def test_files_and_values_beyond_the_limit_are_refused(tmp_path: Path) -> None:
    (tmp_path / "large").write_text("#" * (TEXT_LIMIT + 1))
    (tmp_path / "half").write_text("#" * (TEXT_LIMIT // 2))
    for value in (
        "x" * TEXT_LIMIT,
        f"${{file:{tmp_path}/large:key}}",
        f"${{dir:{tmp_path}:large}}",
        # This file is below the limit, but three references to it exceed the limit.
        f"${{dir:{tmp_path}:half}}" * 3,
    ):
        assert "1 MiB limit" in str(
            usage_error_for(tmp_path, *PROVIDERS, f"security.protocol={value}")
        )


@pytest.mark.parametrize(
    "fragment", effort([" ", "${a:"], full=["x", " ", "${", "${a:", "-----BEGIN A-----"])
)
def test_a_bad_value_just_below_the_limit_gives_a_short_error(
    tmp_path: Path, fragment: str
) -> None:
    """A parser with quadratic running time would hang on these values."""
    # Leave 200 characters for the rest of the file.
    repetitions = (TEXT_LIMIT - 200) // len(fragment)
    value = f"x{fragment * repetitions}x"

    for lines in (
        [f"security.protocol={value}"],
        ["security.protocol=SSL", f"ssl.truststore.certificates={value}"],
        sasl_properties(value),
    ):
        assert len(str(usage_error_for(tmp_path, *lines))) < 1000


# GSSAPI is Kafka's default mechanism. Its error depends on whether gssapi is installed.
DEFAULT_MECHANISM_ERROR = (
    "GSSAPI requires the gssapi package"
    if find_spec("gssapi") is None
    else "sasl.kerberos.service.name: missing"
)
USE_SASL_SSL = "security.protocol=SASL_SSL"


@pytest.mark.parametrize(
    ("expected_error", "lines"),
    [
        (
            "sasl.mechanism: DIGEST-MD5 is not supported. Use one of",
            sasl_properties("x", "DIGEST-MD5"),
        ),
        (
            "sasl.mechanism: missing, or does not match",
            [
                USE_SASL_SSL,
                f"sasl.jaas.config={PLAIN_MODULE} required username=a password={SECRET} ;",
            ],
        ),
        ('required clientId="CLIENTID" clientSecret=', sasl_properties("x", "OAUTHBEARER")),
        (
            "sasl.oauthbearer.token.endpoint.url: missing",
            sasl_properties(
                f"{OAUTH_MODULE} required clientId=a clientSecret={SECRET} ;", "OAUTHBEARER"
            ),
        ),
        (DEFAULT_MECHANISM_ERROR, [USE_SASL_SSL]),
        ("security.protocol: 'TLS' is not one of PLAINTEXT, SSL,", ["security.protocol=TLS"]),
        ("security.protocol: '' is not one of PLAINTEXT, SSL,", ["security.protocol="]),
        ("did you mean sasl.mechanism?", [USE_SASL_SSL, "sasl.mechansim=PLAIN"]),
        ("Write `sasl.mechanism=MECHANISM` and", [USE_SASL_SSL, "sasl.username=me"]),
        ("Write `sasl.mechanism=PLAIN`", [USE_SASL_SSL, "sasl.mechanisms=PLAIN"]),
        (
            "config.providers.a.class: it is missing. Use one of",
            [
                "config.providers=a",
                "security.protocol=${a:x}",
            ],
        ),
        (
            "config.providers.b.class: org.acme.VaultProvider is not supported. Use one of",
            [
                "config.providers=b",
                "config.providers.b.class=org.acme.VaultProvider",
                "security.protocol=${b:x}",
            ],
        ),
        (
            "security.protocol: ${file:/no/file:key}: No such file",
            [
                *PROVIDERS,
                "security.protocol=${file:/no/file:key}",
            ],
        ),
        (
            "${env:KRR_NO_SUCH_NAME}: there is no such value",
            [
                *PROVIDERS,
                "security.protocol=${env:KRR_NO_SUCH_NAME}",
            ],
        ),
    ],
)
def test_invalid_setting_is_rejected_with_a_hint(
    tmp_path: Path, expected_error: str, lines: Sequence[str]
) -> None:
    assert expected_error in str(usage_error_for(tmp_path, *lines))


@pytest.fixture
def ca(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path)


def inline_key_and_certificate(path: Path) -> tuple[str, str]:
    """Return the key and the certificate of a PEM file, with their newlines escaped."""
    key, header, certificate = path.read_text().partition("-----BEGIN CERTIFICATE-----")
    return key.replace("\n", "\\n"), f"{header}{certificate}".replace("\n", "\\n")


def truststore_properties(ca: CertificateAuthority) -> tuple[str, ...]:
    store = f"ssl.truststore.location={ca.file}"
    return ("security.protocol=SSL", "ssl.truststore.type=PEM", store)


def cluster_id_over_tls(
    access: KafkaAccess, ca: CertificateAuthority, certificate_host: str = "127.0.0.1"
) -> str:
    """Query a fake broker whose certificate is valid for ``certificate_host``.

    The broker requires a client certificate if ``access`` has one.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(ca.issue("server", certificate_host))
    context.load_verify_locations(ca.file)
    if access.tls and access.tls.has_cert:
        context.verify_mode = ssl.CERT_REQUIRED
    with FakeKafka(tls=context) as node:
        return KafkaClient(access, Clock()).cluster(node.address, timeout=10).cluster_id


def test_ca_is_loaded_from_a_file_or_inline(tmp_path: Path, ca: CertificateAuthority) -> None:
    """The fake broker returns its id, "fake-cluster", only after a successful TLS handshake."""
    # Trusting an intermediate CA is enough, even without its root CA.
    intermediate_ca = CertificateAuthority(tmp_path, "issuing", parent=ca)
    access = read_properties(tmp_path, *truststore_properties(intermediate_ca))
    assert cluster_id_over_tls(access, intermediate_ca) == "fake-cluster"

    inline_pem = ca.file.read_text().replace("\n", " ")
    lines = (
        "security.protocol=SSL",
        "ssl.truststore.type=PEM",
        f"ssl.truststore.certificates={inline_pem}",
    )
    assert cluster_id_over_tls(read_properties(tmp_path, *lines), ca) == "fake-cluster"


def test_host_name_is_verified_unless_disabled(tmp_path: Path, ca: CertificateAuthority) -> None:
    """The client connects to 127.0.0.1, but the broker's certificate is for 127.0.0.9."""
    lines = truststore_properties(ca)
    access = read_properties(tmp_path, *lines)
    with pytest.raises(KafkaUnavailable, match="TLS: its certificate does not match the host name"):
        cluster_id_over_tls(access, ca, certificate_host="127.0.0.9")

    # An empty algorithm disables the verification, so the request succeeds.
    access = read_properties(tmp_path, *lines, "ssl.endpoint.identification.algorithm=")

    assert cluster_id_over_tls(access, ca, certificate_host="127.0.0.9") == "fake-cluster"


@pytest.mark.parametrize(
    ("password", "password_lines"), [(None, []), (b"hunter2", [f"ssl.key.password={SECRET}"])]
)
def test_client_certificate_is_loaded_from_a_file_or_inline(
    tmp_path: Path, ca: CertificateAuthority, password: bytes | None, password_lines: list[str]
) -> None:
    """The fake broker verifies the client certificate before it returns its cluster id."""
    client_pem = ca.issue("ours", password=password)
    key, certificate = inline_key_and_certificate(client_pem)
    file_keystore = [f"ssl.keystore.location={client_pem}"]
    inline_keystore = [f"ssl.keystore.key={key}", f"ssl.keystore.certificate.chain={certificate}"]
    common_lines = [*truststore_properties(ca), "ssl.keystore.type=PEM"]

    for keystore in (file_keystore, inline_keystore):
        access = read_properties(tmp_path, *common_lines, *keystore, *password_lines)
        assert cluster_id_over_tls(access, ca) == "fake-cluster"


def test_unusable_store_is_reported(tmp_path: Path, ca: CertificateAuthority) -> None:
    (tmp_path / "empty").touch()
    (tmp_path / "jceks").write_bytes(b"\xce\xce\xce\xce")  # the magic number of a JCEKS store
    client_pem = ca.issue("ours", password=b"right")
    truststore = "ssl.truststore.type=PEM\nssl.truststore"
    keystore = "ssl.keystore.type=PEM\nssl.keystore"
    # The sample stores have the password SECRET, but the key in client.jks has a different one.
    expected_errors = {
        f"ssl.truststore.location={STORES}/trust.p12": "the password is wrong, or the file",
        f"ssl.truststore.location={STORES}/trust.jks\nssl.truststore.password=x": (
            "the password is wrong, or the file is corrupt"
        ),
        f"ssl.truststore.location={tmp_path}/jceks": "which must be converted with `keytool",
        f"ssl.keystore.location={STORES}/trust.jks": "it contains no private key",
        f"ssl.keystore.location={STORES}/client.jks\nssl.keystore.password={SECRET}": (
            "ssl.key.password does not decrypt its key"
        ),
        "ssl.endpoint.identification.algorithm=no": "algorithm: must be https",
        f"{keystore}.location={client_pem}": "encrypted: set ssl.key.password",
        f"{keystore}.location={client_pem}\nssl.key.password={SECRET}": (
            "passphrase does not decrypt"
        ),
        f"{keystore}.key=x": "ssl.keystore.certificate.chain: missing",
        f"{keystore}.certificate.chain=x": "ssl.keystore.key: missing",
        f"{truststore}.location={tmp_path}/empty": "no certificate in PEM",
        f"{truststore}.certificates=é": "no certificate in PEM",
        f"{truststore}.location=/no/file": "No such file",
    }

    for lines, expected_error in expected_errors.items():
        assert expected_error in str(usage_error_for(tmp_path, "security.protocol=SSL", lines))


# The stores were created with `keytool -importcert` and
# `keytool -genkeypair -keyalg EC -dname CN=127.0.0.1 -ext san=ip:127.0.0.1 -validity 36500`.
# Every password is SECRET, except that the key in client.jks has the password hunter3.
@pytest.mark.parametrize("store_type", ["jks", "p12"])
def test_java_stores_are_read_regardless_of_their_declared_type(
    tmp_path: Path, store_type: str
) -> None:
    keystore = STORES / f"client.{store_type}"
    truststore = STORES / f"trust.{store_type}"
    key_password = "hunter3" if store_type == "jks" else SECRET
    access = read_properties(
        tmp_path,
        "security.protocol=SSL",
        # This type is deliberately wrong.
        "ssl.truststore.type=PEM",
        f"ssl.truststore.location={truststore}",
        f"ssl.truststore.password={SECRET}",
        f"ssl.keystore.location={keystore}",
        f"ssl.keystore.password={SECRET}",
        f"ssl.key.password={key_password}",
    )

    # The fake broker uses the same self-signed certificate, and requires it from the client.
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (tmp_path / "node.pem").write_text(
        private_key(keystore.read_bytes(), password=SECRET, key_password=key_password)
    )
    context.load_cert_chain(tmp_path / "node.pem")
    context.load_verify_locations(tmp_path / "node.pem")
    context.verify_mode = ssl.CERT_REQUIRED

    with FakeKafka(tls=context) as node:
        assert (
            KafkaClient(access, Clock()).cluster(node.address, timeout=10).cluster_id
            == "fake-cluster"
        )


def test_key_password_defaults_to_the_store_password() -> None:
    keystore = (STORES / "one_password.jks").read_bytes()
    assert "PRIVATE KEY" in private_key(keystore, password=SECRET, key_password="")


def test_unreadable_or_binary_file_is_a_usage_error(tmp_path: Path) -> None:
    binary_file = write_properties(tmp_path, b"\xfe\xed\xfe\xed\0\0")
    for path, expected_error in (
        (str(tmp_path), "Is a directory"),
        (binary_file, "this is not a text file"),
        (f"{tmp_path}/none.properties", "none.properties: No such file"),
    ):
        with pytest.raises(UsageError, match=expected_error):
            read_client_properties(path)


def test_plaintext_ignores_tls_settings(tmp_path: Path) -> None:
    # An empty file gives the default access, which is plaintext, with a warning.
    access = read_properties(tmp_path)
    assert replace(access, warnings=()) == KafkaAccess()
    (warning,) = access.warnings
    assert "TLS and authentication are off" in warning
    assert read_properties(tmp_path, "ssl.truststore.location=/no/file").tls is None


def test_password_is_decoded_as_latin_1_like_in_java(tmp_path: Path) -> None:
    """In Latin-1, the two UTF-8 bytes of "é" are "Ã©". A byte order mark does not change that."""
    jaas = f'sasl.jaas.config={SCRAM_MODULE} required username="a" password="é";'
    text = "\n".join(["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", jaas])
    for data, password in (
        (text.encode("latin-1"), "é"),
        (text.encode(), "Ã©"),
        (b"\xef\xbb\xbf" + text.encode(), "Ã©"),
    ):
        login = read_client_properties(write_properties(tmp_path, data)).login
        assert login is not None
        assert login.password.reveal() == password


@pytest.mark.parametrize(
    ("value", "option", "cause"),
    [
        (f'"{SECRET}"', 'password="{}";', "secrets:password} has quotes around its value"),
        (f'a"{SECRET}', 'password="{}";', "secrets:password} has a quote in its value"),
        (f'"{SECRET}"', "password={}", "must have the form"),  # only the semicolon is missing
    ],
)
def test_quotes_from_a_provider_are_blamed_only_if_they_break_jaas(tmp_path, value, option, cause):
    (tmp_path / "secrets").write_text(f"password={value}")
    option = option.format(f"${{file:{tmp_path}/secrets:password}}")
    lines = sasl_properties(f'{SCRAM_MODULE} required username="a" {option}')

    assert cause in str(usage_error_for(tmp_path, *PROVIDERS, *lines))


def test_quoted_store_password_from_a_provider_is_named(tmp_path):
    (tmp_path / "secrets").write_text(f'password="{SECRET}"')
    store = f"ssl.keystore.location={STORES}/client.p12"
    password = f"ssl.keystore.password=${{file:{tmp_path}/secrets:password}}"

    error = usage_error_for(tmp_path, *PROVIDERS, "security.protocol=SSL", store, password)

    assert "secrets:password} has quotes around its value" in str(error)


def test_trust_store_in_place_of_a_key_store_gets_advice(tmp_path):
    store = f"ssl.keystore.location={STORES}/trust.jks"
    assert "Remove that line" in str(usage_error_for(tmp_path, "security.protocol=SSL", store))


LIBRDKAFKA_LOGIN = ["sasl.username=me", f"sasl.password={SECRET}"]
LIBRDKAFKA_OAUTH = [
    "sasl.oauthbearer.client.id=me",
    f"sasl.oauthbearer.client.secret={SECRET}",
    "sasl.oauthbearer.token.endpoint.url=http://127.0.0.1:1/token",
]


@pytest.mark.parametrize(
    ("setting", "mechanism", "login"),
    [
        ("sasl.mechanisms", "PLAIN", LIBRDKAFKA_LOGIN),
        ("sasl.mechanism", "SCRAM-SHA-512", LIBRDKAFKA_LOGIN),
        ("sasl.mechanisms", "OAUTHBEARER", LIBRDKAFKA_OAUTH),
    ],
)
def test_librdkafka_file_works_with_the_lines_that_its_error_prints(
    tmp_path, setting, mechanism, login
):
    lines = ["security.protocol=SASL_PLAINTEXT", f"{setting}={mechanism}", *login]
    message = masked_message(str(usage_error_for(tmp_path, *lines)))
    assert "client.properties: it uses librdkafka's names" in message
    assert "GSSAPI" not in message

    access = read_properties(tmp_path, *lines, *re.findall("`(.*?)`", message))
    assert access.sasl_mechanism == mechanism
    assert not access.warnings


@pytest.mark.parametrize("protocol", ["SSL", "SASL_SSL"])
def test_librdkafka_name_does_not_hide_an_unrelated_error(tmp_path, protocol):
    store = f"ssl.truststore.location={tmp_path}/missing.jks"
    error = usage_error_for(tmp_path, f"security.protocol={protocol}", store)
    with_leftover = usage_error_for(
        tmp_path, f"security.protocol={protocol}", store, "sasl.username=me"
    )

    assert str(with_leftover).startswith(f"{error}; it uses librdkafka's names")
    assert with_leftover.code == error.code


def test_librdkafka_names_are_only_a_warning_in_a_usable_file(tmp_path):
    access = read_properties(tmp_path, "security.protocol=SSL", "ssl.ca.location=/ca.pem")

    (warning,) = access.warnings
    assert "(ssl.ca.location)" in warning
    assert "`ssl.truststore.location=" in warning
    assert "`ssl.truststore.type=PEM`" in warning
