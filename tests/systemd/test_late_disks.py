"""A data disk that is mounted late or never, and a log directory that a reboot erases.

The disk of broker 2 is a bind mount of another file system, which waits for `slow.service`. The
tests follow the printed steps under a producer, let that broker lead, and count the records.
"""

import re
import time
from contextlib import closing, contextmanager

import pytest
from kafka import KafkaAdminClient, TopicPartition

from tests.lab.command import ExitCode
from tests.lab.daemon import wait_for
from tests.lab.producer import Producer
from tests.support.clusters.reports import AS_JSON, report_of
from tests.support.clusters.systemd_runs import BOOT_ID, run_in_shell, temporarily_edited

from . import units
from .fleet import CLUSTER_ID, SPARE_DISK
from .fleet import TOPIC as FLEET_TOPIC
from .network import on_the_bridge
from .rootfs import OPERATOR, SERVICE_USER

LOSES_DATA = "restart-loses-data"
LATE_MOUNT = "[disk-may-mount-late]"
WAITS_AFTER_BOOT = "the boot has finished: waiting up to 60 s"
TOPIC = "small-segments"
UNITS = "etc/systemd/system"
PREFERRED_ELECTION = 0


def install(node, path, *lines):
    node.system.write(f"{UNITS}/{path}", "\n".join([*lines, ""]))
    node.system.run("systemctl daemon-reload")


def delay_disk(node, command):
    install(node, "slow.service", "[Service]", "Type=oneshot", f"ExecStart={command}")


def format_command(node):
    storage = f"{units.RUN_CLASS} kafka.tools.StorageTool format -g -t {CLUSTER_ID}"
    return f"{storage} -c {node.properties}"


def format_at_start(node):
    command = f"ExecStartPre={format_command(node)}"
    install(node, "kafka.service.d/format.conf", "[Service]", command)


def mount_disk(node):
    delay_disk(node, "/bin/true")
    node.system.run(f"systemctl start {node.data}")


def require_mount(node, report):
    line = report.find_in_steps("`(RequiresMountsFor=.*?)`")[1]
    install(node, "kafka.service.d/mount.conf", "[Unit]", line)


@pytest.fixture
def node(fleet):
    """Provide broker 2 with its data on the disk. The operator may run any command on its host."""
    node = fleet.nodes[2]
    system = node.system
    system.run(f"systemctl stop kafka; mv {node.data}/data {SPARE_DISK}")
    system.run(f"chown {SERVICE_USER} {SPARE_DISK}")
    options = "bind,nofail,x-systemd.requires=slow.service"
    system.write("etc/fstab", f"{SPARE_DISK} {node.data} none {options} 0 0\n")
    mount_disk(node)
    system.run("systemctl start kafka")
    fleet.wait_healthy()
    full_sudo = f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"
    with temporarily_edited(system.root / "etc/sudoers.d/ops", lambda _text: full_sudo):
        yield node
    system.run(f"systemctl disable --quiet --now kafka; umount {node.data}; : > /etc/fstab; true")
    system.run(f"rm -rf {node.data}/data /{UNITS}/slow.service /{UNITS}/ssh.service.d")
    system.run(f"mv {SPARE_DISK}/data {node.data}; rm -rf {SPARE_DISK}/*")
    fleet.clear_faults()
    assert fleet.roll("--skip=3").exit_code == 0  # an empty plan removes the record of a loss


@contextmanager
def admin_of(fleet):
    with on_the_bridge(), closing(KafkaAdminClient(bootstrap_servers=fleet.bootstrap)) as admin:
        yield admin


@contextmanager
def topic_on(fleet, replicas):
    with admin_of(fleet) as admin:
        configs = {"segment.ms": "1000", "min.insync.replicas": "1"}
        topic = {"assignments": {0: replicas}, "configs": configs}
        admin.create_topics({TOPIC: topic}, wait_for_metadata=True)
    try:
        yield
    finally:
        with admin_of(fleet) as admin:
            admin.delete_topics([TOPIC])


@contextmanager
def keeping_every_record(fleet):
    """Write records during the block, and then read them back from broker 2."""
    producer = Producer(fleet.bootstrap.split(","), TOPIC)
    with on_the_bridge(), producer:
        time.sleep(3)
        yield
        wait_for("broker 2 leads", lambda: elect(fleet) == 2, timeout=90)
        produced = producer.finish()
    assert produced.acknowledged > 100
    assert produced.lost == ()


