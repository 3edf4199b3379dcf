"""Read --command-config, the client properties file that Kafka's own tools take.

Only the security settings are used. All others, including unknown ones, are ignored. No message
shows the value of a setting that may be secret.
"""

import os
import re
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import replace
from difflib import get_close_matches
from functools import partial
from pathlib import Path
from urllib.parse import urlsplit

from kafka_rolling_restart.cli import librdkafka
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.access import KERBEROS, OAUTH, KafkaAccess, Login, TokenSource
from kafka_rolling_restart.settings.jaas import parse_jaas
from kafka_rolling_restart.settings.paths import TEXT_LIMIT, anchored, read_limited
from kafka_rolling_restart.settings.properties import INVALID, Settings, parse_properties, read_text
from kafka_rolling_restart.settings.secret import Secret, first_word
from kafka_rolling_restart.settings.stores import load_key_store, load_trust_store
from kafka_rolling_restart.settings.tls import Pem, Tls, make_tls, with_renewal

JAAS = "sasl.jaas.config"
TOKEN_URL = "sasl.oauthbearer.token.endpoint.url"
SERVICE = "sasl.kerberos.service.name"
CLIENT_ID = "sasl.oauthbearer.client.credentials.client.id"
CLIENT_SECRET = "sasl.oauthbearer.client.credentials.client.secret"
SCOPE = "sasl.oauthbearer.scope"
URLENCODE = "sasl.oauthbearer.header.urlencode"
# settings that name a Java class which obtains tokens, and the classes whose work we do ourselves
TOKEN_CLASSES = {
    "sasl.login.callback.handler.class": ("OAuthBearerLoginCallbackHandler",),
    "sasl.oauthbearer.jwt.retriever.class": (
        "DefaultJwtRetriever",
        "ClientCredentialsJwtRetriever",
        "FileJwtRetriever",
    ),
}
KNOWN_SETTINGS = (
    "config.providers",
    "security.protocol",
    "sasl.mechanism",
    JAAS,
    "ssl.key.password",
    "ssl.endpoint.identification.algorithm",
    TOKEN_URL,
    SERVICE,
    CLIENT_ID,
    CLIENT_SECRET,
    SCOPE,
    URLENCODE,
    *(f"ssl.truststore.{name}" for name in ("type", "location", "certificates")),
    *(f"ssl.keystore.{name}" for name in ("type", "location", "key", "certificate.chain")),
)
# These have no effect here, but show that a file without security settings is meant for a client.
PLAINTEXT_CLIENT_SETTINGS = {"bootstrap.servers", "client.id", "request.timeout.ms"}
BROKER_SETTINGS = {"listeners", "log.dirs", "process.roles", "broker.id", "node.id"}
# each store, and its setting that can have the certificates inline
STORES = {"ssl.truststore": "certificates", "ssl.keystore": "certificate.chain"}
PROTOCOLS = ("PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL")
SCRAM = "org.apache.kafka.common.security.scram.ScramLoginModule"
MODULES = {  # the login module of each mechanism
    "PLAIN": "org.apache.kafka.common.security.plain.PlainLoginModule",
    "SCRAM-SHA-256": SCRAM,
    "SCRAM-SHA-512": SCRAM,
    OAUTH: "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule",
    KERBEROS: "com.sun.security.auth.module.Krb5LoginModule",
}


class _LoginUnknown(UsageError):
    """An error that follows from a missing sasl.mechanism or sasl.jaas.config."""


def read_client_properties(name: str) -> KafkaAccess:
    """Read a properties file.

    Raises `UsageError` for a file that cannot be read, or a setting that is wrong or not supported.
    """
    properties: Mapping[str, str] = {}
    mistakes: list[str] = []
    try:
        properties = parse_properties(read_text(name))
        mistakes += _mistakes(properties)
        access = _access(Settings(properties), f"{name}: {JAAS}")
        return replace(access, warnings=tuple(f"{name}: {line}" for line in mistakes))
    except UsageError as error:
        if _is_caused_by_librdkafka_names(error, properties):
            raise UsageError(f"{name}: {'; '.join(mistakes)}", code=INVALID) from error
        raise UsageError("; ".join([f"{name}: {error}", *mistakes]), code=error.code) from error


