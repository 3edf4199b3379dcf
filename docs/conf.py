"""Sphinx's settings. ``tox -e docs`` builds the pages."""

from __future__ import annotations

import sys
from pathlib import Path

from docutils import nodes
from sphinx.application import Sphinx
from sphinx.util.docutils import SphinxDirective

sys.path.insert(0, str(Path(__file__).parents[1]))

from docs import manual  # noqa: E402
from kafka_rolling_restart import __version__  # noqa: E402
from kafka_rolling_restart.explain import chapters  # noqa: E402

project = "kafka-rolling-restart"
version = release = __version__
html_theme = "alabaster"
html_show_copyright = False
html_static_path: list[str] = []
nitpicky = True
smartquotes = False  # they make one dash of the two of an option
SOURCES = ("help.txt", "options.py")  # of the manual


class Manual(SphinxDirective):
    """Put the options in here, as the parser of the command line has them."""

    def run(self) -> list[nodes.Node]:
        """Return the sections of the manual."""
        for file in ("docs/manual.py", *(f"kafka_rolling_restart/cli/{one}" for one in SOURCES)):
            self.env.note_dependency(str(manual.ROOT / file))
        text = manual.rst(manual.make_parser())
        return self.parse_text_to_nodes(text, allow_section_headings=True)


class Codes(SphinxDirective):
    """Put the codes in here after which no broker may be DOWN, as --explain lists them."""

    def run(self) -> list[nodes.Node]:
        """Return one table for each chapter of the page."""
        _, *others = chapters().items()
        lines: list[str] = []
        for chapter, entries in others:
            lines += [f".. list-table:: `{chapter}`_", "   :widths: 30 70", ""]
            for entry in entries:
                title = entry.title.replace("`", "``")
                lines += [f"   * - {entry.code}_", f"     - {title}"]
            lines.append("")
        return self.parse_text_to_nodes("\n".join(lines))


def unlink_source_files(_app: Sphinx, document: nodes.document) -> None:
    """Turn links into the repository into plain text, because the manual lacks those files."""
    for reference in list(document.findall(nodes.reference)):
        if reference.get("refuri", "").startswith("../"):
            reference.replace_self(nodes.literal(text=reference.astext()))


def setup(app: Sphinx) -> dict[str, bool]:
    """Register the directives, and the handler for links."""
    app.add_directive("manual", Manual)
    app.add_directive("codes", Codes)
    app.connect("doctree-read", unlink_source_files)
    return {"parallel_read_safe": True}
