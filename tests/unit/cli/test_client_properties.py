"""Properties files as Kafka's own tools take them."""

import os
import ssl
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
from tests.support.fakes.kafka import FakeKafka
from tests.support.samples.certificates import CertificateAuthority

SECRET = "hunter2"
STORES = Path(__file__).parents[2] / "support" / "samples" / "stores"
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
BEARER = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule"
PLAIN = "org.apache.kafka.common.security.plain.PlainLoginModule"


def written(folder: Path, text: str | bytes) -> str:
    path = folder / "client.properties"
    path.write_bytes(text if isinstance(text, bytes) else text.encode())
    return str(path)


def read(folder: Path, *lines: str) -> KafkaAccess:
    return read_client_properties(written(folder, "\n".join(lines)))


def refused(folder: Path, *lines: str) -> UsageError:
    with pytest.raises(UsageError) as wrong:
        read(folder, *lines)
    message = str(wrong.value)
    assert message.startswith(str(folder / "client.properties")) and "\n" not in message
    assert SECRET not in message
    return wrong.value


def sasl(jaas: str, mechanism: str = "SCRAM-SHA-512") -> tuple[str, ...]:
    return (
        "security.protocol=SASL_PLAINTEXT",
        f"sasl.mechanism={mechanism}",
        f"sasl.jaas.config={jaas}",
    )


def test_properties_are_parsed_as_in_java() -> None:
    for text, found in {
        "a=b": {"a": "b"},
        "a:b": {"a": "b"},
        "a b": {"a": "b"},
        "  a  =  b  ": {"a": "b  "},
        "a \t : = b": {"a": "= b"},
        "a": {"a": ""},
        "a=": {"a": ""},
        "=b": {"": "b"},
        "# c\n! d\n \t# e\na=b#c": {"a": "b#c"},
        "a=b\\\n   c\\\n\td": {"a": "bcd"},
        "a=b\\\\\nc=d": {"a": "b\\", "c": "d"},
        "a=b\\\n# no comment": {"a": "b# no comment"},
        "a=b\\": {"a": "b"},
        "# c\\\na=b": {"a": "b"},
        "a\\=b\\:c\\ d=e": {"a=b:c d": "e"},
        "a=\\u0041\\u00e9\\ud83d\\ude00": {"a": "Aé😀"},
        'a=\\t\\n\\r\\f\\z\\"': {"a": '\t\n\r\fz"'},
        "a=1\r\nb=2\rc=3": {"a": "1", "b": "2", "c": "3"},
        "a=1\na=2": {"a": "2"},
        "\n \n": {},
        "a=\u2028b": {"a": "\u2028b"},
    }.items():
        assert parse_properties(text) == found


def test_misspelled_setting_gets_a_warning(tmp_path: Path) -> None:
    for line, said in {
        "security.protcol=SSL": "Kafka has no setting 'security.protcol'; did you mean",
        "security_protocol=SSL": "did you mean security.protocol?",
        "\u00a0security.protocol=SSL": "did you mean security.protocol?",
        "ssl.trustore.location=/t.pem": "did you mean ssl.truststore.location?",
        "sasl.mechanism=PLAIN": "without security.protocol, TLS and authentication are off: set",
        "ssl.keystore.password=x\nssl.truststore.password=x\nssl.protocol=x": "",
        "sasl.enabled.mechanisms=x\nsecurity.providers=x\nsasl.login.class=x": "",
        "security.protocol=PLAINTEXT\nSECURITY.PROTOCOL=SSL": "",
    }.items():
        (told,) = read(tmp_path, line).warnings or ("",)
        assert said in told and bool(said) == bool(told), line


