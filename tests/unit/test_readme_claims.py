"""One end-to-end test for each claim in the README's first list.

Each test fails if its safeguard is disabled. The hosts and cluster come from `tests/simulation`.
"""

import shlex
import subprocess
import sys
import threading
from contextlib import closing, contextmanager
from dataclasses import replace

import paramiko
import pytest
from paramiko.common import AUTH_SUCCESSFUL, OPEN_FAILED_CONNECT_FAILED

from kafka_rolling_restart.cli.arguments import parse
from kafka_rolling_restart.cli.setup import make_setup
from kafka_rolling_restart.clock import Clock
from kafka_rolling_restart.errors import ExitStatus, Refused
from kafka_rolling_restart.registry.kafka.client import KafkaClient
from kafka_rolling_restart.settings.access import KafkaAccess
from tests.simulation.cli_world import CliWorld, SimulatedHostFactory
from tests.simulation.min_isr import under_min_isr_s
from tests.simulation.schedule import (
    BrokerBehaviour,
    CommandBehaviour,
    Schedule,
    Signal,
    TaskBehaviour,
)
from tests.support.fakes.groups import FakeGroups, FastClock
from tests.support.fakes.kafka import FakeCluster, FakeKafka, FakeState
from tests.support.fakes.sockets import listening
from tests.support.samples import recorded_configs

SHORT_RUN = ("--check-count=5", "--check-interval=6", "--unhealthy-time-limit=60")
RETENTION_HOURS = "log.retention.hours"


def make_world(brokers=3, first_broker=None, **schedule):
    behaviours = (first_broker or BrokerBehaviour(), *[BrokerBehaviour()] * (brokers - 1))
    return CliWorld(Schedule(brokers=behaviours, **schedule))


@contextmanager
def recorded_settings(world):
    """Route DescribeConfigs requests to a fake node that replays responses from Kafka 4.1.

    Yield the brokers' server.properties as a dict that the test can edit.
    """
    topics = recorded_configs.topic_settings()
    state = FakeState(
        broker_settings=recorded_configs.broker_settings(),
        topic_settings=topics,
        min_isr=dict.fromkeys(topics, 1),
    )
    with FakeKafka(state) as node, closing(KafkaClient(KafkaAccess(), Clock())) as client:
        simulated_client = world.registry.client
        simulated_client.running_settings = lambda _address, *request: client.running_settings(
            node.address, *request
        )
        simulated_client.topic_settings = lambda _address, _topics, *request: client.topic_settings(
            node.address, list(topics), *request
        )
        settings = client.running_settings(node.address, broker_id=1, timeout=5)
        server_properties = dict(settings.static)
        world.file_of = lambda _server: server_properties
        yield server_properties


def test_plan_shows_a_changed_setting_and_refuses_a_removed_retention_setting():
    """The brokers run with 4 I/O threads and an explicit log.retention.hours.

    The topics "compacted-and-deleted" and "plain" would lose data without that setting.
    """
    world = make_world()
    with recorded_settings(world) as server_properties:
        server_properties["num.io.threads"] = "6"
        del server_properties[RETENTION_HOURS]
        with pytest.raises(Refused):
            world.run_cli(*SHORT_RUN)

    assert "num.io.threads: 4 -> 6" in world.output
    assert "DELETED in topics compacted-and-deleted, plain. Restore log" in world.output
    assert world.stopped_ids == []


def test_broker_is_not_started_after_an_upgrade_removes_its_retention_setting():
    world = make_world(post_stop=TaskBehaviour(duration_s=5, on_host=True))
    with recorded_settings(world) as server_properties:
        world.on_task_finished = lambda _server, _task: server_properties.pop(RETENTION_HOURS)
        result = world.run_cli(*SHORT_RUN, "--while-stopped=upgrade")

    assert (result.exit_code, world.ending.code) == (ExitStatus.BROKER_DOWN, "restart-loses-data")
    assert world.stopped_ids == [1]
    assert 1 not in result.eventually_up


