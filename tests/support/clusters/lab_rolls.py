"""Run a roll in the KRaft lab, and check its result."""

from collections.abc import Mapping, Sequence

from tests.lab.base import BaseLab
from tests.lab.command import CompletedRun, ExitCode
from tests.lab.daemon import wait_for
from tests.lab.host import Host
from tests.lab.host_scripts.process import wait_until
from tests.lab.kraft import KraftLab
from tests.lab.producer import ProducerResult

QUICK_CHECKS = (
    "--cluster-type",
    "lab",
    "--no-confirm",
    "--check-interval",
    "0.5",
    "--check-count",
    "2",
)
CONTROLLER_COMMANDS = (
    "--controller-stop-command",
    "service kafka-controller stop",
    "--controller-start-command",
    "service kafka-controller start",
)
ROLL_TIMEOUT = 300.0  # s
STEP_TIMEOUT = 60.0  # s
LOCK_EXPIRY_TIMEOUT = 30.0  # s; the lock's session is 15 s


def roll(lab: BaseLab, *arguments: str, env: Mapping[str, str] | None = None) -> CompletedRun:
    return lab.run(*QUICK_CHECKS, *arguments, timeout=ROLL_TIMEOUT, env=env)


def leader_of(lab: KraftLab) -> Host:
    leader = lab.quorum_leader()
    assert leader is not None
    return lab.host(leader)


def followers_of(lab: KraftLab) -> list[Host]:
    leader = leader_of(lab)
    return [voter for voter in lab.voters if voter is not leader]


def wait_for_call(host: Host, call: str) -> None:
    wait_for(f"`{call}` is called", lambda: bool(host.call_times(call)), STEP_TIMEOUT)


def wait_for_lock_expiry(lab: KraftLab) -> None:
    def is_free() -> bool:
        return roll(lab, "--dry-run").exit_code != ExitCode.LOCKED

    wait_for("the lock has expired", is_free, LOCK_EXPIRY_TIMEOUT)


def assert_no_data_loss(produced: ProducerResult) -> None:
    assert produced.lost == (), produced
    assert produced.failed == 0, produced
    assert produced.read_back == produced.acknowledged > 0, produced


def assert_complete_roll(lab: BaseLab, result: CompletedRun, order: Sequence[int]) -> None:
    """Check that each node was restarted once, in this order.

    At most one broker and one voter may have been down at a time.
    """
    observer = lab.observer
    assert result.exit_code == 0, result.output
    assert wait_until(lambda: observer.restarted() == list(order), timeout=5), result.output
    assert observer.nodes_with_new_pid() == sorted(order)
    assert observer.max_down_at_once() <= 1
    assert observer.most_voters_down() <= 1
    assert min(observer.healthy_durations(), default=1.0) > 0
    assert "[done]" in result.stdout.splitlines()[-1]
    assert lab.is_healthy()
