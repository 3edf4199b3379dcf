"""Changes to the nodes' own credentials, on a real cluster that is already secured."""

import re
import signal
import time
from itertools import count

import pytest

from tests.support.clusters.lab_edits import MANUAL_CONNECTION, edit, run
from tests.support.clusters.lab_rolls import assert_no_data_loss, followers_of, wait_for_lock_expiry
from tests.support.clusters.reports import AS_JSON, report_in, report_of
from tests.support.readers.manual import recipe_block

from .base import TOPIC
from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .kafka_tools import run_kafka_tool
from .kraft import KraftLab
from .mixed_traffic import mixed_traffic
from .producer import Producer
from .settings import SCRAM

SCRAM_MODULE = "org.apache.kafka.common.security.scram.ScramLoginModule required"
LOGIN = 'username="kafka" password="old-secret"'
NODES = "User:CN=node"  # their principal on the controller listener
WATCH = ("--watch-clients", "--check-count", "10", "--check-interval", "5")
ROLL_TIMEOUT = 600.0  # s

each_cluster = pytest.mark.parametrize(
    "options", [{"version": "3.9", "combined": True}, {"version": "4.4"}], ids=["3.9", "4.4"]
)


class SecuredLab(KraftLab):
    """Mutual TLS to the controllers, SCRAM between the brokers, and ACLs. The PLAINTEXT listener
    stays for the lab and the tool."""

    def _settings_of(self, node, roles):
        protocols = "PLAINTEXT:PLAINTEXT,CONTROLLER:SSL,SASL_SSL:SASL_SSL"
        settings = super()._settings_of(node, roles) | {
            "listener.security.protocol.map": protocols,
            "ssl.keystore.type": "PEM",
            "ssl.keystore.location": self.issue(node, node.address),
            "ssl.truststore.type": "PEM",
            "ssl.truststore.location": self.authority.file,
            "listener.name.controller.ssl.client.auth": "required",
            "super.users": f"User:ANONYMOUS;User:kafka;{NODES}",
        }
        if "broker" not in roles:
            return settings
        return settings | {
            "inter.broker.listener.name": "SASL_SSL",
            "sasl.mechanism.inter.broker.protocol": SCRAM,
            f"listener.name.sasl_ssl.{SCRAM.lower()}.sasl.jaas.config": f"{SCRAM_MODULE} {LOGIN};",
        }

    def issue(self, node, *names):
        """Replace a node's key store. All certificates have the same subject."""
        return self.authority.issue("node", *names).replace(node.directory / "key.pem")

    def _try_create_topic(self):
        self.add_user("kafka", "old-secret", acls=())
        return super()._try_create_topic()


def has_snapshot(node):
    snapshots = node.directory.glob("data/__cluster_metadata-0/*.checkpoint")
    return any(b"kafka-2" in path.read_bytes() for path in snapshots)


def leader_ids(lab):
    """Return the leaders of all partitions, with -1 for one that is offline."""
    with lab.admin() as admin:
        topics = admin.describe_topics()
    return {partition["leader_id"] for topic in topics for partition in topic["partitions"]}


@each_cluster
def test_advice_ends_the_outage_after_a_password_was_changed_in_place(boot, options):
    lab = boot(SecuredLab, **options)
    with mixed_traffic(lab, f"bootstrap.servers={lab.bootstrap}", ["orders", "clicks"]):
        # An isolated coordinator could not record the stall for the later run.
        wait_for("the lock has a coordinator", lambda: bool(lab.lock_coordinator()), 60)
        coordinator, _port = lab.lock_coordinator()
        leader_id = lab.quorum_leader()
        hosts = sorted(
            lab.hosts, key=lambda host: host.address == coordinator or host.id == leader_id
        )
        first = hosts[0]
        order = ",".join(str(host.id) for host in hosts)
        lab.add_user("kafka", "new-secret", acls=())
        edit(lab.hosts, "old-secret", "new-secret")

        first_run = lab.launch("-t", "lab", "--no-confirm", "--broker-ids", order, *WATCH, AS_JSON)
        first_run.wait_for("DO NOT STOP", ROLL_TIMEOUT)
        first_run.send(signal.SIGINT)
        interrupted = first_run.finish(ROLL_TIMEOUT)
        print(interrupted.output)
        later_run = run(lab, "--unhealthy-time-limit 10", ExitCode.REFUSED)

        assert lab.observer.nodes_with_new_pid() == [first.id]
        for warning in re.findall(".*Stop broker .*", interrupted.output):  # before the ISR shrank
            assert "Do not stop a broker that has become the only in-sync replica" in warning
        for result in (interrupted, later_run):
            assert f"DO NOT STOP broker {first.id}" in result.last_message
            assert "Stop broker" not in result.last_message

        lab.add_user("kafka", "old-secret", acls=())
        edit(lab.hosts, "new-secret", "old-secret")
        lab.wait_healthy()
        with Producer(lab.broker_list, TOPIC) as producer:
            report = report_of(interrupted)
            stop, start = report.step_commands
            assert run_printed_command(stop, lab.env).exit_code == 0
            wait_for("the broker has exited", lambda: not first.is_up(), 60)
            assert leader_ids(lab) == {host.id for host in hosts[1:]}
            assert run_printed_command(start, lab.env).exit_code == 0
            lab.wait_healthy()
            resumed = run_printed_command(report.resume, lab.env, ROLL_TIMEOUT)
            produced = producer.finish()

    assert resumed.exit_code == 0, resumed.output
    assert "has resumed" in resumed.output
    assert_no_data_loss(produced)