def elect(fleet):
    with admin_of(fleet) as admin:
        admin.elect_leaders(PREFERRED_ELECTION, {TOPIC: [0]}, raise_errors=False)
        time.sleep(1)
        return admin.describe_topics([TOPIC])[0]["partitions"][0]["leader_id"]


def follow_steps(fleet, node, report, **by_hand):
    """Return the partitions that the steps have moved aside."""
    moved = set()

    def move_partitions():
        segments = node.system.run(report.find_in_steps("`(find .*?)`")[1]).split()
        directories = {segment.rpartition("/")[0] for segment in segments}
        moved.update(path for path in directories if not path.endswith("__cluster_metadata-0"))
        for directory in moved:
            node.system.run(f"mv {directory} {SPARE_DISK}/")

    def delete_clean_shutdown_file():
        node.system.run(f"rm -f {node.data}/data/.kafka_cleanshutdown")

    def run(command):
        # `keeping_every_record` requests the election
        return run_in_shell(fleet, re.sub("^kafka-leader-election.*", "true", command))

    steps = {
        "RequiresMountsFor": lambda: require_mount(node, report),
        "Move the directories": move_partitions,
        "Delete .kafka_cleanshutdown": delete_clean_shutdown_file,
        **by_hand,
    }
    report.follow_steps(run, steps)
    return {path.rpartition("/")[2] for path in moved}


def roll(fleet, *arguments):
    result = fleet.roll_with_reboots(*arguments)
    print(result.stderr if AS_JSON in arguments else result.output)
    return result


@pytest.mark.parametrize("disk", ["late", "before the login"])
def test_broker_that_boots_before_its_disk_is_stopped_and_the_steps_keep_every_record(
    fleet, node, disk
):
    format_at_start(node)
    node.system.run("systemctl enable --quiet kafka")
    delay_disk(node, "/bin/sleep 35")
    if disk == "before the login":
        after = ("[Unit]", f"RequiresMountsFor={node.data}")
        install(node, "ssh.service.d/late.conf", *after, "[Service]", "ExecStartPre=/bin/sleep 5")
    next_boot_id = fleet.systems[3].run(f"cat {BOOT_ID}")
    full_sudo = f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"

    with (
        temporarily_edited(fleet.systems[3].root / "etc/sudoers.d/ops", lambda _text: full_sudo),
        topic_on(fleet, [2, 1, 3]),
        keeping_every_record(fleet),
    ):
        result = roll(fleet, "--broker-ids=2,3", AS_JSON)

        report = report_of(result)
        assert (result.exit_code, report.incidents) == (ExitCode.BROKER_DOWN, [(LOSES_DATA, [2])])
        assert f"not mounted at {node.data} in time: it has started" in report.message
        assert result.stderr.count(LATE_MOUNT) == 1
        assert node.pid == 0
        assert fleet.systems[3].run(f"cat {BOOT_ID}") == next_boot_id
        moved = follow_steps(fleet, node, report, fstab=lambda: mount_disk(node))
        assert disk == "late" or moved == {f"{TOPIC}-0"}

    assert LATE_MOUNT not in roll(fleet, "--broker-ids=2", "--dry-run").output


@pytest.mark.parametrize("boot", ["does not start it", "waits for the mount", "starts it in vain"])
def test_roll_finishes_if_the_broker_does_not_run_before_its_disk(fleet, node, boot):
    if boot == "starts it in vain":
        install(node, "kafka.service.d/again.conf", "[Service]", "Restart=always", "RestartSec=3")
    else:
        format_at_start(node)
    if boot == "waits for the mount":
        install(node, "kafka.service.d/mount.conf", "[Unit]", f"RequiresMountsFor={node.data}")
    if boot != "does not start it":
        node.system.run("systemctl enable --quiet kafka")
    delay_disk(node, "/bin/sleep 25")

    result = roll(fleet, "--broker-ids=2")

    assert result.exit_code == 0
    assert (LATE_MOUNT in result.output) == (boot == "does not start it")
    assert boot != "waits for the mount" or "WARNING" not in result.output
    assert node.system.run(f"systemctl stop kafka; umount {node.data}; ls {node.data}") == ""


