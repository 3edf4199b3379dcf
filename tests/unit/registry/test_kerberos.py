"""The choice between a ticket cache and a keytab, from the properties file to the first token."""

import sys
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.registry.kafka.logins import Logins, SessionError

KEYTAB_OPTIONS = 'principal="alice" keyTab="valid.keytab"'


class GssError(Exception):
    pass


def credentials(usage: str, store: dict[str, str], name: object = None) -> str:
    source = store.get("client_keytab") or store["ccache"]
    if source.startswith("missing"):
        raise GssError(source)
    return source


def security_context(name: str, creds: str, usage: str) -> Any:
    """Return a context whose token is the name of the file that it authenticates with."""

    def step(_token: None) -> str:
        if creds.startswith("expired"):
            raise GssError(creds)
        return creds

    return SimpleNamespace(step=step)


@pytest.fixture(autouse=True)
def fake_gssapi(monkeypatch: pytest.MonkeyPatch) -> None:
    gssapi = SimpleNamespace(
        NameType=SimpleNamespace(kerberos_principal=1, hostbased_service=2),
        MechType=SimpleNamespace(kerberos=1),
        Name=lambda text, _kind: SimpleNamespace(canonicalize=lambda _mechanism: text),
        Credentials=credentials,
        SecurityContext=security_context,
        exceptions=SimpleNamespace(GSSError=GssError),
    )
    monkeypatch.setitem(sys.modules, "gssapi", gssapi)


def credentials_file_used(directory: Path, options: str) -> str:
    path = directory / "client.properties"
    path.write_text(
        "security.protocol=SASL_PLAINTEXT\nsasl.kerberos.service.name=kafka\n"
        f"sasl.jaas.config=com.sun.security.auth.module.Krb5LoginModule required {options};\n"
    )
    return str(Logins(read_client_properties(str(path))).begin("127.0.0.1").auth_bytes())


@pytest.mark.parametrize(
    ("options", "expected_file"),
    [
        (f'{KEYTAB_OPTIONS} ticketCache="valid.cache"', "valid.cache"),
        (f'{KEYTAB_OPTIONS} ticketCache="missing.cache"', "valid.keytab"),
        (f'{KEYTAB_OPTIONS} ticketCache="expired.cache"', "valid.keytab"),
        (f'{KEYTAB_OPTIONS} ticketCache="valid.cache" useKeyTab=true', "valid.keytab"),
        ('keyTab="valid.keytab" ticketCache="valid.cache"', "valid.cache"),
    ],
)
def test_keytab_is_used_if_the_ticket_cache_is_unusable(
    tmp_path: Path, options: str, expected_file: str
) -> None:
    """The tool normally tries the ticket cache first and the keytab second. With useKeyTab=true, it
    prefers the keytab.

    KEYTAB_OPTIONS sets a principal and the keytab valid.keytab. The fake gssapi library rejects
    files named "missing" or "expired"."""
    assert credentials_file_used(tmp_path, options) == expected_file


def test_error_lists_both_the_ticket_cache_and_the_keytab_failure(tmp_path: Path) -> None:
    with pytest.raises(SessionError, match="expired.cache.*missing.keytab"):
        credentials_file_used(
            tmp_path, 'principal="a" keyTab="missing.keytab" ticketCache="expired.cache"'
        )


def test_library_without_credential_stores_raises_a_session_error(tmp_path, monkeypatch):
    def raise_unsupported(**_arguments):
        raise NotImplementedError("no support for credential stores")

    monkeypatch.setattr(sys.modules["gssapi"], "Credentials", raise_unsupported)
    with pytest.raises(SessionError, match="keyTab"):
        credentials_file_used(tmp_path, KEYTAB_OPTIONS)
