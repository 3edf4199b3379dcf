"""OAuth 2 access tokens for SASL/OAUTHBEARER: fetched from a token endpoint or read from a file,
cached, and renewed before they expire."""

import json
from base64 import b64encode
from threading import Lock
from typing import Any
from urllib.parse import quote_plus, urljoin, urlsplit

import requests
from requests.adapters import HTTPAdapter
from requests.auth import HTTPBasicAuth
from requests.utils import get_environ_proxies, select_proxy

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.access import Login, TokenSource
from kafka_rolling_restart.settings.paths import TEXT_LIMIT, read_limited
from kafka_rolling_restart.settings.tls import Tls
from kafka_rolling_restart.text import excerpt

TIMEOUT_S = 10.0
RENEWAL_TIMEOUT_S = 2.0  # while the old token is valid, because a request to Kafka is waiting
PAUSE_S = 8.0  # after a failure; otherwise every waiting thread would try in turn
BACKOFF_S = (0.1, 0.2)  # before each retry after an HTTP 5xx
# HTTP statuses with which an endpoint rejects the client, its secret or its scope
REJECTED = (400, 401, 403)


class TokenError(Exception):
    """Why there is no token. The message contains no secret. ``is_permanent``: the endpoint has
    rejected the request, so retrying will not help."""

    def __init__(self, reason: str, *, is_permanent: bool = False) -> None:
        super().__init__(reason)
        self.is_permanent = is_permanent


class Tokens:
    """The token of one client. Threads may share it."""

    def __init__(self, source: TokenSource, login: Login, clock: Clock) -> None:
        self._source = source
        self._login = login
        self._clock = clock
        self._lock = Lock()
        self._token = ""
        self._renew_at = self._expires_at = float("-inf")
        self._problem = ""  # why the last renewal failed
        self._is_problem_permanent = False

    def current(self) -> str:
        """Return a token. Raises `TokenError` if none is valid and none can be obtained."""
        if not self._lock.acquire(blocking=not self._is_valid()):
            return self._token  # another thread may be renewing it
        try:
            if self._clock.now() >= self._renew_at:
                self._renew()
            if self._problem and not self._is_valid():
                raise TokenError(self._problem, is_permanent=self._is_problem_permanent)
            return self._token
        finally:
            self._lock.release()

    def _is_valid(self) -> bool:
        return self._clock.now() < self._expires_at

    def _renew(self) -> None:
        started = self._clock.now()
        try:
            self._token, lifetime = self._read() if self._source.file else self._fetch()
        except (TokenError, UsageError, OSError, ValueError) as error:
            origin = str(self._source)
            if not self._source.file and (proxy := _proxy_for(self._source.url)):
                origin += f" through the proxy {proxy} (see http_proxy, https_proxy and no_proxy)"
            self._problem = f"failed to get an OAuth token from {origin}: {self._explain(error)}"
            self._is_problem_permanent = isinstance(error, TokenError) and error.is_permanent
            self._renew_at = self._clock.now() + PAUSE_S
        else:
            self._problem = ""
            self._renew_at = started + 0.8 * lifetime
            self._expires_at = started + lifetime

    def _read(self) -> tuple[str, float]:
        """Return the token in the file, with no lifetime, so that it is read for each login."""
        assert self._source.file is not None
        data = read_limited(self._source.file, TEXT_LIMIT, code="command-config-invalid")
        if not data.strip():
            raise TokenError("the file is empty")
        return data.decode().strip(), 0.0

    def _fetch(self) -> tuple[str, float]:
        """Return a token from the endpoint, and its lifetime in seconds."""
        status, content = self._post()
        for pause in BACKOFF_S:
            if status >= 500:
                self._clock.sleep(pause)
                status, content = self._post()
        if status >= 400 or not content.get("access_token"):
            details = [
                str(content[key]) for key in ("error", "error_description") if key in content
            ]
            if status < 400 and not details:
                details = ["the response has no access_token"]
            reason = ": ".join([f"HTTP {status}", *details])
            raise TokenError(reason, is_permanent=status in REJECTED)
        return str(content["access_token"]), float(str(content.get("expires_in") or 0))

    def _post(self) -> tuple[int, dict[str, Any]]:
        """Return the HTTP status and the JSON object of the response, empty if there is none."""
        source = self._source
        form = {"grant_type": "client_credentials"}
        if source.scope:  # Keycloak rejects an empty one
            form["scope"] = source.scope
        with requests.Session() as session:
            if source.tls:
                session.mount("https://", _TlsAdapter(source.tls))
            response = session.post(
                source.url,
                form,
                auth=HTTPBasicAuth(*self._credentials()),
                timeout=RENEWAL_TIMEOUT_S if self._is_valid() else TIMEOUT_S,
                hooks={"response": _refuse_downgrade},
                stream=True,
            )
            with response:
                return response.status_code, _json_object(response)

    def _credentials(self) -> tuple[bytes, bytes]:
        """Return the client ID and the secret as they are sent."""
        return self._encode(self._login.user), self._encode(self._login.password.reveal())

    def _secrets(self) -> tuple[str, str]:
        """Return the secret, and the value of the Basic header: a server may quote the request."""
        header = b64encode(b":".join(self._credentials())).decode().rstrip("=")
        return self._login.password.reveal(), header

    def _encode(self, credential: str) -> bytes:
        data = credential.encode("utf-8", "surrogateescape")
        return quote_plus(data).encode() if self._source.urlencode else data

    def _explain(self, error: BaseException) -> str:
        """Return the root cause. The errors that wrap it quote the URL, which may hold a secret."""
        while type(error).__module__.startswith(("requests", "urllib3")):
            cause = error.__cause__ or error.__context__
            if cause is None:
                return type(error).__name__
            error = cause
        reason = getattr(error, "strerror", None) or str(error)
        reason = excerpt(reason, secrets=self._secrets())
        if "CERTIFICATE_VERIFY_FAILED" in reason:
            reason += ". Check ssl.truststore.location in sasl.jaas.config"
        return reason


def _proxy_for(url: str) -> str:
    """Return the proxy that the environment sets for a URL, without its credentials, or ""."""
    proxy = select_proxy(url, get_environ_proxies(url)) or ""
    return excerpt(proxy.rpartition("@")[2])


def _json_object(response: requests.Response) -> dict[str, Any]:
    body = bytearray()
    for chunk in response.iter_content(2**16):
        body += chunk
        if len(body) > TEXT_LIMIT:
            raise TokenError("the response exceeds the 1 MiB limit")
    try:
        content = json.loads(body)
    except ValueError:
        return {}
    return content if isinstance(content, dict) else {}


def _refuse_downgrade(response: requests.Response, **_options: Any) -> None:
    if response.is_redirect and urlsplit(response.url).scheme == "https":
        target = urljoin(response.url, response.headers["Location"])
        if urlsplit(target).scheme != "https":
            response.close()
            raise TokenError("it redirects from https to http, which would expose the token")


class _TlsAdapter(HTTPAdapter):
    """Connects with our TLS context, and trusts only its CAs."""

    def __init__(self, tls: Tls) -> None:
        super().__init__()
        self._context = tls.current().context

    def cert_verify(self, conn: Any, *_args: Any, **_options: Any) -> None:
        conn.conn_kw["ssl_context"] = self._context
        conn.ca_certs = conn.ca_cert_dir = None
        if not self._context.check_hostname:
            conn.assert_hostname = False
