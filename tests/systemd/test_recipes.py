"""The guide's recipes, with its own scripts, sudoers lines and crontab entry."""

import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack

from tests.lab.command import CompletedRun, ExitCode
from tests.support.clusters.systemd_runs import (
    BOOT_ID,
    install_for_cron,
    run_in_shell,
    temporarily_edited,
)
from tests.support.readers.manual import cron_job, recipe_block

from .fleet import Fleet
from .rootfs import OPERATOR, SERVICE_USER

# The hosts have no internet access, so this stub shadows apt-get in sudo's PATH.
APT_GET = '#!/bin/sh\necho "$(pgrep -c java) $*" >> /var/log/patched\n'


def run_and_boot_hosts(fleet: Fleet, command: str) -> CompletedRun:
    with ThreadPoolExecutor() as executor:
        run = executor.submit(run_in_shell, fleet, command)
        while not run.done():
            for system in fleet.systems.values():
                system.boot_again()
            time.sleep(0.2)
    return run.result()


def test_monthly_patching_is_silent_and_needs_only_its_sudoers_line(fleet: Fleet) -> None:
    """The test runs the guide's monthly cron job, with only the guide's sudoers line installed. The
    job must patch and reboot one host at a time, and print nothing."""
    systems = fleet.systems.values()
    install_for_cron(fleet)
    sudoers = recipe_block("NOPASSWD").replace("NAME", OPERATOR)
    boot_ids = {system.run(f"cat {BOOT_ID}") for system in systems}

    with ExitStack() as stack:
        for system in systems:
            system.write("usr/local/sbin/patch-host", recipe_block("apt-get update"), mode=0o755)
            system.write("usr/local/bin/apt-get", APT_GET, mode=0o755)
            stack.callback((system.root / "usr/local/bin/apt-get").unlink)
            system.write("usr/local/bin/dpkg-query", "#!/bin/sh\necho 1\n", mode=0o755)
            stack.callback((system.root / "usr/local/bin/dpkg-query").unlink)
            stack.enter_context(
                temporarily_edited(system.root / "etc/sudoers.d/ops", lambda _text: sudoers)
            )
        port_monitor = stack.enter_context(fleet.port_monitor())
        result = run_and_boot_hosts(fleet, cron_job("patch-cluster"))

    assert result.exit_code == 0, result.output
    assert result.output.strip() == ""
    assert port_monitor.max_down_at_once() == 1

    for system in systems:
        assert system.run(f"cat {BOOT_ID}") not in boot_ids
        # The apt-get stub logs the number of running JVMs, followed by its arguments. A count of
        # "0" shows that Kafka was stopped during the call.
        calls = [line.split() for line in system.run("cat /var/log/patched").splitlines()]
        java_counts_and_last_words = [(fields[0], fields[-1]) for fields in calls]
        assert java_counts_and_last_words == [("0", "update"), ("0", "kafka=1")]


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