def _is_caused_by_librdkafka_names(error: UsageError, properties: Mapping[str, str]) -> bool:
    """Return whether an error is about a missing mechanism or JAAS line, for which the file has
    librdkafka's names. It would mislead: without sasl.mechanism, it is about Kerberos."""
    names = librdkafka.find_ignored_names(properties)
    return isinstance(error, _LoginUnknown) and any(name.startswith("sasl.") for name in names)


def _access(settings: Settings, login: str) -> KafkaAccess:
    protocol = settings.get("security.protocol", PROTOCOLS[0]).upper()
    if protocol not in PROTOCOLS:
        reason = f"{first_word(protocol)!r} is not one of {', '.join(PROTOCOLS)}"
        raise _invalid("security.protocol", reason)
    tls = _tls(settings) if protocol.endswith("SSL") else None
    if not protocol.startswith("SASL"):
        return KafkaAccess(tls)
    mechanism = settings["sasl.mechanism"].upper() or KERBEROS  # Kafka's default
    if mechanism not in MODULES:
        instead = f"Use one of {', '.join(MODULES)}, or SSL with a client certificate"
        text = f"sasl.mechanism: {first_word(mechanism)} is not supported. {instead}"
        raise UsageError(text, code="command-config-unsupported")
    if mechanism == KERBEROS:
        try:
            return _kerberos(settings, tls, login)
        except UsageError as error:
            if settings["sasl.mechanism"]:
                raise
            raise _LoginUnknown(str(error), code=error.code) from error
    if mechanism == OAUTH:
        return _oauth(settings, tls, login)
    options = _login_options(settings, MODULES[mechanism], ("username", "password"))
    user = Login(login, options["username"], Secret(options["password"]))
    has_token = MODULES[mechanism] == SCRAM and options.get("tokenauth", "").lower() == "true"
    return KafkaAccess(tls, user, mechanism, has_token)


def _oauth(settings: Settings, tls: Tls | None, login: str) -> KafkaAccess:
    """Return the settings to authenticate with tokens from a file or a token server."""
    url = settings[TOKEN_URL]
    credentials = {"clientId": settings[CLIENT_ID], "clientSecret": settings[CLIENT_SECRET]}
    is_file = url.startswith("file:")
    needed = [name for name, value in credentials.items() if not value and not is_file]
    try:
        options = {}
        if settings[JAAS] or needed:
            options = _login_options(settings, MODULES[OAUTH], needed)
        if not url:
            raise _invalid(TOKEN_URL, "missing: client credentials are required to request a token")
    except UsageError:
        # The class matters only here: with an endpoint and credentials, it is not needed.
        _refuse_unsupported_class(settings)
        raise
    options |= {name: value for name, value in credentials.items() if value}
    secret = Secret(options.pop("clientSecret", ""))
    user = Login(login, options.get("clientId", "the token's user"), secret)
    source = TokenSource(
        url,
        scope=settings.get(SCOPE, options.get("scope", "")),
        urlencode=settings[URLENCODE].lower() == "true",
        tls=_token_tls(options) if url.lower().startswith("https:") else None,
    )
    _check_token_source(source)
    return KafkaAccess(tls, user, OAUTH, options=options, token_source=source)


def _refuse_unsupported_class(settings: Settings) -> None:
    for setting, supported in TOKEN_CLASSES.items():
        name = first_word(settings[setting])
        if name and name.rstrip(".").rpartition(".")[2] not in supported:
            raise UsageError(
                f"{setting}: {name} is not supported, because the tool cannot run Java classes. "
                f"Set {TOKEN_URL} to a token file (file:/path) or to an endpoint that takes client "
                "credentials, or use another sasl.mechanism",
                code="command-config-unsupported",
            )


def _token_tls(options: Mapping[str, str]) -> Tls | None:
    """Return the TLS settings for the token endpoint, if the JAAS options name a trust store."""
    settings = Settings(options)
    if not (settings["ssl.truststore.location"] or settings["ssl.truststore.certificates"]):
        return None
    try:
        return _tls(settings)
    except UsageError as error:
        raise UsageError(f"{JAAS}: {error}", code=error.code) from error


