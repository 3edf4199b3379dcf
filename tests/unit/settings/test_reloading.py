"""The stores of --command-config are read again when they are renewed."""

import os
from pathlib import Path

import pytest

from kafka_rolling_restart.cli.client_properties import read_client_properties
from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.reloading import Reloading
from tests.support.samples.certificates import CertificateAuthority, as_pkcs12

STORES = Path(__file__).parents[2] / "support/samples/stores"
PASSWORD = "hunter2"  # of the sample stores


def read_tls(*lines):
    Path("client.properties").write_text("\n".join(["security.protocol=SSL", *lines]))
    return read_client_properties("client.properties").tls


@pytest.mark.parametrize("kind", ["PEM", "PKCS12", "JKS"])
def test_renewed_key_store_is_used_once_it_is_complete(tmp_path, monkeypatch, kind):
    monkeypatch.chdir(tmp_path)
    ca = CertificateAuthority(tmp_path)
    store = ca.issue("old", days=1)
    new = ca.issue("new", days=2)
    renewed = {
        "PEM": new.read_bytes(),
        "PKCS12": as_pkcs12(new, PASSWORD),
        "JKS": (STORES / "one_password.jks").read_bytes(),
    }[kind]
    tls = read_tls("ssl.keystore.location=old.pem", f"ssl.keystore.password={PASSWORD}")
    monkeypatch.chdir("/")  # as a task may

    for half_written in (b"", renewed[: len(renewed) // 2]):
        store.write_bytes(half_written)
        assert tls.current().context is tls.context
    store.unlink()
    assert tls.current().context is tls.context

    store.write_bytes(renewed)
    assert tls.current().certificate.expires_at != tls.certificate.expires_at


def test_renewed_trust_store_is_used(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    old, new = (CertificateAuthority(tmp_path, name).file for name in ("old", "new"))
    tls = read_tls(f"ssl.truststore.location={old}")

    old.write_bytes(old.read_bytes() + new.read_bytes())

    assert len(tls.current().context.get_ca_certs()) == 2


def test_file_is_read_only_after_a_change_or_a_failure(tmp_path):
    file = tmp_path / "store"
    file.write_text("a")
    results = ["first", UsageError(), "second"]

    def load():
        result = results.pop(0)
        if isinstance(result, UsageError):
            raise result
        return result

    value = Reloading(load, [file])
    assert value.current() == "first"
    file.write_text("bb")

    assert [value.current() for _ in range(3)] == ["first", "second", "second"]


def test_pipe_is_read_only_once(tmp_path):
    pipe = tmp_path / "pipe"
    os.mkfifo(pipe)
    value = Reloading(["only"].pop, [pipe])
    pipe.unlink()
    os.mkfifo(pipe)

    assert value.current() == "only"
