"""The text that `--explain` prints about a code, from the page troubleshooting.rst."""

import re
import textwrap
from dataclasses import dataclass
from difflib import get_close_matches
from functools import cache
from importlib.resources import files

from kafka_rolling_restart.errors import ExitStatus

SUGGESTIONS = 3
# After SIGHUP, SIGINT, SIGQUIT and SIGTERM, a run first starts the brokers that it has stopped.
HANDLED_SIGNALS = (1, 2, 3, 15)
EXIT_CODES: dict[int, str] = {
    ExitStatus.DONE: "Every planned broker was restarted, and the cluster is healthy. For "
    "--dry-run and --health, all checks passed.",
    ExitStatus.DEFECT: "An internal error aborted the run, so a broker may be DOWN. Please report "
    "the traceback.",
    ExitStatus.USAGE: "The command line or a configuration file is invalid. No broker was touched.",
    ExitStatus.REFUSED: "A check before the first stop failed, or you declined. No broker was "
    "touched. For --health, the cluster is unhealthy or a stop is not safe.",
    ExitStatus.ENDED_EARLY: "The run stopped early, and every broker that it stopped is back. Fix "
    "the cause in its last message, then run the command on its last line. After a crash "
    "[broker-failed-again], do not resume yet: follow `--explain broker-failed-again` instead.",
    ExitStatus.BROKER_DOWN: "The run stopped early, and a broker is or may be DOWN, or is losing "
    "data. Act now.",
    ExitStatus.LOCKED: "Another run is restarting this cluster, or is writing the same --report "
    "file. No broker was touched. Try again when it has finished.",
}
# codes in reports and logs of earlier versions
RETIRED = (
    "lock-open-to-all",
    "password-host-not-listed",
    "password-not-sent",
    "quorum-leader-unclear",
    "ssh-config-permissions",
    "too-few-files",
)
# the manual's own words for a code
ALIASES = {"lockout": "clients-stalled", "lost-line": "restart-loses-data"}
HEADING = re.compile(r"^(.+)\n([~-])\2+$", re.MULTILINE)
# a row of the table at the top of the page: a code, whether a broker may be DOWN, and the title
ROW = re.compile(r"^([a-z0-9-]+)_  +(\S.*?)  +(\S.*)$", re.MULTILINE)
HEADER = ("code", "DOWN?", "meaning")


@dataclass(frozen=True)
class Entry:
    """What the troubleshooting page says about one code."""

    chapter: str  # the heading under which it is listed
    code: str
    title: str
    means: str  # the paragraph that says what the code means
    look: str  # the paragraph that says what to check
    commands: tuple[str, ...] = ()  # to run, after replacing HOST, ID and FILE
    may_be_down: str = "no"  # whether a broker may be DOWN after this code, as the table says it


@cache
def entries() -> tuple[Entry, ...]:
    """Return the entries of the page: for each code, its title, meaning, checks and commands."""
    _, *parts = HEADING.split(_page())
    down = {code: answer for code, answer, _ in ROW.findall(_page())}
    known: list[Entry] = []
    chapter = ""
    for name, underline, below in zip(parts[::3], parts[1::3], parts[2::3], strict=True):
        if underline == "-":
            chapter = name
            continue
        text, _, literal_block = below.strip("\n").partition("\n\n::\n\n")
        title, means, look = (" ".join(paragraph.split()) for paragraph in text.split("\n\n"))
        entry = Entry(
            chapter=chapter,
            code=name,
            title=title.removesuffix("."),
            means=means,
            look=look,
            commands=tuple(textwrap.dedent(literal_block).splitlines()),
            may_be_down=down.get(name, "no"),
        )
        known.append(entry)
    return tuple(known)


def _page() -> str:
    page = files(__package__).joinpath("troubleshooting.rst").read_text(encoding="utf-8")
    return page.replace("``", "`")


