"""Parse the end of a run's output: the last message, its code, and the commands to run next."""

import re
from collections.abc import Sequence
from dataclasses import dataclass

MESSAGE_WITH_CODE = re.compile(r"(?P<message>.*) \[(?P<code>[a-z0-9-]+)\]$")


@dataclass(frozen=True)
class Ending:
    """The last message of a run, and the lines below it."""

    message: str = ""  # the whole line without its code
    code: str = ""  # empty if the message has no code
    commands: tuple[str, ...] = ()
    steps: tuple[str, ...] = ()  # the comments below the message


def ending_of(lines: Sequence[str]) -> Ending:
    """Return the last line that has a code, with the steps and commands below it."""
    for index in reversed(range(len(lines))):
        match = MESSAGE_WITH_CODE.match(lines[index].rstrip("\n"))
        if match:
            below = [line.rstrip("\n") for line in lines[index + 1 :]]
            steps = tuple(line for line in below if line.startswith("# "))
            commands = tuple(line for line in below if line not in steps)
            return Ending(match["message"], match["code"], commands, steps)
    return Ending(lines[-1].rstrip("\n") if lines else "")
