"""Access to the documentation: README.rst and the pages in docs/."""

import re
import textwrap
from collections.abc import Iterator
from itertools import pairwise, takewhile
from pathlib import Path

ROOT = Path(__file__).parents[3]
README = ROOT / "README.rst"
DOCS = ROOT / "docs"


def pages() -> list[Path]:
    """Return the README and each page, in a fixed order."""
    return [README, *sorted(DOCS.rglob("*.rst"))]


def page(name: str) -> str:
    """Return the text of the one page with this file name, in any directory of docs/."""
    (path,) = DOCS.rglob(name)
    return path.read_text(encoding="utf-8")


def everything() -> str:
    """Return the text of the README and of all pages."""
    return "\n".join(path.read_text(encoding="utf-8") for path in pages())


def literal_blocks(text: str) -> Iterator[list[str]]:
    """Yield the dedented lines of each literal block that is not nested in indented text."""
    block: list[str] | None = None
    is_announced = False
    for line in text.splitlines():
        is_indented = line.startswith("    ")
        if block is not None and line and not is_indented:
            yield block
            block = None
        if block is None and is_announced and is_indented:
            block = []
        if block is not None:
            block.append(line[4:])
        elif line:
            is_announced = line.endswith("::") and not line.startswith(("    ", ".. "))
    if block is not None:
        yield block


def literal_lines() -> list[str]:
    """Return the lines of the literal blocks of the README and of all pages."""
    return [line for block in literal_blocks(everything()) for line in block if line]


def recipe_block(phrase: str, name: str = "recipes.rst") -> str:
    """Return the one literal block of a page that contains these words."""
    blocks = ("\n".join(block).strip() for block in literal_blocks(page(name)))
    (text,) = (block for block in blocks if phrase in block)
    return f"{text}\n"


def alert_rules() -> str:
    """Return the rules for Prometheus, as YAML."""
    rest = page("monitoring.rst").partition(".. code-block:: yaml\n")[2].splitlines(keepends=True)
    return textwrap.dedent("".join(takewhile(lambda line: line.startswith((" ", "\n")), rest)))


def cron_jobs() -> list[str]:
    """Return the command of each crontab entry in the manual."""
    entries = (re.fullmatch(r"(?:[\d*]+ +){5}(.*)", line) for line in literal_lines())
    return [entry[1] for entry in entries if entry]


def cron_job(phrase: str) -> str:
    """Return the command of the one crontab entry that contains these words."""
    (command,) = (command for command in cron_jobs() if phrase in command)
    return command


def install_cron_scripts(home: Path) -> None:
    """Save each script that a crontab entry calls, which is the block after that entry."""
    for entry, script in pairwise(literal_blocks(everything())):
        if match := re.fullmatch(r"(?:[\d*]+ +){5}~/(\S+)", entry[0]):
            path = home / match[1]
            path.parent.mkdir(parents=True, exist_ok=True)
            path.write_text("\n".join(script), encoding="utf-8")
            path.chmod(0o755)
