"""--watch-clients on a real cluster, with Java clients on a listener that the tool does not use."""

import re
import shlex
import time
from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from kafka_rolling_restart.rules.traffic_sample import OFFSETS_TOPIC, coordinator_partition
from tests.support.clusters.reports import AS_JSON, report_in, report_of

from .cache import on_labs
from .command import ExitCode, run_printed_command
from .host import Host
from .kraft import KraftLab
from .mixed_traffic import (
    misconfigured,
    mixed_traffic,
    other_sasl_mechanism,
    secure_connection,
    wrong_advertised_port,
)
from .terminal import Terminal

pytestmark = on_labs("kraft_lab", {"combined": True})

ROLL = ("--cluster-type", "lab", "--check-count", "6")
STALLED = "clients-stalled"

ROLL_TIMEOUT = 600.0  # s
WARNING_WITHIN = 60.0  # s after the election, at the default --check-interval


@pytest.fixture
def applications(kraft_lab: KraftLab) -> Iterator[None]:
    with mixed_traffic(kraft_lab, secure_connection(kraft_lab)):
        yield


@pytest.mark.usefixtures("applications")
def test_canary_chosen_at_the_prompt_watches_clients_and_the_roll_finishes(
    kraft_lab: KraftLab,
) -> None:
    """Answering "c" restarts one broker as a canary, and then prompts again for the others."""
    arguments = (*ROLL, "--check-interval", "5", "--while-stopped", "true")
    terminal = Terminal(arguments, {**kraft_lab.env, "TERM": "xterm"})

    try:
        terminal.wait_for("answer c.", ROLL_TIMEOUT)
        terminal.wait_for("[y/N]", ROLL_TIMEOUT)
        terminal.type("c\n")
        terminal.wait_for("Restart the other", ROLL_TIMEOUT)
        assert len(kraft_lab.observer.nodes_with_new_pid()) == 1
        terminal.type("y\n")
        exit_code = terminal.finish(ROLL_TIMEOUT)
    finally:
        terminal.kill()

    output = " ".join(terminal.raw.decode().split())
    assert exit_code == 0, output
    assert STALLED not in output, output
    # The tool watches only topics with steady writes. The test's clients write to three topics, but
    # one topic gets few writes. The tool may therefore watch either two or three.
    assert re.search("watching writes to [23] topics", output), output
    assert kraft_lab.observer.nodes_with_new_pid() == [1, 2, 3]


@pytest.mark.usefixtures("applications")
def test_client_lockout_is_limited_to_one_broker_until_it_is_fixed(kraft_lab: KraftLab) -> None:
    """After its restart, a broker no longer offers the SASL mechanism that the clients use. The run
    must detect the stalled clients, and restart no other broker until that one is fixed."""
    bad_settings = {host: other_sasl_mechanism(host) for host in kraft_lab.hosts}
    arguments = (*ROLL, "--no-confirm", "--unhealthy-time-limit", "45")
    with misconfigured(kraft_lab, bad_settings):
        run = kraft_lab.launch(*arguments, "--watch-clients")
        # The clients stall when the restarted broker becomes a leader again. The tool reports that
        # moment with "leads N partitions again".
        run.wait_for("partitions again", ROLL_TIMEOUT)
        elected_at = time.monotonic()
        run.wait_for(f"[{STALLED}]", ROLL_TIMEOUT)
        warned_after_s = time.monotonic() - elected_at
        first_run = run.finish(ROLL_TIMEOUT)
        assert first_run.exit_code == ExitCode.ENDED_EARLY, first_run.output
        assert first_run.code == STALLED, first_run.output
        assert warned_after_s <= WARNING_WITHIN, first_run.output
        (stalled_broker,) = kraft_lab.observer.nodes_with_new_pid()

        # A new run restarts no other broker either, even without --watch-clients.
        second_run = kraft_lab.run(*arguments, "--check-interval", "1", timeout=ROLL_TIMEOUT)
        assert second_run.exit_code == ExitCode.ENDED_EARLY, second_run.output
        assert second_run.code == STALLED, second_run.output
        assert kraft_lab.observer.nodes_with_new_pid() == [stalled_broker], second_run.output

    # Leaving `misconfigured` restored the files and restarted the broker, as the guide advises.
    resume_arguments = shlex.split(first_run.commands[-1])
    # Drop the program name from the printed resume command.
    resume_arguments = resume_arguments[resume_arguments.index("-t") :]
    result = kraft_lab.run(*resume_arguments, "--check-interval", "1", timeout=ROLL_TIMEOUT)

    assert result.exit_code == 0, result.output
    assert "has resumed" in result.output, result.output
    assert kraft_lab.observer.nodes_with_new_pid() == [1, 2, 3]


@pytest.mark.usefixtures("applications")
def test_lockout_pages_and_prints_the_steps_of_its_report(kraft_lab: KraftLab, pager) -> None:
    """This is the one real test of the layout of the last lines."""
    bad_settings = {host: other_sasl_mechanism(host) for host in kraft_lab.hosts}
    options = "--watch-clients --check-count 9 --check-interval 5 --unhealthy-time-limit 30"
    with misconfigured(kraft_lab, bad_settings):
        stopped = pager.run_job(kraft_lab, options, ExitCode.ENDED_EARLY)
        pager.assert_paged("clients are LOCKED OUT of broker")

    report = report_in(pager.report)
    expected = []
    for number, (text, command) in enumerate(report.steps, 1):
        expected += (
            [f"# {number}. {text}:", f"#    {command}"] if command else [f"# {number}. {text}"]
        )
    message, *steps, resume_step, command = stopped.stderr.splitlines()[-len(expected) - 3 :]
    assert f" ERROR main/main: {report.fields['incidents'][0]['summary']}. " in message
    assert message.count(f"[{STALLED}]") == 1
    assert steps == expected
    assert resume_step.startswith(f"# {len(report.steps) + 1}. ")
    assert [command] == [report.resume] == report.commands

    # This also clears the recorded lockout for the next test. On a busy machine, the clients can
    # take over 30 s to come back.
    resume = f"{report.resume} --check-interval 1 --unhealthy-time-limit 120"
    assert run_printed_command(resume, kraft_lab.env, ROLL_TIMEOUT).exit_code == 0


