"""A fake JMXProxy."""

from typing import Any

from kafka_rolling_restart.settings.access import MetricsAccess
from tests.support.fakes.http import FakeServer, Reply, Request
from tests.support.fakes.jolokia import HEALTHY_VALUES, NAME, START, UPTIME

RUNTIME = "java.lang:type=Runtime?full=true"
ACCESS = MetricsAccess(port=9090, prefix="jmxproxy/localhost:9099/", timeout=30)


class FakeJmxProxy(FakeServer):
    """A JMXProxy with a prepared response for each path. ``delete`` is its HTTP status for DELETE.

    If a whole MBean has no prepared response, one is built from the responses for its attributes.
    """

    def __init__(self, answers: dict[str, Any] | None = None, delete: int = 200) -> None:
        super().__init__()
        self.answers = {**HEALTHY_VALUES, **(answers or {})}
        self.delete = delete
        uptime = self.answers[UPTIME]
        runtime = {path.rpartition("/")[2]: self.answers[path] for path in (UPTIME, START, NAME)}
        self.answers.setdefault(
            RUNTIME, uptime if isinstance(uptime, Reply | Exception) else runtime
        )

    def answer(self, request: Request) -> Reply | Exception:
        if request.method == "DELETE":
            return Reply(status=self.delete)
        path = str(request.path).removeprefix("/jmxproxy/").removeprefix("localhost:9099/")
        response = self.answers.get(path, Reply(status=404))
        return response if isinstance(response, Reply | Exception) else Reply(response)
