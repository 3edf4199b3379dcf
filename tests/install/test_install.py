"""Install the tool as users do, with old and new versions of pip: ``tests/run -e install``."""

import ast
import os
import re
import shutil
import subprocess
import sys
import venv
from pathlib import Path

import pytest

ROOT = Path(__file__).parents[2]
# These are the versions in Ubuntu 22.04. They do not run on Python 3.12 or newer, where the tests
# use the pip that `venv` installs.
OLDEST_PACKAGING_TOOLS = ["pip==22.0.2", "setuptools==59.6.0"] if sys.version_info < (3, 12) else []
NAME = "kafka-rolling-restart"


def run(*arguments: object, cwd: Path) -> subprocess.CompletedProcess[str]:
    """Run a program that is isolated from this checkout and from the user's Git configuration."""
    variables = {
        **{name: os.environ[name] for name in os.environ if not re.match("PYTHON|GIT_", name)},
        "GIT_CONFIG_GLOBAL": os.devnull,
        "GIT_CONFIG_NOSYSTEM": "1",
        "PIP_NO_COMPILE": "1",  # compiling bytecode is slow
    }
    return subprocess.run(
        [str(argument) for argument in arguments],
        cwd=cwd,
        env=variables,
        capture_output=True,
        text=True,
    )


def run_checked(*arguments: object, cwd: Path) -> None:
    result = run(*arguments, cwd=cwd)
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.fixture(scope="session")
def sources(tmp_path_factory: pytest.TempPathFactory) -> dict[str, str]:
    """Return what pip can install: an sdist, a wheel and the URL of a Git repository."""
    directory = tmp_path_factory.mktemp("sources")
    checkout = directory / "checkout"
    dist = directory / "dist"
    ignored = shutil.ignore_patterns(".*", "build", "dist", "*.egg-info", "__pycache__")
    shutil.copytree(ROOT, checkout, ignore=ignored)
    git = ["git", "-c", "user.name=me", "-c", "user.email=me@localhost"]
    run_checked(*git, "init", "-q", cwd=checkout)
    run_checked(*git, "add", ".", cwd=checkout)
    run_checked(*git, "commit", "-q", "-m", "All", cwd=checkout)
    run_checked(sys.executable, "setup.py", "-q", "sdist", "-d", dist, cwd=checkout)
    (sdist,) = dist.iterdir()
    run_checked(sys.executable, "-m", "pip", "wheel", "--no-deps", "-w", dist, sdist, cwd=directory)
    (wheel,) = dist.glob("*.whl")
    return {"sdist": str(sdist), "wheel": str(wheel), "git": f"git+file://{checkout}"}


@pytest.fixture(scope="session")
def environment(tmp_path_factory: pytest.TempPathFactory, sources: dict[str, str]) -> Path:
    """Create a virtualenv, and install the tool and its dependencies with the oldest pip."""
    directory = tmp_path_factory.mktemp("environment")
    venv.create(directory, with_pip=True)
    if OLDEST_PACKAGING_TOOLS:
        run_checked(directory / "bin/pip", "install", *OLDEST_PACKAGING_TOOLS, cwd=directory)
    run_checked(directory / "bin/pip", "install", sources["wheel"], cwd=directory)
    return directory


@pytest.fixture(scope="session", params=["oldest", "newest"])
def pip(request: pytest.FixtureRequest, environment: Path) -> Path:
    """Return the pip of `environment`: first the oldest version, then upgraded to the newest."""
    if request.param == "newest":
        arguments = ("install", "--upgrade", "pip", "setuptools")
        run_checked(environment / "bin/python", "-m", "pip", *arguments, cwd=environment)
    return environment / "bin/pip"


@pytest.mark.parametrize("source", ["sdist", "wheel", "git"])
def test_pip_install_is_complete_and_runs(
    environment: Path, pip: Path, sources: dict[str, str], source: str, tmp_path: Path
) -> None:
    command = environment / "bin" / NAME
    run_checked(pip, "uninstall", "--yes", NAME, cwd=tmp_path)
    assert not command.exists()

    run_checked(pip, "install", "--no-deps", sources[source], cwd=tmp_path)

    assert run(command, "--version", cwd=tmp_path).stdout.startswith(NAME)

    man_page = environment / "share/man/man1" / f"{NAME}.1"
    assert ".TH" in man_page.read_text(encoding="utf-8")

    (package,) = environment.glob("lib/python*/site-packages/kafka_rolling_restart")
    assert files_in(package) == files_in(ROOT / "kafka_rolling_restart")

    unreachable_cluster_options = ("--bootstrap-server", "127.0.0.1:1", "--dry-run")
    result = run(command, *unreachable_cluster_options, cwd=tmp_path)
    assert result.returncode == 3
    assert "127.0.0.1:1 is not responding" in result.stderr


def files_in(directory: Path) -> set[Path]:
    files = {path.relative_to(directory) for path in directory.rglob("*") if path.is_file()}
    return {path for path in files if path.suffix != ".pyc"}


def test_old_python_is_rejected_in_one_line_with_advice() -> None:
    ast.parse((ROOT / "setup.py").read_text(encoding="utf-8"), feature_version=(3, 6))
    code = "import runpy, sys; sys.version_info = (3, 9, 18); runpy.run_path('setup.py')"
    result = run(sys.executable, "-c", code, cwd=ROOT)

    assert result.returncode == 1
    assert result.stderr.count("\n") == 1
    assert "needs Python 3.10 or newer. This is Python 3.9. Install a newer one" in result.stderr