@pytest.fixture
def one_group_on_its_own_listener(kraft_lab: KraftLab) -> Iterator[None]:
    plaintext = f"bootstrap.servers={kraft_lab.bootstrap}"
    with (
        mixed_traffic(kraft_lab, plaintext, names=["orders", "payments"]),
        mixed_traffic(kraft_lab, secure_connection(kraft_lab), names=["billing"]),
    ):
        yield


def preferred_coordinator(lab: KraftLab, group: str) -> int:
    with lab.admin() as admin:
        (topic,) = admin.describe_topics([OFFSETS_TOPIC])
    replicas = {item["partition_index"]: item["replica_nodes"] for item in topic["partitions"]}
    return replicas[coordinator_partition(group, len(replicas))][0]


def hosts_with_coordinator_later(lab: KraftLab, group: str) -> list[Host]:
    """Without its coordinator, a group would stop everywhere. The quorum leader is always last."""
    later_ids = (preferred_coordinator(lab, group), lab.quorum_leader())
    return sorted(lab.hosts, key=lambda host: host.id in later_ids)


@pytest.mark.usefixtures("one_group_on_its_own_listener")
def test_lockout_of_one_group_stops_at_the_first_broker_and_the_roll_resumes(
    kraft_lab: KraftLab,
) -> None:
    """After its restart, a broker advertises a wrong port to one consumer group. The producers are
    not affected."""
    hosts = hosts_with_coordinator_later(kraft_lab, "billing")
    order = ",".join(str(host.id) for host in hosts)
    arguments = (
        "-t",
        "lab",
        "--no-confirm",
        "--watch-clients",
        "--unhealthy-time-limit=45",
        AS_JSON,
    )

    with misconfigured(kraft_lab, {host: wrong_advertised_port(host) for host in hosts}):
        held = kraft_lab.run(*arguments, "--broker-ids", order, timeout=ROLL_TIMEOUT)
        print(held.output)
        assert held.exit_code == ExitCode.ENDED_EARLY
        assert held.code == STALLED
        assert "commits of consumer group billing stopped" in held.output
        assert kraft_lab.observer.nodes_with_new_pid() == [hosts[0].id]

        report = report_of(held)
        assert report.incidents == [(STALLED, [hosts[0].id])]
        stop_command, _start_command = report.step_commands
        assert run_printed_command(stop_command, kraft_lab.env).exit_code == 0

    # Leaving `misconfigured` restored the files and started the broker, which are the next steps.
    resumed = run_printed_command(
        f"{report.resume} --check-interval=2", kraft_lab.env, ROLL_TIMEOUT
    )

    print(resumed.output)
    assert resumed.exit_code == 0
    assert "has resumed" in resumed.output
    assert kraft_lab.observer.nodes_with_new_pid() == [1, 2, 3]


def test_resume_waits_for_the_group_if_only_the_producer_was_repaired(kraft_lab: KraftLab) -> None:
    """A wrong advertised port locks out a producer and an unrelated group. Each is then repaired by
    moving it to the other listener."""
    plaintext = f"bootstrap.servers={kraft_lab.bootstrap}"
    secure = secure_connection(kraft_lab)
    with ExitStack() as stack:
        stack.enter_context(mixed_traffic(kraft_lab, plaintext, names=["orders", "payments"]))
        producer = stack.enter_context(mixed_traffic(kraft_lab, secure, names=["clicks"]))
        group = stack.enter_context(mixed_traffic(kraft_lab, secure, names=["billing"]))
        hosts = hosts_with_coordinator_later(kraft_lab, "billing")
        mistakes = {host: wrong_advertised_port(host) for host in hosts}
        stack.enter_context(misconfigured(kraft_lab, mistakes))
        order = ",".join(str(host.id) for host in hosts)
        options = ("--watch-clients", "--unhealthy-time-limit", "60", "--broker-ids", order)

        held = kraft_lab.run("-t", "lab", "--no-confirm", *options, timeout=ROLL_TIMEOUT)
        print(held.output)
        assert held.code == STALLED
        assert "--ignore-clients=clicks,billing" in held.last_message

        resume = shlex.split(held.commands[-1])
        resume = [*resume[resume.index("-t") :], "--check-interval", "1"]
        producer.kill()
        stack.enter_context(mixed_traffic(kraft_lab, plaintext, names=["clicks"]))
        half_repaired = kraft_lab.run(*resume, timeout=ROLL_TIMEOUT)
        print(half_repaired.output)
        assert half_repaired.exit_code == ExitCode.ENDED_EARLY
        assert "consumer group billing" in half_repaired.last_message
        assert "clicks" not in half_repaired.last_message
        assert kraft_lab.observer.nodes_with_new_pid() == [hosts[0].id]

        group.kill()
        stack.enter_context(mixed_traffic(kraft_lab, plaintext, names=["billing"]))
        repaired = kraft_lab.run(*resume, timeout=ROLL_TIMEOUT)
        print(repaired.output)
        assert repaired.exit_code == 0
        assert kraft_lab.observer.nodes_with_new_pid() == [1, 2, 3]
