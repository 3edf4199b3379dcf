"""The classes `PreStopTask`, `PostStopTask` and `PostStartTask`, and loading task modules."""

import contextlib
import importlib
import importlib.util
import inspect
import io
import os
import re
import shlex
import sys
import traceback
import types
from abc import ABC, abstractmethod
from argparse import ArgumentParser, Namespace  # noqa: F401  tasks may import *
from collections.abc import Sequence
from dataclasses import dataclass
from importlib.machinery import PathFinder
from typing import Any

from kafka_rolling_restart.errors import UsageError
from kafka_rolling_restart.settings.paths import expanded
from kafka_rolling_restart.text import describe, masked, shorten

# the module that tasks for the older tool import
KAFKA_UTILS_TASK_MODULE = "kafka_utils.kafka_rolling_restart.task"
FOR_KAFKA_UTILS = re.compile(r"^\s*(?:from|import) kafka_utils\b", re.MULTILINE)


class TaskFailedException(Exception):
    """Raised by tasks for the older tool; any other exception has the same effect."""


class Words(list[str]):
    """The words of a task that does not parse them. Unlike a plain list, it can have attributes."""


class Task(ABC):
    """Work to do for each broker. ``self.args`` is the result of `parse_args`."""

    def __init__(self, args: list[str]) -> None:
        self.args: Any = self.parse_args(args)

    def parse_args(self, args: list[str]) -> Any:
        """Parse the words of this task's ``--task-args``; override it to check them."""
        return Words(args)

    @abstractmethod
    def run(self, host: str) -> None:
        """Do the work for one broker's host. Raise any exception to end the run."""


class PreStopTask(Task):
    """Runs before a broker is stopped. If it raises, the broker stays up, and the run ends."""


class PostStopTask(Task):
    """Runs while a broker is stopped. If it raises, the broker is started, and then the run ends.

    The broker is down while this runs; by default, there is no time limit. With --max-unavailable
    above 1, it may run for several brokers at the same time, each on a thread of its own.
    """


class PostStartTask(Task):
    """Runs when a broker is back and the cluster is healthy. If it raises, the run ends; no broker
    is down."""


@dataclass(frozen=True)
class Tasks:
    """The tasks of a run, in the order of their modules on the command line."""

    pre_stop: Sequence[Any] = ()
    post_stop: Sequence[Any] = ()
    post_start: Sequence[Any] = ()
    sources: Sequence[str] = ()  # a line for each module, with its name, its file and its classes

    @property
    def any(self) -> bool:
        return bool(self.pre_stop or self.post_stop or self.post_start)


def load(modules: Sequence[str], arguments: Sequence[str]) -> Tasks:
    """Import the modules, and return their tasks. Raises `UsageError` if anything is wrong."""
    if not modules:
        return Tasks()
    _find_modules_here()
    _alias_kafka_utils()
    kinds = _base_classes()
    made = []
    sources = {}
    for position, name in enumerate(modules):
        words = _split_arguments(name, arguments[position]) if position < len(arguments) else []
        classes = _classes(name, kinds)
        made += [_create_task(task, words) for task in classes]
        file = _file(sys.modules[name.rpartition(":")[2]])
        names = ", ".join(task.__name__ for task in classes)
        sources[name] = f"--task {name} is loaded from {file}: {names}"
    pre, post, start = ([task for task in made if isinstance(task, kind)] for kind in kinds)
    return Tasks(pre, post, start, tuple(sources.values()))


def _find_modules_here() -> None:
    """Let Python also find modules in the current directory, but after all libraries."""
    try:
        here = os.getcwd()
    except OSError as error:
        text = "--task: the current directory was removed. Change to an existing directory (cd)"
        raise UsageError(text, code="task-not-found") from error
    # python -m has put it first
    sys.path[:] = [directory for directory in sys.path if directory not in ("", here)]
    sys.path.append(here)


def _import_from(directory: str, name: str) -> None:
    """Import the module of a task from a directory, if it is there: an installed module may have
    the same name."""
    spec = PathFinder.find_spec(name, [directory])
    if name in sys.modules or spec is None or spec.loader is None or spec.origin is None:
        return
    module = sys.modules[name] = importlib.util.module_from_spec(spec)
    try:
        spec.loader.exec_module(module)
    except BaseException:
        del sys.modules[name]
        raise


def _file(module: types.ModuleType) -> str:
    return str(getattr(module, "__file__", None) or "no file")


def _alias_kafka_utils() -> None:
    """Make `from kafka_utils.kafka_rolling_restart.task import PreStopTask` work if the older tool
    is not installed."""
    if "kafka_utils" in sys.modules or importlib.util.find_spec("kafka_utils") is not None:
        return
    this = sys.modules[__name__]
    parts = KAFKA_UTILS_TASK_MODULE.split(".")
    for depth in range(1, len(parts)):
        name = ".".join(parts[:depth])
        package = types.ModuleType(name)
        package.__path__ = []
        sys.modules[name] = package
    sys.modules[KAFKA_UTILS_TASK_MODULE] = this


def _base_classes() -> tuple[tuple[type, ...], ...]:
    """Return the accepted base classes of each kind: those of this module, and those of the older
    tool, if it is installed."""
    try:
        older = importlib.import_module(KAFKA_UTILS_TASK_MODULE)
    except ImportError:
        return (PreStopTask,), (PostStopTask,), (PostStartTask,)
    return (
        tuple({PreStopTask, older.PreStopTask}),
        tuple({PostStopTask, older.PostStopTask}),
        (PostStartTask,),
    )


