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

OPERATOR_PAIRS = {
    ast.Lt: ast.LtE,
    ast.Gt: ast.GtE,
    ast.Eq: ast.NotEq,
    ast.In: ast.NotIn,
    ast.Is: ast.IsNot,
}
SWAPPED_OPERATORS = {
    **OPERATOR_PAIRS,
    **{second: first for first, second in OPERATOR_PAIRS.items()},
}
ORDERING_OPERATORS = {ast.Lt: "lt", ast.LtE: "le", ast.Gt: "gt", ast.GtE: "ge"}
SWAPPED_FUNCTIONS = {"min": "max", "max": "min", "any": "all", "all": "any"}


@dataclass(frozen=True)
class Mutation:
    """One mutation. Its ``name`` is not affected by edits elsewhere in the file."""

    path: Path
    line: int
    number: int  # its index among the mutations of the file
    name: str


@dataclass(frozen=True)
class MutationSite:
    """A mutation site, at which ``new`` replaces ``old``.

    ``probe`` is the name of the `Probes` method that wraps the expression ``watched``.
    """

    old: ast.expr
    new: ast.expr
    watched: ast.expr
    probe: str


def mutation_sites(node: ast.AST, function: str = "") -> Iterator[tuple[str, MutationSite]]:
    """Yield each mutation site with the name of its function.

    Code outside functions is skipped, because it has already run at import time.
    """
    if function:
        yield from ((function, site) for site in _sites_at(node))
    is_function = isinstance(node, ast.FunctionDef)
    for child in node.body if is_function else ast.iter_child_nodes(node):
        yield from mutation_sites(child, node.name if is_function else function)


def _sites_at(node: ast.AST) -> Iterator[MutationSite]:
    if isinstance(node, ast.Compare) and len(node.ops) == 1:
        swapped_comparison = ast.Compare(
            node.left, [SWAPPED_OPERATORS[type(node.ops[0])]()], node.comparators
        )
        yield MutationSite(
            node,
            swapped_comparison,
            node,
            "order" if type(node.ops[0]) in ORDERING_OPERATORS else "always",
        )
    elif isinstance(node, ast.BoolOp):
        for dropped in node.values:
            kept = [value for value in node.values if value is not dropped]
            probe = "if_true" if isinstance(node.op, ast.Or) else "if_false"
            if dropped is node.values[-1]:
                probe += "_or_value"
            if any(isinstance(part, ast.NamedExpr) for part in ast.walk(dropped)):
                probe = "always"
            yield MutationSite(
                node, ast.BoolOp(node.op, kept) if kept[1:] else kept[0], dropped, probe
            )
    elif isinstance(node, ast.If):
        yield MutationSite(node.test, ast.Constant(False), node.test, "if_true")
    elif isinstance(node, ast.Call) and getattr(node.func, "id", "") in SWAPPED_FUNCTIONS:
        yield MutationSite(
            node.func, ast.Name(SWAPPED_FUNCTIONS[node.func.id], ast.Load()), node, "always"
        )


def mutations_of(path: Path, root: Path) -> Iterator[Mutation]:
    counts: Counter[str] = Counter()
    for number, (function, site) in enumerate(mutation_sites(ast.parse(_source(path)))):
        old = ast.unparse(site.old)
        new = ast.unparse(site.new)
        name = f"{path.relative_to(root)} {function}: {old}  ->  {new}"
        counts[name] += 1
        suffix = f"  ({counts[name]})" if counts[name] > 1 else ""
        yield Mutation(path, site.old.lineno, number, name + suffix)


def apply_mutation(mutation: Mutation) -> None:
    """Apply a mutation to the functions that are loaded in this process."""
    tree = ast.parse(_source(mutation.path))
    _, site = list(mutation_sites(tree))[mutation.number]
    # Keep the old expression in a dead branch, because a closure must keep its free variables.
    new = ast.IfExp(ast.Constant(True), site.new, site.old)
    _patch_loaded_functions(
        mutation.path, _rewritten(tree, lambda node: new if node is site.old else node)
    )


class Probes:
    """Collects in ``hit`` the names of the mutations that would have changed a value."""

    def __init__(self) -> None:
        self.hit: set[str] = set()

    @contextmanager
    def watching(self, mutations: Sequence[Mutation]) -> Iterator[None]:
        """Instrument the loaded functions with a probe for each mutation while the block runs."""
        paths = {mutation.path for mutation in mutations}
        for path in paths:
            self._install_probes([mutation for mutation in mutations if mutation.path == path])
        yield
        for path in paths:
            _patch_loaded_functions(path, ast.parse(_source(path)))

    def _install_probes(self, mutations: Sequence[Mutation]) -> None:
        tree = ast.parse(_source(mutations[0].path))
        sites = [site for _, site in mutation_sites(tree)]
        probes: dict[ast.AST, list[tuple[str, str]]] = {}
        for mutation in mutations:
            site = sites[mutation.number]
            probes.setdefault(site.watched, []).append((site.probe, mutation.name))

        def with_probes(node: ast.AST) -> ast.AST:
            for probe, name in sorted(probes.get(node, ()), key=lambda pair: pair[0] != "order"):
                values = [node]
                if probe == "order":
                    values = [
                        ast.Constant(ORDERING_OPERATORS[type(node.ops[0])]),
                        node.left,
                        *node.comparators,
                    ]
                method = ast.Attribute(ast.Name("__probes__", ast.Load()), probe, ast.Load())
                node = ast.copy_location(ast.Call(method, [ast.Constant(name), *values], []), node)
            return node

        _patch_loaded_functions(mutations[0].path, _rewritten(tree, with_probes), __probes__=self)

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


def _patch_loaded_functions(path: Path, tree: ast.Module, **variables: object) -> None:
    codes = [compile(tree, str(path), "exec", dont_inherit=True)]
    for code in codes:  # the list grows to include nested code objects
        codes += [constant for constant in code.co_consts if isinstance(constant, CodeType)]
    codes_by_location = {(code.co_name, code.co_firstlineno): code for code in codes}
    for function in _functions():
        old = function.__code__
        # Skip lambdas: two may share a line, and a patched function creates its lambdas anew.
        if old.co_filename == str(path) and old.co_name != "<lambda>":
            function.__code__ = codes_by_location[old.co_name, old.co_firstlineno]
            function.__globals__.update(variables)


@cache
def _functions() -> list[FunctionType]:
    functions = [candidate for candidate in gc.get_objects() if isinstance(candidate, FunctionType)]
    gc.freeze()  # otherwise garbage collection makes each forked process copy all memory
    return functions