def chapters() -> dict[str, list[Entry]]:
    """Return the rows of the table of all codes, by heading. First come the codes after which a
    broker may be DOWN, in the order of the page's own table; then the others, by chapter."""
    first = [find(code) for code, *_ in ROW.findall(_page())]
    by_heading = {"A broker may be DOWN": [entry for entry in first if entry]}
    for entry in entries():
        if entry.may_be_down == "no":
            by_heading.setdefault(entry.chapter, []).append(entry)
    return by_heading


def find(code: str) -> Entry | None:
    """Return the entry of a code, which may be in brackets."""
    if _plain(code) in RETIRED:
        return Entry(
            chapter="",
            code=_plain(code),
            title="Only earlier versions show this code",
            means="This version checks it differently, or no longer needs to.",
            look="Run the tool again to see the current problem.",
        )
    return next((entry for entry in entries() if entry.code == _plain(code)), None)


def explain_exit_code(word: str) -> str:
    """Return what an exit code means and what to do about it, or "" if the word is not one."""
    if not (word.isascii() and word.isdecimal()) or len(word) > 3:
        return ""
    exit_code = int(word)
    meaning = EXIT_CODES.get(exit_code, "")
    signal = exit_code - 128
    was_killed = 0 < signal < 32 and signal not in HANDLED_SIGNALS
    if signal in HANDLED_SIGNALS:
        meaning = (
            f"The run was stopped by signal {signal}. Every broker that it stopped is "
            "back. To continue, run the command on its last line."
        )
    if was_killed:
        meaning = f"The run was killed by signal {signal}, so a broker may be DOWN."
    if not meaning:
        return ""
    text = _wrap(f"exit code {exit_code}: {meaning}")
    if was_killed or exit_code in (ExitStatus.DEFECT, ExitStatus.BROKER_DOWN):
        text += f"\n\n{_runbook()}"
    return f"{text}\n"


def _runbook() -> str:
    """Return the numbered steps of the page's section on exit code 5."""
    section = _page().partition("After exit code 5\n")[2].partition("\nMessage codes\n")[0]
    steps = re.findall(r"^\d\. .*(?:\n   .*)*", section, re.MULTILINE)
    return "\n".join(_wrap(" ".join(step.split()), indent=3) for step in steps)


def _wrap(text: str, indent: int = 0) -> str:
    """Wrap a paragraph only at spaces, so that its codes and options can be copied. ``indent``
    applies to all lines after the first."""
    return textwrap.fill(
        text, 80, subsequent_indent=" " * indent, break_on_hyphens=False, break_long_words=False
    )


def suggestions(code: str) -> list[str]:
    """Return at most three codes that are similar to an unknown one."""
    known = [entry.code for entry in entries()]
    wanted = _plain(code)
    parts = [name for name in known if wanted and wanted in name]
    near = get_close_matches(wanted, known, SUGGESTIONS, cutoff=0.7)
    return list(dict.fromkeys([*parts, *near]))[:SUGGESTIONS]


def _plain(code: str) -> str:
    word = code.strip().strip("[]").lower()
    return ALIASES.get(word, word)


def explained(entry: Entry) -> str:
    paragraphs = [f"{entry.code}: {entry.title}"]
    for text in (f"What it means: {entry.means}", f"What to check: {entry.look}"):
        paragraphs.append(_wrap(text, indent=4))
    if entry.commands:
        paragraphs.append("\n    ".join(["What to run:", *entry.commands]))
    return "\n\n".join(paragraphs) + "\n"


def listed() -> str:
    """Return the table of all codes, as text."""
    code_width = max(len(entry.code) for entry in entries())
    answer_width = max(len(entry.may_be_down) for entry in entries())

    def row(code: str, answer: str, meaning: str) -> str:
        return f"  {code:{code_width}}  {answer:{answer_width}}  {meaning}"

    lines = [row(*HEADER), ""]
    for chapter, chapter_entries in chapters().items():
        rows = [row(entry.code, entry.may_be_down, entry.title) for entry in chapter_entries]
        lines += [f"{chapter}:", *rows, ""]
    return "\n".join(lines)
