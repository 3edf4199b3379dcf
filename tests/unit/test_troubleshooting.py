"""The page on troubleshooting against the source that says its codes, and what --explain prints of
it."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import kafka_rolling_restart
from kafka_rolling_restart.explain import (
    RETIRED,
    ROW,
    entries,
    explain_exit_code,
    explained,
    find,
    listed,
    suggestions,
)
from kafka_rolling_restart.roll.outcome import ADVICE
from tests.support.readers import manual

PACKAGE = Path(kafka_rolling_restart.__file__).parent
CODE = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*\Z")
CATALOGUE = list(entries())


@cache
def trees() -> dict[str, ast.Module]:
    """Return each file of the source."""
    return {
        str(file.relative_to(PACKAGE)): ast.parse(file.read_text(encoding="utf-8"))
        for file in PACKAGE.rglob("*.py")
    }


def constants(tree: ast.Module) -> dict[str, str]:
    """Return the strings that have a name in a module."""
    found: dict[str, str] = {}
    for node in tree.body:
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
            value = getattr(node.value, "value", None)
            if isinstance(value, str):
                found[node.targets[0].id] = value
    return found


def strings(node: ast.AST, named: dict[str, str]) -> Iterator[str]:
    """Yield the strings in an expression, those that stand in it by name included."""
    for one in ast.walk(node):
        if isinstance(one, ast.Constant) and isinstance(one.value, str):
            yield one.value
        elif isinstance(one, ast.Name) and one.id in named:
            yield named[one.id]


def names_a_code(node: ast.AST) -> bool:
    """Tell whether a node of the syntax tree takes a code: an argument, a name, a function."""
    if isinstance(node, ast.Assign):
        targets = [part for target in node.targets for part in ast.walk(target)]
        return any(getattr(one, "id", getattr(one, "attr", "")) == "code" for one in targets)
    if isinstance(node, ast.Call):
        return getattr(node.func, "id", "") == "with_code"
    return getattr(node, "arg", "") == "code"


def said() -> set[str]:
    """Return every code that the source can say."""
    return {advice.code for advice in ADVICE.values()} | {
        one
        for tree in trees().values()
        for node in ast.walk(tree)
        if names_a_code(node)
        for one in strings(node, constants(tree))
        if CODE.match(one)
    }


def test_entries_match_the_codes_in_the_source() -> None:
    assert sorted(entry.code for entry in CATALOGUE) == sorted(said())


def test_each_entry_is_well_formed() -> None:
    for entry in CATALOGUE:
        assert CODE.match(entry.code)
        assert entry.title and not entry.title.endswith(".") and entry.means and entry.look, entry
        for text in (entry.title, entry.means, entry.look):
            assert text.count("`") % 2 == 0, text
            plain = re.sub(r"`[^`]+`", "", text)
            assert "--" not in plain and not re.search(r"[*_|]|:\w+:", plain), (
                f"mark what is typed with backticks: {text}"
            )


def test_explanation_has_meaning_checks_and_commands() -> None:
    entry = find("stop-had-no-effect")
    assert entry is not None
    text = explained(entry)
    assert text.startswith("stop-had-no-effect: ")
    for head in ("What it means:", "What to check:", "What to run:"):
        assert head in text
    assert "    ssh HOST sudo service kafka stop\n" in text


def test_code_is_found_with_or_without_brackets() -> None:
    assert find("[no-metrics]") is find("no-metrics") is not None
    assert find("no-metric") is None


def test_unknown_code_suggests_the_closest_matches() -> None:
    assert suggestions("stop-no-effect")[0] == "stop-had-no-effect"
    assert "under-replicated" in suggestions("replicated")
    assert suggestions("nonsense") == [] == suggestions("")


def rows_of_the_list() -> list[str]:
    """Return the codes that --explain lists, in their order."""
    lines = [line for line in listed().splitlines()[1:] if line.startswith("  ")]
    return [line.split()[0] for line in lines]


def test_list_has_one_row_per_code_in_the_source() -> None:
    assert sorted(rows_of_the_list()) == sorted(said())


def test_the_table_of_the_page_has_the_titles_of_its_entries() -> None:
    page = (PACKAGE / "troubleshooting.rst").read_text(encoding="utf-8")
    rows = ROW.findall(page.replace("``", "`"))
    assert len(rows) > 15
    titles = {entry.code: re.sub(r" \((warning|note)\)$", "", entry.title) for entry in CATALOGUE}
    assert [(code, title) for code, _, title in rows if titles.get(code) != title] == []


def test_explain_5_prints_the_steps_of_the_guide() -> None:
    section = manual.page("recovery.rst").partition("\nA broker may be down\n")[2]
    steps = section.partition("\n1. ")[2].partition("\n\n")[0].replace("``", "`")
    assert steps and explain_exit_code("5").partition("\n1. ")[2].split() == steps.split()


def exits_with_code_5(node: ast.AST) -> bool:
    """Return whether a node of the syntax tree makes the end of a run that leaves a broker down."""
    return isinstance(node, ast.Call) and getattr(node.func, "id", "") == "BrokerDown"


def codes_of_exit_code_5() -> set[str]:
    """Return the codes of these ends. If the code is the variable ``code``, each value counts that
    its function assigns to it."""
    everywhere = {name: text for tree in trees().values() for name, text in constants(tree).items()}
    found = set[str]()
    for tree in trees().values():
        named = {**everywhere, **constants(tree)}
        for function in [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]:
            nodes = list(ast.walk(function))
            ends = [node for node in nodes if exits_with_code_5(node)]
            codes = [
                part for end in ends for part in ast.iter_child_nodes(end) if names_a_code(part)
            ]
            if any(getattr(getattr(code, "value", None), "id", "") == "code" for code in codes):
                codes += [
                    node for node in nodes if isinstance(node, ast.Assign) and names_a_code(node)
                ]
            found |= {text for code in codes for text in strings(code, named) if CODE.match(text)}
    return found | {advice.code for advice in ADVICE.values()}


def test_the_list_begins_with_each_code_of_exit_code_5() -> None:
    first = {entry.code for entry in CATALOGUE if entry.may_be_down == "yes, exit code 5"}
    assert first == codes_of_exit_code_5()
    assert set(rows_of_the_list()[: len(first)]) == first


# What ends a run or becomes a problem, a note or a reason; and what is told, though the run goes
# on.
TELLING = {
    *("UsageError", "Refused", "EndedEarly", "BrokerDown", "LockHeld", "ProgramBug", "SshError"),
    *("ZooKeeperUnavailable", "ZooKeeperDenied", "RegistryDenied", "Problem", "Reason"),
    *("warn", "_warn", "error"),
}
# Receivers that have no codes: argparse's own, of which there is one code, logging, and what names
# the errors of Kafka.
OTHERS = {"parser", "LOG", "super", "session"}
# how many arguments there are where the code is one by its place
PLACES = {"Reason": 4, "Problem": 2, "Outcome": 3}


def is_without_code(call: ast.Call) -> bool:
    """Tell whether something is told without a code."""
    function = call.func
    name = getattr(function, "id", getattr(function, "attr", ""))
    receiver = getattr(getattr(function, "value", None), "id", "")
    if receiver in OTHERS or name not in TELLING | {"Outcome"}:
        return False
    return all(one.arg != "code" for one in call.keywords) and len(call.args) < PLACES.get(name, 99)


def test_every_error_and_warning_has_a_code() -> None:
    wrong = [
        f"{name}, line {node.lineno}"
        for name, tree in trees().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.Call) and is_without_code(node)
    ]
    assert wrong == []


def test_a_code_of_an_old_report_is_explained() -> None:
    for code in RETIRED:
        entry = find(f"[{code}]")
        assert entry is not None and "Only earlier versions" in explained(entry)
        assert code not in [one.code for one in entries()]
