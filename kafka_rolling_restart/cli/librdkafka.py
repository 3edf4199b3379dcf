"""Recognise the security settings of librdkafka, as in a file for kcat or confluent-kafka.

Kafka's Java clients ignore these names, and so does the tool. No message shows their values.
"""

from collections.abc import Mapping

from kafka_rolling_restart.settings.access import KERBEROS

JAAS = "sasl.jaas.config"
TRUST_STORE = ("ssl.truststore.location", "ssl.truststore.certificates")
KEY_STORE = ("ssl.keystore.location", "ssl.keystore.key")
CLIENT = "sasl.oauthbearer.client.credentials.client"
# Each name of librdkafka, and the Java settings of which any one replaces it.
REPLACEMENTS = {
    "sasl.mechanisms": ("sasl.mechanism",),
    "sasl.username": (JAAS,),
    "sasl.password": (JAAS,),
    "sasl.kerberos.keytab": (JAAS,),
    "sasl.oauthbearer.client.id": (f"{CLIENT}.id", JAAS),
    "sasl.oauthbearer.client.secret": (f"{CLIENT}.secret", JAAS),
    "ssl.ca.location": TRUST_STORE,
    "ssl.ca.pem": TRUST_STORE,
    "ssl.certificate.location": KEY_STORE,
    "ssl.certificate.pem": KEY_STORE,
    "ssl.key.location": KEY_STORE,
    "ssl.key.pem": KEY_STORE,
}


def find_ignored_names(properties: Mapping[str, str]) -> list[str]:
    """Return librdkafka's names in a file, unless it also has the Java setting for them."""
    return [
        name
        for name, replacements in REPLACEMENTS.items()
        if name in properties and properties.keys().isdisjoint(replacements)
    ]


def describe_ignored_names(properties: Mapping[str, str], modules: Mapping[str, str]) -> str:
    """Return which lines to write in place of librdkafka's, or "" if the file needs none.
    ``modules`` has the login module of each supported SASL mechanism."""
    names = find_ignored_names(properties)
    if not names:
        return ""
    mechanism = properties.get("sasl.mechanism", properties.get("sasl.mechanisms", ""))
    mechanism = mechanism.strip().upper()
    options = 'username="USERNAME" password="PASSWORD"'
    if "sasl.kerberos.keytab" in names and mechanism in ("", KERBEROS):
        mechanism = KERBEROS  # the default of both libraries
        options = 'useKeyTab=true keyTab="FILE" principal="PRINCIPAL"'
    values = {
        "sasl.mechanism": mechanism if mechanism in modules else "MECHANISM",
        JAAS: f"{modules.get(mechanism, 'LOGIN_MODULE')} required {options};",
        f"{CLIENT}.id": "ID",
        f"{CLIENT}.secret": "SECRET",
        "ssl.truststore.location": "CA_FILE",
        "ssl.keystore.location": "FILE_WITH_KEY_AND_CERTIFICATE",
    }
    settings = [REPLACEMENTS[name][0] for name in names]
    if JAAS in settings and not mechanism:
        settings.insert(0, "sasl.mechanism")
    lines = []
    for setting in dict.fromkeys(settings):
        lines.append(f"`{setting}={values[setting]}`")
        if setting.endswith(".location"):  # Kafka's own tools would assume JKS
            lines.append(f"`{setting.removesuffix('.location')}.type=PEM`")
    return (
        f"it uses librdkafka's names ({', '.join(names)}), but the tool reads only those of "
        f"Kafka's Java client. Write {' and '.join(lines)}"
    )
