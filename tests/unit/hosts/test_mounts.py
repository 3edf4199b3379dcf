"""The mounts of the log directories: the real script, and the warnings for --reboot."""

import os
from types import SimpleNamespace

import pytest

from kafka_rolling_restart.hosts.mounts import (
    find_covering_disks,
    parse_mounts,
    read_boot_order,
)
from kafka_rolling_restart.hosts.profile import Profile
from kafka_rolling_restart.model.broker import Jvm
from kafka_rolling_restart.model.mounts import LateDisks
from tests.support.local.query_script import SHELLS, isolated_script, run_in_shell, run_query

TABLE = r"""
36 25 259:17 / /mnt/disk\0401 rw shared:1 - xfs /dev/nvme1n1 rw
25 1 254:0 / / rw - ext4 /dev/vda rw
30 25 0:40 / /data rw - autofs systemd-1 rw
31 30 8:16 / /data rw shared:2 master:3 - ext4 /dev/sdb rw
"""
LOCKS = """\
1: POSIX  ADVISORY  WRITE 77 103:11:131 0 EOF
1: -> POSIX  ADVISORY  WRITE 77 08:10:131 0 EOF
2: FLOCK  ADVISORY  WRITE 77 fe:00:9 0 EOF
3: POSIX  ADVISORY  WRITE 777 08:10:77 0 EOF
"""
ROOT = "mount 254:0 ext4 /"
OWNER = f"{os.getuid()} {os.getgid()}"


@pytest.mark.parametrize("shell", SHELLS)
def test_each_directory_gets_its_innermost_mount_and_links_are_resolved(shell, tmp_path):
    (tmp_path / "table").write_text(TABLE.lstrip())
    (tmp_path / "locks").write_text(LOCKS)
    (tmp_path / "link").symlink_to("/mnt/disk 1/kafka")
    directories = [str(tmp_path / "link"), "/data/kafka/", "/database"]
    script = isolated_script("log_mounts", OWNER, 77, *directories)
    script = script.replace("/proc/self/mountinfo", f"{tmp_path}/table")

    output = run_in_shell(shell, "sh -s", script.replace("/proc/locks", f"{tmp_path}/locks"))

    mounts = parse_mounts(output, directories)
    assert [(mount.point, mount.type) for mount in mounts.mounts] == [
        ("/mnt/disk 1", "xfs"),
        ("/data", "ext4"),
        ("/", "ext4"),
    ]
    assert mounts.locks == ((259, 17),)
    assert mounts.mounts[1].outer_devices == {(254, 0), (0, 40)}


def test_open_or_deleted_lock_file_is_not_covered(tmp_path):
    script = isolated_script("log_mounts", OWNER, os.getpid(), tmp_path)
    with (tmp_path / ".lock").open("w"):
        assert "covered" not in run_in_shell("sh", "sh -s", script)
        (tmp_path / ".lock").unlink()
        assert "covered" not in run_in_shell("sh", "sh -s", script)


def mounts_of(*lines, kind="ext4", point="/data"):
    response = ["clock 1000", *lines, "path /data/kafka", ROOT, f"mount 8:16 {kind} {point}", "end"]
    return parse_mounts("\n".join(response), ["/data/kafka"])


@pytest.mark.parametrize(
    ("lines", "disks"),
    [
        (["covered /data/kafka", "lock fe:00"], LateDisks(("/data",), 900, ("/data",))),
        (["covered /data/kafka", "lock 08:10"], None),
        (["covered /", "lock fe:00"], None),
        (["lock fe:00"], None),
    ],
    ids=["mounted over it", "overlay", "lazily unmounted", "only the lock"],
)
def test_only_an_open_lock_file_on_another_device_shows_a_covering_disk(lines, disks):
    assert (
        find_covering_disks(mounts_of(*lines), Jvm(0, uptime_ms=100_000), sees_open_files=True)
        == disks
    )


DISKS = {
    "/data/a": ["mount 8:16 ext4 /data"],
    "/data/b/kafka": ["mount 8:16 ext4 /data", "mount 8:32 ext4 /data/b"],
    "/var/kafka": [],
}


