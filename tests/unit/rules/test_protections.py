"""Which edits of a file lose the requirement of client certificates."""

import pytest

from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings
from kafka_rolling_restart.model.next_settings import NextSettings
from kafka_rolling_restart.rules.protections import find_lost_protections

GENERAL = "ssl.client.auth"
OWN = "listener.name.client.ssl.client.auth"


def listener(protocol):
    return {"listeners": "CLIENT://:9093", "listener.security.protocol.map": f"CLIENT:{protocol}"}


SSL = listener("SSL")
SASL_SSL = listener("SASL_SSL")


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
    ],
)
def test_line_is_lost_only_if_a_listener_no_longer_requires_certificates(running, file, lost):
    lines = find_lost_protections(RunningSettings(running), NextSettings(file))

    assert [line.name for line in lines] == lost


def test_dynamic_setting_of_a_listener_replaces_the_general_line():
    dynamic = {OWN: DynamicSetting(OWN, "required", is_cluster_wide=False)}
    running = RunningSettings(SSL | {GENERAL: "required"}, overridden_by=dynamic)

    assert list(find_lost_protections(running, NextSettings(SSL))) == []
