"""The table of metrics sources. Their options, secrets and classes are all derived from it."""

from dataclasses import dataclass

JMXPROXY = "jmxproxy"
JOLOKIA = "jolokia"
PROMETHEUS = "prometheus"
NONE = "none"  # the value of --metrics that selects no source


@dataclass(frozen=True)
class SourceDefinition:
    """What differs between the metrics sources."""

    class_name: str  # in the module of metrics/ that has the source's name
    default_port: int
    path_option: str  # how its option for the URL path ends: --jolokia-prefix, --prometheus-path
    default_path: str


# The key is the value of --metrics, and the prefix of the source's options and secret variables.
METRICS_SOURCES = {
    JMXPROXY: SourceDefinition("JmxProxy", 9090, "prefix", "jmxproxy/localhost:9099/"),
    JOLOKIA: SourceDefinition("Jolokia", 8778, "prefix", "jolokia/"),
    PROMETHEUS: SourceDefinition("Prometheus", 9404, "path", "/metrics"),
}
