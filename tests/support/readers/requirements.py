"""Read the requirements in setup.py without running it."""

import ast
from pathlib import Path

from packaging.requirements import Requirement

SETUP_PY = Path(__file__).parents[3] / "setup.py"


def requirements(*extras: str) -> dict[str, Requirement]:
    """Return the libraries that the tool needs with these extras, by name."""
    tree = ast.parse(SETUP_PY.read_text(encoding="utf-8"))
    arguments = {node.arg: node.value for node in ast.walk(tree) if isinstance(node, ast.keyword)}
    lines = ast.literal_eval(arguments["install_requires"])
    for extra in extras:
        lines += ast.literal_eval(arguments["extras_require"])[extra]
    return {requirement.name: requirement for requirement in map(Requirement, lines)}
