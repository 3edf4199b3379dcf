"""Run the start check of one node, and keep its result until a file changes."""

from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace

from kafka_rolling_restart.errors import SshError
from kafka_rolling_restart.hosts.base import Unchecked
from kafka_rolling_restart.hosts.facts import QUERY_TIMEOUT_S, parse
from kafka_rolling_restart.hosts.node import HostedNode
from kafka_rolling_restart.hosts.start_check.compression import COMPRESSION
from kafka_rolling_restart.hosts.start_check.listeners import needs_served, with_served
from kafka_rolling_restart.hosts.start_check.response import (
    JVM_OPTIONS,
    SETTINGS,
    STALE_UNIT,
    Configuration,
    find_faults,
    find_warnings,
    java_lines,
    judge_configuration,
    unchecked_because,
)
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.severity import Fault, Moment, Severity, severity_of
from kafka_rolling_restart.model.tls import NodeTls
from kafka_rolling_restart.model.verdict import Problem
from kafka_rolling_restart.parallel import CallTimedOut

CHECK_TIMEOUT_S = 150.0  # includes the wait for the checks of other nodes on the host
STOPPED_CHECK_TIMEOUT_S = 20.0  # shorter, because the node is down and may need another start
SERVED_TIMEOUT_S = 70.0
NOT_WANTED = "--no-configuration-check was given"
NOT_VISIBLE = "the host does not show the node's process to the SSH user"
OTHER_GROUPS = (
    "the node's process has groups that the account of its user lacks. To allow the check, add the "
    "account to those groups, or log in as root"
)