def test_broker_that_comes_back_without_its_data_stops_the_roll():
    world = make_world(replication_factor=1)
    # The partitions have 1,000 records before the first stop, and none afterwards.
    world.high_watermark_of = lambda _server: 0 if world.stops else 1000
    result = world.run_cli(*SHORT_RUN)

    assert (result.exit_code, world.ending.code) == (ExitStatus.BROKER_DOWN, "restart-loses-data")
    assert set(world.stopped_ids) == {1}
    assert 1 not in result.eventually_up


@pytest.mark.parametrize(
    ("first_broker", "exit_code"),
    [
        (BrokerBehaviour(stop=CommandBehaviour(takes_effect=False)), ExitStatus.ENDED_EARLY),
        # Nine start attempts are more than a run makes.
        (
            BrokerBehaviour(start_attempts=(CommandBehaviour(takes_effect=False),) * 9),
            ExitStatus.BROKER_DOWN,
        ),
    ],
    ids=["stop", "start"],
)
def test_command_that_succeeds_without_an_effect_stops_the_roll(first_broker, exit_code):
    """Broker 1's stop command, or each of its start commands, exits with 0 but does nothing."""
    world = make_world(first_broker=first_broker)
    assert world.run_cli(*SHORT_RUN).exit_code == exit_code
    assert set(world.stopped_ids) == {1}


def test_host_starts_its_broker_if_the_tool_is_killed():
    world = make_world(signals=(Signal(after_stop=1, delay_s=2.0, kill=True),))
    result = world.run_cli(*SHORT_RUN)

    # A killed run has no exit code.
    assert result.exit_code is None
    assert world.starts == []  # the tool itself sent no start command
    # The second JVM was therefore started by the guard on the host.
    assert len(world.servers[0].jvms) == 2
    assert 1 in result.eventually_up


INVALID_SETTING_OUTPUT = ["check_broken Invalid value two for configuration min.insync.replicas"]
INVALID_KEYSTORE_OUTPUT = ["check_listener A server", "check_rejection Failed to load SSL keystore"]


def fake_config_check_output(world, lines):
    world.machines[0]._configuration = lambda *_: ("check_begun", *lines, "check_finished")


@pytest.mark.parametrize(
    "lines", [INVALID_SETTING_OUTPUT, INVALID_KEYSTORE_OUTPUT], ids=["setting", "key store"]
)
def test_broker_that_kafka_would_not_start_is_not_stopped(lines):
    """``lines`` is the output of the host's configuration check. Its last line has the error."""
    world = make_world()
    fake_config_check_output(world, lines)
    with pytest.raises(Refused):
        world.run_cli(*SHORT_RUN)

    _tag, kafka_error = lines[-1].split(" ", maxsplit=1)

    assert kafka_error in world.output
    assert world.stopped_ids == []


def test_broken_configuration_is_not_forgotten_if_the_next_check_fails():
    """After the preflight, one check rejects the configuration, and later ones get no response.

    The rejection still applies, so no broker may be stopped.
    """
    world = make_world()
    machine = world.machines[0]
    restart_plan = world.restart_plan
    run_on_host = machine.run

    def reject_once(*_):
        machine.run = drop_config_checks
        return "check_begun", *INVALID_SETTING_OUTPUT, "check_finished"

    def drop_config_checks(server, command, script):
        if command == "sh -s configuration":
            machine.drops_next_query.add(server)
        return run_on_host(server, command, script)

    def break_file_after_preflight():
        machine._configuration = reject_once
        return restart_plan()

    # The run calls restart_plan() once the preflight has passed.
    world.restart_plan = break_file_after_preflight

    assert world.run_cli(*SHORT_RUN).exit_code == ExitStatus.REFUSED
    assert world.stopped_ids == []


def test_lockout_stops_at_the_first_broker_and_later_runs_do_not_spread_it():
    """Every broker locks its clients out once it has been restarted.

    The first run detects the lockout on broker 1, records it and stops. The second run may restart
    broker 4, because it has --ignore-clients. That option does not clear the record, so the third
    run is refused.
    """
    world = make_world(brokers=4, has_clients=True, locked_out=(1, 2, 3, 4))
    assert world.run_cli(*SHORT_RUN, "--watch-clients").exit_code == ExitStatus.ENDED_EARLY
    assert world.stopped_ids == [1]

    assert world.run_cli(*SHORT_RUN, "--broker-ids=4", "--ignore-clients=*").exit_code == 0
    assert world.run_cli(*SHORT_RUN, "--broker-ids=2,3").exit_code == ExitStatus.REFUSED
    assert world.ending.code == "clients-stalled"
    assert world.stopped_ids == [1, 4]