@each_cluster
@pytest.mark.parametrize("coordinates_lock", [False, True])
def test_isolated_broker_is_named_without_watching_clients(boot, pager, options, coordinates_lock):
    lab = boot(SecuredLab, **options)
    with mixed_traffic(lab, f"bootstrap.servers={lab.bootstrap}", ["orders", "clicks"]):
        wait_for("the lock has a coordinator", lambda: bool(lab.lock_coordinator()), 60)
        coordinator, _port = lab.lock_coordinator()
        first = next(
            host for host in lab.hosts if (host.address == coordinator) is coordinates_lock
        )
        lab.add_user("kafka", "new-secret", acls=())
        edit(lab.hosts, "old-secret", "new-secret")

        streak = "--check-count 16 --check-interval 5 --unhealthy-time-limit 45"
        options = f"--broker-ids {first.id} --elect-preferred-leaders {streak}"
        stopped = pager.run_job(lab, options, ExitCode.ENDED_EARLY)
        pager.assert_paged(f"DO NOT STOP broker {first.id}")
        dry_run = run(lab, "--dry-run", ExitCode.REFUSED)
        later_run = run(lab, "--unhealthy-time-limit 10", ExitCode.REFUSED)

        assert lab.observer.nodes_with_new_pid() == [first.id]
        assert stopped.stderr.count("DO NOT STOP") == 2  # a warning, and the last message
        assert (later_run.code == "cluster-not-healthy") is not coordinates_lock
        for result in (stopped, dry_run, later_run):
            assert result.last_message.count(f"DO NOT STOP broker {first.id}") == 1
            assert "--accept-out-of-sync" not in result.output

        lab.add_user("kafka", "old-secret", acls=())
        lab.wait_healthy()


def create_topics_during(lab, background_run, leader_id, report_file):
    """Create a topic on a broker every 20 s. Yield the run's open incidents every second."""
    replicas = sorted((host.id for host in lab.hosts), key=lambda node: node != leader_id)
    for second in count():
        if not background_run.is_running():
            return
        if second % 20 == 0:
            with lab.admin() as admin:
                admin.create_topics({f"new-{second}": {"assignments": {0: replicas}}})
        time.sleep(1)
        yield report_in(report_file).incidents


@pytest.mark.parametrize("second_event", ["new topics", "stop"])
def test_isolation_outlasts_a_second_event_and_its_steps_end_it(boot, tmp_path, second_event):
    lab = boot(SecuredLab, version="3.9", combined=True)
    report_file = tmp_path / "roll.json"
    with mixed_traffic(lab, f"bootstrap.servers={lab.bootstrap}", ["orders", "clicks"]):
        first = followers_of(lab)[0]
        isolated = ("under-replicated", [first.id])
        lab.add_user("kafka", "new-secret", acls=())
        edit(lab.hosts, "old-secret", "new-secret")
        streak = ("--check-count=16", "--check-interval=5", "--unhealthy-time-limit=80")
        options = (
            f"--broker-ids={first.id}",
            "--elect-preferred-leaders",
            f"--report={report_file}",
        )
        roll = lab.launch("-t", "lab", "--no-confirm", *streak, *options)
        roll.wait_for("DO NOT STOP", ROLL_TIMEOUT)

        if second_event == "stop":
            first.stop()
        else:
            samples = list(create_topics_during(lab, roll, first.id, report_file))
            assert len(samples) > 40
            assert all(isolated in incidents for incidents in samples)
        print(roll.finish(ROLL_TIMEOUT).output)

        report = report_in(report_file)
        assert isolated in report.incidents

        def undo_change():
            lab.add_user("kafka", "old-secret", acls=())
            edit(lab.hosts, "new-secret", "old-secret")

        by_hand = {"Undo": undo_change}
        if second_event == "new topics":
            by_hand["back in the ISR"] = lab.wait_healthy
            by_hand["has exited"] = lambda: wait_for("it has exited", lambda: not first.is_up(), 60)

        def in_shell(command):  # the lab has no Kafka scripts, and this one only lists partitions
            return run_printed_command(command.replace("kafka-topics.sh", "true"), lab.env)

        report.follow_steps(in_shell, by_hand)
        lab.wait_healthy()
        # If the isolated broker was the lock's coordinator, it could not store the release. The
        # next coordinator then restores the lock for one session.
        wait_for_lock_expiry(lab)
        run(lab, "--dry-run")


