"""Whether the files of a unit have changed: the real script, with a fake of systemctl."""

import os
import time
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.facts import parse, query_script
from kafka_rolling_restart.hosts.unit import is_outdated
from tests.support.local.query_script import run_in_shell

FAKE_SYSTEMCTL = """\
#!/bin/sh
case $* in
    *init.scope) echo NeedDaemonReload={is_global} ;;
    *LoadState*) printf '%s\\n' Id=kafka.service LoadState=loaded NeedDaemonReload=yes ;;
    *Path*)
        case $* in *FragmentPath*) echo FragmentPath={root}/lib/kafka.service ;; esac
        echo DropInPaths={root}/etc/kafka.service.d/heap.conf
        ;;
esac
"""


def write_file(file: Path, text: str = "[Service]\n") -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


@pytest.mark.parametrize(
    ("global_reload_flag", "change", "file", "should_be_outdated"),
    [
        # systemd's NeedDaemonReload is reliable only if it is not set for all units.
        ("no", "", "", True),
        ("yes", "", "", False),
        ("yes", "write", "lib/other.service", False),
        ("yes", "write", "lib/kafka.service", True),
        ("yes", "unpack", "lib/kafka.service", True),
        ("yes", "write", "etc/kafka.service.d/heap.conf", True),
        ("yes", "remove", "etc/kafka.service.d/heap.conf", True),
        ("yes", "write", "run/system/kafka.service.d/new.conf", True),
    ],
)
def test_only_its_own_files_make_a_unit_outdated(
    tmp_path: Path, global_reload_flag: str, change: str, file: str, should_be_outdated: bool
) -> None:
    """The fake systemctl always reports NeedDaemonReload=yes for kafka.service.

    systemd may set that flag for all units at once (``global_reload_flag``). The flag then says
    nothing about Kafka, so the script checks whether Kafka's unit files changed after the last
    reload. The timestamp of run/systemd-units-load is the time of that reload.
    """
    write_file(
        tmp_path / "systemctl", FAKE_SYSTEMCTL.format(is_global=global_reload_flag, root=tmp_path)
    )
    (tmp_path / "systemctl").chmod(0o755)
    for name in ("lib/kafka.service", "etc/kafka.service.d/heap.conf", "run/systemd-units-load"):
        write_file(tmp_path / name)
    time.sleep(0.02)  # file timestamps have a coarse resolution
    if change == "remove":
        (tmp_path / file).unlink()
    elif change:
        write_file(tmp_path / file)
    if change == "unpack":  # a package gives a file the time at which it was built
        os.utime(tmp_path / file, (0, 0))
    script = query_script("unit", "kafka").replace("/run/systemd/", f"{tmp_path}/run/")
    script = script.replace("/etc/systemd/system", f"{tmp_path}/etc")
    script = script.replace("/usr/lib/systemd/system", f"{tmp_path}/lib")
    output = run_in_shell("/bin/sh", "sh -s", script, path=str(tmp_path))

    assert is_outdated(dict(parse(output))) is should_be_outdated