def _classes(task: str, kinds: Sequence[tuple[type, ...]]) -> list[type]:
    """Return the task classes of a module, which may be given as DIRECTORY:MODULE."""
    directory, has_directory, name = task.rpartition(":")
    directory = os.path.abspath(expanded(directory))  # no shell expands the cluster file
    if directory not in sys.path:
        sys.path.insert(-1, directory)  # before the current directory, which is last
    try:
        _import_from(directory, name.partition(".")[0])
        module = importlib.import_module(name)
    except (Exception, SystemExit) as error:  # a module may do anything at import
        missing = error.name if isinstance(error, ModuleNotFoundError) else None
        if missing and f"{name}.".startswith(f"{missing}."):
            raise UsageError(
                f"--task {task}: no such module in {directory} or on PYTHONPATH. Run this "
                "tool from the module's directory, or set PYTHONPATH",
                code="task-not-found",
            ) from error
        raise UsageError(
            f"--task {task}: cannot be imported: {_explain(error)}",
            code="task-not-usable",
        ) from error
    path = os.path.join(directory, name.replace(".", os.sep))
    here = [file for file in (f"{path}.py", f"{path}/__init__.py") if os.path.exists(file)]
    if has_directory and here and os.path.realpath(here[0]) != os.path.realpath(_file(module)):
        raise UsageError(
            f"--task {task}: {here[0]} is shadowed by {_file(module)}, which has the same name. "
            "Rename one of them",
            code="task-not-found",
        )
    if not (classes := _tasks_in(module, name, kinds)):
        raise UsageError(
            f"--task {task}: the module defines no subclass of PreStopTask, PostStopTask or "
            f"PostStartTask. It was loaded from {_file(module)}",
            code="task-not-usable",
        )
    return classes


def _explain(error: BaseException) -> str:
    """Describe an error in a task's code, with its place and what to do about a missing module."""
    places = [
        f"{frame.filename}, line {frame.lineno}"
        for frame in traceback.extract_tb(error.__traceback__)
        if frame.filename not in (__file__, importlib.__file__)
        and not frame.filename.startswith("<frozen ")
    ]
    if isinstance(error, SyntaxError) and error.filename:
        places.append(f"{error.filename}, line {error.lineno}")
    text = describe(error)
    if places:
        text += f", at {places[-1]}"
    if len(places) > 1:
        text += f" (reached from {places[0]})"
    if not isinstance(error, ImportError):
        return text
    if str(error.name).partition(".")[0] == "kafka_utils":
        return (
            f"{text}. Of kafka-utils, this tool provides only {KAFKA_UTILS_TASK_MODULE}, so "
            "replace that import. Installing kafka-utils beside it would downgrade libraries that "
            "it needs"
        )
    if isinstance(error, ModuleNotFoundError) and "." not in str(error.name):  # a whole library
        text += (
            ". Install the library beside this tool: `pipx inject kafka-rolling-restart PACKAGE`, "
            f"`uv tool install --with PACKAGE .` or `{shlex.quote(sys.executable)} -m pip install "
            "PACKAGE`"
        )
    return text


def _tasks_in(module: types.ModuleType, name: str, kinds: Sequence[tuple[type, ...]]) -> list[type]:
    """Return the task classes of a module. Imported classes are used only if the module defines no
    task itself. A module written for kafka-utils is judged for each kind of task separately."""

    def is_own(task: type) -> bool:
        return task.__module__.startswith(name)

    classes = [member for member in vars(module).values() if inspect.isclass(member)]
    all_bases = tuple(base for bases in kinds for base in bases)
    has_own = any(is_own(task) and issubclass(task, all_bases) for task in classes)
    takes_imported = not has_own or FOR_KAFKA_UTILS.search(_source(module))
    ready: dict[type, None] = {}
    for bases in kinds:
        derived = dict.fromkeys(
            task for task in classes if issubclass(task, bases) and task not in bases
        )
        own = [task for task in derived if is_own(task)]
        if not own and takes_imported:
            own = [task for task in derived if not inspect.isabstract(task)]
        for task in own:
            is_base_class = any(issubclass(other, task) for other in own if other is not task)
            if not is_base_class:
                ready[task] = None
    return [task for task in dict.fromkeys(classes) if task in ready]


def _source(module: types.ModuleType) -> str:
    try:
        return inspect.getsource(module)
    except (OSError, TypeError):  # it has none
        return ""


def _create_task(task: type, words: list[str]) -> Any:
    label = f"{task.__module__}.{task.__name__}"
    missing = sorted(getattr(task, "__abstractmethods__", ()))
    if missing:
        raise UsageError(
            f"--task {task.__module__}: class {task.__name__} does not define "
            f"{', '.join(missing)}()",
            code="task-not-usable",
        )
    if inspect.iscoroutinefunction(getattr(task, "run", None)):
        raise UsageError(
            f"--task {task.__module__}: {task.__name__}.run() is async, so it would never "
            "execute. Write `def run`, and call asyncio.run() in it",
            code="task-not-usable",
        )
    printed = io.StringIO()
    try:
        with contextlib.redirect_stderr(printed), contextlib.redirect_stdout(printed):
            # classes of the older tool split the words themselves
            return task(words if issubclass(task, Task) else shlex.join(words))
    except SystemExit as error:
        lines = printed.getvalue().strip().splitlines() or [str(error)]
        line = shorten(masked(lines[-1]))
        raise UsageError(
            f"--task-args {masked(shlex.join(words))!r} were rejected by {label}: {line}",
            code="task-args-refused",
        ) from error
    except Exception as error:  # its parser may do anything
        raise UsageError(
            f"--task {label}: cannot be created: {_explain(error)}", code="task-not-usable"
        ) from error


def _split_arguments(name: str, arguments: str) -> list[str]:
    try:
        return shlex.split(arguments)
    except ValueError as error:
        raise UsageError(
            f"--task-args {masked(arguments)!r} of --task {name}: {error}", code="task-args-refused"
        ) from error
