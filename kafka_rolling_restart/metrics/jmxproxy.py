"""One broker's metrics through JMXProxy.

Measured on JMXProxy 3.4.0 in front of Kafka 3.9.1, and read in its source: it caches responses for
5 minutes by default, even for a broker that has stopped, and empties its cache on DELETE (404 if
it was empty). The next request makes it connect to the JVM, with the credentials of that
request, and read all MBeans. Until it has connected, all other requests get 401.

It takes the credentials of the JVM as a form that is posted to the address of the value. If they
are wrong, it returns 401 without `WWW-Authenticate`; a 401 with this header comes from a proxy in
front of it.
"""

import math
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import Any
from urllib.parse import urlencode

from requests import Response

from kafka_rolling_restart.metrics.endpoint import (
    HttpMetrics,
    PendingReading,
    ReadingFailed,
    wrong_login,
)
from kafka_rolling_restart.metrics.names import UPTIME, MBean


class JmxProxy(HttpMetrics):
    source = "JMXProxy"
    option = "--jmxproxy"
    status_if_no_jvm = 404
    to_try = f"/{UPTIME.path}"
    _name_first = False  # older brokers registered name=…,type=…

    def _fill(self, reading: PendingReading) -> None:
        self._clear_cache(reading)
        response = self._get(reading, f"{UPTIME}?full=true")
        # Without the whole MBean, each of its attributes is requested separately.
        runtime = response if isinstance(response, dict) else {}
        value = partial(self._value, reading, runtime)
        reading.fields["jvm"] = self.jvm(value)
        reading.fields["metrics"] = self.metrics(value)

    def _clear_cache(self, reading: PendingReading) -> None:
        """Clear the proxy's cache. If that is not allowed, wait for a short cache to expire, or
        record how stale the reading may be."""
        try:
            self.request(reading, "DELETE", self.url)
        except ReadingFailed as error:
            if error.status == 404:  # its cache was empty
                return
            if not error.status:
                raise
            max_age = math.inf
            kept = "for an unknown duration"
            with suppress(ReadingFailed, LookupError, TypeError, ValueError):
                config = self.request_json(reading, "GET", f"{self.url.rpartition('/')[0]}/config")
                max_age = float(config["cache_duration"]) / 1000
                kept = f"for {max_age:g} s"
            if max_age <= min(5.0, self.access.timeout / 2):
                self.clock.sleep(max_age)  # then the cache has nothing older than this reading
                return
            reading.fields |= {
                "max_age": max_age,
                "age_note": (
                    "JMXProxy does not allow clearing its cache (DELETE), and caches responses "
                    f"{kept}"
                ),
                "advice": "Allow DELETE in JMXProxy, or set the cache duration to 5 s or less",
            }

    def _value(self, reading: PendingReading, runtime: Mapping[str, Any], mbean: MBean) -> Any:
        if mbean.attribute in runtime:
            return runtime[mbean.attribute]
        if not mbean.name:
            return self._get(reading, mbean.path)
        for _ in range(2):
            pairs = [f"type={mbean.type}", f"name={mbean.name}"]
            if self._name_first:
                pairs.reverse()
            try:
                return self._get(reading, f"{mbean.domain}:{','.join(pairs)}/{mbean.attribute}")
            except ReadingFailed as error:
                if error.status != 404:
                    raise
                self._name_first = not self._name_first
        raise self.missing_metric(mbean)

    def _get(self, reading: PendingReading, path: str, may_wait: bool = True) -> Any:
        method = "GET"
        options: dict[str, Any] = {}
        if login := self.access.jmx_login:
            form = urlencode({"username": login.user, "password": login.password.reveal()})
            headers = {"Content-Type": "application/x-www-form-urlencoded"}
            method = "POST"
            options = {"body": form.encode(), "headers": headers}
        try:
            return self.request_json(reading, method, f"{self.url}/{path}", **options)
        except ReadingFailed as error:
            if error.status != 401 or not may_wait:
                raise
        self.clock.sleep(0.5)  # JMXProxy may still be connecting to the JVM for another client
        return self._get(reading, path, may_wait=False)

    def _explain_status(self, response: Response) -> str:
        jvm = self.url.rpartition("/")[2]
        meanings = {
            401: f"401: {wrong_login(self.access.jmx_login, 'JMX', '--jmx-user')}",
            403: f"403: access to {jvm} is not allowed",
            404: f"404: cannot connect to a JVM at {jvm}",
        }
        if response.status_code in meanings and "WWW-Authenticate" not in response.headers:
            return meanings[response.status_code]
        return super()._explain_status(response)
