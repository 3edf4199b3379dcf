"""One broker's metrics through the Prometheus JMX exporter.

Measured on 0.20.0 and 1.0.1, in the broker's JVM and in a separate one: a scrape reads every MBean
(0.6 s for 1 MB, 2 s for 3 MB); ``name[]`` only shortens the response. Whether it shows the
process depends on the exporter's rules, so the host is queried instead. A failed scrape has HTTP
status 200 and ``jmx_scrape_error 1``; in 1.0, the scrape after it has the error instead. If a new
scrape takes too long, later versions may send an old one, and count it in
``jmx_scrape_timeout_total``.
"""

import re
from dataclasses import replace
from functools import partial

from prometheus_client.parser import text_string_to_metric_families
from prometheus_client.samples import Sample as Series

from kafka_rolling_restart.metrics import names
from kafka_rolling_restart.metrics.endpoint import HttpMetrics, PendingReading, ReadingFailed
from kafka_rolling_restart.metrics.names import MBean, whole_number
from kafka_rolling_restart.model.ages import RecoveryPace, SegmentCount
from kafka_rolling_restart.model.broker import RUNNING, LogRecovery
from kafka_rolling_restart.settings.access import CONTROLLERS, OFFLINE, STATE, UNDER_REPLICATED

# what --prometheus-name can name
MBEANS = {
    STATE: names.STATE,
    UNDER_REPLICATED: names.UNDER_REPLICATED,
    OFFLINE: names.OFFLINE,
    CONTROLLERS: names.CONTROLLERS,
}
KEYS = {mbean: key for key, mbean in MBEANS.items()}
RECOVERY = (names.LOGS_TO_RECOVER, names.SEGMENTS_TO_RECOVER)
ERROR, TIMEOUTS = "jmx_scrape_error", "jmx_scrape_timeout_total"
DURATION, START = "jmx_scrape_duration_seconds", "process_start_time_seconds"
# The prefixes of the lines that may matter. Parsing the thousands of other lines would be slow.
WANTED = (
    "kafka_*server_*(?:kafka_*server|replica_*manager|broker_*metadata_*metrics)",
    "kafka_*controller_*kafka_*controller",
    "kafka_*log_*log_*manager",
    "jmx_scrape",
    START,
)
# labels of a series that is about a part of the broker, or that is not a count
IGNORED_SERIES_LABELS = {
    "topic",
    "partition",
    "clientid",
    "quantile",
    "listener",
    "request",
    "user",
    "le",
}

Scrape = dict[MBean | str, list[Series]]  # the exporter's own metrics are there by their names


