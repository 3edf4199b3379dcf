"""One broker's metrics through a Jolokia agent: one bulk request for each reading.

Measured on Jolokia 1.7.2 and 2.2.9: the agent answers a JSON list with a JSON list, in the same
order, on one thread. An error in one part is a JSON ``status`` in it, while the HTTP status is 200;
a response that is not a list rejects the whole request. A policy may forbid POST, or require a
known ``Origin``. The agent's port closes 0.1 s after SIGTERM, up to 8 s before its JVM exits.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from functools import partial
from typing import Any

from kafka_rolling_restart.metrics import names
from kafka_rolling_restart.metrics.endpoint import HttpMetrics, PendingReading, ReadingFailed
from kafka_rolling_restart.metrics.names import MBean, whole_number
from kafka_rolling_restart.model.ages import RecoveryPace, SegmentCount
from kafka_rolling_restart.model.broker import Jvm, LogRecovery

# what a policy may refuse: the agent's error begins with this
METHOD, ORIGIN = "HTTP method", "Origin"

Parts = Mapping[MBean, Mapping[str, Any]]  # the part of a bulk response for each MBean


class Jolokia(HttpMetrics):
    source = "Jolokia"
    option = "--jolokia"
    to_try = f"/read/{names.UPTIME.path}"

    def __post_init__(self) -> None:
        super().__post_init__()
        self._recovery = RecoveryPace()
        self._segments = SegmentCount()
        self._origin = "/".join(self.url.split("/")[:3])
        # Once the policy refuses a request, all later ones are switched: to GET instead of POST, or
        # to sending an Origin header. That header is not the default, as other policies refuse it.
        self._is_switched = {METHOD: False, ORIGIN: False}

    def _fill(self, reading: PendingReading) -> None:
        parts = self._parts(reading)
        value = partial(self._value, parts)
        jvm = reading.fields["jvm"] = self.jvm(value)
        state = parts.get(names.STATE, {}).get("value")
        if whole_number(state) in names.STARTING:
            reading.fields["recovery"] = self._read_recovery(reading, jvm)
        reading.fields["metrics"] = self.metrics(value)

    def _read_recovery(self, reading: PendingReading, jvm: Jvm) -> LogRecovery | None:
        """Return how many logs the broker has recovered, None if it does not show it."""
        remaining = self._read_sum(reading, names.LOGS_TO_RECOVER)
        if remaining is None:
            return None
        recovery = self._recovery.seen(remaining, self.clock.now(), jvm.life)
        if recovery is None:
            return None
        segments = self._read_sum(reading, names.SEGMENTS_TO_RECOVER)
        return replace(recovery, segments=self._segments.update(segments, jvm.life))

    def _read_sum(self, reading: PendingReading, pattern: MBean) -> int | None:
        """Return the sum of the gauges that match a pattern, None if they cannot be read."""
        try:
            gauges = self._read_mbeans(reading, [pattern])[0]["value"].values()
            return sum(whole_number(gauge["Value"]) or 0 for gauge in gauges)
        except (ReadingFailed, LookupError, TypeError, AttributeError):  # not there, or not allowed
            return None

    def _parts(self, reading: PendingReading) -> Parts:
        """Read all MBeans, with a request that the agent's policy allows. The policy may change
        when the broker is restarted."""
        mbeans = (
            names.UPTIME,
            names.START,
            names.NAME,
            *self.mbeans.required,
            *self.mbeans.optional,
        )
        response = self._read_mbeans(reading, mbeans)
        tried: set[str] = set()
        while (refused := _refused_by_policy(response)) and refused not in tried:
            tried.add(refused)
            self._is_switched[refused] = not self._is_switched[refused]
            response = self._read_mbeans(reading, mbeans)
        if isinstance(response, dict):
            raise ReadingFailed(
                f"{self.where} returned {response.get('status')}: {_error(response)}"
            )
        has_all_parts = isinstance(response, list) and len(response) == len(mbeans)
        if not has_all_parts or not all(isinstance(part, dict) for part in response):
            raise ReadingFailed(f"{self.where} sent a response that does not match the request")
        return dict(zip(mbeans, response, strict=True))

    def _read_mbeans(self, reading: PendingReading, mbeans: Sequence[MBean]) -> Any:
        """Return a list with a response for each MBean, or one response that rejects them all."""
        headers = {"Origin": self._origin} if self._is_switched[ORIGIN] else {}
        if not self._is_switched[METHOD]:
            # otherwise, an error of Jolokia 1 has a stack trace of 5 KB
            config = {"includeStackTrace": "false"}
            body = [
                {"type": "read", "mbean": str(bean), "attribute": bean.attribute, "config": config}
                for bean in mbeans
            ]
            data = json.dumps(body).encode()
            return self.request_json(reading, "POST", f"{self.url}/", body=data, headers=headers)
        responses = []
        for mbean in mbeans:
            url = f"{self.url}/read/{mbean.path}"
            responses.append(self.request_json(reading, "GET", url, headers=headers))
            if _refused_by_policy(responses[-1]):
                return responses[-1]
        return responses

    def _value(self, parts: Parts, mbean: MBean) -> object:
        part = parts[mbean]
        status = part.get("status")
        if status == 200:
            return part.get("value")
        if mbean == names.NAME:  # a policy may forbid it
            return None
        if status == 404 and mbean.name:
            raise self.missing_metric(mbean)
        if status == 403:
            raise ReadingFailed(
                f"{self.where} returned 403: its policy does not allow {mbean.path}"
            )
        raise ReadingFailed(f"{self.where} returned {status} for {mbean.path}: {_error(part)}")


def _refused_by_policy(response: object) -> str:
    """Return what the agent's policy refuses in a request: `METHOD`, `ORIGIN` or ""."""
    if isinstance(response, list) and response:
        response = response[0]
    error = _error(response)
    for refused in (METHOD, ORIGIN):
        if error.startswith(refused):
            return refused
    return ""


def _error(part: object) -> str:
    """Return the agent's error message, without the name of a Java class before it."""
    text = str(part.get("error") or "") if isinstance(part, Mapping) else ""
    return text.partition(" : ")[2] or text or "no reason given"
