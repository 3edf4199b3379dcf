"""A properties file of a Kafka client, as Kafka's own tools take it (--command-config): how Kafka's
protocol is to be spoken.

Settings that say nothing about security are left to Kafka's tools, unknown ones included. No
message has the value of a setting that may be secret.
"""

import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from difflib import get_close_matches
from textwrap import wrap

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.access import KERBEROS, OAUTH, KafkaAccess, Login
from kafka_rolling_restart.settings.properties import CONTROLS, parse_properties, read_text, resolve
from kafka_rolling_restart.settings.secret import Secret
from kafka_rolling_restart.settings.stores import load_key_store, load_trust_store
from kafka_rolling_restart.settings.tls import Pem, Tls, make_tls

Settings = defaultdict[str, str]  # "" if a setting is missing

JAAS = "sasl.jaas.config"
TOKEN_URL, SERVICE = "sasl.oauthbearer.token.endpoint.url", "sasl.kerberos.service.name"
READ = (
    *("config.providers", "security.protocol", "sasl.mechanism", JAAS, "ssl.key.password"),
    *("ssl.endpoint.identification.algorithm", TOKEN_URL, SERVICE),
    *(f"ssl.truststore.{name}" for name in ("type", "location", "certificates")),
    *(f"ssl.keystore.{name}" for name in ("type", "location", "key", "certificate.chain")),
)
PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
MODULES = {  # the login module of each mechanism
    "PLAIN": "org.apache.kafka.common.security.plain.PlainLoginModule",
    "SCRAM-SHA-256": SCRAM,
    "SCRAM-SHA-512": SCRAM,
    OAUTH: "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
    KERBEROS: "com.sun.security.auth.module.Krb5LoginModule",
}
# An option of a login module: its name, and its value in quotes or without blanks. Typographic
# quotes are refused: read as ISO 8859-1, they have a character from \x80 to \x9f.
OPTION = (
    r"""([^\s"'=;]+)\s*=\s*"""
    r"""("(?:[^"\\]|\\.)*"|'(?:[^'\\]|\\.)*'|[^\s"'=;\x80-\x9f]+(?=[\s;]))"""
)
LOGIN = re.compile(rf"""([^\s"'=;]+)\s+\w+(?=[\s;])(?:\s*{OPTION})*\s*;""", re.DOTALL)


def read_client_properties(name: str) -> KafkaAccess:
    """Read a properties file.

    Raises `UsageError` for a file that cannot be read, or a setting that is wrong or not supported.
    """
    properties: dict[str, str] = {}
    try:
        properties = resolve(parse_properties(read_text(name)))
        settings = defaultdict(str, {key: value.strip() for key, value in properties.items()})
        access = _access(settings, f"{name}: {JAAS}")
        return replace(access, warnings=tuple(f"{name}: {line}" for line in _mistakes(properties)))
    except UsageError as error:
        text = "; ".join([f"{name}: {error}", *_mistakes(properties)])
        raise UsageError(text, code=error.code) from error


def _access(settings: Settings, login: str) -> KafkaAccess:
    protocol = settings.get("security.protocol", PROTOCOLS[0]).upper()
    if protocol not in PROTOCOLS:
        raise _wrong("security.protocol", f"{protocol!r} is not one of {', '.join(PROTOCOLS)}")
    tls = _tls(settings) if protocol.endswith("SSL") else None
    if not protocol.startswith("SASL"):
        return KafkaAccess(tls)
    mechanism = settings["sasl.mechanism"].upper() or KERBEROS  # Kafka's default
    if mechanism not in MODULES:
        instead = f"Use one of {', '.join(MODULES)}, or SSL with a client certificate"
        text = f"sasl.mechanism: {mechanism} is not supported. {instead}"
        raise UsageError(text, code="command-config-unsupported")
    if mechanism == KERBEROS:
        if settings[JAAS] and "Krb5" not in settings[JAAS]:
            why = "it is missing, or does not fit sasl.jaas.config: set the mechanism of the user"
            raise _wrong("sasl.mechanism", f"{why}, such as {', '.join(MODULES)}")
        return _kerberos(settings, tls, login)
    if mechanism == OAUTH:
        return _oauth(settings, tls, login)
    options = _login_options(settings[JAAS], MODULES[mechanism], ("username", "password"))
    user = Login(login, options["username"], Secret(options["password"]))
    has_token = MODULES[mechanism] == SCRAM and options.get("tokenauth", "").lower() == "true"
    return KafkaAccess(tls, user, mechanism, has_token)


def _oauth(settings: Settings, tls: Tls | None, login: str) -> KafkaAccess:
    """Return a login with tokens from a file or a token server."""
    url = settings[TOKEN_URL]
    names = () if url.startswith("file:") else ("clientId", "clientSecret")
    options = {"clientId": "the token's user", "clientSecret": ""}
    options |= _login_options(settings[JAAS], MODULES[OAUTH], names)
    if not url:
        raise _wrong(TOKEN_URL, "it is missing: the tool gets a token with client credentials")
    user = Login(login, options["clientId"], Secret(options["clientSecret"]))
    return KafkaAccess(tls, user, OAUTH, options={**options, "url": url})


