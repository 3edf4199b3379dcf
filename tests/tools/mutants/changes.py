"""Find the possible mutations of a file, and patch a mutation or probes into the loaded code.

A mutation changes a comparison operator, drops part of a condition or an entire branch, or swaps
`min` and `max`, or `any` and `all`. A probe records that a mutation would have changed a value in
the current test. Probes do not detect the side effects of a dropped condition, so the number of
survivors may be slightly too high.
"""

import ast
import gc
import operator
from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import cache
from pathlib import Path
from types import CodeType, FunctionType
from typing import Any

PAIRS = {ast.Lt: ast.LtE, ast.Gt: ast.GtE, ast.Eq: ast.NotEq, ast.In: ast.NotIn, ast.Is: ast.IsNot}
TURNED = {**PAIRS, **{second: first for first, second in PAIRS.items()}}
ORDERS = {ast.Lt: "lt", ast.LtE: "le", ast.Gt: "gt", ast.GtE: "ge"}
SWAPPED = {"min": "max", "max": "min", "any": "all", "all": "any"}


@dataclass(frozen=True)
class Mutation:
    """One mutation. Its ``name`` is not affected by edits elsewhere in the file."""

    path: Path
    line: int
    number: int  # its index among the mutations of the file
    name: str


@dataclass(frozen=True)
class Place:
    """A mutation site, at which ``new`` replaces ``old``.

    ``probe`` is the name of the `Probes` method that wraps the expression ``watched``.
    """

    old: ast.expr
    new: ast.expr
    watched: ast.expr
    probe: str


def places(node: ast.AST, function: str = "") -> Iterator[tuple[str, Place]]:
    """Yield each mutation site with the name of its function.

    Code outside functions is skipped, because it has already run at import time.
    """
    if function:
        yield from ((function, place) for place in _places_at(node))
    is_function = isinstance(node, ast.FunctionDef)
    for child in node.body if is_function else ast.iter_child_nodes(node):
        yield from places(child, node.name if is_function else function)


def _places_at(node: ast.AST) -> Iterator[Place]:
    if isinstance(node, ast.Compare) and len(node.ops) == 1:
        turned = ast.Compare(node.left, [TURNED[type(node.ops[0])]()], node.comparators)
        yield Place(node, turned, node, "order" if type(node.ops[0]) in ORDERS else "always")
    elif isinstance(node, ast.BoolOp):
        for dropped in node.values:
            kept = [value for value in node.values if value is not dropped]
            probe = "if_true" if isinstance(node.op, ast.Or) else "if_false"
            if dropped is node.values[-1]:
                probe += "_or_value"
            if any(isinstance(part, ast.NamedExpr) for part in ast.walk(dropped)):
                probe = "always"
            yield Place(node, ast.BoolOp(node.op, kept) if kept[1:] else kept[0], dropped, probe)
    elif isinstance(node, ast.If):
        yield Place(node.test, ast.Constant(False), node.test, "if_true")
    elif isinstance(node, ast.Call) and getattr(node.func, "id", "") in SWAPPED:
        yield Place(node.func, ast.Name(SWAPPED[node.func.id], ast.Load()), node, "always")


def changes_of(path: Path, root: Path) -> Iterator[Mutation]:
    counts: Counter[str] = Counter()
    for number, (function, place) in enumerate(places(ast.parse(_source(path)))):
        old, new = ast.unparse(place.old), ast.unparse(place.new)
        name = f"{path.relative_to(root)} {function}: {old}  ->  {new}"
        counts[name] += 1
        again = f"  ({counts[name]})" if counts[name] > 1 else ""
        yield Mutation(path, place.old.lineno, number, name + again)


def make(change: Mutation) -> None:
    """Apply a mutation to the functions that are loaded in this process."""
    tree = ast.parse(_source(change.path))
    _, place = list(places(tree))[change.number]
    # Keep the old expression in a dead branch, because a closure must keep its free variables.
    new = ast.IfExp(ast.Constant(True), place.new, place.old)
    _put_in_place(change.path, _rewritten(tree, lambda node: new if node is place.old else node))


class Probes:
    """Collects in ``hit`` the names of the mutations that would have changed a value."""

    def __init__(self) -> None:
        self.hit: set[str] = set()

    @contextmanager
    def watching(self, changes: Sequence[Mutation]) -> Iterator[None]:
        """Instrument the loaded functions with a probe for each mutation while the block runs."""
        paths = {change.path for change in changes}
        for path in paths:
            self._put_in([change for change in changes if change.path == path])
        yield
        for path in paths:
            _put_in_place(path, ast.parse(_source(path)))

    def _put_in(self, changes: Sequence[Mutation]) -> None:
        tree = ast.parse(_source(changes[0].path))
        all_places = [place for _, place in places(tree)]
        probes: dict[ast.AST, list[tuple[str, str]]] = {}
        for change in changes:
            place = all_places[change.number]
            probes.setdefault(place.watched, []).append((place.probe, change.name))

        def with_probes(node: ast.AST) -> ast.AST:
            for probe, name in sorted(probes.get(node, ()), key=lambda pair: pair[0] != "order"):
                values = [node]
                if probe == "order":
                    values = [ast.Constant(ORDERS[type(node.ops[0])]), node.left, *node.comparators]
                method = ast.Attribute(ast.Name("__probes__", ast.Load()), probe, ast.Load())
                node = ast.copy_location(ast.Call(method, [ast.Constant(name), *values], []), node)
            return node

        _put_in_place(changes[0].path, _rewritten(tree, with_probes), __probes__=self)

    def always(self, name: str, value: Any) -> Any:
        self.hit.add(name)
        return value

    def if_true(self, name: str, value: Any) -> Any:
        return self.always(name, value) if value else value

    def if_false(self, name: str, value: Any) -> Any:
        return value if value else self.always(name, value)

    def if_true_or_value(self, name: str, value: Any) -> Any:
        return value if value is False else self.always(name, value)

    def if_false_or_value(self, name: str, value: Any) -> Any:
        return value if value is True else self.always(name, value)

    def order(self, name: str, comparison: str, first: Any, second: Any) -> Any:
        result = getattr(operator, comparison)(first, second)
        return self.always(name, result) if first == second else result


@cache
def _source(path: Path) -> bytes:
    """Return a file's content as it was first read, in case it is edited during the run."""
    return path.read_bytes()


def _rewritten(tree: ast.Module, replace: Callable[[ast.AST], ast.AST]) -> ast.Module:
    class Rewriter(ast.NodeTransformer):
        def visit(self, node: ast.AST) -> ast.AST:
            return ast.copy_location(replace(self.generic_visit(node)), node)

    return ast.fix_missing_locations(Rewriter().visit(tree))


def _put_in_place(path: Path, tree: ast.Module, **variables: object) -> None:
    codes = [compile(tree, str(path), "exec", dont_inherit=True)]
    for code in codes:  # the list grows to include nested code objects
        codes += [constant for constant in code.co_consts if isinstance(constant, CodeType)]
    by_place = {(code.co_name, code.co_firstlineno): code for code in codes}
    for function in _functions():
        old = function.__code__
        # Skip lambdas: two may share a line, and a patched function creates its lambdas anew.
        if old.co_filename == str(path) and old.co_name != "<lambda>":
            function.__code__ = by_place[old.co_name, old.co_firstlineno]
            function.__globals__.update(variables)


@cache
def _functions() -> list[FunctionType]:
    functions = [thing for thing in gc.get_objects() if isinstance(thing, FunctionType)]
    gc.freeze()  # otherwise garbage collection makes each forked process copy all memory
    return functions
