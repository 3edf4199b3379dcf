"""Which edits of a file lose the requirement of client certificates."""

import pytest

from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.protections import find_lost_protections

GENERAL = "ssl.client.auth"
OWN = "listener.name.client.ssl.client.auth"


def listener(protocol, name="CLIENT", port=9093):
    return {
        "listeners": f"{name}://:{port}",
        "listener.security.protocol.map": f"{name}:{protocol}",
    }


SSL = listener("SSL")
SASL_SSL = listener("SASL_SSL")
RENAMED = listener("SSL", "EXTERNAL")
INHERITED = "listener.name.external.ssl.client.auth"
BOTH = {
    "listeners": "CLIENT://127.0.0.1:9093,EXTERNAL://[::1]:9093",
    "listener.security.protocol.map": "CLIENT:SSL,EXTERNAL:SSL",
}


@pytest.mark.parametrize(
    ("running", "file", "lost"),
    [
        (SSL | {GENERAL: "required"}, SSL, [GENERAL]),
        (SSL | {OWN: "required"}, SSL, [OWN]),
        (SSL | {OWN: "required", GENERAL: "required"}, SSL, [OWN, GENERAL]),
        (SSL | {OWN: "required", GENERAL: "none"}, SSL, [OWN]),
        (SSL | {OWN: "required", GENERAL: "none"}, SSL | {GENERAL: "none"}, [OWN]),
        (SSL | {OWN: "required"}, SSL | {GENERAL: "required"}, []),
        (SSL | {GENERAL: "requested"}, SSL, []),
        # the listener's own line replaces it
        (SSL | {GENERAL: "required"}, SSL | {OWN: "required"}, []),
        (SSL | {GENERAL: "required"}, SSL | {OWN: "none"}, []),
        (SSL | {GENERAL: "required", OWN: "none"}, SSL | {OWN: "none"}, []),
        (SSL | {GENERAL: "required", OWN.replace("client", "old", 1): "required"}, SSL, [GENERAL]),
        # the listener is removed, or no longer uses TLS
        (SSL | {GENERAL: "required"}, {"listeners": "PLAINTEXT://:9092"}, []),
        (SSL | {OWN: "required"}, {"listeners": "SSL://:9094"}, []),
        (SSL | {OWN: "required"}, listener("SASL_PLAINTEXT"), []),
        (listener("PLAINTEXT") | {GENERAL: "required"}, SSL, []),  # it never required them
        # Kafka ignores the general line for SASL_SSL
        (SASL_SSL | {GENERAL: "required"}, SASL_SSL, []),
        (SSL | {GENERAL: "required"}, SASL_SSL, []),
        (SASL_SSL | {OWN: "required"}, SASL_SSL | {GENERAL: "required"}, [OWN]),
        # the listener is renamed
        (SSL | {OWN: "required"}, RENAMED, [INHERITED]),
        (SSL | {OWN: "required"}, RENAMED | {OWN: "required"}, [INHERITED]),
        (SASL_SSL | {OWN: "required"}, listener("SASL_SSL", "EXTERNAL"), [INHERITED]),
        (SSL | {GENERAL: "required"}, RENAMED, [GENERAL]),
        (SSL | {GENERAL: "required"}, RENAMED | {GENERAL: "none"}, []),
        (SSL | {GENERAL: "required"}, RENAMED | {INHERITED: "none"}, []),
        (SSL | {OWN: "required"}, RENAMED | {INHERITED: "required"}, []),
        (SSL | {OWN: "required"}, RENAMED | {INHERITED: "none"}, []),
        (SSL | {OWN: "required"}, RENAMED | {GENERAL: "required"}, []),
        (SSL | {OWN: "requested"}, RENAMED, []),
        (SSL | {OWN: "required"}, listener("SASL_PLAINTEXT", "EXTERNAL"), []),
        (SSL | {OWN: "required"}, RENAMED | {GENERAL: "none"}, [INHERITED]),
        (SASL_SSL | {OWN: "required"}, RENAMED, [INHERITED]),
        # the other name is another listener
        (SSL | {OWN: "required"}, listener("SASL_SSL", "EXTERNAL"), []),
        (SSL | {OWN: "required"}, listener("SSL", "EXTERNAL", port=9094), []),
        (SSL | {OWN: "required"}, BOTH | {OWN: "required"}, []),
        (BOTH | {OWN: "required"}, RENAMED, []),
    ],
)
def test_line_is_lost_only_if_a_listener_no_longer_requires_certificates(running, file, lost):
    lines = find_lost_protections(RunningSettings(running), NextSettings(file))

    assert [line.name for line in lines] == lost


def test_dynamic_setting_of_a_listener_replaces_the_general_line():
    dynamic = {OWN: DynamicSetting(OWN, "required", is_cluster_wide=False)}
    running = RunningSettings(SSL | {GENERAL: "required"}, overridden_by=dynamic)

    assert list(find_lost_protections(running, NextSettings(SSL))) == []
