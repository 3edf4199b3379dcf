"""A replacement for the system's resolver, whose answers can be late or fail."""

import socket
import threading
from collections import Counter

import pytest

from kafka_rolling_restart.network import Resolver
from tests.lab.host_scripts.process import wait_until
from tests.support.strict import StrictAttributes


class FakeNameServer(StrictAttributes):
    """Look-ups take ``delay_s``, and hang while the event ``responding`` is cleared."""

    def __init__(self):
        self.records = {}  # the addresses of each name
        self.delay_s = 0.0
        self.is_down = False  # every look-up fails immediately
        self.responding = threading.Event()
        self.responding.set()
        self.hanging = set()  # names whose look-ups hang until the end of the test
        self.asked = Counter()
        self.resolvers = []  # those that the test has made
        self._test_ended = threading.Event()
        self._getaddrinfo = socket.getaddrinfo

    def getaddrinfo(self, host, port, family=0, *arguments):
        if host[0].isdigit() or ":" in host:
            return self._getaddrinfo(host, port, family, *arguments)
        self.asked[host] += 1
        self.responding.wait(10)
        self._test_ended.wait(10 if host in self.hanging else self.delay_s)
        if self.is_down:
            raise socket.gaierror(socket.EAI_AGAIN, "Temporary failure in name resolution")
        if host not in self.records:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        answers = [
            self._getaddrinfo(ip, port, type=socket.SOCK_STREAM)[0] for ip in self.records[host]
        ]
        return [answer for answer in answers if family in (socket.AF_UNSPEC, answer[0])]

    def end(self):
        self.responding.set()
        self._test_ended.set()
        # a look-up that has only been queued must not reach the real resolver later
        for resolver in self.resolvers:
            wait_until(lambda resolver=resolver: not resolver._workers, timeout=5)


@pytest.fixture
def name_server(monkeypatch):
    server = FakeNameServer()
    monkeypatch.setattr(socket, "getaddrinfo", server.getaddrinfo)
    initialize = Resolver.__init__

    def initialize_and_record(resolver):
        initialize(resolver)
        server.resolvers.append(resolver)

    monkeypatch.setattr(Resolver, "__init__", initialize_and_record)
    yield server
    server.end()
