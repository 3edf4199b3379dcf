"""A simulated cluster whose brokers have a properties file that a test can change."""

from kafka_rolling_restart.errors import RegistryUnavailable
from kafka_rolling_restart.roll.preflight.preflight import preflight
from tests.simulation.schedule import KRAFT, BrokerBehaviour, Schedule, TaskBehaviour
from tests.simulation.world import World
from tests.support.samples.properties_files import OPERATOR_FILE

LONG_RETENTION = {"log.retention.hours": "720"}
DEFAULT_RETENTION = {"log.retention.hours": "168"}
FILE_WITHOUT_RETENTION = {
    name: value for name, value in OPERATOR_FILE.items() if name not in LONG_RETENTION
}
UPGRADE = TaskBehaviour(duration_s=5, on_host=True)
LOSES_DATA = "restart-loses-data"
OLD_OFFSET = 1000


class FileWorld(World):
    """Three brokers that have the same properties file.

    A broker reads the file when it starts, so a change takes effect only after a restart.
    """

    def __init__(self, running, in_file, **schedule):
        self.in_file = in_file
        self.file_after_stop = None  # what the file becomes once its broker has been stopped
        self.can_read_file = True
        self._running = running
        schedule = {"brokers": (BrokerBehaviour(),) * 3, "registry": KRAFT, **schedule}
        super().__init__(Schedule(**{"elects_leaders": True, **schedule}))
        if not self.is_kraft:
            self.registry.lock_problem = lambda: None  # the simulated ZooKeeper has no ACLs
        self.elections = []
        self.registry.elect_preferred = self._record_election

    def _record_election(self, ids, _timeout):
        self.elections.extend(ids)
        return ()

    def _file_now(self, server):
        was_stopped = any(stop.server is server for stop in self.stops)
        is_replaced = was_stopped and self.file_after_stop is not None
        return self.file_after_stop if is_replaced else self.in_file

    def file_of(self, server):
        return self._file_now(server) if self.can_read_file else None

    def settings_of(self, server):
        return self._running if len(server.jvms) == 1 else self._file_now(server)

    def make_roll(self):
        roll = self.roll = super().make_roll()
        preflight(roll, None, lambda node: (f"stop {node.id}", f"start {node.id}"))
        self.after_preflight()
        return roll

    def after_preflight(self):
        pass

    def fail_settings_requests(self, numbers):
        """Make the DescribeConfigs requests with these numbers time out. The first is number 1."""
        request = self.registry.running_settings
        requested_ids = []

        def request_or_time_out(node_id):
            requested_ids.append(node_id)
            if len(requested_ids) in numbers:
                raise RegistryUnavailable("timed out")
            return request(node_id)

        self.registry.running_settings = request_or_time_out


def world_with_replaced_file(new_file, **schedule):
    """Return a cluster in which --while-stopped replaces the properties file."""
    world = FileWorld(OPERATOR_FILE, OPERATOR_FILE, **{"post_stop": UPGRADE, **schedule})
    world.file_after_stop = new_file
    return world


def was_restarted(server):
    return len(server.jvms) > 1


def seconds_as_member(world):
    """Return how long the new process of broker 1 was in the cluster before its second stop."""
    return world.stops[1].at - world.servers[0].jvms[1].registered_at


def single_replica_cluster(offset_after_restart, file=OPERATOR_FILE, **schedule):
    """Return three brokers, each of which has the only replica of one partition."""
    world = FileWorld(running=file, in_file=file, replication_factor=1, **schedule)
    world.high_watermark_of = lambda server: (
        offset_after_restart if was_restarted(server) else OLD_OFFSET
    )
    return world
