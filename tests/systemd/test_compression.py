"""A broker whose /tmp is full or noexec, under compressed writes. The tests follow the advice."""

import subprocess
from contextlib import ExitStack, contextmanager, nullcontext
from pathlib import Path

import pytest

from tests.lab.command import ExitCode, environment, run_printed_command
from tests.lab.daemon import Daemon, wait_for
from tests.lab.jars import fetch_jars
from tests.lab.java import java_command
from tests.lab.mixed_traffic import SOURCE as MIXED_TRAFFIC
from tests.support.clusters.reports import AS_JSON, report_of
from tests.support.clusters.systemd_runs import temporarily_edited

from . import units
from .fleet import RUN_TIMEOUT, TOPIC
from .network import on_the_bridge
from .rootfs import OPERATOR, SERVICE_USER

WRITES = Path(__file__).with_name("CompressedWrites.java")
FILL = "cat /dev/zero > /tmp/filler; sync -f /tmp; cat /dev/zero >> /tmp/filler; true"
MAKE_ROOM = "rm /tmp/filler"
CODECS = {"snappy", "zstd"}
# long enough to learn which traffic is steady, and to see that it has stalled
WATCHED_CHECKS = ("--check-interval=5", "--check-count=7", "--unhealthy-time-limit=75")


def roll(fleet, *arguments):
    result = fleet.roll("--broker-ids=2", "--quiet", "--elect-preferred-leaders", *arguments)
    print(arguments, result.output)
    return result


def assert_silent(result):
    assert (result.exit_code, result.output) == (0, "")


def java(fleet, source):
    return java_command(fetch_jars("4.1"), fleet.home, "128m", "OFF", str(source))


def rejected_codecs(fleet):
    with on_the_bridge():
        command = [*java(fleet, WRITES), fleet.bootstrap, TOPIC]
        return set(subprocess.check_output(command, text=True, timeout=120).split())


def edit_unit(system, line):
    system.write("etc/systemd/system/kafka.service.d/test.conf", f"[Service]\n{line}\n")
    system.run("systemctl daemon-reload")


def restrict_login(system):
    system.write("etc/sudoers.d/ops", units.sudoers([units.BROKER]), mode=0o440)


