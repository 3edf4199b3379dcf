"""Architecture rules: what each module may import, and what architecture.rst must list."""

import ast
from functools import cache
from graphlib import CycleError, TopologicalSorter
from pathlib import Path

import pytest

import kafka_rolling_restart
from tests.support.readers.manual import page

PACKAGE = Path(kafka_rolling_restart.__file__).parent
KAFKA_CLIENT_MODULES = "client", "configs", "logins", "offsets", "permissions", "session"
ALLOWED_IMPORTERS = {
    "kafka": {
        "registry/group_lock",
        *(f"registry/kafka/{module}" for module in KAFKA_CLIENT_MODULES),
    },
    "kazoo": {"registry/zookeeper", "registry/ensemble"},
    "prometheus_client": {"metrics/prometheus"},
    "paramiko": {
        f"hosts/ssh/{module}" for module in ("client", "config", "connect", "login", "tunnel")
    },
    "requests": {
        "registry/kafka/tokens",
        *(f"metrics/{module}" for module in ("adapter", "endpoint", "jmxproxy")),
    },
    "rich": {f"output/terminal/{module}" for module in ("cluster_map", "plan", "screen", "view")},
    "urllib3": {"metrics/adapter", "metrics/endpoint"},
    "yaml": {"cli/config_files"},
}
# The layers, from top to bottom. A package may import only from lower layers, except that the
# modules in the bottom layer may import each other.
LAYERS: list[set[str]] = [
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
        "incident",
        "procedure",
        "clock",
        "explain",
        "local_system",
    },
]


@cache
def imports_by_file() -> dict[str, set[str]]:
    """Map each source file's path, without its suffix, to all the modules that it imports."""
    return {
        str(file.relative_to(PACKAGE).with_suffix("")): imported_modules(
            ast.parse(file.read_text())
        )
        for file in PACKAGE.rglob("*.py")
    }


def imported_modules(tree: ast.AST) -> set[str]:
    modules: set[str] = set()
    for node in ast.walk(tree):
        if isinstance(node, ast.Import):
            modules |= {alias.name for alias in node.names}
        elif isinstance(node, ast.ImportFrom) and node.module == PACKAGE.name:
            modules |= {f"{PACKAGE.name}.{alias.name}" for alias in node.names}
        elif isinstance(node, ast.ImportFrom):
            modules.add(node.module or "")
    return modules


def test_each_library_is_imported_only_by_its_designated_modules() -> None:
    importers: dict[str, set[str]] = {library: set() for library in ALLOWED_IMPORTERS}
    for name, modules in imports_by_file().items():
        for library in ALLOWED_IMPORTERS.keys() & {module.split(".")[0] for module in modules}:
            importers[library].add(name)
    assert importers == ALLOWED_IMPORTERS


def test_architecture_page_lists_every_top_level_module() -> None:
    text = page("architecture.rst").partition("Where everything is")[2]
    packages = {
        f"{name.split('/')[0]}/" if "/" in name else f"{name}.py" for name in imports_by_file()
    }
    assert {module for module in packages - {"__init__.py"} if f"``{module}``" not in text} == set()


def layer_of(package: str) -> int:
    return next(number for number, packages in enumerate(LAYERS) if package in packages)


def test_every_top_level_module_belongs_to_a_layer() -> None:
    assert {name.split("/")[0] for name in imports_by_file()} - {"__init__"} == set().union(*LAYERS)


def test_imports_point_only_to_lower_layers() -> None:
    for name, modules in imports_by_file().items():
        package = name.split("/")[0]
        # Modules in the bottom layer may import each other, and __init__ is in no layer.
        if package in LAYERS[-1] or package == "__init__":
            continue

        own_modules = [module for module in modules if module.startswith(f"{PACKAGE.name}.")]
        dependencies = {module.split(".")[1] for module in own_modules} - {package, "__version__"}
        for dependency in dependencies:
            # Layers are numbered from the top.
            assert layer_of(dependency) > layer_of(package), f"{name} imports {dependency}"


def require_no_cycle(sources):
    """Raise `CycleError` if these modules import each other, even only for type checking."""
    graph = {}
    for module, source in sources.items():
        tree = ast.parse(source)
        targets = imported_modules(tree)
        for node in ast.walk(tree):
            if isinstance(node, ast.ImportFrom):  # the imported name may itself be a module
                targets |= {f"{node.module}.{alias.name}" for alias in node.names}
        graph[module] = targets & sources.keys()
    TopologicalSorter(graph).prepare()


def test_no_modules_import_each_other():
    sources = {
        f"{PACKAGE.name}.{name.replace('/', '.')}": (PACKAGE / f"{name}.py").read_text("utf-8")
        for name in imports_by_file()
    }
    require_no_cycle(sources)


# The directories of roll/, from top to bottom. "" stands for the modules beside them. The gate
# decides whether a stop is safe, and so must not depend on the code that stops.
ROLL_LAYERS = ["preflight", "batch", "gate", "ending", "waiting", "verify", "losses", "trouble", ""]


def test_imports_in_roll_point_only_to_lower_directories():
    directories = set()
    for name, modules in imports_by_file().items():
        if not name.startswith("roll/"):
            continue
        directory = name.removeprefix("roll/").rpartition("/")[0]
        directories.add(directory)
        higher = ROLL_LAYERS[: ROLL_LAYERS.index(directory)]
        prefixes = tuple(f"{PACKAGE.name}.roll.{other}." for other in higher)
        assert [module for module in modules if f"{module}.".startswith(prefixes)] == [], name
    assert directories == set(ROLL_LAYERS)


@pytest.mark.parametrize("source", ["from p import a", "if TYPE_CHECKING:\n    from p.a import A"])
def test_each_kind_of_cycle_is_detected(source):
    with pytest.raises(CycleError):
        require_no_cycle({"p.a": "import p.b", "p.b": source})


# These names do not say what a variable holds.
VAGUE_NAMES = {"one", "it", "those", "them", "left", "seen", "found", "told", "said"}


def variable_names(tree: ast.AST) -> set[str]:
    """Return the names of all variables and parameters."""
    variables = {
        node.id
        for node in ast.walk(tree)
        if isinstance(node, ast.Name) and isinstance(node.ctx, ast.Store)
    }
    return variables | {node.arg for node in ast.walk(tree) if isinstance(node, ast.arg)}


def test_no_variable_has_a_vague_name() -> None:
    for file in PACKAGE.rglob("*.py"):
        assert variable_names(ast.parse(file.read_text())) & VAGUE_NAMES == set(), file


# A registry or metrics backend may be mentioned only by the package that implements it, and by
# the packages that parse or explain its options.
PACKAGES_ALLOWED_TO_MENTION = {
    "zookeeper": ("registry", "cli", "settings", "output"),  # the report has a zookeeper field
    "czxid": ("registry",),
    "brokers/ids": ("registry",),
    "jmxproxy": ("metrics", "cli", "settings"),
    "prometheus": ("metrics", "cli", "settings"),
    "jolokia": ("metrics", "cli", "settings"),
}


def test_registry_and_metrics_backends_are_named_only_in_designated_packages() -> None:
    for name in imports_by_file():
        text = (PACKAGE / f"{name}.py").read_text(encoding="utf-8").lower()
        package = name.partition("/")[0]
        for term, allowed_packages in PACKAGES_ALLOWED_TO_MENTION.items():
            if package not in allowed_packages:
                assert term not in text, name