def test_sasl_credentials_are_read_with_their_mechanism(tmp_path: Path) -> None:
    for mechanism, module in ("SCRAM-SHA-256", SCRAM), ("SCRAM-SHA-512", SCRAM), ("PLAIN", PLAIN):
        jaas = f'{module} required username="alice" password="{SECRET}";'
        access = read(tmp_path, *sasl(jaas, mechanism))
        assert access.login is not None and access.tls is None
        assert (access.login.user, access.login.password.reveal()) == ("alice", SECRET)
        assert (access.sasl_mechanism, access.principal) == (mechanism, "alice")
        assert SECRET not in repr(access) and SECRET not in str(access.login)


def test_the_name_and_the_password_may_be_quoted(tmp_path: Path) -> None:
    for options, user, password in (
        ('\\\n  username="a" \\\n  password="b;c=d e";', "a", "b;c=d e"),
        ("username='a' password='b\"c';", "a", 'b"c'),
        ('username="a" password="b\\\\"c";', "a", 'b"c'),
        ('username="a" password="b\\\\\\\\c";', "a", "b\\c"),
        ("username=a password=b ;  ", "a", "b"),
        ('password = "=" username = ";" tokenauth="x";', ";", "="),
        ('username="a" password="\\u00e9";', "a", "é"),
    ):
        login = read(tmp_path, *sasl(f"{SCRAM} required {options}")).login
        assert login is not None, options
        assert (login.user, login.password.reveal()) == (user, password)


def test_tokenauth_option_selects_a_delegation_token(tmp_path: Path) -> None:
    for option, has_token in (("", False), ('tokenauth="true"', True), ("tokenauth=x", False)):
        jaas = f'{SCRAM} required username="id" password="hmac" {option};'
        access = read(tmp_path, *sasl(jaas))
        assert (access.has_token, access.principal) == (has_token, "" if has_token else "id")
    plain = f'{PLAIN} required username="id" password="x" tokenauth="true";'
    assert not read(tmp_path, *sasl(plain, "PLAIN")).has_token


def test_security_protocol_comes_from_the_file(tmp_path: Path) -> None:
    login = sasl(f"{PLAIN} required username=a password=b ;", "PLAIN")[1:]
    for protocol in ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"):
        assert read(tmp_path, f"security.protocol={protocol}", *login).protocol == protocol


def test_invalid_jaas_config_is_rejected_and_not_shown(tmp_path: Path) -> None:
    for jaas in (
        "",
        SECRET,
        f"{SCRAM} required username=a password={SECRET}",
        f'{SCRAM} required username="a" password="{SECRET};',
        f'{SCRAM} required password="{SECRET}";',
        f'{SCRAM} required username="a" password "{SECRET}";',
        f"{SCRAM} required username=ab=c password={SECRET};",
        f'{SCRAM} required username="a" password="{SECRET}"; {SCRAM} required;',
        f'{PLAIN} required username="a" password="{SECRET}";',
        f'"{SECRET}" required username="a" password="b";',
    ):
        wrong = refused(tmp_path, *sasl(jaas))
        assert "sasl.jaas.config: " in str(wrong) and wrong.code == "command-config-invalid"


PROVIDERS = (
    "config.providers=file, dir,env",
    "config.providers.file.class=org.apache.kafka.common.config.provider.FileConfigProvider",
    "config.providers.dir.class=org.apache.kafka.common.config.provider.DirectoryConfigProvider",
    "config.providers.env.class=org.apache.kafka.common.config.provider.EnvVarConfigProvider",
)


def test_config_provider_references_are_resolved(tmp_path: Path) -> None:
    secrets = tmp_path / "secrets"
    secrets.write_text(f"user=alice\nword={SECRET}")
    jaas = f'{PLAIN} required username="USER" password="PASSWORD";'
    for reference, value in {
        f"${{file:{secrets}:word}}": SECRET,
        f"${{dir:{tmp_path}:secrets}}": secrets.read_text(),
        "${env:HOME}": os.environ["HOME"],
        "${other:x}$x": "${other:x}$x",
    }.items():
        text = jaas.replace("USER", "alice").replace("PASSWORD", reference)
        login = read(tmp_path, *PROVIDERS, *sasl(text, "PLAIN")).login
        assert login is not None and login.password.reveal() == value


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "iso-8859-1"])
def test_a_provider_file_is_read_as_utf_8_if_it_is_valid(tmp_path: Path, encoding: str) -> None:
    (tmp_path / "secrets").write_text("word=é", encoding=encoding)
    jaas = f'{PLAIN} required username="a" password="${{file:{tmp_path}/secrets:word}}";'
    login = read(tmp_path, *PROVIDERS, *sasl(jaas, "PLAIN")).login
    assert login is not None and login.password.reveal() == "é"


