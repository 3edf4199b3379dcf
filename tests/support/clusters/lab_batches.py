"""Options, racks and checks for lab rolls under a producer."""

from tests.lab.cache import on_labs
from tests.lab.producer import ProducerResult

CHECKS = ("--no-confirm", "--check-interval", "0.5", "--check-count", "2")
ARGUMENTS = ("--cluster-type", "lab", *CHECKS)
RACKS = [{1, 3}, {2, 4}]
in_two_racks = on_labs("kraft_lab", {"brokers": 4, "controllers": 1, "racks": 2})


def all_writes_acknowledged(produced: ProducerResult) -> bool:
    has_errors = produced.lost or produced.failed or produced.refused
    return not has_errors and produced.read_back == produced.acknowledged > 0
