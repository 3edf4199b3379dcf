"""The guide's recipes, with its own scripts, sudoers lines and crontab entry."""

import fcntl
import shlex
import threading
import time
from contextlib import ExitStack

import pytest

from tests.lab.command import CompletedRun, ExitCode
from tests.support.clusters.systemd_runs import BOOT_ID, temporarily_edited
from tests.support.readers.manual import recipe_block

from .fleet import Fleet
from .rootfs import OPERATOR, SERVICE_USER

CLUSTER_FILE = """
clusters:
  lab:
    broker_list: [{brokers}]
    rolling_restart:
      check-interval: 1
      check-count: 3
local_config:
  cluster: lab
"""
# The hosts have no internet access, so this stub shadows apt-get in sudo's PATH.
APT_GET = '#!/bin/sh\necho "$(pgrep -c java) $*" >> /var/log/patched\n'
APT_CONFIG = 'Dir::Etc::SourceList "/srv/repository/list";\nDir::Etc::SourceParts "-";\n'
# Installs version 1 of two empty packages, and offers version 2 of both.
MAKE_REPOSITORY = r"""set -e
mkdir -p /srv/repository/package/DEBIAN && cd /srv/repository
echo 'deb [trusted=yes] file:/srv/repository ./' > list
for name in kafka other; do
    for version in 1 2; do
        printf 'Package: %s\nVersion: %s\nArchitecture: all\nMaintainer: -\nDescription: -\n' \
            $name $version > package/DEBIAN/control
        dpkg-deb --build package $name-$version.deb
    done
    dpkg --install $name-1.deb
    cat package/DEBIAN/control >> Packages
    printf 'Filename: ./%s\nSize: %s\nSHA256: %.64s\n\n' \
        $name-2.deb "$(stat -c %s $name-2.deb)" "$(sha256sum $name-2.deb)" >> Packages
done
"""


def run_and_boot_hosts(fleet: Fleet, command: str) -> CompletedRun:
    _program, *arguments = shlex.split(command)
    run = fleet.launch(*arguments)
    while run.is_running():
        for system in fleet.systems.values():
            system.boot_again()
        time.sleep(0.2)
    return run.finish(timeout=1)


def test_monthly_patching_is_silent_and_needs_only_its_sudoers_line(fleet: Fleet) -> None:
    """The test runs the guide's monthly cron job, with only the guide's sudoers line installed. The
    job must patch and reboot one host at a time, and print nothing."""
    systems = fleet.systems.values()
    cluster_file = fleet.home / ".kafka_discovery/main.yaml"
    cluster_file.parent.mkdir(exist_ok=True)
    cluster_file.write_text(CLUSTER_FILE.format(brokers=fleet.bootstrap))
    sudoers = recipe_block("NOPASSWD").replace("NAME", OPERATOR)
    # "0 4 1" finds the guide's crontab entry, whose first five fields are the schedule.
    *_schedule, commands = recipe_block("0 4 1").split(maxsplit=5)
    boot_ids = {system.run(f"cat {BOOT_ID}") for system in systems}

    with ExitStack() as stack:
        for system in systems:
            system.write("usr/local/sbin/patch-host", recipe_block("dist-upgrade"), mode=0o755)
            system.write("usr/local/bin/apt-get", APT_GET, mode=0o755)
            stack.callback((system.root / "usr/local/bin/apt-get").unlink)
            system.write("usr/local/bin/dpkg-query", "#!/bin/sh\necho 1\n", mode=0o755)
            stack.callback((system.root / "usr/local/bin/dpkg-query").unlink)
            stack.enter_context(
                temporarily_edited(system.root / "etc/sudoers.d/ops", lambda _text: sudoers)
            )
        port_monitor = stack.enter_context(fleet.port_monitor())
        for command in commands.split(" && "):
            result = run_and_boot_hosts(fleet, command)
            assert result.exit_code == 0
            assert result.output.strip() == ""

    assert port_monitor.max_down_at_once() == 1

    for system in systems:
        assert system.run(f"cat {BOOT_ID}") not in boot_ids
        # The apt-get stub logs the number of running JVMs, followed by its arguments. A count of
        # "0" shows that Kafka was stopped during the call.
        calls = [line.split() for line in system.run("cat /var/log/patched").splitlines()]
        java_counts_and_last_words = [(fields[0], fields[-1]) for fields in calls]
        assert java_counts_and_last_words == [("0", "update"), ("0", "kafka=1")]


@pytest.mark.parametrize("held", ["", "kafka"], ids=["not held", "held by the operator"])
def test_patch_script_waits_for_dpkg_and_keeps_kafka_as_it_is(systems: Fleet, held: str) -> None:
    """The real apt-get upgrades from a local repository, while dpkg's lock is taken."""
    system = systems.systems[1]
    system.write("usr/local/sbin/patch-host", recipe_block("dist-upgrade"), mode=0o755)
    system.write("srv/apt.conf", APT_CONFIG)
    system.run(MAKE_REPOSITORY)
    try:
        if held:
            system.run(f"apt-mark hold {held}")
        with (system.root / "var/lib/dpkg/lock-frontend").open("w") as lock:
            fcntl.lockf(lock, fcntl.LOCK_EX)
            threading.Timer(5.0, lock.close).start()
            output = system.run("APT_CONFIG=/srv/apt.conf /usr/local/sbin/patch-host 2>&1")

        assert "Waiting for cache lock" in output
        assert system.run("dpkg-query --show kafka other").split() == ["kafka", "1", "other", "2"]
        assert system.run("apt-mark showhold") == held
    finally:
        system.run("dpkg --force-hold --purge kafka other; rm -r /srv/repository")


def test_configuration_change_works_if_the_directory_is_private(fleet: Fleet) -> None:
    """Only the service user can enter /etc/kafka. To read the file's modification time, --if-newer
    therefore needs the sudoers rule that allows a shell as that user."""
    service_rule = recipe_block("(root) NOPASSWD", "setup.rst")
    shell_rule = recipe_block("(kafka) NOPASSWD", "setup.rst")
    if_newer = ("--if-newer", "/etc/kafka/server.properties")
    edited_node = fleet.nodes[2]

    def roll_with_sudoers(*lines: str) -> CompletedRun:
        sudoers = "\n".join([*lines, ""]).replace("NAME", OPERATOR)
        with ExitStack() as stack:
            for system in fleet.systems.values():
                file = system.root / "etc/sudoers.d/ops"
                stack.enter_context(temporarily_edited(file, lambda _text: sudoers))
                system.run(f"chown {SERVICE_USER} /etc/kafka && chmod 700 /etc/kafka")
                stack.callback(system.run, "chown root /etc/kafka && chmod 755 /etc/kafka")
            return fleet.roll(*if_newer)

    assert fleet.roll(*if_newer).exit_code == 0  # earlier tests may have changed files

    invocations = {node: node.invocation for node in fleet.brokers}
    edited_node.system.run(f"touch {edited_node.properties}")
    refused_run = roll_with_sudoers(service_rule)
    assert refused_run.exit_code == ExitCode.REFUSED, refused_run.output
    assert "ALL=(kafka) NOPASSWD: /bin/sh" in refused_run.stderr, refused_run.output

    result = roll_with_sudoers(service_rule, shell_rule)
    assert result.exit_code == 0, result.output
    assert [node for node in fleet.brokers if node.invocation != invocations[node]] == [edited_node]
