"""A simulated KRaft cluster whose nodes have files of their own, and dynamic settings."""

import pytest

from kafka_rolling_restart.errors import NoListener, Refused, SettingsDenied
from kafka_rolling_restart.model.changes import DynamicSetting, RunningSettings
from tests.simulation.schedule import Schedule
from tests.support.worlds.jobs import JobWorld
from tests.support.worlds.schedules import HEALTHY_BROKER

AUTHORIZER = "authorizer.class.name"
FETCHERS = "num.replica.fetchers"
DEFAULTS = {
    "log.cleanup.policy": "delete",
    "log.retention.hours": "168",
    "min.insync.replicas": "1",
    "num.network.threads": "3",
    "remote.log.reader.threads": "10",
    FETCHERS: "1",
}


class SettingsWorld(JobWorld):
    """Nodes 1 to 3 are brokers, and 4 to 6 are dedicated controllers. As in Kafka 3.9, a start
    discards the ``dynamic`` settings if the fetchers are out of range, unless it ``has_snapshot``.
    So does the start of a broker in ``ids_without_key_store``. Only the TLS settings of a listener
    are those of one broker. The others are cluster-wide.
    """

    is_confirmed = False
    has_snapshot = False
    can_read_files = True
    is_edited = True
    ids_without_key_store = frozenset()
    has_acl = True  # for DescribeConfigs
    has_listener = True  # that the tool can reach
    keeps_cluster_wide = False  # as some starts do after a fault in the broker's own settings

    def __init__(self, lines=None, version="3.9.1", roles="broker", **schedule):
        self.dynamic = {}
        self.files = {}
        self._starts = {}  # by process: what it has read, and whether it has discarded the rest
        super().__init__(Schedule(**{"brokers": (HEALTHY_BROKER,) * 3, **schedule}))
        for server in self.servers:
            server.installed_version = version
            self.files[server.id] = ({"process.roles": roles} if roles else {}) | (lines or {})
            self._start_of(server)
        self.registry.running_settings = self._running_settings

    def edit(self, lines, ids=(1, 2, 3)):
        """Change the files. A value of None removes its line."""
        for node_id in ids:
            self._start_of(self.servers[node_id - 1])
            edited = self.files[node_id] | lines
            self.files[node_id] = {
                name: edited[name] for name in edited if edited[name] is not None
            }

    def edit_while_stopped(self, lines):
        def edit(server, _task):
            self.edit(lines, [server.id])

        self.on_task_finished = edit

    def refusal(self, *options):
        """Return the errors of a run that must be refused before any stop."""
        stops = len(self.stops)
        with pytest.raises(Refused):
            self.run_cli(*options)
        assert len(self.stops) == stops
        return "".join(self.console.errors)

    def file_of(self, server):
        return self.files.get(server.id) if self.can_read_files else None

    def findings_of(self, server):
        is_edited = self.is_edited
        if len(server.jvms) > 1:
            is_edited = self.files[server.id] != self._start_of(server)[0]
        since_start_ms = 60_000 if is_edited else -60_000
        yield f"check_properties_changed {server.jvm.start_ms + since_start_ms}"

    def running_without(self, name, ids=(1, 2, 3)):
        """Return the nodes whose process lacks a line, or has discarded a dynamic setting."""
        starts = {node_id: self._start_of(self.servers[node_id - 1]) for node_id in ids}
        return [
            node_id
            for node_id, (static, has_discarded) in starts.items()
            if (has_discarded if name in self.dynamic else name not in static)
        ]

    def restart_by_hand(self, *ids):
        super().restart_by_hand(*ids)
        for node_id in ids:
            self._start_of(self.servers[node_id - 1])

    def after_plan(self):
        pass

    def restart_plan(self):
        self.after_plan()
        return super().restart_plan()

    def _setup(self, argv):
        if self.is_confirmed:
            argv.remove("--no-confirm")
        command = ["--while-stopped=upgrade"] if self.schedule.post_stop else []
        return super()._setup([*argv, *command, "--check-count=2"])

    def _start_of(self, server):
        file = self.files[server.id]
        at_start = int(file.get(FETCHERS, 1))
        fetchers = int(self.dynamic.get(FETCHERS, at_start))
        is_rejected = "process.roles" in file and not at_start // 2 <= fetchers <= at_start * 2
        start = (
            file,
            server.id in self.ids_without_key_store or (is_rejected and not self.has_snapshot),
        )
        return self._starts.setdefault((server.id, len(server.jvms)), start)

    def _running_settings(self, node_id):
        static, has_discarded = self._start_of(self.servers[node_id - 1])
        if not self.has_listener:
            raise NoListener("the tool cannot connect to the brokers")
        if static.get(AUTHORIZER) and not self.has_acl:
            raise SettingsDenied("an ACL is missing")
        applied = {}
        discarded = {}
        for name, value in self.dynamic.items():
            is_cluster_wide = ".ssl." not in name
            is_lost = has_discarded and not (is_cluster_wide and self.keeps_cluster_wide)
            if is_lost and name.startswith("listener.name.") and name not in static:
                continue
            # As in `read_broker`, the loss shows only in a number, the cleanup policy or a store.
            is_compared = value.lstrip("-").isdecimal() or name.endswith((".policy", ".location"))
            shows = is_lost and is_compared and value != (DEFAULTS | static).get(name)
            (discarded if shows else applied)[name] = DynamicSetting(name, value, is_cluster_wide)
        return RunningSettings(static, DEFAULTS, applied, discarded)
