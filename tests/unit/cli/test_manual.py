"""The man page and the options reference are generated from the argument parser."""

import argparse
import re

from docs import manual
from kafka_rolling_restart.cli.options import make_parser

PARSER_WITH_MARKUP = argparse.ArgumentParser(
    prog="tricky-tool",
    usage="%(prog)s [options]",
    description="What it\nis for:\n\n- one thing,\n  and more\n- another\n",
    epilog=".not a macro:\n  .TH is no macro here, 'nor this\n  C:\\temp ~/x `y` a-b\n\nother "
    "things:\n  one\n",
)
PARSER_WITH_MARKUP.add_argument(
    "-n", "--number", metavar="N", type=int, default=3, help="how *many* (default: %(default)s)"
)
PARSER_WITH_MARKUP.add_argument("--kind", choices=("a", "b"), help=".hidden files, and C:\\temp")
PARSER_WITH_MARKUP.add_argument("--flag", action="store_true", help="100%% sure of `%(prog)s`")


def strip_roff(roff: str) -> str:
    r"""Return a man page without its fonts and escapes."""
    text = re.sub(r"\\f[BIR]", "", roff)
    escapes = {r"\-": "-", r"\(aq": "'", r"\(ga": "`", r"\(ti": "~", r"\(ha": "^", r"\&": ""}
    for escape, character in escapes.items():
        text = text.replace(escape, character)
    return text.replace(r"\e", "\\")


def test_every_option_is_in_the_man_page_and_the_options_reference() -> None:
    parser = make_parser()
    visible_actions = [action for action in parser._actions if action.help is not argparse.SUPPRESS]
    names = [name for action in visible_actions for name in action.option_strings]
    assert len(names) > 40

    rst_page = manual.rst(parser)
    man_page = strip_roff(manual.roff(parser))
    assert [name for name in names if not re.search(rf"``{name}[ `]", rst_page)] == []
    assert [name for name in names if not re.search(rf"(?m)^(?:.*, )?{name}\b", man_page)] == []


def test_every_help_text_is_in_the_man_page_and_the_options_reference() -> None:
    parser = make_parser()
    help_texts = [option.meaning for group in manual.groups(parser) for option in group.options]
    rst_page = manual.rst(parser).replace("\\", "")
    man_page = strip_roff(manual.roff(parser))

    assert all(help_texts)
    assert all("%(" not in help_text for help_text in help_texts)
    assert [
        help_text
        for help_text in help_texts
        if help_text not in rst_page or help_text not in man_page
    ] == []


def test_three_metrics_sources_share_eight_help_entries_but_have_separate_values() -> None:
    parser = make_parser()
    options = [option for group in manual.groups(parser) for option in group.options]
    shared_entries = [option.names for option in options if "--jolokia-" in " ".join(option.names)]
    # Each entry lists the JMXProxy, Jolokia and Prometheus forms of one option.
    assert [len(names) for names in shared_entries] == [3] * 8

    # Setting Jolokia's port leaves the other two ports at their defaults.
    namespace = parser.parse_args(["--jolokia-port", "7771"])
    assert (namespace.jmxproxy_port, namespace.jolokia_port, namespace.prometheus_port) == (
        9090,
        7771,
        9404,
    )


def test_every_epilog_section_has_a_heading() -> None:
    titles = [section.title for section in manual.sections(make_parser())]
    assert {"signals", "exit codes", "files", "environment", "examples"} <= set(titles)
    # The sections also keep their text. These samples are an exit code and two variables.
    lines = "".join(section.lines for section in manual.sections(make_parser()))
    assert "128+n  stopped by signal n" in lines
    assert "NO_COLOR, TERM=dumb" in lines


def test_an_option_is_shown_with_its_value_or_its_choices() -> None:
    """The sample parser has --number with a value, --kind with choices, and a plain --flag."""
    (group,) = manual.groups(PARSER_WITH_MARKUP)
    options = group.options
    forms = [", ".join(option.forms) for option in options]

    assert forms == ["-h, --help", "-n N, --number N", "--kind {a,b}", "--flag"]
    # In help texts, the placeholders %(default)s, %% and %(prog)s are expanded.
    assert options[1].meaning == "how *many* (default: 3)"
    assert options[3].meaning == "100% sure of `tricky-tool`"


def test_man_page_escapes_roff_syntax() -> None:
    """The sample parser's help has leading dots, backslashes and quotes, which roff interprets."""
    lines = manual.roff(PARSER_WITH_MARKUP).splitlines()
    # A line that begins with . or ' is a macro. Only the generator's own macros may appear.
    macros = {line.split()[0] for line in lines if line.startswith((".", "'"))}

    assert macros == {".TH", ".SH", ".SS", ".TP", ".PP", ".nf", ".fi", ".nh", ".ad"}
    assert r"\&.hidden files, and C:\etemp" in lines
    assert r"\&.TH is no macro here, \(aqnor this" in lines
    assert r"C:\etemp \(ti/x \(gay\(ga a\-b" in lines


def test_the_description_keeps_its_paragraphs_and_its_list() -> None:
    """Wrapped lines are joined, and each list item becomes a roff paragraph (.PP)."""
    text = strip_roff(manual.roff(PARSER_WITH_MARKUP))
    assert "What it is for:\n.PP\n- one thing, and more\n.PP\n- another\n.SH" in text


def test_options_reference_escapes_rst_markup() -> None:
    """The sample parser's help texts contain asterisks, a backslash and backticks."""
    rst_page = manual.rst(PARSER_WITH_MARKUP)
    assert r"    how \*many\* (default: 3)" in rst_page
    assert r"    .hidden files, and C:\\temp" in rst_page
    assert r"    100% sure of \`tricky-tool\`" in rst_page