def test_parallel_restarts_keep_min_isr():
    world = make_world(brokers=6, max_unavailable=6)
    assert world.run_cli(*SHORT_RUN, "--max-unavailable=6").exit_code == 0
    assert max(map(len, world.stopped_batches())) > 1
    assert under_min_isr_s(world) == 0


class JumpHost(paramiko.ServerInterface):
    """A fake jump host that accepts any key. It records each destination, but never connects."""

    def __init__(self):
        self.key = paramiko.ECDSAKey.generate()
        self.destinations = set()

    def serve(self, connection):
        transport = paramiko.Transport(connection)
        transport.add_server_key(self.key)
        transport.start_server(threading.Event(), self)

    def get_allowed_auths(self, _username):
        return "publickey"

    def check_auth_publickey(self, _username, _key):
        return AUTH_SUCCESSFUL

    def check_channel_direct_tcpip_request(self, _channel_id, _origin, destination):
        self.destinations.add(destination)
        return OPEN_FAILED_CONNECT_FAILED


def test_hosts_are_reached_through_the_jump_host(tmp_path):
    """Broker 2 is at 127.0.0.2. The fake jump host records where it is asked to connect."""
    jump_host = JumpHost()
    paramiko.ECDSAKey.generate().write_private_key_file(tmp_path / "key")
    with FakeCluster() as kafka, listening(jump_host.serve) as port:
        # The preflight checks the lock, which needs a group coordinator.
        groups = FakeGroups(FastClock(speed=5), count=1)
        groups.coordinator = groups.addresses[0] = kafka.nodes[1].address
        kafka.set_state(groups=groups)

        host_key = f"{jump_host.key.get_name()} {jump_host.key.get_base64()}"
        (tmp_path / "known").write_text(f"[127.0.0.1]:{port} {host_key}\n")
        (tmp_path / "config").write_text(
            f"Host 127.0.0.2\n  Port {port}\n  ProxyJump 127.0.0.1:{port}\n"
            f"Host *\n  IdentityFile {tmp_path}/key\n  UserKnownHostsFile {tmp_path}/known\n"
        )

        server = "{}:{}".format(*kafka.nodes[1].address)
        options = f"--bootstrap-server {server} --ssh-config {tmp_path}/config -b 2 --dry-run"
        command = [sys.executable, "-m", "kafka_rolling_restart", *shlex.split(options)]
        process = subprocess.run(command, capture_output=True, text=True, timeout=60)

    assert jump_host.destinations == {("127.0.0.2", port)}, process.stdout + process.stderr


KAFKA_UTILS_TASK = """
from kafka_utils.kafka_rolling_restart.task import PreStopTask

class Note(PreStopTask):
    def parse_args(self, args):
        return args[0]

    def run(self, host):
        with open(self.args, "a") as file:
            file.write(host)
"""


def test_cluster_file_and_task_of_kafka_utils_work(task_directory):
    """The task appends the name of each host to the file that --task-args names."""
    (task_directory / "note.py").write_text(KAFKA_UTILS_TASK)
    (task_directory / "main.yaml").write_text(
        "clusters:\n  east:\n    broker_list: [n1:9092, n2:9092, n3:9092]\n"
        "local_config:\n  cluster: east\n"
    )
    argv = [
        "--cluster-type=main",
        f"--discovery-base-path={task_directory}",
        "--no-confirm",
        *SHORT_RUN,
    ]
    argv += ["--task=note", "--task-args=hosts.txt"]
    world = make_world()

    def set_up_with_simulated_cluster(_argv):
        setup = make_setup(parse(argv), argv, environ={}, ask=None, report=world.report)
        hosts = SimulatedHostFactory(**{**vars(setup.hosts), "clock": world.clock}, world=world)
        return replace(setup, registry=world.registry, hosts=hosts)

    world._setup = set_up_with_simulated_cluster

    assert world.run_cli().exit_code == 0
    assert (task_directory / "hosts.txt").read_text() == "n1n2n3"