@each_cluster
def test_recipe_for_a_new_scram_user_fails_no_write(boot, options):
    lab = boot(SecuredLab, **options)

    def step(phrase):
        command = recipe_block(phrase, "authentication.rst")
        return command.replace(MANUAL_CONNECTION, f"--bootstrap-server {lab.bootstrap}")

    options = step("--roles all").splitlines()[-1]

    with Producer(lab.broker_list, TOPIC) as producer:
        run_kafka_tool(lab, step("--add-config"))
        edit(lab.nodes, "User:kafka;", "User:kafka;User:kafka-2;")
        run(lab, options)
        edit(lab.hosts, LOGIN, 'username="kafka-2" password="PASSWORD"')
        run(lab, options)
        lock_out = step("--add-config").replace("kafka-2", "kafka").replace("PASSWORD", "unused")
        run_kafka_tool(lab, lock_out)
        edit(lab.nodes, "User:kafka;", "")
        # This stands in for the day's wait, without which a restarted broker has no users at all.
        edit(lab.nodes, "", "metadata.log.max.snapshot.interval.ms=1000\n")
        run(lab, options)
        wait_for("each node has a snapshot", lambda: all(map(has_snapshot, lab.nodes)), 60)
        run_kafka_tool(lab, step("--delete-config"))
        run(lab, options)
        result = producer.finish()

    print(result)
    assert_no_data_loss(result)
    assert result.refused == 0


@each_cluster
def test_comma_in_super_users_is_refused_and_the_fix_rolls(boot, options):
    lab = boot(SecuredLab, **options)
    pids = lab.pids()

    edit(lab.nodes, NODES, f"{NODES},User:alice")
    refusal = run(lab, "--roles all", ExitCode.REFUSED)
    assert refusal.stderr.count("Replace that comma") == 3
    assert "alice" not in refusal.output
    assert lab.pids() == pids

    edit(lab.nodes, ",User:alice", ";User:CN=alice,OU=ops")
    assert run(lab, "--roles all --quiet").output == ""
    assert set(lab.pids().values()).isdisjoint(pids.values())


@each_cluster
def test_certificate_without_the_address_of_its_voter_is_refused_and_the_fix_rolls(boot, options):
    lab = boot(SecuredLab, **options)
    pids = lab.pids()

    for voter in lab.voters:
        lab.issue(voter, "localhost")
    refusal = run(lab, "--roles all --dry-run --quiet", ExitCode.REFUSED)
    assert refusal.stderr.count("LOSE THE QUORUM") == 3
    assert lab.pids() == pids

    for voter in lab.voters:
        lab.issue(voter, "localhost", voter.address)
    assert run(lab, "--roles all --quiet").output == ""
    assert set(lab.pids().values()).isdisjoint(pids.values())


def test_task_that_installs_such_a_certificate_stops_the_roll_at_the_first_controller(boot):
    lab = boot(SecuredLab)
    renewed = lab.authority.issue("node", "localhost").replace(lab.directory / "renewed.pem")

    command = f"""--while-stopped 'cp {renewed} "$LAB_HOST/key.pem"'"""
    report = report_of(run(lab, f"--roles controllers {command} {AS_JSON}", ExitCode.ENDED_EARLY))

    (first,) = lab.observer.nodes_with_new_pid()
    assert report.incidents == [("certificate-not-valid", [first])]

    # The only step is to make the command install a valid certificate.
    lab.authority.issue("node", *(voter.address for voter in lab.voters)).replace(renewed)
    resumed = run_printed_command(report.resume, lab.env, ROLL_TIMEOUT)
    assert resumed.exit_code == 0, resumed.output
    assert lab.observer.nodes_with_new_pid() == [voter.id for voter in lab.voters]