def test_references_in_ignored_settings_are_not_resolved(tmp_path: Path) -> None:
    access = read(
        tmp_path,
        *PROVIDERS,
        "config.providers=env,vault",
        "config.providers.vault.class=org.acme.VaultProvider",
        "security.protocol=PLAINTEXT",
        "basic.auth.user.info=${env:KRR_NO_SUCH_NAME}",
        "ssl.key.password=${vault:kafka:key}",
    )
    assert access == KafkaAccess()


@pytest.mark.parametrize("gap", [" ", "\t", ""])
def test_a_line_joined_to_a_bad_value_is_not_shown(tmp_path: Path, gap: str) -> None:
    rest = f'{gap}sasl.jaas.config={PLAIN} required password="{SECRET}";'
    for lines in (
        "security.protocol=SASL_PLAINTEXT",
        "security.protocol=SASL_PLAINTEXT\nsasl.mechanism=PLAIN",
        "security.protocol=SSL\nssl.truststore.location=/no/file",
        "security.protocol=SSL\nssl.keystore.location=/no/file",
        "security.protocol=${a:x}\nconfig.providers=a\nconfig.providers.a.class=Vault",
    ):
        assert SECRET not in str(refused(tmp_path, lines + rest)).lower()
    refused(tmp_path, *PROVIDERS, f"security.protocol=${{env:A{rest}}}")