def _check_token_source(source: TokenSource) -> None:
    """Refuse a malformed URL, without showing it, or a token file that is too large."""
    if source.file:
        with suppress(OSError):  # another process may be about to write it
            if source.file.is_file():
                read_limited(source.file, TEXT_LIMIT, code=INVALID)
        return
    with suppress(ValueError):  # such as a port that is not a number
        parts = urlsplit(source.url)
        is_one_word = len(source.url.split()) == 1
        if is_one_word and parts.scheme in ("http", "https") and parts.hostname and parts.port != 0:
            return
    raise _invalid(TOKEN_URL, "must be a single URL, such as https://HOST/PATH or file:/PATH")


def _kerberos(settings: Settings, tls: Tls | None, login: str) -> KafkaAccess:
    """Return the settings to authenticate with a keytab, or with a ticket from `kinit`."""
    if settings[JAAS] and "Krb5" not in settings[JAAS]:
        reason = "missing, or does not match sasl.jaas.config: set the user's SASL mechanism"
        raise _invalid("sasl.mechanism", f"{reason}, such as {', '.join(MODULES)}")
    try:
        import gssapi  # type: ignore[import-not-found,unused-ignore]  # noqa: F401
    except (ImportError, OSError) as error:  # or its system library is missing
        raise UsageError(
            f"sasl.mechanism: {KERBEROS} requires the gssapi package: reinstall the tool with its "
            "kerberos extra, '.[kerberos]' (first: apt-get install gcc libkrb5-dev python3-dev, "
            "or dnf install gcc krb5-devel python3-devel)",
            code="sasl-package-missing",
        ) from error
    options = _login_options(settings, MODULES[KERBEROS]) if settings[JAAS] else {}
    service = settings[SERVICE] or options.get("serviceName")
    if not service:
        raise _invalid(SERVICE, "missing: use the same value as the brokers, such as kafka")
    if "=" in service:  # later messages show it
        raise _invalid(SERVICE, f"{first_word(service)!r} is not a service name, such as kafka")
    if "keyTab" in options and "principal" not in options:
        if "ticketCache" not in options or options.get("useKeyTab", "").lower() == "true":
            raise _invalid(JAAS, "keyTab requires a principal")
        del options["keyTab"]  # it was only a fallback for the cache
    user = Login(login, options.get("principal", "the Kerberos ticket"), Secret(""))
    return KafkaAccess(tls, user, KERBEROS, options={**options, "service": service})


def _mistakes(properties: Mapping[str, str]) -> Iterator[str]:
    """Yield a message for each probable mistake that Kafka's tools ignore."""
    if advice := librdkafka.describe_ignored_names(properties, MODULES):
        yield advice
    misspellings = list(_misspellings(properties))
    yield from misspellings
    if "security.protocol" in properties:
        return
    if properties.keys() & BROKER_SETTINGS:
        yield (
            "it looks like a broker's server.properties, so TLS and authentication are off. Pass "
            "a client's properties file, with security.protocol"
        )
    elif properties.keys() & set(KNOWN_SETTINGS):
        yield "without security.protocol, TLS and authentication are off: set it to SASL_SSL or SSL"
    elif not misspellings and not any(map(_is_for_a_client, properties)):
        yield "it has no client setting, so TLS and authentication are off. Is it the right file?"


def _is_for_a_client(setting: str) -> bool:
    return setting in PLAINTEXT_CLIENT_SETTINGS or setting.startswith(("ssl.", "sasl."))


def _misspellings(properties: Mapping[str, str]) -> Iterator[str]:
    for key in properties.keys() - {*KNOWN_SETTINGS, *librdkafka.REPLACEMENTS}:
        if not 10 < len(key) < 70:  # not close to any name that we read
            continue
        near = get_close_matches(
            key.strip().lower().replace("_", "."), KNOWN_SETTINGS, n=1, cutoff=0.9
        )
        if near and near[0] not in properties:
            yield f"Kafka has no setting {key!r}; did you mean {near[0]}?"


def _invalid(setting: str, reason: str) -> UsageError:
    return UsageError(f"{setting}: {reason}", code=INVALID)


