"""The troubleshooting page and --explain cover exactly the message codes in the source."""

import ast
import re
from collections.abc import Iterator
from functools import cache
from pathlib import Path

import pytest

import kafka_rolling_restart
from kafka_rolling_restart.cli.arguments import parse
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
from kafka_rolling_restart.roll.ending.outcome import ADVICE
from tests.support.readers import manual

PACKAGE = Path(kafka_rolling_restart.__file__).parent
CODE_PATTERN = re.compile(r"[a-z0-9]+(-[a-z0-9]+)*\Z")
CATALOGUE = list(entries())


@cache
def syntax_trees() -> dict[str, ast.Module]:
    """Map the path of each source file to its syntax tree."""
    return {
        str(file.relative_to(PACKAGE)): ast.parse(file.read_text(encoding="utf-8"))
        for file in PACKAGE.rglob("*.py")
    }


def string_constants(tree: ast.Module) -> dict[str, str]:
    """Return a module's top-level string constants by name."""
    constants: dict[str, str] = {}
    for node in tree.body:
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Name):
            value = getattr(node.value, "value", None)
            if isinstance(value, str):
                constants[node.targets[0].id] = value
    return constants


def strings_in(node: ast.AST, constants: dict[str, str]) -> Iterator[str]:
    """Yield the string literals in an expression, and the values of the constants that it uses."""
    for child in ast.walk(node):
        if isinstance(child, ast.Constant) and isinstance(child.value, str):
            yield child.value
        elif isinstance(child, ast.Name) and child.id in constants:
            yield constants[child.id]


def sets_message_code(node: ast.AST) -> bool:
    """Return whether a node assigns to ``code``, is a ``code`` argument or calls `with_code`."""
    if isinstance(node, ast.Assign):
        targets = [part for target in node.targets for part in ast.walk(target)]
        return any(getattr(child, "id", getattr(child, "attr", "")) == "code" for child in targets)
    if isinstance(node, ast.Call):
        return getattr(node.func, "id", "") == "with_code"
    return getattr(node, "arg", "") == "code"


def codes_in_source() -> set[str]:
    """Return every message code that the tool can print."""
    return {advice.code for advice in ADVICE.values()} | {
        text
        for tree in syntax_trees().values()
        for node in ast.walk(tree)
        if sets_message_code(node)
        for text in strings_in(node, string_constants(tree))
        if CODE_PATTERN.match(text)
    }


def test_entries_match_the_codes_in_the_source() -> None:
    assert sorted(entry.code for entry in CATALOGUE) == sorted(codes_in_source())


def test_each_entry_is_well_formed() -> None:
    for entry in CATALOGUE:
        assert CODE_PATTERN.match(entry.code)
        assert entry.title, entry
        assert not entry.title.endswith("."), entry
        # `means` and `look` are the sections "What it means" and "What to check".
        assert entry.means, entry
        assert entry.look, entry
        for text in (entry.title, entry.means, entry.look):
            assert text.count("`") % 2 == 0, text
            prose = re.sub(r"`[^`]+`", "", text)
            assert "--" not in prose, f"put options in backticks: {text}"
            assert not re.search(r"[*_|]|:\w+:", prose), f"put RST syntax in backticks: {text}"


def test_explanation_has_meaning_checks_and_commands() -> None:
    entry = find("stop-had-no-effect")
    assert entry is not None
    text = explained(entry)
    assert text.startswith("stop-had-no-effect: ")

    for heading in ("What it means:", "What to check:", "What to run:"):
        assert heading in text
    assert "    ssh HOST sudo service kafka stop\n" in text


def test_code_is_found_with_or_without_brackets() -> None:
    entry = find("no-metrics")
    assert entry is not None
    assert find("[no-metrics]") is entry
    assert find("no-metric") is None


def test_unknown_code_suggests_the_closest_matches() -> None:
    assert suggestions("stop-no-effect")[0] == "stop-had-no-effect"
    assert "under-replicated" in suggestions("replicated")
    assert suggestions("nonsense") == []
    assert suggestions("") == []


def listed_codes() -> list[str]:
    """Return the codes that --explain lists, in their order."""
    lines = [line for line in listed().splitlines()[1:] if line.startswith("  ")]
    return [line.split()[0] for line in lines]


def test_list_has_one_row_per_code_in_the_source() -> None:
    assert sorted(listed_codes()) == sorted(codes_in_source())


def test_overview_table_uses_the_same_titles_as_the_entries() -> None:
    page = (PACKAGE / "troubleshooting.rst").read_text(encoding="utf-8")
    rows = ROW.findall(page.replace("``", "`"))
    assert len(rows) > 15

    # An entry's title may end in "(warning)" or "(note)", which the table omits.
    titles = {entry.code: re.sub(r" \((warning|note)\)$", "", entry.title) for entry in CATALOGUE}
    assert [(code, title) for code, _, title in rows if titles.get(code) != title] == []


