"""Have Kafka check the configuration that a node's next start would use, and keep the result.

`configuration.sh` runs the check on the host, and `configuration.py` interprets its output.
"""

from collections.abc import Iterator
from contextlib import suppress

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.base import Unchecked
from kafka_rolling_restart.hosts.configuration import (
    SETTINGS,
    Configuration,
    judge_configuration,
)
from kafka_rolling_restart.hosts.facts import (
    QUERY_TIMEOUT_S,
    parse,
)
from kafka_rolling_restart.hosts.node import HostedNode
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.parallel import CallTimedOut

CHECK_TIMEOUT_S = 150.0  # includes the wait for the checks of other nodes on the host
STOPPED_CHECK_TIMEOUT_S = 20.0  # shorter, because the node is down and may need another start
NOT_WANTED = "--no-configuration-check was given"
NOT_VISIBLE = "the host does not show the node's process to the SSH user"
OTHER_GROUPS = (
    "the node's process has groups that the account of its user lacks. To allow the check, add the "
    "account to those groups, or log in as root"
)


class ConfigurationCheck:
    """Checks the configuration of one node. No public method raises."""

    def __init__(self, node: HostedNode, is_enabled: bool) -> None:
        self._node = node
        self._queries = node.owner_queries
        self._is_enabled = is_enabled
        self._launch: tuple[str, ...] = ()  # see `launch` in configuration.sh
        self._result = Configuration(unchecked=NOT_VISIBLE if is_enabled else NOT_WANTED)

    def check_running(self, jvm: Jvm | None, program: str) -> Configuration:
        """Check the configuration of a running node, which ``program`` starts. Return the last
        result if nothing has changed since, or if the check cannot run."""
        if self._is_enabled and self._node.container.exists:
            return self._check_in_container(jvm)
        if jvm is None or not self._is_enabled:
            return self._result
        unit = self._node.process_query.unit
        try:
            self._record_launch(jvm)
            output = self._queries.send(
                CHECK_TIMEOUT_S, "configuration", jvm.pid, self._result.mark, program, unit
            )
            self._result = judge_configuration(output, self._result)
        except SshError as error:
            if self._result.unchecked == NOT_VISIBLE:  # there is no earlier result
                self._result = Configuration(unchecked=str(error))
        return self._result

    def check_before_stop(self, jvm: Jvm | None, program: str) -> Configuration:
        """Like `check_running`, but find nothing if a task or --while-stopped may fix the
        configuration: the preflight has warned about it."""
        if not self._node.has_tasks:
            return self.check_running(jvm, program)
        if jvm is not None and self._is_enabled:
            with suppress(SshError):
                self._record_launch(jvm)
        return Configuration()

    def skipped_checks(self) -> Iterator[Unchecked]:
        """Yield what the last `check_running` did not check."""
        if self._result.unchecked:
            yield Unchecked(SETTINGS, self._result.unchecked)
        for subject in self._result.denied:
            yield Unchecked(subject, self._queries.obstacle or OTHER_GROUPS)

    def _record_launch(self, jvm: Jvm) -> None:
        pairs = parse(self._queries.send(QUERY_TIMEOUT_S, "launch", jvm.pid))
        self._launch = tuple(value for key, value in pairs if key == "launch")

    def _check_in_container(self, jvm: Jvm | None) -> Configuration:
        pid = jvm.pid if jvm and self._node.profile.sees_process else None
        try:
            output = self._node.container.check_configuration(
                CHECK_TIMEOUT_S, pid, self._result.mark
            )
            self._result = judge_configuration(output, self._result)
        except SshError as error:
            if not self._result.mark and not self._result.broken:  # there is no earlier result
                self._result = Configuration(unchecked=str(error))
        return self._result

    def check_stopped(self) -> str:
        """Return the reason why Kafka rejects the configuration of a stopped node, if it does. This
        needs an earlier `check_running`, which records how the node was launched."""
        if not self._launch:
            return ""
        program = self._node.profile.program
        unit = self._node.process_query.unit
        try:
            output = self._queries.send_briefly(
                STOPPED_CHECK_TIMEOUT_S, "stopped_configuration", program, unit, *self._launch
            )
        except (SshError, CallTimedOut):
            return ""
        return judge_configuration(output, Configuration()).broken
