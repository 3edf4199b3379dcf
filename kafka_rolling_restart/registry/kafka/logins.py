"""SASL authentication to Kafka, with the mechanisms of kafka-python."""

import re
from collections.abc import Mapping
from typing import Any

from kafka.net.sasl import get_sasl_mechanism
from kafka.net.sasl.gssapi import SaslMechanismGSSAPI
from kafka.net.sasl.oauth import AbstractTokenProvider

from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.settings.access import KERBEROS, KafkaAccess

EXTENSION = "extension_"  # the prefix of JAAS options that are sent along with a token


class SessionError(Exception):
    """Why a node could not be asked. ``refused``: nothing listens at its address. ``advice``: what
    to do, if the node's answer shows that."""

    def __init__(self, reason: str, *, refused: bool = False, advice: str = "") -> None:
        super().__init__(reason)
        self.refused = refused
        self.advice = advice


class NoCredentials(SessionError):
    """The token endpoint, the token file or Kerberos provided nothing to authenticate with. The
    node is not at fault."""


class CredentialsRejected(NoCredentials):
    """The token endpoint rejected the client. Retrying will not help."""


class Logins:
    """Starts the SASL exchanges of one client. Threads may share it."""

    def __init__(self, access: KafkaAccess, clock: Clock | None = None) -> None:
        self.access = access
        self._tokens = _TokenProvider(access, clock or Clock()) if access.token_source else None

    def begin(self, host: str) -> Any:
        """Return a new SASL exchange with this host. Raises `SessionError`."""
        access = self.access
        assert access.login is not None
        if access.sasl_mechanism == KERBEROS:
            return _Kerberos(access, host)
        user = access.login.user
        if access.sasl_mechanism != "PLAIN":
            # RFC 5802; the library does not escape these two
            user = user.replace("=", "=3D").replace(",", "=2C")
        sasl = get_sasl_mechanism(access.sasl_mechanism)(
            sasl_mechanism=access.sasl_mechanism,
            sasl_plain_username=user,
            sasl_plain_password=access.login.password.reveal(),
            sasl_oauth_token_provider=self._tokens,
        )
        if access.has_token:  # the library has no extensions: this one follows the nonce (KIP-48)
            client = sasl._scram_client
            extension = b",tokenauth=true"
            first_message = client.first_message() + extension
            client.auth_message += extension
            client.first_message = lambda: first_message
        return sasl


def check_proof(sasl: Any, proof: bytes) -> None:
    """Check the broker's part of the login. Raises `SessionError` if it proves nothing."""
    match = re.search(rb"(?:^|,)i=(\d{1,10})", proof)
    # 4096 is Kafka's own minimum for SCRAM. With fewer iterations, a server that pretends to be a
    # broker could easily guess the password.
    if match and (count := int(match[1])) < 4096:
        raise SessionError(
            f"the server requested SCRAM authentication with {count} iterations, which is unsafe"
        )
    try:
        sasl.receive(proof)
    except Exception as error:  # each mechanism raises its own
        raise SessionError(
            "the server failed SASL verification: it does not know the password, or is not Kafka"
        ) from error


class _TokenProvider(AbstractTokenProvider):  # type: ignore[misc,unused-ignore]
    """Hands OAuth tokens and SASL extensions to the library."""

    def __init__(self, access: KafkaAccess, clock: Clock) -> None:
        # imported here, because requests is slow to import and few runs need it
        from kafka_rolling_restart.registry.kafka.tokens import Tokens

        assert access.token_source is not None and access.login is not None
        self._access = access
        self._tokens = Tokens(access.token_source, access.login, clock)

    def token(self) -> str:
        from kafka_rolling_restart.registry.kafka.tokens import TokenError

        try:
            return self._tokens.current()
        except TokenError as error:
            if error.is_permanent:
                raise CredentialsRejected(str(error)) from error
            advice = "Check sasl.oauthbearer.token.endpoint.url, and that its source is available"
            raise NoCredentials(str(error), advice=advice) from error

    def extensions(self) -> dict[str, str]:
        options = self._access.options.items()
        return {
            name.removeprefix(EXTENSION): text
            for name, text in options
            if name.startswith(EXTENSION)
        }


class _Kerberos(SaslMechanismGSSAPI):  # type: ignore[misc,unused-ignore]
    """The library's mechanism, extended to use the keytab or ticket cache of the JAAS options."""

    def __init__(self, access: KafkaAccess, host: str) -> None:
        import gssapi  # type: ignore[import-not-found,unused-ignore]

        assert access.login is not None
        self._is_done = self._is_authenticated = False
        self.auth_id = f"{access.options['service']}@{host}"
        failures = []
        for store in _credential_stores(access.options):
            try:
                self._begin(gssapi, access.login.user, store)
                return
            except gssapi.exceptions.GSSError as error:
                failures.append(error)
            except NotImplementedError as error:  # as with the GSSAPI that comes with macOS
                text = "this machine's GSSAPI library cannot use a keyTab or a ticketCache"
                advice = "Get a ticket with `kinit`, and remove both from sasl.jaas.config"
                raise NoCredentials(text, advice=advice) from error
        reasons = "; with the keytab: ".join(map(str, failures))
        text = f"Kerberos authentication to {self.auth_id} failed: {reasons}"
        advice = "Check the ticket (klist) or the keytab, and that the KDC is reachable"
        raise NoCredentials(text, advice=advice) from failures[-1]

    def _begin(self, gssapi: Any, principal: str, store: dict[str, str]) -> None:
        """Get a ticket for the broker. Raises `GSSError`."""
        credentials = None
        if "client_keytab" in store:
            name = gssapi.Name(principal, gssapi.NameType.kerberos_principal)
            credentials = gssapi.Credentials(name=name, usage="initiate", store=store)
        elif store:
            credentials = gssapi.Credentials(usage="initiate", store=store)
        server = gssapi.Name(self.auth_id, gssapi.NameType.hostbased_service)
        self._client_ctx = gssapi.SecurityContext(
            name=server.canonicalize(gssapi.MechType.kerberos),
            creds=credentials,
            usage="initiate",
        )
        self._next_token = self._client_ctx.step(None)


def _credential_stores(options: Mapping[str, str]) -> list[dict[str, str]]:
    """Return GSSAPI's credential stores in the order to try them. An empty one is the default.

    Without useKeyTab=true, Java ignores the keytab. We still use it if the cache does not work.
    """
    keytab, cache = options.get("keyTab"), options.get("ticketCache")
    if not keytab:
        return [{"ccache": cache} if cache else {}]
    from_keytab = {"client_keytab": keytab, "ccache": "MEMORY:kafka-rolling-restart"}
    if cache and options.get("useKeyTab", "").lower() != "true":
        return [{"ccache": cache}, from_keytab]
    return [from_keytab]
