"""We use private names of some libraries, so an install must not pick an untested release."""

import ast
from importlib.metadata import version
from pathlib import Path

import pytest
from packaging.requirements import Requirement
from packaging.version import Version

SETUP_PY = Path(__file__).parents[2] / "setup.py"


def requirements() -> dict[str, Requirement]:
    (lines,) = (
        ast.literal_eval(node.value)
        for node in ast.walk(ast.parse(SETUP_PY.read_text(encoding="utf-8")))
        if isinstance(node, ast.keyword) and node.arg == "install_requires"
    )
    return {requirement.name: requirement for requirement in map(Requirement, lines)}


@pytest.mark.parametrize(
    ("name", "untested"), [("kafka-python", "3.1"), ("kazoo", "2.12"), ("paramiko", "5.2")]
)
def test_only_tested_releases_are_allowed(name: str, untested: str) -> None:
    """The tool uses private names of these libraries, so setup.py must exclude newer releases."""
    allowed_versions = requirements()[name].specifier
    assert Version(version(name)) in allowed_versions
    assert Version(untested) not in allowed_versions