def test_files_and_values_beyond_the_limit_are_refused(tmp_path: Path) -> None:
    (tmp_path / "large").write_text("#" * (TEXT_LIMIT + 1))
    (tmp_path / "half").write_text("#" * (TEXT_LIMIT // 2))
    for value in (
        "x" * TEXT_LIMIT,
        f"${{file:{tmp_path}/large:key}}",
        f"${{dir:{tmp_path}:large}}",
        f"${{dir:{tmp_path}:half}}" * 3,
    ):
        assert "1 MiB limit" in str(refused(tmp_path, *PROVIDERS, f"security.protocol={value}"))


@pytest.mark.parametrize("piece", ["x", " ", "${", "${a:", "-----BEGIN A-----"])
def test_a_bad_value_just_below_the_limit_gives_a_short_error(tmp_path: Path, piece: str) -> None:
    """A quadratic reader would not finish."""
    value = f"x{piece * ((TEXT_LIMIT - 200) // len(piece))}x"
    for lines in (
        [f"security.protocol={value}"],
        ["security.protocol=SSL", f"ssl.truststore.certificates={value}"],
        sasl(value),
    ):
        assert len(str(refused(tmp_path, *lines))) < 1000


def test_invalid_setting_is_rejected_with_a_hint(tmp_path: Path) -> None:
    tls = "security.protocol=SASL_SSL"
    for said, lines in {
        "sasl.mechanism: DIGEST-MD5 is not supported. Use one of": sasl("x", "DIGEST-MD5"),
        "sasl.mechanism: missing, or does not match": [
            tls,
            f"sasl.jaas.config={PLAIN} required username=a password={SECRET} ;",
        ],
        'required clientId="CLIENTID" clientSecret=': sasl("x", "OAUTHBEARER"),
        "sasl.oauthbearer.token.endpoint.url: missing": sasl(
            f"{BEARER} required clientId=a clientSecret={SECRET} ;", "OAUTHBEARER"
        ),
        "GSSAPI requires the gssapi package"
        if find_spec("gssapi") is None
        else ("sasl.kerberos.service.name: missing"): [tls],  # it is Kafka's default
        "security.protocol: 'TLS' is not one of PLAINTEXT, SSL,": ["security.protocol=TLS"],
        "security.protocol: '' is not one of PLAINTEXT, SSL,": ["security.protocol="],
        "did you mean sasl.mechanism?": [tls, "sasl.mechanisms=PLAIN"],
        "config.providers.a.class: it is missing. Use one of": [
            "config.providers=a",
            "security.protocol=${a:x}",
        ],
        "config.providers.b.class: org.acme.VaultProvider is not supported. Use one of": [
            "config.providers=b",
            "config.providers.b.class=org.acme.VaultProvider",
            "security.protocol=${b:x}",
        ],
        "security.protocol: ${file:/no/file:key}: No such file": [
            *PROVIDERS,
            "security.protocol=${file:/no/file:key}",
        ],
        "${env:KRR_NO_SUCH_NAME}: there is no such value": [
            *PROVIDERS,
            "security.protocol=${env:KRR_NO_SUCH_NAME}",
        ],
    }.items():
        assert said in str(refused(tmp_path, *lines))


@pytest.fixture
def authority(tmp_path: Path) -> CertificateAuthority:
    return CertificateAuthority(tmp_path)


def parts(path: Path) -> tuple[str, str]:
    """Return the key and the certificate of a file, each with escaped ends of lines."""
    key, mark, certificate = path.read_text().partition("-----BEGIN CERTIFICATE-----")
    return key.replace("\n", "\\n"), f"{mark}{certificate}".replace("\n", "\\n")


def trusting(authority: CertificateAuthority) -> tuple[str, ...]:
    store = f"ssl.truststore.location={authority.file}"
    return ("security.protocol=SSL", "ssl.truststore.type=PEM", store)


def asked(access: KafkaAccess, authority: CertificateAuthority, address: str = "127.0.0.1") -> str:
    """Ask a node that wants a client certificate if it is shown one, and whose own one is for this
    address."""
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(authority.issue("server", address))
    context.load_verify_locations(authority.file)
    if access.tls and access.tls.has_cert:
        context.verify_mode = ssl.CERT_REQUIRED
    with FakeKafka(tls=context) as node:
        return KafkaClient(access, Clock()).cluster(node.address, 10).cluster_id


def test_ca_is_loaded_from_a_file_or_inline(
    tmp_path: Path, authority: CertificateAuthority
) -> None:
    issuing = CertificateAuthority(
        tmp_path, "issuing", above=authority
    )  # is enough without the one above
    assert asked(read(tmp_path, *trusting(issuing)), issuing) == "fake-cluster"
    text = authority.file.read_text().replace("\n", " ")
    lines = (*trusting(authority)[:2], f"ssl.truststore.certificates={text}")
    assert asked(read(tmp_path, *lines), authority) == "fake-cluster"


def test_host_name_is_verified_unless_disabled(
    tmp_path: Path, authority: CertificateAuthority
) -> None:
    with pytest.raises(KafkaUnavailable, match="TLS: its certificate does not match the host name"):
        asked(read(tmp_path, *trusting(authority)), authority, "127.0.0.9")
    lines = (*trusting(authority), "ssl.endpoint.identification.algorithm=")
    assert asked(read(tmp_path, *lines), authority, "127.0.0.9") == "fake-cluster"


def test_client_certificate_is_loaded_from_a_file_or_inline(
    tmp_path: Path, authority: CertificateAuthority
) -> None:
    for password, secret in (None, ()), (b"hunter2", [f"ssl.key.password={SECRET}"]):
        ours = authority.issue("ours", password=password)
        key, certificate = parts(ours)
        inline = (f"ssl.keystore.key={key}", f"ssl.keystore.certificate.chain={certificate}")
        for store in [f"ssl.keystore.location={ours}"], inline:
            access = read(tmp_path, *trusting(authority), "ssl.keystore.type=PEM", *store, *secret)
            assert asked(access, authority) == "fake-cluster"


def test_unusable_store_is_reported(tmp_path: Path, authority: CertificateAuthority) -> None:
    (tmp_path / "empty").touch()
    (tmp_path / "jceks").write_bytes(b"\xce\xce\xce\xce")
    ours = authority.issue("ours", password=b"right")
    trusted, key_store = (
        "ssl.truststore.type=PEM\nssl.truststore",
        "ssl.keystore.type=PEM\nssl.keystore",
    )
    for lines, said in {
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
        f"{key_store}.location={ours}": "encrypted: set ssl.key.password",
        f"{key_store}.location={ours}\nssl.key.password={SECRET}": "passphrase does not decrypt",
        f"{key_store}.key=x": "ssl.keystore.certificate.chain: missing",
        f"{key_store}.certificate.chain=x": "ssl.keystore.key: missing",
        f"{trusted}.location={tmp_path}/empty": "no certificate in PEM",
        f"{trusted}.certificates=é": "no certificate in PEM",
        f"{trusted}.location=/no/file": "No such file",
    }.items():
        assert said in str(refused(tmp_path, "security.protocol=SSL", lines))


# Made by `keytool -genkeypair -keyalg EC -dname CN=127.0.0.1 -ext san=ip:127.0.0.1 -validity 36500`
# and `keytool -importcert`, with the password SECRET; of the key in client.jks, it is hunter3.
@pytest.mark.parametrize("kind", ["jks", "p12"])
def test_java_stores_are_read_regardless_of_their_declared_type(tmp_path: Path, kind: str) -> None:
    client, trusted = STORES / f"client.{kind}", STORES / f"trust.{kind}"
    password = "hunter3" if kind == "jks" else SECRET
    access = read(
        tmp_path,
        "security.protocol=SSL",
        "ssl.truststore.type=PEM",
        *(f"ssl.truststore.location={trusted}", f"ssl.truststore.password={SECRET}"),
        *(f"ssl.keystore.location={client}", f"ssl.keystore.password={SECRET}"),
        f"ssl.key.password={password}",
    )
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    (tmp_path / "node.pem").write_text(private_key(client.read_bytes(), SECRET, password))
    context.load_cert_chain(tmp_path / "node.pem")
    context.load_verify_locations(tmp_path / "node.pem")
    context.verify_mode = ssl.CERT_REQUIRED
    with FakeKafka(tls=context) as node:
        assert KafkaClient(access, Clock()).cluster(node.address, 10).cluster_id == "fake-cluster"


def test_key_password_defaults_to_the_store_password() -> None:
    assert "PRIVATE KEY" in private_key((STORES / "one_password.jks").read_bytes(), SECRET, "")


def test_unreadable_or_binary_file_is_a_usage_error(tmp_path: Path) -> None:
    binary = written(tmp_path, b"\xfe\xed\xfe\xed\0\0")
    for name, said in (
        (str(tmp_path), "Is a directory"),
        (binary, "this is not a text file"),
        (f"{tmp_path}/none.properties", "none.properties: No such file"),
    ):
        with pytest.raises(UsageError, match=said):
            read_client_properties(name)


def test_plaintext_ignores_tls_settings(tmp_path: Path) -> None:
    assert read(tmp_path) == KafkaAccess()
    assert read(tmp_path, "ssl.truststore.location=/no/file").tls is None


def test_password_is_decoded_as_latin_1_like_in_java(tmp_path: Path) -> None:
    jaas = f'sasl.jaas.config={SCRAM} required username="a" password="é";'
    text = "\n".join(["security.protocol=SASL_PLAINTEXT", "sasl.mechanism=SCRAM-SHA-256", jaas])
    for data, password in (
        (text.encode("latin-1"), "é"),
        (text.encode(), "Ã©"),
        (b"\xef\xbb\xbf" + text.encode(), "Ã©"),
    ):
        login = read_client_properties(written(tmp_path, data)).login
        assert login is not None and login.password.reveal() == password
