"""--watch-clients on a real cluster, with Java clients on a listener that the tool does not use."""

import time
from collections.abc import Iterator

import pytest

from .kraft import KraftLab
from .mixed_traffic import misconfigured, mixed_traffic, other_sasl_mechanism, secure_connection
from .slot import on_labs

pytestmark = [on_labs("kraft_lab", {"combined": True}), pytest.mark.usefixtures("applications")]

WATCHED_ROLL = (
    *("--cluster-type", "lab", "--no-confirm", "--check-count", "6"),
    *("--watch-clients", "--elect-preferred-leaders"),
)
STALLED = "clients-stalled"
UNHEALTHY = 4
ROLL_TIMEOUT = 600.0  # s
WARNING_WITHIN = 60.0  # s after the election, at the default --check-interval


@pytest.fixture
def applications(kraft_lab: KraftLab) -> Iterator[None]:
    with mixed_traffic(kraft_lab, secure_connection(kraft_lab)):
        yield


def test_a_good_roll_finishes_under_mixed_traffic(kraft_lab: KraftLab) -> None:
    finished = kraft_lab.run(*WATCHED_ROLL, "--check-interval", "5", timeout=ROLL_TIMEOUT)
    assert finished.status == 0, finished.said
    assert "watching writes to 3 topics" in finished.said, finished.said
    assert STALLED not in finished.said, finished.said
    assert sorted(kraft_lab.observer.new_jvms()) == [1, 2, 3]


def test_a_lockout_ends_the_roll_after_one_broker(kraft_lab: KraftLab) -> None:
    mistakes = {host: other_sasl_mechanism(host) for host in kraft_lab.hosts}
    with misconfigured(kraft_lab, mistakes):
        run = kraft_lab.launch(*WATCHED_ROLL, "--unhealthy-time-limit", "60")
        run.wait_for("partitions again", ROLL_TIMEOUT)
        elected_at = time.monotonic()
        run.wait_for(f"[{STALLED}]", ROLL_TIMEOUT)
        warned_after_s = time.monotonic() - elected_at
        finished = run.finish(ROLL_TIMEOUT)
        assert (finished.status, finished.code) == (UNHEALTHY, STALLED), finished.said
        assert len(kraft_lab.observer.new_jvms()) == 1, finished.said
        assert warned_after_s <= WARNING_WITHIN, finished.said