def test_disk_that_never_comes_is_named(fleet, node):
    install(node, "kafka.service.d/again.conf", "[Service]", "Restart=always", "RestartSec=3")
    node.system.run("systemctl enable --quiet kafka")
    delay_disk(node, "/bin/false")

    result = roll(fleet, "--broker-ids=2", "--unhealthy-time-limit=30", AS_JSON)

    report = report_of(result)
    assert result.exit_code == ExitCode.BROKER_DOWN
    assert f"not mounted at {node.data} in time: the disk is still missing" in report.message
    mount_disk(node)
    assert run_in_shell(fleet, report.step_commands[0]).exit_code == 0
    fleet.wait_healthy()


@pytest.mark.parametrize("mounter", ["RequiresMountsFor", "start script"])
def test_roll_finishes_if_the_start_mounts_the_disk(fleet, node, mounter):
    format_at_start(node)
    node.system.write("etc/fstab", f"{SPARE_DISK} {node.data} none bind,noauto 0 0\n")
    if mounter == "start script":
        script = f"#!/bin/sh\nmountpoint -q {node.data} || mount {node.data}\n"
        node.system.write("usr/local/sbin/unlock", script, mode=0o755)
        # The drop-ins are read in the order of their names, so this precedes the format.
        install(node, "kafka.service.d/a.conf", "[Service]", "ExecStartPre=+/usr/local/sbin/unlock")
    else:
        install(node, "kafka.service.d/mount.conf", "[Unit]", f"RequiresMountsFor={node.data}")

    result = roll(fleet, "--broker-ids=2", "--unhealthy-time-limit=180")

    assert result.exit_code == 0
    assert result.seconds < 180
    assert (WAITS_AFTER_BOOT in result.output) == (mounter == "start script")
    assert node.system.run(f"systemctl stop kafka; umount {node.data}; ls {node.data}") == ""


def test_wrapper_script_waits_for_a_disk_that_a_service_mounts_after_the_boot(fleet, node):
    system = node.system
    system.write("etc/fstab", "")
    script = f"#!/bin/sh\n{format_command(node)}\nexec {units.START} {node.properties}\n"
    system.write("usr/local/bin/run-kafka", script, mode=0o755)
    wrapper = ("[Service]", "ExecStart=", "ExecStart=/usr/local/bin/run-kafka")
    install(node, "kafka.service.d/wrapper.conf", *wrapper)
    # The boot does not wait for a service of the default type.
    mount = f"systemctl is-system-running --wait; sleep 30; mount --bind {SPARE_DISK} {node.data}"
    service = ("[Service]", f"ExecStart=/bin/sh -c '{mount}'")
    install(node, "attach.service", *service, "[Install]", "WantedBy=multi-user.target")
    system.run("systemctl enable --quiet attach")
    try:
        result = roll(fleet, "--broker-ids=2")
    finally:
        system.run(f"systemctl disable --quiet --now attach; rm /{UNITS}/attach.service")

    assert result.exit_code == 0
    assert WAITS_AFTER_BOOT in result.output
    assert system.run(f"systemctl stop kafka; umount {node.data}; ls {node.data}") == ""


def test_broker_with_a_dead_disk_starts_once_that_is_given_up_as_the_message_says(fleet, node):
    """The second of two disks dies. It has the replica of one partition."""
    system = node.system
    first, point = f"{node.data}/data", "/mnt/second"
    fstab = (system.root / "etc/fstab").read_text()
    entry = f"{SPARE_DISK}/second {point} none bind,nofail,x-systemd.requires=dead.service 0 0\n"
    system.write("etc/fstab", fstab + entry)
    install(node, "dead.service", "[Service]", "Type=oneshot", "ExecStart=/bin/true")
    system.run(
        f"systemctl stop kafka && mkdir -p {SPARE_DISK}/second/data && systemctl start {point} && "
        f"mv {first}/{FLEET_TOPIC}-0 {point}/data && "
        f"grep -v directory.id {first}/meta.properties > {point}/data/meta.properties && "
        f"chown -R {SERVICE_USER} {point} && "
        f"echo log.dirs={first},{point}/data >> {node.properties}"
    )
    install(node, "kafka.service.d/mount.conf", "[Unit]", f"RequiresMountsFor={node.data} {point}")
    system.run("systemctl enable --quiet --now kafka")
    fleet.wait_healthy()
    install(node, "dead.service", "[Service]", "Type=oneshot", "ExecStart=/bin/false")

    result = roll(fleet, "--broker-ids=2", "--unhealthy-time-limit=30", AS_JSON)

    report = report_of(result)
    assert (result.exit_code, report.incidents) == (ExitCode.BROKER_DOWN, [(LOSES_DATA, [2])])
    assert f"not mounted at {point} in time" in report.message
    assert f"`RequiresMountsFor={node.data} {point}`" in report.message
    assert "from log.dirs, from /etc/fstab and from RequiresMountsFor=" in report.message
    system.run(f"sed -i 's|,{point}/data||' {node.properties}")
    system.write("etc/fstab", fstab)
    install(node, "kafka.service.d/mount.conf", "[Unit]", f"RequiresMountsFor={node.data}")
    assert run_in_shell(fleet, report.step_commands[0]).exit_code == 0
    fleet.wait_healthy()


