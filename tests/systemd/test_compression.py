"""A broker whose /tmp is full or noexec, under compressed writes. The tests follow the advice."""

import subprocess
from pathlib import Path

import pytest

from tests.lab.command import ExitCode
from tests.lab.daemon import Daemon
from tests.lab.jars import fetch_jars
from tests.lab.java import java_command
from tests.lab.mixed_traffic import SOURCE as MIXED_TRAFFIC
from tests.support.clusters.systemd_runs import temporarily_edited

from . import units
from .fleet import TOPIC
from .network import on_the_bridge
from .rootfs import OPERATOR, SERVICE_USER

WRITES = Path(__file__).with_name("CompressedWrites.java")
FILL = "cat /dev/zero > /tmp/filler; sync -f /tmp; cat /dev/zero >> /tmp/filler; true"
CODECS = {"snappy", "zstd"}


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


@pytest.fixture
def system(fleet, tmp_path, request):
    """The host of broker 2, with a small ext4 as /tmp, from which the broker has loaded both
    libraries. The parameter is a line for its unit."""
    system = fleet.nodes[2].system
    image = tmp_path / "ext4"
    subprocess.run(["mkfs.ext4", "-q", image, "64M"], check=True)
    device = subprocess.check_output(["losetup", "--find", "--show", image], text=True).strip()
    try:
        numbers = Path("/sys/block", Path(device).name, "dev").read_text().strip().replace(":", " ")
        system.run(f"mknod /dev/disk0 b {numbers} && mount /dev/disk0 /tmp && chmod 1777 /tmp")
    finally:
        subprocess.run(["losetup", "--detach", device], check=True)  # takes effect at the unmount
    edit_unit(system, getattr(request, "param", ""))
    sudoers = system.root / "etc/sudoers.d/ops"
    with temporarily_edited(sudoers, lambda _text: f"{OPERATOR} ALL=(ALL) NOPASSWD: ALL\n"):
        assert_silent(roll(fleet))
        assert not rejected_codecs(fleet)
        yield system
    system.run("systemctl stop kafka; umount /tmp; rm /dev/disk0")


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
    system.write("etc/sudoers.d/ops", units.sudoers([units.BROKER]), mode=0o440)
    assert_silent(roll(fleet, "--dry-run"))
    system.run(FILL)

    result = roll(fleet, "--dry-run")

    assert result.exit_code == 0
    (warning,) = result.output.splitlines()
    assert "/tmp has almost no free space" in warning


def test_watch_clients_stops_a_roll_whose_command_makes_no_room(fleet, system, tmp_path):
    system.run(FILL)
    properties = tmp_path / "client.properties"
    properties.write_text(f"bootstrap.servers={fleet.bootstrap}\ncompression.type=zstd\n")
    producer = Daemon("producer", [*java(fleet, MIXED_TRAFFIC), str(properties), TOPIC], tmp_path)
    checks = ("--check-interval=5", "--check-count=12", "--unhealthy-time-limit=120")
    with on_the_bridge():
        producer.start()
    try:
        stalled = roll(fleet, "--while-stopped=true", "--watch-clients", *checks)

        assert "Only --watch-clients" in stalled.output
        assert "[clients-stalled]" in stalled.last_message
        assert rejected_codecs(fleet) == CODECS

        system.run("rm /tmp/filler")
        assert roll(fleet, "--watch-clients", *checks).exit_code == 0
    finally:
        producer.kill()
    assert not rejected_codecs(fleet)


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
