"""Run a roll in the KRaft lab, and check its result."""

from collections.abc import Mapping, Sequence

from tests.lab.base import BaseLab
from tests.lab.command import CompletedRun
from tests.lab.daemon import wait_for
from tests.lab.host import Host
from tests.lab.host_scripts.process import wait_until
from tests.lab.kraft import KraftLab
from tests.lab.producer import Produced

QUICK_CHECKS = (
    "--cluster-type",
    "lab",
    "--no-confirm",
    "--check-interval",
    "0.5",
    "--check-count",
    "2",
)
CONTROLLERS = (
    "--controller-stop-command",
    "service kafka-controller stop",
    "--controller-start-command",
    "service kafka-controller start",
)
ROLL_TIMEOUT = 300.0  # s
MOMENT_TIMEOUT = 60.0  # s


def roll(lab: BaseLab, *arguments: str, env: Mapping[str, str] | None = None) -> CompletedRun:
    return lab.run(*QUICK_CHECKS, *arguments, timeout=ROLL_TIMEOUT, env=env)


def leader_of(lab: KraftLab) -> Host:
    leader = lab.quorum_leader()
    assert leader is not None
    return lab.host(leader)


def followers_of(lab: KraftLab) -> list[Host]:
    leader = leader_of(lab)
    return [one for one in lab.voters if one is not leader]


def wait_for_call(host: Host, call: str) -> None:
    wait_for(f"`{call}` is called", lambda: bool(host.called(call)), MOMENT_TIMEOUT)


def assert_no_data_loss(produced: Produced) -> bool:
    return (produced.lost, produced.failed) == ((), 0) and (
        produced.read_back == produced.acknowledged > 0
    )


def assert_complete_roll(lab: BaseLab, finished: CompletedRun, order: Sequence[int]) -> None:
    """Check that each node was restarted once, in this order, one broker and one voter at a
    time."""
    observer = lab.observer
    assert finished.exit_code == 0, finished.output
    assert wait_until(lambda: observer.restarted() == list(order), 5), finished.output
    assert observer.new_jvms() == sorted(order)
    assert observer.most_down() <= 1 and observer.most_voters_down() <= 1
    assert min(observer.healthy_stretches(), default=1.0) > 0
    assert "[done]" in finished.stdout.splitlines()[-1]
    assert lab.is_healthy()
