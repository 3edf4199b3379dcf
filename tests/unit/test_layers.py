"""Each outside system has its room: who imports a library, and that the architecture page knows
every file."""

import ast
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

import kafka_rolling_restart
from tests.support.readers.manual import page

PACKAGE = Path(kafka_rolling_restart.__file__).parent
OF_KAFKA = "client", "configs", "logins", "offsets", "permissions", "session"
ROOMS = {
    "kafka": {"registry/group_lock", *(f"registry/kafka/{one}" for one in OF_KAFKA)},
    "kazoo": {"registry/zookeeper", "registry/ensemble"},
    "prometheus_client": {"metrics/prometheus"},
    "paramiko": {f"hosts/ssh/{one}" for one in ("client", "config", "connect", "login", "tunnel")},
    "requests": {
        "registry/kafka/tokens",
        *(f"metrics/{one}" for one in ("adapter", "endpoint", "jmxproxy")),
    },
    "rich": {f"output/terminal/{one}" for one in ("cluster_map", "plan", "screen", "view")},
    "urllib3": {"metrics/adapter", "metrics/endpoint"},
    "yaml": {"cli/config_files"},
}
# From the top down: what stands on one floor imports nothing from a floor above, nor from a
# neighbour.
FLOORS: list[set[str]] = [
    {"__main__"},
    {"main"},
    {"cli"},
    {"roll"},
    {"cluster"},
    {"restart", "output", "rules"},
    {"registry", "metrics", "hosts"},
    {"settings"},
    {"model"},
    {
        "task",
        "signals",
        "text",
        "parallel",
        "network",
        "errors",
        "clock",
        "explain",
        "local_system",
    },
]


@cache
def files() -> dict[str, set[str]]:
    """Return each file, without its suffix, with the modules that it imports, anywhere in it."""
    return {
        str(file.relative_to(PACKAGE).with_suffix("")): imported(ast.parse(file.read_text()))
        for file in PACKAGE.rglob("*.py")
    }


def imported(tree: ast.AST) -> set[str]:
    found: set[str] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            found |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module == PACKAGE.name:
            found |= {f"{PACKAGE.name}.{alias.name}" for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            found.add(node.module or "")
    return found


def test_each_library_is_imported_only_by_its_designated_modules() -> None:
    rooms: dict[str, set[str]] = {library: set() for library in ROOMS}
    for name, modules in files().items():
        for library in ROOMS.keys() & {one.split(".")[0] for one in modules}:
            rooms[library].add(name)
    assert rooms == ROOMS


def test_architecture_page_lists_every_top_level_module() -> None:
    text = page("architecture.rst").partition("Where everything is")[2]
    rooms = {f"{name.split('/')[0]}/" if "/" in name else f"{name}.py" for name in files()}
    assert {one for one in rooms - {"__init__.py"} if f"``{one}``" not in text} == set()


def floor(room: str) -> int:
    return next(number for number, rooms in enumerate(FLOORS) if room in rooms)


def test_every_top_level_module_belongs_to_a_layer() -> None:
    assert {name.split("/")[0] for name in files()} - {"__init__"} == set().union(*FLOORS)


def test_imports_point_only_to_lower_layers() -> None:
    for name, modules in files().items():
        room = name.split("/")[0]
        ours = {one.split(".")[1] for one in modules if one.startswith(f"{PACKAGE.name}.")}
        if room not in FLOORS[-1] | {"__init__"}:
            wrong = [one for one in ours - {room, "__version__"} if floor(one) <= floor(room)]
            assert wrong == [], name


def require_no_cycle(sources):
    """Raise `CycleError` if these modules import each other, even only for type checking."""
    graph = {}
    for module, source in sources.items():
        tree = ast.parse(source)
        targets = imported(tree)
        for node in ast.walk(tree):
            if isinstance(node, ast.ImportFrom):  # it may import a module from a package
                targets |= {f"{node.module}.{alias.name}" for alias in node.names}
        graph[module] = targets & sources.keys()
    TopologicalSorter(graph).prepare()


def test_no_modules_import_each_other():
    sources = {
        f"{PACKAGE.name}.{name.replace('/', '.')}": (PACKAGE / f"{name}.py").read_text("utf-8")
        for name in files()
    }
    require_no_cycle(sources)


def test_gate_does_not_import_batch():
    gate = [modules for name, modules in files().items() if name.startswith("roll/gate/")]
    assert gate and not [name for name in set().union(*gate) if ".roll.batch" in name]


@pytest.mark.parametrize("source", ["from p import a", "if TYPE_CHECKING:\n    from p.a import A"])
def test_each_kind_of_cycle_is_detected(source):
    with pytest.raises(CycleError):
        require_no_cycle({"p.a": "import p.b", "p.b": source})


# A name is a noun for the thing that it holds: these say nothing.
VAGUE = {"one", "it", "those", "them", "left", "seen", "found", "told", "said"}


def named(tree: ast.AST) -> set[str]:
    """Return the names that variables, loops and parameters get."""
    variables = {
        node.id
        for node in ast.walk(tree)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    }
    return variables | {node.arg for node in ast.walk(tree) if isinstance(node, ast.arg)}


def test_no_variable_has_a_vague_name() -> None:
    for file in PACKAGE.rglob("*.py"):
        assert named(ast.parse(file.read_text())) & VAGUE == set(), file


# What names a registry or a source of metrics, and who may: its folder, what reads its options, and
# what explains them.
WORDS = {
    "zookeeper": ("registry", "cli", "settings", "output"),  # a field of the report
    "czxid": ("registry",),
    "brokers/ids": ("registry"),
    "jmxproxy": ("metrics", "cli", "settings"),
    "prometheus": ("metrics", "cli", "settings"),
    "jolokia": ("metrics", "cli", "settings"),
}


def test_registry_and_metrics_backends_are_named_only_in_designated_packages() -> None:
    for name in files():
        text = (PACKAGE / f"{name}.py").read_text(encoding="utf-8").lower()
        room = name.partition("/")[0]
        assert [word for word, at in WORDS.items() if word in text and room not in at] == [], name
