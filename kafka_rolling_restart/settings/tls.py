"""Load TLS certificates and keys before the first connection and when their files change, and
explain TLS errors."""

import re
import socket
import ssl
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field, replace
from datetime import datetime, timezone
from functools import cache, partial
from pathlib import Path
from typing import Any

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.local_system import private_path
from kafka_rolling_restart.model.credentials import ClientCertificate
from kafka_rolling_restart.settings.paths import STORE_LIMIT, anchored, expanded, read_limited
from kafka_rolling_restart.settings.reloading import Reloading
from kafka_rolling_restart.settings.secret import KEY_PASSPHRASE, Secret, Secrets
from kafka_rolling_restart.text import decoded, shorten, utc_text

UNUSABLE = "tls-file-unusable"
PEM_LIB = "PEM_LIB"  # OpenSSL's reason if a file has nothing that it can read
SERVER_EXPIRED = "its certificate or an intermediate CA certificate has expired"
NO_CERT = re.compile("(?i)certificate[_ ]required|bad[_ ]certificate")
HUNG_UP = re.compile(
    r"EOF occurred|\(EOF\)|handshake failure|reset by peer|without response|Broken pipe|"
    "connection broken"
)
# Java's alert for an expired client certificate is "certificate unknown".
CERT_REJECTED = re.compile("alert (certificate|handshake failure)")
EXPIRED = "certificate has expired"
MEANINGS = {  # OpenSSL's errors, and what they mean; the first match counts
    "mismatch|is not valid for": "its certificate does not match the host name ({error})",
    EXPIRED: "{expired}",
    "certificate is not yet valid": "its certificate is not valid yet: is the clock correct?",
    "self.signed certificate|unable to get local issuer": "its certificate is signed by an unknown "
    "CA: specify that CA with {ca}",
    "certificate verify failed": "its certificate cannot be trusted ({error})",
    "alert unknown ca": "the server does not trust the client certificate's CA ({cert})",
    "alert certificate expired": "the client certificate ({cert}) has expired",
    "alert certificate": "the server rejected the client certificate ({cert})",
    "WRONG_VERSION_NUMBER|record layer failure": "TLS is not enabled on this port",
    # older servers send this if a certificate is missing, or if no cipher fits
    "alert handshake failure": "the server refused the TLS connection ({error}). "
    "Probably {cert_hint}",
}