def test_explain_5_prints_the_steps_of_the_guide() -> None:
    section = manual.page("recovery.rst").partition("\nA broker may be down\n")[2]
    first_step_marker = "\n1. "
    guide_steps = section.partition(first_step_marker)[2].partition("\n\n")[0]
    printed_steps = explain_exit_code("5").partition(first_step_marker)[2]

    assert guide_steps
    assert printed_steps.split() == guide_steps.replace("``", "`").split()


def test_explain_and_help_break_no_word_at_a_hyphen(capsys: pytest.CaptureFixture[str]) -> None:
    """A code or an option that is split across two lines cannot be copied."""
    exit_codes = [str(number) for number in range(256) if explain_exit_code(str(number))]
    topics = [*exit_codes, *RETIRED, *(entry.code for entry in CATALOGUE)]
    command_lines = [["--help"], ["--help-all"], ["--explain"]]
    command_lines += [["--explain", topic] for topic in topics]

    for arguments in command_lines:
        with pytest.raises(SystemExit, match="0"):
            parse(arguments)
        text = capsys.readouterr().out
        # This command's pattern is a prefix of process names, and really ends with a hyphen.
        text = text.replace("pgrep -af kafka-rolling-restart-\n", "\n")
        assert re.findall(r"\S+-$", text, re.MULTILINE) == [], arguments


def exits_with_code_5(node: ast.AST) -> bool:
    """Return whether a syntax node constructs a `BrokerDown` error."""
    return isinstance(node, ast.Call) and getattr(node.func, "id", "") in (
        "BrokerDown",
        "broker_down",
    )


def codes_of_exit_code_5() -> set[str]:
    """Return the message codes of all `BrokerDown` errors.

    If a call passes the variable ``code``, include every value that its function assigns to it.
    """
    all_constants = {
        name: text
        for tree in syntax_trees().values()
        for name, text in string_constants(tree).items()
    }
    message_codes = set[str]()
    for tree in syntax_trees().values():
        constants = {**all_constants, **string_constants(tree)}
        for function in [node for node in ast.walk(tree) if isinstance(node, ast.FunctionDef)]:
            nodes = list(ast.walk(function))
            calls = [node for node in nodes if exits_with_code_5(node)]
            code_nodes = [
                part
                for call in calls
                for part in ast.iter_child_nodes(call)
                if sets_message_code(part)
            ]
            if any(
                getattr(getattr(code, "value", None), "id", "") == "code" for code in code_nodes
            ):
                code_nodes += [
                    node
                    for node in nodes
                    if isinstance(node, ast.Assign) and sets_message_code(node)
                ]
            message_codes |= {
                text
                for code in code_nodes
                for text in strings_in(code, constants)
                if CODE_PATTERN.match(text)
            }
    return message_codes | {advice.code for advice in ADVICE.values()}


def test_the_list_begins_with_each_code_of_exit_code_5() -> None:
    """--explain first lists the codes after which a broker may be down."""
    broker_down_codes = {
        entry.code for entry in CATALOGUE if entry.may_be_down.endswith("exit code 5")
    }
    assert broker_down_codes == codes_of_exit_code_5()
    assert set(listed_codes()[: len(broker_down_codes)]) == broker_down_codes


# The errors, problems, reasons and warnings that must carry a message code.
CALLS_THAT_NEED_A_CODE = {
    "UsageError",
    "Refused",
    "EndedEarly",
    "BrokerDown",
    "LockHeld",
    "ProgramBug",
    "SshError",
    "ZooKeeperUnavailable",
    "ZooKeeperDenied",
    "RegistryDenied",
    "Problem",
    "Reason",
    "warn",
    "_warn",
    "error",
}
# Calls on these objects need no code. All argparse errors share one code, log records have none,
# and a session only looks up the names of Kafka's errors.
EXEMPT_RECEIVERS = {"parser", "LOG", "super", "session"}
# These classes also accept the code as a positional argument, at this position (counted from 1).
CODE_POSITIONS = {"Reason": 4, "Problem": 2, "Outcome": 3}


def is_without_code(call: ast.Call) -> bool:
    """Return whether a call reports an error or a warning without a message code."""
    function = call.func
    name = getattr(function, "id", getattr(function, "attr", ""))
    receiver = getattr(getattr(function, "value", None), "id", "")
    if receiver in EXEMPT_RECEIVERS or name not in CALLS_THAT_NEED_A_CODE | {"Outcome"}:
        return False
    has_keyword_code = any(keyword.arg == "code" for keyword in call.keywords)
    has_positional_code = name in CODE_POSITIONS and len(call.args) >= CODE_POSITIONS[name]
    return not (has_keyword_code or has_positional_code)


def test_every_error_and_warning_has_a_code() -> None:
    calls_without_code = [
        f"{name}, line {node.lineno}"
        for name, tree in syntax_trees().items()
        for node in ast.walk(tree)
        if isinstance(node, ast.Call) and is_without_code(node)
    ]
    assert calls_without_code == []


def test_a_code_of_an_old_report_is_explained() -> None:
    """RETIRED holds the codes that the tool no longer prints."""
    for code in RETIRED:
        entry = find(f"[{code}]")
        assert entry is not None
        assert "Only earlier versions" in explained(entry)
        assert code not in [current_entry.code for current_entry in entries()]