class Prometheus(HttpMetrics):
    source = "the Prometheus exporter"
    option = "--prometheus"
    shows_process = False
    repeats_urls = False

    def __post_init__(self) -> None:
        super().__post_init__()
        given = self.access.names
        wanted = "|".join([*WANTED, *(re.escape(name.metric) for name in given)])
        wanted = wanted.replace("_*", "[_:]*")  # rules also write kafka:server:KafkaServer
        self._wanted = re.compile(f"\n(?i:{wanted})[^\n]*".encode())
        # Rules for the names differ between clusters: only their letters and digits are compared.
        self._by_name: dict[str, MBean | str] = {
            _normalized(mbean.domain + mbean.type + (mbean.name or mbean.attribute)): mbean
            for mbean in (*self.mbeans.required, *self.mbeans.optional, *RECOVERY)
            if mbean not in [MBEANS[name.key] for name in given]
        }
        self._by_name |= {_normalized(name): name for name in (ERROR, TIMEOUTS, DURATION, START)}
        self._recovery = RecoveryPace()
        self._segments = SegmentCount()
        self._metrics: set[str] = set()  # their names in the exporter, once these are known
        self._timeouts = self._duration = -1.0  # of the last scrape

    def _fill(self, reading: PendingReading) -> None:
        scrape = self._new_scrape(reading)
        if self._metrics and (_is_starting(scrape) or not self._metrics <= _names(scrape)):
            # a broker that starts has other metrics, and rules may change: read all names again
            self._metrics = set()
            scrape = self._new_scrape(reading)
        origin_ms = whole_number(round(_first(scrape, START) * 1000, 0)) or None
        reading.fields["origin_ms"] = origin_ms
        if _is_starting(scrape):
            reading.fields["recovery"] = self._read_recovery(scrape, origin_ms)
        # Each node of this kind has the first metric, but the rules may leave out the others.
        first, *others = self.mbeans.required
        required = [first, *(mbean for mbean in others if mbean in scrape)]
        metrics = self.metrics(partial(self._value, scrape), required)
        reading.fields["metrics"] = metrics
        if metrics.state == RUNNING:
            self._metrics = _names(scrape)

    def _read_recovery(self, scrape: Scrape, origin_ms: int | None) -> LogRecovery | None:
        """Return how many logs the broker has recovered, None if it does not show it."""
        remaining = _sum(scrape, names.LOGS_TO_RECOVER) or 0
        recovery = self._recovery.seen(remaining, self.clock.now(), origin_ms)
        if recovery is None:
            return None
        # Without the start time of the process, its recovery stands in for it.
        life = origin_ms or self._recovery.began_at
        segments = self._segments.update(_sum(scrape, names.SEGMENTS_TO_RECOVER), life)
        return replace(recovery, segments=segments)

    def _new_scrape(self, reading: PendingReading) -> Scrape:
        """Return a scrape that was made for this reading. The first response may be the previous
        scrape, or carry the error of that scrape."""
        for _ in range(2):
            scrape = self._scrape(reading)
            if _first(scrape, ERROR):
                reason = "could not read the JVM (jmx_scrape_error)"
            elif self._may_be_stale(scrape):
                reason = "serves a stale scrape (jmx_scrape_timeout_total rose)"
            else:
                return scrape
        raise ReadingFailed(f"{self.where} {reason}")

    def _may_be_stale(self, scrape: Scrape) -> bool:
        timeouts = _first(scrape, TIMEOUTS)
        duration = _first(scrape, DURATION)
        has_new_timeouts = timeouts not in (0, self._timeouts)
        # a duration is measured in ns, so two different scrapes never have the same one
        is_repeated = duration != 0 and duration == self._duration
        self._timeouts = timeouts
        self._duration = duration
        return is_repeated or has_new_timeouts

    def _scrape(self, reading: PendingReading) -> Scrape:
        """Return the exporter's metrics; only the needed ones, once their names are known."""
        # each URL is unique, so that no HTTP cache can serve it
        query = f"now={self.clock.now():.6f}"
        if self._metrics:
            requested = sorted({*self._metrics, ERROR, TIMEOUTS, DURATION})
            query += "".join(f"&name[]={name}" for name in requested)
        text = self.request(reading, "GET", f"{self.url}?{query}", self._wanted).decode()
        if not text:
            raise ReadingFailed(f"{self.where} exposes no broker metrics")
        scrape: Scrape = {}
        for family in text_string_to_metric_families(text):
            for series in family.samples:
                if subject := self._subject(series):
                    scrape.setdefault(subject, []).append(series)
        return scrape

    def _subject(self, series: Series) -> MBean | str | None:
        """Return which metric of the whole broker a series has, None for any other series."""
        for name in self.access.names:
            if name.metric == series.name and name.labels.items() <= series.labels.items():
                return MBEANS[name.key]
        if any(_normalized(label) in IGNORED_SERIES_LABELS for label in series.labels):
            return None
        return self._by_name.get(
            _normalized(_normalized(series.name) + series.labels.get("name", ""))
        )

    def _value(self, scrape: Scrape, mbean: MBean) -> object:
        """Return the value of the one series for an MBean. Raises `ReadingFailed` if there is none,
        or more than one."""
        series = scrape.get(mbean, [])
        if len(series) > 1:
            raise ReadingFailed(
                f"{self.where} has {len(series)} series for {mbean.name}, such as "
                f"{series[0].name}: select one with --prometheus-name {KEYS.get(mbean)}=..."
            )
        if series:
            return series[0].value
        raise ReadingFailed(
            f"{self.where} has no metric for {mbean.name}: the broker is starting, or the "
            "exporter's rules drop or rename the metric. If they rename it, pass "
            f"--prometheus-name {KEYS.get(mbean)}=METRIC"
        )


def _normalized(name: str) -> str:
    """Return the letters and digits of a name, without the endings that rules add."""
    return re.sub("[^a-z0-9]|total", "", name.lower()).removesuffix("value")


def _first(scrape: Scrape, name: MBean | str) -> float:
    return scrape[name][0].value if name in scrape else 0.0


def _sum(scrape: Scrape, mbean: MBean) -> int | None:
    return whole_number(sum(series.value for series in scrape[mbean])) if mbean in scrape else None


def _names(scrape: Scrape) -> set[str]:
    return {series.name for group in scrape.values() for series in group}


def _is_starting(scrape: Scrape) -> bool:
    return names.STATE in scrape and _first(scrape, names.STATE) in names.STARTING