@contextmanager
def small_tmp(system, directory):
    """Give a host a small ext4 as /tmp, and its operator full sudo."""
    image = directory / f"{system.name}.ext4"
    subprocess.run(["mkfs.ext4", "-q", image, "64M"], check=True)
    device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
    try:
        numbers = Path("/sys/block", Path(device).name, "dev").read_text().strip().replace(":", " ")
        system.run(f"mknod /dev/disk0 b {numbers} && mount /dev/disk0 /tmp && chmod 1777 /tmp")
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)  # takes effect at the unmount
    sudoers = system.root / "etc/sudoers.d/ops"
    try:
        with temporarily_edited(sudoers, lambda _text: f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"):
            yield system
    finally:
        system.run("systemctl stop kafka; umount /tmp; rm /dev/disk0; systemctl start kafka")


@contextmanager
def steady_writes(fleet, directory, codec):
    properties = directory / "client.properties"
    properties.write_text(f"bootstrap.servers={fleet.bootstrap}\ncompression.type={codec}\n")
    producer = Daemon("producer", [*java(fleet, MIXED_TRAFFIC), str(properties), TOPIC], directory)
    with on_the_bridge():
        producer.start()
    try:
        wait_for("the first write", lambda: "is working" in producer.log.read_text(), 60)
        yield
    finally:
        producer.kill()


@pytest.fixture
def system(fleet, tmp_path, request):
    """The host of broker 2, with a small /tmp, from which the broker has loaded both libraries. The
    parameter is a line for its unit."""
    with small_tmp(fleet.nodes[2].system, tmp_path) as system:
        edit_unit(system, getattr(request, "param", ""))
        assert_silent(roll(fleet))
        assert not rejected_codecs(fleet)
        yield system


@pytest.fixture
def hosts(fleet, tmp_path):
    """Like `system`, for all three brokers."""
    with ExitStack() as stack:
        for system in fleet.systems.values():
            stack.callback(fleet.wait_healthy)  # so that the quorum survives the next stop
            stack.enter_context(small_tmp(system, tmp_path))
        assert_silent(fleet.roll("--quiet", "--elect-preferred-leaders"))
        assert not rejected_codecs(fleet)
        yield list(fleet.systems.values())


@pytest.mark.parametrize("system", ["PrivateTmp=no", "PrivateTmp=yes"], indirect=True)
def test_full_tmp_is_refused_until_there_is_room(fleet, system):
    system.run(FILL)
    files = system.run("find /tmp /dev/shm")

    refused = roll(fleet)

    assert refused.exit_code == ExitCode.REFUSED
    assert "no room in /tmp," in refused.output
    assert system.run("find /tmp /dev/shm") == files
    not_stopped = roll(fleet, "--before-stop=true", "--unhealthy-time-limit=20")
    assert not_stopped.exit_code == ExitCode.ENDED_EARLY
    assert not rejected_codecs(fleet)

    assert roll(fleet, "--before-stop=rm /tmp/filler").exit_code == 0
    assert not rejected_codecs(fleet)
    assert_silent(roll(fleet, "--dry-run"))


def test_restricted_login_is_warned_of_a_full_tmp(fleet, system):
    restrict_login(system)
    assert_silent(roll(fleet, "--dry-run"))
    system.run(FILL)

    result = roll(fleet, "--dry-run", *WATCHED_CHECKS)

    assert result.exit_code == 0
    (warning,) = result.output.splitlines()
    assert "/tmp has almost no free space" in warning


def roll_all(fleet, *arguments):
    """Return the result of an unattended roll, and the nodes that it has restarted."""
    before = {node.id: node.invocation for node in fleet.brokers}
    result = fleet.roll(*WATCHED_CHECKS, *arguments)
    print(arguments, result.output)
    return result, [node for node in fleet.brokers if node.invocation != before[node.id]]


@pytest.mark.parametrize(
    ("fault", "repair", "is_restricted", "options"),
    [
        (FILL, MAKE_ROOM, True, []),
        (FILL, MAKE_ROOM, False, ["--while-stopped=true"]),
        ("mount -o remount,noexec /tmp", "mount -o remount,exec /tmp", False, []),
    ],
    ids=["restricted login", "command that makes no room", "noexec"],
)
def test_unattended_roll_stops_at_the_first_broker_that_rejects_writes(
    fleet, hosts, tmp_path, fault, repair, is_restricted, options
):
    for host in hosts:
        host.run(fault)
        if is_restricted:
            restrict_login(host)

    with steady_writes(fleet, tmp_path, "zstd"):
        stalled, (first,) = roll_all(fleet, "--quiet", AS_JSON, *options)

        assert (stalled.exit_code, stalled.code) == (ExitCode.ENDED_EARLY, "clients-stalled")
        assert report_of(stalled).find_in_steps("^Fix /tmp")
        assert rejected_codecs(fleet) == CODECS

        repeated, restarted = roll_all(fleet, "--quiet", *options)

        assert (repeated.exit_code, repeated.code) == (ExitCode.ENDED_EARLY, "clients-stalled")
        assert restarted == [first]

        first.system.run("service kafka stop")
        for host in hosts:
            host.run(repair)
        first.system.run("service kafka start")
        fleet.wait_healthy()
        before = {node.invocation for node in fleet.brokers if node != first}
        with on_the_bridge():
            resumed = run_printed_command(
                report_of(stalled).resume, environment(fleet.home), RUN_TIMEOUT
            )

    assert resumed.exit_code == 0, resumed.output
    assert before.isdisjoint(node.invocation for node in fleet.brokers)
    assert not rejected_codecs(fleet)


@pytest.mark.parametrize(
    ("codec", "is_restricted", "options"),
    [("lz4", True, []), (None, True, []), ("zstd", False, [f"--while-stopped={MAKE_ROOM}"])],
    ids=["lz4", "idle", "command that makes room"],
)
def test_watched_roll_finishes_if_no_write_is_rejected(
    fleet, hosts, tmp_path, codec, is_restricted, options
):
    for host in hosts:
        host.run(FILL)
        if is_restricted:
            restrict_login(host)

    with steady_writes(fleet, tmp_path, codec) if codec else nullcontext():
        result, restarted = roll_all(fleet, *options)

    assert (result.exit_code, restarted) == (0, fleet.brokers)
    assert "clients are watched because" in result.output
    assert result.output.count("clients are writing through it again") == (3 if codec else 0)


def test_warnings_of_the_dynamic_loader_cause_no_false_alarm(fleet, system):
    system.write("etc/ld.so.preload", "/usr/lib/removed.so\n")
    try:
        assert_silent(roll(fleet, "--dry-run"))
        restrict_login(system)
        system.run(f"chmod o-x {fleet.nodes[2].data}")
        assert_silent(roll(fleet, "--dry-run"))
    finally:
        system.run(f"rm /etc/ld.so.preload; chmod o+x {fleet.nodes[2].data}")


@pytest.mark.parametrize(
    "system", ["PrivateTmp=no", "PrivateTmp=yes", "ProtectSystem=full"], indirect=True
)
def test_noexec_gets_a_warning_and_does_the_harm_that_it_names(fleet, system):
    system.run("mount -o remount,noexec /tmp")

    result = roll(fleet)

    assert result.exit_code == 0
    assert result.output.count("/tmp is mounted noexec") == 1
    assert rejected_codecs(fleet) == CODECS


def test_broker_with_its_own_directory_needs_nothing_of_tmp(fleet, system):
    own = "/srv/kafka-tmp"  # snappy would create it again if the broker could write to /srv
    system.run(f"mount -o remount,noexec /tmp && install -d -o {SERVICE_USER} {own}")
    edit_unit(system, f"Environment=KAFKA_OPTS=-Djava.io.tmpdir={own}")
    script = system.root / "opt/kafka/bin/kafka-run-class.sh"
    with temporarily_edited(script, lambda text: text.replace(" -cp ", " $KAFKA_OPTS -cp ")):
        assert roll(fleet).exit_code == 0
        assert not rejected_codecs(fleet)
        system.run(FILL)
        assert_silent(roll(fleet))
        assert not rejected_codecs(fleet)

        system.run(f"chown root {own}")
        assert f"{own} is no longer writable" in roll(fleet, "--dry-run").output
        system.run(f"rm -r {own}")
        assert f"{own} no longer exists" in roll(fleet).output
        assert rejected_codecs(fleet) == CODECS

        system.run(f"install -d -o {SERVICE_USER} {own}")
        assert_silent(roll(fleet))
        assert not rejected_codecs(fleet)