@dataclass(frozen=True)
class Tls:
    """How to connect with TLS."""

    context: ssl.SSLContext = field(repr=False)
    ca: str  # the name of the setting for the trusted CAs, for messages
    cert: str  # the name of the setting for the client certificate, for messages
    has_cert: bool = False  # a client certificate was given
    has_ca: bool = False  # CAs were given, which replace the system's
    certificate: ClientCertificate | None = None
    # provides newer values of the fields above, see `with_renewal`
    renewal: "Reloading[Tls] | None" = field(default=None, repr=False, compare=False)

    def current(self) -> "Tls":
        """Return how to make a new connection: the files may have been renewed."""
        return self.renewal.current() if self.renewal else self

    def wrap(self, connection: socket.socket, host: str) -> ssl.SSLSocket:
        """Do the handshake with a host. The trailing dot of an absolute name is left out, because
        it is invalid in SNI and in certificates. Raises `OSError`."""
        return self.current().context.wrap_socket(
            connection, server_hostname=host.removesuffix(".")
        )

    def explain(self, error: str) -> str:
        """Return an error of TLS in plain words, any other text unchanged."""
        tls = self.renewal.last if self.renewal else self
        text = tls._in_plain_words(error)
        is_refusal = any(pattern.search(error) for pattern in (NO_CERT, CERT_REJECTED, HUNG_UP))
        certificate = tls.certificate
        if is_refusal and certificate and certificate.expires_at <= datetime.now(timezone.utc):
            expiry = f"That certificate expired on {utc_text(certificate.expires_at)}"
            if self.renewal and self.renewal.problem:
                expiry += f", and the changed files cannot be used: {self.renewal.problem}"
            else:
                expiry += ": renew it"
            return f"{text} {expiry}" if text.endswith("?") else f"{text}. {expiry}"
        return text

    def _in_plain_words(self, error: str) -> str:
        cert_hint = f"it requires a client certificate: specify {self.cert}"
        if self.has_cert:
            cert_hint = f"the server rejected the client certificate ({self.cert})"
        if NO_CERT.search(error):
            return cert_hint
        # without its code and its place in the source
        plain = error.rpartition("failed: ")[2].rpartition("] ")[2].partition(" (_ssl")[0]
        for pattern, meaning in MEANINGS.items():
            if re.search(pattern, error):
                return meaning.format(
                    error=plain,
                    ca=self.ca,
                    cert=self.cert,
                    cert_hint=cert_hint,
                    expired=self._expired_ca() or SERVER_EXPIRED,
                )
        if HUNG_UP.search(error):
            action = "reject the" if self.has_cert else "require a"
            certificate = f"client certificate ({self.cert})"
            return f"{error}: is TLS enabled on this port, and does it {action} {certificate}?"
        return error

    def is_server_expired(self, error: str) -> bool:
        """Return whether an error says that a certificate from the server has expired."""
        return EXPIRED in error and not self.current()._expired_ca()

    def _expired_ca(self) -> str:
        """Return which of our CAs has expired, if any. OpenSSL's error is the same for each
        certificate of a chain."""
        trusted: list[Any] = self.context.get_ca_certs() if self.has_ca else []
        for ca in trusted:
            if ssl.cert_time_to_seconds(ca["notAfter"]) < time.time():
                name = shorten(", ".join(value for part in ca["subject"] for _, value in part))
                return (
                    f"the CA certificate '{name}' in {self.ca} expired on {ca['notAfter']}: "
                    "replace it. If the server uses another CA, its own certificate has expired"
                )
        return ""


@dataclass(frozen=True)
class Pem:
    """Certificates or a key in PEM format, in a file or as text."""

    where: str  # its name in messages
    file: str = ""  # if empty, `text` is used
    text: str = field(default="", repr=False)
    choice: str = ""  # which key this is, if its store has several


def read_file(where: str, name: str) -> bytes:
    """Return the content of a PEM file or a store. Raises `UsageError`."""
    try:
        return read_limited(expanded(name), STORE_LIMIT, code=UNUSABLE, where=where)
    except OSError as error:
        problem = f"{where}: {error.strerror}. Use a file that this user can read"
        raise UsageError(problem, code=UNUSABLE) from error


def with_renewal(load: Callable[[], Tls], files: Iterable[Path]) -> Tls:
    """Return what ``load`` returns. New connections call it again once one of its ``files`` has
    changed. Raises `UsageError`."""
    renewal = Reloading(load, files)
    return replace(renewal.last, renewal=renewal)


def load_tls(
    option: str,
    ca: str | None,
    cert: str | None,
    key: str | None,
    secrets: Secrets | None = None,
) -> Tls:
    """Read the files of ``option``-ca, -cert and -key (the certificate's file may hold the key).

    The passphrase of an encrypted key comes from ``secrets``. For the rest, see `make_tls`.
    """

    given = {"ca": ca, "cert": cert, "key": key}
    paths = {name: anchored(file) for name, file in given.items() if file}
    has_loaded = False

    def pem(name: str) -> Pem | None:
        if given[name] is None:
            return None
        return Pem(f"{option}-{name} {given[name]}", str(paths.get(name, "")))

    @cache
    def passphrase() -> Secret:
        if has_loaded:  # no prompt in the middle of a run
            raise UsageError("the renewed key needs a passphrase", code=UNUSABLE)
        name = f"{option.strip('-').upper()}_{KEY_PASSPHRASE}"
        prompt = f"passphrase of the key in {key or cert} ({option}-key)"
        return (secrets or Secrets({}, None)).need(name, prompt)

    names = f"{option}-ca", f"{option}-cert"
    load = partial(
        make_tls,
        names,
        cas=pem("ca"),
        certificate=pem("cert"),
        key=pem("key"),
        passphrase=passphrase,
    )
    tls = with_renewal(load, paths.values())
    has_loaded = True
    return tls


