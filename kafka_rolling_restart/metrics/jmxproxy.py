"""One broker's metrics through JMXProxy.

Measured on JMXProxy 3.4.0 in front of Kafka 3.9.1, and read in its source: it caches answers for 5
minutes by default, also those of a broker that has stopped, and empties its cache on DELETE (404 if
it was empty). The next client that asks makes it connect to the JVM, with the credentials of this
client, and read all MBeans. Until it has connected, all others get 401.

It takes the credentials of the JVM as a form that is posted to the address of the value. If they
are wrong, it answers 401 without `WWW-Authenticate`; a 401 with this header comes from a proxy in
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
    NoAnswer,
    PendingReading,
    wrong_login,
)
from kafka_rolling_restart.metrics.names import UPTIME, MBean


class JmxProxy(HttpMetrics):
    source, option = "JMXProxy", "--jmxproxy"
    status_if_no_jvm = 404
    to_try = f"/{UPTIME.path}"
    _name_first = False  # older brokers registered name=…,type=…

    def _fill(self, reading: PendingReading) -> None:
        self._empty(reading)
        answer = self._get(reading, f"{UPTIME}?full=true")
        runtime = answer if isinstance(answer, dict) else {}  # else it is asked for each value
        value = partial(self._value, reading, runtime)
        reading.fields["jvm"] = self.jvm(value)
        reading.fields["metrics"] = self.metrics(value)

    def _empty(self, reading: PendingReading) -> None:
        """Empty the proxy's cache, or note for how long it keeps answers."""
        try:
            self.ask(reading, "DELETE", self.url)
        except NoAnswer as error:
            if error.status == 404:  # its cache was empty
                return
            if not error.status:
                raise
            max_age, kept = math.inf, "for an unknown duration"
            with suppress(NoAnswer, LookupError, TypeError, ValueError):
                config = self.ask_json(reading, "GET", f"{self.url.rpartition('/')[0]}/config")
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
            except NoAnswer as error:
                if error.status != 404:
                    raise
                self._name_first = not self._name_first
        raise self.missing_metric(mbean)

    def _get(self, reading: PendingReading, path: str, may_wait: bool = True) -> Any:
        method, options = "GET", dict[str, Any]()
        if login := self.access.jmx_login:
            form = urlencode({"username": login.user, "password": login.password.reveal()})
            kind = {"Content-Type": "application/x-www-form-urlencoded"}
            method, options = "POST", {"body": form.encode(), "headers": kind}
        try:
            return self.ask_json(reading, method, f"{self.url}/{path}", **options)
        except NoAnswer as error:
            if error.status != 401 or not may_wait:
                raise
        self.clock.sleep(0.5)  # another client may have asked first, after the cache was emptied
        return self._get(reading, path, may_wait=False)

    def _refusal(self, answer: Response) -> str:
        jvm = self.url.rpartition("/")[2]
        meanings = {
            401: f"401: {wrong_login(self.access.jmx_login, 'JMX', '--jmx-user')}",
            403: f"403: access to {jvm} is not allowed",
            404: f"404: cannot connect to a JVM at {jvm}",
        }
        if answer.status_code in meanings and "WWW-Authenticate" not in answer.headers:
            return meanings[answer.status_code]
        return super()._refusal(answer)
