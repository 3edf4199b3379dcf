"""Code that tests share lives in tests/support, so that a test file can change on its own."""

import ast
from collections.abc import Iterator
from pathlib import Path

import pytest

TESTS = Path(__file__).parents[1]
TEST_MODULES = {path.stem for path in TESTS.rglob("test_*.py")} | {"conftest"}


def imported_test_modules(source: str) -> Iterator[str]:
    for node in ast.walk(ast.parse(source)):
        if isinstance(node, ast.Import | ast.ImportFrom):
            from_module = getattr(node, "module", None) or ""
            for name in [from_module, *(alias.name for alias in node.names)]:
                yield from TEST_MODULES.intersection(name.split("."))


@pytest.mark.parametrize(
    "source",
    [
        "import tests.unit.test_main",
        "from tests.unit import test_main",
        "from tests.unit.test_main import USUAL",
        "from .test_main import USUAL",
    ],
)
def test_each_form_of_import_is_detected(source: str) -> None:
    assert list(imported_test_modules(source)) == ["test_main"]


def test_no_file_imports_from_a_test_file() -> None:
    violations = [
        f"{path.relative_to(TESTS)} imports {module}: move the shared code to tests/support"
        for path in sorted(TESTS.rglob("*.py"))
        for module in imported_test_modules(path.read_text(encoding="utf-8"))
    ]
    assert violations == []
