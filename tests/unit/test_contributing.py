"""The contributor's guide is correct about how to write a test."""

import re

import pytest

from tests.simulation.schedule import CommandBehaviour
from tests.support.readers import manual

GUIDE = "contributing.rst"


def test_example_passes_as_printed():
    namespace = {}
    exec(manual.recipe_block("def test_", GUIDE), namespace)
    namespace["test_roll_stops_at_a_broker_that_does_not_start"]()


def test_each_listed_world_is_defined_in_its_file():
    """The guide has a table of five simulation classes ("worlds") and their files."""
    rows = re.findall(r"^``(\w+)`` +``(\S+\.py)``", manual.page(GUIDE), re.MULTILINE)
    assert len(rows) == 5
    for name, path in rows:
        assert f"class {name}(" in (manual.ROOT / "tests" / path).read_text(encoding="utf-8")


def test_failing_command_must_say_whether_it_takes_effect():
    """A simulated command may fail before or after doing its work, so a test must say which."""
    with pytest.raises(ValueError, match="takes_effect"):
        CommandBehaviour(exit_code=1)