def _kerberos(settings: Settings, tls: Tls | None, login: str) -> KafkaAccess:
    """Return a login with a key from a keytab, or with a ticket that `kinit` has got."""
    try:
        import gssapi  # type: ignore[import-not-found,unused-ignore]  # noqa: F401
    except (ImportError, OSError) as error:  # or its system library is missing
        raise UsageError(
            f"sasl.mechanism: {KERBEROS} needs the package gssapi: pip install gssapi (first: "
            "apt-get install gcc libkrb5-dev python3-dev, or dnf install gcc krb5-devel "
            "python3-devel)",
            code="sasl-package-missing",
        ) from error
    text = settings[JAAS]
    options = _login_options(text, MODULES[KERBEROS]) if text else {}
    service = settings[SERVICE] or options.get("serviceName")
    if not service:
        raise _wrong(SERVICE, "it is missing: set it as for the brokers, such as kafka")
    if "keyTab" in options and "principal" not in options:
        raise _wrong(JAAS, "a keyTab needs a principal")
    user = Login(login, options.get("principal", "the Kerberos ticket"), Secret(""))
    return KafkaAccess(tls, user, KERBEROS, options={**options, "service": service})


def _mistakes(properties: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each probable mistake that Kafka's tools ignore."""
    for key in properties.keys() - set(READ):
        near = get_close_matches(key.strip().lower().replace("_", "."), READ, n=1, cutoff=0.9)
        if near and near[0] not in properties:
            yield f"Kafka has no setting {key!r}; did you mean {near[0]}?"
    if "security.protocol" not in properties and properties.keys() & set(READ):
        yield "without security.protocol, there is no TLS and no login: set SASL_SSL, or SSL"


def _wrong(setting: str, why: str) -> UsageError:
    return UsageError(f"{setting}: {why}", code="command-config-invalid")


def _login_options(text: str, module: str, needed: Sequence[str] = ()) -> dict[str, str]:
    """Return the options in sasl.jaas.config. No error shows a part of this setting: any part may
    be the password."""
    login = LOGIN.fullmatch(text)
    options = {
        name: _unquoted(value) if value.startswith(("'", '"')) else value
        for name, value in re.findall(OPTION, text, re.DOTALL)
    }
    is_right = login and login[1].rpartition(".")[2] == module.rpartition(".")[2]
    if not is_right or not all(options.get(name) for name in needed):
        values = "".join(f' {name}="{name.upper()}"' for name in needed)
        form = f"`{module} required{values};`"
        raise _wrong(JAAS, f"it must be like {form} with plain spaces and quotes")
    return options


def _unquoted(value: str) -> str:
    return re.sub(r"(?s)\\(.)", lambda sign: CONTROLS.get(sign[1], sign[1]), value[1:-1])


def _tls(settings: Settings) -> Tls:
    algorithm = settings.get("ssl.endpoint.identification.algorithm", "https").lower()
    if algorithm not in ("", "https"):
        why = "it must be https, or empty for no check of host names"
        raise _wrong("ssl.endpoint.identification.algorithm", why)
    parts = ("ssl.keystore.certificate.chain", "ssl.keystore.key")
    missing = [part for part in parts if not settings[part]]
    if len(missing) == 1:
        raise _wrong(missing[0], "it is missing: a certificate and its key belong together")

    def passphrase() -> Secret:
        if not settings["ssl.key.password"]:
            raise UsageError("the key is encrypted: set ssl.key.password", code="tls-file-unusable")
        return Secret(settings["ssl.key.password"])

    trusted = _pem(settings, "ssl.truststore", "certificates")
    return make_tls(
        ("ssl.truststore.location", "ssl.keystore.location"),
        trusted,
        _pem(settings, "ssl.keystore", "certificate.chain", trusted),
        None if missing else _pem(settings, "ssl.keystore", "key"),  # it may be in the same file
        passphrase,
        check_names=bool(algorithm),
    )


def _pem(settings: Settings, store: str, part: str, trusted: Pem | None = None) -> Pem | None:
    """Return a part of a store: from the properties themselves, or else from the store's file,
    whose content shows its type."""
    text, location = settings[f"{store}.{part}"], settings[f"{store}.location"]
    if text:
        return Pem(f"{store}.{part}", text=_lines(text))
    if not location:
        return None
    where, password = f"{store}.location {location}", settings[f"{store}.password"]
    if store == "ssl.keystore":
        return load_key_store(where, location, password, settings["ssl.key.password"], trusted)
    return load_trust_store(where, location, password)


def _lines(text: str) -> str:
    """Return PEM with its line ends, which it may have lost in a properties file."""
    return re.sub(
        r"\s*(-----BEGIN [^-]+-----)([^-]+)(-----END [^-]+-----)",  # it must begin its line
        lambda part: "\n".join([part[1], *wrap("".join(part[2].split()), 64), part[3], ""]),
        text,
    )