class StartCheck:
    """Checks whether one node would start. No public method raises."""

    def __init__(self, node: HostedNode, is_enabled: bool) -> None:
        self._node = node
        self._queries = node.owner_queries
        self.is_enabled = is_enabled
        self._launch: tuple[str, ...] = ()  # see `launch` in start_check.sh
        self.result = unchecked_because(NOT_VISIBLE if is_enabled else NOT_WANTED)
        """What the last check has found."""

    def check_running(self, jvm: Jvm | None, program: str) -> Configuration:
        """Check a running node, which ``program`` starts."""
        if not self.is_enabled:
            return self.result
        try:
            output = self._send_check(jvm, program)
        except SshError as error:
            # A failure that was seen stays known. Anything else may have changed meanwhile.
            failed = unchecked_because(str(error), is_failure=True)
            self.result = replace(
                failed,
                broken=self.result.broken,
                fault=self.result.fault,
                compression=self.result.compression,
            )
        else:
            self.result = judge_configuration(output, self.result, jvm.start_ms if jvm else 0)
        tls = self._with_served(self.result.tls, jvm, program)
        self.result = replace(self.result, tls=tls)
        return self.result

    def check_before_stop(self, jvm: Jvm | None, program: str) -> Configuration:
        """Like `check_running`, once the pre-stop tasks have run. A check that worked before gets a
        second attempt."""
        had_settings = self.result.settings is not None
        result = self.check_running(jvm, program)
        if had_settings and result.settings is None and not result.broken:
            result = self.check_running(jvm, program)
        return result

    def severity(self, fault: Fault, moment: Moment) -> Severity:
        """Return how serious a fault is for this node, given its unit as of the last check."""
        does_start_do_more = self.result.has_prelude or not self._node.is_start_plain
        return severity_of(fault, moment, replace(self._node.repairs, start=does_start_do_more))

    def new_warnings(self) -> list[Problem]:
        """Return the warnings that the plan did not have, after a `check_before_stop` that has
        allowed the stop."""
        planned = self._node.profile.start_warnings
        warnings = [warning for warning in find_warnings(self.result) if warning not in planned]
        for fault, _severity in find_faults(self.result, Moment.BEFORE_STOP, self.severity):
            warnings.append(fault)
        skipped = self.result.compression.skipped
        if skipped and skipped.is_failure:
            text = f"{COMPRESSION} was not checked before its stop: {skipped.reason}"
            warnings.append(Problem(text, code="configuration-unchecked", is_urgent=True))
        for reason in self.result.launch_skipped:
            if reason not in self._node.profile.launch_skipped:
                text = f"its JVM options were not checked before its stop: {reason}"
                warnings.append(Problem(text, code="configuration-unchecked"))
        return warnings

    def check_stopped(self) -> Configuration:
        """Check a node whose start has failed. This needs an earlier `check_running`, which records
        how the node was launched. In a container, it finds nothing."""
        try:
            return self._send_stopped_check(STOPPED_CHECK_TIMEOUT_S)
        except (SshError, CallTimedOut):
            return Configuration()

    def check_before_start(self) -> Configuration:
        """Like `check_stopped`, but with more patience: this start could delete data."""
        with suppress(SshError, CallTimedOut):
            return self._send_stopped_check(STOPPED_CHECK_TIMEOUT_S)
        try:
            return self._send_stopped_check(2 * STOPPED_CHECK_TIMEOUT_S)
        except SshError as error:
            return unchecked_because(str(error))
        except CallTimedOut:
            return unchecked_because("the check timed out")

    def _send_stopped_check(self, limit: float) -> Configuration:
        if not self._launch:
            return Configuration()
        program = self._node.profile.program
        unit = self._node.process_query.unit
        output = self._queries.send_briefly(
            limit, "stopped_configuration", program, unit, *self._launch
        )
        return judge_configuration(output, Configuration())

    def skipped_checks(self) -> Iterator[Unchecked]:
        """Yield what the last `check_running` did not check."""
        for reason in self.result.unchecked:
            yield Unchecked(SETTINGS, reason, is_failure=reason in self.result.failures)
        settings = self.result.settings
        if settings is not None and not settings.is_path_certain:
            reason = (
                f"it checked {settings.path}, but the next start may read another file. To allow "
                "the check, name that file in the ExecStart of a systemd unit, without variables"
            )
            yield Unchecked(SETTINGS, reason)
        denied = self.result.denied
        if self.result.is_launch_denied:
            denied += (JVM_OPTIONS,)
        if self.result.compression.is_denied:
            denied += (COMPRESSION,)
        for subject in denied:
            reason = self._queries.obstacle or OTHER_GROUPS
            yield Unchecked(subject, reason, is_failure=self._queries.has_sudo_failed)
        for reason in self.result.launch_skipped:
            yield Unchecked(JVM_OPTIONS, reason)
        if self.result.compression.skipped:
            yield self.result.compression.skipped
        if self.result.is_unit_stale and self._node.reboots:  # otherwise: unit-not-reloaded
            yield Unchecked("the next start", STALE_UNIT)

    def _send_check(self, jvm: Jvm | None, program: str) -> str:
        mark, files = self.result.mark, self.result.files
        if self._node.container.exists:
            pid = self._pid_on_host(jvm)
            return self._node.container.check_configuration(CHECK_TIMEOUT_S, pid, mark, files)
        if jvm is None:
            return f"unchecked {NOT_VISIBLE}\nend"
        self._record_launch(jvm)
        unit = self._node.process_query.unit
        return self._queries.send(
            CHECK_TIMEOUT_S, "configuration", jvm.pid, mark, program, unit, *files
        )

    def _pid_on_host(self, jvm: Jvm | None) -> int | None:
        return jvm.pid if jvm and self._node.profile.sees_process else None

    def _record_launch(self, jvm: Jvm) -> None:
        pairs = parse(self._queries.send(QUERY_TIMEOUT_S, "launch", jvm.pid))
        if pairs:  # otherwise, the response is incomplete
            self._launch = tuple(value for key, value in pairs if key == "launch")

    def _with_served(self, tls: NodeTls, jvm: Jvm | None, program: str) -> NodeTls:
        """Add the certificates that the running listeners present, where they matter."""
        addresses: list[object] = []
        is_edited = self.result.settings is not None and self.result.settings.is_edited
        for listener in tls.listeners:
            if listener.address and needs_served(listener, tls.now, is_edited):
                addresses += [listener.name, *listener.address]
        if not addresses or jvm is None:
            return tls
        try:
            if self._node.container.exists:
                pid = self._pid_on_host(jvm)
                output = self._node.container.read_served(SERVED_TIMEOUT_S, pid, addresses)
            else:
                unit = self._node.process_query.unit
                output = self._queries.send(
                    SERVED_TIMEOUT_S, "served", jvm.pid, program, unit, *addresses
                )
        except SshError:
            return tls
        pairs = java_lines(parse(output))
        return replace(
            tls, listeners=tuple(with_served(listener, pairs) for listener in tls.listeners)
        )
