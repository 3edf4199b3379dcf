"""What the stop of one broker reports if it is late, has no effect, or is unclean."""

from concurrent.futures import Future

import pytest

from kafka_rolling_restart.errors import BrokerDown
from kafka_rolling_restart.hosts.base import HostCommand, LastLogErrors
from kafka_rolling_restart.hosts.containers import ContainerExit
from tests.simulation.schedule import BrokerBehaviour
from tests.support.worlds.restart_harness import broker_with_stop, make_restart

__all__ = ["make_restart"]  # a fixture


def test_hanging_stop_without_any_effect_is_not_followed_by_a_start(make_restart):
    harness = make_restart(time_limit_s=20)
    harness.host.stop = lambda *_arguments: HostCommand(Future(), still_runs=lambda: True)

    with pytest.raises(BrokerDown):
        harness.stop_and_start()
    assert harness.world.starts == []


def test_stop_that_takes_effect_soon_after_its_command_gets_no_warning(make_restart):
    harness = make_restart(broker_with_stop(exits_after_s=0.1, effect_after_s=10))

    assert harness.stop().problem == ""
    assert harness.warnings == []


def test_unconfirmed_stop_quotes_the_log(make_restart):
    harness = make_restart(BrokerBehaviour(exits_after_s=1000), time_limit_s=30)
    harness.host.last_log_errors = lambda *_arguments: LastLogErrors(("no quorum",))

    assert "Its log says: no quorum" in harness.stop().problem


@pytest.mark.parametrize(
    ("unclean_dirs", "container", "was_clean", "codes"),
    [
        ((), ContainerExit("killed", was_clean=False), True, []),
        (("/data",), ContainerExit(was_clean=True), False, ["stop-was-not-clean"]),
        (None, ContainerExit(), None, []),
        (None, ContainerExit(was_clean=True), True, []),
        (None, ContainerExit("killed", was_clean=False), False, ["killed-while-stopping"]),
    ],
)
def test_container_shows_how_a_broker_stopped_unless_its_log_directories_do(
    make_restart, unclean_dirs, container, was_clean, codes
):
    harness = make_restart()
    harness.host.unclean_log_dirs = lambda: unclean_dirs
    harness.host.container_exit = lambda: container

    assert harness.stop().was_clean is was_clean
    assert harness.codes == codes
