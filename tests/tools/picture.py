"""Render the live view of real rolls as SVG screenshots, using a terminal emulator.

python -m tests.tools.picture
"""

import io
import re
import shlex
import sys
from collections.abc import Callable, Sequence
from itertools import groupby
from pathlib import Path

from rich._export_format import CONSOLE_SVG_FORMAT
from rich.console import Console
from rich.style import Style
from rich.text import Text

from tests.lab.base import BaseLab
from tests.lab.kraft import KraftLab
from tests.lab.prerequisites import missing
from tests.lab.terminal import Cell, Terminal

DOCS = Path(__file__).parents[2] / "docs"
COLUMNS = 80
LINES = 60  # tall enough for the whole plan
EDITED_PROPERTIES = "compression.type=zstd\nlog.retention.hours=336\nnum.io.thread=16\n"
TIMEOUT_S = 600  # the default health rule takes about two minutes for each restart
BATCH_OPTIONS = ("--max-unavailable", "2")
# Maps pyte's colour names to rich's.
COLOURS = {"default": None, "brown": "yellow", "brightblack": "bright_black"}
# Remove the web fonts, because an image in a README cannot load external resources.
SVG_FORMAT = re.sub(r"@font-face \{\{.*?\}\}\s*", "", CONSOLE_SVG_FORMAT, flags=re.DOTALL)


def main() -> int:
    """Take a screenshot midway through two rolls: a sequential one, and one in batches of two."""
    if problem := missing():
        print(problem, file=sys.stderr)
        return 1
    with KraftLab(controllers=1) as lab:
        for host in lab.hosts:
            with (host.directory / "server.properties").open("a") as properties:
                properties.write(EDITED_PROPERTIES)
        draw(lab, (), "progress.svg", is_second_broker)
    with KraftLab(brokers=6, controllers=1, racks=3) as lab:
        draw(lab, BATCH_OPTIONS, "batch.svg", is_second_batch)
    return 0


def is_second_broker(text: str) -> bool:
    return "2 of 3: starting" in text and "partitions under-replicated" in text


def is_second_batch(text: str) -> bool:
    return "2 of 6 restarted" in text and re.search(r"▲ \d starting", text) is not None


def draw(
    lab: BaseLab,
    options: Sequence[str],
    file_name: str,
    is_ready_for_screenshot: Callable[[str], bool],
) -> None:
    for host in lab.hosts:
        host.service.reads_configuration = True
    options = ("--bootstrap-server", ",".join(lab.broker_list[:2]), *options)
    terminal = Terminal(options, lab.env, columns=COLUMNS, lines=LINES)
    try:
        terminal.wait_for("[y/N]", TIMEOUT_S)
        terminal.type("y\n")
        lines = terminal.wait_for(
            lambda lines: is_ready_for_screenshot("\n".join(lines)), TIMEOUT_S
        )
        rows = terminal.cells[: len(lines)]
        terminal.type("q")
        terminal.finish(TIMEOUT_S)
    finally:
        terminal.kill()
    picture = DOCS / file_name
    picture.write_text(svg(f"$ kafka-rolling-restart {shlex.join(options)}", rows))
    print("\n".join([*lines, f"wrote {picture}: {picture.stat().st_size} bytes"]))


def svg(command: str, rows: Sequence[Sequence[Cell]]) -> str:
    console = Console(record=True, width=COLUMNS, file=io.StringIO(), force_terminal=True)
    console.print(Text(command, Style(bold=True)))
    for row in rows:
        text = Text()
        for style, cells in groupby(row, _style):
            text.append("".join(cell.data for cell in cells), style)
        text.rstrip()
        console.print(text)
    return console.export_svg(
        title="kafka-rolling-restart", code_format=SVG_FORMAT, unique_id="roll"
    )


def _style(cell: Cell) -> Style:
    return Style(color=COLOURS.get(cell.fg, cell.fg), bold=cell.bold)


if __name__ == "__main__":
    sys.exit(main())