def test_listed_disk_that_comes_back_over_the_broker_leaves_it_stopped(fleet, node):
    format_at_start(node)
    node.system.run(f"systemctl stop kafka; umount {node.data}; systemctl enable -q --now kafka")
    fleet.wait_healthy()
    delay_disk(node, "/bin/sleep 20")
    install(node, "ssh.service.d/late.conf", "[Unit]", f"RequiresMountsFor={node.data}")

    result = roll(fleet, "--broker-ids=2", "--quiet", AS_JSON)

    assert f"/etc/fstab has a disk at {node.data}, but it is not mounted" in result.stderr
    assert (result.exit_code, result.code) == (ExitCode.BROKER_DOWN, LOSES_DATA)
    assert node.pid == 0


def test_plan_warns_about_a_disk_that_a_script_or_a_person_has_mounted(fleet, node):
    def warns(*options):
        return LATE_MOUNT in roll(fleet, "--broker-ids=2", "--dry-run", *options).output

    node.system.run(": > /etc/fstab; systemctl daemon-reload")
    assert warns()
    assert not warns("--quiet")

    format_at_start(node)
    node.system.write("etc/fstab", f"{SPARE_DISK} {node.data} none bind 0 0\n")
    assert not warns()
    node.system.run("systemctl daemon-reload")
    assert not warns()


def add_replica(fleet):
    def is_in_sync():
        return len(admin.describe_topics([TOPIC])[0]["partitions"][0]["isr_nodes"]) == 2

    with admin_of(fleet) as admin:
        admin.alter_partition_reassignments({TopicPartition(TOPIC, 0): [2, 1]})
        wait_for("the new replica is in the ISR", is_in_sync, timeout=60)


@pytest.mark.parametrize(
    ("replicas", "is_restricted"),
    [([2, 1], False), ([2], False), ([2, 1], True)],
    ids=["replicated", "single replica", "restricted login"],
)
def test_disk_over_a_running_broker_is_refused_and_the_steps_keep_every_record(
    fleet, node, replicas, is_restricted
):
    if is_restricted:
        node.system.write("etc/sudoers.d/ops", units.sudoers([units.BROKER]), mode=0o440)
    format_at_start(node)
    with topic_on(fleet, replicas):
        node.system.run(f"systemctl stop kafka; umount {node.data}; systemctl start kafka")
        fleet.wait_healthy()
        wait_for("broker 2 leads", lambda: elect(fleet) == 2, timeout=90)
        with keeping_every_record(fleet):
            mount_disk(node)
            time.sleep(3)
            invocation = node.invocation

            result = fleet.roll(AS_JSON)

            print(result.stderr)
            assert result.exit_code == ExitCode.REFUSED
            assert f"[{LOSES_DATA}]" in result.stderr
            assert node.invocation == invocation
            report = report_of(result)
            assert report.incidents == []
            moved = follow_steps(fleet, node, report, reassign=lambda: add_replica(fleet))
            assert moved == {f"{TOPIC}-0"}

    assert fleet.roll("--dry-run", "--quiet").output == ""


def test_unattended_reboot_is_refused_once_a_tmpfs_has_the_only_replica_of_a_record(fleet, node):
    format_at_start(node)
    node.system.run(f"systemctl stop kafka; mount -t tmpfs none {node.data}; systemctl start kafka")
    try:
        fleet.wait_healthy()
        with topic_on(fleet, [2]):
            assert roll(fleet, "--broker-ids=2", "--dry-run").exit_code == 0
            with on_the_bridge(), Producer(fleet.bootstrap.split(","), TOPIC) as producer:
                result = roll(fleet, "--broker-ids=2")
                produced = producer.finish()
    finally:
        node.system.run(f"systemctl stop kafka; umount {node.data}")

    assert result.exit_code == ExitCode.REFUSED
    assert re.search(rf"topic {TOPIC}\..*\[{LOSES_DATA}]", result.output)
    assert produced.acknowledged
    assert produced.lost == ()
