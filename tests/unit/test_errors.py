"""Other tests use the names of the exit codes, but scripts depend on their numbers."""

from kafka_rolling_restart.errors import ExitStatus


def test_exit_codes_keep_their_published_numbers():
    assert {status.name: status.value for status in ExitStatus} == {
        "DONE": 0,
        "DEFECT": 1,
        "USAGE": 2,
        "REFUSED": 3,
        "ENDED_EARLY": 4,
        "BROKER_DOWN": 5,
        "LOCKED": 6,
    }
