"""What an operator sees at a terminal during a roll of real brokers."""

import re
from contextlib import ExitStack

from tests.support.clusters.lab_rolls import QUICK_CHECKS, ROLL_TIMEOUT, STEP_TIMEOUT, wait_for_call
from tests.support.readers.html_report import text_of

from .command import ExitCode, run_printed_command
from .daemon import wait_for
from .fault_matrix_run import STOP
from .ssh_files import KEY
from .ssh_harness import Agent
from .terminal import LiveRun


def assert_sound_roll_shows_no_problem(lab):
    run = lab.launch_live(*QUICK_CHECKS)
    result = run.finish(ROLL_TIMEOUT)
    everything_drawn = run.raw.decode()

    assert result.exit_code == 0, result.output
    assert "1 catching up" in everything_drawn
    assert not re.search(r"! \d+ problem", everything_drawn)


def test_sound_kraft_roll_shows_no_problem(kraft_lab):
    assert_sound_roll_shows_no_problem(kraft_lab)


def test_sound_zookeeper_roll_shows_no_problem(lab):
    assert_sound_roll_shows_no_problem(lab)


def test_broker_that_is_killed_after_its_restart_is_shown_as_a_problem(kraft_lab, tmp_path):
    html_report = tmp_path / "roll.html"
    run = kraft_lab.launch_live(*QUICK_CHECKS, "--check-count=20", f"--report-html={html_report}")
    run.wait_for("◐ 1 catching up", ROLL_TIMEOUT)
    kraft_lab.hosts[0].kill()

    screen = "\n".join(run.wait_for("! 1 problem", STEP_TIMEOUT))
    assert "! 1  ○ 2  ○ 3" in screen
    wait_for(
        "the HTML report shows the problem",
        lambda: "! problem" in text_of(html_report.read_text()),
        STEP_TIMEOUT,
    )

    run.type("q")
    result = run.finish(STEP_TIMEOUT)
    assert result.exit_code == ExitCode.BROKER_DOWN, result.output
    assert "● restarted" not in result.stdout


def test_agent_that_ends_during_a_roll_is_named_and_a_key_file_resumes_it(kraft_lab, tmp_path):
    key = kraft_lab.home / ".ssh" / KEY
    agent = Agent(tmp_path / "agent")
    env = {**kraft_lab.env, **agent.env}
    with ExitStack() as stack:
        agent.start()
        stack.callback(agent.stop)
        wait_for("ssh-agent listens", agent.socket.exists, STEP_TIMEOUT, agent.log)
        agent.add(key)
        hidden_key = key.rename(key.with_name("hidden"))
        stack.callback(hidden_key.rename, key)
        run = LiveRun([*QUICK_CHECKS, "--unhealthy-time-limit=40"], env, cwd=None)
        stack.callback(run.kill)

        wait_for_call(kraft_lab.hosts[0], STOP)
        agent.stop()
        result = run.finish(ROLL_TIMEOUT)

    assert result.exit_code == ExitCode.ENDED_EARLY, result.output
    assert f"SSH agent at {agent.socket} does not respond" in result.last_message
    assert "Use a key file" in result.last_message

    resumed = run_printed_command(result.commands[-1], env)
    assert resumed.exit_code == 0, resumed.output
