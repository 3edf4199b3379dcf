"""The manual is made from the parser: as a man page, and as the page of the options."""

import argparse
import re

from docs import manual
from kafka_rolling_restart.cli.options import make_parser

TRICKY = argparse.ArgumentParser(
    prog="tricky-tool",
    usage="%(prog)s [options]",
    description="What it\nis for:\n\n- one thing,\n  and more\n- another\n",
    epilog=".not a macro:\n  .TH is no macro here, 'nor this\n  C:\\temp ~/x `y` a-b\n\nother "
    "things:\n  one\n",
)
TRICKY.add_argument(
    "-n", "--number", metavar="N", type=int, default=3, help="how *many* (default: %(default)s)"
)
TRICKY.add_argument("--kind", choices=("a", "b"), help=".hidden files, and C:\\temp")
TRICKY.add_argument("--flag", action="store_true", help="100%% sure of `%(prog)s`")


def plain(roff: str) -> str:
    r"""Return a man page without its fonts and escapes."""
    text = re.sub(r"\\f[BIR]", "", roff)
    escapes = {r"\-": "-", r"\(aq": "'", r"\(ga": "`", r"\(ti": "~", r"\(ha": "^", r"\&": ""}
    for escape, meant in escapes.items():
        text = text.replace(escape, meant)
    return text.replace(r"\e", "\\")


def test_every_option_is_in_the_man_page_and_the_options_reference() -> None:
    parser = make_parser()
    shown = [action for action in parser._actions if action.help is not argparse.SUPPRESS]
    names = [name for action in shown for name in action.option_strings]
    assert len(names) > 40
    page, man = manual.rst(parser), plain(manual.roff(parser))
    assert [name for name in names if not re.search(rf"``{name}[ `]", page)] == []
    assert [name for name in names if not re.search(rf"(?m)^(?:.*, )?{name}\b", man)] == []


def test_every_help_text_is_in_the_man_page_and_the_options_reference() -> None:
    parser = make_parser()
    meanings = [option.meaning for group in manual.groups(parser) for option in group.options]
    page, man = manual.rst(parser).replace("\\", ""), plain(manual.roff(parser))
    assert all(meanings) and all("%(" not in meaning for meaning in meanings)
    assert [meaning for meaning in meanings if meaning not in page or meaning not in man] == []


def test_the_metrics_sources_share_eight_entries_but_not_their_values() -> None:
    parser = make_parser()
    options = [option for group in manual.groups(parser) for option in group.options]
    shared = [option.names for option in options if "--jolokia-" in " ".join(option.names)]
    assert [len(names) for names in shared] == [3] * 8
    parsed = parser.parse_args(["--jolokia-port", "7771"])
    assert (parsed.jmxproxy_port, parsed.jolokia_port, parsed.prometheus_port) == (9090, 7771, 9404)


def test_every_epilog_section_has_a_heading() -> None:
    titles = [section.title for section in manual.sections(make_parser())]
    assert {"signals", "exit codes", "files", "environment", "examples"} <= set(titles)
    lines = "".join(section.lines for section in manual.sections(make_parser()))
    assert "128+n  stopped by signal n" in lines and "NO_COLOR, TERM=dumb" in lines


def test_an_option_is_shown_with_its_value_or_its_choices() -> None:
    (group,) = manual.groups(TRICKY)
    options = group.options
    forms = [", ".join(option.forms) for option in options]
    assert forms == ["-h, --help", "-n N, --number N", "--kind {a,b}", "--flag"]
    assert options[1].meaning == "how *many* (default: 3)"
    assert options[3].meaning == "100% sure of `tricky-tool`"


def test_man_page_escapes_roff_syntax() -> None:
    lines = manual.roff(TRICKY).splitlines()
    assert {line.split()[0] for line in lines if line.startswith((".", "'"))} == {
        *(".TH", ".SH", ".SS", ".TP", ".PP", ".nf", ".fi", ".nh", ".ad"),
    }
    assert r"\&.hidden files, and C:\etemp" in lines
    assert r"\&.TH is no macro here, \(aqnor this" in lines
    assert r"C:\etemp \(ti/x \(gay\(ga a\-b" in lines


def test_the_description_keeps_its_paragraphs_and_its_list() -> None:
    text = plain(manual.roff(TRICKY))
    assert "What it is for:\n.PP\n- one thing, and more\n.PP\n- another\n.SH" in text


def test_options_reference_escapes_rst_markup() -> None:
    page = manual.rst(TRICKY)
    assert r"    how \*many\* (default: 3)" in page
    assert r"    .hidden files, and C:\\temp" in page
    assert r"    100% sure of \`tricky-tool\`" in page
