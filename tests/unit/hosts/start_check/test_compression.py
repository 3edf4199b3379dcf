"""The room for the compression libraries. tests/systemd/test_compression.py has real brokers."""

import shutil
import subprocess

import pytest

from kafka_rolling_restart.hosts.facts import CONFIGURATION, SCRIPT
from kafka_rolling_restart.hosts.start_check.compression import FAILED, HIDDEN, CompressionDirs
from kafka_rolling_restart.hosts.start_check.response import (
    Configuration,
    find_warnings,
    judge_configuration,
)
from tests.support.local.query_script import run_in_shell

# A line of /proc/PID/maps, and the libraries of Kafka 4.1.
MAPPING = "7f2089c00000-7f2089cec000 r-xp 00000000 fe:00 9977948                    {path}\n"
SNAPPY = "snappy-1.1.10-26b52db1-96c8-41e0-af05-b39670fefbe0-libsnappyjava.so"
ZSTD = "libzstd-jni-1.5.6-1011539256157662628563.so (deleted)"
WRITE_TO_FULL_DISK = "exec > /dev/full"


class Host:
    """A process's directory in /proc, and the directory of its libraries."""

    def __init__(self, directory):
        self.process = directory
        self.temporary = directory / "kafka tmp"
        self.temporary.mkdir()
        (directory / "root").symlink_to("/")
        (directory / "mountinfo").touch()
        self.load(SNAPPY, ZSTD)

    def load(self, *names, directory=None):
        lines = [MAPPING.format(path=f"{directory or self.temporary}/{name}") for name in names]
        (self.process / "maps").write_text("".join(lines))

    def before_each_write(self, command):
        head = self.process / "head"
        head.write_text(
            f'#!/bin/sh\n[ "$1" != -c ] || {command}\nexec {shutil.which("head")} "$@"\n'
        )
        head.chmod(0o755)

    def check(self, setup="", shell="sh -s"):
        script = (
            f"{SCRIPT}{CONFIGURATION}process={self.process} is_owner=yes\n{setup}\n"
            "answer check_compression 2> /dev/null\n"
        )
        output = run_in_shell("sh", shell, script, path=str(self.process))
        assert list(self.temporary.iterdir()) == []
        return judge_configuration(output, Configuration())

    def check_on_tmpfs(self, options, setup=""):
        unshare = "unshare --map-root-user --mount"
        trial = subprocess.run(f"{unshare} mount -t tmpfs none /tmp", shell=True, check=False)
        if trial.returncode:
            pytest.skip("this user cannot create a mount namespace")
        mount = f"mount -t tmpfs -o {options} none '{self.temporary}'"
        return self.check(f"{mount}; {setup}", shell=f"{unshare} sh -s")


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


def test_directory_with_room_gets_no_finding(host):
    assert host.check().compression == CompressionDirs()


@pytest.mark.parametrize("libraries", [[SNAPPY], [ZSTD], [SNAPPY, ZSTD]])
def test_full_directory_of_a_loaded_library_is_named_once(host, libraries):
    host.load(*libraries)
    host.before_each_write(WRITE_TO_FULL_DISK)

    assert host.check().compression == CompressionDirs(full=(str(host.temporary),))


def test_lz4_and_installed_libraries_need_no_room(host):
    host.load("liblz4-java-1234567890123.so", "libsnappyjava.so", "libzstd-jni-1.5.6-10.so")
    host.before_each_write(WRITE_TO_FULL_DISK)

    assert host.check().compression == CompressionDirs()


@pytest.mark.parametrize("options", ["size=1m", "nr_inodes=1", "size=1m,noexec"])
def test_file_system_without_blocks_or_inodes_is_full(host, options):
    assert host.check_on_tmpfs(options).compression.full == (str(host.temporary),)


@pytest.mark.parametrize(("options", "state"), [("noexec", "noexec"), ("ro", "no longer writable")])
def test_unusable_file_system_is_only_an_urgent_warning(host, options, state):
    result = host.check_on_tmpfs(options)

    (warning,) = find_warnings(result)
    assert warning.is_urgent
    assert state in warning.text
    assert not result.compression.full


def test_warnings_of_the_dynamic_loader_change_no_result(host):
    stale_preload = f"export LD_PRELOAD={host.process}/removed.so"

    assert host.check(stale_preload).compression == CompressionDirs()
    assert host.check_on_tmpfs("size=1m", stale_preload).compression.full
    (warning,) = find_warnings(host.check_on_tmpfs("noexec", stale_preload))
    assert "noexec" in warning.text

    host.before_each_write("exit 1")
    assert host.check(stale_preload).compression == CompressionDirs(skipped=FAILED)


def test_missing_directory_is_only_a_warning_and_none_if_systemd_creates_a_new_one(host):
    host.load(ZSTD, directory="/tmp")
    (host.process / "root").unlink()

    (warning,) = find_warnings(host.check())
    assert warning.text.startswith("/tmp no longer exists")

    private = "9 8 7:0 /systemd-private-a1-kafka.service-b2/tmp//deleted /tmp rw - ext4 /dev/a rw\n"
    (host.process / "mountinfo").write_text(private)
    assert "no longer exists" not in str(host.check().compression)


def test_probe_that_times_out_finds_nothing_and_leaves_no_file(host):
    host.before_each_write(f"{{ touch {host.process}/began; sleep 20; }}")

    assert host.check("PROBE_LIMIT_S=1").compression == CompressionDirs(skipped=FAILED)
    assert (host.process / "began").exists()


def test_process_that_cannot_be_inspected_is_not_called_sound(host):
    assert host.check("is_owner=").compression == CompressionDirs(is_denied=True)

    (host.process / "maps").unlink()
    assert host.check().compression == CompressionDirs(skipped=HIDDEN)


@pytest.mark.parametrize(("size", "count"), [("1m", 1), ("3m", 0), ("0", 0)])
def test_restricted_login_is_warned_of_a_full_temporary_directory(host, size, count):
    setup = f"is_owner= arguments='-Djava.io.tmpdir={host.temporary}'"

    result = host.check_on_tmpfs(f"size={size}", setup)  # 0 means no limit

    assert [warning.is_urgent for warning in find_warnings(result)] == [True] * count
    assert not result.compression.full


def test_room_is_judged_again_while_kafkas_verdict_is_kept():
    full = judge_configuration("compression full /tmp\nmark 1\nend", Configuration(mark="1"))
    freed = judge_configuration("mark 1\nend", full)

    assert full.compression.full == ("/tmp",)
    assert freed == Configuration(mark="1")
