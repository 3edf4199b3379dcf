"""Whether the files of a unit have changed: the real script, with a fake of systemctl."""

import os
import time
from pathlib import Path

import pytest

from kafka_rolling_restart.hosts.facts import parse, query_script
from kafka_rolling_restart.hosts.unit import is_outdated
from tests.support.local.query_script import run_in_shell

SYSTEMCTL = """\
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


def write(file: Path, text: str = "[Service]\n") -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    file.write_text(text)


@pytest.mark.parametrize(
    ("is_global", "change", "file", "expected"),
    [
        ("no", "", "", True),  # systemd is right about this unit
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
    tmp_path: Path, is_global: str, change: str, file: str, expected: bool
) -> None:
    write(tmp_path / "systemctl", SYSTEMCTL.format(is_global=is_global, root=tmp_path))
    (tmp_path / "systemctl").chmod(0o755)
    for name in ("lib/kafka.service", "etc/kafka.service.d/heap.conf", "run/systemd-units-load"):
        write(tmp_path / name)
    time.sleep(0.02)  # the times of files advance in ticks
    if change == "remove":
        (tmp_path / file).unlink()
    elif change:
        write(tmp_path / file)
    if change == "unpack":  # a package gives a file the time at which it was built
        os.utime(tmp_path / file, (0, 0))
    script = query_script("unit", "kafka").replace("/run/systemd/", f"{tmp_path}/run/")
    script = script.replace("/etc/systemd/system", f"{tmp_path}/etc")
    script = script.replace("/usr/lib/systemd/system", f"{tmp_path}/lib")
    output = run_in_shell("/bin/sh", "sh -s", script, path=str(tmp_path))
    assert is_outdated(dict(parse(output))) is expected