def _login_options(settings: Settings, module: str, needed: Sequence[str] = ()) -> dict[str, str]:
    """Return the options in sasl.jaas.config. No error shows a part of this setting: any part may
    be the password."""
    text = settings[JAAS]
    login = parse_jaas(text)
    if (
        login is None
        or login.name.rpartition(".")[2] != module.rpartition(".")[2]
        or not all(login.options.get(name) for name in needed)
    ):
        if causes := settings.suspect_references(JAAS, CLIENT_ID, CLIENT_SECRET):
            raise UsageError("; ".join(causes), code=INVALID)
        values = "".join(f' {name}="{name.upper()}"' for name in needed)
        form = f"`{module} required{values};`"
        if not text:
            raise _LoginUnknown(f"{JAAS}: missing: set it to {form}", code=INVALID)
        raise _invalid(JAAS, f"must have the form {form} with plain spaces and quotes")
    return login.options


def _tls(settings: Settings) -> Tls:
    """Return how to connect with TLS. The stores' files are read again if they change."""
    paths = {
        store: anchored(settings[f"{store}.location"])
        for store, part in STORES.items()
        if not settings[f"{store}.{part}"] and settings[f"{store}.location"]
    }
    return with_renewal(partial(_load_tls, settings, paths), paths.values())


def _load_tls(settings: Settings, paths: Mapping[str, Path]) -> Tls:
    algorithm = settings.get("ssl.endpoint.identification.algorithm", "https").lower()
    if algorithm not in ("", "https"):
        reason = "must be https, or empty to disable host name verification"
        raise _invalid("ssl.endpoint.identification.algorithm", reason)
    parts = ("ssl.keystore.certificate.chain", "ssl.keystore.key")
    missing = [part for part in parts if not settings[part]]
    if len(missing) == 1:
        raise _invalid(missing[0], "missing: set both the certificate and its key")

    def passphrase() -> Secret:
        if not settings["ssl.key.password"]:
            causes = settings.suspect_references("ssl.key.password") or ["set ssl.key.password"]
            raise UsageError(f"the key is encrypted: {causes[0]}", code="tls-file-unusable")
        return Secret(settings["ssl.key.password"])

    trusted = _pem(settings, paths, "ssl.truststore", "certificates")
    return make_tls(
        ("ssl.truststore.location", "ssl.keystore.location"),
        trusted,
        _pem(settings, paths, "ssl.keystore", "certificate.chain", trusted),
        None if missing else _pem(settings, paths, "ssl.keystore", "key"),  # or in the same file
        passphrase,
        check_names=bool(algorithm),
    )


def _pem(
    settings: Settings, paths: Mapping[str, Path], store: str, part: str, trusted: Pem | None = None
) -> Pem | None:
    """Return a part of a store: from the properties themselves, or else from the store's file,
    whose content shows its type."""
    text = settings[f"{store}.{part}"]
    location = settings[f"{store}.location"]
    if text:
        return Pem(f"{store}.{part}", text=_restore_line_breaks(text))
    if not location:
        return None
    shown = location if os.path.exists(os.path.expanduser(location)) else first_word(location)
    where = f"{store}.location {shown}"
    password = settings[f"{store}.password"]
    if settings[f"{store}.type"].upper() == "BCFKS":
        raise UsageError(
            f"{where}: BCFKS stores are not supported. Export the certificates and the key as PEM "
            f"or PKCS12, and set {store}.type accordingly",
            code="command-config-unsupported",
        )
    path = str(paths[store])
    try:
        if store == "ssl.keystore":
            return load_key_store(where, path, password, settings["ssl.key.password"], trusted)
        return load_trust_store(where, path, password)
    except UsageError as error:
        causes = settings.suspect_references(f"{store}.password", "ssl.key.password")
        raise UsageError("; ".join([str(error), *causes]), code=error.code) from error


def _restore_line_breaks(text: str) -> str:
    """Restore the line breaks that PEM text may have lost in a properties file."""

    def block(match: re.Match[str]) -> str:
        lines = re.findall(".{1,64}", "".join(match[2].split()))
        return "\n".join([match[1], *lines, match[3], ""])

    # BEGIN must start its line. The lookbehind keeps the search linear in a run of spaces.
    return re.sub(r"(?<!\s)\s*(-----BEGIN [^-]+-----)([^-]+)(-----END [^-]+-----)", block, text)