@pytest.mark.parametrize(
    ("directories", "locks", "covered"),
    [
        (["/data/a"], ["fe:00"], ("/data",)),
        (["/data/a"], ["08:10", "fe:00"], None),
        (["/data/a"], [], None),
        (["/data/a"], ["08:30"], None),
        (["/data/a", "/var/kafka"], ["fe:00"], None),
        (["/data/a", "/var/kafka"], ["fe:00", "fe:00"], ("/data",)),
        (["/data/a", "/data/b/kafka"], ["08:10"], None),
        (["/data/a", "/data/b/kafka"], ["08:10", "08:10"], ("/data/b",)),
    ],
    ids=[
        "late disk",
        "lock of an agent",
        "no locks shown",
        "hot swap",
        "offline beside a directory on the root disk",
        "late beside a directory on the root disk",
        "offline inner disk",
        "late inner disk",
    ],
)
def test_missing_lock_needs_a_surplus_lock_further_out(directories, locks, covered):
    lines = ["clock 1000", *(f"lock {device}" for device in locks)]
    for directory in directories:
        lines += [f"path {directory}", ROOT, *DISKS[directory]]
    mounts = parse_mounts("\n".join([*lines, "end"]), directories)

    disks = find_covering_disks(mounts, Jvm(0, uptime_ms=0), sees_open_files=False)

    assert (disks and disks.points) == covered


@pytest.mark.parametrize(
    ("listed", "unmounted"),
    [(r"/mnt/disk\x201/", "/mnt/disk 1"), ("/", ""), ("/mnt/disk", ""), ("none", "")],
)
def test_entry_of_fstab_above_a_directory_is_reported_urgently_if_unmounted(listed, unmounted):
    response = f"clock 1\nlisted {listed}\npath /mnt/disk 1/kafka\n{ROOT}\nend"
    mounts = parse_mounts(response, ["/mnt/disk 1/kafka"])

    warnings = read_boot_order(None, mounts, "kafka", False, False).warnings

    assert mounts.mounts[0].unmounted_point == unmounted
    assert [warning.is_urgent for warning in warnings] == [True] * bool(unmounted)


def test_host_without_systemd_gets_no_warning(tmp_path):
    (tmp_path / "systemctl").write_text("#!/bin/sh\nexit 127\n")
    (tmp_path / "systemctl").chmod(0o755)
    queries = SimpleNamespace(send=lambda _limit, *query: run_query("sh", *query, path=tmp_path))
    node = SimpleNamespace(owner_queries=queries, profile=Profile("java", owner=OWNER))

    assert read_boot_order(node, mounts_of(), "", False, is_start_opaque=False).warnings == ()


# The properties of a mount, as systemd 252 shows them.
GENERATED = "FragmentPath /run/systemd/generator/data.mount"
BY_HAND = ("FragmentPath ", "Before local-fs.target umount.target")
PLAIN = (GENERATED, "Before local-fs.target umount.target", "fstab defaults")
NOFAIL = (GENERATED, "Before umount.target", "fstab defaults,nofail")
REQUIRED = (GENERATED, "Before kafka.service umount.target", "fstab defaults,nofail")
REMOTE = (GENERATED, "Before remote-fs.target umount.target", "fstab _netdev")


def urgencies(mount, unit_lines=(), needs_format=False, unit="kafka", **disk):
    """Return for each warning whether it is urgent."""
    response = "\n".join([*unit_lines, "point /data", *mount, "end"])
    queries = SimpleNamespace(send=lambda *_arguments: response)
    node = SimpleNamespace(owner_queries=queries, profile=Profile("java"))
    warnings = read_boot_order(node, mounts_of(**disk), unit, needs_format, False).warnings
    assert all("RequiresMountsFor=/data" in warning.text for warning in warnings)
    return [warning.is_urgent for warning in warnings]


@pytest.mark.parametrize(
    ("mount", "options", "expected"),
    [
        (PLAIN, {}, []),
        (BY_HAND, {"point": "/"}, []),
        (BY_HAND, {"needs_format": True}, [False]),
        (BY_HAND, {"kind": "zfs"}, []),
        (BY_HAND, {"kind": "tmpfs"}, []),
        ((*BY_HAND, "fstab defaults"), {}, []),
        ((*BY_HAND, "fstab nofail"), {}, [False]),
        (NOFAIL, {}, [False]),
        (NOFAIL, {"needs_format": True}, []),
        (NOFAIL, {"needs_format": True, "unit_lines": ["formats yes"]}, [False]),
        ((*NOFAIL, "fstab nofail,x-systemd.automount"), {}, []),
        (REQUIRED, {}, []),
        (REQUIRED, {"unit": ""}, []),
        (REQUIRED, {"unit": "broker"}, [False]),
        (REMOTE, {}, [False]),
        (REMOTE, {"unit_lines": ["unit_after remote-fs.target"]}, []),
    ],
)
def test_plan_warns_about_a_disk_that_the_boot_mounts_late_or_never(mount, options, expected):
    assert urgencies(mount, **options) == expected