def make_tls(
    names: tuple[str, str],
    cas: Pem | None,
    certificate: Pem | None,
    key: Pem | None,
    passphrase: Callable[[], Secret],
    check_names: bool = True,
) -> Tls:
    """Return how to connect with TLS 1.2 or later. ``names`` are the names of the settings for the
    CAs and for the certificate.

    Without ``cas``, the system's CAs are trusted. Without a ``key``, it must be in the file of the
    ``certificate``; ``passphrase`` is called if it is encrypted. Raises `UsageError` for files that
    cannot be used.
    """
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    context.check_hostname = check_names
    if cas is None:
        context.load_default_certs()
    else:
        context.verify_flags |= ssl.VERIFY_X509_PARTIAL_CHAIN  # the issuer is enough, as in Java
        try:
            with _as_file(cas) as path:
                context.load_verify_locations(path)
        except (ssl.SSLError, OSError) as error:
            problem = f"{cas.where}: it contains no certificate in PEM format"
            raise UsageError(problem, code=UNUSABLE) from error
    ca, cert = names
    tls = Tls(context, ca, cert, has_ca=cas is not None)
    if certificate is None:
        return tls
    if certificate.choice:
        cert += f": {certificate.choice}"
    text = _text_of(certificate)  # only once, because the file may be a pipe
    _load_certificate(context, Pem(certificate.where, text=text), key, passphrase)
    described = _describe_certificate(f"the client certificate ({certificate.where})", text)
    return replace(tls, cert=cert, has_cert=True, certificate=described)


def _describe_certificate(name: str, pem: str) -> ClientCertificate | None:
    """Return None for a certificate that OpenSSL accepts, but the stricter library does not."""
    from cryptography import x509  # imported late, so that --help starts quickly

    with suppress(ValueError, x509.InvalidVersion):
        certificate = x509.load_pem_x509_certificate(pem.encode("utf-8", "replace"))
        return ClientCertificate(name, certificate.not_valid_after_utc)
    return None


def _load_certificate(
    context: ssl.SSLContext, certificate: Pem, key: Pem | None, passphrase: Callable[[], Secret]
) -> None:
    passphrases: list[Secret] = []

    def reveal() -> str:
        passphrases.append(passphrase())
        return passphrases[0].reveal()

    try:
        with _as_file(certificate) as path, _as_file(key) as key_path:
            context.load_cert_chain(path, key_path or None, password=reveal)
    except (ssl.SSLError, OSError, ValueError) as error:
        problem = "no certificate with its key in PEM format"
        reason = getattr(error, "reason", None) or PEM_LIB
        if reason != PEM_LIB:  # the file was read, such as with KEY_VALUES_MISMATCH
            problem = (
                f"the certificate and its key cannot be used: {reason.replace('_', ' ').lower()}"
            )
        elif passphrases:
            problem = "the passphrase does not decrypt the key"
        elif key is None:
            problem += " (is the key in another file?)"
        where = certificate.where if key is None else f"{certificate.where} and {key.where}"
        raise UsageError(f"{where}: {problem}", code=UNUSABLE) from error


@contextmanager
def _as_file(pem: Pem | None) -> Iterator[str]:
    """Yield the path of a private, temporary copy, or "" for None. OpenSSL reads keys only from
    files, and opens them more than once, which does not work with a pipe."""
    if pem is None:
        yield ""
        return
    with private_path(_text_of(pem).encode("utf-8", "replace")) as path:
        yield path


def _text_of(pem: Pem) -> str:
    return decoded(read_file(pem.where, pem.file)) if pem.file else pem.text
