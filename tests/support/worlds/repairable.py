"""A simulated cluster whose faults a person can repair, as ``tests/support/person.py`` does."""

import math
import re
import shlex
from dataclasses import replace
from functools import partial

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.incident import Kind
from kafka_rolling_restart.roll.trouble import left_down
from tests.simulation.background_load import CutOffPartition
from tests.simulation.cli_world import BASE_ARGUMENTS
from tests.simulation.schedule import Signal
from tests.simulation.workloads import commit_only_if
from tests.support.samples.properties_files import OPERATOR_FILE
from tests.support.worlds.file_world import FILE_WITHOUT_RETENTION, was_restarted
from tests.support.worlds.incidents import THREE, add_partition
from tests.support.worlds.jobs import JobWorld

OPTIONS = ("--watch-clients", "--unhealthy-time-limit=120")
RECOVERY_S = 300  # for a wait that can end


class LockedOut:
    """The brokers whose current process has read the change that locks clients out."""

    def __init__(self, world):
        self._world = world

    def __contains__(self, broker_id):
        return self._world.has_read_fault(Kind.LOCKOUT, self._world.servers[broker_id - 1])


class RepairableWorld(JobWorld):
    """Each of the ``causes`` is a `Kind` and the ID of a broker, which has that
    fault from its next start. Only an isolation ends without another start after its fix."""

    def __init__(self, causes, metrics_path, **schedule):
        self.causes = set(causes)
        self._faults = frozenset(causes)
        self._fixed_at = {}
        self.hides_settings = False  # a broker that has lost a line does not report its settings
        self.holds_isolation = False  # the isolation has yet to begin
        self.metrics_path = metrics_path
        super().__init__(replace(THREE, has_clients=True, replication_factor=3, **schedule))
        self.ids = [server.id for server in self.servers if server.is_broker]
        self.clients._locked_out = LockedOut(self)
        self.registry.running_settings = partial(self._settings, self.registry.running_settings)
        for kind, broker_id in causes:
            if kind is Kind.ISOLATED:
                others = tuple(other for other in self.ids if other != broker_id)
                partition = CutOffPartition("t", (broker_id, *others), out_of_sync=others)
                add_partition(self, partition, partial(self._is_isolated, broker_id))

    def lock_out_only_one_group(self):
        """Let the lockout affect only the fetches of the consumer group "shipping"."""
        locked_out = self.clients._locked_out
        self.clients._locked_out = ()
        group = self.clients.groups["shipping"]
        commit_only_if(group, lambda log, _second: not log.leader or log.leader not in locked_out)

    def has_read_fault(self, kind, server):
        is_before_fix = server.jvm.started_at < self._fixed_at.get(kind, math.inf)
        return (kind, server.id) in self._faults and was_restarted(server) and is_before_fix

    def _is_isolated(self, broker_id, moment):
        jvms = self.servers[broker_id - 1].jvms
        fixed_at = self._fixed_at.get(Kind.ISOLATED, math.inf)
        has_begun = len(jvms) > 1 and moment > jvms[1].started_at + 20 and not self.holds_isolation
        return has_begun and moment < fixed_at

    def settings_of(self, server):
        has_lost_line = self.has_read_fault(Kind.DATA_LOSS, server)
        return FILE_WITHOUT_RETENTION if has_lost_line else OPERATOR_FILE

    def _settings(self, request, node_id):
        if self.hides_settings and self.has_read_fault(Kind.DATA_LOSS, self.servers[node_id - 1]):
            raise RegistryUnavailable("timed out")
        return request(node_id)

    def once(self, condition, action, delay_s=1.0):
        """Call ``action`` once, shortly after the ``condition`` has become true."""
        if condition():
            self.clock.call_later(delay_s, action)
        else:
            self.clock.call_later(1, partial(self.once, condition, action, delay_s))

    def rebalance_leaders(self):
        self.clients.elect(self.clients.led_by_others(self.ids))

    def interrupt(self):
        self._signal(Signal())

    # The runs

    def make_roll(self):
        commands = ("service kafka stop", "service kafka start")
        with left_down.adding_to_refusal(self.registry, lambda _node: commands):
            return super().make_roll()

    def resume_arguments(self):
        """Return the options of the last run's resume command, or None if it has printed none."""
        lines = [line for line in self.console.lines if re.search("--no-confirm.*--started", line)]
        if not lines:
            return None
        words = shlex.split(lines[-1][lines[-1].index(BASE_ARGUMENTS[0]) :])[len(BASE_ARGUMENTS) :]
        # That option has a wall-clock time, which does not match the simulated clock.
        since = self.roll.progress.now if self.roll.pace.stalled_at else self.command_started_at
        words[words.index("--started-before") + 1] = f"{self.clock.now() - since:.0f}s"
        return words

    # What a person does

    def is_running(self, broker_id):
        return self.servers[broker_id - 1].alive

    def down(self):
        brokers = [server for server in self.servers if server.is_broker]
        return {broker.id for broker in brokers if not (broker.alive and broker.in_sync)}

    def stop(self, broker_id):
        self.servers[broker_id - 1].terminate()
        self.clock.sleep(60)

    def start(self, broker_id):
        self.servers[broker_id - 1].launch()
        self.record_state()

    def fix(self, kind):
        self._fixed_at.setdefault(kind, self.clock.now())
        self.causes = {cause for cause in self.causes if cause[0] is not kind}
        self.clock.sleep(30)

    def wait_for_isr(self):
        self.clock.sleep(RECOVERY_S)
        return not self.down() and all(kind is not Kind.ISOLATED for kind, _ in self.causes)
